//! The key-value store on disk. Reads come from memory, so they never wait for an fsync.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use parking_lot::{Mutex, RwLock};
use sled::IVec;

use super::Store;
use super::sled_files::{Pairs, SledFiles, read_copy};

/// A sled database. Every batch is durable when [`Store::apply`] returns.
#[derive(Debug)]
pub struct SledStore {
    /// Everything that is durable. The values share their memory with sled's cache.
    pairs: RwLock<Pairs>,
    watermark: Mutex<Option<Vec<u8>>>,
    files: Mutex<SledFiles>,
}

impl SledStore {
    /// Opens or creates the database in `folder`. On a full disk it opens for reading, and writes fail until there is space.
    pub fn open(folder: &Path) -> io::Result<Self> {
        let mut files = SledFiles::new(folder);
        let pairs = match files.read() {
            Ok(pairs) => {
                files.compact_if_bloated(&pairs);
                pairs
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
                tracing::warn!(%error, "the disk is full; the policy store is opened read-only");
                read_copy(folder).map_err(|copy| {
                    io::Error::new(error.kind(), format!("{error}; reading a temporary copy failed too: {copy}"))
                })?
            }
            Err(error) => return Err(error),
        };
        let watermark = Mutex::new(files.read_watermark());
        Ok(Self { pairs: RwLock::new(pairs), watermark, files: Mutex::new(files) })
    }
}

fn within<'a>(pairs: &'a Pairs, from: &[u8], to: &[u8]) -> impl DoubleEndedIterator<Item = (&'a Vec<u8>, &'a IVec)> {
    BTreeMap::range(pairs, from.to_vec()..to.max(from).to_vec())
}

impl Store for SledStore {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.pairs.read().get(key).map(|value| value.to_vec()))
    }

    fn range(&self, from: &[u8], to: &[u8]) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        Ok(within(&self.pairs.read(), from, to).map(|(key, value)| (key.clone(), value.to_vec())).collect())
    }

    fn sizes(&self, from: &[u8], to: &[u8]) -> io::Result<Vec<(Vec<u8>, usize)>> {
        Ok(within(&self.pairs.read(), from, to).map(|(key, value)| (key.clone(), value.len())).collect())
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
        Ok(within(&self.pairs.read(), from, to).next_back().map(|(key, value)| (key.clone(), value.to_vec())))
    }

    fn apply(&self, changes: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> io::Result<()> {
        let changes: Vec<_> = changes.into_iter().map(|(key, value)| (key, value.map(IVec::from))).collect();
        let mut files = self.files.lock();
        files.write(&changes)?;
        {
            let mut pairs = self.pairs.write();
            for (key, value) in changes {
                match value {
                    Some(value) => pairs.insert(key, value),
                    None => pairs.remove(&key),
                };
            }
        }
        files.compact_if_bloated(&self.pairs.read());
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }

    fn watermark(&self) -> Option<Vec<u8>> {
        self.watermark.lock().clone()
    }

    fn set_watermark(&self, value: &[u8]) -> io::Result<()> {
        self.files.lock().write_watermark(value)?;
        *self.watermark.lock() = Some(value.to_vec());
        Ok(())
    }

    fn reopen(&self) -> io::Result<()> {
        self.files.lock().reopen(&self.pairs.read())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::sled_files::size_on_disk;
    use super::*;

    fn put(store: &SledStore, key: &str, value: Vec<u8>) {
        store.apply(vec![(key.into(), Some(value))]).unwrap();
    }

    /// A closed database in `store` with a small and a large value.
    fn written() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let store = SledStore::open(&dir.path().join("store")).unwrap();
        put(&store, "small", vec![1]);
        put(&store, "large", vec![2; 1 << 20]);
        dir
    }

    fn assert_whole(dir: &tempfile::TempDir) {
        let store = SledStore::open(&dir.path().join("store")).unwrap();
        assert_eq!(store.sizes(b"a", b"z").unwrap(), [(b"large".to_vec(), 1 << 20), (b"small".to_vec(), 1)]);
    }

    #[test]
    fn overwriting_large_values_does_not_grow_the_database() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("store");
        let store = SledStore::open(&folder).unwrap();
        store.set_watermark(b"a longer one").unwrap();
        store.set_watermark(b"kept").unwrap();
        for round in 0..40 {
            put(&store, "large", vec![round; 1 << 20]);
            assert!(size_on_disk(&folder).unwrap() < 16 << 20, "in round {round}");
        }
        drop(store);
        let store = SledStore::open(&folder).unwrap();
        assert_eq!(store.get(b"large").unwrap(), Some(vec![39; 1 << 20]));
        assert_eq!(store.watermark().unwrap(), b"kept");
    }

    #[test]
    fn a_reopened_database_has_every_value_and_takes_more() {
        let dir = written();
        let store = SledStore::open(&dir.path().join("store")).unwrap();
        store.reopen().unwrap();
        put(&store, "small", vec![3]);
        store.reopen().unwrap();
        assert_eq!(store.get(b"small").unwrap(), Some(vec![3]));
        drop(store);
        assert_whole(&dir);
    }

    #[test]
    fn a_crash_while_sled_opens_does_not_damage_the_database() {
        let dir = written();
        fs::write(dir.path().join("store/snap.0000000000FFFFFF.generating"), b"").unwrap();
        assert_whole(&dir);
    }

    #[test]
    fn a_crash_between_the_renames_of_a_compaction_loses_nothing() {
        let dir = written();
        fs::rename(dir.path().join("store"), dir.path().join("store.old")).unwrap();
        fs::create_dir(dir.path().join("store.new")).unwrap();
        assert_whole(&dir);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_copy_has_every_value_and_leaves_the_database_unchanged() {
        let dir = written();
        let folder = dir.path().join("store");
        let before = size_on_disk(&folder).unwrap();
        assert_eq!(read_copy(&folder).unwrap().values().map(|value| value.len()).collect::<Vec<_>>(), [1 << 20, 1]);
        assert_eq!(size_on_disk(&folder).unwrap(), before);
        assert_whole(&dir);
    }
}
