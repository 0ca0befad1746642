//! Opens connections to endpoints. Replace the dialer to simulate a network in one process.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// Opens connections to endpoints.
pub trait Dial: std::fmt::Debug + Send + Sync + 'static {
    /// Connects to `address`. The caller enforces the timeout.
    ///
    /// # Errors
    /// Returns the underlying I/O error.
    fn dial(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Transport>>>;
}

/// A byte stream to an endpoint.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin + 'static {
    /// Returns whether the peer is known to have closed the connection. Called just before each write.
    ///
    /// The runtime learns of a FIN or RST later than the kernel. Data written in between is lost, and the sender cannot
    /// tell whether it was processed. Asking the kernel directly proves that such a request reached no server, so it
    /// can be retried elsewhere. Data that the peer sent earlier must remain readable, followed by end of file.
    fn hung_up(&self) -> bool;

    /// Closes the connection if sent data stays unacknowledged for `limit` (`TCP_USER_TIMEOUT`). Where that is
    /// unsupported, this does nothing, and only an unanswered PING detects a dead peer.
    ///
    /// # Errors
    /// Returns the underlying I/O error.
    fn limit_silence(&self, limit: Duration) -> io::Result<()>;
}

impl Transport for TcpStream {
    #[cfg(target_os = "linux")]
    fn hung_up(&self) -> bool {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        let mut socket = [PollFd::new(self, PollFlags::RDHUP)];
        poll(&mut socket, Some(&Timespec::default())).is_ok() && socket[0].revents().contains(PollFlags::RDHUP)
    }

    /// Does not detect a close while unread data is buffered.
    #[cfg(not(target_os = "linux"))]
    fn hung_up(&self) -> bool {
        let mut byte = [std::mem::MaybeUninit::uninit()];
        match socket2::SockRef::from(self).peek(&mut byte) {
            Ok(n) => n == 0,
            Err(error) => !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted),
        }
    }

    #[cfg(target_os = "linux")]
    fn limit_silence(&self, limit: Duration) -> io::Result<()> {
        // TCP retransmits after 0.2 s at the earliest, so a limit under one second would close healthy connections.
        socket2::SockRef::from(self).set_tcp_user_timeout(Some(limit.max(Duration::from_secs(1))))
    }

    #[cfg(not(target_os = "linux"))]
    fn limit_silence(&self, _limit: Duration) -> io::Result<()> {
        Ok(())
    }
}

/// Plain TCP with `TCP_NODELAY`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tcp;

impl Dial for Tcp {
    fn dial(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Transport>>> {
        Box::pin(async move {
            #[expect(clippy::disallowed_methods, reason = "this is the real network behind `Dial`")]
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn Transport>)
        })
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_kernel_has_time_to_send_a_lost_packet_again() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        stream.set_nonblocking(true).unwrap();
        let stream = TcpStream::from_std(stream).unwrap();
        for (limit, kernels) in [(100, 1000), (2000, 2000)] {
            stream.limit_silence(Duration::from_millis(limit)).unwrap();
            let configured = socket2::SockRef::from(&stream).tcp_user_timeout().unwrap();
            assert_eq!(configured, Some(Duration::from_millis(kernels)));
        }
    }
}
