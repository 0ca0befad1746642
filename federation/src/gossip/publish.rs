//! Converts this cluster's local state into sequenced gossip values. Pure.
//!
//! No service is published before the source has synced: the inventory of a partly read source would make other
//! clusters drop the remaining services.
//!
//! Gossip delivers a cluster's values in order. Health is therefore published first and at once, and demand at a limited rate,
//! so that health never waits behind a burst of demand.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::changes::{Change, Selection, catch_up, changes, differing, put};
use portolan_topology::names::ServiceId;
use portolan_topology::policy::Failback;
use portolan_topology::service::{EndpointCounts, Export, ExportedPort, LocalService, LocalServices};
use prost::Message;
use tokio::time::Instant;

use super::key::Key;
use super::value::{FORMAT, MAX_BODY_LEN, ServiceStamp, Sum, Version, service_of_counts, version};
use super::values::{COUNTS, Held, Values};
use crate::exchange::{MAX_RECORD, MAX_RECORD_KEY, OwnEntries};
use crate::model::{Demand, Local, PolicyStanding, Role};
use crate::proto;
use crate::proto::value::Body;

/// The most changes of demand that are published in each period.
const DEMAND_LIMIT: usize = 100;
const DEMAND_PERIOD: Duration = super::node::ROUND;

/// A value to set.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Outgoing {
    pub(crate) key: Key,
    pub(crate) value: proto::Value,
}

/// The newest state as published: what endpoint lists are made from.
#[derive(Debug, Clone, Default)]
pub(crate) struct Published {
    /// Whether the source has been read completely.
    pub(crate) synced: bool,
    /// Each service, with the sequence of its newest endpoint count value.
    services: BTreeMap<ServiceId, (Arc<LocalService>, u64)>,
    /// The epoch in which it was published.
    epoch: u64,
}

impl Published {
    pub(crate) fn service(&self, id: &ServiceId) -> Option<&Arc<LocalService>> {
        self.services.get(id).map(|(service, _)| service)
    }

    /// The stamp of `service`'s endpoint counts. Without any counts, only the epoch indicates its age.
    pub(crate) fn stamp(&self, service: &ServiceId) -> ServiceStamp {
        let sequence = self.services.get(service).map_or(0, |(_, sequence)| *sequence);
        let zones = self.service(service).into_iter().flat_map(|service| service.counts_by_zone().into_values());
        let count = zones.map(|counts| u64::from(counts.total)).sum();
        ServiceStamp { version: Version { epoch: self.epoch, sequence }, count }
    }
}

/// The cluster's current state.
pub(crate) struct State<'a> {
    /// Everything that the other fields do not replace.
    pub(crate) local: &'a Local,
    pub(crate) services: &'a LocalServices,
    /// The services that may have changed since the last [`Publisher::publish`].
    pub(crate) changed: &'a Selection<ServiceId>,
    /// The totals of all replicas' clients.
    pub(crate) demand: &'a Arc<Demand>,
    pub(crate) nacked: u32,
}

/// The publisher of one epoch.
#[derive(Debug)]
pub(crate) struct Publisher {
    publisher: proto::Publisher,
    sequence: u64,
    /// The services, exports and demand as they were published. They stay while the source is not synced.
    services: LocalServices,
    exports: Arc<BTreeMap<ServiceId, Export>>,
    demand: Demand,
    /// The newest demand, once all of it has been published.
    demand_done: Option<Arc<Demand>>,
    /// When the current period of the limit on demand ends, and how many changes it has left.
    demand_allowance: Option<(Instant, usize)>,
    /// What the cluster's replicas run.
    build: Option<proto::Build>,
    /// The last published description of the cluster itself.
    about: Option<Body>,
    /// The records to publish, with their changes.
    pub(crate) records: Option<OwnEntries>,
    /// The version with which each current value was published, without its content.
    versions: Values,
    sum: Sum,
    /// The localities that lost all ready endpoints, and since when they have had some again.
    lost: BTreeMap<Key, Option<Instant>>,
}

impl Publisher {
    /// A publisher that has published nothing yet.
    pub(crate) fn new(publisher: proto::Publisher) -> Self {
        Self {
            publisher,
            sequence: 0,
            services: LocalServices::default(),
            exports: Arc::default(),
            demand: Demand::new(),
            demand_done: None,
            demand_allowance: None,
            build: None,
            about: None,
            records: None,
            versions: Values::default(),
            sum: Sum::default(),
            lost: BTreeMap::new(),
        }
    }

    /// The epoch and incarnation that it publishes with.
    pub(crate) fn publisher(&self) -> proto::Publisher {
        self.publisher
    }

    /// Sets the build that the next [`Publisher::publish`] publishes.
    pub(crate) fn advertise(&mut self, build: proto::Build) {
        self.build = Some(build);
    }

    /// Whether there is something to publish though nothing changed: a locality has recovered, or demand was deferred.
    pub(crate) fn is_due(&self, at: Instant) -> bool {
        self.recovered(at).next().is_some() || (self.services.synced && self.demand_done.is_none())
    }

    /// Hands each value that has changed to `set`, the inventory last. Returns the services whose lists may differ.
    pub(crate) fn publish(
        &mut self,
        state: &State<'_>,
        at: Instant,
        set: &mut dyn FnMut(Outgoing),
    ) -> Selection<ServiceId> {
        let first = self.sequence;
        let about = Some(about(state.local, state.nacked, self.build.clone()));
        if self.about != about {
            self.about.clone_from(&about);
            set(self.outgoing(Key::About, about));
        }
        let synced = state.services.synced;
        let newly_synced = synced && !self.services.synced;
        let mut changed = if newly_synced { Selection::all() } else { state.changed.clone() };
        if synced {
            self.publish_services(state, &mut changed, at, set);
        }
        for (key, id) in self.recovered(at).collect::<Vec<_>>() {
            self.lost.remove(&key);
            if let Some(body) = values(self.services.services.get(&id), &self.exports).remove(&key) {
                set(self.outgoing(key, Some(body)));
                changed.insert(id);
            }
        }
        if synced {
            self.publish_demand(state.demand, newly_synced, at, set);
        }
        self.publish_records(set);
        // The first sync always sends an inventory, so that an empty cluster can be distinguished from an unsynced one.
        if synced && (self.sequence > first || newly_synced) {
            let value = self.value(self.sum.to_inventory());
            set(Outgoing { key: Key::Inventory, value });
        }
        changed
    }

    /// Publishes the `changed` services, to which it adds those whose export differs.
    fn publish_services(
        &mut self,
        state: &State<'_>,
        changed: &mut Selection<ServiceId>,
        at: Instant,
        set: &mut dyn FnMut(Outgoing),
    ) {
        self.services.synced = true;
        let mut before = BTreeMap::from_iter(catch_up(&mut self.services.services, &state.services.services, changed));
        let exports = std::mem::replace(&mut self.exports, state.local.exports.clone());
        if !Arc::ptr_eq(&exports, &self.exports) {
            for id in differing(&exports, &self.exports, &Selection::all()) {
                changed.insert(id.clone());
                before.entry(id).or_insert_with_key(|id| self.services.services.get(id).cloned());
            }
        }
        for (id, before) in before {
            let (previous, current) =
                (values(before.as_ref(), &exports), values(self.services.services.get(&id), &self.exports));
            let ports = Key::Ports(id.clone());
            let lacks_ports = |values: &BTreeMap<Key, Body>| !values.is_empty() && !values.contains_key(&ports);
            if lacks_ports(&current) && !lacks_ports(&previous) {
                tracing::warn!(
                    service = %id,
                    "the service has too many ports to be gossiped, so other clusters cannot discover it; \
                     split it into services with fewer ports"
                );
            }
            for Change { key, before, now } in changes(&previous, &current, PartialEq::eq) {
                if let Some(Body::Ports(proto::Ports { export: None, .. })) = now
                    && self.exports.contains_key(&id)
                {
                    tracing::warn!(
                        service = %id,
                        "the ServiceExport has too many ports to be gossiped: other clusters reach the service, but \
                         create no ServiceImport for it; split it into services with fewer ports"
                    );
                }
                let body = self.aged(key, before, now, at);
                set(self.outgoing(key.clone(), body));
            }
        }
    }

    /// Publishes the largest changes that the limit allows. The `first` inventory of an epoch must cover all demand, because
    /// it makes other clusters drop the rest.
    fn publish_demand(&mut self, demand: &Arc<Demand>, first: bool, at: Instant, set: &mut dyn FnMut(Outgoing)) {
        if self.demand_done.as_ref().is_some_and(|done| Arc::ptr_eq(done, demand)) {
            return;
        }
        let mut changed = differing(&self.demand, demand, &Selection::all());
        let current = self.demand_allowance.filter(|(ends, _)| at < *ends);
        let (ends, left) = current.unwrap_or((at + DEMAND_PERIOD, DEMAND_LIMIT));
        let fits = first || changed.len() <= left;
        if !fits {
            let size = |key: &_| (self.demand.get(key).unwrap_or(&0.0) - demand.get(key).unwrap_or(&0.0)).abs();
            // The bits of a non-negative float have its order.
            changed.sort_by_cached_key(|key| std::cmp::Reverse(size(key).to_bits()));
            changed.truncate(left);
        }
        self.demand_done = fits.then(|| demand.clone());
        self.demand_allowance = Some((ends, left.saturating_sub(changed.len())));
        for key in changed {
            let rate = demand.get(&key).copied();
            put(&mut self.demand, key.clone(), rate);
            let body = rate.map(|requests_per_second| Body::Demand(proto::Demand { requests_per_second }));
            set(self.outgoing(Key::Demand(key.0, key.1), body));
        }
    }

    fn publish_records(&mut self, set: &mut dyn FnMut(Outgoing)) {
        let Some(records) = &mut self.records else { return };
        let published = self.versions.records().filter_map(|(key, _)| match key {
            Key::Record(name) => Some((**name).clone()),
            _ => None,
        });
        let entries = records.read(|topics, changed| match changed.keys() {
            Some(names) => topics.entries(names.iter().cloned()),
            None => topics.entries(topics.names().chain(published).collect::<BTreeSet<_>>()),
        });
        for proto::TopicEntry { topic, key, mut payload } in entries {
            if let Some(large) = payload.take_if(|payload| payload.len() > MAX_RECORD || key.len() > MAX_RECORD_KEY) {
                tracing::warn!(topic, key, bytes = large.len(), "a record is too large to be gossiped; leaving it out");
            }
            let key = Key::record(topic, key);
            if payload.is_some() || self.versions.get(&key).is_some() {
                set(self.outgoing(key, payload.map(Body::Record)));
            }
        }
    }

    /// Updates the `changed` services of `published`, and returns those whose lists may differ.
    pub(crate) fn refresh(
        &self,
        published: &mut Published,
        services: &LocalServices,
        mut changed: Selection<ServiceId>,
    ) -> Selection<ServiceId> {
        if (published.epoch, published.synced) != (self.publisher.epoch, services.synced) {
            (published.epoch, published.synced, changed) = (self.publisher.epoch, services.synced, Selection::all());
        }
        let entry = |id: &ServiceId| {
            let newest = self.versions.by_zone(id, COUNTS).map(|(_, held)| held.version.sequence);
            Some((services.services.get(id)?.clone(), newest.max().unwrap_or_default()))
        };
        match changed.keys() {
            Some(ids) => ids.iter().for_each(|id| drop(put(&mut published.services, id.clone(), entry(id)))),
            None => {
                published.services = services.services.keys().filter_map(|id| Some((id.clone(), entry(id)?))).collect()
            }
        }
        changed
    }

    /// The body to publish for a key. For a recovering locality it includes the time since it became ready again. That
    /// age is not republished as time passes: receivers keep counting.
    fn aged(&mut self, key: &Key, before: Option<&Body>, now: Option<&Body>, at: Instant) -> Option<Body> {
        let ready = |body: Option<&Body>| matches!(body, Some(Body::Counts(counts)) if counts.ready > 0);
        let is_terminating = matches!(now, Some(Body::Counts(counts)) if counts.draining == counts.total);
        match (ready(before), ready(now)) {
            _ if now.is_none() || is_terminating => drop(self.lost.remove(key)),
            (true, false) => drop(self.lost.insert(key.clone(), None)),
            (false, true) => {
                if let Some(back) = self.lost.get_mut(key) {
                    *back = Some(at);
                }
            }
            _ => {}
        }
        let mut now = now.cloned();
        if let Some(Body::Counts(counts)) = &mut now {
            let age = self.lost.get(key).copied().flatten().map(|back| at.saturating_duration_since(back));
            counts.recovering_millis = age.and_then(|age| u64::try_from(age.as_millis()).ok());
        }
        now
    }

    /// The localities that have been ready again for the default hold-down and ramp.
    fn recovered(&self, at: Instant) -> impl Iterator<Item = (Key, ServiceId)> {
        let Failback { ramp, hold_down } = Failback::default();
        let back = self.lost.iter().filter_map(|(key, back)| Some((key, (*back)?)));
        let recovered = back.filter(move |(_, back)| at.saturating_duration_since(*back) >= hold_down + ramp);
        recovered.filter_map(|(key, _)| Some((key.clone(), service_of_counts(key)?.clone())))
    }

    /// Builds the next value for `key`. A `body` of `None` gives a tombstone.
    fn outgoing(&mut self, key: Key, body: Option<Body>) -> Outgoing {
        if let Some(before) = self.versions.get(&key) {
            self.sum.remove(&key, before.version.sequence);
        }
        let is_there = body.is_some();
        let value = self.value(body.unwrap_or(Body::Removed(proto::Removed {})));
        if is_there {
            self.sum.add(&key, self.sequence);
        }
        self.versions.put(&key, is_there.then(|| Held { version: version(&value), raw: &[], live: true }));
        Outgoing { key, value }
    }

    fn value(&mut self, body: Body) -> proto::Value {
        self.sequence += 1;
        proto::Value {
            format: FORMAT,
            publisher: Some(self.publisher),
            sequence: self.sequence,
            body: Some(body),
            signature: bytes::Bytes::new(),
        }
    }
}

fn about(local: &Local, nacked: u32, build: Option<proto::Build>) -> Body {
    let role = |role| match role {
        Role::Leader => proto::Role::Leader,
        Role::Voter => proto::Role::Voter,
        Role::Learner => proto::Role::Learner,
    };
    let policy =
        local.policy.map(|PolicyStanding { revision, role: is }| proto::Policy { revision, role: role(is).into() });
    Body::About(proto::About {
        topology_hash: local.topology_hash,
        policy,
        failed: local.failed,
        nacked: Some(nacked),
        build,
    })
}

fn export(export: &Export) -> proto::Export {
    let port = |port: &ExportedPort| proto::ExportedPort {
        number: port.number.into(),
        name: port.name.clone(),
        protocol: port.protocol.clone(),
        app_protocol: port.app_protocol.clone(),
    };
    proto::Export {
        since_seconds: export.since,
        headless: export.headless,
        affinity_seconds: export.affinity,
        ports: export.ports.iter().map(port).collect(),
    }
}

/// The values to publish for a service, if it exists.
fn values(service: Option<&Arc<LocalService>>, exports: &BTreeMap<ServiceId, Export>) -> BTreeMap<Key, Body> {
    let mut values = BTreeMap::new();
    let Some(service) = service else { return values };
    let id = &service.id;
    let ports = service.ports.iter();
    let ports = ports.map(|port| proto::Port { number: port.number.into(), name: port.name.clone() }).collect();
    let mut ports = proto::Ports { ports, export: exports.get(id).map(export) };
    // Clients need the ports; the export is for ServiceImports alone.
    if ports.encoded_len() > MAX_BODY_LEN {
        ports.export = None;
    }
    // A value too large to gossip must not be counted either, or no receiver would ever match the inventory. Endpoint
    // counts are still published, for clusters that hold the service's list.
    if ports.encoded_len() <= MAX_BODY_LEN {
        values.insert(Key::Ports(id.clone()), Body::Ports(ports));
    }
    for (zone, counts) in service.counts_by_zone() {
        let capacity = service.capacity_of(counts);
        let EndpointCounts { total, ready, draining, ready_weight } = counts;
        let counts = proto::Counts { total, ready, draining, ready_weight, capacity, recovering_millis: None };
        values.insert(Key::Counts(id.clone(), zone.clone()), Body::Counts(counts));
    }
    values
}

/// Forms that take a whole snapshot.
#[cfg(test)]
impl Publisher {
    fn send_all(&mut self, local: &Local, at: Instant, set: &mut dyn FnMut(Outgoing)) {
        let (changed, demand) = (&Selection::all(), &Arc::new(local.demand.clone()));
        self.publish(&State { local, services: &local.services, changed, demand, nacked: local.nacked }, at, set);
    }

    pub(crate) fn update(&mut self, local: &Local) -> Vec<Outgoing> {
        let mut outgoing = Vec::new();
        self.send_all(local, Instant::now(), &mut |value| outgoing.push(value));
        outgoing
    }

    pub(crate) fn published(&self, local: &Local) -> Published {
        let mut published = Published::default();
        self.refresh(&mut published, &local.services, Selection::all());
        published
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use portolan_topology::service::{Endpoint, Health, Port};

    use super::*;
    use crate::gossip::state::{GossipState, Incoming};
    use crate::gossip::value::encode;

    /// The published ports of an exported service with one TCP port and `udp` UDP ports.
    fn published_ports(udp: u16) -> proto::Ports {
        let id: ServiceId = "turn.media".parse().unwrap();
        let port = |number: u16, protocol: &str| ExportedPort {
            number,
            name: Some(format!("port-{number}")),
            protocol: protocol.to_owned(),
            app_protocol: None,
        };
        let ports = [port(80, "TCP")].into_iter().chain((1000..1000 + udp).map(|number| port(number, "UDP")));
        let export = Export { since: 1, headless: false, affinity: None, ports: ports.collect() };
        let service = LocalService {
            id: id.clone(),
            ports: vec![Port { number: 80, name: None }],
            endpoints: [(80, Default::default())].into(),
            capacity: None,
            warmup: None,
        };
        let services = LocalServices { synced: true, services: [(id.clone(), Arc::new(service))].into() };
        let exports = Arc::new([(id, export)].into());
        let local = Local { services: Arc::new(services), exports, ..Local::default() };
        let mut publisher = Publisher::new(proto::Publisher { epoch: u64::MAX, incarnation: u64::MAX });
        let outgoing = publisher.update(&local);
        for Outgoing { key, value } in &outgoing {
            encode(key, value).unwrap();
        }
        let ports = outgoing.into_iter().find_map(|outgoing| match outgoing.value.body {
            Some(Body::Ports(ports)) => Some(ports),
            _ => None,
        });
        ports.unwrap()
    }

    #[test]
    fn an_export_that_is_too_long_does_not_take_the_service_with_it() {
        assert_eq!(published_ports(10).export.unwrap().ports.len(), 11);
        let long = published_ports(500);
        assert_eq!((long.ports.len(), long.export), (1, None));
    }

    #[test]
    fn a_recovered_locality_publishes_its_recovery_age_and_the_end_of_the_recovery() {
        let local = |ready: u8| {
            let endpoint = |n: u8| Endpoint {
                address: ([10, 0, 0, n], 80).into(),
                weight: NonZeroU32::MIN,
                health: if n < ready { Health::Ready } else { Health::NotReady },
                shard: None,
            };
            let service = LocalService {
                id: "turn.media".parse().unwrap(),
                ports: vec![Port { number: 80, name: None }],
                endpoints: [(80, [(None, (0..2).map(endpoint).collect())].into())].into(),
                capacity: None,
                warmup: None,
            };
            let services = [(service.id.clone(), Arc::new(service))].into();
            Local { services: Arc::new(LocalServices { synced: true, services }), ..Local::default() }
        };
        let mut publisher = Publisher::new(proto::Publisher { epoch: 1, incarnation: 1 });
        let start = Instant::now();
        for (seconds, ready, expected) in [
            (0, 0, vec![None]),
            // Ready for the first time: it was not lost.
            (10, 2, vec![None]),
            (20, 0, vec![None]),
            (30, 1, vec![Some(0)]),
            (60, 1, vec![]),
            (70, 2, vec![Some(40_000)]),
            (119, 2, vec![]),
            (120, 2, vec![None]),
            (200, 2, vec![]),
        ] {
            let (at, mut ages) = (start + Duration::from_secs(seconds), Vec::new());
            assert_eq!(publisher.is_due(at), seconds == 120);
            publisher.send_all(&local(ready), at, &mut |outgoing| {
                if let Some(Body::Counts(counts)) = outgoing.value.body {
                    ages.push(counts.recovering_millis);
                }
            });
            assert_eq!(ages, expected, "after {seconds} s");
        }
    }

    #[test]
    fn a_locality_whose_endpoints_all_terminated_is_not_recovering() {
        let mut publisher = Publisher::new(proto::Publisher { epoch: 1, incarnation: 1 });
        let counts = |ready, draining| Body::Counts(proto::Counts { total: 2, ready, draining, ..<_>::default() });
        let (key, now) = (Key::Counts("turn.media".parse().unwrap(), None), Instant::now());
        publisher.aged(&key, Some(&counts(2, 0)), Some(&counts(0, 2)), now);
        assert_eq!(publisher.aged(&key, Some(&counts(0, 2)), Some(&counts(2, 0)), now), Some(counts(2, 0)));
    }

    #[test]
    fn a_zone_is_counted_by_the_port_with_the_most_ready_endpoints() {
        let id: ServiceId = "turn.media".parse().unwrap();
        let zone = |name: &str, ready: u8, total: u8| {
            let endpoint = |n: u8| Endpoint {
                address: ([10, 0, 0, n], 80).into(),
                weight: NonZeroU32::MIN,
                health: if n < ready { Health::Ready } else { Health::NotReady },
                shard: None,
            };
            (name.parse().ok(), (0..total).map(endpoint).collect::<Vec<_>>())
        };
        let first = [zone("b", 1, 5), zone("c", 2, 2)].into();
        let second = [zone("a", 10, 10), zone("b", 3, 3)].into();
        let service = LocalService {
            id: id.clone(),
            ports: [80, 90].map(|number| Port { number, name: None }).into(),
            endpoints: [(80, first), (90, second)].into(),
            capacity: None,
            warmup: None,
        };
        let services = LocalServices { synced: true, services: [(id.clone(), Arc::new(service))].into() };
        let local = Local { services: Arc::new(services), ..Local::default() };
        let (mut publisher, mut seen) =
            (Publisher::new(proto::Publisher { epoch: 1, incarnation: 1 }), GossipState::default());
        for Outgoing { key, value } in publisher.update(&local) {
            seen.apply(Incoming { key, raw: value.encode_to_vec().into(), value });
        }
        let counts: Vec<_> = seen.counts(&id).map(|(_, _, counts)| (counts.ready, counts.total)).collect();
        assert_eq!(counts, [(10, 10), (3, 5), (2, 2)]);
        assert_eq!(seen.stamp(&id), Some(publisher.published(&local).stamp(&id)), "its lists are believed");
    }

    #[test]
    fn ports_that_are_too_many_are_left_out_and_the_others_agree_on_the_rest() {
        let service = |name: &str, ports: u16| {
            let ports = (1..=ports).map(|number| Port { number, name: Some(format!("port-{number}")) });
            let service = LocalService {
                id: name.parse().unwrap(),
                ports: ports.collect(),
                endpoints: [(1, [(None, Vec::new())].into())].into(),
                capacity: None,
                warmup: None,
            };
            (service.id.clone(), Arc::new(service))
        };
        let mut publisher = Publisher::new(proto::Publisher { epoch: 1, incarnation: 1 });
        let mut seen = GossipState::default();
        let turn: ServiceId = "turn.media".parse().unwrap();
        for ports in [1, 1000, 2] {
            let services = [service("small.media", 1), service("turn.media", ports)].into();
            let services = Arc::new(LocalServices { synced: true, services });
            let local = Local { services, ..Local::default() };
            for Outgoing { key, value } in publisher.update(&local) {
                encode(&key, &value).unwrap();
                let raw = value.encode_to_vec().into();
                seen.apply(Incoming { key, value, raw });
            }
            assert!(seen.agrees(), "with {ports} ports");
            let there = |name: &str| seen.get(&Key::Ports(name.parse().unwrap())).is_some();
            assert_eq!((there("small.media"), there("turn.media")), (true, ports < 1000));
            assert_eq!(seen.stamp(&turn), Some(publisher.published(&local).stamp(&turn)), "its lists are believed");
        }
    }

    #[test]
    fn a_burst_of_demand_is_spread_out_with_the_largest_changes_first() {
        let local = |factor: f64| {
            let series = |n: u32| ((format!("s{n}.shop").parse().unwrap(), None), factor * f64::from(n));
            let services = Arc::new(LocalServices { synced: true, ..LocalServices::default() });
            Local { services, demand: (1..=250).map(series).collect(), ..Local::default() }
        };
        let (mut publisher, start) = (Publisher::new(proto::Publisher { epoch: 1, incarnation: 1 }), Instant::now());
        let mut publish = |factor, periods: u32| {
            let (at, mut rates) = (start + DEMAND_PERIOD * periods, Vec::new());
            publisher.send_all(&local(factor), at, &mut |outgoing| {
                if let Some(Body::Demand(demand)) = outgoing.value.body {
                    rates.push(demand.requests_per_second / factor);
                }
            });
            (rates.len(), rates.into_iter().fold(0.0, f64::max), publisher.is_due(at))
        };
        assert_eq!(publish(1.0, 0), (250, 250.0, false), "the first inventory covers everything");
        assert_eq!(publish(2.0, 1), (100, 250.0, true));
        assert_eq!(publish(2.0, 1), (0, 0.0, true));
        assert_eq!(publish(2.0, 2), (100, 150.0, true));
        assert_eq!(publish(2.0, 3), (50, 50.0, false));
    }
}
