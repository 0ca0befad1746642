//! Shared by the discovery and load-reporting services of the xDS port: options, counters, protocol errors, and the
//! identity, locality and memory budget of a client.

pub(crate) mod budget;
pub mod counters;
pub mod locality;
pub(crate) mod misuse;
pub mod options;
pub(crate) mod principal;
pub mod subscribers;

use std::sync::Arc;

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::google::protobuf::value::Kind;

/// The key in a node's metadata by which an Envoy names its gateway, `NAMESPACE/NAME`.
pub const GATEWAY: &str = "portolan.dev/gateway";
/// The key by which a client names the Kubernetes Node that it runs on.
pub(crate) const KUBERNETES_NODE: &str = "portolan.dev/node";
/// The key by which a client without an identity names its namespace.
pub(crate) const NAMESPACE: &str = "portolan.dev/namespace";

/// What the services of the port need besides the topology.
#[derive(Debug, Clone)]
pub struct Settings {
    pub options: Arc<options::XdsOptions>,
    pub(crate) zones: locality::NodeZones,
}

impl Settings {
    pub fn new(options: options::XdsOptions, zones: Option<locality::NodeZones>) -> Self {
        let zones = zones.unwrap_or_else(|| tokio::sync::watch::channel(Arc::default()).1);
        Self { options: Arc::new(options), zones }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::new(options::XdsOptions::default(), None)
    }
}

/// A string in a node's metadata.
pub(crate) fn metadata<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    match node.metadata.as_ref()?.fields.get(key)?.kind.as_ref()? {
        Kind::StringValue(text) => Some(text),
        _ => None,
    }
}
