//! The coordinator's state machines. Each owns its state, does no I/O and reads no clock. The coordinator
//! passes results between them, and performs the effects that they return.

mod builds;
mod detector;
mod duplicates;
mod merger;
mod publication;
mod role;
mod writes;

pub(super) use builds::Builds;
pub(super) use detector::Detector;
pub(super) use merger::{Merged, Merger};
pub(super) use publication::Publication;
pub(super) use role::{Role, Transition};
pub(super) use writes::{Saved, Write, Writes};
