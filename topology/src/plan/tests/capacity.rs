//! Hot spots, and where the capacity that reveals them comes from. An endpoint really carries 100 requests a second.

use std::collections::BTreeMap;

use super::world::{EUROPE, EUROPE_B, NEXT, WEST, WEST_B, World, ZONE, cluster, locality};
use crate::feedback::{CapacitySource, Estimate};
use crate::names::Locality;
use crate::plan::Constraint;
use crate::view::{Liveness, LocalityFacts};

const THIRD: &str = "us-east-1b/us-east-b";

/// The requests per second that the plans of all live sources send, by source and destination.
fn traffic(world: &World) -> Vec<(Locality, Locality, f64)> {
    let solution = world.solution();
    let live =
        world.view.demand.iter().filter(|(source, _)| world.view.liveness_of(&source.cluster) != Liveness::Failed);
    let sent = live.flat_map(|(source, demand)| {
        let first = solution.plan(source).priorities.swap_remove(0);
        first.into_iter().map(move |to| (source.clone(), to.locality, to.share * demand))
    });
    sent.collect()
}

/// The utilization of the hottest locality, in percent.
fn peak(world: &World) -> f64 {
    let traffic = traffic(world);
    let utilization = |(place, facts): (&Locality, &LocalityFacts)| {
        // In these tests a cluster behind gateways has one zone.
        let here =
            traffic.iter().filter(|(_, to, _)| to == place || (to.zone.is_none() && to.cluster == place.cluster));
        here.map(|(_, _, rps)| rps).sum::<f64>() / f64::from(facts.endpoints.ready.max(1))
    };
    world.view.localities.iter().map(utilization).fold(0.0, f64::max)
}

#[track_caller]
fn check_peak(world: &World, percent: f64) {
    assert!((peak(world) - percent).abs() < 1.0, "{} instead of {percent}: {:?}", peak(world), traffic(world));
}

/// Zones of 1, 10 and 10 endpoints, with 60% of the demand in the first.
fn small_zone() -> World {
    let mut world = World::new();
    world.endpoints(ZONE, 1, 1).endpoints(THIRD, 10, 10).demand(ZONE, 630.0).demand(NEXT, 210.0).demand(THIRD, 210.0);
    world
}

#[test]
fn uneven_callers_alone_move_nothing() {
    check_peak(&small_zone(), 630.0);
    small_zone().learned(ZONE, 1000.0).check(&[(ZONE, 1.0)]);
}

#[test]
fn a_small_zone_spills_once_its_capacity_is_learned() {
    check_peak(small_zone().learned(ZONE, 100.0), 80.0);
}

#[test]
fn a_failover_does_not_crush_a_small_region() {
    let mut world = World::new();
    world.endpoints(ZONE, 0, 10).endpoints(NEXT, 0, 10).endpoints(WEST, 1, 1).endpoints(WEST_B, 1, 1);
    world.endpoints(EUROPE, 50, 50).endpoints(EUROPE_B, 50, 50).learned(WEST, 100.0).learned(WEST_B, 100.0);
    check_peak(world.demand(ZONE, 1860.0), 80.0);
    // The failover weights apply while nothing is overloaded.
    world.demand(ZONE, 200.0).check(&[(WEST, 0.35), (EUROPE, 0.15)]);
}

#[test]
fn a_zone_spills_when_most_of_its_endpoints_are_deleted() {
    let mut world = World::new();
    world.learned(ZONE, 100.0).demand(ZONE, 500.0).check(&[(ZONE, 1.0)]);
    check_peak(world.endpoints(ZONE, 1, 1), 80.0);
}

#[test]
fn a_zone_that_reports_saturation_spills() {
    let mut world = World::new();
    world.demand(ZONE, 1400.0).demand(NEXT, 200.0);
    for place in [ZONE, NEXT] {
        world.feedback.estimates.insert(locality(place), Estimate::new(100.0, CapacitySource::Reported));
    }
    check_peak(&world, 80.0);
}

#[test]
fn one_endpoint_without_a_configured_capacity_changes_nothing() {
    let mut world = small_zone();
    world.endpoints(EUROPE_B, 1, 1).demand(ZONE, 3000.0).topology.failover.clear();
    for facts in world.view.localities.values_mut() {
        facts.capacity = Some(100.0 * f64::from(facts.endpoints.ready));
    }
    let all_set = traffic(&world);
    world.view.localities.get_mut(&locality(EUROPE_B)).unwrap().capacity = None;
    assert_eq!(traffic(&world), all_set);
}

#[test]
fn the_demand_of_a_failed_cluster_does_not_count() {
    let mut world = World::new();
    // The users of us-east have moved to us-west, and its last report still claims them.
    world.configured(100.0).liveness("us-east-a", Liveness::Failed).demand(ZONE, 800.0).demand(NEXT, 800.0);
    world.demand(WEST, 1300.0).demand(WEST_B, 1300.0).demand(EUROPE, 300.0).demand(EUROPE_B, 300.0);
    check_peak(&world, 80.0);
}

#[test]
fn a_source_with_a_choice_leaves_the_shared_neighbor_to_one_without() {
    let mut world = World::new();
    world.topology.failover.clear();
    world.view.localities.clear();
    // Both spill to us-west first. The European source is on its own network, and only us-west has a gateway.
    let far = "eu-west-1a/eu-west-b";
    for place in [ZONE, WEST, EUROPE, far] {
        world.endpoints(place, 10, 10);
    }
    world.topology.regions[2].clusters[0].network = "europe".parse().unwrap();
    world.topology.regions[1].clusters[0].gateways = vec!["gw.example.com:15443".to_owned()];
    world.configured(100.0).demand(ZONE, 1400.0).demand(EUROPE, 1400.0).demand(WEST, 200.0);
    check_peak(&world, 80.0);
    // The neighbor's own clients stay in their zone.
    world.client = locality(WEST);
    world.check(&[(WEST, 1.0)]);
}

#[test]
fn when_every_region_is_about_as_hot_nothing_crosses_regions() {
    for demands in
        [[950.0; 6], [1300.0, 600.0, 1300.0, 600.0, 950.0, 950.0], [970.0, 970.0, 930.0, 930.0, 950.0, 950.0]]
    {
        let mut world = World::new();
        for (place, demand) in [ZONE, NEXT, WEST, WEST_B, EUROPE, EUROPE_B].into_iter().zip(demands) {
            world.configured(100.0).demand(place, demand);
        }
        let abroad: Vec<_> = traffic(&world).into_iter().filter(|(from, to, _)| from.region != to.region).collect();
        assert_eq!(abroad, []);
        assert!(peak(&world) < 97.5, "{}", peak(&world));
    }
}

#[test]
fn a_gain_under_five_points_is_ignored_unless_it_prevents_saturation() {
    let mut world = World::new();
    for (demand, percent) in [(845.0, 84.5), (900.0, 82.5), (950.0, 80.0)] {
        check_peak(world.configured(100.0).demand(ZONE, demand), percent);
    }
    world.policy.locality.target_utilization_percent = 100;
    check_peak(world.demand(ZONE, 1040.0), 100.0);
}

#[test]
fn estimates_only_add_to_the_readiness_rule() {
    let mut world = World::new();
    world.endpoints(ZONE, 4, 10).learned(ZONE, 100.0).demand(ZONE, 100.0).check(&[(ZONE, 0.56), (NEXT, 0.44)]);
    world.demand(ZONE, 1000.0).check(&[(ZONE, 0.32), (NEXT, 0.68)]);
    world.configured(100.0).demand(ZONE, 100.0).check(&[(ZONE, 1.0)]);
}

#[test]
fn estimates_leave_the_region_only_for_failover_targets() {
    let mut world = World::new();
    // And only once each of its zones has been overloaded: a learned figure limits no other locality.
    world.learned(ZONE, 100.0).demand(ZONE, 3200.0).check(&[(ZONE, 0.25), (NEXT, 0.75)]);
    world.learned(NEXT, 100.0).check(&[(ZONE, 0.25), (NEXT, 0.25), (WEST, 0.175), (EUROPE, 0.075)]);
    world.topology.failover.clear();
    world.check(&[(ZONE, 0.5), (NEXT, 0.5)]);
    // Nor does an estimate for the next zone pass on what exceeds a configured capacity.
    world.capacity(ZONE, 1000.0).learned(NEXT, 100.0).check(&[(ZONE, 0.5), (NEXT, 0.5)]);
}

#[test]
fn a_cluster_that_ignores_estimates_is_planned_around() {
    let mut world = World::new();
    world.learned(ZONE, 100.0).learned(NEXT, 100.0).learned(THIRD, 100.0);
    world.endpoints(THIRD, 1, 1).demand(THIRD, 800.0).demand(ZONE, 1600.0);
    // The other cluster's 720 in excess take most of the room in the next zone, unless it does not move them.
    world.check(&[(ZONE, 0.5), (NEXT, 0.05)]);
    world.feedback.fixed.insert(cluster("us-east-b"));
    world.check(&[(ZONE, 0.5), (NEXT, 0.5), (THIRD, 0.0)]);
    world.client = locality(THIRD);
    world.check(&[(THIRD, 1.0)]);
}

#[test]
fn absurd_estimates_move_nothing() {
    for per_endpoint in [f64::NAN, f64::INFINITY, -1.0, 0.0] {
        assert_eq!(small_zone().learned(ZONE, per_endpoint).plan(), small_zone().plan());
    }
}

#[test]
fn loads_name_the_capacity_its_source_and_the_constraint() {
    let mut world = World::new();
    world.capacity(ZONE, 1000.0).learned(ZONE, 1.0).learned(NEXT, 200.0).demand(ZONE, 1000.0).demand(NEXT, 100.0);
    world.endpoints(WEST, 0, 10).endpoints(WEST_B, 5, 10).drain("zone=eu-west-1a", 100).cap(EUROPE_B, 0.0);
    let loads = world.solution().loads();
    let row = |place| {
        let load = loads.iter().find(|load| load.locality == locality(place)).unwrap();
        (load.capacity.zip(load.capacity_source), load.utilization.map(|u| (u * 100.0).round()), load.constraint)
    };
    use {CapacitySource::*, Constraint::*};
    assert_eq!(row(ZONE), (Some((1000.0, Configured)), Some(80.0), Some(TargetUtilization)));
    assert_eq!(row(NEXT), (Some((2000.0, Learned)), Some(15.0), None));
    assert_eq!(row(WEST), (None, None, Some(Unavailable)));
    assert_eq!(row(WEST_B), (Some((500.0, Inferred)), Some(0.0), Some(Readiness)));
    assert_eq!((row(EUROPE).2, row(EUROPE_B).2), (Some(Drain), Some(PathLimit)));
    let next = loads.iter().find(|load| load.locality == locality(NEXT)).unwrap();
    let sources: Vec<_> = next.sources.iter().map(|from| (&from.source, from.requests_per_second.round())).collect();
    assert_eq!(sources, [(&locality(ZONE), 200.0), (&locality(NEXT), 100.0)]);
    assert_eq!(World::new().configured(1.0).demand(ZONE, 1000.0).solution().loads()[0].constraint, Some(Overload));
}

#[test]
fn loads_show_demand_without_any_capacity() {
    let loads = small_zone().solution().loads();
    let zone = loads.iter().find(|load| load.locality == locality(ZONE)).unwrap();
    assert_eq!((zone.requests_per_second, zone.utilization, zone.constraint), (630.0, None, None));
}

#[test]
fn cluster_local_demand_takes_room_first_and_spills_as_its_own_plan_does() {
    let mut world = World::new();
    world.configured(100.0).demand(ZONE, 1000.0);
    for (rps, share, utilization) in [(600.0, 0.2, 0.8), (1200.0, 0.0, 0.8), (4000.0, 0.0, 2.0)] {
        let local = BTreeMap::from([(locality(ZONE), rps)]);
        let solution = world.solution().with_cluster_local(&local);
        assert!((super::cases::share(&solution.plan(&world.client), &world.client) - share).abs() < 0.001);
        let zone = solution.loads().into_iter().find(|load| load.locality == world.client).unwrap();
        assert!((zone.utilization.unwrap() - utilization).abs() < 0.001, "{zone:?}");
    }
}
