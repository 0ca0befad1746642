//! The task that owns the state received from other clusters and the state published to them, and hands both out as snapshots.
//!
//! The publisher receives cluster state by gossip, and endpoint lists from the other clusters. Every other replica receives
//! both from the publisher; see [`nodes`].

mod evidence;
mod followers;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod fuzz;
mod nodes;
mod save;
pub(crate) mod simulated;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use portolan_topology::names::{ClusterName, NodeName, ServicePort};
use portolan_topology::view::Liveness;
use rand::rngs::StdRng;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::error::StartError;
use crate::exchange::Snapshot;
use crate::fleet::Build;
use crate::gossip::facts::Facts;
use crate::gossip::lag::Lag;
use crate::gossip::node::{Change, Ground, Node, Seen};
use crate::gossip::publish::{Published, Publisher};
use crate::lists::keep::Lists;
use crate::lists::subscribe::{ListEvent, Subscriptions};
use crate::liveness::{Monitor, Round};
use crate::model::{Local, Remote, RemoteCluster};
use crate::net::Net;
use crate::nodes::frames::Needs;
use crate::nodes::{Demand, Election, NeedsSlot, NodeEvent, OfClients, Tenure};
use crate::peers::{PeerEvent, Remembered, Shared};
use crate::store::Records;
use crate::supervisor::{Progress, joined};
use crate::{proto, remote};
use followers::Followers;
use nodes::Followed;
use save::Saved;

/// How often gossip's heartbeats are read, states are judged and disagreement is looked for.
const LOOK: Duration = Duration::from_millis(250);
/// Facts may disagree with their inventory for this long before the whole state is read: they may be on their way.
const RECONCILE_AFTER: Duration = Duration::from_secs(2);
/// Facts reach the disk this often at most.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// A second process of our cluster must not make us raise epochs in a circle.
const RAISE_EVERY: Duration = Duration::from_secs(1);
/// How long a new publisher waits for its epoch to reach the disk.
const EPOCH_WAIT: Duration = Duration::from_secs(2);
/// What changes within this time is handed out together.
const BATCH: Duration = Duration::from_millis(10);

/// What the owner of a federation asks for.
pub(crate) enum Command {
    Publish(watch::Receiver<Arc<Local>>),
    Want(watch::Receiver<BTreeSet<ServicePort>>),
    Heed(watch::Receiver<BTreeSet<ClusterName>>),
    Succeeded(BTreeSet<ClusterName>),
}

/// The newest publisher of each cluster, shared with the streams that tell it in their hello.
#[derive(Clone, Default)]
pub(crate) struct Memory(Arc<Mutex<BTreeMap<ClusterName, proto::Publisher>>>);

impl Memory {
    pub(crate) fn lookup(&self) -> Remembered {
        let memory = self.0.clone();
        Box::new(move |cluster| memory.lock().get(cluster).copied())
    }
}

/// The ends of the coordinator's pipes.
pub(crate) struct Inputs {
    pub(crate) commands: mpsc::UnboundedReceiver<Command>,
    pub(crate) peers: mpsc::Receiver<PeerEvent>,
    pub(crate) gossip: (Ground, mpsc::UnboundedReceiver<Change>),
    pub(crate) nodes: mpsc::Receiver<NodeEvent>,
    pub(crate) election: watch::Receiver<Election>,
}

/// What is known of the other clusters, and what is told to them.
pub(crate) struct Coordinator {
    shared: Arc<Shared>,
    net: Arc<dyn Net>,
    records: Records,
    rng: StdRng,
    memory: Memory,
    facts: BTreeMap<ClusterName, Facts>,
    /// Since when a cluster's facts have disagreed with its inventory.
    disagree: BTreeMap<ClusterName, Instant>,
    monitor: Monitor,
    /// Where clients' calls stay open.
    hanging: watch::Receiver<BTreeSet<ClusterName>>,
    states: BTreeMap<ClusterName, Liveness>,
    /// Heartbeats as gossip showed them last.
    heartbeats: BTreeMap<ClusterName, (proto::Publisher, u64)>,
    clusters: BTreeMap<ClusterName, Arc<RemoteCluster>>,
    /// The records of the other clusters.
    remote_records: Snapshot<ClusterName>,
    /// Clusters whose snapshot is out of date.
    changed: BTreeSet<ClusterName>,
    /// Clusters whose facts are newer than their record.
    unsaved: BTreeSet<ClusterName>,
    remote: watch::Sender<Arc<Remote>>,
    tenure: Tenure,
    /// What this node says of its cluster; `None`: another node publishes.
    publisher: Option<Publisher>,
    /// When the run of gossip for the current epoch begins.
    raised: Option<Instant>,
    epoch_unsaved: bool,
    /// What is to be said has changed.
    republish: bool,
    local: Arc<Local>,
    own_wanted: BTreeSet<ServicePort>,
    /// What the clients of the whole cluster ask for.
    demand: watch::Sender<Arc<Demand>>,
    /// How many of them refuse what they were sent.
    nacked: watch::Sender<u32>,
    /// What our own clients need of the publisher.
    needs: watch::Sender<Arc<Needs>>,
    followers: Followers,
    followed: Followed,
    published: watch::Sender<Arc<Published>>,
    lists: Lists,
    list_events: mpsc::Receiver<ListEvent>,
    probes: JoinSet<(ClusterName, Round)>,
    /// At most one write at a time: a slow disk holds up nobody.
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
    /// Reads what is on disk: it is handed out at once.
    pub(crate) fn new(
        shared: Arc<Shared>,
        net: Arc<dyn Net>,
        records: Records,
        memory: Memory,
        rng: StdRng,
    ) -> Result<(Self, watch::Receiver<Arc<Remote>>), StartError> {
        let tenure = Tenure::new(shared.nodes.position(), records.epoch()?);
        let facts = records.facts()?;
        let (events, list_events) = mpsc::channel(64);
        let lists = Lists::load(&records, Subscriptions::new(shared.clone(), events), Instant::now())?;
        let (remote, receiver) = watch::channel(Arc::default());
        let mut coordinator = Self {
            shared,
            net,
            records,
            rng,
            memory,
            facts,
            disagree: BTreeMap::new(),
            monitor: Monitor::default(),
            hanging: watch::channel(BTreeSet::new()).1,
            states: BTreeMap::new(),
            heartbeats: BTreeMap::new(),
            clusters: BTreeMap::new(),
            remote_records: Snapshot::default(),
            changed: BTreeSet::new(),
            unsaved: BTreeSet::new(),
            remote,
            tenure,
            publisher: None,
            raised: None,
            epoch_unsaved: false,
            republish: false,
            local: Arc::default(),
            own_wanted: BTreeSet::new(),
            demand: watch::Sender::default(),
            nacked: watch::Sender::default(),
            needs: watch::Sender::new(Arc::new(Needs { build: Build::own(), ..Needs::default() })),
            followers: Followers::default(),
            followed: Followed::default(),
            published: watch::Sender::default(),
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
        coordinator.follow_topology();
        coordinator.combine_builds();
        coordinator.hand_out();
        Ok((coordinator, receiver))
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self, inputs: Inputs) {
        let Inputs { mut commands, mut peers, gossip: (ground, mut changes), mut nodes, mut election } = inputs;
        let mut topology = self.shared.topology.clone();
        let mut local: Option<watch::Receiver<Arc<Local>>> = None;
        let mut wanted: Option<watch::Receiver<BTreeSet<ServicePort>>> = None;
        let mut own_records = self.shared.nodes.exchange.own_records();
        let mut look = interval(LOOK);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut save = interval(SAVE_EVERY);
        save.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut node: Option<Node> = None;
        election.mark_changed();
        let mut hand_out_at: Option<Instant> = None;
        loop {
            self.progress.record();
            if self.changed.is_empty() && !self.lists.has_changed() {
                hand_out_at = None;
                self.check_caught_up();
            } else {
                hand_out_at.get_or_insert_with(|| Instant::now() + BATCH);
            }
            tokio::select! {
                Some(command) = commands.recv() => match command {
                    Command::Publish(mut receiver) => {
                        receiver.mark_changed();
                        local = Some(receiver);
                    }
                    Command::Want(mut receiver) => {
                        receiver.mark_changed();
                        wanted = Some(receiver);
                    }
                    Command::Heed(receiver) => self.hanging = receiver,
                    Command::Succeeded(clusters) => {
                        clusters.iter().for_each(|cluster| self.monitor.succeeded(cluster, Instant::now()));
                    }
                },
                Ok(()) = election.changed() => {
                    let election = election.borrow_and_update().clone();
                    self.elected(election);
                }
                Some(event) = nodes.recv() => self.node_event(event),
                Some(event) = peers.recv() => {
                    if let (PeerEvent::Hello { cluster, .. }, Some(node)) = (&event, &node) {
                        node.greet(cluster);
                    }
                    self.peer_event(event);
                }
                Some(change) = changes.recv() => {
                    self.apply(change);
                    // The rest of a burst, so that it makes one snapshot.
                    while let Ok(change) = changes.try_recv() {
                        self.apply(change);
                    }
                    if let Some(node) = &node {
                        node.fetch_more();
                    }
                }
                () = next(&mut local) => if let Some(local) = &mut local {
                    self.local = local.borrow_and_update().clone();
                    self.republish = true;
                    self.clients_changed();
                },
                () = next(&mut wanted) => if let Some(wanted) = &mut wanted {
                    self.own_wanted = wanted.borrow_and_update().clone();
                    self.want();
                },
                Ok(()) = own_records.changed() => self.republish = true,
                Some(event) = self.list_events.recv() => {
                    self.tell_list(&event);
                    let facts = self.facts.get(&event.cluster);
                    self.lists.receive(event, facts, Instant::now());
                }
                Some(probed) = self.probes.join_next() => if let Some((cluster, round)) = joined(probed) {
                    let now = Instant::now();
                    let hangs = self.hanging.borrow().contains(&cluster);
                    tracing::debug!(%cluster, ?round, hangs, "probed a silent cluster's endpoints");
                    self.monitor.probed(&cluster, round, hangs, now);
                    self.judge(now);
                },
                Ok(()) = topology.changed() => self.follow_topology(),
                _ = look.tick() => {
                    let now = Instant::now();
                    let mut seen = Vec::new();
                    if let Some(node) = &mut node {
                        seen = node.look().await;
                        self.look(node, &seen, now).await;
                        node.forget_removed().await;
                    }
                    self.judge(now);
                    self.sample_lag(&seen, now);
                    self.combine_builds();
                    self.tell_states(now);
                    self.probe(now);
                    self.republish |= self.publisher.as_ref().is_some_and(|publisher| publisher.is_due(now));
                    if self.lists.tick(&self.facts, now) {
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
                () = at(hand_out_at) => self.hand_out(),
            }
            if self.publisher.is_none() {
                node = None;
            }
            if self.raised.is_some_and(|at| at <= Instant::now()) {
                self.raised = None;
                node = self.join(&ground).await;
                self.republish = true;
            }
            if std::mem::take(&mut self.republish) {
                self.publish(node.as_mut()).await;
            }
        }
    }

    /// Begins to gossip as the current publisher, once its epoch is on disk or the disk has failed to take it in time.
    async fn join(&mut self, ground: &Ground) -> Option<Node> {
        let publisher = self.publisher.as_ref()?.publisher();
        // Silence would leave peers with old endpoints. If the epoch is lost, the next start is like one with an empty
        // disk: peers report the epoch that they remember, and this replica goes above it.
        if timeout(EPOCH_WAIT, self.save_epoch()).await.is_err() || self.epoch_unsaved {
            tracing::warn!(epoch = publisher.epoch, "the epoch is not on disk yet; publishing anyway");
        }
        match Node::start(ground, publisher).await {
            Ok(node) => Some(node),
            Err(error) => {
                tracing::error!(%error, "cannot start gossip; retrying");
                self.raised = Some(Instant::now() + RAISE_EVERY);
                None
            }
        }
    }

    async fn publish(&mut self, node: Option<&mut Node>) {
        let OfClients { demand, nacked } = self.total();
        let (Some(node), Some(publisher)) = (node, &mut self.publisher) else { return };
        // The run at hand speaks for the last epoch; all is said again once that of the next has begun.
        if self.raised.is_some() {
            return;
        }
        let local = Local { demand, nacked, ..Local::clone(&self.local) };
        let now = Instant::now();
        publisher.advertise(self.build.to_proto());
        publisher.set_records(self.shared.nodes.exchange.own_records().borrow().clone());
        node.set(|set| publisher.tell(&local, now, set)).await;
        self.published.send_replace(Arc::new(publisher.published(&local)));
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
            self.judge(Instant::now());
        }
    }

    fn apply(&mut self, change: Change) {
        // Gossip relays: it may bring what left the topology, or ourselves.
        let known = self.states.contains_key(&change.cluster);
        let Some(incoming) = change.read().filter(|_| known) else { return };
        let facts = self.facts.entry(change.cluster.clone()).or_default();
        if facts.apply(incoming.clone()) {
            self.followers.news(&change.cluster, &incoming);
            self.facts_changed(&change.cluster);
        }
    }

    fn facts_changed(&mut self, cluster: &ClusterName) {
        let Some(facts) = self.facts.get(cluster) else { return };
        if let Some(publisher) = facts.publisher() {
            self.memory.0.lock().insert(cluster.clone(), publisher);
        }
        self.monitor.says_failed(cluster, remote::says_failed(facts));
        self.changed.insert(cluster.clone());
        self.unsaved.insert(cluster.clone());
    }

    /// Reads gossip's heartbeats, and the whole state of those whose facts went on disagreeing.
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
            // The first sight of a publisher may be of a dead one that others still remember.
            if newest.is_some_and(|(known, _)| known == publisher) {
                self.heard(&seen.cluster);
            }
        }
        for cluster in self.states.keys().cloned().collect::<Vec<_>>() {
            let facts = self.facts.entry(cluster.clone()).or_default();
            let Some(publisher) = self.heartbeats.get(&cluster).map(|(publisher, _)| *publisher) else { continue };
            if facts.agrees() && facts.records_agree() && facts.publisher() == Some(publisher) {
                self.disagree.remove(&cluster);
                continue;
            }
            let since = *self.disagree.entry(cluster.clone()).or_insert(now);
            if now.duration_since(since) < RECONCILE_AFTER {
                continue;
            }
            self.disagree.insert(cluster.clone(), now);
            if facts.reconcile(node.state(&cluster, publisher).await) {
                self.followers.all_is_news(&cluster);
                self.facts_changed(&cluster);
            }
        }
    }

    /// Judges every cluster's state anew. What the publisher says stands above what a node that follows it knows itself.
    fn judge(&mut self, now: Instant) {
        let mut states = self.monitor.states(now);
        if let Some(told) = self.followed.states(now) {
            for (cluster, state) in &mut states {
                *state = told.get(cluster).copied().unwrap_or(*state);
            }
        }
        for (cluster, state) in &states {
            if self.states.get(cluster) != Some(state) {
                tracing::info!(%cluster, ?state, "cluster liveness changed");
                self.changed.insert(cluster.clone());
            }
        }
        self.states = states;
    }

    fn follow_topology(&mut self) {
        let topology = self.shared.topology.borrow().clone();
        let before: BTreeSet<ClusterName> = self.states.keys().cloned().collect();
        self.monitor.follow(&topology, &self.shared.cluster, Instant::now());
        self.judge(Instant::now());
        self.facts.retain(|cluster, _| self.states.contains_key(cluster));
        self.list_fleet();
        self.clusters.retain(|cluster, _| self.states.contains_key(cluster));
        self.lists.retain(|cluster| self.states.contains_key(cluster));
        for cluster in self.facts.keys().cloned().collect::<Vec<_>>() {
            self.facts_changed(&cluster);
        }
        // A cluster that left must leave the snapshot as well.
        self.changed.extend(self.states.keys().cloned());
        if self.states.keys().any(|cluster| !before.contains(cluster)) {
            self.shared.nodes.follow_anew();
        }
    }

    /// Hands out a new snapshot; what did not change is shared with the last one.
    fn hand_out(&mut self) {
        let nothing = Facts::default();
        let changed = std::mem::take(&mut self.changed);
        for cluster in &changed {
            let facts = self.facts.get(cluster);
            self.lists.facts_changed(cluster, facts, Instant::now());
            self.lists.subscribe(cluster, facts);
        }
        self.hand_out_records(&changed);
        for cluster in changed {
            let Some(state) = self.states.get(&cluster) else { continue };
            let facts = self.facts.get(&cluster).unwrap_or(&nothing);
            self.edit_status(&cluster, |status| status.build = remote::build(facts));
            let (heard, before) = (self.monitor.last_heard(&cluster), self.clusters.get(&cluster).map(AsRef::as_ref));
            let known = remote::cluster(&cluster, facts, *state, heard, before, Instant::now());
            self.clusters.insert(cluster, Arc::new(known));
        }
        self.tell_news();
        let lists = self.lists.hand_out();
        self.remote.send_replace(Arc::new(Remote { clusters: self.clusters.clone(), lists }));
    }

    /// Hands out the records of the other clusters, if those of the `changed` ones differ or a cluster has left.
    fn hand_out_records(&mut self, changed: &BTreeSet<ClusterName>) {
        let owners = &mut self.remote_records.owners;
        let before = owners.len();
        owners.retain(|cluster, _| self.facts.contains_key(cluster));
        let mut differs = owners.len() < before;
        for cluster in changed {
            let Some(facts) = self.facts.get(cluster).filter(|facts| facts.publisher().is_some()) else { continue };
            differs |= !owners.contains_key(cluster);
            differs |= owners.entry(cluster.clone()).or_default().replace(facts.records());
        }
        if differs {
            self.shared.nodes.exchange.set_records(&self.remote_records);
        }
    }

    /// What the clients of the whole cluster ask for.
    pub(crate) fn demand(&self) -> watch::Receiver<Arc<Demand>> {
        self.demand.subscribe()
    }

    /// How many clients of the whole cluster refuse what they were sent.
    pub(crate) fn nacked(&self) -> watch::Receiver<u32> {
        self.nacked.subscribe()
    }

    /// What our own clients need of the publisher, for the streams to the other nodes.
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

    /// What is published, for those who serve it.
    pub(crate) fn published(&self) -> watch::Receiver<Arc<Published>> {
        self.published.subscribe()
    }
}

/// Waits for the next value of a pipe that may not be there.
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
