//! One path: its reports, and what is known about it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::callers::Callers;
use super::history::{History, Suspicion};
use super::model::{PathStatus, Sample};
use super::reach::{REPORTED, Reach};
use super::recovery::Avoided;
use super::tally::{Counts, Signal, Tally};

/// For how long calls are measured to replace a baseline.
const LEARNING: Duration = Duration::from_secs(6);
/// For how long after a suspicion calls are kept out of the baseline.
const LAPSE: Duration = Duration::from_secs(30);
/// Calls count as failed once none has finished for this many times the usual latency.
const STALL: f64 = 10.0;
/// The time constant of the call rate, in seconds.
const RATE_SECONDS: f64 = 5.0;
/// The hold-down doubles at most this often.
const MOST_STRIKES: u32 = 2;
/// Strikes are forgotten after this many hold-downs in good health.
const FORGIVEN: u32 = 8;

/// The path from one source locality to one destination.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Path {
    pub(super) history: History,
    pub(super) avoided: Option<Avoided>,
    /// How often it was avoided again, or failed a test, without a long healthy time in between.
    strikes: u32,
    /// When it was last avoided.
    #[serde(skip)]
    released: Option<Duration>,
    #[serde(skip)]
    pub(super) suspect: Option<Suspect>,
    #[serde(skip)]
    pub(super) reach: Reach,
    /// The calls since its limit last changed, or since a trial's stage began.
    #[serde(skip)]
    pub(super) run: Tally,
    /// Its share in the served plan.
    #[serde(skip)]
    pub(super) share: f64,
    /// The status that was last logged, and when.
    #[serde(skip)]
    pub(super) logged: Option<(PathStatus, Duration)>,
    #[serde(skip)]
    pub(super) pending: Vec<Sample>,
    #[serde(skip)]
    callers: Callers,
    /// A moving average of its calls per second, and when that was updated.
    #[serde(skip)]
    issued: (f64, Duration),
    /// When its suspect calls began, and when it was last suspect.
    #[serde(skip)]
    unusual: Option<(Duration, Duration)>,
    /// Until then, reports describe the time before its share was reduced.
    #[serde(skip)]
    settling: Option<Duration>,
    /// Until then, calls are measured for a new baseline.
    #[serde(skip)]
    learning: Option<Duration>,
}

/// A path that is worse than its baseline.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Suspect {
    pub(super) found: Suspicion,
    pub(super) since: Duration,
    /// Its share at that time.
    pub(super) share: f64,
}

impl Path {
    pub(super) fn is_troubled(&self) -> bool {
        self.suspect.is_some() || self.avoided.is_some()
    }

    /// Whether it holds nothing that a new path would not.
    pub(super) fn is_blank(&self) -> bool {
        *self == Self::default()
    }

    /// Whether it is healthy, has no new reports, and is either unused or has had a success lately.
    pub(super) fn is_quiet(&self, now: Duration) -> bool {
        self.pending.is_empty() && !self.is_troubled() && (self.share == 0.0 || self.reach.is_answered(now))
    }

    /// Takes in the pending reports, and returns their calls. `usual_latency` is in seconds, if it was ever measured.
    pub(super) fn absorb(&mut self, usual_latency: Option<f64>, now: Duration) -> Option<Tally> {
        self.history.age(self.usual_until(now), now);
        if self.learning.take_if(|until| now >= *until).is_some() {
            self.history.adopt();
        }
        if self.pending.is_empty() {
            return None;
        }
        self.callers.discount(&mut self.pending, now);
        let mut calls = Tally::default();
        self.pending.drain(..).for_each(|sample| calls += &Tally::of(sample.kind, counts(&sample)));
        let total = calls.total();
        self.issued = (self.rate(now) + total.issued / RATE_SECONDS, now);
        self.reach.observe(total, self.issued.0, now);
        // Without a deadline, hung calls never fail.
        let failing_for = self.reach.failing_for(now).filter(|time| *time >= REPORTED / 2);
        if failing_for.is_some_and(|time| usual_latency.is_some_and(|usual| time.as_secs_f64() >= STALL * usual)) {
            calls = calls.zip(&calls, |calls, _| Counts { finished: calls.issued, failed: calls.issued, ..calls });
        }
        if let Some(until) = self.settling {
            let total = calls.total();
            // Calls from before the reduction end as late as their deadline allows.
            if now < until || total.finished > 2.0 * total.issued + 3.0 {
                return Some(calls);
            }
            self.settling = None;
        }
        self.history.add(&calls, now);
        self.run += &calls;
        Some(calls)
    }

    /// Compares the recent calls with the baseline.
    pub(super) fn examine(&mut self, prior: &Tally, ready: u32, now: Duration) {
        let found = self.history.suspicion(prior, ready, self.suspect.is_some()).filter(|_| self.learning.is_none());
        self.suspect = found.map(|found| match self.suspect.take() {
            Some(earlier) => Suspect { found, ..earlier },
            None => {
                self.reach.reset_backoff();
                Suspect { found, since: now, share: self.share }
            }
        });
        if let Some(Suspect { found, .. }) = &self.suspect {
            let onset = now.saturating_sub(Duration::from_secs(found.seconds as u64 + 1));
            self.unusual = Some((onset.min(self.usual_until(now)), now));
        }
    }

    /// The time up to which its calls belong in the baseline. A suspicion may lapse while a trial reduces the load.
    fn usual_until(&self, now: Duration) -> Duration {
        let onset = self.unusual.filter(|(_, last)| now < *last + LAPSE).map_or(now, |(onset, _)| onset);
        if self.avoided.is_some() { Duration::ZERO } else { onset }
    }

    /// Starts measuring anew after its share changed.
    pub(super) fn restart(&mut self, reduced: bool, now: Duration) {
        self.history.restart(self.usual_until(now).min(now.saturating_sub(REPORTED)));
        (self.suspect, self.unusual) = (None, None);
        self.run = Tally::default();
        self.settling = reduced.then_some(now + REPORTED);
    }

    /// Ignores reports until `until`.
    pub(super) fn settle(&mut self, until: Duration, now: Duration) {
        self.restart(true, now);
        self.settling = Some(until);
        self.learning = self.learning.map(|_| until + LEARNING);
    }

    /// Accepts the calls of the next seconds as usual.
    pub(super) fn relearn(&mut self, now: Duration) {
        self.restart(true, now);
        self.learning = Some(now + LEARNING);
    }

    /// Whether it was avoided so recently that another fault is a flap.
    pub(super) fn flaps(&self, hold_down: Duration, now: Duration) -> bool {
        self.released.is_some_and(|at| now < at + hold_down * FORGIVEN)
    }

    /// Limits it.
    pub(super) fn avoid(&mut self, avoided: Avoided, hold_down: Duration, now: Duration) {
        if self.avoided.is_none() {
            self.strikes = if self.flaps(hold_down, now) { self.strikes + 1 } else { 0 };
            self.restart(true, now);
        }
        self.learning = None;
        self.avoided = Some(avoided);
    }

    pub(super) fn release(&mut self, now: Duration) {
        self.restart(false, now);
        self.avoided = None;
        self.released = Some(now);
    }

    pub(super) fn strike(&mut self) {
        self.strikes = self.strikes.saturating_add(1);
    }

    /// Schedules its next test.
    pub(super) fn wait(&mut self, hold_down: Duration, now: Duration) {
        let due = now + self.backoff(hold_down);
        self.avoided.iter_mut().for_each(|avoided| avoided.due = due);
    }

    /// Calls per second, lately.
    pub(super) fn rate(&self, now: Duration) -> f64 {
        self.issued.0 * (-now.saturating_sub(self.issued.1).as_secs_f64() / RATE_SECONDS).exp()
    }

    /// Its calls up to a few seconds ago, which a hang has not distorted yet.
    pub(super) fn before_failing(&self) -> Tally {
        self.history.before(if self.avoided.is_some() { usize::MAX } else { 5 })
    }

    /// The time until its next test.
    pub(super) fn backoff(&self, hold_down: Duration) -> Duration {
        hold_down.saturating_mul(1 << self.strikes.min(MOST_STRIKES))
    }

    /// Whether far more calls are in progress than usual: the first sign that packets are dropped.
    pub(super) fn is_backing_up(&self, prior: impl FnOnce() -> Tally) -> bool {
        let Counts { issued, open, .. } = self.history.last(1).total();
        open >= 3.0 && open >= 3.0 * issued * self.history.usual(&prior()).level(Signal::Latency)
    }
}

fn counts(sample: &Sample) -> Counts {
    Counts {
        issued: sample.issued as f64,
        finished: sample.succeeded as f64 + sample.failed as f64,
        failed: sample.failed as f64,
        open: sample.in_progress as f64 * sample.interval.as_secs_f64(),
    }
}
