//! Leader election among a cluster's replicas, with a Kubernetes Lease.
//!
//! [`candidate`] decides without I/O, and [`holder`] makes the API requests. Wall clocks are never compared: a Lease
//! expires when it has been unchanged for its duration *on the observer's clock*, and the holder steps down earlier on
//! its own clock. Two replicas therefore never hold it at once, regardless of clock offset. The timestamps in the
//! object are informational.

mod candidate;
mod holder;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use holder::Lease;

/// How long a Lease lasts and how often it is renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Other replicas acquire the Lease once it is unchanged for this long. The object stores only whole seconds.
    pub duration: Duration,
    /// The holder steps down after this long without a renewal. Must be less than `duration`.
    pub renew_limit: Duration,
    /// How often the holder renews the Lease, and the others poll it.
    pub interval: Duration,
}

impl Default for Timing {
    /// Another replica takes over within 12 s of the holder's failure: the duration plus one polling interval.
    fn default() -> Self {
        Self {
            duration: Duration::from_secs(10),
            renew_limit: Duration::from_secs(7),
            interval: Duration::from_secs(2),
        }
    }
}

/// Identifies a Lease and the candidate for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The Lease's namespace.
    pub namespace: String,
    /// The Lease's name.
    pub name: String,
    /// The candidate's identity. It is unique per *process*, so that a restarted replica does not inherit the Lease.
    pub identity: String,
    /// The Lease's duration and renewal timing.
    pub timing: Timing,
}

/// The status of a Lease, as seen by one replica.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Standing {
    /// Whether this replica holds the Lease. Turns false before another replica can acquire it.
    pub mine: bool,
    /// The holder at the last read. `None` if there is none, or it is unknown.
    pub holder: Option<String>,
    /// How often the holder has changed. It increases with each new holder, until the Lease object is deleted.
    pub transitions: u32,
    /// The error of the last read or write, if it failed.
    pub error: Option<String>,
}
