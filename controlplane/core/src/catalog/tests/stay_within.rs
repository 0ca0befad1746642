//! `stayWithin`, and restrictions while policy is still loading.

use std::sync::Arc;

use portolan_federation::model::{PolicyStanding, Role};

use super::world::{World, cluster, query, shown};
use crate::catalog::core::{Core, PlanKey};
use crate::catalog::model::intended;
use crate::catalog::resolve::{FIRST_ANSWER, SETTLE};
use crate::catalog::served::{NameScope, Query};

const WEST: &str = "0 w1/west-a 100% 10.2.0.1:80";

/// `a.shop` has the endpoint `local`, and ready ones in the west and behind the gateway of `far-a`.
fn world(local: &str) -> World {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &[local])]);
    world.remote("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    world.gossip("far-a", "a.shop", &[("f1", &["10.3.0.1:80"])]);
    world
}

fn bound(world: &mut World, regions: [&str; 2]) {
    Arc::make_mut(&mut world.inputs.topology).boundaries =
        regions.map(|it| (it.parse().unwrap(), "b".to_owned())).into();
    world.apply();
}

#[test]
fn a_restriction_and_an_edit_of_the_boundaries_apply_at_once() {
    let mut world = world("10.0.0.1:80!");
    let answer = world.watch(query("a.shop", "e1/east-a"));
    let others = || Vec::from_iter(shown(&answer.borrow()).into_iter().filter(|line| !line.contains("east-a")));
    assert_eq!((others().len(), others()[0].as_str()), (2, WEST));
    world.policy("stayWithin: Boundary");
    assert_eq!(others(), [""; 0]);
    bound(&mut world, ["east", "west"]);
    assert_eq!(others(), [WEST]);
    bound(&mut world, ["east", "far"]);
    assert!(matches!(&others()[..], [only] if only.contains("100% 203.0.113.1:15443")), "{:?}", others());

    let Query { service, scope, client, .. } = query("a.shop", "e1/east-a");
    let key = PlanKey { service, port: 80, scope, client };
    let note = "`stayWithin: Boundary` keeps these calls in boundary b; left out: west-a";
    assert_eq!(world.core.basis(&key, world.now).stay_within.as_deref(), Some(note));
    let policy = world.inputs.policy.as_ref().unwrap().effective(&key.service, None, jiff::Timestamp::UNIX_EPOCH);
    assert_eq!(intended(&world.inputs, &key, &policy).0.priorities[0][0].locality.cluster.as_str(), "far-a");
}

#[test]
fn a_saved_plan_does_not_outlive_a_restriction() {
    let mut world = world("10.0.0.1:80!");
    assert_eq!(world.shown(query("a.shop", "e1/east-a"))[0], WEST);
    let saved = world.core.to_remember(world.now).collect();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    world.policy("stayWithin: Region");
    world.core = Core::new(world.inputs.clone(), saved, world.now);
    assert_eq!(world.shown(query("a.shop", "e1/east-a")), ["0 e1/east-a 100% 10.0.0.1:80"]);
}

#[test]
fn terminating_endpoints_serve_when_the_ready_ones_are_excluded() {
    let mut world = world("10.0.0.1:80~");
    world.policy("stayWithin: Region");
    assert_eq!(world.shown(query("a.shop", "e1/east-a")), ["0 e1/east-a 100% 10.0.0.1:80"]);
}

#[test]
fn a_cluster_local_name_needs_no_weight_but_obeys_allowed_regions() {
    let mut world = world("10.0.0.1:80");
    let local = Query { scope: NameScope::Cluster, ..query("a.shop", "e1/east-a") };
    world.policy("locality: {clusterWeights: [{cluster: west-a, weight: 1}]}");
    assert_eq!(world.shown(query("a.shop", "e1/east-a")), [WEST]);
    assert_eq!(world.shown(local.clone()), ["0 e1/east-a 100% 10.0.0.1:80"]);
    world.policy("locality: {allowedRegions: [west]}");
    assert_eq!(world.shown(local), [""; 0]);
}

#[test]
fn a_new_replica_waits_for_policy_that_others_have_but_not_forever() {
    for arrives in [true, false] {
        let mut world = world("10.0.0.1:80!");
        world.inputs.policy = None;
        let report = |world: &mut World, revision| {
            world.update_remote("west-a", |west| west.policy = Some(PolicyStanding { revision, role: Role::Learner }));
        };
        report(&mut world, 1);
        world.restart();
        let answer = world.watch(query("a.shop", "e1/east-a"));
        assert_eq!(shown(&answer.borrow()), ["?"]);
        // It has joined the Raft group, but has none of its log yet.
        world.inputs.policy = Some(Arc::default());
        world.apply();
        assert_eq!(shown(&answer.borrow()), ["?"]);
        if arrives {
            world.policy("stayWithin: Region");
            // With policy of its own, it does not wait for a later revision.
            report(&mut world, 2);
            assert_eq!(shown(&answer.borrow()), ["0 e1/east-a 0% 10.0.0.1:80!"]);
        } else {
            world.wait(SETTLE);
            assert_eq!(shown(&answer.borrow())[0], WEST);
        }
    }
}

#[test]
fn a_new_replica_does_not_wait_long_for_the_revision_of_another_group() {
    let mut world = world("10.0.0.1:80!");
    world.inputs.policy = None;
    world.update_remote("west-a", |west| west.policy = Some(PolicyStanding { revision: 9, role: Role::Learner }));
    world.restart();
    let answer = world.watch(query("a.shop", "e1/east-a"));
    world.policy("stayWithin: Region");
    world.wait(FIRST_ANSWER);
    assert_eq!(shown(&answer.borrow()), ["?"]);
    world.core.set_foreign([cluster("west-a")].into(), world.now);
    world.apply();
    assert_eq!(shown(&answer.borrow()), ["0 e1/east-a 0% 10.0.0.1:80!"]);
}

#[test]
fn a_replica_without_policy_keeps_calls_in_its_cluster_while_others_have_some() {
    let mut world = world("10.0.0.1:80!");
    world.inputs.policy = None;
    world.restart();
    let answer = world.watch(query("a.shop", "e1/east-a"));
    world.wait(SETTLE);
    assert_eq!(shown(&answer.borrow())[0], WEST);
    world.update_remote("west-a", |west| west.policy = Some(PolicyStanding { revision: 1, role: Role::Voter }));
    assert_eq!(shown(&answer.borrow()), ["0 e1/east-a 0% 10.0.0.1:80!"]);
    world.policy("timeout: 1s");
    assert_eq!(shown(&answer.borrow())[0], WEST);
}

#[test]
fn a_replica_with_outdated_policy_waits_briefly_for_the_current_one() {
    for arrives in [true, false] {
        let mut world = world("10.0.0.1:80!");
        world.policy("timeout: 1s");
        world.restart();
        world.update_remote("west-a", |west| west.policy = Some(PolicyStanding { revision: 2, role: Role::Learner }));
        let answer = world.watch(query("a.shop", "e1/east-a"));
        assert_eq!(shown(&answer.borrow()), ["?"]);
        if arrives {
            world.policy("stayWithin: Region");
            Arc::make_mut(world.inputs.policy.as_mut().unwrap()).revision = 2;
            world.apply();
            assert_eq!(shown(&answer.borrow()), ["0 e1/east-a 0% 10.0.0.1:80!"]);
        } else {
            world.wait(FIRST_ANSWER);
            assert_eq!(shown(&answer.borrow())[0], WEST);
        }
    }
}
