//! Probes decide whether a path is unreachable, and when it answers again.

use portolan_topology::estimate::PathState;

use super::each_seed;
use super::faults::DROPPED;
use super::run::Run;
use super::world::{Fault, World};
use crate::expect;

fn is_unreachable(run: &Run) -> bool {
    run.paths().iter().any(|it| it.destination == it.source && it.state == PathState::Unreachable)
}

/// The periodic probe of second 60 is the first to fail. Another replica forwards the last success over a second later.
#[test]
fn a_success_that_is_reported_late_does_not_discredit_the_probes() {
    each_seed(|seed| {
        let mut run = Run::new(World::standard(100.0, seed).with_callers(0, 3, 100.0)).for_outages();
        run.run(50.0).world.open_streams(3, 0, 1, 61.0);
        run.run(10.0).world.zones[0].fault = DROPPED;
        expect!(run, is_unreachable(run.run(5.0)), == true);
        Ok(())
    });
}

#[test]
fn calls_that_fail_everywhere_move_to_the_first_zone_that_answers() {
    for outage in 20..25 {
        each_seed(|seed| {
            let mut run = Run::new(World::standard(100.0, seed)).for_outages();
            run.run(35.0).world.zones.iter_mut().for_each(|zone| zone.fault = DROPPED);
            let healed = run.run(f64::from(outage)).time();
            run.world.zones[1].fault = Fault::default();
            expect!(run, run.run(10.0).success(healed + 3.0..healed + 10.0), >= 0.99);
            Ok(())
        });
    }
}
