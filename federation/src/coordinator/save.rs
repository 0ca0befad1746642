//! Persists gossiped state, lists and the epoch. One background write runs at a time, so a slow disk blocks nothing.

use tokio::time::Instant;

use super::Coordinator;
use super::state::{Saved, Write};
use crate::supervisor::joined;

impl Coordinator {
    pub(super) fn save(&mut self) {
        if !self.saving.is_empty() {
            return;
        }
        let (lists, epoch) = (self.lists.unsaved(), self.role.newest().epoch);
        if let Some(write) = self.writes.take(self.merger.gossip(), lists, epoch, Instant::now()) {
            self.start_saving(write);
        }
    }

    /// Writes the epoch now. If this is cancelled, the epoch is still written in the background.
    pub(super) async fn save_epoch(&mut self) {
        self.writes.epoch_unsaved = true;
        // A write in progress may hold a lower epoch.
        self.finish_saving().await;
        let write = self.writes.take_epoch(self.role.newest().epoch);
        self.start_saving(write);
        self.finish_saving().await;
    }

    fn start_saving(&mut self, Write { records, gossip, contents }: Write) {
        let store = self.records.clone();
        self.saving.spawn(async move { Saved { outcome: store.write(records, gossip).await, contents } });
    }

    async fn finish_saving(&mut self) {
        while let Some(saved) = self.saving.join_next().await {
            joined(saved).into_iter().for_each(|saved| self.saved(saved));
        }
    }

    pub(super) fn saved(&mut self, saved: Saved) {
        self.lists.save_again(self.writes.finish(saved));
    }
}
