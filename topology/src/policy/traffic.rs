//! The values of a `TrafficPolicy`'s fields: how a service's traffic is routed, balanced and protected.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::names::{ClusterName, RegionName};
use crate::topology::WeightedRegion;

/// The target of a policy.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "kind")]
pub enum TargetRef {
    /// One service; `section_name` (a port's name) narrows it to that port.
    Service {
        /// The Service's name.
        name: String,
        /// A port's name; `None` targets all ports.
        section_name: Option<String>,
    },
    /// All services of the policy's namespace.
    Namespace {
        /// The namespace's name.
        name: String,
    },
}

/// How strongly traffic prefers nearby localities.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Preference {
    /// Own zone, then region, then failover.
    #[default]
    Zone,
    /// All zones of the region equally, then failover.
    Region,
    /// All allowed localities, in proportion to capacity.
    None,
}

/// `spec.locality`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LocalityPolicy {
    /// `Zone` by default.
    pub preference: Preference,
    /// A tier spills above this utilisation; 80 by default.
    pub target_utilization_percent: u32,
    /// Used if demand is unknown; 140 by default, so a tier keeps all its load while 1/1.4 of its endpoints are ready.
    pub overprovisioning_percent: u32,
    /// Replaces the topology's failover targets for every region.
    pub failover: Option<Vec<WeightedRegion>>,
    /// Traffic never leaves these regions, even if all of them are down. `None` allows all regions.
    pub allowed_regions: Option<Vec<RegionName>>,
    /// Weights by cluster, which replace the tiers. Mutually exclusive with `failover`.
    pub cluster_weights: Option<Vec<WeightedCluster>>,
    /// How traffic returns after a recovery.
    pub failback: Failback,
}

impl Default for LocalityPolicy {
    fn default() -> Self {
        Self {
            preference: Preference::default(),
            target_utilization_percent: 80,
            overprovisioning_percent: 140,
            failover: None,
            allowed_regions: None,
            cluster_weights: None,
            failback: Failback::default(),
        }
    }
}

/// A cluster's part of a service's traffic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WeightedCluster {
    /// The cluster.
    pub cluster: ClusterName,
    /// Its relative weight; 0 means no traffic.
    pub weight: u32,
}

/// How traffic returns to a recovered locality.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Failback {
    /// The time to ramp from no traffic to the full share; 60 s by default.
    pub ramp: Duration,
    /// How long the locality must be healthy before the ramp starts; 30 s by default, doubled for each flap.
    pub hold_down: Duration,
}

impl Default for Failback {
    fn default() -> Self {
        Self { ramp: Duration::from_secs(60), hold_down: Duration::from_secs(30) }
    }
}

/// `spec.capacity`: exactly one of the two.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Capacity {
    /// Requests per second.
    RequestsPerSecond(f64),
    /// Concurrent requests.
    ConcurrentRequests(f64),
}

/// `spec.retry`: the retry policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Retry {
    /// The number of retries after the first attempt; 2 by default.
    pub attempts: u32,
    /// The gRPC statuses that trigger a retry; UNAVAILABLE by default.
    pub on: Vec<RetryOn>,
    /// The delay between attempts.
    pub backoff: Backoff,
    /// The timeout of each attempt; with `None`, only the request's timeout applies.
    pub per_try_timeout: Option<Duration>,
    /// The maximum number of retries per 100 requests; 20 by default.
    pub budget_percent: u32,
}

impl Default for Retry {
    fn default() -> Self {
        Self {
            attempts: 2,
            on: vec![RetryOn::Unavailable],
            backoff: Backoff::default(),
            per_try_timeout: None,
            budget_percent: 20,
        }
    }
}

/// A gRPC status that may trigger a retry. These are the statuses that xDS can express.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RetryOn {
    /// CANCELLED.
    Cancelled,
    /// DEADLINE_EXCEEDED.
    DeadlineExceeded,
    /// INTERNAL.
    Internal,
    /// RESOURCE_EXHAUSTED.
    ResourceExhausted,
    /// UNAVAILABLE.
    Unavailable,
}

/// The delay between attempts: it doubles each time, with jitter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Backoff {
    /// The delay before the first retry; 25 ms by default.
    pub base: Duration,
    /// The maximum delay; 250 ms by default.
    pub max: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { base: Duration::from_millis(25), max: Duration::from_millis(250) }
    }
}

/// `spec.connection`: the connect timeout and concurrency limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Connection {
    /// How long a connection may take to open; 1 s by default.
    pub connect_timeout: Duration,
    /// The maximum number of requests in flight from one client to the service; 100,000 by default.
    pub max_requests: u32,
    /// The maximum number of requests of one client that wait for a connection; 1,024 by default.
    pub max_pending_requests: u32,
}

impl Default for Connection {
    fn default() -> Self {
        Self { connect_timeout: Duration::from_secs(1), max_requests: 100_000, max_pending_requests: 1024 }
    }
}

/// `spec.loadBalancer`: how endpoints are picked.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LoadBalancer {
    /// The load balancing strategy.
    #[serde(rename = "type")]
    pub strategy: Strategy,
    /// The lower-case name of the request header that supplies the hash key, for a hash-based [`Strategy`].
    pub hash_header: Option<String>,
    /// How many endpoints a client compares under [`Strategy::LeastRequest`], 2 to 10; `None` means 2.
    pub choice_count: Option<u32>,
    /// The name under which applications register the [`Strategy::Custom`] implementation.
    pub custom_name: Option<String>,
    /// Slow start for new endpoints; `None` leaves it to each client's own behavior.
    pub warmup: Option<Warmup>,
}

/// `spec.loadBalancer.type`: how an endpoint is picked. A client that lacks the strategy uses the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Strategy {
    /// By the requests in flight.
    #[default]
    LeastRequest,
    /// In turn.
    RoundRobin,
    /// By the utilisation that servers report.
    WeightedRoundRobin,
    /// By recent latency multiplied by the requests in flight.
    PeakEwma,
    /// By the in-flight load that servers report.
    HotCold,
    /// By consistent hashing on a ring: calls with equal keys go to the same endpoint.
    RingHash,
    /// By consistent hashing with a Maglev table.
    Maglev,
    /// By the cost of the requests in flight.
    RequestCost,
    /// By the prompt prefixes that a server has cached.
    PrefixAffinity,
    /// A strategy that the application has registered by name with its client library.
    Custom,
}

impl Strategy {
    /// All strategies.
    pub const ALL: [Self; 10] = [
        Self::LeastRequest,
        Self::RoundRobin,
        Self::WeightedRoundRobin,
        Self::PeakEwma,
        Self::RingHash,
        Self::Maglev,
        Self::HotCold,
        Self::RequestCost,
        Self::PrefixAffinity,
        Self::Custom,
    ];

    /// The name, as in a policy.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::LeastRequest => "LeastRequest",
            Self::RoundRobin => "RoundRobin",
            Self::WeightedRoundRobin => "WeightedRoundRobin",
            Self::PeakEwma => "PeakEwma",
            Self::RingHash => "RingHash",
            Self::Maglev => "Maglev",
            Self::HotCold => "HotCold",
            Self::RequestCost => "RequestCost",
            Self::PrefixAffinity => "PrefixAffinity",
            Self::Custom => "Custom",
        }
    }

    /// The name of the settings block that specifies the hash header, if the strategy hashes one.
    #[must_use]
    pub fn keyed_by(self) -> Option<&'static str> {
        match self {
            Self::RingHash => Some("ringHash"),
            Self::Maglev => Some("maglev"),
            _ => None,
        }
    }

    /// Whether the strategy supports slow start for new endpoints.
    #[must_use]
    pub fn warms_up(self) -> bool {
        matches!(self, Self::LeastRequest | Self::RoundRobin)
    }
}

/// `spec.loadBalancer.warmup`: a new endpoint is left out for `hold`; at a time `t` after that its share is
/// `max(minPercent / 100, (t / window)^(1 / aggression))` of its full share, as in Envoy's slow start.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Warmup {
    /// How long a new endpoint gets no traffic; 0 by default. At most half of a locality's ready endpoints are held.
    pub hold: Duration,
    /// How long the ramp takes after the hold; 60 s by default.
    pub window: Duration,
    /// The shape of the ramp: 1, the default, is linear, and larger values rise faster at first.
    pub aggression: f64,
    /// The minimum share, in percent; 10 by default.
    pub min_percent: u32,
}

impl Default for Warmup {
    fn default() -> Self {
        Self { hold: Duration::ZERO, window: Duration::from_secs(60), aggression: 1.0, min_percent: 10 }
    }
}

impl Warmup {
    /// The fraction (0 to 1) of its full share for an endpoint that became ready `age` ago; `None` while it is held.
    #[must_use]
    pub fn fraction(&self, age: Duration) -> Option<f64> {
        let warming = age.checked_sub(self.hold)?;
        if warming >= self.window {
            return Some(1.0);
        }
        let passed = warming.as_secs_f64() / self.window.as_secs_f64();
        Some(passed.powf(1.0 / self.aggression).max(f64::from(self.min_percent) / 100.0))
    }

    /// The total duration of the hold and the ramp.
    #[must_use]
    pub fn whole(&self) -> Duration {
        self.hold.saturating_add(self.window)
    }
}

/// `spec.outlierDetection`: when an endpoint is ejected, and for how long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OutlierDetection {
    /// The number of consecutive errors that ejects an endpoint; 5 by default.
    pub consecutive_errors: u32,
    /// How often endpoints are evaluated; 1 s by default.
    pub interval: Duration,
    /// The duration of the first ejection; 10 s by default.
    pub base_ejection_time: Duration,
    /// The maximum percentage of endpoints that may be ejected; 50 by default.
    pub max_ejection_percent: u32,
    /// Whether a locality in which all endpoints fail is ejected entirely, despite that maximum; true by default.
    pub eject_whole_locality: bool,
}

impl Default for OutlierDetection {
    fn default() -> Self {
        Self {
            consecutive_errors: 5,
            interval: Duration::from_secs(1),
            base_ejection_time: Duration::from_secs(10),
            max_ejection_percent: 50,
            eject_whole_locality: true,
        }
    }
}
