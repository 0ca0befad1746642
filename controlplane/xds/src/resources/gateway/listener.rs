//! The Listener of a port.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use envoy_types::pb::envoy::config::core::v3::{Http1ProtocolOptions, TransportSocket};
use envoy_types::pb::envoy::config::listener::v3::filter::ConfigType;
use envoy_types::pb::envoy::config::listener::v3::listener_filter::ConfigType as ListenerFilterConfig;
use envoy_types::pb::envoy::config::listener::v3::{
    AdditionalAddress, Filter, FilterChain, FilterChainMatch, Listener, ListenerFilter,
};
use envoy_types::pb::envoy::extensions::filters::listener::tls_inspector::v3::TlsInspector;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::http_connection_manager::{
    RouteSpecifier, UpgradeConfig,
};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{HttpConnectionManager, Rds};
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::{
    CommonTlsContext, DownstreamTlsContext, SdsSecretConfig,
};
use envoy_types::pb::envoy::r#type::matcher::v3::StringMatcher;
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use envoy_types::pb::google::protobuf::BoolValue;
use envoy_types::util::pack_any;
use portolan_core::gateway::hostname::Hostname;
use portolan_core::gateway::options::Options;
use portolan_core::gateway::plan::{PortPlan, TlsSite};

use super::super::listener::{manager, over_ads};
use super::super::server::{MANAGER, socket_address};
use super::super::shard;
use super::{secret_name, tls, tls_routes_name};

/// The Listener `name`.
pub(super) fn listener(name: &str, options: &Options, port: u16, served: &PortPlan) -> Listener {
    let at = |address: &IpAddr| Some(socket_address(SocketAddr::new(*address, port)));
    let (first, others) = options.addresses.split_first().unwrap_or((&IpAddr::V4(Ipv4Addr::UNSPECIFIED), &[]));
    let (filter_chains, listener_filters) = match served {
        PortPlan::Http(_) => (vec![chain(name, options, None)], Vec::new()),
        PortPlan::Https(sites) => {
            (sites.iter().map(|site| tls_chain(name, options, site)).collect(), vec![tls_inspector()])
        }
    };
    Listener {
        name: name.to_owned(),
        address: at(first),
        additional_addresses: others
            .iter()
            .map(|it| AdditionalAddress { address: at(it), ..Default::default() })
            .collect(),
        filter_chains,
        listener_filters,
        ..Listener::default()
    }
}

fn chain(routes: &str, options: &Options, transport_socket: Option<TransportSocket>) -> FilterChain {
    let rds = Rds { config_source: Some(over_ads()), route_config_name: routes.to_owned() };
    let yes = Some(BoolValue { value: true });
    let mut manager = manager(routes, RouteSpecifier::Rds(rds));
    // The router must be the last filter.
    manager.http_filters.insert(0, shard::filter());
    let manager = HttpConnectionManager {
        // Take the client address from the connection, or from a header that a trusted proxy has set.
        use_remote_address: yes,
        // A path is matched as the backend will read it.
        normalize_path: yes,
        merge_slashes: !options.keeps_slashes,
        xff_num_trusted_hops: options.trusted_proxies,
        http_protocol_options: Some(http1_options()),
        upgrade_configs: vec![UpgradeConfig { upgrade_type: "websocket".to_owned(), ..UpgradeConfig::default() }],
        ..manager
    };
    let filter = Filter { name: MANAGER.to_owned(), config_type: Some(ConfigType::TypedConfig(pack_any(manager))) };
    FilterChain { name: routes.to_owned(), filters: vec![filter], transport_socket, ..FilterChain::default() }
}

/// Some Java clients offer an upgrade to TLS with ordinary requests, which Envoy would refuse with 403.
pub(super) fn http1_options() -> Http1ProtocolOptions {
    let tls = StringMatcher { match_pattern: Some(MatchPattern::Prefix("TLS/".to_owned())), ignore_case: true };
    Http1ProtocolOptions { ignore_http_11_upgrade: vec![tls], ..Http1ProtocolOptions::default() }
}

fn tls_chain(listener: &str, options: &Options, site: &TlsSite) -> FilterChain {
    let secret = |secret| SdsSecretConfig { name: secret_name(secret), sds_config: Some(over_ads()) };
    let context = DownstreamTlsContext {
        common_tls_context: Some(CommonTlsContext {
            tls_certificate_sds_secret_configs: site.certificates.iter().map(secret).collect(),
            alpn_protocols: vec!["h2".to_owned(), "http/1.1".to_owned()],
            ..CommonTlsContext::default()
        }),
        ..DownstreamTlsContext::default()
    };
    let server_names = match &site.hostname {
        Hostname::Any => Vec::new(),
        name => vec![name.to_string()],
    };
    FilterChain {
        filter_chain_match: Some(FilterChainMatch {
            server_names,
            transport_protocol: "tls".to_owned(),
            ..FilterChainMatch::default()
        }),
        ..chain(&tls_routes_name(listener, &site.listener), options, Some(tls::socket(pack_any(context))))
    }
}

/// Reads the SNI name before the TLS handshake.
pub(super) fn tls_inspector() -> ListenerFilter {
    ListenerFilter {
        name: "envoy.filters.listener.tls_inspector".to_owned(),
        config_type: Some(ListenerFilterConfig::TypedConfig(pack_any(TlsInspector::default()))),
        ..ListenerFilter::default()
    }
}
