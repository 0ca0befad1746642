//! Tells slow calls from streams, anew in each shift.
//!
//! Streams stay where they were opened, so the other side always looks faster. But only slow calls make a source's calls in
//! progress fall, on all paths together, when it moves them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::path::{Path, PathMap};
use super::scope::Scope;
use super::shift::LASTING;
use crate::names::Locality;

/// A source's calls in progress.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct OpenCalls {
    /// Before the shift: all, those that the symptom added, and the standard deviation of the others.
    before: f64,
    added: f64,
    noise: f64,
    /// The most since then. A queue may still have been growing.
    peak: f64,
    /// At the present shares: their sum over steps, and the number of steps.
    seen: (f64, f64),
    /// Whether they have fallen, and for how many steps since the slow calls that were not moved have still been there.
    fallen: Option<u32>,
}

/// By the callers' last reports and by those before, without what the round trip to other regions adds.
fn total(paths: &PathMap, scope: &Scope<'_>) -> [f64; 2] {
    let of = |report: usize, (to, path): (&Locality, &Path)| {
        path.callers.in_progress(report, scope.now) - path.callers.latest(scope.now).issued * scope.round_trip(to)
    };
    [0, 1].map(|report| paths.iter().map(|(to, path)| of(report, (to, path))).sum())
}

impl OpenCalls {
    /// `rate` calls per second have this `latency` instead of their `usual` one.
    pub(super) fn new(rate: f64, latency: f64, usual: f64, paths: &PathMap, scope: &Scope<'_>) -> Self {
        let ([last, earlier], usual) = (total(paths, scope), usual * rate);
        let (before, added) = (last.midpoint(earlier), (latency * rate - usual).max(0.0));
        // Streams come and go too.
        let noise = usual.max(0.1 * (before - added)).sqrt().max(usual / 1.5);
        Self { before, added, noise, peak: last.max(earlier), ..Self::default() }
    }

    /// The shares have changed.
    pub(super) fn restart(&mut self) {
        (self.seen, self.fallen) = ((0.0, 0.0), None);
    }

    /// Whether they are slow calls, once that shows. The fraction `moved` of them has been elsewhere for the time `measured`.
    pub(super) fn are_slow(
        &mut self,
        moved: f64,
        measured: Duration,
        paths: &PathMap,
        scope: &Scope<'_>,
    ) -> Option<bool> {
        let [now, _] = total(paths, scope);
        (self.peak, self.seen) = (self.peak.max(now), (self.seen.0 + now, self.seen.1 + 1.0));
        let (fall, expected) = (self.before - self.seen.0 / self.seen.1, moved * self.added);
        let has_dipped = self.peak - now >= (0.75 * expected).max(5.0 * self.noise + 1.0);
        // If those are gone too, streams or a shared fault have ended.
        let are_left = self.before - now <= expected.midpoint(self.added);
        let has_fallen = has_dipped || fall >= (expected / 2.0).max(2.5 * self.noise);
        self.fallen = self.fallen.or(has_fallen.then_some(0)).map(|steps| if are_left { steps + 1 } else { 0 });
        if self.fallen >= Some(3) {
            return (moved > 0.45 || expected >= 8.0 * self.noise).then_some(true);
        }
        let is_clear =
            self.fallen.is_none() && expected - fall.max(0.0) >= 2.5 * (self.added + self.noise.powi(2)).sqrt();
        let wait = if self.fallen.is_some() { LASTING + LASTING / 2 } else { LASTING };
        (is_clear || (moved > 0.45 && measured >= wait)).then_some(false)
    }
}
