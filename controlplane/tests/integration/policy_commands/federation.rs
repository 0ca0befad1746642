//! Policy in a federation of two real processes: `east-a` and `west-a`, each with one endpoint of `a.shop`.

use std::fs::{self, File};

use portolan_federation::disk::{DirDisk, Disk as _};
use serde_json::Value;
use tokio::process::Command;

use super::POLICY;
use crate::common::wait::poll;
use crate::common::{LIMIT, PROGRAM, Ran, Site, get};
use crate::launch::{self, Process};

const EAST: &str = "east-a";
const WEST: &str = "west-a";

struct Federation {
    site: Site,
    processes: Vec<(&'static str, Process)>,
}

impl Federation {
    /// Starts both clusters. `east-a` is a voter.
    async fn start(west_votes: bool) -> Self {
        let site = Site::with_closed_ports();
        for (cluster, zone, address) in [(EAST, "e1", "127.0.0.2"), (WEST, "w1", "127.0.0.3")] {
            site.write(cluster, &[(zone, address, true)]);
        }
        let topology = fs::read_to_string(site.path("topology.yaml")).unwrap();
        fs::write(site.path("topology.yaml"), topology.replace("'}}]}", &format!("', voter: {west_votes}}}}}]}}")))
            .unwrap();
        let mut federation = Self { site, processes: Vec::new() };
        federation.spawn(EAST);
        federation.spawn(WEST);
        for cluster in [EAST, WEST] {
            let is_up = |it: &Value| {
                it["policy"]["leader"].is_string()
                    && it["clusters"].as_array().is_some_and(|all| all.iter().all(|it| it["ready"] == 1))
            };
            federation.until(cluster, "/api/v1/status", is_up).await;
        }
        federation
    }

    fn spawn(&mut self, cluster: &'static str) {
        let peer = self.site.peer_address(cluster).to_string();
        let _ = fs::remove_file(self.site.path(&format!("data-{cluster}/addresses.json")));
        let mut command = std::process::Command::new(PROGRAM);
        command.args(launch::serve(cluster, &peer)).current_dir(self.site.path("")).env_clear();
        command.stderr(File::create(self.site.path(&format!("{cluster}.log"))).unwrap());
        self.processes.push((cluster, Process::spawn(&mut command)));
    }

    fn kill(&mut self, cluster: &str) {
        self.processes.retain(|(name, _)| *name != cluster);
    }

    fn log(&self, cluster: &str) -> String {
        fs::read_to_string(self.site.path(&format!("{cluster}.log"))).unwrap()
    }

    fn admin(&self, cluster: &str) -> Option<String> {
        let addresses = fs::read(self.site.path(&format!("data-{cluster}/addresses.json"))).ok()?;
        Some(serde_json::from_slice::<Value>(&addresses).ok()?["admin"].as_str()?.to_owned())
    }

    async fn until(&self, cluster: &str, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let read = async || match self.admin(cluster) {
            Some(admin) => serde_json::from_str(&get(admin.parse().unwrap(), path).await.1).unwrap_or_default(),
            None => Value::Null,
        };
        let found = poll(LIMIT, read, |value| !value.is_null() && holds(value)).await;
        found.unwrap_or_else(|last| panic!("{cluster} {path}: {}\n{}", last.unwrap_or_default(), self.log(cluster)))
    }

    async fn run(&self, cluster: &str, line: &str) -> Ran {
        let mut command = Command::new(PROGRAM);
        command.args(line.split(' ')).current_dir(self.site.path(""));
        Ran::of(command.env("PORTOLAN_ADDRESS", self.admin(cluster).unwrap())).await
    }

    async fn ok(&self, cluster: &str, line: &str) -> String {
        let ran = self.run(cluster, line).await;
        assert_eq!(ran.status, 0, "{line}: {ran:?}");
        ran.out
    }

    async fn apply(&self, cluster: &str, policy: &str) {
        fs::write(self.site.path("policy.yaml"), policy).unwrap();
        self.ok(cluster, "policy apply -f policy.yaml").await;
    }

    /// Waits until `status` lists a problem of this kind, and returns it as JSON.
    async fn problem(&self, cluster: &str, kind: &str) -> String {
        let find = |status: &Value| {
            let found = status["problems"].as_array()?.iter().find(|problem| problem["kind"] == kind)?;
            Some(found.to_string())
        };
        find(&self.until(cluster, "/api/v1/status", |status| find(status).is_some()).await).unwrap()
    }
}

fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    object["status"]["conditions"].as_array().unwrap().iter().find(|it| it["type"] == kind).unwrap()
}

#[tokio::test]
async fn of_two_drains_that_are_safe_only_alone_one_is_refused() {
    let federation = Federation::start(false).await;
    let drains = [(EAST, "region=east"), (WEST, "region=west")];
    for round in 0..10 {
        let lines = drains.map(|(cluster, scope)| (cluster, format!("drain {scope} --reason test")));
        let ran = futures::future::join_all(lines.iter().map(|(cluster, line)| federation.run(cluster, line))).await;
        let accepted = usize::from(ran[0].status != 0);
        assert_eq!((ran[accepted].status, ran[1 - accepted].status), (0, 1), "round {round}: {ran:?}");
        assert!(ran[1 - accepted].err.contains("leaves a.shop without other ready endpoints"), "{ran:?}");
        federation.ok(WEST, &format!("undrain {}", drains[accepted].1)).await;
    }
}

#[tokio::test]
async fn a_drain_is_refused_while_the_other_region_is_drained_locally() {
    let federation = Federation::start(false).await;
    federation.ok(WEST, "drain region=west --local").await;
    federation.until(EAST, "/api/v1/overrides", |it| it["overrides"][0].is_object()).await;
    for cluster in [EAST, WEST] {
        let ran = federation.run(cluster, "drain region=east --reason test").await;
        assert!(ran.err.contains("a.shop has none for clients in west-a, which has a local drain"), "{ran:?}");
    }
    federation.ok(EAST, "drain region=west --reason test --dry-run").await;
    federation.ok(WEST, "undrain region=west --local").await;
    federation.ok(WEST, "drain region=east --reason test").await;
}

#[tokio::test]
async fn a_restore_lists_its_changes_and_reaches_a_cluster_that_was_down() {
    let mut federation = Federation::start(false).await;
    federation.apply(EAST, POLICY).await;
    federation.ok(EAST, "drain region=west --reason test --over 0s").await;
    federation.ok(EAST, "policy backup backup.json").await;
    federation.ok(EAST, "undrain region=west").await;
    federation.apply(EAST, &POLICY.replace("2s", "3s")).await;
    federation.apply(WEST, &POLICY.replace("checkout", "cart")).await;
    let plan = federation.ok(EAST, "policy restore backup.json --dry-run").await;
    let differences = "
  added    Drain/region-west (drains 100% of region=west)
  removed  TrafficPolicy/shop/cart
  changed  TrafficPolicy/shop/checkout
";
    assert!(plan.contains(differences), "{plan}");

    federation.kill(WEST);
    federation.kill(EAST);
    fs::remove_dir_all(federation.site.path("data-east-a/store")).unwrap();
    federation.spawn(EAST);
    federation.until(EAST, "/api/v1/status", |it| it["policy"]["leader"] == EAST).await;
    assert!(federation.ok(EAST, "policy restore backup.json --yes").await.contains("joining on first contact: west-a"));
    // West's last revision is higher than the Drain's, but belongs to the old group.
    let drain = "/api/v1/policies/Drain/region-west";
    assert_eq!(condition(&federation.until(EAST, drain, |_| true).await, "Programmed")["status"], "False");

    federation.spawn(WEST);
    federation.until(WEST, drain, |it| it["kind"] == "Drain").await;
    federation.until(EAST, drain, |it| condition(it, "Programmed")["status"] == "True").await;
    for cluster in [EAST, WEST] {
        let is_recorded = |events: &Value| events.to_string().contains("a restore or recovery replaced policy");
        federation.until(cluster, "/api/v1/events", is_recorded).await;
    }
}

#[tokio::test]
async fn different_policy_at_the_same_revision_is_reported_until_a_restore() {
    let mut federation = Federation::start(false).await;
    federation.ok(WEST, "drain region=east --reason test --over 0s").await;
    federation.kill(WEST);
    {
        let disk = DirDisk::open(federation.site.path("data-west-a"), "west-a/portolan-0").unwrap();
        let store = disk.open_store().unwrap();
        let (key, mut entry) = store.last(b"log/", b"log0").unwrap().unwrap();
        let at = entry.windows(6).position(|bytes| bytes == b"\"east\"").unwrap();
        entry[at..at + 6].copy_from_slice(b"\"west\"");
        store.apply(vec![(key, Some(entry))]).unwrap();
    }
    federation.spawn(WEST);
    for (cluster, other) in [(EAST, WEST), (WEST, EAST)] {
        assert!(federation.problem(cluster, "policy_diverged").await.contains(other));
    }
    let drain = federation.until(EAST, "/api/v1/policies/Drain/region-east", |_| true).await;
    assert_eq!([&condition(&drain, "Programmed")["status"], &condition(&drain, "Drained")["status"]], ["False"; 2]);
    fs::write(federation.site.path("policy.yaml"), POLICY).unwrap();
    let ran = federation.run(EAST, "policy apply -f policy.yaml --dry-run").await;
    assert!(ran.err.contains("this may not take effect in west-a, whose policy differs"), "{ran:?}");

    federation.ok(EAST, "policy backup backup.json").await;
    federation.ok(EAST, "policy restore backup.json --yes").await;
    for cluster in [EAST, WEST] {
        federation
            .until(cluster, "/api/v1/policies/Drain/region-east", |it| {
                it["spec"]["scope"]["region"] == "east" && condition(it, "Programmed")["status"] == "True"
            })
            .await;
    }
}

#[tokio::test]
async fn a_rolled_back_voter_reports_the_loss_and_accepts_no_write() {
    let mut federation = Federation::start(false).await;
    let [volume, snapshot] = ["data-east-a", "snapshot"].map(|name| federation.site.path(name));
    federation.kill(EAST);
    assert!(Command::new("cp").arg("-R").args([&volume, &snapshot]).status().await.unwrap().success());
    federation.spawn(EAST);
    federation.until(EAST, "/api/v1/status", |it| it["policy"]["leader"] == EAST).await;
    federation.apply(WEST, POLICY).await;
    federation.kill(EAST);
    fs::remove_dir_all(&volume).unwrap();
    fs::rename(&snapshot, &volume).unwrap();

    federation.spawn(EAST);
    let problem = federation.problem(EAST, "policy_data_lost").await;
    assert!(problem.contains("run `portolan policy recover` against west-a"), "{problem}");
    assert!(federation.run(EAST, "drain zone=e2 --reason test").await.err.contains("lost policy writes"));
    federation.ok(WEST, "policy recover --yes").await;
    federation.until(EAST, "/api/v1/policies", |it| it["items"][0]["metadata"]["name"] == "checkout").await;
    federation.ok(EAST, "drain zone=e2 --reason test").await;
}

#[tokio::test]
async fn a_wiped_voter_keeps_calls_in_its_cluster_until_its_restrictions_are_recovered_or_given_up() {
    for (cluster, remedy) in [(WEST, "policy recover --yes"), (EAST, "policy apply -f policy.yaml --force")] {
        let mut federation = Federation::start(false).await;
        federation.apply(WEST, &format!("{POLICY}  locality: {{allowedRegions: [east]}}")).await;
        federation.kill(EAST);
        fs::remove_dir_all(federation.site.path("data-east-a")).unwrap();
        federation.spawn(EAST);
        federation.problem(EAST, "policy_diverged").await;
        let explain = "/api/v1/explain/a.shop:8080?from=e1";
        federation.until(EAST, explain, |it| it.to_string().contains("calls stay in their cluster")).await;
        for write in ["drain zone=e2 --reason test", "policy apply -f policy.yaml"] {
            let ran = federation.run(EAST, write).await;
            assert!(ran.status == 1 && ran.err.contains("`portolan policy recover` against west-a"), "{ran:?}");
        }
        federation.ok(EAST, "drain zone=e2 --reason test --local").await;

        federation.ok(cluster, remedy).await;
        federation.until(EAST, explain, |it| it["plan"]["priorities"].to_string().contains(WEST)).await;
    }
}

#[tokio::test]
async fn an_absent_voter_is_logged_once() {
    let mut federation = Federation::start(true).await;
    let status = federation.until(EAST, "/api/v1/status", |it| it["policy"]["leader"].is_string()).await;
    let (leader, absent) = if status["policy"]["leader"] == EAST { (EAST, WEST) } else { (WEST, EAST) };
    federation.apply(absent, POLICY).await;
    let before = federation.log(leader).len();
    federation.kill(absent);
    // This takes five seconds, and many heartbeats.
    federation.until(leader, "/api/v1/status", |it| it["policy"]["leader"].is_null()).await;
    let log = federation.log(leader).split_off(before);
    let mut lines: Vec<_> = log.lines().filter_map(|line| Some(line.split_once(' ')?.1)).collect();
    let count = lines.len();
    lines.sort_unstable();
    lines.dedup();
    assert_eq!(lines.len(), count, "{log}");
    assert_eq!(log.matches("the Raft voter is unreachable").count(), 1, "{log}");
}
