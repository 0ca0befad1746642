//! A result that is computed on demand on a blocking thread, and shared by all callers.

use std::sync::Arc;
use std::time::Duration;

use portolan_core::policy::Refusal;
use portolan_core::policy::refusal::Class;
use portolan_federation::simulation::spawn_blocking;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// A result is reused for this multiple of its computation time, which limits the cost to 5% of a core.
const REUSE: u32 = 20;

pub(super) struct Cache<T> {
    least_age: Duration,
    compute: Arc<dyn Fn() -> T + Send + Sync>,
    last: Arc<Mutex<Option<Computed<T>>>>,
}

struct Computed<T> {
    value: Arc<T>,
    started: Instant,
    took: Duration,
}

impl<T: Send + Sync + 'static> Cache<T> {
    /// A cache that reuses a result for at least `least_age`.
    pub(super) fn new(least_age: Duration, compute: impl Fn() -> T + Send + Sync + 'static) -> Self {
        Self { least_age, compute: Arc::new(compute), last: Arc::default() }
    }

    /// The result, and its age.
    pub(super) async fn get(&self) -> Result<(Arc<T>, Duration), Refusal> {
        let mut last = self.last.clone().lock_owned().await;
        if let Some(last) = last.as_ref().filter(|last| last.started.elapsed() < self.least_age.max(last.took * REUSE))
        {
            return Ok((last.value.clone(), last.started.elapsed()));
        }
        let compute = self.compute.clone();
        // The task owns the lock, so a cancelled caller does not let a second computation start.
        let task = spawn_blocking(move || {
            let started = Instant::now();
            let (value, took) = (Arc::new(compute()), started.elapsed());
            *last = Some(Computed { value: value.clone(), started, took });
            (value, took)
        });
        task.await.map_err(|error| Refusal::new(Class::Unavailable, "SummaryFailed", error))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn counting() -> Cache<u32> {
        let count = AtomicU32::new(0);
        Cache::new(2 * SECOND, move || count.fetch_add(1, Ordering::Relaxed) + 1)
    }

    async fn after(cache: &Cache<u32>, seconds: u32) -> (u32, u64) {
        tokio::time::advance(seconds * SECOND).await;
        let (value, age) = cache.get().await.unwrap();
        (*value, age.as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn viewers_share_one_result_until_it_is_old() {
        let cache = counting();
        assert_eq!(tokio::join!(after(&cache, 0), after(&cache, 0)), ((1, 0), (1, 0)));
        assert_eq!(after(&cache, 1).await, (1, 1));
        assert_eq!(after(&cache, 1).await, (2, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn an_expensive_result_is_reused_for_longer() {
        let cache = counting();
        cache.get().await.unwrap();
        cache.last.lock().await.as_mut().unwrap().took = SECOND;
        assert_eq!(after(&cache, 19).await, (1, 19));
        assert_eq!(after(&cache, 1).await, (2, 0));
    }
}
