//! The retry budget: limits retries to a percentage of calls, so that they do not add to a service's overload.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// The cost of one retry. The unit is a hundredth of a retry.
const RETRY: i64 = 100;
/// The initial balance, so that the first calls of a low-traffic client can be retried.
const START: i64 = 10 * RETRY;
/// The maximum balance, which bounds the retries in a burst of failures.
const MOST: i64 = 1000 * RETRY;

/// A cluster's retry budget.
#[derive(Debug)]
pub(crate) struct Budget {
    saved: AtomicI64,
}

impl Default for Budget {
    fn default() -> Self {
        Self { saved: AtomicI64::new(START) }
    }
}

impl Budget {
    /// Credits one call with `percent` hundredths of a retry.
    pub(crate) fn earn(&self, percent: u32) {
        // Concurrent calls may slightly exceed the maximum, which is harmless.
        if self.saved.load(Relaxed) < MOST {
            self.saved.fetch_add(percent.into(), Relaxed);
        }
    }

    /// Deducts one retry. Returns false if the balance is too low.
    pub(crate) fn spend(&self) -> bool {
        let spend = |saved| (saved >= RETRY).then_some(saved - RETRY);
        self.saved.try_update(Relaxed, Relaxed, spend).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_calls_earn_a_retry() {
        let budget = Budget::default();
        assert_eq!((0..100).filter(|_| budget.spend()).count(), 10);
        for _ in 0..500 {
            budget.earn(20);
        }
        assert_eq!((0..200).filter(|_| budget.spend()).count(), 100);
    }

    #[test]
    fn savings_end_somewhere() {
        let budget = Budget::default();
        for _ in 0..10_000 {
            budget.earn(20);
        }
        assert_eq!((0..2000).filter(|_| budget.spend()).count(), 1000);
    }
}
