//! Opaque payloads by topic, between the replicas of a cluster and between clusters.
//!
//! | | From | To | Delivery |
//! |---|---|---|---|
//! | [Messages](Exchange::send_to_publisher) | any replica | the publisher | at most once |
//! | [Shared state](Exchange::share) | any replica | the other replicas | the latest value of each key, while connected |
//! | [Records](Exchange::gossip) | the publisher | every replica of the other clusters | the latest value of each key, stored on disk |
//!
//! Control planes without [`EXCHANGE`](crate::fleet::EXCHANGE) neither send nor read any of these, but they relay records.

mod snapshot;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use portolan_topology::names::{ClusterName, NodeName};
use tokio::sync::{mpsc, watch};

use self::snapshot::Name;
pub(crate) use self::snapshot::Topics;
pub use self::snapshot::{Entries, Snapshot};
use crate::proto::follow_response::Frame;
use crate::{proto, tracked};

/// The largest payload of a message, in bytes.
pub const MAX_MESSAGE: usize = 4 << 20;
/// The largest payload of a record, in bytes.
pub const MAX_RECORD: usize = 8000;
/// The longest key of a record, in bytes.
pub const MAX_RECORD_KEY: usize = 512;
/// The topic and key of the record that a cluster gossips while its source lists no endpoint at all.
pub(crate) const EMPTY_SOURCE: &str = "empty-source";

/// The topic of measured traffic. Like demand, it changes all the time, so it is written to disk less often.
#[doc(hidden)]
pub const TRAFFIC: &str = "traffic";
/// Messages that may wait for the stream to the publisher.
const OUTGOING: usize = 16;
/// Messages of one topic that may wait for its receiver.
const INCOMING: usize = 64;

/// What this replica shares or gossips, with its changes.
pub(crate) type OwnEntries = tracked::Receiver<Topics, Name>;

/// This replica's relation to the cluster's publisher.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Role {
    /// This replica is the publisher.
    Publisher,
    /// This replica is connected to the named publisher, and has all of its shared state.
    Follower(NodeName),
    /// There is no publisher, it has been silent for 2 seconds, or it is too old for the exchange.
    #[default]
    Unconnected,
}

/// A message to the publisher.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The replica that sent it, which may be this one.
    pub from: NodeName,
    /// Its content.
    pub payload: Bytes,
}

/// One replica's end of the exchange. No method blocks.
#[derive(Clone)]
pub struct Exchange(Arc<Inner>);

struct Inner {
    node: NodeName,
    role: watch::Sender<Role>,
    /// Serializes updates of `role`.
    role_update: Mutex<()>,
    receivers: Mutex<BTreeMap<&'static str, mpsc::Sender<Message>>>,
    /// The queue of each other replica's latest stream.
    outgoing: Mutex<BTreeMap<NodeName, mpsc::Sender<proto::TopicMessage>>>,
    own_state: tracked::Sender<Topics, Name>,
    shared: watch::Sender<Arc<Snapshot<NodeName>>>,
    own_records: tracked::Sender<Topics, Name>,
    records: watch::Sender<Arc<Snapshot<ClusterName>>>,
}

impl Exchange {
    pub(crate) fn new(node: NodeName) -> Self {
        let (role, role_update, receivers, outgoing, own_state, shared, own_records, records) = Default::default();
        Self(Arc::new(Inner { node, role, role_update, receivers, outgoing, own_state, shared, own_records, records }))
    }

    /// Whether this replica is the publisher or is connected to it.
    #[must_use]
    pub fn role(&self) -> watch::Receiver<Role> {
        self.0.role.subscribe()
    }

    /// Queues a message for the publisher's [receiver](Self::receive) of `topic`, even if this replica is the publisher.
    /// Returns false if it was dropped at once: no publisher is connected, the queue is full, or the payload exceeds
    /// [`MAX_MESSAGE`].
    pub fn send_to_publisher(&self, topic: &'static str, payload: Bytes) -> bool {
        let role = self.0.role.borrow().clone();
        match role {
            _ if payload.len() > MAX_MESSAGE => false,
            Role::Publisher => self.deliver(&self.0.node, topic, payload),
            Role::Follower(publisher) => {
                let message = proto::TopicMessage { topic: topic.to_owned(), payload };
                self.0.outgoing.lock().get(&publisher).is_some_and(|queue| queue.try_send(message).is_ok())
            }
            Role::Unconnected => false,
        }
    }

    /// Receives the messages of `topic`. A later call replaces the receiver. Messages are dropped while it is full.
    #[must_use]
    pub fn receive(&self, topic: &'static str) -> mpsc::Receiver<Message> {
        let (sender, receiver) = mpsc::channel(INCOMING);
        self.0.receivers.lock().insert(topic, sender);
        receiver
    }

    /// Replaces what this replica shares with the others in `topic`. Only changed keys are sent, and a replica that
    /// connects receives all of them at once.
    pub fn share(&self, topic: &'static str, entries: Entries) {
        self.0.own_state.edit(|topics| topics.edit(topic, topics.edits(topic, entries)));
    }

    /// Like [`Exchange::share`], but only sets or removes some keys, at a cost that does not depend on the others.
    #[doc(hidden)]
    pub fn share_edits(&self, topic: &'static str, edits: Vec<(String, Option<Bytes>)>) {
        self.0.own_state.edit(|topics| topics.edit(topic, edits));
    }

    /// What the other replicas share. A replica is listed while it is connected.
    #[must_use]
    pub fn shared(&self) -> watch::Receiver<Arc<Snapshot<NodeName>>> {
        self.0.shared.subscribe()
    }

    /// Replaces this cluster's records in `topic`. Call it on every replica: each one's records are gossiped whenever it
    /// is the publisher. A record that exceeds [`MAX_RECORD`] or [`MAX_RECORD_KEY`] is left out and logged.
    ///
    /// # Panics
    ///
    /// If `topic` contains a slash.
    pub fn gossip(&self, topic: &'static str, entries: Entries) {
        assert!(!topic.contains('/'), "the topic `{topic}` contains a slash");
        self.0.own_records.edit(|topics| topics.edit(topic, topics.edits(topic, entries)));
    }

    /// Tells the other clusters whether the source lists no endpoint at all, exported or not. Call it before publishing the services.
    #[doc(hidden)]
    pub fn set_source_empty(&self, is_empty: bool) {
        let record = is_empty.then(|| (EMPTY_SOURCE.to_owned(), Bytes::from_static(b"true")));
        self.gossip(EMPTY_SOURCE, record.into_iter().collect());
    }

    /// Like [`Exchange::share_edits`], for records.
    #[doc(hidden)]
    pub fn gossip_edits(&self, topic: &'static str, edits: Vec<(String, Option<Bytes>)>) {
        assert!(!topic.contains('/'), "the topic `{topic}` contains a slash");
        self.0.own_records.edit(|topics| topics.edit(topic, edits));
    }

    /// The records of the other clusters. Those of a failed cluster are kept until it leaves the topology.
    #[must_use]
    pub fn records(&self) -> watch::Receiver<Arc<Snapshot<ClusterName>>> {
        self.0.records.subscribe()
    }

    /// The records to gossip while this replica is the publisher.
    pub(crate) fn own_records(&self) -> OwnEntries {
        self.0.own_records.subscribe()
    }

    /// Publishes the records of the other clusters.
    pub(crate) fn set_records(&self, records: &Snapshot<ClusterName>) {
        self.0.records.send_replace(Arc::new(records.clone()));
    }

    /// Sets the role to what `role` returns, given the state that has arrived from the other replicas.
    pub(crate) fn update_role(&self, role: impl FnOnce(&Snapshot<NodeName>) -> Role) {
        let _serialized = self.0.role_update.lock();
        let shared = self.0.shared.borrow().clone();
        let role = role(&shared);
        self.0.role.send_if_modified(|before| std::mem::replace(before, role.clone()) != role);
    }

    /// Passes a message to the receiver of its topic, and returns whether that had room.
    pub(crate) fn deliver(&self, from: &NodeName, topic: &str, payload: Bytes) -> bool {
        let message = Message { from: from.clone(), payload };
        self.0.receivers.lock().get(topic).is_some_and(|receiver| receiver.try_send(message).is_ok())
    }

    /// Applies an update of what `from` shares.
    pub(crate) fn merge(&self, from: &NodeName, update: proto::SharedState) {
        self.0.shared.send_modify(|shared| {
            let topics = Arc::make_mut(shared).owners.entry(from.clone()).or_default();
            if update.whole {
                *topics = Topics::default();
            }
            topics.apply(update.entries);
        });
    }

    /// Forgets what a disconnected replica shared.
    pub(crate) fn forget(&self, node: &NodeName) {
        self.0.shared.send_if_modified(|all| all.contains(node) && Arc::make_mut(all).owners.remove(node).is_some());
    }

    /// The frames for a new stream to `to`.
    pub(crate) fn feed(&self, to: &NodeName) -> Feed {
        let (queue, messages) = mpsc::channel(OUTGOING);
        self.0.outgoing.lock().insert(to.clone(), queue);
        Feed { state: self.0.own_state.subscribe(), messages }
    }
}

/// Produces the exchange's frames for one stream to another replica.
pub(crate) struct Feed {
    state: OwnEntries,
    messages: mpsc::Receiver<proto::TopicMessage>,
}

impl Feed {
    /// The next frame. The first one is the whole shared state. Cancel safe.
    pub(crate) async fn next(&mut self) -> Frame {
        tokio::select! {
            biased;
            true = self.state.changed() => Frame::Shared(self.state.read(|topics, changed| match changed.keys() {
                Some(names) => proto::SharedState { whole: false, entries: topics.entries(names.iter().cloned()) },
                None => proto::SharedState { whole: true, entries: topics.entries(topics.names()) },
            })),
            Some(message) = self.messages.recv() => Frame::Message(message),
            else => std::future::pending().await,
        }
    }
}
