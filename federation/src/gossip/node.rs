//! This cluster's gossip member: one chitchat instance for one publisher epoch. A new epoch starts a new instance.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, ListenerHandle, spawn_chitchat};
use portolan_topology::names::ClusterName;
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;

use super::digest::{Filter, LARGE};
use super::publish::Outgoing;
use super::state::Incoming;
use super::transport::{Inbox, Observed, PeerTransport, address_of};
use super::value::{self, ValueError};
use crate::peers::Shared;
use crate::proto;
use crate::proto::value::Body;

/// The time between two rounds.
pub(crate) const ROUND: Duration = Duration::from_millis(500);
/// How long chitchat remembers dead members and deleted keys. Its default of a day would fill every round's digest with
/// dead generations.
const GRACE: Duration = Duration::from_secs(15 * 60);
/// Removed keys are deleted in batches, this far apart. Whenever chitchat collects a tombstone, a peer that is still catching
/// up must start over, so a steady trickle of deletions would keep it from ever finishing.
const DELETE_EVERY: Duration = Duration::from_secs(5 * 60);

/// The most peers that are asked for more at once.
const FETCHES: usize = 4;

/// A received value, still encoded as text.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) cluster: ClusterName,
    key: String,
    text: String,
}

impl Change {
    /// Decodes the value. `None` if it is unreadable: a newer peer may use more kinds of keys and formats.
    pub(crate) fn read(&self) -> Option<Incoming> {
        let read = || -> Result<Incoming, ValueError> {
            let raw = value::bytes(&self.text)?;
            let key = self.key.parse().map_err(|error| ValueError::Malformed(format!("{error}")))?;
            Ok(Incoming { key, value: value::decode(&raw)?, raw: raw.into() })
        };
        match read() {
            Ok(incoming) => Some(incoming),
            Err(error) => {
                tracing::debug!(cluster = %self.cluster, key = self.key, %error, "ignoring an unreadable gossip value");
                None
            }
        }
    }
}

/// What gossip knows of one generation of a cluster's publisher.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) cluster: ClusterName,
    pub(crate) publisher: proto::Publisher,
    pub(crate) heartbeat: u64,
    /// chitchat's version of the state that is held here.
    pub(crate) version: u64,
    /// The highest version that a peer announced since the last `Node::generations`; 0 if none did.
    pub(crate) announced: u64,
}

impl Seen {
    /// Whether more than one delta of its state has yet to arrive.
    pub(crate) fn is_far_behind(&self) -> bool {
        self.version.saturating_add(LARGE) < self.announced
    }
}

/// What outlives a chitchat instance: the peer transport, and the channel of changes to the coordinator.
pub(crate) struct GossipContext {
    shared: Arc<Shared>,
    inbox: Inbox,
    changes: mpsc::UnboundedSender<Change>,
    /// The time between two rounds.
    pub(crate) round: Duration,
    /// Leaves digests unfiltered, as release 0.1.0 does. For tests of mixed fleets.
    pub(crate) first_release: bool,
}

impl GossipContext {
    /// `messages` come from the peer streams. Changes are delivered to the returned receiver.
    pub(crate) fn new(
        shared: Arc<Shared>,
        messages: mpsc::Receiver<(ClusterName, Bytes)>,
    ) -> (Self, mpsc::UnboundedReceiver<Change>) {
        let (changes, receiver) = mpsc::unbounded_channel();
        (Self { shared, inbox: Arc::new(Mutex::new(messages)), changes, round: ROUND, first_release: false }, receiver)
    }
}

/// A running chitchat instance.
pub(crate) struct Node {
    handle: ChitchatHandle,
    /// Removed keys awaiting deletion. Listeners are not notified of deletions, so a `Removed` value is gossiped first.
    removed: VecDeque<(Instant, String)>,
    observed: Arc<parking_lot::Mutex<Observed>>,
    _listener: ListenerHandle,
}

impl Node {
    /// Starts an instance that gossips as `publisher`.
    pub(crate) async fn start(context: &GossipContext, publisher: proto::Publisher) -> anyhow::Result<Self> {
        let shared = &context.shared;
        let address = address_of(&shared.cluster);
        let seeds = {
            let topology = shared.topology.borrow();
            let others = topology.clusters().filter(|cluster| cluster.name != shared.cluster);
            others.map(|cluster| address_of(&cluster.name).to_string()).collect()
        };
        let config = ChitchatConfig {
            chitchat_id: ChitchatId::new(id_of(shared, publisher), publisher.epoch, address),
            cluster_id: shared.topology.borrow().name.clone(),
            gossip_interval: context.round,
            listen_addr: address,
            seed_nodes: seeds,
            failure_detector_config: FailureDetectorConfig {
                initial_interval: 2 * ROUND,
                dead_node_grace_period: GRACE,
                ..FailureDetectorConfig::default()
            },
            marked_for_deletion_grace_period: GRACE,
            catchup_callback: None,
            // chitchat copies the state of all live members for watchers. There are none, so keep that copy empty.
            extra_liveness_predicate: Some(Box::new(|_| false)),
        };
        let transport = PeerTransport {
            shared: shared.clone(),
            inbox: context.inbox.clone(),
            observed: Arc::default(),
            filter: (!context.first_release).then(Filter::default),
        };
        let handle = spawn_chitchat(config, Vec::new(), &transport).await?;
        let listener = handle
            .with_chitchat(|chitchat| {
                let (changes, own) = (context.changes.clone(), shared.cluster.clone());
                chitchat.subscribe_event("", move |event| {
                    // The listener also receives this cluster's own values.
                    let other = parse_id(&event.node.node_id).filter(|(cluster, _)| *cluster != own);
                    let Some((cluster, _)) = other else { return };
                    // Fails only at shutdown, when the coordinator is gone.
                    let _ = changes.send(Change { cluster, key: event.key.to_owned(), text: event.value.to_owned() });
                })
            })
            .await;
        Ok(Self { handle, removed: VecDeque::new(), observed: transport.observed, _listener: listener })
    }

    /// Sets the values that `produce` emits, in order. One that is too long is left out and logged.
    pub(crate) async fn set(&mut self, mut produce: impl FnMut(&mut dyn FnMut(Outgoing))) {
        let Self { handle, removed, .. } = self;
        handle
            .with_chitchat(|chitchat| {
                let state = chitchat.self_node_state();
                produce(&mut |Outgoing { key, value }| {
                    match value::encode(&key, &value) {
                        Ok(text) => state.set(&key, text),
                        Err(error) => tracing::error!(%error, "cannot publish a gossip value"),
                    }
                    if matches!(value.body, Some(Body::Removed(_))) {
                        removed.push_back((Instant::now(), key.to_string()));
                    }
                });
            })
            .await;
    }

    /// Gossips with `cluster` immediately, for example when it has just connected.
    pub(crate) fn greet(&self, cluster: &ClusterName) {
        // An error means that the instance has ended, which is monitored elsewhere.
        let _ = self.handle.gossip(address_of(cluster));
    }

    /// Asks for the rest of a truncated delta without waiting for the next round. Call it only when a delta brought changes,
    /// so that the exchanges stop when they make no progress.
    pub(crate) fn fetch_more(&self) {
        let peers = std::mem::take(&mut self.observed.lock().has_more);
        peers.iter().take(FETCHES).for_each(|peer| self.greet(peer));
    }

    /// Deletes the keys that were removed long enough ago for every peer to have seen the removal.
    pub(crate) async fn forget_removed(&mut self) {
        if self.removed.front().is_none_or(|(at, _)| at.elapsed() < GRACE + DELETE_EVERY) {
            return;
        }
        let mut due = Vec::new();
        while self.removed.front().is_some_and(|(at, _)| at.elapsed() >= GRACE) {
            due.extend(self.removed.pop_front());
        }
        self.handle
            .with_chitchat(|chitchat| {
                let state = chitchat.self_node_state();
                for (_, key) in &due {
                    let removed = state.get(key).and_then(|text| value::bytes(text).ok());
                    // The key may have been published again since.
                    let removed = removed.and_then(|bytes| value::decode(&bytes).ok());
                    if removed.is_some_and(|value| matches!(value.body, Some(Body::Removed(_)))) {
                        state.delete(key);
                    }
                }
            })
            .await;
    }

    /// Every generation that gossip knows, including dead ones and this cluster's own.
    pub(crate) async fn generations(&self) -> Vec<Seen> {
        let announced = std::mem::take(&mut self.observed.lock().announced);
        self.handle
            .with_chitchat(|chitchat| {
                let nodes = chitchat.node_states().iter();
                nodes
                    .filter_map(|(id, state)| {
                        let (cluster, incarnation) = parse_id(&id.node_id)?;
                        let publisher = proto::Publisher { epoch: id.generation_id, incarnation };
                        Some(Seen {
                            cluster,
                            publisher,
                            heartbeat: state.heartbeat().into(),
                            version: state.max_version(),
                            announced: announced.get(id).copied().unwrap_or_default(),
                        })
                    })
                    .collect()
            })
            .await
    }

    /// The whole state of a publisher, as gossip has it.
    pub(crate) async fn state(&self, cluster: &ClusterName, publisher: proto::Publisher) -> Vec<Incoming> {
        let changes = self
            .handle
            .with_chitchat(|chitchat| {
                let is_it = |id: &ChitchatId| {
                    id.generation_id == publisher.epoch
                        && parse_id(&id.node_id)
                            .is_some_and(|(name, incarnation)| name == *cluster && incarnation == publisher.incarnation)
                };
                let states = chitchat.node_states().iter().filter(|(id, _)| is_it(id));
                let values = states.flat_map(|(_, state)| state.key_values());
                values
                    .map(|(key, text)| Change { cluster: cluster.clone(), key: key.to_owned(), text: text.to_owned() })
                    .collect::<Vec<_>>()
            })
            .await;
        changes.into_iter().filter_map(|change| change.read()).collect()
    }

    /// Returns when chitchat has ended by itself: it panics on some malformed messages.
    pub(crate) fn ended(&self) -> impl Future<Output = anyhow::Result<()>> + use<> {
        self.handle.termination_watcher()
    }

    /// Stops the instance.
    pub(crate) fn stop(&self) {
        self.handle.abort();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop();
    }
}

/// `CLUSTER/NODE/INCARNATION`: two generations never share an id, even if a wiped disk gave them the same epoch.
fn id_of(shared: &Shared, publisher: proto::Publisher) -> String {
    format!("{}/{}/{:016x}", shared.cluster, shared.node, publisher.incarnation)
}

fn parse_id(id: &str) -> Option<(ClusterName, u64)> {
    let mut parts = id.split('/');
    let cluster = ClusterName::new(parts.next()?).ok()?;
    let _node = parts.next()?;
    let incarnation = u64::from_str_radix(parts.next()?, 16).ok()?;
    parts.next().is_none().then_some((cluster, incarnation))
}
