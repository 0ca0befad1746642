//! The ADS and LRS streams of a model client or Envoy.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::config::endpoint::v3::ClusterStats;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::discovery::v3::{
    DeltaDiscoveryRequest, DeltaDiscoveryResponse, DiscoveryRequest, DiscoveryResponse,
};
use envoy_types::pb::envoy::service::load_stats::v3::LoadStatsRequest;
use envoy_types::pb::envoy::service::load_stats::v3::load_reporting_service_client::LoadReportingServiceClient;
use envoy_types::pb::google::protobuf::Any;
use envoy_types::pb::google::rpc::Status;
use hyper_util::rt::TokioIo;
use portolan_federation::net::Net as _;
use portolan_federation::tls;
use rustls::ClientConfig;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Endpoint, Uri};

use super::net::{ClusterNet, host};
use super::replica::{PLAINTEXT_PORT, XDS_PORT};
use super::resources::TYPES;
use crate::history::Misbehavior;

/// The names to subscribe to, by index into [`TYPES`].
pub type Names = [BTreeSet<String>; 4];
/// Subscribes to all resources of a type. In state of the world, it is sent as an empty list, as Envoy does.
pub const WILDCARD: &str = "*";

/// What a client has accepted. A new stream starts with it, which tells the server that the client has resources.
pub enum Accepted {
    /// The version of each type.
    Whole([String; 4]),
    /// By type and name, the version and content of each resource.
    Delta([BTreeMap<String, (String, Any)>; 4]),
}

impl Accepted {
    pub fn new(delta: bool) -> Self {
        if delta { Self::Delta(Default::default()) } else { Self::Whole(Default::default()) }
    }
}

/// A response of either protocol.
pub struct Update {
    /// An index into [`TYPES`].
    pub kind: usize,
    /// All listeners or clusters, or else the resources that have changed.
    pub resources: Vec<Any>,
    pub removed: Vec<String>,
}

fn kind_of(type_url: &str) -> usize {
    TYPES.iter().position(|it| *it == type_url).unwrap()
}

fn rejection() -> Option<Status> {
    Some(Status { code: 3, message: "rejected".to_owned(), details: Vec::new() })
}

/// Connects to a replica of the cluster of `net`.
pub async fn connect(net: &ClusterNet, replica: usize, tls: Option<Arc<ClientConfig>>) -> turmoil::Result<Channel> {
    let port = if tls.is_some() { XDS_PORT } else { PLAINTEXT_PORT };
    let (net, address) = (net.clone(), format!("{}:{port}", host(net.cluster, replica)));
    let dial = tower::service_fn(move |_: Uri| {
        let (net, address, tls) = (net.clone(), address.clone(), tls.clone());
        let dial = async move {
            match tls {
                Some(config) => tls::dial(&net, config, &address).await,
                None => net.dial(&address).await,
            }
        };
        async { Ok::<_, io::Error>(TokioIo::new(tokio::time::timeout(Duration::from_secs(3), dial).await??)) }
    });
    let endpoint = Endpoint::from_static("http://portolan").http2_keep_alive_interval(Duration::from_secs(10));
    Ok(endpoint.keep_alive_timeout(Duration::from_secs(5)).connect_with_connector(dial).await?)
}

/// Runs an ADS stream until it fails. `accept` gives the names to subscribe to: at first, and after each response.
pub async fn subscribe(
    channel: Channel,
    node: Node,
    accepted: &mut Accepted,
    misbehavior: impl Fn() -> Option<Misbehavior>,
    accept: impl FnMut(Option<&Update>) -> Names,
) -> turmoil::Result {
    match accepted {
        Accepted::Whole(versions) => subscribe_whole(channel, node, versions, misbehavior, accept).await,
        Accepted::Delta(held) => subscribe_delta(channel, node, held, misbehavior, accept).await,
    }
}

async fn subscribe_delta(
    channel: Channel,
    node: Node,
    held: &mut [BTreeMap<String, (String, Any)>; 4],
    misbehavior: impl Fn() -> Option<Misbehavior>,
    mut accept: impl FnMut(Option<&Update>) -> Names,
) -> turmoil::Result {
    let (sender, outgoing) = mpsc::unbounded_channel();
    let (mut node, mut sent) = (Some(node), Names::default());
    let mut answer = |response: Option<DeltaDiscoveryResponse>| {
        let mut update = None;
        if let Some(DeltaDiscoveryResponse { type_url, nonce, resources, removed_resources, .. }) = response {
            let (kind, error_detail) =
                (kind_of(&type_url), rejection().filter(|_| misbehavior() == Some(Misbehavior::Rejects)));
            let is_rejected = error_detail.is_some();
            let _ = sender.send(DeltaDiscoveryRequest {
                type_url,
                response_nonce: nonce,
                error_detail,
                ..Default::default()
            });
            if is_rejected {
                return;
            }
            let is_wanted = |name: &String| sent[kind].contains(name) || sent[kind].contains(WILDCARD);
            let changed = resources.into_iter().filter(|it| is_wanted(&it.name));
            let changed = BTreeMap::from_iter(changed.map(|it| (it.name, (it.version, it.resource.unwrap()))));
            held[kind].retain(|name, _| !removed_resources.contains(name));
            held[kind].extend(changed.clone());
            let listed = if matches!(kind, 0 | 2) { &held[kind] } else { &changed };
            let resources = listed.values().map(|(_, any)| any.clone()).collect();
            update = Some(Update { kind, resources, removed: removed_resources });
        }
        for (kind, names) in accept(update.as_ref()).into_iter().enumerate() {
            held[kind].retain(|name, _| names.contains(name) || names.contains(WILDCARD));
            if names != sent[kind] {
                let versions = held[kind].iter().filter(|_| update.is_none());
                let _ = sender.send(DeltaDiscoveryRequest {
                    node: node.take(),
                    type_url: TYPES[kind].to_owned(),
                    resource_names_subscribe: names.difference(&sent[kind]).cloned().collect(),
                    resource_names_unsubscribe: sent[kind].difference(&names).cloned().collect(),
                    initial_resource_versions: versions
                        .map(|(name, (version, _))| (name.clone(), version.clone()))
                        .collect(),
                    ..Default::default()
                });
                sent[kind] = names;
            }
        }
    };
    answer(None);
    let mut service = AggregatedDiscoveryServiceClient::new(channel);
    let mut responses = service.delta_aggregated_resources(UnboundedReceiverStream::new(outgoing)).await?.into_inner();
    while let Some(response) = responses.message().await? {
        if misbehavior() == Some(Misbehavior::Stalls) {
            return pending().await;
        }
        answer(Some(response));
    }
    Err("the stream ended".into())
}

async fn subscribe_whole(
    channel: Channel,
    node: Node,
    versions: &mut [String; 4],
    misbehavior: impl Fn() -> Option<Misbehavior>,
    mut accept: impl FnMut(Option<&Update>) -> Names,
) -> turmoil::Result {
    let (sender, outgoing) = mpsc::unbounded_channel();
    let mut requests = TYPES.map(|url| DiscoveryRequest { type_url: url.to_owned(), ..Default::default() });
    let (mut node, mut sent) = (Some(node), Names::default());
    // Sends each request whose names have changed, and the ACK of `response`.
    let mut answer = |response: Option<DiscoveryResponse>| {
        if let Some(DiscoveryResponse { type_url, nonce, .. }) = &response
            && misbehavior() == Some(Misbehavior::Rejects)
        {
            let request = requests.iter_mut().find(|it| it.type_url == *type_url).unwrap();
            request.response_nonce.clone_from(nonce);
            return drop(sender.send(DiscoveryRequest { error_detail: rejection(), ..request.clone() }));
        }
        let update = |it: &DiscoveryResponse| Update {
            kind: kind_of(&it.type_url),
            resources: it.resources.clone(),
            removed: Vec::new(),
        };
        let names = accept(response.as_ref().map(update).as_ref());
        for (((request, names), sent), version) in requests.iter_mut().zip(names).zip(&mut sent).zip(&mut *versions) {
            let answered = response.as_ref().filter(|it| it.type_url == request.type_url);
            if let Some(response) = answered {
                (*version, request.response_nonce) = (response.version_info.clone(), response.nonce.clone());
            }
            request.version_info.clone_from(version);
            if *sent != names || answered.is_some() {
                request.resource_names = names.iter().filter(|name| *name != WILDCARD).cloned().collect();
                *sent = names;
                let _ = sender.send(DiscoveryRequest { node: node.take(), ..request.clone() });
            }
        }
    };
    answer(None);
    let mut service = AggregatedDiscoveryServiceClient::new(channel);
    let mut responses = service.stream_aggregated_resources(UnboundedReceiverStream::new(outgoing)).await?.into_inner();
    while let Some(response) = responses.message().await? {
        if misbehavior() == Some(Misbehavior::Stalls) {
            return pending().await;
        }
        answer(Some(response));
    }
    Err("the stream ended".into())
}

/// Runs an LRS stream until it fails. `calls` gives the calls of that many seconds.
pub async fn report(channel: Channel, node: Node, mut calls: impl FnMut(u64) -> Vec<ClusterStats>) -> turmoil::Result {
    let (sender, outgoing) = mpsc::unbounded_channel();
    sender.send(LoadStatsRequest { node: Some(node), cluster_stats: Vec::new() })?;
    let mut service = LoadReportingServiceClient::new(channel);
    let mut responses = service.stream_load_stats(UnboundedReceiverStream::new(outgoing)).await?.into_inner();
    let interval = responses.message().await?.and_then(|it| it.load_reporting_interval).ok_or("no interval")?;
    let seconds = interval.seconds.unsigned_abs();
    loop {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let mut cluster_stats = calls(seconds);
        cluster_stats.iter_mut().for_each(|stats| stats.load_report_interval = Some(interval));
        sender.send(LoadStatsRequest { node: None, cluster_stats })?;
    }
}
