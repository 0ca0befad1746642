//! The routes of services, on the stream of a client.

use std::time::Duration;

use envoy_types::pb::envoy::config::route::v3::RouteConfiguration;
use portolan_core::catalog::served::Served;
use portolan_core::fixtures::served;
use portolan_kube::fixtures::planned;
use prost::Message;
use tokio::time::{Instant, sleep};

use super::SHOP;
use super::harness::{Ads, Plane};
use crate::resources::Kind;

const WEB: &str = "web.shop:8080";
const BACKEND: &str = "a.shop:8080@checkout.shop:8080";

/// All calls of `checkout.shop` go to a Service.
fn leads_to(plane: &Plane, backend: &str) {
    let planned = planned(&format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {{name: r, namespace: shop}}
spec: {{parentRefs: [{{group: '', kind: Service, name: checkout}}], rules: [{{backendRefs: [{{name: {backend}, port: 8080}}]}}]}}
"
    ));
    plane.server.services().replace_routes(&"use1-a".parse().unwrap(), planned.services);
}

/// The text of the one RouteConfiguration in a response.
fn text(response: &envoy_types::pb::envoy::service::discovery::v3::DiscoveryResponse) -> String {
    format!("{:?}", RouteConfiguration::decode(response.resources[0].value.as_slice()).unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_client_follows_the_routes_of_its_service_and_no_others() {
    let (plane, mut ads, plain) = Plane::serving(Kind::Rds).await;
    for service in ["web.shop", "a.shop"] {
        plane.catalog.publish(service, &served(&["10.0.0.1:80"]));
    }
    let mut other = plane.open().await;
    other.subscribe(Kind::Rds, &[WEB]).await;
    other.take(Kind::Rds, &[WEB]).await;
    leads_to(&plane, "a");
    let routed = ads.take(Kind::Rds, &[SHOP]).await;
    assert!(text(&routed).contains(BACKEND), "{}", text(&routed));
    // The cluster and endpoints that the route names can be subscribed to.
    for kind in [Kind::Cds, Kind::Eds] {
        ads.subscribe(kind, &[BACKEND]).await;
        assert_eq!(ads.take(kind, &[BACKEND]).await.resources.len(), 1);
    }
    leads_to(&plane, "gone");
    let refused = ads.take(Kind::Rds, &[SHOP]).await;
    assert!(text(&refused).contains("no-backend"), "{}", text(&refused));
    // No route is sent while its backend is unknown.
    leads_to(&plane, "late");
    ads.silent().await;
    plane.server.services().replace_routes(&"use1-a".parse().unwrap(), [].into());
    assert_eq!(text(&ads.take(Kind::Rds, &[SHOP]).await), text(&plain), "as it was without routes");
    other.silent().await;
}

#[tokio::test(start_paused = true)]
async fn routes_are_withheld_until_it_is_known_which_services_have_them() {
    let plane = Plane::start();
    for service in ["checkout.shop", "a.shop"] {
        plane.catalog.publish(service, &served(&["10.0.0.1:80"]));
    }
    plane.server.services().withhold_routes();
    let mut ads = plane.open().await;
    ads.subscribe(Kind::Rds, &[SHOP]).await;
    ads.silent().await;
    leads_to(&plane, "a");
    assert!(text(&ads.take(Kind::Rds, &[SHOP]).await).contains(BACKEND));
}

const STATIC_CLUSTERS: &[&str] = &["a.shop.svc.cluster.local:8080", "b.shop.svc.cluster.local:8080", SHOP];

/// An Envoy with static clusters for `checkout.shop` and for `a.shop` and `b.shop`, which do not exist yet.
async fn static_envoy() -> (Plane, Ads) {
    let plane = Plane::start();
    plane.catalog.publish("checkout.shop", &served(&["10.0.0.1:80"]));
    for service in ["a.shop", "b.shop"] {
        plane.catalog.publish(service, &Served::Absent);
    }
    let mut ads = plane.open().await;
    ads.node.as_mut().unwrap().user_agent_name = "envoy".to_owned();
    for (kind, names) in [(Kind::Eds, STATIC_CLUSTERS), (Kind::Rds, &[SHOP])] {
        ads.subscribe(kind, names).await;
        ads.take(kind, names).await;
    }
    (plane, ads)
}

#[tokio::test(start_paused = true)]
async fn a_static_cluster_gets_its_first_endpoints_before_a_route_leads_to_it() {
    let (plane, mut ads) = static_envoy().await;
    let began = Instant::now();
    leads_to(&plane, "a");
    // Each resource is updated by a task of its own, so those of one change can arrive in any order.
    for service in ["checkout.shop", "a.shop"] {
        sleep(Duration::from_millis(100)).await;
        plane.catalog.publish(service, &served(&["10.0.0.2:80"]));
        ads.take(Kind::Eds, STATIC_CLUSTERS).await;
    }
    assert!(text(&ads.take(Kind::Rds, &[SHOP]).await).contains(STATIC_CLUSTERS[0]));
    assert_eq!(began.elapsed(), Duration::from_millis(200), "no endpoints wait, and the route waits only for its own");
}

#[tokio::test(start_paused = true)]
async fn a_route_waits_a_second_for_a_static_cluster_that_stays_empty_and_its_removal_does_not_wait() {
    let (plane, mut ads) = static_envoy().await;
    for _ in 0..2 {
        ads.silent().await;
        let began = Instant::now();
        leads_to(&plane, "a");
        assert!(text(&ads.take(Kind::Rds, &[SHOP]).await).contains(STATIC_CLUSTERS[0]));
        assert_eq!(began.elapsed(), Duration::from_secs(1));
        plane.server.services().replace_routes(&"use1-a".parse().unwrap(), [].into());
        ads.take(Kind::Rds, &[SHOP]).await;
        assert!(began.elapsed() < Duration::from_millis(1100));
    }
}

#[tokio::test(start_paused = true)]
async fn a_route_that_follows_a_waiting_one_gets_a_wait_of_its_own() {
    for (is_removed_first, backend) in [(false, "b"), (true, "a")] {
        let (plane, mut ads) = static_envoy().await;
        leads_to(&plane, "a");
        sleep(Duration::from_millis(800)).await;
        if is_removed_first {
            plane.server.services().replace_routes(&"use1-a".parse().unwrap(), [].into());
        }
        sleep(Duration::from_millis(100)).await;
        leads_to(&plane, backend);
        sleep(Duration::from_millis(500)).await;
        plane.catalog.publish(&format!("{backend}.shop"), &served(&["10.0.0.2:80"]));
        ads.take(Kind::Eds, STATIC_CLUSTERS).await;
        assert!(text(&ads.take(Kind::Rds, &[SHOP]).await).contains(&format!("{backend}.shop.svc")));
    }
}
