//! Takes calls back from the destinations that a failover overloads, and has them dropped if they can go nowhere else.

use super::Paths;
use crate::estimate::counts::{Counts, Signal};
use crate::estimate::model::Evidence;
use crate::estimate::parameters::*;
use crate::estimate::path::Path;
use crate::estimate::recovery::{Avoided, FIRST_SHARE};
use crate::estimate::scope::Scope;
use crate::names::Locality;

impl Paths {
    /// Caps the paths whose destinations queue under the calls that limits have moved there.
    pub(super) fn relieve_receivers(&mut self, scope: &Scope<'_>) {
        let (now, mut relieved) = (scope.now, false);
        for (to, path) in self.paths.iter_mut() {
            let (displaced, calls) = (path.displaced(), path.latest(now));
            let shift = self.shift.as_deref();
            // A trial is no reason for a lasting limit.
            let is_free = shift.is_none_or(|it| it.origins.contains_key(to) || (!it.involves(to) && it.steps > 0));
            // Calls that only fled slowness gain nothing in a queue.
            let fled =
                shift.is_some_and(|it| it.signal() == Signal::Latency && !it.involves(to)) && path.has_reported(now);
            let queues = || scope.falls_behind(to, path) || (fled && scope.are_queued(to, calls));
            // A stall looks the same, but needs no new calls, and soon ends.
            let is_load = now < path.gained + LASTING || path.suspect.is_some_and(|it| now >= it.since + LASTING);
            // A path that was left has no effective limit once nothing else can take its calls.
            let is_left = path.avoided.as_ref().is_some_and(|it| !it.overloaded && !it.is_unreachable());
            let is_limited = path.cap().is_some() && !(is_left && path.is_forced());
            if is_free && is_load && displaced > SAMPLE && !is_limited && scope.is_beyond_proof(to) && queues() {
                let usual = Counts::at(Signal::Latency, scope.latency(), 1.0);
                let evidence = calls.against(usual, Signal::Latency).evidence();
                let mut avoided = Avoided::new(evidence, now, path.share, scope.generation(to));
                avoided.hold(path.share - scope.surplus(to, self.rate).clamp(0.25 * displaced, 0.8 * displaced));
                path.avoid(avoided, scope.hold_down(), now);
                relieved = true;
                self.shift.take_if(|shift| shift.origins.contains_key(to));
            }
        }
        if relieved && let Some(mut shift) = self.shift.take() {
            shift.begin_trial(&mut self.field(scope));
            self.shift = Some(shift);
        }
    }

    /// Caps the paths to destinations that stay collapsed after a failover, once no other path can take their calls. Retries
    /// keep such a queue full without the failover's calls, and even after its cause is repaired.
    pub(super) fn relieve_collapsed(&mut self, scope: &Scope<'_>) {
        let now = scope.now;
        if !scope.is_overrun() || self.shift.as_ref().is_some_and(|it| !it.is_exhausted(&self.paths, now)) {
            return;
        }
        let has_collapsed = |to: &&Locality| {
            let Some(path) = self.paths.get(*to) else { return false };
            let is_used = path.avoided.as_ref().is_none_or(|it| path.is_forced() && !it.is_unreachable());
            (is_used && path.share > LARGEST_TRIAL / 2.0 && path.is_down(now))
                && path.suspect.is_some_and(|it| now >= it.since + LASTING)
                && (scope.is_beyond_proof(to) && scope.queue(to, path).is_some())
        };
        let allowed = self.allowed(scope);
        let (collapsed, mut others): (Vec<_>, Vec<_>) = allowed.iter().partition(has_collapsed);
        others.retain(|to| self.paths.get(*to).is_none_or(|it| it.avoided.is_none()));
        if collapsed.is_empty() || !others.iter().all(|to| self.shift.as_ref().is_some_and(|it| it.involves(to))) {
            return;
        }
        // The paths that were as bad get limits too, or the planner would send them all the excess.
        self.shift = None;
        for (to, path) in self.paths.iter_mut().filter(|(to, _)| collapsed.contains(to) || others.contains(to)) {
            let evidence = Evidence::Errors {
                ratio: path.latest(now).errors().max(TOTAL_FAILURE),
                reference: scope.service.errors(),
            };
            let mut avoided = Avoided::new(evidence, now, path.share, scope.generation(to));
            avoided.collapsed = collapsed.contains(&to);
            avoided.hold((path.share * scope.proven_part(to) * RELIEF).max(FIRST_SHARE.0));
            path.avoid(avoided, scope.hold_down(), now);
        }
    }

    /// Whether the calls above the limit of `path` overload it, and it has collapsed or they would otherwise have gone to an
    /// unreachable one. A path that fails only some calls would be better than none. Drops go on when the unreachable one loses
    /// its endpoints.
    pub(super) fn may_drop(&self, path: &Path) -> bool {
        let Some(own) = path.avoided.as_ref().filter(|it| it.overloaded) else { return false };
        let avoided = || self.paths.values().filter_map(|path| path.avoided.as_ref());
        let has_lost = self.dropped > 0.0 || avoided().any(|it| it.is_unreachable() && it.share_before > 0.0);
        (own.collapsed || (has_lost && own.cap() >= path.share_without_limits))
            && avoided().all(|it| it.overloaded || it.evidence.is_outage())
    }
}
