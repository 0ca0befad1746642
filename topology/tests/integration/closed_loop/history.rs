//! Random histories: a service with limits, and two to four events that overlap or follow each other.

use std::ops::Range;

use super::faults::{DROPPED, failing};
use super::random::Random;
use super::world::{Cache, DT, Fault, Method, World};

#[derive(Debug, Clone, Copy)]
enum Kind {
    Fault(Fault),
    /// This fraction of the calls hangs for 1.5 s in every 10.
    Pauses(f64),
    /// Pods keep this fraction of their capacity.
    Throttled(f64),
    Unready,
    /// The demand of the callers there rises by this factor.
    Surge(f64),
    /// A caller in the first zone makes this many calls a second, with its own errors and latency.
    Job(f64, Method),
    /// A caller in the first zone makes this many calls a second, of which a zone admits this fraction.
    Tenant(f64, f64),
}

#[derive(Debug, Clone)]
struct Event {
    kind: Kind,
    zones: Range<usize>,
    seconds: Range<f64>,
}

/// What happens to the world of one seed.
#[derive(Debug, Clone)]
pub struct History {
    events: Vec<Event>,
    /// Without events: each caller's rate, and each pod's capacity.
    rates: Vec<f64>,
    capacity: f64,
}

/// Added to a seed, it draws a service that runs in one region, and so may have nowhere else to send its calls.
pub const IN_ONE_REGION: u64 = 1_000_000_000;

/// Added to a seed, it draws four to eight outages of zones and regions in quick succession, most of them short.
pub const FLAPPING: u64 = 2 * IN_ONE_REGION;

/// Two or three regions, whose busiest zone runs at 15 to 80%, or one at 15 to 90%. The first zone has 25 to 2,000 calls a
/// second. The last two callers are a job and a tenant.
fn random_world(random: &mut Random, seed: u64) -> World {
    let (zones, size) = (2 + random.below(2), random.magnitude(2.0, 12.0));
    let (regions, busiest) = if seed / IN_ONE_REGION == 1 { (0..1, 0.9) } else { (0..2 + random.below(2), 0.8) };
    let mut pods = || (size * random.between(0.7, 1.4)).round() as u32;
    let pods: Vec<Vec<u32>> = regions.map(|_| (0..zones).map(|_| pods()).collect()).collect();
    let has_targets = random.unit() < 0.85;
    let weights: Vec<u32> = pods[1..].iter().filter(|_| has_targets).map(|_| 10 + random.below(90) as u32).collect();
    let (rate, callers) = (random.magnitude(25.0, 2000.0), 1 + random.below(4));
    let mut world = World::new(&Vec::from_iter(pods.iter().map(Vec::as_slice)), &weights, seed);
    world = world.with_callers(0, callers, rate / callers as f64);
    let per_pod = rate / f64::from(pods[0][0]);
    let called = [1, zones, world.zones.len()][random.below(3)];
    for zone in 1..called {
        let rate = per_pod * f64::from(world.zones[zone].pods) * random.between(0.5, 1.0);
        world = world.with_callers(zone, 1, rate);
    }
    world = world.with_capacity(per_pod / random.between(0.15, busiest));
    (world.lagging, world.latency, world.deadline) = (true, random.magnitude(0.002, 0.05), random.magnitude(0.5, 5.0));
    // In a queue beyond the deadline, successes collapse.
    world.queue = [0.1, 0.4, 2.0 * world.deadline][random.below(3)];
    world.cache = (random.unit() < 0.2).then(|| Cache { miss: random.magnitude(0.02, 0.15), rate: rate / 4.0 });
    for caller in &mut world.callers {
        let (part, errors) = (random.between(0.0, 0.3), [0.0, 0.0, 0.01, 0.2][random.below(4)]);
        let other = Method { part, errors, delay: random.magnitude(0.001, 0.1), writes: false };
        caller.methods = vec![Method { part: 1.0 - part, ..Method::READ }, other];
        caller.streams = ([0.0, 0.0, 0.002][random.below(3)], random.magnitude(5.0, 300.0));
        caller.retries = [0, 0, 0, 1, 2][random.below(5)];
    }
    if callers > 1 && random.unit() < 0.2 {
        // No other region answers it in time.
        (world.callers[0].deadline, world.callers[0].methods) = (world.latency + 0.035, vec![Method::READ]);
    }
    world.with_callers(0, 2, 0.0)
}

fn random_kind(random: &mut Random, rate: f64) -> Kind {
    match random.below(14) {
        0..3 => Kind::Fault(failing(random.magnitude(0.05, 0.9))),
        3..5 => Kind::Fault(failing(1.0)),
        5 => Kind::Fault(Fault { delay: random.magnitude(0.1, 2.0), ..Fault::default() }),
        6 => Kind::Fault(Fault { hung: random.magnitude(0.1, 1.0), ..Fault::default() }),
        7 => Kind::Fault(DROPPED),
        8 => Kind::Pauses(random.between(0.1, 0.5)),
        9 => Kind::Throttled(random.between(0.2, 0.8)),
        10 => Kind::Unready,
        11 => Kind::Surge(random.between(1.3, 3.0)),
        12 => {
            let (errors, delay) = (random.between(0.0, 0.9), random.magnitude(0.001, 0.3));
            Kind::Job(rate * random.between(0.1, 1.0), Method { errors, delay, ..Method::READ })
        }
        _ => Kind::Tenant(rate * random.between(0.2, 1.0), random.between(0.2, 0.8)),
    }
}

/// For a world of `count` zones, with `region` of them in each region, and `rate` calls a second in the first.
fn random_events(random: &mut Random, count: usize, region: usize, rate: f64) -> Vec<Event> {
    let mut start = random.between(40.0, 60.0);
    let events = (0..2 + random.below(3)).map(|_| {
        let kind = random_kind(random, rate);
        let zones = match random.below(20) {
            0..7 => 0..1,
            7..9 => 1..2,
            9..13 => 0..region,
            13..16 => region..2 * region,
            // Something is always ready.
            _ if matches!(kind, Kind::Unready) => 0..region,
            _ => 0..count,
        };
        let zones = if matches!(kind, Kind::Unready) && zones.start >= region { region..region + 1 } else { zones };
        let zones = match kind {
            Kind::Unready if region == count => 0..1,
            _ if zones.start == count => region - 1..region,
            _ => zones,
        };
        let seconds = start..start + random.magnitude(5.0, 120.0);
        start = random.between(start, seconds.end + 15.0);
        Event { kind, zones, seconds }
    });
    events.collect()
}

fn random_outages(random: &mut Random, zones: usize, region: usize) -> Vec<Event> {
    let (mut start, count) = (random.between(10.0, 60.0), 4 + random.below(5));
    let outage = |_| {
        let hung = Fault { hung: 1.0, ..Fault::default() };
        let kind = [failing(1.0), failing(1.0), DROPPED, DROPPED, hung].map(Kind::Fault).into_iter();
        let kind = kind.chain([Kind::Unready]).nth(random.below(6)).unwrap();
        // Nearer zones fail more often, and the last one is always ready.
        let at = random.below(zones).min(random.below(zones));
        let hit = if random.unit() < 0.5 { at..at + 1 } else { at - at % region..at - at % region + region };
        let hit = if matches!(kind, Kind::Unready) { hit.start..hit.end.min(zones - 1) } else { hit };
        let seconds = start..start + random.magnitude(2.0, 90.0);
        start += random.magnitude(2.0, 20.0);
        Event { kind, zones: hit, seconds }
    };
    (0..count).map(outage).collect()
}

impl History {
    /// The same seed gives the same world and history.
    pub fn draw(seed: u64) -> (World, Self) {
        let random = &mut Random(!seed);
        let world = random_world(random, seed);
        let rate = world.callers.iter().filter(|caller| caller.zone == 0).map(|caller| caller.rate).sum();
        let region = world.zones.iter().filter(|zone| zone.region == 0).count();
        let events = if seed >= FLAPPING {
            random_outages(random, world.zones.len(), region)
        } else {
            random_events(random, world.zones.len(), region, rate)
        };
        let rates = world.callers.iter().map(|caller| caller.rate).collect();
        let capacity = world.zones[0].capacity;
        (world, Self { events, rates, capacity })
    }

    /// The steps from just before the first event until a minute after the last.
    pub fn steps(&self) -> Range<u64> {
        let end = self.events.iter().map(|event| event.seconds.end).fold(0.0, f64::max) + 60.0;
        (self.events[0].seconds.start / DT) as u64..(end / DT) as u64
    }

    /// Sets the world to what it is at second `now`.
    pub fn apply(&self, world: &mut World, now: f64) {
        for zone in &mut world.zones {
            (zone.fault, zone.capacity, zone.ready) = (Fault::default(), self.capacity, zone.pods);
        }
        world.callers.iter_mut().zip(&self.rates).for_each(|(caller, rate)| caller.rate = *rate);
        let (job, tenant) = (self.rates.len() - 2, self.rates.len() - 1);
        for Event { kind, zones, seconds } in self.events.iter().filter(|event| event.seconds.contains(&now)) {
            let pods = f64::from(world.zones[0].pods);
            let there = world.zones[zones.clone()].iter_mut();
            match *kind {
                Kind::Fault(fault) => there.for_each(|zone| zone.fault = zone.fault.and(fault)),
                Kind::Pauses(hung) => {
                    // Each zone pauses at its own time.
                    let paused =
                        there.zip(0..).filter(|(_, at)| (now - seconds.start + 3.7 * f64::from(*at)) % 10.0 < 1.5);
                    paused.for_each(|(zone, _)| zone.fault = zone.fault.and(Fault { hung, ..Fault::default() }));
                }
                Kind::Throttled(kept) => there.for_each(|zone| zone.capacity *= kept),
                Kind::Unready => there.for_each(|zone| zone.ready = 0),
                Kind::Surge(factor) => {
                    let callers = world.callers.iter_mut().filter(|caller| zones.contains(&caller.zone));
                    callers.for_each(|caller| caller.rate *= factor);
                }
                Kind::Job(rate, method) => (world.callers[job].rate, world.callers[job].methods[0]) = (rate, method),
                Kind::Tenant(rate, admitted) => {
                    (world.callers[tenant].rate, world.callers[tenant].quota) = (rate, rate * admitted / pods);
                }
            }
        }
    }
}
