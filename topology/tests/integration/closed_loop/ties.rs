//! Paths that do about as well as those in use.

use portolan_topology::estimate::{Evidence, PathState};

use super::each_seed;
use super::faults::failing;
use super::history::{FLAPPING, History};
use super::run::{MODES, Run};
use super::world::{Cache, DT, Fault, World};
use crate::expect;

/// Half of the calls have a deadline that neither another region nor a cold cache meets. So the callers' zone, once it has been
/// without calls, ties with the other regions until it has had about a third of them for some seconds.
fn with_a_short_deadline(home: &[u32], seed: u64) -> World {
    let mut world = World::new(&[home, &[3, 3]], &[100], seed).with_callers(0, 2, 100.0);
    (world.cache, world.lagging) = (Some(Cache { miss: 0.1, rate: 50.0 }), true);
    world.callers[0].deadline = 0.04;
    world
}

/// The callers' region fails, and its last zone heals.
#[test]
fn a_healed_zone_with_a_cold_cache_gets_its_calls_back() {
    for (mode, home) in MODES.into_iter().flat_map(|mode| [(mode, &[3][..]), (mode, &[3, 3])]) {
        each_seed(|seed| {
            let mut run = mode(Run::new(with_a_short_deadline(home, seed)));
            run.run(60.0).world.zones[..home.len()].iter_mut().for_each(|zone| zone.fault = failing(1.0));
            run.run(60.0).world.zones[home.len() - 1].fault = Fault::default();
            expect!(run, run.run(80.0).success(170.0..200.0), >= 0.95);
            Ok(())
        });
    }
}

/// With `Off`, its hold-down and its ramp take 90 s.
#[test]
fn a_zone_with_a_cold_cache_is_not_limited_when_its_pods_return() {
    each_seed(|seed| {
        let mut run = Run::new(with_a_short_deadline(&[3], seed));
        run.run(60.0).world.zones[0].ready = 0;
        run.run(30.0).world.zones[0].ready = 3;
        expect!(run, run.run(60.0).success(120.0..150.0), >= 0.95);
        Ok(())
    });
}

/// A caller with a short deadline fails in the other region, which ties with the zones at home. One of those then fails every call.
#[test]
fn a_path_that_tied_is_not_listed_with_the_later_outage_of_another() {
    let (world, history) = History::draw(FLAPPING + 1139);
    let mut run = Run::new(world).for_outages();
    for step in 0..(64.0 / DT) as u64 {
        history.apply(&mut run.world, step as f64 * DT);
        run.run(DT);
    }
    let remote = Vec::from_iter(run.paths().into_iter().filter(|it| it.destination.region != it.source.region));
    let is_partial = |evidence| matches!(evidence, Evidence::Errors { ratio: ..0.7, .. });
    assert_eq!(remote.len(), 3, "{}", run.story());
    assert!(remote.iter().all(|it| it.state == PathState::Degraded && is_partial(it.evidence)), "{}", run.story());
}
