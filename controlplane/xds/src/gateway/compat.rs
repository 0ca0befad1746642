//! Starts the gateway planner from the released [`Inputs`].

use std::sync::Arc;

use portolan_core::catalog::served::Catalog;
use portolan_core::gateway::compat::snapshots;
use portolan_core::gateway::objects::GatewayObjects;
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Topology;
use tokio::sync::watch;

use super::live::{Gateways, Planner};
use crate::resources::cache::ResourceCache;
use crate::resources::gateway::book::GatewayBook;

/// The inputs and outputs of the gateway planner.
pub struct Inputs {
    /// The local cluster.
    pub cluster: ClusterName,
    /// The current topology.
    pub topology: watch::Receiver<Arc<Topology>>,
    /// The Gateway API objects.
    pub objects: watch::Receiver<Arc<GatewayObjects>>,
    /// Provides the state of backends.
    pub catalog: Arc<dyn Catalog>,
    /// The gateway resource cache, which receives each gateway's resources.
    pub book: Arc<GatewayBook>,
    /// The service resource cache, which receives the routes of services.
    pub services: ResourceCache,
}

impl Gateways {
    /// Starts the planner. Services' RouteConfigurations are withheld until it is known which services have routes.
    #[must_use]
    pub fn start(inputs: Inputs) -> Self {
        let Inputs { cluster, topology, objects, catalog, book, services } = inputs;
        Planner { cluster, topology, objects: snapshots(objects), catalog, gateways: book, services, accepted: None }
            .start()
    }
}
