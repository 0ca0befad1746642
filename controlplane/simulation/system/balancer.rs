//! Where a gRPC client's calls land, given its configuration and the state of the pods. Pure.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::resources::{Backend, Group};
use crate::history::{Call, EnvoyState, Locality, PORTS};
use crate::pods::Response;
use crate::world::{Envoy, World};

pub type Shares = BTreeMap<Locality, f64>;

/// The calls to one locality of one backend.
pub struct Flow<'a> {
    pub backend: &'a Backend,
    pub group: &'a Group,
    /// The fraction of all the client's calls.
    pub share: f64,
    pub response: Response,
    /// The fraction of these that single silent Envoys of a hand-written gateway lose. They are the endpoints of one path.
    pub swallowed: f64,
    /// The pods that get these calls directly, in equal parts.
    pub pods: Vec<IpAddr>,
    /// For a cluster on another network, where each of its Envoys sends them. The shares are fractions of this flow.
    pub onward: Vec<(IpAddr, Flow<'a>)>,
}

impl Flow<'_> {
    /// The pods that get its calls, each with its fraction of all the client's calls.
    pub fn landings(&self) -> Vec<(IpAddr, f64)> {
        let own = self.pods.iter().map(|pod| (*pod, 1.0 / self.pods.len() as f64));
        let onward = self.onward.iter().flat_map(|(_, hop)| hop.landings());
        own.chain(onward).map(|(pod, share)| (pod, self.share * share)).collect()
    }

    /// The fraction of all the client's calls that fails on a path which fails at least nine in ten.
    pub fn outage(&self) -> f64 {
        let Response { success, .. } = self.response;
        let stopped = 1.0 - self.swallowed - self.onward.iter().map(|(_, hop)| hop.share - hop.outage()).sum::<f64>();
        self.share
            * if success <= 0.1 {
                1.0 - success
            } else if self.onward.is_empty() {
                0.0
            } else {
                stopped
            }
    }
}

/// A client uses the first priority in which it can connect. Where packets vanish, it does not notice: it keeps its
/// connections, and its calls fail at their deadline.
pub fn flows<'a>(world: &'a World, call: &Call, backends: &'a [Backend]) -> Vec<Flow<'a>> {
    Hop { world, call, cluster: call.cluster }.flows(backends)
}

/// The fraction of calls that succeeds at the first attempt.
pub fn success(flows: &[Flow<'_>]) -> f64 {
    flows.iter().map(|flow| flow.share * flow.response.success).sum()
}

/// Adds retries, which stay with the backend of the first attempt. Shares become fractions of the returned multiple of the calls.
pub fn add_retries(flows: &mut [Flow<'_>]) -> f64 {
    let mut most = 1.0_f64;
    for own in flows.chunk_by_mut(|a, b| std::ptr::eq(a.backend, b.backend)) {
        // Dropped calls are not retried.
        let (share, retries) = (own[0].backend.share * own[0].group.kept, own[0].backend.retries);
        let failed = if share > 0.0 { 1.0 - success(own) / share } else { 0.0 };
        let attempts: f64 = (0..=retries).map(|retry| failed.powi(retry.cast_signed())).sum();
        own.iter_mut().for_each(|flow| flow.share *= attempts);
        most = most.max(attempts);
    }
    flows.iter_mut().for_each(|flow| flow.share /= most);
    most
}

/// A client or Envoy in `cluster` that passes a call on.
#[derive(Clone, Copy)]
struct Hop<'a, 'c> {
    world: &'a World,
    call: &'c Call,
    cluster: usize,
}

impl<'a> Hop<'a, '_> {
    fn deadline(self) -> f64 {
        f64::from(self.call.deadline.unwrap_or(1000)) / 1000.0
    }

    fn flows(self, backends: &'a [Backend]) -> Vec<Flow<'a>> {
        let mut flows = Vec::new();
        for backend in backends {
            let usable = backend.groups.iter().filter(|group| group.weight > 0.0).filter_map(|group| {
                let (response, pods, onward) = Default::default();
                let flow = Flow { backend, group, share: 0.0, response, swallowed: 0.0, pods, onward };
                if self.world.envoys.contains_key(&group.healthy.first()?.ip()) {
                    self.call_envoys(flow)
                } else {
                    self.call_pods(flow)
                }
            });
            let mut usable = Vec::from_iter(usable);
            let first = usable.iter().map(|flow| flow.group.priority).min();
            usable.retain(|flow| Some(flow.group.priority) == first);
            let sum: f64 = usable.iter().map(|flow| flow.group.weight).sum();
            let share = |group: &Group| backend.share * group.kept * group.weight / sum;
            flows.extend(usable.into_iter().map(|flow| Flow { share: share(flow.group), ..flow }));
        }
        flows
    }

    /// `None` if the client has no connection.
    fn call_pods(self, flow: Flow<'a>) -> Option<Flow<'a>> {
        if !self.world.reaches_pods(self.cluster, flow.group.locality.cluster) {
            return Some(Flow { response: Response { latency: self.deadline(), ..flow.response }, ..flow });
        }
        let answer = |to: &SocketAddr| Some((to.ip(), self.world.response(to.ip())?.within(self.deadline())));
        let (pods, responses): (Vec<_>, Vec<_>) = flow.group.healthy.iter().filter_map(answer).unzip();
        (!pods.is_empty()).then(|| Flow { response: Response::mean(&responses), pods, ..flow })
    }

    /// The first Envoy accepts the connection, and fails the calls that it cannot pass on.
    fn call_envoys(self, mut flow: Flow<'a>) -> Option<Flow<'a>> {
        let connect = |address: &SocketAddr| {
            let envoy = &self.world.envoys[&address.ip()];
            let is_silent =
                envoy.state == EnvoyState::Silent || !self.world.are_connected(self.cluster, envoy.locality.cluster);
            (is_silent || envoy.forwarding.listening.contains(&address.port())).then_some((*address, envoy, is_silent))
        };
        let connected = Vec::from_iter(flow.group.healthy.iter().filter_map(connect));
        let part = 1.0 / connected.len() as f64;
        for (address, envoy, is_silent) in &connected {
            if *is_silent {
                flow.response.latency += part * self.deadline();
                flow.swallowed += if self.world.clusters[envoy.locality.cluster].hand_written { part } else { 0.0 };
                continue;
            }
            let last = self.last_envoys(*address, envoy, &flow);
            for (address, backend) in &last {
                let backends = backend.map(std::slice::from_ref).unwrap_or_default();
                for mut hop in (Self { cluster: flow.group.locality.cluster, ..self }).flows(backends) {
                    hop.share *= part / last.len() as f64;
                    flow.response.success += hop.share * hop.response.success;
                    flow.response.latency += hop.share * hop.response.latency;
                    flow.onward.push((*address, hop));
                }
            }
        }
        // The sum of the parts may miss 1 by rounding.
        flow.response.success = (flow.response.success * 1e9).round() / 1e9;
        (!connected.is_empty()).then_some(flow)
    }

    /// The Envoys of the destination that get the calls of `flow` to `first`, each with the backend that it has for them.
    fn last_envoys(self, address: SocketAddr, first: &'a Envoy, flow: &Flow<'a>) -> Vec<(IpAddr, Option<&'a Backend>)> {
        if self.world.clusters[first.locality.cluster].hand_written {
            let (dialed, is_routed_port) = (self.call.dialed(), self.call.port == 0);
            let host = dialed.trim_end_matches(&format!(":{}", PORTS[0].1));
            return vec![(address.ip(), first.forwarding.backend(host).filter(|_| is_routed_port))];
        }
        // A port that leads to another service or cluster is of no use to the caller.
        let is_meant = |(to, name): &&(usize, String)| {
            *to == flow.group.locality.cluster
                && name.split(':').next().is_some_and(|it| flow.backend.cluster.contains(it))
        };
        let Some((to, name)) = first.forwarding.outbound.get(&address.port()).filter(is_meant) else {
            return Vec::new();
        };
        self.world.peers_of(first, *to).map(|(address, peer)| (*address, peer.forwarding.backend(name))).collect()
    }
}

/// The shares that the configuration asks for, whatever state the pods are in.
pub fn configured(backends: &[Backend]) -> Shares {
    let mut shares = Shares::new();
    for backend in backends {
        let first = backend.groups.iter().filter(|group| group.priority == 0 && !group.healthy.is_empty());
        let sum: f64 = first.clone().map(|group| group.weight).sum();
        first.for_each(|group| {
            *shares.entry(group.locality).or_default() += backend.share * group.kept * group.weight / sum
        });
    }
    shares
}
