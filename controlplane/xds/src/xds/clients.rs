//! The registry of connected clients and their subscriptions, for `portolan clients` and metrics.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::Node;
use parking_lot::Mutex;
use portolan_topology::names::Locality;
use serde::Serialize;
use tokio::time::Instant;

use super::open::OpenStream;
use super::protocol::Standing;
use super::protocol::holding::SyncState;
use crate::resources::class::{ClientClass, version_of};
use crate::resources::variant::Variant;
use crate::resources::{Kind, Version};
use crate::xds_common::principal::Principal;

/// The bytes kept of each client-supplied node field. This exceeds the length of any pod name.
const LONGEST_WORD: usize = 500;
/// The minimum interval between logged NACKs of one stream and type.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// Where a connection comes from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Peer {
    /// Its address.
    pub address: Option<String>,
    /// The identity of its certificate or token.
    pub identity: Option<String>,
}

impl Peer {
    pub(super) fn of(principal: &Principal) -> Self {
        let (address, identity) = (principal.address.as_ref(), principal.identity.as_ref());
        Self { address: address.map(ToString::to_string), identity: identity.map(ToString::to_string) }
    }
}

/// One client's stream, at one moment.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientState {
    /// The stream's number, in the order of arrival.
    pub stream: u64,
    /// `node.id`.
    pub node: String,
    /// The detected client class.
    pub class: ClientClass,
    /// `user_agent_name`.
    pub user_agent: String,
    /// `user_agent_version`.
    pub version: String,
    /// Its address.
    pub address: Option<String>,
    /// The identity of its certificate or token.
    pub identity: Option<String>,
    /// The locality that the server resolved for the client.
    pub locality: Locality,
    /// For how long it has been connected, in milliseconds.
    pub connected_ms: u64,
    /// Its subscriptions.
    pub subscriptions: BTreeMap<Kind, SubscriptionState>,
}

/// One type's subscription.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SubscriptionState {
    /// The names subscribed to; empty for a wildcard.
    pub names: Arc<[Arc<str>]>,
    /// The sync state.
    pub state: SyncState,
    /// Milliseconds since the sync state or the accepted version last changed.
    pub state_ms: u64,
    /// The version sent last.
    pub sent: Arc<str>,
    /// The version accepted last.
    pub accepted: Arc<str>,
    /// The error message, if the client NACKed a resource that is still current.
    pub nack: Option<Arc<str>>,
    /// Milliseconds since that NACK.
    pub nack_ms: Option<u64>,
}

/// The open streams. The registry holds only weak references, and queries a stream's state on demand.
#[derive(Default)]
pub struct ClientsRegistry {
    streams: Mutex<Streams>,
    /// The number of streams with an outstanding NACK.
    nacked: AtomicU32,
}

#[derive(Default)]
struct Streams {
    last: u64,
    open: BTreeMap<u64, Weak<dyn OpenStream>>,
}

/// The client's details from its first request, and the class and locality derived from them.
#[derive(Debug, Clone)]
pub(super) struct Identity {
    pub(super) node: String,
    pub(super) class: ClientClass,
    pub(super) variant: Variant,
    pub(super) user_agent: String,
    pub(super) version: String,
    pub(super) peer: Peer,
    pub(super) locality: Locality,
}

impl Identity {
    pub(super) fn new(node: &Node, has_picker: bool, peer: Peer, locality: Locality) -> Self {
        let kept = |word: &str| word[..word.floor_char_boundary(LONGEST_WORD)].to_owned();
        Self {
            node: kept(&node.id),
            class: ClientClass::of(node),
            variant: Variant::of(node, has_picker),
            user_agent: kept(&node.user_agent_name),
            version: kept(&version_of(node)),
            peer,
            locality,
        }
    }
}

/// The status of each of a stream's subscriptions, with timestamps.
#[derive(Debug, Default)]
pub(super) struct TypeStatuses {
    kinds: [Option<TypeStatus>; Kind::ALL.len()],
}

/// The status of one type's subscription.
#[derive(Debug)]
struct TypeStatus {
    standing: Standing,
    nacked: Option<Instant>,
    /// When a NACK was last logged.
    logged: Option<Instant>,
    /// When the sync state or the accepted version last changed.
    since: Instant,
}

impl ClientsRegistry {
    /// The state of every client, in order of connection.
    #[must_use]
    pub fn snapshot(&self) -> Vec<ClientState> {
        let now = Instant::now();
        self.all().into_iter().filter_map(|stream| stream.shown(now)).collect()
    }

    /// How many streams are open.
    #[must_use]
    pub fn len(&self) -> usize {
        self.streams.lock().open.len()
    }

    /// How many streams have an outstanding NACK.
    #[must_use]
    pub fn nacked(&self) -> u32 {
        self.nacked.load(Ordering::Relaxed)
    }

    /// Whether no stream is open.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The open streams, in order of connection. Dropping a stream takes the registry's lock, so none may be dropped
    /// while that lock is held.
    pub(super) fn all(&self) -> Vec<Arc<dyn OpenStream>> {
        self.streams.lock().open.values().filter_map(Weak::upgrade).collect()
    }

    /// The stream of this number.
    pub(super) fn get(&self, stream: u64) -> Option<Arc<dyn OpenStream>> {
        self.streams.lock().open.get(&stream)?.upgrade()
    }

    /// Registers a stream until the returned guard is dropped.
    pub(super) fn enter(self: &Arc<Self>, stream: Weak<dyn OpenStream>) -> Registered {
        let mut streams = self.streams.lock();
        streams.last += 1;
        let number = streams.last;
        streams.open.insert(number, stream);
        Registered { registry: self.clone(), stream: number, nacks: false }
    }
}

impl std::fmt::Debug for ClientsRegistry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientsRegistry").field("streams", &self.len()).finish_non_exhaustive()
    }
}

impl TypeStatuses {
    /// Records the status of `kind`'s subscription at `now`. Returns whether its NACK appeared, changed or cleared.
    pub(super) fn note(&mut self, kind: Kind, standing: Standing, now: Instant) -> bool {
        let new = || TypeStatus { standing: Standing::default(), nacked: None, logged: None, since: now };
        let status = self.kinds[kind as usize].get_or_insert_with(new);
        let nack_changed = standing.nack != status.standing.nack;
        if nack_changed {
            status.nacked = standing.nack.is_some().then_some(now);
        }
        let as_before = (standing.state(), standing.accepted) == (status.standing.state(), status.standing.accepted);
        if !as_before {
            status.since = now;
        }
        status.standing = standing;
        nack_changed
    }

    /// Whether any subscription has an outstanding NACK.
    pub(super) fn nacks(&self) -> bool {
        self.kinds.iter().flatten().any(|status| status.standing.nack.is_some())
    }

    /// The NACK message of `kind`, if it was recorded at `now` and none was logged within [`LOG_EVERY`]. The rate limit
    /// keeps a client that NACKs everything from flooding the log.
    pub(super) fn nack_to_log(&mut self, kind: Kind, now: Instant) -> Option<Arc<str>> {
        let status = self.kinds[kind as usize].as_mut().filter(|status| status.nacked == Some(now))?;
        if status.logged.is_some_and(|at| now.duration_since(at) < LOG_EVERY) {
            return None;
        }
        status.logged = Some(now);
        status.standing.nack.clone()
    }

    /// The reported state of `kind`'s subscription to `names`. `None` if there is no such subscription.
    pub(super) fn shown(&self, kind: Kind, names: Vec<Arc<str>>, now: Instant) -> Option<SubscriptionState> {
        let TypeStatus { standing, nacked, since, .. } = self.kinds[kind as usize].as_ref()?;
        let state = standing.state();
        let Standing { sent, accepted, nack, .. } = standing.clone();
        let shown = |version: Option<Version>| version.map_or_else(Arc::default, |version| version.to_string().into());
        let (sent, accepted) = (shown(sent), shown(accepted));
        let nack_ms = nacked.map(|at| milliseconds(at, now));
        let state_ms = milliseconds(*since, now);
        Some(SubscriptionState { names: names.into(), state, state_ms, sent, accepted, nack, nack_ms })
    }
}

impl Identity {
    /// The reported state of stream number `stream`, which opened at `connected`.
    pub(super) fn shown(
        &self,
        stream: u64,
        connected: Instant,
        subscriptions: BTreeMap<Kind, SubscriptionState>,
        now: Instant,
    ) -> ClientState {
        let Identity { node, class, user_agent, version, peer, locality, variant: _ } = self.clone();
        ClientState {
            stream,
            node,
            class,
            user_agent,
            version,
            address: peer.address,
            identity: peer.identity,
            locality,
            connected_ms: milliseconds(connected, now),
            subscriptions,
        }
    }
}

fn milliseconds(from: Instant, to: Instant) -> u64 {
    u64::try_from(to.saturating_duration_since(from).as_millis()).unwrap_or(u64::MAX)
}

/// A stream's registry entry. Dropping it unregisters the stream.
#[derive(Debug)]
pub(super) struct Registered {
    registry: Arc<ClientsRegistry>,
    stream: u64,
    /// Whether the stream is counted in the registry's `nacked`.
    nacks: bool,
}

impl Registered {
    /// The stream's number.
    pub(super) fn stream(&self) -> u64 {
        self.stream
    }

    /// Sets whether the stream has an outstanding NACK.
    pub(super) fn set_nacks(&mut self, nacks: bool) {
        let count = &self.registry.nacked;
        match (std::mem::replace(&mut self.nacks, nacks), nacks) {
            (false, true) => count.fetch_add(1, Ordering::Relaxed),
            (true, false) => count.fetch_sub(1, Ordering::Relaxed),
            _ => return,
        };
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.set_nacks(false);
        self.registry.streams.lock().open.remove(&self.stream);
    }
}

#[cfg(test)]
mod tests {
    use portolan_core::fixtures::place;

    use super::*;

    #[test]
    fn what_a_client_reports_about_itself_is_kept_up_to_a_limit() {
        let long = format!("a{}", "ä".repeat(1 << 20));
        let node = Node { id: long.clone(), user_agent_name: long, ..Node::default() };
        let identity = Identity::new(&node, false, Peer::default(), place("a"));
        assert_eq!((identity.node.len(), identity.user_agent.len()), (LONGEST_WORD - 1, LONGEST_WORD - 1));
    }

    #[tokio::test(start_paused = true)]
    async fn one_nack_a_minute_is_logged_for_a_client_that_always_nacks() {
        for texts in [1, 7] {
            let mut statuses = TypeStatuses::default();
            let mut logged = Vec::new();
            for second in 0..180 {
                let nack = Some(format!("no, {}", second % texts).into());
                let now = Instant::now();
                statuses.note(Kind::Eds, Standing { nack, ..Standing::default() }, now);
                logged.extend(statuses.nack_to_log(Kind::Eds, now).map(|_| second));
                tokio::time::advance(Duration::from_secs(1)).await;
            }
            let expected = if texts == 1 { vec![0] } else { vec![0, 60, 120] };
            assert_eq!(logged, expected, "{texts} texts in turn");
        }
    }
}
