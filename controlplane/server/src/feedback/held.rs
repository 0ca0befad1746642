//! Holds the demand of names whose calls find no endpoint. Clients do not report such calls, so an outage would look like a lull.
//!
//! Replicas share what they know, because a client's subscription and its reports may reach different ones, and because its
//! replica may be lost during the outage.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use portolan_core::catalog::served::NameScope;
use portolan_federation::exchange::Exchange;
use portolan_topology::names::{NodeName, ServiceId};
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
/// The subscribed names whose calls find no endpoint, each with whether it has any pod.
pub(crate) type Stranded = BTreeSet<(Name, bool)>;
/// The estimated calls per second that fail, for each name whose demand is held.
pub(crate) type Failing = BTreeMap<Name, f64>;

/// What a replica tells the others.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Shared {
    stranded: Stranded,
    /// Each held rate, and the part of it that reports do not show.
    held: Vec<(DemandKey, f64, f64)>,
}

pub(super) struct Held {
    exchange: Exchange,
    /// Each rate and when it expires, by the lost replica that it was taken over from, if any.
    rates: BTreeMap<(DemandKey, Option<NodeName>), (f64, Duration)>,
    own: Shared,
    others: BTreeMap<NodeName, (Bytes, Shared)>,
}

fn name((service, _, scope): &DemandKey) -> Name {
    (service.clone(), *scope)
}

impl Held {
    pub(super) fn new(exchange: Exchange) -> Self {
        Self { exchange, rates: BTreeMap::new(), own: Shared::default(), others: BTreeMap::new() }
    }

    /// The least demand that this replica publishes.
    pub(super) fn rates(&self) -> impl Iterator<Item = (&DemandKey, f64)> {
        self.own.held.iter().map(|(key, rate, _)| (key, *rate))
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
    pub(super) fn step(&mut self, stranded: Stranded, meter: &Meter, reported: &Rates, now: Duration) -> bool {
        self.follow_replicas(now);
        let all = BTreeSet::from_iter(self.others.values().flat_map(|(_, it)| &it.stranded).chain(&stranded));
        for ((service, scope), has_pods) in &all {
            let recent = meter.recent(service, if *has_pods { RECALL } else { JUST_CALLED }, now);
            for (key, rate) in recent.filter(|(key, _)| key.2 == *scope) {
                self.rates.entry((key.clone(), None)).or_insert((rate, now));
            }
        }
        let names = BTreeSet::from_iter(all.into_iter().map(|(name, _)| name));
        let mut sums = Rates::new();
        self.rates.retain(|(key, _), (rate, until)| {
            if names.contains(&name(key)) {
                *until = now + FIRST_REPORTS;
            }
            if now < *until {
                *sums.entry(key.clone()).or_default() += *rate;
            }
            now < *until
        });
        let has_changed = !self.rates().eq(sums.iter().map(|(key, rate)| (key, *rate)));
        let unreported = |(key, rate): (DemandKey, f64)| {
            let failing = (rate - reported.get(&key).unwrap_or(&0.0)).max(0.0);
            (key, rate, failing)
        };
        let own = Shared { stranded, held: sums.into_iter().map(unreported).collect() };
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
            theirs.held.iter().for_each(|(key, ..)| _ = self.rates.remove(&(key.clone(), Some(node.clone()))));
            self.others.insert(node.clone(), (payload, theirs));
        }
        let remaining = 1.0 + shared.owners().count() as f64;
        for (node, (_, theirs)) in before.into_iter().filter(|(node, _)| !shared.contains(node)) {
            for (key, rate, _) in theirs.held {
                self.rates.insert((key, Some(node.clone())), (rate / remaining, now + RECONNECT));
            }
        }
    }
}
