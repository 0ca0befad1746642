//! Checks a control plane's own certificate against its own CA bundle, as its peers and replicas will.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use jiff::Timestamp;
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls_pki_types::{CertificateDer, UnixTime};

/// A CA certificate that is needed and expires soon.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExpiringCa {
    /// The file that holds it.
    pub file: PathBuf,
    /// Its subject, such as `CN=Example`.
    pub subject: String,
    /// When it expires.
    pub expires: Timestamp,
}

/// A root of a CA bundle, or an intermediate of the certificate file.
pub(super) struct Ca {
    der: CertificateDer<'static>,
    is_root: bool,
    details: ExpiringCa,
}

impl Ca {
    pub(super) fn new(der: CertificateDer<'static>, file: &Path, is_root: bool) -> Self {
        let subject = x509_parser::parse_x509_certificate(&der).map(|(_, parsed)| parsed.subject().to_string());
        let expires = super::material::expiry(&der).unwrap_or(Timestamp::MAX);
        let details = ExpiringCa { file: file.to_owned(), subject: subject.unwrap_or_default(), expires };
        Self { der, is_root, details }
    }
}

/// Verifies `leaf` for both ends of a peer connection.
pub(super) fn verify<'a>(
    leaf: &CertificateDer<'_>,
    cas: impl IntoIterator<Item = &'a Ca>,
) -> Result<(), rustls::Error> {
    let (mut roots, mut intermediates) = (RootCertStore::empty(), Vec::new());
    for ca in cas {
        if ca.is_root {
            roots.add(ca.der.clone())?;
        } else {
            intermediates.push(ca.der.clone());
        }
    }
    let (provider, now) = (super::provider(), UnixTime::now());
    let (parsed, algorithms) = (ParsedCertificate::try_from(leaf)?, provider.signature_verification_algorithms.all);
    verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &intermediates, now, algorithms)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
    let verifier = verifier.map_err(|error| rustls::Error::General(error.to_string()))?;
    verifier.verify_client_cert(leaf, &intermediates, now).map(drop)
}

/// The CA whose expiry before `deadline` leaves `leaf` without a valid chain. A bundle may hold others that expire
/// earlier, such as the old CA after a rotation.
pub(super) fn expiring_issuer(leaf: &CertificateDer<'_>, cas: &[Ca], deadline: Timestamp) -> Option<ExpiringCa> {
    let mut expiring: Vec<_> = cas.iter().filter(|ca| ca.details.expires < deadline).collect();
    expiring.sort_by_key(|ca| ca.details.expires);
    let is_needed = |candidate: &&Ca| {
        let last = candidate.details.expires;
        let with = cas.iter().filter(|ca| ca.details.expires >= last);
        let without = with.clone().filter(|ca| ca.der != candidate.der);
        verify(leaf, with).is_ok() && verify(leaf, without).is_err()
    };
    expiring.into_iter().find(is_needed).map(|ca| ca.details.clone())
}

/// The last CA of a bundle to expire, if it does so before `deadline`.
pub(super) fn expiring_bundle(cas: &[Ca], deadline: Timestamp) -> Option<ExpiringCa> {
    cas.iter().map(|ca| &ca.details).max_by_key(|ca| ca.expires).filter(|ca| ca.expires < deadline).cloned()
}
