//! The first answer, and terminating endpoints: no call fails while a backend can serve it.

use portolan_federation::policy::Machine;
use portolan_federation::policy::model::Change;

use super::*;
use crate::catalog::model::DrainHistory;
use crate::catalog::resolve::FIRST_ANSWER;

const WEST: &[(&str, &[&str])] = &[("w1", &["10.2.0.1:80"])];

#[test]
fn the_first_answer_waits_for_the_list_that_has_ready_endpoints() {
    for own in ["10.0.0.1:80!", "10.0.0.1:80~"] {
        let mut world = World::new();
        world.local("a.shop", &[("e1", &[own])]);
        world.gossip("west-a", "a.shop", WEST);
        let answer = world.watch(query("a.shop", "e1/east-a"));
        assert_eq!(shown(&answer.borrow()), ["?"]);
        world.list("west-a", "a.shop", list(zones(WEST)));
        assert_eq!(shown(&answer.borrow()), ["0 w1/west-a 100% 10.2.0.1:80", "1 e1/east-a 0% 10.0.0.1:80!"]);
    }
}

#[test]
fn the_first_answer_waits_for_the_list_that_takes_over_from_a_drained_cluster() {
    let mut world = drained_from(START);
    std::sync::Arc::make_mut(&mut world.inputs.remote).lists.clear();
    world.restart();
    let answer = world.watch(query("a.shop", "e1/east-a"));
    assert_eq!(shown(&answer.borrow()), ["?"]);
    world.list("west-a", "a.shop", list(zones(WEST)));
    assert_eq!(shown(&answer.borrow())[0], "0 w1/west-a 100% 10.2.0.1:80");
}

#[test]
fn the_first_answer_waits_for_the_list_of_a_cluster_that_is_still_being_drained() {
    let (mut world, near) = (drained_from(START), [("e1", &["10.1.0.1:80"][..])]);
    world.local("a.shop", &[]);
    world.gossip("east-b", "a.shop", &near);
    let (key, mut stored) = world
        .inputs
        .policy
        .as_ref()
        .unwrap()
        .objects
        .iter()
        .map(|(key, it)| (key.clone(), StoredPolicy::clone(it)))
        .next()
        .unwrap();
    let PolicyObject::Drain(Drain { spec, .. }) = &mut stored.object else { panic!("{key} is no Drain") };
    (spec.scope, spec.over) = (Scope::Cluster("east-b".parse().unwrap()), seconds(100));
    let (at, object) = (stored.at, Some(stored.object.clone()));
    let change = Change {
        revision: 1,
        key: key.clone(),
        by: String::new(),
        at,
        object,
        verified: None,
        rollout: None,
        undoes: None,
    };
    world.inputs.policy = Some(std::sync::Arc::new(PolicySet::new(1, [(key, stored.into())].into())));
    world.now += seconds(30);
    world.restart();
    world.core.set_drain_history(DrainHistory::of(&Machine::new(PolicySet::default(), [change].into()), at));
    let answer = world.watch(query("a.shop", "e1/east-a"));
    assert_eq!(shown(&answer.borrow()), ["?"]);
    world.list("east-b", "a.shop", list(zones(&near)));
    assert!(
        shown(&answer.borrow()).contains(&"0 e1/east-b 70% 10.1.0.1:80".to_owned()),
        "{:?}",
        shown(&answer.borrow())
    );
}

#[test]
fn the_first_answer_after_a_start_waits_for_the_other_clusters() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80!"])]);
    world.update_remote("west-a", |west| west.complete = false);
    world.restart();
    let answer = world.watch(query("a.shop", "e1/east-a"));
    assert_eq!(shown(&answer.borrow()), ["?"]);
    world.remote("west-a", "a.shop", WEST);
    assert_eq!(shown(&answer.borrow())[0], "0 w1/west-a 100% 10.2.0.1:80");
}

#[test]
fn the_wait_is_short_and_does_not_apply_to_a_failed_cluster() {
    for (liveness, wait) in [(Liveness::Fresh, FIRST_ANSWER), (Liveness::Failed, Duration::ZERO)] {
        let mut world = World::new();
        world.local("a.shop", &[("e1", &["10.0.0.1:80~"])]);
        world.gossip("west-a", "a.shop", WEST);
        world.update_remote("west-a", |west| west.liveness = liveness);
        let answer = world.watch(query("a.shop", "e1/east-a"));
        world.wait(wait);
        assert_eq!(shown(&answer.borrow()), ["0 e1/east-a 100% 10.0.0.1:80"]);
    }
}

#[test]
fn terminating_endpoints_take_calls_only_while_none_is_ready() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    let answer = world.watch(query("a.shop", "e1/east-a"));
    world.local("a.shop", &[("e1", &["10.0.0.1:80~", "10.0.0.2:80!"])]);
    assert_eq!(shown(&answer.borrow()), ["0 e1/east-a 100% 10.0.0.1:80 10.0.0.2:80!"]);
    let key = crate::catalog::PlanKey {
        service: service("a.shop"),
        port: 80,
        scope: NameScope::Federation,
        client: place("e1/east-a"),
    };
    assert!(world.core.basis(&key, world.now).terminating);
    world.remote("west-a", "a.shop", WEST);
    assert!(!world.core.basis(&key, world.now).terminating);
    assert_eq!(shown(&answer.borrow()), ["0 w1/west-a 100% 10.2.0.1:80", "1 e1/east-a 0% 10.0.0.1:80! 10.0.0.2:80!"]);
    let local = Query { scope: NameScope::Cluster, ..query("a.shop", "e1/east-a") };
    assert_eq!(world.shown(local), ["0 e1/east-a 100% 10.0.0.1:80 10.0.0.2:80!"]);
    world.update_remote("west-a", |west| west.liveness = Liveness::Failed);
    assert_eq!(shown(&answer.borrow())[0], "0 e1/east-a 100% 10.0.0.1:80 10.0.0.2:80!");
}

#[test]
fn terminating_endpoints_of_other_clusters_and_networks_take_calls() {
    for (cluster, zone, served) in
        [("west-a", "w1", "0 w1/west-a 100% 10.2.0.1:80"), ("far-a", "f1", "0 far/far-a 100% 203.0.113.1:15443")]
    {
        let mut world = World::new();
        world.remote(cluster, "a.shop", &[(zone, &["10.2.0.1:80~"])]);
        assert_eq!(world.shown(query("a.shop", "e1/east-a")), [served]);
    }
}

#[test]
fn removed_endpoints_keep_their_port_only_if_they_get_calls() {
    for (endpoint, expected) in [("10.2.0.1:80!", "-"), ("10.2.0.1:80~", "0 w1/west-a 100% 10.2.0.1:80")] {
        let mut world = World::new();
        let mut removed = list(zones(&[("w1", &[endpoint])]));
        removed.last_resort.insert((place("w1/west-a").zone, "10.2.0.1:80".parse().unwrap()));
        world.list("west-a", "a.shop", removed);
        assert_eq!(world.shown(query("a.shop", "e1/east-a")), [expected]);
    }
}
