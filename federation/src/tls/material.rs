//! The contents of the certificate files, validated together: a certificate, its key, its identity, and the trusted
//! CAs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use jiff::Timestamp;
use rustls::RootCertStore;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::trust::{self, Ca, ExpiringCa};
use super::{CredentialFiles, CredentialsError};
use crate::identity::{IdentityError, SpiffeId};

/// The raw contents of the files, for change detection.
#[derive(PartialEq, Eq)]
pub(super) struct Bytes {
    cert: Vec<u8>,
    key: Vec<u8>,
    ca: Vec<u8>,
    client_ca: Option<(PathBuf, Vec<u8>)>,
}

impl Bytes {
    pub(super) fn read(files: &CredentialFiles, client_ca: Option<&Path>) -> Result<Self, CredentialsError> {
        let read = |file: &PathBuf, expected| {
            std::fs::read(file).map_err(|error| unreadable(file, expected, error.to_string()))
        };
        Ok(Self {
            cert: read(&files.cert, "a certificate")?,
            key: read(&files.key, "a private key")?,
            ca: read_ca(&files.ca)?,
            client_ca: client_ca.map(|file| read_ca(file).map(|pem| (file.to_owned(), pem))).transpose()?,
        })
    }
}

/// A validated set of credentials.
pub(super) struct Material {
    pub(super) bytes: Bytes,
    pub(super) roots: Arc<RootCertStore>,
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    /// Chain and key, as a server presents them.
    pub(super) certified: Arc<CertifiedKey>,
    /// Checks control planes' certificates against `roots`.
    pub(super) peers: Arc<dyn ClientCertVerifier>,
    /// Checks xDS clients' certificates, against their own CA if there is one.
    pub(super) clients: Arc<dyn ClientCertVerifier>,
    pub(super) id: SpiffeId,
    /// When the certificate expires.
    pub(super) expires: Timestamp,
    /// The roots and the certificate's intermediates.
    cas: Vec<Ca>,
    /// The xDS clients' own CAs, if they have any.
    client_cas: Vec<Ca>,
}

impl Material {
    pub(super) fn check(bytes: Bytes, files: &CredentialFiles) -> Result<Self, CredentialsError> {
        let provider = super::provider();
        let unusable = |why: String| CredentialsError::Unusable { file: files.cert.clone(), why };
        let chain = certificates(&bytes.cert, &files.cert, "a certificate")?;
        let key = PrivateKeyDer::from_pem_slice(&bytes.key)
            .map_err(|error| unreadable(&files.key, "a private key", error.to_string()))?;
        let roots = roots(&bytes.ca, &files.ca)?;
        let identity = |source| CredentialsError::Identity { file: files.cert.clone(), source };
        let leaf = chain.first().ok_or_else(|| identity(IdentityError::MalformedCertificate))?;
        let id = SpiffeId::of_certificate(leaf).map_err(identity)?;
        let expires = expiry(leaf).ok_or_else(|| identity(IdentityError::MalformedCertificate))?;
        // This also checks that the key matches the certificate.
        let certified = CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider)
            .map_err(|error| unusable(error.to_string()))?;
        let verifier = |roots| {
            let builder = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
            builder.build().map_err(|error| unusable(error.to_string()))
        };
        let peers = verifier(roots.clone())?;
        let clients = match &bytes.client_ca {
            Some((file, pem)) => verifier(self::roots(pem, file)?)?,
            None => peers.clone(),
        };
        let mut cas = bundle(&bytes.ca, &files.ca)?;
        cas.extend(chain[1..].iter().map(|der| Ca::new(der.clone(), &files.cert, false)));
        let client_cas = bytes.client_ca.as_ref().map_or(Ok(Vec::new()), |(file, pem)| bundle(pem, file))?;
        let certified = Arc::new(certified);
        Ok(Self { bytes, roots, chain, key, certified, peers, clients, id, expires, cas, client_cas })
    }

    /// Checks that a peer with the same CA bundle accepts the certificate now.
    pub(super) fn verify(&self, files: &CredentialFiles) -> Result<(), CredentialsError> {
        trust::verify(&self.chain[0], &self.cas).map_err(|error| CredentialsError::Unusable {
            file: files.cert.clone(),
            why: format!("the CA bundle {} does not trust it ({error})", files.ca.display()),
        })
    }

    pub(super) fn expiring_cas(&self, deadline: Timestamp) -> Vec<ExpiringCa> {
        let issuer = trust::expiring_issuer(&self.chain[0], &self.cas, deadline);
        issuer.into_iter().chain(trust::expiring_bundle(&self.client_cas, deadline)).collect()
    }

    /// Whether xDS clients have their own CAs, none of which can also issue a control plane's certificate.
    pub(super) fn has_separate_client_ca(&self) -> bool {
        let clients = self.bytes.client_ca.as_ref().and_then(|(file, pem)| roots(pem, file).ok());
        clients.is_some_and(|clients| !clients.roots.iter().any(|root| self.roots.roots.contains(root)))
    }
}

pub(super) fn read_ca(file: &Path) -> Result<Vec<u8>, CredentialsError> {
    std::fs::read(file).map_err(|error| unreadable(file, "a CA certificate", error.to_string()))
}

pub(super) fn roots(pem: &[u8], file: &Path) -> Result<Arc<RootCertStore>, CredentialsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem, file, "a CA certificate")? {
        roots.add(certificate).map_err(|error| unreadable(file, "a CA certificate", error.to_string()))?;
    }
    Ok(Arc::new(roots))
}

fn bundle(pem: &[u8], file: &Path) -> Result<Vec<Ca>, CredentialsError> {
    Ok(certificates(pem, file, "a CA certificate")?.into_iter().map(|der| Ca::new(der, file, true)).collect())
}

/// Whether a certificate chain and a private key, both PEM, can be presented together; otherwise why not.
pub fn check_pair(chain: &[u8], key: &[u8]) -> Result<(), String> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(chain)
        .collect::<Result<_, _>>()
        .map_err(|error| format!("the certificate is not PEM: {error}"))?;
    if chain.is_empty() {
        return Err("it contains no certificate".to_owned());
    }
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| format!("the private key is not PEM: {error}"))?;
    let checked = CertifiedKey::from_der(chain, key, &super::provider());
    checked.map(drop).map_err(|error| format!("certificate and key do not match: {error}"))
}

impl std::fmt::Debug for Material {
    /// Shows the identity and expiry, never the key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Material").field("id", &self.id).field("expires", &self.expires).finish_non_exhaustive()
    }
}

pub(super) fn expiry(certificate: &CertificateDer<'_>) -> Option<Timestamp> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Timestamp::from_second(parsed.validity().not_after.timestamp()).ok()
}

fn unreadable(file: &Path, expected: &'static str, why: String) -> CredentialsError {
    CredentialsError::Unreadable { file: file.to_owned(), expected, why }
}

fn certificates(
    pem: &[u8],
    file: &Path,
    expected: &'static str,
) -> Result<Vec<CertificateDer<'static>>, CredentialsError> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|error| unreadable(file, expected, error.to_string()))?;
    if certificates.is_empty() { Err(unreadable(file, expected, "none found".to_owned())) } else { Ok(certificates) }
}

/// Checks that `pem` is a list of certificates. The error completes a sentence about it.
#[doc(hidden)]
pub fn check_cas(pem: &[u8]) -> Result<(), &'static str> {
    let certificates: Vec<_> =
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|_| "is not PEM")?;
    if certificates.iter().any(|der| x509_parser::parse_x509_certificate(der).is_err()) {
        return Err("has a malformed certificate");
    }
    if certificates.is_empty() { Err("has no certificate") } else { Ok(()) }
}
