//! The channel's per-endpoint state: the connections that accept requests, and the requests waiting for a stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use arc_swap::ArcSwap;
use tokio::sync::{Mutex, Notify};

use super::counters::{Tallied, Tally};
use super::growth::{MOST, Seen, is_near};
use super::http2::{Connection, Owed};

/// The connections to one endpoint. There is usually one, and more if the peer's concurrent stream limit requires it.
#[derive(Debug, Default)]
pub struct Slot {
    /// A request uses the first connection with a free stream, so that the last ones go idle when load drops.
    connections: ArcSwap<Vec<Arc<Connection>>>,
    crowd: Arc<Crowd>,
    /// Queues the requests that wait for a stream.
    turn: Mutex<()>,
    /// Held by the reconnect task. A stopping task must exit before its successor starts, or its last status report
    /// could overwrite the successor's first.
    pub(super) kept: Mutex<()>,
    tally: Tally,
}

impl Tallied for Slot {
    fn tally(&self) -> &Tally {
        &self.tally
    }

    fn connections(&self) -> usize {
        Self::connections(self)
    }
}

/// Signals between an endpoint's connections, its waiting requests and its reconnect task.
#[derive(Debug, Default)]
pub(crate) struct Crowd {
    /// The number of waiting requests. Ordered against the open stream counts: a waiter increments this and then checks
    /// for a free stream, while a finishing request frees its stream and then reads this.
    waiting: AtomicUsize,
    freed: Notify,
    /// Whether the reconnect task is waiting for `overloaded` before it re-evaluates.
    resting: AtomicBool,
    overloaded: Notify,
}

impl Crowd {
    /// Wakes a waiter because a stream may be available.
    pub(crate) fn freed(&self) {
        if self.waiting.load(SeqCst) > 0 {
            self.freed.notify_one();
        }
    }

    /// Wakes the reconnect task because usage is near the stream limit.
    fn press(&self) {
        if self.resting.swap(false, SeqCst) {
            self.overloaded.notify_one();
        }
    }
}

/// Counts a request as waiting until dropped.
struct Waiting<'a>(&'a Crowd);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, SeqCst);
        // Pass on the notification, which may have been meant for the next waiter.
        self.0.freed();
    }
}

enum Claim {
    Room(Arc<Connection>, Owed),
    Full,
    NotConnected,
}

impl Slot {
    /// Returns whether the endpoint has a connection that accepts requests.
    pub fn is_connected(&self) -> bool {
        !self.connections.load().is_empty()
    }

    /// Returns the number of connections.
    pub fn connections(&self) -> usize {
        self.connections.load().len()
    }

    /// Reserves a stream on a connection, waiting if all are full. Returns `None` if the endpoint is not connected.
    pub(crate) async fn claim(&self) -> Option<(Arc<Connection>, Owed)> {
        if self.crowd.waiting.load(SeqCst) == 0 {
            match self.look() {
                Claim::Room(connection, owed) => return Some((connection, owed)),
                Claim::NotConnected => return None,
                Claim::Full => {}
            }
        }
        self.wait().await
    }

    #[cold]
    async fn wait(&self) -> Option<(Arc<Connection>, Owed)> {
        self.crowd.waiting.fetch_add(1, SeqCst);
        let waiting = Waiting(&self.crowd);
        self.crowd.overloaded.notify_one();
        let _turn = self.turn.lock().await;
        loop {
            match self.look() {
                Claim::Room(connection, owed) => {
                    drop(waiting);
                    return Some((connection, owed));
                }
                Claim::NotConnected => return None,
                Claim::Full => self.crowd.freed.notified().await,
            }
        }
    }

    fn look(&self) -> Claim {
        let connections = self.connections.load();
        let last = connections.len().wrapping_sub(1);
        for (at, connection) in connections.iter().enumerate() {
            let Some(owed) = connection.claim() else { continue };
            let (open, limit) = connection.load();
            if at == last && at + 1 < MOST && is_near(open, limit) {
                self.crowd.press();
            }
            return Claim::Room(Arc::clone(connection), owed);
        }
        if connections.is_empty() { Claim::NotConnected } else { Claim::Full }
    }

    /// The state through which connections signal free streams.
    pub(crate) fn crowd(&self) -> &Arc<Crowd> {
        &self.crowd
    }

    /// Removes a connection that is dead or no longer accepts requests.
    pub(crate) fn forget(&self, gone: &Arc<Connection>) {
        self.connections.rcu(|connections| {
            let others = connections.iter().filter(|connection| !Arc::ptr_eq(connection, gone));
            others.cloned().collect::<Vec<_>>()
        });
        // Wake waiters, since there may be no connection left to wait for.
        self.crowd.freed();
    }

    /// Adds a connection that accepts requests.
    pub(super) fn add(&self, new: &Arc<Connection>) {
        self.connections.rcu(|connections| connections.iter().chain([new]).cloned().collect::<Vec<_>>());
        self.crowd.freed();
    }

    /// The connection to close first when load drops.
    pub(super) fn last(&self) -> Option<Arc<Connection>> {
        self.connections.load().last().cloned()
    }

    /// Returns the stream usage for the reconnect task, including `opening` connections in progress.
    pub(super) fn seen(&self, opening: usize) -> Seen {
        let connections = self.connections.load();
        let loads = || connections.iter().map(|connection| connection.load());
        Seen {
            open: loads().map(|(open, _)| open).sum(),
            waiting: self.crowd.waiting.load(SeqCst),
            connections: connections.len() + opening,
            limit: loads().map(|(_, limit)| limit).min().unwrap_or(usize::MAX),
        }
    }

    /// Arms the notification that wakes the reconnect task when usage nears the stream limit.
    pub(super) fn rest(&self) {
        self.crowd.resting.store(true, SeqCst);
    }

    pub(super) async fn overloaded(&self) {
        self.crowd.overloaded.notified().await;
    }
}
