//! The estimator: turns load reports and probes into path health and capacity estimates for one service port.
//!
//! A path is avoided at once when neither calls nor probes reach it (`reach`). Otherwise, while a path in use departs from
//! its baseline (`history`), calls move toward whatever does better in the same seconds (`shift`), avoided paths included.
//! Only while all paths in use are well does an avoided one wait, and get its share back in steps (`recovery`). Queues that
//! end at a lower share reveal the destination's `capacity`. [`Zones`] pools the evidence of many services.

mod bursts;
mod callers;
mod capacity;
mod counts;
mod endpoints;
mod history;
mod identities;
mod model;
mod parameters;
mod path;
mod queue;
mod reach;
mod recovery;
pub mod replay;
mod scope;
mod shift;
mod source;
mod stored;
mod zones;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;

use capacity::{Capacity, Inflow};
use counts::Counts;
use identities::Identities;
pub use model::{
    ClientKind, Destination, Destinations, Evidence, Outcome, PathState, PathStatus, Probe, Sample, Source, Trust,
};
use scope::Scope;
use source::{Findings, Paths};
pub use zones::Zones;

use crate::feedback::{Estimate, Limit, Mode, Modes};
use crate::flat_map::FlatMap;
use crate::names::Locality;
use crate::policy::EffectivePolicy;
use crate::topology::Topology;

/// For how long the paths of a source without subscribers are remembered.
const REMEMBERED: Duration = Duration::from_secs(600);

/// How often [`Estimator::step`] should be called, unless the estimator [is quiet](Estimator::is_quiet).
pub const STEP: Duration = Duration::from_millis(250);

/// The surroundings of one service port at one moment.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Context<'a> {
    /// The topology in effect.
    pub topology: &'a Topology,
    /// The port's policy.
    pub policy: &'a EffectivePolicy,
    /// What is enforced.
    pub modes: Modes,
    /// The source localities with subscribed clients, each once.
    pub sources: &'a [Source<'a>],
    /// The localities in their plans.
    pub destinations: &'a Destinations,
    /// The pooled evidence of all services, if the caller keeps it.
    pub zones: Option<&'a Zones>,
}

impl<'a> Context<'a> {
    /// A context in which everything is enforced.
    #[must_use]
    pub fn new(
        topology: &'a Topology,
        policy: &'a EffectivePolicy,
        sources: &'a [Source<'a>],
        destinations: &'a Destinations,
    ) -> Self {
        Self { topology, policy, modes: Modes::default(), sources, destinations, zones: None }
    }
}

/// Path health and capacity estimates of one service port, for the clients of one cluster. Its serialized form holds what
/// must survive a restart.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Estimator {
    sources: FlatMap<Locality, Paths>,
    /// Of the destinations that have had calls.
    capacities: FlatMap<Locality, Capacity>,
    modes: Modes,
    /// Whether it was resumed since the last step. Shifts and tests are not stored, so their limits have changed.
    #[serde(skip)]
    resumed: bool,
    #[serde(skip)]
    identities: Identities,
}

impl Estimator {
    /// Adds a load report. It takes effect at the next step. Reports count only for destinations in their source's plan.
    pub fn record(&mut self, source: &Locality, destination: &Locality, sample: Sample) {
        let sample = self.identities.bound(source, destination, sample);
        if !self.identities.is_contradicted(source, destination, sample.identity) {
            self.accept(source, destination, sample);
        }
    }

    fn accept(&mut self, source: &Locality, destination: &Locality, sample: Sample) {
        let Paths { paths, .. } = self.sources.get_or_insert_with(source, Paths::default);
        paths.get_or_insert_with(destination, Box::default).pending.push(sample);
        self.capacities.get_or_insert_with(destination, Capacity::default).record(&sample);
    }

    /// Evaluates the reports and probes so far.
    pub fn step(&mut self, context: &Context<'_>, now: Duration) -> Outcome {
        let before = (self.limits(), self.estimates());
        self.modes = context.modes;
        self.identities.age(now);
        let service: Counts = self.all_paths().map(|(.., path)| path.history.baseline.tally).sum();
        let mut findings = Findings::default();
        let movers = self.sources.values().filter(|source| source.has_limits()).count().max(1) as f64;
        for source in context.sources {
            let paths = self.sources.get_or_insert_with(&source.plan.client, Paths::default);
            let service = paths.usual(service);
            paths.step(&Scope { context, source, service, capacities: &self.capacities, movers, now }, &mut findings);
        }
        self.sources.retain(|_, source| now < source.seen + REMEMBERED);
        self.sources.values_mut().filter(|source| source.seen != now).for_each(Paths::pause);
        self.estimate_capacity(context, service.errors(), &findings, now);
        let changed = std::mem::take(&mut self.resumed) || before != (self.limits(), self.estimates());
        Outcome { changed, probe: findings.probe, transitions: self.transitions(now) }
    }

    /// Whether steps before `until` may be left out, as long as no report or probe arrives and the context stays the same.
    #[must_use]
    pub fn is_quiet(&self, until: Duration) -> bool {
        self.sources.values().all(|source| source.is_quiet(until))
    }

    /// Whether it has learned nothing, so that a new estimator can take its place.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.capacities.is_empty() && self.sources.values().all(Paths::is_blank)
    }

    /// The destinations that it has state for, possibly repeated. A step needs only these and the ones with a share.
    #[doc(hidden)]
    pub fn destinations(&self) -> impl Iterator<Item = &Locality> {
        self.capacities.keys().chain(self.sources.values().flat_map(|source| source.paths.keys()))
    }

    fn all_paths(&self) -> impl Iterator<Item = (&Locality, &Locality, &path::Path)> {
        self.sources.iter().flat_map(|(from, source)| source.paths.iter().map(move |(to, path)| (from, to, &**path)))
    }

    fn estimate_capacity(&mut self, context: &Context<'_>, usual_errors: f64, findings: &Findings, now: Duration) {
        self.capacities.retain(|to, capacity| {
            // Just after a restart, the endpoints of other clusters may not be known yet.
            let Some(destination) = context.destinations.get(to) else { return capacity.is_recent(now) };
            let mut inflow = Inflow { usual_errors, relieved: findings.relieved.contains(to), ..Inflow::default() };
            let subscribed = self.sources.values().filter(|source| source.seen == now);
            subscribed.for_each(|source| source.add_inflow(to, &mut inflow, now));
            capacity.step(destination, inflow, now);
            // Path health needs the loads even then.
            if context.modes.capacity == Mode::Off {
                capacity.forget();
            }
            true
        });
    }

    /// The paths whose state, or whether it is enforced, has changed since it was last returned.
    fn transitions(&mut self, now: Duration) -> Vec<PathStatus> {
        let mut transitions = Vec::new();
        let troubled = self.sources.iter().filter(|(_, source)| source.has_trouble());
        for (from, (to, path)) in troubled.flat_map(|(from, source)| std::iter::repeat(from).zip(&source.paths)) {
            let status = self.sources[from].status(from, to, self.modes, now);
            match (status, path.logged.as_deref()) {
                (Some(status), Some(logged))
                    if (status.state, status.enforced) == (logged.0.state, logged.0.enforced) => {}
                (Some(status), _) => transitions.push(status),
                (None, Some((logged, at))) => transitions.push(PathStatus {
                    state: PathState::Healthy,
                    for_ms: logged.for_ms + now.saturating_sub(*at).as_millis() as u64,
                    share: path.share,
                    dropped: None,
                    ..logged.clone()
                }),
                (None, None) => {}
            }
        }
        for status in &transitions {
            let source = self.sources.get_mut(&status.source);
            if let Some(path) = source.and_then(|source| source.paths.get_mut(&status.destination)) {
                path.logged = (status.state != PathState::Healthy).then(|| Box::new((status.clone(), now)));
            }
        }
        transitions
    }

    /// The limits to enforce, by source and destination.
    #[must_use]
    pub fn limits(&self) -> BTreeMap<Locality, BTreeMap<Locality, Limit>> {
        let limits = self.sources.iter().filter_map(|(from, source)| {
            let limits: BTreeMap<_, _> = source.limits(self.modes).map(|(to, limit)| (to.clone(), limit)).collect();
            (!limits.is_empty()).then(|| (from.clone(), limits))
        });
        limits.collect()
    }

    /// The capacity estimates. The caller passes them to the planner only if they are enforced.
    #[must_use]
    pub fn estimates(&self) -> BTreeMap<Locality, Estimate> {
        self.capacities.iter().filter_map(|(to, capacity)| Some((to.clone(), capacity.estimate?))).collect()
    }

    /// The paths that are not healthy.
    #[must_use]
    pub fn paths(&self, now: Duration) -> Vec<PathStatus> {
        self.all_paths().filter_map(|(from, to, _)| self.sources[from].status(from, to, self.modes, now)).collect()
    }

    /// Discards what is known about paths, including their baselines.
    pub fn forget_paths(&mut self) {
        self.sources = FlatMap::default();
    }

    /// Discards the capacity estimates and the evidence for them.
    pub fn forget_capacities(&mut self) {
        self.capacities = FlatMap::default();
    }

    /// Takes over the paths that `other` avoids and this estimator does not. Both must be on this process's clock.
    pub fn absorb(&mut self, other: Self) {
        for (from, source) in other.sources {
            let Some(own) = self.sources.get_mut(&from) else {
                self.sources.insert(from, source);
                continue;
            };
            for (to, path) in source.paths.into_iter().filter(|(_, path)| path.avoided.is_some()) {
                if own.paths.get(&to).is_none_or(|own| own.avoided.is_none()) {
                    own.paths.insert(to, path);
                }
            }
        }
    }

    /// The state that was read from disk or from another replica, on this process's clock.
    #[must_use]
    pub fn resumed(mut self, now: Duration) -> Self {
        self.sources.values_mut().for_each(|source| source.resume(now));
        self.capacities.values_mut().for_each(|capacity| capacity.resume(now));
        Self { resumed: true, ..self }
    }
}
