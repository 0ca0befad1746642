//! Updates a topic when one of its inputs changes. A topic is the waker of its inputs, and has a task only while it has work.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Poll, Wake};

use tokio::runtime::Handle;

use super::Topic;

/// No task runs.
const IDLE: u8 = 0;
/// The task has read the latest inputs.
const RUNNING: u8 = 1;
/// The task has yet to read them.
const WOKEN: u8 = 2;

/// Ensures that at most one task works on a topic, so that watchers get its changes in order.
pub(super) struct Follower {
    state: AtomicU8,
    /// The thread that changes an input need not belong to a runtime.
    runtime: Handle,
}

impl Follower {
    pub(super) fn new() -> Self {
        Self { state: AtomicU8::new(IDLE), runtime: Handle::current() }
    }
}

impl Wake for Topic {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.follower.state.swap(WOKEN, Ordering::AcqRel) == IDLE
            && let Some(cache) = self.cache.upgrade()
        {
            let _runtime = self.follower.runtime.enter();
            cache.tasks.spawn_finite("xDS resource cache", follow(self.clone())).detach();
        }
    }
}

async fn follow(topic: Arc<Topic>) {
    let state = &topic.follower.state;
    loop {
        if state.swap(RUNNING, Ordering::AcqRel) == WOKEN {
            topic.take();
        }
        if !topic.notify() && state.compare_exchange(RUNNING, IDLE, Ordering::AcqRel, Ordering::Acquire).is_ok() {
            return;
        }
        // Let the notified watchers run first. A change that arrives meanwhile goes straight to the remaining ones.
        behind_the_others().await;
    }
}

/// Yields until all currently runnable tasks have run. Under load, tokio's `yield_now` resumes earlier than that.
async fn behind_the_others() {
    let mut waited = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
