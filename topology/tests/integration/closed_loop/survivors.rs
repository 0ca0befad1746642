//! One of a service's two zones fails every call. A limit on the other then sends calls back to it, or has them dropped.

use super::each_seed;
use super::faults::{DROPPED, failing};
use super::run::Run;
use super::world::{Fault, World};
use crate::expect;

/// Five seconds after the first zone began to fail. Each zone has three pods, and makes 150 calls a second.
fn after(fault: Fault, capacity: f64, latency: f64, seed: u64) -> Run {
    let mut world = World::new(&[&[3, 3]], &[], seed).with_capacity(capacity);
    (world.latency, world.queue, world.lagging) = (latency, 2.0 * world.deadline, true);
    let mut run = Run::new(world.with_callers(0, 1, 150.0).with_callers(1, 1, 150.0)).for_outages();
    run.run(40.0).world.zones[0].fault = fault;
    run.run(5.0);
    run
}

#[test]
fn a_zone_that_is_only_slow_soon_gets_its_calls_back() {
    for fault in [failing(1.0), DROPPED] {
        each_seed(|seed| {
            let mut run = after(fault, f64::INFINITY, 0.01, seed);
            run.world.zones[1].fault.delay = 0.4;
            expect!(run, run.run(300.0).success(70.0..80.0), >= 0.95);
            expect!(run, run.success(105.0..345.0), >= 0.97);
            Ok(())
        });
    }
}

#[test]
fn slow_calls_of_the_zones_own_callers_send_no_others_back() {
    each_seed(|seed| {
        let mut run = after(failing(1.0), f64::INFINITY, 0.01, seed);
        (run.world.callers[1].methods[0].delay, run.world.callers[1].errors) = (0.4, 0.2);
        let least = run.run(60.0).during(45.0..105.0).iter().map(|it| it.shares[1]).fold(1.0, f64::min);
        expect!(run, least, >= 0.9);
        Ok(())
    });
}

/// Without path health, the other zone's own calls succeed, which are half of all. It is 80 or 90% busy with them. A
/// service with longer calls reaches the deadline before its queue shows.
#[test]
fn a_zone_that_collapses_under_all_calls_still_serves_as_many_as_it_did() {
    for (capacity, latency) in [(62.5, 0.01), (56.0, 0.01), (62.5, 0.1)] {
        each_seed(|seed| {
            let mut run = after(failing(1.0), capacity, latency, seed);
            expect!(run, run.run(180.0).success(40.0..225.0), >= 0.5);
            Ok(())
        });
    }
}

#[test]
fn calls_of_an_unreachable_zone_are_dropped_rather_than_collapse_the_other() {
    for (capacity, latency) in [(62.5, 0.01), (56.0, 0.01), (62.5, 0.1)] {
        each_seed(|seed| {
            let mut run = after(DROPPED, capacity, latency, seed);
            expect!(run, run.run(180.0).success(40.0..225.0), >= 0.5);
            expect!(run, run.fraction(40.0..225.0, |calls| calls.by_zone[0]), <= 0.03);
            Ok(())
        });
    }
}

/// Envoy reports a call as a success if the server cancels it at its deadline, or refuses it for lack of room.
#[test]
fn a_queue_that_has_drained_before_is_an_overload_even_if_no_call_seems_to_fail() {
    each_seed(|seed| {
        let mut world = World::new(&[&[3, 3]], &[], seed).with_capacity(50.0);
        (world.queue, world.lagging) = (2.0 * world.deadline, true);
        let mut run = Run::new(world.with_callers(0, 1, 100.0).with_callers(1, 1, 100.0)).for_outages();
        for caller in &mut run.world.callers {
            caller.edit = |sample| sample.succeeded += std::mem::take(&mut sample.failed);
        }
        run.run(40.0).world.zones[1].fault = DROPPED;
        expect!(run, run.run(300.0).success(40.0..340.0), >= 0.6);
        Ok(())
    });
}

#[test]
fn a_zone_that_gains_room_but_turns_slow_gets_all_calls() {
    each_seed(|seed| {
        let mut run = after(DROPPED, 62.5, 0.01, seed);
        let zone = &mut run.run(55.0).world.zones[1];
        (zone.capacity, zone.fault.delay) = (f64::INFINITY, 0.4);
        expect!(run, run.run(120.0).success(160.0..220.0), >= 0.97);
        Ok(())
    });
}

/// Kubernetes notices a dead node after about 40 s.
#[test]
fn calls_are_still_dropped_once_the_unreachable_pods_are_unready() {
    for pods in [3, 0] {
        each_seed(|seed| {
            let mut run = after(DROPPED, 62.5, 0.01, seed);
            let zone = &mut run.run(35.0).world.zones[0];
            (zone.pods, zone.ready) = (pods, 0);
            expect!(run, run.run(120.0).success(80.0..200.0), >= 0.5);
            let zone = &mut run.world.zones[0];
            (zone.pods, zone.ready, zone.fault) = (3, 3, Fault::default());
            expect!(run, run.run(120.0).success(220.0..320.0), >= 0.99);
            Ok(())
        });
    }
}

#[test]
fn calls_are_still_dropped_after_a_restart() {
    each_seed(|seed| {
        let mut run = after(DROPPED, 62.5, 0.01, seed);
        run.run(45.0).restart();
        expect!(run, run.run(30.0).success(90.0..120.0), >= 0.4);
        Ok(())
    });
}

/// No hold-down, ramp or backoff is waited for.
#[test]
fn no_call_is_dropped_once_there_is_room_for_it() {
    let cures: [fn(&mut World); 4] = [
        |world| world.zones[0].fault = Fault::default(),
        |world| (world.zones[1].pods, world.zones[1].ready) = (6, 6),
        |world| world.callers.iter_mut().for_each(|caller| caller.rate /= 2.0),
        |world| world.callers.iter_mut().for_each(|caller| caller.rate = 1.0),
    ];
    for cure in cures {
        each_seed(|seed| {
            let mut run = after(DROPPED, 62.5, 0.01, seed);
            expect!(run, run.run(75.0).success(60.0..120.0), >= 0.4);
            cure(&mut run.world);
            expect!(run, run.run(60.0).success(140.0..180.0), >= 0.99);
            Ok(())
        });
    }
}

/// The zone's own callers time out in a short queue, and their retries keep it full after the other calls have left.
#[test]
fn a_zone_that_a_failover_has_overloaded_is_relieved_of_its_own_calls() {
    each_seed(|seed| {
        let mut world = World::new(&[&[5, 6]], &[], seed).with_capacity(48.0);
        (world.latency, world.queue, world.lagging) = (0.006, 0.4, true);
        let mut run = Run::new(world.with_callers(0, 3, 60.0).with_callers(1, 1, 120.0)).for_outages();
        (run.world.callers[0].deadline, run.world.callers[0].retries, run.world.callers[1].retries) = (0.04, 2, 2);
        run.run(40.0).world.zones[1].fault = failing(1.0);
        run.run(20.0).world.zones[1].fault = Fault::default();
        expect!(run, run.run(120.0).success(120.0..180.0), >= 0.9);
        Ok(())
    });
}

/// Two busy zones whose callers retry, 20 s after the first began to fail. Once a queue outlasts the deadline, retries keep it full.
fn with_retries(fault: Fault, seed: u64) -> Run {
    let mut world = World::new(&[&[3, 3]], &[], seed).with_capacity(50.0);
    (world.queue, world.deadline, world.lagging) = (1.0, 0.5, true);
    let mut run = Run::new(world.with_callers(0, 1, 100.0).with_callers(1, 1, 100.0)).for_outages();
    run.world.callers.iter_mut().for_each(|caller| caller.retries = 2);
    run.run(40.0).world.zones[0].fault = fault;
    run.run(20.0);
    run
}

#[test]
fn zones_that_a_failover_has_collapsed_recover_after_the_repair() {
    for fault in [failing(1.0), DROPPED] {
        each_seed(|seed| {
            let mut run = with_retries(fault, seed);
            expect!(run, run.run(40.0).success(60.0..100.0), >= 0.2);
            run.world.zones[0].fault = Fault::default();
            expect!(run, run.run(120.0).success(160.0..220.0), >= 0.95);
            Ok(())
        });
    }
}

/// Without path health, only the other zone's own calls succeed, which are a third of all.
#[test]
fn a_surge_that_fits_nowhere_is_dropped_at_no_cost_to_the_other_zone() {
    each_seed(|seed| {
        let mut run = after(Fault::default(), 62.5, 0.01, seed);
        run.world.callers[0].rate = 300.0;
        expect!(run, run.run(80.0).success(70.0..125.0), >= 0.65);
        let neighbor = || run.during(70.0..125.0).iter().map(|it| &it.calls[1]);
        let (succeeded, started) = neighbor().fold((0, 0), |sum, it| (sum.0 + it.succeeded, sum.1 + it.started));
        expect!(run, succeeded as f64 / started as f64, >= 0.97);
        run.world.callers[0].rate = 150.0;
        expect!(run, run.run(60.0).success(140.0..185.0), >= 0.99);
        Ok(())
    });
}

/// The hung calls look like a queue, but a lower share does not spare any of them.
#[test]
fn a_limit_does_not_fall_for_calls_that_hang_at_any_load() {
    for fault in [failing(1.0), DROPPED] {
        each_seed(|seed| {
            let mut run = after(fault, 85.0, 0.01, seed);
            run.run(35.0).world.zones[1].fault.hung = 0.2;
            expect!(run, run.run(120.0).fraction(110.0..200.0, |calls| calls.by_zone[1]), >= 0.65);
            Ok(())
        });
    }
}

#[test]
fn no_call_is_dropped_for_a_fault_that_all_zones_share() {
    each_seed(|seed| {
        let mut run = with_retries(Fault::default(), seed);
        (run.world.everywhere.hung, run.world.queue) = (1.0, 0.1);
        let sent = run.run(60.0).fraction(60.0..120.0, |calls| calls.by_zone.iter().sum());
        expect!(run, sent, == 1.0);
        Ok(())
    });
}

/// A quarter fewer calls are just what the zone can serve, but its queue stays full.
#[test]
fn a_trial_does_not_hide_that_a_zone_has_collapsed() {
    for (rate, latency) in [(100.0, 0.01), (40.0, 0.025)] {
        each_seed(|seed| {
            let mut world = World::new(&[&[3, 3]], &[], seed).with_callers(0, 1, rate).with_callers(1, 1, rate / 4.0);
            (world.queue, world.latency) = (2.0, latency);
            let mut run = Run::new(world.with_capacity(rate / 2.0)).for_outages();
            run.run(20.0).world.callers[0].rate *= 2.0;
            let most = run.run(15.0).during(20.0..35.0).iter().map(|it| it.shares[1]).fold(0.0, f64::max);
            expect!(run, most, <= 0.7);
            Ok(())
        });
    }
}

/// Their limits rise at different times, so that one of them has always just changed.
#[test]
fn drops_for_several_zones_end_soon_after_demand_falls() {
    for after in [40.0, 50.0, 60.0] {
        each_seed(|seed| {
            let mut world = World::new(&[&[40, 2, 3, 4]], &[], seed).with_capacity(62.5).with_callers(0, 2, 1000.0);
            (world.queue, world.lagging) = (2.0 * world.deadline, true);
            let mut run = Run::new(world).for_outages();
            run.run(40.0).world.zones[0].fault = DROPPED;
            let fell = run.run(after).time();
            run.world.callers.iter_mut().for_each(|caller| caller.rate /= 5.0);
            expect!(run, run.run(40.0).success(fell + 15.0..fell + 40.0), >= 0.99);
            Ok(())
        });
    }
}
