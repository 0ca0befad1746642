//! What is true outside the control planes: pods, manifests, Envoys and the network between clusters. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use crate::history::{Cluster, EnvoyState, Event, Locality, PORTS, PodState, Route, SourceFault, Stop, ZONES};
use crate::system::envoy::{Forwarding, INBOUND_PORT};

/// A replaced pod serves for this many more seconds, as with a `preStop` hook.
const GRACE: u64 = 5;
/// How long a control plane may take to read a change of its manifests.
const NOTICE: u64 = 3;
/// How long a zone still expects its former pods after a scale-down.
const PEAK: u64 = 20;

#[derive(Debug, Clone)]
pub struct Pod {
    pub service: String,
    pub locality: Locality,
    pub state: PodState,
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
    /// The version of each cluster's topology.
    pub topologies: Vec<usize>,
    /// Each direction in which control planes' packets are dropped, and whether those of pods are too.
    pub partitions: BTreeMap<(usize, usize), bool>,
    /// By cluster and number, the replicas that are cut off from the others of their cluster.
    pub isolated: BTreeSet<(usize, usize)>,
    pub full_disks: BTreeSet<(usize, usize)>,
    pub sources: BTreeMap<usize, SourceFault>,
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
        let world = Self { clusters: clusters.to_vec(), topologies: vec![0; clusters.len()], ..Self::default() };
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
        Locality { region: self.clusters[cluster].region, cluster, zone: Some(zone) }
    }

    pub fn localities(&self) -> impl Iterator<Item = Locality> {
        (0..self.clusters.len()).flat_map(move |cluster| (0..ZONES.len()).map(move |zone| self.locality(cluster, zone)))
    }

    /// The failover targets of `region` in a version of the topology, with their weights.
    pub fn failover(&self, version: usize, region: usize) -> Vec<(usize, u32)> {
        let others = (1..self.regions()).map(|distance| (region + distance) % self.regions());
        others.zip([&[70, 30][..], &[1], &[20, 80], &[]][version].iter().copied()).collect()
    }

    /// The boundary of `region` in a version of the topology.
    pub fn boundary(version: usize, region: usize) -> usize {
        if version.is_multiple_of(2) { region / 2 } else { region % 2 }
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

    pub fn share_network(&self, a: usize, b: usize) -> bool {
        self.clusters[a].network == self.clusters[b].network
    }

    /// The locality under which the clients in cluster `from` know `to`.
    pub fn seen_from(&self, from: usize, to: Locality) -> Locality {
        Locality { zone: to.zone.filter(|_| self.share_network(from, to.cluster)), ..to }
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
        self.are_connected(from, to) && (self.share_network(from, to) || (runs(from) && runs(to)))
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
        !is_split && !self.partitions.contains_key(&(a, b)) && !self.partitions.contains_key(&(b, a))
    }

    /// The pod at `address`, if it accepts connections.
    pub fn listening(&self, address: IpAddr) -> Option<&Pod> {
        let pod = self.pods.get(&address).filter(|pod| pod.removed.is_none_or(|at| self.now < at + GRACE))?;
        matches!(pod.state, PodState::Healthy | PodState::Failing).then_some(pod)
    }

    pub fn has_faults(&self) -> bool {
        let Self { partitions, slow_links, skews, isolated, full_disks, sources, .. } = self;
        partitions.len() + slow_links.len() + skews.len() + isolated.len() + full_disks.len() + sources.len() > 0
            || self.envoys.values().any(|envoy| envoy.state != EnvoyState::Running)
            || self.topologies.iter().any(|version| *version != self.topologies[0])
            || self
                .pods
                .values()
                .any(|it| it.removed.is_none() && !matches!(it.state, PodState::Healthy | PodState::Starting))
    }

    pub fn apply(&mut self, event: &Event) {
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
            Event::Topology { cluster, version } => self.topologies[cluster] = version,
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
                self.topologies = vec![self.topologies[0]; self.clusters.len()];
                (self.partitions, self.slow_links, self.skews) = Default::default();
                (self.isolated, self.full_disks, self.sources) = Default::default();
            }
            _ => {}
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
        self.listed(service).filter(|(_, pod)| pod.locality.cluster == cluster).count() / ZONES.len()
    }

    /// New pods get `state`.
    fn scale(&mut self, service: &str, cluster: usize, pods: usize, state: PodState) {
        for zone in 0..ZONES.len() {
            let locality = self.locality(cluster, zone);
            let here = self.listed(service).filter(|(_, pod)| pod.locality == locality);
            let here: Vec<IpAddr> = here.map(|(address, _)| *address).collect();
            for address in here.iter().skip(pods) {
                self.pods.get_mut(address).unwrap().removed = Some(self.now);
            }
            for _ in here.len()..pods {
                self.addresses += 1;
                let pod = Pod { service: service.to_owned(), locality, state, removed: None };
                let address = Ipv4Addr::from(0x0a00_0000 + self.addresses).into();
                self.pods.insert(address, pod);
                if self.failed_until.get(&(cluster, service.to_owned())).is_some_and(|until| self.now < *until) {
                    self.starting_as_failed.insert(address);
                }
            }
        }
    }
}
