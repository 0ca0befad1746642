//! A path that is avoided, and the steps by which it gets its share back. Each step needs a sample of real calls.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counts::{Counts, Signal};
use super::endpoints::Generation;
use super::model::{Evidence, PathState};
use super::parameters::{P, REPORTED};
use super::path::Path;
use super::source::Scope;
use super::stored::{Stored, by_kind, is_default};
use crate::feedback::{Limit, Mode};
use crate::names::Locality;

/// A path that failed more than this is tested as if it had failed this much, so that a partial recovery does not pass.
const WORST_GAP: f64 = 0.3;
/// The bounds of the first step's share, which is sized to collect its sample within a third of the window.
const FIRST_SHARE: (f64, f64) = (0.005, 0.05);
/// The most that one step adds to the share.
const LARGEST_STEP: f64 = 0.3;
/// The most calls of one test that the budget pays for. Paying for more would delay the return of a healed path.
const COSTLIEST_TEST: f64 = 20.0;
/// The number of steps over which the policy's failback ramp is spread.
const STEPS: u32 = 5;

/// A path with a limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Avoided {
    pub(super) evidence: Evidence,
    /// The calls that showed it.
    #[serde(with = "by_kind")]
    pub(super) bad: Counts,
    pub(super) since: Duration,
    pub(super) share_before: f64,
    /// The share that it keeps, however bad it is.
    pub(super) least: f64,
    /// Its share between tests: `least`, or a share at which it does well.
    floor: f64,
    /// When it is tested next.
    pub(super) due: Duration,
    generation: Generation,
    /// The share at which it is being tested.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) step: Option<f64>,
    /// Since when `floor` has been a share that should end an overload, until calls show whether it does.
    #[serde(default, skip_serializing_if = "is_default")]
    relieving: Option<Duration>,
    /// The calls in progress that showed it to be slow, until they are seen to end.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) slow_calls: Option<f64>,
}

impl Stored for Avoided {
    fn stored(&self) -> Self {
        Self { step: None, relieving: None, slow_calls: None, ..self.clone() }
    }
}

impl Avoided {
    /// A path that gets nothing. It has been unhealthy `since` a time when it had `share_before`.
    pub(super) fn new(evidence: Evidence, since: Duration, share_before: f64, generation: Generation) -> Self {
        let (bad, least, floor, due) = (Counts::default(), 0.0, 0.0, since);
        Self {
            evidence,
            bad,
            since,
            share_before,
            least,
            floor,
            due,
            generation,
            step: None,
            relieving: None,
            slow_calls: None,
        }
    }

    /// Falls back to a share that should end an overload if there is one, and otherwise to the least.
    pub(super) fn retreat(&mut self, relief: Option<f64>, now: Duration) {
        self.floor = relief.unwrap_or_default().max(self.least);
        (self.step, self.relieving) = (None, relief.map(|_| now));
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.evidence == Evidence::NoConnection
    }

    pub(super) fn cap(&self) -> f64 {
        self.step.unwrap_or(self.floor)
    }

    pub(super) fn limit(&self) -> Limit {
        match self.state() {
            PathState::Unreachable => Limit::Unreachable,
            PathState::Recovering if self.is_unreachable() => Limit::Recovering { share: self.cap() },
            _ => Limit::Degraded { share: self.cap() },
        }
    }

    pub(super) fn state(&self) -> PathState {
        match self.step {
            _ if self.slow_calls.is_some() => PathState::Suspect,
            Some(_) if self.is_unreachable() || self.floor > self.least => PathState::Recovering,
            None if self.is_unreachable() && self.floor == 0.0 => PathState::Unreachable,
            _ => PathState::Degraded,
        }
    }
}

/// One avoided path's surroundings.
pub(super) struct Recovery<'a> {
    pub(super) to: &'a Locality,
    pub(super) scope: &'a Scope<'a>,
    /// The source's calls on its other paths: during this path's run, and usually.
    pub(super) elsewhere: Counts,
    pub(super) usually_elsewhere: Counts,
    /// The source's calls per second, and its number of avoided paths.
    pub(super) rate: f64,
    pub(super) avoided: usize,
}

impl Recovery<'_> {
    /// The signal that is tested, its level on a healthy path, and on one that is still bad. A bad moment elsewhere does
    /// not lower the standard.
    fn hypotheses(&self, path: &Path, avoided: &Avoided) -> (Signal, f64, f64) {
        let gap = match avoided.evidence {
            Evidence::Latency { seconds, .. } => {
                // Distance explains a higher latency.
                let own = path.usual(self.scope.prior(self.to)).duration();
                let good = self.usually_elsewhere.duration().max(own).min(seconds / (1.0 + P.latency_ratio));
                return (Signal::Latency, good, 0.7 * seconds);
            }
            Evidence::Errors { ratio, reference } => ((ratio - reference) / (1.0 - reference)).min(WORST_GAP),
            Evidence::NoConnection => WORST_GAP,
        };
        let good = self.usually_elsewhere.level(Signal::Errors);
        (Signal::Errors, good, good + gap * (1.0 - good))
    }

    /// Whether the path does well at its present share, once its calls show that.
    fn is_well(&self, path: &Path, avoided: &Avoided) -> Option<bool> {
        let (signal, good, bad) = self.hypotheses(path, avoided);
        let (run, strength) = (path.run.calls, path.run.calls.favors(signal, good, bad));
        let (variance, open) = path.callers.turnover;
        // Few reports can show little variance by chance.
        let has_lasted = avoided.step.is_some() && self.scope.now >= path.run.since + 2 * P.persistence;
        let streams = has_lasted && variance < P.turnover * open / 2.0;
        let is_worse = |signal, strength| {
            !(streams && signal == Signal::Latency) && run.at_best().against(self.elsewhere, signal).is_worse(strength)
        };
        // A path that is tested for errors can also become slow, and the other way round.
        let relapsed = path.suspect.is_some_and(|it| is_worse(it.symptom.comparison.signal, P.verdict));
        let needed = if avoided.floor > avoided.least { P.verdict + P.hint } else { P.verdict - P.hint };
        if relapsed || (strength >= needed && is_worse(signal, P.hint)) {
            return Some(false);
        }
        (strength <= -P.decision || (streams && signal == Signal::Latency && open >= P.suspicion)).then_some(true)
    }

    /// Acts on the path's calls. Returns whether a lower share has ended an overload.
    pub(super) fn advance(&self, path: &mut Path) -> bool {
        let (now, hold_down) = (self.scope.now, self.scope.hold_down());
        let Some(mut avoided) = path.avoided.clone() else { return false };
        let well = self.is_well(path, &avoided).filter(|_| path.has_reported(now));
        let measured = now.saturating_sub(path.run.since);
        let queued = path.run.calls.against(self.elsewhere, Signal::Latency).is_worse(0.0);
        let drained = REPORTED.as_secs_f64() + 2.0 * avoided.bad.level(Signal::Latency);
        let streams = avoided.slow_calls.filter(|_| measured.as_secs_f64() >= drained);
        match (avoided.step, well) {
            // The slow calls have outlasted the path's share, so they were streams.
            _ if streams.is_some_and(|calls| path.share == 0.0 && path.callers.unheld() >= (calls / 3.0).max(2.0)) => {
                path.callers.hold_open_calls();
                return release(path, now);
            }
            _ if streams.is_some() => avoided.slow_calls = None,
            // An overloaded destination first works off its queue.
            (_, Some(false)) if queued && avoided.relieving.is_some_and(|since| now < since + 2 * P.persistence) => {}
            (_, Some(false)) if avoided.cap() > avoided.least => {
                let passed_lower = avoided.step.is_some() && avoided.floor > avoided.least;
                avoided.retreat(passed_lower.then(|| self.scope.relief(self.to, path.share, self.rate)).flatten(), now);
                let cost =
                    if is_slow(&avoided) { COSTLIEST_TEST } else { path.run.calls.issued + self.rate * path.share };
                let cost = if avoided.floor > 0.0 { 0.0 } else { cost };
                path.strikes = path.strikes.saturating_add(1);
                avoided.due = now + path.backoff(hold_down).max(self.time_to_afford(cost));
            }
            // It is used in spite of its limit, and works.
            (None, Some(true)) if avoided.is_unreachable() && avoided.cap() == 0.0 => return release(path, now),
            (None, _) if self.is_due(&avoided) => {
                avoided.step = Some(self.next_share(path, &avoided));
                avoided.generation = self.scope.generation(self.to);
                path.reach.forget_calls();
            }
            (None, Some(well)) if avoided.relieving.is_some() || measured >= P.persistence => {
                let relieved = avoided.relieving.take().is_some() && well;
                path.restart(now);
                path.avoided = Some(avoided);
                // The planner takes over, with the capacity that is now learned.
                if relieved && self.scope.context.modes.capacity == Mode::Enforce {
                    path.release(now);
                }
                return relieved;
            }
            (Some(_), _) if measured < self.scope.context.policy.locality.failback.ramp / STEPS => return false,
            // The limit no longer holds anything back.
            (Some(cap), Some(true)) if cap >= 1.0 || path.share < 0.9 * cap => return release(path, now),
            (Some(cap), Some(true)) => {
                avoided.floor = cap;
                avoided.step = Some(self.next_share(path, &avoided));
                path.callers.hold_open_calls();
            }
            // Nothing would be sent there anyway, or nobody calls.
            (Some(_), None) if measured >= 2 * REPORTED && (path.share == 0.0 || self.rate < 0.01) => {
                if !self.is_refused(&avoided) {
                    return release(path, now);
                }
                (avoided.step, avoided.due) = (None, now + path.backoff(hold_down));
            }
            // Trouble everywhere hides whether this path has recovered, and would take long to outweigh.
            (_, None) if path.has_reported(now) && self.is_obscured(path, &avoided) => {}
            _ => return false,
        }
        path.avoided = Some(avoided);
        path.start_over(now);
        false
    }

    fn is_obscured(&self, path: &Path, avoided: &Avoided) -> bool {
        let (signal, good, bad) = self.hypotheses(path, avoided);
        path.run.calls.favors(signal, good, bad) >= P.suspicion
    }

    /// Whether it is unreachable and probes still fail.
    fn is_refused(&self, avoided: &Avoided) -> bool {
        let probe = self.scope.context.destinations.get(self.to).and_then(|destination| destination.probe);
        avoided.is_unreachable() && probe.is_none_or(|probe| !probe.answered)
    }

    fn is_due(&self, avoided: &Avoided) -> bool {
        let destination = self.scope.context.destinations.get(self.to);
        // Probes may have become blocked in the meantime, so failed ones only delay a test.
        let delay = if self.is_refused(avoided) { 2 * P.patience } else { Duration::ZERO };
        // Slowness shows only in the calls that a report finds in progress, so even its first test must be saved for.
        let saved = avoided.since
            + self.time_to_afford(if is_slow(avoided) && avoided.floor == 0.0 { COSTLIEST_TEST / 2.0 } else { 0.0 });
        self.scope.now >= (avoided.due + delay).max(saved)
            || destination.is_some_and(|it| avoided.generation.is_replaced_by(&it.endpoints))
    }

    /// The time in which the budget for tests pays for so many `calls` on each avoided path.
    fn time_to_afford(&self, calls: f64) -> Duration {
        let seconds = calls.min(COSTLIEST_TEST) * self.avoided as f64 / (P.test_budget * self.rate.max(f64::EPSILON));
        Duration::from_secs_f64(seconds.min(P.memory.as_secs_f64()))
    }

    fn next_share(&self, path: &Path, avoided: &Avoided) -> f64 {
        if avoided.floor > 0.0 {
            return (avoided.floor * P.growth).clamp(FIRST_SHARE.0, avoided.floor + LARGEST_STEP).min(1.0);
        }
        let (signal, good, bad) = self.hypotheses(path, avoided);
        let sample = -P.decision / Counts::at(signal, good, 1.0).favors(signal, good, bad);
        (3.0 * sample / (self.rate.max(0.1) * P.window.as_secs_f64())).clamp(FIRST_SHARE.0, FIRST_SHARE.1)
    }
}

fn is_slow(avoided: &Avoided) -> bool {
    matches!(avoided.evidence, Evidence::Latency { .. })
}

fn release(path: &mut Path, now: Duration) -> bool {
    path.release(now);
    false
}
