//! A split: sends a part of a suspect path's calls elsewhere, and compares the two sides in the same seconds.
//!
//! Clients pick a locality at random, so both sides get the same mix of callers, methods and shared faults. A split starts
//! small, and grows to half when the sides seem to differ. It only caps shares: the planner sends the rest to the next
//! tier, and if that is just as bad, it is capped too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::counts::{Comparison, Counts, Signal};
use super::history::Symptom;
use super::model::PathState;
use super::parameters::{P, REPORTED};
use super::path::{Path, Suspect};
use crate::names::Locality;

/// The fraction of calls that a grown split moves.
const HALF: f64 = 0.5;

/// The factor by which the number of streams varies less between two reports than that of slow calls.
const STEADIER: f64 = 10.0;

pub(super) type PathMap = BTreeMap<Locality, Box<Path>>;

/// A running split.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Split {
    /// What started it, at the worst that was seen.
    pub(super) symptom: Symptom,
    /// The suspect side.
    pub(super) capped: BTreeMap<Locality, Capped>,
    /// The callers that have the symptom, if others do not.
    pub(super) affected_alone: Option<BTreeSet<u64>>,
    /// The seconds' worth of the source's calls that it has moved, up to `advanced`.
    pub(super) cost: f64,
    /// Set once it has grown.
    pub(super) grown: Option<Grown>,
    shares_before: BTreeMap<Locality, f64>,
    /// The fraction of the suspect side's calls that it moves at first.
    small: f64,
    /// The strength that it needs to grow, and for a verdict.
    thresholds: (f64, f64),
    /// The cost at which it gives up.
    allowance: f64,
    /// The suspect side's calls in progress before it began.
    in_progress: f64,
    started: Duration,
    advanced: Duration,
    /// When its caps last changed.
    changed: Duration,
}

/// What the small split showed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Grown {
    pub(super) strength: f64,
    /// The calls of the affected callers on the suspect side.
    affected: Counts,
    /// That side's most calls in progress, and its share.
    in_progress: f64,
    share: f64,
    /// The strength with which they varied like slow calls. It is bounded, because their rise at the onset adds to it.
    varies: f64,
}

/// A path on the suspect side.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Capped {
    pub(super) share_before: f64,
    pub(super) since: Duration,
    /// Its calls that have shown the symptom.
    pub(super) calls: Counts,
}

/// How a split ends.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Finding {
    /// The suspect side is worse.
    Worse(Comparison),
    /// The symptom is gone.
    Ended,
    /// The calls in progress are streams.
    Streams,
    /// Moving calls does not cure it.
    Fruitless,
}

/// The fraction of a path's `rate` calls per second that a first split moves, for a symptom of this `excess`.
pub(super) fn first_size(rate: f64, excess: f64, spent: f64) -> f64 {
    let wanted = if spent < P.split_budget { P.split_sample / (rate * excess.min(1.0)) } else { 0.0 };
    wanted.clamp(P.smallest_split, P.largest_split)
}

impl Split {
    /// Starts a split of all suspect paths. Earlier fruitless splits have `spent` so much of the budget, and raised the
    /// strength of a `verdict`.
    pub(super) fn start(symptom: Symptom, paths: &mut PathMap, spent: f64, verdict: f64, now: Duration) -> Self {
        let rate = symptom.calls.issued.max(1.0) / symptom.seconds as f64;
        let share = |path: &Path| path.covered.as_ref().map_or(path.share, |it| it.share_before.max(path.share));
        let mut split = Self {
            symptom,
            capped: BTreeMap::new(),
            affected_alone: None,
            cost: 0.0,
            grown: None,
            shares_before: paths.iter().map(|(to, path)| (to.clone(), share(path))).collect(),
            small: first_size(rate, symptom.comparison.excess(), spent),
            thresholds: (if spent < P.split_budget { P.hint } else { verdict }, verdict),
            // A quiet source needs longer to collect a sample.
            allowance: (2.0 * P.split_budget).max(P.suspicion / rate),
            in_progress: 0.0,
            started: now,
            advanced: now,
            changed: now,
        };
        paths.values_mut().for_each(|path| _ = path.covered.take_if(|it| it.state == PathState::Suspect));
        let suspects = split.other_suspects(paths);
        split.add(suspects, paths, now);
        split.in_progress = split.load(paths).0;
        split
    }

    fn signal(&self) -> Signal {
        self.symptom.comparison.signal
    }

    /// The largest share of a path on the suspect side.
    pub(super) fn cap(&self, capped: &Capped) -> f64 {
        capped.share_before * (1.0 - if self.grown.is_some() { HALF } else { self.small })
    }

    /// Puts paths on the suspect side, and measures again from a small split.
    fn add(&mut self, destinations: Vec<Locality>, paths: &mut PathMap, now: Duration) {
        for to in destinations {
            let (path, share_before) = (&paths[&to], self.shares_before.get(&to).copied().unwrap_or_default());
            let (calls, since) = path.suspect.map_or((path.run.calls, now), |it| (it.symptom.calls, it.since));
            self.capped.insert(to, Capped { share_before, since, calls });
        }
        self.grown = None;
        self.change(paths, now);
    }

    fn change(&mut self, paths: &mut PathMap, now: Duration) {
        self.changed = now;
        paths.values_mut().filter(|path| path.avoided.is_none()).for_each(|path| path.restart(now));
    }

    fn suspects<'a>(&'a self, paths: &'a PathMap) -> impl Iterator<Item = (&'a Capped, &'a Path)> {
        self.capped.iter().filter_map(|(to, capped)| Some((capped, &**paths.get(to)?)))
    }

    fn others<'a>(&'a self, paths: &'a PathMap) -> impl Iterator<Item = (&'a Locality, &'a Path)> {
        let others = paths.iter().filter(|(to, path)| !self.capped.contains_key(*to) && path.avoided.is_none());
        others.map(|(to, path)| (to, &**path))
    }

    fn was_used(&self, destination: &Locality) -> bool {
        self.shares_before.get(destination).is_some_and(|share| *share > 0.0)
    }

    /// The paths that were in use before, and have the same symptom.
    fn other_suspects(&self, paths: &PathMap) -> Vec<Locality> {
        let same = |suspect: Suspect| suspect.symptom.comparison.signal == self.signal();
        let found = self.others(paths).filter(|(to, path)| self.was_used(to) && path.suspect.is_some_and(same));
        found.map(|(to, _)| to.clone()).collect()
    }

    /// Evaluates the calls so far. `alternatives` are the destinations to which the planner may move calls.
    /// `overloaded` says whether load can explain the symptom.
    pub(super) fn advance(
        &mut self,
        paths: &mut PathMap,
        alternatives: &[Locality],
        overloaded: impl Fn() -> bool,
        now: Duration,
    ) -> Option<Finding> {
        let moved: f64 = self.suspects(paths).map(|(capped, path)| (capped.share_before - path.share).max(0.0)).sum();
        self.cost += moved * now.saturating_sub(std::mem::replace(&mut self.advanced, now)).as_secs_f64();
        let elapsed = now.saturating_sub(self.changed);
        if self.cost >= self.allowance || now >= self.started + P.patience || (moved == 0.0 && elapsed >= 2 * REPORTED)
        {
            return Some(Finding::Fruitless);
        }
        if !self.suspects(paths).all(|(_, path)| path.has_reported(now)) {
            return None;
        }
        let run: Counts = self.suspects(paths).map(|(_, path)| path.run.calls).sum();
        self.follow_symptom(run, paths);
        let latest = self
            .suspects(paths)
            .map(|(_, path)| path.history.since(self.changed.max(now.saturating_sub(REPORTED))))
            .sum();
        let other: Counts = self.others(paths).map(|(_, path)| path.run.calls).sum();
        if other.against(run, Signal::Errors).is_worse(P.decision)
            && (self.signal() == Signal::Latency || self.symptom.shows_in(run) < 0.0)
        {
            // The moved calls fail more than those that stay.
            return Some(Finding::Fruitless);
        }
        let is_gone = |calls| self.symptom.shows_in(calls) <= -P.decision;
        if is_gone(run) || (elapsed >= P.persistence && is_gone(latest)) {
            return Some(Finding::Ended);
        }
        if self.grown.is_some() && self.shrinkage(run) >= P.hint && self.spreads(paths) && !overloaded() {
            // The errors follow the calls.
            return Some(Finding::Fruitless);
        }
        let (mut as_bad, suspects) = (self.as_bad(run, paths), self.other_suspects(paths));
        if as_bad.is_empty() && suspects.is_empty() {
            return self.compare(run, paths, now);
        }
        as_bad.extend(suspects);
        // A quota lets some calls through, and more of them wherever it has not been used yet.
        let quota = self.affected_alone.is_some()
            && (self.grown.is_some() || self.affected(paths).level(Signal::Errors) < P.total_failure);
        if quota || alternatives.iter().all(|to| self.capped.contains_key(to) || as_bad.contains(to)) {
            return Some(Finding::Fruitless);
        }
        if now >= self.started + P.persistence && self.symptom.shows_in(latest) > 0.0 {
            // Each further tier is less likely to help, and costs more.
            self.small = if as_bad.iter().all(|to| self.was_used(to)) {
                self.small
            } else {
                P.smallest_split.max(self.small / 2.0)
            };
            self.add(as_bad, paths, now);
        }
        None
    }

    /// The report that raised the suspicion may have covered only the fault's first moments, and only some callers.
    fn follow_symptom(&mut self, run: Counts, paths: &PathMap) {
        // Calls that hang look slow before they count as failed.
        let failing = self
            .suspects(paths)
            .filter_map(|(_, path)| path.suspect)
            .find(|it| it.symptom.comparison.signal == Signal::Errors);
        if let Some(failing) = failing.filter(|_| self.signal() == Signal::Latency) {
            self.symptom = failing.symptom;
            self.grown.iter_mut().for_each(|grown| grown.strength = 0.0);
        }
        let signal = self.signal();
        if (signal == Signal::Errors || self.grown.is_none())
            && run.against(self.symptom.calls, signal).strength >= P.hint
        {
            (self.symptom.calls, self.symptom.comparison.level) = (run, run.level(signal));
        }
        let alone = self.suspects(paths).find_map(|(_, path)| path.callers.affected_alone(self.signal()));
        self.affected_alone = if self.grown.is_some() { self.affected_alone.take() } else { alone };
    }

    /// The strength with which the suspect side's `run` fails less than it did with its whole share.
    fn shrinkage(&self, run: Counts) -> f64 {
        self.symptom.calls.against(run, Signal::Errors).strength
    }

    /// Whether the other side has a fair part of the errors too.
    fn spreads(&self, paths: &PathMap) -> bool {
        let other: Counts = self.others(paths).map(|(_, path)| path.run.calls).sum();
        let Comparison { signal, reference, .. } = self.symptom.comparison;
        signal == Signal::Errors
            && other.favors(signal, reference, reference + self.symptom.comparison.excess() / 4.0) >= P.hint
    }

    /// The calls on the suspect side of the callers that alone have the symptom.
    fn affected(&self, paths: &PathMap) -> Counts {
        let runs = self.suspects(paths).flat_map(|(_, path)| path.callers.runs());
        runs.filter(|(id, _)| self.affected_alone.as_ref().is_some_and(|ids| ids.contains(id))).map(|it| it.1).sum()
    }

    /// The paths on the other side that have the symptom too. Those of one region pool their calls.
    fn as_bad(&self, run: Counts, paths: &PathMap) -> Vec<Locality> {
        let (signal, Comparison { reference, .. }) = (self.signal(), self.symptom.comparison);
        let bad = (run + self.symptom.calls.scaled(1.0 / self.symptom.seconds as f64)).level(signal);
        let good = if signal == Signal::Errors { reference } else { reference.max(bad / P.latency_ratio.powi(2)) };
        let is_bad = |calls: Counts| calls.favors(signal, good, bad) >= P.decision && calls.level(signal) >= bad / 2.0;
        let region = |of: &Locality| -> Counts {
            self.others(paths).filter(|(to, _)| to.region == of.region).map(|(_, path)| path.run.calls).sum()
        };
        let found = self.others(paths).filter(|(to, path)| {
            let unrefuted = path.share > 0.0 && path.run.calls.favors(signal, good, bad) > -P.hint;
            is_bad(path.run.calls) || (unrefuted && is_bad(region(to)))
        });
        found.map(|(to, _)| to.clone()).collect()
    }

    /// Compares the sides, given that the other one does not have the symptom.
    fn compare(&mut self, run: Counts, paths: &mut PathMap, now: Duration) -> Option<Finding> {
        let (signal, (hint, verdict)) = (self.signal(), self.thresholds);
        let (suspect, other) = self.sides(paths);
        let compared = suspect.at_best().against(other.at_worst(), signal);
        let elapsed = now.saturating_sub(self.changed);
        let lasted = elapsed >= P.persistence;
        if signal == Signal::Latency && self.suspects(paths).any(|(_, path)| is_draining(path)) {
            self.grown.iter_mut().for_each(|grown| grown.in_progress = 0.0);
            self.change(paths, now);
            return None;
        }
        // Chance contributes up to 1 to each stage.
        let needed = |grown: Grown| (verdict + 1.0 - grown.strength).max(verdict / 2.0);
        let is_clear = match (self.grown, signal) {
            (None, Signal::Errors) => {
                compared.level >= P.total_failure && self.affected_alone.is_none() && compared.is_worse(verdict)
            }
            (None, Signal::Latency) => false,
            (Some(grown), Signal::Errors) => {
                if grown.affected.against(self.affected(paths), signal).strength >= P.decision {
                    // The errors shrink with their callers' load.
                    return Some(Finding::Fruitless);
                }
                // One more report suffices only for a plain fault of one path.
                let is_plain = self.affected_alone.is_none() && self.shrinkage(run) < P.hint && self.capped.len() == 1;
                let doubts =
                    if self.spreads(paths) || self.shrinkage(run) >= P.decision { 2 } else { u32::from(!is_plain) };
                elapsed >= P.persistence * doubts && compared.is_worse(needed(grown))
            }
            (Some(grown), Signal::Latency) => {
                let turns_over = self.turns_over(suspect, paths, elapsed);
                // Streams also pile up on the new side.
                if turns_over <= -P.verdict || other.at_worst().against(other, Signal::Errors).is_worse(P.hint) {
                    return Some(Finding::Streams);
                }
                lasted && turns_over >= P.decision && compared.is_worse(needed(grown))
            }
        };
        if is_clear {
            for (to, capped) in &mut self.capped {
                let own = paths.get(to).map(|path| path.run.calls).unwrap_or_default();
                capped.calls = own + capped.calls.scaled(f64::from(own.issued < P.suspicion));
            }
            return Some(Finding::Worse(compared));
        }
        if self.grown.is_none() && compared.is_worse(if lasted { hint / 2.0 } else { hint }) {
            let (strength, affected, (in_progress, share)) =
                (compared.strength, self.affected(paths), self.load(paths));
            let varies = self.turns_over(suspect, paths, elapsed).clamp(0.0, P.hint);
            let in_progress = in_progress.max(self.in_progress);
            self.grown = Some(Grown { strength, affected, in_progress, share, varies });
            self.change(paths, now);
            return None;
        }
        // The sides are alike if a fault of the suspect side alone would have been obvious by now.
        let Comparison { level, reference, .. } = self.symptom.comparison;
        let expected =
            Counts::at(signal, level, run.issued).against(Counts::at(signal, reference, other.issued), signal);
        (lasted && expected.strength >= P.suspicion && !compared.is_worse(0.0)).then_some(Finding::Fruitless)
    }

    /// The suspect side's calls in progress, and its share.
    fn load(&self, paths: &PathMap) -> (f64, f64) {
        self.suspects(paths).fold((0.0, 0.0), |sum, (_, path)| (sum.0 + path.callers.in_progress(), sum.1 + path.share))
    }

    /// The strength with which the `suspect` side's calls in progress are slow calls rather than streams. Streams stay where
    /// they were opened, so a new side always looks faster. Slow calls fall in number as soon as the share does. They also
    /// vary between reports like a Poisson count.
    fn turns_over(&self, suspect: Counts, paths: &PathMap, elapsed: Duration) -> f64 {
        let here: f64 = self.suspects(paths).map(|(_, path)| path.callers.turnover()).sum();
        let there: f64 = self.others(paths).map(|(_, path)| path.callers.turnover()).sum();
        let variance = (here - P.latency_ratio * there).max(0.0) / suspect.of(Signal::Latency).0.max(1.0);
        let varies = (elapsed.as_secs_f64() - 1.0) * (variance * (STEADIER - 1.0) - STEADIER.ln()) / 2.0;
        let Some(grown) = self.grown else { return varies };
        let first: f64 = self.suspects(paths).filter_map(|(_, path)| path.run.in_progress).sum();
        let unheld = suspect.level(Signal::Latency) / suspect.duration();
        let expected = grown.in_progress * unheld * (1.0 - self.load(paths).1 / grown.share);
        let has_fallen = grown.in_progress - first > (expected / 2.0).max(2.0 * grown.in_progress.sqrt());
        if has_fallen { f64::INFINITY } else { varies + grown.varies }
    }

    /// The calls on the suspect side and on the other.
    fn sides(&self, paths: &PathMap) -> (Counts, Counts) {
        let mut by_caller: BTreeMap<u64, (Counts, f64)> = BTreeMap::new();
        for (id, calls) in self.suspects(paths).flat_map(|(_, path)| path.callers.runs()) {
            by_caller.entry(id).or_default().0 += calls;
        }
        for (id, calls) in self.others(paths).flat_map(|(_, path)| path.callers.runs()) {
            by_caller.entry(id).or_default().1 += calls.issued;
        }
        // A caller that has not reached the other side, such as a job that has just started, is not in the experiment.
        let share: f64 = self.others(paths).map(|(_, path)| path.share).sum();
        let absent = by_caller
            .iter()
            .filter(|(id, (here, there))| **id != u64::MAX && *there == 0.0 && here.issued * share >= P.decision);
        let absent: Counts = absent.map(|(_, (here, _))| *here).sum();
        let suspect = self.suspects(paths).map(|(_, path)| path.run.calls).sum::<Counts>();
        (suspect + absent.scaled(-1.0), self.others(paths).map(|(_, path)| path.run.calls).sum())
    }
}

/// Whether calls in progress have fallen beyond chance during the run: a queue or a batch of streams is running out.
fn is_draining(path: &Path) -> bool {
    path.run.in_progress.is_some_and(|first| first - path.callers.in_progress() > 3.0 * first.sqrt())
}
