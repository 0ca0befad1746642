//! One HTTP/2 connection: handshake, I/O, dead peer detection and draining after GOAWAY.

use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Ping, PingPong, SendStream, StreamId};
use tokio::time::{Instant, sleep_until, timeout};

use super::dial::Transport;
use super::liveness::{Liveness, Step};
use super::slot::Crowd;
use super::wire::{Traffic, Wire};

/// Receive windows per stream and per connection, sized so that one slow reader does not block the others.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// How often an idle connection sends a frame. NATs and firewalls drop flows that are idle for a few minutes, and the
/// next request would be lost.
const QUIET: Duration = Duration::from_secs(60);

/// A connection that takes requests.
pub(crate) struct Connection {
    requests: SendRequest<Bytes>,
    traffic: Arc<Traffic>,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("traffic", &self.traffic).finish_non_exhaustive()
    }
}

/// An outstanding response. While this exists, the peer's silence counts toward the liveness timeout.
#[derive(Debug)]
pub(crate) struct Owed {
    traffic: Arc<Traffic>,
}

impl Owed {
    /// Whether none of this stream's request was written to a peer that may be alive.
    pub(crate) fn is_unsent(&self, stream: StreamId) -> bool {
        stream.as_u32() > self.traffic.last_stream()
    }
}

impl Drop for Owed {
    fn drop(&mut self) {
        self.traffic.end();
    }
}

impl Connection {
    /// Reserves a stream, if the peer's limit allows one.
    pub(super) fn claim(&self) -> Option<Owed> {
        let traffic = Arc::clone(&self.traffic);
        traffic.ask().then(|| Owed { traffic })
    }

    /// The number of open streams and the stream limit.
    pub(super) fn load(&self) -> (usize, usize) {
        self.traffic.load()
    }

    /// Opens a stream that was reserved with `claim`.
    ///
    /// # Errors
    /// The connection is closed or closing: nothing was sent.
    pub(crate) async fn open(&self, head: http::Request<()>) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        let mut requests = self.requests.clone().ready().await?;
        requests.send_request(head, false)
    }
}

/// The side of a connection that a task must run.
pub(crate) struct Driver {
    connection: h2::client::Connection<Wire, Bytes>,
    /// Detects GOAWAY. Dropped afterwards, because the connection closes only when no handles remain.
    probe: Option<SendRequest<Bytes>>,
    pings: Option<PingPong>,
    liveness: Liveness,
    traffic: Arc<Traffic>,
}

/// Why [`Driver::run`] returned.
#[derive(Debug)]
pub(crate) enum Ended {
    /// The peer sent GOAWAY. Keep running the driver until open requests finish.
    Goodbye,
    /// The connection closed for this reason.
    Over(String),
    /// The peer stopped responding. A later connection to its address may reach a different process.
    Silent,
}

/// Performs the HTTP/2 handshake and waits for the peer's first data. `silence` is the liveness timeout.
///
/// # Errors
/// Returns a message that names the failed step.
pub(crate) async fn begin(
    address: SocketAddr,
    transport: Box<dyn Transport>,
    silence: Duration,
    crowd: Arc<Crowd>,
) -> Result<(Connection, Driver), String> {
    let traffic = Traffic::new(crowd);
    let mut builder = h2::client::Builder::new();
    // This limit protects servers and counts over the connection's lifetime. Frames for cancelled calls count toward
    // it, so after 1,024 of them a healthy connection would be closed with all its open streams.
    builder.max_local_error_reset_streams(None);
    builder.initial_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW).enable_push(false);
    let wire = Wire::new(transport, Arc::clone(&traffic));
    let broken = |error: h2::Error| format!("{address}: HTTP/2 handshake: {error}");
    let (requests, mut connection) = builder.handshake::<_, Bytes>(wire).await.map_err(broken)?;
    // Every HTTP/2 server sends SETTINGS first, so a peer that accepts and sends nothing is not connected.
    tokio::select! {
        biased;
        () = traffic.first_received.notified() => {}
        ended = &mut connection => {
            ended.map_err(broken)?;
            return Err(format!("{address}: HTTP/2 handshake: closed by the peer"));
        }
    }
    traffic.limit(connection.max_concurrent_send_streams());
    let pings = connection.ping_pong();
    let probe = Some(requests.clone());
    let driver = Driver { connection, probe, pings, liveness: Liveness::new(silence), traffic: Arc::clone(&traffic) };
    Ok((Connection { requests, traffic }, driver))
}

impl Driver {
    /// Drives the connection until it ends or the peer sends GOAWAY, after which it can be run again. Cancel-safe.
    pub(crate) async fn run(&mut self) -> Ended {
        loop {
            let step = self.liveness.step(Instant::now(), self.traffic.seen());
            match step {
                Step::Dead => return Ended::Silent,
                Step::Ping => {
                    if let Some(pings) = &mut self.pings
                        && let Err(error) = pings.send_ping(Ping::opaque())
                    {
                        return Ended::Over(error.to_string());
                    }
                    continue;
                }
                Step::Rest => self.traffic.rest(),
                Step::Until(_) => {}
            }
            // Recheck, so that a request opened between the first check and `rest` is not missed.
            if step == Step::Rest && self.liveness.step(Instant::now(), self.traffic.seen()) != Step::Rest {
                continue;
            }
            // Resolves to true if the idle timer caused the wakeup.
            let wake = async {
                match step {
                    Step::Until(at) => {
                        sleep_until(at).await;
                        false
                    }
                    _ => timeout(QUIET, self.traffic.opened.notified()).await.is_err(),
                }
            };
            let pong = poll_fn(|cx| match &mut self.pings {
                Some(pings) => pings.poll_pong(cx),
                None => Poll::Pending,
            });
            let connection = &mut self.connection;
            let traffic = &self.traffic;
            let probe = &mut self.probe;
            let driven = poll_fn(|cx| {
                if let Poll::Ready(result) = Pin::new(&mut *connection).poll(cx) {
                    return Poll::Ready(Ended::Over(match result {
                        Ok(()) => "closed by the peer".to_owned(),
                        Err(error) => error.to_string(),
                    }));
                }
                // The peer's SETTINGS may have changed.
                traffic.limit(connection.max_concurrent_send_streams());
                let sent_goaway = match probe {
                    Some(requests) => matches!(requests.poll_ready(cx), Poll::Ready(Err(_))),
                    None => false,
                };
                if sent_goaway {
                    *probe = None;
                    return Poll::Ready(Ended::Goodbye);
                }
                Poll::Pending
            });
            tokio::select! {
                // Read before checking timers: if this thread was busy, the response may have arrived long ago.
                biased;
                ended = driven => return ended,
                pong = pong => match pong {
                    // Use the last read time. With the slightly later `now`, the ACK could be mistaken for later data.
                    Ok(_) => self.liveness.answered(self.traffic.seen().last_received),
                    Err(error) => return Ended::Over(error.to_string()),
                },
                quiet = wake => if quiet {
                    self.say_something();
                },
            }
        }
    }

    /// Resends the current SETTINGS as a keepalive. gRPC servers would penalize a PING. With TCP keepalive, one lost
    /// probe would close the connection and its idle streams, as Linux considers the user timeout long expired.
    fn say_something(&mut self) {
        // This fails while earlier SETTINGS are unacknowledged. The next request will check liveness.
        let _ = self.connection.set_initial_window_size(STREAM_WINDOW);
    }

    /// Lets open requests end, then closes. No handle to the connection may be left.
    pub(crate) async fn drain(mut self) {
        self.probe = None;
        while let Ended::Goodbye = self.run().await {}
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;
    use tokio::time::advance;

    use super::*;
    use crate::connection::settle;

    const SILENCE: Duration = Duration::from_secs(2);

    /// Returns a connection to a minimal h2 server, which runs only when the test yields.
    async fn connected() -> (Connection, Driver) {
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            let mut server = h2::server::handshake(far).await.unwrap();
            while server.accept().await.is_some() {}
        });
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let connected = begin(address, Box::new(near), SILENCE, Arc::default()).await.unwrap();
        settle().await;
        connected
    }

    async fn open(connection: &Connection) -> (ResponseFuture, SendStream<Bytes>) {
        connection.open(http::Request::post("http://a/").body(()).unwrap()).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_is_unsent_though_another_left_after_its_claim() {
        let (connection, mut driver) = connected().await;
        let [first, second] = [(); 2].map(|()| connection.claim().unwrap());
        let (_answer, sent) = open(&connection).await;
        assert!(driver.run().now_or_never().is_none());
        let (_answer, unsent) = open(&connection).await;
        assert!(!first.is_unsent(sent.stream_id()));
        assert!(second.is_unsent(unsent.stream_id()));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn who_answers_and_hangs_up_is_heard_out_and_sent_nothing_more() {
        use std::io::Write as _;

        use rustix::event::{PollFd, PollFlags, poll};

        const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
        const OK_TO_THE_FIRST: &[u8] = &[0, 0, 1, 1, 5, 0, 0, 0, 1, 0x88];

        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let near = std::net::TcpStream::connect(address).unwrap();
        near.set_nonblocking(true).unwrap();
        let (mut peer, _) = listener.accept().unwrap();
        peer.write_all(SETTINGS).unwrap();
        let transport = Box::new(tokio::net::TcpStream::from_std(near.try_clone().unwrap()).unwrap());
        let (connection, mut driver) = begin(address, transport, SILENCE, Arc::default()).await.unwrap();
        let (answered, _stream) = open(&connection).await;
        assert!(driver.run().now_or_never().is_none());

        // The kernel sees the response and the FIN. The runtime does not, because this thread never yields to it.
        peer.write_all(OK_TO_THE_FIRST).unwrap();
        peer.shutdown(std::net::Shutdown::Write).unwrap();
        poll(&mut [PollFd::new(&near, PollFlags::RDHUP)], None).unwrap();
        let owed = connection.claim().unwrap();
        let (unanswered, stream) = open(&connection).await;
        assert!(matches!(driver.run().await, Ended::Over(_)));
        assert_eq!(answered.await.unwrap().status(), 200);
        assert!(unanswered.await.unwrap_err().is_io());
        assert!(owed.is_unsent(stream.stream_id()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_came_while_this_thread_was_busy_counts() {
        // Repeat, because a random polling order would sometimes pass by chance.
        for _ in 0..20 {
            let (connection, mut driver) = connected().await;
            let _owed = connection.claim().unwrap();
            let mut run = pin!(driver.run());
            assert!(run.as_mut().now_or_never().is_none());
            let before = connection.traffic.written();
            advance(SILENCE / 2 + Duration::from_millis(10)).await;
            assert!(run.as_mut().now_or_never().is_none());
            let asked = connection.traffic.written();
            assert!(asked > before, "a PING");
            // The server ACKs the PING, but the client is polled only after the PING timeout.
            settle().await;
            advance(SILENCE).await;
            assert!(run.as_mut().now_or_never().is_none());
            advance(SILENCE).await;
            assert!(run.as_mut().now_or_never().is_none());
            assert_eq!(connection.traffic.written(), asked, "the same silence is not asked about again");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_without_requests_sends_something_now_and_then() {
        let (connection, mut driver) = connected().await;
        let mut run = pin!(driver.run());
        assert!(run.as_mut().now_or_never().is_none());
        let mut before = connection.traffic.written();
        advance(QUIET / 2).await;
        assert!(run.as_mut().now_or_never().is_none());
        assert_eq!(connection.traffic.written(), before);
        for _ in 0..3 {
            advance(QUIET + Duration::from_millis(10)).await;
            assert!(run.as_mut().now_or_never().is_none());
            let written = connection.traffic.written();
            assert!(written > before);
            before = written;
            // The server acknowledges it.
            settle().await;
            assert!(run.as_mut().now_or_never().is_none());
        }
    }
}
