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
use portolan_core::tasks;
use portolan_topology::names::{ClusterName, ZoneName};
use portolan_topology::topology::Topology;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch as slot;
use tokio_util::task::AbortOnDropHandle;

use self::state::{State, Update, Watched};
use super::{Outputs, Senders, Source, publish};
use crate::kube::api::Notes;
pub use crate::kube::api::config::{KubeConfig, LEASE};

/// The maximum number of queued updates that are processed as one batch.
const AT_ONCE: usize = 1024;

/// A running source. Dropping it stops the source.
#[derive(Debug)]
pub struct KubeSource {
    source: Source,
    outputs: Outputs,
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
        let senders = Senders::default();
        publish(&senders.status, state.status());
        let (source, outputs) = (senders.source(), senders.outputs());
        let (notes, notes_out) = slot::channel(Arc::default());
        let (zones, zones_out) = slot::channel(Arc::default());
        let slots = Slots { senders, notes, zones };
        let updates = watch::all(config, StdRng::from_rng(rng));
        let task = tasks::spawn("Kubernetes source", run(updates, topology, config.cluster.clone(), state, slots));
        Self { source, outputs, notes: notes_out, zones: zones_out, _task: task }
    }

    /// The source's outputs.
    #[must_use]
    pub fn source(&self) -> Source {
        self.source.clone()
    }

    #[doc(hidden)]
    pub fn outputs(&self) -> Outputs {
        self.outputs.clone()
    }

    /// The problems to report as Kubernetes Events.
    #[doc(hidden)]
    pub fn notes(&self) -> slot::Receiver<Arc<Notes>> {
        self.notes.clone()
    }
}

/// The senders of the source's outputs.
struct Slots {
    senders: Senders,
    notes: slot::Sender<Arc<Notes>>,
    zones: slot::Sender<Arc<HashMap<String, ZoneName>>>,
}

async fn run(
    updates: watch::Updates,
    mut topology: slot::Receiver<Arc<Topology>>,
    cluster: ClusterName,
    mut state: State,
    Slots { senders, notes, zones }: Slots,
) {
    let mut updates = updates.ready_chunks(AT_ONCE);
    state.set_cluster(topology.borrow_and_update().cluster(&cluster));
    loop {
        let updates = tokio::select! {
            updates = updates.next() => match updates {
                Some(updates) => updates,
                None => return,
            },
            Ok(()) = topology.changed() => {
                state.set_cluster(topology.borrow_and_update().cluster(&cluster));
                Vec::new()
            }
        };
        let now = Timestamp::now();
        let nodes_changed = updates.iter().any(|update| matches!(update, Update::Node(_)));
        for update in updates {
            for line in state.take(update, now) {
                tracing::warn!("{line}");
            }
        }
        if nodes_changed {
            publish(&zones, state.node_zones().clone());
        }
        senders.services.edit(|shown| {
            let changed = state.show(shown);
            publish(&senders.details, state.details());
            senders.addressing.edit(|addressing| addressing.update(shown.synced, state.take_addressing()));
            changed
        });
        if let Some(snapshot) = state.gateways() {
            senders.publish_gateways(Arc::new(snapshot));
        }
        publish(&senders.status, state.status());
        publish(&notes, state.notes());
    }
}
