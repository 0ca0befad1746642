//! Runs one connection and all its calls in one task. Each turn reads frames, polls the calls, and writes once.

use std::any::Any;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::task::AtomicWaker;
use futures::{FutureExt, StreamExt};
use h2::server::Builder;
use h2::{Ping, PingPong};
use http::Extensions;
use portolan_federation::net::Stream;
use portolan_federation::tls::{Accepted, KEEPALIVE, KEEPALIVE_TIMEOUT};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::transport::server::Connected;

use super::corked::Corked;
use super::wakeup::Wakeup;
use super::{Port, call};
use crate::xds_common::principal::{Principal, instant_of};

/// Streams on one connection; a client that multiplexes many channels uses one or two each.
pub(super) const MAX_STREAMS: u32 = 10_000;
/// What a client may send on one connection before it is read, in bytes.
const CONNECTION_WINDOW: u32 = 1 << 20;
/// The window of one stream, so that an unread stream leaves room for the others. It must not be below HTTP/2's
/// default: a client may use that before our SETTINGS arrive, and h2 sends no update for a window shrunk to zero.
const STREAM_WINDOW: u32 = 65_535;
/// The budget for queued small DATA frames, above which h2 closes the connection as a flood. Each frame costs 256 bytes
/// minus its size, and every stream may have an ACK and its next request in flight.
const SMALL_FRAMES: usize = MAX_STREAMS as usize * 2 * 256;
/// The headers of a call, in bytes.
const MAX_HEADERS: u32 = 16 << 10;
/// How often one turn alternates between frames and calls before it yields to other connections.
const ROUNDS: usize = 4;
/// How many calls may run in one turn.
pub(super) const CALLS_A_TURN: usize = 256;

/// A connection is closed after a whole period of this length without a call, so that leaked ones free their descriptors.
pub(super) const IDLE: Duration = Duration::from_secs(120);

/// Why a connection ended before its client closed it.
#[derive(Debug, thiserror::Error)]
enum Broken {
    #[error(transparent)]
    Http2(#[from] h2::Error),
    #[error(transparent)]
    Socket(#[from] std::io::Error),
    #[error("the client did not acknowledge a PING within {KEEPALIVE_TIMEOUT:?}")]
    Silent,
}

/// Serves a connection until it closes. Sends GOAWAY at `shutdown`.
pub(super) async fn serve<T: Stream + Connected>(io: T, port: Arc<Port>, shutdown: CancellationToken) {
    let mut peer = Extensions::new();
    peer.insert(io.connect_info());
    let mut principal = Principal::of(&peer);
    if let Some(accepted) = (&io as &dyn Any).downcast_ref::<Accepted>() {
        Arc::make_mut(&mut principal).expires = accepted.expires().map(instant_of);
    }
    peer.insert(port.budgets.account(&principal));
    peer.insert(principal);
    if let Err(error) = run(&Corked::new(io), peer, &port, &shutdown).await {
        tracing::debug!(%error, "xDS connection closed");
    }
}

async fn run<T: Stream + Connected>(
    socket: &Corked<T>,
    peer: Extensions,
    port: &Port,
    shutdown: &CancellationToken,
) -> Result<(), Broken> {
    let handshake = Box::pin(settings().handshake(socket));
    let mut http2 = handshake.await?;
    let left = AtomicUsize::new(0);
    let mut calls = FuturesUnordered::new();
    let mut silent = pin!(falls_silent(http2.ping_pong().expect("nobody has taken it")));
    let mut closing = pin!(shutdown.cancelled().fuse());
    let (mut period, mut is_used) = (pin!(sleep(IDLE)), false);
    let task = Arc::new(AtomicWaker::new());
    let wakeups = [(); 3].map(|()| Wakeup::new(&task));
    let [of_frames, of_calls, of_end] = &wakeups;
    poll_fn(|cx| {
        task.take();
        left.store(CALLS_A_TURN, Relaxed);
        for _ in 0..ROUNDS {
            // A reset call leaves h2's stream limit at once, but stays in `calls` until it is polled.
            let crowded = calls.len() > MAX_STREAMS as usize && of_calls.is_woken();
            if !crowded && let Some(cx) = &mut of_frames.take() {
                while let Poll::Ready(accepted) = http2.poll_accept(cx)? {
                    let Some((mut request, respond)) = accepted else { return Poll::Ready(Ok(())) };
                    request.extensions_mut().extend(peer.clone());
                    calls.push(within_turn(call::begin(port, request, respond), &left));
                    of_calls.wake();
                    is_used = true;
                }
            }
            if let Some(cx) = &mut of_calls.take() {
                while let Poll::Ready(Some(code)) = calls.poll_next_unpin(cx) {
                    // Only a new handshake can present a renewed certificate.
                    if code == Some(Code::Unauthenticated) {
                        http2.graceful_shutdown();
                        of_frames.wake();
                    }
                }
            }
        }
        // A full socket wakes `of_frames` when it drains, because h2 may also be waiting to write.
        let _ = socket.poll_uncork(&mut of_frames.context())?;
        // Check the keepalive after reading frames, so that a PING ACK counts however late it is read.
        if let Some(cx) = &mut of_end.take() {
            if silent.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(Broken::Silent));
            }
            let mut is_idle = false;
            while period.as_mut().poll(cx).is_ready() {
                is_idle = !std::mem::replace(&mut is_used, !calls.is_empty());
                period.as_mut().reset(Instant::now() + IDLE);
            }
            if closing.as_mut().poll(cx).is_ready() || is_idle {
                http2.graceful_shutdown();
                of_frames.wake();
            }
        }
        task.register(cx.waker());
        if wakeups.iter().any(Wakeup::is_woken) {
            task.wake();
        }
        Poll::Pending
    })
    .await
}

fn settings() -> Builder {
    let mut settings = Builder::new();
    settings
        .max_concurrent_streams(MAX_STREAMS)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_window_size(STREAM_WINDOW)
        .data_frame_budget(SMALL_FRAMES)
        .max_header_list_size(MAX_HEADERS);
    settings
}

/// Polls `call` only while the turn has polls `left`. tokio's cooperative budget does not work here: h2 consumes none
/// of it, and timers would use up what the socket needs.
async fn within_turn<T>(call: impl Future<Output = T>, left: &AtomicUsize) -> T {
    let mut call = pin!(unconstrained(call));
    poll_fn(|cx| {
        let Some(fewer) = left.load(Relaxed).checked_sub(1) else {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        };
        left.store(fewer, Relaxed);
        call.as_mut().poll(cx)
    })
    .await
}

/// Returns when a PING goes unanswered. A client that sends is pinged too, because it may have stopped reading.
async fn falls_silent(mut pings: PingPong) {
    loop {
        sleep(KEEPALIVE).await;
        let Ok(Ok(_)) = timeout(KEEPALIVE_TIMEOUT, pings.ping(Ping::opaque())).await else { return };
    }
}
