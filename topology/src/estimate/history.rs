//! The recent calls of one path and its baseline, and whether the two differ.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counts::{Comparison, Counts, Signal, binomial};
use super::parameters::*;
use super::stored::by_kind;

/// A baseline with fewer calls is completed by the prior, which counts for this many.
pub(super) const ESTABLISHED: f64 = 200.0;
/// The latency that is assumed of a service that has never been measured, in seconds.
pub(super) const PRIOR_LATENCY: f64 = 0.05;
/// The least rise of the calls in progress. A client that calls at a fixed period can have one in progress at every
/// report, or at none.
const IN_PROGRESS_GAP: f64 = 1.5;

/// A departure from the baseline.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Symptom {
    /// The calls since it began, and how many seconds they cover.
    pub(super) calls: Counts,
    pub(super) seconds: usize,
    /// How they compare with the calls before.
    pub(super) comparison: Comparison,
}

impl Symptom {
    /// The strength with which `calls` have this symptom, rather than being as usual.
    pub(super) fn shows_in(&self, calls: Counts) -> f64 {
        self.shows_up_to(f64::INFINITY, calls)
    }

    /// The same, as if it exceeded the usual level by at most `gap`.
    pub(super) fn shows_up_to(&self, gap: f64, calls: Counts) -> f64 {
        let Comparison { signal, reference, .. } = self.comparison;
        // The sample that raised the suspicion was probably a high one.
        calls.favors(signal, reference, reference + gap.min(0.7 * self.comparison.excess()))
    }

    /// Whether one bad endpoint among those `ready` would explain it. Fewer than five cannot be told from their locality.
    pub(super) fn fits_one_endpoint(&self, ready: u32) -> bool {
        let Comparison { signal, level, reference, .. } = self.comparison;
        // Least-request balancing sends up to twice its share to an endpoint that fails fast.
        let explained = reference + (2.0 / f64::from(ready)).min(0.2) * (1.0 - reference);
        let exceeds = match signal {
            Signal::Errors => level > explained && binomial(self.calls.failed, self.calls.finished, explained) >= HINT,
            Signal::Latency => level >= 2.0 * LATENCY_RATIO * reference,
        };
        ready >= 5 && !exceeds
    }
}

/// What a path's calls are usually like.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Baseline {
    #[serde(with = "by_kind")]
    pub(super) tally: Counts,
    seconds: f64,
    /// Whether it counts however small it is, because nothing better was found.
    adopted: bool,
}

impl Baseline {
    pub(super) fn of(tally: Counts, seconds: usize) -> Self {
        Self { tally, seconds: seconds as f64, adopted: true }
    }

    /// The time that it covers, or none if it has too few calls.
    pub(super) fn age(&self) -> Duration {
        let seconds = if self.tally.issued >= ESTABLISHED { self.seconds } else { 0.0 };
        Duration::try_from_secs_f64(seconds).unwrap_or_default()
    }

    fn learn(&mut self, calls: Counts) {
        let kept = 1.0 - 1.0 / MEMORY.as_secs_f64();
        (self.tally, self.seconds) = (self.tally.scaled(kept) + calls, self.seconds * kept + 1.0);
    }

    /// With these `further` calls, and with `prior` if all that is too little.
    fn completed(&self, further: Counts, prior: Counts) -> Counts {
        let calls = self.tally + further;
        // Even a few calls bound the latency.
        let open = prior.open.min((calls.open + 1.5 * HINT) / calls.issued * prior.issued);
        if self.adopted || calls.issued >= ESTABLISHED { calls } else { calls + Counts { open, ..prior } }
    }
}

/// The reports that began in one second. Every path keeps a window of them, so they are stored in single precision.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Second(u64, [f32; 5]);

impl Second {
    fn new(number: u64, Counts { issued, finished, failed, open, held }: Counts) -> Self {
        Self(number, [issued, finished, failed, open, held].map(|count| (count as f32).min(f32::MAX)))
    }

    fn began(&self) -> Duration {
        Duration::from_secs(self.0)
    }

    fn calls(&self) -> Counts {
        let [issued, finished, failed, open, held] = self.1.map(f64::from);
        Counts { issued, finished, failed, open, held }
    }
}

/// The calls of one path.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    pub(super) baseline: Baseline,
    /// The seconds with reports, oldest first.
    window: VecDeque<Second>,
}

/// What is expected of a path that has no baseline: the `service`'s other paths, plus the path's round trip in seconds.
pub(super) fn prior(service: Counts, round_trip: f64) -> Counts {
    let open = service.without_streams().max(PRIOR_LATENCY) + round_trip;
    Counts { open, ..Counts::at(Signal::Errors, service.errors(), 1.0) }.scaled(2.0 * ESTABLISHED)
}

impl History {
    /// Adds a report that `began` then.
    pub(super) fn add(&mut self, calls: Counts, began: Duration) {
        match self.window.binary_search_by_key(&began.as_secs(), |second| second.0) {
            Ok(at) => self.window[at] = Second::new(began.as_secs(), self.window[at].calls() + calls),
            Err(at) => self.window.insert(at, Second::new(began.as_secs(), calls)),
        }
    }

    /// Moves old seconds out of the window, and into the baseline if they are `usual`.
    pub(super) fn age(&mut self, usual: bool, now: Duration) {
        let mut learned = self.window.len() > 2 * PERSISTENT && self.baseline.seconds < self.window.len() as f64;
        while let Some(old) = self.window.pop_front_if(|it| it.began() + WINDOW <= now) {
            if usual {
                self.baseline.learn(old.calls());
                learned = true;
            }
        }
        // A baseline from a bad time would hide the next fault for minutes. Calls that fail fast are no better time.
        let recent = if learned { self.last(self.window.len()) } else { Counts::default() };
        let improved = |signal| self.baseline.tally.against(recent, signal).is_worse(SUSPICION);
        let fails_more = || recent.against(self.baseline.tally, Signal::Errors).is_worse(SUSPICION);
        if improved(Signal::Errors) || (improved(Signal::Latency) && !fails_more()) {
            self.baseline = Baseline::of(recent, self.window.len());
        }
    }

    /// Drops the seconds that had `symptom`, if the later ones clearly do not. Returns whether it did.
    pub(super) fn forget_if_ended(&mut self, symptom: &Symptom) -> bool {
        let ended = (PERSISTENT..=self.window.len()).find(|seconds| symptom.shows_in(self.last(*seconds)) <= -DECISION);
        ended.map(|seconds| drop(self.window.drain(..=self.window.len() - seconds))).is_some()
    }

    /// Whether each of the last seconds has had `symptom`, for longer than a burst.
    pub(super) fn has_lasted(&self, symptom: &Symptom) -> bool {
        self.window.iter().rev().take_while(|second| symptom.shows_in(second.calls()) > 0.0).count() > PERSISTENT
    }

    /// Moves all but the last `seconds` into the baseline.
    pub(super) fn learn_before(&mut self, seconds: usize) {
        Vec::from_iter(self.calm_seconds(seconds)).into_iter().for_each(|calls| self.baseline.learn(calls));
        self.window.drain(..self.window.len().saturating_sub(seconds));
    }

    /// The seconds before the last `seconds`, except slow ones. Slowness may have begun before it showed, or come in bursts.
    fn calm_seconds(&self, seconds: usize) -> impl Iterator<Item = Counts> {
        let older = self.window.iter().take(self.window.len().saturating_sub(seconds)).map(Second::calls);
        let usual = (self.baseline.tally + older.clone().sum()).latency();
        older.filter(move |calls| calls.of(Signal::Latency).0 < LATENCY_RATIO * usual * calls.issued + IN_PROGRESS_GAP)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.window.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.window.clear();
    }

    /// The calls of the last `seconds` that had reports.
    pub(super) fn last(&self, seconds: usize) -> Counts {
        self.window.iter().rev().take(seconds).map(|it| it.calls()).sum()
    }

    /// The reports that began in the whole seconds since `since`.
    pub(super) fn since(&self, since: Duration) -> Counts {
        self.window.iter().rev().take_while(|it| it.began() >= since).map(|it| it.calls()).sum()
    }

    /// Everything that was measured before the last `seconds`, completed by `prior` if that is too little.
    pub(super) fn before(&self, seconds: usize, prior: Counts) -> Counts {
        self.baseline.completed(self.window.iter().rev().skip(seconds).map(|it| it.calls()).sum(), prior)
    }

    /// The same without slow seconds.
    pub(super) fn calm_before(&self, seconds: usize, prior: Counts) -> Counts {
        self.baseline.completed(self.calm_seconds(seconds).sum(), prior)
    }

    /// Finds the second since which calls differ most clearly from all before, if they are worse and still are. An `ongoing`
    /// symptom outlasts a single good second, and so does slowness that `recurs`. Other slowness must be `persistent`.
    pub(super) fn symptom(&self, prior: Counts, ongoing: bool, recurs: bool, persistent: usize) -> Option<Symptom> {
        let current = self.last(PERSISTENT);
        if !ongoing && current.failed == 0.0 && current.of(Signal::Latency).0 < IN_PROGRESS_GAP * PERSISTENT as f64 {
            return None;
        }
        let mut earlier = Counts::default();
        let before = self.window.iter().map(|it| {
            let before = self.baseline.completed(earlier, prior);
            earlier += it.calls();
            before
        });
        let before: Vec<Counts> = before.collect();
        let strongest = |signal: Signal| {
            // The bursts are part of the evidence.
            let needed = if recurs && signal == Signal::Latency { 2.0 * VERDICT } else { SUSPICION };
            let mut calls = Counts::default();
            let suffixes = self.window.iter().zip(&before).rev().zip(1..).filter_map(|((second, before), seconds)| {
                calls += second.calls();
                let symptom = Symptom { calls, seconds, comparison: calls.against(*before, signal) };
                let holds = || match signal {
                    Signal::Errors => symptom.shows_in(current) > if ongoing { -DECISION } else { 0.0 },
                    Signal::Latency => self.is_slow(&symptom, *before, ongoing || recurs, persistent),
                };
                (symptom.comparison.is_worse(needed) && holds()).then_some(symptom)
            });
            suffixes.max_by(|a, b| a.comparison.strength.total_cmp(&b.comparison.strength))
        };
        strongest(Signal::Errors).or_else(|| strongest(Signal::Latency))
    }

    /// One report may catch a burst, so most of the last seconds must be slow. More calls are also in progress when more are
    /// made, so their whole duration must have risen too.
    fn is_slow(&self, symptom: &Symptom, before: Counts, ongoing: bool, persistent: usize) -> bool {
        let (reports, needed) = if ongoing { (PERSISTENT, 1) } else { (persistent, persistent - 1) };
        // The number of streams drifts by several times its usual distance from its minimum, or by its own noise.
        let usual = symptom.comparison.reference;
        let rise = before.duration().clamp(LATENCY_RATIO * usual, LATENCY_RATIO.powi(2) * usual);
        let slow = self.window.iter().rev().take(reports).filter(|it| {
            let (open, issued) = it.calls().of(Signal::Latency);
            open >= issued * usual + IN_PROGRESS_GAP.max(issued * rise).max(HINT * it.calls().held.sqrt())
        });
        let longer = symptom.calls.duration() - before.duration() >= symptom.comparison.excess() / 2.0;
        symptom.seconds >= PERSISTENT && (ongoing || longer) && slow.count() >= needed
    }
}
