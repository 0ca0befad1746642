//! Several replicas of one cluster: one publishes, another takes over, and clients are unaffected.

use std::time::Duration;

use portolan_topology::view::Liveness;

use super::POLICY;
use super::script::{Fleet, host_of};

tests![
    every_replica_serves_its_clients_what_the_publisher_knows,
    a_dead_publisher_is_replaced_and_no_client_of_another_replica_notices,
    a_publisher_that_loses_its_lease_and_its_siblings_steps_down_when_it_learns_of_another,
    policy_is_written_and_read_at_any_replica,
    nacking_clients_of_all_replicas_are_counted_together,
    without_the_raft_members_replica_policy_is_readable_and_a_write_fails_with_the_reason,
    a_replica_cut_off_from_all_others_serves_on_and_catches_up,
    a_replica_that_comes_back_without_clients_has_the_newest_lists_for_the_next_one,
    a_replica_that_starts_alone_serves_the_copy_on_its_disk,
    a_cluster_grows_from_one_replica_and_its_clients_notice_nothing,
    a_replica_that_does_not_know_the_new_ones_follows_the_publisher,
    the_only_replica_publishes_while_its_lease_cannot_be_reached,
    a_replica_whose_topology_file_comes_late_learns_all_of_a_new_cluster,
    a_replaced_replica_is_ready_once_it_has_the_publishers_endpoints,
];

/// The replicas of cluster `c0`. The first is its Raft member.
pub const REPLICAS: [&str; 3] = ["c0-0", "c0-1", "c0-2"];

/// The epoch of `c0` as cluster `c1` sees it, once `c0` is fresh there and its state is complete.
fn epoch(fleet: &Fleet) -> Option<u64> {
    let known = fleet.remote("c1", "c0")?;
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

fn every_replica_serves_its_clients_what_the_publisher_knows() {
    let fleet = Fleet::settled_with(11, REPLICAS.len());
    publisher(&fleet);
    for node in REPLICAS {
        let received = fleet.received_at(node);
        assert_eq!(received.last().unwrap().healthy, fleet.endpoints, "{node}");
    }
}

fn a_dead_publisher_is_replaced_and_no_client_of_another_replica_notices() {
    let mut fleet = Fleet::settled_with(12, REPLICAS.len());
    let (dead, before) = (publisher(&fleet), epoch(&fleet).unwrap());
    let received: Vec<_> = others(dead).into_iter().map(|node| (node, fleet.received_at(node))).collect();
    let killed = fleet.elapsed();
    fleet.crash(dead);
    fleet.until("c1 knows a new publisher of c0", |fleet| epoch(fleet).is_some_and(|now| now > before));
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

fn a_publisher_that_loses_its_lease_and_its_siblings_steps_down_when_it_learns_of_another() {
    let mut fleet = Fleet::settled_with(13, REPLICAS.len());
    let (old, before) = (publisher(&fleet), epoch(&fleet).unwrap());
    let rest = others(old);
    let hosts: Vec<_> = rest.iter().map(|node| host_of(node)).collect();
    let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
    fleet.lease.cut.lock().insert(old);
    fleet.partition(&host_of(old), &hosts);
    fleet.until("another publishes", |fleet| fleet.publishers().iter().any(|node| *node != old));
    // The old and new publishers are connected only through the other clusters, whose gossiped state is sufficient.
    fleet.until("the old one has stepped down", |fleet| !fleet.publishers().contains(&old));
    fleet.until("c1 believes the new one", |fleet| epoch(fleet).is_some_and(|now| now > before));
    let now = epoch(&fleet).unwrap();
    fleet.repair(&host_of(old), &hosts);
    fleet.lease.cut.lock().clear();
    fleet.until("all is whole again", Fleet::is_whole);
    fleet.pass(Duration::from_secs(15));
    assert_ne!(publisher(&fleet), old);
    assert_eq!(epoch(&fleet), Some(now), "nobody had to go higher");
}

fn policy_is_written_and_read_at_any_replica() {
    let mut fleet = Fleet::settled_with(14, REPLICAS.len());
    let revision = fleet.write("c0-2", POLICY);
    assert_eq!(fleet.revision("c0-2"), Some(revision), "whoever was asked has it");
    fleet.until("every node has it", |fleet| REPLICAS.iter().all(|node| fleet.revision(node) == Some(revision)));
    assert_eq!(fleet.policy("c0-1"), fleet.policy("c0"));
}

fn nacking_clients_of_all_replicas_are_counted_together() {
    let mut fleet = Fleet::settled_with(18, REPLICAS.len());
    assert_eq!(fleet.remote("c1", "c0").unwrap().nacked, Some(0));
    fleet.set_nacking(true);
    fleet.write("c0-2", POLICY);
    fleet.until("c1 knows of the clients of all three", |fleet| fleet.remote("c1", "c0").unwrap().nacked == Some(3));
    fleet.until("each node knows, too", |fleet| REPLICAS.iter().all(|node| fleet.nacked(node) == Some(3)));
    let follower = *others(publisher(&fleet)).iter().find(|node| **node != "c0-0").unwrap();
    fleet.crash(follower);
    fleet.until("those of a dead node are not counted", |fleet| fleet.remote("c1", "c0").unwrap().nacked == Some(2));
    fleet.set_nacking(false);
    fleet.write("c0", &POLICY.replace("weight: 20", "weight: 30"));
    fleet.until("they take what comes next", |fleet| fleet.remote("c1", "c0").unwrap().nacked == Some(0));
}

fn without_the_raft_members_replica_policy_is_readable_and_a_write_fails_with_the_reason() {
    let mut fleet = Fleet::settled_with(15, REPLICAS.len());
    let revision = fleet.write("c0-1", POLICY);
    fleet.until("c0-2 has it", |fleet| fleet.revision("c0-2") == Some(revision));
    fleet.crash("c0");
    fleet.until("c0-2 knows", |fleet| fleet.raft_status("c0-2").unwrap().leader.is_none());
    assert_eq!(fleet.revision("c0-2"), Some(revision));
    let edited = POLICY.replace("weight: 20", "weight: 30");
    let (_, refused) = fleet.try_request("c0-2", "POST", "/api/v1/policies", &edited);
    let names_member = refused.to_string().contains("Raft member, replica c0-0, is unreachable");
    assert!(refused["reason"] == "ReadOnly" && names_member, "{refused}");
    fleet.bounce("c0");
    fleet.until("all is whole again", Fleet::is_whole);
    assert!(fleet.write("c0-2", &edited) > revision);
}

fn a_replica_cut_off_from_all_others_serves_on_and_catches_up() {
    let mut fleet = Fleet::settled_with(16, REPLICAS.len());
    let old = publisher(&fleet);
    let absent = *others(old).iter().find(|node| **node != "c0-0").unwrap();
    let received = fleet.received_at(absent);
    let hosts: Vec<_> = others(absent).into_iter().chain(["c1", "c2"]).map(host_of).collect();
    let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
    fleet.partition(&host_of(absent), &hosts);
    // Write at the Raft member, because other clusters might reach it through the partitioned replica.
    let revision = fleet.write("c0", POLICY);
    fleet.pass(Duration::from_secs(30));
    assert_eq!(fleet.received_at(absent), received, "nothing changed for its client");
    assert_ne!(fleet.revision(absent), Some(revision));
    fleet.repair(&host_of(absent), &hosts);
    fleet.until("it has what it missed", |fleet| fleet.revision(absent) == Some(revision));
}

fn a_replica_that_comes_back_without_clients_has_the_newest_lists_for_the_next_one() {
    let mut fleet = Fleet::settled_with(21, REPLICAS.len());
    let absent = *others(publisher(&fleet)).iter().find(|node| **node != "c0-0").unwrap();
    fleet.pass(Duration::from_secs(5));
    fleet.crash(absent);
    let before = fleet.endpoints["r1"].clone();
    let after = [*before.last().unwrap()].into();
    fleet.replace_endpoints("c1", &after);
    fleet.crash("c1");
    fleet.bounce("c1");
    fleet.until("the others have c1's new list", |fleet| fleet.held("c0", "c1") == after);
    fleet.bounce(absent);
    fleet.until("it has it, too", |fleet| fleet.held(absent, "c1") == after);
}

fn a_replica_that_starts_alone_serves_the_copy_on_its_disk() {
    let mut fleet = Fleet::settled_with(17, REPLICAS.len());
    let revision = fleet.write("c0-1", POLICY);
    fleet.until("c0-2 has it", |fleet| fleet.revision("c0-2") == Some(revision));
    fleet.pass(Duration::from_secs(5));
    REPLICAS.into_iter().for_each(|node| fleet.crash(node));
    fleet.partition(&host_of("c0-2"), &["c1-0", "c2-0"]);
    fleet.bounce("c0-2");
    fleet.until("c0-2 is up", |fleet| fleet.remote("c0-2", "c1").is_some());
    assert_eq!(fleet.revision("c0-2"), Some(revision), "its policy");
    assert_eq!(fleet.lists("c0-2"), Some(2), "the endpoint lists of c1 and c2");
    let b = fleet.remote("c0-2", "c1").unwrap();
    assert!(b.heard.is_none() && !b.services.is_empty(), "{b:?}");
}

fn a_cluster_grows_from_one_replica_and_its_clients_notice_nothing() {
    let mut fleet = Fleet::new(19, REPLICAS.len());
    fleet.list("c0", 1);
    others("c0-0").into_iter().for_each(|node| fleet.crash(node));
    let served = |fleet: &Fleet, node: &str| {
        fleet.received_at(node).last().is_some_and(|received| received.healthy == fleet.endpoints)
    };
    fleet.until("c1 knows the only node, and its client has everything", |fleet| {
        epoch(fleet).is_some() && served(fleet, "c0")
    });
    let (before, seen) = (epoch(&fleet), fleet.received_count());
    // As in c0 StatefulSet scale-up, the new replicas start first and list all replicas. The old one lists only itself.
    others("c0-0").into_iter().for_each(|node| fleet.bounce(node));
    fleet.until("the clients of the new ones have everything", |fleet| {
        others("c0-0").into_iter().all(|node| served(fleet, node))
    });
    fleet.pass(Duration::from_secs(30));
    assert_eq!((publisher(&fleet), epoch(&fleet)), ("c0-0", before), "nobody else spoke for the cluster");
    assert_eq!(fleet.received_count(), seen, "the old one's client");
    let received: Vec<_> = others("c0-0").into_iter().map(|node| (node, fleet.received_at(node))).collect();
    fleet.list("c0", REPLICAS.len());
    fleet.crash("c0");
    fleet.until("another publishes", |fleet| epoch(fleet) > before);
    fleet.bounce("c0");
    fleet.until("all is whole, with three nodes", Fleet::is_whole);
    fleet.pass(Duration::from_secs(15));
    assert_ne!(publisher(&fleet), "c0-0");
    for (node, received) in received {
        assert_eq!(fleet.received_at(node), received, "{node} sent its client an update");
    }
}

fn a_replica_that_does_not_know_the_new_ones_follows_the_publisher() {
    let mut fleet = Fleet::new(22, REPLICAS.len());
    fleet.list("c0", 1);
    others("c0-0").into_iter().for_each(|node| fleet.crash(node));
    fleet.until("c1 knows the only node", |fleet| epoch(fleet).is_some());
    others("c0-0").into_iter().for_each(|node| fleet.bounce(node));
    let before = fleet.endpoints["r1"].clone();
    fleet.until("every node has c1's list", |fleet| REPLICAS.iter().all(|node| fleet.held(node, "c1") == before));
    fleet.lease.cut.lock().insert("c0-0");
    fleet.until("a new one publishes alone", |fleet| matches!(fleet.publishers()[..], [node] if node != "c0-0"));
    let after = [*before.last().unwrap()].into();
    fleet.replace_endpoints("c1", &after);
    fleet.crash("c1");
    fleet.bounce("c1");
    fleet.until("the old one has c1's new list", |fleet| fleet.held("c0", "c1") == after);
}

fn the_only_replica_publishes_while_its_lease_cannot_be_reached() {
    let mut fleet = Fleet::new(20, REPLICAS.len());
    fleet.list("c0", 1);
    others("c0-0").into_iter().for_each(|node| fleet.crash(node));
    fleet.lease.cut.lock().insert("c0-0");
    fleet.until("c1 knows it", |fleet| epoch(fleet).is_some());
    let before = epoch(&fleet);
    fleet.crash("c0");
    fleet.bounce("c0");
    fleet.until("c1 knows its next life", |fleet| epoch(fleet) > before);
    fleet.pass(Duration::from_secs(30));
    assert_eq!(publisher(&fleet), "c0-0");
}

fn a_replica_whose_topology_file_comes_late_learns_all_of_a_new_cluster() {
    let mut fleet = Fleet::new(23, REPLICAS.len());
    fleet.lease.cut.lock().extend(["c0-1", "c0-2"]);
    fleet.omit("c0-1", &["c2"]);
    let knows = |fleet: &Fleet, node: &str, other: &str| fleet.remote(node, other).is_some_and(|known| known.complete);
    fleet.until("both know c1, and the publisher c2", |fleet| {
        knows(fleet, "c0", "c1") && knows(fleet, "c0-1", "c1") && knows(fleet, "c0", "c2")
    });
    // Wait until all of c2's state has been gossiped.
    fleet.pass(Duration::from_secs(5));
    assert!(fleet.remote("c0-1", "c2").is_none());
    fleet.omit("c0-1", &[]);
    fleet.until("c0-1 knows c2, too", |fleet| knows(fleet, "c0-1", "c2"));
}

fn a_replaced_replica_is_ready_once_it_has_the_publishers_endpoints() {
    let mut fleet = Fleet::settled_with(19, REPLICAS.len());
    let publisher = publisher(&fleet);
    let replica = *others(publisher).last().unwrap();
    // The simulation shows a replica's state only once it is ready.
    let is_ready = |fleet: &Fleet| fleet.raft_status(replica).is_some();
    fleet.pass(Duration::from_secs(2));
    let stored = fleet.held(replica, "c1");
    fleet.crash(replica);
    let current = stored.iter().copied().skip(1).collect();
    fleet.replace_endpoints("c1", &current);
    fleet.restart("c1");
    fleet.until("the publisher has the new endpoints", |fleet| fleet.held(publisher, "c1") == current);

    let (own, other) = (host_of(replica), host_of(publisher));
    fleet.partition(&own, &[&other]);
    fleet.bounce(replica);
    fleet.pass(Duration::from_secs(10));
    assert!(!is_ready(&fleet), "it is ready with {stored:?}");
    fleet.repair(&own, &[&other]);
    fleet.until("it is ready", is_ready);
    assert_eq!(fleet.held(replica, "c1"), current);

    fleet.partition(&own, &[&other]);
    fleet.restart(replica);
    fleet.until("without a publisher it is ready in the end, with what it stored", is_ready);
    assert!(!fleet.held(replica, "c1").is_empty());
}
