//! The values that decide when traffic moves.
//!
//! A *strength* is a natural log-likelihood ratio: a strength of `n` arises by chance about once in `e^n` tries.

use std::time::Duration;

/// After this long every client has reported once more.
pub(super) const REPORTED: Duration = Duration::from_millis(1250);
/// How long a symptom must last to be more than a burst: three reports.
pub(super) const PERSISTENCE: Duration = Duration::from_secs(3);
pub(super) const PERSISTENT: usize = PERSISTENCE.as_secs() as usize;
/// How long the paths in use must have been worse before one that still fails is preferred.
pub(super) const LASTING: Duration = Duration::from_secs(5);
/// How long calls are kept apart from the baseline. It is enough to find 10% errors at a few calls a second.
pub(super) const WINDOW: Duration = Duration::from_secs(30);
/// How long a symptom is left alone when it has followed its calls twice.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// The time constant of the baseline. Errors that creep up over minutes must still stand out.
pub(super) const MEMORY: Duration = Duration::from_secs(600);

/// The strength of a suspicion. Each path is examined millions of times a day.
pub(super) const SUSPICION: f64 = 20.0;
/// The strength of a verdict.
pub(super) const VERDICT: f64 = 6.0;
/// The strength of a decision that is cheap to correct, such as passing a step. It is wrong once in 100 times.
pub(super) const DECISION: f64 = 4.6;
/// The strength that supports other evidence. Sides that are alike reach it about once in 20 times.
pub(super) const HINT: f64 = 2.0;

/// The least difference in error ratio that is worth moving calls.
pub(super) const ERROR_GAP: f64 = 0.02;
/// A path that failed more than this is tested as if it had failed this much, so that a partial recovery does not pass.
pub(super) const WORST_GAP: f64 = 0.3;
/// The least ratio of latencies that is worth moving calls, and their least difference in seconds.
pub(super) const LATENCY_RATIO: f64 = 2.0;
pub(super) const LATENCY_GAP: f64 = 0.01;
/// The error ratio that any healthy path may have, so that one failure decides nothing.
pub(super) const RARE_ERRORS: f64 = 0.005;
/// The error ratio of a total failure. Calls cannot do worse elsewhere, so it is left in one step.
pub(super) const TOTAL_FAILURE: f64 = 0.9;

/// The fraction of a source's calls that keep comparing the paths in its region after a tie. A path is in use above it.
pub(super) const SAMPLE: f64 = 0.02;
/// The largest trial. A neighbor at the default target utilization has room for it.
pub(super) const LARGEST_TRIAL: f64 = 0.25;
/// The factor by which each step of a recovery raises the share: six steps lead from 0.5% to everything.
pub(super) const GROWTH: f64 = 3.0;
/// The fraction of its success rate at which an overloaded destination is held.
pub(super) const RELIEF: f64 = 0.85;
