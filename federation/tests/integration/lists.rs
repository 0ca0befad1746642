//! Endpoint lists between clusters, and the failure detection that depends on them.

use std::collections::BTreeSet;
use std::sync::Arc;

use portolan_federation::disk::{DirDisk, Disk, MemoryDisk};
use portolan_federation::model::{Local, Remote};
use portolan_topology::names::{ClusterName, ServicePort};
use portolan_topology::service::Health;
use portolan_topology::view::Liveness;
use tokio::sync::watch;

use crate::common::{Ground, Member, checkout, checkout_at, cluster, local, port, ready_of, reserve_port, service};

const LIST: &str = "lists/a/checkout.shop-8080";

fn key(name: &str) -> (ClusterName, ServicePort) {
    (cluster(name), checkout())
}

/// The hosts of `checkout` in cluster `a`, as (those that are ready, all others).
fn hosts(remote: &Remote) -> (usize, usize) {
    let Some(list) = remote.lists.get(&key("a")) else { return (0, 0) };
    let all = || list.endpoints.values().flatten();
    let ready = all().filter(|endpoint| endpoint.health == Health::Ready).count();
    (ready, all().count() - ready)
}

fn want(member: &Member) {
    member.want.send_replace(BTreeSet::from([checkout()]));
}

#[tokio::test]
async fn a_list_comes_when_it_is_wanted_and_follows() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let mut b = ground.start("b").await;
    let published = local(&[("checkout", 5, 4), ("cart", 1, 1)]);
    a.local.send_replace(published.clone());
    let remote = b.until("a's state", |remote| remote.clusters[&cluster("a")].complete).await;
    assert!(remote.lists.is_empty(), "nothing is wanted yet");
    want(&b);
    let remote = b.until("the list", |remote| hosts(remote) == (4, 1)).await;
    assert_eq!(remote.lists.len(), 1, "what is not wanted does not come");
    let list = &remote.lists[&key("a")];
    assert!(list.synced);
    let service = &published.services.services[&service("checkout")];
    assert_eq!(list.endpoints, service.endpoints[&8080]);
    a.local.send_replace(local(&[("checkout", 4, 4)]));
    b.until("one removed", |remote| hosts(remote) == (4, 0)).await;
}

#[tokio::test]
async fn what_vanishes_in_bulk_stays_as_a_last_resort() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let mut b = ground.start("b").await;
    want(&b);
    a.local.send_replace(local(&[("checkout", 4, 4)]));
    b.until("the list", |remote| hosts(remote) == (4, 0)).await;
    a.local.send_replace(local(&[]));
    b.until("all of it as a last resort", |remote| hosts(remote) == (0, 4)).await;
}

#[tokio::test]
async fn the_list_of_a_port_that_a_service_no_longer_has_is_removed() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let mut b = ground.start("b").await;
    want(&b);
    let mut published = local(&[("checkout", 4, 4)]);
    a.local.send_replace(published.clone());
    b.until("the list", |remote| hosts(remote) == (4, 0)).await;
    let services = &mut Arc::make_mut(&mut Arc::make_mut(&mut published).services).services;
    let checkout = Arc::make_mut(services.get_mut(&service("checkout")).unwrap());
    checkout.ports[0].number = 9090;
    checkout.endpoints = [(9090, checkout.endpoints[&8080].clone())].into();
    a.local.send_replace(published);
    b.until("no ready endpoint at the old port", |remote| hosts(remote) == (0, 4)).await;
}

#[tokio::test]
async fn an_unsynced_source_takes_nothing_from_the_others() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let mut b = ground.start("b").await;
    want(&b);
    a.local.send_replace(local(&[("checkout", 4, 4)]));
    let before = b.until("the list", |remote| hosts(remote) == (4, 0)).await;
    // Restart the control plane with a source that has not synced yet.
    drop(a);
    let a = ground.start("a").await;
    a.local.send_replace(Arc::new(Local { topology_hash: 8, ..Local::default() }));
    let remote = b.until("a heard again", |remote| remote.clusters[&cluster("a")].topology_hash == Some(8)).await;
    assert_eq!(hosts(&remote), (4, 0));
    assert_eq!(remote.clusters[&cluster("a")].services, before.clusters[&cluster("a")].services);
    a.local.send_replace(local(&[("checkout", 3, 3)]));
    b.until("the new replica's list", |remote| hosts(remote) == (3, 0)).await;
}

#[tokio::test]
async fn a_restart_during_a_partition_serves_the_lists_at_once() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let mut b = ground.start("b").await;
    want(&b);
    a.local.send_replace(local(&[("checkout", 4, 4)]));
    b.until("the list", |remote| hosts(remote) == (4, 0)).await;
    ground.saved("b", LIST).await;
    ground.saved("b", "facts/a").await;
    drop((a, b));
    let b = ground.start("b").await;
    let remote = b.remote.borrow().clone();
    assert_eq!(hosts(&remote), (4, 0));
    assert!(remote.clusters[&cluster("a")].services.contains_key(&service("checkout")));
}

/// Leaves both clusters stopped. `b` has stored five endpoints of `a`, from a later epoch than an empty disk starts with.
async fn stored_after_restarts() -> Ground {
    let mut ground = Ground::new(&["a", "b"]).await;
    // An epoch record of format 1 with epoch 1000.
    ground.disks[&cluster("a")].write("epoch", &[8, 1, 16, 0xe8, 7]).unwrap();
    let (a, mut b) = (ground.start("a").await, ground.start("b").await);
    want(&b);
    a.local.send_replace(local(&[("checkout", 5, 5)]));
    b.until("the list", |remote| hosts(remote) == (5, 0) && remote.lists[&key("a")].version.0 > 1000).await;
    ground.saved("b", LIST).await;
    ground.saved("b", "facts/a").await;
    ground
}

#[tokio::test]
async fn a_cluster_that_is_removed_and_rebuilt_replaces_its_stored_lists() {
    let mut ground = stored_after_restarts().await;
    let both = ground.topology.borrow().clone();
    ground.topology.send_modify(|topology| drop(Arc::make_mut(topology).regions.remove(0)));
    let mut b = ground.start("b").await;
    let disk = ground.disks[&cluster("b")].clone();
    let old_state = disk.read("facts/a").unwrap();
    ground.topology.send_replace(both);
    let a = ground.start_on("a", Arc::new(MemoryDisk::default())).await;
    a.local.send_replace(local(&[("checkout", 2, 2)]));
    b.until("the new state", |remote| remote.clusters.contains_key(&cluster("a")) && ready_of(remote, "a") == Some(2))
        .await;
    while disk.read("facts/a").unwrap() == old_state {
        tokio::task::yield_now().await;
    }
    drop(b);
    let mut b = ground.start("b").await;
    want(&b);
    b.until("the new list", |remote| hosts(remote).0 == 2).await;
}

#[tokio::test]
async fn a_rebuilt_cluster_replaces_stored_lists_that_outlived_its_gossiped_state() {
    let mut ground = stored_after_restarts().await;
    ground.disks[&cluster("b")].remove("facts/a").unwrap();
    let (a, mut b) = (ground.start_on("a", Arc::new(MemoryDisk::default())).await, ground.start("b").await);
    a.local.send_replace(local(&[("checkout", 2, 2)]));
    want(&b);
    b.until("the new list", |remote| hosts(remote).0 == 2).await;
}

#[tokio::test]
async fn a_stored_list_with_a_flipped_bit_is_not_served_and_is_fetched_again() {
    let mut ground = stored_after_restarts().await;
    let folder = tempfile::tempdir().unwrap();
    let disk = Arc::new(DirDisk::open(folder.path(), "b/0").unwrap());
    disk.write(LIST, &ground.disks[&cluster("b")].read(LIST).unwrap().unwrap()).unwrap();
    let path = folder.path().join("records").join(LIST);
    let mut bytes = std::fs::read(&path).unwrap();
    let address = bytes.windows(8).position(|window| window == b"10.0.0.3").unwrap();
    bytes[address + 3] ^= 1;
    std::fs::write(path, bytes).unwrap();

    let mut b = ground.start_on("b", disk).await;
    assert_eq!(hosts(&b.remote.borrow()), (0, 0));
    let a = ground.start("a").await;
    a.local.send_replace(local(&[("checkout", 5, 5)]));
    want(&b);
    b.until("the list", |remote| hosts(remote) == (5, 0)).await;
}

#[tokio::test]
async fn a_lost_epoch_is_recovered_from_a_peer() {
    for damaged in [&b""[..], b"\xff"] {
        let mut ground = stored_after_restarts().await;
        let disk = MemoryDisk::default();
        disk.write("epoch", damaged).unwrap();
        let (a, mut b) = (ground.start_on("a", Arc::new(disk)).await, ground.start("b").await);
        a.local.send_replace(local(&[("checkout", 2, 2)]));
        want(&b);
        b.until("the new list", |remote| hosts(remote).0 == 2).await;
    }
}

#[tokio::test]
async fn a_silent_cluster_whose_endpoints_refuse_has_failed() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let mut b = ground.start("b").await;
    want(&b);
    let reserved = reserve_port();
    let closed = reserved.local_addr().unwrap();
    a.local.send_replace(checkout_at(&[closed]));
    b.until("the list", |remote| hosts(remote) == (1, 0)).await;
    drop(a);
    let remote = b.until("a failed", |remote| remote.clusters[&cluster("a")].liveness == Liveness::Failed).await;
    assert_eq!(hosts(&remote), (1, 0), "failed is not forgotten");
    let a = ground.start("a").await;
    a.local.send_replace(checkout_at(&[closed]));
    b.until("a back", |remote| remote.clusters[&cluster("a")].liveness == Liveness::Fresh).await;
}

#[tokio::test]
async fn a_silent_cluster_that_accepts_connections_and_leaves_calls_open_has_failed() {
    let mut ground = Ground::new(&["a", "b"]).await;
    let a = ground.start("a").await;
    let mut b = ground.start("b").await;
    want(&b);
    // The kernel accepts connections, but no server handles them.
    let open = port().await;
    a.local.send_replace(checkout_at(&[open.local_addr().unwrap()]));
    b.until("the list", |remote| hosts(remote) == (1, 0)).await;
    let (hanging, reports) = watch::channel(BTreeSet::new());
    b.federation.heed(reports);
    drop(a);
    b.until("a suspected", |remote| remote.clusters[&cluster("a")].liveness == Liveness::Suspect).await;
    hanging.send_replace(BTreeSet::from([cluster("a")]));
    b.until("a failed", |remote| remote.clusters[&cluster("a")].liveness == Liveness::Failed).await;
}
