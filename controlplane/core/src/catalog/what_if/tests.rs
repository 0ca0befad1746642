use std::num::NonZeroU32;

use portolan_topology::feedback::{CapacitySource, Estimate, Limit, Mode};
use portolan_topology::policy::model::parse;
use portolan_topology::service::Port;

use super::*;
use crate::catalog::call::BackendRef;
use crate::catalog::call::names::{CalledName, ZoneRates};
use crate::catalog::findings::{Findings, PortFindings};
use crate::catalog::served::NameScope;
use crate::catalog::tests::world::{TOPOLOGY, World, cluster, place, port, query, service};
use crate::overrides::tests::drain;
use crate::policy::preview::with_objects;

const SERVICE: &str = "cart.shop";

/// Two pods in each of `e1`, `e2` and `w1`, each of which serves `capacity` calls per second. The clients in each zone
/// make 100 calls per second. No client subscribes.
fn world(capacity: Option<u32>) -> World {
    let mut world = World::new();
    world.local(SERVICE, &[("e1", &["10.0.0.1:80", "10.0.0.2:80"]), ("e2", &["10.0.0.3:80", "10.0.0.4:80"])]);
    world.gossip("west-a", SERVICE, &[("w1", &["10.1.0.1:80", "10.1.0.2:80"])]);
    let demand = |zone: &str| ((service(SERVICE), Some(zone.parse().unwrap())), 100.0);
    world.update_remote("west-a", |west| {
        west.demand = [demand("w1")].into();
        let states = west.services.values_mut().flat_map(|service| Arc::make_mut(service).zones.values_mut());
        states.for_each(|state| state.capacity = capacity.map(|each| f64::from(2 * each)));
    });
    let mut local = world.inputs.local.as_ref().clone();
    local.services.values_mut().for_each(|it| Arc::make_mut(it).capacity = capacity.and_then(NonZeroU32::new));
    (world.inputs.local, world.inputs.demand) = (Arc::new(local), Arc::new([demand("e1"), demand("e2")].into()));
    world.apply();
    world
}

fn scopes(texts: &[&str]) -> Vec<Scopes> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn lose(texts: &[&str]) -> Question {
    Question { lose: scopes(texts), detail: true, ..Question::default() }
}

fn ask_in(world: &World, question: &Question, context: &Context) -> Result<Prediction, Error> {
    predict(world.core.planner.clone(), world.now, question, context, |_| false, || false)
}

fn ask(world: &World, question: &Question) -> Result<Prediction, Error> {
    ask_in(world, question, &Context { exported: world.inputs.local.clone(), ..Context::default() })
}

fn only(prediction: Result<Prediction, Error>) -> ServicePrediction {
    prediction.unwrap().cases.remove(0).services.remove(0)
}

/// The load on `e1`, `e2` and `w1` after the change.
fn loads(service: &ServicePrediction) -> Vec<f64> {
    service.localities.iter().map(|row| row.after.requests_per_second.round()).collect()
}

#[test]
fn a_lost_region_overloads_its_failover_target() {
    let world = world(Some(100));
    let prediction = ask(&world, &lose(&["region=east"])).unwrap();
    assert!(prediction.assumptions[0].contains("continues, and moves"));
    assert_eq!(Vec::from_iter(prediction.cases[0].localities.iter().map(|row| row.after.share.round())), [0., 0., 1.]);
    let cart = only(Ok(prediction));
    assert_eq!((cart.before.outcome, cart.before.utilization), (Outcome::Ok, Some(0.5)));
    assert_eq!((cart.after.outcome, loads(&cart)), (Outcome::OverCapacity, vec![0.0, 0.0, 300.0]));
    // 300 calls a second need 3.75 pods at 80%.
    assert_eq!((cart.pods_needed, cart.capacity_source), (Some(2), Some(CapacitySource::Configured)));

    let cart = only(ask(&world, &Question { lost_demand: LostDemand::Ends, ..lose(&["region=east"]) }));
    assert_eq!((cart.after.outcome, loads(&cart), cart.pods_needed), (Outcome::Ok, vec![0.0, 0.0, 100.0], Some(0)));
}

#[test]
fn the_prediction_equals_the_plan_that_is_served_after_the_loss() {
    let mut world = world(Some(100));
    let predicted = only(ask(&world, &lose(&["zone=e1"]))).flows;
    let mut local = world.inputs.local.as_ref().clone();
    let cart = Arc::make_mut(local.services.get_mut(&service(SERVICE)).unwrap());
    let zones = [("e1", &["10.0.0.1:80!", "10.0.0.2:80!"][..]), ("e2", &["10.0.0.3:80", "10.0.0.4:80"])];
    cart.endpoints = [(80, crate::catalog::tests::world::zones(&zones))].into();
    world.inputs.local = Arc::new(local);
    world.apply();
    let plan = world.core.explain(&query(SERVICE, "e1/east-a").into(), world.now).unwrap().plan;
    assert_eq!(plan.priorities[0].len(), 2, "the zone spills to both others");
    for planned in &plan.priorities[0] {
        let flow = predicted.iter().find(|it| (&it.source, &it.destination) == (&plan.client, &planned.locality));
        assert!((flow.unwrap().after / 100.0 - planned.share).abs() < 0.002, "{flow:?} {planned:?}");
    }
}

#[test]
fn changes_combine_and_each_scope_is_a_case() {
    let question = Question { drain: scopes(&["zone=e2"]), demand: Some(0.6), ..lose(&["each-zone"]) };
    let cases = ask(&world(Some(100)), &question).unwrap().cases;
    assert_eq!(cases[0].name, "lose zone=e1, drain zone=e2, demand 0.6x");
    let outcomes = Vec::from_iter(cases.iter().map(|case| case.services[0].after.outcome));
    assert_eq!(outcomes, [Outcome::AboveTarget, Outcome::Ok, Outcome::AboveTarget, Outcome::Ok]);
    assert_eq!(loads(&cases[0].services[0]), [0.0, 0.0, 180.0]);
}

#[test]
fn a_service_can_be_left_with_nothing_or_with_the_drained_scope() {
    let mut world = world(Some(100));
    world.gossip("west-a", "idle.shop", &[("w1", &["10.1.0.9:80"])]);
    let outcomes = |question: &Question| {
        let services = ask(&world, question).unwrap().cases.remove(0).services;
        Vec::from_iter(services.iter().map(|it| format!("{} {}", it.service, it.after.outcome)))
    };
    assert_eq!(outcomes(&lose(&["zone=w1"])), ["idle.shop no endpoints", "cart.shop ok"]);
    let drain = |texts| Question { drain: scopes(texts), ..Question::default() };
    assert_eq!(outcomes(&drain(&["region=west"])), ["idle.shop not drained", "cart.shop ok"]);
    assert_eq!(outcomes(&drain(&["region=west", "region=east"])), ["cart.shop not drained", "idle.shop not drained"]);
    let cart = only(ask(&world, &lose(&["region=east", "region=west"])));
    assert_eq!((cart.after.outcome, cart.after.unserved, cart.pods_needed), (Outcome::NoEndpoints, 300.0, Some(4)));
}

#[test]
fn a_service_whose_clients_drop_calls_is_over_capacity() {
    let mut world = world(None);
    let overloaded = serde_json::from_str(r#"{"state": "degraded", "share": 0.6, "overloaded": true}"#).unwrap();
    let limits = [("e1/east-a", Limit::Unreachable), ("e2/east-a", overloaded), ("w1/west-a", Limit::Unreachable)];
    let limits = vec![(place("e1/east-a"), Vec::from_iter(limits.map(|(to, limit)| (place(to), limit))))];
    let port =
        PortFindings { port: 80, scope: NameScope::Federation, follows_estimates: true, limits, estimates: vec![] };
    let findings = Findings { ports: vec![port], ..Findings::default() };
    world.core.set_findings(vec![(cluster("east-a"), service(SERVICE), findings)], world.now);
    assert!(world.core.explain(&query(SERVICE, "e1/east-a").into(), world.now).unwrap().plan.dropped() > 0.3);

    let outcomes = |question| {
        let cart = only(ask(&world, &question));
        [cart.before.outcome, cart.after.outcome]
    };
    let with_demand = |factor| Question { demand: Some(factor), ..Question::default() };
    assert_eq!(outcomes(with_demand(0.7)), [Outcome::OverCapacity; 2]);
    assert_eq!(outcomes(with_demand(0.5)), [Outcome::OverCapacity, Outcome::Ok]);
    let without_clients = Question { lost_demand: LostDemand::Ends, ..lose(&["zone=e1"]) };
    assert_eq!(outcomes(without_clients), [Outcome::OverCapacity, Outcome::Ok]);
}

#[test]
fn capacity_is_unknown_or_estimated_even_if_the_plan_ignores_the_estimate() {
    let mut world = world(None);
    let cart = only(ask(&world, &lose(&["region=east"])));
    assert_eq!((cart.capacity_source, cart.after.utilization, cart.pods_needed), (None, None, None));
    assert_eq!((cart.after.outcome, loads(&cart)), (Outcome::Ok, vec![0.0, 0.0, 300.0]));

    let estimates = vec![(place("e1/east-a"), Estimate::new(100.0, CapacitySource::Learned))];
    let scope = NameScope::Federation;
    let port = PortFindings { port: 80, scope, follows_estimates: true, limits: Vec::new(), estimates };
    let findings = Findings { ports: vec![port], ..Findings::default() };
    world.core.set_findings(vec![(cluster("east-a"), service(SERVICE), findings)], world.now);
    for mode in [Mode::Enforce, Mode::Observe] {
        let policy = Some(policy(&format!("capacityEstimate: {mode:?}")));
        let cart = only(ask(&world, &Question { policy, ..lose(&["region=east"]) }));
        assert_eq!((cart.after.outcome, cart.capacity_source), (Outcome::OverCapacity, Some(CapacitySource::Inferred)));
    }
}

fn policy(fields: &str) -> Arc<PolicySet> {
    let text = format!(
        "{{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {{name: p, namespace: shop}}, \
         spec: {{targetRefs: [{{group: '', kind: Service, name: cart}}], {fields}}}}}"
    );
    Arc::new(with_objects(&PolicySet::default(), &parse("p.yaml", &text, None).unwrap()))
}

#[test]
fn another_policy_or_topology_applies_only_after_the_change() {
    let world = world(None);
    let policy = Some(policy("locality: {allowedRegions: [west]}"));
    let cart = only(ask(&world, &Question { policy, ..lose(&[]) }));
    assert_eq!((cart.localities[0].before.requests_per_second, loads(&cart)), (100.0, vec![0.0, 0.0, 300.0]));

    let topology = |from, to| Some(Arc::new(FullTopology::parse("t", &TOPOLOGY.replace(from, to)).unwrap().0));
    let isolated = topology("{name: west-a,", "{name: west-a, network: other,");
    let cart = only(ask(&world, &Question { topology: isolated, ..lose(&["region=east"]) }));
    assert_eq!((cart.after.outcome, cart.after.unserved), (Outcome::NoEndpoints, 200.0));
    let refused = ask(&world, &Question { topology: topology("east-a", "east-c"), ..lose(&[]) }).unwrap_err();
    assert_eq!(refused.to_string(), "the topology has no cluster `east-a`; ask a cluster that it lists");
}

fn without_demand(mut world: World) -> World {
    world.update_remote("west-a", |west| west.demand.clear());
    world.inputs.demand = Arc::default();
    world.apply();
    world
}

#[test]
fn a_new_policy_or_topology_can_leave_a_service_without_demand_no_endpoints() {
    let world = without_demand(world(None));
    let text = TOPOLOGY.replace("{name: west-a,", "{name: west-a, network: other,");
    let isolated = Some(Arc::new(FullTopology::parse("t", &text).unwrap().0));
    let questions = [
        Question { policy: Some(policy("locality: {allowedRegions: [far]}")), ..lose(&[]) },
        Question { policy: Some(policy("locality: {clusterWeights: [{cluster: east-b, weight: 1}]}")), ..lose(&[]) },
        Question { topology: isolated, ..lose(&["region=east"]) },
    ];
    assert_eq!(questions.map(|question| only(ask(&world, &question)).after.outcome), [Outcome::NoEndpoints; 3]);
}

#[test]
fn a_restriction_counts_without_demand() {
    let world = without_demand(world(None));
    let drain = |scope| Question { drain: scopes(&[scope]), ..lose(&[]) };
    let ends = || Question { lost_demand: LostDemand::Ends, ..lose(&["region=east"]) };
    let (stays, east) = ("stayWithin: Region", "locality: {allowedRegions: [east]}");
    for (fields, question, outcome) in [
        ("timeout: 1s", lose(&["region=east"]), Outcome::Ok),
        (stays, lose(&["region=east"]), Outcome::NoEndpoints),
        (stays, lose(&["zone=e1"]), Outcome::Ok),
        (stays, ends(), Outcome::Ok),
        (stays, drain("region=west"), Outcome::NotDrained),
        (stays, drain("zone=e1"), Outcome::Ok),
        (east, ends(), Outcome::NoEndpoints),
        (east, lose(&["region=west"]), Outcome::Ok),
    ] {
        let mut cases = ask(&world, &Question { policy: Some(policy(fields)), ..question }).unwrap().cases;
        let case = cases.remove(0);
        assert_eq!(case.services[0].after.outcome, outcome, "{fields}: {}", case.name);
    }
}

#[test]
fn demand_is_unserved_where_its_boundary_has_nothing_left() {
    for (boundaries, unserved) in [("{a: [east], b: [west]}", 200.0), ("{a: [east, west]}", 0.0)] {
        let text = format!("{TOPOLOGY}  boundaries: {boundaries}\n");
        let topology = Some(Arc::new(FullTopology::parse("t", &text).unwrap().0));
        let question = Question { topology, policy: Some(policy("stayWithin: Boundary")), ..lose(&["region=east"]) };
        assert_eq!(only(ask(&world(None), &question)).after.unserved, unserved);
    }
}

#[test]
fn local_drains_and_private_endpoints_apply_to_their_own_cluster() {
    let world = world(None);
    let local = LocalOverride { cluster: cluster("west-a"), spec: drain("e1", &[]), expires_in_seconds: 60 };
    let context = Context { exported: world.inputs.local.clone(), overrides: vec![local], ..Context::default() };
    assert_eq!(loads(&only(ask_in(&world, &lose(&["zone=w1"]), &context))), [100.0, 200.0, 0.0]);

    let private = Context { exported: Arc::new(LocalServices { synced: true, ..Default::default() }), ..context };
    let cart = only(ask_in(&world, &lose(&["zone=w1"]), &private));
    assert_eq!((cart.after.unserved, loads(&cart)), (100.0, vec![100.0, 100.0, 0.0]));
    // The calls of east-a fail over to a cluster that exports the service, and end only if none is left.
    let cart = only(ask_in(&world, &lose(&["cluster=east-a"]), &private));
    assert_eq!((cart.after.outcome, loads(&cart)), (Outcome::Ok, vec![0.0, 0.0, 300.0]));
    let cart = only(ask_in(&world, &lose(&["cluster=east-a", "zone=w1"]), &private));
    assert_eq!(cart.after.demand, 100.0);
}

#[test]
fn a_failed_cluster_has_neither_endpoints_nor_demand() {
    let mut world = world(Some(100));
    world.update_remote("west-a", |west| west.liveness = Liveness::Failed);
    let prediction = ask(&world, &lose(&["zone=e1"])).unwrap();
    assert_eq!(prediction.assumptions[2], "Cluster west-a has failed; its endpoints and demand do not count.");
    let cart = only(Ok(prediction));
    assert_eq!((cart.before.unserved, loads(&cart)), (0.0, vec![0.0, 200.0, 0.0]));
}

#[test]
fn a_wrong_scope_gets_the_nearest_name() {
    let world = world(None);
    for (scopes, message) in [
        (&["region=eats"][..], "the topology has no region `eats`; did you mean `east`?"),
        (&["zone=west"], "the topology has no zone `west`; did you mean `region=west`?"),
        (&["zone=q"], "the topology has no zone `q`; expected `e1`, `e2`, `w1` or `f1`"),
        (&["each-zone", "each-region"], "`each-region` is a second `each-`; give at most one"),
    ] {
        assert_eq!(ask(&world, &lose(scopes)).unwrap_err().to_string(), message);
    }
    assert!("east".parse::<Scopes>().unwrap_err().ends_with("or `each-region`, `each-cluster` or `each-zone`"));
    let cancelled = predict(world.core.planner.clone(), world.now, &lose(&[]), &Context::default(), |_| false, || true);
    assert_eq!(cancelled, Err(Error::Cancelled));
}

/// Adds `next.shop`, a canary of `cart.shop` with one pod in `e1` that gets 20 calls per second from there.
fn with_canary(mut world: World) -> World {
    world.local("next.shop", &[("e1", &["10.0.1.1:80"])]);
    Arc::make_mut(&mut world.inputs.demand).insert((service("next.shop"), Some("e1".parse().unwrap())), 20.0);
    world.apply();
    let backend = |name, weight| BackendRef { backend: Some((port(name), NameScope::Cluster)), weight };
    let rule = (None, vec![backend(SERVICE, 5), backend("next.shop", 1)]);
    world.core.planner.routes = Arc::new([(service(SERVICE), vec![rule])].into());
    world
}

#[test]
fn the_stable_backend_takes_the_load_of_a_canary_that_is_lost_or_drained() {
    let world = with_canary(world(None));
    for question in [lose(&["region=east"]), Question { drain: scopes(&["region=east"]), ..lose(&[]) }] {
        let case = ask(&world, &question).unwrap().cases.remove(0);
        let [cart, next] = &case.services[..] else { panic!("{case:?}") };
        assert_eq!((cart.before.demand, cart.after.outcome, loads(cart)), (300.0, Outcome::Ok, vec![0.0, 0.0, 320.0]));
        assert_eq!((next.before.demand, next.after.outcome, loads(next)), (20.0, Outcome::Ok, vec![0.0]));
    }
    let context = Context { exported: world.inputs.local.clone(), ..Context::default() };
    let dialed = predict(world.core.planner.clone(), world.now, &lose(&["region=east"]), &context, |_| true, || false);
    assert_eq!(only(dialed).after.outcome, Outcome::NoEndpoints, "its own name has nowhere to go");
}

/// The outcomes of `cart.shop` and of its canary.
fn split_outcomes(prediction: Result<Prediction, Error>) -> [Outcome; 2] {
    let services = prediction.unwrap().cases.remove(0).services;
    [SERVICE, "next.shop"].map(|name| services.iter().find(|it| it.service == service(name)).unwrap().after.outcome)
}

#[test]
fn a_canary_has_the_same_outcome_with_and_without_demand() {
    use Outcome::{NoEndpoints, NotDrained, Ok};
    let drain = |texts| Question { drain: scopes(texts), ..lose(&[]) };
    let under = |fields, question| Question { policy: Some(policy(fields)), ..question };
    let cases = [
        (lose(&[]), [Ok, Ok]),
        (lose(&["zone=e1"]), [Ok, Ok]),
        (lose(&["region=east"]), [Ok, Ok]),
        (lose(&["region=east", "region=west"]), [NoEndpoints, NoEndpoints]),
        (under("stayWithin: Region", lose(&["region=east"])), [NoEndpoints, NoEndpoints]),
        (under("locality: {allowedRegions: [far]}", lose(&[])), [NoEndpoints, NoEndpoints]),
        (drain(&["zone=e1"]), [Ok, Ok]),
        (drain(&["region=east"]), [Ok, Ok]),
        (under("stayWithin: Region", drain(&["region=east"])), [NotDrained, NotDrained]),
    ];
    for (demand, world) in [(true, with_canary(world(None))), (false, without_demand(with_canary(world(None))))] {
        let found = cases.each_ref().map(|(question, _)| split_outcomes(ask(&world, question)));
        assert_eq!(found, cases.each_ref().map(|(_, wanted)| *wanted), "with demand: {demand}");
    }
}

#[test]
fn a_canary_without_demand_that_is_lost_alone_has_no_endpoints() {
    let mut world = without_demand(with_canary(world(None)));
    world.local(SERVICE, &[("e2", &["10.0.0.3:80"])]);
    assert_eq!(split_outcomes(ask(&world, &lose(&["zone=e1"]))), [Outcome::Ok, Outcome::NoEndpoints]);
}

#[test]
fn a_canary_that_is_scaled_to_zero_fails_only_with_its_stable_backend() {
    let mut world = without_demand(with_canary(world(None)));
    world.local("next.shop", &[]);
    for scope in ["zone=e1", "region=east", "region=west"] {
        assert_eq!(split_outcomes(ask(&world, &lose(&[scope]))), [Outcome::Ok; 2], "{scope}");
    }
    assert_eq!(split_outcomes(ask(&world, &lose(&["region=east", "region=west"]))), [Outcome::NoEndpoints; 2]);
}

#[test]
fn the_calls_to_an_unexported_canary_outlast_its_cluster_if_the_stable_backend_is_exported() {
    for world in [with_canary(world(None)), without_demand(with_canary(world(None)))] {
        let mut exported = world.inputs.local.as_ref().clone();
        exported.services.remove(&service("next.shop"));
        let context = Context { exported: Arc::new(exported), ..Context::default() };
        let outcomes = |texts| split_outcomes(ask_in(&world, &lose(texts), &context));
        assert_eq!(outcomes(&["region=east"]), [Outcome::Ok; 2]);
        assert_eq!(outcomes(&["region=east", "region=west"]), [Outcome::NoEndpoints; 2]);
    }
}

#[test]
fn a_backend_is_predicted_under_the_policy_of_the_dialed_service() {
    let policy = Some(policy("locality: {allowedRegions: [east]}"));
    let question = Question { policy, services: vec![service(SERVICE)], ..lose(&["region=east"]) };
    let mut world = with_canary(world(None));
    world.gossip("west-a", "next.shop", &[("w1", &["10.1.1.1:80"])]);
    let services = ask(&world, &question).unwrap().cases.remove(0).services;
    assert_eq!(Vec::from_iter(services.iter().map(|it| it.after.unserved)), [300.0, 20.0]);
}

#[test]
fn cluster_local_demand_is_unserved_when_its_cluster_is_lost() {
    let mut world = world(None);
    let findings = Findings { local_demand: vec![(Some("e1".parse().unwrap()), 40.0)], ..Findings::default() };
    world.core.set_findings(vec![(cluster("east-a"), service(SERVICE), findings)], world.now);
    let cart = only(ask(&world, &lose(&["cluster=east-a"])));
    assert_eq!((cart.after.outcome, cart.after.unserved), (Outcome::NoEndpoints, 40.0));
    let ended = only(ask(&world, &Question { lost_demand: LostDemand::Ends, ..lose(&["cluster=east-a"]) }));
    assert_eq!(ended.after.outcome, Outcome::Ok);
}

/// Only the local cluster has port 90. Its clients have called both ports, and `names` says how often.
fn with_two_ports(names: Vec<(CalledName, ZoneRates)>) -> World {
    let mut world = world(None);
    let cart = Arc::make_mut(Arc::make_mut(&mut world.inputs.local).services.get_mut(&service(SERVICE)).unwrap());
    cart.ports.push(Port { number: 90, name: Some("admin".to_owned()) });
    cart.endpoints = [80, 90].map(|number| (number, cart.endpoints.get(&80).unwrap().clone())).into();
    world.apply();
    let (scope, (limits, estimates)) = (NameScope::Federation, Default::default());
    let called = PortFindings { port: 80, scope, follows_estimates: true, limits, estimates };
    let findings =
        Findings { ports: vec![called.clone(), PortFindings { port: 90, ..called }], names, ..Findings::default() };
    world.core.set_findings(vec![(cluster("east-a"), service(SERVICE), findings)], world.now);
    world
}

fn name(port: u16) -> CalledName {
    CalledName { port: Some(port), ..NameScope::Federation.into() }
}

fn rates(zones: &[(&str, f64)]) -> ZoneRates {
    zones.iter().map(|(zone, rate)| (Some(zone.parse().unwrap()), *rate)).collect()
}

/// The clients of the other cluster call only port 80.
fn with_names_from_the_west(mut world: World) -> World {
    let findings = Findings { names: vec![(name(80), Vec::new())], ..Findings::default() };
    world.core.set_findings(vec![(cluster("west-a"), service(SERVICE), findings)], world.now);
    world
}

#[test]
fn the_worst_called_port_represents_the_service() {
    let cart = only(ask(&with_two_ports(Vec::new()), &lose(&["region=east"])));
    assert_eq!((cart.port, cart.after.outcome, cart.after.unserved), (90, Outcome::NoEndpoints, 300.0));
}

#[test]
fn each_port_counts_for_its_calls_and_those_of_an_older_cluster_take_the_worst() {
    let names = vec![(name(80), rates(&[("e1", 90.0), ("e2", 100.0)])), (name(90), rates(&[("e1", 10.0)]))];
    let (world, question) = (with_two_ports(names), lose(&["region=east"]));
    let cart = only(ask(&world, &question));
    assert_eq!((cart.port, cart.after.unserved, loads(&cart)), (90, 110.0, vec![0.0, 0.0, 190.0]));
    let world = with_names_from_the_west(world);
    let cart = only(ask(&world, &question));
    assert_eq!((cart.port, cart.after.unserved, loads(&cart)), (90, 10.0, vec![0.0, 0.0, 290.0]));
    let cart = only(ask(&world, &Question { port: Some(80), ..question }));
    assert_eq!((cart.after.outcome, loads(&cart)), (Outcome::Ok, vec![0.0, 0.0, 300.0]));
}

#[test]
fn calls_to_a_port_that_the_service_lacks_are_unserved() {
    let several = vec![(name(80), rates(&[("e1", 100.0)])), (name(91), rates(&[("e2", 100.0)]))];
    let held = vec![(Some("e2".parse().unwrap()), name(91), 100.0)];
    let alone = vec![(name(91), Vec::new())];
    for (from, names, stranded, unserved) in [
        ("east-a", several.clone(), Vec::new(), 100.0),
        ("east-a", several, held, 100.0),
        ("east-a", alone.clone(), Vec::new(), 200.0),
        ("west-a", alone, Vec::new(), 100.0),
    ] {
        let (mut world, findings) = (world(None), Findings { names, stranded, ..Findings::default() });
        world.core.set_findings(vec![(cluster(from), service(SERVICE), findings)], world.now);
        let cart = only(ask(&world, &lose(&[])));
        assert_eq!((cart.port, cart.after.demand, cart.after.unserved), (91, 300.0, unserved), "{from}");
    }
}

#[test]
fn a_cluster_that_does_not_export_the_service_may_have_any_port() {
    let (mut world, names) = (world(None), vec![(name(91), Vec::new())]);
    world.update_remote("west-a", |west| west.services.clear());
    world.apply();
    let findings = Findings { names, ..Findings::default() };
    world.core.set_findings(vec![(cluster("west-a"), service(SERVICE), findings)], world.now);
    assert_eq!(only(ask(&world, &lose(&[]))).after.outcome, Outcome::Ok);
}

#[test]
fn a_port_without_calls_at_the_moment_still_needs_endpoints() {
    let world = with_names_from_the_west(with_two_ports(vec![(name(80), Vec::new())]));
    let cart = only(ask(&world, &lose(&["region=east"])));
    assert_eq!((cart.port, cart.after.outcome, loads(&cart)), (90, Outcome::NoEndpoints, vec![0.0, 0.0, 300.0]));
}

#[test]
fn an_idle_port_that_loses_its_endpoints_is_named_beside_calls_that_already_have_none() {
    let mut world =
        with_names_from_the_west(with_two_ports(vec![(name(80), Vec::new()), calls_to_pod(Some(80), "w1/west-a")]));
    world.update_remote("west-a", |west| west.liveness = Liveness::Failed);
    world.apply();
    let cart = only(ask(&world, &lose(&["region=east"])));
    assert_eq!((cart.before.outcome, cart.port, cart.lost_idle_port), (Outcome::NoEndpoints, 80, Some(90)));
}

fn calls_to_pod(port: Option<u16>, at: &str) -> (CalledName, ZoneRates) {
    (CalledName { port, pod_in: Some(Box::new(place(at))), ..NameScope::Cluster.into() }, rates(&[("e2", 7.0)]))
}

#[test]
fn calls_to_a_pod_count_for_a_chosen_port_and_for_an_unknown_one() {
    for (dialed, port, unserved) in [(Some(80), Some(80), 7.0), (Some(90), Some(80), 0.0), (None, None, 7.0)] {
        let world =
            with_names_from_the_west(with_two_ports(vec![(name(80), Vec::new()), calls_to_pod(dialed, "e1/east-a")]));
        let cart = only(ask(&world, &Question { port, ..lose(&["zone=e1"]) }));
        assert_eq!(cart.after.unserved, unserved, "{dialed:?} {port:?}");
    }
}

#[test]
fn a_cluster_with_an_older_replica_is_an_assumption_although_another_reports_names() {
    let world = with_names_from_the_west(world(None));
    for name in ["east-a", "west-a"] {
        let context = Context { not_upgraded: vec![cluster(name)], ..Context::default() };
        let mut assumptions = ask_in(&world, &lose(&[]), &context).unwrap().assumptions;
        assumptions.retain(|it| it.contains("0.1.2"));
        assert!(matches!(&assumptions[..], [only] if only.contains(name)), "{assumptions:?}");
    }
}

#[test]
fn calls_to_a_pod_do_not_move() {
    let mut world = world(None);
    let findings = Findings { names: vec![calls_to_pod(Some(80), "e1/east-a")], ..Findings::default() };
    world.core.set_findings(vec![(cluster("east-a"), service(SERVICE), findings)], world.now);
    let after = |question| only(ask(&world, &question)).after;
    assert_eq!((after(lose(&["zone=e1"])).unserved, after(lose(&["zone=e2"])).unserved), (7.0, 0.0));
    assert_eq!(after(Question { drain: scopes(&["zone=e1"]), ..lose(&[]) }).outcome, Outcome::NotDrained);
    assert_eq!(after(Question { lost_demand: LostDemand::Ends, ..lose(&["region=east"]) }).outcome, Outcome::Ok);
}

#[test]
fn calls_to_a_pod_are_unserved_once_all_pods_of_its_zone_are_deleted() {
    let mut world = world(None);
    let findings = Findings { names: vec![calls_to_pod(Some(80), "e1/east-a")], ..Findings::default() };
    world.core.set_findings(vec![(cluster("east-a"), service(SERVICE), findings)], world.now);
    world.local(SERVICE, &[("e2", &["10.0.0.3:80"])]);
    assert_eq!(only(ask(&world, &lose(&[]))).after.unserved, 7.0);
}

#[test]
fn failover_demand_is_that_after_the_worst_loss_whatever_the_pods_can_serve() {
    let demand = |world: &World, exported| {
        let context = Context { exported, ..Context::default() };
        failover_demand::of_all(world.core.planner.clone(), world.now, &context, |_| false)[&service(SERVICE)].round()
    };
    for capacity in [None, Some(10), Some(1000)] {
        let mut world = world(capacity);
        assert_eq!(demand(&world, world.inputs.local.clone()), 300.0);
        let private = LocalServices { synced: true, services: BTreeMap::new() };
        assert_eq!(demand(&world, Arc::new(private)), 200.0, "other clusters cannot call it");
        world.local(SERVICE, &[]);
        assert_eq!(demand(&world, world.inputs.local.clone()), 300.0, "it is scaled to zero");
        world.update_remote("west-a", |west| west.liveness = Liveness::Failed);
        assert_eq!(demand(&world, world.inputs.local.clone()), 300.0, "the failure must not scale it down");
    }
}
