//! Routes each gRPC or HTTP request to its cluster's balancer, and applies route updates.
//!
//! Requests read an immutable table without locking or allocating. A cluster lives while the table or a request
//! references it. Its connections then close once their requests finish. This module does not send or retry requests.

mod breaker;
mod budget;
mod cluster;
mod follow;
mod head;
mod shards;
mod strategy;
mod subset;
mod table;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::breaker::Passed;
pub(crate) use self::cluster::{Cluster, Parts};
pub(crate) use self::follow::{AbortOnDrop, follow};
pub(crate) use self::head::Head;
pub use self::strategy::Strategies;
pub use self::subset::Subset;
pub(crate) use self::table::{Routed, RoutingError};

use self::table::Table;
use crate::balancer::{Balancer, PickError, Rng};
use crate::xds::matching::RequestHead;

/// How long a call without a deadline waits for the target to resolve. One second longer than the resource timeout, so
/// that a missing resource is known by then.
pub(crate) const PATIENCE: Duration = Duration::from_secs(16);

/// The routes and clusters of one service. `T` is the transport's per-endpoint state.
#[derive(Debug)]
pub(crate) struct Router<T> {
    table: ArcSwap<Table<T>>,
    changed: watch::Sender<()>,
    rng: Rng,
    /// The channel ID, for hash policies that give all of a channel's requests the same hash.
    channel: u64,
}

impl<T> Router<T> {
    /// Creates a router without routes. Requests wait until it has some.
    pub(crate) fn new(seed: u64) -> Self {
        let rng = Rng::new(seed);
        let channel = rng.next();
        Self {
            table: ArcSwap::from_pointee(Table::Pending(PickError::NoAssignment)),
            changed: watch::Sender::new(()),
            rng,
            channel,
        }
    }

    /// Returns the routable clusters sorted by name, each followed by its started shard clusters.
    pub(crate) fn clusters(&self) -> Vec<Arc<Cluster<T>>> {
        let table = self.table.load();
        table.clusters().flat_map(|cluster| [vec![Arc::clone(cluster)], cluster.shards()].concat()).collect()
    }

    /// Returns the balancers by cluster name.
    pub(crate) fn balancers(&self) -> BTreeMap<Arc<str>, Arc<Balancer<T>>> {
        let of = |cluster: Arc<Cluster<T>>| (Arc::clone(&cluster.name), Arc::clone(&cluster.balancer));
        self.clusters().into_iter().map(of).collect()
    }

    /// Returns the reason that no cluster is available, if none is.
    pub(crate) fn nothing(&self) -> Option<PickError> {
        self.table.load().nothing()
    }

    /// Subscribes to changes of the routes or the set of clusters.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Updates the reason that the target is pending. Does nothing once the target is resolved.
    fn wait(&self, why: PickError) {
        if self.table.load().pending().is_some() {
            self.replace(Table::Pending(why));
        }
    }

    fn replace(&self, table: Table<T>) {
        self.table.store(Arc::new(table));
        self.changed.send_replace(());
    }
}

impl<T: Default + Send + Sync + 'static> Router<T> {
    /// Routes a request.
    ///
    /// # Errors
    /// Fails if the request cannot be routed or the target is still pending.
    pub(crate) fn route(&self, request: &impl RequestHead) -> Result<Routed<T>, RoutingError> {
        self.table.load().route(request, self.channel, &mut || self.rng.next())
    }

    /// Like [`Router::route`], but waits until `end` while the target is pending.
    ///
    /// # Errors
    /// Fails if the request cannot be routed or the target is still pending at `end`.
    pub(crate) async fn routed(&self, request: &impl RequestHead, end: Instant) -> Result<Routed<T>, RoutingError> {
        match self.route(request) {
            // Only requests that must wait subscribe to changes.
            Err(why) if why.may_pass() => {
                self.known(end).await?;
                self.route(request)
            }
            routed => routed,
        }
    }

    /// Waits until the target is no longer pending.
    ///
    /// # Errors
    /// Returns the reason if it is still pending at `end`.
    pub(crate) async fn known(&self, end: Instant) -> Result<(), PickError> {
        let mut changed = self.changed.subscribe();
        loop {
            let pending = self.table.load().pending();
            let Some(why) = pending else { return Ok(()) };
            if !matches!(timeout_at(end, changed.changed()).await, Ok(Ok(()))) {
                return Err(why);
            }
        }
    }
}

#[cfg(test)]
mod tests;
