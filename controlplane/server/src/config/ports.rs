//! Opens listening ports, and restricts the plaintext xDS port to the allowed networks.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use portolan_federation::net::{BoxStream, Listener, Net};
use portolan_federation::tls::{Refusal, Refusals};
use serde::{Deserialize, Serialize};

use crate::config::Network;

/// Where a control plane listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Addresses {
    /// Other control planes.
    pub peers: SocketAddr,
    /// xDS clients.
    pub xds: SocketAddr,
    /// xDS clients in plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub xds_plaintext: Option<SocketAddr>,
    /// The admin interface.
    pub admin: SocketAddr,
    /// Health and metrics.
    pub metrics: SocketAddr,
}

/// The error for a port that cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen at {address} for {purpose}: {source}; give another address with {flag}")]
pub struct PortError {
    address: SocketAddr,
    purpose: &'static str,
    flag: &'static str,
    source: io::Error,
}

/// Opens a listener and returns its bound address, which differs from `address` if the port is 0.
pub(crate) async fn open(
    net: &dyn Net,
    address: SocketAddr,
    purpose: &'static str,
    flag: &'static str,
) -> Result<(Box<dyn Listener>, SocketAddr), PortError> {
    let failed = |source| PortError { address, purpose, flag, source };
    let listener = net.listen(address).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    Ok((listener, bound))
}

/// A listener that accepts connections only from the given networks.
pub(crate) struct Only {
    pub(crate) listener: Box<dyn Listener>,
    pub(crate) from: Vec<Network>,
    pub(crate) refusals: Arc<Refusals>,
}

#[async_trait]
impl Listener for Only {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, SocketAddr)> {
        loop {
            let (stream, peer) = self.listener.accept().await?;
            if self.from.iter().any(|network| network.contains(peer.ip())) {
                return Ok((stream, peer));
            }
            self.refusals.refuse(peer.ip(), Refusal::Network, &"not in --xds-plaintext-from");
        }
    }
}

/// Adapts a [`Listener`] for axum.
pub struct Http(pub Box<dyn Listener>);

impl axum::serve::Listener for Http {
    type Io = BoxStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (BoxStream, SocketAddr) {
        loop {
            match self.0.accept().await {
                Ok(accepted) => return accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    // Back off: if file descriptors are exhausted, an immediate retry would fail again.
                    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
