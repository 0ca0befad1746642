//! Service discovery for the local cluster, from Kubernetes or from manifest files. A source publishes immutable
//! snapshots of services and endpoints, and is independent of other clusters, policy and clients.

mod compat;
mod damped;
mod details;
pub mod files;
mod filled;
mod flap;
mod folder;
pub mod kube;
mod listing;
pub mod manifest;
mod objects;
#[doc(hidden)]
pub mod starting;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use compat::{Source, damped};
#[doc(hidden)]
pub use damped::damp;
use jiff::Timestamp;
use portolan_core::catalog::details::Details;
use portolan_core::catalog::exports::Exports;
use portolan_core::gateway::objects::GatewayObjects;
use portolan_core::gateway::snapshot::Snapshot;
use portolan_federation::addressing::{self, Addressing};
use portolan_federation::tracked;
use portolan_topology::names::ServiceId;
use portolan_topology::service::LocalServices;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// Local services, with the ones that have changed.
#[doc(hidden)]
pub type Changes = tracked::Receiver<LocalServices, ServiceId>;
type Services = tracked::Sender<LocalServices, ServiceId>;

/// The outputs of a running source. The gateways and then the status are updated after the services, and the rest before them.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct Outputs {
    pub services: Changes,
    pub details: watch::Receiver<Arc<Details>>,
    pub addressing: addressing::Changes,
    /// Not set by the Kubernetes source, whose exports have their own watches.
    pub exports: watch::Receiver<Arc<Exports>>,
    pub gateways: watch::Receiver<Arc<Snapshot>>,
    pub status: watch::Receiver<Arc<SourceStatus>>,
}

/// The senders of [`Outputs`].
#[derive(Default)]
struct Senders {
    services: Services,
    details: watch::Sender<Arc<Details>>,
    addressing: tracked::Sender<Addressing, ServiceId>,
    exports: watch::Sender<Arc<Exports>>,
    gateways: watch::Sender<Arc<Snapshot>>,
    /// Feeds [`Source::gateways`]. A converting task could update it after the status.
    released_gateways: watch::Sender<Arc<GatewayObjects>>,
    status: watch::Sender<Arc<SourceStatus>>,
}

impl Senders {
    fn outputs(&self) -> Outputs {
        Outputs {
            services: self.services.subscribe(),
            details: self.details.subscribe(),
            addressing: self.addressing.subscribe(),
            exports: self.exports.subscribe(),
            gateways: self.gateways.subscribe(),
            status: self.status.subscribe(),
        }
    }

    fn publish_gateways(&self, snapshot: Arc<Snapshot>) {
        publish(&self.released_gateways, snapshot.objects.clone());
        publish(&self.gateways, snapshot);
    }
}

/// Publishes `value` unless the slot already holds an equal one.
fn publish<T: PartialEq>(slot: &watch::Sender<Arc<T>>, value: impl Into<Arc<T>>) {
    let value = value.into();
    slot.send_if_modified(|current| {
        let before = std::mem::replace(current, value);
        !Arc::ptr_eq(&before, current) && before != *current
    });
}

/// The status of a source.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SourceStatus {
    /// The source's name as configured, such as `files:manifests` or `kube`.
    pub source: String,
    /// Whether the first complete listing has been read.
    pub synced: bool,
    /// Since when some input has been unreachable. The data from that input dates from this time.
    pub silent_since: Option<Timestamp>,
    /// The current errors, by file, folder or kind. The last valid content of each remains in effect.
    pub errors: BTreeMap<String, String>,
    /// The current warnings, by file, object or service.
    pub warnings: BTreeMap<String, String>,
}
