//! The planned traffic of the whole federation, summed over services. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use portolan_topology::names::{ClusterName, Locality, ServiceId};

use super::assemble::Waiting;
use super::core::PlanKey;
use super::planner::Planner;
use super::ports;
use super::served::NameScope;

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
    /// Plans the first port of the `most` services with the highest demand.
    pub fn traffic(&self, now: Duration, most: usize) -> PlannedTraffic {
        let usages = self.usages(now);
        let demands =
            usages.iter().map(|(service, clusters)| (service, clusters.values().filter_map(|it| it.demand).sum()));
        let mut demands: Vec<(&ServiceId, f64)> = demands.collect();
        demands.sort_by(|a, b| b.1.total_cmp(&a.1));
        let omitted = demands.split_off(most.min(demands.len()));
        let mut traffic = PlannedTraffic {
            omitted_services: omitted.len(),
            omitted_demand: omitted.iter().fold(0.0, |sum, (_, demand)| sum + demand),
            ..PlannedTraffic::default()
        };
        let own = &self.inputs.cluster;
        let other = self.inputs.topology.clusters().map(|cluster| &cluster.name).find(|name| *name != own);
        for (service, _) in demands {
            let mut flows = self.flows(service, own, now);
            // A local drain moves only this cluster's clients.
            if let Some(other) = other.filter(|_| self.controls.overrides.drains(service).next().is_some()) {
                flows.retain(|((source, _), _)| source.cluster == *own);
                flows.extend(
                    self.flows(service, other, now).into_iter().filter(|((source, _), _)| source.cluster != *own),
                );
            }
            for (path, rate) in flows {
                *traffic.rates.entry(path).or_default() += rate;
            }
        }
        traffic
    }

    /// The flows of all sources, as they are planned for the clients of `cluster`.
    fn flows(&self, service: &ServiceId, cluster: &ClusterName, now: Duration) -> Vec<((Locality, Locality), f64)> {
        let port = ports::by_cluster(&self.inputs, service).find_map(|(_, ports)| ports.first());
        let (Some(port), Some(client)) = (port, self.inputs.topology.locality(cluster, None)) else {
            return Vec::new();
        };
        let key = PlanKey { service: service.clone(), port: port.number, scope: NameScope::Federation, client };
        let loads = self.prepare(&key, now, Waiting::Counted).solve(&self.inputs.topology).loads();
        let flows = loads.iter().flat_map(|load| {
            load.sources
                .iter()
                .map(|inflow| ((inflow.source.clone(), load.locality.clone()), inflow.requests_per_second))
        });
        flows.collect()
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
