//! A path that is avoided, and the steps by which it gets its share back. Each step needs a sample of real calls.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counts::{Counts, Signal, binomial};
use super::endpoints::Generation;
use super::model::{Evidence, PathState};
use super::parameters::*;
use super::path::{Path, PathMap};
use super::queue::Queue;
use super::scope::Scope;
use super::stored::by_kind;
use crate::names::Locality;
use crate::policy::Failback;

/// The bounds of the first step's share, which is sized to collect its sample within a third of the window.
pub(super) const FIRST_SHARE: (f64, f64) = (0.005, 0.05);
/// The same for a slow path. A trickle cannot warm a cache.
const FIRST_SLOW_SHARE: (f64, f64) = (0.05, 0.15);
/// The calls that fail each second, or are slow at one time, during the test that confirms a symptom.
const CONFIRMING: f64 = 1.6;
/// The most that one step adds to the share.
const LARGEST_STEP: f64 = 0.3;
/// The fraction of its load that the first step adds to a destination that was overloaded. Further steps may double, within its room.
const CAUTIOUS_STEP: f64 = 0.06;
/// The fraction of a source's calls that may test its failing paths. It leaves a margin below 0.5%.
const TEST_BUDGET: f64 = 0.004;
/// The most calls of one test that the budget pays for. Paying for more would delay the return of a healed path.
const COSTLIEST_TEST: f64 = 20.0;
/// How long a queue gets to drain before a test. If it does not, its destination may only be slow.
const DRAINING: Duration = Duration::from_millis(7500);
/// The number of steps over which the policy's failback ramp is spread.
const STEPS: u32 = 5;

/// A path with a limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Avoided {
    pub(super) evidence: Evidence,
    /// The calls that showed it. None, until a test has confirmed slowness, an overload or a lost connection.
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
    #[serde(default)]
    pub(super) overloaded: bool,
    /// Whether its destination has collapsed, so that even the calls that belong there may be dropped.
    #[serde(default)]
    pub(super) collapsed: bool,
    /// How many steps have failed since that overload made most calls fail.
    #[serde(default)]
    relapses: u32,
    /// The calls of all sources to its destination when the last test began, and when its limit last changed.
    #[serde(default)]
    before: Counts,
    #[serde(default)]
    previous: Counts,
    /// The share at which it is being tested. A restart ends the test.
    pub(super) step: Option<f64>,
}

impl Avoided {
    /// A path that gets nothing. It has been unhealthy `since` a time when it had `share_before`.
    pub(super) fn new(evidence: Evidence, since: Duration, share_before: f64, generation: Generation) -> Self {
        Self {
            evidence,
            bad: Counts::default(),
            since,
            share_before,
            least: 0.0,
            floor: 0.0,
            due: since,
            generation,
            overloaded: false,
            collapsed: false,
            relapses: 0,
            before: Counts::default(),
            previous: Counts::default(),
            step: None,
        }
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

    /// Takes the errors of these `calls` as its evidence, if they describe it better. `answers` is the result of the last probe.
    fn follow(&mut self, calls: Counts, usual: f64, answers: bool) {
        let (ratio, least) = (calls.errors(), calls.at_best());
        let is_outdone = match self.evidence {
            Evidence::NoConnection => answers && ratio < TOTAL_FAILURE,
            // Otherwise the small samples of tests would raise any ratio to an outage.
            Evidence::Errors { ratio: before, .. } => {
                least.errors() > before && binomial(least.failed, least.finished, before) >= DECISION
            }
            Evidence::Latency { .. } => least.mostly_fail(),
        };
        if is_outdone {
            (self.evidence, self.bad) = (Evidence::Errors { ratio, reference: usual }, calls);
        }
    }

    /// Whether its next or present test probably fails calls.
    fn is_failing(&self) -> bool {
        self.floor == 0.0 && self.bad.mostly_fail() && !self.is_unreachable()
    }

    pub(super) fn cap(&self) -> f64 {
        self.step.unwrap_or(self.floor)
    }

    pub(super) fn state(&self) -> PathState {
        match self.step {
            _ if self.is_unconfirmed() => PathState::Suspect,
            None if self.is_unreachable() && self.floor == 0.0 => PathState::Unreachable,
            step if self.is_unreachable() || (step.is_some() && self.floor > 0.0) => PathState::Recovering,
            _ => PathState::Degraded,
        }
    }
}

/// One avoided path's surroundings.
pub(super) struct Recovery<'a> {
    pub(super) to: &'a Locality,
    pub(super) scope: &'a Scope<'a>,
    /// The source's other paths, and its calls per second.
    pub(super) others: &'a PathMap,
    pub(super) rate: f64,
}

/// What a path's calls show about its present share.
#[derive(Clone, Copy, PartialEq)]
enum Finding {
    Healthy,
    Faulty,
    Overloaded,
}

impl Recovery<'_> {
    /// The source's calls on its other paths during the run of `path`.
    fn elsewhere(&self, path: &Path) -> Counts {
        self.others_since(path.settled.saturating_sub(REPORTED / 2))
    }

    fn others_since(&self, since: Duration) -> Counts {
        self.others.values().filter(|it| it.share > SAMPLE).map(|it| it.history.since(since)).sum()
    }

    /// The lowest error ratio of the other paths in the last three periods. A burst leaves one of them out. Dropped calls
    /// always fail.
    fn lasting_errors(&self) -> f64 {
        if self.scope.drops() {
            return 1.0;
        }
        let spans = [0, 1, 2, 3].map(|periods| self.others_since(self.scope.now.saturating_sub(LASTING * periods)));
        spans.windows(2).map(|pair| (pair[1] + pair[0].scaled(-1.0)).errors()).fold(1.0, f64::min)
    }

    /// Whether calls are dropped, or another path in use fails most of its calls or more than usual.
    fn fails_elsewhere(&self) -> bool {
        let fails = |it: &Path| {
            let is_unusual = it.is_forced() || it.suspect.is_some();
            it.latest(self.scope.now).errors()
                > if is_unusual { self.scope.service.errors() + 2.0 * ERROR_GAP } else { 0.5 }
        };
        let is_only_tested = |it: &Path| it.avoided.as_deref().is_some_and(Avoided::is_failing) && !it.is_forced();
        self.scope.drops() || self.others.values().any(|it| it.share > SAMPLE && !is_only_tested(it) && fails(it))
    }

    /// Whether the test of another failing path has just begun, or has had no success. A quiet one does not delay others for long.
    fn is_another_tested(&self) -> bool {
        let lead = |it: &Path| if it.run.succeeded() > 0.0 { PERSISTENCE } else { 2 * LASTING };
        let mut new = self.others.values().filter(|it| self.scope.now < it.settled + lead(it));
        new.any(|it| it.avoided.as_ref().is_some_and(|it| it.is_failing() && it.step.is_some()))
    }

    /// The signal that is tested, its level on a healthy path, and on one that is still bad. Errors elsewhere lower the
    /// standard only if they last. A slow path needs only to have become faster, or to be as fast as the others.
    fn hypotheses(&self, path: &Path, avoided: &Avoided) -> (Signal, f64, f64) {
        let gap = match avoided.evidence {
            Evidence::Latency { seconds, .. } if avoided.is_slow() => {
                let (part, speedup) = if avoided.is_unconfirmed() { (0.75, 3.0) } else { (1.0, 2.5) };
                let usual = path.usual(Counts::default()).without_streams().min(self.elsewhere(path).duration());
                let bad = (part * seconds).max(3.0 * usual.min(seconds / 2.0));
                let others = self.others_since(Duration::ZERO).surely_without_streams();
                return (Signal::Latency, (bad / speedup).max(others), bad.max(LATENCY_RATIO * others));
            }
            Evidence::Errors { ratio, reference } if !avoided.overloaded => (ratio - reference) / (1.0 - reference),
            _ => WORST_GAP,
        };
        let usual = self.scope.service.errors().max(self.lasting_errors());
        (Signal::Errors, usual, usual + gap.min(WORST_GAP) * (1.0 - usual))
    }

    /// Whether a queue has formed since the last test began, and stays. One that is full no longer grows, and Envoy does not
    /// report the calls that fail in it.
    fn has_new_queue(&self, path: &Path, avoided: &Avoided) -> bool {
        let (now, queue) = (self.scope.now, self.scope.queue(self.to, path));
        let could_drain = avoided.floor > FIRST_SHARE.0 && now >= path.settled + LASTING;
        queue.is_some_and(|it| {
            it.latest.against(avoided.before, Signal::Latency).is_worse(HINT)
                && (avoided.step.is_some() || (could_drain && !it.drains(now)))
        })
    }

    /// Whether a lower limit would only make more calls fail: those that it turns away fail anyway, and the destination's
    /// errors have not risen since its limit last changed. A collapsed one is not held far below a load that it has carried.
    fn is_relief_futile(&self, path: &Path, avoided: &Avoided) -> bool {
        let is_steady = |queue: &Queue| {
            avoided.previous.failed > 0.0
                && !queue.latest.against(avoided.previous, Signal::Errors).is_worse(HINT)
                && !queue.latest.fails_altogether()
                && !queue.grows(path.settled, self.scope.now)
        };
        (avoided.overloaded && self.fails_elsewhere() && self.scope.queue(self.to, path).is_some_and(is_steady))
            || (avoided.collapsed && avoided.step.is_none() && self.scope.has_room(self.to, 0.0))
    }

    /// Whether other paths that work have room for all calls of `path`.
    fn is_replaceable(&self, path: &Path) -> bool {
        let is_full = |it: &Path| it.is_forced() || it.is_overloaded();
        let working =
            self.others.iter().filter(|(_, it)| it.share > SAMPLE && !is_full(it) && !it.is_down(self.scope.now));
        working.filter_map(|(to, _)| self.scope.room(to, 1.0)).sum::<f64>() >= path.share * self.rate
    }

    fn examine(&self, path: &Path, avoided: &Avoided) -> Option<Finding> {
        // It may hang at any load. If it is overloaded, its queue drains soonest without calls.
        if avoided.overloaded && path.run.at_best().fails_altogether() && self.is_replaceable(path) {
            return Some(Finding::Faulty);
        }
        let is_unproven = avoided.floor > 0.0 && self.scope.is_unproven(self.to);
        let falls_behind = (avoided.overloaded || is_unproven) && self.scope.falls_behind(self.to, path);
        let is_queued = falls_behind || (avoided.overloaded && self.has_new_queue(path, avoided));
        if is_queued && !self.is_relief_futile(path, avoided) {
            return Some(Finding::Overloaded);
        }
        let ((signal, good, bad), recent) = (self.hypotheses(path, avoided), self.scope.now.saturating_sub(WINDOW));
        // In a long run, old errors would outweigh a recovery. They count only while the recent calls are too few.
        let is_enough = |calls: &Counts| path.settled < recent && calls.favors(signal, good, bad).abs() >= DECISION;
        let run = Some(path.history.since(recent)).filter(is_enough).unwrap_or(path.run);
        let strength = run.favors(signal, good, bad);
        let fails_more =
            |calls: Counts, strength| calls.at_best().against(self.elsewhere(path), Signal::Errors).is_worse(strength);
        let first = if avoided.is_unconfirmed() { VERDICT / 2.0 } else { VERDICT - HINT };
        let needed = if avoided.floor > 0.0 { VERDICT + HINT } else { first };
        let is_still_bad = strength >= needed && (signal == Signal::Latency || fails_more(run, HINT));
        // It is no place to hold calls, even if those elsewhere fail too.
        let is_lost = avoided.floor > 0.0 && run.mostly_fail() && path.history.last(PERSISTENT).mostly_fail();
        if is_still_bad || is_lost || path.errors().is_some_and(|symptom| fails_more(symptom.calls, VERDICT)) {
            // A long queue fails calls until it has drained.
            let is_draining = avoided.overloaded && self.scope.now < path.settled + LASTING;
            return (!(is_draining && self.scope.are_queued(self.to, run))).then_some(Finding::Faulty);
        }
        // The next burst may still come.
        if signal == Signal::Latency && path.bursts.recur(self.scope.now) {
            return None;
        }
        // A symptom that does not show again within seconds had another cause.
        let spent = self.scope.now.saturating_sub(path.settled).div_duration_f64(2 * LASTING).min(1.0);
        // Outside a test, no further steps would correct a lucky sample.
        let healthy = if avoided.cap() == 0.0 { VERDICT } else { DECISION };
        (strength <= -healthy * if avoided.is_unconfirmed() { 1.0 - spent } else { 1.0 }).then_some(Finding::Healthy)
    }

    /// Acts on the path's calls. Returns whether they have shown the capacity of its destination.
    pub(super) fn advance(&self, path: &mut Path) -> bool {
        let (scope, now, failing) = (self.scope, self.scope.now, path.errors());
        let Some(avoided) = &mut path.avoided else { return false };
        if let Some(failing) = failing {
            avoided.follow(failing.calls, failing.comparison.reference, scope.answers(self.to));
        }
        // Trying for more room costs nothing if the calls would fail anyway, unless the destination collapses again.
        if (avoided.overloaded && self.fails_elsewhere()) || (scope.drops() && !avoided.is_unreachable()) {
            // More pods or less demand make earlier collapses irrelevant.
            avoided.relapses *= u32::from(!scope.has_room(self.to, 0.0));
            avoided.due = avoided.due.min(now + 2 * REPORTED * (1 << avoided.relapses.min(8)));
        }
        let (mut avoided, Failback { hold_down, ramp, .. }) = (avoided.clone(), scope.context.policy.locality.failback);
        let found = path.has_reported(now).then(|| self.examine(path, &avoided)).flatten();
        let measured = now.saturating_sub(path.settled);
        // Clients with a narrower plan may have no other path.
        let (own, others) = (path.latest(now), self.others.values().map(|it| it.latest(now).issued).sum::<f64>());
        let exceeds_limit = own.succeeded() > (avoided.cap() + LARGEST_TRIAL) * (own.issued + others);
        let is_used = path.is_forced() || (exceeds_limit && !avoided.overloaded);
        let succeeds = is_used && path.has_reported(now) && own.succeeded() > HINT;
        // A hold-down protects calls that have found a working path. After a failed test, answered probes prove nothing.
        let works =
            |it: &Path| !it.is_unreachable() && (avoided.bad.failed > 0.0 || !(it.is_forced() || it.is_down(now)));
        let is_rescued = self.others.values().any(|it| it.displaced() > SAMPLE && works(it));
        let is_refused = avoided.is_unreachable() && !scope.answers(self.to);
        let is_draining =
            avoided.overloaded && scope.queue(self.to, path).is_some_and(|it| measured < DRAINING || it.drains(now));
        // A narrower plan may leave out the share of a test.
        let is_unused = scope.source.mixed && path.run.issued == 0.0 && measured >= PATIENCE;
        let total = scope.capacities.get(self.to).map(|it| it.measured.queue.latest).unwrap_or_default();
        let (mut learns, pause) = (false, if self.fails_elsewhere() { 2 * REPORTED } else { ramp / STEPS });
        let is_released = match (avoided.step, found) {
            _ if path.is_unreachable() && (succeeds || !(is_rescued || is_refused)) => true,
            // Dropped calls cannot do worse there.
            _ if avoided.is_unreachable() && scope.drops() && (!is_refused || avoided.floor > 0.0) => true,
            // After demand has fallen, the calls may be too few to pass a test.
            _ if avoided.overloaded && scope.drops() && scope.has_room(self.to, self.rate) => true,
            // The calls that overloaded it have gone elsewhere.
            _ if avoided.overloaded && path.share == 0.0 && measured >= REPORTED => true,
            (_, Some(found @ (Finding::Faulty | Finding::Overloaded))) if avoided.cap() > 0.0 && !path.is_forced() => {
                let is_own_load = path.displaced() <= SAMPLE && scope.is_unproven(self.to);
                learns = found == Finding::Overloaded && avoided.step.is_some() && is_own_load;
                self.take_back(path, &mut avoided, found);
                false
            }
            // It is used in spite of its limit, and works.
            (_, Some(Finding::Healthy)) if is_used && path.suspect.is_none() => true,
            (None, _) if (PERSISTENCE..LASTING).contains(&measured) && self.are_streams(path, &avoided) => {
                path.callers.hold_open_calls();
                true
            }
            (None, _) if avoided.is_failing() && self.is_another_tested() && !self.fails_elsewhere() => return false,
            (None, _) if self.is_due(&avoided, is_refused) && !is_draining => {
                (avoided.step, avoided.due) = (Some(self.next_share(path, &avoided, 0.0)), now);
                (avoided.generation, avoided.before) = (scope.generation(self.to), total);
                path.reach.forget_calls();
                false
            }
            (Some(_), Some(Finding::Healthy)) if avoided.is_unconfirmed() => true,
            // A shift restarts the run again and again, so that does not show how long the step has lasted.
            (Some(_), _) if now < avoided.due + pause => return false,
            (Some(cap), Some(Finding::Healthy)) => {
                let added = cap - std::mem::replace(&mut avoided.floor, cap);
                (avoided.step, avoided.due) = (Some(self.next_share(path, &avoided, added)), now);
                // The limit may no longer hold anything back.
                cap >= 1.0 || path.share < 0.9 * cap
            }
            // Nothing would be sent there anyway, or nobody calls.
            (Some(_), None) if measured >= 2 * REPORTED && (path.share == 0.0 || self.rate < 0.01 || is_unused) => {
                (avoided.step, avoided.due) = (None, now + path.backoff(&avoided, hold_down));
                !is_refused
            }
            _ => return false,
        };
        // Calls from before a step say nothing about it, unless they are a queue that it adds to.
        if avoided.step.is_some() && avoided.due == now && !avoided.overloaded {
            path.callers.hold_open_calls();
        }
        avoided.previous = total;
        path.avoided = Some(avoided);
        if is_released {
            path.release(now);
        } else {
            path.start_over(now);
        }
        learns
    }

    /// Lowers the limit to a share that should not overload the destination, or to nothing, and sets the next test.
    fn take_back(&self, path: &mut Path, avoided: &mut Avoided, found: Finding) {
        let relief = path.share - self.scope.surplus(self.to, self.rate);
        let share = if avoided.step.is_some() { avoided.floor } else { relief.min(avoided.floor * RELIEF) };
        avoided.relapses += u32::from(avoided.overloaded && avoided.step.is_some() && avoided.evidence.errors() > 0.5);
        avoided.hold(if found == Finding::Overloaded { share.max(FIRST_SHARE.0) } else { 0.0 });
        path.strikes = path.strikes.saturating_add(u32::from(!avoided.is_unconfirmed()));
        // Hung calls look like a queue before they fail.
        if found == Finding::Faulty {
            avoided.follow(path.run, self.scope.service.errors(), false);
        }
        if avoided.is_unconfirmed() || avoided.is_unreachable() {
            avoided.bad = path.run;
        }
        // The budget must pay for such a test of each avoided path.
        let cost = if avoided.overloaded || avoided.is_slow() { 0.0 } else { path.run.issued + self.rate * path.share };
        let tests = 1.0 + self.others.values().filter(|it| it.avoided.is_some()).count() as f64;
        let seconds = cost.min(COSTLIEST_TEST) * tests / (TEST_BUDGET * self.rate.max(f64::EPSILON));
        let paid = Duration::from_secs_f64(seconds.min(MEMORY.as_secs_f64()));
        avoided.due = self.scope.now + path.backoff(avoided, self.scope.hold_down()).max(paid);
    }

    /// Whether the calls that looked slow are still in progress, although it has had no new ones for some seconds. In the test
    /// that confirms slowness, one stream is enough to mislead.
    fn are_streams(&self, path: &Path, avoided: &Avoided) -> bool {
        let Evidence::Latency { seconds, reference } = avoided.evidence else { return false };
        let ended = (seconds - reference).min(PERSISTENCE.as_secs_f64()) / 2.0;
        let least = (seconds - reference - ended) * self.rate * avoided.share_before;
        let least = if avoided.is_unconfirmed() || seconds > 2.0 { least } else { 0.0 };
        avoided.is_slow() && path.strikes <= 1 && path.callers.unheld(self.scope.now) >= least.max(1.0)
    }

    fn is_due(&self, avoided: &Avoided, is_refused: bool) -> bool {
        let destination = self.scope.context.destinations.get(self.to);
        // Probes may have become blocked in the meantime, so failed ones only delay a test.
        let delay = if is_refused { 2 * PATIENCE } else { Duration::ZERO };
        self.scope.now >= avoided.due + delay
            || destination.is_some_and(|it| avoided.generation.is_replaced_by(&it.endpoints))
    }

    /// The share after a step that `added` so much.
    fn next_share(&self, path: &Path, avoided: &Avoided, added: f64) -> f64 {
        let rate = self.rate.max(0.1);
        if avoided.floor > 0.0 {
            let cautious = (CAUTIOUS_STEP * self.scope.flow(self.to) / rate).max(2.0 * added);
            let room = self.scope.room(self.to, 0.0).map_or(cautious, |room| room / rate);
            let cautious = match self.fails_elsewhere() && avoided.relapses == 0 {
                // No other path could take the calls of a step that is too large.
                true if self.scope.drops() => room,
                true => cautious.max(room),
                false => cautious.min(room),
            };
            let step = if avoided.overloaded { cautious } else { avoided.floor * (GROWTH - 1.0) };
            return (avoided.floor + step.clamp(FIRST_SHARE.0, LARGEST_STEP)).min(1.0);
        }
        if self.scope.drops() {
            return self.scope.source.plan.dropped().clamp(FIRST_SHARE.1, LARGEST_TRIAL);
        }
        let (signal, good, bad) = self.hypotheses(path, avoided);
        if avoided.is_unconfirmed() {
            let excess = if signal == Signal::Errors { bad - good } else { bad };
            return (CONFIRMING / (rate * excess)).clamp(FIRST_SLOW_SHARE.1, 1.0);
        }
        let sample = -DECISION / Counts::at(signal, good, 1.0).favors(signal, good, bad);
        let (least, most) = if avoided.is_slow() { FIRST_SLOW_SHARE } else { FIRST_SHARE };
        (3.0 * sample / (rate * WINDOW.as_secs_f64())).clamp(least, most)
    }
}
