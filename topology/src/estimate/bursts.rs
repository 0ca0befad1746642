//! Slowness that comes and goes, as with packet loss. Streams never do that, and a few reports without it prove nothing.
//!
//! Batches and garbage collection cause bursts too, so they count only when they are more frequent than usual on their path.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counts::{Counts, Signal};
use super::parameters::*;

/// The strength of a burst, and the bursts per second that chance causes.
const BURST: f64 = 3.6;
const BY_CHANCE: f64 = 1.0 / 300.0;
/// The bursts per second on a faulty path, and the strength with which they must have become more frequent. It takes three or
/// more, since one may be by chance and one a stall that all zones share.
const FAULTY: f64 = 0.12;
const RECURRING: f64 = 7.5;
/// For how long after one the next can be expected.
const EXPECTED: Duration = Duration::from_secs(15);
/// A new path counts as having had no burst for so many seconds, so that an early fault does not become usual.
const PRIOR: f64 = 150.0;

/// The bursts of slow calls on one path.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Bursts {
    /// The most calls in progress during the present burst, and their latency then.
    peak: Option<(f64, f64)>,
    /// When the last one began, and the strength with which they had become more frequent by then (a CUSUM test).
    last: Option<Duration>,
    strength: f64,
    /// Their number and the seconds with reports, which both fade, and when that was updated.
    count: f64,
    seconds: f64,
    updated: Duration,
}

impl Bursts {
    /// The same after the `latest` calls per second. `usual` gives the calls of the path's baseline.
    pub(super) fn after(mut self, latest: Counts, usual: impl FnOnce() -> Counts, now: Duration) -> Self {
        let (open, latency) = (latest.of(Signal::Latency).0, latest.latency());
        let elapsed = now.saturating_sub(self.updated).min(REPORTED);
        let kept = 1.0 - elapsed.div_duration_f64(MEMORY);
        (self.count, self.seconds, self.updated) =
            (self.count * kept, self.seconds * kept + elapsed.as_secs_f64(), now);
        // A lower share reduces only the first, and more new calls only the second.
        if self.peak.is_some_and(|peak| 3.0 * open < peak.0 && 3.0 * latency < peak.1 && latest.issued > 0.0) {
            self.peak = None;
        } else if open > BURST && is_burst(latest, usual()) {
            if self.peak.is_none() {
                let (usual, gap) = (self.frequency(), now.saturating_sub(self.last.unwrap_or_default()));
                let faulty = FAULTY.max(3.0 * usual);
                let earlier = (self.strength - (faulty - usual) * gap.as_secs_f64()).max(0.0);
                self.strength = (earlier + (faulty / usual).ln()).min(2.0 * VERDICT);
                (self.count, self.last) = (self.count + 1.0, Some(now));
            }
            self.peak = self.peak.filter(|peak| peak.0 > open).or(Some((open, latency)));
        }
        self
    }

    /// Their usual number per second.
    fn frequency(&self) -> f64 {
        (self.count / (self.seconds + PRIOR)).clamp(BY_CHANCE, 2.0 * FAULTY)
    }

    /// The reports of which all but one must be slow, so that its usual bursts do not pass for lasting slowness.
    pub(super) fn persistent(&self) -> usize {
        1 + ((PERSISTENT - 1) as f64 * BY_CHANCE.log(self.frequency())).round() as usize
    }

    /// Whether they have been so frequent lately that more can be expected.
    pub(super) fn recur(&self, now: Duration) -> bool {
        self.strength >= RECURRING && self.last.is_some_and(|at| now < at + EXPECTED)
    }

    /// Makes recurring ones usual sooner, because a comparison has found no better path.
    pub(super) fn adopt(&mut self) {
        if self.strength >= RECURRING {
            (self.strength, self.count) = (0.0, self.count + 3.0);
        }
    }

    /// Whether one has begun `since` then.
    pub(super) fn has_begun(&self, since: Duration) -> bool {
        self.last.is_some_and(|at| at > since)
    }

    /// Whether one has gone on without a break `since` then, as streams do.
    pub(super) fn has_lasted(&self, since: Duration) -> bool {
        self.peak.is_some() && !self.has_begun(since)
    }
}

/// In a busy service, most open calls are below the callers' minimums, and those add to the noise too. A single one may be
/// from a caller with a fixed period. A pause in which calls time out is judged by its errors.
fn is_burst(latest: Counts, usual: Counts) -> bool {
    let compared = latest.against(usual, Signal::Latency);
    let fails = latest.errors() >= usual.errors() + 0.1;
    !fails && compared.is_worse(BURST) && compared.excess() * latest.issued > 5.0 * (latest.held - 1.0).max(0.0).sqrt()
}
