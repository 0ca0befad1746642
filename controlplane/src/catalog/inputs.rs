//! Everything that the catalog joins, and how its copy of the remote state is updated.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use portolan_federation::model::{Part, Remote, RemoteCluster, RemoteList};
use portolan_topology::changes::{Change, Selection, changes, differing, put};
use portolan_topology::names::{ClusterName, ServiceId, ServicePort, ZoneName};
use portolan_topology::policy::PolicySet;
use portolan_topology::service::{EndpointsByZone, LocalServices};
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;

/// First attempts per second of a cluster's clients, by service and source zone.
pub type Demand = BTreeMap<(ServiceId, Option<ZoneName>), f64>;

/// The catalog's inputs at one moment.
#[derive(Debug, Clone)]
pub struct Inputs {
    /// Our own cluster.
    pub cluster: ClusterName,
    /// The topology in force.
    pub topology: Arc<Topology>,
    /// What our own source shows.
    pub local: Arc<LocalServices>,
    /// What the other clusters tell.
    pub remote: Arc<Remote>,
    /// The policy objects; `None` until they are loaded.
    pub policy: Option<Arc<PolicySet>>,
    /// What our own clients ask for.
    pub demand: Arc<Demand>,
    /// What the gateways' names resolve to, by `HOST:PORT`.
    pub gateways: Arc<BTreeMap<String, Vec<SocketAddr>>>,
}

impl Inputs {
    /// The other clusters whose state is known.
    pub(super) fn others(&self) -> impl Iterator<Item = &RemoteCluster> {
        self.remote.clusters.values().map(AsRef::as_ref).filter(|cluster| cluster.name != self.cluster)
    }
}

/// What [`update_remote`] has changed.
pub(super) enum RemoteChange {
    /// A cluster has come or gone, or is trusted differently. That concerns every service: it decides what is absent.
    Trust(ClusterName),
    Endpoints(ServiceId),
    Demand(ServiceId),
    /// A list, with what it was.
    List((ClusterName, ServicePort), Option<Arc<RemoteList>>),
}

/// Updates `copy` from `original`, which differs only `among` the selected parts.
pub(super) fn update_remote(copy: &mut Remote, original: &Remote, among: &Selection<Part>) -> Vec<RemoteChange> {
    let mut changed = Vec::new();
    for part in among.keys().cloned().unwrap_or_else(|| differing_parts(copy, original)) {
        match part {
            Part::Cluster(name) => {
                let (before, now) = (copy.clusters.remove(&name), original.clusters.get(&name));
                if before.as_deref().map(trust) != now.map(|now| trust(now)) {
                    changed.push(RemoteChange::Trust(name.clone()));
                }
                let updated = |now: &Arc<RemoteCluster>| match before.filter(|before| !Arc::ptr_eq(before, now)) {
                    Some(before) => {
                        let RemoteCluster { name, services, demand, .. } = Arc::unwrap_or_clone(before);
                        Arc::new(RemoteCluster { name, services, demand, ..**now })
                    }
                    None => now.clone(),
                };
                put(&mut copy.clusters, name, now.map(updated));
            }
            Part::Service(name, id) => {
                let (Some(own), Some(now)) = (copy.clusters.get_mut(&name), original.clusters.get(&name)) else {
                    continue;
                };
                if Arc::ptr_eq(own, now) {
                    continue;
                }
                let (service, demand) =
                    (now.services.get(&id), now.demand_for(&id).map(|(zone, rate)| (zone.clone(), rate)));
                let endpoints_differ = own.services.get(&id) != service;
                if Arc::make_mut(own).set_service(&id, service.cloned(), demand.collect()) {
                    changed.push(if endpoints_differ { RemoteChange::Endpoints(id) } else { RemoteChange::Demand(id) });
                }
            }
            Part::List(name, port) => {
                let key = (name, port);
                let now = original.lists.get(&key);
                let before = put(&mut copy.lists, key.clone(), now.cloned());
                // A publisher that restarts sends the same endpoints with a new version.
                if before.as_deref().map(content) != now.map(|now| content(now)) {
                    changed.push(RemoteChange::List(key, before));
                }
            }
            _ => {}
        }
    }
    changed
}

/// Plans treat a suspect cluster like a fresh one.
fn trust(cluster: &RemoteCluster) -> (Liveness, bool) {
    (if cluster.liveness == Liveness::Suspect { Liveness::Fresh } else { cluster.liveness }, cluster.complete)
}

fn content(list: &RemoteList) -> (bool, &EndpointsByZone) {
    (list.synced, &list.endpoints)
}

fn differing_parts(a: &Remote, b: &Remote) -> BTreeSet<Part> {
    let mut parts = BTreeSet::new();
    for Change { key: name, before, now } in changes(&a.clusters, &b.clusters, Arc::ptr_eq) {
        parts.insert(Part::Cluster(name.clone()));
        let Some((a, b)) = before.zip(now) else { continue };
        let demand = differing(&a.demand, &b.demand, &Selection::all()).into_iter().map(|(service, _)| service);
        let services = differing(&a.services, &b.services, &Selection::all()).into_iter().chain(demand);
        parts.extend(services.map(|id| Part::Service(name.clone(), id)));
    }
    let lists = changes(&a.lists, &b.lists, Arc::ptr_eq).map(|change| change.key.clone());
    parts.extend(lists.map(|(name, port)| Part::List(name, port)));
    parts
}
