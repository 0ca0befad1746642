//! TrafficPolicy and Drain objects, and the effective policy that they produce for a service.

pub mod document;
mod drain;
mod effective;
mod extension;
mod modes;
mod scope;
mod set;
mod traffic;

pub use drain::{Drain, DrainSpec};
pub use effective::{ActiveDrain, EffectivePolicy};
pub use extension::{Extended, Extension, Verified};
pub use modes::ModeDefaults;
pub use scope::{Scope, ScopeError};
pub use set::{Conflict, Owner, PolicyObject, PolicySet, StoredPolicy, conflicts};
pub use traffic::*;
