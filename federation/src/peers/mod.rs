//! The peer port and the connections to other clusters: authentication, heartbeats and reconnection.
//!
//! Gossip messages pass through as opaque bytes.

pub(crate) mod budget;
pub(crate) mod compression;
mod dial;
mod links;
mod policy;
mod server;
mod stream;
#[cfg(test)]
mod tests;
mod tunnel;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use portolan_topology::names::{ClusterName, NodeName};
use portolan_topology::topology::Topology;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

pub(crate) use dial::{DialError, error_chain, keep_dialled};
pub(crate) use links::{Dialled, Links, Routes};
pub(crate) use policy::{PeerCourier, PolicyService};
pub(crate) use server::{PeerService, identity};
pub(crate) use tunnel::keep_tunnels;

use crate::clock::Agreed;
use crate::fleet::Fleet;
use crate::identity::IdentityError;
use crate::proto;
use crate::replicas::Replicas;
use crate::supervisor::{Progress, STALLED_AFTER, Supervisor};
use crate::tls::{PeerIdentity, Refusal, Refusals};

/// The heartbeat interval of each side of a gossip stream.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(500);
/// A stream that is silent for this long is considered dead, whatever its TCP state.
pub(crate) const SILENCE: Duration = Duration::from_secs(2);

/// An event from a peer stream.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum PeerEvent {
    /// A stream to or from `cluster` began with this hello.
    Hello { cluster: ClusterName, hello: proto::Hello },
    /// A frame arrived from `cluster`, possibly with the newest publisher of this cluster that it remembers.
    Heard { cluster: ClusterName, remembered: Option<proto::Publisher> },
}

/// What every stream and service of the peer port shares.
pub(crate) struct Shared {
    pub(crate) cluster: ClusterName,
    pub(crate) node: NodeName,
    /// The replicas of this cluster, and whether this one publishes.
    pub(crate) replicas: Replicas,
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    pub(crate) addressing: crate::addressing::Changes,
    pub(crate) links: Links,
    pub(crate) events: mpsc::Sender<PeerEvent>,
    /// Received gossip messages, with their senders. They are dropped when the queue is full.
    pub(crate) gossip: mpsc::Sender<(ClusterName, Bytes)>,
    pub(crate) refusals: Arc<Refusals>,
    pub(crate) usage: budget::Usage,
    pub(crate) clock: Agreed,
    /// The newest publisher of each cluster, for our hello.
    pub(crate) remembered: Remembered,
    /// Ends the streams, whose tasks outlive the server's task.
    pub(crate) stop: CancellationToken,
    /// Each cluster's build and lag. Only the coordinator writes it.
    pub(crate) fleet: watch::Sender<Arc<Fleet>>,
    pub(crate) supervisor: Supervisor,
    /// When the coordinator's loop last completed an iteration.
    pub(crate) progress: Progress,
}

/// Looks up the newest publisher of a cluster that is remembered here.
pub(crate) type Remembered = Box<dyn Fn(&ClusterName) -> Option<proto::Publisher> + Send + Sync>;

impl Shared {
    pub(crate) fn sender(&self) -> proto::Sender {
        proto::Sender { cluster: self.cluster.to_string(), node: self.node.to_string() }
    }

    pub(crate) fn frame(&self, frame: proto::gossip_frame::Frame) -> proto::GossipFrame {
        proto::GossipFrame { sender: Some(self.sender()), frame: Some(frame) }
    }

    /// Why no gossip stream may run. A stalled coordinator publishes nothing, so any frame would pass old state off as fresh.
    fn stall(&self) -> Option<tonic::Status> {
        (self.progress.stalled_for() >= STALLED_AFTER).then(|| tonic::Status::unavailable("the publisher is stalled"))
    }

    fn hello(&self, to: &ClusterName) -> proto::GossipFrame {
        let topology_hash = self.topology.borrow().hash;
        let remembered = (self.remembered)(to);
        self.frame(proto::gossip_frame::Frame::Hello(proto::Hello { topology_hash, remembered, decompresses: true }))
    }

    pub(crate) fn heartbeat(&self, to: &ClusterName) -> proto::GossipFrame {
        let (remembered, clock) = ((self.remembered)(to), Some(self.clock.to_proto()));
        self.frame(proto::gossip_frame::Frame::Heartbeat(proto::Heartbeat { remembered, clock }))
    }

    /// Returns the peer's cluster, if it is another one in the topology and `sender` matches its certificate.
    pub(crate) fn admit(
        &self,
        peer: &PeerIdentity,
        sender: Option<&proto::Sender>,
    ) -> Result<ClusterName, tonic::Status> {
        let refuse = |refusal, why: String| {
            self.refusals.refuse(peer.remote.ip(), refusal, &why);
            tonic::Status::permission_denied(why)
        };
        let Some(cluster) = &peer.cluster else {
            return Err(refuse(Refusal::Identity, IdentityError::NotOneId { found: 0 }.to_string()));
        };
        let claimed = sender.map_or("", |sender| sender.cluster.as_str());
        if claimed != cluster.as_str() {
            return Err(refuse(
                Refusal::Impersonation,
                format!(
                    "a control plane with the certificate of cluster `{cluster}` claimed to be cluster `{claimed}`"
                ),
            ));
        }
        if *cluster == self.cluster {
            return Err(self.not_a_peer(peer));
        }
        self.authorize(peer)?;
        Ok(cluster.clone())
    }

    /// Checks that `peer` is a replica of this cluster, or of a cluster in the current topology. Every call passes this.
    pub(crate) fn authorize(&self, peer: &PeerIdentity) -> Result<(), tonic::Status> {
        if self.knows(&self.topology.borrow(), peer) { Ok(()) } else { Err(self.not_a_peer(peer)) }
    }

    /// Returns the refusal once `peer` has left the topology.
    pub(crate) async fn removed(&self, peer: &PeerIdentity) -> tonic::Status {
        let removed = self.topology.clone().wait_for(|topology| !self.knows(topology, peer)).await.is_ok();
        if removed { self.not_a_peer(peer) } else { std::future::pending().await }
    }

    fn knows(&self, topology: &Topology, peer: &PeerIdentity) -> bool {
        peer.cluster.as_ref().is_some_and(|cluster| *cluster == self.cluster || topology.cluster(cluster).is_some())
    }

    fn not_a_peer(&self, peer: &PeerIdentity) -> tonic::Status {
        let cluster = peer.cluster.as_ref().map_or("", ClusterName::as_str);
        let why = format!("cluster `{cluster}` is not a peer in the topology of cluster {}", self.cluster);
        self.refusals.refuse(peer.remote.ip(), Refusal::Identity, &why);
        tonic::Status::permission_denied(why)
    }
}
