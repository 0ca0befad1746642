use portolan_topology::service::Endpoint;

use super::*;

/// One line per port and address: `checkout.shop:80 grpc z-1 10.0.0.1:9090 Ready`.
fn shown(manifest: &Manifest) -> Vec<String> {
    let (services, _) = join([("test.yaml", manifest)], &BTreeMap::new());
    let mut lines = Vec::new();
    for (id, service) in services {
        for port in &service.ports {
            let name = port.name.as_deref().unwrap_or("-");
            let zones = &service.endpoints[&port.number];
            if zones.is_empty() {
                lines.push(format!("{id}:{} {name}", port.number));
            }
            for (zone, endpoints) in zones {
                let zone = zone.as_ref().map_or("-", ZoneName::as_str);
                for endpoint in endpoints {
                    let Endpoint { address, health, .. } = endpoint;
                    lines.push(format!("{id}:{} {name} {zone} {address} {health:?}", port.number));
                }
            }
        }
    }
    lines
}

fn check(text: &str, expected: &[&str]) {
    let (manifest, _) = parse("test.yaml", text).unwrap_or_else(|refused| panic!("{refused}"));
    assert_eq!(shown(&manifest), expected);
}

fn refused(text: &str, first_line: &str) {
    let refused = parse("test.yaml", text).map(|(manifest, _)| shown(&manifest)).unwrap_err().to_string();
    assert_eq!(refused.lines().next().unwrap(), first_line, "{refused}");
}

const SERVICE: &str =
    "{apiVersion: v1, kind: Service, metadata: {name: checkout, namespace: shop}, spec: {ports: [{port: 80}]}}";

fn with_slice(rest: &str) -> String {
    format!(
        "{SERVICE}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: checkout-x, namespace: shop, labels: {{kubernetes.io/service-name: checkout}}}}
{rest}"
    )
}

/// Output of `kubectl get service,endpointslice -o yaml`, including fields that the parser ignores.
const KUBECTL: &str = r#"apiVersion: v1
items:
- apiVersion: v1
  kind: Service
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"v1","kind":"Service"}
    creationTimestamp: "2026-11-20T09:12:44Z"
    name: checkout
    namespace: shop
    resourceVersion: "812"
    uid: 2a1b5f0e-0a37-4a3f-9a55-5b3c0f4d1c11
  spec:
    clusterIP: None
    clusterIPs:
    - None
    internalTrafficPolicy: Cluster
    ipFamilies:
    - IPv4
    ports:
    - name: grpc
      port: 8080
      protocol: TCP
      targetPort: 9090
    - name: metrics
      port: 9100
      protocol: TCP
      targetPort: metrics
    - name: dns
      port: 53
      protocol: UDP
      targetPort: 53
    selector:
      app: checkout
    sessionAffinity: None
    type: ClusterIP
  status:
    loadBalancer: {}
- addressType: IPv4
  apiVersion: discovery.k8s.io/v1
  endpoints:
  - addresses:
    - 10.1.2.3
    conditions:
      ready: true
      serving: true
      terminating: false
    nodeName: node-1
    targetRef:
      kind: Pod
      name: checkout-1
      namespace: shop
    zone: us-east-1a
  - addresses:
    - 10.1.2.4
    conditions:
      ready: false
      serving: true
      terminating: true
    zone: us-east-1b
  kind: EndpointSlice
  metadata:
    generateName: checkout-
    labels:
      endpointslice.kubernetes.io/managed-by: endpointslice-controller.k8s.io
      kubernetes.io/service-name: checkout
    name: checkout-7xk2p
    namespace: shop
    ownerReferences:
    - apiVersion: v1
      blockOwnerDeletion: true
      controller: true
      kind: Service
      name: checkout
      uid: 2a1b5f0e-0a37-4a3f-9a55-5b3c0f4d1c11
  ports:
  - name: metrics
    port: 9100
    protocol: TCP
  - name: grpc
    port: 9090
    protocol: TCP
- apiVersion: apps/v1
  kind: Deployment
  metadata:
    name: checkout
  spec:
    ports: not-what-a-service-has
kind: List
metadata:
  resourceVersion: ""
"#;

#[test]
fn what_kubectl_prints_is_read() {
    check(
        KUBECTL,
        &[
            "checkout.shop:8080 grpc us-east-1a 10.1.2.3:9090 Ready",
            "checkout.shop:8080 grpc us-east-1b 10.1.2.4:9090 Draining",
            "checkout.shop:9100 metrics us-east-1a 10.1.2.3:9100 Ready",
            "checkout.shop:9100 metrics us-east-1b 10.1.2.4:9100 Draining",
        ],
    );
}

#[test]
fn json_is_read_as_well() {
    let json = r#"{"apiVersion": "v1", "kind": "ServiceList", "items": [
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "a"}, "spec": {"ports": [{"port": 80}]}}]}"#;
    check(json, &["a.default:80 -"]);
}

#[test]
fn conditions_become_health() {
    for (conditions, health) in [
        ("{}", "Ready"),
        ("{ready: null, serving: null, terminating: null}", "Ready"),
        ("{ready: false}", "NotReady"),
        ("{ready: true, terminating: false}", "Ready"),
        ("{ready: false, serving: true, terminating: true}", "Draining"),
        ("{ready: false, serving: false, terminating: true}", "NotReady"),
        ("{ready: false, terminating: true}", "NotReady"),
    ] {
        let text = format!(
            "addressType: IPv4\nports: [{{port: 9090}}]\nendpoints: [{{addresses: [10.0.0.1], conditions: {conditions}}}]"
        );
        check(&with_slice(&text), &[&format!("checkout.shop:80 - - 10.0.0.1:9090 {health}")]);
    }
}

#[test]
fn several_slices_are_one_list_and_an_address_appears_once() {
    let slice = |name: &str, family: &str, endpoints: &str| {
        format!(
            "\n---\n{{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: {family}, ports: [{{name: '', port: 9090}}],
            metadata: {{name: {name}, namespace: shop, labels: {{kubernetes.io/service-name: checkout}}}}, endpoints: {endpoints}}}"
        )
    };
    let text = [
        SERVICE.to_owned(),
        slice(
            "one",
            "IPv4",
            "[{addresses: [10.0.0.2], zone: z-1}, {addresses: [10.0.0.1], zone: z-1, conditions: {ready: false}}]",
        ),
        slice("two", "IPv4", "[{addresses: [10.0.0.1, 10.9.9.9], zone: z-2}]"),
        slice("six", "IPv6", "[{addresses: ['fd00::1'], zone: z-1}]"),
        slice("of-none", "IPv4", "null"),
    ];
    check(
        &text.concat(),
        &[
            "checkout.shop:80 - z-1 10.0.0.2:9090 Ready",
            "checkout.shop:80 - z-1 [fd00::1]:9090 Ready",
            "checkout.shop:80 - z-2 10.0.0.1:9090 Ready",
        ],
    );
}

#[test]
fn what_is_nobodys_or_cannot_be_dialled_is_left_out() {
    check("# nothing\n", &[]);
    check("{apiVersion: v1, kind: Service, metadata: {name: a}, spec: {type: ExternalName, externalName: b.c}}", &[]);
    check("{apiVersion: serving.knative.dev/v1, kind: Service, metadata: {name: a}}", &[]);
    check("{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: a}, addressType: IPv4}", &[]);
    check(&with_slice("addressType: IPv4\nports: [{}]\nendpoints: [{addresses: [10.0.0.1]}]"), &["checkout.shop:80 -"]);
    let (manifest, warnings) =
        parse("test.yaml", &with_slice("addressType: FQDN\nendpoints: [{addresses: [a.b]}]")).unwrap();
    assert_eq!(shown(&manifest), ["checkout.shop:80 -"]);
    assert_eq!(warnings.len(), 1);
}

#[test]
fn malformed_objects_are_rejected_with_their_position() {
    refused("kind: [", "test.yaml:1:7: unclosed bracket '['");
    refused("kind: Service", "test.yaml:1:1: the Service has no `apiVersion`; expected a Kubernetes object");
    refused("metadata: {name: a}", "test.yaml:1:1: the object has no `kind`; expected a Kubernetes object");
    refused(
        "apiVersion: v1\nkind: Service\nmetadata: {name: Checkout}\n",
        "test.yaml:3:18: `Checkout` is not a valid service name: only lower-case letters, digits and `-` are allowed",
    );
    refused(
        "apiVersion: v1\nkind: Service\nmetadata: {name: a, namespace: Shop}\n",
        "test.yaml:3:32: `Shop` is not a valid namespace name: only lower-case letters, digits and `-` are allowed",
    );
    refused(
        "apiVersion: v1\nkind: Service\nmetadata: {name: a}\nspec:\n  ports:\n  - port: 70000\n",
        "test.yaml:6:11: 70000 is not a port; expected a number from 1 to 65535",
    );
    refused(
        &with_slice("addressType: IPv4\nports: [{port: 80}]\nendpoints: [{addresses: [fd00::1]}]"),
        "test.yaml:8:26: `fd00::1` does not match the slice's addressType; expected an IPv4 address",
    );
    refused(&with_slice("addressType: IPV4"), "test.yaml:6:14: unknown address type `IPV4`; expected `IPv4` or `IPv6`");
    refused(&format!("{SERVICE}\n---\n{SERVICE}"), "test.yaml:3:50: duplicate Service shop/checkout in this file");
    refused(
        "{apiVersion: discovery.k8s.io/v1beta1, kind: EndpointSlice}",
        "test.yaml:1:1: unsupported EndpointSlice version `discovery.k8s.io/v1beta1`; expected apiVersion `discovery.k8s.io/v1`",
    );
}

#[test]
fn all_errors_of_a_file_are_reported_at_once() {
    let text = with_slice(
        "addressType: IPv4\nports: [{port: 0}]\nendpoints: [{addresses: [x]}, {addresses: [y]}, {addresses: []}]",
    );
    let reported = parse("test.yaml", &text).unwrap_err();
    assert_eq!(reported.count(), 4, "{reported}");
}

proptest::proptest! {
    /// Parsing any content returns objects or errors, and never panics.
    #[test]
    fn nothing_in_a_file_can_break_the_reader(cut in 0..KUBECTL.len(), garbage in "[ -~\\n]{0,20}") {
        if KUBECTL.is_char_boundary(cut) {
            let _ = parse("test.yaml", &format!("{}{garbage}{}", &KUBECTL[..cut], &KUBECTL[cut..]));
            let _ = parse("test.yaml", &KUBECTL[..cut]);
        }
    }
}

#[test]
fn a_malformed_gateway_api_object_is_an_error_of_its_file() {
    for (text, invalid) in [
        (
            "apiVersion: gateway.networking.k8s.io/v1\nkind: Gateway\nmetadata: {name: g}\nspec: {listeners: []}\n",
            "m.yaml:4:7: `spec`: the field `gatewayClassName` is missing",
        ),
        (
            "apiVersion: gateway.networking.k8s.io/v1alpha2\nkind: GRPCRoute\nmetadata: {name: g}\nspec: {}\n",
            "m.yaml:1:1: unsupported GRPCRoute version `gateway.networking.k8s.io/v1alpha2`; expected apiVersion `gateway.networking.k8s.io/v1`",
        ),
        (
            "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {name: r}\nspec: {rules: [{backendRefs: [{name: a, port: x}]}]}\n",
            "m.yaml:4:",
        ),
    ] {
        let refused = parse("m.yaml", text).unwrap_err().to_string();
        assert!(refused.starts_with(invalid), "{refused}");
    }
}

#[test]
fn of_a_route_in_two_files_the_first_counts() {
    let route = |host: &str| {
        let text = format!(
            "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {{name: r, namespace: shop}}\nspec: {{hostnames: [{host}]}}\n"
        );
        parse("m.yaml", &text).unwrap().0
    };
    let (a, b) = (route("a.test"), route("b.test"));
    let (joined, repeated) =
        gateway::join([("a.yaml", a.gateways().unwrap()), ("b.yaml", b.gateways().unwrap())], true);
    assert!(joined.synced);
    let hosts: Vec<_> = joined.http_routes.values().flat_map(|route| route.spec.hostnames.clone()).collect();
    assert_eq!(hosts, ["a.test"]);
    assert_eq!(
        repeated,
        [("b.yaml".to_owned(), "duplicate HTTPRoute shop/r; the one in another file is used".to_owned())]
    );
}

#[test]
fn only_secrets_of_certificates_are_kept() {
    let secret = |kind: &str| {
        format!(
            "{{apiVersion: v1, kind: Secret, metadata: {{name: s, namespace: shop}}, type: {kind}, data: {{tls.crt: YQ==, tls.key: Yg==}}}}\n"
        )
    };
    let kept = |kind: &str| {
        parse("m.yaml", &secret(kind))
            .unwrap()
            .0
            .gateways()
            .map_or(vec![], |all| all.certificates.values().cloned().collect::<Vec<_>>())
    };
    assert!(kept("Opaque").is_empty());
    let [certificate] = &kept("kubernetes.io/tls")[..] else { panic!("one") };
    assert_eq!((certificate.chain.as_slice(), certificate.key.as_slice()), (&b"a"[..], &b"b"[..]));
    assert!(!format!("{certificate:?}").contains("98"), "keys are shown nowhere");
}

#[test]
fn a_pod_takes_the_same_annotations_as_a_service() {
    let pod = |annotation: &str| {
        format!("{{apiVersion: v1, kind: Pod, metadata: {{name: a, namespace: shop, annotations: {{{annotation}}}}}}}")
    };
    assert!(parse("test.yaml", &pod("portolan.dev/weight: '3'")).is_ok());
    assert!(parse("test.yaml", &pod("portolan.dev/capacity: '300'")).is_ok());
    assert!(parse("test.yaml", &pod("portolan.dev/warmup: 30s")).is_ok());
    refused(
        &pod("portolan.dev/capacity: '-3'"),
        "test.yaml:1:103: portolan.dev/capacity: `-3` is not a whole number from 1 to 10000000",
    );
}

#[test]
fn a_shard_is_a_label_of_the_object_s_own() {
    let pod = |labels: &str| {
        format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: a, namespace: shop, labels: {{{labels}}}, \
             annotations: {{portolan.dev/shard-label: data}}}}}}"
        )
    };
    assert!(parse("test.yaml", &pod("data: eu")).is_ok());
    refused(&pod("date: eu"), "test.yaml:1:126: portolan.dev/shard-label: it has no label `data`");
}

/// An object of the Gateway API with what `kubectl` prints around its `spec`, which is on line 4.
fn of_the_gateway_api(kind: &str, spec: &str) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: {kind}
metadata: {{name: a, uid: b, labels: {{c: d}}, creationTimestamp: null}}
spec: {spec}
status: {{conditions: []}}
"
    )
}

#[test]
fn a_misspelled_gateway_api_field_is_an_error() {
    for (kind, spec, given, meant) in [
        ("HTTPRoute", "{rules: [{match: []}]}", "match", "matches"),
        ("HTTPRoute", "{parentRefs: [{name: a, sectioName: b}]}", "sectioName", "sectionName"),
        ("GRPCRoute", "{rules: [{backendRefs: [{name: a, wieght: 1}]}]}", "wieght", "weight"),
        ("Gateway", "{gatewayClassName: portolan, listeners: [], adresses: []}", "adresses", "addresses"),
        ("ReferenceGrant", "{from: [], to: [{kind: Secret, names: a}]}", "names", "name"),
    ] {
        let refused = parse("m.yaml", &of_the_gateway_api(kind, spec)).unwrap_err().to_string();
        let column = "spec: ".len() + spec.find(given).unwrap() + 1;
        assert!(refused.starts_with(&format!("m.yaml:4:{column}: unknown field `{given}`")), "{refused}");
        assert!(refused.contains(&format!("did you mean `{meant}`?")), "{refused}");
    }
}

#[test]
fn no_field_of_the_gateway_api_is_an_error() {
    for (kind, spec) in [
        ("HTTPRoute", "{useDefaultGateways: None, hostnames: null, rules: [{name: a, retry: {attempts: 2}}]}"),
        (
            "HTTPRoute",
            "{rules: [{filters: [{type: CORS, cors: {maxAge: 1}}, {type: ExternalAuth, externalAuth: {}}]}]}",
        ),
        ("GRPCRoute", "{rules: [{name: a, filters: [{type: RequestMirror, requestMirror: {}, extensionRef: {}}]}]}"),
        (
            "Gateway",
            "{gatewayClassName: a, defaultScope: None, listeners: [{name: a, port: 1, protocol: HTTP, allowedRoutes: {namespaces: {selector: {matchLabels: {}}}}}]}",
        ),
    ] {
        check(&of_the_gateway_api(kind, spec), &[]);
    }
}

fn warnings(text: &str) -> Vec<String> {
    let (manifest, warnings) = parse("m.yaml", text).unwrap_or_else(|refused| panic!("{refused}"));
    let (_, joined) = join([("m.yaml", &manifest)], &BTreeMap::new());
    warnings.iter().map(|warning| warning.0.headline()).chain(joined.into_iter().map(|(_, text)| text)).collect()
}

#[test]
fn unrelated_objects_never_stop_a_file() {
    let nested = |depth| format!("{}1{}", "{a: ".repeat(depth), "}".repeat(depth));
    for unrelated in [
        format!("apiVersion: a.example/v1\nkind: Widget\nspec: {}", nested(1000)),
        format!(
            "{{apiVersion: v1, kind: List, items: [{{apiVersion: a.example/v1, kind: Widget, spec: {}}}]}}",
            nested(90)
        ),
        "apiVersion: apps/v1\nkind: Deployment\nmetadata:\n  labels: {a: b, a: c}".to_owned(),
        "apiVersion: v1\nkind: 'ConfigMap' # templated\ndata: {{ toYaml .Values }\n".to_owned(),
        "{apiVersion: v1, kind: Secret, metadata: {name: s}, data: {password: 'ENC[abc]'}}".to_owned(),
        "{apiVersion: v1, kind: ServiceAccount, metadata: {name: s}}".to_owned(),
        "{apiVersion: v1, kind: Node, metadata: {name: n, labels: {topology.kubernetes.io/zone: ''}}}".to_owned(),
        "{apiVersion: networking.istio.io/v1, kind: Gateway}".to_owned(),
        "kind: Kustomization\nresources: [a.yaml]".to_owned(),
        of_the_gateway_api("Gateway", "{gatewayClassName: other, future: true}"),
    ] {
        for text in [format!("{unrelated}\n---\n{SERVICE}"), format!("{SERVICE}\n---\n{unrelated}")] {
            check(&text, &["checkout.shop:80 -"]);
            assert_eq!(warnings(&text), [""; 0]);
        }
    }
    // A missing `---` must not hide a Service.
    assert!(parse("m.yaml", "apiVersion: v1\nkind: ConfigMap\napiVersion: v1\nkind: Service\n").is_err());
}

#[test]
fn an_ignored_object_that_looks_meant_for_portolan_gets_a_warning() {
    let object =
        |version: &str, kind: &str| format!("{{apiVersion: {version}, kind: '{kind}', metadata: {{name: a}}}}");
    for (text, warning) in [
        (object("v1", "service"), "kind `service` of `v1` is ignored; did you mean `Service` of `v1`?"),
        (object("v1", "Service "), "did you mean `Service`"),
        (object("v1", "Sevrice"), "did you mean `Service`"),
        (object("v1", "Ｓｅｒｖｉｃｅ"), "write it in ASCII letters"),
        (object("V1", "Service"), "did you mean `Service` of `v1`"),
        (object("apps/v1", "Service"), "did you mean `Service` of `v1`"),
        (object("discovery.k8s.io/v1", "EndpointSlices"), "did you mean `EndpointSlice`"),
        (object("gateway.networking.k8s.io/v1", "HttpRoute"), "did you mean `HTTPRoute`"),
        (object("gateway.networking.k8s.io/v1alpha2", "TLSRoute"), "is ignored; it is not supported"),
        (object("v1", "Endpoints"), "write an EndpointSlice instead"),
        (object("portolan.dev/v1alpha1", "Drain"), "`portolan policy apply`"),
        ("replicas: 3".to_owned(), "it has no `apiVersion` and no `kind`"),
        (SERVICE.replace("ports", "Ports"), "unknown field `Ports` is ignored; did you mean `ports`?"),
        (of_the_gateway_api("Gateway", "{gatewayClassName: Portolan}"), "did you mean `portolan`?"),
        (with_slice("addressType: IPv4").replace("service-name", "service"), "it has no label"),
        (with_slice("addressType: IPv4").replace(SERVICE, ""), "no file has its Service `checkout.shop`"),
    ] {
        let found = warnings(&text);
        assert!(matches!(&found[..], [only] if only.contains(warning)), "{text}: {found:?}");
    }
}

#[test]
fn service_fields_that_do_not_apply_are_noted_and_hostnames_are_kept() {
    let details = |text: &str| {
        let joined = join_all([("m.yaml", &parse("m.yaml", text).unwrap().0)], &BTreeMap::new());
        joined.details.into_values().next().unwrap_or_default()
    };
    let spec = |field: &str| SERVICE.replace("ports:", &format!("{field}, ports:"));
    for (text, note) in [
        (
            spec("type: ExternalName, externalName: db.example"),
            "ExternalName Service, which has no endpoints; dial `db.example`",
        ),
        (spec("internalTrafficPolicy: Local"), "`internalTrafficPolicy: Local` does not apply"),
        (spec("trafficDistribution: PreferSameNode"), "`trafficDistribution: PreferSameNode` does not apply"),
        (spec("sessionAffinity: ClientIP"), "`sessionAffinity: ClientIP` does not apply"),
        (SERVICE.replace("80", "53, protocol: UDP"), "it has no TCP port"),
        (
            with_slice("addressType: IPv4\nports: [{name: web, port: 80}]\nendpoints: [{addresses: [10.0.0.1]}]"),
            "no EndpointSlice has a port without a name",
        ),
    ] {
        let found = details(&text);
        assert!(matches!(&found.notes[..], [only] if only.contains(note)), "{text}: {found:?}");
    }
    assert_eq!(details(KUBECTL), Arc::default());
    let named = details(&KUBECTL.replace("nodeName: node-1", "hostname: checkout-1"));
    assert_eq!(named.hosts, [("checkout-1".into(), IpAddr::from([10, 1, 2, 3]))]);
}

#[test]
fn a_label_or_annotation_without_a_value_is_empty_text() {
    let service = |metadata: &str| SERVICE.replace("namespace: shop", &format!("namespace: shop, {metadata}"));
    for metadata in ["annotations: {owner: }", "labels: {team: null}", "annotations: null, labels: null"] {
        check(&service(metadata), &["checkout.shop:80 -"]);
    }
    let error = parse("test.yaml", &service("annotations: {portolan.dev/weight: }")).map(drop).unwrap_err();
    assert!(error.to_string().contains("portolan.dev/weight: `` is not a whole number"), "{error}");
}
