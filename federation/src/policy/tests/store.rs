//! A store that a test can crash: what was applied and not flushed is gone, as on a machine that lost its power.
//!
//! Also openraft's own storage suite, and what must hold of a log and a state machine after a crash.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::testing::{StoreBuilder, Suite};
use openraft::{LogId, RaftSnapshotBuilder, StorageError, Vote};
use parking_lot::Mutex;

use crate::disk::{SledStore, Store};
use crate::policy::log::LogStore;
use crate::policy::state::{Applied, StateMachine};
use crate::policy::storage::Storage;
use crate::policy::types::PolicyRaft;

type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

/// An in-memory store with injectable faults.
#[derive(Default)]
pub(super) struct CrashStore {
    volatile: Mutex<Pairs>,
    durable: Mutex<Pairs>,
    pub(super) watermark: Mutex<Option<Vec<u8>>>,
    flush_does_nothing: bool,
    full: Mutex<bool>,
    /// How many more writes and flushes succeed. `None`: all.
    operations_left: Mutex<Option<usize>>,
}

impl CrashStore {
    /// A store whose flush acknowledges without keeping anything.
    pub(super) fn that_does_not_flush() -> Self {
        Self { flush_does_nothing: true, ..Self::default() }
    }

    /// Fills the disk, or makes room on it.
    pub(super) fn fill(&self, full: bool) {
        *self.full.lock() = full;
    }

    /// Lets `operations` more writes and flushes succeed, and fails all later ones. `None` ends the fault.
    pub(super) fn fail_after(&self, operations: Option<usize>) {
        *self.operations_left.lock() = operations;
    }

    /// Whether the limit of [`Self::fail_after`] was reached.
    pub(super) fn has_failed(&self) -> bool {
        *self.operations_left.lock() == Some(0)
    }

    fn count_operation(&self) -> io::Result<()> {
        if let Some(left) = self.operations_left.lock().as_mut() {
            *left = left.checked_sub(1).ok_or_else(|| io::Error::other("the process has died"))?;
        }
        Ok(())
    }

    /// The size of all values whose keys start with `prefix`.
    pub(super) fn bytes(&self, prefix: &str) -> usize {
        let pairs = self.volatile.lock();
        pairs.iter().filter(|(key, _)| key.starts_with(prefix.as_bytes())).map(|(_, value)| value.len()).sum()
    }

    /// A copy of what is durable, as a snapshot of the volume would have it.
    pub(super) fn snapshot(&self) -> Arc<Self> {
        let copy = || Mutex::new(self.durable.lock().clone());
        Arc::new(Self { volatile: copy(), durable: copy(), watermark: Mutex::new(self.watermark()), ..Self::default() })
    }

    /// Loses everything that was not flushed.
    pub(super) fn crash(&self) {
        *self.volatile.lock() = self.durable.lock().clone();
    }
}

impl Store for CrashStore {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.volatile.lock().get(key).cloned())
    }

    fn range(&self, from: &[u8], to: &[u8]) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let pairs = self.volatile.lock();
        Ok(pairs.range(from.to_vec()..to.to_vec()).map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn apply(&self, changes: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> io::Result<()> {
        self.count_operation()?;
        let mut pairs = self.volatile.lock();
        for (key, value) in changes {
            match value {
                Some(value) => pairs.insert(key, value),
                None => pairs.remove(&key),
            };
        }
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        self.count_operation()?;
        if *self.full.lock() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if !self.flush_does_nothing {
            *self.durable.lock() = self.volatile.lock().clone();
        }
        Ok(())
    }

    fn watermark(&self) -> Option<Vec<u8>> {
        self.watermark.lock().clone()
    }

    fn set_watermark(&self, value: &[u8]) -> io::Result<()> {
        self.count_operation()?;
        *self.watermark.lock() = (!self.flush_does_nothing).then(|| value.to_vec());
        Ok(())
    }

    fn reopen(&self) -> io::Result<()> {
        self.crash();
        self.flush()
    }
}

struct OnCrashStore;

impl StoreBuilder<PolicyRaft, LogStore, StateMachine> for OnCrashStore {
    async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError<u64>> {
        let storage = Storage::new(Arc::new(CrashStore::default()));
        Ok(((), LogStore::without_snapshots(storage.clone()), StateMachine::open(storage).unwrap()))
    }
}

struct OnSled;

impl StoreBuilder<PolicyRaft, LogStore, StateMachine, tempfile::TempDir> for OnSled {
    async fn build(&self) -> Result<(tempfile::TempDir, LogStore, StateMachine), StorageError<u64>> {
        let dir = tempfile::tempdir().unwrap();
        let storage = Storage::new(Arc::new(SledStore::open(dir.path()).unwrap()));
        Ok((dir, LogStore::without_snapshots(storage.clone()), StateMachine::open(storage).unwrap()))
    }
}

#[test]
fn openraft_finds_the_storage_sound_in_memory() {
    Suite::test_all(OnCrashStore).unwrap();
}

#[test]
fn openraft_finds_the_storage_sound_on_sled() {
    Suite::test_all(OnSled).unwrap();
}

async fn a_vote_survives(store: CrashStore) -> bool {
    let store = Arc::new(store);
    let mut log = LogStore::without_snapshots(Storage::new(store.clone()));
    let vote = Vote::new(3, 7);
    log.save_vote(&vote).await.unwrap();
    store.crash();
    log.read_vote().await.unwrap() == Some(vote)
}

#[tokio::test]
async fn a_vote_that_was_acknowledged_survives_a_crash() {
    assert!(a_vote_survives(CrashStore::default()).await);
}

#[tokio::test]
async fn without_the_flush_a_vote_is_lost_and_the_check_sees_it() {
    assert!(!a_vote_survives(CrashStore::that_does_not_flush()).await);
}

#[tokio::test]
async fn a_snapshot_survives_a_crash_and_is_what_the_state_machine_opens_with() {
    let store = Arc::new(CrashStore::default());
    let mut machine = StateMachine::open(Storage::new(store.clone())).unwrap();
    let entry = openraft::Entry {
        log_id: LogId::new(openraft::CommittedLeaderId::new(1, 1), 4),
        payload: openraft::EntryPayload::<PolicyRaft>::Blank,
    };
    machine.apply([entry]).await.unwrap();
    machine.build_snapshot().await.unwrap();
    store.crash();
    let mut reopened = StateMachine::open(Storage::new(store)).unwrap();
    assert_eq!(reopened.applied_state().await.unwrap().0.unwrap().index, 4);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_was_still_being_built_does_not_replace_a_newer_installed_one() {
    let at = |index| {
        let last = Some(LogId::new(openraft::CommittedLeaderId::new(1, 1), index));
        let bytes = crate::policy::record::encode(&Applied { last, ..Applied::default() }).unwrap();
        (openraft::SnapshotMeta { last_log_id: last, ..Default::default() }, Box::new(io::Cursor::new(bytes)))
    };
    let storage = Storage::new(Arc::new(CrashStore::default()));
    let mut machine = StateMachine::open(storage.clone()).unwrap();
    let mut builder = machine.get_snapshot_builder().await;
    let (meta, snapshot) = at(9);
    let mut building = Box::pin(builder.build_snapshot());
    // The first poll captures the empty state.
    let finished = futures::poll!(&mut building).is_ready();
    let installed = machine.install_snapshot(&meta, snapshot);
    let (installed, ()) = tokio::join!(installed, async {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        if !finished {
            building.await.unwrap();
        }
    });
    installed.unwrap();
    assert_eq!(StateMachine::open(storage).unwrap().applied_state().await.unwrap().0.unwrap().index, 9);
}
