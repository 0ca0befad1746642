//! Tests of the desired objects, and of which objects may be deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portolan_core::catalog::exports::Exports;
use portolan_core::fixtures;
use portolan_federation::model::{RemoteList, RemoteService};
use portolan_federation::remote_state::{Remote, RemoteCluster};
use portolan_topology::names::{ClusterName, ServiceId, ServicePort};
use portolan_topology::service::{Endpoint, Export, ExportedPort, Health, LocalService, LocalServices, Port};
use portolan_topology::topology::Topology;
use portolan_topology::view::Liveness;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::plan::{Conflict, Given, Plan, Seen, conflicts, plan, wanted};
use super::{PROXIED_SERVICE, SERVICE_NAME, SOURCE_CLUSTER};

const TOPOLOGY: &str = "
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: test}
spec:
  regions:
    - name: us-east
      zones: [a]
      clusters:
        - {name: use1-a, controlPlane: {address: 127.0.0.1, voter: true}}
        - {name: use1-b, controlPlane: {address: 127.0.0.2}}
        - {name: use1-c, controlPlane: {address: 127.0.0.3}}
        - {name: far, network: far, controlPlane: {address: 127.0.0.4}}
";

/// The state as seen from use1-a.
struct World {
    topology: Topology,
    namespaces: BTreeSet<String>,
    exports: Exports,
    local: LocalServices,
    remote: Remote,
    given: Given,
    properties: super::properties::ByCluster,
}

fn checkout() -> ServiceId {
    "checkout.shop".parse().unwrap()
}

fn export(since: i64, port: u16) -> Export {
    let name = Some("grpc".to_owned());
    let ports = vec![ExportedPort { number: port, name, protocol: "TCP".to_owned(), app_protocol: None }];
    Export { since, headless: false, affinity: None, ports }
}

impl World {
    fn new() -> Self {
        let (topology, _) = Topology::parse("topology", TOPOLOGY).unwrap();
        let mut world = Self {
            topology,
            namespaces: ["shop".to_owned()].into(),
            exports: Exports { synced: true, ..Exports::default() },
            local: LocalServices { synced: true, services: BTreeMap::new() },
            remote: Remote::default(),
            given: Given::default(),
            properties: BTreeMap::new(),
        };
        for name in ["use1-b", "use1-c", "far"] {
            world.gossiped(name, |_| {});
        }
        world
    }

    fn gossiped(&mut self, name: &str, change: impl FnOnce(&mut RemoteCluster)) {
        let name: ClusterName = name.parse().unwrap();
        let fresh = || {
            Arc::new(RemoteCluster {
                name: name.clone(),
                liveness: Liveness::Fresh,
                heard: None,
                complete: true,
                version: (1, 1),
                topology_hash: None,
                policy: None,
                services: BTreeMap::new(),
                demand: BTreeMap::new(),
                nacked: None,
            })
        };
        change(Arc::make_mut(self.remote.clusters.entry(name.clone()).or_insert_with(fresh)));
    }

    /// `cluster` exports checkout.shop, with these endpoints.
    fn exports(&mut self, cluster: &str, export: Export, addresses: &[&str]) {
        let zones = [(None, addresses.iter().map(|address| fixtures::ready(address)).collect::<Vec<_>>())];
        let ports: Vec<Port> =
            export.ports.iter().map(|port| Port { number: port.number, name: port.name.clone() }).collect();
        if cluster == "use1-a" {
            let endpoints = ports.iter().map(|port| (port.number, zones.clone().into())).collect();
            let service = LocalService { id: checkout(), ports, endpoints, capacity: None, warmup: None };
            self.local.services.insert(checkout(), Arc::new(service));
            Arc::make_mut(&mut self.exports.services).insert(checkout(), export);
            return;
        }
        for port in &ports {
            let list =
                RemoteList { synced: true, version: (1, 1), endpoints: zones.clone().into(), last_resort: [].into() };
            let key = (cluster.parse().unwrap(), ServicePort { service: checkout(), port: port.number });
            self.remote.lists.insert(key, Arc::new(list));
        }
        let service = RemoteService { ports, zones: BTreeMap::new(), export: Some(export) }.into();
        self.gossiped(cluster, |gossiped| {
            gossiped.services.insert(checkout(), service);
        });
    }

    fn see<T>(&self, look: impl FnOnce(&Seen<'_>) -> T) -> T {
        let cluster = "use1-a".parse().unwrap();
        look(&Seen {
            cluster: &cluster,
            topology: &self.topology,
            namespaces: &self.namespaces,
            exports: &self.exports,
            local: &self.local,
            remote: &self.remote,
            properties: &self.properties,
        })
    }

    fn plan(&self) -> Plan {
        self.see(|seen| plan(seen, &self.given))
    }

    fn conflicts(&self) -> BTreeMap<ServiceId, Conflict> {
        self.see(conflicts)
    }
}

fn name() -> (String, String) {
    ("shop".to_owned(), "checkout".to_owned())
}

fn sources(plan: &Plan) -> Vec<String> {
    let labels = plan.slices.values().map(|slice| &slice["metadata"]["labels"][SOURCE_CLUSTER]);
    labels.map(|label| label.as_str().unwrap().to_owned()).collect()
}

fn checkout_import(plan: &Plan) -> &Value {
    &plan.imports[&name()]
}

#[test]
fn every_cluster_s_endpoints_are_there_under_its_name() {
    let mut world = World::new();
    world.exports("use1-a", export(5, 80), &["10.0.0.1:8080"]);
    world.exports("use1-b", export(6, 80), &["10.0.1.1:8080", "[fd00::1]:8080", "10.0.1.2:9090"]);
    let plan = world.plan();
    assert_eq!(sources(&plan), ["use1-a", "use1-b", "use1-b", "use1-b"]);
    let slice = &plan.slices[&("shop".to_owned(), "checkout.use1-b.80-8080-ipv6-0".to_owned())];
    assert_eq!(slice["addressType"], "IPv6");
    assert_eq!(slice["endpoints"][0]["addresses"][0], "fd00::1");
    assert_eq!(slice["ports"], json!([{"name": "grpc", "port": 8080, "protocol": "TCP"}]));
    let import = checkout_import(&plan);
    assert_eq!(import["spec"]["ports"], json!([{"name": "grpc", "port": 80, "protocol": "TCP"}]));
    assert_eq!(plan.clusters.values().next().unwrap().len(), 2);
    assert!(world.conflicts().is_empty() && plan.unknown.is_empty());
}

#[test]
fn a_last_resort_is_in_no_slice_and_a_pod_that_is_not_ready_is() {
    let mut world = World::new();
    world.exports("use1-b", export(5, 80), &[]);
    let not_ready = |address: &str| Endpoint { health: Health::NotReady, ..fixtures::ready(address) };
    let (gone, starting) = (not_ready("10.0.1.1:8080"), not_ready("10.0.1.2:8080"));
    let list = Arc::make_mut(world.remote.lists.values_mut().next().unwrap());
    list.last_resort.insert((None, gone.address));
    list.endpoints = [(None, vec![gone, starting, fixtures::ready("10.0.1.3:8080")])].into();
    let plan = world.plan();
    let endpoints = plan.slices.values().flat_map(|slice| slice["endpoints"].as_array().unwrap());
    let addresses: Vec<_> = endpoints.map(|endpoint| endpoint["addresses"][0].as_str().unwrap()).collect();
    assert_eq!(addresses, ["10.0.1.2", "10.0.1.3"]);
}

#[test]
fn ports_that_are_not_tcp_have_no_slices() {
    let mut world = World::new();
    let dns = ExportedPort { number: 80, name: Some("dns".to_owned()), protocol: "UDP".to_owned(), app_protocol: None };
    let mut both = export(5, 80);
    both.ports.push(dns);
    world.exports("use1-b", both, &["10.0.1.1:8080"]);
    let plan = world.plan();
    assert_eq!(checkout_import(&plan)["spec"]["ports"].as_array().unwrap().len(), 2);
    let ports: Vec<_> = plan.slices.values().map(|slice| slice["ports"][0]["name"].clone()).collect();
    assert_eq!(ports, ["grpc"]);
}

#[test]
fn many_endpoints_are_many_slices() {
    let mut world = World::new();
    let addresses: Vec<String> = (0..250).map(|last| format!("10.0.{}.{}:80", last / 200, last % 200)).collect();
    world.exports("use1-b", export(5, 80), &addresses.iter().map(String::as_str).collect::<Vec<_>>());
    let counts: Vec<_> =
        world.plan().slices.values().map(|slice| slice["endpoints"].as_array().unwrap().len()).collect();
    assert_eq!(counts, [100, 100, 50]);
}

#[test]
fn a_namespace_that_is_not_here_imports_nothing() {
    let mut world = World::new();
    world.exports("use1-b", export(5, 80), &["10.0.1.1:8080"]);
    world.namespaces.clear();
    assert_eq!(world.plan(), Plan::default());
    assert!(wanted(&world.remote, &world.namespaces).is_empty());
    world.namespaces.insert("shop".to_owned());
    assert_eq!(wanted(&world.remote, &world.namespaces).len(), 1);
}

#[test]
fn the_older_of_conflicting_exports_wins_and_the_conflict_is_reported() {
    let mut world = World::new();
    world.exports("use1-a", Export { headless: true, ..export(9, 81) }, &["10.0.0.1:8080"]);
    world.exports("use1-b", Export { affinity: Some(60), ..export(5, 80) }, &["10.0.1.1:8080"]);
    let plan = world.plan();
    let spec = &checkout_import(&plan)["spec"];
    assert_eq!((&spec["type"], &spec["ports"][0]["port"]), (&"ClusterSetIP".into(), &80.into()));
    assert_eq!(spec["sessionAffinityConfig"]["clientIP"]["timeoutSeconds"], 60);
    let Conflict { reason, message } = &world.conflicts()[&checkout()];
    assert_eq!(reason, "PortConflict,SessionAffinityConflict,TypeConflict");
    assert_eq!(
        message,
        "cluster use1-a exports it as Headless; cluster use1-a has a different session affinity; cluster use1-a has port grpc \
         81/TCP, but an older export has grpc 80/TCP; the export of cluster use1-b is the oldest and takes precedence (ClusterSetIP)"
    );
}

#[test]
fn ports_of_one_number_are_one_port_whatever_they_are_called() {
    let mut world = World::new();
    world.exports("use1-b", export(5, 80), &["10.0.1.1:8080"]);
    let mut renamed = export(6, 80);
    renamed.ports[0].name = Some("web".to_owned());
    world.exports("use1-c", renamed, &["10.0.2.1:9090"]);
    let plan = world.plan();
    let ports = json!([{"name": "grpc", "port": 80, "protocol": "TCP"}]);
    assert_eq!(checkout_import(&plan)["spec"]["ports"], ports);
    let names: Vec<_> = plan.slices.values().map(|slice| slice["ports"][0]["name"].clone()).collect();
    assert_eq!(names, ["grpc", "grpc"]);
    assert_eq!(world.conflicts()[&checkout()].reason, "PortConflict");
}

#[test]
fn an_import_with_an_address_has_it_from_a_service_that_leads_to_its_slices() {
    let mut world = World::new();
    world.exports("use1-b", export(5, 80), &["10.0.1.1:8080"]);
    let (derived, (import, service)) = world.plan().services.pop_first().unwrap();
    assert_eq!((derived.0.as_str(), &import), ("shop", &name()));
    assert!(derived.1.starts_with("checkout-clusterset-") && derived.1.len() <= 63, "{}", derived.1);
    assert!(service["spec"].get("selector").is_none());
    assert_eq!(service["metadata"]["labels"][SERVICE_NAME], "checkout");
    assert!(checkout_import(&world.plan())["spec"].get("ips").is_none());
    // The derived Service gets its address, and the import exists as an owner.
    world.given.addresses.insert(derived.clone(), vec!["10.96.0.9".to_owned()]);
    world.given.owners.insert(name(), "u1".to_owned());
    let plan = world.plan();
    assert_eq!(checkout_import(&plan)["spec"]["ips"], json!(["10.96.0.9"]));
    for slice in plan.slices.values() {
        assert_eq!(slice["metadata"]["labels"][PROXIED_SERVICE], derived.1.as_str());
        assert_eq!(slice["metadata"]["ownerReferences"][0]["uid"], "u1");
    }
    assert_eq!(plan.services[&derived].1["metadata"]["ownerReferences"][0]["uid"], "u1");
}

#[test]
fn a_headless_import_has_no_address() {
    let mut world = World::new();
    world.exports("use1-b", Export { headless: true, ..export(5, 80) }, &["10.0.1.1:8080"]);
    let plan = world.plan();
    assert!(plan.services.is_empty());
    assert!(plan.slices.values().all(|slice| slice["metadata"]["labels"].get(PROXIED_SERVICE).is_none()));
}

#[test]
fn a_service_with_several_ports_names_each() {
    let mut world = World::new();
    let port = |name: Option<&str>, number| ExportedPort {
        number,
        name: name.map(str::to_owned),
        protocol: "TCP".to_owned(),
        app_protocol: None,
    };
    world.exports(
        "use1-b",
        Export { ports: vec![port(Some("grpc"), 80), port(Some("admin"), 81)], ..export(5, 80) },
        &[],
    );
    world.exports("use1-c", Export { ports: vec![port(None, 82)], ..export(6, 80) }, &[]);
    let numbers = |world: &World| -> Vec<Value> {
        let plan = world.plan();
        assert_eq!(checkout_import(&plan)["spec"]["ports"].as_array().unwrap().len(), 3);
        assert_eq!(world.conflicts()[&checkout()].reason, "PortConflict", "what is left out is told");
        let (_, service) = plan.services.values().next().unwrap();
        service["spec"]["ports"].as_array().unwrap().iter().map(|port| port["port"].clone()).collect()
    };
    assert_eq!(numbers(&world), [80, 81]);
    world.exports("use1-c", Export { ports: vec![port(None, 82)], ..export(4, 80) }, &[]);
    assert_eq!(numbers(&world), [82]);
}

#[test]
fn an_import_of_another_controller_is_left_alone() {
    let mut world = World::new();
    world.exports("use1-b", export(5, 80), &["10.0.1.1:8080"]);
    world.given.others.insert(name());
    assert_eq!(world.plan(), Plan { left: [name()].into(), ..Plan::default() });
}

#[test]
fn a_cluster_goes_when_it_is_dead_or_has_left_and_not_for_silence() {
    let mut world = World::new();
    world.exports("use1-b", export(5, 80), &["10.0.1.1:8080"]);
    world.exports("use1-c", export(6, 80), &["10.0.2.1:8080"]);
    let both = ["use1-b", "use1-c"];
    for silent in [Liveness::Suspect, Liveness::Stale, Liveness::Isolated] {
        world.gossiped("use1-b", |gossiped| gossiped.liveness = silent);
        assert_eq!(sources(&world.plan()), both, "{silent:?}");
    }
    world.gossiped("use1-b", |gossiped| gossiped.liveness = Liveness::Failed);
    let dead = world.plan();
    assert_eq!((sources(&dead), dead.unknown.is_empty()), (vec!["use1-c".to_owned()], true));
    world.topology.regions[0].clusters.retain(|cluster| cluster.name.as_str() != "use1-c");
    let left = world.plan();
    assert!(left.slices.is_empty() && left.clusters[&name()] == ["use1-b"]);
    assert!(left.may_remove_slice("use1-c", &name()) && left.may_remove_import(&["use1-c".to_owned()]));
}

#[test]
fn an_import_and_its_address_outlive_the_only_cluster_until_that_has_left() {
    let mut world = World::new();
    world.exports("use1-b", export(5, 80), &["10.0.1.1:8080"]);
    let derived = world.plan().services.into_keys().next().unwrap();
    world.given.addresses.insert(derived, vec!["10.96.0.9".to_owned()]);
    let alive = world.plan();
    world.gossiped("use1-b", |gossiped| gossiped.liveness = Liveness::Failed);
    let dead = world.plan();
    assert_eq!((&dead.imports, &dead.services, &dead.clusters), (&alive.imports, &alive.services, &alive.clusters));
    assert!(dead.slices.is_empty() && dead.may_remove_slice("use1-b", &name()));
    // A writer that has just started may never receive a failed cluster's exports.
    world.gossiped("use1-b", |gossiped| {
        gossiped.complete = false;
        gossiped.services.clear();
    });
    let (unheard, from) = (world.plan(), ["use1-b".to_owned()]);
    assert!(unheard.may_remove_slice("use1-b", &name()) && !unheard.may_remove_import(&from));
    world.topology.regions[0].clusters.retain(|cluster| cluster.name.as_str() != "use1-b");
    let left = world.plan();
    assert!(left.imports.is_empty() && left.may_remove_import(&from));
}

#[test]
fn a_peer_that_died_before_its_state_was_complete_does_not_block_the_others() {
    let mut world = World::new();
    world.exports("use1-b", export(5, 80), &["10.0.1.1:8080"]);
    world.exports("use1-c", export(6, 80), &["10.0.2.1:8080"]);
    let both = ["use1-b", "use1-c"].map(str::to_owned);
    world.gossiped("use1-b", |gossiped| gossiped.complete = false);
    assert!(!world.plan().may_write(&name(), &both), "it may say more");
    world.gossiped("use1-b", |gossiped| gossiped.liveness = Liveness::Failed);
    let dead = world.plan();
    assert!(dead.may_write(&name(), &both) && !dead.may_remove_import(&both));
    world.gossiped("use1-b", |gossiped| gossiped.services.clear());
    assert!(!world.plan().may_write(&name(), &both), "its export is not known");
}

#[test]
fn another_network_s_pods_are_not_offered() {
    let mut world = World::new();
    world.exports("far", export(5, 80), &["10.0.1.1:8080"]);
    let plan = world.plan();
    assert!(plan.slices.is_empty() && plan.imports.len() == 1);
}

#[test]
fn what_is_not_known_removes_nothing() {
    let mut world = World::new();
    world.exports("use1-b", export(5, 80), &["10.0.1.1:8080"]);
    world.remote.lists.clear();
    let waiting = world.plan();
    assert!(waiting.slices.is_empty() && !waiting.may_remove_slice("use1-b", &name()));
    assert!(waiting.may_remove_slice("use1-c", &name()));
    world.gossiped("use1-c", |gossiped| gossiped.complete = false);
    let unknown = world.plan();
    let [b, c] = ["use1-b", "use1-c"].map(str::to_owned);
    assert!(!unknown.may_remove_slice("use1-c", &name()));
    assert!(!unknown.knows(&[b.clone(), c.clone()]) && !unknown.may_remove_import(&[b.clone(), c]));
    // An unknown cluster does not block the deletion of other clusters' imports. An import that lists no clusters may
    // have come from it.
    assert!(unknown.knows(&[]) && unknown.may_remove_import(&[b]) && !unknown.may_remove_import(&[]));
    world.gossiped("use1-c", |gossiped| gossiped.complete = true);
    world.exports.synced = false;
    assert!(!world.plan().may_remove_import(&["use1-a".to_owned()]));
}

proptest! {
    /// For any exports: each port name appears once and comes from the oldest export, a conflict is reported exactly if
    /// two exports differ, and each address of a cluster appears once.
    #[test]
    fn the_plan_holds_together(
        exported in proptest::collection::btree_map(0..3_usize, (0..4_i64, 79..82_u16, any::<bool>()), 0..3),
        addresses in proptest::collection::vec((1..5_u8, 1..4_u16), 0..6),
    ) {
        let names = ["use1-a", "use1-b", "use1-c"];
        let mut world = World::new();
        let addresses: Vec<String> = addresses.iter().map(|(last, port)| format!("10.0.0.{last}:{port}")).collect();
        let addresses: Vec<&str> = addresses.iter().map(String::as_str).collect();
        for (cluster, (since, port, headless)) in &exported {
            world.exports(names[*cluster], Export { headless: *headless, ..export(*since, *port) }, &addresses);
        }
        let plan = world.plan();
        prop_assert_eq!(plan.imports.len(), usize::from(!exported.is_empty()));
        let differ = exported.values().any(|(_, port, headless)| {
            exported.values().any(|(_, other, others)| port != other || headless != others)
        });
        prop_assert_eq!(world.conflicts().contains_key(&checkout()), differ);
        if let Some((_, (_, port, headless))) = exported.iter().min_by_key(|(cluster, (since, ..))| (*since, names[**cluster])) {
            let spec = &checkout_import(&plan)["spec"];
            prop_assert_eq!(spec["ports"].as_array().unwrap().len(), 1);
            prop_assert_eq!(&spec["ports"][0]["port"], &json!(port));
            prop_assert_eq!(&spec["type"], if *headless { "Headless" } else { "ClusterSetIP" });
        }
        let mut seen = BTreeSet::new();
        for slice in plan.slices.values() {
            for endpoint in slice["endpoints"].as_array().unwrap() {
                let source = slice["metadata"]["labels"][SOURCE_CLUSTER].to_string();
                prop_assert!(seen.insert((source, slice["ports"].to_string(), endpoint["addresses"].to_string())));
            }
        }
    }
}

#[test]
fn the_address_of_an_import_is_in_a_family_that_its_endpoints_have() {
    for (endpoints, address, family, is_kept) in [
        (&["[fd00::1]:80"][..], "10.96.0.9", "IPv6", false),
        (&["[fd00::1]:80"], "fd00:96::9", "IPv6", true),
        (&[], "fd00:96::9", "IPv6", true),
    ] {
        let mut world = World::new();
        world.exports("use1-b", export(5, 80), endpoints);
        let derived = world.plan().services.pop_first().unwrap().0;
        world.given.addresses.insert(derived.clone(), vec![address.to_owned()]);
        let plan = world.plan();
        let import = &checkout_import(&plan)["spec"];
        assert_eq!([&plan.services[&derived].1["spec"]["ipFamilies"], &import["ipFamilies"]], [&json!([family]); 2]);
        assert_eq!(import["ips"] == json!([address]), is_kept);
    }
}

#[test]
fn differing_sets_of_ports_conflict() {
    let (mut world, mut more) = (World::new(), export(6, 80));
    more.ports.push(ExportedPort { name: Some("admin".to_owned()), ..export(6, 81).ports.remove(0) });
    world.exports("use1-b", export(5, 80), &[]);
    world.exports("use1-c", more, &[]);
    let Conflict { reason, message } = &world.conflicts()[&checkout()];
    assert!(reason == "PortConflict" && message.starts_with("cluster use1-b lacks port admin 81/TCP;"), "{message}");
}
