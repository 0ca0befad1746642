//! What load reports give the feedback stage.

use std::sync::Arc;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::config::endpoint::v3::{ClusterStats, UnnamedEndpointLoadMetricStats};
use envoy_types::pb::envoy::service::load_stats::v3::LoadStatsRequest;
use envoy_types::pb::envoy::service::load_stats::v3::load_reporting_service_client::LoadReportingServiceClient;
use envoy_types::pb::google::protobuf::{Duration as ProtoDuration, Struct};
use portolan_core::catalog::served::{NameScope, PortRef};
use portolan_core::fixtures::{place, served};
use portolan_topology::estimate::{ClientKind, Trust};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;

use super::SHOP;
use super::harness::{Plane, certified, node};
use super::reports::stats;
use crate::resources::Kind;
use crate::xds_common::options::{ReportMode, XdsOptions};
use crate::xds_common::{GATEWAY, Settings};

const LOCAL: &str = "checkout.shop.svc.cluster.local:8080";

/// A load report stream.
pub(super) struct Reports(
    mpsc::Sender<LoadStatsRequest>,
    #[expect(dead_code, reason = "keeps the stream open")] Box<dyn Send>,
);

impl Reports {
    pub(super) async fn open(plane: &Plane, node: Node) -> Self {
        let (requests, outgoing) = mpsc::channel(4);
        requests.send(LoadStatsRequest { node: Some(node), cluster_stats: Vec::new() }).await.unwrap();
        let mut client = LoadReportingServiceClient::new(plane.channel.clone());
        let mut responses = client.stream_load_stats(ReceiverStream::new(outgoing)).await.unwrap().into_inner();
        responses.message().await.unwrap();
        Self(requests, Box::new(responses))
    }

    pub(super) async fn send(&self, cluster_stats: Vec<ClusterStats>) {
        self.0.send(LoadStatsRequest { node: None, cluster_stats }).await.unwrap();
        sleep(Duration::from_millis(10)).await;
    }
}

fn rates(plane: &Plane) -> Vec<(NameScope, f64)> {
    plane.feed.rates().into_iter().map(|((.., scope), rate)| (scope, rate)).collect()
}

fn cpu(total_metric_value: f64) -> Option<UnnamedEndpointLoadMetricStats> {
    Some(UnnamedEndpointLoadMetricStats { num_requests_finished_with_metric: 4, total_metric_value })
}

#[tokio::test(start_paused = true)]
async fn a_report_keeps_its_port_scope_kind_and_dropped_calls() {
    let (plane, _ads, _) = Plane::serving(Kind::Eds).await;
    let reports = Reports::open(&plane, Node { user_agent_name: "envoy".into(), ..node("", "a") }).await;
    assert!(plane.feed.take()[0].1.silent, "it has not called yet");
    let mut first = ClusterStats { total_dropped_requests: 40, ..stats(SHOP, "b", 60) };
    first.upstream_locality_stats[0].cpu_utilization = cpu(2.0);
    reports.send(vec![first, stats("http1/checkout.shop:9090", "a", 20), stats(LOCAL, "a", 10)]).await;
    assert_eq!(rates(&plane), [(NameScope::Federation, 60.0), (NameScope::Cluster, 5.0)]);

    let mut batches = plane.feed.take();
    batches.sort_by(|a, b| a.0.cmp(&b.0));
    let seen = batches.iter().map(|(query, batch)| {
        let (destination, samples) = &batch.samples[0];
        assert_eq!((&query.client, samples[0].kind, batch.silent), (&place("a"), ClientKind::Envoy, false));
        (query.port.clone(), query.scope, destination.clone(), samples[0].issued, samples[0].utilization)
    });
    assert_eq!(
        seen.collect::<Vec<_>>(),
        [
            (PortRef::Number(8080), NameScope::Federation, place("b"), 60, Some(0.5)),
            (PortRef::Number(8080), NameScope::Cluster, place("a"), 10, None),
            (PortRef::Number(9090), NameScope::Federation, place("a"), 20, None),
        ]
    );
    sleep(Duration::from_secs(3)).await;
    assert_eq!(rates(&plane), [], "a client that stops reporting has no demand");
}

#[tokio::test(start_paused = true)]
async fn a_report_says_whether_its_client_keeps_bad_endpoints() {
    let (plane, _ads, _) = Plane::serving(Kind::Eds).await;
    for (agent, never_ejects) in [("gRPC Go", false), ("gRPC Java", true)] {
        let reports = Reports::open(&plane, Node { user_agent_name: agent.into(), ..node("", "a") }).await;
        reports.send(vec![stats(SHOP, "a", 60)]).await;
        assert_eq!(plane.feed.take()[0].1.samples[0].1[0].never_ejects, never_ejects, "{agent}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_report_counts_only_while_its_own_client_subscribes() {
    let (plane, mut ads, _) = Plane::serving(Kind::Eds).await;
    let stranger = Reports::open(&plane, Node { id: "stranger".into(), ..node("", "a") }).await;
    stranger.send(vec![stats(SHOP, "a", 60)]).await;
    assert_eq!((rates(&plane), plane.feed.take(), plane.feed.unsubscribed()), (vec![], vec![], 1));
    let reports = Reports::open(&plane, node("", "a")).await;
    reports.send(vec![stats(SHOP, "a", 60)]).await;
    assert_eq!(rates(&plane), [(NameScope::Federation, 30.0)]);
    ads.subscribe(Kind::Eds, &["cart.shop:80"]).await;
    sleep(Duration::from_millis(10)).await;
    reports.send(vec![stats(SHOP, "a", 60)]).await;
    assert_eq!((rates(&plane), plane.feed.unsubscribed()), (vec![], 2));
}

#[tokio::test(start_paused = true)]
async fn calls_that_a_gateway_forwards_from_other_networks_are_not_demand_again() {
    let (plane, _ads, _) = Plane::serving(Kind::Eds).await;
    let metadata = Some(Struct { fields: [(GATEWAY.to_owned(), Default::default())].into() });
    let reports = Reports::open(&plane, Node { metadata, ..node("", "a") }).await;
    let report = || vec![stats(SHOP, "a", 20), stats(LOCAL, "a", 60)];
    reports.send(report()).await;
    assert_eq!(rates(&plane), [(NameScope::Federation, 10.0), (NameScope::Cluster, 30.0)], "no network enters here");
    plane.topology.send_modify(|topology| {
        let clusters = Arc::make_mut(topology).regions.iter_mut().flat_map(|region| &mut region.clusters);
        clusters.for_each(|cluster| cluster.gateways = vec!["127.0.0.1:15443".to_owned()]);
    });
    reports.send(report()).await;
    assert_eq!(rates(&plane), [(NameScope::Federation, 10.0)]);
}

#[tokio::test(start_paused = true)]
async fn absurd_reports_are_ignored_and_counted() {
    let (plane, _ads, _) = Plane::serving(Kind::Eds).await;
    let reports = Reports::open(&plane, node("", "a")).await;
    let spoilers: [fn(&mut ClusterStats); 13] = [
        |it| it.load_report_interval = Some(ProtoDuration { seconds: 0, nanos: 0 }),
        |it| it.load_report_interval = Some(ProtoDuration { seconds: -1, nanos: 0 }),
        |it| it.load_report_interval = Some(ProtoDuration { seconds: 1, nanos: -1 }),
        |it| it.load_report_interval = Some(ProtoDuration { seconds: 0, nanos: 1 }),
        |it| it.load_report_interval = Some(ProtoDuration { seconds: i64::MAX, nanos: 0 }),
        |it| it.total_dropped_requests = u64::MAX,
        |it| it.upstream_locality_stats[0].total_issued_requests = u64::MAX,
        |it| it.upstream_locality_stats[0].total_issued_requests = 5_000_000,
        |it| it.upstream_locality_stats[0].total_error_requests = 1 << 40,
        |it| it.upstream_locality_stats[0].total_requests_in_progress = u64::MAX,
        |it| it.upstream_locality_stats[0].cpu_utilization = cpu(f64::NAN),
        |it| it.upstream_locality_stats[0].cpu_utilization = cpu(-1.0),
        |it| it.upstream_locality_stats[0].application_utilization = cpu(1e300),
    ];
    for (count, spoil) in (1..).zip(spoilers) {
        let mut report = stats(SHOP, "a", 60);
        spoil(&mut report);
        reports.send(vec![report]).await;
        assert_eq!((plane.loads.invalid(), plane.loads.reports(), rates(&plane)), (count, 0, vec![]));
        assert!(plane.feed.take().iter().all(|(_, batch)| batch.samples.is_empty()), "{count}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_impossible_count_of_calls_discredits_the_rest_of_its_report() {
    let (plane, _ads, _) = Plane::serving(Kind::Eds).await;
    let reports = Reports::open(&plane, node("", "a")).await;
    let of_zones = |calls: [u64; 2]| {
        let [mut a, b] = [stats(SHOP, "a", calls[0]), stats(SHOP, "b", calls[1])];
        a.upstream_locality_stats.extend(b.upstream_locality_stats);
        vec![a]
    };
    let of_names = vec![stats(SHOP, "a", 1_000_000), stats("checkout.shop.svc.cluster.local:8080", "a", 50_000_000)];
    for (count, report) in (1..).zip([of_zones([50_000_000, 1_000_000]), of_zones([1_500_000; 2]), of_names]) {
        reports.send(report).await;
        assert_eq!((plane.loads.invalid(), plane.loads.reports(), rates(&plane)), (count, 0, vec![]));
    }
    // The utilization is a server's claim, which must not hide the client's other calls.
    let mut report = of_zones([60, 60]);
    report[0].upstream_locality_stats[0].cpu_utilization = cpu(-1.0);
    reports.send(report).await;
    assert_eq!((plane.loads.invalid(), plane.loads.reports()), (4, 1));
}

/// The demand, and the trust in the last report, after each identity has reported a rate on each of its streams.
async fn demand_of(load_reports: ReportMode, callers: &[(&str, usize, u64)]) -> (f64, Trust) {
    let trusted_reporters = certified("ns/edge/sa/listed").identity.into_iter().collect();
    let options = XdsOptions { load_reports, trusted_reporters, ..XdsOptions::default() };
    let mut plane = Plane::with("use1-a", Settings::new(options, None));
    plane.catalog.publish("checkout.shop", &served(&["10.0.0.1:80"]));
    let mut ads = plane.open().await;
    ads.subscribe(Kind::Eds, &[SHOP]).await;
    ads.take(Kind::Eds, &[SHOP]).await;
    let mut open = Vec::new();
    for (identity, streams, rate) in callers {
        for zone in ["a", "b"].into_iter().cycle().take(*streams) {
            plane.connect_as(certified(identity));
            let reports = Reports::open(&plane, node("", zone)).await;
            plane.feed.take();
            reports.send(vec![stats(SHOP, "a", 2 * rate)]).await;
            open.push(reports);
        }
    }
    (plane.feed.rates().values().sum(), plane.feed.take()[0].1.samples[0].1[0].trust)
}

#[tokio::test(start_paused = true)]
async fn a_bounded_identity_counts_for_no_more_demand_than_all_others() {
    use ReportMode::{Bounded, Trusted};
    let (web, cart, own) = (("ns/web/sa/a", 1, 30), ("ns/cart/sa/a", 2, 10), ("ns/shop/sa/a", 1, 40));
    for streams in [1, 10] {
        let false_report = ("ns/other/sa/a", streams, 100_000);
        assert_eq!(demand_of(Bounded, &[web, cart, false_report]).await, (100.0, Trust::Bounded));
        assert_eq!(demand_of(Bounded, &[own, false_report]).await, (80.0, Trust::Bounded));
    }
    let large = |identity| (identity, 1, 1000);
    assert_eq!(demand_of(Bounded, &[web, cart, own]).await, (90.0, Trust::Trusted));
    assert_eq!(demand_of(Bounded, &[web, large("ns/other/sa/a")]).await, (1030.0, Trust::Bounded));
    assert_eq!(demand_of(Bounded, &[web, cart, large("ns/shop/sa/a")]).await, (1050.0, Trust::Trusted));
    assert_eq!(demand_of(Bounded, &[web, cart, large("ns/edge/sa/listed")]).await, (1050.0, Trust::Trusted));
    assert_eq!(demand_of(Trusted, &[web, cart, large("ns/other/sa/a")]).await, (1050.0, Trust::Unchecked));
}
