//! Every replica gives its cluster's answer, and shows what is unknown as unknown.

use std::time::Duration;

use serde_json::{Value, json};

use super::replicas::{REPLICAS, others, publisher};
use super::script::Fleet;
use crate::history::{Event, PodState, SourceFault, Stop};

tests![
    every_replica_explains_the_served_plan_also_after_it_missed_the_failure,
    replicas_stop_planning_for_a_client_that_has_left,
    every_replica_shows_the_loads_of_all_and_names_one_that_is_missing,
    demand_is_held_while_no_pod_is_ready_also_when_its_replica_is_lost,
    calls_to_a_removed_port_count_as_failing_while_their_client_subscribes,
    scaling_to_zero_is_an_outage_only_for_a_service_that_is_called,
    pods_that_refuse_from_the_start_are_an_outage_also_during_a_suspension,
    pods_that_vanish_while_ready_take_calls_if_nothing_else_can,
    a_prediction_doubts_unknown_capacity_and_a_zone_that_fails_for_another_cluster,
    a_prediction_doubts_the_demand_of_a_cluster_whose_clients_may_be_reconnecting,
    the_calls_of_a_cluster_are_unknown_until_its_clients_have_had_time_to_reach_a_ready_replica,
    a_cluster_that_has_lost_its_disks_waits_for_its_clients,
    status_shows_what_a_cluster_receives_and_each_drain_until_it_is_restored,
];

const PORT: &str = "checkout.shop:80";

fn pass(fleet: &mut Fleet, seconds: u64) {
    fleet.pass(Duration::from_secs(seconds));
}

fn set_all(fleet: &mut Fleet, state: Option<PodState>) {
    ["c0", "c1", "c2"].into_iter().for_each(|cluster| fleet.set_health(cluster, state));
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
    let plan = fleet.get(at, "/api/v1/explain/checkout.shop?from=r0-a")["plan"].take();
    let home = plan["priorities"][0].as_array().unwrap().iter().find(|it| it["locality"]["zone"] == "r0-a");
    home.map_or(0.0, |it| it["share"].as_f64().unwrap())
}

fn set_capacity(fleet: &mut Fleet, per_endpoint: u32) {
    let policy = format!(
        "apiVersion: portolan.dev/v1alpha1\nkind: TrafficPolicy\nmetadata: {{name: checkout, namespace: shop}}\n\
         spec: {{targetRefs: [{{group: '', kind: Service, name: checkout}}], capacity: {{requestsPerSecond: {per_endpoint}}}}}\n"
    );
    fleet.request("c0", "PUT", "/api/v1/policies", &policy);
}

fn every_replica_explains_the_served_plan_also_after_it_missed_the_failure() {
    let mut fleet = Fleet::unwatched(91, REPLICAS.len());
    let (served_by, followers) = (publisher(&fleet), others(publisher(&fleet)));
    let caller = fleet.call(served_by, PORT);
    pass(&mut fleet, 10);
    fleet.crash(followers[1]);
    fleet.set_health("c0", Some(PodState::Unready));
    pass(&mut fleet, 5);
    fleet.set_health("c0", Some(PodState::Healthy));
    pass(&mut fleet, 5);
    fleet.bounce(followers[1]);
    let mut served = Vec::new();
    for _ in 0..10 {
        pass(&mut fleet, 10);
        served.push(caller.share("r0"));
        for at in &followers {
            let (shown, served) = (explained(&mut fleet, at), caller.share("r0"));
            assert!((shown - served).abs() < 0.1, "{at} shows {shown}, and {served} is served");
        }
    }
    assert!(served[0] == 0.0 && served.iter().any(|share| (0.2..0.8).contains(share)), "{served:?}");
}

fn replicas_stop_planning_for_a_client_that_has_left() {
    let mut fleet = Fleet::unwatched(92, REPLICAS.len());
    let watched =
        |fleet: &mut Fleet| REPLICAS.map(|at| fleet.get(at, "/api/v1/services")["services"][0]["watched"] == true);
    let first = fleet.call("c0-1", PORT);
    pass(&mut fleet, 5);
    assert_eq!(watched(&mut fleet), [true; 3]);
    fleet.run_job("c0-2", PORT);
    first.leave();
    fleet.restart("c0-1");
    pass(&mut fleet, 40);
    assert_eq!(watched(&mut fleet), [false; 3]);
}

fn every_replica_shows_the_loads_of_all_and_names_one_that_is_missing() {
    let mut fleet = Fleet::unwatched(93, REPLICAS.len());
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

fn demand_is_held_while_no_pod_is_ready_also_when_its_replica_is_lost() {
    let mut fleet = Fleet::unwatched(94, 2);
    let (survivor, lost) = if publisher(&fleet) == "c0-0" { ("c0-0", "c0-1") } else { ("c0-1", "c0-0") };
    let caller = fleet.call(lost, PORT);
    pass(&mut fleet, 20);
    set_all(&mut fleet, Some(PodState::Unready));
    pass(&mut fleet, 60);
    let outage = "checkout.shop:80 has no usable endpoint, and clients in c0 subscribe to it; an estimated 200 calls/s to \
                  checkout.shop fail";
    assert_eq!((demand(&mut fleet, "c1"), problems(&mut fleet, survivor)), (200.0, vec![outage.to_owned()]));

    caller.move_to(survivor);
    fleet.crash(lost);
    pass(&mut fleet, 60);
    assert_eq!((demand(&mut fleet, "c1"), problems(&mut fleet, survivor)), (200.0, vec![outage.to_owned()]));

    caller.set_rate(50);
    set_all(&mut fleet, Some(PodState::Healthy));
    pass(&mut fleet, 20);
    assert!((45.0..55.0).contains(&demand(&mut fleet, "c1")));
    let mut events = fleet.get(survivor, "/api/v1/events?service=checkout.shop")["events"].take();
    events.as_array_mut().unwrap().retain(|event| event["kind"] == "outage");
    let events = each(&events, "message");
    assert!(events[0].starts_with("checkout.shop:80 has no usable endpoint"), "{events:?}");
    assert!(events.last().unwrap().starts_with("no longer: checkout.shop:80"), "{events:?}");
}

fn calls_to_a_removed_port_count_as_failing_while_their_client_subscribes() {
    let mut fleet = Fleet::unwatched(100, 1);
    let set_port = |fleet: &mut Fleet, target| {
        (0..3).for_each(|cluster| fleet.apply(&Event::Port { service: "checkout.shop".to_owned(), cluster, target }));
    };
    let predict = |fleet: &mut Fleet| {
        ["c0", "c1"].map(|at| {
            let after = fleet.get(at, "/api/v1/what-if?lose=region=r2")["cases"][0]["services"][0]["after"].take();
            (after["outcome"] == "ok", after["unserved"].as_f64().unwrap().round())
        })
    };
    set_port(&mut fleet, Some(9181));
    let (working, stranded) = (fleet.call("c0", PORT), fleet.call("c0", "checkout.shop:81"));
    pass(&mut fleet, 20);
    set_port(&mut fleet, None);
    pass(&mut fleet, 180);
    assert_eq!(predict(&mut fleet), [(false, 200.0); 2]);
    let outage = "checkout.shop:81 does not exist, and clients in c0 subscribe to it; an estimated 200 calls/s to \
                  checkout.shop fail";
    assert_eq!(problems(&mut fleet, "c0"), [outage]);

    // A client that has never reached the port holds nothing.
    stranded.leave();
    pass(&mut fleet, 30);
    fleet.call("c0", "checkout.shop:81");
    pass(&mut fleet, 10);
    working.set_rate(50);
    pass(&mut fleet, 30);
    assert_eq!((predict(&mut fleet), demand(&mut fleet, "c1").round()), ([(true, 0.0); 2], 50.0));
}

fn scaling_to_zero_is_an_outage_only_for_a_service_that_is_called() {
    const LOCAL: &str = "checkout.shop.svc.cluster.local:80";
    for (per_second, outages) in [(0, 0), (200, 1)] {
        let mut fleet = Fleet::unwatched(95, 1);
        let caller = fleet.call("c0", LOCAL);
        pass(&mut fleet, 10);
        caller.set_rate(per_second);
        pass(&mut fleet, 10);
        fleet.set_health("c0", None);
        pass(&mut fleet, 40);
        assert_eq!(problems(&mut fleet, "c0").len(), outages, "{per_second}");
        // gRPC subscribes at its first call.
        fleet.call("c0", LOCAL);
        pass(&mut fleet, 10);
        assert_eq!(problems(&mut fleet, "c0").len(), 1, "{per_second}");
    }
}

fn pods_that_refuse_from_the_start_are_an_outage_also_during_a_suspension() {
    let mut fleet = Fleet::unwatched(96, 1);
    ["c0", "c1", "c2"].into_iter().for_each(|cluster| fleet.set_health(cluster, Some(PodState::Refusing)));
    pass(&mut fleet, 3);
    fleet.call("c0", PORT).set_rate(0);
    pass(&mut fleet, 15);
    let outage = ["checkout.shop:80 has no endpoint that accepts connections, and clients in c0 subscribe to it"];
    assert_eq!(problems(&mut fleet, "c0"), outage);
    fleet.request("c0", "POST", "/api/v1/overrides/suspensions/path-health", "");
    for _ in 0..30 {
        pass(&mut fleet, 1);
        assert_eq!(problems(&mut fleet, "c0"), outage);
    }
}

fn pods_that_vanish_while_ready_take_calls_if_nothing_else_can() {
    let mut fleet = Fleet::unwatched(97, 1);
    let caller = fleet.call("c0", PORT);
    pass(&mut fleet, 5);
    fleet.set_health("c1", None);
    fleet.set_health("c0", Some(PodState::Unready));
    pass(&mut fleet, 5);
    assert_eq!(caller.share("r2"), 1.0);
    fleet.set_health("c2", Some(PodState::Unready));
    pass(&mut fleet, 5);
    assert_eq!(caller.last().healthy["r1"], fleet.endpoints["r1"]);
    pass(&mut fleet, 60);
    assert!(caller.last().healthy.values().all(|it| it.is_empty()));
}

fn a_prediction_doubts_unknown_capacity_and_a_zone_that_fails_for_another_cluster() {
    let mut fleet = Fleet::unwatched(98, 1);
    let (_home, abroad) = (fleet.call("c0", PORT), fleet.call("c1", PORT));
    pass(&mut fleet, 20);
    let predict = |fleet: &mut Fleet| {
        let service = fleet.get("c0", "/api/v1/what-if?lose=region=r0")["cases"][0]["services"][0].take();
        assert_eq!(service["after"]["outcome"], "ok");
        serde_json::from_value::<Option<Vec<String>>>(service["doubts"].clone()).unwrap().unwrap_or_default()
    };
    assert_eq!(predict(&mut fleet), ["its capacity is unknown"]);
    set_capacity(&mut fleet, 1000);
    assert_eq!(predict(&mut fleet), [""; 0]);
    abroad.fail("r1", 0.29);
    pass(&mut fleet, 15);
    let doubts = predict(&mut fleet);
    assert!(doubts.iter().any(|it| it.starts_with("c1 reports: r1-a/c1 ") && it.contains("% errors")), "{doubts:?}");
}

fn a_prediction_doubts_the_demand_of_a_cluster_whose_clients_may_be_reconnecting() {
    let mut fleet = Fleet::unwatched(100, REPLICAS.len());
    fleet.call("c0", PORT);
    set_capacity(&mut fleet, 1000);
    pass(&mut fleet, 20);
    let doubts = |fleet: &mut Fleet| {
        ["c0-0", "c0-1", "c0-2", "c1"].map(|at| {
            let service = fleet.get(at, "/api/v1/what-if?lose=region=r0")["cases"][0]["services"][0].take();
            serde_json::from_value::<Option<Vec<String>>>(service["doubts"].clone()).unwrap().unwrap_or_default()
        })
    };
    for replica in REPLICAS {
        fleet.restart(replica);
        pass(&mut fleet, 10);
    }
    assert_eq!(doubts(&mut fleet), [[""; 0]; 4], "its clients always had a replica");

    REPLICAS.into_iter().for_each(|replica| fleet.crash(replica));
    pass(&mut fleet, 60);
    REPLICAS.into_iter().for_each(|replica| fleet.bounce(replica));
    pass(&mut fleet, 10);
    assert_eq!(doubts(&mut fleet), [["c0 has restarted, and its demand is unknown until its clients reconnect"]; 4]);
    pass(&mut fleet, 145);
    assert_eq!(doubts(&mut fleet), [[""; 0]; 4]);
}

fn the_calls_of_a_cluster_are_unknown_until_its_clients_have_had_time_to_reach_a_ready_replica() {
    let mut fleet = Fleet::unwatched(101, 2);
    fleet.call("c0", PORT);
    let spec = json!({"scope": {"cluster": "c2"}, "reason": "a test", "over": "0s"});
    fleet.request("c1", "POST", "/api/v1/drains", &spec.to_string());
    // The reason of `Drained`, and the others that take the calls of `c0` for unknown.
    let after = |fleet: &mut Fleet, seconds: u64| {
        pass(fleet, seconds - 10);
        fleet.request("c1", "POST", "/api/v1/drill/counts", "{}");
        pass(fleet, 10);
        let [drain, prediction, traffic, counts] =
            ["policies/Drain/cluster-c2", "what-if?lose=region=r0", "dashboard/measured", "drill/counts"]
                .map(|path| fleet.get("c1", &format!("/api/v1/{path}")));
        let drained = drain["status"]["conditions"].as_array().unwrap().iter().find(|it| it["type"] == "Drained");
        let is_old = |it: &Value| it["record"]["second"].as_f64().unwrap() < counts["now"].as_f64().unwrap() - 10.0;
        let found = [
            drained.unwrap()["reason"].as_str(),
            prediction.to_string().contains("c0 has restarted").then_some("what-if"),
            (traffic["unmeasured"] == json!(["c0"])).then_some("dashboard"),
            counts["replicas"]
                .as_array()
                .unwrap()
                .iter()
                .filter(|it| it["cluster"] == "c0")
                .all(is_old)
                .then_some("drill"),
        ];
        Vec::from_iter(found.into_iter().flatten()).join(" ")
    };
    assert_eq!(after(&mut fleet, 30), "Drained");

    fleet.apply(&Event::Source { cluster: 0, fault: SourceFault::Stale });
    fleet.restart("c0-0");
    assert_eq!(after(&mut fleet, 170), "Drained", "its clients can use the other replica");
    fleet.restart("c0-1");
    assert_eq!(after(&mut fleet, 170), "NotMeasured what-if dashboard drill");
    fleet.apply(&Event::Heal);
    assert_eq!(after(&mut fleet, 60), "Measuring what-if dashboard");
    assert_eq!(after(&mut fleet, 110), "Drained");
}

fn a_cluster_that_has_lost_its_disks_waits_for_its_clients() {
    for replicas in [1, 2] {
        let mut fleet = Fleet::unwatched(102, replicas);
        let spec = json!({"scope": {"cluster": "c2"}, "reason": "a test", "over": "0s"});
        fleet.request("c1", "POST", "/api/v1/drains", &spec.to_string());
        let after = |fleet: &mut Fleet, seconds| {
            pass(fleet, seconds);
            let drain = fleet.get("c1", "/api/v1/policies/Drain/cluster-c2");
            let drained = drain["status"]["conditions"].as_array().unwrap().iter().find(|it| it["type"] == "Drained");
            drained.unwrap()["reason"].clone()
        };
        assert_eq!(after(&mut fleet, 15), "Drained", "a first start has no clients to wait for");

        (0..replicas).for_each(|replica| {
            fleet.apply(&Event::Restart { cluster: 0, replica, how: Stop::Wiped, seconds: 60 });
        });
        assert_eq!(after(&mut fleet, 100), "Measuring", "{replicas} replicas");
        assert_eq!(after(&mut fleet, 125), "Drained", "{replicas} replicas");
    }
}

fn status_shows_what_a_cluster_receives_and_each_drain_until_it_is_restored() {
    let mut fleet = Fleet::unwatched(99, 1);
    fleet.call("c0", PORT);
    set_capacity(&mut fleet, 25);
    for scope in [json!({"cluster": "c0"}), json!({"cluster": "c1"})] {
        let spec = json!({"scope": scope, "reason": "a test", "over": "0s", "restoreOver": "20s"});
        fleet.request("c0", "POST", "/api/v1/drains", &spec.to_string());
    }
    pass(&mut fleet, 15);
    let status = fleet.get("c2", "/api/v1/status");
    assert_eq!(status["clusters"][0]["utilizationPercent"], 0);
    assert_eq!(status["received"]["c2"], json!({"service": "checkout.shop", "percent": 400}));
    assert_eq!(each(&status["drains"], "phase"), ["Complete"; 2]);

    fleet.request("c0", "DELETE", "/api/v1/drains/cluster=c1", "");
    pass(&mut fleet, 10);
    let drains = fleet.get("c2", "/api/v1/status")["drains"].take();
    assert_eq!(each(&drains, "phase"), ["Complete", "Restoring"]);
    assert!((40..=55).contains(&drains[1]["percent"].as_u64().unwrap()), "{drains}");
    pass(&mut fleet, 12);
    assert_eq!(each(&fleet.get("c2", "/api/v1/status")["drains"], "name"), ["cluster-c0"]);
}
