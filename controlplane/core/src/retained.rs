//! State that a replica keeps across restarts and shares with the other replicas of its cluster, as JSON.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use portolan_federation::disk::Disk;
use portolan_federation::exchange::{Entries, Exchange, Snapshot};
use portolan_federation::simulation::spawn_blocking;
use portolan_topology::names::NodeName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::tasks::{Tasks, changed};

/// The delay before a failed write is repeated.
const RETRY: Duration = Duration::from_secs(30);
/// The only key of the topic.
const KEY: &str = "state";

/// One record on disk, and the exchange topic of the same name.
pub struct Retained<T> {
    name: &'static str,
    exchange: Exchange,
    shared: watch::Receiver<Arc<Snapshot<NodeName>>>,
    /// The other replicas' values when they were last read.
    seen: Vec<Bytes>,
    stored: watch::Sender<Bytes>,
    _value: PhantomData<fn(T) -> T>,
}

impl<T: Default + Serialize + DeserializeOwned> Retained<T> {
    /// Also returns the stored value, or the default if there is none or it is damaged.
    pub fn open(name: &'static str, disk: Arc<dyn Disk>, exchange: Exchange) -> (Self, T) {
        let read = disk.read(name).and_then(|bytes| Ok(bytes.map(|it| serde_json::from_slice(&it)).transpose()?));
        let read = read.inspect_err(|error| tracing::warn!(record = name, %error, "starting without a damaged record"));
        let value: T = read.ok().flatten().unwrap_or_default();
        let (stored, changes) = watch::channel(encode(&value));
        Tasks::current().spawn_finite("record writer", write(name, disk, changes)).detach();
        (Self { name, shared: exchange.shared(), exchange, seen: Vec::new(), stored, _value: PhantomData }, value)
    }

    /// Writes `value` in the background, unless it is stored already.
    pub fn store(&self, value: &T) {
        let bytes = encode(value);
        self.stored.send_if_modified(|before| std::mem::replace(before, bytes.clone()) != bytes);
    }

    pub fn share(&self, value: &T) {
        self.exchange.share(self.name, Entries::from([(KEY.to_owned(), encode(value))]));
    }

    /// What the connected replicas share.
    pub fn others(&mut self) -> Vec<T> {
        self.seen = self.read_shared();
        self.seen.iter().filter_map(|bytes| serde_json::from_slice(bytes).ok()).collect()
    }

    /// Waits until [`Retained::others`] would differ from its last result. Cancel safe.
    pub async fn changed(&mut self) {
        while self.read_shared() == self.seen {
            changed(&mut self.shared).await;
        }
    }

    fn read_shared(&mut self) -> Vec<Bytes> {
        self.shared.borrow_and_update().topic(self.name).filter_map(|(_, entries)| entries.get(KEY).cloned()).collect()
    }
}

fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("retained state has only text and numbers as keys").into()
}

async fn write(name: &'static str, disk: Arc<dyn Disk>, mut changes: watch::Receiver<Bytes>) {
    while changes.changed().await.is_ok() {
        let (disk, bytes) = (disk.clone(), changes.borrow_and_update().clone());
        if let Ok(Err(error)) = spawn_blocking(move || disk.write(name, &bytes)).await {
            tracing::warn!(record = name, %error, "cannot save a record");
            if let Ok(Err(_)) = tokio::time::timeout(RETRY, changes.changed()).await {
                return;
            }
            changes.mark_changed();
        }
    }
}
