//! The simulated world: three regions with a cluster each, its control planes, its backends, and watching clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use portolan_controlplane::catalog::LiveCatalog;
use portolan_controlplane::config::{Config, SourceFrom, TopologyFrom, XdsPort};
use portolan_controlplane::gateway::objects::GatewayObjects;
use portolan_controlplane::publishing::PublisherFrom;
use portolan_controlplane::source::{Source, SourceStatus};
use portolan_controlplane::start;
use portolan_federation::disk::MemoryDisk;
use portolan_federation::model::{Remote, RemoteCluster, Role};
use portolan_federation::policy::{Command, Outcome, PolicyChange, Standing, WriteError};
use portolan_federation::tls::{ClientCertificates, Credentials};
use portolan_federation::{Federation, PeerPort, certs};
use portolan_topology::names::{ClusterName, NodeName, ServiceId, ZoneName};
use portolan_topology::policy::{PolicySet, document};
use portolan_topology::service::{Endpoint, EndpointsByZone, Health, LocalService, LocalServices, Port};
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot, watch};
use turmoil::Sim;

use super::caller::{Caller, Calls};
use super::client::{Assignment, Client, Received};
use super::lease::SimLease;
use super::wall::WallClock;
use crate::common::net::SimNet;

const TOPOLOGY: &str = "
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: fleet}
spec:
  regions:
    - {name: us, zones: [us-1], clusters: [{name: a, controlPlane: {address: plane-a, voter: true}}]}
    - {name: eu, zones: [eu-1], clusters: [{name: b, controlPlane: {address: plane-b, voter: true}}]}
    - {name: ap, zones: [ap-1], clusters: [{name: c, controlPlane: {address: plane-c, voter: true}}]}
  failover:
    us: [{region: eu, weight: 70}, {region: ap, weight: 30}]
    eu: [{region: us, weight: 50}, {region: ap, weight: 50}]
    ap: [{region: us, weight: 50}, {region: eu, weight: 50}]
";

/// The topology edit that puts several replicas of cluster `a` behind one address.
const SERVICE: (&str, &str) = ("address: plane-a,", "address: service-a,");

/// Cluster, region, zone, and how many endpoints `checkout.shop` has there.
pub const CLUSTERS: [(&str, &str, &str, u16); 3] =
    [("a", "us", "us-1", 3), ("b", "eu", "eu-1", 4), ("c", "ap", "ap-1", 2)];
const FIRST_BACKEND: u16 = 9000;
const TICK: Duration = Duration::from_millis(10);

type Write = (Command, oneshot::Sender<Result<Outcome, WriteError>>);

/// A control plane's host, which persists across restarts.
struct Plane {
    cluster: ClusterName,
    node: NodeName,
    /// The cluster's replicas, as configured at the next start.
    nodes: Mutex<Vec<(NodeName, String)>>,
    /// `None` if this is the only replica.
    lease: Option<Arc<SimLease>>,
    topology: watch::Sender<Arc<Topology>>,
    services: watch::Sender<Arc<LocalServices>>,
    clock: Arc<WallClock>,
    credentials: Arc<Credentials>,
    disk: MemoryDisk,
    seed: u64,
    lives: AtomicU64,
    writes: tokio::sync::Mutex<mpsc::UnboundedReceiver<Write>>,
    view: Mutex<Option<View>>,
}

/// The observable state of a running control plane.
#[derive(Clone)]
struct View {
    catalog: Arc<LiveCatalog>,
    federation: Arc<Federation>,
    remote: watch::Receiver<Arc<Remote>>,
    policy: watch::Receiver<Arc<PolicySet>>,
    raft_status: watch::Receiver<Standing>,
}

impl Plane {
    /// Runs the control plane once, as `portolan serve` does after it has parsed its flags.
    async fn live(self: Arc<Self>) -> turmoil::Result {
        let at = |port| SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port);
        let status = SourceStatus { synced: true, ..SourceStatus::default() };
        self.clock.install();
        let services = self.services.subscribe();
        let (_status, status) = watch::channel(Arc::new(status));
        let life = self.lives.fetch_add(1, Ordering::Relaxed);
        let publisher = match &self.lease {
            None => PublisherFrom::Always,
            Some(lease) => lease.clone().claim(self.node.clone(), life),
        };
        let config = Config {
            cluster: self.cluster.clone(),
            node: self.node.clone(),
            nodes: self.nodes.lock().clone(),
            publisher,
            topology: TopologyFrom::Given(self.topology.subscribe()),
            source: SourceFrom::Given(Source {
                services,
                gateways: watch::channel(Arc::new(GatewayObjects::none())).1,
                status,
            }),
            credentials: self.credentials.clone(),
            peers: PeerPort::At(at(7443)),
            xds: XdsPort { address: at(7444), tls: Some(ClientCertificates::Required) },
            plaintext: None,
            admin: at(7480),
            metrics: at(7481),
        };
        let seed = self.seed + 1000 * life;
        let disk = Arc::new(self.disk.clone());
        let running = start(config, Arc::new(SimNet), disk, StdRng::seed_from_u64(seed)).await?;
        running.readiness().wait().await;
        let (remote, policy) = (running.federation().remote(), running.federation().policy());
        let (catalog, federation) = (running.catalog().clone(), running.federation().clone());
        *self.view.lock() =
            Some(View { catalog, federation, remote, policy: policy.set(), raft_status: policy.standing() });
        let mut writes = self.writes.lock().await;
        while let Some((command, answer)) = writes.recv().await {
            let _ = answer.send(policy.write(command).await);
        }
        running.stop().await;
        Ok(())
    }
}

/// The fleet and its simulated clock.
pub struct Fleet {
    sim: Sim<'static>,
    planes: BTreeMap<&'static str, (Arc<Plane>, mpsc::UnboundedSender<Write>)>,
    received: BTreeMap<&'static str, Received>,
    /// Whether the clients NACK responses.
    pub nacks: Arc<AtomicBool>,
    /// The Lease that selects the publisher of `a`.
    pub lease: Arc<SimLease>,
    /// The endpoints of each region, as its own source lists them.
    pub endpoints: BTreeMap<String, BTreeSet<SocketAddr>>,
    /// The initial topology of all control planes.
    pub topology: Arc<Topology>,
    /// The client certificate.
    credentials: Arc<Credentials>,
    began: jiff::Timestamp,
    /// How many clients were added.
    clients: usize,
    _certificates: tempfile::TempDir,
}

impl Fleet {
    /// Everything starts at once; `nodes` are the control planes of cluster `a`.
    pub fn without_clients(seed: u64, nodes: &[&'static str]) -> Self {
        let several = nodes.len() > 1;
        let text = if several { TOPOLOGY.replacen(SERVICE.0, SERVICE.1, 1) } else { TOPOLOGY.to_owned() };
        let topology = Arc::new(Topology::parse("topology.yaml", &text).unwrap().0);
        let certificates = tempfile::tempdir().unwrap();
        certs::dev(certificates.path(), &topology, &[], jiff::Timestamp::now()).unwrap();
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .simulation_duration(Duration::from_secs(3600))
            .tick_duration(TICK)
            .min_message_latency(Duration::from_millis(10))
            .max_message_latency(Duration::from_millis(40))
            .tcp_capacity(1024)
            .build();
        let (lease, began) = (Arc::new(SimLease::default()), jiff::Timestamp::now());
        let (mut planes, mut endpoints, received) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for (n, (name, region, zone, backends)) in (0..).zip(CLUSTERS) {
            let host = format!("backends-{name}");
            let addresses = (0..backends).map(|n| SocketAddr::new(sim.lookup(host.as_str()), FIRST_BACKEND + n));
            let addresses: BTreeSet<_> = addresses.collect();
            sim.host(host.as_str(), move || accept(backends));
            let cluster = ClusterName::new(name).unwrap();
            let files = certs::files_of(certificates.path(), &cluster);
            let hosts: &[&str] = if name == "a" { nodes } else { std::slice::from_ref(&name) };
            for (m, host) in (0..).zip(hosts.iter().copied()) {
                let (write, writes) = mpsc::unbounded_channel();
                let plane = Arc::new(Plane {
                    cluster: cluster.clone(),
                    node: node_of(host),
                    nodes: Mutex::new(if hosts.len() > 1 { listed(hosts) } else { Vec::new() }),
                    lease: (hosts.len() > 1).then(|| lease.clone()),
                    topology: watch::Sender::new(topology.clone()),
                    services: watch::Sender::new(checkout(zone, &addresses, Health::Ready)),
                    clock: Arc::new(WallClock::new(began)),
                    credentials: Arc::new(Credentials::from_files(&files).unwrap()),
                    disk: MemoryDisk::default(),
                    seed: seed + n + 100 * m,
                    lives: AtomicU64::new(0),
                    writes: tokio::sync::Mutex::new(writes),
                    view: Mutex::new(None),
                });
                planes.insert(host, (plane.clone(), write));
                sim.host(host_of(host), move || plane.clone().live());
            }
            endpoints.insert(region.to_owned(), addresses);
        }
        let credentials = Credentials::from_files(&certs::client_files(certificates.path())).unwrap();
        let (credentials, nacks) = (Arc::new(credentials), Arc::new(AtomicBool::default()));
        Self {
            sim,
            planes,
            received,
            nacks,
            lease,
            endpoints,
            topology,
            credentials,
            began,
            clients: 0,
            _certificates: certificates,
        }
    }

    /// The same, with a client at each of `nodes` that watches `checkout.shop`.
    pub fn new(seed: u64, nodes: &[&'static str]) -> Self {
        let mut fleet = Self::without_clients(seed, nodes);
        nodes.iter().for_each(|node| fleet.connect(node));
        fleet
    }

    /// Starts a client that watches `checkout.shop` at the control plane `at`, in place of any earlier one.
    pub fn connect(&mut self, at: &'static str) {
        let (client, several) = (self.client(at, "checkout.shop:8080"), self.planes.len() > CLUSTERS.len());
        self.received.insert(at, client.received.clone());
        // With several replicas, tests may kill a client's control plane, so a broken stream is not an error.
        self.sim.client(client.id.clone(), async move {
            let ended = client.run().await;
            if several { Ok(()) } else { ended }
        });
    }

    /// A new client in the cluster of the control plane `at`, which subscribes to `service` there.
    fn client(&mut self, at: &str, service: &'static str) -> Client {
        let own = self.planes[at].0.cluster.as_str();
        let (cluster, _, zone, _) = CLUSTERS.into_iter().find(|(name, ..)| *name == own).unwrap();
        self.clients += 1;
        Client {
            id: format!("client-{}", self.clients),
            credentials: self.credentials.clone(),
            cluster,
            host: host_of(at),
            zone,
            service,
            received: Received::default(),
            nacks: self.nacks.clone(),
        }
    }

    /// A whole fleet without clients.
    pub fn unwatched(seed: u64, nodes: &[&'static str]) -> Self {
        let mut fleet = Self::without_clients(seed, nodes);
        fleet.until("the fleet is whole", Self::is_whole);
        fleet
    }

    /// Starts a client of the control plane `at` that reports 200 successful calls a second to `service`.
    pub fn call(&mut self, at: &str, service: &'static str) -> Caller {
        let (client, calls) = (self.client(at, service), Calls { per_second: 200.0, ..Calls::default() });
        let (received, calls) = (client.received.clone(), Arc::new(Mutex::new(calls)));
        let caller = Caller { received, calls, host: Arc::new(Mutex::new(client.host.clone())) };
        self.sim.client(client.id.clone(), caller.clone().run(client));
        caller
    }

    /// Runs a client of the control plane `at` that subscribes to `service`, and leaves before its first load report.
    pub fn run_job(&mut self, at: &str, service: &'static str) {
        let client = self.client(at, service);
        let received = client.received.clone();
        self.sim.client(client.id.clone(), async move {
            let answered = async {
                while received.lock().is_empty() {
                    tokio::time::sleep(TICK).await;
                }
            };
            tokio::select! {
                ended = client.run() => ended,
                () = answered => Ok(()),
            }
        });
    }

    /// Reads from the admin API of the control plane `at`.
    pub fn get(&mut self, at: &str, path: &str) -> serde_json::Value {
        self.request(at, "GET", path, "")
    }

    /// Sends a request that must succeed to the admin API of the control plane `at`.
    pub fn request(&mut self, at: &str, method: &str, path: &str, body: &str) -> serde_json::Value {
        let (status, answer) = self.try_request(at, method, path, body);
        assert_eq!(status, 200, "{answer}");
        answer
    }

    /// Like [`Fleet::request`], for any outcome. Returns the HTTP status and the body.
    pub fn try_request(&mut self, at: &str, method: &str, path: &str, body: &str) -> (u16, serde_json::Value) {
        let (host, length) = (host_of(at), body.len());
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: application/json\r\n\
             content-length: {length}\r\n\r\n{body}"
        );
        let response = Arc::new(Mutex::new(None));
        let slot = response.clone();
        self.clients += 1;
        self.sim.client(format!("client-{}", self.clients), async move {
            let (mut stream, mut text) = (turmoil::net::TcpStream::connect((host, 7480)).await?, String::new());
            stream.write_all(request.as_bytes()).await?;
            stream.read_to_string(&mut text).await?;
            *slot.lock() = Some(text);
            Ok(())
        });
        self.until("the admin API answers", |_| response.lock().is_some());
        let response = response.lock().take().unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), serde_json::from_str(body).expect(&response))
    }

    /// A fleet whose clusters have synced and formed a Raft group, and whose client has all endpoints.
    pub fn settled(seed: u64) -> Self {
        Self::settled_with(seed, &["a"])
    }

    /// Like [`Fleet::settled`], with these replicas of cluster `a`.
    pub fn settled_with(seed: u64, nodes: &[&'static str]) -> Self {
        let mut fleet = Self::new(seed, nodes);
        fleet.until("the fleet is whole", |fleet| {
            let all = |received: &Received| received.lock().last().is_some_and(|last| last.healthy == fleet.endpoints);
            fleet.is_whole() && fleet.received.values().all(all)
        });
        fleet
    }

    /// Whether each cluster has the full gossiped state of all others, and all are in one Raft group with a leader.
    pub fn is_whole(&self) -> bool {
        let statuses: Vec<_> = self.planes.keys().filter_map(|name| self.raft_status(name)).collect();
        let groups: BTreeSet<_> = statuses.iter().map(|status| status.group.clone()).collect();
        let known = self.planes.iter().all(|(of, (plane, _))| {
            let mut others = CLUSTERS.iter().map(|(name, ..)| *name).filter(|name| *name != plane.cluster.as_str());
            others.all(|other| {
                self.remote(of, other).is_some_and(|known| known.complete && known.liveness == Liveness::Fresh)
            })
        });
        let in_group = statuses.len() == self.planes.len() && groups.len() == 1 && !groups.contains(&None);
        let leaders = self.planes.iter().filter(|(name, _)| {
            // Replicas share their cluster's Raft status, so count only the first replica of each cluster.
            CLUSTERS.iter().any(|(cluster, ..)| cluster == *name)
                && self.raft_status(name).is_some_and(|status| status.role == Some(Role::Leader))
        });
        let leaders = leaders.count();
        known && in_group && leaders == 1 && statuses.iter().all(|status| status.role.is_some())
    }

    /// What the control plane of `of` knows of `other`.
    pub fn remote(&self, of: &str, other: &str) -> Option<Arc<RemoteCluster>> {
        let view = self.planes[of].0.view.lock().clone()?;
        view.remote.borrow().clusters.get(&ClusterName::new(other).unwrap()).cloned()
    }

    /// The number of NACKing clients in the whole cluster, as the control plane of `of` sees it.
    pub fn nacked(&self, of: &str) -> Option<u32> {
        Some(self.planes[of].0.view.lock().clone()?.federation.nacked())
    }

    /// The liveness of `other`, as the control plane of `of` sees it.
    pub fn liveness(&self, of: &str, other: &str) -> Option<Liveness> {
        Some(self.remote(of, other)?.liveness)
    }

    /// The Raft status of the control plane of `of`.
    pub fn raft_status(&self, of: &str) -> Option<Standing> {
        let view = self.planes[of].0.view.lock().clone()?;
        Some(view.raft_status.borrow().clone())
    }

    /// The revision of the policy that the control plane of `of` has applied.
    pub fn revision(&self, of: &str) -> Option<u64> {
        let view = self.planes[of].0.view.lock().clone()?;
        Some(view.policy.borrow().revision)
    }

    /// The latest assignment that `a`'s client received.
    pub fn last_received(&self) -> Option<Assignment> {
        self.received["a"].lock().last().cloned()
    }

    /// Every assignment that `a`'s client received after the first `seen`.
    pub fn received_since(&self, seen: usize) -> Vec<Assignment> {
        self.received["a"].lock()[seen..].to_vec()
    }

    /// How many assignments `a`'s client received.
    pub fn received_count(&self) -> usize {
        self.received_at("a").len()
    }

    /// Every assignment that the client of the control plane `at` received.
    pub fn received_at(&self, at: &str) -> Vec<Assignment> {
        self.received[at].lock().clone()
    }

    /// The replicas that consider themselves the publisher of cluster `a`.
    pub fn publishers(&self) -> Vec<&'static str> {
        let own = |plane: &Plane| {
            let view = plane.view.lock().clone();
            view.is_some_and(|view| view.federation.nodes().iter().any(|node| node.own && node.publisher))
        };
        let of_a = self.planes.iter().filter(|(_, (plane, _))| plane.cluster.as_str() == "a");
        of_a.filter(|(_, (plane, _))| own(plane)).map(|(name, _)| *name).collect()
    }

    /// The policy that the control plane `of` has applied.
    pub fn policy(&self, of: &str) -> Option<Arc<PolicySet>> {
        let view = self.planes[of].0.view.lock().clone()?;
        Some(view.policy.borrow().clone())
    }

    /// The number of non-empty endpoint lists that the control plane `of` holds.
    pub fn lists(&self, of: &str) -> Option<usize> {
        let view = self.planes[of].0.view.lock().clone()?;
        Some(view.remote.borrow().lists.values().filter(|list| !list.endpoints.is_empty()).count())
    }

    /// Writes a policy object at the control plane of `at`, and returns the revision once it is applied there.
    pub fn write(&mut self, at: &str, yaml: &str) -> u64 {
        match self.try_write(at, yaml).unwrap() {
            Outcome::Applied { revision } => revision,
            other => panic!("{other:?}"),
        }
    }

    /// Writes a policy object at the control plane of `at`, and waits for the answer.
    pub fn try_write(&mut self, at: &str, yaml: &str) -> Result<Outcome, WriteError> {
        let objects = document::parse("policy.yaml", yaml, Some(&self.topology)).unwrap();
        let change = PolicyChange::Apply(objects);
        let command = Command {
            change,
            expected_revision: None,
            owner: Default::default(),
            take_over: false,
            by: "test".to_owned(),
            at: self.now(),
        };
        let (answer, mut answered) = oneshot::channel();
        self.planes[at].1.send((command, answer)).unwrap();
        let mut outcome = None;
        self.until("the write is answered", |_| {
            outcome = answered.try_recv().ok();
            outcome.is_some()
        });
        outcome.unwrap()
    }

    /// Advances time until `holds` returns true, for at most a simulated minute.
    pub fn until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        let limit = self.sim.elapsed() + Duration::from_secs(60);
        while !holds(self) {
            assert!(self.sim.elapsed() < limit, "never: {what}\n{}", self.describe());
            self.step();
        }
    }

    /// Lets one tick pass. Fails if any control plane's reconciliation has found a missed update.
    fn step(&mut self) {
        self.sim.step().unwrap();
        for (name, (plane, _)) in &self.planes {
            let repairs = plane.view.lock().as_ref().map_or(0, |view| view.catalog.reconciliation_repairs());
            assert_eq!(repairs, 0, "the catalog of {name} missed an update");
        }
    }

    /// How much time has passed.
    pub fn elapsed(&self) -> Duration {
        self.sim.elapsed()
    }

    /// The true time of day.
    pub fn now(&self) -> jiff::Timestamp {
        self.began + self.elapsed()
    }

    /// Sets the clock of the control plane `of` so many seconds ahead.
    pub fn set_clock(&self, of: &str, seconds: i64) {
        self.planes[of].0.clock.set_ahead(seconds);
    }

    /// Lets this much time pass.
    pub fn pass(&mut self, time: Duration) {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.step();
        }
    }

    /// Drops all packets between the host `one` and the hosts `others`.
    pub fn partition(&self, one: &str, others: &[&str]) {
        others.iter().for_each(|other| self.sim.partition(one, *other));
    }

    /// Ends a [`Fleet::partition`].
    pub fn repair(&self, one: &str, others: &[&str]) {
        others.iter().for_each(|other| self.sim.repair(one, *other));
    }

    /// Kills the control plane of `of`: nothing that it holds in memory is saved, its connections close.
    pub fn crash(&mut self, of: &str) {
        self.sim.crash(host_of(of));
        *self.planes[of].0.view.lock() = None;
    }

    /// Starts the control plane of `of` again, on the same disk.
    pub fn bounce(&mut self, of: &str) {
        self.sim.bounce(host_of(of));
    }

    /// Kills the control plane of `of`, and starts it again two seconds later.
    pub fn restart(&mut self, of: &str) {
        self.crash(of);
        self.pass(Duration::from_secs(2));
        self.bounce(of);
    }

    /// The disk of the control plane `of`.
    pub fn disk(&self, of: &str) -> &MemoryDisk {
        &self.planes[of].0.disk
    }

    /// Sets the replica list of the control plane of `of`, effective at its next start.
    pub fn list(&self, of: &str, nodes: &[&str]) {
        *self.planes[of].0.nodes.lock() = listed(nodes);
    }

    /// Replaces the topology of the control plane of `of`.
    pub fn reload(&self, of: &str, topology: Arc<Topology>) {
        self.planes[of].0.topology.send_replace(topology);
    }

    /// Replaces the endpoints in the source of cluster `of`.
    pub fn replace_endpoints(&self, of: &str, addresses: &BTreeSet<SocketAddr>) {
        self.list_endpoints(of, addresses, Health::Ready);
    }

    /// Gives all endpoints of cluster `of` this health, or removes them.
    pub fn set_health(&self, of: &str, health: Option<Health>) {
        let (_, region, ..) = CLUSTERS.iter().find(|(name, ..)| *name == of).unwrap();
        let addresses = health.map(|_| self.endpoints[*region].clone()).unwrap_or_default();
        self.list_endpoints(of, &addresses, health.unwrap_or(Health::Ready));
    }

    fn list_endpoints(&self, of: &str, addresses: &BTreeSet<SocketAddr>, health: Health) {
        let (.., zone, _) = CLUSTERS.iter().find(|(name, ..)| *name == of).unwrap();
        for (plane, _) in self.planes.values().filter(|(plane, _)| plane.cluster.as_str() == of) {
            plane.services.send_replace(checkout(zone, addresses, health));
        }
    }

    /// Makes the pods of cluster `of` refuse connections, while they stay ready.
    pub fn kill_pods(&mut self, of: &str) {
        let (_, region, ..) = CLUSTERS.iter().find(|(name, ..)| *name == of).unwrap();
        let closed = self.endpoints[*region].iter().map(|it| SocketAddr::new(it.ip(), it.port() + 100));
        self.replace_endpoints(of, &closed.collect());
    }

    /// The ready endpoints of `other` that the control plane `of` has cached.
    pub fn held(&self, of: &str, other: &str) -> BTreeSet<SocketAddr> {
        let Some(view) = self.planes[of].0.view.lock().clone() else { return BTreeSet::new() };
        let remote = view.remote.borrow();
        let lists = remote.lists.iter().filter(|((cluster, _), _)| cluster.as_str() == other);
        let endpoints = lists.flat_map(|(_, list)| list.endpoints.values().flatten());
        endpoints.filter(|endpoint| endpoint.health == Health::Ready).map(|endpoint| endpoint.address).collect()
    }

    fn describe(&self) -> String {
        let mut text = format!("the client last received: {:#?}\n", self.last_received());
        text.push_str(&format!("{:?} publish for a\n", self.publishers()));
        for of in self.planes.keys() {
            text.push_str(&format!("{of}: {:?}\n", self.raft_status(of)));
            for (other, ..) in CLUSTERS {
                let known = self.remote(of, other).map(|known| (known.liveness, known.complete, known.version));
                text.push_str(&format!("  of {other}: {known:?}\n"));
            }
        }
        text
    }
}

/// The host name of a cluster's only control plane, or of one of its replicas.
pub fn host_of(plane: &str) -> String {
    format!("plane-{plane}")
}

/// The value of `--nodes` for these replicas.
fn listed(nodes: &[&str]) -> Vec<(NodeName, String)> {
    nodes.iter().map(|node| (node_of(node), format!("{}:7443", host_of(node)))).collect()
}

fn node_of(plane: &str) -> NodeName {
    NodeName::new(plane).unwrap()
}

/// `checkout.shop` with the ports 8080 and 9090, and endpoints at `addresses`.
fn checkout(zone: &str, addresses: &BTreeSet<SocketAddr>, health: Health) -> Arc<LocalServices> {
    let id = ServiceId::new("checkout", "shop").unwrap();
    let endpoint = |address: &SocketAddr| Endpoint { address: *address, weight: NonZeroU32::MIN, health, shard: None };
    let zones: EndpointsByZone =
        [(Some(ZoneName::new(zone).unwrap()), addresses.iter().map(endpoint).collect())].into();
    let service = LocalService {
        id: id.clone(),
        ports: vec![
            Port { number: 8080, name: Some("grpc".into()) },
            Port { number: 9090, name: Some("admin".into()) },
        ],
        endpoints: [(8080, zones.clone()), (9090, zones)].into(),
        capacity: None,
        warmup: None,
    };
    Arc::new(LocalServices { synced: true, services: [(id, Arc::new(service))].into() })
}

/// Backends that only accept connections, which is all that probes need.
async fn accept(backends: u16) -> turmoil::Result {
    let mut listening = tokio::task::JoinSet::new();
    for n in 0..backends {
        let address = (IpAddr::V4(Ipv4Addr::UNSPECIFIED), FIRST_BACKEND + n);
        let listener = turmoil::net::TcpListener::bind(address).await?;
        listening.spawn(async move { while listener.accept().await.is_ok() {} });
    }
    listening.join_all().await;
    Ok(())
}
