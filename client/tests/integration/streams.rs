//! A server with a low limit on concurrent streams per connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use portolan_client::channel::{CallError, Channel, Failure};
use portolan_client::connection::Slot;
use portolan_client::xds::model::Retry;
use portolan_client::xds::routing::Routing;
use tokio::runtime::Runtime;
use tokio::sync::{oneshot, watch};
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::support::{any_port, assignment, balancer, call, channel, connected, listen, locality, soon, until, within};

/// A service that holds all calls until `enough` have started.
struct Together {
    begun: watch::Sender<usize>,
    enough: watch::Receiver<usize>,
}

#[tonic::async_trait]
impl Health for Together {
    async fn check(&self, _: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        self.begun.send_modify(|begun| *begun += 1);
        let (mut begun, mut enough) = (self.begun.subscribe(), self.enough.clone());
        loop {
            if *begun.borrow_and_update() >= *enough.borrow_and_update() {
                return Ok(Response::new(HealthCheckResponse::default()));
            }
            tokio::select! {
                changed = begun.changed() => changed.map_err(|_| Status::internal("gone"))?,
                changed = enough.changed() => changed.map_err(|_| Status::internal("gone"))?,
            }
        }
    }

    type WatchStream = tokio_stream::Pending<Result<HealthCheckResponse, Status>>;

    async fn watch(&self, _: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Ok(Response::new(tokio_stream::pending()))
    }
}

struct Narrow {
    address: SocketAddr,
    enough: watch::Sender<usize>,
    begun: watch::Receiver<usize>,
    graceful: Option<oneshot::Sender<()>>,
    /// The server has its own runtime, because a test may pause its clock.
    runtime: Option<Runtime>,
}

impl Narrow {
    /// Allows `streams` streams per connection, and holds all calls until `enough` have started.
    async fn start(streams: u32, enough: usize) -> Self {
        let (begun, enough) = (watch::Sender::new(0), watch::Sender::new(enough));
        let service = Together { begun: begun.clone(), enough: enough.subscribe() };
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (graceful, stop) = oneshot::channel::<()>();
        let (listening, address_of) = oneshot::channel();
        runtime.spawn(async move {
            let listener = listen(any_port()).await;
            listening.send(listener.local_addr().unwrap()).unwrap();
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            tonic::transport::Server::builder()
                .max_concurrent_streams(streams)
                .add_service(HealthServer::new(service))
                .serve_with_incoming_shutdown(incoming, async { drop(stop.await) })
                .await
                .unwrap();
        });
        let address = address_of.await.unwrap();
        Self { address, enough, begun: begun.subscribe(), graceful: Some(graceful), runtime: Some(runtime) }
    }

    async fn channel(&self) -> (Channel, impl Sized + use<>) {
        channel(assignment(vec![vec![locality("a", 1, &[self.address])]]), 1).await
    }

    async fn begun(&self, calls: usize) {
        let mut begun = self.begun.clone();
        let enough = begun.wait_for(|begun| *begun >= calls);
        let done = tokio::time::timeout(Duration::from_secs(10), enough).await.is_ok();
        assert!(done, "{} of {calls} calls run", *self.begun.borrow());
    }
}

impl Drop for Narrow {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn connections(channel: &Channel) -> usize {
    balancer(channel).wanted()[0].transport().connections()
}

/// Waits until the channel has at least `n` connections.
async fn reach(channel: &Channel, n: usize) {
    let reached = until(|| connections(channel) >= n);
    let done = tokio::time::timeout(Duration::from_secs(10), reached).await.is_ok();
    assert!(done, "{} of {n} connections", connections(channel));
}

/// Starts `n` concurrent calls.
fn calls(channel: &Channel, n: usize) -> tokio::task::JoinHandle<Vec<Result<SocketAddr, Status>>> {
    let channel = channel.clone();
    tokio::spawn(async move { join_all((0..n).map(|_| async { Ok(call(&channel).await?.address) })).await })
}

fn is_quiet(channel: &Channel) -> bool {
    let endpoint: Arc<portolan_client::balancer::Endpoint<Slot>> = balancer(channel).wanted().remove(0);
    endpoint.in_flight() == 0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_calls_than_one_connection_carries_run_at_once() {
    let server = Narrow::start(4, 20).await;
    let (channel, _source) = server.channel().await;
    let calls = within(10, "all calls run at once", calls(&channel, 20)).await.unwrap();
    assert!(calls.iter().all(Result::is_ok), "{calls:?}");
    // Five connections carry the calls. Up to two more are opened in advance while the others are nearly full.
    assert!((5..=7).contains(&connections(&channel)), "{}", connections(&channel));
    assert!(is_quiet(&channel));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_are_opened_ahead_of_the_limit() {
    let server = Narrow::start(4, 4).await;
    let (channel, _source) = server.channel().await;
    // Three of the four streams are in use, so no call waits yet.
    let first = calls(&channel, 3);
    server.begun(3).await;
    let ahead = until(|| connections(&channel) >= 2);
    within(10, "another connection is there before it is needed", ahead).await;
    assert!(call(&channel).await.is_ok());
    assert!(first.await.unwrap().iter().all(Result::is_ok));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_are_bounded_and_excess_calls_wait() {
    let server = Narrow::start(1, 17).await;
    let (channel, _source) = server.channel().await;
    let waiting = calls(&channel, 20);
    server.begun(16).await;
    assert_eq!(connections(&channel), 16);
    assert!(!waiting.is_finished());
    assert_eq!(balancer(&channel).wanted()[0].in_flight(), 20, "who waits for a stream counts as well");
    server.enough.send_replace(1);
    assert!(waiting.await.unwrap().iter().all(Result::is_ok));
    assert_eq!(*server.begun.borrow(), 20);
    assert!(is_quiet(&channel));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_sends_goaway_on_all_connections_finishes_its_calls() {
    let mut server = Narrow::start(4, usize::MAX).await;
    let (channel, _source) = server.channel().await;
    let open = calls(&channel, 20);
    server.begun(20).await;
    drop(server.graceful.take());
    connected(&channel, 0).await;
    server.enough.send_replace(1);
    let calls = open.await.unwrap();
    assert!(calls.iter().all(Result::is_ok), "{calls:?}");
    assert!(is_quiet(&channel));
}

#[tokio::test]
async fn what_is_not_needed_for_a_while_is_closed() {
    let server = Narrow::start(4, usize::MAX).await;
    let (channel, _source) = server.channel().await;
    let open = calls(&channel, 20);
    server.begun(20).await;
    // With seven connections, twenty calls use less than three quarters of the streams.
    reach(&channel, 7).await;
    server.enough.send_replace(1);
    assert!(open.await.unwrap().iter().all(Result::is_ok));
    // No call is in flight, so the paused clock can advance to the next timer.
    tokio::time::pause();
    let begun = tokio::time::Instant::now();
    while connections(&channel) > 1 {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert!(begun.elapsed() >= Duration::from_secs(6 * 30), "one at a time");
    tokio::time::resume();
    assert!(call(&channel).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_waits_for_a_stream_is_pending_and_has_the_per_try_timeout() {
    let server = Narrow::start(1, usize::MAX).await;
    let mut narrow = assignment(vec![vec![locality("a", 1, &[server.address])]]);
    narrow.max_pending_requests = Some(16);
    let retry = Retry { per_try_timeout: Some(Duration::from_secs(2)), ..Retry::new(0) };
    let (channel, _source) = channel(Routing::with(narrow, |forward| forward.retry = Some(retry)), 1).await;
    let mut streams = Vec::new();
    for _ in 0..16 {
        streams.push(HealthClient::new(channel.clone()).watch(HealthCheckRequest::default()).await.unwrap());
    }
    let ended = soon("none waits for ever", calls(&channel, 17)).await.unwrap();
    let failures: Vec<_> = ended.into_iter().map(|it| CallError::of(&it.unwrap_err()).unwrap().failure).collect();
    let count = |failure| failures.iter().filter(|it| **it == failure).count();
    assert_eq!((count(Failure::Deadline), count(Failure::Pending)), (16, 1));
}
