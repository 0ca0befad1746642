//! After a restart, clients keep calling by their old plans until they reconnect. Until then, their calls are not measured.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use portolan_core::tasks::Tasks;
use portolan_federation::clock;
use portolan_federation::exchange::{Entries, Exchange};
use portolan_federation::remote_state::Remote;
use portolan_topology::names::ClusterName;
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

/// Tells which clusters do not know their demand, because all of their replicas have restarted.
#[derive(Clone)]
pub(crate) struct Reconnection {
    exchange: Exchange,
    /// Ends once this cluster's clients have reconnected.
    waiting: Arc<AbortOnDropHandle<()>>,
}

impl Reconnection {
    /// There is no [`deadline`] at a replica's first start.
    pub(crate) fn start(exchange: Exchange, deadline: Option<Instant>) -> Self {
        let (own, flag) = (exchange.clone(), || Entries::from_iter([("all".to_owned(), Bytes::from_static(b"1"))]));
        let waiting = Tasks::current().spawn_finite("reconnection", async move {
            if let Some(deadline) = deadline {
                own.gossip(RECONNECTING, flag());
                // The clients could use a replica that has kept running.
                let mut shared = own.shared();
                let has_served = shared.wait_for(|it| it.topic(RECONNECTED).next().is_some());
                _ = timeout_at(deadline.max(Instant::now() + RECONNECT), has_served).await;
                own.gossip(RECONNECTING, Entries::new());
            }
            own.share(RECONNECTED, flag());
        });
        Self { exchange, waiting: Arc::new(waiting) }
    }

    /// Those among this `cluster` and the others whose demand counts.
    pub(crate) fn clusters(&self, cluster: &ClusterName, remote: &Remote) -> Vec<ClusterName> {
        let records = self.exchange.records().borrow().clone();
        let counts = |name: &&ClusterName| remote.clusters.get(*name).is_some_and(|it| it.liveness != Liveness::Failed);
        let others = records.topic(RECONNECTING).map(|(name, _)| name).filter(counts);
        (!self.waiting.is_finished()).then_some(cluster).into_iter().chain(others).cloned().collect()
    }
}
