//! Kubernetes integration: the API client, leader election with a Lease, Portolan's CRDs, and the controllers that
//! write statuses and Events.
//!
//! Service discovery (Services, EndpointSlices, Nodes) is in [`crate::source`]. This module makes no routing decisions.

#[doc(hidden)]
pub mod api;
#[doc(hidden)]
pub mod controllers;
pub mod crd;
pub mod events;
pub mod lease;
#[doc(hidden)]
pub mod silent_replicas;
#[doc(hidden)]
pub mod tokens;

pub use api::client;

/// Portolan's field manager name for server-side apply.
pub(crate) const FIELD_MANAGER: &str = "portolan";
