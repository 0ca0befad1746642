//! Service discovery for the local cluster, from Kubernetes or from manifest files. A source publishes immutable
//! snapshots of services and endpoints, and is independent of other clusters, policy and clients.

mod damped;
mod details;
pub mod files;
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

#[doc(hidden)]
pub use damped::damp;
pub use damped::damped;
use jiff::Timestamp;
use portolan_core::catalog::details::Details;
use portolan_core::gateway::extension::Extension as GatewayExtension;
use portolan_core::gateway::objects::GatewayObjects;
use portolan_federation::tracked;
use portolan_topology::names::ServiceId;
use portolan_topology::service::LocalServices;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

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

/// Local services, with the ones that have changed.
#[doc(hidden)]
pub type Changes = tracked::Receiver<LocalServices, ServiceId>;
type Services = tracked::Sender<LocalServices, ServiceId>;

/// The outputs of a source that the public [`Source`] lacks. Each is updated before its counterpart there.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct Extension {
    /// The same as [`Source::services`], with the changed keys, if the source tracks them.
    pub services: Option<Changes>,
    pub details: watch::Receiver<Arc<Details>>,
    pub gateways: watch::Receiver<Arc<GatewayExtension>>,
}

/// For a source that has no additional outputs.
impl Default for Extension {
    fn default() -> Self {
        let details = Details { synced: true, ..Details::default() };
        Self {
            services: None,
            details: watch::channel(Arc::new(details)).1,
            gateways: watch::channel(Arc::default()).1,
        }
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
