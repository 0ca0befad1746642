//! Every replica of a cluster reports the outages of its clients within 10 s.

use std::time::Duration;

use super::replicas::{REPLICAS, others, publisher};
use super::world::Fleet;

const WITHIN: Duration = Duration::from_secs(7);

#[track_caller]
fn all_report(fleet: &mut Fleet, messages: &[&str]) {
    for replica in REPLICAS {
        let status = fleet.get(replica, "/api/v1/status");
        let problems = status["problems"].as_array().into_iter().flatten();
        assert_eq!(Vec::from_iter(problems.map(|problem| problem["message"].as_str().unwrap())), messages, "{replica}");
    }
}

#[test]
fn errors_that_rise_and_a_missing_name_are_reported_by_every_replica() {
    let mut fleet = Fleet::unwatched(1, &REPLICAS);
    let follower = others(publisher(&fleet))[0];
    let caller = fleet.call(follower, "checkout.shop:8080");
    let fail = |fraction| ["us", "eu", "ap"].map(|region| caller.fail(region, fraction));
    fail(0.2);
    fleet.pass(Duration::from_secs(35));
    all_report(&mut fleet, &[]);

    fail(1.0);
    fleet.pass(WITHIN);
    all_report(&mut fleet, &["checkout.shop:8080 fails 100% of its calls, up from 20%"]);

    fail(0.2);
    fleet.call(follower, "cart.shop:8080");
    fleet.pass(WITHIN);
    all_report(&mut fleet, &["cart.shop:8080 does not exist, and clients in a subscribe to it"]);
}

#[test]
fn every_replica_of_another_cluster_names_an_outage_while_it_lasts() {
    let mut fleet = Fleet::unwatched(3, &REPLICAS);
    let caller = fleet.call("b", "checkout.shop:8080");
    fleet.pass(Duration::from_secs(35));
    for (fraction, expected) in [(1.0, &["b errors_rising", "b path_unhealthy"][..]), (0.0, &[])] {
        ["us", "eu", "ap"].into_iter().for_each(|region| caller.fail(region, fraction));
        fleet.pass(Duration::from_secs(15));
        all_report(&mut fleet, &[]);
        for replica in REPLICAS {
            let status = fleet.get(replica, "/api/v1/status");
            let name = |it: &serde_json::Value| ["cluster", "kind"].map(|key| it[key].as_str().unwrap()).join(" ");
            let mut names = Vec::from_iter(status["incidents"].as_array().into_iter().flatten().map(name));
            names.dedup();
            assert_eq!(names, expected);
        }
    }
}

#[test]
fn the_errors_of_a_canary_are_an_outage_and_move_nothing() {
    let mut fleet = Fleet::unwatched(2, &["a"]);
    let stable = fleet.call("a", "checkout.shop:8080");
    let canary = fleet.call("a", "checkout.shop:9090@checkout.shop:8080+checkout.shop:8080");
    fleet.pass(Duration::from_secs(35));
    let seen = [stable.seen(), canary.seen()];
    canary.fail("us", 1.0);
    fleet.pass(2 * WITHIN);
    let status = fleet.get("a", "/api/v1/status");
    let messages = status["problems"].as_array().into_iter().flatten().map(|it| it["message"].as_str().unwrap());
    assert_eq!(
        Vec::from_iter(messages),
        [
            "checkout.shop:8080 fails 50% of its calls, up from 0%",
            "checkout.shop:9090 fails 100% of its calls, up from 0%"
        ]
    );
    for (caller, seen) in [stable, canary].into_iter().zip(seen) {
        assert!(caller.shares_since(seen, "us").into_iter().all(|share| share == 1.0));
    }
}
