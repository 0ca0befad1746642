//! Derives an endpoint's admission from its request outcomes: none while ejected, one request at a time until it
//! responds, and part of its share during warm-up. Pure: the caller passes the time.
//!
//! Connectivity is ignored here, because a disconnected endpoint gets no requests anyway.

mod newcomers;
mod outage;
mod outlier;
mod trouble;
mod vitals;
mod warmup;

use std::time::Duration;

use tokio::time::Instant;

pub(super) use self::newcomers::Newcomers;
pub(super) use self::outage::Outage;
pub(super) use self::outlier::{Member, evaluate, is_shared};
pub(super) use self::trouble::Trouble;
pub(super) use self::vitals::{Counts, Interval, Vitals};

use super::Admission;
use crate::xds::model::{OutlierDetection, Warmup};

/// An endpoint's ejection and warm-up status.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct HealthStatus {
    now: State,
    /// The number of past ejections that still lengthen the next one.
    ejections: u32,
    /// When `ejections` is next decremented.
    forgiven: Option<Instant>,
}

/// Statistics of an endpoint's peers.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Around {
    /// The peers' median latency in seconds, if known.
    pub(super) typical: Option<f32>,
    pub(super) newcomers: Newcomers,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum State {
    /// The endpoint takes its full share.
    Whole,
    /// The endpoint is probed with one request at a time, until a response starts successfully.
    Proving {
        /// How long the endpoint has waited without a request.
        waited: Duration,
        /// Requests that may never end are open. A few probes run alongside them, since one at a time would allow none.
        beside: bool,
    },
    /// The endpoint is in slow start and has been healthy for this long.
    Warming(Duration),
    /// The endpoint takes no requests until this time.
    Ejected(Instant),
}

impl State {
    /// The initial probing state. `busy`: the endpoint already has requests in flight.
    const fn unproven(busy: bool) -> Self {
        Self::Proving { waited: Duration::ZERO, beside: busy }
    }

    /// The state of an endpoint that has been healthy for the duration `healthy_for`.
    fn warm_for(healthy_for: Duration, warmup: &Warmup) -> Self {
        if healthy_for >= warmup.window { Self::Whole } else { Self::Warming(healthy_for) }
    }
}

impl HealthStatus {
    /// Full share without warm-up. When the balancer starts, all endpoints are cold and some must serve.
    pub(super) const WHOLE: Self = Self { now: State::Whole, ejections: 0, forgiven: None };
    /// A new endpoint that joins others that are already serving.
    pub(super) const NEW: Self = Self { now: State::unproven(false), ..Self::WHOLE };

    /// Returns the admission for this status.
    pub(super) fn admission(self, warmup: &Warmup) -> Admission {
        match self.now {
            State::Whole => Admission::OPEN,
            // Never zero, even if the ramp starts at zero, because this fraction does not grow over time.
            State::Proving { beside: true, .. } => Admission::beside(warmup.least.max(FIRST)),
            State::Proving { waited, .. } => Admission::probing(probing(waited, warmup.window)),
            State::Warming(healthy_for) => Admission::fraction(warmup.fraction(healthy_for)),
            State::Ejected(_) => Admission::CLOSED,
        }
    }

    pub(super) fn is_ejected(self) -> bool {
        matches!(self.now, State::Ejected(_))
    }

    /// Ends an ejection, and the probing and warm-up after one.
    pub(super) fn restored(self) -> Self {
        if self.ejections > 0 { Self::WHOLE } else { self }
    }

    /// Whether the endpoint is being probed and has only failed. [`evaluate`] decides whether to eject it.
    pub(super) fn failed_its_probe(self, interval: &Interval) -> bool {
        matches!(self.now, State::Proving { .. }) && interval.consecutive > 0 && !interval.has_answer()
    }

    /// Ejects the endpoint: for the base time at first, and for longer on each repeat.
    pub(super) fn eject(self, now: Instant, limits: &OutlierDetection) -> Self {
        let time = ejection_time(limits, self.ejections);
        let until = now + time;
        Self { now: State::Ejected(until), ejections: self.ejections + 1, forgiven: Some(until + time) }
    }

    /// Whether the endpoint takes less than its share because it is being probed or warming up.
    pub(super) fn is_new(self) -> bool {
        matches!(self.now, State::Proving { .. } | State::Warming(_))
    }

    /// Restarts probing after the endpoint was unreachable, since it may be a new, cold process. This also ends an
    /// ejection. `busy`: earlier requests are still in flight.
    pub(super) fn reconnected(self, busy: bool) -> Self {
        Self { now: State::unproven(busy), ..self }
    }

    /// Returns the status after an interval of `passed`, given the endpoint's outcomes and its peers' statistics.
    pub(super) fn after(
        self,
        interval: &Interval,
        Around { typical, newcomers }: Around,
        now: Instant,
        passed: Duration,
        (limits, warmup): (&OutlierDetection, &Warmup),
    ) -> Self {
        let forgiven = self.forgiven.is_some_and(|at| now >= at && !self.is_ejected());
        let calmed = if forgiven {
            let ejections = self.ejections.saturating_sub(1);
            let next = now + ejection_time(limits, ejections);
            Self { ejections, forgiven: (ejections > 0).then_some(next), ..self }
        } else {
            self
        };
        let state = match self.now {
            // A request that stayed open throughout the ejection may be a stream, or may be hanging.
            State::Ejected(until) if now >= until => State::unproven(interval.busy),
            State::Proving { .. } if interval.has_answer() => State::Warming(Duration::ZERO),
            // The wait counts only while the endpoint has no request to answer.
            State::Proving { waited, .. } if !interval.busy => {
                State::Proving { waited: waited + newcomers.slowed(passed), beside: false }
            }
            // Headers alone are not a response, but the body may take a long time to start.
            State::Proving { waited, .. } if interval.opened => State::Proving { waited, beside: true },
            // Server-reported warmth takes precedence, even for a server that started before this client.
            State::Whole | State::Warming(_) if let Some(warmth) = interval.warmth => {
                State::warm_for(warmup.window.mul_f64(warmup.time_of(warmth)), warmup)
            }
            // Warm-up pauses while the endpoint fails or is much slower than its peers.
            State::Warming(healthy_for) if interval.failed == 0 && !warmup.is_slow(interval.latency, typical) => {
                State::warm_for(healthy_for + passed, warmup)
            }
            as_it_was => as_it_was,
        };
        Self { now: state, ..calmed }
    }
}

/// The duration of an ejection after `ejections` earlier ones. Each doubles it, up to the maximum.
fn ejection_time(limits: &OutlierDetection, ejections: u32) -> Duration {
    let longest = limits.max_ejection_time.max(limits.base_ejection_time);
    limits.base_ejection_time.saturating_mul(1 << ejections.min(31)).min(longest)
}

/// The initial fraction of its share for an endpoint that has not responded yet.
const FIRST: f64 = 0.01;

/// Returns the fraction of its share that a probing endpoint gets after `waited`.
///
/// All clients learn of a cold endpoint at once, and one request from each may be far more than it can handle. The
/// fraction therefore starts small and doubles every twentieth of the window, so busy clients probe first. It grows
/// more slowly if the new endpoints that were already probed were slow ([`Newcomers`]).
fn probing(waited: Duration, window: Duration) -> f64 {
    if window.is_zero() {
        return 1.0;
    }
    (FIRST * (waited.as_secs_f64() / window.as_secs_f64() * 20.0).exp2()).min(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn answered(succeeded: u32, failed: u32) -> Interval {
        Interval { succeeded, failed, consecutive: failed, latency: Some(0.01), ..Interval::default() }
    }

    fn step(status: HealthStatus, interval: Interval, now: Instant) -> HealthStatus {
        let around = Around { typical: Some(0.01), newcomers: Newcomers::default() };
        status.after(&interval, around, now, SECOND, (&OutlierDetection::default(), &Warmup::default()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_endpoint_proves_itself_then_ramps_then_is_whole() {
        let (now, warmup) = (Instant::now(), Warmup::default());
        let mut status = HealthStatus::NEW;
        assert_eq!(status.admission(&warmup), Admission::probing(0.01));
        status = (0..3).fold(status, |status, _| step(status, answered(0, 0), now));
        assert_eq!(status.admission(&warmup), Admission::probing(0.02), "it waits");
        assert_eq!(step(status, Interval { busy: true, ..answered(0, 0) }, now), status, "it was asked");
        status = (0..17).fold(status, |status, _| step(status, answered(0, 0), now));
        assert_eq!(status.admission(&warmup), Admission::ONE_AT_A_TIME);
        status = step(status, answered(1, 0), now);
        let mut seen = vec![status.admission(&warmup).factor()];
        while status != HealthStatus::WHOLE {
            status = step(status, answered(3, 0), now);
            seen.push(status.admission(&warmup).factor());
        }
        assert!(seen.is_sorted(), "{seen:?}");
        assert!((seen[0] - 0.1).abs() < 1e-3, "{seen:?}");
        assert_eq!(seen.len(), 1 + warmup.window.as_secs() as usize);
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_errs_or_is_slow_does_not_get_on_and_one_that_reports_it_is_warm_does() {
        let (now, warmup) = (Instant::now(), Warmup::default());
        let warming = step(HealthStatus::NEW, answered(1, 0), now);
        assert_eq!(step(warming, answered(9, 1), now), warming);
        assert_eq!(step(warming, Interval { latency: Some(0.1), ..answered(9, 0) }, now), warming);
        let reporting = |warmth| step(warming, Interval { warmth: Some(warmth), ..answered(9, 1) }, now);
        assert!((reporting(0.5).admission(&warmup).factor() - 0.5).abs() < 1e-3);
        assert_eq!(reporting(1.0), HealthStatus::WHOLE);
    }

    #[tokio::test(start_paused = true)]
    async fn an_ejection_ends_in_a_probe_and_its_failure_doubles_it() {
        let (start, limits, warmup) = (Instant::now(), OutlierDetection::default(), Warmup::default());
        let out = HealthStatus::WHOLE.eject(start, &limits);
        assert_eq!(out.admission(&warmup), Admission::CLOSED);
        let before = start + limits.base_ejection_time - Duration::from_millis(1);
        assert!(step(out, answered(0, 0), before).is_ejected());
        let back = start + limits.base_ejection_time;
        let proving = step(out, answered(0, 0), back);
        assert_eq!(proving.admission(&warmup), Admission::probing(0.01));
        assert!(proving.failed_its_probe(&answered(0, 1)));
        let again = proving.eject(back, &limits);
        assert!(step(again, answered(0, 0), back + limits.base_ejection_time).is_ejected());
        assert!(!step(again, answered(0, 0), back + 2 * limits.base_ejection_time).is_ejected());
        assert!(!proving.failed_its_probe(&answered(1, 0)));
    }

    #[tokio::test(start_paused = true)]
    async fn what_outlives_an_ejection_neither_keeps_other_requests_away_nor_proves_that_it_is_healthy() {
        let (start, limits, warmup) = (Instant::now(), OutlierDetection::default(), Warmup::default());
        let open = Interval { busy: true, ..Interval::default() };
        let out = step(HealthStatus::WHOLE.eject(start, &limits), open, start);
        assert_eq!(out.admission(&warmup), Admission::CLOSED);
        let end = start + limits.base_ejection_time;
        let back = step(out, open, end);
        assert_eq!(back.admission(&warmup), Admission::beside(warmup.least));
        assert_eq!((0..99).fold(back, |back, _| step(back, open, end)), back, "it may hang");
        assert!(back.failed_its_probe(&Interval { busy: true, ..answered(0, 1) }));
        for answer in [Interval { accepted: true, ..open }, Interval { busy: true, ..answered(1, 1) }] {
            assert_eq!(step(back, answer, end).admission(&warmup), Admission::fraction(warmup.least));
        }
        let idle = step(back, answered(0, 0), end).admission(&warmup);
        assert!(idle.admits(0) && !idle.admits(1), "one at a time, once that is possible: {idle:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_head_alone_proves_nothing_but_lets_others_try() {
        let (now, warmup) = (Instant::now(), Warmup::default());
        let quiet = Interval { opened: true, busy: true, ..Interval::default() };
        let asked = step(HealthStatus::NEW, quiet, now);
        assert_eq!(asked.admission(&warmup), Admission::beside(warmup.least));
        assert_eq!((0..99).fold(asked, |asked, _| step(asked, quiet, now)), asked);
        let none = Warmup { least: 0.0, ..warmup };
        assert_eq!(asked.admission(&none), Admission::beside(0.01), "or it would never be tried");
    }

    #[test]
    fn ejections_grow_up_to_the_longest() {
        let times = |base: u64, longest: u64| {
            let (base_ejection_time, max_ejection_time) = (Duration::from_secs(base), Duration::from_secs(longest));
            let limits = OutlierDetection { base_ejection_time, max_ejection_time, ..OutlierDetection::default() };
            [0, 1, 2, 99].map(|ejections| ejection_time(&limits, ejections).as_secs())
        };
        assert_eq!(times(10, 300), [10, 20, 40, 300]);
        assert_eq!(times(10, 25), [10, 20, 25, 25]);
        assert_eq!(times(400, 300), [400; 4], "the first is never cut short");
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_comes_back_while_it_is_ejected_is_probed_at_once() {
        let (now, limits, warmup) = (Instant::now(), OutlierDetection::default(), Warmup::default());
        let back = HealthStatus::WHOLE.eject(now, &limits).reconnected(false);
        assert_eq!(back.admission(&warmup), Admission::probing(0.01));
        assert!(back.failed_its_probe(&answered(0, 1)));
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_long_ago_is_forgiven() {
        let limits = OutlierDetection::default();
        let mut now = Instant::now();
        let mut status = HealthStatus::WHOLE.eject(now, &limits);
        for _ in 0..600 {
            now += SECOND;
            status = step(status, answered(5, 0), now);
        }
        assert_eq!(status, HealthStatus::WHOLE);
    }
}
