//! Finds a source's unreachable paths.

use super::{Findings, Paths};
use crate::estimate::counts::Counts;
use crate::estimate::model::{Evidence, PathState};
use crate::estimate::parameters::*;
use crate::estimate::path::Path;
use crate::estimate::recovery::Avoided;
use crate::estimate::scope::Scope;

/// A source with fewer calls a second may simply have paused.
const LEAST_RATE: f64 = 0.1;

impl Paths {
    /// Marks the paths that neither calls nor probes reach, and asks for probes where there are symptoms.
    pub(super) fn check_reach(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        let now = scope.now;
        let newly_silent = !std::mem::replace(&mut self.silent, scope.source.silent) && self.silent;
        let unreachable = |path: &Path| path.avoided.as_ref().is_some_and(|it| it.state() == PathState::Unreachable);
        // One cut often takes several localities. Checking the standbys saves trying them in turn.
        let outage = self.paths.values().any(|path| unreachable(path) && path.reach.failing_for(now).is_some());
        let has_lost = self.paths.values().any(|path| unreachable(path));
        let is_troubled = |path: &Path| path.suspect.is_some() || path.reach.failing_for(now).is_some();
        let urgent = self.paths.values().filter(|it| is_troubled(it)).map(|it| it.share).sum::<f64>() > LARGEST_TRIAL
            || scope.drops();
        let mut found = false;
        for (to, path) in self.paths.iter_mut() {
            let probe = scope.context.destinations.get(to).and_then(|destination| destination.probe);
            probe.iter().for_each(|probe| path.reach.observe_probe(probe));
            if newly_silent {
                path.reach.reset_backoff();
            }
            let used = path.share > 0.0;
            // gRPC reports no call that waits for its first connection, so a failover to a dead path only silences the source.
            let is_new =
                self.rate > LEAST_RATE && (path.gained + 2 * REPORTED..path.gained + 2 * LASTING).contains(&now);
            let unused = path.reach.is_idle(now) && (outage || (used && (scope.source.silent || has_lost || is_new)));
            let usual_errors = || path.history.before(PERSISTENT, Counts::default()).errors().min(0.9);
            let unanswered = unused || (used && path.reach.is_unanswered(usual_errors, now));
            if unanswered && !unreachable(path) && probe.is_some_and(|probe| path.reach.is_refuted_by(&probe, now)) {
                let earlier = path.avoided.as_ref().map(|avoided| (avoided.since, avoided.share_before));
                let suspected = path.suspect.as_ref().map(|suspect| (suspect.since, suspect.share));
                let (since, share) = earlier.or(suspected).unwrap_or((now, path.share));
                let avoided = Avoided::new(Evidence::NoConnection, since, share, scope.generation(to));
                path.avoid(avoided, scope.hold_down(), now);
                self.shift.iter_mut().for_each(|shift| _ = shift.sampled.remove(to));
                found = true;
            }
            let symptoms = unanswered || path.suspect.is_some() || (used && path.is_backing_up(|| scope.prior(to)));
            if (symptoms || unreachable(path)) && path.reach.wants_probe(urgent && unreachable(path), now) {
                findings.probe.insert(to.clone());
            }
        }
        if found {
            self.paths.values_mut().for_each(|path| path.reach.reset_backoff());
        }
    }
}
