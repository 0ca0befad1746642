//! Tests of valid and invalid scenario files.

use std::time::Duration;

use portolan_topology::topology::Topology;

use super::*;
use crate::fixtures::{experiment, experiment_for, ms, small_topology};
use crate::measure::Window;

fn topology() -> Topology {
    Topology::parse(builtin::TOPOLOGY_FILE, builtin::TOPOLOGY).unwrap().0
}

/// A valid scenario in which tests change one thing.
const GOOD: &str = "\
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: good}
spec:
  select: {lost: {region: first}, far: {cluster: last}}
  services: [{name: checkout.shop, port: 8080, backendsPerZone: 2}]
  clients: [{service: checkout.shop, rate: 200}]
  steps:
    - {name: kill, at: 10s, kill: {scope: $lost}}
    - {name: restart, at: 25s, restart: {scope: $lost}}
  duration: 50s
  expect:
    - {name: split, from: 12s, until: 25s, clientsIn: $lost, regionShares: topology}
    - {name: moved, after: kill, movedWithin: 1s}
";

fn read(text: &str) -> Result<Scenario, String> {
    parse("s.yaml", text, &topology()).map_err(|diagnostics| diagnostics.first().headline())
}

/// The first error for [`GOOD`] with `from` replaced by `to`.
#[track_caller]
fn refusal(from: &str, to: &str) -> String {
    assert!(GOOD.contains(from), "{from}");
    read(&GOOD.replacen(from, to, 1)).unwrap_err()
}

#[test]
fn every_builtin_scenario_fits_its_topology_and_names_it() {
    for builtin in builtin::ALL {
        let file = builtin.file();
        let path = topology_path(&file, builtin.text).unwrap().unwrap();
        assert_eq!(path, format!("../../{}", builtin::TOPOLOGY_FILE));
        let scenario = parse(&file, builtin.text, &topology()).unwrap_or_else(|refused| panic!("{refused}"));
        assert_eq!(scenario.name, builtin.name);
        assert!(!builtin.about().is_empty(), "{} says what it is about", builtin.name);
    }
}

#[test]
fn a_builtin_scenario_fits_any_topology_or_names_the_structure_that_it_needs() {
    let read = |file: &str| std::fs::read_to_string(format!("{}/../{file}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let (production, single) = (read("deploy/examples/topology.yaml"), read("examples/one-cluster/topology.yaml"));
    let needs_of = |text: &str| {
        // No name is as the scenarios' own topologies have it.
        let (topology, _) = FullTopology::parse("", &text.replace("-east", "-x").replace("-west", "-y")).unwrap();
        let errors = builtin::all().filter_map(|it| Experiment::fitted(it.name, it.text, &topology, &[]).err());
        let errors = Vec::from_iter(errors.flat_map(|all| Vec::from_iter(all.iter().map(|it| it.headline()))));
        assert!(errors.iter().all(|error| error.contains(": the scenario needs ")), "{errors:#?}");
        std::collections::BTreeSet::from_iter(errors.iter().map(|error| error.split(':').next().unwrap().to_owned()))
    };
    builtin::TOPOLOGIES.iter().map(|it| it.2).chain([builtin::TOPOLOGY, &single]).for_each(|text| drop(needs_of(text)));
    let refused = Vec::from_iter(needs_of(&production)).join(" ");
    let expected = "boundary-holds capacity-partly-declared orca-saturated pods-deleted shared-neighbor three-regions-spill uneven-zones";
    assert_eq!(refused, expected);
}

#[test]
fn fitting_raises_rates_and_capacities_alike_and_shares_follow_the_topology() {
    let fitted = |name: &str, topology: &str| {
        let text = builtin::find(name).unwrap().shown();
        Experiment::fitted(name, &text, &FullTopology::parse("", topology).unwrap().0, &[])
            .map_err(|it| it.first().headline())
    };
    let five = builtin::TOPOLOGIES[3].2;
    let busy = fitted("restart-while-spilling", five).unwrap();
    let capacity = busy.services[0].capacity.as_ref().unwrap().calls_per_second;
    assert!(busy.raised > 1.1 && busy.clients[0].scale == busy.raised && capacity == 40.0 * busy.raised);
    let shares = |scenario: Experiment| match &scenario.expectations[1].kind {
        Goal::Basic(Wanted::RegionShares { shares, .. }) => crate::wording::percents(shares),
        other => panic!("{other:?}"),
    };
    assert!(shares(busy).contains("us-central 50"));
    assert!(shares(fitted("region-loss", five.split("  failover:").next().unwrap()).unwrap()).contains("ap-south 100"));
    let refused = fitted("failover-silent", builtin::TOPOLOGIES[1].2).unwrap_err();
    assert!(refused.ends_with(": the scenario needs three regions; the topology has two regions"), "{refused}");
}

#[test]
fn a_topology_is_refused_as_a_scenario() {
    let refused = topology_path("t.yaml", builtin::TOPOLOGY).unwrap_err();
    assert_eq!(refused.first().headline(), "t.yaml:7:7: the file's kind is Topology; expected a Scenario");
}

#[test]
fn the_shipped_region_loss_is_large_enough_and_has_its_five_expectations() {
    let scenario = parse("s", builtin::find("region-loss").unwrap().text, &topology()).unwrap();
    let clients: usize =
        scenario.clients.iter().map(|group| Scenario::localities(&topology(), group.within.as_ref()).len()).sum();
    assert!(clients as f64 * scenario.clients[0].rate * scenario.duration.as_secs_f64() >= 20_000.0);
    let names: Vec<_> = scenario.expectations.iter().map(|expectation| expectation.name.as_str()).collect();
    assert_eq!(names, ["in-zone", "split", "moved", "failed", "ramp"]);
}

#[test]
fn roles_become_names_and_the_topology_gives_its_weights() {
    let scenario = read(GOOD).unwrap();
    let Action::Kill { target: Target::Scope(lost), backends: true, control_planes: true } = &scenario.steps[0].action
    else {
        panic!("{:?}", scenario.steps[0])
    };
    assert_eq!(lost.to_string(), "region=us-east");
    let Wanted::RegionShares { shares, from_topology: true, .. } = &scenario.expectations[0].kind else {
        panic!("{:?}", scenario.expectations[0])
    };
    let shares: Vec<_> = shares.iter().map(|(region, share)| (region.as_str(), *share)).collect();
    assert_eq!(shares, [("eu-west", 0.3), ("us-west", 0.7)]);
    assert_eq!(scenario.planned(&scenario.expectations[1].window).until, Duration::from_secs(25));
}

#[test]
fn positions_pick_regions_clusters_and_zones() {
    for (role, wanted) in [
        ("{region: last}", "region=eu-west"),
        ("{region: largest}", "region=us-east"),
        ("{cluster: first}", "cluster=use1-a"),
        ("{zone: largest}", "zone=us-east-1b"),
        ("{zone: eu-west-1c}", "zone=eu-west-1c"),
        ("{region: second}", "region=us-west"),
        ("{zone: first, in: $far}", "zone=eu-west-1b"),
        ("{cluster: third, failoverOf: $far}", "cluster=usw2-a"),
    ] {
        let kill = "{name: kill, at: 10s, kill: {scope: $lost}}";
        let text = GOOD.replacen(kill, &format!("{{name: kill, at: 10s, kill: {{scope: {role}}}}}"), 1);
        let scenario = read(&text.replace("    - {name: moved, after: kill, movedWithin: 1s}\n", "")).unwrap();
        let Action::Kill { target: Target::Scope(scope), .. } = &scenario.steps[0].action else { panic!() };
        assert_eq!(scope.to_string(), wanted);
    }
}

#[test]
fn a_policy_gets_its_namespace_and_the_names_of_roles() {
    let policies = "  policies:
    - targetRefs: [{group: \"\", kind: Service, name: checkout}]
      locality: {clusterWeights: [{cluster: $far, weight: 1}]}
  duration: 50s";
    let scenario = read(&GOOD.replacen("  duration: 50s", policies, 1)).unwrap();
    let policy: serde_json::Value = serde_json::from_str(&scenario.policies[0]).unwrap();
    assert_eq!(policy["metadata"]["namespace"], "shop");
    assert_eq!(policy["spec"]["locality"]["clusterWeights"][0]["cluster"], "euw1-b");
    assert!(scenario.writes_policy());
    assert!(!read(GOOD).unwrap().writes_policy());
}

#[test]
fn an_error_in_a_policy_points_at_its_field() {
    let target = "targetRefs: [{group: '', kind: Service, name: checkout}]";
    let listed = |field: &str| {
        refusal("  duration: 50s", &format!("  policies:\n    - {target}\n      {field}\n  duration: 50s"))
    };
    let misspelled = listed("timout: 1s");
    assert!(misspelled.starts_with("s.yaml:13:7: unknown field `timout`"), "{misspelled}");
    assert!(misspelled.ends_with("did you mean `timeout`?"), "{misspelled}");
    let nested = listed("locality:\n        allowedRegions: [us-east, us-wst]");
    assert!(nested.starts_with("s.yaml:14:35: ") && nested.ends_with("did you mean `us-west`?"), "{nested}");
    let in_step = refusal("restart: {scope: $lost}", &format!("policy: {{{target},\n       timeout: soon}}"));
    assert!(in_step.starts_with("s.yaml:11:17: "), "{in_step}");
}

#[test]
fn errors_have_a_position_what_was_expected_and_a_suggestion() {
    let refusals = [
        refusal("{name: good}", "{name: Good}"),
        refusal("kind: Scenario", "kind: Scenery"),
        refusal("{region: first}", "{region: us-easy}"),
        refusal("{region: first}", "{regoin: first}"),
        refusal("{scope: $lost}}\n    - {name: restart", "{scope: $last}}\n    - {name: restart"),
        refusal("rate: 200", "rat: 200"),
        refusal("rate: 200", "rate: 0"),
        refusal("{service: checkout.shop", "{service: chekout.shop"),
        refusal("name: checkout.shop, port", "name: checkout, port"),
        refusal("backendsPerZone: 2", "backendsPerZone: 0"),
        refusal("at: 10s", "at: ten"),
        refusal("at: 25s", "at: 9s"),
        refusal("at: 25s", "at: 50s"),
        refusal("name: restart", "name: kill"),
        refusal("kill: {scope: $lost}}", "kill: {scope: $lost}, restart: {scope: $lost}}"),
        refusal("kill: {scope: $lost}}", "kill: {scope: $lost, what: []}}"),
        refusal("kill: {scope: $lost}}", "kill: {role: leader}}"),
        refusal("kill: {scope: $lost}}", "kill: {}}"),
        refusal("restart: {scope: $lost}", "degrade: {scope: $lost, percent: 101}"),
        refusal("restart: {scope: $lost}", "scale: {service: checkout.shop, to: 9}"),
        refusal("clientsIn: $lost, regionShares: topology", "regionShares: topology"),
        refusal("regionShares: topology", "regionShares: {us-weest: 1}"),
        refusal("regionShares: topology", "regionShares: {us-west: 0}"),
        refusal("after: kill", "after: kil"),
        refusal("after: kill", "after: restart"),
        refusal("after: kill", "from: 10s"),
        refusal("until: 25s", "until: 12s"),
        refusal("until: 25s", "until: 51s"),
        refusal("movedWithin: 1s", "movedWithin: 1s, processGone: true"),
        refusal("movedWithin: 1s", "processGone: false"),
        refusal("movedWithin: 1s", "inZoneSharePercent: {min: 101}"),
        refusal("movedWithin: 1s", "failed: {}"),
    ];
    insta::assert_snapshot!(refusals.join("\n"));
}

#[test]
fn a_scenario_that_expects_nothing_is_refused() {
    let nothing = GOOD.split("  expect:").next().unwrap();
    let error = read(nothing).unwrap_err();
    assert!(error.contains("has no expectations"), "{error}");
    let error = read(&format!("{nothing}  expect: []\n")).unwrap_err();
    assert!(error.contains("has no expectations"), "{error}");
}

#[test]
fn an_expectation_needs_a_thousand_calls_and_a_share_five_thousand() {
    // The 4 clients in us-east make 4 × 13 s × 96/s = 4992 calls.
    let error = read(&GOOD.replacen("rate: 200", "rate: 96", 1)).unwrap_err();
    insta::assert_snapshot!(error, @"s.yaml:13:7: the expectation `split` covers only 4992 calls; expected at least 5000; raise `rate` or lengthen the window");
    assert!(read(&GOOD.replacen("rate: 200", "rate: 97", 1)).is_ok());
    let no_share =
        GOOD.replacen("    - {name: split, from: 12s, until: 25s, clientsIn: $lost, regionShares: topology}\n", "", 1);
    assert!(read(&no_share.replacen("rate: 200", "rate: 17", 1)).is_ok());
    let error = read(&no_share.replacen("rate: 200", "rate: 16", 1)).unwrap_err();
    assert!(error.contains("`moved` covers only 960 calls; expected at least 1000"), "{error}");
}

#[test]
fn a_latency_expectation_needs_a_baseline_with_enough_calls() {
    let error = refusal("movedWithin: 1s", "p99Within: {factor: 1.5}");
    assert!(error.contains("`p99Within` has no baseline"), "{error}");
    let compared = GOOD.replacen("movedWithin: 1s", "clientsIn: $lost, p99Within: {factor: 1.5}", 1);
    read(&compared).unwrap();
    let error = read(&compared.replacen("rate: 200", "rate: 200, within: $lost", 1)).unwrap_err();
    assert!(error.contains("`moved` covers only 0 calls"), "{error}");
}

#[test]
fn sizes_that_a_machine_cannot_bear_are_refused() {
    let error = refusal("backendsPerZone: 2", "backendsPerZone: 40");
    assert!(error.contains("too many backends: 480; expected at most 400"), "{error}");
    let error = refusal("rate: 200", "rate: 4000");
    assert!(error.contains("too many calls: 2400000; expected at most 2000000"), "{error}");
}

#[test]
fn every_scenario_file_is_built_in_and_valid_for_each_kind_of_client() {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios")).unwrap();
    assert_eq!(files.filter(|file| file.as_ref().unwrap().path().is_file()).count(), builtin::all().count());
    for builtin in builtin::all() {
        let (file, text) = builtin.topology();
        let topology = Topology::parse(file, text).unwrap().0;
        for kinds in [&[][..], &[Kind::GrpcJava]] {
            let scenario = Experiment::parse_for(&builtin.file(), builtin.text, &topology, kinds);
            assert_eq!(scenario.unwrap_or_else(|refused| panic!("{refused}")).name, builtin.name);
        }
    }
}

#[test]
fn a_scenario_is_refused_rather_than_read_without_its_new_fields() {
    for (from, to) in [
        ("rate: 200", "rate: 200, kinds: [envoy]"),
        ("backendsPerZone: 2", "backendsPerZone: 2, capacity: {callsPerSecond: 5}"),
        ("duration: 50s", "duration: 50s\n  rtt: true"),
        ("duration: 50s", "duration: 50s\n  routes: [{service: checkout.shop, rules: [{}]}]"),
        ("rate: 200", "rate: 200, dial: checkout.shop.svc.cluster.local"),
        ("backendsPerZone: 2}", "backendsPerZone: 2}, {name: all.shop, port: 1, podsOf: [checkout.shop]}"),
        ("restart: {scope: $lost}", "pause: {scope: $lost}"),
        ("movedWithin: 1s", "movedWithin: 1s, perKind: true"),
    ] {
        Experiment::parse("s.yaml", &GOOD.replacen(from, to, 1), &topology()).unwrap();
        assert!(refusal(from, to).contains("read it with `Experiment::parse`"), "{to}");
    }
}

#[test]
fn errors_in_faults_and_their_expectations_are_explained() {
    let steps =
        |first: &str, second: &str| format!("steps: [{{name: a, at: 1s, {first}}}, {{name: b, at: 2s, {second}}}]");
    let pause = "pause: {scope: all}";
    let invalid = [
        steps("heal: {}", pause),
        steps(pause, "heal: {step: c}"),
        steps(pause, "flap: {step: a, every: 10ms}"),
        steps(pause, "partition: {scope: all, what: []}"),
        steps(pause, "loss: {scope: all, percent: 0}"),
        steps(pause, "delay: {scope: all, by: 1m}"),
        steps(pause, "slow: {scope: all, count: 0, latency: 1s}"),
        steps(pause, "demand: {rate: -1}"),
        "clients: [{service: checkout.shop, rate: 9, kinds: [grpc-goo]}]".to_owned(),
        "clients: [{service: checkout.shop, rate: 9, startAt: 50s}]".to_owned(),
        "clients: [{service: checkout.shop, rate: 9, perZone: 40, kinds: [envoy]}]".to_owned(),
        "expect: [{name: e, perKind: true, successPercent: {min: 99, within: 5s, minCalls: 6000}}]".to_owned(),
        "expect: [{name: e, utilizationPercent: {service: checkout.shop, max: 90}}]".to_owned(),
        "expect: [{name: e, perKind: true, historyKept: true}]".to_owned(),
        "expect: [{name: e, kinds: [grpcio], failed: {max: 0}}]".to_owned(),
    ];
    insta::assert_snapshot!(invalid.map(|fields| experiment(&fields).unwrap_err()).join("\n"));
}

#[test]
fn errors_in_routes_names_and_reports_are_explained() {
    let route = |rule: &str| format!("routes: [{{service: checkout.shop, rules: [{rule}]}}]");
    let service = |fields: &str| {
        format!("services: [{{name: checkout.shop, port: 1, {fields}}}, {{name: a.b, port: 1, backendsPerZone: 1}}]")
    };
    let dial = |name: &str| format!("clients: [{{service: checkout.shop, rate: 99, dial: '{name}'}}]");
    let expect = |check: &str| format!("expect: [{{name: e, {check}}}]");
    let invalid = [
        route("{backendRef: []}"),
        route("{backendRefs: [{name: chekout, port: 8080}]}"),
        route("{backendRefs: [{name: checkout, port: 80}]}"),
        "routes: [{service: checkout.shop, rules: []}, {service: checkout.shop, rules: []}]".to_owned(),
        service("podsOf: []"),
        service("podsOf: [a.b]"),
        "services: [{name: checkout.shop, port: 1, backendsPerZone: 1}, \
         {name: a.shop, port: 1, podsOf: [checkout.shop], latency: 1s}]"
            .to_owned(),
        dial("cart.shop.svc.cluster.local"),
        dial("checkout.shop:80"),
        expect("answeredPercent: {min: 1}"),
        expect("answeredPercent: {scope: $home}"),
        expect("drained: {scope: $home, status: Unknown}"),
        expect("clientsIn: {region: last}, noProblems: true"),
        expect("perKind: true, problem: {kind: no_endpoints}"),
    ];
    insta::assert_snapshot!(invalid.map(|fields| experiment(&fields).unwrap_err()).join("\n"));
}

#[test]
fn planned_calls_follow_start_times_and_demand_and_other_kinds_keep_the_demand_on_a_capacity() {
    let calls = |fields: &str, kinds: &[Kind]| {
        let window = Window::new(ms(5_000), ms(30_000));
        experiment_for(fields, kinds).unwrap().planned_calls(&small_topology(), window, |_, _, _| true)
    };
    let steps = "clients: [{service: checkout.shop, within: $home, rate: 100, startAt: 10s}]
steps: [{name: a, at: 20s, demand: {rate: 10}}, {name: b, at: 40s, demand: {rate: 500}}]";
    assert_eq!(calls(steps, &[]), 1_100.0);
    let capacity = "services: [{name: checkout.shop, port: 1, backendsPerZone: 1, capacity: {callsPerSecond: 5}}]";
    assert_eq!([calls("", &[]), calls("", &[Kind::Rust]), calls(capacity, &[Kind::Rust])], [5_000.0, 2_500.0, 5_000.0]);
}
