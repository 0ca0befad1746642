//! Splits one source's load over its tiers without regard to other sources. Load is shared, never dropped.

use super::capacity::Supply;
use super::destinations::{World, fraction};
use super::tiers::{Group, TierGroups};

/// A remaining load up to this fraction is rounding error.
const NOTHING: f64 = 1e-9;

/// One source's load, by destination.
#[derive(Clone)]
pub(super) struct Allocation {
    /// Fractions (0 to 1) that sum to one, or all zero if no destination takes traffic.
    pub(super) shares: Vec<f64>,
    /// Whether some load fit nowhere and was spread over all tiers.
    pub(super) overload: bool,
}

/// The readiness rule: a group carries `min(1, overprovisioning × ready/staying)` of what reaches it.
pub(super) fn by_readiness(world: &World<'_>, tiers: &[TierGroups], supply: &Supply) -> Allocation {
    allocate(tiers, &supply.weight, |group, _| {
        let not_terminating = group
            .destinations
            .iter()
            .map(|destination| f64::from(world.destinations[*destination].not_terminating))
            .sum();
        fraction(world.policy, group.sum(&supply.ready), not_terminating)
    })
}

/// Offers the load to each tier in turn. `carries` returns the fraction that a group keeps of its offered share. The
/// excess goes to the tier's groups that keep everything, or else to the next tier. Destinations split a share by
/// `weights`.
pub(super) fn allocate(tiers: &[TierGroups], weights: &[f64], carries: impl Fn(&Group, f64) -> f64) -> Allocation {
    let mut shares = vec![0.0; weights.len()];
    let mut load = 1.0;
    for tier in tiers {
        let live = || {
            tier.groups.iter().filter(|group| group.destinations.iter().any(|destination| weights[*destination] > 0.0))
        };
        let total: f64 = live().map(|group| group.weight).sum();
        let offered = |group: &Group| load * group.weight / total;
        let kept: Vec<_> = live().map(|group| (group, carries(group, offered(group)))).collect();
        let whole: f64 = kept.iter().filter(|(_, kept)| *kept >= 1.0).map(|(group, _)| group.weight).sum();
        let excess: f64 = kept.iter().map(|(group, kept)| offered(group) * (1.0 - kept)).sum();
        for (group, kept) in &kept {
            let more = if *kept >= 1.0 { excess * group.weight / whole } else { 0.0 };
            spread(&mut shares, group.destinations.iter().copied(), weights, offered(group) * kept + more);
        }
        if !kept.is_empty() {
            load = if whole > 0.0 { 0.0 } else { excess };
        }
        if load <= NOTHING {
            return Allocation { shares, overload: false };
        }
    }
    spread(&mut shares, tiers.iter().flat_map(TierGroups::destinations), weights, load);
    Allocation { shares, overload: true }
}

/// Adds `load` to the shares of `destinations` in proportion to `weights`.
pub(super) fn spread(
    shares: &mut [f64],
    destinations: impl Iterator<Item = usize> + Clone,
    weights: &[f64],
    load: f64,
) {
    let total: f64 = destinations.clone().map(|destination| weights[destination]).sum();
    if total > 0.0 {
        destinations.for_each(|destination| shares[destination] += load * weights[destination] / total);
    }
}
