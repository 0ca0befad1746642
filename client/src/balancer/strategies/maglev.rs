//! The Maglev hashing strategy.

use std::net::SocketAddr;

use super::super::hash_keys::HashKeys;
use super::super::{Candidates, Choice, Member, RequestInfo, Strategy};
use super::bounded::{first_with_room, hash_of, mix};
use crate::xds::balancing::{Lookup, TableSize};

/// Table sizes: primes, so that any step visits every slot. The first with at least 100 slots per endpoint is used.
const SIZES: [usize; 4] = [1009, 10_007, 65_537, 655_373];

/// Maglev hashing with bounded load: a lookup table gives each endpoint almost exactly its share of keys.
///
/// See Eisenbud et al., "Maglev: A Fast and Reliable Software Network Load Balancer" (NSDI 2016), section 3.4.
/// Endpoints take turns claiming the next free slot in their own permutation, in proportion to weight. Compared with
/// [`RingHash`](super::RingHash), shares are more even, but an endpoint change moves slightly more keys. If a key's
/// endpoint is at its load bound, the next table entry is tried.
#[derive(Debug, Clone, Copy)]
pub struct Maglev {
    /// The limit on an endpoint's requests in flight, as a multiple of the mean. Must be greater than 1.
    pub bound: f64,
    /// The number of table slots. `None` uses about 100 per endpoint.
    pub size: Option<TableSize>,
}

impl Default for Maglev {
    /// Bounds load at 1.25 times the mean.
    fn default() -> Self {
        Lookup::default().into()
    }
}

impl From<Lookup> for Maglev {
    fn from(lookup: Lookup) -> Self {
        Self { bound: f64::from(lookup.bound_percent) / 100.0, size: lookup.size }
    }
}

impl Strategy for Maglev {
    type Node = ();
    /// The endpoint index for each slot.
    type Table = Vec<u32>;

    fn node(&self, _: SocketAddr) {}

    fn table(&self, members: &[Member<()>]) -> Self::Table {
        self.table_with_hash_keys(members, &HashKeys::new())
    }

    fn table_with_hash_keys(&self, members: &[Member<()>], keys: &HashKeys) -> Self::Table {
        let fitting = || SIZES.into_iter().find(|size| *size >= members.len() * 100).unwrap_or(SIZES[SIZES.len() - 1]);
        let size = self.size.map_or_else(fitting, |size| size.get() as usize);
        let heaviest = members.iter().map(|member| member.weight).max().unwrap_or(1);
        let walk = |member: &Member<()>| Walk::new(member, keys.get(&member.address).copied(), heaviest, size);
        let mut walks: Vec<(u32, Walk)> = (0..).zip(members.iter().map(walk)).collect();
        // The order of turns decides contested slots, so with keys it must not follow the addresses.
        walks.sort_by_key(|(at, _)| keys.get(&members[*at as usize].address));
        let mut table = vec![u32::MAX; size];
        let mut free = size;
        while free > 0 {
            for (at, walk) in &mut walks {
                walk.credit += walk.part;
                if walk.credit >= 1.0 && free > 0 {
                    walk.credit -= 1.0;
                    while table[walk.slot] != u32::MAX {
                        walk.slot = (walk.slot + walk.step) % size;
                    }
                    table[walk.slot] = *at;
                    free -= 1;
                }
            }
        }
        table
    }

    fn choose(&self, candidates: &Candidates<'_, ()>, table: &Self::Table, request: &RequestInfo<'_>) -> Choice {
        let key = request.hash.map_or_else(|| candidates.random(), |hash| mix(hash, 0));
        let from = (key % table.len() as u64) as usize;
        let order = table[from..].iter().chain(&table[..from]).map(|at| *at as usize);
        let at = first_with_room(candidates, self.bound, key, order);
        at.map_or_else(|| candidates.least_loaded(), |at| Choice { at, over: None })
    }

    fn affinity(&self, request: &RequestInfo<'_>) -> Option<u64> {
        request.hash.map(|hash| mix(hash, 1))
    }
}

/// An endpoint's position in its permutation of the table.
struct Walk {
    slot: usize,
    step: usize,
    /// The credit earned per round: the endpoint's weight divided by the largest weight.
    part: f64,
    credit: f64,
}

impl Walk {
    fn new(member: &Member<()>, key: Option<u64>, heaviest: u32, size: usize) -> Self {
        let hash = key.unwrap_or_else(|| hash_of(member.address));
        let slot = (hash % size as u64) as usize;
        let step = (mix(hash, 1) % (size as u64 - 1)) as usize + 1;
        Self { slot, step, part: f64::from(member.weight) / f64::from(heaviest), credit: 0.0 }
    }
}
