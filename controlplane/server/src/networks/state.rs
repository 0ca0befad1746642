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
use portolan_topology::address::HostPort;
use portolan_topology::names::{ClusterName, ServicePort, ZoneName};
use portolan_topology::topology::Cluster;
use portolan_xds::resources::gateway::envoys::{Carried, Hostnames, Role};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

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
    /// The ports that its connected Envoys came with.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) held: BTreeSet<(u16, Destination)>,
    /// The assignments through which its connected Envoys forward tunnels.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) tunneled: BTreeSet<String>,
    /// See [`Gateways::alternate`].
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    alternate: BTreeSet<ServicePort>,
    /// How often `alternate` has changed. A new publisher continues from the last change.
    #[serde(skip_serializing_if = "Option::is_none")]
    switches: Option<u64>,
    /// This cluster's `gateways` in the topology, when its network gateway was last known to be there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    confirmed: Vec<String>,
    /// The Envoys of the network gateway.
    envoys: BTreeMap<IpAddr, Envoy>,
    /// By name, the Gateways that may be behind the topology's `gateways`.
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
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    hostnames: Hostnames,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    inherited: BTreeSet<(ServicePort, ServicePort)>,
    outbound: BTreeSet<u16>,
    /// The `gateways` for which a Gateway's `admitted` holds. 0.1.2 stored none.
    #[serde(skip_serializing_if = "Option::is_none")]
    listed: Option<Vec<String>>,
    /// Whether a Gateway listens at one of those addresses, and not only on their port.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    at_address: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<ZoneName>,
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
    /// How often its open connections to each cluster have stopped answering.
    #[serde(skip)]
    stalls: BTreeMap<ClusterName, u32>,
    /// For each cluster, the hash of its `gateways`, and the consecutive probes that have reached it since they changed.
    #[serde(skip)]
    found_at: BTreeMap<ClusterName, (u64, u32)>,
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

/// Other clusters cannot choose an Envoy, so only what all have counts.
fn common<'a, T: Ord + Clone + 'a>(all: impl Iterator<Item = &'a BTreeSet<T>>) -> BTreeSet<T> {
    all.cloned().reduce(|a, b| &a & &b).unwrap_or_default()
}

fn union<'a>(all: impl IntoIterator<Item = &'a Hostnames>) -> Hostnames {
    let mut found = Hostnames::new();
    for (service, names) in all.into_iter().flatten() {
        found.entry(service.clone()).or_default().extend(names.iter().cloned());
    }
    found
}

impl State {
    /// Takes the ACKs of the `streams` to this replica, oldest first, and what the `others` share. `listed` are this
    /// cluster's `gateways` in the topology, and `exists` says whether a Gateway does.
    pub(super) fn merge(
        &mut self,
        streams: &[(&Role, Option<&ZoneName>, &Carried)],
        others: &[Self],
        listed: &[String],
        exists: impl Fn(&str) -> bool,
    ) {
        for other in others {
            self.ports.adopt(&other.ports);
            if other.switches > self.switches {
                (self.switches, self.alternate) = (other.switches, other.alternate.clone());
            }
            if other.confirmed == listed {
                self.confirmed.clone_from(&other.confirmed);
            }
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
        let addresses = Vec::from_iter(listed.iter().filter_map(|gateway| HostPort::parse(gateway, None).ok()));
        let is_listed =
            |ip: &IpAddr, port: u16| addresses.iter().any(|it| it.port == port && it.host.parse() == Ok(*ip));
        for (role, zone, Carried { inbound, inherited, hostnames, outbound, addresses: own }) in streams {
            let is_called = |port: u16| matches!(role, Role::Network(_)) || addresses.iter().any(|it| it.port == port);
            let ports = Vec::from_iter(inbound.iter().filter(|(port, _)| is_called(**port)));
            let mut acked = Acked {
                connected: true,
                admitted: ports.iter().flat_map(|(_, admitted)| admitted.iter().cloned()).collect(),
                hostnames: union(ports.iter().filter_map(|(port, _)| hostnames.get(port))),
                inherited: inherited.clone(),
                outbound: outbound.clone(),
                listed: Some(listed.to_vec()),
                at_address: ports.iter().any(|(port, _)| own.iter().any(|ip| is_listed(ip, **port))),
                zone: zone.cloned(),
            };
            match role {
                Role::Network(spec) => {
                    if is_listed(&spec.address, spec.inbound_port) {
                        self.confirmed = listed.to_vec();
                    }
                    self.envoys.entry(spec.address).or_default().acked = acked;
                }
                Role::Gateway(name) if ports.is_empty() => drop(self.gateways.remove(&name.to_string())),
                Role::Gateway(name) => {
                    let known = self.gateways.entry(name.to_string()).or_default();
                    acked.admitted.retain(|port| !known.connected || known.admitted.contains(port));
                    *known = acked;
                }
            }
        }
        self.gateways.retain(|name, it| exists(name) && it.listed.get_or_insert_with(|| listed.to_vec()) == listed);
    }

    /// Takes what the `others` have found at the `gateways` of the cluster `own`, and the addresses of its `peers`.
    pub(super) fn locate<'a>(
        &mut self,
        own: &Cluster,
        peers: &[&Cluster],
        mut others: impl Iterator<Item = &'a Gateways>,
    ) {
        let hash = |cluster: &Cluster| xxh3_64(cluster.gateways.join(" ").as_bytes());
        if others.any(|other| other.found_at.get(&own.name) == Some(&hash(own))) {
            self.confirmed.clone_from(&own.gateways);
        }
        for Envoy { found_at, .. } in self.envoys.values_mut() {
            let kept = |peer: &Cluster| found_at.get(&peer.name).copied().filter(|(at, _)| *at == hash(peer));
            *found_at = peers.iter().map(|peer| (peer.name.clone(), kept(peer).unwrap_or((hash(peer), 0)))).collect();
        }
    }

    /// Moves the clients of `ports` to the other port of their gateway, and forgets the ports that no Envoy admits.
    pub(super) fn switch(&mut self, ports: &BTreeSet<ServicePort>) {
        if !ports.is_empty() {
            self.alternate = &self.alternate ^ ports;
            self.alternate.retain(|port| self.envoys.values().any(|it| it.acked.admitted.contains(port)));
            *self.switches.get_or_insert(0) += 1;
        }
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
        let stalled = peer.clone().filter(|_| answer == Answer::Stalled);
        let is_stalled = stalled.map(|peer| *envoy.stalls.entry(peer).or_default() += 1).is_some();
        let is_found = peer.as_ref().and_then(|peer| envoy.found_at.get_mut(peer)).is_some_and(|(_, streak)| {
            *streak = if answer == Answer::Ok { streak.saturating_add(1) } else { 0 };
            *streak == SUCCESSES
        });
        let health = peer.map_or(&mut envoy.health, |peer| envoy.paths.entry(peer).or_default());
        health.record(answer == Answer::Ok, failures) | is_stalled | is_found
    }

    pub(super) fn stalls(&self) -> BTreeMap<(IpAddr, ClusterName), u32> {
        let all = self.envoys.iter().flat_map(|(address, envoy)| envoy.stalls.iter().map(move |it| (address, it)));
        all.map(|(address, (peer, stalls))| ((*address, peer.clone()), *stalls)).collect()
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
    ///
    /// A load balancer may be in front of either kind of gateway. So a Gateway on a `listed` port counts until the network
    /// gateway is known to be there.
    pub(super) fn published(&self, others: &[Self], listed: &[String]) -> Gateways {
        let any_is_up = self.envoys.values().any(|envoy| envoy.health.up);
        let at_address = self.gateways.values().any(|it| it.at_address);
        let is_confirmed = self.confirmed.iter().any(|it| listed.contains(it))
            && if at_address { any_is_up } else { self.has_envoys() };
        let gateways = self.gateways.iter().filter(|(_, it)| it.at_address == at_address && !is_confirmed);
        let mut hostnames = union(gateways.clone().map(|(_, it)| &it.hostnames));
        hostnames.retain(|_, names| !names.contains("*"));
        let used = self.envoys.values().filter(|it| it.health.up == any_is_up).map(|it| &it.acked);
        let (inbound, admitted) = if !self.gateways.is_empty() && !is_confirmed {
            let theirs =
                |name| others.iter().filter_map(move |it| it.gateways.get::<String>(name)).filter(|it| it.connected);
            let admitted = |(name, own)| common(theirs(name).chain([own]).map(|it| &it.admitted));
            (Inbound::Routes, gateways.flat_map(admitted).collect())
        } else if self.has_envoys() {
            (Inbound::Managed, common(used.clone().map(|it| &it.admitted)))
        } else {
            (Inbound::Unknown, BTreeSet::new())
        };
        let reaches = self.envoys.values().flat_map(|envoy| envoy.paths.keys().filter(|it| envoy.reaches(it)));
        let found =
            self.envoys.values().flat_map(|envoy| &envoy.found_at).filter(|(_, (_, streak))| *streak >= SUCCESSES);
        let wanted = others.iter().flat_map(|other| &other.wanted).chain(&self.wanted);
        Gateways {
            inbound,
            has_unconfirmed: inbound == Inbound::Routes && any_is_up,
            reaches: reaches.cloned().collect(),
            found_at: found.map(|(peer, (at, _))| (peer.clone(), *at)).collect(),
            admitted: Arc::new(admitted),
            hostnames,
            routed: wanted.filter_map(|it| Some((it.port.clone(), it.dialed.clone()?))).collect(),
            inherits: inbound == Inbound::Managed,
            inherited: common(used.map(|it| &it.inherited)),
            alternate: self.alternate.clone(),
        }
    }

    /// For each destination, the Envoys that reach it. If none does, those that answer, or else all that have its port.
    /// Among those, the Envoys of `drained` zones come last.
    pub(super) fn outbound(&self, drained: &BTreeSet<ZoneName>) -> BTreeMap<Destination, Vec<SocketAddr>> {
        let addresses = |(port, destination): (&u16, &Destination)| {
            let is_drained = |envoy: &Envoy| envoy.acked.zone.as_ref().is_some_and(|zone| drained.contains(zone));
            let rank = |envoy: &Envoy| (envoy.reaches(&destination.cluster), envoy.health.up, !is_drained(envoy));
            let listening = self.envoys.iter().filter(|(_, envoy)| envoy.acked.outbound.contains(port));
            let best = listening.clone().map(|(_, envoy)| rank(envoy)).max()?;
            let chosen = listening.filter(|(_, envoy)| rank(envoy) == best);
            Some((destination.clone(), chosen.map(|(address, _)| SocketAddr::new(*address, *port)).collect()))
        };
        self.ports.destinations.iter().filter_map(addresses).collect()
    }
}
