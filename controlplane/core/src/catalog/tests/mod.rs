mod last_resort;
mod live;
mod ports;
mod properties;
mod routes;
mod scale;
mod stay_within;
mod warmup;
pub(super) mod world;

use std::time::Duration;

use portolan_topology::names::Locality;
use portolan_topology::policy::model::parse;
use portolan_topology::policy::model::{PolicyObject, PolicySet, StoredPolicy};
use portolan_topology::policy::{Drain, DrainSpec, Scope};
use portolan_topology::view::Liveness;
use world::{START, World, endpoint, list, place, port, query, service, shown, zones};

use super::resolve::SETTLE;
use super::served::{NameScope, PortRef, Query};

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn the_local_zone_serves_and_the_rest_are_standbys() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"]), ("e2", &["10.0.0.2:80"])]);
    world.remote("east-b", "a.shop", &[("e1", &["10.1.0.1:80"])]);
    world.remote("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    assert_eq!(
        world.shown(query("a.shop", "e1/east-a")),
        [
            "0 e1/east-a 100% 10.0.0.1:80",
            "1 e1/east-b 0% 10.1.0.1:80",
            "2 e2/east-a 0% 10.0.0.2:80",
            "3 w1/west-a 0% 10.2.0.1:80",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_recovery_has_the_same_age_for_a_late_client() {
    let mut world = World::new();
    world.remote("east-b", "a.shop", &[("e1", &["10.1.0.1:80"])]);
    world.remote("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    let back = tokio::time::Instant::now();
    world.update_remote("east-b", |remote| {
        let states =
            remote.services.values_mut().flat_map(|service| std::sync::Arc::make_mut(service).zones.values_mut());
        states.for_each(|state| state.recovering = Some(back));
    });
    // The hold-down and half of the ramp have passed.
    tokio::time::advance(seconds(61)).await;
    assert_eq!(
        world.shown(query("a.shop", "e1/east-a")),
        ["0 e1/east-b 50% 10.1.0.1:80", "0 w1/west-a 50% 10.2.0.1:80"]
    );
}

#[test]
fn a_port_is_named_by_number_name_or_not_at_all() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    let ask = |port| Query { port, ..query("a.shop", "e1/east-a") };
    let served = ["0 e1/east-a 100% 10.0.0.1:80"];
    for port in [PortRef::First, PortRef::Number(80), PortRef::Name("grpc".into())] {
        assert_eq!(world.shown(ask(port)), served);
    }
    for port in [PortRef::Number(81), PortRef::Name("http".into())] {
        assert_eq!(world.shown(ask(port)), ["-"]);
    }
}

#[test]
fn absence_is_reported_only_when_it_is_known() {
    let mut world = World::new();
    world.update_remote("west-a", |remote| remote.complete = false);
    world.restart();
    let answer = world.watch(query("b.shop", "e1/east-a"));
    assert_eq!(shown(&answer.borrow()), ["?"]);
    world.wait(SETTLE - seconds(1));
    assert_eq!(shown(&answer.borrow()), ["?"]);
    world.update_remote("west-a", |remote| remote.complete = true);
    assert_eq!(shown(&answer.borrow()), ["-"]);

    world.update_remote("west-a", |remote| remote.complete = false);
    world.restart();
    let answer = world.watch(query("b.shop", "e1/east-a"));
    world.update_remote("west-a", |remote| remote.liveness = Liveness::Failed);
    assert_eq!(shown(&answer.borrow()), ["-"], "a dead cluster is not waited for");
}

#[test]
fn after_settle_what_is_not_known_is_absent_unless_our_own_source_is_not_synced() {
    let mut world = World::new();
    world.update_remote("west-a", |remote| remote.complete = false);
    world.own_synced(false);
    world.restart();
    let answer = world.watch(query("b.shop", "e1/east-a"));
    world.wait(SETTLE);
    assert_eq!(shown(&answer.borrow()), ["?"]);
    world.own_synced(true);
    assert_eq!(shown(&answer.borrow()), ["-"]);
}

#[test]
fn before_anything_is_known_of_our_own_cluster_others_do_not_answer_for_it() {
    let mut world = World::new();
    world.remote("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    world.own_synced(false);
    world.restart();
    let answer = world.watch(query("a.shop", "e1/east-a"));
    assert_eq!(shown(&answer.borrow()), ["?"]);
    world.wait(SETTLE - seconds(1));
    assert_eq!(shown(&answer.borrow()), ["?"]);
    world.wait(seconds(1));
    assert_eq!(shown(&answer.borrow()), ["0 w1/west-a 100% 10.2.0.1:80"], "somebody must serve in the end");
    world.restart();
    let answer = world.watch(query("a.shop", "e1/east-a"));
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    world.own_synced(true);
    assert_eq!(shown(&answer.borrow())[0], "0 e1/east-a 100% 10.0.0.1:80");
}

#[test]
fn without_policy_nothing_is_called_absent_before_settle() {
    let mut world = World::new();
    world.inputs.policy = None;
    world.restart();
    let answer = world.watch(query("b.shop", "e1/east-a"));
    assert_eq!(shown(&answer.borrow()), ["?"]);
    world.inputs.policy = Some(Default::default());
    world.apply();
    assert_eq!(shown(&answer.borrow()), ["-"]);
}

#[test]
fn a_remote_locality_is_served_once_its_list_is_here() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    world.gossip("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    let answer = world.watch(query("a.shop", "e1/east-a"));
    assert_eq!(shown(&answer.borrow()), ["0 e1/east-a 100% 10.0.0.1:80"]);
    assert_eq!(world.wanted(), [port("a.shop")].into());
    let explained = world.core.explain(&query("a.shop", "e1/east-a").into(), world.now).unwrap();
    assert_eq!(explained.waiting, [place("w1/west-a")].into());
    world.list("west-a", "a.shop", list(zones(&[("w1", &["10.2.0.1:80"])])));
    assert_eq!(shown(&answer.borrow()), ["0 e1/east-a 100% 10.0.0.1:80", "1 w1/west-a 0% 10.2.0.1:80"]);
}

#[test]
fn a_service_that_is_only_elsewhere_is_waited_for() {
    let mut world = World::new();
    world.gossip("west-a", "b.shop", &[("w1", &["10.2.0.1:80"])]);
    let answer = world.watch(query("b.shop", "e1/east-a"));
    assert_eq!(shown(&answer.borrow()), ["?"]);
    assert_eq!(world.wanted(), [port("b.shop")].into());
    world.list("west-a", "b.shop", list(zones(&[("w1", &["10.2.0.1:80"])])));
    assert_eq!(shown(&answer.borrow()), ["0 w1/west-a 100% 10.2.0.1:80"]);

    let mut world = World::new();
    world.gossip("west-a", "b.shop", &[("w1", &["10.2.0.1:80"])]);
    let answer = world.watch(query("b.shop", "e1/east-a"));
    world.wait(SETTLE);
    assert_eq!(shown(&answer.borrow()), Vec::<String>::new(), "it exists, and nothing of it can be reached");
}

#[test]
fn a_later_query_for_a_missing_list_waits_no_longer_than_the_first() {
    let mut world = World::new();
    world.wait(SETTLE * 2);
    world.gossip("west-a", "b.shop", &[("w1", &["10.2.0.1:80"])]);
    let by_number = |client| Query { port: PortRef::Number(80), ..query("b.shop", client) };
    let mut answers = vec![world.watch(query("b.shop", "e1/east-a"))];
    world.wait(SETTLE - seconds(1));
    // A client that was sent the service subscribes to its xDS cluster, and so does a client in another zone.
    answers.extend([by_number("e1/east-a"), by_number("e2/east-a")].map(|query| world.watch(query)));
    assert!(answers.iter().all(|answer| shown(&answer.borrow()) == ["?"]));
    assert_eq!(world.core.next_tick(), world.now + seconds(1));
    // A query that arrives before the due timer fires also triggers the answers to the earlier queries.
    world.now += seconds(1);
    answers.push(world.watch(by_number("e1/east-b")));
    assert!(answers.iter().all(|answer| shown(&answer.borrow()).is_empty()), "nothing of it can be reached");

    drop(answers);
    world.wait(seconds(10));
    assert_eq!(world.shown(query("b.shop", "e1/east-a")), ["?"], "its lists are fetched anew");
}

#[test]
fn lists_outlive_a_restart_during_a_partition() {
    let mut world = World::new();
    world.list("west-a", "b.shop", list(zones(&[("w1", &["10.2.0.1:80"])])));
    world.update_remote("west-a", |remote| {
        remote.complete = false;
        remote.liveness = Liveness::Suspect;
    });
    world.restart();
    let answer = world.watch(query("b.shop", "e1/east-a"));
    assert_eq!(shown(&answer.borrow()), ["0 w1/west-a 100% 10.2.0.1:80"]);
    world.wait(SETTLE * 10);
    assert_eq!(shown(&answer.borrow()), ["0 w1/west-a 100% 10.2.0.1:80"]);
    // The catalog serves a list until the federation empties it, even if gossip omits the service.
    world.update_remote("west-a", |remote| remote.complete = true);
    assert_eq!(shown(&answer.borrow()), ["0 w1/west-a 100% 10.2.0.1:80"]);
    world.list("west-a", "b.shop", list(zones(&[])));
    assert_eq!(shown(&answer.borrow()), ["-"]);
}

#[test]
fn a_last_resort_is_served_last_and_weighs_on_nothing() {
    let mut world = World::new();
    world.gossip("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    world.list("west-a", "a.shop", list(zones(&[("w1", &["10.2.0.1:80", "10.2.0.2:80!", "10.2.0.3:80!"])])));
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    let served = world::present(&world.watch(query("a.shop", "w1/west-a")).borrow());
    let planned = &served.plan.priorities[0][0];
    assert_eq!((&planned.locality, planned.ready, planned.total, planned.share), (&place("w1/west-a"), 1, 1, 1.0));
    // A locality with only last-resort endpoints has the lowest priority and gets no calls.
    world.update_remote("west-a", |remote| remote.services.clear());
    world.list("west-a", "a.shop", list(zones(&[("w1", &["10.2.0.2:80!", "10.2.0.3:80!"])])));
    let answer = world.watch(query("a.shop", "w1/west-a"));
    assert_eq!(shown(&answer.borrow()), ["0 e1/east-a 100% 10.0.0.1:80", "1 w1/west-a 0% 10.2.0.2:80! 10.2.0.3:80!"]);
    assert!(world::present(&answer.borrow()).plan.priorities[1][0].unhealthy);
}

#[test]
fn a_growing_locality_does_not_look_unhealthy_before_its_list_arrives() {
    let mut world = World::new();
    world.remote("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    let answer = world.watch(query("a.shop", "w1/west-a"));
    world.gossip("west-a", "a.shop", &[("w1", &["10.2.0.1:80", "10.2.0.2:80", "10.2.0.3:80", "10.2.0.4:80"])]);
    assert_eq!(shown(&answer.borrow())[0], "0 w1/west-a 100% 10.2.0.1:80");
}

#[test]
fn an_address_in_two_clusters_stays_with_the_nearer() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"]), ("e2", &["10.0.0.2:80"])]);
    world.remote("west-a", "a.shop", &[("w1", &["10.0.0.1:80", "10.2.0.1:80"])]);
    world.remote("east-b", "a.shop", &[("e1", &["10.0.0.1:80"])]);
    assert_eq!(
        world.shown(query("a.shop", "e1/east-a")),
        ["0 e1/east-a 100% 10.0.0.1:80", "1 e2/east-a 0% 10.0.0.2:80", "2 w1/west-a 0% 10.2.0.1:80"]
    );
    let duplicates = &world.core.duplicates()[&service("a.shop")];
    let duplicates: Vec<_> = duplicates.iter().map(|it| format!("{} {} {}", it.address, it.kept, it.dropped)).collect();
    assert_eq!(duplicates, ["10.0.0.1:80 e1/east-a e1/east-b", "10.0.0.1:80 e1/east-a w1/west-a"]);
}

#[test]
fn a_cluster_local_name_stays_in_the_clients_cluster() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    world.remote("east-b", "a.shop", &[("e1", &["10.1.0.1:80"])]);
    let ask = |client| Query { scope: NameScope::Cluster, ..query("a.shop", client) };
    assert_eq!(world.shown(ask("e1/east-a")), ["0 e1/east-a 100% 10.0.0.1:80"]);
    assert_eq!(world.wanted(), [].into(), "our own cluster's endpoints need no list");
    assert_eq!(world.shown(ask("e1/east-b")), ["0 e1/east-b 100% 10.1.0.1:80"]);
    assert_eq!(world.wanted(), [port("a.shop")].into());
    assert_eq!(world.shown(ask("w1/west-a")), ["-"]);
}

#[test]
fn another_network_is_reached_through_its_gateways() {
    let mut world = World::new();
    world.gossip("far-a", "a.shop", &[("f1", &["192.168.0.1:80", "192.168.0.2:80!"])]);
    assert_eq!(world.shown(query("a.shop", "e1/east-a")), ["0 far/far-a 100% 203.0.113.1:15443"]);
    // Clients in far-a get its pods directly. east-a has no gateway, so they have no route to it.
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    world.list("far-a", "a.shop", list(zones(&[("f1", &["192.168.0.1:80", "192.168.0.2:80!"])])));
    assert_eq!(world.shown(query("a.shop", "f1/far-a")), ["0 f1/far-a 100% 192.168.0.1:80 192.168.0.2:80!"]);
}

#[test]
fn a_gateway_that_does_not_resolve_is_waited_for() {
    let mut world = World::new();
    let resolved = std::mem::take(&mut world.inputs.gateways);
    world.gossip("far-a", "a.shop", &[("f1", &["192.168.0.1:80"])]);
    let answer = world.watch(query("a.shop", "e1/east-a"));
    assert_eq!(shown(&answer.borrow()), ["?"]);
    world.inputs.gateways = resolved;
    world.apply();
    assert_eq!(shown(&answer.borrow()), ["0 far/far-a 100% 203.0.113.1:15443"]);
}

#[test]
fn gossip_reports_a_failure_before_the_list_does() {
    let mut world = World::new();
    world.remote("east-b", "a.shop", &[("e1", &["10.1.0.1:80"])]);
    world.remote("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    let answer = world.watch(query("a.shop", "e1/east-a"));
    assert_eq!(shown(&answer.borrow())[0], "0 e1/east-b 100% 10.1.0.1:80");
    world.gossip("east-b", "a.shop", &[("e1", &["10.1.0.1:80!"])]);
    assert_eq!(shown(&answer.borrow())[0], "0 w1/west-a 100% 10.2.0.1:80");
}

#[test]
fn what_does_not_concern_a_service_is_not_answered_again() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    let mut answer = world.watch(query("a.shop", "e1/east-a"));
    answer.latest();
    world.local("b.shop", &[("e1", &["10.0.0.9:80"])]);
    world.remote("west-a", "b.shop", &[("w1", &["10.2.0.9:80"])]);
    assert!(!answer.has_changed());
    world.local("a.shop", &[("e1", &["10.0.0.1:80", "10.0.0.3:80"])]);
    assert!(answer.has_changed());
}

#[test]
fn unwatched_queries_are_released() {
    let mut world = World::new();
    world.gossip("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    let answer = world.watch(query("a.shop", "e1/east-a"));
    world.wait(seconds(60));
    assert_eq!(world.wanted(), [port("a.shop")].into());
    drop(answer);
    world.wait(seconds(10));
    assert_eq!(world.wanted(), [].into());
    assert_eq!(world.core.watched(), [].into());
    // The plan's ramp state is kept for a while.
    assert_eq!(world.core.to_remember(world.now).count(), 1);
    world.wait(seconds(2 * 3600));
    assert_eq!(world.core.to_remember(world.now).count(), 0);
}

/// `a.shop` runs in `east-a` and `west-a`. A Drain of `east-a` starts at the wall time `begins`.
fn drained_from(begins: Duration) -> World {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    world.remote("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    drain(&mut world, Scope::Cluster("east-a".parse().unwrap()), 100, begins);
    world
}

/// Makes a Drain without ramps the only policy.
fn drain(world: &mut World, scope: Scope, percent: u32, begins: Duration) {
    let spec = DrainSpec {
        scope,
        services: None,
        percent,
        over: Duration::ZERO,
        restore_over: Duration::ZERO,
        start_time: Some(super::core::timestamp(begins)),
        end_time: None,
        force: false,
        reason: "test".into(),
    };
    let object = PolicyObject::Drain(Drain { name: "d".into(), spec });
    let stored = StoredPolicy {
        object,
        owner: Default::default(),
        created: 1,
        revision: 1,
        by: "me".into(),
        at: super::core::timestamp(world.now),
    };
    world.inputs.policy = Some(PolicySet::new(1, [("Drain/d".to_owned(), stored.into())].into()).into());
    world.apply();
}

/// Advances one minute and runs every due tick, because a drain or restore may take several.
fn a_minute_passes(world: &mut World) {
    let end = world.now + seconds(60);
    while world.now < end {
        let next = world.core.next_tick();
        world.wait(next.saturating_sub(world.now).max(Duration::from_millis(1)));
    }
}

#[test]
fn a_drain_with_a_time_begins_by_itself() {
    let begins = START + seconds(100);
    let mut world = drained_from(begins);
    let answer = world.watch(query("a.shop", "e1/east-a"));
    assert_eq!(shown(&answer.borrow())[0], "0 e1/east-a 100% 10.0.0.1:80");
    world.wait(seconds(95));
    assert_eq!(shown(&answer.borrow())[0], "0 e1/east-a 100% 10.0.0.1:80");
    assert_eq!(world.core.next_tick(), begins);
    world.wait(seconds(5));
    a_minute_passes(&mut world);
    assert_eq!(shown(&answer.borrow())[0], "0 w1/west-a 100% 10.2.0.1:80");
}

#[test]
fn a_drain_with_a_time_goes_by_the_wall_clock_as_it_is_set() {
    let begins = START + seconds(24 * 3600);
    let mut world = drained_from(begins);
    let answer = world.watch(query("a.shop", "e1/east-a"));
    for (wall, first) in [
        (START, "0 e1/east-a 100% 10.0.0.1:80"),
        (begins, "0 w1/west-a 100% 10.2.0.1:80"),
        (START, "0 e1/east-a 100% 10.0.0.1:80"),
        (begins - seconds(30), "0 w1/west-a 100% 10.2.0.1:80"),
    ] {
        world.core.read_wall(wall, world.now);
        a_minute_passes(&mut world);
        a_minute_passes(&mut world);
        assert_eq!(shown(&answer.borrow())[0], first, "{wall:?}");
    }
}

/// `a.shop` is drained from `east-a` until `ends`, and has a client.
fn drained_until(ends: Duration) -> (World, super::model::Subscriber) {
    let mut world = drained_from(START);
    let policy = std::sync::Arc::make_mut(world.inputs.policy.as_mut().unwrap());
    let stored = std::sync::Arc::make_mut(policy.objects.get_mut("Drain/d").unwrap());
    let PolicyObject::Drain(drain) = &mut stored.object else { unreachable!() };
    drain.spec.end_time = Some(super::core::timestamp(ends));
    world.apply();
    let answer = world.watch(query("a.shop", "e1/east-a"));
    a_minute_passes(&mut world);
    assert_eq!(shown(&answer.borrow())[0], "0 w1/west-a 100% 10.2.0.1:80");
    (world, answer)
}

#[test]
fn a_drain_ends_although_other_policy_is_written_at_its_end_time() {
    let ends = START + seconds(65);
    let (mut world, answer) = drained_until(ends);
    world.now = ends;
    std::sync::Arc::make_mut(world.inputs.policy.as_mut().unwrap()).revision += 1;
    world.apply();
    a_minute_passes(&mut world);
    assert_eq!(shown(&answer.borrow())[0], "0 e1/east-a 100% 10.0.0.1:80");
}

#[test]
fn a_drain_ends_although_the_clock_is_set_back_just_after_its_end_time() {
    let ends = START + seconds(65);
    let (mut world, answer) = drained_until(ends);
    world.wait(ends - world.now);
    world.core.read_wall(ends - seconds(1), world.now);
    world.local("a.shop", &[("e1", &["10.0.0.2:80"])]);
    a_minute_passes(&mut world);
    assert_eq!(shown(&answer.borrow())[0], "0 e1/east-a 100% 10.0.0.2:80");
}

#[test]
fn explain_shows_what_a_client_would_get_before_any_subscribes() {
    let mut world = World::new();
    world.gossip("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    let explained = world.core.explain(&query("a.shop", "e1/east-a").into(), world.now).unwrap();
    assert!(!explained.watched);
    assert_eq!(explained.plan.priorities[0][0].locality, place("w1/west-a"));
    assert_eq!(world.wanted(), [].into(), "asking does not subscribe");
    assert!(world.core.explain(&query("b.shop", "e1/east-a").into(), world.now).is_none());
}

#[test]
fn explain_shows_exactly_what_is_served() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80", "10.0.0.2:80!", "10.0.0.3:80!"]), ("e2", &["10.0.0.4:80"])]);
    let answer = world.watch(query("a.shop", "e1/east-a"));
    let explained = world.core.explain(&query("a.shop", "e1/east-a").into(), world.now).unwrap();
    assert!(explained.watched);
    assert_eq!(explained.plan, world::present(&answer.borrow()).plan.to_plan());
    assert_eq!(explained.plan.priorities[0].len(), 2, "a third of a zone cannot carry all of its load");
}

#[test]
fn endpoints_are_the_allocation_of_the_newest_source() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"]), ("e2", &["10.0.0.2:80"])]);
    let answer = world.watch(query("a.shop", "e1/east-a"));
    let before = world::present(&answer.borrow());
    world.local("a.shop", &[("e1", &["10.0.0.1:80"]), ("e2", &["10.0.0.2:80", "10.0.0.3:80"])]);
    let after = world::present(&answer.borrow());
    let source = world.inputs.local.services[&after.plan.service].of_first_port().unwrap();
    assert!(after.endpoints.iter().all(|(locality, served)| std::ptr::eq(&**served, &source[&locality.zone])));
    let same = |locality: &Locality| before.endpoints[locality] == after.endpoints[locality];
    assert!(same(&place("e1/east-a")));
    assert!(!same(&place("e2/east-a")));
    assert_eq!(after.endpoints[&place("e2/east-a")][1], endpoint("10.0.0.3:80"));
}

#[test]
fn a_policy_of_a_port_holds_for_that_port_wherever_it_is_known_from() {
    let text = "{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {name: p, namespace: shop}, \
                spec: {timeout: 2s, targetRefs: [{kind: Service, name: a, sectionName: grpc}, \
                {kind: Service, name: b, sectionName: grpc}, {kind: Service, name: c, sectionName: other}]}}";
    let object = parse("p", text, None).unwrap().remove(0);
    let (by, at) = ("test".to_owned(), jiff::Timestamp::UNIX_EPOCH);
    let stored = StoredPolicy { object, owner: Default::default(), created: 1, revision: 1, by, at };
    let mut world = World::new();
    world.inputs.policy = Some(PolicySet::new(1, [(stored.object.key(), stored.into())].into()).into());
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    world.remote("west-a", "b.shop", &[("w1", &["10.2.0.1:80"])]);
    world.local("c.shop", &[("e1", &["10.0.0.3:80"])]);
    for (name, timeout) in [("a.shop", Some(seconds(2))), ("b.shop", Some(seconds(2))), ("c.shop", None)] {
        let answer = world.watch(query(name, "e1/east-a"));
        assert_eq!(world::present(&answer.borrow()).policy.timeout, timeout, "{name}");
    }
}

#[test]
fn a_service_sets_its_warm_up_where_no_policy_does() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    let answer = world.watch(query("a.shop", "e1/east-a"));
    let window = || world::present(&answer.borrow()).policy.warmup.map(|warmup| warmup.window);
    assert_eq!(window(), None);
    let mut local = world.inputs.local.as_ref().clone();
    let mut annotated = local.services[&service("a.shop")].as_ref().clone();
    annotated.warmup = Some(seconds(30));
    local.services.insert(service("a.shop"), annotated.into());
    world.inputs.local = local.into();
    world.apply();
    assert_eq!(window(), Some(seconds(30)));
    let text = "apiVersion: portolan.dev/v1alpha1\nkind: TrafficPolicy\nmetadata: {name: p, namespace: shop}\n\
                spec: {targetRefs: [{kind: Service, name: a}], loadBalancer: {warmup: {window: 5s}}}\n";
    let object = parse("p.yaml", text, None).unwrap().remove(0);
    let at = super::core::timestamp(world.now);
    let stored = StoredPolicy { object, owner: Default::default(), created: 1, revision: 1, by: "me".into(), at };
    let key = "TrafficPolicy/shop/p".to_owned();
    world.inputs.policy = Some(PolicySet::new(1, [(key, stored.into())].into()).into());
    world.apply();
    assert_eq!(window(), Some(seconds(5)));
}
