//! Whole federations, two or three in one process.

use std::sync::Arc;

use portolan_federation::disk::{Disk, MemoryDisk};
use portolan_federation::identity::SpiffeId;
use portolan_federation::model::Local;
use portolan_federation::net::{Net, TokioNet};
use portolan_federation::tls::{KEEPALIVE, dial};
use portolan_federation::{Config, PeerPort, start};
use portolan_topology::service::Port;
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::common::{
    Ground, LIMIT, cluster, credentials, full, local, port, ready_of, reserve_port, service, until, zone,
};

#[tokio::test]
async fn two_control_planes_receive_each_others_gossip() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let mut a = ground.start("a").await;
    let mut b = ground.start("b").await;
    a.until("a hears b", |remote| remote.clusters[&cluster("b")].heard.is_some()).await;
    b.until("b hears a", |remote| remote.clusters[&cluster("a")].heard.is_some()).await;
}

#[tokio::test]
async fn gossiped_state_and_removals_reach_the_others() {
    let mut ground = Ground::new(&["a", "b", "c"]).await;
    let a = ground.start("a").await;
    let mut others = [ground.start("b").await, ground.start("c").await];
    a.local.send_replace(local(&[("checkout", 3, 2), ("cart", 1, 1)]));
    for other in &mut others {
        let remote = other.until("all of a's state", |remote| remote.clusters[&cluster("a")].complete).await;
        let a = &remote.clusters[&cluster("a")];
        assert_eq!(a.liveness, Liveness::Fresh);
        assert_eq!(a.topology_hash, Some(7));
        assert_eq!(a.services.len(), 2);
        let checkout = &a.services[&service("checkout")];
        assert_eq!(checkout.ports, [Port { number: 8080, name: Some("grpc".into()) }]);
        let counts = checkout.zones[&Some(zone("z-a"))].endpoints;
        assert_eq!((counts.total, counts.ready, counts.ready_weight), (3, 2, 2));
    }
    a.local.send_replace(local(&[("checkout", 3, 3)]));
    for other in &mut others {
        other
            .until("the change and the removal", |remote| {
                let services = &remote.clusters[&cluster("a")].services;
                !services.contains_key(&service("cart"))
                    && services[&service("checkout")].zones[&Some(zone("z-a"))].endpoints.ready == 3
            })
            .await;
    }
}

#[tokio::test]
async fn a_restart_serves_the_stored_state_before_any_gossip_arrives() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let mut b = ground.start("b").await;
    a.local.send_replace(local(&[("checkout", 2, 2)]));
    b.until("a's state", |remote| remote.clusters[&cluster("a")].complete).await;
    ground.saved("b", "facts/a").await;
    drop(a);
    drop(b);
    let b = ground.start("b").await;
    let remote = b.remote.borrow().clone();
    let a = &remote.clusters[&cluster("a")];
    assert_eq!(a.heard, None);
    assert_eq!(a.liveness, Liveness::Suspect);
    assert!(a.services.contains_key(&service("checkout")));
}

#[tokio::test]
async fn a_restarted_publisher_goes_on_with_a_higher_epoch() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let mut b = ground.start("b").await;
    a.local.send_replace(local(&[("checkout", 2, 2), ("cart", 1, 1)]));
    let before = b.until("a's state", |remote| remote.clusters[&cluster("a")].complete).await;
    drop(a);
    let a = ground.start("a").await;
    a.local.send_replace(local(&[("checkout", 1, 1)]));
    let epoch = before.clusters[&cluster("a")].version.0;
    let after = b
        .until("the new epoch, whole", |remote| {
            let a = &remote.clusters[&cluster("a")];
            a.complete && a.version.0 > epoch && !a.services.contains_key(&service("cart"))
        })
        .await;
    assert_eq!(after.clusters[&cluster("a")].services.len(), 1);
}

#[tokio::test]
async fn a_publisher_with_a_wiped_disk_is_not_taken_for_an_old_one() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let mut b = ground.start("b").await;
    // Restart several times, so that a wiped disk starts at a lower epoch.
    for ready in 1..=3 {
        let a = ground.start("a").await;
        a.local.send_replace(local(&[("checkout", 3, ready)]));
        b.until("a's state", |remote| ready_of(remote, "a") == Some(ready)).await;
    }
    ground.disks.insert(cluster("a"), MemoryDisk::default());
    let a = ground.start("a").await;
    a.local.send_replace(local(&[("checkout", 9, 9)]));
    let remote = b.until("the wiped replica's state", |remote| ready_of(remote, "a") == Some(9)).await;
    assert!(remote.clusters[&cluster("a")].version.0 > 3, "{:?}", remote.clusters[&cluster("a")].version);
}

#[tokio::test]
async fn a_publisher_with_a_full_disk_publishes_across_restarts() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let mut b = ground.start("b").await;
    let disk = Arc::new(full(&MemoryDisk::default()));
    for ready in 1..=3 {
        let a = ground.start_on("a", disk.clone()).await;
        a.local.send_replace(local(&[("checkout", 3, ready)]));
        b.until("a's update", |remote| ready_of(remote, "a") == Some(ready)).await;
    }
    assert_eq!(disk.read("epoch").unwrap(), None);
}

#[tokio::test]
async fn a_cluster_that_reaches_us_and_does_not_answer_is_known_for_that() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let right = ground.topology.borrow().clone();
    let mut wrong = Topology::clone(&right);
    let reserved = reserve_port();
    let closed = reserved.local_addr().unwrap();
    wrong.regions[1].clusters[0].control_plane.port = closed.port();
    ground.topology.send_replace(Arc::new(wrong));
    let mut a = ground.start("a").await;
    let _b = ground.start("b").await;
    a.until("b is heard", |remote| remote.clusters[&cluster("b")].liveness == Liveness::Fresh).await;
    until(LIMIT, "b is unreachable", || a.federation.unreachable().contains_key(&cluster("b"))).await;
    let unreachable = &a.federation.unreachable()[&cluster("b")];
    assert_eq!(unreachable.address, closed.to_string());
    assert!(!unreachable.why.is_empty());
    ground.topology.send_replace(right);
    until(LIMIT, "b is reachable", || a.federation.unreachable().is_empty()).await;
}

#[tokio::test]
async fn a_cluster_that_answers_at_last_is_not_called_in_vain_any_more() {
    let mut ground = Ground::new(&["a", "b"]).await;
    // Starting and dropping b closes its port.
    drop(ground.start("b").await);
    let a = ground.start("a").await;
    until(LIMIT, "b is unreachable", || a.federation.unreachable().contains_key(&cluster("b"))).await;
    let _b = ground.start("b").await;
    until(LIMIT, "b is reachable", || a.federation.unreachable().is_empty()).await;
}

#[tokio::test]
async fn a_silent_peer_is_suspected_and_not_dropped() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let mut b = ground.start("b").await;
    a.local.send_replace(local(&[("checkout", 2, 2)]));
    b.until("a's state", |remote| remote.clusters[&cluster("a")].complete).await;
    drop(a);
    let remote = b.until("a suspected", |remote| remote.clusters[&cluster("a")].liveness == Liveness::Suspect).await;
    assert_eq!(ready_of(&remote, "a"), Some(2));
}

#[tokio::test]
async fn a_cluster_that_reports_its_own_failure_is_failed() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let mut b = ground.start("b").await;
    let failed = Local { failed: true, ..(*local(&[("checkout", 2, 2)])).clone() };
    a.local.send_replace(Arc::new(failed));
    b.until("a failed", |remote| remote.clusters[&cluster("a")].liveness == Liveness::Failed).await;
    a.local.send_replace(local(&[("checkout", 2, 2)]));
    b.until("a back", |remote| remote.clusters[&cluster("a")].liveness == Liveness::Fresh).await;
}

#[tokio::test]
async fn the_others_know_how_many_clients_of_a_cluster_nack() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let mut b = ground.start("b").await;
    for nacked in [0, 2, 0] {
        a.local.send_replace(Arc::new(Local { nacked, ..(*local(&[("checkout", 1, 1)])).clone() }));
        b.until("a's update", |remote| remote.clusters[&cluster("a")].nacked == Some(nacked)).await;
        assert_eq!(a.federation.nacked(), nacked);
    }
}

#[tokio::test]
async fn strangers_are_refused_and_peers_go_on() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let mut plain = TokioNet.dial(&a.federation.peer_addr().to_string()).await.unwrap();
    plain.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    // The server closes the connection with a reset or EOF, possibly after a TLS alert.
    let _ = plain.read_to_end(&mut answer).await;
    assert!(!answer.windows(4).any(|bytes| bytes == b"HTTP"));
    until(LIMIT, "the refusal is counted", || !a.federation.refusals().counts().is_empty()).await;
    let mut b = ground.start("b").await;
    b.until("b hears a", |remote| remote.clusters[&cluster("a")].heard.is_some()).await;
}

#[tokio::test]
async fn a_peer_that_is_gone_without_a_word_keeps_no_connection() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let b = credentials(ground.certificates(), "b");
    let config = b.client(SpiffeId::of_cluster("test", &cluster("a")).unwrap()).unwrap();
    let mut gone = dial(&TokioNet, config, &a.federation.peer_addr().to_string()).await.unwrap();
    // Send the HTTP/2 preface and empty settings, then nothing more, not even a PING ACK.
    gone.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    gone.flush().await.unwrap();
    gone.read_exact(&mut [0]).await.unwrap();
    tokio::time::pause();
    let end = tokio::time::timeout(2 * KEEPALIVE, gone.read_to_end(&mut Vec::new())).await;
    assert!(end.is_ok(), "the port holds on to it");
}

#[tokio::test]
async fn a_federation_that_cannot_be_is_refused_with_the_reason() {
    let ground = Ground::new(&["a", "b"]).await;
    let any = || PeerPort::At(([127, 0, 0, 1], 0).into());
    let config = |name, certificate| Config { cluster: cluster(name), ..ground.config(certificate, any()) };
    let refused = async |config| {
        let disk = Arc::new(MemoryDisk::default());
        start(config, Arc::new(TokioNet), disk, StdRng::seed_from_u64(1)).await.err().unwrap().to_string()
    };
    let error = refused(config("nowhere", "a")).await;
    assert!(error.contains("`nowhere`") && error.contains("a, b"), "{error}");
    let error = refused(config("a", "b")).await;
    assert!(error.contains("cluster/b") && error.contains("cluster/a") && error.contains("b.pem"), "{error}");
    let taken = port().await;
    let port = PeerPort::At(taken.local_addr().unwrap());
    let error = refused(Config { port, ..config("a", "a") }).await;
    assert!(error.contains("--peer-addr") && error.contains("in use"), "{error}");
}
