//! Bounded load: the endpoint that hashing prefers is skipped while it exceeds its share of the requests in flight.
//!
//! Mirrokni, Thorup, Zadimoghaddam, "Consistent Hashing with Bounded Loads" (2016): with a bound of `c` times the mean,
//! at most `1 / (c − 1)²` endpoints are skipped on average.

use super::super::Candidates;

/// The mean is taken over at most this many endpoints, sampled at random.
const SAMPLE: usize = 32;

/// The limit on an endpoint's requests in flight: `⌈bound × (mean + 1) × weight⌉`, with weights in multiples of the
/// mean weight. The added 1 is the request being placed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    in_flight_per_weight: f64,
}

impl Room {
    pub(super) fn of<N>(candidates: &Candidates<'_, N>, bound: f64) -> Self {
        let n = candidates.len();
        let sample = |at: usize| (f64::from(candidates.in_flight(at)), candidates.weight(at));
        let add = |sum: (f64, f64), one: (f64, f64)| (sum.0 + one.0, sum.1 + one.1);
        let taken = n.min(SAMPLE);
        let (in_flight, weight) = if n <= SAMPLE {
            (0..n).map(sample).fold((0.0, 0.0), add)
        } else {
            (0..SAMPLE).map(|_| sample((candidates.random() % n as u64) as usize)).fold((0.0, 0.0), add)
        };
        Self { in_flight_per_weight: bound * (in_flight + taken as f64) / weight.max(f64::MIN_POSITIVE) }
    }

    /// Whether an endpoint can take one more request. If it is only partly open, `chance` (random or a hash) decides.
    pub(super) fn is_at<N>(self, candidates: &Candidates<'_, N>, at: usize, chance: u64) -> bool {
        let most = (self.in_flight_per_weight * candidates.weight(at)).ceil();
        candidates.accepts(at, chance) && f64::from(candidates.in_flight(at)) < most
    }
}

/// Returns the first endpoint in `order` with room for the key. Checks at most twice as many entries as endpoints.
///
/// The key itself determines whether an endpoint in slow start accepts it, so each key moves there only once.
pub(super) fn first_with_room<N>(
    candidates: &Candidates<'_, N>,
    bound: f64,
    key: u64,
    order: impl Iterator<Item = usize>,
) -> Option<usize> {
    let chance = mix(key, 2);
    let mut order = order.take(candidates.len() * 2);
    let first = order.next()?;
    // Usually the first endpoint is idle, so the mean need not be computed.
    if candidates.in_flight(first) == 0 && candidates.accepts(first, chance) {
        return Some(first);
    }
    let room = Room::of(candidates, bound);
    std::iter::once(first).chain(order).find(|at| room.is_at(candidates, *at, chance))
}

/// A well-mixed hash of two numbers (the finaliser of MurmurHash3), used to build rings and tables.
pub(super) fn mix(one: u64, other: u64) -> u64 {
    let mut hash = one ^ other.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    for factor in [0xff51_afd7_ed55_8ccd_u64, 0xc4ce_b9fe_1a85_ec53] {
        hash = (hash ^ (hash >> 33)).wrapping_mul(factor);
    }
    hash ^ (hash >> 33)
}

/// The hash of an address, the same in every process.
pub(super) fn hash_of(address: std::net::SocketAddr) -> u64 {
    let (high, low) = match address.ip() {
        std::net::IpAddr::V4(ip) => (0, u64::from(ip.to_bits())),
        std::net::IpAddr::V6(ip) => ((ip.to_bits() >> 64) as u64, ip.to_bits() as u64),
    };
    mix(mix(high, low), u64::from(address.port()))
}
