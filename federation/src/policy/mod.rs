//! TrafficPolicies and Drains, replicated to every cluster by one Raft group on a [`crate::disk::Store`].
//!
//! The voters are the clusters that the topology marked when the group formed, or when an operator last changed them. Every
//! other cluster is a learner. One replica per cluster is the Raft member ([`Seat`]); the others keep a [`Copy`](struct@Copy).
//! This module stores objects, revisions and history, and does not interpret them.

mod access;
mod caller;
mod catch_up;
mod compat;
mod copy;
mod elections;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod fuzz;
mod group;
mod instance;
mod log;
mod machine;
mod membership;
mod message;
mod network;
mod record;
mod recovery;
mod rights;
mod rollback;
mod rollout;
mod runtime;
mod seat;
mod server;
mod state;
mod status;
mod storage;
mod timing;
mod transfer;
mod types;
mod voters;
mod watermark;
mod writes;

#[cfg(test)]
mod tests;

pub use access::{Policy, Reason, WriteError};
pub use caller::{CallError, Courier};
pub(crate) use catch_up::{Source, clusters_to_ask};
pub use compat::{Change, Command, PolicyChange};
pub use copy::Copy;
pub(crate) use copy::{Feed, ToSeat};
pub use elections::Reach;
pub use machine::Machine;
pub use record::RecordError;
pub use recovery::{Recovery, RecoveryError};
pub(crate) use rights::Rights;
pub use seat::{Config, HEARTBEAT_FLOOR, Seat, StartError};
pub use status::{GroupPolicy, Progress, Standing};
pub use types::{Member, Outcome};
pub use voters::{Answers, Voter, VotersChanged};

/// The types that hold policy objects with all fields, which Portolan's crates use. They may change in any release.
#[doc(hidden)]
pub mod model {
    pub use super::machine::Change;
    pub use super::rollout::{Edit, Rollout, State};
    pub use super::types::{Command, PolicyChange};
}
