//! Timers and the wall clock: queues the services whose plans change with time. Pure.

use std::time::Duration;

use jiff::Timestamp;

use super::{Core, SWEEP};
use crate::catalog::backlog::Priority;
use crate::catalog::resolve::SETTLE;
use crate::catalog::schedule;

impl Core {
    /// Records that the wall clock reads `wall`. That clock may jump, so it only decides which Drains are in effect.
    pub(in crate::catalog) fn read_wall(&mut self, wall: Duration, now: Duration) {
        // Plans may have been computed from the previous reading after its period ended.
        self.follow_schedule(now);
        self.planner.wall = (wall, now);
        self.follow_schedule(now);
    }

    /// Handles due timers and plans one batch.
    pub(in crate::catalog) fn tick(&mut self, now: Duration) {
        self.queue_due(now);
        self.work(now);
        if now >= self.sweep {
            self.sweep = now + SWEEP;
            self.forget(now);
        }
    }

    pub(super) fn queue_due(&mut self, now: Duration) {
        self.plans.take_due(now).iter().for_each(|service| self.queue(service, Priority::Bulk, now));
        if self.awaits_policy && now >= self.policy_deadline() {
            self.follow_policy(now);
        }
        if !self.settled && now >= self.started + SETTLE {
            self.settled = true;
            self.queue_all(|_| true, now);
        }
        self.follow_schedule(now);
    }

    /// Queues every service if a Drain has begun or ended, or if the wall clock was set back across such a time.
    pub(super) fn follow_schedule(&mut self, now: Duration) {
        let wall = self.planner.wall_at(now);
        if !self.period.contains(&wall) {
            self.period = schedule::period(self.inputs().policy.as_deref(), wall);
            self.queue_all(|_| true, now);
        }
    }

    /// When [`Core::tick`] must be called next, at the latest.
    pub(in crate::catalog) fn next_tick(&self) -> Duration {
        let settle = (!self.settled).then_some(self.started + SETTLE);
        let settle = self.awaits_policy.then(|| self.policy_deadline()).or(settle);
        let (wall, read) = self.planner.wall;
        let period_end = read.saturating_add(self.period.end.saturating_sub(wall));
        let backlog = (!self.backlog.is_empty()).then_some(Duration::ZERO);
        let times = self.plans.next_wake().into_iter().chain(settle).chain([period_end]).chain(backlog);
        times.fold(self.sweep, Duration::min)
    }
}

/// Converts a duration since the Unix epoch to a timestamp.
pub(in crate::catalog) fn timestamp(since_epoch: Duration) -> Timestamp {
    let seconds = i64::try_from(since_epoch.as_secs()).unwrap_or(i64::MAX);
    Timestamp::new(seconds, since_epoch.subsec_nanos().cast_signed()).unwrap_or(Timestamp::MAX)
}

/// Converts a timestamp to a duration since the Unix epoch. `None` if it is before the epoch.
pub(in crate::catalog) fn since_epoch(moment: Timestamp) -> Option<Duration> {
    Duration::try_from(moment.as_duration()).ok()
}
