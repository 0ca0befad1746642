//! Tracks which part of a task was woken, so that only that part is polled.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures::task::AtomicWaker;

/// The waker of one part of a task. It wakes the task only while the task's waker is registered, so parts that wake
/// each other during a poll do not reschedule it.
pub(super) struct Wakeup {
    flag: Arc<Flag>,
    waker: Waker,
}

struct Flag {
    woken: AtomicBool,
    task: Arc<AtomicWaker>,
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.woken.swap(true, Ordering::AcqRel) {
            self.task.wake();
        }
    }
}

impl Wakeup {
    /// Creates the waker of one part of `task`. It starts out woken.
    pub(super) fn new(task: &Arc<AtomicWaker>) -> Self {
        let flag = Arc::new(Flag { woken: AtomicBool::new(true), task: task.clone() });
        Self { waker: flag.clone().into(), flag }
    }

    /// Whether the part needs polling. The task must check again after it registers its waker.
    pub(super) fn is_woken(&self) -> bool {
        self.flag.woken.load(Ordering::Acquire)
    }

    /// Clears the flag and returns the context to poll the part with, if it was woken.
    pub(super) fn take(&self) -> Option<Context<'_>> {
        (self.is_woken() && self.flag.woken.swap(false, Ordering::AcqRel)).then(|| self.context())
    }

    /// A context that wakes this part.
    pub(super) fn context(&self) -> Context<'_> {
        Context::from_waker(&self.waker)
    }

    /// Marks the part as woken.
    pub(super) fn wake(&self) {
        self.flag.wake_by_ref();
    }
}
