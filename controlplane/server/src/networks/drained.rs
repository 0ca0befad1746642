//! The zones whose Envoys this cluster's clients avoid: those that are fully drained for all services. Pure.

use std::collections::BTreeSet;

use jiff::Timestamp;
use portolan_core::overrides::{Active, Effect};
use portolan_topology::names::{ClusterName, ZoneName};
use portolan_topology::policy::DrainSpec;
use portolan_topology::policy::model::{PolicyObject, PolicySet};
use portolan_topology::topology::Topology;

fn full(policy: &PolicySet) -> impl Iterator<Item = &DrainSpec> {
    let drains = policy.objects.values().filter_map(|stored| match &stored.object {
        PolicyObject::Drain(drain) => Some(&drain.spec),
        PolicyObject::TrafficPolicy(_) => None,
    });
    drains.filter(|it| it.services.is_none() && it.percent == 100)
}

pub(super) fn zones(
    topology: &Topology,
    cluster: &ClusterName,
    policy: &PolicySet,
    overrides: &Active,
    now: Timestamp,
) -> BTreeSet<ZoneName> {
    let is_due = |it: &&DrainSpec| it.start_time.is_none_or(|at| at <= now) && it.end_time.is_none_or(|at| now < at);
    let local = overrides.0.iter().filter_map(|it| match &it.effect {
        Effect::Drain { scope, percent: 100, .. } if it.services.is_empty() => Some(scope),
        _ => None,
    });
    let scopes = Vec::from_iter(full(policy).filter(is_due).map(|it| &it.scope).chain(local));
    let zones = topology.cluster(cluster).into_iter().flat_map(|own| &own.zones);
    let localities = zones.filter_map(|zone| topology.locality(cluster, Some(zone)));
    localities.filter(|it| scopes.iter().any(|scope| scope.contains(it))).filter_map(|it| it.zone).collect()
}

/// When a scheduled drain next starts or ends.
pub(super) fn next_change(policy: &PolicySet, now: Timestamp) -> Option<Timestamp> {
    full(policy).flat_map(|it| [it.start_time, it.end_time]).flatten().filter(|at| *at > now).min()
}
