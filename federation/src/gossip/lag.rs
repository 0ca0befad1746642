//! Detects that the local copy of a reachable cluster's gossiped state is behind. Pure.
//!
//! Each stage on the way has its own check, so the cause does not matter: digests stop arriving, deltas do not deliver the
//! versions that digests announce, or delivered values are not merged. The checks use only what every release sends.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::node::Seen;

/// A change normally arrives within this time.
pub(crate) const LAGGING_AFTER: Duration = Duration::from_secs(5);
/// Limits memory during a long stall. Later versions are merged into the last entry.
const MAX_MISSING: usize = 1024;

/// A counter of one generation, preceded by that generation's epoch.
type Position = (u64, u64);

/// The lag of one cluster, for as long as its heartbeats arrive.
#[derive(Debug)]
pub(crate) struct Lag {
    /// The cluster's gossip heartbeat, and when it last changed.
    heartbeat: (Position, Instant),
    /// Versions that were announced and have not arrived, with the time of the announcement. Oldest first.
    missing: VecDeque<(Position, Instant)>,
    /// Since when delivered values have not been merged.
    unmerged: Option<Instant>,
}

impl Lag {
    pub(crate) fn new(now: Instant) -> Self {
        Self { heartbeat: ((0, 0), now), missing: VecDeque::new(), unmerged: None }
    }

    /// Takes a sample, and returns since when the cluster has been lagging, if it is. `seen` is its newest generation;
    /// `merged` is whether the served state includes what gossip delivered.
    pub(crate) fn sample(&mut self, seen: Option<&Seen>, merged: bool, now: Instant) -> Option<Instant> {
        if let Some(seen) = seen {
            let [heartbeat, held, announced] =
                [seen.heartbeat, seen.version, seen.announced].map(|counter| (seen.publisher.epoch, counter));
            if heartbeat != self.heartbeat.0 {
                self.heartbeat = (heartbeat, now);
            }
            self.missing.retain(|(version, _)| *version > held);
            let full = self.missing.len() >= MAX_MISSING;
            match self.missing.back_mut() {
                Some((last, _)) if full || *last >= announced => *last = announced.max(*last),
                _ if announced > held => self.missing.push_back((announced, now)),
                _ => {}
            }
        }
        self.unmerged = if merged { None } else { self.unmerged.or(Some(now)) };
        let missing = self.missing.front().map(|(_, since)| *since);
        let since = [Some(self.heartbeat.1), missing, self.unmerged].into_iter().flatten().min();
        since.filter(|since| now.duration_since(*since) > LAGGING_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto;

    /// Samples once a second for 20 seconds: `at(second)` is (heartbeat, version, announced, merged). Returns the seconds at
    /// which lag is reported, each with the second at which it began.
    fn check(at: impl Fn(u64) -> (u64, u64, u64, bool)) -> Vec<(u64, u64)> {
        let start = Instant::now();
        let mut lag = Lag::new(start);
        let sample = |second| {
            let (heartbeat, version, announced, merged) = at(second);
            let publisher = proto::Publisher { epoch: 64, incarnation: 1 };
            let seen = Seen { cluster: "b".parse().unwrap(), publisher, heartbeat, version, announced };
            let since = lag.sample(Some(&seen), merged, start + Duration::from_secs(second))?;
            Some((second, since.duration_since(start).as_secs()))
        };
        (0..20).filter_map(sample).collect()
    }

    #[test]
    fn an_idle_cluster_and_one_that_is_always_slightly_behind_are_not_lagging() {
        assert_eq!(check(|second| (second, 7, 7, true)), []);
        assert_eq!(check(|second| (second, second, second + 2, second % 3 == 0)), []);
    }

    #[test]
    fn a_stall_at_any_stage_is_reported_until_it_ends() {
        let stalled = |second| (10..18).contains(&second);
        let reported = [(16, 10), (17, 10)];
        assert_eq!(check(|second| (if stalled(second) { 10 } else { second }, 7, 7, true)), reported);
        assert_eq!(check(|second| (second, 7, 7, !stalled(second))), reported);
        let announced_once = |second| (second, if second < 18 { 7 } else { 8 }, if second == 10 { 8 } else { 0 }, true);
        assert_eq!(check(announced_once), reported);
    }

    #[test]
    fn a_constant_delay_is_reported_without_gaps() {
        let expected: Vec<_> = (6..20_u64).map(|second| (second, second.saturating_sub(7))).collect();
        assert_eq!(check(|second| (second, second, second + 8, true)), expected);
    }
}
