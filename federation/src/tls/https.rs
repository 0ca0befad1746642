//! TLS for an HTTP/1.1 port whose callers authenticate in another way: the admin API.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::task::JoinSet;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::verify::OnlyThisPeer;
use super::{Credentials, CredentialsError, HANDSHAKE_TIMEOUT, in_words, material};
use crate::net::{BoxStream, Listener};

/// Serves `listener` with the control plane's current certificate.
pub fn listen(listener: Box<dyn Listener>, credentials: &Credentials) -> Result<Box<dyn Listener>, CredentialsError> {
    let acceptor = TlsAcceptor::from(Arc::new(credentials.server_config(None)?));
    Ok(Box::new(Https { listener, acceptor, handshakes: JoinSet::new() }))
}

/// Starts TLS on `stream`. The server must have a control plane's certificate from a CA in the PEM file `ca`. Its host name
/// is not checked, because a port-forward has none.
pub async fn connect(stream: BoxStream, ca: &Path) -> io::Result<BoxStream> {
    let roots = material::read_ca(ca).and_then(|pem| material::roots(&pem, ca)).map_err(io::Error::other)?;
    let provider = super::provider();
    let config = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(OnlyThisPeer::any_cluster(roots, provider)))
        .with_no_client_auth();
    let name = ServerName::try_from("portolan").map_err(io::Error::other)?;
    Ok(Box::new(TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(in_words)?))
}

struct Https {
    listener: Box<dyn Listener>,
    acceptor: TlsAcceptor,
    /// Concurrent, so that a slow client delays no other.
    handshakes: JoinSet<io::Result<(BoxStream, SocketAddr)>>,
}

#[async_trait]
impl Listener for Https {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, SocketAddr)> {
        loop {
            tokio::select! {
                accepted = self.listener.accept() => {
                    let (stream, remote) = accepted?;
                    let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.acceptor.accept(stream));
                    self.handshakes.spawn(async move { Ok((Box::new(handshake.await??) as BoxStream, remote)) });
                }
                Some(done) = self.handshakes.join_next() => match done.map_err(io::Error::other)? {
                    Ok(accepted) => return Ok(accepted),
                    Err(error) => tracing::debug!(%error, "a TLS handshake on the admin port failed"),
                },
            }
        }
    }
}
