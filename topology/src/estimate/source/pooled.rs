//! Applies the pooled evidence about zones to one source's paths.

use super::Paths;
use crate::estimate::model::PathState;
use crate::estimate::scope::Scope;
use crate::estimate::shift::trial_size;
use crate::estimate::zones::{Covered, GAP, Zone, is_contradicted};
use crate::feedback::Mode;
use crate::names::Locality;

impl Paths {
    /// Limits the paths to zones that many services find failing, unless their own calls show better.
    pub(super) fn follow_zones(&mut self, scope: &Scope<'_>) {
        let (now, mode) = (scope.now, scope.context.modes.degraded);
        let zones = scope.context.zones.filter(|zones| mode != Mode::Off && !zones.is_quiet());
        if zones.is_none() && self.paths.values().all(|path| path.covered.is_none()) {
            return;
        }
        let is_enforced =
            |order: &Zone| mode == Mode::Enforce && (!scope.context.modes.outages_only || order.evidence.is_outage());
        let has_verdict = |to: &Locality| {
            self.paths[to].covered.is_none()
                && zones
                    .and_then(|zones| zones.order(to))
                    .is_some_and(|it| it.state == PathState::Degraded && is_enforced(it))
        };
        let overruled = self.shift.take_if(|shift| shift.sampled.is_empty() && shift.origins.keys().all(has_verdict));
        let is_free = |to: &&Locality| self.paths.get(*to).is_none_or(|path| path.avoided.is_none());
        let alternatives = Vec::from_iter(self.allowed(scope).iter().filter(is_free).cloned());
        for (to, path) in self.paths.iter_mut() {
            let share = overruled.as_ref().map_or(path.share, |shift| shift.share_before(to));
            let order = zones.and_then(|zones| zones.order(to)).filter(|order| {
                // Only a verdict applies to a path without calls, or to one that is only observed.
                let takes_part = is_enforced(order) && (path.rate(now) > 0.1 || path.covered.is_some());
                let is_new = path.share > 0.0
                    && !is_contradicted(path, scope.service, now)
                    && self.shift.as_ref().is_none_or(|shift| !shift.involves(to));
                (order.state != PathState::Suspect || (takes_part && self.shift.is_none()))
                    && (path.covered.is_some() || is_new)
                    && path.avoided.is_none()
                    && alternatives.iter().any(|other| other != to)
            });
            let Some(order) = order else {
                if path.covered.take().is_some() && self.shift.is_none() {
                    path.start_over(now);
                }
                continue;
            };
            let earlier = path.covered.take();
            let (since, share_before) = earlier.as_ref().map_or((now, share), |it| (it.since, it.share_before));
            let cap = match earlier.filter(|it| it.order == order.since) {
                Some(earlier) => earlier.cap,
                None if order.state == PathState::Suspect => {
                    Some(share_before * (1.0 - trial_size(path.rate(now), GAP)))
                }
                None => Some(share_before * order.kept),
            };
            let (state, evidence, cap) = (order.state, order.evidence, cap.filter(|_| is_enforced(order)));
            path.covered = Some(Box::new(Covered { state, evidence, since, share_before, cap, order: order.since }));
        }
    }
}
