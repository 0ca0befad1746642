//! The first hop: from this cluster's clients and probes to the gateways of other networks.

use std::net::SocketAddr;
use std::time::Duration;

use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use envoy_types::pb::envoy::config::cluster::v3::cluster::{
    ClusterDiscoveryType, CommonLbConfig, DiscoveryType, DnsLookupFamily, LbPolicy,
};
use envoy_types::pb::envoy::config::core::v3::header_value_option::HeaderAppendAction;
use envoy_types::pb::envoy::config::core::v3::health_check::{HealthChecker, HttpHealthCheck};
use envoy_types::pb::envoy::config::core::v3::socket_address::PortSpecifier;
use envoy_types::pb::envoy::config::core::v3::{
    Address, HeaderValue, HeaderValueOption, HealthCheck, Metadata, SocketAddress, address,
};
use envoy_types::pb::envoy::config::endpoint::v3::lb_endpoint::HostIdentifier;
use envoy_types::pb::envoy::config::endpoint::v3::{ClusterLoadAssignment, Endpoint, LbEndpoint, LocalityLbEndpoints};
use envoy_types::pb::envoy::config::listener::v3::listener::DrainType;
use envoy_types::pb::envoy::config::listener::v3::{FilterChain, FilterChainMatch, Listener};
use envoy_types::pb::envoy::config::route::v3::route::Action;
use envoy_types::pb::envoy::config::route::v3::route_action::ClusterSpecifier;
use envoy_types::pb::envoy::config::route::v3::route_match::PathSpecifier;
use envoy_types::pb::envoy::config::route::v3::{RetryPolicy, Route, RouteAction, RouteConfiguration, RouteMatch};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::http_connection_manager::RouteSpecifier;
use envoy_types::pb::envoy::extensions::filters::network::tcp_proxy::v3::{TcpProxy, tcp_proxy};
use envoy_types::pb::envoy::extensions::upstreams::http::v3::http_protocol_options::explicit_http_config::ProtocolConfig;
use envoy_types::pb::envoy::r#type::v3::{CodecClientType, Percent};
use envoy_types::pb::google::protobuf::value::Kind::NumberValue;
use envoy_types::pb::google::protobuf::{Struct, Value};
use envoy_types::util::pack_any;
use portolan_core::networks::Destination;
use portolan_topology::address::HostPort;
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Cluster as Peer;

use super::profile::{self, Party};
use super::{ADMIN_CLUSTER, DESTINATION, DRAINING, PREFIX, PROBE, PROTOCOL, READY_PATH, http, mtls, probe_path};
use crate::resources::class::ClientClass::Envoy;
use crate::resources::cluster::{protocol_options, u32_value};
use crate::resources::gateway::GatewayResources;
use crate::resources::gateway::listener::tls_inspector;
use crate::resources::matching::exact_header;
use crate::resources::route::{configuration, duration, every_request, forwarding};
use crate::resources::{Kind, retry};

/// How often another gateway is checked, and how long it may take to answer or to complete a handshake. An address
/// that fails gets no new calls, and keeps its open ones.
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);
/// The attempts to connect, before a call fails.
const ATTEMPTS: u32 = 4;
/// A probe that an open connection does not answer in this time gets the status 504.
const STALL: Duration = Duration::from_millis(900);
/// How long a client may be silent before its connection is tunneled, as protocols need in which the server speaks first.
const FIRST_BYTES: Duration = Duration::from_secs(1);

fn peer_name(cluster: &ClusterName) -> String {
    format!("{PREFIX}peers/{cluster}")
}

/// A listener's name says what its port leads to, so an Envoy reminds a control plane that has lost its disks.
fn listener_name(number: u16, destination: &Destination) -> String {
    format!("{PREFIX}outbound/{number}/{destination}")
}

/// The inverse of [`listener_name`].
pub(crate) fn assignment(listener: &str) -> Option<(u16, Destination)> {
    let (number, destination) = listener.strip_prefix(PREFIX)?.strip_prefix("outbound/")?.split_once('/')?;
    Some((number.parse().ok()?, Destination::parse(destination)?))
}

/// Adds the listener of one destination.
pub(super) fn add(resources: &mut GatewayResources, at: SocketAddr, destination: &Destination) {
    let (name, cluster, port) = (listener_name(at.port(), destination), &destination.cluster, destination.header());
    // Envoy would otherwise refuse the listener while the peer's cluster is warming.
    let routes =
        RouteConfiguration { validate_clusters: http::FALSE, ..configuration("outbound", vec![route(cluster, &port)]) };
    let is_http = FilterChainMatch {
        transport_protocol: "raw_buffer".to_owned(),
        application_protocols: ["http/1.0", "http/1.1", "h2c"].map(str::to_owned).into(),
        ..FilterChainMatch::default()
    };
    let manager = http::manager("outbound", Party::Caller, RouteSpecifier::RouteConfig(routes), Vec::new());
    let requests = FilterChain { filter_chain_match: Some(is_http), ..http::chain(manager) };
    let tunnel = TcpProxy {
        stat_prefix: "outbound".to_owned(),
        cluster_specifier: Some(tcp_proxy::ClusterSpecifier::Cluster(peer_name(cluster))),
        max_connect_attempts: u32_value(ATTEMPTS),
        idle_timeout: Some(duration(Duration::ZERO)),
        tunneling_config: Some(tcp_proxy::TunnelingConfig {
            headers_to_add: vec![header(DESTINATION, &port)],
            hostname: destination.port.to_string(),
            ..Default::default()
        }),
        ..TcpProxy::default()
    };
    let listener = Listener {
        default_filter_chain: Some(http::chain_of("envoy.filters.network.tcp_proxy", pack_any(tunnel))),
        listener_filters: vec![tls_inspector(), http::inspector()],
        listener_filters_timeout: Some(duration(FIRST_BYTES)),
        continue_on_listener_filters_timeout: true,
        // One socket, instead of one for each worker.
        enable_reuse_port: http::FALSE,
        // Clients leave a draining Envoy when their endpoints change. Until then they would only reconnect to it.
        drain_type: DrainType::ModifyOnly.into(),
        ..http::listener(&name, "outbound", at, vec![requests])
    };
    resources.add(Kind::Lds, &name, &listener);
}

/// Adds the listener for probes and metrics.
pub(super) fn add_health(resources: &mut GatewayResources, at: SocketAddr, peers: &[ClusterName]) {
    let name = format!("{PREFIX}health");
    let ready = http::readiness(vec![exact_header(":path", READY_PATH)]);
    let manager = http::manager("health", Party::Caller, http::rds(&name), vec![ready]);
    resources.add(Kind::Lds, &name, &http::listener(&name, "health", at, vec![http::chain(manager)]));
    let at_path = |path| RouteMatch { path_specifier: Some(PathSpecifier::Path(path)), ..RouteMatch::default() };
    let probe = |peer| {
        let mut probe = Route { r#match: Some(at_path(probe_path(peer))), ..route(peer, PROBE) };
        if let Some(Action::Route(RouteAction { retry_policy: Some(retries), .. })) = &mut probe.action {
            retries.per_try_timeout = Some(duration(STALL));
        }
        probe
    };
    let to_admin = RouteAction {
        prefix_rewrite: "/stats/prometheus?usedonly&".to_owned(),
        ..forwarding(ClusterSpecifier::Cluster(ADMIN_CLUSTER.to_owned()), None, None, Envoy)
    };
    let metrics = Route { r#match: Some(at_path("/metrics".to_owned())), ..every_request(Action::Route(to_admin)) };
    resources.add(Kind::Rds, &name, &configuration(&name, peers.iter().map(probe).chain([metrics]).collect()));
}

fn route(peer: &ClusterName, destination: &str) -> Route {
    let retries = retry::policy(None, Envoy).map(|it| RetryPolicy {
        num_retries: u32_value(ATTEMPTS - 1),
        retry_priority: None,
        ..it
    });
    Route {
        request_headers_to_add: vec![header(DESTINATION, destination), header(PROTOCOL, "%PROTOCOL%")],
        response_headers_to_remove: vec![DRAINING.to_owned()],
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

/// Adds the cluster of the gateways of `peer`. Whenever `stalls` changes, Envoy opens new connections for new calls, and
/// leaves open calls on the old ones. Health checks cannot see a silent Envoy behind the one address of a load balancer.
pub(super) fn add_peer(
    resources: &mut GatewayResources,
    trust_domain: &str,
    own: &ClusterName,
    peer: &Peer,
    stalls: u32,
) {
    let name = peer_name(&peer.name);
    let addresses = Vec::from_iter(peer.gateways.iter().filter_map(|it| HostPort::parse(it, None).ok()));
    let has_names = addresses.iter().any(|it| it.host.parse::<std::net::IpAddr>().is_err());
    let endpoints =
        LocalityLbEndpoints { lb_endpoints: addresses.into_iter().map(endpoint).collect(), ..Default::default() };
    let stalls = Struct { fields: [("stalls".to_owned(), Value { kind: Some(NumberValue(stalls.into())) })].into() };
    let http2 = ProtocolConfig::Http2ProtocolOptions(profile::http2(Party::Gateway));
    let cluster = Cluster {
        name: name.clone(),
        alt_stat_name: profile::stat_name(&name),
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
        circuit_breakers: Some(profile::no_limits()),
        metadata: Some(Metadata {
            filter_metadata: [("portolan.dev".to_owned(), stalls)].into(),
            ..Metadata::default()
        }),
        typed_extension_protocol_options: protocol_options(http2, Some(profile::responses())),
        transport_socket: Some(mtls::client(trust_domain, own, peer)),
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
        path: READY_PATH.to_owned(),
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
