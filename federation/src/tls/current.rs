//! Gives rustls the current credentials at each handshake, so that open ports present a renewed certificate and trust a
//! new CA. The credentials were already validated when they were loaded.

use std::sync::Arc;

use parking_lot::RwLock;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};

use super::ClientCertificates;
use super::material::Material;
use crate::identity::SpiffeId;

/// The credentials in use.
pub(super) type Current = Arc<RwLock<Arc<Material>>>;

/// Presents our certificate.
#[derive(Debug)]
pub(super) struct OurCertificate(pub(super) Current);

impl ResolvesServerCert for OurCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.read().certified.clone())
    }
}

/// Verifies client certificates against the current CA. It sends no CA hints, as they could not follow a reload.
#[derive(Debug)]
pub(super) struct TheirCertificates {
    pub(super) current: Current,
    pub(super) callers: Callers,
}

/// Who connects to a port, which decides the CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Callers {
    Peers,
    Clients(ClientCertificates),
}

impl TheirCertificates {
    fn verifier(&self) -> Arc<dyn ClientCertVerifier> {
        let material = self.current.read();
        if self.callers == Callers::Peers { material.peers.clone() } else { material.clients.clone() }
    }
}

impl ClientCertVerifier for TheirCertificates {
    fn client_auth_mandatory(&self) -> bool {
        self.callers != Callers::Clients(ClientCertificates::Optional)
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        // A network gateway gets the calls of all clients, so the workloads' CA cannot issue its identity.
        let is_gateway = SpiffeId::of_certificate(certificate).is_ok_and(|id| id.is_network_gateway());
        let verifier = if is_gateway { self.current.read().peers.clone() } else { self.verifier() };
        verifier.verify_client_cert(certificate, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier().verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier().verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier().supported_verify_schemes()
    }
}
