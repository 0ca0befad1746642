//! Policy reaches a replica whatever has happened to its Raft member.

use std::time::Duration;

use portolan_federation::disk::Disk;
use serde_json::json;

use super::POLICY;
use super::caller::Caller;
use super::replicas::{REPLICAS, others};
use super::world::{Fleet, host_of};

const SERVICE: &str = "checkout.shop:8080";

/// A new client of the control plane `at`, once it has a plan.
fn call(fleet: &mut Fleet, at: &str) -> Caller {
    let caller = fleet.call(at, SERVICE);
    fleet.until("the client has a plan", |_| caller.seen() > 0);
    caller
}

#[test]
fn a_drain_arrives_within_5_s_while_the_raft_member_is_down_and_survives_a_restart() {
    let mut fleet = Fleet::unwatched(71, &REPLICAS);
    let callers = ["a-1", "a-2"].map(|at| call(&mut fleet, at));
    // No replica becomes the publisher either.
    fleet.lease.cut.lock().extend(["a-1", "a-2"]);
    fleet.crash("a");
    fleet.until("the others have a leader", |fleet| {
        fleet.raft_status("b").and_then(|it| it.leader).is_some_and(|leader| leader != "a")
    });
    assert_eq!(callers.each_ref().map(|caller| caller.share("us")), [1.0; 2]);
    let drain = json!({"scope": {"region": "us"}, "reason": "a test", "over": "0s"});
    fleet.request("b", "POST", "/api/v1/drains", &drain.to_string());
    fleet.pass(Duration::from_secs(5));
    assert_eq!(callers.map(|caller| caller.share("us")), [0.0; 2]);

    let revision = fleet.revision("b");
    fleet.crash("a-2");
    fleet.partition(&host_of("a-2"), &["plane-b", "plane-c", &host_of("a-1")]);
    fleet.bounce("a-2");
    fleet.until("it is up", |fleet| fleet.revision("a-2").is_some());
    assert_eq!(fleet.revision("a-2"), revision);

    assert!(fleet.disk("a-1").read("policy-fetched").unwrap().is_some());
    fleet.bounce("a");
    fleet.until("the member has caught up", |fleet| fleet.disk("a-1").read("policy-fetched").unwrap().is_none());
    assert_eq!(fleet.revision("a-1"), revision);
}

#[test]
fn the_clients_of_a_lost_publisher_are_drained_before_another_takes_over() {
    let mut fleet = Fleet::without_clients(74, &REPLICAS);
    fleet.lease.cut.lock().extend(["a-1", "a-2"]);
    fleet.until("the fleet is whole", Fleet::is_whole);
    call(&mut fleet, "a");
    fleet.pass(Duration::from_secs(2));
    fleet.crash("a");
    fleet.pass(Duration::from_secs(20));
    let moved = call(&mut fleet, "a-1");
    let drain = json!({"scope": {"region": "us"}, "reason": "a test", "over": "0s"});
    fleet.request("b", "POST", "/api/v1/drains", &drain.to_string());
    fleet.pass(Duration::from_secs(5));
    assert_eq!((moved.share("us"), fleet.publishers()), (0.0, Vec::new()));
    assert!(fleet.get("a-1", "/api/v1/status")["policy"]["trouble"].is_null(), "it blames the voters");
}

#[test]
fn a_raft_member_that_reaches_no_voter_gets_policy_from_another_replica() {
    let mut fleet = Fleet::unwatched(72, &REPLICAS);
    fleet.partition(&host_of("a"), &["plane-b", "plane-c"]);
    fleet.pass(Duration::from_secs(30));
    let revision = fleet.write("b", POLICY);
    fleet.pass(Duration::from_secs(5));
    assert_eq!(REPLICAS.map(|at| fleet.revision(at)), [Some(revision); 3]);
}

#[test]
fn a_replica_that_reaches_no_other_replica_gets_policy_from_a_voter() {
    let mut fleet = Fleet::unwatched(73, &REPLICAS);
    let hosts = Vec::from_iter(others("a-2").into_iter().map(host_of));
    fleet.partition(&host_of("a-2"), &Vec::from_iter(hosts.iter().map(String::as_str)));
    let revision = fleet.write("a", POLICY);
    fleet.pass(Duration::from_secs(5));
    assert_eq!(fleet.revision("a-2"), Some(revision));
}
