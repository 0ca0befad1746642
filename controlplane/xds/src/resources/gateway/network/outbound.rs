//! The first hop: from this cluster's clients and probes to the gateways of other networks.

use std::net::SocketAddr;
use std::time::Duration;

use envoy_types::pb::envoy::config::cluster::v3::circuit_breakers::Thresholds;
use envoy_types::pb::envoy::config::cluster::v3::cluster::{
    ClusterDiscoveryType, CommonLbConfig, DiscoveryType, DnsLookupFamily, LbPolicy,
};
use envoy_types::pb::envoy::config::cluster::v3::{CircuitBreakers, Cluster};
use envoy_types::pb::envoy::config::core::v3::header_value_option::HeaderAppendAction;
use envoy_types::pb::envoy::config::core::v3::health_check::{HealthChecker, HttpHealthCheck};
use envoy_types::pb::envoy::config::core::v3::socket_address::PortSpecifier;
use envoy_types::pb::envoy::config::core::v3::{
    Address, HeaderValue, HeaderValueOption, HealthCheck, Http2ProtocolOptions, KeepaliveSettings, SocketAddress,
    address,
};
use envoy_types::pb::envoy::config::endpoint::v3::lb_endpoint::HostIdentifier;
use envoy_types::pb::envoy::config::endpoint::v3::{ClusterLoadAssignment, Endpoint, LbEndpoint, LocalityLbEndpoints};
use envoy_types::pb::envoy::config::listener::v3::listener::DrainType;
use envoy_types::pb::envoy::config::listener::v3::{FilterChain, FilterChainMatch, Listener};
use envoy_types::pb::envoy::config::route::v3::route::Action;
use envoy_types::pb::envoy::config::route::v3::route_action::ClusterSpecifier;
use envoy_types::pb::envoy::config::route::v3::route_match::PathSpecifier;
use envoy_types::pb::envoy::config::route::v3::{RetryPolicy, Route, RouteConfiguration, RouteMatch};
use envoy_types::pb::envoy::extensions::filters::http::health_check::v3::HealthCheck as HealthFilter;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::http_connection_manager::RouteSpecifier;
use envoy_types::pb::envoy::extensions::filters::network::tcp_proxy::v3::{TcpProxy, tcp_proxy};
use envoy_types::pb::envoy::extensions::upstreams::http::v3::http_protocol_options::explicit_http_config::ProtocolConfig;
use envoy_types::pb::envoy::r#type::v3::{CodecClientType, Percent};
use envoy_types::util::pack_any;
use portolan_core::networks::Destination;
use portolan_topology::address::HostPort;
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Cluster as Peer;

use super::{DESTINATION, PREFIX, PROBE, PROTOCOL, READY_PATH, http, mtls, probe_path};
use crate::resources::class::ClientClass::Envoy;
use crate::resources::cluster::{protocol_options, u32_value};
use crate::resources::gateway::GatewayResources;
use crate::resources::gateway::listener::tls_inspector;
use crate::resources::matching::exact_header;
use crate::resources::route::{configuration, duration, every_request, forwarding};
use crate::resources::{Kind, retry};

/// How often another gateway is checked, and how long it may take to answer or to complete a handshake. Health checks
/// choose among several addresses. Pings find a silent Envoy behind the one address of a load balancer.
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);
/// The attempts to connect, before a call fails.
const ATTEMPTS: u32 = 4;

fn peer_name(cluster: &ClusterName) -> String {
    format!("{PREFIX}peers/{cluster}")
}

/// Adds the listener of one destination.
pub(super) fn add(resources: &mut GatewayResources, at: SocketAddr, Destination { cluster, port }: &Destination) {
    let (name, port) = (format!("{PREFIX}outbound/{}", at.port()), port.to_string());
    // Envoy would otherwise refuse the listener while the peer's cluster is warming.
    let routes =
        RouteConfiguration { validate_clusters: http::FALSE, ..configuration("outbound", vec![route(cluster, &port)]) };
    let requests = http::chain(http::manager("outbound", RouteSpecifier::RouteConfig(routes), Vec::new()));
    let tunnel = TcpProxy {
        stat_prefix: "outbound".to_owned(),
        cluster_specifier: Some(tcp_proxy::ClusterSpecifier::Cluster(peer_name(cluster))),
        max_connect_attempts: u32_value(ATTEMPTS),
        tunneling_config: Some(tcp_proxy::TunnelingConfig {
            headers_to_add: vec![header(DESTINATION, &port)],
            hostname: port,
            ..Default::default()
        }),
        ..TcpProxy::default()
    };
    let tunnel = FilterChain {
        filter_chain_match: Some(FilterChainMatch { transport_protocol: "tls".to_owned(), ..Default::default() }),
        ..http::chain_of("envoy.filters.network.tcp_proxy", pack_any(tunnel))
    };
    let listener = Listener {
        listener_filters: vec![tls_inspector()],
        // A client may open an HTTP/1.1 connection long before it uses it.
        continue_on_listener_filters_timeout: true,
        // One socket, instead of one for each worker.
        enable_reuse_port: http::FALSE,
        // Clients leave a draining Envoy when their endpoints change. Until then they would only reconnect to it.
        drain_type: DrainType::ModifyOnly.into(),
        ..http::listener(&name, "outbound", at, vec![requests, tunnel])
    };
    resources.add(Kind::Lds, &name, &listener);
}

/// Adds the listener for probes.
pub(super) fn add_health(resources: &mut GatewayResources, at: SocketAddr, peers: &[ClusterName]) {
    let name = format!("{PREFIX}health");
    let ready = HealthFilter {
        pass_through_mode: http::FALSE,
        headers: vec![exact_header(":path", READY_PATH)],
        ..Default::default()
    };
    let manager = http::manager("health", http::rds(&name), vec![http::filter("health_check", pack_any(ready))]);
    resources.add(Kind::Lds, &name, &http::listener(&name, "health", at, vec![http::chain(manager)]));
    let probe = |peer| Route {
        r#match: Some(RouteMatch { path_specifier: Some(PathSpecifier::Path(probe_path(peer))), ..Default::default() }),
        ..route(peer, PROBE)
    };
    resources.add(Kind::Rds, &name, &configuration(&name, peers.iter().map(probe).collect()));
}

fn route(peer: &ClusterName, destination: &str) -> Route {
    let retries = retry::policy(None, Envoy).map(|it| RetryPolicy {
        num_retries: u32_value(ATTEMPTS - 1),
        retry_priority: None,
        ..it
    });
    Route {
        request_headers_to_add: vec![header(DESTINATION, destination), header(PROTOCOL, "%PROTOCOL%")],
        ..every_request(Action::Route(forwarding(ClusterSpecifier::Cluster(peer_name(peer)), None, retries, Envoy)))
    }
}

/// Replaces whatever the client sent.
fn header(key: &str, value: &str) -> HeaderValueOption {
    HeaderValueOption {
        header: Some(HeaderValue { key: key.to_owned(), value: value.to_owned(), ..HeaderValue::default() }),
        append_action: HeaderAppendAction::OverwriteIfExistsOrAdd.into(),
        ..HeaderValueOption::default()
    }
}

/// Adds the cluster of the gateways of `peer`.
pub(super) fn add_peer(resources: &mut GatewayResources, trust_domain: &str, peer: &Peer) {
    let name = peer_name(&peer.name);
    let addresses = Vec::from_iter(peer.gateways.iter().filter_map(|it| HostPort::parse(it, None).ok()));
    let has_names = addresses.iter().any(|it| it.host.parse::<std::net::IpAddr>().is_err());
    let endpoints =
        LocalityLbEndpoints { lb_endpoints: addresses.into_iter().map(endpoint).collect(), ..Default::default() };
    let pings = KeepaliveSettings {
        interval: Some(duration(INTERVAL)),
        timeout: Some(duration(TIMEOUT)),
        ..Default::default()
    };
    let http2 = Http2ProtocolOptions { connection_keepalive: Some(pings), ..http::http2_options() };
    // Each client has its own limits. One here would let a slow service block the others.
    let none = u32_value(u32::MAX);
    let limits = Thresholds {
        max_connections: none,
        max_pending_requests: none,
        max_requests: none,
        max_retries: none,
        ..Default::default()
    };
    let cluster = Cluster {
        name: name.clone(),
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(
            if has_names { DiscoveryType::StrictDns } else { DiscoveryType::Static }.into(),
        )),
        dns_lookup_family: DnsLookupFamily::V4Preferred.into(),
        load_assignment: Some(ClusterLoadAssignment {
            cluster_name: name.clone(),
            endpoints: vec![endpoints],
            ..Default::default()
        }),
        connect_timeout: Some(duration(TIMEOUT)),
        lb_policy: LbPolicy::LeastRequest.into(),
        common_lb_config: Some(CommonLbConfig {
            // Unhealthy addresses are used only if all are.
            healthy_panic_threshold: Some(Percent { value: 1.0 }),
            update_merge_window: Some(duration(Duration::ZERO)),
            ..CommonLbConfig::default()
        }),
        health_checks: vec![health_check()],
        ignore_health_on_host_removal: true,
        circuit_breakers: Some(CircuitBreakers { thresholds: vec![limits], ..CircuitBreakers::default() }),
        typed_extension_protocol_options: protocol_options(ProtocolConfig::Http2ProtocolOptions(http2)),
        transport_socket: Some(mtls::client(trust_domain, peer)),
        ..Cluster::default()
    };
    resources.add(Kind::Cds, &name, &cluster);
    resources.clusters.insert(name.into());
}

fn endpoint(HostPort { host, port }: HostPort) -> LbEndpoint {
    let socket = SocketAddress {
        address: host,
        port_specifier: Some(PortSpecifier::PortValue(port.into())),
        ..Default::default()
    };
    let address = Some(Address { address: Some(address::Address::SocketAddress(socket)) });
    LbEndpoint {
        host_identifier: Some(HostIdentifier::Endpoint(Endpoint { address, ..Endpoint::default() })),
        ..Default::default()
    }
}

fn health_check() -> HealthCheck {
    let request = HttpHealthCheck {
        host: PROBE.to_owned(),
        path: "/".to_owned(),
        request_headers_to_add: vec![header(DESTINATION, PROBE)],
        codec_client_type: CodecClientType::Http2.into(),
        ..HttpHealthCheck::default()
    };
    HealthCheck {
        interval: Some(duration(INTERVAL)),
        no_traffic_interval: Some(duration(INTERVAL)),
        timeout: Some(duration(TIMEOUT)),
        healthy_threshold: u32_value(2),
        unhealthy_threshold: u32_value(1),
        health_checker: Some(HealthChecker::HttpHealthCheck(request)),
        ..HealthCheck::default()
    }
}
