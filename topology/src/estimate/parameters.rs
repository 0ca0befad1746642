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
    /// How long a symptom is left alone when it has followed its calls twice.
    pub(super) patience: Duration,
    /// The strength of a suspicion. Each path is examined millions of times a day.
    pub(super) suspicion: f64,
    /// The strength of a verdict.
    pub(super) verdict: f64,
    /// The strength of a decision that is cheap to correct, such as passing a step. It is wrong once in 100 times.
    pub(super) decision: f64,
    /// The strength that supports other evidence. Sides that are alike reach it about once in 20 times.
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
    /// The fractions of a source's calls that keep comparing paths after a tie: in its region, and outside.
    pub(super) after_tie: (f64, f64),
    /// The largest trial. A neighbor at the default target utilization has room for it.
    pub(super) largest_trial: f64,
    /// The calls per second that a trial spares the symptom. That many show a difference in one or two reports.
    pub(super) trial_sample: f64,
    /// The least and the most that a step adds to a destination beyond its proven load, as a fraction of its load.
    pub(super) unproven_step: (f64, f64),
    /// The factor by which each step of a recovery raises the share: six steps lead from 0.5% to everything.
    pub(super) growth: f64,
    /// The fraction of its success rate at which an overloaded destination is held.
    pub(super) relief: f64,
}

pub(super) const P: Parameters = Parameters {
    window: Duration::from_secs(30),
    memory: Duration::from_secs(600),
    persistence: Duration::from_secs(3),
    patience: Duration::from_secs(60),
    suspicion: 20.0,
    verdict: 6.0,
    decision: 4.6,
    hint: 2.0,
    error_gap: 0.02,
    latency_ratio: 2.0,
    latency_gap: 0.01,
    rare_errors: 0.005,
    total_failure: 0.9,
    after_tie: (0.02, 0.003),
    largest_trial: 0.25,
    trial_sample: 20.0,
    unproven_step: (0.12, 0.3),
    growth: 3.0,
    relief: 0.85,
};

/// After this long every client has reported once more.
pub(super) const REPORTED: Duration = Duration::from_millis(1250);
