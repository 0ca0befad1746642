//! A run's temporary directory. It is removed when the run ends or, if the runner was killed, by the next run.
//!
//! Process IDs are reused, so its name is random, and a file lock shows that the runner is alive.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const PREFIX: &str = "portolan-chaos-";
const LOCK: &str = "lock";

/// The folder of this run; removed when dropped.
#[derive(Debug)]
pub(crate) struct RunFolder {
    path: PathBuf,
    /// Held for the whole run.
    _lock: File,
}

impl RunFolder {
    /// Creates this process's directory in `parent`, after removing those of runners that have exited.
    pub(crate) fn create(parent: &Path) -> io::Result<Self> {
        remove_stale(parent);
        let name = format!("{PREFIX}{:016x}", rand::random::<u64>());
        let path = parent.join(&name);
        // Locks before renaming, so that another run never sees the directory unlocked.
        let making = parent.join(format!(".{name}"));
        fs::create_dir_all(&making)?;
        let lock = File::create(making.join(LOCK))?;
        lock.lock()?;
        fs::rename(&making, &path)?;
        Ok(Self { path, _lock: lock })
    }

    /// The directory's path.
    #[must_use]
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for RunFolder {
    fn drop(&mut self) {
        // If this fails, the next run removes the directory.
        let _ = remove(&self.path);
    }
}

/// Copies the logs next to the report, since the run's directory will be removed.
pub(crate) fn keep_logs(logs: &Path, report: &Path) -> io::Result<()> {
    let kept = report.join("log");
    fs::create_dir_all(&kept)?;
    for entry in fs::read_dir(logs)? {
        let entry = entry?;
        fs::copy(entry.path(), kept.join(entry.file_name()))?;
    }
    Ok(())
}

fn remove_stale(parent: &Path) {
    let Ok(entries) = fs::read_dir(parent) else { return };
    for entry in entries.flatten() {
        if entry.file_name().to_str().is_some_and(|name| name.starts_with(PREFIX)) && is_stale(&entry.path()) {
            let _ = remove(&entry.path());
        }
    }
}

/// A child process that is still writing can make this fail. The next run then needs the lock file to recognize the rest.
fn remove(folder: &Path) -> io::Result<()> {
    fs::remove_dir_all(folder).inspect_err(|_| _ = File::create_new(folder.join(LOCK)))
}

fn is_stale(folder: &Path) -> bool {
    File::open(folder.join(LOCK)).is_ok_and(|lock| lock.try_lock().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_runs_folder_goes_and_a_living_ones_stays() {
        let parent = tempfile::tempdir().unwrap();
        let (dead, alive) = (parent.path().join("portolan-chaos-1"), parent.path().join("portolan-chaos-2"));
        let other = parent.path().join("something-else");
        for folder in [&dead, &alive, &other] {
            fs::create_dir(folder).unwrap();
            File::create(folder.join(LOCK)).unwrap();
        }
        let held = File::open(alive.join(LOCK)).unwrap();
        held.lock().unwrap();
        let ours = RunFolder::create(parent.path()).unwrap();
        assert!(!dead.exists() && alive.exists() && other.exists() && ours.path().exists());
        let path = ours.path().to_owned();
        drop(ours);
        assert!(!path.exists());
    }

    /// A runner can have the ID of one in another container, or of one whose directory was left behind.
    #[test]
    fn runs_with_the_same_process_id_have_their_own_folders() {
        let parent = tempfile::tempdir().unwrap();
        let first = RunFolder::create(parent.path()).unwrap();
        let second = RunFolder::create(parent.path()).unwrap();
        drop(first);
        assert!(second.path().exists());
    }
}
