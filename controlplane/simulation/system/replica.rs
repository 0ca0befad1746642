//! One control plane replica on its own host, started as `portolan serve` starts it, and read through its admin API.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use portolan_controlplane::catalog::LiveCatalog;
use portolan_controlplane::config::{Config, PlaintextPort, SourceFrom, TopologyFrom, XdsPort};
use portolan_controlplane::publishing::PublisherFrom;
use portolan_federation::disk::Disk as _;
use portolan_federation::tls::{ClientCertificates, Credentials};
use portolan_federation::{Federation, PeerPort};
use portolan_topology::names::{ClusterName, NodeName};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::clock::WallClock;
use super::disk::{Contents, SimDisk};
use super::lease::SimLease;
use super::net::{ClusterNet, host};
use super::transcript;
use crate::layout::Layout;
use crate::oracle::rules::list;

pub const XDS_PORT: u16 = 7444;
pub const PLAINTEXT_PORT: u16 = 7445;
const ADMIN_PORT: u16 = 7480;
/// The longest time between two reads of a replica. Reading each second would take a quarter of a history's CPU time.
const READ_SECONDS: u64 = 5;

/// The HTTP status and the body of an admin response.
pub type Response = (u16, Value);

pub struct Request {
    pub line: String,
    pub body: String,
    pub response: Rc<RefCell<Option<Response>>>,
}

/// What a replica last showed to an operator.
pub struct Shown {
    pub status: Value,
    pub policies: Value,
    pub repairs: u64,
}

impl Shown {
    pub fn revision(&self) -> u64 {
        self.policies["revision"].as_u64().unwrap_or(0)
    }

    /// The objects whose versions this replica serves.
    pub fn in_effect(&self) -> impl Iterator<Item = &Value> {
        let candidates = list(&self.policies["candidates"]);
        let is_stable = |item: &&Value| {
            let [namespace, name] = ["namespace", "name"].map(|it| item["metadata"][it].as_str().unwrap_or_default());
            candidates.iter().all(|it| it["key"] != format!("TrafficPolicy/{namespace}/{name}"))
        };
        list(&self.policies["items"]).iter().filter(is_stable).chain(candidates.iter().map(|it| &it["object"]))
    }

    pub fn running_rollouts(&self) -> impl Iterator<Item = &Value> {
        list(&self.status["rollouts"]).iter().filter(|it| it["state"] == "Running")
    }

    pub fn group(&self) -> &Value {
        &self.status["policy"]["group"]
    }

    pub fn reports_lost_policy(&self) -> bool {
        list(&self.status["problems"])
            .iter()
            .any(|it| it["kind"] == "policy_diverged" || it["kind"] == "policy_data_lost")
    }
}

pub struct Replica {
    pub number: usize,
    pub net: ClusterNet,
    /// Holds the cluster's `manifests`, and the topology file of each replica.
    pub folder: PathBuf,
    pub credentials: Arc<Credentials>,
    pub lease: Arc<SimLease>,
    pub clock: Arc<WallClock>,
    pub disk: SimDisk,
    pub seed: u64,
    pub state: State,
}

#[derive(Default)]
pub struct State {
    starts: Cell<u64>,
    /// A volume snapshot that the disk can be rolled back to.
    pub snapshot: RefCell<Contents>,
    /// When a stopped replica starts again, and whether its machine is off until then.
    pub down: Cell<Option<(u64, bool)>>,
    /// Asks it to stop gracefully.
    pub stop: RefCell<CancellationToken>,
    /// Whether its program has ended, so that its connections must close.
    pub has_exited: Cell<bool>,
    pub ready: Cell<bool>,
    /// Whether its disk has lost something since it was last ready.
    pub has_lost_data: Cell<bool>,
    pub shown: RefCell<Option<Rc<Shown>>>,
    /// Set to have `shown` read again within a second. A change of policy has the same effect.
    pub needs_reading: Cell<bool>,
    /// For scripted tests, its parts while it is ready.
    pub parts: RefCell<Option<(Arc<LiveCatalog>, Arc<Federation>)>>,
    /// The replicas that it lists at its next start, and its topology, if they are not those of its cluster.
    pub listed: Cell<Option<usize>>,
    pub topology: RefCell<Option<Layout>>,
    /// By how many seconds its clock is ahead of its cluster's.
    pub skew: Cell<i64>,
    pub requests: RefCell<Option<mpsc::UnboundedSender<Request>>>,
}

impl Replica {
    pub fn host(&self) -> String {
        self.net.host.clone()
    }

    pub fn topology_file(&self) -> PathBuf {
        self.folder.join(format!("topology-{}.json", self.number))
    }

    /// Sends an admin request, such as `GET status`, if the replica runs. The slot gets the response.
    pub fn send(&self, line: &str, body: &str) -> Option<Rc<RefCell<Option<Response>>>> {
        let response = Rc::new(RefCell::new(None));
        let request = Request { line: line.to_owned(), body: body.to_owned(), response: response.clone() };
        self.state.requests.borrow().as_ref()?.send(request).ok()?;
        Some(response)
    }

    fn config(&self) -> Config {
        let at = |port| SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port);
        let (cluster, node) = (self.net.cluster, NodeName::new(self.host()).unwrap());
        let replicas = self.net.world.lock().clusters[cluster].replicas;
        let hosts = (0..self.state.listed.get().unwrap_or(replicas))
            .filter(|_| replicas > 1)
            .map(|replica| host(cluster, replica));
        Config {
            cluster: ClusterName::new(format!("c{cluster}")).unwrap(),
            nodes: hosts.map(|host| (NodeName::new(&host).unwrap(), format!("{host}:7443"))).collect(),
            publisher: match replicas {
                1 => PublisherFrom::Always,
                _ => self.lease.clone().claim(node.clone(), self.state.starts.get()),
            },
            node,
            topology: TopologyFrom::File(self.topology_file()),
            source: SourceFrom::Files(self.folder.join("manifests")),
            credentials: self.credentials.clone(),
            peers: PeerPort::At(at(7443)),
            xds: XdsPort { address: at(XDS_PORT), tls: Some(ClientCertificates::Required) },
            plaintext: Some(PlaintextPort {
                address: at(PLAINTEXT_PORT),
                from: vec!["192.168.0.0/16".parse().unwrap()],
            }),
            admin: at(ADMIN_PORT),
            metrics: at(7481),
        }
    }

    /// Runs the control plane until its host crashes. Returns only if it fails.
    pub async fn run(self: Rc<Self>) -> turmoil::Result {
        self.clock.install();
        self.state.has_exited.set(false);
        let stop = CancellationToken::new();
        self.state.stop.replace(stop.clone());
        self.state.starts.update(|starts| starts + 1);
        // A voter with a damaged store refuses to start, and the manual says to move the store away.
        if self.net.world.lock().clusters[self.net.cluster].voter && self.disk.open_store().is_err() {
            self.disk.set_store_aside()?;
        }
        let (net, disk) = (Arc::new(self.net.clone()), Arc::new(self.disk.clone()));
        let rng = StdRng::seed_from_u64(self.seed.wrapping_add(self.state.starts.get()));
        let running = portolan_controlplane::start(self.config(), net, disk, rng).await?;
        let (catalog, readiness) = (running.catalog().clone(), running.readiness().clone());
        let (federation, mut policy) = (running.federation().clone(), running.federation().policy().applied());
        let (sender, mut requests) = mpsc::unbounded_channel::<Request>();
        self.state.requests.replace(Some(sender));
        tokio::task::spawn_local(async move {
            while let Some(Request { line, body, response }) = requests.recv().await {
                tokio::task::spawn_local(async move { response.replace(send(&line, body).await.ok()) });
            }
        });
        let observe = async {
            readiness.wait().await;
            self.state.ready.set(true);
            self.state.parts.replace(Some((catalog.clone(), federation)));
            self.state.has_lost_data.set(false);
            let (mut second, mut age) = (tokio::time::interval(Duration::from_secs(1)), READ_SECONDS);
            loop {
                tokio::select! {
                    _ = second.tick() => {
                        age += 1;
                        if !self.state.needs_reading.take() && age < READ_SECONDS {
                            continue;
                        }
                    }
                    // Clients get new policy at once, and the replica may stop before the next second.
                    changed = policy.changed() => {
                        changed?;
                        self.state.needs_reading.set(true);
                    }
                }
                age = 0;
                let get = |line| send(line, String::new());
                let ((_, status), (_, policies)) = tokio::try_join!(get("GET status"), get("GET policies"))?;
                let repairs = catalog.reconciliation_repairs();
                self.state.shown.replace(Some(Rc::new(Shown { status, policies, repairs })));
            }
        };
        tokio::select! {
            stopped = running.run_until(stop.cancelled()) => stopped?,
            Some(failure) = stop.run_until_cancelled(observe) => return failure,
        }
        self.state.has_exited.set(true);
        pending().await
    }
}

/// Sends a request to the admin port of the calling host, as through a port-forward.
async fn send(line: &str, body: String) -> turmoil::Result<Response> {
    let (method, path) = line.split_once(' ').unwrap();
    let request = hyper::Request::builder().method(method).uri(format!("/api/v1/{path}")).header("host", "localhost");
    let stream = turmoil::net::TcpStream::connect((Ipv4Addr::LOCALHOST, ADMIN_PORT)).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request.body(Full::new(Bytes::from(body)))?).await?.into_parts();
    let body = body.collect().await?.to_bytes();
    transcript::add(&body);
    Ok((head.status.as_u16(), serde_json::from_slice(&body).unwrap_or_else(|_| String::from_utf8_lossy(&body).into())))
}
