//! Decides when a source splits its traffic, and acts on what a split or the pooled evidence of a zone shows.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Findings, Paths, Scope};
use crate::estimate::counts::{Comparison, Signal};
use crate::estimate::history::{PERSISTENT, Symptom};
use crate::estimate::model::PathState;
use crate::estimate::parameters::P;
use crate::estimate::path::Path;
use crate::estimate::recovery::Avoided;
use crate::estimate::split::{Finding, Split, first_size};
use crate::estimate::zones::{Covered, is_contradicted};
use crate::feedback::Mode;
use crate::names::Locality;
use crate::plan::Route;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A source's splits that found no fault.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// The seconds' worth of calls that they moved, less what the budget has paid for.
    spent: f64,
    /// How many there were, over about a day.
    count: f64,
    /// When a symptom last ended during a split, and how often in a row it returned as soon as its calls did.
    relapses: Option<(Duration, u32)>,
}

impl Record {
    pub(super) fn age(&mut self, by: Duration) {
        self.spent = (self.spent - P.smallest_split * by.as_secs_f64()).max(0.0);
        self.count *= (-by.div_duration_f64(DAY)).exp();
    }
}

impl Paths {
    /// Starts a split for the clearest symptom, if that is allowed and can help.
    pub(super) fn consider_split(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        let now = scope.now;
        let is_free = |path: &Path| {
            path.avoided.is_none() && path.covered.as_ref().is_none_or(|it| it.state == PathState::Suspect)
        };
        let used = self.paths.iter().filter(|(_, path)| is_free(path) && path.share > 0.0);
        let suspects = used.filter_map(|(to, path)| Some((to.clone(), path.suspect?))).filter(|(to, suspect)| {
            // Gateways hide how many endpoints fail.
            let direct = scope.planned(to).filter(|planned| planned.route == Route::Direct);
            let ejects = scope.context.policy.outlier_detection.is_some() || self.paths[to].callers.all_eject();
            let direct = direct.filter(|_| ejects);
            now >= suspect.since + P.patience || !direct.is_some_and(|it| suspect.symptom.fits_one_endpoint(it.ready))
        });
        let strength = |symptom: &Symptom| symptom.comparison.strength;
        let Some((to, suspect)) = suspects.max_by(|a, b| strength(&a.1.symptom).total_cmp(&strength(&b.1.symptom)))
        else {
            return;
        };
        // Slowness is no reason to try a destination that failed another source.
        let is_slow = suspect.symptom.comparison.signal == Signal::Latency;
        let is_worth_trying = |other: &Locality| {
            self.paths.get(other).is_none_or(|path| path.suspect.is_none())
                && !(is_slow && scope.avoided.contains(other))
        };
        // Only a large split tells slowness from streams.
        let is_allowed =
            scope.context.modes.degraded == Mode::Enforce && (!is_slow || self.record.spent < P.split_budget);
        if is_allowed && self.alternatives(scope).iter().any(is_worth_trying) {
            let Record { spent, count, relapses } = &mut self.record;
            *relapses = relapses.filter(|(at, _)| now < *at + 2 * P.persistence).map(|(at, count)| (at, count + 1));
            let verdict = P.verdict + P.hint + count.ln_1p();
            self.split = Some(Box::new(Split::start(suspect.symptom, &mut self.paths, *spent, verdict, now)));
            self.paths.values_mut().for_each(|path| _ = path.covered.take_if(|it| it.state == PathState::Suspect));
        } else if self.undo(&to, &suspect.symptom, suspect.since, scope) {
            findings.undone = true;
        } else if let Some(path) = self.paths.get_mut(&to)
            && now >= suspect.since + P.memory
            && suspect.symptom.calls.level(Signal::Errors) < 0.5
        {
            path.history.excuse(suspect.symptom, now + P.memory);
            path.start_over(now);
        }
    }

    pub(super) fn advance_split(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        let Some(mut split) = self.split.take() else { return };
        let (now, alternatives, rate) = (scope.now, self.alternatives(scope), self.rate(scope.now));
        let overloaded = split.capped.keys().any(|to| split.share_before(to) > 0.0 && scope.pressure(to, 0.0).unproven);
        let Some(finding) = split.advance(&mut self.paths, &alternatives, overloaded, now) else {
            self.split = Some(split);
            return;
        };
        let relapses = self.record.relapses.take().map_or(0, |(_, count)| count);
        for (to, since) in &split.capped {
            let (Some(path), before) = (self.paths.get(to), split.share_before(to)) else { continue };
            let (share, for_all) = (path.share, split.for_all == Some(true) && path.share > 0.0);
            // Trouble may end by itself. It was overload only if the demand is still there, and two more signs agree.
            let pressure = scope.pressure(to, before * rate);
            let persists = pressure.near_peak && pressure.latest * P.unproven_load * before >= share;
            let differed = split.grown.is_some_and(|strength| strength >= P.verdict);
            let signs = relapses + u32::from(differed) + u32::from(pressure.predicted);
            let signs = signs + u32::from(pressure.unproven && (differed || pressure.predicted));
            match finding {
                Finding::Worse(compared) if split.symptom.shows_in(path.run.calls) >= 0.0 => {
                    let relief = scope.relief(to, before, rate).filter(|_| !split.is_partial() && share > 0.0);
                    self.limit(to, &split, compared, relief.map(|relief| relief.min(share)), scope);
                }
                Finding::Ended if for_all && persists && signs >= 2 => {
                    if scope.context.modes.capacity != Mode::Enforce {
                        self.limit(to, &split, split.symptom.comparison, Some(share), scope);
                    }
                    findings.relieved.insert(to.clone());
                }
                Finding::Fruitless if self.undo(to, &split.symptom, *since, scope) => findings.undone = true,
                _ => {}
            }
        }
        // The errors of a quota end with their load, and would return with it.
        let excused =
            finding == Finding::Fruitless || (finding == Finding::Ended && split.is_partial() && split.grown.is_some());
        let until = now + P.patience.max(Duration::from_secs_f64(split.cost / P.smallest_split));
        for (to, path) in self.paths.iter_mut().filter(|(_, path)| path.avoided.is_none()) {
            let capped = split.capped.contains_key(to);
            if excused && capped && split.share_before(to) > 0.0 {
                path.history.excuse(split.symptom, until);
            }
            if excused {
                path.callers.hold_open_calls();
            }
            if capped || (path.suspect.is_some() && !matches!(finding, Finding::Worse(_))) {
                path.start_over(now);
            }
        }
        if !matches!(finding, Finding::Worse(_)) {
            self.record.relapses = (finding == Finding::Ended).then_some((now, relapses));
            (self.record.spent, self.record.count) = (self.record.spent + split.cost, self.record.count + 1.0);
        }
    }

    /// Avoids a path of `split`, entirely or down to a share that gives `relief`.
    fn limit(&mut self, to: &Locality, split: &Split, compared: Comparison, relief: Option<f64>, scope: &Scope<'_>) {
        let (symptom, before) = (split.symptom, split.share_before(to));
        // A short split says little about the levels, and may catch no fast call in progress at all.
        let level = compared.level.max(symptom.comparison.level);
        let reference = if compared.reference > 0.0 { compared.reference } else { symptom.comparison.reference };
        let evidence = Comparison { level, reference, ..compared }.evidence();
        let mut avoided = Avoided::new(evidence, split.capped[to], before, scope.generation(to));
        avoided.bad = symptom.calls;
        let open = self.paths.get(to).map(|path| path.callers.unheld());
        avoided.slow_calls = open.filter(|_| compared.signal == Signal::Latency && relief.is_none());
        if relief.is_none() && symptom.calls.level(Signal::Errors) < 0.5 {
            // A path that was not in use would take over the calls of the others.
            avoided.least = self.least(to, scope) * if before > 0.0 { before } else { 1.0 };
        }
        avoided.retreat(relief, scope.now);
        self.paths.get_mut(to).into_iter().for_each(|path| path.avoid(avoided.clone(), scope.hold_down(), scope.now));
    }

    /// The fraction of its share that the path to `to` must keep, so that at most half of the endpoints are avoided.
    fn least(&self, to: &Locality, scope: &Scope<'_>) -> f64 {
        let ready = |counts: &dyn Fn(&Locality) -> bool| -> f64 {
            scope.usable().filter(|planned| counts(&planned.locality)).map(|planned| f64::from(planned.ready)).sum()
        };
        let avoided = ready(&|other| self.paths.get(other).is_some_and(|path| path.avoided.is_some()));
        (1.0 - (ready(&|_| true) / 2.0 - avoided) / ready(&|other| other == to).max(1.0)).clamp(0.0, 1.0)
    }

    /// The calls to `to` have had `symptom` `since` then, and have nowhere better to go. Releases the degraded paths that did
    /// better than that, and returns whether there were any. A short stall is no reason, unless the shift caused it.
    fn undo(&mut self, to: &Locality, symptom: &Symptom, since: Duration, scope: &Scope<'_>) -> bool {
        let (now, mut undone) = (scope.now, false);
        let is_current = self.paths.get(to).is_some_and(|path| symptom.shows_in(path.history.last(1)) > 0.0);
        if !is_current || (!scope.pressure(to, 0.0).unproven && now < since + 3 * P.persistence) {
            return false;
        }
        for path in self.paths.values_mut() {
            let Some(avoided) = path.avoided.as_ref().filter(|avoided| !avoided.is_unreachable()) else { continue };
            let (here, there) = (avoided.bad, symptom.calls);
            if there.against(here, symptom.comparison.signal).is_worse(P.verdict)
                && !here.against(there.at_worst(), Signal::Errors).is_worse(P.verdict)
            {
                let signal = if here.level(Signal::Errors) >= P.error_gap { Signal::Errors } else { Signal::Latency };
                let comparison = here.against(path.usual(scope.service), signal);
                path.release(now);
                path.history.excuse(Symptom { calls: here, seconds: PERSISTENT, comparison }, now + P.memory);
                undone = true;
            }
        }
        undone
    }

    /// Some source has undone a shift that overloaded a destination. Fleeing that overload would overload the next one, so
    /// reports are ignored until its queue has drained.
    pub(in crate::estimate) fn calm(&mut self, now: Duration) {
        let drained = 3 * P.persistence;
        self.split = None;
        for path in self.paths.values_mut() {
            if path.avoided.as_ref().is_some_and(|avoided| !avoided.is_unreachable() && now < avoided.since + drained) {
                path.release(now);
            }
            if path.avoided.is_none() {
                path.start_over(now + drained);
            }
        }
    }

    /// Limits the paths to zones that many services find failing, unless their own calls show better.
    pub(super) fn follow_zones(&mut self, scope: &Scope<'_>) {
        let (now, mode) = (scope.now, scope.context.modes.degraded);
        let zones = scope.context.zones.filter(|zones| mode != Mode::Off && !zones.is_quiet());
        if zones.is_none() && self.paths.values().all(|path| path.covered.is_none()) {
            return;
        }
        let has_verdict =
            |to: &Locality| zones.and_then(|zones| zones.order(to)).is_some_and(|it| it.state == PathState::Degraded);
        let overruled = self.split.take_if(|split| split.capped.len() == 1 && split.capped.keys().all(has_verdict));
        let alternatives = self.alternatives(scope);
        for to in self.paths.keys().cloned().collect::<Vec<_>>() {
            let (least, path) = (self.least(&to, scope), &self.paths[&to]);
            let share = overruled.as_ref().map_or(path.share, |split| split.share_before(&to));
            let order = zones.and_then(|zones| zones.order(&to)).filter(|order| {
                // Only a verdict applies to a path without calls, or to one that is only observed.
                let takes_part = mode == Mode::Enforce && (path.rate(now) > 0.1 || path.covered.is_some());
                let is_new = path.share > 0.0 && !is_contradicted(path, scope.service, now);
                (order.state != PathState::Suspect || takes_part)
                    && (path.covered.is_some() || is_new)
                    && path.avoided.is_none()
                    && !self.is_split(&to)
                    && (self.split.is_none() || order.state != PathState::Suspect)
                    && alternatives.iter().any(|other| *other != to)
            });
            let Some(path) = self.paths.get_mut(&to) else { continue };
            let Some(order) = order else {
                if path.covered.take().is_some() && self.split.is_none() {
                    path.start_over(now);
                }
                continue;
            };
            let earlier = path.covered.take();
            let (since, share_before) = earlier.as_ref().map_or((now, share), |it| (it.since, it.share_before));
            let cap = match earlier.filter(|it| it.order == order.since) {
                Some(earlier) => earlier.cap,
                None if order.state == PathState::Suspect => {
                    let moved = first_size(path.rate(now), P.zone_gap, self.record.spent);
                    self.record.spent += moved * P.persistence.as_secs_f64();
                    Some(share_before * (1.0 - moved))
                }
                None => Some(share_before * order.kept.max(least)),
            };
            let (state, evidence, cap) = (order.state, order.evidence, cap.filter(|_| mode == Mode::Enforce));
            path.covered = Some(Box::new(Covered { state, evidence, since, share_before, cap, order: order.since }));
        }
    }
}
