//! One path: its reports, and what is known about it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::STEP;
use super::bursts::Bursts;
use super::callers::Callers;
use super::counts::{Counts, Signal};
use super::history::{History, Symptom};
use super::model::{Evidence, PathStatus, Sample};
use super::parameters::*;
use super::reach::Reach;
use super::recovery::Avoided;
use super::zones::Covered;
use crate::flat_map::FlatMap;
use crate::names::Locality;

/// Calls count as failed once none has succeeded for this many times the usual latency.
const STALL: f64 = 10.0;
/// A path has failed when this many calls were due and none came. Chance explains that once in 100,000 times.
const MISSED: f64 = 12.0;
/// The caller to which such calls are attributed.
pub(super) const MISSING: u64 = u64::MAX;
/// The hold-down doubles at most this often. The tests of a slow path are larger, so theirs doubles once more.
const MOST_STRIKES: u32 = 2;
/// Strikes are forgotten after this many hold-downs in good health.
const FORGIVEN: u32 = 8;

pub(super) type PathMap = FlatMap<Locality, Box<Path>>;

/// The path from one source locality to one destination. What only an unhealthy path needs is boxed.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Path {
    pub(super) history: History,
    pub(super) avoided: Option<Box<Avoided>>,
    /// How often it was avoided again, or failed a test, without a long healthy time in between.
    pub(super) strikes: u32,
    /// When it was last avoided.
    released: Option<Duration>,
    pub(super) bursts: Bursts,
    pub(super) suspect: Option<Suspect>,
    /// When planned load last explained its symptom.
    pub(super) explained: Option<Duration>,
    /// Set while its destination is limited on the evidence of many services.
    pub(super) covered: Option<Box<Covered>>,
    pub(super) reach: Reach,
    /// When the shares last changed, and the reports that began since.
    pub(super) settled: Duration,
    pub(super) run: Counts,
    /// Its share in the served plan.
    pub(super) share: f64,
    /// The limit that this plan was made with. A trial raises it, and the present step may already have set another.
    pub(super) limit: Option<f64>,
    /// When its share last rose by a tenth.
    pub(super) gained: Duration,
    /// Its share when no limit last moved calls of its source.
    pub(super) share_without_limits: f64,
    /// The status that was last logged, and when.
    pub(super) logged: Option<Box<(PathStatus, Duration)>>,
    pub(super) pending: Vec<Sample>,
    pub(super) callers: Callers,
    /// A moving average of its calls per second, and when that was updated.
    issued: (f64, Duration),
    /// The calls that its share should have brought it since its last one, and since when.
    missed: Option<(f64, Duration)>,
}

/// A path that is worse than its baseline.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Suspect {
    pub(super) symptom: Symptom,
    pub(super) since: Duration,
    /// Its share at that time.
    pub(super) share: f64,
}

impl Suspect {
    /// Whether it has more errors, rather than being slower.
    pub(super) fn fails(&self) -> bool {
        self.symptom.comparison.signal == Signal::Errors
    }
}

impl Path {
    pub(super) fn is_troubled(&self) -> bool {
        self.suspect.is_some() || self.avoided.is_some() || self.covered.is_some()
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.avoided.as_ref().is_some_and(|avoided| avoided.is_unreachable() && avoided.cap() == 0.0)
    }

    /// Whether it is held at a share that should not overload its destination.
    pub(super) fn is_overloaded(&self) -> bool {
        self.avoided.as_ref().is_some_and(|avoided| avoided.overloaded)
    }

    /// Calls per second, by the last report of each caller.
    pub(super) fn latest(&self, now: Duration) -> Counts {
        self.callers.latest(now)
    }

    /// Whether nearly every call fails now. The newest second would not tell: it may hold only one caller's report.
    pub(super) fn is_down(&self, now: Duration) -> bool {
        self.latest(now).fails_altogether()
    }

    /// Its symptom, if that is errors.
    pub(super) fn errors(&self) -> Option<Symptom> {
        self.suspect.filter(Suspect::fails).map(|it| it.symptom)
    }

    /// Whether its `suspect` calls have gone on since planned load last explained them.
    pub(super) fn is_unexplained(&self, suspect: &Suspect) -> bool {
        self.explained.is_none_or(|at| at < suspect.since || suspect.symptom.shows_in(self.history.since(at)) >= HINT)
    }

    /// The share that limits on other paths have moved to it.
    pub(super) fn displaced(&self) -> f64 {
        (self.share - self.share_without_limits).max(0.0)
    }

    /// Whether it has calls in spite of its limit, because nothing else can take them.
    pub(super) fn is_forced(&self) -> bool {
        self.cap().is_some_and(|cap| self.share > cap.max(self.limit.unwrap_or(0.0)) + SAMPLE)
    }

    /// Its limit, apart from a shift.
    pub(super) fn cap(&self) -> Option<f64> {
        self.avoided.as_ref().map(|avoided| avoided.cap()).or_else(|| self.covered.as_ref()?.cap())
    }

    /// What it is limited for: the signal, its level elsewhere, and its level on this path.
    pub(super) fn fault(&self) -> Option<(Signal, f64, f64)> {
        let pooled = self.covered.as_ref().map(|it| it.zone.evidence);
        Some(match self.avoided.as_ref().map(|it| it.evidence).or(pooled)? {
            Evidence::Errors { ratio, reference } => (Signal::Errors, reference, ratio),
            Evidence::Latency { seconds, reference } => (Signal::Latency, reference, seconds),
            Evidence::NoConnection => (Signal::Errors, 0.0, 1.0),
        })
    }

    /// Whether it holds nothing worth keeping.
    pub(super) fn is_blank(&self) -> bool {
        self.history == History::default() && self.reach == Reach::default() && self.released.is_none()
    }

    /// Whether it is healthy, has no new reports, and is either unused or has had a success lately.
    pub(super) fn is_quiet(&self, now: Duration) -> bool {
        self.pending.is_empty() && !self.is_troubled() && (self.share == 0.0 || self.reach.is_answered(now))
    }

    /// Reports as failed the calls that it does not get in spite of its share: gRPC does not count a call that waits for a
    /// connection. `issued` is the source's new calls on all paths.
    pub(super) fn miss_calls(&mut self, issued: f64, now: Duration) {
        if self.share == 0.0 || self.pending.iter().any(|sample| sample.issued > 0) {
            self.missed = None;
            return;
        }
        let (missed, since) = self.missed.get_or_insert((0.0, now));
        let before = *missed;
        *missed += self.share * issued;
        let failed = (missed.floor() - before.floor()) as u64;
        if failed > 0 && before >= MISSED && now >= *since + REPORTED {
            let (caller, interval) = (MISSING, REPORTED - STEP);
            self.pending.push(Sample { caller, interval, issued: failed, failed, ..Sample::default() });
        }
    }

    /// Takes in the pending reports, and returns whether there were any. `usual_latency` is in seconds, if it was ever measured.
    /// `shift` is the signal that its source's shift compares. `early` reports count although they began before the last change.
    pub(super) fn absorb(
        &mut self,
        usual_latency: Option<f64>,
        shift: Option<Signal>,
        early: bool,
        now: Duration,
    ) -> bool {
        self.history.age(shift.is_none() && !self.is_troubled(), now);
        // New streams still open while calls only fail, and would later pass for slow calls.
        let only_fails = self.avoided.is_none() && self.errors().is_some() && !self.is_backing_up(Counts::default);
        let unusual = shift == Some(Signal::Latency) || (self.is_troubled() && !only_fails);
        self.callers.expire(now);
        if self.pending.is_empty() {
            return false;
        }
        let mut calls = Counts::default();
        // Without a deadline, hung calls never fail.
        let failing_for = self.reach.failing_for(now).filter(|_| self.pending.iter().all(|it| it.succeeded == 0));
        let hangs = failing_for
            .zip(usual_latency)
            .is_some_and(|(time, usual)| time >= REPORTED / 2 && time.as_secs_f64() >= STALL * usual);
        for mut sample in std::mem::take(&mut self.pending) {
            sample.failed = if hangs { sample.issued } else { sample.failed };
            // New shares take a moment to reach the clients.
            let began = now.saturating_sub(sample.interval);
            let is_in_run =
                began >= self.settled + STEP || self.settled.is_zero() || (early && now >= self.settled + 3 * STEP);
            let counts = self.callers.observe(&sample, unusual, is_in_run, now);
            calls += counts;
            if is_in_run {
                self.run += counts;
            }
            if is_in_run || !self.history.is_empty() {
                self.history.add(counts, began);
            }
        }
        self.issued = (self.rate(now) + calls.issued / PERSISTENCE.as_secs_f64(), now);
        self.reach.observe(calls, self.issued.0, now);
        true
    }

    /// Compares the recent calls with the baseline.
    pub(super) fn examine(&mut self, prior: Counts, now: Duration) {
        self.bursts = self.bursts.after(self.latest(now), || self.history.calm_before(self.unusual(), prior), now);
        let recurs = self.bursts.recur(now);
        self.suspect.take_if(|it| (it.fails() || !recurs) && self.history.forget_if_ended(&it.symptom));
        // The newest second lacks the callers that have yet to report, and those may be the ones that succeed.
        let is_mix = |Symptom { comparison, seconds, .. }: &Symptom| {
            let rise = self.latest(now).level(comparison.signal) - comparison.reference;
            *seconds <= PERSISTENT && (!self.has_reported(now) || rise < comparison.excess() / 4.0)
        };
        let symptom = self
            .history
            .symptom(prior, self.suspect.is_some(), recurs, self.bursts.persistent())
            .filter(|it| self.suspect.is_some() || !is_mix(it));
        if let Some(symptom) = symptom.filter(|_| !self.is_troubled()) {
            self.history.learn_before(symptom.seconds + 1);
            self.reach.reset_backoff();
        }
        let (since, share) = self.suspect.map_or((now, self.share), |earlier| (earlier.since, earlier.share));
        self.suspect = symptom.map(|symptom| Suspect { symptom, since, share });
    }

    /// Its latest calls, if their error ratio clearly differs from that of the earlier ones `since` then.
    pub(super) fn change(&self, since: Duration, now: Duration) -> Option<Symptom> {
        let (age, all) = (now.saturating_sub(since + PERSISTENCE).as_secs(), self.history.since(since + REPORTED));
        [1, 2, 4].map(|it| it * PERSISTENT).into_iter().filter(|it| *it as u64 <= age).find_map(|seconds| {
            let calls = self.history.last(seconds);
            let earlier = all + calls.scaled(-1.0);
            let comparison = calls.against(earlier, Signal::Errors);
            let has_fallen = earlier.against(calls, Signal::Errors).is_worse(SUSPICION);
            let has_risen = comparison.is_worse(SUSPICION) && comparison.reference < 0.5;
            let lasts = 2.0 * self.latest(now).errors() > comparison.level;
            ((has_risen || has_fallen) && lasts).then_some(Symptom { calls, seconds, comparison })
        })
    }

    /// Starts a new run, because shares have changed.
    pub(super) fn restart(&mut self, now: Duration) {
        (self.settled, self.run) = (now, Counts::default());
        self.callers.restart();
    }

    /// The same, and drops the recent calls, which have been dealt with.
    pub(super) fn start_over(&mut self, now: Duration) {
        self.restart(now);
        self.history.clear();
        self.suspect = None;
    }

    /// Ends a suspicion for lack of calls. Those that raised it must not become the baseline.
    pub(super) fn drop_suspicion(&mut self) {
        if self.suspect.take().is_some() {
            self.history.clear();
        }
    }

    /// Whether its run has a report from every caller.
    pub(super) fn has_reported(&self, now: Duration) -> bool {
        let wait = if self.run.issued > 0.0 { REPORTED - STEP } else { REPORTED };
        now >= self.settled + 2 * REPORTED || (now >= self.settled + wait && self.callers.have_reported(now))
    }

    /// Limits it until its first test.
    pub(super) fn avoid(&mut self, mut avoided: Avoided, hold_down: Duration, now: Duration) {
        if self.avoided.is_none() {
            let flaps = self.released.is_some_and(|at| now < at + hold_down * FORGIVEN);
            self.strikes = if flaps { self.strikes + 1 } else { 0 };
        }
        if !self.is_troubled() {
            self.history.learn_before(PERSISTENT);
        }
        avoided.due = now + self.backoff(&avoided, hold_down);
        (self.avoided, self.covered) = (Some(Box::new(avoided)), None);
        self.start_over(now);
    }

    pub(super) fn release(&mut self, now: Duration) {
        self.start_over(now);
        (self.avoided, self.released) = (None, Some(now));
        self.covered.iter_mut().for_each(|covered| covered.is_enforced = false);
    }

    /// The time until its next test.
    pub(super) fn backoff(&self, avoided: &Avoided, hold_down: Duration) -> Duration {
        if avoided.is_unconfirmed() {
            return PERSISTENCE;
        }
        let (first, most) = if avoided.is_slow() { (3, MOST_STRIKES + 1) } else { (2, MOST_STRIKES) };
        (hold_down / 2).saturating_mul(first << self.strikes.min(most))
    }

    /// Calls per second, lately.
    pub(super) fn rate(&self, now: Duration) -> f64 {
        self.issued.0 * (-now.saturating_sub(self.issued.1).div_duration_f64(PERSISTENCE)).exp()
    }

    /// Its calls before any trouble, completed by `prior` if they are too few.
    pub(super) fn usual(&self, prior: Counts) -> Counts {
        self.history.before(self.unusual(), prior)
    }

    /// How many of its last seconds may be unusual.
    fn unusual(&self) -> usize {
        if self.is_troubled() { usize::MAX } else { PERSISTENT }
    }

    /// Whether far more calls are in progress than usual: the first sign that packets are dropped.
    pub(super) fn is_backing_up(&self, prior: impl FnOnce() -> Counts) -> bool {
        let (open, issued) = self.history.last(1).of(Signal::Latency);
        open >= 3.0 && open >= 3.0 * issued * self.usual(prior()).latency()
    }
}
