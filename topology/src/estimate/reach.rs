//! Whether a path can be reached: probes corroborate, calls decide.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counts::Counts;
use super::model::Probe;
use super::parameters::*;

/// An older probe says nothing about the present.
const FRESH: Duration = Duration::from_secs(5);
/// The longest time between probes while their result could end an outage.
const URGENT: Duration = Duration::from_secs(2);
/// While symptoms last and probes are answered, the time between them doubles from the first of these to the second.
const PROBE_EVERY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// So many calls without a success are more than chance, on a path whose errors are rare.
const UNANSWERED: f64 = 2.0;
/// A path that carried this many calls a second is expected to have some in every report.
const BUSY: f64 = 5.0;

/// What calls and probes say about reaching one destination.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Reach {
    last_success: Option<Duration>,
    /// Whether the path was busy at that time.
    busy: bool,
    /// Since when reports have shown calls and no success, and how many calls.
    failing: Option<(Duration, f64)>,
    /// Whether calls succeeded after a probe failed: something blocks the control plane alone.
    probes_blocked: bool,
    /// When a probe was last requested, and how many were requested since symptoms began.
    requested: Option<(Duration, u32)>,
}

impl Reach {
    /// Takes the calls of new reports. `rate` is the path's calls per second.
    pub(super) fn observe(&mut self, calls: Counts, rate: f64, now: Duration) {
        if calls.finished > calls.failed {
            (self.last_success, self.busy, self.failing) = (Some(now), rate >= BUSY, None);
        } else if calls.issued > 0.0 || calls.failed > 0.0 {
            self.failing.get_or_insert((now, 0.0)).1 += calls.issued.max(calls.failed);
        }
    }

    pub(super) fn observe_probe(&mut self, probe: &Probe) {
        // An earlier report may be late, and hold calls from before the probe.
        let after = probe.started + 2 * REPORTED..probe.started + FRESH;
        let is_refuted = self.last_success.is_some_and(|at| after.contains(&at));
        self.probes_blocked = !probe.answered && (self.probes_blocked || is_refuted);
    }

    /// For how long calls have been started without any success.
    pub(super) fn failing_for(&self, now: Duration) -> Option<Duration> {
        self.failing.filter(|(_, calls)| *calls > UNANSWERED).map(|(since, _)| now.saturating_sub(since))
    }

    /// Earlier calls say nothing about a test.
    pub(super) fn forget_calls(&mut self) {
        (self.failing, self.busy) = (None, false);
    }

    /// Whether calls fail or hang, or stopped being reported: gRPC does not count a call that waits for a connection.
    /// `usual_errors` gives the path's usual error ratio.
    pub(super) fn is_unanswered(&self, usual_errors: impl FnOnce() -> f64, now: Duration) -> bool {
        let quiet_for = self.last_success.map(|at| now.saturating_sub(at));
        let failing = self
            .failing
            .is_some_and(|(_, calls)| calls * usual_errors().max(RARE_ERRORS).ln() <= UNANSWERED * RARE_ERRORS.ln());
        let stopped = self.busy && quiet_for.is_some_and(|quiet| quiet > 2 * REPORTED && quiet < 2 * FRESH);
        // With many clients, those that report between two successes may happen to have none.
        (failing && quiet_for.is_none_or(|quiet| quiet >= REPORTED / 2)) || stopped
    }

    /// Whether `probe` failed, can be believed, and no success since contradicts it.
    pub(super) fn is_refuted_by(&self, probe: &Probe, now: Duration) -> bool {
        let overruled = self.last_success.is_some_and(|at| at > probe.started + REPORTED);
        !probe.answered && probe.answered_before && !self.probes_blocked && !overruled && now < probe.started + FRESH
    }

    /// Whether the last report was recent, and had a success.
    pub(super) fn is_answered(&self, now: Duration) -> bool {
        self.failing.is_none() && !self.is_idle(now)
    }

    /// Whether no call has succeeded lately.
    pub(super) fn is_idle(&self, now: Duration) -> bool {
        self.last_success.is_none_or(|at| now > at + 2 * REPORTED)
    }

    /// Whether to probe now, given that there are symptoms. It is `urgent` while the paths in use are in trouble too.
    pub(super) fn wants_probe(&mut self, urgent: bool, now: Duration) -> bool {
        let (first, longest) = (PROBE_EVERY.0, if urgent { URGENT } else { PROBE_EVERY.1 });
        let earlier = self.requested.filter(|(at, _)| now < *at + 2 * longest);
        let wait = |count: u32| first.saturating_mul(1 << count.saturating_sub(1).min(8)).min(longest);
        // A probe from before the calls stopped does not tell why they did.
        let is_outdated =
            |at| now >= at + FRESH && self.is_idle(now) && self.last_success.is_some_and(|it| at <= it + REPORTED);
        if earlier.is_some_and(|(at, count)| now < at + wait(count) && !is_outdated(at)) {
            return false;
        }
        self.requested = Some((now, earlier.map_or(1, |(_, count)| count + 1)));
        true
    }

    /// New symptoms are probed at once.
    pub(super) fn reset_backoff(&mut self) {
        self.requested = None;
    }
}
