//! The parts that a network gateway's listeners and routes share.

use std::net::SocketAddr;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::Http2ProtocolOptions;
use envoy_types::pb::envoy::config::core::v3::data_source::Specifier;
use envoy_types::pb::envoy::config::listener::v3::{Filter, FilterChain, Listener, filter};
use envoy_types::pb::envoy::config::route::v3::route::Action;
use envoy_types::pb::envoy::config::route::v3::{DirectResponseAction, Route, VirtualHost};
use envoy_types::pb::envoy::extensions::filters::http::router::v3::Router;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::http_connection_manager::{
    RouteSpecifier, ServerHeaderTransformation, UpgradeConfig,
};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{
    HttpConnectionManager, HttpFilter, Rds, http_filter,
};
use envoy_types::pb::google::protobuf::{Any, BoolValue};
use envoy_types::util::pack_any;

use crate::resources::cluster::u32_value;
use crate::resources::gateway::listener::http1_options;
use crate::resources::gateway::tls;
use crate::resources::listener::over_ads;
use crate::resources::route::{duration, every_request};
use crate::resources::server::{MANAGER, socket_address};

pub(super) const FALSE: Option<BoolValue> = Some(BoolValue { value: false });

/// Listeners with the same `role` share their statistics.
pub(super) fn listener(name: &str, role: &str, address: SocketAddr, filter_chains: Vec<FilterChain>) -> Listener {
    let (name, stat_prefix) = (name.to_owned(), role.to_owned());
    Listener { name, stat_prefix, address: Some(socket_address(address)), filter_chains, ..Listener::default() }
}

/// A connection manager that changes requests as little as it can, and lets streams be idle, as a direct connection does.
pub(super) fn manager(role: &str, routes: RouteSpecifier, mut http_filters: Vec<HttpFilter>) -> HttpConnectionManager {
    let router = Router { suppress_envoy_headers: true, dynamic_stats: FALSE, ..Router::default() };
    http_filters.push(filter("router", pack_any(router)));
    HttpConnectionManager {
        stat_prefix: role.to_owned(),
        route_specifier: Some(routes),
        http_filters,
        generate_request_id: FALSE,
        server_header_transformation: ServerHeaderTransformation::PassThrough.into(),
        stream_idle_timeout: Some(duration(Duration::ZERO)),
        request_headers_timeout: Some(duration(Duration::from_secs(60))),
        http_protocol_options: Some(http1_options()),
        http2_protocol_options: Some(http2_options()),
        upgrade_configs: vec![UpgradeConfig { upgrade_type: "websocket".to_owned(), ..UpgradeConfig::default() }],
        ..HttpConnectionManager::default()
    }
}

/// All services share the connections between gateways. Their window is the sum of all streams' windows, so that calls
/// that are not read cannot block the others.
pub(super) fn http2_options() -> Http2ProtocolOptions {
    Http2ProtocolOptions {
        allow_connect: true,
        max_concurrent_streams: u32_value(1 << 10),
        initial_stream_window_size: u32_value(1 << 20),
        initial_connection_window_size: u32_value(1 << 30),
        override_stream_error_on_invalid_http_message: Some(BoolValue { value: true }),
        ..Http2ProtocolOptions::default()
    }
}

pub(super) fn filter(name: &str, config: Any) -> HttpFilter {
    let config_type = Some(http_filter::ConfigType::TypedConfig(config));
    HttpFilter { name: format!("envoy.filters.http.{name}"), config_type, ..HttpFilter::default() }
}

pub(super) fn rds(name: &str) -> RouteSpecifier {
    RouteSpecifier::Rds(Rds { config_source: Some(over_ads()), route_config_name: name.to_owned() })
}

pub(super) fn chain(manager: HttpConnectionManager) -> FilterChain {
    chain_of(MANAGER, pack_any(manager))
}

pub(super) fn chain_of(name: &str, config: Any) -> FilterChain {
    let filter = Filter { name: name.to_owned(), config_type: Some(filter::ConfigType::TypedConfig(config)) };
    FilterChain { filters: vec![filter], ..FilterChain::default() }
}

pub(super) fn host(domains: Vec<String>, routes: Vec<Route>) -> VirtualHost {
    VirtualHost { name: domains[0].clone(), domains, routes, ..VirtualHost::default() }
}

/// A virtual host that the gateway answers itself. gRPC clients get `text` as the status message.
pub(super) fn answered(domain: &str, status: u32, text: &str) -> VirtualHost {
    let body = tls::source(Specifier::InlineString(text.to_owned()));
    let answer = Action::DirectResponse(DirectResponseAction { status, body, ..DirectResponseAction::default() });
    host(vec![domain.to_owned()], vec![every_request(answer)])
}
