//! Call counts, and the statistical tests on them.

use std::iter::Sum;
use std::ops::{Add, AddAssign};

use serde::{Deserialize, Serialize};

use super::model::Evidence;
use super::parameters::*;

/// The least odds ratio that matters: a workload's own errors vary by more than a few points where they are frequent.
const ODDS_RATIO: f64 = 1.5;

/// The two ways in which a reachable path can be worse than another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) enum Signal {
    #[default]
    Errors,
    Latency,
}

/// Some calls.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Counts {
    pub(super) issued: f64,
    pub(super) finished: f64,
    pub(super) failed: f64,
    /// Seconds that calls spent in progress, sampled once per report.
    pub(super) open: f64,
    /// The part of `open` below each caller's recent minimum: streams, and calls that a client never stops counting.
    #[serde(default)]
    pub(super) held: f64,
}

impl Counts {
    /// `calls` with this error ratio or latency.
    pub(super) fn at(signal: Signal, level: f64, calls: f64) -> Self {
        let healthy = Self { issued: calls, finished: calls, ..Self::default() };
        match signal {
            Signal::Errors => Self { failed: level * calls, ..healthy },
            Signal::Latency => Self { open: level * calls, ..healthy },
        }
    }

    pub(super) fn scaled(self, by: f64) -> Self {
        let Self { issued, finished, failed, open, held } = self;
        Self { issued: issued * by, finished: finished * by, failed: failed * by, open: open * by, held: held * by }
    }

    pub(super) fn succeeded(self) -> f64 {
        self.finished - self.failed
    }

    /// The events that `signal` counts, and the calls among which they occurred.
    pub(super) fn of(self, signal: Signal) -> (f64, f64) {
        match signal {
            Signal::Errors => (self.failed, self.finished),
            Signal::Latency => ((self.open - self.held).max(0.0), self.issued),
        }
    }

    /// The error ratio, or the mean latency in seconds; 0 without calls.
    pub(super) fn level(self, signal: Signal) -> f64 {
        let (events, calls) = self.of(signal);
        if calls > 0.0 { events / calls } else { 0.0 }
    }

    pub(super) fn errors(self) -> f64 {
        self.level(Signal::Errors)
    }

    pub(super) fn latency(self) -> f64 {
        self.level(Signal::Latency)
    }

    /// Whether nearly all of several calls fail.
    pub(super) fn fails_altogether(self) -> bool {
        self.failed >= DECISION && self.errors() >= TOTAL_FAILURE
    }

    /// Whether most of several calls fail.
    pub(super) fn mostly_fail(self) -> bool {
        self.failed >= DECISION && self.errors() > 0.5
    }

    /// The mean time in progress, streams included.
    pub(super) fn duration(self) -> f64 {
        Self { held: 0.0, ..self }.latency()
    }

    /// The same without most of what streams add. Unlike calls, they add little above each caller's minimum.
    pub(super) fn without_streams(self) -> f64 {
        self.duration().min(8.0 * self.latency())
    }

    /// A lower estimate of that. It is too low with more than about 20 calls in progress.
    pub(super) fn surely_without_streams(self) -> f64 {
        self.duration().min(3.0 * self.latency())
    }

    /// Without the failures of calls that began earlier. After a share falls, those are too many for the calls left.
    pub(super) fn at_best(self) -> Self {
        let failed = self.failed.min(self.issued - self.succeeded()).max(0.0);
        Self { failed, finished: self.succeeded() + failed, ..self }
    }

    /// With the calls that pile up beyond chance as failures. After a share rises, they have yet to reach their deadline.
    pub(super) fn at_worst(self) -> Self {
        let unfinished = (self.issued - self.finished).max(0.0);
        let piled_up = (unfinished - unfinished.sqrt()).max(0.0);
        Self { failed: self.failed + piled_up, finished: self.finished + piled_up, ..self }
    }

    /// The G-test of these calls against those of `reference`.
    pub(super) fn against(self, reference: Self, signal: Signal) -> Comparison {
        let ((x, n), (y, m)) = (self.of(signal), reference.of(signal));
        let (level, reference) = (self.level(signal), reference.level(signal));
        let pooled = (x + y) / (n + m);
        let strength = match signal {
            _ if n <= 0.0 || m <= 0.0 => 0.0,
            Signal::Errors => binomial(x, n, pooled) + binomial(y, m, pooled),
            // A call that spans several reports is still one observation.
            Signal::Latency => (deviance(x, n * pooled) + deviance(y, m * pooled)) / level.max(reference).max(1.0),
        };
        Comparison { signal, level, reference, strength: strength.copysign(level - reference) }
    }

    /// The same test just after calls have moved from here to `there`.
    pub(super) fn after_move(self, there: Self, signal: Signal) -> Comparison {
        self.at_best().against(there.at_worst(), signal)
    }

    /// Wald's sequential test: the strength with which these calls are at the level `bad` rather than `good`.
    pub(super) fn favors(self, signal: Signal, good: f64, bad: f64) -> f64 {
        let (events, calls) = self.of(signal);
        match signal {
            Signal::Errors => {
                let good = good.clamp(RARE_ERRORS, 1.0 - 2.0 * ERROR_GAP);
                let bad = bad.max(good + ERROR_GAP).min(1.0 - ERROR_GAP);
                events * (bad / good).ln() + (calls - events) * ((1.0 - bad) / (1.0 - good)).ln()
            }
            Signal::Latency => {
                let bad = bad.max(good + LATENCY_GAP);
                let good = good.max(bad / 20.0);
                (events * (bad / good).ln() - calls * (bad - good)) / bad.max(1.0)
            }
        }
    }
}

impl Add for Counts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            issued: self.issued + other.issued,
            finished: self.finished + other.finished,
            failed: self.failed + other.failed,
            open: self.open + other.open,
            held: self.held + other.held,
        }
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Sum for Counts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Add::add)
    }
}

/// How some calls compare with a reference.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Comparison {
    pub(super) signal: Signal,
    /// Their error ratio or latency, and the reference's.
    pub(super) level: f64,
    pub(super) reference: f64,
    /// The strength of the difference; negative if they are better.
    pub(super) strength: f64,
}

impl Comparison {
    pub(super) fn excess(&self) -> f64 {
        self.level - self.reference
    }

    /// Whether they are worse by an amount that matters, with at least this `strength`.
    pub(super) fn is_worse(&self, strength: f64) -> bool {
        let Self { level, reference, .. } = *self;
        let matters = match self.signal {
            Signal::Errors => {
                self.excess() >= ERROR_GAP && level * (1.0 - reference) >= ODDS_RATIO * reference * (1.0 - level)
            }
            Signal::Latency => self.excess() >= LATENCY_GAP && level >= LATENCY_RATIO * reference,
        };
        matters && self.strength >= strength
    }

    pub(super) fn evidence(&self) -> Evidence {
        match self.signal {
            Signal::Errors => Evidence::Errors { ratio: self.level, reference: self.reference },
            Signal::Latency => Evidence::Latency { seconds: self.level, reference: self.reference },
        }
    }
}

/// The strength with which `failed` among `calls` departs from the error ratio `expected`.
pub(super) fn binomial(failed: f64, calls: f64, expected: f64) -> f64 {
    deviance(failed, calls * expected) + deviance(calls - failed, calls * (1.0 - expected))
}

fn deviance(observed: f64, expected: f64) -> f64 {
    if observed > 0.0 && expected > 0.0 { observed * (observed / expected).ln() } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_test_is_the_g_test() {
        // G = 2 × (30 ln 1.5 + 70 ln 0.875 + 10 ln 0.5 + 90 ln 1.125)
        let [bad, good] = [0.3, 0.1].map(|ratio| Counts::at(Signal::Errors, ratio, 100.0));
        let worse = bad.against(good, Signal::Errors);
        assert!((2.0 * worse.strength - 12.9715).abs() < 1e-3, "{worse:?}");
        assert!(worse.is_worse(6.0) && !worse.is_worse(7.0));
    }

    #[test]
    fn timeouts_that_have_yet_to_reach_the_new_side_are_no_difference() {
        // 30% of all calls hang. The old side still gets the timeouts of twice as many calls.
        let old = Counts { issued: 500.0, finished: 650.0, failed: 300.0, ..Counts::default() };
        let new = Counts { issued: 500.0, finished: 350.0, failed: 0.0, ..Counts::default() };
        assert!(old.against(new, Signal::Errors).is_worse(VERDICT));
        assert!(!old.after_move(new, Signal::Errors).is_worse(HINT));
    }
}
