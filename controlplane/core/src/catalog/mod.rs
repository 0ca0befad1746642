//! The catalog joins local services, remote cluster state, remote endpoints and policy into a rate-limited traffic plan for
//! each client locality. It is the only caller of the planner, and serves both the xDS server and `explain`.
//!
//! [`core`] is pure and synchronous; [`live`] supplies its inputs and timers.

mod arrivals;
mod assemble;
mod backlog;
mod core;
pub(crate) mod details;
mod distinct;
pub(crate) mod findings;
mod gateways;
mod horizon;
mod inputs;
mod live;
pub(crate) mod memory;
pub(crate) mod notes;
pub(crate) mod observer;
pub(crate) mod planner;
mod plans;
mod policies;
mod ports;
mod resolve;
#[cfg(test)]
mod restart_tests;
mod saver;
mod schedule;
pub mod served;
mod terminating;
#[cfg(test)]
mod tests;
mod traffic;
pub(crate) mod usage;
pub(crate) mod what_if;

pub(crate) use self::core::Subscription;
pub use self::core::{Explanation, Listed, PlanKey, intended};
pub use distinct::Duplicate;
pub use inputs::{Demand, Inputs};
pub use live::{LiveCatalog, Streams};
pub(crate) use planner::Basis;
pub use resolve::port_name;
