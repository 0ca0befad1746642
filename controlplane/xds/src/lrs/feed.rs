//! The feedback stage's view of the load store: the reports of subscribed clients, as samples for the estimators and as
//! request rates for demand.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::Node;
use parking_lot::RwLock;
use portolan_core::catalog::call::names::CalledName;
use portolan_core::catalog::served::{NameScope, PortRef, Query};
use portolan_core::networks::ADDRESS_KEY;
use portolan_topology::estimate::{ClientKind, Sample, Trust};
use portolan_topology::names::{ClusterName, Locality, ServiceId, ServicePort};
use portolan_topology::topology::Topology;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::demand::{DemandKey, Rates, limit_names};
use super::identity::{Claims, Identity};
use super::retries::FirstAttempts;
use super::store::{Calls, INTERVAL, LoadStore, Report};
use super::tally::{self, Tallies};
use crate::resources::class::ClientClass;
use crate::resources::name::ResourceName;
use crate::resources::target::Target;
use crate::xds_common::GATEWAY;
use crate::xds_common::locality::source_of;
use crate::xds_common::metadata;
use crate::xds_common::subscribers::{ClientId, Subscribers};

/// The most samples that wait for the next step.
const MAX_WAITING: usize = 200_000;
/// The most waiting samples from one identity.
const MAX_WAITING_OF_ONE: usize = MAX_WAITING / 2;
/// How often an identity whose demand is bounded is logged.
const LOG_EVERY: Duration = Duration::from_secs(60);
/// A report that covers a longer interval does not reflect current load, and yields no sample.
const MAX_SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// Rates are summed as whole thousandths, so that removing a client's rate leaves no remainder.
const PER_REQUEST: f64 = 1000.0;

/// What the clients in one locality reported about one service port since the last step.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Batch {
    /// Whether some subscribed client has never reported a call to the port.
    pub silent: bool,
    /// By destination.
    pub samples: Vec<(Locality, Vec<Sample>)>,
}

impl Batch {
    fn push(&mut self, destination: &Locality, sample: Sample) {
        match self.samples.iter_mut().find(|(known, _)| known == destination) {
            Some((_, samples)) => samples.push(sample),
            None => self.samples.push((destination.clone(), vec![sample])),
        }
    }
}

/// The finished calls to one name.
#[derive(Debug, Clone, Copy, Default)]
pub struct Outcomes {
    pub succeeded: u64,
    /// With those that clients dropped at a limit.
    pub failed: u64,
}

/// The reports by destination, without those of single endpoints.
fn localities(calls: &Calls) -> impl Iterator<Item = (&Locality, &Report)> {
    calls.reports.iter().filter(|(key, _)| key.endpoint.is_none()).map(|(key, report)| (&key.upstream, report))
}

/// The ORCA metrics that measure utilization, preferred first, as in gRPC's weighted round robin.
pub(super) const UTILIZATION: [&str; 2] = ["application_utilization", "cpu_utilization"];

/// Clients report 0 for a metric that the server does not set.
fn utilization(report: &Report) -> Option<f64> {
    UTILIZATION.iter().find_map(|wanted| {
        let (_, sum) = report.metrics.iter().find(|(name, sum)| name == wanted && sum.total > 0.0)?;
        Some(sum.total / sum.requests as f64)
    })
}

/// Reads what all load report streams of one replica have stored for the feedback stage.
#[derive(Debug)]
pub struct Feed {
    store: Arc<LoadStore>,
    cluster: ClusterName,
    subscribers: Arc<Subscribers>,
    /// Whether the cluster has other replicas, at which a client may have its xDS stream.
    replicated: bool,
    next_caller: AtomicU64,
    unsubscribed: AtomicU64,
    /// The most retries that policy allows, for the services that have any.
    retries: RwLock<HashMap<ServiceId, u32>>,
}

/// The part of the store that [`Feed`] reads.
#[derive(Debug, Default)]
pub(super) struct Input {
    batches: HashMap<Query, Batch>,
    outcomes: HashMap<Query, Outcomes>,
    tallies: Option<Tallies>,
    waiting: usize,
    waiting_by_identity: HashMap<u64, usize>,
    /// The sum of each open stream's newest rate.
    rates: BTreeMap<Claim, u128>,
    logged: Option<Instant>,
}

/// The demand of one identity.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim {
    key: DemandKey<CalledName>,
    identity: Arc<str>,
    bounded: bool,
}

impl Feed {
    /// Streams are numbered from `first_caller`, which must be far from that of any other replica.
    pub fn new(
        store: Arc<LoadStore>,
        cluster: ClusterName,
        subscribers: Arc<Subscribers>,
        replicated: bool,
        first_caller: u64,
    ) -> Self {
        let (next_caller, unsubscribed) = (AtomicU64::new(first_caller), AtomicU64::default());
        Self { store, cluster, subscribers, replicated, next_caller, unsubscribed, retries: RwLock::default() }
    }

    /// Sets how often the clients of `service` may retry a call.
    pub fn set_retries(&self, service: &ServiceId, retries: u32) {
        let mut all = self.retries.write();
        if retries > 0 {
            all.insert(service.clone(), retries)
        } else {
            all.remove(service)
        };
    }

    /// Removes and returns what has arrived since the last call.
    pub fn take(&self) -> Vec<(Query, Batch)> {
        let input = &mut self.store.state.lock().input;
        input.waiting = 0;
        input.waiting_by_identity.clear();
        input.batches.drain().collect()
    }

    /// Removes and returns the calls that have finished since the last call. A routed call counts for its backend and for
    /// the dialed name, because a new canary has no past to be compared with.
    pub fn take_outcomes(&self) -> HashMap<Query, Outcomes> {
        std::mem::take(&mut self.store.state.lock().input.outcomes)
    }

    /// Removes and returns the calls of this cluster's clients since the last call. Counting goes on only if `is_wanted`.
    pub fn take_tallies(&self, is_wanted: bool) -> Tallies {
        let tallies = &mut self.store.state.lock().input.tallies;
        std::mem::replace(tallies, is_wanted.then(Tallies::new)).unwrap_or_default()
    }

    /// First attempts per second of this cluster's clients, according to the newest report of each.
    pub fn rates(&self) -> Rates {
        self.sums(|name| name.pod_in.is_none().then_some(name.scope)).into_iter().collect()
    }

    /// The same by name, with the calls to Pods' names.
    pub fn rates_by_name(&self) -> Rates<CalledName> {
        limit_names(&self.sums(|name| Some(name.clone())))
    }

    /// Sums the rates by `group`, which must keep the order of names.
    fn sums<N: PartialEq>(&self, group: impl Fn(&CalledName) -> Option<N>) -> Vec<(DemandKey<N>, f64)> {
        let Input { rates, logged, .. } = &mut self.store.state.lock().input;
        let mut claims: HashMap<&ServiceId, Claims<'_>> = HashMap::new();
        if rates.keys().any(|claim| claim.bounded) {
            for (Claim { key: (service, ..), identity, bounded }, rate) in
                rates.iter().filter(|(claim, _)| group(&claim.key.2).is_some())
            {
                claims.entry(service).or_default().add(identity, *bounded, *rate);
            }
        }
        let excessive: HashMap<_, _> =
            claims.into_iter().filter_map(|(service, claims)| Some((service, claims.excessive()?))).collect();
        if !excessive.is_empty() && logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            *logged = Some(Instant::now());
            for (service, (identity, counted)) in &excessive {
                tracing::warn!(
                    %service, identity, counted,
                    "one identity reports more requests than all others together, and only a fraction counts as \
                     demand; if they are real, add it to --xds-trusted-reporters",
                );
            }
        }
        // Claims sort by their key first.
        let mut sums: Vec<(DemandKey<N>, u128)> = Vec::with_capacity(rates.len());
        for (Claim { key: (service, zone, name), identity, .. }, rate) in &*rates {
            let Some(key) = group(name).map(|group| (service.clone(), zone.clone(), group)) else { continue };
            let bound = excessive.get(&key.0).filter(|(name, _)| *name == &**identity);
            let rate = bound.map_or(*rate, |(_, counted)| (*rate as f64 * counted).round() as u128);
            let others = sums.pop_if(|(last, _)| *last == key).map_or(0, |(_, sum)| sum);
            sums.push((key, others + rate));
        }
        sums.into_iter().map(|(key, rate)| (key, rate as f64 / PER_REQUEST)).collect()
    }

    /// How many reports were for a service that their client does not subscribe to.
    pub fn unsubscribed(&self) -> u64 {
        self.unsubscribed.load(Ordering::Relaxed)
    }

    pub(super) fn caller(self: &Arc<Self>, node: &Node, identity: Identity) -> Caller {
        let class = ClientClass::of(node);
        let kind = match class {
            ClientClass::Envoy => ClientKind::Envoy,
            ClientClass::Portolan => ClientKind::Portolan,
            _ => ClientKind::Grpc,
        };
        Caller {
            feed: self.clone(),
            number: self.next_caller.fetch_add(1, Ordering::Relaxed),
            kind,
            never_ejects: !class.ejects_by_default(),
            identity,
            client: ClientId::of(node),
            is_gateway: node
                .metadata
                .iter()
                .flat_map(|it| it.fields.keys())
                .any(|key| key == GATEWAY || key == ADDRESS_KEY),
            is_network_gateway: metadata(node, ADDRESS_KEY).is_some(),
            version: 0,
            subscriptions: BTreeMap::new(),
            pod_services: BTreeSet::new(),
            rates: Vec::new(),
            first_attempts: HashMap::new(),
        }
    }
}

/// The client of one load report stream. Its rates count until its next report, or until the stream ends.
#[derive(Debug)]
pub(super) struct Caller {
    feed: Arc<Feed>,
    number: u64,
    kind: ClientKind,
    never_ejects: bool,
    identity: Identity,
    client: ClientId,
    is_gateway: bool,
    is_network_gateway: bool,
    version: u64,
    subscriptions: BTreeMap<ServiceId, Vec<Subscription>>,
    /// The services of the Pods whose names it subscribes to.
    pod_services: BTreeSet<ServiceId>,
    /// For the names in its last report whose retries it does not report apart.
    first_attempts: HashMap<(ResourceName, CalledName), FirstAttempts>,
    rates: Vec<(Claim, u128)>,
}

#[derive(Debug)]
struct Subscription {
    name: ResourceName,
    called: bool,
}

/// The part of one request that counts for the feedback stage.
pub(super) struct Counted<'a> {
    calls: Vec<&'a Calls>,
    /// Those that no other client reports too.
    own: Vec<&'a Calls>,
    rates: Vec<(Claim, u128)>,
}

impl Caller {
    /// Selects what counts of one request from the client at `source`. An empty one means that it made no calls.
    pub(super) fn count<'a>(
        &mut self,
        source: &Locality,
        topology: &Topology,
        request: &'a [Calls],
        to_pods: &[Calls],
    ) -> Counted<'a> {
        self.follow_subscriptions();
        let calls: Vec<&Calls> = request.iter().filter(|calls| self.counts(calls)).collect();
        let has_gateways = || topology.cluster(&source.cluster).is_some_and(|cluster| !cluster.gateways.is_empty());
        // A gateway forwards the calls of other networks to the local service. Their clients have reported them already.
        let forwards = self.is_gateway && has_gateways();
        let is_demand = |calls: &&Calls| {
            source.cluster == self.feed.cluster && !(forwards && calls.name.scope == NameScope::Cluster)
        };
        let (retries, mut earlier) = (self.feed.retries.read(), std::mem::take(&mut self.first_attempts));
        let rate = |calls: &Calls| {
            let key = (calls.name.service.clone(), source.zone.clone(), calls.called.clone());
            let bounded = self.identity.trust(&calls.name.service) == Trust::Bounded;
            let key = Claim { key, identity: self.identity.name.clone(), bounded };
            // A first report may cover only an instant.
            let seconds = calls.interval.max(INTERVAL / 2).as_secs_f64();
            let first_attempts = localities(calls).map(|(_, report)| report.issued.saturating_sub(report.repeated));
            let mut rate = PER_REQUEST * first_attempts.fold(calls.dropped, u64::saturating_add) as f64 / seconds;
            if let Some(retries) = retries.get(&calls.name.service).filter(|_| self.kind != ClientKind::Portolan) {
                let failed: f64 =
                    localities(calls).map(|(_, report)| PER_REQUEST * report.failed as f64 / seconds).sum();
                let name = (calls.name.clone(), calls.called.clone());
                let mut past = earlier.remove(&name).unwrap_or_default();
                rate = past.estimate(rate, failed, *retries);
                self.first_attempts.insert(name, past);
            }
            (key, rate as u128)
        };
        let own = Vec::from_iter(calls.iter().copied().filter(is_demand));
        let subscribes_elsewhere = self.feed.replicated && self.subscriptions.is_empty();
        let to_pods = to_pods.iter().filter(|it| subscribes_elsewhere || self.pod_services.contains(&it.name.service));
        let rates =
            own.iter().copied().chain(to_pods.filter(is_demand)).map(rate).filter(|(_, rate)| *rate > 0).collect();
        Counted { calls, own, rates }
    }

    pub(super) fn report(&mut self, input: &mut Input, source: &Locality, counted: Counted<'_>) {
        self.replace_rates(input, counted.rates);
        if let Some(tallies) = &mut input.tallies {
            counted.own.iter().for_each(|calls| tally::add(tallies, calls));
        }
        let outdated = self.feed.subscribers.is_behind(self.client);
        for calls in counted.calls.into_iter().filter(|calls| calls.interval <= MAX_SAMPLE_INTERVAL) {
            let own = input.waiting_by_identity.entry(self.identity.hash).or_default();
            if input.waiting >= MAX_WAITING || *own >= MAX_WAITING_OF_ONE {
                continue;
            }
            let query = calls.name.query(source_of(source, calls.forwarded).into_owned());
            let dialed = calls.dialed.clone().map(|ServicePort { service, port }| Query {
                service,
                port: PortRef::Number(port),
                ..query.clone()
            });
            for name in dialed.filter(|dialed| *dialed != query).into_iter().chain([query.clone()]) {
                let sum = input.outcomes.entry(name).or_default();
                sum.failed = sum.failed.saturating_add(calls.dropped);
                for (_, report) in localities(calls) {
                    sum.succeeded = sum.succeeded.saturating_add(report.succeeded);
                    sum.failed = sum.failed.saturating_add(report.failed);
                }
            }
            if calls.reports.is_empty() {
                continue;
            }
            let batch = input.batches.entry(query).or_default();
            for (destination, report) in localities(calls) {
                let mut sample = Sample::default();
                (sample.caller, sample.kind, sample.interval) = (self.number, self.kind, calls.interval);
                (sample.identity, sample.trust) = (self.identity.hash, self.identity.trust(&calls.name.service));
                (sample.issued, sample.succeeded, sample.failed) = (report.issued, report.succeeded, report.failed);
                sample.in_progress = *calls.open_if_warm.get(destination).unwrap_or(&report.in_progress);
                (sample.utilization, sample.never_ejects) = (utilization(report), self.never_ejects);
                sample.outdated = outdated;
                batch.push(destination, sample);
                *own += 1;
                input.waiting += 1;
            }
        }
        if self.is_network_gateway {
            // It subscribes to every exported service, so its silence is no sign of calls that find no endpoint.
            return;
        }
        for subscription in self.subscriptions.values().flatten().filter(|subscription| !subscription.called) {
            input.batches.entry(subscription.name.query(source.clone())).or_default().silent = true;
        }
    }

    pub(super) fn replace_rates(&mut self, input: &mut Input, new: Vec<(Claim, u128)>) {
        // A client mostly reports the same names in the same order, and each then needs one lookup.
        let mut before = std::mem::replace(&mut self.rates, new).into_iter().peekable();
        for (key, rate) in &self.rates {
            let sum = input.rates.entry(key.clone()).or_default();
            *sum = *sum + rate - before.next_if(|(old, _)| old == key).map_or(0, |(_, rate)| rate);
        }
        for (key, rate) in before {
            let Some(sum) = input.rates.get_mut(&key) else { continue };
            *sum -= rate;
            if *sum == 0 {
                input.rates.remove(&key);
            }
        }
    }

    /// Whether the client subscribes to the service of `calls`. If so, the port is marked as called.
    fn counts(&mut self, calls: &Calls) -> bool {
        let Some(subscriptions) = self.subscriptions.get_mut(&calls.name.service) else {
            let subscribes_elsewhere = self.feed.replicated && self.subscriptions.is_empty();
            self.feed.unsubscribed.fetch_add(u64::from(!subscribes_elsewhere), Ordering::Relaxed);
            return subscribes_elsewhere;
        };
        let any = localities(calls).any(|(_, it)| it.issued | it.succeeded | it.failed | it.in_progress > 0);
        for Subscription { name, called } in subscriptions {
            let other_port =
                matches!((&name.port, &calls.name.port), (PortRef::Number(a), PortRef::Number(b)) if a != b);
            *called |= any && !other_port && name.scope == calls.name.scope;
        }
        true
    }

    fn follow_subscriptions(&mut self) {
        let Some(names) = self.feed.subscribers.changed(self.client, &mut self.version) else { return };
        let targets = names.iter().filter_map(|name| Target::of_resource(name).ok());
        let (pods, others): (Vec<_>, Vec<_>) = targets.partition(|target| target.host.is_some());
        self.pod_services = pods.into_iter().map(|target| target.name.service).collect();
        let before = std::mem::take(&mut self.subscriptions);
        for Target { name, .. } in others {
            let called = before.get(&name.service).into_iter().flatten().any(|it| it.called && it.name == name);
            let ports = self.subscriptions.entry(name.service.clone()).or_insert_with(|| Vec::with_capacity(1));
            ports.push(Subscription { name, called });
        }
    }
}
