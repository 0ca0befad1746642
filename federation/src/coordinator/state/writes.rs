//! Decides what to write to the data directory, and what to write again after a failure.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use portolan_topology::names::ClusterName;
use tokio::time::Instant;

use crate::disk::Journal;
use crate::gossip::key::Key;
use crate::gossip::state::GossipStates;
use crate::lists::cache::ListKey;
use crate::store::{GossipWrite, Record, Records};

/// The shortest time between two writes of a cluster in which only demand has changed. Each write costs several disk blocks.
const DEMAND_EVERY: Duration = Duration::from_secs(10);

/// The values of a cluster that are newer than its record; `None` if the record must be written whole.
type Unsaved = Option<BTreeMap<Key, Bytes>>;

/// The inventory is a hash over the other values, so it changes with demand.
fn is_only_demand(unsaved: &Unsaved) -> bool {
    let is_demand = |key: &Key| match key {
        Key::Record(record) => record.0 == crate::exchange::TRAFFIC,
        _ => matches!(key, Key::Demand(..) | Key::Inventory),
    };
    unsaved.as_ref().is_some_and(|new| new.keys().all(is_demand))
}

/// Removes the changes that are to be written now.
fn take_due(
    unsaved: &mut BTreeMap<ClusterName, Unsaved>,
    demand_saved: &mut BTreeMap<ClusterName, Instant>,
    now: Instant,
) -> BTreeMap<ClusterName, Unsaved> {
    demand_saved.retain(|_, at| now < *at + DEMAND_EVERY);
    let due = unsaved.extract_if(.., |cluster, new| {
        if !is_only_demand(new) {
            demand_saved.remove(cluster);
            return true;
        }
        let is_due = !demand_saved.contains_key(cluster);
        demand_saved.entry(cluster.clone()).or_insert(now);
        is_due
    });
    due.collect()
}

/// A write to perform.
pub(crate) struct Write {
    pub(crate) records: Vec<Record>,
    pub(crate) gossip: Vec<GossipWrite>,
    pub(crate) contents: Contents,
}

/// What is unsaved again if a write fails.
#[derive(Default)]
pub(crate) struct Contents {
    clusters: BTreeSet<ClusterName>,
    lists: BTreeSet<ListKey>,
    epoch: bool,
}

/// A finished write.
pub(crate) struct Saved {
    pub(crate) contents: Contents,
    pub(crate) outcome: io::Result<Vec<(ClusterName, Journal)>>,
}

#[derive(Default)]
pub(crate) struct Writes {
    /// Clusters whose gossiped state is newer than their record on disk.
    unsaved: BTreeMap<ClusterName, Unsaved>,
    /// When each cluster's last write was, if it is recent and held only demand.
    demand_saved: BTreeMap<ClusterName, Instant>,
    /// The clusters whose record this process has begun to write.
    written: BTreeSet<ClusterName>,
    /// The writers of those records, except while they write.
    journals: BTreeMap<ClusterName, Journal>,
    pub(crate) epoch_unsaved: bool,
    /// Whether the last write failed.
    failed: bool,
}

impl Writes {
    pub(crate) fn value_changed(&mut self, cluster: &ClusterName, key: Key, raw: Bytes) {
        // The first write of a record is whole, so until then its values need not be collected.
        let changes = || self.written.contains(cluster).then(BTreeMap::new);
        if let Some(unsaved) = self.unsaved.entry(cluster.clone()).or_insert_with(changes) {
            unsaved.insert(key, raw);
        }
    }

    /// Marks the record of `cluster` to be written whole.
    pub(crate) fn all_changed(&mut self, cluster: ClusterName) {
        self.unsaved.insert(cluster, None);
    }

    /// Takes what is due, together with the unsaved lists and their records. `None` if there is nothing to write.
    pub(crate) fn take(
        &mut self,
        states: &GossipStates,
        (lists, mut records): (BTreeSet<ListKey>, Vec<Record>),
        newest_epoch: u64,
        now: Instant,
    ) -> Option<Write> {
        let epoch = std::mem::take(&mut self.epoch_unsaved);
        let unsaved = take_due(&mut self.unsaved, &mut self.demand_saved, now);
        let mut gossip = Vec::new();
        for (cluster, new) in &unsaved {
            let Some(all) = states.get(cluster) else { continue };
            self.written.insert(cluster.clone());
            let journal = self.journals.remove(cluster).unwrap_or_else(|| Records::gossip_journal(cluster));
            let new = new.as_ref().filter(|_| !journal.needs_whole());
            let bytes = new.map_or_else(
                || Records::encode_gossip(all.raw()),
                |new| Records::encode_gossip(new.iter().map(|(key, raw)| (key, &raw[..]))),
            );
            gossip.push(GossipWrite { cluster: cluster.clone(), journal, whole: new.is_none(), bytes });
        }
        records.extend(epoch.then(|| Records::epoch_record(newest_epoch)));
        if records.is_empty() && gossip.is_empty() {
            return None;
        }
        Some(Write { records, gossip, contents: Contents { clusters: unsaved.into_keys().collect(), lists, epoch } })
    }

    /// Takes a write of only the epoch.
    pub(crate) fn take_epoch(&mut self, epoch: u64) -> Write {
        self.epoch_unsaved = false;
        let contents = Contents { epoch: true, ..Contents::default() };
        Write { records: vec![Records::epoch_record(epoch)], gossip: Vec::new(), contents }
    }

    /// Handles the end of a write, and returns the lists that are unsaved again.
    pub(crate) fn finish(&mut self, saved: Saved) -> BTreeSet<ListKey> {
        // Retried every second, so only a change is logged.
        match (std::mem::replace(&mut self.failed, saved.outcome.is_err()), &saved.outcome) {
            (false, Err(error)) => {
                tracing::warn!(%error, "cannot write remote state to the data directory; serving it from memory")
            }
            (true, Ok(_)) => tracing::info!("remote state is written to the data directory again"),
            _ => {}
        }
        if let Ok(journals) = saved.outcome {
            self.journals.extend(journals);
            return BTreeSet::new();
        }
        let Contents { clusters, lists, epoch } = saved.contents;
        self.epoch_unsaved |= epoch;
        clusters.into_iter().for_each(|cluster| self.all_changed(cluster));
        lists
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn demand_alone_is_written_every_ten_seconds_and_anything_else_at_once() {
        let (mut unsaved, mut demand_saved, start) = (BTreeMap::new(), BTreeMap::new(), Instant::now());
        let mut written = |second, keys: &[Key]| {
            let new: &mut Unsaved = unsaved.entry("b".parse().unwrap()).or_insert_with(|| Some(BTreeMap::new()));
            new.as_mut().unwrap().extend(keys.iter().map(|key| (key.clone(), Bytes::new())));
            let due = take_due(&mut unsaved, &mut demand_saved, start + Duration::from_secs(second));
            due.into_values().flatten().flatten().count()
        };
        let demand = |service: &str| Key::Demand(service.parse().unwrap(), None);
        assert_eq!(written(0, &[demand("a.shop")]), 1);
        assert_eq!(written(1, &[demand("a.shop"), Key::Inventory]), 0);
        assert_eq!(written(9, &[demand("b.shop")]), 0);
        assert_eq!(written(10, &[]), 3);
        assert_eq!(written(11, &[demand("a.shop"), Key::About]), 2);
        assert_eq!(written(12, &[demand("a.shop")]), 1);
    }
}
