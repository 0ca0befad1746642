//! The subscribed queries: adds them, publishes their answers, and removes those without subscribers. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::feedback::Modes;
use portolan_topology::flat_map::FlatMap;
use portolan_topology::names::{ServiceId, ServicePort};
use tokio::sync::watch;

use super::Core;
use super::keys::{Key, plan_key};
use super::pacing::Remembered;
use crate::catalog::call::{Call, Via};
use crate::catalog::compat::Slot;
use crate::catalog::model::{Served, ServedService, Subscriber};
use crate::catalog::planner::Planner;
use crate::catalog::resolve::{Meaning, resolve};
use crate::catalog::served::{NameScope, Query};

/// How long the ramp state of a plan without subscribers is kept.
const REMEMBERED: Duration = Duration::from_secs(3600);

/// A query that clients subscribe to, with its current answer.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct Subscription {
    pub query: Query,
    /// Set for the backend of a route.
    pub via: Option<Via>,
    /// See [`Call::is_unmatched`].
    pub is_unmatched: bool,
    pub served: Arc<ServedService>,
    pub modes: Modes,
    /// False if only a [`Hold`] keeps it.
    pub is_own: bool,
}

impl Subscription {
    /// What its clients have asked for.
    #[must_use]
    pub fn call(&self) -> Call {
        Call { via: self.via.clone(), is_unmatched: self.is_unmatched, ..self.query.clone().into() }
    }
}

/// Keeps a query planned for the clients of another replica.
#[derive(Debug)]
pub struct Hold(#[expect(dead_code, reason = "its slot counts the references")] Arc<()>);

impl Core {
    /// The subscriptions of each service that was planned, or lost a subscriber, since the last call.
    pub(in crate::catalog) fn take_planned(&mut self, now: Duration) -> Vec<(ServiceId, Vec<Subscription>)> {
        let services = std::mem::take(&mut self.planned);
        let subscription = |(call, slot): (&Call, &Slot)| {
            let planned = self.plans.get(&Some(plan_key(call, self.port_of(call, now)?)).filter(Key::is_served)?)?;
            Some(Subscription {
                query: call.query.clone(),
                via: call.via.clone(),
                is_unmatched: call.is_unmatched,
                served: planned.served.clone(),
                modes: planned.served.policy.modes,
                is_own: slot.is_subscribed(),
            })
        };
        let of = |service| {
            let mut calls: Vec<_> = self.slots.get(service).into_iter().flatten().collect();
            // A locality has one estimator, which takes the last plan. A backend's calls mostly come through its routes.
            calls.sort_by_key(|(call, _)| (&call.via, !call.is_unmatched));
            calls.into_iter().filter_map(subscription).collect()
        };
        services.iter().map(|service| (service.clone(), of(service))).collect()
    }

    pub(in crate::catalog) fn port_of(&self, query: &Query, now: Duration) -> Option<u16> {
        let Meaning::Port(port) = self.resolve(query, now) else { return None };
        Some(port)
    }

    /// Subscribes to `query`. The receiver has an answer immediately.
    pub(in crate::catalog) fn watch(&mut self, query: impl Into<Call>, now: Duration) -> Subscriber {
        let query: Call = query.into();
        let slot = self.slots.get_mut(&query.service).and_then(|slots| slots.get_mut(&query));
        // A query that has lost all subscribers is planned again below, and keeps its ramp state.
        if let Some(slot) = slot.filter(|slot| slot.is_watched()) {
            self.planned.extend((!slot.is_subscribed()).then(|| query.service.clone()));
            slot.was_subscribed = true;
            return slot.publisher.subscribe();
        }
        // The replan below updates only this query, so first apply pending changes to the service's other queries.
        self.queue_due(now);
        if let Some(since) = self.backlog.remove(&query.service) {
            self.answer_again(query.service.clone(), since, now);
        }
        self.replan(&query.service, [&query], now, now);
        let served = self.answer(&query, now);
        self.plans.publish_wanted();
        match self.slots.get(&query.service) {
            // Another name of the port may share the plan.
            Some(slots) => self.update_answers(slots.iter().filter(|(other, _)| other.client == query.client), now),
            None => self.rotation.add(query.service.clone()),
        }
        if let Some(via) = &query.via {
            self.backends.entry(via.dialed.service.clone()).or_default().insert(query.service.clone());
        }
        let mut slot = Slot::new(served);
        slot.was_subscribed = true;
        let receiver = slot.publisher.subscribe();
        self.slots.entry(query.service.clone()).or_default().insert(query, slot);
        receiver
    }

    pub(in crate::catalog) fn hold(&mut self, query: &Call, now: Duration) -> Hold {
        let _subscriber = self.watch(query.clone(), now);
        let hold = self.slot(query).map(|slot| {
            let hold = slot.hold.upgrade().unwrap_or_default();
            slot.hold = Arc::downgrade(&hold);
            hold
        });
        Hold(hold.unwrap_or_default())
    }

    /// The channel of a subscribed query.
    pub(in crate::catalog) fn slot(&mut self, query: &Call) -> Option<&mut Slot> {
        self.slots.get_mut(&query.service)?.get_mut(query)
    }

    /// The lists that plans need: the watched ports, as far as their numbers are known.
    pub(in crate::catalog) fn wanted(&self) -> watch::Receiver<BTreeSet<ServicePort>> {
        self.plans.wanted()
    }

    /// Whether some client subscribes to the federated name of `service`.
    pub(in crate::catalog) fn is_dialed(&self, service: &ServiceId) -> bool {
        let mut calls = self.slots.get(service).into_iter().flat_map(FlatMap::keys);
        calls.any(|call| call.via.is_none() && call.pod_cluster.is_none() && call.scope == NameScope::Federation)
    }

    /// A copy of the planner, for predictions.
    pub(in crate::catalog) fn snapshot(&self) -> Planner {
        let is_unmatched =
            |id: &&ServiceId| self.slots.get(*id).is_some_and(|all| all.keys().any(|it| it.is_unmatched));
        let by_name = self.inputs().networks.clusters.values().flat_map(|gateways| gateways.hostnames.keys());
        let mut planner = self.planner.clone();
        planner.unmatched = by_name.filter(is_unmatched).cloned().collect();
        planner
    }

    /// The services that have subscribers.
    pub(in crate::catalog) fn watched(&self) -> BTreeSet<ServiceId> {
        self.slots.keys().cloned().collect()
    }

    pub(super) fn resolve(&self, query: &Query, now: Duration) -> Meaning {
        if self.awaits_policy && query.scope == NameScope::Federation {
            return Meaning::NotYet;
        }
        resolve(self.inputs(), query, now.saturating_sub(self.started))
    }

    pub(super) fn update_answers<'a>(&self, slots: impl IntoIterator<Item = (&'a Call, &'a Slot)>, now: Duration) {
        for (query, slot) in slots {
            slot.publish(self.answer(query, now));
        }
    }

    /// The answer to `query`, from the plan in effect.
    pub(super) fn answer(&self, query: &Call, now: Duration) -> Served {
        let key = match self.resolve(query, now) {
            Meaning::Port(port) => plan_key(query, port),
            Meaning::Absent => return Served::Absent,
            Meaning::NotYet => return Served::NotYet,
        };
        match self.plans.get(&key) {
            Some(planned) if !planned.unanswered => Served::Present(planned.served.clone()),
            _ => Served::NotYet,
        }
    }

    /// Removes queries without subscribers, and plans that no query uses.
    pub(super) fn forget(&mut self, now: Duration) {
        for (service, slots) in &mut self.slots {
            let mut has_lost = false;
            slots.retain(|_, slot| {
                let is_subscribed = slot.is_subscribed();
                has_lost |= (std::mem::replace(&mut slot.was_subscribed, is_subscribed) && !is_subscribed)
                    || !slot.is_watched();
                slot.is_watched()
            });
            if has_lost {
                self.planned.insert(service.clone());
            }
        }
        self.slots.retain(|_, slots| !slots.is_empty());
        self.rotation.retain(|service| self.slots.contains_key(service));
        self.backends.clear();
        for query in self.slots.values().flat_map(FlatMap::keys) {
            if let Some(via) = &query.via {
                self.backends.entry(via.dialed.service.clone()).or_default().insert(query.service.clone());
            }
        }
        let is_used = |key: &Key| {
            let calls = self.slots.get(&key.service).into_iter().flat_map(FlatMap::keys);
            let mut calls = calls.filter(|call| call.client == key.client);
            calls.any(|call| self.port_of(call, now).is_some_and(|port| plan_key(call, port) == *key))
        };
        let unused = self.plans.iter().map(|(key, _)| key).filter(|key| !is_used(key)).cloned().collect();
        for (key, planned) in self.plans.take_unused(unused) {
            self.unsaved_plans.insert(key.clone());
            self.adopted.remove(&key);
            // Unpacked, so that it does not keep the answer and its endpoints.
            self.remembered.insert(key, Remembered { paced: planned.paced.paced().into(), used: now });
        }
        let expired = self.remembered.extract_if(|_, remembered| now >= remembered.used + REMEMBERED);
        self.unsaved_plans.extend(expired.map(|(key, _)| key));
        self.remembered.shrink_to(2 * self.remembered.len());
    }
}
