//! A control plane's certificate, key and CA, from PEM files. They are validated on load and reloaded on renewal.
//! Invalid files are rejected as a whole, and the previous credentials remain in effect.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::RwLock;
use portolan_topology::names::ClusterName;
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, ServerConfig};
use tokio::sync::watch;

use super::current::{Callers, Current, OurCertificate, TheirCertificates};
use super::material::{Bytes, Material};
use super::{ClientCertificates, ExpiringCa, HTTP2, verify};
use crate::identity::{IdentityError, SpiffeId};

/// How often the files are polled.
const LOOK: Duration = Duration::from_secs(10);

/// Where the PEM files are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CredentialFiles {
    /// Our certificate, followed by intermediates if there are any.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The trusted CA certificates.
    pub ca: PathBuf,
}

/// Why certificate files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A file cannot be read, or lacks the expected content.
    #[error("{}: expected {expected} in PEM: {why}", file.display())]
    Unreadable {
        /// The file.
        file: PathBuf,
        /// What it must hold.
        expected: &'static str,
        /// What is wrong.
        why: String,
    },
    /// The certificate has no valid SPIFFE ID, or not the expected one.
    #[error("{}: {source}; `portolan certs dev` generates development certificates", file.display())]
    Identity {
        /// The certificate's file.
        file: PathBuf,
        /// What is wrong.
        source: IdentityError,
    },
    /// The certificate, key and CA cannot be used together.
    #[error("{}: the certificate cannot be used: {why}", file.display())]
    Unusable {
        /// The certificate's file.
        file: PathBuf,
        /// What is wrong.
        why: String,
    },
}

/// The status of a control plane's own certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateStatus {
    /// When the certificate in use expires.
    pub expires: Timestamp,
    /// Why the current files were rejected, if they were.
    pub error: Option<String>,
}

/// A certificate with its key, its identity, and the trusted CAs.
#[derive(Debug)]
pub struct Credentials {
    files: CredentialFiles,
    client_ca: Option<PathBuf>,
    id: SpiffeId,
    current: Current,
    status: watch::Sender<CertificateStatus>,
}

impl Credentials {
    /// Reads and checks the files.
    pub fn from_files(files: &CredentialFiles) -> Result<Self, CredentialsError> {
        Self::with_client_ca(files, None)
    }

    /// Like [`Self::from_files`]. With `client_ca`, only the CAs in that file are trusted for xDS clients, and those of
    /// `files` only for control planes.
    pub fn with_client_ca(files: &CredentialFiles, client_ca: Option<&Path>) -> Result<Self, CredentialsError> {
        let material = Material::check(Bytes::read(files, client_ca)?, files)?;
        Ok(Self {
            files: files.clone(),
            client_ca: client_ca.map(Path::to_owned),
            id: material.id.clone(),
            status: watch::Sender::new(CertificateStatus { expires: material.expires, error: None }),
            current: Arc::new(RwLock::new(Arc::new(material))),
        })
    }

    /// The certificate's SPIFFE ID.
    #[must_use]
    pub fn id(&self) -> &SpiffeId {
        &self.id
    }

    /// Whether no CA of xDS clients is also trusted for control planes.
    #[must_use]
    pub fn has_separate_client_ca(&self) -> bool {
        self.current.read().has_separate_client_ca()
    }

    /// Watches the certificate's status.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<CertificateStatus> {
        self.status.subscribe()
    }

    /// Checks that the CA bundle in use trusts the certificate in use. Loading the files does not require this, because
    /// peers may have other bundles.
    pub fn verify(&self) -> Result<(), CredentialsError> {
        let material = self.current.read().clone();
        material.verify(&self.files)
    }

    /// The CAs that expire before `deadline` and have no replacement: one that the certificate in use depends on, and the
    /// last of the xDS clients' own CAs.
    #[must_use]
    pub fn expiring_cas(&self, deadline: Timestamp) -> Vec<ExpiringCa> {
        let material = self.current.read().clone();
        material.expiring_cas(deadline)
    }

    /// Checks that the certificate identifies `cluster` in `trust_domain`.
    pub fn check(&self, trust_domain: &str, cluster: &ClusterName) -> Result<(), CredentialsError> {
        let expected = SpiffeId::of_cluster(trust_domain, cluster).map_err(|source| self.identity(source))?;
        self.must_be(&self.id, &expected)
    }

    /// Reloads the files, and returns whether they changed. New credentials apply to all later handshakes; open
    /// connections are unaffected. Invalid files change nothing, and a certificate that its CA bundle does not trust
    /// never replaces a trusted one.
    pub fn reload(&self) -> Result<bool, CredentialsError> {
        let before = self.current.read().clone();
        let read = Bytes::read(&self.files, self.client_ca.as_deref()).and_then(|bytes| {
            if bytes == before.bytes {
                return Ok(before.clone());
            }
            let material = Material::check(bytes, &self.files)?;
            self.must_be(&material.id, &self.id)?;
            if before.verify(&self.files).is_ok() {
                material.verify(&self.files)?;
            }
            Ok(Arc::new(material))
        });
        let expires = read.as_ref().map_or(before.expires, |material| material.expires);
        let status = CertificateStatus { expires, error: read.as_ref().err().map(ToString::to_string) };
        self.status.send_if_modified(|current| {
            let differs = *current != status;
            *current = status;
            differs
        });
        let material = read?;
        let new = !Arc::ptr_eq(&before, &material);
        *self.current.write() = material;
        Ok(new)
    }

    /// Reloads the files periodically. Never returns.
    pub async fn keep_current(self: Arc<Self>) {
        // The files are small, and read synchronously so that the timing is deterministic in simulations.
        let mut last_error = None;
        loop {
            tokio::time::sleep(LOOK).await;
            let reloaded = self.reload();
            let error = reloaded.as_ref().err().map(ToString::to_string);
            match &reloaded {
                Ok(true) => {
                    tracing::info!(expires = %self.status.borrow().expires, "loaded the renewed certificate")
                }
                Err(error) if last_error != Some(error.to_string()) => {
                    tracing::warn!(%error, "the certificate files are invalid; keeping the current certificate");
                }
                _ => {}
            }
            last_error = error;
        }
    }

    /// The server's side of the xDS port. Each handshake uses the current certificate and the current CA of clients.
    pub fn server(&self, clients: ClientCertificates) -> Result<Arc<ServerConfig>, CredentialsError> {
        self.server_config(Some(Callers::Clients(clients))).map(Arc::new)
    }

    /// The same for the peer port, with the CA of control planes.
    pub(crate) fn peer_server(&self) -> Result<Arc<ServerConfig>, CredentialsError> {
        self.server_config(Some(Callers::Peers)).map(Arc::new)
    }

    /// Without `callers`, the port asks for no certificate and speaks HTTP/1.1.
    pub(super) fn server_config(&self, callers: Option<Callers>) -> Result<ServerConfig, CredentialsError> {
        let builder = ServerConfig::builder_with_provider(super::provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| self.unusable(error.to_string()))?;
        let current = self.current.clone();
        let builder = match callers {
            Some(callers) => builder.with_client_cert_verifier(Arc::new(TheirCertificates { current, callers })),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::new(OurCertificate(self.current.clone())));
        config.alpn_protocols.extend(callers.map(|_| HTTP2.to_vec()));
        // A resumed session would bypass the check of the client's certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// The client configuration for one peer. It accepts only a certificate for `expected`, whatever its DNS names.
    pub fn client(&self, expected: SpiffeId) -> Result<Arc<ClientConfig>, CredentialsError> {
        let material = self.current.read().clone();
        let provider = super::provider();
        let verifier = verify::OnlyThisPeer::new(material.roots.clone(), provider.clone(), expected);
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| self.unusable(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_auth_cert(material.chain.clone(), material.key.clone_key())
            .map_err(|error| self.unusable(error.to_string()))?;
        config.alpn_protocols = vec![HTTP2.to_vec()];
        Ok(Arc::new(config))
    }

    /// The CA roots in use.
    #[cfg(test)]
    pub(super) fn roots(&self) -> Arc<rustls::RootCertStore> {
        self.current.read().roots.clone()
    }

    fn must_be(&self, found: &SpiffeId, expected: &SpiffeId) -> Result<(), CredentialsError> {
        if found == expected {
            return Ok(());
        }
        Err(self.identity(IdentityError::Other { found: found.clone(), expected: expected.clone() }))
    }

    fn identity(&self, source: IdentityError) -> CredentialsError {
        CredentialsError::Identity { file: self.files.cert.clone(), source }
    }

    fn unusable(&self, why: String) -> CredentialsError {
        CredentialsError::Unusable { file: self.files.cert.clone(), why }
    }
}
