//! Three new voters that start at the same moment form a Raft group and accept a write.
//!
//! `PORTOLAN_TEST_STARTS` sets the number of groups to start. Several run at once, so that threads are descheduled at
//! awkward moments.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, future, stream};
use portolan_federation::disk::MemoryDisk;
use portolan_federation::net::TokioNet;
use portolan_federation::nodes::Nodes;
use portolan_federation::policy::Outcome;
use portolan_federation::tls::Credentials;
use portolan_federation::{Config, PeerPort, certs, start};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::common::{cluster, credentials, drain, port, topology};

const VOTERS: [&str; 3] = ["a", "b", "c"];
/// A group takes about 15 file descriptors, and 1,024 is a common limit.
const AT_ONCE: usize = 24;

/// Starts one group, and waits until all its voters have applied a write.
async fn form(seed: u64, credentials: [Arc<Credentials>; 3]) -> Result<(), String> {
    let listeners = future::join_all(VOTERS.map(|_| port())).await;
    let ports = listeners.iter().map(|listener| listener.local_addr().unwrap().port());
    let topology = watch::Sender::new(Arc::new(topology(&VOTERS.into_iter().zip(ports).collect::<Vec<_>>())));
    let starts = listeners.into_iter().zip(credentials).enumerate().map(|(number, (listener, credentials))| {
        let config = Config {
            cluster: cluster(VOTERS[number]),
            node: "0".parse().unwrap(),
            topology: topology.subscribe(),
            credentials,
            port: PeerPort::Open(listener),
            nodes: Nodes::alone(),
        };
        let rng = StdRng::seed_from_u64(3 * seed + number as u64);
        tokio::spawn(start(config, Arc::new(TokioNet), Arc::new(MemoryDisk::default()), rng))
    });
    let starts: Vec<_> = starts.collect();
    let voters: Vec<_> = future::try_join_all(starts).await.unwrap().into_iter().map(Result::unwrap).collect();
    let mut last = None;
    let written = timeout(Duration::from_secs(30), async {
        // Writes are refused until the group has a leader.
        while !matches!(last, Some(Ok(Outcome::Applied { .. } | Outcome::Unchanged { .. }))) {
            sleep(Duration::from_millis(100)).await;
            last = Some(voters[0].policy().write(drain("r-a", 10)).await);
        }
        for voter in &voters {
            voter.policy().set().wait_for(|set| set.revision > 0).await.unwrap();
        }
    })
    .await;
    let statuses: Vec<_> = voters.iter().map(|voter| voter.policy().standing().borrow().clone()).collect();
    future::join_all(voters.iter().map(|voter| voter.policy().stop())).await;
    written.map_err(|_| format!("group {seed}: last write: {last:?}; voters: {statuses:?}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn voters_that_start_together_accept_a_write() {
    let starts = std::env::var("PORTOLAN_TEST_STARTS").map_or(8, |starts| starts.parse().unwrap());
    let folder = tempfile::tempdir().unwrap();
    certs::dev(folder.path(), &topology(&VOTERS.map(|name| (name, 1))), &[], jiff::Timestamp::now()).unwrap();
    let credentials = VOTERS.map(|name| credentials(folder.path(), name));
    let groups = stream::iter(0..starts).map(|seed| form(seed, credentials.clone())).buffer_unordered(AT_ONCE);
    let failures: Vec<_> = groups.filter_map(async |formed| formed.err()).collect().await;
    assert!(failures.is_empty(), "{} of {starts} groups failed:\n{}", failures.len(), failures.join("\n"));
}
