//! The catalog's state machine: subscribed queries, their plans, and which services to replan after a change. Pure and
//! synchronous: the caller passes in snapshots and time, and answers are published on `watch` channels.

mod excerpt;
mod reconcile;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::{Deref, Range};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use portolan_federation::model::Part;
use portolan_topology::changes::{Selection, catch_up, differing};
use portolan_topology::feedback::Modes;
use portolan_topology::names::{ClusterName, Locality, ServiceId, ServicePort};
use portolan_topology::plan::{Paced, Plan, full_target, pace_with};
use portolan_topology::policy::model::Effective;
use portolan_topology::service::{Endpoint, LocalServices};
use portolan_topology::view::{Liveness, ServiceView};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use self::reconcile::Rotation;
use super::assemble::{Assembled, Waiting, assemble};
use super::backlog::{Backlog, Priority};
use super::call::{Call, Via};
use super::compat::Slot;
use super::distinct::Duplicate;
use super::findings::{Controls, Findings};
use super::inputs::{Inputs, RemoteChange, Seen};
use super::model::{Served, ServedService};
use super::observer::{Observer, Replanned};
use super::planner::{Basis, Planner, Prepared};
use super::plans::{Planned, Plans};
use super::resolve::{FIRST_ANSWER, Meaning, SETTLE, all_reported, lacks_policy, resolve};
use super::served::{NameScope, Query};
use super::standby_set::{self, StandbySet};
use super::{policies, schedule};

/// A batch of planning ends once its plans have this many localities together, which takes about 10 ms. Subscriptions and
/// new inputs get their turn between batches.
const BATCH: usize = 2000;

/// How long the ramp state of a plan without subscribers is kept.
const REMEMBERED: Duration = Duration::from_secs(3600);

/// After this long without subscribers, a plan resumes as it does after a restart. This exceeds the default ramp
/// durations, so a ramp that began in the meantime counts as complete.
const UNWATCHED: Duration = Duration::from_secs(600);

/// The interval for removing queries without subscribers and for detecting changes of the wall clock.
const SWEEP: Duration = Duration::from_secs(10);

/// Identifies a plan: one port of one service, for clients in one locality.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanKey {
    /// The service.
    pub service: ServiceId,
    /// The port's number.
    pub port: u16,
    /// Whether the name covers the federation or one cluster.
    pub scope: NameScope,
    /// The client's locality.
    pub client: Locality,
}

impl PlanKey {
    /// The key of the plan's endpoint lists.
    pub(super) fn service_port(&self) -> ServicePort {
        ServicePort { service: self.service.clone(), port: self.port }
    }
}

/// Identifies a plan, which may be that of a route's backend.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Key {
    #[serde(flatten)]
    pub(super) plan: PlanKey,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    via: Option<Via>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pod_cluster: Option<ClusterName>,
}

impl Key {
    fn is_served(&self) -> bool {
        self.pod_cluster.is_none() && self.via.as_ref().is_none_or(|via| via.served)
    }
}

impl From<PlanKey> for Key {
    fn from(plan: PlanKey) -> Self {
        Self { plan, via: None, pod_cluster: None }
    }
}

impl Deref for Key {
    type Target = PlanKey;

    fn deref(&self) -> &PlanKey {
        &self.plan
    }
}

/// The output of `explain`: the plan that a locality's clients get or would get, and what it omits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    /// The port's number.
    pub port: u16,
    /// The plan that is served, or would be.
    pub plan: Plan,
    /// Whether a client in the locality subscribes to this plan.
    pub watched: bool,
    /// Addresses that are also listed in a nearer locality.
    pub duplicates: Vec<Duplicate>,
    /// Localities whose endpoints were requested but have not arrived.
    pub waiting: BTreeSet<Locality>,
}

/// The endpoints of one port that this control plane has.
#[derive(Debug, Clone, PartialEq)]
pub struct Listed {
    /// The port's number.
    pub port: u16,
    /// By locality, sorted by address.
    pub endpoints: BTreeMap<Locality, Vec<Endpoint>>,
    /// Localities whose endpoints have not arrived.
    pub waiting: BTreeSet<Locality>,
}

/// A query that clients subscribe to, with its current answer.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct Subscription {
    pub query: Query,
    /// Set for the backend of a route.
    pub via: Option<Via>,
    pub served: Arc<ServedService>,
    pub modes: Modes,
}

/// A plan's saved ramp state, and when it last had a subscriber.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Remembered {
    pub(super) paced: Paced,
    pub(super) used: Duration,
}

impl Remembered {
    /// The ramp state to resume from when the plan gets a subscriber again.
    fn resumed(&self, now: Duration) -> Paced {
        let paced = self.paced.clone();
        if now.saturating_sub(self.used) < UNWATCHED { paced } else { paced.after_restart(now) }
    }
}

/// The catalog, without its clock and its inputs' streams.
pub(super) struct Core {
    pub(super) planner: Planner,
    started: Duration,
    settled: bool,
    /// Whether answers are withheld; see [`Core::follow_policy`].
    awaits_policy: bool,
    /// The wall-clock period for which the plans have the right Drains; see [`schedule::period`].
    period: Range<Duration>,
    /// When queries without subscribers are next removed.
    sweep: Duration,
    /// The subscribed queries, each with the channel for its answer.
    slots: BTreeMap<ServiceId, HashMap<Call, Slot>>,
    /// By dialed service, the subscribed backends that inherit its policy.
    backends: BTreeMap<ServiceId, BTreeSet<ServiceId>>,
    pub(super) plans: Plans,
    remembered: HashMap<Key, Remembered>,
    backlog: Backlog,
    seen: Seen,
    rotation: Rotation,
    /// How many differences the reconciliation has repaired.
    pub(super) repairs: u64,
    /// See [`Core::take_planned`].
    pub(super) planned: BTreeSet<ServiceId>,
    /// How many times a service has been planned.
    pub(super) replans: u64,
    pub(super) observers: Vec<Arc<dyn Observer>>,
    /// The plans and local services that differ from what is on disk.
    pub(super) unsaved_plans: BTreeSet<Key>,
    pub(super) unsaved_services: Selection<ServiceId>,
}

impl Core {
    /// Creates a catalog that resumes the `remembered` plans. All times are since the Unix epoch, on the same clock.
    pub(super) fn new(inputs: Inputs, remembered: HashMap<Key, Remembered>, now: Duration) -> Self {
        Self {
            period: schedule::period(inputs.policy.as_deref(), now),
            plans: Plans::new(inputs.cluster.clone()),
            seen: Seen::new(&inputs.remote),
            awaits_policy: lacks_policy(&inputs, false),
            planner: Planner::new(inputs, now),
            started: now,
            settled: false,
            sweep: now + SWEEP,
            slots: BTreeMap::new(),
            backends: BTreeMap::new(),
            remembered: remembered
                .into_iter()
                .map(|(key, Remembered { paced, used })| (key, Remembered { paced: paced.after_restart(now), used }))
                .collect(),
            backlog: Backlog::default(),
            rotation: Rotation::default(),
            repairs: 0,
            planned: BTreeSet::new(),
            replans: 0,
            observers: Vec::new(),
            unsaved_plans: BTreeSet::new(),
            unsaved_services: Selection::all(),
        }
    }

    /// A catalog without subscriptions, for previews of what `planner` would serve.
    pub(super) fn of(planner: Planner) -> Self {
        let inputs = Inputs { policy: None, ..planner.inputs.clone() };
        Self { planner, awaits_policy: false, ..Self::new(inputs, HashMap::new(), Duration::ZERO) }
    }

    /// The planner's inputs.
    pub(super) fn inputs(&self) -> &Inputs {
        &self.planner.inputs
    }

    /// Replaces all inputs, and plans one batch of the affected services.
    #[cfg(test)]
    pub(super) fn update(&mut self, inputs: Inputs, now: Duration) {
        self.take_local(&inputs.local, &Selection::all(), now);
        self.planner.inputs.remote = inputs.remote.clone();
        self.remote_changed(&Selection::all(), now);
        let local = inputs.local.clone();
        self.take_settings(inputs, now);
        self.work(now);
        self.assert_reconciled(&local, now);
    }

    /// Applies the topology, policy, demand and gateways of `new`.
    pub(super) fn take_settings(&mut self, new: Inputs, now: Duration) {
        let Inputs { topology, policy, demand, gateways, .. } = new;
        let old = self.inputs();
        let moved = !Arc::ptr_eq(&old.topology.base, &topology.base) && old.topology.base != topology.base;
        if moved
            || old.topology.boundaries != topology.boundaries
            || old.gateways != gateways
            || old.policy.is_some() != policy.is_some()
        {
            self.queue_all(|_| true, now);
        }
        if !Arc::ptr_eq(&self.inputs().demand, &demand) {
            for (service, _) in differing(&self.inputs().demand, &demand, &Selection::all()) {
                self.queue(&service, Priority::Bulk, now);
            }
        }
        if self.inputs().policy.as_ref().map(Arc::as_ptr) != policy.as_ref().map(Arc::as_ptr) {
            self.follow_schedule(now);
            self.period = schedule::period(policy.as_deref(), self.planner.wall_at(now));
            if let Some((before, policy)) = self.planner.replace_policy(policy.clone()).zip(policy) {
                self.queue_all(policies::concerned(&before, &policy), now);
            }
        }
        let inputs = &mut self.planner.inputs;
        (inputs.topology, inputs.demand, inputs.gateways) = (topology, demand, gateways);
        self.follow_policy(now);
    }

    /// A replica that starts without stored policy must not serve plans that break its restrictions, so it withholds
    /// them until it has caught up. That needs other control planes, so the wait ends at `SETTLE`.
    fn follow_policy(&mut self, now: Duration) {
        let awaits = !self.settled && lacks_policy(self.inputs(), self.awaits_policy);
        if std::mem::replace(&mut self.awaits_policy, awaits) != awaits {
            self.queue_all(|_| true, now);
        }
    }

    /// Applies the local services. Only those selected by `among` may have changed.
    pub(super) fn take_local(&mut self, new: &LocalServices, among: &Selection<ServiceId>, now: Duration) {
        if among.is_empty() {
            return;
        }
        let local = Arc::make_mut(&mut self.planner.inputs.local);
        let was_synced = std::mem::replace(&mut local.synced, new.synced);
        for (id, before) in catch_up(&mut local.services, &new.services, among) {
            if was_synced {
                let Planner { arrivals, inputs, .. } = &mut self.planner;
                arrivals.local(&inputs.cluster, before.as_deref(), new.services.get(&id).map(Arc::as_ref), now);
            }
            self.queue(&id, Priority::Urgent, now);
            self.unsaved_services.insert(id);
        }
        if was_synced != new.synced {
            self.queue_all(|_| true, now);
        }
    }

    /// Queues the services affected by a change of the remote state. Only the parts in `among` may have changed.
    pub(super) fn remote_changed(&mut self, among: &Selection<Part>, now: Duration) {
        if among.is_empty() {
            return;
        }
        self.follow_policy(now);
        let new = self.inputs().remote.clone();
        for change in self.seen.update(&new, among) {
            match change {
                RemoteChange::Trust(cluster) => {
                    if new.clusters.get(&cluster).is_none_or(|it| it.liveness == Liveness::Failed) {
                        for (key, _) in self.plans.iter().filter(|(_, planned)| planned.sends_to(&cluster)) {
                            self.backlog.push(&key.service, Priority::Urgent, now);
                        }
                    }
                    self.queue_all(|_| true, now);
                }
                RemoteChange::Endpoints(service) => self.queue(&service, Priority::Urgent, now),
                RemoteChange::Demand(service) => self.queue(&service, Priority::Bulk, now),
                RemoteChange::List(key, before) => {
                    self.planner.arrivals.remote(&key, before.as_deref(), new.lists.get(&key).map(Arc::as_ref), now);
                    self.queue(&key.1.service, Priority::Urgent, now);
                }
            }
        }
    }

    pub(super) fn set_findings(&mut self, findings: Vec<(ClusterName, ServiceId, Findings)>, now: Duration) {
        for (cluster, service, findings) in findings {
            let priority = if cluster == self.inputs().cluster { Priority::Urgent } else { Priority::Bulk };
            if self.planner.findings.set(cluster, &service, findings) {
                self.queue(&service, priority, now);
            }
        }
        self.work(now);
    }

    pub(super) fn set_controls(&mut self, controls: Controls, now: Duration) {
        let before = std::mem::replace(&mut self.planner.controls, controls.clone());
        if (before.old_cluster, &before.overrides) != (controls.old_cluster, &controls.overrides) {
            self.queue_all(|_| true, now);
        }
        self.work(now);
    }

    fn queue(&mut self, service: &ServiceId, priority: Priority, now: Duration) {
        if self.slots.contains_key(service) {
            self.backlog.push(service, priority, now);
        }
        // The name of the dialed port selects the policy that they inherit.
        for backend in self.backends.get(service).into_iter().flatten() {
            self.backlog.push(backend, Priority::Bulk, now);
        }
    }

    /// Queues every watched service that is `concerned`, or inherits from one that is, as bulk work.
    fn queue_all(&mut self, concerned: impl Fn(&ServiceId) -> bool, now: Duration) {
        let inheriting = self.backends.iter().filter(|(dialed, _)| concerned(dialed)).flat_map(|(_, it)| it);
        self.slots
            .keys()
            .filter(|it| concerned(it))
            .chain(inheriting)
            .for_each(|service| self.backlog.push(service, Priority::Bulk, now));
    }

    /// The subscriptions of each service that was planned, or lost a subscriber, since the last call.
    pub(super) fn take_planned(&mut self, now: Duration) -> Vec<(ServiceId, Vec<Subscription>)> {
        let services = std::mem::take(&mut self.planned);
        let subscription = |call: &Call| {
            let planned = self.plans.get(&Some(plan_key(call, self.port_of(call, now)?)).filter(Key::is_served)?)?;
            Some(Subscription {
                query: call.query.clone(),
                via: call.via.clone(),
                served: planned.served.clone(),
                modes: planned.served.policy.modes,
            })
        };
        let of = |service| {
            let mut calls: Vec<_> = self.slots.get(service).into_iter().flat_map(HashMap::keys).collect();
            // A locality has one estimator, which takes the last plan. A backend's calls mostly come through its routes.
            calls.sort_by_key(|call| &call.via);
            calls.into_iter().filter_map(subscription).collect()
        };
        services.iter().map(|service| (service.clone(), of(service))).collect()
    }

    pub(super) fn port_of(&self, query: &Query, now: Duration) -> Option<u16> {
        let Meaning::Port(port) = self.resolve(query, now) else { return None };
        Some(port)
    }

    pub(super) fn basis(&self, key: &PlanKey, now: Duration) -> Basis {
        let key = &Key::from(key.clone());
        let unwatched =
            || self.plan(std::slice::from_ref(key), now, Waiting::Counted).pop().map(|it| it.further_regions);
        let further_regions = self.plans.get(key).map(|planned| planned.further_regions).or_else(unwatched);
        self.planner.basis(key, further_regions.unwrap_or_default(), now)
    }

    /// Records that the wall clock reads `wall`. That clock may jump, so it only decides which Drains are in effect.
    pub(super) fn read_wall(&mut self, wall: Duration, now: Duration) {
        // Plans may have been computed from the previous reading after its period ended.
        self.follow_schedule(now);
        self.planner.wall = (wall, now);
        self.follow_schedule(now);
    }

    /// Handles due timers and plans one batch.
    pub(super) fn tick(&mut self, now: Duration) {
        self.queue_due(now);
        self.work(now);
        if now >= self.sweep {
            self.sweep = now + SWEEP;
            self.forget(now);
        }
    }

    fn queue_due(&mut self, now: Duration) {
        self.plans.take_due(now).iter().for_each(|service| self.queue(service, Priority::Bulk, now));
        if !self.settled && now >= self.started + SETTLE {
            if std::mem::take(&mut self.awaits_policy) {
                tracing::warn!(
                    "policy has not arrived after {SETTLE:?}; serving without its restrictions until it does"
                );
            }
            self.settled = true;
            self.queue_all(|_| true, now);
        }
        self.follow_schedule(now);
    }

    /// Queues every service if a Drain has begun or ended, or if the wall clock was set back across such a time.
    fn follow_schedule(&mut self, now: Duration) {
        let wall = self.planner.wall_at(now);
        if !self.period.contains(&wall) {
            self.period = schedule::period(self.inputs().policy.as_deref(), wall);
            self.queue_all(|_| true, now);
        }
    }

    /// When [`Core::tick`] must be called next, at the latest.
    pub(super) fn next_tick(&self) -> Duration {
        let settle = (!self.settled).then_some(self.started + SETTLE);
        let (wall, read) = self.planner.wall;
        let period_end = read.saturating_add(self.period.end.saturating_sub(wall));
        let backlog = (!self.backlog.is_empty()).then_some(Duration::ZERO);
        let times = self.plans.next_wake().into_iter().chain(settle).chain([period_end]).chain(backlog);
        times.fold(self.sweep, Duration::min)
    }

    /// Subscribes to `query`. The receiver has an answer immediately.
    pub(super) fn watch(&mut self, query: impl Into<Call>, now: Duration) -> watch::Receiver<Served> {
        let query: Call = query.into();
        let slot = self.slots.get(&query.service).and_then(|slots| slots.get(&query));
        // A query that has lost all subscribers is planned again below, and keeps its ramp state.
        if let Some(slot) = slot.filter(|slot| slot.is_watched()) {
            return slot.sender.subscribe();
        }
        // The replan below updates only this query, so first apply pending changes to the service's other queries.
        self.queue_due(now);
        if let Some(since) = self.backlog.remove(&query.service) {
            self.answer_again(query.service.clone(), since, now);
        }
        self.replan(&query.service, [&query], now, now);
        let served = self.answer(&query, now);
        self.plans.publish_wanted();
        match self.slots.get(&query.service) {
            // Another name of the port may share the plan.
            Some(slots) => self.update_answers(slots.iter().filter(|(other, _)| other.client == query.client), now),
            None => self.rotation.add(query.service.clone()),
        }
        if let Some(via) = &query.via {
            self.backends.entry(via.dialed.service.clone()).or_default().insert(query.service.clone());
        }
        let slot = Slot::new(served);
        let receiver = slot.sender.subscribe();
        self.slots.entry(query.service.clone()).or_default().insert(query, slot);
        receiver
    }

    /// The channel of a subscribed query.
    pub(super) fn slot(&mut self, query: &Call) -> Option<&mut Slot> {
        self.slots.get_mut(&query.service)?.get_mut(query)
    }

    /// The lists that plans need: the watched ports, as far as their numbers are known.
    pub(super) fn wanted(&self) -> watch::Receiver<BTreeSet<ServicePort>> {
        self.plans.wanted()
    }

    /// The ramp state of one plan, for resuming after a restart. A watched plan counts as used at `now`.
    pub(super) fn remembered(&self, key: &Key, now: Duration) -> Option<Remembered> {
        let watched = self.plans.get(key).map(|plan| Remembered { paced: plan.paced.clone(), used: now });
        watched.or_else(|| self.remembered.get(key).cloned())
    }

    /// The ramp state of every plan.
    pub(super) fn to_remember(&self, now: Duration) -> BTreeMap<Key, Remembered> {
        let keys = self.plans.iter().map(|(key, _)| key).chain(self.remembered.keys());
        keys.filter_map(|key| Some((key.clone(), self.remembered(key, now)?))).collect()
    }

    /// Explains the plan that is or would be served for `query`. `None` if the name does not resolve.
    pub(super) fn explain(&self, query: &Query, now: Duration) -> Option<Explanation> {
        let Meaning::Port(port) = self.resolve(query, now) else { return None };
        let key = plan_key(&query.clone().into(), port);
        if let Some(planned) = self.plans.get(&key) {
            return Some(Explanation {
                port,
                plan: planned.served.plan.clone(),
                watched: true,
                duplicates: planned.duplicates.clone(),
                waiting: planned.waiting.clone(),
            });
        }
        let planned = self.plan(&[key], now, Waiting::Counted).pop()?;
        let waiting = BTreeSet::new();
        Some(Explanation { port, plan: planned.expected(), watched: false, duplicates: planned.duplicates, waiting })
    }

    /// The answer that is or would be served for `call`. An unwatched plan includes localities without their endpoints.
    pub(super) fn preview(&self, call: &Call, now: Duration) -> Served {
        let Some(port) = self.port_of(call, now) else { return self.answer(call, now) };
        let key = plan_key(call, port);
        if let Some(planned) = self.plans.get(&key) {
            return Served::Present(planned.served.clone());
        }
        let Some(planned) = self.plan(&[key], now, Waiting::Counted).pop() else { return Served::NotYet };
        Served::Present(Arc::new(ServedService { plan: planned.expected(), ..ServedService::clone(&planned.served) }))
    }

    /// Whether some client subscribes to the federated name of `service`.
    pub(super) fn is_dialed(&self, service: &ServiceId) -> bool {
        let mut calls = self.slots.get(service).into_iter().flat_map(HashMap::keys);
        calls.any(|call| call.via.is_none() && call.pod_cluster.is_none() && call.scope == NameScope::Federation)
    }

    /// The addresses that are listed in two localities of some plan.
    pub(super) fn duplicates(&self) -> BTreeMap<ServiceId, BTreeSet<Duplicate>> {
        let mut duplicates: BTreeMap<ServiceId, BTreeSet<Duplicate>> = BTreeMap::new();
        for (key, planned) in self.plans.with_duplicates() {
            duplicates.entry(key.service.clone()).or_default().extend(planned.duplicates.iter().cloned());
        }
        duplicates
    }

    /// The endpoints for `query`, without running the planner.
    pub(super) fn endpoints(&self, query: &Query, now: Duration) -> Option<Listed> {
        let Meaning::Port(port) = self.resolve(query, now) else { return None };
        let key = plan_key(&query.clone().into(), port);
        let Assembled { endpoints, waiting, .. } = assemble(self.inputs(), &key, Waiting::LeftOut);
        Some(Listed { port, endpoints, waiting })
    }

    /// The services that have subscribers.
    pub(super) fn watched(&self) -> BTreeSet<ServiceId> {
        self.slots.keys().cloned().collect()
    }

    fn resolve(&self, query: &Query, now: Duration) -> Meaning {
        if self.awaits_policy && query.scope == NameScope::Federation {
            return Meaning::NotYet;
        }
        resolve(self.inputs(), query, now.saturating_sub(self.started))
    }

    /// Plans a batch of the backlog.
    pub(super) fn work(&mut self, now: Duration) {
        let mut localities = 0;
        while localities < BATCH
            && let Some((service, since)) = self.backlog.pop()
        {
            localities += self.answer_again(service, since, now);
        }
        self.plans.publish_wanted();
    }

    /// Replans a service that was queued at `since`, and updates its answers. Returns the number of planned localities.
    fn answer_again(&mut self, service: ServiceId, since: Duration, now: Duration) -> usize {
        let Some(slots) = self.slots.remove(&service) else { return 0 };
        let localities = self.replan(&service, slots.keys(), since, now);
        self.update_answers(&slots, now);
        self.slots.insert(service, slots);
        localities
    }

    fn update_answers<'a>(&self, slots: impl IntoIterator<Item = (&'a Call, &'a Slot)>, now: Duration) {
        for (query, slot) in slots {
            slot.publish(self.answer(query, now));
        }
    }

    /// The plans that answer `queries` of one service, in groups that share a solve: by port, scope, client cluster
    /// and route.
    fn groups<'a>(&self, queries: impl IntoIterator<Item = &'a Call>, now: Duration) -> Vec<Vec<Key>> {
        let mut groups: BTreeMap<_, BTreeSet<Key>> = BTreeMap::new();
        for query in queries {
            if let Some(port) = self.port_of(query, now) {
                groups
                    .entry((port, query.scope, &query.client.cluster, &query.via, &query.pod_cluster))
                    .or_default()
                    .insert(plan_key(query, port));
            }
        }
        groups.into_values().map(Vec::from_iter).collect()
    }

    /// Plans `queries` of `service` again.
    fn replan<'a>(
        &mut self,
        service: &ServiceId,
        queries: impl IntoIterator<Item = &'a Call>,
        since: Duration,
        now: Duration,
    ) -> usize {
        self.planned.insert(service.clone());
        self.replans += 1;
        let (mut localities, mut replanned) = (1, Vec::new());
        for keys in self.groups(queries, now) {
            for (planned, key) in self.plan(&keys, now, Waiting::LeftOut).into_iter().zip(keys) {
                localities += planned.paced.plan.priorities.iter().map(Vec::len).sum::<usize>();
                let before = self.plans.get(&key);
                if before.is_none_or(|before| !before.paced.resumes_like(&planned.paced)) {
                    self.unsaved_plans.insert(key.clone());
                }
                if !planned.unanswered {
                    self.remembered.remove(&key);
                    let before = before.filter(|before| !before.unanswered).map(|before| before.served.clone());
                    if key.is_served() && before.as_ref() != Some(&planned.served) {
                        let (after, waited) = (planned.served.clone(), now.saturating_sub(since));
                        replanned.push(Replanned { key: key.plan.clone(), before, after, waited });
                    }
                }
                self.plans.insert(key, planned, now);
            }
        }
        self.observers.iter().for_each(|observer| observer.replanned(&replanned));
        localities
    }

    /// The answer to `query`, from the plan in effect.
    fn answer(&self, query: &Call, now: Duration) -> Served {
        let key = match self.resolve(query, now) {
            Meaning::Port(port) => plan_key(query, port),
            Meaning::Absent => return Served::Absent,
            Meaning::NotYet => return Served::NotYet,
        };
        match self.plans.get(&key) {
            Some(planned) if !planned.unanswered => Served::Present(planned.served.clone()),
            _ => Served::NotYet,
        }
    }

    /// The plans of `keys`, which differ only in the client's zone.
    fn plan(&self, keys: &[Key], now: Duration, waiting: Waiting) -> Vec<Planned> {
        let Some(first) = keys.first() else { return Vec::new() };
        let dialed = first.via.as_ref().map(|via| &via.dialed);
        let prepare =
            |waiting| self.planner.prepare_via(first, dialed, now, waiting).for_pod_in(first.pod_cluster.as_ref());
        let complete = prepare(Waiting::Counted);
        if !complete.duplicates.is_empty() && keys.len() > 1 {
            // Which locality keeps a duplicate address depends on the zone.
            return keys.chunks(1).flat_map(|key| self.plan(key, now, waiting)).collect();
        }
        let (topology, missing) = (&self.inputs().topology, &complete.assembled.waiting);
        let (solution, listed) = (complete.solve(topology), OnceCell::new());
        let listed_solution = OnceCell::new();
        let plan = |key: &Key| {
            let wanted = solution.plan(&key.client);
            let standby_set = complete.standby_set(&wanted);
            if waiting == Waiting::Counted || !missing.iter().any(|locality| standby_set.contains(&locality.region)) {
                return self.pace(key, &wanted, &complete, standby_set, false, now);
            }
            // Until all lists in the standby set have arrived, the plan uses only the endpoints received so far.
            let awaits_share =
                wanted.priorities.iter().flatten().any(|it| it.share > 0.0 && missing.contains(&it.locality));
            let listed: &Prepared = listed.get_or_init(|| prepare(Waiting::LeftOut));
            let interim = listed_solution.get_or_init(|| listed.solve(topology)).plan(&key.client);
            let standby_set = standby_set.into_iter().chain(listed.standby_set(&interim)).collect();
            self.pace(key, &interim, listed, standby_set, awaits_share, now)
        };
        keys.iter().map(plan).collect()
    }

    /// Moves the plan of `key` toward `wanted`. `awaits_share`: a locality will get a share once its endpoints arrive.
    fn pace(
        &self,
        key: &Key,
        wanted: &Plan,
        prepared: &Prepared,
        mut standby_set: StandbySet,
        awaits_share: bool,
        now: Duration,
    ) -> Planned {
        let Prepared { assembled, policy, feedback, duplicates, changes_in, .. } = prepared;
        let target = reconcile::digest(wanted, &standby_set);
        // No client has seen a plan that was withheld, so nothing ramps from it.
        let before = self.plans.get(key).filter(|planned| !planned.unanswered);
        let resumed = match before {
            Some(_) => None,
            None => self.remembered.get(key).map(|remembered| remembered.resumed(now)),
        };
        let previous = before.map(|planned| &planned.paced).or(resumed.as_ref());
        let (paced, due_in) = pace_with(previous, wanted, &assembled.view, policy, feedback, now);
        let in_use = paced.plan.priorities.iter().flatten().filter(|entry| entry.share > 0.0);
        standby_set.extend(in_use.map(|entry| entry.locality.region.clone()));
        let waiting: BTreeSet<_> =
            assembled.waiting.iter().filter(|it| standby_set.contains(&it.region)).cloned().collect();
        // A plan that is still ramping may name localities that have no endpoints left.
        let listed = standby_set::trim(&paced.plan, |it| {
            standby_set.contains(&it.region) && assembled.endpoints.contains_key(it)
        });
        let served = serve(key, listed, assembled, policy, before.map(|planned| planned.served.as_ref()));
        // The timeout starts when the first plan needs the lists. If each query restarted it, a client could be sent an
        // xDS cluster and then get no answer when it subscribes to that cluster.
        let since = self.plans.wanted_since(&key.service_port()).unwrap_or(now);
        let withheld_until = if served.endpoints.is_empty() && !waiting.is_empty() {
            Some(since + SETTLE)
        } else if before.is_some() {
            None
        } else {
            let stranded = prepared.terminating || !served.is_usable();
            if assembled.awaits_serving && !waiting.is_empty() && (stranded || awaits_share) {
                Some(since + FIRST_ANSWER)
            } else {
                let awaits_gossip = stranded && key.scope == NameScope::Federation && !all_reported(self.inputs());
                awaits_gossip.then(|| self.started + FIRST_ANSWER)
            }
        };
        let settles_in = withheld_until.map(|until| until.saturating_sub(now)).filter(|left| !left.is_zero());
        let wake = due_in.into_iter().chain(*changes_in).chain(settles_in).min().map(|due_in| now + due_in);
        let allowed =
            assembled.view.localities.keys().chain(&assembled.waiting).filter(|it| policy.allows(&key.client, it));
        let regions = allowed.map(|locality| &locality.region);
        let further_regions = regions.filter(|region| !standby_set.contains(region)).collect::<BTreeSet<_>>().len();
        let everywhere = self.inputs().topology.regions.iter().all(|region| standby_set.contains(&region.name));
        Planned {
            regions: if everywhere { Selection::all() } else { standby_set.into_iter().collect() },
            further_regions,
            target,
            paced,
            wake,
            served: Arc::new(served),
            duplicates: duplicates.clone(),
            waiting,
            other_ports: assembled.other_ports.clone(),
            unanswered: settles_in.is_some(),
        }
    }

    /// Removes queries without subscribers, and plans that no query uses.
    fn forget(&mut self, now: Duration) {
        for (service, slots) in &mut self.slots {
            if slots.extract_if(|_, slot| !slot.is_watched()).count() > 0 {
                self.planned.insert(service.clone());
            }
        }
        self.slots.retain(|_, slots| !slots.is_empty());
        self.rotation.retain(|service| self.slots.contains_key(service));
        self.backends.clear();
        let mut used: HashSet<Key> = HashSet::new();
        for query in self.slots.values().flat_map(HashMap::keys) {
            if let Some(via) = &query.via {
                self.backends.entry(via.dialed.service.clone()).or_default().insert(query.service.clone());
            }
            if let Meaning::Port(port) = self.resolve(query, now) {
                used.insert(plan_key(query, port));
            }
        }
        for (key, planned) in self.plans.take_unused(&used) {
            self.unsaved_plans.insert(key.clone());
            self.remembered.insert(key, Remembered { paced: planned.paced, used: now });
        }
        let expired = self.remembered.extract_if(|_, remembered| now >= remembered.used + REMEMBERED);
        self.unsaved_plans.extend(expired.map(|(key, _)| key));
    }
}

/// The target plan, without ramps, for clients in any cluster under `policy`, and the view that it is computed from.
/// Both use the state known to this control plane.
#[must_use]
pub fn intended(inputs: &Inputs, key: &PlanKey, policy: &Effective) -> (Plan, ServiceView) {
    let view = assemble(inputs, key, Waiting::Counted).view;
    (full_target(&view, &key.client, &inputs.topology, &policy.clone().within(&inputs.topology)), view)
}

fn plan_key(call: &Call, port: u16) -> Key {
    let plan = PlanKey { service: call.service.clone(), port, scope: call.scope, client: call.client.clone() };
    Key { plan, via: call.via.clone(), pod_cluster: call.pod_cluster.clone() }
}

/// Combines `plan` with its endpoints. Unchanged endpoint lists share their allocation with `before`.
fn serve(
    key: &PlanKey,
    mut plan: Plan,
    assembled: &Assembled,
    policy: &Effective,
    before: Option<&ServedService>,
) -> ServedService {
    // The share of an omitted locality is redistributed to the others immediately.
    if let Some(first) = plan.priorities.first_mut() {
        let sum: f64 = first.iter().map(|planned| planned.share).sum();
        if sum > 0.0 && (sum - 1.0).abs() > 1e-9 {
            first.iter_mut().for_each(|planned| planned.share /= sum);
        }
    }
    let named = plan.priorities.iter().flatten().map(|planned| &planned.locality);
    let endpoints = named.filter_map(|locality| {
        let endpoints = assembled.endpoints.get(locality)?;
        let same = before.and_then(|before| before.endpoints.get(locality)).filter(|before| ***before == *endpoints);
        Some((locality.clone(), same.cloned().unwrap_or_else(|| Arc::new(endpoints.clone()))))
    });
    let endpoints = endpoints.collect();
    let policy = match before {
        Some(before) if *before.policy == *policy => before.policy.clone(),
        _ => Arc::new(policy.clone()),
    };
    ServedService { port: key.port, plan, endpoints, policy }
}

/// Converts a duration since the Unix epoch to a timestamp.
pub(super) fn timestamp(since_epoch: Duration) -> Timestamp {
    let seconds = i64::try_from(since_epoch.as_secs()).unwrap_or(i64::MAX);
    Timestamp::new(seconds, since_epoch.subsec_nanos().cast_signed()).unwrap_or(Timestamp::MAX)
}

/// Converts a timestamp to a duration since the Unix epoch. `None` if it is before the epoch.
pub(super) fn since_epoch(moment: Timestamp) -> Option<Duration> {
    Duration::try_from(moment.as_duration()).ok()
}
