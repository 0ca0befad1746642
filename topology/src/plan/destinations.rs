//! Each locality's weight and capacity, given liveness and drains. This planner input is the same for every client.

use std::cmp::Reverse;

use super::spoilt;
use crate::names::Locality;
use crate::policy::model::Effective;
use crate::policy::{ActiveDrain, Capacity, EffectivePolicy};
use crate::topology::{Cluster, Topology};
use crate::view::{Liveness, ServiceView};

/// The largest rate, in requests per second. Larger values are bogus, and are clamped so that sums stay finite.
pub(super) const MOST: f64 = 1e12;

/// The least capacity, in requests per second.
pub(super) const LEAST: f64 = 1e-3;

/// The smallest fraction of its weight that a serving locality has. It equals the lowest `warmup.minPercent`.
const COLDEST: f64 = 0.01;

/// The service's endpoints in one zone of one cluster. Vectors "by destination" follow [`World::destinations`].
pub(super) struct Destination<'a> {
    pub(super) locality: &'a Locality,
    /// Its cluster, if the topology knows it.
    pub(super) cluster: Option<&'a Cluster>,
    pub(super) ready: u32,
    pub(super) total: u32,
    /// The endpoints that are not terminating: the denominator of the ready fraction.
    pub(super) not_terminating: u32,
    /// The ready endpoints' total weight, reduced for warm-up but not for drains; 0 if none takes traffic.
    pub(super) weight: f64,
    /// The configured requests per second that saturate it, ignoring drains.
    pub(super) capacity: Option<f64>,
    /// The drain in force here.
    pub(super) drain: Option<&'a ActiveDrain>,
    /// Whether its cluster has failed.
    pub(super) failed: bool,
}

impl Destination<'_> {
    /// The fraction of its capacity that drains leave.
    pub(super) fn undrained(&self) -> f64 {
        self.drain.map_or(1.0, |drain| f64::from(100 - drain.percent.min(100)) / 100.0)
    }
}

/// Everything that a plan is made from.
pub(super) struct World<'a> {
    pub(super) view: &'a ServiceView,
    pub(super) topology: &'a Topology,
    pub(super) policy: &'a EffectivePolicy,
    /// The policy with all fields, if the caller has it.
    pub(super) full_policy: Option<&'a Effective>,
    /// The localities that list an endpoint, sorted.
    pub(super) destinations: Vec<Destination<'a>>,
    /// The target utilization, above 0.
    pub(super) target: f64,
}

impl<'a> World<'a> {
    pub(super) fn new(view: &'a ServiceView, topology: &'a Topology, policy: &'a EffectivePolicy) -> Self {
        // A target of 0 would leave no room anywhere, so no split could be computed.
        let target = f64::from(policy.locality.target_utilization_percent.max(1)) / 100.0;
        let per_weight = match policy.capacity {
            Some(Capacity::RequestsPerSecond(rps)) => Some(rps),
            // A concurrency cannot be converted to requests per second without a latency.
            Some(Capacity::ConcurrentRequests(_)) | None => None,
        };
        let destinations =
            view.localities.iter().filter(|(_, facts)| facts.endpoints.total > 0).map(|(locality, facts)| {
                let counts = &facts.endpoints;
                let failed = view.liveness_of(&locality.cluster) == Liveness::Failed;
                let ready = counts.ready.min(counts.total);
                let listed = if failed || ready == 0 { 0.0 } else { counts.ready_weight.max(u64::from(ready)) as f64 };
                let warm = warm(listed, facts.cold_weight);
                let weight = listed * warm;
                let known = facts.capacity.map(|capacity| capacity * warm);
                let capacity = known.or_else(|| per_weight.map(|rps| rps * weight)).filter(|capacity| *capacity > 0.0);
                Destination {
                    locality,
                    cluster: topology.cluster(&locality.cluster),
                    ready,
                    total: counts.total,
                    not_terminating: counts.not_terminating(),
                    weight,
                    capacity: capacity.map(|capacity| capacity.clamp(LEAST, MOST)),
                    drain: drain_at(policy, locality),
                    failed,
                }
            });
        Self { view, topology, policy, full_policy: None, destinations: spoilt(destinations.collect()), target }
    }
}

/// The drain in effect at `place`: the one with the highest percentage and, on a tie, the fastest.
pub(super) fn drain_at<'a>(policy: &'a EffectivePolicy, place: &Locality) -> Option<&'a ActiveDrain> {
    let drains = policy.drains.iter().filter(|drain| drain.scope.contains(place));
    drains.max_by_key(|drain| (drain.percent, Reverse(drain.over), Reverse(&drain.name)))
}

/// The fraction of a locality's weight that is warm. It is never 0, so a cold locality does not look failed.
pub(super) fn warm(weight: f64, cold: f64) -> f64 {
    if weight > 0.0 && cold > 0.0 { (1.0 - cold / weight).max(COLDEST) } else { 1.0 }
}

/// `overprovisioning × ready/staying`, at most 1: the fraction of its load that a locality or a group carries.
pub(super) fn fraction(policy: &EffectivePolicy, ready: f64, not_terminating: f64) -> f64 {
    let overprovisioning = f64::from(policy.locality.overprovisioning_percent) / 100.0;
    if not_terminating > 0.0 { (overprovisioning * ready / not_terminating).min(1.0) } else { 0.0 }
}
