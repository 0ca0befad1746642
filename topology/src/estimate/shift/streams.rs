//! Tells slow calls from streams, anew in each shift.
//!
//! Streams stay where they were opened, so the other side always looks faster. But their number is steady, while that of slow
//! calls follows the share and varies between reports. Each explanation predicts the next report, and the better one wins.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Field, Shift};
use crate::estimate::STEP;
use crate::estimate::counts::{Counts, Signal};
use crate::estimate::parameters::*;

/// The variance of the calls in progress on any path: a stream or a call comes or goes every few reports.
const LEAST_NOISE: f64 = 0.4;
/// With fewer open calls, chance hides how they follow the share. `recovery` checks those once all calls have left.
const FEW: f64 = 10.0;
/// After this long, slow calls must have become the better explanation.
const DECIDED_WITHIN: Duration = Duration::from_secs(14);

/// A number of open calls, as estimated by a Kalman filter.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
struct Level {
    mean: f64,
    variance: f64,
}

impl Level {
    /// Takes a measurement of this `part` of it, with a variance of `noise`. Returns the measurement's log-likelihood.
    fn observe(&mut self, open: f64, part: f64, noise: f64) -> f64 {
        let (error, spread) = (open - part * self.mean, part.powi(2) * self.variance + noise);
        let (gain, drift) = (part * self.variance / spread, noise / 20.0);
        *self = Self { mean: self.mean + gain * error, variance: (1.0 - gain * part) * self.variance + drift };
        -(error.powi(2) / spread + spread.ln()) / 2.0
    }
}

/// The origins' calls in progress.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct OpenCalls {
    /// When they were first and last counted.
    began: Duration,
    counted: Duration,
    /// The origins' whole share, and the calls that are usually open at that share.
    whole: f64,
    usual: f64,
    /// The number of the others if they are streams, and at the whole share if they are slow calls.
    streams: Level,
    slow: Level,
    /// The strength with which they are slow calls.
    strength: f64,
}

impl OpenCalls {
    pub(super) fn are_slow(&self) -> bool {
        self.strength > 0.0
    }

    /// Whether they are so many that they should have fallen by now, and have not.
    pub(super) fn are_in_doubt(&self) -> bool {
        self.streams.mean >= FEW && !self.are_slow()
    }

    /// The longer a shift goes on, the more it must have shown. A trial alone needs time, because evenly paced calls are steady too.
    pub(super) fn are_streams(&self, has_stepped: bool) -> bool {
        let spent = self.counted.saturating_sub(self.began).div_duration_f64(DECIDED_WITHIN);
        self.strength <= (VERDICT * (spent - 1.0)).min(HINT)
            && (has_stepped || self.counted >= self.began + 2 * LASTING)
    }

    fn observe(&mut self, open: f64, kept: f64, noise: f64) {
        let has_risen = open > self.streams.mean + 2.0 * (self.streams.variance + noise).sqrt();
        let slow = self.slow.observe(open, kept, noise + kept * self.slow.mean.max(0.0));
        let mut strength = slow - self.streams.observe(open, 1.0, noise);
        // More streams may have opened.
        if has_risen {
            (self.streams, strength) = (Level { mean: open, variance: noise }, strength.min(0.0));
        }
        // Another event may distort any one report.
        self.strength = (self.strength + strength.clamp(-DECISION, VERDICT / 2.0)).min(DECISION);
    }
}

impl Shift {
    /// Counts the origins' open calls, once per report. `there` are the receivers' calls, which include no old streams.
    pub(super) fn count_open_calls(&mut self, there: Counts, field: &Field<'_>) {
        let (now, whole, origins) = (field.scope.now, self.whole(), self.origins(field.paths));
        let kept = origins.iter().map(|it| it.share).sum::<f64>() / whole;
        if self.signal() != Signal::Latency || now + STEP < self.open.counted + REPORTED || !kept.is_normal() {
            return;
        }
        let before: Counts = origins.iter().map(|it| it.usual(Counts::default())).sum();
        let latest: Counts = origins.iter().map(|it| it.latest(now)).sum();
        // Calls of the usual latency leave with the share in either case.
        let latency = before.surely_without_streams().min((there.open + 1.0) / there.issued);
        let fast = latency * field.rate * whole;
        let (open, noise) = (latest.open + (1.0 - kept) * fast, LEAST_NOISE + kept * fast);
        if self.open.whole == whole && now <= self.open.counted + LASTING {
            self.open.observe(open - self.open.usual, kept, noise);
            self.open.counted = now;
            return;
        }
        let usual = latest.held + self.symptom.comparison.reference * field.rate * whole;
        let streams = Level { mean: open - usual, variance: noise };
        let slow = Level { mean: streams.mean / kept, variance: noise + streams.mean.max(0.0) };
        let strength = self.open.strength.max(0.0);
        self.open = OpenCalls { began: now, counted: now, whole, usual, streams, slow, strength };
    }
}
