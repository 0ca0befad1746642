//! Portolan's control plane: service discovery, the catalog, the xDS server, the admin API and the command line.
//!
//! [`start`] runs a control plane on the network, disk and random source that it is given. [`cli::main`] is the `portolan`
//! program.

pub use portolan_cli::cli;
#[doc(hidden)]
pub use portolan_cli::report;
pub use portolan_core::{catalog, overrides, readiness};
pub use portolan_kube::{kube, publishing, source};
pub use portolan_server::{
    Addresses, PortError, Running, StartError, admin, config, run, start, start_with, topology_file,
};
pub use portolan_xds::{lrs, resources, xds};

/// Gateway API support: objects, their validation and planning, and the stage that serves the plans.
pub mod gateway {
    pub use portolan_core::gateway::{conditions, hostname, listeners, objects, plan, planner};
    pub use portolan_xds::gateway::live;
}
