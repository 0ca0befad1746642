//! The endpoint list cache: wanted, received and stored lists, and the snapshot for the rest of the control plane.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use envoy_types::pb::envoy::service::discovery::v3::Resource;
use portolan_topology::changes::{Selection, differing, put};
use portolan_topology::names::{ClusterName, RegionName, ServiceId, ServicePort};
use portolan_topology::service::Health;
use prost::Message;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::time::Instant;

use super::held::{Gossiped, HeldList};
use super::resource::{self, List, Origin};
use super::subscribe::{ListEvent, Response, Subscriptions, Update};
use crate::addressing::{Family, RemoteHosts};
use crate::error::StartError;
use crate::gossip::key::Key;
use crate::gossip::state::{GossipState, GossipStates};
use crate::model::{RemoteList, Wanted};
use crate::proto;
use crate::proto::value::Body;
use crate::store::{Record, Records};

const FORMAT: u32 = 1;
const RECORDS: &str = "lists/";
/// How long an unwanted list is kept, because clients reconnect one by one after a restart.
const UNWANTED: Duration = Duration::from_secs(600);

/// A list's cluster and service port.
pub(crate) type ListKey = (ClusterName, ServicePort);

/// All lists of other clusters.
pub(crate) struct Lists {
    held: BTreeMap<ListKey, Entry>,
    wanted: Wanted,
    /// The region of every other cluster.
    regions: BTreeMap<ClusterName, RegionName>,
    subscriptions: Subscriptions,
    /// Whether this replica subscribes to the other clusters. Only the publisher does.
    subscribing: bool,
    /// The clusters whose source lists no endpoint at all.
    empty: BTreeSet<ClusterName>,
    unsaved: BTreeSet<ListKey>,
    /// The lists that have changed since the last snapshot.
    changed: BTreeSet<ListKey>,
    /// [`Lists::tick`] has nothing to do before this time.
    due: Option<Instant>,
}

struct Entry {
    list: HeldList,
    /// The version of the last resource received.
    version: String,
    /// Since when no client has wanted it.
    unwanted: Option<Instant>,
    /// Whether no list has been received for it since the start.
    from_disk: bool,
}

impl Entry {
    /// When a last-resort endpoint expires, or the list is dropped.
    fn due(&self) -> Option<Instant> {
        self.list.next().into_iter().chain(self.unwanted.map(|since| since + UNWANTED)).min()
    }
}

impl Lists {
    /// Loads the stored lists, which are served immediately.
    pub(crate) fn load(records: &Records, subscriptions: Subscriptions, now: Instant) -> Result<Self, StartError> {
        let mut lists = Self {
            held: BTreeMap::new(),
            wanted: Wanted::new(),
            regions: BTreeMap::new(),
            subscriptions,
            subscribing: false,
            empty: BTreeSet::new(),
            unsaved: BTreeSet::new(),
            changed: BTreeSet::new(),
            due: None,
        };
        for (record, bytes) in records.all(RECORDS)? {
            let cluster = record.strip_prefix(RECORDS).and_then(|rest| ClusterName::new(rest.split_once('/')?.0).ok());
            match (cluster, read(&bytes)) {
                (Some(cluster), Ok((port, list, version))) => {
                    let entry = Entry { list: HeldList::stored(list), version, unwanted: Some(now), from_disk: true };
                    lists.put(&(cluster, port), entry);
                }
                (None, _) => {}
                (_, Err(error)) => tracing::warn!(record, error, "ignoring an unreadable record in the data directory"),
            }
        }
        lists.unsaved.clear();
        Ok(lists)
    }

    /// Replaces the set of wanted lists.
    pub(crate) fn want(&mut self, wanted: Wanted, gossip: &GossipStates, now: Instant) {
        let changed = differing(&std::mem::replace(&mut self.wanted, wanted), &self.wanted, &Selection::all());
        for cluster in self.regions.keys().cloned().collect::<Vec<_>>() {
            self.review(&cluster, changed.clone(), gossip.get(&cluster), now);
        }
    }

    /// Enables or disables the subscriptions to other clusters.
    pub(crate) fn set_subscribing(&mut self, subscribing: bool, gossip: &GossipStates, now: Instant) {
        if subscribing && !self.subscribing {
            self.held.values_mut().for_each(|entry| entry.list.forget_unconfirmed_absence());
        }
        self.subscribing = subscribing;
        for cluster in self.regions.keys().cloned().collect::<Vec<_>>() {
            self.gossip_changed(&cluster, gossip.get(&cluster), &Selection::all(), now);
        }
    }

    /// The last received state of the selected lists. One that is not held is absent: a follower may still have it, and it
    /// is never subscribed again if its port is gone. The follower keeps it until gossip confirms that.
    pub(crate) fn received(&self, lists: &Wanted) -> Vec<ListEvent> {
        let mut received = Vec::new();
        for (port, regions) in lists {
            for (cluster, _) in self.regions.iter().filter(|(_, region)| regions.contains(region)) {
                let entry = self.held.get(&(cluster.clone(), port.clone()));
                let list = entry.and_then(|entry| Some((entry.list.received()?.to_list(), entry.version.clone())));
                received.push(ListEvent { cluster: cluster.clone(), port: port.clone(), list });
            }
        }
        received
    }

    /// Adds the lists that are held to `wanted`.
    pub(crate) fn add_held(&self, wanted: &mut Wanted) {
        for (cluster, port) in self.held.keys() {
            if let Some(region) = self.regions.get(cluster) {
                wanted.entry(port.clone()).or_default().insert(region.clone());
            }
        }
    }

    /// The cluster of each list that was read from disk, and has been neither received nor removed since.
    pub(crate) fn only_from_disk(&self) -> impl Iterator<Item = &ClusterName> {
        let stored = self.held.iter().filter(|(_, entry)| entry.from_disk && !entry.list.is_removed());
        stored.map(|((cluster, _), _)| cluster)
    }

    /// The cluster and epoch of each list.
    pub(crate) fn epochs(&self) -> impl Iterator<Item = (&ClusterName, u64)> {
        self.held.iter().map(|((cluster, _), entry)| (cluster, entry.list.list().stamp.version.epoch))
    }

    fn is_wanted(&self, cluster: &ClusterName, port: &ServicePort) -> bool {
        self.wanted.get(port).zip(self.regions.get(cluster)).is_some_and(|(regions, region)| regions.contains(region))
    }

    /// Decides whether to subscribe to each of `ports` in `cluster`. A list is subscribed if it is wanted and its port
    /// is gossiped, or if it is held, wanted or not: the next client must not get a stale list.
    fn review(&mut self, cluster: &ClusterName, ports: Vec<ServicePort>, gossip: Option<&GossipState>, now: Instant) {
        let mut lists = Vec::new();
        for port in ports {
            let (wanted, key) = (self.is_wanted(cluster, &port), (cluster.clone(), port));
            let mut subscribed = wanted && gossip.is_some_and(|gossip| has_port(gossip, &key.1));
            if let Some(entry) = self.held.get_mut(&key) {
                entry.unwanted = if wanted { None } else { entry.unwanted.or(Some(now)) };
                self.due = self.due.into_iter().chain(entry.due()).min();
                subscribed = true;
            }
            lists.push((key.1, subscribed && self.subscribing));
        }
        self.subscriptions.update(cluster, lists, |port| {
            let entry = self.held.get(&(cluster.clone(), port.clone()))?;
            let first = entry.list.list().shared.endpoints.values().flatten().next();
            Some((entry.version.clone(), first.map(|endpoint| Family::of(endpoint.address.ip()))))
        });
    }

    /// Sets the other clusters and their regions, and drops the rest. Their records stay, as the topology may be fixed.
    pub(crate) fn follow(&mut self, regions: BTreeMap<ClusterName, RegionName>) {
        let gone = self.held.extract_if(.., |(cluster, _), _| !regions.contains_key(cluster));
        self.changed.extend(gone.map(|(key, _)| key));
        self.subscriptions.retain(|cluster| regions.contains_key(cluster));
        self.regions = regions;
    }

    /// Resolves a response into full lists. A list whose patch does not apply is requested again.
    pub(crate) fn resolve(&self, Response { cluster, updates }: Response) -> Vec<ListEvent> {
        let resolve = |(port, update): (ServicePort, Update)| {
            let list = match update {
                Update::Whole(list, version) => Some((list, version)),
                Update::Patch(patch, version) => {
                    let base = self.held.get(&(cluster.clone(), port.clone())).and_then(|entry| entry.list.received());
                    let Some(list) = base.and_then(|base| patch.apply(&base.shared.endpoints, &version)) else {
                        self.subscriptions.renew(&cluster, port);
                        return None;
                    };
                    Some((list, version))
                }
                Update::Removed => None,
            };
            Some(ListEvent { cluster: cluster.clone(), port, list })
        };
        updates.into_iter().filter_map(resolve).collect()
    }

    /// Applies a cluster's update of one list.
    pub(crate) fn receive(&mut self, event: ListEvent, gossip: Option<&GossipState>, now: Instant) {
        let ListEvent { cluster, port, list } = event;
        let wanted = self.is_wanted(&cluster, &port);
        let gossiped = gossiped(gossip, &port);
        let key = (cluster, port);
        if list.is_none() && !self.held.contains_key(&key) {
            return;
        }
        let mut entry = self.held.remove(&key).unwrap_or_else(|| Entry {
            list: HeldList::new(),
            version: String::new(),
            unwanted: (!wanted).then_some(now),
            from_disk: false,
        });
        match list {
            Some((list, version)) => {
                entry.from_disk = false;
                entry.list.receive(list);
                entry.version = version;
            }
            None => {
                entry.list.absent();
                entry.version.clear();
            }
        }
        entry.list.evaluate(gossiped, now);
        self.put(&key, entry);
    }

    /// Handles new gossiped state for these `services` of `cluster`: a list may now be trusted, or become available.
    pub(crate) fn gossip_changed(
        &mut self,
        cluster: &ClusterName,
        gossip: Option<&GossipState>,
        services: &Selection<ServiceId>,
        now: Instant,
    ) {
        let mut ports = BTreeSet::new();
        match services.keys() {
            Some(services) => {
                for service in services {
                    let [first, last] = [u16::MIN, u16::MAX].map(|port| ServicePort { service: service.clone(), port });
                    ports.extend(self.wanted.range(&first..=&last).map(|(port, _)| port.clone()));
                    let held = self.held.range((cluster.clone(), first)..=(cluster.clone(), last));
                    ports.extend(held.map(|((_, port), _)| port.clone()));
                }
            }
            None => {
                let held = self.held.keys().filter(|(of, _)| of == cluster).map(|(_, port)| port);
                ports.extend(held.chain(self.wanted.keys()).cloned().chain(self.subscriptions.of(cluster)));
            }
        }
        ports.iter().for_each(|port| self.evaluate(&(cluster.clone(), port.clone()), gossip, now));
        self.review(cluster, ports.into_iter().collect(), gossip, now);
    }

    /// Sets the clusters whose source lists no endpoint at all.
    pub(crate) fn set_empty(&mut self, clusters: BTreeSet<ClusterName>) {
        for cluster in clusters.symmetric_difference(&self.empty) {
            self.changed.extend(self.held.keys().filter(|(of, _)| of == cluster).cloned());
        }
        self.empty = clusters;
    }

    /// Expires last-resort endpoints and long-unwanted lists. Returns whether any list was dropped.
    pub(crate) fn tick(&mut self, clusters: &GossipStates, now: Instant) -> bool {
        if self.due.is_none_or(|due| now < due) {
            return false;
        }
        let before = self.held.len();
        let due = self.held.iter().filter(|(_, entry)| entry.due().is_some_and(|at| at <= now));
        for (key, unwanted) in due.map(|(key, entry)| (key.clone(), entry.unwanted)).collect::<Vec<_>>() {
            if unwanted.is_some_and(|since| now >= since + UNWANTED) {
                self.held.remove(&key);
                self.unsaved.insert(key.clone());
                self.changed.insert(key.clone());
            } else {
                self.evaluate(&key, clusters.get(&key.0), now);
            }
            self.review(&key.0, vec![key.1], clusters.get(&key.0), now);
        }
        self.due = self.held.values().filter_map(Entry::due).min();
        self.held.len() < before
    }

    /// Whether a list has changed since the last [`Lists::update_snapshot`].
    pub(crate) fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Updates `hosts`, and returns the services that differ. Call it before [`Lists::update_snapshot`].
    pub(crate) fn update_hosts(&self, hosts: &mut RemoteHosts) -> Selection<ServiceId> {
        let differs = |key: &&ListKey| {
            let now = self.held.get(*key).map(|entry| entry.list.list().hosts.clone()).filter(|now| !now.is_empty());
            put(hosts, (*key).clone(), now.clone()) != now
        };
        self.changed.iter().filter(differs).map(|(_, port)| port.service.clone()).collect()
    }

    /// Updates `snapshot`, which the rest of the control plane sees, and returns the lists that differ.
    pub(crate) fn update_snapshot(&mut self, snapshot: &mut BTreeMap<ListKey, Arc<RemoteList>>) -> Vec<ListKey> {
        let differs = |key: &ListKey| {
            let list = self.held.get(key).map(|entry| entry.list.snapshot(self.empty.contains(&key.0)));
            let differs = snapshot.get(key) != list.as_ref();
            if differs {
                put(snapshot, key.clone(), list);
            }
            differs
        };
        std::mem::take(&mut self.changed).into_iter().filter(differs).collect()
    }

    /// The records that are out of date, as they are to be written.
    pub(crate) fn unsaved(&mut self) -> (BTreeSet<ListKey>, Vec<Record>) {
        let unsaved = std::mem::take(&mut self.unsaved);
        let record = |(cluster, port): &ListKey| format!("{RECORDS}{cluster}/{}-{}", port.service, port.port);
        let bytes = |key: &ListKey| {
            let entry = self.held.get(key)?;
            let origin = Origin { region: self.regions.get(&key.0).cloned(), cluster: key.0.clone() };
            let mut resource = resource::encode(&key.1, &entry.list.list().to_list(), &origin);
            // Keep the version, which suppresses a resend, only if the stored list is exactly the one received.
            resource.version = if entry.list.is_as_received() { entry.version.clone() } else { String::new() };
            Some(proto::StoredList { format: FORMAT, resource: resource.encode_to_vec().into() }.encode_to_vec())
        };
        let records = unsaved.iter().map(|key| (record(key), bytes(key))).collect();
        (unsaved, records)
    }

    /// Marks `lists` as unsaved again after a failed write.
    pub(crate) fn save_again(&mut self, lists: BTreeSet<ListKey>) {
        self.unsaved.extend(lists);
    }

    /// Up to `count` of a cluster's endpoints, at random; ready ones if there are any.
    pub(crate) fn sample(&self, cluster: &ClusterName, count: usize, rng: &mut StdRng) -> Vec<SocketAddr> {
        let lists = self.held.iter().filter(|((of, _), _)| of == cluster).map(|(_, entry)| entry.list.list());
        let all: Vec<_> = lists.flat_map(|list| list.shared.endpoints.values().flatten()).collect();
        let ready = all.iter().filter(|endpoint| endpoint.health == Health::Ready);
        let mut ready: BTreeSet<_> = ready.map(|endpoint| endpoint.address).collect();
        if ready.is_empty() {
            ready = all.iter().map(|endpoint| endpoint.address).collect();
        }
        let addresses: Vec<_> = ready.into_iter().collect();
        addresses.sample(rng, count).copied().collect()
    }

    fn evaluate(&mut self, key: &ListKey, gossip: Option<&GossipState>, now: Instant) {
        if let Some(mut entry) = self.held.remove(key) {
            if entry.list.evaluate(gossiped(gossip, &key.1), now) {
                self.put(key, entry);
            } else {
                self.held.insert(key.clone(), entry);
            }
        }
    }

    fn put(&mut self, key: &ListKey, entry: Entry) {
        self.changed.insert(key.clone());
        self.unsaved.insert(key.clone());
        if !entry.list.is_gone() {
            self.due = self.due.into_iter().chain(entry.due()).min();
            self.held.insert(key.clone(), entry);
        }
    }
}

fn gossiped(gossip: Option<&GossipState>, port: &ServicePort) -> Gossiped {
    Gossiped {
        stamp: gossip.filter(|gossip| has_port(gossip, port)).and_then(|gossip| gossip.stamp(&port.service)),
        complete: gossip.is_some_and(GossipState::complete),
    }
}

fn has_port(gossip: &GossipState, port: &ServicePort) -> bool {
    let Some(Body::Ports(ports)) = gossip.get(&Key::Ports(port.service.clone())) else { return false };
    ports.ports.iter().any(|there| there.number == u32::from(port.port))
}

fn read(bytes: &[u8]) -> Result<(ServicePort, List, String), String> {
    let stored = proto::StoredList::decode(bytes).map_err(|error| error.to_string())?;
    if stored.format != FORMAT {
        return Err(format!("it has format {}; this version reads {FORMAT}", stored.format));
    }
    let resource = Resource::decode(stored.resource).map_err(|error| error.to_string())?;
    let (port, list) = resource::decode(&resource).map_err(|error| error.to_string())?;
    Ok((port, list, resource.version))
}
