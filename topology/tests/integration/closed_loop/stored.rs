//! The estimator's stored form, which releases before and after this one must be able to read.

use std::time::Duration;

use portolan_topology::estimate::{Estimator, PathState};
use portolan_topology::feedback::{CapacitySource, Estimate, Limit};
use serde_json::{Value, json};

use super::world::World;

/// Every field of `old` is in `new`, with the same type and the same length of list.
fn has_shape_of(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            old.iter().all(|(key, old)| old.is_null() || new.get(key).is_some_and(|new| has_shape_of(new, old)))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| has_shape_of(new, old))
        }
        _ => std::mem::discriminant(new) == std::mem::discriminant(old),
    }
}

#[test]
fn the_form_of_release_0_1_1_is_read_and_written() {
    let zone = World::standard(1.0, 0).zones.remove(0).locality;
    let counts = |calls: f64, failed: f64| json!({"issued": calls, "finished": calls, "failed": failed, "open": 1.0});
    let at = |secs: u64| json!({"secs": secs, "nanos": 0});
    let tally = [counts(100.0, 1.0), counts(200.0, 2.0), counts(300.0, 3.0)];
    let path = json!({
        "history": {"baseline": {"tally": tally, "seconds": 24.0, "adopted": false}},
        "avoided": {
            "evidence": {"kind": "errors", "ratio": 0.3, "reference": 0.01}, "bad": tally, "since": at(40),
            "shareBefore": 1.0, "least": 0.0, "floor": 0.25, "overloadedAt": null, "due": at(70), "generation": [1, 2],
        },
        "strikes": 1,
    });
    let capacity = json!({
        "estimate": {"perEndpoint": 101.0, "source": "learned"},
        "learned": {"per_endpoint": 100.0, "at": at(40), "generation": [1, 2]},
        "collapsed": false,
    });
    let old = json!({
        "sources": [[zone, {"paths": [[zone, path]]}]],
        "capacities": [[zone, capacity]],
        "modes": {"unreachable": "Enforce", "degraded": "Enforce", "capacity": "Enforce"},
    });

    let now = Duration::from_secs(50);
    let estimator = serde_json::from_value::<Estimator>(old.clone()).unwrap().resumed(now);
    assert_eq!(estimator.limits()[&zone][&zone], Limit::Degraded { share: 0.25 });
    assert_eq!(estimator.estimates()[&zone], Estimate::new(101.0, CapacitySource::Learned));
    assert_eq!(estimator.paths(now)[0].state, PathState::Degraded);

    let new = serde_json::to_value(&estimator).unwrap();
    assert!(has_shape_of(&new, &old), "{new:#}");
    assert_eq!(new["sources"][0][1]["paths"][0][1]["history"]["baseline"]["tally"][0]["issued"], 600.0);
}
