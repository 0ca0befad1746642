//! Computes the differences between two sorted maps.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// An entry that is not what it was.
#[derive(Debug)]
pub struct Change<'a, K, V> {
    /// Its key.
    pub key: &'a K,
    /// What it was; `None`: it is new.
    pub before: Option<&'a V>,
    /// What it is; `None`: it is gone.
    pub now: Option<&'a V>,
}

/// The entries of `now` that are not the `same` as `before`, and those that are gone, by key.
///
/// Both maps are walked in step, which is one comparison of keys an entry, and no search.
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

#[cfg(test)]
mod tests {
    use super::*;

    type Map = BTreeMap<i32, &'static str>;

    #[test]
    fn what_came_went_or_changed_is_told_in_order() {
        let before = BTreeMap::from([(1, "a"), (2, "b"), (4, "d"), (9, "i")]);
        let now = BTreeMap::from([(0, "z"), (2, "b"), (3, "c"), (4, "D")]);
        let told = |before: &Map, now: &Map| -> Vec<(i32, Option<&'static str>, Option<&'static str>)> {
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
        assert_eq!(told(&before, &now), expected);
        assert!(told(&now, &now).is_empty());
    }
}
