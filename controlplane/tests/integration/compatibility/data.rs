//! Data directories written by each release open without data loss.

use std::io::ErrorKind;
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

use super::fixture::{Fixture, RELEASES};
use crate::common::wait::{until, until_json};
use crate::common::{AdsClient, LIMIT, call, get_json, spoil};

/// Every object with only its stored status. The other status fields depend on the reporting control plane.
fn stored(mut policies: Value) -> Value {
    for object in policies["items"].as_array_mut().unwrap() {
        let reported = ["conditions", "clusters", "remainingRequestsPerSecond"];
        object["status"].as_object_mut().unwrap().retain(|key, _| !reported.contains(&key.as_str()));
    }
    policies
}

async fn has_the_recorded_policy(fixture: &Fixture, running: &Running) {
    let policies = stored(fixture.json("policies.json"));
    until_json(running, "/api/v1/policies", "policy is loaded", |it| it["revision"] == policies["revision"]).await;
    assert_eq!(stored(get_json(running, "/api/v1/policies").await), policies);
    assert!(get_json(running, "/api/v1/history").await == fixture.json("history.json"), "the history differs");
    assert_eq!(get_json(running, "/api/v1/policies/Drain/zone-e2").await["status"]["phase"], "Complete");
    let group = &fixture.json("status.json")["policy"]["group"];
    until_json(running, "/api/v1/status", "the group is known", |it| it["policy"]["group"] == *group).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_keeps_policy_and_history_and_accepts_writes() {
    for release in RELEASES {
        let fixture = Fixture::unpack(release);
        let (running, _client) = fixture.as_recorded().await;
        has_the_recorded_policy(&fixture, &running).await;
        let recorded = fixture.json("policies.json");
        let drain = &recorded["items"][0]["status"]["revision"];
        let written =
            call(&running, "DELETE", &format!("/api/v1/policies/Drain/zone-e2?expectRevision={drain}"), "").await;
        let revision = serde_json::from_str::<Value>(written.body()).unwrap()["revision"].as_u64();
        assert!(revision > recorded["revision"].as_u64(), "{}", written.body());
        running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_and_a_replica_keep_policy_and_history_without_a_leader() {
    for release in RELEASES {
        let fixture = Fixture::unpack(release);
        for data in ["learner", "replica"] {
            let running = fixture.start(data).await;
            has_the_recorded_policy(&fixture, &running).await;
            running.stop().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_and_remote_endpoints_are_served_from_the_disk() {
    for release in RELEASES {
        let fixture = Fixture::unpack(release);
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
        // 0.1.0 advertises neither a version nor features. 0.1.1 advertises itself as 0.1.0, with features.
        let (released, own) = (&status["fleet"]["west-a"], &status["fleet"]["east-a"]);
        let features = recorded["fleet"]["west-a"].get("features").cloned().unwrap_or(json!([]));
        let version = if release == "0.1.1" { "0.1.0" } else { release };
        assert_eq!((&released["versions"], &released["features"]), (&json!([version]), &features));
        assert_eq!(own["features"].as_array().unwrap().len(), portolan_federation::fleet::FEATURES.len());
        running.stop().await;
    }
}

/// Unused plans expire, so the catalog's clock is set to the time of the recording.
#[tokio::test]
async fn plans_are_read_and_written_back() {
    for release in RELEASES {
        let fixture = Fixture::unpack(release);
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
        // 0.1.0 ignores these two fields.
        expected["plans"][0]["watched"] = json!(false);
        expected["saved"] = written["saved"].clone();
        assert_eq!(written, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn journals_path_health_overrides_and_events_are_kept() {
    for release in &RELEASES[1..] {
        let fixture = Fixture::unpack(release);
        let (running, _client) = fixture.as_recorded().await;
        // The last change of west-a's services is only in its journal.
        assert_eq!(get_json(&running, "/api/v1/services").await, fixture.json("services.json"));

        let without = |mut list: Value, field: &str| {
            list.as_array_mut().unwrap().iter_mut().for_each(|item| drop(item.as_object_mut().unwrap().remove(field)));
            list
        };
        let paths = without(fixture.json("status.json")["paths"].take(), "forMs");
        assert_eq!(paths[0]["state"], "degraded");
        until_json(&running, "/api/v1/status", "paths are loaded", |it| it["paths"][0].is_object()).await;
        assert_eq!(without(get_json(&running, "/api/v1/status").await["paths"].take(), "forMs"), paths);

        let overrides = |mut answer: Value| without(answer["overrides"].take(), "expiresInSeconds");
        assert_eq!(overrides(get_json(&running, "/api/v1/overrides").await), overrides(fixture.json("overrides.json")));

        // The recorded answer ends with the events of the recording's own restart.
        let (recorded, events) = (fixture.json("events.json"), get_json(&running, "/api/v1/events?limit=10000").await);
        let (recorded, events) = (recorded["events"].as_array().unwrap(), events["events"].as_array().unwrap());
        let stored = recorded.iter().rposition(|event| event["kind"] == "start").unwrap();
        assert!(stored > 1_000 && events[..stored] == recorded[..stored], "the events differ");
        running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_restored_whole() {
    for release in &RELEASES[1..] {
        let (backup, other) = (Fixture::unpack(release).json("backup.json"), Fixture::unpack("0.1.0"));
        let (running, _client) = other.as_recorded().await;
        let restored = call(&running, "POST", "/api/v1/restore", &backup.to_string()).await;
        assert_eq!(restored.status(), 200, "{}", restored.body());
        assert!(get_json(&running, "/api/v1/backup").await["policy"] == backup["policy"], "the policy differs");
        running.stop().await;
    }
}

/// A checksum that is no longer understood would let damage pass as a record of an earlier release.
#[test]
fn checksums_still_reveal_damage() {
    for release in &RELEASES[2..] {
        let fixture = Fixture::unpack(release);
        let disk = DirDisk::open(fixture.path("replica"), "east-a/portolan-1").unwrap();
        let records = disk.list("").unwrap();
        assert!(records.iter().any(|record| record == "policy-copy"), "{records:?}");
        for record in records {
            assert!(disk.read(&record).unwrap().is_some(), "{record}");
            let path = fixture.path("replica/records").join(&record);
            let mut bytes = std::fs::read(&path).unwrap();
            let first = bytes.iter().position(|byte| !byte.is_ascii_whitespace()).unwrap();
            bytes[first] ^= 1;
            std::fs::write(path, bytes).unwrap();
            assert_eq!(disk.read(&record).unwrap_err().kind(), ErrorKind::InvalidData, "{record}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watermark_still_reveals_a_lost_store() {
    for release in &RELEASES[2..] {
        let fixture = Fixture::unpack(release);
        std::fs::write(fixture.path("voter/store/db"), "").unwrap();
        let Err(error) = fixture.try_start("voter").await else { panic!("the voter started without its policy") };
        let error = format!("{error:?}");
        assert!(error.contains("it is empty, but has been written before"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_ports_and_accepted_routes_are_kept() {
    for release in &RELEASES[2..] {
        let fixture = Fixture::unpack_archive(release, "gateways.tar.gz");
        let record = "voter/records/network-gateway";
        let mut expected = fixture.json(record);
        let running = fixture.start("voter").await;
        // The manifest has a rejected edit, so only the stored version can be served.
        let rule = &fixture.json("route.json")["rules"][0];
        let is_served = |it: &Value| {
            let backend = |rule: &Value| rule["backends"][0]["plan"]["service"].clone();
            it["rules"][0]["matches"] == rule["matches"] && backend(&it["rules"][0]) == backend(rule)
        };
        until_json(&running, "/api/v1/explain/b.shop?from=e1", "the route is served", is_served).await;

        // Nobody is connected now, and probes of the Envoy fail. So the record is written anew, from what was read.
        let envoy = &mut expected["envoys"]["127.0.0.4"];
        (envoy["acked"]["connected"], envoy["health"]["up"]) = (json!(false), json!(false));
        envoy["paths"]["west-a"]["up"] = json!(false);
        expected["wanted"] = json!([]);
        until(LIMIT, "the gateway's state is written back", async || fixture.json(record) == expected).await;
        running.stop().await;
    }
}
