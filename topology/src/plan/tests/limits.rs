//! Limits on paths: where the load goes instead, and that it moves at once.

use std::collections::BTreeMap;

use super::pacing::{BEHIND_GATEWAYS, Run, west_behind_gateways};
use super::world::{EUROPE, EUROPE_B, NEXT, WEST, WEST_B, World, ZONE, cluster, failover, find, ladder, locality};
use crate::feedback::Limit::{Degraded, Failing, Overloaded, Recovering, Unreachable};
use crate::plan::Reason;
use crate::policy::WeightedCluster;
use crate::view::Liveness;

fn canary() -> World {
    let mut world = World::new();
    let weight = |name, weight| WeightedCluster { cluster: cluster(name), weight };
    world.policy.locality.cluster_weights = Some(vec![weight("us-east-a", 90), weight("us-west-a", 10)]);
    world
}

#[test]
fn standbys_are_ordered_healthy_degraded_drained_unreachable_unready() {
    let mut world = World::new();
    world.limit(ZONE, Unreachable).cap(NEXT, 0.0).drain("zone=us-west-1b", 100).endpoints(EUROPE_B, 0, 10);
    world.endpoints(WEST, 100, 100).policy.locality.failover = Some(failover(&[("us-west", 1)]));
    let plan = world.plan();
    let order = [WEST, EUROPE, NEXT, WEST_B, ZONE, EUROPE_B].map(|place| find(&plan, place).0);
    assert_eq!(order, [0, 1, 2, 3, 4, 5], "{:?}", ladder(&plan));
    let (_, zone) = find(&plan, ZONE);
    assert_eq!((zone.share, zone.unhealthy, &zone.because), (0.0, false, &Reason::NothingReady));
}

#[test]
fn load_from_an_unreachable_locality_goes_anywhere_even_into_overload() {
    let mut world = World::new();
    world.topology.failover.clear();
    world.limit(ZONE, Unreachable).check(&[(NEXT, 1.0)]);
    world.limit(NEXT, Unreachable).check(&[(WEST, 0.5), (WEST_B, 0.5)]);
    world.configured(100.0).demand(ZONE, 10_000.0).check(&[(ZONE, 0.0), (WEST, 0.25), (EUROPE, 0.25)]);
}

#[test]
fn a_test_of_an_unreachable_path_gets_only_its_share_wherever_the_rest_has_gone() {
    let (mut world, test) = (World::new(), Recovering { share: 0.02 });
    world.topology.failover.clear();
    world.limit(ZONE, test).check(&[(ZONE, 0.02), (NEXT, 0.98)]);
    // To a region that is no failover target.
    world.clone().limit(NEXT, Unreachable).check(&[(ZONE, 0.02), (WEST, 0.49), (WEST_B, 0.49)]);
    world.clone().limit(NEXT, test).check(&[(ZONE, 0.02), (NEXT, 0.02), (WEST, 0.48)]);
    // To a degraded zone, whose errors still move nothing out of the region.
    world.clone().cap(NEXT, 0.0).check(&[(ZONE, 0.02), (NEXT, 0.98)]);
    // Beyond configured capacity.
    let mut full = world.clone();
    full.limit(NEXT, Unreachable).configured(100.0).demand(ZONE, 10_000.0);
    full.check(&[(ZONE, 0.02), (WEST, 0.245), (EUROPE, 0.245)]);
    // To a drained zone, because no other is allowed.
    world.policy.locality.allowed_regions = Some(vec!["us-east".parse().unwrap()]);
    world.drain("zone=us-east-1b", 100).check(&[(ZONE, 0.02), (NEXT, 0.98)]);
    // Within a weighted cluster, or to the others.
    canary().limit(ZONE, test).check(&[(ZONE, 0.02), (NEXT, 0.88), (WEST, 0.05)]);
    canary().limit(WEST, test).limit(WEST_B, Unreachable).check(&[(ZONE, 0.49), (WEST, 0.02)]);
}

#[test]
fn earlier_releases_read_a_recovering_limit_as_degraded() {
    for (limit, json) in [
        (Unreachable, r#"{"state":"unreachable"}"#),
        (Degraded { share: 0.5 }, r#"{"state":"degraded","share":0.5}"#),
        (Recovering { share: 0.5 }, r#"{"state":"degraded","share":0.5,"recovering":true}"#),
    ] {
        assert_eq!((&*serde_json::to_string(&limit).unwrap(), serde_json::from_str(json).unwrap()), (json, limit));
    }
}

#[test]
fn the_last_usable_locality_stays() {
    for limit in [Unreachable, Degraded { share: 0.0 }, Recovering { share: 0.0 }] {
        let mut world = World::new();
        world.policy.locality.allowed_regions = Some(vec!["us-east".parse().unwrap()]);
        world.limit(ZONE, limit).limit(NEXT, limit).check(&[(ZONE, 1.0)]);
    }
}

#[test]
fn a_drained_locality_serves_before_an_unreachable_one_but_not_before_a_degraded_one() {
    let mut world = World::new();
    world.policy.locality.allowed_regions = Some(vec!["us-east".parse().unwrap()]);
    world.drain("zone=us-east-1b", 100).limit(ZONE, Unreachable).check(&[(NEXT, 1.0)]);
    world.cap(ZONE, 0.0).check(&[(ZONE, 1.0)]);
    world.policy.drains[0].percent = 20;
    world.check(&[(ZONE, 1.0)]);
}

#[test]
fn cluster_weights_yield_only_to_unreachable_paths() {
    canary().cap(WEST, 0.0).cap(WEST_B, 0.0).check(&[(ZONE, 0.45), (WEST, 0.05)]);
    canary().learned(WEST, 1.0).learned(ZONE, 500.0).demand(ZONE, 1000.0).check(&[(ZONE, 0.45), (WEST, 0.05)]);
    canary().limit(WEST, Unreachable).check(&[(ZONE, 0.45), (WEST_B, 0.1)]);
    canary().limit(WEST, Unreachable).limit(WEST_B, Unreachable).check(&[(ZONE, 0.5), (NEXT, 0.5)]);
}

#[test]
fn caps_compose_tier_by_tier() {
    let mut world = World::new();
    world.cap(ZONE, 0.1).check(&[(ZONE, 0.1), (NEXT, 0.9)]);
    world.cap(NEXT, 0.4).check(&[(ZONE, 0.1), (NEXT, 0.4), (WEST, 0.175), (EUROPE, 0.075)]);
    world.cap(WEST, 0.05).cap(WEST_B, 0.0).check(&[(NEXT, 0.4), (WEST, 0.05), (WEST_B, 0.0), (EUROPE, 0.225)]);
    // Load with no other destination stays where it was.
    world.cap(EUROPE, 0.1).limit(EUROPE_B, Unreachable).check(&[(ZONE, 0.45), (NEXT, 0.4), (EUROPE, 0.1)]);
}

#[test]
fn a_cap_above_the_share_changes_nothing() {
    let mut world = World::new();
    world.endpoints(ZONE, 0, 10).endpoints(NEXT, 0, 10).cap(WEST, 0.5).check(&[(WEST, 0.35), (EUROPE, 0.15)]);
    for share in [f64::NAN, f64::INFINITY, 1.0] {
        assert_eq!(World::new().cap(NEXT, share).plan(), World::new().plan());
    }
    World::new().cap(ZONE, -1.0).check(&[(NEXT, 1.0)]);
}

#[test]
fn errors_send_nothing_to_a_region_that_is_not_a_failover_target() {
    let mut world = World::new();
    world.topology.failover.clear();
    world.cap(ZONE, 0.0).cap(NEXT, 0.3).check(&[(ZONE, 0.7), (NEXT, 0.3)]);
    // Readiness sends 30% away, and errors add nothing to that.
    world.endpoints(ZONE, 5, 10).endpoints(NEXT, 0, 10).check(&[(ZONE, 0.7), (WEST, 0.15)]);
    // Load that is there already may move within that region.
    world.endpoints(ZONE, 0, 10).cap(WEST, 0.0).check(&[(WEST_B, 1.0)]);
    world.cap(WEST_B, 0.0).check(&[(WEST, 0.5), (EUROPE, 0.0)]);
}

#[test]
fn displaced_load_obeys_the_readiness_rule() {
    World::new().endpoints(NEXT, 5, 10).cap(ZONE, 0.0).check(&[(NEXT, 0.7), (WEST, 0.105)]);
}

#[test]
fn a_cap_gives_way_to_configured_capacity_but_not_to_an_estimate() {
    let mut world = World::new();
    world.topology.failover.clear();
    world.demand(ZONE, 600.0).demand(NEXT, 700.0).cap(ZONE, 0.0);
    world.clone().configured(100.0).check(&[(ZONE, 0.5), (NEXT, 0.5)]);
    world.clone().learned(NEXT, 100.0).check(&[(NEXT, 1.0)]);
    world.capacity(ZONE, 1000.0).check(&[(NEXT, 1.0)]);
}

#[test]
fn displaced_load_fills_each_tier_to_the_target_first() {
    let mut world = World::new();
    world.configured(100.0).demand(ZONE, 600.0).demand(NEXT, 500.0).cap(ZONE, 0.0);
    world.check(&[(NEXT, 0.5), (WEST, 0.175), (EUROPE, 0.075)]);
}

#[test]
fn a_cluster_behind_gateways_is_limited_as_a_whole() {
    west_behind_gateways().cap(BEHIND_GATEWAYS, 0.1).check(&[(BEHIND_GATEWAYS, 0.1), (EUROPE, 0.45)]);
    west_behind_gateways().limit(BEHIND_GATEWAYS, Unreachable).check(&[(EUROPE, 0.5)]);
}

#[test]
fn the_limits_of_another_source_say_where_its_load_goes() {
    for limit in [Unreachable, Degraded { share: 0.0 }] {
        let mut world = World::new();
        world.configured(100.0).endpoints(NEXT, 0, 10).demand(ZONE, 1600.0).demand(WEST, 700.0);
        world.check(&[(WEST, 0.0625), (WEST_B, 0.2875), (EUROPE, 0.075)]);
        // The other source's 700 move to its second zone, and leave the first one empty.
        world.feedback.limits.insert(locality(WEST), BTreeMap::from([(locality(WEST), limit)]));
        let plan = world.plan();
        assert!(find(&plan, WEST_B).1.share < 0.063 && find(&plan, WEST).1.share > 0.17, "{:?}", ladder(&plan));
    }
}

#[test]
fn a_capped_source_gets_its_part_of_the_room_that_another_source_leaves() {
    let mut world = World::new();
    world.configured(100.0).endpoints(ZONE, 0, 10).endpoints(NEXT, 0, 10).demand(ZONE, 300.0).demand(WEST, 850.0);
    world.feedback.limits.insert(locality(WEST), BTreeMap::from([(locality(WEST), Degraded { share: 0.0 })]));
    let share = find(&world.plan(), WEST).1.share;
    assert!(share > 0.3, "{share}");
    world.cap(WEST, 0.9).check(&[(WEST, share)]);
    world.cap(WEST, 0.2).check(&[(WEST, 0.2)]);
}

#[test]
fn every_change_of_a_limit_is_served_exactly_and_at_once() {
    for in_requests in [false, true] {
        let mut world = World::new();
        if in_requests {
            world.configured(100.0).demand(ZONE, 500.0);
        }
        let mut run = Run::new(world);
        for share in [0.995, 0.5, 0.005, 0.0, 0.005, 0.006, 0.0125, 0.25] {
            run.world.cap(ZONE, share);
            run.pace();
            assert!((run.share(ZONE) - share).abs() < 1e-9, "{} instead of {share}", run.share(ZONE));
            assert_eq!(run.next, None);
        }
        run.world.limit(ZONE, Unreachable);
        run.pace();
        assert_eq!(run.share(ZONE), 0.0);
        run.world.feedback.limits.clear();
        run.pace();
        assert_eq!((run.share(ZONE), run.next), (1.0, None));
    }
}

#[test]
fn a_receiver_that_must_wait_takes_the_load_if_nothing_else_can() {
    let held: fn(&mut Run) = |run| {
        for ready in [0, 10] {
            run.world.endpoints("us-east-1b/us-east-b", ready, 10);
            run.pace();
        }
    };
    let stale: fn(&mut Run) = |run| _ = run.world.liveness("us-east-b", Liveness::Stale);
    for (prepare, wait) in [(held, 0.0), (held, 12.0), (stale, 0.0)] {
        let mut world = World::new();
        world.topology.failover.clear();
        world.endpoints(NEXT, 0, 0).endpoints("us-east-1b/us-east-b", 10, 10);
        let mut run = Run::new(world);
        prepare(&mut run);
        run.wait(wait);
        run.world.cap(ZONE, 0.005);
        for _ in 0..30 {
            run.wait(1.0);
            run.check(&[(ZONE, 0.005), ("us-east-1b/us-east-b", 0.995)]);
        }
    }
}

#[test]
fn a_stale_receiver_is_passed_over_for_a_failover_target() {
    let mut world = World::new();
    world.endpoints(NEXT, 0, 0).endpoints("us-east-1b/us-east-b", 10, 10).liveness("us-east-b", Liveness::Stale);
    let mut run = Run::new(world);
    run.world.cap(ZONE, 0.0);
    run.pace();
    run.check(&[(ZONE, 0.0), (WEST, 0.35), (EUROPE, 0.15)]);
}

#[test]
fn a_limit_cuts_a_drain_short() {
    let mut run = Run::new(World::new());
    run.world.drain("zone=us-east-1a", 100);
    run.wait(0.0);
    run.world.limit(ZONE, Unreachable);
    run.pace();
    assert_eq!(run.share(ZONE), 0.0);
}

#[test]
fn the_test_of_an_avoided_path_ends_a_hold_down_and_a_trial_does_not() {
    for (before, expected) in [(0.0, 0.3), (0.2, 0.0)] {
        let mut run = Run::new(World::new());
        for ready in [0, 10] {
            run.world.endpoints(ZONE, ready, 10);
            run.pace();
        }
        run.world.cap(ZONE, before);
        run.pace();
        run.check(&[(ZONE, 0.0)]);
        run.world.cap(ZONE, 0.3);
        run.wait(1.0);
        run.check(&[(ZONE, expected)]);
    }
}

#[test]
fn limits_survive_a_restart() {
    let mut run = Run::new(World::new());
    run.world.configured(100.0).demand(ZONE, 500.0).cap(ZONE, 0.005);
    run.pace();
    run.restart();
    run.check(&[(ZONE, 0.005)]);
    run.world.feedback.limits.clear();
    run.restart();
    run.check(&[(ZONE, 1.0)]);
}

#[test]
fn only_a_region_that_fails_altogether_is_left_without_a_failover_target() {
    let mut world = World::new();
    world.topology.failover.clear();
    world.cap(ZONE, 0.0).cap(NEXT, 0.0).check(&[(WEST, 0.0)]);
    let failing = Failing { share: 0.0 };
    world.limit(ZONE, failing).limit(NEXT, failing).check(&[(ZONE, 0.0), (NEXT, 0.0), (WEST, 0.5)]);
    let json = serde_json::to_value(failing).unwrap();
    assert_eq!((&json["state"], serde_json::from_value(json.clone()).ok()), (&"degraded".into(), Some(failing)));
}

#[test]
fn calls_are_dropped_only_if_an_overloaded_path_is_all_that_they_may_take() {
    let mut run = Run::new(World::new());
    let overloaded = Overloaded { share: 0.3, failing: false };
    let check = |run: &mut Run, dropped: f64, shares: &[(&str, f64)]| {
        // The second step starts from the plan of the first.
        for _ in 0..2 {
            run.wait(1.0);
            run.check(shares);
            assert!((run.plan().dropped() - dropped).abs() < 1e-3, "{:#?}", run.plan());
        }
    };
    run.world.limit(ZONE, Unreachable).limit(NEXT, overloaded);
    check(&mut run, 0.0, &[(NEXT, 0.3)]);
    run.world.topology.failover.clear();
    check(&mut run, 0.7, &[(NEXT, 0.3), (WEST, 0.0)]);
    run.restart();
    run.world.configured(100.0).demand(ZONE, 500.0).limit(ZONE, Recovering { share: 0.05 });
    check(&mut run, 0.65, &[(ZONE, 0.05), (NEXT, 0.3)]);
    run.world.limit(ZONE, Unreachable).limit(NEXT, Overloaded { share: 0.3, failing: true });
    check(&mut run, 0.0, &[(NEXT, 0.3), (WEST, 0.35)]);
    run.world.cap(NEXT, 0.3);
    check(&mut run, 0.0, &[(NEXT, 1.0)]);

    let json = serde_json::to_value(overloaded).unwrap();
    assert_eq!((&json["state"], serde_json::from_value(json.clone()).ok()), (&"degraded".into(), Some(overloaded)));
}
