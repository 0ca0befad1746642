//! Shared by the discovery and load-reporting services of the xDS port: counters, protocol errors and client locality.

pub mod counters;
pub(crate) mod misuse;
pub(crate) mod place;
