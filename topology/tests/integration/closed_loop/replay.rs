//! Recordings of the estimator's input.

use portolan_topology::estimate::replay::{Recorder, replay};
use portolan_topology::estimate::{PathState, PathStatus};
use portolan_topology::policy::{Capacity, OutlierDetection};

use super::faults::{DROPPED, SLOW, failing};
use super::ordinary_day::two_busy_zones;
use super::run::Run;
use super::world::{Fault, World};

/// A run whose recording starts in the middle of `fault`'s first seconds, and goes on until after it has healed.
fn recorded(fault: Fault, budget: usize) -> (Run, String) {
    let mut run = Run::new(two_busy_zones(100.0, 1));
    run.run(40.0).world.zones[0].fault = fault;
    *run.run(1.0).recorder() = Some(Recorder::new(budget));
    run.run(60.0).world.zones[0].fault = Fault::default();
    let json = run.run(240.0).recorder().take().unwrap().to_json();
    (run, json)
}

fn states(paths: &[PathStatus]) -> Vec<(String, PathState, bool)> {
    paths.iter().map(|path| (format!("{} {}", path.source, path.destination), path.state, path.enforced)).collect()
}

#[test]
fn a_replay_makes_the_recorded_decisions() {
    for fault in [failing(0.3), failing(1.0), SLOW, DROPPED] {
        let (run, json) = recorded(fault, 1 << 24);
        let decisions = replay(&json).unwrap();
        decisions.iter().for_each(|it| assert_eq!(states(&it.replayed), states(&it.recorded), "{:?}", it.at));
        let replayed: Vec<_> = decisions.into_iter().flat_map(|it| it.replayed).collect();
        let made: Vec<_> = run.transitions.into_iter().filter(|(at, _)| *at >= 41.0).map(|(_, it)| it).collect();
        assert_eq!(states(&replayed), states(&made));
        assert!(made.len() >= 3, "{made:?}");
    }
}

#[test]
fn a_replay_follows_the_recorded_policy() {
    // The first explains slowness by load, and the second lets clients eject one bad pod.
    let loaded: fn(&mut Run) = |run| {
        run.policy.capacity = Some(Capacity::RequestsPerSecond(100.0));
        run.policy.locality.target_utilization_percent = 100;
        run.run(40.0).world.callers[0].rate = 940.0;
        run.world.zones[0].fault.delay = 0.1;
    };
    let ejecting: fn(&mut Run) = |run| {
        run.policy.outlier_detection = Some(OutlierDetection::default());
        run.world.callers[0].edit = |sample| sample.never_ejects = true;
        run.run(40.0).world.zones[0].fault = failing(0.1);
    };
    for begin in [loaded, ejecting] {
        let mut run = Run::new(World::new(&[&[10, 10]], &[], 1).with_callers(0, 1, 300.0));
        begin(&mut run);
        *run.recorder() = Some(Recorder::new(1 << 24));
        let decisions = replay(&run.run(30.0).recorder().take().unwrap().to_json()).unwrap();
        assert!(!decisions[0].recorded[0].enforced, "{}", run.story());
        decisions.iter().for_each(|it| assert_eq!(states(&it.replayed), states(&it.recorded), "{:?}", it.at));
    }
}

#[test]
fn a_replay_decides_from_the_reports() {
    let mut recording: serde_json::Value = serde_json::from_str(&recorded(SLOW, 1 << 24).1).unwrap();
    recording["frames"].as_array_mut().unwrap().iter_mut().for_each(|frame| frame["reports"] = serde_json::json!([]));
    let decisions = replay(&recording.to_string()).unwrap();
    assert!(decisions.iter().flat_map(|it| &it.recorded).any(|it| it.state == PathState::Degraded));
    assert!(decisions.iter().flat_map(|it| &it.replayed).all(|it| it.state != PathState::Degraded));
}

#[test]
fn a_recording_stays_within_its_budget() {
    for (budget, least) in [(400_000, 200_000), (1000, 0)] {
        let json = recorded(failing(0.3), budget).1;
        assert!((least..budget + 100).contains(&json.len()), "{}", json.len());
        replay(&json).unwrap().iter().for_each(|it| assert_eq!(states(&it.replayed), states(&it.recorded)));
    }
    assert!(replay("{}").unwrap_err().to_string().contains("missing field `frames`"));
}

#[test]
fn only_a_recording_has_the_state_of_a_running_shift() {
    let mut run = Run::new(two_busy_zones(100.0, 1));
    run.run(40.0).world.zones[0].fault = SLOW;
    while run.paths().is_empty() {
        run.run(0.25);
    }
    let stored = run.stored();
    let keys = |value: &serde_json::Value| value.as_object().unwrap().keys().cloned().collect::<Vec<_>>().join(" ");
    let source = &stored["sources"][0][1];
    assert_eq!(keys(source), "paths");
    assert_eq!(keys(&source["paths"][0][1]), "avoided history strikes");
    assert_eq!(keys(&source["paths"][0][1]["history"]), "baseline");
    assert_eq!(keys(&stored["capacities"][0][1]), "collapsed estimate learned");
}
