//! A federation of `portolan serve` processes, one per region, that a check starts, signals and replaces one by one.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::future::try_join_all;
use portolan_topology::names::ServiceId;
use portolan_topology::topology::Topology;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::Instant;

use super::admin::Admin;
use super::checks::eventually;
use super::policies::Batch;
use crate::runner::addresses::Addresses;
use crate::runner::fleet::Fleet;
use crate::runner::load::{Clients, Load};
use crate::runner::manifests::{self, Pod, Readiness};
use crate::runner::portolan::Portolan;
use crate::runner::{RunPaths, Site, bootstrap};
use crate::scenario::{API_VERSION, ClientGroup, Experiment, ServiceSpec};
use crate::terminal::Terminal;

/// The limit for anything whose duration is not under test: a start, an election, replication.
pub(super) const PATIENCE: Duration = Duration::from_secs(90);
/// The port of every Service.
pub(super) const PORT: u16 = 8080;
/// The Raft voters, by index.
pub(super) const VOTERS: [usize; 3] = [0, 1, 2];
/// The learner, in a federation of four.
pub(super) const LEARNER: usize = 3;
/// The clusters. Each is alone in a region of the same name.
const CLUSTERS: [&str; 4] = ["east", "north", "south", "west"];

/// The environment of a check.
#[derive(Debug, Clone)]
pub(super) struct Lab {
    /// The build under test.
    pub portolan: Portolan,
    /// An empty directory.
    pub folder: PathBuf,
    /// The seed of every random choice.
    pub seed: u64,
}

impl Lab {
    /// A lab in a subdirectory and with other addresses, for one of a check's several federations.
    pub(super) fn nested(&self, number: u64) -> Self {
        let (folder, seed) = (self.folder.join(number.to_string()), self.seed.wrapping_add(number + 1));
        Self { portolan: self.portolan.clone(), folder, seed }
    }
}

/// The control planes. Dropping this value kills them.
pub(super) struct Planes {
    /// One service with a backend and a client in each region. A check that needs them starts them.
    pub scenario: Arc<Experiment>,
    pub site: Arc<Site>,
    pub paths: RunPaths,
    /// The build that each control plane runs from its next start.
    pub builds: Vec<Portolan>,
    pub fleet: Fleet,
    addresses: Addresses,
}

impl Planes {
    /// Prepares `count` control planes without starting them: three voters, then a learner.
    pub(super) async fn new(lab: &Lab, count: usize) -> anyhow::Result<Self> {
        let (topology, scenario) = (topology(count)?, Arc::new(scenario()?));
        let mut addresses = Addresses::new(lab.seed);
        let mut site = Site::of(&scenario, &topology, &mut addresses).context("cannot find free addresses")?;
        for plane in &mut site.control_planes {
            plane.plaintext = Some(addresses.port(plane.xds.ip(), None)?);
        }
        let paths = RunPaths(lab.folder.clone());
        site.prepare(&Arc::new(topology).into(), &lab.portolan, &paths).await?;
        let (site, builds) = (Arc::new(site), vec![lab.portolan.clone(); count]);
        let fleet = Fleet::new(Arc::clone(&site), Arc::clone(&scenario), lab.portolan.clone(), paths.clone(), None);
        Ok(Self { scenario, site, paths, builds, fleet, addresses })
    }

    /// Starts `count` control planes and waits until all have applied a first write.
    pub(super) async fn running(lab: &Lab, count: usize) -> anyhow::Result<Self> {
        let mut planes = Self::new(lab, count).await?;
        planes.start(&planes.all()).await?;
        planes.barrier(&planes.all()).await?;
        Ok(planes)
    }

    pub(super) fn all(&self) -> Vec<usize> {
        (0..self.builds.len()).collect()
    }

    pub(super) fn name(&self, plane: usize) -> &str {
        self.site.control_planes[plane].cluster.as_str()
    }

    pub(super) fn data(&self, plane: usize) -> PathBuf {
        self.paths.data(&self.site.control_planes[plane].cluster)
    }

    pub(super) fn admin(&self, plane: usize) -> Admin {
        Admin(self.site.control_planes[plane].admin)
    }

    /// Everything that `plane` has logged, over all of its starts.
    pub(super) fn log(&self, plane: usize) -> anyhow::Result<String> {
        Ok(String::from_utf8_lossy(&std::fs::read(self.paths.log(self.name(plane)))?).into_owned())
    }

    /// Runs a `portolan` command against `plane` and returns its standard output.
    pub(super) async fn command(&self, plane: usize, arguments: &[&str]) -> anyhow::Result<String> {
        let address = self.admin(plane).0.to_string();
        Ok(self.builds[plane].run(&[arguments, &["--address", &address]].concat()).await?)
    }

    /// Starts processes without waiting for them.
    pub(super) fn spawn(&mut self, planes: &[usize]) -> anyhow::Result<()> {
        for &plane in planes {
            let mut launch = self.builds[plane].serve(&self.site.control_planes[plane], &self.paths);
            if launch.killed_by_pipe {
                // A supervisor would receive the signals meant for its child, so the kernel takes over its job.
                (launch.program, launch.killed_by_pipe) = ("setpriv".into(), false);
                launch.arguments[0] = "--pdeathsig=KILL".to_owned();
            }
            *self.fleet.plane(plane) = Some(launch.start()?);
        }
        Ok(())
    }

    /// Starts processes and waits until they are ready.
    pub(super) async fn start(&mut self, planes: &[usize]) -> anyhow::Result<()> {
        self.spawn(planes)?;
        self.fleet.planes_ready(planes, PATIENCE).await?;
        self.check()
    }

    /// Starts the client of each region.
    pub(super) async fn load(&self) -> anyhow::Result<Load> {
        bootstrap::write_all(&self.site, &self.paths)?;
        Ok(Clients::connect(&self.site, &self.paths).await?.start(Instant::now()))
    }

    /// Sends SIGKILL to all of `planes` at once and waits until they have exited.
    pub(super) async fn kill(&mut self, planes: &[usize]) -> anyhow::Result<()> {
        self.check()?;
        let processes = planes.iter().filter_map(|plane| self.fleet.plane(*plane).take());
        let killed: Vec<_> = processes.map(|mut process| (process.kill(), process)).collect();
        try_join_all(killed.into_iter().map(|(at, process)| process.gone(at))).await?;
        Ok(())
    }

    /// Stops `plane` with SIGTERM, as a kubelet does.
    pub(super) async fn terminate(&mut self, plane: usize) -> anyhow::Result<()> {
        self.check()?;
        let process = self.fleet.plane(plane).take().context("the process is not running")?;
        ensure!(process.terminate(PATIENCE).await?, "{} did not exit after SIGTERM", self.name(plane));
        Ok(())
    }

    /// Sends SIGSTOP or SIGCONT to `planes`.
    pub(super) fn pause(&mut self, planes: &[usize], paused: bool) -> std::io::Result<()> {
        planes.iter().try_for_each(|plane| self.fleet.plane(*plane).iter().try_for_each(|it| it.pause(paused)))
    }

    /// Fails if a process has exited on its own.
    pub(super) fn check(&mut self) -> anyhow::Result<()> {
        self.fleet.check()
    }

    /// The Raft leader, according to `plane`.
    pub(super) async fn leader(&self, plane: usize) -> anyhow::Result<usize> {
        eventually("a Raft leader is known", PATIENCE, || async {
            let status = self.admin(plane).get("status").await?;
            Ok(self.all().into_iter().find(|other| status["policy"]["leader"] == self.name(*other)))
        })
        .await
    }

    /// Retries a small write at the first of `planes` until it succeeds, waits until all of them have applied it, and
    /// returns its revision. A revision is a Raft log index.
    pub(super) async fn barrier(&self, planes: &[usize]) -> anyhow::Result<u64> {
        let admin = self.admin(planes[0]);
        let write = || async { admin.apply(&Batch::small("barrier", 1)).await.map(Some) };
        let revision = eventually("a policy write succeeds", PATIENCE, write).await?;
        self.replicated(planes, revision).await?;
        Ok(revision)
    }

    /// Waits until all of `planes` have applied `revision`.
    pub(super) async fn replicated(&self, planes: &[usize], revision: u64) -> anyhow::Result<()> {
        for &plane in planes {
            let applied = || async { Ok((self.admin(plane).revision().await? >= revision).then_some(())) };
            eventually(&format!("{} applies revision {revision}", self.name(plane)), PATIENCE, applied).await?;
        }
        Ok(())
    }

    /// Gives `service` one endpoint in the cluster of `plane`, at a new address that nothing listens on.
    pub(super) fn publish(&mut self, plane: usize, service: &ServiceId) -> anyhow::Result<SocketAddr> {
        let (site, address) = (&self.site.control_planes[plane], SocketAddr::new(self.addresses.host(), PORT));
        let zone = site.locality.zone.clone().context("the cluster has no zone")?;
        let pod = Pod { name: service.name().to_owned(), address, zone, readiness: Readiness::Ready };
        let files = manifests::of_service(service, PORT, &[pod]);
        manifests::write(&self.paths.manifests(&site.cluster), files, &mut BTreeMap::new())?;
        Ok(address)
    }
}

fn topology(count: usize) -> anyhow::Result<Topology> {
    let region = |(index, name): (usize, &&str)| {
        let plane = json!({"address": format!("{name}.example.com"), "voter": VOTERS.contains(&index)});
        json!({"name": name, "zones": [format!("{name}-a")], "clusters": [{"name": name, "controlPlane": plane}]})
    };
    let regions: Vec<Value> = CLUSTERS.iter().take(count).enumerate().map(region).collect();
    let document = json!({
        "apiVersion": API_VERSION, "kind": "Topology", "metadata": {"name": "suites"}, "spec": {"regions": regions},
    });
    Ok(Topology::parse("topology.yaml", &document.to_string())?.0)
}

fn scenario() -> anyhow::Result<Experiment> {
    let id = ServiceId::new("checkout", "shop")?;
    let timeout = Duration::from_secs(5);
    Ok(Experiment {
        clients: vec![ClientGroup { timeout, ..ClientGroup::new(id.clone(), 50.0) }],
        services: vec![ServiceSpec::new(id, PORT, 1)],
        ..Experiment::empty("suites")
    })
}

/// Runs the words of `line`, followed by `paths`, as a command and returns its standard output.
pub(super) async fn tool(line: &str, paths: &[&std::path::Path]) -> anyhow::Result<String> {
    let mut words = line.split_whitespace();
    let program = words.next().context("the command is empty")?;
    let output = Command::new(program).args(words).args(paths).kill_on_drop(true).output().await;
    let output = output.with_context(|| format!("cannot run `{program}`"))?;
    if !output.status.success() {
        bail!("`{line}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Prints a measurement above the result line of its check.
pub(super) fn report(figure: &str) {
    Terminal::plain().say(&format!("  {figure}"));
}
