//! Which of the cluster's services are exported to other clusters.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_topology::names::ServiceId;
use portolan_topology::service::{Export, LocalServices};
use serde::{Deserialize, Serialize};

/// The namespace and name of the API server's Service. Every cluster has one, but each is a different service.
pub const API_SERVER: (&str, &str) = ("default", "kubernetes");

/// The label with which a namespace opts in to exporting all of its services, or out of it.
pub const LABEL: &str = "portolan.dev/export";

/// Whether this value of [`LABEL`] opts out. Templates may write `False`, which must not export a namespace.
pub fn opts_out(value: &str) -> bool {
    value.eq_ignore_ascii_case("false")
}

/// The services that are exported to other clusters.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Exports {
    /// Whether all exports have been read. Until then, a missing entry does not mean that a service is unexported.
    pub synced: bool,
    /// Whether services without an entry are also exported, unless `namespaces` lists theirs.
    pub all: bool,
    /// Whether the services without an entry in each of these namespaces are exported.
    pub namespaces: BTreeMap<String, bool>,
    /// The Multi-Cluster Services API properties to gossip for each service that Kubernetes exports.
    pub services: Arc<BTreeMap<ServiceId, Export>>,
    /// Their further properties, where these are not the defaults.
    pub properties: BTreeMap<ServiceId, Properties>,
}

/// The properties of an exported Service that the released [`Export`] cannot hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Properties {
    pub ip_families: Vec<String>,
    pub internal_traffic_policy: String,
    pub traffic_distribution: Option<String>,
}

impl Default for Properties {
    fn default() -> Self {
        Self {
            ip_families: vec!["IPv4".to_owned()],
            internal_traffic_policy: "Cluster".to_owned(),
            traffic_distribution: None,
        }
    }
}

impl Exports {
    /// Exports all services, without Multi-Cluster Services properties. Used without Kubernetes.
    pub fn everything() -> Self {
        Self { synced: true, all: true, ..Self::default() }
    }

    /// Whether the service `id` is exported.
    pub fn contains(&self, id: &ServiceId) -> bool {
        let by_namespace = self.namespaces.get(id.namespace()).copied().unwrap_or(self.all);
        (by_namespace && (id.namespace(), id.name()) != API_SERVER) || self.services.contains_key(id)
    }

    /// The exported subset of `services`.
    pub fn of(&self, services: &Arc<LocalServices>) -> Arc<LocalServices> {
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
