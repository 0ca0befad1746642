//! The files of a sled 0.34 database, and what sled does not do for them.
//!
//! * **Durability.** On Linux `flush` calls only `sync_file_range`, and large values ("blobs", a file each) are never
//!   synced. Each batch is synced here before the next one starts, because sled reuses space as soon as it believes
//!   that the replacement is durable.
//! * **Space.** sled frees blobs late or never. A bloated database is rewritten into a new folder.
//! * **Reading on a full disk.** sled writes while it opens, so a copy is opened instead.
//! * **Failed writes.** After one, sled's flush can wait for ever, and closing flushes. Such a database is left open and unused.
//! * **Damage.** sled may panic on a damaged database, or open it with pairs missing. The watermark is a file that sled
//!   does not know. It is in the same folder, so that it is set aside with the database.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use sled::IVec;
use xxhash_rust::xxh3::xxh3_64;

use super::dir::{create_folders, sync_parent};
use super::is_shortage;

/// All keys and values.
pub(super) type Pairs = BTreeMap<Vec<u8>, IVec>;

/// sled's log, which it also locks.
const LOG: &str = "db";
/// sled's folder of large values.
const BLOBS: &str = "blobs";
/// A checksum of eight bytes, then the value.
const WATERMARK: &str = "watermark";
/// A database is rewritten when it exceeds twice its compact size by this many bytes.
const SLACK: u64 = 8 << 20;

/// The free space that a reopened database needs beyond its content. It holds the largest write twice.
const ROOM: u64 = 4 << 20;

/// A database folder.
#[derive(Debug)]
pub(super) struct SledFiles {
    folder: PathBuf,
    /// `None` until it is first used, and after a rewrite.
    open: Option<Database>,
    /// The size after the last rewrite.
    compact_size: u64,
    /// The first failed write. The kernel may have dropped its pages, so a later fsync would prove nothing.
    failure: Option<(io::ErrorKind, String)>,
}

impl SledFiles {
    pub(super) fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), open: None, compact_size: 0, failure: None }
    }

    /// Reads the whole database, creating it if there is none.
    pub(super) fn read(&mut self) -> io::Result<Pairs> {
        let read = catch_unwind(AssertUnwindSafe(|| self.database()?.read()));
        read.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::InvalidData, "sled panicked while reading it")))
    }

    /// Replaces the database with a new one that holds `pairs`, its durable content, once there is room. A write that failed
    /// for another reason stays final.
    pub(super) fn reopen(&mut self, pairs: &Pairs) -> io::Result<()> {
        let failure = self.failure.clone().map(|(kind, message)| io::Error::new(kind, message));
        failure.filter(|error| !is_shortage(error)).map_or(Ok(()), Err)?;
        let mut probe = tempfile::tempfile_in(self.folder.parent().unwrap_or(&self.folder))?;
        io::copy(&mut io::repeat(1).take(ROOM + 2 * size(pairs)), &mut probe)?;
        probe.sync_data()?;
        drop(probe);
        self.finish_rewrite()?;
        self.rewrite(pairs)?;
        self.failure = None;
        Ok(())
    }

    pub(super) fn read_watermark(&self) -> Option<Vec<u8>> {
        let bytes = fs::read(self.folder.join(WATERMARK)).ok()?;
        let (checksum, value) = bytes.split_first_chunk()?;
        (u64::from_be_bytes(*checksum) == xxh3_64(value)).then(|| value.to_vec())
    }

    pub(super) fn write_watermark(&self, value: &[u8]) -> io::Result<()> {
        write_watermark(&self.folder, value)
    }

    /// Applies all changes or none, durably.
    pub(super) fn write(&mut self, changes: &[(Vec<u8>, Option<IVec>)]) -> io::Result<()> {
        if let Some((kind, message)) = &self.failure {
            return Err(io::Error::new(*kind, message.clone()));
        }
        let written = self.database()?.write(changes.iter().map(|(key, value)| (key, value.as_ref())));
        written.inspect_err(|error| {
            self.failure = Some((error.kind(), error.to_string()));
            std::mem::forget(self.open.take());
        })
    }

    /// Rewrites the database if it is much larger than `pairs`, its content. A failure leaves it usable.
    pub(super) fn compact_if_bloated(&mut self, pairs: &Pairs) {
        let live = size(pairs);
        if !size_on_disk(&self.folder).is_ok_and(|size| size > 2 * live.max(self.compact_size) + SLACK) {
            return;
        }
        if let Err(error) = self.rewrite(pairs) {
            tracing::warn!(folder = %self.folder.display(), %error, "cannot compact the policy store");
            // It is also removed at the next open.
            let _ = self.finish_rewrite();
        }
        // After a failure, this postpones the next attempt until the size has doubled.
        self.compact_size = size_on_disk(&self.folder).unwrap_or(live);
    }

    fn rewrite(&mut self, pairs: &Pairs) -> io::Result<()> {
        let (new, old) = (self.sibling("new"), self.sibling("old"));
        remove_folder(&new)?;
        let mut database = Database::open(&new)?;
        if let Err(error) = database.write(pairs.iter().map(|(key, value)| (key, Some(value)))) {
            std::mem::forget(database);
            return Err(error);
        }
        drop(database);
        self.read_watermark().map_or(Ok(()), |value| write_watermark(&new, &value))?;
        self.open = None;
        // A full disk may have had no room for the folder.
        create_folders(&self.folder)?;
        fs::rename(&self.folder, &old)?;
        sync_parent(&old)?;
        fs::rename(&new, &self.folder)?;
        self.database().map(drop)
    }

    /// Completes or undoes a rewrite. Both folders have the same content.
    fn finish_rewrite(&self) -> io::Result<()> {
        let old = self.sibling("old");
        if old.exists() && !self.folder.exists() {
            fs::rename(&old, &self.folder)?;
        }
        ignore_missing(sync_parent(&self.folder))?;
        for folder in [old, self.sibling("new")] {
            // A database that was left open would keep the space of its log.
            ignore_missing(File::options().write(true).open(folder.join(LOG)).and_then(|log| log.set_len(0)))?;
            remove_folder(&folder)?;
        }
        Ok(())
    }

    /// Opens the database if it is closed.
    fn database(&mut self) -> io::Result<&mut Database> {
        let database = match self.open.take() {
            Some(database) => database,
            None => self.finish_rewrite().and_then(|()| Database::open(&self.folder))?,
        };
        Ok(self.open.insert(database))
    }

    fn sibling(&self, suffix: &str) -> PathBuf {
        self.folder.with_added_extension(suffix)
    }
}

/// An open database whose files are all synced.
#[derive(Debug)]
struct Database {
    db: sled::Db,
    folder: PathBuf,
    /// The blobs that are synced. sled never modifies a blob.
    synced: BTreeSet<PathBuf>,
    /// Declared after `db`, so that it is dropped after it.
    log: Log,
}

/// Our own handle of sled's log.
#[derive(Debug)]
struct Log(File);

impl Drop for Log {
    /// Waits until sled's threads have released their lock, so that the folder can be opened again at once.
    fn drop(&mut self) {
        let _ = self.0.lock().and_then(|()| self.0.unlock());
    }
}

impl Database {
    fn open(folder: &Path) -> io::Result<Self> {
        create_folders(&folder.join(BLOBS))?;
        for file in files(folder)? {
            // sled would take its own unfinished recovery snapshot for the newest one, and report corruption.
            if file.extension().is_some_and(|extension| extension == "generating") {
                fs::remove_file(file)?;
            }
        }
        // What a killed process left in the page cache counts as written from now on.
        sync_all(folder)?;
        // No background flush: it would write to the log before the blobs are synced.
        let db = sled::Config::default().path(folder).flush_every_ms(None).open().map_err(read_error)?;
        let log = Log(File::open(folder.join(LOG))?);
        let mut database = Self { db, folder: folder.to_owned(), synced: BTreeSet::new(), log };
        database.sync()?;
        sync_all(folder)?;
        Ok(database)
    }

    fn read(&self) -> io::Result<Pairs> {
        self.db.iter().map(|pair| pair.map(|(key, value)| (key.to_vec(), value)).map_err(read_error)).collect()
    }

    fn write<'a>(&mut self, changes: impl Iterator<Item = (&'a Vec<u8>, Option<&'a IVec>)>) -> io::Result<()> {
        let mut batch = sled::Batch::default();
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(key.as_slice(), value.clone()),
                None => batch.remove(key.as_slice()),
            }
        }
        self.db.apply_batch(batch)?;
        self.sync()
    }

    /// Blobs go first: recovery accepts a batch once its end is in the log, and skips blobs that are missing.
    fn sync(&mut self) -> io::Result<()> {
        let folder = self.folder.join(BLOBS);
        let blobs = files(&folder)?;
        if !blobs.is_subset(&self.synced) {
            blobs.difference(&self.synced).try_for_each(|blob| sync_file(blob))?;
            sync_file(&folder)?;
        }
        self.synced = blobs;
        self.db.flush()?;
        self.log.0.sync_data()
    }
}

/// Reports every error that the operating system did not cause, and a file that is missing or too short, as damage.
fn read_error(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(error) if !matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound) => {
            error
        }
        error => io::Error::new(io::ErrorKind::InvalidData, error),
    }
}

/// Overwrites the file in place, which takes one sync and no free space. A write that a power cut interrupts fails its
/// checksum, and the next start replaces it.
fn write_watermark(folder: &Path, value: &[u8]) -> io::Result<()> {
    let (path, bytes) = (folder.join(WATERMARK), [&xxh3_64(value).to_be_bytes(), value].concat());
    let is_new = !path.exists();
    let mut file = File::options().create(true).truncate(false).write(true).open(&path)?;
    file.write_all(&bytes)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_data()?;
    if is_new { sync_parent(&path) } else { Ok(()) }
}

/// Reads the database in `folder` without writing to its file system. The copy links to the blobs, so it is small.
pub(super) fn read_copy(folder: &Path) -> io::Result<Pairs> {
    if !folder.join(LOG).try_exists()? {
        return Ok(Pairs::new());
    }
    let read_in = |parent: &Path| {
        let copy = tempfile::Builder::new().prefix("portolan-store-").tempdir_in(parent)?;
        fs::create_dir(copy.path().join(BLOBS))?;
        for file in files(folder)? {
            fs::copy(&file, copy.path().join(file.file_name().unwrap_or_default()))?;
        }
        for blob in files(&std::path::absolute(folder.join(BLOBS))?)? {
            std::os::unix::fs::symlink(&blob, copy.path().join(BLOBS).join(blob.file_name().unwrap_or_default()))?;
        }
        Database::open(copy.path())?.read()
    };
    // A container with a read-only root file system can still write to /dev/shm.
    read_in(&std::env::temp_dir()).or_else(|error| read_in(Path::new("/dev/shm")).map_err(|_| error))
}

fn size(pairs: &Pairs) -> u64 {
    pairs.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
}

/// The size of all files of the database in `folder`.
pub(super) fn size_on_disk(folder: &Path) -> io::Result<u64> {
    let all = files(folder)?.into_iter().chain(files(&folder.join(BLOBS))?);
    Ok(all.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum())
}

fn files(folder: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            files.insert(entry.path());
        }
    }
    Ok(files)
}

fn sync_all(folder: &Path) -> io::Result<()> {
    for folder in [&folder.join(BLOBS), folder] {
        files(folder)?.iter().try_for_each(|file| sync_file(file))?;
        sync_file(folder)?;
    }
    Ok(())
}

/// sled's threads may delete a blob at any time; then it needs no sync.
fn sync_file(path: &Path) -> io::Result<()> {
    ignore_missing(File::open(path).and_then(|file| file.sync_all()))
}

fn remove_folder(folder: &Path) -> io::Result<()> {
    ignore_missing(fs::remove_dir_all(folder))
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
