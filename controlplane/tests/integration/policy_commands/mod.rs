//! The policy commands, against a single-voter control plane on loopback.

mod edits;
mod federation;

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use portolan_controlplane::Running;
use portolan_controlplane::catalog::served::{Catalog as _, NameScope, PortRef, Query, Served};
use portolan_controlplane::config::{Config, SourceFrom, TopologyFrom};
use portolan_controlplane::source::{Source, SourceStatus};
use portolan_federation::disk::MemoryDisk;
use portolan_topology::names::{Locality, ServiceId};
use portolan_topology::service::{Endpoint, Health, LocalService, LocalServices, Port};
use portolan_topology::topology::Topology;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::watch;

use crate::common::{Ran, command, start};
use crate::launch;

const TOPOLOGY: &str = "
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: test}
spec:
  regions:
    - name: us-east
      zones: [us-east-1a, us-east-1b]
      clusters:
        - {name: use1-a, controlPlane: {address: 127.0.0.1, voter: true}}
";

const POLICY: &str = "
apiVersion: portolan.dev/v1alpha1
kind: TrafficPolicy
metadata: {name: checkout, namespace: shop}
spec:
  targetRefs: [{group: '', kind: Service, name: checkout}]
  timeout: 2s
";

/// A running control plane; its inputs live as long as it does.
struct ControlPlane {
    running: Running,
    _topology: watch::Sender<Arc<Topology>>,
    _services: watch::Sender<Arc<LocalServices>>,
    _status: watch::Sender<Arc<SourceStatus>>,
    _folder: tempfile::TempDir,
}

/// `checkout.shop` with an endpoint in both zones, `cart.shop` with one in us-east-1b alone.
fn services() -> LocalServices {
    let service = |id: &str, zones: &[&str]| {
        let id: ServiceId = id.parse().unwrap();
        let endpoint = |last: usize| Endpoint {
            address: SocketAddr::from(([127, 10, 0, u8::try_from(last).unwrap()], 8080)),
            weight: NonZeroU32::MIN,
            health: Health::Ready,
            shard: None,
        };
        let zones = zones.iter().enumerate();
        let zones = zones.map(|(number, zone)| (Some(zone.parse().unwrap()), vec![endpoint(number + 1)])).collect();
        let ports = vec![Port { number: 80, name: None }];
        (
            id.clone(),
            Arc::new(LocalService { id, ports, endpoints: [(80, zones)].into(), capacity: None, warmup: None }),
        )
    };
    let both = &["us-east-1a", "us-east-1b"];
    let services = [service("checkout.shop", both), service("cart.shop", &["us-east-1b"])].into();
    LocalServices { synced: true, services }
}

impl ControlPlane {
    async fn start() -> Self {
        let (topology, _) = Topology::parse("topology.yaml", TOPOLOGY).unwrap();
        let folder = launch::prepare(TOPOLOGY);
        let (topology, topology_stream) = watch::channel(Arc::new(topology));
        let (services, services_stream) = watch::channel(Arc::new(services()));
        let (status, status_stream) = watch::channel(Arc::default());
        let config = Config {
            topology: TopologyFrom::Given(topology_stream),
            source: SourceFrom::Given(Source {
                services: services_stream,
                gateways: watch::channel(Arc::default()).1,
                status: status_stream,
            }),
            ..launch::config(folder.path(), "use1-a")
        };
        let running = start(config, Arc::new(MemoryDisk::default())).await.unwrap();
        Self { running, _topology: topology, _services: services, _status: status, _folder: folder }
    }

    /// Runs `portolan` with `words` as arguments and `input` on standard input.
    async fn run(&self, words: &[&str], input: &str) -> Ran {
        let mut command = command(&self.running, "");
        let mut child =
            command.args(words).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        // A command that reads no input may be gone before this.
        let _ = stdin.write_all(input.as_bytes()).await;
        drop(stdin);
        child.wait_with_output().await.unwrap().into()
    }

    /// Asserts that a command succeeded, and returns its output.
    #[track_caller]
    fn done(ran: Ran) -> String {
        assert_eq!(ran.status, 0, "{ran:?}");
        ran.out
    }

    async fn ok(&self, words: &[&str], input: &str) -> String {
        Self::done(self.run(words, input).await)
    }

    /// Runs a command that must fail, and returns its standard error.
    async fn fails(&self, status: i32, words: &[&str], input: &str) -> String {
        let ran = self.run(words, input).await;
        assert_eq!((ran.status, ran.out.as_str()), (status, ""), "{words:?} {ran:?}");
        ran.err
    }

    /// Waits until clients in us-east-1a send this share of `checkout.shop` to their own zone.
    async fn own_share_becomes(&self, wanted: f64) {
        let client = Locality {
            region: "us-east".parse().unwrap(),
            zone: Some("us-east-1a".parse().unwrap()),
            cluster: "use1-a".parse().unwrap(),
        };
        let service = "checkout.shop".parse().unwrap();
        let query = Query { service, port: PortRef::First, scope: NameScope::Federation, client: client.clone() };
        let share = |served: &Served| match served {
            Served::Present(service) => {
                let localities = service.plan.priorities.iter().flatten();
                Some(localities.filter(|it| it.locality == client).map(|it| it.share).sum::<f64>())
            }
            _ => None,
        };
        let mut slot = self.running.catalog().watch(query);
        let there = slot.wait_for(|served| share(served).is_some_and(|share| (share - wanted).abs() < 0.01));
        tokio::time::timeout(Duration::from_secs(20), there).await.expect("the share does not come").unwrap();
    }
}

/// The revision in `… at rN`.
fn revision(written: &str) -> u64 {
    written.trim().rsplit_once("at r").unwrap_or_else(|| panic!("{written:?}")).1.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_is_applied_read_guarded_rolled_back_and_removed() {
    let portolan = ControlPlane::start().await;
    let key = "TrafficPolicy/shop/checkout";
    let apply = |more: &'static [&str]| [&["policy", "apply", "-f", "-"], more].concat();

    assert_eq!(
        portolan.ok(&apply(&["--dry-run"]), POLICY).await,
        "TrafficPolicy/shop/checkout would be created (dry run)\n"
    );
    assert_eq!(portolan.ok(&["policy", "list"], "").await, "no policy objects\n");
    // Larger than most HTTP servers' body limit.
    let long = format!("# {}{POLICY}", "x".repeat(3 << 20));
    assert!(portolan.ok(&apply(&["--dry-run"]), &long).await.contains("would be created"));

    let written = portolan.ok(&apply(&["--expect-revision", "0"]), POLICY).await;
    let first = revision(&written);
    assert_eq!(written, format!("TrafficPolicy/shop/checkout created at r{first}\n"));
    assert_eq!(portolan.ok(&apply(&[]), POLICY).await, "TrafficPolicy/shop/checkout unchanged\n");

    // What is printed can be applied again as it is.
    let yaml = portolan.ok(&["policy", "get", key, "-o", "yaml", "--consistent"], "").await;
    assert!(yaml.contains("timeout: 2s") && yaml.contains(&format!("revision: {first}")), "{yaml}");
    assert!(yaml.contains("by: ada"), "{yaml}");
    assert_eq!(portolan.ok(&apply(&[]), &yaml).await, "TrafficPolicy/shop/checkout unchanged\n");
    let json = portolan.ok(&["policy", "get", "trafficpolicy/shop/checkout", "-o", "json"], "").await;
    assert_eq!(portolan.ok(&apply(&[]), &json).await, "TrafficPolicy/shop/checkout unchanged\n");

    let slower = POLICY.replace("2s", "3s");
    let refused = portolan.fails(1, &apply(&["--expect-revision", "0"]), &slower).await;
    assert_eq!(
        refused,
        format!(
            "portolan: TrafficPolicy/shop/checkout is at revision {first}, but was expected not to exist; nothing was \
             written. Read the object again and retry\n"
        )
    );
    let second = revision(&portolan.ok(&apply(&[]), &slower).await);
    assert!(second > first);

    let to = first.to_string();
    let back = portolan.ok(&["policy", "rollback", key, "--to-revision", &to], "").await;
    assert_eq!(back, format!("TrafficPolicy/shop/checkout changed at r{}\n", revision(&back)));
    assert!(portolan.ok(&["policy", "get", key, "-o", "yaml"], "").await.contains("timeout: 2s"));

    portolan.ok(&["policy", "delete", key], "").await;
    let gone = portolan.fails(1, &["policy", "get", key], "").await;
    assert_eq!(gone, "portolan: TrafficPolicy/shop/checkout not found\n");
    let history = portolan.ok(&["policy", "history", key], "").await;
    let changes: Vec<&str> = history.lines().skip(1).filter_map(|line| line.split_whitespace().nth(5)).collect();
    assert_eq!(changes, ["written", "written", "written", "removed"]);
    portolan.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_moves_traffic_away_and_undrain_gives_it_back() {
    let portolan = ControlPlane::start().await;
    portolan.own_share_becomes(1.0).await;
    let drain = ["drain", "zone=us-east-1a", "--reason", "kernel upgrade", "--over", "0s", "--restore-over", "0s"];
    let drained = portolan.ok(&drain, "").await;
    assert_eq!(drained, format!("Drain/zone-us-east-1a created at r{}\n", revision(&drained)));
    portolan.own_share_becomes(0.0).await;

    let waited = portolan.run(&[&drain[..], &["--wait", "--timeout", "1m"]].concat(), "").await;
    assert!(waited.status == 0 && waited.err.ends_with("100%; Drained: True (Drained)\n"), "{waited:?}");
    let listed = portolan.ok(&["policy", "list", "--kind", "drain", "-o", "wide"], "").await;
    let line = listed.lines().nth(1).unwrap_or_default();
    let cells: Vec<&str> = line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect();
    assert_eq!((cells[2], cells[4], cells[7]), ("zone-us-east-1a", "zone=us-east-1a", "ada"), "{listed}");

    // A drain of one service is a separate object, and does not replace the drain of the whole zone.
    let one = portolan.ok(&["drain", "zone=us-east-1a", "--reason", "x", "--service", "cart.shop"], "").await;
    assert!(one.starts_with("Drain/zone-us-east-1a-") && one.contains(" created at r"), "{one}");
    let listed = portolan.ok(&["policy", "list"], "").await;
    assert_eq!(listed.lines().count(), 3, "{listed}");

    let other = portolan.fails(1, &["undrain", "zone=us-east-1b"], "").await;
    assert_eq!(other, "portolan: zone=us-east-1b is not drained; drained: zone=us-east-1a\n");
    portolan.ok(&["undrain", "zone=us-east-1a"], "").await;
    assert_eq!(portolan.ok(&["policy", "list"], "").await, "no policy objects\n");
    portolan.own_share_becomes(1.0).await;
    portolan.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_first_names_the_services_that_it_would_leave_without_endpoints() {
    let portolan = ControlPlane::start().await;
    let refused = portolan.fails(1, &["drain", "zone=us-east-1b", "--reason", "x"], "").await;
    assert_eq!(
        refused,
        "portolan: the drain leaves cart.shop without other ready endpoints, so the drained endpoints would keep \
         serving; use --force or `force: true` to drain anyway\n"
    );
    let refused = portolan.fails(1, &["drain", "region=us-east", "--reason", "x"], "").await;
    assert!(refused.contains("leaves cart.shop and checkout.shop without"), "{refused}");
    assert_eq!(portolan.ok(&["policy", "list"], "").await, "no policy objects\n");

    let one = ["drain", "zone=us-east-1b", "--reason", "x", "--service", "checkout.shop", "--dry-run"];
    let output = portolan.ok(&one, "").await;
    assert!(
        output.starts_with("Drain/zone-us-east-1b-") && output.ends_with(" would be created (dry run)\n"),
        "{output}"
    );
    let forced = portolan.run(&["drain", "zone=us-east-1b", "--reason", "x", "--force"], "").await;
    assert_eq!(forced.status, 0, "{forced:?}");
    assert!(forced.err.starts_with("portolan: warning: the drain leaves cart.shop without"), "{forced:?}");
    let wait = "drain zone=us-east-1b --reason x --force --over 0s --wait --accept-unknown --timeout 3s";
    let waited = portolan.run(&Vec::from_iter(wait.split(' ')), "").await;
    assert!(waited.status == 1 && waited.err.contains("zone=us-east-1b is not drained after 3s"), "{waited:?}");
    portolan.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_have_a_location_the_expected_value_and_a_suggestion() {
    let portolan = ControlPlane::start().await;
    for (status, words, input, wanted) in [
        (
            1,
            &["drain", "region=us-eats", "--reason", "x"][..],
            "",
            "unknown region `us-eats`; expected `us-east`; did you mean `us-east`?",
        ),
        (
            1,
            &["drain", "cluster=use1-b", "--reason", "x"],
            "",
            "unknown cluster `use1-b`; expected `use1-a`; did you mean `use1-a`?",
        ),
        (1, &["drain", "zone=us-east-1a", "--reason", " "], "", "the reason is empty"),
        (
            2,
            &["drain", "us-east", "--reason", "x"],
            "",
            "`us-east` is not a scope: expected region=NAME, cluster=NAME or zone=NAME",
        ),
        (2, &["drain", "region=us-east"], "", "--reason"),
        (2, &["drain", "region=us-east", "--reason", "x", "--over", "5"], "", "not a duration"),
        (2, &["drain", "region=us-east", "--reason", "x", "--percent", "0"], "", "1..=100"),
        (2, &["policy", "get", "checkout"], "", "expected TrafficPolicy/NAMESPACE/NAME or Drain/NAME"),
        (1, &["policy", "get", "Drain/x"], "", "Drain/x not found"),
        (1, &["policy", "apply", "-f", "-"], "kind: [", "stdin:1:"),
        (1, &["policy", "apply", "-f", "-"], "", "stdin: no objects found"),
        (1, &["policy", "apply", "-f", "-"], &POLICY.replace("timeout", "timeuot"), "did you mean `timeout`?"),
        (1, &["policy", "apply", "-f", "/nonexistent/policy.yaml"], "", "cannot read /nonexistent/policy.yaml"),
        (1, &["policy", "delete", "Drain/x"], "", "Drain/x not found"),
        (1, &["undrain", "region=us-east"], "", "region=us-east is not drained; there are no drains"),
        (1, &["policy", "list", "--address", "127.0.0.1:1"], "", "no control plane answers at 127.0.0.1:1"),
    ] {
        let output = portolan.fails(status, words, input).await;
        assert!(output.contains(wanted), "{words:?}: {output}");
    }
    assert_eq!(portolan.ok(&["policy", "list"], "").await, "no policy objects\n");
    portolan.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn voters_are_shown_and_changed_only_if_the_topology_marks_others() {
    let portolan = ControlPlane::start().await;
    let mut raft_status = portolan.running.federation().policy().standing();
    let votes = raft_status.wait_for(|raft_status| raft_status.leader.is_some() && raft_status.reach.answering == 1);
    tokio::time::timeout(Duration::from_secs(20), votes).await.expect("it does not vote").unwrap();
    assert_eq!(
        portolan.ok(&["policy", "voters"], "").await,
        "CLUSTER  VOTER  REACHABLE  MARKED\nuse1-a   yes    yes        yes\n"
    );
    let unchanged = portolan.ok(&["policy", "voters", "--as-topology"], "").await;
    assert_eq!(unchanged, "unchanged: the voters already match the topology\n");
    portolan.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_restores_objects_history_and_drain_progress_after_confirmation() {
    let (old, new) = (ControlPlane::start().await, ControlPlane::start().await);
    old.ok(&["policy", "apply", "-f", "-"], POLICY).await;
    old.ok(&["policy", "apply", "-f", "-"], &POLICY.replace("2s", "3s")).await;
    old.ok(&["drain", "zone=us-east-1a", "--reason", "x", "--over", "0s"], "").await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup.json");
    let file = file.to_str().unwrap();
    assert!(old.ok(&["policy", "backup", file], "").await.ends_with("(objects: 2)\n"));
    assert!(old.fails(1, &["policy", "recover", "--yes"], "").await.contains("has a quorum"));

    new.ok(&["policy", "apply", "-f", "-"], &POLICY.replace("2s", "9s")).await;
    let before = new.ok(&["policy", "history"], "").await;
    assert!(new.fails(2, &["policy", "restore", file], "yes\n").await.contains("add --yes to confirm"));
    assert!(new.ok(&["policy", "restore", file, "--dry-run"], "").await.contains("would start a new Raft group"));
    let wrong = new.fails(1, &["policy", "restore", "-", "--yes"], POLICY).await;
    assert!(wrong.contains("stdin: not a complete policy backup"), "{wrong}");
    assert_eq!(new.ok(&["policy", "history"], "").await, before);

    assert!(new.ok(&["policy", "restore", file, "--yes"], "").await.contains("voters: use1-a"));
    for command in [["policy", "history", "-o", "json"], ["policy", "list", "-o", "wide"]] {
        assert_eq!(new.ok(&command, "").await, old.ok(&command, "").await);
    }
    new.own_share_becomes(0.0).await;
    assert!(new.ok(&["policy", "backup", "-", "--replaced"], "").await.contains(r#""secs":9"#));
    new.ok(&["undrain", "zone=us-east-1a"], "").await;
    old.running.stop().await;
    new.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn modes_are_applied_read_rolled_back_and_restored() {
    let portolan = ControlPlane::start().await;
    let (key, apply) = ("TrafficPolicy/shop/checkout", ["policy", "apply", "-f", "-"]);
    let modes = async || {
        let json = portolan.ok(&["policy", "get", key, "-o", "json"], "").await;
        let object: serde_json::Value = serde_json::from_str(&json).unwrap();
        ["pathHealth", "capacityEstimate"].map(|field| object["spec"][field].as_str().unwrap_or("unset").to_owned())
    };
    portolan.ok(&apply, POLICY).await;
    let written = portolan.ok(&apply, &format!("{POLICY}  pathHealth: Off\n  capacityEstimate: Observe\n")).await;
    assert!(written.contains("changed at"), "{written}");
    assert_eq!(modes().await, ["Off", "Observe"]);
    let yaml = portolan.ok(&["policy", "get", key, "-o", "yaml"], "").await;
    assert_eq!(portolan.ok(&apply, &yaml).await, format!("{key} unchanged\n"));
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup.json").display().to_string();
    portolan.ok(&["policy", "backup", &backup], "").await;

    portolan.ok(&apply, POLICY).await;
    assert_eq!(modes().await, ["unset", "unset"]);
    portolan.ok(&["policy", "rollback", key, "--to-revision", &revision(&written).to_string()], "").await;
    assert_eq!(modes().await, ["Off", "Observe"]);

    portolan.ok(&["policy", "delete", key], "").await;
    portolan.ok(&["policy", "restore", &backup, "--yes"], "").await;
    assert_eq!(modes().await, ["Off", "Observe"]);
}
