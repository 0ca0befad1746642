//! What the coordinator knows, to the disk: facts, lists and the epoch. At most one write at a time: a slow disk holds up nobody.

use std::collections::BTreeSet;
use std::io;

use portolan_topology::names::ClusterName;

use super::Coordinator;
use crate::lists::keep::ListKey;
use crate::store::Records;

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

    pub(super) fn saved(&mut self, saved: Saved) {
        if let Err(error) = saved.outcome {
            tracing::warn!(%error, "what is known of other clusters cannot be written; it is served from memory");
            self.epoch_unsaved |= saved.epoch;
            self.unsaved.extend(saved.facts);
            self.lists.save_again(saved.lists);
        }
    }
}
