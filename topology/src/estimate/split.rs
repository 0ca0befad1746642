//! A split: sends a part of a suspect path's calls elsewhere, and compares the two sides in the same seconds.
//!
//! Clients pick a locality at random, so both sides get the same mix of callers, methods and shared faults. A split starts
//! small, and grows to half when the sides seem to differ. It only caps shares: the planner sends the rest to the next
//! tier, and if that is just as bad, it is capped too.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counts::{Comparison, Counts, Signal};
use super::history::Symptom;
use super::parameters::{P, REPORTED};
use super::path::{MISSING, Path};
use super::stored::pairs;
use crate::flat_map::FlatMap;
use crate::names::Locality;

pub(super) type PathMap = FlatMap<Locality, Box<Path>>;

/// A running split.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Split {
    /// What started it, at the worst that was seen.
    pub(super) symptom: Symptom,
    /// The suspect side, and since when each of its paths has been suspect.
    #[serde(with = "pairs")]
    pub(super) capped: FlatMap<Locality, Duration>,
    /// Whether all callers have the symptom, if that is known.
    pub(super) for_all: Option<bool>,
    /// The seconds' worth of the source's calls that it has moved, up to `advanced`.
    pub(super) cost: f64,
    /// Once it has grown: the strength of the difference while it was small.
    pub(super) grown: Option<f64>,
    #[serde(with = "pairs")]
    shares_before: FlatMap<Locality, f64>,
    /// The fraction of the suspect side's calls that it moves while it is small.
    small: f64,
    /// The calls in progress at its start: on the suspect side, and in all once every caller has reported.
    open_before: (f64, Option<f64>),
    /// The strength that it needs for a verdict.
    verdict: f64,
    started: Duration,
    advanced: Duration,
    /// When its caps last changed.
    changed: Duration,
}

/// How a split ends.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Finding {
    /// The suspect side is worse.
    Worse(Comparison),
    /// The symptom is gone.
    Ended,
    /// Moving calls does not cure it.
    Fruitless,
}

/// The fraction of a path's `rate` calls per second that a first split moves, for a symptom of this `excess`. Earlier
/// fruitless splits have `spent` so much of the budget.
pub(super) fn first_size(rate: f64, excess: f64, spent: f64) -> f64 {
    let wanted = if spent < P.split_budget { P.split_sample / (rate * excess.min(1.0)) } else { 0.0 };
    wanted.clamp(P.smallest_split, P.largest_split)
}

impl Split {
    /// Starts a split of all paths with `symptom`.
    pub(super) fn start(symptom: Symptom, paths: &mut PathMap, spent: f64, verdict: f64, now: Duration) -> Self {
        let share = |path: &Path| path.covered.as_ref().map_or(path.share, |it| it.share_before.max(path.share));
        let mut split = Self {
            symptom,
            capped: FlatMap::default(),
            for_all: None,
            cost: 0.0,
            grown: None,
            shares_before: paths.iter().map(|(to, path)| (to.clone(), share(path))).collect(),
            small: first_size(symptom.rate(), symptom.comparison.excess(), spent),
            open_before: (0.0, None),
            verdict,
            started: now,
            advanced: now,
            changed: now,
        };
        let suspects = split.as_bad(symptom.calls, paths, true);
        split.add(suspects, paths, now);
        split.open_before.0 = unheld(split.suspects(paths));
        split
    }

    fn signal(&self) -> Signal {
        self.symptom.comparison.signal
    }

    /// Whether only some callers have the symptom.
    pub(super) fn is_partial(&self) -> bool {
        self.for_all == Some(false)
    }

    pub(super) fn share_before(&self, destination: &Locality) -> f64 {
        self.shares_before.get(destination).copied().unwrap_or_default()
    }

    /// The largest share of a path, if it is on the suspect side.
    pub(super) fn cap(&self, destination: &Locality) -> Option<f64> {
        let kept = 1.0 - self.grown.map_or(self.small, |_| 0.5);
        self.capped.contains_key(destination).then(|| self.share_before(destination) * kept)
    }

    /// Puts paths on the suspect side, and measures again from a small split.
    fn add(&mut self, destinations: Vec<Locality>, paths: &mut PathMap, now: Duration) {
        let since = |to: &Locality| paths[to].suspect.map_or(now, |suspect| suspect.since);
        destinations.into_iter().for_each(|to| _ = self.capped.insert(to.clone(), since(&to)));
        paths.values_mut().for_each(|path| path.callers.turnover = (0.0, 0.0));
        self.resize(None, paths, now);
    }

    fn resize(&mut self, grown: Option<f64>, paths: &mut PathMap, now: Duration) {
        (self.grown, self.changed) = (grown, now);
        paths.values_mut().filter(|path| path.avoided.is_none()).for_each(|path| path.restart(now));
    }

    fn suspects<'a>(&'a self, paths: &'a PathMap) -> impl Iterator<Item = &'a Path> {
        self.capped.keys().filter_map(|to| Some(&**paths.get(to)?))
    }

    fn others<'a>(&'a self, paths: &'a PathMap) -> impl Iterator<Item = (&'a Locality, &'a Path)> {
        let others = paths.iter().filter(|(to, path)| !self.capped.contains_key(*to) && path.avoided.is_none());
        others.map(|(to, path)| (to, &**path))
    }

    /// Evaluates the calls so far. `alternatives` are the destinations to which the planner may move calls.
    /// `overloaded` says whether load can explain the symptom.
    pub(super) fn advance(
        &mut self,
        paths: &mut PathMap,
        alternatives: &[Locality],
        overloaded: bool,
        now: Duration,
    ) -> Option<Finding> {
        let before: f64 = self.capped.keys().map(|to| self.share_before(to)).sum();
        let moved = (before - self.suspects(paths).map(|path| path.share).sum::<f64>()).max(0.0);
        self.cost += moved * now.saturating_sub(std::mem::replace(&mut self.advanced, now)).as_secs_f64();
        // A quiet source needs longer to collect a sample.
        let spent = self.cost >= (2.0 * P.split_budget).max(P.suspicion / self.symptom.rate());
        if spent || now >= self.started + P.patience || (moved == 0.0 && now >= self.changed + 2 * REPORTED) {
            return Some(Finding::Fruitless);
        }
        if !self.suspects(paths).all(|path| path.has_reported(now)) {
            return None;
        }
        if self.open_before.1.is_none() {
            // The report that raised the suspicion was probably a high one.
            let suspect = self.open_before.0.midpoint(unheld(self.suspects(paths)));
            self.open_before = (suspect, Some(unheld(paths.values().map(AsRef::as_ref))));
        }
        let (here, there) = self.sides(paths);
        self.follow_symptom(here, paths);
        let latest = self.suspects(paths).map(|path| path.callers.latest(now)).sum();
        if self.symptom.shows_in(here) <= -P.decision || self.symptom.shows_in(latest) <= -P.verdict {
            return Some(Finding::Ended);
        }
        // Overload spares no caller.
        let overloaded = overloaded && self.for_all == Some(true);
        let as_bad = self.as_bad(here, paths, false);
        let is_current = self.symptom.shows_in(latest) > 0.0;
        if self.signal() == Signal::Latency && self.piles_up(there, overloaded, paths, now) {
            return (now >= self.changed + P.persistence).then_some(Finding::Fruitless);
        }
        if as_bad.is_empty() {
            return is_current.then(|| self.compare(here, there, overloaded, paths, now)).flatten();
        }
        // Errors of a few callers are their own, unless they fail altogether or go on doing so. Errors that spread with
        // the calls are caused by them.
        let fails = |path: &Path| path.callers.runs().any(|(_, run)| run.fails_altogether());
        let is_own = self.is_partial() && !self.suspects(paths).any(|path| fails(path) || path.history.was_excused());
        let needed = if self.for_all == Some(true) { P.decision } else { P.hint };
        let follows = !overloaded && self.grown.is_some_and(|differed| differed + self.shrinkage(paths) >= needed);
        if is_own || follows || alternatives.iter().all(|to| self.capped.contains_key(to) || as_bad.contains(to)) {
            return Some(Finding::Fruitless);
        }
        // A few streams on the other side look like slow calls in every report.
        let (variance, open) = turnover(self.others(paths).map(|(_, path)| path));
        let is_shared = self.signal() == Signal::Errors || variance >= 2.0 * P.turnover * open;
        if is_current && is_shared && (here.fails_altogether() || now >= self.started + P.persistence) {
            if !here.fails_altogether() && as_bad.iter().any(|to| self.share_before(to) == 0.0) {
                // Each further tier is less likely to help, and costs more.
                self.small = P.smallest_split.max(self.small / 2.0);
            }
            self.add(as_bad, paths, now);
        }
        None
    }

    /// The report that raised the suspicion may have covered only the fault's first moments, and only some callers.
    fn follow_symptom(&mut self, here: Counts, paths: &PathMap) {
        // Calls that hang look slow before they count as failed.
        let mut symptoms = self.suspects(paths).filter_map(|path| Some(path.suspect?.symptom));
        let failing = symptoms.find(|symptom| symptom.comparison.signal == Signal::Errors);
        drop(symptoms);
        if let Some(failing) = failing.filter(|_| self.signal() == Signal::Latency) {
            (self.symptom, self.grown) = (failing, self.grown.map(|_| 0.0));
        }
        let (signal, reference) = (self.signal(), self.symptom.comparison.reference);
        if self.grown.is_none() && here.against(self.symptom.calls, signal).strength >= P.hint {
            self.symptom.calls = here.scaled(self.symptom.calls.issued / here.issued.max(1.0));
            self.symptom.comparison.level = here.level(signal);
        }
        let for_all = self.suspects(paths).filter_map(|path| path.callers.are_all_affected(signal, reference)).min();
        if self.grown.is_none() || self.for_all.is_none() || for_all == Some(false) {
            self.for_all = for_all;
        }
    }

    /// The strength with which the suspect side fails less than before the split grew.
    fn shrinkage(&self, paths: &PathMap) -> f64 {
        self.grown.map_or(0.0, |_| self.suspects(paths).map(|path| path.callers.shrinkage()).sum())
    }

    /// The paths on the other side that have the symptom too: by their own history, and after the `start` by their calls in
    /// this split. Those of one region pool their calls.
    fn as_bad(&self, here: Counts, paths: &PathMap, start: bool) -> Vec<Locality> {
        let Comparison { signal, reference, .. } = self.symptom.comparison;
        let bad = (here + self.symptom.calls.scaled(1.0 / self.symptom.seconds as f64)).level(signal);
        let good = if signal == Signal::Errors { reference } else { reference.max(bad / P.latency_ratio.powi(2)) };
        let is_bad = |calls: Counts| calls.favors(signal, good, bad) >= P.decision && calls.level(signal) >= bad / 2.0;
        let region = |of: &Locality| -> Counts {
            self.others(paths).filter(|(to, _)| to.region == of.region).map(|(_, path)| path.run.calls).sum()
        };
        let found = self.others(paths).filter(|(to, path)| {
            let suspect = path.suspect.is_some_and(|it| it.symptom.comparison.signal == signal);
            let unrefuted = path.share > 0.0 && path.run.calls.favors(signal, good, bad) > -P.hint;
            (suspect && self.share_before(to) > 0.0)
                || (!start && (is_bad(path.run.calls) || (unrefuted && is_bad(region(to)))))
        });
        found.map(|(to, _)| to.clone()).collect()
    }

    /// Compares the sides, given that the other one does not have the symptom.
    fn compare(
        &mut self,
        here: Counts,
        there: Counts,
        overloaded: bool,
        paths: &mut PathMap,
        now: Duration,
    ) -> Option<Finding> {
        let Comparison { signal, level, reference, .. } = self.symptom.comparison;
        let compared = here.at_best().against(there.at_worst(), signal);
        let (elapsed, shrinkage) = (now.saturating_sub(self.changed), self.shrinkage(paths));
        // The sides are alike if a fault of the suspect side alone would have been obvious by now.
        let expected =
            Counts::at(signal, level, here.issued).against(Counts::at(signal, reference, there.issued), signal);
        let alike = elapsed >= P.persistence && expected.strength >= P.suspicion && !compared.is_worse(0.0);
        let spreads = there.favors(signal, reference, reference + (level - reference) / 8.0);
        // Errors that shrink with their callers' load, or follow it, are a quota.
        let is_quota =
            (self.is_partial() && shrinkage >= P.decision) || (!overloaded && shrinkage.min(spreads) >= P.hint);
        let are_slow =
            self.grown.filter(|_| signal == Signal::Latency).and_then(|_| self.are_slow_calls(paths, elapsed));
        if alike || is_quota || are_slow == Some(false) || there.against(here, Signal::Errors).is_worse(P.verdict) {
            return Some(Finding::Fruitless);
        }
        // A plain fault hits all callers, is the same at any load, and leaves the other side as it was.
        let is_plain = !self.is_partial() && !overloaded && shrinkage < P.hint && spreads < 0.0;
        let is_clear = match (self.grown, signal) {
            (None, Signal::Errors) if here.fails_altogether() && !self.is_partial() => compared.is_worse(self.verdict),
            (None, Signal::Errors) if is_plain && spreads < -P.hint && compared.is_worse(self.verdict) => true,
            // The next report will decide sooner than a larger split could.
            (None, Signal::Errors) if is_plain && elapsed < P.persistence && compared.is_worse(P.decision) => {
                return None;
            }
            (None, _) => false,
            (Some(earlier), Signal::Latency) => {
                // Streams have had longer to pile up on the suspect side, so a small ratio must last.
                let doubts = 1 + u32::from(compared.level < P.latency_ratio.powi(2) * compared.reference);
                are_slow.is_some()
                    && elapsed >= doubts * P.persistence
                    && compared.is_worse(P.hint.max(self.verdict - earlier))
            }
            (Some(earlier), Signal::Errors) if is_plain => compared.is_worse(P.decision.max(self.verdict - earlier)),
            (Some(_), Signal::Errors) => {
                let doubts = 1 + u32::from(!overloaded && spreads > 0.0);
                elapsed >= doubts * P.persistence
                    && compared.is_worse(self.verdict)
                    && !(self.is_partial() && shrinkage >= P.hint)
            }
        };
        if !is_clear
            && self.grown.is_none()
            && compared.is_worse(P.hint / if elapsed < P.persistence { 1.0 } else { 2.0 })
        {
            self.resize(Some(compared.strength), paths, now);
        }
        is_clear.then_some(Finding::Worse(compared))
    }

    /// Whether calls in progress keep growing beyond chance. Streams do, wherever they are opened; slow calls reach a level.
    fn piles_up(&self, there: Counts, overloaded: bool, paths: &PathMap, now: Duration) -> bool {
        let level = there.open / now.saturating_sub(self.changed + REPORTED).as_secs_f64().max(1.0);
        let (before, all) = (self.open_before.1.unwrap_or_default(), unheld(paths.values().map(AsRef::as_ref)));
        let has_grown = |by: f64, level: f64| by > 1.0 + 3.0 * (2.0 * level).max(0.5).sqrt();
        has_grown(there.issued - there.finished, level / 2.0)
            || (!overloaded && has_grown(all - before, all.midpoint(before)))
    }

    /// Whether the suspect side's calls in progress are slow calls, once that shows. Streams stay where they were opened, so
    /// the other side always looks faster. Slow calls fall in number with the share, and vary between reports.
    fn are_slow_calls(&self, paths: &PathMap, elapsed: Duration) -> Option<bool> {
        let (variance, open) = turnover(self.suspects(paths));
        let (elsewhere, _) = turnover(self.others(paths).map(|(_, path)| path));
        let has_fallen =
            self.suspects(paths).map(|path| path.callers.mean_unheld()).sum::<f64>() <= self.open_before.0 * 2.0 / 3.0;
        if (has_fallen && elapsed < 2 * P.persistence)
            || variance - (1.0 + P.latency_ratio) * elsewhere >= P.turnover * open
        {
            return Some(true);
        }
        let is_steady = variance - elsewhere < P.turnover * open / 10.0;
        (elapsed >= P.persistence * if is_steady { 1 } else { 3 }).then_some(false)
    }

    /// The calls on the suspect side and on the other. A caller that does not follow the split is left out: it may have
    /// an old plan, or be unable to connect.
    fn sides(&self, paths: &PathMap) -> (Counts, Counts) {
        let others = || self.others(paths).map(|(_, path)| path);
        let share: f64 = others().map(|path| path.share).sum();
        let mut absent: BTreeMap<u64, Counts> = BTreeMap::new();
        self.suspects(paths)
            .flat_map(|path| path.callers.runs())
            .for_each(|(id, run)| *absent.entry(id).or_default() += run);
        others()
            .flat_map(|path| path.callers.runs())
            .filter(|(_, run)| run.issued > 0.0)
            .for_each(|(id, _)| _ = absent.remove(&id));
        absent.remove(&MISSING);
        let absent: Counts = absent.into_values().filter(|run| run.issued * share >= P.verdict).sum();
        let here: Counts = self.suspects(paths).map(|path| path.run.calls).sum();
        (here + absent.scaled(-1.0), others().map(|path| path.run.calls).sum())
    }
}

fn unheld<'a>(paths: impl Iterator<Item = &'a Path>) -> f64 {
    paths.map(|path| path.callers.unheld()).sum()
}

fn turnover<'a>(paths: impl Iterator<Item = &'a Path>) -> (f64, f64) {
    paths.fold((0.0, 0.0), |sum, path| (sum.0 + path.callers.turnover.0, sum.1 + path.callers.turnover.1))
}
