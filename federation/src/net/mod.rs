//! The network interface: dial, listen and resolve. It is injected, so that a whole fleet can run in one process.
//!
//! Only implementations of [`Net`] open sockets. TLS is layered on top.

mod tokio_net;

use std::io;
use std::net::SocketAddr;

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncWrite};

pub use tokio_net::TokioNet;

/// A bidirectional byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

/// A type-erased stream.
pub type BoxStream = Box<dyn Stream>;

/// Dial, listen, resolve.
#[async_trait]
pub trait Net: Send + Sync + 'static {
    /// Connects to `HOST:PORT`.
    async fn dial(&self, address: &str) -> io::Result<BoxStream>;
    /// Listens at `address`; port 0 takes a free one.
    async fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>>;
    /// Resolves `HOST:PORT` to at least one address, sorted and deduplicated.
    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>>;
}

/// A listening socket.
#[async_trait]
pub trait Listener: Send + 'static {
    /// Where it listens.
    fn local_addr(&self) -> io::Result<SocketAddr>;
    /// The next connection and its peer.
    async fn accept(&mut self) -> io::Result<(BoxStream, SocketAddr)>;
}
