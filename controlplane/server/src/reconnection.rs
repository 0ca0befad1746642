//! After a restart, clients keep calling by their old plans until they reconnect. Until then, their calls are not measured.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use portolan_core::readiness::Readiness;
use portolan_core::tasks::Tasks;
use portolan_federation::clock;
use portolan_federation::exchange::{Entries, Exchange, Snapshot};
use portolan_federation::remote_state::Remote;
use portolan_topology::names::{ClusterName, NodeName};
use portolan_topology::view::Liveness;
use portolan_xds::lrs::demand::RECONNECT;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

/// The topic that a cluster gossips while its clients may be reconnecting.
const RECONNECTING: &str = "reconnecting";
/// The topic that a replica shares once they no longer are.
const RECONNECTED: &str = "reconnected";
/// gRPC's longest wait between attempts to connect, with its jitter.
const MAX_BACKOFF: Duration = Duration::from_secs(150);

/// When all clients have tried to connect again, given a time at which this replica ran before. Their backoff may be as
/// long as the outage.
pub(crate) fn deadline(last_run: Timestamp) -> Instant {
    Instant::now() + clock::now().duration_since(last_run).unsigned_abs().min(MAX_BACKOFF)
}

/// Whether a cluster's clients can report their calls.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clients {
    /// No replica is ready, so they have none to connect to.
    Unserved,
    Reconnecting,
    Connected,
}

/// Tells which clusters do not know their clients' calls, because all of their replicas have restarted.
#[derive(Clone)]
pub(crate) struct Reconnection {
    exchange: Exchange,
    readiness: Readiness,
    /// Ends once this replica is ready, and the cluster's clients have reconnected.
    waiting: Arc<AbortOnDropHandle<()>>,
}

impl Reconnection {
    /// There is no `last_run` at a replica's first start.
    pub(crate) fn start(exchange: Exchange, readiness: Readiness, last_run: Option<Timestamp>) -> Self {
        let waiting =
            Tasks::current().spawn_finite("reconnection", wait(exchange.clone(), readiness.clone(), last_run));
        Self { exchange, readiness, waiting: Arc::new(waiting) }
    }

    /// Those of this cluster.
    pub(crate) fn clients(&self) -> Clients {
        if self.waiting.is_finished() || has_served(&self.exchange.shared().borrow()) {
            Clients::Connected
        } else if self.readiness.left().is_empty() {
            Clients::Reconnecting
        } else {
            Clients::Unserved
        }
    }

    /// Those among this `cluster` and the others whose demand counts.
    pub(crate) fn clusters(&self, cluster: &ClusterName, remote: &Remote) -> Vec<ClusterName> {
        let records = self.exchange.records().borrow().clone();
        let counts = |name: &&ClusterName| remote.clusters.get(*name).is_some_and(|it| it.liveness != Liveness::Failed);
        let others = records.topic(RECONNECTING).map(|(name, _)| name).filter(counts);
        (self.clients() != Clients::Connected).then_some(cluster).into_iter().chain(others).cloned().collect()
    }
}

/// Whether the clients could use another replica, which has kept running.
fn has_served(shared: &Snapshot<NodeName>) -> bool {
    shared.topic(RECONNECTED).next().is_some()
}

async fn wait(exchange: Exchange, readiness: Readiness, last_run: Option<Timestamp>) {
    let flag = |is_set: bool| Entries::from_iter(is_set.then(|| ("all".to_owned(), Bytes::from_static(b"1"))));
    let mut reconnected = pin!(async {
        readiness.wait().await;
        if let Some(last_run) = last_run {
            let deadline = deadline(last_run).max(Instant::now() + RECONNECT);
            _ = timeout_at(deadline, exchange.shared().wait_for(|it| has_served(it))).await;
        }
    });
    let mut shared = exchange.shared();
    loop {
        let is_unknown = !has_served(&shared.borrow_and_update());
        exchange.gossip(RECONNECTING, flag(is_unknown));
        tokio::select! {
            () = &mut reconnected => break,
            Ok(()) = shared.changed() => {}
        }
    }
    exchange.gossip(RECONNECTING, flag(false));
    exchange.share(RECONNECTED, flag(true));
}
