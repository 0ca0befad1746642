//! The metrics of calls. Labels start with `destination_`, because Prometheus gives its targets `service` and `namespace`.

use std::collections::BTreeMap;

use portolan_topology::names::ServiceId;
use portolan_xds::lrs::traffic::{Counts, RESULTS, TIERS};

use super::{Labels, Metric, Values};
use crate::feedback::held::Failing;

/// Stands for the destinations beyond the limit. It is not a valid name.
const OTHER: &str = "_other";

fn service_labels(service: Option<&ServiceId>) -> Labels {
    vec![
        ("destination_namespace", service.map_or(OTHER, ServiceId::namespace).to_owned()),
        ("destination_service", service.map_or(OTHER, ServiceId::name).to_owned()),
    ]
}

fn by_result(labels: Labels, calls: [u64; 2]) -> impl Iterator<Item = (Labels, u64)> {
    RESULTS.into_iter().map(move |result| [&labels[..], &[("result", result.to_owned())]].concat()).zip(calls)
}

pub(super) fn of_calls(Counts { totals, destinations }: Counts) -> [Metric; 3] {
    let totals =
        TIERS.into_iter().zip(totals).flat_map(|(tier, calls)| by_result(vec![("tier", tier.to_owned())], calls));
    let (mut finished, mut open) = (Vec::new(), Vec::new());
    for ((destination, tier), calls, in_progress) in destinations {
        let (service, cluster) = destination.unzip();
        let mut labels = service_labels(service.as_ref());
        labels.push(("destination_cluster", cluster.map_or(OTHER.to_owned(), |it| it.to_string())));
        labels.push(("tier", TIERS[tier].to_owned()));
        finished.extend(by_result(labels.clone(), calls));
        open.push((labels, in_progress as f64));
    }
    [
        Metric {
            name: "portolan_requests",
            help: "Finished calls that this replica's clients reported, by how far they went",
            values: Values::Counter(totals.collect()),
        },
        Metric {
            name: "portolan_service_requests",
            help: "Finished calls that this replica's clients reported, by the service and cluster that got them",
            values: Values::Counter(finished),
        },
        Metric {
            name: "portolan_service_requests_in_progress",
            help: "Calls that this replica's clients have open",
            values: Values::Gauge(open),
        },
    ]
}

pub(super) fn of_failing(failing: &Failing) -> Metric {
    let mut sums: BTreeMap<&ServiceId, f64> = BTreeMap::new();
    failing.iter().for_each(|((service, _), rate)| *sums.entry(service).or_default() += rate);
    Metric {
        name: "portolan_unserved_demand",
        help: "Estimated calls per second of this cluster's clients that find no endpoint; no counter includes them",
        values: Values::Gauge(sums.into_iter().map(|(service, rate)| (service_labels(Some(service)), rate)).collect()),
    }
}

pub(super) fn of_failover(demand: &[(ServiceId, f64)]) -> Metric {
    // A rounding error must not add a pod.
    let value = |(service, rate): &(ServiceId, f64)| (service_labels(Some(service)), (100.0 * rate).round() / 100.0);
    Metric {
        name: "portolan_failover_demand",
        help: "Calls per second that a service would get in this cluster after the worst loss of one zone, cluster or region",
        values: Values::Gauge(demand.iter().map(value).collect()),
    }
}
