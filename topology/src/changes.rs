//! Computes the differences between two sorted maps, and keeps a copy of a map up to date.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// An entry that was added, changed or removed.
#[derive(Debug)]
pub struct Change<'a, K, V> {
    /// Its key.
    pub key: &'a K,
    /// The previous value; `None` if the entry was added.
    pub before: Option<&'a V>,
    /// The current value; `None` if the entry was removed.
    pub now: Option<&'a V>,
}

/// The entries that were added, removed, or changed according to `same`, in key order.
///
/// Both maps are iterated together, which takes one key comparison per entry and no lookups.
pub fn changes<'a, K: Ord, V>(
    before: &'a BTreeMap<K, V>,
    now: &'a BTreeMap<K, V>,
    same: impl Fn(&V, &V) -> bool,
) -> impl Iterator<Item = Change<'a, K, V>> {
    let (mut before, mut now) = (before.iter().peekable(), now.iter().peekable());
    let steps = std::iter::from_fn(move || {
        let order = match (before.peek(), now.peek()) {
            (Some((old, _)), Some((new, _))) => old.cmp(new),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        let old = if order.is_le() { before.next() } else { None };
        let new = if order.is_ge() { now.next() } else { None };
        let (key, _) = new.or(old)?;
        Some(Change { key, before: old.map(|(_, value)| value), now: new.map(|(_, value)| value) })
    });
    steps.filter(move |change| !change.before.zip(change.now).is_some_and(|(before, now)| same(before, now)))
}

/// A set of keys, or all keys. The default is empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection<K>(Option<BTreeSet<K>>);

impl<K> Default for Selection<K> {
    fn default() -> Self {
        Self(Some(BTreeSet::new()))
    }
}

impl<K: Ord> Selection<K> {
    /// Every key.
    #[must_use]
    pub const fn all() -> Self {
        Self(None)
    }

    /// The selected keys; `None` if all are selected.
    #[must_use]
    pub fn keys(&self) -> Option<&BTreeSet<K>> {
        self.0.as_ref()
    }

    /// Whether it has no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys().is_some_and(BTreeSet::is_empty)
    }

    /// Whether it has `key`.
    #[must_use]
    pub fn contains(&self, key: &K) -> bool {
        self.keys().is_none_or(|keys| keys.contains(key))
    }

    /// Adds `key`, and returns whether it is new.
    pub fn insert(&mut self, key: K) -> bool {
        self.0.as_mut().is_some_and(|keys| keys.insert(key))
    }

    /// Adds the keys of `other`, and returns whether any is new.
    pub fn add(&mut self, other: &Self) -> bool
    where
        K: Clone,
    {
        match other.keys() {
            Some(keys) => keys.iter().fold(false, |grew, key| self.insert(key.clone()) | grew),
            None => self.0.take().is_some(),
        }
    }
}

impl<K: Ord> FromIterator<K> for Selection<K> {
    fn from_iter<I: IntoIterator<Item = K>>(keys: I) -> Self {
        Self(Some(keys.into_iter().collect()))
    }
}

/// The keys `among` the selected ones whose entries differ. The cost is in proportion to the selection.
#[must_use]
pub fn differing<K: Ord + Clone, V: PartialEq>(a: &BTreeMap<K, V>, b: &BTreeMap<K, V>, among: &Selection<K>) -> Vec<K> {
    match among.keys() {
        Some(keys) => keys.iter().filter(|key| a.get(key) != b.get(key)).cloned().collect(),
        None => changes(a, b, V::eq).map(|change| change.key.clone()).collect(),
    }
}

/// Sets or removes an entry, and returns the previous value.
pub fn put<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

/// Updates `copy` from `original`, which differs only `among` the selected keys. Returns each changed key with its previous
/// value.
pub fn catch_up<K: Ord + Clone, V: PartialEq + Clone>(
    copy: &mut BTreeMap<K, V>,
    original: &BTreeMap<K, V>,
    among: &Selection<K>,
) -> Vec<(K, Option<V>)> {
    if copy.is_empty() && among.keys().is_none() {
        // A clone takes half the memory of a map that was filled in order.
        copy.clone_from(original);
        return original.keys().map(|key| (key.clone(), None)).collect();
    }
    let keys = differing(copy, original, among).into_iter();
    keys.map(|key| (key.clone(), put(copy, key.clone(), original.get(&key).cloned()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    type Map = BTreeMap<i32, &'static str>;

    #[test]
    fn what_came_went_or_changed_is_reported_in_order() {
        let before = BTreeMap::from([(1, "a"), (2, "b"), (4, "d"), (9, "i")]);
        let now = BTreeMap::from([(0, "z"), (2, "b"), (3, "c"), (4, "D")]);
        let listed = |before: &Map, now: &Map| -> Vec<(i32, Option<&'static str>, Option<&'static str>)> {
            let changes = changes(before, now, |a, b| a == b);
            changes.map(|Change { key, before, now }| (*key, before.copied(), now.copied())).collect()
        };
        let expected = [
            (0, None, Some("z")),
            (1, Some("a"), None),
            (3, None, Some("c")),
            (4, Some("d"), Some("D")),
            (9, Some("i"), None),
        ];
        assert_eq!(listed(&before, &now), expected);
        assert!(listed(&now, &now).is_empty());
    }

    #[test]
    fn a_copy_catches_up_on_the_selected_keys_only() {
        let (mut copy, original) =
            (Map::from([(1, "a"), (2, "b"), (3, "c")]), Map::from([(2, "B"), (3, "c"), (4, "d")]));
        assert_eq!(catch_up(&mut copy, &original, &[1, 3, 7].into_iter().collect()), [(1, Some("a"))]);
        assert_eq!(catch_up(&mut copy, &original, &Selection::all()), [(2, Some("b")), (4, None)]);
        assert_eq!(copy, original);
    }
}
