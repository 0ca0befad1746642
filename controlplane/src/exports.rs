//! Which of the cluster's services are exported to other clusters.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_topology::names::ServiceId;
use portolan_topology::service::{Export, LocalServices};

/// The namespace and name of a Service that every cluster has, and that is another thing in each: its own API server.
pub(crate) const API_SERVER: (&str, &str) = ("default", "kubernetes");

/// Which services the other clusters are told of.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Exports {
    /// Whether everything that says so has been read: until then absence means nothing.
    pub(crate) synced: bool,
    /// Whether services without an entry are told of, too.
    pub(crate) all: bool,
    /// What is to be said of each service that Kubernetes exports, as the Multi-Cluster Services API wants it.
    pub(crate) services: Arc<BTreeMap<ServiceId, Export>>,
}

impl Exports {
    /// Everything, of which nothing is known but what the source shows: where there is no Kubernetes.
    pub(crate) fn everything() -> Self {
        Self { synced: true, all: true, services: Arc::default() }
    }

    /// Whether the others are told of the service `id`.
    pub(crate) fn contains(&self, id: &ServiceId) -> bool {
        if self.all { (id.namespace(), id.name()) != API_SERVER } else { self.services.contains_key(id) }
    }

    /// The part of `services` that the others are told of.
    pub(crate) fn of(&self, services: &Arc<LocalServices>) -> Arc<LocalServices> {
        if self.synced && services.services.keys().all(|id| self.contains(id)) {
            return services.clone();
        }
        let exported = services.services.iter().filter(|(id, _)| self.contains(id));
        Arc::new(LocalServices {
            synced: services.synced && self.synced,
            services: exported.map(|(id, service)| (id.clone(), service.clone())).collect(),
        })
    }
}
