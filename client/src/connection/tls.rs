//! Client TLS over any byte stream from a [`Dial`](super::Dial). The connection fails unless ALPN negotiates HTTP/2.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio_rustls::client::TlsStream;

use super::Transport;
use super::pem::{Material, Pem, Read, is_http2};

/// TLS settings for a channel: the trusted CAs, the expected server name and an optional client certificate.
///
/// Files are reread for each new connection, so renewed certificates apply without a restart. If they become invalid,
/// the last valid ones remain in use.
///
/// ```no_run
/// use portolan_client::Channel;
/// use portolan_client::connection::Tls;
///
/// # async fn connect() -> Result<Channel, Box<dyn std::error::Error>> {
/// let tls = Tls::with_roots_file("/certs/ca.pem")?
///     .identity_files("/certs/tls.crt", "/certs/tls.key")?
///     .server_name("checkout.example.com")?;
/// Ok(Channel::builder("xds:///checkout.shop").tls(tls).connect().await?)
/// # }
/// ```
#[derive(Clone)]
pub struct Tls {
    material: Material,
    last: Arc<Mutex<Last>>,
    server_name: Option<ServerName<'static>>,
}

/// The last valid PEM data and the configuration built from it.
type Last = Option<(Read, Arc<ClientConfig>)>;

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("server_name", &self.server_name).finish_non_exhaustive()
    }
}

/// An invalid TLS configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// PEM data or a PEM file is unreadable or invalid.
    #[error("{what}: {problem}")]
    Pem {
        /// The item (root certificates, certificate chain or key) and its path, if it is a file.
        what: String,
        /// The cause.
        problem: String,
    },
    /// The client certificate and key do not match or are unusable.
    #[error("invalid client certificate or key: {0}")]
    Identity(rustls::Error),
    /// The server name is invalid.
    #[error("`{0}` is neither a DNS name nor an IP address")]
    Name(String),
}

impl Tls {
    /// Trusts the CA certificates in this PEM data.
    ///
    /// # Errors
    /// Fails if the data contains no certificate or an invalid one.
    pub fn with_roots(pem: &[u8]) -> Result<Self, TlsError> {
        Self::of(Material { roots: Some(Pem::Text("root certificates", Bytes::copy_from_slice(pem))), identity: None })
            .checked()
    }

    /// Trusts the CA certificates in this PEM file.
    ///
    /// # Errors
    /// Fails if the file is unreadable, or contains no certificate or an invalid one.
    pub fn with_roots_file(path: impl Into<PathBuf>) -> Result<Self, TlsError> {
        Self::of(Material { roots: Some(Pem::File("root certificates", path.into())), identity: None }).checked()
    }

    /// Trusts the system's root certificates.
    ///
    /// # Errors
    /// Fails if the system has none.
    pub fn with_system_roots() -> Result<Self, TlsError> {
        Self::of(Material { roots: None, identity: None }).checked()
    }

    /// Creates the settings for a management server in the bootstrap. The files are read when it is dialed.
    pub(crate) fn to_server(ca: Option<&Path>, identity: Option<&(PathBuf, PathBuf)>) -> Self {
        let file = |what, path: &Path| Pem::File(what, path.to_owned());
        Self::of(Material {
            roots: ca.map(|path| file("the bootstrap's ca_certificate_file", path)),
            identity: identity.map(|(chain, key)| {
                (file("the bootstrap's certificate_file", chain), file("the bootstrap's private_key_file", key))
            }),
        })
    }

    /// Sets the client certificate chain and private key for mutual TLS, in PEM format.
    ///
    /// # Errors
    /// Fails if they are invalid or do not match.
    pub fn identity(self, chain: &[u8], key: &[u8]) -> Result<Self, TlsError> {
        self.with_identity(
            Pem::Text("client certificate chain", Bytes::copy_from_slice(chain)),
            Pem::Text("client key", Bytes::copy_from_slice(key)),
        )
    }

    /// Like [`Tls::identity`], but reads PEM files.
    ///
    /// # Errors
    /// Fails if the files are unreadable or invalid, or do not match.
    pub fn identity_files(self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Result<Self, TlsError> {
        self.with_identity(Pem::File("client certificate chain", chain.into()), Pem::File("client key", key.into()))
    }

    /// Sets the DNS name or IP address that endpoint certificates must contain. The default is the service name in the
    /// target, without the port.
    ///
    /// # Errors
    /// Fails if `name` is neither a DNS name nor an IP address.
    pub fn server_name(self, name: &str) -> Result<Self, TlsError> {
        Ok(Self { server_name: Some(server_name(name)?), ..self })
    }

    fn of(material: Material) -> Self {
        Self { material, last: Arc::default(), server_name: None }
    }

    fn with_identity(self, chain: Pem, key: Pem) -> Result<Self, TlsError> {
        let material = Material { identity: Some((chain, key)), ..self.material };
        Self { server_name: self.server_name, ..Self::of(material) }.checked()
    }

    fn checked(self) -> Result<Self, TlsError> {
        self.config()?;
        Ok(self)
    }

    /// The current configuration. It is reused while the PEM data is unchanged, so that TLS sessions can resume.
    fn config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let newest = self.material.read().and_then(|read| match &*last {
            Some((held, config)) if *held == read => Ok((read, Arc::clone(config))),
            _ => self.material.config(&read).map(|config| (read, config)),
        });
        match newest {
            Ok((read, config)) => {
                *last = Some((read, Arc::clone(&config)));
                Ok(config)
            }
            Err(error) => match &*last {
                Some((_, config)) => {
                    tracing::warn!(%error, "cannot reload TLS files; keeping the last valid certificates");
                    Ok(Arc::clone(config))
                }
                None => Err(error),
            },
        }
    }

    /// Returns a connector with the current certificates.
    ///
    /// # Errors
    /// Fails if the files are invalid and there is no earlier valid configuration.
    pub(crate) async fn connector(&self) -> Result<tokio_rustls::TlsConnector, TlsError> {
        let tls = self.clone();
        match tokio::task::spawn_blocking(move || tls.config()).await {
            Ok(config) => Ok(config?.into()),
            // A blocking task is cancelled only during runtime shutdown.
            Err(_) => Ok(self.config()?.into()),
        }
    }

    /// Binds the settings to one service. `host` is the default server name.
    pub(crate) fn for_service(self, host: &str) -> ServiceTls {
        let of_host = || server_name(host).map_err(|error| error.to_string());
        let name = self.server_name.clone().map_or_else(of_host, Ok);
        ServiceTls { tls: self, name }
    }
}

/// Parses a DNS name or IP address for certificate verification.
pub(crate) fn server_name(name: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(name.to_owned()).map_err(|_| TlsError::Name(name.to_owned()))
}

/// TLS to the endpoints of one service.
pub(crate) struct ServiceTls {
    tls: Tls,
    name: Result<ServerName<'static>, String>,
}

impl ServiceTls {
    /// Performs the TLS handshake on a connection.
    ///
    /// # Errors
    /// Fails if the files or the server name are invalid, the handshake fails, or ALPN does not select HTTP/2.
    pub(super) async fn secure(&self, bytes: Box<dyn Transport>) -> io::Result<Box<dyn Transport>> {
        let name = self.name.clone().map_err(io::Error::other)?;
        let connector = self.tls.connector().await.map_err(io::Error::other)?;
        let failed = |error| io::Error::other(format!("TLS: {error}"));
        let stream = connector.connect(name, bytes).await.map_err(failed)?;
        if !is_http2(stream.get_ref().1.alpn_protocol()) {
            return Err(io::Error::other("TLS: the server did not negotiate HTTP/2 (ALPN)"));
        }
        Ok(Box::new(stream))
    }
}

impl Transport for TlsStream<Box<dyn Transport>> {
    fn hung_up(&self) -> bool {
        self.get_ref().0.hung_up()
    }

    fn limit_silence(&self, limit: Duration) -> io::Result<()> {
        self.get_ref().0.limit_silence(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_used_says_which_and_why() {
        let issuer = rcgen::generate_simple_self_signed(vec!["a".to_owned()]).unwrap();
        let pem = issuer.cert.pem();
        let tls = Tls::with_roots(pem.as_bytes()).unwrap();
        let other = rcgen::KeyPair::generate().unwrap().serialize_pem();
        for (error, text) in [
            (Tls::with_roots(b"").unwrap_err(), "root certificates: contains no certificate"),
            (tls.clone().identity(b"", b"").unwrap_err(), "client certificate chain: contains no certificate"),
            (tls.clone().identity(pem.as_bytes(), b"").unwrap_err(), "client key: contains no private key"),
            (
                tls.clone().identity(pem.as_bytes(), other.as_bytes()).unwrap_err(),
                "invalid client certificate or key: ",
            ),
            (tls.server_name("a b").unwrap_err(), "`a b` is neither a DNS name nor an IP address"),
        ] {
            assert!(error.to_string().starts_with(text), "{error}");
        }
    }
}
