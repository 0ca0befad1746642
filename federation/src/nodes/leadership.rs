//! Publisher leadership: which replica publishes for the cluster, and with which epoch. Pure.
//!
//! An election picks the publisher, and epochs make that safe. Replicas use disjoint sets of epochs, and a publisher
//! that learns of a newer one steps down, unless its own lease is certainly still valid.

use portolan_topology::names::NodeName;
use tokio::time::Instant;

use crate::model::MAX_NODES;
use crate::proto::Publisher;

/// The result of the election of the cluster's publisher.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Election {
    /// This replica is elected.
    Us {
        /// No other replica can be elected before this time; `None`: none ever can. Afterwards this replica keeps
        /// publishing, since there may be no successor, until it learns of a newer publisher.
        until: Option<Instant>,
    },
    /// Another replica is elected; `None` if it is unknown or there is none.
    Another(Option<NodeName>),
}

/// This replica's publisher leadership state.
#[derive(Debug, Clone)]
pub(crate) struct Leadership {
    /// This replica's epochs are equal to this modulo `MAX_NODES`.
    position: u64,
    election: Election,
    /// The newest known publisher of this cluster, which may be this replica.
    newest: Publisher,
    ours: Option<Publisher>,
}

impl Leadership {
    /// For the replica at position `position`. `highest` is the highest epoch known to have been used.
    pub(crate) fn new(position: u64, highest: u64) -> Self {
        let newest = Publisher { epoch: highest, incarnation: 0 };
        Self { position, election: Election::Another(None), newest, ours: None }
    }

    /// The identity that this replica publishes with; `None` on a follower.
    pub(crate) fn own_publisher(&self) -> Option<Publisher> {
        self.ours
    }

    /// The newest known publisher.
    pub(crate) fn newest(&self) -> Publisher {
        self.newest
    }

    /// Applies an election result. `incarnation` is a random number, used if a new epoch starts.
    pub(crate) fn elected(&mut self, election: Election, now: Instant, incarnation: u64) {
        self.election = election;
        match self.election {
            Election::Another(_) => self.ours = None,
            Election::Us { .. } if self.ours.is_none() && self.holds_lease(now) => self.raise_epoch(incarnation),
            Election::Us { .. } => {}
        }
    }

    /// Handles a report of a publisher of this cluster.
    pub(crate) fn heard(&mut self, publisher: Publisher, now: Instant, incarnation: u64) {
        let newer = publisher.epoch > self.newest.epoch
            || (publisher.epoch == self.newest.epoch && publisher != self.newest && Some(publisher) != self.ours);
        if !newer {
            return;
        }
        self.newest = publisher;
        if self.ours.is_some() {
            // Outbid an earlier process of this replica, or any other publisher while the lease is valid.
            if publisher.epoch % MAX_NODES == self.position || self.holds_lease(now) {
                self.raise_epoch(incarnation);
            } else {
                self.ours = None;
            }
        }
    }

    /// Handles the end of the gossip instance. If this replica still publishes, it moves to a higher epoch.
    pub(crate) fn ended(&mut self, incarnation: u64) {
        if self.ours.is_some() {
            self.raise_epoch(incarnation);
        }
    }

    /// Whether the lease is valid, so that no other replica can have been elected.
    fn holds_lease(&self, now: Instant) -> bool {
        matches!(self.election, Election::Us { until } if until.is_none_or(|until| now < until))
    }

    fn raise_epoch(&mut self, incarnation: u64) {
        let ours = Publisher { epoch: above(self.newest.epoch, self.position), incarnation };
        self.newest = ours;
        self.ours = Some(ours);
    }
}

/// The lowest epoch above `epoch` that is equal to `position` modulo `MAX_NODES`.
fn above(epoch: u64, position: u64) -> u64 {
    let next = epoch.saturating_add(1);
    next.saturating_add((position + MAX_NODES - next % MAX_NODES) % MAX_NODES)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    const LEASE: Duration = Duration::from_secs(10);

    #[test]
    fn a_new_epoch_is_the_next_that_belongs_to_the_replica() {
        assert_eq!((above(0, 0), above(0, 1), above(1, 1), above(65, 2)), (64, 1, 65, 66));
    }

    #[tokio::test(start_paused = true)]
    async fn a_publisher_without_its_lease_goes_on_until_it_hears_of_another() {
        let now = Instant::now();
        let mut leadership = Leadership::new(1, 0);
        leadership.elected(Election::Us { until: Some(now + LEASE) }, now, 7);
        let ours = leadership.own_publisher().unwrap();
        let later = now + 2 * LEASE;
        leadership.heard(ours, later, 8);
        assert_eq!(leadership.own_publisher(), Some(ours), "its own name is no news");
        leadership.heard(Publisher { epoch: ours.epoch + 1, incarnation: 3 }, later, 8);
        assert_eq!(leadership.own_publisher(), None);
        leadership.elected(Election::Us { until: Some(now + LEASE) }, later, 9);
        assert_eq!(leadership.own_publisher(), None, "an election that is over begins nothing");
        leadership.elected(Election::Us { until: Some(later + LEASE) }, later, 9);
        assert!(leadership.own_publisher().unwrap().epoch > ours.epoch + 1);
    }

    #[tokio::test(start_paused = true)]
    async fn the_elected_replica_outbids_remembered_epochs() {
        let now = Instant::now();
        let mut leadership = Leadership::new(0, 0);
        leadership.elected(Election::Us { until: None }, now, 7);
        leadership.heard(Publisher { epoch: 900, incarnation: 1 }, now, 8);
        assert_eq!(leadership.own_publisher(), Some(Publisher { epoch: 960, incarnation: 8 }));
        leadership.heard(Publisher { epoch: 960, incarnation: 1 }, now, 9);
        assert_eq!(leadership.own_publisher(), Some(Publisher { epoch: 1024, incarnation: 9 }));
    }

    #[tokio::test(start_paused = true)]
    async fn a_publisher_outbids_its_own_earlier_epoch_without_a_lease() {
        let now = Instant::now();
        let mut leadership = Leadership::new(0, 0);
        leadership.elected(Election::Us { until: Some(now + LEASE) }, now, 7);
        // Its disk is new and the Lease cannot be renewed. Peers remember its previous epoch.
        let later = now + 2 * LEASE;
        leadership.heard(Publisher { epoch: 640, incarnation: 1 }, later, 8);
        assert_eq!(leadership.own_publisher(), Some(Publisher { epoch: 704, incarnation: 8 }));
        leadership.heard(Publisher { epoch: 705, incarnation: 1 }, later, 9);
        assert_eq!(leadership.own_publisher(), None, "that was another node");
    }

    /// An event among three replicas that share one lease.
    #[derive(Debug, Clone)]
    enum Event {
        /// The replica renews or acquires the lease, if it can.
        Acquires(usize),
        /// Replica `to` learns the newest publisher that replica `from` knows.
        Reports { from: usize, to: usize },
        /// This many seconds pass.
        Passes(u64),
        /// The replica is killed, and restarts with its disk or with an empty one.
        Restarts { node: usize, wiped: bool },
    }

    fn event() -> impl Strategy<Value = Event> {
        prop_oneof![
            4 => (0..3_usize).prop_map(Event::Acquires),
            3 => (0..3_usize, 0..3_usize).prop_map(|(from, to)| Event::Reports { from, to }),
            2 => (1..8_u64).prop_map(Event::Passes),
            1 => (0..3_usize, any::<bool>()).prop_map(|(node, wiped)| Event::Restarts { node, wiped }),
        ]
    }

    proptest! {
        #[test]
        fn replicas_never_share_an_epoch_and_the_elected_one_ends_with_the_newest(
            events in proptest::collection::vec(event(), 1..120),
        ) {
            let runtime = tokio::runtime::Builder::new_current_thread().start_paused(true).enable_time().build().unwrap();
            let mut now = runtime.block_on(async { Instant::now() });
            let mut nodes: Vec<_> = (0..3).map(|position| Leadership::new(position, 0)).collect();
            let mut lease: Option<(usize, Instant)> = None;
            let mut used: BTreeMap<u64, usize> = BTreeMap::new();
            let mut incarnation = 0;
            for event in events {
                incarnation += 1;
                match event {
                    Event::Acquires(node) => {
                        if lease.is_none_or(|(holder, until)| holder == node || until <= now) {
                            lease = Some((node, now + LEASE));
                            nodes[node].elected(Election::Us { until: Some(now + LEASE) }, now, incarnation);
                            prop_assert!(nodes[node].own_publisher().is_some());
                        } else {
                            nodes[node].elected(Election::Another(None), now, incarnation);
                        }
                    }
                    Event::Reports { from, to } => {
                        let heard = nodes[from].newest();
                        if heard.epoch > 0 {
                            nodes[to].heard(heard, now, incarnation);
                        }
                    }
                    Event::Passes(seconds) => now += Duration::from_secs(seconds),
                    Event::Restarts { node, wiped } => {
                        let highest = if wiped { 0 } else { nodes[node].newest().epoch };
                        nodes[node] = Leadership::new(node as u64, highest);
                    }
                }
                for (n, node) in nodes.iter().enumerate() {
                    if let Some(publisher) = node.own_publisher() {
                        prop_assert_eq!(*used.entry(publisher.epoch).or_insert(n), n);
                        prop_assert_eq!(publisher, node.newest(), "it speaks below what it has heard of");
                    }
                }
            }
            // After an election and a full exchange, exactly one publisher remains, and it has the newest epoch.
            let holder = lease.filter(|(_, until)| *until > now).map_or(0, |(holder, _)| holder);
            nodes[holder].elected(Election::Us { until: Some(now + LEASE) }, now, 1_000);
            for round in 0..3 {
                for (from, to) in (0..3).flat_map(|from| (0..3).map(move |to| (from, to))) {
                    let heard = nodes[from].newest();
                    nodes[to].heard(heard, now, 2_000 + round);
                }
            }
            for (n, node) in nodes.iter_mut().enumerate() {
                if n != holder {
                    node.elected(Election::Another(None), now, 3_000);
                }
            }
            let publishers: Vec<_> = nodes.iter().filter_map(Leadership::own_publisher).collect();
            prop_assert_eq!(publishers.len(), 1);
            prop_assert!(nodes.iter().all(|node| node.newest().epoch <= publishers[0].epoch));
        }
    }
}
