//! The weighted round robin strategy.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::Instant;

use super::super::{Candidates, Choice, End, Member, RequestInfo, Strategy};
use crate::xds::balancing::Weighting;

/// A pick tries at most this many scheduler turns per endpoint before it falls back to least request.
const TURNS: usize = 8;
/// The minimum weight, as a fraction of the largest, so that a server with absurd reports cannot get all traffic.
const LEAST: f32 = 0.1;
/// Marks a scheduler whose starting position has not been chosen yet.
const NOBODY: u64 = u64::MAX;

/// Weighted round robin by server-reported utilization, as in gRPC (gRFC A58).
///
/// `weight = rps / (utilization + eps / rps × penalty)` replaces an endpoint's assigned weight. A weight applies from
/// the end of the blackout period until it expires. Endpoints without one get the mean. A static stride scheduler picks
/// endpoints in turn, and weights are refreshed once per update period.
///
/// The strategy equalizes utilization, not latency, and degrades sharply when servers run above their allocated
/// capacity (see `docs/performance.md`).
#[derive(Debug, Clone, Copy)]
pub struct WeightedRoundRobin {
    /// The strategy's parameters.
    pub weighting: Weighting,
    start: Instant,
}

impl Default for WeightedRoundRobin {
    /// Uses gRPC's defaults.
    fn default() -> Self {
        Weighting::default().into()
    }
}

impl From<Weighting> for WeightedRoundRobin {
    fn from(weighting: Weighting) -> Self {
        Self { weighting, start: Instant::now() }
    }
}

/// The weight derived from a server's load reports.
#[derive(Debug, Default)]
pub struct Reported {
    /// `f32` bits.
    weight: AtomicU32,
    /// The times of the first and last report, in milliseconds since the strategy's start plus one; 0 means never.
    first: AtomicU64,
    last: AtomicU64,
}

/// The scheduler's position and current weights.
#[derive(Debug)]
pub struct Turns {
    next: AtomicU64,
    /// When the weights were last refreshed, in the same time format as [`Reported`]; 0 means never.
    updated: AtomicU64,
    /// Weights relative to the largest, in candidate order, as `f32` bits.
    weights: Box<[AtomicU32]>,
}

impl WeightedRoundRobin {
    fn now(&self) -> u64 {
        milliseconds(self.start.elapsed()).saturating_add(1)
    }

    fn usable(&self, reported: &Reported, now: u64) -> Option<f32> {
        let (first, last) = (reported.first.load(Relaxed), reported.last.load(Relaxed));
        let counts =
            first > 0 && now.saturating_sub(first) >= milliseconds(self.weighting.blackout) && !self.is_over(last, now);
        counts.then(|| f32::from_bits(reported.weight.load(Relaxed)))
    }

    fn is_over(&self, last: u64, now: u64) -> bool {
        now.saturating_sub(last) >= milliseconds(self.weighting.expiry)
    }

    fn update(&self, candidates: &Candidates<'_, Arc<Reported>>, turns: &Turns, now: u64) {
        let usable = |at| self.usable(candidates.node(at), now);
        let known = || (0..candidates.len()).filter_map(usable);
        let n = known().count();
        let (largest, mean) = (known().fold(0.0, f32::max), known().sum::<f32>() / n.max(1) as f32);
        for (at, weight) in turns.weights.iter().enumerate() {
            // With fewer than two weights it is plain round robin.
            let part = if n < 2 || largest <= 0.0 { 1.0 } else { usable(at).unwrap_or(mean) / largest };
            weight.store(part.max(LEAST).to_bits(), Relaxed);
        }
    }
}

/// Converts to milliseconds, saturating at `u64::MAX`.
fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Strategy for WeightedRoundRobin {
    type Node = Arc<Reported>;
    type Table = Turns;

    fn node(&self, _: SocketAddr) -> Self::Node {
        Arc::default()
    }

    fn table(&self, members: &[Member<Self::Node>]) -> Turns {
        let weights = members.iter().map(|_| AtomicU32::new(1f32.to_bits())).collect();
        Turns { next: AtomicU64::new(NOBODY), updated: AtomicU64::new(0), weights }
    }

    fn choose(&self, candidates: &Candidates<'_, Self::Node>, turns: &Turns, _: &RequestInfo<'_>) -> Choice {
        let (n, now) = (candidates.len() as u64, self.now());
        let updated = turns.updated.load(Relaxed);
        let due = updated == 0 || now.saturating_sub(updated) >= milliseconds(self.weighting.update);
        // Only one of the threads that find the refresh due performs it.
        if due && turns.updated.compare_exchange(updated, now, Relaxed, Relaxed).is_ok() {
            self.update(candidates, turns, now);
        }
        if turns.next.load(Relaxed) == NOBODY {
            // Start at a random position, so clients started together are not in lockstep. The first writer wins.
            let _ = turns.next.compare_exchange(NOBODY, candidates.random() >> 32, Relaxed, Relaxed);
        }
        for _ in 0..candidates.len() * TURNS {
            let turn = turns.next.fetch_add(1, Relaxed);
            let (at, round) = ((turn % n) as usize, turn / n);
            if !candidates.accepts(at, candidates.random()) {
                continue;
            }
            let weight = f32::from_bits(turns.weights[at].load(Relaxed));
            // An endpoint is picked in the rounds where the integer part of round × weight increases. Each has an
            // offset, so that high-weight endpoints are not all picked in the same round.
            let offset = f64::from(at as u32) * 0.5;
            let steps = |round: u64| (round as f64 * f64::from(weight.min(1.0)) + offset).floor();
            if weight >= 1.0 || steps(round + 1) > steps(round) {
                return Choice { at, over: None };
            }
        }
        candidates.least_loaded()
    }

    fn ended(&self, reported: &Self::Node, end: &End<'_>) {
        let Some(report) = end.report else { return };
        let Some(utilization) = report.utilization().filter(|_| report.rps_fractional > 0.0) else { return };
        let rps = report.rps_fractional;
        let weight = (rps / (utilization + report.eps / rps * self.weighting.error_penalty)) as f32;
        if !weight.is_finite() {
            return;
        }
        let now = self.now();
        reported.weight.store(weight.to_bits(), Relaxed);
        if reported.first.load(Relaxed) == 0 || self.is_over(reported.last.load(Relaxed), now) {
            reported.first.store(now, Relaxed);
        }
        reported.last.store(now, Relaxed);
    }
}
