//! Where a gRPC client's calls land, given its configuration and the state of the pods. Pure.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::resources::{Backend, Group};
use crate::history::{EnvoyState, Locality, PodState};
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
    /// The fraction of these whose packets vanish.
    pub lost: f64,
    /// For a cluster on another network, where each of its Envoys sends them. The shares are fractions of this flow.
    pub onward: Vec<(IpAddr, Flow<'a>)>,
}

impl Flow<'_> {
    /// The zones whose pods get its calls, each with its fraction of all the client's calls.
    pub fn landings(&self) -> impl Iterator<Item = (Locality, f64)> {
        let own = self.group.locality.zone.map(|_| (self.group.locality, 1.0 - self.lost));
        let onward = self.onward.iter().map(|(_, hop)| (hop.group.locality, hop.share));
        own.into_iter().chain(onward).map(|(locality, share)| (locality, self.share * share))
    }
}

/// A client uses the first priority in which it can connect. Where packets vanish, it does not notice: it keeps its
/// connections, and its calls fail at their deadline.
pub fn flows<'a>(world: &'a World, cluster: usize, backends: &'a [Backend]) -> Vec<Flow<'a>> {
    let mut flows = Vec::new();
    for backend in backends {
        let usable = backend.groups.iter().filter(|group| group.weight > 0.0).filter_map(|group| {
            let flow = Flow { backend, group, share: 0.0, success: 0.0, lost: 0.0, onward: Vec::new() };
            if group.locality.zone.is_some() { to_pods(world, cluster, flow) } else { to_envoys(world, flow) }
        });
        let mut usable = Vec::from_iter(usable);
        let first = usable.iter().map(|flow| flow.group.priority).min();
        usable.retain(|flow| Some(flow.group.priority) == first);
        let sum: f64 = usable.iter().map(|flow| flow.group.weight).sum();
        flows.extend(usable.into_iter().map(|flow| Flow { share: backend.share * flow.group.weight / sum, ..flow }));
    }
    flows
}

/// `None` if the client has no connection.
fn to_pods<'a>(world: &World, cluster: usize, flow: Flow<'a>) -> Option<Flow<'a>> {
    let group = flow.group;
    if !world.reaches_pods(cluster, group.locality.cluster) {
        return (!group.healthy.is_empty()).then_some(Flow { lost: 1.0, ..flow });
    }
    let pods = Vec::from_iter(group.healthy.iter().filter_map(|address| world.listening(address.ip())));
    let working = pods.iter().filter(|pod| pod.state == PodState::Healthy).count();
    (!pods.is_empty()).then(|| Flow { success: working as f64 / pods.len() as f64, ..flow })
}

/// The first Envoy accepts the connection, and fails the calls that it cannot pass on.
fn to_envoys<'a>(world: &'a World, mut flow: Flow<'a>) -> Option<Flow<'a>> {
    let connect = |address: &SocketAddr| {
        let envoy = &world.envoys[&address.ip()];
        let destination = envoy.forwarding.outbound.get(&address.port());
        (destination.is_some() || envoy.state == EnvoyState::Silent).then_some((envoy, destination))
    };
    let connected = Vec::from_iter(flow.group.healthy.iter().filter_map(connect));
    let part = 1.0 / connected.len() as f64;
    for (envoy, destination) in &connected {
        let Some((to, name)) = destination.filter(|_| envoy.state == EnvoyState::Running) else {
            flow.lost += part;
            continue;
        };
        // A port that leads to another service or cluster is of no use to the caller.
        let is_meant = *to == flow.group.locality.cluster && flow.backend.cluster.contains(name.split(':').next()?);
        let peers = Vec::from_iter(world.peers_of(envoy, *to).filter(|_| is_meant));
        for (address, peer) in &peers {
            let backend = peer.forwarding.backend(name).map(std::slice::from_ref).unwrap_or_default();
            for mut hop in flows(world, *to, backend) {
                hop.share *= part / peers.len() as f64;
                flow.success += hop.share * hop.success;
                flow.onward.push((**address, hop));
            }
        }
    }
    // The sum of the parts may miss 1 by rounding.
    flow.success = (flow.success * 1e9).round() / 1e9;
    (!connected.is_empty()).then_some(flow)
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
