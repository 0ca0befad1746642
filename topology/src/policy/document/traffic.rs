//! The document format of a TrafficPolicy, and its validation.

use std::fmt;
use std::time::Duration;

use serde::de::{self, IgnoredAny, IntoDeserializer, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};

use super::Checks;
use crate::diagnostic::one_of;
use crate::document::{List, Spanned};
use crate::duration::DurationText;
use crate::feedback::Mode;
use crate::names::{ClusterName, RegionName, check_label};
use crate::policy::model::{EndpointHashKey, Guard, StayWithin, TrafficPolicy, TrafficPolicySpec};
use crate::policy::{
    Backoff, Capacity, Connection, Failback, LoadBalancer, LocalityPolicy, OutlierDetection, Preference, Retry,
    RetryOn, Strategy, TargetRef, Warmup, WeightedCluster,
};
use crate::topology::WeightedRegion;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    target_refs: Spanned<List<TargetRefEntry>>,
    locality: Option<Spanned<LocalityEntry>>,
    capacity: Option<Spanned<CapacityEntry>>,
    load_balancer: Option<LoadBalancerEntry>,
    connection: Option<ConnectionEntry>,
    outlier_detection: Option<OutlierDetectionEntry>,
    timeout: Option<Spanned<DurationText>>,
    retry: Option<RetryEntry>,
    path_health: Option<Spanned<ModeEntry>>,
    capacity_estimate: Option<Spanned<ModeEntry>>,
    stay_within: Option<StayWithin>,
    rollout: Option<RolloutEntry>,
    endpoint_hash_key: Option<Spanned<EndpointHashKey>>,
}

#[derive(Deserialize)]
struct RolloutEntry {
    regions: Option<Spanned<List<Spanned<RegionName>>>>,
    interval: Option<Spanned<DurationText>>,
}

/// A mode, or `false`: kubectl and other YAML 1.1 tools turn an unquoted `Off` into that.
struct ModeEntry(Mode);

impl<'de> Deserialize<'de> for ModeEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ModeVisitor;
        impl Visitor<'_> for ModeVisitor {
            type Value = Mode;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&one_of(["Enforce", "Observe", "Off"]))
            }

            fn visit_bool<E: de::Error>(self, value: bool) -> Result<Mode, E> {
                if value { Err(E::invalid_type(Unexpected::Bool(value), &self)) } else { Ok(Mode::Off) }
            }

            fn visit_str<E: de::Error>(self, value: &str) -> Result<Mode, E> {
                Mode::deserialize(value.into_deserializer())
            }
        }
        deserializer.deserialize_any(ModeVisitor).map(Self)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TargetRefEntry {
    group: Option<Spanned<String>>,
    kind: Spanned<String>,
    name: Spanned<String>,
    section_name: Option<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LocalityEntry {
    preference: Option<Preference>,
    target_utilization_percent: Option<Spanned<u32>>,
    overprovisioning_percent: Option<Spanned<u32>>,
    failover: Option<Spanned<List<RegionEntry>>>,
    allowed_regions: Option<Spanned<List<Spanned<RegionName>>>>,
    cluster_weights: Option<Spanned<List<ClusterEntry>>>,
    failback: Option<FailbackEntry>,
}

#[derive(Deserialize)]
struct RegionEntry {
    region: Spanned<RegionName>,
    weight: u32,
}

#[derive(Deserialize)]
struct ClusterEntry {
    cluster: Spanned<ClusterName>,
    weight: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct FailbackEntry {
    ramp: Option<DurationText>,
    hold_down: Option<DurationText>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CapacityEntry {
    requests_per_second: Option<Spanned<f64>>,
    concurrent_requests: Option<Spanned<IgnoredAny>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LoadBalancerEntry {
    #[serde(rename = "type")]
    kind: Option<Spanned<String>>,
    least_request: Option<Spanned<LeastRequestEntry>>,
    round_robin: Option<Spanned<IgnoredAny>>,
    weighted_round_robin: Option<Spanned<IgnoredAny>>,
    peak_ewma: Option<Spanned<IgnoredAny>>,
    ring_hash: Option<Spanned<HashEntry>>,
    maglev: Option<Spanned<HashEntry>>,
    hot_cold: Option<Spanned<IgnoredAny>>,
    request_cost: Option<Spanned<IgnoredAny>>,
    prefix_affinity: Option<Spanned<IgnoredAny>>,
    custom: Option<Spanned<CustomEntry>>,
    warmup: Option<Spanned<WarmupEntry>>,
}

#[derive(Deserialize)]
struct CustomEntry {
    name: Spanned<String>,
}

#[derive(Deserialize)]
struct HashEntry {
    header: Spanned<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WarmupEntry {
    hold: Option<Spanned<DurationText>>,
    window: Option<Spanned<DurationText>>,
    aggression: Option<Spanned<f64>>,
    min_percent: Option<Spanned<u32>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct OutlierDetectionEntry {
    consecutive_errors: Option<Spanned<u32>>,
    interval: Option<Spanned<DurationText>>,
    base_ejection_time: Option<Spanned<DurationText>>,
    max_ejection_percent: Option<Spanned<u32>>,
    eject_whole_locality: Option<bool>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LeastRequestEntry {
    choice_count: Option<Spanned<u32>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ConnectionEntry {
    connect_timeout: Option<Spanned<DurationText>>,
    max_requests: Option<Spanned<u32>>,
    max_pending_requests: Option<Spanned<u32>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RetryEntry {
    attempts: Option<Spanned<u32>>,
    per_try_timeout: Option<Spanned<DurationText>>,
    on: Option<Spanned<List<RetryOn>>>,
    backoff: Option<Spanned<BackoffEntry>>,
    budget_percent: Option<Spanned<u32>>,
}

#[derive(Deserialize)]
struct BackoffEntry {
    base: Option<DurationText>,
    max: Option<DurationText>,
}

/// gRPC libraries clamp a larger `choiceCount` to this value (proposal A48).
const MOST_CHOICES: u32 = 10;

fn span<T>(given: &Option<Spanned<T>>) -> Option<crate::diagnostic::Span> {
    given.as_ref().map(|given| given.span)
}

impl Checks<'_> {
    pub(super) fn traffic_policy(&mut self, name: String, namespace: String, spec: Spec) -> TrafficPolicy {
        if let Some(timeout) = spec.timeout
            && timeout.0.is_zero()
        {
            self.report
                .error(timeout.span, "`timeout` is zero, which would fail every request")
                .expected("more than 0s");
        }
        if let (Some(timeout), Some(tried)) =
            (spec.timeout, spec.retry.as_ref().and_then(|retry| retry.per_try_timeout))
            && tried.0 > timeout.0
        {
            let message = "`retry.perTryTimeout` is longer than `timeout`";
            self.report.error(tried.span, message).expected("at most `timeout`");
        }
        let hash_key = spec.endpoint_hash_key;
        let spec = TrafficPolicySpec {
            target_refs: self.target_refs(&namespace, spec.target_refs),
            locality: spec.locality.map(|locality| self.locality(locality.value)),
            capacity: spec.capacity.and_then(|capacity| self.capacity(&capacity)),
            timeout: spec.timeout.map(|timeout| timeout.0),
            retry: spec.retry.map(|retry| self.retry(retry)),
            connection: spec.connection.map(|connection| self.connection(&connection)),
            load_balancer: spec.load_balancer.map(|balancer| self.load_balancer(&balancer)),
            outlier_detection: spec.outlier_detection.map(|entry| self.outlier_detection(&entry)),
            path_health: spec.path_health.map(|mode| mode.value.0),
            capacity_estimate: spec.capacity_estimate.map(|mode| mode.value.0),
            stay_within: spec.stay_within,
            rollout: spec.rollout.map(|entry| self.rollout(entry)),
            endpoint_hash_key: hash_key.map(|key| key.value),
        };
        if let Some((key, balancer)) = hash_key.zip(spec.load_balancer.as_ref())
            && balancer.strategy.keyed_by().is_none()
        {
            let message =
                format!("`endpointHashKey` does not apply to load balancer type {}", balancer.strategy.as_str());
            self.report.error(key.span, message).expected("`RingHash` or `Maglev`, or no `endpointHashKey`");
        }
        TrafficPolicy { namespace, name, spec }
    }

    fn rollout(&mut self, RolloutEntry { regions, interval }: RolloutEntry) -> Guard {
        if let Some(interval) = interval.filter(|it| it.0 < Guard::LEAST_INTERVAL) {
            let message = "`rollout.interval` is too short to judge a stage";
            self.report
                .error(interval.span, message)
                .expected(format!("at least {}", DurationText(Guard::LEAST_INTERVAL)));
        }
        let regions = regions.map(|list| {
            if list.is_empty() {
                self.report.error(list.span, "`rollout.regions` is empty").expected("at least one");
            }
            let mut seen = Vec::new();
            for region in list.value {
                self.known_region(region.as_str(), region.span);
                if seen.contains(&region.value) {
                    self.report.error(region.span, format!("duplicate region `{}`", region.value));
                }
                seen.push(region.value);
            }
            seen
        });
        Guard { regions, interval: interval.map_or(Guard::INTERVAL, |it| it.0) }
    }

    fn target_refs(&mut self, namespace: &str, entries: Spanned<List<TargetRefEntry>>) -> Vec<TargetRef> {
        if entries.is_empty() {
            self.report.error(entries.span, "`targetRefs` is empty").expected("at least one target");
        }
        let mut targets: Vec<TargetRef> = Vec::new();
        for entry in entries.value {
            if let Some(group) = entry.group
                && !group.is_empty()
            {
                self.report
                    .error(group.span, format!("the group is `{}`", group.value))
                    .expected("the core group, \"\"");
            }
            let name = entry.name.value;
            let target = match entry.kind.as_str() {
                "Service" => {
                    if let Err(error) = check_label("service", &name) {
                        self.report.error(entry.name.span, error.to_string());
                    }
                    if let Some(port) = entry.section_name.as_ref().filter(|port| port.is_empty()) {
                        let message = "`sectionName` is empty: omit it to target all ports";
                        self.report.error(port.span, message).expected("a port name");
                    }
                    let section_name = entry.section_name.map(|port| port.value);
                    TargetRef::Service { name, section_name }
                }
                "Namespace" => {
                    if name != namespace {
                        let message = format!("the target namespace `{name}` differs from the policy's namespace");
                        self.report.error(entry.name.span, message).expected(format!("`{namespace}`"));
                    }
                    if let Some(port) = entry.section_name {
                        self.report.error(port.span, "`sectionName` is only valid for a Service target");
                    }
                    TargetRef::Namespace { name }
                }
                other => {
                    let kinds = ["Service", "Namespace"];
                    let message = format!("a policy cannot target a `{other}`");
                    self.report.error(entry.kind.span, message).expected(one_of(kinds)).nearest(other, kinds);
                    continue;
                }
            };
            if targets.contains(&target) {
                self.report.error(entry.name.span, "duplicate target");
            }
            targets.push(target);
        }
        targets
    }

    fn locality(&mut self, entry: LocalityEntry) -> LocalityPolicy {
        let default = LocalityPolicy::default();
        if let (Some(failover), Some(_)) = (&entry.failover, &entry.cluster_weights) {
            let message =
                "`failover` and `clusterWeights` are mutually exclusive: cluster weights replace the failover tiers";
            self.report.error(failover.span, message);
        }
        let failover = entry.failover.map(|list| {
            if list.iter().all(|target| target.weight == 0) {
                self.report.error(list.span, "every weight is zero").expected("a region with a weight above 0");
            }
            let mut seen = Vec::new();
            for RegionEntry { region, weight } in list.value {
                self.known_region(region.as_str(), region.span);
                if seen.iter().any(|target: &WeightedRegion| target.region == region.value) {
                    self.report.error(region.span, format!("duplicate region `{}`", region.value));
                }
                seen.push(WeightedRegion { region: region.value, weight });
            }
            seen
        });
        let allowed_regions = entry.allowed_regions.map(|list| {
            if list.is_empty() {
                self.report.error(list.span, "`allowedRegions` is empty").expected("at least one");
            }
            list.value
                .into_iter()
                .map(|region| {
                    self.known_region(region.as_str(), region.span);
                    region.value
                })
                .collect()
        });
        let cluster_weights = entry.cluster_weights.map(|list| {
            if list.iter().all(|target| target.weight == 0) {
                self.report.error(list.span, "every weight is zero").expected("a cluster with a weight above 0");
            }
            let mut seen = Vec::new();
            for ClusterEntry { cluster, weight } in list.value {
                self.known_cluster(cluster.as_str(), cluster.span);
                if seen.iter().any(|target: &WeightedCluster| target.cluster == cluster.value) {
                    self.report.error(cluster.span, format!("duplicate cluster `{}`", cluster.value));
                }
                seen.push(WeightedCluster { cluster: cluster.value, weight });
            }
            seen
        });
        LocalityPolicy {
            preference: entry.preference.unwrap_or_default(),
            target_utilization_percent: entry
                .target_utilization_percent
                .map_or(default.target_utilization_percent, |n| self.range("targetUtilizationPercent", n, 1, 100)),
            overprovisioning_percent: entry
                .overprovisioning_percent
                .map_or(default.overprovisioning_percent, |n| self.range("overprovisioningPercent", n, 100, 1000)),
            failover,
            allowed_regions,
            cluster_weights,
            failback: entry.failback.map_or(default.failback, |failback| Failback {
                ramp: failback.ramp.map_or(default.failback.ramp, |ramp| ramp.0),
                hold_down: failback.hold_down.map_or(default.failback.hold_down, |hold| hold.0),
            }),
        }
    }

    fn capacity(&mut self, entry: &Spanned<CapacityEntry>) -> Option<Capacity> {
        self.not_yet("capacity.concurrentRequests", span(&entry.concurrent_requests));
        match entry.requests_per_second {
            Some(given) if given.is_finite() && given.value > 0.0 => Some(Capacity::RequestsPerSecond(given.value)),
            Some(given) => {
                let message = format!("`requestsPerSecond` is {}", given.value);
                self.report.error(given.span, message).expected("more than 0");
                None
            }
            None => {
                if entry.concurrent_requests.is_none() {
                    self.report.error(entry.span, "`capacity` is empty").expected("`requestsPerSecond`");
                }
                None
            }
        }
    }

    fn load_balancer(&mut self, entry: &LoadBalancerEntry) -> LoadBalancer {
        let strategy = entry.kind.as_ref().map_or(Strategy::default(), |kind| self.strategy(kind));
        for (field, of, given) in [
            ("leastRequest", Strategy::LeastRequest, span(&entry.least_request)),
            ("ringHash", Strategy::RingHash, span(&entry.ring_hash)),
            ("maglev", Strategy::Maglev, span(&entry.maglev)),
            ("custom", Strategy::Custom, span(&entry.custom)),
        ] {
            if let Some(block) = given.filter(|_| of != strategy) {
                let message = format!("`{field}` does not apply to load balancer type {}", strategy.as_str());
                self.report.error(block, message).expected(format!("`type: {}`, or no `{field}`", of.as_str()));
            }
        }
        if let Some(warmup) = &entry.warmup
            && !strategy.warms_up()
        {
            let message = format!("`warmup` is not supported with load balancer type {}", strategy.as_str());
            self.report.error(warmup.span, message).expected("`LeastRequest` or `RoundRobin`, or no `warmup`");
        }
        for (field, given) in [
            ("roundRobin", &entry.round_robin),
            ("weightedRoundRobin", &entry.weighted_round_robin),
            ("peakEwma", &entry.peak_ewma),
            ("hotCold", &entry.hot_cold),
            ("requestCost", &entry.request_cost),
            ("prefixAffinity", &entry.prefix_affinity),
        ] {
            self.not_yet(&format!("loadBalancer.{field}"), span(given));
        }
        let choice_count = entry.least_request.as_ref().and_then(|block| block.choice_count);
        LoadBalancer {
            strategy,
            hash_header: self.hash_header(entry, strategy),
            choice_count: choice_count.map(|given| self.range("leastRequest.choiceCount", given, 2, MOST_CHOICES)),
            custom_name: self.custom_name(entry, strategy),
            warmup: entry.warmup.as_ref().map(|warmup| self.warmup(warmup)),
        }
    }

    /// Validates the custom strategy's name, which must have a protobuf-style package. Names without one belong to
    /// gRPC's built-in policies, which the libraries reject without settings.
    fn custom_name(&mut self, entry: &LoadBalancerEntry, strategy: Strategy) -> Option<String> {
        let kind = entry.kind.as_ref().filter(|_| strategy == Strategy::Custom)?;
        let Some(name) = entry.custom.as_ref().map(|block| &block.name) else {
            self.report
                .error(kind.span, "load balancer type Custom requires a strategy name")
                .expected("`custom: {name: NAME}`");
            return None;
        };
        let is_word = |word: &str| !word.is_empty() && word.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
        if !name.contains('.') || !name.split('.').all(is_word) {
            let message = format!("`{}` is not a valid strategy name", name.value);
            self.report.error(name.span, message).expected("a package and a name, such as `shop.LeastWork`");
        } else if name.starts_with("portolan.") {
            let message = "the package `portolan` is reserved for the built-in strategies, which `type` selects";
            self.report.error(name.span, message).expected("a package of your own");
        }
        Some(name.value.clone())
    }

    fn hash_header(&mut self, entry: &LoadBalancerEntry, strategy: Strategy) -> Option<String> {
        let block = match strategy {
            Strategy::RingHash => entry.ring_hash.as_ref(),
            Strategy::Maglev => entry.maglev.as_ref(),
            _ => None,
        };
        let named = block.map(|block| self.header_name(&block.header));
        if let (None, Some(field), Some(kind)) = (&named, strategy.keyed_by(), &entry.kind) {
            let message = format!("load balancer type {} requires a header to hash", strategy.as_str());
            self.report.error(kind.span, message).expected(format!("`{field}: {{header: NAME}}`"));
        }
        named
    }

    /// Validates a header name and lower-cases it, as HTTP/2 requires. Clients cannot hash binary headers.
    fn header_name(&mut self, given: &Spanned<String>) -> String {
        let name = given.to_ascii_lowercase();
        let token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        if name.is_empty() || !name.bytes().all(token) {
            let message = format!("`{}` is not a valid header name", given.value);
            self.report.error(given.span, message).expected("letters, digits and hyphens, such as `x-session`");
        } else if name.ends_with("-bin") {
            let message = format!("`{}` is a binary header, which clients cannot hash", given.value);
            self.report.error(given.span, message).expected("a header whose value is text");
        }
        name
    }

    fn strategy(&mut self, kind: &Spanned<String>) -> Strategy {
        let known = Strategy::ALL.into_iter().find(|strategy| strategy.as_str() == kind.value);
        if known.is_none() {
            let names = Strategy::ALL.map(Strategy::as_str);
            self.report
                .error(kind.span, format!("unknown load balancer type `{}`", kind.value))
                .expected(one_of(names))
                .nearest(kind, names);
        }
        known.unwrap_or_default()
    }

    fn warmup(&mut self, entry: &WarmupEntry) -> Warmup {
        let default = Warmup::default();
        let aggression = entry.aggression.map_or(default.aggression, |given| {
            if !given.is_finite() || given.value <= 0.0 {
                let message = format!("`warmup.aggression` is {}", given.value);
                self.report.error(given.span, message).expected("more than 0; 1 is linear");
            }
            given.value
        });
        Warmup {
            hold: entry.hold.map_or(default.hold, |hold| hold.0),
            window: self.time("warmup.window", entry.window, default.window),
            aggression,
            min_percent: entry
                .min_percent
                .map_or(default.min_percent, |given| self.range("warmup.minPercent", given, 1, 100)),
        }
    }

    fn outlier_detection(&mut self, entry: &OutlierDetectionEntry) -> OutlierDetection {
        let default = OutlierDetection::default();
        OutlierDetection {
            consecutive_errors: entry.consecutive_errors.map_or(default.consecutive_errors, |given| {
                self.range("outlierDetection.consecutiveErrors", given, 1, u32::MAX)
            }),
            interval: self.time("outlierDetection.interval", entry.interval, default.interval),
            base_ejection_time: self.time(
                "outlierDetection.baseEjectionTime",
                entry.base_ejection_time,
                default.base_ejection_time,
            ),
            max_ejection_percent: entry.max_ejection_percent.map_or(default.max_ejection_percent, |given| {
                self.range("outlierDetection.maxEjectionPercent", given, 0, 100)
            }),
            eject_whole_locality: entry.eject_whole_locality.unwrap_or(default.eject_whole_locality),
        }
    }

    /// Validates that a duration is not zero. Returns `default` if it is absent.
    fn time(&mut self, field: &str, given: Option<Spanned<DurationText>>, default: Duration) -> Duration {
        let Some(given) = given else { return default };
        if given.0.is_zero() {
            self.report.error(given.span, format!("`{field}` is zero")).expected("more than 0s");
        }
        given.0
    }

    fn connection(&mut self, entry: &ConnectionEntry) -> Connection {
        let default = Connection::default();
        let mut limit = |field: &str, given: Option<Spanned<u32>>, default| {
            given.map_or(default, |given| self.range(&format!("connection.{field}"), given, 1, u32::MAX))
        };
        Connection {
            max_requests: limit("maxRequests", entry.max_requests, default.max_requests),
            max_pending_requests: limit("maxPendingRequests", entry.max_pending_requests, default.max_pending_requests),
            connect_timeout: self.time("connection.connectTimeout", entry.connect_timeout, default.connect_timeout),
        }
    }

    fn retry(&mut self, entry: RetryEntry) -> Retry {
        let default = Retry::default();
        let on = entry.on.map_or(default.on, |on| {
            if on.is_empty() {
                self.report
                    .error(on.span, "`retry.on` is empty")
                    .expected("at least one status, such as `UNAVAILABLE`");
            }
            on.value.0
        });
        let backoff = entry.backoff.map_or(default.backoff, |given| {
            let base = given.base.map_or(default.backoff.base, |base| base.0);
            // A base above the default maximum raises the maximum.
            let max = given.max.map_or(default.backoff.max.max(base), |max| max.0);
            if base.is_zero() || max < base {
                self.report.error(given.span, "invalid `retry.backoff`").expected("0 < base ≤ max");
            }
            Backoff { base, max }
        });
        let attempts = entry.attempts.map_or(default.attempts, |given| self.range("retry.attempts", given, 1, 10));
        Retry {
            attempts,
            on,
            backoff,
            per_try_timeout: entry
                .per_try_timeout
                .map(|given| self.time("retry.perTryTimeout", Some(given), given.value.0)),
            budget_percent: entry
                .budget_percent
                .map_or(default.budget_percent, |given| self.range("retry.budgetPercent", given, 1, 100)),
        }
    }
}
