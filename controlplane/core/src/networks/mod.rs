//! Which calls can cross between networks, and through which addresses. Pure.
//!
//! ```text
//! client ──> own cluster's network gateway ══ mTLS ══> other cluster's network gateway ──> pod
//! ```
//!
//! A cluster may have hand-written Gateways instead, which clients call directly.

mod envoy;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use portolan_topology::changes::{Selection, differing};
use portolan_topology::names::{ClusterName, ServiceId, ServicePort};
use portolan_topology::topology::{Cluster, Topology};
use serde::{Deserialize, Serialize};

pub use self::envoy::{ADDRESS_KEY, EnvoySpec, HEALTH_PORT, INBOUND_PORT, OUTBOUND_PORTS, Platform};

/// What listens at a cluster's `gateways`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Inbound {
    /// A network gateway, which accepts only the network gateways of other clusters.
    Managed,
    /// Hand-written Gateways.
    Routes,
    /// The cluster runs an older version, or Portolan does not configure its gateways. They are assumed to admit everything.
    #[default]
    #[serde(other)]
    Unknown,
}

/// What a cluster publishes about its gateways.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Gateways {
    pub inbound: Inbound,
    /// Whether it runs a network gateway although `inbound` is another. Other clusters then probe for it at its `gateways`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_unconfirmed: bool,
    /// The clusters that its network gateway reaches.
    pub reaches: BTreeSet<ClusterName>,
    /// For those that it has reached for a while, a hash of their `gateways` in its topology.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub found_at: BTreeMap<ClusterName, u64>,
    /// The ports whose configuration its gateways have ACKed. Each service has a gossip record of its own.
    #[serde(skip)]
    pub admitted: Arc<BTreeSet<ServicePort>>,
    /// The host names that hand-written Gateways route to a service, unless they route all.
    #[serde(skip)]
    pub hostnames: BTreeMap<ServiceId, BTreeSet<String>>,
    /// The route backends that its clients call in other networks, each with the port that they dial.
    #[serde(skip)]
    pub routed: BTreeSet<(ServicePort, ServicePort)>,
    /// Whether its network gateway applies the policy that other clusters' `routed` backends inherit.
    pub inherits: bool,
    /// Those of them whose configuration it has ACKed.
    #[serde(skip)]
    pub inherited: BTreeSet<(ServicePort, ServicePort)>,
    /// The ports for which clients use [`Destination::is_alternate`].
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub alternate: BTreeSet<ServicePort>,
}

/// A service port in a cluster on another network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Destination {
    pub cluster: ClusterName,
    #[serde(flatten)]
    pub port: ServicePort,
    /// For the backend of a route, the port that clients dial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dialed: Option<ServicePort>,
    /// A tunnel stays with its pod. When a pod should get no new calls, clients are switched between two ports of their
    /// own gateway, so they open a new tunnel and finish their calls in the old one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_alternate: bool,
}

impl Destination {
    pub fn new(cluster: ClusterName, port: ServicePort) -> Self {
        Self { cluster, port, dialed: None, is_alternate: false }
    }

    /// How the first gateway names it to the second: `SERVICE:PORT`, or `BACKEND:PORT@DIALED:PORT`.
    pub fn header(&self) -> String {
        self.dialed.as_ref().map_or(self.port.to_string(), |dialed| format!("{}@{dialed}", self.port))
    }

    /// The inverse of its `Display`.
    pub fn parse(text: &str) -> Option<Self> {
        let (text, is_alternate) = text.strip_suffix(ALTERNATE).map_or((text, false), |text| (text, true));
        let (cluster, header) = text.split_once('/')?;
        let (port, dialed) = match header.split_once('@') {
            Some((port, dialed)) => (port, Some(parse_port(dialed)?)),
            None => (header, None),
        };
        Some(Self { cluster: cluster.parse().ok()?, port: parse_port(port)?, dialed, is_alternate })
    }
}

const ALTERNATE: &str = "/alternate";

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}{}", self.cluster, self.header(), if self.is_alternate { ALTERNATE } else { "" })
    }
}

/// Reads `SERVICE:PORT`. A port has one spelling, without a sign or leading zeros.
pub fn parse_port(text: &str) -> Option<ServicePort> {
    let (service, port) = text.split_once(':').filter(|(_, port)| !port.starts_with(['0', '+']))?;
    Some(ServicePort { service: service.parse().ok()?, port: port.parse().ok()? })
}

/// Why calls cannot cross to a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    NotAdmitted,
    /// The client's cluster has no network gateway that reaches the destination's.
    Unreachable,
    /// Hand-written gateways do not route the name that a client dials.
    Unmatched,
}

impl Obstacle {
    pub fn describe(self, from: &ClusterName, to: &ClusterName) -> String {
        match self {
            Self::NotAdmitted => format!("the gateways of {to} have no route for it"),
            Self::Unreachable => format!("no network gateway of {from} reaches that of {to}"),
            Self::Unmatched => format!("a client in {from} dials a name that a gateway's routes do not match"),
        }
    }
}

/// The gateways of all clusters.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Networks {
    pub clusters: BTreeMap<ClusterName, Gateways>,
    /// Where this cluster's network gateway takes the calls for each destination.
    pub outbound: BTreeMap<Destination, Vec<SocketAddr>>,
}

/// The clusters whose gateways the clients of `from` would call.
pub fn behind_gateways<'a>(topology: &'a Topology, from: &ClusterName) -> impl Iterator<Item = &'a Cluster> + use<'a> {
    let network = topology.cluster(from).map(|cluster| &cluster.network);
    topology.clusters().filter(move |to| Some(&to.network) != network && !to.gateways.is_empty())
}

impl Networks {
    pub fn inbound(&self, cluster: &ClusterName) -> Inbound {
        self.clusters.get(cluster).map(|it| it.inbound).unwrap_or_default()
    }

    /// The destination that calls to `port` in `cluster` should use. `dialed` is set for the backend of a route.
    pub fn destination(&self, cluster: &ClusterName, port: &ServicePort, dialed: Option<&ServicePort>) -> Destination {
        let gateways = self.clusters.get(cluster);
        Destination {
            dialed: dialed.filter(|it| *it != port && gateways.is_some_and(|it| it.inherits)).cloned(),
            is_alternate: gateways.is_some_and(|it| it.alternate.contains(port)),
            ..Destination::new(cluster.clone(), port.clone())
        }
    }

    /// Where this cluster's network gateway takes the calls for `wanted`, or meanwhile those for the most similar destination.
    pub fn addresses(&self, wanted: &Destination) -> Option<&Vec<SocketAddr>> {
        let similar = [wanted.dialed.clone(), None].into_iter().flat_map(|dialed| {
            [wanted.is_alternate, !wanted.is_alternate].map(|is_alternate| Destination {
                dialed: dialed.clone(),
                is_alternate,
                ..wanted.clone()
            })
        });
        similar.into_iter().find_map(|it| self.outbound.get(&it))
    }

    /// Whether calls to `backend` may get to `cluster`, which is on another network, without the policy of `dialed`.
    pub fn loses_route(&self, cluster: &ClusterName, backend: &ServiceId, dialed: &ServicePort) -> bool {
        let Some(gateways) = self.clusters.get(cluster).filter(|it| it.inherits) else { return true };
        let first = Destination::new(cluster.clone(), ServicePort { service: backend.clone(), port: 0 });
        let all = self.outbound.range(first..).map(|(destination, _)| destination);
        let mut all = all.take_while(|it| it.cluster == *cluster && it.port.service == *backend).peekable();
        let keeps_route = |it: &Destination| {
            it.dialed.as_ref() == Some(dialed) && gateways.inherited.contains(&(it.port.clone(), dialed.clone()))
        };
        all.peek().is_some() && !all.any(keeps_route)
    }

    /// The clusters whose hand-written Gateways route only some names to `service`, with those names.
    pub fn hostnames<'a>(
        &'a self,
        topology: &'a Topology,
        from: &ClusterName,
        service: &'a ServiceId,
    ) -> impl Iterator<Item = (&'a ClusterName, &'a BTreeSet<String>)> + use<'a> {
        behind_gateways(topology, from)
            .filter_map(|to| Some((&to.name, self.clusters.get(&to.name)?.hostnames.get(service)?)))
    }

    /// Whether `to`, which is on another network, has a network gateway that `from` does not reach.
    pub fn is_unreachable(&self, from: &ClusterName, to: &ClusterName) -> bool {
        self.inbound(to) == Inbound::Managed && !self.clusters.get(from).is_some_and(|it| it.reaches.contains(to))
    }

    /// What keeps the clients of each cluster from calling `service` in each other one. `numbers` has its port there, and
    /// the clients in `unmatched_in` dial a name that hand-written gateways do not route.
    pub fn obstacles<'a>(
        &self,
        topology: &Topology,
        service: &ServiceId,
        numbers: impl IntoIterator<Item = (&'a ClusterName, u16)>,
        unmatched_in: Option<&ClusterName>,
    ) -> BTreeMap<(ClusterName, ClusterName), Obstacle> {
        let mut found = BTreeMap::new();
        for (name, port) in numbers {
            let Some(gateways) = self.clusters.get(name).filter(|it| it.inbound != Inbound::Unknown) else { continue };
            let Some(to) = topology.cluster(name).filter(|it| !it.gateways.is_empty()) else { continue };
            let is_admitted = gateways.admitted.contains(&ServicePort { service: service.clone(), port });
            for from in topology.clusters().filter(|from| from.network != to.network) {
                let obstacle = if !is_admitted {
                    Obstacle::NotAdmitted
                } else if self.is_unreachable(&from.name, name) {
                    Obstacle::Unreachable
                } else if gateways.inbound == Inbound::Routes && unmatched_in == Some(&from.name) {
                    Obstacle::Unmatched
                } else {
                    continue;
                };
                found.insert((from.name.clone(), name.clone()), obstacle);
            }
        }
        found
    }

    /// A sentence for each cluster whose gateways the clients of `from` use without knowing what they admit.
    pub fn assumptions(&self, topology: &Topology, from: &ClusterName) -> Vec<String> {
        let unknown = behind_gateways(topology, from).filter(|to| self.inbound(&to.name) == Inbound::Unknown);
        let sentence = |to: &Cluster| {
            format!(
                "the gateways of {} are assumed to admit every service: that cluster runs an older version, or its \
                 control plane has configured no Envoy that listens on their port",
                to.name
            )
        };
        unknown.map(sentence).collect()
    }

    /// The services whose plans may differ from those under `before`.
    pub fn changed_since(&self, before: &Self) -> Selection<ServiceId> {
        if !self.clusters.keys().eq(before.clusters.keys()) {
            return Selection::all();
        }
        let moved = differing(&self.outbound, &before.outbound, &Selection::all());
        let mut changed = Vec::from_iter(moved.into_iter().map(|it| it.port.service));
        for (now, before) in self.clusters.values().zip(before.clusters.values()).filter(|(now, before)| now != before)
        {
            if (now.inbound, now.inherits, &now.reaches, &now.hostnames)
                != (before.inbound, before.inherits, &before.reaches, &before.hostnames)
            {
                return Selection::all();
            }
            let ports = now.admitted.symmetric_difference(&before.admitted);
            changed.extend(
                ports.chain(now.alternate.symmetric_difference(&before.alternate)).map(|it| it.service.clone()),
            );
        }
        changed.into_iter().collect()
    }
}
