//! A gossip member without sockets or a clock: the fleet simulator drives its rounds and delivers its messages. A
//! hundred real members would need ten thousand connections.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use portolan_topology::changes::Selection;
use portolan_topology::names::{ClusterName, NodeName};
use portolan_topology::topology::Topology;
use prost::Message;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::state::Writes;
use super::{Coordinator, Memory};
use crate::disk::MemoryDisk;
use crate::gossip::node::{Change, GossipContext, Node, ROUND};
use crate::model::{Local, Remote};
use crate::net::TokioNet;
use crate::nodes::Election;
use crate::peers::{HEARTBEAT, Links, Shared, compression};
use crate::proto::GossipFrame;
use crate::replicas::Replicas;
use crate::store::Records;
use crate::supervisor::Supervisor;
use crate::tls::Refusals;

/// The number of peers in a round while all are alive, as in chitchat.
const PEERS: usize = 3;
/// chitchat picks peers with its own unseeded RNG, so its own rounds are postponed beyond the end of any simulation.
const NEVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// A gossip message in transit.
#[derive(Debug)]
pub struct GossipMessage {
    /// The sender.
    pub from: ClusterName,
    /// The recipient.
    pub to: ClusterName,
    /// Its size on the wire, in bytes.
    pub size: usize,
    pub(super) bytes: Bytes,
}

/// The gossip side of a single-replica cluster. Needs a single-threaded runtime.
pub struct SimulatedMember {
    shared: Arc<Shared>,
    others: Vec<ClusterName>,
    pub(super) coordinator: Coordinator,
    node: Node,
    /// Outgoing gossip messages.
    outbox: mpsc::Receiver<Bytes>,
    /// Values received by gossip.
    changes: mpsc::UnboundedReceiver<Change>,
    remote: watch::Receiver<Arc<Remote>>,
    /// Advances by [`SimulatedMember::ROUND`] with each round.
    now: Instant,
}

impl SimulatedMember {
    /// The time between two rounds.
    pub const ROUND: Duration = ROUND;

    /// Starts the member of `cluster`, with no peer state yet. `topology` must have at least one other cluster.
    pub async fn start(cluster: ClusterName, topology: Arc<Topology>, rng: StdRng) -> anyhow::Result<Self> {
        let names = topology.clusters().map(|cluster| cluster.name.clone());
        let others: Vec<_> = names.filter(|name| *name != cluster).collect();
        // One message at a time, see `take`.
        let (gossip, messages) = mpsc::channel(1);
        let (mut coordinator, remote) = unconnected(cluster, topology, MemoryDisk::default(), gossip, rng)?;
        let shared = coordinator.shared.clone();
        let mut outbox = shared.links.gather(&others);
        let (mut context, changes) = GossipContext::new(shared.clone(), messages);
        context.round = NEVER;
        coordinator.elected(Election::Us { until: None });
        coordinator.role.take_start(Instant::now());
        let node = coordinator.join(&context).await.context("cannot start gossip")?;
        // chitchat starts with a round in which it knows only one seed. That message is discarded.
        outbox.recv().await;
        Ok(Self { shared, others, coordinator, node, outbox, changes, remote, now: Instant::now() })
    }

    /// Publishes `local` as the cluster's state.
    pub async fn tell(&mut self, local: Arc<Local>) {
        self.coordinator.publication.set_services(&local.services, &Selection::all());
        self.coordinator.take_local(local);
        self.coordinator.publish(Some(&mut self.node), self.now).await;
    }

    /// Runs a gossip round, and returns the first message of each of its exchanges.
    pub async fn round(&mut self) -> Vec<GossipMessage> {
        self.now += ROUND;
        if self.coordinator.publication.is_due(self.now) {
            self.coordinator.publish(Some(&mut self.node), self.now).await;
        }
        let peers: Vec<_> = self.others.sample(&mut self.coordinator.rng, PEERS).cloned().collect();
        let mut messages = Vec::new();
        for peer in peers {
            self.node.greet(&peer);
            let sent = tokio::select! {
                sent = self.outbox.recv() => sent,
                _ = self.node.ended() => None,
            };
            messages.extend(sent.map(|bytes| self.message(peer, bytes)));
        }
        messages
    }

    /// Delivers a message, and returns the reply if there is one.
    pub async fn take(&mut self, message: GossipMessage) -> Option<GossipMessage> {
        let GossipMessage { from, bytes, .. } = message;
        self.shared.gossip.send((from.clone(), bytes)).await.ok()?;
        // The channel has capacity again once gossip has read the message. On one thread, this task resumes only when
        // gossip waits for the next message, so it has handled this one.
        drop(self.shared.gossip.reserve().await.ok()?);
        while let Ok(change) = self.changes.try_recv() {
            self.coordinator.apply(change);
        }
        if self.coordinator.merger.has_changed() {
            self.coordinator.update_snapshot();
            // There is no disk to save them to.
            self.coordinator.writes = Writes::default();
        }
        let answer = self.outbox.try_recv().ok()?;
        Some(self.message(from, answer))
    }

    /// The state received from other clusters, as the rest of a control plane would see it.
    #[must_use]
    pub fn remote(&self) -> Arc<Remote> {
        self.remote.borrow().clone()
    }

    /// The bytes per second that its heartbeats would take on the wire. There are two streams per peer, because each
    /// side dials the other.
    #[must_use]
    pub fn heartbeats(&self) -> f64 {
        let sizes = self.others.iter().map(|other| 2 * on_the_wire(&self.shared.heartbeat(other)));
        sizes.sum::<usize>() as f64 / HEARTBEAT.as_secs_f64()
    }

    fn message(&self, to: ClusterName, bytes: Bytes) -> GossipMessage {
        let size = on_the_wire(&self.shared.frame(compression::frame(bytes.clone())));
        GossipMessage { from: self.shared.cluster.clone(), to, size, bytes }
    }
}

/// The coordinator of a single replica that has no connections.
pub(super) fn unconnected(
    cluster: ClusterName,
    topology: Arc<Topology>,
    disk: MemoryDisk,
    gossip: mpsc::Sender<(ClusterName, Bytes)>,
    rng: StdRng,
) -> anyhow::Result<(Coordinator, watch::Receiver<Arc<Remote>>)> {
    let (node, memory) = (NodeName::new("0")?, Memory::default());
    let shared = Arc::new(Shared {
        addressing: crate::addressing::unknown(),
        cluster,
        replicas: Replicas::new(node.clone(), Vec::new())?,
        node,
        topology: watch::channel(topology).1,
        links: Links::default(),
        events: mpsc::channel(1).0,
        gossip,
        refusals: Arc::new(Refusals::new("peer")),
        usage: Arc::default(),
        clock: Default::default(),
        remembered: memory.lookup(),
        stop: CancellationToken::new(),
        fleet: watch::Sender::default(),
        supervisor: Supervisor::default(),
        progress: Default::default(),
    });
    let (coordinator, remote) =
        Coordinator::new(shared, Arc::new(TokioNet), Records::new(Arc::new(disk)), memory, rng)?;
    Ok((coordinator, remote.subscribe_released().snapshots()))
}

/// A frame's size on the wire, without TCP headers: gRPC adds a 5-byte prefix, and HTTP/2 and TLS add 9 and 22 bytes
/// per 16 KB.
fn on_the_wire(frame: &GossipFrame) -> usize {
    let message = 5 + frame.encoded_len();
    message + message.div_ceil(16 << 10) * (9 + 22)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;
    use crate::fixtures;

    #[tokio::test]
    async fn an_exchange_brings_what_is_new() {
        let topology = Arc::new(fixtures::topology(&["a", "b"]));
        let name = |name: &str| ClusterName::new(name).unwrap();
        let start = |name| SimulatedMember::start(name, topology.clone(), StdRng::seed_from_u64(1));
        let (mut a, mut b) = (start(name("a")).await.unwrap(), start(name("b")).await.unwrap());
        a.tell(Arc::new(Local { topology_hash: 9, ..Local::default() })).await;
        let received = |b: &SimulatedMember| b.remote().clusters[&name("a")].topology_hash;
        assert_eq!(received(&b), None);
        let first = a.round().await.pop().unwrap();
        let second = b.take(first).await.unwrap();
        let third = a.take(second).await.unwrap();
        assert!(b.take(third).await.is_none(), "an exchange has three messages");
        assert_eq!(received(&b), Some(9));
    }
}
