//! Armeria's bootstrap: the part of Envoy's that it supports. From version 1.41, it refuses to start with any other field.

use portolan_xds::resources::armeria::NODE_PREFIX;
use serde_json::{Value, json};

use super::{Client, envoy};

pub(super) fn bootstrap(client: &Client) -> Value {
    let mut cluster = envoy::control_plane_cluster(client);
    for (parent, field) in [
        ("", "typed_extension_protocol_options"),
        ("/transport_socket/typed_config/common_tls_context", "alpn_protocols"),
        ("/transport_socket/typed_config/common_tls_context", "tls_params"),
    ] {
        cluster.pointer_mut(parent).and_then(Value::as_object_mut).and_then(|it| it.remove(field));
    }
    json!({
        "node": {
            "id": format!("{NODE_PREFIX}{}", client.id.strip_prefix(NODE_PREFIX).unwrap_or(&client.id)),
            "locality": {"region": client.region, "zone": client.zone, "sub_zone": client.cluster},
        },
        "dynamic_resources": {
            "ads_config": {"api_type": "GRPC", "grpc_services": [{"envoy_grpc": {"cluster_name": cluster["name"]}}]},
            "cds_config": {"ads": {}},
            "lds_config": {"ads": {}},
        },
        "static_resources": {"clusters": [cluster]},
    })
}
