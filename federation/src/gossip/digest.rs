//! Edits chitchat's digests so that dead generations cannot crowd live ones out of gossip. Pure.
//!
//! A digest lists how much of each generation's state its sender has. The answer is a delta of at most 64 KB, in which the
//! generations that the digest omits come first. But each member stops listing a dead generation by its own clock, 7.5 minutes
//! after it first saw it dead, and a restart begins that time again. Until the last member stops, it resends the dead state
//! in every delta, the others discard it, and changes never fit in. chitchat cannot remove a generation, so [`Filter`] applies
//! these rules between it and the network:
//!
//! 1. A peer is sent only the generations that its digest lists. It learns of new ones from our digest.
//! 2. A generation that a peer lists and we omit is declined explicitly, because release 0.1.0 does not follow rule 1.
//! 3. A generation that a higher epoch of its cluster has replaced is removed from digests in both directions. A member that
//!    starts later never fetches it.
//! 4. While a cluster is sending us its own large state, that generation is declined from the others. They would all send the
//!    same part of it, ahead of their own changes.
//! 5. A part of a large state is not sent to a peer twice in quick succession. A busy peer sends several digests before it has
//!    read the answer to the first, and the copies would make it busier.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat::{ChitchatId, Deserializable, Serializable};
use tokio::time::Instant;

/// How much of one generation's state the sender of a digest has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) heartbeat: u64,
    pub(super) last_gc_version: u64,
    pub(super) max_version: u64,
}

/// Claims to have everything, so that nothing is sent. Its heartbeat cannot revive a dead generation.
const DECLINED: Entry = Entry { heartbeat: 0, last_gc_version: u64::MAX, max_version: u64::MAX };

/// A state is large if this many of its values are missing, which is about what one delta carries.
pub(super) const LARGE: u64 = 2000;
/// A peer that has sent a full delta counts as sending for this many of our digests, or until a smaller delta.
const SENDING_DIGESTS: u8 = 16;
/// When a part of a large state is sent again, because the first copy may have been dropped.
const REPEAT_AFTER: Duration = Duration::from_secs(2);

/// An entry for each generation: one run of one cluster's publisher.
pub(super) type Digest = BTreeMap<ChitchatId, Entry>;

/// Reads chitchat's digest. Its fields are private, but its encoding is part of the peer protocol.
pub(super) fn read(digest: &impl Serializable) -> anyhow::Result<Digest> {
    let bytes = digest.serialize_to_vec();
    let rest = &mut bytes.as_slice();
    let entries = (0..u16::deserialize(rest)?).map(|_| {
        let id = ChitchatId::deserialize(rest)?;
        let mut next = || u64::deserialize(rest);
        Ok((id, Entry { heartbeat: next()?, last_gc_version: next()?, max_version: next()? }))
    });
    entries.collect()
}

/// The inverse of [`read`].
pub(super) fn write<D: Deserializable>(digest: &Digest) -> anyhow::Result<D> {
    let mut bytes = u16::try_from(digest.len())?.serialize_to_vec();
    for (id, entry) in digest {
        id.serialize(&mut bytes);
        for number in [entry.heartbeat, entry.last_gc_version, entry.max_version] {
            number.serialize(&mut bytes);
        }
    }
    D::deserialize(&mut bytes.as_slice())
}

/// The digest filter of one run of chitchat.
#[derive(Debug, Clone, Default)]
pub(super) struct Filter {
    /// The generations in chitchat's last digest, which are those that it would put into a delta.
    offered: Digest,
    /// The generations that each peer last offered and that we did not list at the time.
    unlisted: BTreeMap<SocketAddr, Vec<ChitchatId>>,
    /// The generation and version of each peer's own state, according to that peer.
    own: BTreeMap<SocketAddr, (ChitchatId, u64)>,
    /// The peers whose last delta was full, and for how many more digests that counts.
    sending: BTreeMap<SocketAddr, u8>,
    /// The large states that each peer lacked in the last digest that was answered, and when that was.
    answered: BTreeMap<SocketAddr, (Vec<(ChitchatId, u64)>, Instant)>,
}

impl Filter {
    /// Edits chitchat's digest before it is sent to `peer`.
    pub(super) fn outgoing(&mut self, peer: SocketAddr, digest: &mut Digest) {
        self.offered.clone_from(digest);
        let newest = Newest::of(digest.keys());
        digest.retain(|id, _| !newest.replaces(id));
        decline(digest, self.unlisted.get(&peer).into_iter().flatten());
        self.sending.retain(|_, digests| std::mem::replace(digests, digests.saturating_sub(1)) > 0);
        for (id, version) in
            self.sending.keys().filter(|sender| **sender != peer).filter_map(|sender| self.own.get(sender))
        {
            if let Some(entry) = digest.get_mut(id).filter(|entry| entry.max_version.saturating_add(LARGE) < *version) {
                *entry = DECLINED;
            }
        }
    }

    /// Notes whether a delta from `peer` was `full`.
    pub(super) fn received_delta(&mut self, peer: SocketAddr, full: bool) {
        portolan_topology::changes::put(&mut self.sending, peer, full.then_some(SENDING_DIGESTS));
    }

    /// Edits a digest from `peer` before chitchat reads it.
    pub(super) fn incoming(&mut self, peer: SocketAddr, digest: &mut Digest) {
        digest.retain(|_, entry| *entry != DECLINED);
        let newest = Newest::of(digest.keys().chain(self.offered.keys()));
        let unlisted = digest
            .iter()
            .filter(|(id, entry)| entry.max_version > 0 && (newest.replaces(id) || !self.offered.contains_key(id)));
        self.unlisted.insert(peer, unlisted.map(|(id, _)| id.clone()).collect());
        digest.retain(|id, _| !newest.replaces(id));
        if let Some((id, entry)) = digest.iter().find(|(id, _)| id.gossip_advertise_addr == peer) {
            self.own.insert(peer, (id.clone(), entry.max_version));
        }
        decline(digest, self.offered.keys());
    }

    /// Declines the large states in a digest from `peer`, if it asks for the same parts that were just sent.
    pub(super) fn decline_repeats(&mut self, peer: SocketAddr, digest: &mut Digest, now: Instant) {
        let is_large = |(id, theirs): &(&ChitchatId, &Entry)| {
            self.offered.get(*id).is_some_and(|ours| theirs.max_version.saturating_add(LARGE) < ours.max_version)
        };
        let asked = Vec::from_iter(digest.iter().filter(is_large).map(|(id, entry)| (id.clone(), entry.max_version)));
        if self.answered.get(&peer).is_some_and(|(before, at)| *before == asked && now < *at + REPEAT_AFTER) {
            digest.extend(asked.into_iter().map(|(id, _)| (id, DECLINED)));
        } else {
            self.answered.insert(peer, (asked, now));
        }
    }
}

/// The versions that the sender of a digest has.
pub(super) fn versions(digest: Digest) -> impl Iterator<Item = (ChitchatId, u64)> {
    digest.into_iter().filter(|(_, entry)| *entry != DECLINED).map(|(id, entry)| (id, entry.max_version))
}

/// Declines those of `ids` that the digest does not list.
fn decline<'a>(digest: &mut Digest, ids: impl IntoIterator<Item = &'a ChitchatId>) {
    for id in ids {
        if !digest.contains_key(id) {
            digest.insert(id.clone(), DECLINED);
        }
    }
}

/// The highest epoch of each cluster, by the cluster's gossip address.
///
/// Only current digests count. A publisher that lost its disk starts with a low epoch, and must be able to learn of the
/// higher one that hides it.
struct Newest(BTreeMap<SocketAddr, u64>);

impl Newest {
    fn of<'a>(known: impl Iterator<Item = &'a ChitchatId>) -> Self {
        let mut newest = BTreeMap::new();
        for id in known {
            let epoch = newest.entry(id.gossip_advertise_addr).or_insert(0);
            *epoch = id.generation_id.max(*epoch);
        }
        Self(newest)
    }

    fn replaces(&self, id: &ChitchatId) -> bool {
        self.0.get(&id.gossip_advertise_addr).is_some_and(|epoch| id.generation_id < *epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELD: Entry = Entry { heartbeat: 9, last_gc_version: 2, max_version: 5 };

    fn address(cluster: u8) -> SocketAddr {
        ([10, 0, 0, cluster], 1).into()
    }

    /// A digest of (cluster, epoch, entry).
    fn digest(entries: &[(u8, u64, Entry)]) -> Digest {
        entries
            .iter()
            .map(|(cluster, epoch, entry)| (ChitchatId::new("id", *epoch, address(*cluster)), *entry))
            .collect()
    }

    fn edited(mut digest: Digest, edit: impl FnOnce(&mut Digest)) -> Digest {
        edit(&mut digest);
        digest
    }

    #[test]
    fn replaced_and_omitted_generations_are_neither_sent_nor_fetched() {
        let mut filter = Filter::default();
        let ours = digest(&[(1, 64, HELD), (1, 128, HELD), (2, 64, HELD)]);
        assert_eq!(edited(ours.clone(), |d| filter.outgoing(address(9), d)), digest(&[(1, 128, HELD), (2, 64, HELD)]));

        let theirs = digest(&[(1, 1, HELD), (1, 64, HELD), (1, 128, HELD), (3, 64, HELD), (4, 64, DECLINED)]);
        let read = edited(theirs, |d| filter.incoming(address(9), d));
        assert_eq!(read, digest(&[(1, 64, DECLINED), (1, 128, HELD), (2, 64, DECLINED), (3, 64, HELD)]));

        // chitchat still omits cluster 3, as it does after it has dropped a generation.
        let answer = digest(&[(1, 1, DECLINED), (1, 64, DECLINED), (1, 128, HELD), (2, 64, HELD), (3, 64, DECLINED)]);
        assert_eq!(edited(ours.clone(), |d| filter.outgoing(address(9), d)), answer);
        assert_eq!(edited(ours, |d| filter.outgoing(address(8), d)).len(), 2, "other peers did not offer them");
    }

    #[test]
    fn a_large_state_is_fetched_only_from_its_owner_while_that_sends_it() {
        let (mut filter, ours) = (Filter::default(), digest(&[(1, 64, HELD)]));
        filter.outgoing(address(1), &mut ours.clone());
        filter.incoming(address(1), &mut digest(&[(1, 64, Entry { max_version: 10 * LARGE, ..HELD })]));
        let asks = |filter: &mut Filter, peer| edited(ours.clone(), |d| filter.outgoing(address(peer), d)) == ours;
        assert!(asks(&mut filter, 2));
        filter.received_delta(address(1), true);
        assert!(asks(&mut filter, 1) && !asks(&mut filter, 2));
        (0..SENDING_DIGESTS).for_each(|_| _ = asks(&mut filter, 1));
        assert!(asks(&mut filter, 2), "the owner has gone silent");
    }

    #[test]
    fn a_part_of_a_large_state_is_repeated_only_after_a_while() {
        let (mut filter, start) = (Filter::default(), Instant::now());
        let at = |max_version| Entry { max_version, ..HELD };
        filter.outgoing(address(9), &mut digest(&[(1, 64, at(10 * LARGE)), (2, 64, at(7))]));
        let mut is_sent = |peer, version, seconds| {
            let theirs = digest(&[(1, 64, at(version)), (2, 64, HELD)]);
            let read = edited(theirs.clone(), |d| {
                filter.decline_repeats(address(peer), d, start + seconds * REPEAT_AFTER / 2)
            });
            assert!(read == theirs || read == digest(&[(1, 64, DECLINED), (2, 64, HELD)]), "small changes always pass");
            read == theirs
        };
        assert!(is_sent(9, 0, 0) && !is_sent(9, 0, 1) && is_sent(8, 0, 1));
        assert!(is_sent(9, LARGE, 1) && !is_sent(9, LARGE, 2) && is_sent(9, LARGE, 3));
    }
}
