//! Which clusters the topology allows to change policy. The peer port has already refused clusters outside the topology.

use std::sync::Arc;

use portolan_topology::names::ClusterName;
use portolan_topology::topology::{Extension, Topology};
use tokio::sync::watch;

#[derive(Clone)]
pub(super) struct Rights {
    pub(super) topology: watch::Receiver<Arc<Topology>>,
    pub(super) extension: watch::Receiver<Arc<Extension>>,
}

impl Rights {
    /// Whether `cluster` may write policy and change the voters.
    pub(super) fn may_write(&self, cluster: &ClusterName) -> bool {
        self.extension.borrow().may_write_policy(cluster)
    }

    /// Whether `cluster` may act as a Raft leader or announce a recovered group. Either decides all policy.
    pub(super) fn may_lead(&self, cluster: &ClusterName) -> bool {
        let voter = self.topology.borrow().cluster(cluster).map(|cluster| cluster.control_plane.voter);
        voter.is_some_and(|voter| voter || self.may_write(cluster))
    }
}
