//! Keeps one copy of each name in the process, so that equal names share their memory and compare by address.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::HashSet;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use xxhash_rust::xxh3::xxh3_64;

/// The table is split, so that threads seldom wait for each other.
const SHARDS: usize = 16;
/// A smaller shard keeps its unused names, because requests parse and drop the same ones all the time.
const MIN_SWEEP: usize = 64;
/// With these, an entry and its reference counts fill one cache line.
const PREFIX_WORDS: usize = 4;

static TABLE: LazyLock<[Mutex<Shard>; SHARDS]> = LazyLock::new(Default::default);

/// An interned string. The pointer takes one word instead of two, because every plan and index holds many.
#[derive(Debug, Clone, Eq)]
pub(crate) struct Text(Arc<Entry>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    /// The start of the text, padded with zeros. It decides most comparisons without reading a second allocation.
    prefix: [u64; PREFIX_WORDS],
    text: Box<str>,
}

impl Entry {
    fn new(text: &str) -> Self {
        let mut words = [[0; 8]; PREFIX_WORDS];
        words.as_flattened_mut().iter_mut().zip(text.bytes()).for_each(|(place, byte)| *place = byte);
        Self { prefix: words.map(u64::from_be_bytes), text: text.into() }
    }
}

#[derive(Default)]
struct Shard {
    texts: HashSet<Text>,
    /// The size at which unused texts are next removed: twice what the last sweep left.
    sweep_at: usize,
}

impl Text {
    pub(crate) fn new(text: &str) -> Self {
        let shard = &TABLE[xxh3_64(text.as_bytes()) as usize % SHARDS];
        shard.lock().unwrap_or_else(PoisonError::into_inner).intern(text)
    }
}

impl Shard {
    fn intern(&mut self, text: &str) -> Text {
        if let Some(known) = self.texts.get(text) {
            return known.clone();
        }
        if self.texts.len() >= self.sweep_at {
            // A text that only the table holds can be cloned only under this lock.
            self.texts.retain(|known| Arc::strong_count(&known.0) > 1);
            self.sweep_at = MIN_SWEEP.max(2 * self.texts.len());
            self.texts.shrink_to(self.sweep_at);
        }
        let new = Text(Arc::new(Entry::new(text)));
        self.texts.insert(new.clone());
        new
    }
}

impl Deref for Text {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        &self.0.text
    }
}

impl Borrow<str> for Text {
    fn borrow(&self) -> &str {
        self
    }
}

impl PartialEq for Text {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Hash for Text {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.text.hash(state);
    }
}

impl Ord for Text {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        if self == other { Ordering::Equal } else { self.0.cmp(&other.0) }
    }
}

impl PartialOrd for Text {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_sort_as_strings_within_and_beyond_the_prefix() {
        let ends = ["", "a", "ab", "b", " z"];
        let texts = Vec::from_iter((0..40).flat_map(|length| ends.map(|end| "a".repeat(length) + end)));
        for (a, b) in texts.iter().flat_map(|a| texts.iter().map(move |b| (a, b))) {
            assert_eq!(Text::new(a).cmp(&Text::new(b)), a.cmp(b), "{a}, {b}");
        }
    }

    #[test]
    fn texts_from_different_threads_are_equal() {
        let make = || Vec::from_iter((0..5000).map(|number| Text::new(&format!("zone-{number}"))));
        let (first, second) = (std::thread::spawn(make), make());
        assert_eq!(first.join().unwrap(), second);
        assert_eq!(&*second[17], "zone-17");
    }

    #[test]
    fn unused_texts_are_removed_and_used_ones_stay() {
        let mut shard = Shard::default();
        let kept = shard.intern("kept");
        (0..10_000).for_each(|number| drop(shard.intern(&number.to_string())));
        assert!(shard.texts.len() <= MIN_SWEEP);
        assert_eq!(shard.intern("kept"), kept);
    }
}
