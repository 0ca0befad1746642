//! Which calls can cross between networks, and through which addresses. Pure.
//!
//! ```text
//! client ──> own cluster's network gateway ══ mTLS ══> other cluster's network gateway ──> pod
//! ```
//!
//! A cluster may have hand-written Gateways instead, which clients call directly.

mod envoy;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use portolan_topology::changes::{Selection, differing};
use portolan_topology::names::{ClusterName, ServiceId, ServicePort};
use portolan_topology::topology::{Cluster, Topology};
use serde::{Deserialize, Serialize};

pub use self::envoy::{ADDRESS_KEY, EnvoySpec, HEALTH_PORT, INBOUND_PORT, OUTBOUND_PORTS};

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
    /// The clusters that its network gateway reaches.
    pub reaches: BTreeSet<ClusterName>,
    /// The ports whose configuration its gateways have ACKed. Each service has a gossip record of its own.
    #[serde(skip)]
    pub admitted: Arc<BTreeSet<ServicePort>>,
}

/// A service port in a cluster on another network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Destination {
    pub cluster: ClusterName,
    #[serde(flatten)]
    pub port: ServicePort,
}

/// Why calls cannot cross to a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    NotAdmitted,
    /// The client's cluster has no network gateway that reaches the destination's.
    Unreachable,
}

impl Obstacle {
    pub fn describe(self, from: &ClusterName, to: &ClusterName) -> String {
        match self {
            Self::NotAdmitted => format!("the gateways of {to} have no route for it"),
            Self::Unreachable => format!("no network gateway of {from} reaches that of {to}"),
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

    /// Whether `to`, which is on another network, has a network gateway that `from` does not reach.
    pub fn is_unreachable(&self, from: &ClusterName, to: &ClusterName) -> bool {
        self.inbound(to) == Inbound::Managed && !self.clusters.get(from).is_some_and(|it| it.reaches.contains(to))
    }

    /// What keeps the clients of each cluster from calling `service` in each other one. `numbers` has its port there.
    pub fn obstacles<'a>(
        &self,
        topology: &Topology,
        service: &ServiceId,
        numbers: impl IntoIterator<Item = (&'a ClusterName, u16)>,
    ) -> BTreeMap<(ClusterName, ClusterName), Obstacle> {
        let mut found = BTreeMap::new();
        for (name, port) in numbers {
            let Some(gateways) = self.clusters.get(name).filter(|it| it.inbound != Inbound::Unknown) else { continue };
            let Some(to) = topology.cluster(name).filter(|it| !it.gateways.is_empty()) else { continue };
            let is_admitted = gateways.admitted.contains(&ServicePort { service: service.clone(), port });
            for from in topology.clusters().filter(|from| from.network != to.network) {
                if !is_admitted || self.is_unreachable(&from.name, name) {
                    let obstacle = if is_admitted { Obstacle::Unreachable } else { Obstacle::NotAdmitted };
                    found.insert((from.name.clone(), name.clone()), obstacle);
                }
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
            if (now.inbound, &now.reaches) != (before.inbound, &before.reaches) {
                return Selection::all();
            }
            changed.extend(now.admitted.symmetric_difference(&before.admitted).map(|it| it.service.clone()));
        }
        changed.into_iter().collect()
    }
}
