//! Least request among a fixed number of random candidates.

use std::net::SocketAddr;

use super::super::{Candidates, Choice, Member, RequestInfo, Strategy};

/// Draws a fixed number of candidates and picks the one with the fewest requests in flight per weight. With two, this is
/// classic power of two choices. Unlike [`LeastRequest`](super::super::LeastRequest), it ignores latency.
#[derive(Debug, Clone, Copy)]
pub struct RandomChoices {
    count: u32,
}

impl RandomChoices {
    /// Compares `count` candidates, limited to the range from 2 to 10 as in gRPC.
    #[must_use]
    pub fn new(count: u32) -> Self {
        Self { count: count.clamp(2, 10) }
    }
}

impl Strategy for RandomChoices {
    type Node = ();
    type Table = ();

    fn node(&self, _: SocketAddr) {}

    fn table(&self, _: &[Member<()>]) {}

    fn choose(&self, candidates: &Candidates<'_, ()>, (): &(), _: &RequestInfo<'_>) -> Choice {
        let load = |at| f64::from(candidates.in_flight(at));
        (2..self.count).fold(candidates.two_choices(load), |best, _| {
            let challenge = candidates.against_another(best.at, load);
            Choice { over: challenge.over.or(best.over), ..challenge }
        })
    }
}
