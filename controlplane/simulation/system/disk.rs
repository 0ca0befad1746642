//! A disk that loses unflushed writes at a power cut, and can be full, wiped, damaged or rolled back.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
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
pub struct SimDisk {
    contents: Arc<Mutex<Contents>>,
    is_full: Arc<AtomicBool>,
}

impl SimDisk {
    /// What the disk would hold after a power cut now.
    pub fn durable(&self) -> Contents {
        let contents = self.contents.lock();
        Contents { pairs: contents.flushed.clone(), ..contents.clone() }
    }

    pub fn replace(&self, contents: Contents) {
        *self.contents.lock() = contents;
    }

    pub fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    fn writable(&self) -> io::Result<MutexGuard<'_, Contents>> {
        if self.is_full.load(Ordering::Relaxed) {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            Ok(self.contents.lock())
        }
    }

    pub fn damage(&self) {
        self.contents.lock().damaged = true;
    }
}

impl Disk for SimDisk {
    fn read(&self, record: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.contents.lock().records.get(record).cloned())
    }

    fn write(&self, record: &str, bytes: &[u8]) -> io::Result<()> {
        self.writable()?.records.insert(record.to_owned(), bytes.to_owned());
        Ok(())
    }

    fn remove(&self, record: &str) -> io::Result<()> {
        self.contents.lock().records.remove(record);
        Ok(())
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        Ok(self.contents.lock().records.keys().filter(|record| record.starts_with(prefix)).cloned().collect())
    }

    fn open_store(&self) -> io::Result<Arc<dyn Store>> {
        if self.contents.lock().damaged { Err(io::ErrorKind::InvalidData.into()) } else { Ok(Arc::new(self.clone())) }
    }

    fn set_store_aside(&self) -> io::Result<String> {
        let mut contents = self.contents.lock();
        *contents = Contents { records: std::mem::take(&mut contents.records), ..Contents::default() };
        Ok("store.damaged-1".to_owned())
    }
}

impl Store for SimDisk {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.contents.lock().pairs.get(key).cloned())
    }

    fn range(&self, from: &[u8], to: &[u8]) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let contents = self.contents.lock();
        let pairs = contents.pairs.range(from.to_owned()..).take_while(|(key, _)| key.as_slice() < to);
        Ok(pairs.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn apply(&self, changes: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> io::Result<()> {
        let pairs = &mut self.writable()?.pairs;
        for (key, value) in changes {
            pairs.remove(&key);
            pairs.extend(value.map(|value| (key, value)));
        }
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        let mut contents = self.contents.lock();
        contents.flushed = contents.pairs.clone();
        Ok(())
    }

    fn reopen(&self) -> io::Result<()> {
        let mut contents = self.writable()?;
        contents.pairs = contents.flushed.clone();
        Ok(())
    }

    fn watermark(&self) -> Option<Vec<u8>> {
        self.contents.lock().watermark.clone()
    }

    fn set_watermark(&self, value: &[u8]) -> io::Result<()> {
        self.writable()?.watermark = Some(value.to_owned());
        Ok(())
    }
}
