//! Changes the roles in a shift: caps a receiver that is as bad as the origins, and frees a capped path that does better.

use std::time::Duration;

use super::{Field, LASTING, REMAINDER, Sampled, Shift};
use crate::estimate::counts::{Comparison, Counts, Signal};
use crate::estimate::parameters::{P, REPORTED};
use crate::estimate::path::{Path, PathMap};
use crate::estimate::recovery::WORST_GAP;
use crate::estimate::sides::{is_paying, lead, spares_a_caller};
use crate::names::Locality;

impl Shift {
    /// Follows the served shares, which may have made or unmade origins.
    pub(super) fn follow_plan(&mut self, field: &mut Field<'_>) {
        let now = field.scope.now;
        self.sampled.retain(|to, _| field.allowed.contains(to));
        self.origins.retain(|to, _| !field.paths[to].is_unreachable());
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
        let has_left = self.has_left(field.paths);
        self.origins.retain(|to, _| has_left || is_called(&field.paths[to]));
    }

    /// Whether paths whose limits have risen take all the calls of origins that fail.
    pub(super) fn has_left(&self, paths: &PathMap) -> bool {
        self.kept(paths) == 0.0 && (self.signal() == Signal::Errors || self.symptom.calls.mostly_fail())
    }

    /// Whether the receiver `to` has the symptom too. The receivers in one region pool their calls, except those with a
    /// worse fault of their own.
    pub(super) fn is_as_bad(&self, to: &Locality, here: Counts, receivers: &[Locality], paths: &PathMap) -> bool {
        let (signal, own) = (self.signal(), paths[to].run.calls);
        let is_bad = |calls: Counts| {
            let (here, calls) = (here.at_best(), calls.at_worst());
            self.resembles(here, calls) >= P.decision && !here.against(calls, signal).is_worse(P.hint / 2.0)
        };
        let region = receivers.iter().filter(|other| other.region == to.region).map(|other| paths[other].run.calls);
        let region = region.filter(|calls| here.mostly_fail() || calls.level(Signal::Errors) < P.total_failure);
        (is_bad(own) || (self.resembles(here, own) > -P.hint && is_bad(region.sum())))
            && !(signal == Signal::Errors && spares_a_caller(&self.origins(paths), &paths[to]))
    }

    /// The strength with which `calls` are like those `here`, rather than as usual.
    pub(super) fn resembles(&self, here: Counts, calls: Counts) -> f64 {
        let Comparison { signal, reference, .. } = self.symptom.comparison;
        let bad = (here + self.symptom.calls.scaled(1.0 / self.symptom.seconds as f64)).level(signal);
        calls.favors(signal, reference, bad)
    }

    /// Whether a sampled path seems to do better than the origins, although its calls are too few to tell.
    pub(in crate::estimate) fn has_lead(&self, paths: &PathMap, now: Duration) -> bool {
        let origins = self.origins(paths);
        self.sampled.keys().any(|to| lead(&origins, &paths[to], self.signal(), now) >= P.hint / 2.0)
    }

    /// Whether the origin `to` has lacked the others' errors since the trial began. One step is too short to show that.
    pub(in crate::estimate) fn is_spared(&self, to: &Locality, paths: &PathMap) -> bool {
        let calls = |to: &Locality| paths[to].history.since(self.trial_began);
        let others: Counts = self.origins.keys().filter(|it| *it != to).map(calls).sum();
        self.signal() == Signal::Errors
            && self.symptom.shows_up_to(WORST_GAP, calls(to)) < 0.0
            && others.at_best().against(calls(to).at_worst(), Signal::Errors).is_worse(P.decision)
    }

    /// Caps a receiver that is as bad as the origins.
    pub(super) fn add(&mut self, to: &Locality, waits: bool, field: &Field<'_>) {
        let since = field.paths[to].suspect.map_or(field.scope.now, |suspect| suspect.since);
        if self.share_before(to) > 0.0 {
            self.origins.insert(to.clone(), since);
        } else {
            let tried = waits.then_some(field.scope.now);
            self.sampled.insert(to.clone(), Sampled { since, share: 0.0, on_trial: false, tried });
        }
    }

    /// Lifts the cap of a path that now does better than the origins. Returns whether anything has changed.
    pub(super) fn compare_capped(&mut self, here: Counts, field: &mut Field<'_>) -> bool {
        let (now, signal) = (field.scope.now, self.signal());
        let lead = |to: &Locality| {
            let others = Vec::from_iter(self.origins.keys().filter(|it| *it != to).map(|it| &*field.paths[it]));
            lead(&others, &field.paths[to], signal, now)
        };
        let origins = self.origins.keys().filter(|to| field.paths[*to].cap().is_none() && lead(to) >= 2.0 * P.decision);
        let wait = if here.mostly_fail() { LASTING } else { P.window };
        let samples = self.sampled.iter().filter(|(_, it)| !it.on_trial && it.tried.is_none_or(|at| now >= at + wait));
        // Reports catch few of a sample's slow calls, and another trial in the region costs little.
        let is_cheap = |to: &Locality| signal == Signal::Latency && field.scope.is_in_region(to);
        let samples = samples.filter(|(to, _)| lead(to) >= if is_cheap(to) { P.verdict / 2.0 } else { P.decision });
        let better = Vec::from_iter(origins.chain(samples.map(|(to, _)| to)).cloned());
        let on_trial = self.sampled.iter().filter(|(_, it)| it.on_trial);
        let decided =
            Vec::from_iter(on_trial.filter_map(|(to, _)| Some((to.clone(), self.may_return(to, here, field)?))));
        let involved = self.origins.len() + self.sampled.len();
        for to in &better {
            self.follow_shared(&field.paths[to]);
            match self.sampled.get_mut(to).filter(|_| field.paths[to].cap().is_some()) {
                Some(sampled) => sampled.on_trial = true,
                None => drop((self.origins.remove(to), self.sampled.remove(to))),
            }
        }
        for (to, may_return) in &decided {
            self.sampled.get_mut(to).into_iter().for_each(|sampled| sampled.on_trial = false);
            if let Some(path) = field.paths.get_mut(to).filter(|_| *may_return) {
                // Without its limit, it might get all the calls that other paths have lost.
                let room = field.scope.room(to, 1.0).map(|room| path.share + room / field.rate);
                match path.avoided.as_mut().zip(room).filter(|(_, room)| *room < 1.0) {
                    Some((avoided, room)) => {
                        avoided.hold(room);
                        avoided.due = now;
                    }
                    None => path.release(now),
                }
                self.sampled.remove(to);
            }
        }
        let has_changed = !better.is_empty() || !decided.is_empty();
        if self.origins.len() + self.sampled.len() < involved {
            self.begin_trial(field);
        } else if has_changed {
            self.resample(field);
        }
        has_changed
    }

    /// Whether the avoided path to `to` does at least as well as the origins do `here`, once its trial shows that.
    fn may_return(&self, to: &Locality, here: Counts, field: &Field<'_>) -> Option<bool> {
        let path = &*field.paths[to];
        let (own, now) = (path.run.calls, field.scope.now);
        let (signal, usual, left_at) = path
            .fault()
            .filter(|(signal, ..)| *signal == Signal::Errors || self.signal() == *signal)
            .unwrap_or((Signal::Errors, here.level(Signal::Errors), 0.0));
        let level = here.level(signal);
        let worse = match signal {
            Signal::Errors => (2.0 * level / (1.0 + level)).max(level + 0.05),
            Signal::Latency => P.latency_ratio * level,
        };
        let strength = own.at_worst().favors(signal, level, worse.max(usual + 0.7 * (left_at - usual)));
        let is_better = here.at_best().against(own.at_worst(), signal).is_worse(P.verdict);
        let still = if signal == Signal::Errors { left_at.min(usual + WORST_GAP) } else { left_at };
        let is_healed = left_at == 0.0 || own.favors(signal, usual, still) <= -P.verdict;
        let spares = own.level(Signal::Errors) < 0.5 && is_paying(&self.origins(field.paths), &[path]);
        if !self.is_tied() && own.mostly_fail() {
            return Some(false);
        }
        if is_better || spares || strength <= -P.decision {
            return (is_healed || self.has_lasted(now)).then_some(true);
        }
        // A tie goes to the plan without faults.
        let is_tie = self.resembles(here, own) >= P.decision && !here.against(own, signal).is_worse(P.hint / 2.0);
        let is_pointless = is_tie && (path.share_without_limits == 0.0 || here.fails_altogether());
        let is_worse = strength >= P.decision || own.at_best().against(here, signal).is_worse(P.hint);
        (is_pointless || is_worse || now >= path.run.since + P.window).then_some(false)
    }
}
