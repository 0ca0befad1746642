//! A circuit breaker that counts a cluster's concurrent waiting or retrying calls, up to a limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// Counts calls up to a limit, which may change while they run; no limit at first.
#[derive(Debug)]
pub(super) struct Breaker {
    limit: AtomicU32,
    /// Shared with the permits, so that they can outlive the cluster.
    inside: Arc<AtomicU32>,
}

/// A permit that counts a call until dropped.
#[derive(Debug)]
pub(crate) struct Passed(Arc<AtomicU32>);

impl Default for Breaker {
    fn default() -> Self {
        Self { limit: AtomicU32::new(u32::MAX), inside: Arc::default() }
    }
}

impl Breaker {
    /// Sets the limit. `None` means unlimited.
    pub(super) fn limit(&self, limit: Option<u32>) {
        self.limit.store(limit.unwrap_or(u32::MAX), Relaxed);
    }

    /// Acquires a permit.
    ///
    /// # Errors
    /// Returns the limit if it is reached.
    pub(super) fn pass(&self) -> Result<Passed, u32> {
        let limit = self.limit.load(Relaxed);
        let more = |inside: u32| (inside < limit).then(|| inside + 1);
        self.inside.try_update(Relaxed, Relaxed, more).map(|_| Passed(Arc::clone(&self.inside))).map_err(|_| limit)
    }
}

impl Drop for Passed {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_than_the_limit_pass_at_once_and_the_limit_may_change() {
        let breaker = Breaker::default();
        breaker.limit(Some(2));
        let (first, _second) = (breaker.pass().unwrap(), breaker.pass().unwrap());
        assert_eq!(breaker.pass().unwrap_err(), 2);
        drop(first);
        let _third = breaker.pass().unwrap();
        assert!(breaker.pass().is_err());
        breaker.limit(None);
        assert!(breaker.pass().is_ok());
    }
}
