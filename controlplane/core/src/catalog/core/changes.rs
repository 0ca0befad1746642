//! Applies changes of the inputs, and queues the services that they affect. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use portolan_federation::model::Part;
use portolan_topology::changes::{Selection, catch_up, differing};
use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::service::LocalServices;
use portolan_topology::view::Liveness;

use super::Core;
use crate::catalog::backlog::Priority;
use crate::catalog::drain_history::DrainHistory;
use crate::catalog::findings::{Controls, Findings};
use crate::catalog::inputs::{Inputs, RemoteChange};
use crate::catalog::lost_policy::Residencies;
use crate::catalog::planner::Planner;
use crate::catalog::resolve::lacks_policy;
use crate::catalog::schedule;
use crate::networks::Networks;

impl Core {
    /// Replaces all inputs, and plans one batch of the affected services.
    #[cfg(test)]
    pub(in crate::catalog) fn update(&mut self, inputs: Inputs, now: Duration) {
        self.take_local(&inputs.local, &Selection::all(), now);
        self.planner.inputs.remote = inputs.remote.clone();
        self.remote_changed(&Selection::all(), now);
        let local = inputs.local.clone();
        self.take_settings(inputs, now);
        self.work(now);
        self.assert_reconciled(&local, now);
    }

    /// Applies the topology, policy, demand and gateways of `new`.
    pub(in crate::catalog) fn take_settings(&mut self, new: Inputs, now: Duration) {
        let Inputs { topology, policy, demand, gateways, .. } = new;
        let old = self.inputs();
        let moved = !Arc::ptr_eq(&old.topology.base, &topology.base) && old.topology.base != topology.base;
        if moved
            || old.topology.boundaries != topology.boundaries
            || old.gateways != gateways
            || old.policy.is_some() != policy.is_some()
        {
            self.queue_all(|_| true, now);
        }
        if !Arc::ptr_eq(&self.inputs().demand, &demand) {
            for (service, _) in differing(&self.inputs().demand, &demand, &Selection::all()) {
                self.queue(&service, Priority::Bulk, now);
            }
        }
        if self.inputs().policy.as_ref().map(Arc::as_ptr) != policy.as_ref().map(Arc::as_ptr) {
            self.follow_schedule(now);
            self.period = schedule::period(policy.as_deref(), self.planner.wall_at(now));
            let changed = self.planner.replace_policy(policy);
            self.queue_all(|service| changed.concerns(service), now);
        }
        let inputs = &mut self.planner.inputs;
        (inputs.topology, inputs.demand, inputs.gateways) = (topology, demand, gateways);
        self.follow_policy(now);
    }

    /// No plan that is being served depends on it.
    pub(in crate::catalog) fn set_drain_history(&mut self, history: DrainHistory) {
        self.planner.drain_history = Arc::new(history);
    }

    pub(in crate::catalog) fn set_other_group(&mut self, restrictions: Option<Residencies>, now: Duration) {
        self.planner.other_group = restrictions.map(Arc::new);
        if self.confined {
            self.queue_all(|_| true, now);
        }
        self.follow_policy(now);
    }

    pub(in crate::catalog) fn set_foreign(&mut self, clusters: BTreeSet<ClusterName>, now: Duration) {
        self.foreign = clusters;
        self.follow_policy(now);
    }

    /// A replica that starts with outdated policy, or none, must not serve plans that break the current restrictions, so it
    /// withholds them until it has caught up. That needs other control planes, so the wait has a deadline.
    pub(super) fn follow_policy(&mut self, now: Duration) {
        let lacks = lacks_policy(self.inputs(), self.stored_revision, self.awaits_policy);
        let (awaits, confined) = (lacks && now < self.policy_deadline(), self.planner.is_confined());
        if self.awaits_policy && lacks && !awaits {
            let meanwhile = if confined { "calls stay in their cluster" } else { "the stored policy applies" };
            tracing::warn!("the current policy has not arrived in time; {meanwhile} until it does");
        }
        if (self.awaits_policy, self.confined) != (awaits, confined) {
            (self.awaits_policy, self.confined) = (awaits, confined);
            self.queue_all(|_| true, now);
        }
    }

    /// Applies the local services. Only those selected by `among` may have changed.
    pub(in crate::catalog) fn take_local(&mut self, new: &LocalServices, among: &Selection<ServiceId>, now: Duration) {
        if among.is_empty() {
            return;
        }
        let local = Arc::make_mut(&mut self.planner.inputs.local);
        let was_synced = std::mem::replace(&mut local.synced, new.synced);
        for (id, before) in catch_up(&mut local.services, &new.services, among) {
            if was_synced {
                let Planner { arrivals, inputs, .. } = &mut self.planner;
                arrivals.local(&inputs.cluster, before.as_deref(), new.services.get(&id).map(Arc::as_ref), now);
            }
            self.queue(&id, Priority::Urgent, now);
            self.unsaved_services.insert(id);
        }
        if was_synced != new.synced {
            self.queue_all(|_| true, now);
        }
    }

    /// Queues the services affected by a change of the remote state. Only the parts in `among` may have changed.
    pub(in crate::catalog) fn remote_changed(&mut self, among: &Selection<Part>, now: Duration) {
        if among.is_empty() {
            return;
        }
        self.follow_policy(now);
        let new = self.inputs().remote.clone();
        for change in self.seen.update(&new, among) {
            match change {
                RemoteChange::Trust(cluster) => {
                    if new.clusters.get(&cluster).is_none_or(|it| it.liveness == Liveness::Failed) {
                        for (key, _) in self.plans.iter().filter(|(_, planned)| planned.sends_to(&cluster)) {
                            self.backlog.push(&key.service, Priority::Urgent, now);
                        }
                    }
                    self.queue_all(|_| true, now);
                }
                RemoteChange::Endpoints(service) => self.queue(&service, Priority::Urgent, now),
                RemoteChange::Demand(service) => self.queue(&service, Priority::Bulk, now),
                RemoteChange::List(key, before) => {
                    self.planner.arrivals.remote(&key, before.as_deref(), new.lists.get(&key).map(Arc::as_ref), now);
                    self.queue(&key.1.service, Priority::Urgent, now);
                }
            }
        }
    }

    pub(in crate::catalog) fn set_findings(
        &mut self,
        findings: Vec<(ClusterName, ServiceId, Findings)>,
        now: Duration,
    ) {
        for (cluster, service, findings) in findings {
            let priority = if cluster == self.inputs().cluster { Priority::Urgent } else { Priority::Bulk };
            if self.planner.findings.set(cluster, &service, findings) {
                self.queue(&service, priority, now);
            }
        }
        self.work(now);
    }

    pub(in crate::catalog) fn set_controls(&mut self, controls: Controls, now: Duration) {
        let before = std::mem::replace(&mut self.planner.controls, controls.clone());
        if (before.old_cluster, &before.overrides) != (controls.old_cluster, &controls.overrides) {
            self.queue_all(|_| true, now);
        }
        self.work(now);
    }

    pub(in crate::catalog) fn set_networks(&mut self, networks: Arc<Networks>, now: Duration) {
        let changed = networks.changed_since(&self.inputs().networks);
        self.planner.inputs.networks = networks;
        match changed.keys() {
            Some(services) => services.iter().for_each(|service| self.queue(service, Priority::Urgent, now)),
            None => self.queue_all(|_| true, now),
        }
        self.work(now);
    }

    pub(super) fn queue(&mut self, service: &ServiceId, priority: Priority, now: Duration) {
        if self.slots.contains_key(service) {
            self.backlog.push(service, priority, now);
        }
        // The name of the dialed port selects the policy that they inherit.
        for backend in self.backends.get(service).into_iter().flatten() {
            self.backlog.push(backend, Priority::Bulk, now);
        }
    }

    /// Queues every watched service that is `concerned`, or inherits from one that is, as bulk work.
    pub(super) fn queue_all(&mut self, concerned: impl Fn(&ServiceId) -> bool, now: Duration) {
        let inheriting = self.backends.iter().filter(|(dialed, _)| concerned(dialed)).flat_map(|(_, it)| it);
        self.slots
            .keys()
            .filter(|it| concerned(it))
            .chain(inheriting)
            .for_each(|service| self.backlog.push(service, Priority::Bulk, now));
    }
}
