//! Finds a source's unreachable paths.

use super::{Findings, Paths, Scope};
use crate::estimate::counts::{Counts, Signal};
use crate::estimate::model::{Evidence, PathState};
use crate::estimate::path::Path;
use crate::estimate::recovery::Avoided;

impl Paths {
    /// Marks the paths that neither calls nor probes reach, and asks for probes where there are symptoms.
    pub(super) fn check_reach(&mut self, scope: &Scope<'_>, findings: &mut Findings) {
        let now = scope.now;
        let newly_silent = !std::mem::replace(&mut self.silent, scope.source.silent) && self.silent;
        let unreachable = |path: &Path| path.avoided.as_ref().is_some_and(|it| it.state() == PathState::Unreachable);
        // One cut often takes several localities. Checking the standbys saves trying them in turn.
        let outage = self.paths.values().any(|path| unreachable(path) && path.reach.failing_for(now).is_some());
        let mut found = false;
        for (to, path) in self.paths.iter_mut() {
            let probe = scope.context.destinations.get(to).and_then(|destination| destination.probe);
            probe.iter().for_each(|probe| path.reach.observe_probe(probe));
            if newly_silent {
                path.reach.reset_backoff();
            }
            let used = path.share > 0.0;
            let unused = path.reach.is_idle(now) && (outage || (used && scope.source.silent));
            let usual_errors = || path.usual(Counts::default()).level(Signal::Errors).min(0.9);
            let unanswered = unused || (used && path.reach.is_unanswered(usual_errors, now));
            if unanswered && !unreachable(path) && probe.is_some_and(|probe| path.reach.is_refuted_by(&probe, now)) {
                let earlier = path.avoided.as_ref().map(|avoided| (avoided.since, avoided.share_before));
                let suspected = path.suspect.as_ref().map(|suspect| (suspect.since, suspect.share));
                let (since, share) = earlier.or(suspected).unwrap_or((now, path.share));
                let avoided = Avoided::new(Evidence::NoConnection, since, share, scope.generation(to));
                path.avoid(avoided, scope.hold_down(), now);
                self.split.take_if(|split| split.capped.contains_key(to));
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
}
