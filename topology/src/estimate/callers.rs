//! Tells a broken caller from a broken path.

use std::collections::BTreeMap;
use std::time::Duration;

use super::model::Sample;

/// A caller's opinion counts for this long after its last finished call.
const CURRENT: Duration = Duration::from_secs(3);
/// What is kept of a caller's earlier reports at each new one.
const KEPT: f64 = 0.25;
/// A caller is failing if this fraction of at least [`MINIMUM`] calls failed.
const FAILING: f64 = 0.8;
const MINIMUM: f64 = 4.0;

/// The recent results of each caller on one path.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Callers(BTreeMap<u64, Caller>);

#[derive(Debug, Clone, PartialEq, Default)]
struct Caller {
    succeeded: f64,
    failed: f64,
    seen: Duration,
}

impl Caller {
    fn is_failing(&self) -> bool {
        self.failed >= MINIMUM && self.failed >= FAILING * (self.failed + self.succeeded)
    }
}

impl Callers {
    /// Removes the reports of failing callers, as long as most callers succeed on this path.
    pub(super) fn discount(&mut self, samples: &mut Vec<Sample>, now: Duration) {
        for sample in samples.iter().filter(|sample| sample.succeeded > 0 || sample.failed > 0) {
            let caller = self.0.entry(sample.caller).or_default();
            caller.succeeded = caller.succeeded * KEPT + sample.succeeded as f64;
            caller.failed = caller.failed * KEPT + sample.failed as f64;
            caller.seen = now;
        }
        self.0.retain(|_, caller| now < caller.seen + CURRENT);
        let succeeding = self.0.values().filter(|caller| caller.succeeded > caller.failed).count();
        if 2 * succeeding > self.0.len() && succeeding < self.0.len() {
            samples.retain(|sample| !self.0.get(&sample.caller).is_some_and(Caller::is_failing));
        }
    }
}
