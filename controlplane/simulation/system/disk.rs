//! A disk that loses unflushed writes at a power cut, and can be wiped, damaged or rolled back.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use portolan_federation::disk::{Disk, Store};

type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Clone, Default)]
pub struct Contents {
    records: BTreeMap<String, Vec<u8>>,
    pairs: Pairs,
    flushed: Pairs,
    watermark: Option<Vec<u8>>,
    damaged: bool,
}

/// Clones are the same disk.
#[derive(Clone, Default)]
pub struct SimDisk(Arc<Mutex<Contents>>);

impl SimDisk {
    /// What the disk would hold after a power cut now.
    pub fn durable(&self) -> Contents {
        let contents = self.0.lock();
        Contents { pairs: contents.flushed.clone(), ..contents.clone() }
    }

    pub fn replace(&self, contents: Contents) {
        *self.0.lock() = contents;
    }

    pub fn damage(&self) {
        self.0.lock().damaged = true;
    }
}

impl Disk for SimDisk {
    fn read(&self, record: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.lock().records.get(record).cloned())
    }

    fn write(&self, record: &str, bytes: &[u8]) -> io::Result<()> {
        self.0.lock().records.insert(record.to_owned(), bytes.to_owned());
        Ok(())
    }

    fn remove(&self, record: &str) -> io::Result<()> {
        self.0.lock().records.remove(record);
        Ok(())
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        Ok(self.0.lock().records.keys().filter(|record| record.starts_with(prefix)).cloned().collect())
    }

    fn open_store(&self) -> io::Result<Arc<dyn Store>> {
        if self.0.lock().damaged { Err(io::ErrorKind::InvalidData.into()) } else { Ok(Arc::new(self.clone())) }
    }

    fn set_store_aside(&self) -> io::Result<String> {
        let mut contents = self.0.lock();
        *contents = Contents { records: std::mem::take(&mut contents.records), ..Contents::default() };
        Ok("store.damaged-1".to_owned())
    }
}

impl Store for SimDisk {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.lock().pairs.get(key).cloned())
    }

    fn range(&self, from: &[u8], to: &[u8]) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let contents = self.0.lock();
        let pairs = contents.pairs.range(from.to_owned()..).take_while(|(key, _)| key.as_slice() < to);
        Ok(pairs.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn apply(&self, changes: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> io::Result<()> {
        let pairs = &mut self.0.lock().pairs;
        for (key, value) in changes {
            pairs.remove(&key);
            pairs.extend(value.map(|value| (key, value)));
        }
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        let mut contents = self.0.lock();
        contents.flushed = contents.pairs.clone();
        Ok(())
    }

    fn watermark(&self) -> Option<Vec<u8>> {
        self.0.lock().watermark.clone()
    }

    fn set_watermark(&self, value: &[u8]) -> io::Result<()> {
        self.0.lock().watermark = Some(value.to_owned());
        Ok(())
    }
}
