//! The services that wait to be planned again. Failover goes ahead of bulk work, and neither starves. Pure.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use portolan_topology::names::ServiceId;

/// While both queues have work, one turn in this many is for bulk work.
const BULK_TURN: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// Endpoints or paths have changed, or a cluster that has a share has failed.
    Urgent,
    /// Policy, topology or demand has changed, or a timer is due.
    Bulk,
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Each waiting service, with its priority and the time of its oldest change.
    waiting: HashMap<ServiceId, (Priority, Duration)>,
    /// By priority. An entry whose service is no longer waiting with that priority is skipped.
    queues: [VecDeque<ServiceId>; 2],
    turn: usize,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn contains(&self, service: &ServiceId) -> bool {
        self.waiting.contains_key(service)
    }

    pub(super) fn push(&mut self, service: &ServiceId, priority: Priority, now: Duration) {
        let before = self.waiting.get(service).copied();
        if before.is_none_or(|(queued, _)| priority < queued) {
            self.waiting.insert(service.clone(), (priority, before.map_or(now, |(_, since)| since)));
            self.queues[priority as usize].push_back(service.clone());
        }
    }

    /// Removes `service` from the backlog, and returns the time at which it was queued.
    pub(super) fn remove(&mut self, service: &ServiceId) -> Option<Duration> {
        self.waiting.remove(service).map(|(_, since)| since)
    }

    /// Returns the next service and the time at which it was queued.
    pub(super) fn pop(&mut self) -> Option<(ServiceId, Duration)> {
        self.turn = (self.turn + 1) % BULK_TURN;
        let order =
            if self.turn == 0 { [Priority::Bulk, Priority::Urgent] } else { [Priority::Urgent, Priority::Bulk] };
        for priority in order {
            while let Some(service) = self.queues[priority as usize].pop_front() {
                if self.waiting.get(&service).is_some_and(|(queued, _)| *queued == priority) {
                    return self.remove(&service).map(|since| (service, since));
                }
            }
        }
        self.turn = 0;
        None
    }
}
