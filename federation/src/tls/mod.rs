//! TLS for a control plane's ports and outgoing connections: authenticates clients and verifies dialed peers.
//!
//! Peers always use mutual TLS. A peer is identified by the SPIFFE ID in its certificate, never by its address.

mod credentials;
mod current;
pub mod https;
mod listener;
mod material;
mod refusals;
#[cfg(test)]
mod tests;
mod trust;
mod verify;

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rustls::crypto::CryptoProvider;
use rustls::{CertificateError, ClientConfig, OtherError};
use rustls_pki_types::ServerName;
use tokio_rustls::TlsConnector;

pub use credentials::{CertificateStatus, CredentialFiles, Credentials, CredentialsError};
pub use listener::{Accepted, Incoming, KEEPALIVE, KEEPALIVE_TIMEOUT, PeerIdentity, Rule};
#[doc(hidden)]
pub use material::check_cas;
pub use material::check_pair;
pub use refusals::{Refusal, Refusals};
pub use trust::ExpiringCa;

use crate::net::{BoxStream, Net};

/// The timeout of a dial, including the TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a connection attempt may take before another starts beside it.
const NEXT_ATTEMPT: Duration = Duration::from_millis(500);
/// The fewest attempts of a dial that gets no answer.
const ATTEMPTS: usize = 4;

/// The ALPN protocol of the peer and xDS ports.
const HTTP2: &[u8] = b"h2";
/// The HTTP/2 preface, which every client sends without waiting for the server (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Whether xDS clients must have a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientCertificates {
    /// A client without one is refused.
    #[default]
    Required,
    /// A certificate is optional, but one that is presented must be valid.
    Optional,
}

/// The cryptography of every connection and key.
#[expect(deprecated, reason = "ring is the one cryptography provider: see deny.toml")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Dials `address` and finishes the handshake, within [`HANDSHAKE_TIMEOUT`] for both.
///
/// A name or a virtual IP can lead to dead pods. So while no attempt is answered, others start beside it: to each address of
/// the name, and then to the same ones again. The first finished handshake wins.
pub async fn dial(net: &dyn Net, config: Arc<ClientConfig>, address: &str) -> io::Result<BoxStream> {
    let (config, name) = (&config, &server_name(address)?);
    let attempt =
        |target: String| async move { handshake(config.clone(), name.clone(), net.dial(&target).await?).await };
    let race = async {
        let targets: Vec<String> = match net.resolve(address).await {
            Ok(resolved) if resolved.len() > 1 => resolved.iter().map(ToString::to_string).collect(),
            // If the name does not resolve, the dial reports why.
            _ => vec![address.to_owned()],
        };
        let mut attempts = FuturesUnordered::new();
        let mut started = 0;
        loop {
            attempts.push(attempt(targets[started % targets.len()].clone()));
            started += 1;
            let mut next = pin!(tokio::time::sleep(NEXT_ATTEMPT));
            loop {
                tokio::select! {
                    biased;
                    Some(result) = attempts.next() => match result {
                        Err(_) if started < targets.len() => break,
                        Err(_) if !attempts.is_empty() => {}
                        result => return result,
                    },
                    () = &mut next, if started < targets.len().max(ATTEMPTS) => break,
                }
            }
        }
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, race).await?
}

/// The host of `HOST:PORT`.
pub(crate) fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    ServerName::try_from(host).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

/// Starts TLS as a client on `stream`.
pub(crate) async fn handshake(
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    stream: BoxStream,
) -> io::Result<BoxStream> {
    Ok(Box::new(TlsConnector::from(config).connect(name, stream).await.map_err(in_words)?))
}

/// Unwraps the message of our own certificate verifier, which rustls would show in debug format.
fn in_words(error: io::Error) -> io::Error {
    let of_rustls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match of_rustls {
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(why)))) => {
            io::Error::new(error.kind(), why.to_string())
        }
        _ => error,
    }
}
