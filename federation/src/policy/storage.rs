//! The keys of the policy store, and durable access to them.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::record;
use super::watermark::Watermark;
use crate::disk::{Store, is_shortage};
use crate::simulation::spawn_blocking;

/// This member's Raft id.
pub(super) const MEMBER_ID: &[u8] = b"meta/seat";
/// The group's id.
pub(super) const GROUP: &[u8] = b"meta/group";
/// The ids of the groups that this group has replaced.
pub(super) const REPLACES: &[u8] = b"meta/replaces";
pub(super) const VOTE: &[u8] = b"meta/vote";
pub(super) const COMMITTED: &[u8] = b"meta/committed";
pub(super) const PURGED: &[u8] = b"meta/purged";
pub(super) const SNAPSHOT: &[u8] = b"snapshot";
/// The policy that this member held when it last left a group.
pub(super) const REPLACED_POLICY: &[u8] = b"replaced";
/// Log entries follow this prefix with their index, as eight big-endian bytes.
pub(super) const ENTRIES: &[u8] = b"log/";
/// The first key after all entries.
pub(super) const ENTRIES_END: &[u8] = b"log0";

/// A key and its new value. `None` removes it.
pub(super) type Write = (Vec<u8>, Option<Vec<u8>>);

pub(super) fn put(key: &[u8], value: &impl Serialize) -> io::Result<Write> {
    Ok((key.to_vec(), Some(record::encode(value)?)))
}

/// The store as one Raft instance uses it. Clones share it.
#[derive(Clone)]
pub(super) struct Storage {
    pub(super) store: Arc<dyn Store>,
    /// Held during a write.
    closed: Arc<Mutex<bool>>,
    /// The first write that failed for lack of space or file descriptors.
    shortage: watch::Sender<Option<String>>,
}

impl Storage {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Self { store, closed: Arc::default(), shortage: watch::Sender::default() }
    }

    pub(super) fn get<T: DeserializeOwned>(&self, key: &[u8]) -> io::Result<Option<T>> {
        Ok(self.store.get(key)?.map(|bytes| record::decode(&bytes)).transpose()?)
    }

    /// The writes that remove all keys with `from <= key < to`.
    pub(super) fn removals(&self, from: &[u8], to: &[u8]) -> io::Result<Vec<Write>> {
        Ok(self.store.sizes(from, to)?.into_iter().map(|(key, _)| (key, None)).collect())
    }

    /// Applies all writes or none, and returns when they are durable.
    pub(super) async fn commit(&self, writes: Vec<Write>) -> io::Result<()> {
        self.write(|store| store.apply(writes).and_then(|()| store.flush())).await
    }

    /// Changes the watermark, durably. Raise it after the commit that it covers, and lower it before.
    pub(super) async fn mark(&self, change: impl FnOnce(&mut Watermark) + Send + 'static) -> io::Result<()> {
        self.write(|store| {
            let before = Watermark::read(store);
            let mut after = before.clone().unwrap_or_default();
            change(&mut after);
            if before.as_ref() == Some(&after) { Ok(()) } else { store.set_watermark(&record::encode(&after)?) }
        })
        .await
    }

    async fn write(&self, write: impl FnOnce(&dyn Store) -> io::Result<()> + Send + 'static) -> io::Result<()> {
        let storage = self.clone();
        blocking(move || {
            let closed = storage.closed.lock();
            if *closed {
                return Err(io::Error::other("the Raft instance has stopped"));
            }
            write(&*storage.store).inspect_err(|error| {
                storage.shortage.send_if_modified(|first| {
                    let is_first = first.is_none() && is_shortage(error);
                    *first = first.take().or_else(|| is_first.then(|| error.to_string()));
                    is_first
                });
            })
        })
        .await
    }

    /// Waits until a write has failed for lack of space or file descriptors.
    pub(super) async fn shortage(&self) -> Option<io::Error> {
        self.shortage.subscribe().wait_for(Option::is_some).await.ok()?.clone().map(io::Error::other)
    }

    /// Waits for a write in progress and rejects later ones: openraft's snapshot tasks outlive its shutdown.
    pub(super) async fn close(&self) {
        let closed = Arc::clone(&self.closed);
        let _ = spawn_blocking(move || *closed.lock() = true).await;
    }
}

/// Runs slow work off the runtime's threads.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await.map_err(io::Error::other)?
}
