//! Every replica gives its cluster's answer, and shows what is unknown as unknown.

use std::time::Duration;

use portolan_topology::service::Health;
use serde_json::{Value, json};

use super::replicas::{REPLICAS, others, publisher};
use super::world::{Fleet, host_of};

const PORT: &str = "checkout.shop:8080";

fn pass(fleet: &mut Fleet, seconds: u64) {
    fleet.pass(Duration::from_secs(seconds));
}

fn set_all(fleet: &Fleet, health: Option<Health>) {
    ["a", "b", "c"].into_iter().for_each(|cluster| fleet.set_health(cluster, health));
}

/// The field `key` of each item of `list`.
fn each(list: &Value, key: &str) -> Vec<String> {
    list.as_array().into_iter().flatten().map(|it| it[key].as_str().unwrap().to_owned()).collect()
}

fn problems(fleet: &mut Fleet, at: &str) -> Vec<String> {
    each(&fleet.get(at, "/api/v1/status")["problems"], "message")
}

fn demand(fleet: &mut Fleet, at: &str) -> f64 {
    fleet.get(at, "/api/v1/services")["totals"]["checkout.shop"]["demand"].as_f64().unwrap_or(0.0)
}

/// The share that `explain` at `at` keeps in the client's zone.
fn explained(fleet: &mut Fleet, at: &str) -> f64 {
    let plan = fleet.get(at, "/api/v1/explain/checkout.shop?from=us-1")["plan"].take();
    let home = plan["priorities"][0].as_array().unwrap().iter().find(|it| it["locality"]["zone"] == "us-1");
    home.map_or(0.0, |it| it["share"].as_f64().unwrap())
}

fn set_capacity(fleet: &mut Fleet, per_endpoint: u32) {
    let policy = format!(
        "apiVersion: portolan.dev/v1alpha1\nkind: TrafficPolicy\nmetadata: {{name: checkout, namespace: shop}}\n\
         spec: {{targetRefs: [{{group: '', kind: Service, name: checkout}}], capacity: {{requestsPerSecond: {per_endpoint}}}}}\n"
    );
    fleet.request("a", "PUT", "/api/v1/policies", &policy);
}

#[test]
fn every_replica_explains_the_served_plan_also_after_it_missed_the_failure() {
    let mut fleet = Fleet::unwatched(91, &REPLICAS);
    let (served_by, followers) = (publisher(&fleet), others(publisher(&fleet)));
    let caller = fleet.call(served_by, PORT);
    pass(&mut fleet, 10);
    fleet.crash(followers[1]);
    fleet.set_health("a", Some(Health::NotReady));
    pass(&mut fleet, 5);
    fleet.set_health("a", Some(Health::Ready));
    pass(&mut fleet, 5);
    fleet.bounce(followers[1]);
    let mut served = Vec::new();
    for _ in 0..10 {
        pass(&mut fleet, 10);
        served.push(caller.share("us"));
        for at in &followers {
            let (shown, served) = (explained(&mut fleet, at), caller.share("us"));
            assert!((shown - served).abs() < 0.1, "{at} shows {shown}, and {served} is served");
        }
    }
    assert!(served[0] == 0.0 && served.iter().any(|share| (0.2..0.8).contains(share)), "{served:?}");
}

#[test]
fn replicas_stop_planning_for_a_client_that_has_left() {
    let mut fleet = Fleet::unwatched(92, &REPLICAS);
    let watched =
        |fleet: &mut Fleet| REPLICAS.map(|at| fleet.get(at, "/api/v1/services")["services"][0]["watched"] == true);
    let first = fleet.call("a-1", PORT);
    pass(&mut fleet, 5);
    assert_eq!(watched(&mut fleet), [true; 3]);
    fleet.run_job("a-2", PORT);
    *first.host.lock() = host_of("b");
    fleet.restart("a-1");
    pass(&mut fleet, 40);
    assert_eq!(watched(&mut fleet), [false; 3]);
}

#[test]
fn every_replica_shows_the_loads_of_all_and_names_one_that_is_missing() {
    let mut fleet = Fleet::unwatched(93, &REPLICAS);
    let followers = others(publisher(&fleet));
    followers.iter().for_each(|at| drop(fleet.call(at, PORT)));
    pass(&mut fleet, 15);
    let loads = |fleet: &mut Fleet, at| {
        let answer = fleet.get(at, "/api/v1/loads/checkout.shop");
        (answer["loads"][0]["total"]["requestsPerSecond"].as_f64().unwrap_or(0.0), answer["missingReplicas"].clone())
    };
    for at in REPLICAS {
        let (rate, missing) = loads(&mut fleet, at);
        assert!((360.0..440.0).contains(&rate) && missing.is_null(), "{at}: {rate} {missing}");
    }
    fleet.crash(followers[0]);
    assert_eq!(loads(&mut fleet, followers[1]).1, json!([followers[0]]));
}

#[test]
fn demand_is_held_while_no_pod_is_ready_also_when_its_replica_is_lost() {
    let mut fleet = Fleet::unwatched(94, &["a", "a-1"]);
    let (survivor, lost) = if publisher(&fleet) == "a" { ("a", "a-1") } else { ("a-1", "a") };
    let caller = fleet.call(lost, PORT);
    pass(&mut fleet, 20);
    set_all(&fleet, Some(Health::NotReady));
    pass(&mut fleet, 60);
    let outage = "checkout.shop:8080 has no usable endpoint, and clients in a subscribe to it; an estimated 200 calls/s to \
                  checkout.shop fail";
    assert_eq!((demand(&mut fleet, "b"), problems(&mut fleet, survivor)), (200.0, vec![outage.to_owned()]));

    *caller.host.lock() = host_of(survivor);
    fleet.crash(lost);
    pass(&mut fleet, 60);
    assert_eq!((demand(&mut fleet, "b"), problems(&mut fleet, survivor)), (200.0, vec![outage.to_owned()]));

    caller.calls.lock().per_second = 50.0;
    set_all(&fleet, Some(Health::Ready));
    pass(&mut fleet, 20);
    assert!((45.0..55.0).contains(&demand(&mut fleet, "b")));
    let mut events = fleet.get(survivor, "/api/v1/events?service=checkout.shop")["events"].take();
    events.as_array_mut().unwrap().retain(|event| event["kind"] == "outage");
    let events = each(&events, "message");
    assert!(events[0].starts_with("checkout.shop:8080 has no usable endpoint"), "{events:?}");
    assert!(events.last().unwrap().starts_with("no longer: checkout.shop:8080"), "{events:?}");
}

#[test]
fn scaling_to_zero_is_an_outage_only_for_a_service_that_is_called() {
    const LOCAL: &str = "checkout.shop.svc.cluster.local:8080";
    for (per_second, outages) in [(0.0, 0), (200.0, 1)] {
        let mut fleet = Fleet::unwatched(95, &["a"]);
        let caller = fleet.call("a", LOCAL);
        pass(&mut fleet, 10);
        caller.calls.lock().per_second = per_second;
        pass(&mut fleet, 10);
        fleet.set_health("a", None);
        pass(&mut fleet, 40);
        assert_eq!(problems(&mut fleet, "a").len(), outages, "{per_second}");
        // gRPC subscribes at its first call.
        fleet.call("a", LOCAL);
        pass(&mut fleet, 10);
        assert_eq!(problems(&mut fleet, "a").len(), 1, "{per_second}");
    }
}

#[test]
fn pods_that_refuse_from_the_start_are_an_outage_also_during_a_suspension() {
    let mut fleet = Fleet::unwatched(96, &["a"]);
    ["a", "b", "c"].into_iter().for_each(|cluster| fleet.kill_pods(cluster));
    pass(&mut fleet, 3);
    fleet.call("a", PORT).calls.lock().per_second = 0.0;
    pass(&mut fleet, 15);
    let outage = ["checkout.shop:8080 has no endpoint that accepts connections, and clients in a subscribe to it"];
    assert_eq!(problems(&mut fleet, "a"), outage);
    fleet.request("a", "POST", "/api/v1/overrides/suspensions/path-health", "");
    for _ in 0..30 {
        pass(&mut fleet, 1);
        assert_eq!(problems(&mut fleet, "a"), outage);
    }
}

#[test]
fn pods_that_vanish_while_ready_take_calls_if_nothing_else_can() {
    let mut fleet = Fleet::unwatched(97, &["a"]);
    let caller = fleet.call("a", PORT);
    pass(&mut fleet, 5);
    fleet.set_health("b", None);
    fleet.set_health("a", Some(Health::NotReady));
    pass(&mut fleet, 5);
    assert_eq!(caller.share("ap"), 1.0);
    fleet.set_health("c", Some(Health::NotReady));
    pass(&mut fleet, 5);
    assert_eq!(caller.received.lock().last().unwrap().healthy["eu"], fleet.endpoints["eu"]);
    pass(&mut fleet, 60);
    assert!(caller.received.lock().last().unwrap().healthy.values().all(|it| it.is_empty()));
}

#[test]
fn a_prediction_doubts_unknown_capacity_and_a_zone_that_fails_for_another_cluster() {
    let mut fleet = Fleet::unwatched(98, &["a"]);
    let (_home, abroad) = (fleet.call("a", PORT), fleet.call("b", PORT));
    pass(&mut fleet, 20);
    let predict = |fleet: &mut Fleet| {
        let service = fleet.get("a", "/api/v1/what-if?lose=region=us")["cases"][0]["services"][0].take();
        assert_eq!(service["after"]["outcome"], "ok");
        serde_json::from_value::<Option<Vec<String>>>(service["doubts"].clone()).unwrap().unwrap_or_default()
    };
    assert_eq!(predict(&mut fleet), ["its capacity is unknown"]);
    set_capacity(&mut fleet, 1000);
    assert_eq!(predict(&mut fleet), [""; 0]);
    abroad.fail("eu", 0.29);
    pass(&mut fleet, 15);
    let doubts = predict(&mut fleet);
    assert!(doubts.iter().any(|it| it.starts_with("b reports: eu-1/b ") && it.contains("% errors")), "{doubts:?}");
}

#[test]
fn status_shows_what_a_cluster_receives_and_each_drain_until_it_is_restored() {
    let mut fleet = Fleet::unwatched(99, &["a"]);
    fleet.call("a", PORT);
    set_capacity(&mut fleet, 25);
    for scope in [json!({"cluster": "a"}), json!({"cluster": "b"})] {
        let spec = json!({"scope": scope, "reason": "a test", "over": "0s", "restoreOver": "20s"});
        fleet.request("a", "POST", "/api/v1/drains", &spec.to_string());
    }
    pass(&mut fleet, 15);
    let status = fleet.get("c", "/api/v1/status");
    assert_eq!(status["clusters"][0]["utilizationPercent"], 0);
    assert_eq!(status["received"]["c"], json!({"service": "checkout.shop", "percent": 400}));
    assert_eq!(each(&status["drains"], "phase"), ["Complete"; 2]);

    fleet.request("a", "DELETE", "/api/v1/drains/cluster=b", "");
    pass(&mut fleet, 10);
    let drains = fleet.get("c", "/api/v1/status")["drains"].take();
    assert_eq!(each(&drains, "phase"), ["Complete", "Restoring"]);
    assert!((40..=55).contains(&drains[1]["percent"].as_u64().unwrap()), "{drains}");
    pass(&mut fleet, 12);
    assert_eq!(each(&fleet.get("c", "/api/v1/status")["drains"], "name"), ["cluster-a"]);
}
