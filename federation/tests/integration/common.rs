//! Several federations in one process, over real sockets on loopback.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use portolan_federation::certs;
use portolan_federation::disk::{Disk, MemoryDisk, Store};
use portolan_federation::model::{Local, Remote};
use portolan_federation::net::{Listener, Net, TokioNet};
use portolan_federation::nodes::Nodes;
use portolan_federation::policy::{Command, PolicyChange};
use portolan_federation::tls::Credentials;
use portolan_federation::{Config, Federation, PeerPort, StartError, start};
use portolan_topology::names::{ClusterName, NetworkName, NodeName, RegionName, ServiceId, ServicePort, ZoneName};
use portolan_topology::policy::{Drain, DrainSpec, PolicyObject, Scope};
use portolan_topology::service::{Endpoint, EndpointsByZone, Health, LocalService, LocalServices, Port};
use portolan_topology::topology::{Cluster, ControlPlane, Region, Topology};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::net::TcpSocket;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The timeout of a wait in real time, however loaded the machine is.
pub const LIMIT: Duration = Duration::from_secs(30);

/// Polls `condition` for at most `limit` on tokio's clock, which may be real or simulated.
pub async fn until(limit: Duration, what: &str, condition: impl Fn() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < limit, "timed out after {limit:?}: {what}");
        sleep(Duration::from_millis(10)).await;
    }
}

/// Opens a free port on loopback.
pub async fn port() -> Box<dyn Listener> {
    TokioNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap()
}

/// A loopback port that the kernel gives to no other socket while this one is open. It refuses connections until a server
/// listens there, which one with `SO_REUSEADDR` may.
pub fn reserve_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket
}

pub fn credentials(certificates: &Path, name: &str) -> Arc<Credentials> {
    Arc::new(Credentials::from_files(&certs::files_of(certificates, &cluster(name))).unwrap())
}

pub fn cluster(name: &str) -> ClusterName {
    ClusterName::new(name).unwrap()
}

/// A topology named `test`: for each cluster a region `r-NAME` with one zone `z-NAME`.
pub fn topology(ports: &[(&str, u16)]) -> Topology {
    let regions = ports.iter().map(|(name, port)| {
        let region = RegionName::new(format!("r-{name}")).unwrap();
        let zones = vec![ZoneName::new(format!("z-{name}")).unwrap()];
        let cluster = Cluster {
            name: cluster(name),
            region: region.clone(),
            zones: zones.clone(),
            network: NetworkName::new("default").unwrap(),
            gateways: Vec::new(),
            control_plane: ControlPlane { host: "127.0.0.1".into(), port: *port, voter: true, config: false },
        };
        Region { name: region, zones, clusters: vec![cluster] }
    });
    Topology { name: "test".into(), regions: regions.collect(), links: vec![], failover: BTreeMap::new(), hash: 7 }
}

pub fn service(name: &str) -> ServiceId {
    ServiceId::new(name, "shop").unwrap()
}

pub fn checkout() -> ServicePort {
    ServicePort { service: service("checkout"), port: 8080 }
}

pub fn zone(name: &str) -> ZoneName {
    ZoneName::new(name).unwrap()
}

/// Services in zone `z-a`, as (name, endpoints, how many of them are ready), each with port 8080.
pub fn local(services: &[(&str, u8, u8)]) -> Arc<Local> {
    let services = services.iter().map(|(name, total, ready)| {
        let endpoint = |n: u8| Endpoint {
            address: ([10, 0, 0, n], 80).into(),
            weight: 1.try_into().unwrap(),
            health: if n < *ready { Health::Ready } else { Health::NotReady },
            shard: None,
        };
        let endpoints: EndpointsByZone = [(Some(zone("z-a")), (0..*total).map(endpoint).collect())].into();
        let service = LocalService {
            id: service(name),
            ports: vec![Port { number: 8080, name: Some("grpc".into()) }],
            endpoints: [(8080, endpoints)].into(),
            capacity: None,
            warmup: None,
        };
        (service.id.clone(), Arc::new(service))
    });
    let services = LocalServices { synced: true, services: services.collect() };
    Arc::new(Local { services: Arc::new(services), topology_hash: 7, ..Local::default() })
}

/// `checkout` with ready endpoints at `addresses`.
pub fn checkout_at(addresses: &[SocketAddr]) -> Arc<Local> {
    let endpoint = |address: &SocketAddr| Endpoint {
        address: *address,
        weight: 1.try_into().unwrap(),
        health: Health::Ready,
        shard: None,
    };
    let checkout = LocalService {
        id: service("checkout"),
        ports: vec![Port { number: 8080, name: None }],
        endpoints: [(8080, [(Some(zone("z-a")), addresses.iter().map(endpoint).collect())].into())].into(),
        capacity: None,
        warmup: None,
    };
    let services = LocalServices { synced: true, services: [(service("checkout"), Arc::new(checkout))].into() };
    Arc::new(Local { services: Arc::new(services), topology_hash: 7, ..Local::default() })
}

/// How many endpoints of `checkout` are ready in a cluster, according to its gossiped state.
pub fn ready_of(remote: &Remote, name: &str) -> Option<u8> {
    let zones = &remote.clusters[&cluster(name)].services.get(&service("checkout"))?.zones;
    u8::try_from(zones.values().map(|zone| zone.endpoints.ready).sum::<u32>()).ok()
}

/// A write of the Drain `drain`.
pub fn drain(region: &str, percent: u32) -> Command {
    let spec = DrainSpec {
        scope: Scope::Region(region.parse().unwrap()),
        services: None,
        percent,
        over: Duration::ZERO,
        restore_over: Duration::ZERO,
        start_time: None,
        end_time: None,
        force: false,
        reason: "a test".to_owned(),
    };
    Command {
        change: PolicyChange::Apply(vec![PolicyObject::Drain(Drain { name: "drain".to_owned(), spec })]),
        expected_revision: None,
        owner: Default::default(),
        take_over: false,
        by: "ada".to_owned(),
        at: jiff::Timestamp::UNIX_EPOCH,
    }
}

/// A disk that calls a function before each write, and fails the write if that fails.
pub struct FaultyDisk<F>(pub MemoryDisk, pub F);

impl<F: Fn() -> io::Result<()> + Send + Sync + 'static> Disk for FaultyDisk<F> {
    fn read(&self, record: &str) -> io::Result<Option<Vec<u8>>> {
        self.0.read(record)
    }

    fn write(&self, record: &str, bytes: &[u8]) -> io::Result<()> {
        self.1()?;
        self.0.write(record, bytes)
    }

    fn remove(&self, record: &str) -> io::Result<()> {
        self.0.remove(record)
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        self.0.list(prefix)
    }

    fn open_store(&self) -> io::Result<Arc<dyn Store>> {
        self.0.open_store()
    }
}

/// A disk on which every record write fails for lack of space.
pub fn full(disk: &MemoryDisk) -> impl Disk + use<> {
    FaultyDisk(disk.clone(), || Err(io::ErrorKind::StorageFull.into()))
}

/// One cluster's federation, with its input and output channels.
pub struct Member {
    pub federation: Federation,
    pub local: watch::Sender<Arc<Local>>,
    pub want: watch::Sender<BTreeSet<ServicePort>>,
    pub remote: watch::Receiver<Arc<Remote>>,
}

impl Member {
    pub fn new(federation: Federation) -> Self {
        let (local, receiver) = watch::channel(Arc::default());
        federation.publish(receiver);
        let (want, receiver) = watch::channel(BTreeSet::new());
        federation.want(receiver);
        let remote = federation.remote();
        Self { federation, local, want, remote }
    }

    /// Waits until the view of remote clusters satisfies `condition`.
    pub async fn until(&mut self, what: &str, condition: impl FnMut(&Arc<Remote>) -> bool) -> Arc<Remote> {
        let reached = timeout(LIMIT, self.remote.wait_for(condition)).await;
        if let Ok(Ok(remote)) = reached.map(|remote| remote.map(|remote| remote.clone())) {
            return remote;
        }
        panic!("{what}; known: {:#?}", self.remote.borrow());
    }
}

/// The environment of a whole federation: ports, topology, certificates and disks.
pub struct Ground {
    certificates: tempfile::TempDir,
    pub topology: watch::Sender<Arc<Topology>>,
    pub disks: BTreeMap<ClusterName, MemoryDisk>,
    listeners: BTreeMap<ClusterName, Box<dyn Listener>>,
    _reserved: Vec<TcpSocket>,
    seed: u64,
}

impl Ground {
    /// Opens a port for each of `clusters`.
    pub async fn new(clusters: &[&str]) -> Self {
        let (mut ports, mut listeners) = (Vec::new(), BTreeMap::new());
        let reserved = Vec::from_iter(clusters.iter().map(|_| reserve_port()));
        for (name, port) in clusters.iter().zip(&reserved) {
            let listener = TokioNet.listen(port.local_addr().unwrap()).await.unwrap();
            ports.push((*name, listener.local_addr().unwrap().port()));
            listeners.insert(cluster(name), listener);
        }
        let topology = topology(&ports);
        let certificates = tempfile::tempdir().unwrap();
        certs::dev(certificates.path(), &topology, &[], jiff::Timestamp::now()).unwrap();
        let disks = listeners.keys().map(|name| (name.clone(), MemoryDisk::default())).collect();
        Self {
            certificates,
            topology: watch::Sender::new(Arc::new(topology)),
            disks,
            listeners,
            _reserved: reserved,
            seed: 0,
        }
    }

    pub fn certificates(&self) -> &Path {
        self.certificates.path()
    }

    /// The only replica of `name`.
    pub fn config(&self, name: &str, port: PeerPort) -> Config {
        Config {
            cluster: cluster(name),
            node: NodeName::new("0").unwrap(),
            topology: self.topology.subscribe(),
            credentials: credentials(self.certificates(), name),
            port,
            nodes: Nodes::alone(),
        }
    }

    /// Waits until `name` has written `record`.
    pub async fn saved(&self, name: &str, record: &str) {
        let disk = &self.disks[&cluster(name)];
        until(LIMIT, &format!("{name} writes {record}"), || disk.read(record).unwrap().is_some()).await;
    }

    /// Starts the federation of `name`: on its open port the first time, then at the same address.
    pub async fn start(&mut self, name: &str) -> Member {
        let disk = self.disks[&cluster(name)].clone();
        self.start_on(name, Arc::new(disk)).await
    }

    /// The same on another disk.
    pub async fn start_on(&mut self, name: &str, disk: Arc<dyn Disk>) -> Member {
        self.seed += 1;
        let federation = loop {
            let port = match self.listeners.remove(&cluster(name)) {
                Some(listener) => PeerPort::Open(listener),
                None => {
                    let port = self.topology.borrow().cluster(&cluster(name)).unwrap().control_plane.port;
                    PeerPort::At(([127, 0, 0, 1], port).into())
                }
            };
            let config = self.config(name, port);
            match start(config, Arc::new(TokioNet), disk.clone(), StdRng::seed_from_u64(self.seed)).await {
                Ok(federation) => break federation,
                // The port of a federation that was just dropped may not be closed yet.
                Err(StartError::Listen { .. }) => tokio::task::yield_now().await,
                Err(error) => panic!("{error}"),
            }
        };
        Member::new(federation)
    }
}
