//! The expected ready endpoints per zone and port: the most that were ready, capped by the number listed. Without
//! history it is the number listed. Draining endpoints do not count. Pure; the caller supplies the time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use portolan_federation::exchange::Entries;
use portolan_topology::changes::{Selection, put};
use portolan_topology::names::{ServiceId, ZoneName};
use portolan_topology::service::{Endpoint, EndpointCounts, Health, LocalService, LocalServices};

/// A peak is forgotten once fewer endpoints have been listed for this long. That bridges the gap between old and new pods in a
/// rollout.
const REMEMBERED: Duration = Duration::from_secs(20);

/// A port and a zone. The zone is in the form in which it is stored.
type Key = (u16, Option<ZoneName>);

fn key(port: u16, zone: Option<&ZoneName>) -> Key {
    (port, zone.map(ZoneName::to_dns_label))
}

#[derive(Debug, Clone, Default)]
struct Count {
    expected: u32,
    /// Higher counts of the recent past, each with the time when it is forgotten.
    earlier: Vec<(Duration, u32)>,
    /// Until when its latest rise may be the surge of a rolling update, and the count before it.
    surge: Option<(Duration, u32)>,
    /// Whether an endpoint has been ready.
    has_history: bool,
}

impl Count {
    /// Returns whether there is still something to remember.
    fn update(&mut self, counts: EndpointCounts, now: Duration) -> bool {
        self.earlier.retain(|(until, _)| now < *until);
        self.surge.take_if(|(until, _)| now >= *until);
        let listed = counts.total - counts.draining;
        // Endpoints that leave right after others became ready have been replaced by them.
        if let Some((_, before)) = self.surge.filter(|_| counts.draining > 0 || listed < self.expected) {
            self.expected = self.expected.min(before);
        }
        let peak = self.earlier.iter().map(|(_, count)| *count).fold(self.expected, u32::max);
        self.has_history &= peak > 0;
        let expected = if self.has_history { peak.clamp(counts.ready, listed) } else { listed };
        if expected < self.expected {
            self.earlier.push((now + REMEMBERED, self.expected));
        }
        if self.has_history && expected > peak {
            self.surge = Some((now + REMEMBERED, self.surge.map_or(peak, |(_, before)| before)));
        }
        self.expected = expected;
        self.has_history |= counts.ready > 0;
        expected > 0 || !self.earlier.is_empty()
    }
}

/// The counts of one service. It has few zones and ports.
#[derive(Debug, Clone, Default)]
struct Counts(Vec<(Key, Count)>);

impl Counts {
    fn entry(&mut self, key: Key) -> &mut Count {
        let at = self.0.iter().position(|(known, _)| *known == key).unwrap_or_else(|| {
            self.0.reserve_exact(1);
            self.0.push((key, Count::default()));
            self.0.len() - 1
        });
        &mut self.0[at].1
    }

    /// Updates the counts, and returns `service` without the unready endpoints that exceed them.
    fn update(
        &mut self,
        service: &Arc<LocalService>,
        shown: Option<&LocalService>,
        now: Duration,
    ) -> Arc<LocalService> {
        let listed: BTreeMap<_, _> = zones(service).collect();
        listed.keys().for_each(|key| _ = self.entry(key.clone()));
        self.0.retain_mut(|(key, count)| count.update(listed.get(key).copied().unwrap_or_default(), now));
        let starting: BTreeMap<&Key, u32> = (self.0.iter())
            .filter_map(|(key, count)| listed.get(key).map(|it| (key, it.total - it.draining - count.expected)))
            .filter(|(_, starting)| *starting > 0)
            .collect();
        if starting.is_empty() {
            return service.clone();
        }
        let ports = service.endpoints.iter().map(|(port, zones)| {
            let zones = zones.iter().map(|(zone, endpoints)| {
                let before = shown.and_then(|shown| shown.endpoints.get(port)?.get(zone));
                let starting = starting.get(&key(*port, zone.as_ref())).copied().unwrap_or_default();
                (zone.clone(), without(endpoints, starting as usize, before.map_or(&[], Vec::as_slice)))
            });
            (*port, zones.collect())
        });
        Arc::new(LocalService { endpoints: ports.collect(), ..LocalService::clone(service) })
    }

    fn encode(&self) -> Option<Bytes> {
        let counts = self.0.iter().filter(|(_, count)| count.has_history).map(|(key, count)| (key, count.expected));
        serde_json::to_vec(&counts.collect::<Vec<_>>()).ok().map(Bytes::from)
    }
}

fn zones(service: &LocalService) -> impl Iterator<Item = (Key, EndpointCounts)> {
    let ports = service.endpoints.iter();
    ports.flat_map(|(port, zones)| {
        zones.iter().map(move |(zone, all)| (key(*port, zone.as_ref()), EndpointCounts::of(all)))
    })
}

/// `endpoints` without `count` unready ones. Those absent from `before` are dropped first, previously ready ones last.
fn without(endpoints: &[Endpoint], count: usize, before: &[Endpoint]) -> Vec<Endpoint> {
    let was = |endpoint: &Endpoint| {
        let at = before.binary_search_by_key(&endpoint.address, |it| it.address).ok()?;
        Some(before[at].health == Health::Ready)
    };
    let (mut unready, mut kept): (Vec<_>, Vec<_>) =
        endpoints.iter().cloned().partition(|endpoint| endpoint.health == Health::NotReady);
    unready.sort_by_cached_key(was);
    kept.extend(unready.into_iter().skip(count));
    kept.sort_by_key(|endpoint| endpoint.address);
    kept
}

/// The counts of all services.
#[derive(Debug, Default)]
pub(super) struct Expected {
    services: BTreeMap<ServiceId, Counts>,
    /// The encoded counts of the services that have unready endpoints, and whether they have changed since they were taken.
    shared: Entries,
    shared_changed: bool,
}

impl Expected {
    /// Resumes from the output that was stored before a restart. Time starts at zero.
    pub(super) fn new(stored: BTreeMap<ServiceId, Arc<LocalService>>) -> Self {
        let count = |counts: EndpointCounts| Count {
            expected: counts.total - counts.draining,
            // A rollout may have been under way.
            earlier: Vec::from_iter((counts.draining > 0).then_some((REMEMBERED, counts.total))),
            surge: None,
            has_history: counts.ready + counts.draining > 0,
        };
        let counts = |service: &LocalService| Counts(zones(service).map(|(key, it)| (key, count(it))).collect());
        let services = stored.into_iter().map(|(id, service)| (id, counts(&service))).collect();
        Self { services, ..Self::default() }
    }

    /// Replaces the counts for which another replica has shared its own.
    pub(super) fn adopt(&mut self, shared: &Entries) {
        for (id, payload) in shared {
            let (Ok(id), Ok(theirs)) = (id.parse(), serde_json::from_slice::<Vec<(Key, u32)>>(payload)) else {
                continue;
            };
            let counts = self.services.entry(id).or_default();
            for (key, expected) in theirs {
                *counts.entry(key) = Count { expected, has_history: true, ..Count::default() };
            }
        }
    }

    /// What to share with the other replicas, if it has changed.
    pub(super) fn take_shared(&mut self) -> Option<Entries> {
        std::mem::take(&mut self.shared_changed).then(|| self.shared.clone())
    }

    /// Updates `shown` from `part`, which has the `changed` services that exist. Returns those that differ.
    pub(super) fn show(
        &mut self,
        mut part: LocalServices,
        changed: &Selection<ServiceId>,
        shown: &mut LocalServices,
        now: Duration,
    ) -> Selection<ServiceId> {
        for (id, service) in &mut part.services {
            let before = shown.services.get(id).map(Arc::as_ref);
            if !part.synced {
                // An incomplete listing must not lower the counts.
                *service = self.services.get(id).cloned().unwrap_or_default().update(service, before, now);
                continue;
            }
            let has_unready = zones(service).any(|(_, it)| it.ready + it.draining < it.total);
            let counts = self.services.entry(id.clone()).or_default();
            *service = counts.update(service, before, now);
            let payload = has_unready.then(|| counts.encode()).flatten();
            self.share(id, payload);
        }
        if part.synced {
            let known = changed.keys().map_or_else(|| self.services.keys().collect(), Vec::from_iter);
            let deleted: Vec<_> = known.into_iter().filter(|id| !part.services.contains_key(id)).cloned().collect();
            for id in deleted {
                self.services.remove(&id);
                self.share(&id, None);
            }
        }
        shown.catch_up(&part, changed)
    }

    fn share(&mut self, id: &ServiceId, payload: Option<Bytes>) {
        self.shared_changed |= put(&mut self.shared, id.to_string(), payload.clone()) != payload;
    }
}
