//! RouteConfiguration of a service with routes: which of its clients' calls go where.

use std::time::Duration;

use envoy_types::pb::envoy::config::route::v3::route::Action as RouteKind;
use envoy_types::pb::envoy::config::route::v3::route_action::{ClusterNotFoundResponseCode, ClusterSpecifier};
use envoy_types::pb::envoy::config::route::v3::weighted_cluster::ClusterWeight;
use envoy_types::pb::envoy::config::route::v3::{
    DirectResponseAction, RetryPolicy, Route, RouteAction, RouteConfiguration, WeightedCluster,
};
use envoy_types::pb::google::protobuf::UInt32Value;
use portolan_topology::policy::{EffectivePolicy, Retry};

use super::class::ClientClass;
use super::matching::{grpc_match, proxy_match};
use super::name::{ResourceName, nowhere};
use super::{Kind, retry, route};
use crate::gateway_model::plan::{Action, Forward, Limit, ServiceRoute, Share};

/// The service whose routes they are, as it is asked for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Own<'a> {
    /// Where calls to the service itself go.
    pub(super) cluster: &'a str,
    /// The authority that its clusters are asked of.
    pub(super) authority: Option<&'a str>,
}

/// The RouteConfiguration `name` of the service `own`, with routes in the order in which they are tried. What none of them
/// matches fails: in gRPC clients for want of a route.
pub(super) fn configuration(
    name: &str,
    own: Own<'_>,
    routes: &[&ServiceRoute],
    policy: &EffectivePolicy,
    class: ClientClass,
) -> RouteConfiguration {
    let listed = routes.iter().filter_map(|route| {
        // Redirects are not for services.
        let Action::Forward(forward) = &route.plan.action else { return None };
        let matching = &route.plan.matching;
        // What is for gRPC calls alone, gRPC's own words can say.
        let as_http = class == ClientClass::Envoy || (class.sends_any_http() && !matching.grpc);
        Some(Route {
            r#match: Some(if as_http { proxy_match(matching) } else { grpc_match(matching)? }),
            action: Some(RouteKind::Route(action(forward, own, policy, class))),
            ..Route::default()
        })
    });
    let mut listed: Vec<Route> = listed.collect();
    if class == ClientClass::Envoy {
        // By itself it would say 404, which a gRPC client reads as UNIMPLEMENTED.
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

/// How long calls may take and how they are tried again: as the rule says, and as the policy where it says nothing.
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
        // Of a single try this is the whole.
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
        // A gRPC client may take one that stands twice for two.
        match clusters.iter_mut().find(|(other, _)| *other == name) {
            // A rule's weights fit together.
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

/// A cluster that is not there would hold up all that a gRPC client is told; one without endpoints fails its calls.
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
