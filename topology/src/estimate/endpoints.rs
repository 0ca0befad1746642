//! Recognizes a rollout.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// How many endpoints are remembered. Their hashes are uniform, so the lowest ones are a random sample.
const SAMPLE: usize = 16;

/// Some of the endpoints that a destination had at one time.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Generation(Vec<u64>);

impl Generation {
    pub(super) fn of(endpoints: &BTreeSet<u64>) -> Self {
        Self(endpoints.iter().copied().take(SAMPLE).collect())
    }

    /// Whether most of these endpoints are gone, and others have come. Scaling up or down is not a replacement.
    pub(super) fn is_replaced_by(&self, endpoints: &BTreeSet<u64>) -> bool {
        let left = self.0.iter().filter(|endpoint| endpoints.contains(endpoint)).count();
        let Some(last) = self.0.last().filter(|_| 2 * left < self.0.len()) else { return false };
        let end = if self.0.len() < SAMPLE { u64::MAX } else { *last };
        endpoints.range(..=end).count() > 2 * left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollout_replaces_endpoints_and_scaling_does_not() {
        let set = |range: std::ops::Range<u64>| -> BTreeSet<u64> {
            range.map(|n| xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes())).collect()
        };
        for size in [3, 10, 1000] {
            let before = Generation::of(&set(0..size));
            assert!(before.is_replaced_by(&set(size..2 * size)), "{size}");
            for same in [0..size, 0..10 * size, 0..size / 3, 1..size + 1, 0..0] {
                assert!(!before.is_replaced_by(&set(same.clone())), "{size} {same:?}");
            }
        }
    }
}
