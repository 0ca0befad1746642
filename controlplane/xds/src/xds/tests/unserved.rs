//! Which subscriptions show that calls have no endpoint.

use std::sync::Arc;

use envoy_types::pb::envoy::config::core::v3::Node;
use portolan_core::catalog::served::Served;
use portolan_core::fixtures::{served, service};
use portolan_kube::fixtures::{GATEWAY, planned};

use super::SHOP;
use super::gateway::{envoy, serve};
use super::harness::{Ads, Plane, node, until};
use crate::resources::Kind;
use crate::resources::cache::unserved::Cause;

const CANARY: &str = "idle.shop.svc.cluster.local:8080";

fn unserved(plane: &Plane) -> Vec<(String, Cause)> {
    plane.server.services().unserved().into_iter().map(|it| (it.name.to_string(), it.cause)).collect()
}

/// Waits until only `name` is unserved, for `cause`.
async fn until_unserved(plane: &Plane, name: &str, cause: Cause) {
    let expected = [(name.to_owned(), cause)];
    until(&format!("{expected:?}"), || unserved(plane) == expected).await;
}

/// A control plane at which `checkout.shop` and `idle.shop` have no endpoint, and `stable.shop` has one.
fn plane() -> Plane {
    let plane = Plane::start();
    plane.catalog.publish("checkout.shop", &served(&[]));
    plane.catalog.publish("idle.shop", &Served::Present(Arc::new(service(Vec::new(), []))));
    plane.catalog.publish("stable.shop", &served(&["10.0.0.1:80"]));
    plane
}

async fn client(plane: &Plane, node: Node, names: &[(Kind, &str)]) -> Ads {
    let mut ads = plane.open().await;
    ads.node = Some(node);
    for (kind, name) in names {
        ads.subscribe(*kind, &[name]).await;
        ads.take(*kind, &[name]).await;
    }
    ads
}

/// A route of `parent` that splits calls between `stable.shop` and `canary`.
fn split(parent: &str, canary: &str, weight: u32) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {{name: r, namespace: shop}}
spec:
  parentRefs: [{parent}]
  rules: [{{backendRefs: [{{name: stable, port: 8080}}, {{name: {canary}, port: 8080, weight: {weight}}}]}}]
"
    )
}

#[tokio::test(start_paused = true)]
async fn a_name_is_unserved_while_it_has_a_subscriber_and_no_endpoint() {
    for kind in [Kind::Eds, Kind::Rds] {
        let plane = Plane::start();
        let mut ads = plane.open().await;
        ads.subscribe(kind, &[SHOP]).await;
        ads.silent().await;
        until_unserved(&plane, SHOP, Cause::Unanswered).await;
        plane.catalog.publish("checkout.shop", &served(&[]));
        until_unserved(&plane, SHOP, Cause::Idle).await;
        plane.catalog.publish("checkout.shop", &served(&["10.0.0.1:80"]));
        until("it is served", || unserved(&plane).is_empty()).await;
        plane.catalog.publish("checkout.shop", &Served::Absent);
        until_unserved(&plane, SHOP, Cause::Absent).await;
        drop(ads);
        until("nobody subscribes", || unserved(&plane).is_empty()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_routed_name_is_unserved_only_through_backends_with_weight() {
    // grpc-java is routed away from a backend without endpoints, and so does not subscribe to it.
    let canary = "idle.shop:8080@checkout.shop:8080+stable.shop:8080";
    for (agent, names) in
        [("gRPC Go", &[(Kind::Rds, SHOP), (Kind::Eds, canary)][..]), ("gRPC Java", &[(Kind::Rds, SHOP)])]
    {
        let plane = plane();
        let route = |canary, weight| {
            let planned = planned(&split("{group: '', kind: Service, name: checkout}", canary, weight));
            plane.server.services().replace_routes(&"use1-a".parse().unwrap(), planned.services);
        };
        route("idle", 0);
        let _client = client(&plane, Node { user_agent_name: agent.to_owned(), ..node("", "a") }, names).await;
        assert_eq!(unserved(&plane), [], "{agent}");
        route("idle", 1);
        until_unserved(&plane, SHOP, Cause::IdleBackend("idle.shop:8080".parse().unwrap())).await;
        route("gone", 0);
        until("it is served", || unserved(&plane).is_empty()).await;
        route("gone", 1);
        until_unserved(&plane, SHOP, Cause::InvalidBackend).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_gateway_s_backend_is_unserved_only_with_weight_and_an_envoy() {
    let plane = plane();
    let route = |weight| serve(&plane, &format!("{GATEWAY}---\n{}", split("{name: edge}", "idle", weight)));
    route(1);
    assert_eq!(unserved(&plane), []);
    let _envoy = client(&plane, envoy(), &[(Kind::Eds, CANARY)]).await;
    until_unserved(&plane, CANARY, Cause::Idle).await;
    route(0);
    until("it has no weight", || unserved(&plane).is_empty()).await;
}
