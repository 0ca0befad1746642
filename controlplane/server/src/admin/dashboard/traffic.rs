//! The flows of the traffic matrix. Measured and planned figures are never added together.

use std::collections::BTreeMap;

use portolan_topology::names::{ClusterName, Locality, ServiceId};
use portolan_topology::plan::Load;
use portolan_xds::lrs::store::LoadSnapshot;
use serde_json::{Value, json};

use crate::admin::Admin;

/// The maximum number of services planned for one matrix.
const MAX_SERVICES: usize = 250;

/// Totals by source and destination cluster.
#[derive(Default)]
struct Flows<'a>(BTreeMap<(String, &'a ClusterName), Flow>);

#[derive(Default)]
struct Flow {
    rate: f64,
    /// The part of `rate` whose source and destination zones are both known.
    zoned: f64,
    cross_zone: f64,
    succeeded: u64,
    failed: u64,
}

impl<'a> Flows<'a> {
    /// Adds `rate` requests per second to the row `name`.
    fn add(&mut self, name: String, source: &Locality, destination: &'a Locality, rate: f64) -> &mut Flow {
        let flow = self.0.entry((name, &destination.cluster)).or_default();
        flow.rate += rate;
        let other_region = source.region != destination.region;
        if other_region || (source.zone.is_some() && destination.zone.is_some()) {
            flow.zoned += rate;
            flow.cross_zone += if other_region || source.zone != destination.zone { rate } else { 0.0 };
        }
        flow
    }

    fn json(self) -> Value {
        let flows = self.0.into_iter().map(|((source, destination), flow)| {
            let Flow { rate, zoned, cross_zone, succeeded, failed } = flow;
            json!({
                "source": source, "destination": destination, "rate": rate, "zoned": zoned, "crossZone": cross_zone,
                "succeeded": succeeded, "failed": failed,
            })
        });
        flows.collect()
    }
}

/// The flows that this replica's clients reported, by client locality.
pub(super) fn measured(snapshot: &LoadSnapshot) -> Value {
    let mut flows = Flows::default();
    for (key, load) in &snapshot.loads {
        let flow = flows.add(key.source.to_string(), &key.source, &key.upstream, load.issued_per_second);
        flow.succeeded = flow.succeeded.saturating_add(load.succeeded);
        flow.failed = flow.failed.saturating_add(load.failed);
    }
    json!({"flows": flows.json()})
}

/// Where the planner sends the demand of every cluster.
pub(super) fn planned(admin: &Admin) -> Value {
    let (planner, now) = admin.catalog.planner();
    let traffic = planner.traffic(now, MAX_SERVICES);
    let flows = by_cluster(traffic.rates.iter().map(|((source, destination), rate)| (source, destination, *rate)));
    json!({"flows": flows, "omittedServices": traffic.omitted_services, "omittedDemand": traffic.omitted_demand})
}

/// The planned flows of a service and of the backends of its routes.
pub(super) fn of_routes(admin: &Admin, service: &ServiceId) -> Value {
    let (planner, now) = admin.catalog.planner();
    let traffic = planner.traffic_of(service, now);
    by_cluster(traffic.rates.iter().map(|((source, destination), rate)| (source, destination, *rate)))
}

/// The planned flows of one service.
pub(super) fn of_loads(loads: &[Load]) -> Value {
    by_cluster(loads.iter().flat_map(|load| {
        load.sources.iter().map(move |inflow| (&inflow.source, &load.locality, inflow.requests_per_second))
    }))
}

fn by_cluster<'a>(rates: impl Iterator<Item = (&'a Locality, &'a Locality, f64)>) -> Value {
    let mut flows = Flows::default();
    for (source, destination, rate) in rates {
        flows.add(source.cluster.to_string(), source, destination, rate);
    }
    flows.json()
}

#[cfg(test)]
mod tests {
    use portolan_xds::lrs::store::{Load, LoadKey};

    use super::*;

    #[test]
    fn a_call_crosses_zones_if_both_are_known_and_differ_or_the_regions_differ() {
        let locality = |region: &str, zone: Option<&str>| -> Locality {
            serde_json::from_value(json!({"region": region, "zone": zone, "cluster": region})).unwrap()
        };
        let report = |service: &str, upstream, issued_per_second| {
            let (service, source) = (service.parse().unwrap(), locality("east", Some("a")));
            let load = Load { issued_per_second, succeeded: 9, failed: 1, ..Load::default() };
            (LoadKey { service, source, upstream, endpoint: None }, load)
        };
        let loads = [
            report("cart.shop", locality("east", Some("a")), 1.0),
            report("checkout.shop", locality("east", Some("a")), 2.0),
            report("checkout.shop", locality("east", Some("b")), 4.0),
            report("checkout.shop", locality("east", None), 8.0),
            report("checkout.shop", locality("west", Some("a")), 16.0),
            report("checkout.shop", locality("west", None), 32.0),
        ];
        assert_eq!(
            measured(&LoadSnapshot { loads: loads.into(), ..LoadSnapshot::default() })["flows"],
            json!([
                {"source": "a/east", "destination": "east", "rate": 15.0, "zoned": 7.0, "crossZone": 4.0, "succeeded": 36, "failed": 4},
                {"source": "a/east", "destination": "west", "rate": 48.0, "zoned": 48.0, "crossZone": 48.0, "succeeded": 18, "failed": 2},
            ])
        );
    }
}
