//! Gateway API support. Gateways of class `portolan` and their HTTPRoutes and GRPCRoutes become Envoy configuration
//! plans. Routes with a Service parent become routes for that service's clients. Problems are reported as conditions.
//!
//! [`planner`] is a pure function from objects and backend state to plans and conditions. [`live`] feeds it and
//! publishes the results. This module does no network I/O and does not depend on xDS.

#[doc(hidden)]
pub mod accepted;
#[doc(hidden)]
pub mod backend_tls;
mod backends;
#[doc(hidden)]
pub mod compat;
pub mod conditions;
#[doc(hidden)]
pub mod grants;
pub mod hostname;
pub mod listeners;
mod mesh;
pub mod objects;
#[doc(hidden)]
pub mod options;
pub mod plan;
pub mod planner;
mod re2;
mod route;
mod rules;
#[doc(hidden)]
pub mod snapshot;
