//! Starts the stages from the source to the xDS resources, and connects each one's output to the next.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;

use portolan_core::catalog::LiveCatalog;
use portolan_core::catalog::model::{DrainHistory, Streams};
use portolan_core::overrides::Overrides;
use portolan_core::policy::PolicyService;
use portolan_core::policy::agreement::Agreement;
use portolan_core::policy::drain::arrivals::Arrivals;
use portolan_core::readiness::Readiness;
use portolan_core::retained::Retained;
use portolan_core::tasks::changed;
use portolan_core::tasks::{self, Tasks};
use portolan_federation::disk::Disk;
use portolan_federation::model::Wanted;
use portolan_federation::net::Net;
use portolan_federation::tls::Credentials;
use portolan_federation::{Federation, policy};
use portolan_kube::kube::api::Notes;
use portolan_kube::kube::api::config::KubeConfig;
use portolan_kube::kube::api::mirror::Forbidden;
use portolan_kube::kube::controllers::mcs::exports;
use portolan_kube::kube::controllers::{Context, Controllers};
use portolan_kube::source::files::FilesSource;
use portolan_kube::source::kube::KubeSource;
use portolan_kube::source::{self, Outputs, damp};
use portolan_topology::changes::Selection;
use portolan_topology::names::{ClusterName, NodeName, ServicePort};
use portolan_topology::service::LocalServices;
use portolan_topology::topology::{FullTopology, Topology};
use portolan_xds::gateway::live::{Gateways, Planner};
use portolan_xds::lrs::drains::DrainMeter;
use portolan_xds::lrs::evidence;
use portolan_xds::lrs::store::LoadStore;
use portolan_xds::xds::server::XdsServer;
use portolan_xds::xds_common::Settings;
use portolan_xds::xds_common::locality::NodeZones;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::StartError;
use crate::admin::Outages;
use crate::admin::liveness::Liveness;
use crate::config::{Options, SourceFrom, TopologyFrom};
use crate::events::{self, History};
use crate::feedback::{self, Feedback};
use crate::networks;
use crate::questions::Questions;
use crate::reconnection::{self, Reconnection};
use crate::rollouts::{self, Rollouts};
use crate::run::local_state;
use crate::topology_file::{TopologyFile, TopologyStatus};

/// The watched topology, certificate and source.
pub(super) struct Inputs {
    pub(super) topology: watch::Receiver<Arc<Topology>>,
    pub(super) full_topology: Option<watch::Receiver<Arc<FullTopology>>>,
    pub(super) topology_status: watch::Receiver<Arc<TopologyStatus>>,
    pub(super) trust_domain: Arc<str>,
    pub(super) source: Outputs,
    /// Set if the source is Kubernetes: the controllers then run against the same API server.
    pub(super) kubernetes: Option<(KubeConfig, watch::Receiver<Arc<Notes>>)>,
    zones: Option<NodeZones>,
    _watchers: Vec<Box<dyn Send + Sync>>,
}

impl Inputs {
    pub(super) async fn start(
        cluster: &ClusterName,
        topology: TopologyFrom,
        source: SourceFrom,
        credentials: &Arc<Credentials>,
        disk: Arc<dyn Disk>,
        rng: &mut StdRng,
    ) -> Result<Self, StartError> {
        let mut watchers: Vec<Box<dyn Send + Sync>> = Vec::new();
        let (topology, full_topology, topology_status) = match topology {
            TopologyFrom::File(path) => {
                let file = TopologyFile::start(path, cluster.clone())?;
                let streams = (file.topology(), Some(file.full_topology()), file.status());
                watchers.push(Box::new(file));
                streams
            }
            TopologyFrom::Given(topology) => (topology, None, watch::channel(Arc::default()).1),
        };
        let trust_domain: Arc<str> = topology.borrow().name.as_str().into();
        credentials.check(&trust_domain, cluster)?;
        watchers.push(Box::new(tasks::spawn_file_reader("certificate watcher", credentials.clone().keep_current())));
        let (mut kubernetes, mut zones) = (None, None);
        let mut source = match source {
            SourceFrom::Files(folder) => {
                let files = FilesSource::start_with(folder, Some(disk)).await?;
                let source = files.outputs();
                watchers.push(Box::new(files));
                source
            }
            SourceFrom::Kube(kube) => {
                let running = KubeSource::start(&kube, topology.clone(), rng);
                let source = running.outputs();
                zones = Some(running.zones.clone());
                kubernetes = Some((kube, running.notes()));
                watchers.push(Box::new(running));
                source
            }
            SourceFrom::Given(source) => source.into(),
        };
        (source.services, source.status) = damp(source.services, source.status);
        Ok(Self {
            topology,
            full_topology,
            topology_status,
            trust_domain,
            source,
            kubernetes,
            zones,
            _watchers: watchers,
        })
    }
}

/// The running stages.
pub(super) struct Pipeline {
    pub(super) cluster: ClusterName,
    pub(super) node: NodeName,
    pub(super) inputs: Inputs,
    pub(super) federation: Arc<Federation>,
    pub(super) overrides: Overrides,
    pub(super) readiness: Readiness,
    pub(super) catalog: Arc<LiveCatalog>,
    pub(super) catalog_task: AbortOnDropHandle<()>,
    pub(super) feedback: Feedback,
    pub(super) feedback_task: AbortOnDropHandle<()>,
    pub(super) outages: Arc<Outages>,
    pub(super) questions: Arc<Questions>,
    _question_tasks: [AbortOnDropHandle<()>; 2],
    pub(super) events: watch::Receiver<History>,
    pub(super) events_task: AbortOnDropHandle<()>,
    pub(super) policy: PolicyService,
    pub(super) gateways: Gateways,
    pub(super) xds: XdsServer,
    pub(super) loads: Arc<LoadStore>,
    pub(super) drain_meter: Arc<DrainMeter>,
    pub(super) reconnection: Reconnection,
    _drain_task: AbortOnDropHandle<()>,
    _networks_task: AbortOnDropHandle<()>,
    _routes_task: AbortOnDropHandle<()>,
    _rollout_tasks: [AbortOnDropHandle<()>; 2],
    pub(super) forbidden: Forbidden,
    pub(super) tasks: Tasks,
    /// The endpoint lists that ServiceImports need.
    imported: watch::Sender<BTreeSet<ServicePort>>,
}

impl Pipeline {
    #[expect(clippy::too_many_arguments, reason = "each is the output of an earlier step of the start")]
    pub(super) fn start(
        cluster: ClusterName,
        node: NodeName,
        options: &Options,
        mut inputs: Inputs,
        federation: Arc<Federation>,
        overrides: Overrides,
        net: Arc<dyn Net>,
        disk: Arc<dyn Disk>,
        shutdown: &CancellationToken,
    ) -> Self {
        let last_run = portolan_core::catalog::memory::last_saved(&*disk);
        let stored = portolan_core::catalog::memory::stored_services(&*disk);
        inputs.source.services = source::starting::leave_out(inputs.source.services, stored, federation.exchange());
        let Inputs { topology, source, .. } = &inputs;
        let loads = Arc::new(LoadStore::default());
        let (hanging_slot, hanging) = watch::channel(BTreeSet::new());
        federation.heed(hanging);
        tasks::spawn("hanging calls", evidence::run(loads.clone(), hanging_slot)).detach();
        let (judge, verdicts) = Rollouts::open(disk.clone(), federation.exchange().clone());
        let streams = Streams {
            topology: topology.clone(),
            full_topology: inputs.full_topology.clone(),
            local: source.services.snapshots(),
            remote: federation.remote_state().snapshots(),
            policy: rollouts::served::policy(federation.policy(), cluster.clone(), topology.clone(), verdicts.clone()),
            demand: federation.demand(),
        };
        let forbidden = Forbidden::default();
        let exports = match &inputs.kubernetes {
            Some((kube, _)) => exports::follow(&kube.client, kube.exporting, &forbidden),
            None => source.exports.clone(),
        };
        let clock = federation.clock().clone();
        let catalog = LiveCatalog::open(cluster.clone(), &streams, disk.clone(), move || clock.now());
        follow_drain_history(&federation, catalog.clone());
        let (imported, imports) = watch::channel(BTreeSet::new());
        federation.want_from(both(catalog.wanted_from(), imports));
        let (local, remote) = (source.services.clone(), federation.remote_state());
        let catalog_task =
            tasks::spawn("catalog", catalog.clone().follow(streams, local, remote, net.clone(), shutdown.clone()));
        let readiness = Readiness::new();
        synced(source.services.snapshots(), &readiness);
        readiness.wait_for_publisher(&federation);

        let settings = Settings::new(options.xds.clone(), inputs.zones.clone());
        let xds = XdsServer::with(catalog.clone(), topology.clone(), cluster.clone(), settings);
        xds.services().follow_source(options.cluster_domain.as_deref(), source.details.clone());
        xds.services().follow_peers(cluster.clone(), federation.remote_hosts());
        catalog.observe(xds.services().timings().clone());
        let feedback = feedback::Inputs {
            cluster: cluster.clone(),
            node: node.clone(),
            topology: topology.clone(),
            catalog: catalog.clone(),
            federation: federation.clone(),
            loads: loads.clone(),
            subscribers: xds.subscribers().clone(),
            defaults: options.modes,
            overrides: overrides.clone(),
            net: net.clone(),
            disk: disk.clone(),
        };
        let (feedback, feedback_task) = feedback::start(feedback, shutdown.clone());
        let exchange = federation.exchange().clone();
        let outages = Outages::start(catalog.clone(), &xds, &feedback, readiness.clone(), exchange);
        let questions = Questions::new(node.clone(), federation.clone(), catalog.clone(), loads.clone());
        let _question_tasks = [
            tasks::spawn("answers to replicas", questions.clone().serve()),
            tasks::spawn("plan adoption", questions.clone().adopt_plans(readiness.clone())),
        ];
        let events = events::Inputs {
            outages: outages.found(),
            catalog: catalog.clone(),
            federation: federation.clone(),
            topology: topology.clone(),
            overrides: overrides.active(),
            paths: feedback.paths.clone(),
            nacks: xds.nacks().clone(),
            disk: disk.clone(),
        };
        let (events, events_task) = events::start(events, shutdown.clone());
        let (nacked_slot, nacked) = watch::channel(0);
        tasks::spawn("NACK counter", local_state::count_nacked(xds.clients().clone(), nacked_slot)).detach();
        federation.publish_services(local_state::exported(
            source.services.clone(),
            exports.clone(),
            federation.exchange().clone(),
        ));
        federation.publish(local_state::start(local_state::Inputs {
            exports: exports.clone(),
            demand: feedback.demand.clone(),
            nacked,
            topology: topology.clone(),
            policy: federation.policy().standing(),
        }));
        let gateways = Planner {
            cluster: cluster.clone(),
            topology: topology.clone(),
            objects: source.gateways.clone(),
            catalog: catalog.clone(),
            gateways: xds.gateways().clone(),
            services: xds.services().clone(),
            accepted: Some(Retained::open("accepted-routes", disk.clone(), federation.exchange().clone())),
        }
        .start();
        let networks = networks::Inputs {
            cluster: cluster.clone(),
            topology: topology.clone(),
            local: source.services.clone(),
            details: source.details.clone(),
            exports: exports.clone(),
            objects: source.gateways.clone(),
            catalog: catalog.clone(),
            federation: federation.clone(),
            xds: xds.clone(),
            overrides: overrides.active(),
            tunneled: loads.tunneled(),
        };
        let _networks_task = networks::start(networks, net, disk);
        let drain_meter = Arc::new(DrainMeter::new(xds.subscribers().clone()));
        let reconnection = Reconnection::start(&federation, readiness.clone(), last_run);
        let (measured, measurements) = watch::channel(Arc::default());
        let measuring = crate::drains::run(
            cluster.clone(),
            federation.clone(),
            catalog.clone(),
            drain_meter.clone(),
            last_run.map(reconnection::deadline),
            reconnection.clone(),
            measured,
        );
        let routes = crate::admin::remote_routes::gossip(federation.exchange().clone(), xds.services().diverted());
        let policy = PolicyService {
            measurements,
            verdicts,
            cluster: cluster.clone(),
            topology: topology.clone(),
            catalog: catalog.clone(),
            exports,
            federation: federation.clone(),
            overrides: overrides.clone(),
            agreement: Agreement::start(federation.clone(), catalog.clone()),
            drain_arrivals: Arrivals::follow(federation.policy()),
            timings: xds.services().timings().clone(),
        };
        Self {
            _rollout_tasks: judge.start(policy.clone(), feedback.clone()),
            reconnection,
            cluster,
            node,
            inputs,
            federation,
            overrides,
            readiness,
            catalog,
            catalog_task,
            feedback,
            feedback_task,
            outages: Arc::new(outages),
            questions,
            _question_tasks,
            events,
            events_task,
            policy,
            gateways,
            xds,
            loads,
            drain_meter,
            _drain_task: tasks::spawn("drain meter", measuring),
            _networks_task,
            _routes_task: tasks::spawn("route gossip", routes),
            forbidden,
            tasks: Tasks::current(),
            imported,
        }
    }

    /// Checks the stages for stalls.
    pub(super) fn liveness(&self) -> Liveness {
        Liveness { tasks: self.tasks.clone(), federation: self.federation.clone() }
    }

    /// Starts the Kubernetes controllers, if the source is Kubernetes.
    pub(super) fn start_controllers(&self, rng: &mut StdRng) -> Option<Controllers> {
        let (kube, notes) = self.inputs.kubernetes.as_ref()?;
        let context = Context {
            cluster: self.cluster.clone(),
            node: self.node.clone(),
            topology: self.inputs.topology.clone(),
            local: self.inputs.source.services.snapshots(),
            remote: self.federation.remote_state().snapshots(),
            exports: self.policy.exports.clone(),
            gateways: self.gateways.statuses(),
            gateway_objects: self.inputs.source.gateways.clone(),
            forbidden: self.forbidden.clone(),
            policy: self.policy.clone(),
        };
        Some(Controllers::start(&context, kube, self.imported.clone(), notes.clone(), rng))
    }
}

/// Makes readiness wait for the local source to sync. Readiness never waits for a remote cluster.
fn synced(mut services: watch::Receiver<Arc<LocalServices>>, readiness: &Readiness) {
    let task = readiness.task("source: waiting for the initial sync");
    tokio::spawn(async move {
        if services.wait_for(|services| services.synced).await.is_err() {
            // The source stopped before it synced, so this replica never becomes ready.
            pending::<()>().await;
        }
        drop(task);
    });
}

/// Merges the endpoint lists that clients need with those that ServiceImports need.
fn both(
    mut asked: watch::Receiver<Wanted>,
    mut imported: watch::Receiver<BTreeSet<ServicePort>>,
) -> watch::Receiver<Wanted> {
    let (slot, receiver) = watch::channel(Wanted::new());
    tasks::spawn("wanted endpoint lists", async move {
        loop {
            let mut wanted = asked.borrow_and_update().clone();
            wanted.extend(imported.borrow_and_update().iter().map(|port| (port.clone(), Selection::all())));
            slot.send_if_modified(|before| {
                let changed = *before != wanted;
                *before = wanted;
                changed
            });
            tokio::select! {
                () = changed(&mut asked) => {}
                () = changed(&mut imported) => {}
                () = slot.closed() => return,
            }
        }
    })
    .detach();
    receiver
}

/// Tells `catalog` when Drains began and ended, from its first answer on.
fn follow_drain_history(federation: &Federation, catalog: Arc<LiveCatalog>) {
    let (policy, clock) = (federation.policy(), federation.clock().clone());
    let mut applied = policy.group_policy();
    let update =
        move |machine: Arc<policy::Machine>| catalog.set_drain_history(DrainHistory::of(&machine, clock.now()));
    update(policy.machine());
    tasks::spawn("drain history", async move {
        while applied.changed().await.is_ok() {
            let machine = applied.borrow().machine.clone();
            update(machine);
        }
    })
    .detach();
}
