//! The other plans that a topic's resources are built from: those of its routes' backends, or of a stable backend.

use std::task::Waker;

use portolan_core::catalog::call::{Call, Lookup};
use portolan_core::catalog::model::Answers;
use portolan_core::catalog::served::Catalog;
use portolan_topology::flat_map::FlatMap;

#[derive(Default)]
pub(super) struct Backends(FlatMap<Call, Answers>);

impl Backends {
    /// Runs `compute`, and then subscribes to exactly the calls that it looked up. Later answers wake `changed`.
    pub(super) fn follow<R>(
        &mut self,
        catalog: &dyn Catalog,
        changed: &Waker,
        compute: impl FnOnce(Lookup<'_>) -> R,
    ) -> R {
        let mut before = std::mem::take(&mut self.0);
        compute(&mut |call| {
            let subscribe = || catalog.answers_to(call.clone()).waking(changed);
            self.0.get_or_insert_with(call, || before.remove(call).unwrap_or_else(subscribe)).latest()
        })
    }
}
