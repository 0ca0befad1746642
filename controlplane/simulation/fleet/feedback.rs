//! Plans follow what calls experience: path health, capacity estimates and demand.

use std::time::Duration;

use portolan_topology::estimate::replay::replay;
use portolan_topology::estimate::{PathState, PathStatus};
use serde_json::{Value, json};

use super::caller::Caller;
use super::replicas::{REPLICAS, others, publisher};
use super::script::{Fleet, clusters, host_of};
use crate::history::{Call, Event, Name};

tests![
    failing_calls_move_the_plan_of_their_port_alone_and_status_reports_why,
    the_recording_of_a_troubled_port_replays_to_the_same_decisions,
    status_names_a_service_whose_calls_keep_leaving_the_region,
    an_unreachable_path_stays_avoided_over_a_restart,
    a_client_that_starts_during_an_outage_is_moved_without_a_report,
    blocked_probes_and_a_restart_move_nothing,
    probes_that_become_blocked_are_no_outage_of_a_name_without_gateways,
    a_cluster_that_blocks_probes_keeps_its_share_while_its_control_plane_is_down,
    cut_links_between_control_planes_move_nothing,
    calls_leave_sick_pods_for_clusters_whose_control_planes_are_stale,
    an_unreachable_gateway_loses_its_share,
    observe_reports_without_shifting_and_off_forgets,
    local_overrides_drain_and_clear_what_was_learned,
    suspend_and_resume_reset_path_health_without_a_pause,
    suspend_and_resume_at_a_follower_reset_every_replica_even_if_they_reach_the_publisher_late,
    a_step_of_demand_spills_at_once_and_a_restart_moves_nothing,
    reported_utilization_becomes_a_capacity_in_every_cluster,
    suspend_and_resume_reset_capacity_estimates_without_a_pause,
    cluster_local_calls_stay_and_take_room_from_the_others,
    calls_that_find_no_endpoint_take_no_room_from_another_port,
    reports_at_one_replica_move_the_clients_of_all,
    a_replica_that_loses_the_publisher_with_the_pods_evaluates_paths_alone_and_hands_over,
];

const PORT: &str = "checkout.shop:80";
const EXPLAIN: &str = "/api/v1/explain/checkout.shop?from=r0-a";

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A fleet with one replica in `c0`, and a caller there whose calls have succeeded for a while.
fn healthy(seed: u64) -> (Fleet, Caller) {
    let mut fleet = Fleet::unwatched(seed, 1);
    let caller = fleet.call("c0", PORT);
    fleet.pass(seconds(15));
    assert_eq!(caller.share("r0"), 1.0);
    (fleet, caller)
}

/// Lets time pass until the caller has nearly left its own region, and returns how long that took.
fn leaves(fleet: &mut Fleet, caller: &Caller) -> Duration {
    let start = fleet.elapsed();
    fleet.until("the caller leaves its region", |_| caller.share("r0") < 0.05);
    fleet.elapsed() - start
}

#[track_caller]
fn stayed_since(seen: usize, caller: &Caller) {
    let shares = caller.shares_since(seen, "r0");
    assert!(shares.iter().all(|share| *share == 1.0), "{shares:?}");
}

#[track_caller]
fn avoided_since(seen: usize, caller: &Caller) {
    let shares = caller.shares_since(seen, "r0");
    assert!(shares.iter().all(|share| *share < 0.05), "{shares:?}");
}

/// The port, destination zone and state of each path that `status` shows at `at`.
fn paths(fleet: &mut Fleet, at: &str) -> Value {
    let status = fleet.get(at, "/api/v1/status");
    let paths = status["paths"].as_array().unwrap().iter();
    paths.map(|path| json!([path["port"], path["destination"]["zone"], path["state"]])).collect()
}

/// Applies a TrafficPolicy with these fields to `checkout.shop`.
fn apply(fleet: &mut Fleet, fields: &str) {
    let policy = format!(
        "apiVersion: portolan.dev/v1alpha1\nkind: TrafficPolicy\nmetadata: {{name: checkout, namespace: shop}}\n\
         spec: {{targetRefs: [{{group: '', kind: Service, name: checkout}}], {fields}}}\n"
    );
    fleet.request("c0", "PUT", "/api/v1/policies", &policy);
}

/// Drops all packets to the pods of `c0`.
fn lose_pods(fleet: &Fleet, nodes: &[&str], caller: &Caller) {
    nodes.iter().for_each(|node| fleet.partition(&host_of(node), &["pods-c0"]));
    caller.fail("r0", 1.0);
}

fn failing_calls_move_the_plan_of_their_port_alone_and_status_reports_why() {
    let mut fleet = Fleet::unwatched(31, 1);
    let (broken, other) = (fleet.call("c0", PORT), fleet.call("c0", "checkout.shop:81"));
    fleet.pass(seconds(15));
    let seen = other.seen();
    broken.fail("r0", 1.0);
    assert!(leaves(&mut fleet, &broken) < seconds(5));
    fleet.pass(seconds(10));
    assert!((broken.share("r1") - 0.7).abs() < 0.02, "failover weights hold: {}", broken.share("r1"));
    stayed_since(seen, &other);

    assert_eq!(paths(&mut fleet, "c0"), json!([[80, "r0-a", "degraded"]]));
    let explained = fleet.get("c0", EXPLAIN);
    let path = &explained["paths"][0];
    assert_eq!((&path["evidence"]["kind"], &path["shareBefore"]), (&json!("errors"), &json!(1.0)), "{explained:#}");
    assert!(path["evidence"]["ratio"].as_f64().unwrap() > 0.5, "{path}");
    assert_eq!(explained["demand"], 400.0, "both ports");
    assert_eq!(fleet.get("c1", EXPLAIN)["limits"][0]["state"], "degraded", "other clusters know where the load goes");

    broken.fail("r0", 0.0);
    for _ in 0..30 {
        if broken.share("r0") < 1.0 {
            fleet.pass(seconds(10));
        }
    }
    assert_eq!(broken.share("r0"), 1.0, "it returns within five minutes");
    fleet.pass(seconds(10));
    assert_eq!(paths(&mut fleet, "c0"), json!([]));
}

fn the_recording_of_a_troubled_port_replays_to_the_same_decisions() {
    let (mut fleet, caller) = healthy(47);
    caller.fail("r0", 0.5);
    fleet.pass(seconds(20));
    assert_eq!(caller.share("r0"), 1.0, "the default leaves only outages");
    let notes = fleet.get("c0", EXPLAIN);
    assert_eq!((&notes["modes"]["outagesOnly"], &notes["paths"][0]["enforced"]), (&json!(true), &json!(false)));
    apply(&mut fleet, "pathHealth: Enforce");
    leaves(&mut fleet, &caller);
    let recording = fleet.get("c0", "/api/v1/recordings/checkout.shop").to_string();
    let decisions = replay(&recording).unwrap();
    let states = |paths: &[PathStatus]| paths.iter().map(|it| (it.destination.clone(), it.state)).collect::<Vec<_>>();
    decisions.iter().for_each(|it| assert_eq!(states(&it.replayed), states(&it.recorded)));
    assert!(decisions.iter().flat_map(|it| &it.replayed).any(|it| it.state == PathState::Degraded), "{decisions:?}");
}

fn status_names_a_service_whose_calls_keep_leaving_the_region() {
    let mut fleet = Fleet::unwatched(46, REPLICAS.len());
    let follower = others(publisher(&fleet))[0];
    let caller = fleet.call(follower, PORT);
    let notes = |fleet: &mut Fleet, at| fleet.get(at, "/api/v1/status")["serviceNotes"]["checkout.shop"].clone();
    fleet.pass(seconds(15));
    caller.fail("r0", 1.0);
    fleet.pass(seconds(55));
    assert_eq!(notes(&mut fleet, follower), Value::Null);
    fleet.pass(seconds(20));
    for node in REPLICAS {
        let note = "100% of calls leave the region, because calls within the region fail or are slow";
        assert_eq!(notes(&mut fleet, node), json!([note]), "{node}");
    }
}

fn an_unreachable_path_stays_avoided_over_a_restart() {
    let (mut fleet, caller) = healthy(32);
    lose_pods(&fleet, &["c0"], &caller);
    assert!(leaves(&mut fleet, &caller) < seconds(5));
    fleet.pass(seconds(8));
    assert_eq!(paths(&mut fleet, "c0"), json!([[80, "r0-a", "unreachable"]]));
    let seen = caller.seen();
    fleet.restart("c0");
    fleet.pass(seconds(20));
    assert!(caller.seen() > seen, "the caller has reconnected");
    avoided_since(seen, &caller);
    assert_eq!(paths(&mut fleet, "c0"), json!([[80, "r0-a", "unreachable"]]));
}

fn a_client_that_starts_during_an_outage_is_moved_without_a_report() {
    let (mut fleet, caller) = healthy(33);
    caller.set_rate(0);
    fleet.pass(seconds(12));
    fleet.crash("c0");
    lose_pods(&fleet, &["c0"], &caller);
    fleet.bounce("c0");
    assert!(leaves(&mut fleet, &caller) < seconds(8));
    assert_eq!(paths(&mut fleet, "c0"), json!([[80, "r0-a", "unreachable"]]));
}

fn blocked_probes_and_a_restart_move_nothing() {
    let mut fleet = Fleet::unwatched(34, 1);
    fleet.partition("c0-0", &["pods-c0"]);
    let (busy, idle) = (fleet.call("c0", PORT), fleet.call("c0", "checkout.shop:81"));
    idle.set_rate(0);
    fleet.pass(seconds(35));
    fleet.restart("c0");
    fleet.pass(seconds(35));
    [busy, idle].iter().for_each(|caller| stayed_since(1, caller));
    assert_eq!(paths(&mut fleet, "c0"), json!([]));
}

fn probes_that_become_blocked_are_no_outage_of_a_name_without_gateways() {
    let mut clusters = clusters(1);
    for network in [1, 2] {
        (clusters[network].network, clusters[network].hand_written) = (network, true);
    }
    let mut fleet = Fleet::of(47, clusters);
    fleet.pass(seconds(5));
    let call = Call { service: "checkout.shop".to_owned(), name: Name::Short, ..Call::default() };
    fleet.apply(&Event::Call { client: 1, call, rate: 200 });
    fleet.pass(seconds(10));
    fleet.partition("c0-0", &["pods-c0"]);
    for _ in 0..90 {
        fleet.pass(seconds(1));
        let status = fleet.get("c0", "/api/v1/status");
        let mut messages =
            status["problems"].as_array().into_iter().flatten().map(|it| it["message"].as_str().unwrap());
        assert_eq!(messages.find(|it| it.starts_with(PORT)), None);
    }
}

fn a_cluster_that_blocks_probes_keeps_its_share_while_its_control_plane_is_down() {
    let mut fleet = Fleet::unwatched(42, 1);
    fleet.partition("c0-0", &["pods-c1"]);
    apply(&mut fleet, "capacity: {requestsPerSecond: 50}");
    let caller = fleet.call("c0", PORT);
    fleet.pass(seconds(20));
    let (seen, share) = (caller.seen(), caller.share("r1"));
    fleet.crash("c1");
    fleet.pass(seconds(20));
    let shares = caller.shares_since(seen, "r1");
    assert!(share > 0.2 && shares.iter().all(|it| *it == share), "{shares:?}");
}

fn cut_links_between_control_planes_move_nothing() {
    let (mut fleet, caller) = healthy(35);
    caller.fail("r0", 1.0);
    leaves(&mut fleet, &caller);
    fleet.pass(seconds(10));
    let (seen, local) = (caller.seen(), fleet.call("c0", "checkout.shop:81"));
    fleet.pass(seconds(2));
    fleet.partition("c0-0", &["c1-0", "c2-0"]);
    fleet.pass(super::LONGER_THAN_STALE_AFTER);
    stayed_since(1, &local);
    let shares = caller.shares_since(seen, "r1");
    assert!(shares.iter().all(|share| (share - 0.7).abs() < 0.05), "{shares:?}");
}

fn calls_leave_sick_pods_for_clusters_whose_control_planes_are_stale() {
    for unreachable in [false, true] {
        let (mut fleet, caller) = healthy(44);
        fleet.partition("c0-0", &["c1-0", "c2-0"]);
        fleet.pass(super::LONGER_THAN_STALE_AFTER);
        if unreachable {
            lose_pods(&fleet, &["c0"], &caller);
        } else {
            caller.fail("r0", 1.0);
        }
        assert!(leaves(&mut fleet, &caller) < seconds(5), "unreachable: {unreachable}");
        let seen = caller.seen();
        fleet.pass(seconds(10));
        avoided_since(seen, &caller);
    }
}

fn an_unreachable_gateway_loses_its_share() {
    let mut clusters = clusters(1);
    (clusters[1].network, clusters[1].hand_written) = (1, true);
    let mut fleet = Fleet::of(45, clusters);
    fleet.pass(seconds(5));
    let caller = fleet.call("c0", PORT);
    fleet.request("c0", "POST", "/api/v1/overrides/drains", r#"{"scope": {"region": "r0"}}"#);
    fleet.pass(seconds(15));
    assert!((caller.share("r1") - 0.7).abs() < 0.02, "{}", caller.share("r1"));

    let start = fleet.elapsed();
    fleet.partition("c0-0", &["pods-c1"]);
    caller.fail("r1", 1.0);
    fleet.until("the caller leaves the gateway", |_| caller.share("r1") == 0.0);
    assert!(fleet.elapsed() - start < seconds(5));
    assert_eq!(paths(&mut fleet, "c0"), json!([[80, null, "unreachable"]]));
}

fn observe_reports_without_shifting_and_off_forgets() {
    let (mut fleet, caller) = healthy(36);
    apply(&mut fleet, "pathHealth: Observe");
    let seen = caller.seen();
    lose_pods(&fleet, &["c0"], &caller);
    fleet.pass(seconds(10));
    stayed_since(seen, &caller);
    assert_eq!(paths(&mut fleet, "c0"), json!([[80, "r0-a", "unreachable"]]));
    assert_eq!(fleet.get("c0", EXPLAIN)["paths"][0]["enforced"], false);

    apply(&mut fleet, "pathHealth: Enforce");
    leaves(&mut fleet, &caller);
    apply(&mut fleet, "pathHealth: 'Off'");
    fleet.until("the caller is back", |_| caller.share("r0") == 1.0);
    fleet.pass(seconds(2));
    assert_eq!(paths(&mut fleet, "c0"), json!([]));
}

fn local_overrides_drain_and_clear_what_was_learned() {
    let (mut fleet, caller) = healthy(43);
    caller.fail("r0", 1.0);
    leaves(&mut fleet, &caller);
    fleet.request("c0", "POST", "/api/v1/overrides/suspensions/path-health", "{}");
    fleet.until("the caller is back", |_| caller.share("r0") == 1.0);
    caller.fail("r0", 0.0);
    fleet.pass(seconds(3));
    let seen = caller.seen();
    fleet.request("c0", "DELETE", "/api/v1/overrides/suspensions/path-health", "");
    fleet.pass(seconds(5));
    stayed_since(seen, &caller);

    fleet.request("c0", "POST", "/api/v1/overrides/drains", r#"{"scope": {"region": "r0"}}"#);
    assert!(leaves(&mut fleet, &caller) < seconds(2));
    fleet.pass(seconds(5));
    for at in ["c0", "c1"] {
        assert_eq!(fleet.get(at, "/api/v1/status")["overrides"][0]["cluster"], "c0", "{at}");
    }
}

/// Suspends path health at the replica `at`, and resumes it without a pause.
fn reset_path_health(fleet: &mut Fleet, at: &str) {
    fleet.request(at, "POST", "/api/v1/overrides/suspensions/path-health", "{}");
    fleet.request(at, "DELETE", "/api/v1/overrides/suspensions/path-health", "");
}

/// Makes the caller's own region look unhealthy, although it works again.
fn mislead(fleet: &mut Fleet, caller: &Caller) {
    caller.fail("r0", 1.0);
    leaves(fleet, caller);
    fleet.pass(seconds(3));
    caller.fail("r0", 0.0);
    fleet.pass(seconds(2));
    assert!(caller.share("r0") < 0.5, "{}", caller.share("r0"));
}

fn suspend_and_resume_reset_path_health_without_a_pause() {
    let (mut fleet, caller) = healthy(46);
    for round in 0..3 {
        mislead(&mut fleet, &caller);
        reset_path_health(&mut fleet, "c0");
        fleet.pass(seconds(2));
        assert_eq!((caller.share("r0"), paths(&mut fleet, "c0")), (1.0, json!([])), "round {round}");
        fleet.pass(seconds(15));
    }
}

fn suspend_and_resume_at_a_follower_reset_every_replica_even_if_they_reach_the_publisher_late() {
    let mut fleet = Fleet::unwatched(47, REPLICAS.len());
    let (publisher, followers) = (publisher(&fleet), others(publisher(&fleet)));
    let caller = fleet.call(followers[1], PORT);
    let (at, siblings) = (host_of(followers[0]), [host_of(publisher), host_of(followers[1])]);
    let siblings = siblings.each_ref().map(String::as_str);
    for cut_off in [false, true] {
        fleet.pass(seconds(15));
        mislead(&mut fleet, &caller);
        if cut_off {
            fleet.partition(&at, &siblings);
        }
        reset_path_health(&mut fleet, followers[0]);
        fleet.repair(&at, &siblings);
        fleet.pass(seconds(if cut_off { 10 } else { 2 }));
        assert_eq!(caller.share("r0"), 1.0, "cut off: {cut_off}");
        for node in REPLICAS {
            assert_eq!(paths(&mut fleet, node), json!([]), "{node}, cut off: {cut_off}");
        }
    }
}

fn a_step_of_demand_spills_at_once_and_a_restart_moves_nothing() {
    let (mut fleet, caller) = healthy(37);
    apply(&mut fleet, "capacity: {requestsPerSecond: 133}");
    fleet.pass(seconds(3));
    assert_eq!(caller.share("r0"), 1.0, "half of the capacity is used");
    let start = fleet.elapsed();
    caller.set_rate(640);
    fleet.until("the region is not overloaded", |_| 640.0 * caller.share("r0") < 399.0);
    assert!(fleet.elapsed() - start < seconds(3));
    fleet.pass(seconds(10));
    assert_eq!(
        fleet.get("c1", "/api/v1/services")["totals"]["checkout.shop"],
        json!({"demand": 640.0, "capacity": 1197.0})
    );
    assert_eq!(fleet.get("c0", "/api/v1/status")["clusters"][0]["utilizationPercent"], 160);

    let (seen, share) = (caller.seen(), caller.share("r0"));
    fleet.restart("c0");
    fleet.pass(seconds(40));
    let shares = caller.shares_since(seen, "r0");
    assert!(shares.len() > 1 && shares.iter().all(|it| (it - share).abs() < 0.01), "{share}, then {shares:?}");
}

fn reported_utilization_becomes_a_capacity_in_every_cluster() {
    let mut fleet = Fleet::unwatched(38, 1);
    let caller = fleet.call("c0", PORT);
    caller.set_rate(420);
    fleet.report_utilization(Some(100));
    fleet.pass(seconds(15));
    assert!(420.0 * caller.share("r0") < 300.0, "{}", caller.share("r0"));
    for at in ["c0", "c1"] {
        let explained = fleet.get(at, EXPLAIN);
        let load =
            explained["loads"].as_array().unwrap().iter().find(|load| load["locality"]["region"] == "r0").unwrap();
        assert_eq!(load["capacitySource"], "reported", "{at}: {explained:#}");
        assert!((load["capacity"].as_f64().unwrap() - 300.0).abs() < 45.0, "{at}: {load}");
    }
}

fn suspend_and_resume_reset_capacity_estimates_without_a_pause() {
    let mut fleet = Fleet::unwatched(48, 1);
    fleet.call("c0", PORT);
    fleet.report_utilization(Some(100));
    fleet.pass(seconds(15));
    fleet.report_utilization(None);
    fleet.pass(seconds(3));
    let is_estimated = |fleet: &mut Fleet| {
        fleet.get("c0", EXPLAIN)["loads"].as_array().unwrap().iter().any(|load| load["capacitySource"] == "reported")
    };
    reset_path_health(&mut fleet, "c0");
    fleet.pass(seconds(1));
    assert!(is_estimated(&mut fleet), "another mechanism was reset");
    fleet.request("c0", "POST", "/api/v1/overrides/suspensions/capacity-estimate", "{}");
    fleet.request("c0", "DELETE", "/api/v1/overrides/suspensions/capacity-estimate", "");
    fleet.pass(seconds(1));
    assert!(!is_estimated(&mut fleet));
}

fn cluster_local_calls_stay_and_take_room_from_the_others() {
    let (mut fleet, caller) = healthy(39);
    apply(&mut fleet, "capacity: {requestsPerSecond: 100}");
    let local = fleet.call("c0", "checkout.shop.svc.cluster.local:80");
    fleet.pass(seconds(10));
    stayed_since(1, &local);
    assert!((caller.share("r0") - 0.2).abs() < 0.06, "240 fit, and 200 cannot move: {}", caller.share("r0"));
    assert_eq!(fleet.get("c1", "/api/v1/services")["totals"]["checkout.shop"]["demand"], 400.0);
}

fn calls_that_find_no_endpoint_take_no_room_from_another_port() {
    const ONLY_IN_R2: &str = "{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {name: admin, namespace: shop}, \
        spec: {targetRefs: [{group: '', kind: Service, name: checkout, sectionName: admin}], locality: {allowedRegions: [r2]}}}";
    for name in ["checkout.shop:81", "checkout.shop.svc.cluster.local:81"] {
        let mut fleet = Fleet::unwatched(39, REPLICAS.len());
        fleet.apply(&Event::Port { service: "checkout.shop".to_owned(), cluster: 2, target: None });
        apply(&mut fleet, "capacity: {requestsPerSecond: 100}, locality: {failback: {holdDown: 1s, ramp: 1s}}");
        let followers = others(publisher(&fleet));
        let (caller, _) = (fleet.call(followers[0], PORT), fleet.call(followers[1], name));
        fleet.pass(seconds(15));
        assert!(caller.share("r0") < 0.7, "{name}: 240 of 400 fit: {}", caller.share("r0"));
        fleet.write("c0", ONLY_IN_R2);
        fleet.until("the calls return", |_| caller.share("r0") == 1.0);
        assert_eq!(fleet.get("c1", "/api/v1/services")["totals"]["checkout.shop"]["demand"], 400.0, "{name}");
        fleet.request("c0", "DELETE", "/api/v1/policies/TrafficPolicy/shop/admin", "");
        fleet.pass(seconds(8));
        assert!(caller.share("r0") < 0.7, "{name}: {}", caller.share("r0"));
    }
}

fn reports_at_one_replica_move_the_clients_of_all() {
    let mut fleet = Fleet::unwatched(40, REPLICAS.len());
    let followers = others(publisher(&fleet));
    let (caller, idle) = (fleet.call(followers[0], PORT), fleet.call(followers[1], PORT));
    idle.set_rate(0);
    fleet.pass(seconds(15));
    caller.fail("r0", 1.0);
    assert!(leaves(&mut fleet, &idle) < seconds(5));
    fleet.pass(seconds(10));
    avoided_since(caller.seen(), &caller);
    for node in REPLICAS {
        assert_eq!(paths(&mut fleet, node), json!([[80, "r0-a", "degraded"]]), "{node}");
    }
}

fn a_replica_that_loses_the_publisher_with_the_pods_evaluates_paths_alone_and_hands_over() {
    // One of the followers becomes the next publisher, and the other hands over to it.
    for follower in [0, 1] {
        let mut fleet = Fleet::unwatched(41, REPLICAS.len());
        let lost = publisher(&fleet);
        let rest = others(lost);
        let caller = fleet.call(rest[follower], PORT);
        fleet.pass(seconds(15));
        fleet.lease.cut.lock().insert(lost);
        fleet.partition(&host_of(lost), &[&host_of(rest[0]), &host_of(rest[1]), "c1-0", "c2-0"]);
        lose_pods(&fleet, &REPLICAS, &caller);
        assert!(leaves(&mut fleet, &caller) < seconds(5));
        let seen = caller.seen();
        fleet.until("another replica publishes", |fleet| fleet.publishers().iter().any(|node| *node != lost));
        fleet.pass(seconds(10));
        avoided_since(seen, &caller);
        for node in rest {
            assert_eq!(paths(&mut fleet, node), json!([[80, "r0-a", "unreachable"]]), "{node}");
        }
    }
}
