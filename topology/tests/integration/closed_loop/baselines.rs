//! A fault does not become what is usual, and what is usual does not become a fault.

use super::faults::failing;
use super::history::History;
use super::run::{MODES, Run};
use super::world::{DT, Fault, World};
use super::{each_seed, each_seed_and};
use crate::expect;

/// Path health may leave calls on such a path, but must not call it healthy.
#[test]
fn a_path_in_use_that_fails_a_quarter_of_its_calls_is_listed() {
    // The errors came with lower latency, and twice soon after the callers' zone turned unready.
    each_seed_and(&[820, 646, 1857], |seed| {
        for mode in MODES {
            let (world, history) = History::draw(seed);
            let (mut unlisted, mut run) = (vec![0.0; world.zones.len()], mode(Run::new(world)));
            for step in 0..history.steps().end {
                history.apply(&mut run.world, step as f64 * DT);
                let (paths, zones) = (run.run(DT).paths(), &run.world.zones);
                for ((zone, share), seconds) in zones.iter().zip(&run.log.last().unwrap().shares).zip(&mut unlisted) {
                    let fails = zone.fault.dropped || zone.fault.errors.max(zone.fault.hung) > 0.25;
                    let is_listed =
                        paths.iter().any(|it| it.source == zones[0].locality && it.destination == zone.locality);
                    *seconds = if fails && *share > 0.2 && !is_listed { *seconds + DT } else { 0.0 };
                    expect!(run, *seconds, <= 15.0);
                }
            }
        }
        Ok(())
    });
}

#[test]
fn a_fault_shows_again_when_calls_come_back_to_it() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(300.0, seed)).for_outages();
        (run.policy.locality.failback.hold_down, run.policy.locality.failback.ramp) = Default::default();
        run.run(60.0).world.zones[1].fault = failing(0.5);
        for _ in 0..2 {
            run.world.zones[0].ready = 0;
            expect!(run, run.run(20.0).paths().len(), == 1);
            run.world.zones[0].ready = 3;
            run.run(60.0);
        }
        Ok(())
    });
}

#[test]
fn usual_errors_are_no_fault_after_a_failover() {
    for others in [0, 1] {
        each_seed(|seed| {
            let mut run = Run::new(World::standard(100.0, seed).with_callers(1, others, 1000.0)).for_outages();
            run.world.callers[0].errors = 0.2;
            run.run(700.0).world.zones[0].ready = 0;
            expect!(run, run.run(60.0).paths().len(), == 0);
            run.world.zones[0].ready = 3;
            expect!(run, run.run(120.0).paths().len(), == 0);
            Ok(())
        });
    }
}

#[test]
fn shared_errors_that_begin_with_a_failover_stay_visible() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(300.0, seed));
        run.run(120.0).world.zones[0].ready = 0;
        run.world.everywhere = failing(0.3);
        expect!(run, run.run(120.0).paths().len(), >= 1);
        run.world.everywhere = Fault::default();
        expect!(run, run.run(30.0).paths().len(), == 0);
        Ok(())
    });
}
