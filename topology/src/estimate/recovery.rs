//! A path that is avoided, and the steps by which it gets its share back. Each step needs a sample of real calls.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::endpoints::Generation;
use super::history::CLEARLY;
use super::model::{Evidence, PathState};
use super::reach::REPORTED;
use super::tally::{Counts, ERROR_GAP, LATENCY_RATIO, Signal, Tally, sequential};
use crate::feedback::Limit;

/// The strength with which a step passes: a path that is still bad passes 1 in 100 times.
const PASS: f64 = 4.6;
/// The strength with which a first step fails, a later step, and the share between two tests.
const FAIL: [f64; 3] = [4.0, 7.0, 12.0];
/// The least error ratio that is expected of a healthy path.
const USUAL_ERRORS: f64 = 0.005;
/// A path that failed more than this is tested as if it had failed this much, so that a partial recovery does not pass.
const WORST_GAP: f64 = 0.3;
/// The bounds of the first step's share, which is sized to collect its sample in [`FIRST_SECONDS`].
const FIRST_SHARE: (f64, f64) = (0.005, 0.05);
const FIRST_SECONDS: f64 = 10.0;
/// Each step multiplies the share by this, and adds at most [`LARGEST_STEP`].
const GROWTH: f64 = 3.0;
const LARGEST_STEP: f64 = 0.3;
/// The number of steps over which the policy's failback ramp is spread.
pub(super) const STEPS: u32 = 5;
/// The least time that a step takes.
pub(super) const SHORTEST_STEP: Duration = Duration::from_millis(2250);

/// The time that an overloaded destination gets to work off its queue.
pub(super) const DRAINING: Duration = Duration::from_secs(7);

/// A path with a limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Avoided {
    pub(super) evidence: Evidence,
    /// The calls that showed it.
    pub(super) bad: Tally,
    pub(super) since: Duration,
    pub(super) share_before: f64,
    /// The share that it keeps, however bad it is.
    pub(super) least: f64,
    /// Its share between tests: `least`, or a share at which it does well.
    floor: f64,
    /// The share at which it failed after doing well at a lower one.
    overloaded_at: Option<f64>,
    /// When it is tested next.
    pub(super) due: Duration,
    pub(super) generation: Generation,
    #[serde(skip)]
    pub(super) step: Option<Step>,
    /// The calls in progress that its tests did not start: streams from before.
    #[serde(skip)]
    streams: f64,
    /// Whether it went back to a lower share, and has not been judged there yet.
    #[serde(skip)]
    stepped_back: bool,
    /// When a test last ended without passing.
    #[serde(skip)]
    tested: Duration,
    /// Since when the present share has been measured.
    #[serde(skip)]
    measuring: Duration,
}

/// A test at one share.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Step {
    cap: f64,
    /// Whether an earlier step of this recovery passed.
    pub(super) after_pass: bool,
    /// Whether it follows a trial directly. The fault may have been a blip, so these steps are short.
    pub(super) after_trial: bool,
}

/// What the calls at the present share show, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Finding {
    Good,
    Undecided,
    Bad,
}

impl Avoided {
    /// A path that gets nothing. It has been unhealthy `since` a time when it had `share_before`.
    pub(super) fn new(
        evidence: Evidence,
        (since, share_before): (Duration, f64),
        generation: Generation,
        now: Duration,
    ) -> Self {
        Self {
            evidence,
            bad: Tally::default(),
            since,
            share_before,
            least: 0.0,
            floor: 0.0,
            overloaded_at: None,
            due: now,
            generation,
            step: None,
            streams: 0.0,
            stepped_back: false,
            tested: now,
            measuring: now,
        }
    }

    /// Continues a trial that was won: whether the path is still bad at `cap` is the first test.
    pub(super) fn after_trial(self, bad: Tally, cap: f64, least: f64) -> Self {
        let step = Step { cap: cap.max(least), after_pass: false, after_trial: true };
        Self { bad, least, floor: least, step: Some(step), ..self }
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.evidence == Evidence::NoConnection
    }

    pub(super) fn cap(&self) -> f64 {
        self.step.map_or(self.floor, |step| step.cap)
    }

    pub(super) fn limit(&self) -> Limit {
        match self.state() {
            PathState::Unreachable => Limit::Unreachable,
            _ => Limit::Degraded { share: self.cap() },
        }
    }

    pub(super) fn state(&self) -> PathState {
        match self.step {
            Some(Step { after_pass: true, .. }) => PathState::Recovering,
            Some(_) if self.is_unreachable() => PathState::Recovering,
            None if self.is_unreachable() && self.floor == 0.0 => PathState::Unreachable,
            _ => PathState::Degraded,
        }
    }

    /// Whether its calls count against the source's budget for tests: no share of it is known to do well.
    pub(super) fn is_on_budget(&self) -> bool {
        self.least == 0.0 && self.step.is_some_and(|step| !step.after_pass && !step.after_trial)
    }

    /// The signal by which it is tested.
    pub(super) fn signal(&self) -> Signal {
        if matches!(self.evidence, Evidence::Latency { .. }) { Signal::Latency } else { Signal::Errors }
    }

    /// The time since a test of it last ended without passing.
    pub(super) fn rested_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.tested)
    }

    pub(super) fn measured_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.measuring)
    }

    pub(super) fn measure_from(&mut self, now: Duration) {
        self.measuring = now;
    }

    /// It does well at its share between tests. Returns whether that is the first time since it failed at a higher one.
    pub(super) fn confirm(&mut self) -> bool {
        std::mem::take(&mut self.stepped_back)
    }

    /// Whether its share has just been reduced, so that a queue may still be draining.
    pub(super) fn is_draining(&self, now: Duration) -> bool {
        let entering = self.step.is_some_and(|step| step.after_trial && !step.after_pass);
        let measured = self.measured_for(now);
        (entering && measured < DRAINING) || (self.stepped_back && measured < 2 * DRAINING)
    }

    /// The signal that is tested, its level on a healthy path given the level `elsewhere`, and on one that is still bad.
    fn hypotheses(&self, elsewhere: impl Fn(Signal) -> f64) -> (Signal, f64, f64) {
        let gap = match self.evidence {
            Evidence::Latency { seconds, .. } => {
                let good = elsewhere(Signal::Latency).max(seconds / 20.0);
                // The sample that raised the suspicion was probably a high one.
                return (Signal::Latency, good, (0.7 * seconds).max(LATENCY_RATIO * good));
            }
            Evidence::Errors { ratio, reference } => {
                ((ratio - reference) / (1.0 - reference)).clamp(ERROR_GAP, WORST_GAP)
            }
            Evidence::NoConnection => WORST_GAP,
        };
        let good = elsewhere(Signal::Errors).clamp(USUAL_ERRORS, 1.0 - USUAL_ERRORS);
        (Signal::Errors, good, good + gap * (1.0 - good))
    }

    /// The number of calls that a healthy path needs to pass a step.
    pub(super) fn sample(&self, elsewhere: &Tally) -> f64 {
        let (signal, good, bad) = self.hypotheses(|signal| elsewhere.level(signal));
        -PASS / sequential(signal, good, 1.0, good, bad)
    }

    /// Judges the calls of the `run` at the present share against those `elsewhere`.
    pub(super) fn judge(&self, run: &Tally, elsewhere: &Tally, now: Duration) -> Finding {
        let (signal, good, bad) = self.hypotheses(|signal| run.against(elsewhere, signal).reference);
        let compared = run.against(elsewhere, signal);
        let streams = match signal {
            Signal::Errors => 0.0,
            Signal::Latency => self.streams * (self.measured_for(now) + REPORTED).as_secs_f64(),
        };
        let observed = (compared.level - streams / compared.calls.max(1.0)).max(0.0);
        let strength = sequential(signal, observed, compared.calls, good, bad);
        // The reference is a sample too.
        if strength >= FAIL[self.step.map_or(2, |step| usize::from(step.after_pass))]
            && compared.strength >= FAIL[0] / 2.0
        {
            Finding::Bad
        } else if strength <= -PASS {
            Finding::Good
        } else {
            Finding::Undecided
        }
    }

    /// Whether the calls of one `second` wait in a queue, which shows overload before errors do.
    pub(super) fn judge_queue(&self, second: &Tally, usual: &Tally) -> Finding {
        let own = (1.0 - self.streams / second.total().open).max(0.0);
        let compared =
            second.zip(second, |calls, _| Counts { open: calls.open * own, ..calls }).against(usual, Signal::Latency);
        match compared.is_worse(FAIL[0]) {
            true if compared.is_worse(FAIL[2]) && compared.level >= 2.0 * LATENCY_RATIO * compared.reference => {
                Finding::Bad
            }
            true => Finding::Undecided,
            false => Finding::Good,
        }
    }

    /// The share of the next test, for a source with `rate` calls per second.
    pub(super) fn first_share(&self, rate: f64, elsewhere: &Tally) -> f64 {
        if self.floor > 0.0 {
            return self.above(self.floor);
        }
        (self.sample(elsewhere) / (rate.max(0.1) * FIRST_SECONDS)).clamp(FIRST_SHARE.0, FIRST_SHARE.1)
    }

    /// The step after `share`. It closes in on a share that overloaded the path.
    fn above(&self, share: f64) -> f64 {
        let next = (share * GROWTH).clamp(FIRST_SHARE.0, share + LARGEST_STEP);
        match self.overloaded_at {
            Some(limit) if share < 1.5 * limit => next.min(share + ((limit - share) / 2.0).max(share / 5.0)),
            _ => next,
        }
    }

    /// Starts a test at `cap`, with `in_progress` calls on the path.
    pub(super) fn test(&mut self, cap: f64, in_progress: f64, now: Duration) {
        if self.floor == 0.0 {
            self.streams = in_progress;
        }
        self.step = Some(Step { cap: cap.min(1.0), after_pass: self.floor > self.least, after_trial: false });
        self.measuring = now;
    }

    /// Takes the next step after one that passed.
    pub(super) fn pass(&mut self, now: Duration) {
        if let Some(step) = self.step {
            self.floor = step.cap;
            self.step = Some(Step { cap: self.above(step.cap).min(1.0), after_pass: true, ..step });
            self.measuring = now;
        }
    }

    /// Stays at the present step's share until `due`.
    pub(super) fn hold(&mut self, due: Duration) {
        self.floor = self.cap();
        (self.step, self.due) = (None, due);
    }

    /// Goes back to the last share that did well, or to the least if that is the one that failed. Unless the destination is
    /// `pressed`, a small share more likely passed by luck than because the load was lower.
    pub(super) fn fail(&mut self, pressed: bool, due: Duration, now: Duration) {
        let step = self.step.filter(|step| step.after_pass && (pressed || self.floor > FIRST_SHARE.1));
        (self.overloaded_at, self.stepped_back) = (step.map(|step| step.cap), step.is_some());
        if step.is_none() {
            self.floor = self.least;
        }
        self.postpone(due, now);
    }

    /// Replaces an error ratio with that of a newer `run`. The first one may have covered only the fault's first moments.
    pub(super) fn update_evidence(&mut self, run: &Tally, elsewhere: &Tally) {
        let compared = run.against(elsewhere, Signal::Errors);
        if matches!(self.evidence, Evidence::Errors { .. }) && compared.calls >= 5.0 && compared.is_worse(CLEARLY) {
            self.evidence = compared.evidence();
        }
    }

    /// Ends a test that got too few calls to tell.
    pub(super) fn postpone(&mut self, due: Duration, now: Duration) {
        (self.step, self.due, self.tested, self.measuring) = (None, due, now, now);
    }
}
