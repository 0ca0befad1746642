//! The feedback stage: turns load reports and probes into demand, path health and capacity estimates for the catalog.
//!
//! Each cluster's publisher runs the estimators on the reports of all replicas. The other replicas serve its results,
//! and run the estimators themselves while they cannot reach it.

mod activity;
pub(crate) mod errors;
mod gossip;
pub(crate) mod held;
mod outflow;
pub mod paths;
mod port;
mod probes;
mod recordings;
mod records;
mod refusal;
mod replicas;
mod stage;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use portolan_core::catalog::{Demand, LiveCatalog};
use portolan_core::overrides::Overrides;
use portolan_core::tasks;
use portolan_federation::Federation;
use portolan_federation::disk::Disk;
use portolan_federation::net::Net;
use portolan_topology::names::{ClusterName, NodeName, ServiceId, ServicePort};
use portolan_topology::policy::ModeDefaults;
use portolan_topology::topology::Topology;
use portolan_xds::lrs::feed::Feed;
use portolan_xds::lrs::store::LoadStore;
use portolan_xds::resources::name::ResourceName;
use portolan_xds::xds_common::subscribers::Subscribers;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use xxhash_rust::xxh3::xxh3_64;

use self::errors::Errors;
use self::paths::PathShown;
use self::recordings::Recordings;
use self::stage::Stage;

/// The stage's dependencies.
pub(crate) struct Inputs {
    pub(crate) cluster: ClusterName,
    pub(crate) node: NodeName,
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    pub(crate) catalog: Arc<LiveCatalog>,
    pub(crate) federation: Arc<Federation>,
    pub(crate) loads: Arc<LoadStore>,
    pub(crate) subscribers: Arc<Subscribers>,
    pub(crate) defaults: ModeDefaults,
    pub(crate) overrides: Overrides,
    pub(crate) net: Arc<dyn Net>,
    pub(crate) disk: Arc<dyn Disk>,
}

/// A note on each service whose calls keep leaving the region.
pub(crate) type Outflows = BTreeMap<ServiceId, String>;

/// A service port whose ready endpoints all fail their probes, while no call succeeds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refused {
    pub(crate) name: ResourceName,
    /// The cluster of the clients.
    pub(crate) cluster: ClusterName,
    /// Set if a route of this port leads there.
    pub(crate) dialed: Option<ServicePort>,
}

/// The outputs of the running stage, and its input feed of load reports.
#[derive(Clone)]
pub(crate) struct Feedback {
    pub(crate) feed: Arc<Feed>,
    /// The demand of this replica's clients that may leave the cluster.
    pub(crate) demand: watch::Receiver<Arc<Demand>>,
    /// The paths of this cluster's clients that are not healthy.
    pub(crate) paths: watch::Receiver<Arc<Vec<PathShown>>>,
    pub(crate) outflows: watch::Receiver<Outflows>,
    pub(crate) refused: watch::Receiver<Vec<Refused>>,
    pub(crate) stranded: watch::Sender<held::Stranded>,
    pub(crate) failing: watch::Receiver<held::Failing>,
    pub(crate) errors: Arc<Mutex<Errors>>,
    pub(crate) recordings: Arc<Mutex<Recordings>>,
}

/// Restores the saved state into the catalog, then runs the stage until `shutdown`. The state is on disk when the task ends.
pub(crate) fn start(inputs: Inputs, shutdown: CancellationToken) -> (Feedback, AbortOnDropHandle<()>) {
    let replicated = inputs.federation.nodes().len() > 1;
    let first_caller = xxh3_64(inputs.node.as_str().as_bytes());
    let (loads, subscribers) = (inputs.loads.clone(), inputs.subscribers.clone());
    let feed = Arc::new(Feed::new(loads, inputs.cluster.clone(), subscribers, replicated, first_caller));
    let (stage, feedback) = Stage::new(inputs, feed, replicated);
    (feedback, tasks::spawn("feedback", stage.run(shutdown)))
}
