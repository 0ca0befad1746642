//! Whether the queue at one destination grows or drains.
//!
//! A slow destination and an overloaded one both keep many calls open, but only in a queue does the wait keep changing. All
//! of this cluster's calls wait in the same queue, so together they show a change that one path has too few calls for.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counts::{Counts, Signal};
use super::parameters::*;

/// Changes in both directions within this time are noise.
const REVERSAL: Duration = REPORTED.saturating_mul(2);

/// The calls of all sources to one destination.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Queue {
    /// Calls per second, by the last report of each caller.
    pub(super) latest: Counts,
    /// Whether more of them fail than usual.
    pub(super) fails: bool,
    /// The mean latency since it last changed, and the seconds that this covers.
    steady: (f64, f64),
    /// When it last rose, and when it last fell.
    rose: Duration,
    fell: Duration,
}

impl Queue {
    /// Takes the `latest` calls, `elapsed` after the last ones.
    pub(super) fn step(&mut self, latest: Counts, usual_errors: f64, elapsed: Duration, now: Duration) {
        let (usual, (mean, covered)) = (latest.finished * usual_errors, &mut self.steady);
        (self.latest, self.fails) = (latest, latest.at_best().failed - usual > HINT * (1.0 + usual).sqrt());
        // In standard deviations. That of the square root of a count is one half, and the mean has its own.
        let (open, issued) = latest.of(Signal::Latency);
        let change = 2.0 * ((open + 1.0).sqrt() - (*mean * issued + 1.0).sqrt());
        let strength = change.powi(2) / 2.0 / (1.0 + 1.0 / covered.max(1.0));
        if issued > 0.0 && strength > VERDICT {
            *(if change > 0.0 { &mut self.rose } else { &mut self.fell }) = now;
            self.steady = (latest.latency(), 1.0);
        } else if issued > 0.0 && !elapsed.is_zero() {
            let elapsed = elapsed.min(REPORTED).as_secs_f64();
            *covered = (*covered + elapsed).min(WINDOW.as_secs_f64());
            *mean += (latest.latency() - *mean) * elapsed / *covered;
        }
    }

    /// Whether the wait has risen `since` then, and lately.
    pub(super) fn grows(&self, since: Duration, now: Duration) -> bool {
        self.rose > since.max(self.fell + REVERSAL) && now < self.rose + REVERSAL
    }

    pub(super) fn drains(&self, now: Duration) -> bool {
        self.fell > self.rose + REVERSAL && now < self.fell + LASTING
    }
}
