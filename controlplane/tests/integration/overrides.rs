//! The commands for local overrides as an operator runs them, against control planes on loopback.

use std::sync::Arc;

use portolan_controlplane::{Running, start};
use portolan_federation::disk::MemoryDisk;
use portolan_federation::net::TokioNet;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::common::wait::until_json;
use crate::common::{PROGRAM, Ran, Site, get_json};

/// A control plane, and a shell that runs `portolan` commands against it.
struct Operator(Running);

impl Operator {
    /// Runs a command line, and returns its exit status, standard output and standard error.
    async fn run(&self, line: &str) -> (i32, String, String) {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!(r#"portolan() {{ "$PROGRAM" "$@"; }}; {line}"#)]).env("PROGRAM", PROGRAM);
        let ran = Ran::of(shell.env("PORTOLAN_ADDRESS", self.0.addresses().admin.to_string()).env("USER", "ada")).await;
        (ran.status, ran.out, ran.err)
    }

    async fn ok(&self, line: &str) -> String {
        let (status, out, err) = self.run(line).await;
        assert_eq!((status, err.as_str()), (0, ""), "{line}");
        out
    }

    async fn overrides(&self) -> Vec<Value> {
        get_json(&self.0, "/api/v1/overrides").await["overrides"].as_array().unwrap().clone()
    }
}

/// `east-a`, the only voter, with `a.shop` in both of its zones. No client subscribes, so no endpoint is probed.
async fn east() -> (Site, Operator) {
    let mut site = Site::new().await;
    site.write("east-a", &[("e1", "127.0.0.2", true), ("e2", "127.0.0.3", true)]);
    let east = Operator(site.start("east-a").await);
    until_json(&east.0, "/api/v1/services", "a.shop is known", |it| it["services"][0]["service"] == "a.shop").await;
    (site, east)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_that_a_refused_drain_prints_works_without_a_quorum() {
    let (mut site, east) = east().await;
    site.write("west-a", &[("w1", "127.0.0.4", true)]);
    // `Site::start` uses one seed for all, which would give both clusters the same Raft member ID.
    let (disk, rng) = (Arc::new(MemoryDisk::default()), StdRng::seed_from_u64(8));
    let west = Operator(start(site.config("west-a"), Arc::new(TokioNet), disk, rng).await.unwrap());
    until_json(&west.0, "/api/v1/status", "east-a leads", |it| it["policy"]["leader"] == "east-a").await;
    until_json(&west.0, "/api/v1/services", "a.shop is known", |it| it["services"][0]["service"] == "a.shop").await;
    east.0.stop().await;

    let address = west.0.addresses().admin;
    let flags = format!(r#"--service a.shop --percent 40 --over 30s --reason "it's \$down" --address {address}"#);
    let (status, _, refusal) = west.run(&format!("portolan drain region=east {flags}")).await;
    let suggested = refusal.lines().last().unwrap().trim();
    let flags = format!(r"--service a.shop --percent 40 --over 30s --reason 'it'\''s $down' --address {address}");
    assert_eq!((status, suggested), (1, format!("portolan drain region=east --local {flags}").as_str()), "{refusal}");
    let line = "cluster west-a: drain 40% of region=east (a.shop) by ada, expires in 1h: it's $down\n";
    assert_eq!(west.ok(suggested).await, format!("created in {line}"));
    let status = west.ok("portolan status").await;
    assert!(status.contains("local override in cluster west-a: drain 40% of region=east (a.shop) by ada"), "{status}");

    let (status, _, refusal) = west.run("portolan undrain region=east").await;
    assert!(status == 1 && refusal.ends_with("end it with `portolan undrain region=east --local`\n"), "{refusal}");
    let ended = west.ok("portolan undrain region=east --local").await;
    assert_eq!(ended, "ended in cluster west-a: drain 40% of region=east (a.shop)\n");
    assert!(west.overrides().await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overrides_are_replaced_by_name_and_ended_by_service_or_all_at_once() {
    let (_site, east) = east().await;
    for (line, change) in [
        ("drain zone=e1 --local --dry-run", "created (dry run) in"),
        ("drain zone=e1 --local", "created in"),
        ("drain zone=e1 --local --percent 50 --for 2h", "replaced in"),
        ("drain zone=e1 --local --service a.shop", "created in"),
        ("suspend path-health", "created in"),
        ("suspend path-health --service a.shop", "created in"),
        ("suspend capacity-estimate --for 10m --reason 'load test'", "created in"),
        ("undrain zone=e1 --local --dry-run", "ended (dry run) in"),
        ("undrain zone=e1 --local --service a.shop", "ended in"),
        ("resume path-health", "ended in"),
    ] {
        let out = east.ok(&format!("portolan {line}")).await;
        assert!(out.starts_with(change), "{line}: {out}");
    }
    let mut listed = east.overrides().await;
    for (listed, longest) in listed.iter_mut().zip([600, 7_200]) {
        let fields = listed.as_object_mut().unwrap();
        assert!(fields.remove("at").is_some());
        assert!((1..=longest).contains(&fields.remove("expiresInSeconds").unwrap().as_u64().unwrap()));
    }
    let expected = json!([
        {
            "cluster": "east-a", "name": "local/capacity-estimate", "kind": "suspension", "mechanism": "capacity-estimate",
            "services": [], "reason": "load test", "by": "ada",
        },
        {
            "cluster": "east-a", "name": "local/zone-e1", "kind": "drain", "scope": {"zone": "e1"}, "percent": 50,
            "over": "0s", "restoreOver": "10m", "services": [], "reason": "", "by": "ada",
        },
    ]);
    assert_eq!(json!(listed), expected);
    let ended: Value = serde_json::from_str(&east.ok("portolan resume capacity-estimate -o json").await).unwrap();
    assert_eq!((&ended["change"], &ended["overrides"][0]["name"]), (&json!("ended"), &expected[0]["name"]));

    until_json(&east.0, "/api/v1/status", "east-a leads", |it| it["policy"]["leader"] == "east-a").await;
    east.ok("portolan drain zone=e1 --reason both").await;
    let (status, _, warning) = east.run("portolan undrain zone=e1").await;
    assert!(status == 0 && warning.contains("warning: cluster east-a has a local drain of zone=e1"), "{warning}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_is_explained_and_changes_nothing() {
    let (_site, east) = east().await;
    east.ok("portolan drain zone=e1 --local").await;
    east.ok("portolan suspend path-health").await;
    let long = format!("suspend path-health --reason {}", "x".repeat(501));
    for (line, status, expected) in [
        ("drain region=eest --local", 1, "did you mean `east`?"),
        ("drain zone=e2 --local --service a.shp", 1, "unknown service `a.shp`; did you mean `a.shop`?"),
        ("drain zone=e2 --local", 1, "leaves a.shop without other ready endpoints"),
        ("drain zone=w1 --local --for 169h", 1, "lasts from 1s to 168h, not 169h"),
        ("drain zone=w1 --local --for 0s", 1, "lasts from 1s to 168h"),
        ("drain zone=w1 --local --end-time 2030-01-01T00:00:00Z", 2, "cannot be used with"),
        ("drain zone=w1 --for 1h --reason x", 2, "--local"),
        ("drain zone=w1", 2, "--reason"),
        ("undrain zone=e1 --service a.shop", 2, "--local"),
        (
            "undrain zone=e2 --local",
            1,
            "no local drain of zone=e2; in effect: suspend path-health (all services), drain",
        ),
        ("suspend path-health --service nothing.here", 1, "unknown service `nothing.here`"),
        ("suspend health", 2, "path-health, capacity-estimate"),
        (&long, 1, "longer than 500 characters"),
        ("resume path-health --service a.shop", 1, "no suspension of path-health for exactly a.shop"),
    ] {
        let (exit, out, err) = east.run(&format!("portolan {line}")).await;
        assert!(exit == status && out.is_empty() && err.contains(expected), "{line}: {exit} {out} {err}");
    }
    let names: Vec<_> = east.overrides().await.iter().map(|it| it["name"].clone()).collect();
    assert_eq!(names, ["local/path-health", "local/zone-e1"]);

    let (status, _, warning) = east.run("portolan drain zone=e2 --local --force").await;
    assert!(status == 0 && warning.contains("warning: the drain leaves a.shop"), "{warning}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_are_filtered_by_name_namespace_and_health() {
    let (site, east) = east().await;
    let lists = async |flags: &str| east.ok(&format!("portolan services {flags}")).await.contains("a.shop");
    for (flags, expected) in [
        ("--name A.sh", true),
        ("--name cart", false),
        ("--in-namespace bank,shop", true),
        ("--in-namespace sho -o json", false),
    ] {
        assert_eq!(lists(flags).await, expected, "{flags}");
    }
    for (ready, state) in [(2, "healthy"), (1, "degraded"), (0, "down")] {
        site.write("east-a", &[("e1", "127.0.0.2", ready > 0), ("e2", "127.0.0.3", ready > 1)]);
        until_json(&east.0, "/api/v1/services", state, |it| it["services"][0]["clusters"]["east-a"]["ready"] == ready)
            .await;
        for asked in ["healthy", "degraded", "down"] {
            assert_eq!(lists(&format!("--health {asked}")).await, asked == state, "{state} is listed as {asked}");
        }
    }
}
