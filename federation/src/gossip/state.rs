//! The gossiped state of one other cluster, merged from values that may be reordered, duplicated or lost.
//!
//! Pure: no clock, no I/O. Receivers that have all values converge, whatever the order of arrival.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use portolan_topology::names::{ClusterName, ServiceId, ZoneName};

use super::key::Key;
use super::value::{ServiceStamp, Sum, Version, version};
use super::values::{COUNTS, DEMAND, Held, Values};
use crate::proto;
use crate::proto::value::Body;

type Zone = Option<ZoneName>;

/// The newest inventory.
#[derive(Debug, Clone, PartialEq)]
struct Inventory {
    version: Version,
    raw: Box<[u8]>,
    /// Its count and hash.
    sum: Sum,
}

/// The gossiped state of one cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct GossipState {
    /// The newest known publisher.
    publisher: proto::Publisher,
    held: Values,
    /// The count and hash of the newest publisher's values, computed as in its inventory.
    sum: Sum,
    inventory: Option<Inventory>,
    /// The version of the last matching inventory. State is complete up to here: a key that is not held does not exist.
    floor: Version,
    /// The same for records. They may be missing while the rest is complete, if that came through release 0.1.0.
    record_floor: Version,
    /// The held keys that a floor will make obsolete: tombstones, and values that arrived after a newer epoch was seen.
    passing: BTreeSet<Key>,
    /// The newest version that is held.
    newest: Version,
}

/// The gossiped state of every other cluster.
pub(crate) type GossipStates = BTreeMap<ClusterName, GossipState>;

/// A received value.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Incoming {
    pub(crate) key: Key,
    pub(crate) value: proto::Value,
    pub(crate) raw: Bytes,
}

impl GossipState {
    /// Merges a value, and returns whether it changed anything.
    pub(crate) fn apply(&mut self, incoming: Incoming) -> bool {
        self.apply_noting(incoming, &mut |_| {})
    }

    /// Like [`GossipState::apply`], and calls `note` with every key whose value changes.
    pub(crate) fn apply_noting(&mut self, incoming: Incoming, note: &mut dyn FnMut(&Key)) -> bool {
        let floor = if incoming.key.is_record() { self.record_floor } else { self.floor };
        if version(&incoming.value) <= floor {
            return false;
        }
        let key = incoming.key.clone();
        let changed = self.take(incoming);
        if changed {
            note(&key);
            self.settle(note);
        }
        changed
    }

    /// Reconciles the held values with `all`, the newest publisher's full state, when they keep mismatching its
    /// inventory. Returns whether that changed anything.
    pub(crate) fn reconcile(&mut self, all: Vec<Incoming>) -> bool {
        let summary = |it: &Self| (it.publisher, it.sum, it.held.iter().count(), it.floor, it.record_floor, it.newest);
        let (before, mut changed) = (summary(self), false);
        let newest = all.iter().map(|incoming| version(&incoming.value)).max().unwrap_or_default();
        for incoming in &all {
            self.observe(incoming.value.publisher.as_ref());
        }
        if newest.epoch == self.publisher.epoch {
            // A key that is missing from that state was removed, unless its value is newer than the state.
            let known: BTreeSet<_> = all.iter().map(|incoming| &incoming.key).collect();
            let gone: Vec<_> = self
                .held
                .iter()
                .filter(|(key, held)| {
                    held.version.epoch == newest.epoch && held.version <= newest && !known.contains(key)
                })
                .map(|(key, _)| key)
                .collect();
            for key in gone {
                // The sender may have lacked it, so it must be accepted again.
                if key.is_record() {
                    self.record_floor = Version::default();
                }
                self.forget(&key);
                changed = true;
            }
        }
        for incoming in all {
            changed |= self.take(incoming);
        }
        self.settle(&mut |_| {});
        let inventory = self.inventory.as_ref().map(|inventory| inventory.version);
        self.newest = self.held.iter().map(|(_, held)| held.version).chain(inventory).max().unwrap_or_default();
        changed || summary(self) != before
    }

    /// The newest known publisher, if any.
    pub(crate) fn publisher(&self) -> Option<proto::Publisher> {
        (self.publisher != proto::Publisher::default()).then_some(self.publisher)
    }

    /// Whether what is held, records aside, is what the newest inventory lists.
    pub(crate) fn agrees(&self) -> bool {
        self.listed().is_some_and(|sum| sum.base == self.sum.base)
    }

    /// Whether the records that are held are those that the newest inventory lists.
    pub(crate) fn records_agree(&self) -> bool {
        self.listed().is_some_and(|sum| sum.records == self.sum.records)
    }

    /// What the newest publisher's inventory lists, if it has arrived.
    pub(crate) fn listed(&self) -> Option<&Sum> {
        self.inventory.as_ref().filter(|it| it.version.epoch == self.publisher.epoch).map(|it| &it.sum)
    }

    /// The records, as (topic, key, payload).
    pub(crate) fn records(&self) -> impl Iterator<Item = (&str, &str, Bytes)> {
        self.held.records().filter_map(|(key, held)| match (key, held.body()) {
            (Key::Record(record), Some(Body::Record(payload))) => Some((&*record.0, &*record.1, payload)),
            _ => None,
        })
    }

    /// Whether values are missing although the inventory that lists them has arrived. A value newer than the inventory proves
    /// nothing: a publisher whose source is not synced sends no inventory.
    pub(crate) fn contradicts_inventory(&self) -> bool {
        !self.agrees() && self.inventory.as_ref().is_some_and(|inventory| inventory.version == self.version())
    }

    /// Whether the newest publisher's state has been complete at some point. From then on, a missing key either does
    /// not exist or is in transit.
    pub(crate) fn complete(&self) -> bool {
        self.floor.epoch == self.publisher.epoch && self.floor != Version::default()
    }

    /// The newest version received.
    pub(crate) fn version(&self) -> Version {
        self.newest
    }

    /// What is held for a key and not removed.
    pub(crate) fn get(&self, key: &Key) -> Option<Body> {
        self.held.get(key)?.body()
    }

    /// The endpoint counts of `service` by zone, each with its version.
    pub(crate) fn counts(&self, service: &ServiceId) -> impl Iterator<Item = (Zone, Version, proto::Counts)> {
        self.held.by_zone(service, COUNTS).filter_map(|(zone, held)| match held.body()? {
            Body::Counts(counts) => Some((zone, held.version, counts)),
            _ => None,
        })
    }

    /// The requests per second to `service`, by source zone.
    pub(crate) fn demand(&self, service: &ServiceId) -> impl Iterator<Item = (Zone, f64)> {
        self.held.by_zone(service, DEMAND).filter_map(|(zone, held)| match held.body()? {
            Body::Demand(demand) => Some((zone, demand.requests_per_second)),
            _ => None,
        })
    }

    /// The services that it has any value of, even a tombstone.
    pub(crate) fn services(&self) -> impl Iterator<Item = &ServiceId> {
        self.held.services()
    }

    /// The stamp of `service`'s gossiped endpoint counts; `None` if it has none.
    pub(crate) fn stamp(&self, service: &ServiceId) -> Option<ServiceStamp> {
        let mut stamp = None;
        for (_, version, counts) in self.counts(service) {
            stamp.get_or_insert_with(ServiceStamp::default).add(version, counts.total);
        }
        stamp
    }

    /// All values as received, for storage. Applying them in any order reproduces this state.
    pub(crate) fn raw(&self) -> impl Iterator<Item = (Key, &[u8])> {
        let inventory = self.inventory.iter().map(|inventory| (Key::Inventory, &*inventory.raw));
        self.held.iter().map(|(key, held)| (key, held.raw)).chain(inventory)
    }

    fn observe(&mut self, publisher: Option<&proto::Publisher>) {
        if let Some(publisher) = publisher
            && publisher.epoch > self.publisher.epoch
        {
            self.publisher = *publisher;
            // Nothing of a new epoch can be held yet.
            self.sum = Sum::default();
        }
    }

    fn take(&mut self, incoming: Incoming) -> bool {
        let (key, value, raw) = (incoming.key, &incoming.value, &*incoming.raw);
        self.observe(value.publisher.as_ref());
        let version = version(value);
        // Two publishers share an epoch: the second is ignored until it raises its epoch.
        if version.epoch == self.publisher.epoch && value.publisher != Some(self.publisher) {
            return false;
        }
        if key == Key::Inventory {
            let newest = self.inventory.as_ref().map(|inventory| inventory.version);
            let Some(Body::Inventory(inventory)) = &value.body else { return false };
            if Some(version) <= newest {
                return false;
            }
            let sum = Sum::of_inventory(inventory);
            self.inventory = Some(Inventory { version, raw: raw.into(), sum });
            self.newest = self.newest.max(version);
            return true;
        }
        if !fits(&key, value.body.as_ref()) {
            return false;
        }
        let live = !matches!(value.body, Some(Body::Removed(_)));
        match self.held.get(&key) {
            Some(before) if before.version >= version => return false,
            Some(before) => self.uncount(&key, before.version, before.live),
            None => {}
        }
        self.held.put(&key, Some(Held { version, raw, live }));
        if live && version.epoch == self.publisher.epoch {
            self.sum.add(&key, version.sequence);
        } else {
            self.passing.insert(key);
        }
        self.newest = self.newest.max(version);
        true
    }

    /// Returns whether it had a value, and not a tombstone.
    fn forget(&mut self, key: &Key) -> bool {
        let Some(Held { version, live, .. }) = self.held.get(key) else { return false };
        self.held.put(key, None);
        self.uncount(key, version, live);
        live
    }

    /// Updates the summaries for a value that is no longer held.
    fn uncount(&mut self, key: &Key, version: Version, live: bool) {
        self.passing.remove(key);
        if live && version.epoch == self.publisher.epoch {
            self.sum.remove(key, version.sequence);
        }
    }

    /// Once the newest inventory matches, drops the values of older epochs, and the tombstones up to its version. The
    /// floor rejects such values from then on.
    fn settle(&mut self, note: &mut dyn FnMut(&Key)) {
        if !self.agrees() {
            return;
        }
        let Some(inventory) = &self.inventory else { return };
        let new_epoch = std::mem::replace(&mut self.floor, inventory.version).epoch != inventory.version.epoch;
        if self.records_agree() {
            self.record_floor = self.floor;
        }
        let (epoch, floor, record_floor) = (self.floor.epoch, self.floor, self.record_floor);
        let is_obsolete = |key: &Key, held: &Held<'_>| {
            let floor = if key.is_record() { record_floor } else { floor };
            held.version.epoch != epoch || (!held.live && held.version <= floor)
        };
        let obsolete: Vec<Key> = if new_epoch {
            self.held.iter().filter(|(key, held)| is_obsolete(key, held)).map(|(key, _)| key).collect()
        } else {
            let passing = self.passing.iter();
            passing.filter(|key| self.held.get(key).is_some_and(|held| is_obsolete(key, &held))).cloned().collect()
        };
        for key in obsolete {
            if self.forget(&key) {
                note(&key);
            }
        }
    }
}

/// Splits values into those that every release reads, and records. Messages and files keep the two apart.
pub(crate) fn split<'a>(
    values: impl Iterator<Item = (impl Borrow<Key>, &'a [u8])>,
) -> (Vec<proto::StoredFact>, Vec<proto::StoredFact>) {
    let (mut base, mut records) = (Vec::new(), Vec::new());
    for (key, raw) in values {
        let key = key.borrow();
        let part = if key.is_record() { &mut records } else { &mut base };
        part.push(proto::StoredFact { key: key.to_string(), value: Bytes::copy_from_slice(raw) });
    }
    (base, records)
}

/// Whether a body is of the kind that its key names.
fn fits(key: &Key, body: Option<&Body>) -> bool {
    matches!(
        (key, body),
        (_, Some(Body::Removed(_)))
            | (Key::Counts(..), Some(Body::Counts(_)))
            | (Key::Ports(_), Some(Body::Ports(_)))
            | (Key::Demand(..), Some(Body::Demand(_)))
            | (Key::About, Some(Body::About(_)))
            | (Key::Record(..), Some(Body::Record(_)))
    )
}

#[cfg(test)]
mod tests;
