//! The events on disk: numbered segments, of which only the last is rewritten and the oldest are removed.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use portolan_federation::disk::Disk;
use serde::{Deserialize, Serialize};

use super::history::{self, Entry, History, PolicyMark};

const PREFIX: &str = "events-";
const FORMAT: u32 = 1;
/// A segment is complete once it has this size.
const SEGMENT_BYTES: usize = 32 << 10;
/// Twice the limit in memory, because an event is saved when it begins and again when it ends.
pub(super) const MAX_BYTES: usize = 2 * history::MAX_BYTES;

#[derive(Serialize, Deserialize)]
struct Segment {
    format: u32,
    policy: Option<PolicyMark>,
    entries: Vec<Arc<Entry>>,
}

pub(super) struct Store {
    disk: Arc<dyn Disk>,
    /// The number and size of each complete segment, oldest first.
    complete: VecDeque<(u64, usize)>,
    /// The number and content of the segment that is being filled.
    number: u64,
    entries: Vec<Arc<Entry>>,
}

fn name(number: u64) -> String {
    format!("{PREFIX}{number:010}")
}

fn parse(bytes: &[u8]) -> io::Result<Segment> {
    let segment: Segment = serde_json::from_slice(bytes)?;
    if segment.format != FORMAT {
        return Err(io::Error::other(format!("it has format {}, but this version supports {FORMAT}", segment.format)));
    }
    Ok(segment)
}

impl Store {
    /// Loads the history. An unreadable segment loses only its own events.
    pub(super) fn open(disk: Arc<dyn Disk>) -> (Self, History) {
        let names = disk.list(PREFIX).inspect_err(|error| tracing::warn!(%error, "cannot list the saved events"));
        let names = names.unwrap_or_default();
        let mut store = Self { disk, complete: VecDeque::new(), number: 0, entries: Vec::new() };
        let (mut all, mut policy) = (Vec::new(), None);
        for (index, record) in names.iter().enumerate() {
            let Some(number) = record.strip_prefix(PREFIX).and_then(|number| number.parse().ok()) else { continue };
            let bytes = store.disk.read(record).map(Option::unwrap_or_default);
            let size = bytes.as_ref().map_or(0, Vec::len);
            match bytes.and_then(|bytes| parse(&bytes)) {
                Ok(segment) => {
                    all.extend(segment.entries.iter().map(|entry| Entry::clone(entry)));
                    policy = segment.policy;
                    if index + 1 == names.len() && size < SEGMENT_BYTES {
                        (store.number, store.entries) = (number, segment.entries);
                        break;
                    }
                }
                Err(error) => tracing::warn!(%error, record, "ignoring unreadable events in the data directory"),
            }
            store.complete.push_back((number, size));
            store.number = number + 1;
        }
        (store, History::restore(all, policy))
    }

    /// Appends entries. After an error they are written with the next ones, unless they fill a segment.
    pub(super) fn append(&mut self, entries: Vec<Arc<Entry>>, policy: Option<PolicyMark>) -> io::Result<()> {
        self.entries.retain(|old| entries.binary_search_by_key(&old.event.id, |new| new.event.id).is_err());
        self.entries.extend(entries);
        let bytes = serde_json::to_vec(&Segment { format: FORMAT, policy, entries: self.entries.clone() })?;
        let written = self.disk.write(&name(self.number), &bytes);
        if bytes.len() >= SEGMENT_BYTES {
            // Count a failed write as empty, so that it does not evict events that are on disk.
            self.complete.push_back((self.number, if written.is_ok() { bytes.len() } else { 0 }));
            self.number += 1;
            self.entries.clear();
        }
        written?;
        let mut total: usize = self.complete.iter().map(|(_, size)| size).sum();
        while total > MAX_BYTES
            && let Some((number, size)) = self.complete.front().copied()
        {
            self.disk.remove(&name(number))?;
            self.complete.pop_front();
            total -= size;
        }
        Ok(())
    }
}
