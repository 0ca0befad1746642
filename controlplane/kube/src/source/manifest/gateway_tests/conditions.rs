//! Tests that errors are reported with Gateway API reasons and do not affect valid objects.

use super::*;

/// A Gateway, the HTTPRoute `shop/r` with `spec`, and a valid second route.
fn route(spec: &str) -> String {
    format!(
        "{GATEWAY}---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: r, namespace: shop}}
spec: {spec}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: sound, namespace: shop}}
spec: {{parentRefs: [{{name: edge}}], hostnames: [sound.test], rules: [{{backendRefs: [{{name: a, port: 80}}]}}]}}
"
    )
}

#[track_caller]
fn amiss(text: &str, expected: &[&str]) {
    let planned = planned(text);
    assert_eq!(troubles(&planned), expected);
    if text.contains("name: sound") {
        assert!(shown(&planned).contains("  sound.test\n   /* -> a.shop:80*1\n"), "{}", shown(&planned));
    }
}

#[test]
fn a_route_that_is_not_accepted_takes_nothing_with_it() {
    for (spec, reason, message) in [
        (
            "{parentRefs: [{name: edge, sectionName: x}]}",
            "NoMatchingParent",
            "the Gateway shop/edge has no such listener",
        ),
        ("{parentRefs: [{name: edge, port: 81}]}", "NoMatchingParent", "the Gateway shop/edge has no such listener"),
        (
            "{parentRefs: [{name: edge}], hostnames: ['a b']}",
            "UnsupportedValue",
            "`a b` is not a host name, such as shop.example.com or *.example.com",
        ),
        (
            "{parentRefs: [{name: edge}], rules: [{retry: {attempts: 2}}]}",
            "UnsupportedValue",
            "`retry` is not supported yet",
        ),
        (
            "{parentRefs: [{name: edge}], rules: [{filters: [{type: RequestMirror}]}]}",
            "UnsupportedValue",
            "the filter `RequestMirror` is not supported yet",
        ),
        (
            "{parentRefs: [{name: edge}], rules: [{matches: [{path: {type: RegularExpression, value: '('}}]}]}",
            "UnsupportedValue",
            "`(` is not a valid RE2 regular expression",
        ),
        (
            "{parentRefs: [{name: edge}], rules: [{matches: [{path: {type: RegularExpression, value: '(a{40}){1,30}'}}]}]}",
            "UnsupportedValue",
            "`(a{40}){1,30}` has more than 1000 repetitions, which RE2 rejects",
        ),
        (
            "{parentRefs: [{name: edge}], rules: [{matches: [{path: {value: a}}]}]}",
            "UnsupportedValue",
            "`a` is not a valid path",
        ),
        (
            "{parentRefs: [{name: edge}], rules: [{filters: [{type: URLRewrite, urlRewrite: {hostname: a.b}}, {type: RequestRedirect, requestRedirect: {hostname: a.b}}]}]}",
            "IncompatibleFilters",
            "RequestRedirect and URLRewrite cannot be in the same rule",
        ),
        (
            "{parentRefs: [{name: edge}], rules: [{matches: [{path: {type: Exact, value: /a}}], filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /b}}}]}]}",
            "IncompatibleFilters",
            "ReplacePrefixMatch needs every match of its rule to be a PathPrefix",
        ),
    ] {
        amiss(&route(spec), &[&format!("HTTPRoute shop/r: Accepted {reason}: {message}")]);
    }
}

#[test]
fn an_invalid_backend_rejects_its_share_of_requests() {
    for (backend, reason, message) in [
        ("{name: gone, port: 80}", "BackendNotFound", "Service shop/gone with port 80 not found"),
        ("{name: b}", "BackendNotFound", "the reference to the Service shop/b has no port"),
        (
            "{kind: Bucket, group: s3.io, name: b}",
            "InvalidKind",
            "a backend must be a Service or a ServiceImport, not a Bucket.s3.io",
        ),
        (
            "{name: b, namespace: other, port: 80}",
            "RefNotPermitted",
            "no ReferenceGrant lets this route use the Service other/b",
        ),
    ] {
        let spec = format!(
            "{{parentRefs: [{{name: edge}}], rules: [{{backendRefs: [{backend}, {{name: b, port: 80, weight: 3}}]}}]}}"
        );
        amiss(&route(&spec), &[&format!("HTTPRoute shop/r: ResolvedRefs {reason}: {message}")]);
        assert!(shown(&planned(&route(&spec))).contains("/* -> refused*1 b.shop:80*3"));
    }
}

#[test]
fn a_grant_lets_a_route_into_another_namespace() {
    let grant = "---
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: g, namespace: other}
spec:
  from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop}]
  to: [{group: '', kind: Service, name: b}]
";
    let spec = "{parentRefs: [{name: edge}], rules: [{backendRefs: [{name: b, namespace: other, port: 80}]}]}";
    amiss(&format!("{}{grant}", route(spec)), &[]);
    let other = spec.replace("name: b,", "name: c,");
    let refused =
        "HTTPRoute shop/r: ResolvedRefs RefNotPermitted: no ReferenceGrant lets this route use the Service other/c";
    amiss(&format!("{}{grant}", route(&other)), &[refused]);
}

#[test]
fn listeners_are_validated_one_by_one() {
    let text = format!(
        "{GATEWAY}  - {{name: udp, port: 53, protocol: UDP}}
  - {{name: twice, port: 8080, protocol: HTTP}}
  - {{name: tls, port: 8080, protocol: HTTPS, hostname: a.b, tls: {{certificateRefs: [{{name: c}}]}}}}
  - {{name: bare, port: 8443, protocol: HTTPS, tls: {{certificateRefs: [{{name: c}}]}}}}
  - {{name: mutual, port: 9443, protocol: HTTPS, tls: {{certificateRefs: [{{name: c}}], frontendValidation: {{}}}}}}
"
    );
    amiss(
        &text,
        &[
            "Gateway shop/edge listener udp: Accepted UnsupportedProtocol: the protocol `UDP` is not supported yet: expected HTTP or HTTPS",
            "Gateway shop/edge listener udp: Programmed Invalid: see the other conditions",
            "Gateway shop/edge listener twice: Conflicted HostnameConflict: listener web has the same hostname and port",
            "Gateway shop/edge listener twice: Programmed Invalid: see the other conditions",
            "Gateway shop/edge listener tls: Conflicted ProtocolConflict: port 8080 is used by listener web with a different protocol",
            "Gateway shop/edge listener tls: ResolvedRefs InvalidCertificateRef: Secret shop/c of type kubernetes.io/tls not found",
            "Gateway shop/edge listener tls: Programmed Invalid: see the other conditions",
            "Gateway shop/edge listener bare: ResolvedRefs InvalidCertificateRef: Secret shop/c of type kubernetes.io/tls not found",
            "Gateway shop/edge listener bare: Programmed Invalid: see the other conditions",
            "Gateway shop/edge listener mutual: Accepted UnsupportedValue: `frontendValidation` is not supported yet",
            "Gateway shop/edge listener mutual: ResolvedRefs InvalidCertificateRef: Secret shop/c of type kubernetes.io/tls not found",
            "Gateway shop/edge listener mutual: Programmed Invalid: see the other conditions",
        ],
    );
    assert_eq!(shown(&planned(&text)), "shop/edge\n 8080 http\n  *\n");
}

#[test]
fn a_listener_keeps_its_port_while_its_certificate_is_missing() {
    let listeners = GATEWAY.replace("protocol: HTTP}", "protocol: HTTPS, tls: {certificateRefs: [{name: c}]}}")
        + "  - {name: plain, port: 8080, protocol: HTTP}\n";
    let secret = "---
{apiVersion: v1, kind: Secret, type: kubernetes.io/tls, metadata: {name: c, namespace: shop}, stringData: {tls.crt: chain, tls.key: key}}
";
    let conflict = "Gateway shop/edge listener plain: Conflicted ProtocolConflict: port 8080 is used by listener web with a different protocol";
    for secret in ["", secret] {
        let troubles = troubles(&planned(&format!("{listeners}{secret}")));
        assert!(troubles.iter().any(|trouble| trouble == conflict), "{troubles:?}");
    }
}

#[test]
fn a_rejected_listener_conflicts_with_no_other() {
    let text = GATEWAY.replace("port: 8080, protocol: HTTP}", "port: 443, protocol: TLS}")
        + "  - {name: secure, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: c}]}}
  - {name: udp, port: 8080, protocol: UDP}
  - {name: plain, port: 8080, protocol: HTTP}
---
{apiVersion: v1, kind: Secret, type: kubernetes.io/tls, metadata: {name: c, namespace: shop}, stringData: {tls.crt: chain, tls.key: key}}
";
    let planned = planned(&text);
    assert_eq!(shown(&planned), "shop/edge\n 443 https secure * by shop/c\n  *\n 8080 http\n  *\n");
    assert!(!troubles(&planned).iter().any(|trouble| trouble.contains("Conflict")), "{:?}", troubles(&planned));
}

#[test]
fn a_certificate_that_broke_leaves_the_last_good_one() {
    let text = GATEWAY.replace("protocol: HTTP}", "protocol: HTTPS, tls: {certificateRefs: [{name: c}]}}");
    let objects = objects(&text);
    let last = Arc::new(Certificate { chain: b"chain".to_vec(), key: b"key".to_vec() });
    let broken = CertificateState::Broken("it holds no certificate".into(), Some(last));
    let planned = plan(&objects, &[("shop/c".parse().unwrap(), broken)].into(), known);
    assert_eq!(shown(&planned), "shop/edge\n 8080 https web * by shop/c\n  *\n");
    let reported = "Gateway shop/edge listener web: ResolvedRefs InvalidCertificateRef: the Secret shop/c: it holds no certificate";
    assert_eq!(troubles(&planned), [reported]);
}

#[test]
fn other_classes_are_none_of_ours() {
    let planned =
        planned(&route("{parentRefs: [{name: edge}]}").replace("gatewayClassName: portolan", "gatewayClassName: x"));
    assert_eq!((planned.statuses.gateways.len(), planned.statuses.routes.len(), planned.gateways.len()), (0, 0, 0));
}

#[test]
fn a_gateway_with_an_unknown_field_of_weight_is_refused() {
    for (field, given) in
        [("backendTLS", "{clientCertificateRef: {name: c}}"), ("infrastructure", "{labels: {team: edge}}")]
    {
        let planned = planned(&format!("{GATEWAY}  {field}: {given}\n"));
        assert!(planned.gateways.is_empty() && planned.refused.len() == 1);
        let expected = format!("Accepted UnsupportedValue: `{field}` of a Gateway is not supported yet");
        assert!(troubles(&planned)[0].contains(&expected), "{:?}", troubles(&planned));
    }
}

#[test]
fn regular_expressions_are_those_that_envoy_takes() {
    let is_taken = |pattern: &str| {
        let path = format!("{{type: RegularExpression, value: '{pattern}'}}");
        let spec = format!("{{parentRefs: [{{name: edge}}], rules: [{{matches: [{{path: {path}}}]}}]}}");
        troubles(&planned(&route(&spec))).is_empty()
    };
    let taken =
        r"/a--b a&&b~~ (?i)a(?-i:b) (?P<n_1>a) a*? (a*)+ \x41\/ [[:^alpha:]\d_-] [a-z0-9-_] \pL\p{Lu} ^a{1000}$";
    for pattern in taken.split(' ') {
        assert!(is_taken(pattern), "{pattern}");
    }
    let refused =
        r"/static/** .*+ \d++ a{2}{3} \p{Letter} \x{100} (?P<a.b>c) (?:){1001} [--!] [a&&b] [a[b]] (?ix)a \<a";
    let huge = format!("(?:{}){{1000}}", ".".repeat(900));
    for pattern in refused.split(' ').chain(["", huge.as_str()]) {
        assert!(!is_taken(pattern), "{pattern}");
    }
}
