//! The records in the data directory: the epoch and the last known state of other clusters. They are read once at startup
//! and written in the background, so a slow disk does not block the coordinator.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use portolan_topology::names::ClusterName;
use prost::Message;

use crate::disk::Disk;
use crate::error::StartError;
use crate::gossip::facts::{Facts, Incoming, split};
use crate::gossip::value;
use crate::proto;
use crate::proto::value::Body;

const FORMAT: u32 = 1;
const EPOCH: &str = "epoch";
const FACTS: &str = "facts/";

/// A record to write; without bytes, to remove.
pub(crate) type Record = (String, Option<Vec<u8>>);

/// The records, as the coordinator uses them.
#[derive(Clone)]
pub(crate) struct Records {
    disk: Arc<dyn Disk>,
}

impl Records {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk }
    }

    /// The highest epoch that our cluster is known to have published with, 0 if none.
    pub(crate) fn epoch(&self) -> Result<u64, StartError> {
        let failed = |source| StartError::Disk { record: EPOCH.to_owned(), source };
        let Some(bytes) = self.disk.read(EPOCH).map_err(failed)? else { return Ok(0) };
        match proto::StoredEpoch::decode(&*bytes) {
            Ok(stored) if stored.format == FORMAT => Ok(stored.epoch),
            _ => Err(failed(io::Error::new(
                io::ErrorKind::InvalidData,
                "it is corrupt or from a newer version; delete it, and the epoch will be recovered from peers",
            ))),
        }
    }

    /// The record of the highest epoch that our cluster is known to have published with.
    pub(crate) fn epoch_record(epoch: u64) -> Record {
        (EPOCH.to_owned(), Some(proto::StoredEpoch { format: FORMAT, epoch }.encode_to_vec()))
    }

    /// What was known of every cluster. A damaged record is as good as none: the others say it again.
    pub(crate) fn facts(&self) -> Result<BTreeMap<ClusterName, Facts>, StartError> {
        let mut known = BTreeMap::new();
        for (record, bytes) in self.all(FACTS)? {
            let Some(cluster) = record.strip_prefix(FACTS).and_then(|name| ClusterName::new(name).ok()) else {
                continue;
            };
            match read_facts(&bytes) {
                Ok(facts) => drop(known.insert(cluster, facts)),
                Err(error) => tracing::warn!(record, error, "ignoring an unreadable record in the data directory"),
            }
        }
        Ok(known)
    }

    /// The record of what is known of `cluster`.
    pub(crate) fn facts_record(cluster: &ClusterName, facts: &Facts) -> Record {
        let (facts, records) = split(facts.raw());
        let stored = proto::StoredFacts { format: FORMAT, facts, records };
        (format!("{FACTS}{cluster}"), Some(stored.encode_to_vec()))
    }

    /// All records that begin with `prefix`.
    pub(crate) fn all(&self, prefix: &str) -> Result<Vec<(String, Vec<u8>)>, StartError> {
        let failed = |record: &str| {
            let record = record.to_owned();
            move |source| StartError::Disk { record, source }
        };
        let mut all = Vec::new();
        for record in self.disk.list(prefix).map_err(failed(prefix))? {
            if let Some(bytes) = self.disk.read(&record).map_err(failed(&record))? {
                all.push((record, bytes));
            }
        }
        Ok(all)
    }

    /// Writes records, or removes those without bytes, on a blocking thread. Stops at the first error.
    pub(crate) async fn write(&self, mut records: Vec<Record>) -> io::Result<()> {
        // Removals come first, because they free space on a full disk.
        records.sort_by_key(|(_, bytes)| bytes.is_some());
        let disk = self.disk.clone();
        let write = move || {
            records.into_iter().try_for_each(|(record, bytes)| match bytes {
                Some(bytes) => disk.write(&record, &bytes),
                None => disk.remove(&record),
            })
        };
        tokio::task::spawn_blocking(write).await.map_err(io::Error::other)?
    }
}

fn read_facts(bytes: &[u8]) -> Result<Facts, String> {
    let stored = proto::StoredFacts::decode(bytes).map_err(|error| error.to_string())?;
    if stored.format != FORMAT {
        return Err(format!("it has format {}; this version reads {FORMAT}", stored.format));
    }
    let mut facts = Facts::default();
    for fact in stored.facts.into_iter().chain(stored.records) {
        let key = fact.key.parse().map_err(|error| format!("{error}"))?;
        let mut value = value::decode(&fact.value).map_err(|error| error.to_string())?;
        // A place that was back for a minute then has been for longer now, and nobody knows how much.
        if let Some(Body::Counts(counts)) = &mut value.body {
            counts.recovering_millis = None;
        }
        facts.apply(Incoming { key, value, raw: fact.value });
    }
    Ok(facts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;
    use crate::gossip::key::Key;

    #[tokio::test]
    async fn a_failed_write_does_not_block_the_removals_that_free_space() {
        let disk = Arc::new(MemoryDisk::default());
        disk.write("lists/obsolete", b"x").unwrap();
        let records = vec![("not a valid name".to_owned(), Some(Vec::new())), ("lists/obsolete".to_owned(), None)];
        assert!(Records::new(disk.clone()).write(records).await.is_err());
        assert_eq!(disk.read("lists/obsolete").unwrap(), None);
    }

    #[test]
    fn a_recovery_does_not_begin_anew_with_a_restart() {
        let key: Key = "fact/checkout.shop/us-east-1a".parse().unwrap();
        let counts = proto::Counts { total: 3, ready: 2, ready_weight: 2, ..proto::Counts::default() };
        let recovering = proto::Counts { recovering_millis: Some(20_000), ..counts };
        let value = proto::Value {
            format: value::FORMAT,
            publisher: Some(proto::Publisher { epoch: 1, incarnation: 1 }),
            sequence: 1,
            body: Some(Body::Counts(recovering)),
            signature: bytes::Bytes::new(),
        };
        let mut facts = Facts::default();
        facts.apply(Incoming { key: key.clone(), raw: value.encode_to_vec().into(), value });
        let (_, record) = Records::facts_record(&ClusterName::new("a").unwrap(), &facts);
        assert_eq!(read_facts(&record.unwrap()).unwrap().get(&key), Some(&Body::Counts(counts)));
    }
}
