//! The task that owns the state received from other clusters and published to them, and exposes both as snapshots.
//!
//! The publisher receives cluster state by gossip, and endpoint lists from the other clusters. Every other replica receives
//! both from the publisher; see [`replicas`].

mod duplicates;
mod followers;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod fuzz;
mod merge;
mod probes;
mod replicas;
mod save;
pub(crate) mod simulated;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use portolan_topology::changes::Selection;
use portolan_topology::names::{ClusterName, NodeName, ServiceId, ServicePort};
use portolan_topology::service::LocalServices;
use portolan_topology::view::Liveness;
use rand::rngs::StdRng;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::disk::Journal;
use crate::error::StartError;
use crate::exchange::Snapshot;
use crate::fleet::Build;
use crate::gossip::key::Names;
use crate::gossip::lag::Lag;
use crate::gossip::node::{Change, GossipContext, Node, Seen};
use crate::gossip::publish::{Published, Publisher, State};
use crate::gossip::state::GossipState;
use crate::lists::cache::Lists;
use crate::lists::subscribe::{Response, Subscriptions};
use crate::liveness::{Monitor, Round};
use crate::model::{Demand, Local, Part, Remote, Wanted};
use crate::net::Net;
use crate::nodes::frames::Needs;
use crate::nodes::{Election, Leadership, NeedsSlot, ReplicaEvent};
use crate::peers::{PeerEvent, Remembered, Shared};
use crate::store::Records;
use crate::supervisor::{Progress, joined};
use crate::{proto, tracked};
use duplicates::Duplicates;
use followers::Followers;
use merge::Changed;
use replicas::Followed;
use save::{Saved, Unsaved};

/// How often gossip heartbeats are read, liveness is evaluated and inventory mismatches are checked.
const LOOK: Duration = Duration::from_millis(250);
/// How long gossiped state may mismatch its inventory before it is reread in full. Values may be in transit.
const RECONCILE_AFTER: Duration = Duration::from_secs(2);
/// The minimum interval between writes of gossiped state to disk.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// Rate-limits epoch increases, so that a duplicate publisher of this cluster cannot cause a tight loop.
const RAISE_EVERY: Duration = Duration::from_secs(1);
/// How long a new publisher waits for its epoch to reach the disk.
const EPOCH_WAIT: Duration = Duration::from_secs(2);
/// Changes within this time are published in one snapshot.
const BATCH: Duration = Duration::from_millis(10);
/// The most gossiped values that are merged before other work gets its turn.
const BURST: usize = 1024;

/// A request from the federation's owner to the coordinator.
pub(crate) enum Command {
    Publish(watch::Receiver<Arc<Local>>),
    PublishServices(tracked::Receiver<LocalServices, ServiceId>),
    Want(watch::Receiver<BTreeSet<ServicePort>>),
    WantFrom(watch::Receiver<Wanted>),
    WatchHanging(watch::Receiver<BTreeSet<ClusterName>>),
    Succeeded(BTreeSet<ClusterName>),
}

/// The newest publisher of each cluster, shared with the peer streams, which send it in their hello.
#[derive(Clone, Default)]
pub(crate) struct Memory(Arc<Mutex<BTreeMap<ClusterName, proto::Publisher>>>);

impl Memory {
    pub(crate) fn lookup(&self) -> Remembered {
        let memory = self.0.clone();
        Box::new(move |cluster| memory.lock().get(cluster).copied())
    }
}

/// The receiving ends of the coordinator's channels.
pub(crate) struct Inputs {
    pub(crate) commands: mpsc::UnboundedReceiver<Command>,
    pub(crate) peers: mpsc::Receiver<PeerEvent>,
    pub(crate) gossip: (GossipContext, mpsc::UnboundedReceiver<Change>),
    pub(crate) nodes: mpsc::Receiver<ReplicaEvent>,
    pub(crate) election: watch::Receiver<Election>,
}

/// Owns the state received from other clusters and the state published to them.
pub(crate) struct Coordinator {
    shared: Arc<Shared>,
    net: Arc<dyn Net>,
    records: Records,
    rng: StdRng,
    memory: Memory,
    gossip: BTreeMap<ClusterName, GossipState>,
    names: Names,
    /// Since when a cluster's gossiped state has not matched its inventory.
    disagree: BTreeMap<ClusterName, Instant>,
    monitor: Monitor,
    /// The clusters in which clients' calls hang.
    hanging: watch::Receiver<BTreeSet<ClusterName>>,
    states: BTreeMap<ClusterName, Liveness>,
    /// The last gossip heartbeat seen from each cluster.
    heartbeats: BTreeMap<ClusterName, (proto::Publisher, u64)>,
    /// The records of the other clusters.
    remote_records: Snapshot<ClusterName>,
    /// Clusters whose snapshot is out of date.
    changed: BTreeMap<ClusterName, Changed>,
    /// Clusters whose gossiped state is newer than their record on disk.
    unsaved: BTreeMap<ClusterName, Unsaved>,
    /// When each cluster's last write was, if it is recent and held only demand.
    demand_saved: BTreeMap<ClusterName, Instant>,
    /// The writers of those records, except while they write.
    journals: BTreeMap<ClusterName, Journal>,
    remote: tracked::Sender<Remote, Part>,
    leadership: Leadership,
    /// Publishes this cluster's state. `None` while this replica is not the publisher.
    publisher: Option<Publisher>,
    /// When to start gossip for the current epoch.
    raised: Option<Instant>,
    epoch_unsaved: bool,
    duplicates: Duplicates,
    /// Whether the state to publish has changed.
    republish: bool,
    local: Arc<Local>,
    /// The services to publish, and those that have changed since the last publication.
    services: LocalServices,
    unpublished: Selection<ServiceId>,
    own_wanted: Wanted,
    /// The demand of all clients of this cluster.
    demand: watch::Sender<Arc<Demand>>,
    /// How many of those clients NACK their configuration.
    nacked: watch::Sender<u32>,
    /// What this replica's clients need from the publisher.
    needs: watch::Sender<Arc<Needs>>,
    followers: Followers,
    followed: Followed,
    published: tracked::Sender<Published, ServiceId>,
    lists: Lists,
    list_events: mpsc::Receiver<Response>,
    probes: JoinSet<(ClusterName, Round)>,
    /// At most one write runs at a time, in the background, so a slow disk does not block the coordinator.
    saving: JoinSet<Saved>,
    /// Whether the last write failed.
    save_failed: bool,
    /// The lag of each cluster whose heartbeats arrive.
    lags: BTreeMap<ClusterName, Lag>,
    /// What each other replica last reported. Kept while it is down, because it may come back unchanged.
    replica_builds: BTreeMap<NodeName, Build>,
    /// The combined build of this cluster's replicas.
    build: Build,
    caught_up: watch::Sender<bool>,
    progress: Progress,
}

impl Coordinator {
    /// Loads the state on disk and publishes it as the first snapshot.
    pub(crate) fn new(
        shared: Arc<Shared>,
        net: Arc<dyn Net>,
        records: Records,
        memory: Memory,
        rng: StdRng,
    ) -> Result<(Self, tracked::Receiver<Remote, Part>), StartError> {
        let leadership = Leadership::new(shared.replicas.position(), records.epoch());
        let gossip = records.gossip()?;
        let (events, list_events) = mpsc::channel(8);
        let lists = Lists::load(&records, Subscriptions::new(shared.clone(), events), Instant::now())?;
        let remote = tracked::Sender::default();
        let receiver = remote.subscribe();
        let mut coordinator = Self {
            shared,
            net,
            records,
            rng,
            memory,
            gossip,
            names: Names::default(),
            disagree: BTreeMap::new(),
            monitor: Monitor::default(),
            hanging: watch::channel(BTreeSet::new()).1,
            states: BTreeMap::new(),
            heartbeats: BTreeMap::new(),
            remote_records: Snapshot::default(),
            changed: BTreeMap::new(),
            unsaved: BTreeMap::new(),
            demand_saved: BTreeMap::new(),
            journals: BTreeMap::new(),
            remote,
            leadership,
            publisher: None,
            raised: None,
            epoch_unsaved: false,
            duplicates: Duplicates::default(),
            republish: false,
            local: Arc::default(),
            services: LocalServices::default(),
            unpublished: Selection::all(),
            own_wanted: Wanted::new(),
            demand: watch::Sender::default(),
            nacked: watch::Sender::default(),
            needs: watch::Sender::new(Arc::new(Needs { build: Build::own(), ..Needs::default() })),
            followers: Followers::default(),
            followed: Followed::default(),
            published: tracked::Sender::default(),
            lists,
            list_events,
            probes: JoinSet::new(),
            saving: JoinSet::new(),
            save_failed: false,
            lags: BTreeMap::new(),
            replica_builds: BTreeMap::new(),
            build: Build::default(),
            caught_up: watch::Sender::default(),
            progress: Progress::default(),
        };
        coordinator.remember_stored_epochs();
        coordinator.follow_topology();
        coordinator.combine_builds();
        coordinator.update_snapshot();
        Ok((coordinator, receiver))
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self, inputs: Inputs) {
        let Inputs { mut commands, mut peers, gossip: (context, mut changes), mut nodes, mut election } = inputs;
        let mut topology = self.shared.topology.clone();
        let mut local: Option<watch::Receiver<Arc<Local>>> = None;
        let mut has_local = false;
        let mut services: Option<tracked::Receiver<LocalServices, ServiceId>> = None;
        let mut wanted: Option<watch::Receiver<BTreeSet<ServicePort>>> = None;
        let mut wanted_from: Option<watch::Receiver<Wanted>> = None;
        let mut own_records = self.shared.replicas.exchange.own_records();
        let mut look = interval(LOOK);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut save = interval(SAVE_EVERY);
        save.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut node: Option<Node> = None;
        election.mark_changed();
        let mut snapshot_at: Option<Instant> = None;
        loop {
            self.progress.record();
            if self.changed.is_empty() && !self.lists.has_changed() {
                snapshot_at = None;
                self.check_caught_up();
            } else {
                snapshot_at.get_or_insert_with(|| Instant::now() + BATCH);
            }
            tokio::select! {
                Some(command) = commands.recv() => match command {
                    Command::Publish(mut receiver) => {
                        receiver.mark_changed();
                        (local, has_local) = (Some(receiver), true);
                    }
                    Command::PublishServices(receiver) => services = Some(receiver),
                    Command::Want(mut receiver) => {
                        receiver.mark_changed();
                        (wanted, wanted_from) = (Some(receiver), None);
                    }
                    Command::WantFrom(mut receiver) => {
                        receiver.mark_changed();
                        (wanted, wanted_from) = (None, Some(receiver));
                    }
                    Command::WatchHanging(receiver) => self.hanging = receiver,
                    Command::Succeeded(clusters) => {
                        clusters.iter().for_each(|cluster| self.monitor.succeeded(cluster, Instant::now()));
                    }
                },
                Ok(()) = election.changed() => {
                    let election = election.borrow_and_update().clone();
                    self.elected(election);
                }
                Some(event) = nodes.recv() => self.replica_event(event),
                Some(event) = peers.recv() => {
                    if let (PeerEvent::Hello { cluster, .. }, Some(node)) = (&event, &node) {
                        node.greet(cluster);
                    }
                    self.peer_event(event);
                }
                Some(change) = changes.recv() => {
                    self.apply(change);
                    // Drain the rest of a burst, so that it results in one snapshot.
                    std::iter::from_fn(|| changes.try_recv().ok()).take(BURST).for_each(|change| self.apply(change));
                    if let Some(node) = node.as_ref().filter(|_| changes.len() < BURST) {
                        node.fetch_more();
                    }
                }
                () = next(&mut local) => if let Some(local) = &mut local {
                    let local = local.borrow_and_update().clone();
                    if services.is_none() {
                        self.take_services(&local.services, &Selection::all());
                    }
                    self.take_local(local);
                },
                () = next_tracked(&mut services), if has_local => if let Some(services) = &mut services {
                    // An inventory must not be published without the demand and exports that go with it.
                    if let Some(local) = local.as_mut().filter(|local| local.has_changed().unwrap_or(true)) {
                        self.take_local(local.borrow_and_update().clone());
                    }
                    services.read(|services, changed| self.take_services(services, &changed));
                },
                () = next(&mut wanted) => if let Some(wanted) = &mut wanted {
                    self.own_wanted = wanted.borrow_and_update().iter().map(|port| (port.clone(), Selection::all())).collect();
                    self.want();
                },
                () = next(&mut wanted_from) => if let Some(wanted) = &mut wanted_from {
                    self.own_wanted = wanted.borrow_and_update().clone();
                    self.want();
                },
                Ok(()) = own_records.changed() => self.republish = true,
                Some(response) = self.list_events.recv() => self.receive_lists(response),
                Some(probed) = self.probes.join_next() => if let Some((cluster, round)) = joined(probed) {
                    let now = Instant::now();
                    let hangs = self.hanging.borrow().contains(&cluster);
                    tracing::debug!(%cluster, ?round, hangs, "probed a silent cluster's endpoints");
                    self.monitor.probed(&cluster, round, hangs, now);
                    self.evaluate(now);
                },
                Ok(()) = topology.changed() => self.follow_topology(),
                _ = look.tick() => {
                    let now = Instant::now();
                    let mut seen = Vec::new();
                    if let Some(node) = &mut node {
                        seen = node.generations().await;
                        self.look(node, &seen, now).await;
                        node.forget_removed().await;
                    }
                    self.evaluate(now);
                    self.sample_lag(&seen, now);
                    self.combine_builds();
                    self.report_duplicates(now);
                    self.send_liveness(now);
                    self.probe(now);
                    self.republish |= self.publisher.as_ref().is_some_and(|publisher| publisher.is_due(now));
                    if self.lists.tick(&self.gossip, now) {
                        self.want();
                    }
                }
                _ = save.tick() => self.save(),
                Some(saved) = self.saving.join_next() => joined(saved).into_iter().for_each(|saved| self.saved(saved)),
                () = ended(node.as_ref()) => {
                    tracing::error!("the gossip task exited unexpectedly; restarting it with a new epoch");
                    node = None;
                    self.gossip_ended();
                }
                () = at(snapshot_at) => self.update_snapshot(),
            }
            if self.publisher.is_none() {
                node = None;
            }
            if self.raised.is_some_and(|at| at <= Instant::now()) {
                self.raised = None;
                node = self.join(&context).await;
                self.republish = true;
            }
            if std::mem::take(&mut self.republish) {
                self.publish(node.as_mut(), Instant::now()).await;
            }
        }
    }

    /// Starts gossip as the current publisher, once its epoch is on disk or the write has failed or timed out.
    async fn join(&mut self, context: &GossipContext) -> Option<Node> {
        let publisher = self.publisher.as_ref()?.publisher();
        // Not publishing would leave peers with stale endpoints. If the epoch is lost, the next start is like one with
        // an empty disk: peers report the epoch that they remember, and this replica picks a higher one.
        if timeout(EPOCH_WAIT, self.save_epoch()).await.is_err() || self.epoch_unsaved {
            tracing::warn!(epoch = publisher.epoch, "the epoch is not on disk yet; publishing anyway");
        }
        match Node::start(context, publisher).await {
            Ok(node) => Some(node),
            Err(error) => {
                tracing::error!(%error, "cannot start gossip; retrying");
                self.raised = Some(Instant::now() + RAISE_EVERY);
                None
            }
        }
    }

    fn take_local(&mut self, local: Arc<Local>) {
        self.local = local;
        self.republish = true;
        self.clients_changed();
    }

    fn take_services(&mut self, services: &LocalServices, among: &Selection<ServiceId>) {
        self.unpublished.add(&self.services.catch_up(services, among));
        self.republish = true;
    }

    async fn publish(&mut self, node: Option<&mut Node>, now: Instant) {
        let (Some(node), Some(publisher)) = (node, &mut self.publisher) else { return };
        // The running gossip instance has the previous epoch. Everything is republished once the next one starts.
        if self.raised.is_some() {
            return;
        }
        let (demand, nacked) = (self.demand.borrow().clone(), *self.nacked.borrow());
        let state =
            State { local: &self.local, services: &self.services, changed: &self.unpublished, demand: &demand, nacked };
        publisher.advertise(self.build.to_proto());
        publisher.set_records(self.shared.replicas.exchange.own_records().borrow().clone());
        let mut changed = Selection::default();
        node.set(|set| changed = publisher.publish(&state, now, set)).await;
        self.unpublished = Selection::default();
        self.published.edit(|published| publisher.refresh(published, &self.services, changed));
    }

    fn peer_event(&mut self, event: PeerEvent) {
        match event {
            PeerEvent::Hello { cluster, hello } => {
                self.heard(&cluster);
                if let Some(remembered) = hello.remembered {
                    self.remembered(remembered);
                }
            }
            PeerEvent::Heard { cluster, remembered } => {
                self.heard(&cluster);
                if let Some(remembered) = remembered {
                    self.remembered(remembered);
                }
            }
        }
    }

    fn heard(&mut self, cluster: &ClusterName) {
        if self.monitor.heard(cluster, Instant::now()) || self.states.get(cluster) != Some(&Liveness::Fresh) {
            self.evaluate(Instant::now());
        }
    }

    /// Reads gossip heartbeats, and rereads the full state of clusters that keep mismatching their inventory.
    async fn look(&mut self, node: &Node, seen: &[Seen], now: Instant) {
        for seen in seen {
            if seen.cluster == self.shared.cluster {
                self.remembered(seen.publisher);
                continue;
            }
            let newest = self.heartbeats.get(&seen.cluster).copied();
            let (publisher, heartbeat) = (seen.publisher, seen.heartbeat);
            if newest
                .is_some_and(|(known, beat)| publisher.epoch < known.epoch || (publisher == known && heartbeat <= beat))
            {
                continue;
            }
            self.heartbeats.insert(seen.cluster.clone(), (publisher, heartbeat));
            // A publisher seen for the first time may be a dead one that peers still remember.
            if newest.is_some_and(|(known, _)| known == publisher) {
                self.heard(&seen.cluster);
            }
        }
        for cluster in self.states.keys().cloned().collect::<Vec<_>>() {
            let gossip = self.gossip.entry(cluster.clone()).or_default();
            let Some(publisher) = self.heartbeats.get(&cluster).map(|(publisher, _)| *publisher) else { continue };
            if gossip.agrees() && gossip.records_agree() && gossip.publisher() == Some(publisher) {
                self.disagree.remove(&cluster);
                continue;
            }
            let since = *self.disagree.entry(cluster.clone()).or_insert(now);
            if now.duration_since(since) < RECONCILE_AFTER {
                continue;
            }
            self.disagree.insert(cluster.clone(), now);
            self.reconcile(&cluster, node.state(&cluster, publisher).await);
        }
    }

    /// Re-evaluates every cluster's liveness. On a follower, the publisher's report overrides the local result.
    fn evaluate(&mut self, now: Instant) {
        let mut states = self.monitor.states(now);
        if let Some(reported) = self.followed.states(now) {
            for (cluster, state) in &mut states {
                *state = reported.get(cluster).copied().unwrap_or(*state);
            }
        }
        for (cluster, state) in &states {
            if self.states.get(cluster) != Some(state) {
                tracing::info!(%cluster, ?state, "cluster liveness changed");
                self.changed.entry(cluster.clone()).or_default();
            }
        }
        self.states = states;
    }

    fn follow_topology(&mut self) {
        let topology = self.shared.topology.borrow().clone();
        let before: BTreeSet<ClusterName> = self.states.keys().cloned().collect();
        self.monitor.follow(&topology, &self.shared.cluster, Instant::now());
        self.evaluate(Instant::now());
        self.gossip.retain(|cluster, _| self.states.contains_key(cluster));
        self.list_fleet();
        let others = topology.clusters().filter(|cluster| self.states.contains_key(&cluster.name));
        self.lists.follow(others.map(|cluster| (cluster.name.clone(), cluster.region.clone())).collect());
        // A cluster that left must leave the snapshot as well.
        for cluster in self.states.keys().chain(&before).cloned().collect::<Vec<_>>() {
            self.everything_changed(&cluster);
        }
        if self.states.keys().any(|cluster| !before.contains(cluster)) {
            self.shared.replicas.request_resync();
        }
    }

    /// The demand of all clients of this cluster.
    pub(crate) fn demand(&self) -> watch::Receiver<Arc<Demand>> {
        self.demand.subscribe()
    }

    /// How many clients of the whole cluster NACK their configuration.
    pub(crate) fn nacked(&self) -> watch::Receiver<u32> {
        self.nacked.subscribe()
    }

    /// What this replica's clients need from the publisher, for the streams to the other replicas.
    pub(crate) fn needs(&self) -> NeedsSlot {
        self.needs.subscribe()
    }

    /// Turns true once, see [`crate::Federation::caught_up`].
    pub(crate) fn caught_up(&self) -> watch::Receiver<bool> {
        self.caught_up.subscribe()
    }

    /// When the loop of [`Coordinator::run`] last completed an iteration.
    pub(crate) fn progress(&self) -> Progress {
        self.progress.clone()
    }

    /// The published state, for the endpoint list server.
    pub(crate) fn published(&self) -> tracked::Receiver<Published, ServiceId> {
        self.published.subscribe()
    }
}

/// Waits for the next value of an optional channel.
async fn next<T>(receiver: &mut Option<watch::Receiver<T>>) {
    match receiver {
        Some(there) => {
            if there.changed().await.is_err() {
                *receiver = None;
            }
        }
        None => std::future::pending().await,
    }
}

async fn next_tracked<T, K: Ord>(receiver: &mut Option<tracked::Receiver<T, K>>) {
    match receiver {
        Some(receiver) => receiver.next().await,
        None => std::future::pending().await,
    }
}

async fn at(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

async fn ended(node: Option<&Node>) {
    match node {
        Some(node) => drop(node.ended().await),
        None => std::future::pending().await,
    }
}
