//! What the Envoy of a gateway is served: what its gateway routes to, and nothing else.

use std::collections::BTreeMap;
use std::sync::Arc;

use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::discovery::v3::{DeltaDiscoveryRequest, DiscoveryResponse};
use envoy_types::pb::google::protobuf::{Struct, Value, value};
use portolan_core::fixtures::served;
use portolan_kube::fixtures::{GATEWAY, planned};
use prost::Message;

use super::delta::{DeltaAds, owned, request};
use super::harness::{Plane, node};
use crate::resources::Kind;
use crate::resources::gateway::GatewayResources;
use crate::xds::membership;

/// An Envoy that claims to belong to `shop/edge`.
pub(super) fn envoy() -> Node {
    let gateway = Value { kind: Some(value::Kind::StringValue("shop/edge".to_owned())) };
    let metadata = Struct { fields: [(membership::GATEWAY.to_owned(), gateway)].into() };
    Node { user_agent_name: "envoy".to_owned(), metadata: Some(metadata), ..node("", "a") }
}

fn asks(kind: Kind, names: &[&str]) -> DeltaDiscoveryRequest {
    DeltaDiscoveryRequest { node: Some(envoy()), ..request(kind, names) }
}

/// A gateway with one route to the port 8080 of a ServiceImport.
fn leads_to(plane: &Plane, service: &str) {
    let backend = format!("{{group: multicluster.x-k8s.io, kind: ServiceImport, name: {service}, port: 8080}}");
    serve(
        plane,
        &format!(
            "{GATEWAY}---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: r, namespace: shop}}
spec: {{parentRefs: [{{name: edge}}], rules: [{{backendRefs: [{backend}]}}]}}
"
        ),
    );
}

/// An HTTPS gateway whose Secret `shop/tls` has this key.
pub(super) fn with_key(plane: &Plane, key: &str) {
    let gateway = GATEWAY.replace("protocol: HTTP", "protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}");
    let secret = "apiVersion: v1\nkind: Secret\ntype: kubernetes.io/tls\nmetadata: {name: tls, namespace: shop}";
    serve(plane, &format!("{gateway}---\n{secret}\nstringData: {{tls.crt: chain, tls.key: {key}}}\n"));
}

pub(super) fn serve(plane: &Plane, manifests: &str) {
    let planned = planned(manifests);
    let resources = |plan| Arc::new(GatewayResources::new(plan, &planned.pending, &|_| Arc::default()));
    let all: BTreeMap<_, _> =
        planned.gateways.iter().map(|(name, plan)| (name.clone(), Some(resources(plan)))).collect();
    plane.server.gateways().replace(all);
}

#[tokio::test(start_paused = true)]
async fn a_wildcard_holds_what_the_gateway_routes_to_and_follows_it() {
    let plane = Plane::start();
    for service in ["checkout.shop", "web.shop", "other.shop"] {
        plane.catalog.publish(service, &served(&["10.0.0.1:80"]));
    }
    let mut ads = DeltaAds::open(&plane).await;
    ads.send(asks(Kind::Cds, &[])).await;
    // Gateways are not known yet. An empty response would delete all clusters of a reconnecting Envoy.
    ads.send(asks(Kind::Eds, &["other.shop:8080"])).await;
    assert_eq!(ads.take().await, (Kind::Eds, owned(&["other.shop:8080"]), vec![]));
    leads_to(&plane, "checkout");
    assert_eq!(ads.take().await, (Kind::Cds, owned(&["http1/checkout.shop:8080"]), vec![]));
    ads.send(asks(Kind::Eds, &["checkout.shop:8080"])).await;
    assert_eq!(ads.take().await, (Kind::Eds, owned(&["checkout.shop:8080"]), vec![]));
    ads.send(asks(Kind::Lds, &[])).await;
    assert_eq!(ads.take().await, (Kind::Lds, owned(&["shop/edge/8080"]), vec![]));
    ads.send(asks(Kind::Rds, &["shop/edge/8080"])).await;
    assert_eq!(ads.take().await, (Kind::Rds, owned(&["shop/edge/8080"]), vec![]));

    leads_to(&plane, "web");
    assert_eq!(ads.take().await, (Kind::Cds, owned(&["http1/web.shop:8080"]), vec![]));
    assert_eq!(ads.take().await, (Kind::Rds, owned(&["shop/edge/8080"]), vec![]));
    assert_eq!(
        ads.take().await,
        (Kind::Cds, vec![], owned(&["http1/checkout.shop:8080"])),
        "when no route leads there"
    );

    plane.server.gateways().replace(BTreeMap::new());
    let mut gone = [ads.take().await, ads.take().await, ads.take().await];
    gone.sort();
    assert_eq!(gone[0], (Kind::Cds, vec![], owned(&["http1/web.shop:8080"])));
    assert_eq!(gone[1], (Kind::Lds, vec![], owned(&["shop/edge/8080"])));
    assert_eq!(gone[2], (Kind::Rds, vec![], owned(&["shop/edge/8080"])));
}

#[tokio::test(start_paused = true)]
async fn a_route_leads_to_a_new_cluster_when_that_has_its_endpoints() {
    // Envoy applies a route at once, and delays a cluster's ACK until it has the endpoints.
    let plane = Plane::start();
    for service in ["checkout.shop", "web.shop"] {
        plane.catalog.publish(service, &served(&["10.0.0.1:80"]));
    }
    leads_to(&plane, "checkout");
    let mut ads = DeltaAds::open(&plane).await;
    for (kind, names) in
        [(Kind::Cds, &[][..]), (Kind::Eds, &["checkout.shop:8080"]), (Kind::Lds, &[]), (Kind::Rds, &["shop/edge/8080"])]
    {
        ads.send(asks(kind, names)).await;
        assert_eq!(ads.take().await.0, kind);
    }
    leads_to(&plane, "web");
    let (kind, nonce) = ads.read().await;
    assert_eq!(kind, Kind::Cds);
    ads.silent().await;
    ads.send(asks(Kind::Eds, &["web.shop:8080"])).await;
    assert_eq!(ads.take().await, (Kind::Eds, owned(&["web.shop:8080"]), vec![]));
    assert_eq!(ads.take().await, (Kind::Rds, owned(&["shop/edge/8080"]), vec![]));
    assert_eq!(ads.take().await, (Kind::Cds, vec![], owned(&["http1/checkout.shop:8080"])));
    ads.send(DeltaDiscoveryRequest { response_nonce: nonce, ..asks(Kind::Cds, &[]) }).await;
    ads.silent().await;
}

#[tokio::test(start_paused = true)]
async fn an_envoy_that_comes_back_keeps_a_cluster_until_its_old_route_has_left_it() {
    let plane = Plane::start();
    for service in ["checkout.shop", "web.shop"] {
        plane.catalog.publish(service, &served(&["10.0.0.1:80"]));
    }
    leads_to(&plane, "checkout");
    let (endpoints, routes) = (["checkout.shop:8080"], ["shop/edge/8080"]);
    let asked = [(Kind::Cds, &[][..]), (Kind::Eds, &endpoints), (Kind::Lds, &[]), (Kind::Rds, &routes)];
    let mut ads = plane.open().await;
    ads.node = Some(envoy());
    for (kind, names) in asked {
        ads.subscribe(kind, names).await;
        ads.take(kind, names).await;
    }

    let mut ads = plane.reopen(ads).await;
    ads.node = Some(envoy());
    leads_to(&plane, "web");
    ads.subscribe(Kind::Cds, &[]).await;
    ads.silent().await;
    for (kind, names) in &asked[1..] {
        ads.subscribe(*kind, names).await;
    }
    let clusters = |response: DiscoveryResponse| -> Vec<String> {
        response.resources.iter().map(|any| Cluster::decode(any.value.as_slice()).unwrap().name).collect()
    };
    // The Envoy holds the HTTP/1.1 cluster, but its EDS names do not show which protocol it uses.
    let all = ["checkout.shop:8080", "http1/checkout.shop:8080", "http1/web.shop:8080"];
    assert_eq!(clusters(ads.take(Kind::Cds, &[]).await), all);
    for (kind, names) in &asked[1..] {
        ads.take(*kind, names).await;
    }
    assert_eq!(clusters(ads.take(Kind::Cds, &[]).await), ["http1/web.shop:8080"]);
    ads.silent().await;
}

#[tokio::test(start_paused = true)]
async fn an_envoy_that_comes_back_without_endpoints_is_answered() {
    let plane = Plane::start();
    plane.catalog.publish("checkout.shop", &served(&["10.0.0.1:80"]));
    leads_to(&plane, "checkout");
    let mut ads = plane.open().await;
    ads.node = Some(envoy());
    ads.subscribe(Kind::Cds, &[]).await;
    ads.take(Kind::Cds, &[]).await;

    let mut ads = plane.reopen(ads).await;
    ads.node = Some(envoy());
    ads.subscribe(Kind::Cds, &[]).await;
    assert_eq!(ads.take(Kind::Cds, &[]).await.resources.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_route_to_what_is_not_known_yet_is_not_said_yet() {
    let plane = Plane::start();
    let mut ads = DeltaAds::open(&plane).await;
    leads_to(&plane, "late");
    ads.send(asks(Kind::Rds, &["shop/edge/8080"])).await;
    ads.send(asks(Kind::Lds, &[])).await;
    assert_eq!(ads.take().await, (Kind::Lds, owned(&["shop/edge/8080"]), vec![]));
    plane.catalog.publish("checkout.shop", &served(&["10.0.0.1:80"]));
    leads_to(&plane, "checkout");
    assert_eq!(ads.take().await, (Kind::Rds, owned(&["shop/edge/8080"]), vec![]));
}

#[tokio::test(start_paused = true)]
async fn an_unauthorized_client_gets_no_private_keys() {
    let plane = Plane::start();
    leads_to(&plane, "checkout");
    let mut ads = DeltaAds::open(&plane).await;
    ads.send(asks(Kind::Sds, &["shop/edge-cert"])).await;
    assert_eq!(ads.take().await, (Kind::Sds, vec![], owned(&["shop/edge-cert"])));
    // A client that belongs to no gateway gets no keys either.
    let mut ads = DeltaAds::open(&plane).await;
    ads.send(request(Kind::Sds, &["shop/edge-cert"])).await;
    assert_eq!(ads.take().await, (Kind::Sds, vec![], owned(&["shop/edge-cert"])));
}
