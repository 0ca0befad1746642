//! Plans the queued services, in batches. Pure.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::names::ServiceId;
use portolan_topology::plan::Paced;

use super::Core;
use super::keys::{Key, plan_key};
use crate::catalog::answer::ServedService;
use crate::catalog::assemble::Waiting;
use crate::catalog::call::Call;
use crate::catalog::observer::Replanned;
use crate::catalog::planner::Prepared;
use crate::catalog::plans::Planned;

/// A batch of planning ends once its plans have this many localities together, which takes about 10 ms. Subscriptions and
/// new inputs get their turn between batches.
const BATCH: usize = 2000;

impl Core {
    /// Plans a batch of the backlog.
    pub(in crate::catalog) fn work(&mut self, now: Duration) {
        let mut localities = 0;
        while localities < BATCH
            && let Some((service, since)) = self.backlog.pop()
        {
            localities += self.answer_again(service, since, now);
        }
        self.plans.publish_wanted();
    }

    /// Replans a service that was queued at `since`, and updates its answers. Returns the number of planned localities.
    pub(super) fn answer_again(&mut self, service: ServiceId, since: Duration, now: Duration) -> usize {
        let Some(slots) = self.slots.remove(&service) else { return 0 };
        let localities = self.replan(&service, slots.keys(), since, now);
        self.update_answers(&slots, now);
        self.slots.insert(service, slots);
        localities
    }

    /// The plans that answer `queries` of one service, in groups that share a solve: by port, scope, client cluster
    /// and route.
    pub(super) fn groups<'a>(&self, queries: impl IntoIterator<Item = &'a Call>, now: Duration) -> Vec<Vec<Key>> {
        let mut groups: BTreeMap<_, BTreeSet<Key>> = BTreeMap::new();
        for query in queries {
            if let Some(port) = self.port_of(query, now) {
                groups
                    .entry((
                        port,
                        query.scope,
                        &query.client.cluster,
                        &query.via,
                        &query.pod_cluster,
                        query.is_unmatched,
                    ))
                    .or_default()
                    .insert(plan_key(query, port));
            }
        }
        groups.into_values().map(Vec::from_iter).collect()
    }

    /// Plans `queries` of `service` again.
    pub(super) fn replan<'a>(
        &mut self,
        service: &ServiceId,
        queries: impl IntoIterator<Item = &'a Call>,
        since: Duration,
        now: Duration,
    ) -> usize {
        self.planned.insert(service.clone());
        self.replans += 1;
        let (mut localities, mut replanned) = (1, Vec::new());
        for keys in self.groups(queries, now) {
            let mut sibling = keys.first().and_then(|key| self.served_for_port(key));
            for (mut planned, key) in self.plan(&keys, now, Waiting::LeftOut).into_iter().zip(keys) {
                if let Some(served) = Arc::get_mut(&mut planned.served) {
                    sibling.iter().for_each(|sibling| served.share_with(sibling));
                    served.plan.share(planned.target, &mut self.shared_plans);
                    // Most services have the same policy.
                    if served.policy != self.last_policy {
                        self.last_policy = served.policy.clone();
                    }
                    served.policy = self.last_policy.clone();
                }
                sibling = Some(planned.served.clone());
                localities += planned.paced.plan.priorities.iter().map(Vec::len).sum::<usize>();
                let before = self.plans.get(&key);
                if before.is_none_or(|before| !before.paced.paced().resumes_like(&planned.paced)) {
                    self.unsaved_plans.insert(key.clone());
                }
                self.adopted.remove(&key);
                if !planned.unanswered {
                    self.remembered.remove(&key);
                    let before = before.filter(|before| !before.unanswered).map(|before| before.served.clone());
                    if let Some(same) = before.as_ref().filter(|before| **before == planned.served) {
                        // Subscribers keep the answer that they have, so an equal one would be a second copy.
                        planned.served = same.clone();
                    } else if key.is_served() && !key.is_unmatched {
                        let (after, waited) = (planned.served.clone(), now.saturating_sub(since));
                        replanned.push(Replanned { key: key.plan.clone(), before, after, waited });
                    }
                }
                self.plans.insert(key, planned.compact(&mut self.shared_ramps), now);
            }
        }
        self.observers.iter().for_each(|observer| observer.replanned(&replanned));
        localities
    }

    /// What any subscribed client is served for the port of `key`.
    fn served_for_port(&self, key: &Key) -> Option<Arc<ServedService>> {
        let mut calls = self.slots.get(&key.service)?.keys();
        calls.find_map(|call| Some(self.plans.get(&plan_key(call, key.port))?.served.clone()))
    }

    /// The plans of `keys`, which differ only in the client's zone.
    pub(super) fn plan(&self, keys: &[Key], now: Duration, waiting: Waiting) -> Vec<Planned<Paced>> {
        let Some(first) = keys.first() else { return Vec::new() };
        let prepare = |waiting| self.planner.prepare(first, now, waiting).for_pod_in(first.pod_cluster.as_ref());
        let complete = prepare(Waiting::Counted);
        if !complete.duplicates.is_empty() && keys.len() > 1 {
            // Which locality keeps a duplicate address depends on the zone.
            return keys.chunks(1).flat_map(|key| self.plan(key, now, waiting)).collect();
        }
        let (topology, missing) = (&self.inputs().topology, &complete.assembled.waiting);
        let (solution, listed) = (complete.solve(topology), OnceCell::new());
        let listed_solution = OnceCell::new();
        let plan = |key: &Key| {
            let wanted = solution.plan(&key.client);
            let standby_set = complete.standby_set(&wanted);
            if waiting == Waiting::Counted || !missing.iter().any(|locality| standby_set.contains(&locality.region)) {
                return self.pace(key, &wanted, &complete, standby_set, false, now);
            }
            // Until all lists in the standby set have arrived, the plan uses only the endpoints received so far.
            let awaits_share =
                wanted.priorities.iter().flatten().any(|it| it.share > 0.0 && missing.contains(&it.locality))
                    || missing.iter().any(|locality| self.planner.is_being_drained(locality, now));
            let listed: &Prepared = listed.get_or_init(|| prepare(Waiting::LeftOut));
            let interim = listed_solution.get_or_init(|| listed.solve(topology)).plan(&key.client);
            let standby_set = standby_set.into_iter().chain(listed.standby_set(&interim)).collect();
            self.pace(key, &interim, listed, standby_set, awaits_share, now)
        };
        keys.iter().map(plan).collect()
    }
}
