//! Smooths measured request rates into demand. Demand follows a large step at once, and does not change under noise, so
//! steady traffic causes no gossip and no planning. Pure.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use portolan_core::catalog::call::names::CalledName;
use portolan_core::catalog::served::NameScope;
use portolan_topology::names::{ServiceId, ZoneName};

/// A service, the zone of its callers, and the name that they call: by default, only its scope.
pub type DemandKey<N = NameScope> = (ServiceId, Option<ZoneName>, N);
/// Requests per second.
pub type Rates<N = NameScope> = BTreeMap<DemandKey<N>, f64>;

/// The time constant of the average.
const SMOOTHING: Duration = Duration::from_secs(8);
/// A rate has stepped if it leaves the average by this fraction, and by [`NOISE`] standard deviations of a Poisson count.
const STEP: f64 = 0.3;
const NOISE: f64 = 4.0;
/// A small Poisson count has a long upper tail, so a step up must be larger by this many requests.
const TAIL: f64 = 4.0;
/// After a step, every client has reported the new rate within this time.
const SETTLE: Duration = Duration::from_secs(2);
/// A step down must last this long: reports also pause while clients reconnect.
const FALL_AFTER: Duration = Duration::from_secs(3);
/// How long after a restart the saved demand does not fall. Clients reconnect with backoff.
pub const RECONNECT: Duration = Duration::from_secs(20);
/// The average is published when it leaves the published value by this fraction, or by [`DRIFT`] once that value is
/// [`DRIFT_AFTER`] old, and by more than [`LEAST_CHANGE`] requests per second and [`BAND`] of its own standard deviations.
const CHANGE: f64 = 0.1;
const DRIFT: f64 = 0.03;
const DRIFT_AFTER: Duration = Duration::from_secs(15);
const LEAST_CHANGE: f64 = 1.0;
const BAND: f64 = 4.5;
/// A series without calls ends when its average is below this.
const IDLE: f64 = 0.05;
/// How long the demand from before a fall is remembered. Probes take a while to show that calls stopped for lack of endpoints.
pub const RECALL: Duration = Duration::from_secs(20);
/// Calls that span less time are no demand worth remembering.
const STEADY: Duration = Duration::from_secs(3);
/// The most combinations of zone and name that are metered for one service. Clients choose the names.
const MAX_NAMES: usize = 64;

/// Takes sorted `rates`. A service's calls beyond [`MAX_NAMES`] still count, but without their port and route.
pub(super) fn limit_names(rates: &[(DemandKey<CalledName>, f64)]) -> Rates<CalledName> {
    let services = || rates.chunk_by(|(a, _), (b, _)| a.0 == b.0);
    let mut limited = Rates::from_iter(services().flat_map(|all| all.iter().take(MAX_NAMES)).cloned());
    for ((service, zone, name), rate) in services().flat_map(|all| all.iter().skip(MAX_NAMES)) {
        let name = CalledName { pod_in: name.pod_in.clone(), ..name.scope.into() };
        *limited.entry((service.clone(), zone.clone(), name)).or_default() += rate;
    }
    limited
}

/// The demand of one replica's clients.
#[derive(Debug)]
pub struct Meter<N = NameScope> {
    series: BTreeMap<DemandKey<N>, Series>,
    /// The series that have ended recently.
    ended: BTreeMap<DemandKey<N>, Series>,
    updated: Duration,
}

#[derive(Debug, Clone)]
struct Series {
    average: f64,
    /// The variance of the rates around the average.
    variance: f64,
    /// When the rate last stepped.
    stepped: Duration,
    /// Since when the rate has been a step below the average, and the calls that are missing beyond that step.
    low: Option<(Duration, f64)>,
    /// Lower rates are ignored until this time.
    held_until: Duration,
    published: f64,
    published_at: Duration,
    /// From its first call to its latest.
    called: Range<Duration>,
    /// The highest value that was published recently, and when it was replaced.
    peak: (f64, Duration),
}

impl<N: Ord + Clone + From<NameScope>> Meter<N> {
    /// A meter that continues from the demand that was `saved` before a restart.
    #[must_use]
    pub fn new(saved: Rates<N>, now: Duration) -> Self {
        let resumed = |rate| Series {
            stepped: now.saturating_sub(SMOOTHING),
            held_until: now + RECONNECT,
            called: now.saturating_sub(STEADY)..now + RECONNECT,
            ..Series::new(rate, now)
        };
        let series = saved.into_iter().map(|(key, rate)| (key, resumed(rate))).collect();
        Self { series, ended: BTreeMap::new(), updated: now }
    }

    /// Takes the current rates, and returns whether [`Meter::demand`] has changed.
    pub fn update(&mut self, rates: Rates<N>, now: Duration) -> bool {
        !self.changes(rates, now).is_empty()
    }

    /// Like [`Meter::update`], but returns the service of each series that has changed.
    pub fn changes(&mut self, rates: Rates<N>, now: Duration) -> Vec<ServiceId> {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.updated, now));
        self.release_moved(&rates, now);
        let (mut changed, mut rates, mut new) = (Vec::new(), rates.into_iter().peekable(), Vec::new());
        self.series.retain(|key, series| {
            new.extend(std::iter::from_fn(|| rates.next_if(|(next, _)| next < key)));
            let rate = rates.next_if(|(next, _)| next == key).map_or(0.0, |(_, rate)| rate);
            series.smooth(rate, elapsed, now);
            let ended = rate == 0.0 && series.average < IDLE;
            changed.extend((ended | series.publish(now)).then(|| key.0.clone()));
            self.ended.extend(ended.then(|| (key.clone(), series.clone())));
            !ended
        });
        self.ended.retain(|_, series| now <= series.called.end + RECALL);
        new.extend(rates);
        changed.extend(new.iter().map(|(key, _)| key.0.clone()));
        self.series.extend(new.into_iter().map(|(key, rate)| (key, Series::new(rate, now))));
        changed
    }

    /// Lets a zone's saved demand fall once the missing calls go to services that had none, as after a change of route.
    fn release_moved(&mut self, rates: &Rates<N>, now: Duration) {
        let mut missing: BTreeMap<Option<ZoneName>, f64> = BTreeMap::new();
        for (key, series) in self.series.iter().filter(|(_, series)| now < series.held_until) {
            let lack = (series.average - rates.get(key).unwrap_or(&0.0)).max(0.0);
            *missing.entry(key.1.clone()).or_default() += lack;
        }
        for (zone, missing) in missing {
            let is_new =
                |key: &DemandKey<N>| key.1 == zone && self.series.get(key).is_none_or(|it| now >= it.held_until);
            let new: f64 = rates.iter().filter(|(key, _)| is_new(key)).map(|(_, rate)| rate).sum();
            if (new - missing).abs() < STEP * missing {
                self.series.iter_mut().filter(|(key, _)| key.1 == zone).for_each(|(_, it)| it.held_until = now);
            }
        }
    }

    /// The demand to publish.
    pub fn demand(&self) -> impl Iterator<Item = (&DemandKey<N>, f64)> {
        self.series.iter().map(|(key, series)| (key, series.published))
    }

    /// The part of it that is for `service`.
    pub fn demand_for(&self, service: &ServiceId) -> impl Iterator<Item = (Option<ZoneName>, N, f64)> {
        let later = self.series.range((service.clone(), None, NameScope::Federation.into())..);
        let own = later.take_while(move |(key, _)| key.0 == *service);
        own.map(|((_, zone, name), series)| (zone.clone(), name.clone(), series.published))
    }

    /// The demand for `service` from before its calls stopped, if it had any `within` this time.
    pub fn recent<'a>(
        &'a self,
        service: &'a ServiceId,
        within: Duration,
        now: Duration,
    ) -> impl Iterator<Item = (&'a DemandKey<N>, f64)> {
        let first = (service.clone(), None, NameScope::Federation.into());
        let own =
            [&self.ended, &self.series].map(|all| all.range(&first..).take_while(move |(key, _)| key.0 == *service));
        own.into_iter().flatten().filter_map(move |(key, Series { called, peak: (peak, at), published, .. })| {
            let rate = if now <= *at + RECALL { peak.max(*published) } else { *published };
            (called.start + STEADY <= called.end && now <= called.end + within).then_some((key, rate))
        })
    }
}

impl Series {
    fn new(rate: f64, now: Duration) -> Self {
        let variance = rate / 4.0;
        Self {
            average: rate,
            variance,
            stepped: now,
            low: None,
            held_until: now,
            published: rate,
            published_at: now,
            called: now..now,
            peak: (0.0, now),
        }
    }

    fn smooth(&mut self, rate: f64, elapsed: Duration, now: Duration) {
        if rate > 0.0 {
            self.called.end = now;
        }
        if now < self.held_until && rate < self.average {
            return;
        }
        let (step, noise) = (STEP * self.average, NOISE * self.average.max(1.0).sqrt());
        // A step down is counted over all of the time that it must last. The average skips that time, so noise must not
        // keep ending it: only the highest rates would be averaged.
        let fall = step.max(noise / FALL_AFTER.as_secs_f64().sqrt());
        let (since, before) = self.low.unwrap_or((now, 0.0));
        let missing = before + (self.average - fall - rate) * elapsed.as_secs_f64();
        let is_low = missing > 0.0 && rate < self.average - fall / 2.0;
        self.low = is_low.then_some((since, missing));
        if is_low && now < since + FALL_AFTER {
            return;
        }
        if is_low || rate > self.average + step.max(noise + TAIL) {
            (self.average, self.stepped, self.low) = (rate, now, None);
            return;
        }
        self.variance += elapsed.div_duration_f64(SMOOTHING).min(1.0) * ((rate - self.average).powi(2) - self.variance);
        // The average covers only the time since the step.
        let covered = now.saturating_sub(self.stepped + SETTLE).min(SMOOTHING);
        let weight =
            if covered.is_zero() && rate > 0.0 { 1.0 } else { elapsed.div_duration_f64(covered + elapsed + SETTLE) };
        self.average += weight * (rate - self.average);
    }

    fn publish(&mut self, now: Duration) -> bool {
        // The reports at a step may cover only a part of it, so the next ones correct it.
        let settled = self.stepped + SETTLE;
        // Those are single counts too, so the first full average corrects them once more.
        let settling = now <= settled || (self.published_at <= settled && now >= settled + SMOOTHING);
        let fraction = if settling || now >= self.published_at + DRIFT_AFTER { DRIFT } else { CHANGE };
        // The noise is taken to be that of a Poisson count, unless the rates are clearly steadier.
        let reports = 1.0 + now.saturating_sub(self.stepped).min(2 * (SMOOTHING + SETTLE)).as_secs_f64();
        let noise = if settling { 0.0 } else { (self.average.min(4.0 * self.variance) / reports).sqrt() };
        let due =
            (self.average - self.published).abs() > (fraction * self.published).max(LEAST_CHANGE).max(BAND * noise);
        if due {
            if self.published >= self.peak.0 || now > self.peak.1 + RECALL {
                self.peak = (self.published, now);
            }
            (self.published, self.published_at) = (self.average, now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const START: Duration = Duration::from_secs(1000);

    fn rates(rate: f64) -> Rates {
        let key = ("checkout.shop".parse().unwrap(), None, NameScope::Federation);
        (rate > 0.0).then_some((key, rate)).into_iter().collect()
    }

    /// The demand at the end of each second, given the rate in it.
    fn follow(saved: f64, measured: impl IntoIterator<Item = f64>) -> Vec<f64> {
        let (mut meter, mut now) = (Meter::new(rates(saved), START), START);
        let second = |rate| {
            for _ in 0..4 {
                now += Duration::from_millis(250);
                let before: Vec<f64> = meter.demand().map(|(_, rate)| rate).collect();
                let changed = meter.update(rates(rate), now);
                assert_eq!(changed, !meter.demand().map(|(_, rate)| rate).eq(before));
            }
            meter.demand().map(|(_, rate)| rate).sum()
        };
        measured.into_iter().map(second).collect()
    }

    #[test]
    fn the_calls_to_too_many_names_count_without_a_name() {
        let key = |port| ("a.shop".parse().unwrap(), None, CalledName { port, ..NameScope::Federation.into() });
        let rates = limit_names(&Vec::from_iter((1..=100).map(|port| (key(Some(port)), 2.0))));
        assert_eq!((rates.len(), rates[&key(Some(64))], rates[&key(None)]), (65, 2.0, 72.0));
    }

    #[test]
    fn a_step_up_is_followed_within_two_reports() {
        for partial in [500.0, 700.0, 1100.0, 1400.0, 1600.0] {
            let demand = follow(0.0, [vec![500.0; 30], vec![partial, 1600.0]].concat());
            assert_eq!(demand[29..], [500.0, partial, 1600.0]);
        }
    }

    #[test]
    fn a_first_report_that_is_a_little_low_is_corrected_by_the_next() {
        assert_eq!(follow(0.0, [182.0, 192.0, 192.0]), [182.0, 192.0, 192.0]);
    }

    #[test]
    fn a_high_count_at_a_step_is_corrected_by_the_average() {
        let demand = follow(0.0, [vec![67.0; 3], [55.0, 65.0].repeat(6)].concat());
        assert!((58.0..=62.0).contains(&demand[14]), "{demand:?}");
    }

    #[test]
    fn noise_and_slow_rates_rarely_change_it() {
        let mut rng = StdRng::seed_from_u64(1);
        let noisy: Vec<f64> = (0..630).map(|_| rng.random_range(800.0..1200.0)).collect();
        let slow: Vec<f64> = (0..630).map(|second| f64::from(second % 2) * 2.0).collect();
        for (measured, range) in [(noisy, 900.0..1100.0), (slow, 0.5..2.1)] {
            let demand = &follow(0.0, measured)[30..];
            assert!(demand.iter().all(|rate| range.contains(rate)), "{demand:?}");
            let changes = demand.windows(2).filter(|pair| pair[0] != pair[1]).count();
            assert!(changes <= 30, "{changes} changes in ten minutes");
        }
    }

    #[test]
    fn a_short_gap_changes_nothing_and_a_long_one_ends_it() {
        let demand = follow(0.0, [vec![500.0; 30], vec![0.0; 2], vec![500.0; 8], vec![0.0; 4]].concat());
        assert_eq!(demand, [vec![500.0; 43], vec![0.0]].concat());
    }

    #[test]
    fn a_step_down_that_one_report_cannot_show_is_followed_once_it_has_lasted() {
        let demand = follow(0.0, [vec![100.0; 30], vec![65.0; 4]].concat());
        assert_eq!(demand[30..], [100.0, 100.0, 100.0, 65.0]);
    }

    #[test]
    fn a_noisy_step_down_is_followed() {
        let demand = follow(0.0, [vec![50.0; 30], [27.0, 28.0, 35.0].repeat(6)].concat());
        assert!(demand[34..].iter().all(|rate| (27.0..=35.0).contains(rate)), "{demand:?}");
    }

    #[test]
    fn a_drift_is_followed() {
        let demand = follow(0.0, (100..=200).chain([200; 40]).map(f64::from));
        assert!((194.0..=200.0).contains(&demand[140]), "{demand:?}");
    }

    #[test]
    fn saved_demand_remains_while_clients_reconnect() {
        let reconnecting = [vec![0.0; 8], vec![400.0; 5], vec![800.0; 5], vec![1000.0; 20]].concat();
        assert_eq!(follow(1000.0, reconnecting), [1000.0; 38]);
        assert_eq!(follow(1000.0, [0.0; 25])[24], 0.0, "they never return");
        assert_eq!(follow(1000.0, [2000.0]), [2000.0], "it may rise");
    }

    #[test]
    fn poisson_arrivals_rarely_change_it() {
        let mut rng = StdRng::seed_from_u64(1);
        for rate in [2.0, 10.0, 100.0] {
            let mut count = || (0..1000).filter(|_| rng.random_bool(rate / 1000.0)).count() as f64;
            let demand = &follow(0.0, (0..3660).map(|_| count()).collect::<Vec<_>>())[60..];
            let changes = demand.windows(2).filter(|pair| pair[0] != pair[1]).count();
            assert!(changes <= 12, "{changes} changes in an hour at {rate} a second");
            assert!(demand.iter().all(|it| (it - rate).abs() < 1.5 * rate.sqrt()), "at {rate} a second: {demand:?}");
        }
    }
}
