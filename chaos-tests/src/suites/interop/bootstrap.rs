//! What a client is told before it starts: what `portolan bootstrap` prints, as it is. An Envoy that stands beside its client
//! gets a listener of its own with it, and one that speaks the state of the world what it cannot ask for.

use std::net::SocketAddr;

use anyhow::Context;
use portolan_topology::names::ServiceId;
use serde_json::{Value, json};

use super::federation::{Federation, PORT};
use super::routes;
use super::security::Security;
use crate::clients::envoy::{listener, over_ads, type_url};

/// The zone that every client of the suite lives in.
pub(super) const ZONE: &str = "us-east-1a";
/// Whose names clients may use, too.
const AUTHORITY: &str = "portolan.test";

/// A client's control plane, and who the client is.
#[derive(Debug, Clone)]
pub(super) struct Connection {
    /// `node.id`.
    pub node: String,
    /// The control plane.
    pub server: SocketAddr,
    /// How to talk to it.
    pub security: Security,
    /// What the client calls; `None`: the service of its own.
    pub service: Option<ServiceId>,
    /// How the client says what it wants.
    pub names: Names,
    /// Whether an Envoy asks for nothing but endpoints, and not over ADS.
    pub endpoints_alone: bool,
}

/// How a client names a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Names {
    /// `xds:///checkout.shop`
    Short,
    /// `xds://AUTHORITY/checkout.shop`, asked for as an `xdstp` name.
    OfAuthority,
}

impl Connection {
    /// The target of a client's calls.
    pub(super) fn target(&self, service: &ServiceId) -> String {
        match self.names {
            Names::Short => format!("xds:///{service}"),
            Names::OfAuthority => format!("xds://{AUTHORITY}/{service}"),
        }
    }
}

/// What `portolan bootstrap KIND` prints for the client `node`, told what else `flags` say.
pub(super) async fn printed(
    federation: &Federation,
    kind: &str,
    node: &str,
    security: Security,
    flags: &[&str],
) -> anyhow::Result<Value> {
    let certs = federation.paths.certs();
    let [ca, certificate, key] =
        ["ca.pem", "client.pem", "client-key.pem"].map(|it| certs.join(it).display().to_string());
    let security: &[&str] = match security {
        Security::Plain => &["--plaintext"],
        Security::Tls => &["--tls-ca", &ca],
        Security::Mtls => &["--tls-ca", &ca, "--tls-cert", &certificate, "--tls-key", &key],
    };
    let who = ["bootstrap", kind, "--zone", ZONE, "--node-id", node];
    let arguments = [&who[..], security, flags].concat();
    let text = federation.portolan.run(&arguments).await?;
    serde_json::from_str(&text).with_context(|| format!("`portolan bootstrap {kind}` did not print JSON"))
}

/// The same from the topology file: the control plane may not be there yet.
async fn for_client(federation: &Federation, kind: &str, to: &Connection, flags: &[&str]) -> anyhow::Result<Value> {
    let (topology, server) = (federation.paths.topology().display().to_string(), to.server.to_string());
    let place = ["--topology", &topology, "--server", &server];
    let flags = [&place[..], flags].concat();
    printed(federation, kind, &to.node, to.security, &flags).await
}

/// gRPC's.
pub(super) async fn grpc(federation: &Federation, connection: &Connection) -> anyhow::Result<Value> {
    let mut bootstrap = for_client(federation, "grpc", connection, &[]).await?;
    if connection.names == Names::OfAuthority {
        let listeners = format!("xdstp://{AUTHORITY}/envoy.config.listener.v3.Listener/%s");
        bootstrap["authorities"] = json!({AUTHORITY: {"client_listener_resource_name_template": listeners}});
    }
    Ok(bootstrap)
}

/// The two ends of an Envoy that stands beside its client.
#[derive(Debug, Clone, Copy)]
pub(super) struct EnvoyPorts {
    /// Where it takes calls.
    pub listen: SocketAddr,
    /// Its admin interface.
    pub admin: SocketAddr,
}

/// Envoy's. Its listener takes every call to `service`. Routes and endpoints come over ADS; the cluster too with `delta`, on
/// demand and by name. In the state of the world Envoy cannot ask for a cluster by name, so that it stands here, and with it
/// those to which routes lead later.
pub(super) async fn envoy(
    federation: &Federation,
    connection: &Connection,
    ports: EnvoyPorts,
    service: &ServiceId,
    delta: bool,
) -> anyhow::Result<Value> {
    let service = format!("{service}:{PORT}");
    let mut bootstrap =
        for_client(federation, "envoy", connection, &["--admin-listen", &ports.admin.to_string()]).await?;
    if connection.endpoints_alone {
        return without_ads(bootstrap, ports.listen, &service, delta);
    }
    let own = &mut bootstrap["static_resources"];
    let routes = json!({"route_config_name": service, "config_source": over_ads()});
    own["listeners"] = json!([listener(ports.listen, ("rds", routes), delta)]);
    if !delta {
        let routed = routes::BACKENDS.map(routes::cluster);
        let clusters = std::iter::once(&service).chain(&routed).map(|name| cluster(name));
        own["clusters"].as_array_mut().context("the bootstrap has no clusters")?.extend(clusters);
        speak_the_state_of_the_world(&mut bootstrap);
    }
    Ok(bootstrap)
}

/// Route and cluster are its own, and the endpoints come from `EndpointDiscoveryService`, as `docs/envoy.md` shows it.
fn without_ads(mut bootstrap: Value, listen: SocketAddr, service: &str, delta: bool) -> anyhow::Result<Value> {
    bootstrap.as_object_mut().context("the bootstrap is not a JSON object")?.remove("dynamic_resources");
    let api_type = if delta { "DELTA_GRPC" } else { "GRPC" };
    let mut cluster = cluster(service);
    cluster["eds_cluster_config"]["eds_config"] = json!({
        "resource_api_version": "V3",
        "api_config_source": {
            "api_type": api_type,
            "transport_api_version": "V3",
            "grpc_services": [{"envoy_grpc": {"cluster_name": "portolan"}}],
        },
    });
    let route = json!({"match": {"prefix": "/"}, "route": {"cluster": service}});
    let routes = json!({"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [route]}]});
    let own = &mut bootstrap["static_resources"];
    own["listeners"] = json!([listener(listen, ("route_config", routes), false)]);
    own["clusters"].as_array_mut().context("the bootstrap has no clusters")?.push(cluster);
    Ok(bootstrap)
}

/// Envoy's other variant of ADS, which `portolan bootstrap` does not print.
pub(super) fn speak_the_state_of_the_world(bootstrap: &mut Value) {
    bootstrap["dynamic_resources"]["ads_config"]["api_type"] = json!("GRPC");
}

/// As Portolan describes a cluster to an Envoy.
fn cluster(service: &str) -> Value {
    const HTTP_OPTIONS: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
    json!({
        "name": service,
        "type": "EDS",
        "connect_timeout": "1s",
        "eds_cluster_config": {"eds_config": over_ads()},
        "lb_policy": "LEAST_REQUEST",
        "circuit_breakers": {"thresholds": [{"max_requests": 100_000, "max_retries": 100_000}]},
        "lrs_report_endpoint_metrics": ["named_metrics.*"],
        "common_lb_config": {"healthy_panic_threshold": {"value": 0}, "locality_weighted_lb_config": {}},
        "outlier_detection": {
            "consecutive_5xx": 5,
            "interval": "1s",
            "base_ejection_time": "10s",
            "max_ejection_percent": 50,
            "enforcing_success_rate": 0,
        },
        "typed_extension_protocol_options": {HTTP_OPTIONS: {
            "@type": type_url(HTTP_OPTIONS),
            "explicit_http_config": {"http2_protocol_options": {}},
        }},
    })
}
