//! What the coordinator knows, to the disk: facts, lists and the epoch. At most one write at a time: a slow disk holds up nobody.

use std::collections::BTreeSet;
use std::io;

use portolan_topology::names::ClusterName;

use super::Coordinator;
use crate::lists::keep::ListKey;
use crate::store::Records;
use crate::supervisor::joined;

/// What was written, and how that went.
pub(super) struct Saved {
    facts: BTreeSet<ClusterName>,
    lists: BTreeSet<ListKey>,
    /// Whether the epoch is among it.
    epoch: bool,
    outcome: io::Result<()>,
}

impl Coordinator {
    pub(super) fn save(&mut self) {
        if !self.saving.is_empty() {
            return;
        }
        let epoch = std::mem::take(&mut self.epoch_unsaved);
        let unsaved = std::mem::take(&mut self.unsaved);
        let facts = unsaved.iter().filter_map(|cluster| Some(Records::facts_record(cluster, self.facts.get(cluster)?)));
        // The epoch comes first: a disk that is nearly full may have room for that.
        let first = epoch.then(|| Records::epoch_record(self.tenure.newest().epoch));
        let mut records: Vec<_> = first.into_iter().chain(facts).collect();
        let topology = self.shared.topology.borrow().clone();
        let (lists, list_records) = self.lists.unsaved(|cluster| Some(topology.cluster(cluster)?.region.clone()));
        records.extend(list_records);
        if records.is_empty() {
            return;
        }
        let store = self.records.clone();
        self.saving.spawn(async move { Saved { outcome: store.write(records).await, facts: unsaved, lists, epoch } });
    }

    /// Writes the epoch now. If this is cancelled, the epoch is still written in the background.
    pub(super) async fn save_epoch(&mut self) {
        self.epoch_unsaved = true;
        // A write in progress may hold a lower epoch.
        self.finish_saving().await;
        self.epoch_unsaved = false;
        let (store, record) = (self.records.clone(), Records::epoch_record(self.tenure.newest().epoch));
        self.saving.spawn(async move {
            Saved { outcome: store.write(vec![record]).await, facts: [].into(), lists: [].into(), epoch: true }
        });
        self.finish_saving().await;
    }

    async fn finish_saving(&mut self) {
        while let Some(saved) = self.saving.join_next().await {
            joined(saved).into_iter().for_each(|saved| self.saved(saved));
        }
    }

    pub(super) fn saved(&mut self, saved: Saved) {
        // Retried every second, so only a change is logged.
        match (std::mem::replace(&mut self.save_failed, saved.outcome.is_err()), &saved.outcome) {
            (false, Err(error)) => {
                tracing::warn!(%error, "cannot write remote state to the data directory; serving it from memory")
            }
            (true, Ok(())) => tracing::info!("remote state is written to the data directory again"),
            _ => {}
        }
        if saved.outcome.is_err() {
            self.epoch_unsaved |= saved.epoch;
            self.unsaved.extend(saved.facts);
            self.lists.save_again(saved.lists);
        }
    }
}
