//! Gateway API support. Gateways of class `portolan` and their HTTPRoutes and GRPCRoutes become Envoy configuration
//! plans. Routes with a Service parent become routes for that service's clients. Problems are reported as conditions.
//!
//! [`planner`] is a pure function from objects and backend state to plans and conditions. [`live`] feeds it and
//! publishes the results. This module does no network I/O and does not depend on xDS.

mod backends;
pub mod conditions;
mod grants;
pub mod listeners;
pub mod live;
mod mesh;
pub mod planner;
mod re2;
mod route;
mod rules;
#[cfg(test)]
pub(crate) mod tests;

pub use crate::gateway_model::{hostname, objects, plan};
