//! The events in memory: bounded by size, and queried by service, time and cursor. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use portolan_topology::names::ServiceId;
use serde::{Deserialize, Serialize};

use super::model::{Event, Move};

/// The oldest events are dropped beyond this size. An event about one service has about 500 bytes.
pub(super) const MAX_BYTES: usize = 4 << 20;

/// A stored event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) event: Event,
    /// For each of the event's moves, its services as sorted indexes into `event.services`.
    pub(super) members: Vec<Vec<usize>>,
}

impl From<Event> for Entry {
    fn from(event: Event) -> Self {
        Self { event, members: Vec::new() }
    }
}

impl Entry {
    /// The approximate size as JSON.
    fn bytes(&self) -> usize {
        let Event { message, services, moves, .. } = &self.event;
        let names: usize = services.iter().map(|it| it.name().len() + it.namespace().len() + 4).sum();
        let shares = |it: &Move| it.shares.iter().map(|share| share.destination.len() + 44).sum::<usize>();
        let moves: usize = moves.iter().map(|it| it.source.len() + 44 + shares(it)).sum();
        220 + message.len() + names + moves + 5 * self.members.iter().map(Vec::len).sum::<usize>()
    }

    fn concerns(&self, service: &ServiceId) -> bool {
        self.event.services.is_empty() || self.event.services.binary_search(service).is_ok()
    }

    /// The event, narrowed to `service`.
    fn of(&self, service: Option<&ServiceId>) -> Event {
        let Some(index) = service.and_then(|service| self.event.services.binary_search(service).ok()) else {
            return self.event.clone();
        };
        let Event { id, at, until, ongoing, ref kind, ref cause, ref message, ref services, ref moves } = self.event;
        let own = moves.iter().zip(&self.members).filter(|(_, members)| members.binary_search(&index).is_ok());
        let moves = own.map(|(it, _)| Move { service_count: 1, ..it.clone() }).collect();
        let (kind, cause, message) = (kind.clone(), cause.clone(), message.clone());
        Event { id, at, until, ongoing, kind, cause, message, services: vec![services[index].clone()], moves }
    }
}

/// Which events a query returns.
#[derive(Debug, Default)]
pub(crate) struct Filter {
    /// Selects events about this service, and events that are not about particular services.
    pub(crate) service: Option<ServiceId>,
    /// Selects events that lasted at least until this time.
    pub(crate) since: Option<Timestamp>,
    /// Selects events that were added or updated after this cursor.
    pub(crate) after: u64,
}

/// The revision and the time of a policy change.
pub(super) type PolicyMark = (u64, Timestamp);

#[derive(Debug, Default)]
pub(crate) struct History {
    /// By ID, each with the cursor of its last update.
    entries: BTreeMap<u64, (u64, Arc<Entry>)>,
    bytes: usize,
    cursor: u64,
    unsaved: BTreeSet<u64>,
    /// The number of events since startup, by kind.
    counts: BTreeMap<String, u64>,
    /// The last policy change that was recorded. Raft applies older ones again after a restart.
    pub(super) policy: Option<PolicyMark>,
}

impl History {
    /// A history of saved entries, where a later version of an event replaces an earlier one.
    pub(super) fn restore(entries: Vec<Entry>, policy: Option<PolicyMark>) -> Self {
        let mut history = Self { policy, ..Self::default() };
        for mut entry in entries {
            entry.event.ongoing = false;
            history.cursor = history.cursor.max(entry.event.id);
            history.insert(entry.event.id, entry);
        }
        history
    }

    /// Adds an event, or updates it if it has an ID. Returns the ID.
    pub(super) fn put(&mut self, entry: impl Into<Entry>, now: Timestamp) -> u64 {
        let mut entry = entry.into();
        // A clock-based cursor stays valid after a crash loses the last events, and is roughly valid on other replicas.
        self.cursor = (self.cursor + 1).max(u64::try_from(now.as_microsecond()).unwrap_or(0));
        let is_new = entry.event.id == 0;
        if is_new {
            entry.event.id = self.cursor;
            *self.counts.entry(entry.event.kind.clone()).or_default() += 1;
        }
        let id = entry.event.id;
        // The steps of a ramp are not saved.
        if is_new || !entry.event.ongoing {
            self.unsaved.insert(id);
        }
        self.insert(self.cursor, entry);
        id
    }

    fn insert(&mut self, cursor: u64, entry: Entry) {
        self.bytes += entry.bytes();
        if let Some((_, replaced)) = self.entries.insert(entry.event.id, (cursor, Arc::new(entry))) {
            self.bytes -= replaced.bytes();
        }
        while self.bytes > MAX_BYTES
            && let Some((id, (_, oldest))) = self.entries.pop_first()
        {
            self.bytes -= oldest.bytes();
            self.unsaved.remove(&id);
        }
    }

    pub(super) fn has_unsaved(&self) -> bool {
        !self.unsaved.is_empty()
    }

    pub(super) fn take_unsaved(&mut self) -> Vec<Arc<Entry>> {
        let unsaved = std::mem::take(&mut self.unsaved);
        unsaved.iter().filter_map(|id| Some(self.entries.get(id)?.1.clone())).collect()
    }

    pub(crate) fn cursor(&self) -> u64 {
        self.cursor
    }

    /// How many events of `kind` were recorded since the start.
    pub(crate) fn count(&self, kind: &str) -> u64 {
        self.counts.get(kind).copied().unwrap_or(0)
    }

    /// Whether an event names `service`, which may no longer exist.
    pub(crate) fn mentions(&self, service: &ServiceId) -> bool {
        self.entries.values().any(|(_, entry)| entry.event.services.binary_search(service).is_ok())
    }

    /// The newest `limit` matching events, oldest first, and whether there were more.
    pub(crate) fn query(&self, filter: &Filter, limit: usize) -> (Vec<Event>, bool) {
        let Filter { service, since, after } = filter;
        let matches = |entry: &&Arc<Entry>| {
            since.is_none_or(|since| entry.event.until >= since) && service.as_ref().is_none_or(|it| entry.concerns(it))
        };
        let updated = self.entries.values().filter(|(cursor, _)| cursor > after).map(|(_, entry)| entry);
        let mut found: Vec<_> = updated.filter(matches).collect();
        found.sort_by_key(|entry| entry.event.at);
        let skipped = found.len().saturating_sub(limit);
        (found[skipped..].iter().map(|entry| entry.of(service.as_ref())).collect(), skipped > 0)
    }
}
