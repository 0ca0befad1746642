//! A compact sorted map, for keeping many small maps in memory.

use std::collections::BTreeMap;
use std::ops::Index;
use std::slice;

/// A map stored as an exactly sized slice, sorted by key. A `BTreeMap` allocates room for eleven entries even for one.
/// The set of keys is fixed: build a `BTreeMap` and convert it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FlatMap<K, V>(Box<[(K, V)]>);

impl<K, V> FlatMap<K, V> {
    /// Whether it has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The entries in key order.
    pub fn iter(&self) -> Iter<'_, K, V> {
        self.into_iter()
    }

    /// The values in key order.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    /// Mutable references to the values, in key order.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
    }
}

impl<K: Ord, V> FlatMap<K, V> {
    /// The value of `key`.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<&V> {
        let at = self.0.binary_search_by(|(known, _)| known.cmp(key)).ok()?;
        self.0.get(at).map(|(_, value)| value)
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
}
