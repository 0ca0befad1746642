//! The `portolan` binary: messages and exit statuses for incorrect usage, and a control plane as a process.

mod security;

use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::common::PROGRAM;
use crate::launch::Process;

const TOPOLOGY: &str = "\
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: test}
spec:
  regions:
  - {name: east, zones: [e1], clusters: [{name: east-a, controlPlane: {address: '127.0.0.1:1', voter: true}}]}
";

fn portolan(folder: &Path, arguments: &[&str]) -> Output {
    command(folder, arguments).output().unwrap()
}

fn command(folder: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(PROGRAM);
    command.current_dir(folder).args(arguments).env_clear().env("USER", "tester").stdin(Stdio::null());
    command
}

fn folder() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("topology.yaml"), TOPOLOGY).unwrap();
    std::fs::create_dir(folder.path().join("m")).unwrap();
    folder
}

/// Arguments for `serve --dev` on free ports.
fn serve<'a>(more: &[&'a str]) -> Vec<&'a str> {
    let mut arguments = vec!["serve", "--topology", "topology.yaml", "--data-dir", "data", "--dev"];
    for flag in ["--peer-addr", "--xds-addr", "--admin-addr", "--metrics-addr"] {
        if !more.contains(&flag) {
            arguments.extend([flag, "127.0.0.1:0"]);
        }
    }
    for (flag, value) in [("--cluster", "east-a"), ("--source", "files:m")] {
        if !more.contains(&flag) {
            arguments.extend([flag, value]);
        }
    }
    arguments.extend(more);
    arguments
}

/// Starts `serve --dev` with more `flags`. It writes to the file `log`.
fn start(folder: &Path, flags: &[&str]) -> Process {
    Process::spawn(command(folder, &serve(flags)).stderr(std::fs::File::create(folder.join("log")).unwrap())).ready()
}

#[track_caller]
fn fails(folder: &Path, arguments: &[&str], status: i32, message: &str) {
    let output = portolan(folder, arguments);
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(status), "{arguments:?}: {stderr}");
    assert!(stderr.contains(message), "{arguments:?}: {stderr}");
    assert!(!stderr.contains("panicked") && !stderr.contains("backtrace"), "{stderr}");
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "", "{arguments:?}");
}

#[test]
fn wrong_usage_is_status_2_with_the_fix() {
    let folder = folder();
    let at = folder.path();
    for (more, message) in [
        (&["--source", "m"][..], "--source m: expected kube or files:DIR"),
        (
            &["--source", "files:m", "--watch-pods"],
            "--kubeconfig, --kube-context, --watch-pods, --watch-gateways and --write-imports require --source kube; the first two also",
        ),
        (
            &["--xds-addr", "0.0.0.0:0"],
            "--xds-addr 0.0.0.0:0: --dev allows only loopback addresses, such as 127.0.0.1:0",
        ),
        (&["--tls-cert", "c.pem"], "--dev generates its own certificates"),
        (&["--xds-plaintext-addr", "127.0.0.1:0"], "--dev serves plaintext xDS at --xds-addr"),
        (&["--nodes", "portolan-0"], "`portolan-0`: expected NAME=HOST:PORT"),
        (&["--nodes", "portolan-7=a:1"], "--node portolan-0: not listed in --nodes"),
        (&["--nodes", "portolan-0=a:1,portolan-1=b:1"], "--nodes lists several replicas: add --publisher-lease"),
        (&["--cluster", "East"], "`East` is not a valid cluster name"),
    ] {
        fails(at, &serve(more), 2, message);
    }
    let without_dev: Vec<_> = serve(&[]).into_iter().filter(|flag| *flag != "--dev").collect();
    fails(at, &without_dev, 2, "--tls-cert, --tls-key and --tls-ca are required");
    let with_files = [&without_dev[..], &["--tls-cert", "a", "--tls-key", "b", "--tls-ca", "c"]].concat();
    let half = [&with_files[..], &["--xds-plaintext-addr", "127.0.0.1:0"]].concat();
    fails(at, &half, 2, "--xds-plaintext-addr needs --xds-plaintext-from");
    let network = [&with_files[..], &["--xds-plaintext-addr", "127.0.0.1:0", "--xds-plaintext-from", "10/8"]].concat();
    fails(at, &network, 2, "`10/8` is not a network: expected ADDRESS/BITS");
    fails(at, &with_files, 1, "a: expected a certificate in PEM");
    fails(at, &["serve"], 2, "--topology <FILE>");
    fails(at, &["explain", "a.shop", "--address", "127.0.0.1:1"], 2, "add --from ZONE");
    for command in ["endpoints", "loads", "explain"] {
        fails(at, &[command, "shop/checkout"], 2, "`shop/checkout` is not a service: expected SERVICE.NAMESPACE");
    }
    fails(at, &["explain", "cluster=east-a", "--record", "r.json"], 2, "--record needs a service");
    fails(at, &["explain", "region=east"], 2, "expected a service, gateway=NAMESPACE/NAME or cluster=NAME");
    fails(at, &["drain", "us-east", "--reason", "x"], 2, "expected region=NAME, cluster=NAME or zone=NAME");
}

#[test]
fn flags_override_variables_in_selecting_the_control_plane() {
    let folder = folder();
    let asked = |flags: &[&str], variables: &[(&str, &str)], status: i32, message: &str| {
        let mut run = command(folder.path(), &[&["status"][..], flags].concat());
        let output = run.envs(variables.iter().copied()).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(status), "{flags:?} {variables:?}: {stderr}");
        assert!(stderr.contains(message), "{flags:?} {variables:?}: {stderr}");
    };
    let (address, kubeconfig) = (("PORTOLAN_ADDRESS", "127.0.0.1:1"), ("PORTOLAN_KUBECONFIG", "nowhere.yaml"));
    let (context, namespace) = (("PORTOLAN_CONTEXT", "a"), ("PORTOLAN_NAMESPACE", "b"));
    // Neither target exists, so the error message shows which one was used.
    let (by_address, by_cluster) = ("no control plane answers at 127.0.0.1:1", "nowhere.yaml: ");
    asked(&["--address", "127.0.0.1:1"], &[context, namespace, kubeconfig], 1, by_address);
    asked(&["--kubeconfig", "nowhere.yaml"], &[address], 1, by_cluster);
    asked(&["-n", "b"], &[address, kubeconfig], 1, by_cluster);
    // `PORTOLAN_KUBECONFIG` also configures a control plane on the same host, so the address takes precedence.
    asked(&[], &[address, kubeconfig], 1, by_address);
    let both = "name two control planes: give one";
    asked(&["--address", "127.0.0.1:1", "--context", "a"], &[], 2, both);
    asked(&[], &[address, context], 2, both);
}

#[test]
fn a_failed_start_is_status_1_with_the_location() {
    let folder = folder();
    let at = folder.path();
    fails(
        at,
        &serve(&["--cluster", "east-b"]),
        1,
        "cluster `east-b`, which this control plane serves, is not in the topology; expected `east-a`; did you mean `east-a`?",
    );
    fails(at, &serve(&["--source", "files:nowhere"]), 1, "--source files:nowhere: cannot read the folder");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    fails(at, &serve(&["--xds-addr", &address]), 1, &format!("cannot listen at {address} for xDS clients"));
    fails(at, &serve(&["--peer-addr", &address]), 1, &format!("cannot listen for peers at {address}"));
    // The data directory belongs to east-a by now.
    std::fs::write(at.join("topology.yaml"), TOPOLOGY.replace("east-a", "east-b")).unwrap();
    fails(
        at,
        &serve(&["--cluster", "east-b"]),
        1,
        "data: this data directory belongs to east-a/portolan-0, not to east-b/portolan-0",
    );
    std::fs::write(at.join("topology.yaml"), TOPOLOGY.replace("zones", "zoness")).unwrap();
    fails(at, &serve(&[]), 1, "topology.yaml:6:18: unknown field `zoness`");
    fails(at, &["topology", "check", "topology.yaml"], 1, "did you mean `zones`?");
    std::fs::remove_file(at.join("topology.yaml")).unwrap();
    fails(at, &serve(&[]), 1, "topology.yaml: cannot read the topology file");
    fails(at, &["status", "--address", "127.0.0.1:1"], 1, "no control plane answers at");
}

#[test]
fn a_control_plane_as_a_process() {
    let folder = folder();
    let at = folder.path();
    let process = start(at, &[]);
    let addresses: serde_json::Value =
        serde_json::from_slice(&std::fs::read(at.join("data/addresses.json")).unwrap()).unwrap();
    let of = |name: &str| addresses[name].as_str().unwrap();
    let expected =
        format!("ready  xds {}  peers {}  admin {}  metrics {}\n", of("xds"), of("peers"), of("admin"), of("metrics"));
    assert_eq!(process.ready_line, expected);

    let admin = of("admin");
    let ask = |arguments: &[&str]| {
        let output = portolan(at, &[arguments, &["--address", admin]].concat());
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(ask(&["status"]).contains("\neast-a *  east    fresh"), "{}", ask(&["status"]));
    assert_eq!(ask(&["services"]), "SERVICE  PORTS  READY  CLUSTERS  DEMAND  UTIL  WATCHED\n");
    fails(at, &["loads", "checkout.shop", "--address", admin], 1, "unknown service `checkout.shop`");
    fails(at, &["explain", "checkout.shop", "--record", "r.json", "--address", admin], 1, "unknown service");
    assert!(!at.join("r.json").exists());
    fails(at, &["explain", "checkout.shop", "--address", admin], 2, "add --from ZONE; a client of east-a is in `e1`");
    let status: serde_json::Value = serde_json::from_str(&ask(&["status", "-o", "json"])).unwrap();
    assert_eq!(status["cluster"], "east-a");
    assert!(
        ask(&["status", "-o", "yaml"]).contains("\ncluster: east-a\n")
            || ask(&["status", "-o", "yaml"]).starts_with("cluster: east-a")
    );
    assert!(ask(&["version"]).contains("control plane  0.1.3 (east-a/portolan-0)\n"));
    // A second process must not start on the same data directory.
    fails(at, &serve(&[]), 1, "another process uses this data directory");

    assert_eq!(process.terminate(), Some(0));
    assert!(!at.join("data/addresses.json").exists());
    fails(at, &["status", "--address", admin], 1, "no control plane answers at");
}

#[cfg(target_os = "linux")]
#[test]
fn the_table_of_open_files_has_room_for_a_storm_before_the_first_client() {
    let folder = folder();
    let room = start(folder.path(), &[]).field("status", "FDSize:");
    let allowed = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum.unwrap();
    assert!(room >= allowed.min(50_000), "room for {room} of {allowed}");
}

/// `/dev/full` fails every write with ENOSPC, and a directory in its way makes the addresses file unwritable.
#[cfg(target_os = "linux")]
#[test]
fn an_unwritable_log_and_addresses_file_do_not_stop_the_control_plane() {
    let folder = folder();
    std::fs::create_dir_all(folder.path().join("data/addresses.json~")).unwrap();
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let process = Process::spawn(command(folder.path(), &serve(&[])).stderr(full)).ready();
    assert!(portolan(folder.path(), &["status", "--address", &process.address("admin").to_string()]).status.success());
    assert_eq!(process.terminate(), Some(0));
}

#[test]
fn what_needs_no_control_plane() {
    let folder = folder();
    let at = folder.path();
    let checked = portolan(at, &["topology", "check", "topology.yaml"]);
    assert_eq!(checked.status.code(), Some(0));
    assert!(String::from_utf8_lossy(&checked.stdout).contains("e1/east-a"));
    // This topology has warnings: one region holds the only voter, and no region has a failover.
    let west = "  - {name: west, zones: [w1], clusters: [{name: west-a, controlPlane: {address: w.test}}]}\n";
    std::fs::write(at.join("topology.yaml"), format!("{TOPOLOGY}{west}")).unwrap();
    assert_eq!(portolan(at, &["topology", "check", "topology.yaml"]).status.code(), Some(0));
    assert_eq!(portolan(at, &["topology", "check", "--strict", "topology.yaml"]).status.code(), Some(1));
    let made = portolan(at, &["certs", "dev", "certs", "--topology", "topology.yaml"]);
    assert_eq!(made.status.code(), Some(0));
    for path in String::from_utf8(made.stdout).unwrap().lines() {
        assert!(at.join(path).is_file(), "{path}");
    }
    assert!(String::from_utf8(portolan(at, &["completion", "bash"]).stdout).unwrap().contains("complete -F _portolan"));
    assert_eq!(portolan(at, &["version", "--client"]).stdout, b"portolan       0.1.3\n");
    assert_eq!(portolan(at, &["--help"]).status.code(), Some(0));
}
