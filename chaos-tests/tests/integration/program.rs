//! The binary as users and the runner start it: exit statuses, messages, and child processes that never outlive the
//! runner.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use tokio::net::TcpSocket;

use crate::PROGRAM;

fn chaos(arguments: &[&str]) -> Output {
    Command::new(PROGRAM).args(arguments).stdin(Stdio::null()).output().unwrap()
}

fn status_and_stderr(output: &Output) -> (Option<i32>, String) {
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

/// A child process that is killed on drop, so that a failed test does not leak it.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Process {
    fn start(command: &mut Command) -> Self {
        Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap())
    }

    /// Reads lines until one contains `text`.
    fn read_until(&mut self, text: &str) {
        let mut lines = BufReader::new(self.0.stdout.as_mut().unwrap()).lines();
        assert!(lines.any(|line| line.is_ok_and(|line| line.contains(text))), "it never printed `{text}`");
    }
}

fn backend(address: SocketAddr) -> Process {
    let mut command = Command::new(PROGRAM);
    let mut backend = Process::start(command.args(["backend", "--name=b"]).arg(format!("--listen={address}")));
    backend.read_until("listening");
    backend
}

/// A loopback port that the kernel gives to no other socket while this one is open. It refuses connections until a server
/// listens there, which one with `SO_REUSEADDR` may.
fn reserve_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket
}

#[test]
fn a_backend_ends_when_its_runner_does() {
    let port = reserve_port();
    let address = port.local_addr().unwrap();
    let mut backend = backend(address);
    assert!(TcpStream::connect(address).is_ok());
    drop(backend.0.stdin.take());
    assert!(backend.0.wait().unwrap().success());
    assert!(TcpStream::connect(address).is_err());
}

#[test]
fn a_backend_exits_on_the_finish_command() {
    let port = reserve_port();
    let mut backend = backend(port.local_addr().unwrap());
    backend.0.stdin.as_mut().unwrap().write_all(b"finish\n").unwrap();
    assert!(backend.0.wait().unwrap().success());
}

#[test]
fn a_backend_reports_the_address_that_it_cannot_bind() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let mut command = Command::new(PROGRAM);
    command.args(["backend", "--name=b", &format!("--listen={address}")]);
    // Standard input stays open, so the process must exit by itself.
    let mut refused = Process(command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let mut message = String::new();
    refused.0.stderr.as_mut().unwrap().read_to_string(&mut message).unwrap();
    assert_eq!(refused.0.wait().unwrap().code(), Some(1));
    assert!(message.contains(&format!("cannot listen on {address}")), "{message}");
}

#[test]
fn another_build_is_killed_with_its_runner() {
    let mut supervised = Process::start(Command::new(PROGRAM).args(["supervise", "sleep", "600"]));
    drop(supervised.0.stdin.take());
    assert_eq!(supervised.0.wait().unwrap().code(), Some(128 + 9), "as a shell reports SIGKILL");
    let (status, _) = status_and_stderr(&chaos(&["supervise", "/no/such/program"]));
    assert_eq!(status, Some(1));
}

#[test]
fn the_program_is_portolan_too() {
    let output = chaos(&["portolan", "version", "--client"]);
    assert!(output.status.success());
    assert!(String::from_utf8_lossy(&output.stdout).contains(env!("CARGO_PKG_VERSION")));
}

#[test]
fn the_list_names_and_describes_every_scenario() {
    let list = String::from_utf8(chaos(&["list"]).stdout).unwrap();
    for builtin in portolan_chaos::scenario::builtin::all() {
        assert!(list.lines().any(|line| line.starts_with(builtin.name) && line.len() > builtin.name.len() + 20));
    }
}

#[test]
fn the_completion_script_has_the_subcommands_and_flags() {
    let script = String::from_utf8(chaos(&["completion", "bash"]).stdout).unwrap();
    assert!(script.contains("simulate") && script.contains("--topology"), "{script}");
}

#[test]
fn a_wrong_command_line_is_status_2_with_a_suggestion() {
    let (status, message) = status_and_stderr(&chaos(&["run", "region-los"]));
    assert_eq!(status, Some(2));
    assert!(message.contains("did you mean `region-loss`?"), "{message}");
    assert_eq!(status_and_stderr(&chaos(&["run"])).0, Some(2));
    assert_eq!(status_and_stderr(&chaos(&["run", "zone-loss", "--rport", "x"])).0, Some(2));
}

#[test]
fn a_simulation_ends_with_its_figures_which_its_seed_repeats() {
    let simulate = || chaos(&["simulate", "--clusters", "5", "--changes", "20", "--seed", "3"]);
    let (first, again) = (simulate(), simulate());
    assert_eq!(status_and_stderr(&first), (Some(0), String::new()));
    let table = String::from_utf8(first.stdout).unwrap();
    assert_eq!(String::from_utf8(again.stdout).unwrap(), table);
    let figures: serde_json::Value = serde_json::from_str(table.lines().last().unwrap()).unwrap();
    let figure = |name: &str| figures[name].as_u64().unwrap();
    assert_eq!(["clusters", "changes", "seed"].map(figure), [5, 20, 3]);
    let (p50, p99) = (figure("change_everywhere_p50_ms"), figure("change_everywhere_p99_ms"));
    assert!(0 < p50 && p50 <= p99 && p99 < 2_000, "{table}");
    let (all, heartbeats) = (figure("bytes_per_second_per_node"), figure("heartbeat_bytes_per_second_per_node"));
    assert!(0 < heartbeats && heartbeats < all && all < 100_000, "{table}");
    assert_eq!(status_and_stderr(&chaos(&["simulate", "--clusters", "1"])).0, Some(2));
}

#[test]
fn steady_demand_is_quiet_in_a_simulation_and_health_passes_a_burst() {
    let output = chaos(&Vec::from_iter("simulate --clusters 4 --services 100 --demand 10 --rate 10".split(' ')));
    assert_eq!(status_and_stderr(&output), (Some(0), String::new()));
    let table = String::from_utf8(output.stdout).unwrap();
    let figures: serde_json::Value = serde_json::from_str(table.lines().last().unwrap()).unwrap();
    let figure = |path: &str| figures.pointer(path).unwrap().as_u64().unwrap();
    assert!(figure("/demand_changes_per_second") <= 2 && figure("/burst/demand_changes_per_second") >= 50, "{table}");
    assert!(figure("/burst/change_everywhere_p99_ms") < 2_000, "{table}");
}

#[test]
fn a_bad_scenario_is_status_1_with_the_location() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("s.yaml");
    std::fs::write(&file, SCENARIO.replace("duration: 30s", "duratoin: 30s")).unwrap();
    std::fs::write(folder.path().join("topology.yaml"), TOPOLOGY).unwrap();
    let (status, message) = status_and_stderr(&chaos(&["run", file.to_str().unwrap()]));
    assert_eq!(status, Some(1));
    assert!(message.contains("s.yaml:11:3: unknown field `duratoin`"), "{message}");
    assert!(message.contains("did you mean `duration`?"), "{message}");
}

#[test]
fn a_missing_file_is_named() {
    for arguments in [["run", "/no/such.yaml"].as_slice(), &["run", "zone-loss", "--topology", "/no/such.yaml"]] {
        let (status, message) = status_and_stderr(&chaos(arguments));
        assert_eq!(status, Some(1));
        assert!(message.contains("cannot read /no/such.yaml"), "{message}");
    }
}

#[test]
fn a_missing_topology_is_reported_where_the_scenario_names_it() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("mine.yaml");
    std::fs::write(&file, "kind: Scenario\nspec:\n  topology: gone.yaml\n").unwrap();
    let (status, message) = status_and_stderr(&chaos(&["run", file.to_str().unwrap()]));
    assert_eq!(status, Some(1));
    assert!(message.contains("mine.yaml:3:13: cannot read") && message.contains("relative to this file"), "{message}");
}

const TOPOLOGY: &str = "\
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: tiny}
spec:
  regions:
    - name: here
      zones: [here-a, here-b]
      clusters:
        - {name: only, controlPlane: {address: only.example.com, voter: true}}
";

/// Runs longer than the tests wait, so the tests must stop it.
const SCENARIO: &str = "\
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: tiny}
spec:
  topology: topology.yaml
  services: [{name: checkout.shop, port: 8080, backendsPerZone: 1}]
  clients: [{service: checkout.shop, rate: 50}]
  select: {lost: {zone: first}}
  steps:
    - {name: kill, at: 1s, kill: {scope: $lost, what: [backends]}}
  duration: 30s
  expect:
    - {name: failed, failed: {maxInFlightAtKill: true}}
";

/// Starts a run of [`SCENARIO`] with its folder in `temporary`. The environment sets a control plane flag that would
/// keep the run's control planes from starting if they inherited it.
fn tiny_run(scenario: &Path, temporary: &Path) -> Process {
    let mut command = Command::new(PROGRAM);
    command.arg("run").arg(scenario).env("TMPDIR", temporary).env("PORTOLAN_DEV", "true");
    Process::start(command.current_dir(temporary))
}

fn folders(temporary: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(temporary).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with("portolan-chaos-")).collect()
}

/// Every address that the run's processes listen on, read from the run's files.
fn addresses(folder: &Path) -> Vec<SocketAddr> {
    let bootstrap = std::fs::read(folder.join("bootstrap/only-here-a.json")).unwrap();
    let bootstrap: serde_json::Value = serde_json::from_slice(&bootstrap).unwrap();
    let control_plane = bootstrap["xds_servers"][0]["server_uri"].as_str().unwrap().parse().unwrap();
    let slices = std::fs::read_dir(folder.join("manifests/only")).unwrap().map(|entry| entry.unwrap().path());
    let backends = slices.map(|slice| std::fs::read_to_string(slice).unwrap()).filter_map(|text| {
        let after = |marker: &str| text.split(marker).nth(1)?.split_whitespace().next().map(str::to_owned);
        format!("{}:{}", after("- addresses:\n  - ")?, after("  port: ")?).parse().ok()
    });
    backends.chain([control_plane]).collect()
}

/// Waits until `address` refuses connections, for up to a minute: a process that is writing to a busy disk exits only after the write.
fn wait_until_gone(address: SocketAddr) {
    // Only a new connection can tell. One that was made while the listener closed may never get a reset.
    for _ in 0..600 {
        let stream = match TcpStream::connect(address) {
            Err(error) if matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset) => return,
            connected => connected.unwrap(),
        };
        stream.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        drop(std::io::copy(&mut &stream, &mut std::io::sink()));
    }
    panic!("{address} still answers");
}

#[test]
fn a_run_leaves_nothing_behind_however_it_ends() {
    let temporary = tempfile::tempdir().unwrap();
    let scenario = temporary.path().join("tiny.yaml");
    std::fs::write(&scenario, SCENARIO).unwrap();
    std::fs::write(temporary.path().join("topology.yaml"), TOPOLOGY).unwrap();

    // SIGKILL: the child processes exit by themselves, and the next run removes the folder.
    let mut killed = tiny_run(&scenario, temporary.path());
    killed.read_until("time 0");
    let [left] = &folders(temporary.path())[..] else { panic!("one run, one folder") };
    let listening = addresses(left);
    assert_eq!(listening.len(), 3, "two backends and a control plane");
    assert!(listening.iter().all(|address| TcpStream::connect(address).is_ok()));
    killed.0.kill().unwrap();
    killed.0.wait().unwrap();
    listening.into_iter().for_each(wait_until_gone);

    // SIGTERM: the runner stops the processes and removes the folder immediately.
    let mut ended = tiny_run(&scenario, temporary.path());
    ended.read_until("time 0");
    assert!(!left.exists(), "the next run removes what a killed one left");
    let [folder] = &folders(temporary.path())[..] else { panic!("one run, one folder") };
    let listening = addresses(folder);
    assert!(Command::new("kill").args(["-TERM", &ended.0.id().to_string()]).status().unwrap().success());
    assert_eq!(ended.0.wait().unwrap().code(), Some(1));
    assert_eq!(folders(temporary.path()), Vec::<PathBuf>::new());
    listening.into_iter().for_each(wait_until_gone);
}

/// A directory with [`TOPOLOGY`] and a short scenario for each name and list of steps.
fn short_scenarios(scenarios: &[(&str, &str)]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("topology.yaml"), TOPOLOGY).unwrap();
    let head = SCENARIO.split("  steps:").next().unwrap().replace("rate: 50", "rate: 260, timeout: 30s");
    for (name, steps) in scenarios {
        let tail = format!("  steps: {steps}\n  duration: 2s\n  expect: [{{name: some, failed: {{max: 1000}}}}]\n");
        std::fs::write(folder.path().join(format!("{name}.yaml")), head.replace("tiny", name) + &tail).unwrap();
    }
    folder
}

#[test]
fn several_scenarios_share_an_index_and_one_that_cannot_be_staged_fails() {
    // Calls that are slowed or paused may end with another error, so the injected errors get some time alone.
    let faults = "[{name: errors, at: 0s, errors: {scope: $lost, percent: 50}}, \
                  {name: slow, at: 700ms, slow: {scope: all, latency: 1s}}, \
                  {name: pause, at: 700ms, pause: {scope: $lost}}, \
                  {name: heal, at: 1s, heal: {}}]";
    let folder = short_scenarios(&[("cut", "[{name: cut, at: 1s, partition: {scope: $lost}}]"), ("sick", faults)]);
    // Without a PATH there is no `unshare`.
    let mut command = Command::new(PROGRAM);
    let output = command.args(["run", "cut.yaml", "sick.yaml"]).current_dir(&folder).env("PATH", "").output().unwrap();
    let (status, message) = status_and_stderr(&output);
    assert_eq!(status, Some(1));
    assert!(message.contains("cannot stage the network of cut") && message.contains("util-linux"), "{message}");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(printed.matches("(verified)").count(), 4, "{printed}");
    assert!(printed.contains("Unavailable: injected error"), "{printed}");
    assert!(printed.ends_with("scenarios: 1 passed, 1 failed\n"), "{printed}");
    let read = |file: &str| std::fs::read_to_string(folder.path().join("report").join(file)).unwrap();
    assert!(read("index.html").contains("href=\"sick/report.html\"") && read("sick/report.html").contains("PASS"));
    assert!(read("junit.xml").contains("<testsuite name=\"cut\" tests=\"1\" failures=\"0\" errors=\"1\""));
}

#[test]
fn a_failure_on_a_starved_machine_is_inconclusive() {
    let folder = short_scenarios(&[("sick", "[{name: errors, at: 0s, errors: {scope: all, percent: 100}}]")]);
    let file = folder.path().join("sick.yaml");
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("max: 1000", "max: 0")).unwrap();
    let mut run = Process::start(Command::new(PROGRAM).args(["run", "sick.yaml"]).current_dir(&folder));
    run.read_until("(verified)");
    let stall = format!("kill -STOP {0} && sleep 2 && kill -CONT {0}", run.0.id());
    assert!(Command::new("sh").args(["-c", &stall]).status().unwrap().success());
    run.read_until("INCONCLUSIVE  sick");
    assert_eq!(run.0.wait().unwrap().code(), Some(3));
    let read = |file: &str| std::fs::read_to_string(folder.path().join("report/sick").join(file)).unwrap();
    assert!(read("junit.xml").contains("failures=\"0\" errors=\"1\"") && read("report.html").contains("INCONCLUSIVE"));
    assert!(read("report.json").contains("\"inconclusive\": \"the machine is starved"));
}

#[test]
fn the_test_of_a_topology_names_the_service_that_does_not_survive_a_loss() {
    let folder = tempfile::tempdir().unwrap();
    let other = "        - {name: other, controlPlane: {address: other.example.com}}\n";
    std::fs::write(folder.path().join("t.yaml"), TOPOLOGY.replace("here-a, here-b", "here-a") + other).unwrap();
    let policy = "{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {name: held, namespace: shop}, \
                  spec: {targetRefs: [{kind: Service, name: held}, {kind: Service, name: free, sectionName: grpc}], \
                  stayWithin: Cluster}}\n---\n\
                  {apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {name: admin, namespace: shop}, \
                  spec: {targetRefs: [{kind: Service, name: held, sectionName: admin}], timeout: 1s}}";
    std::fs::write(folder.path().join("p.yaml"), policy).unwrap();
    let arguments = "test t.yaml --policy p.yaml --service held.shop --service free.shop".split(' ');
    let output = Command::new(PROGRAM).args(arguments).current_dir(&folder).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success(), "{printed}");
    let lines = ["✗ held.shop", "✗ held--admin.shop", "✓ free.shop", "✗ free--grpc.shop"];
    assert_eq!(lines.map(|line| printed.matches(line).count()), [2; 4], "{printed}");
    assert!(folder.path().join("report/cluster-other/report.html").exists());
}

#[test]
fn a_shown_scenario_asks_for_a_topology_and_the_help_has_the_suites_apart() {
    let folder = tempfile::tempdir().unwrap();
    let [copy, topology] = ["copy.yaml", "t.yaml"].map(|name| folder.path().join(name).display().to_string());
    std::fs::write(&copy, chaos(&["show", "region-loss"]).stdout).unwrap();
    std::fs::write(&topology, TOPOLOGY).unwrap();
    assert!(status_and_stderr(&chaos(&["run", &copy])).1.contains("pass --topology"));
    assert!(status_and_stderr(&chaos(&["run", &copy, "--topology", &topology])).1.contains("needs two regions"));
    let help = String::from_utf8(chaos(&["--help"]).stdout).unwrap();
    let (own, suites) = help.split_once("own test suites").unwrap();
    assert!(own.contains("\n  show ") && !own.contains("\n  simulate ") && suites.contains("\n  simulate "), "{help}");
}

#[cfg(feature = "suites")]
#[test]
fn released_commands_keep_their_flags_defaults_and_values() {
    let interface = include_str!("../../../controlplane/tests/released/0.1.2/interface.json");
    let mut interface: serde_json::Value = serde_json::from_str(interface).unwrap();
    crate::commands::assert_kept(PROGRAM, serde_json::from_value(interface["chaosCommands"].take()).unwrap());
}
