//! Detects that the store has lost state which this member acknowledged.
//!
//! sled opens a damaged database without an error, and keeps whatever it can read. So the member's vote and the end of its
//! log are also kept outside the database. They are written after the database and before the acknowledgement.
//!
//! The watermark is a lower bound rather than a checksum, because 0.1.0 and 0.1.1 advance the store without updating it.

use std::io;

use openraft::{Entry, LeaderId, LogId, SnapshotMeta, Vote};
use serde::{Deserialize, Serialize};

use super::record;
use super::storage::{ENTRIES, ENTRIES_END, GROUP, MEMBER_ID, PURGED, SNAPSHOT, Storage, VOTE};
use super::types::{Member, PolicyRaft};
use crate::disk::Store;

/// The least that the store must contain.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Watermark {
    member: Option<u64>,
    /// The ids that this member had before recoveries.
    former_members: Vec<u64>,
    pub(super) vote: Option<LeaderId<u64>>,
    /// The last entry of the log or the snapshot.
    pub(super) last: Option<LogId<u64>>,
}

impl Watermark {
    /// The stored watermark, if there is a readable one.
    pub(super) fn read(store: &dyn Store) -> Option<Self> {
        record::decode(&store.watermark()?).ok()
    }

    /// Sets the watermark to `current`, what a verified store contains.
    pub(super) fn reset(&mut self, current: &Self) {
        self.former_members.extend(self.member.filter(|member| Some(*member) != current.member));
        (self.member, self.vote, self.last) = (current.member, current.vote, current.last);
    }

    /// What `storage` contains now.
    pub(super) fn of(storage: &Storage) -> io::Result<Self> {
        let entry = storage.store.last(ENTRIES, ENTRIES_END)?;
        let entry = entry.map(|(_, bytes)| record::decode::<Entry<PolicyRaft>>(&bytes)).transpose()?;
        Ok(Self {
            member: storage.get(MEMBER_ID)?,
            former_members: Vec::new(),
            vote: storage.get::<Vote<u64>>(VOTE)?.map(|vote| vote.leader_id),
            last: entry.map(|entry| entry.log_id).max(snapshot_end(storage)?),
        })
    }
}

fn snapshot_end(storage: &Storage) -> io::Result<Option<LogId<u64>>> {
    #[derive(Deserialize)]
    struct Header {
        meta: SnapshotMeta<u64, Member>,
    }
    Ok(storage.get::<Header>(SNAPSHOT)?.and_then(|header| header.meta.last_log_id))
}

/// Describes what `storage` has lost, if anything.
pub(super) fn find_loss(storage: &Storage) -> io::Result<Option<String>> {
    let purged = storage.get::<LogId<u64>>(PURGED)?.map(|id| id.index);
    let keys = storage.store.sizes(ENTRIES, ENTRIES_END)?;
    let indexes = keys.iter().filter_map(|(key, _)| key.last_chunk().copied()).map(u64::from_be_bytes);
    let mut expected = (purged.map_or(0, |index| index + 1)..).zip(indexes);
    if let Some((missing, _)) = expected.find(|(expected, found)| expected != found) {
        return Ok(Some(format!("entry {missing} of its Raft log is missing")));
    }

    let Some(least) = Watermark::read(&*storage.store) else { return Ok(None) };
    let found = Watermark::of(storage)?;
    Ok(match found.member {
        None => Some("it is empty, but has been written before".to_owned()),
        Some(member) if least.former_members.contains(&member) => Some("it has lost a recovery".to_owned()),
        // A recovery has replaced the member since the watermark was written.
        Some(member) if least.member != Some(member) => None,
        Some(_) if found.last < least.last => {
            let index = least.last.map_or(0, |last| last.index);
            Some(format!("its Raft log has lost acknowledged entries, up to entry {index}"))
        }
        Some(_) if found.vote < least.vote => Some("it has lost its last Raft vote".to_owned()),
        Some(_) if purged > snapshot_end(storage)?.map(|id| id.index) => Some("it has lost its snapshot".to_owned()),
        Some(_) if least.last.is_some() && storage.store.get(GROUP)?.is_none() => {
            Some("it has lost its Raft group id".to_owned())
        }
        Some(_) => None,
    })
}
