//! Finds policies that undo an inherited `allowedRegions`, which happens because `locality` is replaced as a whole.

use std::collections::BTreeMap;
use std::fmt;

use super::{PolicySet, TargetRef, TrafficPolicy, traffic_key};
use crate::names::{RegionName, ServiceId};

/// A policy that lets calls go where the policy that it overrides does not.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loosened {
    /// The service that both apply to.
    pub service: ServiceId,
    /// The key of the overriding policy.
    pub by: String,
    /// The key of the overridden policy.
    pub overridden: String,
    allowed: Vec<RegionName>,
}

impl fmt::Display for Loosened {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { by, overridden, allowed, .. } = self;
        let allowed = Vec::from_iter(allowed.iter().map(RegionName::as_str)).join(", ");
        write!(
            f,
            "{by} replaces the `locality` of {overridden}, and lets calls leave its allowed regions; to prevent that, \
             add `allowedRegions: [{allowed}]` to it"
        )
    }
}

impl PolicySet {
    /// Every policy of a Service or port that drops or widens the `allowedRegions` that it would inherit.
    #[must_use]
    pub fn loosened(&self) -> Vec<Loosened> {
        // By namespace, Service and port.
        let mut applying: BTreeMap<(&str, Option<&str>, Option<&str>), &TrafficPolicy> = BTreeMap::new();
        for (policy, target) in self.by_age().flat_map(|it| it.spec.target_refs.iter().map(move |target| (it, target)))
        {
            let (service, port) = match target {
                TargetRef::Namespace { .. } => (None, None),
                TargetRef::Service { name, section_name } => (Some(name.as_str()), section_name.as_deref()),
            };
            applying.entry((&policy.namespace, service, port)).or_insert(policy);
        }
        applying.retain(|_, policy| policy.spec.locality.is_some());
        let regions = |policy: &TrafficPolicy| policy.spec.locality.as_ref()?.allowed_regions.clone();
        let loosened = applying.iter().filter_map(|(&(namespace, service, port), policy)| {
            let of_service = port.and_then(|_| applying.get(&(namespace, service, None)));
            let overridden = of_service.or_else(|| applying.get(&(namespace, None, None)))?;
            let allowed = regions(overridden)?;
            if regions(policy).is_some_and(|own| own.iter().all(|region| allowed.contains(region))) {
                return None;
            }
            let [by, overridden] = [policy, overridden].map(|it| traffic_key(namespace, &it.name));
            Some(Loosened { service: ServiceId::new(service?, namespace).ok()?, by, overridden, allowed })
        });
        let mut loosened: Vec<_> = loosened.collect();
        loosened.dedup();
        loosened
    }
}
