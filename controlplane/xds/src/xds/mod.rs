//! The xDS server: the aggregated discovery service (ADS) and the registry of connected clients.
//!
//! [`protocol`] is the server's stream state machine, without I/O or time, with the variants [`sotw`] and [`delta`].
//! [`stream`] drives it for one client. [`server`] has the gRPC services and [`port`] handles their connections.

mod body;
pub mod clients;
pub mod csds;
pub mod delta;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
#[doc(hidden)]
pub mod grpc_health;
#[doc(hidden)]
pub mod grpc_reflection;
mod inbox;
mod membership;
#[doc(hidden)]
pub mod nacks;
mod open;
pub mod port;
pub mod protocol;
pub mod server;
pub mod sotw;
mod stream;
#[cfg(test)]
mod tests;
mod wire;

#[doc(hidden)]
pub use membership::GATEWAY;

pub use crate::xds_common::counters;
