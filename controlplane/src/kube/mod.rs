//! Portolan as a citizen of its Kubernetes cluster: the one client, the Lease that says which node writes, the objects of
//! its own that it is asked by, and what it writes back.
//!
//! What a cluster *has* (Services, EndpointSlices, Nodes) is read by [`crate::source`]. Nothing here decides where traffic
//! goes.

pub(crate) mod api;
pub(crate) mod controllers;
pub mod crd;
pub mod events;
pub mod lease;

pub use api::client;

/// Who we are to an API server that tells apart who owns which field of an object.
pub(crate) const FIELD_MANAGER: &str = "portolan";
