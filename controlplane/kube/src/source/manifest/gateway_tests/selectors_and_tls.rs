//! Namespace selectors and BackendTLSPolicies.

use super::*;

fn object(version: &str, kind: &str, metadata: &str, spec: &str) -> String {
    format!("---\n{{apiVersion: {version}, kind: {kind}, metadata: {{{metadata}}}, spec: {{{spec}}}}}\n")
}

/// A route from `NAMESPACE.test` to the ports 80 and 443 of the Service `a`.
fn route(namespace: &str) -> String {
    let spec = format!(
        "parentRefs: [{{name: edge, namespace: shop}}], hostnames: [{namespace}.test],
         rules: [{{backendRefs: [{{name: a, port: 80}}, {{name: a, port: 443}}]}}]"
    );
    object("gateway.networking.k8s.io/v1", "HTTPRoute", &format!("name: r, namespace: {namespace}"), &spec)
}

fn with_selector(selector: &str) -> String {
    let allowed = format!("protocol: HTTP, allowedRoutes: {{namespaces: {{from: Selector, {selector}}}}}");
    let namespace = |metadata| object("v1", "Namespace", metadata, "");
    let namespaces = ["name: blue, labels: {tier: public}", "name: green, labels: {tier: private}"].map(namespace);
    GATEWAY.replace("protocol: HTTP", &allowed) + &namespaces.concat() + &["blue", "green", "shop"].map(route).concat()
}

#[test]
fn a_selector_admits_the_routes_of_matching_namespaces() {
    for (selector, admitted) in [
        ("{matchLabels: {tier: public}}", [true, false, false]),
        ("{matchLabels: {kubernetes.io/metadata.name: shop}}", [false, false, true]),
        ("{matchExpressions: [{key: tier, operator: Exists}]}", [true, true, false]),
        ("{matchExpressions: [{key: tier, operator: NotIn, values: [private]}]}", [true, false, true]),
        ("{}", [true, true, true]),
    ] {
        let shown = shown(&planned(&with_selector(&format!("selector: {selector}"))));
        assert_eq!(
            ["blue", "green", "shop"].map(|name| shown.contains(&format!("{name}.test"))),
            admitted,
            "{selector}"
        );
    }
}

#[test]
fn an_invalid_selector_admits_nothing_and_is_named() {
    for (selector, message) in
        [("", "requires `selector`"), ("selector: {matchExpressions: [{key: a, operator: Is}]}", "invalid `selector`")]
    {
        let planned = planned(&with_selector(selector));
        assert!(planned.gateways.is_empty() && troubles(&planned).concat().contains(message), "{selector}");
    }
    let error = manifest::parse("m.yaml", &with_selector("selector: {matchLabel: {a: b}}")).unwrap_err().to_string();
    assert!(error.contains("did you mean `matchLabels`?"), "{error}");
}

#[test]
fn a_backend_under_a_tls_policy_is_never_called() {
    let service =
        object("v1", "Service", "name: a, namespace: shop", "ports: [{name: web, port: 80}, {name: tls, port: 443}]");
    for (version, namespace, targets, called) in [
        ("v1", "shop", "targetRefs: [{group: '', kind: Service, name: a}]", 0),
        ("v1alpha2", "shop", "targetRef: {kind: Service, name: a}", 0),
        ("v1alpha3", "shop", "targetRefs: [{kind: Service, name: a, sectionName: tls}]", 1),
        ("v1", "shop", "targetRefs: [{kind: Service, name: a, sectionName: unknown}]", 0),
        ("v1", "shop", "targetRefs: [{kind: Service, name: b}]", 2),
        ("v1", "other", "targetRefs: [{kind: Service, name: a}]", 2),
    ] {
        let (version, metadata) =
            (format!("gateway.networking.k8s.io/{version}"), format!("name: p, namespace: {namespace}"));
        let policy = object(&version, "BackendTLSPolicy", &metadata, targets);
        let planned = planned(&[GATEWAY, &service, &route("shop"), &policy].concat());
        let upstreams = planned.gateways.values().flat_map(|gateway| gateway.upstreams());
        let ports: Vec<_> = upstreams.map(|upstream| upstream.backend.port.clone()).collect();
        assert_eq!(ports, [80, 443].map(portolan_core::catalog::served::PortRef::Number)[..called], "{targets}");
        assert_eq!(troubles(&planned).concat().contains("BackendTLSPolicy shop/p requires TLS"), called < 2);
    }
}
