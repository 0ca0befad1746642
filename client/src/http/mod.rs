//! A `tower` layer that load-balances any HTTP client, such as hyper's.
//!
//! The layer picks an endpoint for each request, and the inner client manages its own connections. An endpoint receives
//! requests after a TCP probe succeeds; the probe connection is closed immediately. The endpoint is probed again after
//! a transport error or timeout, and when no request has succeeded for a minute (10 s if requests are in flight). A
//! request that never reached a server is retried transparently on another endpoint. Other retries follow the route's
//! retry policy.

mod body;
mod call;
mod clients;
mod error;
mod probe;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::{Request, Response};
use tokio::sync::watch;
use tower::{BoxError, Layer, Service};

pub use self::body::{CountedBody, SentBody};
use self::clients::{Clients, Each};
pub use self::error::HttpError;
pub use self::probe::Probe;
use crate::balancer::Balancer;
use crate::channel::{Builder, ConnectError, Explanation, Metrics, Options, known};
use crate::routing::Parts;
use crate::upstream::{Upstream, fixed};
use crate::xds::model::Resolution;

/// Balances an HTTP client over the endpoints of a service.
///
/// [`Layer::layer`] wraps a single client. It puts the endpoint's address in the request URI and keeps the service name
/// in the `Host` header, which suits plaintext HTTP/1.1. HTTP/2 and TLS take the server name from the URI. For those,
/// use [`BalanceLayer::clients`], which creates a client per endpoint and leaves requests unchanged.
///
/// ```no_run
/// use http_body_util::Empty;
/// use hyper_util::client::legacy::Client;
/// use hyper_util::rt::TokioExecutor;
/// use portolan_client::http::BalanceLayer;
/// use tower::{Layer, ServiceExt};
///
/// # async fn get() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
/// let layer = BalanceLayer::connect("xds:///checkout.shop").await?;
/// let client = layer.layer(Client::builder(TokioExecutor::new()).build_http());
/// let request = http::Request::get("/cart").body(Empty::<bytes::Bytes>::new())?;
/// let response = client.oneshot(request).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct BalanceLayer {
    core: Arc<Core>,
}

#[derive(Debug)]
struct Core {
    upstream: Upstream<Probe>,
    timeout: Option<Duration>,
}

impl BalanceLayer {
    /// Creates a layer for an xDS target using the bootstrap named by `GRPC_XDS_BOOTSTRAP`, and waits until the target
    /// is resolved. See [`Channel::connect`](crate::Channel::connect).
    ///
    /// # Errors
    /// Fails if the target is invalid, the bootstrap is missing or invalid, no control plane responds, or the service
    /// does not exist.
    pub async fn connect(target: &str) -> Result<Self, ConnectError> {
        Self::builder(target).connect().await
    }

    /// Returns a builder for a layer with custom options, such as a bootstrap, an ADS client or a strategy.
    pub fn builder(target: &str) -> Builder<Self> {
        Builder::new(target, Self::over)
    }

    /// Creates a layer for fixed addresses, without a control plane. Requires a tokio runtime.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() {
    /// let layer = portolan_client::http::BalanceLayer::to("checkout.shop", ["127.0.0.1:8080".parse().unwrap()]);
    /// # }
    /// ```
    pub fn to(service: &str, addresses: impl IntoIterator<Item = SocketAddr>) -> Self {
        Self::over(service, fixed(service, addresses), Options::default())
    }

    /// Creates a layer that follows `resolutions`. `service` is used in error messages and as the host of requests that
    /// have none. Requires a tokio runtime.
    pub fn over(service: &str, resolutions: watch::Receiver<Resolution>, options: Options) -> Self {
        let timeout = options.capped_timeout();
        let Options { dial, strategies, seed, load, subset, xds, .. } = options;
        let reconnector = Box::new(move |balancer: &_| probe::reconnector(Arc::clone(&dial), balancer));
        let upstream = Upstream::new(service, resolutions, xds, Parts { strategies, load, seed, subset, reconnector });
        Self { core: Arc::new(Core { upstream, timeout }) }
    }

    /// Balances over one client per endpoint. `make` creates the client for an address, and that client must connect to
    /// the address regardless of the request URI. TLS and HTTP/2 then send the URI's name to the server.
    ///
    /// ```no_run
    /// # use http_body_util::Empty;
    /// use hyper_util::client::legacy::Client;
    /// use hyper_util::rt::{TokioExecutor, TokioIo};
    /// use tokio::net::TcpStream;
    ///
    /// # fn http2(layer: portolan_client::http::BalanceLayer) -> impl Sized {
    /// let client = layer.clients(|address| {
    ///     let connect = move |_: http::Uri| Box::pin(async move { TcpStream::connect(address).await.map(TokioIo::new) });
    ///     Client::builder(TokioExecutor::new()).http2_only(true).build(tower::service_fn(connect))
    /// });
    /// # tower::ServiceExt::oneshot(client, http::Request::new(Empty::<bytes::Bytes>::new()))
    /// # }
    /// ```
    pub fn clients<S>(&self, make: impl Fn(SocketAddr) -> S + Send + Sync + 'static) -> Balanced<S> {
        Balanced { core: Arc::clone(&self.core), clients: Clients::Each(Arc::new(Each::new(make))) }
    }

    /// Returns the balancers by cluster name. See [`Channel::balancers`](crate::Channel::balancers).
    pub fn balancers(&self) -> BTreeMap<Arc<str>, Arc<Balancer<Probe>>> {
        self.core.upstream.router.balancers()
    }

    /// Returns the current traffic shares and the reason for the last pick. See
    /// [`Channel::explain`](crate::Channel::explain).
    pub fn explain(&self) -> Explanation {
        self.core.upstream.explain()
    }

    /// Returns the layer's counters and the state of its endpoints. See [`Channel::metrics`](crate::Channel::metrics).
    pub fn metrics(&self) -> Metrics {
        self.core.upstream.metrics()
    }

    /// Waits until an endpoint of any cluster is reachable. Call it at startup to fail early.
    ///
    /// # Errors
    /// Returns [`HttpError::NoEndpoint`] with the reason if no endpoint is reachable, or if no control plane responds
    /// within 16 s.
    pub async fn ready(&self) -> Result<(), HttpError> {
        let upstream = &self.core.upstream;
        upstream.ready().await.map_err(|why| HttpError::nowhere(&upstream.service, why.into()))
    }
}

impl Builder<BalanceLayer> {
    /// Builds the layer and waits until the target is resolved.
    ///
    /// # Errors
    /// Fails like [`Builder::build`], and also if no control plane responds within 16 s or the service does not exist.
    pub async fn connect(self) -> Result<BalanceLayer, ConnectError> {
        let layer = self.build()?;
        known(&layer.core.upstream).await?;
        Ok(layer)
    }
}

impl<S> Layer<S> for BalanceLayer {
    type Service = Balanced<S>;

    fn layer(&self, inner: S) -> Balanced<S> {
        Balanced { core: Arc::clone(&self.core), clients: Clients::One(inner) }
    }
}

/// A load-balanced HTTP client, created by [`BalanceLayer`]. Each response has a [`Picked`](crate::channel::Picked)
/// extension.
#[derive(Debug, Clone)]
pub struct Balanced<S> {
    core: Arc<Core>,
    clients: Clients<S>,
}

impl<S, B, R> Service<Request<B>> for Balanced<S>
where
    S: Service<Request<SentBody<B>>, Response = Response<R>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Into<BoxError>,
    B: Send + 'static,
    R: http_body::Body + 'static,
{
    type Response = Response<CountedBody<R>>;
    type Error = HttpError;
    type Future = BoxFuture<'static, Result<Self::Response, HttpError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), HttpError>> {
        // Each request waits for the inner client's readiness after its endpoint is picked.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        Box::pin(call::send(Arc::clone(&self.core), self.clients.clone(), request))
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::io;

    use bytes::Bytes;
    use futures::{StreamExt as _, stream};
    use http_body::{Body, Frame};
    use http_body_util::{BodyExt as _, Empty, StreamBody};
    use tokio::time::{Instant, sleep};
    use tower::{ServiceExt as _, service_fn};

    use super::*;
    use crate::connection::memory::Memory;
    use crate::xds::model::Assignment;
    use crate::xds::routing::Routing;

    const LIMIT: Duration = Duration::from_secs(2);

    /// Returns a layer with one endpoint and a route timeout of `LIMIT`, and the network that records its probes.
    async fn limited() -> (BalanceLayer, Arc<Memory>) {
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let routing = Routing::with(Assignment::of("c", [address]), |forward| forward.timeout = Some(LIMIT));
        let (_source, resolutions) = watch::channel(Resolution::Routing(Arc::new(routing)));
        let network = Arc::new(Memory::default());
        let layer = BalanceLayer::over("web", resolutions, Options { dial: network.clone(), ..Options::new(1) });
        layer.ready().await.unwrap();
        (layer, network)
    }

    /// Returns a body that starts after half of the timeout, yields `words` frames at once, then stalls or fails.
    async fn answer(
        layer: &BalanceLayer,
        words: usize,
        breaks: bool,
    ) -> impl Body<Data = Bytes, Error = HttpError> + Unpin {
        let client = service_fn(move |_: Request<SentBody<Empty<Bytes>>>| async move {
            sleep(LIMIT / 2).await;
            let frames = (0..words).map(|_| Ok(Frame::data(Bytes::from_static(b"word"))));
            let error = breaks.then(|| Err(io::Error::from(io::ErrorKind::ConnectionReset)));
            let body = StreamBody::new(stream::iter(frames.chain(error)).chain(stream::pending()));
            Ok::<_, BoxError>(Response::new(body))
        });
        layer.layer(client).oneshot(get()).await.unwrap().into_body()
    }

    fn get() -> Request<Empty<Bytes>> {
        Request::get("/cart").body(Empty::new()).unwrap()
    }

    /// Returns the only endpoint's requests in flight, failures and probe count.
    async fn seen((layer, network): &(BalanceLayer, Arc<Memory>)) -> (u32, u64, usize) {
        // The paused clock advances only when all tasks are idle.
        sleep(Duration::from_millis(1)).await;
        let endpoint = layer.balancers()["c"].wanted().remove(0);
        (endpoint.in_flight(), endpoint.outcomes().1, network.0.lock().unwrap().len())
    }

    #[track_caller]
    fn ran_out_of_time(error: &HttpError, begun: Instant) {
        assert!(matches!(error, HttpError::Timeout { limit: LIMIT, .. }), "{error}");
        let took = begun.elapsed();
        assert!((LIMIT..LIMIT + Duration::from_millis(10)).contains(&took), "{took:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_routes_timeout_ends_a_request_before_its_answer_and_within_it() {
        let service = limited().await;
        let begun = Instant::now();
        let silent = |_: Request<SentBody<Empty<Bytes>>>| pending::<Result<Response<Empty<Bytes>>, BoxError>>();
        let error = service.0.layer(service_fn(silent)).oneshot(get()).await.unwrap_err();
        ran_out_of_time(&error, begun);
        assert_eq!(seen(&service).await, (0, 1, 2));
        // A timeout after the body has started is not an endpoint failure.
        for (words, expected) in [(0, (0, 1, 2)), (1, (0, 0, 1))] {
            let service = limited().await;
            let begun = Instant::now();
            let mut body = answer(&service.0, words, false).await;
            for _ in 0..words {
                assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "word");
            }
            ran_out_of_time(&body.frame().await.unwrap().unwrap_err(), begun);
            assert!(body.frame().await.is_none());
            assert_eq!(seen(&service).await, expected, "after {words} words");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_reads_a_body_too_late_runs_out_of_time_too_and_no_endpoint_is_to_blame() {
        let service = limited().await;
        let begun = Instant::now();
        let mut body = answer(&service.0, 1, false).await;
        sleep(LIMIT / 2).await;
        ran_out_of_time(&body.frame().await.unwrap().unwrap_err(), begun);
        assert_eq!(seen(&service).await, (0, 0, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_breaks_has_its_endpoint_looked_at() {
        let service = limited().await;
        let mut body = answer(&service.0, 1, true).await;
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "word");
        let error = body.frame().await.unwrap().unwrap_err();
        assert!(matches!(error, HttpError::Client { .. }), "{error}");
        assert_eq!(seen(&service).await, (0, 1, 2));
    }
}
