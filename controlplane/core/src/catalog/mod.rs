//! The catalog joins local services, remote cluster state, remote endpoints and policy into a rate-limited traffic plan for
//! each client locality. It is the only caller of the planner, and serves both the xDS server and `explain`.
//!
//! [`core`] is pure and synchronous; [`live`] supplies its inputs and timers.

mod arrivals;
mod assemble;
mod backlog;
mod core;
#[doc(hidden)]
pub mod details;
mod distinct;
#[doc(hidden)]
pub mod exports;
#[doc(hidden)]
pub mod findings;
mod gateways;
mod horizon;
mod inputs;
mod live;
#[doc(hidden)]
pub mod memory;
#[doc(hidden)]
pub mod notes;
#[doc(hidden)]
pub mod observer;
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
#[doc(hidden)]
pub mod timings;
mod traffic;
#[doc(hidden)]
pub mod usage;
#[doc(hidden)]
pub mod what_if;

pub use distinct::Duplicate;
pub use inputs::{Demand, Inputs};
pub use live::{LiveCatalog, Streams};
#[doc(hidden)]
pub use planner::Basis;
pub use resolve::port_name;

#[doc(hidden)]
pub use self::core::Subscription;
pub use self::core::{Explanation, Listed, PlanKey, intended};
