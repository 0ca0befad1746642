//! The pipeline stage that plans gateways and routes, and encodes the plans as xDS resources.

pub mod live;
