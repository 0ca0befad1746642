//! A small test federation: the local cluster `east-a`, one cluster in the same zones, one in another region, and one
//! on another network.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZeroU32;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use portolan_federation::model::{Fact, RemoteList, RemoteService};
use portolan_federation::remote_state::{Remote, RemoteCluster};
use portolan_topology::names::{ClusterName, Locality, ServiceId, ServicePort, ZoneName};
use portolan_topology::policy::model::PolicySet;
use portolan_topology::service::{
    Endpoint, EndpointCounts, EndpointsByZone, Health, LocalService, LocalServices, Port,
};
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;

use crate::catalog::core::Core;
use crate::catalog::inputs::Inputs;
use crate::catalog::model::{Served, ServedService, Subscriber};
use crate::catalog::served::{NameScope, PortRef, Query};

pub(in crate::catalog) const TOPOLOGY: &str = "
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: test}
spec:
  regions:
  - name: east
    zones: [e1, e2]
    clusters:
    - {name: east-a, controlPlane: {address: a.test, voter: true}}
    - {name: east-b, controlPlane: {address: b.test}}
  - name: west
    zones: [w1]
    clusters: [{name: west-a, controlPlane: {address: c.test, voter: true}}]
  - name: far
    zones: [f1]
    clusters: [{name: far-a, network: far, gateways: ['203.0.113.1:15443'], controlPlane: {address: d.test, voter: true}}]
  failover:
    east: [{region: west, weight: 1}]
";

/// A realistic wall time, long after the epoch.
pub(in crate::catalog) const START: Duration = Duration::from_secs(1_800_000_000);

pub(in crate::catalog) fn topology() -> Arc<Topology> {
    static CHECKED: LazyLock<Arc<Topology>> =
        LazyLock::new(|| Arc::new(Topology::parse("topology.yaml", TOPOLOGY).unwrap().0));
    CHECKED.clone()
}

pub(in crate::catalog) fn cluster(name: &str) -> ClusterName {
    name.parse().unwrap()
}

pub(in crate::catalog) fn service(name: &str) -> ServiceId {
    name.parse().unwrap()
}

/// `e1/east-a`, or `-/far-a` where there is no zone.
pub(in crate::catalog) fn place(text: &str) -> Locality {
    let (zone, name) = text.split_once('/').unwrap();
    let zone = (zone != "-").then(|| zone.parse().unwrap());
    topology().locality(&cluster(name), zone.as_ref()).unwrap()
}

/// `10.0.0.1:80`, `10.0.0.1:80!` for one that is not ready, `10.0.0.1:80~` for one that is draining.
pub(in crate::catalog) fn endpoint(text: &str) -> Endpoint {
    let health = match text.chars().last() {
        Some('!') => Health::NotReady,
        Some('~') => Health::Draining,
        _ => Health::Ready,
    };
    Endpoint {
        address: text.trim_end_matches(['!', '~']).parse().unwrap(),
        weight: NonZeroU32::MIN,
        health,
        shard: None,
    }
}

pub(in crate::catalog) fn zones(zones: &[(&str, &[&str])]) -> EndpointsByZone {
    let zone = |zone: &str| Some(zone.parse::<ZoneName>().unwrap());
    let endpoints = |texts: &[&str]| texts.iter().map(|text| endpoint(text)).collect();
    zones.iter().map(|(name, texts)| (zone(name), endpoints(texts))).collect()
}

/// A service with one port, 80.
pub(in crate::catalog) fn local_service(name: &str, endpoints: EndpointsByZone) -> LocalService {
    let ports = vec![Port { number: 80, name: Some("grpc".to_owned()) }];
    LocalService { id: service(name), ports, endpoints: [(80, endpoints)].into(), capacity: None, warmup: None }
}

/// A fresh cluster that has gossiped its complete state and has no services.
pub(in crate::catalog) fn silent(name: &str) -> RemoteCluster {
    RemoteCluster {
        name: cluster(name),
        liveness: Liveness::Fresh,
        heard: None,
        complete: true,
        version: (1, 1),
        topology_hash: None,
        policy: None,
        services: BTreeMap::new(),
        demand: BTreeMap::new(),
        nacked: None,
    }
}

/// The gossiped state that matches an endpoint list.
pub(in crate::catalog) fn remote_service(endpoints: &EndpointsByZone) -> RemoteService {
    let zone_state = |endpoints: &Vec<Endpoint>| Fact { endpoints: EndpointCounts::of(endpoints), ..Fact::default() };
    RemoteService {
        ports: vec![Port { number: 80, name: Some("grpc".to_owned()) }],
        zones: endpoints.iter().map(|(zone, endpoints)| (zone.clone(), zone_state(endpoints))).collect(),
        export: None,
    }
}

pub(in crate::catalog) fn list(endpoints: EndpointsByZone) -> RemoteList {
    RemoteList { synced: true, version: (1, 1), endpoints, last_resort: [].into() }
}

pub(in crate::catalog) fn port(name: &str) -> ServicePort {
    ServicePort { service: service(name), port: 80 }
}

pub(in crate::catalog) fn query(name: &str, client: &str) -> Query {
    Query { service: service(name), port: PortRef::First, scope: NameScope::Federation, client: place(client) }
}

/// The catalog's core and its inputs, for tests that change the inputs step by step.
pub(in crate::catalog) struct World {
    pub(in crate::catalog) inputs: Inputs,
    pub(in crate::catalog) core: Core,
    pub(in crate::catalog) now: Duration,
}

impl World {
    /// Every cluster has reported, and none has services.
    pub(in crate::catalog) fn new() -> Self {
        let remote = Remote {
            clusters: ["east-b", "west-a", "far-a"].map(|name| (cluster(name), Arc::new(silent(name)))).into(),
            lists: BTreeMap::new(),
        };
        let inputs = Inputs {
            cluster: cluster("east-a"),
            topology: Arc::new(topology().into()),
            local: Arc::new(LocalServices { synced: true, services: BTreeMap::new() }),
            remote: Arc::new(remote),
            policy: Some(Arc::new(PolicySet::default())),
            demand: Arc::default(),
            networks: Arc::default(),
            gateways: Arc::new([("203.0.113.1:15443".to_owned(), vec!["203.0.113.1:15443".parse().unwrap()])].into()),
        };
        Self { core: Core::new(inputs.clone(), HashMap::new(), START), inputs, now: START }
    }

    /// Simulates a restart with the current inputs and no saved plans.
    pub(in crate::catalog) fn restart(&mut self) {
        self.core = Core::new(self.inputs.clone(), HashMap::new(), self.now);
    }

    pub(in crate::catalog) fn apply(&mut self) {
        self.core.update(self.inputs.clone(), self.now);
    }

    pub(in crate::catalog) fn wait(&mut self, time: Duration) {
        self.now += time;
        self.core.tick(self.now);
        let local = self.core.inputs().local.clone();
        self.core.assert_reconciled(&local, self.now);
    }

    pub(in crate::catalog) fn local(&mut self, name: &str, endpoints: &[(&str, &[&str])]) {
        let mut local = self.inputs.local.as_ref().clone();
        local.services.insert(service(name), Arc::new(local_service(name, zones(endpoints))));
        self.inputs.local = Arc::new(local);
        self.apply();
    }

    pub(in crate::catalog) fn own_synced(&mut self, synced: bool) {
        let services = self.inputs.local.services.clone();
        self.inputs.local = Arc::new(LocalServices { synced, services });
        self.apply();
    }

    /// Changes another cluster's gossiped state.
    pub(in crate::catalog) fn update_remote(&mut self, name: &str, change: impl FnOnce(&mut RemoteCluster)) {
        let mut remote = self.inputs.remote.as_ref().clone();
        let mut state = remote.clusters[&cluster(name)].as_ref().clone();
        change(&mut state);
        remote.clusters.insert(cluster(name), Arc::new(state));
        self.inputs.remote = Arc::new(remote);
        self.apply();
    }

    pub(in crate::catalog) fn gossip(&mut self, name: &str, of: &str, endpoints: &[(&str, &[&str])]) {
        let gossiped = remote_service(&zones(endpoints));
        self.update_remote(name, |state| {
            state.services.insert(service(of), gossiped.into());
        });
    }

    pub(in crate::catalog) fn list(&mut self, name: &str, of: &str, list: RemoteList) {
        let mut remote = self.inputs.remote.as_ref().clone();
        remote.lists.insert((cluster(name), port(of)), Arc::new(list));
        self.inputs.remote = Arc::new(remote);
        self.apply();
    }

    /// Sets both the gossiped state and the endpoint list.
    pub(in crate::catalog) fn remote(&mut self, name: &str, of: &str, endpoints: &[(&str, &[&str])]) {
        self.gossip(name, of, endpoints);
        self.list(name, of, list(zones(endpoints)));
    }

    pub(in crate::catalog) fn watch(&mut self, query: Query) -> Subscriber {
        self.core.watch(query, self.now)
    }

    /// The answer to `query`, with one line per locality: priority, share and endpoints.
    pub(in crate::catalog) fn shown(&mut self, query: Query) -> Vec<String> {
        shown(&self.watch(query).borrow())
    }

    pub(in crate::catalog) fn wanted(&self) -> BTreeSet<ServicePort> {
        self.core.wanted().borrow().clone()
    }
}

pub(in crate::catalog) fn present(served: &Served) -> Arc<ServedService> {
    match served {
        Served::Present(served) => served.clone(),
        other => panic!("{other:?}"),
    }
}

/// `0 e1/east-a 100% 10.0.0.1:80`; `-` and `?` for what is absent or not known yet.
pub(in crate::catalog) fn shown(served: &Served) -> Vec<String> {
    let served = match served {
        Served::NotYet => return vec!["?".to_owned()],
        Served::Absent => return vec!["-".to_owned()],
        Served::Present(served) => served,
    };
    let mut lines = Vec::new();
    for (priority, localities) in served.plan.priorities.iter().enumerate() {
        for planned in localities {
            let endpoints = served.endpoints[&planned.locality].iter().map(|endpoint| {
                let mark = if endpoint.health == Health::Ready { "" } else { "!" };
                format!("{}{mark}", endpoint.address)
            });
            let endpoints: Vec<_> = endpoints.collect();
            let share = (100.0 * planned.share).round();
            lines.push(format!("{priority} {} {share}% {}", planned.locality, endpoints.join(" ")));
        }
    }
    lines
}
