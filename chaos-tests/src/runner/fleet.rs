//! The processes of a run: control plane replicas, backends, and the clients that run outside the runner.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;
use portolan_topology::names::{Locality, ServiceId};
use portolan_topology::policy::Scope;
use tokio::time::Instant;

use super::kubelet::Kubelet;
use super::manifests::Readiness;
use super::network::Network;
use super::portolan::{Portolan, RunPaths};
use super::process::{Killed, Launch, Process};
use super::site::{Site, place};
use crate::backend::LISTENING;
use crate::lifeline::FINISH;
use crate::scenario::{Experiment, Part, Route, Target};

/// How long a process may take to come up, on a busy machine.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// How long a scaled-down backend may take to finish its calls.
const GRACE: Duration = Duration::from_secs(10);

/// All processes.
#[derive(Debug)]
pub(crate) struct Fleet {
    site: Arc<Site>,
    portolan: Portolan,
    paths: RunPaths,
    kubelet: Kubelet,
    scenario: Arc<Experiment>,
    network: Option<Arc<Network>>,
    clients: Vec<Process>,
    gateways: Vec<(Locality, Launch, Option<Process>)>,
    /// When calls reached the backends that have a finite capacity.
    arrivals: Arc<Mutex<Vec<(usize, Instant)>>>,
    planes: Vec<Option<Process>>,
    backends: Vec<Option<Process>>,
    /// Whether each backend was removed by a scale-down.
    removed: Vec<bool>,
}

/// The processes that a kill ended, with their indices in the [`Site`].
#[derive(Debug, Default)]
pub(crate) struct Kills {
    /// Control planes.
    pub planes: Vec<(usize, Killed)>,
    /// Backends.
    pub backends: Vec<(usize, Killed)>,
}

impl Fleet {
    /// Creates the fleet without starting any process.
    #[must_use]
    pub(crate) fn new(
        site: Arc<Site>,
        scenario: Arc<Experiment>,
        portolan: Portolan,
        paths: RunPaths,
        network: Option<Arc<Network>>,
    ) -> Self {
        let kubelet = Kubelet::new(Arc::clone(&site), paths.clone(), Arc::clone(&scenario));
        let planes = site.control_planes.iter().map(|_| None).collect();
        let backends = site.backends.iter().map(|_| None).collect();
        let removed = vec![false; site.backends.len()];
        let (clients, gateways, arrivals) = Default::default();
        Self {
            site,
            portolan,
            paths,
            kubelet,
            scenario,
            network,
            clients,
            gateways,
            arrivals,
            planes,
            backends,
            removed,
        }
    }

    /// Starts everything that does not run yet, and waits until it is ready.
    pub(crate) async fn start(&mut self) -> anyhow::Result<()> {
        self.kubelet.write().context("cannot write the clusters' manifests")?;
        let planes: Vec<usize> = (0..self.planes.len()).filter(|plane| self.planes[*plane].is_none()).collect();
        let backends: Vec<usize> = (0..self.backends.len()).filter(|it| self.backends[*it].is_none()).collect();
        self.start_in_order(&planes, &backends).await
    }

    /// Starts backends that call another service last, because they are ready only once their own calls succeed.
    async fn start_in_order(&mut self, planes: &[usize], backends: &[usize]) -> anyhow::Result<()> {
        let (callers, others): (Vec<usize>, Vec<usize>) =
            backends.iter().copied().partition(|backend| self.callee_of(*backend).is_some());
        self.start_planes(planes)?;
        self.start_backends(&others).await?;
        self.kubelet.returned(&others).context("cannot write manifests")?;
        self.planes_ready(planes, READY_WITHIN).await?;
        self.start_backends(&callers).await?;
        self.kubelet.returned(&callers).context("cannot write manifests")
    }

    fn start_planes(&mut self, planes: &[usize]) -> anyhow::Result<()> {
        for plane in planes {
            let site = &self.site.control_planes[*plane];
            let replicas: Vec<_> =
                self.site.control_planes.iter().filter(|other| other.cluster == site.cluster).collect();
            let launch = self.portolan.serve_replica(site, &replicas, &self.paths);
            let launch = Network::on_host(self.network.as_deref(), site.xds.ip(), launch)?;
            self.planes[*plane] = Some(launch.start()?);
        }
        Ok(())
    }

    /// Waits until those of `planes` that run are ready.
    pub(crate) async fn planes_ready(&mut self, planes: &[usize], within: Duration) -> anyhow::Result<()> {
        let running = self.planes.iter_mut().zip(&self.site.control_planes).enumerate();
        let chosen = running.filter(|(index, _)| planes.contains(index));
        try_join_all(chosen.filter_map(|(_, (it, site))| Some(it.as_mut()?.until_ready(site.metrics, within)))).await?;
        Ok(())
    }

    /// The process of a control plane, for a suite that starts and stops them one by one.
    #[cfg(feature = "suites")]
    pub(crate) fn plane(&mut self, index: usize) -> &mut Option<Process> {
        &mut self.planes[index]
    }

    async fn start_backends(&mut self, backends: &[usize]) -> anyhow::Result<()> {
        let started = try_join_all(backends.iter().map(|backend| self.start_backend(*backend))).await?;
        for (backend, process) in backends.iter().zip(started) {
            self.backends[*backend] = Some(process);
        }
        Ok(())
    }

    async fn start_backend(&self, backend: usize) -> anyhow::Result<Process> {
        let host = self.site.backends[backend].address.ip();
        let launch = Network::on_host(self.network.as_deref(), host, self.backend_launch(backend))?;
        let (process, _, mut lines) = launch.start_reading_after(|line| line == LISTENING, READY_WITHIN).await?;
        let arrivals = Arc::clone(&self.arrivals);
        tokio::spawn(async move {
            while let Ok(Some(_)) = lines.next_line().await {
                arrivals.lock().push((backend, Instant::now()));
            }
        });
        Ok(process)
    }

    fn callee_of(&self, backend: usize) -> Option<&ServiceId> {
        let id = &self.site.backends[backend].service;
        self.scenario.services.iter().find(|service| service.id == *id)?.calls.as_ref()
    }

    fn backend_launch(&self, backend: usize) -> Launch {
        let site = &self.site.backends[backend];
        let service = self.scenario.services.iter().find(|service| service.id == site.service);
        let latency = service.map_or(Duration::ZERO, |service| service.latency);
        let mut arguments = vec![
            "backend".to_owned(),
            format!("--name={}", site.name),
            format!("--listen={}", site.address),
            format!("--latency-ms={}", latency.as_millis()),
        ];
        if let Some(capacity) = self.scenario.capacity(&site.service) {
            arguments
                .extend([format!("--capacity={}", capacity.calls_per_second), format!("--queue={}", capacity.queue)]);
            arguments.extend(capacity.orca.then(|| "--orca".to_owned()));
        }
        if let Some(callee) = self.callee_of(backend) {
            arguments.push(format!("--calls=xds:///{callee}"));
            arguments.push(format!("--bootstrap={}", self.paths.bootstrap(&place(&site.locality)).display()));
        }
        Launch::new(
            format!("backend {}", site.name),
            self.portolan.ours().to_owned(),
            arguments,
            self.paths.log("backends"),
        )
    }

    /// Kills the running processes in `target` and waits for them to exit. `leader` is the Raft leader, if known.
    pub(crate) async fn kill(
        &mut self,
        target: &Target,
        backends: bool,
        planes: bool,
        leader: Option<usize>,
    ) -> anyhow::Result<Kills> {
        let dying_backends = if backends { self.backends_in(target) } else { Vec::new() };
        let dying_planes = if planes { self.planes_in(target, leader) } else { Vec::new() };
        // Signals all processes before waiting for any, so that a region fails at once.
        let mut ends = Vec::new();
        for plane in &dying_planes {
            if let Some(mut process) = self.planes[*plane].take() {
                let killed = process.kill();
                ends.push((true, *plane, process, killed));
            }
        }
        for backend in &dying_backends {
            if let Some(mut process) = self.backends[*backend].take() {
                let killed = process.kill();
                ends.push((false, *backend, process, killed));
            }
        }
        let dying_gateways =
            self.gateways.iter_mut().filter(|(locality, ..)| backends && planes && target.contains(locality));
        dying_gateways.filter_map(|(.., process)| process.take()).for_each(|mut process| _ = process.kill());
        for plane in &dying_planes {
            self.kubelet.freeze(&self.site.control_planes[*plane].cluster, true)?;
        }
        self.kubelet.died(dying_backends, self.scenario.detect);
        let ends = ends.into_iter().map(|(is_plane, index, process, killed)| async move {
            process.gone(killed).await.map(|killed| (is_plane, index, killed))
        });
        let mut kills = Kills::default();
        for (is_plane, index, killed) in try_join_all(ends).await.context("cannot wait for a killed process")? {
            if is_plane { &mut kills.planes } else { &mut kills.backends }.push((index, killed));
        }
        Ok(kills)
    }

    /// Restarts the stopped processes in `target`, except scaled-down backends, and waits until they are ready.
    pub(crate) async fn restart(&mut self, target: &Target) -> anyhow::Result<()> {
        let backends: Vec<usize> = self.in_target(target).filter(|backend| self.backends[*backend].is_none()).collect();
        let planes: Vec<usize> =
            self.planes_in(target, None).into_iter().filter(|plane| self.planes[*plane].is_none()).collect();
        for plane in &planes {
            self.kubelet.freeze(&self.site.control_planes[*plane].cluster, false)?;
        }
        for (_, launch, process) in self.gateways.iter_mut().filter(|(at, _, it)| it.is_none() && target.contains(at)) {
            *process = Some(launch.clone().start()?);
        }
        self.start_in_order(&planes, &backends).await
    }

    /// Marks `percent` of each zone's backends in `scope` unready. They keep serving.
    pub(crate) fn degrade(&mut self, scope: &Scope, percent: u32) -> anyhow::Result<()> {
        let mut zones: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for backend in self.in_target(&Target::Scope(scope.clone())) {
            let site = &self.site.backends[backend];
            zones.entry((site.service.clone(), site.locality.clone())).or_default().push(backend);
        }
        let unready: Vec<usize> = zones
            .into_values()
            .flat_map(|backends| {
                let count = (backends.len() * percent as usize).div_ceil(100);
                backends.into_iter().take(count)
            })
            .collect();
        self.kubelet.set(&unready, Some(Readiness::Unready)).context("cannot write manifests")
    }

    /// Scales a service down like a Deployment: marks backends as terminating, shuts them down after the detection
    /// delay, then unlists them. `keep` maps each zone's number of backends to the number that remain. Returns the
    /// removed backends.
    pub(crate) fn scale(
        &mut self,
        service: &ServiceId,
        target: &Target,
        keep: impl Fn(usize) -> usize,
    ) -> anyhow::Result<Vec<usize>> {
        let mut zones: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for index in self.in_target(target).filter(|index| self.site.backends[*index].service == *service) {
            zones.entry(self.site.backends[index].locality.clone()).or_default().push(index);
        }
        let going: Vec<usize> =
            zones.values().flat_map(|backends| backends.iter().skip(keep(backends.len()))).copied().collect();
        for backend in &going {
            self.removed[*backend] = true;
        }
        self.kubelet.set(&going, Some(Readiness::Terminating)).context("cannot write manifests")?;
        let processes: Vec<Process> = going.iter().filter_map(|backend| self.backends[*backend].take()).collect();
        let (kubelet, detect, gone) = (self.kubelet.clone(), self.scenario.detect, going.clone());
        tokio::spawn(async move {
            tokio::time::sleep(detect).await;
            join_all(processes.into_iter().map(|process| process.finish(FINISH, GRACE))).await;
            if let Err(error) = kubelet.set(&gone, None) {
                tracing::error!(%error, "cannot write manifests");
            }
        });
        Ok(going)
    }

    /// Adds the unlisted backends of `service` to the manifests, and returns their number.
    pub(crate) fn scale_up(&self, service: &ServiceId, ready_after: Duration) -> anyhow::Result<usize> {
        self.kubelet.scale_up(service, ready_after).context("cannot write manifests")
    }

    /// Creates or replaces a service's route.
    pub(crate) fn route(&self, route: &Route) -> anyhow::Result<()> {
        self.kubelet.route(route).context("cannot write manifests")
    }

    /// Fails if a process exited unexpectedly.
    pub(crate) fn check(&mut self) -> anyhow::Result<()> {
        let processes = self.planes.iter_mut().chain(&mut self.backends).flatten();
        let gateways = self.gateways.iter_mut().flat_map(|(.., process)| process);
        processes.chain(gateways).chain(&mut self.clients).try_for_each(Process::check)?;
        Ok(())
    }

    /// Adds a client's process, so that it is checked and stopped with the others.
    pub(crate) fn adopt(&mut self, client: Process) {
        self.clients.push(client);
    }

    /// Starts a gateway. A kill of all processes in its locality ends it too.
    pub(super) fn start_gateway(&mut self, locality: Locality, launch: Launch) -> anyhow::Result<()> {
        self.gateways.push((locality, launch.clone(), Some(launch.start()?)));
        Ok(())
    }

    /// A backend or control plane, if it runs.
    pub(crate) fn process(&mut self, part: Part, index: usize) -> Option<&mut Process> {
        let processes = if part == Part::Backends { &mut self.backends } else { &mut self.planes };
        processes[index].as_mut()
    }

    pub(crate) fn runs(&self, part: Part, index: usize) -> bool {
        let processes = if part == Part::Backends { &self.backends } else { &self.planes };
        processes[index].is_some()
    }

    /// Sets which backends are unready because of a fault.
    pub(crate) fn fail_probes(&self, backends: Vec<usize>) -> anyhow::Result<()> {
        self.kubelet.fail_probes(backends).context("cannot write manifests")
    }

    /// Each call that has reached a backend with finite capacity.
    pub(crate) fn arrivals(&self) -> Vec<(usize, Instant)> {
        self.arrivals.lock().clone()
    }

    /// The indices of the running control planes.
    #[must_use]
    pub(crate) fn living_planes(&self) -> Vec<usize> {
        (0..self.planes.len()).filter(|plane| self.planes[*plane].is_some()).collect()
    }

    /// Kills everything that still runs and waits for it.
    pub(crate) async fn end(&mut self) {
        let mut processes: Vec<Process> = self
            .planes
            .iter_mut()
            .chain(&mut self.backends)
            .chain(self.gateways.iter_mut().map(|(.., process)| process))
            .filter_map(Option::take)
            .chain(self.clients.drain(..))
            .collect();
        let killed: Vec<Instant> = processes.iter_mut().map(Process::kill).collect();
        let ends: Vec<io::Result<Killed>> =
            join_all(processes.into_iter().zip(killed).map(|(process, killed)| process.gone(killed))).await;
        for error in ends.into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "cannot wait for a process");
        }
    }

    fn backends_in(&self, target: &Target) -> Vec<usize> {
        self.in_target(target).filter(|backend| self.backends[*backend].is_some()).collect()
    }

    fn in_target<'a>(&'a self, target: &'a Target) -> impl Iterator<Item = usize> + 'a {
        let within = |index: &usize| target.contains(&self.site.backends[*index].locality);
        (0..self.backends.len()).filter(move |index| !self.removed[*index] && within(index))
    }

    /// The control planes in `target`. A zone scope selects none.
    fn planes_in(&self, target: &Target, leader: Option<usize>) -> Vec<usize> {
        (0..self.planes.len())
            .filter(|index| match target {
                Target::All => true,
                Target::Scope(Scope::Zone(_)) => false,
                Target::Scope(scope) => scope.contains(&self.site.control_planes[*index].locality),
                Target::Leader => leader == Some(*index),
            })
            .collect()
    }
}
