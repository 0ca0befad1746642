//! A socket that holds back what is written until it is uncorked.
//!
//! h2 flushes after each large frame: a change that concerns a hundred streams of a connection would be a hundred system calls.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use portolan_federation::net::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Once this many bytes are buffered, they are written before more are accepted.
const ENOUGH: usize = 60 << 10;

/// I/O goes through a shared reference, because h2 gives no access to a socket that it owns.
pub(super) struct Corked<T>(Mutex<Socket<T>>);

struct Socket<T> {
    io: T,
    held: BytesMut,
    unflushed: bool,
}

impl<T: Stream> Corked<T> {
    pub(super) fn new(io: T) -> Self {
        Self(Mutex::new(Socket { io, held: BytesMut::new(), unflushed: false }))
    }

    /// Sends what is held back.
    pub(super) fn poll_uncork(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut socket = self.0.lock();
        if socket.unflushed {
            ready!(socket.poll_write_held(cx))?;
            // An idle connection keeps no buffer.
            socket.held = BytesMut::new();
            ready!(Pin::new(&mut socket.io).poll_flush(cx))?;
            socket.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: Stream> Socket<T> {
    fn poll_write_held(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.held.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, &self.held))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.held.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: Stream> AsyncRead for &Corked<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().io).poll_read(cx, buf)
    }
}

impl<T: Stream> AsyncWrite for &Corked<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut socket = self.0.lock();
        if socket.held.len() >= ENOUGH {
            ready!(socket.poll_write_held(cx))?;
        }
        let length = bufs.iter().map(|buf| buf.len()).sum();
        socket.held.reserve(length);
        bufs.iter().for_each(|buf| socket.held.extend_from_slice(buf));
        socket.unflushed = true;
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing: only `poll_uncork` flushes.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_uncork(cx))?;
        Pin::new(&mut self.0.lock().io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn what_is_written_goes_when_it_is_uncorked_and_before_the_end() {
        let (near, mut far) = duplex(100);
        let (mut corked, mut read) = (&Corked::new(near), Vec::new());
        for frame in [b"a", b"b"] {
            corked.write_all(frame).await.unwrap();
            corked.flush().await.unwrap();
        }
        assert!(far.read_buf(&mut read).now_or_never().is_none());
        poll_fn(|cx| corked.poll_uncork(cx)).await.unwrap();
        assert_eq!(far.read_buf(&mut read).await.unwrap(), 2);
        corked.write_all(b"c").await.unwrap();
        corked.shutdown().await.unwrap();
        far.read_to_end(&mut read).await.unwrap();
        assert_eq!(read, b"abc");
    }

    #[tokio::test]
    async fn a_socket_that_takes_nothing_holds_up_the_writer_and_loses_nothing() {
        let (near, mut far) = duplex(100);
        let (mut corked, mut read) = (&Corked::new(near), Vec::new());
        let large = vec![b'x'; ENOUGH];
        corked.write_all(&large).await.unwrap();
        assert!(corked.write(b"y").now_or_never().is_none());
        let writing = async {
            corked.write_all(b"y").await?;
            corked.shutdown().await
        };
        tokio::try_join!(writing, far.read_to_end(&mut read)).unwrap();
        assert_eq!(read, [&large[..], b"y"].concat());
    }
}
