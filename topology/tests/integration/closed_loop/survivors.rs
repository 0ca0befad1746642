//! One of a service's two zones fails every call. A limit on the other then sends calls back to it.

use super::each_seed;
use super::faults::failing;
use super::run::Run;
use super::world::World;
use crate::expect;

/// Five seconds after the first zone began to fail. Each zone has three pods, and makes 150 calls a second.
fn after_the_failure(capacity: f64, seed: u64) -> Run {
    let mut world = World::new(&[&[3, 3]], &[], seed).with_capacity(capacity);
    (world.queue, world.lagging) = (2.0 * world.deadline, true);
    let mut run = Run::new(world.with_callers(0, 1, 150.0).with_callers(1, 1, 150.0)).for_outages();
    run.run(40.0).world.zones[0].fault = failing(1.0);
    run.run(5.0);
    run
}

#[test]
fn a_zone_that_is_only_slow_does_not_keep_losing_calls() {
    each_seed(|seed| {
        let mut run = after_the_failure(f64::INFINITY, seed);
        run.world.zones[1].fault.delay = 0.4;
        expect!(run, run.run(300.0).success(105.0..345.0), >= 0.9);
        Ok(())
    });
}

/// Without path health, the other zone's own calls succeed, which are half of all.
#[test]
fn a_zone_that_collapses_under_all_calls_still_serves_as_many_as_it_did() {
    each_seed(|seed| {
        let mut run = after_the_failure(62.5, seed);
        expect!(run, run.run(180.0).success(40.0..225.0), >= 0.5);
        Ok(())
    });
}
