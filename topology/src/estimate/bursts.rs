//! Slowness that comes and goes, as with packet loss. Streams never do that, and a few reports without it prove nothing.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counts::{Counts, Signal};
use super::parameters::*;

/// The strength of a burst. Chance reaches it in about one report of 300, and seldom three times in a window.
const BURST: f64 = 3.6;

/// The recent bursts of slow calls on one path.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Bursts {
    /// The most calls in progress during the present burst, and their latency then.
    peak: Option<(f64, f64)>,
    /// When the last three began, newest first.
    began: [Option<Duration>; 3],
}

impl Bursts {
    /// The same after the `latest` calls per second. `usual` gives the calls of the path's baseline.
    pub(super) fn after(self, latest: Counts, usual: impl FnOnce() -> Counts, now: Duration) -> Self {
        let (open, latency) = (latest.of(Signal::Latency).0, latest.latency());
        // A lower share reduces only the first, and more new calls only the second.
        if self.peak.is_some_and(|peak| 3.0 * open < peak.0 && 3.0 * latency < peak.1 && latest.issued > 0.0) {
            Self { peak: None, ..self }
        } else if open > BURST + 1.0 && is_burst(latest, usual()) {
            let began = if self.peak.is_some() { self.began } else { [Some(now), self.began[0], self.began[1]] };
            Self { peak: self.peak.filter(|peak| peak.0 > open).or(Some((open, latency))), began }
        } else {
            self
        }
    }

    /// Whether they have been so frequent lately that more can be expected.
    pub(super) fn recur(&self, now: Duration) -> bool {
        let [newest, _, oldest] = self.began.map(|it| it.map_or(Duration::MAX, |at| now.saturating_sub(at)));
        oldest < WINDOW && newest < WINDOW / 2
    }

    /// Whether one has begun `since` then.
    pub(super) fn has_begun(&self, since: Duration) -> bool {
        self.began[0].is_some_and(|at| at > since)
    }

    /// Whether one has gone on without a break `since` then, as streams do.
    pub(super) fn has_lasted(&self, since: Duration) -> bool {
        self.peak.is_some() && !self.has_begun(since)
    }
}

/// In a busy service, most open calls are below the callers' minimums, and those add to the noise too. A pause in which
/// calls time out is judged by its errors.
fn is_burst(latest: Counts, usual: Counts) -> bool {
    let compared = latest.against(usual, Signal::Latency);
    let fails = latest.errors() >= usual.errors() + 0.1;
    !fails && compared.is_worse(BURST) && compared.excess() * latest.issued > 5.0 * latest.held.sqrt()
}
