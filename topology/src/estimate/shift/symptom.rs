//! Keeps a shift's symptom current: how bad it is, how much of it all paths share, and whether it is gone.

use super::{Field, Shift};
use crate::estimate::counts::{Comparison, Counts, Signal};
use crate::estimate::parameters::P;
use crate::estimate::path::{Path, Suspect};
use crate::estimate::recovery::WORST_GAP;
use crate::estimate::sides::newest_spans;
use crate::flat_map::FlatMap;

impl Shift {
    /// Whether it is gone from the origins' calls at the present shares (`here`), or from their `latest` ones.
    pub(super) fn is_cured(&self, here: Counts, latest: Counts, field: &Field<'_>) -> bool {
        let (origins, now) = (self.origins(field.paths), field.scope.now);
        let mut recent = newest_spans(&origins, &[], now).map(|(calls, _)| calls).chain([latest]);
        // Slow calls come in bursts, so fewer of them are not enough.
        let Comparison { level, reference, .. } = self.symptom.comparison;
        let usual = (P.latency_ratio * reference + P.latency_gap).max(level / 5.0);
        // Calls that have moved must not return to errors that are only below their peak.
        let is_strict = self.signal() == Signal::Errors && self.steps > 0 && self.overloaded.is_empty();
        let shows_none = |calls: Counts, strength: f64| {
            self.symptom.shows_up_to(if is_strict { WORST_GAP } else { f64::INFINITY }, calls) <= -strength
                && (self.signal() == Signal::Errors || calls.level(Signal::Latency) <= usual)
        };
        let is_burst = self.recurs(field.paths, now) && self.overloaded.is_empty();
        // The other counts may lack the caller that has the symptom.
        let is_absent = self.symptom.shows_in(latest) <= 0.0 && !latest.mostly_fail();
        is_absent && !is_burst && (recent.any(|calls| shows_none(calls, P.verdict)) || shows_none(here, P.decision))
    }

    /// Takes the errors on `other` for shared ones, if it has fewer than the origins. Otherwise they would pass for a tie.
    pub(super) fn follow_shared(&mut self, other: &Path) {
        let (own, usual) = (other.history.last(usize::MAX), &mut self.symptom.comparison);
        let is_better = self.symptom.calls.against(own, Signal::Errors).is_worse(P.verdict) && !self.queued;
        if usual.signal == Signal::Errors && other.cap().is_none() && is_better && own.level(Signal::Errors) < 0.5 {
            self.is_shared |= own.level(Signal::Errors) > usual.reference + P.error_gap;
            usual.reference = usual.reference.max(own.level(Signal::Errors));
        }
    }

    /// Compares all paths anew if the origins' errors have changed since a tie, which says nothing about that change.
    pub(super) fn renew_ties(&mut self, field: &mut Field<'_>) {
        let has_tied =
            (self.is_tied() || !self.sampled.is_empty() || self.is_shared) && self.signal() == Signal::Errors;
        let changes = self
            .origins
            .keys()
            .filter(|_| has_tied)
            .filter_map(|to| field.paths[to].change(self.began, field.scope.now));
        // A queue that grows or drains changes the errors too. That is no reason to abandon a trial.
        let is_outage = |calls: Counts| calls.fails_altogether() || (self.overloaded.is_empty() && calls.mostly_fail());
        let is_new = |calls: Counts| !self.queued || (self.is_tied() && is_outage(calls));
        let Some(mut symptom) = changes.into_iter().find(|it| is_new(it.calls)) else { return };
        // New errors come on top of the shared ones.
        let has_risen = symptom.comparison.excess() > 0.0;
        symptom.comparison.reference = if has_risen { symptom } else { self.symptom }.comparison.reference;
        if self.steps > 0 {
            self.symptom.comparison.reference = symptom.comparison.reference;
        } else if symptom.comparison.excess() >= 2.0 * P.error_gap {
            (self.symptom, self.is_partial, self.is_shared) = (symptom, false, self.is_shared || has_risen);
            (self.sampled, self.began) = (FlatMap::default(), field.scope.now);
            self.begin_trial(field);
        }
    }

    /// The report that raised the suspicion may have covered only the fault's first moments. Returns whether it is now another
    /// symptom: calls that hang look slow before they count as failed.
    pub(super) fn follow_symptom(&mut self, here: Counts, field: &mut Field<'_>) -> bool {
        for to in self.origins.keys() {
            let (path, scope) = (&field.paths[to], field.scope);
            let is_queued = scope.are_queued(to, path.callers.latest(scope.now));
            let is_slow = path.suspect.is_some_and(|it| !it.fails());
            if (is_queued || is_slow || scope.is_learned(to)) && scope.is_unproven(to) && !self.is_partial {
                self.overloaded.insert(to.clone());
            }
            self.queued |= (is_queued && !self.is_partial) || !self.overloaded.is_empty();
        }
        let origins = self.origins(field.paths);
        // The longest bursts of slowness outlast the deadline.
        let recurs = self.recurs(field.paths, field.scope.now);
        let failing = origins.iter().filter(|_| self.signal() == Signal::Latency).find_map(|path| {
            let symptom = path.suspect.filter(Suspect::fails)?.symptom;
            (!recurs || symptom.calls.mostly_fail() || path.history.has_lasted(&symptom)).then_some(symptom)
        });
        let recent: Counts = origins.iter().map(|path| path.history.last(2)).sum();
        if let Some(failing) = failing {
            // That the receivers were faster says nothing about errors.
            (self.symptom, self.evidence) = (failing, 0.0);
        }
        let signal = self.signal();
        // At a lower share, streams look like slower calls.
        for calls in [here, recent].into_iter().filter(|_| self.steps == 0 || signal == Signal::Errors) {
            if calls.against(self.symptom.calls, signal).strength >= P.decision {
                (self.symptom.calls, self.symptom.comparison.level) = (calls, calls.level(signal));
            }
        }
        // Errors that have only fallen must not pass for a cure, or for spared callers.
        let remain = here.level(signal) >= self.symptom.comparison.reference + 5.0 * P.error_gap;
        let have_fallen = self.symptom.calls.against(here, signal).is_worse(P.suspicion);
        if signal == Signal::Errors && self.steps == 0 && have_fallen && remain {
            (self.symptom.calls, self.symptom.comparison.level) = (here, here.level(signal));
        }
        failing.is_some() && self.is_tied()
    }
}
