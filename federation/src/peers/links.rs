//! Which streams and channels are up, by cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use portolan_topology::names::ClusterName;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::model::Unreachable;

/// The most gossip messages that are queued for a stream. Further ones are dropped; gossip retransmits.
const OUTBOX: usize = 64;

/// Which end opened a stream. An outgoing one is preferred, because this replica detects its failure best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum End {
    Dialled,
    Accepted,
}

/// The streams with one cluster, the best first.
type Streams = BTreeMap<(End, u64), mpsc::Sender<Bytes>>;

/// A dialled connection that is up.
#[derive(Debug, Clone)]
pub(crate) struct Dialled {
    pub(crate) channel: Channel,
    /// Unique for each connection.
    pub(crate) id: u64,
}

/// The registry of live streams and channels.
#[derive(Default)]
pub(crate) struct Links {
    outboxes: Mutex<BTreeMap<ClusterName, Streams>>,
    next: AtomicU64,
    /// Notified when a cluster connects to this replica, which ends the backoff of the task that dials it.
    arrivals: Mutex<BTreeMap<ClusterName, Arc<Notify>>>,
    channels: watch::Sender<BTreeMap<ClusterName, Dialled>>,
    /// The channels through tunnels, each with the cluster that forwards it.
    tunnels: watch::Sender<BTreeMap<ClusterName, (ClusterName, Dialled)>>,
    dialers: Mutex<BTreeMap<ClusterName, Dialer>>,
}

/// Watches the direct channels and the tunnels together.
pub(crate) struct Routes {
    direct: watch::Receiver<BTreeMap<ClusterName, Dialled>>,
    tunnels: watch::Receiver<BTreeMap<ClusterName, (ClusterName, Dialled)>>,
}

impl Routes {
    /// The channel to `cluster` now. A tunnel exists only while the direct one does not work.
    pub(super) fn get(&mut self, cluster: &ClusterName) -> Option<Dialled> {
        let direct = self.direct.borrow_and_update().get(cluster).cloned();
        self.tunnels.borrow_and_update().get(cluster).map(|(_, dialled)| dialled.clone()).or(direct)
    }

    async fn changed(&mut self) -> Option<()> {
        tokio::select! {
            changed = self.direct.changed() => changed.ok(),
            changed = self.tunnels.changed() => changed.ok(),
        }
    }

    /// The channel to `cluster`, once there is one; `None` at shutdown.
    pub(crate) async fn up(&mut self, cluster: &ClusterName) -> Option<Dialled> {
        loop {
            if let Some(dialled) = self.get(cluster) {
                return Some(dialled);
            }
            self.changed().await?;
        }
    }

    /// Returns once the channel `id` is no longer the one to `cluster`.
    pub(crate) async fn gone(&mut self, cluster: &ClusterName, id: u64) {
        while self.get(cluster).is_some_and(|dialled| dialled.id == id) && self.changed().await.is_some() {}
    }
}

/// The task that currently dials a cluster.
struct Dialer {
    claim: u64,
    /// Set while the cluster does not answer.
    unreachable: Option<Unreachable>,
}

/// The right to set a cluster's channel and reachability, until the next claim for that cluster.
///
/// An aborted task runs on until its current poll returns, and is dropped only then. By that time its successor may have
/// connected, so everything done with a replaced claim is ignored.
pub(super) struct Claim {
    cluster: ClusterName,
    id: u64,
}

impl Links {
    /// Registers a stream, until the returned entry is dropped.
    pub(super) fn add(&self, cluster: &ClusterName, end: End) -> Link<'_> {
        let (outbox, messages) = mpsc::channel(OUTBOX);
        let id = (end, self.next.fetch_add(1, Ordering::Relaxed));
        self.outboxes.lock().entry(cluster.clone()).or_default().insert(id, outbox);
        if end == End::Accepted {
            self.arrival(cluster).notify_one();
        }
        Link { links: self, cluster: cluster.clone(), id, messages }
    }

    /// Routes the messages for all `clusters` to one outbox, for use without real streams.
    pub(crate) fn gather(&self, clusters: &[ClusterName]) -> mpsc::Receiver<Bytes> {
        let (outbox, messages) = mpsc::channel(OUTBOX);
        let id = (End::Dialled, self.next.fetch_add(1, Ordering::Relaxed));
        let mut outboxes = self.outboxes.lock();
        for cluster in clusters {
            outboxes.entry(cluster.clone()).or_default().insert(id, outbox.clone());
        }
        messages
    }

    /// Notified when `cluster` connects to this replica.
    pub(super) fn arrival(&self, cluster: &ClusterName) -> Arc<Notify> {
        self.arrivals.lock().entry(cluster.clone()).or_default().clone()
    }

    /// Queues a gossip message on one of the streams to `cluster`, and returns whether any had capacity.
    pub(crate) fn send(&self, cluster: &ClusterName, message: &Bytes) -> bool {
        let outboxes = self.outboxes.lock();
        let Some(streams) = outboxes.get(cluster) else { return false };
        streams.values().any(|outbox| outbox.try_send(message.clone()).is_ok())
    }

    /// The clusters that do not answer our calls.
    pub(crate) fn unreachable(&self) -> BTreeMap<ClusterName, Unreachable> {
        let dialers = self.dialers.lock();
        dialers.iter().filter_map(|(cluster, dialer)| Some((cluster.clone(), dialer.unreachable.clone()?))).collect()
    }

    /// The channels that are up, as they come and go.
    pub(crate) fn channels(&self) -> watch::Receiver<BTreeMap<ClusterName, Dialled>> {
        self.channels.subscribe()
    }

    pub(crate) fn routes(&self) -> Routes {
        Routes { direct: self.channels.subscribe(), tunnels: self.tunnels.subscribe() }
    }

    /// For each cluster that is reached through a tunnel, the cluster that forwards it.
    pub(crate) fn tunnels(&self) -> BTreeMap<ClusterName, ClusterName> {
        self.tunnels.borrow().iter().map(|(cluster, (via, _))| (cluster.clone(), via.clone())).collect()
    }

    /// Registers a channel to `cluster` through `via`, until the result is dropped.
    pub(super) fn add_tunnel(&self, cluster: &ClusterName, via: ClusterName, channel: Channel) -> Tunnel<'_> {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        self.tunnels.send_modify(|tunnels| drop(tunnels.insert(cluster.clone(), (via, Dialled { channel, id }))));
        Tunnel { links: self, id }
    }

    /// Takes `cluster` over from the previous dial task, if there is one.
    pub(super) fn claim(&self, cluster: &ClusterName) -> Claim {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        self.dialers.lock().insert(cluster.clone(), Dialer { claim: id, unreachable: None });
        let claim = Claim { cluster: cluster.clone(), id };
        self.set_channel(&claim, None);
        claim
    }

    /// Runs `edit` if `claim` is current. No other claim can be made meanwhile.
    fn if_current(&self, claim: &Claim, edit: impl FnOnce(&mut Dialer)) {
        if let Some(dialer) = self.dialers.lock().get_mut(&claim.cluster).filter(|dialer| dialer.claim == claim.id) {
            edit(dialer);
        }
    }

    /// The cluster does not answer at `address`. The last reason is kept.
    pub(super) fn missed(&self, claim: &Claim, address: &str, why: &str) {
        self.if_current(claim, |dialer| {
            let since = dialer.unreachable.as_ref().map_or_else(Instant::now, |before| before.since);
            dialer.unreachable = Some(Unreachable { address: address.to_owned(), since, why: why.to_owned() });
        });
    }

    /// The cluster answers, or is no longer dialed.
    pub(super) fn reached(&self, claim: &Claim) {
        self.if_current(claim, |dialer| dialer.unreachable = None);
    }

    /// Registers or removes the channel to the cluster.
    pub(super) fn set_channel(&self, claim: &Claim, channel: Option<Channel>) {
        let dialled = channel.map(|channel| Dialled { channel, id: self.next.fetch_add(1, Ordering::Relaxed) });
        self.if_current(claim, |_| {
            self.channels.send_modify(|channels| {
                match dialled {
                    Some(dialled) => channels.insert(claim.cluster.clone(), dialled),
                    None => channels.remove(&claim.cluster),
                };
            });
        });
    }
}

/// A registered tunnel.
pub(super) struct Tunnel<'a> {
    links: &'a Links,
    id: u64,
}

impl Drop for Tunnel<'_> {
    fn drop(&mut self) {
        self.links.tunnels.send_modify(|tunnels| tunnels.retain(|_, (_, dialled)| dialled.id != self.id));
    }
}

/// A registered stream.
pub(super) struct Link<'a> {
    links: &'a Links,
    cluster: ClusterName,
    id: (End, u64),
    /// What is to be sent on it.
    pub(super) messages: mpsc::Receiver<Bytes>,
}

impl Drop for Link<'_> {
    fn drop(&mut self) {
        let mut outboxes = self.links.outboxes.lock();
        if let Some(streams) = outboxes.get_mut(&self.cluster) {
            streams.remove(&self.id);
            if streams.is_empty() {
                outboxes.remove(&self.cluster);
            }
        }
    }
}
