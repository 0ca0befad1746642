//! Local faults: a task that panics, a disk that hangs, and a disk that is full.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use portolan_federation::disk::{Disk, MemoryDisk};
use portolan_federation::fleet::POLICY_RESTORE;
use portolan_federation::net::{BoxStream, Listener, Net, TokioNet};
use portolan_federation::nodes::{Election, Nodes};
use portolan_federation::{Config, Federation, PeerPort, start};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::common::{FaultyDisk, Ground, LIMIT, Member, checkout, cluster, full, local, port, ready_of, until};

/// Starts replica `node` of cluster `a`.
async fn replica(
    ground: &Ground,
    node: &str,
    nodes: Nodes,
    port: Box<dyn Listener>,
    net: impl Net,
    disk: impl Disk,
) -> Federation {
    let config = Config { node: node.parse().unwrap(), nodes, ..ground.config("a", PeerPort::Open(port)) };
    start(config, Arc::new(net), Arc::new(disk), StdRng::seed_from_u64(1)).await.unwrap()
}

/// Replicas `0` and `1`, whose peer ports are at `addresses`.
fn pair(addresses: [String; 2], election: Election) -> Nodes {
    let all = ["0", "1"].map(|name| name.parse().unwrap()).into_iter().zip(addresses).collect();
    Nodes { all, election: watch::channel(election).1 }
}

/// As a network, panics when an address with this prefix is dialed. As a listener, always panics.
struct Buggy(&'static str);

#[async_trait]
impl Net for Buggy {
    async fn dial(&self, address: &str) -> io::Result<BoxStream> {
        assert!(!address.starts_with(self.0), "a bug");
        Err(io::ErrorKind::ConnectionRefused.into())
    }

    async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn resolve(&self, _: &str) -> io::Result<Vec<SocketAddr>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[async_trait]
impl Listener for Buggy {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 0).into())
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, SocketAddr)> {
        panic!("a bug")
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_task_is_named_and_unreachable_peers_fail_nothing() {
    let ground = Ground::new(&["a", "b"]).await;
    // The coordinator probes a silent cluster in another network at its gateways.
    ground.topology.send_modify(|topology| {
        let b = &mut Arc::make_mut(topology).regions[1].clusters[0];
        (b.network, b.gateways) = ("other".parse().unwrap(), vec!["gateway:1".to_owned()]);
    });
    let failure = async |port, panics_at| {
        let nodes = pair(["own:1", "replica:1"].map(str::to_owned), Election::Us { until: None });
        let a = replica(&ground, "0", nodes, port, Buggy(panics_at), MemoryDisk::default()).await;
        timeout(Duration::from_secs(120), a.failed())
            .await
            .map(|failure| failure.to_string())
            .map_err(|_| a.stalled_for())
    };
    for (port, panics_at, expected) in [
        (port().await, "gateway", "task `federation coordinator` panicked: a bug"),
        (port().await, "127.0.0.1", "task `connection to cluster b` panicked: a bug"),
        (port().await, "replica", "task `replica follower` panicked: a bug"),
        (Box::new(Buggy("")), "nothing", "task `peer server` exited unexpectedly"),
    ] {
        assert_eq!(failure(port, panics_at).await.as_deref(), Ok(expected));
    }
    assert!(failure(port().await, "nothing").await.unwrap_err() <= Duration::from_millis(250));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_coordinator_is_stalled_until_it_continues() {
    let mut ground = Ground::new(&["a"]).await;
    let a = ground.start("a").await;
    {
        // The coordinator cannot replace a snapshot that is borrowed.
        let fleet = a.federation.fleet();
        let _borrowed = fleet.borrow();
        ground.topology.send_modify(|_| {});
        let start = tokio::time::Instant::now();
        while a.federation.stalled_for() < Duration::from_secs(1) {
            assert!(start.elapsed() < LIMIT, "the stall does not show");
            std::thread::park_timeout(Duration::from_millis(10));
        }
    }
    until(LIMIT, "the stall ends", || a.federation.stalled_for() < Duration::from_secs(1)).await;
}

#[tokio::test]
async fn a_hung_disk_does_not_stop_the_coordinator() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let (release, released) = std::sync::mpsc::channel::<()>();
    let (stored, released) = (MemoryDisk::default(), Mutex::new(released));
    let hung = FaultyDisk(stored.clone(), move || {
        let _ = released.lock().recv();
        Ok(())
    });
    let (mut a, mut b) = (ground.start_on("a", Arc::new(hung)).await, ground.start("b").await);
    a.local.send_replace(local(&[("checkout", 1, 1)]));
    b.local.send_replace(local(&[("checkout", 2, 2)]));
    sees(&mut a, "b", 2).await;
    sees(&mut b, "a", 1).await;
    drop(release);
    until(LIMIT, "the writes complete", || {
        ["epoch", "facts/b"].iter().all(|record| stored.read(record).unwrap().is_some())
    })
    .await;
}

/// Waits until `member` has the gossiped state and the endpoint list of `of`, with this many ready endpoints.
async fn sees(member: &mut Member, of: &str, ready: u8) {
    member.want.send_replace([checkout()].into());
    let list = (cluster(of), checkout());
    member
        .until(&format!("{ready} endpoints of {of}"), |remote| {
            let listed = remote.lists.get(&list).map(|list| list.endpoints.values().map(|zone| zone.len()).sum());
            ready_of(remote, of) == Some(ready) && listed == Some(usize::from(ready))
        })
        .await;
}

#[tokio::test]
async fn replicas_restarted_on_full_disks_serve_what_they_stored_then_publish_and_follow() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let (mut a, b) = (ground.start("a").await, ground.start("b").await);
    b.local.send_replace(local(&[("checkout", 1, 1)]));
    sees(&mut a, "b", 1).await;
    let stored = ground.disks[&cluster("a")].clone();
    until(LIMIT, "a stores b's state", || {
        ["facts/", "lists/"].iter().all(|kind| !stored.list(kind).unwrap().is_empty())
    })
    .await;
    drop((a, b));

    let ports = [port().await, port().await];
    let addresses = ports.each_ref().map(|port| port.local_addr().unwrap());
    ground.topology.send_modify(|topology| {
        Arc::make_mut(topology).regions[0].clusters[0].control_plane.port = addresses[0].port();
    });
    let mut replicas = Vec::new();
    let roles = [("0", Election::Us { until: None }), ("1", Election::Another(None))];
    for ((node, election), port) in roles.into_iter().zip(ports) {
        let nodes = pair(addresses.map(|address| address.to_string()), election);
        let replica = Member::new(replica(&ground, node, nodes, port, TokioNet, full(&stored)).await);
        assert_eq!(ready_of(&replica.remote.borrow(), "b"), Some(1));
        assert!(replica.remote.borrow().lists.contains_key(&(cluster("b"), checkout())));
        replica.local.send_replace(local(&[("checkout", 3, 3)]));
        replicas.push(replica);
    }
    let mut b = ground.start("b").await;
    b.local.send_replace(local(&[("checkout", 2, 2)]));
    sees(&mut b, "a", 3).await;
    for replica in &mut replicas {
        sees(replica, "b", 2).await;
        let caught_up = timeout(Duration::from_secs(60), replica.federation.caught_up());
        caught_up.await.expect("the replica never becomes ready");
    }
    for member in replicas.iter().chain([&b]) {
        let fleet = member.federation.fleet();
        until(LIMIT, "every replica knows every build", || fleet.borrow().lacking(POLICY_RESTORE).is_empty()).await;
    }
}
