//! The flows of the traffic matrix. Measured and planned figures are never added together.

use portolan_topology::names::{Locality, ServiceId};
use portolan_topology::plan::Load;
use portolan_topology::view::Liveness;
use portolan_xds::lrs::store::LoadSnapshot;
use serde_json::{Value, json};

use crate::admin::Admin;
use crate::admin::model::{Extended, Status};
use crate::traffic::flows::{Flow, Flows};

/// The maximum number of services planned for one matrix.
const MAX_SERVICES: usize = 250;

/// The flows that the clients of all clusters reported, and the clusters whose calls are missing in whole or in part.
pub(super) fn of_federation(admin: &Admin) -> Value {
    let Extended { base: Status { clusters, .. }, extension } = admin.summary();
    let fresh = clusters.iter().filter(|it| !it.own && it.state == Liveness::Fresh).map(|it| it.name.clone());
    let (flows, mut complete) = super::recorder::meter(admin).federation(&Vec::from_iter(fresh));
    // Only an incident shows the calls that find no endpoint.
    extension.without_incidents().for_each(|name| _ = complete.remove(name));
    let unmeasured = clusters.iter().map(|it| &it.name).filter(|name| !complete.contains(*name));
    json!({"flows": flows.json(), "unmeasured": Vec::from_iter(unmeasured)})
}

/// The flows that this cluster's clients reported, by client locality.
pub(super) fn measured(snapshot: &LoadSnapshot) -> Value {
    let mut flows = Flows::default();
    for (key, load) in &snapshot.loads {
        flows.add(key.source.to_string(), &key.upstream.cluster, Flow::measured(&key.source, &key.upstream, load));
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
        flows.add(source.cluster.to_string(), &destination.cluster, Flow::planned(source, destination, rate));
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
