//! Whether this replica publishes or follows, when its gossip starts, and what it has received as a follower.

use std::collections::BTreeSet;
use std::time::Duration;

use portolan_topology::names::NodeName;
use tokio::time::Instant;

use super::duplicates::Duplicates;
use crate::nodes::{ClientTotals, Election, Leadership};
use crate::proto::Publisher;

/// Rate-limits epoch increases, so that a duplicate publisher of this cluster cannot cause a tight loop.
const RAISE_EVERY: Duration = Duration::from_secs(1);

/// How an event changed this replica's role.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Transition {
    Unchanged,
    SteppedDown,
    TookOver(Publisher),
    NewEpoch(Publisher),
}

/// Each `incarnation` argument is a random number, used if a new epoch starts.
pub(crate) struct Role {
    leadership: Leadership,
    /// When to start gossip for the current epoch.
    start_at: Option<Instant>,
    pub(crate) duplicates: Duplicates,
    followed: Followed,
}

/// What has been received from the publisher since this replica last was the publisher.
#[derive(Default)]
struct Followed {
    /// The client totals of the whole cluster.
    clients: Option<ClientTotals>,
    /// Whether its first batch has been applied.
    has_state: bool,
    /// The replicas whose updates were ignored, because they were not known to be the publisher.
    ignored: BTreeSet<NodeName>,
}

impl Role {
    pub(crate) fn new(leadership: Leadership) -> Self {
        Self { leadership, start_at: None, duplicates: Duplicates::default(), followed: Followed::default() }
    }

    pub(crate) fn is_publisher(&self) -> bool {
        self.leadership.own_publisher().is_some()
    }

    /// The newest known publisher of this cluster. On the publisher, that is this replica.
    pub(crate) fn newest(&self) -> Publisher {
        self.leadership.newest()
    }

    pub(crate) fn elected(&mut self, election: Election, now: Instant, incarnation: u64) -> Transition {
        let before = self.leadership.own_publisher();
        self.leadership.elected(election, now, incarnation);
        self.transition(before, now)
    }

    /// Handles a report of a publisher of this cluster. Returns `None` unless it is newer than all known ones.
    pub(crate) fn heard(&mut self, publisher: Publisher, now: Instant, incarnation: u64) -> Option<Transition> {
        let (before, newest) = (self.leadership.own_publisher(), self.newest());
        self.leadership.heard(publisher, now, incarnation);
        if self.newest() == newest {
            return None;
        }
        // Peers may remember several old epochs, which arrive while the next one is still pending.
        if self.is_publisher() && !self.is_starting() {
            self.duplicates.outbid(now);
        }
        Some(self.transition(before, now))
    }

    /// Handles an unexpected exit of the gossip task.
    pub(crate) fn gossip_ended(&mut self, now: Instant, incarnation: u64) -> Transition {
        let before = self.leadership.own_publisher();
        self.leadership.ended(incarnation);
        self.transition(before, now)
    }

    fn transition(&mut self, before: Option<Publisher>, now: Instant) -> Transition {
        match (before, self.leadership.own_publisher()) {
            (before, ours) if before == ours => Transition::Unchanged,
            (_, None) => {
                self.start_at = None;
                Transition::SteppedDown
            }
            (None, Some(ours)) => {
                self.start_at = Some(now);
                self.followed = Followed::default();
                Transition::TookOver(ours)
            }
            (Some(_), Some(ours)) => {
                self.start_at.get_or_insert(now + RAISE_EVERY);
                Transition::NewEpoch(ours)
            }
        }
    }

    /// Whether gossip has yet to start for the current epoch.
    pub(crate) fn is_starting(&self) -> bool {
        self.start_at.is_some()
    }

    /// Returns true once, when gossip is to start.
    pub(crate) fn take_start(&mut self, now: Instant) -> bool {
        self.start_at.take_if(|at| *at <= now).is_some()
    }

    /// Schedules another start after a failed one.
    pub(crate) fn start_failed(&mut self, now: Instant) {
        self.start_at = Some(now + RAISE_EVERY);
    }

    /// Records that an update from `replica` was ignored.
    pub(crate) fn ignored(&mut self, replica: NodeName) {
        self.followed.ignored.insert(replica);
    }

    /// Records that an update from `replica` is accepted. Returns whether it must resend its full state, because
    /// earlier ones were ignored.
    pub(crate) fn accepted(&mut self, replica: &NodeName) -> bool {
        let missed = self.followed.ignored.remove(replica);
        self.followed.has_state &= !missed;
        missed
    }

    /// Records the publisher's client totals, which end its first batch.
    pub(crate) fn receive_totals(&mut self, clients: ClientTotals) {
        self.followed.has_state = true;
        self.followed.clients = Some(clients);
    }

    /// The client totals of the whole cluster, as the publisher last sent them.
    pub(crate) fn received_totals(&self) -> Option<&ClientTotals> {
        self.followed.clients.as_ref()
    }

    /// Whether the publisher's first batch has been applied.
    pub(crate) fn has_state(&self) -> bool {
        self.followed.has_state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gossip_starts_at_once_after_a_takeover_and_at_a_limited_rate_for_later_epochs() {
        let (mut role, now) = (Role::new(Leadership::new(0, 0)), Instant::now());
        let publisher = |epoch| Publisher { epoch, incarnation: 7 };
        assert_eq!(role.elected(Election::Us { until: None }, now, 7), Transition::TookOver(publisher(64)));
        assert!(role.take_start(now) && !role.take_start(now));
        assert_eq!(role.heard(publisher(64), now, 7), None);
        assert_eq!(role.heard(publisher(65), now, 7), Some(Transition::NewEpoch(publisher(128))));
        assert_eq!(role.gossip_ended(now + RAISE_EVERY / 2, 7), Transition::NewEpoch(publisher(192)));
        assert!(!role.take_start(now + RAISE_EVERY / 2) && role.take_start(now + RAISE_EVERY));
        role.start_failed(now);
        assert_eq!(role.elected(Election::Another(None), now, 7), Transition::SteppedDown);
        assert!(!role.is_starting());
    }
}
