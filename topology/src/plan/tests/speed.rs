//! How served shares follow demand over time. Each zone carries 1,000 requests a second.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::pacing::Run;
use super::world::{NEXT, World, ZONE, locality};

fn run_at(demand: f64) -> Run {
    let mut world = World::new();
    world.configured(100.0).demand(ZONE, demand);
    let mut run = Run::new(world);
    run.wait(60.0);
    run
}

/// The own zone's share after each second, with that second's demand.
fn follow(run: &mut Run, demands: impl IntoIterator<Item = f64>) -> Vec<f64> {
    let second = |demand| {
        run.world.demand(ZONE, demand);
        run.pace();
        run.wait(1.0);
        run.share(ZONE)
    };
    demands.into_iter().map(second).collect()
}

#[test]
fn a_step_into_overload_is_relieved_as_fast_as_it_is_measured() {
    let mut run = run_at(500.0);
    // The step from 50% to 160% shows in the measured demand over three seconds.
    for measured in [870.0, 1230.0, 1600.0] {
        run.wait(1.0);
        run.world.demand(ZONE, measured);
        run.pace();
    }
    run.check(&[(ZONE, 0.5), (NEXT, 0.5)]);
    assert!(follow(&mut run, [1600.0; 60]).iter().all(|share| *share == 0.5));
}

#[test]
fn a_first_estimate_relieves_overload_at_once() {
    let mut world = World::new();
    world.endpoints(ZONE, 1, 1).demand(ZONE, 630.0);
    let mut run = Run::new(world);
    run.world.learned(ZONE, 100.0);
    run.pace();
    run.check(&[(ZONE, 80.0 / 630.0)]);
}

#[test]
fn a_small_share_that_overloads_a_small_locality_leaves_at_once() {
    let mut world = World::new();
    world.policy.locality.preference = crate::policy::Preference::Region;
    world.endpoints(ZONE, 985, 985).endpoints(NEXT, 15, 15).learned(ZONE, 100.0).demand(ZONE, 50_000.0);
    let mut run = Run::new(world);
    run.world.learned(NEXT, 10.0);
    run.pace();
    assert!(run.share(NEXT) < 0.003, "{}", run.share(NEXT));
}

#[test]
fn load_returns_slowly_and_without_turning_around() {
    let shares = follow(&mut run_at(1600.0), [500.0; 45]);
    assert!(shares[..9].iter().all(|share| *share == 0.5), "{shares:?}");
    assert!(shares.windows(2).all(|pair| (0.0..0.13).contains(&(pair[1] - pair[0]))), "{shares:?}");
    assert_eq!(shares.last(), Some(&1.0));
}

#[test]
fn load_does_not_wait_to_leave_a_neighbor_that_is_overloaded() {
    let mut run = run_at(1600.0);
    run.world.demand(ZONE, 600.0).demand(NEXT, 1600.0);
    run.pace();
    run.check(&[(ZONE, 1.0)]);
}

#[test]
fn load_returns_slowly_when_an_estimate_expires() {
    let mut world = World::new();
    world.learned(ZONE, 100.0).demand(ZONE, 1600.0);
    let mut run = Run::new(world);
    run.world.feedback.estimates.clear();
    let shares = follow(&mut run, [1600.0; 45]);
    assert!(shares[8] == 0.5 && shares[12] < 0.8 && shares[44] == 1.0, "{shares:?}");
}

#[test]
fn noise_of_a_fifth_causes_no_oscillation() {
    for (seed, mean) in (0..3).flat_map(|seed| [600.0, 800.0, 1000.0, 1600.0].map(|mean| (seed, mean))) {
        let noise = |second: u32| (xxh3_64_with_seed(&second.to_le_bytes(), seed) % 401) as f64 / 1000.0 - 0.2;
        let shares = follow(&mut run_at(mean), (0..300).map(|second| mean * (1.0 + noise(second))));
        let settled = &shares[60..];
        let (least, most) = settled.iter().fold((1.0, 0.0), |(least, most), share| (share.min(least), share.max(most)));
        let travel: f64 = settled.windows(2).map(|pair| (pair[1] - pair[0]).abs()).sum();
        // The target itself swings by up to 33 points, and travels by up to 11 points a second.
        assert!(most - least < 0.12 && travel < 0.6, "{least} to {most}, {travel} in all, around {mean}");
        assert!(mean > 600.0 || least == 1.0, "{least} in the zone without pressure");
    }
}

#[test]
fn a_restart_does_not_undo_a_spill() {
    let mut run = run_at(1600.0);
    run.world.view.demand.remove(&locality(ZONE));
    run.restart();
    run.wait(4.0);
    assert_eq!(run.share(ZONE), 0.5);
    // Clients reconnect one by one.
    assert_eq!(follow(&mut run, [200.0, 700.0, 1200.0, 1500.0]), [0.5; 4]);
    assert_eq!(follow(&mut run, [1600.0; 30]), [0.5; 30]);
}

#[test]
fn a_spill_ends_if_no_demand_is_reported_after_a_restart() {
    let mut run = run_at(1600.0);
    run.world.view.demand.clear();
    run.restart();
    run.restart();
    run.check(&[(ZONE, 0.5)]);
    run.wait(45.0);
    assert_eq!((run.share(ZONE), run.next), (1.0, None));
}

#[test]
fn a_drain_without_a_ramp_is_immediate_whatever_is_known() {
    let mut world = World::new();
    world.learned(ZONE, 100.0).demand(ZONE, 500.0);
    let mut run = Run::new(world);
    run.world.drain("zone=us-east-1a", 100).policy.drains[0].over = std::time::Duration::ZERO;
    run.pace();
    run.check(&[(ZONE, 0.0), (NEXT, 1.0)]);
}
