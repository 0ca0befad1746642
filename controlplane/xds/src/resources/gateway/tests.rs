//! Tests the Envoy resources that are built from gateway plans.

use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::data_source::Specifier;
use envoy_types::pb::envoy::config::listener::v3::Listener;
use envoy_types::pb::envoy::config::route::v3::header_matcher::HeaderMatchSpecifier;
use envoy_types::pb::envoy::config::route::v3::redirect_action::SchemeRewriteSpecifier;
use envoy_types::pb::envoy::config::route::v3::route::Action as RouteKind;
use envoy_types::pb::envoy::config::route::v3::route_action::ClusterSpecifier;
use envoy_types::pb::envoy::config::route::v3::{Route, RouteConfiguration};
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::Secret;
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::secret::Type;
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use portolan_kube::fixtures::{GATEWAY, planned};
use portolan_topology::policy::Retry;
use regex::Regex;

use super::*;

fn resources(text: &str) -> GatewayResources {
    resources_under(text, &|_| Arc::default())
}

fn resources_under(text: &str, policy_of: PolicyOf<'_>) -> GatewayResources {
    let planned = planned(text);
    GatewayResources::new(planned.gateways.values().next().unwrap(), &planned.pending, policy_of)
}

fn read<M: Message + Default>(resources: &GatewayResources, kind: Kind, name: &str) -> M {
    let Lookup::Present(encoded) = resources.lookup(kind, &name.into()) else { panic!("no {kind} {name}") };
    M::decode(encoded.bytes().clone()).unwrap()
}

/// The routes of an HTTPRoute with these rules.
fn routes(rules: &str) -> Vec<Route> {
    let resources = resources(&format!(
        "{GATEWAY}---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: r, namespace: shop}}
spec: {{parentRefs: [{{name: edge}}], rules: {rules}}}
"
    ));
    let configuration: RouteConfiguration = read(&resources, Kind::Rds, "shop/edge/8080");
    configuration.virtual_hosts.into_iter().flat_map(|host| host.routes).collect()
}

fn forwarded(route: &Route) -> &envoy_types::pb::envoy::config::route::v3::RouteAction {
    match &route.action {
        Some(RouteKind::Route(action)) => action,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_https_port_has_its_chains_by_name_and_its_certificates_apart() {
    let text = GATEWAY.replace("{name: web, port: 8080, protocol: HTTP}", "{name: web, port: 8443, protocol: HTTPS, hostname: '*.a.test', tls: {certificateRefs: [{name: c}]}}")
        + "  - {name: any, port: 8443, protocol: HTTPS, tls: {certificateRefs: [{name: c}]}}
  addresses: [{value: 127.0.0.1}]
---
{apiVersion: v1, kind: Secret, type: kubernetes.io/tls, metadata: {name: c, namespace: shop}, stringData: {tls.crt: chain, tls.key: key}}
";
    let resources = resources(&text);
    let listener: Listener = read(&resources, Kind::Lds, "shop/edge/8443");
    let chains: Vec<_> = listener
        .filter_chains
        .iter()
        .map(|chain| (chain.name.as_str(), chain.filter_chain_match.clone().unwrap().server_names))
        .collect();
    assert_eq!(chains, [("shop/edge/8443/web", vec!["*.a.test".to_owned()]), ("shop/edge/8443/any", vec![])]);
    assert!(format!("{:?}", listener.address).contains("127.0.0.1"));
    assert_eq!(listener.listener_filters.len(), 1, "names are read before TLS");
    let secret: Secret = read(&resources, Kind::Sds, "shop/c");
    let Some(Type::TlsCertificate(certificate)) = secret.r#type else { panic!("no certificate") };
    assert_eq!(certificate.private_key.unwrap().specifier, Some(Specifier::InlineBytes(b"key".to_vec())));
    // Rotating the certificate changes the Secret but not the Listener.
    let rotated = super::tests::resources(&text.replace("tls.crt: chain", "tls.crt: other"));
    let of = |resources: &GatewayResources, kind, name: &str| format!("{:?}", resources.lookup(kind, &name.into()));
    assert_eq!(of(&resources, Kind::Lds, "shop/edge/8443"), of(&rotated, Kind::Lds, "shop/edge/8443"));
    assert_ne!(of(&resources, Kind::Sds, "shop/c"), of(&rotated, Kind::Sds, "shop/c"));
}

#[test]
fn weights_are_a_split_and_what_is_refused_is_500() {
    let split = routes(
        "[{backendRefs: [{name: a, port: 1, weight: 90}, {name: gone, port: 1, weight: 10}, {name: b, port: 1, weight: 0}]}]",
    );
    let action = forwarded(&split[0]);
    let Some(ClusterSpecifier::WeightedClusters(weighted)) = &action.cluster_specifier else { panic!("{action:?}") };
    let shares: Vec<_> = weighted.clusters.iter().map(|it| (it.name.as_str(), it.weight.unwrap().value)).collect();
    assert_eq!(shares, [("http1/a.shop.svc.cluster.local:1", 90), ("no-backend", 10)]);
    assert_eq!(action.cluster_not_found_response_code, 2, "INTERNAL_SERVER_ERROR");
    assert_eq!(action.timeout.unwrap().seconds, 0, "none");
    for rules in
        ["[{backendRefs: [{name: gone, port: 1}]}]", "[{backendRefs: [{name: a, port: 1, weight: 0}]}]", "[{}]"]
    {
        let Some(RouteKind::DirectResponse(refusal)) = routes(rules).remove(0).action else { panic!("{rules}") };
        assert_eq!(refusal.status, 500, "{rules}");
    }
}

#[test]
fn a_policys_timeout_and_retries_apply_where_a_rule_sets_none() {
    let text = format!(
        "{GATEWAY}---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: r, namespace: shop}}
spec:
  parentRefs: [{{name: edge}}]
  rules:
  - {{matches: [{{path: {{value: /said}}}}], timeouts: {{request: 2s}}, backendRefs: [{{name: a, port: 1}}]}}
  - {{matches: [{{path: {{value: /never}}}}], timeouts: {{request: 0s}}, backendRefs: [{{name: a, port: 1}}]}}
  - {{backendRefs: [{{name: gone, port: 1}}, {{name: a, port: 1}}, {{name: b, port: 1}}]}}
"
    );
    let of_a = |backend: &Backend| {
        let retry = Some(Retry { attempts: 7, ..Retry::default() });
        let under = EffectivePolicy { timeout: Some(Duration::from_secs(9)), retry, ..EffectivePolicy::default() };
        if backend.service.name() == "a" { Arc::new(under) } else { Arc::default() }
    };
    let configuration: RouteConfiguration = read(&resources_under(&text, &of_a), Kind::Rds, "shop/edge/8080");
    let routes = configuration.virtual_hosts.into_iter().flat_map(|host| host.routes);
    let limits: Vec<_> = routes
        .map(|route| {
            let action = forwarded(&route);
            let retries = action.retry_policy.as_ref().unwrap().num_retries.unwrap().value;
            (action.timeout.unwrap().seconds, retries)
        })
        .collect();
    assert_eq!(limits, [(0, 7), (2, 7), (9, 7)], "that of the first backend that is there");
}

#[test]
fn paths_are_rewritten_as_the_api_specifies() {
    let rewritten = |matched: &str, with: &str| {
        let rules = format!(
            "[{{matches: [{{path: {{value: {matched}}}}}], filters: [{{type: URLRewrite, urlRewrite: {{hostname: h.test, path: {with}}}}}], backendRefs: [{{name: a, port: 1}}]}}]"
        );
        let routes = routes(&rules);
        let action = forwarded(&routes[0]).clone();
        let regex = action.regex_rewrite.map(|it| (it.pattern.unwrap().regex, it.substitution));
        (action.prefix_rewrite, regex)
    };
    let prefix = |with: &str| format!("{{type: ReplacePrefixMatch, replacePrefixMatch: '{with}'}}");
    assert_eq!(rewritten("/foo", &prefix("/bar")), ("/bar".to_owned(), None));
    assert_eq!(rewritten("/foo/", &prefix("/bar/")), ("/bar".to_owned(), None));
    assert_eq!(rewritten("/", &prefix("/bar")), ("/bar/".to_owned(), None));
    let away = ("^/fo\\.o/*".to_owned(), "/".to_owned());
    assert_eq!(rewritten("/fo.o", &prefix("/")), (String::new(), Some(away)));
    let full = "{type: ReplaceFullPath, replaceFullPath: /all}";
    assert_eq!(rewritten("/foo", full), (String::new(), Some(("^/.*$".to_owned(), "/all".to_owned()))));
}

/// Whether a route matches requests with this `Host`. Envoy's regular expressions must match the whole value.
fn is_for(route: &Route, host: &str) -> bool {
    route.r#match.as_ref().unwrap().headers.iter().all(|header| {
        let Some(HeaderMatchSpecifier::StringMatch(text)) = &header.header_match_specifier else {
            panic!("{header:?}")
        };
        let Some(MatchPattern::SafeRegex(pattern)) = &text.match_pattern else { panic!("{header:?}") };
        header.name == ":authority" && Regex::new(&format!("^(?:{})$", pattern.regex)).unwrap().is_match(host)
    })
}

/// The URL that Envoy redirects a request with this `Host` to. Envoy fills unset parts from the request, and takes the
/// port together with the host.
fn location(scheme: &str, port: u16, host: &str, redirect: &str) -> String {
    let (protocol, routes) = match scheme {
        "https" => ("HTTPS, tls: {certificateRefs: [{name: c}]}", format!("shop/edge/{port}/web")),
        _ => ("HTTP", format!("shop/edge/{port}")),
    };
    let gateway = GATEWAY.replace("port: 8080, protocol: HTTP", &format!("port: {port}, protocol: {protocol}"));
    let resources = resources(&format!(
        "{gateway}---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: r, namespace: shop}}
spec:
  parentRefs: [{{name: edge}}]
  hostnames: [a.test, '*.any.test']
  rules: [{{filters: [{{type: RequestRedirect, requestRedirect: {redirect}}}]}}]
---
{{apiVersion: v1, kind: Secret, type: kubernetes.io/tls, metadata: {{name: c, namespace: shop}}, stringData: {{tls.crt: chain, tls.key: key}}}}
"
    ));
    let configuration: RouteConfiguration = read(&resources, Kind::Rds, &routes);
    let name = host.split_once(':').map_or(host, |(name, _)| name);
    let domain = if name == "a.test" { name } else { "*.any.test" };
    let site = configuration.virtual_hosts.iter().find(|site| site.domains == [domain]).unwrap();
    let route = site.routes.iter().find(|route| is_for(route, host)).unwrap();
    let Some(RouteKind::Redirect(action)) = &route.action else { panic!("{redirect}") };
    assert_eq!(action.response_code, 1, "{redirect}: 302 is FOUND");
    let scheme = match &action.scheme_rewrite_specifier {
        Some(SchemeRewriteSpecifier::SchemeRedirect(other)) => other.as_str(),
        _ => scheme,
    };
    match (action.host_redirect.as_str(), action.port_redirect) {
        ("", 0) => format!("{scheme}://{host}"),
        ("", port) => format!("{scheme}://{name}:{port}"),
        (other, 0) => format!("{scheme}://{other}"),
        (other, port) => format!("{scheme}://{other}:{port}"),
    }
}

#[test]
fn a_redirect_leads_to_the_port_that_the_api_specifies() {
    for (scheme, port, host, redirect, expected) in [
        // With a scheme: its default port, regardless of the request's port.
        ("http", 80, "a.test", "{scheme: https}", "https://a.test"),
        ("http", 80, "b.any.test", "{scheme: https}", "https://b.any.test"),
        ("http", 80, "b.any.test:8888", "{scheme: https}", "https://b.any.test:443"),
        ("http", 8080, "a.test:8080", "{scheme: https}", "https://a.test"),
        ("http", 8080, "b.any.test:8080", "{scheme: https}", "https://b.any.test:443"),
        ("http", 8080, "b.any.test:8080", "{scheme: https, hostname: c.test}", "https://c.test"),
        ("http", 8080, "a.test:8080", "{scheme: http}", "http://a.test"),
        ("https", 8443, "a.test:8443", "{scheme: https}", "https://a.test"),
        ("https", 8443, "b.any.test:8443", "{scheme: http}", "http://b.any.test:80"),
        // Without a scheme: the listener's port.
        ("http", 80, "a.test", "{}", "http://a.test"),
        ("http", 80, "a.test:8888", "{hostname: c.test}", "http://c.test"),
        ("http", 8080, "a.test", "{}", "http://a.test:8080"),
        ("http", 8080, "b.any.test:80", "{}", "http://b.any.test:8080"),
        ("http", 8080, "a.test:8080", "{hostname: c.test}", "http://c.test:8080"),
        ("https", 443, "b.any.test", "{hostname: c.test}", "https://c.test"),
        // With an explicit port: that port.
        ("http", 8080, "a.test:8080", "{port: 80}", "http://a.test"),
        ("http", 8080, "b.any.test:8080", "{port: 80}", "http://b.any.test:80"),
        ("http", 8080, "b.any.test", "{port: 80}", "http://b.any.test"),
        ("http", 8080, "b.any.test:8080", "{port: 443}", "http://b.any.test:443"),
        ("http", 8080, "a.test:8080", "{scheme: https, port: 8443}", "https://a.test:8443"),
        ("http", 8080, "a.test:8080", "{scheme: https, port: 443, hostname: c.test}", "https://c.test"),
        ("https", 8443, "a.test:8443", "{port: 443}", "https://a.test"),
    ] {
        let found = location(scheme, port, host, redirect);
        assert_eq!(found, expected, "{redirect} for {host} at {scheme} {port}");
    }
}

#[test]
fn a_headers_value_is_never_read_as_a_variable() {
    let filter = "{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-A, value: '%REQ(secret)%'}], remove: [x-b]}}";
    let route = routes(&format!("[{{filters: [{filter}], backendRefs: [{{name: a, port: 1}}]}}]")).remove(0);
    let header = route.request_headers_to_add[0].header.clone().unwrap();
    assert_eq!((header.key.as_str(), header.value.as_str()), ("x-a", "%%REQ(secret)%%"));
    assert_eq!(route.request_headers_to_remove, ["x-b"]);
}

#[test]
fn a_headers_value_need_not_be_ascii() {
    let filter = "{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-city, value: Zürich}]}}";
    let route = routes(&format!("[{{filters: [{filter}], backendRefs: [{{name: a, port: 1}}]}}]")).remove(0);
    assert_eq!(route.request_headers_to_add[0].header.as_ref().unwrap().value, "Zürich");
}

#[test]
fn a_backend_by_h2c_or_of_a_grpc_route_is_spoken_to_in_http2() {
    let text = format!(
        "{GATEWAY}---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: r, namespace: shop}}
spec: {{parentRefs: [{{name: edge}}], rules: [{{backendRefs: [{{name: a, port: 1}}, {{name: b, port: 1}}]}}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {{name: g, namespace: shop}}
spec: {{parentRefs: [{{name: edge}}], rules: [{{backendRefs: [{{name: c, port: 1}}, {{name: late, port: 1}}]}}]}}
---
{{apiVersion: v1, kind: Service, metadata: {{name: b, namespace: shop}}, spec: {{ports: [{{port: 1, appProtocol: kubernetes.io/h2c}}]}}}}
"
    );
    let resources = resources(&text);
    let clusters: Vec<_> = resources.members(Kind::Cds).into_iter().map(|name| name.to_string()).collect();
    let local = |name: &str| format!("{name}.shop.svc.cluster.local:1");
    assert_eq!(clusters, [local("b"), local("c"), format!("http1/{}", local("a")), local("late")]);
    // One backend is not known yet, so the routes are withheld and Envoy keeps using its cluster.
    assert_eq!(resources.lookup(Kind::Rds, &"shop/edge/8080".into()), Lookup::Unknown);
}

#[test]
fn silence_cuts_no_grpc_call_and_no_request_before_its_timeout() {
    for (kind, timeouts, idle) in [
        ("GRPCRoute", "", Some(0)),
        ("HTTPRoute", "", None),
        ("HTTPRoute", "timeouts: {request: 2s}, ", None),
        ("HTTPRoute", "timeouts: {request: 0s}, ", Some(0)),
        ("HTTPRoute", "timeouts: {request: 10m}, ", Some(900)),
        ("HTTPRoute", "timeouts: {backendRequest: 10m}, ", Some(900)),
    ] {
        let resources = resources(&format!(
            "{GATEWAY}---
apiVersion: gateway.networking.k8s.io/v1
kind: {kind}
metadata: {{name: r, namespace: shop}}
spec: {{parentRefs: [{{name: edge}}], rules: [{{{timeouts}backendRefs: [{{name: a, port: 1}}]}}]}}
"
        ));
        let configuration: RouteConfiguration = read(&resources, Kind::Rds, "shop/edge/8080");
        let action = forwarded(&configuration.virtual_hosts[0].routes[0]);
        assert_eq!(action.idle_timeout.map(|it| it.seconds), idle, "{kind} {timeouts}");
        assert_eq!(action.flush_timeout.map(|it| it.seconds), idle.and(Some(300)), "{kind} {timeouts}");
    }
}
