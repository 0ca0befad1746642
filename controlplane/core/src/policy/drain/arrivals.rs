//! When the writes of Drains reached this replica. A ramp begins then at the latest, even if the writer's clock was ahead.

use std::collections::BTreeMap;

use jiff::Timestamp;
use portolan_federation::policy::model::Change;
use portolan_federation::policy::{Machine, Policy};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::tasks;

/// A write's revision and stored time. The revision alone may repeat in another Raft group.
type Write = (u64, Timestamp);

/// The arrival of each write of a Drain that is stored, or in the history.
#[derive(Debug, Clone, Default)]
pub struct Arrivals(BTreeMap<Write, Instant>);

impl Arrivals {
    /// Follows `policy` until it stops.
    #[must_use]
    pub fn follow(policy: &Policy) -> watch::Receiver<Self> {
        let (mut applied, (sender, receiver)) = (policy.group_policy(), watch::channel(Self::default()));
        applied.mark_changed();
        tasks::spawn("drain arrivals", async move {
            while applied.changed().await.is_ok() {
                let machine = applied.borrow().machine.clone();
                sender.send_modify(|arrivals| arrivals.update(&machine, Instant::now()));
            }
        })
        .detach();
        receiver
    }

    fn update(&mut self, machine: &Machine, now: Instant) {
        let stored = machine.policy().objects.iter().map(|(key, it)| (key, (it.revision, it.at)));
        let changes = machine.changes().map(|it| (&it.key, (it.revision, it.at)));
        let writes = stored.chain(changes).filter(|(key, _)| key.starts_with("Drain/"));
        self.0 = writes.map(|(_, write)| (write, *self.0.get(&write).unwrap_or(&now))).collect();
    }

    /// The arrivals by a clock that reads `now`.
    pub(in crate::policy) fn by_clock(&self, now: Timestamp) -> WriteTimes {
        let instant = Instant::now();
        let arrived = |(write, at): (&Write, &Instant)| Some((*write, now.checked_sub(instant - *at).ok()?));
        WriteTimes(self.0.iter().filter_map(arrived).filter(|((_, stored), arrived)| arrived < stored).collect())
    }
}

/// The times of the writes that arrived before their stored time.
#[derive(Debug, Default)]
pub(in crate::policy) struct WriteTimes(BTreeMap<Write, Timestamp>);

impl WriteTimes {
    pub(in crate::policy) fn correct(&self, write: Write) -> Write {
        (write.0, *self.0.get(&write).unwrap_or(&write.1))
    }

    pub(in crate::policy) fn correct_change(&self, change: &Change) -> Change {
        Change { at: self.correct((change.revision, change.at)).1, ..change.clone() }
    }
}
