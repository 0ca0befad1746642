//! Sums over the last seconds, in one-second buckets. Pure: the caller supplies the current second.

use std::time::Duration;

/// The time that a window holds.
pub(super) const WINDOW: Duration = Duration::from_secs(10);
/// One bucket for each second of the window, and one for the current, incomplete second.
const BUCKETS: usize = WINDOW.as_secs() as usize + 1;

/// What was added within the last [`WINDOW`].
#[derive(Debug, Clone, Default)]
pub(super) struct Window<T> {
    /// Indexed by `second % BUCKETS`, and tagged with the second. Seconds start above [`WINDOW`], so an empty bucket
    /// (second 0) is never inside the window.
    buckets: [(u64, T); BUCKETS],
}

impl<T: Copy + Default> Window<T> {
    /// The bucket of the second `now`, to be added to.
    pub(super) fn at(&mut self, now: u64) -> &mut T {
        let (second, bucket) = &mut self.buckets[usize::try_from(now).unwrap_or_default() % BUCKETS];
        if *second != now {
            (*second, *bucket) = (now, T::default());
        }
        bucket
    }

    /// The buckets of the window that ends with the incomplete second `now`. They cover up to a second less than it.
    pub(super) fn recent(&self, now: u64) -> impl Iterator<Item = T> {
        self.buckets.iter().filter(move |(second, _)| second + WINDOW.as_secs() > now).map(|(_, bucket)| *bucket)
    }

    /// The buckets of the window's whole seconds before `now`. Rates are computed from these.
    pub(super) fn complete(&self, now: u64) -> impl Iterator<Item = T> {
        self.buckets
            .iter()
            .filter(move |(second, _)| second + WINDOW.as_secs() >= now && *second < now)
            .map(|(_, bucket)| *bucket)
    }
}
