//! A compact sorted map, for keeping many small maps in memory.

use std::collections::BTreeMap;
use std::ops::Index;
use std::slice;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A map of up to this many entries is searched from the start.
const SCANNED: usize = 32;

/// A map stored as an exactly sized slice, sorted by key. A `BTreeMap` allocates room for eleven entries even for one.
/// Adding or removing a key moves all entries, so convert a large map from a `BTreeMap` or an iterator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlatMap<K, V>(Box<[(K, V)]>);

impl<K, V> Default for FlatMap<K, V> {
    fn default() -> Self {
        Self(Box::default())
    }
}

impl<K, V> FlatMap<K, V> {
    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether it has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The entries in key order.
    pub fn iter(&self) -> Iter<'_, K, V> {
        self.into_iter()
    }

    /// The entries in key order, with mutable values.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.0.iter_mut().map(|(key, value)| (&*key, value))
    }

    /// The keys in order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.iter().map(|(key, _)| key)
    }

    /// The values in key order.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    /// Mutable references to the values, in key order.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
    }

    /// Removes the entries for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        self.edit(|entries| entries.retain_mut(|(key, value)| keep(key, value)));
    }

    fn edit<R>(&mut self, edit: impl FnOnce(&mut Vec<(K, V)>) -> R) -> R {
        let mut entries = std::mem::take(&mut self.0).into_vec();
        let result = edit(&mut entries);
        self.0 = entries.into_boxed_slice();
        result
    }
}

impl<K: Ord, V> FlatMap<K, V> {
    /// The value of `key`.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<&V> {
        Some(&self.0[self.find(key)?].1)
    }

    /// The value of `key`, for changing it.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        Some(&mut self.0[self.find(key)?].1)
    }

    /// The value of `key`, which is added if it is absent.
    pub fn get_or_insert_with(&mut self, key: &K, new: impl FnOnce() -> V) -> &mut V
    where
        K: Clone,
    {
        let at = self.find(key).map_or_else(|| self.position(key), Ok).unwrap_or_else(|at| {
            self.insert_at(at, key.clone(), new());
            at
        });
        &mut self.0[at].1
    }

    /// Sets the value of `key`, and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.position(&key) {
            Ok(at) => Some(std::mem::replace(&mut self.0[at].1, value)),
            Err(at) => {
                self.insert_at(at, key, value);
                None
            }
        }
    }

    /// Removes `key`, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let at = self.find(key)?;
        Some(self.edit(|entries| entries.remove(at).1))
    }

    fn insert_at(&mut self, at: usize, key: K, value: V) {
        self.edit(|entries| {
            entries.reserve_exact(1);
            entries.insert(at, (key, value));
        });
    }

    fn find(&self, key: &K) -> Option<usize> {
        // Names are equal by address, while their order needs their text from memory.
        if self.0.len() <= SCANNED {
            self.0.iter().position(|(known, _)| known == key)
        } else {
            self.position(key).ok()
        }
    }

    fn position(&self, key: &K) -> Result<usize, usize> {
        self.0.binary_search_by(|(known, _)| known.cmp(key))
    }

    /// Whether it has an entry for `key`.
    #[must_use]
    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }
}

/// Panics if the key is absent, like the standard maps.
impl<K: Ord, V> Index<&K> for FlatMap<K, V> {
    type Output = V;

    fn index(&self, key: &K) -> &V {
        self.get(key).expect("no entry for the key")
    }
}

impl<K, V> From<BTreeMap<K, V>> for FlatMap<K, V> {
    fn from(map: BTreeMap<K, V>) -> Self {
        Self(map.into_iter().collect())
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for FlatMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        BTreeMap::from(entries).into()
    }
}

/// If a key repeats, its last entry wins.
impl<K: Ord, V> FromIterator<(K, V)> for FlatMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        BTreeMap::from_iter(entries).into()
    }
}

/// The entries of a [`FlatMap`].
pub type Iter<'a, K, V> = std::iter::Map<slice::Iter<'a, (K, V)>, fn(&'a (K, V)) -> (&'a K, &'a V)>;

impl<'a, K, V> IntoIterator for &'a FlatMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        let entry: fn(&'a (K, V)) -> (&'a K, &'a V) = |(key, value)| (key, value);
        self.0.iter().map(entry)
    }
}

impl<K, V> IntoIterator for FlatMap<K, V> {
    type Item = (K, V);
    type IntoIter = std::vec::IntoIter<(K, V)>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_vec().into_iter()
    }
}

/// As a list of pairs, because JSON keys must be strings.
impl<K: Serialize, V: Serialize> Serialize for FlatMap<K, V> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self)
    }
}

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Deserialize<'de> for FlatMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(Vec::deserialize(from)?.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_sorted_and_the_last_of_one_key_counts() {
        let map: FlatMap<u16, &str> = [(443, "b"), (80, "old"), (80, "a")].into_iter().collect();
        assert_eq!(map, FlatMap::from([(80, "a"), (443, "b")]));
        assert_eq!(map.iter().collect::<Vec<_>>(), [(&80, &"a"), (&443, &"b")]);
        assert_eq!((map.get(&443), map.get(&81), map[&80]), (Some(&"b"), None, "a"));
    }

    proptest::proptest! {
        #[test]
        fn edits_have_the_same_effect_as_on_a_btree_map(edits in proptest::collection::vec(proptest::prelude::any::<(u8, u8, u8)>(), 0..200)) {
            let (mut flat, mut tree) = (FlatMap::default(), BTreeMap::new());
            for (edit, key, value) in edits {
                let key = key % 128;
                match edit % 5 {
                    0 | 1 => assert_eq!(flat.insert(key, value), tree.insert(key, value)),
                    2 => assert_eq!(flat.get_or_insert_with(&key, || value), tree.entry(key).or_insert(value)),
                    3 => assert_eq!(flat.remove(&key), tree.remove(&key)),
                    _ => {
                        flat.retain(|known, _| *known != key);
                        tree.remove(&key);
                    }
                }
                assert_eq!(flat.get_mut(&key), tree.get_mut(&key));
                assert!(flat.iter().eq(&tree));
            }
        }
    }
}
