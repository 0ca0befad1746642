//! The paths from one source locality, and the order in which each step evaluates them.

mod splits;
mod unreachable;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::splits::Record;
use super::Context;
use super::capacity::{Capacity, Pressure};
use super::counts::Counts;
use super::endpoints::Generation;
use super::history::prior;
use super::model::{ClientKind, PathState, PathStatus, Sample, Source};
use super::parameters::{P, REPORTED};
use super::recovery::{Avoided, Recovery};
use super::split::{PathMap, Split};
use super::stored::{Stored, is_default, pairs};
use crate::feedback::{Limit, Mode, Modes};
use crate::flat_map::FlatMap;
use crate::names::Locality;
use crate::plan::{PlannedLocality, Reason, Tier};

/// The round trip that is assumed between regions that the topology does not link.
const UNKNOWN_ROUND_TRIP: Duration = Duration::from_millis(150);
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
    pub(super) split: Option<Box<Split>>,
    #[serde(default, skip_serializing_if = "is_default")]
    record: Record,
    #[serde(default, skip_serializing_if = "is_default")]
    silent: bool,
    /// When it was read back.
    #[serde(default, skip_serializing_if = "is_default")]
    resumed: Option<Duration>,
}

/// One source's part of a step.
pub(super) struct Scope<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) source: &'a Source<'a>,
    /// The baselines of all of the service's paths.
    pub(super) service: Counts,
    pub(super) capacities: &'a FlatMap<Locality, Capacity>,
    /// The destinations that some source of this cluster avoids.
    pub(super) avoided: &'a BTreeSet<Locality>,
    pub(super) now: Duration,
}

/// What a step found, apart from limits.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) probe: BTreeSet<Locality>,
    /// Destinations that did badly at one share and do well at a lower one.
    pub(super) relieved: BTreeSet<Locality>,
    /// Whether a shift made calls worse and was undone.
    pub(super) undone: bool,
}

impl Stored for Paths {
    fn stored(&self) -> Self {
        Self {
            paths: self.paths.iter().map(|(to, path)| (to.clone(), Box::new(path.stored()))).collect(),
            ..Self::default()
        }
    }
}

impl Scope<'_> {
    /// The localities that have ready endpoints.
    fn usable(&self) -> impl Iterator<Item = &PlannedLocality> {
        self.source.plan.priorities.iter().flatten().filter(|planned| planned.ready > 0)
    }

    /// Those of them that get traffic.
    fn used(&self) -> impl Iterator<Item = &PlannedLocality> {
        self.source.plan.priorities.iter().take(1).flatten().filter(|planned| planned.ready > 0 && planned.share > 0.0)
    }

    fn planned(&self, destination: &Locality) -> Option<&PlannedLocality> {
        self.usable().find(|planned| planned.locality == *destination)
    }

    pub(super) fn prior(&self, destination: &Locality) -> Counts {
        let from = &self.source.plan.client.region;
        let link = || self.context.topology.link(from, &destination.region).map_or(UNKNOWN_ROUND_TRIP, |link| link.rtt);
        prior(self.service, if *from == destination.region { Duration::ZERO } else { link() })
    }

    pub(super) fn hold_down(&self) -> Duration {
        self.context.policy.locality.failback.hold_down
    }

    pub(super) fn generation(&self, destination: &Locality) -> Generation {
        self.context.destinations.get(destination).map(|it| Generation::of(&it.endpoints)).unwrap_or_default()
    }

    fn pressure(&self, destination: &Locality, offered: f64) -> Pressure {
        self.capacities.get(destination).map(|it| it.pressure(offered, self.capacities.values())).unwrap_or_default()
    }

    /// The share that would end the trouble that `destination` had with `share` of the source's `rate`, if overload can
    /// explain it. A destination that serves almost nothing shows no capacity.
    pub(super) fn relief(&self, destination: &Locality, share: f64, rate: f64) -> Option<f64> {
        let fits = self.pressure(destination, share * rate).fits;
        fits.filter(|fits| *fits >= 1.0 - P.total_failure).map(|fits| share * fits * P.relief)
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
        self.record.age(scope.now.saturating_sub(std::mem::replace(&mut self.evaluated, scope.now)));
        self.follow_plan(scope);
        self.absorb(scope);
        if self.has_trouble() {
            self.add(scope.usable());
        } else {
            self.paths.retain(|_, path| path.share > 0.0 || !path.is_blank());
        }
        if scope.context.modes.unreachable != Mode::Off {
            self.check_reach(scope, findings);
        }
        self.recover(scope, findings);
        self.advance_split(scope, findings);
        if self.split.is_none() {
            self.consider_split(scope, findings);
        }
        self.follow_zones(scope);
    }

    /// Whether there is nothing to evaluate up to `until`, unless something new arrives.
    pub(super) fn is_quiet(&self, until: Duration) -> bool {
        !self.silent && self.split.is_none() && self.paths.values().all(|path| path.is_quiet(until))
    }

    /// Whether it holds nothing but the served shares.
    pub(super) fn is_blank(&self) -> bool {
        !self.has_trouble() && self.paths.values().all(|path| path.is_blank() && path.pending.is_empty())
    }

    /// Ends what needs calls, while the source has no subscribers.
    pub(super) fn pause(&mut self) {
        self.split = None;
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
        self.split.is_some() || self.paths.values().any(|path| path.is_troubled() || path.logged.is_some())
    }

    /// Whether the path to `destination` is not healthy.
    pub(super) fn is_troubled(&self, destination: &Locality) -> bool {
        self.is_split(destination) || self.paths.get(destination).is_some_and(|path| path.is_troubled())
    }

    /// The source's calls per second.
    fn rate(&self, now: Duration) -> f64 {
        self.paths.values().map(|path| path.rate(now)).sum()
    }

    fn is_split(&self, destination: &Locality) -> bool {
        self.split.as_ref().is_some_and(|split| split.capped.contains_key(destination))
    }

    /// The destinations to which the planner may move calls from a degraded path.
    fn alternatives(&self, scope: &Scope<'_>) -> Vec<Locality> {
        let allowed = scope.usable().filter(|planned| {
            !planned.unhealthy
                && !matches!(planned.tier, Tier::Distant | Tier::Weighted { .. })
                && !matches!(planned.because, Reason::Drained { .. })
                && self.paths.get(&planned.locality).is_none_or(|path| path.avoided.is_none())
        });
        allowed.map(|planned| planned.locality.clone()).collect()
    }

    /// Takes over the served shares, and drops the limits that readiness or a change of mode makes obsolete.
    fn follow_plan(&mut self, scope: &Scope<'_>) {
        let Modes { unreachable, degraded, .. } = scope.context.modes;
        self.add(scope.used());
        self.paths.retain(|to, path| {
            let planned = scope.planned(to);
            let before = std::mem::replace(&mut path.share, planned.map_or(0.0, |planned| planned.share));
            // The planner is relieving it already, for instance by its configured capacity.
            let cap = self.split.as_ref().and_then(|split| split.cap(to));
            let relieved = || path.share + P.smallest_split < cap.unwrap_or(before) && scope.pressure(to, 0.0).unproven;
            if path.suspect.is_some() && path.avoided.is_none() && relieved() {
                path.start_over(scope.now);
                self.split.take_if(|_| cap.is_some());
            }
            let applies = |avoided: &Avoided| match avoided.is_unreachable() {
                true => unreachable != Mode::Off,
                false => degraded == Mode::Enforce,
            };
            if path.avoided.as_ref().is_some_and(|avoided| !applies(avoided)) {
                path.release(scope.now);
            }
            path.suspect.take_if(|_| degraded == Mode::Off);
            planned.is_some() || self.resumed.is_some_and(|at| scope.now < at + STARTING)
        });
        self.split
            .take_if(|split| degraded != Mode::Enforce || split.capped.keys().any(|to| !self.paths.contains_key(to)));
    }

    fn absorb(&mut self, scope: &Scope<'_>) {
        let now = scope.now;
        let failing = self.paths.values().any(|path| path.reach.failing_for(now).is_some());
        let usual: Counts = self.paths.values().filter(|_| failing).map(|path| path.usual(Counts::default())).sum();
        let usual_latency = (usual.succeeded() >= P.suspicion).then(|| usual.duration());
        // The Rust client has a hold-down of its own, and calls that are routed by key need not follow the shares.
        let follows = |it: &&Sample| it.kind != ClientKind::Portolan && scope.context.modes.degraded == Mode::Enforce;
        let reports = self.paths.values().flat_map(|path| &path.pending);
        let issued: f64 = reports.filter(follows).map(|sample| sample.issued as f64).sum();
        for (to, path) in self.paths.iter_mut() {
            path.miss_calls(issued, now);
            if path.absorb(usual_latency, self.split.is_some(), now) && scope.context.modes.degraded != Mode::Off {
                path.examine(scope.prior(to), now);
            } else if path.suspect.is_some() && path.history.since(now.saturating_sub(STARTING)) == Counts::default() {
                path.suspect = None;
            }
        }
    }

    fn recover(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        let avoided = self.paths.iter().filter(|(_, path)| path.avoided.is_some());
        let avoided: Vec<_> = avoided.map(|(to, path)| (to.clone(), path.run.since)).collect();
        for (to, since) in &avoided {
            let others = || self.paths.iter().filter(|(other, path)| *other != to && path.share > 0.0);
            // Paths with limits count only if they carry most of the calls.
            let free: f64 = others().filter(|(_, path)| path.avoided.is_none()).map(|(_, path)| path.share).sum();
            let all: f64 = others().map(|(_, path)| path.share).sum();
            let others = || others().filter(|(_, path)| path.avoided.is_none() || 2.0 * free < all);
            let usually: Counts = others().map(|(_, path)| path.usual(Counts::default())).sum();
            let recovery = Recovery {
                to,
                scope,
                elsewhere: others().map(|(_, path)| path.history.since(*since)).sum(),
                usually_elsewhere: if usually.finished > 0.0 { usually } else { scope.service },
                rate: self.rate(scope.now),
                avoided: avoided.len(),
            };
            if self.paths.get_mut(to).is_some_and(|path| recovery.advance(path)) {
                findings.relieved.insert(to.clone());
            }
        }
    }

    /// The limits of this source's paths.
    pub(super) fn limits(&self, modes: Modes) -> impl Iterator<Item = (&Locality, Limit)> {
        self.paths.iter().filter_map(move |(to, path)| {
            let split = || self.split.as_ref().and_then(|split| split.cap(to));
            match &path.avoided {
                Some(avoided) => is_enforced(avoided, modes).then(|| (to, avoided.limit())),
                None => Some((to, Limit::Degraded { share: split().or_else(|| path.covered.as_ref()?.cap)? })),
            }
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
        let split = self.split.as_ref().and_then(|split| Some((split, split.capped.get(destination)?)));
        let (state, evidence, since, share_before, enforced) =
            match (&path.avoided, split, &path.covered, &path.suspect) {
                (Some(it), ..) => (it.state(), it.evidence, it.since, it.share_before, is_enforced(it, modes)),
                (_, Some((it, since)), ..) => {
                    (PathState::Suspect, it.symptom.comparison.evidence(), *since, it.share_before(destination), true)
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
