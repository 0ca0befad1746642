//! Policy reaches a replica whatever has happened to its Raft member.

use std::time::Duration;

use portolan_federation::disk::Disk;
use serde_json::json;

use super::POLICY;
use super::caller::Caller;
use super::replicas::{REPLICAS, others};
use super::script::{Fleet, host_of};

tests![
    a_drain_arrives_within_5_s_while_the_raft_member_is_down_and_survives_a_restart,
    the_clients_of_a_lost_publisher_are_drained_before_another_takes_over,
    a_raft_member_that_reaches_no_voter_gets_policy_from_another_replica,
    a_replica_that_reaches_no_other_replica_gets_policy_from_a_voter,
];

const SERVICE: &str = "checkout.shop:80";

/// A new client of the control plane `at`, once it has a plan.
fn call(fleet: &mut Fleet, at: &str) -> Caller {
    let caller = fleet.call(at, SERVICE);
    fleet.until("the client has a plan", |_| caller.seen() > 0);
    caller
}

fn a_drain_arrives_within_5_s_while_the_raft_member_is_down_and_survives_a_restart() {
    let mut fleet = Fleet::unwatched(71, REPLICAS.len());
    let callers = ["c0-1", "c0-2"].map(|at| call(&mut fleet, at));
    // No replica becomes the publisher either.
    fleet.lease.cut.lock().extend(["c0-1", "c0-2"]);
    fleet.crash("c0");
    fleet.until("the others have a leader", |fleet| {
        fleet.raft_status("c1").and_then(|it| it.leader).is_some_and(|leader| leader != "c0")
    });
    assert_eq!(callers.each_ref().map(|caller| caller.share("r0")), [1.0; 2]);
    let drain = json!({"scope": {"region": "r0"}, "reason": "a test", "over": "0s"});
    fleet.request("c1", "POST", "/api/v1/drains", &drain.to_string());
    fleet.pass(Duration::from_secs(5));
    assert_eq!(callers.map(|caller| caller.share("r0")), [0.0; 2]);

    let revision = fleet.revision("c1");
    fleet.crash("c0-2");
    fleet.partition(&host_of("c0-2"), &["c1-0", "c2-0", &host_of("c0-1")]);
    fleet.bounce("c0-2");
    fleet.until("it is up", |fleet| fleet.revision("c0-2").is_some());
    assert_eq!(fleet.revision("c0-2"), revision);

    assert!(fleet.disk("c0-1").read("policy-fetched").unwrap().is_some());
    fleet.bounce("c0");
    fleet.until("the member has caught up", |fleet| fleet.disk("c0-1").read("policy-fetched").unwrap().is_none());
    assert_eq!(fleet.revision("c0-1"), revision);
}

fn the_clients_of_a_lost_publisher_are_drained_before_another_takes_over() {
    let mut fleet = Fleet::without_clients(74, REPLICAS.len());
    fleet.lease.cut.lock().extend(["c0-1", "c0-2"]);
    fleet.until("the fleet is whole", Fleet::is_whole);
    call(&mut fleet, "c0");
    fleet.pass(Duration::from_secs(2));
    fleet.crash("c0");
    fleet.pass(Duration::from_secs(20));
    let moved = call(&mut fleet, "c0-1");
    let drain = json!({"scope": {"region": "r0"}, "reason": "a test", "over": "0s"});
    fleet.request("c1", "POST", "/api/v1/drains", &drain.to_string());
    fleet.pass(Duration::from_secs(5));
    assert_eq!((moved.share("r0"), fleet.publishers()), (0.0, Vec::new()));
    assert!(fleet.get("c0-1", "/api/v1/status")["policy"]["trouble"].is_null(), "it blames the voters");
}

fn a_raft_member_that_reaches_no_voter_gets_policy_from_another_replica() {
    let mut fleet = Fleet::unwatched(72, REPLICAS.len());
    fleet.partition(&host_of("c0"), &["c1-0", "c2-0"]);
    fleet.pass(Duration::from_secs(30));
    let revision = fleet.write("c1", POLICY);
    fleet.pass(Duration::from_secs(5));
    assert_eq!(REPLICAS.map(|at| fleet.revision(at)), [Some(revision); 3]);
}

fn a_replica_that_reaches_no_other_replica_gets_policy_from_a_voter() {
    let mut fleet = Fleet::unwatched(73, REPLICAS.len());
    let hosts = Vec::from_iter(others("c0-2").into_iter().map(host_of));
    fleet.partition(&host_of("c0-2"), &Vec::from_iter(hosts.iter().map(String::as_str)));
    let revision = fleet.write("c0", POLICY);
    fleet.pass(Duration::from_secs(5));
    assert_eq!(fleet.revision("c0-2"), Some(revision));
}
