//! The immutable snapshots that a federation exchanges with the rest of its control plane.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use portolan_topology::changes::Selection;
use portolan_topology::names::{ClusterName, NodeName, RegionName, ServiceId, ServicePort, ZoneName};
use portolan_topology::service::{EndpointCounts, EndpointsByZone, Export, LocalServices, Port};
use portolan_topology::view::Liveness;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The most replicas that a cluster may have. Replica `n` uses epochs equal to `n` modulo this number, so two never
/// share one, even without contact. A single replica does so too, because others may be added.
pub const MAX_NODES: u64 = 64;

/// First attempts per second of clients, by service and source zone.
pub type Demand = BTreeMap<(ServiceId, Option<ZoneName>), f64>;

/// The state that this cluster publishes.
#[derive(Debug, Clone, Default)]
pub struct Local {
    /// Its services, as its source shows them.
    pub services: Arc<LocalServices>,
    /// The export details of the services that are exported in its Kubernetes cluster.
    pub exports: Arc<BTreeMap<ServiceId, Export>>,
    /// First attempts per second of its clients, by service and source zone, already quantised by the caller.
    pub demand: Demand,
    /// How many of its clients NACK their configuration.
    pub nacked: u32,
    /// The content hash of the topology it runs.
    pub topology_hash: u64,
    /// Its Raft status, once that is known.
    pub policy: Option<PolicyStanding>,
    /// Whether the cluster reports that it cannot serve. Other clusters then send it no traffic.
    pub failed: bool,
}

/// The state received from the other clusters.
#[derive(Debug, Clone, Default)]
pub struct Remote {
    /// Every other cluster of the topology.
    pub clusters: BTreeMap<ClusterName, Arc<RemoteCluster>>,
    /// The endpoint lists that were received or loaded from disk.
    pub lists: BTreeMap<(ClusterName, ServicePort), Arc<RemoteList>>,
}

/// A part of [`Remote`] that changes on its own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Part {
    /// Whether a cluster is listed, and its fields other than services and demand.
    Cluster(ClusterName),
    /// A cluster's entry for one service.
    Service(ClusterName, ServiceId),
    /// A cluster's demand for one service.
    Demand(ClusterName, ServiceId),
    /// An endpoint list.
    List(ClusterName, ServicePort),
}

/// The endpoint lists to fetch: for each service port, those of the clusters in the selected regions.
pub type Wanted = BTreeMap<ServicePort, Selection<RegionName>>;

/// Another cluster.
#[derive(Debug, Clone)]
pub struct RemoteCluster {
    /// Its name.
    pub name: ClusterName,
    /// How much its state is trusted.
    pub liveness: Liveness,
    /// When its heartbeat last advanced; `None`: never since this process started.
    pub heard: Option<Instant>,
    /// Whether its gossiped state has matched its inventory. Only then does a missing entry mean that there is none.
    pub complete: bool,
    /// Its publisher's epoch and the sequence of its last change.
    pub version: (u64, u64),
    /// The topology it runs.
    pub topology_hash: Option<u64>,
    /// The policy revision that it has applied, and its Raft role.
    pub policy: Option<PolicyStanding>,
    /// Its services.
    pub services: BTreeMap<ServiceId, RemoteService>,
    /// Its clients' demand, by service and source zone.
    pub demand: Demand,
    /// How many of its control plane's clients NACK their configuration; `None` if it does not report that.
    pub nacked: Option<u32>,
}

/// A cluster's Raft status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PolicyStanding {
    /// The last applied revision.
    pub revision: u64,
    /// Its role.
    pub role: Role,
}

/// A Raft role, as `status` shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// The leader.
    Leader,
    /// A voting member.
    Voter,
    /// A non-voting member.
    Learner,
}

/// A service of another cluster, from its gossiped state.
#[derive(Debug, Clone, PartialEq)]
pub struct RemoteService {
    /// Its ports.
    pub ports: Vec<Port>,
    /// Its gossiped state by zone.
    pub zones: BTreeMap<Option<ZoneName>, Fact>,
    /// Its export details, if its Kubernetes cluster exports it.
    pub export: Option<Export>,
}

/// The gossiped state of one service in one zone of one cluster.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Fact {
    /// Endpoints by health.
    pub endpoints: EndpointCounts,
    /// Requests per second that the ready endpoints can serve, if the source reports it.
    pub capacity: Option<f64>,
    /// When it regained ready endpoints, if it is recovering.
    pub recovering: Option<Instant>,
}

/// An endpoint list of another cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct RemoteList {
    /// Whether its publisher's source was synced when it was made.
    pub synced: bool,
    /// The publisher's epoch and sequence when it was made.
    pub version: (u64, u64),
    /// The endpoints by zone.
    pub endpoints: EndpointsByZone,
    /// The endpoints that the cluster removed in bulk. This replica keeps them for a while, marked not ready.
    pub last_resort: BTreeSet<(Option<ZoneName>, SocketAddr)>,
}

/// Another cluster that does not answer this replica's calls, whether or not it can connect to this one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unreachable {
    /// The address that is dialed.
    pub address: String,
    /// Since when it has been unreachable.
    pub since: Instant,
    /// The last error.
    pub why: String,
}

/// A replica of this cluster, as `status` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeShown {
    /// Its name.
    pub name: NodeName,
    /// The address of its peer port; empty if this is the only replica.
    pub address: String,
    /// Whether it is this one.
    pub own: bool,
    /// Whether it is reachable from this replica.
    pub reachable: bool,
    /// Whether it reports being the cluster's publisher.
    pub publisher: bool,
    /// Whether it is the cluster's Raft member.
    pub seat: bool,
}
