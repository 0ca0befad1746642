//! When each Drain was in effect, and where that puts a plan which this replica has not been serving. Pure.
//!
//! A plan for a zone's first subscriber, or after a restart, must join a ramp where the other replicas are. So the recent
//! starts and ends of Drains are replayed at their stored times.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use jiff::Timestamp;
use portolan_federation::policy::Machine;
use portolan_topology::names::{Locality, ServiceId};
use portolan_topology::plan::{Paced, pace_with};
use portolan_topology::policy::ActiveDrain;
use portolan_topology::policy::model::PolicyObject;

use super::core::{Key, since_epoch};
use super::planner::{Planner, Prepared};

/// How long a Drain is kept after its restoration. A plan that was unwatched for longer does not ramp from where it was.
const KEPT: Duration = Duration::from_secs(3600);
/// The most starts and ends that one plan replays. Each costs a solve.
const MOST_REPLAYED: usize = 8;

/// The recent periods in which Drains were, are or will be in effect.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DrainHistory(Vec<Period>);

#[derive(Debug, Clone, PartialEq)]
struct Period {
    drain: ActiveDrain,
    /// `None` means all.
    services: Option<Vec<ServiceId>>,
    /// By the wall clock. It ends at [`Duration::MAX`] if no end is known.
    during: Range<Duration>,
}

impl DrainHistory {
    /// Reads the changes that `machine` remembers.
    #[must_use]
    pub fn of(machine: &Machine, now: Timestamp) -> Self {
        let time = |moment| since_epoch(moment).unwrap_or_default();
        let mut by_key: BTreeMap<&str, Vec<Period>> = BTreeMap::new();
        for change in machine.changes().filter(|change| change.key.starts_with("Drain/")) {
            let (periods, written) = (by_key.entry(&change.key).or_default(), time(change.at));
            periods.last_mut().into_iter().for_each(|last| last.during.end = last.during.end.min(written));
            let Some(PolicyObject::Drain(drain)) = &change.object else { continue };
            let start = drain.spec.start_time.map_or(written, |start| time(start).max(written));
            let during = start..drain.spec.end_time.map_or(Duration::MAX, time);
            let period = Period { drain: drain.active(), services: drain.spec.services.clone(), during };
            match periods.last_mut().filter(|last| last.during.end == start && !last.during.is_empty()) {
                // Only its reason or its end has changed.
                Some(last) if (&last.drain, &last.services) == (&period.drain, &period.services) => {
                    last.during.end = period.during.end.max(start);
                }
                _ => periods.push(period),
            }
        }
        let is_recent =
            |it: &Period| time(now) < it.during.end.saturating_add(it.drain.restore_over).saturating_add(KEPT);
        Self(by_key.into_values().flatten().filter(|it| !it.during.is_empty() && is_recent(it)).collect())
    }
}

impl Planner {
    /// Whether `locality` is on the ramp of a Drain, so that a new plan gives it a share although its target does not.
    pub(super) fn is_being_drained(&self, locality: &Locality, now: Duration) -> bool {
        let wall = self.wall_at(now);
        let mut running = self.drain_history.0.iter().filter(|it| it.during.contains(&wall));
        running.any(|it| wall - it.during.start < it.drain.over && it.drain.scope.contains(locality))
    }

    /// The state that the plan of `key` would have if it had been served all along. `None` unless a Drain is ramping, or has
    /// started or ended since the plan was `last_served`.
    pub(super) fn replay_drains(
        &self,
        key: &Key,
        prepared: &Prepared,
        last_served: Option<Duration>,
        now: Duration,
    ) -> Option<Paced> {
        let wall = self.wall_at(now);
        let is_called =
            |it: &ServiceId| *it == key.service || key.via.as_ref().is_some_and(|via| via.dialed.service == *it);
        let applies = |it: &&Period| {
            it.services.as_ref().is_none_or(|services| services.iter().any(is_called))
                && prepared.assembled.view.localities.keys().any(|locality| it.drain.scope.contains(locality))
        };
        let periods = Vec::from_iter(self.drain_history.0.iter().filter(|_| key.pod_cluster.is_none()).filter(applies));
        let ramps =
            periods.iter().flat_map(|it| [(it.during.start, it.drain.over), (it.during.end, it.drain.restore_over)]);
        let ramps = ramps.filter(|(start, _)| *start <= wall);
        let unwatched = last_served.map_or(Duration::ZERO, |at| now.saturating_sub(at));
        if !ramps.clone().any(|(start, over)| wall - start < over.max(unwatched)) {
            return None;
        }

        let mut then = prepared.clone();
        // A recovery has its own start, which the next step takes over.
        then.assembled.view.localities.values_mut().for_each(|facts| facts.recovering = None);
        let target_at = |then: &mut Prepared, moment: Duration| {
            then.policy.drains.retain(|drain| periods.iter().all(|it| it.drain.name != drain.name));
            then.policy
                .drains
                .extend(periods.iter().filter(|it| it.during.contains(&moment)).map(|it| it.drain.clone()));
            then.solve(&self.inputs.topology).plan(&key.client)
        };
        let moments = Vec::from_iter(BTreeSet::from_iter(ramps.map(|(start, _)| start)));
        let moments = &moments[moments.len().saturating_sub(MOST_REPLAYED)..];
        let mut target = target_at(&mut then, moments.first()?.saturating_sub(Duration::from_nanos(1)));
        let mut paced = None;
        for moment in moments {
            let step = |paced: Option<Paced>, target: &_, Prepared { assembled, policy, feedback, .. }: &Prepared| {
                Some(
                    pace_with(
                        paced.as_ref(),
                        target,
                        &assembled.view,
                        policy,
                        feedback,
                        now.saturating_sub(wall - *moment),
                    )
                    .0,
                )
            };
            paced = step(paced, &target, &then);
            target = target_at(&mut then, *moment);
            paced = step(paced, &target, &then);
        }
        paced.map(|paced| paced.resumed(now))
    }
}
