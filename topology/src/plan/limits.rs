//! Enforces the caps on paths: moves the load above a cap to other destinations, as far as it may go there.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::capacity::Capacities;
use super::destinations::World;
use super::flow::{Flow, Stream};
use super::readiness::by_readiness;
use super::reroute::reroute;
use super::source::{Rule, Source, reach, spilling};
use super::target::NO_SHARE;
use super::tiers::{Rank, TierGroups, only};
use crate::feedback::{Feedback, Limit};
use crate::names::Locality;
use crate::policy::EffectivePolicy;

/// A share that is rounding error.
const NOTHING: f64 = 1e-9;

/// The limits that apply to `source`. A cap that is 1 or more, or NaN, is ignored.
#[doc(hidden)]
pub fn limits_of<'a>(
    feedback: &'a Feedback,
    policy: &EffectivePolicy,
    source: &Locality,
) -> impl Iterator<Item = (&'a Locality, Limit)> + use<'a> {
    let weighted = policy.locality.cluster_weights.is_some();
    feedback.limits.get(source).into_iter().flatten().filter_map(move |(destination, limit)| match *limit {
        Limit::Unreachable => Some((destination, Limit::Unreachable)),
        Limit::Degraded { share } if share < 1.0 && !weighted => {
            Some((destination, Limit::Degraded { share: share.max(0.0) }))
        }
        Limit::Recovering { share } if share < 1.0 => Some((destination, Limit::Recovering { share: share.max(0.0) })),
        Limit::Failing { share } if share < 1.0 && !weighted => {
            Some((destination, Limit::Failing { share: share.max(0.0) }))
        }
        Limit::Overloaded { share, failing } if share < 1.0 && !weighted => {
            Some((destination, Limit::Overloaded { share: share.max(0.0), failing }))
        }
        _ => None,
    })
}

/// A source with caps, while its load is being moved.
struct Capped<'a> {
    source: &'a Source,
    shares: &'a mut [f64],
    /// By destination: what was above its cap at the start. Load that can go nowhere returns there.
    excess: Vec<f64>,
    /// The nearest rank with such an excess.
    from: Rank,
    /// By destination: whether it is at its cap.
    closed: Vec<bool>,
    /// The share that has no destination.
    displaced: f64,
}

impl<'a> Capped<'a> {
    fn new(source: &'a Source, shares: &'a mut [f64]) -> Self {
        let before = shares.to_vec();
        let closed = vec![false; shares.len()];
        let mut capped = Self { source, shares, excess: Vec::new(), from: 0, closed, displaced: 0.0 };
        capped.cut();
        capped.excess = before.iter().zip(&*capped.shares).map(|(before, after)| before - after).collect();
        let cut =
            source.tiers().iter().find(|tier| tier.destinations().any(|destination| capped.excess[destination] > 0.0));
        Self { from: cut.map_or(0, |tier| tier.rank), ..capped }
    }

    /// Moves the shares above the caps to `displaced`. Returns whether there were any.
    fn cut(&mut self) -> bool {
        let mut units: BTreeMap<usize, (f64, Vec<usize>)> = BTreeMap::new();
        for (destination, cap) in self.source.caps() {
            if let Some(seen) = &self.source.failover_order.seen[destination] {
                units.entry(seen.unit).or_insert((cap, Vec::new())).1.push(destination);
            }
        }
        let before = self.displaced;
        for (cap, destinations) in units.into_values() {
            let share: f64 = destinations.iter().map(|destination| self.shares[*destination]).sum();
            destinations.iter().for_each(|destination| self.closed[*destination] |= share >= cap - NOTHING);
            if share > cap + NOTHING {
                destinations.iter().for_each(|destination| self.shares[*destination] *= cap / share);
                self.displaced += share - cap;
            }
        }
        self.displaced > before
    }

    /// The destinations that may take the displaced load.
    fn receivers(&self, world: &World<'_>) -> Vec<TierGroups> {
        let tiers = self.source.tiers();
        let fails = (0..self.shares.len()).any(|it| self.source.limit(it).is_some_and(Limit::is_failing));
        let within = tiers.partition_point(|tier| fails || tier.rank <= reach(self.from));
        let keeps_weights = |destination: usize| {
            let cluster = &world.destinations[destination].locality.cluster;
            let mut capped = world.destinations.iter().zip(&self.excess).filter(|(_, excess)| **excess > 0.0);
            world.policy.locality.cluster_weights.is_none() || capped.any(|(it, _)| it.locality.cluster == *cluster)
        };
        only(&tiers[..within], |destination| {
            !self.closed[destination]
                && keeps_weights(destination)
                && world.destinations[destination].drain.is_none()
                && self.source.limit(destination) != Some(Limit::Unreachable)
        })
    }

    /// Places the load that would return to recovering paths, as if they were still unreachable. Otherwise a test would send
    /// all calls to a path that may be dead.
    fn spare_recovering(&mut self, world: &World<'_>, capacities: &Capacities, load: &mut Vec<f64>) {
        let source = self.source;
        let recovering = (0..self.excess.len()).filter(|destination| source.is_recovering(*destination));
        let part = recovering.clone().map(|it| self.excess[it]).sum::<f64>() / self.excess.iter().sum::<f64>();
        if self.displaced * part <= NOTHING {
            return;
        }
        let (tiers, supply) = (only(source.tiers(), |it| !source.is_recovering(it)), capacities.supply(source.drains));
        let all = TierGroups::flat(tiers.iter().flat_map(TierGroups::destinations).collect());
        if all.destinations().all(|destination| supply.weight[destination] == 0.0) {
            return;
        }
        let staying = self.displaced * (1.0 - part);
        self.displaced -= staying;
        let mut fractions = vec![0.0; self.shares.len()];
        if source.rule(world, capacities) == Rule::Configuration {
            let tiers = tiers.iter().map(Cow::Borrowed).collect();
            let stream = Stream { demand: self.displaced_rate(), tiers, weights: &supply.capacity };
            let room = Vec::from_iter(supply.capacity.iter().map(|capacity| capacity * world.target));
            place(std::slice::from_mut(self), vec![vec![stream]], &room, load);
            all.split(&supply.capacity, |_| true, |destination, fraction| fractions[destination] = fraction);
        } else {
            fractions = by_readiness(world, &tiers, supply).shares;
        }
        self.shares.iter_mut().zip(fractions).for_each(|(share, fraction)| *share += self.displaced * fraction);
        recovering.for_each(|destination| self.excess[destination] = 0.0);
        self.displaced = staying;
    }

    fn displaced_rate(&self) -> f64 {
        self.displaced * self.source.rate()
    }
}

/// Whether some of `shares` are above the caps of `source`.
pub(super) fn exceeds_caps(source: &Source, shares: &[f64]) -> bool {
    Capped::new(source, &mut shares.to_vec()).displaced > 0.0
}

/// Applies the caps of `sources` to their shares. `load` is what all sources send to each destination with those
/// shares. Returns whether any load moved.
pub(super) fn enforce<'a>(
    world: &World<'_>,
    capacities: &Capacities,
    sources: impl Iterator<Item = (&'a Source, &'a mut [f64])>,
    // Displaced load still counts at its original destination, because it may have to return.
    mut load: Vec<f64>,
) -> bool {
    let mut sources: Vec<_> = sources.map(|(source, shares)| Capped::new(source, shares)).collect();
    sources.retain(|capped| capped.displaced > 0.0);
    let supply = capacities.supply(true);
    let by_capacity = if capacities.known { &supply.capacity } else { &supply.weight };
    let room = |utilization: f64, binds: &dyn Fn(usize) -> bool| -> Vec<f64> {
        let room = |destination: usize| {
            if binds(destination) { capacities.usable[destination] * utilization } else { f64::INFINITY }
        };
        (0..world.destinations.len()).map(room).collect()
    };
    // A receiver that ends up above its own cap is closed, so each round but the last closes one.
    let mut moving = !sources.is_empty();
    while moving {
        let receivers: Vec<_> = sources.iter().map(|capped| capped.receivers(world)).collect();
        // First tier by tier, up to the target utilization.
        let streams = sources.iter().zip(&receivers).map(|(capped, tiers)| {
            let tiers = &tiers[tiers.partition_point(|tier| tier.rank < capped.from)..];
            let demand = capped.displaced_rate();
            match capped.source.rule(world, capacities) {
                Rule::Configuration => {
                    vec![Stream { demand, tiers: tiers.iter().map(Cow::Borrowed).collect(), weights: by_capacity }]
                }
                _ => spilling(tiers, &by_readiness(world, tiers, supply).shares, demand, &supply.weight),
            }
        });
        let streams = streams.collect();
        place(&mut sources, streams, &room(world.target, &|_| capacities.known), &mut load);
        // Then evenly up to saturation, and beyond it where the capacity is only an estimate.
        for room in [room(1.0, &|_| capacities.known), room(1.0, &|destination| capacities.is_configured(destination))]
        {
            let streams = sources.iter().zip(&receivers).map(|(capped, tiers)| {
                let tiers =
                    vec![Cow::Owned(TierGroups::flat(tiers.iter().flat_map(TierGroups::destinations).collect()))];
                vec![Stream { demand: capped.displaced_rate(), tiers, weights: by_capacity }]
            });
            let streams = streams.collect();
            place(&mut sources, streams, &room, &mut load);
        }
        moving = sources.iter_mut().fold(false, |moving, capped| capped.cut() | moving);
    }
    let mut moved = false;
    for mut capped in sources {
        let cut: f64 = capped.excess.iter().sum();
        capped.spare_recovering(world, capacities, &mut load);
        let Capped { shares, excess, displaced, .. } = capped;
        let returned = displaced / excess.iter().sum::<f64>().max(f64::MIN_POSITIVE);
        shares.iter_mut().zip(excess).for_each(|(share, excess)| *share += excess * returned);
        moved |= displaced / cut < 1.0 - NO_SHARE;
    }
    moved
}

/// Places each source's `streams` as far as `room` allows.
fn place(sources: &mut [Capped<'_>], streams: Vec<Vec<Stream<'_>>>, room: &[f64], load: &mut Vec<f64>) {
    let owned = streams.into_iter().enumerate().filter(|(owner, _)| sources[*owner].displaced > NOTHING);
    let owned = owned.flat_map(|(owner, streams)| streams.into_iter().map(move |stream| (owner, stream)));
    let (owners, streams): (Vec<_>, Vec<_>) = owned.unzip();
    let mut flow = Flow::new(&streams, std::mem::take(load));
    flow.fill(room);
    reroute(&mut flow, room);
    for (owner, sent) in owners.into_iter().zip(&flow.sent) {
        let Capped { source, shares, displaced, .. } = &mut sources[owner];
        shares.iter_mut().zip(sent).for_each(|(share, sent)| *share += sent / source.rate());
        *displaced = (*displaced - sent.iter().sum::<f64>() / source.rate()).max(0.0);
    }
    *load = flow.load;
}
