//! The stage's loop. Each step reads the catalog, the other replicas and the load reports, steps the estimators that are due,
//! and passes on what has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use portolan_core::catalog::call::Call;
use portolan_core::catalog::call::names::CalledName;
use portolan_core::catalog::findings::{Controls, Findings};
use portolan_core::catalog::model::Hold;
use portolan_core::catalog::served::{NameScope, PortRef, Query};
use portolan_core::catalog::{Demand, Subscription};
use portolan_core::overrides::Mechanism;
use portolan_core::tasks::changed;
use portolan_federation::exchange::Entries;
use portolan_federation::fleet::POLICY_FEEDBACK_FIELDS;
use portolan_topology::changes::{changes, put};
use portolan_topology::estimate::{PathState, PathStatus, STEP, Zones};
use portolan_topology::names::{Locality, ServiceId, ZoneName};
use portolan_xds::lrs::demand::{Meter, RECALL, Rates};
use portolan_xds::lrs::feed::{Batch, Feed};
use portolan_xds::lrs::store::INTERVAL;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::errors::Errors;
use super::gossip::Gossip;
use super::held::{Failing, Held, Stranded, at_least};
use super::paths::PathShown;
use super::port::{Port, PortKey, Ports, Probed, State};
use super::probes::{Finished, Probes};
use super::recordings::Recordings;
use super::records::Records;
use super::replicas::{Changes, Clients, Replicas, called_names, payload};
use super::{Feedback, Inputs, Outflows, Refused};

/// The stage's clock starts here, so that times before the start can be expressed.
const ORIGIN: Duration = Duration::from_secs(366 * 24 * 3600);
/// How often the baselines of ports with traffic are saved and shared, and unused ports are dropped.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(30);
/// The maximum number of baselines saved per checkpoint. With more ports, checkpoints rotate through them.
const CHECKPOINT_PORTS: usize = 50;
/// The most ports that are remembered as reported before they are served. Clients choose the names.
const MAX_UNSERVED: usize = 10_000;
/// How often the figures of unhealthy paths are updated for `status`.
const SHOW_EVERY: Duration = Duration::from_secs(1);

/// How often the calls that leave their region are measured.
const OUTFLOWS_EVERY: Duration = Duration::from_secs(2);
/// The only release that plans without load reports.
const WITHOUT_FEEDBACK: &str = "0.1.0";

type LocalDemand = BTreeMap<ServiceId, Vec<(Option<ZoneName>, f64)>>;

pub(super) struct Stage {
    inputs: Inputs,
    started: Instant,
    feed: Arc<Feed>,
    meter: Meter,
    names: Meter<CalledName>,
    held_demand: Held,
    next_hold: Duration,
    stranded: watch::Sender<Stranded>,
    failing: watch::Sender<Failing>,
    /// The demand of this replica's clients for cluster-local names.
    local_demand: LocalDemand,
    ports: Ports,
    /// When each port that is not served was last reported. If its calls stop before it is, no later report names it.
    unserved: BTreeMap<PortKey, Duration>,
    /// The state of each port, as JSON.
    states: Entries,
    /// The queries that the catalog plans, by service, each with whether a client of this replica subscribes to it.
    queries: BTreeMap<ServiceId, Box<[(Call, bool)]>>,
    /// The other replicas' subscriptions. Every replica plans for all clients, so that its plans have the same history.
    held: BTreeMap<ServiceId, Vec<Hold>>,
    /// The evidence of all services about each zone, while this replica runs the estimators.
    zones: Zones,
    recordings: Arc<Mutex<Recordings>>,
    errors: Arc<Mutex<Errors>>,
    probes: Probes,
    replicas: Replicas,
    gossip: Gossip,
    records: Records,
    dirty: Dirty,
    next_checkpoint: Duration,
    /// The last port whose baseline was saved.
    checkpointed: Option<PortKey>,
    next_show: Duration,
    demand: watch::Sender<Arc<Demand>>,
    paths: watch::Sender<Arc<Vec<PathShown>>>,
    next_outflows: Duration,
    outflows: watch::Sender<Outflows>,
    refused: watch::Sender<Vec<Refused>>,
}

/// What has changed in this step.
#[derive(Default)]
struct Dirty {
    ports: BTreeSet<PortKey>,
    /// The services whose subscriptions, cluster-local demand or called names have changed, here or at another replica.
    services: BTreeSet<ServiceId>,
    /// Whether this replica's role has changed which of its ports it shares.
    shared: bool,
}

impl Stage {
    pub(super) fn new(inputs: Inputs, feed: Arc<Feed>, replicated: bool) -> (Self, Feedback) {
        let (exchange, records) = (inputs.federation.exchange().clone(), Records::new(inputs.disk.clone()));
        // With several replicas, the saved demand is not restored: its clients have moved to replicas that count it.
        let (demand, names) = if replicated { Default::default() } else { records.load_demand() };
        let mut stage = Self {
            started: Instant::now(),
            feed: feed.clone(),
            meter: Meter::new(demand, ORIGIN),
            names: Meter::new(names, ORIGIN),
            held_demand: Held::new(exchange.clone()),
            next_hold: ORIGIN,
            stranded: watch::Sender::default(),
            failing: watch::Sender::default(),
            local_demand: LocalDemand::new(),
            ports: BTreeMap::new(),
            unserved: BTreeMap::new(),
            states: Entries::new(),
            queries: BTreeMap::new(),
            held: BTreeMap::new(),
            zones: Zones::default(),
            recordings: Arc::default(),
            errors: Arc::default(),
            probes: Probes::new(inputs.net.clone(), inputs.cluster.clone(), inputs.topology.clone(), ORIGIN),
            replicas: Replicas::new(exchange.clone(), replicated),
            gossip: Gossip::new(exchange),
            records,
            dirty: Dirty::default(),
            next_checkpoint: ORIGIN + CHECKPOINT_EVERY,
            checkpointed: None,
            next_show: ORIGIN,
            demand: watch::Sender::default(),
            paths: watch::Sender::default(),
            next_outflows: ORIGIN,
            outflows: watch::Sender::default(),
            refused: watch::Sender::default(),
            inputs,
        };
        for (key, state) in stage.records.load_ports() {
            stage.change(key, ORIGIN).adopt(Some(state), ORIGIN);
        }
        stage.dirty.services.extend(stage.names.demand().map(|(key, _)| key.0.clone()));
        stage.update_controls();
        stage.publish_demand();
        stage.publish(ORIGIN);
        (stage.records.ports_changed, stage.records.demand) = (BTreeSet::new(), None);
        let feedback = Feedback {
            feed,
            demand: stage.demand.subscribe(),
            paths: stage.paths.subscribe(),
            outflows: stage.outflows.subscribe(),
            refused: stage.refused.subscribe(),
            stranded: stage.stranded.clone(),
            failing: stage.failing.subscribe(),
            errors: stage.errors.clone(),
            recordings: stage.recordings.clone(),
        };
        (stage, feedback)
    }

    pub(super) async fn run(mut self, shutdown: CancellationToken) {
        let mut steps = tokio::time::interval(STEP);
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut fleet = self.inputs.federation.fleet();
        let mut overrides = self.inputs.overrides.active();
        self.update_controls();
        loop {
            tokio::select! {
                () = shutdown.cancelled() => break,
                _ = steps.tick() => {
                    let began = self.now();
                    self.step(began);
                    // Steps without a pause would never yield the thread, and would count as a stall.
                    if self.now() >= began + STEP {
                        steps.reset();
                    }
                }
                finished = self.probes.next() => self.probed(finished, self.now()),
                () = changed(&mut fleet) => self.update_controls(),
                () = changed(&mut overrides) => self.update_controls(),
            }
        }
        self.follow_resets(self.now());
        self.checkpoint(usize::MAX, self.now());
        self.publish(self.now());
        self.records.close(&self.states).await;
    }

    fn now(&self) -> Duration {
        ORIGIN + self.started.elapsed()
    }

    fn update_controls(&self) {
        let Inputs { catalog, federation, defaults, overrides, .. } = &self.inputs;
        let fleet = federation.fleet().borrow().clone();
        let mut builds = fleet.clusters.values().filter_map(|cluster| cluster.build.as_ref());
        // A cluster advertises no features while one of its replicas has not reported, and 0.1.1 gives its version as 0.1.0.
        let old_cluster =
            builds.any(|it| it.versions.contains(WITHOUT_FEEDBACK) && !it.features.contains(POLICY_FEEDBACK_FIELDS));
        let overrides = overrides.active().borrow().clone();
        catalog.set_controls(Controls { defaults: *defaults, old_cluster, overrides });
    }

    fn step(&mut self, now: Duration) {
        let rates = self.feed.rates();
        if self.hold_demand(&rates, now) | self.meter.update(rates, now) {
            self.publish_demand();
        }
        self.follow_replicas(now);
        self.follow_resets(now);
        self.follow_catalog(now);
        for (query, outcomes) in self.feed.take_outcomes() {
            // A canary has no estimator.
            let exists = |key: &PortKey| self.ports.contains_key(key) || self.inputs.catalog.port_of(&query).is_some();
            if let Some(key) = self.port_key(&query).filter(exists) {
                self.errors.lock().record(key.name(), outcomes);
            }
        }
        let batches = self.replicas.route(self.feed.take(), now);
        self.report_successes(&batches);
        for (query, batch) in self.replicas.take_unheard().into_iter().chain(batches) {
            let Some(key) = self.port_key(&query) else { continue };
            if let Some(port) = self.ports.get_mut(&key) {
                port.record(&query.client, batch, now);
            } else if !batch.samples.is_empty() && self.unserved.len() < MAX_UNSERVED {
                self.unserved.insert(key, now);
            }
        }
        if self.replicas.evaluates() {
            self.evaluate(now);
        } else {
            self.zones = Zones::default();
        }
        if now >= self.next_checkpoint {
            self.checkpoint(CHECKPOINT_PORTS, now);
        }
        if now >= self.next_outflows {
            self.publish_outflows(now);
            self.publish_refused();
        }
        self.publish(now);
        self.records.save(&self.states, now);
    }

    fn port_key(&self, query: &Query) -> Option<PortKey> {
        let port = match query.port {
            PortRef::Number(port) => port,
            _ => self.inputs.catalog.port_of(query)?,
        };
        Some(PortKey { service: query.service.clone(), port, scope: query.scope })
    }

    /// Keeps the federation from marking a silent cluster as failed while calls to it succeed.
    fn report_successes(&self, batches: &[(Query, Batch)]) {
        let own = batches.iter().filter(|(query, _)| query.client.cluster == self.inputs.cluster);
        let answering = own.flat_map(|(_, batch)| &batch.samples).filter(|(destination, samples)| {
            destination.cluster != self.inputs.cluster
                && samples.iter().any(|sample| sample.succeeded > 0 && sample.interval <= 2 * INTERVAL)
        });
        let clusters: BTreeSet<_> = answering.map(|(destination, _)| destination.cluster.clone()).collect();
        if !clusters.is_empty() {
            self.inputs.federation.calls_succeeded(clusters);
        }
    }

    /// The port of `key`, whose state is about to change.
    fn change(&mut self, key: PortKey, now: Duration) -> &mut Port {
        self.dirty.ports.insert(key.clone());
        self.recordings.lock().interrupt(&key);
        self.ports.entry(key).or_insert_with(|| Port::new(now))
    }

    /// Returns whether the held demand has changed.
    fn hold_demand(&mut self, rates: &Rates, now: Duration) -> bool {
        if now < self.next_hold {
            return false;
        }
        self.next_hold = now + INTERVAL;
        let held_before = self.held_demand.names().clone();
        let has_changed = self.held_demand.step(self.stranded.borrow().clone(), (&self.meter, &self.names), rates, now);
        self.failing.send_replace(self.held_demand.failing());
        self.meter_names(&held_before, now);
        has_changed
    }

    fn meter_names(&mut self, held_before: &Rates<CalledName>, now: Duration) {
        let mut rates = self.feed.rates_by_name();
        for (service, _) in self.failing.borrow().keys() {
            for (key, rate) in self.names.recent(service, RECALL, now).filter(|it| self.held_demand.covers_pod(it.0)) {
                rates.entry(key.clone()).or_insert(rate);
            }
        }
        let (mut changed, held) = (self.names.changes(rates, now), self.held_demand.names());
        changed.extend(changes(held_before, held, PartialEq::eq).map(|change| change.key.0.clone()));
        if !changed.is_empty() {
            let metered = self.names.demand().filter(|(key, _)| key.2.pod_in.is_none());
            let metered = metered.map(|(key, rate)| (key.clone(), rate)).collect();
            self.records.names = Some(at_least(metered, held.iter().map(|(key, rate)| (key, *rate))));
        }
        self.dirty.services.extend(changed);
    }

    fn publish_demand(&mut self) {
        let metered = self.meter.demand().map(|(key, rate)| (key.clone(), rate)).collect();
        let rates = at_least(metered, self.held_demand.rates());
        let (mut demand, mut local) = (Vec::new(), LocalDemand::new());
        for ((service, zone, scope), &rate) in &rates {
            match scope {
                NameScope::Federation => demand.push(((service.clone(), zone.clone()), rate)),
                NameScope::Cluster => local.entry(service.clone()).or_default().push((zone.clone(), rate)),
            }
        }
        let changes = changes(&self.local_demand, &local, PartialEq::eq);
        self.dirty.services.extend(changes.map(|change| change.key.clone()));
        self.local_demand = local;
        let demand = Demand::from_iter(demand);
        if **self.demand.borrow() != demand {
            self.demand.send_replace(Arc::new(demand));
        }
        self.records.demand = Some(rates);
    }

    fn follow_replicas(&mut self, now: Duration) {
        let hands_over = || self.ports.values().any(|port| port.evaluated_here);
        let Changes { clients, resynchronized, adopted, paths, handed_over, new_role } =
            self.replicas.take_changes(hands_over, now);
        self.dirty.shared |= new_role || resynchronized;
        for service in clients {
            let others = self.replicas.clients(&service).into_iter();
            let queries: BTreeSet<Call> = others.flat_map(|clients| clients.queries).collect();
            let held: Vec<_> = queries.iter().map(|query| self.inputs.catalog.hold(query)).collect();
            drop(if held.is_empty() { self.held.remove(&service) } else { self.held.insert(service.clone(), held) });
            self.dirty.services.insert(service);
        }
        let replaced: Vec<_> =
            self.ports.keys().take_while(|_| resynchronized).map(|key| (key.clone(), None)).collect();
        for (key, state) in replaced.into_iter().chain(adopted) {
            self.change(key, now).adopt(state, now);
        }
        if let Some(mut paths) = paths {
            self.ports.iter_mut().for_each(|(key, port)| port.paths = paths.remove(key).unwrap_or_default());
            self.next_show = now;
        }
        for (key, state) in handed_over {
            self.change(key.clone(), now).absorb(&key, state, now);
        }
    }

    /// Discards what suspended mechanisms have learned. A follower resets only the ports that it limited itself.
    fn follow_resets(&mut self, now: Duration) {
        let evaluates = self.replicas.evaluates();
        for reset in self.inputs.overrides.take_resets() {
            let mechanism = reset.mechanism;
            tracing::info!(%mechanism, "discarding what a suspended mechanism has learned");
            if mechanism == Mechanism::PathHealth && self.ports.keys().all(|key| reset.applies_to(&key.service)) {
                self.zones = Zones::default();
            }
            let ports = self.ports.iter_mut().filter(|(key, _)| reset.applies_to(&key.service));
            for (key, port) in ports.filter(|(_, port)| evaluates || port.evaluated_here) {
                port.reset(key, mechanism, now);
                self.recordings.lock().interrupt(key);
                self.dirty.ports.insert(key.clone());
            }
            self.next_show = now;
        }
    }

    fn follow_catalog(&mut self, now: Duration) {
        for (service, subscriptions) in self.inputs.catalog.take_planned() {
            let retries = subscriptions.iter().filter_map(|it| Some(it.served.policy.retry.as_ref()?.attempts));
            self.feed.set_retries(&service, retries.max().unwrap_or(0));
            for subscription in &subscriptions {
                let (port, scope) = (subscription.served.port, subscription.query.scope);
                self.ports.entry(PortKey { service: service.clone(), port, scope }).or_insert_with(|| Port::new(now));
            }
            for (key, port) in self.ports.range_mut(PortKey::all_of(&service)) {
                port.serve(
                    subscriptions.iter().filter(|it| (it.served.port, it.query.scope) == (key.port, key.scope)),
                    now,
                );
                if self.unserved.remove(key).is_some() {
                    port.note_report(now);
                }
            }
            let query = |it: Subscription| (it.call(), it.is_own);
            let queries = Box::from_iter(BTreeSet::from_iter(subscriptions.into_iter().map(query)));
            if self.queries.remove(&service).unwrap_or_default() != queries {
                self.dirty.services.insert(service.clone());
            }
            if !queries.is_empty() {
                self.queries.insert(service, queries);
            }
        }
    }

    /// Evaluates each zone from the pooled evidence of services with traffic. Returns whether a zone's state changed.
    fn pool_evidence(&mut self, now: Duration) -> bool {
        let ports = Vec::from_iter(&self.ports);
        let services = ports.chunk_by(|(a, _), (b, _)| a.service == b.service);
        let busy = services.filter(|ports| ports.iter().any(|(_, port)| port.has_traffic(now)));
        self.zones.step(busy.map(|ports| ports.iter().map(|(_, port)| port.estimator())), now)
    }

    /// Steps the estimators that are due, and starts the probes that they need.
    fn evaluate(&mut self, now: Duration) {
        let topology = self.inputs.topology.borrow().clone();
        let zones_changed = self.pool_evidence(now);
        let mut ports = Vec::from_iter(&mut self.ports);
        for service in ports.chunk_by_mut(|(a, _), (b, _)| a.service == b.service) {
            for index in 0..service.len() {
                if !service[index].1.is_due(zones_changed, now) {
                    continue;
                }
                let (key, mut other_ports) = (service[index].0, BTreeMap::<Locality, f64>::new());
                let siblings = service.iter().filter(|(other, _)| *other != key);
                for (destination, rate) in siblings.flat_map(|(_, port)| port.rates(now)) {
                    *other_ports.entry(destination.clone()).or_default() += rate;
                }
                let port = &mut *service[index].1;
                let catalog = &self.inputs.catalog;
                port.update_remote_loads(key, now, |key| (catalog.remote_loads(key), catalog.estimates(key)));
                let mut recordings = self.recordings.lock();
                let outcome = port.step(key, &topology, &other_ports, &self.zones, recordings.recorder(key, now), now);
                recordings.follow(key, !port.paths.is_empty(), &outcome, now);
                drop(recordings);
                outcome.transitions.into_iter().for_each(|status| log(&shown(key, status)));
                self.probes.request(key, port, outcome.probe);
                self.dirty.ports.extend(outcome.changed.then(|| key.clone()));
            }
        }
        self.probes.schedule(&self.ports, now);
        self.probes.start(&self.ports, now);
    }

    fn probed(&mut self, Finished { key, destination, started, answer }: Finished, now: Duration) {
        tracing::debug!(port = %key.name(), %destination, ?answer, "probed a destination");
        if !self.replicas.evaluates() {
            return;
        }
        match self.ports.get_mut(&key).map(|port| port.probed(&destination, started, answer)) {
            Some(Probed::FirstAnswer) => drop(self.dirty.ports.insert(key)),
            Some(Probed::StoppedAnswering) => self.probes.suspect(&destination, &self.ports, now),
            Some(Probed::NoNews) | None => {}
        }
        self.probes.start(&self.ports, now);
    }

    fn checkpoint(&mut self, most: usize, now: Duration) {
        self.next_checkpoint = now + CHECKPOINT_EVERY;
        self.recordings.lock().expire(now);
        self.unserved.retain(|_, at| now < *at + CHECKPOINT_EVERY);
        let evaluates = self.replicas.evaluates();
        // A follower keeps the publisher's states, because clients may reconnect to it.
        let expired = |port: &Port| port.has_expired(now) && (evaluates || port.state == State::default());
        self.dirty.ports.extend(self.ports.extract_if(.., |_, port| expired(port)).map(|(key, _)| key));
        let busy = self.ports.iter().filter(|(_, port)| evaluates && port.has_traffic(now)).map(|(key, _)| key);
        let (later, earlier): (Vec<_>, Vec<_>) = busy.partition(|key| Some(*key) > self.checkpointed.as_ref());
        let turn: Vec<PortKey> = later.into_iter().chain(earlier).take(most).cloned().collect();
        self.checkpointed = turn.last().cloned();
        self.dirty.ports.extend(turn);
    }

    /// Passes what has changed to the catalog, the other clusters, the other replicas and the admin API.
    fn publish(&mut self, now: Duration) {
        let Dirty { ports, mut services, shared } = std::mem::take(&mut self.dirty);
        let clients = services.iter().map(|service| {
            let own = self.queries.get(service).into_iter().flatten().filter(|(_, is_own)| *is_own);
            let queries = own.map(|(call, _)| call.clone()).collect();
            let local_demand = self.local_demand.get(service).cloned().unwrap_or_default();
            let names = Some(self.held_demand.demand_for(&self.names, service).collect());
            let stranded = self.held_demand.stranded(&self.names, service);
            (service.clone(), Clients { queries, local_demand, names, stranded })
        });
        self.replicas.share_clients(clients);
        let (mut edits, mut changed) = (Vec::new(), shared);
        for key in ports {
            let state = self.ports.get(&key).map(|port| &port.state).filter(|state| **state != State::default());
            let (name, json) = (key.name().to_string(), state.and_then(|it| serde_json::to_vec(it).ok()).map(payload));
            if put(&mut self.states, name.clone(), json.clone()) != json {
                self.records.ports_changed.insert(name);
                changed = true;
            }
            edits.push(self.state_to_share(&key));
            services.insert(key.service);
        }
        if shared {
            edits.extend(self.ports.keys().map(|key| self.state_to_share(key)));
        }
        let own: Vec<_> = services.into_iter().map(|service| (self.findings(&service), service)).collect();
        self.gossip.publish(own.iter().map(|(findings, service)| (service, findings)));
        let mut findings = self.gossip.take_changes();
        findings.extend(own.into_iter().map(|(findings, service)| (self.inputs.cluster.clone(), service, findings)));
        if !findings.is_empty() {
            self.inputs.catalog.set_findings(findings);
        }
        self.replicas.share_states(edits);
        if changed || now >= self.next_show {
            self.next_show = now + SHOW_EVERY;
            let unhealthy =
                self.ports.iter().map(|(key, port)| (key, &port.paths)).filter(|(_, paths)| !paths.is_empty());
            self.replicas.share_paths(unhealthy.clone());
            let paths = unhealthy.flat_map(|(key, paths)| paths.iter().map(|status| shown(key, status.clone())));
            self.paths.send_replace(Arc::new(paths.collect()));
        }
    }

    fn publish_outflows(&mut self, now: Duration) {
        self.next_outflows = now + OUTFLOWS_EVERY;
        let own = self.ports.iter_mut().filter_map(|(key, port)| Some((key.service.clone(), port.outflow(now)?)));
        let outflows = self.replicas.outflows().unwrap_or_else(|| own.collect());
        if *self.outflows.borrow() != outflows || (self.replicas.publishes() && !outflows.is_empty()) {
            self.replicas.share_outflows(&outflows);
            self.outflows.send_replace(outflows);
        }
    }

    /// Only the replica that runs the estimators has probes.
    fn publish_refused(&self) {
        let mut refused = Vec::new();
        for (key, port) in self.ports.iter().filter(|_| self.replicas.evaluates()) {
            let calls = port.is_refused().then(|| self.queries.get(&key.service)).flatten().into_iter().flatten();
            let calls = calls.map(|(call, _)| call).filter(|call| self.port_key(call).as_ref() == Some(key));
            refused.extend(calls.chain(port.refused_calls()).map(|call| Refused {
                name: key.name(),
                cluster: call.client.cluster.clone(),
                dialed: call.via.as_ref().map(|via| via.dialed.clone()),
            }));
        }
        self.refused.send_replace(refused);
    }

    /// This cluster's findings for `service`.
    fn findings(&self, service: &ServiceId) -> Findings {
        let ports = self.ports.range(PortKey::all_of(service)).filter_map(|(_, port)| port.state.findings.clone());
        let clients = self.replicas.clients(service);
        let names = called_names(&clients, self.held_demand.demand_for(&self.names, service));
        let others = clients.iter().flat_map(|it| it.local_demand.iter().cloned());
        let mut local_demand: BTreeMap<Option<ZoneName>, f64> = BTreeMap::new();
        for (zone, rate) in others.chain(self.local_demand.get(service).into_iter().flatten().cloned()) {
            *local_demand.entry(zone).or_default() += rate;
        }
        let local_demand = local_demand.into_iter().map(|(zone, rate)| (zone, (10.0 * rate).round() / 10.0));
        let mut stranded = self.held_demand.stranded(&self.names, service);
        stranded.extend(clients.iter().flat_map(|it| it.stranded.iter().cloned()));
        stranded.retain(|(_, name, _)| names.iter().any(|(other, _)| other.port != name.port));
        Findings { ports: ports.collect(), local_demand: local_demand.collect(), names, stranded }
    }

    /// The name of a port, and its state if this replica shares it. A follower shares only what it has limited itself.
    fn state_to_share(&self, key: &PortKey) -> (String, Option<Bytes>) {
        let name = key.name().to_string();
        let is_shared = self.replicas.publishes() || self.ports.get(key).is_some_and(|port| port.evaluated_here);
        let state = self.states.get(&name).filter(|_| is_shared).cloned();
        (name, state)
    }
}

fn shown(key: &PortKey, status: PathStatus) -> PathShown {
    PathShown { service: key.service.clone(), port: key.port, scope: key.scope, status }
}

fn log(path: &PathShown) {
    match path.status.state {
        PathState::Degraded | PathState::Unreachable => {
            tracing::warn!(service = %path.service, state = path.state(), "{path}")
        }
        _ => tracing::info!(service = %path.service, state = path.state(), "{path}"),
    }
}
