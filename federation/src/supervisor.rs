//! Supervision of long-running tasks. A [`Supervisor`] reports a task that panics or exits, and [`Progress`] shows a loop
//! that has stalled. Without them, a process would keep serving state that is no longer updated.

use std::any::Any;
use std::convert::Infallible;
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinError;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// A supervised task panicked or exited.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("task `{task}` {reason}")]
#[non_exhaustive]
pub struct TaskFailure {
    /// The name that the task was spawned with.
    pub task: String,
    /// How it ended: `panicked: MESSAGE`, `failed: ERROR` or `exited unexpectedly`.
    pub reason: String,
}

/// Spawns tasks that must run until they are aborted, and keeps the first failure. Clones share that failure.
#[derive(Debug, Clone, Default)]
pub struct Supervisor {
    failure: watch::Sender<Option<TaskFailure>>,
}

impl Supervisor {
    /// Runs `task` until the handle is dropped. A return or a panic before that is a failure.
    pub fn spawn(
        &self,
        name: impl Into<String>,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> AbortOnDropHandle<()> {
        self.spawn_fallible(name, task.map(Ok::<(), Infallible>))
    }

    /// Like [`Supervisor::spawn`], for a task whose error explains why it ended.
    pub fn spawn_fallible<E: Display>(
        &self,
        name: impl Into<String>,
        task: impl Future<Output = Result<(), E>> + Send + 'static,
    ) -> AbortOnDropHandle<()> {
        let (name, first) = (name.into(), self.failure.clone());
        AbortOnDropHandle::new(tokio::spawn(AssertUnwindSafe(task).catch_unwind().map(move |outcome| {
            let reason = match outcome {
                Ok(Ok(())) => "exited unexpectedly".to_owned(),
                Ok(Err(error)) => format!("failed: {error}"),
                Err(panic) => format!("panicked: {}", message(&*panic)),
            };
            first.send_modify(|first| {
                first.get_or_insert(TaskFailure { task: name, reason });
            });
        })))
    }

    /// Resolves with the first failure, and stays pending while there is none.
    pub fn failed(&self) -> impl Future<Output = TaskFailure> + Send + use<> {
        let mut first = self.failure.subscribe();
        async move {
            match first.wait_for(Option::is_some).await.ok().and_then(|first| first.clone()) {
                Some(failure) => failure,
                None => std::future::pending().await,
            }
        }
    }
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let formatted = || panic.downcast_ref::<String>().map(String::as_str);
    panic.downcast_ref::<&str>().copied().or_else(formatted).unwrap_or("no message")
}

/// The output of a child task, or `None` if it was aborted. A child's panic continues in the caller, so that the caller's
/// supervisor reports it.
pub(crate) fn joined<T>(child: Result<T, JoinError>) -> Option<T> {
    child.map_err(|error| error.try_into_panic().map(|panic| resume_unwind(panic))).ok()
}

/// A loop that makes no progress for this long is stalled, and not merely short of CPU.
#[doc(hidden)]
pub const STALLED_AFTER: Duration = Duration::from_secs(30);

/// When a loop last completed an iteration. The loop needs a timer, so that being idle does not look like a stall. Clones
/// share the time.
#[derive(Debug, Clone)]
pub struct Progress(Arc<Mutex<Instant>>);

impl Default for Progress {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }
}

impl Progress {
    /// Records an iteration.
    pub fn record(&self) {
        *self.0.lock() = Instant::now();
    }

    /// The time since the last iteration, or since creation if there was none.
    #[must_use]
    pub fn stalled_for(&self) -> Duration {
        self.0.lock().elapsed()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    async fn failure_of(task: impl Future<Output = Result<(), &'static str>> + Send + 'static) -> String {
        let supervisor = Supervisor::default();
        let _task = supervisor.spawn_fallible("catalog", task);
        supervisor.failed().await.to_string()
    }

    #[tokio::test]
    async fn every_way_to_end_is_reported_with_the_task_name() {
        assert_eq!(failure_of(async { Ok(()) }).await, "task `catalog` exited unexpectedly");
        assert_eq!(failure_of(async { Err("port closed") }).await, "task `catalog` failed: port closed");
        assert_eq!(failure_of(async { panic!("a bug") }).await, "task `catalog` panicked: a bug");
        let child = async {
            joined(tokio::spawn(async { panic!("bug {}", std::hint::black_box(7)) }).await);
            Ok(())
        };
        assert_eq!(failure_of(child).await, "task `catalog` panicked: bug 7");
    }

    #[tokio::test(start_paused = true)]
    async fn an_abort_is_not_a_failure_and_the_first_failure_is_kept() {
        let supervisor = Supervisor::default();
        drop(supervisor.spawn("aborted", std::future::pending()));
        assert!(timeout(Duration::from_secs(60), supervisor.failed()).await.is_err());
        supervisor.spawn("first", async {}).await.unwrap();
        supervisor.spawn("second", async {}).await.unwrap();
        assert_eq!(supervisor.failed().await.task, "first");
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_is_measured_from_the_last_iteration() {
        let progress = Progress::default();
        sleep(Duration::from_secs(5)).await;
        progress.clone().record();
        sleep(Duration::from_secs(2)).await;
        assert_eq!(progress.stalled_for(), Duration::from_secs(2));
    }
}
