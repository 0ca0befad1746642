//! Shared by the discovery and load-reporting services of the xDS port: counters, protocol errors and client locality.

pub mod counters;
pub(crate) mod misuse;
pub(crate) mod place;
pub(crate) mod subscribers;

/// The key in a node's metadata by which an Envoy names its gateway, `NAMESPACE/NAME`.
pub(crate) const GATEWAY: &str = "portolan.dev/gateway";
