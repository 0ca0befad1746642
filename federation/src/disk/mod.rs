//! The data directory: named records, and a key-value store for the Raft log. Callers pass in a [`Disk`], so that tests
//! can run many control planes in one process and simulate crashes.

mod checksum;
mod dir;
mod journal;
mod memory;
mod sled_files;
mod sled_store;

use std::io;
use std::sync::Arc;

pub use dir::{DirDisk, DirDiskError};
pub use journal::Journal;
pub use memory::{MemoryDisk, MemoryStore};
pub use sled_store::SledStore;

/// Writes the content of a record.
pub type Writing<'a> = dyn FnMut(&mut dyn io::Write) -> io::Result<()> + 'a;

/// A replica's data directory.
pub trait Disk: Send + Sync + 'static {
    /// A record's bytes, if it exists. Fails with `InvalidData` if the record is known to be damaged.
    fn read(&self, record: &str) -> io::Result<Option<Vec<u8>>>;
    /// Replaces a record as a whole; durable once it returns.
    fn write(&self, record: &str, bytes: &[u8]) -> io::Result<()>;
    /// Like `write`, but streams the content: for a record that is too large to hold in memory.
    fn write_from(&self, record: &str, write: &mut Writing<'_>) -> io::Result<()> {
        let mut bytes = Vec::new();
        write(&mut bytes)?;
        self.write(record, &bytes)
    }
    /// Removes a record; one that is not there is no error.
    fn remove(&self, record: &str) -> io::Result<()>;
    /// The names of all records that begin with `prefix`, sorted.
    fn list(&self, prefix: &str) -> io::Result<Vec<String>>;
    /// Opens the ordered key-value store; `InvalidData`: it is damaged.
    fn open_store(&self) -> io::Result<Arc<dyn Store>>;
    /// Moves a damaged store aside for inspection, and returns its new location.
    fn set_store_aside(&self) -> io::Result<String> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "this disk cannot set a store aside"))
    }
}

/// An ordered key-value store.
pub trait Store: Send + Sync + 'static {
    /// A value.
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>>;
    /// All pairs with `from <= key < to`, in order.
    fn range(&self, from: &[u8], to: &[u8]) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>>;
    /// The keys with `from <= key < to` and the sizes of their values, in order.
    fn sizes(&self, from: &[u8], to: &[u8]) -> io::Result<Vec<(Vec<u8>, usize)>> {
        Ok(self.range(from, to)?.into_iter().map(|(key, value)| (key, value.len())).collect())
    }
    /// The last pair with `from <= key < to`.
    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
        Ok(self.range(from, to)?.pop())
    }
    /// Applies all changes or none, in order. `None` removes. May not be durable before [`Store::flush`].
    fn apply(&self, changes: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> io::Result<()>;
    /// Returns once everything applied before is durable.
    fn flush(&self) -> io::Result<()>;
    /// A small value that is kept apart from the pairs, so that it can reveal their loss. `None`: there is none, or it is
    /// damaged.
    fn watermark(&self) -> Option<Vec<u8>> {
        None
    }
    /// Replaces the watermark, durably. A store that cannot lose pairs need not keep it.
    fn set_watermark(&self, _value: &[u8]) -> io::Result<()> {
        Ok(())
    }
    /// After a write has failed for lack of space or file descriptors: accepts writes again, and forgets whatever is
    /// not durable. Fails while the shortage lasts.
    fn reopen(&self) -> io::Result<()> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "this store cannot be reopened"))
    }
}

/// Whether `error` is a lack of disk space or file descriptors, which damages nothing and may pass.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    // sled and openraft keep only the text of some errors. The numbers are ENFILE, EMFILE and ENOSPC.
    let text = error.to_string();
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        || [23, 24, 28]
            .iter()
            .any(|code| text.contains(&format!("os error {code})")) || text.contains(&format!("code: {code},")))
}

/// Whether `record` may name a record: letters, digits, `.`, `-` and `_`, in parts divided by `/`, none of them empty
/// or beginning with a dot.
fn check_record(record: &str) -> io::Result<()> {
    let part_is_sound = |part: &str| {
        !part.is_empty()
            && !part.starts_with('.')
            && part.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_'))
    };
    if record.split('/').all(part_is_sound) {
        Ok(())
    } else {
        Err(io::Error::new(io::ErrorKind::InvalidInput, format!("`{record}` is not a valid record name")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disks(dir: &std::path::Path) -> Vec<Box<dyn Disk>> {
        vec![Box::new(MemoryDisk::default()), Box::new(DirDisk::open(dir, "test").unwrap())]
    }

    #[test]
    fn every_disk_keeps_records() {
        let dir = tempfile::tempdir().unwrap();
        for disk in disks(dir.path()) {
            assert_eq!(disk.read("epoch").unwrap(), None);
            disk.write("epoch", b"7").unwrap();
            disk.write("lists/a/checkout.shop-80", b"x").unwrap();
            disk.write("lists/b", b"y").unwrap();
            assert_eq!(disk.read("epoch").unwrap().as_deref(), Some(&b"7"[..]));
            disk.write_from("epoch", &mut |record| record.write_all(b"8")).unwrap();
            assert_eq!(disk.read("epoch").unwrap().as_deref(), Some(&b"8"[..]));
            let cut = disk.write_from("epoch", &mut |record| {
                record.write_all(b"9")?;
                Err(io::Error::other("cut"))
            });
            assert!(cut.is_err());
            assert_eq!(disk.read("epoch").unwrap().as_deref(), Some(&b"8"[..]), "what was there stands");
            assert_eq!(disk.list("lists/").unwrap(), ["lists/a/checkout.shop-80", "lists/b"]);
            disk.remove("lists/b").unwrap();
            disk.remove("lists/b").unwrap();
            assert_eq!(disk.list("").unwrap(), ["epoch", "lists/a/checkout.shop-80"]);
        }
    }

    #[test]
    fn no_record_leaves_its_folder() {
        let dir = tempfile::tempdir().unwrap();
        for disk in disks(dir.path()) {
            for record in ["", "..", "../owner", "a/../b", "/etc/passwd", "a//b", ".hidden", "a~", "a\0b"] {
                assert!(disk.write(record, b"x").is_err(), "{record:?}");
            }
        }
    }

    #[test]
    fn every_store_is_ordered_and_applies_in_order() {
        let dir = tempfile::tempdir().unwrap();
        for disk in disks(dir.path()) {
            let store = disk.open_store().unwrap();
            let put = |key: &str, value: &str| (key.as_bytes().to_vec(), Some(value.as_bytes().to_vec()));
            store.apply(vec![put("b", "2"), put("a", "1"), put("c", "3"), (b"b".to_vec(), None)]).unwrap();
            store.flush().unwrap();
            assert_eq!(store.get(b"b").unwrap(), None);
            let pairs = store.range(b"a", b"c").unwrap();
            assert_eq!(pairs, [(b"a".to_vec(), b"1".to_vec())]);
            assert!(store.range(b"c", b"a").unwrap().is_empty());
        }
    }
}
