//! Buffers the start of a request body so that a retry can send it again.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use futures::FutureExt as _;
use http::HeaderMap;
use http_body::{Body, SizeHint};

/// The size of the replay buffer, in bytes.
pub(crate) const KEPT: usize = 64 * 1024;

/// A body, and how far it has been read.
#[derive(Debug)]
pub(crate) struct Replay<B> {
    body: B,
    /// The chunks that were read so far, while all of them fit.
    kept: Vec<Bytes>,
    kept_bytes: usize,
    replayable: bool,
    /// The number of buffered chunks consumed since the last restart.
    taken: usize,
    /// The body has no more chunks.
    ended: bool,
    trailers: Option<HeaderMap>,
    broken: bool,
}

impl<B> Replay<B> {
    pub(crate) fn new(body: B) -> Self {
        Self {
            body,
            kept: Vec::new(),
            kept_bytes: 0,
            replayable: true,
            taken: 0,
            ended: false,
            trailers: None,
            broken: false,
        }
    }

    /// Whether the body can be rewound.
    pub(crate) fn is_replayable(&self) -> bool {
        self.replayable
    }

    /// Whether the underlying body returned an error.
    pub(crate) fn is_broken(&self) -> bool {
        self.broken
    }

    /// Rewinds the body. Returns false if it is no longer replayable.
    pub(crate) fn restart(&mut self) -> bool {
        if self.replayable {
            self.taken = 0;
        }
        self.replayable
    }

    /// Stops buffering because the body will not be replayed.
    pub(crate) fn commit(&mut self) {
        self.replayable = false;
        // Keep the chunks that were read ahead but not yet consumed.
        self.kept.drain(..self.taken);
        self.taken = 0;
    }

    /// The body's trailers, if any. Available once the body has ended.
    pub(crate) fn trailers(&self) -> Option<&HeaderMap> {
        self.trailers.as_ref()
    }

    fn keep(&mut self, chunk: &Bytes) {
        if !self.replayable {
            return;
        }
        self.kept_bytes += chunk.len();
        if self.kept_bytes > KEPT {
            self.replayable = false;
            self.kept = Vec::new();
            self.taken = 0;
        } else {
            self.kept.push(chunk.clone());
            self.taken += 1;
        }
    }
}

impl<B: Default> Replay<B> {
    /// Creates a complete body from these chunks.
    pub(crate) fn of(chunks: Vec<Bytes>) -> Self {
        Self { kept: chunks, ended: true, ..Self::new(B::default()) }
    }
}

impl<B: Body + Unpin> Replay<B> {
    /// Returns the whole body without consuming it, if it is available and fits the buffer. Call before reading.
    ///
    /// # Errors
    /// Returns the underlying body's error.
    pub(crate) fn whole(&mut self) -> Result<Option<Vec<Bytes>>, B::Error> {
        let read = poll_fn(|cx| {
            while !self.ended && self.kept_bytes <= KEPT {
                match ready!(self.poll_body(cx)) {
                    Some(Ok(chunk)) => {
                        self.kept_bytes += chunk.len();
                        self.kept.push(chunk);
                    }
                    Some(Err(error)) => return Poll::Ready(Err(error)),
                    None => {}
                }
            }
            Poll::Ready(Ok(()))
        });
        read.now_or_never().transpose()?;
        Ok((self.ended && self.kept_bytes <= KEPT).then(|| self.kept.clone()))
    }

    /// The next chunk.
    pub(crate) fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, B::Error>>> {
        if let Some(chunk) = self.kept.get(self.taken) {
            self.taken += 1;
            return Poll::Ready(Some(Ok(chunk.clone())));
        }
        let chunk = ready!(self.poll_body(cx));
        if let Some(Ok(chunk)) = &chunk {
            self.keep(chunk);
        }
        Poll::Ready(chunk)
    }

    fn poll_body(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, B::Error>>> {
        while !self.ended {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(mut data) => return Poll::Ready(Some(Ok(data.copy_to_bytes(data.remaining())))),
                    Err(frame) => self.trailers = frame.into_trailers().ok(),
                },
                Some(Err(error)) => {
                    (self.broken, self.replayable) = (true, false);
                    return Poll::Ready(Some(Err(error)));
                }
                None => self.ended = true,
            }
        }
        Poll::Ready(None)
    }

    /// Whether nothing is left to be read, as far as that is known.
    pub(crate) fn is_end_stream(&self) -> bool {
        let all_taken = self.taken == self.kept.len() && self.trailers.is_none();
        all_taken && (self.ended || self.body.is_end_stream())
    }

    /// How much is left to be read, as far as that is known.
    pub(crate) fn size_hint(&self) -> SizeHint {
        let kept: u64 = self.kept.iter().skip(self.taken).map(|chunk| chunk.len() as u64).sum();
        let rest = self.body.size_hint();
        let mut hint = SizeHint::new();
        hint.set_lower(kept.saturating_add(rest.lower()));
        if let Some(upper) = rest.upper() {
            hint.set_upper(kept.saturating_add(upper));
        }
        hint
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body::Frame;
    use http_body_util::{Full, StreamBody};

    use super::*;

    fn rest<B: Body + Unpin>(replay: &mut Replay<B>) -> Vec<u8> {
        let mut all = Vec::new();
        while let Some(Some(Ok(chunk))) = poll_fn(|cx| replay.poll_chunk(cx)).now_or_never() {
            all.extend_from_slice(&chunk);
        }
        all
    }

    #[test]
    fn it_is_as_long_the_second_time_as_the_first() {
        let mut replay = Replay::new(Full::new(Bytes::from_static(b"cart")));
        for _ in 0..2 {
            assert_eq!((replay.size_hint().exact(), replay.is_end_stream()), (Some(4), false));
            assert_eq!(rest(&mut replay), b"cart");
            assert_eq!((replay.size_hint().exact(), replay.is_end_stream()), (Some(0), true));
            assert!(replay.restart());
        }
    }

    #[test]
    fn its_trailers_are_there_each_time() {
        let trailers = HeaderMap::from_iter([(http::header::ETAG, http::HeaderValue::from_static("7"))]);
        let frames = [Frame::data(Bytes::from_static(b"cart")), Frame::trailers(trailers.clone())];
        let frames = frames.map(Ok::<_, Infallible>);
        let mut replay = Replay::new(StreamBody::new(futures::stream::iter(frames)));
        for _ in 0..2 {
            assert_eq!(rest(&mut replay), b"cart");
            assert_eq!(replay.trailers(), Some(&trailers));
            assert!(!replay.is_end_stream(), "they are still to be sent");
            assert!(replay.restart());
        }
    }
}
