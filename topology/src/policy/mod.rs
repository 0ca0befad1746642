//! TrafficPolicy and Drain objects, and the effective policy that they produce for a service.

mod compat;
pub mod document;
mod drain;
mod effective;
mod modes;
mod rollout;
mod scope;
mod set;
mod spec;
mod stay_within;
mod traffic;

pub use compat::{
    Extended, Extension, PolicyObject, PolicySet, StoredPolicy, TrafficPolicy, TrafficPolicySpec, conflicts,
};
pub use drain::{Drain, DrainSpec};
pub use effective::{ActiveDrain, EffectivePolicy};
pub use modes::ModeDefaults;
pub use scope::{Scope, ScopeError};
pub use set::{Conflict, Owner, Verified};
pub use traffic::*;

/// The policy types with all fields, which Portolan's crates use. They may change in any release.
#[doc(hidden)]
pub mod model {
    pub use super::document::{parse_model as parse, parse_with_warnings};
    pub use super::rollout::Guard;
    pub use super::set::{Loosened, PolicyObject, PolicySet, StoredPolicy, conflicts};
    pub use super::spec::{Effective, EndpointHashKey, GATES, Gate, TrafficPolicy, TrafficPolicySpec};
    pub use super::stay_within::StayWithin;
}
