//! The limits and timeouts of a network gateway's Envoy.
//!
//! Envoy's defaults protect a public edge. Here many callers share each connection, so a guard that closes one lets a
//! single caller end the calls of all others. The guards that only a bootstrap can lift are in [`RUNTIME`].

use std::time::Duration;

use envoy_types::pb::envoy::config::cluster::v3::circuit_breakers::Thresholds;
use envoy_types::pb::envoy::config::cluster::v3::{
    CircuitBreakers, Cluster, OutlierDetection, UpstreamConnectionOptions,
};
use envoy_types::pb::envoy::config::core::v3::http1_protocol_options::{HeaderKeyFormat, header_key_format};
use envoy_types::pb::envoy::config::core::v3::{
    BindConfig, Http1ProtocolOptions, Http2ProtocolOptions, HttpProtocolOptions, KeepaliveSettings, SocketOption,
    TcpKeepalive, TypedExtensionConfig, socket_option,
};
use envoy_types::pb::envoy::extensions::http::header_formatters::preserve_case::v3::PreserveCaseFormatterConfig;
use envoy_types::pb::envoy::extensions::upstreams::http::v3::http_protocol_options::explicit_http_config::ProtocolConfig;
use envoy_types::pb::google::protobuf::{BoolValue, UInt64Value};
use envoy_types::util::pack_any;
use portolan_core::catalog::model::ServedService;
use portolan_core::catalog::served::NameScope;
use portolan_core::networks::Platform;
use prost::Message;

use crate::resources::class::ClientClass::Envoy;
use crate::resources::cluster::{protocol_options, u32_value};
use crate::resources::gateway::listener;
use crate::resources::name::ResourceName;
use crate::resources::route::duration;
use crate::resources::{Encoded, balancing, outliers};

/// Runtime settings for the bootstrap. Envoy closes a connection on which half of 500 calls are cancelled early, as the
/// callers of one slow service do.
pub const RUNTIME: [(&str, u32); 1] = [("overload.premature_reset_total_stream_count", 2_000_000_000)];

/// The size and number of headers. A larger HTTP/2 header closes the connection that it arrives on, so they are far above
/// what servers and clients accept by default.
pub(super) const HEADERS_KB: u32 = 1 << 10;
const HEADERS: u32 = 10_000;
/// The streams on a connection that callers share. Envoy opens another for more.
const SHARED_STREAMS: u32 = 1 << 10;
/// The largest value of an HTTP/2 setting.
const MAX_SETTING: u32 = i32::MAX as u32;
/// Bounds the memory of a peer that never reads. Envoy's defaults are reached when a thousand calls end at once.
const QUEUED_FRAMES: u32 = 1 << 20;
/// How long a ping may go unanswered, as in gRPC. It outlasts packet loss and the queue of a slow link.
const PING_TIMEOUT: Duration = Duration::from_secs(20);
const GATEWAY_PINGS: Duration = Duration::from_secs(5);
/// As a gRPC server pings its clients.
const CALLER_PINGS: Duration = Duration::from_secs(2 * 3600);
/// A caller's pings end at the gateway, and gRPC servers refuse frequent ones. So TCP finds a silent pod, within this time.
const SILENT_POD: Duration = Duration::from_secs(10);
/// A pod is in the gateway's cluster. If it does not accept in this time, another can still meet the call's deadline.
const POD_CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Below the keep-alive time of common HTTP/1.1 servers, so that no request meets a connection that is being closed.
const HTTP1_IDLE: Duration = Duration::from_secs(1);
/// One caller's calls can make every pod look bad, and the others still need some.
const MAX_EJECTION_PERCENT: u32 = 50;

/// The other end of an HTTP/2 connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Party {
    Caller,
    Gateway,
    Pod,
}

pub(super) fn http2(party: Party) -> Http2ProtocolOptions {
    let (streams, pings) = match party {
        Party::Caller => (MAX_SETTING, Some(CALLER_PINGS)),
        Party::Gateway => (SHARED_STREAMS, Some(GATEWAY_PINGS)),
        Party::Pod => (SHARED_STREAMS, None),
    };
    let any_number = Some(UInt64Value { value: u32::MAX.into() });
    Http2ProtocolOptions {
        allow_connect: party != Party::Pod,
        max_concurrent_streams: u32_value(streams),
        // The connection's window exceeds the sum of its streams', so calls that are not read cannot block the others.
        initial_stream_window_size: u32_value(1 << 20),
        initial_connection_window_size: u32_value(MAX_SETTING),
        override_stream_error_on_invalid_http_message: Some(BoolValue { value: true }),
        max_outbound_frames: u32_value(QUEUED_FRAMES),
        max_outbound_control_frames: u32_value(QUEUED_FRAMES),
        max_header_field_size_kb: u32_value(256),
        stream_reset_burst: any_number,
        stream_reset_rate: any_number,
        connection_keepalive: pings.map(|interval| KeepaliveSettings {
            interval: Some(duration(interval)),
            timeout: Some(duration(PING_TIMEOUT)),
            ..KeepaliveSettings::default()
        }),
        ..Http2ProtocolOptions::default()
    }
}

/// Accepts HTTP/1.0, and keeps trailers and the case of header names.
pub(super) fn http1() -> Http1ProtocolOptions {
    let formatter = TypedExtensionConfig {
        name: "preserve_case".to_owned(),
        typed_config: Some(pack_any(PreserveCaseFormatterConfig::default())),
    };
    let header_format = Some(header_key_format::HeaderFormat::StatefulFormatter(formatter));
    Http1ProtocolOptions {
        accept_http_10: true,
        // For a request without a host.
        default_host_for_http_10: "unknown".to_owned(),
        enable_trailers: true,
        header_key_format: Some(HeaderKeyFormat { header_format }),
        ..listener::http1_options()
    }
}

pub(super) fn requests() -> HttpProtocolOptions {
    HttpProtocolOptions { max_headers_count: u32_value(HEADERS), ..HttpProtocolOptions::default() }
}

pub(super) fn responses() -> HttpProtocolOptions {
    HttpProtocolOptions { max_response_headers_kb: u32_value(HEADERS_KB), ..requests() }
}

/// Each client has its own limits. One here would apply to their sum.
pub(super) fn no_limits() -> CircuitBreakers {
    let none = u32_value(u32::MAX);
    let limits = Thresholds {
        max_connections: none,
        max_pending_requests: none,
        max_requests: none,
        max_retries: none,
        ..Thresholds::default()
    };
    CircuitBreakers { thresholds: vec![limits], ..CircuitBreakers::default() }
}

/// Envoy would end the name of a cluster in its metrics at the first dot.
pub(super) fn stat_name(cluster: &str) -> String {
    cluster.replace('.', "_")
}

/// Adapts the Cluster that an Envoy sidecar gets for `name`.
pub(crate) fn cluster(sidecar: &Encoded, name: &ResourceName, service: &ServedService, platform: Platform) -> Encoded {
    // The metadata is for the Rust client, and would encode differently each time.
    let mut cluster = Cluster { metadata: None, ..Cluster::decode(sidecar.bytes().clone()).unwrap_or_default() };
    cluster.alt_stat_name = stat_name(&cluster.name);
    let (protocol, idle) = if name.http1 {
        (ProtocolConfig::HttpProtocolOptions(http1()), Some(duration(HTTP1_IDLE)))
    } else {
        (ProtocolConfig::Http2ProtocolOptions(http2(Party::Pod)), None)
    };
    cluster.typed_extension_protocol_options =
        protocol_options(protocol, Some(HttpProtocolOptions { idle_timeout: idle, ..responses() }));
    let half = SILENT_POD.as_secs() as u32 / 2;
    let probes = TcpKeepalive {
        keepalive_time: u32_value(half),
        keepalive_interval: u32_value(1),
        keepalive_probes: u32_value(half),
    };
    cluster.upstream_connection_options =
        Some(UpstreamConnectionOptions { tcp_keepalive: Some(probes), ..UpstreamConnectionOptions::default() });
    // It also expires while a server does not read, which only an HTTP/2 server always does.
    cluster.upstream_bind_config = (platform == Platform::Linux && !name.http1).then(user_timeout);
    if name.scope == NameScope::Cluster {
        let policy = &service.policy;
        cluster.circuit_breakers = Some(no_limits());
        cluster.connect_timeout = Some(duration(policy.connection.connect_timeout.min(POD_CONNECT_TIMEOUT)));
        // A bound on the sum of all callers' load would move a key to a second pod.
        cluster.load_balancing_policy = balancing::with_bound(Envoy, policy, service.is_sharded(), None).1;
        if policy.outlier_detection.is_none() {
            cluster.outlier_detection = Some(OutlierDetection {
                max_ejection_percent: u32_value(MAX_EJECTION_PERCENT),
                ..outliers::envoy_default()
            });
        }
    }
    Encoded::cluster(sidecar.name().clone(), sidecar.assignment().clone(), &cluster.encode_to_vec())
}

/// Linux's `TCP_USER_TIMEOUT`. Keepalive does not apply while data is unacknowledged.
fn user_timeout() -> BindConfig {
    let milliseconds = Some(socket_option::Value::IntValue(SILENT_POD.as_millis() as i64));
    let option = SocketOption { level: 6, name: 18, value: milliseconds, ..SocketOption::default() };
    BindConfig { socket_options: vec![option], ..BindConfig::default() }
}
