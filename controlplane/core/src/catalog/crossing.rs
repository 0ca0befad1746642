//! Leaves out of a plan the clusters on other networks to which no gateway carries its calls. Pure.

use std::collections::BTreeSet;

use portolan_topology::names::{ClusterName, Locality, ServiceId};
use portolan_topology::policy::model::Effective;
use portolan_topology::view::Liveness;

use super::assemble::Assembled;
use super::call::can_use;
use super::core::Key;
use super::inputs::Inputs;
use super::ports::{self, Reference};
use super::served::NameScope;
use crate::networks::Obstacle;

pub(super) fn restrict(inputs: &Inputs, key: &Key, assembled: &mut Assembled, policy: &mut Effective) {
    let Inputs { networks, topology, .. } = inputs;
    if networks.clusters.is_empty() {
        return;
    }
    let Some(reference) = Reference::find(inputs, &key.service, key.port) else { return };
    let (from, numbers) = (&key.client.cluster, reference.numbers(inputs, &key.service));
    let obstacles = networks.obstacles(topology, &key.service, numbers, key.is_unmatched.then_some(from));
    policy.no_gateway = obstacles.keys().cloned().collect();
    let hostnames = networks.hostnames(topology, from, &key.service).filter(|_| key.scope == NameScope::Federation);
    policy.gateway_hostnames = hostnames.map(|(_, names)| names.clone()).collect();
    let view = &assembled.view;
    let is_usable =
        |to: &Locality| view.liveness_of(&to.cluster) != Liveness::Failed && can_use(topology, policy, &key.client, to);
    if !view.localities.iter().any(|(to, state)| state.endpoints.ready > 0 && is_usable(to)) {
        // Probes also fail on an overloaded gateway, so they never remove the last destination.
        for pair in assembled.endpoints.keys().map(|to| (key.client.cluster.clone(), to.cluster.clone())) {
            if obstacles.get(&pair) == Some(&Obstacle::Unreachable) {
                policy.no_gateway.remove(&pair);
            }
        }
    }
    assembled.waiting.retain(|to| !policy.lacks_gateway(&key.client, to));
    assembled.endpoints.retain(|to, _| !policy.lacks_gateway(&key.client, to));
}

/// A sentence for each port of `service` that this cluster's clients cannot call in a cluster whose gateways lack a route.
pub(super) fn notes(inputs: &Inputs, service: &ServiceId) -> Vec<String> {
    let note = |to: &ClusterName, port: u16| {
        let obstacles = inputs.networks.obstacles(&inputs.topology, service, [(to, port)], None);
        let obstacle =
            obstacles.get(&(inputs.cluster.clone(), to.clone())).filter(|it| **it == Obstacle::NotAdmitted)?;
        Some(format!("port {port} cannot fail over to {to}: {}", obstacle.describe(&inputs.cluster, to)))
    };
    let all =
        ports::by_cluster(inputs, service).flat_map(|(to, ports)| ports.iter().map(move |port| (to, port.number)));
    all.filter_map(|(to, port)| note(to, port)).chain(names(inputs, service)).collect()
}

/// A sentence for each cluster to which `service` fails over only under some names.
fn names(inputs: &Inputs, service: &ServiceId) -> Vec<String> {
    let note = |(to, names): (&ClusterName, &BTreeSet<String>)| {
        let names = Vec::from_iter(names.iter().map(String::as_str)).join(" or ");
        format!("fails over to {to} only when dialed as {names}: the routes of its gateways match no other name")
    };
    inputs.networks.hostnames(&inputs.topology, &inputs.cluster, service).map(note).collect()
}
