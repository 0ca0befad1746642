//! Starts control planes on loopback for this crate's tests and benchmarks, in this process or as a child.
//!
//! A federation's folder holds `topology.yaml`, `certs`, and for each cluster its manifests in `NAME` and its data in `data-NAME`.

#![allow(dead_code, reason = "each test program and benchmark uses a part")]

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use portolan_controlplane::config::{Config, SourceFrom, TopologyFrom, XdsPort};
use portolan_controlplane::publishing::PublisherFrom;
use portolan_federation::tls::Credentials;
use portolan_federation::{PeerPort, certs};
use portolan_topology::topology::Topology;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

pub(crate) const ANY_PORT: &str = "127.0.0.1:0";

/// A new folder for the federation that `topology` describes.
pub(crate) fn prepare(topology: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("topology.yaml"), topology).unwrap();
    let (topology, _) = Topology::parse("topology.yaml", topology).unwrap();
    certs::dev(&folder.path().join("certs"), &topology, &[], jiff::Timestamp::now()).unwrap();
    topology.clusters().for_each(|cluster| std::fs::create_dir(folder.path().join(cluster.name.as_str())).unwrap());
    folder
}

/// The only replica of `cluster`, on free ports and with plaintext xDS.
pub(crate) fn config(folder: &Path, cluster: &str) -> Config {
    let (name, any) = (cluster.parse().unwrap(), ANY_PORT.parse().unwrap());
    Config {
        credentials: Arc::new(Credentials::from_files(&certs::files_of(&folder.join("certs"), &name)).unwrap()),
        cluster: name,
        node: "portolan-0".parse().unwrap(),
        topology: TopologyFrom::File(folder.join("topology.yaml")),
        source: SourceFrom::Files(folder.join(cluster)),
        peers: PeerPort::At(any),
        xds: XdsPort { address: any, tls: None },
        plaintext: None,
        nodes: Vec::new(),
        publisher: PublisherFrom::Always,
        admin: any,
        metrics: any,
    }
}

/// The arguments that start the only replica of `cluster` from the federation's folder. It has both xDS ports.
pub(crate) fn serve(cluster: &str, peer_address: &str) -> Vec<String> {
    let line = format!(
        "serve --topology=topology.yaml --cluster={cluster} --data-dir=data-{cluster} --source=files:{cluster} \
         --tls-cert=certs/{cluster}.pem --tls-key=certs/{cluster}-key.pem --tls-ca=certs/ca.pem \
         --xds-plaintext-from=127.0.0.0/8 --peer-addr={peer_address}"
    );
    let ports = ["xds", "xds-plaintext", "admin", "metrics"].map(|port| format!("--{port}-addr={ANY_PORT}"));
    line.split(' ').map(str::to_owned).chain(ports).collect()
}

/// A server as a child process. Dropping it kills it.
pub(crate) struct Process {
    pub(crate) child: Child,
    /// What it printed when it became ready.
    pub(crate) ready_line: String,
}

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        Self { child: command.stdout(Stdio::piped()).spawn().unwrap(), ready_line: String::new() }
    }

    /// Blocks until it is ready.
    pub(crate) fn ready(mut self) -> Self {
        BufReader::new(self.child.stdout.take().unwrap()).read_line(&mut self.ready_line).unwrap();
        assert!(self.ready_line.starts_with("ready"), "the server did not start: {}", self.ready_line);
        self
    }

    /// The address that follows `word` in its ready line.
    pub(crate) fn address(&self, word: &str) -> SocketAddr {
        self.ready_line.split_whitespace().skip_while(|it| *it != word).nth(1).unwrap().parse().unwrap()
    }

    /// One of its files in `/proc`.
    pub(crate) fn proc(&self, file: &str) -> PathBuf {
        Path::new("/proc").join(self.child.id().to_string()).join(file)
    }

    /// The number that follows `name` in such a file.
    pub(crate) fn field(&self, file: &str, name: &str) -> u64 {
        let text = std::fs::read_to_string(self.proc(file)).unwrap();
        text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok()).unwrap()
    }

    /// Sends SIGTERM, and returns its exit status.
    pub(crate) fn terminate(mut self) -> Option<i32> {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        self.child.wait().unwrap().code()
    }

    pub(crate) fn kill(&mut self) {
        // An error means that it has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
