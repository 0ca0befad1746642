//! The released [`Source`], which has only some of a source's [`Outputs`].

use std::sync::Arc;

use portolan_core::catalog::details::Details;
use portolan_core::catalog::exports::Exports;
use portolan_core::gateway::compat::snapshots;
use portolan_core::gateway::objects::GatewayObjects;
use portolan_federation::addressing;
use portolan_topology::service::LocalServices;
use tokio::sync::watch;

use super::{Outputs, Senders, SourceStatus, damp};

/// A running source.
#[derive(Debug, Clone)]
pub struct Source {
    /// The discovered services.
    pub services: watch::Receiver<Arc<LocalServices>>,
    /// The gateway inputs.
    pub gateways: watch::Receiver<Arc<GatewayObjects>>,
    /// The source's status.
    pub status: watch::Receiver<Arc<SourceStatus>>,
}

/// Wraps `source` to report flapping endpoints as not ready. Stops when the source ends or all receivers are dropped.
#[must_use]
pub fn damped(source: Source) -> Source {
    let (services, status) = damp(source.services.into(), source.status);
    Source { services: services.snapshots(), gateways: source.gateways, status }
}

impl From<Source> for Outputs {
    fn from(Source { services, gateways, status }: Source) -> Self {
        let details = watch::channel(Arc::new(Details { synced: true, ..Details::default() })).1;
        let exports = watch::channel(Arc::new(Exports::everything())).1;
        Self {
            services: services.into(),
            details,
            addressing: addressing::unknown(),
            exports,
            gateways: snapshots(gateways),
            status,
        }
    }
}

impl Senders {
    pub(super) fn source(&self) -> Source {
        let services = self.services.subscribe().snapshots();
        Source { services, gateways: self.released_gateways.subscribe(), status: self.status.subscribe() }
    }
}
