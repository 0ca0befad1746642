//! The recent calls of one path and its baseline, and whether the two differ.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::STEP;
use super::counts::{Comparison, Counts, Signal, binomial};
use super::parameters::P;
use super::second::Second;
use super::stored::{Stored, by_kind, is_default};

/// A baseline with fewer calls is completed by the prior, which counts for this many.
const ESTABLISHED: f64 = 200.0;
/// The latency that is assumed of a service that has never been measured, in seconds.
const PRIOR_LATENCY: f64 = 0.05;
/// The least rise of the calls in progress. A client that calls at a fixed period can have one in progress at every
/// report, or at none.
const IN_PROGRESS_GAP: f64 = 1.5;
/// After this many fruitless splits, a symptom that leaves most calls succeeding becomes the baseline.
const EXCUSES: u32 = 3;
pub(super) const PERSISTENT: usize = P.persistence.as_secs() as usize;

/// A departure from the baseline.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Symptom {
    /// The calls since it began, and how many seconds they cover.
    pub(super) calls: Counts,
    pub(super) seconds: usize,
    /// How they compare with the calls before.
    pub(super) comparison: Comparison,
}

impl Symptom {
    /// The path's calls per second.
    pub(super) fn rate(&self) -> f64 {
        self.calls.issued.max(1.0) / self.seconds as f64
    }

    /// The strength with which `calls` have this symptom, rather than being as usual.
    pub(super) fn shows_in(&self, calls: Counts) -> f64 {
        let Comparison { signal, reference, .. } = self.comparison;
        // The sample that raised the suspicion was probably a high one.
        calls.favors(signal, reference, reference + 0.7 * self.comparison.excess())
    }

    /// Whether one bad endpoint among those `ready` would explain it. Fewer than five cannot be told from their locality.
    pub(super) fn fits_one_endpoint(&self, ready: u32) -> bool {
        let Comparison { signal, level, reference, .. } = self.comparison;
        // Least-request balancing sends up to twice its share to an endpoint that fails fast.
        let explained = reference + (2.0 / f64::from(ready)).min(0.2) * (1.0 - reference);
        let exceeds = match signal {
            Signal::Errors => {
                level > explained && binomial(self.calls.failed, self.calls.finished, explained) >= P.hint
            }
            Signal::Latency => level >= 2.0 * P.latency_ratio * reference,
        };
        ready >= 5 && !exceeds
    }
}

/// What a path's calls are usually like.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
struct Baseline {
    #[serde(with = "by_kind")]
    tally: Counts,
    seconds: f64,
    /// Whether it counts however small it is, because nothing better was found.
    adopted: bool,
}

impl Baseline {
    fn of(tally: Counts, seconds: usize) -> Self {
        Self { tally, seconds: seconds as f64, adopted: true }
    }

    fn learn(&mut self, calls: Counts) {
        let kept = 1.0 - 1.0 / P.memory.as_secs_f64();
        (self.tally, self.seconds) = (self.tally.scaled(kept) + calls, self.seconds * kept + 1.0);
    }

    /// With these `further` calls, and with `prior` if all that is too little.
    fn completed(&self, further: Counts, prior: Counts) -> Counts {
        let calls = self.tally + further;
        if self.adopted || calls.issued >= ESTABLISHED { calls } else { calls + prior }
    }
}

/// A symptom that moving calls did not cure. It stands in for the baseline while it lasts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Excuse {
    symptom: Symptom,
    baseline: Baseline,
    until: Duration,
}

/// The calls of one path.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct History {
    baseline: Baseline,
    /// The seconds with reports, oldest first.
    #[serde(default, skip_serializing_if = "is_default")]
    window: VecDeque<Second>,
    #[serde(default, skip_serializing_if = "is_default")]
    excuse: Option<Box<Excuse>>,
    /// How often the present symptom was excused.
    #[serde(default, skip_serializing_if = "is_default")]
    excuses: u32,
}

/// What is expected of a path that has no baseline: the `service`'s other paths, plus the path's round trip.
pub(super) fn prior(service: Counts, round_trip: Duration) -> Counts {
    let open = service.duration().max(PRIOR_LATENCY) + round_trip.as_secs_f64();
    Counts { open, ..Counts::at(Signal::Errors, service.level(Signal::Errors), 1.0) }.scaled(2.0 * ESTABLISHED)
}

impl Stored for History {
    fn stored(&self) -> Self {
        Self { baseline: self.baseline, ..Self::default() }
    }
}

impl History {
    pub(super) fn add(&mut self, calls: Counts, now: Duration) {
        if let Some(second) = self.window.back_mut().filter(|it| now + STEP / 2 < it.began() + Duration::from_secs(1)) {
            *second = Second::new(second.began(), second.calls() + calls);
            return;
        }
        self.window.push_back(Second::new(now, calls));
        if self.window.len() > 2 * PERSISTENT && self.baseline.seconds < self.window.len() as f64 {
            self.follow_improvement();
        }
    }

    /// Moves old seconds out of the window, and into the baseline if they are `usual`. Ends an excuse that no longer applies.
    pub(super) fn age(&mut self, usual: bool, now: Duration) {
        while let Some(old) = self.window.pop_front_if(|it| it.began() + P.window <= now) {
            if usual {
                self.active().learn(old.calls());
                self.follow_improvement();
            }
        }
        self.excuse.take_if(|excuse| now >= excuse.until);
        if let Some(symptom) = self.excuse.as_ref().map(|excuse| excuse.symptom).filter(|_| usual)
            && self.forget_if_ended(&symptom)
        {
            (self.excuse, self.excuses) = (None, 0);
        }
    }

    /// Drops the seconds that had `symptom`, if the later ones clearly do not. Returns whether it did.
    pub(super) fn forget_if_ended(&mut self, symptom: &Symptom) -> bool {
        let ended =
            (PERSISTENT..=self.window.len()).find(|seconds| symptom.shows_in(self.last(*seconds)) <= -P.decision);
        ended.map(|seconds| drop(self.window.drain(..=self.window.len() - seconds))).is_some()
    }

    fn active(&mut self) -> &mut Baseline {
        self.excuse.as_mut().map_or(&mut self.baseline, |excuse| &mut excuse.baseline)
    }

    /// A baseline from a bad time would hide the next fault for minutes.
    fn follow_improvement(&mut self) {
        let recent = self.last(self.window.len());
        let improved = |signal| self.baseline.tally.against(recent, signal).is_worse(P.suspicion);
        if self.excuse.is_none() && (improved(Signal::Errors) || improved(Signal::Latency)) {
            self.baseline = Baseline::of(recent, self.window.len());
        }
    }

    /// Moves all but the last `seconds` into the baseline.
    pub(super) fn learn_before(&mut self, seconds: usize) {
        let older: Vec<_> = self.window.drain(..self.window.len().saturating_sub(seconds)).collect();
        older.into_iter().for_each(|old| self.active().learn(old.calls()));
    }

    pub(super) fn clear(&mut self) {
        self.window.clear();
    }

    /// Accepts `symptom` until the given time. It becomes the baseline if it keeps returning, or if there is no other.
    pub(super) fn excuse(&mut self, symptom: Symptom, until: Duration) {
        let baseline = Baseline::of(symptom.calls, symptom.seconds);
        let measured = self.baseline.adopted || self.baseline.tally.issued >= ESTABLISHED;
        self.excuses += 1;
        self.excuse = Some(Box::new(Excuse { symptom, baseline, until }));
        if (!measured || self.excuses >= EXCUSES) && symptom.calls.level(Signal::Errors) < 0.5 {
            (self.baseline, self.excuse, self.excuses) = (baseline, None, 0);
        }
    }

    /// Whether its present symptom has outlasted an earlier split.
    pub(super) fn was_excused(&self) -> bool {
        self.excuses > 0
    }

    /// The calls of the last `seconds` that had reports.
    pub(super) fn last(&self, seconds: usize) -> Counts {
        self.window.iter().rev().take(seconds).map(|it| it.calls()).sum()
    }

    /// The calls that were reported since `since`, to the second.
    pub(super) fn since(&self, since: Duration) -> Counts {
        self.window.iter().rev().take_while(|it| it.began() >= since).map(|it| it.calls()).sum()
    }

    pub(super) fn baseline(&self) -> Counts {
        self.baseline.tally
    }

    /// Everything that was measured before the last `seconds`, completed by `prior` if that is too little.
    pub(super) fn before(&self, seconds: usize, prior: Counts) -> Counts {
        self.baseline.completed(self.window.iter().rev().skip(seconds).map(|it| it.calls()).sum(), prior)
    }

    /// Finds the second since which calls differ most clearly from all before, if they are worse and still are. An `ongoing`
    /// symptom outlasts a single good second.
    pub(super) fn symptom(&self, prior: Counts, ongoing: bool) -> Option<Symptom> {
        let current = self.last(PERSISTENT);
        if !ongoing && current.failed == 0.0 && current.of(Signal::Latency).0 < IN_PROGRESS_GAP * PERSISTENT as f64 {
            return None;
        }
        let (baseline, mut earlier) = (self.excuse.as_ref().map_or(self.baseline, |it| it.baseline), Counts::default());
        let before = self.window.iter().map(|it| {
            let before = baseline.completed(earlier, prior);
            earlier += it.calls();
            before
        });
        let before: Vec<Counts> = before.collect();
        let strongest = |signal: Signal| {
            let mut calls = Counts::default();
            let suffixes = self.window.iter().zip(&before).rev().zip(1..).filter_map(|((second, before), seconds)| {
                calls += second.calls();
                let symptom = Symptom { calls, seconds, comparison: calls.against(*before, signal) };
                let holds = || match signal {
                    Signal::Errors => symptom.shows_in(current) > if ongoing { -P.decision } else { 0.0 },
                    Signal::Latency => self.is_slow(&symptom, *before, ongoing),
                };
                (symptom.comparison.is_worse(P.suspicion) && holds()).then_some(symptom)
            });
            suffixes.max_by(|a, b| a.comparison.strength.total_cmp(&b.comparison.strength))
        };
        // An excused symptom varies with the mix of callers, so only a lasting rise is another one.
        let is_new = |it: &Symptom| {
            let is_worse =
                |old: &Excuse| it.calls.against(old.symptom.calls, it.comparison.signal).is_worse(P.decision);
            self.excuse
                .as_deref()
                .is_none_or(|old| is_worse(old) && (it.seconds >= PERSISTENT || it.calls.fails_altogether()))
        };
        strongest(Signal::Errors).filter(is_new).or_else(|| strongest(Signal::Latency).filter(is_new))
    }

    /// One report may catch a burst, so most of the last seconds must be slow. More calls are also in progress when more are
    /// made, so their whole duration must have risen too.
    fn is_slow(&self, symptom: &Symptom, before: Counts, ongoing: bool) -> bool {
        // The number of streams drifts by several times its usual distance from its minimum, or by its own noise.
        let usual = symptom.comparison.reference;
        let rise = before.duration().clamp(P.latency_ratio * usual, P.latency_ratio.powi(2) * usual);
        let slow = self.window.iter().rev().take(PERSISTENT).filter(|it| {
            let (open, issued) = it.calls().of(Signal::Latency);
            open >= issued * usual + IN_PROGRESS_GAP.max(issued * rise).max(P.hint * it.calls().held.sqrt())
        });
        let longer = symptom.calls.duration() - before.duration() >= symptom.comparison.excess() / 2.0;
        symptom.seconds >= PERSISTENT && (ongoing || longer) && slow.count() >= if ongoing { 1 } else { PERSISTENT - 1 }
    }
}
