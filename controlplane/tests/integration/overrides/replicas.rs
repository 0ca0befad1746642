//! Overrides across replicas, restarts and clusters.

use portolan_federation::disk::Disk as _;
use serde_json::json;

use super::simulation::Simulation;

const DRAINS: &str = "/api/v1/overrides/drains";
const A_1: &str = r#"{"scope": {"zone": "a-1"}, "restoreOver": "0s"}"#;
const END_A_1: &str = "/api/v1/overrides/drains/zone=a-1";
const DRAINED: Option<u32> = Some(0);
const UNDRAINED: Option<u32> = Some(100);

fn names(simulation: &mut Simulation, host: &'static str) -> Vec<String> {
    simulation.listed(host).into_iter().map(|(name, _)| name).collect()
}

#[test]
fn without_a_quorum_a_local_drain_moves_the_clients_of_every_replica_and_writes_no_policy() {
    let mut it = Simulation::start();
    let policy = it.get("a0", "/api/v1/policies");
    it.crash("b0");
    let (status, refusal) = it.request("a1", "POST", "/api/v1/drains", r#"{"scope": {"zone": "a-1"}, "reason": "x"}"#);
    assert_eq!(status, 503, "{refusal}");
    assert_eq!(refusal["localCommand"], "portolan drain zone=a-1 --local --over 5m --reason x");

    assert_eq!(it.ok("a1", "POST", DRAINS, A_1)["warnings"], json!([]));
    it.pass(1);
    assert_eq!(it.shares(["a0", "a1"]), [DRAINED; 2]);
    assert_eq!(it.get("a0", "/api/v1/policies"), policy);

    assert_eq!(it.ok("a0", "DELETE", END_A_1, "")["warnings"], json!([]));
    it.pass(1);
    assert_eq!(it.shares(["a0", "a1"]), [UNDRAINED; 2]);
}

#[test]
fn another_cluster_lists_an_override_but_does_not_apply_it() {
    let mut it = Simulation::start();
    it.ok("a1", "POST", DRAINS, r#"{"scope": {"zone": "b-1"}}"#);
    it.ok("b0", "POST", "/api/v1/overrides/suspensions/path-health?duration=30s", "");
    it.pass(3);
    assert_eq!(names(&mut it, "b0"), ["b local/path-health", "a local/zone-b-1"]);
    assert_eq!(names(&mut it, "a1"), ["a local/zone-b-1", "b local/path-health"]);
    assert_eq!(it.shares(["b0"]), [UNDRAINED]);
    let (status, refusal) = it.request("b0", "DELETE", "/api/v1/overrides/drains/zone=b-1", "");
    assert_eq!(status, 404, "{refusal}");

    it.ok("a0", "DELETE", "/api/v1/overrides/drains/zone=b-1", "");
    it.until("b drops the ended drain", |it| names(it, "b0") == ["b local/path-health"]);
    // The override of a cluster that has gone silent is listed until it expires.
    it.crash("b0");
    it.pass(5);
    assert_eq!(names(&mut it, "a1"), ["b local/path-health"]);
    it.pass(25);
    assert_eq!(it.listed("a1"), []);
}

#[test]
fn a_replica_that_was_down_gets_the_drain_and_keeps_it_across_a_restart_by_itself() {
    let mut it = Simulation::start();
    it.crash("a1");
    let warnings = it.ok("a0", "POST", DRAINS, A_1)["warnings"].to_string();
    assert!(warnings.contains("replica a1 has not confirmed"), "{warnings}");
    it.restart("a1");
    it.pass(2);
    assert_eq!(it.shares(["a0", "a1"]), [DRAINED; 2]);
    it.crash("a0");
    it.crash("b0");
    it.restart("a1");
    assert_eq!(it.first_share("a1"), DRAINED);
}

#[test]
fn a_replica_that_missed_the_undrain_never_serves_or_spreads_the_drain() {
    for (missed, other) in [("a1", "a0"), ("a0", "a1")] {
        let mut it = Simulation::start();
        it.ok(missed, "POST", DRAINS, A_1);
        it.crash(missed);
        it.ok(other, "DELETE", END_A_1, "");
        // The override's removal must also survive a restart.
        it.restart(other);
        it.restart(missed);
        assert_eq!(it.first_share(missed), UNDRAINED);
        it.pass(5);
        assert_eq!(it.shares(["a0", "a1"]), [UNDRAINED; 2]);
        assert_eq!(["a0", "a1", "b0"].map(|host| it.listed(host)), [[], [], []]);
    }
}

#[test]
fn a_drain_expires_on_time_on_a_replica_that_restarted() {
    let mut it = Simulation::start();
    let begun = it.seconds();
    it.ok("a0", "POST", &format!("{DRAINS}?duration=50s"), A_1);
    it.pass(20);
    // The wall clock does not follow simulated time, so a1 must take the remaining time from the other replica.
    it.restart("a1");
    it.crash("a0");
    it.pass(begun + 48 - it.seconds());
    assert_eq!(it.shares(["a1"]), [DRAINED]);
    it.pass(5);
    assert_eq!((it.shares(["a1"]), it.listed("a1")), ([UNDRAINED], vec![]));
    it.restart("a0");
    assert_eq!(it.first_share("a0"), UNDRAINED);
}

#[test]
fn a_damaged_file_is_replaced_with_the_other_replicas_copy() {
    let mut it = Simulation::start();
    it.ok("a0", "POST", DRAINS, A_1);
    it.crash("a1");
    it.disks["a1"].write("overrides", b"{damaged").unwrap();
    it.restart("a1");
    it.pass(2);
    it.crash("a0");
    it.restart("a1");
    assert_eq!(names(&mut it, "a1"), ["a local/zone-a-1"]);
}
