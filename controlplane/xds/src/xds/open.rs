//! The interface to an open stream, and the task that notifies streams of topology changes and closes stalled ones.

use std::sync::{Arc, Weak};
use std::time::Duration;

use portolan_core::tasks::changed;
use portolan_topology::topology::Topology;
use tokio::sync::watch;
use tokio::time::Instant;

use super::clients::ClientState;
use super::counters::count;
use super::protocol::holding::Holding;
use super::server::Shared;
use crate::resources::Kind;
use crate::xds_common::locality::NodeZones;

/// How often streams are checked for stalls.
const CHECK: Duration = Duration::from_secs(5);

/// An open stream of either protocol variant.
pub(super) trait OpenStream: Send + Sync {
    /// The topology or the zone of a Node has changed.
    fn topology_moved(&self);
    /// The client's details and subscription status. `None` before the first request, and after a stall.
    fn shown(&self, now: Instant) -> Option<ClientState>;
    /// The client's state for each resource. `None` in the same cases as `shown`.
    fn holdings(&self) -> Option<Vec<(Kind, Vec<Holding>)>>;
    /// Drops the stream's state if the client has not read for too long. Returns whether it did.
    fn cut_if_stalled(&self) -> bool;
}

/// Notifies open streams of topology and zone changes, and closes stalled streams, until the server is dropped.
pub(super) async fn tend(server: Weak<Shared>, mut topology: watch::Receiver<Arc<Topology>>, mut zones: NodeZones) {
    let mut checks = tokio::time::interval(CHECK);
    loop {
        let moved = tokio::select! {
            () = changed(&mut topology) => true,
            () = changed(&mut zones) => true,
            _ = checks.tick() => false,
        };
        let Some(server) = server.upgrade() else { return };
        for stream in server.clients.all() {
            if moved {
                stream.topology_moved();
            } else if stream.cut_if_stalled() {
                count(&server.counters.stalled_streams);
            }
        }
    }
}
