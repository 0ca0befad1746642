//! The balancer's view of a service: immutable snapshots built from its Cluster and ClusterLoadAssignment resources.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

pub use super::balancing::Balancing;
use super::routing::Routing;

/// The current state of a target, as published by `ads::XdsClient::watch`.
#[derive(Debug, Clone, PartialEq)]
pub enum Resolution {
    /// The target is not resolved yet. Calls wait.
    Pending,
    /// The target is not resolved because no control plane responds. Calls keep waiting.
    NoAnswer(NoAnswer),
    /// The last complete configuration. It remains in effect while the control plane is unreachable.
    Routing(Arc<Routing>),
    /// The target cannot be resolved. Calls fail with UNAVAILABLE until an update fixes it.
    NotFound {
        /// The missing or invalid resource, such as ``Listener `checkout.shop` ``.
        resource: Arc<str>,
        /// The cause, without a trailing period.
        reason: Arc<str>,
    },
}

/// No control plane responds. Lists the servers that were tried, in order of preference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoAnswer(pub Arc<[Silence]>);

/// The reason that one control plane is unreachable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Silence {
    /// The server's URI from the bootstrap.
    pub server: Arc<str>,
    /// The result of the last attempt.
    pub reason: Arc<str>,
}

impl std::fmt::Display for NoAnswer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("no control plane is reachable")?;
        for (i, Silence { server, reason }) in self.0.iter().enumerate() {
            write!(f, "{} {server}: {reason}", if i == 0 { ":" } else { ";" })?;
        }
        Ok(())
    }
}

impl std::error::Error for NoAnswer {}

impl From<Assignment> for Resolution {
    /// Routes every call to one cluster.
    fn from(assignment: Assignment) -> Self {
        Self::Routing(Arc::new(assignment.into()))
    }
}

/// The endpoints and balancing configuration of one cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Assignment {
    /// The xDS cluster's name.
    pub cluster: Arc<str>,
    /// The EDS service name used in load reports, or empty if there is none.
    pub eds_service: Arc<str>,
    /// The leaf clusters of an aggregate cluster, in priority order. Empty for other clusters.
    pub leaves: Vec<Leaf>,
    /// Localities by priority, highest first. No priority is empty. The list is empty if the service has no endpoints.
    pub priorities: Vec<Vec<LocalityEndpoints>>,
    /// The endpoints of each shard, by shard name. Empty if the service is not sharded.
    pub shards: Shards,
    /// The limit on concurrent requests (`circuit_breakers`), if any.
    pub max_requests: Option<u32>,
    /// The limit on requests waiting for a connection (`circuit_breakers`), if any.
    pub max_pending_requests: Option<u32>,
    /// The connect timeout. The default is 1 s.
    pub connect_timeout: Duration,
    /// The overprovisioning factor of each priority, in percent. The default is 140: a priority keeps all traffic with
    /// five of seven endpoints available, and 70% with half.
    pub overprovisioning: Vec<u32>,
    /// The drop policy of each priority. Each category applies to the requests that earlier ones did not drop. Empty
    /// means no drops.
    pub drops: Vec<Arc<[DropOverload]>>,
    /// The outlier detection settings.
    pub outlier_detection: OutlierDetection,
    /// The load balancing policies within a locality, in order of preference. Empty selects the default.
    pub balancing: Vec<Balancing>,
    /// The slow start settings for new endpoints.
    pub warmup: Warmup,
    /// The failback settings for recovered localities.
    pub failback: Failback,
    /// The limit on concurrent retries (`circuit_breakers`), if any.
    pub max_retries: Option<u32>,
    /// The retry budget, in retries per 100 calls (`circuit_breakers`). The default is 20, as in Envoy.
    pub retry_percent: u32,
    /// Whether load is reported to the management server (`lrs_server: self`).
    pub report_load: bool,
}

impl Default for Assignment {
    /// Has no endpoints and no limits.
    fn default() -> Self {
        Self {
            cluster: Arc::default(),
            eds_service: Arc::default(),
            leaves: Vec::new(),
            priorities: Vec::new(),
            shards: Shards::new(),
            max_requests: None,
            max_pending_requests: None,
            connect_timeout: Duration::from_secs(1),
            overprovisioning: Vec::new(),
            drops: Vec::new(),
            outlier_detection: OutlierDetection::default(),
            balancing: Vec::new(),
            warmup: Warmup::default(),
            failback: Failback::default(),
            max_retries: None,
            retry_percent: 20,
            report_load: false,
        }
    }
}

/// A fraction of requests that clients drop to shed load (`drop_overloads`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DropOverload {
    /// The drop category.
    pub category: Arc<str>,
    /// The fraction to drop, per million.
    pub per_million: u32,
}

/// Shards by name, each with its endpoints. A name that starts with a NUL character, which no request can send, is no
/// shard: the rest of it is the `hash_key` of its endpoints (gRFC A76).
pub type Shards = BTreeMap<Arc<str>, BTreeSet<SocketAddr>>;

/// Marks a hash key among [`Shards`]. Programs construct assignments with struct literals, so those cannot get a field.
pub(crate) const HASH_KEY: char = '\0';

/// A leaf cluster of an aggregate cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leaf {
    /// The cluster's name.
    pub cluster: Arc<str>,
    /// The EDS service name used in load reports, or empty if there is none.
    pub eds_service: Arc<str>,
    /// Whether its load is reported.
    pub report_load: bool,
    /// The number of priorities that this cluster contributes.
    pub priorities: usize,
}

impl Assignment {
    /// Creates a cluster with one locality of equally weighted, healthy endpoints.
    pub fn of(cluster: &str, addresses: impl IntoIterator<Item = SocketAddr>) -> Self {
        let endpoint = |address| AssignedEndpoint { address, weight: 1, health: EndpointHealth::Healthy };
        let endpoints = addresses.into_iter().map(endpoint).collect();
        let locality = LocalityEndpoints { locality: LocalityName::default(), weight: 1, endpoints };
        Self { cluster: cluster.into(), priorities: vec![vec![locality]], ..Self::default() }
    }

    /// Returns the cluster and EDS service name for a priority's load reports, if its load is reported.
    #[must_use]
    pub fn reported(&self, priority: u32) -> Option<(&Arc<str>, &Arc<str>)> {
        if self.leaves.is_empty() {
            return self.report_load.then_some((&self.cluster, &self.eds_service));
        }
        let leaf = self.leaf(priority).filter(|leaf| leaf.report_load)?;
        Some((&leaf.cluster, &leaf.eds_service))
    }

    /// Returns the clusters whose load is reported.
    pub fn reported_clusters(&self) -> impl Iterator<Item = &Arc<str>> {
        let own = (self.leaves.is_empty() && self.report_load).then_some(&self.cluster);
        own.into_iter().chain(self.leaves.iter().filter(|leaf| leaf.report_load).map(|leaf| &leaf.cluster))
    }

    /// Returns the fraction of traffic, from 0 to 1, that a priority can carry with `available` of its `total`
    /// endpoints.
    #[must_use]
    pub fn carries(&self, priority: u32, available: usize, total: usize) -> f64 {
        const USUAL: u32 = 140;
        let percent = self.overprovisioning.get(priority as usize).copied().unwrap_or(USUAL);
        (f64::from(percent) / 100.0 * available as f64 / total.max(1) as f64).min(1.0)
    }

    /// Returns the cluster that a priority belongs to.
    #[must_use]
    pub fn cluster_of(&self, priority: u32) -> &Arc<str> {
        self.leaf(priority).map_or(&self.cluster, |leaf| &leaf.cluster)
    }

    fn leaf(&self, priority: u32) -> Option<&Leaf> {
        let mut until = 0;
        self.leaves.iter().find(|leaf| {
            until += leaf.priorities;
            (priority as usize) < until
        })
    }
}

/// A locality of an assignment.
#[derive(Debug, Clone, PartialEq)]
pub struct LocalityEndpoints {
    /// The locality's name.
    pub locality: LocalityName,
    /// The weight within the priority, at least 1. Localities without weight are dropped during decoding.
    pub weight: u32,
    /// The locality's endpoints. Only [`EndpointHealth::Healthy`] ones receive new requests.
    pub endpoints: Vec<AssignedEndpoint>,
}

/// A locality's name, as in xDS.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LocalityName {
    /// The region.
    pub region: Arc<str>,
    /// The zone.
    pub zone: Arc<str>,
    /// The sub-zone. Portolan sets it to the Kubernetes cluster's name.
    pub sub_zone: Arc<str>,
}

impl std::fmt::Display for LocalityName {
    /// `REGION/ZONE/SUB_ZONE`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}/{}", self.region, self.zone, self.sub_zone)
    }
}

/// An endpoint of an assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssignedEndpoint {
    /// The endpoint's address.
    pub address: SocketAddr,
    /// The weight within the locality, at least 1.
    pub weight: u32,
    /// The health reported by the control plane.
    pub health: EndpointHealth,
}

/// An endpoint's `health_status`, as the balancer interprets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum EndpointHealth {
    /// HEALTHY or UNKNOWN: receives requests.
    Healthy,
    /// DRAINING: finishes its requests and receives no new ones.
    Draining,
    /// Any other status.
    Unhealthy,
}

/// How traffic returns to a recovered locality. Read from the Cluster's `portolan.dev` metadata (`failbackRampMs`,
/// `failbackHoldDownMs`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Failback {
    /// The time to ramp from no traffic to the full share. The default is 60 s.
    pub ramp: Duration,
    /// How long the locality must be healthy before the ramp starts. The default is 30 s.
    pub hold_down: Duration,
}

impl Default for Failback {
    fn default() -> Self {
        Self { ramp: Duration::from_secs(60), hold_down: Duration::from_secs(30) }
    }
}

/// When endpoints are ejected, and for how long.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct OutlierDetection {
    /// The number of consecutive failures that ejects an endpoint.
    pub consecutive_errors: u32,
    /// How often endpoints are compared with their peers, using the requests since the last comparison. Consecutive
    /// failures are detected within a second regardless.
    pub interval: Duration,
    /// The duration of the first ejection.
    pub base_ejection_time: Duration,
    /// The maximum ejection duration, unless `base_ejection_time` is longer. The default is 300 s, as in Envoy.
    pub max_ejection_time: Duration,
    /// The maximum percentage of a locality to eject. One endpoint can always be ejected.
    pub max_ejection_percent: u32,
    /// Whether to eject a locality entirely, ignoring `max_ejection_percent`, when all of its endpoints fail.
    pub eject_whole_locality: bool,
    /// Success rate detection. `threshold` is in thousandths of a standard deviation below the peers' mean.
    pub success_rate: PeerRule,
    /// Failure percentage detection. `threshold` is in percent.
    pub failure_percentage: PeerRule,
}

/// A statistical ejection rule, evaluated once per interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerRule {
    /// The probability, in percent, that a detected outlier is ejected. 0 disables the rule.
    pub enforced_percent: u32,
    /// The detection threshold.
    pub threshold: u32,
    /// The minimum number of endpoints in a locality that must reach `request_volume` for the rule to apply.
    pub minimum_hosts: u32,
    /// The minimum number of requests per interval for an endpoint to be evaluated.
    pub request_volume: u32,
}

impl Default for OutlierDetection {
    /// Matches the defaults of TrafficPolicy.
    fn default() -> Self {
        Self {
            consecutive_errors: 5,
            interval: Duration::from_secs(1),
            base_ejection_time: Duration::from_secs(10),
            max_ejection_time: Duration::from_secs(300),
            max_ejection_percent: 50,
            eject_whole_locality: true,
            success_rate: PeerRule { enforced_percent: 100, threshold: 1900, minimum_hosts: 5, request_volume: 20 },
            failure_percentage: PeerRule { enforced_percent: 100, threshold: 85, minimum_hosts: 5, request_volume: 20 },
        }
    }
}

/// Slow start settings for new endpoints.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Warmup {
    /// The time from the start of the first successful response to the full share. Errors and high latency extend it.
    pub window: Duration,
    /// The shape of the ramp: above 1 it rises early, below 1 late. Greater than 0.
    pub aggression: f64,
    /// The minimum fraction of the share, from 0 to 1.
    pub least: f64,
}

impl Default for Warmup {
    /// A linear ramp from 10% over 60 s, matching the defaults of TrafficPolicy.
    fn default() -> Self {
        Self { window: Duration::from_secs(60), aggression: 1.0, least: 0.1 }
    }
}

/// A retry policy. `On` is a list of gRPC status codes, or [`HttpFailures`] for HTTP.
#[derive(Debug, Clone, PartialEq)]
pub struct Retry<On = Vec<i32>> {
    /// The maximum number of retries after the first attempt.
    pub attempts: u32,
    /// The failures to retry.
    pub on: On,
    /// The initial backoff, which doubles with each retry.
    pub base: Duration,
    /// The maximum backoff.
    pub max: Duration,
    /// How long an attempt waits for the response to start. `None` leaves only the call's deadline.
    pub per_try_timeout: Option<Duration>,
}

impl Retry {
    /// Retries UNAVAILABLE up to `attempts` times, with the default route backoff of 25 ms to 250 ms.
    #[must_use]
    pub fn new(attempts: u32) -> Self {
        const UNAVAILABLE: i32 = 14;
        let (base, max) = (Duration::from_millis(25), Duration::from_millis(250));
        Self { attempts, on: vec![UNAVAILABLE], base, max, per_try_timeout: None }
    }
}

/// The HTTP failures to retry. Requests that reached no server are always retried.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HttpFailures {
    /// Retry responses with a status in these ranges.
    pub statuses: Vec<RangeInclusive<u16>>,
    /// Retry when there is no response: the connection failed, the server reset the stream, or the per-try timeout
    /// expired.
    pub reset: bool,
}

impl HttpFailures {
    /// Returns whether a response with this status is retried.
    #[must_use]
    pub fn has_status(&self, status: u16) -> bool {
        self.statuses.iter().any(|range| range.contains(&status))
    }
}
