//! The client side of the xDS protocol: bootstrap, targets, stream state machines and resource decoding.
//!
//! This module uses no sockets, clock or runtime; requests and responses are plain values. The control plane also uses
//! it.

pub mod balancing;
pub mod bootstrap;
pub mod delta;
#[cfg(test)]
pub(crate) mod fixtures;
pub mod hashing;
pub mod matching;
pub mod model;
mod resolve;
pub mod resources;
pub mod routing;
pub mod sotw;
mod status;
pub mod target;
