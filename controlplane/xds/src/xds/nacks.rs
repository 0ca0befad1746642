//! The NACKs that the event history has not taken yet: one example and a count for each resource type.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::resources::Kind;

/// The first of `count` NACKs.
#[derive(Debug)]
pub struct Nack {
    pub kind: Kind,
    pub node: String,
    pub reason: Arc<str>,
    pub count: u64,
}

#[derive(Debug, Default)]
pub struct Nacks {
    pending: Mutex<BTreeMap<Kind, Nack>>,
    added: Notify,
}

impl Nacks {
    pub(super) fn add(&self, kind: Kind, node: &str, reason: Arc<str>) {
        let first = || Nack { kind, node: node.to_owned(), reason, count: 0 };
        self.pending.lock().entry(kind).or_insert_with(first).count += 1;
        self.added.notify_one();
    }

    /// Waits for NACKs, and takes them.
    pub async fn next(&self) -> Vec<Nack> {
        self.added.notified().await;
        std::mem::take(&mut *self.pending.lock()).into_values().collect()
    }
}
