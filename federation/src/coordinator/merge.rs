//! Passes gossiped values to the merger, and their effects on to followers, the disk and the snapshot.

use portolan_topology::changes::Selection;
use portolan_topology::names::ClusterName;
use tokio::time::Instant;

use super::Coordinator;
use super::state::Merged;
use crate::exchange::EMPTY_SOURCE;
use crate::gossip::node::Change;
use crate::gossip::state::Incoming;
use crate::model::Part;
use crate::{proto, remote};

impl Coordinator {
    pub(super) fn apply(&mut self, change: Change) {
        // Gossip is relayed, so it may carry state of this cluster or of one that has left the topology.
        if let Some(incoming) = change.read().filter(|_| self.detector.monitors(&change.cluster)) {
            self.apply_value(&change.cluster, incoming);
        }
    }

    pub(super) fn apply_value(&mut self, cluster: &ClusterName, incoming: Incoming) {
        let Some(Merged { key, raw, about }) = self.merger.apply(cluster, incoming) else { return };
        if self.role.is_publisher() {
            self.followers.queue(cluster, &key, &raw);
        }
        self.writes.value_changed(cluster, key, raw);
        if about {
            self.note_publisher(cluster);
        }
    }

    /// Reconciles the gossiped state of `cluster` with `all` of its values.
    pub(super) fn reconcile(&mut self, cluster: &ClusterName, all: Vec<Incoming>) {
        if self.merger.reconcile(cluster, all) {
            if self.role.is_publisher() {
                self.followers.queue_full_state(cluster);
            }
            self.writes.all_changed(cluster.clone());
            self.note_publisher(cluster);
        }
    }

    pub(super) fn note_publisher(&mut self, cluster: &ClusterName) {
        let Some(gossip) = self.merger.gossip().get(cluster) else { return };
        if let Some(publisher) = gossip.publisher() {
            self.remember(cluster, publisher);
        }
        self.detector.monitor.reports_failure(cluster, remote::reports_failure(gossip));
    }

    /// Remembers the newest epoch of everything in the data directory, even of clusters not in the topology. A cluster
    /// that returns with an empty disk learns it and outbids it. Otherwise its state would be rejected as older.
    pub(super) fn remember_stored_epochs(&self) {
        for (cluster, epoch) in self.lists.epochs() {
            self.remember(cluster, proto::Publisher { epoch, incarnation: 0 });
        }
        // Gossiped state comes last, because only it has the incarnation.
        for (cluster, gossip) in self.merger.gossip() {
            gossip.publisher().into_iter().for_each(|publisher| self.remember(cluster, publisher));
        }
    }

    fn remember(&self, cluster: &ClusterName, publisher: proto::Publisher) {
        let mut memory = self.memory.0.lock();
        if memory.get(cluster).is_none_or(|known| known.epoch <= publisher.epoch) {
            memory.insert(cluster.clone(), publisher);
        }
    }

    /// Updates the parts of the snapshot that have changed.
    pub(super) fn update_snapshot(&mut self) {
        let (now, all) = (Instant::now(), Selection::all());
        for (cluster, services) in self.merger.changes().filter(|(cluster, _)| self.detector.monitors(cluster)) {
            let gossip = self.merger.gossip().get(cluster);
            self.lists.gossip_changed(cluster, gossip, services.unwrap_or(&all), now);
            self.edit_status(cluster, |status| status.build = gossip.and_then(remote::build));
        }
        if self.merger.update_records() {
            self.shared.replicas.exchange.set_records(self.merger.records());
            let empty = self.merger.records().topic(EMPTY_SOURCE).filter(|(_, it)| !it.is_empty());
            self.lists.set_empty(empty.map(|(cluster, _)| cluster.clone()).collect());
        }
        self.send_pending();
        let detector = &self.detector;
        let liveness =
            |cluster: &ClusterName| Some((*detector.states().get(cluster)?, detector.monitor.last_heard(cluster)));
        self.outputs.hosts.edit(|hosts| self.lists.update_hosts(hosts));
        self.outputs.remote.edit(|snapshot| {
            let parts = self.merger.update_snapshot(snapshot, liveness, now);
            let lists = self.lists.update_snapshot(&mut snapshot.lists).into_iter();
            parts.into_iter().chain(lists.map(|(cluster, port)| Part::List(cluster, port))).collect()
        });
    }
}
