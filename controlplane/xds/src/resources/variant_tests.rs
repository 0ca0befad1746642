//! Tests what only some clients or policies get: the packages' picker, a single priority, and hash keys.

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::config::endpoint::v3::ClusterLoadAssignment;
use portolan_client::balancer::strategies::{Maglev, RingHash};
use portolan_client::balancer::{Balancer, Chosen, RequestInfo, Status};
use portolan_client::xds::model::Assignment;
use portolan_client::xds::resources::Decoded;
use portolan_core::catalog::details::{Details, ServiceDetails};
use portolan_core::catalog::model::{Served, ServedService, Warming};
use portolan_core::catalog::served;
use portolan_core::fixtures::{place, planned, ready, service};
use portolan_topology::policy::{EffectivePolicy, Strategy};
use portolan_topology::service::Endpoint;
use prost::Message;

use super::build::Recipient;
use super::class::ClientClass;
use super::tests::accepted;
use super::variant::{PICKER, Variant, has_picker};
use super::*;

fn model(service: served::ServedService) -> ServedService {
    let Served::Present(service) = served::Served::Present(Arc::new(service)).to_model() else { unreachable!() };
    Arc::unwrap_or_clone(service)
}

fn in_one_zone(endpoints: Vec<Endpoint>) -> ServedService {
    model(service(vec![vec![planned(&place("a"), 1)]], [(place("a"), endpoints)]))
}

fn client(agent: &str, policies: &str) -> Recipient<'static> {
    let node = Node { user_agent_name: agent.to_owned(), ..Node::default() };
    let headers = http::HeaderMap::from_iter([("portolan-lb-policies".parse().unwrap(), policies.parse().unwrap())]);
    Recipient { variant: Variant::of(&node, has_picker(&headers)), ..ClientClass::of(&node).into() }
}

/// The zone and the endpoint weights of each locality.
fn localities(service: &ServedService, to: Recipient<'_>) -> Vec<String> {
    let assignment = ClusterLoadAssignment::decode(&*endpoints::present("a", service, to).encode_to_vec()).unwrap();
    let described = assignment.endpoints.into_iter().map(|it| {
        let weights = Vec::from_iter(it.lb_endpoints.iter().map(|it| it.load_balancing_weight.unwrap().value));
        format!("{} {weights:?}", it.locality.unwrap().zone)
    });
    described.collect()
}

#[test]
fn the_picker_is_offered_ahead_of_the_stock_policy_to_clients_that_have_it() {
    let offers = |to: Recipient<'_>, policy: EffectivePolicy| {
        let list = balancing::present(to.class, to.variant, &policy, false).1.unwrap_or_default().encode_to_vec();
        String::from_utf8_lossy(&list).split_once(PICKER).is_some_and(|(_, behind)| behind.contains("least_request"))
    };
    let (packaged, default) = (client("gRPC Go", "shop.Mine, portolan.LeastLoaded"), EffectivePolicy::default);
    assert!(offers(packaged, default()));
    assert!(!offers(client("gRPC Go", "shop.Mine"), default()));
    assert!(!offers(client("envoy", PICKER), default()));
    assert!(!offers(packaged, EffectivePolicy { choice_count: Some(2), ..default() }));
    for strategy in [Strategy::RoundRobin, Strategy::WeightedRoundRobin, Strategy::RingHash, Strategy::Custom] {
        assert!(!offers(packaged, EffectivePolicy { strategy, ..default() }), "{strategy:?}");
    }
}

#[test]
fn the_picker_gets_weights_and_warm_up_in_one_locality() {
    let (large, new) = (Endpoint { weight: 3.try_into().unwrap(), ..ready("10.0.0.1:80") }, ready("10.0.0.2:80"));
    let mut service = in_one_zone(vec![large, new.clone()]);
    service.warming.insert(new.address, Warming { cohort: 1, fraction: 0.25 });
    assert_eq!(localities(&service, client("gRPC Java", PICKER)), ["a [300, 25]"]);
    assert_eq!(localities(&service, client("gRPC Java", "")), ["a []", "a [3]", "a [1]"]);
}

#[test]
fn tonic_xds_gets_neither_standbys_nor_a_path_that_keeps_only_a_trickle() {
    let zones = ["a", "b", "trickle", "standby"].map(place);
    let first = zones.iter().zip([700, 295, 5]).map(|(zone, weight)| planned(zone, weight)).collect();
    let endpoints = zones.iter().zip(1..).map(|(zone, host)| (zone.clone(), vec![ready(&format!("10.0.0.{host}:80"))]));
    let service = model(service(vec![first, vec![planned(&zones[3], 1)]], endpoints));
    assert_eq!(localities(&service, client("gRPC Rust tonic-xds", "")), ["a [1]", "b [1]"]);
    assert_eq!(localities(&service, client("something new", "")).len(), 4);
}

#[test]
fn drops_reach_every_client_but_armeria() {
    let drops = |service: &ServedService, reduce: fn(Lookup) -> Lookup| {
        let bytes = endpoints::present("a", service, client("envoy", "")).encode_to_vec();
        let Lookup::Present(encoded) = reduce(Lookup::Present(Encoded::new(Kind::Eds, "a".into(), &bytes))) else {
            panic!()
        };
        let drops = ClusterLoadAssignment::decode(&encoded.bytes()[..]).unwrap().policy.unwrap().drop_overloads;
        assert!(matches!(accepted(&encoded), Decoded::ClusterLoadAssignment(it) if it.drops.len() == drops.len()));
        Vec::from_iter(drops.into_iter().map(|it| it.drop_percentage.unwrap().numerator))
    };
    let mut service = in_one_zone(vec![ready("10.0.0.1:80")]);
    service.plan.priorities[0][0].share = 0.75;
    assert!(drops(&service, |it| it).is_empty(), "the shares of a user's catalog need not add up");
    service.dropped = 0.25;
    assert_eq!(drops(&service, |it| it), [250_000]);
    assert!(drops(&service, armeria::reduce).is_empty());
}

/// The assignment of sharded pods with these hostnames, at the addresses `10.0.NETWORK.INDEX`.
fn with_hostnames(network: u8, names: [&str; 4]) -> Vec<u8> {
    let pod = |host| Endpoint { shard: Some("eu".into()), ..ready(&format!("10.0.{network}.{host}:80")) };
    let service = in_one_zone((0..4).map(pod).collect());
    let hosts = (0..).zip(names).map(|(host, name)| (name.into(), pod(host).address.ip())).collect();
    let details = Arc::new(ServiceDetails { hosts, ..ServiceDetails::default() });
    let details = Arc::new(Details { synced: true, services: [(service.plan.service.clone(), details)].into() });
    let keys = hash_keys::of(&service, |_| details.clone());
    endpoints::present("a", &service, Recipient { hash_keys: Some(&keys), ..client("portolan-rust", "") })
        .encode_to_vec()
}

/// The index of the pod that the Rust client picks for each of 200 keys.
fn owners(assignment: &[u8], strategy: &Chosen) -> Vec<usize> {
    let Decoded::ClusterLoadAssignment(decoded) = accepted(&Encoded::new(Kind::Eds, "a".into(), assignment)) else {
        panic!()
    };
    let (priorities, shards) = (decoded.priorities.clone(), decoded.shards.clone());
    let (balancer, now) = (Balancer::<()>::new(strategy.clone(), 1), tokio::time::Instant::now());
    balancer.assign(Arc::new(Assignment { priorities, shards, ..Assignment::default() }), now);
    balancer.wanted().iter().for_each(|endpoint| balancer.report(endpoint, Status::Ready, now));
    let owner = |key| {
        let pick = balancer.pick(&RequestInfo { hash: Some(key), ..RequestInfo::default() }).unwrap();
        pick.endpoint().address().ip().to_string().rsplit('.').next().unwrap().parse().unwrap()
    };
    (0..200).map(owner).collect()
}

#[tokio::test]
async fn keys_follow_hostnames_to_new_addresses_and_a_shared_hostname_is_ignored() {
    for strategy in [Chosen::from(RingHash::default()), Maglev::default().into()] {
        let [before, after] = [(1, ["a", "b", "c", "d"]), (2, ["c", "a", "d", "b"])].map(|(network, names)| {
            Vec::from_iter(owners(&with_hostnames(network, names), &strategy).into_iter().map(|at| names[at]))
        });
        assert_eq!(before, after, "{strategy:?}");
        let alike = owners(&with_hostnames(1, ["same"; 4]), &strategy);
        assert!((0..4).all(|pod| alike.contains(&pod)), "{strategy:?}");
    }
}

#[test]
fn a_shard_and_a_hash_key_always_encode_alike() {
    let encode = || with_hostnames(1, ["a", "b", "c", "d"]);
    assert!((0..20).all(|_| encode() == encode()));
}
