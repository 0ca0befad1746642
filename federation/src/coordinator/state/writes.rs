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
/// Collected changes take four times the memory of their record. So beyond this number, and a quarter of the record's values,
/// the record is written whole.
const MANY_CHANGES: usize = 1024;
/// A write takes no further cluster once it has this many bytes, so that not all records are in memory together.
const WRITE_BYTES: usize = 1 << 20;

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
    /// Earlier changes that did not fit into the last write.
    due: BTreeMap<ClusterName, Unsaved>,
    /// When each cluster's last write was, if it is recent and held only demand.
    demand_saved: BTreeMap<ClusterName, Instant>,
    /// The clusters whose record this process has begun to write, each with its number of values when it was last whole.
    written: BTreeMap<ClusterName, usize>,
    /// The writers of those records, except while they write.
    journals: BTreeMap<ClusterName, Journal>,
    pub(crate) epoch_unsaved: bool,
    /// Whether the last write failed.
    failed: bool,
}

impl Writes {
    pub(crate) fn value_changed(&mut self, cluster: &ClusterName, key: Key, raw: Bytes) {
        // The first write of a record is whole, so until then its values need not be collected.
        let written = self.written.get(cluster);
        let unsaved = self.unsaved.entry(cluster.clone()).or_insert_with(|| written.map(|_| BTreeMap::new()));
        unsaved.take_if(|new| {
            new.insert(key, raw);
            new.len() > written.map_or(0, |values| values / 4).max(MANY_CHANGES)
        });
    }

    /// Whether the last write left out something that is due.
    pub(crate) fn has_more(&self) -> bool {
        !self.due.is_empty()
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
        if self.due.is_empty() {
            self.due = take_due(&mut self.unsaved, &mut self.demand_saved, now);
        }
        let (mut gossip, mut size) = (Vec::new(), 0);
        while size < WRITE_BYTES
            && let Some((cluster, new)) = self.due.pop_first()
        {
            let Some(all) = states.get(&cluster) else { continue };
            let journal = self.journals.remove(&cluster).unwrap_or_else(|| Records::gossip_journal(&cluster));
            let new = new.filter(|_| !journal.needs_whole());
            let bytes = if let Some(new) = &new {
                Records::encode_gossip(new.iter().map(|(key, raw)| (key, &raw[..])))
            } else {
                // The whole record includes the changes since it became due.
                self.unsaved.remove(&cluster);
                let values = self.written.entry(cluster.clone()).insert_entry(0).into_mut();
                Records::encode_gossip(all.raw().inspect(|_| *values += 1))
            };
            size += bytes.len();
            gossip.push(GossipWrite { cluster, journal, whole: new.is_none(), bytes });
        }
        records.extend(epoch.then(|| Records::epoch_record(newest_epoch)));
        if records.is_empty() && gossip.is_empty() {
            return None;
        }
        let clusters = gossip.iter().map(|write| write.cluster.clone()).collect();
        Some(Write { records, gossip, contents: Contents { clusters, lists, epoch } })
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
    use prost::Message as _;

    use super::*;
    use crate::disk::MemoryDisk;
    use crate::gossip::state::Incoming;
    use crate::gossip::value::FORMAT;
    use crate::proto;
    use crate::proto::value::Body;

    #[tokio::test]
    async fn large_states_are_written_in_turn_and_lose_no_change() {
        let records = Records::new(std::sync::Arc::new(MemoryDisk::default()));
        let (mut writes, mut states, mut sequence) = (Writes::default(), GossipStates::new(), 0);
        let mut change = |writes: &mut Writes, states: &mut GossipStates, cluster: &str, count: usize| {
            for number in 0..count {
                sequence += 1;
                let (publisher, body) =
                    (proto::Publisher { epoch: 1, incarnation: 1 }, Body::Record(vec![0; 1024].into()));
                let (publisher, body) = (Some(publisher), Some(body));
                let value = proto::Value { format: FORMAT, publisher, sequence, body, ..Default::default() };
                let (cluster, key): (ClusterName, _) = (cluster.parse().unwrap(), Key::record("t", number.to_string()));
                let raw = Bytes::from(value.encode_to_vec());
                writes.value_changed(&cluster, key.clone(), raw.clone());
                assert!(states.entry(cluster).or_default().apply(Incoming { key, value, raw }));
            }
        };
        // The changes before each write, and the clusters that it then has, each with whether it is whole.
        let steps: [(&[_], &[_]); 4] = [
            (&[("a", 1100), ("b", 1100)], &[("a", true)]),
            (&[("a", 1), ("b", 1)], &[("b", true)]),
            (&[("b", 2)], &[("a", false), ("b", false)]),
            (&[("b", MANY_CHANGES + 1)], &[("b", true)]),
        ];
        for (changes, expected) in steps {
            changes.iter().for_each(|(cluster, count)| change(&mut writes, &mut states, cluster, *count));
            let Write { gossip, contents, .. } = writes.take(&states, Default::default(), 0, Instant::now()).unwrap();
            assert_eq!(Vec::from_iter(gossip.iter().map(|it| (it.cluster.as_str(), it.whole))), expected);
            writes.finish(Saved { contents, outcome: records.write(Vec::new(), gossip).await });
        }
        assert!(!writes.has_more() && records.gossip().unwrap() == states);
    }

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
