//! The Prequal hot-cold strategy.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use super::super::{Candidates, Choice, End, Member, Outcome, RequestInfo, Strategy};

/// The ORCA metric in which a server reports its requests in flight.
const IN_FLIGHT: &str = "in_flight";
/// The quantile above which a server is hot: 2^-0.25, as in the paper.
const HOT: f64 = 0.840_9;
/// The number of candidates per request.
const DRAWS: usize = 4;
/// One in this many requests drawn for an idle server goes there regardless of its last report, because only a new
/// response can show that it has recovered.
const ASK_AGAIN: u64 = 16;
/// The weight of one latency sample in the moving average.
const WEIGHT: f32 = 0.2;

/// Applies Prequal's hot-cold rule to the load that servers report with each response, without probes.
///
/// See Wydrowski et al., "Load is not what you should balance: Introducing Prequal" (NSDI 2024). A server is *hot*
/// while its reported requests in flight (the ORCA metric `in_flight`, across all clients) exceed the 0.84 quantile of
/// its peers. The strategy picks the cold candidate with the lowest latency. If all are hot, it picks the one with the
/// fewest requests in flight.
///
/// Load data is only as fresh as the last response, so each client must send each server many requests per second.
/// `docs/performance.md` shows the cost of stale data.
#[derive(Debug, Clone, Copy, Default)]
pub struct HotCold;

/// A server's reported load and measured latency.
#[derive(Debug, Default)]
pub struct Said {
    in_flight: AtomicU32,
    /// `f32` bits of the mean latency in seconds; 0: not known.
    latency: AtomicU32,
}

/// The load above which a server is hot. With n endpoints, it is recomputed every n picks.
#[derive(Debug)]
pub struct Threshold {
    picks: AtomicU32,
    in_flight: AtomicU32,
}

impl Strategy for HotCold {
    type Node = Arc<Said>;
    type Table = Threshold;

    fn node(&self, _: SocketAddr) -> Self::Node {
        Arc::default()
    }

    fn table(&self, _: &[Member<Self::Node>]) -> Threshold {
        Threshold { picks: AtomicU32::new(0), in_flight: AtomicU32::new(u32::MAX) }
    }

    fn choose(&self, candidates: &Candidates<'_, Self::Node>, table: &Threshold, _: &RequestInfo<'_>) -> Choice {
        let hot = table.of(candidates);
        // Cold ranks before hot. Cold servers rank by latency, hot ones by local plus reported requests in flight.
        let rank = |at: usize| {
            let (reported, own) = (candidates.node(at), candidates.in_flight(at));
            let in_flight = reported.in_flight.load(Relaxed).saturating_add(own);
            let latency = f32::from_bits(reported.latency.load(Relaxed)) * (own as f32 + 1.0);
            if in_flight > hot { (true, in_flight as f32) } else { (false, latency) }
        };
        let first = candidates.draw();
        if candidates.in_flight(first) == 0 && candidates.random().is_multiple_of(ASK_AGAIN) {
            return Choice { at: first, over: None };
        }
        let mut best = (first, rank(first));
        let mut over = None;
        for _ in 1..DRAWS.min(candidates.len()) {
            let at = candidates.draw_other(best.0);
            let its = rank(at);
            if its < best.1 && candidates.may_relieve(best.0, at) {
                over = Some(best.0);
                best = (at, its);
            } else if at != best.0 {
                over = over.or(Some(at));
            }
        }
        Choice { at: best.0, over }
    }

    fn ended(&self, reported: &Self::Node, end: &End<'_>) {
        if let Some(in_flight) = end.report.and_then(|report| report.named_metrics.get(IN_FLIGHT)) {
            reported.in_flight.store(in_flight.clamp(0.0, 1e9) as u32, Relaxed);
        }
        if let Some(sample) = end.latency.filter(|_| end.outcome == Outcome::Success) {
            let (before, sample) = (f32::from_bits(reported.latency.load(Relaxed)), sample.as_secs_f32());
            let mean = if before == 0.0 { sample } else { before + WEIGHT * (sample - before) };
            reported.latency.store(mean.to_bits(), Relaxed);
        }
    }
}

impl Threshold {
    fn of(&self, candidates: &Candidates<'_, Arc<Said>>) -> u32 {
        if !self.picks.fetch_add(1, Relaxed).is_multiple_of(candidates.len() as u32) {
            return self.in_flight.load(Relaxed);
        }
        // Use all endpoints or a fixed-size sample, which needs no allocation and suffices for a quantile.
        let mut sample = [0u32; 32];
        let n = candidates.len();
        let taken = n.min(sample.len());
        for (i, one) in sample[..taken].iter_mut().enumerate() {
            let at = if n <= taken { i } else { (candidates.random() % n as u64) as usize };
            *one = candidates.node(at).in_flight.load(Relaxed);
        }
        sample[..taken].sort_unstable();
        let threshold = sample[(taken as f64 * HOT) as usize];
        self.in_flight.store(threshold, Relaxed);
        threshold
    }
}
