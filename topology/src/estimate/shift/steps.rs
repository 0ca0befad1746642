//! Compares the origins of a shift with its receivers, and takes the next step or ends it.

use std::collections::BTreeSet;

use super::sides::{by_caller, is_partial, is_paying, lag, sides};
use super::{End, Field, REMAINDER, Shift};
use crate::estimate::STEP;
use crate::estimate::counts::{Counts, Signal};
use crate::estimate::parameters::*;
use crate::estimate::path::Path;
use crate::names::Locality;

impl Shift {
    /// Evaluates the calls since the shares last changed.
    pub(in crate::estimate) fn advance(&mut self, field: &mut Field<'_>) -> Option<End> {
        let now = field.scope.now;
        // Paths whose limits have risen may take all of their calls. Origins without a share would look unused.
        if self.whole() > 0.0 && self.kept(field.paths) == 0.0 {
            return Some(End::Left);
        }
        self.follow_plan(field);
        if self.origins.is_empty() {
            // The sampled paths fail as the origins did, and must not get their calls.
            return Some(if self.evidence().is_outage() { End::Left } else { End::Void });
        }
        self.renew_ties(field);
        if self.is_tied() == self.candidates(field).next().is_some() {
            self.begin_trial(field);
        }
        self.avoid_failing(field);
        if self.sample_avoided(field) {
            self.resample(field);
        }
        let origins = self.origins(field.paths);
        if !origins.iter().all(|path| path.has_reported(now)) {
            return None;
        }
        let receivers = self.receivers(field);
        let (here, there) = sides(&origins, &Vec::from_iter(receivers.iter().map(|to| &*field.paths[to])));
        let latest: Counts = origins.iter().map(|path| path.latest(now)).sum();
        // An overload that has only moved to the receivers is not cured.
        let received: Counts = receivers.iter().map(|to| field.paths[to].latest(now)).sum();
        let is_cured =
            !(self.queued && self.symptom.shows_in(received) >= DECISION) && self.is_cured(here, latest, field);
        // A faint symptom, or a quiet source, may never tell.
        let measured = now.saturating_sub(origins[0].settled);
        let spared = Counts::at(self.signal(), self.symptom.comparison.reference, there.issued);
        let would_show = self.steps > 0 || self.resembles(here, spared) <= -2.0 * DECISION;
        let is_tie = would_show && !here.against(there, self.signal()).is_worse(HINT / 2.0);
        let periods = 3 - u32::from(is_tie) - u32::from(self.steps > 0 && self.signal() == Signal::Errors);
        let is_sparse = there.issued < SUSPICION || self.has_recurred(field.paths, now);
        let is_overdue = measured >= if is_sparse { PATIENCE } else { LASTING * periods };
        if self.follow_symptom(here, field) {
            return None;
        }
        if is_cured {
            return Some(End::Cured);
        }
        let recurs = self.recurs(field.paths, now);
        if self.signal() == Signal::Latency && !receivers.is_empty() {
            self.count_open_calls(there, field);
            if self.open.are_streams(self.steps > 0) && !recurs {
                return Some(End::Streams);
            }
        }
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
            self.discount_shared(field);
        }
        let is_strained =
            |to: &Locality| field.scope.is_beyond_proof(to) && field.scope.falls_behind(to, &field.paths[to]);
        let is_as_bad = |to: &Locality| match self.is_failback(here, field) {
            true => field.paths[to].run.at_best().against(here, Signal::Errors).is_worse(VERDICT),
            false => self.is_as_bad(to, here, &receivers, field.paths),
        };
        let as_bad = Vec::from_iter(receivers.iter().filter(|to| is_overdue || is_strained(to) || is_as_bad(to)));
        if !as_bad.is_empty() {
            // Calls that mostly fail in a queue need more room, which the next tier may have. In an outage, they lose nothing there.
            let is_full = |to: &&Locality| field.scope.are_queued(to, field.paths[*to].run);
            let tries_next =
                (self.symptom.calls.mostly_fail() && as_bad.iter().all(is_full)) || here.fails_altogether();
            if self.steps > 0 && !self.is_shared && !tries_next && as_bad.len() == receivers.len() {
                let is_left = !as_bad.iter().any(|to| is_strained(to)) && self.helps_callers(&receivers, field);
                return Some(if is_left { End::Left } else { End::Followed });
            }
            self.is_shared |= self.steps == 0 && !is_overdue && !as_bad.iter().all(|to| is_strained(to));
            as_bad.into_iter().for_each(|to| self.add(to, field));
            self.begin_trial(field);
            return None;
        }
        // Few slow calls may be in progress at a small share.
        let goes_on =
            recurs || self.symptom.shows_in(latest) > 0.0 || (self.signal() == Signal::Latency && self.steps > 0);
        // A nearer path that may have healed would start the trial again.
        let is_urgent = here.after_move(there, Signal::Errors).is_worse(VERDICT);
        if !goes_on || (!is_urgent && self.compare_capped(here, field)) || receivers.is_empty() {
            return None;
        }
        let end = self.compare(here, there, &receivers, field);
        if end == Some(End::Left) {
            self.restore_passed(here, field);
        }
        end
    }

    /// Whether some caller gains on the receivers although they have most of the calls, and none has lost since the trial.
    /// One caller's quota can make the totals look alike.
    fn helps_callers(&self, receivers: &[Locality], field: &Field<'_>) -> bool {
        let received = by_caller(&Vec::from_iter(receivers.iter().map(|to| &*field.paths[to])));
        (self.signal() == Signal::Errors && !self.is_partial && self.kept(field.paths) < 0.505)
            && is_paying(&by_caller(&self.origins(field.paths)), &received, VERDICT)
            && !is_paying(&received, &self.tried, HINT)
    }

    /// Takes a step if the receivers, with the calls `there`, do better.
    fn compare(&mut self, here: Counts, there: Counts, receivers: &[Locality], field: &mut Field<'_>) -> Option<End> {
        let (signal, now, origins) = (self.signal(), field.scope.now, self.origins(field.paths));
        let others = Vec::from_iter(receivers.iter().map(|to| &*field.paths[to]));
        if self.steps == 0 {
            self.tried = by_caller(&origins);
        }
        let (received, left) = (by_caller(&others), by_caller(&origins));
        // A caller's quota may have run out on the origins too, while they had its calls.
        let pays = |strength| is_paying(&received, &left, strength) && is_paying(&received, &self.tried, HINT);
        // A small caller needs longer to show its harm than the others need to show their gain.
        if here.errors() < 0.5 && pays(HINT) {
            return pays(VERDICT).then_some(End::Harmful);
        }
        let (kept, whole) = (self.kept(field.paths), self.whole());
        // One step may catch no burst, so the earlier ones count too.
        let is_pooled = self.recurs(field.paths, now) && self.steps > 0;
        let all = |paths: &[&Path]| paths.iter().map(|path| path.history.since(self.trial_began)).sum();
        let (here, there) = if is_pooled { (all(&origins), all(&others)) } else { (here, there) };
        let compared = here.after_move(there, signal);
        let needed = if self.evidence < 2.0 * VERDICT { HINT } else { HINT / 2.0 };
        // Errors that fall with the share may be a quota, which the receivers are about to reach.
        let has_shrunk = self.steps > 0 && self.symptom.calls.against(here, signal).is_worse(DECISION);
        let is_spared =
            self.resembles(here, there.at_worst()) <= -HINT * if signal == Signal::Errors { 1.5 } else { 1.0 };
        let is_better = compared.is_worse(if is_spared && !has_shrunk { needed } else { VERDICT });
        let is_clear = match signal {
            // Streams that pile up on the receivers make them look less slow, but not fast.
            Signal::Latency if !is_better && (is_pooled || !self.overloaded.is_empty()) => false,
            Signal::Latency => is_spared && !(kept < 0.55 && self.open.are_in_doubt()),
            Signal::Errors => is_better && (self.steps == 0 || self.evidence + compared.strength >= VERDICT),
        };
        // A tie takes half of the calls back, which is enough to warm a cache.
        let returns = !is_clear && lag(here, there, None) <= -HINT && self.is_failback(here, field);
        if returns && kept < 0.505 {
            return Some(End::Void);
        }
        // A receiver that begins to queue has no room for more. It takes two reports to see a queue grow.
        let is_early = now < origins[0].settled + 2 * (REPORTED - STEP);
        let is_queued = |to| here.errors() < 0.5 && field.scope.queue(to, &field.paths[to]).is_some();
        let may_be_full = |to| field.scope.is_beyond_proof(to) && (is_early || is_queued(to));
        if !(is_clear || returns) || receivers.iter().any(may_be_full) {
            return None;
        }
        // Leaving an overloaded origin entirely would only move the overload, even if every call fails in its queue.
        let is_over = |to| {
            let diverted = if self.steps == 0 { self.share_before(to) * (1.0 - kept) * field.rate } else { 0.0 };
            field.scope.is_unproven(to) && (!here.fails_altogether() || field.scope.has_collapsed(to, here, diverted))
        };
        let is_overload = signal == Signal::Errors && self.overloaded.iter().any(is_over);
        // A long queue fails calls until it has drained. Waiting for that is worth it only if they fit nowhere else.
        let is_draining = !self.overloaded.is_empty() && self.has_helped() && now < origins[0].settled + LASTING;
        if is_draining && !is_overload && !(here.fails_altogether() && self.room(receivers, field) >= whole * kept) {
            return None;
        }
        // At half of the calls, it shows whether the symptom follows them.
        let is_tested = self.steps > 0 || (here.fails_altogether() && compared.is_worse(VERDICT));
        let mut step = whole * if is_tested { kept } else { kept - 0.5 };
        if is_overload {
            let excess: f64 = self.origins.keys().map(|to| field.paths[to].share * field.scope.excess(to)).sum();
            // All of that at once could make the receivers collapse too, and retries would keep them down.
            let most = self.room(receivers, field).max(whole * LARGEST_TRIAL);
            step = excess.max(whole * kept / 4.0).min(whole * kept * (1.0 - REMAINDER)).min(most);
        }
        if here.errors() < 0.5 {
            step = step.min(self.room(receivers, field));
        }
        (self.steps, self.evidence) = (self.steps + 1, self.evidence + compared.strength.max(0.0));
        (self.moved, self.compared) = (self.moved + step.max(0.0), Some(compared));
        self.confirmed |= signal == Signal::Errors && kept < 0.505;
        if kept - step.max(0.0) / whole < if is_overload { SAMPLE } else { REMAINDER } {
            if signal == Signal::Latency {
                self.symptom.comparison.level =
                    origins.iter().map(|it| it.history.last(usize::MAX)).sum::<Counts>().latency();
            }
            // Over all of that time, the calls may not have been slow at all.
            return Some(if signal == Signal::Errors || self.symptom.comparison.is_worse(0.0) {
                End::Left
            } else {
                End::Streams
            });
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
