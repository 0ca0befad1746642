//! `Drained` follows what the clients of all replicas and clusters report.

use std::time::Duration;

use portolan_federation::tls::{KEEPALIVE, KEEPALIVE_TIMEOUT};
use portolan_topology::view::Liveness;
use serde_json::{Value, json};

use super::replicas::{REPLICAS, others, publisher};
use super::world::Fleet;

const FEDERATED: &str = "checkout.shop:8080";
const LOCAL: &str = "checkout.shop.svc.cluster.local:8080";

fn drain(fleet: &mut Fleet, percent: u32) {
    let spec = json!({"scope": {"cluster": "a"}, "reason": "a test", "over": "0s", "percent": percent});
    fleet.request("b", "POST", "/api/v1/drains", &spec.to_string());
}

/// The status at `at`, and its `Drained` condition as `STATUS REASON: MESSAGE`.
fn status(fleet: &mut Fleet, at: &str) -> (Value, String) {
    let status = fleet.get(at, "/api/v1/policies/Drain/cluster-a")["status"].take();
    let condition = status["conditions"].as_array().unwrap().iter().find(|it| it["type"] == "Drained").unwrap();
    let [is, reason, message] = ["status", "reason", "message"].map(|key| condition[key].as_str().unwrap_or_default());
    let text = format!("{is} {reason}: {message}");
    (status, text)
}

/// Waits until the condition at `at` starts with `wanted`. It must not be true before that.
#[track_caller]
fn becomes(fleet: &mut Fleet, at: &str, wanted: &str) -> Value {
    let limit = fleet.elapsed() + Duration::from_secs(60);
    loop {
        fleet.pass(Duration::from_secs(1));
        let (status, condition) = status(fleet, at);
        if condition.starts_with(wanted) {
            return status;
        }
        assert!(!condition.starts_with("True") && fleet.elapsed() < limit, "`{condition}` instead of `{wanted}`");
    }
}

/// Lets a change arrive, and then waits as [`becomes`] does.
#[track_caller]
fn turns(fleet: &mut Fleet, at: &str, wanted: &str) {
    fleet.pass(Duration::from_secs(6));
    becomes(fleet, at, wanted);
}

#[test]
fn calls_and_streams_at_any_replica_keep_a_cluster_from_being_drained() {
    let mut fleet = Fleet::unwatched(61, &REPLICAS);
    let followers = others(publisher(&fleet));
    let (local, federated) = (fleet.call(followers[0], LOCAL), fleet.call(followers[1], FEDERATED));
    drain(&mut fleet, 100);
    fleet.pass(Duration::from_secs(20));
    assert_eq!(federated.share("us"), 0.0);
    for at in ["c", followers[1]] {
        let wanted = format!("False StillCalled: client-1 in a calls {LOCAL} (it cannot leave the cluster)");
        let remaining = becomes(&mut fleet, at, &wanted)["remainingRequestsPerSecond"].as_u64().unwrap();
        assert!((180..=220).contains(&remaining), "{remaining}");
    }

    local.calls.lock().per_second = 0.0;
    local.calls.lock().open = 1;
    becomes(&mut fleet, "c", &format!("Unknown OpenCalls: client-1 in a has calls open to {LOCAL}"));
    local.calls.lock().open = 0;
    assert_eq!(becomes(&mut fleet, "c", "True Drained")["remainingRequestsPerSecond"], 0);

    let lost = followers.into_iter().rfind(|replica| *replica != "a").unwrap();
    fleet.crash(lost);
    turns(&mut fleet, "c", &format!("Unknown NotMeasured: replica {lost} of a sends no measurement"));
}

#[test]
fn a_client_without_load_reports_is_named() {
    let mut fleet = Fleet::settled(62);
    drain(&mut fleet, 100);
    becomes(&mut fleet, "b", "Unknown NotMeasured: client-1 in a sends no load reports");
}

#[test]
fn a_client_whose_reports_stop_is_named_until_it_reports_again() {
    let mut fleet = Fleet::unwatched(65, &["a"]);
    fleet.call("a", FEDERATED);
    fleet.pass(Duration::from_secs(3));
    fleet.partition("client-1", &["plane-a"]);
    drain(&mut fleet, 100);
    let wanted = "Unknown NotMeasured: client-1 in a stopped reporting while it had calls there";
    becomes(&mut fleet, "b", wanted);
    fleet.pass(KEEPALIVE + KEEPALIVE_TIMEOUT);
    assert_eq!(status(&mut fleet, "b").1, wanted, "after its connection has timed out");
    fleet.repair("client-1", &["plane-a"]);
    becomes(&mut fleet, "b", "True Drained");
}

#[test]
fn jobs_that_leave_before_their_first_report_keep_the_result_unknown() {
    let mut fleet = Fleet::unwatched(67, &REPLICAS);
    let follower = others(publisher(&fleet))[0];
    drain(&mut fleet, 100);
    becomes(&mut fleet, "b", "True Drained");
    for (name, expected) in [(FEDERATED, "True Drained"), (LOCAL, "Unknown NotMeasured")] {
        for round in 0..8 {
            fleet.run_job(follower, name);
            fleet.pass(Duration::from_secs(2));
            let condition = status(&mut fleet, "b").1;
            // For an instant, any job is a client without load reports.
            let is_expected = condition.starts_with(expected) || condition.contains("sends no load reports");
            assert!(round < 2 || is_expected, "{name}: {condition}");
        }
    }
    assert!(status(&mut fleet, "b").1.contains(&format!("has left, and may have called {LOCAL}")));
    becomes(&mut fleet, "b", "True Drained");
}

#[test]
fn a_cluster_that_was_emptied_and_switched_off_fails() {
    let mut fleet = Fleet::unwatched(68, &["a"]);
    fleet.call("a", FEDERATED);
    fleet.set_health("c", None);
    fleet.pass(Duration::from_secs(70));
    fleet.crash("c");
    drain(&mut fleet, 100);
    fleet.pass(Duration::from_secs(40));
    assert!(status(&mut fleet, "b").1.starts_with("False NotProgrammed"));
    becomes(&mut fleet, "b", "True Drained");
    assert_eq!(fleet.liveness("b", "c"), Some(Liveness::Failed));
    fleet.bounce("c");
    fleet.until("c is back", Fleet::is_whole);
}

#[test]
fn a_silent_cluster_that_has_only_clients_does_not_fail() {
    let mut fleet = Fleet::unwatched(69, &["a"]);
    fleet.call("c", FEDERATED);
    fleet.set_health("c", None);
    fleet.pass(Duration::from_secs(10));
    fleet.partition("plane-c", &["plane-a", "plane-b"]);
    fleet.pass(super::LONGER_THAN_STALE_AFTER);
    assert_eq!(fleet.liveness("b", "c"), Some(Liveness::Stale));
}

#[test]
fn calls_to_a_second_port_count() {
    let mut fleet = Fleet::unwatched(66, &["a"]);
    fleet.call("a", FEDERATED);
    fleet.call("a", "checkout.shop.svc.cluster.local:9090");
    fleet.pass(Duration::from_secs(3));
    drain(&mut fleet, 100);
    turns(&mut fleet, "b", "False StillCalled: client-2 in a calls checkout.shop.svc.cluster.local:9090");
}

#[test]
fn an_unreachable_or_restarted_control_plane_leaves_the_result_unknown() {
    let mut fleet = Fleet::unwatched(63, &["a"]);
    fleet.call("a", FEDERATED);
    drain(&mut fleet, 100);
    becomes(&mut fleet, "b", "True Drained");
    fleet.crash("a");
    fleet.until("a is suspected", |fleet| fleet.liveness("b", "a") == Some(Liveness::Suspect));
    becomes(&mut fleet, "b", "Unknown NotMeasured: a is unreachable");

    // The last measurement of `a` is on the disk of `b`.
    fleet.restart("b");
    turns(&mut fleet, "b", "Unknown NotMeasured: a is unreachable");
    fleet.bounce("a");
    becomes(&mut fleet, "b", "Unknown Measuring");
    becomes(&mut fleet, "b", "True Drained");
}

#[test]
fn a_partial_drain_is_judged_by_its_percentage() {
    let mut fleet = Fleet::unwatched(64, &["a"]);
    fleet.call("a", FEDERATED);
    drain(&mut fleet, 50);
    let remaining = becomes(&mut fleet, "b", "True Partial")["remainingRequestsPerSecond"].as_u64().unwrap();
    assert!((120..=150).contains(&remaining), "{remaining}");
    fleet.call("a", LOCAL);
    fleet.pass(Duration::from_secs(6));
    turns(&mut fleet, "b", "False StillCalled");
}
