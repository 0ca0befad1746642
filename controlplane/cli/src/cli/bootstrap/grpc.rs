//! The bootstrap that every gRPC library reads.

use std::path::Path;

use portolan_topology::address::HostPort;
use serde_json::{Value, json};

use super::{Client, Security};

/// The bootstrap for `client`.
pub(super) fn bootstrap(client: &Client) -> Value {
    let node = json!({
        "id": client.id,
        "cluster": client.cluster,
        "locality": {"region": client.region, "zone": client.zone, "sub_zone": client.cluster},
    });
    of_node(&node, &client.server, &client.security)
}

/// The bootstrap for the client that `node` describes.
pub(in crate::cli) fn of_node(node: &Value, server: &HostPort, security: &Security) -> Value {
    let credentials = match security {
        Security::Plaintext => json!({"type": "insecure"}),
        Security::Tls { ca, identity: None } => json!({"type": "tls", "config": {"ca_certificate_file": ca}}),
        Security::Tls { ca, identity: Some((certificate, key)) } => json!({"type": "tls", "config": {
            "ca_certificate_file": ca, "certificate_file": certificate, "private_key_file": key,
        }}),
    };
    json!({
        "xds_servers": [{
            "server_uri": server.to_string(),
            "channel_creds": [credentials],
            // `portolan_accepts_pings` lets the Rust client ping every few seconds. Other libraries ignore it.
            "server_features": ["xds_v3", "portolan_accepts_pings"],
        }],
        "node": node,
        // xDS-enabled gRPC servers request their Listener by this name. Clients ignore it.
        "server_listener_resource_name_template": "grpc/server?xds.resource.listening_address=%s",
    })
}

/// Makes the client send the token in `file` (gRFC A97).
pub(in crate::cli) fn with_token(mut bootstrap: Value, file: &Path) -> Value {
    bootstrap["xds_servers"][0]["call_creds"] = json!([{"type": "jwt_token_file", "config": {"jwt_token_file": file}}]);
    bootstrap
}
