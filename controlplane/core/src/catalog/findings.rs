//! Merges each cluster's path limits and capacity estimates into the planner's [`Feedback`]. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_topology::feedback::{Estimate, Feedback, Limit, Mode, Modes};
use portolan_topology::flat_map::FlatMap;
use portolan_topology::names::{ClusterName, Locality, ServiceId, ZoneName};
use portolan_topology::policy::ModeDefaults;
use portolan_topology::view::Liveness;
use serde::{Deserialize, Serialize};

use super::call::names::{CalledName, NameRate, ZoneRates};
use super::core::PlanKey;
use super::inputs::Inputs;
use super::planner::BySource;
use super::served::NameScope;
use crate::overrides::Active;

/// One cluster's measurements of one service. Clusters gossip them as JSON.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Findings {
    /// For each port that its clients have called.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortFindings>,
    /// First attempts per second to the service's cluster-local name, by source zone. They cannot leave the cluster, and are
    /// not part of [`Inputs::demand`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub local_demand: Vec<(Option<ZoneName>, f64)>,
    /// How the calls are divided among names. Only predictions read it. Releases before 0.1.3 send none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<(CalledName, ZoneRates)>,
    /// The demand that is only held, because its calls find no endpoint. It is left out unless several ports are called.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stranded: Vec<NameRate>,
}

/// One cluster's path limits and capacity estimates for one port.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PortFindings {
    pub port: u16,
    pub scope: NameScope,
    /// Whether the cluster's plans follow capacity estimates.
    pub follows_estimates: bool,
    /// The enforced limits, by source and destination.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<(Locality, Vec<(Locality, Limit)>)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub estimates: Vec<(Locality, Estimate)>,
}

/// What decides the [`Modes`] and the local drains of a service, besides policy.
#[derive(Debug, Clone, Default)]
pub struct Controls {
    pub defaults: ModeDefaults,
    /// Whether some cluster is known to be too old for the policy fields that set the modes.
    pub old_cluster: bool,
    pub overrides: Arc<Active>,
}

/// The findings of all clusters, including this one. Clones share them, and a change then copies only pointers.
#[derive(Debug, Clone, Default)]
pub struct AllFindings(Arc<BTreeMap<ServiceId, Arc<FlatMap<ClusterName, Findings>>>>);

impl AllFindings {
    /// Replaces a cluster's findings, and returns whether plans may differ.
    pub(super) fn set(&mut self, cluster: ClusterName, service: &ServiceId, findings: Findings) -> bool {
        let services = Arc::make_mut(&mut self.0);
        let clusters = Arc::make_mut(services.entry(service.clone()).or_default());
        let before = clusters.remove(&cluster).unwrap_or_default();
        let differs = (&before.ports, &before.local_demand, &before.stranded)
            != (&findings.ports, &findings.local_demand, &findings.stranded);
        if findings != Findings::default() {
            // Unlike a parsed or collected vector, a clone has no spare capacity.
            clusters.insert(cluster, findings.clone());
        } else if clusters.is_empty() {
            services.remove(service);
        }
        differs
    }

    pub(super) fn services(&self) -> impl Iterator<Item = &ServiceId> {
        self.0.keys()
    }

    /// The findings of every cluster that has not failed.
    pub(super) fn current<'a>(
        &'a self,
        inputs: &'a Inputs,
        service: &ServiceId,
    ) -> impl Iterator<Item = (&'a ClusterName, &'a Findings)> + use<'a> {
        let failed = |name| inputs.remote.clusters.get(name).is_some_and(|it| it.liveness == Liveness::Failed);
        let clusters = self.0.get(service).into_iter().flat_map(|clusters| clusters.iter());
        clusters.filter(move |(name, _)| **name == inputs.cluster || !failed(*name))
    }

    /// Whether the clients of some cluster have called `port`.
    pub(super) fn is_called(&self, inputs: &Inputs, service: &ServiceId, port: u16) -> bool {
        self.current(inputs, service).flat_map(|(_, findings)| &findings.ports).any(|it| it.port == port)
    }

    /// The demand for the cluster-local name of `service`, by source.
    pub(super) fn local_demand(&self, inputs: &Inputs, service: &ServiceId) -> BTreeMap<Locality, f64> {
        let mut demand = BTreeMap::new();
        for (cluster, findings) in self.current(inputs, service) {
            for (zone, rate) in &findings.local_demand {
                if let Some(source) = inputs.topology.locality(cluster, zone.as_ref()) {
                    *demand.entry(source).or_default() += rate;
                }
            }
        }
        demand
    }

    /// The held demand of the service's other ports, by scope and source. It puts no load on the pods of `key`.
    pub(super) fn stranded(&self, inputs: &Inputs, key: &PlanKey) -> BySource {
        let mut rates = BTreeMap::new();
        for (cluster, findings) in self.current(inputs, &key.service) {
            for (zone, name, rate) in findings.stranded.iter().filter(|it| it.1.port.is_some_and(|it| it != key.port)) {
                if let Some(source) = inputs.topology.locality(cluster, zone.as_ref()) {
                    *rates.entry((name.scope, source)).or_default() += rate;
                }
            }
        }
        rates
    }

    /// For each locality, the estimate from the most trusted source, and of those the lowest. Every control plane therefore
    /// chooses the same one. Without a `port`, all ports count.
    pub(super) fn estimates(
        &self,
        inputs: &Inputs,
        service: &ServiceId,
        port: Option<u16>,
    ) -> BTreeMap<Locality, Estimate> {
        let ports = self.current(inputs, service).flat_map(|(_, findings)| &findings.ports);
        let mut chosen: BTreeMap<Locality, Estimate> = BTreeMap::new();
        for (locality, estimate) in
            ports.filter(|it| port.is_none_or(|port| it.port == port)).flat_map(|it| &it.estimates)
        {
            let best = chosen.entry(locality.clone()).or_insert(*estimate);
            if (estimate.source, estimate.per_endpoint) < (best.source, best.per_endpoint) {
                *best = *estimate;
            }
        }
        chosen
    }

    /// The planner's input for `key`, as far as `modes` enforce it.
    pub(super) fn feedback(&self, inputs: &Inputs, key: &PlanKey, modes: Modes) -> Feedback {
        let mut feedback = Feedback::default();
        let others = inputs.topology.clusters().map(|cluster| &cluster.name).filter(|name| **name != inputs.cluster);
        feedback.fixed = others.filter(|name| **name != key.client.cluster).cloned().collect();
        let enforced = |limit: &Limit| match limit {
            Limit::Unreachable => modes.unreachable == Mode::Enforce,
            _ => modes.degraded == Mode::Enforce,
        };
        for (cluster, findings) in self.current(inputs, &key.service) {
            let Some(port) = findings.ports.iter().find(|it| (it.port, it.scope) == (key.port, key.scope)) else {
                continue;
            };
            if port.follows_estimates {
                feedback.fixed.remove(cluster);
            }
            for (source, limits) in &port.limits {
                // This control plane evaluates the paths of its own clients, which may be in a sibling cluster.
                if *cluster == inputs.cluster {
                    feedback
                        .limits
                        .insert(source.clone(), limits.iter().filter(|(_, it)| enforced(it)).cloned().collect());
                } else if *cluster == source.cluster {
                    feedback.limits.entry(source.clone()).or_insert_with(|| limits.iter().cloned().collect());
                }
            }
        }
        feedback.limits.retain(|_, limits| !limits.is_empty());
        if modes.capacity == Mode::Enforce {
            feedback.estimates = self.estimates(inputs, &key.service, Some(key.port));
        }
        feedback
    }
}

#[cfg(test)]
mod tests {
    use portolan_topology::feedback::CapacitySource::{Learned, Reported};

    use super::*;
    use crate::catalog::tests::world::{World, cluster, place, service};

    fn findings(source: &str, estimate: Estimate, follows_estimates: bool) -> Findings {
        let limits = vec![(place(source), vec![(place("e2/east-a"), Limit::Degraded { share: 0.5 })])];
        let estimates = vec![(place("e1/east-a"), estimate)];
        let port = PortFindings { port: 80, scope: NameScope::Federation, follows_estimates, limits, estimates };
        Findings { ports: vec![port], ..Findings::default() }
    }

    #[test]
    fn the_findings_of_all_live_clusters_are_merged() {
        let (mut inputs, mut all, id) = (World::new().inputs, AllFindings::default(), service("checkout.shop"));
        all.set(cluster("east-a"), &id, findings("e1/east-a", Estimate::new(50.0, Reported), true));
        all.set(cluster("west-a"), &id, findings("w1/west-a", Estimate::new(90.0, Learned), true));
        // east-b also reports a limit for another cluster's clients.
        all.set(cluster("east-b"), &id, findings("e2/east-a", Estimate::new(120.0, Learned), false));
        let key = PlanKey { service: id, port: 80, scope: NameScope::Federation, client: place("e1/east-a") };
        let feedback = all.feedback(&inputs, &key, Modes::default());
        assert_eq!(feedback.estimates[&place("e1/east-a")], Estimate::new(90.0, Learned));
        assert_eq!(Vec::from_iter(feedback.limits.into_keys()), [place("e1/east-a"), place("w1/west-a")]);
        assert_eq!(feedback.fixed, [cluster("east-b"), cluster("far-a")].into());

        let other_port = all.feedback(&inputs, &PlanKey { port: 90, ..key.clone() }, Modes::default());
        assert!(other_port.limits.is_empty() && other_port.estimates.is_empty());

        let west = Arc::make_mut(&mut inputs.remote).clusters.get_mut(&cluster("west-a")).unwrap();
        Arc::make_mut(west).liveness = Liveness::Failed;
        assert_eq!(all.feedback(&inputs, &key, Modes::default()).estimates[&place("e1/east-a")].per_endpoint, 120.0);

        let mut modes = Modes::default();
        (modes.degraded, modes.capacity) = (Mode::Observe, Mode::Observe);
        let observed = all.feedback(&inputs, &key, modes);
        assert!(observed.limits.is_empty() && observed.estimates.is_empty());
    }
}
