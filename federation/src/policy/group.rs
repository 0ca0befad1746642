//! The identity of the group and of this member. Both are stored with the log: a voter without its log could vote twice,
//! so it must come back as another member.

use std::io;
use std::ops::Range;

use rand::{Rng, RngExt};
use tokio::sync::watch;

use super::storage::{GROUP, MEMBER_ID, REPLACES, Storage, Write, put};
use crate::disk::is_shortage;

/// A group's id, and the groups that it has replaced by a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Lineage {
    pub(super) id: String,
    pub(super) replaces: Vec<String>,
}

impl Lineage {
    /// A new group.
    pub(super) fn new(rng: &mut impl Rng, replaces: Vec<String>) -> Self {
        Self { id: format!("{:032x}", rng.random::<u128>()), replaces }
    }

    pub(super) fn writes(&self) -> io::Result<[Write; 2]> {
        Ok([put(GROUP, &self.id)?, put(REPLACES, &self.replaces)?])
    }
}

/// The group that this member belongs to, once there is one. Clones share it.
#[derive(Clone)]
pub(super) struct Group {
    storage: Storage,
    lineage: watch::Sender<Option<Lineage>>,
    /// The group that has replaced this one.
    successor: watch::Sender<Option<Lineage>>,
}

impl Group {
    pub(super) fn open(storage: Storage) -> io::Result<Self> {
        let replaces = storage.get(REPLACES)?.unwrap_or_default();
        let lineage = storage.get(GROUP)?.map(|id| Lineage { id, replaces });
        Ok(Self { storage, lineage: watch::Sender::new(lineage), successor: watch::Sender::new(None) })
    }

    pub(super) fn id(&self) -> Option<String> {
        self.lineage().map(|lineage| lineage.id)
    }

    pub(super) fn lineage(&self) -> Option<Lineage> {
        self.lineage.borrow().clone()
    }

    pub(super) fn watch(&self) -> watch::Receiver<Option<Lineage>> {
        self.lineage.subscribe()
    }

    /// Joins a group, durably. Cancelling the call does not leave the disk and the memory in disagreement.
    pub(super) async fn join(&self, lineage: Lineage) -> io::Result<()> {
        let group = self.clone();
        let joining = tokio::spawn(async move {
            group.storage.commit(lineage.writes()?.into()).await?;
            group.lineage.send_replace(Some(lineage));
            Ok(())
        });
        joining.await.map_err(io::Error::other)?
    }

    /// Takes note of a peer's group, which may have replaced this one.
    pub(super) fn observe(&self, theirs: Option<Lineage>) {
        if theirs.as_ref().zip(self.id()).is_some_and(|(theirs, ours)| theirs.replaces.contains(&ours)) {
            self.successor.send_replace(theirs);
        }
    }

    /// Whether this group is known to be replaced.
    pub(super) fn is_fenced(&self) -> bool {
        self.successor.borrow().is_some()
    }

    /// Waits until this group is replaced, and returns the new one.
    pub(super) async fn successor(&self) -> Option<Lineage> {
        self.successor.subscribe().wait_for(Option::is_some).await.ok()?.clone()
    }
}

/// This member's id. At the first start, that is `new`, which is then stored durably.
pub(super) async fn seat(storage: &Storage, new: u64) -> io::Result<u64> {
    if let Some(seat) = storage.get(MEMBER_ID)? {
        return Ok(seat);
    }
    match storage.commit(vec![put(MEMBER_ID, &new)?]).await {
        // The replica must serve even so. Its member stores no vote without the id, and starts again once there is room.
        Err(error) if is_shortage(&error) => storage.close().await,
        stored => stored?,
    }
    Ok(new)
}

/// The ids of placeholder members, which represent the clusters that a recovery has not reached yet.
pub(super) const PLACEHOLDERS: Range<u64> = 1..1 << 12;

/// 53 bits, because some JSON readers know no larger integer. 0 means no member.
pub(super) fn new_member_id(rng: &mut impl Rng) -> u64 {
    rng.random_range(PLACEHOLDERS.end..1 << 53)
}
