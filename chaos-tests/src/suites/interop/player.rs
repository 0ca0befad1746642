//! A subject under test: its processes, its calls and its results.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use portolan_workload::caller::Caller;
use portolan_workload::echo::CallRequest;
use portolan_workload::echo::echo_client::EchoClient;
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{ChildStdout, Command};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::task::AbortOnDropHandle;
use tonic::Request;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

use super::bootstrap::{self, Connection, EnvoyPorts};
use super::federation::Federation;
use super::outcome::{Check, Outcome};
use super::subject::{Kind, Subject};
use super::tally::{Counts, Tally};
use crate::clients::envoy;
use crate::clients::program::{self, Role};
use crate::runner::portolan::Portolan;
use crate::runner::process::{Launch, Process};

/// Calls per second of each client.
pub(super) const RATE: f64 = 100.0;
/// The deadline of a call.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// An output line of one of the suite's client or server programs.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Line {
    /// The gRPC library's version. This is the first line, before any call.
    Introduction { version: String },
    /// Whether an xDS server is serving.
    Mode { serving: bool },
    /// The results of calls.
    Counts(Counts),
}

/// A subject under test.
#[derive(Debug)]
pub(super) struct Player {
    /// The subject's description.
    pub subject: &'static Subject,
    /// The version that the subject reported.
    pub version: String,
    /// The results of its calls.
    pub tally: Tally,
    /// The results of its checks.
    pub checks: Vec<Check>,
    /// How many of `checks` have been printed.
    pub printed_checks: usize,
    folder: PathBuf,
    running: Option<Running>,
    /// Calls to an xDS server, for as long as it is tested.
    calls: Option<AbortOnDropHandle<()>>,
}

/// The version that a program reported, and when.
type Introduced = (String, Instant);

/// A started subject.
#[derive(Debug)]
pub(super) struct Running {
    process: Process,
    serving: Arc<AtomicBool>,
    tally: Tally,
    introduced: Arc<parking_lot::Mutex<Option<Introduced>>>,
    _tasks: Vec<AbortOnDropHandle<()>>,
}

impl Running {
    /// Whether a server is serving, or a client had a successful call in the last 2 s.
    pub(super) fn works(&self, kind: Kind) -> bool {
        match kind {
            Kind::Server(_) => self.serving.load(Ordering::Relaxed),
            Kind::Caller(_) | Kind::Envoy { .. } => self.tally.recent(Duration::from_secs(2)).answers() > 0,
        }
    }

    /// The results of its calls.
    pub(super) fn tally(&self) -> &Tally {
        &self.tally
    }

    /// How many calls were answered.
    pub(super) fn answers(&self) -> u64 {
        self.tally.total().answers()
    }

    /// The most frequent errors of its calls.
    pub(super) fn errors(&self) -> String {
        self.tally.total().errors()
    }

    pub(super) async fn stop(mut self) -> anyhow::Result<()> {
        let killed = self.process.kill();
        self.process.gone(killed).await.context("cannot wait for a killed client")?;
        Ok(())
    }
}

impl Player {
    /// Creates a player for `subject`, which is installed in `folder`.
    pub(super) async fn new(subject: &'static Subject, folder: PathBuf) -> anyhow::Result<Self> {
        // The suite's own programs print their version at startup.
        let version = match subject.kind {
            Kind::Envoy { .. } => envoy_version(&folder).await?,
            Kind::Caller(_) | Kind::Server(_) => String::new(),
        };
        let tally = Tally::default();
        Ok(Self { subject, version, tally, checks: Vec::new(), printed_checks: 0, folder, running: None, calls: None })
    }

    /// Starts the subject with `connection`. Its calls are added to the player's tally.
    pub(super) async fn start(&mut self, federation: &mut Federation, connection: Connection) -> anyhow::Result<()> {
        let running = self.launch(federation, connection, self.tally.clone(), None).await?;
        self.running = Some(running);
        Ok(())
    }

    /// Starts a second, temporary process of the subject, with a separate tally.
    pub(super) async fn probe(&self, federation: &mut Federation, connection: Connection) -> anyhow::Result<Running> {
        let host = federation.addresses.host();
        let listen = federation.addresses.port(host, None)?;
        self.launch(federation, connection, Tally::default(), Some(listen)).await
    }

    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        match self.running.take() {
            Some(running) => running.stop().await,
            None => Ok(()),
        }
    }

    /// The directory in which the subject is installed.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Records the result of a check.
    pub(super) fn found(&mut self, check: &'static str, passed: bool, detail: impl Into<String>) {
        self.checks.push(Check { name: check, passed, detail: detail.into() });
    }

    /// Converts the player into its results.
    pub(super) fn outcome(self) -> Outcome {
        let Self { subject, version, tally, checks, .. } = self;
        let version = if version.is_empty() { subject.version.to_owned() } else { version };
        let (client, title, calls) = (subject.client, subject.title(), tally.total().answers());
        Outcome { client, title, version, calls, checks }
    }

    /// Stores the version that the program reported.
    pub(super) fn learn_version(&mut self) {
        if let Some((version, _)) = self.introduced() {
            self.version = version;
        }
    }

    /// The time since the program reported its version and began calling. `None` before that, and for Envoy.
    pub(super) fn calls_for(&self) -> Option<Duration> {
        self.introduced().map(|(_, at)| at.elapsed())
    }

    fn introduced(&self) -> Option<Introduced> {
        self.running.as_ref()?.introduced.lock().clone()
    }

    /// Whether the process is running. Records a failed check if it exited on its own.
    pub(super) fn runs(&mut self) -> bool {
        let Some(running) = &mut self.running else { return false };
        let Err(ended) = running.process.check() else { return true };
        self.found("did not exit", false, ended.to_string());
        self.running = None;
        false
    }

    /// Starts calling an xDS server by its service name.
    pub(super) fn call_server(&mut self, bootstrap: &Path) -> anyhow::Result<()> {
        let caller = Caller::connect(&format!("xds:///{}", self.subject.service()?), bootstrap)?;
        self.calls = Some(call_steadily(self.tally.clone(), move || {
            let caller = caller.clone();
            async move { caller.call(TIMEOUT).await.map(|reply| reply.backend) }
        }));
        Ok(())
    }

    /// Ends the calls to an xDS server.
    pub(super) fn end_calls(&mut self) {
        self.calls = None;
    }

    async fn launch(
        &self,
        federation: &mut Federation,
        connection: Connection,
        tally: Tally,
        listen: Option<std::net::SocketAddr>,
    ) -> anyhow::Result<Running> {
        let service = connection.service.clone().map_or_else(|| self.subject.service(), Ok)?;
        let name = format!("{}-{}", connection.node, connection.security.slug());
        let config = federation.paths.bootstrap(&name);
        let paths = federation.paths.clone();
        let trusted = paths.certs().join("trust.p12");
        let mut tasks = Vec::new();
        let (text, program, arguments) = match self.subject.kind {
            Kind::Envoy { delta } => {
                let host = federation.addresses.host();
                let ports = EnvoyPorts {
                    listen: federation.addresses.port(host, None)?,
                    admin: federation.addresses.port(host, None)?,
                };
                tasks.push(call_plainly(tally.clone(), ports.listen)?);
                let text = bootstrap::envoy(federation, &connection, ports, &service, delta).await?;
                (text, self.folder.join(envoy::PROGRAM), envoy::arguments(&config))
            }
            Kind::Caller(language) => {
                let target = connection.target(&service);
                let role = Role::Caller { target: &target, rate: RATE, timeout_seconds: TIMEOUT.as_secs_f64() };
                let (program, mut arguments) = program::command(language, &role, &self.folder, Some(&trusted));
                if connection.connects_first {
                    arguments.extend(["--connect-first", "true"].map(str::to_owned));
                }
                let text = match self.subject.is_armeria() {
                    true => bootstrap::for_client(federation, "armeria", &connection, &[]).await?,
                    false => bootstrap::grpc(federation, &connection).await?,
                };
                (text, program, arguments)
            }
            Kind::Server(language) => {
                let slug = self.subject.slug();
                let listen = listen.map_or_else(|| federation.server_address(&service), Ok)?;
                let role = Role::Server { name: &slug, listen };
                let (program, arguments) = program::command(language, &role, &self.folder, Some(&trusted));
                (bootstrap::grpc(federation, &connection).await?, program, arguments)
            }
        };
        std::fs::write(&config, serde_json::to_vec_pretty(&text)?).context("cannot write an xDS bootstrap file")?;
        let launch = supervised(&federation.portolan, program, arguments, &name, paths.log(&name), &config);
        let (process, stdout) = launch.start_reading()?;
        let (serving, introduced) = (Arc::<AtomicBool>::default(), Arc::default());
        tasks.push(read(stdout, tally.clone(), Arc::clone(&serving), Arc::clone(&introduced)));
        Ok(Running { process, serving, tally, introduced, _tasks: tasks })
    }
}

/// Launches a program under a supervisor, which kills it when this process exits.
pub(super) fn supervised(
    portolan: &Portolan,
    program: PathBuf,
    arguments: Vec<String>,
    name: &str,
    log: PathBuf,
    bootstrap: &Path,
) -> Launch {
    let first = [crate::runner::SUPERVISE.to_owned(), program.display().to_string()];
    Launch {
        name: name.to_owned(),
        program: portolan.ours().to_owned(),
        arguments: first.into_iter().chain(arguments).collect(),
        environment: vec![("GRPC_XDS_BOOTSTRAP".to_owned(), bootstrap.display().to_string())],
        log,
        killed_by_pipe: true,
    }
}

/// Parses a program's standard output.
fn read(
    stdout: ChildStdout,
    tally: Tally,
    serving: Arc<AtomicBool>,
    introduced: Arc<parking_lot::Mutex<Option<Introduced>>>,
) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        let mut lines = BufReader::new(stdout).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            match serde_json::from_str(&line) {
                Ok(Line::Introduction { version }) => *introduced.lock() = Some((version, Instant::now())),
                Ok(Line::Mode { serving: now }) => serving.store(now, Ordering::Relaxed),
                Ok(Line::Counts(counts)) => tally.add(counts),
                // gRPC libraries may print their own output.
                Err(_) => tracing::debug!(line, "unexpected output line"),
            }
        }
    }))
}

/// Calls at [`RATE`], without waiting for earlier calls.
fn call_steadily<F>(tally: Tally, mut call: impl FnMut() -> F + Send + 'static) -> AbortOnDropHandle<()>
where
    F: Future<Output = Result<String, tonic::Status>> + Send + 'static,
{
    AbortOnDropHandle::new(tokio::spawn(async move {
        let mut ticks = tokio::time::interval(Duration::from_secs_f64(1.0 / RATE));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let (call, tally) = (call(), tally.clone());
            tokio::spawn(async move {
                let ended = match call.await {
                    Ok(backend) => Counts::one_answered(backend),
                    Err(status) => Counts::one_failed(format!("{:?}: {}", status.code(), status.message())),
                };
                tally.add(ended);
            });
        }
    }))
}

/// Calls `address` directly, without xDS.
fn call_plainly(tally: Tally, address: std::net::SocketAddr) -> anyhow::Result<AbortOnDropHandle<()>> {
    Ok(call_over(tally, Channel::from_shared(format!("http://{address}"))?.connect_lazy(), ("lane", 2)))
}

/// Calls over `channel` at [`RATE`]. One in `one_in` calls sets `header` to `blue`.
pub(super) fn call_over(
    tally: Tally,
    channel: Channel,
    (header, one_in): (&'static str, u64),
) -> AbortOnDropHandle<()> {
    let client = EchoClient::new(channel);
    let mut calls = 0_u64;
    call_steadily(tally, move || {
        let mut client = client.clone();
        calls += 1;
        let value = calls.is_multiple_of(one_in).then(|| MetadataValue::from_static("blue"));
        async move {
            let mut request = Request::new(CallRequest {});
            value.map(|value| request.metadata_mut().insert(header, value));
            request.set_timeout(TIMEOUT);
            client.call(request).await.map(|reply| reply.into_inner().backend)
        }
    })
}

/// Parses Envoy's version from `envoy  version: HASH/1.40.0/Clean/RELEASE/BoringSSL`.
async fn envoy_version(folder: &Path) -> anyhow::Result<String> {
    let output = Command::new(folder.join(envoy::PROGRAM)).arg("--version").output().await;
    let output = output.context("cannot run Envoy")?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let version = text.rsplit_once(' ').and_then(|(_, build)| build.split('/').nth(1));
    let version = version.with_context(|| format!("Envoy printed no version: {text}"))?;
    Ok(version.to_owned())
}
