//! Authenticates calls that come without a client certificate by their service-account token.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use http::HeaderMap;
use portolan_core::tokens::{TokenError, VerifyToken};
use portolan_federation::tls::{ClientCertificates, Refusal, Refusals};
use tonic::Status;

use crate::xds_common::principal::{Principal, instant_of};

/// The token check of a port whose TLS handshake does not require a certificate.
pub struct Tokens {
    verifier: Arc<dyn VerifyToken>,
    trust_domain: Arc<str>,
    /// Whether a call needs a certificate or a token.
    required: bool,
    refusals: Arc<Refusals>,
}

impl std::fmt::Debug for Tokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tokens").field("required", &self.required).finish_non_exhaustive()
    }
}

impl Tokens {
    pub fn new(
        verifier: Arc<dyn VerifyToken>,
        trust_domain: Arc<str>,
        clients: ClientCertificates,
        refusals: Arc<Refusals>,
    ) -> Self {
        Self { verifier, trust_domain, required: clients == ClientCertificates::Required, refusals }
    }

    /// The principal of a call with `headers` on the connection of `anonymous`.
    pub(super) async fn authenticate(&self, headers: &HeaderMap, anonymous: &Principal) -> Result<Principal, Status> {
        self.identify(headers, anonymous).await.inspect_err(|status| {
            let peer = anonymous.address.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |address| address.ip());
            self.refusals.refuse(peer, Refusal::Identity, &status.message());
        })
    }

    async fn identify(&self, headers: &HeaderMap, anonymous: &Principal) -> Result<Principal, Status> {
        let header = headers.get(http::header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let bearer = header.and_then(|value| value.split_once(' ')).filter(|(it, _)| it.eq_ignore_ascii_case("bearer"));
        let Some((_, token)) = bearer else {
            let missing = "a client certificate or a service-account token is required: set call_creds in the bootstrap, \
                           and GRPC_EXPERIMENTAL_XDS_BOOTSTRAP_CALL_CREDS=true";
            return if self.required { Err(Status::unauthenticated(missing)) } else { Ok(anonymous.clone()) };
        };
        let account = match self.verifier.clone().owner(token.trim()).await {
            Ok(account) => account,
            Err(TokenError::Unverifiable(_)) if !self.required => return Ok(anonymous.clone()),
            Err(error @ TokenError::Unverifiable(_)) => return Err(Status::unavailable(error.to_string())),
            Err(error @ TokenError::Invalid(_)) => return Err(Status::unauthenticated(error.to_string())),
        };
        let identity = format!("spiffe://{}/ns/{}/sa/{}", self.trust_domain, account.namespace, account.name);
        let identity = identity.parse().map_err(|error| Status::unauthenticated(format!("{error}")))?;
        let expires = Some(instant_of(account.expires));
        Ok(Principal { address: anonymous.address, identity: Some(identity), expires, node: account.node })
    }
}
