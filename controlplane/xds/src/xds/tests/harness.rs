//! A real gRPC server over in-memory pipes, a catalog that the test controls, and a raw client.
//!
//! The pipes allow paused time, which advances whenever all tasks are idle.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::{Locality as ProtoLocality, Node};
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::discovery::v3::{DiscoveryRequest, DiscoveryResponse};
use envoy_types::pb::google::rpc::Status as RpcStatus;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use portolan_core::fixtures::{FakeCatalog, served, topology};
use portolan_topology::names::ServiceId;
use portolan_topology::topology::Topology;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Status, Streaming};
use tower::service_fn;

use super::SHOP;
use crate::lrs::feed::Feed;
use crate::lrs::known::IsKnown;
use crate::lrs::service::LoadReports;
use crate::lrs::store::LoadStore;
use crate::resources::Kind;
use crate::xds::grpc_reflection;
use crate::xds::port::Port;
use crate::xds::server::XdsServer;
use crate::xds_common::Settings;
use crate::xds_common::principal::Principal;

/// The client's HTTP/2 flow-control window for one stream.
pub(super) const STREAM_WINDOW: u32 = 2 << 20;

pub(super) struct Plane {
    pub(super) catalog: Arc<FakeCatalog>,
    pub(super) topology: watch::Sender<Arc<Topology>>,
    pub(super) server: XdsServer,
    pub(super) loads: Arc<LoadStore>,
    pub(super) feed: Arc<Feed>,
    /// The services whose load reports are accepted, initially `checkout.shop`.
    pub(super) known: Arc<Mutex<BTreeSet<ServiceId>>>,
    pub(super) port: Port,
    pub(super) channel: Channel,
}

impl Plane {
    pub(super) fn start() -> Self {
        Self::of("use1-a")
    }

    /// The control plane of this cluster.
    pub(super) fn of(cluster: &str) -> Self {
        Self::with(cluster, Settings::default())
    }

    pub(super) fn with(cluster: &str, settings: Settings) -> Self {
        let catalog = Arc::new(FakeCatalog::default());
        let topology = watch::Sender::new(Arc::new(topology()));
        let server = XdsServer::with(catalog.clone(), topology.subscribe(), cluster.parse().unwrap(), settings.clone());
        let loads = Arc::new(LoadStore::default());
        let known: BTreeSet<ServiceId> = ["checkout.shop".parse().unwrap()].into();
        let known = Arc::new(Mutex::new(known));
        let is_known = {
            let known = known.clone();
            Arc::new(move || -> IsKnown {
                let known = known.lock().clone();
                Box::new(move |service| known.contains(service))
            })
        };
        let counters = server.counters().clone();
        let reports =
            LoadReports::new(loads.clone(), is_known, counters, topology.subscribe(), cluster.parse().unwrap());
        let feed = Arc::new(Feed::new(loads.clone(), cluster.parse().unwrap(), server.subscribers().clone(), false, 0));
        let reports = reports.with(settings).feeding(feed.clone());
        let port = server.port().with(reports.service()).with(grpc_reflection::service().unwrap());
        let channel = connect(&port, Principal::default());
        Self { catalog, topology, server, loads, feed, known, port, channel }
    }

    /// Later streams use a new connection, from `principal`.
    pub(super) fn connect_as(&mut self, principal: Principal) {
        self.channel = connect(&self.port, principal);
    }

    /// A control plane that serves `checkout.shop` at 10.0.0.1, and a client that has just ACKed its `kind` resource.
    pub(super) async fn serving(kind: Kind) -> (Self, Ads, DiscoveryResponse) {
        let plane = Self::start();
        plane.catalog.publish("checkout.shop", &served(&["10.0.0.1:80"]));
        let mut ads = plane.open().await;
        ads.subscribe(kind, &[SHOP]).await;
        let first = ads.take(kind, &[SHOP]).await;
        (plane, ads, first)
    }

    /// Opens a stream without sending a request.
    pub(super) async fn open(&self) -> Ads {
        let (requests, outgoing) = mpsc::channel(16);
        let mut client =
            AggregatedDiscoveryServiceClient::new(self.channel.clone()).max_decoding_message_size(64 << 20);
        let responses = client.stream_aggregated_resources(ReceiverStream::new(outgoing)).await.unwrap().into_inner();
        Ads { requests, responses, node: Some(node("", "a")), nonces: HashMap::new(), versions: HashMap::new() }
    }

    /// Reconnects a client, which keeps its accepted versions.
    pub(super) async fn reopen(&self, broken: Ads) -> Ads {
        Ads { versions: broken.versions, ..self.open().await }
    }
}

fn connect(port: &Port, principal: Principal) -> Channel {
    let (dialled, connections) = mpsc::channel::<io::Result<Pipe>>(16);
    tokio::spawn(port.clone().serve(ReceiverStream::new(connections), CancellationToken::new()));
    let dial = service_fn(move |_: Uri| {
        let (dialled, principal) = (dialled.clone(), Arc::new(principal.clone()));
        async move {
            let (near, far) = tokio::io::duplex(64 << 10);
            dialled.send(Ok(Pipe(far, principal))).await.map_err(io::Error::other)?;
            Ok::<_, io::Error>(TokioIo::new(near))
        }
    });
    Endpoint::from_static("http://plane").initial_stream_window_size(STREAM_WINDOW).connect_with_connector_lazy(dial)
}

/// A connection whose handshake is over.
struct Pipe(DuplexStream, Arc<Principal>);

impl Connected for Pipe {
    type ConnectInfo = Arc<Principal>;

    fn connect_info(&self) -> Arc<Principal> {
        self.1.clone()
    }
}

impl AsyncRead for Pipe {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

/// A client whose certificate has this path in the topology's trust domain, and lasts an hour.
pub(super) fn certified(path: &str) -> Principal {
    let identity = Some(format!("spiffe://{}/{path}", topology().name).parse().unwrap());
    let expires = Some(tokio::time::Instant::now() + Duration::from_secs(3600));
    Principal { address: Some(([10, 0, 0, 1], 1).into()), identity, expires, node: None }
}

pub(super) fn node(cluster: &str, zone: &str) -> Node {
    Node {
        id: "test".to_owned(),
        cluster: cluster.to_owned(),
        user_agent_name: "gRPC Go".to_owned(),
        locality: Some(ProtoLocality { zone: zone.to_owned(), ..ProtoLocality::default() }),
        ..Node::default()
    }
}

/// A raw client.
pub(super) struct Ads {
    pub(super) requests: mpsc::Sender<DiscoveryRequest>,
    pub(super) responses: Streaming<DiscoveryResponse>,
    /// Goes with the next request.
    pub(super) node: Option<Node>,
    nonces: HashMap<String, String>,
    versions: HashMap<String, String>,
}

impl Ads {
    pub(super) async fn send(&mut self, type_url: &str, names: &[&str], error: Option<&str>) {
        let request = DiscoveryRequest {
            node: self.node.take(),
            type_url: type_url.to_owned(),
            resource_names: names.iter().map(|name| (*name).to_owned()).collect(),
            response_nonce: self.nonces.get(type_url).cloned().unwrap_or_default(),
            version_info: self.versions.get(type_url).cloned().unwrap_or_default(),
            error_detail: error.map(|text| RpcStatus { code: 3, message: text.to_owned(), details: Vec::new() }),
            ..DiscoveryRequest::default()
        };
        self.requests.send(request).await.unwrap();
    }

    pub(super) async fn subscribe(&mut self, kind: Kind, names: &[&str]) {
        self.send(kind.type_url(), names, None).await;
    }

    /// The next response; it is not acknowledged yet.
    pub(super) async fn next(&mut self) -> Result<DiscoveryResponse, Status> {
        let response = self.responses.message().await?.ok_or_else(|| Status::ok("the stream ended"))?;
        self.nonces.insert(response.type_url.clone(), response.nonce.clone());
        Ok(response)
    }

    /// The next response, which must be of this kind and is acknowledged.
    pub(super) async fn take(&mut self, kind: Kind, names: &[&str]) -> DiscoveryResponse {
        let response = self.next().await.unwrap();
        assert_eq!(response.type_url, kind.type_url());
        self.versions.insert(response.type_url.clone(), response.version_info.clone());
        self.subscribe(kind, names).await;
        response
    }

    /// Asserts that no response arrives for 5 s.
    pub(super) async fn silent(&mut self) {
        let response = tokio::time::timeout(Duration::from_secs(5), self.responses.message()).await;
        assert!(response.is_err(), "{response:?}");
    }
}

/// Advances paused time until `holds` returns true.
pub(super) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..100_000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("never: {what}");
}
