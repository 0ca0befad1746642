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

/// Who has no deadline waits so long for the first word of a control plane. A second more than a resource may take to come:
/// then it is known that there is none.
pub(crate) const PATIENCE: Duration = Duration::from_secs(16);

/// The routes of one service and the clusters behind them. `T` is what the transport keeps with each endpoint.
#[derive(Debug)]
pub(crate) struct Router<T> {
    table: ArcSwap<Table<T>>,
    changed: watch::Sender<()>,
    rng: Rng,
    /// Its channel's hash, for routes by which all of a channel's requests have the same.
    channel: u64,
}

impl<T> Router<T> {
    /// Without routes; requests wait.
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

    /// The clusters that requests may go to, by name, each before those of its shards that requests went to.
    pub(crate) fn clusters(&self) -> Vec<Arc<Cluster<T>>> {
        let table = self.table.load();
        table.clusters().flat_map(|cluster| [vec![Arc::clone(cluster)], cluster.shards()].concat()).collect()
    }

    /// Their balancers, by their names.
    pub(crate) fn balancers(&self) -> BTreeMap<Arc<str>, Arc<Balancer<T>>> {
        let of = |cluster: Arc<Cluster<T>>| (Arc::clone(&cluster.name), Arc::clone(&cluster.balancer));
        self.clusters().into_iter().map(of).collect()
    }

    /// Why no request can be sent anywhere, if that is known of all.
    pub(crate) fn nothing(&self) -> Option<PickError> {
        self.table.load().nothing()
    }

    /// Told at every change of the routes or the set of clusters.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Nothing is known, for this reason. What was known stays.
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
    /// Where a request goes.
    ///
    /// # Errors
    /// Nowhere, or nothing is known yet.
    pub(crate) fn route(&self, request: &impl RequestHead) -> Result<Routed<T>, RoutingError> {
        self.table.load().route(request, self.channel, &mut || self.rng.next())
    }

    /// As [`Router::route`], but waits until `end` while nothing is known.
    ///
    /// # Errors
    /// Nowhere, or nothing is known in time.
    pub(crate) async fn routed(&self, request: &impl RequestHead, end: Instant) -> Result<Routed<T>, RoutingError> {
        match self.route(request) {
            // Who need not wait does not touch the list of those who do.
            Err(why) if why.may_pass() => {
                self.known(end).await?;
                self.route(request)
            }
            routed => routed,
        }
    }

    /// Waits until `end` while nothing is known.
    ///
    /// # Errors
    /// Nothing is known in time, for this reason.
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
