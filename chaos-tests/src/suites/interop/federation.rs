//! The federation under test: three regions with real control planes and backends. Each client has its own service on
//! the same pods, so that the clients' traffic can be distinguished.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use portolan_controlplane::admin::model::{Loads, Services};
use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::policy::Scope;
use portolan_topology::topology::Topology;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::bootstrap::{Connection, Names};
use super::security::Security;
use super::subject::{NAMESPACE, Subject};
use super::{faulty, policies};
use crate::poll::Poller;
use crate::runner::addresses::Addresses;
use crate::runner::fleet::Fleet;
use crate::runner::manifests::{self, Pod, Readiness};
use crate::runner::policy::PolicyWriter;
use crate::runner::portolan::Portolan;
use crate::runner::{BackendSite, ControlPlaneSite, RunPaths, Site};
use crate::scenario::{Experiment, ServiceSpec, Target};

/// The services' port.
pub(super) const PORT: u16 = 8080;
pub(super) const TOPOLOGY: &str = include_str!("../../../interop/topology.yaml");
/// The clients' cluster.
const HOME: &str = "use1";
/// How long the Raft group may take to form.
const POLICY_WITHIN: Duration = Duration::from_secs(40);
/// How long the clients' control plane may take to learn of a remote service, and the polling interval.
const DISCOVERED_WITHIN: Duration = Duration::from_secs(30);
const ASK_EVERY: Duration = Duration::from_millis(200);

/// The control planes, backends and manifests.
pub(super) struct Federation {
    /// Allocates addresses for additional processes.
    pub addresses: Addresses,
    /// The paths in the run's directory.
    pub paths: RunPaths,
    /// The `portolan` binary.
    pub portolan: Portolan,
    fleet: Fleet,
    site: Arc<Site>,
    policy: PolicyWriter,
    /// The readiness of each backend, or `None` if its pod is deleted.
    readiness: BTreeMap<String, Option<Readiness>>,
    /// The clients' services, which use all backends.
    services: Vec<ServiceId>,
    /// Whether `services` currently exist.
    offered: bool,
    /// Additional services, each with the name prefix of its backends.
    parts: BTreeMap<ServiceId, &'static str>,
    /// Services that each consist of one xDS server.
    servers: BTreeMap<ServiceId, SocketAddr>,
    /// The address of each service's faulty pod in the clients' zone.
    faulty: BTreeMap<ServiceId, SocketAddr>,
    /// Additional manifests of the clients' cluster, by file name.
    published: BTreeMap<String, String>,
    written: BTreeMap<ClusterName, BTreeMap<String, String>>,
}

/// A stream, as `portolan clients` shows it.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Seen {
    /// `node.id`.
    pub node: String,
    /// The client's user agent.
    pub user_agent: String,
    /// The identity in its certificate.
    pub identity: Option<String>,
    /// By resource type.
    pub subscriptions: BTreeMap<String, SeenSubscription>,
}

/// One type's subscription.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct SeenSubscription {
    /// `SYNCED`, `STALE`, `NACKED`, `NOT_SENT`.
    pub state: String,
    /// The version that the client last ACKed.
    pub accepted: String,
    /// The error message of the NACK.
    pub nack: Option<String>,
}

impl Seen {
    /// Whether the client has subscriptions and all are synced.
    pub(super) fn is_synced(&self) -> bool {
        self.subscriptions.values().all(|it| it.state == "SYNCED") && !self.subscriptions.is_empty()
    }

    /// The route version that the client last ACKed.
    pub(super) fn routes(&self) -> Option<&str> {
        Some(self.subscriptions.get("RDS")?.accepted.as_str())
    }

    /// The error message of a NACKed subscription, if any.
    pub(super) fn nack(&self) -> Option<&str> {
        self.subscriptions.values().find(|it| it.state == "NACKED")?.nack.as_deref()
    }
}

#[derive(Debug, Deserialize)]
struct SeenClients {
    clients: Vec<Seen>,
}

impl Federation {
    /// Prepares the federation for `subjects` in `folder`, without starting any process.
    pub(super) async fn new(folder: &Path, subjects: &[&'static Subject], seed: u64) -> anyhow::Result<Self> {
        let (topology, _) = Topology::parse("chaos-tests/interop/topology.yaml", TOPOLOGY)?;
        let scenario = Arc::new(Experiment {
            services: vec![ServiceSpec::new(ServiceId::new("echo", NAMESPACE)?, PORT, 2)],
            detect: Duration::from_secs(2),
            ..Experiment::empty("interop")
        });
        let mut addresses = Addresses::new(seed);
        let mut site = Site::of(&scenario, &topology, &mut addresses).context("cannot find free addresses")?;
        for plane in &mut site.control_planes {
            plane.plaintext = Some(addresses.port(plane.xds.ip(), None)?);
        }
        let site = Arc::new(site);
        let paths = RunPaths(folder.to_owned());
        let portolan = Portolan::new(None).context("cannot find the path of this executable")?;
        site.prepare(&Arc::new(topology).into(), &portolan, &paths).await?;
        let mut services = Vec::new();
        let mut servers = BTreeMap::new();
        for subject in subjects {
            if subject.is_server() {
                let host = addresses.host();
                servers.insert(subject.service()?, addresses.port(host, None)?);
            } else {
                services.push(subject.service()?);
            }
        }
        let readiness = site.backends.iter().map(|backend| (backend.name.clone(), Some(Readiness::Ready))).collect();
        Ok(Self {
            fleet: Fleet::new(Arc::clone(&site), scenario, portolan.clone(), paths.clone(), None),
            policy: PolicyWriter { site: Arc::clone(&site), portolan: portolan.clone(), paths: paths.clone() },
            addresses,
            paths,
            portolan,
            site,
            readiness,
            services,
            offered: true,
            parts: BTreeMap::new(),
            servers,
            faulty: BTreeMap::new(),
            published: BTreeMap::new(),
            written: BTreeMap::new(),
        })
    }

    /// Starts all processes, and applies a policy with fast failback to the suite's services.
    pub(super) async fn start(&mut self) -> anyhow::Result<()> {
        self.write()?;
        self.fleet.start().await?;
        self.apply("{failback: {ramp: 1s, holdDown: 1s}}").await
    }

    /// Applies a policy with this `locality` field to all services.
    pub(super) async fn apply(&self, locality: &str) -> anyhow::Result<()> {
        self.apply_with(locality, "").await
    }

    /// Like [`Self::apply`], with `others` as in [`policies::document`].
    pub(super) async fn apply_with(&self, locality: &str, others: &str) -> anyhow::Result<()> {
        let document = policies::document(locality, others);
        let deadline = Instant::now() + POLICY_WITHIN;
        self.policy.apply_by(deadline, "interop", &document, &self.fleet.living_planes()).await?;
        Ok(())
    }

    /// Sets the readiness of the backends whose names start with `prefix`. `None` deletes their pods.
    pub(super) fn set(&mut self, prefix: &str, readiness: Option<Readiness>) -> anyhow::Result<()> {
        for (_, now) in self.readiness.iter_mut().filter(|(name, _)| name.starts_with(prefix)) {
            *now = readiness;
        }
        self.write()
    }

    /// Sets the faulty backend of each service. It is listed as ready in the clients' zone.
    pub(super) fn list_faulty(&mut self, backends: BTreeMap<ServiceId, SocketAddr>) -> anyhow::Result<()> {
        self.faulty = backends;
        self.write()
    }

    /// Deletes the clients' services in every cluster, or re-creates them unchanged.
    pub(super) fn offer(&mut self, offered: bool) -> anyhow::Result<()> {
        self.offered = offered;
        self.write()
    }

    /// Creates a service on the backends whose names start with `backends`. It exists only in their clusters, and its
    /// endpoints are ready regardless of [`Self::set`].
    pub(super) fn offer_part(&mut self, service: &str, backends: &'static str) -> anyhow::Result<()> {
        let known = self.site.backends.iter().any(|backend| backend.name.starts_with(backends));
        anyhow::ensure!(known, "no backend name starts with {backends}");
        self.parts.insert(ServiceId::new(service, NAMESPACE)?, backends);
        self.write()
    }

    /// Deletes a service that [`Self::offer_part`] created.
    pub(super) fn withdraw_part(&mut self, service: &str) -> anyhow::Result<()> {
        self.parts.remove(&ServiceId::new(service, NAMESPACE)?);
        self.write()
    }

    /// Waits until the clients' control plane knows every service that [`Self::offer_part`] created.
    pub(super) async fn until_discovered(&self) -> anyhow::Result<()> {
        let poller = Poller::new(DISCOVERED_WITHIN, ASK_EVERY);
        loop {
            let known = self.ask::<Services>(&["services"]).await?.services;
            let is_missing = |part: &&ServiceId| known.iter().all(|it| it.service != **part);
            let Some(missing) = self.parts.keys().find(is_missing) else { return Ok(()) };
            anyhow::ensure!(poller.again().await, "the clients' control plane has not discovered {missing}");
        }
    }

    /// Creates or replaces a manifest in the clients' cluster.
    pub(super) fn publish(&mut self, file: &str, text: String) -> anyhow::Result<()> {
        self.published.insert(file.to_owned(), text);
        self.write()
    }

    /// Deletes a manifest that [`Self::publish`] wrote.
    pub(super) fn unpublish(&mut self, file: &str) -> anyhow::Result<()> {
        self.published.remove(file);
        self.write()
    }

    /// Kills the control plane of the clients' cluster.
    pub(super) async fn kill_plane(&mut self) -> anyhow::Result<()> {
        let home = self.home_alone()?;
        self.fleet.kill(&home, false, true, None).await?;
        Ok(())
    }

    /// Restarts the control plane of the clients' cluster, and waits until it is ready.
    pub(super) async fn restart_plane(&mut self) -> anyhow::Result<()> {
        let home = self.home_alone()?;
        self.fleet.restart(&home).await
    }

    fn home_alone(&self) -> anyhow::Result<Target> {
        Ok(Target::Scope(Scope::Cluster(self.home()?.cluster.clone())))
    }

    /// Kills the clients' region: backends and control plane.
    pub(super) async fn lose_region(&mut self) -> anyhow::Result<()> {
        let region = self.home()?.locality.region.clone();
        self.fleet.kill(&Target::Scope(Scope::Region(region)), true, true, None).await?;
        Ok(())
    }

    /// The xDS streams of the clients' control plane.
    pub(super) async fn clients(&self) -> anyhow::Result<Vec<Seen>> {
        Ok(self.ask::<SeenClients>(&["clients"]).await?.clients)
    }

    /// The load that the clients' control plane has received for `service`.
    pub(super) async fn loads(&self, service: &ServiceId) -> anyhow::Result<Loads> {
        self.ask(&["loads", &service.to_string()]).await
    }

    /// Runs a `portolan` command against the clients' control plane and parses its JSON output.
    async fn ask<T: DeserializeOwned>(&self, command: &[&str]) -> anyhow::Result<T> {
        let address = self.home()?.admin.to_string();
        let home = ["-o", "json", "--address", &address];
        let output = self.portolan.run(&[command, &home[..]].concat()).await?;
        serde_json::from_str(&output).with_context(|| format!("`portolan {}`", command.join(" ")))
    }

    /// The settings with which `node` connects to the clients' control plane.
    pub(super) fn connection(&self, node: String, security: Security) -> anyhow::Result<Connection> {
        let home = self.home()?;
        let server = match security {
            Security::Plain => home.plaintext.context("no plain-text port")?,
            Security::Mtls | Security::Tls => home.xds,
        };
        Ok(Connection {
            node,
            server,
            security,
            service: None,
            names: Names::Short,
            endpoints_alone: false,
            connects_first: false,
        })
    }

    /// The clients' control plane.
    pub(super) fn home(&self) -> anyhow::Result<&ControlPlaneSite> {
        self.site
            .control_planes
            .iter()
            .find(|plane| plane.cluster.as_str() == HOME)
            .context("the clients' cluster has no control plane")
    }

    /// Where an xDS server listens.
    pub(super) fn server_address(&self, service: &ServiceId) -> anyhow::Result<SocketAddr> {
        self.servers.get(service).copied().with_context(|| format!("{service} is not an xDS server"))
    }

    pub(super) async fn end(&mut self) {
        self.fleet.end().await;
    }

    fn write(&mut self) -> anyhow::Result<()> {
        for plane in &self.site.control_planes {
            let backends = self.site.backends.iter().filter(|backend| backend.locality.cluster == plane.cluster);
            let backends: Vec<&BackendSite> = backends.collect();
            let now = |backend: &&BackendSite| pod(backend, (*self.readiness.get(&backend.name)?)?);
            let pods: Vec<Pod> = backends.iter().filter_map(now).collect();
            let offered = self.services.iter().filter(|_| self.offered);
            let mut files: BTreeMap<String, String> =
                offered.flat_map(|service| manifests::of_service(service, PORT, &pods)).collect();
            for (service, names) in &self.parts {
                let part = backends.iter().filter(|backend| backend.name.starts_with(*names));
                let pods: Vec<Pod> = part.filter_map(|backend| pod(backend, Readiness::Ready)).collect();
                if !pods.is_empty() {
                    files.extend(manifests::of_service(service, PORT, &pods));
                }
            }
            if plane.cluster.as_str() == HOME
                && let Some(zone) = &plane.locality.zone
            {
                for (service, address) in &self.faulty {
                    let (name, zone) = (faulty::NAME.to_owned(), zone.clone());
                    let mut pods = pods.clone();
                    pods.push(Pod { name, address: *address, zone, readiness: Readiness::Ready });
                    files.extend(manifests::of_service(service, PORT, &pods));
                }
                for (service, address) in &self.servers {
                    let (name, zone) = (service.name().to_owned(), zone.clone());
                    let pod = Pod { name, address: *address, zone, readiness: Readiness::Ready };
                    files.extend(manifests::of_service(service, PORT, &[pod]));
                }
            }
            if plane.cluster.as_str() == HOME {
                files.extend(self.published.clone());
            }
            let written = self.written.entry(plane.cluster.clone()).or_default();
            manifests::write(&self.paths.manifests(&plane.cluster), files, written)
                .context("cannot write manifests")?;
        }
        Ok(())
    }
}

fn pod(backend: &BackendSite, readiness: Readiness) -> Option<Pod> {
    let zone = backend.locality.zone.clone()?;
    Some(Pod { name: backend.name.clone(), address: backend.address, zone, readiness })
}
