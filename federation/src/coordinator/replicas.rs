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
use crate::liveness::StateOf;
use crate::model::Wanted;
use crate::nodes::frames::{self, FactsOf, Needs};
use crate::nodes::{Election, NodeEvent, OfClients, Told, place_of};
use crate::proto;
use crate::proto::follow_response::Frame;

/// How long a silent publisher's liveness report remains in effect: longer than another replica needs to take over.
const STANDS: Duration = Duration::from_secs(20);

/// The latest state received from the publisher.
#[derive(Default)]
pub(super) struct Followed {
    states: BTreeMap<ClusterName, Liveness>,
    at: Option<Instant>,
    /// The client totals of the whole cluster.
    clients: Option<OfClients>,
    /// Whether its first batch has been applied.
    has_state: bool,
    /// The replicas whose updates were ignored, because they were not known to be the publisher.
    ignored: BTreeSet<NodeName>,
}

impl Followed {
    /// The publisher's liveness report on the other clusters, unless it has expired.
    pub(super) fn states(&self, now: Instant) -> Option<&BTreeMap<ClusterName, Liveness>> {
        self.at.filter(|at| now.duration_since(*at) < STANDS).map(|_| &self.states)
    }
}

impl Coordinator {
    pub(super) fn elected(&mut self, election: Election) {
        self.tenure.elected(election, Instant::now(), self.rng.random());
        self.turn();
    }

    /// Handles a report, from a peer or a replica, of a publisher of this cluster.
    pub(super) fn remembered(&mut self, publisher: proto::Publisher) {
        let before = self.tenure.newest();
        self.tenure.heard(publisher, Instant::now(), self.rng.random());
        if self.tenure.newest() != before {
            tracing::info!(epoch = publisher.epoch, "learned of a newer publisher epoch for this cluster");
            self.epoch_unsaved = true;
            // Peers may remember several old epochs, which arrive while the next one is still pending.
            if self.tenure.speaks().is_some() && self.raised.is_none() {
                self.duplicates.outbid(Instant::now());
            }
            self.turn();
        }
    }

    /// Handles an unexpected exit of the gossip task.
    pub(super) fn gossip_ended(&mut self) {
        self.tenure.ended(self.rng.random());
        self.turn();
    }

    /// Switches to the role and epoch that `Tenure` has decided.
    fn turn(&mut self) {
        let ours = self.tenure.speaks();
        let before = self.publisher.as_ref().map(Publisher::publisher);
        self.shared.nodes.stand(self.tenure.newest(), ours.is_some());
        if ours == before {
            return;
        }
        self.publisher = ours.map(Publisher::new);
        let now = Instant::now();
        match (before, ours) {
            (_, None) => {
                tracing::info!(
                    epoch = self.tenure.newest().epoch,
                    "this replica stopped publishing and is now a follower"
                );
                self.raised = None;
                self.followers.forget_news();
            }
            (None, Some(ours)) => {
                tracing::info!(epoch = ours.epoch, "this replica is now the cluster's publisher");
                self.raised = Some(now);
                self.monitor.resume(now);
                self.followed = Followed::default();
                for node in self.followers.names() {
                    self.tell_everything(&node, now);
                }
            }
            (Some(_), Some(ours)) => {
                tracing::info!(epoch = ours.epoch, "publishing with a new epoch");
                self.raised.get_or_insert(now + RAISE_EVERY);
            }
        }
        self.lists.ask(ours.is_some(), &self.facts, now);
        self.want();
        self.clients_changed();
    }

    pub(super) fn node_event(&mut self, event: NodeEvent) {
        let now = Instant::now();
        match event {
            NodeEvent::Standing { newest } => self.remembered(newest),
            NodeEvent::Told { node, told } => {
                // A superseded publisher may not know yet that it has been replaced.
                if self.publisher.is_none() && self.shared.nodes.follows(&node, self.tenure.newest()) {
                    if self.followed.ignored.remove(&node) {
                        self.followed.has_state = false;
                        self.shared.nodes.follow_anew();
                    }
                    self.take(told, now);
                } else {
                    self.followed.ignored.insert(node);
                }
            }
            NodeEvent::Follows { node, id, outbox } => {
                self.followers.add(node.clone(), id, outbox);
                if self.publisher.is_some() {
                    self.tell_everything(&node, now);
                }
            }
            NodeEvent::Needs { node, id, needs } => {
                let build = needs.build.clone();
                let Some(new) = self.followers.needs(&node, id, needs) else { return };
                self.replica_builds.insert(node.clone(), build);
                self.combine_builds();
                if self.publisher.is_some() {
                    let lists = self.list_frames(&new);
                    self.followers.tell(&node, lists);
                    self.want();
                    self.clients_changed();
                }
            }
            NodeEvent::Left { node, id } => {
                if self.followers.remove(&node, id) && self.publisher.is_some() {
                    self.want();
                    self.clients_changed();
                }
            }
        }
    }

    /// Applies an update from the publisher.
    pub(super) fn take(&mut self, told: Told, now: Instant) {
        match told {
            Told::Facts(FactsOf { cluster, facts, whole }) => {
                if !self.states.contains_key(&cluster) {
                    return;
                }
                if whole {
                    self.reconcile(&cluster, facts);
                } else {
                    facts.into_iter().for_each(|fact| self.apply_value(&cluster, fact));
                }
            }
            Told::States(states) => {
                for state in states.iter().filter(|state| self.states.contains_key(&state.cluster)) {
                    self.monitor.adopt(state, now);
                    self.set_lagging(&state.cluster, state.lagging.map(|lag| now.checked_sub(lag).unwrap_or(now)));
                }
                self.followed.states = states.into_iter().map(|state| (state.cluster, state.liveness)).collect();
                self.followed.at = Some(now);
                self.judge(now);
            }
            Told::List(event) => {
                if self.states.contains_key(&event.cluster) {
                    let facts = self.facts.get(&event.cluster);
                    self.lists.receive(*event, facts, now);
                }
            }
            Told::Clients(clients) => {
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
            let reached = self.shared.nodes.publisher().is_some_and(|(node, _)| self.followers.names().contains(&node));
            let is_fresh = |cluster| self.states.get(cluster) == Some(&Liveness::Fresh);
            self.followed.has_state && reached && !self.lists.only_from_disk().any(is_fresh)
        };
        if !*self.caught_up.borrow() && (self.publisher.is_some() || follows()) {
            self.caught_up.send_replace(true);
        }
    }

    /// Sends the full state to a follower.
    fn tell_everything(&mut self, node: &NodeName, now: Instant) {
        let facts = self.facts.iter().filter(|(cluster, _)| self.states.contains_key(*cluster));
        let mut batch: Vec<Frame> = facts.map(|(cluster, facts)| frames::all_facts(cluster, facts)).collect();
        batch.push(self.states_frame(now));
        batch.extend(self.list_frames(&self.followers.lists_of(node)));
        batch.push(frames::clients(&self.total()));
        self.followers.tell(node, batch);
    }

    /// Sends the liveness of the other clusters to all followers. Called on every `LOOK` tick.
    pub(super) fn tell_states(&mut self, now: Instant) {
        if self.publisher.is_some() && !self.followers.names().is_empty() {
            let frame = self.states_frame(now);
            self.followers.tell_all(&[frame]);
        }
    }

    /// Sends new gossip values to the followers.
    pub(super) fn tell_news(&mut self) {
        if self.publisher.is_some() {
            let news = self.followers.take_news(&self.facts);
            self.followers.tell_all(&news);
        }
    }

    /// Takes another cluster's lists, and passes them to the followers that want them.
    pub(super) fn receive_lists(&mut self, response: Response) {
        let place = place_of(&self.shared.topology.borrow(), &response.cluster);
        let events = self.lists.resolve(response);
        self.followers.tell_lists(&events, &place);
        for event in events {
            self.lists.receive(event, self.facts.get(&place.cluster), Instant::now());
        }
    }

    pub(super) fn states_frame(&self, now: Instant) -> Frame {
        let states = self.states.iter().map(|(cluster, liveness)| StateOf {
            lagging: self.lagging_since(cluster).map(|since| now.duration_since(since)),
            ..self.monitor.state_of(cluster, *liveness, now)
        });
        frames::states(&states.collect::<Vec<_>>())
    }

    fn list_frames(&self, lists: &Wanted) -> Vec<Frame> {
        let topology = self.shared.topology.borrow().clone();
        let said = self.lists.said(lists);
        said.iter().map(|event| frames::list(event, &place_of(&topology, &event.cluster))).collect()
    }

    /// Requests the lists for this replica's clients and, on the publisher, for those of all replicas.
    pub(super) fn want(&mut self) {
        let mut wanted = self.own_wanted.clone();
        if self.publisher.is_some() {
            self.followers.add_lists(&mut wanted);
        }
        self.lists.want(wanted, &self.facts, Instant::now());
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
        let OfClients { demand: asked, nacked: refusing } = total;
        let demand = self.demand.send_if_modified(|demand| {
            let differs = **demand != asked;
            if differs {
                *demand = Arc::new(asked);
            }
            differs
        });
        let nacked = self.nacked.send_if_modified(|nacked| std::mem::replace(nacked, refusing) != refusing);
        if (demand || nacked) && self.publisher.is_some() {
            self.republish = true;
            let frame = frames::clients(&self.total());
            self.followers.tell_all(&[frame]);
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
    fn own_clients(&self) -> OfClients {
        OfClients { demand: self.local.demand.clone(), nacked: self.local.nacked }
    }

    /// The client totals of the whole cluster.
    pub(super) fn total(&self) -> OfClients {
        OfClients { demand: self.demand.borrow().as_ref().clone(), nacked: *self.nacked.borrow() }
    }
}
