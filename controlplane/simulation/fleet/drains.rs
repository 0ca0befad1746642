//! `Drained` follows what the clients of all replicas and clusters report.

use std::time::Duration;

use portolan_federation::tls::{KEEPALIVE, KEEPALIVE_TIMEOUT};
use portolan_topology::view::Liveness;
use serde_json::{Value, json};

use super::replicas::{REPLICAS, others, publisher};
use super::script::Fleet;

tests![
    calls_and_streams_at_any_replica_keep_a_cluster_from_being_drained,
    a_client_without_load_reports_is_named,
    a_client_whose_reports_stop_is_named_until_it_reports_again,
    jobs_that_leave_before_their_first_report_keep_the_result_unknown,
    a_cluster_that_was_emptied_and_switched_off_fails,
    a_silent_cluster_that_has_only_clients_does_not_fail,
    calls_to_a_second_port_count,
    an_unreachable_or_restarted_control_plane_leaves_the_result_unknown,
    a_partial_drain_is_judged_by_its_percentage,
];

const FEDERATED: &str = "checkout.shop:80";
const LOCAL: &str = "checkout.shop.svc.cluster.local:80";

fn drain(fleet: &mut Fleet, percent: u32) {
    let spec = json!({"scope": {"cluster": "c0"}, "reason": "a test", "over": "0s", "percent": percent});
    fleet.request("c1", "POST", "/api/v1/drains", &spec.to_string());
}

/// The status at `at`, and its `Drained` condition as `STATUS REASON: MESSAGE`.
fn status(fleet: &mut Fleet, at: &str) -> (Value, String) {
    let status = fleet.get(at, "/api/v1/policies/Drain/cluster-c0")["status"].take();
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

fn calls_and_streams_at_any_replica_keep_a_cluster_from_being_drained() {
    let mut fleet = Fleet::unwatched(61, REPLICAS.len());
    let followers = others(publisher(&fleet));
    let (local, federated) = (fleet.call(followers[0], LOCAL), fleet.call(followers[1], FEDERATED));
    drain(&mut fleet, 100);
    fleet.pass(Duration::from_secs(20));
    assert_eq!(federated.share("r0"), 0.0);
    for at in ["c2", followers[1]] {
        let wanted = format!("False StillCalled: client-1 in c0 calls {LOCAL} (it cannot leave the cluster)");
        let remaining = becomes(&mut fleet, at, &wanted)["remainingRequestsPerSecond"].as_u64().unwrap();
        assert!((180..=220).contains(&remaining), "{remaining}");
    }

    local.set_rate(0);
    local.set_streams(1);
    becomes(&mut fleet, "c2", &format!("Unknown OpenCalls: client-1 in c0 has calls open to {LOCAL}"));
    local.set_streams(0);
    assert_eq!(becomes(&mut fleet, "c2", "True Drained")["remainingRequestsPerSecond"], 0);

    let lost = followers.into_iter().rfind(|replica| *replica != "c0-0").unwrap();
    fleet.crash(lost);
    turns(&mut fleet, "c2", &format!("Unknown NotMeasured: replica {lost} of c0 sends no measurement"));
}

fn a_client_without_load_reports_is_named() {
    let mut fleet = Fleet::settled(62);
    drain(&mut fleet, 100);
    becomes(&mut fleet, "c1", "Unknown NotMeasured: client-1 in c0 sends no load reports");
}

fn a_client_whose_reports_stop_is_named_until_it_reports_again() {
    let mut fleet = Fleet::unwatched(65, 1);
    fleet.call("c0", FEDERATED);
    fleet.pass(Duration::from_secs(3));
    fleet.partition("client-1", &["c0-0"]);
    drain(&mut fleet, 100);
    let wanted = "Unknown NotMeasured: client-1 in c0 stopped reporting while it had calls there";
    becomes(&mut fleet, "c1", wanted);
    fleet.pass(KEEPALIVE + KEEPALIVE_TIMEOUT);
    assert_eq!(status(&mut fleet, "c1").1, wanted, "after its connection has timed out");
    fleet.repair("client-1", &["c0-0"]);
    becomes(&mut fleet, "c1", "True Drained");
}

fn jobs_that_leave_before_their_first_report_keep_the_result_unknown() {
    let mut fleet = Fleet::unwatched(67, REPLICAS.len());
    let follower = others(publisher(&fleet))[0];
    drain(&mut fleet, 100);
    becomes(&mut fleet, "c1", "True Drained");
    for (name, expected) in [(FEDERATED, "True Drained"), (LOCAL, "Unknown NotMeasured")] {
        for round in 0..8 {
            fleet.run_job(follower, name);
            fleet.pass(Duration::from_secs(2));
            let condition = status(&mut fleet, "c1").1;
            // For an instant, any job is a client without load reports.
            let is_expected = condition.starts_with(expected) || condition.contains("sends no load reports");
            assert!(round < 2 || is_expected, "{name}: {condition}");
        }
    }
    assert!(status(&mut fleet, "c1").1.contains(&format!("has left, and may have called {LOCAL}")));
    becomes(&mut fleet, "c1", "True Drained");
}

fn a_cluster_that_was_emptied_and_switched_off_fails() {
    let mut fleet = Fleet::unwatched(68, 1);
    fleet.call("c0", FEDERATED);
    fleet.set_health("c2", None);
    fleet.pass(Duration::from_secs(70));
    fleet.crash("c2");
    drain(&mut fleet, 100);
    fleet.pass(Duration::from_secs(40));
    assert!(status(&mut fleet, "c1").1.starts_with("False NotProgrammed"));
    becomes(&mut fleet, "c1", "True Drained");
    assert_eq!(fleet.liveness("c1", "c2"), Some(Liveness::Failed));
    fleet.bounce("c2");
    fleet.until("c2 is back", Fleet::is_whole);
}

fn a_silent_cluster_that_has_only_clients_does_not_fail() {
    let mut fleet = Fleet::unwatched(69, 1);
    fleet.call("c2", FEDERATED);
    fleet.set_health("c2", None);
    fleet.pass(Duration::from_secs(10));
    fleet.partition("c2-0", &["c0-0", "c1-0"]);
    fleet.pass(super::LONGER_THAN_STALE_AFTER);
    assert_eq!(fleet.liveness("c1", "c2"), Some(Liveness::Stale));
}

fn calls_to_a_second_port_count() {
    let mut fleet = Fleet::unwatched(66, 1);
    fleet.call("c0", FEDERATED);
    fleet.call("c0", "checkout.shop.svc.cluster.local:81");
    fleet.pass(Duration::from_secs(3));
    drain(&mut fleet, 100);
    turns(&mut fleet, "c1", "False StillCalled: client-2 in c0 calls checkout.shop.svc.cluster.local:81");
}

fn an_unreachable_or_restarted_control_plane_leaves_the_result_unknown() {
    let mut fleet = Fleet::unwatched(63, 1);
    fleet.call("c0", FEDERATED);
    drain(&mut fleet, 100);
    becomes(&mut fleet, "c1", "True Drained");
    fleet.crash("c0");
    fleet.until("c0 is suspected", |fleet| fleet.liveness("c1", "c0") == Some(Liveness::Suspect));
    becomes(&mut fleet, "c1", "Unknown NotMeasured: c0 is unreachable");

    // The last measurement of `c0` is on the disk of `c1`.
    fleet.restart("c1");
    turns(&mut fleet, "c1", "Unknown NotMeasured: c0 is unreachable");
    fleet.bounce("c0");
    becomes(&mut fleet, "c1", "Unknown Measuring");
    becomes(&mut fleet, "c1", "True Drained");
}

fn a_partial_drain_is_judged_by_its_percentage() {
    let mut fleet = Fleet::unwatched(64, 1);
    fleet.call("c0", FEDERATED);
    drain(&mut fleet, 50);
    let remaining = becomes(&mut fleet, "c1", "True Partial")["remainingRequestsPerSecond"].as_u64().unwrap();
    assert!((120..=150).contains(&remaining), "{remaining}");
    fleet.call("c0", LOCAL);
    fleet.pass(Duration::from_secs(6));
    turns(&mut fleet, "c1", "False StillCalled");
}
