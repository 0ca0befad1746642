//! A backend's pool of workers, and its recent load.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The period over which load is reported.
const RECENT: Duration = Duration::from_secs(5);

pub(super) struct Workers {
    count: usize,
    idle: Semaphore,
    /// When each recent call ended, and how long a worker spent on it.
    finished: Mutex<VecDeque<(Instant, Duration)>>,
}

impl Workers {
    pub(super) fn new(count: usize) -> Self {
        Self { count, idle: Semaphore::new(count), finished: Mutex::default() }
    }

    /// Waits for a worker, and occupies it for `duration`.
    pub(super) async fn work(&self, duration: Duration) {
        let _worker = self.idle.acquire().await;
        tokio::time::sleep(duration).await;
        let mut finished = self.finished.lock();
        finished.push_back((Instant::now(), duration));
        while finished.front().is_some_and(|(ended, _)| ended.elapsed() >= RECENT) {
            finished.pop_front();
        }
    }

    /// The calls per second, and the fraction of their time that the workers were busy.
    pub(super) fn load(&self) -> (f64, f64) {
        let finished = self.finished.lock();
        let busy: Duration = finished.iter().map(|(_, duration)| *duration).sum();
        (finished.len() as f64 / RECENT.as_secs_f64(), busy.div_duration_f64(RECENT) / self.count as f64)
    }
}
