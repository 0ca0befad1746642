//! An endpoint's slowness relative to its peers, as measured by this balancer. The default strategy multiplies the
//! requests in flight by it.
//!
//! The estimate is an exponentially weighted mean of latencies over about [`MEMORY`] seconds. No clock is read when a
//! request ends: a sample's weight derives from the samples per second, counted between calls to [`Latency::settle`]. A
//! failure multiplies the mean, so that an endpoint that fails in a millisecond does not attract requests. Without
//! samples, the mean drifts to the peers' median, so that an endpoint that was once slow is tried again.
//!
//! Only slowness beyond [`TOLERANCE`] counts, because a strict order among similar endpoints would send all light
//! traffic to one of them. Until the first `settle`, all count as equally fast. Otherwise the first to respond, over a
//! still cold connection, would look slow and push all requests onto the endpoints that have not responded yet.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A sample's weight falls to 1/e in about this many seconds.
const MEMORY: f32 = 1.5;
/// The largest weight of one sample.
const LARGEST: f32 = 0.3;
/// Each second without samples moves the estimate at least this fraction of the way to the median, on a log scale.
const FORGOTTEN: f32 = 0.05;
/// A failure multiplies the estimate by `FAILURE`, up to `MOST` seconds.
const FAILURE: f32 = 4.0;
const MOST: f32 = 60.0;
/// A failure that takes this many seconds has kept its request in flight, so it attracts no others. In a run of failures, its
/// latency replaces the estimate before that is multiplied, or the first endpoint to recover from an overload would get all requests.
const LATE: f32 = 0.5;
/// The placeholder before the estimate is initialized: a unit that failures multiply.
const UNKNOWN: f32 = 1.0;
/// A cancelled request or a late failure counts as at most this multiple of the mean.
const QUIET: f32 = 10.0;
/// A mean of up to this multiple of the fast peers' latency does not count as slow.
const TOLERANCE: f32 = 1.25;
/// Above this slowness, an endpoint gets almost no requests while its peers have room.
pub(super) const AVOIDED: f32 = 2.0;

/// `parts` packs, from high to low bits: the mean in seconds (`f32` bits), the sample count since the last `settle`,
/// whether the estimate is initialized, and the previous interval's sample count.
#[derive(Debug)]
pub(super) struct Latency {
    parts: AtomicU64,
    /// The fast peers' latency in seconds, as `f32` bits; 0 if unknown.
    good: AtomicU32,
}

/// Latency statistics of the peers, in seconds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Peers {
    /// The median.
    pub(super) typical: Option<f32>,
    /// The lowest decile. With the median, no endpoint would count as slow when half of them are.
    pub(super) good: Option<f32>,
    /// The fraction whose slowness exceeds [`AVOIDED`]. Estimates drift by its square, or the first endpoint to recover
    /// from a shared outage or slowdown would keep all requests for a minute.
    pub(super) avoided: f32,
}

impl Peers {
    pub(super) fn of(latencies: impl Iterator<Item = f32>) -> Self {
        let mut sorted: Vec<f32> = latencies.collect();
        sorted.sort_unstable_by(f32::total_cmp);
        Self {
            typical: sorted.get(sorted.len() / 2).copied(),
            good: sorted.get(sorted.len() / 10).copied(),
            avoided: 0.0,
        }
    }

    /// If all peers with recent requests have only failed, the others count as far faster. Otherwise a busy one would never
    /// be tried beside one that fails at once.
    pub(super) fn or_untried(self) -> Self {
        let fast = Some(MOST / 1000.0);
        if self.good == Some(MOST) { Self { typical: fast, good: fast, avoided: 1.0 } } else { self }
    }
}

const BEGUN: u64 = 1 << 15;

#[derive(Debug, Clone, Copy, PartialEq)]
struct Parts {
    seconds: f32,
    begun: bool,
    now: u16,
    /// Below 2^15.
    before: u16,
}

impl Parts {
    const NEW: Self = Self { seconds: UNKNOWN, begun: false, now: 0, before: 0 };

    fn pack(self) -> u64 {
        let begun = if self.begun { BEGUN } else { 0 };
        u64::from(self.seconds.to_bits()) << 32 | u64::from(self.now) << 16 | begun | u64::from(self.before)
    }

    fn of(word: u64) -> Self {
        Self {
            seconds: f32::from_bits((word >> 32) as u32),
            begun: word & BEGUN != 0,
            now: (word >> 16) as u16,
            before: word as u16 & (BEGUN as u16 - 1),
        }
    }
}

impl Default for Latency {
    fn default() -> Self {
        Self { parts: AtomicU64::new(Parts::NEW.pack()), good: AtomicU32::new(0) }
    }
}

impl Latency {
    /// Returns the endpoint's latency relative to its fast peers, after the tolerance. At least 1.
    pub(super) fn slowness(&self) -> f32 {
        let (parts, good) = (self.parts(), f32::from_bits(self.good.load(Relaxed)));
        match parts.begun {
            true if good > 0.0 => (parts.seconds / (good * TOLERANCE)).max(1.0),
            true => 1.0,
            false => parts.seconds / UNKNOWN,
        }
    }

    /// Returns the mean in seconds, or `None` without recent samples. Until initialized, returns `seen` instead.
    pub(super) fn fresh(&self, seen: Option<f32>) -> Option<f32> {
        let parts = self.parts();
        if parts.begun { (parts.now > 0 || parts.before > 0).then_some(parts.seconds) } else { seen }
    }

    /// Records the latency of a response.
    pub(super) fn answered(&self, after: Duration) {
        self.update(|parts| {
            let (now, sample) = (parts.now.saturating_add(1), after.as_secs_f32().clamp(1e-6, MOST));
            let weight = (1.0 / (MEMORY * f32::from(now.max(parts.before)))).min(LARGEST);
            let step = if parts.begun { weight * (sample - parts.seconds) } else { 0.0 };
            Parts { seconds: parts.seconds + step, now, ..parts }
        });
    }

    /// Replaces an estimate that a run of failures has multiplied with the latency of the response that ended it.
    pub(super) fn recovered(&self, after: Duration) {
        let seconds = after.as_secs_f32().clamp(1e-6, MOST);
        self.update(|parts| if parts.begun { Parts { seconds, ..parts } } else { parts });
    }

    /// Records a request that had no response within `after`. This lower bound counts only if it exceeds the estimate,
    /// and is capped because some streams are silent for minutes.
    pub(super) fn at_least(&self, after: Duration) {
        let parts = self.parts();
        if parts.begun && after.as_secs_f32() > parts.seconds {
            self.answered(after.min(Duration::from_secs_f32(parts.seconds * QUIET)));
        }
    }

    /// Records a failure, with its latency if known. `in_run`: whether the last three requests failed too.
    pub(super) fn failed(&self, after: Option<Duration>, in_run: bool) {
        self.update(|parts| {
            let least =
                after.filter(|_| parts.begun).map_or(0.0, |after| after.as_secs_f32().min(parts.seconds * QUIET));
            let seconds = (if in_run && least >= LATE { least } else { parts.seconds.max(least) } * FAILURE).min(MOST);
            Parts { seconds, now: parts.now.saturating_add(1), ..parts }
        });
    }

    /// Ends a one-second interval. `seen` is the mean latency of its successes in seconds, if there were any.
    pub(super) fn settle(&self, seen: Option<f32>, peers: &Peers) {
        self.good.store(peers.good.unwrap_or(0.0).to_bits(), Relaxed);
        let drift = peers.avoided.powi(2).max(FORGOTTEN);
        self.update(|parts| {
            let begins = seen.or(peers.typical).filter(|_| !parts.begun);
            let seconds = match (begins, peers.typical) {
                // Keep the factor that earlier failures have accumulated.
                (Some(first), _) => (first * parts.seconds / UNKNOWN).min(MOST),
                (None, Some(typical)) if parts.now == 0 => parts.seconds * (typical / parts.seconds).powf(drift),
                _ => parts.seconds,
            };
            let begun = parts.begun || begins.is_some();
            Parts { seconds, begun, now: 0, before: parts.now.min(BEGUN as u16 - 1) }
        });
    }

    /// Resets the estimate to the peers' median, because the endpoint may now be a different process.
    pub(super) fn forget(&self, typical: Option<f32>) {
        let new = typical.map_or(Parts::NEW, |seconds| Parts { seconds, begun: true, ..Parts::NEW });
        self.parts.store(new.pack(), Relaxed);
    }

    fn parts(&self) -> Parts {
        Parts::of(self.parts.load(Relaxed))
    }

    /// Concurrent updates may lose a sample, but cannot corrupt the state.
    fn update(&self, change: impl Fn(Parts) -> Parts) {
        self.parts.store(change(self.parts()).pack(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOBODY: Peers = Peers { typical: None, good: None, avoided: 0.0 };

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn peers(seconds: f32) -> Peers {
        Peers::of([seconds].into_iter())
    }

    fn begun(seconds: f32) -> Latency {
        let latency = Latency::default();
        latency.settle(Some(seconds), &NOBODY);
        latency
    }

    #[test]
    fn what_was_not_answered_yet_is_a_lower_bound() {
        let latency = begun(0.1);
        latency.at_least(ms(50));
        assert_eq!(latency.fresh(Some(0.1)), None, "no sample");
        latency.at_least(ms(1000));
        assert!(latency.fresh(None).unwrap() > 0.3);
        // A stream that was silent for minutes, then was cancelled or failed.
        let (quiet, broken) = (begun(0.01), begun(0.01));
        quiet.at_least(ms(300_000));
        broken.failed(Some(ms(300_000)), false);
        assert!(
            quiet.parts().seconds < 0.05 && broken.parts().seconds < 0.5,
            "{:?} {:?}",
            quiet.parts(),
            broken.parts()
        );
    }

    #[test]
    fn it_begins_with_the_first_mean_and_a_change_is_followed() {
        let latency = Latency::default();
        latency.answered(ms(10));
        assert_eq!((latency.slowness(), latency.fresh(Some(0.01))), (1.0, Some(0.01)));
        latency.settle(Some(0.01), &peers(0.5));
        assert_eq!((latency.slowness(), latency.fresh(None)), (1.0, Some(0.01)));
        for _ in 0..10 {
            (0..50).for_each(|_| latency.answered(ms(50)));
            latency.settle(None, &peers(0.01));
        }
        assert!((latency.slowness() - 4.0).abs() < 0.2, "{}", latency.slowness());
    }

    #[test]
    fn who_was_not_asked_begins_with_what_is_typical() {
        let latency = Latency::default();
        latency.settle(None, &NOBODY);
        assert!(!latency.parts().begun);
        latency.settle(None, &peers(0.2));
        assert_eq!((latency.parts().seconds, latency.fresh(None)), (0.2, None));
    }

    #[test]
    fn who_is_about_as_fast_as_the_good_ones_is_not_slow() {
        for (its, slowness) in [(0.05, 1.0), (0.1, 1.0), (0.125, 1.0), (0.25, 2.0)] {
            let latency = begun(its);
            latency.answered(Duration::from_secs_f32(its));
            latency.settle(None, &peers(0.1));
            assert!((latency.slowness() - slowness).abs() < 1e-3, "{its}: {}", latency.slowness());
        }
    }

    #[test]
    fn the_slow_half_is_slow() {
        let half = Peers::of((0..10).map(|at| if at % 2 == 0 { 0.1 } else { 0.2 }));
        assert_eq!(half.good, Some(0.1));
    }

    #[test]
    fn many_samples_a_second_remember_no_shorter_than_few() {
        let latency = begun(0.01);
        (0..1000).for_each(|_| latency.answered(ms(10)));
        latency.settle(None, &NOBODY);
        // A tenth of a second of responses that are ten times slower.
        (0..100).for_each(|_| latency.answered(ms(100)));
        assert!(latency.parts().seconds < 0.02, "{:?}", latency.parts());
    }

    #[test]
    fn a_fast_failure_repels_and_is_forgotten() {
        let latency = begun(0.1);
        latency.settle(None, &peers(0.1));
        latency.failed(Some(ms(1)), false);
        assert!((latency.slowness() - FAILURE / TOLERANCE).abs() < 1e-3, "{}", latency.slowness());
        for _ in 0..300 {
            latency.settle(None, &peers(0.1));
        }
        assert_eq!(latency.slowness(), 1.0);
    }

    #[test]
    fn a_failure_before_the_beginning_counts_on() {
        let latency = Latency::default();
        latency.failed(Some(ms(1)), false);
        assert_eq!(latency.slowness(), FAILURE);
        latency.settle(None, &peers(0.1));
        assert!((latency.parts().seconds - 0.4).abs() < 1e-6, "{:?}", latency.parts());
    }

    proptest! {
        #[test]
        fn it_stays_among_what_it_has_seen(
            first in 1u64..5000, samples in proptest::collection::vec((1u64..5000, any::<bool>()), 1..100),
        ) {
            let latency = begun(ms(first).as_secs_f32());
            let (mut low, mut high) = (ms(first).as_secs_f32(), ms(first).as_secs_f32());
            for (sample, settle) in samples {
                latency.answered(ms(sample));
                low = low.min(ms(sample).as_secs_f32());
                high = high.max(ms(sample).as_secs_f32());
                prop_assert!((low * 0.999..=high * 1.001).contains(&latency.parts().seconds));
                if settle {
                    latency.settle(None, &NOBODY);
                }
            }
        }

        #[test]
        fn parts_are_kept(seconds in 1e-6f32..60.0, begun: bool, now: u16, before in 0u16..1 << 15) {
            let parts = Parts { seconds, begun, now, before };
            prop_assert_eq!(Parts::of(parts.pack()), parts);
        }
    }
}
