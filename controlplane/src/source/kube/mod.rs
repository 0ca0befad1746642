//! The `kube` source: watches a cluster's API server. Of each object only what counts is kept, in [`project`]ed form;
//! [`state`] joins the projections, and [`watch`] gets them and gets over whatever breaks.
//!
//! What was seen last stands while the API server is away or refuses. A listing counts once it is complete: until then
//! nothing goes for being absent.

mod gateways;
mod project;
mod state;
mod strays;
mod watch;

use std::collections::HashMap;
use std::sync::Arc;

use futures::StreamExt;
use jiff::Timestamp;
use portolan_topology::names::{ClusterName, ZoneName};
use portolan_topology::topology::Topology;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch as slot;
use tokio_util::task::AbortOnDropHandle;

use self::state::{State, Update, Watched};
use super::{Extension, Services, Source, SourceStatus, publish};
use crate::catalog::details::Details;
use crate::gateway_model::extension::Extension as GatewayExtension;
use crate::gateway_model::objects::GatewayObjects;
use crate::kube::api::Notes;
pub use crate::kube::api::config::{KubeConfig, LEASE};
use crate::tasks;

/// How many changes are taken together when more are waiting: a relist is one.
const AT_ONCE: usize = 1024;

/// A running source; dropping it ends it.
#[derive(Debug)]
pub struct KubeSource {
    source: Source,
    extension: Extension,
    notes: slot::Receiver<Arc<Notes>>,
    /// The zone of each Node.
    pub(crate) zones: slot::Receiver<Arc<HashMap<String, ZoneName>>>,
    _task: AbortOnDropHandle<()>,
}

// Part of the public API. The locks around the changed keys hide it from the compiler, but a panic leaves those sets valid.
impl std::panic::UnwindSafe for KubeSource {}
impl std::panic::RefUnwindSafe for KubeSource {}

impl KubeSource {
    /// Starts watching. The API server may be away, and come. `topology` says which zones the cluster has.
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

    /// What it shows.
    #[must_use]
    pub fn source(&self) -> Source {
        self.source.clone()
    }

    pub(crate) fn extension(&self) -> Extension {
        self.extension.clone()
    }

    /// What the owners of objects should be told.
    pub(crate) fn notes(&self) -> slot::Receiver<Arc<Notes>> {
        self.notes.clone()
    }
}

/// Where what is known goes.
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
