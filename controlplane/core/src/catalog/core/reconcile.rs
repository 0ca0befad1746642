//! Checks the incremental updates: recomputes each watched service in turn, and repairs any difference. Pure.
//!
//! Served shares depend on their history and on the time, so the comparison is between targets. Every repair is a bug.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use portolan_topology::names::ServiceId;
use portolan_topology::plan::{Paced, Plan, PlannedLocality, Route};
use portolan_topology::service::LocalServices;
use xxhash_rust::xxh3::Xxh3Default;

use super::Core;
use crate::catalog::assemble::Waiting;
use crate::catalog::backlog::Priority;
use crate::catalog::plans::Planned;
use crate::catalog::standby_set::StandbySet;

/// The time between two batches. Each has at least one service.
const STEP: Duration = Duration::from_millis(500);
/// Every service is in one of this many consecutive batches.
const STEPS: usize = 100;
/// The pacer may defer a smaller change of a share, or never apply it.
const SHARE_TOLERANCE: f64 = 0.02;

/// The order in which the watched services are checked.
#[derive(Debug, Default)]
pub(super) struct Rotation {
    /// Each service, with the length of the queue when it joined.
    queue: VecDeque<(ServiceId, usize)>,
    next: Duration,
}

impl Rotation {
    pub(super) fn add(&mut self, service: ServiceId) {
        self.queue.push_back((service, self.queue.len() + 1));
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&ServiceId) -> bool) {
        self.queue.retain(|(service, _)| keep(service));
    }

    /// The next batch, if it is due. Its size is right for the longest queue that any waiting service has joined.
    fn take_due(&mut self, now: Duration) -> Vec<ServiceId> {
        if now < self.next {
            return Vec::new();
        }
        self.next = now + STEP;
        let longest = self.queue.iter().map(|(_, length)| *length).max().unwrap_or_default();
        let size = longest.div_ceil(STEPS).min(self.queue.len());
        let batch: Vec<_> = self.queue.drain(..size).map(|(service, _)| service).collect();
        batch.iter().for_each(|service| self.add(service.clone()));
        batch
    }
}

impl Core {
    /// When [`Core::reconcile`] has work.
    pub(in crate::catalog) fn next_reconciliation(&self) -> Option<Duration> {
        (!self.rotation.queue.is_empty()).then_some(self.rotation.next)
    }

    /// Checks the services that are due, and queues those that differ. `source` is the original of the catalog's copy of the
    /// local services, unless that copy includes services from before a restart. All announced changes must have been applied.
    pub(in crate::catalog) fn reconcile(&mut self, source: Option<&LocalServices>, now: Duration) {
        self.queue_due(now);
        for service in self.rotation.take_due(now) {
            let Some(difference) = self.difference(&service, source, now) else { continue };
            self.repairs += 1;
            tracing::error!(%service, difference, "reconciliation repaired a missed update; please report this bug");
            self.queue(&service, Priority::Urgent, now);
            if let Some(source) = source {
                self.take_local(source, &[service].into_iter().collect(), now);
            }
        }
    }

    /// Checks every watched service, and panics if any check so far has found a difference.
    #[cfg(test)]
    pub(in crate::catalog) fn assert_reconciled(&mut self, source: &LocalServices, now: Duration) {
        self.queue_due(now);
        for service in self.slots.keys() {
            assert_eq!(self.difference(service, Some(source), now), None, "{service}");
        }
        assert_eq!(self.repairs, 0);
    }

    /// Names the part of the state of `service` that does not match its inputs, if any.
    fn difference(&self, service: &ServiceId, source: Option<&LocalServices>, now: Duration) -> Option<&'static str> {
        let copy = &self.inputs().local;
        if source.is_some_and(|it| (it.synced, it.services.get(service)) != (copy.synced, copy.services.get(service))) {
            return Some("local service");
        }
        let slots = self.slots.get(service).filter(|_| !self.backlog.contains(service))?;
        let plans = self.groups(slots.keys(), now).into_iter().find_map(|keys| {
            let fresh = self.plan(&keys, now, Waiting::LeftOut);
            let differs = |(key, fresh)| self.plans.get(key).map_or(Some("port"), |held| compare(held, fresh));
            keys.iter().zip(&fresh).find_map(differs)
        });
        plans.or_else(|| {
            slots.iter().any(|(query, slot)| slot.publisher.current() != self.answer(query, now)).then_some("answer")
        })
    }
}

/// How the `held` plan differs from a freshly computed one.
fn compare(held: &Planned, fresh: &Planned<Paced>) -> Option<&'static str> {
    // The two may list different standby regions, because the standby set includes the regions in use.
    let mut endpoints = fresh.served.endpoints.iter();
    let mut shares = fresh.paced.plan.priorities.iter().flatten();
    let has_moved = |entry: &PlannedLocality| {
        let before = held.paced.localities().map(|(_, it)| it).find(|it| it.locality == entry.locality);
        (before.map_or(0.0, |before| before.share) - entry.share).abs() > SHARE_TOLERANCE
    };
    if held.served.policy != fresh.served.policy {
        Some("policy")
    } else if endpoints.any(|(locality, fresh)| held.served.endpoints.get(locality).is_some_and(|held| held != fresh)) {
        Some("endpoints")
    } else if (held.target, &held.exceptions().other_ports) != (fresh.target, &fresh.exceptions().other_ports) {
        Some("plan")
    } else if held.wake.is_none() && (held.unanswered || shares.any(has_moved)) {
        Some("timer")
    } else {
        None
    }
}

/// A hash of everything in a target that reaches clients. Keeping the target itself would double a plan's memory.
pub(super) fn digest(target: &Plan, standby_set: &StandbySet) -> u64 {
    let mut hasher = Xxh3Default::new();
    (&target.client, standby_set).hash(&mut hasher);
    for (priority, entries) in target.priorities.iter().enumerate() {
        for PlannedLocality { locality, route, weight, share, ready, total, unhealthy, .. } in entries {
            let direct = *route == Route::Direct;
            (priority, locality, direct, weight, share.to_bits(), ready, total, unhealthy).hash(&mut hasher);
        }
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use portolan_topology::view::Liveness;

    use super::*;
    use crate::catalog::model::Served;
    use crate::catalog::tests::world::{World, cluster, list, local_service, port, query, service, shown, zones};

    /// What is served after `lose` has bypassed the notifications and a batch has run, which must repair it exactly once.
    fn repaired(lose: impl FnOnce(&mut World)) -> Vec<String> {
        let mut world = World::new();
        world.remote("east-b", "a.shop", &[("e1", &["10.1.0.1:80"])]);
        world.remote("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
        let answer = world.watch(query("a.shop", "e1/east-a"));
        lose(&mut world);
        for _ in 0..3 {
            world.now += STEP;
            world.core.reconcile(Some(&world.inputs.local), world.now);
            world.core.tick(world.now);
            assert_eq!(world.core.repairs, 1);
        }
        shown(&answer.borrow())
    }

    #[test]
    fn a_missed_list_is_repaired() {
        let served = repaired(|world| {
            let list = Arc::new(list(zones(&[("e1", &["10.1.0.2:80"])])));
            Arc::make_mut(&mut world.core.planner.inputs.remote)
                .lists
                .insert((cluster("east-b"), port("a.shop")), list);
        });
        assert_eq!(served[0], "0 e1/east-b 100% 10.1.0.2:80");
    }

    #[test]
    fn a_missed_failure_is_repaired() {
        let served = repaired(|world| {
            let clusters = &mut Arc::make_mut(&mut world.core.planner.inputs.remote).clusters;
            Arc::make_mut(clusters.get_mut(&cluster("east-b")).unwrap()).liveness = Liveness::Failed;
        });
        assert_eq!(served[0], "0 w1/west-a 100% 10.2.0.1:80");
    }

    #[test]
    fn a_missed_local_service_is_repaired() {
        let served = repaired(|world| {
            let added = Arc::new(local_service("a.shop", zones(&[("e1", &["10.0.0.1:80"])])));
            Arc::make_mut(&mut world.inputs.local).services.insert(service("a.shop"), added);
        });
        assert_eq!(served[0], "0 e1/east-a 100% 10.0.0.1:80");
    }

    #[test]
    fn a_missed_answer_is_repaired() {
        let served = repaired(|world| {
            world.core.slots[&service("a.shop")].values().for_each(|slot| slot.publish(Served::Absent));
        });
        assert_eq!(served[0], "0 e1/east-b 100% 10.1.0.1:80");
    }

    #[test]
    fn a_lost_timer_is_repaired() {
        let served = repaired(|world| {
            world.gossip("east-b", "a.shop", &[("e1", &["10.1.0.1:80!"])]);
            world.gossip("east-b", "a.shop", &[("e1", &["10.1.0.1:80"])]);
            world.wait(Duration::from_secs(40));
            world.now += Duration::from_secs(300);
            assert_eq!(world.core.plans.take_due(world.now).len(), 1);
        });
        assert_eq!(served[0], "0 e1/east-b 100% 10.1.0.1:80");
    }

    #[test]
    fn every_service_has_its_turn_within_a_minute_while_others_come_and_go() {
        let (mut rotation, mut checked) = (Rotation::default(), BTreeMap::new());
        for step in 0..500 {
            let now = STEP * step;
            let added =
                [(0, 1000), (130, 3000)].into_iter().filter(|(at, _)| *at == step).flat_map(|(_, count)| 0..count);
            for id in added.map(|number| service(&format!("s{step}-{number}.shop"))) {
                rotation.add(id.clone());
                checked.insert(id, now);
            }
            if step == 250 {
                checked.retain(|id, _| id.name().ends_with('0'));
                rotation.retain(|id| checked.contains_key(id));
            }
            let batch = rotation.take_due(now);
            assert!(batch.len() <= 40, "{}", batch.len());
            checked.extend(batch.into_iter().map(|id| (id, now)));
            assert!(checked.values().all(|at| now - *at <= Duration::from_secs(50)), "step {step}");
        }
    }
}
