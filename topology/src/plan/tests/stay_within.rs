//! `stayWithin` beside the mechanisms that move traffic.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::pacing::Run;
use super::world::{EUROPE, EUROPE_B, NEXT, WEST, WEST_B, World, ZONE, locality};
use crate::feedback::Limit;
use crate::plan::{Plan, Solution, pace_with};
use crate::policy::model::{Effective, StayWithin};
use crate::topology::FullTopology;

/// Solves `world` with `us-east` and `us-west` in one boundary, and `eu-west` in none.
fn solved<T>(world: &World, scope: StayWithin, read: impl FnOnce(Solution<'_>) -> T) -> T {
    let boundaries = ["us-east", "us-west"].map(|region| (region.parse().unwrap(), "us".to_owned())).into();
    let topology = FullTopology { boundaries, ..Arc::new(world.topology.clone()).into() };
    let policy = Effective { stay_within: Some(scope), ..world.policy.clone().into() }.within(&topology);
    read(Solution::full(&world.view, &topology, &policy, &world.feedback))
}

fn plan(world: &World, scope: StayWithin) -> Plan {
    solved(world, scope, |solution| solution.plan(&world.client))
}

/// The clusters in any priority.
fn clusters(plan: &Plan) -> Vec<&str> {
    let all = plan.priorities.iter().flatten().map(|planned| planned.locality.cluster.as_str());
    all.collect::<BTreeSet<_>>().into_iter().collect()
}

#[test]
fn no_pressure_puts_an_excluded_cluster_into_any_priority() {
    let pressures: [fn(&mut World) -> &mut World; 7] = [
        |world| world,
        |world| world.endpoints(ZONE, 0, 10).endpoints(NEXT, 0, 10).endpoints(WEST, 0, 10).endpoints(WEST_B, 0, 10),
        |world| world.drain("region=us-east", 100).drain("region=us-west", 100),
        |world| world.configured(1.0).demand(ZONE, 1000.0),
        |world| world.learned(ZONE, 1.0).learned(NEXT, 1.0).demand(ZONE, 1000.0),
        |world| world.cap(ZONE, 0.1).cap(NEXT, 0.1).cap(WEST, 0.1).cap(WEST_B, 0.1),
        |world| world.limit(ZONE, Limit::Unreachable).limit(NEXT, Limit::Unreachable),
    ];
    for (at, pressure) in pressures.into_iter().enumerate() {
        let mut world = World::new();
        pressure(world.endpoints("us-east-1a/us-east-b", 1, 10));
        assert_eq!(clusters(&plan(&world, StayWithin::Cluster)), ["us-east-a"], "{at}");
        assert_eq!(clusters(&plan(&world, StayWithin::Region)), ["us-east-a", "us-east-b"], "{at}");
        assert_eq!(clusters(&plan(&world, StayWithin::Boundary)), ["us-east-a", "us-east-b", "us-west-a"], "{at}");
    }
}

#[test]
fn each_source_stays_in_its_own_boundary_or_else_its_region() {
    let mut world = World::new();
    world.configured(1.0).demand(ZONE, 1.0).demand(EUROPE, 100.0);
    let loads = solved(&world, StayWithin::Boundary, |solution| solution.loads());
    let used = loads.iter().filter(|load| load.requests_per_second > 1e-3);
    let used: Vec<_> = used.map(|load| (load.locality.clone(), load.requests_per_second.round())).collect();
    assert_eq!(used, [(locality(EUROPE), 50.0), (locality(EUROPE_B), 50.0), (locality(ZONE), 1.0)]);
}

#[test]
fn a_new_restriction_cuts_a_hold_down_a_ramp_and_a_restored_plan_short() {
    for (seconds, restarts) in [(1.0, false), (15.0, false), (1.0, true), (15.0, true)] {
        let mut run = Run::new(World::new());
        run.world.endpoints(ZONE, 0, 10).endpoints(NEXT, 0, 10);
        run.wait(1.0);
        run.world.endpoints(ZONE, 10, 10);
        run.pace();
        run.wait(seconds);
        assert!(run.share(EUROPE) > 0.0);
        let now = run.now + Duration::from_millis(1);
        let previous = run.paced.map(|paced| if restarts { paced.after_restart(now) } else { paced });
        let World { view, policy, feedback, .. } = &run.world;
        let (paced, _) =
            pace_with(previous.as_ref(), &plan(&run.world, StayWithin::Region), view, policy, feedback, now);
        assert_eq!(clusters(&paced.plan), ["us-east-a"]);
        assert_eq!((&paced.plan.priorities[0][0].locality, paced.plan.priorities[0][0].share), (&locality(ZONE), 1.0));
    }
}
