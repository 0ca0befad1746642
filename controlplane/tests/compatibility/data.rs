//! Data directories that the first release wrote open with nothing lost.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use portolan_controlplane::Running;
use portolan_controlplane::catalog::{LiveCatalog, Streams};
use portolan_federation::disk::{DirDisk, Disk as _};
use portolan_federation::net::TokioNet;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::common::{AdsClient, get_json, spoil};
use crate::fixture::{Fixture, call, until};

/// Every object with its stored status. The conditions and per-cluster revisions depend on who reports them.
fn stored(mut policies: Value) -> Value {
    for object in policies["items"].as_array_mut().unwrap() {
        object["status"].as_object_mut().unwrap().retain(|key, _| key != "conditions" && key != "clusters");
    }
    policies
}

async fn has_the_recorded_policy(fixture: &Fixture, running: &Running) {
    let policies = stored(fixture.json("policies.json"));
    until(async || get_json(running, "/api/v1/policies").await["revision"] == policies["revision"]).await;
    assert_eq!(stored(get_json(running, "/api/v1/policies").await), policies);
    assert!(get_json(running, "/api/v1/history").await == fixture.json("history.json"), "the history differs");
    assert_eq!(get_json(running, "/api/v1/policies/Drain/zone-e2").await["status"]["phase"], "Complete");
    let group = &fixture.json("status.json")["policy"]["group"];
    until(async || get_json(running, "/api/v1/status").await["policy"]["group"] == *group).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_keeps_policy_and_history_and_accepts_writes() {
    let fixture = Fixture::unpack();
    let (running, _client) = fixture.as_recorded().await;
    has_the_recorded_policy(&fixture, &running).await;
    let recorded = fixture.json("policies.json");
    let drain = &recorded["items"][0]["status"]["revision"];
    let written = call(&running, "DELETE", &format!("/api/v1/policies/Drain/zone-e2?expectRevision={drain}"), "").await;
    let revision = serde_json::from_str::<Value>(written.body()).unwrap()["revision"].as_u64();
    assert!(revision > recorded["revision"].as_u64(), "{}", written.body());
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_and_a_replica_keep_policy_and_history_without_a_leader() {
    let fixture = Fixture::unpack();
    for data in ["learner", "replica"] {
        let running = fixture.start(data).await;
        has_the_recorded_policy(&fixture, &running).await;
        running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_and_remote_endpoints_are_served_from_the_disk() {
    let fixture = Fixture::unpack();
    spoil(&fixture.path("east-a/a.yaml"));
    let running = fixture.start("voter").await;
    let mut client = AdsClient::connect(&running, "e1", "a.shop:8080").await;
    client.until(|lines| lines.iter().any(|line| line.contains("w1/west-a") && line.ends_with(" 127.0.0.3"))).await;
    assert_eq!(get_json(&running, "/api/v1/endpoints/a.shop").await, fixture.json("endpoints.json"));
    let (status, recorded) = (get_json(&running, "/api/v1/status").await, fixture.json("status.json"));
    assert!(status["sourceRememberedSeconds"].is_u64(), "{status}");
    for field in ["name", "services", "ready", "total", "policy", "topology"] {
        assert_eq!(status["clusters"][1][field], recorded["clusters"][1][field], "{field}");
    }
    // The first release advertises no version, and its saved state has none.
    let (released, own) = (&status["fleet"]["west-a"], &status["fleet"]["east-a"]);
    assert_eq!((&released["versions"], &released["features"]), (&json!(["0.1.0"]), &json!([])));
    assert_eq!(own["features"].as_array().unwrap().len(), portolan_federation::fleet::FEATURES.len());
    running.stop().await;
}

/// Unused plans expire, so the catalog's clock is set to the time of the recording.
#[tokio::test]
async fn plans_are_read_and_written_back() {
    let fixture = Fixture::unpack();
    let recorded = fixture.json("voter/records/plans");
    let used: Duration = serde_json::from_value(recorded["plans"][0]["used"].clone()).unwrap();
    let disk = Arc::new(DirDisk::open(fixture.path("voter"), "east-a/portolan-0").unwrap());
    let streams = Streams {
        topology: watch::channel(fixture.topology.clone()).1,
        local: watch::channel(Arc::default()).1,
        remote: watch::channel(Arc::default()).1,
        policy: watch::channel(None).1,
        demand: watch::channel(Arc::default()).1,
    };
    let catalog =
        LiveCatalog::new("east-a".parse().unwrap(), &streams, disk.clone(), move || Timestamp::UNIX_EPOCH + used);
    disk.remove("plans").unwrap();
    let shutdown = CancellationToken::new();
    shutdown.cancel();
    catalog.run(streams, Arc::new(TokioNet), shutdown).await;
    // A restart marks each plan, and sets the time of its last step to now.
    let (written, mut expected) = (fixture.json("voter/records/plans"), recorded);
    expected["plans"][0]["paced"]["restarted"] = json!(true);
    expected["plans"][0]["paced"]["moved"] = written["plans"][0]["paced"]["moved"].clone();
    // The release ignores these two fields.
    expected["plans"][0]["watched"] = json!(false);
    expected["saved"] = written["saved"].clone();
    assert_eq!(written, expected);
}
