use std::net::IpAddr;
use std::num::NonZeroU32;

use portolan_topology::service::{Health, Port};
use portolan_topology::topology::Topology;
use proptest::prelude::*;

use super::*;
use crate::source::objects::{Location, Service, Settings, Slice, SliceEndpoint, SlicePort};

fn name(name: &str) -> Name {
    Name { namespace: "shop".into(), name: name.into() }
}

fn object<P>(id: &str, kept: P) -> Object<P> {
    Object { name: name(id), uid: None, projected: Projected { kept: Ok(Some(kept)), odd: Vec::new() } }
}

fn bad<P>(id: &str) -> Object<P> {
    Object { name: name(id), uid: None, projected: Projected { kept: Err("it is broken".into()), odd: Vec::new() } }
}

fn service(id: &str, weight: Option<u32>) -> ServiceObject {
    let joined = Service {
        unapplied: Default::default(),
        id: ServiceId::new(id, "shop").unwrap(),
        families: [None; 2],
        ports: vec![Port { number: 80, name: None }],
        settings: Settings { weight: weight.and_then(NonZeroU32::new), capacity: None, warmup: None, shard: None },
    };
    ServiceObject { joined, cleartext_http2: Vec::new() }
}

/// A slice of `of` with a Pod `p` behind its one endpoint, at 10.1.0.`last`.
fn slice(of: &str, last: u8, health: Health) -> SliceObject {
    let location = Location { zone: None, node: Some("n".into()) }.into();
    let endpoint = SliceEndpoint { address: IpAddr::from([10, 1, 0, last]), health, location, pod: Some("p".into()) };
    let ports = vec![SlicePort { name: None, number: 8080 }];
    let joined =
        Slice { hosts: [].into(), service: ServiceId::new(of, "shop").unwrap(), ports, endpoints: vec![endpoint] };
    SliceObject { joined, uid: Some("its uid".into()) }
}

fn listed<P>(make: fn(Event<Object<P>>) -> Update, objects: Vec<Object<P>>) -> Vec<Update> {
    let objects = objects.into_iter().map(Event::InitApply);
    [Event::Init].into_iter().chain(objects).chain([Event::InitDone]).map(make).collect()
}

fn take(state: &mut State, updates: impl IntoIterator<Item = Update>) {
    updates.into_iter().for_each(|update| drop(state.take(update, Timestamp::UNIX_EPOCH)));
}

/// One service `a` with one endpoint.
fn synced() -> State {
    let mut state = State::new("kube".into(), Watched::default());
    take(&mut state, listed(Update::Service, vec![object("a", service("a", None))]));
    take(&mut state, listed(Update::Slice, vec![object("a-1", slice("a", 1, Health::Ready))]));
    take(&mut state, listed(Update::Node, vec![]));
    state
}

/// One line per endpoint, such as `a.shop 10.1.0.1:8080 Ready 1`, and one per service without endpoints.
fn shown(services: &LocalServices) -> Vec<String> {
    let mut lines = Vec::new();
    for (id, service) in &services.services {
        let endpoints: Vec<_> = service.endpoints[&80].values().flatten().collect();
        if endpoints.is_empty() {
            lines.push(id.to_string());
        }
        for endpoint in endpoints {
            lines.push(format!("{id} {} {:?} {}", endpoint.address, endpoint.health, endpoint.weight));
        }
    }
    lines
}

#[test]
fn nothing_is_shown_before_everything_is_listed() {
    let mut state = State::new("kube".into(), Watched::default());
    take(&mut state, listed(Update::Service, vec![object("a", service("a", None))]));
    assert_eq!(state.services(), None);
    take(&mut state, listed(Update::Slice, vec![object("a-1", slice("a", 1, Health::Ready))]));
    assert_eq!(state.services(), None);
    take(&mut state, listed(Update::Node, vec![]));
    assert_eq!(shown(&state.services().unwrap()), ["a.shop 10.1.0.1:8080 Ready 1"]);
    assert_eq!(state.services(), None, "told once");
}

#[test]
fn a_relist_counts_once_it_is_complete_and_one_that_breaks_never() {
    let mut state = synced();
    state.services();
    take(
        &mut state,
        [Update::Slice(Event::Init), Update::Failed(Kind::EndpointSlice, Failure::Unreachable("gone".into()))],
    );
    assert_eq!(state.services(), None);
    take(&mut state, listed(Update::Slice, vec![object("a-1", slice("a", 1, Health::Ready))]));
    assert_eq!(state.services(), None, "the same as before");
    take(&mut state, [Update::Slice(Event::Init)]);
    assert_eq!(state.services(), None);
    take(&mut state, [Update::Slice(Event::InitDone)]);
    assert_eq!(shown(&state.services().unwrap()), ["a.shop"]);
}

#[test]
fn slices_of_a_deleted_service_wait_for_it() {
    let mut state = synced();
    take(&mut state, [Update::Service(Event::Delete(object("a", service("a", None))))]);
    assert_eq!(shown(&state.services().unwrap()), Vec::<String>::new());
    take(&mut state, [Update::Service(Event::Apply(object("a", service("a", Some(3)))))]);
    assert_eq!(shown(&state.services().unwrap()), ["a.shop 10.1.0.1:8080 Ready 3"]);
}

#[test]
fn slices_that_stay_without_their_service_are_named() {
    let mut state = synced();
    state.services();
    let at = |seconds| Timestamp::from_second(seconds).unwrap();
    let heard = |state: &mut State, seconds| {
        state.take(Update::Answered(Kind::Service), at(seconds));
        state.status().warnings
    };
    state.take(Update::Service(Event::Delete(object("a", service("a", None)))), at(100));
    state.services();
    assert!(heard(&mut state, 129).is_empty(), "they go after it");
    let named = "its Service `a.shop` is missing or invalid, so its endpoints are ignored";
    assert_eq!(heard(&mut state, 130), [("EndpointSlice shop/a-1".to_owned(), named.to_owned())].into());
    // Without the uid `kubectl describe` would not show the Event.
    let about: Vec<_> = state.notes().objects.into_iter().map(|(about, _)| about.uid).collect();
    assert_eq!(about, [Some("its uid".to_owned())]);
    state.take(Update::Service(Event::Apply(object("a", service("a", None)))), at(140));
    state.services();
    assert!(heard(&mut state, 200).is_empty());
    // A slice that is deleted with its Service causes no warning.
    state.take(Update::Service(Event::Delete(object("a", service("a", None)))), at(300));
    state.take(Update::Slice(Event::Delete(object("a-1", slice("a", 1, Health::Ready)))), at(300));
    state.services();
    assert!(heard(&mut state, 400).is_empty());
}

#[test]
fn an_object_that_turns_bad_keeps_its_last_good_state_and_is_named() {
    let mut state = synced();
    state.services();
    take(&mut state, [Update::Slice(Event::Apply(bad("a-1"))), Update::Service(Event::Apply(bad("b")))]);
    assert_eq!(state.services(), None);
    let warnings = state.status().warnings;
    assert_eq!(warnings["EndpointSlice shop/a-1"], "it is broken; its last valid state remains in effect");
    assert_eq!(warnings["Service shop/b"], "it is broken; the object is ignored");
    // Relisting the same objects gives the same warnings.
    take(&mut state, listed(Update::Slice, vec![bad("a-1")]));
    assert_eq!((state.services(), state.status().warnings), (None, warnings));
    take(&mut state, [Update::Slice(Event::Delete(bad("a-1"))), Update::Service(Event::Delete(bad("b")))]);
    assert_eq!(shown(&state.services().unwrap()), ["a.shop"]);
    assert!(state.status().warnings.is_empty());
}

#[test]
fn what_services_do_without_may_be_forbidden() {
    let mut state = State::new("kube".into(), Watched::default());
    take(&mut state, listed(Update::Service, vec![object("a", service("a", None))]));
    take(&mut state, [Update::Failed(Kind::Node, Failure::Forbidden("no".into()))]);
    assert_eq!(state.services(), None);
    take(&mut state, listed(Update::Slice, vec![]));
    assert!(state.services().unwrap().synced);
    let errors = state.status().errors;
    assert_eq!(errors["nodes"], "nodes are forbidden: allow get, list and watch in RBAC (no)");

    let mut state = State::new("kube".into(), Watched::default());
    take(&mut state, listed(Update::Service, vec![object("a", service("a", None))]));
    take(&mut state, listed(Update::Node, vec![]));
    take(&mut state, [Update::Failed(Kind::EndpointSlice, Failure::Forbidden("no".into()))]);
    assert_eq!(state.services(), None, "without slices nothing is known");
    assert!(!state.status().synced);
}

#[test]
fn silence_is_reported_with_its_age_until_there_is_an_answer() {
    let mut state = synced();
    let [answer, given_up, later] = [1, 41, 42].map(|second| Timestamp::from_second(second).unwrap());
    state.take(Update::Answered(Kind::EndpointSlice), answer);
    let failure = || Update::Failed(Kind::EndpointSlice, Failure::Unreachable("connection refused".into()));
    assert_eq!(state.take(failure(), given_up).len(), 1);
    assert!(state.take(failure(), later).is_empty(), "told once");
    assert_eq!(state.status().silent_since, Some(answer), "a watch that hangs is silent before it is given up");
    state.take(Update::Slice(Event::Init), later);
    assert_eq!(state.status().silent_since, Some(answer), "a question is no answer");
    // A resumed watch recovers without any object event.
    assert_eq!(
        state.take(Update::Answered(Kind::EndpointSlice), later),
        ["kube: the watch of endpointslices.discovery.k8s.io has recovered"]
    );
    assert_eq!(state.status().silent_since, None);
}

#[test]
fn who_forbids_a_type_or_does_not_have_it_is_not_silent() {
    for answer in [Failure::Forbidden("no".into()), Failure::Missing] {
        let mut state = State::new("kube".into(), Watched::default());
        let mut fails = |failure: &Failure, second| {
            let at = Timestamp::from_second(second).unwrap();
            state.take(Update::Failed(Kind::HttpRoute, failure.clone()), at);
            state.status().silent_since.map(Timestamp::as_second)
        };
        assert_eq!(fails(&answer, 10), None);
        assert_eq!(fails(&answer, 900), None);
        let gone = Failure::Unreachable("connection refused".into());
        assert_eq!(fails(&gone, 910), Some(900), "{answer:?} was the last answer");
        assert_eq!(fails(&gone, 920), Some(900));
    }
}

#[test]
fn what_was_seen_grows_old_when_it_is_forbidden_or_its_type_goes() {
    for failure in [Failure::Forbidden("no".into()), Failure::Missing] {
        let mut state = synced();
        let [seen, first, later] = [1, 10, 900].map(|second| Timestamp::from_second(second).unwrap());
        state.take(Update::Answered(Kind::EndpointSlice), seen);
        for at in [first, later] {
            state.take(Update::Failed(Kind::EndpointSlice, failure.clone()), at);
            assert_eq!(state.status().silent_since, Some(seen), "{failure:?}");
        }
    }
}

#[test]
fn weights_of_pods_and_zones_of_nodes_move_what_they_concern() {
    let mut state = synced();
    state.services();
    let weight = NonZeroU32::new(5).unwrap();
    take(
        &mut state,
        [Update::Pod(Event::Apply(object("p", Settings { weight: Some(weight), ..Settings::default() })))],
    );
    assert_eq!(shown(&state.services().unwrap()), ["a.shop 10.1.0.1:8080 Ready 5"]);
    take(&mut state, listed(Update::Pod, vec![]));
    assert_eq!(shown(&state.services().unwrap()), ["a.shop 10.1.0.1:8080 Ready 1"]);
    let node = Name { namespace: "".into(), name: "n".into() };
    let zone: ZoneName = "z-1".parse().unwrap();
    let projected = Projected { kept: Ok(Some(zone.clone())), odd: Vec::new() };
    take(&mut state, [Update::Node(Event::Apply(Object { name: node, uid: None, projected }))]);
    let services = state.services().unwrap();
    assert!(services.services.values().next().unwrap().endpoints[&80].contains_key(&Some(zone)));
}

#[derive(Debug, Clone)]
enum Op {
    Service(u8, Option<u32>),
    ServiceGone(u8),
    Slice(u8, u8, u8),
    SliceGone(u8),
    Look,
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let op = prop_oneof![
        (0..3_u8, proptest::option::of(1..5_u32)).prop_map(|(id, weight)| Op::Service(id, weight)),
        (0..3_u8).prop_map(Op::ServiceGone),
        (0..4_u8, 0..3_u8, 1..4_u8).prop_map(|(id, of, last)| Op::Slice(id, of, last)),
        (0..4_u8).prop_map(Op::SliceGone),
        Just(Op::Look),
    ];
    proptest::collection::vec(op, 0..40)
}

proptest! {
    /// Any sequence of changes gives the same result as one listing of the final state.
    #[test]
    fn changes_come_to_the_same_as_a_listing(ops in ops()) {
        let (mut services, mut slices) = (BTreeMap::new(), BTreeMap::new());
        let mut state = State::new("kube".into(), Watched::default());
        take(&mut state, listed(Update::Service, vec![]));
        take(&mut state, listed(Update::Slice, vec![]));
        take(&mut state, listed(Update::Node, vec![]));
        let mut last = state.services().unwrap();
        for op in ops {
            let update = match op {
                Op::Service(id, weight) => {
                    let id = id.to_string();
                    services.insert(id.clone(), service(&id, weight));
                    Update::Service(Event::Apply(object(&id, service(&id, weight))))
                }
                Op::ServiceGone(id) => {
                    services.remove(&id.to_string());
                    Update::Service(Event::Delete(bad(&id.to_string())))
                }
                Op::Slice(id, of, at) => {
                    let (id, slice) = (id.to_string(), slice(&of.to_string(), at, Health::Ready));
                    slices.insert(id.clone(), slice.clone());
                    Update::Slice(Event::Apply(object(&id, slice)))
                }
                Op::SliceGone(id) => {
                    slices.remove(&id.to_string());
                    Update::Slice(Event::Delete(bad(&id.to_string())))
                }
                Op::Look => {
                    last = state.services().unwrap_or(last);
                    continue;
                }
            };
            take(&mut state, [update]);
        }
        last = state.services().unwrap_or(last);
        let mut fresh = State::new("kube".into(), Watched::default());
        take(&mut fresh, listed(Update::Service, services.iter().map(|(id, kept)| object(id, kept.clone())).collect()));
        take(&mut fresh, listed(Update::Slice, slices.iter().map(|(id, kept)| object(id, kept.clone())).collect()));
        take(&mut fresh, listed(Update::Node, vec![]));
        prop_assert_eq!(&last, &fresh.services().unwrap());
    }
}

#[test]
fn a_node_in_a_zone_that_the_topology_does_not_give_the_cluster_is_named() {
    let topology = |zones: &str| {
        let text = format!(
            "\
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {{name: t}}
spec:
  regions:
  - name: east
    zones: [z-1, z-2]
    clusters: [{{name: one, zones: [{zones}], controlPlane: {{address: a.test, voter: true}}}}]
"
        );
        Topology::parse("topology.yaml", &text).unwrap().0
    };
    let node = |zone: &str| {
        let name = Name { namespace: "".into(), name: "n".into() };
        let projected = Projected { kept: Ok(Some(zone.parse().unwrap())), odd: Vec::new() };
        Update::Node(Event::Apply(Object { name, uid: None, projected }))
    };
    let (one, both) = (topology("z-1"), topology("z-1, z-2"));
    let mut state = synced();
    take(&mut state, [node("z-2")]);
    assert!(state.status().warnings.is_empty(), "the topology is not known yet");
    state.set_cluster(one.clusters().next());
    let warning = state.status().warnings["Node n"].clone();
    assert!(warning.starts_with("the topology has no zone z-2 in this cluster, only z-1: "), "{warning}");
    assert_eq!(state.notes().objects[0].0.name.as_deref(), Some("n"));
    state.set_cluster(both.clusters().next());
    assert!(state.status().warnings.is_empty());
    take(&mut state, [node("z-3")]);
    assert!(state.status().warnings.contains_key("Node n"));
    take(&mut state, [node("z-1")]);
    assert!(state.status().warnings.is_empty());
}

#[test]
fn service_fields_that_do_not_apply_are_noted_and_hostnames_are_kept() {
    use serde_json::{Value, from_value, json};

    use crate::source::kube::project;

    let mut state = synced();
    let slice = json!({
        "metadata": {"namespace": "shop", "labels": {"kubernetes.io/service-name": "a"}}, "addressType": "IPv4",
        "ports": [{"port": 80}], "endpoints": [{"addresses": ["10.1.0.1"], "hostname": "a-0", "zone": "AD_1"}],
    });
    let projected = project::slice(from_value(slice).unwrap(), false);
    assert_eq!(projected.odd, [""; 0]);
    take(&mut state, [Update::Slice(Event::Apply(Object { name: name("a-1"), uid: None, projected }))]);
    let mut apply = |spec: Value| {
        let service = json!({"metadata": {"name": "a", "namespace": "shop"}, "spec": spec});
        let projected = project::service(from_value(service).unwrap());
        take(&mut state, [Update::Service(Event::Apply(Object { name: name("a"), uid: None, projected }))]);
        state.services();
        let details = state.details().services.values().next().unwrap().clone();
        assert_eq!(details.hosts, [("a-0".into(), IpAddr::from([10, 1, 0, 1]))]);
        (state.shown.services.len(), details.notes.concat())
    };
    let (served, notes) = apply(json!({"ports": [{"port": 80}], "internalTrafficPolicy": "Local"}));
    assert!(served == 1 && notes.starts_with("`internalTrafficPolicy: Local` does not apply"), "{notes}");
    let (served, notes) = apply(json!({"type": "ExternalName", "externalName": "db.example"}));
    assert!(served == 0 && notes.contains("ExternalName Service"), "{notes}");
    assert_eq!(apply(json!({"ports": [{"port": 80}], "sessionAffinity": "None"})), (1, String::new()));
}

#[test]
fn a_dual_stack_service_is_counted_in_its_first_family_and_offered_in_its_second() {
    use portolan_federation::addressing::Family;
    use serde_json::{from_value, json};

    use super::super::project;

    let (mut state, id) = (synced(), ServiceId::new("a", "shop").unwrap());
    let six = json!({
        "metadata": {"namespace": "shop", "labels": {"kubernetes.io/service-name": "a"}}, "addressType": "IPv6",
        "ports": [{"port": 8080}], "endpoints": [{"addresses": ["fd00::1"], "hostname": "a-0"}],
    });
    let projected = project::slice(from_value(six).unwrap(), false);
    take(&mut state, [Update::Slice(Event::Apply(Object { name: name("a-6"), uid: None, projected }))]);
    // The API server stores an annotation without a value as empty text.
    let metadata = json!({"name": "a", "namespace": "shop", "annotations": {"owner": ""}});
    let dual = json!({"metadata": metadata, "spec": {"ipFamilies": ["IPv6", "IPv4"], "ports": [{"port": 80}]}});
    let projected = project::service(from_value(dual).unwrap());
    take(&mut state, [Update::Service(Event::Apply(Object { name: name("a"), uid: None, projected }))]);
    assert_eq!(shown(&state.services().unwrap()), ["a.shop [fd00::1]:8080 Ready 1"]);
    assert!(state.status().warnings.is_empty());

    let addressing = state.take_addressing().remove(&id).unwrap();
    assert_eq!(addressing.families, [Some(Family::V6), Some(Family::V4)]);
    assert_eq!(*addressing.hosts, [("a-0".into(), "fd00::1".parse().unwrap())]);
    let second = LocalServices { synced: true, services: [(id.clone(), addressing.second.unwrap())].into() };
    assert_eq!(shown(&second), ["a.shop 10.1.0.1:8080 Ready 1"]);

    take(&mut state, [Update::Service(Event::Delete(object("a", service("a", None))))]);
    state.services();
    assert_eq!(state.take_addressing(), [(id, ServiceAddressing::default())].into());
}

impl State {
    /// All services, if any has changed.
    pub(in crate::source::kube) fn services(&mut self) -> Option<LocalServices> {
        let mut shown = std::mem::take(&mut self.shown);
        let changed = self.show(&mut shown);
        self.shown = shown;
        (!changed.is_empty()).then(|| self.shown.clone())
    }
}
