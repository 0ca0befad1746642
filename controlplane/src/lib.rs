//! Portolan's control plane: sources, catalog, planning, the xDS server, the admin interface and the command line.
//!
//! [`start`] is the whole of it, with sockets, disk and randomness handed in; [`cli::main`] is the `portolan` program.

pub mod admin;
pub mod catalog;
pub mod cli;
pub mod config;
mod exports;
pub mod gateway;
mod gateway_model;
pub mod kube;
mod liveness;
mod local_state;
pub mod lrs;
mod policy;
mod ports;
pub mod publishing;
pub mod readiness;
pub mod resources;
mod run;
mod slots;
pub mod source;
mod tasks;
pub mod topology_file;
pub mod xds;
mod xds_common;

pub use ports::{Addresses, PortError};
pub use run::{Running, StartError, run, start};
