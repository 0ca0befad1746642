//! Polling in real time, for state that has no event to wait for.

use std::time::Duration;

use portolan_controlplane::Running;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::{LIMIT, get_json};

/// Calls `read` until its value satisfies `holds`. After `limit`, the error is the last value, if any.
pub(crate) async fn poll<T>(
    limit: Duration,
    mut read: impl AsyncFnMut() -> T,
    holds: impl Fn(&T) -> bool,
) -> Result<T, Option<T>> {
    let mut last = None;
    let polling = async {
        loop {
            match read().await {
                value if holds(&value) => return value,
                value => last = Some(value),
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(limit, polling).await.map_err(|_| last)
}

pub(crate) async fn until(limit: Duration, what: &str, condition: impl AsyncFnMut() -> bool) {
    assert!(poll(limit, condition, |met| *met).await.is_ok(), "timed out waiting until {what}");
}

/// Polls an admin route for at most [`LIMIT`], and returns the first response that satisfies `holds`.
pub(crate) async fn until_json(running: &Running, path: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let found = poll(LIMIT, async || get_json(running, path).await, holds).await;
    found.unwrap_or_else(|last| panic!("timed out waiting until {what}; {path}: {}", last.unwrap_or_default()))
}
