//! Random topologies, rates, deadlines and fault sequences: detection time and the rate of false alarms.

use std::collections::BTreeMap;

use portolan_topology::estimate::PathState;

use super::faults::{DROPPED, failing};
use super::random::Random;
use super::run::Run;
use super::world::{DT, Fault, World};
use super::{most_by_chance, seeds};

/// Two to four regions of two or three zones, and 1 to 10,000 calls a second from up to five callers in the first zone.
fn random_world(seed: u64) -> (World, f64) {
    let mut random = Random(!seed);
    let pods: Vec<Vec<u32>> =
        (0..2 + random.below(3)).map(|_| vec![2 + random.below(20) as u32; 2 + random.below(2)]).collect();
    let weights: Vec<u32> = pods[1..].iter().map(|_| 1 + random.below(100) as u32).collect();
    let (rate, callers) = (random.magnitude(1.0, 10_000.0), 1 + random.below(5));
    let pods: Vec<&[u32]> = pods.iter().map(Vec::as_slice).collect();
    let mut world = World::new(&pods, &weights, seed).with_callers(0, callers, rate / callers as f64);
    world.latency = random.magnitude(0.002, 0.1);
    world.deadline = random.magnitude(0.5, 30.0).max(30.0 * world.latency);
    world.everywhere = failing([0.0, 0.0, 0.001, 0.01, 0.2][random.below(5)]);
    (world, rate)
}

fn percentile(sorted: &[f64], fraction: f64) -> f64 {
    sorted[((sorted.len() - 1) as f64 * fraction).round() as usize]
}

/// Three faults in a row in the callers' zone. Each lasts 2 minutes, and the next starts 10 minutes later.
#[test]
fn detection_time() {
    let mut times: BTreeMap<(&str, &str), Vec<f64>> = BTreeMap::new();
    let (mut late, mut slower, mut judged) = (Vec::new(), 0, 0);
    // With seed 1856, the seconds before a fault also look slow by chance.
    for seed in seeds().chain([1856]) {
        let (world, rate) = random_world(seed);
        let slow = Fault { delay: (20.0 * world.latency).max(0.2), ..Fault::default() };
        // With the seconds in which 0.1.2 leaves 95% of such faults, from 25 and from 500 calls a second. Partial faults
        // may take twice that, because harm outranks speed.
        let kinds = [
            ("packets dropped", DROPPED, [2.0, 1.75]),
            ("all fail", failing(1.0), [3.25, 3.0]),
            ("30% fail", failing(0.3), [2.0 * 13.25, 2.0 * 6.25]),
            ("slow", slow, [2.0 * 7.75, 2.0 * 7.0]),
        ];
        let rates = ["1 to 25", "25 to 500", "500 to 10,000"][usize::from(rate >= 25.0) + usize::from(rate >= 500.0)];
        let mut run = Run::new(world);
        run.run(180.0);
        for _ in 0..3 {
            let (kind, fault, released) = kinds[run.world.random.below(kinds.len())];
            let (began, share) = (run.time(), run.log.last().unwrap().shares[0]);
            run.world.zones[0].fault = fault;
            let left = run.run(120.0).during(began..began + 120.0).iter().position(|moment| moment.shares[0] <= 0.2);
            let seconds = left.map_or(f64::INFINITY, |steps| steps as f64 * DT);
            if share == 1.0 {
                times.entry((kind, rates)).or_default().push(seconds);
            }
            run.world.zones[0].fault = Fault::default();
            let pause = 600.0 + run.world.random.unit();
            let back = run.run(pause).log.last().unwrap().shares[0] == 1.0;
            judged += usize::from(rate >= 25.0);
            slower += usize::from(rate >= 25.0 && seconds > released[usize::from(rate >= 500.0)]);
            if rate >= 25.0 && (seconds > 90.0 || !back) {
                late.push(format!(
                    "seed {seed}, {rate:.0}/s, {kind} at {began}: left after {seconds} s{}",
                    run.story()
                ));
            }
        }
    }
    println!("Seconds until 80% of calls have left\nfault | calls a second | faults | median | 95th percentile");
    for ((kind, rates), times) in &mut times {
        times.sort_by(f64::total_cmp);
        println!("{kind} | {rates} | {} | {} | {}", times.len(), percentile(times, 0.5), percentile(times, 0.95));
    }
    println!(
        "Of {judged} faults from 25 calls a second, {slower} were left slowly, and {} not left or not returned to",
        late.len()
    );
    assert!(slower <= most_by_chance(0.05, judged), "{slower} of {judged} faults took longer than 95% do in 0.1.2");
    // That happens to 2 of 621 faults in 0.1.2.
    assert!(
        late.len() <= most_by_chance(2.0 / 621.0, judged),
        "{} faults were not left, or not returned to; {}",
        late.len(),
        late[0]
    );
}

/// Healthy services whose demand varies threefold over hours. `PORTOLAN_TEST_HOURS` is each one's length.
#[test]
fn false_shifts() {
    let hours: f64 = std::env::var("PORTOLAN_TEST_HOURS").map_or(0.25, |text| text.parse().unwrap());
    let (mut first_sight, mut later) = (0, Vec::new());
    for seed in seeds() {
        let (world, rate) = random_world(seed);
        let mut run = Run::new(world);
        run.keep_log = false;
        let callers = run.world.callers.len() as f64;
        run.run_with(hours * 3600.0, |run| {
            let now = rate / callers * (1.0 + 0.5 * (run.time() / 1800.0).sin());
            run.world.callers.iter_mut().for_each(|caller| caller.rate = now);
        });
        let shifts = run.transitions.iter().filter(|(_, it)| {
            it.enforced && it.share_before == 1.0 && matches!(it.state, PathState::Suspect | PathState::Unreachable)
        });
        // A service with many errors and no baseline gets one trial, by design.
        let expected = usize::from(run.world.everywhere.errors >= 0.02);
        let shifts: Vec<_> = shifts.collect();
        first_sight += shifts.len().min(expected);
        later.extend(shifts.iter().skip(expected).map(|(at, _)| format!("seed {seed} at {at}{}", run.story())));
    }
    let days = seeds().count() as f64 * hours / 24.0;
    println!("{} false shifts in {days:.1} service-days, and {first_sight} trials at first sight", later.len());
    assert!((later.len() as f64) < 0.01 * days, "{}", later[0]);
}
