//! Tests how TrafficPolicy settings are encoded for each client class.

use std::sync::Arc;
use std::time::Duration;

use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use envoy_types::pb::envoy::config::cluster::v3::load_balancing_policy::Policy;
use envoy_types::pb::envoy::config::route::v3::RouteConfiguration;
use envoy_types::pb::envoy::config::route::v3::route::Action;
use envoy_types::pb::envoy::extensions::load_balancing_policies::least_request::v3::LeastRequest;
use envoy_types::pb::envoy::extensions::load_balancing_policies::ring_hash::v3::RingHash;
use envoy_types::pb::envoy::extensions::load_balancing_policies::wrr_locality::v3::WrrLocality;
use portolan_client::xds::hashing::{HashOn, HashPolicy};
use portolan_client::xds::routing::Forward;
use portolan_client::xds::{model as client_model, resources as client};
use portolan_core::catalog::served::{Served, ServedService};
use portolan_core::fixtures::{place, planned, ready, service};
use portolan_topology::policy::{
    Backoff, Connection, EffectivePolicy, OutlierDetection, Retry, RetryOn, Strategy as Balancer, Warmup,
};
use prost::Message;

use super::class::ClientClass;
use super::tests::{CLASSES, accepted, decode, encoded};
use super::*;

/// `checkout.shop` with one ready endpoint, under `policy`.
fn limited(policy: EffectivePolicy) -> Served {
    let endpoints = vec![ready("10.0.0.1:80")];
    let plain = service(vec![vec![planned(&place("a"), 1)]], [(place("a"), endpoints)]);
    Served::Present(Arc::new(ServedService { policy: Arc::new(policy), ..plain }))
}

fn route(policy: EffectivePolicy, class: ClientClass) -> Forward {
    let decoded = accepted(&encoded(Kind::Rds, "checkout.shop:8080", &limited(policy), class));
    let client::Decoded::RouteConfiguration(routes) = decoded else { panic!("{decoded:?}") };
    routes.virtual_hosts[0].routes[0].forward.clone().unwrap()
}

#[test]
fn a_policy_s_timeout_and_retries_are_what_clients_read() {
    let backoff = Backoff { base: Duration::from_millis(40), max: Duration::from_millis(1500) };
    let on = vec![RetryOn::Unavailable, RetryOn::ResourceExhausted];
    let retry = Retry { attempts: 3, on, backoff, ..Retry::default() };
    let timeout = Some(Duration::from_millis(2500));
    let policy = EffectivePolicy { timeout, retry: Some(retry), ..EffectivePolicy::default() };
    for class in CLASSES {
        let route = route(policy.clone(), class);
        // C-core ends a call up to two seconds early.
        let sent = if class == ClientClass::GrpcCore { Some(Duration::from_millis(4500)) } else { timeout };
        assert_eq!(route.timeout, sent, "{class:?}");
        let read = client_model::Retry {
            attempts: 3,
            on: vec![8, 14],
            base: backoff.base,
            max: backoff.max,
            per_try_timeout: None,
        };
        assert_eq!(route.retry, Some(read), "{class:?}");
    }
}

#[test]
fn without_a_policy_nothing_is_tried_again_and_nothing_times_out() {
    let nothing = Retry { attempts: 0, ..Retry::default() };
    let no_status = Retry { on: Vec::new(), ..Retry::default() };
    for retry in [None, Some(nothing), Some(no_status)] {
        for class in CLASSES {
            let route = route(EffectivePolicy { retry: retry.clone(), ..EffectivePolicy::default() }, class);
            // Envoy needs an explicit zero to disable its default timeout.
            let none = class.may_be_envoy().then_some(Duration::ZERO);
            assert_eq!((route.timeout, route.retry), (none, None), "{class:?} {retry:?}");
        }
    }
}

#[test]
fn grpc_reads_its_timeout_where_envoy_does_not() {
    let policy = EffectivePolicy { timeout: Some(Duration::from_secs(2)), ..EffectivePolicy::default() };
    for (class, of_envoy, of_grpc) in [
        (ClientClass::Envoy, true, false),
        (ClientClass::GrpcGo, false, true),
        (ClientClass::Portolan, false, true),
        (ClientClass::Unknown, true, true),
    ] {
        let routes: RouteConfiguration =
            decode(&encoded(Kind::Rds, "checkout.shop:8080", &limited(policy.clone()), class));
        let Some(Action::Route(action)) = routes.virtual_hosts[0].routes[0].action.clone() else { panic!("no route") };
        assert_eq!((action.timeout.is_some(), action.max_stream_duration.is_some()), (of_envoy, of_grpc), "{class:?}");
    }
}

#[test]
fn a_policy_s_limit_of_requests_reaches_the_cluster() {
    for (given, wanted) in [(Some(7), 7), (None, 100_000)] {
        let mut policy = EffectivePolicy::default();
        policy.connection.max_requests = given.unwrap_or(policy.connection.max_requests);
        for class in CLASSES {
            let decoded = accepted(&encoded(Kind::Cds, "checkout.shop:8080", &limited(policy.clone()), class));
            let client::Decoded::Cluster(cluster) = decoded else { panic!("{decoded:?}") };
            assert_eq!(cluster.max_requests, Some(wanted), "{class:?}");
        }
    }
}

fn cluster_under(policy: EffectivePolicy, class: ClientClass) -> Cluster {
    let resource = encoded(Kind::Cds, "checkout.shop:8080", &limited(policy), class);
    accepted(&resource);
    decode(&resource)
}

/// The least_request policy of a Cluster, whether at the top or within localities.
fn least_request(cluster: &Cluster) -> LeastRequest {
    let first = |policies: &[Policy]| {
        policies[0].typed_extension_config.clone().unwrap().typed_config.expect("every policy has a config")
    };
    let outer = first(&cluster.load_balancing_policy.as_ref().unwrap().policies);
    if outer.type_url.ends_with("LeastRequest") {
        return LeastRequest::decode(outer.value.as_slice()).unwrap();
    }
    let within = WrrLocality::decode(outer.value.as_slice()).unwrap().endpoint_picking_policy.unwrap();
    LeastRequest::decode(first(&within.policies).value.as_slice()).unwrap()
}

#[test]
fn a_policy_s_limits_of_connections_reach_the_cluster() {
    let connection =
        Connection { connect_timeout: Duration::from_millis(2500), max_requests: 7, max_pending_requests: 3 };
    for class in CLASSES {
        let cluster = cluster_under(EffectivePolicy { connection, ..EffectivePolicy::default() }, class);
        let timeout = cluster.connect_timeout.unwrap();
        assert_eq!((timeout.seconds, timeout.nanos), (2, 500_000_000), "{class:?}");
        let limits = &cluster.circuit_breakers.unwrap().thresholds[0];
        assert_eq!(limits.max_pending_requests.as_ref().unwrap().value, 3, "{class:?}");
        assert_eq!(limits.max_connections.map(|it| it.value), class.may_be_envoy().then_some(7), "{class:?}");
    }
}

#[test]
fn a_warm_up_is_the_slow_start_of_those_that_have_one() {
    let warmup =
        Warmup { hold: Duration::from_secs(5), window: Duration::from_secs(30), aggression: 1.5, min_percent: 20 };
    for class in [ClientClass::Envoy, ClientClass::Portolan, ClientClass::GrpcGo, ClientClass::GrpcJava] {
        let policy = EffectivePolicy { warmup: Some(warmup), ..EffectivePolicy::default() };
        let slow = least_request(&cluster_under(policy, class)).slow_start_config;
        let Some(slow) = slow else {
            assert!(class.is_stock_grpc(), "{class:?}");
            continue;
        };
        assert_eq!(slow.slow_start_window.unwrap().seconds, 30);
        assert_eq!(slow.aggression.unwrap().default_value, 1.5);
        assert_eq!(slow.min_weight_percent.unwrap().value, 20.0);
        assert!(!class.is_stock_grpc(), "{class:?}");
    }
    let without = cluster_under(EffectivePolicy::default(), ClientClass::Envoy);
    assert_eq!(least_request(&without).slow_start_config, None);
}

#[test]
fn outlier_detection_is_sent_as_each_client_can_read_it() {
    let detection = OutlierDetection { consecutive_errors: 3, max_ejection_percent: 30, ..OutlierDetection::default() };
    for class in CLASSES {
        let policy = EffectivePolicy { outlier_detection: Some(detection), ..EffectivePolicy::default() };
        let sent = cluster_under(policy, class).outlier_detection.unwrap();
        assert_eq!(sent.max_ejection_percent.unwrap().value, 30, "{class:?}");
        assert_eq!(sent.interval.unwrap().seconds, 1, "{class:?}");
        // gRPC cannot count consecutive errors, so the count becomes the request volume for failure percentage.
        let errors = if class.is_stock_grpc() {
            assert_eq!(sent.enforcing_failure_percentage.unwrap().value, 100, "{class:?}");
            assert!(sent.consecutive_5xx.is_none(), "{class:?}");
            sent.failure_percentage_request_volume
        } else {
            sent.consecutive_5xx
        };
        assert_eq!(errors.unwrap().value, 3, "{class:?}");
        // Explicit settings disable success-rate ejection for every client.
        assert_eq!(sent.enforcing_success_rate.unwrap().value, 0, "{class:?}");
    }
}

#[test]
fn one_try_s_time_and_the_retry_budget_reach_those_that_have_them() {
    let retry = Retry { per_try_timeout: Some(Duration::from_millis(500)), budget_percent: 10, ..Retry::default() };
    for class in CLASSES {
        let policy = EffectivePolicy { retry: Some(retry.clone()), ..EffectivePolicy::default() };
        let routes: RouteConfiguration =
            decode(&encoded(Kind::Rds, "checkout.shop:8080", &limited(policy.clone()), class));
        let Some(Action::Route(action)) = routes.virtual_hosts[0].routes[0].action.clone() else { panic!("no route") };
        let tried = action.retry_policy.unwrap().per_try_timeout;
        let budget = cluster_under(policy, class).circuit_breakers.unwrap().thresholds[0].retry_budget;
        assert_eq!(tried.map(|time| time.nanos), (!class.is_stock_grpc()).then_some(500_000_000), "{class:?}");
        let percent = budget.map(|budget| budget.budget_percent.unwrap().value);
        assert_eq!(percent, (!class.is_stock_grpc()).then_some(10.0), "{class:?}");
    }
}

#[test]
fn envoy_is_configured_to_try_elsewhere_what_never_reached_a_server_as_grpc_does_by_itself() {
    let asked = Retry { attempts: 2, on: vec![RetryOn::Unavailable], ..Retry::default() };
    for class in CLASSES {
        for (retry, reasons, tries) in [
            (None, "connect-failure,refused-stream,reset-before-request", 10),
            (Some(asked.clone()), "unavailable,connect-failure,refused-stream,reset-before-request", 2),
        ] {
            let policy = EffectivePolicy { retry: retry.clone(), ..EffectivePolicy::default() };
            let routes: RouteConfiguration =
                decode(&encoded(Kind::Rds, "checkout.shop:8080", &limited(policy.clone()), class));
            let Some(Action::Route(action)) = routes.virtual_hosts[0].routes[0].action.clone() else {
                panic!("no route")
            };
            let max_retries = cluster_under(policy, class).circuit_breakers.unwrap().thresholds[0].max_retries;
            if class == ClientClass::Envoy {
                let sent = action.retry_policy.unwrap();
                assert_eq!((sent.retry_on.as_str(), sent.num_retries.unwrap().value), (reasons, tries));
                assert!(sent.retry_priority.is_some() && sent.retry_host_predicate.len() == 1);
                assert_eq!(max_retries.is_some(), retry.is_none(), "a budget is a limit, too");
            } else {
                let sent = action.retry_policy.map(|sent| (sent.retry_on, sent.retry_priority.is_some()));
                assert_eq!(sent, retry.map(|_| ("unavailable".to_owned(), false)), "{class:?}");
                assert_eq!(max_retries, None, "{class:?}");
            }
        }
    }
}

#[test]
fn our_own_client_reads_the_whole_policy_back() {
    let warmup =
        Warmup { hold: Duration::from_secs(5), window: Duration::from_secs(30), aggression: 1.5, min_percent: 20 };
    let detection = OutlierDetection {
        consecutive_errors: 3,
        interval: Duration::from_secs(2),
        base_ejection_time: Duration::from_secs(20),
        max_ejection_percent: 30,
        eject_whole_locality: false,
    };
    let policy = EffectivePolicy {
        warmup: Some(warmup),
        outlier_detection: Some(detection),
        retry: Some(Retry { budget_percent: 10, ..Retry::default() }),
        ..EffectivePolicy::default()
    };
    let decoded = accepted(&encoded(Kind::Cds, "checkout.shop:8080", &limited(policy), ClientClass::Portolan));
    let client::Decoded::Cluster(cluster) = decoded else { panic!("{decoded:?}") };
    let expected = client_model::Warmup { window: warmup.window, aggression: 1.5, least: 0.2 };
    assert_eq!((cluster.warmup, cluster.retry_percent), (expected, 10));
    let by_default = client_model::OutlierDetection::default();
    let expected = client_model::OutlierDetection {
        consecutive_errors: 3,
        interval: detection.interval,
        base_ejection_time: detection.base_ejection_time,
        max_ejection_percent: 30,
        eject_whole_locality: false,
        success_rate: client_model::PeerRule { enforced_percent: 0, ..by_default.success_rate },
        ..by_default
    };
    assert_eq!(cluster.outlier_detection, expected);
}

/// The names of the policies in a list, with those nested in wrr_locality in parentheses.
fn names(policies: &[Policy]) -> String {
    let name = |policy: &Policy| {
        let config = policy.typed_extension_config.as_ref().unwrap();
        let name = config.name.trim_start_matches("envoy.load_balancing_policies.");
        if name != "wrr_locality" {
            return name.to_owned();
        }
        let within = WrrLocality::decode(config.typed_config.as_ref().unwrap().value.as_slice()).unwrap();
        format!("({})", names(&within.endpoint_picking_policy.unwrap().policies))
    };
    policies.iter().map(name).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_header_that_holds_a_call_s_key_is_what_every_client_is_configured_to_hash() {
    let policy = EffectivePolicy {
        strategy: Balancer::RingHash,
        hash_header: Some("x-session".to_owned()),
        ..EffectivePolicy::default()
    };
    for class in CLASSES {
        let on = HashOn::Header { name: "x-session".to_owned(), rewrite: None };
        assert_eq!(route(policy.clone(), class).hash, [HashPolicy { on, terminal: false }], "{class:?}");
        assert_eq!(route(EffectivePolicy::default(), class).hash, [], "{class:?}");
    }
    // Envoy needs explicit settings for locality weights, which gRPC implies, and bounded load, which gRPC lacks.
    let cluster = cluster_under(policy, ClientClass::Envoy);
    let list = cluster.load_balancing_policy.unwrap().policies;
    let config = list[0].typed_extension_config.as_ref().unwrap().typed_config.as_ref().unwrap();
    let ring = RingHash::decode(config.value.as_slice()).unwrap();
    assert!(ring.locality_weighted_lb_config.is_some());
    let factor = ring.consistent_hashing_lb_config.unwrap().hash_balance_factor.unwrap();
    assert_eq!(factor.value, 125);
}

#[test]
fn each_client_gets_a_policy_s_strategy_or_what_comes_nearest() {
    use client_model::Balancing;
    let least = "(least_request round_robin) round_robin";
    let weighted = "(client_side_weighted_round_robin round_robin) round_robin";
    let (ring, maglev) = (Balancing::RingHash(Default::default()), Balancing::Maglev(Default::default()));
    for (strategy, envoy, stock, ours, read) in [
        (Balancer::LeastRequest, "least_request", least, least, Balancing::LeastRequest),
        (Balancer::RoundRobin, "round_robin", "(round_robin) round_robin", least, Balancing::LeastRequest),
        (
            Balancer::WeightedRoundRobin,
            "(client_side_weighted_round_robin) least_request",
            weighted,
            weighted,
            Balancing::WeightedRoundRobin(Default::default()),
        ),
        (Balancer::PeakEwma, "least_request", least, "PeakEwma", Balancing::PeakEwma),
        (Balancer::RingHash, "ring_hash", "ring_hash round_robin", "ring_hash round_robin", ring),
        (Balancer::Maglev, "maglev", "ring_hash round_robin", "maglev round_robin", maglev),
        (Balancer::HotCold, "least_request", least, "HotCold", Balancing::HotCold),
        (Balancer::RequestCost, "least_request", least, "RequestCost", Balancing::RequestCost),
        (Balancer::PrefixAffinity, "least_request", least, "PrefixAffinity", Balancing::PrefixAffinity),
    ] {
        for class in CLASSES {
            let policy = EffectivePolicy { strategy, ..EffectivePolicy::default() };
            let cluster = cluster_under(policy.clone(), class);
            let given = cluster.load_balancing_policy.map(|list| names(&list.policies)).unwrap_or_default();
            let expected = match class {
                ClientClass::Envoy => envoy.to_owned(),
                ClientClass::Unknown => String::new(),
                ClientClass::Portolan if ours.ends_with("round_robin") => ours.to_owned(),
                ClientClass::Portolan => format!("(portolan.{ours} least_request round_robin) round_robin"),
                _ => stock.to_owned(),
            };
            assert_eq!(given, expected, "{strategy:?} for {class:?}");
            if class == ClientClass::Portolan {
                let decoded = accepted(&encoded(Kind::Cds, "checkout.shop:8080", &limited(policy), class));
                let client::Decoded::Cluster(cluster) = decoded else { panic!("{decoded:?}") };
                assert_eq!(cluster.balancing, std::slice::from_ref(&read), "{strategy:?}");
            }
        }
    }
}

#[test]
fn a_strategy_of_one_s_own_precedes_the_default_for_each_library_that_can_register_one() {
    let custom_name = Some("shop.Mine".to_owned());
    let policy = EffectivePolicy { strategy: Balancer::Custom, custom_name, ..EffectivePolicy::default() };
    for class in CLASSES {
        let given = cluster_under(policy.clone(), class).load_balancing_policy.unwrap_or_default();
        let expected = match class {
            ClientClass::Envoy => "least_request",
            ClientClass::Unknown => "",
            _ => "(shop.Mine least_request round_robin) round_robin",
        };
        assert_eq!(names(&given.policies), expected, "{class:?}");
    }
}

#[test]
fn only_an_explicit_number_of_choices_replaces_the_rust_client_s_default() {
    use client_model::Balancing;
    let warmup = Warmup { window: Duration::from_secs(30), ..Warmup::default() };
    let named = |name: &str| vec![Balancing::Custom(name.into()), Balancing::LeastRequest];
    for (choice_count, expected) in [
        (None, vec![Balancing::LeastRequest]),
        (Some(2), named("portolan.Choices2")),
        (Some(5), named("portolan.Choices5")),
    ] {
        let policy = EffectivePolicy { choice_count, warmup: Some(warmup), ..EffectivePolicy::default() };
        let decoded = accepted(&encoded(Kind::Cds, "checkout.shop:8080", &limited(policy), ClientClass::Portolan));
        let client::Decoded::Cluster(cluster) = decoded else { panic!("{decoded:?}") };
        assert_eq!((&cluster.balancing, cluster.warmup.window), (&expected, warmup.window));
    }
}

#[test]
fn the_number_of_choices_is_the_policy_s() {
    fn first<M: Message + Default>(policies: &[Policy]) -> M {
        let config = policies[0].typed_extension_config.as_ref().unwrap().typed_config.as_ref().unwrap();
        M::decode(config.value.as_slice()).unwrap()
    }
    for (choice_count, sent) in [(None, 2), (Some(5), 5)] {
        for class in [ClientClass::Envoy, ClientClass::GrpcGo, ClientClass::GrpcJava] {
            let policy = EffectivePolicy { choice_count, ..EffectivePolicy::default() };
            let mut list = cluster_under(policy, class).load_balancing_policy.unwrap();
            if class.is_stock_grpc() {
                list = first::<WrrLocality>(&list.policies).endpoint_picking_policy.unwrap();
            }
            assert_eq!(first::<LeastRequest>(&list.policies).choice_count.unwrap().value, sent, "{class:?}");
        }
    }
}
