//! A trial: moves a part of a suspect path's calls, to find out whether they do better elsewhere.
//!
//! The trial only caps shares. The planner sends the rest to the next tier; if that is just as bad, it is capped too.

use std::collections::BTreeMap;
use std::time::Duration;

use super::history::{CLEARLY, PERSISTENT, Suspicion};
use super::path::Path;
use super::reach::REPORTED;
use super::tally::{Comparison, Signal, Tally, sequential};
use crate::names::Locality;

/// The strength with which other paths must be worse than usual, to look further.
const AS_BAD: f64 = 5.0;
/// Reports catch fewer calls in progress than this by chance, on a fast path too.
const FEWEST_IN_PROGRESS: f64 = 6.0;
/// From this error ratio on, nearly all calls are moved.
pub(super) const SEVERE: f64 = 0.8;
/// The calls per second that then stay, to see whether the path recovers.
const WITNESSES: f64 = 5.0;
/// A trial is sized to collect its sample in this many seconds.
const SECONDS: f64 = 4.0;
/// A trial ends when it has moved this many seconds' worth of the source's calls, or at least [`LEAST_CALLS`].
const COSTLIEST: f64 = 12.0;
const LEAST_CALLS: f64 = 25.0;
/// The fewest moved calls of a conclusive trial.
const CONCLUSIVE: f64 = 200.0;
/// It ends after this long, whatever it has collected.
const LONGEST: Duration = Duration::from_secs(60);
/// Own zone, the zone in other clusters, the region, the failover targets.
const STAGES: u32 = 4;

/// A running trial.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Trial {
    /// What started it.
    pub(super) found: Suspicion,
    /// The paths that are capped.
    pub(super) capped: BTreeMap<Locality, Capped>,
    /// The path whose suspicion started it.
    first: Locality,
    /// The calls of the last `seconds` before the trial: on all paths, and on the first.
    before: Tally,
    slowest: Tally,
    seconds: usize,
    shares_before: BTreeMap<Locality, f64>,
    /// The first path's calls per second.
    rate: f64,
    /// The fraction of its calls that are moved.
    moved: f64,
    /// Whether the same fault was tried before, in vain.
    repeated: bool,
    /// The seconds' worth of the source's calls that it has moved, up to `advanced`.
    pub(super) cost: f64,
    advanced: Duration,
    pub(super) started: Duration,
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
        paths: &mut BTreeMap<Locality, Box<Path>>,
        repeated: bool,
        now: Duration,
    ) -> Self {
        // The first slow second is only partly slow. Leave it out unless its calls are needed as a sample.
        let last = |seconds| paths.get(destination).map(|path| path.history.last(seconds)).unwrap_or_default();
        let seconds = if last(PERSISTENT - 1).total().open >= 15.0 { PERSISTENT - 1 } else { PERSISTENT };
        let slowest = last(seconds);
        let others = paths.iter().filter(|(to, _)| *to != destination);
        let mut before = slowest;
        others.for_each(|(_, path)| {
            before += &path.history.since(now.saturating_sub(Duration::from_secs(seconds as u64 - 1)))
        });
        let shares_before: BTreeMap<_, _> = paths.iter().map(|(to, path)| (to.clone(), path.share)).collect();
        let share = shares_before.get(destination).copied().unwrap_or_default();
        let capped = Capped { cap: share, bad: found.bad, share_before: share, since: now };
        let mut trial = Self {
            rate: (found.bad.total().issued / found.seconds as f64).max(0.1),
            found,
            capped: [(destination.clone(), capped)].into(),
            first: destination.clone(),
            before,
            slowest,
            seconds,
            shares_before,
            moved: 0.0,
            repeated,
            cost: 0.0,
            advanced: now,
            started: now,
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

    /// Whether it has moved so many calls that chance cannot explain its verdict.
    pub(super) fn is_conclusive(&self) -> bool {
        self.cost * self.rate >= (4.0 * self.sample()).max(CONCLUSIVE)
    }

    /// The fault, as far as it is known by now. The report that raised the suspicion may have covered only its first moments.
    pub(super) fn fault(&self, paths: &BTreeMap<Locality, Box<Path>>) -> Comparison {
        let (found, mut all) = (self.found.comparison, self.found.bad);
        paths.get(&self.first).filter(|_| found.signal == Signal::Errors).into_iter().for_each(|path| all += &path.run);
        Comparison { level: found.level.max(all.against(&self.found.good, found.signal).level), ..found }
    }

    /// Sizes the first stage.
    fn resize(&mut self) {
        let Comparison { signal, level, .. } = self.found.comparison;
        self.moved = match signal {
            Signal::Errors => {
                let for_sample = (self.sample() / (self.rate * SECONDS)).clamp(0.02, 0.5);
                // If the errors come from overload, what stays fits.
                let for_relief =
                    (self.found.comparison.excess() / SEVERE).min(1.0 - (WITNESSES / self.rate).clamp(0.025, 0.2));
                if self.repeated { for_sample } else { for_sample.max(for_relief) }
            }
            // The fall of the calls in progress must stand out from their noise.
            Signal::Latency => (3.0 / (self.rate * level).sqrt()).clamp(0.5, 0.9),
        };
        self.capped.values_mut().for_each(|capped| capped.cap = capped.share_before * (1.0 - self.moved));
    }

    /// Judges the calls so far. `has_room` says whether a destination that is not yet in the trial could take calls.
    pub(super) fn advance(
        &mut self,
        paths: &mut BTreeMap<Locality, Box<Path>>,
        has_room: impl Fn(&dyn Fn(&Locality) -> bool) -> bool,
        now: Duration,
    ) -> Verdict {
        let elapsed = now.saturating_sub(self.stage_since);
        let moved = self.shares_before.iter().filter_map(|(to, before)| Some((before - paths.get(to)?.share).max(0.0)));
        self.cost += moved.sum::<f64>() * now.saturating_sub(std::mem::replace(&mut self.advanced, now)).as_secs_f64();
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
        let (mut bad, mut good): (Vec<_>, Vec<_>) = receivers.partition(|(_, path)| {
            let suspect = path.suspect.as_ref().filter(|suspect| suspect.found.comparison.signal == self.signal());
            self.is_as_bad(&path.run) || suspect.is_some_and(|suspect| self.is_halfway(&suspect.found.bad))
        });
        // Several receivers may show together what none has the calls to show alone.
        if self.is_as_bad(&good.iter().map(|(_, path)| &path.run).sum()) {
            bad.extend(good.extract_if(.., |(_, path)| self.is_halfway(&path.run)));
        }
        let elsewhere: Tally = good.iter().map(|(_, path)| &path.run).sum();
        let bad: Vec<Locality> = bad.into_iter().map(|(to, _)| to.clone()).collect();
        let gain = self.gain(paths);
        if !good.is_empty() && gain >= AS_BAD / 2.0 && self.is_better(&elsewhere, paths) {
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
        let spent = self.cost >= COSTLIEST.max(LEAST_CALLS / self.rate) || now >= self.started + LONGEST;
        let enough = match self.signal() {
            Signal::Errors => elsewhere.total().finished >= 4.0 * self.sample(),
            // Slow calls end at once when they stop coming; streams take longer.
            Signal::Latency => gain <= -AS_BAD || (gain <= 0.0 && elapsed >= 6 * REPORTED),
        };
        let lost = spent || (enough && elapsed >= 4 * REPORTED) || (!obeyed && elapsed >= REPORTED);
        if lost { Verdict::Lost } else { Verdict::Open }
    }

    /// The report that raised the suspicion may have covered only the fault's first moments.
    fn follow_worsening(&mut self, paths: &BTreeMap<Locality, Box<Path>>) {
        if self.capped.len() > 1 || self.signal() == Signal::Errors && self.found.comparison.level >= SEVERE {
            return;
        }
        let (Some(capped), Some(path)) = (self.capped.get_mut(&self.first), paths.get(&self.first)) else { return };
        let run = path.run;
        let comparison = run.against(&self.found.good, Signal::Errors);
        // A few failures in a row are no news on a path that already fails many calls.
        let worsened = self.found.comparison.signal == Signal::Latency
            || run.against(&self.found.bad, Signal::Errors).is_worse(AS_BAD);
        if worsened && comparison.level >= SEVERE && comparison.is_worse(2.0 * CLEARLY) {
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

    /// Whether `calls` are closer to the suspect's than to the usual ones.
    fn is_halfway(&self, calls: &Tally) -> bool {
        calls.against(&self.found.good, self.signal()).excess() >= self.found.comparison.excess() / 2.0
    }

    /// The same beyond chance. Moving slow calls must not make them fail either.
    fn is_as_bad(&self, calls: &Tally) -> bool {
        let compared = calls.against(&self.found.good, self.signal());
        let halfway = compared.is_worse(AS_BAD) && self.is_halfway(calls);
        match self.signal() {
            Signal::Errors => halfway && compared.calls >= self.sample() / 2.0,
            Signal::Latency => {
                (halfway && calls.total().open >= FEWEST_IN_PROGRESS)
                    || calls.against(&self.found.bad, Signal::Errors).is_worse(AS_BAD)
            }
        }
    }

    fn is_better(&self, elsewhere: &Tally, paths: &BTreeMap<Locality, Box<Path>>) -> bool {
        let mut bad = self.found.bad;
        // The calls that stayed add to the evidence, unless less load made them better.
        let stayed = paths.get(&self.first).map(|path| &path.run);
        stayed
            .into_iter()
            .filter(|run| run.level(self.signal()) >= 0.7 * self.found.comparison.level)
            .for_each(|run| bad += run);
        let compared = bad.against(elsewhere, self.signal());
        // Among several tiers and trials, some sample is lucky. Without a baseline, nothing shows that the path has changed.
        let tries = f64::from(self.stage + u32::from(self.repeated) + u32::from(!self.found.established));
        compared.is_worse(CLEARLY + 2.0 * (tries - 1.0)) && compared.excess() >= self.found.comparison.excess() / 2.0
    }

    /// The strength with which the source's calls as a whole got faster. Long streams stay behind, so any new path looks
    /// fast, but only a real gain reduces the total in progress.
    fn gain(&self, paths: &BTreeMap<Locality, Box<Path>>) -> f64 {
        if self.signal() == Signal::Errors {
            return f64::INFINITY;
        }
        let all: Tally = paths.values().filter(|path| path.avoided.is_none()).map(|path| &path.run).sum();
        let Comparison { level, reference: before, calls, .. } = all.against(&self.before, Signal::Latency);
        let share = self.slowest.total().issued / self.before.total().issued;
        let excess = self.slowest.level(Signal::Latency) - self.found.comparison.reference;
        let hoped = (excess * share * self.moved).min(0.95 * before);
        if calls <= 0.0 || hoped <= 0.0 {
            return 0.0;
        }
        let strength = -sequential(Signal::Latency, level, calls, before - hoped, before);
        // The number of calls started is noisy, but the number of streams is not.
        let open = paths.get(&self.first).map_or(0.0, |path| path.history.last(self.seconds).total().open);
        if open <= self.slowest.total().open * (1.0 - 0.7 * self.moved) { strength } else { strength.min(0.0) }
    }
}
