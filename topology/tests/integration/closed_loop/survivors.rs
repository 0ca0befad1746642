//! One of a service's two zones fails every call. A limit on the other then sends calls back to it.

use super::each_seed;
use super::faults::failing;
use super::run::Run;
use super::world::World;
use crate::expect;

/// Five seconds after the first zone began to fail. Each zone has three pods, and makes 150 calls a second.
fn after_the_failure(capacity: f64, latency: f64, seed: u64) -> Run {
    let mut world = World::new(&[&[3, 3]], &[], seed).with_capacity(capacity);
    (world.latency, world.queue, world.lagging) = (latency, 2.0 * world.deadline, true);
    let mut run = Run::new(world.with_callers(0, 1, 150.0).with_callers(1, 1, 150.0)).for_outages();
    run.run(40.0).world.zones[0].fault = failing(1.0);
    run.run(5.0);
    run
}

#[test]
fn a_zone_that_is_only_slow_soon_gets_its_calls_back() {
    each_seed(|seed| {
        let mut run = after_the_failure(f64::INFINITY, 0.01, seed);
        run.world.zones[1].fault.delay = 0.4;
        expect!(run, run.run(300.0).success(70.0..80.0), >= 0.95);
        expect!(run, run.success(105.0..345.0), >= 0.97);
        Ok(())
    });
}

#[test]
fn slow_calls_of_the_zones_own_callers_send_no_others_back() {
    each_seed(|seed| {
        let mut run = after_the_failure(f64::INFINITY, 0.01, seed);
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
            let mut run = after_the_failure(capacity, latency, seed);
            expect!(run, run.run(180.0).success(40.0..225.0), >= 0.5);
            Ok(())
        });
    }
}
