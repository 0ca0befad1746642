//! Compares the origins of a shift with its receivers, and takes the next step or ends it.

use std::collections::BTreeSet;

use super::{End, Field, LASTING, REMAINDER, Shift};
use crate::estimate::counts::{Comparison, Counts, Signal};
use crate::estimate::parameters::{P, REPORTED};
use crate::estimate::path::Path;
use crate::estimate::sides::{is_partial, is_paying, newest_spans, sides};
use crate::flat_map::FlatMap;
use crate::names::Locality;

impl Shift {
    /// Evaluates the calls since the shares last changed.
    pub(in crate::estimate) fn advance(&mut self, field: &mut Field<'_>) -> Option<End> {
        let now = field.scope.now;
        self.sampled.retain(|to, _| field.allowed.contains(to));
        self.origins.retain(|to, _| field.paths.get(to).is_some_and(|path| !path.is_unreachable()));
        // The planner returns calls that can go nowhere else, and its plan without faults may have changed.
        let has_changed = |(to, path): &(&Locality, &Path)| {
            let cap = self.cap(to, field.paths).or(path.cap()).unwrap_or(1.0);
            let most = if self.origins.contains_key(to) { self.share_before(to) } else { cap };
            let has_lost = self.origins.contains_key(to) && path.share > 0.0 && path.share < cap - REMAINDER;
            (path.share > most + REMAINDER || has_lost) && now >= path.run.since + REPORTED && !path.is_unreachable()
        };
        let changed = field.paths.iter().map(|(to, path)| (to, &**path)).filter(has_changed);
        let changed = changed.filter_map(|(to, path)| Some((to.clone(), path.suspect?)));
        for (to, suspect) in Vec::from_iter(changed) {
            self.sampled.remove(&to);
            self.shares_before.insert(to.clone(), field.paths[&to].share);
            self.origins.insert(to, suspect.since);
            self.begin_trial(field);
        }
        let is_called = |path: &Path| match path.share > 0.0 {
            // The Rust client leaves a failing locality by itself.
            true => now < path.run.since + 2 * LASTING || path.rate(now) > 0.01,
            // The planner moves the calls that it forces on avoided paths whenever a limit changes.
            false => path.avoided.is_some() && now < path.run.since + 2 * REPORTED,
        };
        self.origins.retain(|to, _| is_called(&field.paths[to]));
        if self.origins.is_empty() {
            return Some(End::Void);
        }
        self.renew_ties(field);
        if self.is_tied() == self.candidates(field).next().is_some() {
            self.begin_trial(field);
        }
        if self.sample_avoided(field) {
            self.resample(field);
        }
        let origins = self.origins(field.paths);
        if !origins.iter().all(|path| path.has_reported(now)) {
            return None;
        }
        let receivers = Vec::from_iter(self.candidates(field).filter(|to| field.paths[*to].share > 0.0).cloned());
        let (here, there) = sides(&origins, &Vec::from_iter(receivers.iter().map(|to| &*field.paths[to])));
        let latest: Counts = origins.iter().map(|path| path.callers.latest(now)).sum();
        let mut recent = newest_spans(&origins, &[], now).map(|(calls, _)| calls).chain([latest]);
        // Slow calls come in bursts, so fewer of them are not enough.
        let Comparison { level, reference, .. } = self.symptom.comparison;
        let usual = (P.latency_ratio * reference + P.latency_gap).max(level / 5.0);
        let shows_none = |calls: Counts, strength: f64| {
            self.symptom.shows_in(calls) <= -strength
                && (self.signal() == Signal::Errors || calls.level(Signal::Latency) <= usual)
        };
        let is_cured = recent.any(|calls| shows_none(calls, P.verdict)) || shows_none(here, P.decision);
        drop(recent);
        // A faint symptom, or a quiet source, may never tell.
        let measured = now.saturating_sub(origins[0].run.since);
        let spared = Counts::at(self.signal(), self.symptom.comparison.reference, there.issued);
        let would_show = self.resembles(here, spared) <= -2.0 * P.decision;
        let is_tie = would_show && !here.against(there, self.signal()).is_worse(P.hint / 2.0);
        let is_overdue =
            measured >= if there.issued < P.suspicion { P.patience } else { LASTING * if is_tie { 2 } else { 3 } };
        if self.follow_symptom(here, field) {
            return None;
        }
        if is_cured && (!self.recurs || !self.overloaded.is_empty() || now >= self.began + 2 * LASTING) {
            return Some(End::Cured);
        }
        if self.signal() == Signal::Latency && !receivers.is_empty() && self.are_streams(measured, field) {
            return Some(End::Streams);
        }
        let is_current = self.symptom.shows_in(latest) > 0.0;
        if self.signal() == Signal::Errors {
            // The first reports at new shares may be too few to show it again.
            self.is_partial = is_partial(&self.origins(field.paths), &self.symptom)
                || (self.is_partial && (measured < LASTING || self.steps > 0));
        }
        // An overload spares no caller.
        if self.is_partial {
            (self.queued, self.overloaded) = (false, BTreeSet::new());
        }
        if self.is_shared {
            receivers.iter().for_each(|to| self.follow_shared(&field.paths[to]));
        }
        let is_strained =
            |to: &Locality| field.scope.is_beyond_proof(to) && field.scope.falls_behind(to, &field.paths[to]);
        // A path that fails most calls is the last resort, even if the origins fail more.
        let has_hope = self.candidates(field).any(|to| !field.paths[to].run.calls.mostly_fail());
        let is_lost = |to: &Locality| has_hope && field.paths[to].run.calls.mostly_fail();
        let is_as_bad =
            |to: &Locality| is_strained(to) || is_lost(to) || self.is_as_bad(to, here, &receivers, field.paths);
        let as_bad = self.candidates(field).filter(|to| is_overdue || (receivers.contains(to) && is_as_bad(to)));
        let as_bad = Vec::from_iter(as_bad.map(|to| (to.clone(), is_overdue || is_strained(to) || self.steps > 0)));
        let has_spread = self.steps > 0 && !self.is_shared && !receivers.is_empty() && as_bad.len() >= receivers.len();
        if has_spread && !self.origins.keys().chain(&receivers).any(|to| field.scope.falls_behind(to, &field.paths[to]))
        {
            return Some(End::Followed);
        }
        if !as_bad.is_empty() {
            self.is_shared |= self.steps == 0 && as_bad.iter().any(|(_, waits)| !waits);
            as_bad.into_iter().for_each(|(to, waits)| self.add(&to, waits, field));
            self.begin_trial(field);
            return None;
        }
        // Few slow calls may be in progress at a small share.
        let goes_on = is_current || (self.signal() == Signal::Latency && self.steps > 0);
        if !goes_on || self.compare_capped(here, field) || receivers.is_empty() {
            return None;
        }
        self.compare(here, there, &receivers, field)
    }

    /// Compares all paths anew if the origins' errors have changed since a tie, which says nothing about that change.
    fn renew_ties(&mut self, field: &mut Field<'_>) {
        let has_tied =
            (self.is_tied() || !self.sampled.is_empty() || self.is_shared) && self.signal() == Signal::Errors;
        let changes = self
            .origins
            .keys()
            .filter(|_| has_tied)
            .filter_map(|to| field.paths[to].change(self.began, field.scope.now));
        // A queue that grows or drains changes the errors too.
        let Some(mut symptom) = changes.into_iter().find(|it| !self.queued || it.calls.fails_altogether()) else {
            return;
        };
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
            let is_slow = path.suspect.is_some_and(|it| it.symptom.comparison.signal == Signal::Latency);
            if (is_queued || is_slow || scope.is_learned(to)) && scope.is_unproven(to) && !self.is_partial {
                self.overloaded.insert(to.clone());
            }
            self.queued |= (is_queued && !self.is_partial) || !self.overloaded.is_empty();
        }
        let origins = self.origins(field.paths);
        let mut symptoms = origins.iter().filter_map(|path| Some(path.suspect?.symptom));
        let failing = symptoms.find(|it| it.comparison.signal == Signal::Errors && self.signal() == Signal::Latency);
        let recent: Counts = origins.iter().map(|path| path.history.last(2)).sum();
        if let Some(failing) = failing {
            self.symptom = failing;
        }
        let signal = self.signal();
        // At a lower share, streams look like slower calls.
        for calls in [here, recent].into_iter().filter(|_| self.steps == 0 || signal == Signal::Errors) {
            if calls.against(self.symptom.calls, signal).strength >= P.decision {
                (self.symptom.calls, self.symptom.comparison.level) = (calls, calls.level(signal));
            }
        }
        failing.is_some() && self.is_tied()
    }

    /// Takes a step if the receivers, with the calls `there`, do better.
    fn compare(&mut self, here: Counts, there: Counts, receivers: &[Locality], field: &mut Field<'_>) -> Option<End> {
        let (signal, now, origins) = (self.signal(), field.scope.now, self.origins(field.paths));
        let others = Vec::from_iter(receivers.iter().map(|to| &*field.paths[to]));
        if here.level(Signal::Errors) < 0.5 && is_paying(&others, &origins) {
            return Some(End::Harmful);
        }
        let (kept, whole) = (self.kept(field.paths), self.whole());
        let compared = here.at_best().against(there.at_worst(), signal);
        let needed = if self.evidence < 2.0 * P.verdict { P.hint } else { P.hint / 2.0 };
        // Errors that fall with the share may be a quota, which the receivers are about to reach.
        let has_shrunk = self.steps > 0 && self.symptom.calls.against(here, signal).is_worse(P.decision);
        let is_spared =
            self.resembles(here, there.at_worst()) <= -if signal == Signal::Errors { 1.5 * P.hint } else { P.hint };
        // The planner keeps calls where they are if the receivers are at their configured capacity.
        let is_followed = origins.iter().map(|path| path.share).sum::<f64>() <= kept * whole + P.after_tie.0 / 2.0;
        let is_better = compared.is_worse(if is_spared && !has_shrunk { needed } else { P.verdict });
        let is_clear = match signal {
            // Streams that pile up on the receivers make them look less slow, but not fast.
            Signal::Latency if (self.recurs || !self.overloaded.is_empty()) && !is_better => false,
            Signal::Latency => is_spared && !(self.steps > 0 && kept < 0.55 && self.open.are_in_doubt()),
            Signal::Errors => is_better && (self.steps == 0 || self.evidence + compared.strength >= P.verdict),
        };
        if !is_clear {
            return None;
        }
        let is_overload = signal == Signal::Errors && self.overloaded.iter().any(|to| field.scope.is_unproven(to));
        // A long queue fails calls until it has drained.
        if !is_overload && !self.overloaded.is_empty() && self.has_helped() && now < origins[0].run.since + LASTING {
            return None;
        }
        let is_total = here.fails_altogether() && compared.is_worse(P.verdict);
        // At half of the calls, it shows whether the symptom follows them.
        let is_tested = self.steps > 0 || is_total;
        let mut step = whole * if is_tested { kept } else { kept - 0.5 };
        if is_overload {
            let excess: f64 = self.origins.keys().map(|to| field.paths[to].share * field.scope.excess(to).0).sum();
            step = excess.max(whole * kept / 4.0).min(whole * kept * (1.0 - REMAINDER));
        }
        if here.level(Signal::Errors) < 0.5
            || (is_overload && self.origins.keys().any(|to| field.paths[to].displaced() > 0.0))
        {
            step = step.min(self.room(receivers, field));
        }
        (self.steps, self.evidence) = (self.steps + 1, self.evidence + compared.strength.max(0.0));
        (self.moved, self.compared) = (self.moved + step.max(0.0), Some(compared));
        self.confirmed |= signal == Signal::Errors && kept < 0.505;
        let is_last = kept - step.max(0.0) / whole < if is_overload { P.after_tie.0 } else { REMAINDER };
        if is_last || (!is_followed && self.steps > 1) {
            let all: Counts = origins.iter().map(|path| path.history.last(usize::MAX)).sum();
            self.symptom.comparison.level =
                if signal == Signal::Latency { all.level(signal) } else { self.symptom.comparison.level };
            let matters = self.symptom.comparison.is_worse(0.0);
            return Some(if matters || signal == Signal::Errors { End::Left } else { End::Streams });
        }
        self.resample(field);
        None
    }

    /// The fraction of the source's calls that the receivers can take in one step, divided as the planner has divided them so far.
    fn room(&self, receivers: &[Locality], field: &Field<'_>) -> f64 {
        let gain = |to: &Locality| (field.paths[to].share - self.share_before(to)).max(0.0);
        let gains: f64 = receivers.iter().map(gain).sum();
        let room = |to: &Locality| Some(field.scope.room(to, self.severity())? / field.rate * gains / gain(to));
        receivers.iter().filter(|to| gain(to) > 0.0).map(|to| room(to).unwrap_or(0.5)).fold(1.0, f64::min)
    }
}
