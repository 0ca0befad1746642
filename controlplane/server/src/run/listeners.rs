//! Opens every port except the peer port, which the federation opens.

use std::net::SocketAddr;

use portolan_federation::net::{Listener, Net};
use portolan_federation::tls::ClientCertificates;

use crate::config::ports::{Addresses, PortError, open};
use crate::config::{Network, PlaintextPort, XdsPort};

/// A listener and the address that it is bound to.
type Bound = (Box<dyn Listener>, SocketAddr);

/// Open ports that are not served yet.
pub(super) struct Listeners {
    pub(super) xds: Bound,
    pub(super) xds_tls: Option<ClientCertificates>,
    pub(super) plaintext: Option<Bound>,
    pub(super) plaintext_from: Vec<Network>,
    pub(super) admin: Bound,
    pub(super) metrics: Bound,
}

impl Listeners {
    pub(super) async fn open(
        net: &dyn Net,
        xds: XdsPort,
        plaintext: Option<PlaintextPort>,
        admin: SocketAddr,
        metrics: SocketAddr,
    ) -> Result<Self, PortError> {
        Ok(Self {
            xds: open(net, xds.address, "xDS clients", "--xds-addr").await?,
            xds_tls: xds.tls,
            plaintext: match &plaintext {
                Some(port) => Some(open(net, port.address, "plaintext xDS clients", "--xds-plaintext-addr").await?),
                None => None,
            },
            plaintext_from: plaintext.map(|port| port.from).unwrap_or_default(),
            admin: open(net, admin, "the admin API", "--admin-addr").await?,
            metrics: open(net, metrics, "health and metrics", "--metrics-addr").await?,
        })
    }

    pub(super) fn addresses(&self, peers: SocketAddr) -> Addresses {
        let xds_plaintext = self.plaintext.as_ref().map(|(_, address)| *address);
        Addresses { peers, xds: self.xds.1, xds_plaintext, admin: self.admin.1, metrics: self.metrics.1 }
    }
}
