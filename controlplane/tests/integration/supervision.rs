//! A failed core task stops the control plane, a stalled one fails `/livez`, and faults outside the process do neither.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::{Mutex, RwLock};
use portolan_controlplane::catalog::served::{Catalog as _, NameScope, PortRef, Query};
use portolan_controlplane::config::{Config, Options, SourceFrom};
use portolan_controlplane::source::kube::KubeConfig;
use portolan_federation::PeerPort;
use portolan_federation::disk::{Disk, MemoryDisk, Store};
use portolan_federation::net::{BoxStream, Listener, Net, TokioNet};
use portolan_topology::view::Liveness;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::runtime::Builder;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::common::wait::until;
use crate::common::{AdsClient, LIMIT, Site, get, get_json, start};

/// The timeout of polling. It includes the time after which `/livez` reports a stall.
const POLL_LIMIT: Duration = LIMIT.saturating_mul(2);

/// Opens real ports, except that accepting on the port [`BROKEN`] panics.
struct BrokenNet;

const BROKEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

#[async_trait]
impl Net for BrokenNet {
    async fn dial(&self, address: &str) -> io::Result<BoxStream> {
        TokioNet.dial(address).await
    }

    async fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        if address == BROKEN { Ok(Box::new(Self)) } else { TokioNet.listen(address).await }
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        TokioNet.resolve(address).await
    }
}

#[async_trait]
impl Listener for BrokenNet {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(BROKEN)
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, SocketAddr)> {
        panic!("a bug")
    }
}

async fn failure_with(change: impl FnOnce(&mut Config)) -> String {
    let mut site = Site::new().await;
    let mut config = site.config("east-a");
    change(&mut config);
    let (disk, rng) = (Arc::new(MemoryDisk::default()), StdRng::seed_from_u64(7));
    let running = portolan_controlplane::start(config, Arc::new(BrokenNet), disk, rng).await.unwrap();
    timeout(LIMIT, running.run_until(pending())).await.unwrap().unwrap_err().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_that_panics_or_exits_stops_the_control_plane() {
    assert_eq!(failure_with(|config| config.admin = BROKEN).await, "task `admin server` panicked: a bug");
    assert_eq!(failure_with(|config| config.xds.address = BROKEN).await, "task `xDS server` exited unexpectedly");
    let federation = failure_with(|config| config.peers = PeerPort::At(BROKEN)).await;
    assert!(federation.contains("peer server"), "{federation}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn run_panics_after_a_failure_and_returns_after_a_shutdown() {
    let mut site = Site::new().await;
    let run = |config, shutdown| {
        let (disk, rng) = (Arc::new(MemoryDisk::default()), StdRng::seed_from_u64(7));
        timeout(LIMIT, tokio::spawn(portolan_controlplane::run(config, Arc::new(BrokenNet), disk, rng, shutdown)))
    };
    let broken = Config { metrics: BROKEN, ..site.config("east-a") };
    let panic = run(broken, CancellationToken::new()).await.unwrap().unwrap_err().into_panic();
    assert_eq!(
        *panic.downcast::<String>().unwrap(),
        "the control plane stopped: task `metrics server` panicked: a bug"
    );
    let shutdown = CancellationToken::new();
    shutdown.cancel();
    run(site.config("west-a"), shutdown).await.unwrap().unwrap().unwrap();
}

#[test]
fn a_replica_whose_threads_are_blocked_keeps_its_heartbeats_and_reports_the_stall() {
    let threads = |count| Builder::new_multi_thread().worker_threads(count).enable_all().build().unwrap();
    let (peer, busy, federation) = (threads(2), threads(1), threads(2));
    let mut site = peer.block_on(Site::new());
    let west = peer.block_on(site.start("west-a"));
    let mut options = Options::default();
    options.federation_runtime = Some(federation.handle().clone());
    let (disk, rng) = (Arc::new(MemoryDisk::default()), StdRng::seed_from_u64(8));
    let east = portolan_controlplane::start_with(site.config("east-a"), options, Arc::new(TokioNet), disk, rng);
    let east = busy.block_on(east).unwrap();
    let are_fresh = async || {
        let remotes = [&east, &west].map(|it| it.federation().remote().borrow().clone());
        remotes.iter().all(|it| it.clusters.values().any(|it| it.liveness == Liveness::Fresh))
    };
    peer.block_on(until(LIMIT, "both have heard of each other", are_fresh));

    let (_release, released) = mpsc::channel::<()>();
    busy.spawn(async move { released.recv().unwrap_err() });
    let incidents = async || get_json(&west, "/api/v1/status").await["incidents"].to_string();
    peer.block_on(until(POLL_LIMIT, "the peer names the stall", async || incidents().await.contains("every thread")));
    let assumptions = peer.block_on(get_json(&west, "/api/v1/what-if?lose=region=west"))["assumptions"].to_string();
    assert!(assumptions.contains("east-a has a stalled replica"), "{assumptions}");
    peer.block_on(until(LIMIT, "both still hear each other", are_fresh));
}

/// Collects the log, and panics in the task that logs a topology change.
struct TrappedLog;

static LOG: Mutex<String> = Mutex::new(String::new());

impl io::Write for TrappedLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        assert!(!text.contains("INFO portolan_server::topology_file"), "a bug");
        LOG.lock().push_str(&text);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs itself in a child process: its log subscriber is global and would panic in other tests, and `serve` installs
/// signal handlers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serve_logs_a_failure_and_exits_with_status_1() {
    const IN_CHILD: &str = "PORTOLAN_TEST_IN_CHILD";
    if std::env::var_os(IN_CHILD).is_none() {
        let mut child = tokio::process::Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", "supervision::serve_logs_a_failure_and_exits_with_status_1"]).env(IN_CHILD, "1");
        let output = child.output().await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        // A name that matches no test also exits with status 0.
        assert!(output.status.success() && text.contains(" 1 passed;"), "{text}");
        return;
    }
    tracing_subscriber::fmt().with_ansi(false).with_writer(|| TrappedLog).init();
    let site = Site::new().await;
    let path = |name| site.path(name).display().to_string();
    let mut arguments = ["portolan", "serve", "--dev", "--cluster=east-a"].map(String::from).to_vec();
    arguments.extend(["peer", "xds", "admin", "metrics"].map(|port| format!("--{port}-addr=127.0.0.1:0")));
    arguments.push(format!("--topology={}", path("topology.yaml")));
    arguments.extend([format!("--data-dir={}", path("data")), format!("--source=files:{}", path("east-a"))]);
    let program = std::thread::spawn(move || portolan_controlplane::cli::main(arguments));
    until(POLL_LIMIT, "the control plane listens", async || site.path("data/addresses.json").exists()).await;

    let topology = std::fs::read_to_string(path("topology.yaml")).unwrap();
    std::fs::write(path("topology.yaml"), topology.replace("e2", "e3")).unwrap();
    until(POLL_LIMIT, "the control plane exits", async || program.is_finished()).await;
    assert_eq!(program.join().unwrap(), std::process::ExitCode::FAILURE);
    let log = LOG.lock();
    assert!(log.contains("stopping the control plane: task `topology watcher` panicked: a bug"), "{log}");
}

/// A disk whose record writes wait for `gate`, and then fail if they begin with one of `full`.
#[derive(Default)]
struct FaultyDisk {
    disk: MemoryDisk,
    gate: RwLock<()>,
    full: &'static [&'static str],
    writes: AtomicUsize,
    /// Whether the catalog has had to wait for `gate`.
    has_hung: AtomicBool,
}

impl Disk for FaultyDisk {
    fn read(&self, record: &str) -> io::Result<Option<Vec<u8>>> {
        self.disk.read(record)
    }

    fn write(&self, record: &str, bytes: &[u8]) -> io::Result<()> {
        self.writes.fetch_add(usize::from(record == "plans"), Ordering::Relaxed);
        let is_of_catalog = record.starts_with("plans") || record.starts_with("services");
        self.has_hung.fetch_or(is_of_catalog && self.gate.is_locked_exclusive(), Ordering::Relaxed);
        drop(self.gate.read());
        if self.full.contains(&record) {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            self.disk.write(record, bytes)
        }
    }

    fn remove(&self, record: &str) -> io::Result<()> {
        self.disk.remove(record)
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        self.disk.list(prefix)
    }

    fn open_store(&self) -> io::Result<Arc<dyn Store>> {
        self.disk.open_store()
    }
}

/// Runs `hold` on a thread, and returns once it has called its argument, which blocks until the result is dropped.
fn held(hold: impl FnOnce(&dyn Fn()) + Send + 'static) -> mpsc::Sender<()> {
    let ((release, released), (begin, begun)) = (mpsc::channel(), mpsc::channel());
    std::thread::spawn(move || {
        hold(&|| {
            begin.send(()).unwrap();
            released.recv().unwrap_err();
        });
    });
    begun.recv().unwrap();
    release
}

async fn serves_a_change(site: &Site, client: &mut AdsClient, address: &str) {
    site.write("east-a", &[("e1", address, true)]);
    client.until(|lines| lines.iter().any(|line| line.ends_with(address))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_neither_stops_the_start_nor_stalls_updates() {
    let mut site = Site::new().await;
    site.write("east-a", &[("e1", "127.10.0.1", true)]);
    let disk = Arc::new(FaultyDisk { full: &["plans", "services"], ..FaultyDisk::default() });
    // What a disk that filled up in mid-write might hold.
    disk.disk.write("plans", b"{\"format\":1,\"pla").unwrap();
    disk.disk.write("services", b"").unwrap();
    let east = start(site.config("east-a"), disk.clone()).await.unwrap();
    let mut client = AdsClient::connect(&east, "e1", "a.shop:8080").await;
    until(POLL_LIMIT, "a write of plans has failed", async || disk.writes.load(Ordering::Relaxed) > 0).await;
    serves_a_change(&site, &mut client, "127.10.0.2").await;
    assert_eq!(get(east.addresses().metrics, "/livez").await.0, 200);
    timeout(LIMIT, east.run_until(async {})).await.unwrap().unwrap();
}

/// The stalled control plane sets the test's duration: by the time it fails `/livez`, the other faults are older.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_stalled_stage_fails_liveness() {
    // Every task that needs the stalled catalog blocks a worker, and with it the tasks that yielded there. So that control
    // plane shares no runtime with the others or with the test's timeouts, and has more workers than such tasks.
    let blocked = Builder::new_multi_thread().worker_threads(32).enable_all().build().unwrap();
    // Like the watchdog of `portolan serve`: wakes an idle worker, in case the blocked one was polling sockets and timers.
    let (runtime, (_watchdog, stopped)) = (blocked.handle().clone(), mpsc::channel::<()>());
    std::thread::spawn(move || {
        while stopped.recv_timeout(Duration::from_millis(200)) == Err(mpsc::RecvTimeoutError::Timeout) {
            runtime.spawn(async {});
        }
    });

    // In the first two sites west-a never starts, and its port accepts connections without answering.
    let mut disk_site = Site::new().await;
    disk_site.write("east-a", &[("e1", "127.10.0.1", true)]);
    let disk = Arc::new(FaultyDisk::default());
    let hung_disk = start(disk_site.config("east-a"), disk.clone()).await.unwrap();
    let mut client = AdsClient::connect(&hung_disk, "e1", "a.shop:8080").await;
    client.next().await;
    let hanging = disk.clone();
    let disk_hangs = held(move |wait| {
        let _gate = hanging.gate.write();
        wait();
    });
    serves_a_change(&disk_site, &mut client, "127.10.0.2").await;
    until(POLL_LIMIT, "a write of the catalog hangs", async || disk.has_hung.load(Ordering::Relaxed)).await;

    let mut kube_site = Site::new().await;
    let silent = TokioNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    let api_server = kube::Config::new(format!("http://{}", silent.local_addr().unwrap()).parse().unwrap());
    let kube = KubeConfig::new(api_server.try_into().unwrap(), "kube".into(), "east-a".parse().unwrap());
    let config = Config { source: SourceFrom::Kube(kube), ..kube_site.config("east-a") };
    let no_api_server = start(config, Arc::new(MemoryDisk::default())).await.unwrap();

    // The catalog cannot replace an answer while a reader holds it.
    let mut site = Site::new().await;
    site.write("east-a", &[("e1", "127.10.0.1", true)]);
    let stalled = blocked.spawn(start(site.config("east-a"), Arc::new(MemoryDisk::default()))).await.unwrap().unwrap();
    timeout(LIMIT, stalled.readiness().wait()).await.unwrap();
    let west = site.start("west-a").await;
    let locality = serde_json::json!({"region": "east", "zone": "e1", "cluster": "east-a"});
    let (service, locality) = ("a.shop".parse().unwrap(), serde_json::from_value(locality).unwrap());
    let query = Query { service, port: PortRef::First, scope: NameScope::Federation, client: locality };
    let answer = stalled.catalog().watch(query);
    let catalog_blocks = held(move |wait| {
        let _answer = answer.borrow();
        wait();
    });
    site.write("east-a", &[("e1", "127.10.0.2", true)]);
    let livez = async || get(stalled.addresses().metrics, "/livez").await;
    let stall = "stalled: catalog has made no progress for ";
    until(POLL_LIMIT, "/livez fails", async || matches!(livez().await, (503, text) if text.contains(stall))).await;
    // The first news from the west blocks the coordinator too, which then cannot gossip the stall.
    let seems_well = async || {
        let status = get_json(&west, "/api/v1/status").await;
        status["clusters"][1]["state"] == "fresh" && !status["incidents"].to_string().contains("stalled")
    };
    until(LIMIT, "the other cluster sees trouble", async || !seems_well().await).await;

    for healthy in [&hung_disk, &no_api_server] {
        assert_eq!(get(healthy.addresses().metrics, "/livez").await, (200, "ok\n".to_owned()));
    }
    serves_a_change(&disk_site, &mut client, "127.10.0.3").await;
    drop((catalog_blocks, disk_hangs));
    until(POLL_LIMIT, "the stall ends", async || livez().await.0 == 200).await;
    until(LIMIT, "the other cluster hears that", seems_well).await;
    for running in [stalled, west, hung_disk, no_api_server] {
        timeout(LIMIT, running.run_until(async {})).await.unwrap().unwrap();
    }
    blocked.shutdown_background();
}
