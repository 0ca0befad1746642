//! The coordinator's role among its cluster's replicas: whether it publishes, what it sends to followers, and what it
//! applies from the publisher.

use std::sync::Arc;

use portolan_topology::names::NodeName;
use rand::RngExt;
use tokio::time::Instant;

use super::Coordinator;
use super::state::Transition;
use crate::lists::subscribe::Response;
use crate::liveness::LivenessReport;
use crate::model::Wanted;
use crate::nodes::frames::{self, GossipValues, Needs};
use crate::nodes::{ClientTotals, Election, PublisherUpdate, ReplicaEvent, origin_of};
use crate::proto;
use crate::proto::follow_response::Frame;

impl Coordinator {
    pub(super) fn elected(&mut self, election: Election) {
        let transition = self.role.elected(election, Instant::now(), self.rng.random());
        self.switch_role(transition);
    }

    /// Handles a report, from a peer or a replica, of a publisher of this cluster.
    pub(super) fn remembered(&mut self, publisher: proto::Publisher) {
        if publisher.epoch > 0 && !(self.role.is_publisher() && publisher == self.role.newest()) {
            self.outputs.other_publisher.send_if_modified(|known| known.replace(true) != Some(true));
        }
        if let Some(transition) = self.role.heard(publisher, Instant::now(), self.rng.random()) {
            tracing::info!(epoch = publisher.epoch, "learned of a newer publisher epoch for this cluster");
            self.writes.epoch_unsaved = true;
            self.switch_role(transition);
        }
    }

    /// Performs the effects of a change of role or epoch.
    pub(super) fn switch_role(&mut self, transition: Transition) {
        let (newest, now) = (self.role.newest(), Instant::now());
        self.shared.replicas.set_status(newest, self.role.is_publisher());
        match transition {
            Transition::Unchanged => return,
            Transition::SteppedDown => {
                tracing::info!(epoch = newest.epoch, "this replica stopped publishing and is now a follower");
                self.publication.set_publisher(None);
                self.followers.discard_pending();
            }
            Transition::TookOver(ours) => {
                tracing::info!(epoch = ours.epoch, "this replica is now the cluster's publisher");
                self.publication.set_publisher(Some(ours));
                self.detector.take_over(now);
                for node in self.followers.names() {
                    self.send_full_state(&node, now);
                }
            }
            Transition::NewEpoch(ours) => {
                tracing::info!(epoch = ours.epoch, "publishing with a new epoch");
                self.publication.set_publisher(Some(ours));
            }
        }
        self.lists.set_subscribing(self.role.is_publisher(), self.merger.gossip(), now);
        self.want();
        self.clients_changed();
    }

    pub(super) fn replica_event(&mut self, event: ReplicaEvent) {
        let now = Instant::now();
        match event {
            ReplicaEvent::Status { newest } => self.remembered(newest),
            ReplicaEvent::Update { node, update } => {
                // A superseded publisher may not know yet that it has been replaced.
                if !self.role.is_publisher() && self.shared.replicas.follows(&node, self.role.newest()) {
                    if self.role.accepted(&node) {
                        self.shared.replicas.request_resync();
                    }
                    self.take(update, now);
                } else {
                    self.role.ignored(node);
                }
            }
            ReplicaEvent::Follows { node, id, outbox } => {
                self.followers.add(node.clone(), id, outbox);
                if self.role.is_publisher() {
                    self.send_full_state(&node, now);
                }
            }
            ReplicaEvent::Needs { node, id, needs } => {
                let build = needs.build.clone();
                let Some(new) = self.followers.needs(&node, id, needs) else { return };
                self.builds.report(node.clone(), build);
                self.combine_builds();
                if self.role.is_publisher() {
                    let lists = self.list_frames(&new);
                    self.followers.send(&node, lists);
                    self.clients_changed();
                }
                self.want();
            }
            ReplicaEvent::Left { node, id } => {
                if self.followers.remove(&node, id) {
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
                if !self.detector.monitors(&cluster) {
                    return;
                }
                if whole {
                    self.reconcile(&cluster, values);
                } else {
                    values.into_iter().for_each(|value| self.apply_value(&cluster, value));
                }
            }
            PublisherUpdate::States(states) => {
                for state in states.iter().filter(|state| self.detector.monitors(&state.cluster)) {
                    self.set_lagging(&state.cluster, state.lagging.map(|lag| now.checked_sub(lag).unwrap_or(now)));
                }
                self.merger.mark_changed(self.detector.adopt(states, now));
            }
            PublisherUpdate::List(event) => {
                if self.detector.monitors(&event.cluster) {
                    let gossip = self.merger.gossip().get(&event.cluster);
                    self.lists.receive(*event, gossip, now);
                }
            }
            PublisherUpdate::Clients(clients) => {
                self.role.receive_totals(clients);
                self.clients_changed();
            }
        }
    }

    /// Call it when everything received is in the snapshot.
    pub(super) fn check_caught_up(&self) {
        let follows = || {
            let reached =
                self.shared.replicas.publisher().is_some_and(|(node, _)| self.followers.names().contains(&node));
            let is_fresh = |cluster| self.detector.is_fresh(cluster);
            self.role.has_state() && reached && !self.lists.only_from_disk().any(is_fresh)
        };
        if !*self.outputs.caught_up.borrow() && (self.role.is_publisher() || follows()) {
            self.outputs.caught_up.send_replace(true);
        }
    }

    /// Another cluster names the last publisher that it knows as soon as it is connected.
    pub(super) fn check_first_publisher(&self) {
        let others = self.detector.states();
        let is_told = || others.is_empty() || others.keys().any(|cluster| self.detector.is_fresh(cluster));
        if self.outputs.other_publisher.borrow().is_none() && is_told() {
            self.outputs.other_publisher.send_replace(Some(false));
        }
    }

    /// Sends the full state to a follower.
    fn send_full_state(&mut self, node: &NodeName, now: Instant) {
        let gossip = self.merger.gossip().iter().filter(|(cluster, _)| self.detector.monitors(cluster));
        let mut batch: Vec<Frame> = gossip.map(|(cluster, gossip)| frames::all_values(cluster, gossip)).collect();
        batch.push(self.states_frame(now));
        batch.extend(self.list_frames(&self.followers.lists_of(node)));
        batch.push(frames::clients(&self.total()));
        self.followers.send(node, batch);
    }

    /// Sends the liveness of the other clusters to all followers. Called on every `LOOK` tick.
    pub(super) fn send_liveness(&mut self, now: Instant) {
        if self.role.is_publisher() && !self.followers.names().is_empty() {
            let frame = self.states_frame(now);
            self.followers.send_all(&[frame]);
        }
    }

    /// Sends new gossip values to the followers.
    pub(super) fn send_pending(&mut self) {
        if self.role.is_publisher() {
            let pending = self.followers.take_pending(self.merger.gossip());
            self.followers.send_all(&pending);
        }
    }

    /// Takes another cluster's lists, and passes them to the followers that want them.
    pub(super) fn receive_lists(&mut self, response: Response) {
        let origin = origin_of(&self.shared.topology.borrow(), &response.cluster);
        let events = self.lists.resolve(response);
        self.followers.send_lists(&events, &origin);
        for event in events {
            self.lists.receive(event, self.merger.gossip().get(&origin.cluster), Instant::now());
        }
    }

    pub(super) fn states_frame(&self, now: Instant) -> Frame {
        let states = self.detector.states().iter().map(|(cluster, liveness)| LivenessReport {
            lagging: self.lagging_since(cluster).map(|since| now.duration_since(since)),
            ..self.detector.monitor.report_of(cluster, *liveness, now)
        });
        frames::states(&states.collect::<Vec<_>>())
    }

    fn list_frames(&self, lists: &Wanted) -> Vec<Frame> {
        let topology = self.shared.topology.borrow().clone();
        let received = self.lists.received(lists);
        received.iter().map(|event| frames::list(event, &origin_of(&topology, &event.cluster))).collect()
    }

    /// Requests the lists for the clients of all replicas. If the publisher fails, its clients reconnect here
    /// before a new one can fetch lists.
    pub(super) fn want(&mut self) {
        let mut lists = self.own_wanted.clone();
        self.followers.add_called(&mut lists);
        let mut wanted = lists.clone();
        if self.role.is_publisher() {
            self.followers.add_lists(&mut wanted);
        }
        self.lists.want(wanted, self.merger.gossip(), Instant::now());
        // The needs sent to other replicas also include lists that are already cached, for clients that may connect.
        self.lists.add_held(&mut lists);
        self.need(|needs| &mut needs.lists, lists);
        self.need(|needs| &mut needs.called, self.own_wanted.keys().cloned().collect());
    }

    /// Recomputes the cluster's client totals, after they or the publisher have changed.
    pub(super) fn clients_changed(&mut self) {
        let mut total = self.publication.own_clients();
        if self.role.is_publisher() {
            self.followers.add_clients(&mut total);
        } else if let Some(received) = self.role.received_totals() {
            total.clone_from(received);
        }
        self.need(|needs| &mut needs.clients, self.publication.own_clients());
        let ClientTotals { demand: total_demand, nacked: total_nacked } = total;
        let demand = self.outputs.demand.send_if_modified(|demand| {
            let differs = **demand != total_demand;
            if differs {
                *demand = Arc::new(total_demand);
            }
            differs
        });
        let nacked =
            self.outputs.nacked.send_if_modified(|nacked| std::mem::replace(nacked, total_nacked) != total_nacked);
        if (demand || nacked) && self.role.is_publisher() {
            self.publication.pending = true;
            if !self.followers.names().is_empty() {
                self.followers.send_all(&[frames::clients(&self.total())]);
            }
        }
    }

    /// Sends the other replicas a new `value` for one `field` of this replica's needs.
    fn need<T: PartialEq>(&self, field: fn(&mut Needs) -> &mut T, value: T) {
        self.outputs.needs.send_if_modified(|needs| {
            let field = field(Arc::make_mut(needs));
            std::mem::replace(field, value) != *field
        });
    }

    /// The client totals of the whole cluster.
    pub(super) fn total(&self) -> ClientTotals {
        ClientTotals { demand: self.outputs.demand.borrow().as_ref().clone(), nacked: *self.outputs.nacked.borrow() }
    }
}
