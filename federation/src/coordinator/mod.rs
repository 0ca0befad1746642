//! The task that owns the state received from other clusters and published to them, and exposes both as snapshots.
//!
//! The publisher receives cluster state by gossip, and endpoint lists from the other clusters. Every other replica receives
//! both from the publisher; see [`replicas`].
//!
//! The state machines in [`state`] make the decisions. The task feeds them events and the time, and performs the I/O.

mod followers;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod fuzz;
mod merge;
mod probes;
mod replicas;
mod save;
pub(crate) mod simulated;
mod state;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use portolan_topology::changes::Selection;
use portolan_topology::names::{ClusterName, ServiceId, ServicePort};
use portolan_topology::service::LocalServices;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::compat::RemoteSender;
use crate::error::StartError;
use crate::fleet::Build;
use crate::gossip::node::{Change, GossipContext, Node, Seen};
use crate::gossip::publish::Published;
use crate::lists::cache::Lists;
use crate::lists::subscribe::{Response, Subscriptions};
use crate::liveness::Round;
use crate::model::{Demand, Local, Wanted};
use crate::net::Net;
use crate::nodes::frames::Needs;
use crate::nodes::{Election, Leadership, ReplicaEvent};
use crate::peers::{PeerEvent, Remembered, Shared};
use crate::store::Records;
use crate::supervisor::joined;
use crate::{proto, tracked};
use followers::Followers;
use state::{Builds, Detector, Merger, Publication, Role, Saved, Writes};

/// How often gossip heartbeats are read, liveness is evaluated and inventory mismatches are checked.
const LOOK: Duration = Duration::from_millis(250);
/// The minimum interval between writes of gossiped state to disk.
const SAVE_EVERY: Duration = Duration::from_secs(1);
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

/// The channels on which the coordinator publishes its results.
#[derive(Default)]
pub(crate) struct Outputs {
    remote: Arc<RemoteSender>,
    pub(crate) hosts: tracked::Sender<crate::addressing::RemoteHosts, ServiceId>,
    /// The published state, for the endpoint list server.
    pub(crate) published: tracked::Sender<Published, ServiceId>,
    /// The demand of all clients of this cluster.
    pub(crate) demand: watch::Sender<Arc<Demand>>,
    /// How many of those clients NACK their configuration.
    pub(crate) nacked: watch::Sender<u32>,
    /// What this replica's clients need from the publisher.
    pub(crate) needs: watch::Sender<Arc<Needs>>,
    /// Turns true once, see [`crate::Federation::caught_up`].
    pub(crate) caught_up: watch::Sender<bool>,
    /// See [`crate::Federation::other_publisher`].
    pub(crate) other_publisher: watch::Sender<Option<bool>>,
}

/// Connects the state machines to each other, the network and the disk.
pub(crate) struct Coordinator {
    shared: Arc<Shared>,
    net: Arc<dyn Net>,
    records: Records,
    rng: StdRng,
    memory: Memory,
    role: Role,
    detector: Detector,
    merger: Merger,
    publication: Publication,
    writes: Writes,
    builds: Builds,
    followers: Followers,
    lists: Lists,
    own_wanted: Wanted,
    /// The clusters in which clients' calls hang.
    hanging: watch::Receiver<BTreeSet<ClusterName>>,
    list_events: mpsc::Receiver<Response>,
    probes: JoinSet<(ClusterName, Round)>,
    /// At most one write runs at a time, in the background, so a slow disk does not block the coordinator.
    saving: JoinSet<Saved>,
    pub(crate) outputs: Outputs,
}

impl Coordinator {
    /// Loads the state on disk and publishes it as the first snapshot.
    pub(crate) fn new(
        shared: Arc<Shared>,
        net: Arc<dyn Net>,
        records: Records,
        memory: Memory,
        rng: StdRng,
    ) -> Result<(Self, Arc<RemoteSender>), StartError> {
        let leadership = Leadership::new(shared.replicas.position(), records.epoch());
        let gossip = records.gossip()?;
        let (events, list_events) = mpsc::channel(8);
        let lists = Lists::load(&records, Subscriptions::new(shared.clone(), events), Instant::now())?;
        let needs = watch::Sender::new(Arc::new(Needs { build: Build::own(), ..Needs::default() }));
        let outputs = Outputs { needs, ..Outputs::default() };
        let remote = outputs.remote.clone();
        let mut coordinator = Self {
            shared,
            net,
            records,
            rng,
            memory,
            role: Role::new(leadership),
            detector: Detector::default(),
            merger: Merger::new(gossip),
            publication: Publication::new(),
            writes: Writes::default(),
            builds: Builds::default(),
            followers: Followers::default(),
            lists,
            own_wanted: Wanted::new(),
            hanging: watch::channel(BTreeSet::new()).1,
            list_events,
            probes: JoinSet::new(),
            saving: JoinSet::new(),
            outputs,
        };
        coordinator.remember_stored_epochs();
        coordinator.follow_topology();
        coordinator.combine_builds();
        coordinator.update_snapshot();
        Ok((coordinator, remote))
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
        let mut own_records = self.shared.replicas.exchange.own_records().snapshots();
        let mut look = interval(LOOK);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut save = interval(SAVE_EVERY);
        save.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut node: Option<Node> = None;
        election.mark_changed();
        let mut snapshot_at: Option<Instant> = None;
        loop {
            self.shared.progress.record();
            if !self.merger.has_changed() && !self.lists.has_changed() {
                snapshot_at = None;
                self.check_caught_up();
                self.check_first_publisher();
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
                        for cluster in &clusters {
                            self.detector.monitor.succeeded(cluster, Instant::now());
                        }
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
                        self.publication.set_services(&local.services, &Selection::all());
                    }
                    self.take_local(local);
                },
                () = next_tracked(&mut services), if has_local => if let Some(services) = &mut services {
                    // An inventory must not be published without the demand and exports that go with it.
                    if let Some(local) = local.as_mut().filter(|local| local.has_changed().unwrap_or(true)) {
                        self.take_local(local.borrow_and_update().clone());
                    }
                    services.read(|services, changed| self.publication.set_services(services, &changed));
                },
                () = next(&mut wanted) => if let Some(wanted) = &mut wanted {
                    self.own_wanted = wanted.borrow_and_update().iter().map(|port| (port.clone(), Selection::all())).collect();
                    self.want();
                },
                () = next(&mut wanted_from) => if let Some(wanted) = &mut wanted_from {
                    self.own_wanted = wanted.borrow_and_update().clone();
                    self.want();
                },
                Ok(()) = own_records.changed() => self.publication.pending = true,
                Some(response) = self.list_events.recv() => self.receive_lists(response),
                Some(probed) = self.probes.join_next() => if let Some((cluster, round)) = joined(probed) {
                    let now = Instant::now();
                    let hangs = self.hanging.borrow().contains(&cluster);
                    tracing::debug!(%cluster, ?round, hangs, "probed a silent cluster's endpoints");
                    self.detector.monitor.probed(&cluster, round, hangs, now);
                    self.merger.mark_changed(self.detector.evaluate(now));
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
                    self.merger.mark_changed(self.detector.evaluate(now));
                    for (cluster, since) in self.detector.sample_lag(&seen, self.merger.gossip(), now) {
                        self.set_lagging(&cluster, since);
                    }
                    self.combine_builds();
                    self.report_duplicates(now);
                    self.send_liveness(now);
                    self.probe(now);
                    self.publication.pending |= self.publication.is_due(now);
                    if self.lists.tick(self.merger.gossip(), now) {
                        self.want();
                    }
                }
                _ = save.tick() => self.save(),
                Some(saved) = self.saving.join_next() => {
                    joined(saved).into_iter().for_each(|saved| self.saved(saved));
                    if self.writes.has_more() {
                        self.save();
                    }
                }
                () = ended(node.as_ref()) => {
                    tracing::error!("the gossip task exited unexpectedly; restarting it with a new epoch");
                    node = None;
                    let transition = self.role.gossip_ended(Instant::now(), self.rng.random());
                    self.switch_role(transition);
                }
                () = at(snapshot_at) => self.update_snapshot(),
            }
            if !self.role.is_publisher() {
                node = None;
            }
            if self.role.take_start(Instant::now()) {
                node = self.join(&context).await;
                self.publication.pending = true;
            }
            if std::mem::take(&mut self.publication.pending) {
                self.publish(node.as_mut(), Instant::now()).await;
            }
        }
    }

    /// Starts gossip as the current publisher, once its epoch is on disk or the write has failed or timed out.
    async fn join(&mut self, context: &GossipContext) -> Option<Node> {
        let publisher = self.publication.publisher()?;
        // Not publishing would leave peers with stale endpoints. If the epoch is lost, the next start is like one with
        // an empty disk: peers report the epoch that they remember, and this replica picks a higher one.
        if timeout(EPOCH_WAIT, self.save_epoch()).await.is_err() || self.writes.epoch_unsaved {
            tracing::warn!(epoch = publisher.epoch, "the epoch is not on disk yet; publishing anyway");
        }
        match Node::start(context, publisher).await {
            Ok(node) => Some(node),
            Err(error) => {
                tracing::error!(%error, "cannot start gossip; retrying");
                self.role.start_failed(Instant::now());
                None
            }
        }
    }

    fn take_local(&mut self, local: Arc<Local>) {
        self.publication.set_local(local);
        self.clients_changed();
    }

    async fn publish(&mut self, node: Option<&mut Node>, now: Instant) {
        // While a start is pending, the running instance has the previous epoch. The next one republishes everything.
        let Some(node) = node.filter(|_| self.role.is_publisher() && !self.role.is_starting()) else { return };
        let (demand, nacked) = (self.outputs.demand.borrow().clone(), *self.outputs.nacked.borrow());
        let records = || self.shared.replicas.exchange.own_records();
        self.publication.advertise(self.builds.combined().to_proto(), records);
        let mut changed = Selection::default();
        node.set(|set| changed = self.publication.publish(&demand, nacked, now, set)).await;
        self.outputs.published.edit(|published| self.publication.refresh(published, changed));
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
        self.merger.mark_changed(self.detector.heard(cluster, Instant::now()));
    }

    /// Reads gossip heartbeats, and rereads the full state of clusters that keep mismatching their inventory.
    async fn look(&mut self, node: &Node, seen: &[Seen], now: Instant) {
        for seen in seen {
            if seen.cluster == self.shared.cluster {
                self.remembered(seen.publisher);
            } else if self.detector.observe(seen) {
                self.heard(&seen.cluster);
            }
        }
        for cluster in self.detector.states().keys().cloned().collect::<Vec<_>>() {
            // A state that is still arriving cannot match, and rereading it would only slow the transfer.
            let is_arriving = |publisher: &_| {
                seen.iter().any(|it| it.cluster == cluster && it.publisher == *publisher && it.is_far_behind())
            };
            let publisher = self.detector.publisher(&cluster).filter(|publisher| !is_arriving(publisher));
            if let Some(publisher) = self.merger.check_inventory(&cluster, publisher, now) {
                self.reconcile(&cluster, node.state(&cluster, publisher).await);
            }
        }
    }

    fn follow_topology(&mut self) {
        let topology = self.shared.topology.borrow().clone();
        let before: BTreeSet<ClusterName> = self.detector.states().keys().cloned().collect();
        self.merger.mark_changed(self.detector.follow(&topology, &self.shared.cluster, Instant::now()));
        self.merger.retain(|cluster| self.detector.monitors(cluster));
        self.list_fleet();
        let others = topology.clusters().filter(|cluster| self.detector.monitors(&cluster.name));
        self.lists.follow(others.map(|cluster| (cluster.name.clone(), cluster.region.clone())).collect());
        // A cluster that left must leave the snapshot as well.
        for cluster in self.detector.states().keys().chain(&before).cloned().collect::<Vec<_>>() {
            self.merger.mark_all_changed(&cluster);
            self.note_publisher(&cluster);
        }
        if self.detector.states().keys().any(|cluster| !before.contains(cluster)) {
            self.shared.replicas.request_resync();
        }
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
