//! Overrides across replicas, restarts and clusters.

use std::time::Duration;

use portolan_federation::disk::Disk as _;
use serde_json::json;

use super::caller::share;
use super::world::Fleet;

const REPLICAS: [&str; 2] = ["a", "a-1"];
const DRAINS: &str = "/api/v1/overrides/drains";
const US_1: &str = r#"{"scope": {"zone": "us-1"}, "restoreOver": "0s"}"#;
const END_US_1: &str = "/api/v1/overrides/drains/zone=us-1";
const DRAINED: f64 = 0.0;
const UNDRAINED: f64 = 1.0;

fn pass(fleet: &mut Fleet, seconds: u64) {
    fleet.pass(Duration::from_secs(seconds));
}

/// The share of its calls that the client of a replica of `a` keeps in its zone.
fn home(fleet: &Fleet, at: &str) -> f64 {
    share(fleet.received_at(at).last().unwrap(), "us")
}

fn homes(fleet: &Fleet) -> [f64; 2] {
    REPLICAS.map(|at| home(fleet, at))
}

/// Starts a replica again on its disk. Returns the share that the first assignment for a new client keeps at home.
fn restart(fleet: &mut Fleet, at: &'static str) -> f64 {
    fleet.crash(at);
    fleet.bounce(at);
    fleet.connect(at);
    fleet.until("the replica serves again", |it| !it.received_at(at).is_empty());
    share(&fleet.received_at(at)[0], "us")
}

/// The cluster and name of each override that a replica lists.
fn listed(fleet: &mut Fleet, at: &str) -> Vec<String> {
    let name = |it: &serde_json::Value| format!("{} {}", it["cluster"].as_str().unwrap(), it["name"].as_str().unwrap());
    fleet.get(at, "/api/v1/overrides")["overrides"].as_array().unwrap().iter().map(name).collect()
}

#[test]
fn without_a_quorum_a_local_drain_moves_the_clients_of_every_replica_and_writes_no_policy() {
    let mut fleet = Fleet::settled_with(71, &REPLICAS);
    let policy = fleet.get("a", "/api/v1/policies");
    fleet.crash("b");
    fleet.crash("c");
    pass(&mut fleet, 10);
    let drain = r#"{"scope": {"zone": "us-1"}, "reason": "x"}"#;
    let (status, refusal) = fleet.try_request("a-1", "POST", "/api/v1/drains", drain);
    assert_eq!(status, 503, "{refusal}");
    assert_eq!(refusal["localCommand"], "portolan drain zone=us-1 --local --over 5m --reason x");

    assert_eq!(fleet.request("a-1", "POST", DRAINS, US_1)["warnings"], json!([]));
    pass(&mut fleet, 1);
    assert_eq!(homes(&fleet), [DRAINED; 2]);
    assert_eq!(fleet.get("a", "/api/v1/policies"), policy);

    assert_eq!(fleet.request("a", "DELETE", END_US_1, "")["warnings"], json!([]));
    pass(&mut fleet, 1);
    assert_eq!(homes(&fleet), [UNDRAINED; 2]);
}

#[test]
fn another_cluster_lists_an_override_but_does_not_apply_it() {
    let mut fleet = Fleet::settled_with(72, &REPLICAS);
    fleet.connect("b");
    fleet.request("a-1", "POST", DRAINS, r#"{"scope": {"zone": "eu-1"}}"#);
    fleet.request("b", "POST", "/api/v1/overrides/suspensions/path-health?duration=30s", "");
    pass(&mut fleet, 3);
    assert_eq!(listed(&mut fleet, "b"), ["b local/path-health", "a local/zone-eu-1"]);
    assert_eq!(listed(&mut fleet, "a-1"), ["a local/zone-eu-1", "b local/path-health"]);
    assert_eq!(share(fleet.received_at("b").last().unwrap(), "eu"), UNDRAINED);
    let (status, refusal) = fleet.try_request("b", "DELETE", "/api/v1/overrides/drains/zone=eu-1", "");
    assert_eq!(status, 404, "{refusal}");

    fleet.request("a", "DELETE", "/api/v1/overrides/drains/zone=eu-1", "");
    pass(&mut fleet, 3);
    assert_eq!(listed(&mut fleet, "b"), ["b local/path-health"]);
    // The override of a cluster that has gone silent is listed until it expires.
    fleet.crash("b");
    pass(&mut fleet, 5);
    assert_eq!(listed(&mut fleet, "a-1"), ["b local/path-health"]);
    pass(&mut fleet, 25);
    assert_eq!(listed(&mut fleet, "a-1"), [""; 0]);
}

#[test]
fn a_replica_that_was_down_gets_the_drain_and_keeps_it_across_a_restart_by_itself() {
    let mut fleet = Fleet::settled_with(73, &REPLICAS);
    fleet.crash("a-1");
    let warnings = fleet.request("a", "POST", DRAINS, US_1)["warnings"].to_string();
    assert!(warnings.contains("replica a-1 has not confirmed"), "{warnings}");
    restart(&mut fleet, "a-1");
    pass(&mut fleet, 2);
    assert_eq!(homes(&fleet), [DRAINED; 2]);
    ["a", "b", "c"].into_iter().for_each(|other| fleet.crash(other));
    assert_eq!(restart(&mut fleet, "a-1"), DRAINED);
}

#[test]
fn a_replica_that_missed_the_undrain_never_serves_or_spreads_the_drain() {
    for (missed, other) in [("a-1", "a"), ("a", "a-1")] {
        let mut fleet = Fleet::settled_with(74, &REPLICAS);
        // The other clusters are down meanwhile, so they can only hear of the drain from the replica that returns.
        ["b", "c"].into_iter().for_each(|cluster| fleet.crash(cluster));
        fleet.request(missed, "POST", DRAINS, US_1);
        fleet.crash(missed);
        fleet.request(other, "DELETE", END_US_1, "");
        ["b", "c"].into_iter().for_each(|cluster| fleet.bounce(cluster));
        // The override's removal must also survive a restart.
        restart(&mut fleet, other);
        assert_eq!(restart(&mut fleet, missed), UNDRAINED);
        pass(&mut fleet, 5);
        assert_eq!(homes(&fleet), [UNDRAINED; 2]);
        assert_eq!(["a", "a-1", "b"].map(|at| listed(&mut fleet, at)), [[""; 0]; 3]);
    }
}

#[test]
fn another_cluster_stops_listing_an_ended_drain_once_a_new_publisher_takes_over() {
    let mut fleet = Fleet::settled_with(74, &REPLICAS);
    fleet.request("a", "POST", DRAINS, US_1);
    pass(&mut fleet, 3);
    assert_eq!(listed(&mut fleet, "b"), ["a local/zone-us-1"]);
    fleet.crash("a");
    fleet.request("a-1", "DELETE", END_US_1, "");
    restart(&mut fleet, "a-1");
    restart(&mut fleet, "a");
    pass(&mut fleet, 15);
    assert_eq!(listed(&mut fleet, "b"), [""; 0]);
}

#[test]
fn a_drain_expires_on_time_on_a_replica_that_restarted() {
    let mut fleet = Fleet::settled_with(75, &REPLICAS);
    let begun = fleet.elapsed();
    fleet.request("a", "POST", &format!("{DRAINS}?duration=50s"), US_1);
    pass(&mut fleet, 20);
    // Its clock hides the downtime, so a-1 must take the remaining time from the other replica.
    fleet.set_clock("a-1", -20);
    restart(&mut fleet, "a-1");
    fleet.crash("a");
    fleet.pass((begun + Duration::from_secs(48)).saturating_sub(fleet.elapsed()));
    assert_eq!(home(&fleet, "a-1"), DRAINED);
    pass(&mut fleet, 5);
    assert_eq!((home(&fleet, "a-1"), listed(&mut fleet, "a-1")), (UNDRAINED, vec![]));
    assert_eq!(restart(&mut fleet, "a"), UNDRAINED);
}

#[test]
fn a_damaged_file_is_replaced_with_the_other_replicas_copy() {
    let mut fleet = Fleet::settled_with(76, &REPLICAS);
    fleet.request("a", "POST", DRAINS, US_1);
    fleet.crash("a-1");
    fleet.disk("a-1").write("overrides", b"{damaged").unwrap();
    restart(&mut fleet, "a-1");
    pass(&mut fleet, 2);
    fleet.crash("a");
    restart(&mut fleet, "a-1");
    assert_eq!(listed(&mut fleet, "a-1"), ["a local/zone-us-1"]);
}
