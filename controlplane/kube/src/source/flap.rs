//! Flap damping. An endpoint that turns unready [`DOWNS`] times within [`WITHIN`] is suppressed: it is reported as not
//! ready for [`FIRST`] after it last went down. The penalty doubles with each repeat, up to [`LONGEST`]. A loss of
//! readiness is never delayed. Pure; the caller supplies the time.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::changes::{Selection, catch_up};
use portolan_topology::names::ServiceId;
use portolan_topology::service::{EndpointsByZone, Health, LocalService, LocalServices};

const DOWNS: usize = 3;
const WITHIN: Duration = Duration::from_secs(10);
const FIRST: Duration = Duration::from_secs(10);
const LONGEST: Duration = Duration::from_secs(5 * 60);
/// An endpoint's history is dropped after this long without a loss of readiness.
const FORGET: Duration = Duration::from_secs(10 * 60);
const PRUNE_EVERY: Duration = Duration::from_secs(10);

/// An endpoint's flap history.
#[derive(Debug, Default)]
struct Past {
    /// When it turned unready, the last few times.
    downs: VecDeque<Duration>,
    /// The duration of the last suppression.
    penalty: Option<Duration>,
    /// When the suppression ends.
    until: Duration,
}

/// Suppresses flapping endpoints.
#[derive(Debug, Default)]
pub(super) struct Damper {
    given: LocalServices,
    pasts: HashMap<(ServiceId, SocketAddr), Past>,
    /// The suppressed endpoints, and when each is released.
    held: BTreeMap<(ServiceId, SocketAddr), Duration>,
    /// The services that may differ from the last output.
    stale: Selection<ServiceId>,
    /// When `pasts` is pruned next.
    prune_at: Duration,
}

impl Damper {
    /// Takes the source's services, which differ only `among` the selected ones.
    pub(super) fn take(&mut self, local: &LocalServices, among: &Selection<ServiceId>, now: Duration) {
        if now >= self.prune_at {
            self.prune_at = now + PRUNE_EVERY;
            self.pasts.retain(|_, past| past.downs.back().is_some_and(|last| now < *last + FORGET));
        }
        if std::mem::replace(&mut self.given.synced, local.synced) != local.synced {
            self.stale = Selection::all();
        }
        for (id, before) in catch_up(&mut self.given.services, &local.services, among) {
            let unready = before.zip(local.services.get(&id)).map(|(before, service)| turned_unready(&before, service));
            for key in unready.into_iter().flatten().map(|address| (id.clone(), address)) {
                let past = self.pasts.entry(key.clone()).or_default();
                past.down(now);
                self.held.extend((now < past.until).then_some((key, past.until)));
            }
            self.stale.insert(id);
        }
    }

    /// Updates `shown` to the damped services at `now`, and returns the services that changed.
    pub(super) fn show(&mut self, shown: &mut LocalServices, now: Duration) -> Selection<ServiceId> {
        let mut stale = std::mem::take(&mut self.stale);
        self.held.extract_if(.., |_, until| *until <= now).for_each(|((id, _), _)| _ = stale.insert(id));
        let held: BTreeSet<&ServiceId> = self.held.keys().map(|(id, _)| id).filter(|id| stale.contains(id)).collect();
        let held = held.into_iter().filter_map(|id| {
            let damped =
                without(self.given.services.get(id)?, |address| self.held.contains_key(&(id.clone(), address)));
            Some((id.clone(), Arc::new(damped)))
        });
        let mut wanted = match stale.keys() {
            Some(ids) => {
                let services = ids.iter().filter_map(|id| Some((id.clone(), self.given.services.get(id)?.clone())));
                LocalServices { synced: self.given.synced, services: services.collect() }
            }
            None => self.given.clone(),
        };
        wanted.services.extend(held);
        shown.catch_up(&wanted, &stale)
    }

    /// Whether [`Damper::show`] may have something to do.
    pub(super) fn is_due(&self, now: Duration) -> bool {
        !self.stale.is_empty() || self.next().is_some_and(|at| at <= now)
    }

    /// When the next endpoint is released.
    pub(super) fn next(&self) -> Option<Duration> {
        self.held.values().min().copied()
    }

    /// The suppressed endpoints.
    pub(super) fn held(&self) -> impl Iterator<Item = &(ServiceId, SocketAddr)> {
        self.held.keys()
    }
}

impl Past {
    fn down(&mut self, now: Duration) {
        self.downs.push_back(now);
        if self.downs.len() > DOWNS {
            self.downs.pop_front();
        }
        let flaps = self.downs.len() == DOWNS && self.downs.front().is_some_and(|first| now <= *first + WITHIN);
        if flaps {
            // Restart the count, so that the same transitions do not cause the next penalty.
            self.downs = VecDeque::from([now]);
            let penalty = self.penalty.map_or(FIRST, |before| (2 * before).min(LONGEST));
            self.penalty = Some(penalty);
            self.until = now + penalty;
        } else if now < self.until {
            self.until = now + self.penalty.unwrap_or(FIRST);
        }
    }
}

/// `service` with its `held` endpoints marked as not ready.
fn without(service: &LocalService, held: impl Fn(SocketAddr) -> bool) -> LocalService {
    let mut shown = service.clone();
    let all = shown.endpoints.values_mut().flat_map(EndpointsByZone::values_mut).flatten();
    for endpoint in all.filter(|endpoint| endpoint.health == Health::Ready && held(endpoint.address)) {
        endpoint.health = Health::NotReady;
    }
    shown
}

/// The addresses that changed from `Ready` to `NotReady`.
fn turned_unready(before: &LocalService, now: &LocalService) -> BTreeSet<SocketAddr> {
    let with = |service: &LocalService, ready: bool| -> BTreeSet<SocketAddr> {
        let all = service.endpoints.values().flat_map(EndpointsByZone::values).flatten();
        // Draining does not count as a flap, because a draining endpoint does not return.
        let wanted = if ready { Health::Ready } else { Health::NotReady };
        all.filter(|endpoint| endpoint.health == wanted).map(|endpoint| endpoint.address).collect()
    };
    with(before, true).intersection(&with(now, false)).copied().collect()
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use portolan_topology::service::{Endpoint, Port};

    use super::*;

    const A: &str = "10.0.0.1:80";
    const B: &str = "10.0.0.2:80";

    /// A damper with its output.
    #[derive(Default)]
    struct Damper(super::Damper, LocalServices);

    impl Damper {
        fn take(&mut self, local: &LocalServices, now: Duration) -> LocalServices {
            self.0.take(local, &Selection::all(), now);
            self.show(now)
        }

        fn show(&mut self, now: Duration) -> LocalServices {
            self.0.show(&mut self.1, now);
            self.1.clone()
        }
    }

    fn services(ready: &[(&str, bool)]) -> Arc<LocalServices> {
        let id: ServiceId = "a.shop".parse().unwrap();
        let endpoint = |(address, ready): &(&str, bool)| Endpoint {
            address: address.parse().unwrap(),
            weight: NonZeroU32::MIN,
            health: if *ready { Health::Ready } else { Health::NotReady },
            shard: None,
        };
        let zones = [(None, ready.iter().map(endpoint).collect())].into();
        let ports = vec![Port { number: 80, name: None }];
        let service =
            LocalService { id: id.clone(), ports, endpoints: [(80, zones)].into(), capacity: None, warmup: None };
        Arc::new(LocalServices { synced: true, services: [(id, Arc::new(service))].into() })
    }

    fn ready(shown: &LocalServices) -> Vec<String> {
        let zones = shown.services.values().flat_map(|service| service.endpoints.values());
        let all = zones.flat_map(EndpointsByZone::values);
        let ready = all.flatten().filter(|endpoint| endpoint.health == Health::Ready);
        ready.map(|endpoint| endpoint.address.to_string()).collect()
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(1_000 + seconds)
    }

    /// Flaps `A` at each of the `moments` while `B` stays ready. Returns the endpoints that are ready at the end.
    fn flap(damper: &mut Damper, moments: &[u64]) -> Vec<String> {
        let mut shown = damper.take(&services(&[(A, true), (B, true)]), at(moments[0]));
        for moment in moments {
            shown = damper.take(&services(&[(A, false), (B, true)]), at(*moment));
            assert_eq!(ready(&shown), [B], "losing readiness is not held back");
            shown = damper.take(&services(&[(A, true), (B, true)]), at(*moment));
        }
        ready(&shown)
    }

    #[test]
    fn twice_is_no_flapping_and_three_times_is() {
        assert_eq!(flap(&mut Damper::default(), &[0, 5]), [A, B]);
        assert_eq!(flap(&mut Damper::default(), &[0, 5, 11]), [A, B], "the first is too long ago");
        let mut damper = Damper::default();
        assert_eq!(flap(&mut damper, &[0, 5, 10]), [B]);
        assert_eq!(damper.0.next(), Some(at(20)));
        assert_eq!(ready(&damper.show(at(19))), [B]);
        assert_eq!(ready(&damper.show(at(20))), [A, B]);
        assert_eq!(damper.0.next(), None);
    }

    #[test]
    fn the_penalty_doubles_up_to_its_limit_and_is_forgotten() {
        let mut damper = Damper::default();
        let mut now = 0;
        for penalty in [10, 20, 40, 80, 160, 300, 300] {
            flap(&mut damper, &[now, now + 1, now + 2]);
            assert_eq!(damper.0.next(), Some(at(now + 2 + penalty)));
            now += 2 + penalty;
        }
        now += 601;
        damper.show(at(now));
        flap(&mut damper, &[now, now + 1, now + 2]);
        assert_eq!(damper.0.next(), Some(at(now + 12)));
    }

    #[test]
    fn going_down_while_held_back_holds_it_back_anew() {
        let mut damper = Damper::default();
        flap(&mut damper, &[0, 1, 2]);
        flap(&mut damper, &[11]);
        assert_eq!(damper.0.next(), Some(at(21)));
    }

    #[test]
    fn what_is_not_held_back_is_the_same_allocation() {
        let mut damper = Damper::default();
        let given = services(&[(A, true)]);
        let shown = damper.take(&given, at(0));
        let id: ServiceId = "a.shop".parse().unwrap();
        assert!(Arc::ptr_eq(&given.services[&id], &shown.services[&id]));
    }

    #[test]
    fn a_pod_that_goes_away_and_one_that_drains_do_not_flap() {
        let mut damper = Damper::default();
        for moment in 0..5 {
            damper.take(&services(&[(A, true), (B, true)]), at(moment));
            damper.take(&services(&[(B, true)]), at(moment));
        }
        assert_eq!(ready(&damper.take(&services(&[(A, true), (B, true)]), at(5))), [A, B]);
    }
}
