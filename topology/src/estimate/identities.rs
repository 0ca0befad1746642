//! Bounds what one client identity can claim. Its error ratio on a path, and the utilization that it reports for a
//! destination, are kept within the range that the other identities report. It is ignored while its latency is far above theirs.

use std::time::Duration;

use super::model::{Sample, Trust};
use crate::flat_map::FlatMap;
use crate::names::Locality;

/// The time constant with which reports are forgotten.
const MEMORY: Duration = Duration::from_secs(5);
/// An identity is a witness while it has this many recent calls.
const WITNESS: f64 = 1.0;
/// A trusted identity with this many recent calls needs no second witness.
const SOLE_WITNESS: f64 = 20.0;
/// The margin for chance, in square roots of events: three standard deviations of a Poisson count.
const CHANCE: f64 = 1.5;
const FORGOTTEN: f64 = 0.01;

/// The recent reports of each identity about one service port.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Identities {
    /// Errors and latency, by source and destination.
    paths: FlatMap<(Locality, Locality), [Levels; 2]>,
    utilization: FlatMap<Locality, Levels>,
    aged: Duration,
}

impl Identities {
    pub(super) fn bound(&mut self, source: &Locality, destination: &Locality, reported: Sample) -> Sample {
        let mut sample = reported;
        if reported.trust == Trust::Unchecked {
            return sample;
        }
        let [errors, latency] = self.paths.get_or_insert_with(&(source.clone(), destination.clone()), Default::default);
        let finished = reported.succeeded.saturating_add(reported.failed);
        sample.failed = errors.bound_count(&reported, reported.failed, finished as f64).min(finished);
        sample.succeeded = finished - sample.failed;
        let rate = reported.issued as f64 / reported.interval.as_secs_f64().max(f64::EPSILON);
        // Calls in progress are too few to stand in for another identity's, so they are only compared.
        latency.bound(&reported, reported.in_progress as f64, rate.min(1e9));
        if let Some(utilization) = reported.utilization {
            let (levels, calls) =
                (self.utilization.get_or_insert_with(destination, Levels::default), finished.max(1) as f64);
            sample.utilization = Some(levels.bound(&reported, utilization * calls, calls) / calls);
        }
        sample
    }

    /// Whether `identity` reports a latency that the others clearly contradict. Its reports are then left out.
    pub(super) fn is_contradicted(&self, source: &Locality, destination: &Locality, identity: u64) -> bool {
        let level = || self.paths.get(&(source.clone(), destination.clone()))?[1].0.get(&identity);
        !self.paths.is_empty() && level().is_some_and(|level| level.contradicted)
    }

    pub(super) fn age(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.aged, now));
        let kept = (-elapsed.div_duration_f64(MEMORY)).exp();
        self.paths.retain(|_, [errors, latency]| errors.age(kept) | latency.age(kept));
        self.utilization.retain(|_, levels| levels.age(kept));
    }
}

/// Events per call, by identity.
#[derive(Debug, Clone, PartialEq, Default)]
struct Levels(FlatMap<u64, Level>);

#[derive(Debug, Clone, PartialEq, Default)]
struct Level {
    events: f64,
    calls: f64,
    trusted: bool,
    /// Whether it has been above all others beyond chance, and is still above them.
    contradicted: bool,
    /// The fraction of an event that rounding left over.
    remainder: f64,
}

impl Levels {
    /// Records `events` among `calls`, and returns how many of them count.
    fn bound(&mut self, sample: &Sample, events: f64, calls: f64) -> f64 {
        let own = self.0.get_or_insert_with(&sample.identity, Level::default);
        (own.events, own.calls, own.trusted) = (own.events + events, own.calls + calls, sample.trust == Trust::Trusted);
        let (level, trusted) = (own.events / own.calls, own.trusted);
        let at_least = (own.events.sqrt() - CHANCE).max(0.0).powi(2) / own.calls;
        let was_contradicted = std::mem::take(&mut own.contradicted);
        let witnesses = || {
            let others = self.0.iter().filter(|(identity, _)| **identity != sample.identity);
            others.map(|(_, other)| other).filter(|other| other.calls >= WITNESS)
        };
        if trusted || !(witnesses().nth(1).is_some() || witnesses().any(|it| it.trusted && it.calls >= SOLE_WITNESS)) {
            return events;
        }
        let levels = || witnesses().map(|other| other.events / other.calls);
        let (lowest, highest) = (levels().fold(f64::INFINITY, f64::min), levels().fold(0.0, f64::max));
        if level > highest {
            let together = witnesses().fold((0.0_f64, 0.0), |sum, other| (sum.0 + other.events, sum.1 + other.calls));
            let contradicted = was_contradicted || (together.0.sqrt() + CHANCE).powi(2) / together.1 < at_least;
            self.0.get_or_insert_with(&sample.identity, Level::default).contradicted = contradicted;
            events * highest / level
        } else if level < lowest {
            lowest * calls
        } else {
            events
        }
    }

    fn bound_count(&mut self, sample: &Sample, events: u64, calls: f64) -> u64 {
        let bounded = self.bound(sample, events as f64, calls);
        let remainder = &mut self.0.get_or_insert_with(&sample.identity, Level::default).remainder;
        let total = bounded + *remainder;
        *remainder = total.fract();
        total as u64
    }

    /// Returns whether anything is left.
    fn age(&mut self, kept: f64) -> bool {
        self.0.retain(|_, level| {
            (level.events, level.calls) = (level.events * kept, level.calls * kept);
            level.events.max(level.calls) > FORGOTTEN
        });
        !self.0.is_empty()
    }
}
