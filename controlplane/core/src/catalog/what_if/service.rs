//! Solves one leg of a service before and after a change, and compares the results.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use portolan_topology::feedback::{CapacitySource, Limit, Mode};
use portolan_topology::names::{ClusterName, Locality, ServiceId};
use portolan_topology::plan::Route;
use portolan_topology::policy::{ActiveDrain, Scope};
use portolan_topology::service::{EndpointCounts, LocalServices};
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;

use super::cases::{Change, contains, cover};
use super::clients::{Availability, Backend, Clients};
use super::failover_demand::{assume_scaled, end_own_drains};
use super::mix::PodCalls;
use super::model::{Figures, Flow, LostDemand, Outcome, Row, ServicePrediction, Summary};
use crate::catalog::assemble::Waiting;
use crate::catalog::call::legs::Legs;
use crate::catalog::call::{Leg, follow};
use crate::catalog::core::Key;
use crate::catalog::planner::{BySource, Planner, Prepared, leave_out};
use crate::catalog::served::NameScope;
use crate::overrides::Active;

/// The planner leaves a locality this far above the target utilization before it moves load.
const TOLERANCE: f64 = 0.05;
/// Smaller fractions are rounding errors.
const ROUNDING: f64 = 1e-3;
/// The planner drops no smaller fraction of a source's calls.
const LEAST_DROPPED: f64 = 0.005;

/// The planner's inputs for one port and name of a service.
pub(super) struct Service<'a> {
    pub(super) leg: Leg,
    pub(super) canaries: Vec<Leg>,
    prepared: Prepared,
    /// The other side of its split: the stable backend of a canary, or the canaries of a stable backend.
    partners: Vec<Prepared>,
    is_canary: bool,
    pub(super) port: u16,
    cluster: &'a ClusterName,
    topology: &'a Topology,
    /// Whether this cluster has endpoints that it does not export.
    private: bool,
    /// The same for the backend whose plan the calls follow: the stable one for a canary, or else this one.
    stable_private: bool,
    /// The clusters that need their own solve, with their local drains. The local cluster comes first.
    exceptions: Vec<(&'a ClusterName, Vec<ActiveDrain>)>,
    /// The requests per second that saturate each locality. A change does not alter a surviving locality's capacity.
    capacities: BTreeMap<Locality, (f64, CapacitySource)>,
}

/// Source, destination and requests per second.
pub(super) type Flows = Vec<(Locality, Locality, f64)>;

/// The calls from one source to one destination.
#[derive(Clone)]
pub(super) struct Calls {
    pub(super) scope: NameScope,
    /// The index of the canary that they were taken over from.
    pub(super) canary: Option<usize>,
    pub(super) source: Locality,
    /// `None` if they find no endpoint.
    pub(super) destination: Option<Locality>,
    pub(super) rate: f64,
}

/// Where all of a service's demand would go on one leg.
pub(super) struct Placement {
    pub(super) calls: Vec<Calls>,
    ready: Vec<(Locality, u32)>,
    /// Empty after a change if the service has demand.
    clients: Clients,
    /// What the calls' figures do not show: that idle clients are worse off, or that clients drop calls.
    least_outcome: Outcome,
}

/// Where a service's traffic goes.
pub(super) struct Evaluation {
    pub(super) summary: Summary,
    localities: BTreeMap<Locality, Figures>,
    flows: Flows,
}

impl<'a> Service<'a> {
    /// `None` if `leg` does not name a port by its number.
    pub(super) fn new(
        planner: &'a Planner,
        now: Duration,
        leg: &Leg,
        legs: &Legs,
        exported: &LocalServices,
        overrides: &'a BTreeMap<ClusterName, Active>,
    ) -> Option<Self> {
        let inputs = &planner.inputs;
        let (cluster, topology) = (&inputs.cluster, inputs.topology.as_ref());
        let prepare = |leg: &Leg| {
            let key = Key::of(leg, topology.locality(cluster, None)?)?;
            Some((planner.prepare(&key, now, Waiting::Counted), key.port))
        };
        let (id, stable, (mut prepared, port)) = (&leg.query.service, leg.stable(), prepare(leg)?);
        let canaries = legs.canaries_of(leg);
        let partners = stable.iter().chain(&canaries).filter_map(|leg| Some(prepare(leg)?.0)).collect();

        // Use capacity estimates for utilization even if the plan does not enforce them.
        let observed = prepared.policy.modes.capacity == Mode::Observe;
        let estimates = observed.then(|| planner.findings.estimates(inputs, id, Some(port)));
        let enforced = estimates.map(|estimates| mem::replace(&mut prepared.feedback.estimates, estimates));
        let demand = mem::take(&mut prepared.assembled.view.demand);
        let loads = prepared.solve(topology).loads().into_iter();
        let capacities = loads.filter_map(|it| Some((it.locality, it.capacity.zip(it.capacity_source)?))).collect();
        prepared.assembled.view.demand = demand;
        enforced.into_iter().for_each(|enforced| prepared.feedback.estimates = enforced);

        let is_private = |id: &ServiceId| {
            exported.synced && inputs.local.services.contains_key(id) && !exported.services.contains_key(id)
        };
        let (private, stable_private) = (is_private(id), is_private(&stable.as_ref().unwrap_or(leg).query.service));
        let drains = |name| {
            let services = [id].into_iter().chain(leg.routed.as_ref().map(|it| &it.dialed.service));
            Vec::from_iter(services.flat_map(|id| overrides.get(name).into_iter().flat_map(|active| active.drains(id))))
        };
        let clusters = [cluster].into_iter().chain(overrides.keys().filter(|name| *name != cluster));
        let exceptions = clusters.map(|name| (name, drains(name)));
        let exceptions = exceptions.filter(|(name, drains)| !drains.is_empty() || (private && *name == cluster));
        let (is_canary, exceptions) = (stable.is_some(), exceptions.collect());
        Some(Self {
            leg: leg.clone(),
            canaries,
            prepared,
            partners,
            is_canary,
            port,
            cluster,
            topology,
            private,
            stable_private,
            exceptions,
            capacities,
        })
    }

    /// Whether the demand affects its plans.
    pub(super) fn has_capacity(&self) -> bool {
        !self.capacities.is_empty()
    }

    /// Solves the service as it would be after `change`, with calls `stranded` on its other ports. `before` is `None` for the
    /// present state.
    pub(super) fn place(&mut self, change: &Change, stranded: &BySource, before: Option<&Placement>) -> Placement {
        let Prepared { assembled, local_demand, policy, counted, .. } = &self.prepared;
        let saved = (assembled.view.clone(), local_demand.clone(), policy.drains.clone(), counted.clone());
        let partners = self.partners.clone();
        let most = self.most_without_drops();
        self.apply(change);
        let Prepared { assembled, local_demand, counted, .. } = &mut self.prepared;
        leave_out(stranded, [&mut assembled.view.demand, local_demand], counted);
        let view = &self.prepared.assembled.view;
        let ready = Vec::from_iter(view.localities.iter().map(|(at, state)| {
            (at.clone(), if view.liveness_of(&at.cluster) == Liveness::Failed { 0 } else { state.endpoints.ready })
        }));
        let is_idle = view.demand.values().chain(self.prepared.local_demand.values()).all(|rate| *rate == 0.0);
        let clients = if is_idle || before.is_none() { self.clients(change) } else { Clients::default() };
        let mut calls = if is_idle && partners.is_empty() { Vec::new() } else { self.calls() };
        let drops = most.iter().any(|(source, to, most)| {
            // A cluster behind gateways is one destination.
            let covers = |zone: &Locality| zone == to || (to.zone.is_none() && zone.cluster == to.cluster);
            let is_on_path = |it: &&Calls| it.source == *source && it.destination.as_ref().is_some_and(covers);
            calls.iter().filter(|it| it.canary.is_none()).filter(is_on_path).map(|it| it.rate).sum::<f64>() > *most
        });
        // Each leg takes its part of the whole demand.
        for it in &mut calls {
            let counted = &it.canary.map_or(&self.prepared, |index| &partners[index]).counted;
            it.rate /= counted.get(&(it.scope, it.source.clone())).filter(|it| **it > 0.0).unwrap_or(&1.0);
        }
        self.partners = partners;
        let prepared = &mut self.prepared;
        (prepared.assembled.view, prepared.local_demand, prepared.policy.drains, prepared.counted) = saved;
        let least_outcome = match drops {
            true => Outcome::OverCapacity,
            false if is_idle => self.idle_outcome(&clients, before, change),
            false => Outcome::Ok,
        };
        Placement { calls, ready, clients, least_outcome }
    }

    /// The requests per second that each overloaded path may have. Its clients drop the rest.
    fn most_without_drops(&self) -> Flows {
        let Prepared { assembled, local_demand, feedback, .. } = &self.prepared;
        let mut most = Flows::new();
        for (source, limits) in &feedback.limits {
            let demand: f64 = [&assembled.view.demand, local_demand].iter().filter_map(|it| it.get(source)).sum();
            let overloaded = limits.iter().filter(|(_, limit)| matches!(limit, Limit::Overloaded { .. }));
            most.extend(overloaded.map(|(to, it)| (source.clone(), to.clone(), demand * (it.share() + LEAST_DROPPED))));
        }
        most
    }

    /// What `change` leaves of the calls to a Pod's name. They can go nowhere else.
    pub(super) fn calls_to_pod(&self, calls: &PodCalls<'_>, placed: &Placement, change: &Change) -> Option<Calls> {
        let &PodCalls { ref source, pod, rate, .. } = calls;
        let ends =
            contains(&change.lose, source) && (change.lost_demand == LostDemand::Ends || self.is_exempt(&change.lose));
        // Another cluster's endpoints are unknown if it does not export the service.
        let zones = || placed.ready.iter().filter(|(at, _)| at.cluster == pod.cluster);
        let is_known = pod.cluster == *self.cluster || zones().next().is_some();
        let is_ready = zones().any(|(at, ready)| *ready > 0 && (at == pod || pod.zone.is_none()));
        let is_down = contains(&change.lose, pod) || (is_known && !is_ready);
        let is_served = !is_down && self.prepared.policy.allows(source, pod);
        (!ends).then(|| Calls {
            scope: NameScope::Cluster,
            canary: None,
            source: source.clone(),
            destination: is_served.then(|| pod.clone()),
            rate: rate * change.demand.unwrap_or(1.0),
        })
    }

    /// Judges `calls`, which are parts of those that were `placed`, by this leg's policy and capacities.
    pub(super) fn evaluate<'c>(
        &self,
        placed: impl IntoIterator<Item = &'c Placement>,
        calls: impl IntoIterator<Item = &'c Calls>,
        change: &Change,
    ) -> Evaluation {
        let (mut localities, mut outcome) = (BTreeMap::<Locality, Figures>::new(), Outcome::Ok);
        for Placement { ready, least_outcome, .. } in placed {
            outcome = outcome.max(*least_outcome);
            for (locality, ready) in ready {
                let most = &mut localities.entry(locality.clone()).or_default().ready;
                *most = *ready.max(most);
            }
        }
        let (mut flows, mut demand, mut unserved) = (Flows::new(), 0.0, 0.0);
        for Calls { source, destination, rate, .. } in calls {
            demand += rate;
            if let Some(destination) = destination {
                localities.entry(destination.clone()).or_default().requests_per_second += rate;
                flows.push((source.clone(), destination.clone(), *rate));
            } else {
                unserved += rate;
            }
        }
        for (locality, figures) in localities.iter_mut().filter(|(_, figures)| figures.ready > 0) {
            figures.share = Figures::share_of(figures.requests_per_second, demand);
            figures.utilization = self.capacities.get(locality).map(|(it, _)| figures.requests_per_second / it);
        }
        let utilization = localities.values().filter_map(|figures| figures.utilization).reduce(f64::max);
        // A sum of shares has rounding errors.
        let [demand, unserved] = [demand, unserved].map(|rate: f64| (rate * 1e6).round() / 1e6);
        let mut summary = Summary { outcome, demand, unserved, utilization };
        summary.outcome = outcome.max(self.outcome(&summary, &localities, change));
        Evaluation { summary, localities, flows }
    }

    /// The most requests per second that this cluster gets: now, or after one of `losses`, once all clusters have scaled.
    pub(super) fn most_received(mut self, losses: &[Scope]) -> f64 {
        let (own, topology) = (self.cluster, self.topology);
        self.partners.iter_mut().chain([&mut self.prepared]).for_each(|it| assume_scaled(it, own, topology));
        self.exceptions.iter_mut().for_each(|(_, drains)| end_own_drains(drains, own, topology));
        let (view, partners) = (self.prepared.assembled.view.clone(), self.partners.clone());
        let views = || partners.iter().map(|it| &it.assembled.view).chain([&view]);
        let losses =
            losses.iter().filter(|loss| views().flat_map(|it| it.localities.keys()).any(|it| loss.contains(it)));
        let received = losses.map(|loss| vec![loss.clone()]).chain([Vec::new()]).map(|lose| {
            (self.prepared.assembled.view, self.partners) = (view.clone(), partners.clone());
            self.apply(&Change { lose, ..Change::default() });
            let is_received = |calls: &Calls| calls.destination.as_ref().is_some_and(|to| to.cluster == *own);
            self.calls().into_iter().filter(is_received).map(|calls| calls.rate).sum()
        });
        received.fold(0.0, f64::max)
    }

    fn clients(&self, change: &Change) -> Clients {
        let backend = |prepared, private: bool| Backend { prepared, private_in: private.then_some(self.cluster) };
        let own = backend(&self.prepared, self.private);
        match self.partners.first().filter(|_| self.is_canary) {
            Some(stable) => Clients::of_canary(own, backend(stable, self.stable_private), self.topology, &change.drain),
            None => Clients::of(own, self.topology, &change.drain),
        }
    }

    /// Whether this cluster's clients can use endpoints that remain after `change`, by the plan that their calls follow.
    fn can_fail_over(&self, change: &Change) -> bool {
        let prepared = self.partners.first().filter(|_| self.is_canary).unwrap_or(&self.prepared);
        self.topology.locality(self.cluster, None).is_some_and(|client| {
            let mut destinations = Backend { prepared, private_in: None }.destinations(self.topology, &client);
            destinations.any(|it| !contains(&change.lose, it))
        })
    }

    fn apply(&mut self, change: &Change) {
        let is_confined = self.stable_private && !self.can_fail_over(change);
        for Prepared { assembled, local_demand, policy, .. } in self.partners.iter_mut().chain([&mut self.prepared]) {
            let view = &mut assembled.view;
            view.demand.retain(|source, _| view.liveness.get(&source.cluster) != Some(&Liveness::Failed));
            for (_, state) in view.localities.iter_mut().filter(|(locality, _)| contains(&change.lose, locality)) {
                state.recount(EndpointCounts { total: state.endpoints.total, ..EndpointCounts::default() });
            }
            let ends = |source: &Locality| change.lost_demand == LostDemand::Ends && contains(&change.lose, source);
            // The calls to a service that is not exported end when its cluster is lost, unless another cluster takes them.
            let is_gone = |source: &Locality| {
                self.private && source.cluster == *self.cluster && cover(&change.lose, self.cluster, self.topology)
            };
            view.demand.retain(|source, _| !(ends(source) || (is_confined && is_gone(source))));
            local_demand.retain(|source, _| !(ends(source) || is_gone(source)));
            let rates = view.demand.values_mut().chain(local_demand.values_mut());
            rates.for_each(|rate| *rate *= change.demand.unwrap_or(1.0));
            policy.drains.extend(change.drain.iter().map(|scope| ActiveDrain {
                name: "what-if".to_owned(),
                scope: scope.clone(),
                percent: 100,
                over: Duration::ZERO,
                restore_over: Duration::ZERO,
            }));
        }
    }

    /// One solve for each exception, as its control plane would do it, and one for all other clusters.
    fn calls(&mut self) -> Vec<Calls> {
        use NameScope::{Cluster, Federation};
        let Self { prepared, partners, is_canary, exceptions, topology, .. } = self;
        let (mut calls, mut handed_over) = (Vec::new(), Vec::new());
        let served =
            |scope, canary| move |(source, to, rate)| Calls { scope, canary, source, destination: Some(to), rate };
        let mut solve = |prepared: &Prepared, drains: &[ActiveDrain], wanted: &dyn Fn(&ClusterName) -> bool| {
            let mut by_own_plan = Cow::Borrowed(prepared);
            for (index, mut partner) in partners.iter().cloned().enumerate() {
                partner.policy.drains.extend_from_slice(drains);
                if *is_canary {
                    let [kept, taken] = split_flows(&partner, prepared, topology, wanted);
                    calls.extend(kept.into_iter().map(served(Federation, None)));
                    handed_over.extend(taken.into_iter().map(served(Federation, None)));
                } else {
                    let [_, taken] = split_flows(prepared, &partner, topology, wanted);
                    calls.extend(taken.into_iter().map(served(Federation, Some(index))));
                }
            }
            if *is_canary {
                // Only the calls to its cluster-local name remain.
                by_own_plan.to_mut().assembled.view.demand.clear();
            }
            for (source, is_local, to, rate) in by_own_plan.solve(topology).flows().filter(|it| wanted(&it.0.cluster)) {
                calls.push(served(if is_local { Cluster } else { Federation }, None)((
                    source.clone(),
                    to.clone(),
                    rate,
                )));
            }
        };
        for (cluster, drains) in exceptions.iter() {
            let common = prepared.policy.drains.len();
            prepared.policy.drains.extend_from_slice(drains);
            solve(prepared, drains, &|source| source == *cluster);
            prepared.policy.drains.truncate(common);
            if self.private && *cluster == self.cluster {
                prepared.assembled.view.localities.retain(|locality, _| locality.cluster != **cluster);
            }
        }
        solve(prepared, &[], &|source| exceptions.iter().all(|(cluster, _)| source != *cluster));
        for (scope, demand) in [(Federation, &prepared.assembled.view.demand), (Cluster, &prepared.local_demand)] {
            let mut left = demand.clone();
            for placed in calls.iter().chain(&handed_over).filter(|it| it.scope == scope && it.canary.is_none()) {
                left.get_mut(&placed.source).into_iter().for_each(|left| *left -= placed.rate);
            }
            left.retain(|source, left| *left > ROUNDING * demand[source]);
            calls.extend(left.into_iter().map(|(source, rate)| Calls {
                scope,
                canary: None,
                source,
                destination: None,
                rate,
            }));
        }
        calls
    }

    fn target(&self) -> f64 {
        f64::from(self.prepared.policy.locality.target_utilization_percent.max(1)) / 100.0
    }

    /// Losing or draining a private service's whole cluster is not a problem, as in a Drain's safety check.
    fn is_exempt(&self, scopes: &[Scope]) -> bool {
        self.private && self.stable_private && cover(scopes, self.cluster, self.topology)
    }

    /// The outcome without demand, when any cluster may have clients. Those that had no endpoints `before` do not count.
    fn idle_outcome(&self, clients: &Clients, before: Option<&Placement>, change: &Change) -> Outcome {
        let lost_all = clients.availability.values().all(|it| *it == Availability::Nothing);
        let remains =
            |it: &ClusterName| change.lost_demand != LostDemand::Ends || !cover(&change.lose, it, self.topology);
        let fails = before.is_some_and(|before| clients.worse_than(&before.clients).any(|it| lost_all || remains(it)));
        if fails && !self.is_exempt(&change.lose) {
            Outcome::NoEndpoints
        } else if clients.stays && !self.is_exempt(&change.drain) {
            Outcome::NotDrained
        } else {
            Outcome::Ok
        }
    }

    fn outcome(&self, summary: &Summary, localities: &BTreeMap<Locality, Figures>, change: &Change) -> Outcome {
        let stays = localities.iter().any(|(at, figures)| figures.share > ROUNDING && contains(&change.drain, at));
        let before = &self.prepared.assembled.view.localities;
        let is_lost =
            |at: &Locality| contains(&change.lose, at) && before.get(at).is_some_and(|it| it.endpoints.ready > 0);
        // A canary needs no endpoints of its own while the stable backend takes its calls.
        let lost_all = !self.is_canary && localities.keys().any(is_lost) && localities.values().all(|it| it.ready == 0);
        match summary.utilization.unwrap_or_default() {
            _ if summary.unserved > 0.0 || (lost_all && !self.is_exempt(&change.lose)) => Outcome::NoEndpoints,
            utilization if utilization > 1.0 + ROUNDING => Outcome::OverCapacity,
            _ if stays && !self.is_exempt(&change.drain) => Outcome::NotDrained,
            utilization if utilization > self.target() + TOLERANCE + ROUNDING => Outcome::AboveTarget,
            _ => Outcome::Ok,
        }
    }

    pub(super) fn compare(&self, before: &Evaluation, after: &Evaluation, with_flows: bool) -> ServicePrediction {
        let target = self.target();
        let mut rows: BTreeMap<&Locality, Row> = BTreeMap::new();
        for locality in before.localities.keys().chain(after.localities.keys()) {
            rows.entry(locality).or_insert_with(|| {
                let [before, now] = [before, after].map(|it| it.localities.get(locality).copied().unwrap_or_default());
                let excess = now.utilization.filter(|it| *it > target + TOLERANCE + ROUNDING || *it > 1.0 + ROUNDING);
                let pods_needed = excess.map_or(0, |it| pods(f64::from(now.ready) * (it / target - 1.0)));
                Row { locality: locality.clone(), before, after: now, pods_needed }
            });
        }
        let pods_needed = self.capacity_per_pod().map(|capacity| {
            let replacements = pods(after.summary.unserved / (capacity * target));
            rows.values().fold(replacements, |sum, row| sum.saturating_add(row.pods_needed))
        });
        ServicePrediction {
            service: self.prepared.assembled.view.service.clone(),
            port: self.port,
            before: before.summary,
            after: after.summary,
            capacity_source: self.capacities.values().map(|(_, source)| *source).max(),
            target_utilization: target,
            pods_needed,
            localities: rows.into_values().collect(),
            flows: if with_flows { compare_flows(before, after) } else { Vec::new() },
            doubts: Vec::new(),
            lost_idle_port: None,
        }
    }

    /// The mean capacity of the service's ready pods.
    fn capacity_per_pod(&self) -> Option<f64> {
        let localities = &self.prepared.assembled.view.localities;
        let ready = |locality| localities.get(locality).map_or(0.0, |state| f64::from(state.endpoints.ready));
        let each = self.capacities.iter().map(|(locality, (capacity, _))| (*capacity, ready(locality)));
        each.reduce(|a, b| (a.0 + b.0, a.1 + b.1)).map(|(capacity, pods)| capacity / pods)
    }
}

/// Where the calls to `canary` from the `wanted` clusters go: to its own endpoints, and to those of `stable`.
pub(in crate::catalog) fn split_flows(
    stable: &Prepared,
    canary: &Prepared,
    topology: &Topology,
    wanted: &dyn Fn(&ClusterName) -> bool,
) -> [Flows; 2] {
    let demand = canary.assembled.view.demand.iter().filter(|(source, _)| wanted(&source.cluster));
    split(stable, canary, topology, demand.map(|(source, rate)| (source, *rate)))
}

/// Like [`split_flows`], for the given requests per second by source.
pub(super) fn split<'a>(
    stable: &Prepared,
    canary: &Prepared,
    topology: &Topology,
    demand: impl IntoIterator<Item = (&'a Locality, f64)>,
) -> [Flows; 2] {
    let (theirs, own) = (stable.solve(topology), canary.solve(topology));
    let mut flows = [Flows::new(), Flows::new()];
    for (source, rate) in demand {
        let (plan, borrowed) = follow(&theirs.plan(source), &stable.limited(source), &own.plan(source), &canary.policy);
        for entry in plan.priorities.iter().flatten().filter(|entry| entry.share > 0.0 && !entry.unhealthy) {
            let is_borrowed = borrowed.contains(&entry.locality);
            // An entry for a cluster's gateways stands for all of its zones.
            let covers = |zone: &Locality| match entry.route {
                Route::Direct => *zone == entry.locality,
                Route::Gateway => zone.cluster == entry.locality.cluster,
            };
            let zones = &if is_borrowed { stable } else { canary }.assembled.view.localities;
            for (zone, state) in zones.iter().filter(|(zone, _)| covers(zone)) {
                let part = Figures::share_of(state.endpoints.ready.into(), entry.ready.into());
                flows[usize::from(is_borrowed)].push((source.clone(), zone.clone(), rate * entry.share * part));
            }
        }
    }
    flows
}

fn pods(fractional: f64) -> u32 {
    (fractional - ROUNDING).ceil() as u32
}

fn compare_flows(before: &Evaluation, after: &Evaluation) -> Vec<Flow> {
    let mut rates: BTreeMap<(&Locality, &Locality), [f64; 2]> = BTreeMap::new();
    for (index, evaluation) in [before, after].into_iter().enumerate() {
        for (source, destination, rate) in &evaluation.flows {
            rates.entry((source, destination)).or_default()[index] += rate;
        }
    }
    let flow = |((source, destination), [before, after]): ((&Locality, &Locality), [f64; 2])| Flow {
        source: source.clone(),
        destination: destination.clone(),
        before,
        after,
    };
    rates.into_iter().map(flow).collect()
}
