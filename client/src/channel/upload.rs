//! Sends a request body under HTTP/2 flow control. It can be replayed while the data sent fits the replay buffer.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::SendStream;
use tokio::sync::oneshot;
use tonic::{Status, body::Body};

use crate::upstream::replay::Replay;

/// A first chunk up to this size is sent without reserving capacity, since most requests are one small message.
const SMALL: usize = 16 * 1024;

/// A request's body, and how far it has been sent.
pub(super) struct Upload {
    /// Trailers are dropped, unlike in tonic's own channel. gRPC requests have none.
    body: Replay<Body>,
    /// The chunk that is being sent, and whether it is the last one.
    sending: Option<(Bytes, bool)>,
    /// The next chunk, if it was already available.
    peeked: Option<Result<Bytes, Status>>,
    begun: bool,
    done: bool,
}

impl Upload {
    pub(super) fn new(body: Body) -> Self {
        Self::over(Replay::new(body))
    }

    /// Creates a complete body from these chunks.
    pub(super) fn of(chunks: Vec<Bytes>) -> Self {
        Self::over(Replay::of(chunks))
    }

    fn over(body: Replay<Body>) -> Self {
        Self { body, sending: None, peeked: None, begun: false, done: false }
    }

    /// Returns the whole body if it is small and already available, without consuming it. Call before sending.
    pub(super) fn whole(&mut self) -> Option<Vec<Bytes>> {
        match self.body.whole() {
            Ok(chunks) => chunks,
            Err(status) => {
                self.peeked = Some(Err(status));
                None
            }
        }
    }

    /// Whether nothing remains to be passed to h2.
    pub(super) fn is_done(&self) -> bool {
        self.done
    }

    /// Rewinds the body. Returns false if it is no longer replayable.
    pub(super) fn restart(&mut self) -> bool {
        (self.sending, self.peeked, self.begun, self.done) = (None, None, false, false);
        self.body.restart()
    }

    /// Continues sending in a separate task while the response is read. Dropping the returned sender stops the task and
    /// resets the stream, unless everything was sent.
    #[must_use]
    pub(super) fn finish(mut self, mut stream: SendStream<Bytes>) -> oneshot::Sender<()> {
        self.body.commit();
        let (wanted, unwanted) = oneshot::channel();
        tokio::spawn(async move {
            let sent = tokio::select! {
                biased;
                sent = poll_fn(|cx| self.poll(cx, &mut stream)) => sent.is_ok(),
                _ = unwanted => false,
            };
            if !sent {
                stream.send_reset(h2::Reason::CANCEL);
            }
        });
        wanted
    }

    /// Sends until the body ends or the peer stops accepting data.
    ///
    /// # Errors
    /// Returns the body's error, such as a failure of the caller's encoder.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, stream: &mut SendStream<Bytes>) -> Poll<Result<(), Status>> {
        while !self.done {
            if self.sending.is_some() {
                ready!(self.poll_send(cx, stream));
                continue;
            }
            match self.poll_chunk(cx) {
                Poll::Ready(None) => {
                    // If the peer reset the stream, the response future reports it.
                    let _ = stream.send_data(Bytes::new(), true);
                    self.done = true;
                }
                Poll::Ready(Some(Ok(chunk))) => {
                    // Setting END_STREAM on the last data frame lets the server respond one frame earlier.
                    let next = self.poll_chunk(cx);
                    let last = matches!(next, Poll::Ready(None));
                    if let Poll::Ready(next) = next {
                        self.peeked = next;
                    }
                    self.sending = Some((chunk, last));
                }
                Poll::Ready(Some(Err(status))) => return Poll::Ready(Err(status)),
                Poll::Pending => {
                    ready!(stream.poll_reset(cx)).ok();
                    self.done = true;
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_send(&mut self, cx: &mut Context<'_>, stream: &mut SendStream<Bytes>) -> Poll<()> {
        let Some((chunk, last)) = &mut self.sending else { return Poll::Ready(()) };
        let now = if chunk.is_empty() || (!self.begun && chunk.len() <= SMALL) {
            chunk.len()
        } else {
            stream.reserve_capacity(chunk.len());
            match ready!(stream.poll_capacity(cx)) {
                Some(Ok(capacity)) => capacity.min(chunk.len()),
                Some(Err(_)) | None => {
                    self.done = true;
                    return Poll::Ready(());
                }
            }
        };
        self.begun = true;
        let part = chunk.split_to(now);
        let all = chunk.is_empty();
        let end = all && *last;
        if stream.send_data(part, end).is_err() || end {
            self.done = true;
        }
        if all {
            self.sending = None;
        }
        Poll::Ready(())
    }

    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        match self.peeked.take() {
            Some(peeked) => Poll::Ready(Some(peeked)),
            None => self.body.poll_chunk(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use http_body_util::StreamBody;

    use super::*;
    use crate::upstream::replay::KEPT;

    fn body(chunks: Vec<Bytes>, goes_on: bool) -> Upload {
        let frames =
            futures::stream::iter(chunks.into_iter().map(|chunk| Ok::<_, Status>(http_body::Frame::data(chunk))));
        let frames: futures::stream::BoxStream<'_, _> = match goes_on {
            true => Box::pin(futures::StreamExt::chain(frames, futures::stream::pending())),
            false => Box::pin(frames),
        };
        Upload::new(Body::new(StreamBody::new(frames)))
    }

    fn rest(upload: &mut Upload) -> Vec<Bytes> {
        let mut all = Vec::new();
        while let Some(Some(Ok(chunk))) = poll_fn(|cx| upload.poll_chunk(cx)).now_or_never() {
            all.push(chunk);
        }
        all
    }

    #[test]
    fn a_little_body_that_is_there_is_known_whole_and_may_still_be_sent() {
        let chunks = vec![Bytes::from_static(b"one"), Bytes::from_static(b"two")];
        let mut upload = body(chunks.clone(), false);
        assert_eq!(upload.whole(), Some(chunks.clone()));
        assert_eq!(rest(&mut upload), chunks);
        assert!(upload.restart());
        assert_eq!(rest(&mut upload), chunks);
        assert_eq!(rest(&mut Upload::of(chunks.clone())), chunks);
    }

    #[test]
    fn one_that_goes_on_or_is_large_is_not_and_nothing_of_it_is_lost() {
        let chunks = vec![Bytes::from_static(b"one"); 3];
        let mut streams = body(chunks.clone(), true);
        assert_eq!(streams.whole(), None);
        assert_eq!(rest(&mut streams), chunks);
        let chunks = vec![Bytes::from(vec![7; KEPT / 2]); 5];
        let mut large = body(chunks.clone(), false);
        assert_eq!(large.whole(), None);
        assert_eq!(rest(&mut large), chunks);
        assert!(!large.restart());
    }
}
