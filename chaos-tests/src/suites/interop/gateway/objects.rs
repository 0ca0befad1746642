//! The Gateway API objects of the gateway cases, and their backends: the control plane's health port as a web server,
//! and the federation's backends.

use std::net::SocketAddr;

use portolan_topology::names::ServiceId;

use super::Gateway;
use crate::suites::interop::bootstrap::ZONE;
use crate::suites::interop::cases::{OTHER_ZONE, OWN_ZONE, WEST};
use crate::suites::interop::federation::{Federation, PORT};
use crate::suites::interop::subject::NAMESPACE;

/// The manifest with the gateways' certificate.
pub(super) const SECRET_FILE: &str = "edge-cert.json";
const SHARD_FILE: &str = "shard.json";
/// The pod of the shard `blue`.
pub(super) const SHARD_POD: &str = "echo-use1-us-east-1a-1";
/// Services with backends in one zone or cluster each. No route refers to the last one initially.
const BACKENDS: [(&str, &str); 3] = [("near", OWN_ZONE), ("far", WEST), ("next", OTHER_ZONE)];

/// A typical expression that exceeds Envoy's default regex size limit, for which Envoy would NACK all routes.
const ORDER: &str = r"orders/\w{32}/items/\w{32}";

/// The backend of the route `echo`.
#[derive(Debug, Clone, Copy)]
pub(super) enum Echo<'a> {
    /// A federated service.
    Federated(&'a ServiceId),
    /// A Service that no route has used before, with endpoints only in the other zone.
    Next,
}

/// Writes all objects for `gateways`, including their certificate.
pub(super) async fn publish(
    federation: &mut Federation,
    gateways: &[Gateway],
    certificate: String,
    service: &ServiceId,
) -> anyhow::Result<()> {
    federation.publish(SECRET_FILE, certificate)?;
    federation.publish(SHARD_FILE, pod_of_a_shard())?;
    for (service, backends) in BACKENDS {
        federation.offer_part(service, backends)?;
    }
    // A route fails the share of requests for a service that is not known yet.
    federation.until_discovered().await?;
    let web = web_server("hello", federation.home()?.metrics);
    let edges: String = gateways.iter().map(gateway).collect();
    let hello = route("HTTPRoute", "hello", "{name: hello, port: 80}", gateways);
    let split = format!("{{name: near, port: {PORT}, weight: 80}}, {{{}, weight: 20}}", import("far"));
    let split = route("GRPCRoute", "split", &split, gateways);
    federation.publish("edges.yaml", web + &edges + &hello + &split)?;
    lead(federation, gateways, Echo::Federated(service))
}

/// Sets the backend of the route `echo` of `gateways`.
pub(super) fn lead(federation: &mut Federation, gateways: &[Gateway], echo: Echo<'_>) -> anyhow::Result<()> {
    let backend = match echo {
        Echo::Federated(service) => format!("{{{}}}", import(service.name())),
        Echo::Next => format!("{{name: next, port: {PORT}}}"),
    };
    federation.publish("echo-route.yaml", route("GRPCRoute", "echo", &backend, gateways))
}

/// Deletes the shard's Pod manifest, which would also apply to the other clients' services.
pub(super) fn forget_the_shard(federation: &mut Federation) -> anyhow::Result<()> {
    federation.unpublish(SHARD_FILE)
}

fn gateway(gateway: &Gateway) -> String {
    let (name, host, port) = (gateway.name, gateway.listen.ip(), gateway.listen.port());
    let plain = gateway.plain.port();
    format!(
        "---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{name: {name}, namespace: {NAMESPACE}}}
spec:
  gatewayClassName: portolan
  addresses: [{{type: IPAddress, value: {host}}}]
  listeners:
  - {{name: plain, port: {plain}, protocol: HTTP}}
  - name: secure
    hostname: '*.test'
    port: {port}
    protocol: HTTPS
    tls: {{certificateRefs: [{{name: edge-cert}}]}}
"
    )
}

/// The `backendRef` fields for a federated service.
fn import(service: &str) -> String {
    format!("group: multicluster.x-k8s.io, kind: ServiceImport, name: {service}, port: {PORT}")
}

/// A route that sends all requests to `backends`.
fn route(kind: &str, name: &str, backends: &str, gateways: &[Gateway]) -> String {
    let rules = format!(
        "
  - backendRefs: [{backends}]
  - matches: [{{headers: [{{name: order, type: RegularExpression, value: '{ORDER}'}}]}}]
    backendRefs: [{backends}]"
    );
    route_with(kind, name, &rules, gateways)
}

/// A route for the host `NAME.test`.
pub(super) fn route_with(kind: &str, name: &str, rules: &str, gateways: &[Gateway]) -> String {
    let parents: Vec<String> = gateways.iter().map(|gateway| format!("{{name: {}}}", gateway.name)).collect();
    let parents = parents.join(", ");
    format!(
        "---
apiVersion: gateway.networking.k8s.io/v1
kind: {kind}
metadata: {{name: {name}, namespace: {NAMESPACE}}}
spec:
  parentRefs: [{parents}]
  hostnames: [{name}.test]
  rules:{rules}
"
    )
}

fn pod_of_a_shard() -> String {
    serde_json::json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": SHARD_POD,
            "namespace": NAMESPACE,
            "labels": {"colour": "blue"},
            "annotations": {"portolan.dev/shard-label": "colour"},
        },
    })
    .to_string()
}

/// A Service whose port 80 forwards to `at`.
pub(super) fn web_server(name: &str, at: SocketAddr) -> String {
    let (host, port) = (at.ip(), at.port());
    format!(
        "apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: {NAMESPACE}}}
spec: {{ports: [{{port: 80}}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: {name}-1, namespace: {NAMESPACE}, labels: {{kubernetes.io/service-name: {name}}}}}
addressType: IPv4
ports: [{{port: {port}}}]
endpoints: [{{addresses: [{host}], zone: {ZONE}, conditions: {{ready: true}}}}]
"
    )
}
