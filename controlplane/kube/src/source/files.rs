//! The `files` source, which watches a folder of manifests. File system events trigger a read of the affected files,
//! and a full listing every few seconds covers lost events.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use notify::event::{EventKind, ModifyKind, RenameMode};
use notify::{RecommendedWatcher, RecursiveMode, Watcher};
use parking_lot::Mutex;
use portolan_core::tasks;
use portolan_federation::disk::Disk;
use portolan_federation::simulation::{self, spawn_blocking};
use portolan_topology::changes::Selection;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::filled::Filled;
use super::folder::Folder;
use super::listing::{Lister, is_manifest};
use super::{Outputs, Senders, Source, publish};

/// The capacity of the event queue. Dropping an event is safe, because the queued ones trigger a read.
const EVENTS: usize = 64;
/// A file is read once the folder has been quiet for this long, so that a write in several parts is complete. A file
/// that was renamed into place is read immediately.
const QUIET: Duration = Duration::from_millis(20);
/// A folder that is never quiet is read this often.
const NEVER_QUIET: Duration = Duration::from_millis(200);
/// How often the whole folder is listed.
const RESCAN: Duration = Duration::from_secs(2);

/// A file system event, classified by whether the write is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    /// A complete file was renamed into place.
    Whole,
    /// Any other change. More writes may follow.
    Part,
}

impl Event {
    fn of(folder: &Path, event: notify::Result<notify::Event>) -> Option<Self> {
        let Ok(event) = event else { return Some(Self::Part) };
        let is_beside = |path: &PathBuf| path.parent() == Some(folder) && !is_manifest(path);
        match event.kind {
            // This source's own reads cause `Access` events, and `Both` duplicates `From` and `To`.
            EventKind::Access(_) | EventKind::Modify(ModifyKind::Name(RenameMode::Both)) => None,
            // Any name counts, because a Kubernetes volume is updated by swapping the folder that its files link to.
            EventKind::Modify(ModifyKind::Name(RenameMode::To)) => Some(Self::Whole),
            // A file that is not a manifest, such as a temporary file.
            _ if !event.paths.is_empty() && event.paths.iter().all(is_beside) => None,
            _ => Some(Self::Part),
        }
    }
}

/// Collects the watcher's events.
#[derive(Clone)]
struct Inbox {
    events: mpsc::Sender<Event>,
    /// The manifests that events have named, or all if an event named any other path.
    files: Arc<Mutex<Selection<String>>>,
}

/// Why the folder cannot be a source.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// The folder cannot be listed at startup.
    #[error("--source files:{}: cannot read the folder: {source}", folder.display())]
    Unreadable {
        /// The folder.
        folder: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// A running source. Dropping it stops the source.
#[derive(Debug)]
pub struct FilesSource {
    source: Source,
    outputs: Outputs,
    _task: AbortOnDropHandle<()>,
}

// These impls are public API. The locks on the changed keys prevent the auto impls, but a panic leaves the keys valid.
impl std::panic::UnwindSafe for FilesSource {}
impl std::panic::RefUnwindSafe for FilesSource {}

impl FilesSource {
    /// Reads the folder once, and watches it from then on.
    pub async fn start(folder: PathBuf) -> Result<Self, FilesError> {
        Self::start_with(folder, None).await
    }

    /// With a `disk`, a file that was emptied is an error after a restart too.
    #[doc(hidden)]
    pub async fn start_with(folder: PathBuf, disk: Option<Arc<dyn Disk>>) -> Result<Self, FilesError> {
        let unreadable = |source| FilesError::Unreadable { folder: folder.clone(), source };
        std::fs::read_dir(&folder).map_err(unreadable)?;
        let (events, seen) = mpsc::channel(EVENTS);
        let events = Inbox { events, files: Arc::default() };
        // Start the watch before the first read, so that no change is missed.
        let watcher = watch_folder(&folder, &events);
        let filled = disk.map(Filled::load);
        let state =
            Folder::new(folder.display().to_string()).after_restart(filled.iter().flat_map(Filled::files).collect());
        let mut read = look(Read { lister: Lister::default(), state }, folder.clone(), Selection::all()).await;
        let senders = Senders::default();
        publish_all(&mut read.state, &senders);
        let (source, outputs) = (senders.source(), senders.outputs());
        let task =
            tasks::spawn_file_reader("files source", run(folder, read, (events, seen), watcher, senders, filled));
        Ok(Self { source, outputs, _task: task })
    }

    /// The source's outputs.
    #[must_use]
    pub fn source(&self) -> Source {
        self.source.clone()
    }

    #[doc(hidden)]
    pub fn outputs(&self) -> Outputs {
        self.outputs.clone()
    }
}

async fn run(
    folder: PathBuf,
    mut read: Read,
    (events, mut seen): (Inbox, mpsc::Receiver<Event>),
    mut watcher: Option<RecommendedWatcher>,
    senders: Senders,
    mut filled: Option<Filled>,
) {
    let (mut inode, mut rescan) = (identity(&folder), Instant::now() + RESCAN);
    let mut saving: Option<JoinHandle<Filled>> = None;
    loop {
        // A slow disk must not delay the next change.
        if let Some(saved) = saving.take_if(|saving| saving.is_finished()) {
            filled = saved.await.ok();
        }
        if filled.is_some()
            && let Some(files) = read.state.take_filled()
        {
            saving = filled.take().map(|filled| spawn_blocking(move || filled.save(files)));
        }
        // `events` is held here, so `seen` never ends.
        if let Ok(Some(event)) = tokio::time::timeout_at(rescan, seen.recv()).await {
            // The next read covers all queued events.
            let mut whole = event == Event::Whole;
            while let Ok(event) = seen.try_recv() {
                whole &= event == Event::Whole;
            }
            let deadline = Instant::now() + NEVER_QUIET;
            let quiet = || deadline.min(Instant::now() + QUIET);
            while !whole && matches!(tokio::time::timeout_at(quiet(), seen.recv()).await, Ok(Some(_))) {}
        }
        // A replaced folder has a new identity, and the old watch gets no events from it.
        let now = identity(&folder);
        let mut files = std::mem::take(&mut *events.files.lock());
        if watcher.is_none() || now != inode {
            (watcher, inode, files) = (watch_folder(&folder, &events), now, Selection::all());
        }
        if Instant::now() >= rescan {
            (files, rescan) = (Selection::all(), Instant::now() + RESCAN);
        }
        read = look(read, folder.clone(), files).await;
        publish_all(&mut read.state, &senders);
    }
}

fn publish_all(state: &mut Folder, senders: &Senders) {
    publish(&senders.details, state.details());
    publish(&senders.exports, state.exports());
    let synced = state.services().synced;
    senders.addressing.edit(|addressing| addressing.update(synced, state.take_addressing()));
    let changed = state.take_changed();
    if !changed.is_empty() {
        senders.services.edit(|shown| shown.catch_up(&state.services(), &changed));
    }
    senders.publish_gateways(state.gateways());
    publish(&senders.status, state.status());
}

/// Watches the folder. Returns `None` on failure and in a simulation, which leaves only the periodic rescan.
fn watch_folder(folder: &Path, events: &Inbox) -> Option<RecommendedWatcher> {
    if simulation::is_enabled() {
        return None;
    }
    let (Inbox { events, files }, own) = (events.clone(), folder.to_owned());
    let handler = move |event: notify::Result<notify::Event>| {
        let name = event.as_ref().ok().and_then(|event| match &event.paths[..] {
            [path] if is_manifest(path) => Some(path.file_name()?.to_str()?.to_owned()),
            _ => None,
        });
        if let Some(event) = Event::of(&own, event) {
            files.lock().add(&name.map_or(Selection::all(), |name| [name].into_iter().collect()));
            // If the channel is full, the queued events trigger the read.
            let _ = events.try_send(event);
        }
    };
    let watched = notify::recommended_watcher(handler)
        .and_then(|mut watcher| watcher.watch(folder, RecursiveMode::NonRecursive).map(|()| watcher));
    watched
        .inspect_err(|error| {
            let (folder, every) = (folder.display(), RESCAN.as_secs());
            tracing::warn!(%folder, %error, "cannot watch the manifest folder; polling every {every} s");
        })
        .ok()
}

#[cfg(unix)]
fn identity(folder: &Path) -> Option<(u64, u64)> {
    use std::os::unix::fs::MetadataExt;
    std::fs::metadata(folder).ok().map(|metadata| (metadata.dev(), metadata.ino()))
}

#[cfg(not(unix))]
fn identity(folder: &Path) -> Option<std::time::SystemTime> {
    std::fs::metadata(folder).ok()?.created().ok()
}

/// The state that is kept between reads of the folder.
struct Read {
    lister: Lister,
    state: Folder,
}

async fn look(mut read: Read, folder: PathBuf, files: Selection<String>) -> Read {
    // Reading and parsing block. A panic there is a bug, and is propagated.
    let looked = spawn_blocking(move || {
        let rejected = match files.keys().and_then(|names| read.lister.reread(&folder, names)) {
            Some(files) => read.state.take_some(files),
            None => {
                read.state.take(read.lister.list(&folder).map_err(|error| format!("{}: {error}", folder.display())))
            }
        };
        for rejected in rejected {
            tracing::warn!("{rejected}\nThe last valid content remains in effect.");
        }
        read
    });
    match looked.await {
        Ok(read) => read,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        },
    }
}

#[cfg(test)]
mod tests {
    use portolan_topology::service::Health;

    use super::*;

    const SERVICE: &str = "\
apiVersion: v1
kind: Service
metadata: {name: checkout, namespace: shop}
spec: {ports: [{port: 8080}]}
";

    fn slice(ready: bool) -> String {
        format!(
            "\
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: checkout-1, namespace: shop, labels: {{kubernetes.io/service-name: checkout}}}}
addressType: IPv4
ports: [{{port: 9090}}]
endpoints:
- {{addresses: [10.0.0.1], zone: z-1, conditions: {{ready: {ready}}}}}
"
        )
    }

    async fn health(source: &mut Source, wanted: Option<Health>) {
        let is_so = |services: &Arc<portolan_topology::service::LocalServices>| {
            let endpoints = services.services.values().flat_map(|service| service.endpoints.values());
            let mut endpoints = endpoints.flat_map(|zones| zones.values().flatten());
            endpoints.next().map(|endpoint| endpoint.health) == wanted
        };
        tokio::time::timeout(Duration::from_secs(20), source.services.wait_for(is_so)).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn changes_removals_and_broken_files_are_seen() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        std::fs::write(at("service.yaml"), SERVICE).unwrap();
        std::fs::write(at("slice.yaml"), slice(true)).unwrap();
        let files = FilesSource::start(folder.path().to_owned()).await.unwrap();
        let mut source = files.source();
        assert!(source.services.borrow().synced);
        health(&mut source, Some(Health::Ready)).await;

        std::fs::write(at("slice.yaml"), slice(false)).unwrap();
        health(&mut source, Some(Health::NotReady)).await;

        std::fs::write(at("slice.yaml"), "kind: [").unwrap();
        let wait = source.status.wait_for(|status| status.errors.keys().any(|file| file.ends_with("slice.yaml")));
        tokio::time::timeout(Duration::from_secs(20), wait).await.unwrap().unwrap();
        health(&mut source, Some(Health::NotReady)).await;

        // Replace the file by renaming, as editors and `kubectl` do.
        std::fs::write(at("slice.tmp"), slice(true)).unwrap();
        std::fs::rename(at("slice.tmp"), at("slice.yaml")).unwrap();
        health(&mut source, Some(Health::Ready)).await;
        assert!(source.status.borrow().errors.is_empty());

        std::fs::remove_file(at("slice.yaml")).unwrap();
        health(&mut source, None).await;
        assert_eq!(source.services.borrow().services.len(), 1);
    }

    #[tokio::test]
    async fn a_folder_that_vanishes_takes_nothing_with_it() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("manifests");
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(folder.join("all.yaml"), format!("{SERVICE}---\n{}", slice(true))).unwrap();
        let files = FilesSource::start(folder.clone()).await.unwrap();
        let mut source = files.source();
        std::fs::rename(&folder, root.path().join("elsewhere")).unwrap();
        let name = folder.display().to_string();
        let wait = source.status.wait_for(|status| status.errors.contains_key(&name));
        tokio::time::timeout(Duration::from_secs(20), wait).await.unwrap().unwrap();
        health(&mut source, Some(Health::Ready)).await;

        std::fs::create_dir(&folder).unwrap();
        std::fs::write(folder.join("all.yaml"), format!("{SERVICE}---\n{}", slice(false))).unwrap();
        health(&mut source, Some(Health::NotReady)).await;
    }

    #[test]
    fn a_file_that_comes_whole_waits_for_nothing_and_others_do() {
        use notify::event::{AccessKind, CreateKind, DataChange, Flag, RemoveKind};

        let happens = |kind, path: &str| Event::of(Path::new("/m"), Ok(notify::Event::new(kind).add_path(path.into())));
        let (create, write) =
            (EventKind::Create(CreateKind::File), EventKind::Modify(ModifyKind::Data(DataChange::Any)));
        let rename = |mode| EventKind::Modify(ModifyKind::Name(mode));
        assert_eq!(happens(create, "/m/a.yaml"), Some(Event::Part));
        assert_eq!(happens(write, "/m/a.json"), Some(Event::Part));
        assert_eq!(happens(create, "/m/a.yaml.tmp"), None);
        assert_eq!(happens(write, "/m/.a.yaml"), None);
        assert_eq!(happens(rename(RenameMode::From), "/m/a.yaml.tmp"), None);
        assert_eq!(happens(rename(RenameMode::To), "/m/a.yaml"), Some(Event::Whole));
        assert_eq!(happens(rename(RenameMode::To), "/m/..data"), Some(Event::Whole));
        assert_eq!(happens(rename(RenameMode::Both), "/m/a.yaml"), None);
        assert_eq!(happens(rename(RenameMode::From), "/m/a.yaml"), Some(Event::Part));
        assert_eq!(happens(EventKind::Access(AccessKind::Any), "/m/a.yaml"), None);
        assert_eq!(happens(EventKind::Remove(RemoveKind::Folder), "/m"), Some(Event::Part));
        let overflow = notify::Event::new(EventKind::Other).set_flag(Flag::Rescan);
        assert_eq!(Event::of(Path::new("/m"), Ok(overflow)), Some(Event::Part));
    }

    #[tokio::test]
    async fn a_folder_that_does_not_exist_is_refused() {
        let error = FilesSource::start("/nowhere/at/all".into()).await.unwrap_err().to_string();
        assert!(error.starts_with("--source files:/nowhere/at/all: cannot read the folder"), "{error}");
    }

    #[tokio::test]
    async fn a_file_from_windows_is_read_like_a_clean_one() {
        let folder = tempfile::tempdir().unwrap();
        let text = format!("\u{feff}{SERVICE}---\n{}", slice(true)).replace('\n', " \r\n");
        let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(folder.path().join("SHOP.YAML"), bytes).unwrap();
        let files = FilesSource::start(folder.path().to_owned()).await.unwrap();
        health(&mut files.source(), Some(Health::Ready)).await;
        let status = files.source().status.borrow().clone();
        assert!(status.errors.is_empty() && status.warnings.is_empty(), "{status:?}");
    }
}
