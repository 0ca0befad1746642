//! A large record that is updated by small ones.
//!
//! Changes are records named `changes/RECORD/HASH-NUMBER`. Once they take as much space as the record, it is written whole and
//! they are removed, so a change costs about twice its size in the long run. `HASH` is that of the file that they apply
//! to. Release 0.1.0 ignores them, and they are ignored in turn after it has rewritten the record.

use std::io;

use xxhash_rust::xxh3::xxh3_64;

use super::checksum::Checksum;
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

    /// The content of `record`, then its changes from the oldest. Empty if there is no such record. Fails with
    /// `InvalidData` if any part is damaged, or if a change is missing before a later one.
    pub fn read(disk: &dyn Disk, record: &str) -> io::Result<Vec<Vec<u8>>> {
        let Some(whole) = disk.read(record)? else { return Ok(Vec::new()) };
        // The second hash is that of a file without a checksum, from release 0.1.1.
        let (hashes, mut parts) = ([Checksum::of(&whole).file_hash(), xxh3_64(&whole)], vec![whole]);
        for hash in hashes {
            let prefix = change_prefix(record, hash);
            for number in 0..disk.list(&prefix)?.len() {
                let name = format!("{prefix}{number:010}");
                let missing = || io::Error::new(io::ErrorKind::InvalidData, format!("`{name}` is missing"));
                parts.push(disk.read(&name)?.ok_or_else(missing)?);
            }
            if parts.len() > 1 {
                break;
            }
        }
        Ok(parts)
    }

    /// Whether the next write must be whole. That is also so after a failed one.
    #[must_use]
    pub fn needs_whole(&self) -> bool {
        self.room < BLOCK
    }

    /// Writes the `whole` record, or the changes since the last write.
    pub fn write(&mut self, disk: &dyn Disk, whole: bool, write: &mut Writing<'_>) -> io::Result<()> {
        let (room, folder) = (std::mem::take(&mut self.room), format!("changes/{}/", self.record));
        let change = || format!("{}{:010}", change_prefix(&self.record, self.hash), self.next);
        let name = if whole { self.record.clone() } else { change() };
        let (mut checksum, mut size) = (Checksum::new(), 0);
        disk.write_from(&name, &mut |file| checksum.measure(file, write).map(|written| size = written))?;
        if whole {
            // Newest first, so that an interruption leaves no gap.
            disk.list(&folder)?.iter().rev().try_for_each(|name| disk.remove(name))?;
            (self.hash, self.next, self.room) = (checksum.file_hash(), 0, size);
        } else {
            (self.next, self.room) = (self.next + 1, room.saturating_sub(size.max(BLOCK)));
        }
        Ok(())
    }
}

fn change_prefix(record: &str, hash: u64) -> String {
    format!("changes/{record}/{hash:016x}-")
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

    /// A record with two changes, and the folder of records.
    fn with_changes(folder: &tempfile::TempDir) -> (DirDisk, std::path::PathBuf) {
        let (disk, mut journal) = (DirDisk::open(folder.path(), "test").unwrap(), Journal::new("plans"));
        for (whole, bytes) in [(true, b"0"), (false, b"1"), (false, b"2")] {
            journal.write(&disk, whole, &mut |file| file.write_all(bytes)).unwrap();
        }
        (disk, folder.path().join("records"))
    }

    #[test]
    fn changes_are_found_across_a_rollback_to_a_release_without_checksums_and_back() {
        let folder = tempfile::tempdir().unwrap();
        let (disk, records) = with_changes(&folder);
        let prefix = |file: &[u8]| format!("changes/plans/{:016x}-", xxh3_64(file));
        assert_eq!(disk.list(&prefix(&std::fs::read(records.join("plans")).unwrap())).unwrap().len(), 2);

        std::fs::write(records.join("plans"), "3").unwrap();
        std::fs::write(records.join(prefix(b"3") + "0000000000"), "4").unwrap();
        assert_eq!(Journal::read(&disk, "plans").unwrap(), [b"3", b"4"]);
    }

    #[test]
    fn a_damaged_or_missing_change_invalidates_the_record() {
        let folder = tempfile::tempdir().unwrap();
        let (disk, records) = with_changes(&folder);
        let first = records.join(&disk.list("changes/").unwrap()[0]);
        std::fs::write(&first, std::fs::read_to_string(&first).unwrap().replace('1', "3")).unwrap();
        assert_eq!(Journal::read(&disk, "plans").unwrap_err().kind(), io::ErrorKind::InvalidData);
        std::fs::remove_file(first).unwrap();
        assert_eq!(Journal::read(&disk, "plans").unwrap_err().kind(), io::ErrorKind::InvalidData);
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
