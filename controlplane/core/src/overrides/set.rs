//! One replica's copy of its cluster's overrides, and how copies are merged and stored. Pure.
//!
//! Each override has a random ID and is never edited. Ending or replacing it leaves a tombstone, which wins every merge.
//! So a replica that missed an `undrain` cannot undo it, and an old tombstone cannot end a new drain.
//!
//! Replicas exchange the time left, never a wall-clock time. A replica uses its own wall clock only to estimate how long it
//! was down, and drops that estimate for the count of a replica that kept running.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::model::{Override, Reset};

/// Milliseconds on this process's monotonic clock, or a difference of them.
pub(super) type Millis = i64;

/// How long a tombstone outlives the expiry of its override, for a replica whose clock does not show how long it was down.
const RETAIN: Millis = 7 * 24 * 3_600_000;
/// The most inactive entries that are kept. Those that expire first are dropped.
const MAX_INACTIVE: usize = 1024;
/// Expiry times that differ by less than this are equal. Otherwise rounding would shorten them with every exchange.
const TOLERANCE: Millis = 500;
/// The time left of a tombstone is rounded up to this, so that it is rarely sent again.
const TOMBSTONE_STEP: Millis = 60_000;
const FORMAT: u32 = 1;

/// An override or its tombstone, as it is sent and stored.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    /// `None` for a tombstone.
    pub(super) spec: Option<Override>,
    /// Negative after the expiry.
    pub(super) left_ms: Millis,
    /// Whether the time left depends on a wall clock.
    pub(super) estimated: bool,
    /// In the tombstone of a suspension, for a replica that never saw it in effect. Release 0.1.1 ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reset: Option<Reset>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct File {
    format: u32,
    saved_at: Timestamp,
    records: BTreeMap<String, Record>,
}

#[derive(Debug, Clone, PartialEq)]
struct Entry {
    spec: Option<Override>,
    expires: Millis,
    estimated: bool,
    reset: Option<Reset>,
}

impl Entry {
    fn new(Record { spec, left_ms, estimated, reset }: Record, now: Millis) -> Self {
        let reset = spec.as_ref().map_or(reset, Override::reset);
        Self { spec, expires: now.saturating_add(left_ms), estimated, reset }
    }

    fn active(&self, now: Millis) -> Option<&Override> {
        self.spec.as_ref().filter(|_| now < self.expires)
    }
}

/// Overrides and tombstones, by ID.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Set(BTreeMap<String, Entry>);

impl Set {
    /// The ID, content and time left of each override in effect.
    pub(super) fn active(&self, now: Millis) -> impl Iterator<Item = (&str, &Override, Millis)> {
        self.0.iter().filter_map(move |(id, entry)| Some((id.as_str(), entry.active(now)?, entry.expires - now)))
    }

    /// Every ID, and whether it has ended.
    pub(super) fn ids(&self) -> impl Iterator<Item = (&str, bool)> {
        self.0.iter().map(|(id, entry)| (id.as_str(), entry.spec.is_none()))
    }

    /// The ID and reset of each suspension that has not reached its expiry, even if it was ended.
    pub(super) fn resets(&self, now: Millis) -> impl Iterator<Item = (&str, &Reset)> {
        let current = self.0.iter().filter(move |(_, entry)| now < entry.expires);
        current.filter_map(|(id, entry)| Some((id.as_str(), entry.reset.as_ref()?)))
    }

    pub(super) fn add(&mut self, id: String, spec: Override, expires: Millis) {
        self.0.insert(id, Entry { reset: spec.reset(), spec: Some(spec), expires, estimated: false });
    }

    /// Ends the overrides that `matches` selects, and returns their IDs. That includes one whose expiry is only estimated,
    /// since another replica may still apply it.
    pub(super) fn end(&mut self, matches: impl Fn(&Override) -> bool) -> Vec<String> {
        let ended = self.0.iter_mut().filter_map(|(id, entry)| entry.spec.take_if(|spec| matches(spec)).map(|_| id));
        ended.cloned().collect()
    }

    /// Merges in a record from another replica.
    pub(super) fn merge(&mut self, id: &str, record: Record, now: Millis) {
        let Entry { spec, expires, estimated, reset } = Entry::new(record, now);
        match self.0.entry(id.to_owned()) {
            Slot::Vacant(slot) => drop(slot.insert(Entry { spec, expires, estimated, reset })),
            Slot::Occupied(slot) => {
                let own = slot.into_mut();
                if spec.is_none() {
                    own.spec = None;
                }
                // Transit delay makes a received expiry too late, so the earlier expiry is more accurate.
                let earlier = expires < own.expires.saturating_sub(TOLERANCE);
                let better = if own.estimated == estimated { earlier } else { own.estimated };
                if better {
                    (own.expires, own.estimated) = (expires, estimated);
                }
            }
        }
    }

    /// Turns expired overrides into tombstones, and drops old tombstones.
    pub(super) fn expire(&mut self, now: Millis) {
        // An estimated expiry creates no tombstone, which would end the override on replicas that know the exact one.
        for entry in self.0.values_mut().filter(|entry| entry.expires <= now && !entry.estimated) {
            entry.spec = None;
        }
        self.0.retain(|_, entry| entry.expires > now - RETAIN);
        let inactive = self.0.iter().filter(|(_, entry)| entry.active(now).is_none());
        let mut inactive: Vec<_> = inactive.map(|(id, entry)| (entry.expires, id.clone())).collect();
        inactive.sort();
        for (_, id) in inactive.iter().rev().skip(MAX_INACTIVE) {
            self.0.remove(id);
        }
    }

    /// What the other replicas merge, by ID.
    pub(super) fn records(&self, now: Millis) -> impl Iterator<Item = (&str, Record)> {
        self.0.iter().map(move |(id, Entry { spec, expires, estimated, reset })| {
            let step = if spec.is_some() { 1 } else { TOMBSTONE_STEP };
            let left = expires.saturating_sub(now);
            let left_ms = left.saturating_add(left.wrapping_neg().rem_euclid(step));
            let reset = reset.as_ref().filter(|_| spec.is_none() && left > 0).cloned();
            (id.as_str(), Record { spec: spec.clone(), left_ms, estimated: *estimated, reset })
        })
    }

    /// The content of the file, written when this machine's clock reads `wall`.
    pub(super) fn save(&self, now: Millis, wall: Timestamp) -> serde_json::Result<Vec<u8>> {
        let records = self.records(now).map(|(id, record)| (id.to_owned(), record)).collect();
        serde_json::to_vec(&File { format: FORMAT, saved_at: wall, records })
    }

    /// Reads the file. A clock that was set back adds no time.
    pub(super) fn load(bytes: &[u8], now: Millis, wall: Timestamp) -> Result<Self, String> {
        let File { format, saved_at, records } = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        if format != FORMAT {
            return Err(format!("it has format {format}; this version reads {FORMAT}"));
        }
        let down = (wall.as_millisecond() - saved_at.as_millisecond()).max(0);
        let entry = |record| Entry { estimated: true, ..Entry::new(record, now - down) };
        Ok(Self(records.into_iter().map(|(id, record)| (id, entry(record))).collect()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::model::tests::drain;
    use super::*;

    const MINUTE: Millis = 60_000;
    const HOUR: Millis = 60 * MINUTE;

    fn wall(millis: Millis) -> Timestamp {
        Timestamp::from_millisecond(1_800_000_000_000 + millis).unwrap()
    }

    fn with_drain() -> Set {
        let mut set = Set::default();
        set.add("1".to_owned(), drain("a", &[]), HOUR);
        set
    }

    fn sync((from, sent): (&Set, Millis), (to, now): (&mut Set, Millis)) {
        from.records(sent).for_each(|(id, record)| to.merge(id, record, now));
        to.expire(now);
    }

    fn left(set: &Set, now: Millis) -> Vec<(&str, Millis)> {
        set.active(now).map(|(id, _, left)| (id, left)).collect()
    }

    #[test]
    fn a_restart_counts_the_downtime_and_never_adds_time() {
        let file = with_drain().save(10 * MINUTE, wall(0)).unwrap();
        let after = |down| Set::load(&file, 0, wall(down)).unwrap();
        assert_eq!(left(&after(20 * MINUTE), 0), [("1", 30 * MINUTE)]);
        assert_eq!(left(&after(-24 * HOUR), 0), [("1", 50 * MINUTE)]);
        assert_eq!(left(&after(50 * MINUTE), 0), []);
    }

    #[test]
    fn a_running_replica_corrects_a_wrong_clock_and_is_not_misled_by_it() {
        for clock_error in [-24 * HOUR, 24 * HOUR, 100 * 24 * HOUR] {
            let mut running = with_drain();
            let mut restarted = Set::load(&running.save(0, wall(0)).unwrap(), 0, wall(clock_error)).unwrap();
            restarted.expire(0);
            sync((&restarted, 0), (&mut running, 40 * MINUTE));
            sync((&running, 40 * MINUTE), (&mut restarted, 0));
            assert_eq!(left(&running, 40 * MINUTE), [("1", 20 * MINUTE)]);
            assert_eq!(left(&restarted, 0), [("1", 20 * MINUTE)]);
        }
    }

    #[test]
    fn a_replica_that_missed_the_end_does_not_undo_it_and_its_new_drain_stays() {
        for ended_by_expiry in [false, true] {
            let mut running = with_drain();
            let file = running.save(0, wall(0)).unwrap();
            let now = if ended_by_expiry { 48 * HOUR } else { MINUTE };
            running.end(|_| !ended_by_expiry);
            running.expire(now);
            let mut restarted = Set::load(&file, 0, wall(0)).unwrap();
            restarted.add("2".to_owned(), drain("a", &[]), HOUR);
            sync((&restarted, 0), (&mut running, now));
            sync((&running, now), (&mut restarted, 0));
            assert_eq!((left(&running, now), left(&restarted, 0)), (vec![("2", HOUR)], vec![("2", HOUR)]));
        }
    }

    #[test]
    fn the_tombstone_of_a_suspension_carries_its_reset_until_the_expiry() {
        let effect = super::super::Effect::Suspension { mechanism: super::super::Mechanism::PathHealth };
        let spec = Override { effect, ..drain("a", &["cart.shop"]) };
        let (mut set, mut late) = (with_drain(), Set::default());
        set.add("2".to_owned(), spec.clone(), HOUR);
        set.end(|_| true);
        sync((&Set::load(&set.save(0, wall(0)).unwrap(), 0, wall(0)).unwrap(), 0), (&mut late, 0));
        assert_eq!(Vec::from_iter(late.resets(0)), [("2", &spec.reset().unwrap())]);
        assert_eq!((left(&late, 0), late.resets(HOUR).count()), (vec![], 0));
    }

    #[test]
    fn tombstones_are_bounded_in_number_and_age() {
        let mut set = with_drain();
        for n in 0..2_000 {
            set.add(format!("ended-{n}"), drain("b", &[]), 2 * HOUR + n);
        }
        set.end(|spec| spec.name == "local/zone-b");
        set.expire(0);
        assert_eq!((set.0.len(), left(&set, 0)), (MAX_INACTIVE + 1, vec![("1", HOUR)]));
        assert!(set.0.contains_key("ended-1999"));
        set.expire(3 * HOUR + RETAIN);
        assert_eq!(set, Set::default());
    }

    #[test]
    fn an_unreadable_file_is_an_error() {
        assert!(Set::load(b"{", 0, wall(0)).is_err());
        let newer = br#"{"format": 2, "savedAt": "2026-01-01T00:00:00Z", "records": {}}"#;
        assert_eq!(Set::load(newer, 0, wall(0)), Err("it has format 2; this version reads 1".to_owned()));
    }

    proptest! {
        /// Three replicas add, end, restart and exchange in any order, each on a clock of its own.
        #[test]
        fn replicas_converge_on_the_overrides_that_were_not_ended(
            steps in prop::collection::vec((0..4_u8, 0..3_usize, 0..3_usize), 0..40),
        ) {
            let (mut sets, clocks) = (<[Set; 3]>::default(), [0, 5 * HOUR, 900 * HOUR]);
            let mut expected = std::collections::BTreeSet::new();
            let exchange = |sets: &mut [Set; 3], from: usize, to: usize| {
                sync((&sets[from].clone(), clocks[from]), (&mut sets[to], clocks[to]));
            };
            for (n, (step, at, other)) in steps.into_iter().enumerate() {
                let (spec, now) = (drain(&format!("z{other}"), &[]), clocks[at]);
                match step {
                    0 => {
                        sets[at].add(n.to_string(), spec, now + HOUR);
                        expected.insert(n.to_string());
                    }
                    1 => sets[at].end(|old| *old == spec).iter().for_each(|id| { expected.remove(id); }),
                    2 => sets[at] = Set::load(&sets[at].save(now, wall(now)).unwrap(), now, wall(now)).unwrap(),
                    _ => exchange(&mut sets, at, other),
                }
            }
            for (from, to) in [(0, 1), (1, 2), (2, 0), (2, 1)] {
                exchange(&mut sets, from, to);
            }
            let expected: Vec<_> = expected.iter().map(|id| (id.as_str(), HOUR)).collect();
            for (set, now) in sets.iter().zip(clocks) {
                prop_assert_eq!(&left(set, now), &expected);
            }
        }
    }
}
