//! Changes the roles in a shift: caps a receiver that is as bad as the origins, and frees a capped path that does better.

use std::time::Duration;

use super::sides::{by_caller, is_paying, lag, lead, newest_spans};
use super::{Field, REMAINDER, Sampled, Shift};
use crate::estimate::STEP;
use crate::estimate::counts::{Comparison, Counts, Signal};
use crate::estimate::parameters::*;
use crate::estimate::path::PathMap;
use crate::estimate::recovery::Avoided;
use crate::names::Locality;
use crate::plan::Reason;

impl Shift {
    /// Follows the served shares, which may have made or unmade origins.
    pub(super) fn follow_plan(&mut self, field: &mut Field<'_>) {
        let now = field.scope.now;
        self.sampled.retain(|to, _| field.allowed.contains(to));
        self.origins.retain(|to, _| !field.paths[to].is_unreachable());
        // The planner returns calls that can go nowhere else, and its plan without faults may have changed.
        let changed = field.paths.iter().filter_map(|(to, path)| {
            let (cap, is_origin) = (path.limit?, self.origins.contains_key(to));
            let has_gained = path.share > REMAINDER + if is_origin { self.share_before(to) } else { cap };
            let has_lost = is_origin && path.share > 0.0 && path.share < cap - REMAINDER;
            let is_settled = now >= path.settled + REPORTED && !path.is_unreachable();
            Some((to.clone(), path.suspect.filter(|_| is_settled && (has_gained || has_lost))?.since))
        });
        for (to, since) in Vec::from_iter(changed) {
            self.sampled.remove(&to);
            self.shares_before.insert(to.clone(), field.paths[&to].share);
            self.origins.insert(to, since);
            self.begin_trial(field);
        }
        self.origins.retain(|to, _| match &*field.paths[to] {
            // The Rust client leaves a failing locality by itself.
            path if path.share > 0.0 => path.rate(now) > 0.01,
            // The planner moves the calls that it forces on avoided paths whenever a limit changes.
            path if path.avoided.is_some() => now < path.settled + 2 * REPORTED,
            // It has no share of its own, so a tie must leave it a sample.
            _ => {
                self.shares_before.remove(to);
                false
            }
        });
    }

    /// Whether the receiver `to` has the symptom too. The receivers in one region pool their calls, except those with a
    /// worse fault of their own.
    pub(super) fn is_as_bad(&self, to: &Locality, here: Counts, receivers: &[Locality], paths: &PathMap) -> bool {
        let (signal, own) = (self.signal(), paths[to].run);
        let is_bad = |calls: Counts| {
            let (here, calls) = (here.at_best(), calls.at_worst());
            self.resembles(here, calls) >= DECISION && !here.against(calls, signal).is_worse(HINT / 2.0)
        };
        let region = receivers.iter().filter(|other| other.region == to.region).map(|other| paths[other].run);
        let region = region.filter(|calls| here.mostly_fail() || calls.errors() < TOTAL_FAILURE);
        is_bad(own) || (self.resembles(here, own) > -HINT && is_bad(region.sum()))
    }

    /// The strength with which `calls` are like those `here`, rather than as usual.
    pub(super) fn resembles(&self, here: Counts, calls: Counts) -> f64 {
        let Comparison { signal, reference, .. } = self.symptom.comparison;
        let bad = (here + self.symptom.calls.scaled(1.0 / self.symptom.seconds as f64)).level(signal);
        // A trial is too small to keep calls below its callers' minimums. In a long one, that would pass for slowness.
        let usual = (self.usual - (calls.duration() - calls.latency())).min(bad / 3.0);
        calls.favors(signal, reference.max(usual), bad)
    }

    /// Whether a sampled path seems to do better than the origins, although its calls are too few to tell.
    pub(in crate::estimate) fn has_lead(&self, paths: &PathMap, now: Duration) -> bool {
        let origins = self.origins(paths);
        self.sampled.keys().any(|to| lead(&origins, &paths[to], self.signal(), now) >= HINT / 2.0)
    }

    /// Whether it has compared every path, and none does better.
    pub(in crate::estimate) fn is_exhausted(&self, paths: &PathMap, now: Duration) -> bool {
        self.is_tied() && !self.sampled.values().any(|it| it.on_trial) && !self.has_lead(paths, now)
    }

    /// Whether the origin `to` has lacked the others' errors since the trial began. One step is too short to show that.
    pub(in crate::estimate) fn is_spared(&self, to: &Locality, paths: &PathMap) -> bool {
        let strength = self.symptom.shows_up_to(WORST_GAP, paths[to].history.since(self.trial_began));
        self.signal() == Signal::Errors && self.origins.len() > 1 && strength < 0.0
    }

    /// Avoids the new receivers that fail every call of callers which mostly succeed on the origins. Their first report is
    /// enough, and fast failures would pass for low latency.
    pub(super) fn avoid_failing(&mut self, field: &mut Field<'_>) {
        let (scope, now) = (field.scope, field.scope.now);
        let fails = |to: Locality| {
            let (path, origins) = (&field.paths[&to], self.origins(field.paths));
            let here: Counts = origins.iter().map(|it| it.callers.latest_among(&path.callers)).sum();
            let calls = path.latest(now).at_best();
            let comparison = calls.against(here, Signal::Errors);
            let is_new = self.share_before(&to) == 0.0 && !self.symptom.calls.mostly_fail() && here.errors() < 0.5;
            // Calls that are only slow count as failed too, until the first one ends.
            let fails_fast = calls.fails_altogether() && calls.duration() < STEP.as_secs_f64();
            (is_new && fails_fast && comparison.is_worse(VERDICT)).then_some((to, calls, comparison))
        };
        for (to, calls, comparison) in Vec::from_iter(self.receivers(field).into_iter().filter_map(fails)) {
            let mut avoided = Avoided::new(comparison.evidence(), now, 0.0, scope.generation(&to));
            avoided.bad = calls;
            field.paths.get_or_insert_with(&to, Box::default).avoid(avoided, scope.hold_down(), now);
            self.add(&to, field);
            self.begin_trial(field);
        }
    }

    /// Caps a receiver that is as bad as the origins.
    pub(super) fn add(&mut self, to: &Locality, field: &Field<'_>) {
        let since = field.paths[to].suspect.map_or(field.scope.now, |suspect| suspect.since);
        if self.share_before(to) > 0.0 {
            self.origins.insert(to.clone(), since);
        } else {
            self.sampled.insert(to.clone(), Sampled { since, share: 0.0, on_trial: false });
        }
    }

    /// Lifts the cap of a path that now does better than the origins. Returns whether anything has changed.
    pub(super) fn compare_capped(&mut self, here: Counts, field: &mut Field<'_>) -> bool {
        let (now, signal) = (field.scope.now, self.signal());
        let lead = |to: &Locality| {
            let others = Vec::from_iter(self.origins.keys().filter(|it| *it != to).map(|it| &*field.paths[it]));
            lead(&others, &field.paths[to], signal, now)
        };
        // Reports catch few of a sample's slow calls.
        let needed = if signal == Signal::Latency { VERDICT / 2.0 } else { DECISION };
        let is_better = |to: &Locality| match self.sampled.get(to) {
            Some(sampled) if sampled.on_trial => self.may_return(to, here, field),
            Some(_) => (lead(to) >= needed || self.has_caught_up(to, here, field)).then_some(true),
            None => (lead(to) >= 2.0 * DECISION).then_some(true),
        };
        let capped = self.origins.keys().chain(self.sampled.keys());
        let (decided, mut is_freed) =
            (Vec::from_iter(capped.filter_map(|to| Some((to.clone(), is_better(to)?)))), false);
        for (to, is_better) in &decided {
            match self.sampled.get_mut(to).filter(|_| field.paths[to].cap().is_some()) {
                Some(sampled) if !(sampled.on_trial && *is_better) => {
                    sampled.on_trial = *is_better;
                    continue;
                }
                Some(_) => restore(to, field),
                None => {}
            }
            is_freed |= self.origins.remove(to).is_some() || self.sampled.remove(to).is_some();
        }
        if is_freed {
            self.begin_trial(field);
        } else if !decided.is_empty() {
            self.resample(field);
        }
        !decided.is_empty()
    }

    /// Whether a tie with the origins' calls `here` goes to the path to `to`: the plan without faults has it, or it is in the
    /// region that they have left.
    fn wins_ties(&self, to: &Locality, here: Counts, field: &Field<'_>) -> bool {
        let is_near = |to| field.scope.is_in_region(to);
        let is_nearer =
            field.paths[to].share_without_limits > 0.0 || (is_near(to) && !self.origins.keys().any(is_near));
        is_nearer && !here.fails_altogether()
    }

    /// Whether a path that was left for failing most calls now seems to win a tie. A sample cannot warm its cache.
    fn has_caught_up(&self, to: &Locality, here: Counts, field: &Field<'_>) -> bool {
        let (own, fault) = ([&*field.paths[to]], field.paths[to].fault());
        (self.signal() == Signal::Errors && matches!(fault, Some((Signal::Errors, _, 0.5..))))
            && self.wins_ties(to, here, field)
            && newest_spans(&[], &own, field.scope.now).any(|(_, own)| lag(here, own, fault) <= -HINT)
    }

    /// Whether its calls can only go to localities in their hold-down, where the plan without faults has them. Errors that are
    /// the same there are no reason to stay.
    pub(super) fn is_failback(&self, here: Counts, field: &Field<'_>) -> bool {
        let is_held = |to| field.scope.planned(to).is_some_and(|it| it.because == Reason::HeldDown);
        self.signal() == Signal::Errors && !here.fails_altogether() && self.candidates(field).all(is_held)
    }

    /// Restores the avoided paths that have passed their trial, as the last calls leave the origins.
    pub(super) fn restore_passed(&mut self, here: Counts, field: &mut Field<'_>) {
        let passed =
            self.sampled.iter().filter(|(to, it)| it.on_trial && self.may_return(to, here, field) == Some(true));
        for to in Vec::from_iter(passed.map(|(to, _)| to.clone())) {
            restore(&to, field);
            self.sampled.remove(&to);
        }
    }

    /// Whether the avoided path to `to` does at least as well as the origins do `here`, once its trial shows that.
    fn may_return(&self, to: &Locality, here: Counts, field: &Field<'_>) -> Option<bool> {
        let path = &*field.paths[to];
        if here.errors() < 0.5 && is_paying(&by_caller(&[path]), &by_caller(&self.origins(field.paths)), DECISION) {
            return Some(false);
        }
        // Its slowness does not matter while the origins fail.
        let fault = path.fault().filter(|(signal, ..)| *signal == Signal::Errors || *signal == self.signal());
        let (own, (signal, usual, left_at)) = (path.run, fault.unwrap_or_default());
        let (level, strength) = (here.level(signal), lag(here, own, fault));
        if strength <= -DECISION {
            let is_below = |gap: f64, needed: f64| own.favors(signal, usual, left_at.min(usual + gap)) <= -needed;
            // The more calls fail here, the less a mistake costs.
            let is_healed = is_below(WORST_GAP, VERDICT)
                || (signal == Signal::Errors && is_below(WORST_GAP.max(level / 2.0), DECISION));
            return (fault.is_none() || is_healed || self.has_lasted(field.scope.now)).then_some(true);
        }
        let is_tie = self.resembles(here, own) >= DECISION && !here.against(own, self.signal()).is_worse(HINT / 2.0);
        let is_worse = strength >= DECISION || own.at_best().against(here, signal).is_worse(HINT);
        (is_worse || (is_tie && !self.wins_ties(to, here, field))).then_some(false)
    }
}

/// Gives an avoided path as many calls as one step allows. Without its limit, it might get all that other paths have lost.
fn restore(to: &Locality, field: &mut Field<'_>) {
    let (now, Some(path)) = (field.scope.now, field.paths.get_mut(to)) else { return };
    let room = field.scope.room(to, 1.0).map(|room| path.share + room / field.rate);
    match path.avoided.as_mut().zip(room.filter(|room| *room < 1.0)) {
        Some((avoided, room)) => {
            avoided.hold(room);
            // Any sooner, the next step would add the same room again.
            avoided.due = now + 2 * REPORTED;
        }
        None => path.release(now),
    }
}
