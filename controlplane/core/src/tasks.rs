//! Spawns the control plane's background tasks under supervision. A task that panics or exits is a failure, which stops the
//! control plane. A task that blocks its thread, in a deadlock or an endless loop, is stalled, which fails `/livez`. A task
//! that waits for the network is neither, however long it waits.
//!
//! A task belongs to the [`Tasks`] in whose [`Tasks::scope`] it was spawned, and so do the tasks that it spawns. A stage that
//! is started by itself, outside a control plane, runs unsupervised.

use std::collections::BTreeMap;
use std::future::{pending, poll_fn};
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use portolan_federation::supervisor::{Supervisor, TaskFailure};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

tokio::task_local! {
    static CURRENT: Tasks;
}

/// The supervised tasks of one control plane.
#[derive(Debug, Clone, Default)]
pub struct Tasks {
    supervisor: Supervisor,
    polls: Arc<Polls>,
}

/// The polls in progress, oldest first, each with its task's name and its start.
#[derive(Debug, Default)]
struct Polls {
    next: AtomicU64,
    open: Mutex<BTreeMap<u64, (&'static str, Instant)>>,
}

/// Runs `task` until the handle is dropped. It must not return, unless the control plane is shutting down.
pub fn spawn(name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    spawn_file_reader(name, Tasks::current().timed(name, task))
}

/// Like [`spawn`], for a task that reads files on its own thread. It never counts as stalled: a restart does not help a
/// slow disk.
pub fn spawn_file_reader(name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    let tasks = Tasks::current();
    tasks.supervisor.spawn(name, tasks.scope(task))
}

/// Waits for the next value from the previous pipeline stage. Never returns if that stage has ended.
pub async fn changed<T>(slot: &mut watch::Receiver<T>) {
    if slot.changed().await.is_err() {
        pending().await
    }
}

impl Tasks {
    /// The tasks that the caller belongs to.
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    /// Supervises whatever `future` spawns through this module.
    pub fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), future)
    }

    /// Like [`spawn`], for a task that returns when its input closes. Only a panic is a failure.
    pub fn spawn_finite(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> AbortOnDropHandle<()> {
        let (supervisor, task) = (self.supervisor.clone(), self.scope(self.timed(name, task)));
        AbortOnDropHandle::new(tokio::spawn(async move {
            if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
                supervisor.spawn(name, async { resume_unwind(panic) }).detach();
            }
        }))
    }

    /// Resolves with the first failure.
    pub fn failed(&self) -> impl Future<Output = TaskFailure> + Send + use<> {
        self.supervisor.failed()
    }

    /// The tasks that occupy a thread now, and for how long they have not yielded.
    pub fn running(&self) -> Vec<(&'static str, Duration)> {
        self.polls.open.lock().values().map(|(name, since)| (*name, since.elapsed())).collect()
    }

    fn timed<F: Future>(&self, name: &'static str, task: F) -> impl Future<Output = F::Output> + use<F> {
        let (polls, mut task) = (self.polls.clone(), Box::pin(task));
        poll_fn(move |context| {
            let id = polls.next.fetch_add(1, Ordering::Relaxed);
            polls.open.lock().insert(id, (name, Instant::now()));
            let polled = task.as_mut().poll(context);
            polls.open.lock().remove(&id);
            polled
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    async fn failure_of(start: impl FnOnce() -> AbortOnDropHandle<()>) -> Option<String> {
        let tasks = Tasks::default();
        let _task = tasks.scope(async { Some(start()) }).await;
        timeout(Duration::from_secs(3600), tasks.failed()).await.ok().map(|failure| failure.to_string())
    }

    #[tokio::test(start_paused = true)]
    async fn an_exit_or_a_panic_is_a_failure() {
        assert_eq!(failure_of(|| spawn("a", async {})).await.unwrap(), "task `a` exited unexpectedly");
        assert_eq!(failure_of(|| spawn("a", async { panic!("bug") })).await.unwrap(), "task `a` panicked: bug");
        assert_eq!(failure_of(|| spawn("a", pending())).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_finite_task_may_return_but_not_panic() {
        assert_eq!(failure_of(|| Tasks::current().spawn_finite("a", async {})).await, None);
        let failure = failure_of(|| Tasks::current().spawn_finite("a", async { panic!("bug") })).await;
        assert_eq!(failure.unwrap(), "task `a` panicked: bug");
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_of_a_task_is_supervised() {
        let parent = async {
            let _child = spawn("child", async {});
            pending().await
        };
        assert_eq!(failure_of(|| spawn("parent", parent)).await.unwrap(), "task `child` exited unexpectedly");
    }
}
