//! Coordination between the replicas (nodes) of one cluster, which serve the same clients. One replica is the publisher, the
//! cluster's only gossip member. The first replica in the list is the cluster's Raft member. The others follow both, over a
//! stream from each.
//!
//! `leadership` decides which replica publishes and with which epoch, without I/O. `dial` and `serve` are the two ends of the
//! streams. `relay` forwards calls from other clusters to the replica that handles them.

mod dial;
pub(crate) mod frames;
mod leadership;
mod relay;
mod serve;

use std::sync::Arc;

use portolan_topology::names::NodeName;
use portolan_topology::topology::Topology;
use tokio::sync::{mpsc, watch};

pub(crate) use dial::{RaftMemberCourier, keep_following};
pub use leadership::Election;
pub(crate) use leadership::Leadership;
pub(crate) use relay::RelayLayer;
pub(crate) use serve::{Inbound, NodeService};

use crate::lists::subscribe::ListEvent;
use crate::liveness::LivenessReport;
pub use crate::model::{Demand, MAX_NODES};
use crate::peers::Shared;
use crate::proto;

/// The client totals of one replica or of a whole cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ClientTotals {
    pub(crate) demand: Demand,
    /// How many clients NACK their configuration.
    pub(crate) nacked: u32,
}

/// The replicas of this cluster.
pub struct Nodes {
    /// Every replica, including this one, with the address of its peer port. The first is permanently the cluster's
    /// Raft member, with its data directory. Empty if this is the only replica.
    pub all: Vec<(NodeName, String)>,
    /// The result of the publisher election.
    pub election: watch::Receiver<Election>,
}

impl Nodes {
    /// A cluster of one replica, which always publishes.
    #[must_use]
    pub fn alone() -> Self {
        let (_, election) = watch::channel(Election::Us { until: None });
        Self { all: Vec::new(), election }
    }
}

/// An event from the streams between replicas, for the coordinator.
pub(crate) enum ReplicaEvent {
    /// Another replica reports the newest publisher of this cluster that it knows.
    Status { newest: proto::Publisher },
    /// An update from `node`, which considers itself the publisher.
    Update { node: NodeName, update: PublisherUpdate },
    /// A replica has started to follow this one.
    Follows { node: NodeName, id: u64, outbox: Outbox },
    /// A follower reports what its clients need.
    Needs { node: NodeName, id: u64, needs: frames::Needs },
    /// A follower's stream has ended.
    Left { node: NodeName, id: u64 },
}

/// An update from the publisher to its followers.
#[derive(Debug, Clone)]
pub(crate) enum PublisherUpdate {
    Gossip(frames::GossipValues),
    States(Vec<LivenessReport>),
    List(Box<ListEvent>),
    Clients(ClientTotals),
}

/// The queue of frames for a follower. One that does not read is disconnected, and resyncs.
pub(crate) type Outbox = mpsc::Sender<Vec<proto::follow_response::Frame>>;

/// The most batches that are queued for a follower.
const OUTBOX: usize = 256;
/// The largest message between replicas: a cluster's full gossiped state, or all policy.
const MESSAGE: usize = 256 << 20;
/// The largest request between replicas: a policy backup to restore.
pub(crate) const REQUEST: usize = 64 << 20;

/// Watches what this replica needs from the publisher. Shared with the streams that send it.
pub(crate) type NeedsSlot = watch::Receiver<Arc<frames::Needs>>;

/// The SPIFFE ID that all replicas of this cluster share.
fn own_id(shared: &Shared, trust_domain: &str) -> Result<crate::identity::SpiffeId, crate::identity::IdentityError> {
    crate::identity::SpiffeId::of_cluster(trust_domain, &shared.cluster)
}

/// Where a cluster's lists come from, for its resources.
pub(crate) fn origin_of(
    topology: &Topology,
    cluster: &portolan_topology::names::ClusterName,
) -> crate::lists::resource::Origin {
    let region = topology.cluster(cluster).map(|cluster| cluster.region.clone());
    crate::lists::resource::Origin { region, cluster: cluster.clone() }
}
