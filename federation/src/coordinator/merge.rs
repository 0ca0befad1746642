//! Merges gossiped values into the state of other clusters, and publishes the parts of [`Remote`](crate::model::Remote)
//! that they change.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_topology::changes::Selection;
use portolan_topology::names::{ClusterName, ServiceId};
use tokio::time::Instant;

use super::Coordinator;
use crate::gossip::key::Key;
use crate::gossip::node::Change;
use crate::gossip::state::{GossipState, Incoming};
use crate::model::Part;
use crate::proto::value::Body;
use crate::{proto, remote};

/// What has changed in one cluster since the last snapshot, besides the cluster's own fields.
#[derive(Default)]
pub(super) struct Changed {
    services: Selection<ServiceId>,
    records: Selection<Key>,
    /// Whether its state became complete or incomplete, which decides if lists without gossiped counts are trusted.
    completeness: bool,
}

impl Coordinator {
    pub(super) fn apply(&mut self, change: Change) {
        // Gossip is relayed, so it may carry state of this cluster or of one that has left the topology.
        if let Some(incoming) = change.read().filter(|_| self.states.contains_key(&change.cluster)) {
            self.apply_value(&change.cluster, incoming);
        }
    }

    pub(super) fn apply_value(&mut self, cluster: &ClusterName, mut incoming: Incoming) {
        incoming.key = self.names.share(incoming.key);
        let gossip = self.gossip.entry(cluster.clone()).or_default();
        let (key, raw) = (incoming.key.clone(), incoming.raw.clone());
        let (before, mut keys) = ((gossip.publisher(), gossip.complete()), Vec::new());
        if !gossip.apply_noting(incoming, &mut |key| keys.push(key.clone())) {
            return;
        }
        if gossip.listed().is_none() {
            // The first copy of its state is still arriving, so there is nothing to reconcile.
            self.disagree.remove(cluster);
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
        if self.publisher.is_some() {
            self.followers.queue(cluster, &key, &raw);
        }
        if let Some(unsaved) = self.unsaved.entry(cluster.clone()).or_insert_with(|| Some(BTreeMap::new())) {
            unsaved.insert(key, raw);
        }
        if about {
            self.note_publisher(cluster);
        }
    }

    /// Reconciles the gossiped state of `cluster` with `all` of its values.
    pub(super) fn reconcile(&mut self, cluster: &ClusterName, all: Vec<Incoming>) {
        if self.gossip.entry(cluster.clone()).or_default().reconcile(all) {
            if self.publisher.is_some() {
                self.followers.queue_full_state(cluster);
            }
            self.unsaved.insert(cluster.clone(), None);
            self.everything_changed(cluster);
        }
    }

    pub(super) fn everything_changed(&mut self, cluster: &ClusterName) {
        let changed = Changed { services: Selection::all(), records: Selection::all(), completeness: true };
        self.changed.insert(cluster.clone(), changed);
        self.note_publisher(cluster);
    }

    fn note_publisher(&mut self, cluster: &ClusterName) {
        let Some(gossip) = self.gossip.get(cluster) else { return };
        if let Some(publisher) = gossip.publisher() {
            self.remember(cluster, publisher);
        }
        self.monitor.reports_failure(cluster, remote::reports_failure(gossip));
    }

    /// Remembers the newest epoch of everything in the data directory, even of clusters not in the topology. A cluster
    /// that returns with an empty disk learns it and outbids it. Otherwise its state would be rejected as older.
    pub(super) fn remember_stored_epochs(&self) {
        for (cluster, epoch) in self.lists.epochs() {
            self.remember(cluster, proto::Publisher { epoch, incarnation: 0 });
        }
        // Gossiped state comes last, because only it has the incarnation.
        for (cluster, gossip) in &self.gossip {
            gossip.publisher().into_iter().for_each(|publisher| self.remember(cluster, publisher));
        }
    }

    fn remember(&self, cluster: &ClusterName, publisher: proto::Publisher) {
        let mut memory = self.memory.0.lock();
        if memory.get(cluster).is_none_or(|known| known.epoch <= publisher.epoch) {
            memory.insert(cluster.clone(), publisher);
        }
    }

    /// Updates the parts of the snapshot that have changed.
    pub(super) fn update_snapshot(&mut self) {
        let (changed, now, all) = (std::mem::take(&mut self.changed), Instant::now(), Selection::all());
        for (cluster, changed) in changed.iter().filter(|(cluster, _)| self.states.contains_key(cluster)) {
            let gossip = self.gossip.get(cluster);
            self.lists.gossip_changed(
                cluster,
                gossip,
                if changed.completeness { &all } else { &changed.services },
                now,
            );
            self.edit_status(cluster, |status| status.build = gossip.and_then(remote::build));
        }
        self.update_records(&changed);
        self.send_pending();
        self.remote.edit(|snapshot| {
            let mut parts = Vec::new();
            for (name, Changed { services, .. }) in changed {
                parts.push(Part::Cluster(name.clone()));
                let before = snapshot.clusters.remove(&name).map(Arc::unwrap_or_clone);
                let Some(state) = self.states.get(&name) else { continue };
                let nothing = GossipState::default();
                let gossip = self.gossip.get(&name).unwrap_or(&nothing);
                let mut cluster = remote::cluster(&name, before, gossip, *state, self.monitor.last_heard(&name));
                for id in services.keys().cloned().unwrap_or_else(|| remote::all_services(&cluster, gossip)) {
                    if remote::update_demand(&mut cluster, &id, gossip) {
                        parts.push(Part::Demand(name.clone(), id.clone()));
                    }
                    if remote::update_service(&mut cluster, &id, gossip, now) {
                        parts.push(Part::Service(name.clone(), id));
                    }
                }
                snapshot.clusters.insert(name, Arc::new(cluster));
            }
            let lists = self.lists.update_snapshot(&mut snapshot.lists).into_iter();
            parts.into_iter().chain(lists.map(|(cluster, port)| Part::List(cluster, port))).collect()
        });
    }

    /// Publishes the records of the other clusters, if the `changed` ones differ or a cluster has left.
    fn update_records(&mut self, changed: &BTreeMap<ClusterName, Changed>) {
        let owners = &mut self.remote_records.owners;
        let before = owners.len();
        owners.retain(|cluster, _| self.gossip.contains_key(cluster));
        let mut differs = owners.len() < before;
        for (cluster, changed) in changed {
            let Some(gossip) = self.gossip.get(cluster).filter(|gossip| gossip.publisher().is_some()) else { continue };
            differs |= !owners.contains_key(cluster);
            let topics = owners.entry(cluster.clone()).or_default();
            let Some(keys) = changed.records.keys() else {
                let all: Vec<_> = gossip.records().collect();
                differs |= topics.replace(all.iter().map(|(topic, key, payload)| (*topic, *key, payload)));
                continue;
            };
            let entries = keys.iter().filter_map(|record| {
                let Key::Record(topic, key) = record else { return None };
                let payload = if let Some(Body::Record(payload)) = gossip.get(record) { Some(payload) } else { None };
                let differs = topics.get(topic, key) != payload.as_ref();
                differs.then(|| proto::TopicEntry { topic: topic.to_string(), key: key.to_string(), payload })
            });
            let entries: Vec<_> = entries.collect();
            differs |= !entries.is_empty();
            topics.apply(entries);
        }
        if differs {
            self.shared.replicas.exchange.set_records(&self.remote_records);
        }
    }
}
