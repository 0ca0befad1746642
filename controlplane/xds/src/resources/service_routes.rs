//! Builds the RouteConfiguration of a service that has Gateway API routes.

use std::time::Duration;

use envoy_types::pb::envoy::config::route::v3::route::Action as RouteKind;
use envoy_types::pb::envoy::config::route::v3::route_action::{ClusterNotFoundResponseCode, ClusterSpecifier};
use envoy_types::pb::envoy::config::route::v3::weighted_cluster::ClusterWeight;
use envoy_types::pb::envoy::config::route::v3::{
    DirectResponseAction, RetryPolicy, Route, RouteAction, RouteConfiguration, WeightedCluster,
};
use envoy_types::pb::google::protobuf::UInt32Value;
use portolan_core::catalog::call::Part;
use portolan_core::catalog::model::Served;
use portolan_core::gateway::plan::{Action, Forward, Limit, ServiceRoute, Share};
use portolan_topology::policy::{EffectivePolicy, Retry};

use super::class::ClientClass;
use super::matching::{grpc_match, proxy_match};
use super::name::{ResourceName, cluster_of, nowhere};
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
    resolved: Option<&[Vec<Part>]>,
    policy: &EffectivePolicy,
    class: ClientClass,
) -> RouteConfiguration {
    let listed = routes.iter().enumerate().filter_map(|(index, route)| {
        // Service routes do not support redirects.
        let Action::Forward(forward) = &route.plan.action else { return None };
        let matching = &route.plan.matching;
        // The gRPC form can express any match that applies only to gRPC calls.
        let as_http = class == ClientClass::Envoy || (class.sends_any_http() && !matching.grpc);
        Some(Route {
            r#match: Some(if as_http { proxy_match(matching) } else { grpc_match(matching)? }),
            action: Some(RouteKind::Route(action(forward, resolved.map(|it| &it[index][..]), own, policy, class))),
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

fn action(
    forward: &Forward,
    parts: Option<&[Part]>,
    own: Own<'_>,
    dialed: &EffectivePolicy,
    class: ClientClass,
) -> RouteAction {
    let clusters = match parts {
        Some(parts) => parts.iter().map(|part| (resolved_cluster(part, own, class), part.weight)).collect(),
        None if forward.shares.is_empty() => vec![(own.cluster.to_owned(), 1)],
        None => forward.shares.iter().map(|share| (cluster(share, own, class), share.weight)).collect(),
    };
    let policies = policies(parts.unwrap_or_default());
    let policy = policies.first().copied().unwrap_or(dialed);
    let hashing = policies.iter().copied().find(|policy| policy.hash_header.is_some()).unwrap_or(policy);
    let (timeout, retry) = limits(forward, policy, class);
    RouteAction {
        cluster_not_found_response_code: ClusterNotFoundResponseCode::ServiceUnavailable.into(),
        hash_policy: route::hash_policy(hashing),
        ..route::forwarding(specifier(clusters, own), timeout, retry, class)
    }
}

/// The policies of a rule's backends, the heaviest first. A rule has only one timeout, retry policy and hash key.
fn policies(parts: &[Part]) -> Vec<&EffectivePolicy> {
    let mut parts: Vec<_> = parts.iter().filter(|part| part.weight > 0).collect();
    parts.sort_by_key(|part| std::cmp::Reverse(part.weight));
    let policies = parts.into_iter().filter_map(|part| match &part.served {
        Served::Present(service) => Some(&service.policy.base),
        Served::NotYet | Served::Absent => None,
    });
    policies.collect()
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

fn specifier(listed: Vec<(String, u32)>, own: Own<'_>) -> ClusterSpecifier {
    let mut clusters: Vec<(String, u32)> = Vec::new();
    for (name, weight) in listed.into_iter().filter(|(_, weight)| *weight > 0) {
        // Merge duplicates, because a gRPC client may treat a repeated cluster as two.
        match clusters.iter_mut().find(|(other, _)| *other == name) {
            // Validation ensures that the sum of a rule's weights fits in a `u32`.
            Some((_, sum)) => *sum = sum.saturating_add(weight),
            None => clusters.push((name, weight)),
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

/// A part's cluster. Invalid backends get an empty one, as a missing cluster blocks all updates in a gRPC client.
fn resolved_cluster(part: &Part, own: Own<'_>, class: ClientClass) -> String {
    match (&part.leg, &part.served) {
        (Some(leg), Served::Present(service)) if service.is_usable() || !class.keeps_last_endpoints() => {
            cluster_of(leg, own.authority)
        }
        _ => nowhere(own.authority, Kind::Cds),
    }
}

/// Like [`resolved_cluster`], with the cluster of the backend's own name.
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
