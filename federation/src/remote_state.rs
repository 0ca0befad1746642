//! The state of the other clusters, as Portolan's crates read it. It may change in any release.
//!
//! The fields mean the same as in the released [`model`](crate::model). Here, equal services share one allocation, and a
//! copy of a cluster copies no service.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_topology::names::{ClusterName, ServiceId, ServicePort};
use portolan_topology::view::Liveness;
use tokio::time::Instant;

use crate::model::{Demand, PolicyStanding, RemoteList, RemoteService};

#[derive(Debug, Clone, Default)]
pub struct Remote {
    pub clusters: BTreeMap<ClusterName, Arc<RemoteCluster>>,
    pub lists: BTreeMap<(ClusterName, ServicePort), Arc<RemoteList>>,
}

#[derive(Debug, Clone)]
pub struct RemoteCluster {
    pub name: ClusterName,
    pub liveness: Liveness,
    pub heard: Option<Instant>,
    pub complete: bool,
    pub version: (u64, u64),
    pub topology_hash: Option<u64>,
    pub policy: Option<PolicyStanding>,
    pub services: BTreeMap<ServiceId, Arc<RemoteService>>,
    pub demand: Demand,
    pub nacked: Option<u32>,
}
