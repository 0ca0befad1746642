//! Which part of a task was woken, so that the others are left alone.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures::task::AtomicWaker;

/// The waker of one part of a task. It wakes the task only while that has registered: parts that wake each other while it runs
/// cost no further turn.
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
    /// Of a part of `task` that has yet to run for the first time.
    pub(super) fn new(task: &Arc<AtomicWaker>) -> Self {
        let flag = Arc::new(Flag { woken: AtomicBool::new(true), task: task.clone() });
        Self { waker: flag.clone().into(), flag }
    }

    /// Whether the part is to run. The task must ask once more after it has registered.
    pub(super) fn is_woken(&self) -> bool {
        self.flag.woken.load(Ordering::Acquire)
    }

    /// What to poll the part with, if it is to run.
    pub(super) fn take(&self) -> Option<Context<'_>> {
        (self.is_woken() && self.flag.woken.swap(false, Ordering::AcqRel)).then(|| self.context())
    }

    /// What wakes the part.
    pub(super) fn context(&self) -> Context<'_> {
        Context::from_waker(&self.waker)
    }

    /// Has the part run.
    pub(super) fn wake(&self) {
        self.flag.wake_by_ref();
    }
}
