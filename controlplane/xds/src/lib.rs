//! Part of Portolan's control plane: xDS resources, the xDS server and load reports.
//!
//! This crate is internal, and any release may change it. Depend on `portolan-controlplane` instead.

pub mod gateway;
pub mod lrs;
pub mod resources;
pub mod xds;
#[doc(hidden)]
pub mod xds_common;
