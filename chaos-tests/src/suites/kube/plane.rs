//! A control plane as a child process, on a loopback address of its own in the run's network, where every port is free.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use parking_lot::Mutex;
use serde_json::Value;

use super::suite::eventually;
use crate::runner::portolan::Portolan;
use crate::runner::process::{Launch, Process};
use crate::sockets;

/// How long a control plane may take to be ready.
const READY_WITHIN: Duration = Duration::from_secs(40);

/// How long a Pod of the chart has between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(30);

/// Bind-mounts a directory over /var/run in a private mount namespace, and executes the remaining arguments.
const WITH_VAR_RUN: &str = "mount --bind \"$0\" /var/run && exec \"$@\"";

/// One cluster with two zones.
const ONE_CLUSTER: &str = "\
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: one}
spec:
  regions:
    - {name: here, zones: [here-a, here-b], clusters: [{name: one, controlPlane: {address: 127.0.1.1, voter: true}}]}
";

/// The arguments and environment of a Pod's container.
#[derive(Debug, Clone)]
pub(super) struct Rendered {
    /// `serve` and its flags.
    pub arguments: Vec<String>,
    /// Variables with their values.
    pub environment: Vec<(String, String)>,
}

/// How a control plane is started.
#[derive(Debug, Clone)]
pub(super) struct Serve {
    /// Its cluster.
    pub cluster: String,
    /// The replica's name, if the cluster has several.
    pub node: Option<String>,
    /// Its address.
    pub host: Ipv4Addr,
    /// More flags: the topology, certificates, the source.
    pub flags: Vec<String>,
    /// Arguments and environment from the chart. They replace the settings above, except for the name and address.
    pub rendered: Option<Rendered>,
    /// A build to run instead of this program.
    pub program: Option<PathBuf>,
}

impl Serve {
    /// The only control plane of a single-cluster topology, using the API server of `kubeconfig`.
    pub(super) fn alone(folder: &Path, kubeconfig: &Path, more: &[&str]) -> anyhow::Result<Self> {
        let mut serve = Self::without_kubeconfig(folder)?;
        serve.flags.push(format!("--kubeconfig={}", kubeconfig.display()));
        serve.flags.extend(more.iter().map(|flag| (*flag).to_owned()));
        Ok(serve)
    }

    /// Like [`Self::alone`], but the control plane must discover its API server.
    fn without_kubeconfig(folder: &Path) -> anyhow::Result<Self> {
        let topology = folder.join("topology.yaml");
        fs::write(&topology, ONE_CLUSTER).context("cannot write the topology")?;
        let topology = format!("--topology={}", topology.display());
        Ok(Self {
            cluster: "one".to_owned(),
            host: Ipv4Addr::new(127, 0, 1, 1),
            flags: vec!["--dev".to_owned(), topology, "--source=kube".to_owned()],
            node: None,
            rendered: None,
            program: None,
        })
    }
}

/// A running control plane. Dropping it kills the process.
#[derive(Debug)]
pub(super) struct Plane {
    host: Ipv4Addr,
    portolan: Portolan,
    log: PathBuf,
    data: PathBuf,
    process: Process,
    /// Whether the process is a supervisor, and the control plane its child.
    supervised: bool,
}

impl Plane {
    /// Starts a control plane and waits until it is ready.
    pub(super) async fn start(folder: &Path, serve: &Serve) -> anyhow::Result<Self> {
        let mut plane = Self::start_unready(folder, serve)?;
        plane.until_ready().await?;
        Ok(plane)
    }

    /// Waits until it is ready.
    pub(super) async fn until_ready(&mut self) -> anyhow::Result<()> {
        Ok(self.process.until_ready(self.at(7481), READY_WITHIN).await?)
    }

    /// Starts a single control plane as in a Pod, and waits until it is ready. It reaches `server` through what a
    /// kubelet provides: environment variables, and the service account in `var_run`.
    pub(super) async fn start_in_pod(folder: &Path, var_run: &Path, server: SocketAddr) -> anyhow::Result<Self> {
        let serve = Serve::without_kubeconfig(folder)?;
        let mut plane = Self::start_by(folder, &serve, |launch| in_pod(launch, var_run, server))?;
        plane.until_ready().await?;
        Ok(plane)
    }

    /// Starts a control plane without waiting for it.
    pub(super) fn start_unready(folder: &Path, serve: &Serve) -> anyhow::Result<Self> {
        Self::start_by(folder, serve, |launch| launch)
    }

    /// Starts a control plane after applying `changed` to its launch settings.
    fn start_by(folder: &Path, serve: &Serve, changed: impl FnOnce(Launch) -> Launch) -> anyhow::Result<Self> {
        let portolan = Portolan::new(serve.program.clone()).context("cannot find the path of this executable")?;
        let name = serve.node.as_ref().unwrap_or(&serve.cluster);
        let log = folder.join(format!("{name}.log"));
        let mut arguments = vec!["serve".to_owned(), format!("--cluster={}", serve.cluster)];
        let data = folder.join(name);
        arguments.push(format!("--data-dir={}", data.display()));
        arguments.extend(serve.node.iter().map(|node| format!("--node={node}")));
        let environment = serve.rendered.as_ref().map(|rendered| rendered.environment.clone()).unwrap_or_default();
        if let Some(rendered) = &serve.rendered {
            arguments.clone_from(&rendered.arguments);
        }
        let ports = [("--peer-addr", 7443), ("--xds-addr", 7444), ("--admin-addr", 7480), ("--metrics-addr", 7481)];
        arguments.extend(ports.iter().map(|(flag, port)| format!("{flag}={}:{port}", serve.host)));
        if serve.rendered.is_none() {
            arguments.extend(serve.flags.iter().cloned());
        }
        let mut launch = portolan.launch(format!("control plane {name}"), arguments, log.clone());
        launch.environment = environment;
        let supervised = launch.killed_by_pipe;
        Ok(Self { host: serve.host, portolan, log, data, process: changed(launch).start()?, supervised })
    }

    fn at(&self, port: u16) -> SocketAddr {
        (self.host, port).into()
    }

    /// The xDS address.
    pub(super) fn xds(&self) -> SocketAddr {
        self.at(7444)
    }

    /// The admin address.
    pub(super) fn admin(&self) -> SocketAddr {
        self.at(7480)
    }

    /// Whether `/readyz` returns 200.
    pub(super) async fn is_ready(&self) -> bool {
        matches!(sockets::http_status(self.at(7481), "GET", "/readyz").await, Ok(200))
    }

    /// The JSON output of a read-only command, such as `["status"]`.
    pub(super) async fn ask(&self, command: &[&str]) -> anyhow::Result<Value> {
        let admin = self.admin().to_string();
        let mut arguments = command.to_vec();
        arguments.extend(["-o", "json", "--address", &admin]);
        Ok(serde_json::from_str(&self.portolan.run(&arguments).await?)?)
    }

    /// What `status` prints.
    pub(super) async fn status_text(&self) -> anyhow::Result<String> {
        Ok(self.portolan.run(&["status", "--address", &self.admin().to_string()]).await?)
    }

    /// The endpoints of a service as `ADDRESS HEALTH WEIGHT ZONE`, sorted.
    pub(super) async fn endpoints(&self, service: &str) -> anyhow::Result<Vec<String>> {
        let answer = self.ask(&["endpoints", service, "--from", "here-a"]).await?;
        let mut lines = Vec::new();
        for locality in answer["localities"].as_array().into_iter().flatten() {
            let zone = locality["locality"]["zone"].as_str().unwrap_or("-");
            for endpoint in locality["endpoints"].as_array().into_iter().flatten() {
                let text = |field: &str| endpoint[field].as_str().unwrap_or_default();
                lines.push(format!("{} {} {} {zone}", text("address"), text("health"), endpoint["weight"]));
            }
        }
        lines.sort();
        Ok(lines)
    }

    /// Waits until a service's endpoints are `wanted`.
    pub(super) async fn shows(&self, service: &str, wanted: &[&str], within: Duration) -> anyhow::Result<()> {
        let seen = Mutex::new(Vec::new());
        let shown = eventually("the endpoints", within, || async {
            let now = self.endpoints(service).await?;
            let same = now == wanted;
            *seen.lock() = now;
            Ok(same.then_some(()))
        });
        shown.await.with_context(|| {
            let seen = seen.lock();
            format!("{service} has {seen:#?}, expected {wanted:#?}; last lines of the log:\n{}", self.log_end())
        })
    }

    /// The path of a record in the data directory.
    pub(super) fn record(&self, name: &str) -> PathBuf {
        self.data.join("records").join(name)
    }

    /// The last lines of its log.
    pub(super) fn log_end(&self) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(8)..].join("\n")
    }

    /// The resident set size of the control plane.
    pub(super) fn resident_bytes(&self) -> anyhow::Result<u64> {
        let mut id = self.process.id().context("the control plane has exited")?;
        if self.supervised {
            let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children"))?;
            id = children.trim().parse().with_context(|| format!("the supervisor's children are `{children}`"))?;
        }
        let status = fs::read_to_string(format!("/proc/{id}/status")).context("this system has no /proc")?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
        let kilobytes: u64 = line.trim().trim_end_matches(" kB").parse().context("VmRSS is not a number")?;
        Ok(kilobytes * 1024)
    }

    /// Sends SIGTERM, as a kubelet does, and waits for the process to exit.
    pub(super) async fn terminate(self) -> anyhow::Result<()> {
        let ended = self.process.terminate(GRACE).await.context("cannot terminate a control plane")?;
        ensure!(ended, "a control plane is still running {} s after SIGTERM", GRACE.as_secs());
        Ok(())
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub(super) async fn kill(mut self) -> anyhow::Result<()> {
        let killed = self.process.kill();
        self.process.gone(killed).await.context("cannot wait for a control plane to exit")?;
        Ok(())
    }
}

/// Makes `launch` run as in a Pod: `var_run` as /var/run, the API server's address in variables, and no kubeconfig.
fn in_pod(mut launch: Launch, var_run: &Path, server: SocketAddr) -> Launch {
    let (var_run, program) = (var_run.display().to_string(), launch.program.display().to_string());
    let before = ["--mount", "sh", "-c", WITH_VAR_RUN, &var_run, &program].map(str::to_owned).to_vec();
    launch.program = "unshare".into();
    launch.arguments = [before, launch.arguments].concat();
    let variables = [
        ("KUBERNETES_SERVICE_HOST", server.ip().to_string()),
        ("KUBERNETES_SERVICE_PORT", server.port().to_string()),
        // The user's own kubeconfig would take precedence.
        ("KUBECONFIG", String::new()),
        ("HOME", var_run),
    ];
    launch.environment.extend(variables.map(|(name, value)| (name.to_owned(), value)));
    launch
}
