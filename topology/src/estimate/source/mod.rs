//! The paths from one source locality, and the order in which each step evaluates them.

mod pooled;
mod shifts;
mod unreachable;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::shifts::Relapse;
use super::capacity::Inflow;
use super::counts::{Counts, Signal};
use super::model::{ClientKind, PathState, PathStatus, Sample};
use super::parameters::{P, REPORTED};
use super::path::PathMap;
use super::recovery::{Avoided, Recovery};
use super::scope::Scope;
use super::shift::Shift;
use super::stored::{Stored, is_default, pairs};
use crate::feedback::{Limit, Mode, Modes};
use crate::names::Locality;
use crate::plan::PlannedLocality;

/// The time constant of a source's calls per second.
const RATE_OVER: Duration = Duration::from_millis(1500);
/// For how long after a restart plans may lack other clusters.
const STARTING: Duration = Duration::from_secs(10);

/// Everything known about the paths from one source locality.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Paths {
    /// Unused standbys are listed only while some path is in trouble.
    #[serde(with = "pairs")]
    pub(super) paths: PathMap,
    /// When it last had a subscriber.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) seen: Duration,
    #[serde(default, skip_serializing_if = "is_default")]
    evaluated: Duration,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) shift: Option<Box<Shift>>,
    #[serde(default, skip_serializing_if = "is_default")]
    relapse: Option<Box<Relapse>>,
    /// Whether calls may leave for regions that are no failover targets.
    #[serde(default, skip_serializing_if = "is_default")]
    region_fails: bool,
    /// Calls per second.
    #[serde(default, skip_serializing_if = "is_default")]
    rate: f64,
    #[serde(default, skip_serializing_if = "is_default")]
    silent: bool,
    /// When it was read back.
    #[serde(default, skip_serializing_if = "is_default")]
    resumed: Option<Duration>,
}

/// What a step found, apart from limits.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) probe: BTreeSet<Locality>,
    /// Destinations that did badly at one share and do well at a lower one.
    pub(super) relieved: BTreeSet<Locality>,
}

impl Stored for Paths {
    fn stored(&self) -> Self {
        Self {
            paths: self.paths.iter().map(|(to, path)| (to.clone(), Box::new(path.stored()))).collect(),
            region_fails: self.region_fails,
            ..Self::default()
        }
    }
}

impl Paths {
    pub(super) fn step(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        self.seen = scope.now;
        let quiet =
            !scope.source.silent && self.is_quiet(scope.now) && scope.context.zones.is_none_or(|it| it.is_quiet());
        if quiet && scope.now < self.evaluated + REPORTED && self.has_shares(scope) {
            return;
        }
        let elapsed = scope.now.saturating_sub(std::mem::replace(&mut self.evaluated, scope.now));
        self.follow_plan(scope);
        self.absorb(scope);
        let latest: f64 = self.paths.values().map(|path| path.callers.latest(scope.now).issued).sum();
        let weight = if self.rate > 0.0 { elapsed.div_duration_f64(RATE_OVER).min(1.0) } else { 1.0 };
        self.rate += (latest - self.rate) * weight;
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
            if scope.context.modes.degraded == Mode::Enforce {
                self.relieve_receivers(scope);
            }
            self.adopt_symptoms(scope);
            // After a shift, the next one needs the new shares.
            if self.shift.is_some() { self.advance_shift(scope, findings) } else { self.consider_shift(scope) }
        }
        self.follow_zones(scope);
        // Just after a restart, the plan may lack localities.
        if self.resumed.is_none_or(|at| scope.now >= at + STARTING) || !self.region_fails {
            self.region_fails = self.has_trouble() && self.is_region_failing(scope);
        }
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
            (path.suspect, path.covered) = (None, None);
        }
    }

    /// Continues after a restart. The stored times may be of another clock, so none may lie far ahead.
    pub(super) fn resume(&mut self, now: Duration) {
        (self.seen, self.resumed) = (now, Some(now));
        for avoided in self.paths.values_mut().filter_map(|path| path.avoided.as_mut()) {
            (avoided.since, avoided.due, avoided.step) =
                (avoided.since.min(now), avoided.due.min(now + P.patience), None);
        }
    }

    /// Whether the localities that the served plan uses have their shares.
    fn has_shares(&self, scope: &Scope<'_>) -> bool {
        scope.used().all(|it| self.paths.get(&it.locality).is_some_and(|path| path.share == it.share))
    }

    fn add<'a>(&mut self, destinations: impl Iterator<Item = &'a PlannedLocality>) {
        for PlannedLocality { locality, .. } in destinations {
            self.paths.get_or_insert_with(locality, Box::default);
        }
    }

    /// Whether a path is not healthy, or was not when its state was last logged.
    pub(super) fn has_trouble(&self) -> bool {
        self.shift.is_some() || self.paths.values().any(|path| path.is_troubled() || path.logged.is_some())
    }

    /// Whether it moves calls, or tries to.
    pub(super) fn has_limits(&self) -> bool {
        self.shift.is_some() || self.paths.values().any(|path| path.cap().is_some())
    }

    /// Whether it moves calls from a path on which nearly all of them fail.
    fn has_outage(&self, now: Duration) -> bool {
        let is_down = |to| self.paths.get(to).is_some_and(|path| path.is_down(now));
        let mut avoided = self.paths.values().filter_map(|path| path.avoided.as_ref());
        avoided.any(|it| it.evidence.is_outage() && it.share_before > 0.0)
            || self.shift.as_ref().is_some_and(|it| it.symptom.calls.mostly_fail() || it.origins.keys().any(is_down))
    }

    /// Adds its calls to `destination`.
    pub(super) fn add_inflow(&self, destination: &Locality, inflow: &mut Inflow, now: Duration) {
        let Some(path) = self.paths.get(destination) else { return };
        inflow.planned += path.share * self.rate;
        inflow.calls += path.callers.latest(now);
        inflow.troubled |= path.is_troubled() || self.shift.as_ref().is_some_and(|shift| shift.involves(destination));
        inflow.displaced += path.displaced() * self.rate;
    }

    /// Takes over the served shares, and drops the limits that readiness or a change of mode makes obsolete.
    fn follow_plan(&mut self, scope: &Scope<'_>) {
        let (Modes { unreachable, degraded, outages_only, .. }, has_limits) = (scope.context.modes, self.has_limits());
        let is_enforced = degraded == Mode::Enforce && (!outages_only || self.has_outage(scope.now));
        self.add(scope.used());
        self.paths.retain(|to, path| {
            let planned = scope.planned(to);
            let before = std::mem::replace(&mut path.share, planned.map_or(0.0, |planned| planned.share));
            if path.share > before + P.largest_trial / 2.0
                && self.shift.is_none()
                && path.avoided.is_none()
                && has_limits
            {
                path.restart(scope.now);
            }
            if path.share > 1.1 * before {
                path.gained = scope.now;
            }
            if !has_limits {
                path.share_without_limits = path.share;
            }
            let applies = |avoided: &Avoided| match avoided.is_unreachable() {
                true => unreachable != Mode::Off,
                false => is_enforced,
            };
            if path.avoided.as_ref().is_some_and(|avoided| !applies(avoided)) {
                path.release(scope.now);
            }
            path.suspect.take_if(|_| degraded == Mode::Off);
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
        let usual_latency = (usual.succeeded() >= P.suspicion).then(|| usual.duration());
        // The Rust client has a hold-down of its own, and calls that are routed by key need not follow the shares.
        let has_one_plan = scope.context.modes.degraded == Mode::Enforce && !scope.source.mixed;
        let follows = |it: &&Sample| it.kind != ClientKind::Portolan && has_one_plan;
        let reports = self.paths.values().flat_map(|path| &path.pending);
        let issued: f64 = reports.filter(follows).map(|sample| sample.issued as f64).sum();
        for (to, path) in self.paths.iter_mut() {
            path.miss_calls(issued, now);
            if path.absorb(usual_latency, self.shift.as_ref().map(|shift| shift.signal()), now)
                && scope.context.modes.degraded != Mode::Off
            {
                path.examine(scope.prior(to), now);
            } else if path.suspect.is_some() && path.history.since(now.saturating_sub(STARTING)) == Counts::default() {
                path.suspect = None;
            }
        }
    }

    fn recover(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        let avoided = self.paths.iter().filter(|(_, path)| path.avoided.is_some());
        let mut avoided: Vec<_> = avoided.map(|(to, path)| (to.clone(), path.run.since)).collect();
        // Failing paths are tested in turn, nearest first.
        avoided.sort_by_key(|(to, _)| scope.planned(to).map(|it| &it.tier));
        for (to, since) in &avoided {
            let others = || self.paths.iter().filter(|(other, path)| *other != to && path.share > 0.0);
            // Paths with limits count only if they carry most of the calls.
            let free: f64 = others().filter(|(_, path)| path.avoided.is_none()).map(|(_, path)| path.share).sum();
            let all: f64 = others().map(|(_, path)| path.share).sum();
            let others = || others().filter(|(_, path)| path.avoided.is_none() || 2.0 * free < all);
            let usually: Counts = others().map(|(other, path)| path.usual(scope.prior(other))).sum();
            let has_room = scope.room(to, 0.0).is_some() && !scope.is_beyond_proof(to);
            let recovery = Recovery {
                to,
                scope,
                elsewhere: others().map(|(_, path)| path.history.since(since.saturating_sub(REPORTED / 2))).sum(),
                usual_errors: if usually.finished > 0.0 { usually } else { scope.service }.level(Signal::Errors),
                usual_latency: self.paths[to].usual(Counts::default()).without_streams(),
                rate: self.rate,
                avoided: avoided.len(),
                elsewhere_fails: self.paths.iter().any(|(other, path)| {
                    let any_errors_count = match &path.avoided {
                        Some(avoided) => path.is_forced() && !avoided.overloaded,
                        None => path.suspect.is_some() && (has_room || path.displaced() > P.after_tie.0),
                    };
                    let most =
                        if any_errors_count { scope.service.level(Signal::Errors) + 2.0 * P.error_gap } else { 0.5 };
                    other != to
                        && path.share > P.after_tie.0
                        && path.callers.latest(scope.now).level(Signal::Errors) > most
                }),
                other_is_tested: self.paths.values().any(|path| {
                    let is_tested = path.avoided.as_ref().is_some_and(|it| it.is_failing() && it.step.is_some());
                    is_tested && scope.now < path.run.since + P.persistence
                }),
                is_rescued: self.paths.values().any(|path| path.displaced() > P.after_tie.0 && !path.is_unreachable()),
            };
            if self.paths.get_mut(to).is_some_and(|path| recovery.advance(path)) {
                findings.relieved.insert(to.clone());
            }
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
                None if self.region_fails => Limit::Failing { share },
                None => Limit::Degraded { share },
            };
            Some((to, limit))
        })
    }

    /// The path to `destination`, unless it is healthy.
    pub(super) fn status(
        &self,
        source: &Locality,
        destination: &Locality,
        modes: Modes,
        now: Duration,
    ) -> Option<PathStatus> {
        let path = self.paths.get(destination)?;
        let shifted = self.shift.as_ref().and_then(|shift| {
            let sampled = shift.sampled.get(destination).filter(|_| path.covered.is_none()).map(|it| it.since);
            Some((shift, shift.origins.get(destination).copied().or(sampled)?))
        });
        let (state, evidence, since, share_before, enforced) =
            match (&path.avoided, shifted, &path.covered, &path.suspect) {
                (Some(it), ..) => (it.state(), it.evidence, it.since, it.share_before, is_enforced(it, modes)),
                (_, Some((it, since)), ..) if it.confirmed => {
                    (PathState::Degraded, it.evidence(), since, it.share_before(destination), true)
                }
                (_, Some((it, since)), ..) => {
                    (PathState::Suspect, it.symptom.comparison.evidence(), since, it.share_before(destination), true)
                }
                (.., Some(it), _) => (it.state, it.evidence, it.since, it.share_before, it.cap.is_some()),
                (.., Some(it)) => (PathState::Suspect, it.symptom.comparison.evidence(), it.since, it.share, false),
                _ => return None,
            };
        Some(PathStatus {
            source: source.clone(),
            destination: destination.clone(),
            state,
            evidence,
            for_ms: u64::try_from(now.saturating_sub(since).as_millis()).unwrap_or(u64::MAX),
            share_before,
            share: path.share,
            enforced,
            zone_wide: path.covered.is_some(),
        })
    }
}

fn is_enforced(avoided: &Avoided, modes: Modes) -> bool {
    !avoided.is_unreachable() || modes.unreachable == Mode::Enforce
}
