//! One control plane, a fleet of backends and the clients of one strategy.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::future::try_join_all;
use portolan_topology::topology::Topology;
use portolan_workload::backend::{Behavior, exponential};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::{Speeds, Strategy};
use crate::backend::LISTENING;
use crate::clients::piped::Piped;
use crate::measure::percentile;
use crate::runner::addresses::Addresses;
use crate::runner::callers::Callers;
use crate::runner::fleet::Fleet;
use crate::runner::layout::Layout;
use crate::runner::load::Source;
use crate::runner::manifests::{self, Pod, Readiness};
use crate::runner::policy::PolicyWriter;
use crate::runner::portolan::Portolan;
use crate::runner::process::{Launch, Process};
use crate::runner::{RunPaths, Site};
use crate::scenario::{API_VERSION, Experiment};
use crate::suites::checks::eventually;
use crate::suites::planes::{PATIENCE, PORT};

const CLIENTS: usize = 24;
/// The calls per second of all clients together.
const DEMAND: f64 = 480.0;
/// A backend works on this many calls at a time, each for `WORK` on average: 80 calls a second.
const WORKERS: u32 = 8;
pub(super) const WORK: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(3);
/// The start of each measurement that is not counted.
pub(super) const SETTLING: Duration = Duration::from_secs(2);

/// A call's latency and backend. A failed call takes forever, and has no backend.
pub(super) type Call = (Duration, Option<String>);

/// The result at one fleet size.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Point {
    pub backends: usize,
    /// Infinite, and `null` in JSON, if more than 1% of the calls failed.
    pub p99_ms: f64,
    /// The successful calls of the busiest backend, relative to the mean.
    pub max_over_mean: f64,
    pub calls: usize,
}

pub(super) struct Rig {
    strategy: Strategy,
    speeds: Speeds,
    scenario: Arc<Experiment>,
    site: Arc<Site>,
    portolan: Portolan,
    paths: RunPaths,
    /// The control plane and the xDS clients.
    fleet: Fleet,
    clients: Vec<Source>,
    shared_process: Option<u32>,
    backends: Vec<(Pod, Process)>,
    written: BTreeMap<String, String>,
    /// The seed of the arrivals.
    pub seed: u64,
}

impl Rig {
    /// `policy` is the `loadBalancer` field, and `size` the number of backends that are listed at first.
    pub(super) async fn start(
        strategy: Strategy,
        policy: Value,
        (speeds, size): (Speeds, usize),
        folder: &Path,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let installed = &strategy.install().await?;
        let (topology, folder) = (topology()?, folder.join(format!("{strategy:?}-{speeds:?}")));
        let (scenario, mut addresses) = (Arc::new(scenario(strategy, &policy, &topology)?), Addresses::new(seed));
        let layout = Layout::new(&scenario, &topology, &mut addresses)?;
        let (portolan, paths) = (Portolan::new(None)?, RunPaths(folder));
        // The backends need options that scenarios do not have, so they are started here.
        let site = Arc::new(Site { backends: Vec::new(), ..Site::clone(&layout.site) });
        site.prepare(&Arc::new(topology).into(), &portolan, &paths).await?;
        let mut fleet = Fleet::new(Arc::clone(&site), Arc::clone(&scenario), portolan.clone(), paths.clone(), None);
        fleet.start().await?;
        let writer = PolicyWriter { site: Arc::clone(&site), portolan: portolan.clone(), paths: paths.clone() };
        for document in &scenario.policies {
            writer.apply_by(Instant::now() + PATIENCE, "strategy", document, &[0]).await?;
        }
        let mut backends = Vec::new();
        for (index, backend) in layout.site.backends.iter().enumerate() {
            let work = WORK * speeds.slowness(index);
            let (name, address, work) = (backend.name.clone(), backend.address, work.as_millis());
            let line = format!("backend --name={name} --listen={address} --latency-ms={work} --workers={WORKERS}");
            let line = if strategy == Strategy::PythonWeighted { line + " --orca" } else { line };
            let (process, _) = launch(&portolan, &paths, &line).start_until(|line| line == LISTENING, PATIENCE).await?;
            let zone = backend.locality.zone.clone().context("the backend has no zone")?;
            backends.push((Pod { name, address, zone, readiness: Readiness::Ready }, process));
        }
        let (clients, shared_process, written) = Default::default();
        let mut rig = Self {
            strategy,
            speeds,
            scenario,
            site,
            portolan,
            paths,
            fleet,
            clients,
            shared_process,
            backends,
            written,
            seed,
        };
        rig.publish(0..size)?;
        if strategy != Strategy::PerConnection {
            let Self { scenario, portolan, paths, .. } = &rig;
            for started in
                (Callers { scenario, layout: &layout, installed, network: None, portolan, paths }).start().await?
            {
                let envoy = started.envoy.map(Launch::start).transpose()?;
                match started.client.source {
                    Source::Piped(piped) if strategy.shares_a_process() => {
                        rig.shared_process = started.process.as_ref().and_then(Process::id);
                        rig.clients.extend((0..CLIENTS).map(|channel| Source::Piped(piped.on_channel(channel))));
                    }
                    source => rig.clients.push(source),
                }
                envoy.into_iter().chain(started.process).for_each(|process| rig.fleet.adopt(process));
            }
            connected(&rig.clients).await?;
        }
        Ok(rig)
    }

    /// Shrinks the fleet to `size`, and measures calls that arrive at random for `duration`.
    pub(super) async fn measure(&mut self, size: usize, duration: Duration) -> anyhow::Result<Point> {
        self.publish(0..size)?;
        let mut direct = Vec::new();
        if self.strategy == Strategy::PerConnection {
            let chosen = median_assignment(size, self.speeds, &mut StdRng::seed_from_u64(self.seed));
            let connect = |backend: usize| self.connect_to(self.backends[backend].0.address);
            (self.clients, direct) = try_join_all(chosen.into_iter().map(connect)).await?.into_iter().unzip();
            connected(&self.clients).await?;
        }
        let calls = self.calls(duration).await;
        self.check()?;
        direct.iter_mut().try_for_each(Process::check)?;
        let served = || calls.iter().filter_map(|(_, backend)| backend.as_ref());
        let of = |(pod, _): &(Pod, _)| served().filter(|name| **name == pod.name).count();
        let busiest = self.backends.iter().map(of).max().unwrap_or_default();
        Ok(Point {
            backends: size,
            p99_ms: p99_ms(&calls),
            max_over_mean: (busiest * size) as f64 / served().count().max(1) as f64,
            calls: calls.len(),
        })
    }

    /// Makes calls that arrive at random, and returns those of the `duration` after [`SETTLING`].
    pub(super) fn calls(&self, duration: Duration) -> impl Future<Output = Vec<Call>> + use<> {
        // Every strategy gets the same arrivals.
        let (mut random, clients) = (StdRng::seed_from_u64(self.seed), self.clients.clone());
        async move {
            let (began, mut at, mut calls) = (Instant::now(), Duration::ZERO, JoinSet::new());
            while at < SETTLING + duration {
                at += Duration::from_secs_f64(exponential(&mut random) / DEMAND);
                let client = clients[random.random_range(0..CLIENTS)].clone();
                sleep_until(began + at).await;
                calls.spawn(async move {
                    let backend = client.call(TIMEOUT).await.0.ok().map(|reply| reply.backend);
                    let latency = if backend.is_some() { (began + at).elapsed() } else { Duration::MAX };
                    (at >= SETTLING).then_some((latency, backend))
                });
            }
            calls.join_all().await.into_iter().flatten().collect()
        }
    }

    /// Fails if a process has exited.
    pub(super) fn check(&mut self) -> anyhow::Result<()> {
        self.fleet.check()?;
        Ok(self.backends.iter_mut().try_for_each(|(_, process)| process.check())?)
    }

    pub(super) async fn set(&mut self, backends: Range<usize>, behavior: Behavior) -> anyhow::Result<()> {
        for (_, process) in &mut self.backends[backends] {
            process.send(&serde_json::to_string(&behavior)?).await?;
        }
        Ok(())
    }

    /// The user and system time of the process that the clients share.
    pub(super) fn client_cpu(&self) -> anyhow::Result<Duration> {
        let path = format!("/proc/{}/stat", self.shared_process.context("the clients share no process")?);
        let stat = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
        let after_name = stat.rsplit(')').next().unwrap_or_default();
        let ticks = after_name.split_whitespace().skip(11).take(2).map(str::parse::<u32>).sum::<Result<u32, _>>()?;
        Ok(Duration::from_millis(10) * ticks)
    }

    pub(super) async fn stop(mut self) {
        self.fleet.end().await;
    }

    pub(super) fn publish(&mut self, backends: Range<usize>) -> anyhow::Result<()> {
        let pods: Vec<Pod> = self.backends[backends].iter().map(|(pod, _)| pod.clone()).collect();
        let files = manifests::of_service(&self.scenario.services[0].id, PORT, &pods);
        Ok(manifests::write(&self.paths.manifests(&self.site.control_planes[0].cluster), files, &mut self.written)?)
    }

    /// A client with one connection, to `backend`.
    async fn connect_to(&self, backend: SocketAddr) -> anyhow::Result<(Source, Process)> {
        let line = format!("call --proxy={backend} --timeout-ms={}", TIMEOUT.as_millis());
        let client = launch(&self.portolan, &self.paths, &line);
        let (mut process, _, lines) = client.start_reading_after(|line| line.starts_with('{'), PATIENCE).await?;
        let input = process.take_input().context("the client has no standard input")?;
        Ok((Source::Piped(Piped::new(input, lines)), process))
    }
}

/// Infinite if more than 1% of the calls failed.
pub(super) fn p99_ms(calls: &[Call]) -> f64 {
    let p99 = percentile(&mut Vec::from_iter(calls.iter().map(|(latency, _)| *latency)), 99);
    p99.filter(|p99| *p99 < Duration::MAX).map_or(f64::INFINITY, |p99| p99.as_secs_f64() * 1000.0)
}

fn launch(portolan: &Portolan, paths: &RunPaths, line: &str) -> Launch {
    let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let log = paths.log(&arguments[0]);
    Launch::new(line.to_owned(), portolan.ours().to_owned(), arguments, log)
}

async fn connected(clients: &[Source]) -> anyhow::Result<()> {
    let first_call = async |client: &Source| {
        let call = || async { client.call(TIMEOUT).await.0.map(Some).map_err(anyhow::Error::msg) };
        eventually("a client's first call succeeds", PATIENCE, call).await
    };
    try_join_all(clients.iter().map(first_call)).await.map(drop)
}

/// A random backend for each client, as kube-proxy chooses. Results vary widely, so this returns the median of many
/// draws, ranked by the utilization of the busiest backends.
fn median_assignment(backends: usize, speeds: Speeds, random: &mut StdRng) -> Vec<usize> {
    const DRAWS: usize = 101;
    let draw = |_| (0..CLIENTS).map(|_| random.random_range(0..backends)).collect();
    let mut draws: Vec<Vec<usize>> = (0..DRAWS).map(draw).collect();
    draws.sort_by_cached_key(|draw| {
        let mut work = vec![0; backends];
        draw.iter().for_each(|backend| work[*backend] += speeds.slowness(*backend));
        work.sort_by_key(|work| std::cmp::Reverse(*work));
        work
    });
    draws.swap_remove(DRAWS / 2)
}

fn topology() -> anyhow::Result<Topology> {
    let cluster = json!({"name": "east", "controlPlane": {"address": "east.example.com", "voter": true}});
    let document = json!({
        "apiVersion": API_VERSION, "kind": "Topology", "metadata": {"name": "balancers"},
        "spec": {"regions": [{"name": "east", "zones": ["east-a"], "clusters": [cluster]}]},
    });
    Ok(Topology::parse("topology.yaml", &document.to_string())?.0)
}

/// Describes the processes and the policy. Its schedule and expectation are not used.
fn scenario(strategy: Strategy, policy: &Value, topology: &Topology) -> anyhow::Result<Experiment> {
    let processes = if strategy.shares_a_process() { 1 } else { CLIENTS };
    let document = json!({
        "apiVersion": API_VERSION, "kind": "Scenario", "metadata": {"name": "balancers"},
        "spec": {
            "services": [{"name": "checkout.shop", "port": PORT, "backendsPerZone": strategy.sizes()[0]}],
            // A start time gives Rust clients processes of their own too.
            "clients": [{
                "service": "checkout.shop", "kinds": [strategy.kind()], "perZone": processes, "startAt": "1ms",
                "rate": DEMAND / CLIENTS as f64, "timeout": format!("{}s", TIMEOUT.as_secs()),
            }],
            "policies": [{
                "targetRefs": [{"group": "", "kind": "Service", "name": "checkout"}], "loadBalancer": policy,
            }],
            "duration": "1m",
            "expect": [{"name": "calls", "failed": {"max": 0}}],
        },
    });
    Ok(Experiment::parse("balancers.yaml", &document.to_string(), topology)?)
}
