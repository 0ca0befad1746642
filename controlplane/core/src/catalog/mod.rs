//! The catalog joins local services, remote cluster state, remote endpoints and policy into a rate-limited traffic plan for
//! each client locality. It is the only caller of the planner, and serves both the xDS server and `explain`.
//!
//! [`core`] is pure and synchronous; [`live`] supplies its inputs and timers.

mod answer;
mod arrivals;
mod assemble;
mod backlog;
#[doc(hidden)]
pub mod call;
mod compat;
mod core;
mod crossing;
#[doc(hidden)]
pub mod details;
mod distinct;
mod drain_history;
mod endpoints;
#[doc(hidden)]
pub mod exports;
#[doc(hidden)]
pub mod findings;
mod gateway_probes;
mod gateways;
mod inputs;
mod live;
pub(crate) mod lost_policy;
#[doc(hidden)]
pub mod memory;
#[doc(hidden)]
pub mod notes;
#[doc(hidden)]
pub mod observer;
pub(crate) mod planner;
mod plans;
pub(crate) mod policies;
pub(crate) mod ports;
mod ramp;
mod resolve;
#[cfg(test)]
mod restart_tests;
mod saver;
mod schedule;
pub mod served;
mod shared_plan;
mod slot;
mod standby_set;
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

pub use compat::{Inputs, Streams, intended, port_name};
pub use distinct::Duplicate;
pub use inputs::Demand;
pub use live::LiveCatalog;
#[doc(hidden)]
pub use planner::Basis;

#[doc(hidden)]
pub use self::core::Subscription;
pub use self::core::{Explanation, Listed, PlanKey};

/// The catalog's inputs and answers with all policy fields, which Portolan's crates use. They may change in any release.
#[doc(hidden)]
pub mod model {
    pub use super::answer::{Served, ServedService, Warming};
    pub use super::compat::Answers;
    pub use super::core::{Hold, MovingPlans, intended};
    pub use super::drain_history::DrainHistory;
    pub use super::endpoints::Endpoints;
    pub use super::inputs::Inputs;
    pub use super::live::Streams;
    pub use super::policies::Index as PolicyIndex;
    pub use super::resolve::port_name;
    pub use super::shared_plan::SharedPlan;
    pub use super::slot::Subscriber;
}
