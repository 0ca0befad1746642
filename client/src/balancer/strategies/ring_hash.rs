//! The ring hash strategy.

use std::net::SocketAddr;

use super::super::hash_keys::HashKeys;
use super::super::{Candidates, Choice, Member, RequestInfo, Strategy};
use super::bounded::{first_with_room, hash_of, mix};
use crate::xds::balancing::Ring;

/// The range of ring entries for the highest-weight endpoint. It gets fewer when there are very many endpoints.
const MAX_POINTS: usize = 256;
const MIN_POINTS: usize = 16;
/// The ring size above which endpoints get fewer entries, even if the configuration allows more.
const LARGEST_RING: usize = 1 << 20;

/// Consistent hashing on a ring with bounded load. Equal keys go to the same endpoint, and an endpoint change moves few
/// keys.
///
/// See Karger et al. (1997). Each endpoint has up to 256 ring entries in proportion to its weight, unless the size
/// limits require more or fewer. A key goes to the first endpoint at or after its position that is below the load
/// bound. A request without a key gets a random one.
#[derive(Debug, Clone, Copy)]
pub struct RingHash {
    /// The limit on an endpoint's requests in flight, as a multiple of the mean. Must be greater than 1.
    pub bound: f64,
    /// The minimum ring size. Values above 2²⁰ count as 2²⁰.
    pub least: u32,
    /// The maximum ring size. Each endpoint still gets at least one entry.
    pub most: u32,
}

impl Default for RingHash {
    /// Bounds load at 1.25 times the mean and does not limit the ring size.
    fn default() -> Self {
        Ring::default().into()
    }
}

impl From<Ring> for RingHash {
    fn from(ring: Ring) -> Self {
        Self { bound: f64::from(ring.bound_percent) / 100.0, least: ring.least, most: ring.most }
    }
}

impl Strategy for RingHash {
    type Node = ();
    /// Ring entries sorted by hash, each with its endpoint's index.
    type Table = Vec<(u64, u32)>;

    fn node(&self, _: SocketAddr) {}

    fn table(&self, members: &[Member<()>]) -> Self::Table {
        self.table_with_hash_keys(members, &HashKeys::new())
    }

    fn table_with_hash_keys(&self, members: &[Member<()>], keys: &HashKeys) -> Self::Table {
        // Scale by the largest weight, not the sum, so that remaining endpoints keep their entries when one leaves.
        let heaviest = members.iter().map(|member| member.weight).max().unwrap_or(1);
        let points = (LARGEST_RING / members.len().max(1)).clamp(MIN_POINTS, MAX_POINTS) as f64;
        // The total weight, in multiples of the largest weight.
        let sum = members.iter().map(|member| f64::from(member.weight)).sum::<f64>() / f64::from(heaviest);
        let least = f64::from(self.least.min(LARGEST_RING as u32));
        let points = points.max(least / sum).min(f64::from(self.most) / sum);
        let mut ring = Vec::new();
        for (at, member) in (0u32..).zip(members) {
            let points = ((points * f64::from(member.weight) / f64::from(heaviest)).round() as u64).max(1);
            let hash = keys.get(&member.address).copied().unwrap_or_else(|| hash_of(member.address));
            ring.extend((0..points).map(|point| (mix(hash, point), at)));
        }
        ring.sort_unstable();
        ring
    }

    fn choose(&self, candidates: &Candidates<'_, ()>, ring: &Self::Table, request: &RequestInfo<'_>) -> Choice {
        let key = request.hash.map_or_else(|| candidates.random(), |hash| mix(hash, 0));
        let from = ring.partition_point(|point| point.0 < key);
        let order = ring[from..].iter().chain(&ring[..from]).map(|point| point.1 as usize);
        let at = first_with_room(candidates, self.bound, key, order);
        at.map_or_else(|| candidates.least_loaded(), |at| Choice { at, over: None })
    }

    fn affinity(&self, request: &RequestInfo<'_>) -> Option<u64> {
        request.hash.map(|hash| mix(hash, 1))
    }
}
