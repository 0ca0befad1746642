//! A path that was left is judged by what its calls show now.

use super::each_seed;
use super::faults::failing;
use super::history::History;
use super::run::{MODES, Run};
use super::world::{DT, Fault, World};
use crate::expect;

#[test]
fn callers_with_more_errors_than_those_of_other_zones_return() {
    for mode in MODES {
        each_seed(|seed| {
            let mut run = mode(Run::new(World::standard(100.0, seed).with_callers(1, 1, 1000.0)));
            run.world.callers[0].errors = 0.2;
            run.run(700.0).world.zones[0].fault = failing(1.0);
            run.run(20.0).world.zones[0].fault = Fault::default();
            expect!(run, run.run(300.0).log.last().unwrap().shares[0], == 1.0);
            Ok(())
        });
    }
}

#[test]
fn calls_return_although_errors_have_risen_everywhere_since_they_left() {
    for mode in MODES {
        each_seed(|seed| {
            let mut run = mode(Run::new(World::standard(100.0, seed)));
            run.run(600.0).world.zones[0].fault = failing(1.0);
            run.run(20.0).world.everywhere = failing(0.2);
            run.run(30.0).world.zones[0].fault = Fault::default();
            expect!(run, run.run(300.0).log.last().unwrap().shares[0], >= 0.9);
            Ok(())
        });
    }
}

#[test]
fn no_test_of_a_healed_path_stays_undecided() {
    for (seed, because) in [
        (168, "the errors in the test's first seconds"),
        (972, "usual errors that are close to those of the fault"),
        (1427, "the same at a later step"),
    ] {
        let (world, history) = History::draw(seed);
        let mut run = Run::new(world);
        run.run_with(history.steps().end as f64 * DT + 300.0, |run| {
            let now = run.time();
            history.apply(&mut run.world, now);
        });
        assert!(run.feedback.limits.is_empty(), "{because}{}", run.story());
    }
}
