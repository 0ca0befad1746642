//! The gRPC response body of an xDS stream: length-prefixed messages, then the status in trailers.
//!
//! tonic's body keeps the last response's buffer until the next response. Most streams are idle, and that buffer would
//! exceed all of their other state. This body keeps no buffer.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes, BytesMut};
use futures::StreamExt;
use hyper::body::{Body, Frame};
use tonic::Status;
use tonic::codegen::http::HeaderMap;

use super::port::messages::HEAD;
use super::protocol::Response;
use super::stream::ClientStream;
use super::wire::{self, Wire};

/// Responses that are ready together share one frame until it reaches this size.
const TOGETHER: usize = 16 << 10;

/// The HTTP response body of one client stream.
pub(super) struct Responses<V: Wire> {
    stream: ClientStream<V>,
    /// The stream's final status, until it is sent in the trailers.
    end: Option<Status>,
    end_sent: bool,
}

impl<V: Wire> Responses<V> {
    pub(super) fn new(stream: ClientStream<V>) -> Self {
        Self { stream, end: None, end_sent: false }
    }
}

impl<V: Wire> Body for Responses<V> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let this = self.get_mut();
        if this.end_sent {
            return Poll::Ready(None);
        }
        let mut piece = BytesMut::new();
        while this.end.is_none() && piece.len() < TOGETHER {
            match this.stream.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(response))) => {
                    put::<V>(&response, &mut piece);
                    if !this.stream.has_more() {
                        break;
                    }
                }
                Poll::Ready(Some(Err(status))) => this.end = Some(status),
                Poll::Ready(None) => this.end = Some(Status::ok("")),
                Poll::Pending if piece.is_empty() => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        if !piece.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(piece.freeze()))));
        }
        this.end_sent = true;
        let mut trailers = HeaderMap::new();
        // Cannot fail: the server's status messages are valid header values.
        let _ = this.end.take().map(|status| status.add_header(&mut trailers));
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.end_sent
    }
}

fn put<V: Wire>(response: &Response, piece: &mut BytesMut) {
    let start = piece.len();
    piece.reserve(HEAD + wire::room::<V>(response));
    piece.put_bytes(0, HEAD);
    wire::put::<V>(response, piece);
    // A cluster's resources are far from 4 GB.
    let length = u32::try_from(piece.len() - start - HEAD).unwrap_or(u32::MAX);
    piece[start + 1..start + HEAD].copy_from_slice(&length.to_be_bytes());
}
