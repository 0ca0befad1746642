//! Client bootstrap files, built on the output of `portolan bootstrap`. A sidecar Envoy also gets a static listener
//! and, with state-of-the-world xDS, the clusters that it cannot request by name.

use std::net::SocketAddr;

use anyhow::Context;
use portolan_topology::names::ServiceId;
use serde_json::{Value, json};

use super::federation::{Federation, PORT};
use super::routes;
use super::security::Security;
use crate::clients::envoy::{listener, over_ads, type_url};

/// The zone of every client in the suite.
pub(super) const ZONE: &str = "us-east-1a";
/// The authority of `xdstp` names.
const AUTHORITY: &str = "portolan.test";

/// A client's identity and its connection to the control plane.
#[derive(Debug, Clone)]
pub(super) struct Connection {
    /// `node.id`.
    pub node: String,
    /// The control plane's xDS address.
    pub server: SocketAddr,
    /// The transport security of the xDS connection.
    pub security: Security,
    /// The service to call, or `None` for the client's own service.
    pub service: Option<ServiceId>,
    /// How the client names the service.
    pub names: Names,
    /// Whether an Envoy uses only standalone EDS, without ADS.
    pub endpoints_alone: bool,
    /// Whether grpc-java makes its first call only once its channel is ready.
    pub connects_first: bool,
}

/// How a client names a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Names {
    /// `xds:///checkout.shop`
    Short,
    /// `xds://AUTHORITY/checkout.shop`, requested as an `xdstp` name.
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

/// The output of `portolan bootstrap KIND` for the client `node`, with additional `flags`.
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

/// Like [`printed`], but reads the topology file, because the control plane may not be running yet.
pub(super) async fn for_client(
    federation: &Federation,
    kind: &str,
    to: &Connection,
    flags: &[&str],
) -> anyhow::Result<Value> {
    let (topology, server) = (federation.paths.topology().display().to_string(), to.server.to_string());
    let source = ["--topology", &topology, "--server", &server];
    let flags = [&source[..], flags].concat();
    printed(federation, kind, &to.node, to.security, &flags).await
}

/// The bootstrap of a gRPC client or server.
pub(super) async fn grpc(federation: &Federation, connection: &Connection) -> anyhow::Result<Value> {
    let mut bootstrap = for_client(federation, "grpc", connection, &[]).await?;
    if connection.names == Names::OfAuthority {
        let listeners = format!("xdstp://{AUTHORITY}/envoy.config.listener.v3.Listener/%s");
        bootstrap["authorities"] = json!({AUTHORITY: {"client_listener_resource_name_template": listeners}});
    }
    Ok(bootstrap)
}

/// The listening addresses of a sidecar Envoy.
#[derive(Debug, Clone, Copy)]
pub(super) struct EnvoyPorts {
    /// The listener for calls.
    pub listen: SocketAddr,
    /// The admin interface.
    pub admin: SocketAddr,
}

/// The bootstrap of a sidecar Envoy, whose listener sends every call to `service`. Routes and endpoints come over ADS.
/// With `delta`, clusters do too, on demand. With state-of-the-world xDS, Envoy cannot request a cluster by name, so
/// the service's cluster and those that later routes refer to are static.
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
        use_state_of_the_world(&mut bootstrap);
    }
    Ok(bootstrap)
}

/// Uses a static route and cluster, with endpoints from `EndpointDiscoveryService`, as in `docs/envoy.md`.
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

/// Switches Envoy to state-of-the-world ADS, which `portolan bootstrap` does not print.
pub(super) fn use_state_of_the_world(bootstrap: &mut Value) {
    bootstrap["dynamic_resources"]["ads_config"]["api_type"] = json!("GRPC");
}

/// A static cluster, configured like one that Portolan serves to Envoy.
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
