//! Portolan's I/O-free core: names, the topology file, policy objects, service views and the traffic planner.
//!
//! The crate uses no I/O, clock, randomness or async, so the same input gives the same plan on every control plane.
//! Time is passed in as a `Duration` since an origin that the caller chooses.

pub mod address;
pub mod changes;
pub mod diagnostic;
pub mod document;
pub mod duration;
pub mod estimate;
pub mod feedback;
pub mod flat_map;
mod intern;
pub mod ladder;
pub mod names;
pub mod plan;
pub mod policy;
#[doc(hidden)]
pub mod pool;
pub mod service;
pub mod topology;
pub mod view;
