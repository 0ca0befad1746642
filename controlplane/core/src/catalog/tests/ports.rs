//! Ports that differ between clusters, and the notes about a service.

use std::sync::Arc;

use portolan_topology::names::ServicePort;
use portolan_topology::service::{EndpointsByZone, LocalService, Port};

use super::world::{cluster, local_service, remote_service};
use super::*;
use crate::catalog::details::Details;
use crate::catalog::{PlanKey, notes};

/// Parses `grpc:80 90`.
fn ports(text: &str) -> Vec<Port> {
    let port = |text: &str| {
        let (name, number) = text.split_once(':').map_or((None, text), |(name, number)| (Some(name.into()), number));
        Port { number: number.parse().unwrap(), name }
    };
    text.split(' ').map(port).collect()
}

/// The local cluster has no endpoints. Each port of `west-a` has one, whose target port is the port's number.
fn world(east: &str, west: &str) -> World {
    let mut world = World::new();
    let endpoints = ports(east).iter().map(|port| (port.number, zones(&[]))).collect();
    let own = LocalService { ports: ports(east), endpoints, ..local_service("a.shop", zones(&[])) };
    Arc::make_mut(&mut world.inputs.local).services.insert(service("a.shop"), Arc::new(own));
    for Port { number, .. } in ports(west) {
        let endpoints = zones(&[("w1", &[&format!("10.2.0.1:{number}")])]);
        let key = (cluster("west-a"), ServicePort { service: service("a.shop"), port: number });
        Arc::make_mut(&mut world.inputs.remote).lists.insert(key, Arc::new(list(endpoints)));
    }
    let mut gossiped = remote_service(&zones(&[("w1", &["10.2.0.1:1"])]));
    gossiped.ports = ports(west);
    world.update_remote("west-a", |west| drop(west.services.insert(service("a.shop"), gossiped.into())));
    world
}

fn notes_of(world: &World) -> Vec<String> {
    notes::all(&world.inputs, &Details::default()).into_values().flatten().collect()
}

#[test]
fn a_call_reaches_the_same_port_in_another_cluster_or_none() {
    let grpc = || PortRef::Name("grpc".into());
    for (east, west, port, reached) in [
        ("grpc:80", "grpc:90", PortRef::First, Some(90)),
        ("grpc:80", "grpc:90", PortRef::Number(80), Some(90)),
        ("80", "90", PortRef::First, Some(90)),
        ("grpc:80 admin:90", "admin:80 grpc:90", grpc(), Some(90)),
        ("grpc:80 admin:90", "admin:80 grpc:90", PortRef::Number(90), Some(80)),
        ("grpc:80 admin:90", "admin:80", grpc(), None),
        ("grpc:80", "admin:80 web:81", grpc(), None),
        ("admin:80", "grpc:80 admin:90", grpc(), None),
        ("api:80", "grpc:80", PortRef::First, Some(80)),
        ("api:80", "grpc:80", grpc(), Some(80)),
        ("80", "grpc:80 admin:90", PortRef::First, Some(80)),
    ] {
        let mut world = world(east, west);
        let shown = world.shown(Query { port: port.clone(), ..query("a.shop", "e1/east-a") });
        let found = shown.first().and_then(|line| line.rsplit_once(':')).map(|(_, port)| port.parse::<u16>().unwrap());
        assert_eq!(found, reached, "{east} / {west} / {port:?}: {shown:?}");
        assert!(reached.is_none_or(|port| world.wanted().iter().any(|wanted| wanted.port == port)));
        assert!(!notes_of(&world).is_empty(), "{east} / {west}");
    }
}

#[test]
fn conflicts_and_unknown_zones_are_named() {
    assert_eq!(notes_of(&world("grpc:80 admin:90", "admin:90 grpc:80")), [""; 0]);
    assert_eq!(
        notes_of(&world("grpc:80 admin:81", "grpc:90")),
        [
            "port conflict: admin:81 in east-a has no counterpart in west-a, which gets no calls to it",
            "port conflict: grpc:80 in east-a and grpc:90 in west-a are treated as the same port",
        ]
    );
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"]), ("E1", &["10.0.0.2:80"])]);
    assert_eq!(
        notes_of(&world),
        ["endpoints in zone `E1` are treated as having no zone; add it to cluster east-a in the topology"]
    );
}

/// `a.shop` has the ports 80 and 90. Its only pods are in `owner`, which gossips the counts of the port `counted`. Each
/// port's endpoints are in the owner's first zone.
struct Uneven {
    world: World,
    owner: &'static str,
    lists: [(u16, EndpointsByZone); 2],
}

impl Uneven {
    fn new(owner: &'static str, endpoints: [&[&str]; 2], counted: u16) -> Self {
        let zone = if owner == "far-a" { "f1" } else { "w1" };
        let in_zone = |all: &[&str]| if all.is_empty() { zones(&[]) } else { zones(&[(zone, all)]) };
        let lists = [(80, in_zone(endpoints[0])), (90, in_zone(endpoints[1]))];
        let mut gossiped = remote_service(&lists[usize::from(counted == 90)].1);
        gossiped.ports = ports("admin:80 grpc:90");
        for state in gossiped.zones.values_mut() {
            state.capacity = Some(100.0 * f64::from(state.endpoints.ready));
        }
        let mut world = World::new();
        world.update_remote(owner, |remote| drop(remote.services.insert(service("a.shop"), gossiped.into())));
        Self { world, owner, lists }
    }

    fn query(port: u16) -> Query {
        Query { port: PortRef::Number(port), ..query("a.shop", "e1/east-a") }
    }

    /// Delivers the lists that the catalog asks the owner for, and drops the others.
    fn fetch(&mut self) {
        let wanted = self.world.core.plans.wanted_from().borrow().clone();
        let region = self.world.inputs.topology.cluster(&cluster(self.owner)).unwrap().region.clone();
        let lists = self.lists.iter().filter_map(|(port, endpoints)| {
            let port = ServicePort { service: service("a.shop"), port: *port };
            let is_wanted = wanted.get(&port)?.contains(&region);
            is_wanted.then(|| ((cluster(self.owner), port), Arc::new(list(endpoints.clone()))))
        });
        Arc::make_mut(&mut self.world.inputs.remote).lists = lists.collect();
        self.world.apply();
        self.world.wait(seconds(10));
    }

    /// The ready and listed endpoints that get the calls to `port`, once that has settled.
    fn serving(mut self, port: u16) -> Option<(u32, u32)> {
        let served = self.world.watch(Self::query(port));
        let mut seen = Vec::new();
        for _ in 0..6 {
            self.fetch();
            let served = world::present(&served.borrow());
            let first = served.plan.priorities.iter().flatten().find(|it| it.share > 0.0);
            seen.push(first.map(|it| (it.ready, it.total)));
        }
        assert!(seen[2..].iter().all(|it| *it == seen[5]), "it flaps: {seen:?}");
        seen[5]
    }
}

const THREE: &[&str] = &["10.2.0.1:1", "10.2.0.2:1", "10.2.0.3:1"];

#[test]
fn each_port_fails_over_to_the_pods_that_have_it() {
    let (one, unready, third): (&[&str], &[&str], &[&str]) =
        (&["10.2.0.9:1"], &["10.2.0.9:1!"], &["10.2.0.1:1", "10.2.0.2:1!", "10.2.0.3:1!"]);
    let mut wrong = Vec::new();
    // Earlier releases count the first port, and this one the port with the most ready endpoints.
    for (endpoints, counted, expected) in [
        ([&[][..], THREE], &[80, 90][..], [None, Some((3, 3))]),
        ([THREE, &[]], &[80], [Some((3, 3)), None]),
        ([one, THREE], &[80, 90], [Some((1, 1)), Some((3, 3))]),
        ([one, third], &[80], [Some((1, 1)), Some((1, 3))]),
        ([unready, THREE], &[80, 90], [None, Some((3, 3))]),
        ([THREE, unready], &[80], [Some((3, 3)), None]),
    ] {
        for (owner, counted) in
            ["west-a", "far-a"].into_iter().flat_map(|it| counted.iter().map(move |port| (it, port)))
        {
            let found = [80, 90].map(|port| Uneven::new(owner, endpoints, *counted).serving(port));
            if found != expected {
                wrong.push(format!("{endpoints:?} in {owner}, which counts port {counted}: {found:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn the_first_answer_waits_for_a_port_that_gossip_does_not_count() {
    let mut uneven = Uneven::new("west-a", [&[], THREE], 80);
    let served = uneven.world.watch(Uneven::query(90));
    assert_eq!(shown(&served.borrow()), ["?"]);
    uneven.fetch();
    assert_eq!(shown(&served.borrow()), ["0 w1/west-a 100% 10.2.0.1:1 10.2.0.2:1 10.2.0.3:1"]);
}

#[test]
fn a_port_has_the_capacity_of_its_own_pods() {
    for (counted, port, capacity) in [(80, 90, 300.0), (90, 80, 100.0)] {
        let mut uneven = Uneven::new("west-a", [&["10.2.0.9:1"], THREE], counted);
        let _served = uneven.world.watch(Uneven::query(port));
        uneven.fetch();
        let key =
            PlanKey { service: service("a.shop"), port, scope: NameScope::Federation, client: place("e1/east-a") };
        assert_eq!(uneven.world.core.basis(&key, uneven.world.now).loads[0].capacity, Some(capacity));
    }
}
