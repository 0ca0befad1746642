//! The paths from one source locality, and the order in which each step judges them.

mod retests;
mod trials;
mod unreachable;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::trials::Lost;
use super::endpoints::Generation;
use super::history::prior;
use super::model::{PathState, PathStatus, Source};
use super::path::Path;
use super::recovery::Avoided;
use super::tally::{Signal, Tally};
use super::trial::Trial;
use super::{Context, pairs};
use crate::feedback::{Limit, Mode, Modes};
use crate::names::Locality;
use crate::plan::{PlannedLocality, Route};

/// The fraction of a source's calls that may test its sick paths. It leaves a margin below 0.5%.
const TEST_BUDGET: f64 = 0.0035;
/// The round trip that is assumed between regions that the topology does not link.
const UNKNOWN_ROUND_TRIP: Duration = Duration::from_millis(150);
/// The seconds over which rates and references are taken.
const RECENT: Duration = Duration::from_secs(10);
/// How often healthy paths are judged if no report arrives.
const JUDGED_EVERY: Duration = Duration::from_secs(1);

/// Everything known about the paths from one source locality.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Paths {
    /// Unused standbys are listed only while some path is in trouble.
    #[serde(with = "pairs")]
    pub(super) paths: BTreeMap<Locality, Box<Path>>,
    /// When it last had a subscriber.
    #[serde(skip)]
    pub(super) seen: Duration,
    #[serde(skip)]
    judged: Duration,
    #[serde(skip)]
    trial: Option<Trial>,
    #[serde(skip)]
    lost: Option<Lost>,
    /// The calls that tests may still use; negative after one that took more.
    #[serde(skip)]
    budget: f64,
    #[serde(skip)]
    silent: bool,
    /// When it was read back. Plans may lack other clusters for a moment after that.
    #[serde(skip)]
    resumed: Option<Duration>,
}

/// One source's part of a step.
pub(super) struct Scope<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) source: &'a Source<'a>,
    /// The baselines of all of the service's paths.
    pub(super) service: &'a Tally,
    /// Whether a destination has lately had more load than it is known to carry.
    pub(super) is_pressed: &'a dyn Fn(&Locality) -> bool,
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

    fn ready(&self, destination: &Locality) -> f64 {
        self.planned(destination).map_or(0.0, |planned| f64::from(planned.ready))
    }

    fn all_ready(&self) -> f64 {
        self.usable().map(|planned| f64::from(planned.ready)).sum()
    }

    fn prior(&self, destination: &Locality) -> Tally {
        let from = &self.source.plan.client.region;
        let link = || self.context.topology.link(from, &destination.region).map_or(UNKNOWN_ROUND_TRIP, |link| link.rtt);
        prior(self.service, if *from == destination.region { Duration::ZERO } else { link() })
    }

    fn hold_down(&self) -> Duration {
        self.context.policy.locality.failback.hold_down
    }

    fn generation(&self, destination: &Locality) -> Generation {
        self.context.destinations.get(destination).map(|it| Generation::of(&it.endpoints)).unwrap_or_default()
    }
}

impl Paths {
    pub(super) fn step(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        self.seen = scope.now;
        let quiet = !scope.source.silent && self.is_quiet(scope.now);
        if quiet && scope.now < self.judged + JUDGED_EVERY && self.has_shares(scope) {
            return;
        }
        self.judged = scope.now;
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
        self.advance_trial(scope, findings);
        if self.trial.is_none() {
            self.consider_trial(scope, findings);
        }
    }

    /// Whether there is nothing to judge up to `until`, unless something new arrives.
    pub(super) fn is_quiet(&self, until: Duration) -> bool {
        !self.silent && self.trial.is_none() && self.paths.values().all(|path| path.is_quiet(until))
    }

    /// Ends what needs calls, while the source has no subscribers.
    pub(super) fn pause(&mut self) {
        self.trial = None;
        for path in self.paths.values_mut() {
            path.pending.clear();
            path.suspect = None;
        }
    }

    /// Continues after a restart. The stored times may be of another clock, so none may lie far ahead.
    pub(super) fn resume(&mut self, now: Duration) {
        (self.seen, self.resumed) = (now, Some(now));
        for avoided in self.paths.values_mut().filter_map(|path| path.avoided.as_mut()) {
            avoided.since = avoided.since.min(now);
            avoided.postpone(avoided.due.min(now + 6 * RECENT), now);
        }
    }

    /// Whether the localities that the served plan uses have their shares.
    fn has_shares(&self, scope: &Scope<'_>) -> bool {
        scope.used().all(|it| self.paths.get(&it.locality).is_some_and(|path| path.share == it.share))
    }

    fn add<'a>(&mut self, destinations: impl Iterator<Item = &'a PlannedLocality>) {
        for PlannedLocality { locality, .. } in destinations {
            if !self.paths.contains_key(locality) {
                self.paths.insert(locality.clone(), Box::default());
            }
        }
    }

    /// Whether a path is not healthy, or was not when its state was last logged.
    pub(super) fn has_trouble(&self) -> bool {
        self.trial.is_some() || self.paths.values().any(|path| path.is_troubled() || path.logged.is_some())
    }

    /// Takes over the served shares, and drops the limits that readiness or a change of mode makes obsolete.
    fn follow_plan(&mut self, scope: &Scope<'_>) {
        let Modes { unreachable, degraded, .. } = scope.context.modes;
        self.add(scope.used());
        self.paths.retain(|to, path| {
            let planned = scope.planned(to);
            path.share = planned.map_or(0.0, |planned| planned.share);
            let applies = |avoided: &Avoided| match avoided.is_unreachable() {
                true => unreachable != Mode::Off,
                false => degraded == Mode::Enforce,
            };
            if path.avoided.as_ref().is_some_and(|avoided| !applies(avoided)) {
                path.release(scope.now);
            }
            path.suspect.take_if(|_| degraded == Mode::Off);
            planned.is_some() || self.resumed.is_some_and(|at| scope.now < at + RECENT)
        });
        self.trial
            .take_if(|trial| degraded != Mode::Enforce || trial.capped.keys().any(|to| !self.paths.contains_key(to)));
    }

    fn absorb(&mut self, scope: &Scope<'_>) {
        let mut measured = None;
        if self.paths.values().any(|path| path.reach.failing_for(scope.now).is_some()) {
            let all: Vec<Tally> = self.paths.values().map(|path| path.before_failing()).collect();
            measured = Some(all.iter().sum::<Tally>()).filter(|all| all.total().finished - all.total().failed >= 20.0);
        }
        let sick = self.paths.values().any(|path| path.avoided.is_some());
        for (to, path) in &mut self.paths {
            let Some(calls) = path.absorb(measured.map(|all| all.level(Signal::Latency)), scope.now) else {
                if path.reach.is_idle(scope.now)
                    && path.history.since(scope.now.saturating_sub(RECENT)) == Tally::default()
                {
                    path.suspect = None;
                }
                continue;
            };
            let issued = calls.total().issued;
            let is_test = path.avoided.as_ref().is_some_and(Avoided::is_on_budget);
            self.budget += issued * (TEST_BUDGET - f64::from(u8::from(is_test)));
            if scope.context.modes.degraded != Mode::Off {
                // Gateways hide how many endpoints fail.
                let direct = scope.planned(to).filter(|planned| planned.route == Route::Direct);
                path.examine(&scope.prior(to), direct.map_or(0, |planned| planned.ready), scope.now);
            }
        }
        if !sick {
            self.budget = 0.0;
        }
    }

    /// The limits of this source's paths.
    pub(super) fn limits(&self, modes: Modes) -> impl Iterator<Item = (&Locality, Limit)> {
        self.paths.iter().filter_map(move |(to, path)| match &path.avoided {
            Some(avoided) => is_enforced(avoided, modes).then(|| (to, avoided.limit())),
            None => Some((to, Limit::Degraded { share: self.trial.as_ref()?.capped.get(to)?.cap })),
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
        let tried = self.trial.as_ref().and_then(|trial| Some((trial, trial.capped.get(destination)?)));
        let (state, evidence, since, share_before, enforced) = match (&path.avoided, tried, &path.suspect) {
            (Some(it), ..) => (it.state(), it.evidence, it.since, it.share_before, is_enforced(it, modes)),
            (_, Some((trial, it)), _) => {
                let evidence = it.bad.against(&trial.found.good, trial.signal()).evidence();
                (PathState::Suspect, evidence, it.since, it.share_before, true)
            }
            (.., Some(it)) => (PathState::Suspect, it.found.comparison.evidence(), it.since, it.share, false),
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
        })
    }
}

fn is_enforced(avoided: &Avoided, modes: Modes) -> bool {
    !avoided.is_unreachable() || modes.unreachable == Mode::Enforce
}
