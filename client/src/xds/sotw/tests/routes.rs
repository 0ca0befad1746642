//! Tests of how routes and aggregate clusters resolve once all referenced resources have arrived.

use super::*;

#[test]
fn calls_whose_route_says_nothing_take_their_timeout_from_the_listener() {
    use envoy_types::pb::envoy::config::core::v3::HttpProtocolOptions;
    use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{
        Rds, http_connection_manager::RouteSpecifier,
    };
    use envoy_types::pb::google::protobuf::Duration as ProtoDuration;
    use std::time::Duration;

    let mut client = resolved();
    let made = |client: &SotwClient| -> Arc<Routing> {
        let Resolution::Routing(made) = now(client, "l") else { panic!() };
        made
    };
    assert_eq!(made(&client).timeout, None);
    let rds = Rds { config_source: ads(), route_config_name: "r".to_owned() };
    let mut with_limit = manager(RouteSpecifier::Rds(rds));
    let limit = Some(ProtoDuration { seconds: 4, nanos: 0 });
    with_limit.common_http_protocol_options =
        Some(HttpProtocolOptions { max_stream_duration: limit, ..Default::default() });
    client.received(response(Kind::Listener, "2", "x", vec![listener_of("l", &with_limit)]));
    assert_eq!(made(&client).timeout, Some(Duration::from_secs(4)));
    with_limit.common_http_protocol_options.as_mut().unwrap().max_stream_duration = Some(ProtoDuration::default());
    client.received(response(Kind::Listener, "3", "y", vec![listener_of("l", &with_limit)]));
    assert_eq!(made(&client).timeout, None, "zero is no limit");
}

/// A RouteConfiguration `r` that sends `/s/A` to `a` and the rest to `b`.
fn parted() -> Any {
    use envoy_types::pb::envoy::config::route::v3::{RouteConfiguration, RouteMatch, route_match::PathSpecifier};
    let mut first = to_cluster("a");
    first.r#match =
        Some(RouteMatch { path_specifier: Some(PathSpecifier::Path("/s/A".to_owned())), ..RouteMatch::default() });
    let hosts = vec![host("*", vec![first, to_cluster("b")])];
    let routes = RouteConfiguration { name: "r".to_owned(), virtual_hosts: hosts, ..RouteConfiguration::default() };
    pack(Kind::RouteConfiguration, &routes)
}

fn routing(client: &SotwClient) -> Arc<Routing> {
    let Resolution::Routing(routing) = now(client, "l") else { panic!("{:?}", now(client, "l")) };
    routing
}

#[test]
fn routes_are_taken_when_all_their_clusters_are_known_and_the_old_ones_serve_until_then() {
    let mut client = resolved();
    client.received(response(Kind::RouteConfiguration, "2", "b", vec![parted()]));
    assert_eq!(brief(&requests(&mut client)), ["RDS v=2 n=b [r]", "CDS v=1 n=c [a,b,c]"]);
    client.received(response(Kind::Cluster, "2", "x", vec![cluster("a", ""), cluster("b", ""), cluster("c", "")]));
    assert_eq!(brief(&requests(&mut client)), ["CDS v=2 n=x [a,b,c]", "EDS v=1 n=e [a,b,c]"]);
    client.received(response(Kind::ClusterLoadAssignment, "2", "y", vec![assignment("a", &["10.0.0.2:80"])]));
    assert_eq!(addresses(&now(&client, "l")), ["10.0.0.1:80"], "b is not known yet");
    client.received(response(Kind::ClusterLoadAssignment, "3", "z", vec![assignment("b", &["10.0.0.3:80"])]));
    assert_eq!(routing(&client).clusters.keys().map(|name| &**name).collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(brief(&requests(&mut client)), ["CDS v=2 n=x [a,b]", "EDS v=3 n=z [a,b]"], "c is let go");

    // An update to one cluster leaves the other unchanged.
    let before = routing(&client);
    client.received(response(Kind::ClusterLoadAssignment, "4", "w", vec![assignment("b", &["10.0.0.4:80"])]));
    let after = routing(&client);
    let same =
        |name: &str| Arc::ptr_eq(before.clusters[name].as_ref().unwrap(), after.clusters[name].as_ref().unwrap());
    assert!(same("a") && !same("b") && Arc::ptr_eq(&before.routes, &after.routes));
}

#[test]
fn a_cluster_that_is_not_there_fails_its_own_calls_alone() {
    let mut client = resolved();
    client.received(response(Kind::RouteConfiguration, "2", "b", vec![parted()]));
    requests(&mut client);
    client.received(response(Kind::Cluster, "2", "x", vec![cluster("b", ""), cluster("c", "")]));
    requests(&mut client);
    client.received(response(Kind::ClusterLoadAssignment, "2", "y", vec![assignment("b", &["10.0.0.3:80"])]));
    assert_eq!(addresses(&now(&client, "l")), ["10.0.0.1:80"], "a may still come");
    client.timed_out(Kind::Cluster, "a");
    let missing = routing(&client).clusters["a"].clone().unwrap_err();
    assert_eq!((&*missing.resource, &*missing.reason), ("Cluster `a`", "not found on the control plane"));
    assert!(routing(&client).clusters["b"].is_ok());
    client.timed_out(Kind::Cluster, "b");
    client.received(response(Kind::Cluster, "3", "z", vec![]));
    assert_eq!(not_found(&client, "l").0, "Cluster `a`", "without any cluster there is no service");
}

/// Returns a client that routes to the cluster `all`, which these resources define.
fn aggregated(clusters: Vec<Any>) -> SotwClient {
    let mut client = client();
    client.watch(target("l"));
    client.connected(ServerIndex(0), false);
    requests(&mut client);
    client.received(response(Kind::Listener, "1", "l", vec![listener("l", "r")]));
    requests(&mut client);
    client.received(response(Kind::RouteConfiguration, "1", "r", vec![routes("r", "all")]));
    requests(&mut client);
    // An aggregate's children are requested only after it arrives, so resend the full set for each level.
    for _ in 0..=clusters.len() {
        client.received(response(Kind::Cluster, "1", "c", clusters.clone()));
        requests(&mut client);
    }
    client
}

#[test]
fn an_aggregates_clusters_are_its_priorities_in_order() {
    let clusters = || {
        let (all, rest) = (aggregate("all", &["near", "rest", "near"]), aggregate("rest", &["far", "near"]));
        vec![all, rest, reporting_cluster("near"), cluster("far", "endpoints-of-far")]
    };
    let mut client = aggregated(clusters());
    let near = assignment_of("near", vec![zone(0, "a", 1, &["10.0.0.1:80"]), zone(1, "b", 1, &["10.0.0.2:80"])]);
    client.received(response(Kind::ClusterLoadAssignment, "1", "e", vec![near]));
    assert_eq!(now(&client, "l"), Resolution::Pending, "far is awaited");
    let far = dropping("endpoints-of-far", &["10.0.0.3:80"], "lb", Some((5, 0)));
    client.received(response(Kind::ClusterLoadAssignment, "2", "f", vec![far]));
    let made = the_one(&now(&client, "l"));
    assert_eq!((&*made.cluster, made.priorities.len()), ("all", 3));
    assert_eq!(addresses(&now(&client, "l")), ["10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80"]);
    assert_eq!(made.max_requests, Some(500), "as its first cluster says");
    let reported = |priority| made.reported(priority).map(|(cluster, _)| &**cluster);
    assert_eq!([reported(0), reported(1), reported(2)], [Some("near"), Some("near"), None]);
    assert_eq!(made.reported_clusters().map(|name| &**name).collect::<Vec<_>>(), ["near"]);
    assert_eq!(&**made.cluster_of(2), "far");
    assert_eq!(made.drops.iter().map(|drops| drops.len()).collect::<Vec<_>>(), [0, 0, 1], "each as its cluster says");

    // Removing one leaf keeps the others. With none left, the target is not found.
    client.received(response(
        Kind::Cluster,
        "3",
        "g",
        clusters().into_iter().filter(|it| *it != clusters()[2]).collect(),
    ));
    assert_eq!(addresses(&now(&client, "l")), ["10.0.0.3:80"]);
    client.received(response(Kind::Cluster, "4", "h", clusters()[..2].to_vec()));
    assert_eq!(not_found(&client, "l").0, "Cluster `near`");
}

#[test]
fn an_aggregate_that_holds_itself_or_nests_too_deep_is_none() {
    let mut client = aggregated(vec![aggregate("all", &["b"]), aggregate("b", &["all"])]);
    let (resource, reason) = not_found(&client, "l");
    assert_eq!((resource.as_str(), reason.as_str()), ("Cluster `all`", "aggregate cluster contains itself"));
    client.received(response(Kind::Cluster, "2", "x", vec![aggregate("all", &["b"]), cluster("b", "")]));
    requests(&mut client);
    client.received(response(Kind::ClusterLoadAssignment, "1", "e", vec![assignment("b", &["10.0.0.1:80"])]));
    assert_eq!(addresses(&now(&client, "l")), ["10.0.0.1:80"]);

    // `all` contains 1, which contains 2, and so on. The last is a leaf.
    let chain = |last: usize| {
        let name = |i: usize| if i == 0 { "all".to_owned() } else { i.to_string() };
        let mut clusters: Vec<Any> = (0..last).map(|i| aggregate(&name(i), &[&name(i + 1)])).collect();
        clusters.push(cluster(&name(last), ""));
        clusters
    };
    let deep = aggregated(chain(16));
    assert_eq!(
        not_found(&deep, "l"),
        ("Cluster `16`".to_owned(), "nested in more than 15 aggregate clusters".to_owned())
    );
    let mut deepest = aggregated(chain(15));
    deepest.received(response(Kind::ClusterLoadAssignment, "1", "e", vec![assignment("15", &["10.0.0.1:80"])]));
    assert_eq!(addresses(&now(&deepest, "l")), ["10.0.0.1:80"]);
}
