//! One run, from an empty folder to a verdict.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use portolan_topology::topology::{FullTopology, Topology};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::addresses::Addresses;
use super::bootstrap;
use super::callers::{Callers, Installed};
use super::faults::Faults;
use super::fleet::Fleet;
use super::folder::{RunFolder, keep_logs};
use super::gateways;
use super::lag::{Lag, Usage};
use super::layout::Layout;
use super::network::{Network, Subnet};
use super::policy::PolicyWriter;
use super::portolan::{Portolan, RunPaths};
use super::process::Launch;
use super::site::Site;
use super::steps::{Stage, scope_of_interest};
use super::timeline::{self, Cue};
use super::{leases, live, readings};
use crate::clients::Kind;
use crate::measure::{Arrival, Backend, BackendId, Client, Record};
use crate::report::{self, Verdict};
use crate::runner::load::{Clients, Load};
use crate::scenario::{Experiment, Scenario};
use crate::terminal::{Terminal, Tone, input_lines};
use crate::verdict::{Evaluation, Observations, Outcome, Trouble, evaluate};

/// How long the Raft group may take to form.
const POLICY_WITHIN: Duration = Duration::from_secs(40);
/// The timeout when peer connections are blocked, so that the group cannot form.
const POLICY_WITHIN_BLOCKED: Duration = Duration::from_secs(5);
/// How often the table is drawn.
const DRAW_EVERY: Duration = Duration::from_millis(500);
/// The interval of progress lines when there is no live table, and of checks that all processes are running.
const LINE_EVERY: Duration = Duration::from_secs(5);
/// With this variable, each step also waits for a line on standard input, so that a test can inspect every state.
const PACED: &str = "PORTOLAN_TEST_PACED_STEPS";

/// The scenario and settings of a run.
#[derive(Debug)]
pub struct Options {
    /// The scenario.
    pub scenario: Scenario,
    /// The topology that it was checked against.
    pub topology: Topology,
    /// Another build of the control plane.
    pub portolan: Option<PathBuf>,
    /// Whether everything stays up after the verdict, until Ctrl-C.
    pub keep: bool,
    /// The report directory.
    pub report: PathBuf,
    /// The random seed.
    pub seed: u64,
}

/// Runs a scenario, and returns whether every expectation held. Only the report is left behind.
pub async fn run(options: Options, terminal: &mut Terminal) -> anyhow::Result<bool> {
    let Options { scenario, topology, portolan, keep, report, seed } = options;
    let topology = Arc::new(topology).into();
    let job = Job { scenario: (&scenario).into(), topology, portolan, keep, report, seed, installed: Installed::new() };
    Ok(execute(job, terminal).await?.outcomes.iter().all(|outcome| outcome.held))
}

/// [`Options`] for any scenario.
#[derive(Debug)]
pub(crate) struct Job {
    pub scenario: Experiment,
    pub topology: FullTopology,
    pub portolan: Option<PathBuf>,
    pub keep: bool,
    pub report: PathBuf,
    pub seed: u64,
    pub installed: Installed,
}

/// The result of a run that reached its end.
#[derive(Debug)]
pub(crate) struct Conclusion {
    pub outcomes: Vec<Outcome>,
    /// Why its failure proves nothing.
    pub inconclusive: Option<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub(crate) struct Interrupted;

/// Runs a scenario. If that needs a network, this process must be in a network namespace of its own.
pub(crate) async fn execute(options: Job, terminal: &mut Terminal) -> anyhow::Result<Conclusion> {
    let mut interrupts = Interrupts::new().context("cannot install signal handlers")?;
    let folder = RunFolder::create(&std::env::temp_dir()).context("cannot create the run's temporary directory")?;
    let paths = RunPaths(folder.path().to_owned());
    paths.make([].into_iter()).context("cannot create the run's directories")?;
    let scenario = Arc::new(options.scenario.clone());
    let subnet = scenario.needs_network().then(Subnet::next);
    let mut addresses = subnet.map_or_else(|| Addresses::new(options.seed), Addresses::within);
    let layout = Layout::new(&scenario, &options.topology, &mut addresses).context("cannot find free addresses")?;
    let site = Arc::clone(&layout.site);
    let portolan = Portolan::new(options.portolan.clone()).context("cannot find the path of this executable")?;
    let mut network = None;
    if let Some(subnet) = subnet {
        let hosts: Vec<_> = layout.hosts().iter().map(|host| host.address).collect();
        let created = Network::create(subnet, &hosts, portolan.ours(), &paths, options.seed).await;
        let created = created.with_context(|| format!("cannot stage the network of {}", scenario.name))?;
        layout.wire(&options.topology, scenario.rtt, &mut created.links());
        network = Some(Arc::new(created));
    }
    let leases = network.as_ref().filter(|_| scenario.replicas > 1).map(|network| leases::serve(network, &paths));
    let _leases = leases.transpose().context("cannot serve the Lease API")?;
    let mut run = Run {
        fleet: Fleet::new(Arc::clone(&site), Arc::clone(&scenario), portolan.clone(), paths.clone(), network.clone()),
        policy: PolicyWriter { site: Arc::clone(&site), portolan, paths: paths.clone() },
        observed: Observations {
            kinds: layout.clients.iter().map(|client| client.kind).collect(),
            ..Observations::default()
        },
        load: None,
        options,
        scenario,
        site,
        layout,
        network,
        paths,
    };
    let played = tokio::select! {
        played = run.play(terminal) => played,
        () = interrupts.next() => Err(Interrupted.into()),
    };
    if run.options.keep && played.is_ok() {
        run.show_commands(terminal);
        interrupts.next().await;
    }
    terminal.end();
    run.fleet.end().await;
    if let Err(error) = keep_logs(&folder.path().join("log"), &run.options.report) {
        terminal.say(&format!("cannot copy the logs to {}: {error}", run.options.report.display()));
    }
    played
}

pub(crate) struct Interrupts {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

impl Interrupts {
    pub(crate) fn new() -> std::io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    pub(crate) async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

struct Run {
    options: Job,
    scenario: Arc<Experiment>,
    layout: Layout,
    network: Option<Arc<Network>>,
    site: Arc<Site>,
    paths: RunPaths,
    fleet: Fleet,
    policy: PolicyWriter,
    observed: Observations,
    load: Option<Load>,
}

impl Run {
    async fn play(&mut self, terminal: &mut Terminal) -> anyhow::Result<Conclusion> {
        let (planes, backends, clients) =
            (self.site.control_planes.len(), self.site.backends.len(), self.site.clients.len());
        terminal.say(&format!(
            "{}: starting {planes} control planes, {backends} backends and {clients} clients",
            self.scenario.name
        ));
        if self.scenario.raised > 1.0 {
            terminal.say(&format!(
                "rates and capacities are {:.1} times the file's, to measure enough calls",
                self.scenario.raised
            ));
        }
        self.prepare().await?;
        if let Some(network) = &self.network {
            let distances = network.links().distances.clone();
            for rule in distances {
                network.verify(&rule).await.context("the links do not have the topology's round-trip times")?;
            }
        }
        let starting = Instant::now();
        self.fleet.start().await?;
        self.start_gateways().await?;
        terminal.say(&format!("ready after {:.1} s", starting.elapsed().as_secs_f64()));
        self.show_dashboards(terminal);
        let version = self.policy.version(&self.fleet.living_planes()).await?;
        self.apply_policies(terminal).await;
        let (connected, envoys) = self.start_clients().await?;
        terminal.say("all clients are connected; the scenario starts (time 0)");
        self.observe(connected, envoys, terminal).await?;
        self.report_repairs().context("cannot read the logs")?;
        self.conclude(&version, terminal)
    }

    /// Fails the run if a control plane's reconciliation found a missed update. Logs also cover processes that were killed.
    fn report_repairs(&mut self) -> std::io::Result<()> {
        for log in std::fs::read_dir(self.paths.logs())? {
            let text = std::fs::read(log?.path())?;
            if let Some(line) = String::from_utf8_lossy(&text).lines().find(|it| it.contains("reconciliation repaired"))
            {
                self.observed.troubles.push(Trouble { what: "reconciliation".to_owned(), message: line.to_owned() });
            }
        }
        Ok(())
    }

    async fn prepare(&self) -> anyhow::Result<()> {
        self.site
            .prepare_with(
                &self.options.topology,
                &self.layout.gateways,
                self.service(),
                &self.policy.portolan,
                &self.paths,
            )
            .await?;
        bootstrap::write_all(&self.site, &self.paths)
    }

    /// The address of each cluster's replicas, if it has several.
    fn service(&self) -> Option<IpAddr> {
        self.network.as_ref().filter(|_| self.scenario.replicas > 1).map(|network| network.subnet.service().into())
    }

    async fn start_gateways(&mut self) -> anyhow::Result<()> {
        for envoy @ (locality, address) in &self.layout.gateways.envoys {
            let installed = self.options.installed.get(&Kind::Envoy).context("Envoy is not installed")?;
            let plane = self.site.control_planes.iter().find(|plane| plane.cluster == locality.cluster);
            let mut server = plane.context("the cluster has no control plane")?.xds;
            server.set_ip(self.service().unwrap_or(server.ip()));
            let launch = gateways::launch(envoy, server, installed, &self.policy.portolan, &self.paths).await?;
            self.fleet.start_gateway(locality.clone(), Network::on_host(self.network.as_deref(), *address, launch)?)?;
        }
        // Without gossip, no cluster learns of another's gateways.
        if self.scenario.block_peers { Ok(()) } else { self.layout.gateways.ready().await }
    }

    /// Also returns the Envoys that start later, by client.
    async fn start_clients(&mut self) -> anyhow::Result<(Clients, BTreeMap<usize, Launch>)> {
        let callers = Callers {
            scenario: &self.scenario,
            layout: &self.layout,
            installed: &self.options.installed,
            network: self.network.as_deref(),
            portolan: &self.policy.portolan,
            paths: &self.paths,
        };
        let (mut clients, mut late) = (Vec::new(), BTreeMap::new());
        for (index, started) in callers.start().await?.into_iter().enumerate() {
            match started.envoy {
                Some(envoy) if started.client.start.is_zero() => self.fleet.adopt(envoy.start()?),
                envoy => late.extend(envoy.map(|envoy| (index, envoy))),
            }
            started.process.into_iter().for_each(|process| self.fleet.adopt(process));
            clients.push(started.client);
        }
        let ready = Clients::ready(&self.site, clients).await;
        // Checked first, because an exited process is a more useful error than the calls that it failed to make.
        self.fleet.check()?;
        Ok((ready?, late))
    }

    async fn apply_policies(&mut self, terminal: &Terminal) {
        let within = if self.scenario.block_peers { POLICY_WITHIN_BLOCKED } else { POLICY_WITHIN };
        let deadline = Instant::now() + within;
        let planes = self.fleet.living_planes();
        for (index, document) in self.scenario.policies.iter().enumerate() {
            let name = format!("policy-{}", index + 1);
            match self.policy.apply_by(deadline, &name, document, &planes).await {
                Ok(revision) => terminal.say(&format!("policy applied: r{revision}")),
                Err(error) => {
                    terminal.say(&format!("policy not applied: {error:#}"));
                    self.observed.troubles.push(Trouble { what: name, message: format!("{error:#}") });
                }
            }
        }
        if self.scenario.probes_writes()
            && let Err(error) = self.policy.apply_by(deadline, "born", &super::policy::probe_document(0), &planes).await
        {
            let message = format!("{error:#}");
            self.observed.troubles.push(Trouble { what: "Raft group".to_owned(), message });
        }
    }

    async fn observe(
        &mut self,
        connected: Clients,
        envoys: BTreeMap<usize, Launch>,
        terminal: &mut Terminal,
    ) -> anyhow::Result<()> {
        let zero = Instant::now();
        let load = self.load.insert(connected.start(zero));
        let log = Arc::clone(load.log());
        let mut cues = timeline::cues(&self.scenario);
        cues.extend(envoys.keys().map(|client| (self.layout.clients[*client].start, Cue::Envoy(*client))));
        cues.sort_by_key(|(at, _)| *at);
        let done = CancellationToken::new();
        let lag = AbortOnDropHandle::new(tokio::spawn(Lag::measure(done.clone())));
        let usage = Usage::now();
        let writes = self.scenario.probes_writes().then(|| self.policy.probe(zero, done.child_token()));
        terminal.begin(self.scenario.duration);
        let (mut removed, reported) = (Vec::new(), Mutex::default());
        {
            let mut stage = Stage {
                scenario: &self.scenario,
                site: &self.site,
                fleet: &mut self.fleet,
                policy: &self.policy,
                faults: Faults::new(&self.scenario, &self.layout, self.network.as_deref()),
                load,
                envoys,
                zero,
                observed: &mut self.observed,
                removed: &mut removed,
            };
            let steps = async {
                let mut input = std::env::var_os(PACED).map(|_| input_lines());
                for (at, cue) in cues {
                    if let (Cue::Step(_), Some(input)) = (cue, &mut input) {
                        input.recv().await.context("standard input ended before the last step")?;
                    }
                    stage.wait_until(at).await?;
                    stage.cue(cue).await?.inspect(|line| terminal.say(line));
                }
                stage.wait_until(stage.scenario.duration).await
            };
            let drawing = async {
                let every = if terminal.is_live() { DRAW_EVERY } else { LINE_EVERY };
                let mut ticks = tokio::time::interval_at(zero + every, every);
                loop {
                    ticks.tick().await;
                    let live = log.live();
                    if terminal.is_live() {
                        terminal.tick(zero.elapsed(), &live::table(&live, every, &self.site));
                    } else {
                        let line = live::line(&live, &self.site);
                        terminal.say(&format!("{:>6.1} s  {line}", zero.elapsed().as_secs_f64()));
                    }
                }
            };
            tokio::select! {
                done = steps => done?,
                () = drawing => {}
                () = readings::take(&self.scenario, &self.policy, zero, &reported) => {}
            }
        }
        self.observed.readings = reported.into_inner();
        terminal.end();
        usage.and_then(|start| Usage::now()?.saturation(start)).inspect(|warning| terminal.say(warning));
        self.observed.duration = zero.elapsed();
        if let Some(load) = self.load.as_ref().filter(|_| !self.options.keep) {
            load.stop().await;
        }
        done.cancel();
        self.observed.starvation = lag.await?.starvation();
        if let Some(writes) = writes {
            self.observed.writes = std::mem::take(&mut *writes.lock());
            self.observed.history = self.policy.history(&self.fleet.living_planes()).await.ok();
        }
        let (calls, earlier, errors) = log.take(self.scenario.duration);
        self.record(calls, earlier, &removed);
        let arrival = |(backend, at): (usize, Instant)| {
            Some(Arrival { backend: BackendId(backend.try_into().ok()?), at: at.checked_duration_since(zero)? })
        };
        self.observed.arrivals = self.fleet.arrivals().into_iter().filter_map(arrival).collect();
        let mut errors: Vec<_> = errors.into_iter().collect();
        errors.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        for (error, count) in errors.into_iter().take(5) {
            terminal.say(&format!("{count} calls failed: {error}"));
        }
        Ok(())
    }

    fn record(
        &mut self,
        calls: Vec<crate::measure::Call>,
        earlier: Vec<crate::measure::EarlierAttempt>,
        removed: &[(usize, Duration)],
    ) {
        let clients = self.site.clients.iter();
        let backends = self.site.backends.iter().enumerate();
        let deaths = std::mem::take(&mut self.observed.record.deaths);
        self.observed.record = Record {
            clients: clients
                .map(|client| Client { service: client.group.service.clone(), locality: client.locality.clone() })
                .collect(),
            backends: backends
                .map(|(index, backend)| Backend {
                    name: backend.name.clone(),
                    service: backend.service.clone(),
                    locality: backend.locality.clone(),
                    removed: removed.iter().find(|(gone, _)| *gone == index).map(|(_, at)| *at),
                })
                .collect(),
            calls,
            earlier,
            deaths,
        };
    }

    fn conclude(&self, version: &str, terminal: &Terminal) -> anyhow::Result<Conclusion> {
        let Evaluation { outcomes, recoveries } = evaluate(&self.scenario, &self.observed);
        let run = report::Run { scenario: &self.scenario, observed: &self.observed };
        let report = run.report(&outcomes, version);
        run.write(&self.options.report, &report, &recoveries)
            .with_context(|| format!("cannot write the report to {}", self.options.report.display()))?;
        for line in table(&outcomes, terminal) {
            terminal.say(&line);
        }
        let passed = report.verdict == Verdict::Pass;
        let inconclusive = run.inconclusive(&report);
        let failure = inconclusive.as_ref().inspect(|why| terminal.say(why)).map_or("FAIL", |_| "INCONCLUSIVE");
        let (word, tone) = if passed { ("PASS", Tone::Good) } else { (failure, Tone::Bad) };
        terminal.say(&format!("report: {}", self.options.report.join("report.html").display()));
        terminal.say(&format!("{}  {}", terminal.tone(word, tone), self.scenario.name));
        Ok(Conclusion { outcomes, inconclusive })
    }

    /// With `--keep`, links the dashboard of one running control plane in each region. A browser cannot reach those in a
    /// network namespace.
    fn show_dashboards(&self, terminal: &Terminal) {
        if !self.options.keep || self.network.is_some() {
            return;
        }
        let mut planes: Vec<_> = self.fleet.living_planes().iter().map(|it| &self.site.control_planes[*it]).collect();
        planes.dedup_by_key(|plane| plane.locality.region.clone());
        for plane in planes {
            terminal.say(&format!("dashboard of {}: http://{}/", plane.cluster, plane.admin));
        }
    }

    fn show_commands(&self, terminal: &Terminal) {
        let living = self.fleet.living_planes();
        let Some(plane) = living.first().map(|plane| &self.site.control_planes[*plane]) else {
            terminal.say("no control plane is running; press Ctrl-C to stop");
            return;
        };
        let admin = plane.admin.to_string();
        let service = self.scenario.services.first().map(|service| service.id.to_string()).unwrap_or_default();
        let zone = plane.locality.zone.as_ref().map_or("", |zone| zone.as_str());
        let scope = scope_of_interest(&self.scenario)
            .map_or_else(|| format!("region={}", plane.locality.region), ToString::to_string);
        self.show_dashboards(terminal);
        terminal.say("the processes keep running until Ctrl-C; try:");
        let commands: [&[&str]; 3] = [
            &["status", "--address", &admin],
            &["explain", &service, "--from", zone, "--address", &admin],
            &["drain", &scope, "--reason", "test", "--over", "10s", "--address", &admin],
        ];
        let enter = if self.network.is_some() { enter_command() } else { String::new() };
        for command in commands {
            terminal.say(&format!("  {enter}{}", self.policy.portolan.command_line(command)));
        }
    }
}

/// The start of a command line that runs a program in this process's network namespace.
fn enter_command() -> String {
    // In a user namespace of the runner's own, exactly one user ID is mapped.
    let map = std::fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    let user = if map.split_whitespace().nth(2) == Some("1") { "--user --preserve-credentials " } else { "" };
    format!("nsenter --target {} {user}--net ", std::process::id())
}

impl Stage<'_> {
    /// Waits until `at` after time 0, and fails if a process exits in the meantime.
    async fn wait_until(&mut self, at: Duration) -> anyhow::Result<()> {
        let moment = self.zero + at;
        while Instant::now() < moment {
            tokio::time::sleep_until(moment.min(Instant::now() + LINE_EVERY)).await;
            self.fleet.check()?;
        }
        Ok(())
    }
}

fn table(outcomes: &[Outcome], terminal: &Terminal) -> Vec<String> {
    let width = |text: fn(&Outcome) -> &str| outcomes.iter().map(|outcome| text(outcome).chars().count()).max();
    let name = width(|outcome| &outcome.name).unwrap_or(0).max(11);
    let measured = width(|outcome| &outcome.measured).unwrap_or(0).clamp(8, 60);
    let header = format!("  {:<name$}  {:<measured$}  {}", "EXPECTATION", "MEASURED", "EXPECTED");
    let rows = outcomes.iter().map(|outcome| {
        let sign = if outcome.held { terminal.tone("✓", Tone::Good) } else { terminal.tone("✗", Tone::Bad) };
        format!("{sign} {:<name$}  {:<measured$}  {}", outcome.name, outcome.measured, outcome.wanted)
    });
    std::iter::once(header).chain(rows).collect()
}
