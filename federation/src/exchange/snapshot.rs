//! Opaque payloads by owner, topic and key, and the differences between two versions of them. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use portolan_topology::changes::{Selection, changes, put};

use crate::proto;

/// The payloads of one topic, by key.
pub type Entries = BTreeMap<String, Bytes>;

/// The topic and key of an entry.
pub(crate) type Name = (String, String);

/// One owner's entries, by topic. No topic is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Topics(BTreeMap<String, Arc<Entries>>);

impl Topics {
    /// Replaces the entries of a topic, and returns whether they differ. Unchanged entries keep their allocation.
    fn set(&mut self, topic: &str, entries: Entries) -> bool {
        if entries.is_empty() {
            return self.0.remove(topic).is_some();
        }
        let differs = self.0.get(topic).is_none_or(|before| **before != entries);
        if differs {
            self.0.insert(topic.to_owned(), Arc::new(entries));
        }
        differs
    }

    /// Replaces everything with `all`, given as (topic, key, payload), and returns whether that differs.
    pub(crate) fn replace<'a>(&mut self, all: impl Iterator<Item = (&'a str, &'a str, &'a Bytes)>) -> bool {
        let mut topics: BTreeMap<&str, Entries> = BTreeMap::new();
        for (topic, key, payload) in all {
            topics.entry(topic).or_default().insert(key.to_owned(), payload.clone());
        }
        let before = self.0.len();
        self.0.retain(|topic, _| topics.contains_key(topic.as_str()));
        let removed = self.0.len() < before;
        topics.into_iter().fold(removed, |changed, (topic, entries)| self.set(topic, entries) || changed)
    }

    /// The edits that make `entries` the content of `topic`.
    pub(crate) fn edits(&self, topic: &str, entries: Entries) -> Vec<(String, Option<Bytes>)> {
        let now = Arc::new(entries);
        entry_changes(self.0.get(topic), Some(&now)).map(|(key, payload)| (key.to_owned(), payload.cloned())).collect()
    }

    /// Sets or removes entries of `topic`, and returns those that this changed.
    pub(crate) fn edit(&mut self, topic: &str, edits: Vec<(String, Option<Bytes>)>) -> Selection<Name> {
        let entries = Arc::make_mut(self.0.entry(topic.to_owned()).or_default());
        let changed = edits.into_iter().filter(|(key, payload)| put(entries, key.clone(), payload.clone()) != *payload);
        let changed = changed.map(|(key, _)| (topic.to_owned(), key)).collect();
        self.0.retain(|_, entries| !entries.is_empty());
        changed
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = Name> {
        self.0.iter().flat_map(|(topic, entries)| entries.keys().map(move |key| (topic.clone(), key.clone())))
    }

    /// The entries of `names`. An absent one has no payload.
    pub(crate) fn entries(&self, names: impl IntoIterator<Item = Name>) -> Vec<proto::TopicEntry> {
        let entry = |(topic, key): Name| proto::TopicEntry { payload: self.get(&topic, &key).cloned(), topic, key };
        names.into_iter().map(entry).collect()
    }

    /// The payload of `key` in `topic`.
    pub(crate) fn get(&self, topic: &str, key: &str) -> Option<&Bytes> {
        self.0.get(topic)?.get(key)
    }

    /// Applies the result of [`Topics::entries`].
    pub(crate) fn apply(&mut self, changes: Vec<proto::TopicEntry>) {
        for proto::TopicEntry { topic, key, payload } in changes {
            let entries = Arc::make_mut(self.0.entry(topic).or_default());
            match payload {
                // A copy, so that one small entry does not keep a whole frame in memory.
                Some(payload) => entries.insert(key, Bytes::copy_from_slice(&payload)),
                None => entries.remove(&key),
            };
        }
        self.0.retain(|_, entries| !entries.is_empty());
    }
}

/// The entries of several owners, which are replicas or clusters, at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot<O> {
    pub(crate) owners: BTreeMap<O, Topics>,
}

impl<O> Default for Snapshot<O> {
    fn default() -> Self {
        Self { owners: BTreeMap::new() }
    }
}

impl<O: Ord> Snapshot<O> {
    /// Whether the state of `owner` has arrived, even if it has no entries.
    #[must_use]
    pub fn contains(&self, owner: &O) -> bool {
        self.owners.contains_key(owner)
    }

    /// Everyone whose entries have arrived.
    #[doc(hidden)]
    pub fn owners(&self) -> impl Iterator<Item = &O> {
        self.owners.keys()
    }

    /// The entries of one owner in `topic`, if it has any. Snapshots share the allocation while the entries are unchanged.
    #[must_use]
    pub fn get(&self, owner: &O, topic: &str) -> Option<&Arc<Entries>> {
        self.owners.get(owner)?.0.get(topic)
    }

    /// Every owner that has entries in `topic`.
    pub fn topic(&self, topic: &str) -> impl Iterator<Item = (&O, &Arc<Entries>)> {
        self.owners.iter().filter_map(move |(owner, topics)| Some((owner, topics.0.get(topic)?)))
    }

    /// The keys of `topic` that were added, changed or removed (`None`) since `before`. An unchanged owner costs one
    /// pointer comparison.
    #[must_use]
    pub fn changes<'a>(&'a self, before: &'a Self, topic: &str) -> Vec<(&'a O, &'a str, Option<&'a Bytes>)> {
        let mut all = Vec::new();
        for owner in self.owners.keys().chain(before.owners.keys()).collect::<BTreeSet<_>>() {
            let (before, now) = (before.get(owner, topic), self.get(owner, topic));
            if !before.zip(now).is_some_and(|(before, now)| Arc::ptr_eq(before, now)) {
                all.extend(entry_changes(before, now).map(|(key, payload)| (owner, key, payload)));
            }
        }
        all
    }
}

fn entry_changes<'a>(
    before: Option<&'a Arc<Entries>>,
    now: Option<&'a Arc<Entries>>,
) -> impl Iterator<Item = (&'a str, Option<&'a Bytes>)> {
    static EMPTY: Entries = Entries::new();
    let [before, now] = [before, now].map(|entries| entries.map_or(&EMPTY, Arc::as_ref));
    changes(before, now, PartialEq::eq).map(|change| (change.key.as_str(), change.now))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn topics(all: &[(&str, &str, &str)]) -> Topics {
        let payloads: Vec<_> = all.iter().map(|(.., payload)| Bytes::copy_from_slice(payload.as_bytes())).collect();
        let mut topics = Topics::default();
        topics.replace(all.iter().zip(&payloads).map(|((topic, key, _), payload)| (*topic, *key, payload)));
        topics
    }

    #[test]
    fn changes_list_added_changed_and_removed_keys_of_one_topic() {
        let same = topics(&[("t", "k", "1")]);
        let before = [(1, topics(&[("t", "a", "1"), ("t", "b", "1"), ("u", "a", "1")])), (2, same.clone())];
        let before = Snapshot { owners: before.into_iter().chain([(3, same.clone())]).collect() };
        let now = Snapshot { owners: [(1, topics(&[("t", "a", "2"), ("t", "c", "")])), (2, same)].into() };
        let (two, empty) = (Bytes::from("2"), Bytes::new());
        let expected = [(&1, "a", Some(&two)), (&1, "b", None), (&1, "c", Some(&empty)), (&3, "k", None)];
        assert_eq!(now.changes(&before, "t"), expected);
    }

    #[test]
    fn an_unchanged_topic_keeps_its_allocation() {
        let before = topics(&[("t", "a", "1"), ("u", "a", "1")]);
        let (mut now, one) = (before.clone(), Bytes::from("1"));
        assert!(now.replace([("t", "a", &one)].into_iter()));
        assert!(!now.replace([("t", "a", &one)].into_iter()));
        assert!(Arc::ptr_eq(&before.0["t"], &now.0["t"]));
    }

    proptest! {
        #[test]
        fn applying_the_changes_reproduces_every_state(
            states in prop::collection::vec(prop::collection::vec(("[tu]", "[abc]", "[12]?"), 0..6), 1..6),
        ) {
            let (mut own, mut received) = (Topics::default(), Topics::default());
            for state in states {
                let now = topics(&state.iter().map(|(t, k, p)| (&**t, &**k, &**p)).collect::<Vec<_>>());
                for topic in ["t", "u"] {
                    let edits = own.edits(topic, now.0.get(topic).map(|it| Entries::clone(it)).unwrap_or_default());
                    let changed = own.edit(topic, edits.clone());
                    received.apply(own.entries(changed.keys().unwrap().clone()));
                    prop_assert!(own.edit(topic, edits).is_empty());
                }
                prop_assert_eq!((&own, &received), (&now, &now));
            }
        }
    }
}
