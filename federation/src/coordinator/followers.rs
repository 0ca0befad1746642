//! The replicas that follow this one: what each needs, and the updates pending for them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use portolan_topology::names::{ClusterName, NodeName};

use crate::gossip::key::Key;
use crate::gossip::state::GossipStates;
use crate::lists::resource::Origin;
use crate::lists::subscribe::ListEvent;
use crate::model::Wanted;
use crate::nodes::frames::{self, Needs};
use crate::nodes::{ClientTotals, Outbox};
use crate::proto::follow_response::Frame;

/// The connected followers.
#[derive(Default)]
pub(super) struct Followers {
    all: BTreeMap<NodeName, Follower>,
    /// New gossip values that have not been sent yet, by cluster.
    pending: BTreeMap<ClusterName, Vec<(Key, Bytes)>>,
    /// Clusters whose full state must be sent.
    whole: BTreeSet<ClusterName>,
}

struct Follower {
    /// The id of its current stream.
    id: u64,
    outbox: Outbox,
    needs: Needs,
}

impl Followers {
    /// Registers a follower's new stream. Its previous needs apply until it sends new ones.
    pub(super) fn add(&mut self, node: NodeName, id: u64, outbox: Outbox) {
        let needs = self.all.remove(&node).map(|before| before.needs).unwrap_or_default();
        self.all.insert(node, Follower { id, outbox, needs });
    }

    /// Handles the end of a stream. Returns whether it was the replica's current stream.
    pub(super) fn remove(&mut self, node: &NodeName, id: u64) -> bool {
        let last = self.all.get(node).is_some_and(|follower| follower.id == id);
        if last {
            self.all.remove(node);
        }
        last
    }

    /// Updates a follower's needs, and returns the newly needed lists. `None` if `id` is not its current stream.
    pub(super) fn needs(&mut self, node: &NodeName, id: u64, needs: Needs) -> Option<Wanted> {
        let follower = self.all.get_mut(node).filter(|follower| follower.id == id)?;
        let grew =
            |(port, regions): &(&_, &_)| follower.needs.lists.get(port).cloned().unwrap_or_default().add(regions);
        let new = needs.lists.iter().filter(grew).map(|(port, regions)| (port.clone(), regions.clone())).collect();
        follower.needs = needs;
        Some(new)
    }

    /// The followers' names.
    pub(super) fn names(&self) -> Vec<NodeName> {
        self.all.keys().cloned().collect()
    }

    /// Adds the lists that the followers' clients want to `wanted`.
    pub(super) fn add_lists(&self, wanted: &mut Wanted) {
        for (port, regions) in self.all.values().flat_map(|follower| &follower.needs.lists) {
            wanted.entry(port.clone()).or_default().add(regions);
        }
    }

    /// Adds the lists that the followers' clients use now. With cached ones too, replicas would request them of each
    /// other for ever.
    pub(super) fn add_called(&self, wanted: &mut Wanted) {
        for Needs { lists, called, .. } in self.all.values().map(|follower| &follower.needs) {
            for (port, regions) in called.iter().filter_map(|port| lists.get_key_value(port)) {
                wanted.entry(port.clone()).or_default().add(regions);
            }
        }
    }

    /// The lists that `node`'s clients want.
    pub(super) fn lists_of(&self, node: &NodeName) -> Wanted {
        self.all.get(node).map(|follower| follower.needs.lists.clone()).unwrap_or_default()
    }

    /// Adds the followers' client totals to `total`.
    pub(super) fn add_clients(&self, total: &mut ClientTotals) {
        for ClientTotals { demand, nacked } in self.all.values().map(|follower| &follower.needs.clients) {
            for (key, rate) in demand {
                *total.demand.entry(key.clone()).or_default() += rate;
            }
            total.nacked = total.nacked.saturating_add(*nacked);
        }
    }

    /// Sends a batch to one follower. One that does not read is dropped, and resyncs on its next stream.
    pub(super) fn send(&mut self, node: &NodeName, batch: Vec<Frame>) {
        if batch.is_empty() {
            return;
        }
        if self.all.get(node).is_some_and(|follower| follower.outbox.try_send(batch).is_err()) {
            self.all.remove(node);
        }
    }

    /// Sends a batch to every follower.
    pub(super) fn send_all(&mut self, batch: &[Frame]) {
        if !batch.is_empty() {
            self.all.retain(|_, follower| follower.outbox.try_send(batch.to_vec()).is_ok());
        }
    }

    /// Sends each follower the lists in `events` that it wants. All of them come from `origin`.
    pub(super) fn send_lists(&mut self, events: &[ListEvent], origin: &Origin) {
        self.all.retain(|_, follower| {
            let wanted = events.iter().filter(|event| {
                let regions = follower.needs.lists.get(&event.port).zip(origin.region.as_ref());
                regions.is_some_and(|(regions, region)| regions.contains(region))
            });
            let batch: Vec<Frame> = wanted.map(|event| frames::list(event, origin)).collect();
            batch.is_empty() || follower.outbox.try_send(batch).is_ok()
        });
    }

    /// Queues a new value for the next batch.
    pub(super) fn queue(&mut self, cluster: &ClusterName, key: &Key, raw: &Bytes) {
        if !self.all.is_empty() {
            self.pending.entry(cluster.clone()).or_default().push((key.clone(), raw.clone()));
        }
    }

    /// Queues the cluster's full state for the next batch, because values may also have been removed.
    pub(super) fn queue_full_state(&mut self, cluster: &ClusterName) {
        if !self.all.is_empty() {
            self.whole.insert(cluster.clone());
        }
    }

    /// Takes the pending batch of gossiped state.
    pub(super) fn take_pending(&mut self, gossip: &GossipStates) -> Vec<Frame> {
        let whole = std::mem::take(&mut self.whole);
        let mut pending = std::mem::take(&mut self.pending);
        pending.retain(|cluster, _| !whole.contains(cluster));
        let whole = whole.iter().filter_map(|cluster| Some(frames::all_values(cluster, gossip.get(cluster)?)));
        whole.chain(pending.into_iter().map(|(cluster, pending)| frames::new_values(&cluster, &pending))).collect()
    }

    /// Discards the pending updates, when this replica stops publishing.
    pub(super) fn discard_pending(&mut self) {
        self.pending.clear();
        self.whole.clear();
    }
}
