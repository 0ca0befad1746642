//! How many servers each strategy needs to meet a p99 target at the same load, which shows what switching saves.

use crate::scenarios;
use crate::strategies::Strategy;

/// The SLO: p99 under this many milliseconds, and at most one failed request in ten thousand. An idle fleet's
/// p99 is about 280 ms, the service time of the slowest requests.
pub(crate) const P99_MS: f64 = 350.0;
/// The demand, relative to the allocation of 100 servers.
pub(crate) const LOAD: f64 = 1.03;
const FEWEST: usize = 40;
const MOST: usize = 640;

/// The servers that each strategy needs, or `None` if [`MOST`] are not enough.
pub(crate) fn pods(seed: u64) -> Vec<(Strategy, Option<usize>)> {
    Strategy::ALL.into_iter().map(|strategy| (strategy, fewest(strategy, seed))).collect()
}

fn holds(strategy: Strategy, seed: u64, servers: usize) -> bool {
    let scenario = scenarios::shared("slo", LOAD, servers);
    let measured = strategy.run(&scenario, seed);
    measured.quantile_ms(0.99) <= P99_MS && measured.errors * 10_000 <= measured.requests
}

/// Uses bisection, because more servers are never worse, apart from noise.
fn fewest(strategy: Strategy, seed: u64) -> Option<usize> {
    if !holds(strategy, seed, MOST) {
        return None;
    }
    let (mut too_few, mut enough) = (FEWEST - 1, MOST);
    while enough - too_few > 1 {
        let middle = too_few + (enough - too_few) / 2;
        if holds(strategy, seed, middle) { enough = middle } else { too_few = middle }
    }
    Some(enough)
}
