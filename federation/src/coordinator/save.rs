//! Persists gossiped state, lists and the epoch. One background write runs at a time, so a slow disk blocks nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use portolan_topology::names::ClusterName;
use tokio::time::Instant;

use super::Coordinator;
use crate::disk::Journal;
use crate::gossip::key::Key;
use crate::lists::cache::ListKey;
use crate::store::{GossipWrite, Records};
use crate::supervisor::joined;

/// The shortest time between two writes of a cluster in which only demand has changed. Each write costs several disk blocks.
const DEMAND_EVERY: Duration = Duration::from_secs(10);

/// The values of a cluster that are newer than its record; `None` if the record must be written whole.
pub(super) type Unsaved = Option<BTreeMap<Key, Bytes>>;

/// The inventory is a hash over the other values, so it changes with demand.
fn is_only_demand(unsaved: &Unsaved) -> bool {
    unsaved.as_ref().is_some_and(|new| new.keys().all(|key| matches!(key, Key::Demand(..) | Key::Inventory)))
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

/// The contents and outcome of a write.
pub(super) struct Saved {
    gossip: BTreeSet<ClusterName>,
    lists: BTreeSet<ListKey>,
    /// Whether the write included the epoch.
    epoch: bool,
    outcome: io::Result<Vec<(ClusterName, Journal)>>,
}

impl Coordinator {
    pub(super) fn save(&mut self) {
        if !self.saving.is_empty() {
            return;
        }
        let epoch = std::mem::take(&mut self.epoch_unsaved);
        let unsaved = take_due(&mut self.unsaved, &mut self.demand_saved, Instant::now());
        let mut gossip = Vec::new();
        for (cluster, new) in &unsaved {
            let Some(all) = self.gossip.get(cluster) else { continue };
            let journal = self.journals.remove(cluster).unwrap_or_else(|| Records::gossip_journal(cluster));
            let new = new.as_ref().filter(|_| !journal.needs_whole());
            let bytes = new.map_or_else(
                || Records::encode_gossip(all.raw()),
                |new| Records::encode_gossip(new.iter().map(|(key, raw)| (key, &raw[..]))),
            );
            gossip.push(GossipWrite { cluster: cluster.clone(), journal, whole: new.is_none(), bytes });
        }
        let (lists, mut records) = self.lists.unsaved();
        records.extend(epoch.then(|| Records::epoch_record(self.leadership.newest().epoch)));
        if records.is_empty() && gossip.is_empty() {
            return;
        }
        let (store, clusters) = (self.records.clone(), unsaved.into_keys().collect());
        self.saving.spawn(async move {
            Saved { outcome: store.write(records, gossip).await, gossip: clusters, lists, epoch }
        });
    }

    /// Writes the epoch now. If this is cancelled, the epoch is still written in the background.
    pub(super) async fn save_epoch(&mut self) {
        self.epoch_unsaved = true;
        // A write in progress may hold a lower epoch.
        self.finish_saving().await;
        self.epoch_unsaved = false;
        let (store, record) = (self.records.clone(), Records::epoch_record(self.leadership.newest().epoch));
        self.saving.spawn(async move {
            Saved {
                outcome: store.write(vec![record], Vec::new()).await,
                gossip: [].into(),
                lists: [].into(),
                epoch: true,
            }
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
            (true, Ok(_)) => tracing::info!("remote state is written to the data directory again"),
            _ => {}
        }
        match saved.outcome {
            Ok(journals) => self.journals.extend(journals),
            Err(_) => {
                self.epoch_unsaved |= saved.epoch;
                self.unsaved.extend(saved.gossip.into_iter().map(|cluster| (cluster, None)));
                self.lists.save_again(saved.lists);
            }
        }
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
