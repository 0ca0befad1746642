//! `portolan events` and the latency metrics, on a control plane with the real planner, sockets and command line.

use std::process::Stdio;

use portolan_controlplane::Running;
use portolan_controlplane::catalog::served::{Catalog as _, NameScope, PortRef, Query, Served};
use portolan_federation::disk::{Disk, MemoryDisk};
use portolan_topology::names::Locality;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::time::timeout;

use crate::common::wait::{until, until_json};
use crate::common::{AdsClient, LIMIT, Ran, Site, command, get, get_json};

const BOTH: [(&str, &str, bool); 2] = [("e1", "127.0.0.2", true), ("e2", "127.0.0.3", true)];
const ONE: [(&str, &str, bool); 2] = [("e1", "127.0.0.2", false), BOTH[1]];

/// The exit status, and standard output followed by standard error.
async fn run(running: &Running, line: &str) -> (i32, String) {
    Ran::of(&mut command(running, line)).await.combined()
}

async fn events(running: &Running, query: &str) -> Vec<Value> {
    get_json(running, &format!("/api/v1/events?{query}")).await["events"].as_array().unwrap().clone()
}

async fn event(running: &Running, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let find = |list: &Value| list["events"].as_array().unwrap().iter().find(|event| holds(event)).cloned();
    find(&until_json(running, "/api/v1/events", what, |list| find(list).is_some()).await).unwrap()
}

async fn metric(running: &Running, name: &str) -> f64 {
    let (_, text) = get(running.addresses().metrics, "/metrics").await;
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap().parse().unwrap()
}

/// The one move of a shift in which all traffic of `e1` went between the two zones.
fn all_moved(from: &str, to: &str, services: usize) -> Value {
    let share =
        |zone, before, after| json!({"destination": format!("{zone}/east-a"), "before": before, "after": after});
    json!([{"source": "e1/east-a", "serviceCount": services, "shares": [share(from, 100, 0), share(to, 0, 100)]}])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_and_its_end_are_one_shift_each_and_survive_a_restart() {
    let (mut site, disk) = (Site::new().await, MemoryDisk::default());
    site.write("east-a", &BOTH);
    let running = site.start_on("east-a", &disk).await;
    let mut client = AdsClient::connect(&running, "e1", "a.shop").await;
    client.next().await;
    let drain = "drain zone=e1 --reason kernel --over 2s --restore-over 2s";
    until(LIMIT, "the drain is accepted", async || run(&running, drain).await.0 == 0).await;
    event(&running, "e1 is drained", |it| it["cause"] == "drain" && it["moves"] == all_moved("e1", "e2", 1)).await;
    assert_eq!(run(&running, "undrain zone=e1").await.0, 0);
    event(&running, "e1 is restored", |it| it["cause"] == "drainEnded" && it["moves"] == all_moved("e2", "e1", 1))
        .await;
    assert_eq!(metric(&running, "portolan_policy_commit_seconds_count").await, 2.0);
    assert_eq!(metric(&running, r#"portolan_events_total{kind="shift"}"#).await, 2.0);
    running.stop().await;

    let running = site.start_on("east-a", &disk).await;
    until(LIMIT, "the drain is accepted", async || run(&running, "drain zone=e2 --reason later").await.0 == 0).await;
    event(&running, "the drain is recorded", |it| it["message"].as_str().unwrap().contains("later")).await;
    let (status, table) = run(&running, "events a.shop --since 1h").await;
    let table = regex::Regex::new(r"(?m)^.{21}| \(over \ds\)|r\d+ |, version.*").unwrap().replace_all(&table, "");
    let lines: Vec<_> = table.lines().map(str::trim).filter(|line| !line.starts_with("cluster")).collect();
    // The catalog and the history see a revision at about the same time, so their events come in either order.
    let (policy, rest): (Vec<_>, Vec<_>) = lines.into_iter().partition(|line| line.starts_with("policy"));
    assert_eq!(
        (status, policy, rest),
        (
            0,
            vec![
                "policy    by ada: applied Drain/zone-e1 (kernel)",
                "policy    by ada: deleted Drain/zone-e1",
                "policy    by ada: applied Drain/zone-e2 (later)",
            ],
            vec![
                "KIND      EVENT",
                "start     this replica started",
                "shift     a.shop: drained by zone-e1",
                "from e1/east-a: e1/east-a 100% → 0%, e2/east-a 0% → 100%",
                "shift     a.shop: the drain zone-e1 ended",
                "from e1/east-a: e2/east-a 100% → 0%, e1/east-a 0% → 100%",
                "start     this replica started",
            ]
        )
    );
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn following_prints_shifts_nacks_and_overrides_and_only_acks_of_changes_are_timed() {
    let mut site = Site::new().await;
    site.write("east-a", &BOTH);
    let running = site.start("east-a").await;
    let mut follower = command(&running, "events a.shop --follow -o json").stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    let mut next = async |kind: &str| loop {
        let line = timeout(LIMIT, lines.next_line()).await.unwrap().unwrap().unwrap();
        let event: Value = serde_json::from_str(&line).unwrap();
        if event["kind"] == kind {
            return event;
        }
    };
    next("start").await;
    let mut client = AdsClient::connect(&running, "e1", "a.shop").await;
    client.next().await;
    site.write("east-a", &ONE);
    client.next().await;
    let shift = next("shift").await;
    assert_eq!(shift["message"], "cluster east-a lost ready endpoints");
    assert_eq!(shift["moves"], all_moved("e1", "e2", 1));
    site.write("east-a", &[BOTH[1], ("e2", "127.0.0.4", true)]);
    client.nack().await;
    assert_eq!(next("nack").await["message"], "client test NACKed EDS: I do not like it");
    // The stream's requests are handled in order, so all three answers have been counted.
    assert_eq!(metric(&running, "portolan_xds_propagation_seconds_count").await, 1.0);
    assert!(metric(&running, "portolan_plan_seconds_count").await >= 2.0);
    assert_eq!(run(&running, "suspend path-health --reason noisy").await.0, 0);
    assert_eq!(next("override").await["message"], "local override by ada: suspend path-health (all services): noisy");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_gets_a_fix() {
    let mut site = Site::new().await;
    site.write("east-a", &BOTH);
    let running = site.start("east-a").await;
    until(LIMIT, "a.shop is known", async || run(&running, "events a.shop").await.0 == 0).await;
    for (line, status, text) in [
        ("events a.shpo", 1, "unknown service `a.shpo`; did you mean `a.shop`?"),
        ("events a.shpo --follow", 1, "did you mean `a.shop`?"),
        ("events --since yesterday", 2, "not a duration"),
        ("events --since -5m", 2, "cannot be negative"),
        ("events --since 0s", 0, "no events"),
        ("events --since 876000h", 0, "this replica started"),
        ("events --limit 0", 0, "raise --limit"),
    ] {
        let found = run(&running, line).await;
        assert!(found.0 == status && found.1.contains(text), "{line}: {found:?}");
    }
    let (status, body) = get(running.addresses().admin, "/api/v1/events?since=5").await;
    assert!(status == 400 && body.contains("`since`: not a duration"), "{body}");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_failover_of_a_thousand_services_is_one_small_event() {
    let (mut site, disk) = (Site::new().await, MemoryDisk::default());
    let file = site.path("east-a/all.yaml");
    let mut versions = [BOTH, ONE].map(|endpoints| {
        site.write("east-a", &endpoints);
        let one = std::fs::read_to_string(site.path("east-a/a.yaml")).unwrap();
        let renamed = (0..1000).map(|number| one.replace("name: a", &format!("name: service-{number}")));
        renamed.collect::<Vec<_>>().join("---\n")
    });
    std::fs::write(&file, std::mem::take(&mut versions[0])).unwrap();
    let running = site.start_on("east-a", &disk).await;
    let client: Locality =
        serde_json::from_value(json!({"region": "east", "zone": "e1", "cluster": "east-a"})).unwrap();
    let watch = |number| {
        let service = format!("service-{number}.shop").parse().unwrap();
        let query = Query { service, port: PortRef::First, scope: NameScope::Federation, client: client.clone() };
        running.catalog().watch(query)
    };
    let mut plans: Vec<_> = (0..1000).map(watch).collect();
    for plan in &mut plans {
        timeout(LIMIT, plan.wait_for(|served| matches!(served, Served::Present(_)))).await.unwrap().unwrap();
    }
    std::fs::write(file.with_extension("new"), &versions[1]).unwrap();
    std::fs::rename(file.with_extension("new"), &file).unwrap();
    let shift = event(&running, "all services fail over", |it| it["moves"] == all_moved("e1", "e2", 1000)).await;
    assert_eq!(metric(&running, r#"portolan_events_total{kind="shift"}"#).await, 1.0);
    let own = events(&running, "service=service-7.shop").await.into_iter().find(|it| it["id"] == shift["id"]).unwrap();
    assert_eq!((&own["services"], &own["moves"]), (&json!(["service-7.shop"]), &all_moved("e1", "e2", 1)));
    running.stop().await;
    let size = |record: &String| disk.read(record).unwrap().unwrap().len();
    let saved: usize = disk.list("events").unwrap().iter().map(size).sum();
    assert!((20_000..60_000).contains(&saved), "{saved} bytes");
}
