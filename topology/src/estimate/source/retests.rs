//! Schedules and judges the tests of a source's avoided paths.

use std::time::Duration;

use super::{Findings, Paths, RECENT, Scope};
use crate::estimate::history::SUSPICION;
use crate::estimate::path::Path;
use crate::estimate::reach::REPORTED;
use crate::estimate::recovery::{Avoided, Finding, SHORTEST_STEP, STEPS};
use crate::estimate::tally::{Signal, Tally};
use crate::names::Locality;

/// An unreachable path whose probes still fail is tested this much later: they may have become blocked in the meantime.
const UNCONFIRMED: Duration = Duration::from_secs(120);

impl Paths {
    /// The recent calls on the paths without a limit.
    fn elsewhere(&self, now: Duration) -> Tally {
        let free = self.paths.values().filter(|path| path.avoided.is_none());
        free.map(|path| path.history.since(now.saturating_sub(RECENT))).collect::<Vec<_>>().iter().sum()
    }

    /// Advances the recovery of each avoided path.
    pub(super) fn recover(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        if self.paths.values().all(|path| path.avoided.is_none()) {
            return;
        }
        let now = scope.now;
        let elsewhere = self.elsewhere(now);
        let rate = self.paths.values().map(|path| path.rate(now)).sum();
        for (to, path) in &mut self.paths {
            let reference = elsewhere.completed(&path.history.usual(&scope.prior(to)), 1.0);
            if advance(path, to, &reference, rate, scope) {
                findings.relieved.insert(to.clone());
            }
        }
        let testing = self.paths.values().filter_map(|path| path.avoided.as_ref()).any(Avoided::is_on_budget);
        let mut waiting: Vec<_> = self.paths.iter_mut().collect();
        waiting.sort_by_key(|(_, path)| path.avoided.as_ref().map(|avoided| avoided.due));
        let mut may_start = !testing && self.trial.is_none();
        for (to, path) in waiting {
            let reference = elsewhere.completed(&path.history.usual(&scope.prior(to)), 1.0);
            let in_progress =
                path.history.since(now.saturating_sub(REPORTED)).total().open.min(path.history.last(1).total().open);
            let Some(avoided) = path.avoided.as_mut().filter(|avoided| avoided.step.is_none()) else { continue };
            let destination = scope.context.destinations.get(to);
            let replaced = destination.is_some_and(|it| avoided.generation.is_replaced_by(&it.endpoints));
            let refused = avoided.is_unreachable() && destination.and_then(|it| it.probe).is_none_or(|it| !it.answered);
            let due = avoided.due + if refused { UNCONFIRMED } else { Duration::ZERO };
            let share = avoided.first_share(rate, &reference);
            let affordable = self.budget >= share * rate * 2.0 * REPORTED.as_secs_f64() || avoided.cap() > 0.0;
            if replaced || (now >= due && may_start && affordable) {
                avoided.generation = scope.generation(to);
                avoided.test(share, in_progress, now);
                may_start &= !avoided.is_on_budget();
                path.restart(false, now);
            }
        }
    }
}

/// Judges an avoided path at its present share. Returns whether it turned out to be overloaded at a higher one.
fn advance(path: &mut Path, to: &Locality, reference: &Tally, rate: f64, scope: &Scope<'_>) -> bool {
    let (now, hold_down) = (scope.now, scope.hold_down());
    let flaps = path.flaps(hold_down, now);
    let backoff = path.backoff(hold_down);
    // A path that is tested for errors can also become slow, and the other way round.
    let relapsed = path.suspect.as_ref().filter(|suspect| !suspect.found.one_endpoint).is_some_and(|suspect| {
        suspect.found.bad.against(reference, suspect.found.comparison.signal).is_worse(SUSPICION / 3.0)
    });
    let Some(avoided) = path.avoided.as_mut() else { return false };
    let pressed = (scope.is_pressed)(to);
    let slow =
        path.run.against(reference, Signal::Latency).is_worse(0.0) || path.run.total().failed > path.run.total().issued;
    let queueing = pressed && avoided.is_queueing(&path.history.last(1), reference);
    let finding = if relapsed || queueing { Finding::Bad } else { avoided.judge(&path.run, reference, now) };
    let (cap, measured) = (avoided.cap(), avoided.measured_for(now));
    if finding == Finding::Bad && pressed && slow && avoided.is_draining(now) {
        path.restart(false, now);
        return false;
    }
    let Some(step) = avoided.step else {
        let relieved = finding == Finding::Good && avoided.confirm();
        match finding {
            // It is used in spite of its limit, and works.
            Finding::Good if avoided.is_unreachable() && cap == 0.0 => path.release(now),
            Finding::Bad if cap > avoided.least => {
                avoided.fail(now + backoff, now);
                path.restart(true, now);
            }
            Finding::Good | Finding::Bad => {
                avoided.measure_from(now);
                path.run = Tally::default();
            }
            Finding::Undecided => {}
        }
        return relieved;
    };
    let ramp = scope.context.policy.locality.failback.ramp;
    let shortest = if step.after_trial { SHORTEST_STEP } else { (ramp / STEPS).max(SHORTEST_STEP) };
    let binds = cap < 1.0 && path.share >= 0.9 * cap;
    // Clients do not call a locality to which they cannot connect, or that they have ejected.
    let (expected, got) = (rate * path.share * measured.as_secs_f64(), path.run.total().issued);
    let unused = (got == 0.0 && expected >= 8.0 && measured >= 4 * REPORTED)
        || expected > 8.0 * avoided.sample(reference).max(got);
    let probe = scope.context.destinations.get(to).and_then(|destination| destination.probe);
    match finding {
        // Overload shows the capacity only if it lasts.
        Finding::Bad if pressed && step.after_pass && measured < SHORTEST_STEP + REPORTED / 2 => {}
        Finding::Bad => {
            let again = !step.after_trial;
            avoided.fail(now, now);
            if again {
                path.strike();
            }
            path.restart(true, now);
            path.wait(hold_down, now);
        }
        _ if measured < shortest => {}
        Finding::Good if step.after_trial && flaps => avoided.hold(now + backoff),
        Finding::Good if binds => {
            avoided.pass(now);
            path.restart(false, now);
        }
        Finding::Good => path.release(now),
        // Nothing would be sent there anyway, or nobody calls.
        Finding::Undecided if (path.share == 0.0 || rate == 0.0) && !step.after_trial => {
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
    false
}
