//! Every control plane shows the calls that any replica of any cluster has measured.

use std::time::Duration;

use super::replicas::{REPLICAS, others, publisher};
use super::script::Fleet;

tests![the_calls_at_a_follower_are_shown_by_other_replicas_and_clusters,];

fn the_calls_at_a_follower_are_shown_by_other_replicas_and_clusters() {
    let mut fleet = Fleet::unwatched(1, REPLICAS.len());
    let followers = others(publisher(&fleet));
    fleet.call(followers[0], "checkout.shop:80");
    fleet.pass(Duration::from_secs(35));
    let rates = [followers[0], followers[1], "c1"].map(|at| {
        let measured = fleet.get(at, "/api/v1/dashboard/measured");
        assert_eq!(measured["unmeasured"], serde_json::json!([]), "{at}");
        measured["flows"][0]["rate"].as_f64().unwrap()
    });
    assert!(rates[0] > 0.0 && rates.iter().all(|rate| (rate / rates[0] - 1.0).abs() < 0.15), "{rates:?}");

    fleet.crash(followers[0]);
    fleet.pass(Duration::from_secs(30));
    assert_eq!(fleet.get("c1", "/api/v1/dashboard/measured")["unmeasured"], serde_json::json!(["c0"]));
}
