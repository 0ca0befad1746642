use portolan_core::networks::EnvoySpec;

use super::*;

fn address(number: u8) -> IpAddr {
    [127, 0, 0, number].into()
}

fn envoy(number: u8) -> Role {
    Role::Network(EnvoySpec {
        address: address(number),
        inbound_port: 443,
        proxy_port: None,
        files: Default::default(),
    })
}

fn cart(port: u16) -> ServicePort {
    ServicePort { service: "cart.shop".parse().unwrap(), port }
}

fn west() -> ClusterName {
    "west".parse().unwrap()
}

/// Each of `streams` has ACKed all assigned ports, and these ports of cart.shop on its port 443.
fn merge(state: &mut State, streams: &[(Role, &[u16])], others: &[State]) {
    let carried = |(_, ports): &(Role, &[u16])| Carried {
        inbound: [(443, ports.iter().copied().map(cart).collect())].into(),
        outbound: state.ports.destinations.keys().copied().collect(),
    };
    let carried = Vec::from_iter(streams.iter().map(carried));
    state.merge(&Vec::from_iter(streams.iter().map(|(role, _)| role).zip(&carried)), others, &[443].into(), |_| true);
}

/// Two Envoys that reach west. Only the first has ACKed port 81.
fn running() -> State {
    let mut state = State::default();
    state.ports.assign([&Destination { cluster: west(), port: cart(80) }].into(), Instant::now());
    merge(&mut state, &[(envoy(1), &[80, 81]), (envoy(2), &[80])], &[]);
    assert!(state.observed(&west()).is_none(), "an ACK alone proves no path");
    state.targets(&[west()]).into_iter().for_each(|target| assert!(state.probed(target, Answer::Ok)));
    state
}

fn used(state: &State) -> Vec<IpAddr> {
    state.outbound().into_values().flatten().map(|it| it.ip()).collect()
}

fn stored(state: &State) -> State {
    serde_json::from_value(serde_json::json!(state)).unwrap()
}

#[test]
fn a_port_is_admitted_once_every_working_envoy_has_it() {
    let mut state = running();
    assert_eq!(*state.published(&[]).admitted, [cart(80)].into());
    state.probed((address(2), None), Answer::Refused);
    assert_eq!(*state.published(&[]).admitted, [cart(80), cart(81)].into());
}

#[test]
fn a_silent_cluster_keeps_its_network_gateway_until_its_addresses_change() {
    let text = "{apiVersion: portolan.dev/v1alpha1, kind: Topology, metadata: {name: t}, spec: {regions: [{name: r, zones: [z], \
                clusters: [{name: west, gateways: ['gw.test:15443'], controlPlane: {address: w.test, voter: true}}]}]}}";
    let topology = portolan_topology::topology::Topology::parse("topology", text).unwrap().0;
    let (mut cluster, mut state, mut new) =
        (topology.cluster(&west()).unwrap().clone(), State::default(), State::default());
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
        assert_eq!((state.published(&[]), state.outbound()), (first.published(&[]), first.outbound()));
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
    let published = state.published(&[]);
    assert_eq!((published.inbound, published.reaches.len(), used(&state)), (Inbound::Managed, 0, vec![address(1)]));
}

#[test]
fn a_gateway_on_the_listed_port_admits_what_its_envoys_at_all_replicas_have() {
    let edge = Role::Gateway("shop/edge".parse().unwrap());
    let (mut state, mut other) = (running(), [State::default()]);
    merge(&mut other[0], &[(edge.clone(), &[81, 82, 83])], &[]);
    merge(&mut state, &[(edge.clone(), &[80, 81]), (edge.clone(), &[80, 81, 82])], &other);
    let published = state.published(&other);
    assert_eq!((published.inbound, &*published.admitted), (Inbound::Routes, &[cart(81)].into()));
    state.merge(&[(&edge, &Carried::default())], &[], &[443].into(), |_| true);
    assert_eq!(state.published(&[]).inbound, Inbound::Managed);
}
