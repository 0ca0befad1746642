//! The retry delay shared by all Kubernetes watches.

use std::time::Duration;

use backon::ExponentialBuilder;
use kube::runtime::utils::{Backoff, ResetTimerBackoff};
use kube::runtime::watcher::ExponentialBackoff;

/// The limit on the first delay. It doubles with each failure, and jitter picks 50% to 100% of it.
const FIRST: Duration = Duration::from_millis(50);
const LONGEST: Duration = Duration::from_secs(10);
/// The delay starts over after this long without a failure.
const RESET_AFTER: Duration = Duration::from_secs(30);

/// Exponential backoff with jitter. The default of `kube` would wait up to 40 s after a 10 s outage.
pub(crate) struct WatchBackoff(ResetTimerBackoff<ExponentialBackoff>);

impl WatchBackoff {
    /// With a `seed`, the jitter is reproducible.
    pub(crate) fn new(seed: Option<u64>) -> Self {
        // `backon` adds up to 100% as jitter, so it gets half of each limit.
        let delays = ExponentialBuilder::new().with_min_delay(FIRST / 2).with_max_delay(LONGEST / 2);
        let delays = delays.with_jitter().without_max_times();
        let delays = seed.map_or(delays, |seed| delays.with_jitter_seed(seed));
        Self(ResetTimerBackoff::new(delays.into(), RESET_AFTER))
    }
}

impl Iterator for WatchBackoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        self.0.next()
    }
}

impl Backoff for WatchBackoff {
    /// Does nothing. `kube` calls this after every watch event, and even a list request that fails starts with one.
    fn reset(&mut self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn delays_double_up_to_the_limit_and_reset_only_after_a_quiet_period() {
        let mut backoff = WatchBackoff::new(Some(1));
        for failures in 0..12 {
            let (delay, limit) = (backoff.next().unwrap(), (FIRST * (1 << failures)).min(LONGEST));
            assert!((limit / 2..=limit).contains(&delay), "{delay:?} after {failures} failures");
            backoff.reset();
            tokio::time::advance(delay).await;
        }
        tokio::time::advance(RESET_AFTER).await;
        assert!(backoff.next().unwrap() <= FIRST);
    }

    #[test]
    fn the_seed_determines_the_jitter() {
        let delays = |seed| WatchBackoff::new(Some(seed)).take(5).collect::<Vec<_>>();
        assert_eq!(delays(1), delays(1));
        assert_ne!(delays(1), delays(2));
    }
}
