//! Detects a second control plane that publishes under this cluster's name.
//!
//! A publisher that learns of a higher epoch of its own cluster raises its own above it. After a restart with an empty
//! disk or a change of publisher, that ends the conflict. Two elected publishers outbid each other indefinitely.
//!
//! Only the publishers can distinguish that from repeated restarts, so they report it to replicas and other clusters.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// A publisher that is outbid this often within [`WINDOW`] has a duplicate.
const OUTBID: usize = 6;
const WINDOW: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Duplicates {
    /// The last times at which an epoch that this replica was gossiping with was outbid.
    outbid: VecDeque<Instant>,
    reported: bool,
}

impl Duplicates {
    pub(super) fn outbid(&mut self, now: Instant) {
        if self.outbid.len() == OUTBID {
            self.outbid.pop_front();
        }
        self.outbid.push_back(now);
    }

    /// Whether there is a duplicate, and whether that differs from the last call's result.
    pub(crate) fn check(&mut self, now: Instant) -> (bool, bool) {
        let detected = self.outbid.len() == OUTBID && now.duration_since(self.outbid[0]) < WINDOW;
        (detected, std::mem::replace(&mut self.reported, detected) != detected)
    }
}
