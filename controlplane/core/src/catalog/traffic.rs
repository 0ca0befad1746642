//! The planned traffic of the whole federation, summed over services. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use portolan_topology::names::{ClusterName, Locality, ServiceId};

use super::assemble::Waiting;
use super::call::Leg;
use super::call::legs::Legs;
use super::core::Key;
use super::planner::Planner;
use super::usage::{Usage, Usages};
use super::what_if::split_flows;

/// Where the planner sends the demand that clusters report.
#[derive(Debug, Default)]
pub struct PlannedTraffic {
    /// Requests per second, by source and destination.
    pub rates: BTreeMap<(Locality, Locality), f64>,
    /// The number of called services that were not planned.
    pub omitted_services: usize,
    /// Their requests per second.
    pub omitted_demand: f64,
}

impl Planner {
    /// Plans one port of each of the `most` services with the highest demand.
    pub fn traffic(&self, now: Duration, most: usize) -> PlannedTraffic {
        let usages = self.usages(now);
        let demands =
            usages.iter().map(|(service, clusters)| (service, clusters.values().filter_map(|it| it.demand).sum()));
        let mut demands: Vec<(&ServiceId, f64)> = demands.collect();
        demands.sort_by(|a, b| b.1.total_cmp(&a.1));
        let omitted = demands.split_off(most.min(demands.len()));
        let services = Vec::from_iter(demands.into_iter().map(|(service, _)| service.clone()));
        PlannedTraffic {
            rates: self.rates(&services, now, |_, _| services.clone()),
            omitted_services: omitted.len(),
            omitted_demand: omitted.iter().fold(0.0, |sum, (_, demand)| sum + demand),
        }
    }

    /// For each cluster, the service that fills the largest fraction of its capacity there. It plans the `most` services whose
    /// demand is highest for their smallest cluster.
    pub fn fullest(&self, usages: &Usages, now: Duration, most: usize) -> BTreeMap<ClusterName, (ServiceId, f64)> {
        let capacity = |usage: &Usage| usage.capacity.filter(|capacity| *capacity > 0.0);
        let mut bounds = Vec::from_iter(usages.iter().filter_map(|(service, clusters)| {
            let demand: f64 = clusters.values().filter_map(|it| it.demand).sum();
            Some((service, clusters, demand / clusters.values().filter_map(capacity).reduce(f64::min)?))
        }));
        bounds.sort_by(|a, b| b.2.total_cmp(&a.2));
        let mut fullest: BTreeMap<ClusterName, (ServiceId, f64)> = BTreeMap::new();
        for (service, clusters, _) in bounds.into_iter().take(most) {
            let rates = self.rates(std::slice::from_ref(service), now, |_, _| vec![service.clone()]);
            for (cluster, capacity) in clusters.iter().filter_map(|(name, usage)| Some((name, capacity(usage)?))) {
                let received = rates.iter().filter(|((_, to), _)| to.cluster == *cluster).map(|(_, rate)| rate);
                let fraction = received.fold(0.0, |sum, rate| sum + rate) / capacity;
                if fullest.get(cluster).is_none_or(|(_, highest)| fraction > *highest) {
                    fullest.insert(cluster.clone(), (service.clone(), fraction));
                }
            }
        }
        fullest
    }

    /// The planned calls to `service` and to the backends of its routes.
    pub fn traffic_of(&self, service: &ServiceId, now: Duration) -> PlannedTraffic {
        let own = std::slice::from_ref(service);
        let rates = self.rates(own, now, |legs, client| {
            let is_routed =
                |id: &&ServiceId| legs.of(self, id, client, false).iter().any(|leg| leg.dialed() == service);
            legs.backends().filter(|id| *id != service).filter(is_routed).chain(own).cloned().collect()
        });
        PlannedTraffic { rates, ..PlannedTraffic::default() }
    }

    /// Resolves the routes that concern `named`, and plans the services that `select` returns.
    fn rates(
        &self,
        named: &[ServiceId],
        now: Duration,
        select: impl FnOnce(&Legs, &Locality) -> Vec<ServiceId>,
    ) -> BTreeMap<(Locality, Locality), f64> {
        let (own, mut rates) = (&self.inputs.cluster, BTreeMap::new());
        let client = self.inputs.topology.locality(own, None).filter(|_| !named.is_empty());
        let Some(client) = client else { return rates };
        let legs = Legs::new(self, &client, named, now);
        let other = self.inputs.topology.clusters().map(|cluster| &cluster.name).find(|name| *name != own);
        for service in select(&legs, &client) {
            // Demand is not reported by route. A canary gets most of its calls from its split.
            let leg = legs.of(self, &service, &client, false).into_iter().min_by_key(|leg| leg.stable().is_none());
            let Some(leg) = leg else { continue };
            let mut flows = self.flows(&leg, own, now).unwrap_or_default();
            let drains = [&service, leg.dialed()].into_iter().flat_map(|it| self.controls.overrides.drains(it));
            // A local drain moves only this cluster's clients.
            if let Some(other) = other.filter(|_| drains.count() > 0) {
                flows.retain(|(source, ..)| source.cluster == *own);
                flows.extend(self.flows(&leg, other, now).into_iter().flatten().filter(|it| it.0.cluster != *own));
            }
            for (source, destination, rate) in flows {
                *rates.entry((source, destination)).or_default() += rate;
            }
        }
        rates
    }

    /// The flows of all sources, as they are planned for the clients of `cluster`.
    fn flows(&self, leg: &Leg, cluster: &ClusterName, now: Duration) -> Option<Vec<(Locality, Locality, f64)>> {
        let topology = &self.inputs.topology;
        let prepare =
            |leg: &Leg| Some(self.prepare(&Key::of(leg, topology.locality(cluster, None)?)?, now, Waiting::Counted));
        let (mut own, mut flows) = (prepare(leg)?, Vec::new());
        if let Some(stable) = leg.stable() {
            flows = split_flows(&prepare(&stable)?, &own, topology, &|_| true).concat();
            // Only the calls to its cluster-local name remain.
            own.assembled.view.demand.clear();
        }
        for load in own.solve(topology).loads() {
            flows.extend(load.sources.into_iter().map(|it| (it.source, load.locality.clone(), it.requests_per_second)));
        }
        Some(flows)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::catalog::Demand;
    use crate::overrides::Active;
    use crate::policy::drain::fixtures::inputs;

    /// In `use1-a` and `use1-b`, zone `a` calls `checkout.shop`, which both have there and `use1-b` also has in zone `b`.
    fn planner() -> Planner {
        let mut inputs = inputs(&["use1-a/a", "use1-b/a", "use1-b/b"], &[]);
        let rate = |service: &str, rate| ((service.parse().unwrap(), Some("a".parse().unwrap())), rate);
        inputs.demand = Arc::new(Demand::from([rate("checkout.shop", 50.0), rate("cart.shop", 7.0)]));
        let remote = Arc::make_mut(&mut inputs.remote).clusters.values_mut().next().unwrap();
        Arc::make_mut(remote).demand = Demand::from([rate("checkout.shop", 20.0)]);
        Planner::new(inputs, Duration::ZERO)
    }

    fn shown(traffic: &PlannedTraffic) -> Vec<String> {
        traffic.rates.iter().map(|((source, destination), rate)| format!("{source} {destination} {rate:.0}")).collect()
    }

    #[test]
    fn the_busiest_services_are_planned_for_all_clusters() {
        let traffic = planner().traffic(Duration::ZERO, 1);
        assert_eq!(shown(&traffic), ["a/use1-a a/use1-a 50", "a/use1-b a/use1-b 20"]);
        assert_eq!((traffic.omitted_services, traffic.omitted_demand), (1, 7.0));
    }

    #[test]
    fn a_local_drain_moves_only_the_local_clients() {
        let mut planner = planner();
        let drain = serde_json::json!({
            "name": "local/zone-a", "kind": "drain", "scope": {"zone": "a"}, "percent": 100, "over": "0s", "restoreOver": "0s",
            "services": [], "reason": "", "by": "", "at": "2026-01-01T00:00:00Z",
        });
        planner.controls.overrides = Arc::new(Active(vec![serde_json::from_value(drain).unwrap()]));
        assert_eq!(shown(&planner.traffic(Duration::ZERO, 2)), ["a/use1-a b/use1-b 50", "a/use1-b a/use1-b 20"]);
    }
}
