//! What is true outside the control planes: pods, manifests, Envoys and the network between clusters. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use crate::history::{
    Call, Cluster, Edit, EnvoyState, Event, Limit, Locality, Name, PORTS, PodState, Route, SourceFault, Stop,
};
use crate::layout::Layout;
use crate::pods::Response;
use crate::system::envoy::{Forwarding, INBOUND_PORT};

/// A replaced pod serves for this many more seconds, as with a `preStop` hook.
const GRACE: u64 = 5;
/// How long a control plane may take to read a change of its manifests.
pub const NOTICE: u64 = 3;
/// How long a zone still expects its former pods after a scale-down.
const PEAK: u64 = 20;

#[derive(Debug, Clone)]
pub struct Pod {
    pub service: String,
    pub locality: Locality,
    pub state: PodState,
    /// When it first was ready.
    pub ready_since: Option<u64>,
    /// When it was removed from its EndpointSlice.
    pub removed: Option<u64>,
}

/// One Envoy of a network gateway.
#[derive(Debug)]
pub struct Envoy {
    pub locality: Locality,
    pub state: EnvoyState,
    pub forwarding: Forwarding,
}

#[derive(Debug, Default)]
pub struct World {
    /// Seconds since the start.
    pub now: u64,
    pub clusters: Vec<Cluster>,
    /// The Services of each cluster.
    pub services: BTreeSet<(usize, String)>,
    pub pods: BTreeMap<IpAddr, Pod>,
    pub envoys: BTreeMap<IpAddr, Envoy>,
    pub weights: BTreeMap<(usize, String), u32>,
    /// See [`Event::Port`].
    targets: BTreeMap<(usize, String), Option<u16>>,
    pub unexported: BTreeSet<(usize, String)>,
    pub routes: BTreeMap<String, Route>,
    /// The cluster, service and port of each ingress gateway.
    pub ingresses: BTreeSet<(usize, String, usize)>,
    /// The seconds that a call to an idle pod takes.
    latency: f64,
    pub limits: BTreeMap<String, Limit>,
    /// The calls that each pod got in the last second, while there are limits.
    pub loads: BTreeMap<IpAddr, f64>,
    /// The topology with all edits.
    pub layout: Layout,
    /// The one that each cluster has.
    pub files: Vec<Layout>,
    /// Each direction in which control planes' packets are dropped, and whether those of pods are too.
    pub partitions: BTreeMap<(usize, usize), bool>,
    /// By cluster and number, the replicas that are cut off from the others of their cluster.
    pub isolated: BTreeSet<(usize, usize)>,
    /// Each direction in which one host's packets to another are dropped. `pods-cN` are a cluster's pods and Envoys.
    pub cuts: BTreeSet<(String, String)>,
    pub full_disks: BTreeSet<(usize, usize)>,
    pub sources: BTreeMap<usize, SourceFault>,
    /// The clusters whose exports, routes or ports have changed since their source failed.
    pub unseen: BTreeSet<usize>,
    pub slow_links: BTreeMap<[usize; 2], u64>,
    /// By how many seconds each cluster's clocks are off.
    pub skews: BTreeMap<usize, i64>,
    /// The pods that were starting when a new primary Service first listed them.
    pub starting_in_primary: BTreeSet<IpAddr>,
    /// The starting pods that count as failed: their Service was new or had just shrunk, or their cluster lost its disks.
    pub starting_as_failed: BTreeSet<IpAddr>,
    /// By cluster and service, until when that holds for new pods.
    failed_until: BTreeMap<(usize, String), u64>,
    /// The clusters that have been without a control plane that kept its disk.
    pub rebuilt: BTreeSet<usize>,
    addresses: u32,
}

impl World {
    pub fn new(clusters: &[Cluster]) -> Self {
        let layout = Layout::new(clusters);
        let world = Self {
            clusters: clusters.to_vec(),
            files: vec![layout.clone(); clusters.len()],
            layout,
            ..Self::default()
        };
        let has_gateways = clusters.iter().any(|it| it.network != clusters[0].network);
        let envoy = |(number, locality): (u32, Locality)| {
            let envoy = Envoy { locality, state: EnvoyState::Running, forwarding: Forwarding::default() };
            (Ipv4Addr::from(0x0ac8_0000 + number).into(), envoy)
        };
        Self { envoys: (1..).zip(world.localities().filter(|_| has_gateways)).map(envoy).collect(), ..world }
    }

    pub fn regions(&self) -> usize {
        self.clusters.iter().map(|cluster| cluster.region + 1).max().unwrap_or(0)
    }

    pub fn locality(&self, cluster: usize, zone: usize) -> Locality {
        let of = self.clusters[cluster];
        Locality { region: of.region, cluster, zone: Some(zone.min(of.zones() - 1)) }
    }

    pub fn localities(&self) -> impl Iterator<Item = Locality> {
        let clusters = self.clusters.iter().enumerate();
        clusters.flat_map(move |(cluster, it)| (0..it.zones()).map(move |zone| self.locality(cluster, zone)))
    }

    /// The pods that the EndpointSlices of `service` list, in all clusters.
    pub fn listed<'a>(&'a self, service: &'a str) -> impl Iterator<Item = (&'a IpAddr, &'a Pod)> {
        self.pods.iter().filter(move |(_, pod)| pod.service == service && pod.removed.is_none())
    }

    /// Those of them that are not starting.
    pub fn started<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a Pod> {
        self.listed(service).map(|(_, pod)| pod).filter(|pod| pod.state != PodState::Starting)
    }

    /// The pods' port behind a port of `service`, by index into [`PORTS`]. `None` if the Service lacks it.
    pub fn target(&self, cluster: usize, service: &str, port: usize) -> Option<u16> {
        let changed = self.targets.get(&(cluster, service.to_owned())).filter(|_| port + 1 == PORTS.len());
        changed.copied().unwrap_or(Some(9000 + PORTS[port].1))
    }

    /// The route that clients of `service` in `cluster` follow. A route needs its parent Service.
    pub fn route(&self, cluster: usize, service: &str) -> Option<Route> {
        self.routes.get(service).copied().filter(|_| self.services.contains(&(cluster, service.to_owned())))
    }

    /// The route that `call` follows. That of an ingress gateway leads past it.
    pub fn route_of(&self, call: &Call) -> Option<Route> {
        self.route(call.cluster, &call.service).filter(|_| call.name != Name::Ingress)
    }

    pub fn share_network(&self, a: usize, b: usize) -> bool {
        self.clusters[a].network == self.clusters[b].network
    }

    /// The locality under which the clients in cluster `from` know `to`.
    pub fn seen_from(&self, from: usize, to: Locality) -> Locality {
        let is_known = self.files[from].shares_network(from, to.cluster) && self.files[from].lists_zone(to);
        Locality { zone: to.zone.filter(|_| is_known), ..to }
    }

    /// Whether no partition separates the pods of two clusters, or their gateways.
    pub fn are_connected(&self, a: usize, b: usize) -> bool {
        [(a, b), (b, a)].iter().all(|pair| self.partitions.get(pair) != Some(&true))
    }

    /// Whether programs in cluster `from` can exchange packets with the pods of `to`.
    pub fn reaches_pods(&self, from: usize, to: usize) -> bool {
        self.share_network(from, to) && self.are_connected(from, to)
    }

    /// Whether calls can get from one cluster to the pods of another, directly or through running Envoys.
    pub fn carries(&self, from: usize, to: usize) -> bool {
        let runs = |cluster| self.envoys_of(cluster).any(|(_, envoy)| envoy.state == EnvoyState::Running);
        let is_direct = self.share_network(from, to);
        let is_known = |at: usize| {
            self.files[at].lists(from)
                && self.files[at].lists(to)
                && self.files[at].shares_network(from, to) == is_direct
        };
        let can_leave = self.clusters[to].hand_written || (!self.clusters[from].hand_written && runs(from));
        self.are_connected(from, to) && is_known(from) && (is_direct || (can_leave && runs(to) && is_known(to)))
    }

    pub fn envoys_of(&self, cluster: usize) -> impl Iterator<Item = (&IpAddr, &Envoy)> {
        self.envoys.iter().filter(move |(_, envoy)| envoy.locality.cluster == cluster)
    }

    /// The Envoys of cluster `to` that pass the health checks of `envoy`.
    pub fn peers_of(&self, envoy: &Envoy, to: usize) -> impl Iterator<Item = (&IpAddr, &Envoy)> {
        let is_checked = envoy.forwarding.peers.contains(&to) && self.are_connected(envoy.locality.cluster, to);
        self.envoys_of(to).filter(move |(_, peer)| {
            is_checked && peer.state == EnvoyState::Running && peer.forwarding.listening.contains(&INBOUND_PORT)
        })
    }

    /// Whether all replicas of two clusters, or of one, can exchange packets.
    pub fn are_linked(&self, a: usize, b: usize) -> bool {
        let is_split = self.isolated.iter().any(|(cluster, _)| [a, b].contains(cluster));
        let reaches = |from: usize, to: usize| {
            let file = &self.files[from];
            let has_address = from == to || file.addresses[to] == self.layout.addresses[to];
            !self.partitions.contains_key(&(from, to)) && file.lists(to) && has_address
        };
        !is_split && reaches(a, b) && reaches(b, a)
    }

    /// The pod at `address`, if it accepts connections.
    pub fn listening(&self, address: IpAddr) -> Option<&Pod> {
        let pod = self.pods.get(&address).filter(|pod| pod.removed.is_none_or(|at| self.now < at + GRACE))?;
        (pod.state.is_ready() && pod.state != PodState::Refusing).then_some(pod)
    }

    /// How the pod at `address` answers, if it accepts connections.
    pub fn response(&self, address: IpAddr) -> Option<Response> {
        let (pod, load) = (self.listening(address)?, self.loads.get(&address).copied().unwrap_or(0.0));
        Some(Response::of(pod.state, self.latency, self.limits.get(&pod.service).copied(), load))
    }

    /// Whether the clusters' topologies differ, or lack something.
    pub fn has_wrong_topology(&self) -> bool {
        !self.layout.omitted.is_empty() || self.files.iter().any(|file| *file != self.layout)
    }

    pub fn has_faults(&self) -> bool {
        let Self { partitions, slow_links, skews, isolated, full_disks, sources, .. } = self;
        partitions.len() + slow_links.len() + skews.len() + isolated.len() + full_disks.len() + sources.len() > 0
            || self.envoys.values().any(|envoy| envoy.state != EnvoyState::Running)
            || self.has_wrong_topology()
            || !self.limits.is_empty()
            || self
                .pods
                .values()
                .any(|it| it.removed.is_none() && !matches!(it.state, PodState::Healthy | PodState::Starting))
    }

    pub fn apply(&mut self, event: &Event) {
        let is_changed = |at: &&usize| match event {
            Event::Export { cluster, .. } | Event::Port { cluster, .. } | Event::Delete { cluster, .. } => {
                cluster == *at
            }
            _ => matches!(event, Event::Route { .. }),
        };
        self.unseen.extend(self.sources.keys().filter(is_changed));
        match event.clone() {
            Event::Scale { service, cluster, pods } => {
                self.services.insert((cluster, service.clone()));
                match self.per_zone(&service, cluster) {
                    0 => self.count_new_pods_as_failed(&service, cluster, NOTICE),
                    present if pods < present => self.count_new_pods_as_failed(&service, cluster, NOTICE + PEAK),
                    _ => {}
                }
                self.scale(&service, cluster, pods, PodState::Healthy);
            }
            Event::Rollout { service, cluster } => {
                let pods = self.per_zone(&service, cluster);
                self.scale(&service, cluster, 0, PodState::Healthy);
                self.scale(&service, cluster, pods, PodState::Healthy);
            }
            Event::Surge { service, cluster, pods } => match self.per_zone(&service, cluster) {
                0 => {}
                present => self.scale(&service, cluster, present + pods, PodState::Starting),
            },
            Event::Weight { service, cluster, weight } => _ = self.weights.insert((cluster, service), weight),
            Event::Port { service, cluster, target } => _ = self.targets.insert((cluster, service), target),
            Event::Delete { service, cluster } => {
                self.scale(&service, cluster, 0, PodState::Healthy);
                self.services.remove(&(cluster, service));
            }
            Event::Pods { service, scope, state } => {
                let chosen = |pod: &&mut Pod| service.as_ref().is_none_or(|it| *it == pod.service);
                let pods = self.pods.values_mut().filter(chosen).filter(|pod| scope.contains(pod.locality));
                pods.for_each(|pod| pod.state = state);
            }
            Event::Envoys { scope, state } => {
                for envoy in self.envoys.values_mut().filter(|envoy| scope.contains(envoy.locality)) {
                    envoy.state = state;
                    if state == EnvoyState::Stopped {
                        envoy.forwarding = Forwarding::default();
                    }
                }
            }
            Event::Export { namespace, cluster, exported: true } => _ = self.unexported.remove(&(cluster, namespace)),
            Event::Export { namespace, cluster, .. } => _ = self.unexported.insert((cluster, namespace)),
            Event::Route { service, route: Some(route) } => {
                if route.primary && self.routes.get(&service).is_none_or(|before| !before.primary) {
                    let starting = self.listed(&service).filter(|(_, pod)| pod.state == PodState::Starting);
                    let starting = Vec::from_iter(starting.map(|(address, _)| *address));
                    self.starting_in_primary.extend(starting);
                    (0..self.clusters.len()).for_each(|it| self.count_new_pods_as_failed(&service, it, NOTICE));
                }
                self.routes.insert(service, route);
            }
            Event::Route { service, .. } => _ = self.routes.remove(&service),
            Event::Call { call, .. } if call.name == Name::Ingress => {
                self.ingresses.insert((call.cluster, call.service, call.port));
            }
            Event::Latency { milliseconds } => self.latency = f64::from(milliseconds) / 1000.0,
            Event::Limit { service, limit } => _ = self.limits.insert(service, limit),
            Event::Edit(Edit::Network { .. }) if self.envoys.is_empty() => {}
            Event::Edit(edit) => {
                self.layout.edit(edit, &self.clusters);
                self.clusters.iter_mut().zip(&self.layout.networks).for_each(|(it, network)| it.network = *network);
            }
            Event::Topology { cluster, version } => {
                self.layout.version = version;
                self.files[cluster] = self.layout.copy_for(cluster);
            }
            Event::Partition { from, to, one_way, pods } => {
                self.partitions.insert((from, to), pods);
                self.partitions.extend((!one_way).then_some(((to, from), pods)));
            }
            Event::Isolate { cluster, replica } => {
                let replicas = self.clusters[cluster].replicas;
                self.isolated.extend((replicas > 1).then_some((cluster, replica.min(replicas - 1))));
            }
            Event::FillDisk { cluster, replica } => {
                self.full_disks.insert((cluster, replica.min(self.clusters[cluster].replicas - 1)));
            }
            // A new volume has room.
            Event::Restart { cluster, replica, how: Stop::Wiped, .. } => {
                self.full_disks.remove(&(cluster, replica.min(self.clusters[cluster].replicas - 1)));
            }
            Event::Source { cluster, fault } => _ = self.sources.insert(cluster, fault),
            Event::SlowLink { between, milliseconds } => _ = self.slow_links.insert(between, milliseconds),
            Event::ClockStep { cluster, seconds } => _ = self.skews.insert(cluster, seconds),
            Event::Heal => {
                self.pods.values_mut().for_each(|pod| pod.state = PodState::Healthy);
                self.envoys.values_mut().for_each(|envoy| envoy.state = EnvoyState::Running);
                (self.layout.version, self.layout.omitted) = (self.files[0].version, BTreeSet::new());
                self.files.fill(self.layout.clone());
                (self.limits, self.unseen) = Default::default();
                (self.partitions, self.slow_links, self.skews) = Default::default();
                (self.isolated, self.full_disks, self.sources) = Default::default();
            }
            _ => {}
        }
        for pod in self.pods.values_mut().filter(|pod| pod.state.is_ready()) {
            pod.ready_since.get_or_insert(self.now);
        }
    }

    /// Notes that the control plane of `cluster` may see its pods for the first time when it starts.
    pub fn lose_history(&mut self, cluster: usize) {
        self.rebuilt.insert(cluster);
        let pods =
            self.pods.iter().filter(|(_, pod)| pod.locality.cluster == cluster && pod.state == PodState::Starting);
        self.starting_as_failed.extend(pods.map(|(address, _)| *address));
    }

    fn count_new_pods_as_failed(&mut self, service: &str, cluster: usize, seconds: u64) {
        let until = self.failed_until.entry((cluster, service.to_owned())).or_default();
        *until = (self.now + seconds).max(*until);
    }

    fn per_zone(&self, service: &str, cluster: usize) -> usize {
        self.listed(service).filter(|(_, pod)| pod.locality.cluster == cluster).count() / self.clusters[cluster].zones()
    }

    /// New pods get `state`.
    fn scale(&mut self, service: &str, cluster: usize, pods: usize, state: PodState) {
        for zone in 0..self.clusters[cluster].zones() {
            let locality = self.locality(cluster, zone);
            let here = self.listed(service).filter(|(_, pod)| pod.locality == locality);
            let here: Vec<IpAddr> = here.map(|(address, _)| *address).collect();
            for address in here.iter().skip(pods) {
                self.pods.get_mut(address).unwrap().removed = Some(self.now);
            }
            for _ in here.len()..pods {
                self.addresses += 1;
                let pod = Pod { service: service.to_owned(), locality, state, ready_since: None, removed: None };
                let address = Ipv4Addr::from(0x0a00_0000 + self.addresses).into();
                self.pods.insert(address, pod);
                if self.failed_until.get(&(cluster, service.to_owned())).is_some_and(|until| self.now < *until) {
                    self.starting_as_failed.insert(address);
                }
            }
        }
    }
}
