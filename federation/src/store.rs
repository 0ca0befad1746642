//! The records in the data directory: the epoch and the last known state of other clusters. They are read once at startup
//! and written in the background, so a slow disk does not block the coordinator. Peers can supply all of them again, so an
//! unreadable one is ignored.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::sync::Arc;

use portolan_topology::names::ClusterName;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

use crate::disk::{Disk, Journal};
use crate::error::StartError;
use crate::gossip::key::Key;
use crate::gossip::state::{GossipState, Incoming};
use crate::gossip::value;
use crate::proto;
use crate::proto::value::Body;
use crate::simulation::spawn_blocking;

const FORMAT: u32 = 1;
/// The numbers of two fields of [`proto::StoredFacts`].
const FACTS: u32 = 2;
const RECORDS: u32 = 3;
const EPOCH: &str = "epoch";
const GOSSIP: &str = "facts/";

/// A record to write; without bytes, to remove.
pub(crate) type Record = (String, Option<Vec<u8>>);

/// A write of one cluster's gossiped state.
pub(crate) struct GossipWrite {
    pub(crate) cluster: ClusterName,
    pub(crate) journal: Journal,
    /// Whether `bytes` has all values, or only those that are new.
    pub(crate) whole: bool,
    pub(crate) bytes: Vec<u8>,
}

/// The records, as the coordinator uses them.
#[derive(Clone)]
pub(crate) struct Records {
    disk: Arc<dyn Disk>,
}

impl Records {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk }
    }

    /// The highest epoch that our cluster is known to have published with, 0 if none. Peers report a lost one.
    pub(crate) fn epoch(&self) -> u64 {
        let Some(bytes) = readable(EPOCH, self.disk.read(EPOCH)).flatten() else { return 0 };
        readable(EPOCH, read_epoch(&bytes)).unwrap_or_default()
    }

    /// The record of the highest epoch that our cluster is known to have published with.
    pub(crate) fn epoch_record(epoch: u64) -> Record {
        (EPOCH.to_owned(), Some(proto::StoredEpoch { format: FORMAT, epoch }.encode_to_vec()))
    }

    /// The stored state of every cluster. A damaged record is ignored, because peers resend its content.
    pub(crate) fn gossip(&self) -> Result<BTreeMap<ClusterName, GossipState>, StartError> {
        let mut known = BTreeMap::new();
        for record in self.disk.list(GOSSIP).map_err(failed(GOSSIP))? {
            let Some(cluster) = record.strip_prefix(GOSSIP).and_then(|name| ClusterName::new(name).ok()) else {
                continue;
            };
            let gossip = readable(&record, Journal::read(&*self.disk, &record))
                .and_then(|parts| readable(&record, read_gossip(&parts)));
            known.extend(gossip.map(|gossip| (cluster, gossip)));
        }
        Ok(known)
    }

    /// A writer of the gossiped state of `cluster`.
    pub(crate) fn gossip_journal(cluster: &ClusterName) -> Journal {
        Journal::new(format!("{GOSSIP}{cluster}"))
    }

    /// The stored form of gossiped values.
    pub(crate) fn encode_gossip<'a>(values: impl Iterator<Item = (impl Borrow<Key>, &'a [u8])>) -> Vec<u8> {
        // The values are appended as fields of the message. Built whole, it would take three times the memory of its bytes.
        let mut bytes = proto::StoredFacts { format: FORMAT, ..Default::default() }.encode_to_vec();
        let mut text = String::new();
        for (key, raw) in values {
            let key = key.borrow();
            text.clear();
            let _ = write!(text, "{key}");
            let fields = [(1, text.as_bytes()), (2, raw)];
            let length = fields.iter().map(|(_, it)| 1 + encoded_len_varint(it.len() as u64) + it.len()).sum();
            begin_field(if key.is_record() { RECORDS } else { FACTS }, length, &mut bytes);
            for (number, field) in fields {
                begin_field(number, field.len(), &mut bytes);
                bytes.extend_from_slice(field);
            }
        }
        bytes
    }

    /// All readable records that begin with `prefix`.
    pub(crate) fn all(&self, prefix: &str) -> Result<Vec<(String, Vec<u8>)>, StartError> {
        let mut all = Vec::new();
        for record in self.disk.list(prefix).map_err(failed(prefix))? {
            if let Some(bytes) = readable(&record, self.disk.read(&record)).flatten() {
                all.push((record, bytes));
            }
        }
        Ok(all)
    }

    /// Writes `gossip` and `records`, or removes those without bytes, on a blocking thread. Stops at the first error.
    /// Returns the journals if there was none.
    pub(crate) async fn write(
        &self,
        mut records: Vec<Record>,
        gossip: Vec<GossipWrite>,
    ) -> io::Result<Vec<(ClusterName, Journal)>> {
        // Removals come first, because they free space on a full disk. The epoch is next, and may fit when nothing else does.
        records.sort_by_key(|(record, bytes)| (bytes.is_some(), record != EPOCH));
        let disk = self.disk.clone();
        let write = move || {
            let mut records = records.into_iter().peekable();
            let write = |(record, bytes): Record| match bytes {
                Some(bytes) => disk.write(&record, &bytes),
                None => disk.remove(&record),
            };
            while let Some(record) = records.next_if(|(record, bytes)| bytes.is_none() || record == EPOCH) {
                write(record)?;
            }
            let journals = gossip.into_iter().map(|GossipWrite { cluster, mut journal, whole, bytes }| {
                journal.write(&*disk, whole, &mut |file| file.write_all(&bytes)).map(|()| (cluster, journal))
            });
            let journals = journals.collect::<io::Result<_>>()?;
            records.try_for_each(write).map(|()| journals)
        };
        spawn_blocking(write).await.map_err(io::Error::other)?
    }
}

fn failed(record: &str) -> impl FnOnce(io::Error) -> StartError + use<> {
    let record = record.to_owned();
    move |source| StartError::Disk { record, source }
}

/// Logs the error of a record that cannot be read.
fn readable<T>(record: &str, read: Result<T, impl std::fmt::Display>) -> Option<T> {
    read.inspect_err(|error| tracing::warn!(record, %error, "ignoring an unreadable record in the data directory")).ok()
}

fn read_epoch(bytes: &[u8]) -> Result<u64, String> {
    let stored = proto::StoredEpoch::decode(bytes).map_err(|error| error.to_string())?;
    if stored.format != FORMAT {
        return Err(format!("it has format {}; this version reads {FORMAT}", stored.format));
    }
    Ok(stored.epoch)
}

/// Reads a record and its changes.
fn read_gossip(parts: &[Vec<u8>]) -> Result<GossipState, String> {
    let mut values = Vec::new();
    for bytes in parts {
        let stored = proto::StoredFacts::decode(&bytes[..]).map_err(|error| error.to_string())?;
        if stored.format != FORMAT {
            return Err(format!("it has format {}; this version reads {FORMAT}", stored.format));
        }
        values.extend(stored.facts.into_iter().chain(stored.records));
    }
    let mut gossip = GossipState::default();
    for stored in values {
        let key = stored.key.parse().map_err(|error| format!("{error}"))?;
        let mut value = value::decode(&stored.value).map_err(|error| error.to_string())?;
        // A stored recovery age is out of date by an unknown amount, so drop it.
        let recovering =
            if let Some(Body::Counts(counts)) = &mut value.body { counts.recovering_millis.take() } else { None };
        let raw = recovering.map_or(stored.value, |_| value.encode_to_vec().into());
        gossip.apply(Incoming { key, value, raw });
    }
    Ok(gossip)
}

/// Writes the number and the length of a protobuf field.
fn begin_field(number: u32, length: usize, bytes: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, bytes);
    encode_varint(length as u64, bytes);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;
    use crate::gossip::state::split;

    #[tokio::test]
    async fn a_failed_write_does_not_block_the_removals_that_free_space() {
        let disk = Arc::new(MemoryDisk::default());
        disk.write("lists/obsolete", b"x").unwrap();
        let records = vec![("not a valid name".to_owned(), Some(Vec::new())), ("lists/obsolete".to_owned(), None)];
        assert!(Records::new(disk.clone()).write(records, Vec::new()).await.is_err());
        assert_eq!(disk.read("lists/obsolete").unwrap(), None);
    }

    #[test]
    fn damaged_records_are_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let disk = Arc::new(crate::disk::DirDisk::open(folder.path(), "test").unwrap());
        let (records, epoch) = (Records::new(disk.clone()), Records::epoch_record(64).1.unwrap());
        let written = [
            (EPOCH, epoch),
            ("facts/b", Records::encode_gossip(GossipState::default().raw())),
            ("lists/b", vec![8, 1]),
        ];
        written.iter().for_each(|(record, bytes)| disk.write(record, bytes).unwrap());
        let read = || (records.epoch(), records.gossip().unwrap().len(), records.all("lists/").unwrap().len());
        assert_eq!(read(), (64, 1, 1));
        for path in written.map(|(record, _)| folder.path().join("records").join(record)) {
            let bytes = std::fs::read(&path).unwrap();
            std::fs::write(path, &bytes[..bytes.len() - 2]).unwrap();
        }
        assert_eq!(read(), (0, 0, 0));
    }

    #[test]
    fn a_restart_does_not_restart_a_recovery() {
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
        let mut gossip = GossipState::default();
        gossip.apply(Incoming { key: key.clone(), raw: value.encode_to_vec().into(), value });
        assert_eq!(read_gossip(&[Records::encode_gossip(gossip.raw())]).unwrap().get(&key), Some(Body::Counts(counts)));
    }

    #[test]
    fn a_large_record_decodes_as_one_message() {
        let keys = (0..600).map(|number| format!("{}/s{number}.shop", ["ports", "record/topic"][number % 2]));
        let keys: Vec<Key> = keys.map(|key| key.parse().unwrap()).collect();
        let values = || keys.iter().map(|key| (key, &b"value"[..]));
        let (base, records) = split(values());
        let decoded = proto::StoredFacts::decode(&Records::encode_gossip(values())[..]).unwrap();
        assert_eq!(decoded, proto::StoredFacts { format: FORMAT, facts: base, records });
    }
}
