//! A path that is avoided, and the steps by which it gets its share back. Each step needs a sample of real calls.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counts::{Counts, Signal};
use super::endpoints::Generation;
use super::history::PERSISTENT;
use super::model::{Evidence, PathState};
use super::parameters::{P, REPORTED};
use super::path::{Path, Suspect};
use super::scope::Scope;
use super::shift::LASTING;
use super::stored::{Stored, by_kind, is_default};
use crate::names::Locality;
use crate::policy::Failback;

/// A path that failed more than this is tested as if it had failed this much, so that a partial recovery does not pass.
pub(super) const WORST_GAP: f64 = 0.3;
/// The bounds of the first step's share, which is sized to collect its sample within a third of the window.
const FIRST_SHARE: (f64, f64) = (0.005, 0.05);
/// The same for a slow path. A trickle cannot warm a cache.
const FIRST_SLOW_SHARE: (f64, f64) = (0.05, 0.15);
/// The calls that fail each second, or are slow at one time, during the test that confirms a symptom.
const CONFIRMING: f64 = 1.6;
/// The most that one step adds to the share.
const LARGEST_STEP: f64 = 0.3;
/// The fraction of its load that the first step adds to a destination that was overloaded. Further steps double, within its room.
const CAUTIOUS_STEP: f64 = 0.06;
/// The fraction of a source's calls that may test its failing paths. It leaves a margin below 0.5%.
const TEST_BUDGET: f64 = 0.004;
/// The most calls of one test that the budget pays for. Paying for more would delay the return of a healed path.
const COSTLIEST_TEST: f64 = 20.0;
/// The number of steps over which the policy's failback ramp is spread.
const STEPS: u32 = 5;

/// A path with a limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Avoided {
    pub(super) evidence: Evidence,
    /// The calls that showed it. None, until a test has confirmed slowness or an overload.
    #[serde(with = "by_kind")]
    pub(super) bad: Counts,
    pub(super) since: Duration,
    pub(super) share_before: f64,
    /// Earlier releases need this field.
    least: f64,
    /// Its share between tests: none, or one at which it does well.
    floor: f64,
    /// When it is tested next, or when its present step began.
    pub(super) due: Duration,
    generation: Generation,
    /// Whether a share above `floor` has overloaded its destination.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) overloaded: bool,
    /// The share at which it is being tested, and its calls at the step before.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) step: Option<(f64, Counts)>,
}

impl Stored for Avoided {
    fn stored(&self) -> Self {
        Self { step: None, ..self.clone() }
    }
}

impl Avoided {
    /// A path that gets nothing. It has been unhealthy `since` a time when it had `share_before`.
    pub(super) fn new(evidence: Evidence, since: Duration, share_before: f64, generation: Generation) -> Self {
        let (bad, least, floor, due) = (Counts::default(), 0.0, 0.0, since);
        Self { evidence, bad, since, share_before, least, floor, due, generation, overloaded: false, step: None }
    }

    /// Keeps it at a `share` that should not overload its destination.
    pub(super) fn hold(&mut self, share: f64) {
        (self.floor, self.overloaded, self.step) = (share, share > 0.0, None);
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.evidence == Evidence::NoConnection
    }

    pub(super) fn is_slow(&self) -> bool {
        matches!(self.evidence, Evidence::Latency { .. }) && !self.overloaded
    }

    /// Streams or one caller's errors that end by themselves look as if leaving had helped. So those must show again.
    pub(super) fn is_unconfirmed(&self) -> bool {
        !self.is_unreachable() && !self.overloaded && self.bad == Counts::default()
    }

    /// Whether this error `ratio` describes it better than its evidence does. `answers` is the result of the last probe.
    fn is_outdone_by(&self, ratio: f64, answers: bool) -> bool {
        match self.evidence {
            Evidence::NoConnection => answers && ratio < P.total_failure,
            Evidence::Errors { ratio: before, .. } => ratio > before,
            _ => ratio > 0.5,
        }
    }

    /// Whether its next or present test probably fails calls.
    pub(super) fn is_failing(&self) -> bool {
        self.floor == 0.0 && self.bad.mostly_fail() && !self.is_unreachable()
    }

    pub(super) fn cap(&self) -> f64 {
        self.step.map_or(self.floor, |(share, _)| share)
    }

    pub(super) fn state(&self) -> PathState {
        match self.step {
            _ if self.is_unconfirmed() => PathState::Suspect,
            Some(_) if self.is_unreachable() || self.floor > 0.0 => PathState::Recovering,
            None if self.is_unreachable() && self.floor == 0.0 => PathState::Unreachable,
            _ => PathState::Degraded,
        }
    }
}

/// One avoided path's surroundings.
pub(super) struct Recovery<'a> {
    pub(super) to: &'a Locality,
    pub(super) scope: &'a Scope<'a>,
    /// The source's calls on its other paths during this path's run, and their usual error ratio.
    pub(super) elsewhere: Counts,
    pub(super) usual_errors: f64,
    /// How long this path's calls usually take.
    pub(super) usual_latency: f64,
    /// The source's calls per second, and its number of avoided paths.
    pub(super) rate: f64,
    pub(super) avoided: usize,
    /// Whether some path carries calls that limits have moved there.
    pub(super) is_rescued: bool,
    /// Whether another path in use fails most calls. Fewer errors count too if limits have moved calls
    /// there, or this path's destination is within the proven load.
    pub(super) elsewhere_fails: bool,
    /// Whether the test of another failing path has just begun.
    pub(super) other_is_tested: bool,
}

/// What a path's calls show about its present share.
#[derive(Clone, Copy, PartialEq)]
enum Finding {
    Healthy,
    Faulty,
    Overloaded,
}

impl Recovery<'_> {
    /// The signal that is tested, its level on a healthy path, and on one that is still bad. A bad moment elsewhere does
    /// not lower the standard. A slow path needs only to have become faster.
    fn hypotheses(&self, avoided: &Avoided) -> (Signal, f64, f64) {
        let gap = match avoided.evidence {
            Evidence::Latency { seconds, .. } if avoided.is_slow() => {
                let (part, speedup) = if avoided.is_unconfirmed() { (0.75, 3.0) } else { (1.0, 2.5) };
                let bad =
                    (part * seconds).max(3.0 * self.usual_latency.min(self.elsewhere.duration()).min(seconds / 2.0));
                return (Signal::Latency, bad / speedup, bad);
            }
            Evidence::Errors { ratio, reference } if !avoided.overloaded => (ratio - reference) / (1.0 - reference),
            _ => WORST_GAP,
        };
        (Signal::Errors, self.usual_errors, self.usual_errors + gap.min(WORST_GAP) * (1.0 - self.usual_errors))
    }

    fn examine(&self, path: &Path, avoided: &Avoided) -> Option<Finding> {
        let ((signal, good, bad), recent) = (self.hypotheses(avoided), self.scope.now.saturating_sub(P.window));
        // No failed test ends the run of a forced path, so old errors would outweigh its recovery.
        let run = if path.is_forced() && path.run.since < recent { path.history.since(recent) } else { path.run.calls };
        let strength = run.favors(signal, good, bad);
        let has_slowed = avoided.step.is_some_and(|(_, before)| run.against(before, Signal::Latency).is_worse(P.hint));
        let is_unproven = self.scope.is_unproven(self.to) && avoided.floor > 0.0;
        if (avoided.overloaded || has_slowed || is_unproven) && self.scope.falls_behind(self.to, path) {
            return Some(Finding::Overloaded);
        }
        let fails_more =
            |calls: Counts, strength| calls.at_best().against(self.elsewhere, Signal::Errors).is_worse(strength);
        let failing = path.suspect.filter(Suspect::fails).map(|it| it.symptom);
        let first = if avoided.is_unconfirmed() { P.verdict / 2.0 } else { P.verdict - P.hint };
        let needed = if avoided.floor > 0.0 { P.verdict + P.hint } else { first };
        let is_still_bad = strength >= needed && (signal == Signal::Latency || fails_more(run, P.hint));
        // It is no place to hold calls, even if those elsewhere fail too.
        let is_lost = avoided.floor > 0.0 && run.mostly_fail() && !self.scope.are_queued(self.to, run);
        let is_lost = is_lost && path.history.last(PERSISTENT).mostly_fail();
        if is_still_bad || is_lost || failing.is_some_and(|symptom| fails_more(symptom.calls, P.verdict)) {
            return Some(Finding::Faulty);
        }
        // A symptom that does not show again within seconds had another cause.
        let spent = self.scope.now.saturating_sub(path.run.since).div_duration_f64(2 * LASTING).min(1.0);
        // Outside a test, no further steps would correct a lucky sample.
        let healthy = if avoided.cap() == 0.0 { P.verdict } else { P.decision };
        let healthy = if avoided.is_unconfirmed() { P.decision * (1.0 - spent) } else { healthy };
        (strength <= -healthy).then_some(Finding::Healthy)
    }

    /// Acts on the path's calls. Returns whether they have shown the capacity of its destination.
    pub(super) fn advance(&self, path: &mut Path) -> bool {
        let Some(mut avoided) = path.avoided.clone() else { return false };
        let failing = path.suspect.filter(Suspect::fails).map(|it| it.symptom.comparison);
        if let Some(failing) = failing.filter(|it| avoided.is_outdone_by(it.level, self.scope.answers(self.to))) {
            (avoided.evidence, avoided.bad) = (failing.evidence(), path.history.last(PERSISTENT));
            path.avoided = Some(avoided.clone());
        }
        let (now, Failback { hold_down, ramp, .. }) = (self.scope.now, self.scope.context.policy.locality.failback);
        // Trying for more room costs nothing if the calls would fail anyway.
        let is_urgent = avoided.overloaded && self.elsewhere_fails;
        if is_urgent {
            avoided.due = avoided.due.min(now + 2 * REPORTED);
            path.avoided = Some(avoided.clone());
        }
        let dwell = if is_urgent { 2 * REPORTED } else { ramp / STEPS };
        let found = self.examine(path, &avoided).filter(|_| path.has_reported(now));
        let measured = now.saturating_sub(path.run.since);
        let (excess, of_displaced) = self.scope.excess(self.to);
        let succeeds = path.is_forced() && path.has_reported(now) && path.callers.latest(now).succeeded() > P.hint;
        // A hold-down protects calls that have found a working path.
        if path.is_unreachable() && (succeeds || (!self.is_rescued && self.scope.answers(self.to))) {
            return release(path, now);
        }
        let is_draining = avoided.overloaded
            && self.scope.are_queued(self.to, path.callers.latest(now))
            && measured < P.window
            && found != Some(Finding::Healthy);
        let mut learns = false;
        match (avoided.step, found) {
            // The calls that overloaded it have gone elsewhere.
            _ if avoided.overloaded && path.share == 0.0 && measured >= REPORTED => return release(path, now),
            (_, Some(found @ (Finding::Faulty | Finding::Overloaded))) if avoided.cap() > 0.0 && !path.is_forced() => {
                let relief = path.share - (path.share * excess).max(path.displaced() * of_displaced);
                let is_base = path.displaced() <= P.after_tie.0;
                learns = found == Finding::Overloaded
                    && avoided.step.is_some()
                    && is_base
                    && self.scope.is_unproven(self.to);
                let share = if avoided.step.is_some() { avoided.floor } else { relief.min(avoided.floor * P.relief) };
                avoided.hold(if found == Finding::Overloaded { share.max(FIRST_SHARE.0) } else { 0.0 });
                let is_free = avoided.floor > 0.0 || avoided.is_slow();
                let cost = if is_free { 0.0 } else { path.run.calls.issued + self.rate * path.share };
                if avoided.is_unconfirmed() {
                    avoided.bad = path.run.calls;
                } else {
                    path.strikes = path.strikes.saturating_add(1);
                }
                avoided.due = now + path.backoff(&avoided, hold_down).max(self.time_to_afford(cost));
            }
            // It is used in spite of its limit, and works.
            (None, Some(Finding::Healthy)) if path.is_forced() && path.suspect.is_none() && !avoided.overloaded => {
                return release(path, now);
            }
            (None, _) if (P.persistence..LASTING).contains(&measured) && self.are_streams(path, &avoided) => {
                path.callers.hold_open_calls();
                return release(path, now);
            }
            (None, _) if self.other_is_tested && avoided.is_failing() && !self.elsewhere_fails => return false,
            (None, _) if self.is_due(&avoided) && !is_draining => {
                (avoided.step, avoided.due) = (Some((self.next_share(&avoided, 0.0), path.run.calls)), now);
                avoided.generation = self.scope.generation(self.to);
                path.reach.forget_calls();
                path.callers.hold_open_calls();
            }
            (Some(_), Some(Finding::Healthy)) if avoided.is_unconfirmed() => {
                return release(path, now);
            }
            // A shift restarts the run again and again, so that does not show how long the step has lasted.
            (Some(_), _) if now < avoided.due + dwell => return false,
            // The limit no longer holds anything back.
            (Some((cap, _)), Some(Finding::Healthy)) if cap >= 1.0 || path.share < 0.9 * cap => {
                return release(path, now);
            }
            (Some((cap, _)), Some(Finding::Healthy)) => {
                let added = cap - std::mem::replace(&mut avoided.floor, cap);
                (avoided.step, avoided.due) = (Some((self.next_share(&avoided, added), path.run.calls)), now);
                path.callers.hold_open_calls();
            }
            // Nothing would be sent there anyway, or nobody calls.
            (Some(_), None) if measured >= 2 * REPORTED && (path.share == 0.0 || self.rate < 0.01) => {
                if !self.is_refused(&avoided) {
                    return release(path, now);
                }
                (avoided.step, avoided.due) = (None, now + path.backoff(&avoided, hold_down));
            }
            _ => return false,
        }
        path.avoided = Some(avoided);
        path.start_over(now);
        learns
    }

    /// Whether the calls that looked slow are still in progress, although it has had no new ones for some seconds. In the test
    /// that confirms slowness, one stream is enough to mislead.
    fn are_streams(&self, path: &Path, avoided: &Avoided) -> bool {
        let Evidence::Latency { seconds, reference } = avoided.evidence else { return false };
        let ended = (seconds - reference).min(P.persistence.as_secs_f64()) / 2.0;
        let least = (seconds - reference - ended) * self.rate * avoided.share_before;
        let least = if avoided.is_unconfirmed() || seconds > 2.0 { least } else { 0.0 };
        avoided.is_slow() && path.strikes <= 1 && path.callers.unheld(self.scope.now) >= least.max(1.0)
    }

    /// Whether it is unreachable and probes still fail.
    fn is_refused(&self, avoided: &Avoided) -> bool {
        avoided.is_unreachable() && !self.scope.answers(self.to)
    }

    fn is_due(&self, avoided: &Avoided) -> bool {
        let destination = self.scope.context.destinations.get(self.to);
        // Probes may have become blocked in the meantime, so failed ones only delay a test.
        let delay = if self.is_refused(avoided) { 2 * P.patience } else { Duration::ZERO };
        self.scope.now >= avoided.due + delay
            || destination.is_some_and(|it| avoided.generation.is_replaced_by(&it.endpoints))
    }

    /// The time in which the budget for tests pays for so many `calls` on each avoided path.
    fn time_to_afford(&self, calls: f64) -> Duration {
        let seconds = calls.min(COSTLIEST_TEST) * self.avoided as f64 / (TEST_BUDGET * self.rate.max(f64::EPSILON));
        Duration::from_secs_f64(seconds.min(P.memory.as_secs_f64()))
    }

    /// The share after a step that `added` so much.
    fn next_share(&self, avoided: &Avoided, added: f64) -> f64 {
        if avoided.floor > 0.0 {
            let cautious = (CAUTIOUS_STEP * self.scope.flow(self.to) / self.rate.max(0.1)).max(2.0 * added);
            let room = self.scope.room(self.to, 0.0).map_or(cautious, |room| room / self.rate.max(0.1));
            let cautious = if self.elsewhere_fails { cautious.max(room) } else { cautious.min(room) };
            let step = if avoided.overloaded { cautious } else { avoided.floor * (P.growth - 1.0) };
            return (avoided.floor + step.clamp(FIRST_SHARE.0, LARGEST_STEP)).min(1.0);
        }
        let (signal, good, bad) = self.hypotheses(avoided);
        if avoided.is_unconfirmed() {
            let excess = if signal == Signal::Errors { bad - good } else { bad };
            return (CONFIRMING / (self.rate.max(0.1) * excess)).clamp(FIRST_SLOW_SHARE.1, 1.0);
        }
        let sample = -P.decision / Counts::at(signal, good, 1.0).favors(signal, good, bad);
        let (least, most) = if avoided.is_slow() { FIRST_SLOW_SHARE } else { FIRST_SHARE };
        (3.0 * sample / (self.rate.max(0.1) * P.window.as_secs_f64())).clamp(least, most)
    }
}

fn release(path: &mut Path, now: Duration) -> bool {
    path.release(now);
    false
}
