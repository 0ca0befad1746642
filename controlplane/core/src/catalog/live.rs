//! Drives the catalog: reads the input streams, runs its timers, and persists plans.
//!
//! Readers hold the lock only to take a snapshot, or an excerpt of one service, and compute without it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use portolan_federation::disk::Disk;
use portolan_federation::model::{Part, Wanted};
use portolan_federation::net::Net;
use portolan_federation::remote_state::Remote;
use portolan_federation::tracked;
use portolan_topology::changes::Selection;
use portolan_topology::feedback::Estimate;
use portolan_topology::names::{ClusterName, Locality, ServiceId, ServicePort};
use portolan_topology::policy::model::PolicySet;
use portolan_topology::service::{LocalService, LocalServices};
use portolan_topology::topology::{FullTopology, Topology};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::call::{Call, RouteTable};
use super::core::{Core, Explanation, Hold, Listed, MovingPlans, PlanKey, Subscription, since_epoch};
use super::distinct::Duplicate;
use super::drain_history::DrainHistory;
use super::findings::{Controls, Findings};
use super::gateway_probes::{Prober, Target};
use super::lost_policy::Residencies;
use super::memory::{Last, logged};
use super::model::Inputs;
use super::model::{Answers, Served, Subscriber};
use super::observer::Observer;
use super::planner::{Basis, Planner};
use super::saver::Saver;
use super::served::{Catalog, Query};
use super::usage::Usages;
use super::{Demand, gateways, memory};
use crate::networks::Networks;
use crate::tasks::changed;
use crate::tasks::{self, Tasks};

/// How long changes to plans are batched before they are written.
const SAVE_AFTER: Duration = Duration::from_secs(2);

/// Where the catalog's inputs come from.
#[derive(Debug, Clone)]
pub struct Streams {
    /// The topology in effect.
    pub topology: watch::Receiver<Arc<Topology>>,
    /// The same with all fields, unless a program supplies it. It changes just before `topology` does.
    pub full_topology: Option<watch::Receiver<Arc<FullTopology>>>,
    /// The services discovered by the local source.
    pub local: watch::Receiver<Arc<LocalServices>>,
    /// The state received from other clusters.
    pub remote: watch::Receiver<Arc<Remote>>,
    /// The policy objects; `None` until they are loaded.
    pub policy: watch::Receiver<Option<Arc<PolicySet>>>,
    /// The request rates of this cluster's clients.
    pub demand: watch::Receiver<Arc<Demand>>,
}

impl Streams {
    fn full_topology(&self) -> Arc<FullTopology> {
        let released = || Arc::new(self.topology.borrow().clone().into());
        self.full_topology.as_ref().map_or_else(released, |full| full.borrow().clone())
    }
}

/// The catalog of one control plane.
pub struct LiveCatalog {
    cluster: ClusterName,
    core: Mutex<Core>,
    /// What the core holds instead of the remote state between steps and reads.
    no_remote: Arc<Remote>,
    /// The remote state with its changes. Each step reads both together, so no plan uses a change that the core has not seen.
    remote_changes: Mutex<tracked::Receiver<Remote, Part>>,
    clock: Clock,
    /// The local services from before a restart, kept until the source has synced.
    last: Mutex<Option<Last>>,
    /// Wakes the main loop after a new query, findings or controls, because timers may have changed.
    asked: Notify,
    /// Wakes the writer when persisted state may have changed.
    unsaved: Notify,
    silent_gateways: watch::Sender<BTreeSet<Target>>,
    disk: Arc<dyn Disk>,
}

/// A monotonic clock: the wall time at startup plus the time elapsed on tokio's clock.
struct Clock {
    origin: Duration,
    started: Instant,
    /// The real wall clock, to which the start and end times of Drains refer.
    wall: Box<dyn Fn() -> Timestamp + Send + Sync>,
}

impl Clock {
    fn now(&self) -> Duration {
        self.origin + self.started.elapsed()
    }

    fn wall(&self) -> Duration {
        since_epoch((self.wall)()).unwrap_or_default()
    }
}

impl LiveCatalog {
    /// Like [`LiveCatalog::new`], with all policy fields.
    #[doc(hidden)]
    pub fn open(
        cluster: ClusterName,
        streams: &Streams,
        disk: Arc<dyn Disk>,
        wall: impl Fn() -> Timestamp + Send + Sync + 'static,
    ) -> Arc<Self> {
        let origin = since_epoch(wall()).unwrap_or_default();
        let clock = Clock { origin, started: Instant::now(), wall: Box::new(wall) };
        let remembered = logged(memory::load_plans(disk.as_ref())).unwrap_or_default();
        let mut last = logged(memory::load_services(disk.as_ref())).flatten();
        let inputs = Inputs {
            cluster: cluster.clone(),
            topology: streams.full_topology(),
            local: completed(streams.local.borrow().clone(), &mut last),
            remote: streams.remote.borrow().clone(),
            policy: streams.policy.borrow().clone(),
            demand: streams.demand.borrow().clone(),
            gateways: Arc::default(),
            networks: Arc::default(),
        };
        let core = Mutex::new(Core::new(inputs, remembered, clock.now()));
        Arc::new(Self {
            cluster,
            core,
            no_remote: Arc::default(),
            remote_changes: Mutex::new(streams.remote.clone().into()),
            clock,
            last: Mutex::new(last),
            asked: Notify::new(),
            unsaved: Notify::new(),
            silent_gateways: watch::Sender::default(),
            disk,
        })
    }

    /// The endpoint lists of other clusters that plans need.
    #[must_use]
    pub fn wanted(&self) -> watch::Receiver<BTreeSet<ServicePort>> {
        self.core.lock().wanted()
    }

    /// Explains the plan that is or would be served for `query`. `None` if the name does not resolve.
    #[must_use]
    pub fn explain(&self, query: &Query) -> Option<Explanation> {
        self.explain_call(&query.clone().into())
    }

    /// Like [`LiveCatalog::explain`], for any call.
    #[doc(hidden)]
    #[must_use]
    pub fn explain_call(&self, call: &Call) -> Option<Explanation> {
        let now = self.clock.now();
        let excerpt = self.read(|core| core.excerpt_for(call.clone(), now))?;
        excerpt.explain(call, now)
    }

    /// The port and the available endpoints for `query`. `None` if the name does not resolve.
    #[must_use]
    pub fn endpoints(&self, query: &Query) -> Option<Listed> {
        let now = self.clock.now();
        let excerpt = self.read(|core| core.excerpt_for(query.clone(), now))?;
        excerpt.endpoints(query, now)
    }

    /// The addresses that are listed in two localities, by service.
    #[must_use]
    pub fn duplicates(&self) -> BTreeMap<ServiceId, BTreeSet<Duplicate>> {
        self.core.lock().duplicates()
    }

    /// The services that have subscribers.
    #[must_use]
    pub fn watched(&self) -> BTreeSet<ServiceId> {
        self.core.lock().watched()
    }

    /// When the local services restored from disk were saved. `None` if there are none, or once the source has synced.
    #[must_use]
    pub fn remembered_from(&self) -> Option<Timestamp> {
        self.last.lock().as_ref().map(|last| last.saved)
    }

    /// How often the periodic reconciliation has found a service out of date and repaired it. Anything but 0 is a bug.
    #[must_use]
    pub fn reconciliation_repairs(&self) -> u64 {
        self.core.lock().repairs
    }

    /// The snapshots that answers are made from. While they are held, the first change of a remote cluster copies that
    /// cluster's services.
    #[must_use]
    #[doc(hidden)]
    pub fn snapshot(&self) -> Inputs {
        self.read(|core| core.inputs().clone())
    }

    /// Like [`LiveCatalog::snapshot`], with only `service` in the remote state, so that no cluster is copied.
    #[must_use]
    #[doc(hidden)]
    pub fn snapshot_of(&self, service: &ServiceId) -> Inputs {
        self.read(|core| core.inputs_of(&[service]))
    }

    /// Replaces the findings of clusters, and replans the services whose findings changed.
    #[doc(hidden)]
    pub fn set_findings(&self, findings: Vec<(ClusterName, ServiceId, Findings)>) {
        self.step(|core, now| core.set_findings(findings, now));
        self.asked.notify_one();
    }

    /// Replaces the modes and local overrides, and replans the affected services.
    #[doc(hidden)]
    pub fn set_controls(&self, controls: Controls) {
        self.step(|core, now| core.set_controls(controls, now));
        self.asked.notify_one();
    }

    /// Sets the clusters that are in other Raft groups.
    pub(crate) fn set_foreign(&self, clusters: BTreeSet<ClusterName>) {
        self.step(|core, now| core.set_foreign(clusters, now));
    }

    /// Sets the restrictions of another Raft group, if one has any.
    pub(crate) fn set_other_group(&self, restrictions: Option<Residencies>) {
        self.step(|core, now| core.set_other_group(restrictions, now));
        self.asked.notify_one();
    }

    /// Replaces the times at which Drains began and ended, from which new plans join their ramps.
    #[doc(hidden)]
    pub fn set_drain_history(&self, history: DrainHistory) {
        self.step(|core, _| core.set_drain_history(history));
    }

    #[doc(hidden)]
    pub fn networks(&self) -> Arc<Networks> {
        self.core.lock().inputs().networks.clone()
    }

    /// The addresses of other clusters' hand-written gateways that are not served, because they do not answer probes.
    #[doc(hidden)]
    pub fn silent_gateways(&self) -> BTreeSet<(ClusterName, SocketAddr)> {
        self.silent_gateways.borrow().clone()
    }

    /// Replaces the state of the gateways between networks, and replans the affected services.
    #[doc(hidden)]
    pub fn set_networks(&self, networks: Arc<Networks>) {
        self.step(|core, now| core.set_networks(networks, now));
        self.asked.notify_one();
    }

    /// The subscriptions of each service that was planned, or lost a subscriber, since the last call.
    #[doc(hidden)]
    pub fn take_planned(&self) -> Vec<(ServiceId, Vec<Subscription>)> {
        self.read(|core| core.take_planned(self.clock.now()))
    }

    /// The number of the port that `query` names.
    #[doc(hidden)]
    pub fn port_of(&self, query: &Query) -> Option<u16> {
        self.read(|core| core.port_of(query, self.clock.now()))
    }

    /// The requests per second that other clusters are planned to send to each locality of `key`'s port.
    #[doc(hidden)]
    pub fn remote_loads(&self, key: &PlanKey) -> BTreeMap<Locality, f64> {
        self.read(|core| core.planner.remote_loads(key, self.clock.now()))
    }

    /// The capacity estimates of all clusters for `key`'s port, as plans choose among them.
    #[doc(hidden)]
    pub fn estimates(&self, key: &PlanKey) -> BTreeMap<Locality, Estimate> {
        self.read(|core| core.planner.findings.estimates(core.inputs(), &key.service, Some(key.port)))
    }

    /// The figures behind the plan of `key`.
    #[doc(hidden)]
    pub fn basis(&self, key: &PlanKey) -> Basis {
        let now = self.clock.now();
        let excerpt = self.read(|core| core.excerpt(key.clone(), now));
        excerpt.basis(key, now)
    }

    /// Demand and capacity by service and cluster.
    #[doc(hidden)]
    pub fn usages(&self) -> Usages {
        let (planner, now) = self.planner();
        planner.usages(now)
    }

    /// The lists that plans need, with the regions to fetch them from.
    #[doc(hidden)]
    pub fn wanted_from(&self) -> watch::Receiver<Wanted> {
        self.core.lock().plans.wanted_from()
    }

    /// Reads the inputs without keeping them, which would make the next change copy them. Planning waits meanwhile, so
    /// `read` must not pass over all services.
    #[doc(hidden)]
    pub fn with_inputs<R>(&self, read: impl FnOnce(&Inputs) -> R) -> R {
        self.read(|core| read(core.inputs()))
    }

    /// A snapshot of everything that plans are made from, and the catalog's time.
    #[doc(hidden)]
    pub fn planner(&self) -> (Planner, Duration) {
        (self.read(|core| core.snapshot()), self.clock.now())
    }

    /// Reports every change of what is served to `observer`.
    #[doc(hidden)]
    pub fn observe(&self, observer: Arc<dyn Observer>) {
        self.core.lock().observers.push(observer);
    }

    /// Locks the core and lends it the remote state. That state is too large to copy, and keeping a snapshot would force
    /// the federation to copy it on every change. The federation's next change waits until `read` returns.
    fn read<R>(&self, read: impl FnOnce(&mut Core) -> R) -> R {
        let mut core = self.core.lock();
        let remote = self.remote_changes.lock().snapshots();
        let remote = remote.borrow();
        core.planner.inputs.remote = remote.clone();
        let result = read(&mut core);
        core.planner.inputs.remote = self.no_remote.clone();
        result
    }

    /// Runs a `step` that may plan, and reports the planning time to the observers.
    fn step<R>(&self, step: impl FnOnce(&mut Core, Duration) -> R) -> R {
        let mut core = self.core.lock();
        self.remote_changes.lock().read(|remote, changed| {
            // Read the clock under the lock, so that the core's time never goes backward.
            let (now, replans) = (self.clock.now(), core.replans);
            core.planner.inputs.remote = remote.clone();
            core.remote_changed(&changed, now);
            let result = step(&mut core, now);
            core.planner.inputs.remote = self.no_remote.clone();
            if core.replans > replans {
                let took = self.clock.now() - now;
                core.observers.iter().for_each(|observer| observer.planned(took));
            }
            result
        })
    }

    /// Like [`LiveCatalog::run`], with the changes of the local services and of the remote state.
    #[doc(hidden)]
    pub async fn follow(
        self: Arc<Self>,
        mut streams: Streams,
        mut local: tracked::Receiver<LocalServices, ServiceId>,
        remote: tracked::Receiver<Remote, Part>,
        net: Arc<dyn Net>,
        shutdown: CancellationToken,
    ) {
        *self.remote_changes.lock() = remote;
        let (resolved, (served, mut gateways)) = (watch::Sender::default(), watch::channel(Arc::default()));
        let catalog = self.clone();
        let prober = Prober {
            own: self.cluster.clone(),
            net: net.clone(),
            topology: streams.topology.clone(),
            networks: move || catalog.networks(),
            resolved: resolved.subscribe(),
            served,
            silent: self.silent_gateways.clone(),
        };
        let _prober = Tasks::current().spawn_finite("gateway address probes", prober.run());
        let resolver = gateways::run(self.cluster.clone(), net, streams.topology.clone(), resolved);
        let _resolver = Tasks::current().spawn_finite("gateway resolver", resolver);
        // The writer is a separate task, so that a hung volume does not delay updates.
        let ended = CancellationToken::new();
        let writer_task = tasks::spawn("catalog writer", self.clone().keep(ended.clone()));
        let ended = ended.drop_guard();
        loop {
            let timer = self.next_tick();
            tokio::select! {
                () = shutdown.cancelled() => break,
                () = local.next() => {}
                () = changed(&mut streams.remote) => {}
                () = changed(&mut streams.policy) => {}
                () = changed(&mut streams.topology) => {}
                () = changed(&mut streams.demand) => {}
                () = changed(&mut gateways) => {}
                () = self.asked.notified() => {}
                () = tokio::time::sleep_until(timer) => {}
            }
            streams.topology.mark_unchanged();
            let settings = Inputs {
                cluster: self.cluster.clone(),
                topology: streams.full_topology(),
                policy: streams.policy.borrow_and_update().clone(),
                demand: streams.demand.borrow_and_update().clone(),
                gateways: gateways.borrow_and_update().clone(),
                networks: Arc::default(),
                local: Arc::default(),
                remote: Arc::default(),
            };
            self.step(|core, now| {
                core.take_settings(settings, now);
                core.read_wall(self.clock.wall(), now);
                local.read(|shown, changed| {
                    self.take_local(core, shown, &changed, now);
                    let is_copy = self.last.lock().is_none();
                    core.reconcile(is_copy.then_some(&**shown), now);
                });
                core.tick(now);
            });
            self.unsaved.notify_one();
            // A long backlog must not hold up the other tasks of this thread.
            tokio::task::yield_now().await;
        }
        drop(ended);
        if let Err(error) = writer_task.await {
            tracing::error!(%error, "cannot save the plans at shutdown");
        }
    }

    fn take_local(&self, core: &mut Core, shown: &Arc<LocalServices>, changed: &Selection<ServiceId>, now: Duration) {
        let mut last = self.last.lock();
        if last.is_some() && !changed.is_empty() {
            core.take_local(&completed(shown.clone(), &mut last), &Selection::all(), now);
        } else {
            core.take_local(shown, changed, now);
        }
    }

    /// Persists changes in delayed batches, and writes the final state once `ended` is cancelled.
    async fn keep(self: Arc<Self>, ended: CancellationToken) {
        let mut saver = Some(Saver::new(self.disk.clone(), self.clock.now()));
        let gathered = async || {
            self.unsaved.notified().await;
            tokio::time::sleep(SAVE_AFTER).await;
        };
        while let Some(next) = saver {
            let last = ended.run_until_cancelled(gathered()).await.is_none();
            saver = next.save(&self.core, self.clock.now(), last).await.filter(|_| !last);
        }
    }

    fn next_tick(&self) -> Instant {
        let core = self.core.lock();
        let at = core.next_reconciliation().into_iter().fold(core.next_tick(), Duration::min);
        Instant::now() + at.saturating_sub(self.clock.now())
    }
}

/// The local services. Until the source has synced, the restored services in `last` fill in for the missing ones.
fn completed(shown: Arc<LocalServices>, last: &mut Option<Last>) -> Arc<LocalServices> {
    if shown.synced {
        *last = None;
    }
    let Some(last) = last else { return shown };
    // Once the source lists a service with endpoints, the restored copy is dropped. If it lists the service without
    // endpoints, the EndpointSlices may be in a file that is not readable yet.
    let has_endpoints = |service: &Arc<LocalService>| {
        service.endpoints.values().any(|zones| zones.values().any(|endpoints| !endpoints.is_empty()))
    };
    last.services.retain(|id, _| !shown.services.get(id).is_some_and(has_endpoints));
    let mut services = shown.services.clone();
    services.extend(last.services.iter().map(|(id, service)| (id.clone(), service.clone())));
    Arc::new(LocalServices { synced: false, services })
}

impl LiveCatalog {
    /// Subscribes to `query`. The receiver always holds the latest answer, and keeps the subscription alive.
    #[doc(hidden)]
    pub fn subscribe(&self, query: impl Into<Call>) -> Subscriber {
        let receiver = self.step(|core, now| core.watch(query, now));
        self.asked.notify_one();
        receiver
    }

    /// Plans `call` for the clients of another replica.
    #[doc(hidden)]
    pub fn hold(&self, call: &Call) -> Hold {
        let hold = self.step(|core, now| core.hold(call, now));
        self.asked.notify_one();
        hold
    }

    /// The hold-downs and ramps in progress, for another replica.
    #[doc(hidden)]
    pub fn moving_plans(&self) -> MovingPlans {
        self.core.lock().moving_plans(self.clock.now())
    }

    /// Continues the hold-downs and ramps of another replica, and ends any others.
    #[doc(hidden)]
    pub fn adopt(&self, plans: MovingPlans) {
        self.step(|core, now| core.adopt(plans, now));
        self.asked.notify_one();
    }

    /// The plan that is or would be served for `call`, without subscribing to it.
    #[doc(hidden)]
    pub fn preview(&self, call: &Call) -> Served {
        let now = self.clock.now();
        // A name that does not resolve needs no plan.
        let excerpt = |core: &mut Core| core.excerpt_for(call.clone(), now).ok_or_else(|| core.preview(call, now));
        self.read(excerpt).map_or_else(|unresolved| unresolved, |excerpt| excerpt.preview(call, now))
    }

    /// Whether some client dials the federated name of `service`.
    pub(super) fn is_dialed(&self, service: &ServiceId) -> bool {
        self.core.lock().is_dialed(service)
    }
}

impl Catalog for LiveCatalog {
    fn watch(&self, query: Query) -> watch::Receiver<super::served::Served> {
        let _subscription = self.subscribe(query.clone());
        self.core.lock().slot(&query.into()).expect("a query with a subscriber has a slot").subscribe_released()
    }

    fn answers(&self, query: Query) -> Answers {
        Answers::Model(self.subscribe(query))
    }

    fn answers_to(&self, call: Call) -> Answers {
        Answers::Model(self.subscribe(call))
    }

    fn set_routes(&self, routes: RouteTable) {
        self.core.lock().planner.routes = Arc::new(routes);
    }
}
