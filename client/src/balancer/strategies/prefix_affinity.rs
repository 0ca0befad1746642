//! The prefix affinity strategy.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use super::super::{Candidates, Choice, Member, RequestInfo, Strategy};
use super::bounded::{Room, mix};

/// The number of table slots, a power of two. The table takes 512 KiB.
const SLOTS: usize = 1 << 16;

/// Prefix affinity for inference. A request goes to the endpoint that last received the longest prefix of its prompt,
/// which is likely to have it cached. If that endpoint is at its load bound, the default strategy picks.
///
/// Like the cache-aware routers of SGLang and the Gateway API Inference Extension, it tracks what was sent, not what is
/// cached. A fixed-size table maps each prefix hash to an endpoint; a collision evicts the older entry.
///
/// A conversation stays in the locality where it started. That locality is chosen at random, so a prefix common to all
/// prompts does not send them all to one locality, whose share may be small.
///
/// Use a separate instance for each channel, because the table describes one service.
#[derive(Debug)]
pub struct PrefixAffinity {
    bound: f64,
    /// Each slot holds a hash's upper half in its high bits, and an endpoint ID or locality draw below; 0 is empty.
    seen: Box<[AtomicU64]>,
    numbers: AtomicU32,
}

impl PrefixAffinity {
    /// Limits an endpoint's requests in flight to `bound` times the mean. `bound` must be greater than 1.
    #[must_use]
    pub fn new(bound: f64) -> Self {
        let seen = (0..SLOTS).map(|_| AtomicU64::new(0)).collect();
        Self { bound, seen, numbers: AtomicU32::new(1) }
    }

    fn slot(&self, hash: u64) -> &AtomicU64 {
        &self.seen[mix(hash, 0) as usize % SLOTS]
    }

    /// Returns the value last stored for this hash, unless it was evicted.
    fn last(&self, hash: u64) -> Option<u32> {
        let word = self.slot(hash).load(Relaxed);
        (word != 0 && word >> 32 == hash >> 32).then_some(word as u32)
    }

    fn remember(&self, hash: u64, what: u32) {
        self.slot(hash).store(hash >> 32 << 32 | u64::from(what), Relaxed);
    }
}

impl Default for PrefixAffinity {
    /// Bounds load at 1.5 times the mean.
    fn default() -> Self {
        Self::new(1.5)
    }
}

impl Strategy for PrefixAffinity {
    /// The endpoint's ID.
    type Node = Arc<u32>;
    /// Maps endpoint IDs to candidate indices.
    type Table = HashMap<u32, usize>;

    fn node(&self, _: SocketAddr) -> Self::Node {
        Arc::new(self.numbers.fetch_add(1, Relaxed))
    }

    fn table(&self, members: &[Member<Self::Node>]) -> Self::Table {
        members.iter().enumerate().map(|(at, member)| (*member.node, at)).collect()
    }

    fn choose(
        &self,
        candidates: &Candidates<'_, Self::Node>,
        table: &Self::Table,
        request: &RequestInfo<'_>,
    ) -> Choice {
        let known = |prefix: &u64| table.get(&self.last(*prefix)?).copied();
        match request.prefix.iter().rev().find_map(known) {
            Some(at) if Room::of(candidates, self.bound).is_at(candidates, at, candidates.random()) => {
                Choice { at, over: None }
            }
            _ => candidates.least_loaded(),
        }
    }

    /// Keeps a conversation in one locality. Each prompt starts with the whole previous prompt, so the strategy stores
    /// the locality draw for each whole prompt. The first prompt that extends it reuses the draw. Any others get a new
    /// draw, because there may be many.
    fn affinity(&self, request: &RequestInfo<'_>) -> Option<u64> {
        let turn = |prompt: &u64| mix(*prompt, 1);
        let (whole, earlier) = request.prefix.split_last()?;
        let this = turn(whole);
        let before = earlier.iter().rev().map(turn).find_map(|before| Some((before, self.last(before)?)));
        let drawn = match before {
            Some((before, drawn)) => {
                self.slot(before).store(0, Relaxed);
                drawn
            }
            // Pseudorandom, and different each time this prompt arrives.
            None => (mix(this, self.slot(this).load(Relaxed)) >> 32) as u32,
        };
        self.remember(this, drawn);
        Some(u64::from(drawn) << 32)
    }

    fn started(&self, number: &Self::Node, request: &RequestInfo<'_>) {
        for prefix in request.prefix {
            self.remember(*prefix, **number);
        }
    }
}
