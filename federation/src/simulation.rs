//! Lets a simulation keep all work on one thread, so that the order of events follows from its seed.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::task::JoinHandle;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// From now on, this process runs blocking work as ordinary tasks, and polls files instead of watching them.
pub fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

#[must_use]
pub fn is_enabled() -> bool {
    IS_ENABLED.load(Ordering::Relaxed)
}

/// Runs slow `work` off the runtime's threads, except in a simulation. A control plane uses no other threads.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    if is_enabled() { tokio::spawn(async { work() }) } else { tokio::task::spawn_blocking(work) }
}
