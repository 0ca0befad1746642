//! Hot spots, mostly without configured capacity. A pod carries 100 calls a second.

use portolan_topology::feedback::CapacitySource;
use portolan_topology::policy::Capacity;

use super::each_seed;
use super::faults::{SLOW, failing};
use super::run::Run;
use super::world::{DT, Fault, World};
use crate::expect;

/// No zone is overloaded 15 s from now, nor in more than 2% of the next 10 minutes, and the capacity is found.
fn cools_down(run: &mut Run, source: CapacitySource) -> Result<(), String> {
    let from = run.time() + 15.0;
    run.run(615.0);
    expect!(run, run.peak(from..from + 10.0), < 1.0);
    let hot = run.during(from..from + 600.0).iter().filter(|moment| moment.utilization.iter().any(|it| *it >= 1.0));
    expect!(run, hot.count() as f64 * DT, <= 12.0);
    expect!(run, run.success(from..from + 600.0), >= 0.995);
    let estimates = run.feedback.estimates.values().filter(|estimate| estimate.source == source);
    let furthest = estimates.map(|estimate| (estimate.per_endpoint - 100.0).abs()).reduce(f64::max);
    expect!(run, furthest.unwrap_or(f64::INFINITY), <= 25.0);
    Ok(())
}

/// Short queues refuse calls; in queues beyond the deadline, successes collapse.
const QUEUES: [f64; 3] = [0.1, 0.5, 2.0];

fn with_queue(mut world: World, queue: f64) -> Run {
    world.queue = queue;
    Run::new(world.with_capacity(100.0))
}

#[test]
fn most_callers_are_in_the_smallest_zone() {
    for queue in QUEUES {
        each_seed(|seed| {
            let world = World::new(&[&[1, 10, 10]], &[], seed).with_callers(0, 3, 210.0);
            let world = world.with_callers(1, 1, 210.0).with_callers(2, 1, 210.0);
            cools_down(&mut with_queue(world, queue), CapacitySource::Learned)
        });
    }
}

#[test]
fn the_heavier_failover_region_is_small() {
    for queue in QUEUES {
        each_seed(|seed| {
            let world = World::new(&[&[30], &[2], &[100]], &[70, 30], seed).with_callers(0, 4, 465.0);
            let mut run = with_queue(world, queue);
            run.run(60.0).world.zones[0].ready = 0;
            cools_down(&mut run, CapacitySource::Learned)
        });
    }
}

/// The first source to get a verdict leaves, and the overload then ends during the other's shift.
#[test]
fn two_quiet_sources_overload_a_small_failover_region() {
    each_seed(|seed| {
        let world = World::new(&[&[15, 15], &[1, 1], &[15, 15]], &[70, 30], seed);
        let mut run = Run::new(world.with_capacity(10.0).with_callers(0, 2, 46.0).with_callers(1, 2, 46.0));
        run.run(20.0).world.zones[..2].iter_mut().for_each(|zone| zone.ready = 0);
        expect!(run, run.run(40.0).success(35.0..60.0), >= 0.99);
        Ok(())
    });
}

#[test]
fn a_slow_zone_is_not_taken_for_a_small_one() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(900.0, seed));
        run.run(3.0).world.zones[0].fault = SLOW;
        expect!(run, run.run(30.0).feedback.estimates.len(), == 0);
        expect!(run, run.fraction(18.0..33.0, |calls| calls.fast), > 0.95);
        Ok(())
    });
}

fn three_even_zones(seed: u64, rate: f64) -> World {
    (0..3).fold(World::new(&[&[10, 10, 10]], &[], seed), |world, zone| world.with_callers(zone, 2, rate / 2.0))
}

#[test]
fn nine_of_ten_pods_are_deleted() {
    for queue in QUEUES {
        each_seed(|seed| {
            let mut run = with_queue(three_even_zones(seed, 500.0), queue);
            let zone = &mut run.run(60.0).world.zones[0];
            (zone.pods, zone.ready) = (1, 1);
            cools_down(&mut run, CapacitySource::Learned)
        });
    }
}

#[test]
fn one_zone_reports_saturation() {
    each_seed(|seed| {
        let mut run = with_queue(three_even_zones(seed, 200.0), 0.5);
        run.world.zones.iter_mut().for_each(|zone| zone.orca = true);
        run.run(60.0).world.callers[..2].iter_mut().for_each(|caller| caller.rate = 700.0);
        cools_down(&mut run, CapacitySource::Reported)
    });
}

#[test]
fn a_restart_neither_drops_nor_renews_a_reported_capacity() {
    each_seed(|seed| {
        let mut run = with_queue(three_even_zones(seed, 500.0), 0.5);
        run.world.zones[0].orca = true;
        run.run(30.0).world.zones[0].orca = false;
        run.run(90.0).restart();
        expect!(run, run.run(20.0).feedback.estimates.len(), == 1);
        expect!(run, run.run(20.0).feedback.estimates.len(), == 0);
        Ok(())
    });
}

#[test]
fn uneven_and_noisy_callers_alone_move_nothing() {
    for orca in [false, true] {
        each_seed(|seed| {
            let mut run = with_queue(three_even_zones(seed, 50.0), 0.5);
            run.world.zones.iter_mut().for_each(|zone| zone.orca = orca);
            run.run_with(600.0, |run| {
                let rate = 300.0 * run.world.random.between(0.8, 1.2);
                run.world.callers[..2].iter_mut().for_each(|caller| caller.rate = rate);
            });
            expect!(run, run.log.iter().map(|moment| moment.shares[0]).fold(1.0, f64::min), == 1.0);
            Ok(())
        });
    }
}

#[test]
fn a_flapping_zone_is_not_taken_for_a_small_one() {
    each_seed(|seed| {
        let mut run = with_queue(three_even_zones(seed, 300.0), 0.5);
        let mut learned = 0;
        run.run(60.0).run_with(1200.0, |run| {
            run.world.zones[0].fault = failing(f64::from(u8::from(run.time() % 47.0 < 5.0)));
            learned += run.feedback.estimates.len();
        });
        expect!(run, learned, == 0);
        Ok(())
    });
}

/// Like Kubernetes' autoscaler: every 15 s, for 70% mean utilization with a tolerance of 10%, spreading pods over the
/// region's zones. It at most doubles, and scales down to the highest recommendation of the last 5 minutes.
#[test]
fn spilling_and_an_autoscaler_settle_together() {
    for orca in [false, true] {
        each_seed(|seed| {
            let world =
                World::new(&[&[3, 3], &[10, 10]], &[1], seed).with_callers(0, 2, 100.0).with_callers(1, 2, 100.0);
            let mut run = with_queue(world, 0.5);
            run.world.zones.iter_mut().for_each(|zone| zone.orca = orca);
            run.run(60.0).world.callers.iter_mut().for_each(|caller| caller.rate = 500.0);
            let mut wishes = Vec::new();
            let mut last_scaled = 0.0;
            run.run_with(1800.0, |run| {
                let now = run.time();
                if now % 15.0 != 0.0 {
                    return;
                }
                let zones = &mut run.world.zones[..2];
                let ratio = zones.iter().map(|zone| zone.utilization().min(1.0)).sum::<f64>() / 2.0 / 0.7;
                let pods = zones[0].pods;
                wishes.push(if (ratio - 1.0).abs() < 0.1 { pods } else { (f64::from(pods) * ratio).ceil() as u32 });
                let wanted = wishes.iter().rev().take(20).copied().max().unwrap().clamp(1, 2 * pods);
                if wanted != pods {
                    zones.iter_mut().for_each(|zone| (zone.pods, zone.ready) = (wanted, wanted));
                    last_scaled = now;
                }
            });
            expect!(run, last_scaled, <= 1200.0);
            expect!(run, run.fraction(1200.0..1860.0, |calls| calls.by_zone[0] + calls.by_zone[1]), >= 0.99);
            expect!(run, run.success(60.0..1860.0), >= 0.99);
            Ok(())
        });
    }
}

/// The first region's demand has just tripled, so its excess fills the second one.
fn surge_beyond_configured_capacity(seed: u64) -> Run {
    let world = World::new(&[&[10, 10], &[10, 10], &[20, 20]], &[9, 1], seed);
    let mut run = with_queue((0..4).fold(world, |world, zone| world.with_callers(zone, 1, 450.0)), 0.1);
    run.policy.capacity = Some(Capacity::RequestsPerSecond(100.0));
    run.run_with(30.0 + (seed % 2) as f64 / 2.0, |run| queue_by_load(&mut run.world));
    run.world.callers[..2].iter_mut().for_each(|caller| caller.rate *= 3.0);
    run
}

/// Pods that serve one call at a time get slower long before they are saturated.
fn queue_by_load(world: &mut World) {
    world.zones.iter_mut().for_each(|zone| zone.fault.delay = 0.02 / (1.0 - zone.utilization()).max(0.1));
}

#[test]
fn no_trial_competes_with_a_spill_by_configured_capacity() {
    each_seed(|seed| {
        let (mut run, mut limited) = (surge_beyond_configured_capacity(seed), 0.0);
        run.run_with(40.0, |run| {
            queue_by_load(&mut run.world);
            limited += if run.feedback.limits.is_empty() { 0.0 } else { DT };
        });
        expect!(run, limited, == 0.0);
        expect!(run, run.success(40.0..70.0), >= 0.999);
        Ok(())
    });
}

/// The calls that queued are still in the window when the load that explains them has gone.
#[test]
fn no_trial_begins_as_a_surge_ends() {
    for after in [2.0, 4.0, 10.0, 20.0] {
        each_seed(|seed| {
            let (mut run, mut limited) = (surge_beyond_configured_capacity(seed), 0.0);
            let ends = run.time() + after;
            run.run_with(after + 15.0, |run| {
                if run.time() == ends {
                    run.world.callers[..2].iter_mut().for_each(|caller| caller.rate /= 3.0);
                }
                queue_by_load(&mut run.world);
                limited += if run.feedback.limits.is_empty() { 0.0 } else { DT };
            });
            expect!(run, limited, == 0.0);
            Ok(())
        });
    }
}

/// Calls are still slower than usual at the new load, although far less than those that raised the suspicion.
#[test]
fn no_trial_begins_as_a_surge_falls_to_the_target() {
    each_seed(|seed| {
        let world = World::new(&[&[10, 10]], &[], seed).with_callers(0, 1, 500.0).with_callers(1, 1, 500.0);
        let (mut run, mut limited) = (with_queue(world, 0.1), 0.0);
        run.policy.capacity = Some(Capacity::RequestsPerSecond(100.0));
        run.run_with(70.0, |run| {
            let rate =
                if run.time() < 30.0 { 500.0 } else { (1000.0 - 10.0 * (run.time() - 30.0)).clamp(800.0, 940.0) };
            run.world.callers.iter_mut().for_each(|caller| caller.rate = rate);
            run.world.zones.iter_mut().for_each(|zone| zone.fault.delay = 0.02 / (1.0 - zone.utilization()).max(0.04));
            limited += if run.feedback.limits.is_empty() { 0.0 } else { DT };
        });
        expect!(run, limited, == 0.0);
        Ok(())
    });
}

/// The load is proven long before latency has risen enough to notice.
#[test]
fn no_trial_begins_as_load_grows_to_its_target() {
    each_seed(|seed| {
        let world = World::new(&[&[10, 10]], &[], seed).with_callers(0, 1, 200.0).with_callers(1, 1, 200.0);
        let (mut run, mut limited) = (with_queue(world, 0.1), 0.0);
        run.policy.capacity = Some(Capacity::RequestsPerSecond(100.0));
        run.run_with(120.0, |run| {
            let rate = (200.0 + 30.0 * (run.time() - 60.0)).clamp(200.0, 830.0);
            run.world.callers.iter_mut().for_each(|caller| caller.rate = rate);
            queue_by_load(&mut run.world);
            limited += if run.feedback.limits.is_empty() { 0.0 } else { DT };
        });
        expect!(run, limited, == 0.0);
        Ok(())
    });
}

#[test]
fn a_fault_that_comes_with_such_a_spill_still_moves_calls() {
    for fault in [Fault { delay: 0.6, ..SLOW }, failing(0.3)] {
        each_seed(|seed| {
            let mut run = surge_beyond_configured_capacity(seed);
            run.run_with(60.0, |run| {
                queue_by_load(&mut run.world);
                run.world.zones[0].fault = fault;
            });
            let least = run.during(40.0..90.0).iter().map(|it| it.utilization[0]).fold(1.0, f64::min);
            expect!(run, least, < 0.1);
            Ok(())
        });
    }
}
