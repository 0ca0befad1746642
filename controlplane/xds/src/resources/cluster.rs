//! Builds Clusters: how a client balances over a service's endpoints, and its limits.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use envoy_types::pb::envoy::config::cluster::v3::circuit_breakers::Thresholds;
use envoy_types::pb::envoy::config::cluster::v3::circuit_breakers::thresholds::RetryBudget;
use envoy_types::pb::envoy::config::cluster::v3::cluster::common_lb_config::{
    LocalityConfigSpecifier, LocalityWeightedLbConfig,
};
use envoy_types::pb::envoy::config::cluster::v3::cluster::{
    ClusterDiscoveryType, CommonLbConfig, DiscoveryType, EdsClusterConfig,
};
use envoy_types::pb::envoy::config::cluster::v3::{CircuitBreakers, Cluster};
use envoy_types::pb::envoy::config::core;
use envoy_types::pb::envoy::config::core::v3::config_source::ConfigSourceSpecifier;
use envoy_types::pb::envoy::config::core::v3::{
    ApiVersion, ConfigSource, Http1ProtocolOptions, Http2ProtocolOptions, SelfConfigSource,
};
use envoy_types::pb::envoy::extensions::upstreams::http::v3::HttpProtocolOptions;
use envoy_types::pb::envoy::extensions::upstreams::http::v3::http_protocol_options::explicit_http_config::ProtocolConfig;
use envoy_types::pb::envoy::extensions::upstreams::http::v3::http_protocol_options::{
    ExplicitHttpConfig, UpstreamProtocolOptions,
};
use envoy_types::pb::envoy::r#type::v3::Percent;
use envoy_types::pb::google::protobuf::value::Kind as ValueKind;
use envoy_types::pb::google::protobuf::{Any, UInt32Value, Value};
use envoy_types::util::pack_any;
use portolan_topology::policy::model::Effective;
use prost::Message;

use super::class::ClientClass;
use super::listener::over_ads;
use super::metadata::OrderedMetadata;
use super::route::duration;
use super::variant::Variant;
use super::{Encoded, balancing, outliers};

/// The ORCA metrics that clients include in load reports; they report none unless listed. This costs nothing if a
/// server sends no metrics, and storage is bounded even if it sends a thousand.
const REPORTED_METRICS: [&str; 4] =
    ["cpu_utilization", "mem_utilization", "application_utilization", "named_metrics.*"];
/// The key of Portolan's filter metadata.
const METADATA_FILTER: &str = "portolan.dev";
const HTTP_OPTIONS: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";

/// Encodes the Cluster `name`, whose endpoints are the ClusterLoadAssignment `assignment`. `http1` selects HTTP/1.1
/// instead of HTTP/2, and `sharded` is whether any endpoint has a shard.
pub(super) fn present(
    name: &Arc<str>,
    assignment: String,
    http1: bool,
    sharded: bool,
    policy: &Effective,
    class: ClientClass,
    variant: Variant,
) -> Encoded {
    let (lb_policy, load_balancing_policy) = balancing::present(class, variant, policy, sharded);
    let connection = &policy.connection;
    let retries = policy.retry.as_ref().filter(|_| !class.is_stock_grpc());
    let cluster = Cluster {
        name: name.to_string(),
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::Eds.into())),
        eds_cluster_config: Some(EdsClusterConfig { eds_config: Some(over_ads()), service_name: assignment.clone() }),
        connect_timeout: Some(duration(connection.connect_timeout)),
        lb_policy: lb_policy.into(),
        load_balancing_policy,
        common_lb_config: class.may_be_envoy().then(|| common_lb_config(class)),
        outlier_detection: outliers::present(policy, class),
        circuit_breakers: Some(CircuitBreakers {
            thresholds: vec![Thresholds {
                // Always set, because gRPC defaults to 1024.
                max_requests: u32_value(connection.max_requests),
                // HTTP/1.1 needs a connection per request, and Envoy's default limit is 1024.
                max_connections: u32_value(connection.max_requests).filter(|_| class.may_be_envoy()),
                max_pending_requests: u32_value(connection.max_pending_requests),
                retry_budget: retries.map(|retry| RetryBudget {
                    budget_percent: Some(Percent { value: retry.budget_percent.into() }),
                    ..RetryBudget::default()
                }),
                // Envoy's default of 3 would deny most retries when all nearby endpoints are down.
                max_retries: (class == ClientClass::Envoy && retries.is_none())
                    .then_some(UInt32Value { value: connection.max_requests }),
                ..Thresholds::default()
            }],
            ..CircuitBreakers::default()
        }),
        // gRPC clients always use HTTP/2, but Envoy fails gRPC calls without these options.
        typed_extension_protocol_options: protocol_options(protocol(http1), None),
        // gRPC NACKs any other source. Envoy takes its LRS server from its bootstrap.
        lrs_server: Some(ConfigSource {
            resource_api_version: ApiVersion::V3.into(),
            config_source_specifier: Some(ConfigSourceSpecifier::Self_(SelfConfigSource::default())),
            ..ConfigSource::default()
        }),
        lrs_report_endpoint_metrics: REPORTED_METRICS.map(str::to_owned).to_vec(),
        ..Cluster::default()
    };
    let mut bytes = cluster.encode_to_vec();
    // Protobuf fields may come in any order, so the appended bytes extend the Cluster.
    bytes.extend(ClusterMetadata::new(policy).encode_to_vec());
    Encoded::cluster(name.clone(), assignment.into(), &bytes)
}

/// Disables panic mode, because only the planner spills traffic. Locality weighting is set here only with the legacy
/// enum: Envoy NACKs it together with `load_balancing_policy`, which has its own setting.
fn common_lb_config(class: ClientClass) -> CommonLbConfig {
    let weighted = LocalityConfigSpecifier::LocalityWeightedLbConfig(LocalityWeightedLbConfig {});
    CommonLbConfig {
        healthy_panic_threshold: Some(Percent { value: 0.0 }),
        // By default, Envoy's workers learn of an ejected or unhealthy endpoint up to a second late.
        update_merge_window: Some(duration(std::time::Duration::ZERO)),
        locality_config_specifier: (class == ClientClass::Unknown).then_some(weighted),
        ..CommonLbConfig::default()
    }
}

fn protocol(http1: bool) -> ProtocolConfig {
    if http1 {
        ProtocolConfig::HttpProtocolOptions(Http1ProtocolOptions::default())
    } else {
        ProtocolConfig::Http2ProtocolOptions(Http2ProtocolOptions::default())
    }
}

pub(super) fn protocol_options(
    protocol: ProtocolConfig,
    common: Option<core::v3::HttpProtocolOptions>,
) -> HashMap<String, Any> {
    let explicit = ExplicitHttpConfig { protocol_config: Some(protocol) };
    let options = HttpProtocolOptions {
        common_http_protocol_options: common,
        upstream_protocol_options: Some(UpstreamProtocolOptions::ExplicitHttpConfig(explicit)),
        ..HttpProtocolOptions::default()
    };
    [(HTTP_OPTIONS.to_owned(), pack_any(options))].into()
}

pub(super) fn u32_value(value: u32) -> Option<UInt32Value> {
    Some(UInt32Value { value })
}

/// `Cluster.metadata` with its keys in order.
#[derive(Clone, PartialEq, Message)]
struct ClusterMetadata {
    #[prost(message, optional, tag = "25")]
    metadata: Option<OrderedMetadata>,
}

impl ClusterMetadata {
    fn new(policy: &Effective) -> Self {
        let failback = policy.locality.failback;
        let milliseconds = |duration: std::time::Duration| {
            // Exact up to 2^53 ms; nothing in a policy is as long.
            #[expect(clippy::cast_precision_loss, reason = "see above")]
            let value = duration.as_millis() as f64;
            Value { kind: Some(ValueKind::NumberValue(value)) }
        };
        let mut fields = BTreeMap::from([
            ("failbackRampMs".to_owned(), milliseconds(failback.ramp)),
            ("failbackHoldDownMs".to_owned(), milliseconds(failback.hold_down)),
        ]);
        if let Some(detection) = policy.outlier_detection {
            let whole = Value { kind: Some(ValueKind::BoolValue(detection.eject_whole_locality)) };
            fields.insert("ejectWholeLocality".to_owned(), whole);
        }
        Self { metadata: Some(OrderedMetadata::new(METADATA_FILTER, fields)) }
    }
}
