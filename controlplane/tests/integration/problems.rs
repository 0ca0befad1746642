//! Outages and configuration errors as `status`, `check`, the dashboard and the metrics report them, with real loopback sockets.

use std::num::NonZeroU32;
use std::sync::Arc;

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use futures::StreamExt as _;
use jiff::{SignedDuration, Timestamp};
use portolan_controlplane::Running;
use portolan_controlplane::config::{Config, Options};
use portolan_federation::certs;
use portolan_federation::disk::MemoryDisk;
use portolan_federation::net::TokioNet;
use portolan_topology::topology::Topology;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::common::wait::until_json;
use crate::common::{AdsClient, LIMIT, Ran, Site, command, get};

async fn start(config: Config, options: Options) -> Running {
    let (net, disk) = (Arc::new(TokioNet), Arc::new(MemoryDisk::default()));
    let running =
        portolan_controlplane::start_with(config, options, net, disk, StdRng::seed_from_u64(8)).await.unwrap();
    tokio::time::timeout(LIMIT, running.readiness().wait()).await.unwrap();
    running
}

async fn portolan(running: &Running, arguments: &str) -> (i32, String) {
    Ran::of(&mut command(running, arguments)).await.combined()
}

/// Waits until the problems are of exactly these kinds.
async fn until_problems(running: &Running, kinds: &[&str]) {
    until_json(running, "/api/v1/status", &format!("the problems are {kinds:?}"), |status| {
        let problems = status["problems"].as_array().into_iter().flatten();
        problems.map(|problem| problem["kind"].as_str().unwrap()).eq(kinds.iter().copied())
    })
    .await;
}

/// Waits for one problem of `kind`, and checks that every view shows it with `text`. `mark` is its symbol in `check`.
async fn is_reported(running: &Running, mark: char, kind: &str, text: &str) {
    until_problems(running, &[kind]).await;
    let shows = |line: &str| line.contains(&format!(" {kind}: ")) && line.contains(text);
    let (_, status) = portolan(running, "status").await;
    assert!(status.lines().find(|line| line.starts_with('!')).is_some_and(shows), "{status}");
    let (status, check) = portolan(running, "check --strict").await;
    assert!(status != 0 && check.lines().any(|line| line.starts_with(mark) && shows(line)), "{check}");
    // The overview is cached briefly.
    let first = if kind == "no_endpoints" { "/outages/0/text" } else { "/problems/0" };
    let is_first = |overview: &serde_json::Value| overview.pointer(first).and_then(|it| it.as_str()).is_some_and(shows);
    until_json(running, "/api/v1/dashboard/overview", "the dashboard lists the problem first", is_first).await;
    let (_, metrics) = get(running.addresses().metrics, "/metrics").await;
    let active = metrics.lines().filter(|line| line.starts_with("portolan_problems") && !line.ends_with(" 0.0"));
    assert_eq!(Vec::from_iter(active), [format!("portolan_problems{{kind=\"{kind}\"}} 1.0")]);
}

/// Issues all certificates into `folder`, as if it were `days_ago`. They last a year.
fn issue(site: &Site, folder: &str, days_ago: i64) {
    let (topology, _) = Topology::parse("", &std::fs::read_to_string(site.path("topology.yaml")).unwrap()).unwrap();
    certs::dev(&site.path(folder), &topology, &[], Timestamp::now() - SignedDuration::from_hours(24 * days_ago))
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expiring_ca_and_a_certificate_from_another_ca() {
    let mut site = Site::new().await;
    issue(&site, "certs", 350);
    let config = site.config("east-a");
    let credentials = config.credentials.clone();
    let east = start(config, Options::default()).await;
    is_reported(&east, '!', "ca_expiring", "ca.pem of portolan-0 expires at").await;
    issue(&site, "certs", 0);
    credentials.reload().unwrap();
    until_problems(&east, &[]).await;

    issue(&site, "foreign", 0);
    for file in ["east-a.pem", "east-a-key.pem"] {
        std::fs::copy(site.path("foreign").join(file), site.path("certs").join(file)).unwrap();
    }
    credentials.reload().unwrap_err();
    is_reported(&east, '✗', "certificate_rejected", "ca.pem does not trust it").await;
    east.stop().await;
    let east = site.start("east-a").await;
    is_reported(&east, '✗', "certificate_untrusted", "ca.pem does not trust it").await;
    east.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_of_a_region_that_was_renamed() {
    let mut site = Site::new().await;
    site.write("east-a", &[("e1", "127.0.0.1", true)]);
    let east = site.start("east-a").await;
    let mut raft_status = east.federation().policy().standing();
    tokio::time::timeout(LIMIT, raft_status.wait_for(|it| it.leader.is_some())).await.unwrap().unwrap();
    let (status, output) = portolan(&east, "drain region=west --reason test").await;
    assert_eq!(status, 0, "{output}");
    until_problems(&east, &[]).await;

    let file = site.path("topology.yaml");
    let original = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, original.replace("west,", "pacific,").replace("west:", "pacific:")).unwrap();
    let text = "region=west is not in the topology of east-a, so it matches nothing in Drain/region-west";
    is_reported(&east, '✗', "unknown_name", text).await;
    std::fs::write(&file, original).unwrap();
    until_problems(&east, &[]).await;
    east.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_over_its_budget() {
    let (mut site, mut options) = (Site::new().await, Options::default());
    options.xds.client_memory = NonZeroU32::MIN;
    let east = start(site.config("east-a"), options).await;
    let request = DiscoveryRequest {
        node: Some(Node { id: "greedy".into(), ..Node::default() }),
        type_url: "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment".into(),
        resource_names: (0..2000).map(|n| format!("service-{n}.shop:80")).collect(),
        ..DiscoveryRequest::default()
    };
    let address = format!("http://{}", east.addresses().xds);
    let mut client = AggregatedDiscoveryServiceClient::connect(address).await.unwrap();
    let requests = futures::stream::iter([request]).chain(futures::stream::pending());
    let refusal = client.stream_aggregated_resources(requests).await.unwrap().into_inner().message().await.unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::ResourceExhausted);
    drop(client);
    is_reported(&east, '✗', "budget_exceeded", "client 127.0.0.1 exceeds its memory budget of 1 MiB").await;
    east.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_control_plane_under_one_name() {
    let mut site = Site::new().await;
    let (east, west) = (site.start("east-a").await, site.start("west-a").await);
    let second = start(site.config("west-a"), Options::default()).await;
    for running in [&west, &second, &east] {
        is_reported(running, '✗', "duplicate_cluster", "two control planes publish as cluster west-a").await;
    }
    for running in [second, west, east] {
        running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_local_name_without_a_ready_pod_while_the_federated_one_fails_over() {
    let mut site = Site::new().await;
    site.write("east-a", &[("e1", "127.0.0.1", false)]);
    site.write("west-a", &[("w1", "127.0.0.2", true)]);
    let (east, west) = (site.start("east-a").await, site.start("west-a").await);
    let mut federated = AdsClient::connect(&east, "e1", "a.shop:8080").await;
    federated.until(|lines| lines.iter().any(|line| line.ends_with(" 127.0.0.2"))).await;
    let _local = AdsClient::connect(&east, "e1", "a.shop.svc.cluster.local:8080").await;
    let text = "a.shop.svc.cluster.local:8080 has no usable endpoint, and clients in east-a subscribe to it";
    is_reported(&east, '✗', "no_endpoints", text).await;
    assert!(portolan(&east, "status").await.1.starts_with(&format!("! ERROR no_endpoints: {text}")));
    assert_eq!(portolan(&east, "check").await.0, 1);

    site.write("east-a", &[("e1", "127.0.0.1", true)]);
    until_problems(&east, &[]).await;
    east.stop().await;
    west.stop().await;
}
