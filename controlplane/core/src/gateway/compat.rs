//! Converts the released [`GatewayObjects`], which has no namespace selectors or BackendTLSPolicies, to a [`Snapshot`].

use std::sync::Arc;

use tokio::sync::watch;

use super::listeners::Certificates;
use super::objects::GatewayObjects;
use super::plan::{Backend, Known};
use super::planner::{Planned, plan_snapshot};
use super::snapshot::Snapshot;
use crate::tasks::Tasks;

/// Plans all Gateways and routes. `known` looks up a backend's state.
#[must_use]
pub fn plan(objects: &GatewayObjects, certificates: &Certificates, known: impl Fn(&Backend) -> Known) -> Planned {
    plan_snapshot(&snapshot(Arc::new(objects.clone())), certificates, known)
}

/// Converts each value of `objects`, until its sender or all receivers of the result are dropped.
pub fn snapshots(mut objects: watch::Receiver<Arc<GatewayObjects>>) -> watch::Receiver<Arc<Snapshot>> {
    let (sender, receiver) = watch::channel(snapshot(objects.borrow_and_update().clone()));
    let task = async move {
        loop {
            tokio::select! {
                changed = objects.changed() => if changed.is_err() { return },
                () = sender.closed() => return,
            }
            sender.send_replace(snapshot(objects.borrow_and_update().clone()));
        }
    };
    Tasks::current().spawn_finite("gateway objects", task).detach();
    receiver
}

fn snapshot(objects: Arc<GatewayObjects>) -> Arc<Snapshot> {
    Arc::new(Snapshot { objects, ..Snapshot::default() })
}
