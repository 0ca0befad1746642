//! Pools the evidence of many services about one destination, so that a zone's fault is also found where each service is
//! too quiet to show it. The experiment is the same as for one service: a suspicion, a trial, and a return in steps.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Estimator;
use super::counts::{Counts, Signal};
use super::model::{Evidence, PathState};
use super::parameters::*;
use super::path::Path;
use crate::feedback::Mode;
use crate::flat_map::FlatMap;
use crate::names::Locality;

/// The strength of a pooled suspicion or verdict. Either moves many services, so it needs more than one service's verdict.
const STRENGTH: f64 = 2.0 * VERDICT;
/// The most that one service adds to a strength, or takes from it. So no single team's fault moves the others.
const VOTE: f64 = STRENGTH / 5.0;
/// The rise in error ratio that the pooled tests look for. Quiet services cannot show a smaller one in time.
const GAP: f64 = 0.1;
/// The fraction of its share that a zone gets in its first test.
const FIRST_TEST: f64 = 0.05;

/// What the services of one cluster's clients show about each zone. Pass it to their estimators in
/// [`Context::zones`](super::Context::zones).
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Zones {
    zones: FlatMap<Locality, Zone>,
    stepped: Option<u64>,
}

/// A zone that is in trouble, or was lately.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Zone {
    pub(super) state: PathState,
    pub(super) evidence: Evidence,
    /// The fraction of its share that it keeps.
    kept: f64,
    /// When `state` or `kept` last changed.
    since: Duration,
    /// How long it is then left as it is.
    wait: Duration,
}

/// A path that follows the state of its zone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Covered {
    pub(super) zone: Zone,
    pub(super) since: Duration,
    pub(super) share_before: f64,
    pub(super) is_enforced: bool,
}

impl Covered {
    pub(super) fn cap(&self) -> Option<f64> {
        self.is_enforced.then_some(self.share_before * self.zone.kept)
    }
}

/// The evidence of one service about one destination, or the sum over services.
#[derive(Debug, Clone, Copy, Default)]
struct Vote {
    /// The strength with which it fails more than usual.
    unusual: f64,
    /// The strength with which it fails more than the other side of a trial.
    worse: f64,
    /// Its calls, and those that they are compared with.
    calls: Counts,
    usual: Counts,
    other: Counts,
}

impl Vote {
    fn add(&mut self, vote: &Self, most: f64) {
        self.unusual += vote.unusual.clamp(-most, most);
        self.worse += vote.worse.clamp(-most, most);
        (self.calls, self.usual, self.other) =
            (self.calls + vote.calls, self.usual + vote.usual, self.other + vote.other);
    }
}

/// The strength with which `calls` fail more than those that are `usual`.
fn unusual(calls: Counts, usual: Counts) -> f64 {
    let usual = usual.errors();
    calls.favors(Signal::Errors, usual, usual + GAP)
}

/// Whether the path's own recent calls show that it works.
pub(super) fn is_contradicted(path: &Path, service: Counts, now: Duration) -> bool {
    unusual(path.history.since(now.saturating_sub(2 * PERSISTENCE)), path.usual(service)) <= -DECISION
}

/// The strength with which failures fall `here` rather than `there`, beyond what the numbers of calls explain.
fn worse(here: Counts, there: Counts, usual: f64) -> f64 {
    let (ratio, part) = (1.0 + GAP / usual.max(ERROR_GAP), here.finished / (here.finished + there.finished));
    let strength = here.failed * ratio.ln() - (here.failed + there.failed) * (1.0 + (ratio - 1.0) * part).ln();
    if there.finished > 0.0 { strength } else { 0.0 }
}

impl Zones {
    /// Evaluates the estimators of all services, each with its ports, at most once a second. Returns whether the state
    /// of a zone has changed: all estimators must then be stepped.
    pub fn step<'a, Ports>(&mut self, services: impl IntoIterator<Item = Ports>, now: Duration) -> bool
    where
        Ports: IntoIterator<Item = &'a Estimator>,
    {
        if self.stepped.replace(now.as_secs()) == Some(now.as_secs()) {
            return false;
        }
        let mut pooled: BTreeMap<&Locality, Vote> = BTreeMap::new();
        for ports in services {
            let mut own: BTreeMap<&Locality, Vote> = BTreeMap::new();
            ports.into_iter().for_each(|estimator| self.collect(estimator, &mut own, now));
            own.into_iter().for_each(|(to, vote)| pooled.entry(to).or_default().add(&vote, VOTE));
        }
        let mut changed = false;
        let suspects = pooled.iter().filter(|(_, vote)| vote.unusual >= STRENGTH).map(|(to, _)| *to);
        for to in suspects.chain(self.zones.keys()).cloned().collect::<Vec<_>>() {
            if let Some(next) = self.next(&to, pooled.get(&to).copied().unwrap_or_default(), now) {
                self.zones.insert(to, next);
                changed = true;
            }
        }
        self.zones.retain(|_, zone| zone.state != PathState::Healthy || now < zone.since + zone.wait + WINDOW);
        changed
    }

    /// Adds one port's evidence to `votes`.
    fn collect<'a>(&self, estimator: &'a Estimator, votes: &mut BTreeMap<&'a Locality, Vote>, now: Duration) {
        for source in estimator.sources.values().filter(|_| estimator.modes.degraded != Mode::Off) {
            for (to, path) in source.paths.iter().filter(|(to, _)| to.zone.is_some()) {
                let zone = self.zones.get(to);
                let state = zone.map_or(PathState::Healthy, |zone| zone.state);
                let horizon = if state == PathState::Healthy { 2 * PERSISTENCE } else { WINDOW };
                // Earlier reports span the last change of shares.
                let settled = zone.map_or(Duration::ZERO, |zone| zone.since + REPORTED);
                let from = settled.max(now.saturating_sub(horizon));
                let (calls, usual) =
                    (path.history.since(from), path.history.before(horizon.as_secs() as usize, Counts::default()));
                let mut vote = Vote { unusual: unusual(calls, usual), calls, usual, ..Vote::default() };
                if let Some(avoided) = &path.avoided {
                    // A service that has just found the fault by itself no longer has calls there.
                    let found = matches!(avoided.evidence, Evidence::Errors { .. }) && avoided.cap() == 0.0;
                    if !found || now > avoided.since + WINDOW || state > PathState::Suspect {
                        continue;
                    }
                    (vote.unusual, vote.worse, vote.calls) = (VOTE, VOTE, avoided.bad);
                } else if state == PathState::Suspect && path.covered.is_some() {
                    let others = source.paths.iter().filter(|(other, path)| *other != to && path.avoided.is_none());
                    vote.other = others.map(|(_, path)| path.history.since(from)).sum();
                    vote.worse = worse(calls.at_best(), vote.other.at_worst(), usual.errors());
                }
                votes.entry(to).or_default().add(&vote, f64::INFINITY);
            }
        }
    }

    /// The zone's new state, if it changes.
    fn next(&self, to: &Locality, vote: Vote, now: Duration) -> Option<Zone> {
        let against = |reference| vote.calls.against(reference, Signal::Errors).evidence();
        let (evidence, kept, wait) = (against(vote.usual), 1.0 - LARGEST_TRIAL, PERSISTENCE + REPORTED);
        let suspect = Zone { state: PathState::Suspect, evidence, kept, since: now, wait };
        let mut others = self.zones.iter().filter(|(other, _)| *other != to && other.region == to.region);
        let is_new = vote.unusual >= STRENGTH && others.all(|(_, zone)| zone.state == PathState::Healthy);
        let Some(zone) = self.zones.get(to) else { return is_new.then_some(suspect) };
        let then = |state, kept, wait| Some(Zone { state, kept, since: now, wait, evidence: zone.evidence });
        let (waited, overdue) = (now >= zone.since + zone.wait, now >= zone.since + WINDOW);
        match zone.state {
            PathState::Suspect if vote.unusual <= -DECISION => then(PathState::Healthy, 1.0, Duration::ZERO),
            PathState::Suspect if vote.worse <= -DECISION || overdue => then(PathState::Healthy, 1.0, PATIENCE),
            PathState::Suspect if waited && vote.worse >= STRENGTH && vote.unusual > 0.0 => {
                Some(Zone { evidence: against(vote.other), ..then(PathState::Degraded, 0.0, WINDOW)? })
            }
            // The calls that raised the suspicion may include some from before the fault.
            PathState::Suspect if vote.calls.fails_altogether() && !zone.evidence.is_outage() => {
                Some(Zone { evidence, ..*zone })
            }
            PathState::Degraded if waited => then(PathState::Recovering, FIRST_TEST, 3 * PERSISTENCE),
            PathState::Recovering if vote.unusual >= DECISION => then(PathState::Degraded, 0.0, 2 * PATIENCE),
            PathState::Recovering if waited && (vote.unusual <= -DECISION || (overdue && vote.unusual <= 0.0)) => {
                match zone.kept * GROWTH {
                    1.0.. => then(PathState::Healthy, 1.0, Duration::ZERO),
                    kept => then(PathState::Recovering, kept, zone.wait),
                }
            }
            PathState::Healthy if waited && is_new => Some(suspect),
            _ => None,
        }
    }

    /// Whether no zone is in trouble.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        self.zones.values().all(|zone| zone.state == PathState::Healthy)
    }

    /// The state of `destination`, unless it is healthy.
    pub(super) fn order(&self, destination: &Locality) -> Option<&Zone> {
        self.zones.get(destination).filter(|zone| zone.state != PathState::Healthy)
    }
}
