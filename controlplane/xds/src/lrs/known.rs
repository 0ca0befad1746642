//! Limits load reports to known services. Otherwise clients could invent any number, and all would be gossiped.

use std::sync::Arc;

use portolan_core::catalog::LiveCatalog;
use portolan_federation::remote_state::Remote;
use portolan_topology::names::{ClusterName, ServiceId, ServicePort};
use portolan_topology::service::LocalServices;

/// Returns the lookup for one request.
pub type Known = Arc<dyn Fn() -> IsKnown + Send + Sync>;

/// Returns whether a service exists.
pub type IsKnown = Box<dyn Fn(&ServiceId) -> bool>;

/// A lookup of the services in `catalog`, including those restored after a restart.
#[doc(hidden)]
pub fn to(catalog: Arc<LiveCatalog>) -> Known {
    Arc::new(move || -> IsKnown {
        let catalog = catalog.clone();
        Box::new(move |service| catalog.with_inputs(|inputs| is_known(&inputs.local, &inputs.remote, service)))
    })
}

/// Whether any cluster has `service`. A remote-only service counts, because its clusters need to know the demand.
fn is_known(local: &LocalServices, remote: &Remote, service: &ServiceId) -> bool {
    // An endpoint list may outlive the service's gossiped state.
    let is_listed = |cluster: &ClusterName| {
        let of_port = |port| (cluster.clone(), ServicePort { service: service.clone(), port });
        remote.lists.range(of_port(u16::MIN)..=of_port(u16::MAX)).next().is_some()
    };
    let mut others = remote.clusters.iter();
    local.services.contains_key(service)
        || others.any(|(name, cluster)| cluster.services.contains_key(service) || is_listed(name))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use portolan_federation::model::{RemoteList, RemoteService};
    use portolan_federation::remote_state::RemoteCluster;
    use portolan_topology::service::LocalService;
    use portolan_topology::view::Liveness;

    use super::*;

    #[test]
    fn a_service_is_known_from_any_cluster() {
        let service = |name: &str| name.parse::<ServiceId>().unwrap();
        let own = LocalService {
            id: service("own.shop"),
            ports: Vec::new(),
            endpoints: Default::default(),
            capacity: None,
            warmup: None,
        };
        let local = LocalServices { synced: true, services: [(own.id.clone(), Arc::new(own))].into() };
        let gossiped = Arc::new(RemoteService { ports: Vec::new(), zones: BTreeMap::new(), export: None });
        let name: ClusterName = "use1-b".parse().unwrap();
        let other = RemoteCluster {
            name: name.clone(),
            liveness: Liveness::Fresh,
            heard: None,
            complete: true,
            version: (1, 1),
            topology_hash: None,
            policy: None,
            services: [(service("told.shop"), gossiped)].into(),
            demand: BTreeMap::new(),
            nacked: None,
        };
        let port = ServicePort { service: service("listed.shop"), port: 8080 };
        let list = RemoteList { synced: true, version: (1, 1), endpoints: Default::default(), last_resort: [].into() };
        let remote = Remote {
            clusters: [(name.clone(), Arc::new(other))].into(),
            lists: [((name, port), Arc::new(list))].into(),
        };
        for known in ["own.shop", "told.shop", "listed.shop"] {
            assert!(is_known(&local, &remote, &service(known)), "{known}");
        }
        for unknown in ["made-up.shop", "own.shops", "liste.shop"] {
            assert!(!is_known(&local, &remote, &service(unknown)), "{unknown}");
        }
    }
}
