//! Decides when a source shifts its calls, and acts on how a shift ends.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Findings, Paths};
use crate::estimate::counts::{Comparison, Counts, Signal};
use crate::estimate::history::{Baseline, Symptom};
use crate::estimate::model::{Evidence, PathState};
use crate::estimate::parameters::*;
use crate::estimate::path::{Path, Suspect};
use crate::estimate::recovery::Avoided;
use crate::estimate::scope::Scope;
use crate::estimate::shift::{End, Field, Shift, is_partial};
use crate::feedback::Mode;
use crate::names::Locality;
use crate::plan::{PlannedLocality, Reason, Route, Tier};

/// How long clients get to eject a bad endpoint.
const EJECTION: Duration = Duration::from_secs(20);

/// A symptom that came or went with its calls, as a burst, a quota or an overload does.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Relapse {
    symptom: Symptom,
    /// The paths that had it. It says nothing about others.
    #[serde(default)]
    origins: Vec<Locality>,
    /// How many shifts in a row have ended that way.
    count: u32,
    /// Whether it went, and whether its calls had queued until then.
    is_cured: bool,
    queued: bool,
    /// Whether moving calls has been seen not to help.
    is_futile: bool,
    /// When the source last had a symptom.
    seen: Duration,
}

impl Relapse {
    /// Whether it is worth shifting calls again for `suspect`. It must last, and wait if that is futile.
    fn allows(&self, suspect: &Suspect, to: &Locality, path: &Path, scope: &Scope<'_>) -> bool {
        let (signal, recent, now) = (suspect.symptom.comparison.signal, path.history.last(PERSISTENT), scope.now);
        // The earlier sample is small, and would never show a difference by itself.
        let has_risen = recent.against(self.symptom.calls.scaled(4.0), signal).is_worse(SUSPICION)
            || path.change(path.settled, now).is_some_and(|it| it.comparison.excess() > 0.0);
        // Errors that still spare some callers are the same quota, however much they vary.
        (has_risen && !(suspect.fails() && is_partial(&[path], &suspect.symptom)))
            || path.is_down(now)
            || !self.origins.contains(to)
            || (recent.mostly_fail() && scope.are_queued(to, recent))
            || (signal == Signal::Latency
                && ((self.is_cured && self.count == 1) || (path.bursts.recur(now) && !self.is_futile)))
            || now >= suspect.since + if self.is_futile { PATIENCE } else { 2 * LASTING }
            || (!self.is_futile && path.history.has_lasted(&suspect.symptom))
    }
}

impl Paths {
    /// The destinations to which the planner may move calls from a degraded path, nearest first. A partly drained one counts
    /// while it has a share.
    pub(super) fn allowed(&self, scope: &Scope<'_>) -> Vec<Locality> {
        let allowed = scope.source.plan.by_tier().into_iter().filter(|planned| {
            planned.ready > 0
                && !planned.unhealthy
                && !matches!(planned.tier, Tier::Weighted { .. })
                && (planned.share > 0.0 || !matches!(planned.because, Reason::Drained { .. }))
                && (planned.tier != Tier::Distant || self.region_fails)
        });
        allowed.map(|planned| planned.locality.clone()).collect()
    }

    /// Whether nearly every call fails in each locality of the source's region that may take more calls, which a drained or
    /// held-down one may not. If it has none, its failover targets stand in.
    pub(super) fn is_region_failing(&self, scope: &Scope<'_>) -> bool {
        let fails = |to: &Locality| {
            let avoided = self.paths.get(to).and_then(|path| Some(path.avoided.as_ref()?.evidence));
            let shift = || self.shift.as_ref().filter(|shift| shift.involves(to)).map(|shift| shift.evidence());
            let suspect = self.paths.get(to).and_then(|path| Some(path.suspect?.symptom.comparison.evidence()));
            avoided.or_else(shift).into_iter().chain(suspect).any(Evidence::is_outage)
        };
        let counts = |it: &PlannedLocality| {
            let is_held = it.share == 0.0 && it.because == Reason::HeldDown;
            let is_closed = is_held || matches!(it.because, Reason::Drained { .. });
            it.tier != Tier::Distant && (fails(&it.locality) || !is_closed)
        };
        let near = self.allowed(scope).into_iter().filter(|to| scope.planned(to).is_some_and(counts));
        let (region, targets): (Vec<_>, Vec<_>) = near.partition(|to| scope.is_in_region(to));
        let nearest = if region.is_empty() { targets } else { region };
        nearest.iter().all(fails) && self.paths.iter().any(|(to, _)| fails(to))
    }

    pub(super) fn field<'a>(&'a mut self, scope: &'a Scope<'a>) -> Field<'a> {
        Field { allowed: self.allowed(scope), rate: self.rate.max(f64::EPSILON), paths: &mut self.paths, scope }
    }

    /// Starts a shift for the worst symptom among the paths in use.
    pub(super) fn consider_shift(&mut self, scope: &Scope<'_>) {
        let now = scope.now;
        for (to, path) in self.paths.iter_mut() {
            if path.suspect.is_some_and(|suspect| scope.is_planned_load(to, path, &suspect)) {
                path.explained = Some(now);
            }
        }
        let is_used = |path: &Path| {
            let has_verdict =
                path.covered.as_ref().is_some_and(|it| it.zone.state != PathState::Suspect && it.is_enforced);
            path.share > 0.0 && (path.avoided.is_none() || path.is_forced()) && !has_verdict && !path.is_unreachable()
        };
        let suspects = self.paths.iter().filter(|(_, path)| is_used(path));
        let suspects = Vec::from_iter(suspects.filter_map(|(to, path)| Some((to, &**path, path.suspect?))));
        self.relapse.take_if(|relapse| now > relapse.seen + 2 * LASTING);
        let longest = suspects.iter().map(|(.., suspect)| suspect.symptom.seconds as u64).max();
        if let Some((relapse, lasted)) = self.relapse.as_mut().zip(longest.map(Duration::from_secs)) {
            // What follows the calls returns with the first reports, although a quiet source takes longer to see that.
            let has_followed = now <= relapse.seen + 2 * REPORTED + lasted.max(REPORTED + REPORTED / 2);
            relapse.is_futile &= has_followed || relapse.symptom.comparison.signal == Signal::Latency;
            (relapse.count, relapse.seen) = (if has_followed || !relapse.queued { relapse.count } else { 0 }, now);
        }
        let is_due = |(to, path, suspect): &&(&Locality, &Path, Suspect)| {
            let ejects = scope.context.policy.outlier_detection.is_some() || path.callers.all_eject();
            // Gateways hide how many endpoints fail.
            let direct = scope.planned(to).filter(|planned| planned.route == Route::Direct && ejects);
            // The calls of the failover are taken back first.
            let is_overrun = scope.capacities.get(*to).is_some_and(|it| it.measured.is_overrun);
            let is_enforced = !scope.context.modes.outages_only
                || (suspect.symptom.seconds >= PERSISTENT && suspect.symptom.calls.fails_altogether())
                || path.is_down(now)
                || (is_overrun && suspect.fails() && now >= suspect.since + 2 * LASTING)
                || (self.has_outage(now) && path.displaced() > SAMPLE)
                || (scope.holds_down() && suspect.symptom.calls.mostly_fail());
            // The streams that a drain leaves behind look ever slower, and leaving them would cut its ramp short.
            let is_draining =
                scope.planned(to).is_some_and(|it| matches!(it.because, Reason::Ramping { to, .. } if to < it.share));
            is_enforced
                && (suspect.fails() || !is_draining)
                && (path.is_down(now) || path.is_unexplained(suspect))
                && (now >= suspect.since + EJECTION
                    || !direct.is_some_and(|it| suspect.symptom.fits_one_endpoint(it.ready)))
                && self.relapse.as_ref().is_none_or(|relapse| relapse.allows(suspect, to, path, scope))
        };
        let rank = |(_, path, suspect): &&(&Locality, &Path, Suspect)| {
            (suspect.fails(), suspect.symptom.comparison.excess() * path.share)
        };
        let worst = suspects.iter().filter(is_due).reduce(|a, b| if rank(&a) < rank(&b) { b } else { a });
        let Some((.., Suspect { symptom, .. })) = worst.copied() else { return };
        let Comparison { signal, level, .. } = symptom.comparison;
        let is_alike = |it: Comparison| it.signal == signal && 2.0 * it.level >= level;
        let origins = suspects.iter().filter(|(.., suspect)| is_alike(suspect.symptom.comparison));
        let origins = origins.map(|(to, _, suspect)| ((*to).clone(), suspect.since)).collect();
        self.shift = Shift::start(symptom, origins, &mut self.field(scope)).map(Box::new);
        if self.shift.is_some() {
            self.paths.values_mut().for_each(|path| _ = path.covered.take_if(|it| it.zone.state == PathState::Suspect));
        }
    }

    pub(super) fn advance_shift(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        let Some(mut shift) = self.shift.take() else { return };
        match shift.advance(&mut self.field(scope)) {
            Some(end) => self.finish(&shift, end, scope, findings),
            None => self.shift = Some(shift),
        }
    }

    fn finish(&mut self, shift: &Shift, end: End, scope: &Scope<'_>, findings: &mut Findings) {
        let (now, queued) = (scope.now, shift.queued && end == End::Cured);
        let relapses = self.relapse.take().filter(|it| it.queued == queued).map_or(0, |it| it.count);
        // Trouble may end by itself, or with the demand. An overload lasts until calls leave, and returns with them.
        // In a service's first seconds, any load is more than it has carried.
        let is_loaded = !shift.overloaded.is_empty() && (shift.steps > 0 || scope.proven() > 0.0);
        // At a load that the pods have carried, short bursts in a row are pauses.
        let has_lasted = relapses + u32::from(shift.has_helped()) + u32::from(is_loaded) >= 2
            && (is_loaded || shift.symptom.seconds > PERSISTENT);
        let demand_stays = self.rate >= RELIEF * shift.rate * (1.0 - shift.severity());
        let relieved = queued && has_lasted && demand_stays && !shift.is_shared;
        let is_confirmed = shift.needs_no_test(&self.paths, now);
        let spared = Vec::from_iter(shift.origins.keys().filter(|to| shift.is_spared(to, &self.paths)));
        let ties = shift.sampled.iter().map(|(to, sampled)| (to, &sampled.since));
        for (to, since) in shift.origins.iter().chain(ties) {
            let Some(path) = self.paths.get_mut(to).filter(|path| path.avoided.is_none()) else { continue };
            let (evidence, bad) = shift.milder_errors(to, path).unwrap_or((shift.evidence(), shift.symptom.calls));
            let mut avoided = Avoided::new(evidence, *since, shift.share_before(to), scope.generation(to));
            avoided.bad = if is_confirmed { bad } else { Counts::default() };
            if end == End::Streams {
                path.callers.hold_open_calls();
            }
            if matches!(end, End::Cured | End::Followed | End::Streams) && now > *since + 2 * LASTING {
                path.bursts.adopt();
            }
            let learns = relieved && shift.overloaded.contains(to);
            findings.relieved.extend(learns.then(|| to.clone()));
            if relieved {
                avoided.hold(path.share);
            }
            // The planner takes over with a capacity that is now learned.
            let is_held =
                if learns { scope.context.modes.capacity != Mode::Enforce } else { shift.overloaded.is_empty() };
            match (end == End::Left && !spared.contains(&to)) || (relieved && is_held) {
                true => path.avoid(avoided, scope.hold_down(), now),
                false => path.start_over(now),
            }
        }
        let (is_cured, count) = (end == End::Cured, relapses + 1);
        let is_futile = match end {
            End::Cured if relieved || !shift.sampled.is_empty() => return,
            End::Left | End::Void => return,
            End::Cured | End::Followed => {
                // In a short shift, a receiver that fails too may have seemed well by chance. A tie costs little, and is tried again.
                let is_long = now >= shift.began + 3 * LASTING;
                let has_moved_in_vain = shift.steps > 0 && (relapses > 0 || is_cured || shift.is_partial || is_long);
                count > 3 || (!shift.queued && (has_moved_in_vain || (relapses > 0 && !shift.is_shared)))
            }
            End::Streams => relapses > 0,
            End::Harmful => true,
        };
        let (symptom, origins) = (shift.symptom, shift.origins.keys().cloned().collect());
        self.relapse = Some(Box::new(Relapse { symptom, origins, count, is_cured, queued, is_futile, seen: now }));
    }

    /// Takes a symptom for normal once it has outlasted the baseline's memory. If moving calls does not help, a young baseline
    /// yields sooner: its first seconds may have been lucky. During a failover, the paths that would show better are missing.
    pub(super) fn adopt_symptoms(&mut self, scope: &Scope<'_>) {
        // Other regions are tried only after the symptom has lasted.
        let tie = self.shift.as_ref().filter(|it| it.is_tied() && it.has_lasted(scope.now.saturating_sub(REPORTED)));
        let is_shared = tie.is_some_and(|it| !it.has_lead(&self.paths, scope.now))
            && scope.used().any(|it| scope.is_in_region(&it.locality));
        let age = self.paths.values().map(|path| path.history.baseline.age()).fold(self.departed.age(), Ord::max);
        let wait = if is_shared { MEMORY.min(4 * age) } else { MEMORY };
        for (to, path) in self.paths.iter_mut().filter(|(_, path)| path.avoided.is_none()) {
            // A young baseline can absorb a symptom that a shift still samples for.
            let origin = self.shift.as_ref().and_then(|it| Some((it.symptom, *it.origins.get(to)?)));
            let Some((symptom, since)) = path.suspect.map(|it| (it.symptom, it.since)).or(origin) else { continue };
            if scope.now >= since + wait && symptom.calls.errors() < 0.5 {
                path.history.baseline = Baseline::of(symptom.calls, symptom.seconds);
                path.start_over(scope.now);
                self.shift.take_if(|shift| shift.origins.contains_key(to));
            }
        }
    }
}
