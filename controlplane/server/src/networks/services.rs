//! The services that the network gateway serves, with their policy. A change of endpoints costs one lookup here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portolan_core::catalog::details::Details;
use portolan_core::catalog::exports::Exports;
use portolan_core::catalog::model::PolicyIndex;
use portolan_core::catalog::served::NameScope;
use portolan_core::tasks::changed;
use portolan_federation::model::Part;
use portolan_federation::remote_state::Remote;
use portolan_federation::{clock, tracked};
use portolan_kube::source::Changes;
use portolan_topology::changes::put;
use portolan_topology::names::{ClusterName, Locality, ServiceId, ServicePort};
use portolan_topology::policy::EffectivePolicy;
use portolan_topology::policy::model::PolicySet;
use portolan_topology::service::{EndpointsByZone, LocalService, Port};
use portolan_xds::resources::cache::ResourceCache;
use portolan_xds::resources::gateway::network::{Inbound, Pods, Proxied, WatchedRoutes};
use tokio::sync::watch;

use super::Inputs;

pub(super) struct Services {
    local_changes: Changes,
    remote_changes: tracked::Receiver<Remote, Part>,
    exports: watch::Receiver<Arc<Exports>>,
    policy: watch::Receiver<Arc<PolicySet>>,
    rerouted: watch::Receiver<BTreeSet<ServiceId>>,
    cache: ResourceCache,
    routes: WatchedRoutes,
    synced: bool,
    local: BTreeMap<ServiceId, Vec<Port>>,
    /// See [`Pods::ports`].
    pod_ports: BTreeMap<ServiceId, BTreeMap<u16, u16>>,
    details: watch::Receiver<Arc<Details>>,
    remote: BTreeMap<(ClusterName, ServiceId), Vec<Port>>,
}

/// Replaces the ports of `key`, and returns whether they changed.
fn set<K: Ord>(all: &mut BTreeMap<K, Vec<Port>>, key: K, ports: Option<&Vec<Port>>) -> bool {
    put(all, key, ports.cloned()).as_ref() != ports
}

fn pod_ports(service: &LocalService) -> BTreeMap<u16, u16> {
    let first = |zones: &EndpointsByZone| Some(zones.iter().find_map(|(_, listed)| listed.first())?.address.port());
    service.ports.iter().filter_map(|port| Some((port.number, first(service.endpoints.get(&port.number)?)?))).collect()
}

impl Services {
    pub(super) fn new(inputs: &Inputs) -> Self {
        let cache = inputs.xds.services().clone();
        let mut services = Self {
            local_changes: inputs.local.clone(),
            remote_changes: inputs.federation.remote_state(),
            exports: inputs.exports.clone(),
            policy: inputs.federation.policy().applied(),
            rerouted: cache.diverted(),
            cache,
            routes: WatchedRoutes::default(),
            synced: false,
            local: BTreeMap::new(),
            pod_ports: BTreeMap::new(),
            details: inputs.details.clone(),
            remote: BTreeMap::new(),
        };
        services.read_ports();
        services
    }

    /// Waits until the results of the other methods may have changed. Cancel safe.
    pub(super) async fn changed(&mut self) {
        while !self.read_ports() {
            tokio::select! {
                () = self.local_changes.next() => {}
                () = changed(&mut self.details) => return,
                () = self.remote_changes.next() => {}
                () = changed(&mut self.exports) => return,
                () = changed(&mut self.policy) => return,
                () = changed(&mut self.rerouted) => return,
                () = self.routes.changed() => return,
            }
        }
    }

    /// Returns whether any changed.
    fn read_ports(&mut self) -> bool {
        let mut any = false;
        self.local_changes.read(|local, changed| {
            any |= std::mem::replace(&mut self.synced, local.synced) != local.synced;
            let all = || self.local.keys().chain(local.services.keys()).cloned().collect();
            for id in changed.keys().cloned().unwrap_or_else(all) {
                any |= set(&mut self.local, id.clone(), local.services.get(&id).map(|it| &it.ports));
                let ports = local.services.get(&id).map(|it| pod_ports(it)).filter(|ports| !ports.is_empty());
                any |= put(&mut self.pod_ports, id, ports.clone()) != ports;
            }
        });
        self.remote_changes.read(|remote, changed| {
            let mut keys = BTreeSet::new();
            if changed.keys().is_none() {
                let listed =
                    remote.clusters.values().flat_map(|it| it.services.keys().map(|id| (it.name.clone(), id.clone())));
                keys.extend(listed.chain(self.remote.keys().cloned()));
            }
            for part in changed.keys().into_iter().flatten() {
                match part {
                    Part::Service(cluster, id) => drop(keys.insert((cluster.clone(), id.clone()))),
                    Part::Cluster(name) if !remote.clusters.contains_key(name) => {
                        keys.extend(self.remote.keys().cloned())
                    }
                    _ => {}
                }
            }
            for key in keys {
                let service = remote.clusters.get(&key.0).and_then(|cluster| cluster.services.get(&key.1));
                any |= set(&mut self.remote, key, service.map(|it| &it.ports));
            }
        });
        any
    }

    fn policies(&self) -> impl Fn(&ServiceId, &Port) -> EffectivePolicy + use<> {
        let (set, now) = (self.policy.borrow().clone(), clock::now());
        let index = PolicyIndex::of(&set);
        move |service, port| index.relevant(&set, &[service]).effective(service, port.name.as_deref(), now).base
    }

    /// The exported ports, and those of them that are `routed`. `None` until all are known, because Envoys may have more.
    pub(super) fn exported<'a>(&self, routed: impl Iterator<Item = &'a (ServicePort, ServicePort)>) -> Option<Inbound> {
        let (exports, policy_of) = (self.exports.borrow().clone(), self.policies());
        let exported = self.local.iter().filter(|(id, _)| exports.contains(id));
        let ports = exported.flat_map(|(id, ports)| ports.iter().map(move |port| (id, port)));
        let mut all = Inbound::from_iter(ports.map(|(id, port)| {
            ((ServicePort { service: id.clone(), port: port.number }, None), policy_of(id, port).hash_header)
        }));
        for (backend, dialed) in routed {
            let Some(own) = all.get(&(backend.clone(), None)).cloned() else { continue };
            let named =
                self.local.get(&dialed.service).and_then(|ports| ports.iter().find(|it| it.number == dialed.port));
            let port = named.cloned().unwrap_or(Port { name: None, number: dialed.port });
            all.insert((backend.clone(), Some(dialed.clone())), own.or(policy_of(&dialed.service, &port).hash_header));
        }
        (self.synced && exports.synced).then_some(all)
    }

    /// The names that the forward proxy serves to `client`.
    pub(super) fn proxied(&mut self, client: &Locality) -> Option<Vec<Proxied>> {
        let mut federated: BTreeMap<&ServiceId, Vec<&Port>> = BTreeMap::new();
        for (id, ports) in self.local.iter().chain(self.remote.iter().map(|((_, id), ports)| (id, ports))) {
            let known = federated.entry(id).or_default();
            for port in ports {
                known.extend(known.iter().all(|it| it.number != port.number).then_some(port));
            }
        }
        let local = self.local.iter().map(|(id, ports)| (id, NameScope::Cluster, ports.iter().collect()));
        let all =
            Vec::from_iter(federated.into_iter().map(|(id, ports)| (id, NameScope::Federation, ports)).chain(local));
        let mut pods: BTreeMap<ServiceId, Pods> = BTreeMap::new();
        for (id, ports) in &self.pod_ports {
            pods.entry(id.clone()).or_default().ports.clone_from(ports);
        }
        for (id, details) in &self.details.borrow().services {
            pods.entry(id.clone()).or_default().hostnames.extend(details.hosts.iter().map(|(name, _)| name.clone()));
        }
        self.routes.update(&self.cache, client, &all, &pods, &self.policies())
    }
}
