//! The RouteConfiguration of a site: a virtual host for each host, with its routes in the order in which they are tried.

use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::header_value_option::HeaderAppendAction;
use envoy_types::pb::envoy::config::core::v3::{HeaderValue, HeaderValueOption};
use envoy_types::pb::envoy::config::route::v3::redirect_action::{
    PathRewriteSpecifier, RedirectResponseCode, SchemeRewriteSpecifier,
};
use envoy_types::pb::envoy::config::route::v3::route::Action as RouteActionKind;
use envoy_types::pb::envoy::config::route::v3::route_action::{
    ClusterNotFoundResponseCode, ClusterSpecifier, HostRewriteSpecifier,
};
use envoy_types::pb::envoy::config::route::v3::weighted_cluster::ClusterWeight;
use envoy_types::pb::envoy::config::route::v3::{
    DirectResponseAction, RedirectAction, Route, RouteAction, RouteConfiguration, RouteMatch, VirtualHost,
    WeightedCluster,
};
use envoy_types::pb::envoy::r#type::matcher::v3::RegexMatchAndSubstitute;
use envoy_types::pb::google::protobuf::UInt32Value;
use portolan_core::gateway::hostname::Hostname;
use portolan_core::gateway::objects::Header;
use portolan_core::gateway::plan::{
    Action, Forward, Limit, Matching, PathChange, PathMatch, RedirectPlan, RoutePlan, Share, Site, TextMatch,
};

use super::super::class::ClientClass;
use super::super::matching::{proxy_match, regex};
use super::super::name::NOWHERE;
use super::super::route::{duration, every_request, hash_policy};
use super::super::service_routes::limits;
use super::{PolicyOf, cluster_name};

/// Envoy's default stream idle timeout, which a route can override. Listeners keep the default, because it ends
/// requests whose headers never arrive.
const IDLE: Duration = Duration::from_secs(300);

/// The RouteConfiguration `name`. `policy_of` supplies the settings that a rule leaves unset.
///
/// A browser reuses a connection for every host of its certificate. Requests for the hosts of the port's `others`, which
/// have their own filter chains, get 421, so that it reconnects.
pub(super) fn configuration(
    name: &str,
    site: &Site,
    others: &[&Hostname],
    policy_of: PolicyOf<'_>,
) -> RouteConfiguration {
    let hosts = site.hosts.iter().map(|(host, plans)| {
        let domain = host.to_string();
        VirtualHost {
            name: domain.clone(),
            domains: vec![domain],
            routes: plans.iter().flat_map(|plan| routes(host, plan, policy_of)).collect(),
            ..VirtualHost::default()
        }
    });
    let misdirected = RouteActionKind::DirectResponse(DirectResponseAction { status: 421, ..Default::default() });
    let others = others.iter().filter(|host| !site.hosts.contains_key(host)).map(|host| VirtualHost {
        name: host.to_string(),
        domains: vec![host.to_string()],
        routes: vec![every_request(misdirected.clone())],
        ..VirtualHost::default()
    });
    RouteConfiguration {
        name: name.to_owned(),
        virtual_hosts: hosts.chain(others).collect(),
        ignore_port_in_host_matching: true,
        ..RouteConfiguration::default()
    }
}

/// The Envoy routes for `plan` in the virtual host `host`.
fn routes(host: &Hostname, plan: &RoutePlan, policy_of: PolicyOf<'_>) -> Vec<Route> {
    let RoutePlan { matching, request_headers, response_headers, action } = plan;
    let actions = match action {
        Action::Redirect(redirect) => redirections(host, redirect, matching),
        Action::Forward(forward) => vec![(proxy_match(matching), forwarding(forward, matching, policy_of))],
    };
    let route = |(requests, action)| Route {
        r#match: Some(requests),
        action: Some(action),
        request_headers_to_add: headers(&request_headers.set, &request_headers.add),
        request_headers_to_remove: request_headers.remove.clone(),
        response_headers_to_add: headers(&response_headers.set, &response_headers.add),
        response_headers_to_remove: response_headers.remove.clone(),
        ..Route::default()
    };
    actions.into_iter().map(route).collect()
}

fn headers(set: &[Header], add: &[Header]) -> Vec<HeaderValueOption> {
    let option = |header: &Header, action: HeaderAppendAction| HeaderValueOption {
        header: Some(HeaderValue {
            key: header.name.clone(),
            // Envoy treats `%` as the start of a variable.
            value: header.value.replace('%', "%%"),
            ..HeaderValue::default()
        }),
        append_action: action.into(),
        keep_empty_value: true,
        ..HeaderValueOption::default()
    };
    let set = set.iter().map(|header| option(header, HeaderAppendAction::OverwriteIfExistsOrAdd));
    set.chain(add.iter().map(|header| option(header, HeaderAppendAction::AppendIfExistsOrAdd))).collect()
}

fn forwarding(forward: &Forward, matching: &Matching, policy_of: PolicyOf<'_>) -> RouteActionKind {
    let Forward { shares, host, path, .. } = forward;
    let shares: Vec<&Share> = shares.iter().filter(|share| share.weight > 0).collect();
    if shares.iter().all(|share| share.upstream.is_none()) {
        // gRPC clients map 503 to UNAVAILABLE, but 500 to UNKNOWN.
        let status = if matching.grpc { 503 } else { 500 };
        return RouteActionKind::DirectResponse(DirectResponseAction { status, ..DirectResponseAction::default() });
    }
    // A rule's settings apply to all of its backends, as does the policy of its first valid, weighted backend.
    let policy = shares.iter().find_map(|share| share.upstream.as_ref()).map(|upstream| policy_of(&upstream.backend));
    let policy = policy.unwrap_or_default();
    let (timeout, retry_policy) = limits(forward, &policy, ClientClass::Envoy);
    let attempt = match forward.attempt_timeout {
        Limit::After(limit) => Some(limit),
        Limit::Never => None,
        Limit::Unsaid => policy.retry.as_ref().and_then(|retry| retry.per_try_timeout),
    };
    let idle = if timeout.is_none() && (matching.grpc || forward.timeout == Limit::Never) {
        // A streaming call, such as a watch, may be idle indefinitely.
        Some(Duration::ZERO)
    } else {
        // Longer than the timeout, but finite: the timeout starts only once the whole request has arrived.
        timeout.or(attempt).filter(|limit| *limit >= IDLE).map(|limit| limit.saturating_add(IDLE))
    };
    let cluster = |share: &Share| share.upstream.as_ref().map_or_else(|| NOWHERE.to_owned(), cluster_name);
    let specifier = match shares.as_slice() {
        [only] => ClusterSpecifier::Cluster(cluster(only)),
        several => ClusterSpecifier::WeightedClusters(WeightedCluster {
            clusters: several
                .iter()
                .map(|share| ClusterWeight {
                    name: cluster(share),
                    weight: Some(UInt32Value { value: share.weight }),
                    ..ClusterWeight::default()
                })
                .collect(),
            ..WeightedCluster::default()
        }),
    };
    let not_found = if matching.grpc {
        ClusterNotFoundResponseCode::ServiceUnavailable
    } else {
        ClusterNotFoundResponseCode::InternalServerError
    };
    let (prefix_rewrite, regex_rewrite) = match path.as_ref().map(|path| rewrite(path, &matching.path)) {
        None => (String::new(), None),
        Some(NewPath::Full(path)) => (String::new(), Some(substitute("^/.*$", &path))),
        Some(NewPath::Prefix(prefix)) => (prefix, None),
        Some(NewPath::Regex(rewrite)) => (String::new(), Some(rewrite)),
    };
    RouteActionKind::Route(RouteAction {
        cluster_specifier: Some(specifier),
        cluster_not_found_response_code: not_found.into(),
        host_rewrite_specifier: host.clone().map(HostRewriteSpecifier::HostRewriteLiteral),
        prefix_rewrite,
        regex_rewrite,
        // Envoy's default timeout is 15 s. Zero disables it.
        timeout: Some(timeout.map(duration).unwrap_or_default()),
        idle_timeout: idle.map(duration),
        // Bounds how long a client may leave the end of a response unread. It would default to the idle timeout.
        flush_timeout: idle.and(Some(IDLE)).map(duration),
        retry_policy,
        hash_policy: hash_policy(&policy),
        ..RouteAction::default()
    })
}

/// The matches and actions that implement a redirect in the virtual host `at`.
///
/// Without a redirect host, Envoy reuses the request's host including its port, so a request to port 8080 would be
/// redirected to 8080 again. The host is therefore set whenever it is known. Otherwise, the scheme's default port is
/// set explicitly, but only for requests whose host includes a port.
fn redirections(at: &Hostname, redirect: &RedirectPlan, matching: &Matching) -> Vec<(RouteMatch, RouteActionKind)> {
    let own = match at {
        Hostname::Exactly(name) => Some(name),
        Hostname::Below(_) | Hostname::Any => None,
    };
    let host = redirect.host.as_ref().or(own);
    let to = |port| RouteActionKind::Redirect(redirection(redirect, host, port, &matching.path));
    match host {
        _ if !redirect.port_is_implied => vec![(proxy_match(matching), to(Some(redirect.port)))],
        Some(_) => vec![(proxy_match(matching), to(None))],
        None => {
            let mut with_port = matching.clone();
            let port = TextMatch { name: ":authority".to_owned(), value: ".*:[0-9]+".to_owned(), regex: true };
            with_port.headers.push(port);
            vec![(proxy_match(&with_port), to(Some(redirect.port))), (proxy_match(matching), to(None))]
        }
    }
}

fn redirection(
    redirect: &RedirectPlan,
    host: Option<&String>,
    port: Option<u16>,
    matched: &PathMatch,
) -> RedirectAction {
    let path = redirect.path.as_ref().map(|path| match rewrite(path, matched) {
        NewPath::Full(path) => PathRewriteSpecifier::PathRedirect(path),
        NewPath::Prefix(prefix) => PathRewriteSpecifier::PrefixRewrite(prefix),
        NewPath::Regex(rewrite) => PathRewriteSpecifier::RegexRewrite(rewrite),
    });
    let status = match redirect.status {
        301 => RedirectResponseCode::MovedPermanently,
        303 => RedirectResponseCode::SeeOther,
        307 => RedirectResponseCode::TemporaryRedirect,
        308 => RedirectResponseCode::PermanentRedirect,
        _ => RedirectResponseCode::Found,
    };
    RedirectAction {
        host_redirect: host.cloned().unwrap_or_default(),
        port_redirect: port.unwrap_or_default().into(),
        response_code: status.into(),
        scheme_rewrite_specifier: redirect.scheme.clone().map(SchemeRewriteSpecifier::SchemeRedirect),
        path_rewrite_specifier: path,
        ..RedirectAction::default()
    }
}

/// The kinds of path rewrite that Envoy supports.
enum NewPath {
    Full(String),
    Prefix(String),
    Regex(RegexMatchAndSubstitute),
}

fn rewrite(change: &PathChange, matched: &PathMatch) -> NewPath {
    match (change, matched) {
        (PathChange::Full(path), _) => NewPath::Full(path.clone()),
        // The empty prefix is matched as `/`, so the replacement must restore that slash.
        (PathChange::Prefix(new), PathMatch::Prefix(old)) if old.is_empty() => NewPath::Prefix(format!("{new}/")),
        // Replace the prefix and any following slashes with exactly one slash.
        (PathChange::Prefix(new), PathMatch::Prefix(old)) if new.is_empty() => {
            NewPath::Regex(substitute(&format!("^{}/*", regex_syntax::escape(old)), "/"))
        }
        (PathChange::Prefix(new), _) => NewPath::Prefix(new.clone()),
    }
}

fn substitute(pattern: &str, with: &str) -> RegexMatchAndSubstitute {
    RegexMatchAndSubstitute { pattern: Some(regex(pattern)), substitution: with.replace('\\', "\\\\") }
}
