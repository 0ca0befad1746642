//! A load-balanced gRPC channel for any tonic client.
//!
//! The channel picks an endpoint for each attempt, sends the request over that endpoint's connection, and enforces
//! deadlines. A call that never reached a server is retried transparently on another endpoint. Other retries follow the
//! route's retry policy. The channel does not inspect messages.

mod body;
mod builder;
mod call;
mod deadline;
pub(crate) mod error;
mod exchange;
mod hedge;
mod hints;
mod options;
mod status;
mod upload;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::uri::{Authority, Scheme};
use tokio::sync::watch;

pub use self::body::ResponseBody;
pub(crate) use self::builder::known;
pub use self::builder::{Builder, ConnectError};
pub use self::error::{CallError, Failure};
pub use self::hedge::Hedge;
pub use self::hints::RequestHints;
pub use self::options::Options;
pub use crate::routing::{Strategies, Subset};
pub use crate::upstream::explain::{Burden, ClusterExplanation, Explanation, LastPick};
pub use crate::upstream::metrics::{ClusterMetrics, EndpointMetrics, Metrics};
pub use crate::upstream::picked::{CallObserver, Picked};
pub use crate::xds::model::Retry;

use crate::ads::XdsClient;
use crate::balancer::Balancer;
use crate::connection::{self, Connector, Slot};
use crate::routing::Parts;
use crate::upstream::{Upstream, fixed};
use crate::xds::model::Resolution;

/// A channel to a service. Clones share connections, which close when the last clone and the last call are dropped.
///
/// Each response has a [`Picked`] extension. For a call that failed in the channel, use [`Picked::of`] on the status.
#[derive(Debug, Clone)]
pub struct Channel {
    core: Arc<Core>,
}

/// The state shared by a channel's clones.
#[derive(Debug)]
struct Core {
    upstream: Upstream<Slot>,
    scheme: Scheme,
    authority: Authority,
    hedge: Hedge,
    timeout: Option<Duration>,
    retry: Option<Retry>,
}

impl Channel {
    /// Connects to an xDS target, such as `xds:///checkout.shop`, using the bootstrap named by `GRPC_XDS_BOOTSTRAP`.
    ///
    /// Waits up to 16 s for a control plane to resolve the target. Endpoint connections open in the background;
    /// [`Channel::ready`] waits for one. Use [`Channel::lazy`] if the program must start while the control plane is
    /// down.
    ///
    /// # Errors
    /// Fails if the target is invalid, the bootstrap is missing or invalid, no control plane responds, or the service
    /// does not exist.
    pub async fn connect(target: &str) -> Result<Self, ConnectError> {
        Self::builder(target).connect().await
    }

    /// Like [`Channel::connect`], but returns as soon as the target and bootstrap are parsed. Calls wait for the
    /// control plane's first response until their deadline, or for 16 s if they have none. Requires a tokio runtime.
    ///
    /// # Errors
    /// Fails if the target is invalid, or the bootstrap is missing or invalid.
    pub fn lazy(target: &str) -> Result<Self, ConnectError> {
        Self::builder(target).build()
    }

    /// Returns a builder for a channel with custom options, such as a bootstrap, an ADS client or a strategy.
    pub fn builder(target: &str) -> Builder {
        Builder::new(target, Self::over)
    }

    /// Creates a channel to fixed addresses, without a control plane. Requires a tokio runtime.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() {
    /// let channel = portolan_client::Channel::to("checkout.shop", ["127.0.0.1:50051".parse().unwrap()]);
    /// # }
    /// ```
    pub fn to(service: &str, addresses: impl IntoIterator<Item = SocketAddr>) -> Self {
        Self::over(service, fixed(service, addresses), Options::default())
    }

    /// Creates a channel that follows `resolutions` and starts connecting immediately. `service` is used in error
    /// messages and as the authority of requests that have none. Requires a tokio runtime.
    pub fn over(service: &str, resolutions: watch::Receiver<Resolution>, options: Options) -> Self {
        let (timeout, silence) = (options.capped_timeout(), options.capped_silence());
        let Options { dial, tls, strategies, seed, load, subset, hedge, retry, xds, .. } = options;
        let authority = service.parse().unwrap_or_else(|_| Authority::from_static("service"));
        let scheme = if tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP };
        // Strip the port, which may be a name and so is not valid in an authority.
        let tls = tls.map(|tls| tls.for_service(service.split(':').next().unwrap_or(service)));
        let connector = Arc::new(Connector::new(dial, tls, silence));
        let reconnector = Box::new(move |balancer: &_| connection::reconnector(Arc::clone(&connector), balancer));
        let upstream = Upstream::new(service, resolutions, xds, Parts { strategies, load, seed, subset, reconnector });
        Self { core: Arc::new(Core { upstream, scheme, authority, hedge, timeout, retry }) }
    }

    /// Returns the balancers by cluster name, for inspecting endpoints, requests in flight and outcomes. The map is
    /// empty until the target is resolved. A balancer stops updating when its cluster leaves the routes.
    pub fn balancers(&self) -> BTreeMap<Arc<str>, Arc<Balancer<Slot>>> {
        self.core.upstream.router.balancers()
    }

    /// Returns the channel's ADS client, if it has one, for example to query [its status](XdsClient::status).
    pub fn xds(&self) -> Option<&XdsClient> {
        self.core.upstream.xds.as_ref()
    }

    /// Returns the current traffic shares and the reason for the last pick.
    ///
    /// ```no_run
    /// # async fn explain(channel: portolan_client::Channel) {
    /// println!("{}", channel.explain());
    /// # }
    /// ```
    pub fn explain(&self) -> Explanation {
        self.core.upstream.explain()
    }

    /// Returns the channel's counters and the state of its endpoints.
    ///
    /// ```no_run
    /// # fn export(channel: &portolan_client::Channel) {
    /// for cluster in channel.metrics().clusters {
    ///     for endpoint in cluster.endpoints {
    ///         println!("{} {} picks={} in_flight={}", cluster.cluster, endpoint.address, endpoint.picks, endpoint.in_flight);
    ///     }
    /// }
    /// # }
    /// ```
    pub fn metrics(&self) -> Metrics {
        self.core.upstream.metrics()
    }

    /// Waits until an endpoint of any cluster is connected. Call it at startup to fail early.
    ///
    /// # Errors
    /// Returns UNAVAILABLE with the service and the reason if no endpoint can be connected, or if no control plane
    /// responds within 16 s.
    pub async fn ready(&self) -> Result<(), tonic::Status> {
        let upstream = &self.core.upstream;
        upstream.ready().await.map_err(|why| error::no_endpoint(&upstream.service, &why))
    }
}

#[cfg(test)]
mod tests;

impl tower::Service<http::Request<tonic::body::Body>> for Channel {
    type Response = http::Response<ResponseBody>;
    type Error = tonic::Status;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        // Each call waits for a ready endpoint itself, within its own deadline.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        Box::pin(call::run(Arc::clone(&self.core), request))
    }
}
