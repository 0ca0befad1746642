//! Faults that no traffic shift can fix. Each case runs for 10 minutes, with path health on and off.

use portolan_topology::feedback::Mode;

use super::faults::{SLOW, failing};
use super::run::Run;
use super::world::{Fault, World};
use super::{each_seed, each_seed_and};
use crate::expect;

const SECONDS: f64 = 600.0;

/// Compares with a `Mode::Off` run: success drops by at most 1 point, and at least `stay` of the shares are the same.
fn check(stay: f64, world: impl Fn(u64) -> World, change: impl Fn(&mut Run)) {
    check_with(&[], stay, world, change);
}

fn check_with(unlucky: &[u64], stay: f64, world: impl Fn(u64) -> World, change: impl Fn(&mut Run)) {
    each_seed_and(unlucky, |seed| {
        let [on, off] = [Mode::Enforce, Mode::Off].map(|mode| {
            let mut run = Run::new(world(seed)).with_mode(mode);
            run.run_with(SECONDS, &change);
            run
        });
        let overlap = |a: &[f64], b: &[f64]| a.iter().zip(b).map(|(a, b)| a.min(*b)).sum::<f64>();
        let stayed: f64 = on.log.iter().zip(&off.log).map(|(on, off)| overlap(&on.shares, &off.shares)).sum();
        expect!(on, stayed / on.log.len() as f64, >= stay);
        expect!(on, on.expected_success() - off.expected_success(), >= -0.01);
        Ok(())
    });
}

fn quiet(world: impl Fn(u64) -> World, change: impl Fn(&mut Run)) {
    check(0.95, world, change);
}

/// Sets a fault that all zones share, from the first minute on.
fn everywhere(fault: Fault) -> impl Fn(&mut Run) {
    move |run| run.world.everywhere = if run.time() < 60.0 { Fault::default() } else { fault }
}

#[test]
fn not_found_everywhere() {
    for rate in [25.0, 2000.0] {
        quiet(|seed| World::standard(rate, seed), |run| run.world.everywhere = failing(0.2));
    }
}

#[test]
fn a_bad_release_in_all_regions() {
    for (rate, errors) in [(25.0, 1.0), (25.0, 0.5), (25.0, 0.1), (2000.0, 1.0), (2000.0, 0.3)] {
        check_with(&[5073], 0.95, |seed| World::standard(rate, seed), everywhere(failing(errors)));
    }
}

/// The report that starts the shift shows fewer errors than the fault has, which must not look like a second fault.
#[test]
fn a_bad_release_that_begins_between_two_reports_gets_one_shift() {
    for into in [0.25, 0.5, 0.75, 1.0] {
        each_seed(|seed| {
            let mut run = Run::new(World::standard(900.0, seed));
            run.run(30.0 + into).world.everywhere = failing(0.5);
            let shares: Vec<f64> = run.run(50.0).log.iter().map(|moment| moment.shares[0]).collect();
            expect!(run, shares.windows(2).filter(|pair| pair[0] == 1.0 && pair[1] < 1.0).count(), == 1);
            expect!(run, run.fraction(30.0..70.0, |calls| calls.by_zone[0]), >= 0.95);
            Ok(())
        });
    }
}

#[test]
fn one_broken_caller_among_five() {
    quiet(
        |seed| World::standard(25.0, seed).with_callers(0, 4, 25.0),
        |run| run.world.callers[0].errors = f64::from(u8::from(run.time() >= 60.0)),
    );
}

/// Outlier detection needs 10 s to eject the pod, and tries it again after 30 s.
#[test]
fn one_bad_pod_among_ten() {
    for rate in [25.0, 2000.0] {
        let world = |seed| World::new(&[&[10, 10], &[10, 10]], &[1], seed).with_callers(0, 1, rate);
        quiet(world, |run| {
            let used = run.time() >= 60.0 && (run.time() - 60.0) % 40.0 < 10.0;
            run.world.zones[0].fault = failing(if used { 0.1 } else { 0.0 });
        });
    }
}

/// Every 20 s a pod stops and fails its calls in progress, and its replacement is ready 10 s later.
#[test]
fn a_rolling_restart() {
    for rate in [25.0, 2000.0] {
        quiet(
            |seed| World::standard(rate, seed),
            |run| {
                let into = run.time() % 20.0;
                let zone = &mut run.world.zones[0];
                zone.fault = failing(if into == 0.0 { 0.05 } else { 0.0 });
                zone.generation += u64::from(into == 0.0);
                (zone.ready, zone.pods) = (3, if into < 10.0 { 4 } else { 3 });
            },
        );
    }
}

#[test]
fn long_streams() {
    for (rate, streams, from) in [(5.0, 1.0, 0.0), (25.0, 0.02, 0.0), (25.0, 0.2, 60.0), (500.0, 0.01, 60.0)] {
        for length in [20.0, 1000.0] {
            quiet(
                |seed| World::standard(rate, seed),
                |run| run.world.callers[0].streams = (if run.time() < from { 0.0 } else { streams }, length),
            );
        }
    }
}

#[test]
fn one_call_a_second() {
    for errors in [0.0, 0.2] {
        check_with(&[1020], 0.95, |seed| World::standard(1.0, seed), |run| run.world.everywhere = failing(errors));
    }
}

#[test]
fn blocked_probes_and_a_restart() {
    for (rate, from) in [(25.0, 0.0), (25.0, 100.0), (1.0, 100.0)] {
        quiet(
            |seed| World::standard(rate, seed),
            |run| {
                run.world.everywhere = failing(0.2);
                run.world.probes_blocked = run.time() >= from;
                if run.time() == 300.0 {
                    run.restart();
                }
            },
        );
    }
}

/// Callers in every zone, at `load` times their zone's capacity.
fn loaded(seed: u64, load: f64, queue: f64) -> World {
    let mut world = World::new(&[&[3, 3], &[3, 3], &[3, 3]], &[70, 30], seed).with_capacity(100.0);
    world.queue = queue;
    (0..6).fold(world, |world, zone| world.with_callers(zone, 1, 300.0 * load))
}

#[test]
fn overload_everywhere() {
    for (load, queue) in [(1.2, 0.5), (2.0, 0.5), (1.2, 2.0)] {
        check_with(
            &[7098],
            0.0,
            |seed| loaded(seed, 0.6, queue),
            |run| {
                let rate = 300.0 * if run.time() < 60.0 { 0.6 } else { load };
                run.world.callers.iter_mut().for_each(|caller| caller.rate = rate);
            },
        );
    }
}

/// After a short fault, callers repeat each failed call twice.
#[test]
fn a_retry_storm() {
    check(
        0.0,
        |seed| loaded(seed, 0.7, 0.5),
        |run| {
            run.world.everywhere = failing(if (60.0..70.0).contains(&run.time()) { 0.5 } else { 0.0 });
            let Some(last) = run.log.last() else { return };
            for caller in &mut run.world.callers {
                let calls = &last.calls[caller.zone];
                let failed = 1.0 - calls.succeeded as f64 / calls.started.max(1) as f64;
                caller.rate = 210.0 * (1.0 + failed + failed * failed);
            }
        },
    );
}

/// Each zone fails all callers' calls in proportion to its share of the first zone's traffic.
#[test]
fn poison_requests_from_one_zone() {
    check(
        0.0,
        |seed| loaded(seed, 0.3, 0.5),
        |run| {
            let Some(last) = run.log.last().filter(|_| run.time() >= 60.0) else { return };
            run.world.zones.iter_mut().zip(&last.shares).for_each(|(zone, share)| zone.fault = failing(0.5 * share));
        },
    );
}

#[test]
fn a_slow_shared_database() {
    check(0.0, |seed| loaded(seed, 0.6, 0.5), everywhere(SLOW));
}

#[test]
fn slowness_that_costs_less_than_the_round_trip_sends_no_call_to_another_region() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(300.0, seed));
        run.run(60.0).world.everywhere.delay = 0.04;
        expect!(run, run.run(60.0).fraction(60.0..120.0, |calls| calls.by_zone[0]), < 1.0);
        expect!(run, run.fraction(60.0..120.0, |calls| calls.by_zone[2..].iter().sum()), == 0.0);
        Ok(())
    });
}

#[test]
fn without_a_failover_target_a_region_is_left_only_if_it_fails_nearly_every_call() {
    for (errors, left) in [(0.6, 0.0..=0.0), (1.0, 0.99..=1.0)] {
        each_seed(|seed| {
            let mut run = Run::new(World::new(&[&[3, 3], &[3, 3]], &[], seed).with_callers(0, 1, 100.0));
            run.run(60.0).world.links.insert((0, 0), failing(errors));
            let abroad = run.run(120.0).fraction(68.0..180.0, |calls| calls.by_zone[2] + calls.by_zone[3]);
            expect!(run, left.contains(&abroad), == true);
            run.restart();
            expect!(run, run.run(20.0).success(180.0..200.0), >= 0.9 * left.start());
            run.world.links.clear();
            expect!(run, run.run(300.0).log.last().unwrap().shares[0], == 1.0);
            Ok(())
        });
    }
}

/// They are more than is expected of an unknown service, but soon no more than in its own first seconds.
#[test]
fn a_few_errors_from_the_first_call_become_normal() {
    for (rate, errors) in [(50.0, 0.055), (400.0, 0.055), (50.0, 0.065), (400.0, 0.065)] {
        each_seed_and(&[4], |seed| {
            let mut run = Run::new(World::standard(rate, seed));
            run.world.callers[0].errors = errors;
            expect!(run, run.run(240.0).fraction(180.0..240.0, |calls| calls.by_zone[0]), == 1.0);
            expect!(run, run.paths().len(), == 0);
            Ok(())
        });
    }
}
