//! The `kube` source, which watches a cluster's API server. [`project`] reduces each object to the fields that are
//! used, [`state`] joins the projections, and [`watch`] fetches the objects and recovers from failures.
//!
//! The last known state remains in effect while the API server is unreachable or rejects requests. A listing is applied
//! only when it is complete, so a partial one removes nothing.

mod gateways;
mod project;
mod state;
mod strays;
mod watch;

use std::collections::HashMap;
use std::sync::Arc;

use futures::StreamExt;
use jiff::Timestamp;
use portolan_core::catalog::details::Details;
use portolan_core::gateway::extension::Extension as GatewayExtension;
use portolan_core::gateway::objects::GatewayObjects;
use portolan_core::tasks;
use portolan_topology::names::{ClusterName, ZoneName};
use portolan_topology::topology::Topology;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch as slot;
use tokio_util::task::AbortOnDropHandle;

use self::state::{State, Update, Watched};
use super::{Extension, Services, Source, SourceStatus, publish};
use crate::kube::api::Notes;
pub use crate::kube::api::config::{KubeConfig, LEASE};

/// The maximum number of queued updates that are processed as one batch.
const AT_ONCE: usize = 1024;

/// A running source. Dropping it stops the source.
#[derive(Debug)]
pub struct KubeSource {
    source: Source,
    extension: Extension,
    notes: slot::Receiver<Arc<Notes>>,
    /// The zone of each Node.
    #[doc(hidden)]
    pub zones: slot::Receiver<Arc<HashMap<String, ZoneName>>>,
    _task: AbortOnDropHandle<()>,
}

// These impls are public API. The locks on the changed keys prevent the auto impls, but a panic leaves the keys valid.
impl std::panic::UnwindSafe for KubeSource {}
impl std::panic::RefUnwindSafe for KubeSource {}

impl KubeSource {
    /// Starts watching. The API server need not be reachable yet. `topology` supplies the cluster's zones.
    #[must_use]
    pub fn start(config: &KubeConfig, topology: slot::Receiver<Arc<Topology>>, rng: &mut StdRng) -> Self {
        let state = State::new(config.name.clone(), Watched { pods: config.pods, gateways: config.gateways });
        let services = Services::default();
        let (status, status_out) = slot::channel(Arc::new(state.status()));
        let (notes, notes_out) = slot::channel(Arc::default());
        let (gateways, gateways_out) = slot::channel(Arc::<GatewayObjects>::default());
        let source = Source { services: services.subscribe().snapshots(), gateways: gateways_out, status: status_out };
        let (details, gateway_extension) = (slot::Sender::default(), slot::Sender::default());
        let extension = Extension {
            services: Some(services.subscribe()),
            details: details.subscribe(),
            gateways: gateway_extension.subscribe(),
        };
        let (zones, zones_out) = slot::channel(Arc::default());
        let slots = Slots { services, gateways, status, notes, zones, details, gateway_extension };
        let updates = watch::all(config, StdRng::from_rng(rng));
        let task = tasks::spawn("Kubernetes source", run(updates, topology, config.cluster.clone(), state, slots));
        Self { source, extension, notes: notes_out, zones: zones_out, _task: task }
    }

    /// The source's outputs.
    #[must_use]
    pub fn source(&self) -> Source {
        self.source.clone()
    }

    #[doc(hidden)]
    pub fn extension(&self) -> Extension {
        self.extension.clone()
    }

    /// The problems to report as Kubernetes Events.
    #[doc(hidden)]
    pub fn notes(&self) -> slot::Receiver<Arc<Notes>> {
        self.notes.clone()
    }
}

/// The senders of the source's outputs.
struct Slots {
    services: Services,
    gateways: slot::Sender<Arc<GatewayObjects>>,
    status: slot::Sender<Arc<SourceStatus>>,
    notes: slot::Sender<Arc<Notes>>,
    zones: slot::Sender<Arc<HashMap<String, ZoneName>>>,
    details: slot::Sender<Arc<Details>>,
    gateway_extension: slot::Sender<Arc<GatewayExtension>>,
}

async fn run(
    updates: watch::Updates,
    mut topology: slot::Receiver<Arc<Topology>>,
    cluster: ClusterName,
    mut state: State,
    slots: Slots,
) {
    let mut updates = updates.ready_chunks(AT_ONCE);
    state.place(topology.borrow_and_update().cluster(&cluster));
    loop {
        let updates = tokio::select! {
            updates = updates.next() => match updates {
                Some(updates) => updates,
                None => return,
            },
            Ok(()) = topology.changed() => {
                state.place(topology.borrow_and_update().cluster(&cluster));
                Vec::new()
            }
        };
        let now = Timestamp::now();
        let nodes_changed = updates.iter().any(|update| matches!(update, Update::Node(_)));
        for update in updates {
            for told in state.take(update, now) {
                tracing::warn!("{told}");
            }
        }
        if nodes_changed {
            publish(&slots.zones, state.node_zones().clone());
        }
        slots.services.edit(|shown| {
            let changed = state.show(shown);
            publish(&slots.details, state.details());
            changed
        });
        if let Some(shown) = state.gateways() {
            publish(&slots.gateway_extension, state.gateway_extension());
            slots.gateways.send_replace(Arc::new(shown));
        }
        publish(&slots.status, state.status());
        publish(&slots.notes, state.notes());
    }
}
