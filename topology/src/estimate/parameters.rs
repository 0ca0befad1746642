//! The values that decide when traffic moves.
//!
//! A *strength* is a natural log-likelihood ratio: a strength of `n` arises by chance about once in `e^n` tries.

use std::time::Duration;

/// The estimator's tuning.
pub(super) struct Parameters {
    /// How long calls are kept apart from the baseline. It is enough to find 10% errors at a few calls a second.
    pub(super) window: Duration,
    /// The time constant of the baseline. Errors that creep up over minutes must still stand out.
    pub(super) memory: Duration,
    /// How long a symptom must last to be more than a burst: three reports.
    pub(super) persistence: Duration,
    /// The strength of a suspicion. Each path is examined millions of times a day.
    pub(super) suspicion: f64,
    /// The strength of a verdict. The logarithm of the day's fruitless splits is added, which keeps false verdicts under
    /// 0.01 a day however many splits there are.
    pub(super) verdict: f64,
    /// The strength of a decision that is cheap to correct, such as passing a step. It is wrong once in 100 times.
    pub(super) decision: f64,
    /// The strength at which a split grows. Sides that are alike reach it about once in 20 times.
    pub(super) hint: f64,
    /// The least difference in error ratio that is worth moving calls.
    pub(super) error_gap: f64,
    /// The least ratio of latencies that is worth moving calls.
    pub(super) latency_ratio: f64,
    /// The least difference in latency that is worth moving calls, in seconds.
    pub(super) latency_gap: f64,
    /// The error ratio that any healthy path may have, so that one failure decides nothing.
    pub(super) rare_errors: f64,
    /// The error ratio of a total failure. Calls cannot do worse elsewhere, so it is left in one step.
    pub(super) total_failure: f64,
    /// The smallest split, and the fraction of a source's calls that fruitless splits may move in the long run.
    pub(super) smallest_split: f64,
    /// The largest first split. A neighbor at the default target utilization has room for it.
    pub(super) largest_split: f64,
    /// The calls per second that a first split spares the symptom. That many show a difference in one or two reports.
    pub(super) split_sample: f64,
    /// The seconds' worth of calls that fruitless splits may move at once. With `smallest_split`, 3% of ten minutes.
    pub(super) split_budget: f64,
    /// How long a symptom is left alone when moving calls did not help, or when outlier detection should handle it.
    pub(super) patience: Duration,
    /// The fraction of a source's calls that may test its avoided paths. It leaves a margin below 0.5%.
    pub(super) test_budget: f64,
    /// The least variance of slow calls in progress, relative to their number. It is near 1 for them, and near 0 for streams.
    pub(super) turnover: f64,
    /// The factor by which each step of a recovery raises the share: six steps lead from 0.5% to everything.
    pub(super) growth: f64,
    /// The utilization to which an overloaded destination is relieved, so that its queue drains within a few seconds.
    pub(super) relief: f64,
    /// The factor by which load must exceed what a destination has carried before overload is plausible.
    pub(super) unproven_load: f64,
    /// The time in which a learned capacity doubles: if it was not seen to be the limit, and may be far too low, and if it
    /// was. Each correction costs a few seconds of queueing.
    pub(super) doubling: (Duration, Duration),
    /// The fewest services that supply a verdict on a zone, so that no single team's fault moves the others.
    pub(super) zone_services: f64,
    /// The rise in error ratio that the pooled tests look for. Quiet services cannot show a smaller one in time.
    pub(super) zone_gap: f64,
}

pub(super) const P: Parameters = Parameters {
    window: Duration::from_secs(30),
    memory: Duration::from_secs(600),
    persistence: Duration::from_secs(3),
    suspicion: 20.0,
    verdict: 6.0,
    decision: 4.6,
    hint: 2.0,
    error_gap: 0.02,
    latency_ratio: 2.0,
    latency_gap: 0.01,
    rare_errors: 0.005,
    total_failure: 0.9,
    smallest_split: 0.02,
    largest_split: 0.25,
    split_sample: 20.0,
    split_budget: 6.0,
    patience: Duration::from_secs(60),
    test_budget: 0.004,
    turnover: 0.2,
    growth: 3.0,
    relief: 0.5,
    unproven_load: 1.2,
    doubling: (Duration::from_secs(120), Duration::from_secs(2400)),
    zone_services: 5.0,
    zone_gap: 0.1,
};

/// After this long every client has reported once more.
pub(super) const REPORTED: Duration = Duration::from_millis(1250);
