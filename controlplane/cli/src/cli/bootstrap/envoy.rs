//! Envoy's bootstrap: one delta ADS stream for all configuration, an LRS stream, and Envoy's admin interface.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use portolan_core::gateway::objects::ObjectName;
use portolan_core::networks::EnvoySpec;
use portolan_xds::resources::gateway::network::{ADMIN_CLUSTER, profile};
use portolan_xds::xds::GATEWAY;
use serde_json::{Value, json};

use super::{Client, Security};

/// The name of the Envoy cluster for the control plane.
const PORTOLAN: &str = "portolan";
const HTTP_OPTIONS: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";

/// The bootstrap for `client`, with its admin interface at `admin`. `gateway` is the Gateway that it serves, if any.
pub(super) fn bootstrap(client: &Client, gateway: Option<&ObjectName>, admin: SocketAddr) -> Value {
    let over_ads = json!({"ads": {}, "resource_api_version": "V3"});
    let control_plane = json!([{"envoy_grpc": {"cluster_name": PORTOLAN}}]);
    let stream = |kind: &str| json!({"api_type": kind, "transport_api_version": "V3", "grpc_services": control_plane});
    let mut node = json!({
        "id": client.id,
        "cluster": client.cluster,
        "locality": {"region": client.region, "zone": client.zone, "sub_zone": client.cluster},
    });
    if let Some(gateway) = gateway {
        node["metadata"] = json!({GATEWAY: gateway.to_string()});
    }
    json!({
        "node": node,
        "admin": {"address": address(&admin.ip().to_string(), admin.port())},
        "dynamic_resources": {
            "ads_config": stream("DELTA_GRPC"),
            "cds_config": over_ads,
            "lds_config": over_ads,
        },
        "cluster_manager": {"load_stats_config": stream("GRPC")},
        "layered_runtime": {"layers": [
            // With the default limit of 100, one route that matches a UUID makes Envoy NACK all routes of the listener.
            {"name": "portolan", "static_layer": {"re2.max_program_size.error_level": 1_000_000}},
            // Envoy adds this layer by default only if no layers are configured.
            {"name": "admin", "admin_layer": {}},
        ]},
        "static_resources": {"clusters": [control_plane_cluster(client)]},
    })
}

/// Sets Linux's `TCP_USER_TIMEOUT` on all upstream connections, unless `timeout` is zero. Without it, Envoy keeps sending
/// calls over an open connection to a host that drops packets.
pub(super) fn set_tcp_user_timeout(bootstrap: &mut Value, timeout: Duration) {
    const IPPROTO_TCP: u32 = 6;
    const TCP_USER_TIMEOUT: u32 = 18;
    if !timeout.is_zero() {
        let milliseconds = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX).max(1);
        bootstrap["cluster_manager"]["upstream_bind_config"] = json!({"socket_options": [
            {"description": "TCP_USER_TIMEOUT", "level": IPPROTO_TCP, "name": TCP_USER_TIMEOUT, "int_value": milliseconds},
        ]});
    }
}

pub(super) fn join_network_gateway(bootstrap: &mut Value, spec: &EnvoySpec) {
    bootstrap["node"]["metadata"] = json!(spec.metadata());
    // It has clusters for every exported service, and most are idle.
    bootstrap["deferred_stat_options"] = json!({"enable_deferred_creation_stats": true});
    for (key, value) in profile::RUNTIME {
        bootstrap["layered_runtime"]["layers"][0]["static_layer"][key] = json!(value);
    }
    // The health port serves the admin interface's metrics, and nothing else of it.
    let endpoint = json!({"endpoint": {"address": bootstrap["admin"]["address"]}});
    let assignment = json!({"cluster_name": ADMIN_CLUSTER, "endpoints": [{"lb_endpoints": [endpoint]}]});
    if let Some(clusters) = bootstrap["static_resources"]["clusters"].as_array_mut() {
        clusters.push(json!({"name": ADMIN_CLUSTER, "load_assignment": assignment}));
    }
}

/// Envoy watches the directory of a file, and refuses a path without one.
pub(super) fn watchable(file: &Path) -> String {
    Path::new(".").join(file).display().to_string()
}

/// Replaces the client certificate in `bootstrap` with a reference to the SDS `file`, and returns that file's content.
pub(super) fn move_certificate(bootstrap: &mut Value, file: &Path) -> Value {
    let tls =
        &mut bootstrap["static_resources"]["clusters"][0]["transport_socket"]["typed_config"]["common_tls_context"];
    let files = tls.as_object_mut().and_then(|tls| tls.remove("tls_certificates")).unwrap_or_default();
    let source = |field: &str| json!({"filename": files[0][field]["filename"].as_str().map(Path::new).map(watchable)});
    tls["tls_certificate_sds_secret_configs"] = json!([{
        "name": "client",
        "sds_config": {"path_config_source": {"path": watchable(file)}, "resource_api_version": "V3"},
    }]);
    json!({"resources": [{
        "@type": type_url("envoy.extensions.transport_sockets.tls.v3.Secret"),
        "name": "client",
        "tls_certificate": {"certificate_chain": source("certificate_chain"), "private_key": source("private_key")},
    }]})
}

pub(super) fn control_plane_cluster(client: &Client) -> Value {
    let host = client.server.host.as_str();
    let is_address = host.parse::<IpAddr>().is_ok();
    let endpoint = json!({"endpoint": {"address": address(host, client.server.port)}});
    let mut cluster = json!({
        "name": PORTOLAN,
        "type": if is_address { "STATIC" } else { "STRICT_DNS" },
        "connect_timeout": "1s",
        "typed_extension_protocol_options": {HTTP_OPTIONS: {
            "@type": type_url(HTTP_OPTIONS),
            // Envoy disconnects from an unresponsive replica within about five seconds.
            "explicit_http_config": {"http2_protocol_options": {
                "connection_keepalive": {"interval": "2s", "timeout": "3s"},
            }},
        }},
        "load_assignment": {"cluster_name": PORTOLAN, "endpoints": [{"lb_endpoints": [endpoint]}]},
    });
    if let Security::Tls { ca, identity } = &client.security {
        let san = json!([{"san_type": if is_address { "IP_ADDRESS" } else { "DNS" }, "matcher": {"exact": host}}]);
        let mut tls = json!({
            // gRPC servers require ALPN.
            "alpn_protocols": ["h2"],
            // Envoy refuses a server whose key is on a curve that it did not offer. Its FIPS builds have no X25519.
            "tls_params": {"ecdh_curves": ["P-256", "P-384"]},
            "validation_context": {"trusted_ca": {"filename": ca}, "match_typed_subject_alt_names": san},
        });
        if let Some((certificate, key)) = identity {
            // Envoy reads these files only once. It reloads only files referenced through SDS, which needs a second
            // configuration file: see `move_certificate`.
            tls["tls_certificates"] = json!([{
                "certificate_chain": {"filename": certificate}, "private_key": {"filename": key},
            }]);
        }
        let mut context = json!({
            "@type": type_url("envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext"),
            "common_tls_context": tls,
        });
        if !is_address {
            context["sni"] = json!(host);
        }
        cluster["transport_socket"] = json!({"name": "envoy.transport_sockets.tls", "typed_config": context});
    }
    cluster
}

fn address(host: &str, port: u16) -> Value {
    json!({"socket_address": {"address": host, "port_value": port}})
}

fn type_url(message: &str) -> String {
    format!("type.googleapis.com/{message}")
}
