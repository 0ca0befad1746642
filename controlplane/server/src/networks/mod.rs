//! The stage for calls between networks. It configures the network gateway's Envoys, gossips what this cluster's gateways
//! have ACKed, and gives the catalog the state of all clusters' gateways.

mod drained;
mod ports;
mod probes;
mod records;
mod services;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use portolan_core::catalog::LiveCatalog;
use portolan_core::catalog::details::Details;
use portolan_core::catalog::exports::Exports;
use portolan_core::gateway::snapshot::Snapshot;
use portolan_core::networks::{Destination, Gateways, Inbound, Networks, behind_gateways};
use portolan_core::overrides::Active;
use portolan_core::retained::Retained;
use portolan_core::tasks::{self, Tasks, changed};
use portolan_federation::Federation;
use portolan_federation::disk::Disk;
use portolan_federation::exchange::{self, Entries};
use portolan_federation::model::Wanted;
use portolan_federation::net::Net;
use portolan_kube::source::Changes;
use portolan_topology::names::{ClusterName, ServiceId, ServicePort};
use portolan_topology::policy::model::PolicySet;
use portolan_topology::topology::{Cluster, Topology};
use portolan_xds::resources::gateway::envoys::{Envoy, Role};
use portolan_xds::resources::gateway::network::{NetworkPlan, Tunnels};
use portolan_xds::xds::server::XdsServer;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use self::probes::Target;
use self::services::Services;
use self::state::State;

/// The shortest pause between two steps. A step passes over all services, so changes are batched.
const PAUSE: Duration = Duration::from_millis(25);
/// The longest, which bounds how late ports and Envoys expire.
const TICK: Duration = Duration::from_secs(60);

pub(crate) struct Inputs {
    pub(crate) cluster: ClusterName,
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    pub(crate) local: Changes,
    pub(crate) details: watch::Receiver<Arc<Details>>,
    pub(crate) exports: watch::Receiver<Arc<Exports>>,
    pub(crate) objects: watch::Receiver<Arc<Snapshot>>,
    pub(crate) catalog: Arc<LiveCatalog>,
    pub(crate) federation: Arc<Federation>,
    pub(crate) xds: XdsServer,
    pub(crate) overrides: watch::Receiver<Arc<Active>>,
    pub(crate) tunneled: watch::Receiver<BTreeMap<String, Instant>>,
}

/// Returns once the catalog has the stored state, so that its first plans already use it.
pub(crate) fn start(inputs: Inputs, net: Arc<dyn Net>, disk: Arc<dyn Disk>) -> AbortOnDropHandle<()> {
    let (retained, state) = Retained::open("network-gateway", disk, inputs.federation.exchange().clone());
    let (wanted, records) = (inputs.catalog.wanted_from(), inputs.federation.exchange().records());
    let (remote, networks, targets, services, tunnels, sent) = Default::default();
    let policy = inputs.federation.policy().applied();
    let mut stage =
        Stage { inputs, retained, state, policy, wanted, records, remote, networks, targets, services, tunnels, sent };
    let due = stage.step();
    tasks::spawn("networks", stage.run(net, due))
}

struct Stage {
    inputs: Inputs,
    retained: Retained<State>,
    state: State,
    policy: watch::Receiver<Arc<PolicySet>>,
    wanted: watch::Receiver<Wanted>,
    records: watch::Receiver<Arc<exchange::Snapshot<ClusterName>>>,
    /// The other clusters' records, and what they say.
    remote: BTreeMap<ClusterName, (Arc<Entries>, Option<Gateways>)>,
    /// What the catalog has.
    networks: Arc<Networks>,
    targets: watch::Sender<Vec<Target>>,
    /// `None` while no Envoy of the network gateway is connected.
    services: Option<Services>,
    tunnels: Tunnels,
    /// The last plan, and the newest stream that has it.
    sent: Option<(NetworkPlan, u64)>,
}

impl Stage {
    async fn run(mut self, net: Arc<dyn Net>, mut due: Instant) {
        let (sender, mut rounds) = mpsc::channel(1);
        let _probes =
            Tasks::current().spawn_finite("gateway probes", probes::run(net, self.targets.subscribe(), sender));
        let mut role = self.inputs.federation.exchange().role();
        let mut rerouted = self.inputs.xds.services().diverted();
        loop {
            let is_news = tokio::select! {
                () = changed(&mut self.records) => self.read_records(),
                Some(round) = rounds.recv() => {
                    round.into_iter().fold(false, |any, (target, answer)| any | self.state.probed(target, answer))
                }
                () = changed(&mut self.wanted), if self.state.has_envoys() => true,
                () = changed(&mut self.policy), if self.state.has_envoys() => true,
                () = changed(&mut self.inputs.overrides), if self.state.has_envoys() => true,
                () = changed(&mut self.inputs.topology) => true,
                () = changed(&mut self.inputs.tunneled) => true,
                () = self.tunnels.changed() => true,
                () = changed(&mut rerouted), if self.state.has_envoys() => true,
                () = changed(&mut role) => true,
                () = self.inputs.xds.envoys().changed() => true,
                () = self.retained.changed() => true,
                Some(()) = OptionFuture::from(self.services.as_mut().map(Services::changed)) => true,
                () = sleep_until(due) => true,
            };
            if is_news {
                let began = Instant::now();
                due = self.step();
                sleep(PAUSE.max(began.elapsed())).await;
            }
        }
    }

    /// Returns whether the records of any cluster's gateways changed.
    fn read_records(&mut self) -> bool {
        let (records, mut before) = (self.records.borrow_and_update().clone(), std::mem::take(&mut self.remote));
        let mut any = false;
        for (cluster, entries) in records.topic(records::TOPIC) {
            let same = before.remove(cluster).filter(|(known, _)| known == entries);
            any |= same.is_none();
            self.remote.insert(cluster.clone(), same.unwrap_or_else(|| (entries.clone(), records::decode(entries))));
        }
        any || !before.is_empty()
    }

    /// Returns when the next one is due, if no input changes.
    fn step(&mut self) -> Instant {
        let (topology, now) = (self.inputs.topology.borrow_and_update().clone(), Instant::now());
        let (envoys, others) = (self.inputs.xds.envoys().all(), self.retained.others());
        let listed = topology.cluster(&self.inputs.cluster).map_or(&[][..], |own| &own.gateways);
        self.merge(listed, &envoys, &others);
        let mut networks = self.other_clusters(&topology);
        let behind = Vec::from_iter(behind_gateways(&topology, &self.inputs.cluster));
        if let Some(own) = topology.cluster(&self.inputs.cluster) {
            self.state.locate(own, &behind, networks.clusters.values());
        }
        let managed = Vec::from_iter(
            behind.iter().copied().filter(|cluster| networks.inbound(&cluster.name) == Inbound::Managed),
        );
        self.state.remember(&managed);
        let mut peers = Vec::from_iter(managed.iter().map(|cluster| cluster.name.clone()));
        self.state.wanted = self.destinations(&topology, &networks, &peers);
        let unconfirmed =
            behind.iter().copied().filter(|it| networks.clusters.get(&it.name).is_some_and(|it| it.has_unconfirmed));
        peers.extend(unconfirmed.map(|cluster| cluster.name.clone()));
        let is_publisher = *self.inputs.federation.exchange().role().borrow() == exchange::Role::Publisher;
        self.switch_tunnels(&topology, &others, is_publisher);
        if is_publisher {
            let wanted = others.iter().flat_map(|other| &other.wanted).chain(&self.state.wanted);
            let held = others.iter().flat_map(|other| &other.held).chain(&self.state.held);
            self.state.ports.assign(wanted.collect(), &held.collect(), now);
        }
        self.state.expire(&peers, now);
        self.retained.store(&self.state);
        self.retained.share(&self.state);
        self.targets.send_replace(self.state.targets(&peers));

        let own = Some(self.state.published(&others, listed)).filter(|own| own.inbound != Inbound::Unknown);
        self.inputs.federation.exchange().gossip(records::TOPIC, own.as_ref().map(records::encode).unwrap_or_default());
        networks.clusters.extend(own.map(|own| (self.inputs.cluster.clone(), own)));
        let (policy, wall) = (self.policy.borrow().clone(), self.inputs.federation.clock().now());
        let drained = drained::zones(&topology, &self.inputs.cluster, &policy, &self.inputs.overrides.borrow(), wall);
        networks.outbound = self.state.outbound(&drained);
        if *self.networks != networks {
            self.networks = Arc::new(networks);
            self.inputs.catalog.set_networks(self.networks.clone());
        }
        self.configure(topology, peers, &envoys);
        now + drained::next_change(&policy, wall).map_or(TICK, |at| at.duration_since(wall).unsigned_abs().min(TICK))
    }

    /// Shares this replica's tunnels. The publisher moves the clients of those whose pods should get no new calls.
    fn switch_tunnels(&mut self, topology: &Topology, others: &[State], is_publisher: bool) {
        let tunneled = self.inputs.tunneled.borrow_and_update().clone().into_iter();
        self.state.tunneled = tunneled.filter(|(_, at)| at.elapsed() < TICK).map(|(name, _)| name).collect();
        let Some(client) = topology.locality(&self.inputs.cluster, None) else { return };
        let all = others.iter().flat_map(|other| &other.tunneled).chain(&self.state.tunneled).filter(|_| is_publisher);
        let switched = self.tunnels.update(self.inputs.xds.services(), &client, all.collect());
        self.state.switch(&switched);
    }

    fn merge(&mut self, listed: &[String], envoys: &BTreeMap<u64, Envoy>, others: &[State]) {
        let acked =
            Vec::from_iter(envoys.values().filter_map(|it| Some((&it.role, it.zone.as_ref(), it.acked.as_deref()?))));
        self.state.held = envoys.values().flat_map(|envoy| BTreeMap::clone(&envoy.held)).collect();
        let objects = self.inputs.objects.borrow().clone();
        let exists =
            |name: &str| !objects.synced || name.parse().is_ok_and(|name| objects.gateways.contains_key(&name));
        self.state.merge(&acked, others, listed, exists);
    }

    fn other_clusters(&mut self, topology: &Topology) -> Networks {
        self.read_records();
        let gateways = |cluster: &Cluster| {
            let published = self.remote.get(&cluster.name).and_then(|(_, it)| it.clone());
            let known =
                published.or_else(|| self.state.observed(&cluster.name)).or_else(|| self.state.remembered(cluster));
            Some((cluster.name.clone(), known?))
        };
        let others = topology.clusters().filter(|cluster| cluster.name != self.inputs.cluster);
        Networks { clusters: others.filter_map(gateways).collect(), ..Networks::default() }
    }

    /// The destinations among `peers` that this replica's plans use or hold as standbys.
    fn destinations(
        &mut self,
        topology: &Topology,
        networks: &Networks,
        peers: &[ClusterName],
    ) -> BTreeSet<Destination> {
        let (wanted, mut found) = (self.wanted.borrow_and_update(), BTreeSet::new());
        // A backend's port may have another number in another cluster.
        let mut routed: BTreeMap<ServiceId, Vec<ServicePort>> = BTreeMap::new();
        for (backend, service, port) in self.inputs.xds.services().backends() {
            let [first, last] = [u16::MIN, u16::MAX].map(|port| ServicePort { service: service.clone(), port });
            let dialed =
                wanted.range(first..=last).map(|(it, _)| it).filter(|it| port.is_none_or(|port| it.port == port));
            routed.entry(backend.service).or_default().extend(dialed.cloned());
        }
        for peer in peers.iter().filter_map(|name| topology.cluster(name)).filter(|_| self.state.has_envoys()) {
            let admitted = &networks.clusters[&peer.name].admitted;
            let ports =
                wanted.iter().filter(|(port, regions)| regions.contains(&peer.region) && admitted.contains(port));
            for (port, _) in ports {
                let dialed = routed.get(&port.service).into_iter().flatten().map(Some).chain([None]);
                found.extend(dialed.map(|dialed| networks.destination(&peer.name, port, dialed)));
            }
        }
        found
    }

    /// Sends the network gateway's plan to the Envoys that do not have it.
    fn configure(&mut self, topology: Arc<Topology>, peers: Vec<ClusterName>, envoys: &BTreeMap<u64, Envoy>) {
        let envoys = Vec::from_iter(envoys.iter().filter_map(|(stream, envoy)| match &envoy.role {
            Role::Network(spec) => Some((*stream, spec, envoy)),
            Role::Gateway(_) => None,
        }));
        let (Some((newest, ..)), Some(client)) = (envoys.last(), topology.locality(&self.inputs.cluster, None)) else {
            (self.services, self.sent) = (None, None);
            return;
        };
        let services = self.services.get_or_insert_with(|| Services::new(&self.inputs));
        let Some(mut inbound) = services.exported(self.networks.clusters.values().flat_map(|it| &it.routed)) else {
            return;
        };
        if topology.cluster(&client.cluster).is_none_or(|own| own.gateways.is_empty()) {
            inbound.clear();
        }
        let has_proxy = envoys.iter().any(|(_, spec, _)| spec.proxy_port.is_some());
        let proxied = has_proxy.then(|| services.proxied(&client)).flatten();
        let (outbound, stalls) = (self.state.ports.destinations.clone(), self.state.stalls());
        let plan = NetworkPlan { topology, cluster: client.cluster, stalls, peers, inbound, outbound, proxied };
        let current = self.sent.take().filter(|(sent, _)| *sent == plan).map(|(_, stream)| stream);
        for (_, spec, envoy) in envoys.iter().filter(|(stream, ..)| Some(*stream) > current) {
            envoy.send(plan.resources(spec));
        }
        self.sent = Some((plan, *newest));
    }
}
