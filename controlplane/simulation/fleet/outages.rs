//! Every replica of a cluster reports the outages of its clients within 10 s.

use std::time::Duration;

use super::replicas::{REPLICAS, others, publisher};
use super::script::Fleet;
use crate::history::{Event, PodState, Route, Scope};

tests![
    errors_that_rise_and_a_missing_name_are_reported_by_every_replica,
    every_replica_of_another_cluster_names_an_outage_while_it_lasts,
    the_errors_of_a_canary_are_an_outage_and_move_nothing,
];

const WITHIN: Duration = Duration::from_secs(7);

#[track_caller]
fn all_report(fleet: &mut Fleet, messages: &[&str]) {
    for replica in REPLICAS {
        let status = fleet.get(replica, "/api/v1/status");
        let problems = status["problems"].as_array().into_iter().flatten();
        assert_eq!(Vec::from_iter(problems.map(|problem| problem["message"].as_str().unwrap())), messages, "{replica}");
    }
}

fn errors_that_rise_and_a_missing_name_are_reported_by_every_replica() {
    let mut fleet = Fleet::unwatched(1, REPLICAS.len());
    let follower = others(publisher(&fleet))[0];
    let caller = fleet.call(follower, "checkout.shop:80");
    let fail = |fraction| ["r0", "r1", "r2"].map(|region| caller.fail(region, fraction));
    fail(0.2);
    fleet.pass(Duration::from_secs(35));
    all_report(&mut fleet, &[]);

    fail(1.0);
    fleet.pass(WITHIN);
    all_report(&mut fleet, &["checkout.shop:80 fails 100% of its calls, up from 20%"]);

    fail(0.2);
    fleet.call(follower, "cart.shop:80");
    fleet.pass(WITHIN);
    all_report(&mut fleet, &["cart.shop:80 does not exist, and clients in c0 subscribe to it"]);
}

fn every_replica_of_another_cluster_names_an_outage_while_it_lasts() {
    let mut fleet = Fleet::unwatched(3, REPLICAS.len());
    let caller = fleet.call("c1", "checkout.shop:80");
    fleet.pass(Duration::from_secs(35));
    for (fraction, expected) in [(1.0, &["c1 errors_rising", "c1 path_unhealthy"][..]), (0.0, &[])] {
        ["r0", "r1", "r2"].into_iter().for_each(|region| caller.fail(region, fraction));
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

fn the_errors_of_a_canary_are_an_outage_and_move_nothing() {
    let mut fleet = Fleet::unwatched(2, 1);
    let (service, canary) = ("checkout.shop".to_owned(), "checkout-canary.shop".to_owned());
    (0..3).for_each(|cluster| fleet.apply(&Event::Scale { service: canary.clone(), cluster, pods: 2 }));
    fleet.apply(&Event::Route { service, route: Some(Route { canary_percent: 50, primary: false }) });
    let caller = fleet.call("c0", "checkout.shop:80");
    fleet.pass(Duration::from_secs(35));
    let seen = caller.seen();
    fleet.apply(&Event::Pods { service: Some(canary), scope: Scope::Cluster(0), state: PodState::Failing });
    fleet.pass(2 * WITHIN);
    let status = fleet.get("c0", "/api/v1/status");
    let messages = status["problems"].as_array().into_iter().flatten().map(|it| it["message"].as_str().unwrap());
    assert_eq!(
        Vec::from_iter(messages),
        [
            "checkout-canary.shop:80 fails 100% of its calls, up from 0%",
            "checkout.shop:80 fails 50% of its calls, up from 0%"
        ]
    );
    assert!(caller.shares_since(seen, "r0").into_iter().all(|share| share == 1.0));
}
