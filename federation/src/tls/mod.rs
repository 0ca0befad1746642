//! TLS for a control plane's ports and outgoing connections: authenticates clients and verifies dialed peers.
//!
//! Peers always use mutual TLS. A peer is identified by the SPIFFE ID in its certificate, never by its address.

mod credentials;
mod current;
mod listener;
mod material;
mod refusals;
#[cfg(test)]
mod tests;
mod verify;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::{CertificateError, ClientConfig, OtherError};
use rustls_pki_types::ServerName;
use tokio_rustls::TlsConnector;

pub use credentials::{CertificateStatus, CredentialFiles, Credentials, CredentialsError};
pub use listener::{Accepted, Incoming, KEEPALIVE, KEEPALIVE_TIMEOUT, PeerIdentity, Rule};
pub use material::check_pair;
pub use refusals::{Refusal, Refusals};

use crate::net::{BoxStream, Net};

/// How long dialling somebody may take, the handshake included, before it is given up.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The one protocol that every TLS port speaks.
const HTTP2: &[u8] = b"h2";
/// What every client of HTTP/2 says first, without waiting for the server (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Whether xDS clients must have a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientCertificates {
    /// A client without one is refused.
    #[default]
    Required,
    /// A client may come without; one that it presents must be good.
    Optional,
}

/// Dials `address` and finishes the handshake, within [`HANDSHAKE_TIMEOUT`] for both.
pub async fn dial(net: &dyn Net, config: Arc<ClientConfig>, address: &str) -> io::Result<BoxStream> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let name = ServerName::try_from(host).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    let handshake = async {
        let stream = net.dial(address).await?;
        let stream = TlsConnector::from(config).connect(name, stream).await.map_err(in_words)?;
        Ok(Box::new(stream) as BoxStream)
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await?
}

/// What our own verifier says of a certificate, which rustls would show as a debug print.
fn in_words(error: io::Error) -> io::Error {
    let of_rustls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match of_rustls {
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(why)))) => {
            io::Error::new(error.kind(), why.to_string())
        }
        _ => error,
    }
}
