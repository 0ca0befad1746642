//! What a replica knows about its cluster's gateways. Pure.
//!
//! ACKs say what an Envoy forwards, and probes whether it works. An Envoy keeps its configuration while it is connected to
//! no replica, so its last ACKs count until probes show that it is gone.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use portolan_core::networks::{Destination, Gateways, Inbound};
use portolan_topology::names::{ClusterName, ServicePort};
use portolan_topology::topology::Cluster;
use portolan_xds::resources::gateway::envoys::{Carried, Role};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::ports::Ports;
use super::probes::{Answer, Target};

/// The consecutive probes that must fail to take a path out of use, and succeed to bring it back.
const FAILURES: u32 = 2;
const SUCCESSES: u32 = 10;
/// How long an Envoy that neither answers nor is connected is remembered.
const FORGET: Duration = Duration::from_secs(60);
/// The same for the last ones. Without any, other clusters would take the gateways for hand-written ones.
const FORGET_LAST: Duration = Duration::from_secs(24 * 3600);

/// It is stored, and shared with the other replicas.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct State {
    pub(super) ports: Ports,
    /// The destinations that this replica's plans need.
    pub(super) wanted: BTreeSet<Destination>,
    /// The Envoys of the network gateway.
    envoys: BTreeMap<IpAddr, Envoy>,
    /// By name, the Gateways that listen on a port of the topology's `gateways`.
    gateways: BTreeMap<String, Acked>,
    /// The other clusters that were last known to have a network gateway, each with its `gateways` in the topology.
    managed: BTreeMap<ClusterName, Vec<String>>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Acked {
    /// Whether this comes from an open stream to the replica that holds it.
    connected: bool,
    admitted: BTreeSet<ServicePort>,
    outbound: BTreeSet<u16>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Envoy {
    acked: Acked,
    health: Health,
    /// The paths through it to other clusters' gateways.
    paths: BTreeMap<ClusterName, Health>,
    #[serde(skip)]
    gone_since: Option<Instant>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Health {
    up: bool,
    /// Whether it has been taken out of use before.
    #[serde(skip)]
    has_failed: bool,
    /// The consecutive probes that contradict `up`.
    #[serde(skip)]
    streak: u32,
}

impl Health {
    /// Returns whether `up` changed.
    fn record(&mut self, succeeded: bool, failures: u32) -> bool {
        self.streak = if succeeded == self.up { 0 } else { self.streak + 1 };
        let needed = if self.up {
            failures
        } else if self.has_failed {
            SUCCESSES
        } else {
            1
        };
        let changes = self.streak >= needed;
        if changes {
            *self = Self { up: succeeded, has_failed: self.up, streak: 0 };
        }
        changes
    }
}

impl Envoy {
    fn reaches(&self, cluster: &ClusterName) -> bool {
        self.health.up && self.paths.get(cluster).is_some_and(|path| path.up)
    }
}

/// Other clusters cannot choose an Envoy, so a port is admitted only if all have it.
fn common<'a>(all: impl IntoIterator<Item = &'a Acked>) -> BTreeSet<ServicePort> {
    all.into_iter().map(|it| it.admitted.clone()).reduce(|a, b| &a & &b).unwrap_or_default()
}

impl State {
    /// Takes the ACKs of the `streams` to this replica, oldest first, and what the `others` share. `listed` are the ports
    /// of this cluster's `gateways` in the topology, and `exists` says whether a Gateway does.
    pub(super) fn merge(
        &mut self,
        streams: &[(&Role, &Carried)],
        others: &[Self],
        listed: &BTreeSet<u16>,
        exists: impl Fn(&str) -> bool,
    ) {
        for other in others {
            self.ports.adopt(&other.ports);
            for (cluster, addresses) in &other.managed {
                self.managed.entry(cluster.clone()).or_insert_with(|| addresses.clone());
            }
            let is_new = self.envoys.is_empty();
            for (address, theirs) in
                other.envoys.iter().filter(|(_, it)| it.acked.connected || (is_new && it.health.up))
            {
                self.envoys.entry(*address).or_insert_with(|| theirs.clone()).acked = theirs.acked.clone();
            }
            self.gateways.extend(other.gateways.clone().into_iter().filter(|(_, it)| it.connected));
        }
        let all = self.envoys.values_mut().map(|envoy| &mut envoy.acked).chain(self.gateways.values_mut());
        all.for_each(|acked| acked.connected = false);
        for (role, Carried { inbound, outbound }) in streams {
            let ports = Vec::from_iter(
                inbound.iter().filter(|(port, _)| matches!(role, Role::Network(_)) || listed.contains(port)),
            );
            let admitted = ports.iter().flat_map(|(_, admitted)| admitted.iter().cloned()).collect();
            let mut acked = Acked { connected: true, admitted, outbound: outbound.clone() };
            match role {
                Role::Network(spec) => self.envoys.entry(spec.address).or_default().acked = acked,
                Role::Gateway(name) if ports.is_empty() => drop(self.gateways.remove(&name.to_string())),
                Role::Gateway(name) => {
                    let known = self.gateways.entry(name.to_string()).or_default();
                    acked.admitted.retain(|port| !known.connected || known.admitted.contains(port));
                    *known = acked;
                }
            }
        }
        self.gateways.retain(|name, _| exists(name));
    }

    /// Forgets Envoys that are gone, and paths to clusters that are not among `peers`.
    pub(super) fn expire(&mut self, peers: &[ClusterName], now: Instant) {
        let limit = if self.envoys.values().any(|envoy| envoy.health.up) { FORGET } else { FORGET_LAST };
        self.envoys.retain(|_, envoy| {
            envoy.paths.retain(|cluster, _| peers.contains(cluster));
            envoy.gone_since = (!envoy.health.up && !envoy.acked.connected).then(|| envoy.gone_since.unwrap_or(now));
            envoy.gone_since.is_none_or(|since| now < since + limit)
        });
    }

    pub(super) fn targets(&self, peers: &[ClusterName]) -> Vec<Target> {
        let paths = || peers.iter().cloned().map(Some).chain([None]);
        self.envoys.keys().flat_map(|address| paths().map(|peer| (*address, peer))).collect()
    }

    /// Returns whether the answer changes what is in use.
    pub(super) fn probed(&mut self, (address, peer): Target, answer: Answer) -> bool {
        let Some(envoy) = self.envoys.get_mut(&address) else { return false };
        // An Envoy that refuses is draining or has stopped.
        let failures = if peer.is_none() && answer == Answer::Refused { 1 } else { FAILURES };
        let health = peer.map_or(&mut envoy.health, |peer| envoy.paths.entry(peer).or_default());
        health.record(answer == Answer::Ok, failures)
    }

    pub(super) fn has_envoys(&self) -> bool {
        !self.envoys.is_empty()
    }

    /// The network gateway of `cluster`, if probes reach it, with the ports that are in use. A control plane that has lost
    /// its disk publishes nothing until its Envoys reconnect, and calls must continue meanwhile.
    pub(super) fn observed(&self, cluster: &ClusterName) -> Option<Gateways> {
        self.envoys.values().find(|envoy| envoy.reaches(cluster))?;
        let used = self.ports.destinations.values().filter(|it| it.cluster == *cluster).map(|it| it.port.clone());
        Some(Gateways { inbound: Inbound::Managed, admitted: Arc::new(used.collect()), ..Gateways::default() })
    }

    /// The network gateway that `cluster` had at its present addresses, as one that admits nothing. A cluster that is being
    /// rebuilt publishes nothing until its Envoys run, and would otherwise be assumed to admit everything.
    pub(super) fn remembered(&self, cluster: &Cluster) -> Option<Gateways> {
        let is_known = self.managed.get(&cluster.name) == Some(&cluster.gateways);
        is_known.then(|| Gateways { inbound: Inbound::Managed, ..Gateways::default() })
    }

    /// Replaces the clusters that are known to have a network gateway.
    pub(super) fn remember(&mut self, managed: &[&Cluster]) {
        self.managed = managed.iter().map(|cluster| (cluster.name.clone(), cluster.gateways.clone())).collect();
    }

    /// What this cluster publishes. `others` may have further Envoys of the same Gateways.
    pub(super) fn published(&self, others: &[Self]) -> Gateways {
        let (inbound, admitted) = if !self.gateways.is_empty() {
            let theirs =
                |name| others.iter().filter_map(move |it| it.gateways.get::<String>(name)).filter(|it| it.connected);
            (Inbound::Routes, self.gateways.iter().flat_map(|(name, own)| common(theirs(name).chain([own]))).collect())
        } else if self.has_envoys() {
            let any_is_up = self.envoys.values().any(|envoy| envoy.health.up);
            (Inbound::Managed, common(self.envoys.values().filter(|it| it.health.up == any_is_up).map(|it| &it.acked)))
        } else {
            (Inbound::Unknown, BTreeSet::new())
        };
        let reaches = self.envoys.values().flat_map(|envoy| envoy.paths.keys().filter(|it| envoy.reaches(it)));
        Gateways { inbound, admitted: Arc::new(admitted), reaches: reaches.cloned().collect() }
    }

    /// For each destination, the Envoys that reach it. If none does, those that answer, or else all that have its port.
    pub(super) fn outbound(&self) -> BTreeMap<Destination, Vec<SocketAddr>> {
        let addresses = |(port, destination): (&u16, &Destination)| {
            let rank = |envoy: &Envoy| (envoy.reaches(&destination.cluster), envoy.health.up);
            let listening = self.envoys.iter().filter(|(_, envoy)| envoy.acked.outbound.contains(port));
            let best = listening.clone().map(|(_, envoy)| rank(envoy)).max()?;
            let chosen = listening.filter(|(_, envoy)| rank(envoy) == best);
            Some((destination.clone(), chosen.map(|(address, _)| SocketAddr::new(*address, *port)).collect()))
        };
        self.ports.destinations.iter().filter_map(addresses).collect()
    }
}
