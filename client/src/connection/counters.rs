//! Per-endpoint attempt counters, shared by the gRPC and HTTP transports.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Why an attempt was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The first attempt of a call.
    First,
    /// The previous attempt failed and the retry policy allows another.
    Retry,
    /// A transparent retry: no server processed the previous attempt.
    Untouched,
    /// The first attempt is slow.
    Hedge,
}

/// Counts the attempts started at one endpoint.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) picks: AtomicU64,
    pub(crate) retries: AtomicU64,
    pub(crate) hedges: AtomicU64,
}

/// The metrics that a transport provides for each endpoint.
pub(crate) trait Tallied {
    fn tally(&self) -> &Tally;
    /// The number of connections that accept calls.
    fn connections(&self) -> usize;
}

impl Tally {
    pub(crate) fn count(&self, cause: Cause) {
        self.picks.fetch_add(1, Relaxed);
        match cause {
            Cause::First => {}
            Cause::Retry | Cause::Untouched => _ = self.retries.fetch_add(1, Relaxed),
            Cause::Hedge => _ = self.hedges.fetch_add(1, Relaxed),
        }
    }
}
