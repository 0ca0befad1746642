//! Outages that are short, or that meet a failover.

use portolan_topology::estimate::PathState;

use super::faults::{DROPPED, failed_over, failing};
use super::run::{MODES, Run};
use super::world::{Fault, World};
use super::{each_seed, each_seed_and};
use crate::expect;

/// One failover region fails some of its calls. The other, which has taken them over, is cut off for 3 s at seconds 27 and 37.
fn with_two_cuts(mode: fn(Run) -> Run, errors: f64, seed: u64) -> Run {
    let mut run = mode(Run::new(failed_over(seed).with_callers(0, 2, 25.0)));
    run.world.lagging = true;
    run.run(7.0).world.links.insert((0, 1), failing(errors));
    for pause in [20.0, 7.0] {
        run.run(pause).world.links.insert((0, 2), DROPPED);
        run.run(3.0).world.links.remove(&(0, 2));
    }
    run
}

#[test]
fn calls_return_at_once_from_a_failing_region_to_one_that_answers_again() {
    let [outages, enforce] = MODES;
    for (mode, errors) in [(outages, 1.0), (enforce, 1.0), (enforce, 0.3)] {
        each_seed(|seed| {
            let mut run = with_two_cuts(mode, errors, seed);
            expect!(run, run.run(37.0).success(43.0..47.0), >= 0.97);
            expect!(run, run.success(47.0..77.0), >= 0.99);
            Ok(())
        });
    }
}

/// The callers have never connected to the next zone, so they report nothing.
#[test]
fn a_failover_to_an_unreachable_zone_goes_on_to_the_next() {
    for mode in MODES {
        each_seed(|seed| {
            let mut run = mode(Run::new(World::standard(25.0, seed)));
            run.run(35.0).world.zones[1].fault = DROPPED;
            run.run(10.0).world.zones[0].ready = 0;
            expect!(run, run.run(20.0).success(49.0..65.0), >= 0.99);
            Ok(())
        });
    }
}

#[test]
fn a_failover_stays_in_a_zone_that_only_probes_cannot_reach() {
    for rate in [5.0, 25.0] {
        each_seed(|seed| {
            let mut run = Run::new(World::standard(rate, seed)).for_outages();
            run.run(25.0).world.probes_blocked = true;
            run.run(5.5).world.zones[0].ready = 0;
            expect!(run, run.run(60.0).fraction(31.0..90.0, |calls| calls.by_zone[1]), == 1.0);
            Ok(())
        });
    }
}

#[test]
fn zones_that_fail_every_call_stay_avoided_when_the_first_one_becomes_unreachable() {
    for mode in MODES {
        each_seed(|seed| {
            let mut run = mode(Run::new(World::standard(100.0, seed)));
            run.run(30.0).world.zones.iter_mut().for_each(|zone| zone.fault = failing(1.0));
            run.run(15.0).world.zones[0].fault = DROPPED;
            let sampled = run.run(4.0).transitions.iter().filter(|(at, _)| *at >= 45.0);
            expect!(run, sampled.filter(|(_, it)| it.state == PathState::Healthy).count(), == 0);
            Ok(())
        });
    }
}

#[test]
fn a_zone_that_answers_probes_but_has_failed_its_test_is_not_restored_when_the_next_one_fails() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(100.0, seed)).for_outages();
        run.run(30.0).world.zones[0].fault = DROPPED;
        run.run(5.0).world.zones[0].fault = failing(1.0);
        run.run(45.0).world.zones[1].fault = failing(1.0);
        expect!(run, run.run(30.0).fraction(80.0..88.0, |calls| calls.by_zone[0]), <= 0.1);
        expect!(run, run.success(88.0..110.0), >= 0.97);
        Ok(())
    });
}

#[test]
fn a_hold_down_keeps_no_calls_in_a_zone_that_fails_most() {
    for mode in MODES {
        each_seed(|seed| {
            let mut run = mode(Run::new(World::standard(100.0, seed)));
            run.run(30.0).world.zones[0].ready = 0;
            run.run(10.0).world.zones[0].ready = 3;
            run.run(2.0).world.zones[1].fault = failing(0.7);
            expect!(run, run.run(25.0).success(50.0..67.0), >= 0.98);
            Ok(())
        });
    }
}

#[test]
fn a_hold_down_does_not_make_a_few_shared_errors_move_calls() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(100.0, seed)).for_outages();
        run.run(30.0).world.zones[0].ready = 0;
        run.run(10.0).world.zones[0].ready = 3;
        run.run(2.0).world.everywhere = failing(0.1);
        expect!(run, run.run(25.0).fraction(42.0..67.0, |calls| calls.by_zone[1]), == 1.0);
        Ok(())
    });
}

#[test]
fn a_second_outage_sends_calls_to_the_healed_zone_rather_than_another_region() {
    for (rate, pause) in [(100.0, 10.0), (300.0, 10.5)] {
        each_seed(|seed| {
            let mut run = Run::new(World::standard(rate, seed)).for_outages();
            run.run(30.0).world.zones[0].fault = failing(1.0);
            run.run(6.0).world.zones[0].fault = Fault::default();
            run.run(pause).world.zones[1].fault = failing(1.0);
            expect!(run, run.run(16.0).fraction(51.0..61.0, |calls| calls.by_zone[0]), >= 0.95);
            Ok(())
        });
    }
}

/// The default starts no trial for such errors.
#[test]
fn a_recovery_does_not_pause_between_its_steps_while_the_other_zone_fails_calls() {
    each_seed_and(&[2, 3, 4, 5], |seed| {
        let mut run = Run::new(World::new(&[&[3, 3]], &[], seed).with_callers(0, 1, 300.0)).for_outages();
        run.run(20.0).world.zones[0].ready = 0;
        run.run(5.0).world.zones[0].fault = failing(1.0);
        run.world.zones[0].ready = 3;
        run.run(45.0).world.zones[0].fault = Fault::default();
        run.world.zones[1].fault = failing(0.4);
        expect!(run, run.run(70.0).success(120.0..140.0), >= 0.99);
        Ok(())
    });
}

#[test]
fn an_outage_beside_an_idle_zone_costs_less_than_three_seconds_of_calls() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(1000.0, seed)).for_outages();
        run.run(30.5).world.zones[0].fault = failing(1.0);
        expect!(run, run.run(10.0).success(30.5..40.5), > 0.7);
        Ok(())
    });
}

#[test]
fn bursts_of_errors_in_one_region_delay_no_failover_from_another() {
    each_seed_and(&[2, 3, 4, 5], |seed| {
        let mut run = Run::new(failed_over(seed).with_callers(0, 2, 100.0));
        for pause in [37.0, 7.0, 7.0] {
            run.run(pause).world.links.insert((0, 2), failing(0.6));
            run.run(3.0).world.links.remove(&(0, 2));
        }
        run.run(4.0).world.links.insert((0, 1), failing(0.3));
        expect!(run, run.run(40.0).success(74.0..104.0), >= 0.99);
        Ok(())
    });
}
