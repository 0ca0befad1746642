//! Several replicas of one cluster: one publishes, another takes over, and clients are unaffected.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use portolan_federation::policy::{Outcome, WriteError};
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;

use super::POLICY;
use super::world::{Fleet, host_of};

/// The replicas of cluster `a`. The first is its Raft member.
pub const REPLICAS: [&str; 3] = ["a", "a-1", "a-2"];

/// The epoch of `a` as cluster `b` sees it, once `a` is fresh there and its state is complete.
fn epoch(fleet: &Fleet) -> Option<u64> {
    let known = fleet.remote("b", "a")?;
    (known.complete && known.liveness == Liveness::Fresh).then_some(known.version.0)
}

/// The replica that is the publisher.
pub fn publisher(fleet: &Fleet) -> &'static str {
    let publishers = fleet.publishers();
    assert_eq!(publishers.len(), 1, "{publishers:?}");
    publishers[0]
}

pub fn others(than: &str) -> Vec<&'static str> {
    REPLICAS.into_iter().filter(|node| *node != than).collect()
}

#[test]
fn every_replica_serves_its_clients_what_the_publisher_knows() {
    let fleet = Fleet::settled_with(11, &REPLICAS);
    publisher(&fleet);
    for node in REPLICAS {
        let received = fleet.received_at(node);
        assert_eq!(received.last().unwrap().healthy, fleet.endpoints, "{node}");
    }
}

#[test]
fn a_dead_publisher_is_replaced_and_no_client_of_another_replica_notices() {
    let mut fleet = Fleet::settled_with(12, &REPLICAS);
    let (dead, before) = (publisher(&fleet), epoch(&fleet).unwrap());
    let received: Vec<_> = others(dead).into_iter().map(|node| (node, fleet.received_at(node))).collect();
    let killed = fleet.elapsed();
    fleet.crash(dead);
    fleet.until("b knows a new publisher of a", |fleet| epoch(fleet).is_some_and(|now| now > before));
    let took = fleet.elapsed() - killed;
    assert!(took < Duration::from_secs(15), "{took:?}");
    let next = publisher(&fleet);
    assert_ne!(next, dead);
    fleet.bounce(dead);
    fleet.until("all is whole, with the old one back", Fleet::is_whole);
    fleet.pass(Duration::from_secs(15));
    assert_eq!(publisher(&fleet), next, "the old one follows");
    for (node, received) in received {
        assert_eq!(fleet.received_at(node), received, "{node} sent its client an update");
    }
}

#[test]
fn a_publisher_that_loses_its_lease_and_its_siblings_steps_down_when_it_learns_of_another() {
    let mut fleet = Fleet::settled_with(13, &REPLICAS);
    let (old, before) = (publisher(&fleet), epoch(&fleet).unwrap());
    let rest = others(old);
    let hosts: Vec<_> = rest.iter().map(|node| host_of(node)).collect();
    let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
    fleet.lease.cut.lock().insert(old);
    fleet.partition(&host_of(old), &hosts);
    fleet.until("another publishes", |fleet| fleet.publishers().iter().any(|node| *node != old));
    // The old and new publishers are connected only through the other clusters, whose gossiped state is sufficient.
    fleet.until("the old one has stepped down", |fleet| !fleet.publishers().contains(&old));
    fleet.until("b believes the new one", |fleet| epoch(fleet).is_some_and(|now| now > before));
    let now = epoch(&fleet).unwrap();
    fleet.repair(&host_of(old), &hosts);
    fleet.lease.cut.lock().clear();
    fleet.until("all is whole again", Fleet::is_whole);
    fleet.pass(Duration::from_secs(15));
    assert_ne!(publisher(&fleet), old);
    assert_eq!(epoch(&fleet), Some(now), "nobody had to go higher");
}

#[test]
fn policy_is_written_and_read_at_any_replica() {
    let mut fleet = Fleet::settled_with(14, &REPLICAS);
    let revision = fleet.write("a-2", POLICY);
    assert_eq!(fleet.revision("a-2"), Some(revision), "whoever was asked has it");
    fleet.until("every node has it", |fleet| REPLICAS.iter().all(|node| fleet.revision(node) == Some(revision)));
    assert_eq!(fleet.policy("a-1"), fleet.policy("a"));
}

#[test]
fn nacking_clients_of_all_replicas_are_counted_together() {
    let mut fleet = Fleet::settled_with(18, &REPLICAS);
    assert_eq!(fleet.remote("b", "a").unwrap().nacked, Some(0));
    fleet.nacks.store(true, Ordering::Relaxed);
    fleet.write("a-2", POLICY);
    fleet.until("b knows of the clients of all three", |fleet| fleet.remote("b", "a").unwrap().nacked == Some(3));
    fleet.until("each node knows, too", |fleet| REPLICAS.iter().all(|node| fleet.nacked(node) == Some(3)));
    let follower = *others(publisher(&fleet)).iter().find(|node| **node != "a").unwrap();
    fleet.crash(follower);
    fleet.until("those of a dead node are not counted", |fleet| fleet.remote("b", "a").unwrap().nacked == Some(2));
    fleet.nacks.store(false, Ordering::Relaxed);
    fleet.write("a", &POLICY.replace("weight: 20", "weight: 30"));
    fleet.until("they take what comes next", |fleet| fleet.remote("b", "a").unwrap().nacked == Some(0));
}

#[test]
fn without_the_raft_members_replica_policy_is_readable_and_a_write_fails_with_the_reason() {
    let mut fleet = Fleet::settled_with(15, &REPLICAS);
    let revision = fleet.write("a-1", POLICY);
    fleet.until("a-2 has it", |fleet| fleet.revision("a-2") == Some(revision));
    fleet.crash("a");
    fleet.until("a-2 knows", |fleet| fleet.raft_status("a-2").unwrap().leader.is_none());
    assert_eq!(fleet.revision("a-2"), Some(revision));
    let refused = fleet.try_write("a-2", &POLICY.replace("weight: 20", "weight: 30")).unwrap_err();
    assert!(matches!(&refused, WriteError::SeatAway { node, .. } if node.as_str() == "a"), "{refused}");
    fleet.bounce("a");
    fleet.until("all is whole again", Fleet::is_whole);
    let written = fleet.try_write("a-2", &POLICY.replace("weight: 20", "weight: 30")).unwrap();
    assert!(matches!(written, Outcome::Applied { revision: now } if now > revision), "{written:?}");
}

#[test]
fn a_replica_cut_off_from_all_others_serves_on_and_catches_up() {
    let mut fleet = Fleet::settled_with(16, &REPLICAS);
    let old = publisher(&fleet);
    let absent = *others(old).iter().find(|node| **node != "a").unwrap();
    let received = fleet.received_at(absent);
    let hosts: Vec<_> = others(absent).into_iter().chain(["b", "c"]).map(host_of).collect();
    let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
    fleet.partition(&host_of(absent), &hosts);
    // Write at the Raft member, because other clusters might reach it through the partitioned replica.
    let revision = fleet.write("a", POLICY);
    fleet.pass(Duration::from_secs(30));
    assert_eq!(fleet.received_at(absent), received, "nothing changed for its client");
    assert_ne!(fleet.revision(absent), Some(revision));
    fleet.repair(&host_of(absent), &hosts);
    fleet.until("it has what it missed", |fleet| fleet.revision(absent) == Some(revision));
}

#[test]
fn a_replica_that_comes_back_without_clients_has_the_newest_lists_for_the_next_one() {
    let mut fleet = Fleet::settled_with(21, &REPLICAS);
    let absent = *others(publisher(&fleet)).iter().find(|node| **node != "a").unwrap();
    fleet.pass(Duration::from_secs(5));
    fleet.crash(absent);
    let before = fleet.endpoints["eu"].clone();
    let after = [*before.last().unwrap()].into();
    fleet.replace_endpoints("b", &after);
    fleet.crash("b");
    fleet.bounce("b");
    fleet.until("the others have b's new list", |fleet| fleet.held("a", "b") == after);
    fleet.bounce(absent);
    fleet.until("it has it, too", |fleet| fleet.held(absent, "b") == after);
}

#[test]
fn a_replica_that_starts_alone_serves_the_copy_on_its_disk() {
    let mut fleet = Fleet::settled_with(17, &REPLICAS);
    let revision = fleet.write("a-1", POLICY);
    fleet.until("a-2 has it", |fleet| fleet.revision("a-2") == Some(revision));
    fleet.pass(Duration::from_secs(5));
    REPLICAS.into_iter().for_each(|node| fleet.crash(node));
    fleet.partition(&host_of("a-2"), &["plane-b", "plane-c"]);
    fleet.bounce("a-2");
    fleet.until("a-2 is up", |fleet| fleet.remote("a-2", "b").is_some());
    assert_eq!(fleet.revision("a-2"), Some(revision), "its policy");
    assert_eq!(fleet.lists("a-2"), Some(2), "the endpoint lists of b and c");
    let b = fleet.remote("a-2", "b").unwrap();
    assert!(b.heard.is_none() && !b.services.is_empty(), "{b:?}");
}

#[test]
fn a_cluster_grows_from_one_replica_and_its_clients_notice_nothing() {
    let mut fleet = Fleet::new(19, &REPLICAS);
    fleet.list("a", &["a"]);
    others("a").into_iter().for_each(|node| fleet.crash(node));
    let served = |fleet: &Fleet, node: &str| {
        fleet.received_at(node).last().is_some_and(|received| received.healthy == fleet.endpoints)
    };
    fleet.until("b knows the only node, and its client has everything", |fleet| {
        epoch(fleet).is_some() && served(fleet, "a")
    });
    let (before, seen) = (epoch(&fleet), fleet.received_count());
    // As in a StatefulSet scale-up, the new replicas start first and list all replicas. The old one lists only itself.
    others("a").into_iter().for_each(|node| fleet.bounce(node));
    fleet.until("the clients of the new ones have everything", |fleet| {
        others("a").into_iter().all(|node| served(fleet, node))
    });
    fleet.pass(Duration::from_secs(30));
    assert_eq!((publisher(&fleet), epoch(&fleet)), ("a", before), "nobody else spoke for the cluster");
    assert_eq!(fleet.received_count(), seen, "the old one's client");
    let received: Vec<_> = others("a").into_iter().map(|node| (node, fleet.received_at(node))).collect();
    fleet.list("a", &REPLICAS);
    fleet.crash("a");
    fleet.until("another publishes", |fleet| epoch(fleet) > before);
    fleet.bounce("a");
    fleet.until("all is whole, with three nodes", Fleet::is_whole);
    fleet.pass(Duration::from_secs(15));
    assert_ne!(publisher(&fleet), "a");
    for (node, received) in received {
        assert_eq!(fleet.received_at(node), received, "{node} sent its client an update");
    }
}

#[test]
fn a_replica_that_does_not_know_the_new_ones_follows_the_publisher() {
    let mut fleet = Fleet::new(22, &REPLICAS);
    fleet.list("a", &["a"]);
    others("a").into_iter().for_each(|node| fleet.crash(node));
    fleet.until("b knows the only node", |fleet| epoch(fleet).is_some());
    others("a").into_iter().for_each(|node| fleet.bounce(node));
    let before = fleet.endpoints["eu"].clone();
    fleet.until("every node has b's list", |fleet| REPLICAS.iter().all(|node| fleet.held(node, "b") == before));
    fleet.lease.cut.lock().insert("a");
    fleet.until("a new one publishes alone", |fleet| matches!(fleet.publishers()[..], [node] if node != "a"));
    let after = [*before.last().unwrap()].into();
    fleet.replace_endpoints("b", &after);
    fleet.crash("b");
    fleet.bounce("b");
    fleet.until("the old one has b's new list", |fleet| fleet.held("a", "b") == after);
}

#[test]
fn the_only_replica_publishes_while_its_lease_cannot_be_reached() {
    let mut fleet = Fleet::new(20, &REPLICAS);
    fleet.list("a", &["a"]);
    others("a").into_iter().for_each(|node| fleet.crash(node));
    fleet.lease.cut.lock().insert("a");
    fleet.until("b knows it", |fleet| epoch(fleet).is_some());
    let before = epoch(&fleet);
    fleet.crash("a");
    fleet.bounce("a");
    fleet.until("b knows its next life", |fleet| epoch(fleet) > before);
    fleet.pass(Duration::from_secs(30));
    assert_eq!(publisher(&fleet), "a");
}

#[test]
fn a_replica_whose_topology_file_comes_late_learns_all_of_a_new_cluster() {
    let mut fleet = Fleet::new(23, &REPLICAS);
    fleet.lease.cut.lock().extend(["a-1", "a-2"]);
    let mut old = Topology::clone(&fleet.topology);
    old.regions.retain(|region| region.name.as_str() != "ap");
    old.failover.clear();
    fleet.reload("a-1", Arc::new(old));
    let knows = |fleet: &Fleet, node: &str, other: &str| fleet.remote(node, other).is_some_and(|known| known.complete);
    fleet.until("both know b, and the publisher c", |fleet| {
        knows(fleet, "a", "b") && knows(fleet, "a-1", "b") && knows(fleet, "a", "c")
    });
    // Wait until all of c's state has been gossiped.
    fleet.pass(Duration::from_secs(5));
    assert!(fleet.remote("a-1", "c").is_none());
    fleet.reload("a-1", fleet.topology.clone());
    fleet.until("a-1 knows c, too", |fleet| knows(fleet, "a-1", "c"));
}

#[test]
fn a_replaced_replica_is_ready_once_it_has_the_publishers_endpoints() {
    let mut fleet = Fleet::settled_with(19, &REPLICAS);
    let publisher = publisher(&fleet);
    let replica = *others(publisher).last().unwrap();
    // The simulation shows a replica's state only once it is ready.
    let is_ready = |fleet: &Fleet| fleet.raft_status(replica).is_some();
    fleet.pass(Duration::from_secs(2));
    let stored = fleet.held(replica, "b");
    fleet.crash(replica);
    let current = stored.iter().copied().skip(1).collect();
    fleet.replace_endpoints("b", &current);
    fleet.restart("b");
    fleet.until("the publisher has the new endpoints", |fleet| fleet.held(publisher, "b") == current);

    let (own, other) = (host_of(replica), host_of(publisher));
    fleet.partition(&own, &[&other]);
    fleet.bounce(replica);
    fleet.pass(Duration::from_secs(10));
    assert!(!is_ready(&fleet), "it is ready with {stored:?}");
    fleet.repair(&own, &[&other]);
    fleet.until("it is ready", is_ready);
    assert_eq!(fleet.held(replica, "b"), current);

    fleet.partition(&own, &[&other]);
    fleet.restart(replica);
    fleet.until("without a publisher it is ready in the end, with what it stored", is_ready);
    assert!(!fleet.held(replica, "b").is_empty());
}
