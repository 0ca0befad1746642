//! The pipeline stage that plans gateways and routes, and encodes the plans as xDS resources.

mod compat;
pub mod live;
