//! Polls with a timeout, for conditions that send no notification.

use std::time::Duration;

use tokio::time::Instant;

/// The timeout and the interval of one wait, which begins when this is created.
#[derive(Debug)]
pub(crate) struct Poller {
    began: Instant,
    within: Duration,
    every: Duration,
}

impl Poller {
    pub(crate) fn new(within: Duration, every: Duration) -> Self {
        Self { began: Instant::now(), within, every }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Sleeps until the next attempt is due. Returns false at once if the timeout has passed.
    #[must_use]
    pub(crate) async fn again(&self) -> bool {
        if self.elapsed() >= self.within {
            return false;
        }
        tokio::time::sleep(self.every).await;
        true
    }

    /// Repeats `attempt` until it succeeds, or returns its last error after the timeout. No attempt is canceled.
    pub(crate) async fn retry<T, E, F>(&self, mut attempt: impl FnMut() -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        loop {
            let error = match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            if !self.again().await {
                return Err(error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;
    use crate::fixtures::ms;

    #[tokio::test(start_paused = true)]
    async fn retries_end_with_the_first_success_or_the_last_error() {
        for (succeeds_at, expected) in [(0, Ok(0)), (40, Ok(50)), (100, Ok(100)), (101, Err(100))] {
            let poller = Poller::new(ms(100), ms(25));
            let attempt = || {
                let now = poller.elapsed().as_millis();
                ready(if now >= succeeds_at { Ok(now) } else { Err(now) })
            };
            assert_eq!(poller.retry(attempt).await, expected);
        }
    }
}
