//! Keeps the [`Fleet`](crate::fleet::Fleet) up to date: each cluster's build, and whether its gossiped state lags.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_topology::names::ClusterName;
use tokio::time::Instant;

use super::Coordinator;
use crate::fleet::{Build, ClusterStatus};
use crate::gossip::lag::Lag;
use crate::gossip::node::Seen;
use crate::liveness::SUSPECT_AFTER;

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
    pub(super) fn list_fleet(&mut self) {
        self.lags.retain(|cluster, _| self.states.contains_key(cluster));
        self.shared.fleet.send_modify(|fleet| {
            let entry = |name: &ClusterName| (name.clone(), fleet.clusters.get(name).cloned().unwrap_or_default());
            let clusters = self.states.keys().chain([&self.shared.cluster]).map(entry).collect();
            Arc::make_mut(fleet).clusters = clusters;
        });
    }

    /// Combines the builds of this cluster's replicas, and publishes the result if it changed.
    pub(super) fn combine_builds(&mut self) {
        let others = self.shared.replicas.known().into_iter().filter(|(node, _)| *node != self.shared.node);
        let build = others.fold(Build::own(), |build, (node, _)| build.with(self.replica_builds.get(&node)));
        if build != self.build {
            self.edit_status(&self.shared.cluster, |status| status.build = Some(build.clone()));
            self.build = build;
            self.republish = true;
        }
    }

    /// Samples every cluster's lag. A follower has no gossip of its own: it keeps what its publisher reports, while that
    /// is recent.
    pub(super) fn sample_lag(&mut self, seen: &[Seen], now: Instant) {
        if self.followed.states(now).is_some() {
            self.lags.clear();
            return;
        }
        let mut seen: Vec<_> = seen.iter().collect();
        seen.sort_by_key(|seen| seen.publisher.epoch);
        let newest: BTreeMap<_, _> = seen.into_iter().map(|seen| (&seen.cluster, seen)).collect();
        for cluster in self.states.keys() {
            let heard = self.monitor.last_heard(cluster).is_some_and(|at| now.duration_since(at) < SUSPECT_AFTER);
            let since = if heard {
                let seen = newest.get(cluster).copied();
                let merged = seen.filter(|seen| seen.version > 0).is_none_or(|seen| {
                    let gossip = self.gossip.get(cluster);
                    gossip.is_some_and(|gossip| {
                        gossip.publisher() == Some(seen.publisher) && !gossip.contradicts_inventory()
                    })
                });
                self.lags.entry(cluster.clone()).or_insert_with(|| Lag::new(now)).sample(seen, merged, now)
            } else {
                self.lags.remove(cluster);
                None
            };
            self.set_lagging(cluster, since);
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
}
