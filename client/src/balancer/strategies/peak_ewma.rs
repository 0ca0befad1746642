//! The peak EWMA strategy.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::Instant;

use super::super::{Candidates, Choice, End, Member, Outcome, RequestInfo, Strategy};

/// Power of two choices by peak EWMA latency, as in Finagle and Linkerd. The load is `estimate × (in flight / weight +
/// 1)`.
///
/// A latency above the estimate replaces it. A lower one moves it by `1 − e^(−t/decay)`, where `t` is the time since
/// the last sample. One slow response therefore diverts traffic immediately, and the effect fades slowly. A fast
/// failure never lowers the estimate. Unlike the rest of the balancer, this strategy reads tokio's clock.
#[derive(Debug, Clone, Copy)]
pub struct PeakEwma {
    decay: Duration,
    unknown: Duration,
    start: Instant,
}

impl PeakEwma {
    /// Creates the strategy. In `decay`, the gap between an estimate and lower samples shrinks to 1/e. `unknown` is the
    /// latency assumed for an endpoint without samples.
    #[must_use]
    pub fn new(decay: Duration, unknown: Duration) -> Self {
        Self { decay: decay.max(Duration::from_millis(1)), unknown, start: Instant::now() }
    }

    /// Milliseconds since the start. Wraps after 49 days, which can only give an estimate the wrong age once.
    fn now(&self) -> u32 {
        self.start.elapsed().as_millis() as u32
    }

    fn after(&self, seconds: f32, sample: f32, passed: u32) -> f32 {
        if sample > seconds {
            return sample;
        }
        let old = (-(passed as f32) / 1e3 / self.decay.as_secs_f32()).exp();
        seconds * old + sample * (1.0 - old)
    }
}

impl Default for PeakEwma {
    /// Uses Linkerd's defaults: a decay of 10 s and an initial latency of 30 ms.
    fn default() -> Self {
        Self::new(Duration::from_secs(10), Duration::from_millis(30))
    }
}

fn pack(seconds: f32, at: u32) -> u64 {
    u64::from(seconds.to_bits()) << 32 | u64::from(at)
}

fn unpack(word: u64) -> (f32, u32) {
    (f32::from_bits((word >> 32) as u32), word as u32)
}

impl Strategy for PeakEwma {
    /// The estimate in seconds (`f32` bits) in the high half, and its timestamp in the low half.
    type Node = Arc<AtomicU64>;
    type Table = ();

    fn node(&self, _: SocketAddr) -> Self::Node {
        Arc::new(AtomicU64::new(pack(self.unknown.as_secs_f32(), self.now())))
    }

    fn table(&self, _: &[Member<Self::Node>]) {}

    fn choose(&self, candidates: &Candidates<'_, Self::Node>, (): &(), _: &RequestInfo<'_>) -> Choice {
        let now = self.now();
        candidates.two_choices(|at| {
            let (seconds, then) = unpack(candidates.node(at).load(Relaxed));
            // Divided by weight, this is estimate × (in flight / weight + 1): idle endpoints differ only in speed.
            f64::from(self.after(seconds, 0.0, now.wrapping_sub(then)))
                * (f64::from(candidates.in_flight(at)) + candidates.size(at))
        })
    }

    fn ended(&self, node: &Self::Node, end: &End<'_>) {
        let Some(latency) = end.latency.filter(|_| end.outcome != Outcome::Cancelled) else { return };
        let (seconds, at) = unpack(node.load(Relaxed));
        let (now, mut sample) = (self.now(), latency.as_secs_f32());
        if end.outcome == Outcome::Failure {
            sample = sample.max(seconds);
        }
        // Concurrent updates may lose a sample, but cannot corrupt the state.
        node.store(pack(self.after(seconds, sample, now.wrapping_sub(at)), now), Relaxed);
    }
}
