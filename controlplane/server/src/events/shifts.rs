//! Merges changes of plans into shifts: one event for all plans that move for one cause, however many steps they take. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use jiff::Timestamp;
use portolan_core::catalog::PlanKey;
use portolan_core::catalog::model::ServedService;
use portolan_topology::names::Locality;
use tokio::time::Instant;

use super::cause::{self, Cause};
use super::history::{Entry, History};
use super::model::{Event, Move, Share, kind};

/// Further plans join a shift for this long after it began.
const JOIN: Duration = Duration::from_secs(10);
/// A shift ends after this long without a step.
const QUIET: Duration = Duration::from_secs(10);
/// Replaces `QUIET` during a ramp. A slow ramp rarely changes weights, and a plan may lose its subscribers midway.
const QUIET_RAMP: Duration = Duration::from_secs(600);
/// A shift that is not a ramp ends at this age, because shares that follow demand may never settle.
const MAX_AGE: Duration = Duration::from_secs(300);
/// Plans in which no share changed by this much are left out.
const MIN_CHANGE: f64 = 0.0095;
/// The maximum number of distinct moves in an event.
pub(super) const MAX_MOVES: usize = 100;

/// One change of what a plan's clients are served.
pub(super) struct Step<'a> {
    pub(super) key: &'a PlanKey,
    pub(super) before: &'a ServedService,
    pub(super) after: &'a ServedService,
    pub(super) cause: Option<Cause>,
    pub(super) at: Timestamp,
}

/// The shifts that have not ended.
#[derive(Default)]
pub(super) struct Shifts {
    open: BTreeMap<u64, Shift>,
    next: u64,
    /// The newest shift of each cause.
    by_cause: HashMap<Cause, u64>,
    /// The shift that each plan took its last step in.
    by_plan: HashMap<PlanKey, u64>,
}

struct Shift {
    cause: Cause,
    began: Instant,
    stepped: Instant,
    at: Timestamp,
    until: Timestamp,
    members: HashMap<PlanKey, Member>,
    /// How many members are on a ramp.
    ramping: usize,
    dirty: bool,
    /// The entry that was last written to the history.
    published: Option<Entry>,
}

struct Member {
    before: Vec<(Locality, f64)>,
    after: Vec<(Locality, f64)>,
    ramping: bool,
}

fn shares(served: &ServedService) -> Vec<(Locality, f64)> {
    cause::shares(served).map(|(locality, share)| (locality.clone(), share)).collect()
}

impl Shifts {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn add(&mut self, Step { key, before, after, cause, at }: Step<'_>, now: Instant) {
        let ramping = cause::is_ramping(after);
        let current = self.by_plan.get(key).and_then(|number| Some((*number, self.open.get_mut(number)?)));
        let continued = current.and_then(|(number, shift)| {
            let continues = cause.as_ref().is_none_or(|cause| cause.continues(&shift.cause));
            shift.set_ramping(key, continues && ramping);
            continues.then_some(number)
        });
        let Some(cause) = cause else { return };
        let young = |number: &u64| self.open.get(number).is_some_and(|shift| now < shift.began + JOIN);
        let number = continued.or_else(|| self.by_cause.get(&cause).copied().filter(young)).unwrap_or_else(|| {
            self.next += 1;
            self.by_cause.insert(cause.clone(), self.next);
            self.next
        });
        let shift = self.open.entry(number).or_insert_with(|| Shift::new(cause, at, now));
        let new = || Member { before: shares(before), after: Vec::new(), ramping: false };
        shift.members.entry(key.clone()).or_insert_with(new).after = shares(after);
        shift.set_ramping(key, ramping);
        (shift.stepped, shift.until, shift.dirty) = (now, at, true);
        self.by_plan.insert(key.clone(), number);
    }

    /// Updates the history, and ends the shifts that are over, or `all` of them.
    pub(super) fn flush(&mut self, history: &mut History, now: Instant, wall: Timestamp, all: bool) {
        self.open.retain(|number, shift| {
            let ended = all || shift.has_ended(now);
            shift.publish(history, wall, ended);
            if ended {
                if self.by_cause.get(&shift.cause) == Some(number) {
                    self.by_cause.remove(&shift.cause);
                }
                for key in shift.members.keys() {
                    if self.by_plan.get(key) == Some(number) {
                        self.by_plan.remove(key);
                    }
                }
            }
            !ended
        });
        if self.open.is_empty() {
            self.by_plan.shrink_to_fit();
        }
    }
}

impl Shift {
    fn new(cause: Cause, at: Timestamp, now: Instant) -> Self {
        let members = HashMap::new();
        Self { cause, began: now, stepped: now, at, until: at, members, ramping: 0, dirty: false, published: None }
    }

    fn set_ramping(&mut self, key: &PlanKey, ramping: bool) {
        if let Some(member) = self.members.get_mut(key) {
            self.ramping = self.ramping + usize::from(ramping) - usize::from(member.ramping);
            member.ramping = ramping;
        }
    }

    fn has_ended(&self, now: Instant) -> bool {
        match self.ramping {
            0 => now >= self.stepped + QUIET || now >= self.began + MAX_AGE,
            _ => now >= self.stepped + QUIET_RAMP,
        }
    }

    fn publish(&mut self, history: &mut History, wall: Timestamp, ended: bool) {
        let update = std::mem::take(&mut self.dirty).then(|| self.entry()).flatten();
        if update.is_none() && !ended {
            return;
        }
        let id = self.published.as_ref().map_or(0, |entry| entry.event.id);
        self.published = update.or(self.published.take());
        if let Some(entry) = &mut self.published {
            (entry.event.id, entry.event.ongoing) = (id, !ended);
            entry.event.id = history.put(entry.clone(), wall);
        }
    }

    /// The shift's history entry, or `None` if too little traffic has moved.
    fn entry(&self) -> Option<Entry> {
        let moved: Vec<_> = self.members.iter().filter_map(|(key, it)| Some((key, it.percentages()?))).collect();
        let services = Vec::from_iter(BTreeSet::from_iter(moved.iter().map(|(key, _)| &key.service)));
        let mut alike: BTreeMap<_, BTreeSet<usize>> = BTreeMap::new();
        for (key, shares) in &moved {
            alike.entry((&key.client, shares)).or_default().extend(services.binary_search(&&key.service).ok());
        }
        let mut alike = Vec::from_iter(alike);
        alike.sort_by_key(|(_, members)| Reverse(members.len()));
        let moves = alike.into_iter().take(MAX_MOVES).map(|((source, shares), members)| {
            let shares = shares.iter().map(|&(to, before, after)| Share { destination: to.to_string(), before, after });
            let it = Move { source: source.to_string(), service_count: members.len(), shares: shares.collect() };
            (it, Vec::from_iter(members))
        });
        let (moves, members) = moves.unzip();
        let event = Event {
            until: self.until,
            cause: Some(self.cause.code().to_owned()),
            services: services.into_iter().cloned().collect(),
            moves,
            ..Event::new(kind::SHIFT, self.cause.to_string(), self.at)
        };
        (!moved.is_empty()).then_some(Entry { event, members })
    }
}

impl Member {
    /// The shares that changed, in percent, losses first; `None` if all changes are small.
    fn percentages(&self) -> Option<Vec<(&Locality, u8, u8)>> {
        let mut both: BTreeMap<_, _> = self.before.iter().map(|(to, share)| (to, (*share, 0.0))).collect();
        for (to, share) in &self.after {
            both.entry(to).or_insert((0.0, 0.0)).1 = *share;
        }
        both.values().find(|(before, after)| (after - before).abs() >= MIN_CHANGE)?;
        let percent = |share: f64| (100.0 * share).round() as u8;
        let all = both.into_iter().map(|(to, (before, after))| (to, percent(before), percent(after)));
        let mut changed: Vec<_> = all.filter(|(_, before, after)| before != after).collect();
        changed.sort_by_key(|(_, before, after)| (after > before, Reverse(before.abs_diff(*after))));
        (!changed.is_empty()).then_some(changed)
    }
}
