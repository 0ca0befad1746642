//! Disturbances for which no locality is at fault. They must move almost nothing, and cost the other callers nothing.

use portolan_topology::estimate::PathState;
use portolan_topology::feedback::Mode;

use super::faults::failing;
use super::random::Random;
use super::run::Run;
use super::world::{Calls, DT, Method, World};
use super::{each_seed, each_seed_and, for_seeds, most_by_chance};
use crate::expect;

/// When disturbances begin.
const START: f64 = 40.0;

/// Three regions of two zones of three pods. Two callers in the first zone and one in the second make `rate` calls a
/// second in each zone.
pub fn two_busy_zones(rate: f64, seed: u64) -> World {
    let mut world = World::standard(rate / 2.0, seed).with_callers(0, 1, rate / 2.0).with_callers(1, 1, rate);
    world.lagging = true;
    world
}

/// Calls `disturb` with the seconds since [`START`], during `seconds`, and then with `None`. Checks the calls of the first
/// zone's two steady callers against a run with everything off.
fn harmless(name: &str, seconds: f64, world: impl Fn(u64) -> World, disturb: impl Fn(&mut World, Option<f64>)) {
    let worst = std::cell::Cell::new([0.0_f64; 3]);
    let check = |seed| {
        let [(on, calls, success), (_, _, control)] = [Mode::Enforce, Mode::Off].map(|mode| {
            let (mut run, mut calls) = (Run::new(world(seed)).with_mode(mode), Calls::default());
            // The mean over steps, so that it does not matter how many calls happen to meet the disturbance.
            let mut ratios = Vec::new();
            run.run(START).run_with(seconds, |run| {
                let (into, errors) = (run.time() - START, run.world.everywhere.errors);
                disturb(&mut run.world, Some(into));
                let mut last = Calls::default();
                run.world.callers[..2].iter().for_each(|caller| last.add(&caller.calls));
                ratios.push(if last.started > 0 { last.expected / last.started as f64 } else { 1.0 - errors });
                calls.add(&last);
            });
            disturb(&mut run.world, None);
            run.run(90.0);
            (run, calls, ratios.iter().sum::<f64>() / ratios.len() as f64)
        });
        let left = |zones: usize| calls.by_zone[zones..].iter().sum::<u64>() as f64 / calls.started as f64;
        let loss = control - success;
        worst.set(std::array::from_fn(|at| worst.get()[at].max([left(1), left(2), loss][at])));
        println!("{name}: worst so far left the zone, left the region, success lost: {:.4?}", worst.get());
        expect!(on, left(2), <= 0.01);
        expect!(on, left(1), <= 0.1);
        expect!(on, loss, <= 0.001);
        expect!(on, on.fraction(START + seconds + 30.0..on.time(), |calls| calls.by_zone[0] + calls.by_zone[1]), == 1.0);
        expect!(on, on.during(START + seconds + 30.0..on.time()).iter().all(|it| it.shares[0] == 1.0), == true);
        expect!(on, on.transitions.iter().any(|(_, it)| it.state == PathState::Degraded), == false);
        expect!(on, on.feedback.estimates.len(), == 0);
        Ok(())
    };
    each_seed(check);
}

#[test]
fn a_shared_database_fails_for_a_second_every_30() {
    for rate in [25.0, 300.0] {
        harmless(
            &format!("database {rate}"),
            180.0,
            |seed| two_busy_zones(rate, seed),
            |world, into| {
                world.everywhere.errors = f64::from(into.is_some_and(|into| into % 30.0 < 1.0));
            },
        );
    }
}

#[test]
fn a_job_looks_up_missing_keys_in_busy_zones() {
    for rate in [42.0, 210.0] {
        let world = |seed| two_busy_zones(rate, seed).with_capacity(rate / 0.7 / 3.0).with_callers(0, 1, 0.0);
        // The job's calls fit in the queue, so that the control loses none either.
        let lasts = if rate < 100.0 { 4.0 } else { 1.0 };
        harmless(&format!("job {rate}"), 180.0, world, |world, into| {
            let job = &mut world.callers[3];
            (job.errors, job.rate) =
                (0.7, if into.is_some_and(|into| into % 30.0 < lasts) { 100.0 / lasts } else { 0.0 });
        });
    }
}

#[test]
fn a_tenant_exceeds_its_quota() {
    for (rate, excess) in [(50.0, 1.5), (50.0, 4.0), (300.0, 2.0), (300.0, 10.0)] {
        let world = |seed| two_busy_zones(rate, seed).with_callers(0, 1, 10.0);
        harmless(&format!("quota {rate} {excess}"), 60.0, world, |world, into| {
            let tenant = &mut world.callers[3];
            (tenant.quota, tenant.rate) = (20.0, into.map_or(10.0, |_| 60.0 * excess));
        });
    }
}

/// The tenant's client ejects pods that reject its calls, which leaves it even less quota.
#[test]
fn a_quota_that_tightens_is_tried_only_once() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(200.0, seed).with_callers(0, 1, 0.0));
        run.world.lagging = true;
        run.run(START).world.callers[1].rate = 240.0;
        for pods in [3.0, 1.0, 2.0, 1.0] {
            run.world.callers[1].quota = 40.0 * pods / 3.0;
            run.run(15.0);
        }
        expect!(run, run.fraction(START + 15.0..run.time(), |calls| calls.by_zone[0]), >= 0.99);
        Ok(())
    });
}

/// The zone's own fault must not pass for more of the quota.
#[test]
fn a_zone_that_fails_beside_a_quota_is_left() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(200.0, seed).with_callers(0, 1, 0.0));
        run.world.lagging = true;
        let tenant = &mut run.run(START).world.callers[1];
        (tenant.rate, tenant.quota) = (240.0, 40.0);
        run.run(20.0).world.zones[0].fault = failing(0.3);
        run.run(30.0);
        expect!(run, run.fraction(START + 35.0..run.time(), |calls| calls.by_zone[0]), <= 0.05);
        Ok(())
    });
}

/// A front end makes the calls of all tenants, so no caller is spared.
#[test]
fn a_quota_within_one_caller_keeps_calls_in_the_region() {
    each_seed_and(&[27], |seed| {
        let mut random = Random(!seed);
        let (others, excess) = (random.magnitude(25.0, 500.0), random.magnitude(1.5, 6.0));
        let tenant = others * random.magnitude(0.5, 3.0);
        let neighbors = random.below(2);
        let mut run = Run::new(World::standard(others, seed).with_callers(1, neighbors, others));
        run.world.lagging = true;
        let caller = &mut run.run(START).world.callers[0];
        (caller.rate, caller.quota) = (others + tenant, tenant / excess / 3.0);
        caller.methods = [tenant, others].map(|rate| Method { part: rate / caller.rate, ..Method::READ }).into();
        run.run(180.0);
        let left = run.fraction(START..run.time(), |calls| calls.by_zone[2..].iter().sum());
        expect!(run, left, <= 0.02);
        Ok(())
    });
}

#[test]
fn a_caller_opens_many_streams_at_once() {
    for (count, seconds) in [(5, 100.0), (30, 5.0), (300, 100.0)] {
        harmless(
            &format!("streams {count}"),
            120.0,
            |seed| two_busy_zones(40.0, seed),
            |world, into| {
                if into == Some(0.0) {
                    world.open_streams(0, 0, count, START + seconds);
                }
            },
        );
    }
}

#[test]
fn a_job_calls_a_slow_method() {
    let world = |seed| two_busy_zones(100.0, seed).with_callers(0, 1, 0.0);
    harmless("slow job", 180.0, world, |world, into| {
        let job = &mut world.callers[3];
        job.methods[0].delay = 0.5;
        job.rate = if into.is_some_and(|into| into % 60.0 < 8.0) { 50.0 } else { 0.0 };
    });
}

/// Each pod stops about twice a minute, for longer than the deadline.
#[test]
fn pods_everywhere_pause_for_garbage_collection() {
    each_seed_and(&[18, 20, 74, 89, 181], |seed| {
        let (mut run, mut random) = (Run::new(World::standard(60.0, seed)), Random(!seed));
        (run.world.lagging, run.world.deadline) = (true, 0.5);
        let mut pauses = [[0.0; 3]; 6].map(|pods| pods.map(|_| random.between(0.0, 30.0)));
        run.run_with(120.0, |run| {
            let now = run.time();
            for (zone, pauses) in run.world.zones.iter_mut().zip(&mut pauses) {
                pauses.iter_mut().filter(|at| now >= **at + 1.25).for_each(|at| *at += random.between(15.0, 45.0));
                zone.fault.hung = pauses.iter().filter(|at| now >= **at).count() as f64 / 3.0;
            }
        });
        expect!(run, run.feedback.estimates.len(), == 0);
        expect!(run, run.fraction(15.0..120.0, |calls| calls.by_zone[0]), >= 0.9);
        expect!(run, run.fraction(15.0..120.0, |calls| calls.by_zone[2..].iter().sum()), <= 0.01);
        Ok(())
    });
}

/// The fraction of the calls that leave their zone in the second ten minutes, while every zone has such a `delay` in each step.
fn moved_by_bursts(rate: f64, is_shared: bool, delay: fn(&mut Random) -> f64) -> f64 {
    let moved = (0..10).map(|seed| {
        let mut run = Run::new(World::standard(rate, seed));
        run.world.lagging = true;
        run.run_with(1200.0, |run| {
            let World { zones, random, .. } = &mut run.world;
            let shared = delay(random);
            zones.iter_mut().for_each(|zone| zone.fault.delay = if is_shared { shared } else { delay(random) });
        });
        1.0 - run.fraction(600.0..1200.0, |calls| calls.by_zone[0])
    });
    moved.sum::<f64>() / 10.0
}

/// Batches, or pauses that are shorter than the deadline.
#[test]
fn bursts_of_slow_calls_in_every_zone_become_usual() {
    let pauses = |random: &mut Random| if random.unit() < 0.04 { 0.1 } else { 0.0 };
    let moved = [
        moved_by_bursts(100.0, true, pauses),
        moved_by_bursts(500.0, false, pauses),
        moved_by_bursts(100.0, true, Random::retransmissions),
        moved_by_bursts(100.0, false, Random::retransmissions),
    ];
    println!("{moved:.4?} of the calls left their zone");
    assert!(moved.iter().zip([0.005, 0.03, 0.01, 0.2]).all(|(moved, most)| *moved <= most), "{moved:?}");
}

/// A service with 5 to 2,000 calls a second in each of two zones, from callers with their own methods. The last two
/// callers are a job and a tenant.
fn random_service(random: &mut Random, seed: u64) -> (World, f64) {
    let (rate, callers) = (random.magnitude(5.0, 2000.0), 1 + random.below(4));
    let pods = [2 + random.below(8) as u32; 2];
    let world = World::new(&[&pods, &pods, &pods], &[70, 30], seed).with_callers(0, callers, rate / callers as f64);
    let mut world = world.with_callers(1, 1, rate).with_callers(0, 2, 0.0);
    // Demand stays under 2.5 times its mean, so no zone is overloaded.
    world = world.with_capacity(rate / random.between(0.1, 0.35) / f64::from(pods[0]));
    (world.lagging, world.latency, world.deadline) = (true, random.magnitude(0.002, 0.05), random.magnitude(1.0, 10.0));
    for caller in &mut world.callers[..=callers] {
        let part = random.between(0.0, 0.3);
        let errors = [0.0, 0.01, 0.3][random.below(3)];
        let other = Method { part, errors, delay: random.magnitude(0.001, 0.3), writes: false };
        caller.methods = vec![Method { part: 1.0 - part, ..Method::READ }, other];
        caller.streams = ([0.0, 0.0, 0.002][random.below(3)], random.magnitude(5.0, 300.0));
    }
    (world, rate)
}

#[test]
fn an_ordinary_day() {
    survey(|run| run);
}

#[test]
fn a_day_with_the_default() {
    survey(Run::for_outages);
}

#[test]
fn disturbances_in_a_row_keep_no_calls_away() {
    for (seed, what) in [
        (90041, "two shared faults in a service's first seconds"),
        (90100, "streams among many open calls"),
        (90123, "a few streams, and then a quota"),
        (90161, "a shared stall that ends before the next region is tried"),
        (90845, "a shared stall beside streams"),
        (90925, "streams, shared errors, and more streams"),
        (111344, "shared errors during a shift for streams"),
        (150398, "a quota that takes long to follow its calls"),
    ] {
        let (.., [_, long]) = day(seed, |run| run);
        assert!(long.is_none(), "{what}{}", long.unwrap());
    }
}

/// Ten minutes of drifting demand, with one disturbance about every two minutes. Returns the fractions of the calls that left
/// the zone and the region, whether the service is busy, and the story if there was a false verdict or a long shift.
fn day(seed: u64, configure: fn(Run) -> Run) -> ([f64; 2], bool, [Option<String>; 2]) {
    let mut random = Random(!seed);
    let (world, rate) = random_service(&mut random, seed);
    let usual: Vec<f64> = world.callers.iter().map(|caller| caller.rate).collect();
    let (job, tenant) = (usual.len() - 2, usual.len() - 1);
    let (mut run, mut until, mut demand) = (configure(Run::new(world)), 0.0, 0.0_f64);
    run.run_with(600.0, |run| {
        let (now, world) = (run.time(), &mut run.world);
        demand = (0.99 * demand + random.between(-0.05, 0.05)).clamp(-0.5, 0.4);
        (0..job).for_each(|at| world.callers[at].rate = usual[at] * demand.exp());
        if now < until {
            return;
        }
        (world.everywhere, world.callers[job].rate, world.callers[tenant].rate) = (Default::default(), 0.0, 0.0);
        if random.unit() > DT / 120.0 {
            return;
        }
        until = now + random.magnitude(0.5, 5.0);
        match random.below(5) {
            0 => world.everywhere.errors = random.between(0.1, 1.0),
            1 => world.everywhere.delay = random.magnitude(0.05, 2.0),
            2 => world.open_streams(0, 0, 1 + random.below(50) as u64, now + random.magnitude(2.0, 300.0)),
            3 => {
                let (errors, delay) = (random.between(0.0, 0.9), random.magnitude(0.001, 0.5));
                world.callers[job].methods = vec![Method { errors, delay, ..Method::READ }];
                (world.callers[job].rate, until) = (rate * random.between(0.1, 1.0), now + random.magnitude(1.0, 30.0));
            }
            _ => {
                let tenant = &mut world.callers[tenant];
                tenant.rate = rate * random.between(0.2, 1.0);
                tenant.quota = tenant.rate / f64::from(world.zones[0].pods) / random.magnitude(1.2, 5.0);
                until = now + random.magnitude(5.0, 60.0);
            }
        }
    });
    let mut calls = Calls::default();
    run.log.iter().for_each(|moment| calls.add(&moment.calls[0]));
    let left = |zones: usize| calls.by_zone[zones..].iter().sum::<u64>() as f64 / calls.started as f64;
    let is_false =
        run.transitions.iter().any(|(_, it)| it.state == PathState::Degraded) || !run.feedback.estimates.is_empty();
    let away = Vec::from_iter(run.log.iter().map(|moment| if moment.least_at_home <= 0.9 { DT } else { 0.0 }));
    let minutes = away.windows((60.0 / DT) as usize).step_by(4);
    let is_long = rate >= 25.0 && minutes.into_iter().any(|minute| minute.iter().sum::<f64>() >= 30.0);
    ([left(1), left(2)], rate >= 25.0, [is_false, is_long].map(|is| is.then(|| run.story())))
}

fn survey(configure: fn(Run) -> Run) {
    let days = for_seeds(|seed| day(seed, configure));
    let [zone, region] = [0, 1].map(|at| Vec::from_iter(days.iter().map(|(_, (left, ..))| left[at])));
    let [verdicts, long] =
        [0, 1].map(|at| Vec::from_iter(days.iter().filter_map(|(seed, day)| Some((*seed, day.2[at].as_deref()?)))));
    let busy = days.iter().filter(|(_, day)| day.1).count();
    let mean = |all: &[f64]| all.iter().sum::<f64>() / all.len() as f64;
    let most = |all: &[f64]| all.iter().copied().fold(0.0, f64::max);
    for (what, all) in [("zone", &zone), ("region", &region)] {
        println!("{:.3}% of calls left their {what}; {:.2}% in the worst run", 100.0 * mean(all), 100.0 * most(all));
    }
    println!("Seeds with a false verdict: {:?}", verdicts.iter().map(|(seed, _)| seed).collect::<Vec<_>>());
    let seeds: Vec<_> = long.iter().map(|(seed, _)| seed).collect();
    println!(
        "Of {busy} runs from 25 calls a second, these sent a tenth out of the zone for 30 s in a minute: {seeds:?}"
    );
    assert!(long.len() as f64 <= 0.002 * busy as f64, "{seeds:?}{}", long[0].1);
    assert!(mean(&region) < 0.001 && mean(&zone) < 0.03, "{}", verdicts.first().map_or("", |(_, story)| story));
    // 0.1.2 has a false verdict in 11 of 1,000 runs.
    let most = most_by_chance(0.011, zone.len());
    assert!(verdicts.len() <= most, "{} false verdicts, expected at most {most}{}", verdicts.len(), verdicts[0].1);
}
