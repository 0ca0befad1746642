//! Control plane processes and their resource usage. Cluster `cN` is alone in region `rN`, which has three zones.

use std::collections::HashMap;
use std::fmt::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Sub;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use portolan_federation::net::{Listener, Net, TokioNet};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::process::{ChildStderr, Command};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::clients::{SERVICES_PER_CLIENT, Server};
use crate::launch::{self, ANY_PORT, Process};

pub(crate) const ZONES: usize = 3;
pub(crate) const PODS: usize = 10;

/// Runs the proxies between clusters. On the thread of thousands of busy clients, they would partition the federation.
static NETWORK: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap());

pub(crate) fn zone(cluster: usize, zone: usize) -> String {
    format!("r{cluster}-{}", ["a", "b", "c"][zone % ZONES])
}

/// A service's name. Names sort by number, which is also their gossip order.
pub(crate) fn service(number: usize) -> String {
    format!("service-{number:05}")
}

/// A loopback address at which nothing listens. Pod 0 of generation `n` has replaced that of generation `n - 1`.
pub(crate) fn address(cluster: usize, service: usize, pod: usize, generation: usize) -> Ipv4Addr {
    let host = if pod == 0 && generation > 0 { (1 << 19) + generation } else { service * PODS + pod + 1 };
    Ipv4Addr::from((127 << 24) + u32::try_from(((cluster + 1) << 20) + host).unwrap())
}

pub(crate) struct Fleet {
    program: PathBuf,
    folder: TempDir,
    /// By cluster: where its proxy forwards peer connections to.
    peers: Vec<watch::Sender<Option<SocketAddr>>>,
    addresses: Vec<SocketAddr>,
    /// The bytes between all clusters, in both directions.
    wan: Arc<AtomicU64>,
    _proxies: JoinSet<()>,
}

impl Fleet {
    /// Starts no process. Cluster `n` has `services[n]` services. The first is a voter and fails over to the second.
    pub(crate) async fn new(program: &Path, services: &[usize]) -> Self {
        let (mut peers, wan, mut proxies) = (Vec::new(), Arc::<AtomicU64>::default(), JoinSet::new());
        let mut text =
            "apiVersion: portolan.dev/v1alpha1\nkind: Topology\nmetadata: {name: bench}\nspec:\n  regions:\n"
                .to_owned();
        let mut addresses = Vec::new();
        for n in 0..services.len() {
            let listener = NETWORK.spawn(TokioNet.listen((Ipv4Addr::LOCALHOST, 0).into())).await.unwrap().unwrap();
            addresses.push(listener.local_addr().unwrap());
            let plane = format!("{{address: '{}', voter: {}}}", addresses[n], n == 0);
            let zones = [0, 1, 2].map(|it| zone(n, it)).join(", ");
            writeln!(text, "  - {{name: r{n}, zones: [{zones}], clusters: [{{name: c{n}, controlPlane: {plane}}}]}}")
                .unwrap();
            peers.push(watch::Sender::new(None));
            proxies.spawn_on(proxy(listener, peers[n].subscribe(), wan.clone()), NETWORK.handle());
        }
        if services.len() > 1 {
            text.push_str("  failover: {r0: [{region: r1, weight: 1}]}\n");
        }
        let folder = launch::prepare(&text);
        let fleet = Self { program: program.to_owned(), folder, peers, addresses, wan, _proxies: proxies };
        for (cluster, services) in services.iter().enumerate() {
            (0..*services).for_each(|service| fleet.write(cluster, service, PODS, 0));
        }
        fleet
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The address at which the others dial the control plane of `cluster`.
    pub(crate) fn peer_address(&self, cluster: usize) -> SocketAddr {
        self.addresses[cluster]
    }

    /// Replaces the manifest of one service.
    pub(crate) fn write(&self, cluster: usize, number: usize, pods: usize, generation: usize) {
        let name = service(number);
        let mut text = format!(
            "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}, namespace: shop}}\nspec: {{ports: [{{port: 8080}}]}}\n---\n\
             apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\naddressType: IPv4\nports: [{{port: 9}}]\n\
             metadata: {{name: {name}, namespace: shop, labels: {{kubernetes.io/service-name: {name}}}}}\nendpoints:\n"
        );
        for pod in 0..pods {
            let (address, zone) = (address(cluster, number, pod, generation), zone(cluster, pod));
            writeln!(text, "- {{addresses: [{address}], zone: {zone}}}").unwrap();
        }
        std::fs::write(self.path("next"), text).unwrap();
        std::fs::rename(self.path("next"), self.path(&format!("c{cluster}/{name}.yaml"))).unwrap();
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(&self.program).current_dir(self.folder.path()).kill_on_drop(true);
        command
    }

    /// Starts the control plane of `cluster`, with default settings, and waits until it is ready.
    pub(crate) async fn start(&self, cluster: usize) -> Plane {
        let mut command = self.command().into_std();
        command.args(launch::serve(&format!("c{cluster}"), ANY_PORT));
        command.env("RUST_LOG", "error,openraft=off,portolan_federation::coordinator=info").env("NO_COLOR", "1");
        let mut process = Process::spawn(command.stderr(Stdio::piped()));
        let log = ChildStderr::from_std(process.child.stderr.take().unwrap()).unwrap();
        let (mut log, (report, failed)) = (BufReader::new(log).lines(), watch::channel(None));
        let alarms = Arc::<AtomicU64>::default();
        let counted = alarms.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = log.next_line().await {
                let is_alarm = line.contains("state=Failed") || line.contains("is stalled");
                counted.fetch_add(is_alarm.into(), Ordering::Relaxed);
                if line.contains("state=Failed") {
                    report.send_replace(Some(Instant::now()));
                } else if !line.contains("INFO") {
                    eprintln!("c{cluster}: {line}");
                }
            }
        });
        let process = tokio::task::spawn_blocking(|| process.ready()).await.unwrap();
        self.peers[cluster].send_replace(Some(process.address("peers")));
        let (xds, admin, wan) = (process.address("xds-plaintext"), process.address("admin"), self.wan.clone());
        Plane { cluster, xds, admin, failed, alarms, process, threads: HashMap::new(), wan }
    }

    pub(crate) async fn start_all(&self) -> Vec<Plane> {
        futures::future::join_all((0..self.peers.len()).map(|cluster| self.start(cluster))).await
    }
}

/// Forwards connections to `target`, and counts their bytes.
async fn proxy(mut listener: Box<dyn Listener>, target: watch::Receiver<Option<SocketAddr>>, bytes: Arc<AtomicU64>) {
    async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, bytes: &AtomicU64) -> Option<()> {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let read = from.read(&mut buffer).await.ok().filter(|read| *read > 0)?;
            bytes.fetch_add(read as u64, Ordering::Relaxed);
            to.write_all(&buffer[..read]).await.ok()?;
        }
    }
    while let Ok((near, _)) = listener.accept().await {
        let (target, bytes) = (*target.borrow(), bytes.clone());
        tokio::spawn(async move {
            let far = TokioNet.dial(&target?.to_string()).await.ok()?;
            let ((from_near, to_near), (from_far, to_far)) = (tokio::io::split(near), tokio::io::split(far));
            tokio::select! {
                ended = copy(from_near, to_far, &bytes) => ended,
                ended = copy(from_far, to_near, &bytes) => ended,
            }
        });
    }
}

/// A running control plane. Dropping it kills it.
pub(crate) struct Plane {
    pub(crate) cluster: usize,
    pub(crate) xds: SocketAddr,
    pub(crate) admin: SocketAddr,
    /// When it last logged that another cluster has failed.
    pub(crate) failed: watch::Receiver<Option<Instant>>,
    /// How often it has logged a failed cluster or a stalled stage.
    pub(crate) alarms: Arc<AtomicU64>,
    pub(crate) process: Process,
    /// CPU nanoseconds by thread, including threads that have ended.
    threads: HashMap<PathBuf, u64>,
    wan: Arc<AtomicU64>,
}

/// What a control plane has used, and the bytes between all clusters.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) cpu_ms: f64,
    pub(crate) disk_kb: f64,
    pub(crate) wan_kb: f64,
}

impl Usage {
    pub(crate) fn times(self, factor: f64) -> Self {
        Self { cpu_ms: factor * self.cpu_ms, disk_kb: factor * self.disk_kb, wan_kb: factor * self.wan_kb }
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            cpu_ms: self.cpu_ms - other.cpu_ms,
            disk_kb: self.disk_kb - other.disk_kb,
            wan_kb: self.wan_kb - other.wan_kb,
        }
    }
}

impl Plane {
    pub(crate) fn server(&self) -> Server {
        Server {
            cluster: self.cluster,
            xds: self.xds,
            net: Arc::new(TokioNet),
            services_per_client: SERVICES_PER_CLIENT,
        }
    }

    /// Idle threads end after 10 seconds, so call this more often than that.
    pub(crate) fn usage(&mut self) -> Usage {
        for task in std::fs::read_dir(self.process.proc("task")).unwrap().flatten().map(|task| task.path()) {
            let text = std::fs::read_to_string(task.join("schedstat")).unwrap_or_default();
            self.threads.extend(text.split(' ').next().and_then(|time| Some((task, time.parse().ok()?))));
        }
        Usage {
            cpu_ms: Duration::from_nanos(self.threads.values().sum()).as_secs_f64() * 1000.0,
            disk_kb: self.process.field("io", "write_bytes:") as f64 / 1000.0,
            wan_kb: self.wan.load(Ordering::Relaxed) as f64 / 1000.0,
        }
    }

    /// The peak resident memory.
    pub(crate) fn memory_mb(&self) -> f64 {
        self.process.field("status", "VmHWM:") as f64 * 1024.0 / 1e6
    }
}
