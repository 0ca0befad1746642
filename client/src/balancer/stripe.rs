//! Per-thread counters that avoid cache line contention: the number of open requests, and each thread's last pick until
//! other threads need to see it.
//!
//! A pick that ends before its thread picks again is never seen by other threads and costs them nothing. A longer-lived
//! pick is published (added to its endpoint's [`Cell`](super::cell::Cell)) when it is held, or at its thread's next
//! pick.

use std::cell::Cell as ThreadCell;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

pub(super) const STRIPES: usize = 16;

thread_local! {
    static STRIPE: ThreadCell<usize> = const { ThreadCell::new(usize::MAX) };
}

/// Returns this thread's stripe. Threads are numbered in order of first use.
#[inline]
pub(super) fn stripe() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    STRIPE.with(|mine| {
        if mine.get() == usize::MAX {
            mine.set(NEXT.fetch_add(1, Relaxed));
        }
        mine.get() % STRIPES
    })
}

/// High half: the open requests. Low half: the last pick's cell number plus one, or 0 if that pick is published or has
/// ended. On its own cache lines (two, because processors fetch them in pairs).
#[derive(Debug, Default)]
#[repr(align(128))]
struct Stripe(AtomicU64);

const OPEN: u64 = 1 << 32;

fn open(word: u64) -> u64 {
    word / OPEN
}

fn pending(word: u64) -> u32 {
    word as u32
}

/// The limit on open requests has been reached.
#[derive(Debug, PartialEq)]
pub(super) struct Full;

/// The open requests of a balancer.
#[derive(Debug, Default)]
pub(crate) struct OpenRequests {
    stripes: [Stripe; STRIPES],
    /// Set when a stripe reaches its share of the limit. While clear, the sum is within the limit and is not computed.
    crowded: Crowded,
}

/// Rarely written, so all threads can read it without contention.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Crowded(AtomicBool);

impl OpenRequests {
    #[inline(always)]
    fn is_full(&self, mine: u64, limit: u64) -> bool {
        let part = limit / STRIPES as u64;
        if mine >= part && !self.crowded.0.load(Relaxed) {
            self.crowded.0.store(true, Relaxed);
        }
        self.crowded.0.load(Relaxed) && self.is_full_in_sum(part, limit)
    }

    #[cold]
    #[inline(never)]
    fn is_full_in_sum(&self, part: u64, limit: u64) -> bool {
        let (mut sum, mut most) = (0, 0);
        for stripe in &self.stripes {
            let open = open(stripe.0.load(Relaxed));
            (sum, most) = (sum + open, most.max(open));
        }
        if most < part {
            self.crowded.0.store(false, Relaxed);
        }
        sum >= limit
    }

    /// Counts one more open request, unless `limit` are open. Concurrent threads may exceed the limit by one each.
    /// Returns the cell of the stripe's previous pick if that pick still has to be published.
    #[inline(always)]
    pub(super) fn enter(&self, stripe: usize, cell: u32, limit: u32) -> Result<Option<u32>, Full> {
        let word = &self.stripes[stripe].0;
        let mut seen = word.load(Relaxed);
        loop {
            if self.is_full(open(seen), u64::from(limit)) {
                return Err(Full);
            }
            let next = (open(seen) + 1) * OPEN + u64::from(cell + 1);
            match word.compare_exchange_weak(seen, next, Relaxed, Relaxed) {
                Ok(_) => return Ok(pending(seen).checked_sub(1)),
                Err(now) => seen = now,
            }
        }
    }

    /// Counts the end of a request. Returns whether the pick was published, so that its cell must be decremented too.
    ///
    /// A stripe's picks of the same cell are interchangeable: whichever ends first clears the pending entry.
    #[inline]
    pub(super) fn leave(&self, stripe: usize, cell: u32) -> bool {
        let word = &self.stripes[stripe].0;
        let mut seen = word.load(Relaxed);
        loop {
            let mine = pending(seen) == cell + 1;
            let next = seen - OPEN - if mine { u64::from(cell + 1) } else { 0 };
            match word.compare_exchange_weak(seen, next, Relaxed, Relaxed) {
                Ok(_) => return !mine,
                Err(now) => seen = now,
            }
        }
    }

    /// Clears the stripe's pending pick if it is for `cell`. Returns true if so; the caller must then publish it.
    pub(super) fn take_pending(&self, stripe: usize, cell: u32) -> bool {
        let word = &self.stripes[stripe].0;
        word.try_update(Relaxed, Relaxed, |seen| (pending(seen) == cell + 1).then(|| seen - u64::from(cell + 1)))
            .is_ok()
    }

    /// The cell of the stripe's pending pick plus one; 0 if there is none.
    #[inline]
    pub(super) fn pending(&self, stripe: usize) -> u32 {
        pending(self.stripes[stripe].0.load(Relaxed))
    }

    /// Returns the number of pending picks for a cell, over all threads.
    pub(super) fn pending_of(&self, cell: u32) -> u32 {
        (0..STRIPES).filter(|stripe| self.pending(*stripe) == cell + 1).count() as u32
    }

    /// How many requests are open.
    pub(super) fn open(&self) -> u64 {
        self.stripes.iter().map(|stripe| open(stripe.0.load(Relaxed))).sum()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_limit_holds_over_all_stripes() {
        let open_requests = OpenRequests::default();
        for i in 0..20 {
            assert!(open_requests.enter(i % 3, 7, 20).is_ok());
        }
        assert_eq!(open_requests.enter(5, 7, 20), Err(Full));
        open_requests.leave(0, 7);
        assert!(open_requests.enter(5, 7, 20).is_ok());
        assert_eq!(open_requests.open(), 20);
        open_requests.leave(5, 7);
        for i in 0..18 {
            open_requests.leave(i % 3, 7);
        }
        assert!(open_requests.enter(4, 7, 64).is_ok());
        assert!(!open_requests.crowded.0.load(Relaxed), "and nobody looks at the others any more");
    }

    proptest! {
        /// For any order of starts, holds and ends on any stripes, published and pending picks sum to the open ones.
        #[test]
        fn nothing_is_lost(steps in proptest::collection::vec((0usize..3, 0u32..3, 0usize..3, any::<prop::sample::Index>()), 1..200)) {
            let open_requests = OpenRequests::default();
            let mut cells = [0i32; 3];
            let mut open: Vec<(usize, u32)> = Vec::new();
            for (stripe, cell, what, which) in steps {
                match what {
                    0 => {
                        if let Some(last) = open_requests.enter(stripe, cell, u32::MAX).unwrap() {
                            cells[last as usize] += 1;
                        }
                        open.push((stripe, cell));
                    }
                    1 if !open.is_empty() => {
                        let (stripe, cell) = open[which.index(open.len())];
                        cells[cell as usize] += i32::from(open_requests.take_pending(stripe, cell));
                    }
                    _ if !open.is_empty() => {
                        let (stripe, cell) = open.swap_remove(which.index(open.len()));
                        cells[cell as usize] -= i32::from(open_requests.leave(stripe, cell));
                    }
                    _ => {}
                }
                prop_assert_eq!(open_requests.open(), open.len() as u64);
                for cell in 0..3u32 {
                    let expected = open.iter().filter(|(_, at)| *at == cell).count() as i32;
                    prop_assert_eq!(cells[cell as usize] + open_requests.pending_of(cell) as i32, expected);
                }
            }
        }
    }
}
