//! Schedules and judges the tests of a source's avoided paths.

use std::time::Duration;

use super::{Findings, Paths, RECENT, Scope};
use crate::estimate::history::CLEARLY;
use crate::estimate::path::Path;
use crate::estimate::reach::REPORTED;
use crate::estimate::recovery::{Avoided, DRAINING, Finding, SHORTEST_STEP, STEPS};
use crate::estimate::tally::{Signal, Tally};
use crate::names::Locality;

/// An unreachable path whose probes still fail is tested this much later: they may have become blocked in the meantime.
const UNCONFIRMED: Duration = Duration::from_secs(120);
/// A test ends without a verdict when this many calls were due and none came, or this many times its sample.
const UNUSED: f64 = 8.0;
/// The calls that a test of a path that is still slow usually takes.
const SLOW_TEST: f64 = 12.0;

/// One avoided path, with what it is compared to.
struct Retest<'a> {
    to: &'a Locality,
    scope: &'a Scope<'a>,
    /// Its own baseline.
    usual: Tally,
    /// The source's recent calls on other paths.
    elsewhere: Tally,
    /// The source's calls per second.
    rate: f64,
}

impl Paths {
    /// Advances the recovery of each avoided path, and starts the tests that are due, longest overdue first.
    pub(super) fn recover(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        let avoided = self.paths.iter().filter_map(|(to, path)| Some((path.avoided.as_ref()?.due, to.clone())));
        let mut avoided: Vec<_> = avoided.collect();
        avoided.sort();
        for (_, to) in &avoided {
            let rate = self.paths.values().map(|path| path.rate(scope.now)).sum();
            let testing = self.paths.values().filter_map(|path| path.avoided.as_ref()).any(Avoided::is_on_budget);
            let budget = (!testing && self.trial.is_none()).then_some(self.budget);
            let elsewhere = self.elsewhere(to, scope.now);
            let Some(path) = self.paths.get_mut(to) else { continue };
            let usual = path.history.usual(&scope.prior(to));
            let retest = Retest { to, scope, usual, elsewhere: elsewhere.completed(&usual, 1.0), rate };
            if retest.advance(path) {
                findings.relieved.insert(to.clone());
            }
            retest.start_if_due(path, budget);
        }
    }

    /// The recent calls on the paths other than `to`. Those with limits count only if they carry most of the calls.
    fn elsewhere(&self, to: &Locality, now: Duration) -> Tally {
        let (mut free, mut all) = (Tally::default(), Tally::default());
        for (_, path) in self.paths.iter().filter(|(other, _)| *other != to) {
            let recent = path.history.since(now.saturating_sub(RECENT));
            all += &recent;
            if path.avoided.is_none() {
                free += &recent;
            }
        }
        if 2.0 * free.total().issued >= all.total().issued { free } else { all }
    }
}

impl Retest<'_> {
    /// Of its baseline and the other paths, the one with the higher level: a path that is no worse than either is healthy.
    /// Distance explains a higher latency, but nothing excuses clearly more errors.
    fn reference(&self, signal: Signal) -> &Tally {
        let excused = signal == Signal::Latency || !self.usual.against(&self.elsewhere, signal).is_worse(CLEARLY);
        if excused && self.usual.level(signal) > self.elsewhere.level(signal) { &self.usual } else { &self.elsewhere }
    }

    /// Whether the calls that were moved away now fail more than they would here.
    fn is_urgent(&self, path: &Path, avoided: &Avoided) -> bool {
        let recent = path.history.since(self.scope.now.saturating_sub(RECENT));
        let here = if avoided.cap() > 0.0 && recent.total().finished > 0.0 { &recent } else { &avoided.bad };
        let there = self.elsewhere.against(&self.usual, Signal::Errors);
        let halfway = there.is_worse(CLEARLY) && there.excess() >= (here.level(Signal::Errors) - there.reference) / 4.0;
        !avoided.is_unreachable() && (halfway || self.elsewhere.against(here, Signal::Errors).is_worse(CLEARLY))
    }

    /// `budget` is the calls that a test may use, or `None` while another test or a trial is running.
    fn start_if_due(&self, path: &mut Path, budget: Option<f64>) {
        let now = self.scope.now;
        let Some(avoided) = path.avoided.as_ref().filter(|avoided| avoided.step.is_none()) else { return };
        let destination = self.scope.context.destinations.get(self.to);
        let replaced = destination.is_some_and(|it| avoided.generation.is_replaced_by(&it.endpoints));
        let refused = avoided.is_unreachable() && destination.and_then(|it| it.probe).is_none_or(|it| !it.answered);
        let due = now >= avoided.due + if refused { UNCONFIRMED } else { Duration::ZERO };
        let share = avoided.first_share(self.rate, self.reference(avoided.signal()));
        // Errors show in the first reports. Slowness shows only in the calls that a report finds in progress.
        let cost: f64 = match avoided.signal() {
            Signal::Errors => 0.0,
            Signal::Latency => SLOW_TEST,
        };
        let cost = cost.max(share * self.rate * 2.0 * REPORTED.as_secs_f64());
        let affordable = avoided.cap() > 0.0 || budget.is_some_and(|budget| budget >= cost);
        let urgent = avoided.rested_for(now) >= DRAINING && self.is_urgent(path, avoided);
        if !(replaced || urgent || (due && affordable)) {
            return;
        }
        let recent = path.history.since(now.saturating_sub(REPORTED));
        let in_progress = recent.total().open.min(path.history.last(1).total().open);
        path.restart(false, now);
        path.reach.forget_calls();
        if let Some(avoided) = &mut path.avoided {
            avoided.generation = self.scope.generation(self.to);
            avoided.test(share, in_progress, now);
        }
    }

    /// What the calls at the path's present share show.
    fn finding(&self, path: &Path, avoided: &Avoided, pressed: bool) -> Finding {
        // A path that is tested for errors can also become slow, and the other way round.
        let suspect = path.suspect.as_ref().map(|suspect| &suspect.found).filter(|found| !found.one_endpoint);
        if suspect.is_some_and(|found| found.bad.against(&self.elsewhere, found.comparison.signal).is_worse(CLEARLY)) {
            return Finding::Bad;
        }
        let finding = avoided.judge(&path.run, self.reference(avoided.signal()), self.scope.now);
        let queue = pressed.then(|| avoided.judge_queue(&path.history.last(1), self.reference(Signal::Latency)));
        finding.max(queue.unwrap_or(Finding::Good))
    }

    /// Acts on the calls at the path's present share. Returns whether it turned out to be overloaded at a higher one.
    fn advance(&self, path: &mut Path) -> bool {
        let now = self.scope.now;
        let Some(avoided) = &path.avoided else { return false };
        let pressed = (self.scope.is_pressed)(self.to);
        let finding = self.finding(path, avoided, pressed);
        let calls = path.run.total();
        let slow = path.run.against(&self.elsewhere, Signal::Latency).is_worse(0.0) || calls.failed > calls.issued;
        if finding == Finding::Bad && pressed && slow && avoided.is_draining(now) {
            path.restart(false, now);
        } else if avoided.step.is_some() {
            self.advance_test(path, finding, pressed);
        } else {
            return self.advance_between_tests(path, finding);
        }
        false
    }

    fn advance_between_tests(&self, path: &mut Path, finding: Finding) -> bool {
        let (now, backoff) = (self.scope.now, path.backoff(self.scope.hold_down()));
        let Some(avoided) = &mut path.avoided else { return false };
        let relieved = finding == Finding::Good && avoided.confirm();
        match finding {
            // It is used in spite of its limit, and works.
            Finding::Good if avoided.is_unreachable() && avoided.cap() == 0.0 => path.release(now),
            Finding::Bad if avoided.cap() > avoided.least => {
                avoided.fail(false, now + backoff, now);
                path.restart(true, now);
            }
            Finding::Good | Finding::Bad => {
                avoided.measure_from(now);
                path.run = Tally::default();
            }
            Finding::Undecided => {}
        }
        relieved
    }

    fn advance_test(&self, path: &mut Path, finding: Finding, pressed: bool) {
        let (now, hold_down) = (self.scope.now, self.scope.hold_down());
        let (flaps, backoff) = (path.flaps(hold_down, now), path.backoff(hold_down));
        let urgent = path.avoided.as_ref().is_some_and(|avoided| self.is_urgent(path, avoided));
        let Some((step, avoided)) = path.avoided.as_mut().and_then(|avoided| Some((avoided.step?, avoided))) else {
            return;
        };
        let ramp = self.scope.context.policy.locality.failback.ramp;
        let shortest = if step.after_trial || urgent { SHORTEST_STEP } else { (ramp / STEPS).max(SHORTEST_STEP) };
        let (cap, measured) = (avoided.cap(), avoided.measured_for(now));
        // Clients do not call a locality to which they cannot connect, or that they have ejected.
        let (due, got) = (self.rate * path.share * measured.as_secs_f64(), path.run.total().issued);
        let sample = avoided.sample(self.reference(avoided.signal()));
        let unused = (got == 0.0 && due >= UNUSED && measured >= 4 * REPORTED) || due > UNUSED * sample.max(got);
        let probe = self.scope.context.destinations.get(self.to).and_then(|destination| destination.probe);
        match finding {
            // Overload shows the capacity only if it lasts.
            Finding::Bad if pressed && step.after_pass && measured < SHORTEST_STEP + REPORTED / 2 => {}
            Finding::Bad => {
                avoided.update_evidence(&path.run, &self.elsewhere);
                avoided.fail(pressed, now, now);
                if !step.after_trial {
                    path.strike();
                }
                path.restart(true, now);
                path.wait(hold_down, now);
            }
            _ if measured < shortest => {}
            Finding::Good if step.after_trial && flaps && !urgent => avoided.hold(now + backoff),
            Finding::Good if cap < 1.0 && path.share >= 0.9 * cap => {
                avoided.pass(now);
                path.restart(false, now);
            }
            // The limit no longer holds anything back.
            Finding::Good => path.release(now),
            // Nothing would be sent there anyway, or nobody calls.
            Finding::Undecided if (path.share == 0.0 || self.rate < 0.01) && !step.after_trial => {
                if avoided.is_unreachable() && probe.is_none_or(|probe| !probe.answered) {
                    avoided.postpone(now + backoff, now);
                } else {
                    path.release(now);
                }
            }
            Finding::Undecided if unused || path.share == 0.0 => {
                avoided.postpone(now + hold_down, now);
                path.restart(true, now);
            }
            Finding::Undecided => {}
        }
    }
}
