//! Outages in which pods stay Ready: three regions, two zones of three pods each, 25 calls a second, a deadline of 1 s.

use portolan_topology::estimate::{Evidence, PathState};
use portolan_topology::feedback::Mode;
use portolan_topology::policy::{Capacity, WeightedCluster};

use super::run::Run;
use super::world::{DT, Fault, World};
use super::{each_seed, each_seed_and};
use crate::expect;

pub const DROPPED: Fault = Fault { errors: 0.0, delay: 0.0, hung: 0.0, dropped: true };
pub const SLOW: Fault = Fault { errors: 0.0, delay: 0.19, hung: 0.0, dropped: false };

pub fn failing(errors: f64) -> Fault {
    Fault { errors, ..Fault::default() }
}

/// Runs without faults for 30 s, and then to a random moment between two reports.
fn warm(world: World) -> Run {
    let mut run = Run::new(world);
    let extra = run.world.random.below(4) as f64 * DT;
    run.run(30.0 + extra);
    run
}

/// A world whose first region has no pods, so that its calls go to the others, 70 to 30.
pub fn failed_over(seed: u64) -> World {
    World::new(&[&[0, 0], &[3, 3], &[3, 3]], &[70, 30], seed).with_callers(0, 1, 25.0)
}

/// Checks that 99% of the 6,000 calls that start `limit` seconds from now succeed.
fn succeeds_within(run: &mut Run, limit: f64) -> Result<(), String> {
    let from = run.time() + limit;
    run.run(limit + 240.0);
    expect!(run, run.success(from..from + 240.0), >= 0.99);
    Ok(())
}

fn own_zone(fault: Fault, limit: f64) {
    each_seed(|seed| {
        let mut run = warm(World::standard(25.0, seed));
        run.world.zones[0].fault = fault;
        succeeds_within(&mut run, limit)
    });
}

#[test]
fn own_zone_drops_packets() {
    own_zone(DROPPED, 5.0);
}

/// The callers' last reports still have successes when the path is found unreachable.
#[test]
fn own_zone_drops_the_packets_of_several_callers() {
    each_seed(|seed| {
        let mut run = warm(World::standard(500.0, seed).with_callers(0, 3, 500.0));
        run.world.zones[0].fault = DROPPED;
        expect!(run, run.run(2.0).log.last().unwrap().shares[0], == 0.0);
        Ok(())
    });
}

#[test]
fn own_zone_fails_every_call() {
    own_zone(failing(1.0), 5.0);
}

#[test]
fn own_zone_fails_30_percent() {
    own_zone(failing(0.3), 15.0);
}

#[test]
fn own_zone_is_slow() {
    each_seed_and(&[1034], |seed| {
        let mut run = warm(World::standard(25.0, seed));
        run.world.zones[0].fault = SLOW;
        let from = run.time() + 15.0;
        run.run(255.0);
        expect!(run, run.fraction(from..from + 10.0, |calls| calls.fast), >= 0.8);
        expect!(run, run.fraction(from..from + 240.0, |calls| calls.fast), >= 0.95);
        Ok(())
    });
}

#[test]
fn own_zone_hangs_and_calls_have_no_deadline() {
    each_seed(|seed| {
        let mut run = warm(World::standard(25.0, seed));
        (run.world.deadline, run.world.zones[0].fault.delay) = (3600.0, 3600.0);
        succeeds_within(&mut run, 5.0)
    });
}

#[test]
fn a_zone_with_one_bad_pod_is_left_if_its_callers_cannot_eject_that() {
    each_seed(|seed| {
        let mut world = World::new(&[&[10, 10]], &[], seed).with_callers(0, 1, 300.0);
        world.callers[0].edit = |sample| sample.never_ejects = true;
        let mut run = warm(world);
        run.world.zones[0].fault = failing(0.1);
        succeeds_within(&mut run, 15.0)?;
        expect!(run, run.success(46.0..50.0), == 1.0);
        Ok(())
    });
}

#[test]
fn own_region_is_sick() {
    for (fault, limit) in [(DROPPED, 8.0), (failing(1.0), 8.0), (failing(0.3), 18.0)] {
        each_seed(|seed| {
            let mut run = warm(World::standard(25.0, seed));
            run.world.links.insert((0, 0), fault);
            succeeds_within(&mut run, limit)
        });
    }
}

#[test]
fn a_sick_region_with_most_of_the_pods_loses_what_it_may() {
    for rate in [25.0, 500.0] {
        each_seed(|seed| {
            let mut run = warm(World::new(&[&[3, 3], &[2, 2]], &[1], seed).with_callers(0, 1, rate));
            run.world.links.insert((0, 0), failing(0.3));
            expect!(run, run.run(120.0).success(60.0..150.0), >= 0.85);
            Ok(())
        });
    }
}

#[test]
fn a_failover_region_is_sick() {
    for (fault, limit) in [(DROPPED, 5.0), (failing(1.0), 5.0), (failing(0.3), 15.0)] {
        each_seed_and(&[1033], |seed| {
            let mut run = warm(failed_over(seed));
            run.world.links.insert((0, 1), fault);
            succeeds_within(&mut run, limit)
        });
    }
}

#[test]
fn a_silent_region_loses_its_share_within_3_seconds() {
    each_seed(|seed| {
        let mut run = warm(failed_over(seed));
        run.world.links.insert((0, 1), DROPPED);
        let shares = &run.run(3.0 + DT).log.last().unwrap().shares;
        expect!(run, shares[2] + shares[3], == 0.0);
        Ok(())
    });
}

#[test]
fn a_spilling_region_loses_all_others() {
    each_seed(|seed| {
        let mut world = World::standard(25.0, seed);
        (world.zones[0].ready, world.zones[1].ready) = (1, 1);
        let mut run = warm(world);
        run.world.links.extend([((0, 1), DROPPED), ((0, 2), DROPPED)]);
        succeeds_within(&mut run, 5.0)
    });
}

#[test]
fn clients_start_during_the_fault() {
    for (fault, limit) in [(DROPPED, 5.0), (failing(1.0), 5.0), (failing(0.3), 15.0)] {
        each_seed(|seed| {
            let mut run = Run::new(World::standard(25.0, seed));
            run.world.zones[0].fault = fault;
            succeeds_within(&mut run, limit)
        });
    }
}

#[test]
fn tests_cost_little_and_a_healed_path_is_back_within_minutes() {
    // A slow path gets larger tests, and fewer.
    for (fault, cost, back) in
        [(DROPPED, 0.005, 300.0), (failing(1.0), 0.005, 300.0), (failing(0.3), 0.005, 300.0), (SLOW, 0.02, 450.0)]
    {
        each_seed(|seed| {
            let mut run = warm(World::standard(25.0, seed));
            run.world.zones[0].fault = fault;
            let lasts = run.world.random.between(600.0, 900.0);
            let healed = run.run(lasts).time();
            expect!(run, run.fraction(60.0..healed, |calls| calls.by_zone[0]), <= cost);
            run.world.zones[0].fault = Fault::default();
            run.run(back);
            expect!(run, run.log.last().unwrap().shares[0], == 1.0);
            Ok(())
        });
    }
}

#[test]
fn a_rollout_is_tried_at_once() {
    each_seed(|seed| {
        let mut run = warm(World::standard(25.0, seed));
        run.world.zones[0].fault = failing(1.0);
        run.run(10.0);
        (run.world.zones[0].fault, run.world.zones[0].generation) = (Fault::default(), 1);
        expect!(run, run.run(1.0).log.last().unwrap().shares[0], > 0.0);
        Ok(())
    });
}

#[test]
fn a_flapping_zone_gets_traffic_back_at_most_once_per_hold_down() {
    for (down, up) in [(2.0, 10.0), (10.0, 10.0), (20.0, 60.0)] {
        each_seed(|seed| {
            let mut run = warm(World::standard(25.0, seed));
            run.run_with(600.0, |run| {
                run.world.zones[0].fault = failing(f64::from(u8::from(run.time() % (down + up) < down)));
            });
            let shares: Vec<f64> = run.log.iter().map(|moment| moment.shares[0]).collect();
            let returns: Vec<_> = (1..shares.len()).filter(|at| shares[at - 1] < 0.5 && shares[*at] >= 0.5).collect();
            let closest = returns.windows(2).map(|pair| (pair[1] - pair[0]) as f64 * DT).fold(600.0, f64::min);
            expect!(run, closest, >= 30.0);
            Ok(())
        });
    }
}

#[test]
fn a_restart_keeps_a_path_avoided() {
    each_seed(|seed| {
        let mut run = warm(World::standard(25.0, seed));
        run.world.zones[0].fault = failing(1.0);
        run.run(10.0).restart();
        expect!(run, run.run(10.0).success(41.0..50.0), == 1.0);
        let [path] = &run.paths()[..] else { return Err(run.story()) };
        expect!(run, path.state, == PathState::Degraded);
        expect!(run, (path.share_before, path.share), == (1.0, 0.0));
        expect!(run, matches!(path.evidence, Evidence::Errors { ratio: 0.8.., reference: ..0.01 }), == true);
        Ok(())
    });
}

#[test]
fn a_restart_ends_a_shift() {
    each_seed(|seed| {
        let mut run = warm(World::standard(25.0, seed));
        run.world.zones[0].fault = failing(0.3);
        while run.run(DT).log.last().unwrap().shares[0] == 1.0 {}
        run.world.zones[0].fault = Fault::default();
        run.restart();
        expect!(run, run.run(1.0).log.last().unwrap().shares[0], == 1.0);
        Ok(())
    });
}

#[test]
fn observe_reports_and_moves_nothing() {
    for (fault, state) in [(DROPPED, PathState::Unreachable), (failing(0.3), PathState::Suspect)] {
        each_seed(|seed| {
            let mut run = Run::new(World::standard(25.0, seed)).with_mode(Mode::Observe);
            run.run(30.0).world.zones[0].fault = fault;
            let seen: Vec<_> = run.run(20.0).paths().iter().map(|path| (path.state, path.enforced)).collect();
            expect!(run, seen.clone(), == [(state, false)]);
            run.world.zones[0].fault = Fault::default();
            expect!(run, run.run(20.0).paths().len(), == 0);
            expect!(run, run.fraction(0.0..70.0, |calls| calls.by_zone[0]), == 1.0);
            Ok(())
        });
    }
}

#[test]
fn a_canarys_errors_stay_visible() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(100.0, seed));
        let weight = |cluster: &str, weight| WeightedCluster { cluster: cluster.parse().unwrap(), weight };
        run.policy.locality.cluster_weights = Some(vec![weight("c0", 90), weight("c1", 10)]);
        run.run(30.0).world.links.insert((0, 1), failing(1.0));
        expect!(run, run.run(60.0).success(60.0..90.0), < 0.92);
        run.world.links.insert((0, 1), DROPPED);
        succeeds_within(&mut run, 5.0)
    });
}

#[test]
fn errors_never_push_a_healthy_zone_beyond_its_configured_capacity() {
    each_seed(|seed| {
        let world = World::new(&[&[3, 3]], &[], seed).with_capacity(100.0);
        let mut run = Run::new(world.with_callers(0, 1, 200.0).with_callers(1, 1, 200.0));
        run.policy.capacity = Some(Capacity::RequestsPerSecond(100.0));
        run.run(30.0).world.zones[0].fault = failing(0.6);
        expect!(run, run.run(120.0).peak(0.0..150.0), <= 1.06);
        expect!(run, run.success(60.0..150.0), > 0.78);
        Ok(())
    });
}

#[test]
fn a_shift_that_overloads_the_other_zone_is_undone() {
    each_seed(|seed| {
        let mut world = World::new(&[&[3, 3]], &[], seed).with_capacity(100.0);
        world.queue = 2.0;
        let mut run = Run::new(world.with_callers(0, 1, 200.0).with_callers(1, 1, 200.0));
        run.run(30.0).world.zones[0].fault = failing(0.2);
        // Doing nothing gives 90%.
        expect!(run, run.run(600.0).success(30.0..630.0), >= 0.89);
        Ok(())
    });
}

#[test]
fn a_load_that_was_reached_seconds_before_a_fault_is_no_overload() {
    for steady in [6.5, 8.0] {
        each_seed(|seed| {
            let mut run = Run::new(World::standard(50.0, seed));
            run.run(1.5).world.callers[0].rate = 900.0;
            run.run(steady).world.zones[0].fault = SLOW;
            let from = run.time() + 12.0;
            expect!(run, run.run(30.0).fraction(from..from + 18.0, |calls| calls.by_zone[0]), <= 0.2);
            Ok(())
        });
    }
}

#[test]
fn slowness_moves_only_as_many_calls_as_fit() {
    each_seed(|seed| {
        let mut run = warm(World::new(&[&[8, 2]], &[], seed).with_capacity(25.0).with_callers(0, 1, 100.0));
        run.world.zones[0].fault = SLOW;
        // The other zone has room for half of the calls.
        let kept = run.run(120.0).fraction(60.0..150.0, |calls| calls.by_zone[0]);
        expect!(run, (0.5..0.7).contains(&kept), == true);
        expect!(run, run.success(30.0..150.0), >= 0.999);
        Ok(())
    });
}

/// One pod would explain the errors, so the trial begins long after the suspicion.
#[test]
fn the_log_says_when_a_suspect_path_starts_to_lose_calls() {
    each_seed(|seed| {
        let mut run = warm(World::new(&[&[10, 10]], &[], seed).with_callers(0, 1, 300.0));
        run.world.zones[0].fault = failing(0.1);
        let suspect = run.run(30.0).transitions.iter().filter(|(_, it)| it.state == PathState::Suspect);
        expect!(run, Vec::from_iter(suspect.map(|(_, it)| it.enforced).take(2)), == [false, true]);
        Ok(())
    });
}
