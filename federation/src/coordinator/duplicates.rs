//! Detects a second control plane that publishes under this cluster's name.
//!
//! A publisher that learns of a higher epoch of its own cluster raises its own above it. After a restart with an empty
//! disk or a change of publisher, that ends the conflict. Two elected publishers outbid each other indefinitely.
//!
//! Only the publishers can distinguish that from repeated restarts, so they report it to replicas and other clusters.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use portolan_topology::view::Liveness;
use tokio::time::Instant;

use super::Coordinator;
use crate::exchange::Entries;

/// A publisher that is outbid this often within [`WINDOW`] has a duplicate.
const OUTBID: usize = 6;
const WINDOW: Duration = Duration::from_secs(60);

/// The topic of the report, in shared state and in gossiped records. It has one entry while there is a duplicate.
const TOPIC: &str = "duplicate";

#[derive(Default)]
pub(super) struct Duplicates {
    /// The last times at which an epoch that this replica was gossiping with was outbid.
    outbid: VecDeque<Instant>,
    reported: bool,
}

impl Duplicates {
    pub(super) fn outbid(&mut self, now: Instant) {
        if self.outbid.len() == OUTBID {
            self.outbid.pop_front();
        }
        self.outbid.push_back(now);
    }

    fn detected(&self, now: Instant) -> bool {
        self.outbid.len() == OUTBID && now.duration_since(self.outbid[0]) < WINDOW
    }
}

impl Coordinator {
    /// Publishes this replica's finding, and updates the fleet from those of all replicas and clusters.
    pub(super) fn report_duplicates(&mut self, now: Instant) {
        let (exchange, detected) = (&self.shared.replicas.exchange, self.duplicates.detected(now));
        if std::mem::replace(&mut self.duplicates.reported, detected) != detected {
            if detected {
                tracing::error!(cluster = %self.shared.cluster, "another control plane publishes under this cluster's name");
            } else {
                tracing::info!("no other control plane publishes under this cluster's name any more");
            }
            let entries = Entries::from_iter(detected.then(|| ("publisher".to_owned(), Bytes::new())));
            exchange.share(TOPIC, entries.clone());
            exchange.gossip(TOPIC, entries);
        }
        let own = detected || exchange.shared().borrow().topic(TOPIC).next().is_some();
        // The records of a silent cluster are kept, but are no longer current.
        let others = self.states.iter().map(|(cluster, state)| {
            (cluster, *state == Liveness::Fresh && self.remote_records.get(cluster, TOPIC).is_some())
        });
        let fleet = self.shared.fleet.borrow().clone();
        for (cluster, duplicated) in others.chain([(&self.shared.cluster, own)]) {
            if fleet.clusters.get(cluster).is_some_and(|status| status.duplicated != duplicated) {
                self.edit_status(cluster, |status| status.duplicated = duplicated);
            }
        }
    }
}
