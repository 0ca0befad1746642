//! Holds the demand of names whose calls find no endpoint. Clients do not report such calls, so an outage would look like a lull.
//!
//! Replicas share what they know, because a client's subscription and its reports may reach different ones, and because its
//! replica may be lost during the outage.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use portolan_core::catalog::call::names::{CalledName, NameRate};
use portolan_core::catalog::served::NameScope;
use portolan_federation::exchange::Exchange;
use portolan_topology::names::{NodeName, ServiceId, ZoneName};
use portolan_xds::lrs::demand::{DemandKey, Meter, RECALL, Rates};
use serde::{Deserialize, Serialize};

/// The topic, and its only key.
const TOPIC: &str = "held-demand";
/// A service without any pod counts as called if it had calls this recently. It may have been scaled to zero for being idle.
const JUST_CALLED: Duration = Duration::from_secs(5);
/// How long demand stays held after an outage, until reports show it again.
const FIRST_REPORTS: Duration = Duration::from_secs(3);
/// How long the clients of a lost replica get to subscribe at another.
const RECONNECT: Duration = Duration::from_secs(30);

pub(crate) type Name = (ServiceId, NameScope);
/// The subscribed names whose calls find no endpoint, each with its port number if known, and whether it has any pod.
pub(crate) type Stranded = BTreeSet<(Name, Option<u16>, bool)>;
/// The estimated calls per second that fail, for each name whose demand is held.
pub(crate) type Failing = BTreeMap<Name, f64>;

/// What a replica tells the others.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Shared {
    stranded: Stranded,
    /// Each held rate, and the part of it that reports do not show.
    held: Vec<(DemandKey, f64, f64)>,
    /// The held rates by name, without the calls that go on.
    names: Vec<(DemandKey<CalledName>, f64)>,
}

/// The calls to one name, and the lost replica that held them before, if any.
type Part = (DemandKey<CalledName>, Option<NodeName>);

pub(super) struct Held {
    exchange: Exchange,
    /// Each rate and when it expires.
    rates: BTreeMap<Part, (f64, Duration)>,
    /// The sums of `rates`.
    names: Rates<CalledName>,
    own: Shared,
    others: BTreeMap<NodeName, (Bytes, Shared)>,
}

fn name((service, _, scope): &DemandKey) -> Name {
    (service.clone(), *scope)
}

/// Whether the calls from `zone` to a `name` of the same service count in the demand of `key`.
fn is_in(key: &DemandKey, zone: &Option<ZoneName>, name: &CalledName) -> bool {
    key.1 == *zone && key.2 == name.scope && name.pod_in.is_none()
}

/// A port without a number may be any.
fn may_be_same(a: Option<u16>, b: Option<u16>) -> bool {
    a.zip(b).is_none_or(|(a, b)| a == b)
}

/// Raises `rates` to those that are `held`.
pub(super) fn at_least<'a, N: Ord + Clone + 'a>(
    mut rates: Rates<N>,
    held: impl Iterator<Item = (&'a DemandKey<N>, f64)>,
) -> Rates<N> {
    for (key, held) in held {
        let rate = rates.entry(key.clone()).or_default();
        *rate = rate.max(held);
    }
    rates
}

impl Held {
    pub(super) fn new(exchange: Exchange) -> Self {
        Self { exchange, rates: BTreeMap::new(), names: Rates::new(), own: Shared::default(), others: BTreeMap::new() }
    }

    /// The least demand that this replica publishes.
    pub(super) fn rates(&self) -> impl Iterator<Item = (&DemandKey, f64)> {
        self.own.held.iter().map(|(key, rate, _)| (key, *rate))
    }

    /// The rates that this replica holds, by name.
    pub(super) fn names(&self) -> &Rates<CalledName> {
        &self.names
    }

    /// Whether `name` is a Pod's, and this replica holds the calls to the same port of its service.
    pub(super) fn covers_pod(&self, (service, zone, name): &DemandKey<CalledName>) -> bool {
        let of_service = (service.clone(), zone.clone(), CalledName { pod_in: None, ..name.clone() });
        name.pod_in.is_some() && self.names.contains_key(&of_service)
    }

    /// The demand for each name of `service`: what `meter` has, or more if that is held.
    pub(super) fn demand_for(&self, meter: &Meter<CalledName>, service: &ServiceId) -> impl Iterator<Item = NameRate> {
        let metered = meter.demand_for(service).map(|(zone, name, rate)| ((service.clone(), zone, name), rate));
        at_least(metered.collect(), self.of(service)).into_iter().map(|((_, zone, name), rate)| (zone, name, rate))
    }

    /// The part of that for which `meter` has no calls at all.
    pub(super) fn stranded(&self, meter: &Meter<CalledName>, service: &ServiceId) -> Vec<NameRate> {
        let held = self.of(service).map(|((_, zone, name), rate)| (zone.clone(), name.clone(), rate));
        held.filter(|(zone, name, _)| meter.demand_for(service).all(|it| (&it.0, &it.1) != (zone, name))).collect()
    }

    fn of<'a>(&'a self, service: &'a ServiceId) -> impl Iterator<Item = (&'a DemandKey<CalledName>, f64)> {
        let later = self.names.range((service.clone(), None, NameScope::Federation.into())..);
        later.take_while(move |(key, _)| key.0 == *service).map(|(key, rate)| (key, *rate))
    }

    /// For the whole cluster.
    pub(super) fn failing(&self) -> Failing {
        let mut failing = Failing::new();
        for (key, _, rate) in self.others.values().map(|(_, it)| it).chain([&self.own]).flat_map(|it| &it.held) {
            *failing.entry(name(key)).or_default() += rate;
        }
        failing
    }

    /// Takes this replica's `stranded` names and its `reported` rates. Returns whether [`Held::rates`] has changed.
    pub(super) fn step(
        &mut self,
        stranded: Stranded,
        (meter, names): (&Meter, &Meter<CalledName>),
        reported: &Rates,
        now: Duration,
    ) -> bool {
        self.follow_replicas(now);
        let all = BTreeSet::from_iter(self.others.values().flat_map(|(_, it)| &it.stranded).chain(&stranded));
        let mut ports: BTreeMap<&Name, Vec<Option<u16>>> = BTreeMap::new();
        for (name @ (service, scope), port, has_pods) in all {
            ports.entry(name).or_default().push(*port);
            let within = if *has_pods { RECALL } else { JUST_CALLED };
            for (key, rate) in meter.recent(service, within, now).filter(|(key, _)| key.2 == *scope) {
                let named =
                    BTreeMap::from_iter(names.recent(service, within, now).filter(|(it, _)| is_in(key, &it.1, &it.2)));
                // After a change of route, the same calls are recent under two names.
                let scale = (rate / named.values().sum::<f64>()).min(1.0);
                for (key, rate) in named.into_iter().filter(|(it, _)| may_be_same(it.2.port, *port)) {
                    self.rates.entry((key.clone(), None)).or_insert((scale * rate, now));
                }
            }
        }
        let mut sums = Rates::new();
        self.names.clear();
        self.rates.retain(|(key @ (service, zone, name), _), (rate, until)| {
            if ports.get(&(service.clone(), name.scope)).into_iter().flatten().any(|it| may_be_same(*it, name.port)) {
                *until = now + FIRST_REPORTS;
            }
            if now < *until {
                *sums.entry((service.clone(), zone.clone(), name.scope)).or_default() += *rate;
                *self.names.entry(key.clone()).or_default() += *rate;
            }
            now < *until
        });
        // The calls to the service's other ports go on, and count as they are now.
        for (key, sum) in &mut sums {
            for (zone, name, rate) in names.demand_for(&key.0) {
                if is_in(key, &zone, &name) && !self.names.contains_key(&(key.0.clone(), zone, name)) {
                    *sum += rate;
                }
            }
        }
        let has_changed = !self.rates().eq(sums.iter().map(|(key, rate)| (key, *rate)));
        let unreported = |(key, rate): (DemandKey, f64)| {
            let failing = (rate - reported.get(&key).unwrap_or(&0.0)).max(0.0);
            (key, rate, failing)
        };
        let own = Shared {
            stranded,
            held: sums.into_iter().map(unreported).collect(),
            names: Vec::from_iter(self.names.clone()),
        };
        if own != self.own {
            let payload = serde_json::to_vec(&own).ok().filter(|_| own != Shared::default());
            self.exchange.share_edits(TOPIC, vec![(TOPIC.to_owned(), payload.map(Bytes::from))]);
            self.own = own;
        }
        has_changed
    }

    /// Reads what the other replicas share. Those that remain divide the held demand of one that is lost.
    fn follow_replicas(&mut self, now: Duration) {
        let (shared, mut before) = (self.exchange.shared().borrow().clone(), std::mem::take(&mut self.others));
        for (node, payload) in shared.topic(TOPIC).filter_map(|(node, entries)| Some((node, entries.get(TOPIC)?))) {
            let known = before.remove(node).filter(|(known, _)| known == payload);
            let (payload, theirs) =
                known.unwrap_or_else(|| (payload.clone(), serde_json::from_slice(payload).unwrap_or_default()));
            // It was only cut off.
            theirs.names.iter().for_each(|(key, _)| _ = self.rates.remove(&(key.clone(), Some(node.clone()))));
            self.others.insert(node.clone(), (payload, theirs));
        }
        let remaining = 1.0 + shared.owners().count() as f64;
        for (node, (_, theirs)) in before.into_iter().filter(|(node, _)| !shared.contains(node)) {
            for (key, rate) in theirs.names {
                self.rates.insert((key, Some(node.clone())), (rate / remaining, now + RECONNECT));
            }
        }
    }
}
