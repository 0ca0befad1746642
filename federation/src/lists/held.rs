//! The emptiness guard: decides how a newer version of an endpoint list replaces the held one. Pure.
//!
//! A list is trusted, whatever its size, if its publisher's source was synced and its stamp matches the gossiped state.
//! Any other may add endpoints but not remove them. Endpoints removed in bulk stay briefly as a last resort.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::names::ZoneName;
use portolan_topology::service::{Endpoint, EndpointsByZone, Health};
use tokio::time::Instant;

use super::resource::List;
use crate::addressing::Hosts;
use crate::gossip::value::ServiceStamp;
use crate::model::RemoteList;

/// How long endpoints that were removed in bulk are kept.
pub(crate) const LAST_RESORT: Duration = Duration::from_secs(60);

/// The gossiped state of a list's service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Gossiped {
    /// The stamp of its endpoint counts; `None` if there are none, or the service lacks the list's port.
    pub(crate) stamp: Option<ServiceStamp>,
    /// Whether the cluster's gossiped state is complete, so that missing counts really do not exist.
    pub(crate) complete: bool,
}

/// The publisher's last response for a list.
#[derive(Debug, Clone, PartialEq)]
enum Received {
    /// Nothing since this process started.
    Nothing,
    List(Arc<Kept>),
    /// The list does not exist.
    Absent,
}

/// A [`List`] whose endpoints the rest of the control plane shares.
#[derive(Debug, PartialEq)]
pub(crate) struct Kept {
    pub(crate) shared: Arc<RemoteList>,
    pub(crate) stamp: ServiceStamp,
    pub(crate) hosts: Hosts,
}

impl Kept {
    fn new(List { synced, stamp, mut endpoints, hosts }: List) -> Arc<Self> {
        // The allocator would not move a vector that only shrinks a little.
        endpoints.values_mut().filter(|it| it.capacity() > it.len()).for_each(|it| *it = it.to_vec());
        let version = (stamp.version.epoch, stamp.version.sequence);
        let shared = Arc::new(RemoteList { synced, version, endpoints, last_resort: BTreeSet::new() });
        Arc::new(Self { shared, stamp, hosts })
    }

    pub(crate) fn to_list(&self) -> List {
        let (endpoints, hosts) = (self.shared.endpoints.clone(), self.hosts.clone());
        List { synced: self.shared.synced, stamp: self.stamp, endpoints, hosts }
    }
}

/// One list of another cluster.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct HeldList {
    received: Received,
    /// The list in use.
    list: Arc<Kept>,
    /// The endpoints that were removed in bulk, and when each expires.
    leaving: BTreeMap<(Option<ZoneName>, Endpoint), Instant>,
}

impl HeldList {
    /// A list for which nothing has been received.
    pub(crate) fn new() -> Self {
        Self { received: Received::Nothing, list: Kept::new(List::default()), leaving: BTreeMap::new() }
    }

    /// A list loaded from disk.
    pub(crate) fn stored(list: List) -> Self {
        Self { list: Kept::new(list), ..Self::new() }
    }

    /// The publisher sent `list`.
    pub(crate) fn receive(&mut self, list: List) {
        // A publisher with an older epoch may still be sending over its own connection.
        if list.stamp.version.epoch >= self.list.stamp.version.epoch {
            self.received = Received::List(Kept::new(list));
        }
    }

    /// Records the publisher's report that the list does not exist.
    pub(crate) fn absent(&mut self) {
        self.received = Received::Absent;
    }

    /// Offers the list in use again, unless gossip has confirmed its absence. A new publisher asks the cluster itself.
    pub(crate) fn forget_unconfirmed_absence(&mut self) {
        if self.received == Received::Absent && !self.is_removed() {
            self.received = Received::Nothing;
        }
    }

    /// The last list received, or the one from disk. `None` if the publisher reported that it does not exist.
    pub(crate) fn received(&self) -> Option<&Kept> {
        match &self.received {
            Received::Nothing => Some(&self.list),
            Received::List(list) => Some(list),
            Received::Absent => None,
        }
    }

    /// Updates the list in use from the last response, as far as the gossiped state allows. Returns whether it changed.
    /// Call it again when the gossiped state changes, and at [`HeldList::next`].
    pub(crate) fn evaluate(&mut self, gossiped: Gossiped, now: Instant) -> bool {
        let leaving_before = self.leaving.len();
        self.leaving.retain(|_, until| *until > now);
        let mut changed = self.leaving.len() != leaving_before;
        let (list, trusted) = match &self.received {
            Received::Nothing => return changed,
            Received::List(list) => (
                list.to_list(),
                list.shared.synced
                    && gossiped.stamp.unwrap_or_default().count == list.stamp.count
                    && (gossiped.stamp.map(|stamp| stamp.version) == Some(list.stamp.version)
                        || (gossiped.stamp.is_none() && gossiped.complete)),
            ),
            Received::Absent => {
                let list = List { endpoints: EndpointsByZone::default(), ..self.list.to_list() };
                (list, gossiped.complete && gossiped.stamp.is_none())
            }
        };
        let endpoints = if trusted {
            self.remember_bulk_removal(&list.endpoints, now);
            list.endpoints
        } else {
            merged(&self.list.shared.endpoints, list.endpoints)
        };
        self.leaving.retain(|(zone, leaving), _| !has(&endpoints, zone, leaving));
        let next = Kept::new(List { endpoints, ..list });
        changed |= next != self.list;
        self.list = match &self.received {
            Received::List(received) if *received == next => received.clone(),
            _ => next,
        };
        changed
    }

    /// When [`HeldList::evaluate`] must next run, even without new input.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.leaving.values().min().copied()
    }

    /// Whether the publisher has reported that the list does not exist, and at most last-resort endpoints are left.
    pub(crate) fn is_removed(&self) -> bool {
        self.received == Received::Absent && self.list.shared.endpoints.is_empty()
    }

    /// Whether it is removed, and no endpoints are left.
    pub(crate) fn is_gone(&self) -> bool {
        self.is_removed() && self.leaving.is_empty()
    }

    /// The list in use, without last-resort endpoints.
    pub(crate) fn list(&self) -> &Kept {
        &self.list
    }

    /// Whether the list in use is exactly the one received, so that the publisher need not resend it.
    pub(crate) fn is_as_received(&self) -> bool {
        matches!(&self.received, Received::List(received) if *received == self.list)
    }

    /// What the rest of the control plane sees. The last resort is not ready, unless its cluster's source `is_empty`, which no
    /// ordinary change causes. Those that were ready then count as terminating, so they get calls while nothing else is ready.
    pub(crate) fn snapshot(&self, is_empty: bool) -> Arc<RemoteList> {
        if self.leaving.is_empty() {
            return self.list.shared.clone();
        }
        let mut endpoints: BTreeMap<_, _> = self.list.shared.endpoints.clone().into_iter().collect();
        for (zone, endpoint) in self.leaving.keys() {
            let zone = endpoints.entry(zone.clone()).or_default();
            let at = zone.partition_point(|other| other.address < endpoint.address);
            let health = if is_empty && endpoint.health == Health::Ready { Health::Draining } else { Health::NotReady };
            zone.insert(at, Endpoint { health, ..endpoint.clone() });
        }
        let last_resort = self.leaving.keys().map(|(zone, endpoint)| (zone.clone(), endpoint.address)).collect();
        Arc::new(RemoteList { endpoints: endpoints.into(), last_resort, ..*self.list.shared })
    }

    /// Keeps removed endpoints as a last resort if more than half go at once, which may be unintended.
    fn remember_bulk_removal(&mut self, next: &EndpointsByZone, now: Instant) {
        let all =
            || self.list.shared.endpoints.iter().flat_map(|(zone, endpoints)| endpoints.iter().map(move |e| (zone, e)));
        let removed: Vec<_> = all()
            .filter(|(zone, endpoint)| !has(next, zone, endpoint))
            .map(|(zone, endpoint)| ((zone.clone(), endpoint.clone()), now + LAST_RESORT))
            .collect();
        if removed.len() * 2 > all().count() {
            self.leaving.extend(removed);
        }
    }
}

/// Whether `all` has the address of `endpoint` in `zone`.
fn has(all: &EndpointsByZone, zone: &Option<ZoneName>, endpoint: &Endpoint) -> bool {
    all.get(zone).is_some_and(|listed| listed.binary_search_by_key(&endpoint.address, |it| it.address).is_ok())
}

/// `before`, plus the additions and changes in `received`.
fn merged(before: &EndpointsByZone, received: EndpointsByZone) -> EndpointsByZone {
    let mut merged: BTreeMap<_, _> = received.into_iter().collect();
    for (zone, endpoints) in before {
        let zone = merged.entry(zone.clone()).or_default();
        for endpoint in endpoints {
            if let Err(at) = zone.binary_search_by_key(&endpoint.address, |endpoint| endpoint.address) {
                zone.insert(at, endpoint.clone());
            }
        }
    }
    merged.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::value::Version;

    const fn stamp(sequence: u64, count: u64) -> ServiceStamp {
        ServiceStamp { version: Version { epoch: 1, sequence }, count }
    }

    fn list(synced: bool, sequence: u64, hosts: &[u8]) -> List {
        let endpoint = |host: &u8| Endpoint {
            address: ([10, 0, 0, *host], 80).into(),
            weight: std::num::NonZeroU32::MIN,
            health: Health::Ready,
            shard: None,
        };
        let endpoints = (!hosts.is_empty()).then(|| (None, hosts.iter().map(endpoint).collect()));
        List {
            synced,
            stamp: stamp(sequence, hosts.len() as u64),
            endpoints: endpoints.into_iter().collect(),
            ..List::default()
        }
    }

    fn counts(sequence: u64, count: u64) -> Gossiped {
        Gossiped { stamp: Some(stamp(sequence, count)), complete: true }
    }

    const NO_COUNTS: Gossiped = Gossiped { stamp: None, complete: true };

    /// Hosts that take traffic, and those that are a last resort.
    fn hosts(held: &HeldList) -> (Vec<u8>, Vec<u8>) {
        let all: Vec<_> = held.snapshot(false).endpoints.values().flatten().cloned().collect();
        let of = |health| {
            let them = all.iter().filter(move |endpoint| endpoint.health == health);
            them.map(|endpoint| match endpoint.address.ip() {
                std::net::IpAddr::V4(ip) => ip.octets()[3],
                std::net::IpAddr::V6(_) => 0,
            })
            .collect()
        };
        (of(Health::Ready), of(Health::NotReady))
    }

    fn with(hosts: &[u8], now: Instant) -> HeldList {
        let mut held = HeldList::new();
        held.receive(list(true, 1, hosts));
        assert!(held.evaluate(counts(1, hosts.len() as u64), now));
        held
    }

    #[tokio::test]
    async fn a_trusted_list_removes_endpoints() {
        let now = Instant::now();
        let mut held = with(&[1, 2, 3], now);
        held.receive(list(true, 2, &[1, 2]));
        assert!(held.evaluate(counts(2, 2), now));
        assert_eq!(hosts(&held), (vec![1, 2], vec![]));
        assert!(!held.evaluate(counts(2, 2), now));
    }

    #[tokio::test]
    async fn any_other_list_adds_and_does_not_remove() {
        let now = Instant::now();
        for (received, gossiped, why) in [
            (list(false, 2, &[4]), counts(2, 1), "not synced"),
            (list(true, 2, &[4]), counts(1, 3), "the facts are older"),
            (list(true, 2, &[4]), counts(2, 9), "another count"),
            (list(true, 2, &[4]), NO_COUNTS, "no facts, and yet an endpoint"),
        ] {
            let mut held = with(&[1, 2, 3], now);
            held.receive(received);
            assert!(held.evaluate(gossiped, now), "{why}");
            assert_eq!(hosts(&held), (vec![1, 2, 3, 4], vec![]), "{why}");
        }
    }

    #[tokio::test]
    async fn gossip_may_arrive_after_the_list() {
        let now = Instant::now();
        let mut held = with(&[1, 2, 3], now);
        held.receive(list(true, 2, &[1, 2]));
        assert!(held.evaluate(counts(1, 3), now));
        assert_eq!(hosts(&held).0, [1, 2, 3]);
        assert!(held.evaluate(counts(2, 2), now));
        assert_eq!(hosts(&held).0, [1, 2]);
    }

    #[tokio::test]
    async fn what_is_removed_in_bulk_stays_as_a_last_resort() {
        let now = Instant::now();
        let mut held = with(&[1, 2, 3], now);
        held.receive(list(true, 2, &[]));
        assert!(held.evaluate(counts(2, 0), now));
        assert_eq!(hosts(&held), (vec![], vec![1, 2, 3]));
        // One endpoint returns before it expires.
        held.receive(list(true, 3, &[2]));
        assert!(held.evaluate(counts(3, 1), now));
        assert_eq!(hosts(&held), (vec![2], vec![1, 3]));
        assert_eq!(held.next(), Some(now + LAST_RESORT));
        assert!(held.evaluate(counts(3, 1), now + LAST_RESORT));
        assert_eq!(hosts(&held), (vec![2], vec![]));
    }

    #[tokio::test]
    async fn endpoints_replaced_while_the_replica_was_down_are_marked_last_resort() {
        let now = Instant::now();
        let mut held = HeldList::stored(list(true, 1, &[1]));
        held.receive(list(true, 9, &[2]));
        assert!(held.evaluate(counts(9, 1), now));
        assert_eq!(hosts(&held), (vec![2], vec![1]));
        let gone = std::net::SocketAddr::from(([10, 0, 0, 1], 80));
        assert_eq!(Vec::from_iter(held.snapshot(false).last_resort.clone()), [(None, gone)]);
        assert!(held.evaluate(counts(9, 1), now + LAST_RESORT));
        assert!(held.snapshot(false).last_resort.is_empty());
    }

    #[tokio::test]
    async fn absence_is_trusted_only_when_gossip_confirms_it() {
        let now = Instant::now();
        let mut held = with(&[1], now);
        held.absent();
        assert!(!held.evaluate(counts(1, 1), now));
        assert!(!held.evaluate(Gossiped { stamp: None, complete: false }, now));
        assert_eq!(hosts(&held).0, [1]);
        assert!(held.evaluate(NO_COUNTS, now) && !held.is_gone());
        assert!(held.evaluate(NO_COUNTS, now + LAST_RESORT) && held.is_gone());
    }

    #[tokio::test]
    async fn an_older_epochs_list_is_not_taken() {
        let now = Instant::now();
        let mut held = HeldList::new();
        let newer = |hosts: &[u8]| List {
            stamp: ServiceStamp { version: Version { epoch: 2, sequence: 1 }, count: 1 },
            ..list(true, 1, hosts)
        };
        held.receive(newer(&[1]));
        held.evaluate(Gossiped { stamp: Some(newer(&[1]).stamp), complete: true }, now);
        held.receive(list(true, 99, &[7, 8]));
        assert!(!held.evaluate(counts(99, 2), now));
        assert_eq!(hosts(&held).0, [1]);
    }
}
