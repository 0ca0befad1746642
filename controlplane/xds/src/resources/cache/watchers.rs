//! The watchers of one resource, and which of them have yet to receive its current revision.

use std::sync::Arc;

use super::Watcher;

/// How many watchers are notified before yielding to the tasks they woke. Small enough that neither the next change nor
/// the last watcher waits for thousands of tasks, and that responses are sent while still in the CPU cache. Large
/// enough for a connection's streams to batch their writes.
const PORTION: usize = 64;

#[derive(Default)]
pub(super) struct Watchers {
    /// In subscription order, which tends to keep the streams of one connection adjacent.
    all: Vec<Listening>,
    /// Incremented each time the resource changes.
    revision: u64,
    /// The number of the next watcher to notify. The round-robin order is kept even if the resource changes mid-round.
    next: u64,
    /// Whether some watchers may not have received the current revision.
    pub(super) notifying: bool,
}

struct Listening {
    number: u64,
    watcher: Arc<dyn Watcher>,
    /// The last revision that the watcher received.
    notified_revision: u64,
}

impl Watchers {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn any(&self, holds: impl Fn(&dyn Watcher) -> bool) -> bool {
        self.any_from(0, holds)
    }

    /// Like [`Watchers::any`], among those with at least this number.
    pub(super) fn any_from(&self, number: u64, holds: impl Fn(&dyn Watcher) -> bool) -> bool {
        let first = self.all.partition_point(|listening| listening.number < number);
        self.all[first..].iter().any(|listening| holds(&*listening.watcher))
    }

    /// Adds a watcher that has the current revision. `number` must exceed those of the others.
    pub(super) fn add(&mut self, number: u64, watcher: Arc<dyn Watcher>) {
        if self.is_empty() {
            // Many resources have only one, and a vector would start with room for four.
            self.all.reserve_exact(1);
        }
        self.all.push(Listening { number, watcher, notified_revision: self.revision });
    }

    pub(super) fn remove(&mut self, number: u64) {
        if let Ok(at) = self.all.binary_search_by_key(&number, |listening| listening.number) {
            self.all.remove(at);
        }
    }

    pub(super) fn resource_changed(&mut self) {
        (self.revision, self.notifying) = (self.revision + 1, true);
    }

    /// Takes the next batch of watchers that have not received the current revision.
    pub(super) fn portion(&mut self) -> Vec<Arc<dyn Watcher>> {
        let first = self.all.partition_point(|listening| listening.number < self.next);
        let (earlier, later) = self.all.split_at_mut(first);
        let behind = later.iter_mut().chain(earlier).filter(|listening| listening.notified_revision != self.revision);
        let portion = Vec::from_iter(behind.take(PORTION).map(|listening| {
            (listening.notified_revision, self.next) = (self.revision, listening.number + 1);
            listening.watcher.clone()
        }));
        self.notifying = portion.len() == PORTION;
        portion
    }
}
