//! What follows from a client's identity: admission, zone, private keys and client status.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::status::v3::ClientStatusRequest;
use envoy_types::pb::envoy::service::status::v3::client_status_discovery_service_client::ClientStatusDiscoveryServiceClient;
use envoy_types::pb::google::protobuf::{Struct, Value, value};
use futures::StreamExt as _;
use portolan_core::fixtures::{place, served};
use portolan_federation::tls::{ClientCertificates, Refusals};
use portolan_kube::kube::tokens::Verifier;
use portolan_kube::kube::tokens::fixtures::ApiServer;
use tokio::sync::watch;
use tonic::{Code, Request, Status};

use super::SHOP;
use super::feed::Reports;
use super::gateway::{envoy, with_key};
use super::harness::{Ads, Plane, certified, node};
use super::reports::stats;
use crate::resources::Kind;
use crate::xds::clients::ClientState;
use crate::xds::port::tokens::Tokens;
use crate::xds_common::locality::NodeZones;
use crate::xds_common::options::{StatusScope, XdsOptions};
use crate::xds_common::principal::Principal;
use crate::xds_common::{KUBERNETES_NODE, NAMESPACE, Settings};

fn plane(options: XdsOptions, zones: Option<NodeZones>) -> Plane {
    let plane = Plane::with("use1-a", Settings::new(options, zones));
    plane.catalog.publish("checkout.shop", &served(&["10.0.0.1:80"]));
    plane
}

fn worker_in(zone: &str) -> Arc<HashMap<String, portolan_topology::names::ZoneName>> {
    Arc::new([("worker".to_owned(), zone.parse().unwrap())].into())
}

async fn subscribed(plane: &Plane, node: Node) -> Ads {
    let mut ads = plane.open().await;
    ads.node = Some(node);
    ads.subscribe(Kind::Eds, &[SHOP]).await;
    ads.take(Kind::Eds, &[SHOP]).await;
    ads
}

/// How the server sees a client without a zone that sends `token`.
async fn admitted(plane: &Plane, token: Option<&str>) -> Result<ClientState, Status> {
    let (type_url, resource_names) = (Kind::Eds.type_url().to_owned(), vec![SHOP.to_owned()]);
    let first = DiscoveryRequest { node: Some(node("", "")), type_url, resource_names, ..Default::default() };
    let mut request = Request::new(futures::stream::iter([first]).chain(futures::stream::pending()));
    if let Some(token) = token {
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    }
    let mut client = AggregatedDiscoveryServiceClient::new(plane.channel.clone());
    let mut responses = client.stream_aggregated_resources(request).await?.into_inner();
    responses.message().await?;
    Ok(plane.server.clients().snapshot().pop().unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_token_replaces_a_certificate_and_gives_the_zone() {
    for clients in [ClientCertificates::Required, ClientCertificates::Optional] {
        let (api, mut plane) = (ApiServer::new(), plane(XdsOptions::default(), Some(watch::channel(worker_in("b")).1)));
        let tokens = Tokens::new(
            Verifier::start(api.client(), "portolan"),
            "trial".into(),
            clients,
            Arc::new(Refusals::new("xds")),
        );
        plane.port = plane.port.with_tokens(Some(tokens));
        let mut connect = async |principal, token: Option<&str>| {
            plane.connect_as(principal);
            admitted(&plane, token).await.map(|it| (it.identity, it.locality)).map_err(|status| status.code())
        };
        let (identity, locality) = connect(Principal::default(), Some(&api.issue("portolan", 600))).await.unwrap();
        assert_eq!((identity.as_deref(), locality), (Some("spiffe://trial/ns/shop/sa/cart"), place("b")));
        let forged = ApiServer::new().issue("portolan", 600);
        assert_eq!(connect(Principal::default(), Some(&forged)).await, Err(Code::Unauthenticated));
        assert!(connect(certified("client/x"), Some(&forged)).await.unwrap().0.unwrap().ends_with("/client/x"));

        let without = connect(Principal::default(), None).await.map(|(identity, _)| identity);
        api.status.store(503, Relaxed);
        let unverifiable = connect(Principal::default(), Some(&forged)).await.map(|(identity, _)| identity);
        let expected = match clients {
            ClientCertificates::Required => (Err(Code::Unauthenticated), Err(Code::Unavailable)),
            ClientCertificates::Optional => (Ok(None), Ok(None)),
        };
        assert_eq!((without, unverifiable), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_without_a_zone_follows_its_kubernetes_node() {
    let zones = watch::Sender::new(Arc::default());
    let plane = plane(XdsOptions::default(), Some(zones.subscribe()));
    let on_worker = |zone| {
        let name = Value { kind: Some(value::Kind::StringValue("worker".to_owned())) };
        Node { metadata: Some(Struct { fields: [(KUBERNETES_NODE.to_owned(), name)].into() }), ..node("", zone) }
    };
    let (mut early, mut with_zone) =
        (subscribed(&plane, on_worker("")).await, subscribed(&plane, on_worker("a")).await);
    zones.send_replace(worker_in("b"));
    assert_eq!(early.next().await.unwrap_err().code(), Code::Unavailable, "it reconnects, now with a zone");
    with_zone.silent().await;
    let _again = subscribed(&plane, on_worker("")).await;
    let localities: Vec<_> = plane.server.clients().snapshot().into_iter().map(|client| client.locality).collect();
    assert_eq!(localities, [place("a"), place("b")]);

    let reports = Reports::open(&plane, on_worker("")).await;
    reports.send(vec![stats(SHOP, "a", 60)]).await;
    assert_eq!(plane.loads.snapshot().loads.into_keys().map(|key| key.source).collect::<Vec<_>>(), [place("b")]);
}

#[tokio::test(start_paused = true)]
async fn a_bare_name_is_looked_up_in_the_namespace_of_the_identity_or_else_the_metadata() {
    let mut plane = plane(XdsOptions::default(), None);
    for (principal, claimed, found) in [
        (certified("ns/shop/sa/a"), "bank", true),
        (certified("ns/bank/sa/a"), "shop", false),
        (Principal::default(), "shop", true),
    ] {
        plane.connect_as(principal);
        let mut ads = plane.open().await;
        let name = Value { kind: Some(value::Kind::StringValue(claimed.to_owned())) };
        ads.node.as_mut().unwrap().metadata = Some(Struct { fields: [(NAMESPACE.to_owned(), name)].into() });
        ads.subscribe(Kind::Lds, &["checkout:8080"]).await;
        let response = tokio::time::timeout(Duration::from_secs(5), ads.next()).await;
        let listeners = response.into_iter().flat_map(|response| response.unwrap().resources);
        let listeners: String = listeners.map(|it| String::from_utf8_lossy(&it.value).into_owned()).collect();
        assert_eq!(listeners.contains("checkout.shop"), found, "{claimed}: {listeners}");
    }
}

#[tokio::test(start_paused = true)]
async fn client_status_can_be_limited_to_the_callers_namespace() {
    for client_status in [StatusScope::All, StatusScope::Namespace] {
        let mut plane = plane(XdsOptions { client_status, ..XdsOptions::default() }, None);
        let all = ["ns/shop/sa/a", "gateway/shop/edge", "ns/bank/sa/a", "client/x"];
        let mut open = Vec::new();
        for identity in all {
            plane.connect_as(certified(identity));
            open.push(subscribed(&plane, Node { id: identity.to_owned(), ..node("", "a") }).await);
        }
        let foreign = Principal { identity: "spiffe://other/ns/shop/sa/a".parse().ok(), ..Principal::default() };
        for (caller, visible) in [
            (certified("ns/shop/sa/b"), Ok(&all[..2])),
            (certified("client/x"), Ok(&all[3..])),
            (certified("cluster/use1-a"), Ok(&all[..])),
            (certified("cluster/removed"), Ok(&[][..])),
            (foreign, Ok(&[][..])),
            (Principal::default(), Err(Code::PermissionDenied)),
        ] {
            plane.connect_as(caller);
            let mut client = ClientStatusDiscoveryServiceClient::new(plane.channel.clone());
            let shown = client.fetch_client_status(ClientStatusRequest::default()).await.map_err(|it| it.code());
            let shown = shown.map(|it| it.into_inner().config.into_iter().map(|it| it.node.unwrap().id).collect());
            let visible = if client_status == StatusScope::All { Ok(&all[..]) } else { visible };
            assert_eq!(shown, visible.map(super::delta::owned));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_open_stream_gets_no_new_key_after_its_certificate_expired() {
    let mut plane = Plane::start();
    let secret = ["shop/tls"];
    with_key(&plane, "first");
    plane.connect_as(certified("gateway/shop/edge"));
    let mut ads = plane.open().await;
    ads.node = Some(envoy());
    ads.subscribe(Kind::Sds, &secret).await;
    assert_eq!(ads.take(Kind::Sds, &secret).await.resources.len(), 1);
    with_key(&plane, "second");
    assert_eq!(ads.take(Kind::Sds, &secret).await.resources.len(), 1);

    tokio::time::sleep(Duration::from_secs(3600)).await;
    ads.silent().await;
    with_key(&plane, "third");
    let refused = ads.next().await.unwrap_err();
    assert!(refused.code() == Code::Unauthenticated && refused.message().contains("has expired"), "{refused}");
}
