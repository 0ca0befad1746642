//! Call counts by kind of client, and the statistical tests on them.
//!
//! Every test is a log-likelihood ratio, summed over the kinds of client that both sides have. A ratio of `n` arises by
//! chance about once in `e^n` tries.

use std::iter::Sum;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use super::model::{ClientKind, Evidence};

/// The least difference in error ratio that matters.
pub(super) const ERROR_GAP: f64 = 0.02;
/// The least odds ratio that matters: a workload's own errors vary by more than 2 points where they are frequent.
const ODDS_RATIO: f64 = 1.5;
/// The least ratio of latencies that matters.
pub(super) const LATENCY_RATIO: f64 = 2.0;
/// The least difference in latency that matters, in seconds.
const LATENCY_GAP: f64 = 0.01;

/// The two ways in which a reachable path can be worse than another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Signal {
    Errors,
    Latency,
}

/// The calls of one kind of client.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Counts {
    pub(super) issued: f64,
    pub(super) finished: f64,
    pub(super) failed: f64,
    /// Seconds that calls spent in progress, sampled once per report. Divided by `issued` it is the mean latency.
    pub(super) open: f64,
}

impl Counts {
    fn plus(self, other: Self, times: f64) -> Self {
        Self {
            issued: self.issued + other.issued * times,
            finished: self.finished + other.finished * times,
            failed: self.failed + other.failed * times,
            open: self.open + other.open * times,
        }
    }

    /// The events that `signal` counts, and the calls among which they occurred.
    fn of(self, signal: Signal) -> (f64, f64) {
        match signal {
            Signal::Errors => (self.failed, self.finished),
            Signal::Latency => (self.open, self.issued),
        }
    }
}

/// Calls by kind of client.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Tally([Counts; 3]);

impl Tally {
    pub(super) fn of(kind: ClientKind, counts: Counts) -> Self {
        let mut tally = Self::default();
        tally.0[kind as usize] = counts;
        tally
    }

    /// The same `counts` for every kind.
    pub(super) fn uniform(counts: Counts) -> Self {
        Self([counts; 3])
    }

    pub(super) fn total(&self) -> Counts {
        self.0.iter().fold(Counts::default(), |sum, counts| sum.plus(*counts, 1.0))
    }

    /// Combines the counts of each kind with those of `other`.
    pub(super) fn zip(&self, other: &Self, combine: impl Fn(Counts, Counts) -> Counts) -> Self {
        Self(std::array::from_fn(|kind| combine(self.0[kind], other.0[kind])))
    }

    pub(super) fn scaled(&self, factor: f64) -> Self {
        self.zip(self, |counts, _| Counts::default().plus(counts, factor))
    }

    /// Adds `fallback` for each kind that has fewer than `enough` calls.
    pub(super) fn completed(&self, fallback: &Self, enough: f64) -> Self {
        self.zip(fallback, |own, fallback| if own.issued < enough { own.plus(fallback, 1.0) } else { own })
    }

    /// The error ratio, or the mean latency in seconds; 0 without calls.
    pub(super) fn level(&self, signal: Signal) -> f64 {
        let (events, calls) = self.total().of(signal);
        if calls > 0.0 { events / calls } else { 0.0 }
    }

    /// Compares these calls with those of `reference`.
    pub(super) fn against(&self, reference: &Self, signal: Signal) -> Comparison {
        let mut sum = Comparison { signal, level: 0.0, reference: 0.0, calls: 0.0, strength: 0.0 };
        for (own, other) in self.0.iter().zip(&reference.0) {
            let ((x, n), (y, m)) = (own.of(signal), other.of(signal));
            if n <= 0.0 || m <= 0.0 {
                continue;
            }
            let pooled = (x + y) / (n + m);
            let strength = match signal {
                Signal::Errors => binomial(x, n, pooled) + binomial(y, m, pooled),
                // A call that spans several reports is still one observation.
                Signal::Latency => (poisson(x, n * pooled) + poisson(y, m * pooled)) / (x / n).max(y / m).max(1.0),
            };
            sum.strength += strength.copysign(x / n - y / m);
            sum.level += x;
            sum.reference += n * y / m;
            sum.calls += n;
        }
        if sum.calls > 0.0 {
            sum.level /= sum.calls;
            sum.reference /= sum.calls;
        }
        sum
    }
}

impl AddAssign<&Self> for Tally {
    fn add_assign(&mut self, other: &Self) {
        *self = self.zip(other, |own, other| own.plus(other, 1.0));
    }
}

impl<'a> Sum<&'a Self> for Tally {
    fn sum<I: Iterator<Item = &'a Self>>(all: I) -> Self {
        let mut sum = Self::default();
        all.for_each(|tally| sum += tally);
        sum
    }
}

/// How some calls compare with a reference.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Comparison {
    pub(super) signal: Signal,
    /// Their error ratio or latency.
    pub(super) level: f64,
    /// The reference's, for the same mix of clients.
    pub(super) reference: f64,
    /// How many of them could be compared.
    pub(super) calls: f64,
    /// The log-likelihood ratio of a difference; negative if they are better.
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

/// The log-likelihood ratio of `failed` among `calls` at their own error ratio, against the ratio `expected`.
pub(super) fn binomial(failed: f64, calls: f64, expected: f64) -> f64 {
    deviance(failed, calls * expected) + deviance(calls - failed, calls * (1.0 - expected))
}

fn poisson(observed: f64, expected: f64) -> f64 {
    deviance(observed, expected) - observed + expected
}

fn deviance(observed: f64, expected: f64) -> f64 {
    if observed > 0.0 && expected > 0.0 { observed * (observed / expected).ln() } else { 0.0 }
}

/// Wald's sequential test: the log-likelihood ratio of `calls` at the level `observed` being at `bad` rather than `good`.
pub(super) fn sequential(signal: Signal, observed: f64, calls: f64, good: f64, bad: f64) -> f64 {
    let per_call = match signal {
        Signal::Errors => observed * (bad / good).ln() + (1.0 - observed) * ((1.0 - bad) / (1.0 - good)).ln(),
        Signal::Latency => (observed * (bad / good).ln() - (bad - good)) / bad.max(1.0),
    };
    per_call * calls
}

#[cfg(test)]
mod tests {
    use super::*;

    fn calls(kind: ClientKind, finished: f64, failed: f64) -> Tally {
        Tally::of(kind, Counts { issued: finished, finished, failed, open: 0.0 })
    }

    #[test]
    fn the_error_test_is_the_g_test() {
        // G = 2 × (30 ln 1.5 + 70 ln 0.875 + 10 ln 0.5 + 90 ln 1.125)
        let worse = calls(ClientKind::Grpc, 100.0, 30.0).against(&calls(ClientKind::Grpc, 100.0, 10.0), Signal::Errors);
        assert!((2.0 * worse.strength - 12.9715).abs() < 1e-3, "{worse:?}");
        assert!(worse.is_worse(6.0) && !worse.is_worse(7.0));
    }

    #[test]
    fn another_mix_of_clients_is_no_difference() {
        let mut mostly_grpc = calls(ClientKind::Grpc, 9000.0, 1800.0);
        mostly_grpc += &calls(ClientKind::Envoy, 1000.0, 0.0);
        let mut mostly_envoy = calls(ClientKind::Grpc, 1000.0, 200.0);
        mostly_envoy += &calls(ClientKind::Envoy, 9000.0, 0.0);
        let comparison = mostly_grpc.against(&mostly_envoy, Signal::Errors);
        assert!(comparison.excess().abs() < 1e-9 && comparison.strength.abs() < 1e-6, "{comparison:?}");
    }
}
