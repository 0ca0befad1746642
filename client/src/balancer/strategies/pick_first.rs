//! The pick-first strategy.

use std::net::SocketAddr;

use super::super::{Candidates, Choice, Member, RequestInfo, Strategy};
use super::bounded::{hash_of, mix};

/// gRPC's `pick_first` within a locality: all requests go to the first usable endpoint.
///
/// The other endpoints stay connected, so the next one takes over immediately. A recovered endpoint regains its traffic
/// as it warms up.
#[derive(Debug, Clone, Copy, Default)]
pub struct PickFirst {
    /// Shuffles the endpoints with this seed. Their relative order is stable when others are added or removed. `None`
    /// uses the order of the assignment.
    pub seed: Option<u64>,
}

impl Strategy for PickFirst {
    type Node = ();
    /// Endpoint indices in order of preference.
    type Table = Vec<usize>;

    fn node(&self, _: SocketAddr) {}

    fn table(&self, members: &[Member<()>]) -> Self::Table {
        let mut order: Vec<usize> = (0..members.len()).collect();
        if let Some(seed) = self.seed {
            order.sort_by_cached_key(|at| mix(hash_of(members[*at].address), seed));
        }
        order
    }

    fn choose(&self, candidates: &Candidates<'_, ()>, order: &Self::Table, _: &RequestInfo<'_>) -> Choice {
        let first = order.iter().copied().find(|at| candidates.accepts(*at, candidates.random()));
        Choice { at: first.unwrap_or_else(|| candidates.draw()), over: None }
    }
}
