//! Merges gossiped values into the state of other clusters, and tracks the parts of [`Remote`] that they change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use portolan_topology::changes::Selection;
use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::pool::Pool;
use portolan_topology::view::Liveness;
use tokio::time::Instant;

use crate::exchange::Snapshot;
use crate::gossip::key::Key;
use crate::gossip::state::{GossipState, GossipStates, Incoming};
use crate::model::{Part, RemoteService};
use crate::proto::value::Body;
use crate::remote_state::Remote;
use crate::{proto, remote};

/// How long gossiped state may mismatch its inventory before it is reread in full. Values may be in transit.
const RECONCILE_AFTER: Duration = Duration::from_secs(2);

/// What has changed in one cluster since the last snapshot, besides the cluster's own fields.
#[derive(Default)]
struct Changed {
    services: Selection<ServiceId>,
    records: Selection<Key>,
    /// Whether its state became complete or incomplete, which decides if lists without gossiped counts are trusted.
    completeness: bool,
}

/// A value that changed a cluster's state.
pub(crate) struct Merged {
    pub(crate) key: Key,
    pub(crate) raw: Bytes,
    /// Whether the cluster's publisher, completeness or own fields changed.
    pub(crate) about: bool,
}

#[derive(Default)]
pub(crate) struct Merger {
    gossip: GossipStates,
    /// Since when a cluster's gossiped state has not matched its inventory.
    mismatched: BTreeMap<ClusterName, Instant>,
    /// Clusters whose snapshot is out of date.
    changed: BTreeMap<ClusterName, Changed>,
    records: Snapshot<ClusterName>,
    services: Pool<RemoteService>,
}

impl Merger {
    pub(crate) fn new(stored: GossipStates) -> Self {
        Self { gossip: stored, ..Self::default() }
    }

    pub(crate) fn gossip(&self) -> &GossipStates {
        &self.gossip
    }

    /// The records of the other clusters, as of the last [`Merger::update_records`].
    pub(crate) fn records(&self) -> &Snapshot<ClusterName> {
        &self.records
    }

    /// Merges a value. Returns `None` if it changed nothing.
    pub(crate) fn apply(&mut self, cluster: &ClusterName, incoming: Incoming) -> Option<Merged> {
        let gossip = self.gossip.entry(cluster.clone()).or_default();
        let (key, raw) = (incoming.key.clone(), incoming.raw.clone());
        let (before, mut keys) = ((gossip.publisher(), gossip.complete()), Vec::new());
        if !gossip.apply_noting(incoming, &mut |key| keys.push(key.clone())) {
            return None;
        }
        if gossip.listed().is_none() {
            // The first copy of its state is still arriving, so there is nothing to reconcile.
            self.mismatched.remove(cluster);
        }
        let changed = self.changed.entry(cluster.clone()).or_default();
        let new_state = before != (gossip.publisher(), gossip.complete());
        let about = new_state || keys.contains(&Key::About);
        changed.completeness |= new_state;
        for key in keys {
            match key.service() {
                Some(service) => changed.services.insert(service.clone()),
                None => key.is_record() && changed.records.insert(key),
            };
        }
        Some(Merged { key, raw, about })
    }

    /// Reconciles the state of `cluster` with `all` of its values, and returns whether that changed it.
    pub(crate) fn reconcile(&mut self, cluster: &ClusterName, all: Vec<Incoming>) -> bool {
        let changed = self.gossip.entry(cluster.clone()).or_default().reconcile(all);
        if changed {
            self.mark_all_changed(cluster);
        }
        changed
    }

    /// Compares the state of `cluster` with the inventory of `publisher`, its newest one. Returns that publisher if its
    /// full state is to be reread now.
    pub(crate) fn check_inventory(
        &mut self,
        cluster: &ClusterName,
        publisher: Option<proto::Publisher>,
        now: Instant,
    ) -> Option<proto::Publisher> {
        let gossip = self.gossip.entry(cluster.clone()).or_default();
        let publisher = publisher?;
        if gossip.agrees() && gossip.records_agree() && gossip.publisher() == Some(publisher) {
            self.mismatched.remove(cluster);
            return None;
        }
        let since = self.mismatched.entry(cluster.clone()).or_insert(now);
        if now.duration_since(*since) < RECONCILE_AFTER {
            return None;
        }
        *since = now;
        Some(publisher)
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&ClusterName) -> bool) {
        self.gossip.retain(|cluster, _| keep(cluster));
    }

    /// Marks the own fields of `clusters`, such as their liveness, as out of date in the snapshot.
    pub(crate) fn mark_changed(&mut self, clusters: Vec<ClusterName>) {
        for cluster in clusters {
            self.changed.entry(cluster).or_default();
        }
    }

    pub(crate) fn mark_all_changed(&mut self, cluster: &ClusterName) {
        let changed = Changed { services: Selection::all(), records: Selection::all(), completeness: true };
        self.changed.insert(cluster.clone(), changed);
    }

    pub(crate) fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    /// The changed clusters, each with the services whose lists must be re-evaluated; `None` for all of them.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (&ClusterName, Option<&Selection<ServiceId>>)> {
        self.changed.iter().map(|(cluster, changed)| (cluster, (!changed.completeness).then_some(&changed.services)))
    }

    /// Updates the records of the changed clusters. Returns whether any differ or a cluster has left.
    pub(crate) fn update_records(&mut self) -> bool {
        let owners = &mut self.records.owners;
        let before = owners.len();
        owners.retain(|cluster, _| self.gossip.contains_key(cluster));
        let mut differs = owners.len() < before;
        for (cluster, changed) in &self.changed {
            let Some(gossip) = self.gossip.get(cluster).filter(|gossip| gossip.publisher().is_some()) else { continue };
            differs |= !owners.contains_key(cluster);
            let topics = owners.entry(cluster.clone()).or_default();
            let Some(keys) = changed.records.keys() else {
                let all: Vec<_> = gossip.records().collect();
                differs |= topics.replace(all.iter().map(|(topic, key, payload)| (*topic, *key, payload)));
                continue;
            };
            let entries = keys.iter().filter_map(|record| {
                let Key::Record(name) = record else { return None };
                let (topic, key) = &**name;
                let payload = if let Some(Body::Record(payload)) = gossip.get(record) { Some(payload) } else { None };
                let differs = topics.get(topic, key) != payload.as_ref();
                differs.then(|| proto::TopicEntry { topic: topic.clone(), key: key.clone(), payload })
            });
            let entries: Vec<_> = entries.collect();
            differs |= !entries.is_empty();
            topics.apply(entries);
        }
        differs
    }

    /// Applies the changes to `snapshot`, clears them, and returns the parts that differ. `liveness` gives a cluster's
    /// liveness and last heartbeat, or `None` if it has left the topology.
    pub(crate) fn update_snapshot(
        &mut self,
        snapshot: &mut Remote,
        liveness: impl Fn(&ClusterName) -> Option<(Liveness, Option<Instant>)>,
        now: Instant,
    ) -> Vec<Part> {
        let mut parts = Vec::new();
        for (name, Changed { services, .. }) in std::mem::take(&mut self.changed) {
            parts.push(Part::Cluster(name.clone()));
            let before = snapshot.clusters.remove(&name).map(Arc::unwrap_or_clone);
            let Some((state, heard)) = liveness(&name) else { continue };
            let nothing = GossipState::default();
            let gossip = self.gossip.get(&name).unwrap_or(&nothing);
            let mut cluster = remote::cluster(&name, before, gossip, state, heard);
            for id in services.keys().cloned().unwrap_or_else(|| remote::all_services(&cluster, gossip)) {
                if remote::update_demand(&mut cluster, &id, gossip) {
                    parts.push(Part::Demand(name.clone(), id.clone()));
                }
                if remote::update_service(&mut cluster, &id, gossip, &mut self.services, now) {
                    parts.push(Part::Service(name.clone(), id));
                }
            }
            snapshot.clusters.insert(name, Arc::new(cluster));
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_state_is_reread_at_intervals_once_its_publisher_is_known() {
        let (mut merger, start, b) = (Merger::default(), Instant::now(), "b".parse().unwrap());
        assert_eq!(merger.check_inventory(&b, None, start), None);
        let publisher = Some(proto::Publisher { epoch: 1, incarnation: 1 });
        let reread =
            |second: &u64| merger.check_inventory(&b, publisher, start + Duration::from_secs(*second)).is_some();
        assert_eq!((5..10).filter(reread).collect::<Vec<_>>(), [7, 9]);
    }
}
