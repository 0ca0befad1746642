//! The verified identity of a caller on the xDS port.

use std::net::SocketAddr;
use std::sync::Arc;

use jiff::Timestamp;
use portolan_federation::identity::SpiffeId;
use portolan_federation::tls::PeerIdentity;
use tokio::time::Instant;
use tonic::Extensions;
use tonic::transport::server::TcpConnectInfo;

/// The caller of an RPC. The port puts it into each request's extensions.
#[derive(Debug, Clone, Default)]
pub(crate) struct Principal {
    pub(crate) address: Option<SocketAddr>,
    /// From its certificate or token.
    pub(crate) identity: Option<SpiffeId>,
    /// When its certificate or token expires. `None`: it presented neither.
    pub(crate) expires: Option<Instant>,
    /// The Kubernetes Node that its token names.
    pub(crate) node: Option<String>,
}

impl Principal {
    pub(crate) fn of(extensions: &Extensions) -> Arc<Self> {
        if let Some(principal) = extensions.get::<Arc<Self>>() {
            return principal.clone();
        }
        let peer = extensions.get::<Arc<PeerIdentity>>();
        let address = peer.map(|peer| peer.remote).or_else(|| extensions.get::<TcpConnectInfo>()?.remote_addr());
        Arc::new(Self { address, identity: peer.and_then(|peer| peer.spiffe.clone()), ..Self::default() })
    }

    /// The namespace of a workload or gateway of `trust_domain`.
    pub(crate) fn namespace(&self, trust_domain: &str) -> Option<&str> {
        namespace_of(self.identity.as_ref()?, trust_domain)
    }
}

/// The namespace in `spiffe://TRUST-DOMAIN/ns/NAMESPACE/…` or `spiffe://TRUST-DOMAIN/gateway/NAMESPACE/…`.
pub(crate) fn namespace_of<'a>(identity: &'a SpiffeId, trust_domain: &str) -> Option<&'a str> {
    let path = identity.path();
    let (namespace, _) = path.strip_prefix("/ns/").or_else(|| path.strip_prefix("/gateway/"))?.split_once('/')?;
    (identity.trust_domain() == trust_domain).then_some(namespace)
}

/// The instant of a wall-clock time, or now if it has passed.
pub(crate) fn instant_of(time: Timestamp) -> Instant {
    Instant::now() + time.duration_since(Timestamp::now()).try_into().unwrap_or(std::time::Duration::ZERO)
}
