//! After a restart, clients keep calling by their old plans until they reconnect. Until then, their calls are not measured.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use portolan_core::readiness::Readiness;
use portolan_core::tasks::Tasks;
use portolan_federation::exchange::{Entries, Exchange, Snapshot};
use portolan_federation::remote_state::Remote;
use portolan_federation::{Federation, clock};
use portolan_topology::names::{ClusterName, NodeName};
use portolan_topology::view::Liveness;
use portolan_xds::lrs::demand::RECONNECT;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

/// The topic that a cluster gossips while its clients may be reconnecting.
const RECONNECTING: &str = "reconnecting";
/// The topic that a replica shares once they no longer are.
const RECONNECTED: &str = "reconnected";
/// The topic that a replica on a new disk shares instead, until it knows whether its cluster has run before.
const PRESUMED_NEW: &str = "presumed-new";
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
    /// Whether this replica is ready, and the cluster's clients have reconnected.
    connected: watch::Receiver<bool>,
    _task: Arc<AbortOnDropHandle<()>>,
}

impl Reconnection {
    /// There is no `last_run` on a new disk.
    pub(crate) fn start(federation: &Federation, readiness: Readiness, last_run: Option<Timestamp>) -> Self {
        let (exchange, (slot, connected)) = (federation.exchange().clone(), watch::channel(false));
        let waiting = wait(exchange.clone(), readiness.clone(), last_run, federation.other_publisher(), slot);
        let task = Tasks::current().spawn_finite("reconnection", waiting);
        Self { exchange, readiness, connected, _task: Arc::new(task) }
    }

    /// Those of this cluster.
    pub(crate) fn clients(&self) -> Clients {
        if *self.connected.borrow() || has_served(&self.exchange.shared().borrow()) {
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
    [RECONNECTED, PRESUMED_NEW].into_iter().any(|topic| shared.topic(topic).next().is_some())
}

async fn wait(
    exchange: Exchange,
    readiness: Readiness,
    last_run: Option<Timestamp>,
    mut other_publisher: watch::Receiver<Option<bool>>,
    connected: watch::Sender<bool>,
) {
    let flag = |is_set: bool| Entries::from_iter(is_set.then(|| ("all".to_owned(), Bytes::from_static(b"1"))));
    let (mut shared, mut end) = (exchange.shared(), None);
    loop {
        let others = shared.borrow_and_update().clone();
        let has_run = if last_run.is_some() { Some(true) } else { *other_publisher.borrow_and_update() };
        let is_over = end.is_some_and(|end| {
            has_run == Some(false) || Instant::now() >= end || others.topic(RECONNECTED).next().is_some()
        });
        let is_presumed_new = end.is_some() && has_run.is_none() && !is_over;
        exchange.gossip(RECONNECTING, flag(!(is_over || is_presumed_new || has_served(&others))));
        exchange.share(RECONNECTED, flag(is_over));
        exchange.share(PRESUMED_NEW, flag(is_presumed_new));
        connected.send_replace(is_over || is_presumed_new);
        if is_over {
            return;
        }
        tokio::select! {
            () = readiness.wait(), if end.is_none() => {
                // A new disk does not tell how long the outage was.
                let now = Instant::now();
                end = Some(last_run.map_or(now + MAX_BACKOFF, |at| deadline(at).max(now + RECONNECT)));
            }
            () = sleep_until(end.unwrap_or_else(Instant::now)), if end.is_some() => {}
            Ok(()) = shared.changed() => {}
            Ok(()) = other_publisher.changed() => {}
        }
    }
}
