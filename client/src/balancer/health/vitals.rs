//! Counters of an endpoint's request outcomes between two health evaluations. Any thread may update them.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The request outcomes since the last evaluation.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(in crate::balancer) struct Interval {
    pub(in crate::balancer) succeeded: u32,
    pub(in crate::balancer) failed: u32,
    /// Successful response headers arrived.
    pub(in crate::balancer) opened: bool,
    /// A successful response body started, whether or not it has ended.
    pub(in crate::balancer) accepted: bool,
    /// The current number of consecutive failures.
    pub(in crate::balancer) consecutive: u32,
    /// The mean latency of the successes, in seconds.
    pub(in crate::balancer) latency: Option<f32>,
    /// The warm-up progress that the server reports, from 0 to 1.
    pub(in crate::balancer) warmth: Option<f64>,
    /// Requests are in flight.
    pub(in crate::balancer) busy: bool,
}

impl Interval {
    /// A response counts as soon as its body starts, because a stream may never end.
    pub(super) fn has_answer(&self) -> bool {
        self.accepted || self.succeeded > 0
    }
}

/// The numbers of successful and failed requests.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(in crate::balancer) struct Counts {
    pub(in crate::balancer) succeeded: u32,
    pub(in crate::balancer) failed: u32,
}

impl Counts {
    pub(super) fn total(self) -> u32 {
        self.succeeded.saturating_add(self.failed)
    }

    pub(super) fn failure_ratio(self) -> f64 {
        f64::from(self.failed) / f64::from(self.total().max(1))
    }
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, more: Self) {
        self.succeeded = self.succeeded.saturating_add(more.succeeded);
        self.failed = self.failed.saturating_add(more.failed);
    }
}

/// An endpoint's outcome counters.
#[derive(Debug)]
pub(in crate::balancer) struct Vitals {
    succeeded: AtomicU32,
    failed: AtomicU32,
    opened: AtomicBool,
    accepted: AtomicBool,
    /// Successes and failures drained since the last peer comparison, which may be many evaluations ago.
    uncompared: (AtomicU32, AtomicU32),
    consecutive: AtomicU32,
    /// The number of successes with a measured latency, and the sum of those latencies.
    measured: AtomicU32,
    microseconds: AtomicU64,
    /// The last reported warmth in millionths, or `UNREPORTED` if the server reports none.
    warmth: AtomicU32,
}

const UNREPORTED: u32 = u32::MAX;

impl Default for Vitals {
    fn default() -> Self {
        Self {
            succeeded: AtomicU32::new(0),
            failed: AtomicU32::new(0),
            opened: AtomicBool::new(false),
            accepted: AtomicBool::new(false),
            uncompared: Default::default(),
            consecutive: AtomicU32::new(0),
            measured: AtomicU32::new(0),
            microseconds: AtomicU64::new(0),
            warmth: AtomicU32::new(UNREPORTED),
        }
    }
}

impl Vitals {
    /// Records successful response headers.
    pub(in crate::balancer) fn opened(&self) {
        raise(&self.opened);
    }

    /// Records the start of a successful response body. A stream may end much later.
    pub(in crate::balancer) fn accepted(&self) {
        raise(&self.accepted);
    }

    pub(in crate::balancer) fn success(&self, latency: Option<Duration>) {
        self.succeeded.fetch_add(1, Relaxed);
        if self.consecutive.load(Relaxed) != 0 {
            self.consecutive.store(0, Relaxed);
        }
        if let Some(latency) = latency {
            self.measured.fetch_add(1, Relaxed);
            self.microseconds.fetch_add(latency.as_micros() as u64, Relaxed);
        }
    }

    pub(in crate::balancer) fn failure(&self) {
        self.failed.fetch_add(1, Relaxed);
        self.consecutive.fetch_add(1, Relaxed);
    }

    /// Records the warmth that a response reported, or that it reported none.
    pub(in crate::balancer) fn report_warmth(&self, warmth: Option<f64>) {
        let reported = warmth.map_or(UNREPORTED, |warmth| (warmth.clamp(0.0, 1.0) * 1e6) as u32);
        if self.warmth.load(Relaxed) != reported {
            self.warmth.store(reported, Relaxed);
        }
    }

    /// Drains the counts since the last call. Concurrent updates fall into this interval or the next.
    pub(in crate::balancer) fn take(&self, busy: bool) -> Interval {
        let (succeeded, failed) = (self.succeeded.swap(0, Relaxed), self.failed.swap(0, Relaxed));
        self.uncompared.0.fetch_add(succeeded, Relaxed);
        self.uncompared.1.fetch_add(failed, Relaxed);
        let (measured, microseconds) = (self.measured.swap(0, Relaxed), self.microseconds.swap(0, Relaxed));
        // Warmth is kept until the next response, because a client with little traffic rarely receives it.
        let warmth = self.warmth.load(Relaxed);
        Interval {
            succeeded,
            failed,
            opened: self.opened.swap(false, Relaxed),
            accepted: self.accepted.swap(false, Relaxed),
            consecutive: self.consecutive.load(Relaxed),
            latency: (measured > 0).then(|| microseconds as f32 / measured as f32 / 1e6),
            warmth: (warmth != UNREPORTED).then(|| f64::from(warmth) / 1e6),
            busy,
        }
    }

    /// Drains the counts that evaluations have accumulated since the last peer comparison.
    pub(in crate::balancer) fn take_uncompared(&self) -> Counts {
        let (succeeded, failed) = &self.uncompared;
        Counts { succeeded: succeeded.swap(0, Relaxed), failed: failed.swap(0, Relaxed) }
    }

    /// Resets all counters, as for a new process.
    pub(in crate::balancer) fn forget(&self) {
        self.take(false);
        self.take_uncompared();
        self.consecutive.store(0, Relaxed);
        self.report_warmth(None);
    }
}

/// Sets a flag that is usually set already, and skips the write in that case.
fn raise(flag: &AtomicBool) {
    if !flag.load(Relaxed) {
        flag.store(true, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_taken_once_and_a_row_lasts_until_a_success() {
        let vitals = Vitals::default();
        vitals.success(Some(Duration::from_millis(10)));
        vitals.success(Some(Duration::from_millis(30)));
        vitals.success(None);
        vitals.failure();
        vitals.failure();
        let first = vitals.take(false);
        assert_eq!((first.succeeded, first.failed, first.consecutive), (3, 2, 2));
        assert!((first.latency.unwrap() - 0.02).abs() < 1e-6);
        assert_eq!(vitals.take(false), Interval { consecutive: 2, ..Interval::default() });
        vitals.success(None);
        assert_eq!(vitals.take(false), Interval { succeeded: 1, ..Interval::default() });
        vitals.report_warmth(Some(0.25));
        assert_eq!(vitals.take(false).warmth, Some(0.25));
        assert_eq!(vitals.take(false).warmth, Some(0.25), "nothing else was heard since");
        vitals.report_warmth(None);
        assert_eq!(vitals.take(false).warmth, None);
        vitals.opened();
        assert_eq!(vitals.take(false), Interval { opened: true, ..Interval::default() });
        vitals.accepted();
        assert_eq!(vitals.take(false), Interval { accepted: true, ..Interval::default() });
        assert_eq!(vitals.take_uncompared(), Counts { succeeded: 4, failed: 2 }, "of all looks together");
        vitals.failure();
        vitals.opened();
        vitals.accepted();
        vitals.report_warmth(Some(0.25));
        vitals.forget();
        assert_eq!(vitals.take(false), Interval::default());
        assert_eq!(vitals.take_uncompared(), Counts::default());
    }
}
