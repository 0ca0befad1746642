//! The real data directory: a file per record, with a checksum and replaced atomically, and a lock against a second process.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Disk, SledStore, Store, Writing, check_record, checksum, is_shortage};

/// The folder of records within the data directory.
const RECORDS: &str = "records";
/// The folder of the key-value store.
const STORE: &str = "store";
/// The file that is locked while a process uses the directory.
const LOCK: &str = "lock";
/// The file that names the owner, as given to [`DirDisk::open`].
const OWNER: &str = "owner";
/// The same name with a checksum, which [`OWNER`] cannot have because earlier releases compare all of its bytes.
const OWNER_COPY: &str = "owner.checked";
/// The suffix of a record's temporary file, until it replaces the old one. No record name ends with it.
const UNFINISHED: &str = "~";

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DirDiskError {
    /// Another process holds it.
    #[error("{}: another process uses this data directory; stop it, or give each its own --data-dir", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// It belongs to another owner.
    #[error("{}: this data directory belongs to {found}, not to {expected}; give {expected} its own --data-dir", path.display())]
    OtherOwner {
        /// The directory.
        path: PathBuf,
        /// The recorded owner.
        found: String,
        /// The owner that tried to open it.
        expected: String,
    },
    /// An I/O operation failed.
    #[error("{}: cannot use this path as the data directory", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
}

/// A data directory on the file system. Locked for as long as it lives.
#[derive(Debug)]
pub struct DirDisk {
    root: PathBuf,
    _lock: File,
}

impl DirDisk {
    /// Opens `root`, creating it if needed. `owner` identifies the user, such as `use1-a/portolan-0`: a directory
    /// created by another owner is rejected.
    pub fn open(root: impl Into<PathBuf>, owner: &str) -> Result<Self, DirDiskError> {
        let root = root.into();
        let at = |path: &Path| {
            let path = path.to_owned();
            move |source| DirDiskError::Io { path, source }
        };
        create_folders(&root.join(RECORDS)).map_err(at(&root))?;
        let path = root.join(LOCK);
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(&path).map_err(at(&path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(fs::TryLockError::WouldBlock) => return Err(DirDiskError::InUse { path: root }),
            Err(fs::TryLockError::Error(source)) => return Err(DirDiskError::Io { path, source }),
        }
        let (path, copy_path) = (root.join(OWNER), root.join(OWNER_COPY));
        let (named, copy) = (read_if_there(&path).map_err(at(&path))?, read_checked(&copy_path).ok().flatten());
        if named.as_deref() != Some(owner.as_bytes()) {
            // The copy distinguishes a damaged name from that of another owner.
            let found = named.and_then(|named| copy.iter().chain([&named]).find(|name| !name.is_empty()).cloned());
            if let Some(found) = found.filter(|found| found != owner.as_bytes()) {
                let found = String::from_utf8_lossy(&found).into_owned();
                return Err(DirDiskError::OtherOwner { path: root, found, expected: owner.to_owned() });
            }
            match replace(&path, &mut |file| file.write_all(owner.as_bytes())) {
                Err(error) if is_shortage(&error) => {}
                named => named.map_err(at(&path))?,
            }
        }
        // A full disk must not prevent the start.
        if copy.as_deref() != Some(owner.as_bytes())
            && let Err(error) = replace_checked(&copy_path, &mut |file| file.write_all(owner.as_bytes()))
        {
            tracing::warn!(%error, path = %copy_path.display(), "cannot write to the data directory");
        }
        Ok(Self { root, _lock: lock })
    }

    fn path(&self, record: &str) -> io::Result<PathBuf> {
        check_record(record)?;
        Ok(self.root.join(RECORDS).join(record))
    }
}

impl Disk for DirDisk {
    fn read(&self, record: &str) -> io::Result<Option<Vec<u8>>> {
        read_checked(&self.path(record)?)
    }

    fn write(&self, record: &str, bytes: &[u8]) -> io::Result<()> {
        self.write_from(record, &mut |file| file.write_all(bytes))
    }

    fn write_from(&self, record: &str, write: &mut Writing<'_>) -> io::Result<()> {
        let path = self.path(record)?;
        if let Some(folder) = path.parent() {
            create_folders(folder)?;
        }
        replace_checked(&path, write)
    }

    fn remove(&self, record: &str) -> io::Result<()> {
        let path = self.path(record)?;
        match fs::remove_file(&path) {
            Ok(()) => sync_parent(&path),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        let mut records = Vec::new();
        match prefix.rsplit_once('/').and_then(|(folder, _)| Some((folder, self.path(folder).ok()?))) {
            Some((folder, path)) if path.is_dir() => collect(&path, &format!("{folder}/"), &mut records)?,
            Some(_) => {}
            None => collect(&self.root.join(RECORDS), "", &mut records)?,
        }
        records.retain(|record| record.starts_with(prefix));
        records.sort();
        Ok(records)
    }

    fn open_store(&self) -> io::Result<Arc<dyn Store>> {
        Ok(Arc::new(SledStore::open(&self.root.join(STORE))?))
    }

    fn set_store_aside(&self) -> io::Result<String> {
        let kept = (1..).map(|n| self.root.join(format!("{STORE}.damaged-{n}"))).find(|kept| !kept.exists());
        let kept = kept.ok_or_else(|| io::Error::other("no unused name is left for the damaged store"))?;
        fs::rename(self.root.join(STORE), &kept)?;
        sync_parent(&kept)?;
        Ok(kept.display().to_string())
    }
}

fn read_if_there(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn read_checked(path: &Path) -> io::Result<Option<Vec<u8>>> {
    read_if_there(path)?.map(checksum::verify).transpose()
}

fn replace_checked(path: &Path, write: &mut Writing<'_>) -> io::Result<()> {
    replace(path, &mut |file| checksum::write(file, write))
}

/// Replaces a file atomically: after a crash it holds either the old bytes or the new. The data is synced before the
/// rename, and the directory entry before this returns.
fn replace(path: &Path, write: &mut Writing<'_>) -> io::Result<()> {
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(UNFINISHED);
    let unfinished = PathBuf::from(unfinished);
    let mut file = BufWriter::new(File::create(&unfinished)?);
    if let Err(error) = write(&mut file).and_then(|()| file.into_inner()?.sync_all()) {
        // On a nearly full disk the partial file would hold on to the last free space.
        let _ = fs::remove_file(&unfinished);
        return Err(error);
    }
    fs::rename(&unfinished, path)?;
    sync_parent(path)
}

/// Makes the directory entry of `path` durable.
pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    std::path::absolute(path)?.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}

/// Creates `folder` and its missing ancestors, durably.
pub(super) fn create_folders(folder: &Path) -> io::Result<()> {
    let folder = std::path::absolute(folder)?;
    let missing: Vec<&Path> = folder.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
    fs::create_dir_all(&folder)?;
    missing.into_iter().try_for_each(sync_parent)
}

fn collect(folder: &Path, prefix: &str, records: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        let record = format!("{prefix}{name}");
        if entry.file_type()?.is_dir() {
            collect(&entry.path(), &format!("{record}/"), records)?;
        } else if check_record(&record).is_ok() {
            records.push(record);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_process_is_refused_until_the_first_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let first = DirDisk::open(dir.path(), "use1-a/0").unwrap();
        assert!(matches!(DirDisk::open(dir.path(), "use1-a/0"), Err(DirDiskError::InUse { .. })));
        drop(first);
        DirDisk::open(dir.path(), "use1-a/0").unwrap();
    }

    #[test]
    fn another_clusters_directory_is_refused_and_named() {
        let dir = tempfile::tempdir().unwrap();
        drop(DirDisk::open(dir.path(), "use1-a/0").unwrap());
        let error = DirDisk::open(dir.path(), "usw2-a/0").unwrap_err();
        assert!(error.to_string().contains("belongs to use1-a/0, not to usw2-a/0"), "{error}");
    }

    #[test]
    fn a_damaged_owner_is_repaired_and_admits_no_other_owner() {
        let dir = tempfile::tempdir().unwrap();
        drop(DirDisk::open(dir.path(), "use1-a/0").unwrap());
        for (file, damaged) in [(OWNER, "use1-a/8"), (OWNER, ""), (OWNER_COPY, "")] {
            fs::write(dir.path().join(file), damaged).unwrap();
            let error = DirDisk::open(dir.path(), "use1-a/1").unwrap_err();
            assert!(error.to_string().contains("belongs to use1-a/0,"), "{error}");
            drop(DirDisk::open(dir.path(), "use1-a/0").unwrap());
            assert_eq!(fs::read(dir.path().join(OWNER)).unwrap(), b"use1-a/0");
        }
    }

    #[test]
    fn a_damaged_record_is_an_error_and_one_rewritten_by_an_earlier_release_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, path) = (DirDisk::open(dir.path(), "a").unwrap(), dir.path().join("records/plans"));
        disk.write("plans", b"[1]").unwrap();
        fs::write(&path, fs::read_to_string(&path).unwrap().replace('1', "3")).unwrap();
        assert_eq!(disk.read("plans").unwrap_err().kind(), io::ErrorKind::InvalidData);
        fs::write(&path, "[2]").unwrap();
        assert_eq!(disk.read("plans").unwrap().unwrap(), b"[2]");
    }

    #[test]
    fn an_unfinished_replacement_is_no_record() {
        let dir = tempfile::tempdir().unwrap();
        let disk = DirDisk::open(dir.path(), "a").unwrap();
        disk.write("lists/checkout", b"old").unwrap();
        fs::write(dir.path().join("records/lists/checkout~"), b"half").unwrap();
        assert_eq!(disk.list("lists/").unwrap(), ["lists/checkout"]);
        assert_eq!(disk.read("lists/checkout").unwrap().as_deref(), Some(&b"old"[..]));
        disk.write("lists/checkout", b"new").unwrap();
        assert_eq!(disk.read("lists/checkout").unwrap().as_deref(), Some(&b"new"[..]));
    }

    #[test]
    fn the_store_is_there_after_a_reopen() {
        let dir = tempfile::tempdir().unwrap();
        {
            let store = DirDisk::open(dir.path(), "a").unwrap().open_store().unwrap();
            store.apply(vec![(b"k".to_vec(), Some(b"v".to_vec()))]).unwrap();
            store.flush().unwrap();
        }
        let store = DirDisk::open(dir.path(), "a").unwrap().open_store().unwrap();
        assert_eq!(store.get(b"k").unwrap().as_deref(), Some(&b"v"[..]));
    }
}
