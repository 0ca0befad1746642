//! Relays one call between h2 and its service: whole, validated messages in, and responses out under flow control.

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

use super::messages::Messages;
use super::{Answer, Port};
use crate::xds::counters::{Counters, count};
use crate::xds_common::budget::{Account, Charge};

/// What an open call costs besides its headers and messages, in bytes.
const CALL_BYTES: usize = 4 << 10;

/// Hands a request to its service. The future sends the answer, and returns its status code.
pub(super) fn begin(
    port: &Port,
    request: Request<RecvStream>,
    respond: SendResponse<Bytes>,
) -> impl Future<Output = Option<Code>> {
    let refused = Arc::new(OnceLock::new());
    let account = Account::of(request.extensions());
    let (mut charge, buffer) = (account.charge(0), account.charge(0));
    let headers: usize = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    let requests = |stream| Requests { stream, messages: Messages::default(), buffer, refused: refused.clone() };
    let answer = match charge.set(CALL_BYTES + headers) {
        Ok(()) => port.route(request.map(requests).map(Body::new)),
        Err(status) => port.refuse(status),
    };
    let call = Call { counters: &port.counters, refused, charge };
    call.relay(answer, respond)
        .map(|relayed| relayed.inspect_err(|error| tracing::debug!(%error, "xDS call aborted")).ok()?)
}

/// The request body, which yields one whole message per frame.
struct Requests {
    stream: RecvStream,
    messages: Messages,
    /// Charges the peak buffered size, because the decoder keeps its buffer.
    buffer: Charge,
    refused: Arc<OnceLock<Status>>,
}

impl Requests {
    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        loop {
            if let Some(message) = self.messages.next()? {
                return Poll::Ready(Ok(Some(message)));
            }
            match ready!(self.stream.poll_data(cx)) {
                Some(Ok(piece)) => {
                    // Fails only if more is released than was received.
                    let _ = self.stream.flow_control().release_capacity(piece.len());
                    self.buffer.set(self.buffer.bytes().max(self.messages.held() + piece.len()))?;
                    self.messages.push(piece);
                }
                None => return Poll::Ready(self.messages.end().map(|()| None).map_err(Status::from)),
                // The client has disconnected or reset the call, which is not a bad frame.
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
            Err(bad) => Some(Err(self.refused.get_or_init(|| bad).clone())),
        })
    }
}

struct Call<'a> {
    counters: &'a Counters,
    /// The error that stopped the reading of requests.
    refused: Arc<OnceLock<Status>>,
    charge: Charge,
}

impl Call<'_> {
    async fn relay(self, mut answer: Answer, mut respond: SendResponse<Bytes>) -> Result<Option<Code>, h2::Error> {
        let (mut body, mut stream) = {
            let Ok(response) = poll_fn(|cx| match respond.poll_reset(cx) {
                Poll::Ready(reset) => Poll::Ready(Err(broken_off(reset))),
                Poll::Pending => answer.poll_unpin(cx).map(Ok),
            })
            .await?;
            let (mut head, body) = response.into_parts();
            if body.is_end_stream() {
                let code = self.conclude(&mut head.headers);
                return respond.send_response(Response::from_parts(head, ()), true).map(|_| code);
            }
            (body, respond.send_response(Response::from_parts(head, ()), false)?)
        };
        drop(answer);
        let mut waiting = None;
        let mut trailers =
            poll_fn(|cx| poll_responses(&mut body, &mut waiting, &mut stream, self.charge.account(), cx)).await?;
        let code = self.conclude(&mut trailers);
        stream.send_trailers(trailers).map(|()| code)
    }

    /// Reports and counts a bad message the same way for every service; reflection would otherwise end silently. tonic
    /// returns INTERNAL for a message that does not decode, and no service here uses that code otherwise.
    fn conclude(&self, trailers: &mut HeaderMap) -> Option<Code> {
        if let Some(bad) = self.refused.get() {
            // Cannot fail: the server's status messages are valid header values.
            let _ = bad.add_header(trailers);
        }
        let code = trailers.get(Status::GRPC_STATUS).map(|code| Code::from_bytes(code.as_bytes()));
        if self.refused.get().is_some() || code == Some(Code::Internal) {
            count(&self.counters.bad_frames);
        }
        code
    }
}

/// Sends `body` and returns its trailers. The body is not polled while a frame is `waiting` for send capacity.
fn poll_responses(
    body: &mut Body,
    waiting: &mut Option<Bytes>,
    stream: &mut SendStream<Bytes>,
    account: &Account,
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
        // A gRPC body reports errors in its trailers, and always ends with trailers.
        match frame.and_then(Result::ok).ok_or(Reason::INTERNAL_ERROR)?.into_data() {
            Ok(piece) => *waiting = Some(charged(piece, account)),
            Err(trailers) => return Poll::Ready(Ok(trailers.into_trailers().unwrap_or_default())),
        }
        // Unregister the reset waker: new capacity also wakes it, which would cost a wakeup per response.
        let _ = stream.poll_reset(&mut Context::from_waker(Waker::noop()));
        stream.reserve_capacity(1);
    }
}

/// Charges a large response until it has been written. It is never refused, but may cause later requests to be.
fn charged(piece: Bytes, account: &Account) -> Bytes {
    struct Charged {
        piece: Bytes,
        _charge: Charge,
    }
    impl AsRef<[u8]> for Charged {
        fn as_ref(&self) -> &[u8] {
            &self.piece
        }
    }
    if piece.len() <= CALL_BYTES {
        return piece;
    }
    Bytes::from_owner(Charged { _charge: account.charge(piece.len()), piece })
}

fn broken_off(reset: Result<Reason, h2::Error>) -> h2::Error {
    reset.map_or_else(|error| error, h2::Error::from)
}
