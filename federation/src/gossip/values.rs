//! The gossiped values of one cluster. Pure.
//!
//! The values of one service share an allocation. An entry of a map for each would take three times the memory.

use std::collections::BTreeMap;

use portolan_topology::names::{ServiceId, ZoneName};
use prost::Message as _;
use prost::encoding::{decode_varint, encode_varint};

use super::key::Key;
use super::value::Version;
use crate::proto;
use crate::proto::value::Body;

/// A stored value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Held<'a> {
    pub(super) version: Version,
    /// As it was received, so that fields that only a newer peer knows are kept.
    pub(super) raw: &'a [u8],
    /// False for a tombstone.
    pub(super) live: bool,
}

impl Held<'_> {
    pub(super) fn body(&self) -> Option<Body> {
        self.live.then(|| proto::Value::decode(self.raw).ok()?.body).flatten()
    }
}

/// A map from keys to values.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Values {
    /// The encoded entries of each group, sorted by their [`Member`]. A service's group has the key of its ports, and every other
    /// key is a group by itself.
    groups: BTreeMap<Key, Box<[u8]>>,
}

/// The kinds of members.
pub(super) const COUNTS: u8 = 0;
pub(super) const DEMAND: u8 = 1;
/// The value of the group's own key.
const OWN: u8 = 2;

/// Identifies a value within its group: its kind, and the name of its zone or nothing.
type Member<'a> = (u8, &'a [u8]);

fn locate(key: &Key) -> (Key, Member<'_>) {
    let (kind, service, zone) = match key {
        Key::Counts(service, zone) => (COUNTS, service, zone),
        Key::Demand(service, zone) => (DEMAND, service, zone),
        _ => return (key.clone(), (OWN, &[])),
    };
    (Key::Ports(service.clone()), (kind, zone.as_ref().map_or(&[], |zone| zone.as_str().as_bytes())))
}

fn zone(name: &[u8]) -> Option<ZoneName> {
    str::from_utf8(name).ok().filter(|name| !name.is_empty())?.parse().ok()
}

/// The inverse of [`locate`].
fn key_of(group: &Key, (kind, name): Member<'_>) -> Key {
    match (group, kind) {
        (Key::Ports(service), COUNTS) => Key::Counts(service.clone(), zone(name)),
        (Key::Ports(service), DEMAND) => Key::Demand(service.clone(), zone(name)),
        _ => group.clone(),
    }
}

fn encode(((kind, zone), Held { version, raw, live }): (Member<'_>, Held<'_>), bytes: &mut Vec<u8>) {
    bytes.push(kind << 1 | u8::from(live));
    for (number, part) in [(version.epoch, zone), (version.sequence, raw)] {
        encode_varint(number, bytes);
        encode_varint(part.len() as u64, bytes);
        bytes.extend_from_slice(part);
    }
}

fn entries(mut bytes: &[u8]) -> impl Iterator<Item = (Member<'_>, Held<'_>)> {
    std::iter::from_fn(move || {
        let head = *bytes.split_off_first()?;
        let mut part = || {
            let (number, length) = (decode_varint(&mut bytes).ok()?, decode_varint(&mut bytes).ok()?);
            Some((number, bytes.split_off(..length as usize)?))
        };
        let ((epoch, zone), (sequence, raw)) = (part()?, part()?);
        Some(((head >> 1, zone), Held { version: Version { epoch, sequence }, raw, live: head & 1 == 1 }))
    })
}

impl Values {
    pub(super) fn get(&self, key: &Key) -> Option<Held<'_>> {
        let (group, wanted) = locate(key);
        entries(self.groups.get(&group)?).find(|(member, _)| *member == wanted).map(|(_, held)| held)
    }

    /// Sets or removes the value of `key`.
    pub(super) fn put(&mut self, key: &Key, held: Option<Held<'_>>) {
        let (name, member) = locate(key);
        let group = self.groups.entry(name.clone()).or_default();
        let mut bytes = Vec::with_capacity(group.len() + held.map_or(0, |held| held.raw.len() + 64));
        let earlier = entries(group).take_while(|(other, _)| *other < member);
        let later = entries(group).skip_while(|(other, _)| *other <= member);
        earlier.chain(held.map(|held| (member, held))).chain(later).for_each(|entry| encode(entry, &mut bytes));
        // A copy, because the allocator ignores a request to shrink a block by less than half.
        *group = bytes[..].into();
        if bytes.is_empty() {
            self.groups.remove(&name);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Key, Held<'_>)> {
        let groups = self.groups.iter();
        groups.flat_map(|(group, bytes)| entries(bytes).map(move |(member, held)| (key_of(group, member), held)))
    }

    /// The values of one `kind` that `service` has, sorted by zone.
    pub(super) fn by_zone(&self, service: &ServiceId, kind: u8) -> impl Iterator<Item = (Option<ZoneName>, Held<'_>)> {
        let group = self.groups.get(&Key::Ports(service.clone())).map_or(&[][..], |bytes| bytes);
        entries(group).filter(move |((it, _), _)| *it == kind).map(|((_, name), held)| (zone(name), held))
    }

    pub(super) fn records(&self) -> impl Iterator<Item = (&Key, Held<'_>)> {
        let records = self.groups.range(Key::record("", "")..);
        records.flat_map(|(key, bytes)| entries(bytes).map(move |(_, held)| (key, held)))
    }

    /// The services that have any value.
    pub(super) fn services(&self) -> impl Iterator<Item = &ServiceId> {
        self.groups.keys().filter_map(Key::service)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Key> {
        let keys = ["about", "record/a/b", "record/a/c", "ports/a.x", "ports/b.x", "fact/b.x/z", "demand/a.x/z"];
        let zones = ["", "/z", "/z-1", "/us-east-1a"].map(|zone| format!("fact/a.x{zone}"));
        prop::sample::select(Vec::from_iter(
            keys.map(str::to_owned).into_iter().chain(zones).map(|it| it.parse().unwrap()),
        ))
    }

    proptest! {
        #[test]
        fn it_holds_what_a_map_would(
            edits in prop::collection::vec((key(), any::<Option<(u64, u64, bool, Vec<u8>)>>()), 0..30),
        ) {
            let (mut values, mut map) = (Values::default(), BTreeMap::new());
            for (key, value) in &edits {
                let held = value.as_ref().map(|(epoch, sequence, live, raw)| {
                    Held { version: Version { epoch: *epoch, sequence: *sequence }, raw, live: *live }
                });
                values.put(key, held);
                portolan_topology::changes::put(&mut map, key.clone(), held);
                prop_assert_eq!(values.get(key), held);
            }
            prop_assert_eq!(&BTreeMap::from_iter(values.iter()), &map);
            let mut rebuilt = Values::default();
            map.iter().for_each(|(key, held)| rebuilt.put(key, Some(*held)));
            prop_assert_eq!(rebuilt, values);
        }
    }
}
