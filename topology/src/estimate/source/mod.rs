//! The paths from one source locality, and the order in which each step evaluates them.

mod overload;
mod pooled;
mod shifts;
mod unreachable;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::shifts::Relapse;
use super::capacity::Inflow;
use super::counts::Counts;
use super::history::{Baseline, ESTABLISHED};
use super::model::PathState::{Degraded, Suspect};
use super::model::{ClientKind, PathStatus, Sample};
use super::parameters::*;
use super::path::PathMap;
use super::recovery::{Avoided, Recovery};
use super::scope::Scope;
use super::shift::Shift;
use crate::feedback::{Limit, Mode, Modes};
use crate::flat_map::FlatMap;
use crate::names::Locality;
use crate::plan::{PlannedLocality, Reason};

/// The time constant of a source's calls per second.
const RATE_OVER: Duration = Duration::from_millis(1500);
/// A smaller part of its calls is too noisy to stand for all of them at that speed.
const LEAST_PART: f64 = 0.1;
/// For how long after a restart plans may lack other clusters.
const STARTING: Duration = Duration::from_secs(10);

/// Everything known about the paths from one source locality.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Paths {
    /// Unused standbys are listed only while some path is in trouble.
    pub(super) paths: PathMap,
    /// The baseline of the last path that lost its endpoints. The paths that take its calls may have none.
    departed: Baseline,
    /// When it last had a subscriber.
    pub(super) seen: Duration,
    evaluated: Duration,
    pub(super) shift: Option<Box<Shift>>,
    relapse: Option<Box<Relapse>>,
    /// Whether calls may leave for regions that are no failover targets.
    pub(super) region_fails: bool,
    /// Calls per second.
    rate: f64,
    /// The fraction of them that its plan drops.
    dropped: f64,
    silent: bool,
    /// When it was read back.
    resumed: Option<Duration>,
}

/// What a step found, apart from limits.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) probe: BTreeSet<Locality>,
    /// Destinations that did badly at one share and do well at a lower one.
    pub(super) relieved: BTreeSet<Locality>,
}

impl Paths {
    pub(super) fn step(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        self.seen = scope.now;
        let is_calm = !scope.source.silent && scope.context.zones.is_none_or(|it| it.is_quiet());
        let has_share = |it: &PlannedLocality| self.paths.get(&it.locality).is_some_and(|path| path.share == it.share);
        if is_calm && scope.now < self.evaluated + REPORTED && self.is_quiet(scope.now) && scope.used().all(has_share) {
            return;
        }
        let elapsed = scope.now.saturating_sub(std::mem::replace(&mut self.evaluated, scope.now));
        self.follow_plan(scope);
        self.absorb(scope);
        let weight = if self.rate > 0.0 { elapsed.div_duration_f64(RATE_OVER).min(1.0) } else { 1.0 };
        // Dropped calls are in no report, so the paths that have reported on their present shares stand for all calls.
        self.dropped = scope.source.plan.dropped();
        let current = || self.paths.values().filter(|path| self.dropped == 0.0 || path.has_reported(scope.now));
        let part = if self.dropped == 0.0 { 1.0 } else { current().map(|path| path.share).sum() };
        let latest: f64 = current().map(|path| path.latest(scope.now).issued).sum();
        self.rate += (latest - part * self.rate) / part.max(LEAST_PART) * weight;
        if self.has_trouble() {
            self.add(scope.usable());
        } else {
            self.paths.retain(|_, path| path.share > 0.0 || !path.is_blank());
        }
        if scope.context.modes.unreachable != Mode::Off {
            self.check_reach(scope, findings);
        }
        if self.has_trouble() {
            self.recover(scope, findings);
            self.adopt_symptoms(scope);
        }
        if self.has_trouble() && scope.context.modes.degraded == Mode::Enforce {
            self.relieve_receivers(scope);
            self.relieve_collapsed(scope);
            // After a shift, the next one needs the new shares.
            if self.shift.is_some() { self.advance_shift(scope, findings) } else { self.consider_shift(scope) }
        }
        self.follow_zones(scope);
        // Just after a restart, the plan may lack localities.
        if self.resumed.is_none_or(|at| scope.now >= at + STARTING) || !self.region_fails {
            self.region_fails = self.has_trouble() && self.is_region_failing(scope);
        }
    }

    /// The `service`'s usual calls with its own error ratio, if that is known. Latency is noisier, and needs the larger sample.
    pub(super) fn usual(&self, service: Counts) -> Counts {
        let own: Counts = self.paths.values().map(|path| path.history.baseline.tally).sum();
        let own = [own, self.departed.tally].into_iter().find(|it| it.issued >= ESTABLISHED).unwrap_or(service);
        if own.issued < service.issued { Counts { failed: own.errors() * service.finished, ..service } } else { own }
    }

    /// Whether there is nothing to evaluate up to `until`, unless something new arrives.
    pub(super) fn is_quiet(&self, until: Duration) -> bool {
        !self.silent && self.shift.is_none() && self.paths.values().all(|path| path.is_quiet(until))
    }

    /// Whether it holds nothing but the served shares.
    pub(super) fn is_blank(&self) -> bool {
        !self.has_trouble() && self.paths.values().all(|path| path.is_blank() && path.pending.is_empty())
    }

    /// Ends what needs calls, while the source has no subscribers.
    pub(super) fn pause(&mut self) {
        self.shift = None;
        for path in self.paths.values_mut() {
            path.pending.clear();
            path.drop_suspicion();
            path.covered = None;
        }
    }

    /// Continues after a restart. The stored times may be of another clock, so none may lie far ahead.
    pub(super) fn resume(&mut self, now: Duration) {
        (self.seen, self.resumed) = (now, Some(now));
        for avoided in self.paths.values_mut().filter_map(|path| path.avoided.as_mut()) {
            (avoided.since, avoided.due, avoided.step) =
                (avoided.since.min(now), avoided.due.min(now + PATIENCE), None);
        }
    }

    fn add<'a>(&mut self, destinations: impl Iterator<Item = &'a PlannedLocality>) {
        destinations.for_each(|it| _ = self.paths.get_or_insert_with(&it.locality, Box::default));
    }

    /// Whether a path is not healthy, or was not when its state was last logged.
    pub(super) fn has_trouble(&self) -> bool {
        self.shift.is_some() || self.paths.values().any(|path| path.is_troubled() || path.logged.is_some())
    }

    /// Whether it moves calls, or tries to.
    pub(super) fn has_limits(&self) -> bool {
        self.shift.is_some() || self.paths.values().any(|path| path.cap().is_some())
    }

    /// Whether it moves calls from a path on which most of them fail. With the threshold for leaving, noise would return them.
    fn has_outage(&self, now: Duration) -> bool {
        let is_down = |to| self.paths.get(to).is_some_and(|path| path.is_down(now));
        let mut avoided = self.paths.values().filter_map(|path| path.avoided.as_ref());
        avoided.any(|it| it.evidence.errors() > 0.5 && it.share_before > 0.0)
            || self.shift.as_ref().is_some_and(|it| it.symptom.calls.mostly_fail() || it.origins.keys().any(is_down))
    }

    /// Adds its calls to `destination`.
    pub(super) fn add_inflow(&self, destination: &Locality, inflow: &mut Inflow, now: Duration) {
        let Some(path) = self.paths.get(destination) else { return };
        inflow.planned += path.share * self.rate;
        inflow.calls += path.latest(now);
        inflow.troubled |= path.is_troubled() || self.shift.as_ref().is_some_and(|shift| shift.involves(destination));
        inflow.is_held |= path.share_without_limits == 0.0 && path.is_overloaded();
        inflow.is_displaced |= path.displaced() > 0.0;
    }

    /// Takes over the served shares, and drops the limits that readiness or a change of mode makes obsolete.
    fn follow_plan(&mut self, scope: &Scope<'_>) {
        let Modes { unreachable, degraded, outages_only, .. } = scope.context.modes;
        // A limit on a standby that is not needed moves nothing.
        let is_spare = |to| scope.planned(to).is_some_and(|it| matches!(it.because, Reason::NearerHasRoom { .. }));
        let has_limits = self.shift.is_some() || self.paths.iter().any(|(to, it)| it.cap().is_some() && !is_spare(to));
        let is_enforced =
            degraded == Mode::Enforce && (!outages_only || self.has_outage(scope.now) || scope.is_overrun());
        let limits = FlatMap::from_iter(self.limits(scope.context.modes).map(|(to, it)| (to.clone(), it.share())));
        self.add(scope.used());
        self.paths.retain(|to, path| {
            let planned = scope.planned(to);
            let before = std::mem::replace(&mut path.share, planned.map_or(0.0, |planned| planned.share));
            path.limit = limits.get(to).copied();
            let has_jumped = has_limits && path.share > before + LARGEST_TRIAL / 2.0;
            if has_jumped && self.shift.is_none() && path.avoided.is_none() {
                path.restart(scope.now);
            }
            if path.share > 1.1 * before {
                path.gained = scope.now;
            }
            if !has_limits {
                path.share_without_limits = path.share;
            }
            let applies = |it: &Avoided| match it.is_unreachable() {
                true => unreachable != Mode::Off,
                false => is_enforced || (degraded == Mode::Enforce && it.evidence.is_outage()),
            };
            if path.avoided.as_ref().is_some_and(|avoided| !applies(avoided)) {
                path.release(scope.now);
            }
            path.suspect.take_if(|_| degraded == Mode::Off);
            if planned.is_none() && !path.is_troubled() {
                path.history.learn_before(PERSISTENT);
            }
            if planned.is_none() && !path.history.baseline.age().is_zero() {
                self.departed = path.history.baseline;
            }
            planned.is_some() || self.resumed.is_some_and(|at| scope.now < at + STARTING)
        });
        self.shift.take_if(|_| !is_enforced);
        if let Some(shift) = &mut self.shift {
            shift.origins.retain(|to, _| self.paths.contains_key(to));
            shift.sampled.retain(|to, _| self.paths.contains_key(to));
        }
    }

    fn absorb(&mut self, scope: &Scope<'_>) {
        let now = scope.now;
        let failing = self.paths.values().any(|path| path.reach.failing_for(now).is_some());
        let usual: Counts = self.paths.values().filter(|_| failing).map(|path| path.usual(Counts::default())).sum();
        let usual_latency = (usual.succeeded() >= SUSPICION).then(|| usual.duration());
        // The Rust client has a hold-down of its own, and calls that are routed by key need not follow the shares.
        let has_one_plan = scope.context.modes.degraded == Mode::Enforce && !scope.source.mixed;
        let follows = |it: &&Sample| it.kind != ClientKind::Portolan && !it.outdated && has_one_plan;
        let reports = self.paths.values().flat_map(|path| &path.pending);
        let issued: f64 = reports.filter(follows).map(|sample| sample.issued as f64).sum();
        let early = self.shift.as_ref().is_some_and(|shift| shift.is_decided_early(&self.paths, scope));
        for (to, path) in self.paths.iter_mut() {
            path.miss_calls(issued, now);
            if path.absorb(usual_latency, self.shift.as_ref().map(|shift| shift.signal()), early, now)
                && scope.context.modes.degraded != Mode::Off
            {
                path.examine(scope.prior(to), now);
            } else if path.suspect.is_some() && path.history.since(now.saturating_sub(STARTING)) == Counts::default() {
                path.drop_suspicion();
            }
        }
    }

    fn recover(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        // Failing paths are tested in turn, nearest first.
        for PlannedLocality { locality: to, .. } in scope.source.plan.by_tier() {
            let Some(mut path) = self.paths.get_mut(to).filter(|it| it.avoided.is_some()).map(std::mem::take) else {
                continue;
            };
            if (Recovery { to, scope, others: &self.paths, rate: self.rate }).advance(&mut path) {
                findings.relieved.insert(to.clone());
            }
            // A trial ends with the limit that it was to lift.
            self.shift.iter_mut().filter(|_| path.avoided.is_none()).for_each(|shift| _ = shift.sampled.remove(to));
            self.paths.insert(to.clone(), path);
        }
    }

    /// The limits of this source's paths.
    pub(super) fn limits(&self, modes: Modes) -> impl Iterator<Item = (&Locality, Limit)> {
        self.paths.iter().filter_map(move |(to, path)| {
            let shifted = self.shift.as_ref().and_then(|shift| shift.cap(to, &self.paths));
            let is_sampled = self.shift.as_ref().is_some_and(|shift| shift.sampled.contains_key(to));
            let share = if is_sampled { shifted } else { shifted.into_iter().chain(path.cap()).reduce(f64::min) }?;
            let limit = match path.avoided.as_ref().filter(|avoided| avoided.is_unreachable()) {
                Some(avoided) if !is_enforced(avoided, modes) => return None,
                Some(_) if share == 0.0 => Limit::Unreachable,
                Some(_) => Limit::Recovering { share },
                None if self.may_drop(path) => Limit::Overloaded { share, failing: self.region_fails },
                None if self.region_fails => Limit::Failing { share },
                None => Limit::Degraded { share },
            };
            Some((to, limit))
        })
    }

    /// The path `to` a destination, unless it is healthy.
    pub(super) fn status(&self, from: &Locality, to: &Locality, modes: Modes, now: Duration) -> Option<PathStatus> {
        let path = self.paths.get(to)?;
        let shifted = self.shift.as_ref().and_then(|shift| {
            let sampled = shift.sampled.get(to).filter(|_| path.covered.is_none()).map(|it| it.since);
            Some((shift, shift.origins.get(to).copied().or(sampled)?))
        });
        let (state, evidence, since, share_before, enforced) = match (&path.avoided, shifted, &path.covered) {
            (Some(it), ..) => (it.state(), it.evidence, it.since, it.share_before, is_enforced(it, modes)),
            (_, Some((it, since)), _) => {
                let (state, evidence) =
                    if it.confirmed { (Degraded, it.evidence()) } else { (Suspect, it.symptom.comparison.evidence()) };
                (state, it.milder_errors(to, path).map_or(evidence, |it| it.0), since, it.share_before(to), true)
            }
            (.., Some(it)) => (it.zone.state, it.zone.evidence, it.since, it.share_before, it.is_enforced),
            _ => path.suspect.map(|it| (Suspect, it.symptom.comparison.evidence(), it.since, it.share, false))?,
        };
        Some(PathStatus {
            source: from.clone(),
            destination: to.clone(),
            state,
            evidence,
            for_ms: u64::try_from(now.saturating_sub(since).as_millis()).unwrap_or(u64::MAX),
            share_before,
            share: path.share,
            enforced,
            zone_wide: path.covered.is_some(),
            dropped: Some(self.dropped).filter(|it| *it > 0.0 && self.may_drop(path)),
        })
    }
}

fn is_enforced(avoided: &Avoided, modes: Modes) -> bool {
    !avoided.is_unreachable() || modes.unreachable == Mode::Enforce
}
