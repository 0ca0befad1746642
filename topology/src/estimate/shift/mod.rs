//! A shift: moves calls from the paths that have a symptom to those that do better in the same seconds.
//!
//! Clients pick a locality at random, so all sides get the same mix of callers, methods and shared faults. A shift only caps
//! shares, and the planner sends the rest to the nearest paths without a cap. So a path has one of three roles:
//!
//! * An *origin* had calls and has the symptom.
//! * A *receiver* has no cap. It gets a trial, and then a step for as long as it does better.
//! * A *sampled* path was as bad as the origins, or is avoided. It keeps a few calls, and becomes a receiver if they do better.

mod roles;
mod sides;
mod steps;
mod streams;
mod symptom;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::sides::ByCaller;
pub(super) use self::sides::is_partial;
use self::streams::OpenCalls;
use super::STEP;
use super::counts::{Comparison, Counts, Signal};
use super::history::Symptom;
use super::model::Evidence;
use super::parameters::*;
use super::path::{Path, PathMap};
use super::scope::Scope;
use crate::flat_map::FlatMap;
use crate::names::Locality;

/// The calls per second that a trial spares the symptom. That many show a difference in one or two reports.
const TRIAL_SAMPLE: f64 = 20.0;
/// The origins' calls that are left in one step.
const REMAINDER: f64 = 0.1;
/// The fraction of a source's calls that keep comparing other regions after a tie.
const FAR_SAMPLE: f64 = 0.003;
/// The same in calls per second, while most calls fail. Fewer would miss their recovery for long.
const LEAST_SAMPLE: f64 = 1.0;

/// A running shift.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Shift {
    /// What started it, at the worst that was seen.
    pub(super) symptom: Symptom,
    pub(super) began: Duration,
    /// Since when each origin has had it.
    pub(super) origins: FlatMap<Locality, Duration>,
    pub(super) sampled: FlatMap<Locality, Sampled>,
    shares_before: FlatMap<Locality, f64>,
    /// The fraction of the source's calls that it moves to the receivers.
    moved: f64,
    /// When the last trial began. Earlier calls had other receivers, or none.
    trial_began: Duration,
    /// The steps since then, and the sum of their strengths.
    pub(super) steps: u32,
    evidence: f64,
    /// Whether the origins still failed more when half of their calls had left.
    pub(super) confirmed: bool,
    /// Each caller's calls on the origins during the trial.
    #[serde(default)]
    tried: ByCaller,
    /// The comparison behind the last step.
    compared: Option<Comparison>,
    /// Whether only some callers have the errors, as with a quota.
    pub(super) is_partial: bool,
    /// Whether other paths have had the symptom without getting its calls, which no overload explains.
    pub(super) is_shared: bool,
    open: OpenCalls,
    /// While slowness recurs, the usual duration of the origins' calls, with those below their callers' minimums.
    #[serde(default)]
    usual: f64,
    /// Whether the origins' calls have queued, and those of them that had not carried such a load before.
    pub(super) queued: bool,
    pub(super) overloaded: BTreeSet<Locality>,
    /// The source's calls per second at its start.
    pub(super) rate: f64,
}

/// A path that a shift keeps comparing.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Sampled {
    pub(super) since: Duration,
    share: f64,
    /// Whether it gets a trial, because it is avoided and may now be the better one.
    on_trial: bool,
}

/// How a shift ends.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum End {
    /// All calls have left the origins.
    Left,
    /// The symptom is gone.
    Cured,
    /// The symptom came with the calls.
    Followed,
    /// Some caller fails more on the receivers.
    Harmful,
    /// The open calls did not follow the share.
    Streams,
    /// The origins no longer get calls.
    Void,
}

/// What a shift works with in one step.
pub(super) struct Field<'a> {
    pub(super) paths: &'a mut PathMap,
    pub(super) scope: &'a Scope<'a>,
    /// The destinations to which the planner may move calls, nearest first.
    pub(super) allowed: Vec<Locality>,
    /// The source's calls per second.
    pub(super) rate: f64,
}

impl Shift {
    /// Starts a shift from `origins`, unless there is nothing to compare them with.
    pub(super) fn start(symptom: Symptom, origins: FlatMap<Locality, Duration>, field: &mut Field<'_>) -> Option<Self> {
        let share = |to, path: &Path| match &path.covered {
            Some(covered) if origins.contains_key(to) => path.share.max(covered.share_before),
            // A limit that the plan does not fill would take the calls that are meant for other paths.
            _ if path.avoided.is_some() && path.limit == path.cap() => path.share,
            _ => path.share.max(path.cap().unwrap_or(0.0)),
        };
        let shares_before = field.paths.iter().map(|(to, path)| (to.clone(), share(to, path))).collect();
        let (began, rate) = (field.scope.now, field.rate);
        let mut shift = Self { symptom, began, origins, shares_before, rate, ..Self::default() };
        // The planner has already moved what it can from a path that is avoided.
        let can_move = shift.origins.keys().any(|to| field.paths[to].avoided.is_none());
        let is_useful = shift.sample_avoided(field) || (can_move && shift.candidates(field).next().is_some());
        is_useful.then(|| {
            shift.follow_symptom(Counts::default(), field);
            shift.discount_shared(field);
            shift.begin_trial(field);
            shift
        })
    }

    /// Gives a trial to the avoided paths that it does not compare yet, unless an overload would return. Returns whether
    /// there were any.
    fn sample_avoided(&mut self, field: &Field<'_>) -> bool {
        let new = Vec::from_iter(field.allowed.iter().filter(|to| {
            let path = &field.paths[*to];
            let is_limited = path.cap().is_some() && !path.is_overloaded();
            is_limited && !self.involves(to) && (!path.is_unreachable() || field.scope.answers(to))
        }));
        let sample = Sampled { since: field.scope.now, share: 0.0, on_trial: true };
        new.iter().for_each(|to| _ = self.sampled.insert((*to).clone(), sample));
        !new.is_empty()
    }

    pub(super) fn signal(&self) -> Signal {
        self.symptom.comparison.signal
    }

    pub(super) fn share_before(&self, destination: &Locality) -> f64 {
        self.shares_before.get(destination).copied().unwrap_or_default()
    }

    /// Whether it caps `destination`.
    pub(super) fn involves(&self, destination: &Locality) -> bool {
        self.origins.contains_key(destination) || self.sampled.contains_key(destination)
    }

    /// How the origins compare with the receivers, or else with their baseline.
    pub(super) fn evidence(&self) -> Evidence {
        let usual = self.symptom.comparison;
        // A short comparison says little about the levels, and may catch no fast call in progress at all.
        let compared = self.compared.filter(|it| it.signal == usual.signal && it.reference > 0.0);
        Comparison { reference: compared.map_or(usual.reference, |it| it.reference), ..usual }.evidence()
    }

    /// The calls of a sampled path, if they clearly fail less than the origins do. Those may have become worse since the tie.
    pub(super) fn milder_errors(&self, to: &Locality, path: &Path) -> Option<(Evidence, Counts)> {
        let own = path.errors().map_or_else(|| path.history.last(usize::MAX), |it| it.calls);
        let evidence = Evidence::Errors { ratio: own.errors(), reference: self.symptom.comparison.reference };
        let is_milder = self.symptom.calls.against(own, Signal::Errors).is_worse(VERDICT);
        (is_milder && self.signal() == Signal::Errors && self.sampled.contains_key(to)).then_some((evidence, own))
    }

    /// Whether it has found nothing better, and only samples.
    pub(super) fn is_tied(&self) -> bool {
        self.moved == 0.0
    }

    /// Whether the receivers did better while the origins still had the symptom.
    pub(super) fn has_helped(&self) -> bool {
        self.steps > 0 && (self.signal() == Signal::Errors || (self.open.are_slow() && self.steps > 1))
    }

    /// Whether it is about slowness that comes and goes. Only a longer comparison can tell then.
    fn recurs(&self, paths: &PathMap, now: Duration) -> bool {
        let recurs = |path: &&Path| path.bursts.recur(now) && !path.bursts.has_lasted(self.began);
        self.signal() == Signal::Latency && self.origins(paths).iter().any(recurs)
    }

    /// Whether that slowness has come again during the trial.
    fn has_recurred(&self, paths: &PathMap, now: Duration) -> bool {
        let has_recurred = |path: &&Path| path.bursts.recur(now) && path.bursts.has_begun(self.trial_began);
        self.signal() == Signal::Latency && self.origins(paths).iter().any(has_recurred)
    }

    /// Whether the symptom cannot have ended by itself as the calls left: most calls had errors, all callers had
    /// errors that were no timeouts, or a burst came again while the receivers did better.
    pub(super) fn needs_no_test(&self, paths: &PathMap, now: Duration) -> bool {
        match self.signal() {
            Signal::Errors => !(self.is_partial || self.queued) || self.symptom.calls.mostly_fail(),
            _ => self.compared.is_some_and(|it| it.is_worse(HINT)) && self.has_recurred(paths, now),
        }
    }

    /// Whether the origins' pending reports have no success, during a trial. The shares that they began with do not matter then,
    /// provided that calls end soon enough for the receivers to have an answer too.
    pub(super) fn is_decided_early(&self, paths: &PathMap, scope: &Scope<'_>) -> bool {
        let mut reports = self.origins.keys().flat_map(|to| &paths[to].pending).peekable();
        (self.steps == 0 && self.symptom.calls.mostly_fail() && scope.latency() < STEP.as_secs_f64())
            && reports.peek().is_some()
            && reports.all(|it| it.succeeded == 0 && it.failed > 0)
    }

    /// Whether the symptom is more than a burst.
    pub(super) fn has_lasted(&self, now: Duration) -> bool {
        self.origins.values().any(|since| now >= *since + LASTING)
    }

    /// The largest share of an origin or a sampled path.
    pub(super) fn cap(&self, destination: &Locality, paths: &PathMap) -> Option<f64> {
        if self.origins.contains_key(destination) {
            return Some(self.share_before(destination) * self.kept(paths));
        }
        let own = paths.get(destination)?.cap().unwrap_or_default();
        self.sampled.get(destination).map(|sampled| sampled.share.max(own))
    }

    /// The origins' share before the shift.
    fn whole(&self) -> f64 {
        self.origins.keys().map(|to| self.share_before(to)).sum()
    }

    /// The fraction of that which they keep. Capped paths are filled before the receivers, so their gains are added.
    fn kept(&self, paths: &PathMap) -> f64 {
        let others = paths.iter().filter(|(to, _)| !self.origins.contains_key(*to));
        let gains = others.filter_map(|(to, path)| Some(self.cap(to, paths).or(path.cap())? - self.share_before(to)));
        (1.0 - (self.moved + gains.map(|gain| gain.max(0.0)).sum::<f64>()) / self.whole()).max(0.0)
    }

    fn origins<'a>(&self, paths: &'a PathMap) -> Vec<&'a Path> {
        self.origins.keys().map(|to| &*paths[to]).collect()
    }

    /// The paths that may be receivers, nearest first. A burst or a quota stays in the region, and distance can cost more
    /// time than slowness does.
    fn candidates<'a>(&'a self, field: &'a Field<'_>) -> impl Iterator<Item = &'a Locality> + Clone {
        let is_serious = self.has_lasted(field.scope.now) || self.symptom.calls.mostly_fail();
        let may_leave = (is_serious && !self.is_partial)
            || self.symptom.calls.fails_altogether()
            || self.origins.keys().any(|to| !field.scope.is_in_region(to));
        let trips = self.origins.keys().map(|to| field.scope.round_trip(to));
        let slowness = self.symptom.comparison.level + trips.fold(0.0, f64::max);
        let is_near =
            move |to| self.signal() == Signal::Errors || LATENCY_RATIO * field.scope.round_trip(to) < slowness;
        let free = field.allowed.iter().filter(|to| !self.involves(to) && field.paths[*to].cap().is_none());
        free.filter(move |to| (may_leave || field.scope.is_in_region(to)) && is_near(to))
    }

    /// The candidates that have calls. A narrower plan may send them to standbys.
    fn receivers(&self, field: &Field<'_>) -> Vec<Locality> {
        let has_calls = |path: &Path| path.share > 0.0 || (field.scope.source.mixed && path.run.issued > 0.0);
        self.candidates(field).filter(|to| has_calls(&field.paths[*to])).cloned().collect()
    }

    /// The error ratio that moving a call spares it.
    pub(super) fn severity(&self) -> f64 {
        if self.signal() == Signal::Errors { self.symptom.comparison.excess() } else { 0.0 }
    }

    /// The fraction of the origins' calls that shows the symptom in one or two reports. Calls that mostly fail risk nothing
    /// in a larger trial, if there is room where they go `to`.
    fn trial_size(&self, to: &Locality, field: &Field<'_>) -> f64 {
        let size = TRIAL_SAMPLE / (self.whole() * field.rate * self.symptom.comparison.excess().min(1.0));
        let is_free = self.symptom.calls.mostly_fail() && field.scope.has_room(to, 0.0);
        size.clamp(if is_free { LARGEST_TRIAL } else { SAMPLE }, LARGEST_TRIAL)
    }

    /// Takes the receivers back to a trial, because they or the origins have changed.
    pub(super) fn begin_trial(&mut self, field: &mut Field<'_>) {
        let (scope, whole, severity) = (field.scope, self.whole(), self.severity());
        let nearest = self.candidates(field).next().map(|nearest| {
            let tier = self.candidates(field).filter(|to| scope.is_in_region(to) == scope.is_in_region(nearest));
            let room = tier.map(|to| scope.room(to, severity).map_or(1.0, |it| it / field.rate));
            // A farther tier is less likely to help, and costs more.
            let is_far = self.origins.keys().any(|to| scope.is_in_region(to)) && !scope.is_in_region(nearest);
            let part = if self.signal() == Signal::Errors { (1.5 * severity).min(1.0) } else { 0.5 };
            let size = self.trial_size(nearest, field) * if is_far { part } else { 1.0 };
            (whole * size).min(room.sum()).max(whole * SAMPLE)
        });
        (self.moved, self.steps, self.evidence) = (nearest.unwrap_or_default(), 0, 0.0);
        self.trial_began = scope.now;
        self.count_open_calls(Counts::default(), field);
        self.resample(field);
    }

    /// Sets the shares of the sampled paths, of which the nearest get their trials first, and measures anew.
    fn resample(&mut self, field: &mut Field<'_>) {
        let (scope, whole) = (field.scope, self.whole());
        let on_trial = field.allowed.iter().filter(|to| self.sampled.get(*to).is_some_and(|it| it.on_trial));
        // Slowness is no reason to fail many calls.
        let is_down = |to: &&Locality| field.paths[*to].avoided.as_ref().is_some_and(|it| it.evidence.is_outage());
        let on_trial = on_trial.filter(|to| self.signal() == Signal::Errors || !is_down(to));
        let size = 0.4 * on_trial.clone().next().map_or(SAMPLE, |nearest| self.trial_size(nearest, field));
        let first = Vec::from_iter(on_trial.take((LARGEST_TRIAL / size) as usize));
        let least = if self.symptom.calls.mostly_fail() { LEAST_SAMPLE } else { 0.0 };
        let outside = (least / field.rate).clamp(FAR_SAMPLE, SAMPLE);
        let inside = self.sampled.keys().filter(|to| scope.is_in_region(to)).count() as f64;
        let small = [outside / (self.sampled.len() as f64 - inside), SAMPLE / inside];
        for (to, sampled) in self.sampled.iter_mut() {
            let small = small[usize::from(scope.is_in_region(to))];
            sampled.share = whole * if first.contains(&to) { size.max(small) } else { small };
        }
        field.paths.values_mut().for_each(|path| path.restart(scope.now));
    }
}
