//! The time that control planes agree on, so that one wrong clock neither ends a drain nor delays it. Pure.
//!
//! Heartbeats carry their sender's clock. A publisher follows the majority of the clusters that it hears, and its replicas follow
//! it. Without a majority, the time continues from the last agreement on the monotonic clock.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

/// Clocks that differ by less agree. It covers the delay of a heartbeat.
const TOLERANCE: SignedDuration = SignedDuration::from_secs(10);
/// How long a reading counts.
const RECENT: Duration = Duration::from_secs(5);
/// How long a disagreement must last. After a stall, the first heartbeats to be read are old.
const LASTING: Duration = Duration::from_secs(5);
/// The shortest time between two votes, once there is an agreement.
const VOTE_EVERY: Duration = Duration::from_secs(1);

/// What a heartbeat says.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Reading {
    pub(crate) wall: Timestamp,
    /// `None` if the sender has never agreed with another control plane.
    pub(crate) agreed: Option<Timestamp>,
}

/// What the clock of another control plane counts for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Weight {
    /// Another cluster, or another replica if there is only one cluster.
    Vote,
    /// This replica's publisher, which has counted the votes.
    Publisher,
    /// Any other replica. It can only pass on an earlier agreement.
    Witness,
}

/// Why a control plane's clock cannot be trusted.
#[derive(Debug, Clone, PartialEq)]
#[doc(hidden)]
pub enum Fault {
    /// It is this far ahead of the agreed time.
    Ahead(SignedDuration),
    /// No majority decides, and the named control plane's time is this far ahead.
    Disputed(String, SignedDuration),
}

#[derive(Debug, Default)]
pub(crate) struct Agreement {
    /// The agreed time at one instant.
    agreed: Option<(Timestamp, Instant)>,
    heard: BTreeMap<String, (Weight, Reading, Instant)>,
    voted: Option<Instant>,
    /// Since when votes have not confirmed the agreed time.
    unconfirmed: Option<Instant>,
}

fn agree(a: Timestamp, b: Timestamp) -> bool {
    a.duration_since(b).abs() <= TOLERANCE
}

fn continued(time: Timestamp, since: Instant, now: Instant) -> Timestamp {
    time.checked_add(now.duration_since(since)).unwrap_or(time)
}

impl Agreement {
    /// The time to act on. It is the `wall` clock unless that is wrong.
    pub(crate) fn time(&self, wall: Timestamp, now: Instant) -> Timestamp {
        self.reading(wall, now).agreed.unwrap_or(wall)
    }

    pub(crate) fn reading(&self, wall: Timestamp, now: Instant) -> Reading {
        let agreed = self.agreed.map(|(time, at)| continued(time, at, now));
        Reading { wall, agreed: agreed.map(|agreed| if agree(agreed, wall) { wall } else { agreed }) }
    }

    pub(crate) fn hear(&mut self, from: String, weight: Weight, reading: Reading, wall: Timestamp, now: Instant) {
        self.heard.insert(from, (weight, reading, now));
        if self.agreed.is_some() && self.voted.is_some_and(|at| now < at + VOTE_EVERY) {
            return;
        }
        if self.voted.replace(now).is_some_and(|at| now >= at + RECENT) {
            self.unconfirmed = None;
        }
        self.heard.retain(|_, (.., at)| now < *at + RECENT);
        let (result, current) = (self.vote(wall, now), self.reading(wall, now).agreed);
        let has_lasted = now >= *self.unconfirmed.get_or_insert(now) + LASTING;
        if let Some(time) = result.filter(|time| has_lasted || current.is_none_or(|current| agree(current, *time))) {
            (self.agreed, self.unconfirmed) = (Some((time, now)), None);
        } else if result.is_none() && self.dispute(wall, now).is_none() {
            self.unconfirmed = None;
        }
    }

    /// The recent readings, as they would be now.
    fn recent(&self, now: Instant) -> impl Iterator<Item = (&str, Weight, Reading)> {
        let recent = self.heard.iter().filter(move |(_, (.., at))| now < *at + RECENT);
        recent.map(move |(from, (weight, Reading { wall, agreed }, at))| {
            let continued = |time| continued(time, *at, now);
            (from.as_str(), *weight, Reading { wall: continued(*wall), agreed: agreed.map(continued) })
        })
    }

    fn vote(&self, wall: Timestamp, now: Instant) -> Option<Timestamp> {
        let of = |wanted| self.recent(now).filter(move |(_, weight, _)| *weight == wanted).map(|(.., it)| it);
        let clocks = Vec::from_iter([wall].into_iter().chain(of(Weight::Vote).map(|it| it.wall)));
        let has_majority = |time: &Timestamp| {
            let votes = clocks.iter().filter(|other| agree(**other, *time)).count();
            votes >= 2 && 2 * votes > clocks.len()
        };
        let passed_on = || self.recent(now).find_map(|(.., it)| it.agreed).filter(|_| self.agreed.is_none());
        match of(Weight::Publisher).next() {
            Some(publisher) => publisher.agreed,
            None => clocks.iter().copied().find(has_majority).or_else(passed_on),
        }
    }

    fn dispute(&self, wall: Timestamp, now: Instant) -> Option<Fault> {
        let own = self.time(wall, now);
        let mut times = self.recent(now).map(|(from, _, it)| (from, it.agreed.unwrap_or(it.wall)));
        let (from, time) = times.find(|(_, time)| !agree(*time, own))?;
        Some(Fault::Disputed(from.to_owned(), time.duration_since(own)))
    }

    pub(crate) fn fault(&self, wall: Timestamp, now: Instant) -> Option<Fault> {
        let time = self.time(wall, now);
        if time != wall {
            return Some(Fault::Ahead(wall.duration_since(time)));
        }
        self.unconfirmed.filter(|since| now >= *since + LASTING).and_then(|_| self.dispute(wall, now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clusters that all hear each other, with clocks that are so many seconds ahead.
    struct Clusters {
        all: Vec<(Agreement, i64)>,
        began: Instant,
        second: u64,
    }

    impl Clusters {
        fn new(ahead: &[i64]) -> Self {
            Self { all: ahead.iter().map(|it| (Agreement::default(), *it)).collect(), began: Instant::now(), second: 0 }
        }

        fn clocks(&self, of: usize) -> (Timestamp, Instant) {
            let wall = Timestamp::from_second(1_000_000 + self.second.cast_signed() + self.all[of].1).unwrap();
            (wall, self.began + Duration::from_secs(self.second))
        }

        /// Returns how far ahead the time of each cluster is afterwards.
        fn run(&mut self, seconds: u64) -> Vec<i64> {
            for _ in 0..seconds {
                self.second += 1;
                let count = self.all.len();
                for (from, to) in (0..count * count).map(|it| (it / count, it % count)).filter(|(a, b)| a != b) {
                    let ((theirs, now), (wall, _)) = (self.clocks(from), self.clocks(to));
                    let reading = self.all[from].0.reading(theirs, now);
                    self.all[to].0.hear(from.to_string(), Weight::Vote, reading, wall, now);
                }
            }
            let ahead = |of: usize| self.all[of].0.time(self.clocks(of).0, self.clocks(of).1).as_second();
            (0..self.all.len()).map(|of| ahead(of) - 1_000_000 - self.second.cast_signed()).collect()
        }

        fn fault(&self, of: usize) -> Option<Fault> {
            self.all[of].0.fault(self.clocks(of).0, self.clocks(of).1)
        }
    }

    #[test]
    fn a_majority_overrules_a_clock_that_was_always_wrong() {
        let mut clusters = Clusters::new(&[-60, 0, 3]);
        assert_eq!(clusters.run(2), [0, 0, 3]);
        assert_eq!([0, 1].map(|of| clusters.fault(of)), [Some(Fault::Ahead(SignedDuration::from_secs(-60))), None]);
    }

    #[test]
    fn when_all_clocks_are_set_the_time_follows_after_a_while() {
        let mut clusters = Clusters::new(&[0, 0]);
        clusters.run(2);
        (clusters.all[0].1, clusters.all[1].1) = (3600, 3600);
        assert_eq!(clusters.run(3), [0, 0]);
        assert_eq!(clusters.run(5), [3600, 3600]);
    }

    #[test]
    fn two_that_never_agreed_keep_their_own_time_and_both_say_so() {
        let mut clusters = Clusters::new(&[0, 60]);
        assert_eq!(clusters.run(10), [0, 60]);
        assert_eq!(clusters.fault(0), Some(Fault::Disputed("1".to_owned(), SignedDuration::from_secs(60))));
        assert!(clusters.fault(1).is_some());
        clusters.all[1].1 = 0;
        assert_eq!((clusters.run(1), clusters.fault(0)), (vec![0, 0], None));
    }
}
