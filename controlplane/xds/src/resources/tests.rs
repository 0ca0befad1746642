//! Tests the requirements that clients place on resources, for any service.

use std::collections::{BTreeSet, HashSet};
use std::num::NonZeroU32;
use std::sync::Arc;

use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use envoy_types::pb::envoy::config::cluster::v3::cluster::LbPolicy;
use envoy_types::pb::envoy::config::cluster::v3::load_balancing_policy::Policy;
use envoy_types::pb::envoy::config::core::v3::HealthStatus;
use envoy_types::pb::envoy::config::core::v3::Locality as ProtoLocality;
use envoy_types::pb::envoy::config::core::v3::address::Address as AddressKind;
use envoy_types::pb::envoy::config::core::v3::config_source::ConfigSourceSpecifier;
use envoy_types::pb::envoy::config::core::v3::socket_address::PortSpecifier;
use envoy_types::pb::envoy::config::endpoint::v3::ClusterLoadAssignment;
use envoy_types::pb::envoy::config::listener::v3::Listener;
use envoy_types::pb::envoy::config::listener::v3::filter::ConfigType as FilterConfig;
use envoy_types::pb::envoy::config::route::v3::route::Action;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::HttpConnectionManager;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::http_connection_manager::RouteSpecifier;
use envoy_types::pb::envoy::extensions::load_balancing_policies::wrr_locality::v3::WrrLocality;
use envoy_types::pb::google::protobuf::Any;
use envoy_types::pb::google::protobuf::value::Kind as ValueKind;
use portolan_client::xds::resources as client;
use portolan_core::catalog::served::{Served, ServedService};
use portolan_core::fixtures::{place, place_in, planned, ready, served, service};
use portolan_topology::plan::{PlannedLocality, Reason};
use portolan_topology::service::{Endpoint, Health, Shard};
use proptest::prelude::*;
use prost::Message;

use super::build::{Routes, build, is_unmoved};
use super::class::ClientClass;
use super::name::ResourceName;
use super::*;

pub(super) const CLASSES: [ClientClass; 7] = [
    ClientClass::Envoy,
    ClientClass::GrpcCore,
    ClientClass::GrpcJs,
    ClientClass::GrpcGo,
    ClientClass::GrpcJava,
    ClientClass::Portolan,
    ClientClass::Unknown,
];

pub(super) fn encoded(kind: Kind, asked: &str, served: &Served, class: ClientClass) -> Encoded {
    let name = asked.parse::<ResourceName>().ok();
    match build(kind, &Arc::from(asked), name.as_ref(), served, &Routes::None, class) {
        Lookup::Present(encoded) | Lookup::Absent(Some(encoded)) => encoded,
        other => panic!("{kind} {asked}: {other:?}"),
    }
}

pub(super) fn decode<T: Message + Default>(encoded: &Encoded) -> T {
    T::decode(encoded.bytes().clone()).unwrap()
}

fn assignment(service: ServedService) -> ClusterLoadAssignment {
    decode(&encoded(Kind::Eds, "checkout.shop:8080", &Served::Present(Arc::new(service)), ClientClass::Envoy))
}

/// The only cluster that calls to a name go to.
fn routed_to(routes: &client::route::RouteConfig, name: &str) -> Arc<str> {
    let [route] = &*routes.find(name).unwrap().routes else { panic!("{routes:?}") };
    let [share] = &*route.forward.as_ref().unwrap().clusters else { panic!("{route:?}") };
    Arc::clone(&share.cluster)
}

fn manager(listener: &Listener) -> HttpConnectionManager {
    let any = listener.api_listener.as_ref().unwrap().api_listener.as_ref().unwrap();
    HttpConnectionManager::decode(any.value.as_slice()).unwrap()
}

/// Decodes a resource with the Rust client, which validates it as gRPC clients do.
pub(super) fn accepted(encoded: &Encoded) -> client::Decoded {
    let kind = client::Kind::of(encoded.kind().type_url()).unwrap();
    let any = Any { type_url: encoded.kind().type_url().to_owned(), value: encoded.bytes().to_vec() };
    let (name, content) = client::decode(kind, &any).unwrap();
    assert_eq!(name, **encoded.name());
    content.unwrap()
}

#[test]
fn a_name_leads_from_its_listener_to_its_endpoints_in_every_class() {
    for class in CLASSES {
        for (asked, canonical) in [
            ("checkout.shop", "checkout.shop:8080"),
            ("checkout.shop:grpc", "checkout.shop:8080"),
            ("checkout.shop.svc.clusterset.local:8080", "checkout.shop:8080"),
            ("checkout.shop.svc.cluster.local", "checkout.shop.svc.cluster.local:8080"),
        ] {
            let served = served(&["10.0.0.1:80"]);
            let client::Decoded::Listener(listener) = accepted(&encoded(Kind::Lds, asked, &served, class)) else {
                panic!()
            };
            assert_eq!(listener.routes, client::listener::Routes::Named(canonical.to_owned()));
            let client::Decoded::RouteConfiguration(routes) = accepted(&encoded(Kind::Rds, canonical, &served, class))
            else {
                panic!()
            };
            assert_eq!(*routed_to(&routes, asked), *canonical);
            accepted(&encoded(Kind::Eds, canonical, &served, class));
            if class != ClientClass::Envoy {
                accepted(&encoded(Kind::Cds, canonical, &served, class));
            }
        }
    }
}

#[test]
fn a_returning_locality_is_listed_after_those_in_use() {
    let (home, away, standby) = (place("a"), place_in("use1-b", "a"), place("b"));
    let returning = PlannedLocality { because: Reason::Ramping { from: 0.0, to: 1.0 }, ..planned(&home, 1) };
    let priorities = vec![vec![returning, planned(&away, 9)], vec![planned(&standby, 1)]];
    let pods = [(home, "10.0.0.1:80"), (away, "10.0.0.2:80"), (standby, "10.0.0.3:80")];
    let listed = assignment(service(priorities, pods.map(|(locality, address)| (locality, vec![ready(address)]))));
    let order = listed.endpoints.iter().map(|it| (it.priority, it.load_balancing_weight.unwrap().value));
    assert_eq!(Vec::from_iter(order), [(0, 9), (0, 1), (1, 1)]);
}

#[test]
fn a_listener_has_the_router_without_which_grpc_nacks_it() {
    let listener: Listener =
        decode(&encoded(Kind::Lds, "checkout.shop", &served(&["10.0.0.1:80"]), ClientClass::GrpcCore));
    let filters = manager(&listener).http_filters;
    assert_eq!(filters.len(), 1);
    assert_eq!(filters[0].name, "envoy.filters.http.router");
}

#[test]
fn what_does_not_exist_fails_at_once_in_each_client() {
    for class in CLASSES {
        // An unknown client may be grpc-js, whose calls would hang.
        let may_be_js = matches!(class, ClientClass::GrpcJs | ClientClass::Unknown);
        for asked in ["nothing.shop", "not a name", "grpc/server?xds.resource.listening_address=nowhere"] {
            if (class, asked) == (ClientClass::GrpcCore, "nothing.shop") {
                // The next test covers this case.
                continue;
            }
            let listener: Listener = decode(&encoded(Kind::Lds, asked, &Served::Absent, class));
            let Some(RouteSpecifier::RouteConfig(routes)) = manager(&listener).route_specifier else { panic!() };
            if may_be_js {
                assert_eq!(routes.virtual_hosts[0].domains, ["*"]);
                assert_eq!(routes.virtual_hosts[0].routes, []);
            } else {
                assert_eq!(routes.virtual_hosts, []);
            }
            let endpoints: ClusterLoadAssignment = decode(&encoded(Kind::Eds, asked, &Served::Absent, class));
            assert_eq!((endpoints.cluster_name.as_str(), endpoints.endpoints.len()), (asked, 0));
            let name = asked.parse::<ResourceName>().ok();
            let cluster = build(Kind::Cds, &Arc::from(asked), name.as_ref(), &Served::Absent, &Routes::None, class);
            if may_be_js {
                // The client would not recover if the Cluster were deleted and re-created.
                let Lookup::Absent(Some(cluster)) = cluster else { panic!("{cluster:?}") };
                let cluster: Cluster = decode(&cluster);
                assert_eq!(cluster.eds_cluster_config.unwrap().service_name, "no-backend");
            } else {
                assert_eq!(cluster, Lookup::Absent(None), "{class:?}");
            }
        }
    }
}

#[test]
fn c_core_waits_for_an_absent_service_in_an_empty_cluster_that_becomes_the_services() {
    let (class, present) = (ClientClass::GrpcCore, served(&["10.0.0.1:80"]));
    let endpoints = |name: &str, served: &Served| {
        let cluster: Cluster = decode(&encoded(Kind::Cds, name, served, class));
        let assignment = cluster.eds_cluster_config.unwrap().service_name;
        decode::<ClusterLoadAssignment>(&encoded(Kind::Eds, &assignment, served, class)).endpoints.len()
    };
    for asked in ["checkout.shop", "checkout.shop:grpc", "checkout.shop.svc.cluster.local:8080"] {
        let listener: Listener = decode(&encoded(Kind::Lds, asked, &Served::Absent, class));
        let Some(RouteSpecifier::RouteConfig(inline)) = manager(&listener).route_specifier else { panic!() };
        let routes = encoded(Kind::Rds, asked, &Served::Absent, class);
        assert_eq!(inline, decode(&routes));
        let client::Decoded::RouteConfiguration(routes) = accepted(&routes) else { panic!() };
        let cluster = routed_to(&routes, asked);
        assert_eq!([endpoints(&cluster, &Served::Absent), endpoints(&cluster, &present)], [0, 1], "{asked}");
    }
}

#[test]
fn what_is_not_known_yet_is_not_built_but_a_malformed_name_is_known() {
    for kind in Kind::OF_SERVICES {
        let name = "checkout.shop".parse().unwrap();
        let asked: Arc<str> = "checkout.shop".into();
        assert_eq!(
            build(kind, &asked, Some(&name), &Served::NotYet, &Routes::None, ClientClass::Envoy),
            Lookup::Unknown
        );
        assert_ne!(build(kind, &asked, None, &Served::NotYet, &Routes::None, ClientClass::Envoy), Lookup::Unknown);
    }
}

#[test]
fn what_is_asked_of_an_authority_leads_to_its_own_names_as_grpc_demands() {
    let name = |kind: Kind, id| format!("xdstp://east/{}/{id}", kind.message());
    let served = served(&["10.0.0.1:80"]);
    let asked = name(Kind::Lds, "checkout.shop");
    let client::Decoded::Listener(listener) = accepted(&encoded(Kind::Lds, &asked, &served, ClientClass::GrpcGo))
    else {
        panic!()
    };
    let routes = name(Kind::Rds, "checkout.shop:8080");
    assert_eq!(listener.routes, client::listener::Routes::Named(routes.clone()));
    let client::Decoded::RouteConfiguration(routes) =
        accepted(&encoded(Kind::Rds, &routes, &served, ClientClass::GrpcGo))
    else {
        panic!()
    };
    let cluster = routed_to(&routes, "checkout.shop");
    assert_eq!(*cluster, *name(Kind::Cds, "checkout.shop:8080"));
    let cluster: Cluster = decode(&encoded(Kind::Cds, &cluster, &served, ClientClass::GrpcGo));
    let endpoints = cluster.eds_cluster_config.unwrap().service_name;
    assert_eq!(endpoints, name(Kind::Eds, "checkout.shop:8080"));
    accepted(&encoded(Kind::Eds, &endpoints, &served, ClientClass::GrpcGo));
    // An `xdstp://` name is valid only for its own resource type.
    let wrong = Arc::from(asked.as_str());
    let read = asked.parse().ok();
    assert_eq!(
        build(Kind::Cds, &wrong, read.as_ref(), &served, &Routes::None, ClientClass::GrpcGo),
        Lookup::Absent(None)
    );
}

#[test]
fn a_grpc_server_gets_the_listener_of_its_own_address_and_nobody_else_does() {
    for (class, address) in CLASSES.into_iter().zip(["0.0.0.0:50051", "127.0.0.1:1", "[::]:50051"].into_iter().cycle())
    {
        let asked = format!("grpc/server?xds.resource.listening_address={address}");
        let listener: Listener = decode(&encoded(Kind::Lds, &asked, &Served::Absent, class));
        let is_server = matches!(class, ClientClass::GrpcCore | ClientClass::GrpcGo | ClientClass::GrpcJava);
        assert_eq!(listener.address.is_some(), is_server, "{class:?}");
        assert_eq!(listener.api_listener.is_some(), !is_server, "{class:?}");
        if !is_server {
            continue;
        }
        let Some(AddressKind::SocketAddress(at)) = listener.address.unwrap().address else { panic!() };
        let Some(PortSpecifier::PortValue(port)) = at.port_specifier else { panic!() };
        let ip: std::net::IpAddr = at.address.parse().unwrap();
        assert_eq!(std::net::SocketAddr::new(ip, port.try_into().unwrap()).to_string(), address);
        let filter = listener.default_filter_chain.unwrap().filters.remove(0);
        let Some(FilterConfig::TypedConfig(any)) = filter.config_type else { panic!() };
        let manager = HttpConnectionManager::decode(any.value.as_slice()).unwrap();
        assert_eq!(manager.http_filters.len(), 1, "the router");
        let Some(RouteSpecifier::RouteConfig(routes)) = manager.route_specifier else { panic!() };
        assert!(matches!(routes.virtual_hosts[0].routes[0].action, Some(Action::NonForwardingAction(_))));
    }
}

fn cluster(class: ClientClass) -> Cluster {
    decode(&encoded(Kind::Cds, "checkout.shop:8080", &served(&["10.0.0.1:80"]), class))
}

#[test]
fn routes_and_endpoints_come_over_ads_since_envoy_nacks_self() {
    for class in CLASSES {
        let listener: Listener = decode(&encoded(Kind::Lds, "checkout.shop", &served(&["10.0.0.1:80"]), class));
        let Some(RouteSpecifier::Rds(rds)) = manager(&listener).route_specifier else { panic!("{class:?}") };
        for source in [rds.config_source, cluster(class).eds_cluster_config.unwrap().eds_config] {
            let source = source.unwrap().config_source_specifier;
            assert!(matches!(source, Some(ConfigSourceSpecifier::Ads(_))), "{class:?}: {source:?}");
        }
    }
}

#[test]
fn grpc_gets_two_choices_within_weighted_localities_and_envoy_its_own_form_of_it() {
    for class in CLASSES {
        let cluster = cluster(class);
        let names: Vec<String> = cluster
            .load_balancing_policy
            .iter()
            .flat_map(|policy| &policy.policies)
            .map(|policy| policy.typed_extension_config.as_ref().unwrap().name.rsplit('.').next().unwrap().to_owned())
            .collect();
        match class {
            ClientClass::Envoy => assert_eq!(names, ["least_request"]),
            ClientClass::Unknown => {
                assert_eq!(names, NOTHING);
                assert_eq!(cluster.lb_policy, i32::from(LbPolicy::RoundRobin));
            }
            _ => {
                assert_eq!(names, ["wrr_locality", "round_robin"]);
                let policies = &cluster.load_balancing_policy.as_ref().unwrap().policies;
                let config = policies[0].typed_extension_config.as_ref().unwrap().typed_config.as_ref().unwrap();
                let wrr = WrrLocality::decode(config.value.as_slice()).unwrap();
                let within: Vec<_> = wrr.endpoint_picking_policy.unwrap().policies;
                let within: Vec<_> =
                    within.into_iter().map(|policy| policy.typed_extension_config.unwrap().name).collect();
                assert_eq!(
                    within,
                    ["envoy.load_balancing_policies.least_request", "envoy.load_balancing_policies.round_robin"]
                );
            }
        }
        let thresholds = &cluster.circuit_breakers.as_ref().unwrap().thresholds;
        assert_eq!(
            thresholds[0].max_requests.as_ref().unwrap().value,
            100_000,
            "gRPC enforces 1024 where none is said"
        );
        assert_eq!(cluster.outlier_detection.is_none(), matches!(class, ClientClass::Portolan | ClientClass::GrpcJava));
        assert!(cluster.typed_extension_protocol_options.len() == 1, "Envoy fails gRPC calls without HTTP/2 options");
    }
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_cluster_carries_how_a_locality_comes_back_and_encodes_the_same_each_time() {
    let cluster = cluster(ClientClass::Portolan);
    let ours = &cluster.metadata.as_ref().unwrap().filter_metadata["portolan.dev"];
    assert_eq!(ours.fields["failbackRampMs"].kind, Some(ValueKind::NumberValue(60_000.0)));
    assert_eq!(ours.fields["failbackHoldDownMs"].kind, Some(ValueKind::NumberValue(30_000.0)));
    let versions: BTreeSet<_> =
        (0..50).map(|_| encoded(Kind::Cds, "checkout.shop:8080", &served(&[]), ClientClass::Envoy).version()).collect();
    assert_eq!(versions.len(), 1);
}

fn endpoint(address: &str, health: Health) -> Endpoint {
    Endpoint { health, ..ready(address) }
}

#[test]
fn endpoints_carry_their_health_and_an_unhealthy_locality_overrides_it() {
    let listed = |last| {
        vec![
            endpoint(&format!("10.0.{last}.1:80"), Health::Ready),
            endpoint(&format!("10.0.{last}.2:80"), Health::NotReady),
            endpoint(&format!("10.0.{last}.3:80"), Health::Draining),
        ]
    };
    let mut dead = planned(&place("b"), 7);
    dead.unhealthy = true;
    let assignment = assignment(service(
        vec![vec![planned(&place("a"), 3)], vec![dead]],
        [(place("a"), listed(1)), (place("b"), listed(2))],
    ));
    let health: Vec<Vec<HealthStatus>> = assignment
        .endpoints
        .iter()
        .map(|locality| {
            locality.lb_endpoints.iter().map(|it| HealthStatus::try_from(it.health_status).unwrap()).collect()
        })
        .collect();
    assert_eq!(
        health,
        [
            vec![HealthStatus::Healthy, HealthStatus::Unhealthy, HealthStatus::Draining],
            vec![HealthStatus::Unhealthy; 3]
        ]
    );
    let locality = assignment.endpoints[0].locality.as_ref().unwrap();
    assert_eq!((&*locality.region, &*locality.zone, &*locality.sub_zone), ("us-east", "a", "use1-a"));
    assert_eq!(assignment.endpoints[0].load_balancing_weight.as_ref().unwrap().value, 3);
    assert!(assignment.policy.unwrap().overprovisioning_factor.unwrap().value >= 100_000);
}

#[test]
fn endpoints_with_shards_make_envoy_honor_a_requests_shard() {
    let listed = |shard: Option<&str>| vec![Endpoint { shard: shard.map(Shard::from), ..ready("10.0.0.1:80") }];
    let of = |shard| service(vec![vec![planned(&place("a"), 1)]], [(place("a"), listed(shard))]);
    for shard in [Some("eu"), None] {
        let sent = assignment(of(shard)).endpoints[0].lb_endpoints[0]
            .metadata
            .clone()
            .map(|metadata| metadata.filter_metadata["envoy.lb"].fields["shard"].kind.clone().unwrap());
        assert_eq!(sent, shard.map(|shard| ValueKind::StringValue(shard.to_owned())));
        for class in CLASSES {
            let served = Served::Present(Arc::new(of(shard)));
            let cluster: Cluster = decode(&encoded(Kind::Cds, "checkout.shop:8080", &served, class));
            let first = cluster.load_balancing_policy.as_ref().map(|all| type_of(&all.policies[0]));
            let subsets = first.is_some_and(|name| name.ends_with("subset.v3.Subset"));
            assert_eq!(subsets, class == ClientClass::Envoy && shard.is_some(), "{class:?}");
        }
    }
}

fn type_of(policy: &Policy) -> String {
    policy.typed_extension_config.as_ref().unwrap().typed_config.as_ref().unwrap().type_url.clone()
}

fn services() -> impl Strategy<Value = ServedService> {
    let health = prop::sample::select(vec![Health::Ready, Health::NotReady, Health::Draining]);
    let shard = prop::option::weighted(0.2, "[a-c]".prop_map(|name| Shard::from(name.as_str())));
    let endpoint = (0..12_u8, 1..5_u32, health, shard).prop_map(|(last, weight, health, shard)| Endpoint {
        address: ([10, 0, 0, last], 80).into(),
        weight: NonZeroU32::new(weight).unwrap(),
        health,
        shard,
    });
    // Endpoints of up to six localities. An address may appear in several, which is invalid but happens in practice.
    let localities = prop::collection::vec(prop::collection::vec(endpoint, 0..5), 6);
    let priorities = prop::collection::vec(0..4_usize, 6);
    (localities, priorities, any::<bool>()).prop_map(|(listed, priority_of, unhealthy)| {
        let locality_of = |index: usize| place_in(["use1-a", "use1-b"][index % 2], ["a", "b", ""][index / 2]);
        let mut priorities = vec![Vec::new(); 4];
        for (index, priority) in priority_of.iter().enumerate() {
            let mut planned = planned(&locality_of(index), 1 + u32::try_from(index).unwrap());
            planned.unhealthy = unhealthy && *priority == 3;
            priorities[*priority].push(planned);
        }
        service(priorities, listed.into_iter().enumerate().map(|(index, listed)| (locality_of(index), listed)))
    })
}

proptest! {
    #[test]
    fn an_assignment_is_never_one_that_a_client_refuses(service in services()) {
        let listed: HashSet<_> = service.endpoints.values().flat_map(|listed| listed.iter().map(|it| it.address)).collect();
        let encoded = encoded(Kind::Eds, "checkout.shop:8080", &Served::Present(Arc::new(service)), ClientClass::GrpcGo);
        let assignment: ClusterLoadAssignment = decode(&encoded);
        let priorities: BTreeSet<u32> = assignment.endpoints.iter().map(|locality| locality.priority).collect();
        prop_assert!(priorities.iter().copied().eq(0..u32::try_from(priorities.len()).unwrap()), "no gap");
        prop_assert!(assignment.endpoints.is_sorted_by_key(|locality| locality.priority));
        let localities: HashSet<_> = assignment.endpoints.iter().map(|locality| format!("{:?}", locality.locality)).collect();
        prop_assert_eq!(localities.len(), assignment.endpoints.len(), "a locality once");
        let mut addresses = HashSet::new();
        for locality in &assignment.endpoints {
            let place = |name: &Option<ProtoLocality>| name.clone().map(|it| (it.zone, it.sub_zone));
            let mut groups = assignment.endpoints.iter().filter(|it| place(&it.locality) == place(&locality.locality));
            prop_assert!(groups.any(|it| it.priority == locality.priority && !it.lb_endpoints.is_empty()));
            prop_assert!(locality.load_balancing_weight.as_ref().unwrap().value > 0);
            for endpoint in &locality.lb_endpoints {
                prop_assert!(endpoint.load_balancing_weight.as_ref().unwrap().value > 0);
                prop_assert!(addresses.insert(format!("{:?}", endpoint.host_identifier)), "an address once");
            }
        }
        prop_assert_eq!(addresses.len(), listed.len(), "and none is lost");
        accepted(&encoded);
    }
}

proptest! {
    #[test]
    fn a_cluster_is_never_said_without_its_endpoints(service in services(), known in 0..3_u8) {
        // Without endpoints, Envoy requests no Listener and a gRPC client requests nothing further for 15 seconds.
        let served = match known {
            0 => Served::NotYet,
            1 => Served::Absent,
            _ => Served::Present(Arc::new(service)),
        };
        for class in CLASSES {
            for asked in ["checkout.shop:8080", "http1/checkout.shop:8080", "no-backend"] {
                let look_up = |kind, asked: &str| {
                    let name = asked.parse::<ResourceName>().ok();
                    build(kind, &Arc::from(asked), name.as_ref(), &served, &Routes::None, class)
                };
                let Lookup::Present(encoded) = look_up(Kind::Cds, asked) else { continue };
                let cluster: Cluster = decode(&encoded);
                let endpoints = look_up(Kind::Eds, &cluster.eds_cluster_config.unwrap().service_name);
                prop_assert!(matches!(endpoints, Lookup::Present(_)), "{:?}: {}: {:?}", class, asked, endpoints);
            }
        }
    }

    #[test]
    fn who_may_keep_dead_endpoints_is_led_away_from_a_service_that_nobody_serves(mut service in services()) {
        // grpc-java keeps its old endpoints if only the assignment changes. An unknown client may be grpc-java.
        let listed = service.endpoints.values_mut().flat_map(Arc::make_mut);
        // The catalog lists an address once.
        listed.zip(80..).for_each(|(endpoint, port)| endpoint.address.set_port(port));
        let served = Served::Present(Arc::new(service));
        for class in CLASSES {
            let assignment: ClusterLoadAssignment =
                decode(&encoded(Kind::Eds, "checkout.shop:8080", &served, class));
            let listed = assignment.endpoints.iter().flat_map(|locality| &locality.lb_endpoints);
            let usable = listed.filter(|it| it.health_status == i32::from(HealthStatus::Healthy)).count() > 0;
            let client::Decoded::RouteConfiguration(routes) =
                accepted(&encoded(Kind::Rds, "checkout.shop:8080", &served, class)) else { panic!() };
            let leads_to = &*routed_to(&routes, "checkout.shop");
            let may_be_java = matches!(class, ClientClass::GrpcJava | ClientClass::Unknown);
            let expected = if may_be_java && !usable { "no-backend" } else { "checkout.shop:8080" };
            prop_assert_eq!(leads_to, expected, "{:?}", class);
        }
    }

    #[test]
    fn a_change_that_is_not_built_makes_no_difference(before in services(), now in services()) {
        let (before, now) = (Served::Present(Arc::new(before)), Served::Present(Arc::new(now)));
        for kind in Kind::OF_SERVICES.into_iter().filter(|kind| is_unmoved(*kind, &before, &now)) {
            for class in CLASSES {
                let asked = if kind == Kind::Lds { "checkout.shop" } else { "checkout.shop:8080" };
                prop_assert_eq!(encoded(kind, asked, &before, class), encoded(kind, asked, &now, class), "{:?}", class);
            }
        }
    }
}
