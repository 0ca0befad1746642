//! Joins the local and remote state of one service port into the planner's view and the endpoints that can be served.
//! Pure, except that it reads the clock for the age of a recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::NonZeroU32;

use super::answer::Warming;
use portolan_federation::model::Fact;
use portolan_federation::remote_state::RemoteCluster;
use portolan_topology::names::{ClusterName, Locality, RegionName, ServicePort, ZoneName};
use portolan_topology::service::{Endpoint, EndpointCounts, EndpointsByZone, Health, Port};
use portolan_topology::topology::Cluster;
use portolan_topology::view::{Liveness, LocalityFacts, ServiceView};

use super::core::PlanKey;
use super::inputs::Inputs;
use super::ports::Reference;
use super::ports::counts::{RemotePort, fewer};
use super::served::NameScope;
use crate::networks::Inbound;

/// One service port, as seen from a client's locality.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Assembled {
    /// The planner's input.
    pub(super) view: ServiceView,
    /// What can be served, by the locality under which the client sees it; sorted by address, never empty.
    pub(super) endpoints: BTreeMap<Locality, Vec<Endpoint>>,
    /// Localities that are known from gossip, but whose endpoints have not arrived.
    pub(super) waiting: BTreeSet<Locality>,
    /// Whether one of the `waiting` localities can serve calls.
    pub(super) awaits_serving: bool,
    /// The other ports whose lists are needed, such as the numbers that other clusters have for this one.
    pub(super) other_ports: BTreeSet<u16>,
    /// The endpoints that are not yet warm.
    pub(super) warming: BTreeMap<std::net::SocketAddr, Warming>,
}

/// Whether the view includes localities whose endpoints have not arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Waiting {
    /// Excluded, because they cannot be served.
    LeftOut,
    /// Included, to compute what would be served once the endpoints arrive.
    Counted,
}

/// Joins everything that is known of `key`.
pub(super) fn assemble(inputs: &Inputs, key: &PlanKey, waiting: Waiting) -> Assembled {
    assemble_via(inputs, key, None, waiting)
}

/// Like [`assemble`], for the calls that a route of `dialed` sends to the service of `key`.
pub(super) fn assemble_via(
    inputs: &Inputs,
    key: &PlanKey,
    dialed: Option<&ServicePort>,
    waiting: Waiting,
) -> Assembled {
    let view = ServiceView {
        service: key.service.clone(),
        localities: BTreeMap::new(),
        demand: demand(inputs, key),
        liveness: inputs.others().map(|cluster| (cluster.name.clone(), cluster.liveness)).collect(),
    };
    let mut join = Join {
        inputs,
        key,
        dialed,
        keep_waiting: waiting == Waiting::Counted,
        reference: reference(inputs, key),
        made: Assembled {
            view,
            endpoints: BTreeMap::new(),
            waiting: BTreeSet::new(),
            awaits_serving: false,
            other_ports: BTreeSet::new(),
            warming: BTreeMap::new(),
        },
    };
    if in_scope(key, &inputs.cluster)
        && let Some(service) = inputs.local.services.get(&key.service)
        && let Some(endpoints) = join.number_in(&service.ports).and_then(|port| service.endpoints.get(&port))
    {
        // Local endpoints are counted the same way as they are gossiped.
        join.zones(&inputs.cluster, endpoints, |_, listed| {
            Some(Fact { endpoints: listed, capacity: service.capacity_of(listed), ..Fact::default() })
        });
    }
    // A cluster that has not gossiped since a restart may still have endpoint lists on disk.
    let gossiping = inputs.others().map(|cluster| &cluster.name);
    let clusters: BTreeSet<&ClusterName> =
        gossiping.chain(inputs.topology.clusters().map(|cluster| &cluster.name)).collect();
    for cluster in clusters.into_iter().filter(|cluster| **cluster != inputs.cluster && in_scope(key, cluster)) {
        join.remote(cluster, inputs.remote.clusters.get(cluster).map(AsRef::as_ref));
    }
    join.finish()
}

/// The regions whose lists of `key` are needed even if no plan uses them.
pub(super) fn listed_regions(inputs: &Inputs, key: &PlanKey) -> BTreeSet<RegionName> {
    let reference = reference(inputs, key);
    let others = inputs.others().filter(|cluster| in_scope(key, &cluster.name));
    let regions = others.filter_map(|cluster| {
        let ports = &cluster.services.get(&key.service).filter(|service| service.ports.len() > 1)?.ports;
        let number = reference.map_or(Some(key.port), |reference| reference.number_in(ports))?;
        RemotePort::find(inputs, &cluster.name, &key.service, number).filter(RemotePort::needs_list)?;
        Some(inputs.topology.cluster(&cluster.name)?.region.clone())
    });
    regions.collect()
}

fn reference<'a>(inputs: &'a Inputs, key: &PlanKey) -> Option<Reference<'a>> {
    Reference::find(inputs, &key.service, key.port).filter(|_| key.scope == NameScope::Federation)
}

fn in_scope(key: &PlanKey, cluster: &ClusterName) -> bool {
    key.scope == NameScope::Federation || *cluster == key.client.cluster
}

fn demand(inputs: &Inputs, key: &PlanKey) -> BTreeMap<Locality, f64> {
    let mut demand = BTreeMap::new();
    let sources = inputs.others().map(|cluster| (&cluster.name, &cluster.demand));
    for (cluster, rates) in sources.chain([(&inputs.cluster, inputs.demand.as_ref())]) {
        let first = (key.service.clone(), None);
        for ((_, zone), rate) in rates.range(first..).take_while(|((service, _), _)| *service == key.service) {
            if let Some(locality) = inputs.topology.locality(cluster, zone.as_ref()) {
                *demand.entry(locality).or_insert(0.0) += rate;
            }
        }
    }
    demand
}

struct Join<'a> {
    inputs: &'a Inputs,
    key: &'a PlanKey,
    dialed: Option<&'a ServicePort>,
    keep_waiting: bool,
    reference: Option<Reference<'a>>,
    made: Assembled,
}

impl Join<'_> {
    /// The port's number in a cluster with these `ports`.
    fn number_in(&self, ports: &[Port]) -> Option<u16> {
        self.reference.map_or(Some(self.key.port), |reference| reference.number_in(ports))
    }

    /// Records that the endpoints of `locality` have not arrived.
    fn wait_for(&mut self, locality: Locality, serving: bool) {
        self.made.awaits_serving |= serving && self.made.view.liveness_of(&locality.cluster) != Liveness::Failed;
        self.made.waiting.insert(locality);
    }

    /// Adds listed endpoints. `gossip` returns the state for a zone and its listed counts. Clusters that are not
    /// in the topology have no locality and are skipped.
    fn zones(
        &mut self,
        cluster: &ClusterName,
        endpoints: &EndpointsByZone,
        gossip: impl Fn(&Option<ZoneName>, EndpointCounts) -> Option<Fact>,
    ) {
        for (zone, endpoints) in endpoints.iter().filter(|(_, endpoints)| !endpoints.is_empty()) {
            let Some(locality) = self.inputs.topology.locality(cluster, zone.as_ref()) else { continue };
            let listed = EndpointCounts::of(endpoints);
            self.count(&locality, listed, gossip(zone, listed).as_ref());
            self.made.endpoints.entry(locality).or_default().extend(endpoints.iter().cloned());
        }
    }

    /// Adds counts and capacity to a locality of the view.
    fn count(&mut self, locality: &Locality, listed: EndpointCounts, gossip: Option<&Fact>) {
        let counts = gossip.map_or(listed, |gossip| fewer(gossip.endpoints, listed));
        let state = self.made.view.localities.entry(locality.clone()).or_default();
        add(&mut state.endpoints, counts);
        if let Some(gossip) = gossip {
            merge_gossip(state, gossip);
        }
    }

    fn remote(&mut self, name: &ClusterName, remote: Option<&RemoteCluster>) {
        let Some(cluster) = self.inputs.topology.cluster(name) else { return };
        let service = remote.and_then(|remote| remote.services.get(&self.key.service));
        let Some(number) = self.number_in(service.map_or(&[], |service| &service.ports)) else { return };
        // A hand-written gateway selects the port by the number that the client dialed.
        let through_gateways = self.through_gateways(cluster);
        if through_gateways && number != self.key.port && self.inputs.networks.inbound(name) != Inbound::Managed {
            return;
        }
        let port = RemotePort::find(self.inputs, name, &self.key.service, number);
        self.made.other_ports.extend((number != self.key.port).then_some(number));
        self.made.other_ports.extend(port.as_ref().and_then(RemotePort::also_needs));
        if port.as_ref().is_some_and(RemotePort::is_unknown) && self.made.view.liveness_of(name) != Liveness::Failed {
            self.wait_for(Locality { region: cluster.region.clone(), zone: None, cluster: name.clone() }, true);
        }
        let by_zone = port.map(|port| port.zones()).unwrap_or_default();
        if through_gateways {
            self.gateways(cluster, number, &by_zone);
            return;
        }
        let port = ServicePort { service: self.key.service.clone(), port: number };
        if let Some(list) = self.inputs.remote.lists.get(&(name.clone(), port)) {
            self.zones(name, &list.endpoints, |zone, _| by_zone.get(zone).cloned());
        }
        for (zone, gossip) in by_zone.iter().filter(|(_, gossip)| gossip.endpoints.total > 0) {
            let Some(locality) = self.inputs.topology.locality(name, zone.as_ref()) else { continue };
            if !self.made.endpoints.contains_key(&locality) {
                if self.keep_waiting {
                    self.count(&locality, gossip.endpoints, Some(gossip));
                }
                self.wait_for(locality, gossip.endpoints.ready > 0 || gossip.endpoints.draining > 0);
            }
        }
    }

    fn through_gateways(&self, cluster: &Cluster) -> bool {
        let client = self.inputs.topology.cluster(&self.key.client.cluster);
        client.is_some_and(|client| client.network != cluster.network)
    }

    /// Where the client sends its calls to `port` in a `cluster` on another network.
    fn gateway_addresses(&self, cluster: &Cluster, port: u16) -> Vec<SocketAddr> {
        let Inputs { networks, gateways, topology, cluster: own, .. } = self.inputs;
        if networks.inbound(&cluster.name) != Inbound::Managed {
            return cluster.gateways.iter().filter_map(|gateway| gateways.get(gateway)).flatten().copied().collect();
        }
        let port = ServicePort { service: self.key.service.clone(), port };
        let outbound = networks.addresses(&networks.destination(&cluster.name, &port, self.dialed));
        outbound
            .filter(|_| topology.cluster(own).is_some_and(|own| !self.through_gateways(own)))
            .cloned()
            .unwrap_or_default()
    }

    /// Adds a cluster on another network. Its zones are planned from gossiped state, and gateways are served for them.
    fn gateways(&mut self, cluster: &Cluster, port: u16, by_zone: &BTreeMap<Option<ZoneName>, Fact>) {
        let zones = || by_zone.iter().filter(|(_, gossip)| gossip.endpoints.total > 0);
        if zones().next().is_none() {
            return;
        }
        let locality = Locality { region: cluster.region.clone(), zone: None, cluster: cluster.name.clone() };
        let health = if zones().any(|(_, gossip)| gossip.endpoints.ready > 0) {
            Health::Ready
        } else if zones().any(|(_, gossip)| gossip.endpoints.draining > 0) {
            Health::Draining
        } else {
            Health::NotReady
        };
        let endpoints: Vec<_> = self
            .gateway_addresses(cluster, port)
            .into_iter()
            .map(|address| Endpoint { address, weight: NonZeroU32::MIN, health, shard: None })
            .collect();
        // If the topology lists no gateway, the planner reports that there is no route. If a gateway has no address
        // yet, the locality is marked as waiting.
        let cannot_be_served = endpoints.is_empty() && !cluster.gateways.is_empty();
        if !cannot_be_served || self.keep_waiting {
            for (zone, gossip) in zones() {
                if let Some(zone_locality) = self.inputs.topology.locality(&cluster.name, zone.as_ref()) {
                    self.count(&zone_locality, gossip.endpoints, Some(gossip));
                }
            }
        }
        if cannot_be_served {
            self.wait_for(locality, health != Health::NotReady);
        } else if !endpoints.is_empty() {
            self.made.endpoints.insert(locality, endpoints);
        }
    }

    fn finish(mut self) -> Assembled {
        for endpoints in self.made.endpoints.values_mut() {
            // Ready sorts first, so deduplication keeps the ready entry of an address that is listed twice.
            endpoints.sort_by_key(|endpoint| (endpoint.address, endpoint.health));
            endpoints.dedup_by_key(|endpoint| endpoint.address);
        }
        self.made
    }
}

fn add(sum: &mut EndpointCounts, more: EndpointCounts) {
    sum.total = sum.total.saturating_add(more.total);
    sum.ready = sum.ready.saturating_add(more.ready);
    sum.draining = sum.draining.saturating_add(more.draining);
    sum.ready_weight = sum.ready_weight.saturating_add(more.ready_weight);
}

/// Merges gossiped capacity and recovery age. The latest recovery determines the locality's ramp.
fn merge_gossip(state: &mut LocalityFacts, gossip: &Fact) {
    if let Some(capacity) = gossip.capacity {
        state.capacity = Some(state.capacity.unwrap_or(0.0) + capacity);
    }
    state.recovering = match (state.recovering, gossip.recovering.map(|since| since.elapsed())) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    };
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use portolan_federation::model::{RemoteList, RemoteService};
    use portolan_federation::remote_state::Remote;
    use portolan_topology::policy::{ActiveDrain, EffectivePolicy};
    use portolan_topology::topology::FullTopology;

    use super::*;
    use crate::catalog::model::intended;
    use crate::fixtures::ready;

    const TOPOLOGY: &str = "
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: test}
spec:
  regions:
  - name: east
    zones: [e1, e2, e3]
    clusters:
    - {name: own, zones: [e1], controlPlane: {address: a.test, voter: true}}
    - {name: near, zones: [e1], controlPlane: {address: b.test}}
    - {name: two, zones: [e2], network: two, gateways: ['203.0.113.2:15443'], controlPlane: {address: c.test}}
    - {name: three, zones: [e3], network: three, gateways: ['203.0.113.3:15443'], controlPlane: {address: d.test}}
";

    /// `checkout.shop` with ports 80 and 90. Each (cluster, zone) in `remotes` gossips two endpoints, one ready.
    fn inputs(remotes: &[(&str, &str)]) -> Inputs {
        let ports = [80, 90].map(|number| Port { number, name: Some(format!("port-{number}")) });
        let endpoints = EndpointCounts { total: 2, ready: 1, draining: 0, ready_weight: 1 };
        let cluster = |(name, zone): &(&str, &str)| {
            let zones = [(Some(zone.parse().unwrap()), Fact { endpoints, ..Fact::default() })].into();
            let service = Arc::new(RemoteService { ports: ports.to_vec(), zones, export: None });
            let remote = RemoteCluster {
                name: name.parse().unwrap(),
                liveness: Liveness::Fresh,
                heard: None,
                complete: true,
                version: (1, 1),
                topology_hash: None,
                policy: None,
                services: [("checkout.shop".parse().unwrap(), service)].into(),
                demand: BTreeMap::new(),
                nacked: None,
            };
            (remote.name.clone(), Arc::new(remote))
        };
        Inputs {
            cluster: "own".parse().unwrap(),
            topology: Arc::new(FullTopology::parse("topology.yaml", TOPOLOGY).unwrap().0),
            local: Arc::default(),
            remote: Arc::new(Remote { clusters: remotes.iter().map(cluster).collect(), lists: BTreeMap::new() }),
            policy: None,
            demand: Arc::default(),
            gateways: Arc::default(),
            networks: Arc::default(),
        }
    }

    fn key(port: u16) -> PlanKey {
        let client = Locality {
            region: "east".parse().unwrap(),
            zone: Some("e1".parse().unwrap()),
            cluster: "own".parse().unwrap(),
        };
        PlanKey { service: "checkout.shop".parse().unwrap(), port, scope: NameScope::Federation, client }
    }

    #[test]
    fn readiness_on_a_port_other_than_the_first_comes_from_its_list() {
        let cases = [(80, 1, true, 1), (90, 1, true, 2), (90, 1, false, 1), (90, 0, true, 0)];
        for (port, gossiped_ready, synced, expected) in cases {
            let mut inputs = inputs(&[("near", "e1")]);
            let mut clusters = inputs.remote.clusters.clone();
            let services = clusters.values_mut().flat_map(|cluster| Arc::make_mut(cluster).services.values_mut());
            services
                .flat_map(|service| Arc::make_mut(service).zones.values_mut())
                .for_each(|gossip| gossip.endpoints.ready = gossiped_ready);
            let listed = vec![ready("10.1.0.1:8090"), ready("10.1.0.2:8090")];
            let endpoints = [(Some("e1".parse().unwrap()), listed)].into();
            let list = RemoteList { synced, version: (1, 1), endpoints, last_resort: [].into() };
            let lists = [(("near".parse().unwrap(), key(port).service_port()), Arc::new(list))].into();
            inputs.remote = Arc::new(Remote { clusters, lists });
            let assembled = assemble(&inputs, &key(port), Waiting::LeftOut);
            let found: Vec<u32> = assembled.view.localities.values().map(|state| state.endpoints.ready).collect();
            assert_eq!(found, [expected], "port {port}, {gossiped_ready} ready, synced: {synced}");
        }
    }

    #[test]
    fn a_drain_of_a_zone_reaches_the_clients_of_other_networks() {
        let drain = ActiveDrain {
            name: "zone-e2".to_owned(),
            scope: "zone=e2".parse().unwrap(),
            percent: 100,
            over: Duration::ZERO,
            restore_over: Duration::ZERO,
        };
        let policy = EffectivePolicy { drains: vec![drain], ..EffectivePolicy::default() };
        let (plan, _) = intended(&inputs(&[("two", "e2"), ("three", "e3")]), &key(80), &policy.into());
        let served: Vec<_> = plan.priorities[0].iter().map(|planned| planned.locality.cluster.as_str()).collect();
        assert_eq!(served, ["three"]);
    }
}
