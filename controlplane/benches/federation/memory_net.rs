//! A network of in-memory pipes. Without sockets, a paused tokio clock skips to the next timer.

use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use async_trait::async_trait;
use parking_lot::Mutex;
use portolan_federation::net::{BoxStream, Listener, Net};
use tokio::sync::mpsc;

/// Addresses without a listener refuse connections.
#[derive(Default)]
pub(crate) struct MemoryNet(Mutex<HashMap<String, mpsc::UnboundedSender<BoxStream>>>);

struct Listening(SocketAddr, mpsc::UnboundedReceiver<BoxStream>);

#[async_trait]
impl Net for MemoryNet {
    async fn dial(&self, address: &str) -> io::Result<BoxStream> {
        let listener = self.0.lock().get(address).cloned().ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near, far) = tokio::io::duplex(64 << 10);
        listener.send(Box::new(far)).map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Box::new(near))
    }

    async fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        let (sender, connections) = mpsc::unbounded_channel();
        self.0.lock().insert(address.to_string(), sender);
        Ok(Box::new(Listening(address, connections)))
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        Ok(vec![address.parse().map_err(io::Error::other)?])
    }
}

#[async_trait]
impl Listener for Listening {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0)
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, SocketAddr)> {
        Ok((self.1.recv().await.ok_or(io::ErrorKind::BrokenPipe)?, (Ipv4Addr::LOCALHOST, 1).into()))
    }
}
