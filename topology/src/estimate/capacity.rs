//! What one destination's endpoints can carry: learned from overload, or from the utilization that they report.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::STEP;
use super::endpoints::Generation;
use super::model::{Destination, Sample};
use super::parameters::P;
use super::slots::{SECOND, SLOTS, Slot, Slots};
use super::stored::{Stored, is_default};
use crate::feedback::{CapacitySource, Estimate};

/// A rate is sustained if it holds for this many slots.
const SUSTAINED: usize = 2 * SECOND;
/// A rate is carried without trouble if it holds for this many slots.
const CARRIED: usize = 5 * SECOND;
/// Successes collapse in deep overload, so one overload lowers the estimate to no less than this fraction.
const LARGEST_FALL: f64 = 0.7;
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
    learned: Option<Measured>,
    /// Whether the learned figure is only a rate that was carried, and was not seen to be the limit.
    #[serde(rename = "collapsed")]
    provisional: bool,
    /// When utilization last gave a capacity.
    #[serde(default, skip_serializing_if = "is_default")]
    reported_at: Duration,
    /// The reports since the last step.
    #[serde(default, skip_serializing_if = "is_default")]
    pending: Slot,
    /// With the number of the newest.
    #[serde(default, skip_serializing_if = "is_default")]
    slots: (Slots, u64),
    /// The highest success rate per endpoint that was carried without trouble.
    #[serde(default, skip_serializing_if = "is_default")]
    proven: Option<Measured>,
    /// Moving averages of successes per endpoint, of utilization, and of the calls that reported it.
    #[serde(default, skip_serializing_if = "is_default")]
    smoothed: [f64; 3],
}

/// Whether overload can explain a destination's trouble.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pressure {
    /// Whether its load has lately been near the highest that it carried.
    pub(super) near_peak: bool,
    /// Whether that load was also more than it is known to carry.
    pub(super) unproven: bool,
    /// Whether a learned capacity says that it is too much.
    pub(super) predicted: bool,
    /// Its load in the last second, as a fraction of the most that it has served.
    pub(super) latest: f64,
    /// The fraction of that load that it served, if it seems to have been at its limit.
    pub(super) fits: Option<f64>,
}

/// Calls per second and endpoint.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Measured {
    per_endpoint: f64,
    at: Duration,
    generation: Generation,
}

impl Stored for Capacity {
    fn stored(&self) -> Self {
        Self {
            estimate: self.estimate,
            learned: self.learned.clone(),
            provisional: self.provisional,
            ..Self::default()
        }
    }
}

impl Capacity {
    pub(super) fn record(&mut self, sample: &Sample) {
        // A client that could not report for a while sends all of it at once.
        let seconds = sample.interval.as_secs_f64().max(1.0);
        let (issued, succeeded) = (sample.issued as f64 / seconds, sample.succeeded as f64 / seconds);
        let utilization = sample.utilization.filter(|it| it.is_finite() && *it >= 0.0);
        let (reporting, utilization) = utilization.map_or((0.0, 0.0), |it| (succeeded, succeeded * it));
        self.pending.add(&Slot {
            issued,
            succeeded,
            failed: sample.failed as f64 / seconds,
            reporting,
            utilization,
            ..Slot::default()
        });
    }

    /// `troubled`: some path to the destination is not healthy. `relieved`: one did better when its load was reduced.
    pub(super) fn step(
        &mut self,
        destination: &Destination,
        usual_errors: f64,
        troubled: bool,
        relieved: bool,
        now: Duration,
    ) {
        let pending = std::mem::take(&mut self.pending);
        let number = slot_number(now);
        let previous = std::mem::replace(&mut self.slots.1, number);
        let new = number.saturating_sub(previous).min(if self.slots.0.is_empty() { 1 } else { SLOTS as u64 }) as usize;
        let unused = pending == Slot::default() && self.slots.0.newest_first().all(|slot| slot.issued == 0.0);
        if destination.weight <= 0.0 || (unused && self.estimate.is_none()) {
            self.slots.0 = Slots::default();
            return;
        }
        let slots = &mut self.slots.0;
        let empty = Slot {
            remote: destination.remote_load,
            weight: destination.weight,
            usual_errors,
            troubled,
            ..Slot::default()
        };
        (0..new).for_each(|_| slots.push(empty));
        if pending != Slot::default() {
            slots.add(&pending, SECOND);
        }
        for measured in [&mut self.learned, &mut self.proven] {
            measured.take_if(|it| now > it.at + EXPIRY || it.generation.is_replaced_by(&destination.endpoints));
        }
        if number / SECOND as u64 != previous / SECOND as u64 {
            self.prove(destination, now);
        }
        if relieved && self.peak(Slot::served) > 0.0 {
            self.learn(destination, now);
        }
        let learned = self.learned.as_ref().map(|learned| {
            let doubling = if self.provisional { P.doubling.0 } else { P.doubling.1 };
            let risen =
                learned.per_endpoint * (1.0 + now.saturating_sub(learned.at).div_duration_f64(doubling).powi(2));
            Estimate::new(risen.max(self.proven.as_ref().map_or(0.0, |it| it.per_endpoint)), CapacitySource::Learned)
        });
        let reported = self.by_utilization(new, now);
        self.publish(learned.into_iter().chain(reported).min_by(|a, b| a.per_endpoint.total_cmp(&b.per_endpoint)));
    }

    /// The complete slots, newest first.
    fn complete(&self) -> impl Iterator<Item = Slot> {
        self.slots.0.newest_first().skip(SECOND - 1)
    }

    fn prove(&mut self, destination: &Destination, now: Duration) {
        if self.complete().take(CARRIED).filter(|slot| !slot.troubled).count() < CARRIED {
            return;
        }
        let per_endpoint = self.complete().take(CARRIED).map(|slot| slot.served()).sum::<f64>() / CARRIED as f64;
        if self.proven.as_ref().is_none_or(|it| per_endpoint >= it.per_endpoint) {
            self.proven = Some(Measured { per_endpoint, at: now, generation: Generation::of(&destination.endpoints) });
        }
    }

    /// The highest sustained value of `of`. Just after endpoints come or go, reports still count the calls of the old ones.
    fn peak(&self, of: impl Fn(&Slot) -> f64) -> f64 {
        let slots: Vec<Slot> = self.complete().collect();
        let steady =
            slots.windows(SUSTAINED + SECOND).filter(|slots| slots[slots.len() - 1].weight < 1.5 * slots[0].weight);
        steady.map(|slots| slots[..SUSTAINED].iter().map(&of).sum::<f64>()).fold(0.0, f64::max) / SUSTAINED as f64
    }

    /// How its recent load compares with what it, and `all` of the service's destinations, are known to carry. A path that
    /// flaps also fails and recovers in turn, but at a load that it has carried before. `offered` is one source's calls per
    /// second, which may be too recent to show in the slots. It is too high just after a report.
    pub(super) fn pressure<'a>(&self, offered: f64, all: impl Iterator<Item = &'a Self>) -> Pressure {
        let Some(Slot { weight, remote, .. }) = self.slots.0.newest_first().next() else {
            return Pressure::default();
        };
        let proven = |capacity: &Self| capacity.proven.as_ref().map_or(0.0, |it| it.per_endpoint);
        let (load, served) =
            (self.peak(Slot::load).max((offered / P.unproven_load + remote) / weight), self.peak(Slot::served));
        // The peak of a steady load is about two standard deviations above its mean.
        let chance = 2.0 * deviation(load, weight);
        let near_peak = load * P.unproven_load >= proven(self) && 2.0 * load >= all.map(proven).fold(0.0, f64::max);
        let predicted = near_peak && self.learned.as_ref().is_some_and(|it| load * P.unproven_load >= it.per_endpoint);
        let unproven = predicted || (near_peak && load - chance >= P.unproven_load * proven(self));
        let fits = (predicted || (unproven && served < load - chance)).then_some((served / load).min(1.0));
        let latest = self.complete().take(SECOND).map(|slot| slot.load()).sum::<f64>() / SECOND as f64 / served;
        Pressure { near_peak, unproven, predicted, latest, fits }
    }

    fn learn(&mut self, destination: &Destination, now: Duration) {
        let least = self.learned.as_ref().map_or(0.0, |learned| learned.per_endpoint * LARGEST_FALL);
        let served = self.peak(Slot::served);
        let saturated =
            self.peak(|slot| if slot.load() >= P.unproven_load * slot.served() { slot.served() } else { 0.0 });
        // Several sources may be relieved of the same overload, which confirms nothing.
        let is_first = self.learned.as_ref().is_none_or(|it| self.provisional && now < it.at + P.window);
        let collapsed = self.peak(|slot| f64::from(slot.load() >= served && slot.served() < served / 2.0)) >= 1.0;
        self.provisional = is_first && (collapsed || saturated < LARGEST_FALL * served);
        let generation = Generation::of(&destination.endpoints);
        self.learned = Some(Measured {
            per_endpoint: (served - deviation(served, destination.weight)).max(served / 2.0).max(least),
            at: now,
            generation,
        });
    }

    pub(super) fn forget(&mut self) {
        (self.estimate, self.learned) = (None, None);
    }

    /// Smooths the `new` complete slots in.
    fn by_utilization(&mut self, new: usize, now: Duration) -> Option<Estimate> {
        let before = self.smoothed;
        let mut smoothed = before;
        for slot in self.complete().take(new).filter(|slot| slot.reporting > 0.0) {
            let newest = [slot.served(), slot.utilization / slot.reporting, slot.reporting];
            smoothed =
                std::array::from_fn(|i| smoothed[i] + (newest[i] - smoothed[i]) * STEP.as_secs_f64() / SMOOTHING);
        }
        self.smoothed = smoothed;
        let [rate, utilization, calls] = smoothed;
        if smoothed != before && utilization >= LEAST_UTILIZATION && calls * SMOOTHING >= LEAST_CALLS {
            self.reported_at = now;
            return Some(Estimate::new(rate / utilization, CapacitySource::Reported));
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
        slot_number(now.saturating_sub(REPORT_EXPIRY)) <= self.slots.1
    }

    pub(super) fn resume(&mut self, now: Duration) {
        self.slots.1 = slot_number(now);
        self.reported_at = now;
        self.learned.iter_mut().for_each(|learned| learned.at = learned.at.min(now));
    }
}

/// The standard deviation of a sustained `rate` per endpoint, for endpoints of this total `weight`.
fn deviation(rate: f64, weight: f64) -> f64 {
    (rate / weight * SECOND as f64 / SUSTAINED as f64).sqrt()
}

fn slot_number(now: Duration) -> u64 {
    (now.as_millis() / STEP.as_millis()) as u64
}
