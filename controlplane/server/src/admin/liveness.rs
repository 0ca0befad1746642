//! Liveness: whether every pipeline stage makes progress. It depends on nothing outside the process, since a restart does
//! not help with an unreachable peer or API server, or with a slow or full disk.

use std::sync::Arc;
use std::time::Duration;

use portolan_core::tasks::Tasks;
use portolan_federation::Federation;

/// A stage that makes no progress for this long is stalled. A healthy one takes milliseconds per step.
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// Finds stalled stages without taking any of their locks.
#[derive(Clone)]
pub struct Liveness {
    pub(crate) tasks: Tasks,
    pub(crate) federation: Arc<Federation>,
}

impl Liveness {
    /// The stalled stages, and for how long each has been.
    pub fn stalled(&self) -> Vec<(&'static str, Duration)> {
        let mut stages = self.tasks.running();
        stages.push(("federation coordinator", self.federation.stalled_for()));
        stages.retain(|(_, stalled_for)| *stalled_for >= STALLED_AFTER);
        stages
    }
}
