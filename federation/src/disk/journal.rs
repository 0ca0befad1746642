//! A large record that is updated by small ones.
//!
//! Changes are records named `changes/RECORD/HASH-NUMBER`. Once they take as much space as the record, it is written whole and
//! they are removed, so a change costs about twice its size in the long run. `HASH` identifies the content that they apply
//! to. Release 0.1.0 ignores them, and they are ignored in turn after it has rewritten the record.

use std::io::{self, Write};

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use super::{Disk, Writing};

/// The least space that a record takes.
const BLOCK: usize = 4096;

/// Writes one record and its changes.
#[derive(Debug)]
pub struct Journal {
    record: String,
    hash: u64,
    next: u32,
    /// How many more bytes of changes are cheaper than the whole record.
    room: usize,
}

impl Journal {
    /// A writer whose first write must be whole.
    #[must_use]
    pub fn new(record: impl Into<String>) -> Self {
        Self { record: record.into(), hash: 0, next: 0, room: 0 }
    }

    /// The content of `record`, then its changes from the oldest. Empty if there is no such record.
    pub fn read(disk: &dyn Disk, record: &str) -> io::Result<Vec<Vec<u8>>> {
        let Some(whole) = disk.read(record)? else { return Ok(Vec::new()) };
        let names = disk.list(&format!("changes/{record}/{:016x}-", xxh3_64(&whole)))?;
        let changes = names.iter().filter_map(|name| disk.read(name).transpose());
        std::iter::once(Ok(whole)).chain(changes).collect()
    }

    /// Whether the next write must be whole. That is also so after a failed one.
    #[must_use]
    pub fn needs_whole(&self) -> bool {
        self.room < BLOCK
    }

    /// Writes the `whole` record, or the changes since the last write.
    pub fn write(&mut self, disk: &dyn Disk, whole: bool, write: &mut Writing<'_>) -> io::Result<()> {
        let (room, folder) = (std::mem::take(&mut self.room), format!("changes/{}/", self.record));
        let name = if whole { self.record.clone() } else { format!("{folder}{:016x}-{:010}", self.hash, self.next) };
        let (mut hash, mut size) = (Xxh3Default::new(), 0);
        disk.write_from(&name, &mut |file| write(&mut Measured { file, hash: &mut hash, size: &mut size }))?;
        if whole {
            // Newest first, so that an interruption leaves no gap.
            disk.list(&folder)?.iter().rev().try_for_each(|name| disk.remove(name))?;
            (self.hash, self.next, self.room) = (hash.digest(), 0, size);
        } else {
            (self.next, self.room) = (self.next + 1, room.saturating_sub(size.max(BLOCK)));
        }
        Ok(())
    }
}

struct Measured<'a> {
    file: &'a mut dyn Write,
    hash: &'a mut Xxh3Default,
    size: &'a mut usize,
}

impl Write for Measured<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.hash.update(&bytes[..written]);
        *self.size += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::DirDisk;

    #[test]
    fn changes_follow_the_content_that_they_were_written_for_until_they_are_as_large() {
        let folder = tempfile::tempdir().unwrap();
        let (disk, mut journal) = (DirDisk::open(folder.path(), "test").unwrap(), Journal::new("facts/a"));
        let mut write = |bytes: &[u8]| {
            let whole = journal.needs_whole();
            journal.write(&disk, whole, &mut |file| file.write_all(bytes)).unwrap();
            Journal::read(&disk, "facts/a").unwrap()
        };
        let large = vec![7; 2 * BLOCK];
        assert_eq!(write(&large), [&large[..]]);
        assert_eq!(write(b"1"), [&large[..], b"1"]);
        assert_eq!(write(b"2"), [&large[..], b"1", b"2"]);

        disk.write("facts/a", b"rewritten by the first release").unwrap();
        assert_eq!(Journal::read(&disk, "facts/a").unwrap().len(), 1);
        assert_eq!(write(b"small"), [b"small"]);
        assert_eq!(write(b"still small"), [b"still small"]);
        assert_eq!(disk.list("").unwrap(), ["facts/a"]);
    }

    #[test]
    fn a_failed_change_is_followed_by_the_whole_record() {
        let (disk, mut journal) = (crate::disk::MemoryDisk::default(), Journal::new("plans"));
        journal.write(&disk, true, &mut |file| file.write_all(&[0; 9 * BLOCK])).unwrap();
        assert!(!journal.needs_whole());
        assert!(journal.write(&disk, false, &mut |_| Err(io::Error::other("full"))).is_err());
        assert!(journal.needs_whole());
    }
}
