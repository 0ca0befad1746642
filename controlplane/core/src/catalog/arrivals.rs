//! Tracks when endpoints first became ready, and applies warm-up: a new endpoint is held back, then ramps up. Pure.
//!
//! At most half of a locality's ready endpoints are held, newest first, so that the others are not overloaded. The
//! oldest endpoints of a starting service therefore serve at once.
//!
//! An endpoint is new if it was not listed before, or has not been ready since it was added. Endpoints in a service's
//! first list are not new, or a restarted control plane would hold back all of them. Arrival times are not persisted.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::answer::Warming;
use portolan_federation::model::RemoteList;
use portolan_topology::names::{ClusterName, Locality, ServiceId, ServicePort};
use portolan_topology::policy::Warmup;
use portolan_topology::service::{Endpoint, EndpointCounts, EndpointsByZone, Health, LocalService};

use super::assemble::Assembled;

/// An endpoint that arrived longer ago than this is not new, regardless of policy.
const REMEMBERED: Duration = Duration::from_secs(24 * 3600);

/// Shares grow in this many steps per window, so that replanning between steps does not move traffic.
const STEPS: u32 = 20;

/// The minimum duration of a step.
const SHORTEST_STEP: Duration = Duration::from_secs(1);

/// The endpoints that were added while this control plane was watching their list.
#[derive(Debug, Clone, Default)]
pub(super) struct Arrivals {
    /// Clones share them, and a change then copies only pointers.
    ports: Arc<HashMap<ServicePort, Arc<OfPort>>>,
}

type OfPort = HashMap<(ClusterName, SocketAddr), Arrival>;

/// When an endpoint became ready for the first time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Arrival {
    NotYet,
    At(Duration),
}

/// A service's endpoints and weights after warm-up is applied, and the time until the next warm-up step.
pub(super) struct Aged {
    pub(super) assembled: Assembled,
    pub(super) changes_in: Duration,
}

impl Arrivals {
    /// Records arrivals between two versions of a local service. The source must be synced.
    pub(super) fn local(
        &mut self,
        cluster: &ClusterName,
        before: Option<&LocalService>,
        service: Option<&LocalService>,
        now: Duration,
    ) {
        let Some(any) = service.or(before) else { return };
        let nothing = EndpointsByZone::default();
        for (port, _) in &any.endpoints {
            let [old, new] = [before, service].map(|it| it.and_then(|it| it.endpoints.get(port)).unwrap_or(&nothing));
            self.note(port_of(&any.id, *port), cluster, old, new, now);
        }
    }

    /// Records arrivals between two versions of a remote list, unless the earlier version was incomplete.
    pub(super) fn remote(
        &mut self,
        (cluster, port): &(ClusterName, ServicePort),
        before: Option<&RemoteList>,
        list: Option<&RemoteList>,
        now: Duration,
    ) {
        // Dropping a list also drops its arrivals.
        if let Some(before) = before.filter(|before| before.synced || list.is_none()) {
            let nothing = EndpointsByZone::default();
            self.note(port.clone(), cluster, &before.endpoints, list.map_or(&nothing, |list| &list.endpoints), now);
        }
    }

    fn note(
        &mut self,
        port: ServicePort,
        cluster: &ClusterName,
        old: &EndpointsByZone,
        new: &EndpointsByZone,
        now: Duration,
    ) {
        let listed: HashMap<SocketAddr, Health> =
            all(new).map(|endpoint| (endpoint.address, endpoint.health)).collect();
        let before: HashMap<SocketAddr, Health> =
            all(old).map(|endpoint| (endpoint.address, endpoint.health)).collect();
        let ports = Arc::make_mut(&mut self.ports);
        let arrivals = Arc::make_mut(ports.entry(port.clone()).or_default());
        arrivals.retain(|(of, address), arrival| {
            let old = matches!(arrival, Arrival::At(at) if now.saturating_sub(*at) > REMEMBERED);
            of != cluster || (listed.contains_key(address) && !old)
        });
        for (address, health) in listed {
            let key = (cluster.clone(), address);
            let arrival = if health == Health::Ready { Arrival::At(now) } else { Arrival::NotYet };
            match arrivals.get(&key) {
                Some(Arrival::NotYet) => drop(arrivals.insert(key, arrival)),
                None if !before.contains_key(&address) => drop(arrivals.insert(key, arrival)),
                Some(Arrival::At(_)) | None => {}
            }
        }
        if arrivals.is_empty() {
            ports.remove(&port);
        }
    }

    /// Applies `warmup` to a service port's endpoints. Returns `None` if none of them is new.
    pub(super) fn age(
        &self,
        assembled: &Assembled,
        port: &ServicePort,
        warmup: &Warmup,
        now: Duration,
    ) -> Option<Aged> {
        let arrivals = self.ports.get(port)?;
        let mut aged = Aged { assembled: assembled.clone(), changes_in: Duration::MAX };
        for (locality, endpoints) in &assembled.endpoints {
            let ready = || endpoints.iter().filter(|endpoint| endpoint.health == Health::Ready);
            let age = |endpoint: &Endpoint| match arrivals.get(&(locality.cluster.clone(), endpoint.address)) {
                Some(Arrival::At(at)) => Some(now.saturating_sub(*at)).filter(|age| *age < warmup.whole()),
                Some(Arrival::NotYet) | None => None,
            };
            let mut new: Vec<_> = ready().filter_map(|endpoint| Some((age(endpoint)?, endpoint))).collect();
            if new.is_empty() {
                continue;
            }
            new.sort_by_key(|(age, endpoint)| (*age, endpoint.address));
            let held = new.iter().take_while(|(age, _)| *age < warmup.hold).count().min(ready().count() / 2);
            let (held, warming) = new.split_at(held);
            aged.leave_out(locality, &held.iter().map(|(_, endpoint)| (*endpoint).clone()).collect::<Vec<_>>());
            let mut cold = 0.0;
            for (age, endpoint) in warming {
                let (fraction, _) = step(warmup, *age);
                cold += f64::from(endpoint.weight.get()) * (1.0 - fraction);
                if fraction < 1.0 {
                    aged.assembled.warming.insert(endpoint.address, cohort(warmup, *age, now));
                }
            }
            if let Some(state) = aged.assembled.view.localities.get_mut(locality) {
                state.cold_weight = cold;
            }
            let next = new.iter().map(|(age, _)| step(warmup, *age).1);
            aged.changes_in = next.fold(aged.changes_in, Duration::min);
        }
        (aged.changes_in < Duration::MAX).then_some(aged)
    }
}

/// The fraction of its full share that an endpoint of this age gets, and the time until the next step. An endpoint that
/// serves during its hold period gets the fraction for the end of that period.
fn step(warmup: &Warmup, age: Duration) -> (f64, Duration) {
    let step = step_length(warmup);
    let Some(warming) = age.checked_sub(warmup.hold) else {
        return (warmup.fraction(warmup.hold).unwrap_or(1.0), warmup.hold - age);
    };
    let steps = u32::try_from(warming.as_nanos() / step.as_nanos()).unwrap_or(u32::MAX);
    let reached = step.saturating_mul(steps);
    let fraction = warmup.fraction(warmup.hold.saturating_add(reached)).unwrap_or(1.0);
    (fraction, reached.saturating_add(step).min(warmup.window).saturating_sub(warming))
}

/// A cohort is as warm as its youngest possible member. All cohorts advance together, so that clients get one update per
/// step, however many endpoints are warming.
fn cohort(warmup: &Warmup, age: Duration, now: Duration) -> Warming {
    let length = step_length(warmup);
    let [cohort, current] = [now.saturating_sub(age), now].map(|time| time.div_duration_f64(length) as u64);
    let (fraction, _) = step(warmup, length.mul_f64(current.saturating_sub(cohort + 1) as f64));
    Warming { cohort, fraction }
}

fn step_length(warmup: &Warmup) -> Duration {
    (warmup.window / STEPS).max(SHORTEST_STEP)
}

impl Aged {
    /// Treats `held` endpoints as unlisted, so that they count neither as failures nor as capacity.
    fn leave_out(&mut self, locality: &Locality, held: &[Endpoint]) {
        let Assembled { view, endpoints, .. } = &mut self.assembled;
        let (Some(listed), Some(state)) = (endpoints.get_mut(locality), view.localities.get_mut(locality)) else {
            return;
        };
        listed.retain(|endpoint| held.iter().all(|held| held.address != endpoint.address));
        // The gossiped counts may already be lower than those of the list.
        let (left, counts) = (EndpointCounts::of(listed), state.endpoints);
        let ready = counts.ready.min(left.ready);
        state.recount(EndpointCounts {
            total: counts.total.min(left.total).max(ready),
            ready,
            draining: counts.draining.min(left.draining),
            ready_weight: counts.ready_weight.min(left.ready_weight),
        });
    }
}

fn port_of(service: &ServiceId, port: u16) -> ServicePort {
    ServicePort { service: service.clone(), port }
}

fn all(endpoints: &EndpointsByZone) -> impl Iterator<Item = &Endpoint> {
    endpoints.values().flatten()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use portolan_topology::view::{LocalityFacts, ServiceView};

    use super::*;
    use crate::fixtures::{place, ready};

    const NOW: Duration = Duration::from_secs(1_000_000);

    /// Parses `10.0.0.1:80`. A trailing `!` means not ready.
    fn endpoint(text: &str) -> Endpoint {
        let health = if text.ends_with('!') { Health::NotReady } else { Health::Ready };
        Endpoint { health, ..ready(text.trim_end_matches('!')) }
    }

    /// The planner's view of a zone one second after its list changed from `before` to `now`. Each endpoint can serve
    /// 100 requests per second, and new ones are held for a minute.
    fn seen(before: &[&str], now: &[&str]) -> LocalityFacts {
        let locality = place("a");
        let list = |texts: &[&str]| -> Vec<Endpoint> { texts.iter().map(|text| endpoint(text)).collect() };
        let in_zone = |texts: &[&str]| EndpointsByZone::from([(locality.zone.clone(), list(texts))]);
        let port = port_of(&"checkout.shop".parse().unwrap(), 80);
        let mut arrivals = Arrivals::default();
        arrivals.note(port.clone(), &locality.cluster, &in_zone(before), &in_zone(now), NOW);

        let endpoints = EndpointCounts::of(&list(now));
        let capacity = Some(100.0 * f64::from(endpoints.ready));
        let view = ServiceView {
            service: port.service.clone(),
            localities: [(locality.clone(), LocalityFacts { endpoints, capacity, ..LocalityFacts::default() })].into(),
            demand: BTreeMap::new(),
            liveness: BTreeMap::new(),
        };
        let listed = [(locality.clone(), list(now))].into();
        let assembled = Assembled {
            view,
            endpoints: listed,
            waiting: BTreeSet::new(),
            awaits_serving: false,
            other_ports: BTreeSet::new(),
            warming: BTreeMap::new(),
        };
        let warmup = Warmup { hold: Duration::from_secs(60), window: Duration::ZERO, ..Warmup::default() };
        let aged = arrivals.age(&assembled, &port, &warmup, NOW + Duration::from_secs(1));
        aged.map_or(assembled, |aged| aged.assembled).view.localities[&locality].clone()
    }

    #[test]
    fn held_endpoints_do_not_count_as_capacity() {
        let both = &["10.0.0.1:80", "10.0.0.2:80"];
        let state = seen(&["10.0.0.1:80"], both);
        assert_eq!((state.endpoints.ready, state.capacity), (1, Some(100.0)));
        assert_eq!(seen(both, both).capacity, Some(200.0));
    }

    #[test]
    fn an_endpoint_that_was_never_ready_counts_as_listed() {
        let counts = seen(&["10.0.0.1:80"], &["10.0.0.1:80", "10.0.0.2:80!", "10.0.0.3:80"]).endpoints;
        assert_eq!((counts.ready, counts.total), (1, 2), "one is held, and one is missed");
    }
}
