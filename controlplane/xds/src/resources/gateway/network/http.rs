//! The parts that a network gateway's listeners and routes share.

use std::net::SocketAddr;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::data_source::Specifier;
use envoy_types::pb::envoy::config::listener::v3::{
    AdditionalAddress, Filter, FilterChain, Listener, ListenerFilter, filter, listener_filter,
};
use envoy_types::pb::envoy::config::route::v3::header_matcher::HeaderMatchSpecifier;
use envoy_types::pb::envoy::config::route::v3::route::Action;
use envoy_types::pb::envoy::config::route::v3::route_action::upgrade_config::ConnectConfig;
use envoy_types::pb::envoy::config::route::v3::route_match::{ConnectMatcher, PathSpecifier};
use envoy_types::pb::envoy::config::route::v3::{
    DirectResponseAction, HeaderMatcher, Route, RouteAction, RouteMatch, VirtualHost, route_action,
};
use envoy_types::pb::envoy::extensions::filters::http::health_check::v3::HealthCheck;
use envoy_types::pb::envoy::extensions::filters::http::router::v3::Router;
use envoy_types::pb::envoy::extensions::filters::listener::http_inspector::v3::HttpInspector;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::http_connection_manager::{
    RouteSpecifier, ServerHeaderTransformation, UpgradeConfig,
};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{
    HttpConnectionManager, HttpFilter, Rds, http_filter,
};
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use envoy_types::pb::envoy::r#type::matcher::v3::{RegexMatcher, StringMatcher};
use envoy_types::pb::google::protobuf::{Any, BoolValue};
use envoy_types::util::pack_any;
use portolan_core::networks::EnvoySpec;

use super::profile::{self, Party};
use crate::resources::cluster::u32_value;
use crate::resources::gateway::tls;
use crate::resources::listener::over_ads;
use crate::resources::route::{duration, every_request};
use crate::resources::server::{MANAGER, socket_address};

pub(super) const FALSE: Option<BoolValue> = Some(BoolValue { value: false });
/// Limits the harm of a request that crashes its server.
const MAX_REPEATS: u32 = 3;

/// Listeners with the same `role` share their statistics.
pub(super) fn listener(name: &str, role: &str, address: SocketAddr, filter_chains: Vec<FilterChain>) -> Listener {
    let (name, stat_prefix) = (name.to_owned(), role.to_owned());
    Listener { name, stat_prefix, address: Some(socket_address(address)), filter_chains, ..Listener::default() }
}

/// The other addresses of `envoy` with `port`.
pub(super) fn also_at(envoy: &EnvoySpec, port: u16) -> Vec<AdditionalAddress> {
    let others = envoy.addresses.iter().filter(|it| **it != envoy.address).map(|it| SocketAddr::new(*it, port));
    others.map(|it| AdditionalAddress { address: Some(socket_address(it)), ..Default::default() }).collect()
}

/// A connection manager that changes requests as little as it can, and lets streams be idle, as a direct connection does.
pub(super) fn manager(
    role: &str,
    party: Party,
    routes: RouteSpecifier,
    mut http_filters: Vec<HttpFilter>,
) -> HttpConnectionManager {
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
        max_request_headers_kb: u32_value(profile::HEADERS_KB),
        common_http_protocol_options: Some(profile::requests()),
        http_protocol_options: Some(profile::http1()),
        http2_protocol_options: Some(profile::http2(party)),
        upgrade_configs: ["websocket", "CONNECT"]
            .map(|kind| UpgradeConfig { upgrade_type: kind.to_owned(), ..UpgradeConfig::default() })
            .into(),
        ..HttpConnectionManager::default()
    }
}

/// Answers the requests with all of these `headers`: with 200, or with 503 once Envoy is told to drain.
pub(super) fn readiness(headers: Vec<HeaderMatcher>) -> HttpFilter {
    filter("health_check", pack_any(HealthCheck { pass_through_mode: FALSE, headers, ..HealthCheck::default() }))
}

pub(super) fn inspector() -> ListenerFilter {
    ListenerFilter {
        name: "envoy.filters.listener.http_inspector".to_owned(),
        config_type: Some(listener_filter::ConfigType::TypedConfig(pack_any(HttpInspector::default()))),
        ..ListenerFilter::default()
    }
}

/// A route that answers CONNECT requests, and passes their bytes on as `action` says.
pub(super) fn tunnel(action: RouteAction) -> Route {
    let terminate = route_action::UpgradeConfig {
        upgrade_type: "CONNECT".to_owned(),
        enabled: None,
        connect_config: Some(ConnectConfig::default()),
    };
    connect(Action::Route(RouteAction { upgrade_configs: vec![terminate], ..action }))
}

fn connect(action: Action) -> Route {
    let path_specifier = Some(PathSpecifier::ConnectMatcher(ConnectMatcher {}));
    Route { r#match: Some(RouteMatch { path_specifier, ..RouteMatch::default() }), ..every_request(action) }
}

/// A copy of `route` for the HTTP/1.1 requests that are safe to repeat. A server may close an idle connection just as one
/// arrives, and direct clients then repeat it too.
pub(super) fn repeating(route: &Route) -> Option<Route> {
    let mut route = route.clone();
    let Some(Action::Route(RouteAction { retry_policy: Some(retries), .. })) = &mut route.action else { return None };
    retries.retry_on += ",reset";
    retries.num_retries = retries.num_retries.and_then(|it| u32_value(it.value.min(MAX_REPEATS)));
    let methods = RegexMatcher { regex: "GET|HEAD|OPTIONS".to_owned(), ..RegexMatcher::default() };
    let methods = StringMatcher { match_pattern: Some(MatchPattern::SafeRegex(methods)), ignore_case: false };
    route.r#match.as_mut()?.headers.push(HeaderMatcher {
        name: ":method".to_owned(),
        header_match_specifier: Some(HeaderMatchSpecifier::StringMatch(methods)),
        ..HeaderMatcher::default()
    });
    Some(route)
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
    host(vec![domain.to_owned()], vec![every_request(answer.clone()), connect(answer)])
}
