//! Demand and capacity by cluster, for `status` and `services`. Pure.

use std::collections::BTreeMap;

use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::policy::Capacity;
use portolan_topology::view::Liveness;

use super::findings::AllFindings;
use super::inputs::Inputs;

/// One service in one cluster, in requests per second.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Usage {
    /// The first attempts of the cluster's clients, if they report any.
    pub demand: Option<f64>,
    /// What its ready endpoints can serve, if that is configured or estimated.
    pub capacity: Option<f64>,
}

/// The usage of every service that some cluster's clients call.
pub type Usages = BTreeMap<ServiceId, BTreeMap<ClusterName, Usage>>;

pub fn usages(inputs: &Inputs, findings: &AllFindings, configured: impl Fn(&ServiceId) -> Option<Capacity>) -> Usages {
    let mut usages = Usages::new();
    let mut add_demand = |service: &ServiceId, cluster: &ClusterName, rate: f64| {
        *usages.entry(service.clone()).or_default().entry(cluster.clone()).or_default().demand.get_or_insert(0.0) +=
            rate;
    };
    let alive = inputs.others().filter(|cluster| cluster.liveness != Liveness::Failed);
    for (cluster, demand) in alive.map(|it| (&it.name, &it.demand)).chain([(&inputs.cluster, &*inputs.demand)]) {
        demand.iter().for_each(|((service, _), rate)| add_demand(service, cluster, *rate));
    }
    for service in findings.services() {
        findings
            .local_demand(inputs, service)
            .iter()
            .for_each(|(from, rate)| add_demand(service, &from.cluster, *rate));
    }
    for (id, clusters) in &mut usages {
        let configured = configured(id).and_then(|capacity| match capacity {
            Capacity::RequestsPerSecond(rate) => Some(rate),
            Capacity::ConcurrentRequests(_) => None,
        });
        let estimates = findings.estimates(inputs, id, None);
        let local = inputs.local.services.get(id).into_iter().flat_map(|service| {
            let zones = service.counts_by_zone().into_iter();
            zones.map(|(zone, counts)| (&inputs.cluster, zone, counts, service.capacity_of(counts)))
        });
        let remote = inputs.others().flat_map(|cluster| {
            let zones = cluster.services.get(id).into_iter().flat_map(|service| &service.zones);
            zones.map(|(zone, state)| (&cluster.name, zone, state.endpoints, state.capacity))
        });
        // A locality without an estimate uses the lowest estimate of the other localities.
        let inferred = estimates.values().map(|estimate| estimate.per_endpoint).reduce(f64::min);
        for (cluster, zone, counts, annotated) in local.chain(remote) {
            let estimate = || estimates.get(&inputs.topology.locality(cluster, zone.as_ref())?);
            let per_endpoint = configured.or_else(|| estimate().map(|estimate| estimate.per_endpoint)).or(inferred);
            if let Some(capacity) = annotated.or(per_endpoint.map(|rate| rate * counts.ready_weight as f64)) {
                *clusters.entry(cluster.clone()).or_default().capacity.get_or_insert(0.0) += capacity;
            }
        }
    }
    usages
}
