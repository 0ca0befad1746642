//! One solve for all sources of a service: readiness, capacity and path limits, in that order.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

use super::Plan;
use super::balance::{Levels, balance};
use super::capacity::Capacities;
use super::destinations::World;
use super::limits::{enforce, exceeds_caps};
use super::readiness::Allocation;
use super::source::{Source, reach};
use super::target::{NO_SHARE, Planner};
use super::tiers::Layout;
use crate::feedback::Feedback;
use crate::names::Locality;
use crate::policy::EffectivePolicy;
use crate::policy::model::Effective;
use crate::topology::Topology;
use crate::view::{Liveness, ServiceView};

/// Utilizations that differ by less than this are equal.
const SAME: f64 = 1e-6;

/// Load from a degraded path may fill a destination to its configured capacity. Other sources then move away down to
/// the target utilization, which makes room for more. At the default target this many rounds clear a destination of
/// them.
const ROUNDS: usize = 5;

/// The target plan for `client`'s traffic to the service. The same input gives the same plan on every control plane.
#[must_use]
pub fn target(view: &ServiceView, client: &Locality, topology: &Topology, policy: &EffectivePolicy) -> Plan {
    Solution::new(view, topology, policy, &Feedback::default()).plan(client)
}

/// Like [`target`], with all policy fields.
#[doc(hidden)]
#[must_use]
pub fn full_target(view: &ServiceView, client: &Locality, topology: &Topology, policy: &Effective) -> Plan {
    Solution::full(view, topology, policy, &Feedback::default()).plan(client)
}

/// The target allocation for all sources of one service port. The same input gives the same solution on every control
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
    /// By destination: requests per second.
    pub(super) load: Vec<f64>,
    /// By destination; empty if no capacity is known.
    pub(super) pressure: Vec<Pressure>,
}

/// How a destination's planned utilization compares with the target.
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

    /// Like [`Solution::new`], with all policy fields. Clusters that `stayWithin` excludes appear nowhere in a plan,
    /// because the released [`OmittedBecause`](super::OmittedBecause) cannot name that reason.
    #[doc(hidden)]
    #[must_use]
    pub fn full(view: &'a ServiceView, topology: &'a Topology, policy: &'a Effective, feedback: &'a Feedback) -> Self {
        let mut solution = Self::new(view, topology, policy, feedback);
        solution.world.full_policy = Some(policy);
        solution
    }

    /// Adds the requests per second, by source, to the service's cluster-local name. They take their room first.
    #[must_use]
    pub fn with_cluster_local(self, demand: &'a BTreeMap<Locality, f64>) -> Self {
        Self { cluster_local: Some(demand), solved: OnceLock::new(), ..self }
    }

    /// The target plan for `client`'s traffic.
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
            let load = solved.map_or_else(|| vec![0.0; self.world.destinations.len()], |solved| solved.load.clone());
            enforce(&self.world, &self.capacities, [(&source, &mut allocation.shares[..])].into_iter(), load);
        }
        Planner::new(self, solved, &source, &allocation).plan()
    }

    pub(super) fn solved(&self) -> &Solved {
        self.solved.get_or_init(|| {
            let sources = self.sources();
            let is_fixed = |source: &Source| self.feedback.fixed.contains(&source.locality.cluster);
            let as_configured = (!self.feedback.estimates.is_empty() && sources.iter().any(is_fixed)).then(|| {
                let configured = Capacities::new(&self.world, &BTreeMap::new());
                solve_names(&self.world, &configured, &sources, |_| Freedom::Free).0
            });
            let freedom = |at: usize| match as_configured.as_ref().filter(|_| is_fixed(&sources[at])) {
                Some(allocations) => Freedom::Pinned(allocations[at].clone()),
                None => Freedom::Free,
            };
            let (allocations, Levels(levels)) = solve_names(&self.world, &self.capacities, &sources, freedom);
            let load = load(&self.world, sources.iter().zip(&allocations));
            let (target, usable) = (self.world.target, &self.capacities.usable);
            let pressure = |(destination, level): (usize, f64)| match load[destination] / usable[destination] {
                utilization if utilization > target + SAME && level > target + SAME => Pressure::Overload,
                utilization if utilization > target - SAME => Pressure::Full,
                _ => Pressure::Spare,
            };
            let pressure = levels.into_iter().enumerate().map(pressure).collect();
            Solved { sources, allocations, load, pressure }
        })
    }

    /// The sources with a known demand, except those in failed clusters.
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

/// How far the solver may move a source's load.
enum Freedom<'a> {
    /// Wherever its rule allows.
    Free,
    /// It has this allocation, and makes room for load from other sources' degraded paths. Their errors must not send
    /// its calls to a distant region or to the destinations marked here, so it uses those only if it already does.
    Yielding(Allocation, &'a [bool]),
    /// Not at all: the others work around it.
    Pinned(Allocation),
}

/// Places the calls to the cluster-local name by themselves, as their own plans do, and the others around them.
fn solve_names<'a>(
    world: &World<'_>,
    capacities: &Capacities,
    sources: &[Source],
    freedom: impl Fn(usize) -> Freedom<'a>,
) -> (Vec<Allocation>, Levels) {
    let federated = sources.partition_point(|source| !source.cluster_local);
    let mut all = Vec::from_iter((0..sources.len()).map(freedom));
    if federated < sources.len() {
        let (local, _) = solve(world, capacities, &sources[federated..], all.split_off(federated));
        all.extend(local.into_iter().map(Freedom::Pinned));
    }
    solve(world, capacities, sources, all)
}

/// The allocation of each source.
fn solve(
    world: &World<'_>,
    capacities: &Capacities,
    sources: &[Source],
    freedom: Vec<Freedom<'_>>,
) -> (Vec<Allocation>, Levels) {
    let mut pinned: Vec<_> = freedom.iter().map(|freedom| matches!(freedom, Freedom::Pinned(_))).collect();
    let capped: Vec<_> = sources.iter().zip(&pinned).map(|(source, pinned)| !pinned && source.has_caps()).collect();
    let mut degraded = vec![false; world.destinations.len()];
    sources.iter().flat_map(Source::caps).for_each(|(destination, _)| degraded[destination] = true);
    let (mut allocations, mut levels) = by_capacity(world, capacities, sources, freedom);
    for round in 1..=ROUNDS {
        // Until its caps bind, a source is placed as if it had none, provided that another round can enforce them.
        for (at, own) in allocations.iter().enumerate().filter(|(at, _)| capped[*at]) {
            pinned[at] = pinned[at] || round == ROUNDS || exceeds_caps(&sources[at], &own.shares);
        }
        let load = load(world, sources.iter().zip(&allocations));
        let limited = allocations.iter_mut().enumerate().filter(|(at, _)| capped[*at]);
        if !enforce(world, capacities, limited.map(|(at, own)| (&sources[at], &mut own.shares[..])), load) {
            break;
        }
        let freedom = |(at, own): (usize, Allocation)| {
            if pinned[at] { Freedom::Pinned(own) } else { Freedom::Yielding(own, &degraded) }
        };
        let freedom = allocations.into_iter().enumerate().map(freedom).collect();
        (allocations, levels) = by_capacity(world, capacities, sources, freedom);
    }
    (allocations, levels)
}

/// Like [`solve`], without the caps on degraded paths.
fn by_capacity(
    world: &World<'_>,
    capacities: &Capacities,
    sources: &[Source],
    freedom: Vec<Freedom<'_>>,
) -> (Vec<Allocation>, Levels) {
    let (mut allocations, mut streams, mut owners) = (Vec::new(), Vec::new(), Vec::new());
    for (source, freedom) in sources.iter().zip(freedom) {
        let (allocation, mut own) = match freedom {
            Freedom::Pinned(allocation) => (allocation, Vec::new()),
            Freedom::Free => source.streams(world, capacities),
            Freedom::Yielding(before, degraded) => {
                let uses = |destination: usize| before.shares[destination] > NO_SHARE;
                let farthest =
                    source.tiers().iter().rfind(|tier| tier.destinations().any(uses)).map_or(0, |tier| tier.rank);
                let (allocation, mut streams) = source.streams(world, capacities);
                streams.iter_mut().for_each(|stream| {
                    stream.restrict(reach(farthest), |destination| uses(destination) || !degraded[destination])
                });
                (allocation, streams)
            }
        };
        streams.append(&mut own);
        owners.resize(streams.len(), allocations.len());
        allocations.push(allocation);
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

/// Requests per second by destination.
fn load<'a>(world: &World<'_>, sources: impl Iterator<Item = (&'a Source, &'a Allocation)>) -> Vec<f64> {
    let mut load = vec![0.0; world.destinations.len()];
    for (source, allocation) in sources {
        let demand = source.demand.unwrap_or_default();
        load.iter_mut().zip(&allocation.shares).for_each(|(load, share)| *load += share * demand);
    }
    load
}
