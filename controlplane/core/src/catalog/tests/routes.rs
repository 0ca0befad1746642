//! The plans of route backends.

use portolan_topology::feedback::{Feedback, Limit};
use portolan_topology::names::ServicePort;
use portolan_topology::plan::Solution;
use portolan_topology::service::EndpointCounts;
use portolan_topology::view::{LocalityFacts, ServiceView};

use super::world::{START, World, cluster, place, present, query, service, shown};
use super::{drain, seconds};
use crate::catalog::call::{BackendRef, Call, Via, follow, resolve};
use crate::catalog::core::Key;
use crate::catalog::findings::{Findings, PortFindings};
use crate::catalog::served::NameScope;

type Zones<'a> = &'a [(&'a str, &'a [&'a str])];

/// `cart.shop` selects the pods of `main.shop`, which also runs in the west.
fn world(main: Zones<'_>, next: Zones<'_>) -> World {
    let mut world = World::new();
    for name in ["cart.shop", "main.shop"] {
        world.local(name, main);
        world.remote("west-a", name, &[("w1", &["10.2.0.1:80"])]);
    }
    world.local("next.shop", next);
    world
}

/// What is served for `next.shop` in a split with `main.shop`.
fn canary(world: &mut World) -> Vec<String> {
    canary_named(world, "next.shop")
}

fn canary_named(world: &mut World, canary: &str) -> Vec<String> {
    let backends = [("main.shop", 9), (canary, 1)].map(|(name, weight)| BackendRef {
        backend: Some((ServicePort { service: service(name), port: 80 }, NameScope::Cluster)),
        weight,
    });
    let dialed = query("cart.shop", "e1/east-a");
    let answer = present(&world.watch(dialed.clone()).borrow());
    let parts =
        resolve(&dialed, &answer, &backends, &mut |call| world.core.watch(call.clone(), world.now).borrow().clone());
    shown(&parts[1].served)
}

#[test]
fn a_canary_stays_with_a_healthy_stable_backend_and_has_no_remote_standby() {
    let mut world = world(&[("e1", &["10.0.0.1:80"])], &[("e2", &["10.0.1.1:80"])]);
    world.remote("west-a", "next.shop", &[("w1", &["10.2.1.1:80"])]);
    assert_eq!(canary(&mut world), ["0 e2/east-a 100% 10.0.1.1:80"]);
}

#[test]
fn a_canary_leaves_in_the_proportion_of_the_stable_backend() {
    let mut world = world(&[("e1", &["10.0.0.1:80", "10.0.0.2:80!"])], &[("e1", &["10.0.1.1:80"])]);
    assert_eq!(canary(&mut world), ["0 e1/east-a 70% 10.0.1.1:80", "0 w1/west-a 30% 10.2.0.1:80"]);
    world.remote("west-a", "next.shop", &[("w1", &["10.2.1.1:80"])]);
    assert_eq!(canary(&mut world), ["0 e1/east-a 70% 10.0.1.1:80", "0 w1/west-a 30% 10.2.1.1:80"]);
}

#[test]
fn a_canary_borrows_no_endpoints_beyond_its_own_restriction() {
    let mut world = World::new();
    world.local("cart.shop", &[]);
    world.local("main.shop", &[("e1", &["10.0.0.1:80", "10.0.0.2:80!"])]);
    world.remote("west-a", "main.shop", &[("w1", &["10.2.0.1:80"])]);
    world.local("a.shop", &[("e1", &["10.0.1.1:80"])]);
    world.policy("stayWithin: Boundary");
    assert_eq!(canary_named(&mut world, "a.shop"), ["0 e1/east-a 100% 10.0.1.1:80"]);
    let both = ["east", "west"].map(|region| (region.parse().unwrap(), "us".to_owned()));
    std::sync::Arc::make_mut(&mut world.inputs.topology).boundaries = both.into();
    world.apply();
    assert_eq!(canary_named(&mut world, "a.shop"), ["0 e1/east-a 70% 10.0.1.1:80", "0 w1/west-a 30% 10.2.0.1:80"]);
}

#[test]
fn a_canary_in_a_lost_zone_is_not_broken_alone() {
    let main: Zones<'_> = &[("e1", &["10.0.0.1:80"]), ("e2", &["10.0.0.2:80!"])];
    assert_eq!(canary(&mut world(main, &[("e2", &["10.0.1.1:80!"])])), ["0 e1/east-a 100% 10.0.0.1:80"]);
    assert_eq!(canary(&mut world(main, &[("e1", &["10.0.1.1:80!"])])), ["0 e1/east-a 0% 10.0.1.1:80!"]);
}

#[test]
fn a_crashed_canary_with_more_pods_than_stable_keeps_failing() {
    let mut world = world(&[("e1", &["10.0.0.1:80"])], &[]);
    world.local("cart.shop", &[("e1", &["10.0.0.1:80", "10.0.1.1:80!", "10.0.1.2:80!"])]);
    world.local("cart-canary.shop", &[("e1", &["10.0.1.1:80!", "10.0.1.2:80!"])]);
    world.remote("west-a", "cart-canary.shop", &[("w1", &["10.2.1.1:80"])]);
    assert_eq!(canary_named(&mut world, "cart-canary.shop"), ["0 e1/east-a 0% 10.0.1.1:80! 10.0.1.2:80!"]);
}

#[test]
fn a_canary_leaves_the_zone_that_the_stable_backend_avoids() {
    let main: Zones<'_> = &[("e1", &["10.0.0.1:80"]), ("e2", &["10.0.0.2:80"])];
    let both: Zones<'_> = &[("e1", &["10.0.1.1:80"]), ("e2", &["10.0.1.2:80"])];
    for limit in [Limit::Unreachable, Limit::Degraded { share: 0.005 }] {
        for (next, expected) in [(both, "10.0.1.2:80"), (&both[..1], "10.0.0.2:80")] {
            let mut world = world(main, next);
            let [stable, own] = ["main.shop", "next.shop"].map(|it| {
                let answer = world.watch(query(it, "e1/east-a")).borrow().clone();
                present(&answer)
            });
            let (mut feedback, client) = (Feedback::default(), stable.plan.client.clone());
            feedback.limits.insert(client.clone(), [(client.clone(), limit)].into());
            let counts = |endpoints: &[_]| LocalityFacts { endpoints: EndpointCounts::of(endpoints), ..<_>::default() };
            let localities = stable.endpoints.iter().map(|(at, endpoints)| (at.clone(), counts(endpoints))).collect();
            let service = service("main.shop");
            let view = ServiceView { service, localities, demand: <_>::default(), liveness: <_>::default() };
            let plan = Solution::new(&view, &world.inputs.topology, &stable.policy, &feedback).plan(&client);
            let (plan, borrowed) = follow(&plan, &[client].into(), &own.plan.to_plan(), &own.policy);
            let largest = plan.priorities[0].iter().find(|it| it.share > 0.99).expect("one zone takes the calls");
            let owner = if borrowed.contains(&largest.locality) { &stable } else { &own };
            assert_eq!(owner.endpoints[&largest.locality][0].address.to_string(), expected, "{limit:?}");
        }
    }
}

/// Path health limits the path of the clients to their own zone, for the service `name`.
fn limit_home(world: &mut World, name: &str, limit: Limit) {
    let limits = vec![(place("e1/east-a"), vec![(place("e1/east-a"), limit)])];
    let port =
        PortFindings { port: 80, scope: NameScope::Federation, follows_estimates: true, limits, estimates: vec![] };
    let findings = Findings { ports: vec![port], ..Findings::default() };
    world.core.set_findings(vec![(cluster("east-a"), service(name), findings)], world.now);
}

#[test]
fn a_canary_keeps_its_share_of_a_drained_zone_unless_the_stable_backend_avoids_that() {
    let zones = |pods: [&'static [&'static str]; 2]| [("e1", pods[0]), ("e2", pods[1])];
    let drained = |percent| {
        let mut world =
            world(&zones([&["10.0.0.1:80"], &["10.0.0.2:80"]]), &zones([&["10.0.1.1:80"], &["10.0.1.2:80"]]));
        drain(&mut world, "zone=e1".parse().unwrap(), percent, START);
        world
    };
    for share in [0.0, 0.05, 0.25] {
        let mut world = drained(50);
        limit_home(&mut world, "main.shop", Limit::Degraded { share });
        assert_eq!(canary(&mut world)[0], "0 e2/east-a 100% 10.0.1.2:80", "{share}");
    }
    for percent in [50, 97] {
        let mut world = drained(percent);
        let stable = world.shown(query("main.shop", "e1/east-a"));
        let expected = stable.iter().filter(|it| it.starts_with("0 ")).map(|it| it.replace("10.0.0.", "10.0.1."));
        assert_eq!(canary(&mut world), Vec::from_iter(expected), "{percent}");
    }
}

#[test]
fn a_canary_ignores_the_limits_of_its_own_name() {
    let zones = |pods: [&'static [&'static str]; 2]| [("e1", pods[0]), ("e2", pods[1])];
    for limit in [Limit::Unreachable, Limit::Degraded { share: 0.75 }] {
        let mut world =
            world(&zones([&["10.0.0.1:80"], &["10.0.0.2:80"]]), &zones([&["10.0.1.1:80"], &["10.0.1.2:80"]]));
        limit_home(&mut world, "next.shop", limit);
        let home = "0 e1/east-a 100% 10.0.1.1:80";
        assert_eq!(canary(&mut world)[0], home, "{limit:?}");
        assert_ne!(world.shown(query("next.shop", "e1/east-a"))[0], home, "{limit:?}");
    }
}

#[test]
fn a_canary_waits_for_the_stable_backend_to_return_unless_it_has_no_other_zone() {
    let main = |first: &'static [&'static str]| [("e1", first), ("e2", &["10.0.0.2:80"][..])];
    let both: Zones<'_> = &[("e1", &["10.0.1.1:80"]), ("e2", &["10.0.1.2:80"])];
    let [home, away] = ["0 e1/east-a 100% 10.0.1.1:80", "0 e2/east-a 100% 10.0.1.2:80"];
    for (next, meanwhile) in [(both, away), (&both[..1], home)] {
        let mut world = world(&main(&["10.0.0.1:80"]), next);
        let via = Some(Via { dialed: ServicePort { service: service("cart.shop"), port: 80 }, served: false });
        let _stable = world.core.watch(Call { via, ..query("main.shop", "e1/east-a").into() }, world.now);
        world.local("main.shop", &main(&["10.0.0.1:80!"]));
        assert_eq!(canary(&mut world)[0], home);
        world.local("main.shop", &main(&["10.0.0.1:80"]));
        for (wait, expected) in [(0, meanwhile), (55, meanwhile), (10, home)] {
            world.wait(seconds(wait));
            assert_eq!(canary(&mut world)[0], expected, "{wait} s later");
        }
    }
}

#[test]
fn a_canary_keeps_a_healthy_zone_while_its_region_is_short_of_pods() {
    let main: Zones<'_> = &[("e1", &["10.0.0.1:80", "10.0.0.2:80!"]), ("e2", &["10.0.0.3:80"])];
    let mut world = world(main, &[("e2", &["10.0.1.1:80"])]);
    world.remote("east-b", "main.shop", &[("e2", &["10.1.0.1:80", "10.1.0.2:80!", "10.1.0.3:80!"])]);
    assert_eq!(canary(&mut world)[0], "0 e2/east-a 81% 10.0.1.1:80");
}

#[test]
fn a_canary_keeps_a_healthy_zone_while_most_of_its_region_is_drained() {
    let main: Zones<'_> = &[("e1", &["10.0.0.1:80", "10.0.0.2:80!"]), ("e2", &["10.0.0.3:80"])];
    let mut world = world(main, &[("e2", &["10.0.1.1:80"])]);
    world.remote("east-b", "main.shop", &[("e2", &["10.1.0.1:80", "10.1.0.2:80", "10.1.0.3:80"])]);
    drain(&mut world, "cluster=east-b".parse().unwrap(), 100, START);
    assert_eq!(canary(&mut world)[0], "0 e2/east-a 81% 10.0.1.1:80");
}

#[test]
fn a_canary_fails_back_on_the_ramp_although_only_one_backend_runs_in_the_next_cluster() {
    for wider in ["main.shop", "next.shop"] {
        let set = |world: &mut World, [main, next]: [&str; 2]| {
            world.local("main.shop", &[("e1", &[main]), ("e2", &["10.0.0.2:80"])]);
            world.local("next.shop", &[("e1", &[next]), ("e2", &["10.0.1.2:80"])]);
        };
        let (mut world, ready) = (World::new(), ["10.0.0.1:80", "10.0.1.1:80"]);
        set(&mut world, ready);
        world.remote("east-b", wider, &[("e2", &["10.1.0.1:80", "10.1.0.2:80", "10.1.0.3:80"])]);
        let answers = ["main.shop", "next.shop"].map(|it| world.watch(query(it, "e1/east-a")));
        set(&mut world, ["10.0.0.1:80!", "10.0.1.1:80!"]);
        world.wait(seconds(10));
        set(&mut world, ready);
        let mut ramping = 0;
        for _ in 0..120 {
            world.wait(seconds(1));
            let [stable, own] = answers.each_ref().map(|it| present(&it.borrow()));
            let plans =
                [stable.plan.to_plan(), follow(&stable.plan, &stable.limited, &own.plan.to_plan(), &own.policy).0];
            let [theirs, ours] = plans
                .map(|plan| plan.priorities[0].iter().find(|it| it.locality == plan.client).map_or(0.0, |it| it.share));
            assert!((ours - theirs).abs() < 0.01, "{ours} instead of {theirs}, with {wider} in two clusters");
            ramping += u32::from(ours > 0.0 && ours < 1.0);
        }
        assert!(ramping > 10);
    }
}

#[test]
fn a_backend_follows_changes_of_the_dialed_policy_and_keeps_its_own_saved_plan() {
    let mut world = World::new();
    world.local("a.shop", &[]);
    world.remote("west-a", "b.other", &[("w1", &["10.2.0.1:80"])]);
    let via = Some(Via { dialed: ServicePort { service: service("a.shop"), port: 80 }, served: true });
    let routed = world.core.watch(Call { via, ..query("b.other", "e1/east-a").into() }, world.now);
    let direct = world.watch(query("b.other", "e1/east-a"));
    assert_eq!(shown(&routed.borrow()), shown(&direct.borrow()));
    world.policy("locality: {allowedRegions: [east]}");
    assert_eq!((shown(&routed.borrow()).len(), shown(&direct.borrow()).len()), (0, 1));

    let keys = Vec::from_iter(std::collections::BTreeMap::from_iter(world.core.to_remember(world.now)).into_keys());
    assert_eq!(serde_json::from_str::<Vec<Key>>(&serde_json::to_string(&keys).unwrap()).unwrap(), keys);
    assert_eq!(serde_json::to_string(&keys[0]).unwrap(), serde_json::to_string(&keys[0].plan).unwrap());
    assert_eq!(keys.len(), 2);
}
