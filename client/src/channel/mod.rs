//! A gRPC channel over the balancer: any tonic client takes it.
//!
//! It picks an endpoint for each attempt, sends the request over that endpoint's connection, and enforces deadlines. A
//! call of which no byte reached a living connection goes to another endpoint; further retries are the route's. It
//! never looks into messages.

mod body;
mod builder;
mod call;
mod deadline;
mod error;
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

/// A channel to a service. A clone shares its connections; they close when the last clone and the last call are gone.
///
/// A response carries [`Picked`] in its extensions; [`Picked::of`] finds it in the status of a call that failed here.
#[derive(Debug, Clone)]
pub struct Channel {
    core: Arc<Core>,
}

/// What the clones of a channel share.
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
    /// A channel to an xDS target, such as `xds:///checkout.shop`, with the bootstrap that `GRPC_XDS_BOOTSTRAP` names.
    ///
    /// It returns when a control plane has said where calls go; it waits up to 16 s for one. Connections are made in the
    /// background: [`Channel::ready`] waits for one. A program that shall start without a control plane wants
    /// [`Channel::lazy`].
    ///
    /// # Errors
    /// The target is not one, the bootstrap is missing or wrong, no control plane answers, or the service does not exist.
    pub async fn connect(target: &str) -> Result<Self, ConnectError> {
        Self::builder(target).connect().await
    }

    /// The same without waiting: it returns as soon as target and bootstrap are understood. Calls wait for the first word of
    /// a control plane until their deadline; without one, 16 s. Needs a tokio runtime.
    ///
    /// # Errors
    /// The target is not one, or the bootstrap is missing or wrong.
    pub fn lazy(target: &str) -> Result<Self, ConnectError> {
        Self::builder(target).build()
    }

    /// A channel to an xDS target, with a bootstrap, an ADS client or a strategy of one's own.
    pub fn builder(target: &str) -> Builder {
        Builder::new(target, Self::over)
    }

    /// A channel to these addresses, without any control plane: to try it, or where addresses do not change. Needs a tokio
    /// runtime.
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

    /// A channel that sends to whatever `resolutions` holds, connecting at once. `service` is its name in messages and,
    /// unless requests bring their own, their authority. Needs a tokio runtime.
    pub fn over(service: &str, resolutions: watch::Receiver<Resolution>, options: Options) -> Self {
        let (timeout, silence) = (options.capped_timeout(), options.capped_silence());
        let Options { dial, tls, strategies, seed, load, subset, hedge, retry, xds, .. } = options;
        let authority = service.parse().unwrap_or_else(|_| Authority::from_static("service"));
        let scheme = if tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP };
        // A port may be a name, which no authority has.
        let tls = tls.map(|tls| tls.for_service(service.split(':').next().unwrap_or(service)));
        let connector = Arc::new(Connector::new(dial, tls, silence));
        let keeper = Box::new(move |balancer: &_| connection::keeper(Arc::clone(&connector), balancer));
        let upstream = Upstream::new(service, resolutions, xds, Parts { strategies, load, seed, subset, keeper });
        Self { core: Arc::new(Core { upstream, scheme, authority, hedge, timeout, retry }) }
    }

    /// The balancers behind this channel, by their clusters: endpoints, their requests in flight and outcomes. None before
    /// the control plane has answered; one of a cluster that left the routes is not changed any more.
    pub fn balancers(&self) -> BTreeMap<Arc<str>, Arc<Balancer<Slot>>> {
        self.core.upstream.router.balancers()
    }

    /// The ADS client that tells this channel where calls go: for [its status](XdsClient::status), say. `None`: it has none.
    pub fn xds(&self) -> Option<&XdsClient> {
        self.core.upstream.xds.as_ref()
    }

    /// Where calls go now, and why the last one went where it went.
    ///
    /// ```no_run
    /// # async fn explain(channel: portolan_client::Channel) {
    /// println!("{}", channel.explain());
    /// # }
    /// ```
    pub fn explain(&self) -> Explanation {
        self.core.upstream.explain()
    }

    /// What the channel has done, and how its endpoints stand.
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

    /// Waits until an endpoint of any cluster is connected, or fails if none can be: at start-up, say, to fail early.
    ///
    /// # Errors
    /// UNAVAILABLE, with the service and the reason; after 16 s if no control plane answers.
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
        // Whether an endpoint is ready is asked by each call, which has a deadline.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        Box::pin(call::run(Arc::clone(&self.core), request))
    }
}
