//! Part of Portolan's control plane: service discovery and the Kubernetes controllers.
//!
//! This crate is internal, and any release may change it. Depend on `portolan-controlplane` instead.

#[doc(hidden)]
#[allow(clippy::unwrap_used, reason = "test fixtures, where a panic fails the test")]
pub mod fixtures;
pub mod kube;
pub mod publishing;
pub mod source;
