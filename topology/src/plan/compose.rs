//! Builds the plan to serve from a target and the current shares. Priorities are contiguous, and weights change only
//! when necessary.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use super::target::NO_SHARE;
use super::{Plan, PlannedLocality, Reason, Tier, spoilt};
use crate::names::Locality;

/// A lower priority keeps its weights if each would change by less than this fraction of their sum.
const DEAD_BAND: f64 = 0.02;

/// `target` with `shares` in its first priority, or with the shares of `previous` if `shares` is `None`.
pub(super) fn compose(
    previous: Option<&Plan>,
    target: &Plan,
    shares: Option<&BTreeMap<&Locality, f64>>,
    weight: fn(f64) -> NonZeroU32,
    because: impl Fn(&PlannedLocality, f64) -> Reason,
) -> Plan {
    let weights = first_weights(previous, shares, weight);
    let sum: f64 = weights.values().map(|weight| f64::from(weight.get())).sum();
    let placed = |place: &PlannedLocality| {
        let weight = weights.get(&place.locality);
        let share = weight.map_or(0.0, |weight| f64::from(weight.get()) / sum);
        PlannedLocality {
            weight: weight.copied().unwrap_or(place.weight),
            share,
            because: because(place, share),
            ..place.clone()
        }
    };
    let all = target.priorities.iter().flatten();
    let mut first: Vec<_> = all.filter(|place| weights.contains_key(&place.locality)).map(placed).collect();
    first.sort_by_key(|place| (nearness(&place.tier), place.locality.clone()));
    // Localities that are waiting for their share come next: they are the nearest fallback if all of priority 0 fails.
    let rest = target.priorities.iter().map(|priority| -> Vec<_> {
        priority.iter().filter(|place| !weights.contains_key(&place.locality)).map(placed).collect()
    });
    let mut priorities: Vec<_> = std::iter::once(first).chain(rest).filter(|priority| !priority.is_empty()).collect();
    if let Some(previous) = previous {
        priorities.iter_mut().skip(usize::from(!weights.is_empty())).for_each(|priority| damp(priority, previous));
    }
    // The plan is kept for long, so it gets no spare capacity.
    let priorities = priorities.iter().map(Vec::clone).collect();
    let Plan { service, client, omitted, .. } = target;
    spoilt(Plan { service: service.clone(), client: client.clone(), priorities, omitted: omitted.clone() })
}

fn first_weights(
    previous: Option<&Plan>,
    shares: Option<&BTreeMap<&Locality, f64>>,
    weight: fn(f64) -> NonZeroU32,
) -> BTreeMap<Locality, NonZeroU32> {
    match shares {
        Some(shares) => {
            let taken = shares.iter().filter(|(_, share)| **share > NO_SHARE);
            taken.map(|(locality, share)| ((*locality).clone(), weight(*share))).collect()
        }
        None => {
            let first = previous.and_then(|previous| previous.priorities.first()).into_iter().flatten();
            first.filter(|place| place.share > 0.0).map(|place| (place.locality.clone(), place.weight)).collect()
        }
    }
}

/// Reuses the weights of the priority in `previous` that has the same localities, if they are nearly equal.
fn damp(priority: &mut [PlannedLocality], previous: &Plan) {
    let names: BTreeSet<_> = priority.iter().map(|place| &place.locality).collect();
    let same = |other: &&Vec<PlannedLocality>| {
        other.len() == names.len() && other.iter().all(|place| names.contains(&place.locality) && place.share == 0.0)
    };
    let Some(before) = previous.priorities.iter().find(same) else { return };
    let weights: BTreeMap<_, _> = before.iter().map(|place| (place.locality.clone(), place.weight)).collect();
    let sum = |all: &[PlannedLocality]| -> f64 { all.iter().map(|place| f64::from(place.weight.get())).sum() };
    let (new, old) = (sum(priority), sum(before));
    let near = priority.iter().all(|place| {
        let before = weights.get(&place.locality).map_or(0.0, |weight| f64::from(weight.get()) / old);
        (f64::from(place.weight.get()) / new - before).abs() < DEAD_BAND
    });
    if near {
        for place in priority {
            place.weight = weights.get(&place.locality).copied().unwrap_or(place.weight);
        }
    }
}

/// The order of tiers in a table: nearest first, a heavier failover region before a lighter one.
pub(super) fn nearness(tier: &Tier) -> (u32, u32) {
    match tier {
        Tier::Zone => (0, 0),
        Tier::ZoneElsewhere => (1, 0),
        Tier::Region => (2, 0),
        Tier::Failover { percent } => (3, 100 - percent.min(&100)),
        Tier::Weighted { percent } => (4, 100 - percent.min(&100)),
        Tier::Distant => (5, 0),
    }
}

impl Plan {
    /// All localities in the order in which `explain` prints them: nearest tier first, within a tier by name.
    #[must_use]
    pub fn by_tier(&self) -> Vec<&PlannedLocality> {
        let all = self.priorities.iter().enumerate();
        let mut all: Vec<_> = all.flat_map(|(priority, all)| all.iter().map(move |place| (priority, place))).collect();
        all.sort_by_key(|(priority, place)| {
            // Distant regions are ordered by priority, which reflects their distance.
            let distance = if place.tier == Tier::Distant && place.share == 0.0 { *priority } else { 0 };
            (nearness(&place.tier), distance, &place.locality)
        });
        all.into_iter().map(|(_, place)| place).collect()
    }
}
