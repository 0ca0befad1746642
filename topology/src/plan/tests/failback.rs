//! Tests of when a hold-down is overridden. It lasts 10 s, and each zone has ten endpoints.

use std::time::Duration;

use super::pacing::Run;
use super::world::{EUROPE, EUROPE_B, NEXT, WEST, WEST_B, World, ZONE, locality};
use crate::view::Liveness;

const ALL: [&str; 6] = [ZONE, NEXT, WEST, WEST_B, EUROPE, EUROPE_B];

/// Sets the ready endpoints of `places`, and lets `seconds` pass.
fn set(run: &mut Run, places: &[&str], ready: u32, seconds: f64) {
    places.iter().for_each(|place| _ = run.world.endpoints(place, ready, 10));
    run.pace();
    run.wait(seconds);
}

/// Everything fails, and Europe is the first to return.
fn europe_is_back(world: World) -> Run {
    let mut run = Run::new(world);
    set(&mut run, &ALL, 0, 8.0);
    set(&mut run, &[EUROPE], 10, 4.0);
    run.check(&[(EUROPE, 1.0)]);
    run
}

#[test]
fn the_first_to_return_from_an_outage_does_not_hold_down_the_rest() {
    let mut known = World::new();
    known.configured(100.0).demand(ZONE, 100.0);
    for (world, restarts) in [(World::new(), false), (World::new(), true), (known, false)] {
        let mut run = europe_is_back(world);
        if restarts {
            run.restart();
        }
        set(&mut run, &ALL, 10, 0.0);
        for _ in 0..40 {
            run.check(&[(ZONE, 1.0)]);
            run.wait(1.0);
        }
    }
}

#[test]
fn traffic_follows_each_stage_of_a_return() {
    let mut run = europe_is_back(World::new());
    set(&mut run, &[WEST, WEST_B, EUROPE_B], 10, 1.0);
    run.check(&[(WEST, 0.35), (EUROPE, 0.15)]);
    set(&mut run, &[ZONE], 4, 1.0);
    run.check(&[(ZONE, 0.56), (WEST, 0.154), (EUROPE, 0.066)]);
    set(&mut run, &[ZONE], 10, 0.0);
    run.check(&[(ZONE, 1.0)]);
}

#[test]
fn a_client_that_arrives_during_a_return_is_not_held_either() {
    let mut world = europe_is_back(World::new()).world;
    world.view.localities.get_mut(&locality(EUROPE)).unwrap().recovering = Some(Duration::from_secs(4));
    let mut run = Run::new(world);
    set(&mut run, &ALL, 10, 0.0);
    run.check(&[(ZONE, 1.0)]);
}

#[test]
fn a_locality_that_fails_again_is_held_down() {
    let mut run = europe_is_back(World::new());
    for ready in [10, 0, 10] {
        set(&mut run, &[ZONE], ready, 1.0);
    }
    run.check(&[(EUROPE, 1.0)]);
}

#[test]
fn the_first_to_return_keeps_the_traffic_once_it_has_proven_itself() {
    let mut run = europe_is_back(World::new());
    run.wait(7.0);
    set(&mut run, &ALL, 10, 5.0);
    run.check(&[(EUROPE, 1.0)]);
}

#[test]
fn a_hold_down_that_gives_way_lifts_no_path_limit() {
    let mut run = europe_is_back(World::new());
    run.world.cap(ZONE, 0.1);
    set(&mut run, &ALL, 10, 1.0);
    run.check(&[(ZONE, 0.1), (NEXT, 0.9)]);
}

/// Two zones that carry 1,000 requests a second each and have this demand. The client's has failed and is back.
fn zone_is_back(own: f64, next: f64) -> Run {
    let mut world = World::new();
    world.view.localities.retain(|place, _| [locality(ZONE), locality(NEXT)].contains(place));
    world.configured(100.0).demand(ZONE, own).demand(NEXT, next);
    let mut run = Run::new(world);
    set(&mut run, &[ZONE], 0, 20.0);
    set(&mut run, &[ZONE], 10, 0.0);
    run
}

#[test]
fn a_saturated_locality_gives_up_its_excess_after_three_seconds() {
    let mut run = zone_is_back(600.0, 500.0);
    run.wait(2.9);
    run.check(&[(NEXT, 1.0)]);
    assert_eq!(run.next.map(|next| next.as_millis()), Some(100));
    for seconds in [0.2, 6.0] {
        run.wait(seconds);
        run.check(&[(ZONE, 0.5), (NEXT, 0.5)]);
    }
    run.wait(21.0);
    run.check(&[(ZONE, 1.0)]);
}

#[test]
fn a_locality_that_copes_or_is_saturated_only_briefly_keeps_the_traffic() {
    let mut run = zone_is_back(600.0, 350.0);
    for next in [350.0, 500.0, 350.0, 500.0] {
        run.world.demand(NEXT, next);
        run.pace();
        run.wait(2.0);
        run.check(&[(NEXT, 1.0)]);
    }
}

#[test]
fn the_load_of_other_displaced_regions_counts_toward_saturation() {
    let mut world = World::new();
    world.configured(100.0);
    ALL.iter().for_each(|place| _ = world.demand(place, 200.0));
    let mut run = europe_is_back(world);
    run.wait(60.0);
    set(&mut run, &ALL, 10, 3.1);
    assert!(run.share(EUROPE) < 0.7, "{}", run.share(EUROPE));
}

#[test]
fn a_drain_keeps_its_ramp_while_the_next_zone_is_held_down() {
    for (percent, in_requests, left) in [(100, false, 0.0), (50, false, 0.7), (100, true, 0.0), (50, true, 0.5)] {
        let mut world = World::new();
        if in_requests {
            world.configured(100.0).demand(ZONE, 800.0);
        }
        let mut run = Run::new(world);
        set(&mut run, &[NEXT], 0, 1.0);
        run.world.view.localities.get_mut(&locality(NEXT)).unwrap().recovering = Some(Duration::ZERO);
        set(&mut run, &[NEXT], 10, 0.0);
        run.world.drain("zone=us-east-1a", percent).policy.drains[0].over = Duration::from_secs(4);
        run.pace();
        for share in [f64::midpoint(1.0, left), left, left] {
            run.wait(2.0);
            run.check(&[(ZONE, share), (NEXT, 1.0 - share)]);
        }
    }
}

#[test]
fn a_drain_does_not_wait_for_the_restoration_of_the_previous_zone() {
    let mut world = World::new();
    world.drain("zone=us-east-1a", 100);
    let mut run = Run::new(world);
    run.world.policy.drains.clear();
    run.pace();
    run.wait(12.0);
    run.check(&[(ZONE, 0.083), (NEXT, 0.917)]);
    run.world.drain("zone=us-east-1b", 100).policy.drains[0].over = Duration::ZERO;
    for _ in 0..130 {
        run.wait(1.0);
        run.check(&[(ZONE, 1.0), (NEXT, 0.0)]);
    }
}

#[test]
fn a_drain_sends_nothing_to_a_stale_cluster() {
    let mut run = Run::new(World::new());
    for place in [WEST, WEST_B, EUROPE, EUROPE_B] {
        run.world.liveness(locality(place).cluster.as_str(), Liveness::Stale);
    }
    run.world.drain("region=us-east", 100);
    run.pace();
    run.wait(70.0);
    run.check(&[(WEST, 0.0), (EUROPE, 0.0)]);
}

#[test]
fn a_drain_passes_over_a_stale_cluster_for_a_fresh_one() {
    let sibling = "us-east-1b/us-east-b";
    for (scope, stale, fresh) in
        [("zone=us-east-1a", sibling, &[NEXT][..]), ("region=us-east", WEST, &[EUROPE, EUROPE_B])]
    {
        let mut world = World::new();
        world.endpoints(sibling, 10, 10);
        let mut run = Run::new(world);
        run.world.liveness(locality(stale).cluster.as_str(), Liveness::Stale).drain(scope, 100);
        run.pace();
        for left in [0.75, 0.5, 0.25, 0.0, 0.0] {
            run.wait(15.0);
            run.check(&[(ZONE, left), (stale, 0.0), (fresh[0], (1.0 - left) / fresh.len() as f64)]);
        }
    }
}

#[test]
fn a_drain_overloads_no_fresh_cluster_to_spare_a_stale_one() {
    let sibling = "us-east-1b/us-east-b";
    let mut world = World::new();
    world.endpoints(sibling, 10, 10).endpoints(ZONE, 20, 20).configured(10.0).demand(ZONE, 150.0);
    let mut run = Run::new(world);
    run.world.liveness("us-east-b", Liveness::Stale).drain("zone=us-east-1a", 100);
    run.pace();
    run.wait(70.0);
    run.check(&[(ZONE, 0.5), (sibling, 0.0), (NEXT, 0.5)]);
}
