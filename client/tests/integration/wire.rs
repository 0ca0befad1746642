//! HTTP/2 itself: servers that refuse streams or leave at awkward moments, and large bodies.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use http_body_util::{BodyExt, StreamBody};
use portolan_client::channel::{Channel, Picked, ResponseBody};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tower::{Service, ServiceExt};

use crate::support::{Backend, any_port, assignment, balancer, call, channel, listen, locality, soon};

/// An HTTP/2 server that passes each stream to `handle`.
pub(crate) async fn server<F, R>(handle: F) -> SocketAddr
where
    F: Fn(http::Request<h2::RecvStream>, h2::server::SendResponse<Bytes>) -> R + Clone + Send + Sync + 'static,
    R: Future<Output = ()> + Send + 'static,
{
    let listener = listen(any_port()).await;
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let handle = handle.clone();
            tokio::spawn(async move {
                // The HTTP layer's connectivity check closes the connection without a handshake.
                let Ok(mut connection) = h2::server::handshake(socket).await else { return };
                while let Some(Ok((request, respond))) = connection.accept().await {
                    tokio::spawn(handle(request, respond));
                }
            });
        }
    });
    address
}

#[tokio::test]
async fn a_refused_stream_goes_to_another_endpoint_without_retries() {
    let refused = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&refused);
    let refusing = server(move |_, mut respond| {
        counter.fetch_add(1, Relaxed);
        async move { respond.send_reset(h2::Reason::REFUSED_STREAM) }
    })
    .await;
    let backend = Backend::start().await;
    let (channel, _source) = channel(assignment(vec![vec![locality("a", 1, &[refusing, backend.address])]]), 2).await;
    for _ in 0..30 {
        assert_eq!(call(&channel).await.unwrap().address, backend.address);
    }
    assert!(refused.load(Relaxed) > 0);
}

#[tokio::test]
async fn headers_of_another_connection_are_not_passed_on_and_cost_no_endpoint() {
    let backend = Backend::start().await;
    let (channel, _source) = channel(assignment(vec![vec![locality("a", 1, &[backend.address])]]), 1).await;
    for _ in 0..3 {
        let mut request = tonic::Request::new(HealthCheckRequest::default());
        for name in ["connection", "keep-alive", "transfer-encoding"] {
            request.metadata_mut().insert(name, "close".parse().unwrap());
        }
        HealthClient::new(channel.clone()).check(request).await.unwrap();
    }
    assert_eq!(backend.behaviour.accepted.load(Relaxed), 1);
}

#[tokio::test]
async fn any_other_reset_is_the_callers() {
    let resets = server(|_, mut respond| async move { respond.send_reset(h2::Reason::INTERNAL_ERROR) }).await;
    let (channel, _source) = channel(assignment(vec![vec![locality("a", 1, &[resets])]]), 1).await;
    let status = call(&channel).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::Internal);
    assert_eq!(Picked::of(&status).unwrap().address, resets);
}

/// Responds with one chunk of the same length for each chunk of the request.
async fn echo(request: http::Request<h2::RecvStream>, mut respond: h2::server::SendResponse<Bytes>) {
    let mut answer = respond.send_response(http::Response::new(()), false).unwrap();
    let mut body = request.into_body();
    while let Some(Ok(chunk)) = body.data().await {
        body.flow_control().release_capacity(chunk.len()).unwrap();
        answer.reserve_capacity(chunk.len());
        answer.send_data(chunk, false).unwrap();
    }
    let mut trailers = http::HeaderMap::new();
    trailers.insert("grpc-status", "0".parse().unwrap());
    answer.send_trailers(trailers).unwrap();
}

pub(crate) async fn post(
    channel: &mut Channel,
    body: tonic::body::Body,
) -> http::Response<portolan_client::channel::ResponseBody> {
    let request = http::Request::post("/echo").body(body).unwrap();
    channel.ready().await.unwrap();
    ServiceExt::<http::Request<tonic::body::Body>>::ready(channel).await.unwrap().call(request).await.unwrap()
}

#[tokio::test]
async fn large_bodies_pass_both_ways_at_once() {
    let address = server(echo).await;
    let (mut channel, _source) = channel(assignment(vec![vec![locality("a", 1, &[address])]]), 1).await;
    let chunk = |i: u8| Ok::<_, tonic::Status>(http_body::Frame::data(Bytes::from(vec![i; 300_000])));
    let body = tonic::body::Body::new(StreamBody::new(tokio_stream::iter((0..20).map(chunk))));
    let response = post(&mut channel, body).await;
    assert_eq!(response.extensions().get::<Picked>().unwrap().address, address);
    let collected = response.into_body().collect().await.unwrap();
    assert_eq!(collected.trailers().unwrap()["grpc-status"], "0");
    let bytes = collected.to_bytes();
    assert_eq!(bytes.len(), 20 * 300_000);
    assert!(bytes.chunks(300_000).zip(0u8..).all(|(chunk, i)| chunk.iter().all(|byte| *byte == i)));
}

#[tokio::test]
async fn a_stream_of_requests_is_answered_as_it_goes() {
    let address = server(echo).await;
    let (mut channel, _source) = channel(assignment(vec![vec![locality("a", 1, &[address])]]), 1).await;
    let (send, requests) = tokio::sync::mpsc::channel::<Result<http_body::Frame<Bytes>, tonic::Status>>(1);
    let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
    let response = post(&mut channel, tonic::body::Body::new(StreamBody::new(requests))).await;
    let mut answers = response.into_body();
    for word in ["one", "two", "three"] {
        send.send(Ok(http_body::Frame::data(Bytes::from(word)))).await.unwrap();
        assert_eq!(answers.frame().await.unwrap().unwrap().into_data().unwrap(), word);
        assert_eq!(balancer(&channel).wanted()[0].in_flight(), 1, "until the answer ends");
    }
    drop(send);
    assert!(answers.frame().await.unwrap().unwrap().is_trailers());
    assert!(answers.frame().await.is_none());
    assert_eq!(balancer(&channel).wanted()[0].in_flight(), 0);
}

#[tokio::test]
async fn a_body_is_sent_again_whole_after_a_refusal() {
    // Reads the whole body, then refuses; the other echoes.
    let refusing = server(|request, mut respond| async move {
        let mut body = request.into_body();
        while let Some(Ok(_)) = body.data().await {}
        respond.send_reset(h2::Reason::REFUSED_STREAM);
    })
    .await;
    let address = server(echo).await;
    let (mut channel, _source) = channel(assignment(vec![vec![locality("a", 1, &[refusing, address])]]), 2).await;
    let mut second = 0;
    for _ in 0..20 {
        let chunk = |i: u8| Ok::<_, tonic::Status>(http_body::Frame::data(Bytes::from(vec![i; 1000])));
        let body = tonic::body::Body::new(StreamBody::new(tokio_stream::iter((0..20).map(chunk))));
        let response = post(&mut channel, body).await;
        second += u32::from(response.extensions().get::<Picked>().unwrap().attempts == 2);
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes().len(), 20_000);
    }
    assert!(second > 0);
}

/// Sends an endless request. Returns the response body (ended if `whole`), the reset the server sees, and the channel.
async fn answer_to_silence(whole: bool) -> (ResponseBody, UnboundedReceiver<Option<h2::Reason>>, Channel) {
    let (report, resets) = unbounded_channel();
    let address = server(move |request, mut respond| {
        let report = report.clone();
        async move {
            let mut answer = respond.send_response(http::Response::new(()), false).unwrap();
            if whole {
                answer.send_trailers(http::HeaderMap::new()).unwrap();
            }
            let end = request.into_body().data().await;
            report.send(end.and_then(Result::err).and_then(|error| error.reason())).unwrap();
        }
    })
    .await;
    let (mut channel, _source) = channel(assignment(vec![vec![locality("a", 1, &[address])]]), 1).await;
    let silence = tokio_stream::pending::<Result<http_body::Frame<Bytes>, tonic::Status>>();
    let response = post(&mut channel, tonic::body::Body::new(StreamBody::new(silence))).await;
    (response.into_body(), resets, channel)
}

#[tokio::test]
async fn a_call_that_is_given_up_ends_for_its_server_though_its_request_goes_on() {
    let (answer, mut resets, _channel) = answer_to_silence(false).await;
    drop(answer);
    assert_eq!(soon("the stream is reset", resets.recv()).await, Some(Some(h2::Reason::CANCEL)));
}

#[tokio::test]
async fn so_does_one_whose_answer_is_whole() {
    let (mut answer, mut resets, _channel) = answer_to_silence(true).await;
    while answer.frame().await.is_some() {}
    assert_eq!(soon("the stream is reset", resets.recv()).await, Some(Some(h2::Reason::CANCEL)));
}
