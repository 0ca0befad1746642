use portolan_core::networks::{EnvoySpec, Networks, Platform};

use super::*;
use crate::networks::records;

fn address(number: u8) -> IpAddr {
    [127, 0, 0, number].into()
}

fn envoy(number: u8) -> Role {
    Role::Network(EnvoySpec {
        address: address(number),
        addresses: Vec::new(),
        inbound_port: 443,
        proxy_port: None,
        files: Default::default(),
        platform: Platform::Linux,
    })
}

fn cart(port: u16) -> ServicePort {
    ServicePort { service: "cart.shop".parse().unwrap(), port }
}

fn west() -> ClusterName {
    "west".parse().unwrap()
}

/// A load balancer's.
fn listed(port: u16) -> [String; 1] {
    [format!("gw.test:{port}")]
}

fn cluster(port: u16) -> Cluster {
    let text = "{apiVersion: portolan.dev/v1alpha1, kind: Topology, metadata: {name: t}, spec: {regions: [{name: r, zones: [z], \
                clusters: [{name: west, controlPlane: {address: w.test, voter: true}}]}]}}";
    let mut cluster =
        portolan_topology::topology::Topology::parse("topology", text).unwrap().0.cluster(&west()).unwrap().clone();
    cluster.gateways = listed(port).into();
    cluster
}

/// Each of `streams` has ACKed all assigned ports, and these ports of cart.shop on its port 443.
fn merge(state: &mut State, streams: &[(Role, &[u16])], others: &[State]) {
    let carried = |(_, ports): &(Role, &[u16])| Carried {
        inbound: [(443, ports.iter().copied().map(cart).collect())].into(),
        outbound: state.ports.destinations.keys().copied().collect(),
        ..Carried::default()
    };
    let carried = Vec::from_iter(streams.iter().map(carried));
    let streams = Vec::from_iter(streams.iter().zip(&carried).map(|((role, _), carried)| (role, None, carried)));
    state.merge(&streams, others, &listed(443), |_| true);
}

/// Two Envoys that reach west. Only the first has ACKed port 81.
fn running() -> State {
    let mut state = State::default();
    state.ports.assign([&Destination::new(west(), cart(80))].into(), &[].into(), Instant::now());
    merge(&mut state, &[(envoy(1), &[80, 81]), (envoy(2), &[80])], &[]);
    assert!(state.observed(&west()).is_none(), "an ACK alone proves no path");
    state.targets(&[west()]).into_iter().for_each(|target| assert!(state.probed(target, Answer::Ok)));
    state
}

fn used(state: &State) -> Vec<IpAddr> {
    state.outbound(&[].into()).into_values().flatten().map(|it| it.ip()).collect()
}

fn stored(state: &State) -> State {
    serde_json::from_value(serde_json::json!(state)).unwrap()
}

#[test]
fn a_port_is_admitted_once_every_working_envoy_has_it() {
    let mut state = running();
    assert_eq!(*state.published(&[], &listed(443)).admitted, [cart(80)].into());
    state.probed((address(2), None), Answer::Refused);
    assert_eq!(*state.published(&[], &listed(443)).admitted, [cart(80), cart(81)].into());
}

#[test]
fn a_silent_cluster_keeps_its_network_gateway_until_its_addresses_change() {
    let (mut cluster, mut state, mut new) = (cluster(15443), State::default(), State::default());
    assert_eq!(state.remembered(&cluster), None);
    state.remember(&[&cluster]);
    merge(&mut new, &[], &[stored(&state)]);
    assert_eq!(new.remembered(&cluster), Some(Gateways { inbound: Inbound::Managed, ..Gateways::default() }));
    cluster.gateways = vec!["gw.test:8443".to_owned()];
    assert_eq!(new.remembered(&cluster), None);
}

#[test]
fn a_restarted_or_new_replica_serves_the_same_without_a_stream() {
    let first = running();
    let (mut restarted, mut new) = (stored(&first), State::default());
    merge(&mut restarted, &[], &[]);
    merge(&mut new, &[], &[stored(&restarted)]);
    for state in [restarted, new] {
        assert_eq!(
            (state.published(&[], &listed(443)), state.outbound(&[].into())),
            (first.published(&[], &listed(443)), first.outbound(&[].into()))
        );
    }
}

#[test]
fn a_path_is_left_after_two_failures_and_returns_slowly() {
    let mut state = running();
    for (answer, times, expected) in [
        (Answer::Silent, 1, 2),
        (Answer::Ok, 1, 2),
        (Answer::Silent, 2, 1),
        (Answer::Ok, SUCCESSES - 1, 1),
        (Answer::Ok, 1, 2),
    ] {
        (0..times).for_each(|_| _ = state.probed((address(2), Some(west())), answer));
        assert_eq!(used(&state), [1, 2].map(address)[..expected]);
    }
}

#[test]
fn the_last_envoy_is_remembered_and_stays_the_last_resort() {
    let (mut state, start) = (running(), Instant::now());
    merge(&mut state, &[], &[]);
    for number in [2, 1] {
        state.probed((address(number), None), Answer::Refused);
        [start, start + FORGET].into_iter().for_each(|now| state.expire(&[west()], now));
    }
    let published = state.published(&[], &listed(443));
    assert_eq!((published.inbound, published.reaches.len(), used(&state)), (Inbound::Managed, 0, vec![address(1)]));
}

#[test]
fn a_gateway_on_the_listed_port_admits_what_its_envoys_at_all_replicas_have() {
    let edge = Role::Gateway("shop/edge".parse().unwrap());
    let (mut state, mut other) = (running(), [State::default()]);
    merge(&mut other[0], &[(edge.clone(), &[81, 82, 83])], &[]);
    merge(&mut state, &[(edge.clone(), &[80, 81]), (edge.clone(), &[80, 81, 82])], &other);
    let published = state.published(&other, &listed(443));
    assert_eq!((published.inbound, &*published.admitted), (Inbound::Routes, &[cart(81)].into()));
    state.merge(&[(&edge, None, &Carried::default())], &[], &listed(443), |_| true);
    assert_eq!(state.published(&[], &listed(443)).inbound, Inbound::Managed);
}

#[test]
fn a_replica_without_its_stream_forgets_a_gateway_that_is_no_longer_listed() {
    let (mut follower, mut other) = (running(), [State::default()]);
    merge(&mut other[0], &[(Role::Gateway("shop/edge".parse().unwrap()), &[80])], &[]);
    merge(&mut follower, &[], &other);
    assert_eq!(follower.published(&other, &listed(443)).inbound, Inbound::Routes);
    follower.merge(&[], &other, &listed(15443), |_| true);
    assert_eq!(follower.published(&other, &listed(15443)).inbound, Inbound::Managed);
}

#[test]
fn a_network_gateway_wins_once_another_cluster_finds_it_at_the_listed_address() {
    for (probed, probes, expected) in
        [(443, SUCCESSES, Inbound::Managed), (443, 1, Inbound::Routes), (15443, SUCCESSES, Inbound::Routes)]
    {
        let (mut state, mut caller) = (running(), running());
        merge(&mut state, &[(Role::Gateway("shop/edge".parse().unwrap()), &[80])], &[]);
        assert!(state.published(&[], &listed(443)).has_unconfirmed);
        caller.locate(&cluster(1), &[&cluster(probed)], [].iter());
        (0..probes).for_each(|_| _ = caller.probed((address(1), Some(west())), Answer::Ok));
        state.locate(&cluster(443), &[], [caller.published(&[], &[])].iter());
        assert_eq!(stored(&state).published(&[], &listed(443)).inbound, expected);
    }
}

#[test]
fn a_new_publisher_continues_from_the_last_switch_of_tunnels() {
    let (mut old, mut new) = (running(), running());
    old.switch(&[cart(80), cart(82)].into());
    merge(&mut new, &[], std::slice::from_ref(&old));
    assert_eq!(new.published(&[], &listed(443)).alternate, [cart(80)].into());
    new.switch(&[cart(80)].into());
    merge(&mut new, &[], &[old]);
    assert_eq!(new.published(&[], &listed(443)).alternate, [].into());
}

#[test]
fn a_route_is_kept_only_if_the_caller_has_its_port_and_every_envoy_of_the_peer_has_it() {
    let routed = Destination { dialed: Some(cart(90)), ..Destination::new(west(), cart(80)) };
    for (has_port, envoys, is_lost) in [(false, 2, true), (true, 1, true), (true, 2, false)] {
        let mut peer = running();
        peer.envoys.values_mut().take(envoys).for_each(|it| it.acked.inherited = [(cart(80), cart(90))].into());
        let gossiped = records::decode(&records::encode(&peer.published(&[], &listed(443)))).unwrap();
        let ports = [Destination::new(west(), cart(80))].into_iter().chain(has_port.then(|| routed.clone()));
        let outbound = ports.map(|it| (it, Vec::new())).collect();
        let networks = Networks { clusters: [(west(), gossiped)].into(), outbound };
        assert_eq!(networks.loses_route(&west(), &cart(80).service, &cart(90)), is_lost, "{has_port} {envoys}");
    }
}
