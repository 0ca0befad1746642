//! Per-locality balancer state: counts of usable endpoints, and the layout that picks draw from.
//!
//! Changing one endpoint costs the same among ten or ten thousand: its cell is closed, and draws skip it. The layout is
//! rebuilt only when many of its endpoints are unusable, or many usable endpoints are missing from it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::health::Newcomers;
use super::ramp::{FLOOR, Presence};
use super::shares::LocalityCapacity;
use super::snapshot::Locality;
use crate::xds::model::{Failback, LocalityName};

/// A locality with up to this many healthy endpoints rebuilds its layout on every change, which is exact and cheap.
const SMALL: usize = 64;
/// A larger layout is rebuilt when waiting endpoints exceed `1 / NEWCOMERS` of its size, or their batch delay ends.
const NEWCOMERS: usize = 8;

/// An endpoint's status, as counted by its locality.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Availability {
    /// The endpoint can take requests.
    pub(super) usable: bool,
    /// The endpoint is down, ejected or closed, and is not about to become usable.
    pub(super) dead: bool,
    /// The endpoint is in the layout.
    pub(super) laid: bool,
}

/// A locality's history, which is kept across assignments.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Past {
    pub(super) presence: Presence,
    /// Whether the entire locality was ejected and has not yet regained its full share.
    pub(super) ejected: bool,
    /// When its endpoints last shared a fault.
    pub(super) shared_fault: Option<Instant>,
    /// Median endpoint latency at full share, in seconds: a moving average over about ten evaluations.
    usual: Option<f32>,
    /// Median endpoint latency since recovery, in seconds: a moving average over about four evaluations.
    since_back: Option<f32>,
    /// The locality's fraction of priority 0 by assigned weight, 0 to 1. `usual_part` is its last value at full share.
    part: f64,
    usual_part: f64,
    /// The part that the control plane has returned in steps since the locality failed.
    paced_part: f64,
    pub(super) newcomers: Newcomers,
}

/// A recovering locality is slow if its latency exceeds this multiple of its usual latency.
const SLOW: f32 = 2.0;
/// Caps samples at this multiple of the usual latency. Otherwise one cold connection would hold the share at the ramp's
/// floor, and nearly all of it would return in the last step. A recovered locality's estimate also starts here, because
/// newly started processes are usually slow and one fast response proves little.
const SLOWEST: f32 = 4.0;
/// A larger rise of a locality's part is not a step of a ramp. Path health adds up to 30 points.
const LARGEST_STEP: f64 = 1.0 / 3.0;

impl Past {
    /// Takes the locality's fraction of priority 0 from a new assignment.
    ///
    /// A control plane that took the whole share away and returns it in steps has had its own hold-down, so the client follows
    /// it. After a jump, as from a restarted control plane that missed the outage, the rest follows the client's ramp.
    /// If the assignment `ends_drops`, even in part, the other localities have no room for that rest.
    pub(super) fn assign(&mut self, part: f64, ends_drops: bool) {
        let reached = if matches!(self.presence, Presence::Returning { .. }) { self.paced_part } else { 0.0 };
        let is_step = part <= reached + LARGEST_STEP && (self.part > 0.0 || part < self.usual_part);
        let follows = ends_drops || (is_step && self.part <= self.paced_part);
        self.paced_part = if follows { part } else { self.paced_part.min(part) };
        self.part = part;
    }

    /// See [`Presence::observe`].
    pub(super) fn observe(&mut self, usable: bool, dead: bool, now: Instant, failback: Failback) {
        if dead && !matches!(self.presence, Presence::Dead { .. }) {
            self.paced_part = 0.0;
        }
        self.presence = self.presence.observe(usable, dead, now, failback);
    }

    /// Records the median endpoint latency, in seconds, over an interval of `passed`. `None` means no responses.
    pub(super) fn saw(&mut self, typical: Option<f32>, now: Instant, passed: Duration, failback: Failback) {
        match (self.presence, self.usual) {
            (Presence::Whole, usual) => {
                (self.usual, self.since_back) = (follow(usual, typical, 10.0), None);
                if self.part > 0.0 {
                    self.usual_part = self.part;
                }
            }
            (Presence::Returning { .. }, Some(usual)) => {
                let since = self.since_back.unwrap_or(usual * SLOWEST);
                self.since_back = follow(Some(since), typical.map(|typical| typical.min(usual * SLOWEST)), 4.0);
                // Without responses in this interval, use the current estimate.
                if typical.unwrap_or(since) > usual * SLOW {
                    self.presence = self.presence.hold_up(now, passed, failback);
                }
            }
            _ => self.since_back = None,
        }
    }

    /// Returns the fraction of its share that the locality may take: its ramp progress, less while slower than usual.
    ///
    /// A locality that is twice as slow has half the capacity, and each request to it takes twice as long. The share is
    /// therefore divided by the square of the slowdown. This penalty fades along the ramp, so at the end the locality
    /// gets its full weight however slow it is. Without latency measurements, only the ramp progress applies.
    ///
    /// The fraction refers to the locality's former weight. Beyond `paced_part`, the slower of this ramp and the
    /// control plane's applies. Their product would leave too few requests to show that it is healthy, and end in a jump.
    pub(super) fn fraction(&self, now: Instant, failback: Failback) -> f64 {
        let climbed = self.presence.fraction(now, failback);
        let of_usual = match (self.presence, self.usual.zip(self.since_back)) {
            (Presence::Returning { .. }, Some((usual, since))) if climbed > FLOOR && since > usual => {
                let slower = f64::from(since / usual);
                (climbed / (1.0 + (slower * slower - 1.0) * (1.0 - climbed))).max(FLOOR)
            }
            _ => climbed,
        };
        let is_held_back = self.part > 0.0 && self.part < self.usual_part;
        let own = if is_held_back { (of_usual * self.usual_part / self.part).min(1.0) } else { of_usual };
        if self.part > 0.0 { own.max(self.paced_part / self.part) } else { own }
    }
}

/// Updates a moving average over about `looks` evaluations.
fn follow(mean: Option<f32>, seen: Option<f32>, looks: f32) -> Option<f32> {
    let Some(seen) = seen else { return mean };
    let mean = mean.unwrap_or(seen);
    Some(mean + (seen - mean) / looks)
}

#[derive(Debug)]
pub(super) struct LocalityState<T> {
    /// The locality's cluster. Two clusters of an aggregate may contain the same locality.
    pub(super) cluster: Arc<str>,
    pub(super) name: LocalityName,
    pub(super) priority: u32,
    pub(super) weight: u32,
    pub(super) past: Past,
    /// What picks draw from; `None` while nothing is usable.
    pub(super) layout: Option<Locality<T>>,
    /// The number of endpoints, healthy or not.
    pub(super) total: usize,
    /// The number of endpoints that the assignment marks healthy.
    healthy: usize,
    usable: usize,
    dead: usize,
    /// The number of endpoints in the layout, and how many of those are usable.
    laid: usize,
    laid_usable: usize,
}

impl<T> LocalityState<T> {
    /// `weight` is the locality's weight within its priority, and `total` is its number of endpoints.
    pub(super) fn new(
        cluster: Arc<str>,
        name: LocalityName,
        priority: u32,
        (weight, total): (u32, usize),
        past: Past,
    ) -> Self {
        let (healthy, usable, dead, laid, laid_usable) = Default::default();
        Self { cluster, name, priority, weight, past, layout: None, total, healthy, usable, dead, laid, laid_usable }
    }

    /// Adds a healthy endpoint to the counts.
    pub(super) fn join(&mut self, endpoint: Availability) {
        self.healthy += 1;
        self.enter(endpoint);
    }

    /// Updates the counts after a healthy endpoint's status changes.
    pub(super) fn change(&mut self, before: Availability, after: Availability) {
        self.usable -= usize::from(before.usable);
        self.dead -= usize::from(before.dead);
        self.laid -= usize::from(before.laid);
        self.laid_usable -= usize::from(before.laid && before.usable);
        self.enter(after);
    }

    fn enter(&mut self, Availability { usable, dead, laid }: Availability) {
        self.usable += usize::from(usable);
        self.dead += usize::from(dead);
        self.laid += usize::from(laid);
        self.laid_usable += usize::from(laid && usable);
    }

    pub(super) fn healthy(&self) -> usize {
        self.healthy
    }

    pub(super) fn usable(&self) -> usize {
        self.usable
    }

    pub(super) fn is_usable(&self) -> bool {
        self.usable > 0
    }

    pub(super) fn is_dead(&self) -> bool {
        self.dead == self.healthy
    }

    /// Counts the endpoints that take requests or soon may. An endpoint that is connecting is still available.
    pub(super) fn available(&self) -> usize {
        self.healthy - self.dead
    }

    /// `carries` is the fraction of the locality's traffic that its available endpoints can carry.
    pub(super) fn capacity(&self, fraction: f64, carries: f64) -> LocalityCapacity {
        LocalityCapacity { weight: f64::from(self.weight) * carries, usable: self.is_usable(), fraction }
    }

    /// Usable endpoints that are not in the layout yet.
    pub(super) fn newcomers(&self) -> usize {
        self.usable - self.laid_usable
    }

    /// Whether the layout must be rebuilt now.
    pub(super) fn is_stale(&self) -> bool {
        let gone = self.laid - self.laid_usable;
        if self.healthy <= SMALL || self.usable == 0 {
            return gone > 0 || self.newcomers() > 0;
        }
        gone > self.laid_usable || self.newcomers() * NEWCOMERS > self.laid
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const IDLE: Availability = Availability { usable: false, dead: false, laid: false };
    const USABLE: Availability = Availability { usable: true, ..IDLE };
    const LAID: Availability = Availability { laid: true, ..USABLE };
    const DOWN: Availability = Availability { usable: false, dead: true, laid: true };

    fn locality(healthy: usize) -> LocalityState<()> {
        let mut locality =
            LocalityState::new(Arc::default(), LocalityName::default(), 0, (1, healthy), Past::default());
        (0..healthy).for_each(|_| locality.join(IDLE));
        locality
    }

    /// Rebuilds the layout, as `State` does.
    fn lay(locality: &mut LocalityState<()>, usable: usize) {
        (0..usable).for_each(|_| locality.change(USABLE, LAID));
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_comes_back_slow_takes_its_share_back_slower() {
        let failback = Failback { ramp: Duration::from_secs(10), hold_down: Duration::ZERO };
        let start = Instant::now();
        let mut past = Past { presence: Presence::Whole, ..Past::default() };
        past.saw(Some(0.1), start, Duration::from_secs(1), failback);
        past.presence = Presence::Returning { since: start, flaps: 0 };
        let fraction = |mut past: Past, takes| {
            let now = (1..=8).map(|second| start + Duration::from_secs(second));
            let last = now.inspect(|now| past.saw(Some(takes), *now, Duration::from_secs(1), failback)).last().unwrap();
            past.presence.fraction(last, failback)
        };
        assert_eq!((fraction(past, 0.15), fraction(past, 0.3)), (0.8, 0.2));
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_comes_back_takes_little_until_it_is_as_fast_as_it_was() {
        let failback = Failback { ramp: Duration::from_secs(10), hold_down: Duration::ZERO };
        let mut start = Instant::now();
        let mut past = Past { presence: Presence::Whole, ..Past::default() };
        past.saw(Some(0.1), start, Duration::from_secs(1), failback);
        past.presence = Presence::Returning { since: start, flaps: 0 };
        // Advances by `seconds`. Returns the share relative to the ramp progress, and the progress itself.
        let mut after = |past: &mut Past, seconds, takes| {
            for _ in 0..seconds {
                start += Duration::from_secs(1);
                past.saw(takes, start, Duration::from_secs(1), failback);
            }
            let climbed = past.presence.fraction(start, failback);
            (past.fraction(start, failback) / climbed, climbed)
        };
        let unknown = after(&mut past, 5, None).0;
        assert!((0.12..0.2).contains(&unknown), "it has not answered: {unknown}");
        let slow = after(&mut past, 10, Some(0.5)).0;
        assert!(slow < unknown / 1.5, "{slow} {unknown}");
        let healthy = after(&mut past, 4, Some(0.1)).0;
        assert!((0.2..0.9).contains(&healthy), "a few quick answers are not enough: {healthy}");
        assert!(after(&mut past, 4, Some(0.1)).0 > 0.8);
        // The ramp ends, however slow the locality is.
        assert_eq!(after(&mut past, 40, Some(10.0)), (1.0, 1.0));
    }

    proptest! {
        #[test]
        fn a_returning_ones_share_is_between_the_foot_and_what_it_has_climbed_to(
            usual in 1e-4f32..10.0,
            since in 1e-4f32..60.0,
            more in 1.0f32..10.0,
            climbed in 0u64..12_000,
        ) {
            let failback = Failback { ramp: Duration::from_secs(10), hold_down: Duration::from_secs(1) };
            let now = Instant::now();
            let presence = Presence::Returning { since: now, flaps: 0 };
            let at = now + Duration::from_millis(climbed);
            let fraction = |since| {
                let past = Past { presence, usual: Some(usual), since_back: Some(since), ..Past::default() };
                past.fraction(at, failback)
            };
            let whole = presence.fraction(at, failback);
            prop_assert!(fraction(since) <= whole);
            prop_assert!(fraction(since) >= whole.min(FLOOR));
            prop_assert!(fraction(since * more) <= fraction(since), "the slower the less");
            prop_assert!(climbed < 11_000 || fraction(since) == 1.0, "the ramp ends");
        }
    }

    proptest! {
        #[test]
        fn it_comes_back_as_a_ramp_whatever_its_answers_take(answers in proptest::collection::vec(answer(), 1..120)) {
            let failback = Failback { ramp: Duration::from_secs(20), hold_down: Duration::from_secs(3) };
            let second = Duration::from_secs(1);
            let mut now = Instant::now();
            let mut past = Past { presence: Presence::Whole, ..Past::default() };
            past.saw(Some(0.1), now, second, failback);
            past.presence = Presence::Returning { since: now, flaps: 0 };
            // The ramp also ends if responses stop.
            let answers = answers.into_iter().chain(std::iter::repeat(None));
            let shares: Vec<f64> = answers
                .map_while(|typical| {
                    now += second;
                    past.saw(typical, now, second, failback);
                    past.presence = past.presence.observe(true, false, now, failback);
                    (past.presence != Presence::Whole).then(|| past.fraction(now, failback))
                })
                .collect();
            let begun = shares.iter().position(|share| *share > 0.05).unwrap();
            let done = shares.iter().rposition(|share| *share < 0.95).unwrap() + 1;
            prop_assert!(done - begun >= 10, "{begun} to {done}: {shares:?}");
        }
    }

    /// The median latency of one second: no responses, the usual latency, or up to a thousand times that.
    fn answer() -> impl proptest::strategy::Strategy<Value = Option<f32>> {
        prop_oneof![Just(None), Just(Some(0.1)), (0.0f32..3.0).prop_map(|power| Some(0.1 * 10.0f32.powf(power)))]
    }

    #[test]
    fn connecting_ten_thousand_lays_out_some_sixty_times() {
        let (mut locality, mut layouts, mut slots) = (locality(10_000), 0, 0);
        for usable in 1..=10_000 {
            locality.change(IDLE, USABLE);
            if locality.is_stale() {
                let newcomers = locality.newcomers();
                lay(&mut locality, newcomers);
                (layouts, slots) = (layouts + 1, slots + usable);
            }
        }
        assert!(layouts < 80, "{layouts}");
        assert!(slots < 100_000, "{slots}");
        assert!(locality.newcomers() < 1300);
    }

    #[test]
    fn a_large_one_is_laid_out_again_when_half_is_gone_and_a_small_one_at_once() {
        for (healthy, first) in [(1000, 501), (64, 1)] {
            let mut locality = locality(healthy);
            (0..healthy).for_each(|_| locality.change(IDLE, LAID));
            let stale = (1..=healthy).find(|_| {
                locality.change(LAID, DOWN);
                locality.is_stale()
            });
            assert_eq!(stale, Some(first));
        }
    }

    #[test]
    fn it_is_dead_when_all_are_and_usable_when_one_is() {
        let mut locality = locality(2);
        assert!(!locality.is_dead() && !locality.is_usable());
        locality.change(IDLE, DOWN);
        assert!(!locality.is_dead());
        locality.change(IDLE, DOWN);
        assert!(locality.is_dead());
        locality.change(DOWN, LAID);
        assert!(locality.is_usable() && !locality.is_dead());
    }
}
