//! A path that was left is judged by what its calls show now.

use portolan_topology::estimate::{Evidence, PathState, PathStatus};

use super::each_seed;
use super::faults::{DROPPED, failing};
use super::history::History;
use super::run::{MODES, Run};
use super::world::{DT, Fault, World};
use crate::expect;

#[test]
fn callers_with_more_errors_than_those_of_other_zones_return() {
    for mode in MODES {
        each_seed(|seed| {
            let mut run = mode(Run::new(World::standard(100.0, seed).with_callers(1, 1, 1000.0)));
            run.world.callers[0].errors = 0.2;
            run.run(700.0).world.zones[0].fault = failing(1.0);
            run.run(20.0).world.zones[0].fault = Fault::default();
            expect!(run, run.run(300.0).log.last().unwrap().shares[0], == 1.0);
            Ok(())
        });
    }
}

#[test]
fn calls_return_although_errors_have_risen_everywhere_since_they_left() {
    for mode in MODES {
        each_seed(|seed| {
            let mut run = mode(Run::new(World::standard(100.0, seed)));
            run.run(600.0).world.zones[0].fault = failing(1.0);
            run.run(20.0).world.everywhere = failing(0.2);
            run.run(30.0).world.zones[0].fault = Fault::default();
            expect!(run, run.run(300.0).log.last().unwrap().shares[0], >= 0.9);
            Ok(())
        });
    }
}

#[test]
fn no_test_of_a_healed_path_stays_undecided() {
    for (seed, because) in [
        (168, "the errors in the test's first seconds"),
        (972, "usual errors that are close to those of the fault"),
        (1427, "the same at a later step"),
    ] {
        let (world, history) = History::draw(seed);
        let mut run = Run::new(world);
        run.run_with(history.steps().end as f64 * DT + 300.0, |run| {
            let now = run.time();
            history.apply(&mut run.world, now);
        });
        assert!(run.feedback.limits.is_empty(), "{because}{}", run.story());
    }
}

/// The largest shares of two zones in the minute after the second has healed, and the other region has begun to fail 30% of the
/// calls. The first zone keeps its `fault`. The second has room for half of the calls.
fn after_a_small_zone_heals(mode: fn(Run) -> Run, fault: Fault, rate: f64, seed: u64) -> (Run, [f64; 2]) {
    let mut world = World::new(&[&[6, 2], &[60, 60]], &[1], seed).with_capacity(rate / 2.0);
    (world.queue, world.lagging) = (2.0 * world.deadline, true);
    let mut run = mode(Run::new(world.with_callers(0, 2, rate)));
    run.run(60.0).world.zones[..2].iter_mut().for_each(|zone| zone.fault = fault);
    run.run(15.0).world.zones[1].fault = Fault::default();
    run.world.zones[2..].iter_mut().for_each(|zone| zone.fault = failing(0.3));
    let minute = run.run(60.0).during(75.0..135.0);
    let largest = [0, 1].map(|zone| minute.iter().map(|it| it.shares[zone]).fold(0.0, f64::max));
    (run, largest)
}

#[test]
fn a_small_zone_that_passes_its_trial_gets_its_calls_in_steps() {
    for (mode, fault) in MODES.into_iter().flat_map(|mode| [(mode, failing(1.0)), (mode, DROPPED)]) {
        each_seed(|seed| {
            let (run, [_, healed]) = after_a_small_zone_heals(mode, fault, 200.0, seed);
            expect!(run, healed, >= 0.4);
            expect!(run, healed, <= 0.68);
            // It answers, so it is not degraded for a lack of connections.
            let shown = |it: &PathStatus| (it.state, it.evidence) == (PathState::Degraded, Evidence::NoConnection);
            expect!(run, run.transitions.iter().any(|(_, it)| shown(it)), == false);
            Ok(())
        });
    }
}

#[test]
fn calls_that_overload_one_zone_do_not_go_back_to_one_that_fails_them_all() {
    for mode in MODES {
        each_seed(|seed| {
            let (run, [failing, _]) = after_a_small_zone_heals(mode, failing(1.0), 50.0, seed);
            expect!(run, failing, <= 0.15);
            Ok(())
        });
    }
}

/// A region whose paths all show an outage may be left without a failover target.
#[test]
fn the_few_calls_of_a_test_do_not_turn_a_partial_fault_into_an_outage() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(100.0, seed));
        run.run(30.0).world.zones[0].fault = failing(0.7);
        for _ in 0..900 {
            let is_outage = |it: &PathStatus| matches!(it.evidence, Evidence::Errors { ratio: 0.9.., .. });
            expect!(run, run.run(1.0).paths().iter().any(is_outage), == false);
        }
        Ok(())
    });
}

/// The zones of all callers are cut off. The one that is left hangs as it takes over, which at first looks like an overload.
#[test]
fn a_zone_that_is_held_for_overload_is_left_if_all_its_calls_hang() {
    each_seed(|seed| {
        let (world, cut) = (World::new(&[&[3, 6, 3, 3], &[20, 20]], &[100], seed), [0, 2, 3]);
        let mut run = Run::new(cut.into_iter().fold(world, |it, zone| it.with_callers(zone, 1, 100.0))).for_outages();
        run.run(40.0);
        cut.into_iter().for_each(|zone| run.world.zones[zone].fault = DROPPED);
        run.run(2.0).world.zones[1].fault.hung = 1.0;
        expect!(run, run.run(18.0).fraction(47.0..60.0, |calls| calls.by_zone[1]), == 0.0);
        expect!(run, run.paths().iter().any(|it| matches!(it.evidence, Evidence::Latency { .. })), == false);
        Ok(())
    });
}

#[test]
fn a_trial_leaves_an_unused_zone_that_fails_every_call_after_one_report() {
    for fault in [Fault { delay: 0.3, ..Fault::default() }, failing(0.1)] {
        each_seed(|seed| {
            let mut run = Run::new(World::new(&[&[3, 3, 3]], &[], seed).with_callers(0, 1, 200.0));
            run.run(60.0).world.zones[0].fault = fault;
            run.world.zones[1].fault = failing(1.0);
            let steps = run.run(60.0).during(60.0..120.0).iter().filter(|it| it.shares[1] > 0.025).count();
            expect!(run, steps as f64 * DT, <= 1.5);
            expect!(run, run.log.last().unwrap().shares[2], >= 0.8);
            Ok(())
        });
    }
}

#[test]
fn two_zones_that_still_fail_are_not_tested_at_once() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(30.0, seed)).for_outages();
        run.run(60.0).world.zones[..2].iter_mut().for_each(|zone| zone.fault.hung = 1.0);
        let later = run.run(900.0).during(85.0..960.0);
        let tested =
            |zones| later.iter().filter(|it| it.shares[..2].iter().filter(|it| **it > 0.0).count() == zones).count();
        expect!(run, tested(1), > 0);
        expect!(run, tested(2), == 0);
        Ok(())
    });
}
