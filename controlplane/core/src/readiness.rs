//! Readiness as a set of named startup tasks, so that `/readyz` can list the unfinished ones.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use portolan_federation::Federation;
use tokio::sync::watch;

/// How long readiness waits for the publisher. It covers an election and a cached negative answer in cluster DNS.
const CATCH_UP: Duration = Duration::from_secs(35);

/// The startup tasks that must finish before this replica is ready for clients.
#[derive(Debug, Clone)]
pub struct Readiness {
    left: Arc<watch::Sender<BTreeSet<&'static str>>>,
}

/// One task; done when it is dropped.
#[derive(Debug)]
#[must_use = "a task is done when it is dropped"]
#[doc(hidden)]
pub struct Task {
    name: &'static str,
    left: Arc<watch::Sender<BTreeSet<&'static str>>>,
}

impl Readiness {
    #[doc(hidden)]
    pub fn new() -> Self {
        Self { left: Arc::new(watch::channel(BTreeSet::new()).0) }
    }

    #[doc(hidden)]
    pub fn task(&self, name: &'static str) -> Task {
        self.left.send_modify(|left| {
            left.insert(name);
        });
        Task { name, left: self.left.clone() }
    }

    /// Keeps one of several replicas unready until it has caught up with the publisher. Without a publisher, old endpoints
    /// are better than no replica, so the wait is limited.
    #[doc(hidden)]
    pub fn wait_for_publisher(&self, federation: &Federation) {
        if federation.nodes().len() < 2 {
            return;
        }
        let (task, caught_up) = (self.task("replicas: waiting for the publisher"), federation.caught_up());
        tokio::spawn(async move {
            if tokio::time::timeout(CATCH_UP, caught_up).await.is_err() {
                tracing::warn!("not caught up with the publisher after {CATCH_UP:?}; serving the stored remote state");
            }
            drop(task);
        });
    }

    /// The tasks that are not done, by name.
    #[must_use]
    pub fn left(&self) -> BTreeSet<&'static str> {
        self.left.borrow().clone()
    }

    /// Returns once everything is done.
    pub async fn wait(&self) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.left.subscribe().wait_for(BTreeSet::is_empty).await;
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.left.send_modify(|left| {
            left.remove(self.name);
        });
    }
}
