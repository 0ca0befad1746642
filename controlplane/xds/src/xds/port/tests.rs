//! Tests the port with h2's client and the gRPC health service, over in-memory pipes so that time can be paused.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, SendStream};
use portolan_federation::tls::{KEEPALIVE, KEEPALIVE_TIMEOUT};
use proptest::prelude::*;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tonic_health::ServingStatus;
use tonic_health::server::{HealthReporter, health_reporter};

use super::connection::{CALLS_A_TURN, IDLE, MAX_STREAMS};
use super::messages::Messages;
use super::*;

/// A request for the health of the whole server.
const EMPTY: &[u8] = &[0; 5];

/// A port with one connection.
struct Served {
    counters: Arc<Counters>,
    health: HealthReporter,
    shutdown: CancellationToken,
    task: JoinHandle<()>,
}

fn serve() -> (Served, DuplexStream) {
    let (near, far) = duplex(16 << 20);
    let (health, service) = health_reporter();
    let (counters, shutdown) = (Arc::<Counters>::default(), CancellationToken::new());
    let incoming = futures::stream::iter([Ok(far)]).chain(futures::stream::pending());
    let task = tokio::spawn(Port::new(counters.clone()).with(service).serve(incoming, shutdown.clone()));
    (Served { counters, health, shutdown, task }, near)
}

async fn connect() -> (Served, SendRequest<Bytes>) {
    let (served, io) = serve();
    // All answers may come at once, and they are small.
    let (client, connection) = h2::client::Builder::new().data_frame_budget(16 << 20).handshake(io).await.unwrap();
    // The client never yields, so all of its frames are written before the port starts reading.
    tokio::spawn(tokio::task::unconstrained(connection));
    (served, client)
}

fn call(
    client: &SendRequest<Bytes>,
    method: &str,
    bytes: &'static [u8],
    end: bool,
) -> (ResponseFuture, SendStream<Bytes>) {
    let request = Request::post(format!("http://port/grpc.health.v1.Health/{method}")).body(()).unwrap();
    let (response, mut requests) = client.clone().send_request(request, false).unwrap();
    requests.send_data(Bytes::from_static(bytes), end).unwrap();
    (response, requests)
}

/// Waits until all tasks are idle, since paused time advances only then.
async fn settle() {
    sleep(Duration::from_millis(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_answers_no_ping_is_disconnected_whatever_else_it_sends() {
    let (_served, mut io) = serve();
    io.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    let began = Instant::now();
    sleep(KEEPALIVE / 2).await;
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    io.write_all(&settings).await.unwrap();
    io.read_to_end(&mut Vec::new()).await.unwrap();
    assert_eq!(began.elapsed().as_secs(), (KEEPALIVE + KEEPALIVE_TIMEOUT).as_secs());
}

#[tokio::test(start_paused = true)]
async fn a_client_that_sends_much_before_it_has_our_settings_can_go_on() {
    const SETTINGS: u8 = 4;
    const WINDOW_UPDATE: u8 = 8;
    let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    };
    // POST, http, and a literal path.
    let path = b"/grpc.health.v1.Health/Watch";
    let headers = [&[0x83, 0x86, 0x04, path.len() as u8][..], path].concat();
    let message = [&[0, 0, 2, 0, 0][..], &[0; 1 << 17]].concat();
    for sent in (1000..65_000).step_by(1000) {
        let (_served, mut io) = serve();
        let data: Vec<u8> = message[..sent].chunks(1000).flat_map(|piece| frame(0, 0, 1, piece)).collect();
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        io.write_all(&[preface, frame(SETTINGS, 0, 0, &[]), frame(1, 4, 1, &headers), data].concat()).await.unwrap();
        settle().await;
        io.write_all(&frame(SETTINGS, 1, 0, &[])).await.unwrap();
        settle().await;
        let mut received = Vec::with_capacity(1 << 16);
        io.read_buf(&mut received).await.unwrap();

        let number = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| 256 * sum + i64::from(*byte));
        let (mut rest, mut window) = (&received[..], 65_535 - sent as i64);
        while let Some((head, after)) = rest.split_first_chunk::<9>() {
            let (payload, after) = after.split_at(number(&head[..3]) as usize);
            let initial = payload.chunks(6).find(|setting| head[3] == SETTINGS && setting[..2] == [0, 4]);
            window += initial.map_or(0, |setting| number(&setting[2..]) - 65_535);
            window += if head[3] == WINDOW_UPDATE && number(&head[5..]) == 1 { number(payload) } else { 0 };
            rest = after;
        }
        assert!(window > 0, "after {sent} bytes, the window is {window}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_answers_pings_may_be_quiet_for_ever() {
    let (served, client) = connect().await;
    let mut watch = call(&client, "Watch", EMPTY, true).0.await.unwrap().into_body();
    let serving = watch.data().await.unwrap().unwrap();
    sleep(KEEPALIVE * 100).await;
    served.health.set_service_status("", ServingStatus::NotServing).await;
    assert_ne!(watch.data().await.unwrap().unwrap(), serving);
}

#[tokio::test(start_paused = true)]
async fn a_client_may_ping_every_second_with_or_without_a_call() {
    let (served, io) = serve();
    let (client, mut connection) = h2::client::handshake(io).await.unwrap();
    let mut pings = connection.ping_pong().unwrap();
    tokio::spawn(connection);
    let mut calls = Vec::new();
    for seconds in [IDLE.as_secs() - 1, 600] {
        for _ in 0..seconds {
            sleep(Duration::from_secs(1)).await;
            pings.ping(h2::Ping::opaque()).await.unwrap();
        }
        calls.push(call(&client, "Watch", EMPTY, true).0.await.unwrap());
    }
    assert!(!served.task.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_connection_without_calls_is_closed() {
    let (_served, io) = serve();
    let (client, connection) = h2::client::handshake(io).await.unwrap();
    let connection = tokio::spawn(connection);
    let watch = call(&client, "Watch", EMPTY, true).0.await.unwrap();
    sleep(IDLE * 5 / 2).await;
    drop(watch);
    sleep(IDLE).await;
    assert!(!connection.is_finished());
    sleep(IDLE).await;
    assert!(connection.is_finished());
}

#[tokio::test(start_paused = true)]
async fn at_a_shutdown_no_call_begins_and_the_port_ends_with_the_last() {
    let (served, client) = connect().await;
    let (watch, mut requests) = call(&client, "Watch", EMPTY, true);
    let _watch = watch.await.unwrap();
    served.shutdown.cancel();
    settle().await;
    assert!(client.clone().ready().await.unwrap_err().is_go_away());
    assert!(!served.task.is_finished());
    requests.send_reset(Reason::CANCEL);
    settle().await;
    assert!(served.task.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_port_that_is_dropped_takes_its_connections_with_it() {
    let (served, client) = connect().await;
    let mut watch = call(&client, "Watch", EMPTY, true).0.await.unwrap().into_body();
    watch.data().await.unwrap().unwrap();
    served.task.abort();
    assert!(watch.data().await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn half_a_message_is_a_bad_frame_unless_its_client_gave_up_the_call() {
    let (served, client) = connect().await;
    let half = &[0, 0, 0, 0, 9, 1];
    let (_response, mut requests) = call(&client, "Check", half, false);
    settle().await;
    requests.send_reset(Reason::CANCEL);
    settle().await;
    assert_eq!(served.counters.read().bad_frames, 0);
    let response = call(&client, "Check", half, true).0.await.unwrap();
    assert_eq!(
        Status::from_header_map(response.headers()).unwrap().message(),
        "the stream ended in the middle of a message"
    );
    assert_eq!(served.counters.read().bad_frames, 1);
}

#[tokio::test(start_paused = true)]
async fn all_streams_of_a_connection_may_speak_at_once() {
    let (_served, client) = connect().await;
    settle().await;
    let mut calls: Vec<_> = (0..MAX_STREAMS).map(|_| call(&client, "Check", EMPTY, false)).collect();
    settle().await;
    for (_, requests) in &mut calls {
        requests.send_trailers(http::HeaderMap::new()).unwrap();
    }
    for (response, _) in calls {
        assert_eq!(response.await.unwrap().headers().get(Status::GRPC_STATUS), None);
    }
}

#[tokio::test(start_paused = true)]
async fn others_run_between_the_calls_of_a_busy_connection() {
    let (served, client) = connect().await;
    settle().await;
    // Use bad messages, because the counter shows how many calls have run.
    let _calls: Vec<_> = (0..2_000).map(|_| call(&client, "Check", &[1; 5], true)).collect();
    let mut seen = 0;
    let other = poll_fn(move |cx| {
        let before = std::mem::replace(&mut seen, served.counters.read().bad_frames);
        assert!(seen - before <= CALLS_A_TURN as u64, "from {before} to {seen} without a pause");
        cx.waker().wake_by_ref();
        if seen < 2_000 { Poll::Pending } else { Poll::Ready(()) }
    });
    tokio::spawn(other).await.unwrap();
}

proptest! {
    #[test]
    fn messages_come_out_whole_however_they_were_cut(
        texts in prop::collection::vec(".{0,40}", 0..8),
        size in 1..300_usize,
    ) {
        let framed = |text: &String| {
            let length = u32::try_from(text.encoded_len()).unwrap().to_be_bytes();
            [&[0][..], &length, &text.encode_to_vec()].concat()
        };
        let sent: Vec<_> = texts.iter().map(framed).collect();
        let (mut messages, mut taken) = (Messages::default(), Vec::new());
        for piece in sent.concat().chunks(size) {
            messages.push(Bytes::copy_from_slice(piece));
            taken.extend(std::iter::from_fn(|| messages.next().unwrap()));
        }
        prop_assert_eq!(taken, sent);
        prop_assert_eq!(messages.end(), Ok(()));
    }
}
