//! What one destination's endpoints can carry: proven by calls, learned from overload, or derived from their utilization.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::STEP;
use super::counts::Counts;
use super::endpoints::Generation;
use super::model::{Destination, Sample};
use super::parameters::*;
use super::queue::Queue;
use crate::feedback::{CapacitySource, Estimate};

/// A load is proven once it has been carried for this long without trouble. Displaced calls need a whole window.
const CARRIED: Duration = Duration::from_secs(5);
/// The factor by which load must exceed what is proven before overload is the likely cause of a symptom.
const UNPROVEN: f64 = 1.2;
/// Successes collapse in deep overload, so one overload lowers the estimate to no less than this fraction.
const LARGEST_FALL: f64 = 0.7;
/// The time in which a learned capacity doubles: after one overload, and after more. Each costs a few seconds of queueing.
const DOUBLING: (Duration, Duration) = (Duration::from_secs(240), Duration::from_secs(2400));
const EXPIRY: Duration = Duration::from_secs(3600);
/// The time constant of the success rate.
const SUSTAINED: Duration = Duration::from_millis(1500);
/// The time constant of reported utilization, which lags behind the load.
const SMOOTHING: Duration = Duration::from_secs(5);
/// Below this utilization no error is due to load.
const SATURATED: f64 = 0.95;
/// Lower utilization is mostly idle overhead.
const LEAST_UTILIZATION: f64 = 0.15;
/// The least number of calls, within the smoothing time, from which utilization is believed.
const LEAST_CALLS: f64 = 20.0;
/// For how long a capacity from utilization is kept without new reports.
const REPORT_EXPIRY: Duration = Duration::from_secs(120);
/// An estimate is published again when it has changed by this fraction.
const DEAD_BAND: f64 = 0.05;

/// The capacity of one destination, from the calls of all of this cluster's clients. Rates are per second and endpoint.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Capacity {
    pub(super) estimate: Option<Estimate>,
    learned: Option<Learned>,
    /// Whether the learned figure rests on one overload.
    #[serde(rename = "collapsed")]
    provisional: bool,
    /// While it is stored: the age of a reported estimate, which a restart must not renew.
    age: Duration,
    pub(super) measured: Measured,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Learned {
    per_endpoint: f64,
    at: Duration,
    generation: Generation,
}

/// What does not survive a restart. A time beside a rate says since when that holds.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Measured {
    at: Duration,
    /// The endpoints' weight, and when that last fell.
    weight: (f64, Duration),
    pub(super) load: f64,
    /// Whether a failover has overloaded it, and it has been in trouble since. Its own callers' retries can keep that up.
    #[serde(default)]
    pub(super) is_overrun: bool,
    #[serde(default)]
    pub(super) queue: Queue,
    /// The least load in each part of the time that a proof takes, newest first, and when the newest began.
    carried: ([f32; 5], Duration),
    proven: (f64, Duration),
    /// Its mean load without trouble, and the seconds that this covers. The baselines of its paths are of the same time.
    pub(super) usual: (f64, f64),
    /// The calls served, their moving average, and its recent maximum.
    latest: f64,
    served: f64,
    best: (f64, Duration),
    /// The calls that have reported utilization since the last step, and its sum over them.
    pending: (f64, f64),
    /// Moving averages of the calls served and of utilization, and when they were updated.
    reported: (f64, f64, Duration),
}

/// What this cluster's sources send to one destination.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Inflow {
    /// Calls per second: by their shares, and as reported.
    pub(super) planned: f64,
    pub(super) calls: Counts,
    /// Whether limits have moved some of them there, and whether it has had no room for more of those.
    pub(super) is_displaced: bool,
    pub(super) is_held: bool,
    /// The service's usual error ratio: answers such as NOT_FOUND are served calls too.
    pub(super) usual_errors: f64,
    /// Whether some path to it is not healthy.
    pub(super) troubled: bool,
    /// Whether an overload has just ended at a lower share.
    pub(super) relieved: bool,
}

impl Capacity {
    pub(super) fn record(&mut self, sample: &Sample) {
        if let Some(utilization) = sample.utilization.filter(|it| it.is_finite() && *it >= 0.0) {
            let (calls, sum) = &mut self.measured.pending;
            (*calls, *sum) = (*calls + sample.succeeded as f64, *sum + sample.succeeded as f64 * utilization);
        }
    }

    pub(super) fn step(&mut self, destination: &Destination, inflow: Inflow, now: Duration) {
        let (reporting, utilization) = std::mem::take(&mut self.measured.pending);
        if destination.weight <= 0.0 {
            // What its endpoints have carried still sizes the steps to the localities that take over.
            let proven = Some(self.measured.proven).filter(|(_, at)| now <= *at + EXPIRY).unwrap_or_default();
            self.measured = Measured { at: now, proven, ..Measured::default() };
            return;
        }
        // Other clusters' calls are taken to fare like ours.
        let served = |usual_errors: f64| {
            let served = (inflow.calls.succeeded() / (1.0 - usual_errors.min(0.95))).min(inflow.calls.finished);
            let ratio = if inflow.calls.issued > 0.0 { (served / inflow.calls.issued).min(1.0) } else { 1.0 };
            (served + destination.remote_load * ratio) / destination.weight
        };
        self.measured.step(destination, &inflow, served(inflow.usual_errors), now);
        self.learned.take_if(|it| now > it.at + EXPIRY || it.generation.is_replaced_by(&destination.endpoints));
        if inflow.relieved && self.measured.best.0 > 0.0 {
            self.learn(destination, now);
        }
        let learned = self.learned.as_ref().map(|learned| {
            let doubling = if self.provisional { DOUBLING.0 } else { DOUBLING.1 };
            let risen = 1.0 + now.saturating_sub(learned.at).div_duration_f64(doubling).powi(2);
            Estimate::new((learned.per_endpoint * risen).max(self.proven()), CapacitySource::Learned)
        });
        let (rate, level, at) = &mut self.measured.reported;
        let mut reported =
            self.estimate.filter(|it| it.source == CapacitySource::Reported && now < *at + REPORT_EXPIRY);
        if reporting > 0.0 {
            let weight = now.saturating_sub(*at).min(SUSTAINED).div_duration_f64(SMOOTHING);
            let newest = utilization / reporting;
            *rate += (served(if newest < SATURATED { 1.0 } else { inflow.usual_errors }) - *rate) * weight;
            (*level, *at) = (*level + (newest - *level) * weight, now);
            let is_believed =
                *level >= LEAST_UTILIZATION && *rate * destination.weight * SMOOTHING.as_secs_f64() >= LEAST_CALLS;
            reported = is_believed.then(|| Estimate::new(*rate / *level, CapacitySource::Reported)).or(reported);
        }
        let new = learned.into_iter().chain(reported).min_by(|a, b| a.per_endpoint.total_cmp(&b.per_endpoint));
        let is_close = self.estimate.zip(new).is_some_and(|(old, new)| {
            old.source == new.source && (new.per_endpoint - old.per_endpoint).abs() <= DEAD_BAND * old.per_endpoint
        });
        self.estimate = if is_close { self.estimate } else { new };
    }

    fn learn(&mut self, destination: &Destination, now: Duration) {
        // The peak of a steady rate is about one standard deviation above its mean.
        let best = self.measured.best.0;
        let best = (best - (best / destination.weight / 2.0).sqrt()).max(best / 2.0);
        let per_endpoint = best.max(self.learned.as_ref().map_or(0.0, |it| it.per_endpoint * LARGEST_FALL));
        // Several sources may be relieved of the same overload, which confirms nothing.
        self.provisional = self.learned.as_ref().is_none_or(|it| self.provisional && now < it.at + WINDOW);
        self.learned = Some(Learned { per_endpoint, at: now, generation: Generation::of(&destination.endpoints) });
        // The end of an outage can pass for one overload, so only a second lowers the load that was carried before.
        if !self.provisional {
            self.measured.proven.0 = self.proven().min(per_endpoint);
        }
    }

    pub(super) fn served(&self) -> f64 {
        self.measured.served.max(self.measured.latest)
    }

    pub(super) fn is_learned(&self) -> bool {
        self.learned.is_some()
    }

    /// The highest load that it has carried without trouble.
    pub(super) fn proven(&self) -> f64 {
        self.measured.proven.0
    }

    /// Whether its load is more than it has carried, or near what overloaded it.
    pub(super) fn is_unproven(&self) -> bool {
        self.least_load() >= UNPROVEN * self.proven()
            || self.learned.as_ref().is_some_and(|learned| UNPROVEN * self.measured.load >= learned.per_endpoint)
    }

    /// Whether its load, with so many `more` calls a second, is above its best recent success rate.
    pub(super) fn exceeds_best(&self, more: f64) -> bool {
        self.least_load() + more / self.measured.weight.0 > self.measured.best.0
    }

    /// Its load without what chance may have added.
    fn least_load(&self) -> f64 {
        self.measured.load - (self.measured.load / self.measured.weight.0).sqrt()
    }

    pub(super) fn forget(&mut self) {
        (self.estimate, self.learned) = (None, None);
    }

    /// Whether it was stepped or resumed lately.
    pub(super) fn is_recent(&self, now: Duration) -> bool {
        now <= self.measured.at + REPORT_EXPIRY
    }

    /// What survives a restart.
    pub(super) fn stored(&self) -> Value {
        let mut stored = json!({"estimate": self.estimate, "learned": self.learned, "collapsed": self.provisional});
        if self.estimate.is_some_and(|it| it.source == CapacitySource::Reported) {
            stored["age"] = json!(self.measured.at.saturating_sub(self.measured.reported.2).max(self.age));
        }
        stored
    }

    pub(super) fn resume(&mut self, now: Duration) {
        (self.measured.at, self.measured.carried.1) = (now, now);
        self.measured.reported.2 = now.saturating_sub(std::mem::take(&mut self.age));
        self.learned.iter_mut().for_each(|learned| learned.at = learned.at.min(now));
    }
}

impl Measured {
    fn step(&mut self, destination: &Destination, inflow: &Inflow, served: f64, now: Duration) {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.at, now));
        self.weight = (destination.weight, if destination.weight < self.weight.0 { now } else { self.weight.1 });
        self.load = (inflow.planned + destination.remote_load) / destination.weight;
        self.is_overrun = inflow.troubled && (self.is_overrun || inflow.is_held);
        self.queue.step(inflow.calls, inflow.usual_errors, elapsed, now);
        // Just after endpoints go, reports still count their calls.
        if now >= self.weight.1 + SUSTAINED {
            self.latest = served;
            self.served += (served - self.served) * elapsed.div_duration_f64(SUSTAINED).min(1.0);
        }
        if self.served >= self.best.0 || now > self.best.1 + WINDOW {
            self.best = (self.served, now);
        }
        if !inflow.troubled && !elapsed.is_zero() {
            let (elapsed, (mean, covered)) = (elapsed.min(REPORTED).as_secs_f64(), &mut self.usual);
            *covered = (*covered + elapsed).min(MEMORY.as_secs_f64());
            *mean += (self.load - *mean) * elapsed / *covered;
        }
        let (loads, since) = &mut self.carried;
        loads[0] = if inflow.troubled { 0.0 } else { loads[0].min(self.load as f32) };
        let part = if inflow.is_displaced { WINDOW } else { CARRIED } / loads.len() as u32;
        if now + STEP / 2 >= *since + part {
            let least = f64::from(loads.iter().copied().fold(f32::MAX, f32::min));
            if least >= self.proven.0 || (least > 0.0 && now > self.proven.1 + EXPIRY) {
                self.proven = (least, now);
            }
            loads.rotate_right(1);
            (loads[0], *since) = (self.load as f32, now);
        }
    }
}
