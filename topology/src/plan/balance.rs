//! The solver: minimizes utilization above the target, hottest destination first, and within that keeps load near its
//! source.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::flow::{Flow, Offer, Stream};
use super::readiness::spread;
use super::reroute::reroute;
use super::spoilt;
use super::tiers::TierGroups;

/// A destination keeps an excess of up to this much utilization: moving it would gain too little.
pub(crate) const TOLERANCE: f64 = 0.05;

/// The tolerance fades out by this multiple of itself, so that shares do not jump at its edge.
const FADED: f64 = 3.0;

/// A destination's room is enlarged by this fraction, so that load that fits exactly is not lost to rounding.
const MARGIN: f64 = 1e-8;

/// The least utilization that each destination can be held to. It is never below the target.
pub(super) struct Levels(pub(super) Vec<f64>);

/// Places `streams` on destinations of `capacity` that already carry `pinned`. Returns the requests per second by
/// stream and destination.
pub(super) fn balance(
    streams: &[Stream<'_>],
    pinned: &[f64],
    capacity: &[f64],
    target: f64,
) -> (Vec<Vec<f64>>, Levels) {
    let Levels(levels) = spoilt(levels(streams, pinned, capacity, target));
    let room = |destination: usize, extra: f64| (levels[destination] + extra) * capacity[destination] * (1.0 + MARGIN);
    let destinations = 0..capacity.len();
    let mut flow = Flow::new(streams, pinned.to_vec());
    let mut offered = pinned.to_vec();
    let tolerant = |offers: &[Offer<'_>], load: &[f64]| {
        offered.iter_mut().zip(load).for_each(|(offered, load)| *offered = offered.max(*load));
        offers.iter().for_each(|offer| offer.add_to(&mut offered));
        let kept = |destination: usize| tolerated(levels[destination], offered[destination] / capacity[destination]);
        destinations
            .clone()
            .map(|destination| if capacity[destination] > 0.0 { room(destination, kept(destination)) } else { 0.0 })
            .collect()
    };
    flow.fill_with(tolerant);
    reroute(&mut flow, &destinations.map(|destination| room(destination, 0.0)).collect::<Vec<_>>());
    let Flow { mut sent, left, .. } = flow;
    // The levels leave room for all load, unless the inputs exceed floating-point precision.
    for ((stream, sent), left) in streams.iter().zip(&mut sent).zip(left) {
        if left > stream.demand * MARGIN {
            spread(sent, stream.destinations(), stream.weights, left);
        }
    }
    (sent, Levels(levels))
}

/// How much utilization above its `level` a destination keeps, if it is `offered` that much.
fn tolerated(level: f64, offered: f64) -> f64 {
    // The tolerance must not saturate a destination that could stay unsaturated.
    let tolerance = TOLERANCE.min((level - 1.0).abs());
    let excess = offered - level;
    excess.min((FADED * tolerance - excess) / (FADED - 1.0)).max(0.0)
}

/// Tries one level for all destinations. If some load does not fit, the destinations that it can reach need a higher
/// level and the others a lower one, so each side is a smaller problem of the same kind.
fn levels(streams: &[Stream<'_>], pinned: &[f64], capacity: &[f64], target: f64) -> Levels {
    // Only the set of usable destinations matters here, and most streams share theirs with others.
    let mut by_set: BTreeMap<Vec<bool>, f64> = BTreeMap::new();
    for stream in streams {
        let mut set = vec![false; capacity.len()];
        stream.destinations().for_each(|destination| set[destination] = true);
        *by_set.entry(set).or_default() += stream.demand;
    }
    let members = |set: Vec<bool>| -> Vec<usize> { (0..set.len()).filter(|destination| set[*destination]).collect() };
    let pinned = pinned
        .iter()
        .enumerate()
        .filter(|(_, load)| **load > 0.0)
        .map(|(destination, load)| (vec![destination], *load));
    let demands = by_set.into_iter().map(|(set, demand)| (members(set), demand)).chain(pinned);
    let mut problems: Vec<Vec<_>> = vec![demands.collect()];
    let mut levels = vec![target; capacity.len()];
    while let Some(demands) = problems.pop() {
        let mut room = vec![0.0; capacity.len()];
        demands
            .iter()
            .flat_map(|(destinations, _)| destinations)
            .for_each(|&destination| room[destination] = capacity[destination]);
        let level = target.max(demands.iter().map(|(_, demand)| demand).sum::<f64>() / room.iter().sum::<f64>());
        for (destination, room) in room.iter_mut().enumerate().filter(|(_, room)| **room > 0.0) {
            levels[destination] = level;
            *room *= level * (1.0 + MARGIN);
        }
        let stream = |(destinations, demand): &(Vec<usize>, f64)| {
            let tiers = vec![Cow::Owned(TierGroups::flat(destinations.clone()))];
            Stream { demand: *demand, tiers, weights: capacity }
        };
        let streams: Vec<_> = demands.iter().map(stream).collect();
        let mut flow = Flow::new(&streams, vec![0.0; capacity.len()]);
        flow.fill(&room);
        let Some(saturated) = reroute(&mut flow, &room) else { continue };
        let (hot, mut cool): (Vec<_>, Vec<_>) = demands
            .into_iter()
            .partition(|(destinations, _)| destinations.iter().all(|destination| saturated[*destination]));
        cool.iter_mut().for_each(|(destinations, _)| destinations.retain(|destination| !saturated[*destination]));
        if !hot.is_empty() && !cool.is_empty() {
            problems.extend([hot, cool]);
        }
    }
    Levels(levels)
}
