//! Memory budgets.

use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use envoy_types::pb::envoy::config::endpoint::v3::EndpointLoadMetricStats;
use portolan_core::fixtures::served;
use tonic::{Code, Status};
use tower::ServiceExt as _;

use super::SHOP;
use super::feed::Reports;
use super::harness::{Ads, Plane, certified, node};
use super::reports::stats;
use crate::resources::Kind;
use crate::xds_common::Settings;
use crate::xds_common::options::XdsOptions;

fn plane(mebibytes: u32) -> Plane {
    let options = XdsOptions { client_memory: NonZeroU32::new(mebibytes).unwrap(), ..XdsOptions::default() };
    let plane = Plane::with("use1-a", Settings::new(options, None));
    plane.catalog.publish("checkout.shop", &served(&["10.0.0.1:80"]));
    plane
}

/// Subscribes to a real service and `count` others, on a new connection.
async fn subscribe(plane: &mut Plane, identity: &str, count: usize) -> Result<Ads, Status> {
    plane.connect_as(certified(identity));
    let names: Vec<String> = (0..count).map(|n| format!("service-{n}.shop:80")).chain([SHOP.to_owned()]).collect();
    let mut ads = plane.open().await;
    ads.subscribe(Kind::Eds, &names.iter().map(String::as_str).collect::<Vec<_>>()).await;
    ads.next().await.map(|_| ads)
}

#[tokio::test(start_paused = true)]
async fn a_budget_covers_all_connections_of_one_client_and_no_other() {
    let mut plane = plane(1);
    let first = subscribe(&mut plane, "ns/shop/sa/a", 300).await.unwrap();
    let refused = subscribe(&mut plane, "ns/shop/sa/a", 500).await.err().unwrap();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert!(refused.message().contains("/ns/shop/sa/a at 10.0.0.1 exceeds its memory budget of 1 MiB"), "{refused}");
    let _other = subscribe(&mut plane, "ns/shop/sa/b", 500).await.unwrap();

    let mut ordinary = Vec::new();
    for _ in 0..100 {
        ordinary.push(subscribe(&mut plane, "ns/shop/sa/a", 40).await.unwrap());
    }
    drop(first);
    tokio::time::sleep(Duration::from_secs(1)).await;
    subscribe(&mut plane, "ns/shop/sa/a", 700).await.expect("the first stream's memory is free again");
}

#[tokio::test(start_paused = true)]
async fn idle_streams_and_unfinished_messages_count() {
    for (streams, bytes) in [(400, 0), (3, 600 << 10)] {
        let (plane, mut open) = (plane(1), Vec::new());
        for _ in 0..streams {
            let unfinished = Bytes::from([vec![0, 0, 0x20, 0, 0], vec![0; bytes]].concat());
            let frames = futures::stream::iter([Ok::<_, Status>(hyper::body::Frame::data(unfinished))]);
            let body = http_body_util::StreamBody::new(futures::StreamExt::chain(frames, futures::stream::pending()));
            let path = "http://plane/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
            let request = http::Request::post(path).body(tonic::body::Body::new(body)).unwrap();
            open.push(plane.channel.clone().oneshot(request).await.unwrap());
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        let counts = plane.server.counts();
        let refused = counts.refused_streams + counts.bad_frames;
        assert!(refused > streams / 4 && refused < streams, "{refused} of {streams}");
    }
}

#[tokio::test(start_paused = true)]
async fn load_reports_use_at_most_half_of_a_budget() {
    let mut plane = plane(1);
    plane.connect_as(certified("ns/shop/sa/a"));
    let reports = Reports::open(&plane, node("", "a")).await;
    for service in 0..40 {
        plane.known.lock().insert(format!("service-{service}.shop").parse().unwrap());
        let mut report = stats(&format!("service-{service}.shop:80"), "a", 1);
        let metric = |n| EndpointLoadMetricStats {
            metric_name: format!("named_metrics.{n}"),
            num_requests_finished_with_metric: 1,
            total_metric_value: 1.0,
        };
        report.upstream_locality_stats[0].load_metric_stats = (0..64).map(metric).collect();
        reports.send(vec![report]).await;
    }
    assert!((10..20).contains(&plane.loads.snapshot().loads.len()));
    subscribe(&mut plane, "ns/shop/sa/a", 150).await.unwrap();
}
