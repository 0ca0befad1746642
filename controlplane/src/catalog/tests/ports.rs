//! Ports that differ between clusters, and the notes about a service.

use std::sync::Arc;

use portolan_topology::names::ServicePort;
use portolan_topology::service::{LocalService, Port};

use super::world::{cluster, facts, local_service};
use super::*;
use crate::catalog::details::Details;
use crate::catalog::notes;

/// Parses `grpc:80 90`.
fn ports(text: &str) -> Vec<Port> {
    let port = |text: &str| {
        let (name, number) = text.split_once(':').map_or((None, text), |(name, number)| (Some(name.into()), number));
        Port { number: number.parse().unwrap(), name }
    };
    text.split(' ').map(port).collect()
}

/// The own cluster has no endpoints. Each port of `west-a` has one, whose target port is the port's number.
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
    let mut facts = facts(&zones(&[("w1", &["10.2.0.1:1"])]));
    facts.ports = ports(west);
    world.told("west-a", |west| drop(west.services.insert(service("a.shop"), facts)));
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
