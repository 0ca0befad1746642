//! One source of traffic: the destinations that it may use, and the load that it gives the solver.

use std::borrow::Cow;

use super::capacity::Capacities;
use super::destinations::{MOST, World};
use super::flow::Stream;
use super::limits::limits_of;
use super::readiness::{Allocation, by_readiness};
use super::tiers::{FAILOVER, FailoverOrder, Group, Layout, Rank, TierGroups, only};
use crate::feedback::{Feedback, Limit};
use crate::names::Locality;

/// The demand assumed for an idle source, in requests per second, because it still needs a split.
const TRICKLE: f64 = 1e-6;

/// The clients of one locality.
pub(super) struct Source {
    pub(super) locality: Locality,
    /// Requests per second, if known.
    pub(super) demand: Option<f64>,
    /// Whether these are calls to the cluster-local name, which stay in their cluster and make no room for others.
    pub(super) cluster_local: bool,
    pub(super) failover_order: FailoverOrder,
    /// The path limits by destination; empty if there are none.
    limits: Vec<Option<Limit>>,
    /// The tiers without the unreachable destinations, if there are such destinations and another destination is ready.
    reachable: Option<Vec<TierGroups>>,
    /// Whether it obeys drains. It ignores them if they would leave it no destination.
    pub(super) drains: bool,
}

/// What makes a source's traffic leave a tier.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// The readiness rule alone.
    Readiness,
    /// The readiness rule, and then estimated capacity.
    Estimates,
    /// Configured capacity.
    Configuration,
}

impl Source {
    pub(super) fn new(
        world: &World<'_>,
        layout: &Layout<'_>,
        feedback: &Feedback,
        locality: &Locality,
        demand: Option<f64>,
        cluster_local: bool,
    ) -> Self {
        let mut failover_order = layout.failover_order(world, locality, cluster_local);
        if cluster_local {
            failover_order.tiers = only(&failover_order.tiers, |destination| {
                world.destinations[destination].locality.cluster == locality.cluster
            });
        }
        let mut limits = Vec::new();
        for (limited, limit) in limits_of(feedback, world.policy, locality) {
            limits.resize(world.destinations.len(), None);
            let named = layout.units.partition_point(|unit| unit.locality < *limited)..layout.units.len();
            for unit in named.take_while(|unit| layout.units[*unit].locality == *limited) {
                let used = |destination: &&usize| {
                    failover_order.seen[**destination].as_ref().is_some_and(|seen| seen.unit == unit)
                };
                layout.units[unit]
                    .destinations
                    .iter()
                    .filter(used)
                    .for_each(|destination| limits[*destination] = Some(limit));
            }
        }
        let is_ready = |destination: usize| world.destinations[destination].weight > 0.0;
        let reachable = limits
            .contains(&Some(Limit::Unreachable))
            .then(|| only(&failover_order.tiers, |destination| limits[destination] != Some(Limit::Unreachable)))
            .filter(|tiers| tiers.iter().flat_map(TierGroups::destinations).any(is_ready));
        let destinations =
            || reachable.as_ref().unwrap_or(&failover_order.tiers).iter().flat_map(TierGroups::destinations);
        // A path that is being tested may still be unreachable, so it counts only if no other is ready.
        let is_tested = |destination: usize| matches!(limits.get(destination), Some(Some(Limit::Recovering { .. })));
        let only_tested = destinations().filter(|destination| is_ready(*destination)).all(is_tested);
        let drains = destinations()
            .filter(|destination| only_tested || !is_tested(*destination))
            .any(|destination| is_ready(destination) && world.destinations[destination].undrained() > 0.0);
        let demand = demand.filter(|demand| *demand >= 0.0).map(|demand| demand.min(MOST));
        Self { locality: locality.clone(), demand, cluster_local, failover_order, limits, reachable, drains }
    }

    /// The tiers that may get a share.
    pub(super) fn tiers(&self) -> &[TierGroups] {
        self.reachable.as_ref().unwrap_or(&self.failover_order.tiers)
    }

    pub(super) fn limit(&self, destination: usize) -> Option<Limit> {
        *self.limits.get(destination)?
    }

    pub(super) fn is_recovering(&self, destination: usize) -> bool {
        matches!(self.limit(destination), Some(Limit::Recovering { .. }))
    }

    pub(super) fn has_limits(&self) -> bool {
        !self.limits.is_empty()
    }

    /// The destinations on its capped paths, each with the cap on its unit's share.
    pub(super) fn caps(&self) -> impl Iterator<Item = (usize, f64)> {
        let limits = self.limits.iter().enumerate().filter_map(|(destination, limit)| Some((destination, (*limit)?)));
        limits
            .filter(|(_, limit)| *limit != Limit::Unreachable)
            .map(|(destination, limit)| (destination, limit.share()))
    }

    pub(super) fn has_caps(&self) -> bool {
        self.caps().next().is_some()
    }

    /// The requests per second to plan for, above 0.
    pub(super) fn rate(&self) -> f64 {
        self.demand.unwrap_or_default().max(TRICKLE)
    }

    pub(super) fn rule(&self, world: &World<'_>, capacities: &Capacities) -> Rule {
        let weights = &capacities.supply(self.drains).weight;
        let ready = |destination: &usize| weights[*destination] > 0.0;
        let nearest = self.tiers().iter().find(|tier| tier.destinations().any(|destination| ready(&destination)));
        let Some(nearest) = nearest.filter(|_| capacities.known && self.demand.is_some()) else {
            return Rule::Readiness;
        };
        if nearest.destinations().filter(ready).all(|destination| capacities.is_configured(destination)) {
            Rule::Configuration
        } else if world.policy.locality.cluster_weights.is_some() {
            Rule::Readiness
        } else {
            Rule::Estimates
        }
    }

    pub(super) fn by_readiness(&self, world: &World<'_>, capacities: &Capacities) -> Allocation {
        by_readiness(world, self.tiers(), capacities.supply(self.drains))
    }

    /// Splits its load into a fixed allocation and the streams that the solver places.
    pub(super) fn streams<'a>(
        &'a self,
        world: &World<'_>,
        capacities: &'a Capacities,
    ) -> (Allocation, Vec<Stream<'a>>) {
        let supply = capacities.supply(self.drains);
        let nothing = |overload| Allocation { shares: vec![0.0; world.destinations.len()], overload };
        match self.rule(world, capacities) {
            Rule::Readiness => (self.by_readiness(world, capacities), Vec::new()),
            Rule::Estimates => {
                let Allocation { shares, overload } = self.by_readiness(world, capacities);
                (nothing(overload), spilling(self.tiers(), &shares, self.rate(), &supply.weight))
            }
            Rule::Configuration => {
                let ready = self
                    .tiers()
                    .iter()
                    .skip_while(|tier| tier.destinations().all(|destination| supply.weight[destination] == 0.0));
                let mut tiers: Vec<_> = ready.map(Cow::Borrowed).collect();
                // It may go anywhere, unless an estimate could be what sends it to a distant region.
                let near = tiers.partition_point(|tier| tier.rank <= reach(tiers[0].rank));
                if tiers[..near]
                    .iter()
                    .any(|tier| tier.destinations().any(|destination| capacities.is_estimated(destination)))
                {
                    tiers.truncate(near);
                }
                (nothing(false), vec![Stream { demand: self.rate(), tiers, weights: &supply.capacity }])
            }
        }
    }
}

/// The farthest rank to which errors or estimates may move load that is at `rank`.
pub(super) fn reach(rank: Rank) -> Rank {
    rank.max(FAILOVER)
}

/// One stream for each tier that has some of `shares`. It starts with those shares, and can only spill outward.
pub(super) fn spilling<'a>(
    tiers: &'a [TierGroups],
    shares: &[f64],
    demand: f64,
    weights: &'a [f64],
) -> Vec<Stream<'a>> {
    let stream = |(at, tier): (usize, &TierGroups)| {
        let used = tier.groups.iter().map(|group| (group, group.sum(shares))).filter(|(_, share)| *share > 0.0);
        let mut groups: Vec<_> =
            used.map(|(group, weight)| Group { weight, destinations: group.destinations.clone() }).collect();
        let share: f64 = groups.iter().map(|group| group.weight).sum();
        (share > 0.0).then(|| {
            groups.iter_mut().for_each(|group| group.weight /= share);
            let farther = tiers[at + 1..].iter().take_while(|farther| farther.rank <= reach(tier.rank));
            let first = Cow::Owned(TierGroups { rank: tier.rank, groups });
            let tiers = std::iter::once(first).chain(farther.map(Cow::Borrowed)).collect();
            Stream { demand: demand * share, tiers, weights }
        })
    };
    tiers.iter().enumerate().filter_map(stream).collect()
}
