//! Turns one source's shares into a plan: gives every other locality a standby priority, and each share a reason.

use std::num::NonZeroU32;

use super::capacity::Supply;
use super::destinations::fraction;
use super::readiness::{Allocation, allocate, by_readiness};
use super::solution::{Pressure, Solution, Solved};
use super::source::{Rule, Source};
use super::tiers::{self, Group, Rank, Seen, TierGroups, only};
use super::{Carries, Omitted, Plan, PlannedLocality, Reason, Tier, spoilt};
use crate::feedback::Limit;

/// Weights of a priority sum to about this much; a share below a ten-thousandth rounds up to one.
const WEIGHT_SCALE: f64 = 10_000.0;

/// Weights that are larger than ten steps are multiples of this, so that noise does not churn them.
const WEIGHT_STEP: u32 = 10;

/// A share below this is rounding error.
pub(super) const NO_SHARE: f64 = 1e-6;

/// Makes one source's plan.
pub(super) struct Planner<'a> {
    solution: &'a Solution<'a>,
    /// `None` if no capacity is known.
    solved: Option<&'a Solved>,
    source: &'a Source,
    allocation: &'a Allocation,
    rule: Rule,
    /// By destination: whether it is in a priority.
    placed: Vec<bool>,
}

/// A unit and its share of a priority.
type Taken<'a> = (&'a Seen, f64);

impl<'a> Planner<'a> {
    pub(super) fn new(
        solution: &'a Solution<'a>,
        solved: Option<&'a Solved>,
        source: &'a Source,
        allocation: &'a Allocation,
    ) -> Self {
        let rule = source.rule(&solution.world, &solution.capacities);
        Self { solution, solved, source, allocation, rule, placed: vec![false; solution.world.destinations.len()] }
    }

    pub(super) fn plan(mut self) -> Plan {
        let source = self.source;
        let first = self.take(&self.allocation.shares);
        let farthest = first.last().map_or(0, |(seen, _)| seen.rank);
        let mut priorities = vec![self.first_priority(&first)];
        // Standbys, best first: healthy, degraded, drained, unreachable.
        let healthy: fn(Option<Limit>) -> bool = |limit| limit.is_none();
        let reachable: fn(Option<Limit>) -> bool = |limit| limit != Some(Limit::Unreachable);
        let any: fn(Option<Limit>) -> bool = |_| true;
        if source.has_limits() {
            for (admits, drains) in [(healthy, true), (reachable, true), (reachable, false), (any, true), (any, false)]
            {
                let tiers = only(&source.failover_order.tiers, |destination| admits(source.limit(destination)));
                self.standbys(&tiers, drains, farthest, &mut priorities);
            }
        } else {
            for drains in [true, false] {
                self.standbys(&source.failover_order.tiers, drains, farthest, &mut priorities);
            }
        }
        priorities.push(self.unhealthy());
        priorities.retain(|priority| !priority.is_empty());
        let omitted = source.failover_order.omitted.iter();
        let omitted = omitted.map(|(cluster, because)| Omitted { cluster: cluster.clone(), because: because.clone() });
        let service = self.solution.world.view.service.clone();
        spoilt(Plan { service, client: source.locality.clone(), priorities, omitted: omitted.collect() })
    }

    fn destinations(&self, seen: &Seen) -> &'a [usize] {
        &self.solution.layout.units[seen.unit].destinations
    }

    /// The units that have some of `shares`, nearest first. They count as placed from now on.
    fn take(&mut self, shares: &[f64]) -> Vec<Taken<'a>> {
        let destinations = shares.iter().zip(&self.source.failover_order.seen).filter(|(share, _)| **share > NO_SHARE);
        let mut taken: Vec<Taken<'a>> = Vec::with_capacity(shares.iter().filter(|share| **share > NO_SHARE).count());
        taken.extend(destinations.filter_map(|(share, seen)| Some((seen.as_ref()?, *share))));
        taken.sort_by_key(|(seen, _)| (seen.rank, seen.unit));
        taken.dedup_by(|(seen, share), (first, total)| {
            *total += if seen.unit == first.unit { *share } else { 0.0 };
            seen.unit == first.unit
        });
        for (seen, _) in &taken {
            self.destinations(seen).iter().for_each(|destination| self.placed[*destination] = true);
        }
        taken
    }

    fn first_priority(&self, taken: &[Taken<'_>]) -> Vec<PlannedLocality> {
        let weight = if self.source.has_caps() { exact_weight } else { weight };
        let sum: f64 = taken.iter().map(|(_, share)| f64::from(weight(*share).get())).sum();
        let planned = taken.iter().map(|(seen, share)| {
            let weight = weight(*share);
            self.planned(seen, weight, f64::from(weight.get()) / sum, self.reason(seen, *share, taken))
        });
        planned.collect()
    }

    /// Adds priorities for the ready destinations of `tiers`, each weighted as if all higher priorities had failed.
    fn standbys(
        &mut self,
        mut tiers: &[TierGroups],
        drains: bool,
        farthest: Rank,
        priorities: &mut Vec<Vec<PlannedLocality>>,
    ) {
        if !self.placed.contains(&false) {
            return;
        }
        let mut supply = self.solution.capacities.supply(drains).clone();
        let remove = |supply: &mut Supply, destination: usize| {
            (supply.ready[destination], supply.weight[destination], supply.capacity[destination]) = (0.0, 0.0, 0.0);
        };
        (0..self.placed.len())
            .filter(|destination| self.placed[*destination])
            .for_each(|destination| remove(&mut supply, destination));
        while let Some(nearest) =
            tiers.iter().position(|tier| tier.destinations().any(|destination| supply.weight[destination] > 0.0))
        {
            tiers = &tiers[nearest..];
            let taken = self.take(&self.standby_shares(tiers, &supply));
            if taken.is_empty() {
                break;
            }
            taken
                .iter()
                .flat_map(|(seen, _)| self.destinations(seen))
                .for_each(|destination| remove(&mut supply, *destination));
            let planned = |(seen, share): Taken<'_>| self.planned(seen, weight(share), 0.0, self.spare(seen, farthest));
            priorities.push(taken.iter().copied().map(planned).collect());
        }
    }

    /// Assumes that other sources do not move, because a real failure triggers a new solve.
    fn standby_shares(&self, tiers: &[TierGroups], supply: &Supply) -> Vec<f64> {
        let world = &self.solution.world;
        let Some(solved) = self.solved.filter(|_| self.rule == Rule::Configuration) else {
            return by_readiness(world, tiers, supply).shares;
        };
        let spare =
            |destination: &usize| (supply.capacity[*destination] * world.target - solved.load[*destination]).max(0.0);
        let carries = |group: &Group, offered: f64| {
            (group.destinations.iter().map(spare).sum::<f64>() / (offered * self.source.rate())).min(1.0)
        };
        allocate(tiers, &supply.capacity, carries).shares
    }

    /// The last priority, which holds the unusable localities.
    fn unhealthy(&mut self) -> Vec<PlannedLocality> {
        let rest: Vec<_> = self.placed.iter().map(|placed| f64::from(u8::from(!placed))).collect();
        let planned = self.take(&rest).into_iter().map(|(seen, _)| {
            let failed =
                self.destinations(seen).iter().all(|destination| self.solution.world.destinations[*destination].failed);
            let because = if failed { Reason::ClusterFailed } else { Reason::NothingReady };
            PlannedLocality { unhealthy: true, ..self.planned(seen, NonZeroU32::MIN, 0.0, because) }
        });
        planned.collect()
    }

    fn planned(&self, seen: &Seen, weight: NonZeroU32, share: f64, because: Reason) -> PlannedLocality {
        let Solution { world, layout, capacities, .. } = self.solution;
        let unit = &layout.units[seen.unit];
        let destinations = || unit.destinations.iter().map(|destination| &world.destinations[*destination]);
        let sum = |by_destination: &[f64]| {
            unit.destinations.iter().fold(0.0, |sum, destination| sum + by_destination[*destination])
        };
        let supply = capacities.supply(true);
        let carries = if self.rule == Rule::Readiness || unit.destinations.iter().any(|at| capacities.is_guessed(*at)) {
            let not_terminating = destinations().map(|destination| f64::from(destination.not_terminating)).sum();
            Carries::FractionOfLoad(fraction(world.policy, sum(&supply.ready), not_terminating))
        } else {
            Carries::RequestsPerSecond(sum(&supply.capacity) * world.target)
        };
        PlannedLocality {
            locality: unit.locality.clone(),
            route: unit.route,
            weight,
            share,
            tier: seen.tier.clone(),
            ready: destinations()
                .filter(|destination| !destination.failed)
                .fold(0, |sum, destination| sum.saturating_add(destination.ready)),
            total: destinations().fold(0, |sum, destination| sum.saturating_add(destination.total)),
            carries,
            because,
            unhealthy: false,
        }
    }

    /// The pressure on the unit's coolest ready destination, if capacity matters to this source.
    fn pressure(&self, seen: &Seen) -> Pressure {
        let Some(solved) = self.solved.filter(|_| self.rule != Rule::Readiness) else { return Pressure::Spare };
        let weights = &self.solution.capacities.supply(self.source.drains).weight;
        let ready = self.destinations(seen).iter().filter(|destination| weights[**destination] > 0.0);
        ready.map(|destination| solved.pressure[*destination]).min().unwrap_or(Pressure::Spare)
    }

    fn limit(&self, seen: &Seen) -> Option<Limit> {
        self.source.limit(self.destinations(seen)[0])
    }

    /// The name of the unit's drain, if all its ready destinations are drained. Otherwise the other zones still take
    /// traffic.
    fn drain(&self, seen: &Seen) -> Option<String> {
        let destinations =
            self.destinations(seen).iter().map(|destination| &self.solution.world.destinations[*destination]);
        let mut drains =
            destinations.filter(|destination| destination.weight > 0.0).map(|destination| destination.drain);
        let first = drains.next()??;
        drains.all(|drain| drain.is_some()).then(|| first.name.clone())
    }

    /// A [`Reason::Full`], which includes the demand only if capacity is what limits the unit.
    fn full(&self, seen: &Seen) -> Reason {
        let demand = self.source.demand.filter(|_| self.pressure(seen) > Pressure::Spare);
        let target = self.solution.world.policy.locality.target_utilization_percent;
        Reason::Full { demand, target_utilization_percent: demand.map(|_| target) }
    }

    /// Why a unit with ready endpoints has no share.
    fn spare(&self, seen: &Seen, farthest: Rank) -> Reason {
        let has_room = farthest < seen.rank && self.pressure(seen) == Pressure::Spare;
        match (self.drain(seen), self.limit(seen)) {
            (Some(drain), _) => Reason::Drained { drain },
            (None, Some(Limit::Unreachable)) => Reason::NothingReady,
            (None, _) if has_room => Reason::NearerHasRoom { tier: tiers::name(farthest).to_owned() },
            (None, _) => self.full(seen),
        }
    }

    /// Why a unit of the first priority has its share.
    fn reason(&self, seen: &Seen, share: f64, taken: &[Taken<'_>]) -> Reason {
        let pressure = self.pressure(seen);
        let capped =
            self.limit(seen).is_some_and(|limit| limit != Limit::Unreachable && share > limit.share() - NO_SHARE);
        // Load that fits nowhere does not explain a share that its limit holds down.
        let is_held = capped && self.limit(seen).is_some_and(|limit| share < limit.share() + NO_SHARE);
        match self.drain(seen) {
            Some(drain) if self.source.drains => return Reason::Drained { drain },
            Some(drain) => return Reason::DrainedButLast { drain },
            None if (self.allocation.overload && !is_held) || pressure == Pressure::Overload => {
                return Reason::Overload;
            }
            None if capped || (pressure == Pressure::Full && taken.len() > 1) => return self.full(seen),
            None => {}
        }
        let is_at = |end: Option<&Taken<'_>>| end.is_some_and(|(other, _)| other.rank == seen.rank);
        let (nearest, farthest) = (is_at(taken.first()), is_at(taken.last()));
        self.by_weight(seen, farthest).unwrap_or_else(|| match (nearest, farthest) {
            (true, true) => Reason::Nearest,
            (_, false) => self.full(seen),
            (false, true) => Reason::TakesExcess,
        })
    }

    /// The reason in a tier of weighted groups, by whether this group gets its weighted share, less, or more.
    fn by_weight(&self, seen: &Seen, farthest: bool) -> Option<Reason> {
        if !matches!(seen.tier, Tier::Failover { .. } | Tier::Weighted { .. }) {
            return None;
        }
        let tier = self.source.tiers().iter().find(|tier| tier.rank == seen.rank)?;
        let group = tier.groups.iter().find(|group| group.destinations.contains(&self.destinations(seen)[0]))?;
        let weights = &self.solution.capacities.supply(self.source.drains).weight;
        let live =
            tier.groups.iter().filter(|group| group.destinations.iter().any(|destination| weights[*destination] > 0.0));
        let shares = &self.allocation.shares;
        let tier_share: f64 = tier.groups.iter().map(|group| group.sum(shares)).sum();
        let part = tier_share * group.weight / live.map(|group| group.weight).sum::<f64>();
        Some(match group.sum(shares) {
            given if given < part - NO_SHARE => self.full(seen),
            given if given > part + NO_SHARE => Reason::TakesExcess,
            _ if farthest => Reason::ByWeight,
            _ => self.full(seen),
        })
    }
}

/// A share as a weight: quantised, at least 1.
pub(super) fn weight(share: f64) -> NonZeroU32 {
    let fine = exact_weight(share).get();
    let coarse = if fine < 10 * WEIGHT_STEP { fine } else { (fine + WEIGHT_STEP / 2) / WEIGHT_STEP * WEIGHT_STEP };
    NonZeroU32::new(coarse).unwrap_or(NonZeroU32::MIN)
}

/// A share as a weight, at least 1, as precisely as the cap on a degraded path needs it.
pub(super) fn exact_weight(share: f64) -> NonZeroU32 {
    NonZeroU32::new((share.clamp(0.0, 1.0) * WEIGHT_SCALE + 0.5) as u32).unwrap_or(NonZeroU32::MIN)
}
