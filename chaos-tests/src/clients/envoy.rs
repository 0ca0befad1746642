//! Envoy as a sidecar: its command line and its listener.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::{Value, json};

/// The Envoy binary, relative to its recipe's directory.
pub(crate) const PROGRAM: &str = "venv/bin/envoy";

/// Envoy's command-line arguments.
pub(crate) fn arguments(bootstrap: &Path) -> Vec<String> {
    let file = bootstrap.display().to_string();
    let arguments = ["-c", &file, "--concurrency", "1", "--use-dynamic-base-id", "--log-level", "warning"];
    arguments.map(str::to_owned).to_vec()
}

pub(crate) fn over_ads() -> Value {
    json!({"ads": {}, "resource_api_version": "V3"})
}

/// An egress listener whose HTTP connection manager has `field` set to `routes`.
pub(crate) fn listener(at: SocketAddr, (field, routes): (&str, Value), fetches_clusters: bool) -> Value {
    let on_demand = json!({
        "name": "envoy.filters.http.on_demand",
        "typed_config": {
            "@type": type_url("envoy.extensions.filters.http.on_demand.v3.OnDemand"),
            "odcds": {"source": over_ads(), "timeout": "5s"},
        },
    });
    let router = json!({
        "name": "envoy.filters.http.router",
        "typed_config": {"@type": type_url("envoy.extensions.filters.http.router.v3.Router")},
    });
    let mut manager = json!({
        "@type": type_url("envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager"),
        "stat_prefix": "egress",
        "codec_type": "HTTP2",
        "http_filters": if fetches_clusters { vec![on_demand, router] } else { vec![router] },
    });
    manager[field] = routes;
    json!({
        "name": "egress",
        "address": {"socket_address": {"address": at.ip().to_string(), "port_value": at.port()}},
        "filter_chains": [{"filters": [{
            "name": "envoy.filters.network.http_connection_manager",
            "typed_config": manager,
        }]}],
    })
}

pub(crate) fn type_url(message: &str) -> String {
    format!("type.googleapis.com/{message}")
}
