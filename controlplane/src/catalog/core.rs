//! The catalog's heart: questions, the plans that answer them, and what must be planned again when something changes.
//! Pure and synchronous: snapshots and time are handed in, answers go out through latest-wins slots.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use portolan_topology::feedback::{Feedback, Limit, Mode, Modes};
use portolan_topology::names::{ClusterName, Locality, ServiceId, ServicePort};
use portolan_topology::plan::{Load, Paced, Plan, PlannedLocality, Reason, Solution, Tier, pace_with, target};
use portolan_topology::policy::{EffectivePolicy, PolicyObject, Warmup};
use portolan_topology::service::Endpoint;
use portolan_topology::topology::Topology;
use portolan_topology::view::ServiceView;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::arrivals::Arrivals;
use super::assemble::{Assembled, Waiting, assemble};
use super::distinct::{Duplicate, has_duplicates, keep_nearest};
use super::findings::{AllFindings, Controls, Findings};
use super::inputs::{Affected, Inputs, demand_changes, local_changes, remote_changes};
use super::plans::{Planned, Plans};
use super::resolve::{FIRST_ANSWER, Meaning, SETTLE, all_heard, port_name, resolve};
use super::served::{NameScope, Query, Served, ServedService};
use super::terminating;
use super::usage::{Usages, usages};

/// For how long the pace of a plan is remembered that nobody asks for.
const REMEMBERED: Duration = Duration::from_secs(3600);

/// After so long without anybody asking a plan goes on as after a restart: longer than the ramps' defaults, so that
/// whatever began meanwhile counts as done.
const UNWATCHED: Duration = Duration::from_secs(600);

/// How often questions that nobody asks any more are looked for, and whether the wall clock was set.
const SWEEP: Duration = Duration::from_secs(10);

/// What a plan is made for: one port of one service, for clients in one locality.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanKey {
    /// The service.
    pub service: ServiceId,
    /// The port's number.
    pub port: u16,
    /// How far the name reaches.
    pub scope: NameScope,
    /// Where the client is.
    pub client: Locality,
}

impl PlanKey {
    /// What the lists of its endpoints are called by.
    pub(super) fn service_port(&self) -> ServicePort {
        ServicePort { service: self.service.clone(), port: self.port }
    }
}

/// What `explain` shows: the plan that clients there have, or would have, and what is not in it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    /// The port's number.
    pub port: u16,
    /// What is served, or would be.
    pub plan: Plan,
    /// Whether some client there is served this.
    pub watched: bool,
    /// Addresses that stand in a nearer locality too.
    pub duplicates: Vec<Duplicate>,
    /// Localities whose endpoints have been asked for and are not here yet.
    pub waiting: BTreeSet<Locality>,
}

/// The endpoints of one port that are here.
#[derive(Debug, Clone, PartialEq)]
pub struct Listed {
    /// The port's number.
    pub port: u16,
    /// By locality, sorted by address.
    pub endpoints: BTreeMap<Locality, Vec<Endpoint>>,
    /// Localities whose endpoints are not here.
    pub waiting: BTreeSet<Locality>,
}

/// A query that clients subscribe to, with its current answer.
#[derive(Debug, Clone)]
pub(crate) struct Subscription {
    pub(crate) query: Query,
    pub(crate) served: Arc<ServedService>,
    pub(crate) modes: Modes,
}

/// The figures behind a plan.
#[derive(Debug, Clone)]
pub(crate) struct Basis {
    pub(crate) modes: Modes,
    /// The first attempts per second of the clients in the plan's locality.
    pub(crate) demand: Option<f64>,
    /// The load of all sources on each destination.
    pub(crate) loads: Vec<Load>,
    /// The limits on the plan's paths, by destination.
    pub(crate) limits: BTreeMap<Locality, Limit>,
    /// Whether terminating endpoints are served as ready.
    pub(crate) terminating: bool,
}

/// The planner's inputs. Without duplicate addresses, they are the same for all clients of one cluster.
struct Prepared {
    assembled: Assembled,
    policy: EffectivePolicy,
    modes: Modes,
    feedback: Feedback,
    /// The demand for the cluster-local name, by source, unless it is in the view.
    local_demand: BTreeMap<Locality, f64>,
    duplicates: Vec<Duplicate>,
    /// When a warm-up next changes them.
    changes_in: Option<Duration>,
    /// Whether terminating endpoints are served as ready.
    terminating: bool,
}

impl Prepared {
    fn solve<'a>(&'a self, topology: &'a Topology) -> Solution<'a> {
        Solution::new(&self.assembled.view, topology, &self.policy, &self.feedback)
            .with_cluster_local(&self.local_demand)
    }
}

/// A plan as remembered: its pace, and when somebody last asked.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Remembered {
    pub(super) paced: Paced,
    pub(super) used: Duration,
}

impl Remembered {
    /// What a plan that somebody asks for again goes on from.
    fn resumed(&self, now: Duration) -> Paced {
        let paced = self.paced.clone();
        if now.saturating_sub(self.used) < UNWATCHED { paced } else { paced.after_restart(now) }
    }
}

/// The catalog, without its clock and its inputs' streams.
pub(super) struct Core {
    inputs: Inputs,
    started: Duration,
    settled: bool,
    /// What the wall clock read last, and when that was.
    wall: (Duration, Duration),
    /// When the next Drain begins or ends by itself, by the wall clock.
    policy_change: Option<Duration>,
    /// When questions that nobody asks any more are looked for next.
    sweep: Duration,
    /// The questions, each with the slot of its answer.
    slots: BTreeMap<ServiceId, HashMap<Query, watch::Sender<Served>>>,
    pub(super) plans: Plans,
    remembered: HashMap<PlanKey, Remembered>,
    arrivals: Arrivals,
    /// What has changed and is not planned again yet.
    affected: Affected,
    findings: AllFindings,
    controls: Controls,
    /// See [`Core::take_planned`].
    planned: BTreeSet<ServiceId>,
}

impl Core {
    /// A catalog over `inputs` that goes on from what was `remembered` before a restart. All times are since the Unix epoch, by one clock.
    pub(super) fn new(inputs: Inputs, remembered: HashMap<PlanKey, Remembered>, now: Duration) -> Self {
        let mut core = Self {
            plans: Plans::new(inputs.cluster.clone()),
            inputs,
            started: now,
            settled: false,
            wall: (now, now),
            policy_change: None,
            sweep: now + SWEEP,
            slots: BTreeMap::new(),
            remembered: remembered
                .into_iter()
                .map(|(key, Remembered { paced, used })| (key, Remembered { paced: paced.after_restart(now), used }))
                .collect(),
            arrivals: Arrivals::default(),
            affected: Affected::nothing(),
            findings: AllFindings::default(),
            controls: Controls::default(),
            planned: BTreeSet::new(),
        };
        core.policy_change = core.next_policy_change(now);
        core
    }

    /// What the plans are made from.
    pub(super) fn inputs(&self) -> &Inputs {
        &self.inputs
    }

    /// Takes over new snapshots, and answers anew whatever they concern.
    pub(super) fn update(&mut self, inputs: Inputs, now: Duration) {
        let old = std::mem::replace(&mut self.inputs, inputs);
        let new = &self.inputs;
        let same_policy = match (&old.policy, &new.policy) {
            (Some(old), Some(new)) => Arc::ptr_eq(old, new),
            (None, None) => true,
            _ => false,
        };
        if !same_policy {
            self.policy_change = self.next_policy_change(now);
        }
        let new = &self.inputs;
        if !same_policy || old.topology != new.topology || old.gateways != new.gateways {
            self.affected.add(Affected::All);
        }
        if !Arc::ptr_eq(&old.local, &new.local) {
            self.arrivals.local(&new.cluster, &old.local, &new.local, now);
            self.affected.add(local_changes(&old.local, &new.local));
        }
        if !Arc::ptr_eq(&old.demand, &new.demand) {
            self.affected.add(demand_changes(&old.demand, &new.demand));
        }
        if !Arc::ptr_eq(&old.remote, &new.remote) {
            self.arrivals.remote(&old.remote, &new.remote, now);
            self.affected.add(remote_changes(&old.remote, &new.remote));
        }
        self.answer_affected(now);
    }

    pub(super) fn set_findings(&mut self, findings: Vec<(ClusterName, ServiceId, Findings)>, now: Duration) {
        let changed = findings.into_iter().filter_map(|(cluster, service, findings)| {
            self.findings.set(cluster, &service, findings).then_some(service)
        });
        self.affected.add(Affected::Services(changed.collect()));
        self.answer_affected(now);
    }

    pub(super) fn set_controls(&mut self, controls: Controls, now: Duration) {
        if !std::mem::replace(&mut self.controls, controls).is_same(&self.controls) {
            self.affected.add(Affected::All);
            self.answer_affected(now);
        }
    }

    /// The subscriptions of each service that was planned, or lost a subscriber, since the last call.
    pub(super) fn take_planned(&mut self, now: Duration) -> Vec<(ServiceId, Vec<Subscription>)> {
        let services = std::mem::take(&mut self.planned);
        let subscription = |query: &Query| {
            let planned = self.plans.get(&plan_key(query, self.port_of(query, now)?))?;
            Some(Subscription { query: query.clone(), served: planned.served.clone(), modes: planned.modes })
        };
        let of =
            |service| self.slots.get(service).into_iter().flat_map(HashMap::keys).filter_map(subscription).collect();
        services.iter().map(|service| (service.clone(), of(service))).collect()
    }

    pub(super) fn port_of(&self, query: &Query, now: Duration) -> Option<u16> {
        let Meaning::Port(port) = self.resolve(query, now) else { return None };
        Some(port)
    }

    /// The requests per second that other clusters are planned to send to each locality of `key`'s port. Calls that enter
    /// through this cluster's gateways are left out, because the gateways report them here.
    pub(super) fn remote_loads(&self, key: &PlanKey, now: Duration) -> BTreeMap<Locality, f64> {
        let Inputs { cluster, topology, .. } = &self.inputs;
        let first = (key.service.clone(), None);
        let mut demands = self.inputs.others().filter_map(|other| other.demand.range(&first..).next());
        let local_demand = self.findings.local_demand(&self.inputs, &key.service);
        if !demands.any(|((service, _), _)| *service == key.service)
            && local_demand.keys().all(|it| it.cluster == *cluster)
        {
            return BTreeMap::new();
        }
        let key = PlanKey { scope: NameScope::Federation, ..key.clone() };
        let network = |name: &ClusterName| topology.cluster(name).map(|cluster| &cluster.network);
        let loads = self.prepare(&key, now, Waiting::Counted).solve(topology).loads();
        let remote = |load: &Load| {
            let counts = |source: &ClusterName| {
                let forwarded = network(source) != network(cluster);
                source != cluster && !(forwarded && load.locality.cluster == *cluster)
            };
            let inflows = load.sources.iter().filter(|inflow| counts(&inflow.source.cluster));
            (load.locality.clone(), inflows.map(|inflow| inflow.requests_per_second).sum())
        };
        loads.iter().map(remote).collect()
    }

    pub(super) fn basis(&self, key: &PlanKey, now: Duration) -> Basis {
        let mut prepared = self.prepare(key, now, Waiting::Counted);
        let mut loads = prepared.solve(&self.inputs.topology).loads();
        if prepared.modes.capacity == Mode::Observe {
            // The plan ignores the estimates, but they are shown.
            prepared.feedback.estimates = self.findings.estimates(&self.inputs, &key.service, Some(key.port));
            let estimated = prepared.solve(&self.inputs.topology).loads();
            for (load, estimated) in loads.iter_mut().zip(estimated) {
                (load.capacity, load.capacity_source) = (estimated.capacity, estimated.capacity_source);
                load.utilization = load.capacity.filter(|it| *it > 0.0).map(|it| load.requests_per_second / it);
            }
        }
        let Prepared { assembled, modes, feedback, terminating, .. } = prepared;
        let limits = feedback.limits.get(&key.client).cloned().unwrap_or_default();
        Basis { modes, demand: assembled.view.demand.get(&key.client).copied(), loads, limits, terminating }
    }

    pub(super) fn usages(&self, now: Duration) -> Usages {
        usages(&self.inputs, &self.findings, timestamp(self.wall_at(now)))
    }

    /// The wall clock reads `wall` now. It may be set while we run: it says which drains are in force, and nothing else.
    pub(super) fn read_wall(&mut self, wall: Duration, now: Duration) {
        self.wall = (wall, now);
    }

    /// Does what the time asks for.
    pub(super) fn tick(&mut self, now: Duration) {
        self.affected.add(Affected::Services(self.plans.take_due(now)));
        if !self.settled && now >= self.started + SETTLE {
            self.settled = true;
            self.affected.add(Affected::All);
        }
        if now >= self.sweep || self.policy_change.is_some_and(|at| at <= self.wall_at(now)) {
            let next = self.next_policy_change(now);
            // Another one than before: its time has come, or the clock was set back.
            if std::mem::replace(&mut self.policy_change, next) != next {
                self.affected.add(Affected::All);
            }
        }
        self.answer_affected(now);
        if now >= self.sweep {
            self.sweep = now + SWEEP;
            self.forget(now);
        }
    }

    /// When [`Core::tick`] must be called next, at the latest.
    pub(super) fn next_tick(&self) -> Duration {
        let settle = (!self.settled).then_some(self.started + SETTLE);
        let (wall, read) = self.wall;
        let policy_change = self.policy_change.map(|at| read + at.saturating_sub(wall));
        let times = self.plans.next_wake().into_iter().chain(settle).chain(policy_change);
        times.fold(self.sweep, Duration::min)
    }

    /// Adds a question, or finds it; its slot has an answer at once.
    pub(super) fn watch(&mut self, query: Query, now: Duration) -> watch::Receiver<Served> {
        let slot = self.slots.get(&query.service).and_then(|slots| slots.get(&query));
        // One that nobody held for a moment begins again, with its pace as it was.
        if let Some(slot) = slot.filter(|slot| slot.receiver_count() > 0) {
            return slot.subscribe();
        }
        // The plan is made anew for this question alone. What is due in it must reach the others, too.
        self.tick(now);
        self.replan([&query], now);
        let served = self.answer(&query, now);
        self.plans.publish_wanted();
        let (slot, receiver) = watch::channel(served);
        self.slots.entry(query.service.clone()).or_default().insert(query, slot);
        receiver
    }

    /// The lists that plans need: the watched ports, as far as their numbers are known.
    pub(super) fn wanted(&self) -> watch::Receiver<BTreeSet<ServicePort>> {
        self.plans.wanted()
    }

    /// The pace of every plan, to go on from after a restart.
    pub(super) fn to_remember(&self, now: Duration) -> BTreeMap<PlanKey, Remembered> {
        let live = self.plans.iter().map(|(key, plan)| (key, Remembered { paced: plan.paced.clone(), used: now }));
        let old = self.remembered.iter().map(|(key, remembered)| (key, remembered.clone()));
        old.chain(live).map(|(key, remembered)| (key.clone(), remembered)).collect()
    }

    /// What a client is served under `query`, or would be; `None` if the name means nothing.
    pub(super) fn explain(&self, query: &Query, now: Duration) -> Option<Explanation> {
        let Meaning::Port(port) = self.resolve(query, now) else { return None };
        let key = plan_key(query, port);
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
        Some(Explanation { port, plan: planned.paced.plan, watched: false, duplicates: planned.duplicates, waiting })
    }

    /// The addresses that stand in two localities of some plan.
    pub(super) fn duplicates(&self) -> BTreeMap<ServiceId, BTreeSet<Duplicate>> {
        let mut duplicates: BTreeMap<ServiceId, BTreeSet<Duplicate>> = BTreeMap::new();
        for (key, planned) in self.plans.iter().filter(|(_, planned)| !planned.duplicates.is_empty()) {
            duplicates.entry(key.service.clone()).or_default().extend(planned.duplicates.iter().cloned());
        }
        duplicates
    }

    /// What `query` is answered from, without a plan.
    pub(super) fn endpoints(&self, query: &Query, now: Duration) -> Option<Listed> {
        let Meaning::Port(port) = self.resolve(query, now) else { return None };
        let Assembled { endpoints, waiting, .. } = assemble(&self.inputs, &plan_key(query, port), Waiting::LeftOut);
        Some(Listed { port, endpoints, waiting })
    }

    /// The services that somebody asks for.
    pub(super) fn watched(&self) -> BTreeSet<ServiceId> {
        self.slots.keys().cloned().collect()
    }

    fn resolve(&self, query: &Query, now: Duration) -> Meaning {
        resolve(&self.inputs, query, now.saturating_sub(self.started))
    }

    fn answer_affected(&mut self, now: Duration) {
        let affected = std::mem::replace(&mut self.affected, Affected::nothing());
        let services: Vec<ServiceId> = match affected {
            Affected::All => self.slots.keys().cloned().collect(),
            Affected::Services(services) => {
                services.into_iter().filter(|service| self.slots.contains_key(service)).collect()
            }
        };
        for service in services {
            let Some(slots) = self.slots.remove(&service) else { continue };
            self.replan(slots.keys(), now);
            for (query, slot) in &slots {
                let served = self.answer(query, now);
                slot.send_if_modified(|current| {
                    let differs = *current != served;
                    *current = served;
                    differs
                });
            }
            self.slots.insert(service, slots);
        }
        self.plans.publish_wanted();
    }

    /// Plans `queries` again, with one solve for each port, scope and client cluster.
    fn replan<'a>(&mut self, queries: impl IntoIterator<Item = &'a Query>, now: Duration) {
        let mut groups: BTreeMap<_, BTreeSet<PlanKey>> = BTreeMap::new();
        for query in queries {
            self.planned.insert(query.service.clone());
            if let Some(port) = self.port_of(query, now) {
                let group = (&query.service, port, query.scope, &query.client.cluster);
                groups.entry(group).or_default().insert(plan_key(query, port));
            }
        }
        for keys in groups.into_values().map(Vec::from_iter) {
            for (planned, key) in self.plan(&keys, now, Waiting::LeftOut).into_iter().zip(keys) {
                if !planned.unanswered {
                    self.remembered.remove(&key);
                }
                self.plans.insert(key, planned, now);
            }
        }
    }

    /// The answer to `query`, from the plan in effect.
    fn answer(&self, query: &Query, now: Duration) -> Served {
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
    fn plan(&self, keys: &[PlanKey], now: Duration, waiting: Waiting) -> Vec<Planned> {
        let Some(first) = keys.first() else { return Vec::new() };
        let prepared = self.prepare(first, now, waiting);
        if !prepared.duplicates.is_empty() && keys.len() > 1 {
            // Which locality keeps a duplicate address depends on the zone.
            return keys.chunks(1).flat_map(|key| self.plan(key, now, waiting)).collect();
        }
        let solution = prepared.solve(&self.inputs.topology);
        keys.iter().map(|key| self.pace(key, &solution.plan(&key.client), &prepared, now)).collect()
    }

    fn prepare(&self, key: &PlanKey, now: Duration, waiting: Waiting) -> Prepared {
        let Inputs { cluster, topology, policy, .. } = &self.inputs;
        let port = port_name(&self.inputs, key);
        let policy = policy.as_ref().map(|policy| policy.effective(&key.service, port, timestamp(self.wall_at(now))));
        let mut policy = policy.unwrap_or_default();
        // What the cluster's own Service says stands where no policy says anything.
        let annotated = || self.inputs.local.services.get(&key.service)?.warmup;
        let window = |window| Warmup { window, ..Warmup::default() };
        policy.warmup = policy.warmup.or_else(|| annotated().map(window));
        if key.client.cluster == *cluster {
            policy.drains.extend(self.controls.overrides.drains(&key.service));
        }
        let mut assembled = assemble(&self.inputs, key, waiting);
        let sharded = assembled.endpoints.values().flatten().any(|endpoint| endpoint.shard.is_some());
        let modes = self.controls.modes(&key.service, port, sharded);
        policy.apply_modes(modes);
        let feedback = self.findings.feedback(&self.inputs, key, modes);
        let mut local_demand = self.findings.local_demand(&self.inputs, &key.service);
        if key.scope == NameScope::Cluster {
            // This view has one cluster, and all of that cluster's calls compete for it.
            let demand = &mut assembled.view.demand;
            for (source, rate) in std::mem::take(&mut local_demand) {
                *demand.entry(source).or_default() += rate;
            }
            demand.retain(|source, _| source.cluster == key.client.cluster);
        }
        let mut duplicates = Vec::new();
        if has_duplicates(&assembled.endpoints) {
            let wanted = target(&assembled.view, &key.client, topology, &policy);
            duplicates = keep_nearest(&mut assembled, &wanted);
        }
        let aged = policy.warmup.and_then(|warmup| self.arrivals.age(&assembled, &key.service_port(), &warmup, now));
        let changes_in = aged.map(|aged| {
            assembled = aged.assembled;
            aged.changes_in
        });
        let terminating = terminating::fall_back(&mut assembled, &key.client, topology, &policy);
        Prepared { assembled, policy, modes, feedback, local_demand, duplicates, changes_in, terminating }
    }

    /// Moves the plan of `key` toward `wanted`.
    fn pace(&self, key: &PlanKey, wanted: &Plan, prepared: &Prepared, now: Duration) -> Planned {
        let Prepared { assembled, policy, modes, feedback, duplicates, changes_in, .. } = prepared;
        // No client has seen a plan that was withheld, so nothing ramps from it.
        let before = self.plans.get(key).filter(|planned| !planned.unanswered);
        let resumed = match before {
            Some(_) => None,
            None => self.remembered.get(key).map(|remembered| remembered.resumed(now)),
        };
        let previous = before.map(|planned| &planned.paced).or(resumed.as_ref());
        let (paced, due_in) = pace_with(previous, wanted, &assembled.view, policy, feedback, now);
        let served = serve(key, &paced.plan, assembled, policy, before.map(|planned| planned.served.as_ref()));
        // The wait begins with the first who needs the lists. If it began anew with each question, a client could be
        // told of a cluster and then get no answer about it.
        let since = self.plans.wanted_since(&key.service_port()).unwrap_or(now);
        let withheld_until = if served.endpoints.is_empty() && !assembled.waiting.is_empty() {
            Some(since + SETTLE)
        } else if before.is_some() {
            None
        } else {
            let stranded = prepared.terminating || !served.is_usable();
            if assembled.awaits_serving && (stranded || self.awaits_share(key, wanted, &assembled.waiting, now)) {
                Some(since + FIRST_ANSWER)
            } else {
                let unheard = stranded && key.scope == NameScope::Federation && !all_heard(&self.inputs);
                unheard.then(|| self.started + FIRST_ANSWER)
            }
        };
        let settles_in = withheld_until.map(|until| until.saturating_sub(now)).filter(|left| !left.is_zero());
        let wake = due_in.into_iter().chain(*changes_in).chain(settles_in).min().map(|due_in| now + due_in);
        Planned {
            paced,
            wake,
            served: Arc::new(served),
            modes: *modes,
            duplicates: duplicates.clone(),
            waiting: assembled.waiting.clone(),
            other_ports: assembled.other_ports.clone(),
            unanswered: settles_in.is_some(),
        }
    }

    /// Whether one of the `waiting` localities will get a share once its endpoints arrive. `wanted` is the plan without them.
    fn awaits_share(&self, key: &PlanKey, wanted: &Plan, waiting: &BTreeSet<Locality>, now: Duration) -> bool {
        let is_settled = |it: &PlannedLocality| it.because == Reason::Nearest && it.tier == Tier::Zone;
        if wanted.priorities.first().is_some_and(|first| first.iter().all(is_settled)) {
            return false;
        }
        let complete = self.prepare(key, now, Waiting::Counted).solve(&self.inputs.topology).plan(&key.client);
        complete.priorities.iter().flatten().any(|it| it.share > 0.0 && waiting.contains(&it.locality))
    }

    /// Lets go of questions that nobody asks any more, and of plans that answer none.
    fn forget(&mut self, now: Duration) {
        for (service, slots) in &mut self.slots {
            if slots.extract_if(|_, slot| slot.receiver_count() == 0).count() > 0 {
                self.planned.insert(service.clone());
            }
        }
        self.slots.retain(|_, slots| !slots.is_empty());
        let mut used: HashSet<PlanKey> = HashSet::new();
        for query in self.slots.values().flat_map(HashMap::keys) {
            if let Meaning::Port(port) = self.resolve(query, now) {
                used.insert(plan_key(query, port));
            }
        }
        for (key, planned) in self.plans.take_unused(&used) {
            self.remembered.insert(key, Remembered { paced: planned.paced, used: now });
        }
        self.remembered.retain(|_, remembered| now < remembered.used + REMEMBERED);
    }

    /// What the wall clock shows at `now`.
    fn wall_at(&self, now: Duration) -> Duration {
        let (wall, read) = self.wall;
        wall + now.saturating_sub(read)
    }

    /// When the next Drain begins or ends by itself, by the wall clock.
    fn next_policy_change(&self, now: Duration) -> Option<Duration> {
        let after = self.wall_at(now);
        let objects = self.inputs.policy.iter().flat_map(|policy| policy.objects.values());
        let times = objects.filter_map(|stored| match &stored.object {
            PolicyObject::Drain(drain) => Some([drain.spec.start_time, drain.spec.end_time]),
            PolicyObject::TrafficPolicy(_) => None,
        });
        let times = times.flatten().flatten().filter_map(since_epoch);
        times.filter(|at| *at > after).min()
    }
}

/// The plan that clients in any cluster are on their way to under `policy`, as far as is known here, and the view that
/// it is made from: no ramp is in it.
#[must_use]
pub fn intended(inputs: &Inputs, key: &PlanKey, policy: &EffectivePolicy) -> (Plan, ServiceView) {
    let view = assemble(inputs, key, Waiting::Counted).view;
    (target(&view, &key.client, &inputs.topology, policy), view)
}

fn plan_key(query: &Query, port: u16) -> PlanKey {
    PlanKey { service: query.service.clone(), port, scope: query.scope, client: query.client.clone() }
}

/// What is served of `plan`: the localities whose endpoints are here, with those endpoints. Endpoints that did not
/// change are the same allocation as `before`.
fn serve(
    key: &PlanKey,
    plan: &Plan,
    assembled: &Assembled,
    policy: &EffectivePolicy,
    before: Option<&ServedService>,
) -> ServedService {
    let mut plan = plan.clone();
    // A plan on its way may still name what is gone. Its share is everybody else's at once.
    for priority in &mut plan.priorities {
        priority.retain(|planned| assembled.endpoints.contains_key(&planned.locality));
    }
    plan.priorities.retain(|priority| !priority.is_empty());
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

/// A time since the Unix epoch as the moment that it is.
pub(super) fn timestamp(since_epoch: Duration) -> Timestamp {
    let seconds = i64::try_from(since_epoch.as_secs()).unwrap_or(i64::MAX);
    Timestamp::new(seconds, since_epoch.subsec_nanos().cast_signed()).unwrap_or(Timestamp::MAX)
}

/// A moment as the time since the Unix epoch; `None` before it.
pub(super) fn since_epoch(moment: Timestamp) -> Option<Duration> {
    Duration::try_from(moment.as_duration()).ok()
}
