//! Applies the pooled evidence about zones to one source's paths.

use super::Paths;
use crate::estimate::model::PathState;
use crate::estimate::scope::Scope;
use crate::estimate::zones::{Covered, Zone, is_contradicted};
use crate::feedback::{Mode, Modes};
use crate::names::Locality;

impl Paths {
    /// Limits the paths to zones that many services find failing, unless their own calls show better.
    pub(super) fn follow_zones(&mut self, scope: &Scope<'_>) {
        let (now, Modes { degraded, outages_only, .. }) = (scope.now, scope.context.modes);
        let zones = scope.context.zones.filter(|zones| degraded != Mode::Off && !zones.is_quiet());
        if zones.is_none() && self.paths.values().all(|path| path.covered.is_none()) {
            return;
        }
        let is_enforced = |zone: &Zone| degraded == Mode::Enforce && (!outages_only || zone.evidence.is_outage());
        let has_verdict = |to: &Locality| {
            let zone = zones.and_then(|zones| zones.order(to)).filter(|_| self.paths[to].covered.is_none());
            zone.is_some_and(|it| it.state == PathState::Degraded && is_enforced(it))
        };
        let overruled = self.shift.take_if(|shift| shift.sampled.is_empty() && shift.origins.keys().all(has_verdict));
        let mut alternatives = self.allowed(scope);
        alternatives.retain(|to| self.paths.get(to).is_none_or(|path| path.avoided.is_none()));
        for (to, path) in self.paths.iter_mut() {
            let zone = zones.and_then(|zones| zones.order(to)).filter(|zone| {
                // Only a verdict applies to a path without calls, or to one that is only observed.
                let takes_part = is_enforced(zone) && (path.rate(now) > 0.1 || path.covered.is_some());
                let is_new = path.share > 0.0
                    && !is_contradicted(path, scope.service, now)
                    && self.shift.as_ref().is_none_or(|shift| !shift.involves(to));
                (zone.state != PathState::Suspect || (takes_part && self.shift.is_none()))
                    && (path.covered.is_some() || is_new)
                    && path.avoided.is_none()
                    && alternatives.iter().any(|other| other != to)
            });
            let share = overruled.as_ref().map_or(path.share, |shift| shift.share_before(to));
            match (zone, path.covered.take()) {
                (Some(&zone), earlier) => {
                    let (since, share_before) = earlier.as_ref().map_or((now, share), |it| (it.since, it.share_before));
                    // A path that its own calls have released stays so until its zone's next step.
                    let is_enforced = is_enforced(&zone) && earlier.is_none_or(|it| it.is_enforced || it.zone != zone);
                    path.covered = Some(Box::new(Covered { zone, since, share_before, is_enforced }));
                }
                (None, Some(_)) if self.shift.is_none() => path.start_over(now),
                (None, _) => {}
            }
        }
    }
}
