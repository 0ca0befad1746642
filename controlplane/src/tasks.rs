//! Spawns the control plane's background tasks, each in a tracing span with its name.

use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;

/// The tasks of one control plane.
#[derive(Debug, Clone)]
pub(crate) struct Tasks;

/// Runs `task` until the handle is dropped.
pub(crate) fn spawn(name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(task.instrument(tracing::debug_span!("task", name))))
}

pub(crate) use spawn as spawn_file_reader;

impl Tasks {
    /// The tasks that the caller belongs to.
    pub(crate) fn current() -> Self {
        Self
    }

    /// Like [`spawn`], for a task that returns when its input closes.
    pub(crate) fn spawn_finite(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> AbortOnDropHandle<()> {
        spawn(name, task)
    }
}
