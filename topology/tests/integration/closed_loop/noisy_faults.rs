//! Zone faults combined with noise. Traffic must leave the zone in time, and not return while the zone is faulty.

use portolan_topology::estimate::{ClientKind, PathState};
use portolan_topology::feedback::Mode;

use super::faults::{SLOW, failed_over, failing};
use super::run::Run;
use super::world::{Cache, DT, Fault, Method, World};
use super::{each_seed, each_seed_and};
use crate::expect;

fn lagging(mut world: World) -> Run {
    world.lagging = true;
    Run::new(world)
}

/// Seconds from `from` until the first `zones` have at most a fifth of the first zone's calls.
fn left_after(run: &Run, from: f64, zones: usize) -> f64 {
    let left = run.during(from..run.time()).iter().position(|it| it.shares[..zones].iter().sum::<f64>() <= 0.2);
    left.map_or(f64::INFINITY, |steps| steps as f64 * DT)
}

/// The largest share of the first `zones` from `from` on.
fn most_since(run: &Run, from: f64, zones: usize) -> f64 {
    run.during(from..run.time()).iter().map(|it| it.shares[..zones].iter().sum()).fold(0.0, f64::max)
}

/// Checks that the first zone's share is at most 20% after `limit` seconds, and for the next two minutes.
fn is_left(name: &str, run: &mut Run, limit: f64) -> Result<(), String> {
    let from = run.time();
    run.run(limit + 120.0);
    println!("{name}: left after {} s", left_after(run, from, 1));
    expect!(run, most_since(run, from + limit, 1), <= 0.2);
    Ok(())
}

#[test]
fn the_zone_fails_the_writes_of_the_busiest_caller() {
    for rate in [25.0, 300.0] {
        each_seed(|seed| {
            let mut run = lagging(World::standard(0.8 * rate, seed).with_callers(0, 2, 0.1 * rate));
            run.world.callers[0].methods = vec![Method { writes: true, ..Method::READ }];
            run.run(40.0).world.zones[0].read_only = true;
            is_left(&format!("writes {rate}"), &mut run, 15.0)
        });
    }
}

#[test]
fn the_zone_slows_while_streams_are_open() {
    for rate in [40.0, 300.0] {
        each_seed(|seed| {
            let mut run = lagging(World::standard(rate, seed));
            run.world.open_streams(0, 0, 30, 3600.0);
            run.run(40.0).world.zones[0].fault.delay = 0.39;
            is_left(&format!("slow {rate}"), &mut run, 15.0)
        });
    }
}

/// With 10% packet loss, calls wait for retransmissions together. The delay gives about as many calls in progress as gRPC
/// then reports, and varies as much.
#[test]
fn the_zone_loses_packets() {
    each_seed(|seed| {
        let mut run = lagging(World::standard(100.0, seed));
        run.run(12.0).run_with(85.0, |run| {
            let random = &mut run.world.random;
            run.world.zones[0].fault.delay = -0.03 * (random.unit() * random.unit()).ln();
        });
        println!("lossy: left after {} s", left_after(&run, 12.0, 1));
        expect!(run, run.fraction(42.0..97.0, |calls| calls.by_zone[0]), <= 0.1);
        Ok(())
    });
}

/// When a retransmission is lost too, all calls of a connection wait. gRPC then reports none of that in four of five reports.
#[test]
fn the_zone_stalls_in_bursts() {
    each_seed(|seed| {
        let mut run = lagging(World::standard(100.0, seed));
        run.run(12.0).run_with(85.0, |run| {
            run.world.zones[0].fault.delay = if run.world.random.unit() < 0.2 { 0.22 } else { 0.02 };
        });
        println!("bursts: left after {} s", left_after(&run, 12.0, 1));
        expect!(run, run.fraction(42.0..97.0, |calls| calls.by_zone[0]), <= 0.1);
        Ok(())
    });
}

/// As grpcio reports 10% loss on three connections: 3 open calls at the median, 14 in one report of ten, and about once a minute
/// a stall of one connection that outlasts the deadline.
#[test]
fn the_zone_stalls_and_some_calls_time_out() {
    each_seed_and(&[3, 8, 9], |seed| {
        let (mut run, mut hangs_until) = (lagging(World::standard(100.0, seed)), 0.0);
        run.run(12.0).run_with(85.0, |run| {
            let (now, random) = (run.time(), &mut run.world.random);
            hangs_until = if random.unit() < DT / 50.0 { now + 0.75 } else { hangs_until };
            let (delay, hung) = (0.035 * (-random.unit().ln()).powf(1.5), f64::from(now < hangs_until) / 3.0);
            run.world.zones[0].fault = Fault { delay, hung, ..Fault::default() };
        });
        expect!(run, run.fraction(42.0..97.0, |calls| calls.by_zone[0]), <= 0.1);
        Ok(())
    });
}

/// A caller with a fixed period always has one call open, which passes for a stream. A trial's share is too small for that.
#[test]
fn the_zone_loses_the_packets_of_a_paced_caller() {
    let stayed = Vec::from_iter((0..100).filter(|seed| {
        let mut run = lagging(World::standard(100.0, *seed));
        (run.world.latency, run.world.callers[0].paced) = (0.012, true);
        run.run(60.0).run_with(85.0, |run| run.world.zones[0].fault.delay = run.world.random.retransmissions());
        run.fraction(90.0..145.0, |calls| calls.by_zone[0]) > 0.4
    }));
    assert!(stayed.len() <= 6, "{stayed:?}");
}

/// The next zone's sample is under one call a second, so the time varies widely.
#[test]
fn the_zone_stays_slow_after_all_were() {
    let mut seconds = Vec::from_iter((0..20).map(|seed| {
        let mut run = lagging(World::standard(40.0, seed));
        run.run(15.0).world.everywhere.delay = 0.4;
        run.run(20.0).world.everywhere.delay = 0.0;
        run.world.zones[0].fault.delay = 0.4;
        left_after(run.run(60.0), 35.0, 1)
    }));
    seconds.sort_by(f64::total_cmp);
    assert!(seconds[16] <= 25.0 && seconds[19].is_finite(), "{seconds:?}");
}

#[test]
fn calls_return_to_a_slow_zone_whose_cache_has_gone_cold() {
    each_seed_and(&[4], |seed| {
        let mut run = lagging(World::standard(80.0, seed));
        run.run(15.0).world.zones[0].fault.delay = 0.3;
        run.run(15.0).world.zones[0].fault.delay = 0.0;
        run.world.cache = Some(Cache { miss: 0.12, rate: 20.0 });
        expect!(run, run.run(100.0).fraction(120.0..130.0, |calls| calls.by_zone[0]), >= 0.33);
        Ok(())
    });
}

/// The neighbor slows too gradually to be left. Each test of the zone has a small sample, and may fail by chance.
#[test]
fn calls_return_to_a_slow_zone_once_its_neighbor_is_as_slow() {
    let avoided = Vec::from_iter((0..10).filter(|seed| {
        let mut run = lagging(World::standard(100.0, *seed));
        run.run(40.0).world.zones[0].fault.delay = 0.1;
        assert!(run.run(60.0).fraction(70.0..100.0, |calls| calls.by_zone[0]) <= 0.1, "{}", run.story());
        run.run_with(1800.0, |run| run.world.zones[1].fault.delay += 0.1 * DT / 1800.0);
        most_since(run.run(600.0), 1900.0, 1) < 1.0
    }));
    assert!(avoided.len() <= 2, "{avoided:?}");
}

#[test]
fn the_zone_fails_soon_after_a_harmless_shift() {
    for (rate, shared_for) in [(25.0, 2.0), (25.0, 10.0), (300.0, 2.0), (300.0, 10.0)] {
        each_seed(|seed| {
            let mut run = lagging(World::standard(rate, seed));
            run.run(40.0).world.everywhere.errors = 0.5;
            run.run(shared_for).world.everywhere.errors = 0.0;
            run.run(8.0).world.zones[0].fault.errors = 0.25;
            is_left(&format!("second {rate} {shared_for}"), &mut run, 15.0)
        });
    }
}

#[test]
fn the_zone_fails_while_a_job_fails_everywhere() {
    for (rate, errors, after) in [(40.0, 0.25, 20.0), (40.0, 1.0, 8.0), (300.0, 0.25, 20.0)] {
        each_seed(|seed| {
            let mut run = lagging(World::standard(rate, seed).with_callers(0, 1, 0.0));
            let job = &mut run.run(20.0).world.callers[1];
            (job.rate, job.errors) = (rate / 2.0, 0.5);
            run.run(after).world.zones[0].fault.errors = errors;
            let from = run.time() + 15.0;
            // A path is compared for as long as the others have a symptom.
            expect!(run, run.run(90.0).fraction(from..from + 75.0, |calls| calls.by_zone[0]), <= 0.04);
            Ok(())
        });
    }
}

#[test]
fn a_failover_region_slows_within_seconds_of_the_first_calls() {
    each_seed(|seed| {
        let mut run = lagging(failed_over(seed).with_callers(0, 1, 25.0));
        run.world.round_trips.iter_mut().for_each(|trips| trips.fill(0.0));
        run.run(6.0).world.zones[2..4].iter_mut().for_each(|zone| zone.fault = SLOW);
        run.run(40.0);
        expect!(run, left_after(&run, 6.0, 4), <= 20.0);
        expect!(run, most_since(&run, 42.0, 4), <= 0.2);
        Ok(())
    });
}

/// Evenly paced calls can all end before each report, so that the baseline has no latency at all.
#[test]
fn the_zone_slows_after_reports_that_caught_no_open_call() {
    each_seed(|seed| {
        let mut run = lagging(World::standard(10.0, seed).with_callers(0, 2, 10.0));
        run.world.callers.iter_mut().for_each(|caller| caller.edit = |sample| sample.in_progress = 0);
        run.run(8.0).world.zones[0].fault = SLOW;
        for caller in &mut run.world.callers {
            caller.edit = |_| {};
            caller.rate = 25.0;
        }
        let of_neighbor = run.run(40.0).transitions.iter().filter(|(_, it)| it.source != it.destination);
        expect!(run, of_neighbor.filter(|(_, it)| it.state == PathState::Degraded).count(), == 0);
        Ok(())
    });
}

/// Only the earlier load is proven, but the zone's pods are serving far more.
#[test]
fn the_zone_fails_just_after_demand_has_risen() {
    each_seed(|seed| {
        let mut run = lagging(World::standard(5.0, seed));
        run.run(30.0).world.callers[0].rate = 75.0;
        run.run(3.0).world.zones[0].fault = failing(0.3);
        expect!(run, run.run(40.0).success(48.0..73.0), >= 0.99);
        Ok(())
    });
}

#[test]
fn the_zone_is_frozen_when_the_service_is_first_called() {
    each_seed(|seed| {
        let mut run = lagging(World::standard(25.0, seed));
        run.world.zones[0].frozen = true;
        is_left("frozen", &mut run, 15.0)
    });
}

/// The client may be holding down a zone that has recovered.
#[test]
fn a_rust_client_that_avoids_a_zone_is_no_evidence() {
    each_seed(|seed| {
        let mut run = lagging(World::standard(25.0, seed));
        (run.world.zones[0].frozen, run.world.callers[0].kind) = (true, ClientKind::Portolan);
        expect!(run, run.run(60.0).transitions.len(), == 0);
        Ok(())
    });
}

#[test]
fn errors_creep_up_over_minutes() {
    each_seed(|seed| {
        let mut run = lagging(World::standard(100.0, seed));
        run.run(60.0).run_with(240.0, |run| run.world.zones[0].fault.errors = 0.2 * (run.time() - 60.0) / 300.0);
        is_left("creep", &mut run, 0.0)
    });
}

#[test]
fn stalls_of_the_rescuing_region_do_not_restore_a_failing_one() {
    for (rate, regions) in [(25.0, 3), (300.0, 3), (300.0, 2)] {
        each_seed(|seed| {
            let world = World::new(&[&[3_u32, 3][..]; 3][..regions], &[70, 30][..regions - 1], seed);
            let mut run = lagging(world.with_callers(0, 1, rate));
            run.run(40.0).world.links.insert((0, 0), Fault { errors: 0.3, ..Fault::default() });
            run.run(40.0);
            for _ in 0..2 {
                run.world.links.insert((0, 1), Fault { delay: 3.0, ..Fault::default() });
                run.run(3.0).world.links.remove(&(0, 1));
                run.run(12.0);
            }
            run.run(60.0);
            println!("stalls {rate} {regions}: left after {} s", left_after(&run, 40.0, 2));
            expect!(run, most_since(&run, 80.0, 2), <= 0.2);
            Ok(())
        });
    }
}

/// From second 10, one failover region fails 30% of its calls. The other stalls for 3 s so many seconds `later`, and again
/// after 10 s. The stalls look like an overload, because it has never carried so many calls.
fn with_two_stalls(seed: u64, later: f64) -> Run {
    let mut run = lagging(failed_over(seed).with_callers(0, 2, 25.0));
    run.run(10.0).world.links.insert((0, 1), Fault { errors: 0.3, ..Fault::default() });
    for pause in [later, 7.0] {
        run.run(pause).world.links.insert((0, 2), Fault { delay: 3.0, ..Fault::default() });
        run.run(3.0).world.links.remove(&(0, 2));
    }
    run
}

#[test]
fn stalls_of_a_new_failover_region_keep_no_calls_in_a_failing_one() {
    each_seed_and(&[78, 1338], |seed| {
        let mut run = with_two_stalls(seed, 20.0);
        expect!(run, run.run(37.0).success(48.0..80.0), >= 0.99);
        Ok(())
    });
}

#[test]
fn a_shift_that_stalls_interrupt_ends_in_both_healthy_zones() {
    each_seed_and(&[6, 160, 569], |seed| {
        let mut run = with_two_stalls(seed, 2.0 + (seed % 20) as f64);
        let settled = run.time() + 20.0..run.time() + 45.0;
        expect!(run, run.run(45.0).success(settled.clone()), >= 0.99);
        expect!(run, run.fraction(settled, |calls| calls.by_zone[4].min(calls.by_zone[5])), >= 0.2);
        Ok(())
    });
}

#[test]
fn a_zone_that_fails_less_than_its_neighbor_gets_none_of_its_calls_in_the_end() {
    each_seed_and(&[3], |seed| {
        let mut run = lagging(failed_over(seed).with_callers(0, 2, 25.0));
        let zones = &mut run.run(10.0).world.zones;
        (zones[2].fault.errors, zones[3].fault.errors) = (0.45, 0.25);
        let left = 10.0 + left_after(run.run(60.0), 10.0, 4);
        expect!(run, left, <= 40.0);
        expect!(run, most_since(&run, left, 4), <= 0.2);
        Ok(())
    });
}

#[test]
fn the_zone_turns_unready_while_its_calls_overload_the_next() {
    for steps in 8..48 {
        let mut run = lagging(World::standard(240.0, 0).with_callers(1, 1, 240.0).with_capacity(100.0));
        run.run(20.0).world.zones[0].fault.errors = 0.7;
        run.run(f64::from(steps) * DT).world.zones[0].ready = 0;
        assert_eq!(run.run(1.0).log.last().unwrap().shares[0], 0.0);
    }
}

/// Fifty services with 1.5 calls a second each.
fn quiet_services(seed: u64) -> Vec<Run> {
    (0..50).map(|service| lagging(World::standard(1.5, 50 * seed + service))).collect()
}

#[test]
fn the_zone_fails_15_percent_for_many_quiet_services() {
    each_seed(|seed| {
        let mut runs = quiet_services(seed);
        runs.push(lagging(World::standard(100.0, seed)));
        runs.push(lagging(World::standard(1.5, seed)).with_mode(Mode::Observe));
        Run::together(&mut runs, 40.0);
        runs[..50].iter_mut().for_each(|run| run.world.zones[0].fault.errors = 0.15);
        Run::together(&mut runs, 120.0);
        let left = runs[..50].iter().filter(|run| most_since(run, 70.0, 1) <= 0.2).count();
        println!("quiet: {left} of 50 left, the first after {} s", left_after(&runs[0], 40.0, 1));
        for run in &runs[..50] {
            expect!(run, most_since(run, 70.0, 1), <= 0.2);
        }
        // One service shows that the zone works for it, and the other only observes.
        for run in &runs[50..] {
            expect!(run, run.fraction(40.0..160.0, |calls| calls.by_zone[0]), >= 0.99);
        }
        runs.iter_mut().for_each(|run| run.world.zones[0].fault.errors = 0.0);
        Run::together(&mut runs, 240.0);
        for run in &runs {
            expect!(run, run.log.last().unwrap().shares[0], == 1.0);
        }
        Ok(())
    });
}

#[test]
fn a_shared_failure_of_many_quiet_services_is_no_fault_of_the_zone() {
    for (lasts, errors) in [(1.0, 1.0), (30.0, 0.15)] {
        each_seed(|seed| {
            let mut runs = quiet_services(seed);
            Run::together(&mut runs, 40.0);
            for _ in 0..4 {
                for (errors, seconds) in [(errors, lasts), (0.0, 30.0 - lasts)] {
                    runs.iter_mut().for_each(|run| run.world.everywhere.errors = errors);
                    Run::together(&mut runs, seconds);
                }
            }
            let mean = |count: fn(&[u64]) -> u64| {
                runs.iter().map(|run| run.fraction(40.0..160.0, |calls| count(&calls.by_zone))).sum::<f64>() / 50.0
            };
            expect!(runs[0], mean(|zones| zones[0]), >= 0.9);
            expect!(runs[0], mean(|zones| zones[0] + zones[1]), >= 0.99);
            Ok(())
        });
    }
}

#[test]
fn the_last_working_region_hangs_twice_beside_one_that_fails_some_calls() {
    each_seed_and(&[3], |seed| {
        let mut world = World::standard(25.0, seed).with_callers(0, 2, 25.0);
        world.zones[..2].iter_mut().for_each(|zone| zone.ready = 0);
        let mut run = lagging(world);
        run.run(20.0).world.zones[2..4].iter_mut().for_each(|zone| zone.fault.errors = 0.3);
        run.run(13.0);
        for _ in 0..2 {
            run.run(7.0).world.links.insert((0, 2), Fault { dropped: true, ..Fault::default() });
            run.run(3.0).world.links.clear();
        }
        expect!(run, run.run(37.0).success(58.0..90.0), >= 0.99);
        for zone in [4, 5] {
            expect!(run, run.fraction(65.0..90.0, |calls| calls.by_zone[zone]), >= 0.4);
        }
        Ok(())
    });
}

/// Its first reports from the other regions have too few calls for a verdict.
#[test]
fn a_small_caller_is_not_moved_beyond_its_deadline() {
    each_seed(|seed| {
        let mut run = lagging(World::standard(150.0, seed).with_callers(0, 1, 20.0));
        run.world.callers.last_mut().unwrap().deadline = run.world.latency + 0.035;
        run.run(40.0).world.zones[..2].iter_mut().for_each(|zone| zone.fault = failing(0.3));
        let at_home = run.run(55.0).fraction(40.0..95.0, |calls| calls.by_zone[0] + calls.by_zone[1]);
        expect!(run, at_home, >= 0.8);
        Ok(())
    });
}
