//! Instruments the byte stream under HTTP/2: records when data last arrived and which requests were written.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed, Ordering::SeqCst};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::dial::Transport;
use super::liveness::Seen;
use super::sent::Sent;
use super::slot::Crowd;

/// The activity of one connection. Times are microseconds since `start`.
#[derive(Debug)]
pub(crate) struct Traffic {
    start: Instant,
    last_received: AtomicU64,
    asked: AtomicU64,
    last_asked: AtomicU64,
    last_stream: AtomicU32,
    #[cfg(test)]
    written: AtomicU64,
    open: AtomicUsize,
    /// The peer's concurrent stream limit.
    limit: AtomicUsize,
    crowd: Arc<Crowd>,
    /// Whether the driver is idle until a request is opened. Ordered against `open`: the driver sets this and then
    /// reads `open`, while a request increments `open` and then reads this.
    resting: AtomicBool,
    pub(crate) opened: Notify,
    pub(crate) first_received: Notify,
}

impl Traffic {
    /// `crowd` is notified whenever a stream becomes available.
    pub(crate) fn new(crowd: Arc<Crowd>) -> Arc<Self> {
        Arc::new(Self {
            start: Instant::now(),
            last_received: AtomicU64::new(0),
            asked: AtomicU64::new(0),
            last_asked: AtomicU64::new(0),
            last_stream: AtomicU32::new(0),
            #[cfg(test)]
            written: AtomicU64::new(0),
            open: AtomicUsize::new(0),
            limit: AtomicUsize::new(usize::MAX),
            crowd,
            resting: AtomicBool::new(false),
            opened: Notify::new(),
            first_received: Notify::new(),
        })
    }

    fn now(&self) -> u64 {
        // Never 0, which means "not yet".
        self.start.elapsed().as_micros() as u64 + 1
    }

    /// Reserves a stream for a request. Returns false if the peer's limit is reached.
    pub(crate) fn ask(&self) -> bool {
        let limit = self.limit.load(Relaxed);
        let more = |open: usize| (open < limit).then(|| open + 1);
        if self.open.try_update(SeqCst, SeqCst, more).is_err() {
            return false;
        }
        let now = self.now();
        self.last_asked.store(now, Relaxed);
        if self.asked.load(Relaxed) <= self.last_received.load(Relaxed) {
            self.asked.store(now, Relaxed);
        }
        if self.resting.swap(false, SeqCst) {
            self.opened.notify_one();
        }
        true
    }

    /// Releases a stream reserved by `ask`, whatever the request's outcome.
    pub(crate) fn end(&self) {
        self.open.fetch_sub(1, SeqCst);
        self.crowd.freed();
    }

    /// Updates the concurrent stream limit.
    pub(crate) fn limit(&self, limit: usize) {
        // This runs on every poll and the limit rarely changes, so avoid the store.
        let before = self.limit.load(Relaxed);
        if limit != before {
            self.limit.store(limit, SeqCst);
        }
        if limit > before {
            self.crowd.freed();
        }
    }

    /// The number of open streams and the stream limit.
    pub(crate) fn load(&self) -> (usize, usize) {
        (self.open.load(Relaxed), self.limit.load(Relaxed))
    }

    /// Marks the driver as idle until [`Traffic::opened`] is notified.
    pub(crate) fn rest(&self) {
        self.resting.store(true, SeqCst);
    }

    pub(crate) fn seen(&self) -> Seen {
        let at = |micros: &AtomicU64| self.start + std::time::Duration::from_micros(micros.load(Relaxed));
        Seen {
            open: self.open.load(SeqCst),
            last_received: at(&self.last_received),
            asked: at(&self.asked),
            last_asked: at(&self.last_asked),
        }
    }

    /// The highest stream ID written. The value is final once h2 has reported the end of the connection.
    pub(crate) fn last_stream(&self) -> u32 {
        self.last_stream.load(Relaxed)
    }

    /// The total number of bytes written.
    #[cfg(test)]
    pub(crate) fn written(&self) -> u64 {
        self.written.load(Relaxed)
    }
}

/// A transport that records its activity in a [`Traffic`].
pub(crate) struct Wire {
    transport: Box<dyn Transport>,
    traffic: Arc<Traffic>,
    sent: Sent,
}

impl Wire {
    pub(crate) fn new(transport: Box<dyn Transport>, traffic: Arc<Traffic>) -> Self {
        Self { transport, traffic, sent: Sent::new() }
    }

    /// Records that the first `bytes` bytes of `bufs` were written.
    fn wrote(&mut self, bufs: &[IoSlice<'_>], mut bytes: usize) {
        #[cfg(test)]
        self.traffic.written.fetch_add(bytes as u64, Relaxed);
        for buf in bufs {
            let part = &buf[..bytes.min(buf.len())];
            self.sent.push(part);
            bytes -= part.len();
        }
        self.traffic.last_stream.store(self.sent.last_stream(), Relaxed);
    }
}

impl AsyncRead for Wire {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.transport).poll_read(cx, buf))?;
        if buf.filled().len() > before && self.traffic.last_received.swap(self.traffic.now(), Relaxed) == 0 {
            self.traffic.first_received.notify_one();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.transport.hung_up() {
            // Discard the data instead of failing: on an error, h2 would drop responses that arrived but are unread.
            return Poll::Ready(Ok(bufs.iter().map(|buf| buf.len()).sum()));
        }
        let written = ready!(Pin::new(&mut self.transport).poll_write_vectored(cx, bufs))?;
        self.wrote(bufs, written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.transport.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_shutdown(cx)
    }
}
