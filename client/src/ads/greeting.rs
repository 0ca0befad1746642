//! Detects servers that accept a connection and then hang. An HTTP/2 server always sends SETTINGS first.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, ReadBuf, ReadHalf, join, split};
use tokio::time::{Sleep, sleep};

use super::dial::Stream;

/// The same timeout as in gRPC clients.
const PATIENCE: Duration = Duration::from_secs(20);

/// Wraps `stream` so that reads fail if no data arrives within `PATIENCE`.
pub(super) fn greeted(stream: Box<dyn Stream>) -> impl Stream {
    let (reader, writer) = split(stream);
    join(Greeted { reader, limit: Some(Box::pin(sleep(PATIENCE))) }, writer)
}

struct Greeted {
    reader: ReadHalf<Box<dyn Stream>>,
    /// `None` after the first completed read.
    limit: Option<Pin<Box<Sleep>>>,
}

impl AsyncRead for Greeted {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.reader).poll_read(cx, buffer);
        if read.is_ready() {
            self.limit = None;
        } else if self.limit.as_mut().is_some_and(|limit| limit.as_mut().poll(cx).is_ready()) {
            let silent = format!("the server accepted the connection but sent no data for {} s", PATIENCE.as_secs());
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, silent)));
        }
        read
    }
}
