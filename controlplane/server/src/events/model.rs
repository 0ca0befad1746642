//! An event, as the admin API returns it.

use jiff::Timestamp;
use portolan_topology::names::{ClusterName, NodeName, ServiceId};
use serde::{Deserialize, Serialize};

/// The kinds of events. On the wire a kind is a string, so that later versions can add more.
pub mod kind {
    pub const SHIFT: &str = "shift";
    pub(crate) const CLUSTER: &str = "cluster";
    pub(crate) const PATH: &str = "path";
    pub(crate) const OUTAGE: &str = "outage";
    pub(crate) const POLICY: &str = "policy";
    pub(crate) const OVERRIDE: &str = "override";
    pub(crate) const TOPOLOGY: &str = "topology";
    pub(crate) const NACK: &str = "nack";
    pub(crate) const START: &str = "start";
    pub(crate) const ALL: [&str; 9] = [SHIFT, CLUSTER, PATH, OUTAGE, POLICY, OVERRIDE, TOPOLOGY, NACK, START];
}

/// The response of `GET /api/v1/events`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Events {
    pub(crate) cluster: ClusterName,
    pub(crate) node: NodeName,
    /// Pass it as `after` to get only later events and updates.
    pub cursor: u64,
    /// Whether older events were left out because of `limit`.
    pub truncated: bool,
    pub events: Vec<Event>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    /// Stays the same when the event is updated. 0 until it is in the history.
    pub id: u64,
    /// The times of the first and the last change that the event covers.
    pub at: Timestamp,
    pub until: Timestamp,
    /// Whether it may still be updated.
    pub ongoing: bool,
    pub kind: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    pub message: String,
    /// Sorted. Empty if the event is not about particular services.
    pub services: Vec<ServiceId>,
    pub moves: Vec<Move>,
}

/// How the traffic of one source locality moved, for all services with the same change of shares.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Move {
    pub source: String,
    pub service_count: usize,
    pub shares: Vec<Share>,
}

/// A destination's share, in percent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Share {
    pub destination: String,
    pub before: u8,
    pub after: u8,
}

/// The longest message, in bytes. Clients and users supply part of the text.
const MAX_MESSAGE: usize = 600;

impl Event {
    pub(super) fn new(kind: &str, mut message: String, at: Timestamp) -> Self {
        if message.len() > MAX_MESSAGE {
            message.truncate(message.floor_char_boundary(MAX_MESSAGE));
            message.push('…');
        }
        let (kind, services, moves) = (kind.to_owned(), Vec::new(), Vec::new());
        Self { id: 0, at, until: at, ongoing: false, kind, cause: None, message, services, moves }
    }
}
