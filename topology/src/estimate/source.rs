//! The paths from one source locality: decides which are unreachable, starts and ends trials, and schedules tests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::endpoints::Generation;
use super::history::{SUSPICION, Suspicion, prior};
use super::model::{Evidence, PathState, PathStatus, Source};
use super::path::Path;
use super::reach::REPORTED;
use super::recovery::{Avoided, Finding, SHORTEST_STEP, STEPS};
use super::tally::{Signal, Tally};
use super::trial::{SEVERE, Trial, Verdict};
use super::{Context, pairs};
use crate::feedback::{Limit, Mode, Modes};
use crate::names::Locality;
use crate::plan::{PlannedLocality, Reason, Route, Tier};

/// The fraction of a source's calls that may test its sick paths. It leaves a margin below 0.5%.
const TEST_BUDGET: f64 = 0.004;
/// The time for which outlier detection in the clients may handle what looks like one bad endpoint.
const OUTLIER_GRACE: Duration = Duration::from_secs(60);
/// The wait after a trial that found nothing better. It doubles with each one, up to four times this.
const RETRIAL: Duration = Duration::from_secs(60);
/// After this many such trials, errors that leave most calls succeeding become the baseline.
const TRIALS: u32 = 3;
/// A suspicion that cannot be tried becomes the baseline after this long.
const ACCEPTED: Duration = Duration::from_secs(600);
/// Below this error ratio, at most half of a service's endpoints are avoided.
const MOSTLY_FAILING: f64 = 0.5;
/// The round trip that is assumed between regions that the topology does not link.
const UNKNOWN_ROUND_TRIP: Duration = Duration::from_millis(150);
/// The seconds over which rates and references are taken.
const RECENT: Duration = Duration::from_secs(10);

/// Everything known about the paths from one source locality.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Paths {
    #[serde(with = "pairs")]
    pub(super) paths: BTreeMap<Locality, Path>,
    /// When it last had a subscriber.
    #[serde(skip)]
    pub(super) seen: Duration,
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

/// The last trials, which found nothing better.
#[derive(Debug, Clone, PartialEq)]
struct Lost {
    signal: Signal,
    level: f64,
    count: u32,
    /// No trial of the same fault starts before this.
    until: Duration,
    /// When a path was last suspect.
    suspected: Duration,
}

/// One source's part of a step.
pub(super) struct Scope<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) source: &'a Source<'a>,
    /// The baselines of all of the service's paths.
    pub(super) service: &'a Tally,
    pub(super) now: Duration,
}

/// What a step found, apart from limits.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) probe: BTreeSet<Locality>,
    /// Destinations that did badly at one share and do well at a lower one.
    pub(super) relieved: BTreeSet<Locality>,
}

impl Scope<'_> {
    /// The localities that have ready endpoints.
    fn usable(&self) -> impl Iterator<Item = &PlannedLocality> {
        self.source.plan.priorities.iter().flatten().filter(|planned| planned.ready > 0)
    }

    fn planned(&self, destination: &Locality) -> Option<&PlannedLocality> {
        self.usable().find(|planned| planned.locality == *destination)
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
        self.follow_plan(scope);
        self.absorb(scope);
        if scope.context.modes.unreachable != Mode::Off {
            self.check_reach(scope, findings);
        }
        self.recover(scope, findings);
        self.advance_trial(scope);
        if self.trial.is_none() {
            self.consider_trial(scope);
        }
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
            avoided.postpone(avoided.due.min(now + RETRIAL), now);
        }
    }

    /// Takes over the served shares, and drops the limits that readiness or a change of mode makes obsolete.
    fn follow_plan(&mut self, scope: &Scope<'_>) {
        let Modes { unreachable, degraded, .. } = scope.context.modes;
        for planned in scope.usable() {
            if !self.paths.contains_key(&planned.locality) {
                self.paths.insert(planned.locality.clone(), Path::default());
            }
        }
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
            let all: Vec<Tally> = self.paths.values().map(Path::before_failing).collect();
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

    /// Marks the paths that neither calls nor probes reach, and asks for probes where there are symptoms.
    fn check_reach(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        let now = scope.now;
        let newly_silent = !std::mem::replace(&mut self.silent, scope.source.silent) && self.silent;
        let unreachable = |path: &Path| path.avoided.as_ref().is_some_and(|it| it.state() == PathState::Unreachable);
        // One cut often takes several localities. Checking the standbys saves trying them in turn.
        let outage = self.paths.values().any(|path| unreachable(path) && path.reach.failing_for(now).is_some());
        let mut found = false;
        for (to, path) in &mut self.paths {
            let probe = scope.context.destinations.get(to).and_then(|destination| destination.probe);
            probe.iter().for_each(|probe| path.reach.observe_probe(probe));
            if newly_silent {
                path.reach.reset_backoff();
            }
            let used = path.share > 0.0;
            let unused = path.reach.is_idle(now) && (outage || (used && scope.source.silent));
            let unanswered = unused || (used && path.reach.is_unanswered(now));
            if unanswered && !unreachable(path) && probe.is_some_and(|probe| path.reach.is_refuted_by(&probe, now)) {
                let earlier = path.avoided.as_ref().map(|avoided| (avoided.since, avoided.share_before));
                let suspected = path.suspect.as_ref().map(|suspect| (suspect.since, suspect.share));
                let began = earlier.or(suspected).unwrap_or((now, path.share));
                let avoided = Avoided::new(Evidence::NoConnection, began, scope.generation(to), now);
                path.avoid(avoided, scope.hold_down(), now);
                path.wait(scope.hold_down(), now);
                self.trial.take_if(|trial| trial.capped.contains_key(to));
                found = true;
            }
            let symptoms = unanswered || path.suspect.is_some() || (used && path.is_backing_up(|| scope.prior(to)));
            if (symptoms || unreachable(path)) && path.reach.wants_probe(now) {
                findings.probe.insert(to.clone());
            }
        }
        if found {
            self.paths.values_mut().for_each(|path| path.reach.reset_backoff());
        }
    }

    /// The recent calls on the paths without a limit.
    fn elsewhere(&self, now: Duration) -> Tally {
        let free = self.paths.values().filter(|path| path.avoided.is_none());
        free.map(|path| path.history.since(now.saturating_sub(RECENT))).collect::<Vec<_>>().iter().sum()
    }

    /// Advances the recovery of each avoided path.
    fn recover(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        if self.paths.values().all(|path| path.avoided.is_none()) {
            return;
        }
        let now = scope.now;
        let elsewhere = self.elsewhere(now);
        let rate = self.paths.values().map(|path| path.rate(now)).sum();
        for (to, path) in &mut self.paths {
            let reference = elsewhere.completed(&path.history.usual(&scope.prior(to)), 1.0);
            if advance(path, to, &reference, rate, scope) {
                findings.relieved.insert(to.clone());
            }
        }
        let testing = self.paths.values().filter_map(|path| path.avoided.as_ref()).any(Avoided::is_on_budget);
        let mut waiting: Vec<_> = self.paths.iter_mut().collect();
        waiting.sort_by_key(|(_, path)| path.avoided.as_ref().map(|avoided| avoided.due));
        let mut may_start = !testing && self.trial.is_none();
        for (to, path) in waiting {
            let reference = elsewhere.completed(&path.history.usual(&scope.prior(to)), 1.0);
            let in_progress =
                path.history.since(now.saturating_sub(REPORTED)).total().open.min(path.history.last(1).total().open);
            let Some(avoided) = path.avoided.as_mut().filter(|avoided| avoided.step.is_none()) else { continue };
            let destination = scope.context.destinations.get(to);
            let replaced = destination.is_some_and(|it| avoided.generation.is_replaced_by(&it.endpoints));
            let refused = avoided.is_unreachable() && destination.and_then(|it| it.probe).is_none_or(|it| !it.answered);
            // Probes may have become blocked in the meantime, so calls are tried in the end.
            let due = avoided.due + if refused { ACCEPTED } else { Duration::ZERO };
            let share = avoided.first_share(rate, &reference);
            let affordable = self.budget >= share * rate * 2.0 * REPORTED.as_secs_f64() || avoided.cap() > 0.0;
            if replaced || (now >= due && may_start && affordable) {
                avoided.generation = scope.generation(to);
                avoided.test(share, in_progress, now);
                may_start &= !avoided.is_on_budget();
                path.restart(false, now);
            }
        }
    }

    fn advance_trial(&mut self, scope: &Scope<'_>) {
        let Some(mut trial) = self.trial.take() else { return };
        let free: Vec<Locality> = self.alternatives(scope).cloned().collect();
        match trial.advance(&mut self.paths, |untried| free.iter().any(untried), scope.now) {
            Verdict::Open => self.trial = Some(trial),
            Verdict::Won(elsewhere) => self.win(&trial, &elsewhere, scope),
            Verdict::Lost => self.lose(&trial, scope),
        }
    }

    /// The destinations to which the planner may move calls from a degraded path.
    fn alternatives<'a>(&'a self, scope: &'a Scope<'a>) -> impl Iterator<Item = &'a Locality> {
        let allowed = scope.usable().filter(|planned| {
            !planned.unhealthy
                && !matches!(planned.tier, Tier::Distant | Tier::Weighted { .. })
                && !matches!(planned.because, Reason::Drained { .. })
        });
        allowed.map(|planned| &planned.locality).filter(|to| self.paths.get(*to).is_some_and(|it| it.avoided.is_none()))
    }

    fn win(&mut self, trial: &Trial, elsewhere: &Tally, scope: &Scope<'_>) {
        let ready = |to: &Locality| scope.planned(to).map_or(0.0, |planned| f64::from(planned.ready));
        let all: f64 = scope.usable().map(|planned| f64::from(planned.ready)).sum();
        let avoided = self.paths.iter().filter(|(_, path)| path.avoided.is_some());
        let mut removable = all / 2.0 - avoided.map(|(to, _)| ready(to)).sum::<f64>();
        for (to, capped) in &trial.capped {
            let Some(path) = self.paths.get_mut(to).filter(|path| path.avoided.is_none()) else { continue };
            let errors = capped.bad.against(elsewhere, Signal::Errors);
            let compared = if errors.is_worse(0.0) && trial.signal() == Signal::Errors {
                errors
            } else {
                capped.bad.against(elsewhere, trial.signal())
            };
            if !compared.is_worse(0.0) {
                continue;
            }
            let mut least = 0.0;
            if errors.level < MOSTLY_FAILING {
                least = capped.share_before.max(path.share) * (1.0 - removable / ready(to)).clamp(0.0, 1.0);
            }
            removable -= ready(to);
            let began = (path.suspect.as_ref().map_or(capped.since, |suspect| suspect.since), capped.share_before);
            let avoided = Avoided::new(compared.evidence(), began, scope.generation(to), scope.now);
            path.avoid(avoided.after_trial(capped.bad, capped.cap, least), scope.hold_down(), scope.now);
        }
        self.lost = None;
    }

    fn lose(&mut self, trial: &Trial, scope: &Scope<'_>) {
        let now = scope.now;
        if self.undo(&trial.found, now) {
            return;
        }
        let (signal, level) = (trial.signal(), trial.found.comparison.level);
        let count = self.lost.as_ref().map_or(0, |lost| lost.count) + 1;
        let until = now + RETRIAL * (1 << (count - 1).min(2));
        self.lost = Some(Lost { signal, level, count, until, suspected: now });
        let accept =
            signal == Signal::Latency || (level < MOSTLY_FAILING && (!trial.found.established || count >= TRIALS));
        for (to, path) in self.paths.iter_mut().filter(|(_, path)| path.avoided.is_none()) {
            let capped = trial.capped.get(to);
            if accept && capped.is_some_and(|capped| capped.share_before > 0.0) {
                path.relearn(now);
            } else if capped.map_or(path.suspect.is_some(), |capped| capped.share_before == 0.0) {
                path.restart(true, now);
            }
        }
    }

    /// Releases the degraded paths that did no worse than the calls do now. Returns whether there were any.
    fn undo(&mut self, found: &Suspicion, now: Duration) -> bool {
        let better = |path: &Path| {
            let degraded = path.avoided.as_ref().filter(|avoided| !avoided.is_unreachable());
            degraded.is_some_and(|avoided| {
                found.bad.against(&avoided.bad, found.comparison.signal).is_worse(SUSPICION / 3.0)
                    && !avoided.bad.against(&found.bad, Signal::Errors).is_worse(SUSPICION / 3.0)
            })
        };
        if !self.paths.values().any(better) {
            return false;
        }
        for path in self.paths.values_mut() {
            if better(path) {
                path.release(now);
                path.relearn(now);
            } else if path.avoided.is_none() {
                path.restart(true, now);
            }
        }
        true
    }

    /// Starts a trial of the most suspect path, if that is allowed and worth it.
    fn consider_trial(&mut self, scope: &Scope<'_>) {
        let now = scope.now;
        let suspects = self.paths.iter().filter(|(_, path)| path.avoided.is_none() && path.share > 0.0);
        let suspects = suspects.filter_map(|(to, path)| Some((to, path.suspect.as_ref()?)));
        let worst =
            suspects.max_by(|(_, a), (_, b)| a.found.comparison.strength.total_cmp(&b.found.comparison.strength));
        let Some((to, suspect)) = worst.map(|(to, suspect)| (to.clone(), suspect.clone())) else {
            // One short fault everywhere does not delay the trial of the next.
            self.lost.take_if(|lost| now > lost.suspected + if lost.count == 1 { RECENT } else { ACCEPTED });
            return;
        };
        let comparison = suspect.found.comparison;
        let repeated = self.lost.as_mut().filter(|lost| {
            let worse = lost.signal == Signal::Latency || comparison.level >= (lost.level + 0.25).max(SEVERE / 2.0);
            comparison.signal == Signal::Latency || !worse
        });
        let waits = repeated.map(|lost| {
            lost.suspected = now;
            now < lost.until
        });
        if waits == Some(true) || (suspect.found.one_endpoint && now < suspect.since + OUTLIER_GRACE) {
            return;
        }
        if scope.context.modes.degraded == Mode::Enforce && self.alternatives(scope).any(|other| *other != to) {
            self.trial = Some(Trial::start(&to, suspect.found, &mut self.paths, waits.is_some(), now));
        } else if !self.undo(&suspect.found, now)
            && let Some(path) = self.paths.get_mut(&to)
        {
            let failing = comparison.signal == Signal::Errors && comparison.level >= MOSTLY_FAILING;
            let patience = if suspect.found.established { ACCEPTED } else { RECENT };
            if !failing && now >= suspect.since + patience {
                path.relearn(now);
            }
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

/// Judges an avoided path at its present share. Returns whether it turned out to be overloaded at a higher one.
fn advance(path: &mut Path, to: &Locality, reference: &Tally, rate: f64, scope: &Scope<'_>) -> bool {
    let (now, hold_down) = (scope.now, scope.hold_down());
    let flaps = path.flaps(hold_down, now);
    let backoff = path.backoff(hold_down);
    // A path that is tested for errors can also become slow, and the other way round.
    let relapsed = path.suspect.as_ref().filter(|suspect| !suspect.found.one_endpoint).is_some_and(|suspect| {
        suspect.found.bad.against(reference, suspect.found.comparison.signal).is_worse(SUSPICION / 3.0)
    });
    let Some(avoided) = path.avoided.as_mut() else { return false };
    let finding = if relapsed { Finding::Bad } else { avoided.judge(&path.run, reference, now) };
    let (cap, measured) = (avoided.cap(), avoided.measured_for(now));
    let Some(step) = avoided.step else {
        let relieved = finding == Finding::Good && avoided.is_relieved();
        match finding {
            // It is used in spite of its limit, and works.
            Finding::Good if avoided.is_unreachable() && cap == 0.0 => path.release(now),
            Finding::Bad if cap > avoided.least => {
                avoided.fail(now + backoff, now);
                path.restart(true, now);
            }
            Finding::Good | Finding::Bad => {
                avoided.measure_from(now);
                path.run = Tally::default();
            }
            Finding::Undecided => {}
        }
        return relieved;
    };
    let ramp = scope.context.policy.locality.failback.ramp;
    let shortest = if step.after_trial { SHORTEST_STEP } else { (ramp / STEPS).max(SHORTEST_STEP) };
    let binds = cap < 1.0 && path.share >= 0.9 * cap;
    let expected = avoided.sample(reference) / (rate * path.share).max(1e-3);
    let probe = scope.context.destinations.get(to).and_then(|destination| destination.probe);
    match finding {
        Finding::Bad => {
            let again = !step.after_trial;
            avoided.fail(now, now);
            if again {
                path.strike();
            }
            path.restart(true, now);
            path.wait(hold_down, now);
        }
        _ if measured < shortest => {}
        Finding::Good if step.after_trial && flaps => avoided.hold(now + backoff),
        Finding::Good if binds => {
            avoided.pass(now);
            path.restart(false, now);
        }
        Finding::Good => path.release(now),
        // Nothing would be sent there anyway, or nobody calls.
        Finding::Undecided if (path.share == 0.0 || rate == 0.0) && !step.after_trial => {
            if avoided.is_unreachable() && probe.is_none_or(|probe| !probe.answered) {
                avoided.postpone(now + backoff, now);
            } else {
                path.release(now);
            }
        }
        Finding::Undecided if measured.as_secs_f64() > (6.0 * expected).clamp(10.0, 3600.0) || path.share == 0.0 => {
            avoided.postpone(now + hold_down, now);
            path.restart(true, now);
        }
        Finding::Undecided => {}
    }
    false
}
