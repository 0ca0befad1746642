//! A trial: moves a part of a suspect path's calls, to find out whether they do better elsewhere.
//!
//! The trial only caps shares. The planner sends the rest to the next tier; if that is just as bad, it is capped too.

use std::collections::BTreeMap;
use std::time::Duration;

use super::history::Suspicion;
use super::path::Path;
use super::reach::REPORTED;
use super::tally::{Comparison, Signal, Tally};
use crate::names::Locality;

/// The strength with which other paths must be better.
const BETTER: f64 = 7.0;
/// The strength with which they must be worse than usual, to look further.
const AS_BAD: f64 = 5.0;
/// From this error ratio on, nearly all calls are moved.
pub(super) const SEVERE: f64 = 0.8;
/// The calls per second that then stay, to see whether the path recovers.
const WITNESSES: f64 = 5.0;
/// A trial is sized to collect its sample in this many seconds.
const SECONDS: f64 = 4.0;
/// A stage ends after this long, whatever it has collected.
const LONGEST: Duration = Duration::from_secs(30);
/// Own zone, the zone in other clusters, the region, the failover targets.
const STAGES: u32 = 4;

/// A running trial.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Trial {
    /// What started it.
    pub(super) found: Suspicion,
    /// The paths that are capped.
    pub(super) capped: BTreeMap<Locality, Capped>,
    /// The source's calls on all paths before the trial.
    before: Tally,
    shares_before: BTreeMap<Locality, f64>,
    /// The first path's calls per second.
    rate: f64,
    /// The fraction of its calls that are moved.
    moved: f64,
    /// Whether the same fault was tried before, in vain.
    repeated: bool,
    stage: u32,
    stage_since: Duration,
    /// Whether reports cover this stage alone.
    settled: bool,
}

/// A path in a trial.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Capped {
    pub(super) cap: f64,
    /// Its calls that put it into the trial.
    pub(super) bad: Tally,
    pub(super) share_before: f64,
    pub(super) since: Duration,
}

/// Where a trial stands.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Verdict {
    Open,
    /// Calls do better elsewhere: these are those calls.
    Won(Tally),
    Lost,
}

impl Trial {
    /// Starts a trial of the path to `destination`.
    pub(super) fn start(
        destination: &Locality,
        found: Suspicion,
        paths: &mut BTreeMap<Locality, Path>,
        repeated: bool,
        now: Duration,
    ) -> Self {
        let onset = now.saturating_sub(Duration::from_secs(found.seconds as u64 - 1));
        let mut before = found.bad;
        paths.iter().filter(|(to, _)| *to != destination).for_each(|(_, path)| before += &path.history.since(onset));
        let shares_before: BTreeMap<_, _> = paths.iter().map(|(to, path)| (to.clone(), path.share)).collect();
        let share = shares_before.get(destination).copied().unwrap_or_default();
        let capped = Capped { cap: share, bad: found.bad, share_before: share, since: now };
        let mut trial = Self {
            rate: (found.bad.total().issued / found.seconds as f64).max(0.1),
            found,
            capped: [(destination.clone(), capped)].into(),
            before,
            shares_before,
            moved: 0.0,
            repeated,
            stage: 1,
            stage_since: now,
            settled: false,
        };
        trial.resize();
        paths.values_mut().filter(|path| path.avoided.is_none()).for_each(|path| path.run = Tally::default());
        trial
    }

    pub(super) fn signal(&self) -> Signal {
        self.found.comparison.signal
    }

    /// The number of calls that usually tells the two levels apart.
    fn sample(&self) -> f64 {
        12.0 / self.found.comparison.excess().min(1.0)
    }

    /// Sizes the first stage.
    fn resize(&mut self) {
        let Comparison { signal, level, .. } = self.found.comparison;
        self.moved = match signal {
            Signal::Errors if level >= SEVERE && !self.repeated => 1.0 - (WITNESSES / self.rate).clamp(0.01, 0.2),
            Signal::Errors => (self.sample() / (self.rate * SECONDS)).clamp(0.02, 0.5),
            // The fall of the calls in progress must stand out from their noise.
            Signal::Latency => (3.0 / (self.rate * level).sqrt()).clamp(0.3, 0.9),
        };
        self.capped.values_mut().for_each(|capped| capped.cap = capped.share_before * (1.0 - self.moved));
    }

    /// Judges the calls so far. `has_room` says whether a destination that is not yet in the trial could take calls.
    pub(super) fn advance(
        &mut self,
        paths: &mut BTreeMap<Locality, Path>,
        has_room: impl Fn(&dyn Fn(&Locality) -> bool) -> bool,
        now: Duration,
    ) -> Verdict {
        let elapsed = now.saturating_sub(self.stage_since);
        if self.signal() == Signal::Latency && !self.settled {
            // The first reports include connection set-up, and the time before the shift.
            self.settled = elapsed >= REPORTED;
            paths.values_mut().filter(|path| path.avoided.is_none()).for_each(|path| path.run = Tally::default());
            return Verdict::Open;
        }
        self.follow_worsening(paths);
        let receivers = paths.iter().filter(|(to, path)| {
            !self.capped.contains_key(*to) && path.avoided.is_none() && path.run.total().issued > 0.0
        });
        let (bad, good): (Vec<_>, Vec<_>) = receivers.partition(|(_, path)| self.is_as_bad(&path.run));
        let elsewhere: Tally = good.iter().map(|(_, path)| &path.run).sum();
        let bad: Vec<Locality> = bad.into_iter().map(|(to, _)| to.clone()).collect();
        if self.is_better(&elsewhere, paths) {
            bad.iter().for_each(|to| self.cap(to, &paths[to], now));
            return Verdict::Won(elsewhere);
        }
        if !bad.is_empty() {
            if self.stage == STAGES || !has_room(&|to| !self.capped.contains_key(to) && !bad.contains(to)) {
                return Verdict::Lost;
            }
            bad.iter().for_each(|to| self.cap(to, &paths[to], now));
            self.stage += u32::from(good.is_empty());
            (self.stage_since, self.settled) = (now, false);
            return Verdict::Open;
        }
        let obeyed = self.capped.iter().any(|(to, capped)| {
            paths.get(to).is_some_and(|path| path.share < capped.share_before * (1.0 - self.moved / 10.0))
        });
        let enough = match self.signal() {
            Signal::Errors => elsewhere.total().finished >= 4.0 * self.sample() && elapsed >= 4 * REPORTED,
            Signal::Latency => elapsed >= 6 * REPORTED,
        };
        if enough || elapsed >= LONGEST || (!obeyed && elapsed >= REPORTED) { Verdict::Lost } else { Verdict::Open }
    }

    /// The report that raised the suspicion may have covered only the fault's first moments.
    fn follow_worsening(&mut self, paths: &BTreeMap<Locality, Path>) {
        if self.stage > 1 || self.signal() == Signal::Errors && self.found.comparison.level >= SEVERE {
            return;
        }
        let Some((to, capped)) = self.capped.iter_mut().next() else { return };
        let Some(run) = paths.get(to).map(|path| path.run) else { return };
        let comparison = run.against(&self.found.good, Signal::Errors);
        if comparison.level >= SEVERE && comparison.is_worse(2.0 * BETTER) {
            capped.bad = run;
            self.found = Suspicion { bad: run, comparison, ..self.found.clone() };
            self.resize();
        }
    }

    /// Caps a path that received trial calls at little more than it had before.
    fn cap(&mut self, destination: &Locality, path: &Path, now: Duration) {
        let share_before = self.shares_before.get(destination).copied().unwrap_or_default();
        let gained = (path.share - share_before).max(0.0);
        let cap = share_before * (1.0 - self.moved) + gained * (1.0 - self.moved).min(0.3);
        self.capped.insert(destination.clone(), Capped { cap, bad: path.run, share_before, since: now });
    }

    /// Whether `calls` are closer to the suspect's than to the usual ones. Moving slow calls must not make them fail.
    fn is_as_bad(&self, calls: &Tally) -> bool {
        let compared = calls.against(&self.found.good, self.signal());
        let halfway = compared.is_worse(AS_BAD) && compared.excess() >= self.found.comparison.excess() / 2.0;
        match self.signal() {
            Signal::Errors => halfway && compared.calls >= self.sample() / 2.0,
            Signal::Latency => halfway || calls.against(&self.found.bad, Signal::Errors).is_worse(AS_BAD),
        }
    }

    fn is_better(&self, elsewhere: &Tally, paths: &BTreeMap<Locality, Path>) -> bool {
        let compared = self.found.bad.against(elsewhere, self.signal());
        if !compared.is_worse(BETTER) || compared.excess() < self.found.comparison.excess() / 2.0 {
            return false;
        }
        if self.signal() == Signal::Errors {
            return true;
        }
        // Long streams stay behind, so any new path looks fast. Only a real gain reduces the source's total.
        let now: Tally = paths.values().filter(|path| path.avoided.is_none()).map(|path| &path.run).sum();
        let gain = self.before.against(&now, Signal::Latency);
        let share = self.found.bad.total().issued / self.before.total().issued;
        gain.strength >= AS_BAD && gain.excess() >= self.found.comparison.excess() * share * self.moved / 2.0
    }
}
