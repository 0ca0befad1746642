//! The estimator of one service port, with the plans, endpoints and probe results that it needs. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use portolan_core::catalog::call::Call;
use portolan_core::catalog::findings::PortFindings;
use portolan_core::catalog::model::{Endpoints, ServedService};
use portolan_core::catalog::served::{NameScope, PortRef};
use portolan_core::catalog::{PlanKey, Subscription};
use portolan_core::overrides::Mechanism;
use portolan_federation::ProbeAnswer;
use portolan_topology::estimate::replay::Recorder;
use portolan_topology::estimate::{Context, Estimator, Evidence, Outcome, PathStatus, Probe, Source, Zones};
use portolan_topology::feedback::{CapacitySource, Estimate, Mode, Modes};
use portolan_topology::flat_map::FlatMap;
use portolan_topology::names::{ClusterName, Locality, ServiceId};
use portolan_topology::topology::Topology;
use portolan_xds::lrs::feed::Batch;
use portolan_xds::resources::name::ResourceName;
use serde::{Deserialize, Serialize};

use super::activity::{Activity, Plans, destinations, endpoints, in_use, listed, ready, usable};
use super::refusal::{REPORT_DELAY, RETRY};

/// A port without samples for this long, and without unhealthy paths, is idle.
const IDLE_AFTER: Duration = Duration::from_secs(30);
/// How often an idle port is stepped.
const IDLE_STEP: Duration = Duration::from_secs(2);
/// How often a port with traffic is stepped between reports, while its estimator is quiet.
const QUIET_STEP: Duration = Duration::from_millis(1200);
/// How long a source counts as silent after a report stream last flagged it. Streams do so at least every 2.5 s.
const SILENT_FOR: Duration = Duration::from_secs(3);
/// The shortest time between two computations of the other clusters' load.
const REMOTE_LOAD_EVERY: Duration = Duration::from_secs(1);
/// How long the state of a port without subscribers is kept.
const KEEP_UNSUBSCRIBED: Duration = Duration::from_secs(600);

/// A service port under its federated or cluster-local name. Their plans differ, so each has its own estimator.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct PortKey {
    pub(super) service: ServiceId,
    pub(super) port: u16,
    pub(super) scope: NameScope,
}

impl PortKey {
    pub(super) fn name(&self) -> ResourceName {
        let port = PortRef::Number(self.port);
        ResourceName { service: self.service.clone(), port, scope: self.scope, authority: None, http1: false }
    }

    /// The inverse of [`PortKey::name`].
    pub(super) fn parse(name: &str) -> Option<Self> {
        let ResourceName { service, port: PortRef::Number(port), scope, .. } = name.parse().ok()? else { return None };
        Some(Self { service, port, scope })
    }

    /// The keys of all ports of `service`.
    pub(super) fn all_of(service: &ServiceId) -> std::ops::RangeInclusive<Self> {
        let key = |port, scope| Self { service: service.clone(), port, scope };
        key(u16::MIN, NameScope::Federation)..=key(u16::MAX, NameScope::Cluster)
    }
}

/// The port state that is saved on disk and shared with the other replicas.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct State {
    estimator: Estimator,
    /// The clusters in which this port has answered a probe. A NetworkPolicy selects the pods and ports of a service within
    /// a cluster. One answer therefore holds for that cluster's other zones, but not for other ports or clusters.
    answering: BTreeSet<ClusterName>,
    /// `None` until a client has used the port.
    pub(super) findings: Option<PortFindings>,
}

/// Boxed, because the nodes of a map that is filled in order stay half empty.
pub(super) type Ports = BTreeMap<PortKey, Box<Port>>;

/// The newest probe of a destination.
#[derive(Debug, Clone, Copy)]
struct Newest {
    probe: Probe,
    refused: bool,
    /// Whether its processes have ever responded to one.
    has_responded: bool,
    /// Whether a call has succeeded there since the probes began to fail.
    is_contradicted: bool,
}

/// One service port.
#[derive(Debug)]
pub(super) struct Port {
    pub(super) state: State,
    pub(super) paths: Vec<PathStatus>,
    /// Whether this replica has changed the limits since it last adopted the publisher's state.
    pub(super) evaluated_here: bool,
    modes: Modes,
    served: Plans,
    /// The plans that differ from their source's in `served`. If their calls go elsewhere, it is [`Source::mixed`].
    others: Box<[(Call, Arc<ServedService>)]>,
    probes: FlatMap<Locality, Newest>,
    /// Set once every destination has been probed, until they change.
    all_probed: bool,
    /// `None` while the estimator has nothing to evaluate: no client reports, and nothing was learned.
    activity: Option<Box<Activity>>,
    next_step: Duration,
    /// When the port last had a subscriber.
    used: Duration,
}

impl Port {
    pub(super) fn new(now: Duration) -> Box<Self> {
        Box::new(Self {
            state: State::default(),
            paths: Vec::new(),
            evaluated_here: false,
            modes: Modes::default(),
            served: Plans::default(),
            others: Box::default(),
            probes: FlatMap::default(),
            all_probed: false,
            activity: None,
            next_step: now,
            used: now,
        })
    }

    /// Continues from a saved state or from the publisher's. `None` resets the state.
    pub(super) fn adopt(&mut self, state: Option<State>, now: Duration) {
        self.state = state.map(|state| State { estimator: state.estimator.resumed(now), ..state }).unwrap_or_default();
        self.paths = self.state.estimator.paths(now);
        self.evaluated_here = false;
    }

    /// Adds the unhealthy paths that another replica found while it ran its own estimators.
    pub(super) fn absorb(&mut self, key: &PortKey, other: State, now: Duration) {
        self.state.estimator.absorb(other.estimator.resumed(now));
        self.state.answering.extend(other.answering);
        self.conclude(key, now);
    }

    /// Discards what `mechanism` has learned.
    pub(super) fn reset(&mut self, key: &PortKey, mechanism: Mechanism, now: Duration) {
        match mechanism {
            Mechanism::PathHealth => {
                self.state.estimator.forget_paths();
                self.activity.iter_mut().for_each(|activity| activity.refusal.watch(now));
            }
            Mechanism::CapacityEstimate => self.state.estimator.forget_capacities(),
            _ => {}
        }
        if self.state.findings.is_some() {
            self.conclude(key, now);
        }
        self.next_step = now;
    }

    /// Replaces the port's subscriptions.
    pub(super) fn serve<'a>(&mut self, subscriptions: impl Iterator<Item = &'a Subscription>, now: Duration) {
        if !self.served.is_empty() {
            self.used = now;
        }
        let (before, lists) =
            (std::mem::take(&mut self.served), |served: &Arc<ServedService>| served.endpoints.clone());
        let subscriptions = Vec::from_iter(subscriptions);
        for Subscription { query, served, modes, .. } in &subscriptions {
            self.served.insert(query.client.clone(), served.clone());
            self.modes = *modes;
        }
        let differs = |it: &&Subscription| {
            let (own, source) = (&it.served, &self.served[&it.query.client]);
            !destinations(own).eq(destinations(source)) || !usable(own).eq(usable(source))
        };
        self.others = subscriptions.into_iter().filter(differs).map(|it| (it.call(), it.served.clone())).collect();
        // Most new plans only move shares.
        if !(before.keys().eq(self.served.keys()) && before.values().map(lists).eq(self.served.values().map(lists))) {
            // A destination that becomes ready again is probed anew. If it refuses connections, no report will show that.
            let is_ready = |list: &Endpoints| ready(list).next().is_some();
            self.probes.retain(|destination, _| endpoints(&self.served, destination).is_some_and(is_ready));
            self.activity.iter_mut().for_each(|activity| activity.follow(&before, &self.served));
            self.all_probed = false;
        }
        if let Some(activity) = &mut self.activity {
            activity.remote_loads_at.1 = false;
            if !in_use(&before).eq(in_use(&self.served)) {
                activity.refusal.watch(now);
            }
        }
        self.next_step = now;
    }

    /// Notes that a client reported calls before the port was served.
    pub(super) fn note_report(&mut self, now: Duration) {
        self.activity.get_or_insert_with(|| new_activity(&self.probes)).last_report = Some(now);
    }

    /// Records the reports of the clients at `source`. They count only if a client there subscribes to the port.
    pub(super) fn record(&mut self, source: &Locality, batch: Batch, now: Duration) {
        if self.is_off() || !self.served.contains_key(source) {
            return;
        }
        let activity = self.activity.get_or_insert_with(|| new_activity(&self.probes));
        activity.last_report = Some(now);
        let silent_until = &mut activity.silent_until;
        if batch.silent && silent_until.insert(source.clone(), now + SILENT_FOR).is_none_or(|until| until < now) {
            self.next_step = now;
        }
        if batch.samples.is_empty() {
            return;
        }
        activity.sampled(now);
        self.next_step = now;
        for (destination, samples) in batch.samples {
            if endpoints(&self.served, &destination).is_some() {
                if samples.iter().any(|sample| sample.succeeded > 0) {
                    // Only a new probe tells whether the pods have recovered, or a firewall keeps out the control plane.
                    let was_refused = || self.probes.get(&destination).is_some_and(|it| it.refused);
                    if !activity.refusal.has_reached(&destination) && was_refused() {
                        self.probes.retain(|locality, _| *locality != destination);
                        self.all_probed = false;
                    }
                    activity.refusal.call_succeeded(&destination, now);
                    if let Some(newest) = self.probes.get_mut(&destination) {
                        newest.is_contradicted |= !newest.probe.answered && now > newest.probe.started + REPORT_DELAY;
                    }
                }
                activity.add_calls(&destination, samples.iter().map(|sample| sample.issued as f64).sum());
                samples.into_iter().for_each(|sample| self.state.estimator.record(source, &destination, sample));
            }
        }
    }

    /// This cluster's requests per second to each destination.
    pub(super) fn rates(&self, now: Duration) -> impl Iterator<Item = (&Locality, f64)> {
        self.activity.iter().flat_map(move |activity| activity.rates(now))
    }

    /// Measures the fraction of calls that leave their region, and returns a note for `status` if it has stayed high.
    pub(super) fn outflow(&mut self, now: Duration) -> Option<String> {
        let region = self.served.keys().next().map(|source| &source.region).filter(|_| self.has_traffic(now));
        let Activity { rates, outflow, .. } = self.activity.as_deref_mut()?;
        let leaving = rates.iter().filter(|(to, _)| region.is_some_and(|region| *region != to.region));
        outflow.update(leaving.map(|(_, rate)| rate).sum::<f64>() / rates.values().sum::<f64>(), now);
        outflow.note(self.served.values().map(|served| &*served.plan), &self.paths, now)
    }

    pub(super) fn estimator(&self) -> &Estimator {
        &self.state.estimator
    }

    /// Whether a step is due. A port without traffic picks up a change of zone states at its next regular step.
    pub(super) fn is_due(&self, zones_changed: bool, now: Duration) -> bool {
        !self.served.is_empty() && (now >= self.next_step || (zones_changed && self.has_traffic(now)))
    }

    pub(super) fn has_traffic(&self, now: Duration) -> bool {
        self.activity.as_ref().and_then(|it| it.last_sample).is_some_and(|at| now < at + IDLE_AFTER)
    }

    /// Whether a step could change nothing. A zone in trouble also limits the ports that have no calls.
    fn is_dormant(&self, zones: &Zones, now: Duration) -> bool {
        self.activity
            .as_ref()
            .and_then(|it| it.last_report)
            .is_none_or(|at| now >= at + IDLE_AFTER && !self.is_refused())
            && self.state.findings.is_none()
            && self.state.estimator.is_blank()
            && zones.is_quiet()
    }

    /// Whether clients subscribe to it, and none of its endpoints accepts connections.
    pub(super) fn is_refused(&self) -> bool {
        !self.served.is_empty() && self.activity.as_ref().is_some_and(|activity| activity.refusal.is_total)
    }

    /// The calls that have a plan of their own, and for which every locality that they may use is unreachable. The estimator
    /// finds that only on paths that have had calls in their source's plan.
    pub(super) fn refused_calls(&self) -> impl Iterator<Item = &Call> {
        let is_unreachable = |from: &Locality, to: &Locality| {
            let mut paths = self.paths.iter().filter(|it| it.source == *from && it.destination == *to);
            let has_verdict = paths.any(|it| it.evidence == Evidence::NoConnection);
            (has_verdict && self.probes.get(to).is_some_and(|it| !it.probe.answered))
                || self.failed_probe(to).is_some_and(|it| !it.is_contradicted)
        };
        self.others.iter().filter_map(move |(call, served)| {
            let mut usable = usable(served).peekable();
            (usable.peek().is_some() && usable.all(|to| is_unreachable(&call.client, to))).then_some(call)
        })
    }

    /// The newest probe of `to`, if it suggests that clients cannot connect either.
    fn failed_probe(&self, to: &Locality) -> Option<&Newest> {
        let refusal = &self.activity.as_ref()?.refusal;
        self.probes.get(to).filter(|it| refusal.has_failed(to, it.probe, it.refused))
    }

    /// The localities to probe again for the plans in `others` that have no answering one.
    fn due_probes(&self, now: Duration) -> impl Iterator<Item = &Locality> {
        let failed = self.others.iter().filter(|(_, it)| usable(it).all(|to| self.failed_probe(to).is_some()));
        let is_due = move |to: &&Locality| self.failed_probe(to).is_some_and(|it| now >= it.probe.started + RETRY);
        failed.flat_map(|(_, it)| usable(it)).filter(is_due)
    }

    pub(super) fn has_expired(&self, now: Duration) -> bool {
        self.served.is_empty() && now >= self.used + KEEP_UNSUBSCRIBED
    }

    fn is_off(&self) -> bool {
        !self.is_probed() && self.modes.capacity == Mode::Off
    }

    fn is_probed(&self) -> bool {
        self.modes.unreachable != Mode::Off || self.modes.degraded != Mode::Off
    }

    /// Updates the other clusters' load and estimates with `compute`, if they are needed and may have changed.
    pub(super) fn update_remote_loads(
        &mut self,
        key: &PortKey,
        now: Duration,
        compute: impl FnOnce(&PlanKey) -> (BTreeMap<Locality, f64>, BTreeMap<Locality, Estimate>),
    ) {
        if self.has_traffic(now)
            && let Some((client, activity)) = self.served.keys().next().zip(self.activity.as_mut())
            && let (at, false) = activity.remote_loads_at
            && now >= at + REMOTE_LOAD_EVERY
        {
            let key =
                PlanKey { service: key.service.clone(), port: key.port, scope: key.scope, client: client.clone() };
            let (loads, estimates) = compute(&key);
            (activity.remote_loads, activity.estimates) = (loads.into(), estimates.into());
            activity.remote_loads_at = (now, true);
        }
    }

    /// Steps the estimator. `other_ports` is this cluster's load on the same endpoints through the service's other ports and
    /// names. The outcome's `changed` says whether [`Port::state`] has changed.
    pub(super) fn step(
        &mut self,
        key: &PortKey,
        topology: &Topology,
        other_ports: &BTreeMap<Locality, f64>,
        zones: &Zones,
        recorder: Option<&mut Recorder>,
        now: Duration,
    ) -> Outcome {
        let mut outcome = Outcome::default();
        self.next_step = now + IDLE_STEP;
        let Some(first) = self.served.values().next().filter(|_| !self.is_off()) else {
            outcome.changed = std::mem::take(&mut self.state) != State::default();
            (self.paths, self.activity) = (Vec::new(), None);
            return outcome;
        };
        if self.is_dormant(zones, now) {
            (self.state.estimator, self.activity) = (Estimator::default(), None);
            return outcome;
        }
        let activity = self.activity.get_or_insert_default();
        activity.prepare(&self.served, &self.state.estimator);
        let probe = |locality: &Locality| {
            let newest = self.probes.get(locality)?.probe;
            Some(Probe::new(newest.started, newest.answered, self.state.answering.contains(&locality.cluster)))
        };
        for (locality, destination) in &mut activity.destinations {
            // Capacity is estimated only where this cluster sends calls.
            if activity.rates.contains_key(locality) {
                let loads = [activity.remote_loads.get(locality), other_ports.get(locality)];
                destination.remote_load = loads.into_iter().flatten().fold(0.0, |sum, load| sum + load);
            }
            destination.probe = probe(locality);
            destination.has_learned_capacity =
                activity.estimates.get(locality).is_some_and(|it| it.source == CapacitySource::Learned);
        }
        // A recording shows the plans, so they must name their service.
        let named = Vec::from_iter(recorder.iter().flat_map(|_| self.served.values()).map(|it| it.plan.to_plan()));
        let sources = self.served.iter().enumerate().map(|(index, (locality, served))| {
            let mut source = Source::new(named.get(index).unwrap_or(&served.plan));
            let mut others = self.others.iter().filter(|(call, _)| call.client == *locality);
            source.mixed = others.any(|(_, it)| !destinations(it).eq(destinations(served)));
            source.silent = activity.silent_until.get(locality).is_some_and(|until| now < *until);
            source
        });
        let sources: Vec<Source<'_>> = sources.collect();
        let mut context = Context::new(topology, &first.policy, &sources, &activity.destinations);
        (context.modes, context.zones) = (self.modes, Some(zones));
        outcome = match recorder {
            Some(recorder) => recorder.step(&mut self.state.estimator, &context, now),
            None => self.state.estimator.step(&context, now),
        };
        let usable = listed(&self.served).filter(|(it, list)| !it.unhealthy && ready(list).next().is_some());
        let refused = |locality| self.probes.get(locality).is_some_and(|it| it.refused);
        let probes = usable.map(|(it, _)| (&it.locality, probe(&it.locality), refused(&it.locality)));
        outcome.probe.extend(activity.refusal.step(probes, now));
        outcome.changed |= !outcome.transitions.is_empty()
            || match &self.state.findings {
                Some(findings) => findings.follows_estimates != (self.modes.capacity == Mode::Enforce),
                None => activity.last_sample.is_some(),
            };
        outcome.probe.extend(self.due_probes(now).cloned());
        if outcome.changed {
            self.conclude(key, now);
        } else if !self.paths.is_empty() {
            self.paths = self.state.estimator.paths(now);
        }
        if self.has_traffic(now) || !self.paths.is_empty() {
            self.next_step = if self.state.estimator.is_quiet(now + QUIET_STEP) { now + QUIET_STEP } else { now };
        }
        outcome
    }

    /// Copies the estimator's results into the port's paths and findings.
    fn conclude(&mut self, key: &PortKey, now: Duration) {
        let estimator = &self.state.estimator;
        let limits: Vec<_> = estimator.limits().into_iter().map(|(source, it)| (source, Vec::from_iter(it))).collect();
        let before = self.state.findings.as_ref().map(|findings| &findings.limits);
        self.evaluated_here = !limits.is_empty() && (self.evaluated_here || before != Some(&limits));
        self.paths = estimator.paths(now);
        self.state.findings = Some(PortFindings {
            port: key.port,
            scope: key.scope,
            follows_estimates: self.modes.capacity == Mode::Enforce,
            limits,
            estimates: estimator.estimates().into_iter().map(|(locality, it)| (locality, rounded(it))).collect(),
        });
    }

    /// The destinations that can be probed, each with its newest probe. A destination may be repeated.
    pub(super) fn probes(&self) -> impl Iterator<Item = (&Locality, Option<Probe>)> {
        // The plans of most sources share their endpoints.
        let mut last = None;
        let all = self.served.values().map(|served| &*served.endpoints).filter(|_| self.is_probed());
        let distinct = all.filter(move |it| last.replace(*it).is_none_or(|last| !std::ptr::eq(last, *it)));
        let usable = distinct.flatten().filter(|(_, endpoints)| ready(endpoints).next().is_some());
        usable.map(|(locality, _)| (locality, self.probes.get(locality).map(|it| it.probe)))
    }

    /// Whether some destination has never been probed.
    pub(super) fn lacks_probes(&mut self) -> bool {
        if self.all_probed || !self.is_probed() {
            return false;
        }
        let lacks = self.probes().any(|(_, probe)| probe.is_none());
        self.all_probed = !lacks;
        lacks
    }

    pub(super) fn ready_addresses(&self, destination: &Locality) -> Vec<SocketAddr> {
        let listed = endpoints(&self.served, destination).filter(|_| self.is_probed());
        listed.into_iter().flat_map(|endpoints| ready(endpoints)).map(|endpoint| endpoint.address).collect()
    }

    /// Whether processes of this port are known to respond to probes in the cluster of `destination`. One that does not is frozen.
    pub(super) fn must_respond(&self, destination: &Locality) -> bool {
        self.probes.iter().any(|(locality, it)| it.has_responded && locality.cluster == destination.cluster)
    }

    /// Records the result of a probe.
    pub(super) fn probed(&mut self, locality: &Locality, started: Duration, answer: Option<ProbeAnswer>) -> Probed {
        let refused = answer == Some(ProbeAnswer::Refused);
        let (answered, answered_before) =
            (answer.is_some() && !refused, self.state.answering.contains(&locality.cluster));
        if endpoints(&self.served, locality).is_none() {
            return Probed::NoNews;
        }
        let probe = Probe::new(started, answered, answered_before);
        let has_responded =
            answer == Some(ProbeAnswer::Responded) || self.probes.get(locality).is_some_and(|it| it.has_responded);
        let is_contradicted = !answered && self.probes.get(locality).is_some_and(|it| it.is_contradicted);
        let before = self.probes.insert(locality.clone(), Newest { probe, refused, has_responded, is_contradicted });
        self.activity.iter_mut().for_each(|activity| activity.refusal.probed(locality, probe, refused));
        self.next_step = started;
        if answered && self.state.answering.insert(locality.cluster.clone()) {
            Probed::FirstAnswer
        } else if !answered && before.is_some_and(|it| it.probe.answered) {
            Probed::StoppedAnswering
        } else {
            Probed::NoNews
        }
    }
}

/// A port is probed before its first report, and calls that are refused cause no further probe.
fn new_activity(probes: &FlatMap<Locality, Newest>) -> Box<Activity> {
    let (mut activity, mut probes) = (Box::<Activity>::default(), Vec::from_iter(probes.iter()));
    probes.sort_by_key(|(_, it)| it.probe.started);
    probes.into_iter().for_each(|(to, it)| activity.refusal.probed(to, it.probe, it.refused));
    activity
}

/// What a probe has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probed {
    /// The port answered in this cluster for the first time, which changes [`Port::state`].
    FirstAnswer,
    StoppedAnswering,
    NoNews,
}

/// Rounds to three significant digits, which are short in gossip and parse to the same number in every cluster.
fn rounded(estimate: Estimate) -> Estimate {
    Estimate::new(format!("{:.2e}", estimate.per_endpoint).parse().unwrap_or(estimate.per_endpoint), estimate.source)
}
