//! Computes each locality's traffic share from priorities, weights, the number of lost endpoints and failback progress.
//! Pure.

/// A priority, as input to the share calculation.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Tier {
    /// The fraction of all traffic that its remaining endpoints can carry, from 0 to 1.
    pub(crate) carries: f64,
    pub(crate) capacities: Vec<LocalityCapacity>,
}

/// A locality.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct LocalityCapacity {
    /// The weight within its priority, reduced if the remaining endpoints cannot make up for lost ones.
    pub(crate) weight: f64,
    /// Whether it has an endpoint that could take a request.
    pub(crate) usable: bool,
    /// The fraction of its share that the locality may take: 1, except during failback.
    pub(crate) fraction: f64,
}

impl LocalityCapacity {
    fn is_whole(&self) -> bool {
        self.usable && self.fraction >= 1.0
    }

    fn is_returning(&self) -> bool {
        self.usable && self.fraction < 1.0
    }

    fn takes_something(&self) -> bool {
        self.usable && self.fraction > 0.0
    }
}

/// The localities' shares, in the order given. They sum to 1, or are all 0 when nothing is usable.
///
/// A priority takes what higher ones leave, up to its capacity, so a half-dead one spills over (Envoy's rule). Within
/// it, only usable localities' weights count, so a dead locality's share goes to its peers. A recovering locality takes
/// `fraction` of its share. The rest goes where it would without that locality: to its priority's full-share
/// localities, or else to the next priority. Recovering localities there take only as much as their ramp is ahead, so a
/// zone and its region that failed together recover in one ramp, not in two stacked ones.
///
/// Any remainder goes to the full-share localities in proportion to their shares, which overloads them equally. If
/// there are none, it goes to the first priority that has started its ramp, or else to the first usable one: early
/// failback is better than not serving.
pub(crate) fn shares(tiers: &[Tier]) -> Vec<Vec<f64>> {
    let mut all: Vec<Vec<f64>> = tiers.iter().map(|tier| vec![0.0; tier.capacities.len()]).collect();
    // `left` is the unassigned traffic. `back` is what priorities with no full-share locality have regained.
    let (mut left, mut back) = (1.0f64, 0.0f64);
    for (Tier { carries, capacities }, shares) in tiers.iter().zip(&mut all) {
        let total = weight(capacities, |s| s.usable);
        if total == 0.0 {
            continue;
        }
        let part = |capacity: &LocalityCapacity| capacity.weight / total * capacity.fraction.max(0.0);
        let returned: f64 = capacities.iter().filter(|s| s.is_returning()).map(part).sum();
        let whole = capacities.iter().any(LocalityCapacity::is_whole);
        let carried = left.min(*carries);
        let taken = if whole { carried * returned } else { (returned * carries - back).max(0.0) * left / (1.0 - back) };
        for (capacity, share) in
            capacities.iter().zip(shares.iter_mut()).filter(|(s, _)| s.is_returning() && returned > 0.0)
        {
            *share = taken * part(capacity) / returned;
        }
        if whole {
            spread(carried - taken, capacities, shares, LocalityCapacity::is_whole);
            left -= carried;
        } else {
            back = back.max(returned * carries);
            left -= taken;
        }
        if left <= 0.0 {
            return all;
        }
    }
    let capacities = || tiers.iter().flat_map(|tier| &tier.capacities);
    let whole: f64 = capacities().zip(all.iter().flatten()).filter(|(s, _)| s.is_whole()).map(|(_, share)| share).sum();
    if whole > 0.0 {
        for (_, share) in capacities().zip(all.iter_mut().flatten()).filter(|(s, _)| s.is_whole()) {
            *share = *share / whole * (whole + left);
        }
        return all;
    }
    let begun = tiers.iter().position(|tier| tier.capacities.iter().any(LocalityCapacity::takes_something));
    let usable = tiers.iter().position(|tier| tier.capacities.iter().any(|s| s.usable));
    if let Some(at) = begun {
        spread(left, &tiers[at].capacities, &mut all[at], LocalityCapacity::takes_something);
    } else if let Some(at) = usable {
        spread(left, &tiers[at].capacities, &mut all[at], |s| s.usable);
    }
    all
}

/// Adds `amount` to the shares of the localities that `chosen` selects, by weight.
fn spread(
    amount: f64,
    capacities: &[LocalityCapacity],
    shares: &mut [f64],
    chosen: impl Fn(&LocalityCapacity) -> bool,
) {
    let total = weight(capacities, &chosen);
    for (capacity, share) in capacities.iter().zip(shares).filter(|(s, _)| chosen(s)) {
        *share += amount * (capacity.weight / total);
    }
}

/// Sums the weights of the localities that `chosen` selects.
fn weight(capacities: &[LocalityCapacity], chosen: impl Fn(&LocalityCapacity) -> bool) -> f64 {
    capacities.iter().filter(|s| chosen(s)).map(|s| s.weight).sum()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn whole(weight: u32) -> LocalityCapacity {
        LocalityCapacity { weight: f64::from(weight), usable: true, fraction: 1.0 }
    }

    fn dead(weight: u32) -> LocalityCapacity {
        LocalityCapacity { usable: false, ..whole(weight) }
    }

    fn back(weight: u32, fraction: f64) -> LocalityCapacity {
        LocalityCapacity { fraction, ..whole(weight) }
    }

    /// Returns the shares when endpoints are only lost together with their entire locality.
    fn shares(priorities: &[Vec<LocalityCapacity>]) -> Vec<Vec<f64>> {
        let tier = |capacities: &Vec<LocalityCapacity>| Tier { carries: 1.0, capacities: capacities.clone() };
        super::shares(&priorities.iter().map(tier).collect::<Vec<_>>())
    }

    fn check(priorities: &[Vec<LocalityCapacity>], expected: &[&[f64]]) {
        let shares = shares(priorities);
        for (got, want) in shares.iter().flatten().zip(expected.iter().copied().flatten()) {
            assert!((got - want).abs() < 1e-9, "{shares:?}, not {expected:?}");
        }
    }

    #[test]
    fn weights_split_the_first_usable_priority() {
        check(&[vec![whole(80), whole(20)], vec![whole(1)]], &[&[0.8, 0.2], &[0.0]]);
        check(&[vec![dead(1)], vec![whole(1), whole(3)]], &[&[0.0], &[0.25, 0.75]]);
    }

    #[test]
    fn a_dead_localitys_part_falls_to_its_peers() {
        check(&[vec![dead(50), whole(30), whole(20)], vec![whole(1)]], &[&[0.0, 0.6, 0.4], &[0.0]]);
    }

    #[test]
    fn what_a_returning_locality_leaves_goes_where_it_would_go_without_it() {
        check(&[vec![back(50, 0.1), whole(50)], vec![whole(1)]], &[&[0.05, 0.95], &[0.0]]);
        check(&[vec![back(1, 0.1)], vec![whole(1)]], &[&[0.1], &[0.9]]);
        check(
            &[vec![back(1, 0.1)], vec![dead(1)], vec![back(1, 0.5)], vec![whole(1)]],
            &[&[0.1], &[0.0], &[0.4], &[0.5]],
        );
    }

    #[test]
    fn a_region_that_was_lost_whole_comes_back_as_one_ramp() {
        for fraction in [0.0, 0.1, 0.5, 0.9] {
            let returning = vec![back(1, fraction)];
            let priorities = [returning.clone(), returning.clone(), returning, vec![whole(70), whole(30)]];
            let diverted = 1.0 - fraction;
            check(&priorities, &[&[fraction], &[0.0], &[0.0], &[0.7 * diverted, 0.3 * diverted]]);
        }
    }

    #[test]
    fn the_only_one_is_used_at_once() {
        check(&[vec![back(1, 0.0)], vec![dead(1)]], &[&[1.0], &[0.0]]);
        check(&[vec![back(1, 0.0)], vec![back(1, 0.3)]], &[&[0.0], &[1.0]]);
        check(&[vec![back(1, 0.3)], vec![back(1, 0.1)]], &[&[1.0], &[0.0]]);
    }

    /// The tables in Envoy's documentation ("Priority levels"): percentages of healthy endpoints and of traffic.
    #[test]
    fn a_priority_spills_what_its_endpoints_cannot_carry() {
        for (healthy, expected) in [
            ([100, 100, 100], [100, 0, 0]),
            ([72, 72, 100], [100, 0, 0]),
            ([71, 71, 100], [99, 1, 0]),
            ([50, 50, 100], [70, 30, 0]),
            ([25, 100, 100], [35, 65, 0]),
            ([25, 25, 100], [35, 35, 30]),
            ([25, 25, 20], [36, 36, 28]),
            ([0, 50, 0], [0, 100, 0]),
        ] {
            let tier = |healthy: u32| Tier {
                carries: (1.4 * f64::from(healthy) / 100.0).min(1.0),
                capacities: vec![LocalityCapacity { usable: healthy > 0, ..whole(1) }],
            };
            let shares = super::shares(&healthy.map(tier));
            for (got, wanted) in shares.iter().flatten().zip(expected) {
                assert!((got * 100.0 - f64::from(wanted)).abs() < 1.0, "{healthy:?}: {shares:?}");
            }
        }
    }

    #[test]
    fn what_a_half_dead_priority_spills_goes_to_one_that_comes_back_step_by_step() {
        let half = Tier { carries: 0.7, capacities: vec![whole(1)] };
        let returning = Tier { carries: 1.0, capacities: vec![back(1, 0.5)] };
        let last = Tier { carries: 1.0, capacities: vec![whole(1)] };
        let shares = super::shares(&[half.clone(), returning.clone(), returning.clone(), last.clone()]);
        assert!(
            shares.iter().flatten().zip([0.7, 0.15, 0.0, 0.15]).all(|(got, want)| (got - want).abs() < 1e-9),
            "one ramp, not one on top of another: {shares:?}"
        );
        let shares = super::shares(&[half.clone(), returning.clone(), last]);
        assert!(
            shares.iter().flatten().zip([0.7, 0.15, 0.15]).all(|(got, want)| (got - want).abs() < 1e-9),
            "{shares:?}"
        );
        let shares = super::shares(&[half, returning]);
        assert!(shares.iter().flatten().zip([0.85, 0.15]).all(|(got, want)| (got - want).abs() < 1e-9), "{shares:?}");
    }

    fn capacities() -> impl Strategy<Value = Vec<Vec<LocalityCapacity>>> {
        let fraction = prop_oneof![Just(0.0), Just(1.0), 0.0..1.0];
        let capacity = (1u32..1000, any::<bool>(), fraction);
        let capacity =
            capacity.prop_map(|(weight, usable, fraction)| LocalityCapacity { usable, fraction, ..whole(weight) });
        proptest::collection::vec(proptest::collection::vec(capacity, 1..4), 1..4)
    }

    proptest! {
        #[test]
        fn shares_sum_to_one_and_the_dead_take_nothing(
            priorities in capacities(),
            carries in [0.01f64..2.0, 0.01f64..2.0, 0.01f64..2.0],
        ) {
            let tier = |(capacities, carries): (&Vec<LocalityCapacity>, f64)| {
                Tier { carries: carries.min(1.0), capacities: capacities.clone() }
            };
            let shares = super::shares(&priorities.iter().zip(carries).map(tier).collect::<Vec<_>>());
            let sum: f64 = shares.iter().flatten().sum();
            let any = priorities.iter().flatten().any(|s| s.usable);
            prop_assert!((sum - if any { 1.0 } else { 0.0 }).abs() < 1e-9, "{sum}");
            for (capacity, share) in priorities.iter().flatten().zip(shares.iter().flatten()) {
                prop_assert!(capacity.usable || *share == 0.0);
                prop_assert!(*share >= 0.0);
            }
        }

        #[test]
        fn a_held_locality_takes_nothing_while_another_takes_something(priorities in capacities()) {
            let shares = shares(&priorities);
            if priorities.iter().flatten().any(LocalityCapacity::takes_something) {
                for (capacity, share) in priorities.iter().flatten().zip(shares.iter().flatten()) {
                    prop_assert!(capacity.fraction > 0.0 || *share == 0.0);
                }
            }
        }

        #[test]
        fn coming_back_further_never_means_less(priorities in capacities(), more in 0.0f64..1.0) {
            // Another locality must have its full share, or the fallback may give all traffic to a ramping one.
            let mut further = priorities.clone();
            let Some(first) = further[0].first_mut().filter(|s| s.usable) else { return Ok(()) };
            first.fraction = first.fraction.max(more);
            let others_whole = priorities.iter().flatten().skip(1).any(LocalityCapacity::is_whole);
            prop_assume!(others_whole);
            prop_assert!(shares(&further)[0][0] >= shares(&priorities)[0][0] - 1e-9);
        }
    }
}
