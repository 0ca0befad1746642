//! Decides when a source runs a trial, and acts on its verdict.

use std::time::Duration;

use super::{Findings, Paths, RECENT, Scope};
use crate::estimate::history::{CLEARLY, Suspicion};
use crate::estimate::recovery::Avoided;
use crate::estimate::tally::{Comparison, Signal, Tally};
use crate::estimate::trial::{SEVERE, Trial, Verdict};
use crate::feedback::Mode;
use crate::names::Locality;
use crate::plan::{Reason, Tier};

/// The time for which outlier detection in the clients may handle what looks like one bad endpoint.
const OUTLIER_GRACE: Duration = Duration::from_secs(60);
/// The wait after a trial that found nothing better. It doubles with each one, up to four times this.
const RETRIAL: Duration = Duration::from_secs(60);
/// After this many such trials, errors that leave most calls succeeding become the baseline.
const TRIALS: u32 = 3;
/// A suspicion that cannot be tried becomes the baseline after this long.
const ACCEPTED: Duration = Duration::from_secs(600);
/// Below this error ratio, at most half of a service's endpoints are avoided.
const MOSTLY_FAILING: f64 = 0.5;
/// Repeated trials move at most one part in this many of a source's calls.
const TRIAL_BUDGET: f64 = 50.0;
/// Below this many calls a second, chance alone makes a destination look pressed.
const BUSY: f64 = 200.0;
/// The time that queues get to drain after a shift was undone.
const CALM: Duration = Duration::from_secs(10);

/// The last trials, which found nothing better.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Lost {
    comparison: Comparison,
    count: u32,
    /// No trial of the same fault starts before this.
    until: Duration,
    /// When a path was last suspect.
    suspected: Duration,
    /// Whether the fault has ended and come back.
    recurs: bool,
    /// The cost of a first trial that nothing has waited for yet.
    unpaid: f64,
}

impl Lost {
    /// Whether `comparison` may show the same fault.
    fn covers(&self, comparison: &Comparison) -> bool {
        match (self.comparison.signal, comparison.signal) {
            (Signal::Errors, Signal::Latency) => true,
            (Signal::Latency, Signal::Latency) => comparison.level < 4.0 * self.comparison.level,
            (Signal::Latency, Signal::Errors) => false,
            (Signal::Errors, Signal::Errors) => comparison.level < (self.comparison.level + 0.25).max(SEVERE / 2.0),
        }
    }
}

impl Paths {
    pub(super) fn advance_trial(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        let Some(mut trial) = self.trial.take() else { return };
        let free: Vec<Locality> = self.alternatives(scope).cloned().collect();
        match trial.advance(&mut self.paths, |untried| free.iter().any(untried), scope.now) {
            Verdict::Open => self.trial = Some(trial),
            Verdict::Won(elsewhere) => {
                self.win(&trial, &elsewhere, scope);
                findings.undone |= self.undo_if_widespread(scope);
            }
            Verdict::Lost if self.undo(&trial.found, scope.now) => findings.undone = true,
            Verdict::Lost => self.lose(&trial, scope.now),
        }
    }

    /// The destinations to which the planner may move calls from a degraded path.
    fn alternatives<'a>(&'a self, scope: &'a Scope<'a>) -> impl Iterator<Item = &'a Locality> {
        let allowed = scope.usable().filter(|planned| {
            !planned.unhealthy
                && !matches!(planned.tier, Tier::Distant | Tier::Weighted { .. })
                && !matches!(planned.because, Reason::Drained { .. })
        });
        allowed.map(|planned| &planned.locality).filter(|to| self.paths.get(*to).is_some_and(|it| it.avoided.is_none()))
    }

    fn win(&mut self, trial: &Trial, elsewhere: &Tally, scope: &Scope<'_>) {
        let avoided = self.paths.iter().filter(|(_, path)| path.avoided.is_some());
        let mut removable = scope.all_ready() / 2.0 - avoided.map(|(to, _)| scope.ready(to)).sum::<f64>();
        for (to, capped) in &trial.capped {
            let Some(path) = self.paths.get_mut(to).filter(|path| path.avoided.is_none()) else { continue };
            let errors = capped.bad.against(elsewhere, Signal::Errors);
            let compared = if errors.is_worse(0.0) && trial.signal() == Signal::Errors {
                errors
            } else {
                capped.bad.against(elsewhere, trial.signal())
            };
            if !compared.is_worse(0.0) {
                continue;
            }
            // A short trial may catch no fast call in progress at all.
            let unmeasured = compared.signal == Signal::Latency && compared.reference == 0.0;
            let reference = if unmeasured { trial.found.comparison.reference } else { compared.reference };
            // The first reports may have covered only the fault's first moments.
            let stayed = path.run.against(&capped.bad, compared.signal);
            let level =
                if compared.signal == Signal::Errors && stayed.is_worse(1.0) { stayed.level } else { compared.level };
            let compared = Comparison { level, reference, ..compared };
            let mut least = 0.0;
            if errors.level < MOSTLY_FAILING {
                least = capped.share_before.max(path.share) * (1.0 - removable / scope.ready(to)).clamp(0.0, 1.0);
            }
            removable -= scope.ready(to);
            let began = (path.suspect.as_ref().map_or(capped.since, |suspect| suspect.since), capped.share_before);
            let avoided = Avoided::new(compared.evidence(), began, scope.generation(to), scope.now);
            path.avoid(avoided.after_trial(capped.bad, capped.cap, least), scope.hold_down(), scope.now);
        }
        self.lost = None;
    }

    fn lose(&mut self, trial: &Trial, now: Duration) {
        let comparison = trial.fault(&self.paths);
        let (count, recurs, unpaid) =
            self.lost.as_ref().map_or((1, false, 0.0), |lost| (lost.count + 1, lost.recurs, lost.unpaid));
        // A small first trial may have been lost by chance, so the second does not wait for the budget.
        let budgeted = count > 1 || recurs || trial.is_conclusive();
        let (paid, unpaid) = if budgeted { (unpaid + trial.cost, 0.0) } else { (0.0, trial.cost) };
        let affordable = Duration::from_secs_f64(paid * TRIAL_BUDGET);
        let wait = (RETRIAL * (1 << (count - 1).min(2))).max(affordable);
        self.lost = Some(Lost { comparison, count, until: now + wait, suspected: now, recurs, unpaid });
        let accept = !is_mostly_failing(&comparison) && (!trial.found.established || count >= TRIALS);
        for (to, path) in self.paths.iter_mut().filter(|(_, path)| path.avoided.is_none()) {
            let capped = trial.capped.get(to);
            if accept && capped.is_some_and(|capped| capped.share_before > 0.0) {
                path.relearn(now);
            } else if capped.map_or(path.suspect.is_some(), |capped| capped.share_before == 0.0) {
                path.restart(true, now);
            }
        }
    }

    /// The calls that were `found` have nowhere better to go. Releases the degraded paths that did better than those calls,
    /// and returns whether there were any.
    fn undo(&mut self, found: &Suspicion, now: Duration) -> bool {
        let mut undone = false;
        for path in self.paths.values_mut() {
            let Some(avoided) = path.avoided.as_ref().filter(|avoided| !avoided.is_unreachable()) else { continue };
            let is_worse = |calls: &Tally, other, signal| calls.against(other, signal).is_worse(CLEARLY);
            if is_worse(&found.bad, &avoided.bad, found.comparison.signal)
                && !is_worse(&avoided.bad, &found.bad, Signal::Errors)
            {
                path.release(now);
                path.relearn(now);
                undone = true;
            }
        }
        undone
    }

    /// Under overload everywhere, trouble follows the calls, and the last destination looks good only until it gets them all.
    /// Releases the degraded paths if most endpoints, also in other regions, did badly under added load. Returns whether it did.
    fn undo_if_widespread(&mut self, scope: &Scope<'_>) -> bool {
        let is_busy = self.paths.values().map(|path| path.rate(scope.now)).sum::<f64>() >= BUSY;
        let avoided = self.paths.iter().filter_map(|(to, path)| Some((to, path.avoided.as_ref()?)));
        let degraded: Vec<_> = avoided.filter(|(_, it)| !it.is_unreachable()).collect();
        let loaded = degraded.iter().filter(|(to, it)| it.share_before == 0.0 || (is_busy && (scope.is_pressed)(to)));
        let widespread = loaded.map(|(to, _)| scope.ready(to)).sum::<f64>() > scope.all_ready() / 2.0
            && degraded.iter().any(|(to, _)| to.region != scope.source.plan.client.region)
            && degraded.iter().any(|(_, it)| it.share_before > 0.0 && it.bad.level(Signal::Errors) < MOSTLY_FAILING);
        for path in self.paths.values_mut().filter(|_| widespread) {
            if path.avoided.as_ref().is_some_and(|avoided| !avoided.is_unreachable()) {
                path.release(scope.now);
                path.relearn(scope.now);
            }
        }
        widespread
    }

    /// Some source has undone a shift that overloaded a destination. Fleeing that overload would overload the next one.
    pub(in crate::estimate) fn calm(&mut self, now: Duration) {
        self.trial = None;
        for path in self.paths.values_mut() {
            if path.avoided.as_ref().is_some_and(|avoided| !avoided.is_unreachable() && now < avoided.since + CALM) {
                path.release(now);
            }
            if path.avoided.is_none() {
                path.settle(now + CALM, now);
            }
        }
    }

    /// Starts a trial of the most suspect path, if that is allowed and worth it.
    pub(super) fn consider_trial(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        let now = scope.now;
        let suspects = self.paths.iter().filter(|(_, path)| path.avoided.is_none() && path.share > 0.0);
        let suspects = suspects.filter_map(|(to, path)| Some((to, path.suspect.as_ref()?)));
        let worst =
            suspects.max_by(|(_, a), (_, b)| a.found.comparison.strength.total_cmp(&b.found.comparison.strength));
        let Some((to, suspect)) = worst.map(|(to, suspect)| (to.clone(), suspect.clone())) else {
            self.lost.take_if(|lost| now > lost.suspected + ACCEPTED);
            // A fault everywhere that has ended does not delay the trial of the next one, unless that happens often.
            // The number of streams drifts, so latency that was tried in vain comes and goes.
            let ended = |lost: &&mut Lost| lost.comparison.signal == Signal::Errors && now > lost.suspected + RECENT;
            if let Some(lost) = self.lost.as_mut().filter(ended).filter(|lost| lost.count > 0) {
                lost.until = lost.until.min(if lost.recurs { now + 2 * RETRIAL } else { now });
                (lost.count, lost.recurs) = (0, true);
            }
            return;
        };
        let comparison = suspect.found.comparison;
        let same = self.lost.as_mut().filter(|lost| lost.covers(&comparison));
        let (waits, repeated) = same.map_or((false, false), |lost| {
            lost.suspected = now;
            (now < lost.until, lost.count > 0)
        });
        if suspect.found.one_endpoint && now < suspect.since + OUTLIER_GRACE {
            return;
        }
        let enforced = scope.context.modes.degraded == Mode::Enforce;
        if enforced && !waits && self.alternatives(scope).any(|other| *other != to) {
            self.trial = Some(Trial::start(&to, suspect.found, &mut self.paths, repeated, now));
        } else if self.undo(&suspect.found, now) {
            findings.undone = true;
        } else if let Some(path) = self.paths.get_mut(&to).filter(|_| !is_mostly_failing(&comparison))
            && now >= suspect.since + if suspect.found.established { ACCEPTED } else { RECENT }
        {
            path.relearn(now);
        }
    }
}

fn is_mostly_failing(comparison: &Comparison) -> bool {
    comparison.signal == Signal::Errors && comparison.level >= MOSTLY_FAILING
}
