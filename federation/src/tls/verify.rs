//! Verifies a dialed peer: a valid chain, and exactly the expected SPIFFE ID.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::identity::{IdentityError, SpiffeId};

/// Accepts only a certificate that our CA signed for the expected SPIFFE ID. DNS and IP names are ignored, because
/// peers may be reached through arbitrary addresses.
#[derive(Debug)]
pub(super) struct OnlyThisPeer {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
    /// `None`: any control plane.
    expected: Option<SpiffeId>,
}

impl OnlyThisPeer {
    pub(super) fn new(roots: Arc<RootCertStore>, provider: Arc<CryptoProvider>, expected: SpiffeId) -> Self {
        Self { roots, provider, expected: Some(expected) }
    }

    pub(super) fn any_cluster(roots: Arc<RootCertStore>, provider: Arc<CryptoProvider>) -> Self {
        Self { roots, provider, expected: None }
    }
}

impl ServerCertVerifier for OnlyThisPeer {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)?;
        let refused =
            |error: IdentityError| Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(error))));
        let found = SpiffeId::of_certificate(certificate).map_err(refused)?;
        match &self.expected {
            Some(expected) if found != *expected => {
                Err(refused(IdentityError::Other { found, expected: expected.clone() }))
            }
            None if found.cluster(found.trust_domain()).is_none() => {
                Err(refused(IdentityError::NotACluster { trust_domain: found.trust_domain().to_owned(), found }))
            }
            _ => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
