//! The coordinator's role among its cluster's replicas: whether it publishes, what it sends to followers, and what it
//! applies from the publisher.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::names::{ClusterName, NodeName};
use portolan_topology::view::Liveness;
use rand::RngExt;
use tokio::time::Instant;

use super::{Coordinator, RAISE_EVERY};
use crate::gossip::publish::Publisher;
use crate::lists::subscribe::Response;
use crate::liveness::LivenessReport;
use crate::model::Wanted;
use crate::nodes::frames::{self, GossipValues, Needs};
use crate::nodes::{ClientTotals, Election, PublisherUpdate, ReplicaEvent, origin_of};
use crate::proto;
use crate::proto::follow_response::Frame;

/// How long a silent publisher's liveness report remains in effect: longer than another replica needs to take over.
const REPORT_EXPIRES_AFTER: Duration = Duration::from_secs(20);

/// The latest state received from the publisher.
#[derive(Default)]
pub(super) struct Followed {
    states: BTreeMap<ClusterName, Liveness>,
    at: Option<Instant>,
    /// The client totals of the whole cluster.
    clients: Option<ClientTotals>,
    /// Whether its first batch has been applied.
    has_state: bool,
    /// The replicas whose updates were ignored, because they were not known to be the publisher.
    ignored: BTreeSet<NodeName>,
}

impl Followed {
    /// The publisher's liveness report on the other clusters, unless it has expired.
    pub(super) fn states(&self, now: Instant) -> Option<&BTreeMap<ClusterName, Liveness>> {
        self.at.filter(|at| now.duration_since(*at) < REPORT_EXPIRES_AFTER).map(|_| &self.states)
    }
}

impl Coordinator {
    pub(super) fn elected(&mut self, election: Election) {
        self.leadership.elected(election, Instant::now(), self.rng.random());
        self.turn();
    }

    /// Handles a report, from a peer or a replica, of a publisher of this cluster.
    pub(super) fn remembered(&mut self, publisher: proto::Publisher) {
        let before = self.leadership.newest();
        self.leadership.heard(publisher, Instant::now(), self.rng.random());
        if self.leadership.newest() != before {
            tracing::info!(epoch = publisher.epoch, "learned of a newer publisher epoch for this cluster");
            self.epoch_unsaved = true;
            // Peers may remember several old epochs, which arrive while the next one is still pending.
            if self.leadership.own_publisher().is_some() && self.raised.is_none() {
                self.duplicates.outbid(Instant::now());
            }
            self.turn();
        }
    }

    /// Handles an unexpected exit of the gossip task.
    pub(super) fn gossip_ended(&mut self) {
        self.leadership.ended(self.rng.random());
        self.turn();
    }

    /// Switches to the role and epoch that `Leadership` has decided.
    fn turn(&mut self) {
        let ours = self.leadership.own_publisher();
        let before = self.publisher.as_ref().map(Publisher::publisher);
        self.shared.replicas.set_status(self.leadership.newest(), ours.is_some());
        if ours == before {
            return;
        }
        self.publisher = ours.map(Publisher::new);
        let now = Instant::now();
        match (before, ours) {
            (_, None) => {
                tracing::info!(
                    epoch = self.leadership.newest().epoch,
                    "this replica stopped publishing and is now a follower"
                );
                self.raised = None;
                self.followers.discard_pending();
            }
            (None, Some(ours)) => {
                tracing::info!(epoch = ours.epoch, "this replica is now the cluster's publisher");
                self.raised = Some(now);
                self.monitor.resume(now);
                self.followed = Followed::default();
                for node in self.followers.names() {
                    self.send_full_state(&node, now);
                }
            }
            (Some(_), Some(ours)) => {
                tracing::info!(epoch = ours.epoch, "publishing with a new epoch");
                self.raised.get_or_insert(now + RAISE_EVERY);
            }
        }
        self.lists.set_subscribing(ours.is_some(), &self.gossip, now);
        self.want();
        self.clients_changed();
    }

    pub(super) fn replica_event(&mut self, event: ReplicaEvent) {
        let now = Instant::now();
        match event {
            ReplicaEvent::Status { newest } => self.remembered(newest),
            ReplicaEvent::Update { node, update } => {
                // A superseded publisher may not know yet that it has been replaced.
                if self.publisher.is_none() && self.shared.replicas.follows(&node, self.leadership.newest()) {
                    if self.followed.ignored.remove(&node) {
                        self.followed.has_state = false;
                        self.shared.replicas.request_resync();
                    }
                    self.take(update, now);
                } else {
                    self.followed.ignored.insert(node);
                }
            }
            ReplicaEvent::Follows { node, id, outbox } => {
                self.followers.add(node.clone(), id, outbox);
                if self.publisher.is_some() {
                    self.send_full_state(&node, now);
                }
            }
            ReplicaEvent::Needs { node, id, needs } => {
                let build = needs.build.clone();
                let Some(new) = self.followers.needs(&node, id, needs) else { return };
                self.replica_builds.insert(node.clone(), build);
                self.combine_builds();
                if self.publisher.is_some() {
                    let lists = self.list_frames(&new);
                    self.followers.send(&node, lists);
                    self.want();
                    self.clients_changed();
                }
            }
            ReplicaEvent::Left { node, id } => {
                if self.followers.remove(&node, id) && self.publisher.is_some() {
                    self.want();
                    self.clients_changed();
                }
            }
        }
    }

    /// Applies an update from the publisher.
    pub(super) fn take(&mut self, update: PublisherUpdate, now: Instant) {
        match update {
            PublisherUpdate::Gossip(GossipValues { cluster, values, whole }) => {
                if !self.states.contains_key(&cluster) {
                    return;
                }
                if whole {
                    self.reconcile(&cluster, values);
                } else {
                    values.into_iter().for_each(|value| self.apply_value(&cluster, value));
                }
            }
            PublisherUpdate::States(states) => {
                for state in states.iter().filter(|state| self.states.contains_key(&state.cluster)) {
                    self.monitor.adopt(state, now);
                    self.set_lagging(&state.cluster, state.lagging.map(|lag| now.checked_sub(lag).unwrap_or(now)));
                }
                self.followed.states = states.into_iter().map(|state| (state.cluster, state.liveness)).collect();
                self.followed.at = Some(now);
                self.evaluate(now);
            }
            PublisherUpdate::List(event) => {
                if self.states.contains_key(&event.cluster) {
                    let gossip = self.gossip.get(&event.cluster);
                    self.lists.receive(*event, gossip, now);
                }
            }
            PublisherUpdate::Clients(clients) => {
                // The client totals end the publisher's first batch.
                self.followed.has_state = true;
                self.followed.clients = Some(clients);
                self.clients_changed();
            }
        }
    }

    /// Call it when everything received is in the snapshot.
    pub(super) fn check_caught_up(&self) {
        let follows = || {
            let reached =
                self.shared.replicas.publisher().is_some_and(|(node, _)| self.followers.names().contains(&node));
            let is_fresh = |cluster| self.states.get(cluster) == Some(&Liveness::Fresh);
            self.followed.has_state && reached && !self.lists.only_from_disk().any(is_fresh)
        };
        if !*self.caught_up.borrow() && (self.publisher.is_some() || follows()) {
            self.caught_up.send_replace(true);
        }
    }

    /// Sends the full state to a follower.
    fn send_full_state(&mut self, node: &NodeName, now: Instant) {
        let gossip = self.gossip.iter().filter(|(cluster, _)| self.states.contains_key(*cluster));
        let mut batch: Vec<Frame> = gossip.map(|(cluster, gossip)| frames::all_values(cluster, gossip)).collect();
        batch.push(self.states_frame(now));
        batch.extend(self.list_frames(&self.followers.lists_of(node)));
        batch.push(frames::clients(&self.total()));
        self.followers.send(node, batch);
    }

    /// Sends the liveness of the other clusters to all followers. Called on every `LOOK` tick.
    pub(super) fn send_liveness(&mut self, now: Instant) {
        if self.publisher.is_some() && !self.followers.names().is_empty() {
            let frame = self.states_frame(now);
            self.followers.send_all(&[frame]);
        }
    }

    /// Sends new gossip values to the followers.
    pub(super) fn send_pending(&mut self) {
        if self.publisher.is_some() {
            let pending = self.followers.take_pending(&self.gossip);
            self.followers.send_all(&pending);
        }
    }

    /// Takes another cluster's lists, and passes them to the followers that want them.
    pub(super) fn receive_lists(&mut self, response: Response) {
        let origin = origin_of(&self.shared.topology.borrow(), &response.cluster);
        let events = self.lists.resolve(response);
        self.followers.send_lists(&events, &origin);
        for event in events {
            self.lists.receive(event, self.gossip.get(&origin.cluster), Instant::now());
        }
    }

    pub(super) fn states_frame(&self, now: Instant) -> Frame {
        let states = self.states.iter().map(|(cluster, liveness)| LivenessReport {
            lagging: self.lagging_since(cluster).map(|since| now.duration_since(since)),
            ..self.monitor.report_of(cluster, *liveness, now)
        });
        frames::states(&states.collect::<Vec<_>>())
    }

    fn list_frames(&self, lists: &Wanted) -> Vec<Frame> {
        let topology = self.shared.topology.borrow().clone();
        let received = self.lists.received(lists);
        received.iter().map(|event| frames::list(event, &origin_of(&topology, &event.cluster))).collect()
    }

    /// Requests the lists for this replica's clients and, on the publisher, for those of all replicas.
    pub(super) fn want(&mut self) {
        let mut wanted = self.own_wanted.clone();
        if self.publisher.is_some() {
            self.followers.add_lists(&mut wanted);
        }
        self.lists.want(wanted, &self.gossip, Instant::now());
        // The needs sent to other replicas also include lists that are already cached, for clients that may connect.
        let mut lists = self.own_wanted.clone();
        self.lists.add_held(&mut lists);
        self.need(|needs| &mut needs.lists, lists);
    }

    /// Recomputes the cluster's client totals, after they or the publisher have changed.
    pub(super) fn clients_changed(&mut self) {
        let mut total = self.own_clients();
        match (&self.publisher, &self.followed.clients) {
            (Some(_), _) => self.followers.add_clients(&mut total),
            (None, Some(followed)) => total.clone_from(followed),
            (None, None) => {}
        }
        self.need(|needs| &mut needs.clients, self.own_clients());
        let ClientTotals { demand: total_demand, nacked: total_nacked } = total;
        let demand = self.demand.send_if_modified(|demand| {
            let differs = **demand != total_demand;
            if differs {
                *demand = Arc::new(total_demand);
            }
            differs
        });
        let nacked = self.nacked.send_if_modified(|nacked| std::mem::replace(nacked, total_nacked) != total_nacked);
        if (demand || nacked) && self.publisher.is_some() {
            self.republish = true;
            let frame = frames::clients(&self.total());
            self.followers.send_all(&[frame]);
        }
    }

    /// Sends the other replicas a new `value` for one `field` of this replica's needs.
    fn need<T: PartialEq>(&self, field: fn(&mut Needs) -> &mut T, value: T) {
        self.needs.send_if_modified(|needs| {
            let field = field(Arc::make_mut(needs));
            std::mem::replace(field, value) != *field
        });
    }

    /// The client totals of this replica.
    fn own_clients(&self) -> ClientTotals {
        ClientTotals { demand: self.local.demand.clone(), nacked: self.local.nacked }
    }

    /// The client totals of the whole cluster.
    pub(super) fn total(&self) -> ClientTotals {
        ClientTotals { demand: self.demand.borrow().as_ref().clone(), nacked: *self.nacked.borrow() }
    }
}
