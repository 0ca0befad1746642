//! The other plans that a topic's resources are built from: those of its routes' backends, or of a stable backend.

use std::collections::HashMap;
use std::sync::Arc;

use portolan_core::catalog::call::{Call, Lookup};
use portolan_core::catalog::model::Answers;
use portolan_core::catalog::served::Catalog;
use portolan_core::tasks::Tasks;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

/// Catalog subscriptions, each with the task that reports its changes.
#[derive(Default)]
pub(super) struct Backends(HashMap<Call, (Answers, AbortOnDropHandle<()>)>);

impl Backends {
    /// Runs `compute`, and then subscribes to exactly the calls that it looked up. `changed` is notified of later answers.
    pub(super) fn follow<R>(
        &mut self,
        catalog: &dyn Catalog,
        tasks: &Tasks,
        changed: &Arc<Notify>,
        compute: impl FnOnce(Lookup<'_>) -> R,
    ) -> R {
        let mut before = std::mem::take(&mut self.0);
        let subscribe = |call: &Call| {
            let answers = catalog.answers_to(call.clone());
            let (mut follower, changed) = (answers.clone(), changed.clone());
            let follow = async move {
                loop {
                    follower.changed().await;
                    changed.notify_one();
                }
            };
            (answers, tasks.spawn_finite("route backend watch", follow))
        };
        compute(&mut |call| {
            let held = self.0.entry(call.clone());
            held.or_insert_with(|| before.remove(call).unwrap_or_else(|| subscribe(call))).0.latest()
        })
    }
}
