//! Keeps a shift's symptom current: how bad it is, how much of it all paths share, and whether it is gone.

use super::sides::newest_spans;
use super::{Field, Shift};
use crate::estimate::counts::{Comparison, Counts, Signal};
use crate::estimate::parameters::*;
use crate::flat_map::FlatMap;

impl Shift {
    /// Whether it is gone from the origins' calls at the present shares (`here`), or from their `latest` ones.
    pub(super) fn is_cured(&self, here: Counts, latest: Counts, field: &Field<'_>) -> bool {
        let (origins, now) = (self.origins(field.paths), field.scope.now);
        let mut recent = newest_spans(&origins, &[], now).map(|(calls, _)| calls).chain([latest]);
        // Slow calls come in bursts, so fewer of them are not enough.
        let Comparison { level, reference, .. } = self.symptom.comparison;
        let usual = (LATENCY_RATIO * reference + LATENCY_GAP).max(level / 5.0);
        // Calls that have moved must not return to errors that are only below their peak.
        let is_strict = self.signal() == Signal::Errors && self.steps > 0 && self.overloaded.is_empty();
        let shows_none = |calls: Counts, strength: f64| {
            self.symptom.shows_up_to(if is_strict { WORST_GAP } else { f64::INFINITY }, calls) <= -strength
                && (self.signal() == Signal::Errors || calls.latency() <= usual)
        };
        let is_burst = self.recurs(field.paths, now) && self.overloaded.is_empty();
        // The other counts may lack the caller that has the symptom.
        let is_absent = self.symptom.shows_in(latest) <= 0.0 && !latest.mostly_fail();
        is_absent && !is_burst && (recent.any(|calls| shows_none(calls, VERDICT)) || shows_none(here, DECISION))
    }

    /// Takes the errors of the receivers for shared ones, if they have fewer than the origins. Otherwise they would pass for a tie.
    pub(super) fn discount_shared(&mut self, field: &Field<'_>) {
        for calls in self.receivers(field).iter().map(|to| field.paths[to].history.last(usize::MAX)) {
            let is_better = self.symptom.calls.against(calls, Signal::Errors).is_worse(VERDICT) && calls.errors() < 0.5;
            if self.signal() == Signal::Errors && is_better && !self.queued {
                let reference = &mut self.symptom.comparison.reference;
                self.is_shared |= calls.errors() > *reference + ERROR_GAP;
                *reference = reference.max(calls.errors());
            }
        }
    }

    /// Compares all paths anew if the origins' errors have changed since a tie, which says nothing about that change.
    pub(super) fn renew_ties(&mut self, field: &mut Field<'_>) {
        let has_tied = (self.is_tied() || !self.sampled.is_empty()) && self.signal() == Signal::Errors;
        let origins = self.origins(field.paths).into_iter().filter(|_| has_tied);
        let mut changes = origins.filter_map(|path| path.change(self.began, field.scope.now));
        // A queue that grows or drains changes the errors too. That is no reason to abandon a trial.
        let Some(mut symptom) = changes.find(|it| !self.queued || (self.is_tied() && it.calls.mostly_fail())) else {
            return;
        };
        // New errors come on top of the shared ones.
        if symptom.comparison.excess() < 0.0 {
            symptom.comparison.reference = self.symptom.comparison.reference;
        }
        if self.steps > 0 {
            self.symptom.comparison.reference = symptom.comparison.reference;
        } else if symptom.comparison.excess() >= 2.0 * ERROR_GAP {
            (self.symptom, self.is_partial, self.is_shared) = (symptom, false, true);
            (self.sampled, self.began) = (FlatMap::default(), field.scope.now);
            self.begin_trial(field);
        }
    }

    /// The report that raised the suspicion may have covered only the fault's first moments. Returns whether it is now another
    /// symptom: calls that hang look slow before they count as failed.
    pub(super) fn follow_symptom(&mut self, here: Counts, field: &mut Field<'_>) -> bool {
        for to in self.origins.keys() {
            let (scope, is_queued) = (field.scope, field.scope.are_queued(to, field.paths[to].latest(field.scope.now)));
            if (is_queued || scope.is_learned(to)) && scope.is_unproven(to) {
                self.overloaded.insert(to.clone());
            }
            self.queued |= (is_queued && !self.is_partial) || !self.overloaded.is_empty();
        }
        let origins = self.origins(field.paths);
        // The longest bursts of slowness outlast the deadline.
        let recurs = self.recurs(field.paths, field.scope.now);
        let usual: Counts = origins.iter().filter(|_| recurs).map(|path| path.usual(Counts::default())).sum();
        self.usual = usual.without_streams();
        let failing = origins.iter().filter(|_| self.signal() == Signal::Latency).find_map(|path| path.errors());
        let failing = failing.filter(|symptom| !recurs || symptom.calls.mostly_fail());
        let recent: Counts = origins.iter().map(|path| path.history.last(2)).sum();
        if let Some(failing) = failing {
            // That the receivers were faster says nothing about errors.
            (self.symptom, self.evidence) = (failing, 0.0);
        }
        let signal = self.signal();
        // At a lower share, streams look like slower calls.
        for calls in [here, recent].into_iter().filter(|_| self.steps == 0 || signal == Signal::Errors) {
            // An average with the fault's first moments may fall just short of an outage.
            let is_total = signal == Signal::Errors && calls.fails_altogether() && !self.evidence().is_outage();
            if is_total || calls.against(self.symptom.calls, signal).strength >= DECISION {
                (self.symptom.calls, self.symptom.comparison.level) = (calls, calls.level(signal));
            }
        }
        // Errors that have only fallen must not pass for a cure, or for spared callers.
        let remain = here.level(signal) >= self.symptom.comparison.reference + 5.0 * ERROR_GAP;
        let have_fallen = self.symptom.calls.against(here, signal).is_worse(SUSPICION);
        if signal == Signal::Errors && self.steps == 0 && have_fallen && remain {
            (self.symptom.calls, self.symptom.comparison.level) = (here, here.level(signal));
        }
        failing.is_some() && self.is_tied()
    }
}
