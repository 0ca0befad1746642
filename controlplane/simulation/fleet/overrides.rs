//! Overrides across replicas, restarts and clusters.

use std::time::Duration;

use portolan_federation::disk::Disk as _;
use serde_json::json;

use super::caller::share;
use super::script::Fleet;

tests![
    without_a_quorum_a_local_drain_moves_the_clients_of_every_replica_and_writes_no_policy,
    another_cluster_lists_an_override_but_does_not_apply_it,
    a_replica_that_was_down_gets_the_drain_and_keeps_it_across_a_restart_by_itself,
    a_replica_that_missed_the_undrain_never_serves_or_spreads_the_drain,
    another_cluster_stops_listing_an_ended_drain_once_a_new_publisher_takes_over,
    a_drain_expires_on_time_on_a_replica_that_restarted,
    a_damaged_file_is_replaced_with_the_other_replicas_copy,
];

const REPLICAS: [&str; 2] = ["c0-0", "c0-1"];
const DRAINS: &str = "/api/v1/overrides/drains";
const HOME: &str = r#"{"scope": {"zone": "r0-a"}, "restoreOver": "0s"}"#;
const END_HOME: &str = "/api/v1/overrides/drains/zone=r0-a";
const DRAINED: f64 = 0.0;
const UNDRAINED: f64 = 1.0;

fn pass(fleet: &mut Fleet, seconds: u64) {
    fleet.pass(Duration::from_secs(seconds));
}

/// The share of its calls that the client of a replica of `c0` keeps in its zone.
fn home(fleet: &Fleet, at: &str) -> f64 {
    share(fleet.received_at(at).last().unwrap(), "r0")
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
    share(&fleet.received_at(at)[0], "r0")
}

/// The cluster and name of each override that a replica lists.
fn listed(fleet: &mut Fleet, at: &str) -> Vec<String> {
    let name = |it: &serde_json::Value| format!("{} {}", it["cluster"].as_str().unwrap(), it["name"].as_str().unwrap());
    fleet.get(at, "/api/v1/overrides")["overrides"].as_array().unwrap().iter().map(name).collect()
}

fn without_a_quorum_a_local_drain_moves_the_clients_of_every_replica_and_writes_no_policy() {
    let mut fleet = Fleet::settled_with(71, REPLICAS.len());
    let policy = fleet.get("c0", "/api/v1/policies");
    fleet.crash("c1");
    fleet.crash("c2");
    pass(&mut fleet, 10);
    let drain = r#"{"scope": {"zone": "r0-a"}, "reason": "x"}"#;
    let (status, refusal) = fleet.try_request("c0-1", "POST", "/api/v1/drains", drain);
    assert_eq!(status, 503, "{refusal}");
    assert_eq!(refusal["localCommand"], "portolan drain zone=r0-a --local --over 5m --reason x");

    assert_eq!(fleet.request("c0-1", "POST", DRAINS, HOME)["warnings"], json!([]));
    pass(&mut fleet, 1);
    assert_eq!(homes(&fleet), [DRAINED; 2]);
    assert_eq!(fleet.get("c0", "/api/v1/policies"), policy);

    assert_eq!(fleet.request("c0", "DELETE", END_HOME, "")["warnings"], json!([]));
    pass(&mut fleet, 1);
    assert_eq!(homes(&fleet), [UNDRAINED; 2]);
}

fn another_cluster_lists_an_override_but_does_not_apply_it() {
    let mut fleet = Fleet::settled_with(72, REPLICAS.len());
    fleet.connect("c1");
    fleet.request("c0-1", "POST", DRAINS, r#"{"scope": {"zone": "r1-a"}}"#);
    fleet.request("c1", "POST", "/api/v1/overrides/suspensions/path-health?duration=30s", "");
    pass(&mut fleet, 3);
    assert_eq!(listed(&mut fleet, "c1"), ["c1 local/path-health", "c0 local/zone-r1-a"]);
    assert_eq!(listed(&mut fleet, "c0-1"), ["c0 local/zone-r1-a", "c1 local/path-health"]);
    assert_eq!(share(fleet.received_at("c1").last().unwrap(), "r1"), UNDRAINED);
    let (status, refusal) = fleet.try_request("c1", "DELETE", "/api/v1/overrides/drains/zone=r1-a", "");
    assert_eq!(status, 404, "{refusal}");

    fleet.request("c0", "DELETE", "/api/v1/overrides/drains/zone=r1-a", "");
    pass(&mut fleet, 3);
    assert_eq!(listed(&mut fleet, "c1"), ["c1 local/path-health"]);
    // The override of a cluster that has gone silent is listed until it expires.
    fleet.crash("c1");
    pass(&mut fleet, 5);
    assert_eq!(listed(&mut fleet, "c0-1"), ["c1 local/path-health"]);
    pass(&mut fleet, 25);
    assert_eq!(listed(&mut fleet, "c0-1"), [""; 0]);
}

fn a_replica_that_was_down_gets_the_drain_and_keeps_it_across_a_restart_by_itself() {
    let mut fleet = Fleet::settled_with(73, REPLICAS.len());
    fleet.crash("c0-1");
    let warnings = fleet.request("c0", "POST", DRAINS, HOME)["warnings"].to_string();
    assert!(warnings.contains("replica c0-1 has not confirmed"), "{warnings}");
    restart(&mut fleet, "c0-1");
    pass(&mut fleet, 2);
    assert_eq!(homes(&fleet), [DRAINED; 2]);
    ["c0", "c1", "c2"].into_iter().for_each(|other| fleet.crash(other));
    assert_eq!(restart(&mut fleet, "c0-1"), DRAINED);
}

fn a_replica_that_missed_the_undrain_never_serves_or_spreads_the_drain() {
    for (missed, other) in [("c0-1", "c0"), ("c0", "c0-1")] {
        let mut fleet = Fleet::settled_with(74, REPLICAS.len());
        // The other clusters are down meanwhile, so they can only hear of the drain from the replica that returns.
        ["c1", "c2"].into_iter().for_each(|cluster| fleet.crash(cluster));
        fleet.request(missed, "POST", DRAINS, HOME);
        fleet.crash(missed);
        fleet.request(other, "DELETE", END_HOME, "");
        ["c1", "c2"].into_iter().for_each(|cluster| fleet.bounce(cluster));
        // The override's removal must also survive a restart.
        restart(&mut fleet, other);
        assert_eq!(restart(&mut fleet, missed), UNDRAINED);
        pass(&mut fleet, 5);
        assert_eq!(homes(&fleet), [UNDRAINED; 2]);
        assert_eq!(["c0", "c0-1", "c1"].map(|at| listed(&mut fleet, at)), [[""; 0]; 3]);
    }
}

fn another_cluster_stops_listing_an_ended_drain_once_a_new_publisher_takes_over() {
    let mut fleet = Fleet::settled_with(74, REPLICAS.len());
    fleet.request("c0", "POST", DRAINS, HOME);
    pass(&mut fleet, 3);
    assert_eq!(listed(&mut fleet, "c1"), ["c0 local/zone-r0-a"]);
    fleet.crash("c0");
    fleet.request("c0-1", "DELETE", END_HOME, "");
    restart(&mut fleet, "c0-1");
    restart(&mut fleet, "c0");
    pass(&mut fleet, 15);
    assert_eq!(listed(&mut fleet, "c1"), [""; 0]);
}

fn a_drain_expires_on_time_on_a_replica_that_restarted() {
    let mut fleet = Fleet::settled_with(75, REPLICAS.len());
    let begun = fleet.elapsed();
    fleet.request("c0", "POST", &format!("{DRAINS}?duration=50s"), HOME);
    pass(&mut fleet, 20);
    // Its clock hides the downtime, so c0-1 must take the remaining time from the other replica.
    fleet.set_clock("c0-1", -20);
    restart(&mut fleet, "c0-1");
    fleet.crash("c0");
    fleet.pass((begun + Duration::from_secs(48)).saturating_sub(fleet.elapsed()));
    assert_eq!(home(&fleet, "c0-1"), DRAINED);
    pass(&mut fleet, 5);
    assert_eq!((home(&fleet, "c0-1"), listed(&mut fleet, "c0-1")), (UNDRAINED, vec![]));
    assert_eq!(restart(&mut fleet, "c0"), UNDRAINED);
}

fn a_damaged_file_is_replaced_with_the_other_replicas_copy() {
    let mut fleet = Fleet::settled_with(76, REPLICAS.len());
    fleet.request("c0", "POST", DRAINS, HOME);
    fleet.crash("c0-1");
    fleet.disk("c0-1").write("overrides", b"{damaged").unwrap();
    restart(&mut fleet, "c0-1");
    pass(&mut fleet, 2);
    fleet.crash("c0");
    restart(&mut fleet, "c0-1");
    assert_eq!(listed(&mut fleet, "c0-1"), ["c0 local/zone-r0-a"]);
}
