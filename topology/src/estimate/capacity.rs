//! What one destination's endpoints can carry: learned from overload, or from the utilization that they report.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::endpoints::Generation;
use super::model::{Destination, Sample};
use crate::feedback::{CapacitySource, Estimate};

/// Rates are sustained if they hold for this many seconds.
const SUSTAINED: usize = 3;
/// The seconds of rates that are kept.
const SECONDS: usize = 30;
/// For how long a rate that was carried without trouble rules out a lower capacity.
const PROVEN: Duration = Duration::from_secs(600);
/// Successes collapse in deep overload, so one overload lowers the estimate to no less than this fraction.
const LARGEST_FALL: f64 = 0.7;
/// Without overload, a learned capacity rises by this fraction per minute.
const RISE: f64 = 0.01;
const EXPIRY: Duration = Duration::from_secs(3600);
/// Reported utilization is smoothed over this many seconds: it lags behind the load.
const SMOOTHING: f64 = 5.0;
/// Lower utilization is mostly idle overhead.
const LEAST_UTILIZATION: f64 = 0.15;
/// The least number of calls, within the smoothing time, from which utilization is believed.
const LEAST_CALLS: f64 = 20.0;
/// For how long a capacity from utilization is kept without new reports.
const REPORT_EXPIRY: Duration = Duration::from_secs(120);
/// An estimate is published again when it has changed by this fraction.
const DEAD_BAND: f64 = 0.05;

/// The capacity of one destination, from the calls of all of this cluster's clients.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Capacity {
    pub(super) estimate: Option<Estimate>,
    learned: Option<Learned>,
    /// When utilization last gave a capacity.
    #[serde(skip)]
    reported_at: Duration,
    /// The second that is being counted.
    #[serde(skip)]
    current: Second,
    /// Calls per endpoint in the last seconds, oldest first.
    #[serde(skip)]
    rates: VecDeque<Rate>,
    /// The highest rate that was sustained without trouble, and when.
    #[serde(skip)]
    proven: (f64, Duration),
    /// Moving averages of successes per endpoint, of utilization, and of the calls that reported it.
    #[serde(skip)]
    smoothed: Option<[f64; 3]>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Learned {
    per_endpoint: f64,
    at: Duration,
    generation: Generation,
}

#[derive(Debug, Clone, Copy, PartialEq, Default)]
struct Second {
    number: u64,
    issued: f64,
    succeeded: f64,
    /// The calls that reported utilization, and its sum over them.
    reporting: f64,
    utilization: f64,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Rate {
    issued: f64,
    succeeded: f64,
    troubled: bool,
}

impl Capacity {
    pub(super) fn record(&mut self, sample: &Sample) {
        // A client that could not report for a while sends all of it at once.
        let seconds = sample.interval.as_secs_f64().round().max(1.0);
        self.current.issued += sample.issued as f64 / seconds;
        self.current.succeeded += sample.succeeded as f64 / seconds;
        if let Some(utilization) = sample.utilization.filter(|it| it.is_finite() && *it >= 0.0) {
            self.current.reporting += sample.succeeded as f64;
            self.current.utilization += sample.succeeded as f64 * utilization;
        }
    }

    /// `troubled`: some path to the destination is not healthy. `relieved`: one did better when its load was reduced.
    pub(super) fn step(&mut self, destination: &Destination, troubled: bool, relieved: bool, now: Duration) {
        if destination.weight <= 0.0 {
            self.current = Second::default();
            return;
        }
        if relieved {
            self.learn(destination, now);
        }
        if self.current.number == now.as_secs() {
            return;
        }
        let second = std::mem::replace(&mut self.current, Second { number: now.as_secs(), ..Second::default() });
        let per_endpoint =
            |calls: f64| (calls + destination.remote_load * calls / second.issued.max(1.0)) / destination.weight;
        let rate = Rate { issued: per_endpoint(second.issued), succeeded: per_endpoint(second.succeeded), troubled };
        if self.rates.len() == SECONDS {
            self.rates.pop_front();
        }
        self.rates.push_back(rate);
        self.prove(now);
        self.learned.take_if(|it| now > it.at + EXPIRY || it.generation.is_replaced_by(&destination.endpoints));
        let learned = self.learned.as_ref().map(|learned| {
            let risen = learned.per_endpoint * (1.0 + RISE * now.saturating_sub(learned.at).as_secs_f64() / 60.0);
            Estimate::new(risen.max(self.proven.0), CapacitySource::Learned)
        });
        let reported = self.by_utilization(&second, rate.succeeded, now);
        self.publish(learned.or(reported));
    }

    /// A rate counts as carried once the seconds after it have shown no trouble either.
    fn prove(&mut self, now: Duration) {
        let lately = || self.rates.iter().rev().take(3 * SUSTAINED);
        if self.rates.len() < 3 * SUSTAINED || lately().any(|rate| rate.troubled) {
            return;
        }
        let carried = lately().map(|rate| rate.succeeded).sum::<f64>() / (3 * SUSTAINED) as f64;
        if carried >= self.proven.0 || now > self.proven.1 + PROVEN {
            self.proven = (carried, now);
        }
    }

    /// The highest sustained value of `of`.
    fn peak(&self, of: fn(&Rate) -> f64) -> f64 {
        let rates: Vec<f64> = self.rates.iter().map(of).collect();
        rates.windows(SUSTAINED).map(|seconds| seconds.iter().sum::<f64>() / SUSTAINED as f64).fold(0.0, f64::max)
    }

    fn learn(&mut self, destination: &Destination, now: Duration) {
        // A path that flaps also fails and recovers in turn, but at a load that it has carried before.
        let proven = if now > self.proven.1 + PROVEN { 0.0 } else { self.proven.0 };
        let peak = self.peak(|rate| rate.succeeded);
        if peak <= 0.0 || self.peak(|rate| rate.issued) < 1.1 * proven {
            return;
        }
        let least = self.learned.as_ref().map_or(0.0, |learned| learned.per_endpoint * LARGEST_FALL);
        let generation = Generation::of(&destination.endpoints);
        self.learned = Some(Learned { per_endpoint: peak.max(least), at: now, generation });
    }

    fn by_utilization(&mut self, second: &Second, succeeded: f64, now: Duration) -> Option<Estimate> {
        if second.reporting > 0.0 {
            let newest = [succeeded, second.utilization / second.reporting, second.reporting];
            let before = self.smoothed.unwrap_or_default();
            let [rate, utilization, calls] = std::array::from_fn(|i| before[i] + (newest[i] - before[i]) / SMOOTHING);
            self.smoothed = Some([rate, utilization, calls]);
            if utilization >= LEAST_UTILIZATION && calls * SMOOTHING >= LEAST_CALLS {
                self.reported_at = now;
                return Some(Estimate::new(rate / utilization, CapacitySource::Reported));
            }
        }
        self.estimate.filter(|it| it.source == CapacitySource::Reported && now < self.reported_at + REPORT_EXPIRY)
    }

    fn publish(&mut self, estimate: Option<Estimate>) {
        let same = self.estimate.zip(estimate).is_some_and(|(old, new)| {
            old.source == new.source && (new.per_endpoint - old.per_endpoint).abs() <= DEAD_BAND * old.per_endpoint
        });
        if !same {
            self.estimate = estimate;
        }
    }

    /// Whether it was stepped or resumed lately.
    pub(super) fn is_recent(&self, now: Duration) -> bool {
        now < Duration::from_secs(self.current.number) + REPORT_EXPIRY
    }

    pub(super) fn resume(&mut self, now: Duration) {
        self.current = Second { number: now.as_secs(), ..Second::default() };
        self.reported_at = now;
        self.learned.iter_mut().for_each(|learned| learned.at = learned.at.min(now));
    }
}
