//! One solve for all sources of a service: readiness, capacity and path limits, in that order.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

use super::Plan;
use super::balance::{Levels, balance};
use super::capacity::Capacities;
use super::limits::enforce;
use super::readiness::Allocation;
use super::sites::World;
use super::source::{Rule, Source, spilling};
use super::target::Planner;
use super::tiers::Layout;
use crate::feedback::Feedback;
use crate::names::Locality;
use crate::policy::EffectivePolicy;
use crate::topology::Topology;
use crate::view::{Liveness, ServiceView};

/// Utilizations that differ by less than this are equal.
const SAME: f64 = 1e-6;

/// Where `client`'s traffic for the viewed service belongs. The same input gives the same plan, on every control plane.
#[must_use]
pub fn target(view: &ServiceView, client: &Locality, topology: &Topology, policy: &EffectivePolicy) -> Plan {
    Solution::new(view, topology, policy, &Feedback::default()).plan(client)
}

/// Where the traffic of all sources of one service port belongs. The same input gives the same solution on every control
/// plane. The work that the sources share is done once, when it is first needed.
pub struct Solution<'a> {
    pub(super) world: World<'a>,
    pub(super) layout: Layout<'a>,
    pub(super) capacities: Capacities,
    feedback: &'a Feedback,
    cluster_local: Option<&'a BTreeMap<Locality, f64>>,
    solved: OnceLock<Solved>,
}

impl fmt::Debug for Solution<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Solution").field("service", &self.world.view.service).finish_non_exhaustive()
    }
}

/// The sources with a known demand, and where their load goes.
pub(super) struct Solved {
    /// Sorted by locality, with the cluster-local ones last.
    pub(super) sources: Vec<Source>,
    /// By source.
    pub(super) allocations: Vec<Allocation>,
    /// By site: requests per second.
    pub(super) load: Vec<f64>,
    /// By site; empty if no capacity is known.
    pub(super) pressure: Vec<Pressure>,
}

/// How a site's planned utilization compares with the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pressure {
    /// It is below the target.
    Spare,
    /// It is at the target, or within the tolerance above it.
    Full,
    /// It is above the target because its load has nowhere cooler to go.
    Overload,
}

impl<'a> Solution<'a> {
    /// The solution for the viewed service.
    #[must_use]
    pub fn new(
        view: &'a ServiceView,
        topology: &'a Topology,
        policy: &'a EffectivePolicy,
        feedback: &'a Feedback,
    ) -> Self {
        let world = World::new(view, topology, policy);
        let (layout, capacities) = (Layout::new(&world), Capacities::new(&world, &feedback.estimates));
        Self { world, layout, capacities, feedback, cluster_local: None, solved: OnceLock::new() }
    }

    /// Adds the requests per second, by source, to the service's cluster-local name. They use capacity and cannot move.
    #[must_use]
    pub fn with_cluster_local(self, demand: &'a BTreeMap<Locality, f64>) -> Self {
        Self { cluster_local: Some(demand), solved: OnceLock::new(), ..self }
    }

    /// Where `client`'s traffic belongs.
    #[must_use]
    pub fn plan(&self, client: &Locality) -> Plan {
        // Without capacities, sources do not affect each other.
        let solved = self.capacities.known.then(|| self.solved());
        if let Some(solved) = solved
            && let Ok(at) = solved.sources.binary_search_by_key(&(false, client), |s| (s.cluster_local, &s.locality))
        {
            return Planner::new(self, Some(solved), &solved.sources[at], &solved.allocations[at]).plan();
        }
        let source = Source::new(&self.world, &self.layout, self.feedback, client, None, false);
        let mut allocation = source.by_readiness(&self.world, &self.capacities);
        if source.has_caps() {
            let load = solved.map_or_else(|| vec![0.0; self.world.sites.len()], |solved| solved.load.clone());
            enforce(&self.world, &self.capacities, [(&source, &mut allocation.shares[..])].into_iter(), load);
        }
        Planner::new(self, solved, &source, &allocation).plan()
    }

    pub(super) fn solved(&self) -> &Solved {
        self.solved.get_or_init(|| {
            let sources = self.sources();
            let is_fixed = |source: &Source| self.feedback.fixed.contains(&source.locality.cluster);
            let mut pinned: Vec<_> = sources.iter().map(|_| None).collect();
            if !self.feedback.estimates.is_empty() && sources.iter().any(is_fixed) {
                let configured = Capacities::new(&self.world, &BTreeMap::new());
                let (theirs, _) = solve(&self.world, &configured, &sources, pinned);
                pinned = sources.iter().zip(theirs).map(|(source, own)| is_fixed(source).then_some(own)).collect();
            }
            let (allocations, Levels(levels)) = solve(&self.world, &self.capacities, &sources, pinned);
            let load = load(&self.world, sources.iter().zip(&allocations));
            let (target, usable) = (self.world.target, &self.capacities.usable);
            let pressure = |(site, level): (usize, f64)| match load[site] / usable[site] {
                utilization if utilization > target + SAME && level > target + SAME => Pressure::Overload,
                utilization if utilization > target - SAME => Pressure::Full,
                _ => Pressure::Spare,
            };
            let pressure = levels.into_iter().enumerate().map(pressure).collect();
            Solved { sources, allocations, load, pressure }
        })
    }

    /// The sources with a known demand. That of a failed cluster no longer counts.
    fn sources(&self) -> Vec<Source> {
        let view = self.world.view;
        let local = self.cluster_local.into_iter().flatten().map(|demand| (demand, true));
        let all = view.demand.iter().map(|demand| (demand, false)).chain(local);
        all.filter(|((source, demand), _)| **demand >= 0.0 && view.liveness_of(&source.cluster) != Liveness::Failed)
            .map(|((source, demand), local)| {
                Source::new(&self.world, &self.layout, self.feedback, source, Some(*demand), local)
            })
            .collect()
    }
}

/// The allocation of each source. Those in `pinned` are given, and the others work around them.
fn solve(
    world: &World<'_>,
    capacities: &Capacities,
    sources: &[Source],
    pinned: Vec<Option<Allocation>>,
) -> (Vec<Allocation>, Levels) {
    let given: Vec<_> = pinned.iter().map(Option::is_some).collect();
    let capped = |at: usize| !given[at] && sources[at].has_caps();
    let (mut allocations, levels) = by_capacity(world, capacities, sources, pinned);
    if !(0..sources.len()).any(capped) {
        return (allocations, levels);
    }
    let load = load(world, sources.iter().zip(&allocations));
    let limited = allocations.iter_mut().enumerate().filter(|(at, _)| capped(*at));
    enforce(world, capacities, limited.map(|(at, own)| (&sources[at], &mut own.shares[..])), load);
    // The other sources make room for the load that has moved.
    let pinned = allocations.into_iter().enumerate().map(|(at, own)| (given[at] || capped(at)).then_some(own));
    by_capacity(world, capacities, sources, pinned.collect())
}

/// Like [`solve`], without the caps on degraded paths.
fn by_capacity(
    world: &World<'_>,
    capacities: &Capacities,
    sources: &[Source],
    pinned: Vec<Option<Allocation>>,
) -> (Vec<Allocation>, Levels) {
    let (mut allocations, mut streams, mut owners) = (Vec::new(), Vec::new(), Vec::new());
    let empty = |overload| Allocation { shares: vec![0.0; world.sites.len()], overload };
    for (source, pinned) in sources.iter().zip(pinned) {
        allocations.push(pinned.unwrap_or_else(|| match source.rule(world, capacities) {
            Rule::Readiness => source.by_readiness(world, capacities),
            Rule::Estimates => {
                let Allocation { shares, overload } = source.by_readiness(world, capacities);
                let weights = &capacities.supply(source.drains).weight;
                streams.extend(spilling(source.rungs(), &shares, source.rate(), weights));
                empty(overload)
            }
            Rule::Configuration => {
                streams.push(source.stream(capacities));
                empty(false)
            }
        }));
        owners.resize(streams.len(), allocations.len() - 1);
    }
    if !capacities.known {
        return (allocations, Levels(Vec::new()));
    }
    let pinned = load(world, sources.iter().zip(&allocations));
    let (sent, levels) = balance(&streams, &pinned, &capacities.usable, world.target);
    for (owner, sent) in owners.into_iter().zip(sent) {
        let rate = sources[owner].rate();
        allocations[owner].shares.iter_mut().zip(sent).for_each(|(share, sent)| *share += sent / rate);
    }
    (allocations, levels)
}

/// Requests per second by site.
fn load<'a>(world: &World<'_>, sources: impl Iterator<Item = (&'a Source, &'a Allocation)>) -> Vec<f64> {
    let mut load = vec![0.0; world.sites.len()];
    for (source, allocation) in sources {
        let demand = source.demand.unwrap_or_default();
        load.iter_mut().zip(&allocation.shares).for_each(|(load, share)| *load += share * demand);
    }
    load
}
