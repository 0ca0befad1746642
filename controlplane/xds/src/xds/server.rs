//! The gRPC discovery services: ADS and standalone EDS.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use portolan_core::catalog::served::Catalog;
use portolan_core::tasks;
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Topology;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::metadata::MetadataValue;
use tonic::server::NamedService;
use tonic::{Status, Streaming};

use super::body::Responses;
use super::clients::ClientsRegistry;
use super::counters::{Counters, Counts};
use super::csds::ClientStatus;
use super::delta::Delta;
use super::nacks::Nacks;
use super::open;
use super::port::{Answer, Port};
use super::protocol::holding::Holding;
use super::sotw::StateOfTheWorld;
use super::stream::ClientStream;
use super::wire::{Requests, Wire};
use crate::resources::Kind;
use crate::resources::cache::ResourceCache;
use crate::resources::gateway::book::GatewayBook;
use crate::resources::gateway::envoys::Envoys;
use crate::xds_common::Settings;
use crate::xds_common::budget::Budgets;
use crate::xds_common::subscribers::Subscribers;

/// The header that says how messages are compressed.
const ENCODING: &str = "grpc-encoding";

/// The xDS server of one control plane. Clones are the same server.
#[derive(Clone)]
pub struct XdsServer {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub(super) topology: watch::Receiver<Arc<Topology>>,
    pub(super) cluster: ClusterName,
    pub(super) cache: ResourceCache,
    pub(super) gateways: Arc<GatewayBook>,
    pub(super) envoys: Arc<Envoys>,
    pub(super) clients: Arc<ClientsRegistry>,
    pub(super) subscribers: Arc<Subscribers>,
    pub(super) counters: Arc<Counters>,
    pub(super) nacks: Arc<Nacks>,
    pub(super) settings: Settings,
    budgets: Arc<Budgets>,
}

impl std::fmt::Debug for XdsServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("XdsServer").field("cluster", &self.shared.cluster).finish_non_exhaustive()
    }
}

impl XdsServer {
    /// Creates the server of `cluster`'s control plane. A client that names no cluster of `topology` is placed in
    /// `cluster`. Spawns a stream maintenance task on the current runtime.
    #[must_use]
    pub fn new(catalog: Arc<dyn Catalog>, topology: watch::Receiver<Arc<Topology>>, cluster: ClusterName) -> Self {
        Self::with(catalog, topology, cluster, Settings::default())
    }

    #[doc(hidden)]
    pub fn with(
        catalog: Arc<dyn Catalog>,
        topology: watch::Receiver<Arc<Topology>>,
        cluster: ClusterName,
        settings: Settings,
    ) -> Self {
        let zones = settings.zones.clone();
        let shared = Shared {
            topology: topology.clone(),
            cluster,
            cache: ResourceCache::new(catalog),
            gateways: Arc::default(),
            envoys: Arc::default(),
            clients: Arc::default(),
            subscribers: Arc::default(),
            counters: Arc::default(),
            nacks: Arc::default(),
            budgets: Arc::new(Budgets::new(settings.options.client_memory)),
            settings,
        };
        let shared = Arc::new(shared);
        tasks::spawn("xDS stream maintenance", open::tend(Arc::downgrade(&shared), topology, zones)).detach();
        Self { shared }
    }

    /// A port that serves ADS, EDS and CSDS.
    #[must_use]
    pub fn port(&self) -> Port {
        Port::with_budgets(self.shared.counters.clone(), self.shared.budgets.clone())
            .with(Aggregated(self.shared.clone()))
            .with(Endpoints(self.shared.clone()))
            .with(ClientStatus::new(self.clone()).service())
    }

    #[doc(hidden)]
    pub fn settings(&self) -> &Settings {
        &self.shared.settings
    }

    #[doc(hidden)]
    pub fn nacks(&self) -> &Arc<Nacks> {
        &self.shared.nacks
    }

    /// When and why a client was last refused for its memory budget.
    #[doc(hidden)]
    pub fn last_over_budget(&self) -> Option<(Instant, String)> {
        self.shared.budgets.last_refusal()
    }

    /// The registry of connected clients.
    #[must_use]
    pub fn clients(&self) -> &Arc<ClientsRegistry> {
        &self.shared.clients
    }

    /// The endpoint assignments that each client subscribes to.
    #[doc(hidden)]
    pub fn subscribers(&self) -> &Arc<Subscribers> {
        &self.shared.subscribers
    }

    /// The client's state for each resource on stream number `stream`. `None` if there is no such stream.
    #[must_use]
    pub fn holdings(&self, stream: u64) -> Option<Vec<(Kind, Vec<Holding>)>> {
        self.shared.clients.get(stream)?.holdings()
    }

    /// The gateway resource cache, which the gateway planner fills.
    #[must_use]
    pub fn gateways(&self) -> &Arc<GatewayBook> {
        &self.shared.gateways
    }

    /// The connected Envoys of gateways.
    #[doc(hidden)]
    pub fn envoys(&self) -> &Arc<Envoys> {
        &self.shared.envoys
    }

    /// The resource cache of services. The route planner supplies their routes.
    #[must_use]
    pub fn services(&self) -> &ResourceCache {
        &self.shared.cache
    }

    /// The counters, to share with other services on the port.
    #[must_use]
    pub fn counters(&self) -> &Arc<Counters> {
        &self.shared.counters
    }

    /// The current counter values.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.shared.counters.read()
    }

    /// How many resources were encoded since the start.
    #[must_use]
    pub fn encodes(&self) -> u64 {
        self.shared.cache.encodes() + self.shared.gateways.encodes()
    }
}

/// The aggregated discovery service: all types on one stream.
#[derive(Clone)]
struct Aggregated(Arc<Shared>);

impl NamedService for Aggregated {
    const NAME: &'static str = "envoy.service.discovery.v3.AggregatedDiscoveryService";
}

/// The endpoint discovery service: endpoints alone.
#[derive(Clone)]
struct Endpoints(Arc<Shared>);

impl NamedService for Endpoints {
    const NAME: &'static str = "envoy.service.endpoint.v3.EndpointDiscoveryService";
}

impl tower::Service<http::Request<Body>> for Aggregated {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Answer;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Answer {
        match method(&request) {
            "StreamAggregatedResources" => answer::<StateOfTheWorld>(&self.0, None, request),
            "DeltaAggregatedResources" => answer::<Delta>(&self.0, None, request),
            _ => refuse(&self.0, Status::unimplemented("no such method")),
        }
    }
}

impl tower::Service<http::Request<Body>> for Endpoints {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Answer;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Answer {
        match method(&request) {
            "StreamEndpoints" => answer::<StateOfTheWorld>(&self.0, Some(Kind::Eds), request),
            "DeltaEndpoints" => answer::<Delta>(&self.0, Some(Kind::Eds), request),
            "FetchEndpoints" => refuse(&self.0, Status::unimplemented("polling is not supported: open a stream")),
            _ => refuse(&self.0, Status::unimplemented("no such method")),
        }
    }
}

/// The method that a request calls. Its path is `/SERVICE/METHOD`.
fn method(request: &http::Request<Body>) -> &str {
    request.uri().path().rsplit('/').next().unwrap_or_default()
}

fn refuse(shared: &Shared, status: Status) -> Answer {
    let response = shared.counters.refuse(status).into_http();
    Box::pin(std::future::ready(Ok(response)))
}

fn answer<V: Wire>(shared: &Arc<Shared>, only: Option<Kind>, request: http::Request<Body>) -> Answer {
    let (head, body) = request.into_parts();
    if let Some(encoding) = head.headers.get(ENCODING).filter(|encoding| *encoding != "identity") {
        let mut status = Status::unimplemented(format!("request compression {encoding:?} is not supported"));
        status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("identity"));
        return refuse(shared, status);
    }
    let requests = Streaming::new_request(Requests::<V>::default(), body, None, None);
    let stream = ClientStream::<V>::new(shared.clone(), requests, &head, only);
    let mut response = http::Response::new(Body::new(Responses::new(stream)));
    response.headers_mut().insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/grpc"));
    Box::pin(std::future::ready(Ok(response)))
}
