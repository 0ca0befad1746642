//! Which clusters the topology allows to change policy. The peer port has already refused clusters outside the topology.

use std::sync::Arc;

use portolan_topology::names::ClusterName;
use portolan_topology::topology::{Extension, FullTopology, Topology};
use tokio::sync::watch;

#[derive(Clone)]
pub(crate) enum Rights {
    Full(watch::Receiver<Arc<FullTopology>>),
    /// The topology as a program passes it through the released API.
    Released(watch::Receiver<Arc<Topology>>, watch::Receiver<Arc<Extension>>),
}

impl Rights {
    pub(crate) fn topology(&self) -> Arc<FullTopology> {
        match self {
            Self::Full(topology) => topology.borrow().clone(),
            Self::Released(base, added) => {
                Arc::new(FullTopology::from_released(base.borrow().clone(), &added.borrow()))
            }
        }
    }

    /// Whether `cluster` may write policy and change the voters.
    pub(super) fn may_write(&self, cluster: &ClusterName) -> bool {
        self.topology().may_write_policy(cluster)
    }

    /// Whether `cluster` may act as a Raft leader or announce a recovered group. Either decides all policy.
    pub(super) fn may_lead(&self, cluster: &ClusterName) -> bool {
        let topology = self.topology();
        let voter = topology.cluster(cluster).map(|cluster| cluster.control_plane.voter);
        voter.is_some_and(|voter| voter || topology.may_write_policy(cluster))
    }
}
