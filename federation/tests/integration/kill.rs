//! `kill -9` at any moment loses no acknowledged write. A child process writes policy to sled, and is killed.

use std::collections::BTreeMap;
use std::env;
use std::io::{self, BufRead, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use portolan_federation::disk::DirDisk;
use portolan_federation::policy::{Config, Courier, Outcome, Seat};
use portolan_topology::names::{ClusterName, NetworkName, RegionName};
use portolan_topology::topology::{Cluster, ControlPlane, DEFAULT_PEER_PORT, Region, Topology};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch;

use crate::common::drain;

/// Set only in the child: the data directory that it writes to.
const DATA_DIR: &str = "PORTOLAN_TEST_KILL_DATA_DIR";

/// The number of acknowledged writes after which each round kills the child.
const ROUNDS: [usize; 4] = [1, 7, 3, 20];

struct NoPeers;

#[async_trait]
impl Courier for NoPeers {
    async fn call(&self, _: &ClusterName, _: Vec<u8>, _: Duration) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::NotConnected.into())
    }
}

fn topology() -> Topology {
    let region = RegionName::new("here").unwrap();
    let cluster = Cluster {
        name: ClusterName::new("one").unwrap(),
        region: region.clone(),
        zones: Vec::new(),
        network: NetworkName::new("default").unwrap(),
        gateways: Vec::new(),
        control_plane: ControlPlane {
            host: "localhost".to_owned(),
            port: DEFAULT_PEER_PORT,
            voter: true,
            config: false,
        },
    };
    let regions = vec![Region { name: region, zones: Vec::new(), clusters: vec![cluster] }];
    Topology { name: "kill".to_owned(), regions, links: Vec::new(), failover: BTreeMap::new(), hash: 1 }
}

async fn open(dir: &Path) -> Seat {
    let disk = DirDisk::open(dir, "one").unwrap();
    let (_keep, topology) = watch::channel(Arc::new(topology()));
    let cluster = ClusterName::new("one").unwrap();
    let config = Config { cluster, topology, heartbeat_floor: Duration::from_millis(50) };
    let mut rng = StdRng::seed_from_u64(1);
    Seat::start(config, &disk, Arc::new(NoPeers), &mut rng).await.unwrap()
}

/// The child process's entry point, not a real test. It does nothing unless [`DATA_DIR`] is set.
#[tokio::test]
async fn child() {
    let Some(dir) = env::var_os(DATA_DIR) else { return };
    let policy = open(Path::new(&dir)).await;
    for percent in (1..=100).cycle() {
        if let Outcome::Applied { revision } = policy.write(drain("here", percent)).await.unwrap() {
            // Bypass the test harness, which captures output until the test ends.
            writeln!(io::stderr(), "acknowledged {revision}").unwrap();
        }
    }
}

#[tokio::test]
async fn kill_9_loses_nothing_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let mut acknowledged: Vec<u64> = Vec::new();
    for writes in ROUNDS {
        let mut child = Command::new(env::current_exe().unwrap())
            .args(["--exact", "kill::child", "--nocapture"])
            .env(DATA_DIR, dir.path())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let mut seen = 0;
        for line in lines {
            let line = line.unwrap();
            if let Some(revision) = line.strip_prefix("acknowledged ") {
                acknowledged.push(revision.parse().unwrap());
                seen += 1;
                if seen == writes {
                    // Keep reading after the kill, because lines already in the pipe are acknowledged writes too.
                    child.kill().unwrap();
                }
            }
        }
        assert!(seen >= writes, "the child ended by itself after {seen} writes");
        assert!(!child.wait().unwrap().success());

        let policy = open(dir.path()).await;
        let mut set = policy.set();
        set.wait_for(|set| set.revision >= *acknowledged.last().unwrap()).await.unwrap();
        let history = policy.history(None);
        for revision in &acknowledged {
            assert!(history.iter().any(|change| change.revision == *revision), "r{revision} is gone");
        }
        policy.stop().await;
    }
}
