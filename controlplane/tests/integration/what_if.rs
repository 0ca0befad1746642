//! `portolan what-if` against two control planes on loopback. The chaos crate's `drill` tests add real load.

use std::sync::Arc;

use portolan_controlplane::config::Options;
use portolan_controlplane::start_with;
use portolan_federation::disk::MemoryDisk;
use portolan_federation::net::TokioNet;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use crate::common::wait::until;
use crate::common::{LIMIT, Ran, Site, command, get, get_json};

const POLICY: &str = "\
apiVersion: portolan.dev/v1alpha1
kind: Drain
metadata: {name: east}
spec: {scope: {region: east}, reason: test, startTime: '2999-01-01T00:00:00Z'}
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_predicts_for_the_services_of_other_clusters_and_changes_nothing() {
    let mut site = Site::new().await;
    site.write("east-a", &[("e1", "127.0.0.2", true), ("e2", "127.0.0.3", true)]);
    let east = site.start("east-a").await;
    let files = [
        ("tokens", "viewer read 0000000000000000\n"),
        ("token", "0000000000000000"),
        ("drain.yaml", POLICY),
        ("bad.yaml", &POLICY.replace("reason", "raeson")),
    ];
    files.iter().for_each(|(name, text)| std::fs::write(site.path(name), text).unwrap());
    let mut options = Options::default();
    options.admin.admin_tokens = Some(site.path("tokens"));
    let (disk, rng) = (Arc::new(MemoryDisk::default()), StdRng::seed_from_u64(8));
    let west = start_with(site.config("west-a"), options, Arc::new(TokioNet), disk, rng).await.unwrap();
    let run = async |line: &str| {
        Ran::of(command(&west, line).current_dir(site.path("")).env("PORTOLAN_ADMIN_TOKEN_FILE", "token"))
            .await
            .combined()
    };
    let synced = async || run("what-if").await.1.ends_with("removed.\n  No client reports any demand: a.shop.\n");
    until(LIMIT, "west-a knows a.shop", synced).await;

    let expected = "\
lose region=east (services: 1 no endpoints)
  LOCALITY   SHARE  REQ/S  UTILIZATION  READY
  e1/east-a  0%     0      -            1 -> 0
  e2/east-a  0%     0      -            1 -> 0

  SERVICE  OUTCOME             REQ/S  UTILIZATION  CAPACITY  PODS NEEDED
  a.shop   ok -> no endpoints  0      -            unknown   unknown

Assumptions, as seen from west-a:
  The demand of clients in the lost scope ends.
  Ramps have ended, and no pod is added or removed.
  No client reports any demand: a.shop.
";
    assert_eq!(run("what-if --lose region=east --lost-demand ends").await, (0, expected.to_owned()));
    for (line, status, text) in [
        ("what-if --lose each-zone --fail-on over-capacity", 0, "lose zone=w1 (services: 1 ok)"),
        ("what-if --lose each-region --fail-on over-capacity", 1, "meet --fail-on:\n  lose region=east: a.shop\n"),
        ("what-if --policy drain.yaml --topology topology.yaml --demand 1.5x", 0, "new topology, demand 1.5x"),
        ("what-if --policy drain.yaml", 0, "Drain/east is not in effect now"),
        ("what-if --policy bad.yaml", 1, "bad.yaml:4:31: unknown field `raeson`"),
        ("what-if --topology drain.yaml", 1, "drain.yaml:"),
        ("what-if --drain cluster=east-b", 1, "did you mean `east-a`?"),
        ("what-if --service b.shop", 1, "did you mean `a.shop`?"),
        ("what-if --port 8080 --lose region=east", 0, "ok -> no endpoints"),
        ("what-if --port 9090", 1, "none of these services has the port 9090"),
        ("what-if --demand 50%", 2, "such as 1.5x"),
        ("drill zone=e1 --yes", 1, "has the role `read`"),
    ] {
        let (found, output) = run(line).await;
        assert!(found == status && output.contains(text), "{line}: {found}: {output}");
    }
    let answer: Value = serde_json::from_str(&run("what-if --drain region=east -o json").await.1).unwrap();
    assert_eq!(answer["cases"][0]["services"][0]["after"]["outcome"], "notDrained");
    assert_eq!(get_json(&east, "/api/v1/what-if?drain=region=east").await["cases"], answer["cases"]);
    assert_eq!(get(east.addresses().admin, "/api/v1/what-if?demand=NaN").await.0, 400);
    assert_eq!(get(west.addresses().admin, "/api/v1/what-if").await.0, 401);
    assert_eq!(get_json(&east, "/api/v1/history").await["changes"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pipeline_can_fail_while_clients_may_be_reconnecting() {
    let (mut site, disk) = (Site::new().await, MemoryDisk::default());
    site.write("east-a", &[("e1", "127.0.0.2", true), ("e2", "127.0.0.3", true)]);
    let one = std::fs::read_to_string(site.path("east-a/a.yaml")).unwrap();
    let many = Vec::from_iter((0..12).map(|number| one.replace("name: a", &format!("name: service-{number}"))));
    std::fs::write(site.path("east-a/a.yaml"), many.join("---\n")).unwrap();
    let mut run = async || {
        let running = site.start_on("east-a", &disk).await;
        let ran = Ran::of(&mut command(&running, "what-if --lose zone=e1 --fail-on in-doubt")).await.combined();
        running.stop().await;
        ran
    };
    let (status, output) = run().await;
    assert!(status == 0 && output.starts_with("lose zone=e1 (services: 12 ok)\n"), "{output}");

    let (status, output) = run().await;
    assert!(status == 1 && output.starts_with("lose zone=e1 (services: 12 ok; 12 in doubt)\n"), "{output}");
    assert_eq!(output.matches("! east-a has restarted, and its demand is unknown").count(), 1, "{output}");
    assert!(!output.contains("OUTCOME"), "it lists every service: {output}");
}
