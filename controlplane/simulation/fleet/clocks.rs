//! A wrong clock neither ends a drain nor delays it, and is named.

use std::time::Duration;

use serde_json::json;

use super::caller::Caller;
use super::replicas::{REPLICAS, others, publisher};
use super::script::Fleet;

tests![
    a_drain_ends_on_time_despite_a_jump_and_a_restart_of_every_replica,
    without_a_majority_time_goes_on_from_the_last_agreement,
    a_drain_that_is_written_by_a_wrong_clock_begins_at_once,
];

const HOUR: i64 = 3600;

fn pass(fleet: &mut Fleet, seconds: u64) {
    fleet.pass(Duration::from_secs(seconds));
}

/// Drains `c0` through `at`, for so many seconds.
fn drain(fleet: &mut Fleet, at: &str, seconds: u64) {
    let end = fleet.now() + Duration::from_secs(seconds);
    let spec =
        json!({"scope": {"cluster": "c0"}, "reason": "a test", "over": "0s", "restoreOver": "0s", "endTime": end});
    fleet.request(at, "POST", "/api/v1/drains", &spec.to_string());
}

#[track_caller]
fn stayed_away(caller: &Caller, seen: usize) {
    let shares = caller.shares_since(seen, "r0");
    assert!(shares.iter().all(|share| *share == 0.0), "{shares:?}");
}

/// What `at` says about clocks, in its problems and in the incidents of other clusters.
fn complaints(fleet: &mut Fleet, at: &str) -> Vec<String> {
    let status = fleet.get(at, "/api/v1/status");
    let all = ["problems", "incidents"].into_iter().flat_map(|list| status[list].as_array().into_iter().flatten());
    all.filter(|it| it["kind"] == "clock_wrong").map(|it| it["message"].as_str().unwrap().to_owned()).collect()
}

fn a_drain_ends_on_time_despite_a_jump_and_a_restart_of_every_replica() {
    let mut fleet = Fleet::unwatched(81, REPLICAS.len());
    let callers = [publisher(&fleet), others(publisher(&fleet))[0]].map(|at| fleet.call(at, "checkout.shop:80"));
    drain(&mut fleet, "c1", 90);
    let end = fleet.elapsed() + Duration::from_secs(90);
    pass(&mut fleet, 5);
    let seen = callers.each_ref().map(Caller::seen);
    REPLICAS.into_iter().for_each(|replica| fleet.set_clock(replica, HOUR));
    pass(&mut fleet, 15);
    for at in ["c0", "c0-2", "c2"] {
        let said = complaints(&mut fleet, at);
        assert!(said.len() == 1 && said[0].contains("is 60m ahead of"), "{at}: {said:?}");
    }
    for replica in REPLICAS {
        fleet.restart(replica);
        pass(&mut fleet, 12);
    }
    fleet.pass(end - fleet.elapsed() - Duration::from_secs(3));
    callers.iter().zip(seen).for_each(|(caller, seen)| stayed_away(caller, seen));
    pass(&mut fleet, 6);
    assert_eq!(callers.each_ref().map(|caller| caller.share("r0")), [1.0; 2]);

    REPLICAS.into_iter().for_each(|replica| fleet.set_clock(replica, 0));
    pass(&mut fleet, 10);
    assert_eq!(complaints(&mut fleet, "c2"), [""; 0]);
}

fn without_a_majority_time_goes_on_from_the_last_agreement() {
    let mut fleet = Fleet::unwatched(82, 1);
    let caller = fleet.call("c0", "checkout.shop:80");
    drain(&mut fleet, "c1", 1800);
    pass(&mut fleet, 5);
    let seen = caller.seen();
    fleet.crash("c2");
    pass(&mut fleet, 20);
    fleet.set_clock("c0", HOUR);
    pass(&mut fleet, 20);
    fleet.restart("c0");
    pass(&mut fleet, 20);
    fleet.crash("c1");
    pass(&mut fleet, 40);
    stayed_away(&caller, seen);
}

fn a_drain_that_is_written_by_a_wrong_clock_begins_at_once() {
    let mut fleet = Fleet::unwatched(83, 1);
    pass(&mut fleet, 5);
    fleet.set_clock("c1", HOUR);
    drain(&mut fleet, "c1", 1800);
    pass(&mut fleet, 15);
    for at in ["c0", "c1"] {
        let status = fleet.get(at, "/api/v1/policies/Drain/cluster-c0")["status"].take();
        assert_eq!(status["phase"], "Complete", "{at}: {status}");
    }
}
