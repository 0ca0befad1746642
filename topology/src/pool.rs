//! Gives equal values one allocation. Many services have the same ports and pod counts, and so the same state and plans.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// A smaller pool keeps the entries of dropped values.
const MIN_SWEEP: usize = 64;

/// The values in use, by a hash that the caller computes. It keeps no value alive.
#[derive(Debug)]
pub struct Pool<T> {
    values: HashMap<u64, Weak<T>>,
    /// The size at which the entries of dropped values are next removed: twice what the last sweep left.
    sweep_at: usize,
}

impl<T> Default for Pool<T> {
    fn default() -> Self {
        Self { values: HashMap::new(), sweep_at: MIN_SWEEP }
    }
}

impl<T: PartialEq> Pool<T> {
    /// Replaces `value` with an equal one that is in use, if there is one. Values that differ but have the same `hash`
    /// are only shared less often.
    pub fn share(&mut self, hash: u64, value: &mut Arc<T>) {
        if let Some(equal) = self.values.get(&hash).and_then(Weak::upgrade).filter(|known| known == value) {
            *value = equal;
            return;
        }
        if self.values.len() >= self.sweep_at {
            self.values.retain(|_, known| known.strong_count() > 0);
            self.sweep_at = MIN_SWEEP.max(2 * self.values.len());
            self.values.shrink_to(self.sweep_at);
        }
        self.values.insert(hash, Arc::downgrade(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_values_are_shared() {
        let (mut pool, mut values) = (Pool::default(), ["a", "a", "b"].map(Arc::new));
        values.iter_mut().for_each(|value| pool.share(0, value));
        assert!(Arc::ptr_eq(&values[0], &values[1]));
        assert_eq!(values.map(|value| *value), ["a", "a", "b"]);
    }

    #[test]
    fn dropped_values_leave_the_pool() {
        let mut pool = Pool::default();
        (0..10_000).for_each(|number| pool.share(number, &mut Arc::new(number)));
        assert!(pool.values.len() <= MIN_SWEEP);
    }
}
