//! Portolan's control plane: service discovery, the catalog, the xDS server, the admin API and the command line.
//!
//! [`start`] runs a control plane on the network, disk and random source that it is given. [`cli::main`] is the `portolan`
//! program.

pub mod admin;
pub mod catalog;
pub mod cli;
pub mod config;
mod drill;
mod events;
mod exports;
mod feedback;
pub mod gateway;
mod gateway_model;
pub mod kube;
mod liveness;
mod local_state;
pub mod lrs;
pub mod overrides;
mod policy;
mod ports;
pub mod publishing;
pub mod readiness;
#[doc(hidden)]
pub mod report;
pub mod resources;
mod run;
mod slots;
pub mod source;
mod tasks;
mod timings;
pub mod topology_file;
pub mod xds;
mod xds_common;

pub use ports::{Addresses, PortError};
pub use run::{Running, StartError, run, start, start_with};
