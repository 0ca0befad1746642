//! A client's state for each resource, as status reports show it.

use std::sync::Arc;

use serde::Serialize;
use tokio::time::Instant;

use crate::resources::Encoded;

/// The sync state of a subscription or of one resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum SyncState {
    /// Nothing was sent yet.
    NotSent,
    /// The client accepted what was sent last.
    Synced,
    /// The client has not yet ACKed or NACKed the last response.
    Stale,
    /// The client NACKed the current content.
    Nacked,
}

/// A client's state for one resource.
#[derive(Debug, Clone, PartialEq)]
pub struct Holding {
    /// Its name.
    pub name: Arc<str>,
    /// The sync state.
    pub state: SyncState,
    /// The content that the client last ACKed. `None` if there is none, or if its removal was sent.
    pub accepted: Option<Encoded>,
    /// When the client ACKed that content. `None` if it did so on an earlier stream.
    pub accepted_at: Option<Instant>,
    /// The current content, if the client NACKed it.
    pub refused: Option<Encoded>,
    /// Whether the resource is known not to exist.
    pub absent: bool,
}
