//! Part of Portolan's control plane: the pipeline, traffic feedback, events and the admin API.
//!
//! This crate is internal, and any release may change it. Depend on `portolan-controlplane` instead.

pub mod admin;
#[doc(hidden)]
pub mod calls;
pub mod config;
mod drains;
#[doc(hidden)]
pub mod drill;
#[doc(hidden)]
pub mod events;
#[doc(hidden)]
pub mod feedback;
#[doc(hidden)]
#[allow(clippy::unwrap_used, reason = "test fixtures, where a panic fails the test")]
pub mod fixtures;
mod judge;
mod networks;
mod questions;
mod reconnection;
mod rollouts;
mod run;
mod summaries;
pub mod topology_file;
mod traffic;

pub use config::ports::{Addresses, PortError};
pub use run::{Running, StartError, run, start, start_with};
