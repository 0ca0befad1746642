//! The admin API's response types, which the server writes and the command line reads.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use jiff::Timestamp;
use portolan_core::catalog::Duplicate;
use portolan_core::gateway::conditions::{GatewayStatus, Trouble};
pub use portolan_core::incidents::Incident;
use portolan_core::overrides::LocalOverride;
pub use portolan_core::policy::drain::current::CurrentDrain;
pub use portolan_core::policy::rollout::RolloutShown;
use portolan_federation::fleet::{INCIDENTS, VERSION};
use portolan_federation::model::NodeShown;
use portolan_federation::policy::Voter;
use portolan_federation::tls::ClientCertificates;
use portolan_kube::source::SourceStatus;
use portolan_topology::feedback::{Limit, Modes};
use portolan_topology::names::{ClusterName, Locality, NodeName, RegionName, ServiceId, ZoneName};
use portolan_topology::plan::{Load, Plan};
use portolan_topology::service::{Endpoint, Port};
use portolan_topology::view::Liveness;
use serde::{Deserialize, Serialize};

use crate::config::ports::Addresses;
pub use crate::feedback::paths::PathShown;
use crate::topology_file::TopologyStatus;

/// `GET /api/v1/status`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The local cluster.
    pub cluster: ClusterName,
    /// The responding replica.
    pub node: NodeName,
    /// All replicas of the cluster, in their configured order.
    #[serde(default)]
    pub nodes: Vec<NodeShown>,
    /// The replica's version.
    pub version: String,
    /// The replica's uptime.
    pub uptime_seconds: u64,
    /// The pending readiness conditions. Empty if the replica is ready.
    pub not_ready: BTreeSet<String>,
    /// The topology file.
    pub topology: TopologyShown,
    /// The status of the local discovery source.
    pub source: SourceStatus,
    /// How long the source has been fully or partly unreachable.
    pub source_silent_seconds: Option<u64>,
    /// The age of the saved local services. Set while they are served after a restart because the source has not fully
    /// synced yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_remembered_seconds: Option<u64>,
    /// The control plane's own certificate.
    pub certificate: CertificateShown,
    /// The listening addresses.
    pub addresses: Addresses,
    /// How the xDS port is protected.
    #[serde(default)]
    pub xds_security: XdsSecurity,
    /// The networks that may use the plaintext port.
    pub plaintext_from: Vec<String>,
    /// The state of policy and of the Raft group.
    pub policy: PolicyShown,
    /// All clusters, the local one first.
    pub clusters: Vec<ClusterShown>,
    /// The clusters that this replica fails to connect to.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unreachable: BTreeMap<ClusterName, UnreachableShown>,
    /// Addresses that two localities list, by service.
    pub duplicates: BTreeMap<ServiceId, BTreeSet<Duplicate>>,
    /// The Gateways of Portolan's GatewayClass.
    #[serde(default)]
    pub gateways: BTreeMap<String, GatewayStatus>,
    /// Problems with Gateways and their routes.
    #[serde(default)]
    pub gateway_troubles: Vec<Trouble>,
    /// The number of open xDS streams.
    pub clients: usize,
    /// The number of clients that NACKed their configuration.
    pub clients_refusing: u32,
}

/// A response with the fields that were added to it after the first release. `GET /api/v1/status` and
/// `GET /api/v1/explain/cluster/NAME` add an [`Extension`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Extended<T, E = Extension> {
    /// The fields that every version returns.
    #[serde(flatten)]
    pub base: T,
    /// The fields that were added since.
    #[serde(flatten)]
    pub extension: E,
}

impl<T, E> Extended<T, E> {
    #[doc(hidden)]
    pub fn new(base: T, extension: E) -> Self {
        Self { base, extension }
    }
}

/// Status fields that were added after the first release. Each has its default if the server is older.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Extension {
    /// Whether the Raft group has lost its quorum, which makes policy read-only.
    pub no_quorum: bool,
    /// Whether the policy came from another control plane, and is newer than that of this cluster's Raft member.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub policy_fetched: bool,
    /// The control plane of every cluster, including this one.
    pub fleet: BTreeMap<ClusterName, ControlPlaneShown>,
    /// The paths of this cluster's clients that are not healthy.
    pub paths: Vec<PathShown>,
    /// The local overrides of this cluster, and those that other clusters gossip.
    pub overrides: Vec<LocalOverride>,
    /// Port conflicts, unknown zones, Service fields that do not apply and calls that keep leaving the region, by
    /// service. Only `status` has them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub service_notes: BTreeMap<ServiceId, Vec<String>>,
    /// The unreachable clusters whose endpoint lists arrive through another cluster, and that cluster.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tunnels: BTreeMap<ClusterName, ClusterName>,
    /// What an operator must fix, errors first. Only `status` has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// The most severe incidents of each other cluster that is fresh, and the stalls of this cluster's other replicas.
    /// Only `status` has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub incidents: Vec<Incident>,
    /// The Drains that are in effect, and the restorations in progress. Only `status` has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drains: Vec<CurrentDrain>,
    /// The rollouts of policy that are running, or were reverted lately. Only `status` has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rollouts: Vec<RolloutShown>,
    /// The fullest service of each cluster that has a known capacity.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub received: BTreeMap<ClusterName, Received>,
}

/// The calls that the clients of all clusters are planned to send to one service in one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Received {
    /// The service.
    pub service: ServiceId,
    /// As a percentage of its capacity there.
    pub percent: u32,
}

/// The fields that `GET /api/v1/loads/SERVICE` adds to [`Loads`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct LoadsCoverage {
    /// The replicas that did not answer, so that their clients' calls are missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_replicas: Vec<NodeName>,
}

/// A condition that an operator must fix. It is listed until it is resolved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Problem {
    /// A stable name, which is also the label of `portolan_problems`. Later versions add kinds.
    pub kind: String,
    /// Whether `portolan check` fails on it.
    pub severity: Severity,
    /// What is wrong, and where.
    pub message: String,
    /// What to do about it.
    pub fix: String,
}

/// How serious a [`Problem`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Severity {
    /// `portolan check` fails.
    Error,
    /// `portolan check` fails only with `--strict`.
    #[serde(other)]
    Warning,
}

/// The fields that `GET /api/v1/explain/SERVICE` adds to [`Explained`]: what the plan is based on.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct PlanBasis {
    /// Whether path health and capacity estimates are enforced for this port.
    pub modes: Modes,
    /// First attempts per second of the clients in this locality, if they report any.
    pub demand: Option<f64>,
    /// The planned load of all clients on each destination, with its capacity and the constraint that binds there.
    pub loads: Vec<Load>,
    /// The paths from this locality that are not healthy, if its clients are served here.
    pub paths: Vec<PathShown>,
    /// The limits that the plan obeys.
    pub limits: Vec<LimitShown>,
    /// The service's entry in [`Extension::service_notes`], and whether terminating endpoints take its calls.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The service's routes in match order, with the plan of each backend.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub rules: Vec<super::routes::RuleShown>,
}

/// A limit on the share of one destination.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LimitShown {
    /// The destination.
    pub destination: Locality,
    /// The limit.
    #[serde(flatten)]
    pub limit: Limit,
}

/// The fields that `GET /api/v1/services` adds to [`Services`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct ServiceTotals {
    /// The totals of each service that is called from any cluster.
    pub totals: BTreeMap<ServiceId, ServiceTotal>,
}

/// A service's figures over all clusters, in requests per second.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct ServiceTotal {
    /// First attempts.
    pub demand: f64,
    /// The capacity of the ready endpoints, where it is configured or estimated.
    pub capacity: Option<f64>,
}

/// The software of a cluster's control plane, and how far its state lags.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct ControlPlaneShown {
    /// The versions of its replicas: several during a rolling upgrade, none if it has never been reached.
    pub versions: BTreeSet<String>,
    /// The features that all of its replicas support.
    pub features: BTreeSet<String>,
    /// For how long its gossiped state has been out of date here although its heartbeats arrive. While this is set,
    /// [`ClusterShown::state`] is `suspect`, so that older readers do not take the cluster for fresh.
    pub lagging_ms: Option<u64>,
    /// The Raft log entries that the leader has and this cluster lacks.
    pub policy_lag: u64,
}

impl Extension {
    /// See [`ControlPlaneShown::lagging_ms`].
    pub(crate) fn lagging_ms(&self, cluster: &ClusterName) -> Option<u64> {
        self.fleet.get(cluster)?.lagging_ms
    }

    /// The clusters that are known to run only versions which gossip no incidents.
    pub(crate) fn without_incidents(&self) -> impl Iterator<Item = &ClusterName> {
        let is_old = |it: &ControlPlaneShown| {
            !it.versions.is_empty() && !it.versions.contains(VERSION) && !it.features.contains(INCIDENTS)
        };
        self.fleet.iter().filter(move |(_, it)| is_old(it)).map(|(name, _)| name)
    }
}

/// How the xDS port is protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum XdsSecurity {
    /// TLS, and clients must present a certificate.
    #[default]
    Mtls,
    /// TLS, and clients may present a certificate.
    Tls,
    /// No TLS, as with `--dev`.
    Plaintext,
}

impl XdsSecurity {
    /// The mode of a port with this client certificate requirement. `None` means plaintext.
    #[must_use]
    pub fn of(clients: Option<ClientCertificates>) -> Self {
        match clients {
            Some(ClientCertificates::Required) => Self::Mtls,
            Some(ClientCertificates::Optional) => Self::Tls,
            None => Self::Plaintext,
        }
    }
}

/// The topology in effect, and the status of its file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TopologyShown {
    /// `metadata.name`.
    pub name: String,
    /// The first digits of its content hash.
    pub hash: String,
    /// The status of the topology file.
    #[serde(flatten)]
    pub file: TopologyStatus,
}

/// A control plane's own certificate.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificateShown {
    /// When it expires.
    pub expires: Timestamp,
    /// Seconds until it expires; negative once it has expired.
    pub expires_in_seconds: i64,
    /// Why the current certificate files were rejected.
    pub error: Option<String>,
}

/// The policy state on this replica.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PolicyShown {
    /// The last revision applied here.
    pub revision: u64,
    /// The Raft group's ID, once the group exists and this cluster has joined it.
    pub group: Option<String>,
    /// The Raft leader's cluster, if known.
    pub leader: Option<String>,
    /// Voters in the group.
    pub voters: usize,
    /// The number of voters that are reachable from here.
    pub answering: usize,
    /// The config clusters, whose custom resources apply to the whole federation.
    #[serde(default)]
    pub config: Vec<ClusterName>,
    /// A problem with the Raft group or its voters, and how to fix it.
    #[serde(default)]
    pub trouble: Option<String>,
}

/// `GET /api/v1/voters`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Voters {
    /// The Raft voters, by name.
    pub voters: Vec<Voter>,
    /// The clusters that the topology marks as voters.
    pub marked: BTreeSet<ClusterName>,
    /// A problem with the voters, and how to fix it.
    pub trouble: Option<String>,
}

/// A cluster, as `status` shows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterShown {
    /// Its name.
    pub name: ClusterName,
    /// Its region, or `None` if the cluster is not in the local topology.
    pub region: Option<RegionName>,
    /// The zones that it spans.
    #[serde(default)]
    pub zones: Vec<ZoneName>,
    /// Whether it is the local cluster.
    pub own: bool,
    /// Its liveness state.
    pub state: Liveness,
    /// Milliseconds since its last heartbeat, or its lag if it is lagging. `None` if fresh, local or never seen.
    pub heard_ms: Option<u64>,
    /// Whether all of its published state has arrived.
    pub complete: bool,
    /// The number of its services.
    pub services: usize,
    /// The number of ready endpoints, counting the port with the most for each service and zone.
    pub ready: u64,
    /// The number of listed endpoints.
    pub total: u64,
    /// Demand of its clients as a percentage of its ready capacity, where both are known.
    pub utilization_percent: Option<u32>,
    /// Its status in the Raft group.
    pub policy: Option<PolicyOfCluster>,
    /// The first digits of the hash of the topology that it runs.
    pub topology: Option<String>,
    /// The number of its clients that NACKed their configuration, or `None` if it does not report that.
    #[serde(default)]
    pub nacked: Option<u32>,
}

/// A cluster that the responding replica cannot reach.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UnreachableShown {
    /// The address that is dialed.
    pub address: String,
    /// How long it has been unreachable.
    pub seconds: u64,
    /// The connection error.
    pub why: String,
}

/// A cluster's status in the Raft group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PolicyOfCluster {
    /// The last revision that it has applied.
    pub revision: u64,
    /// `leader`, `voter` or `learner`.
    pub role: String,
}

/// `GET /api/v1/clients`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Clients {
    /// One entry per stream.
    pub clients: Vec<ClientShown>,
    /// The cluster's other replicas, whose clients are not listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_nodes: Vec<NodeName>,
}

/// A client's stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientShown {
    /// The stream's number.
    pub stream: u64,
    /// `node.id`.
    pub node: String,
    /// `user_agent_name`.
    pub user_agent: String,
    /// `user_agent_version`.
    pub version: String,
    /// The client's address.
    pub address: Option<String>,
    /// The identity in its certificate.
    pub identity: Option<String>,
    /// The locality that the control plane assigned to the client.
    pub locality: Locality,
    /// For how long it has been connected, in milliseconds.
    pub connected_ms: u64,
    /// Its subscriptions by type: LDS, RDS, CDS, EDS, SDS.
    pub subscriptions: BTreeMap<String, SubscriptionShown>,
}

/// A client's subscription to one resource type.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SubscriptionShown {
    /// The names subscribed to; empty for a wildcard.
    pub names: Vec<String>,
    /// `NOT_SENT`, `SYNCED`, `STALE` or `NACKED`.
    pub state: String,
    /// Milliseconds since the state or the ACKed version last changed.
    pub state_ms: u64,
    /// The last version sent.
    pub sent: String,
    /// The last version ACKed.
    pub accepted: String,
    /// The error message, if the client NACKed the current version.
    pub nack: Option<String>,
    /// Milliseconds since the NACK.
    pub nack_ms: Option<u64>,
}

/// `GET /api/v1/services`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Services {
    /// The services of all clusters, by name.
    pub services: Vec<ServiceShown>,
}

/// A service across all clusters.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceShown {
    /// The service's name and namespace.
    pub service: ServiceId,
    /// Its ports.
    pub ports: Vec<Port>,
    /// Its endpoint counts in each cluster.
    pub clusters: BTreeMap<ClusterName, ReadyOfTotal>,
    /// Whether a local client subscribes to it.
    pub watched: bool,
    /// The demand of local clients in requests per second, if they report it.
    pub demand: Option<f64>,
}

/// Endpoints by readiness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReadyOfTotal {
    /// The number of ready endpoints.
    pub ready: u64,
    /// The number of listed endpoints.
    pub total: u64,
}

/// `GET /api/v1/loads/SERVICE`: the load that this cluster's clients reported in the last 10 seconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Loads {
    /// The service.
    pub service: ServiceId,
    /// The load for each pair of source and destination locality.
    pub loads: Vec<LoadShown>,
}

/// The load from the clients of one locality on one destination locality.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoadShown {
    /// The clients' locality.
    pub source: Locality,
    /// The endpoints' locality.
    pub upstream: Locality,
    /// The total over all endpoints of the destination.
    pub total: LoadFigures,
    /// The load per endpoint, from clients that report it (Envoy).
    pub endpoints: BTreeMap<SocketAddr, LoadFigures>,
}

/// Request rates and outcomes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoadFigures {
    /// Requests issued per second.
    pub requests_per_second: f64,
    /// Requests that succeeded.
    pub succeeded: u64,
    /// Requests that failed.
    pub failed: u64,
    /// Requests in flight.
    pub in_progress: u64,
    /// Whether requests are in flight and none completes, as when a server accepts connections but never responds.
    pub hangs: bool,
    /// The servers' ORCA metrics, each averaged over the requests that carried it.
    pub metrics: BTreeMap<String, f64>,
}

/// `GET /api/v1/endpoints/SERVICE`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Endpoints {
    /// The service.
    pub service: ServiceId,
    /// The port's number.
    pub port: u16,
    /// The client's locality. It has a zone only if the request named one.
    pub client: Locality,
    /// The endpoints that this control plane has, by locality.
    pub localities: Vec<EndpointsOf>,
    /// The localities whose endpoint lists are missing, because no local client needs them or they have not arrived.
    pub waiting: BTreeSet<Locality>,
}

/// The endpoints of one locality.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointsOf {
    /// The locality.
    pub locality: Locality,
    /// Sorted by address.
    pub endpoints: Vec<Endpoint>,
}

/// `GET /api/v1/explain/SERVICE`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Explained {
    /// The service.
    pub service: ServiceId,
    /// The port's number.
    pub port: u16,
    /// The client's locality.
    pub client: Locality,
    /// Whether a connected client in that locality is served this plan. Otherwise it is the plan that one would get.
    pub watched: bool,
    /// The plan.
    pub plan: Plan,
    /// Addresses that a nearer locality also lists.
    pub duplicates: Vec<Duplicate>,
    /// The localities whose endpoint lists were requested and have not arrived.
    pub waiting: BTreeSet<Locality>,
    /// The number of routes that decide which calls reach this service. With 0, all calls do.
    #[serde(default, skip_serializing_if = "is_none")]
    pub routes: usize,
}

/// `GET /api/v1/explain/cluster/NAME`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterExplained {
    /// The cluster, as `status` shows it.
    pub cluster: ClusterShown,
    /// The cluster of the responding control plane.
    pub from: ClusterName,
    /// The cluster's services, as known here.
    pub services: BTreeMap<ServiceId, ReadyOfTotal>,
    /// The number of its endpoint lists that this control plane has.
    pub lists: usize,
    /// Sentences that explain the cluster's state and its effects.
    pub because: Vec<String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks for it so")]
fn is_none(count: &usize) -> bool {
    *count == 0
}
