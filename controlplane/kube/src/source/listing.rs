//! Lists a folder's manifests, and reads those that may have changed: so that one change among thousands of files costs
//! no more than one file.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;

use super::folder::{Content, Listing};

/// Two writes in quick succession may get the same timestamp. A file is therefore read again until one read comes this
/// long after its stamp was first seen.
const SETTLED: Duration = Duration::from_secs(3);

/// A hash of a file's metadata. It changes when the file is written or replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp(u64);

impl Stamp {
    #[cfg(unix)]
    fn of(path: &Path) -> Option<Self> {
        use std::hash::BuildHasher;
        use std::os::unix::fs::MetadataExt;

        use xxhash_rust::xxh3::Xxh3DefaultBuilder;

        let metadata = std::fs::metadata(path).ok()?;
        let file = (metadata.dev(), metadata.ino(), metadata.len());
        let modified = (metadata.mtime(), metadata.mtime_nsec());
        let changed = (metadata.ctime(), metadata.ctime_nsec());
        Some(Self(Xxh3DefaultBuilder.hash_one((file, modified, changed))))
    }

    /// Other platforms have no stamp, so every file is read.
    #[cfg(not(unix))]
    fn of(_: &Path) -> Option<Self> {
        None
    }
}

/// A file that was read.
#[derive(Debug, Clone, Copy)]
struct Known {
    stamp: Stamp,
    /// When this stamp was first seen. `None` once the file has been read at least [`SETTLED`] later.
    since: Option<Instant>,
}

/// Lists one folder repeatedly, and skips reading unchanged files.
#[derive(Debug, Default)]
pub(super) struct Lister {
    /// The last listing, sorted, with each file's stamp at its last read.
    files: Vec<(Box<str>, Option<Known>)>,
}

impl Lister {
    /// The folder's manifests, sorted, without subfolders. Files are read lazily, so that they are never all in memory.
    pub(super) fn list(&mut self, folder: &Path) -> io::Result<Listing<'_>> {
        let mut is_there = vec![false; self.files.len()];
        let mut new = Vec::new();
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            if let Some(name) = path.file_name().and_then(|name| name.to_str()).filter(|_| is_manifest(&path)) {
                match self.files.binary_search_by_key(&name, |(known, _)| known) {
                    Ok(at) => is_there[at] = true,
                    Err(_) => new.push(Box::from(name)),
                }
            }
        }
        let mut is_there = is_there.into_iter();
        self.files.retain(|_| is_there.next() == Some(true));
        self.files.extend(new.into_iter().map(|name| (name, None)));
        self.files.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        // A file that is replaced during the listing may appear twice.
        self.files.dedup_by(|one, other| one.0 == other.0);
        let (now, folder) = (Instant::now(), folder.to_owned());
        Ok(Box::new(
            self.files
                .iter_mut()
                .filter_map(move |(name, known)| Some((name.to_string(), read(&folder.join(&**name), known, now)?))),
        ))
    }

    /// Reads only these files. Returns `None` if one is new or deleted, which requires a full listing.
    pub(super) fn reread(&mut self, folder: &Path, names: &BTreeSet<String>) -> Option<Listing<'static>> {
        let files = names.iter().map(|name| {
            let at = self.files.binary_search_by_key(&name.as_str(), |(known, _)| known).ok()?;
            // Force the next listing to read the file again.
            self.files[at].1 = None;
            Some((name.clone(), read(&folder.join(name), &mut None, Instant::now())?))
        });
        Some(Box::new(files.collect::<Option<Vec<_>>>()?.into_iter()))
    }
}

/// Returns `None` if the file was deleted since the listing, or is a folder.
fn read(path: &Path, known: &mut Option<Known>, now: Instant) -> Option<Content> {
    // Take the stamp before reading, so that a concurrent write is detected next time.
    let stamp = Stamp::of(path);
    let since = match known.filter(|known| Some(known.stamp) == stamp) {
        Some(Known { since: None, .. }) => return Some(Content::Same),
        Some(Known { since: Some(since), .. }) => since,
        None => now,
    };
    let read = std::fs::read(path);
    *known =
        stamp.filter(|_| read.is_ok()).map(|stamp| Known { stamp, since: (now < since + SETTLED).then_some(since) });
    match read {
        Ok(bytes) => Some(Content::Bytes(bytes)),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::IsADirectory) => None,
        Err(error) => Some(Content::Unreadable(format!("{}: {error}", path.display()))),
    }
}

/// Whether a file of this name is read. Hidden ones are not.
pub(super) fn is_manifest(path: &Path) -> bool {
    let end = path.extension().and_then(|end| end.to_str()).map(str::to_ascii_lowercase);
    let is_hidden = path.file_name().and_then(|name| name.to_str()).is_none_or(|name| name.starts_with('.'));
    !is_hidden && matches!(end.as_deref(), Some("yaml" | "yml" | "json"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look(lister: &mut Lister, folder: &Path) -> Vec<(String, Option<String>)> {
        let text = |content| match content {
            Content::Same => None,
            Content::Bytes(bytes) => Some(String::from_utf8(bytes).unwrap()),
            Content::Unreadable(why) => panic!("{why}"),
        };
        lister.list(folder).unwrap().map(|(name, content)| (name, text(content))).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_is_read_until_it_has_settled_and_again_when_it_changed() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let mut lister = Lister::default();
        let mut look = || look(&mut lister, folder.path());
        let is = |name: &str, text: Option<&str>| (name.to_owned(), text.map(str::to_owned));
        std::fs::write(at("a.yaml"), "one").unwrap();
        std::fs::write(at("b.yaml"), "b").unwrap();
        assert_eq!(look(), [is("a.yaml", Some("one")), is("b.yaml", Some("b"))]);
        // The same length, and possibly the same file system timestamp.
        std::fs::write(at("a.yaml"), "two").unwrap();
        assert_eq!(look(), [is("a.yaml", Some("two")), is("b.yaml", Some("b"))]);
        tokio::time::advance(SETTLED).await;
        look();
        assert_eq!(look(), [is("a.yaml", None), is("b.yaml", None)]);
        std::fs::write(at("new"), "new").unwrap();
        std::fs::rename(at("new"), at("a.yaml")).unwrap();
        std::fs::remove_file(at("b.yaml")).unwrap();
        assert_eq!(look(), [is("a.yaml", Some("new"))]);
        std::fs::write(at("b.yaml"), "b").unwrap();
        assert_eq!(look(), [is("a.yaml", Some("new")), is("b.yaml", Some("b"))]);
    }
}
