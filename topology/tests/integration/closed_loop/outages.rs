//! The default mode, which leaves only the paths that are unreachable or fail nearly every call.

use std::time::Duration;

use portolan_topology::estimate::PathState;

use super::each_seed;
use super::faults::{DROPPED, SLOW, failed_over, failing};
use super::run::Run;
use super::world::{DT, Fault, World};
use crate::expect;

fn warm(seed: u64) -> Run {
    let mut run = Run::new(World::standard(100.0, seed)).for_outages();
    run.run(30.0);
    run
}

#[test]
fn an_outage_is_left_and_returned_to() {
    for fault in [DROPPED, failing(1.0), failing(0.97)] {
        each_seed(|seed| {
            let mut run = warm(seed);
            run.world.zones[0].fault = fault;
            expect!(run, run.run(60.0).success(36.0..90.0), >= 0.99);
            run.world.zones[0].fault = failing(0.0);
            expect!(run, run.run(300.0).log.last().unwrap().shares[0], == 1.0);
            Ok(())
        });
    }
}

#[test]
fn a_partial_fault_is_reported_and_moves_nothing() {
    for fault in [failing(0.3), failing(0.6), SLOW] {
        each_seed(|seed| {
            let mut run = warm(seed);
            run.world.zones[0].fault = fault;
            expect!(run, run.run(120.0).fraction(30.0..150.0, |calls| calls.by_zone[0]), == 1.0);
            let (_, last) = run.transitions.last().unwrap();
            assert_eq!((last.state, last.enforced), (PathState::Suspect, false));
            Ok(())
        });
    }
}

#[test]
fn a_partial_fault_that_becomes_an_outage_is_left() {
    each_seed(|seed| {
        let mut run = warm(seed);
        run.world.zones[0].fault = failing(0.3);
        run.run(60.0).world.zones[0].fault = failing(1.0);
        expect!(run, run.run(60.0).success(97.0..150.0), >= 0.99);
        Ok(())
    });
}

#[test]
fn calls_that_were_moved_do_not_stay_with_a_partial_fault() {
    each_seed(|seed| {
        let mut run = warm(seed);
        run.world.zones[0].fault = failing(1.0);
        run.run(10.0).world.zones.iter_mut().for_each(|zone| zone.fault = failing(0.35));
        run.world.zones[0].fault = failing(0.0);
        expect!(run, run.run(60.0).success(50.0..100.0), >= 0.99);
        Ok(())
    });
}

#[test]
fn pooled_evidence_moves_quiet_services_only_in_an_outage() {
    for (errors, stay) in [(0.15, 50), (1.0, 0)] {
        each_seed(|seed| {
            let quiet = |service| Run::new(World::standard(0.3, 50 * seed + service)).for_outages();
            let mut runs = Vec::from_iter((0..50).map(quiet));
            Run::together(&mut runs, 120.0);
            runs.iter_mut().for_each(|run| run.world.zones[0].fault = failing(errors));
            Run::together(&mut runs, 20.0);
            let stayed = runs.iter().filter(|run| run.log.last().unwrap().shares[0] == 1.0).count();
            expect!(runs[0], stayed.abs_diff(stay), <= 1);
            Ok(())
        });
    }
}

#[test]
fn an_outage_moves_no_calls_from_a_path_whose_fault_is_only_observed() {
    for fault in [SLOW, failing(0.1)] {
        each_seed(|seed| {
            let mut run = Run::new(failed_over(seed).with_callers(0, 1, 275.0)).for_outages();
            run.run(30.0).world.zones[2].fault = fault;
            run.run(20.0).world.zones[4].fault = failing(1.0);
            let emptied = run.run(20.0).log.iter().position(|it| it.shares[4] == 0.0).ok_or("not left")?;
            expect!(run, run.log[..=emptied].iter().map(|it| it.shares[2]).fold(1.0, f64::min), >= 0.34);
            Ok(())
        });
    }
}

/// Its report may be the first of each second, and so for a moment the only one.
#[test]
fn one_caller_that_fails_every_call_is_no_outage() {
    for rate in [20.0, 100.0, 300.0] {
        each_seed(|seed| {
            let mut run = Run::new(World::standard(100.0, seed).with_callers(0, 1, rate)).for_outages();
            run.world.lagging = true;
            run.run(30.0).world.callers[1].errors = 1.0;
            expect!(run, run.run(120.0).fraction(30.0..150.0, |calls| calls.by_zone[0]), == 1.0);
            Ok(())
        });
    }
}

#[test]
fn a_trial_keeps_its_size_until_its_calls_are_reported() {
    let hung = Fault { hung: 1.0, ..Fault::default() };
    for (first, seconds, second) in [(hung, 0.0, hung), (failing(0.2), 20.0, failing(1.0)), (failing(0.2), 20.0, hung)]
    {
        each_seed(|seed| {
            let mut run = warm(seed);
            run.run((seed % 4) as f64 * DT).world.zones[0].fault = first;
            run.run(seconds).world.zones[0].fault = second;
            let start = run.run(10.0).log.iter().position(|it| it.shares[0] < 1.0).ok_or("no trial")?;
            expect!(run, run.log[start + 3].shares[0], == run.log[start].shares[0]);
            expect!(run, run.success(run.time() - 4.0..run.time()), >= 0.99);
            Ok(())
        });
    }
}

#[test]
fn an_outage_of_the_other_regions_only_interrupts_a_failover() {
    let faults = [failing(1.0), Fault { hung: 1.0, ..Fault::default() }, DROPPED];
    for (home, away) in faults.into_iter().flat_map(|home| faults.map(|away| (home, away))) {
        each_seed(|seed| {
            let mut run = warm(seed);
            run.world.links.insert((0, 0), home);
            run.run(1.0 + (3 * seed % 10) as f64).world.links.extend([((0, 1), away), ((0, 2), away)]);
            run.run(8.0).world.links.retain(|(_, to), _| *to == 0);
            let end = run.time();
            expect!(run, run.run(40.0).success(end + 10.0..end + 40.0), >= 0.98);
            Ok(())
        });
    }
}

/// Its load is new and its calls queue, as in an overload. But it has served them all.
#[test]
fn a_zone_that_hangs_just_after_it_took_over_is_left_in_one_step() {
    each_seed(|seed| {
        let mut run = warm(seed);
        run.world.zones[0].fault = failing(1.0);
        run.run(10.0).world.zones[1].fault.hung = 1.0;
        expect!(run, run.run(12.0).success(46.0..52.0), >= 0.95);
        Ok(())
    });
}

#[test]
fn a_zone_that_collapses_under_a_surge_does_not_take_the_next_one_with_it() {
    each_seed(|seed| {
        let mut world = World::new(&[&[6, 6]], &[], seed).with_capacity(100.0);
        world.queue = 2.0;
        let mut run = Run::new(world.with_callers(0, 1, 400.0).with_callers(1, 1, 100.0)).for_outages();
        run.run(40.0).world.callers[0].rate = 800.0;
        run.run(60.0);
        let next = run.log.iter().map(|moment| moment.utilization[1]).fold(0.0, f64::max);
        expect!(run, next, < 1.0);
        expect!(run, run.success(60.0..100.0), >= 0.95);
        Ok(())
    });
}

/// Some of its reports show an outage, and others a partial fault.
#[test]
fn calls_do_not_go_back_and_forth_when_about_nine_in_ten_fail() {
    for errors in [0.85, 0.88, 0.92] {
        each_seed(|seed| {
            let mut run = warm(seed);
            run.world.zones[0].fault = failing(errors);
            let after_leaving = run.run(300.0).log.iter().map(|it| it.shares[0]).skip_while(|share| *share > 0.0);
            expect!(run, after_leaving.fold(0.0, f64::max), <= 0.05);
            Ok(())
        });
    }
}

#[test]
fn a_failing_failover_target_stays_avoided_when_the_pods_at_home_are_gone() {
    each_seed(|seed| {
        let mut run = warm(seed);
        [0, 1, 2, 3].into_iter().for_each(|zone| run.world.zones[zone].fault = failing(1.0));
        run.run(20.0).world.zones[..2].iter_mut().for_each(|zone| zone.ready = 0);
        expect!(run, run.run(5.0).success(50.0..55.0), >= 0.98);
        Ok(())
    });
}

/// The other region's paths are being tested when the comparison begins, and lose their limits during it.
#[test]
fn shares_settle_when_the_last_zone_fails_after_the_others() {
    each_seed(|seed| {
        let mut run = Run::new(World::new(&[&[3, 3], &[3, 3]], &[100], seed).with_callers(0, 1, 100.0)).for_outages();
        run.run(30.0).world.zones.iter_mut().for_each(|zone| zone.fault = DROPPED);
        run.run(5.0).world.zones[1].fault = failing(0.0);
        run.run(45.0).world.zones[1..].iter_mut().for_each(|zone| zone.fault = failing(1.0));
        let before = run.run(60.0).transitions.len();
        expect!(run, run.run(60.0).transitions.len() - before, <= 12);
        Ok(())
    });
}

#[test]
fn a_slow_failover_sends_few_calls_to_zones_that_fail_them_all() {
    each_seed(|seed| {
        let mut run = warm(seed);
        run.world.zones[..2].iter_mut().for_each(|zone| zone.fault = failing(1.0));
        run.run(20.0).world.zones[2..].iter_mut().for_each(|zone| zone.fault = SLOW);
        let later = run.run(10.0).log.iter().skip((50.0 / DT) as usize);
        expect!(run, later.map(|it| it.shares[0] + it.shares[1]).fold(0.0, f64::max), <= 0.03);
        Ok(())
    });
}

#[test]
fn an_outage_of_a_zone_that_is_no_longer_needed_does_not_make_a_partial_fault_move_calls() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(100.0, seed)).for_outages();
        run.policy.locality.failback.ramp = Duration::from_secs(1);
        let pods = std::mem::take(&mut run.world.zones[0].pods);
        run.world.zones[0].ready = 0;
        run.run(30.0).world.zones[1].fault = failing(1.0);
        let home = &mut run.run(8.0).world.zones[0];
        (home.pods, home.ready) = (pods, pods);
        run.run(8.0).world.zones[0].fault = failing(0.3);
        expect!(run, run.run(15.0).fraction(46.0..61.0, |calls| calls.by_zone[0]), == 1.0);
        Ok(())
    });
}

/// The retries fill its queue, as a surge would.
#[test]
fn a_zone_that_fails_every_call_is_not_given_time_to_drain_beside_an_idle_one() {
    each_seed(|seed| {
        let mut world = World::new(&[&[3, 12]], &[], seed).with_capacity(80.0).with_callers(0, 1, 100.0);
        (world.callers[0].retries, world.queue) = (2, 0.4);
        let mut run = Run::new(world).for_outages();
        run.run(40.0).world.zones[0].fault = failing(1.0);
        expect!(run, run.run(15.0).fraction(45.0..55.0, |calls| calls.by_zone[0]), <= 0.02);
        Ok(())
    });
}
