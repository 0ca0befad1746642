//! Properties of every solution, each paired with the seeded bug that it catches.

use std::collections::BTreeMap;

use microlp::{ComparisonOp, OptimizationDirection, Problem};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use super::cases::{Knows, all, holds_and_catches, limit, places, sums_to_one, worlds};
use super::world::World;
use crate::feedback::Limit;
use crate::names::Locality;
use crate::plan::bugs::Bug;
use crate::plan::{Load, Route, Tier};
use crate::policy::Preference;
use crate::view::Liveness;

/// Worlds without drains, with demand everywhere and a configured capacity, or else with estimates. Each source cannot
/// reach some localities.
fn busy(configured: bool) -> impl Strategy<Value = World> {
    let unreachable = vec(vec(proptest::bool::weighted(0.4), 12), 12);
    let figures = vec((0..1_500_u32, 20..200_u32), 12);
    (worlds(Knows::Counts), figures, unreachable).prop_map(move |(mut world, figures, unreachable)| {
        world.policy.drains.clear();
        let client = world.client.clone();
        for ((place, (demand, per_endpoint)), unreachable) in places().iter().zip(figures).zip(unreachable) {
            world.demand(place, f64::from(demand)).client = super::world::locality(place);
            match world.view.localities.get_mut(&world.client).filter(|_| configured) {
                Some(facts) => facts.capacity = Some(f64::from(facts.endpoints.ready * per_endpoint)),
                None => _ = world.learned(place, f64::from(per_endpoint)),
            }
            for (destination, _) in places().iter().zip(unreachable).filter(|(_, cut)| *cut) {
                world.limit(destination, Limit::Unreachable);
            }
        }
        World { client, ..world }
    })
}

/// The localities that `source` may use, taken from its plan without feedback.
fn usable<'w>(world: &World, source: &Locality, loads: &'w [Load]) -> Vec<&'w Load> {
    let plan = crate::plan::target(&world.view, source, &world.topology, &world.policy);
    let limits = world.feedback.limits.get(source);
    let ready = || all(&plan).filter(|to| !to.unhealthy);
    let reachable = ready().filter(|to| limits.is_none_or(|limits| !limits.contains_key(&to.locality)));
    let mut units: Vec<_> = reachable.collect();
    if units.is_empty() {
        units.extend(ready());
    }
    let is_usable = |load: &&Load| {
        units.iter().any(|to| match to.route {
            Route::Direct => to.locality == load.locality,
            Route::Gateway => to.locality.cluster == load.locality.cluster,
        })
    };
    loads.iter().filter(|load| load.capacity.is_some()).filter(is_usable).collect()
}

/// The least utilization of each locality in use, according to linear programs: each minimizes the peak of the
/// localities that earlier ones have not settled, and settles those that bind it. They stop at the target of 80%.
fn optimum<'w>(world: &World, loads: &'w [Load]) -> BTreeMap<&'w Locality, f64> {
    let live =
        world.view.demand.iter().filter(|(source, _)| world.view.liveness_of(&source.cluster) != Liveness::Failed);
    let sources = live.map(|(source, demand)| (demand, usable(world, source, loads)));
    let sources: Vec<_> = sources.filter(|(_, usable)| !usable.is_empty()).collect();
    let mut settled: BTreeMap<&Locality, f64> = BTreeMap::new();
    loop {
        let mut problem = Problem::new(OptimizationDirection::Minimize);
        let peak = problem.add_var(1.0, (0.0, f64::INFINITY));
        let mut rows: BTreeMap<&Locality, Vec<_>> = BTreeMap::new();
        for (demand, usable) in &sources {
            let shares: Vec<_> = usable.iter().map(|_| (problem.add_var(0.0, (0.0, f64::INFINITY)), 1.0)).collect();
            problem.add_constraint(&shares[..], ComparisonOp::Eq, 1.0);
            for (load, (share, _)) in usable.iter().zip(shares) {
                rows.entry(&load.locality).or_default().push((share, *demand / load.capacity.unwrap()));
            }
        }
        let mut open = Vec::new();
        for (locality, mut row) in rows {
            match settled.get(locality) {
                Some(level) => _ = problem.add_constraint(&row[..], ComparisonOp::Le, level + 1e-6),
                None => {
                    row.push((peak, -1.0));
                    open.push((locality, problem.add_constraint(&row[..], ComparisonOp::Le, 0.0)));
                }
            }
        }
        let solution = problem.solve().unwrap().into_solution().unwrap();
        if solution.objective() <= 0.8 {
            return settled;
        }
        open.retain(|(_, row)| solution.dual(*row).unwrap().abs() > 1e-7);
        assert!(!open.is_empty(), "nothing binds the peak");
        settled.extend(open.into_iter().map(|(locality, _)| (locality, solution.objective())));
    }
}

#[test]
fn every_locality_is_within_five_points_of_what_linear_programs_achieve() {
    holds_and_catches(Bug::SettlesForLess, &busy(true), |world| {
        let loads = world.solution().loads();
        let optimum = optimum(&world, &loads);
        for load in &loads {
            let least = optimum.get(&load.locality).copied().unwrap_or(0.8);
            let utilization = load.utilization.unwrap_or_default();
            prop_assert!(utilization <= least * 1.001 + 0.05, "{least} is possible for {load:#?}");
        }
        // A lower peak would mean that load was dropped, or sent where it may not go.
        let peak = loads.iter().filter_map(|load| load.utilization).fold(0.0, f64::max);
        prop_assert!(optimum.values().all(|least| peak >= least * 0.999), "{peak} is below {optimum:?}");
        Ok(())
    });
}

#[test]
fn a_small_change_of_demand_moves_little_load() {
    let worlds = (prop_oneof![busy(true), busy(false)], any::<Index>());
    holds_and_catches(Bug::RoundsLevels, &worlds, |(mut world, source)| {
        let source = world.view.demand.keys().nth(source.index(12)).unwrap().clone();
        let start = world.view.demand[&source];
        let mut at = |demand: f64| {
            world.view.demand.insert(source.clone(), demand);
            let mut traffic = BTreeMap::new();
            for Load { locality, sources, .. } in world.solution().loads() {
                traffic.extend(
                    sources.into_iter().map(|from| ((from.source, locality.clone()), from.requests_per_second)),
                );
            }
            (demand, traffic)
        };
        let moved = |(_, a): &(f64, BTreeMap<_, f64>), (_, b): &(f64, BTreeMap<_, f64>)| {
            let moved = |path| (a.get(path).unwrap_or(&0.0) - b.get(path).unwrap_or(&0.0)).abs();
            a.keys().chain(b.keys()).map(moved).fold(0.0, f64::max)
        };
        // Bisect toward the steepest part of the range, down to half a request per second.
        let (mut low, mut high) = (at(start), at(start + 128.0));
        for _ in 0..8 {
            let middle = at(f64::midpoint(low.0, high.0));
            if moved(&low, &middle) > moved(&middle, &high) { high = middle } else { low = middle }
        }
        prop_assert!(moved(&low, &high) < 10.0, "{source}: {low:#?} becomes {high:#?}");
        Ok(())
    });
}

#[test]
fn caps_never_export_an_outage() {
    let caps = vec((any::<Index>(), any::<Index>(), limit()), 1..30);
    let worlds = (busy(true), caps, 1..8_u32, proptest::option::of(any::<Index>()));
    holds_and_catches(Bug::IgnoresDrains, &worlds, |(mut world, caps, divisor, drain)| {
        let places = places();
        world.view.demand.values_mut().for_each(|demand| *demand /= f64::from(divisor));
        world.feedback.limits.clear();
        if let Some(drain) = drain {
            world.drain(&format!("zone={}", drain.get(&places).split_once('/').unwrap().0), 100);
        }
        let (free, free_loads) = (world.plan(), world.solution().loads());
        let client = world.client.clone();
        for (source, destination, limit) in caps {
            world.client = super::world::locality(&places[source.index(12)]);
            world.cap(&places[destination.index(12)], limit.share());
        }
        world.client = client;
        for one in free.priorities.iter().take(1).flatten() {
            world.cap(&one.locality.to_string(), one.share / 2.0);
        }
        let (capped, loads) = (world.plan(), world.solution().loads());
        let peak = free_loads.iter().filter_map(|load| load.utilization).fold(1.0, f64::max);
        for load in &loads {
            let most = if peak > 1.0 { peak + 0.05 } else { 1.0 };
            prop_assert!(load.utilization.unwrap_or_default() <= most * 1.0001, "{load:#?} is above {most}");
        }
        let distant = |plan| all(plan).filter(|to| to.tier == Tier::Distant).map(|to| to.share).sum::<f64>();
        if world.policy.locality.preference != Preference::None {
            prop_assert!(distant(&capped) <= distant(&free) + 0.005, "{capped:#?}");
        }
        let is_drained = |to: &Locality| world.policy.drains.iter().any(|drain| drain.scope.contains(to));
        if all(&capped).any(|to| to.route == Route::Direct && !to.unhealthy && !is_drained(&to.locality)) {
            prop_assert!(all(&capped).all(|to| !is_drained(&to.locality) || to.share == 0.0), "{capped:#?}");
        }
        Ok(())
    });
}

#[test]
fn a_recovering_path_gets_at_most_its_limit_unless_no_other_is_left() {
    let worlds = (prop_oneof![busy(true), busy(false)], proptest::option::of(any::<Index>()));
    holds_and_catches(Bug::ForgetsAShare, &worlds, |(mut world, drain)| {
        if let Some(drain) = drain {
            world.drain(&format!("zone={}", drain.get(&places()).split_once('/').unwrap().0), 100);
        }
        let limits = world.feedback.limits.values_mut().flat_map(BTreeMap::values_mut);
        limits.for_each(|limit| *limit = Limit::Recovering { share: 0.01 });
        let plan = world.plan();
        let is_tested = |to: &Locality| world.feedback.limits.get(&world.client).is_some_and(|it| it.contains_key(to));
        if all(&plan).any(|to| !to.unhealthy && !is_tested(&to.locality)) {
            prop_assert!(all(&plan).all(|to| !is_tested(&to.locality) || to.share <= 0.0101), "{plan:#?}");
        }
        sums_to_one(&plan)
    });
}
