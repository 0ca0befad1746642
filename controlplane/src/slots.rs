//! Waits for the next snapshot from the previous pipeline stage.

use std::future::pending;

use tokio::sync::watch;

/// Waits for the next value. Never returns if the sender has been dropped.
pub(crate) async fn changed<T>(slot: &mut watch::Receiver<T>) {
    if slot.changed().await.is_err() {
        pending().await
    }
}
