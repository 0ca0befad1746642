//! A real `portolan serve` process on its own core, and its resource usage.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use portolan_federation::certs;
use portolan_federation::tls::CredentialFiles;
use tempfile::TempDir;

use crate::launch::{self, ANY_PORT, Process};

const CLUSTER: &str = "use1-a";
const CORE: &str = "0";

/// A folder with a control plane's input files.
pub(crate) struct Workdir {
    program: PathBuf,
    folder: TempDir,
}

impl Workdir {
    pub(crate) fn new(program: &Path) -> Self {
        let port = free_port();
        let text = format!(
            "apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {{name: bench}}
spec:
  regions:
  - {{name: us-east, zones: [a], clusters: [{{name: {CLUSTER}, controlPlane: {{address: '127.0.0.1:{port}', voter: true}}}}]}}
"
        );
        Self { program: program.canonicalize().unwrap(), folder: launch::prepare(&text) }
    }

    pub(crate) fn manifests(&self) -> PathBuf {
        self.folder.path().join(CLUSTER)
    }

    pub(crate) fn client_certificate(&self) -> CredentialFiles {
        certs::client_files(&self.folder.path().join("certs"))
    }

    /// Starts a control plane and waits until it is ready.
    pub(crate) fn start(&self) -> Server {
        let mut command = on_core(&self.program);
        command.args(launch::serve(CLUSTER, ANY_PORT)).current_dir(&self.folder).env("RUST_LOG", "warn");
        let process = Process::spawn(&mut command).ready();
        let [xds, plaintext, metrics] = ["xds", "xds-plaintext", "metrics"].map(|port| process.address(port));
        Server { xds, plaintext, metrics: Some(metrics), process }
    }
}

/// Starts the bare server and waits until it is ready.
pub(crate) fn start_bare() -> Server {
    let mut command = on_core(&std::env::current_exe().unwrap());
    let process = Process::spawn(command.arg("--serve-bare").stdin(Stdio::piped())).ready();
    let address = process.address("ready");
    Server { xds: address, plaintext: address, metrics: None, process }
}

/// A command that runs on the server's core, and is killed when this process exits for any reason.
fn on_core(program: &Path) -> Command {
    let mut command = Command::new("taskset");
    command.args(["-c", CORE, "setpriv", "--pdeathsig", "KILL"]).arg(program);
    command
}

/// A port that is free now: the topology must name one.
fn free_port() -> u16 {
    std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

/// The CPU time of this process, which runs the clients.
pub(crate) fn clients_cpu() -> Duration {
    cpu_of(Path::new("/proc/self/task"))
}

fn cpu_of(tasks: &Path) -> Duration {
    let of = |task: std::io::Result<std::fs::DirEntry>| -> Option<u64> {
        let text = std::fs::read_to_string(task.ok()?.path().join("schedstat")).ok()?;
        text.split(' ').next()?.parse().ok()
    };
    Duration::from_nanos(std::fs::read_dir(tasks).unwrap().filter_map(of).sum())
}

/// A running server, which is killed on drop.
pub(crate) struct Server {
    pub(crate) xds: SocketAddr,
    pub(crate) plaintext: SocketAddr,
    /// `None` for the bare server.
    metrics: Option<SocketAddr>,
    process: Process,
}

impl Server {
    /// The server's CPU time.
    pub(crate) fn cpu(&self) -> Duration {
        cpu_of(&self.process.proc("task"))
    }

    /// The server's anonymous resident memory, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        self.process.field("status", "RssAnon:") * 1024
    }

    /// Sends a change number to the bare server.
    pub(crate) fn send_change(&mut self, change: usize) {
        writeln!(self.process.child.stdin.as_mut().unwrap(), "{change}").unwrap();
    }

    /// How many resources it has encoded.
    pub(crate) fn encodes(&self) -> u64 {
        self.counter("portolan_xds_encodes_total")
    }

    /// The value of a series of `/metrics`.
    pub(crate) fn counter(&self, series: &str) -> u64 {
        let Some(metrics) = self.metrics else { return 0 };
        let mut stream = TcpStream::connect(metrics).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: bench\r\nconnection: close\r\n\r\n").unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')).unwrap().parse().unwrap()
    }
}
