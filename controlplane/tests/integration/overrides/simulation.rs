//! Cluster `a` with the replicas `a0` (the publisher) and `a1`, and cluster `b` with `b0`, the only Raft voter.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use portolan_controlplane::catalog::served::{Catalog as _, NameScope, PortRef, Query, Served};
use portolan_controlplane::config::{Config, SourceFrom, TopologyFrom, XdsPort};
use portolan_controlplane::kube::lease::Standing;
use portolan_controlplane::publishing::{PublisherFrom, identity};
use portolan_controlplane::source::{Source, SourceStatus};
use portolan_federation::disk::MemoryDisk;
use portolan_federation::tls::Credentials;
use portolan_federation::{PeerPort, certs};
use portolan_topology::names::{ClusterName, NodeName, ServiceId};
use portolan_topology::service::{Endpoint, Health, LocalService, LocalServices, Port};
use portolan_topology::topology::Topology;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::Value;
use tokio::sync::watch;
use turmoil::Sim;

use crate::common::net::SimNet;

const TOPOLOGY: &str = "
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: test}
spec:
  regions:
    - {name: us, zones: [a-1, a-2], clusters: [{name: a, controlPlane: {address: a0}}]}
    - {name: eu, zones: [b-1, b-2], clusters: [{name: b, controlPlane: {address: b0, voter: true}}]}
";
const BACKEND: u16 = 9000;

/// The plan that each running replica serves to a client of `cart.shop` in its cluster's first zone.
type Plans = Rc<RefCell<BTreeMap<&'static str, watch::Receiver<Served>>>>;

pub struct Simulation {
    sim: Sim<'static>,
    plans: Plans,
    /// Each replica's own share in the first plan that it served after its last start.
    first_shares: Rc<RefCell<BTreeMap<&'static str, Option<u32>>>>,
    pub disks: BTreeMap<&'static str, MemoryDisk>,
    requests: u32,
    certificates: tempfile::TempDir,
}

impl Simulation {
    /// Returns once every replica serves, and `a` has joined the Raft group.
    pub fn start() -> Self {
        let topology = Arc::new(Topology::parse("topology.yaml", TOPOLOGY).unwrap().0);
        let certificates = tempfile::tempdir().unwrap();
        certs::dev(certificates.path(), &topology, &[], jiff::Timestamp::now()).unwrap();
        let sim = turmoil::Builder::new()
            .rng_seed(1)
            .simulation_duration(Duration::from_secs(3600))
            .tick_duration(Duration::from_millis(10))
            .min_message_latency(Duration::from_millis(10))
            .max_message_latency(Duration::from_millis(20))
            .tcp_capacity(1024)
            .build();
        let (plans, first_shares, disks) = Default::default();
        let mut this = Self { sim, plans, first_shares, disks, requests: 0, certificates };
        for zone in ["a-1", "a-2", "b-1", "b-2"] {
            this.sim.host(format!("backend-{zone}"), || async {
                let listener = turmoil::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, BACKEND)).await?;
                loop {
                    listener.accept().await?;
                }
            });
        }
        for host in ["a0", "a1", "b0"] {
            this.add(host, &topology);
        }
        this.until("every replica serves", |it| it.shares(["a0", "a1", "b0"]) == [Some(100); 3]);
        this.until("a has joined", |it| it.get("a1", "/api/v1/status")["policy"]["leader"] == "b");
        this
    }

    fn add(&mut self, host: &'static str, topology: &Arc<Topology>) {
        let cluster = ClusterName::new(&host[..1]).unwrap();
        let node = |name: &str| NodeName::new(name).unwrap();
        let files = certs::files_of(self.certificates.path(), &cluster);
        let credentials = Arc::new(Credentials::from_files(&files).unwrap());
        let zones = ["1", "2"].map(|zone| format!("{cluster}-{zone}"));
        let services = Arc::new(cart(zones.iter().map(|zone| (zone.as_str(), self.backend(zone)))));
        let disk = self.disks.entry(host).or_default().clone();
        let (topology, plans, first_shares) = (topology.clone(), self.plans.clone(), self.first_shares.clone());
        self.sim.host(host, move || {
            let at = |port| SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port);
            let holder = Some(identity(&node(&format!("{cluster}0")), 0));
            let (lease, standing) = watch::channel(Standing { mine: host != "a1", holder, ..Standing::default() });
            let replicas = ["a0", "a1"].into_iter().filter(|_| host != "b0");
            let config = Config {
                cluster: cluster.clone(),
                node: node(host),
                nodes: replicas.map(|name| (node(name), format!("{name}:7443"))).collect(),
                publisher: PublisherFrom::Given { standing, identity: identity(&node(host), 0) },
                topology: TopologyFrom::Given(watch::channel(topology.clone()).1),
                source: SourceFrom::Given(Source {
                    services: watch::channel(services.clone()).1,
                    gateways: watch::channel(Arc::default()).1,
                    status: watch::channel(Arc::new(SourceStatus { synced: true, ..SourceStatus::default() })).1,
                }),
                credentials: credentials.clone(),
                peers: PeerPort::At(at(7443)),
                xds: XdsPort { address: at(7444), tls: None },
                plaintext: None,
                admin: at(7480),
                metrics: at(7481),
            };
            let client = topology.locality(&cluster, Some(&zones[0].parse().unwrap())).unwrap();
            let service = "cart.shop".parse().unwrap();
            let query = Query { service, port: PortRef::First, scope: NameScope::Federation, client };
            let (disk, plans, first_shares) = (Arc::new(disk.clone()), plans.clone(), first_shares.clone());
            async move {
                let rng = StdRng::seed_from_u64(host.bytes().map(u64::from).product());
                let running = portolan_controlplane::start(config, Arc::new(SimNet), disk, rng).await?;
                let mut plan = running.catalog().watch(query);
                let first = own_share(&*plan.wait_for(|served| own_share(served).is_some()).await?);
                first_shares.borrow_mut().insert(host, first);
                plans.borrow_mut().insert(host, plan);
                loop {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    lease.send_modify(|_| {});
                }
            }
        });
    }

    /// The address of the zone's endpoint, which accepts probes.
    fn backend(&self, zone: &str) -> SocketAddr {
        SocketAddr::new(self.sim.lookup(format!("backend-{zone}")), BACKEND)
    }

    /// The percentage of its client's calls that each replica keeps in the client's zone; `None` while it is down.
    pub fn shares<const N: usize>(&self, hosts: [&str; N]) -> [Option<u32>; N] {
        hosts.map(|host| own_share(&self.plans.borrow().get(host)?.borrow()))
    }

    pub fn first_share(&self, host: &str) -> Option<u32> {
        self.first_shares.borrow()[host]
    }

    /// The cluster and name of each override that a replica lists, with its seconds left.
    pub fn listed(&mut self, host: &'static str) -> Vec<(String, u64)> {
        let listed = |it: &Value| {
            let name = format!("{} {}", it["cluster"].as_str().unwrap(), it["name"].as_str().unwrap());
            (name, it["expiresInSeconds"].as_u64().unwrap())
        };
        self.get(host, "/api/v1/overrides")["overrides"].as_array().unwrap().iter().map(listed).collect()
    }

    pub fn get(&mut self, host: &'static str, path: &str) -> Value {
        self.ok(host, "GET", path, "")
    }

    pub fn ok(&mut self, host: &'static str, method: &str, path: &str, body: &str) -> Value {
        let (status, answer) = self.request(host, method, path, body);
        assert_eq!(status, 200, "{answer}");
        answer
    }

    /// Sends a request to a replica's admin port.
    pub fn request(&mut self, host: &'static str, method: &str, path: &str, body: &str) -> (u16, Value) {
        let request = hyper::Request::builder().method(method).uri(path).header("host", host);
        let request = request.body(Full::new(Bytes::from(body.to_owned()))).unwrap();
        let answer = Rc::new(RefCell::new(None));
        let slot = answer.clone();
        self.requests += 1;
        self.sim.client(format!("operator-{}", self.requests), async move {
            let stream = turmoil::net::TcpStream::connect((host, 7480)).await?;
            let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
            tokio::spawn(connection);
            let (head, body) = sender.send_request(request).await?.into_parts();
            let body = serde_json::from_slice(&body.collect().await?.to_bytes())?;
            slot.replace(Some((head.status.as_u16(), body)));
            Ok(())
        });
        self.until("the request is answered", |_| answer.borrow().is_some());
        answer.take().unwrap()
    }

    /// Runs until `holds`, for at most a simulated minute.
    pub fn until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let limit = self.sim.elapsed() + Duration::from_secs(60);
        while !holds(self) {
            assert!(self.sim.elapsed() < limit, "never: {what}; shares: {:?}", self.shares(["a0", "a1", "b0"]));
            self.sim.step().unwrap();
        }
    }

    pub fn seconds(&self) -> u64 {
        self.sim.elapsed().as_secs()
    }

    pub fn pass(&mut self, seconds: u64) {
        let end = self.sim.elapsed() + Duration::from_secs(seconds);
        while self.sim.elapsed() < end {
            self.sim.step().unwrap();
        }
    }

    pub fn crash(&mut self, host: &'static str) {
        self.sim.crash(host);
        self.plans.borrow_mut().remove(host);
    }

    /// Starts a replica on its old disk, and waits until it serves.
    pub fn restart(&mut self, host: &'static str) {
        self.crash(host);
        self.sim.bounce(host);
        self.until("the replica serves again", |it| it.shares([host]) != [None]);
    }
}

fn own_share(served: &Served) -> Option<u32> {
    let Served::Present(service) = served else { return None };
    let own = service.plan.priorities.iter().flatten().filter(|it| it.locality == service.plan.client);
    Some((100.0 * own.map(|it| it.share).sum::<f64>()).round() as u32)
}

/// `cart.shop` with one endpoint in each zone.
fn cart<'a>(zones: impl Iterator<Item = (&'a str, SocketAddr)>) -> LocalServices {
    let id: ServiceId = "cart.shop".parse().unwrap();
    let endpoint = |address| Endpoint { address, weight: NonZeroU32::MIN, health: Health::Ready, shard: None };
    let zones = zones.map(|(zone, address)| (Some(zone.parse().unwrap()), vec![endpoint(address)])).collect();
    let (ports, endpoints) = (vec![Port { number: 80, name: None }], [(80, zones)].into());
    let service = LocalService { id: id.clone(), ports, endpoints, capacity: None, warmup: None };
    LocalServices { synced: true, services: [(id, Arc::new(service))].into() }
}
