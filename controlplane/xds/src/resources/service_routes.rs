//! Builds the RouteConfiguration of a service that has Gateway API routes.

use std::time::Duration;

use envoy_types::pb::envoy::config::route::v3::route::Action as RouteKind;
use envoy_types::pb::envoy::config::route::v3::route_action::{ClusterNotFoundResponseCode, ClusterSpecifier};
use envoy_types::pb::envoy::config::route::v3::weighted_cluster::ClusterWeight;
use envoy_types::pb::envoy::config::route::v3::{
    DirectResponseAction, RetryPolicy, Route, RouteAction, RouteConfiguration, WeightedCluster,
};
use envoy_types::pb::google::protobuf::UInt32Value;
use portolan_core::gateway::plan::{Action, Forward, Limit, ServiceRoute, Share};
use portolan_topology::policy::{EffectivePolicy, Retry};

use super::class::ClientClass;
use super::matching::{grpc_match, proxy_match};
use super::name::{ResourceName, nowhere};
use super::{Kind, retry, route};

/// The service that the routes belong to, as the client requested it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Own<'a> {
    /// The cluster for calls to the service itself.
    pub(super) cluster: &'a str,
    /// The `xdstp://` authority for cluster names.
    pub(super) authority: Option<&'a str>,
}

/// The RouteConfiguration `name` of the service `own`, with routes in match order. Calls that match no route fail; gRPC
/// clients need no catch-all route for that.
pub(super) fn configuration(
    name: &str,
    own: Own<'_>,
    routes: &[&ServiceRoute],
    policy: &EffectivePolicy,
    class: ClientClass,
) -> RouteConfiguration {
    let listed = routes.iter().filter_map(|route| {
        // Service routes do not support redirects.
        let Action::Forward(forward) = &route.plan.action else { return None };
        let matching = &route.plan.matching;
        // The gRPC form can express any match that applies only to gRPC calls.
        let as_http = class == ClientClass::Envoy || (class.sends_any_http() && !matching.grpc);
        Some(Route {
            r#match: Some(if as_http { proxy_match(matching) } else { grpc_match(matching)? }),
            action: Some(RouteKind::Route(action(forward, own, policy, class))),
            ..Route::default()
        })
    });
    let mut listed: Vec<Route> = listed.collect();
    if class == ClientClass::Envoy {
        // Envoy would otherwise return 404, which a gRPC client maps to UNIMPLEMENTED.
        let refusal = DirectResponseAction { status: 503, ..DirectResponseAction::default() };
        listed.push(route::every_request(RouteKind::DirectResponse(refusal)));
    } else if listed.is_empty() {
        return route::absent(name, class);
    }
    route::configuration(name, listed)
}

fn action(forward: &Forward, own: Own<'_>, policy: &EffectivePolicy, class: ClientClass) -> RouteAction {
    let (timeout, retry) = limits(forward, policy, class);
    RouteAction {
        cluster_not_found_response_code: ClusterNotFoundResponseCode::ServiceUnavailable.into(),
        hash_policy: route::hash_policy(policy),
        ..route::forwarding(specifier(&forward.shares, own, class), timeout, retry, class)
    }
}

/// The timeout and retry policy of a rule. The service's policy supplies whatever the rule leaves unset.
pub(super) fn limits(
    forward: &Forward,
    policy: &EffectivePolicy,
    class: ClientClass,
) -> (Option<Duration>, Option<RetryPolicy>) {
    let or = |limit: Limit, policy: Option<Duration>| match limit {
        Limit::Unsaid => policy,
        Limit::Never => None,
        Limit::After(duration) => Some(duration),
    };
    let timeout = or(forward.timeout, policy.timeout);
    let asked = policy
        .retry
        .clone()
        .map(|retry| Retry { per_try_timeout: or(forward.attempt_timeout, retry.per_try_timeout), ..retry });
    let retry = retry::policy(asked.as_ref(), class);
    let attempt = match forward.attempt_timeout {
        // Without a per-try timeout in the retry policy, the attempt timeout limits the whole call.
        Limit::After(limit) if retry.as_ref().is_none_or(|retry| retry.per_try_timeout.is_none()) => Some(limit),
        _ => None,
    };
    ([timeout, attempt].into_iter().flatten().min(), retry)
}

fn specifier(shares: &[Share], own: Own<'_>, class: ClientClass) -> ClusterSpecifier {
    if shares.is_empty() {
        return ClusterSpecifier::Cluster(own.cluster.to_owned());
    }
    let mut clusters: Vec<(String, u32)> = Vec::new();
    for share in shares.iter().filter(|share| share.weight > 0) {
        let name = cluster(share, own, class);
        // Merge duplicates, because a gRPC client may treat a repeated cluster as two.
        match clusters.iter_mut().find(|(other, _)| *other == name) {
            // Validation ensures that the sum of a rule's weights fits in a `u32`.
            Some((_, weight)) => *weight = weight.saturating_add(share.weight),
            None => clusters.push((name, share.weight)),
        }
    }
    match <[_; 1]>::try_from(clusters) {
        Ok([(only, _)]) => ClusterSpecifier::Cluster(only),
        Err(none) if none.is_empty() => ClusterSpecifier::Cluster(nowhere(own.authority, Kind::Cds)),
        Err(several) => ClusterSpecifier::WeightedClusters(WeightedCluster {
            clusters: several.into_iter().map(weighted).collect(),
            ..WeightedCluster::default()
        }),
    }
}

fn weighted((name, weight): (String, u32)) -> ClusterWeight {
    ClusterWeight { name, weight: Some(UInt32Value { value: weight }), ..ClusterWeight::default() }
}

/// A share's cluster. Invalid backends get an empty one, as a missing cluster blocks all updates in a gRPC client.
fn cluster(share: &Share, own: Own<'_>, class: ClientClass) -> String {
    let leave = share.idle && class.keeps_last_endpoints();
    let Some(upstream) = share.upstream.as_ref().filter(|_| !leave) else { return nowhere(own.authority, Kind::Cds) };
    let backend = &upstream.backend;
    let name = ResourceName {
        service: backend.service.clone(),
        port: backend.port.clone(),
        scope: backend.scope,
        authority: own.authority.map(Into::into),
        http1: false,
    };
    name.of_kind(Kind::Cds)
}
