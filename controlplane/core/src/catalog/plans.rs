//! The plans in effect, with indexes of the remote endpoint lists that they need, their next timers and their duplicate
//! addresses. All are updated incrementally, so that a change does not scan all plans. Pure.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use portolan_federation::model::Wanted;
use portolan_topology::changes::Selection;
use portolan_topology::flat_map::FlatMap;
use portolan_topology::names::{ClusterName, Locality, RegionName, ServiceId, ServicePort};
use portolan_topology::plan::{Paced, Plan};
use tokio::sync::watch;

use super::core::Key;
use super::distinct::Duplicate;
use super::model::ServedService;
use super::ramp::{Ramp, Ramps};
use super::served::NameScope;
use super::standby_set;

/// A plan and the answer that is served from it.
///
/// A new plan has its ramp state whole, and a stored one as a [`Ramp`].
#[derive(Clone)]
pub(super) struct Planned<P = Ramp> {
    /// A hash of the plan that `paced` is moving toward.
    pub(super) target: u64,
    pub(super) paced: P,
    /// When it must be planned again even if nothing changes.
    pub(super) wake: Option<Duration>,
    pub(super) served: Arc<ServedService>,
    /// `None` if there are none.
    pub(super) exceptions: Option<Box<Exceptions>>,
    /// The regions that are served, and how many others have endpoints.
    pub(super) regions: Selection<RegionName>,
    pub(super) further_regions: usize,
    /// Whether queries are left unanswered, because required endpoints are missing and the timeout has not passed.
    pub(super) unanswered: bool,
}

/// What few plans have.
#[derive(Clone, PartialEq)]
pub(super) struct Exceptions {
    pub(super) duplicates: Vec<Duplicate>,
    /// The localities whose endpoints have not arrived.
    pub(super) waiting: BTreeSet<Locality>,
    /// The other ports whose lists it needs.
    pub(super) other_ports: BTreeSet<u16>,
}

static NONE: Exceptions = Exceptions { duplicates: Vec::new(), waiting: BTreeSet::new(), other_ports: BTreeSet::new() };

impl Exceptions {
    pub(super) fn if_any(self) -> Option<Box<Self>> {
        (self != NONE).then(|| Box::new(self))
    }
}

impl<P> Planned<P> {
    pub(super) fn exceptions(&self) -> &Exceptions {
        self.exceptions.as_deref().unwrap_or(&NONE)
    }
}

impl Planned<Paced> {
    /// The plan that is served once all endpoint lists have arrived.
    pub(super) fn expected(&self) -> Plan {
        standby_set::trim(&self.paced.plan, |locality| self.regions.contains(&locality.region))
    }

    /// The form in which it is stored.
    pub(super) fn compact(self, shared: &mut Ramps) -> Planned {
        let Self { target, paced, wake, served, exceptions, regions, further_regions, unanswered } = self;
        let mut paced = Ramp::new(paced, Some(served.clone()));
        paced.share(target, shared);
        Planned { target, paced, wake, served, exceptions, regions, further_regions, unanswered }
    }
}

impl Planned {
    /// Whether a locality of `cluster` has a share.
    pub(super) fn sends_to(&self, cluster: &ClusterName) -> bool {
        self.paced.localities().any(|(_, entry)| entry.share > 0.0 && entry.locality.cluster == *cluster)
    }
}

/// The plans of all subscribed queries.
pub(super) struct Plans {
    /// The local cluster, whose endpoints need no list.
    cluster: ClusterName,
    plans: HashMap<ServiceId, FlatMap<Key, Box<Planned>>>,
    /// The plans that have a timer, ordered by its deadline.
    wakes: BTreeSet<(Duration, Key)>,
    /// The plans that have duplicate addresses.
    with_duplicates: HashSet<Key>,
    /// The lists that plans need: since when, and from which regions.
    needed: HashMap<ServicePort, (Duration, Selection<RegionName>)>,
    /// The needed lists as published to the tasks that fetch them, without and with their regions.
    wanted: watch::Sender<BTreeSet<ServicePort>>,
    wanted_from: watch::Sender<Wanted>,
    /// The lists whose changes have not been published to `wanted` and `wanted_from`.
    unpublished: Vec<ServicePort>,
}

impl Plans {
    /// An empty set of plans for the control plane of `cluster`.
    pub(super) fn new(cluster: ClusterName) -> Self {
        Self {
            cluster,
            plans: HashMap::new(),
            wakes: BTreeSet::new(),
            with_duplicates: HashSet::new(),
            needed: HashMap::new(),
            wanted_from: watch::Sender::default(),
            wanted: watch::Sender::default(),
            unpublished: Vec::new(),
        }
    }

    pub(super) fn get(&self, key: &Key) -> Option<&Planned> {
        self.plans.get(&key.service)?.get(key).map(Box::as_ref)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Key, &Planned)> {
        self.plans.values().flatten().map(|(key, planned)| (key, &**planned))
    }

    pub(super) fn with_duplicates(&self) -> impl Iterator<Item = (&Key, &Planned)> {
        self.with_duplicates.iter().filter_map(|key| Some((key, self.get(key)?)))
    }

    /// The lists that plans need: the watched ports, as far as their numbers are known.
    pub(super) fn wanted(&self) -> watch::Receiver<BTreeSet<ServicePort>> {
        self.wanted.subscribe()
    }

    pub(super) fn wanted_from(&self) -> watch::Receiver<Wanted> {
        self.wanted_from.subscribe()
    }

    /// Since when some plan has needed the lists of `port`.
    pub(super) fn wanted_since(&self, port: &ServicePort) -> Option<Duration> {
        self.needed.get(port).map(|(since, _)| *since)
    }

    /// The plans that change with time.
    pub(super) fn moving(&self) -> impl Iterator<Item = &Key> {
        self.wakes.iter().map(|(_, key)| key)
    }

    /// When the first plan is due.
    pub(super) fn next_wake(&self) -> Option<Duration> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Adds or replaces a plan. Call [`Plans::publish_wanted`] afterward to publish the lists that it needs.
    pub(super) fn insert(&mut self, key: Key, planned: Planned, now: Duration) {
        for list in needed_lists(&self.cluster, &key, &planned) {
            let (_, regions) = self.needed.entry(list.clone()).or_insert_with(|| (now, Selection::default()));
            if regions.add(&planned.regions) {
                self.unpublished.push(list);
            }
        }
        if planned.exceptions().duplicates.is_empty() {
            self.with_duplicates.remove(&key);
        } else {
            self.with_duplicates.insert(key.clone());
        }
        let wake = planned.wake;
        let of_service = self.plans.entry(key.service.clone()).or_default();
        let before = of_service.insert(key.clone(), Box::new(planned)).and_then(|before| before.wake);
        if before == wake {
            return;
        }
        if let Some(before) = before {
            self.wakes.remove(&(before, key.clone()));
        }
        if let Some(wake) = wake {
            self.wakes.insert((wake, key));
        }
    }

    /// Publishes all newly needed lists in one update, because each update wakes the tasks that fetch them.
    pub(super) fn publish_wanted(&mut self) {
        if !self.unpublished.is_empty() {
            let regions =
                self.unpublished.iter().filter_map(|list| Some((list.clone(), self.needed.get(list)?.1.clone())));
            self.wanted_from.send_modify(|wanted| wanted.extend(regions));
            self.wanted.send_if_modified(|wanted| {
                self.unpublished.drain(..).fold(false, |new, list| wanted.insert(list) | new)
            });
        }
    }

    /// Returns the services that have a due plan, and clears those timers. A plan that no query resolves to is not
    /// recomputed, and would otherwise stay due forever.
    pub(super) fn take_due(&mut self, now: Duration) -> BTreeSet<ServiceId> {
        let mut services = BTreeSet::new();
        while self.next_wake().is_some_and(|at| at <= now)
            && let Some((_, key)) = self.wakes.pop_first()
        {
            if let Some(planned) = self.plans.get_mut(&key.service).and_then(|plans| plans.get_mut(&key)) {
                planned.wake = None;
            }
            services.insert(key.plan.service);
        }
        services
    }

    /// Removes and returns the `unused` plans. Unlike other updates, this scans all plans.
    pub(super) fn take_unused(&mut self, unused: Vec<Key>) -> Vec<(Key, Box<Planned>)> {
        let take = |key: Key| {
            let planned = self.plans.get_mut(&key.service)?.remove(&key)?;
            planned.wake.into_iter().for_each(|wake| _ = self.wakes.remove(&(wake, key.clone())));
            self.with_duplicates.remove(&key);
            Some((key, planned))
        };
        let unused = unused.into_iter().filter_map(take).collect();
        self.plans.retain(|_, plans| !plans.is_empty());
        self.plans.shrink_to(2 * self.plans.len());
        self.needed.shrink_to(2 * self.needed.len());
        let mut needed = Wanted::new();
        for (key, planned) in self.iter() {
            for list in needed_lists(&self.cluster, key, planned) {
                needed.entry(list).or_default().add(&planned.regions);
            }
        }
        self.needed.retain(|port, (_, regions)| needed.get(port).inspect(|now| regions.clone_from(now)).is_some());
        self.wanted.send_if_modified(|wanted| {
            let before = wanted.len();
            wanted.retain(|port| needed.contains_key(port));
            wanted.len() < before
        });
        self.wanted_from.send_if_modified(|wanted| std::mem::replace(wanted, needed) != *wanted);
        unused
    }
}

/// The endpoint lists that a plan in the control plane of `cluster` needs.
fn needed_lists<'a>(
    cluster: &ClusterName,
    key: &'a Key,
    planned: &'a Planned,
) -> impl Iterator<Item = ServicePort> + use<'a> {
    let needs_any = key.scope == NameScope::Federation || key.client.cluster != *cluster;
    let ports = std::iter::once(&key.port).chain(&planned.exceptions().other_ports).filter(move |_| needs_any);
    ports.map(|port| ServicePort { service: key.service.clone(), port: *port })
}
