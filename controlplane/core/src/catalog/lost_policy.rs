//! Where calls may go while a replica has no policy, but another cluster reports some. Pure.

use std::collections::{BTreeMap, BTreeSet};

use portolan_topology::names::{RegionName, ServiceId};
use portolan_topology::policy::TargetRef;
use portolan_topology::policy::model::{Effective, PolicySet, StayWithin};
use serde::{Deserialize, Serialize};

/// What the policy of one target says about where calls may go.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Residency {
    /// Whether it has a `locality` block, which replaces the allowed regions of a wider target.
    has_locality: bool,
    allowed_regions: Option<Vec<RegionName>>,
    stay_within: Option<StayWithin>,
}

/// The restrictions in each namespace that uses `allowedRegions`, by `namespace/service/port`. A wider target has empty parts.
/// Elsewhere, a call that stays in its cluster breaks no restriction.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Residencies(pub(crate) BTreeMap<String, Residency>);

fn key(namespace: &str, service: Option<&str>, port: Option<&str>) -> String {
    format!("{namespace}/{}/{}", service.unwrap_or_default(), port.unwrap_or_default())
}

impl Residencies {
    pub(crate) fn of(set: &PolicySet) -> Self {
        let all = || set.objects.values().filter_map(|it| Some((it.created, it.object.traffic()?)));
        let with_regions = all().filter(|(_, it)| it.spec.locality.iter().any(|it| it.allowed_regions.is_some()));
        let namespaces = BTreeSet::from_iter(with_regions.map(|(_, it)| &it.namespace));
        let mut policies = Vec::from_iter(all().filter(|(_, it)| namespaces.contains(&it.namespace)));
        // The oldest policy of a target wins.
        policies.sort_by_key(|(created, _)| *created);
        let mut targets = BTreeMap::new();
        for (_, policy) in policies {
            for target in &policy.spec.target_refs {
                let key = match target {
                    TargetRef::Namespace { .. } => key(&policy.namespace, None, None),
                    TargetRef::Service { name, section_name } => {
                        key(&policy.namespace, Some(name), section_name.as_deref())
                    }
                };
                targets.entry(key).or_insert_with(|| Residency {
                    has_locality: policy.spec.locality.is_some(),
                    allowed_regions: policy.spec.locality.as_ref().and_then(|it| it.allowed_regions.clone()),
                    stay_within: policy.spec.stay_within,
                });
            }
        }
        targets.retain(|_, it| *it != Residency::default());
        Self(targets)
    }

    /// Those of a port, from its narrowest target to its widest.
    fn levels(&self, (service, port): (&ServiceId, Option<&str>)) -> impl Iterator<Item = &Residency> {
        let name = Some(service.name());
        let keys = [(name, port), (name, None), (None, None)].map(|(name, port)| key(service.namespace(), name, port));
        keys.into_iter().filter_map(|key| self.0.get(&key))
    }

    /// Keeps calls in their cluster, since these restrictions may be outdated. If they forbid the client's `region`, they apply
    /// instead. `ports` are the called one, and the dialed one if a route leads there.
    pub(super) fn confine(&self, policy: &mut Effective, ports: &[(&ServiceId, Option<&str>)], region: &RegionName) {
        let lists =
            ports.iter().filter_map(|port| self.levels(*port).find(|it| it.has_locality)?.allowed_regions.clone());
        let allowed = lists.reduce(|all, other| all.into_iter().filter(|it| other.contains(it)).collect());
        policy.locality.allowed_regions = allowed.filter(|it| !it.contains(region));
        policy.stay_within = match policy.locality.allowed_regions {
            Some(_) => ports.iter().flat_map(|port| self.levels(*port)).filter_map(|it| it.stay_within).min(),
            None => Some(StayWithin::Cluster),
        };
    }
}

#[cfg(test)]
mod tests {
    use portolan_topology::policy::Owner;
    use portolan_topology::policy::model::{StoredPolicy, parse};

    use super::*;

    #[test]
    fn calls_stay_in_their_cluster_unless_the_whole_policy_forbids_their_region() {
        let targets = [
            "kind: Namespace, name: shop",
            "kind: Service, name: a",
            "kind: Service, name: a",
            "kind: Service, name: a, sectionName: grpc",
            "kind: Service, name: b",
        ];
        let fields = [
            "timeout: 1s",
            "locality: {preference: Region}",
            "locality: {allowedRegions: [west]}",
            "locality: {allowedRegions: [east, west, far]}",
            "stayWithin: Boundary",
        ];
        let objects = targets.map(|target| {
            fields.map(|field| {
                let text = format!(
                    "apiVersion: portolan.dev/v1alpha1\nkind: TrafficPolicy\nmetadata: {{name: p, namespace: shop}}\n\
                     spec:\n  targetRefs: [{{group: '', {target}}}]\n  {field}\n"
                );
                parse("test", &text, None).unwrap().remove(0)
            })
        });
        let [a, b] = ["a.shop", "b.shop"].map(|it| it.parse::<ServiceId>().unwrap());
        let (a, b, east) = ((&a, Some("grpc")), (&b, None), "east".parse().unwrap());
        let now = jiff::Timestamp::UNIX_EPOCH;
        for case in 0..5_usize.pow(5) {
            let stored = objects.iter().zip(0..).map(|(choices, index)| {
                let (object, created) = (choices[case / 5_usize.pow(index) % 5].clone(), u64::from(5 - index));
                (
                    index.to_string(),
                    StoredPolicy {
                        object,
                        created,
                        revision: created,
                        owner: Owner::Admin,
                        by: String::new(),
                        at: now,
                    }
                    .into(),
                )
            });
            let set = PolicySet::new(5, stored.collect());
            for (ports, whole) in [(&[a][..], set.effective(a.0, a.1, now)), (&[b, a], set.inherited(b, a, now))] {
                let mut policy = Effective::default();
                Residencies::of(&set).confine(&mut policy, ports, &east);
                let expected = match whole.locality.allowed_regions.clone() {
                    Some(regions) if !regions.contains(&east) => (Some(regions), whole.stay_within),
                    _ => (None, Some(StayWithin::Cluster)),
                };
                assert_eq!((policy.locality.allowed_regions.clone(), policy.stay_within), expected, "{set:?}");
            }
        }
    }
}
