//! Detects that the localities in use fail calls while a recovered one is held back. Its hold-down and ramp then protect
//! nothing. Pure.

use super::Counts;

/// So many failures, at this ratio, are trouble.
const FAILURES: u32 = 10;
const LEAST_RATIO: f64 = 0.1;
/// The calls after which counting starts over.
const WINDOW_CALLS: u32 = 100;

/// The recent calls of the localities that have their full share, and of those that are returning.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::balancer) struct Trouble {
    pub(in crate::balancer) settled: Counts,
    pub(in crate::balancer) returning: Counts,
}

impl Trouble {
    /// Whether the returning localities should get their full share now.
    pub(in crate::balancer) fn ends_failback(&mut self) -> bool {
        let least = LEAST_RATIO.max(2.0 * self.returning.failure_ratio());
        let ends = self.settled.failed >= FAILURES && self.settled.failure_ratio() >= least;
        if ends || self.settled.total() + self.returning.total() >= WINDOW_CALLS {
            *self = Self::default();
        }
        ends
    }
}
