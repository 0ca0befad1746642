//! Where a gRPC client's calls land, given its configuration and the state of the pods. Pure.

use std::collections::BTreeMap;

use super::resources::{Backend, Group};
use crate::history::{Locality, PodState};
use crate::world::World;

pub type Shares = BTreeMap<Locality, f64>;

/// The calls to one locality of one backend.
pub struct Flow<'a> {
    pub backend: &'a Backend,
    pub group: &'a Group,
    /// The fraction of all the client's calls.
    pub share: f64,
    /// The fraction of these that succeeds.
    pub success: f64,
    /// Whether their packets arrive.
    pub arrives: bool,
}

/// A client uses the first priority in which it can connect. Where packets vanish, it does not notice: it keeps its
/// connections, and its calls fail at their deadline.
pub fn flows<'a>(world: &World, cluster: usize, backends: &'a [Backend]) -> Vec<Flow<'a>> {
    let mut flows = Vec::new();
    for backend in backends {
        let usable = backend.groups.iter().filter_map(|group| {
            let arrives = world.reaches_pods(cluster, group.locality.cluster);
            let pods = Vec::from_iter(group.healthy.iter().filter_map(|address| world.listening(*address)));
            let working = pods.iter().filter(|pod| arrives && pod.state == PodState::Healthy).count();
            let success = working as f64 / pods.len().max(1) as f64;
            let is_connected = if arrives { !pods.is_empty() } else { !group.healthy.is_empty() };
            (is_connected && group.weight > 0.0).then_some(Flow { backend, group, share: 0.0, success, arrives })
        });
        let mut usable = Vec::from_iter(usable);
        let first = usable.iter().map(|flow| flow.group.priority).min();
        usable.retain(|flow| Some(flow.group.priority) == first);
        let sum: f64 = usable.iter().map(|flow| flow.group.weight).sum();
        flows.extend(usable.into_iter().map(|flow| Flow { share: backend.share * flow.group.weight / sum, ..flow }));
    }
    flows
}

/// The shares that the configuration asks for, whatever state the pods are in.
pub fn configured(backends: &[Backend]) -> Shares {
    let mut shares = Shares::new();
    for backend in backends {
        let first = backend.groups.iter().filter(|group| group.priority == 0 && !group.healthy.is_empty());
        let sum: f64 = first.clone().map(|group| group.weight).sum();
        first.for_each(|group| *shares.entry(group.locality).or_default() += backend.share * group.weight / sum);
    }
    shares
}
