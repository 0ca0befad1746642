//! Coordination between the replicas (nodes) of one cluster, which serve the same clients. One replica is the publisher, the
//! cluster's only gossip member. The first replica in the list is the cluster's Raft member. The others follow both, over a
//! stream from each.
//!
//! `tenure` decides which replica publishes and with which epoch, without I/O. `dial` and `serve` are the two ends of the
//! streams. `relay` forwards calls from other clusters to the replica that handles them.

mod dial;
pub(crate) mod frames;
mod relay;
mod serve;
mod tenure;

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_topology::names::{NodeName, ServiceId, ZoneName};
use portolan_topology::topology::Topology;
use tokio::sync::{mpsc, watch};

pub(crate) use dial::{SeatCourier, keep_following};
pub(crate) use relay::RelayLayer;
pub(crate) use serve::{Inbound, NodeService};
pub use tenure::Election;
pub(crate) use tenure::Tenure;

use crate::lists::subscribe::ListEvent;
use crate::liveness::StateOf;
pub use crate::model::MAX_NODES;
use crate::peers::Shared;
use crate::proto;

/// First attempts per second of clients, by service and source zone.
pub type Demand = BTreeMap<(ServiceId, Option<ZoneName>), f64>;

/// What clients come to, those of one node or of a whole cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct OfClients {
    pub(crate) demand: Demand,
    /// How many of them refuse what they were sent.
    pub(crate) nacked: u32,
}

/// The nodes of our cluster.
pub struct Nodes {
    /// All of them, this one included, each with the address of its peer port. The first holds the cluster's seat in the
    /// policy group, with its data directory, for ever. Empty: this is the only one.
    pub all: Vec<(NodeName, String)>,
    /// Who publishes.
    pub election: watch::Receiver<Election>,
}

impl Nodes {
    /// A cluster of one node, which always publishes.
    #[must_use]
    pub fn alone() -> Self {
        let (_, election) = watch::channel(Election::Us { until: None });
        Self { all: Vec::new(), election }
    }
}

/// What the streams between nodes bring to the coordinator.
pub(crate) enum NodeEvent {
    /// Another node knows of this publisher of our cluster.
    Standing { newest: proto::Publisher },
    /// The publisher that `node` takes itself for said something.
    Told { node: NodeName, told: Told },
    /// A node follows us from now on.
    Follows { node: NodeName, id: u64, outbox: Outbox },
    /// A node's clients need this.
    Needs { node: NodeName, id: u64, needs: frames::Needs },
    /// That stream has ended.
    Left { node: NodeName, id: u64 },
}

/// What a publisher tells those who follow it.
#[derive(Debug, Clone)]
pub(crate) enum Told {
    Facts(frames::FactsOf),
    States(Vec<StateOf>),
    List(Box<ListEvent>),
    Clients(OfClients),
}

/// Frames for a node that follows us. One that does not read is let go of, and begins anew.
pub(crate) type Outbox = mpsc::Sender<Vec<proto::follow_response::Frame>>;

/// Batches that may wait for a node to read them.
const OUTBOX: usize = 256;
/// The largest message between nodes: all facts of a cluster, all policy.
const MESSAGE: usize = 256 << 20;
/// The largest request between nodes: a policy backup to restore.
pub(crate) const REQUEST: usize = 64 << 20;

/// What a node needs of its publisher, as it changes; shared with the streams that tell it.
pub(crate) type NeedsSlot = watch::Receiver<Arc<frames::Needs>>;

/// The SPIFFE id that every node of our cluster has.
fn own_id(shared: &Shared, trust_domain: &str) -> Result<crate::identity::SpiffeId, crate::identity::IdentityError> {
    crate::identity::SpiffeId::of_cluster(trust_domain, &shared.cluster)
}

/// Where a cluster's lists come from, for its resources.
pub(crate) fn place_of(
    topology: &Topology,
    cluster: &portolan_topology::names::ClusterName,
) -> crate::lists::resource::Place {
    let region = topology.cluster(cluster).map(|cluster| cluster.region.clone());
    crate::lists::resource::Place { region, cluster: cluster.clone() }
}
