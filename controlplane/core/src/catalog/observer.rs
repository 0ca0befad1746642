//! Lets events and metrics follow what the catalog serves.

use std::sync::Arc;
use std::time::Duration;

use super::core::PlanKey;
use super::model::ServedService;

/// A change of what is served.
#[derive(Debug, Clone)]
pub struct Replanned {
    pub key: PlanKey,
    /// `None` for a first answer.
    pub before: Option<Arc<ServedService>>,
    pub after: Arc<ServedService>,
    /// The time between the catalog receiving the cause and starting this batch.
    pub(crate) waited: Duration,
}

/// Called under the catalog's lock, so implementations must not block.
pub trait Observer: Send + Sync {
    /// The changes of one service, before its subscribers are woken.
    fn replanned(&self, changes: &[Replanned]);
    /// A batch of planning took this long.
    fn planned(&self, took: Duration);
}
