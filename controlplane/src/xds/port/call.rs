//! One call between h2 and its service: whole, checked messages go in; responses go out as the client has room for them.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use futures::FutureExt;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderMap, Request, Response};
use hyper::body::{Body as HttpBody, Frame};
use tonic::body::Body;
use tonic::{Code, Status};

use super::messages::{BadMessage, Messages};
use super::{Answer, Port};
use crate::xds::counters::{Counters, count};

/// Hands a request to its service, and gives what carries the answer back.
pub(super) fn begin(
    port: &Port,
    request: Request<RecvStream>,
    respond: SendResponse<Bytes>,
) -> impl Future<Output = ()> {
    let refused = Arc::new(OnceLock::new());
    let requests = |stream| Body::new(Requests { stream, messages: Messages::default(), refused: refused.clone() });
    let answer = port.route(request.map(requests));
    Call { counters: &port.counters, refused }.relay(answer, respond).map(|relayed| {
        if let Err(error) = relayed {
            tracing::debug!(%error, "xDS call aborted");
        }
    })
}

/// What a client sends, a message at a time.
struct Requests {
    stream: RecvStream,
    messages: Messages,
    refused: Arc<OnceLock<BadMessage>>,
}

impl Requests {
    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, BadMessage>> {
        loop {
            if let Some(message) = self.messages.next()? {
                return Poll::Ready(Ok(Some(message)));
            }
            match ready!(self.stream.poll_data(cx)) {
                Some(Ok(piece)) => {
                    // It refuses only more than was read.
                    let _ = self.stream.flow_control().release_capacity(piece.len());
                    self.messages.push(piece);
                }
                None => return Poll::Ready(self.messages.end().map(|()| None)),
                // The client is gone, and has done nothing wrong.
                Some(Err(_)) => return Poll::Ready(Ok(None)),
            }
        }
    }
}

impl HttpBody for Requests {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(match ready!(self.poll_message(cx)) {
            Ok(message) => message.map(|message| Ok(Frame::data(message))),
            Err(bad) => Some(Err(self.refused.get_or_init(|| bad).status())),
        })
    }
}

struct Call<'a> {
    counters: &'a Counters,
    /// Why its requests were not read on.
    refused: Arc<OnceLock<BadMessage>>,
}

impl Call<'_> {
    async fn relay(self, mut answer: Answer, mut respond: SendResponse<Bytes>) -> Result<(), h2::Error> {
        let (mut body, mut stream) = {
            let Ok(response) = poll_fn(|cx| match respond.poll_reset(cx) {
                Poll::Ready(reset) => Poll::Ready(Err(broken_off(reset))),
                Poll::Pending => answer.poll_unpin(cx).map(Ok),
            })
            .await?;
            let (mut head, body) = response.into_parts();
            if body.is_end_stream() {
                self.conclude(&mut head.headers);
                return respond.send_response(Response::from_parts(head, ()), true).map(drop);
            }
            (body, respond.send_response(Response::from_parts(head, ()), false)?)
        };
        drop(answer);
        let mut waiting = None;
        let mut trailers = poll_fn(|cx| poll_responses(&mut body, &mut waiting, &mut stream, cx)).await?;
        self.conclude(&mut trailers);
        stream.send_trailers(trailers)
    }

    /// Sees to it that a bad message is told and counted alike, whichever service it was for: reflection would end without a
    /// word. INTERNAL is what tonic says of a message that does not decode, and no service here says it of anything else.
    fn conclude(&self, trailers: &mut HeaderMap) {
        if let Some(bad) = self.refused.get() {
            // Our own words are header values.
            let _ = bad.status().add_header(trailers);
        }
        let code = trailers.get(Status::GRPC_STATUS).map(|code| Code::from_bytes(code.as_bytes()));
        if self.refused.get().is_some() || code == Some(Code::Internal) {
            count(&self.counters.bad_frames);
        }
    }
}

/// Sends what `body` has, up to its trailers. It is not asked for more while a piece is `waiting` for the client to make room.
fn poll_responses(
    body: &mut Body,
    waiting: &mut Option<Bytes>,
    stream: &mut SendStream<Bytes>,
    cx: &mut Context<'_>,
) -> Poll<Result<HeaderMap, h2::Error>> {
    loop {
        if waiting.is_some() && stream.capacity() == 0 {
            ready!(stream.poll_capacity(cx)).ok_or(Reason::CANCEL)??;
        }
        if let Some(piece) = waiting.take() {
            stream.send_data(piece, false)?;
        }
        let Poll::Ready(frame) = Pin::new(&mut *body).poll_frame(cx) else {
            return stream.poll_reset(cx).map(|reset| Err(broken_off(reset)));
        };
        // A body of gRPC tells its errors in trailers, and ends with them.
        match frame.and_then(Result::ok).ok_or(Reason::INTERNAL_ERROR)?.into_data() {
            Ok(piece) => *waiting = Some(piece),
            Err(trailers) => return Poll::Ready(Ok(trailers.into_trailers().unwrap_or_default())),
        }
        // Whoever waits for a reset is woken by room, too, and would be for each response.
        let _ = stream.poll_reset(&mut Context::from_waker(Waker::noop()));
        stream.reserve_capacity(1);
    }
}

fn broken_off(reset: Result<Reason, h2::Error>) -> h2::Error {
    reset.map_or_else(|error| error, h2::Error::from)
}
