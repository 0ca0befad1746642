//! Loads PEM certificates and keys from memory or files, and builds a TLS client configuration from them.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use super::TlsError;
use crate::xds::bootstrap::decode;

const HTTP2: &[u8] = b"h2";

/// A source of PEM data, with a label for error messages.
#[derive(Debug, Clone)]
pub(super) enum Pem {
    Text(&'static str, Bytes),
    File(&'static str, PathBuf),
}

/// The sources of a connection's TLS certificates and key.
#[derive(Debug, Clone)]
pub(super) struct Material {
    /// The trusted CAs. `None` uses the system's root certificates.
    pub(super) roots: Option<Pem>,
    /// This client's certificate chain and its key.
    pub(super) identity: Option<(Pem, Pem)>,
}

/// The contents of a `Material`. Equal bytes produce an equal configuration.
#[derive(Clone, PartialEq)]
pub(super) struct Read {
    roots: Option<Bytes>,
    identity: Option<(Bytes, Bytes)>,
}

impl Pem {
    fn wrong(&self, problem: String) -> TlsError {
        let what = match self {
            Self::Text(what, _) => (*what).to_owned(),
            Self::File(what, path) => format!("{what} {}", path.display()),
        };
        TlsError::Pem { what, problem }
    }

    fn read(&self) -> Result<Bytes, TlsError> {
        match self {
            Self::Text(_, text) => Ok(text.clone()),
            Self::File(_, path) => match std::fs::read(path) {
                // Text around the PEM sections may be in any encoding.
                Ok(bytes) => Ok(decode(&bytes).map_or_else(|_| bytes.into(), Bytes::from)),
                Err(error) => Err(self.wrong(format!("cannot be read: {error}"))),
            },
        }
    }

    fn certificates(&self, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes).collect();
        let certificates = certificates.map_err(|error| self.wrong(format!("invalid PEM: {error}")))?;
        if certificates.is_empty() { Err(self.wrong("contains no certificate".to_owned())) } else { Ok(certificates) }
    }
}

impl Material {
    /// Reads the PEM data. Blocks on file I/O.
    pub(super) fn read(&self) -> Result<Read, TlsError> {
        let roots = self.roots.as_ref().map(Pem::read).transpose()?;
        let identity = self.identity.as_ref().map(|(chain, key)| Ok((chain.read()?, key.read()?))).transpose()?;
        Ok(Read { roots, identity })
    }

    pub(super) fn config(&self, read: &Read) -> Result<Arc<ClientConfig>, TlsError> {
        let roots = match (&self.roots, &read.roots) {
            (Some(pem), Some(bytes)) => {
                let mut roots = RootCertStore::empty();
                for certificate in pem.certificates(bytes)? {
                    roots.add(certificate).map_err(|error| pem.wrong(error.to_string()))?;
                }
                roots
            }
            _ => the_machines()?,
        };
        #[expect(deprecated, reason = "ring is the one cryptography provider: see deny.toml")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let versions = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = versions.map_err(TlsError::Identity)?.with_root_certificates(roots);
        let mut config = match (&self.identity, &read.identity) {
            (Some((chain, key)), Some((certificates, secret))) => {
                let certificates = chain.certificates(certificates)?;
                let secret = PrivateKeyDer::from_pem_slice(secret)
                    .map_err(|error| key.wrong(format!("contains no private key: {error}")))?;
                builder.with_client_auth_cert(certificates, secret).map_err(TlsError::Identity)?
            }
            _ => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![HTTP2.to_vec()];
        Ok(Arc::new(config))
    }
}

/// Loads the system's root certificates.
fn the_machines() -> Result<RootCertStore, TlsError> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    // Some are too old for rustls to read.
    let (good, _) = roots.add_parsable_certificates(found.certs);
    if good == 0 {
        let problem = found.errors.first().map_or_else(|| "none found".to_owned(), ToString::to_string);
        return Err(TlsError::Pem { what: "system root certificates".to_owned(), problem });
    }
    Ok(roots)
}

/// Whether ALPN negotiated HTTP/2.
pub(super) fn is_http2(protocol: Option<&[u8]>) -> bool {
    protocol == Some(HTTP2)
}
