//! One source's surroundings in a step: its plan, and how much its destinations can take.

use std::time::Duration;

use super::capacity::Capacity;
use super::counts::{Counts, Signal};
use super::endpoints::Generation;
use super::history::{PRIOR_LATENCY, prior};
use super::model::Source;
use super::parameters::*;
use super::path::{Path, Suspect};
use super::queue::Queue;
use super::{Context, STEP};
use crate::flat_map::FlatMap;
use crate::names::Locality;
use crate::plan::{Carries, PlannedLocality, Reason, TOLERANCE};

/// The round trip that is assumed between regions that the topology does not link.
const UNKNOWN_ROUND_TRIP: Duration = Duration::from_millis(150);
/// The least and the most that a step adds to a destination beyond its proven load, as a fraction of its load.
const UNPROVEN_STEP: (f64, f64) = (0.12, 0.3);

pub(super) struct Scope<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) source: &'a Source<'a>,
    /// The service's usual calls, with the error ratio of this source.
    pub(super) service: Counts,
    pub(super) capacities: &'a FlatMap<Locality, Capacity>,
    /// The number of this cluster's sources that are moving calls, at least 1. They share each destination's room.
    pub(super) movers: f64,
    pub(super) now: Duration,
}

impl Scope<'_> {
    /// The localities that have ready endpoints.
    pub(super) fn usable(&self) -> impl Iterator<Item = &PlannedLocality> {
        self.source.plan.priorities.iter().flatten().filter(|planned| planned.ready > 0)
    }

    /// Those of them that get traffic.
    pub(super) fn used(&self) -> impl Iterator<Item = &PlannedLocality> {
        self.source.plan.priorities.iter().take(1).flatten().filter(|planned| planned.ready > 0 && planned.share > 0.0)
    }

    pub(super) fn planned(&self, destination: &Locality) -> Option<&PlannedLocality> {
        self.usable().find(|planned| planned.locality == *destination)
    }

    /// Whether a hold-down keeps calls from a locality that is ready again.
    pub(super) fn holds_down(&self) -> bool {
        self.usable().any(|it| it.because == Reason::HeldDown)
    }

    /// Whether its clients drop calls.
    pub(super) fn drops(&self) -> bool {
        self.source.plan.dropped() > 0.0
    }

    pub(super) fn is_in_region(&self, destination: &Locality) -> bool {
        destination.region == self.source.plan.client.region
    }

    /// In seconds.
    pub(super) fn round_trip(&self, destination: &Locality) -> f64 {
        let link = self.context.topology.link(&self.source.plan.client.region, &destination.region);
        if self.is_in_region(destination) { 0.0 } else { link.map_or(UNKNOWN_ROUND_TRIP, |it| it.rtt).as_secs_f64() }
    }

    pub(super) fn prior(&self, destination: &Locality) -> Counts {
        prior(self.service, self.round_trip(destination))
    }

    pub(super) fn hold_down(&self) -> Duration {
        self.context.policy.locality.failback.hold_down
    }

    pub(super) fn generation(&self, destination: &Locality) -> Generation {
        self.context.destinations.get(destination).map(|it| Generation::of(&it.endpoints)).unwrap_or_default()
    }

    /// Whether the last probe of `destination` was answered.
    pub(super) fn answers(&self, destination: &Locality) -> bool {
        self.context.destinations.get(destination).and_then(|it| it.probe).is_some_and(|probe| probe.answered)
    }

    /// How long the service's calls may usually take, in seconds. A few reports can miss all of its open calls.
    pub(super) fn latency(&self) -> f64 {
        self.service.without_streams().max((HINT / self.service.issued).min(PRIOR_LATENCY / 2.0))
    }

    /// Whether these `calls` to `destination` wait far longer than the service's calls do.
    pub(super) fn are_queued(&self, destination: &Locality, calls: Counts) -> bool {
        let (typical, round_trip) = (self.latency(), self.round_trip(destination));
        let usual = 1.5 * (typical + round_trip);
        // Refused calls do not wait.
        let accepted = Counts { issued: (calls.issued - calls.failed).max(calls.issued / 2.0), ..calls };
        let queued = usual + 2.5 * typical + round_trip.max(2.0 * LATENCY_GAP);
        accepted.favors(Signal::Latency, usual, queued) >= DECISION
    }

    /// The highest load per endpoint that any of the service's destinations has carried. It sizes steps, and limits nothing.
    pub(super) fn proven(&self) -> f64 {
        self.capacities.values().map(Capacity::proven).fold(0.0, f64::max)
    }

    /// The weight of the endpoints of `destination`, and their load. Gateways hide both.
    fn load(&self, destination: &Locality) -> Option<(f64, f64)> {
        let it = self.context.destinations.get(destination).filter(|it| it.weight > 0.0)?;
        Some((it.weight, self.capacities.get(destination).map_or(it.remote_load / it.weight, |it| it.measured.load)))
    }

    /// The calls per second of all sources to `destination`, or 0 if they are not known.
    pub(super) fn flow(&self, destination: &Locality) -> f64 {
        self.load(destination).map_or(0.0, |(weight, load)| weight * load)
    }

    /// Whether overload is the likely cause if calls to `destination` queue.
    pub(super) fn is_unproven(&self, destination: &Locality) -> bool {
        self.capacities.get(destination).is_some_and(|it| {
            // Before anything is proven, a destination that serves almost nothing shows no capacity.
            let is_known = self.proven() > 0.0 || it.served() > (1.0 - TOTAL_FAILURE) * it.measured.load;
            it.measured.load > 0.0 && it.is_unproven() && 2.0 * it.measured.load >= self.proven() && is_known
        })
    }

    /// Whether these `calls` queue at a `destination` that has not lately served its load, including the calls per second that
    /// a trial has `diverted`. One that merely hangs has.
    pub(super) fn has_collapsed(&self, destination: &Locality, calls: Counts, diverted: f64) -> bool {
        self.capacities.get(destination).is_some_and(|it| it.exceeds_best(diverted))
            && self.are_queued(destination, calls)
    }

    /// Whether a failover has overloaded some destination, which is still in trouble.
    pub(super) fn is_overrun(&self) -> bool {
        self.capacities.values().any(|it| it.measured.is_overrun)
    }

    /// Whether `destination` has been overloaded before.
    pub(super) fn is_learned(&self, destination: &Locality) -> bool {
        self.capacities.get(destination).is_some_and(Capacity::is_learned)
    }

    /// Whether a symptom follows from load that the planner places by a known capacity. A shift would only compete with it.
    /// A learned capacity does not count, because only shifts correct it.
    pub(super) fn is_planned_load(&self, destination: &Locality, path: &Path, suspect: &Suspect) -> bool {
        let Some(Carries::RequestsPerSecond(room)) = self.planned(destination).map(|it| it.carries) else {
            return false;
        };
        let is_learned = self.context.destinations.get(destination).is_some_and(|it| it.has_learned_capacity);
        let capacity = self.capacities.get(destination).filter(|it| !is_learned && !it.is_learned());
        let Some((capacity, (weight, load))) = capacity.zip(self.load(destination)) else { return false };
        let full = room * 100.0 / f64::from(self.context.policy.locality.target_utilization_percent.max(1));
        let latest = path.latest(self.now);
        let accepted = (capacity.served() * weight).max(latest.issued - latest.failed);
        // In a queue, latency is inversely proportional to the idle capacity.
        let idle = |load: f64| (1.0 - load * weight / full).max(0.05);
        let usual_load = capacity.measured.usual.0.min(capacity.proven());
        let slowdown = idle(usual_load) / idle(load.max(accepted / weight));
        let delay = path.usual(Counts::default()).duration() * (slowdown - 1.0);
        // The calls that an earlier load has explained say nothing about this one.
        let explained = path.explained.filter(|at| *at >= suspect.since);
        let calls = explained.map_or(suspect.symptom.calls, |at| path.history.since(at.saturating_sub(PERSISTENCE)));
        let fits = match suspect.fails() {
            // The first reports may cover only part of a surge, and the planner waits for the others.
            true => self.now < suspect.since + PERSISTENCE && self.are_queued(destination, latest),
            false => calls.latency() - suspect.symptom.comparison.reference <= LATENCY_RATIO * delay,
        };
        fits || accepted > room + 2.0 * TOLERANCE * full
    }

    /// The queue at `destination`, if the calls of `path` wait in one. Another source's calls may be slow by themselves.
    pub(super) fn queue(&self, destination: &Locality, path: &Path) -> Option<&Queue> {
        let queue = &self.capacities.get(destination)?.measured.queue;
        let own = Counts { held: 0.0, ..path.latest(self.now) };
        let is_spared = queue.latest.against(own, Signal::Latency).is_worse(HINT);
        (self.are_queued(destination, queue.latest) && !is_spared).then_some(queue)
    }

    /// Whether the calls of `path` wait in a queue that grows, or that fails calls. A cold cache only makes them slow.
    pub(super) fn falls_behind(&self, destination: &Locality, path: &Path) -> bool {
        // A queue that a new share starts needs no report from every caller. After a limit, old reports would lower it again.
        let is_early = path.avoided.is_none() && self.now >= path.settled + 3 * STEP;
        self.queue(destination, path).is_some_and(|queue| {
            let grows = queue.grows(path.settled, self.now);
            if path.has_reported(self.now) { grows || queue.fails } else { grows && is_early }
        })
    }

    /// Whether `destination` has more load than any of the service's destinations has carried.
    pub(super) fn is_beyond_proof(&self, destination: &Locality) -> bool {
        self.proven() > 0.0 && self.load(destination).is_some_and(|(_, load)| load > self.proven())
    }

    /// The fraction of its load that is proven.
    pub(super) fn proven_part(&self, destination: &Locality) -> f64 {
        self.load(destination).map_or(1.0, |(_, load)| (self.proven() / load).min(1.0))
    }

    /// Whether it would have clearly less than that, if each source that moves calls `added` so many a second.
    pub(super) fn has_room(&self, destination: &Locality, added: f64) -> bool {
        self.load(destination)
            .is_some_and(|(weight, load)| load + added * self.movers / weight < RELIEF * self.proven())
    }

    /// The calls per second that this source may add to `destination` in one step, to spare them a symptom of this `severity`.
    pub(super) fn room(&self, destination: &Locality, severity: f64) -> Option<f64> {
        let ((weight, load), proven) = (self.load(destination)?, self.proven());
        // After demand has risen, the proof lags behind what endpoints serve. They may be at their limit, so only half counts.
        let served = self.capacities.values().map(Capacity::served).fold(0.0, f64::max);
        let most = load.max(proven).max(served / 2.0) * (1.0 + severity.clamp(UNPROVEN_STEP.0, UNPROVEN_STEP.1));
        (proven > 0.0).then(|| (most - load) * weight / self.movers)
    }

    /// The fraction of its load by which `destination` is overloaded, if it is.
    pub(super) fn excess(&self, destination: &Locality) -> f64 {
        let Some(capacity) = self.capacities.get(destination).filter(|it| it.measured.load > 0.0) else { return 0.0 };
        // Successes collapse in deep overload.
        let least =
            Some(self.proven()).filter(|it| *it > 0.0).unwrap_or(f64::INFINITY).min(capacity.measured.load / 2.0);
        (1.0 - least.max(RELIEF * capacity.served()) / capacity.measured.load).max(0.0)
    }

    /// The share that a source with this `rate` must take back from `destination`. The destination's own callers stay, so the
    /// sources that move calls make up for all of its excess.
    pub(super) fn surplus(&self, destination: &Locality, rate: f64) -> f64 {
        self.excess(destination) * self.flow(destination) / self.movers / rate.max(f64::EPSILON)
    }
}
