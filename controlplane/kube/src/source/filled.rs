//! Remembers which manifests have had content, so that an emptied file is an error after a restart too. A file that has always
//! been empty is none.

use std::collections::BTreeSet;
use std::sync::Arc;

use portolan_core::catalog::memory::{self, FORMAT, Record, Writer, logged};
use portolan_federation::disk::Disk;
use serde::{Deserialize, Serialize};

const RECORD: Record = Record { name: "manifests", lost: "after a restart, an emptied manifest removes its objects" };

/// All files with content, or the changes since the last write. A file is the hash of its name.
#[derive(Serialize, Deserialize)]
struct Files {
    format: u32,
    added: Vec<u64>,
    removed: Vec<u64>,
}

pub(super) struct Filled {
    disk: Arc<dyn Disk>,
    writer: Writer,
    saved: BTreeSet<u64>,
}

impl Filled {
    pub(super) fn load(disk: Arc<dyn Disk>) -> Self {
        let mut saved = BTreeSet::new();
        for Files { added, removed, .. } in logged(memory::read_all(&*disk, RECORD)).unwrap_or_default() {
            removed.iter().for_each(|file| _ = saved.remove(file));
            saved.extend(added);
        }
        Self { disk, writer: Writer::new(RECORD), saved }
    }

    pub(super) fn files(&self) -> BTreeSet<u64> {
        self.saved.clone()
    }

    /// Writes `files` if they have changed. After a failure, the next change writes all of them.
    pub(super) fn save(mut self, files: BTreeSet<u64>) -> Self {
        if files == self.saved {
            return self;
        }
        let whole = self.writer.needs_whole();
        let added = files.iter().filter(|file| whole || !self.saved.contains(file)).copied().collect();
        let removed = self.saved.difference(&files).copied().collect();
        logged(self.writer.write(&*self.disk, whole, &Files { format: FORMAT, added, removed }));
        Self { saved: files, ..self }
    }
}
