//! Test fixtures: services, localities and a fake catalog.

use std::collections::{BTreeMap, HashMap};
use std::num::NonZeroU32;
use std::sync::Arc;

use parking_lot::Mutex;
use portolan_topology::names::{ClusterName, Locality};
use portolan_topology::plan::{Carries, Plan, PlannedLocality, Reason, Route, Tier};
use portolan_topology::policy::EffectivePolicy;
use portolan_topology::service::{Endpoint, Health};
use portolan_topology::topology::{Cluster, ControlPlane, Region, Topology};
use tokio::sync::watch;

use crate::catalog::served::{Catalog, Query, Served, ServedService};

/// A zone of `us-east` in the cluster `use1-a`.
pub fn place(zone: &str) -> Locality {
    place_in("use1-a", zone)
}

/// A zone of `us-east` in a cluster.
pub fn place_in(cluster: &str, zone: &str) -> Locality {
    let zone = if zone.is_empty() { None } else { Some(zone.parse().unwrap()) };
    Locality { region: "us-east".parse().unwrap(), zone, cluster: cluster.parse().unwrap() }
}

/// One region, `us-east`, with zones `a` and `b` and clusters `use1-a` and `use1-b`, each in both.
pub fn topology() -> Topology {
    let region = "us-east".parse().unwrap();
    let zones: Vec<_> = ["a", "b"].map(|zone| zone.parse().unwrap()).into();
    let cluster = |name: &str| Cluster {
        name: name.parse::<ClusterName>().unwrap(),
        region: "us-east".parse().unwrap(),
        zones: zones.clone(),
        network: "default".parse().unwrap(),
        gateways: Vec::new(),
        control_plane: ControlPlane { host: "127.0.0.1".to_owned(), port: 7443, voter: true, config: false },
    };
    let clusters = vec![cluster("use1-a"), cluster("use1-b")];
    let regions = vec![Region { name: region, zones: zones.clone(), clusters }];
    Topology { name: "test".to_owned(), regions, links: Vec::new(), failover: BTreeMap::new(), hash: 1 }
}

/// A ready endpoint.
pub fn ready(address: &str) -> Endpoint {
    Endpoint { address: address.parse().unwrap(), weight: NonZeroU32::MIN, health: Health::Ready, shard: None }
}

pub fn planned(locality: &Locality, weight: u32) -> PlannedLocality {
    PlannedLocality {
        locality: locality.clone(),
        route: Route::Direct,
        weight: NonZeroU32::new(weight).unwrap(),
        share: 0.0,
        tier: Tier::Zone,
        ready: 0,
        total: 0,
        carries: Carries::FractionOfLoad(1.0),
        because: Reason::Nearest,
        unhealthy: false,
    }
}

/// The service `checkout.shop` on port 8080 with these priorities and endpoints.
pub fn service(
    priorities: Vec<Vec<PlannedLocality>>,
    endpoints: impl IntoIterator<Item = (Locality, Vec<Endpoint>)>,
) -> ServedService {
    let plan = Plan { service: "checkout.shop".parse().unwrap(), client: place("a"), priorities, omitted: Vec::new() };
    ServedService {
        port: 8080,
        plan,
        endpoints: endpoints.into_iter().map(|(locality, listed)| (locality, Arc::new(listed))).collect(),
        policy: Arc::new(EffectivePolicy::default()),
    }
}

/// `checkout.shop` with all of its endpoints, ready, in the client's zone.
pub fn served(addresses: &[&str]) -> Served {
    let endpoints = addresses.iter().map(|address| ready(address)).collect();
    Served::Present(Arc::new(service(vec![vec![planned(&place("a"), 1)]], [(place("a"), endpoints)])))
}

/// A fake catalog whose results are set by the test.
#[derive(Default)]
pub struct FakeCatalog {
    slots: Mutex<HashMap<Query, watch::Sender<Served>>>,
    published: Mutex<HashMap<String, Served>>,
}

impl Catalog for FakeCatalog {
    fn watch(&self, query: Query) -> watch::Receiver<Served> {
        let current = self.published.lock().get(&query.service.to_string()).cloned().unwrap_or(Served::NotYet);
        let mut slots = self.slots.lock();
        slots.entry(query).or_insert_with(|| watch::Sender::new(current)).subscribe()
    }
}

impl FakeCatalog {
    /// Publishes `served` for `service` to current and future watchers.
    pub fn publish(&self, service: &str, served: &Served) {
        self.published.lock().insert(service.to_owned(), served.clone());
        for (query, slot) in &*self.slots.lock() {
            if query.service.to_string() == service {
                slot.send_replace(served.clone());
            }
        }
    }

    /// All queries received so far.
    pub fn queries(&self) -> Vec<Query> {
        self.slots.lock().keys().cloned().collect()
    }

    /// The number of open watches.
    pub fn watchers(&self) -> usize {
        self.slots.lock().values().map(watch::Sender::receiver_count).sum()
    }
}
