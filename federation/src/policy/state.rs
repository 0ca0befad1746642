//! The state machine as Raft drives it: a [`Machine`] in memory, and its latest snapshot in the store.

use std::io::{self, Cursor};
use std::sync::Arc;

use openraft::storage::{RaftStateMachine, Snapshot};
use openraft::{
    Entry, EntryPayload, ErrorSubject, ErrorVerb, LogId, OptionalSend, RaftSnapshotBuilder, SnapshotMeta, StorageError,
    StoredMembership,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, watch};

use super::log::{SnapshotIndex, failed};
use super::machine::Machine;
use super::record;
use super::storage::{SNAPSHOT, Storage, Write, blocking, put};
use super::types::{Member, Outcome, PolicyRaft};

type Meta = SnapshotMeta<u64, Member>;

/// What has been applied, as one immutable value.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Applied {
    /// The last entry applied, Raft's own included.
    pub(super) last: Option<LogId<u64>>,
    /// The last membership applied.
    pub(super) membership: StoredMembership<u64, Member>,
    /// The policy objects and their history.
    pub(super) machine: Arc<Machine>,
    /// Set while the member still serves the policy of this replaced group, until the new group's snapshot arrives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) of_replaced_group: Option<String>,
}

impl Applied {
    pub(super) fn has_member(&self, seat: u64) -> bool {
        self.membership.membership().get_node(&seat).is_some()
    }

    /// Applies the next entry.
    pub(super) fn apply(&mut self, entry: Entry<PolicyRaft>) -> Outcome {
        self.last = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Outcome::Nothing,
            EntryPayload::Normal(command) => Arc::make_mut(&mut self.machine).execute(entry.log_id.index, &command),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                Outcome::Nothing
            }
        }
    }

    /// The write that stores this as the snapshot.
    pub(super) fn as_snapshot(&self) -> io::Result<Write> {
        put(SNAPSHOT, &StoredSnapshot { meta: self.meta(), applied: self.clone() })
    }

    fn meta(&self) -> Meta {
        let snapshot_id = self.last.map_or_else(|| "empty".to_owned(), |last| last.to_string());
        Meta { last_log_id: self.last, last_membership: self.membership.clone(), snapshot_id }
    }
}

#[derive(Serialize, Deserialize)]
struct StoredSnapshot {
    meta: Meta,
    applied: Applied,
}

/// A snapshot as it is sent. It is kept encoded, since openraft asks for it at every retry to an unreachable member.
#[derive(Clone)]
struct Encoded {
    meta: Meta,
    bytes: Vec<u8>,
}

impl From<Encoded> for Snapshot<PolicyRaft> {
    fn from(Encoded { meta, bytes }: Encoded) -> Self {
        Self { meta, snapshot: Box::new(Cursor::new(bytes)) }
    }
}

/// The state machine. Clones share everything; the one that openraft owns is the only writer.
#[derive(Clone)]
pub(super) struct StateMachine {
    storage: Storage,
    applied: watch::Sender<Arc<Applied>>,
    snapshot: Arc<Mutex<Option<Encoded>>>,
    snapshot_index: watch::Sender<SnapshotIndex>,
}

impl StateMachine {
    /// Opens the state machine at its stored snapshot, if any. Raft then applies what was committed since.
    pub(super) fn open(storage: Storage) -> io::Result<Self> {
        let (applied, snapshot) = match storage.get(SNAPSHOT)? {
            Some(StoredSnapshot { meta, applied }) => {
                let bytes = record::encode(&applied)?;
                (applied, Some(Encoded { meta, bytes }))
            }
            None => Default::default(),
        };
        Ok(Self {
            storage,
            snapshot_index: watch::Sender::new(Ok(applied.last.map(|last| last.index))),
            applied: watch::Sender::new(Arc::new(applied)),
            snapshot: Arc::new(Mutex::new(snapshot)),
        })
    }

    /// Watches what has been applied.
    pub(super) fn applied(&self) -> watch::Receiver<Arc<Applied>> {
        self.applied.subscribe()
    }

    /// Watches how much of the log the stored snapshot contains.
    pub(super) fn snapshot_index(&self) -> watch::Receiver<SnapshotIndex> {
        self.snapshot_index.subscribe()
    }

    /// Stores a snapshot, unless a newer one was installed while it was being built.
    async fn store(&self, meta: Meta, applied: Applied, bytes: Vec<u8>) -> io::Result<()> {
        let mut current = self.snapshot.lock().await;
        if current.as_ref().is_some_and(|current| current.meta.last_log_id > meta.last_log_id) {
            return Ok(());
        }
        let stored = StoredSnapshot { meta: meta.clone(), applied };
        self.storage.commit(vec![blocking(move || put(SNAPSHOT, &stored)).await?]).await?;
        let last = meta.last_log_id;
        self.storage.mark(move |mark| mark.last = mark.last.max(last)).await?;
        self.snapshot_index.send_modify(|index| *index = Ok(meta.last_log_id.map(|last| last.index)));
        *current = Some(Encoded { meta, bytes });
        Ok(())
    }

    /// Also releases a purge that waits for the snapshot.
    fn not_stored(&self, meta: &Meta, error: &io::Error) -> StorageError<u64> {
        self.snapshot_index.send_modify(|index| *index = Err(error.to_string()));
        failed(ErrorSubject::Snapshot(Some(meta.signature())), ErrorVerb::Write, error)
    }
}

impl RaftSnapshotBuilder<PolicyRaft> for StateMachine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<PolicyRaft>, StorageError<u64>> {
        let applied = Applied::clone(&self.applied.borrow());
        let meta = applied.meta();
        let build = async {
            let (bytes, applied) = blocking(move || Ok((record::encode(&applied)?, applied))).await?;
            self.store(meta.clone(), applied, bytes.clone()).await.map(|()| bytes)
        };
        let bytes = build.await.map_err(|error| self.not_stored(&meta, &error))?;
        tracing::info!(index = meta.last_log_id.map(|last| last.index), bytes = bytes.len(), "Raft snapshot built");
        Ok(Encoded { meta, bytes }.into())
    }
}

impl RaftStateMachine<PolicyRaft> for StateMachine {
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId<u64>>, StoredMembership<u64, Member>), StorageError<u64>> {
        let applied = self.applied.borrow();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Outcome>, StorageError<u64>>
    where
        I: IntoIterator<Item = Entry<PolicyRaft>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut applied = Applied::clone(&self.applied.borrow());
        let outcomes = entries.into_iter().map(|entry| applied.apply(entry)).collect();
        self.applied.send_replace(Arc::new(applied));
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError<u64>> {
        Ok(Box::default())
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: Box<Cursor<Vec<u8>>>) -> Result<(), StorageError<u64>> {
        let bytes = snapshot.into_inner();
        let size = bytes.len();
        let install = async {
            let (applied, bytes) = blocking(move || Ok((record::decode::<Applied>(&bytes)?, bytes))).await?;
            self.store(meta.clone(), applied.clone(), bytes).await.map(|()| applied)
        };
        let applied = install.await.map_err(|error| self.not_stored(meta, &error))?;
        self.applied.send_replace(Arc::new(applied));
        tracing::info!(index = meta.last_log_id.map(|last| last.index), bytes = size, "Raft snapshot installed");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<PolicyRaft>>, StorageError<u64>> {
        Ok(self.snapshot.lock().await.clone().map(Into::into))
    }
}
