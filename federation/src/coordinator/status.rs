//! Keeps the [`Fleet`](crate::fleet::Fleet) up to date: each cluster's build, gossip lag and duplicate publishers.

use std::sync::Arc;

use bytes::Bytes;
use portolan_topology::names::ClusterName;
use tokio::time::Instant;

use super::Coordinator;
use crate::exchange::Entries;
use crate::fleet::ClusterStatus;

/// The topic that reports a duplicate publisher, in shared state and in gossiped records. It has one entry or none.
const TOPIC: &str = "duplicate";

impl Coordinator {
    /// Edits the status of a cluster, and notifies watchers if that changed it.
    pub(super) fn edit_status(&self, cluster: &ClusterName, edit: impl FnOnce(&mut ClusterStatus)) {
        self.shared.fleet.send_if_modified(|fleet| {
            let Some(mut status) = fleet.clusters.get(cluster).cloned() else { return false };
            edit(&mut status);
            let changed = fleet.clusters.get(cluster) != Some(&status);
            if changed {
                Arc::make_mut(fleet).clusters.insert(cluster.clone(), status);
            }
            changed
        });
    }

    /// Gives the fleet an entry for each cluster of the topology, and no others.
    pub(super) fn list_fleet(&self) {
        self.shared.fleet.send_modify(|fleet| {
            let entry = |name: &ClusterName| (name.clone(), fleet.clusters.get(name).cloned().unwrap_or_default());
            let clusters = self.detector.states().keys().chain([&self.shared.cluster]).map(entry).collect();
            Arc::make_mut(fleet).clusters = clusters;
        });
    }

    /// Combines the builds of this cluster's replicas, and publishes the result if it changed.
    pub(super) fn combine_builds(&mut self) {
        let others = self.shared.replicas.known().into_iter().filter(|(node, _)| *node != self.shared.node);
        if self.builds.combine(others.map(|(node, _)| node)) {
            self.edit_status(&self.shared.cluster, |status| status.build = Some(self.builds.combined().clone()));
            self.publication.pending = true;
        }
    }

    /// Since when `cluster` has been lagging, if it is.
    pub(super) fn lagging_since(&self, cluster: &ClusterName) -> Option<Instant> {
        self.shared.fleet.borrow().clusters.get(cluster)?.lagging_since
    }

    /// Records whether `cluster` is lagging. The start time stays the same until the lag ends.
    pub(super) fn set_lagging(&self, cluster: &ClusterName, since: Option<Instant>) {
        match (self.lagging_since(cluster), since) {
            (None, Some(_)) => {
                tracing::warn!(%cluster, "cluster is lagging: its heartbeats arrive, but its state is out of date")
            }
            (Some(_), None) => tracing::info!(%cluster, "cluster is no longer reported as lagging"),
            _ => return,
        }
        self.edit_status(cluster, |status| status.lagging_since = since);
    }

    /// Publishes whether this replica has a duplicate, and updates the fleet from the reports of all replicas and clusters.
    pub(super) fn report_duplicates(&mut self, now: Instant) {
        let (exchange, (detected, changed)) = (&self.shared.replicas.exchange, self.role.duplicates.check(now));
        if changed {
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
        let others = self.detector.states().keys().map(|cluster| {
            (cluster, self.detector.is_fresh(cluster) && self.merger.records().get(cluster, TOPIC).is_some())
        });
        let fleet = self.shared.fleet.borrow().clone();
        for (cluster, duplicated) in others.chain([(&self.shared.cluster, own)]) {
            if fleet.clusters.get(cluster).is_some_and(|status| status.duplicated != duplicated) {
                self.edit_status(cluster, |status| status.duplicated = duplicated);
            }
        }
    }
}
