//! Tells slow calls from streams, anew in each shift.
//!
//! Streams stay where they were opened, so the other side always looks faster. But only slow calls leave with the share. A few
//! open calls show that only once all calls have left, which `recovery` checks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Field, LASTING, Shift};
use crate::estimate::counts::{Counts, Signal};
use crate::estimate::history::PERSISTENT;

/// With fewer open calls, chance hides how their mean follows the share.
const FEW: f64 = 10.0;

/// The calls that slowness keeps in progress on the origins.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct OpenCalls {
    /// When the last trial began, and the most that there have been since.
    began: Duration,
    peak: f64,
    /// The fewest calls of any kind in progress since then.
    fewest: f64,
    /// At the present shares: their sum over steps, and the number of steps.
    seen: (f64, f64),
    /// Whether they have fallen with the share.
    pub(super) are_slow: bool,
}

impl OpenCalls {
    /// The shares have changed.
    pub(super) fn restart(&mut self) {
        (self.peak, self.seen) = (self.peak.max(self.seen.0 / self.seen.1.max(1.0)), (0.0, 0.0));
    }

    /// Whether they are so many that they should have fallen by now, and have not.
    pub(super) fn are_in_doubt(&self) -> bool {
        self.peak >= FEW && !self.are_slow
    }
}

impl Shift {
    /// The origins' calls in progress, and the part of them that is not usual.
    fn count_open_calls(&self, field: &Field<'_>) -> (f64, f64) {
        let origins = self.origins(field.paths);
        let all: f64 = origins.iter().map(|it| it.callers.unheld(field.scope.now)).sum();
        let share: f64 = origins.iter().map(|it| it.share).sum();
        (all, all - self.symptom.comparison.reference * field.rate * share)
    }

    /// The open calls before a trial.
    pub(super) fn open_calls(&self, field: &Field<'_>) -> OpenCalls {
        let recent: Counts = self.origins(field.paths).iter().map(|path| path.history.last(PERSISTENT)).sum();
        let added = recent.of(Signal::Latency).0 - self.symptom.comparison.reference * recent.issued;
        let peak = self.count_open_calls(field).1.max(added / PERSISTENT as f64);
        OpenCalls { began: field.scope.now, peak, fewest: f64::MAX, ..OpenCalls::default() }
    }

    /// Whether the open calls are streams, after the time `measured` at the present shares.
    pub(super) fn are_streams(&mut self, measured: Duration, field: &Field<'_>) -> bool {
        if self.recurs(field.paths, field.scope.now) {
            self.open.are_slow = true;
            return false;
        }
        let (kept, OpenCalls { began, peak, fewest, seen, .. }) = (self.kept(field.paths), self.open);
        let (all, added) = self.count_open_calls(field);
        (self.open.fewest, self.open.seen) = (fewest.min(all), (seen.0 + added, seen.1 + 1.0));
        let open = self.open.seen.0 / self.open.seen.1;
        let arrived = peak.min(self.whole() * field.rate * measured.as_secs_f64() / 2.0).max(0.0);
        let (fall, expected) = (peak - open, (1.0 - kept) * arrived);
        // If the others are gone too, streams or a shared fault have ended.
        self.open.are_slow = fall >= expected / 2.0 && open >= (kept * peak - 1.0) / 3.0;
        // A queue may still have been growing during the trial.
        let is_clear = self.steps > 0 && fall < expected / 2.0 && expected - fall.max(0.0) >= 2.5 * arrived.sqrt();
        // A few slow calls vary so much that some report has fewer than their mean.
        let mean = kept * (peak + self.symptom.comparison.reference * field.rate * self.whole());
        let stay = (!self.open.are_slow && measured >= LASTING) || (peak < FEW && self.open.fewest >= mean.max(2.0));
        let is_queue = fall < 0.0 && self.origins.keys().any(|to| field.scope.falls_behind(to, &field.paths[to]));
        !is_queue && (is_clear || (stay && field.scope.now >= began + 2 * LASTING))
    }
}
