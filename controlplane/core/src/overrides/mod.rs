//! Local overrides: drains and suspensions that apply to this cluster's clients, need no Raft quorum, and expire.
//!
//! Any replica accepts them. Replicas share and merge their copies, and each stores its own on disk. The publisher gossips
//! the active overrides, so that other clusters can list them.

mod live;
mod model;
mod set;

use std::time::Duration;

#[doc(hidden)]
pub use live::{Outcome, Overrides};
#[doc(hidden)]
pub use model::Active;
pub(crate) use model::one_line;
#[cfg(test)]
pub(crate) use model::tests;
pub use model::{Effect, LocalOverride, Mechanism, Override};

/// How long an override lasts by default.
#[doc(hidden)]
pub const DEFAULT_DURATION: Duration = Duration::from_secs(3_600);
/// The longest that an override may last. Anything longer belongs in policy.
#[doc(hidden)]
pub const MAX_DURATION: Duration = Duration::from_secs(7 * 24 * 3_600);
/// The most overrides that a cluster may have in effect.
#[doc(hidden)]
pub const MAX_ACTIVE: usize = 256;
/// The longest reason, in characters.
#[doc(hidden)]
pub const MAX_REASON: usize = 500;
