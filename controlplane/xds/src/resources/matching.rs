//! Builds route matches, for general HTTP clients and for gRPC clients.

use envoy_types::pb::envoy::config::route::v3::header_matcher::HeaderMatchSpecifier;
use envoy_types::pb::envoy::config::route::v3::query_parameter_matcher::QueryParameterMatchSpecifier;
use envoy_types::pb::envoy::config::route::v3::route_match::{GrpcRouteMatchOptions, PathSpecifier};
use envoy_types::pb::envoy::config::route::v3::{HeaderMatcher, QueryParameterMatcher, RouteMatch};
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use envoy_types::pb::envoy::r#type::matcher::v3::{RegexMatcher, StringMatcher};
use portolan_core::gateway::plan::{Matching, PathMatch, TextMatch};

/// The match for Envoy, and for the Rust client's HTTP routes.
pub(super) fn proxy_match(matching: &Matching) -> RouteMatch {
    let Matching { grpc, path, method, headers, query } = matching;
    let path = match path {
        PathMatch::Exact(path) => PathSpecifier::Path(path.clone()),
        PathMatch::Prefix(prefix) if prefix.is_empty() => PathSpecifier::Prefix("/".to_owned()),
        PathMatch::Prefix(prefix) => PathSpecifier::PathSeparatedPrefix(prefix.clone()),
        PathMatch::Regex(pattern) => PathSpecifier::SafeRegex(regex(pattern)),
    };
    let method =
        method.as_ref().map(|method| TextMatch { name: ":method".to_owned(), value: method.clone(), regex: false });
    let header = |text: &TextMatch| header(text, HeaderMatchSpecifier::StringMatch(string(text)));
    let parameter = |text: &TextMatch| QueryParameterMatcher {
        name: text.name.clone(),
        query_parameter_match_specifier: Some(QueryParameterMatchSpecifier::StringMatch(string(text))),
    };
    RouteMatch {
        path_specifier: Some(path),
        headers: method.iter().chain(headers).map(header).collect(),
        query_parameters: query.iter().map(parameter).collect(),
        grpc: grpc.then(GrpcRouteMatchOptions::default),
        ..RouteMatch::default()
    }
}

/// The match for a gRPC client, whose calls are all POSTs to `/SERVICE/METHOD`. `None` if no such call can match.
pub(super) fn grpc_match(matching: &Matching) -> Option<RouteMatch> {
    let Matching { grpc: _, path, method, headers, query } = matching;
    if method.as_ref().is_some_and(|method| method != "POST") || !query.is_empty() {
        return None;
    }
    let path = match path {
        PathMatch::Exact(path) => (parts_of(path) == 2).then(|| PathSpecifier::Path(path.clone()))?,
        PathMatch::Prefix(prefix) => match parts_of(prefix) {
            // gRPC clients lack `path_separated_prefix`, but these are equivalent for gRPC paths.
            0 => PathSpecifier::Prefix(String::new()),
            1 => PathSpecifier::Prefix(format!("{prefix}/")),
            2 => PathSpecifier::Path(prefix.clone()),
            _ => return None,
        },
        PathMatch::Regex(pattern) => PathSpecifier::SafeRegex(regex(pattern)),
    };
    Some(RouteMatch {
        path_specifier: Some(path),
        headers: headers.iter().map(|text| header(text, spoken_by_all(text))).collect(),
        ..RouteMatch::default()
    })
}

/// The number of segments in a path, or `usize::MAX` if one is empty, so that no call matches.
fn parts_of(path: &str) -> usize {
    match path.strip_prefix('/') {
        None => 0,
        Some(rest) if rest.split('/').any(str::is_empty) => usize::MAX,
        Some(rest) => rest.split('/').count(),
    }
}

/// Uses the deprecated header matchers, because some gRPC releases still in use support no others.
#[expect(deprecated, reason = "see above")]
fn spoken_by_all(text: &TextMatch) -> HeaderMatchSpecifier {
    match text.regex {
        true => HeaderMatchSpecifier::SafeRegexMatch(regex(&text.value)),
        false => HeaderMatchSpecifier::ExactMatch(text.value.clone()),
    }
}

pub(super) fn exact_header(name: &str, value: &str) -> HeaderMatcher {
    let text = TextMatch { name: name.to_owned(), value: value.to_owned(), regex: false };
    header(&text, HeaderMatchSpecifier::StringMatch(string(&text)))
}

fn header(text: &TextMatch, specifier: HeaderMatchSpecifier) -> HeaderMatcher {
    HeaderMatcher { name: text.name.clone(), header_match_specifier: Some(specifier), ..HeaderMatcher::default() }
}

fn string(text: &TextMatch) -> StringMatcher {
    let pattern = match text.regex {
        true => MatchPattern::SafeRegex(regex(&text.value)),
        false => MatchPattern::Exact(text.value.clone()),
    };
    StringMatcher { match_pattern: Some(pattern), ..StringMatcher::default() }
}

pub(super) fn regex(pattern: &str) -> RegexMatcher {
    RegexMatcher { regex: pattern.to_owned(), ..RegexMatcher::default() }
}
