//! Why a service may do worse than predicted: its demand is unknown, or something is wrong with, or unknown about, the
//! localities that would get more calls. Pure.

use std::collections::BTreeSet;

use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::view::Liveness;

use super::Context;
use super::model::{Row, ServicePrediction, UNKNOWN_CAPACITY};
use crate::catalog::model::Inputs;

/// A smaller gain of share is a rounding error.
const ROUNDING: f64 = 1e-3;

pub(super) fn of(prediction: &ServicePrediction, inputs: &Inputs, context: &Context) -> Vec<String> {
    let least = ROUNDING * prediction.after.demand;
    let gains = |row: &&Row| row.after.requests_per_second > row.before.requests_per_second + least;
    let gaining = Vec::from_iter(prediction.localities.iter().filter(gains));
    let troubles =
        context.incidents.iter().filter(|it| gaining.iter().any(|row| it.affects(&prediction.service, &row.locality)));
    let clusters = BTreeSet::from_iter(gaining.iter().map(|row| &row.locality.cluster));
    let is_silent =
        |it: &&&ClusterName| inputs.remote.clusters.get(**it).is_some_and(|it| it.liveness != Liveness::Fresh);
    let silent = clusters.iter().filter(is_silent);
    let unknown = gaining.iter().any(|row| row.after.utilization.is_none()).then(|| UNKNOWN_CAPACITY.to_owned());
    let unmeasured =
        |cluster| format!("{cluster} has restarted, and its demand is unknown until its clients reconnect");
    troubles
        .map(|it| format!("{} reports: {}", it.cluster, it.message))
        .chain(silent.map(|cluster| format!("{cluster} is not fresh, so its endpoints may be gone")))
        .chain(names(&prediction.service, &clusters, inputs))
        .chain(context.reconnecting.iter().map(unmeasured))
        .chain(unknown)
        .collect()
}

/// The other clusters whose calls reach one of `gaining` only under some names. Only a client's own control plane knows its name.
fn names(service: &ServiceId, gaining: &BTreeSet<&ClusterName>, inputs: &Inputs) -> Vec<String> {
    let mut found = Vec::new();
    for from in inputs.others() {
        for (to, _) in inputs.networks.hostnames(&inputs.topology, &from.name, service) {
            if gaining.contains(to) && from.demand.keys().any(|(called, _)| called == service) {
                found.push(format!("the gateways of {to} route only some names; ask {} about its clients", from.name));
            }
        }
    }
    found
}
