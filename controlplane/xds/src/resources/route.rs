//! Builds the RouteConfiguration of a service without routes, which sends every request to the service's cluster.

use envoy_types::pb::envoy::config::route::v3::route::Action;
use envoy_types::pb::envoy::config::route::v3::route_action::hash_policy::{Header, PolicySpecifier};
use envoy_types::pb::envoy::config::route::v3::route_action::{ClusterSpecifier, HashPolicy, MaxStreamDuration};
use envoy_types::pb::envoy::config::route::v3::route_match::PathSpecifier;
use envoy_types::pb::envoy::config::route::v3::{
    RetryPolicy, Route, RouteAction, RouteConfiguration, RouteMatch, VirtualHost,
};
use envoy_types::pb::google::protobuf::Duration;
use portolan_topology::policy::EffectivePolicy;

use super::class::ClientClass;
use super::retry;

/// The RouteConfiguration `name` to `cluster`.
pub(super) fn present(name: &str, cluster: String, policy: &EffectivePolicy, class: ClientClass) -> RouteConfiguration {
    let to = ClusterSpecifier::Cluster(cluster);
    let action = forwarding(to, policy.timeout, retry::policy(policy.retry.as_ref(), class), class);
    let action = RouteAction { hash_policy: hash_policy(policy), ..action };
    configuration(name, vec![every_request(Action::Route(action))])
}

/// The RouteConfiguration `name` with these routes.
///
/// Its single virtual host matches every domain: only this service's Listeners refer to it, and a channel's authority
/// may differ from all of the service's names.
pub(super) fn configuration(name: &str, routes: Vec<Route>) -> RouteConfiguration {
    RouteConfiguration { name: name.to_owned(), virtual_hosts: vec![all_domains(name, routes)], ..Default::default() }
}

/// An action that forwards calls to `to`, with `timeout` as the overall limit.
pub(super) fn forwarding(
    to: ClusterSpecifier,
    timeout: Option<std::time::Duration>,
    retry_policy: Option<RetryPolicy>,
    class: ClientClass,
) -> RouteAction {
    // Zero means no timeout.
    let timeout =
        timeout.map(|limit| duration(if limit.is_zero() { limit } else { limit + class.times_out_early_by() }));
    RouteAction {
        cluster_specifier: Some(to),
        // gRPC reads only `max_stream_duration`, and also applies the caller's deadline. In Envoy, that field would
        // limit the whole stream.
        max_stream_duration: timeout
            .filter(|_| class != ClientClass::Envoy)
            .map(|limit| MaxStreamDuration { max_stream_duration: Some(limit), ..MaxStreamDuration::default() }),
        // Envoy's default timeout is 15 s. Zero disables it.
        timeout: class.may_be_envoy().then(|| timeout.unwrap_or_default()),
        retry_policy,
        ..RouteAction::default()
    }
}

/// Selects the header that hash-based load balancers use as a call's key.
pub(super) fn hash_policy(policy: &EffectivePolicy) -> Vec<HashPolicy> {
    let header = |name: &String| HashPolicy {
        policy_specifier: Some(PolicySpecifier::Header(Header { header_name: name.clone(), regex_rewrite: None })),
        terminal: false,
    };
    policy.hash_header.iter().map(header).collect()
}

/// A route that matches every request.
pub(super) fn every_request(action: Action) -> Route {
    Route {
        r#match: Some(RouteMatch {
            path_specifier: Some(PathSpecifier::Prefix(String::new())),
            ..RouteMatch::default()
        }),
        action: Some(action),
        ..Route::default()
    }
}

/// The clusters that `route` forwards to.
pub(super) fn clusters(route: &mut Route) -> Vec<&mut String> {
    let Some(Action::Route(action)) = &mut route.action else { return Vec::new() };
    match &mut action.cluster_specifier {
        Some(ClusterSpecifier::Cluster(name)) => vec![name],
        Some(ClusterSpecifier::WeightedClusters(split)) => split.clusters.iter_mut().map(|it| &mut it.name).collect(),
        _ => Vec::new(),
    }
}

pub(super) fn duration(duration: std::time::Duration) -> Duration {
    Duration {
        // Policies hold at most a century.
        seconds: i64::try_from(duration.as_secs()).unwrap_or(i64::MAX),
        nanos: duration.subsec_nanos().cast_signed(),
    }
}

/// The RouteConfiguration of an absent service, which fails calls immediately with UNAVAILABLE. grpc-js needs a virtual
/// host without routes. Other clients get no virtual host, as grpc-java reports INTERNAL for a missing route. Unknown
/// clients are treated as grpc-js, whose calls would otherwise hang, which is worse than a wrong status.
pub(super) fn absent(name: &str, class: ClientClass) -> RouteConfiguration {
    let virtual_hosts = match class {
        ClientClass::GrpcJs | ClientClass::Unknown => vec![all_domains(name, Vec::new())],
        _ => Vec::new(),
    };
    RouteConfiguration { name: name.to_owned(), virtual_hosts, ..Default::default() }
}

/// A virtual host that matches every authority.
pub(super) fn all_domains(name: &str, routes: Vec<Route>) -> VirtualHost {
    VirtualHost { name: name.to_owned(), domains: vec!["*".to_owned()], routes, ..VirtualHost::default() }
}
