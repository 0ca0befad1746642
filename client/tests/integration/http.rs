//! The layer around hyper's client, against hyper servers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo};
use portolan_client::balancer::Balancer;
use portolan_client::channel::{Options, Picked};
use portolan_client::connection::{Dial, Tcp, Transport};
use portolan_client::http::{BalanceLayer, HttpError, Probe};
use portolan_client::xds::model::{HttpFailures, Resolution, Retry};
use portolan_client::xds::routing::Routing;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tower::{Layer, ServiceExt};

use crate::support::{any_port, assignment, listen, locality, soon};
use crate::wire;

/// Starts a server that responds with `status`, and echoes the request's host and body.
async fn server(status: StatusCode) -> (SocketAddr, AbortHandle) {
    let listener = listen(any_port()).await;
    let address = listener.local_addr().unwrap();
    let answer = move |request: Request<Incoming>| async move {
        let mut answer = request.headers()["host"].as_bytes().to_vec();
        answer.extend(request.into_body().collect().await?.to_bytes());
        Ok::<_, hyper::Error>(Response::builder().status(status).body(Full::new(Bytes::from(answer))).unwrap())
    };
    let task = tokio::spawn(async move {
        let mut connections = tokio::task::JoinSet::new();
        while let Ok((socket, _)) = listener.accept().await {
            let connection = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(socket), hyper::service::service_fn(answer));
            connections.spawn(connection);
        }
    });
    (address, task.abort_handle())
}

fn layer(routing: impl Into<Routing>) -> (BalanceLayer, watch::Sender<Resolution>) {
    let (source, resolutions) = watch::channel(Resolution::Routing(Arc::new(routing.into())));
    (BalanceLayer::over("checkout.shop", resolutions, Options::new(1)), source)
}

fn balancer(layer: &BalanceLayer) -> Arc<Balancer<Probe>> {
    layer.balancers().into_values().next().unwrap()
}

async fn both_are_usable(layer: &BalanceLayer) {
    let mut changes = balancer(layer).changes();
    let usable = || balancer(layer).explain(tokio::time::Instant::now()).first().map_or(0, |line| line.usable);
    while usable() < 2 {
        changes.changed().await.unwrap();
    }
}

fn get() -> Request<Empty<Bytes>> {
    Request::get("/cart").body(Empty::new()).unwrap()
}

#[tokio::test]
async fn requests_are_balanced_and_keep_their_host() {
    let servers = [server(StatusCode::OK).await, server(StatusCode::OK).await];
    let addresses = servers.each_ref().map(|(address, _)| *address);
    let (layer, _source) = layer(assignment(vec![vec![locality("a", 1, &addresses)]]));
    let client = layer.layer(Client::builder(TokioExecutor::new()).build_http());
    let mut seen = std::collections::HashMap::<_, u32>::new();
    let mut held = Vec::new();
    for _ in 0..40 {
        let response = client.clone().oneshot(get()).await.unwrap();
        *seen.entry(response.extensions().get::<Picked>().unwrap().address).or_default() += 1;
        held.push(response);
    }
    assert_eq!(balancer(&layer).wanted().iter().map(|e| e.in_flight()).sum::<u32>(), 40, "until a body is read");
    for response in held {
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "checkout.shop");
    }
    // The first few requests may have gone to whichever endpoint connected first.
    assert!(seen.values().all(|n| (15..=25).contains(n)), "{seen:?}");
    let endpoints = balancer(&layer).wanted();
    assert!(endpoints.iter().all(|endpoint| endpoint.in_flight() == 0));
    assert_eq!(endpoints.iter().map(|endpoint| endpoint.outcomes().0).sum::<u64>(), 40);
}

#[tokio::test]
async fn a_servers_errors_are_counted_and_a_dead_endpoint_is_left_alone() {
    let (failing, _task) = server(StatusCode::INTERNAL_SERVER_ERROR).await;
    let (dying, task) = server(StatusCode::OK).await;
    let (layer, _source) = layer(assignment(vec![vec![locality("a", 1, &[failing, dying])]]));
    let client = layer.layer(Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build_http());
    both_are_usable(&layer).await;
    task.abort();
    let mut refused = 0;
    for _ in 0..100 {
        match client.clone().oneshot(get()).await {
            Ok(response) => {
                let picked = response.extensions().get::<Picked>().unwrap();
                assert_eq!(picked.address, failing);
                refused += picked.attempts - 1;
            }
            Err(HttpError::Client { address, .. }) => {
                assert_eq!(address, dying);
                refused += 1;
            }
            Err(other) => panic!("{other}"),
        }
    }
    assert!(refused <= 3, "one request finds out, the others go elsewhere: {refused}");
    let failed = balancer(&layer).wanted().iter().find(|e| e.address() == failing).unwrap().outcomes().1;
    assert!(failed >= 97, "{failed}");
}

#[tokio::test]
async fn a_service_without_endpoints_fails_at_once() {
    let (layer, _source) = layer(assignment(Vec::new()));
    let client = layer.layer(Client::builder(TokioExecutor::new()).build_http());
    let error = client.oneshot(get()).await.unwrap_err();
    assert_eq!(error.to_string(), "checkout.shop: cluster checkout: no healthy endpoint among 0");
}

#[tokio::test]
async fn over_http2_and_to_the_connector_the_service_keeps_its_name() {
    let listener = listen(any_port()).await;
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let names = |request: Request<Incoming>| async move {
            let authority = request.uri().authority().unwrap().to_string();
            let host = request.headers().get("host").map(|host| host.to_str().unwrap().to_owned());
            Ok::<_, std::convert::Infallible>(Response::new(Full::new(Bytes::from(format!("{authority} {host:?}")))))
        };
        while let Ok((socket, _)) = listener.accept().await {
            let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(builder.serve_connection(TokioIo::new(socket), hyper::service::service_fn(names)));
        }
    });
    let (layer, _source) = layer(assignment(vec![vec![locality("a", 1, &[address])]]));
    let (asked_for, mut connections) = tokio::sync::mpsc::unbounded_channel();
    let client = layer.clients(move |address| {
        let asked_for = asked_for.clone();
        // A TLS connector takes the server name from this URI.
        let connect = move |uri: http::Uri| {
            asked_for.send(uri).unwrap();
            Box::pin(async move {
                #[expect(clippy::disallowed_methods, reason = "the tests' own client connects over loopback")]
                let socket = tokio::net::TcpStream::connect(address).await?;
                Ok::<_, std::io::Error>(TokioIo::new(socket))
            })
        };
        Client::builder(TokioExecutor::new()).http2_only(true).build(tower::service_fn(connect))
    });
    for (uri, name) in [("/cart", "checkout.shop"), ("http://other.shop:8080/cart", "other.shop:8080")] {
        let request = Request::get(uri).body(Empty::<Bytes>::new()).unwrap();
        let response = client.clone().oneshot(request).await.unwrap();
        assert_eq!(response.extensions().get::<Picked>().unwrap().address, address);
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), format!("{name} None"));
        assert_eq!(connections.recv().await.unwrap().authority().unwrap().as_str(), name);
    }
    assert!(layer.explain().to_string().contains(&format!("last pick: {address} in ")), "{}", layer.explain());
}

#[tokio::test]
async fn a_request_that_breaks_by_itself_is_no_endpoints_fault() {
    let (address, _task) = server(StatusCode::OK).await;
    let (layer, _source) = layer(assignment(vec![vec![locality("a", 1, &[address])]]));
    let client = layer.layer(Client::builder(TokioExecutor::new()).build_http());
    let broken = futures::stream::iter([Err::<http_body::Frame<Bytes>, _>(std::io::Error::other("the file is gone"))]);
    let request = Request::post("/cart").body(StreamBody::new(broken)).unwrap();
    let error = soon("it fails", client.oneshot(request)).await.unwrap_err();
    assert!(matches!(error, HttpError::Client { .. }), "{error:?}");
    let endpoint = &balancer(&layer).wanted()[0];
    assert_eq!((endpoint.in_flight(), endpoint.outcomes()), (0, (0, 0)));
    let usable = balancer(&layer).explain(tokio::time::Instant::now())[0].usable;
    assert_eq!(usable, 1, "it was not taken out");
}

/// Sends requests with `body` until one is retried. `address` must serve each successfully, with the whole body.
async fn until_repeated(layer: &BalanceLayer, address: SocketAddr, body: &'static [u8]) {
    both_are_usable(layer).await;
    let client = layer.layer(Client::builder(TokioExecutor::new()).build_http());
    let repeated = async {
        loop {
            let request = Request::post("/cart").body(Full::new(Bytes::from_static(body))).unwrap();
            let response = client.clone().oneshot(request).await.unwrap();
            assert_eq!(response.status(), StatusCode::OK);
            let picked = response.extensions().get::<Picked>().unwrap().clone();
            assert_eq!(picked.address, address);
            let answer = response.into_body().collect().await.unwrap().to_bytes();
            assert_eq!(answer.strip_prefix(b"checkout.shop"), Some(body));
            if picked.attempts == 2 {
                break;
            }
        }
    };
    soon("the other one is asked first", repeated).await;
}

/// A routing to `addresses` with one retry after the failures in `on`.
fn retried(addresses: &[SocketAddr], on: HttpFailures, per_try_timeout: Option<Duration>) -> Routing {
    let (base, max) = (Duration::from_millis(1), Duration::from_millis(10));
    let retry = Retry { attempts: 1, on, base, max, per_try_timeout };
    Routing::with(assignment(vec![vec![locality("a", 1, addresses)]]), |forward| forward.http_retry = Some(retry))
}

#[tokio::test]
async fn what_the_route_has_repeated_goes_to_another_endpoint_and_is_sent_whole_again() {
    let (failing, _failing) = server(StatusCode::SERVICE_UNAVAILABLE).await;
    let (serving, _serving) = server(StatusCode::OK).await;
    #[expect(clippy::single_range_in_vec_init, reason = "a list of ranges")]
    let on = HttpFailures { statuses: vec![500..=599], reset: false };
    let (layer, _source) = layer(retried(&[failing, serving], on, None));
    until_repeated(&layer, serving, b"three apples").await;
    let endpoints = layer.metrics().clusters.remove(0).endpoints;
    let [failing, serving] =
        [failing, serving].map(|it| endpoints.iter().find(|metrics| metrics.address == it).unwrap());
    assert_eq!((failing.picks, failing.succeeded, failing.failed, failing.retries), (1, 0, 1, 0));
    assert_eq!((serving.picks, serving.failed, serving.retries), (serving.succeeded, 0, 1));
}

#[tokio::test]
async fn without_a_policy_an_answer_is_an_answer_and_so_is_one_too_many() {
    let (failing, _failing) = server(StatusCode::SERVICE_UNAVAILABLE).await;
    let plain = Routing::from(assignment(vec![vec![locality("a", 1, &[failing])]]));
    #[expect(clippy::single_range_in_vec_init, reason = "a list of ranges")]
    let on = HttpFailures { statuses: vec![503..=503], reset: false };
    for (routing, attempts) in [(plain, 1), (retried(&[failing], on, None), 2)] {
        let (layer, _source) = layer(routing);
        let client = layer.layer(Client::builder(TokioExecutor::new()).build_http());
        let response = client.oneshot(get()).await.unwrap();
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(response.extensions().get::<Picked>().unwrap().attempts, attempts);
    }
}

#[tokio::test]
async fn one_that_does_not_answer_in_the_time_of_one_try_is_not_waited_for() {
    // The kernel accepts connections, but no server responds.
    let silent = listen(any_port()).await;
    let (serving, _serving) = server(StatusCode::OK).await;
    let on = HttpFailures { reset: true, ..HttpFailures::default() };
    let addresses = [silent.local_addr().unwrap(), serving];
    let (layer, _source) = layer(retried(&addresses, on, Some(Duration::from_secs(3))));
    until_repeated(&layer, serving, b"three apples").await;
    let looked_at_again = async {
        // The first connectivity check, the request's own connection, and the second check.
        for _ in 0..3 {
            silent.accept().await.unwrap();
        }
    };
    soon("it is looked at again", looked_at_again).await;
}

#[tokio::test]
async fn a_refused_request_gets_one_transparent_retry_and_then_the_routes_retries() {
    let refused = Arc::new(AtomicU64::new(0));
    let refusing = || {
        let counter = Arc::clone(&refused);
        wire::server(move |_, mut respond| {
            counter.fetch_add(1, Relaxed);
            async move { respond.send_reset(h2::Reason::REFUSED_STREAM) }
        })
    };
    let addresses = [refusing().await, refusing().await];
    let plain = Routing::from(assignment(vec![vec![locality("a", 1, &addresses)]]));
    let on = HttpFailures { reset: true, ..HttpFailures::default() };
    for (routing, requests) in [(plain, 2), (retried(&addresses, on, None), 3)] {
        let (layer, _source) = layer(routing);
        both_are_usable(&layer).await;
        let client = layer.layer(Client::builder(TokioExecutor::new()).http2_only(true).build_http());
        let error = client.oneshot(get()).await.unwrap_err();
        assert!(matches!(error, HttpError::Client { .. }), "{error}");
        assert_eq!(refused.swap(0, Relaxed), requests);
    }
}

/// A dialer that always connects to one fixed address, so that every endpoint appears reachable.
#[derive(Debug)]
struct Blind(Tcp, SocketAddr);

impl Dial for Blind {
    fn dial(&self, _: SocketAddr) -> BoxFuture<'_, std::io::Result<Box<dyn Transport>>> {
        self.0.dial(self.1)
    }
}

#[tokio::test]
async fn what_reached_no_server_goes_to_another_without_any_policy_however_long_it_is() {
    let dead = listen(any_port()).await.local_addr().unwrap();
    let (serving, _serving) = server(StatusCode::OK).await;
    let assignment = assignment(vec![vec![locality("a", 1, &[dead, serving])]]);
    let (_source, resolutions) = watch::channel(Resolution::from(assignment));
    let options = Options { dial: Arc::new(Blind(Tcp, serving)), ..Options::new(1) };
    let layer = BalanceLayer::over("checkout.shop", resolutions, options);
    until_repeated(&layer, serving, &[7; 200_000]).await;
}

#[tokio::test]
async fn a_refusal_is_forgiven_also_to_a_request_that_began_at_a_dead_server() {
    let refusing = wire::server(|_, mut respond| async move { respond.send_reset(h2::Reason::REFUSED_STREAM) }).await;
    let dead = listen(any_port()).await.local_addr().unwrap();
    // The seeds vary which endpoint is tried first.
    for seed in 0..10 {
        let assignment = assignment(vec![vec![locality("a", 1, &[dead, refusing])]]);
        let (_source, resolutions) = watch::channel(Resolution::from(assignment));
        let options = Options { dial: Arc::new(Blind(Tcp, refusing)), ..Options::new(seed) };
        let layer = BalanceLayer::over("checkout.shop", resolutions, options);
        both_are_usable(&layer).await;
        let client = layer.layer(Client::builder(TokioExecutor::new()).http2_only(true).build_http());
        client.oneshot(get()).await.unwrap_err();
        let attempts: u64 = layer.metrics().clusters[0].endpoints.iter().map(|endpoint| endpoint.picks).sum();
        assert_eq!(attempts, 3, "one for nothing after each of them");
    }
}

#[tokio::test]
async fn addresses_are_enough_and_it_is_known_whether_one_can_be_reached() {
    let (serving, _serving) = server(StatusCode::OK).await;
    let layer = BalanceLayer::to("checkout.shop", [serving]);
    layer.ready().await.unwrap();
    let client = layer.layer(Client::builder(TokioExecutor::new()).build_http());
    assert_eq!(client.oneshot(get()).await.unwrap().status(), StatusCode::OK);
    let dead = listen(any_port()).await.local_addr().unwrap();
    let error = BalanceLayer::to("checkout.shop", [dead]).ready().await.unwrap_err();
    assert!(error.to_string().contains(&format!("last error: {dead}: connect: ")), "{error}");
}
