//! One client's stream: watches the subscribed resources, and passes responses to the transport.
//!
//! It runs in the transport's task, with no task or channel of its own. The transport polls for a response when it has
//! room. Until then changes wait in the [`Inbox`], one latest-wins slot per resource.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::vec;

use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use portolan_topology::flat_map::FlatMap;
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tonic::{Status, Streaming};
use tracing::{debug, warn};

use super::clients::{ClientState, Identity, Peer, Registered, TypeStatuses};
use super::counters::count;
use super::inbox::{Heard, Inbox, Routing};
use super::membership::{Joined, Membership};
use super::open::OpenStream;
use super::protocol::holding::{Holding, SyncState};
use super::protocol::{Changes, Meaning, Response, Stream as Protocol};
use super::server::Shared;
use super::wire::Wire;
use crate::resources::cache::{Dialer, Wanted, Watch, Watcher};
use crate::resources::class::ClientClass;
use crate::resources::gateway::is_own;
use crate::resources::name::{clusters_of, is_cluster_local};
use crate::resources::variant::{self, Variant};
use crate::resources::{Kind, Lookup};
use crate::xds_common::budget::{Account, Charge};
use crate::xds_common::locality::{NodeLocality, source_of};
use crate::xds_common::misuse::ANONYMOUS;
use crate::xds_common::principal::{Principal, namespace_of};
use crate::xds_common::subscribers::{Behind, ClientId, Subscribed};
use crate::xds_common::{NAMESPACE, metadata};

/// Changes within this interval after a response are batched and sent when it ends.
const BATCH: Duration = Duration::from_millis(20);
/// Stock grpc-js reconnects to every backend at each update. It gets this long for its calls between the steps of a ramp.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
/// How long a route waits for the first endpoints of a static cluster. The resources of one change arrive in any order.
const ENDPOINTS_WAIT: Duration = Duration::from_secs(1);
/// A stream is closed if its client reads nothing for this long.
pub(super) const STALL: Duration = Duration::from_secs(60);
/// What a subscribed name costs, in bytes, besides two copies of its text.
const NAME_BYTES: usize = 512;
/// The additional bytes charged to the first stream that subscribes to a resource.
const RESOURCE_BYTES: usize = 2 << 10;
/// The longest name of a Kubernetes namespace.
const MAX_NAMESPACE: usize = 63;

/// How a stream ends.
#[derive(Debug)]
enum End {
    /// The client closed the stream.
    Gone,
    /// The server ends the stream with this status.
    Status(Status),
}

/// The responses of one stream.
pub(super) struct ClientStream<V: Wire> {
    shared: Arc<Shared>,
    requests: Streaming<V::Message>,
    principal: Arc<Principal>,
    account: Account,
    has_picker: bool,
    /// The only type served, or `None` for ADS.
    only: Option<Kind>,
    phase: Phase<V>,
}

enum Phase<V: Wire> {
    /// Waiting for the first request. The timeout is created on the first wait.
    Unknown(Option<Pin<Box<Sleep>>>),
    Open(Arc<Session<V>>),
    Ended,
}

/// A stream whose client is known.
struct Session<V: Wire> {
    inbox: Arc<Inbox>,
    /// `None` during setup, and after the stream is closed as stalled.
    state: Mutex<Option<State<V>>>,
}

type Watched = (Watch, Option<Subscribed>);

struct State<V: Wire> {
    shared: Arc<Shared>,
    registered: Registered,
    /// Present while the client has not accepted its current endpoints.
    behind: Option<Behind>,
    connected: Instant,
    statuses: TypeStatuses,
    only: Option<Kind>,
    node_locality: NodeLocality,
    client: ClientId,
    /// Where a Service is looked up that the client names without a namespace.
    namespace: Option<Box<str>>,
    identity: Identity,
    inbox: Arc<Inbox>,
    watcher: Arc<dyn Watcher>,
    protocol: Protocol<V>,
    /// The gateway that the client belongs to.
    membership: Option<Box<Joined>>,
    /// When the client's certificate or token expires.
    expires: Option<Instant>,
    /// The watch of each subscribed name.
    watches: HashMap<(Kind, Arc<str>), Option<Watched>>,
    /// The memory cost of the subscribed names, and its charge against the client's budget.
    name_bytes: usize,
    charge: Charge,
    /// Responses of the last flush that the transport has not taken. The next flush waits for them.
    waiting: vec::IntoIter<Response>,
    flush_at: Option<Instant>,
    last_flush: Option<Instant>,
    /// The empty clusters that due routes wait for, each with the end of that wait.
    awaited: FlatMap<String, Instant>,
    /// The start times of the oldest unsent endpoint change, and of the oldest that is not ACKed yet.
    unsent: Option<Instant>,
    unacked: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl<V: Wire> ClientStream<V> {
    pub(super) fn new(
        shared: Arc<Shared>,
        requests: Streaming<V::Message>,
        head: &http::request::Parts,
        only: Option<Kind>,
    ) -> Self {
        Self {
            shared,
            requests,
            principal: Principal::of(&head.extensions),
            account: Account::of(&head.extensions),
            has_picker: variant::has_picker(&head.headers),
            only,
            phase: Phase::Unknown(None),
        }
    }

    /// Whether another response of the same flush is ready.
    pub(super) fn has_more(&self) -> bool {
        let Phase::Open(session) = &self.phase else { return false };
        session.state.lock().as_ref().is_some_and(|state| state.waiting.len() > 0)
    }

    /// Waits for the first request, which identifies the client.
    fn poll_begin(&mut self, cx: &mut Context<'_>) -> Poll<Result<Arc<Session<V>>, End>> {
        let shared = &self.shared;
        let counters = &shared.counters;
        let Poll::Ready(first) = poll_request(&mut self.requests, cx)? else {
            if let Phase::Unknown(limit) = &mut self.phase {
                ready!(limit.get_or_insert_with(|| Box::pin(sleep(ANONYMOUS))).as_mut().poll(cx));
            }
            return Poll::Ready(Err(End::Status(counters.refuse_silent())));
        };
        let node = V::node(&first).ok_or_else(|| End::Status(counters.refuse_nameless()))?;
        let (node_locality, topology) = (NodeLocality::of(node, &self.principal), shared.topology.borrow().clone());
        let locality = node_locality.locality(&topology, &shared.cluster, &shared.settings.zones).ok_or_else(|| {
            let own = &shared.cluster;
            let why = format!("this control plane's cluster `{own}` is not in the topology");
            End::Status(counters.refuse(Status::unavailable(why)))
        })?;
        let network = Membership::of_network(node, &self.principal, &topology.name, &shared.cluster);
        let network = network.map_err(|status| End::Status(counters.refuse(status)))?;
        count(&counters.streams);
        let identity = Identity::new(node, self.has_picker, Peer::of(&self.principal), locality);
        let namespace = self.principal.identity.as_ref().and_then(|id| namespace_of(id, id.trust_domain()));
        let namespace = namespace.or_else(|| metadata(node, NAMESPACE));
        let inbox = Arc::new(Inbox::default());
        let mut protocol = Protocol::default();
        let membership = network.or_else(|| Membership::of(node, &identity, &self.principal, topology.name.as_str()));
        let zone = identity.locality.zone.clone();
        let membership = membership.map(|membership| membership.join(zone, &shared.gateways, &shared.envoys, &inbox));
        if membership.is_none() {
            for kind in Kind::ALL.into_iter().filter(|kind| kind.is_complete()) {
                // Wildcards cover only gateway resources, so they are empty for other clients.
                let _ = protocol.set_members(kind, BTreeSet::new());
            }
        }
        let session = Arc::new(Session { inbox: inbox.clone(), state: Mutex::new(None) });
        let open: Weak<Session<V>> = Arc::downgrade(&session);
        let mut state = State {
            shared: shared.clone(),
            registered: shared.clients.enter(open),
            behind: None,
            connected: Instant::now(),
            statuses: TypeStatuses::default(),
            only: self.only,
            node_locality,
            client: ClientId::of(node),
            namespace: namespace.filter(|name| name.len() <= MAX_NAMESPACE).map(Box::from),
            identity,
            watcher: inbox.clone(),
            inbox,
            protocol,
            membership,
            expires: self.principal.expires,
            watches: HashMap::new(),
            name_bytes: 0,
            charge: self.account.charge(0),
            waiting: vec::IntoIter::default(),
            flush_at: None,
            last_flush: None,
            awaited: FlatMap::default(),
            unsent: None,
            unacked: None,
            timer: None,
        };
        state.follow_gateway();
        state.request(&first)?;
        *session.state.lock() = Some(state);
        Poll::Ready(Ok(session))
    }

    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Result<Response, End>> {
        if let Phase::Unknown(_) = self.phase {
            match self.poll_begin(cx) {
                Poll::Ready(Ok(opened)) => self.phase = Phase::Open(opened),
                Poll::Ready(Err(end)) => return Poll::Ready(Err(end)),
                Poll::Pending => return Poll::Pending,
            }
        }
        let Phase::Open(session) = &self.phase else { return Poll::Ready(Err(End::Gone)) };
        let mut state = session.state.lock();
        let Some(state) = state.as_mut() else {
            let limit = STALL.as_secs();
            let why = format!("stream closed: the client read nothing for {limit} s; reconnect");
            return Poll::Ready(Err(End::Status(Status::resource_exhausted(why))));
        };
        state.poll(&mut self.requests, cx)
    }
}

fn name_bytes(name: &str) -> usize {
    NAME_BYTES + 2 * name.len()
}

fn resource_bytes(watched: Option<&Watched>) -> usize {
    if watched.is_some_and(|(watch, _)| watch.first) { RESOURCE_BYTES } else { 0 }
}

/// Polls for the next request. An invalid frame ends the stream with the transport's status.
fn poll_request<M>(requests: &mut Streaming<M>, cx: &mut Context<'_>) -> Poll<Result<M, End>> {
    requests.poll_next_unpin(cx).map(|next| match next {
        Some(Ok(request)) => Ok(request),
        None => Err(End::Gone),
        Some(Err(status)) => Err(End::Status(status)),
    })
}

impl<V: Wire> Unpin for ClientStream<V> {}

impl<V: Wire> Stream for ClientStream<V> {
    type Item = Result<Response, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if let Phase::Ended = this.phase {
            return Poll::Ready(None);
        }
        let Poll::Ready(response) = this.poll_response(cx) else { return Poll::Pending };
        Poll::Ready(match response {
            Ok(response) => Some(Ok(response)),
            Err(end) => {
                this.phase = Phase::Ended;
                match end {
                    End::Gone => None,
                    End::Status(status) => {
                        debug!(%status, "xDS stream ended");
                        Some(Err(status))
                    }
                }
            }
        })
    }
}

impl<V: Wire> OpenStream for Session<V> {
    fn topology_moved(&self) {
        self.inbox.topology_moved();
    }

    fn shown(&self, now: Instant) -> Option<ClientState> {
        let state = self.state.lock();
        let State { registered, connected, statuses, identity, protocol, .. } = state.as_ref()?;
        let of_kind = |kind| Some((kind, statuses.shown(kind, protocol.names(kind), now)?));
        let subscriptions = Kind::ALL.into_iter().filter_map(of_kind).collect();
        Some(identity.shown(registered.stream(), *connected, subscriptions, now))
    }

    fn holdings(&self) -> Option<Vec<(Kind, Vec<Holding>)>> {
        let state = self.state.lock();
        let protocol = &state.as_ref()?.protocol;
        Some(Kind::ALL.map(|kind| (kind, protocol.holdings(kind))).into())
    }

    fn cut_if_stalled(&self) -> bool {
        self.inbox.stalled_for() >= STALL && self.state.lock().take().is_some()
    }
}

impl<V: Wire> State<V> {
    fn poll(&mut self, requests: &mut Streaming<V::Message>, cx: &mut Context<'_>) -> Poll<Result<Response, End>> {
        loop {
            if let Some(response) = self.waiting.next() {
                let has_keys = response.kind == Kind::Sds && !response.resources.is_empty();
                if has_keys && self.expires.is_some_and(|expires| expires <= Instant::now()) {
                    let why = "private keys are withheld: the client's certificate or token has expired; reconnect with a new one";
                    warn!(node = self.identity.node, identity = self.identity.peer.identity, "{why}");
                    return Poll::Ready(Err(End::Status(self.shared.counters.refuse(Status::unauthenticated(why)))));
                }
                if self.waiting.len() == 0 {
                    // Free the buffer, so that an idle stream does not keep it.
                    self.waiting = vec::IntoIter::default();
                }
                count(&self.shared.counters.responses);
                self.inbox.handed_over();
                return Poll::Ready(Ok(response));
            }
            while let Poll::Ready(request) = poll_request(requests, cx) {
                self.request(&request?)?;
            }
            if self.membership.as_mut().is_some_and(|joined| joined.has_just_opened(cx)) {
                self.protocol.expect_no_endpoints();
                self.follow_gateway();
                self.flush_at = self.flush_at.or(self.protocol.is_dirty().then(Instant::now));
            }
            self.hear(cx)?;
            match self.next_flush() {
                Some(at) if at <= Instant::now() => self.flush(),
                Some(at) => {
                    let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(at)));
                    if timer.deadline() != at {
                        timer.as_mut().reset(at);
                    }
                    if timer.as_mut().poll(cx).is_pending() {
                        return Poll::Pending;
                    }
                    self.timer = None;
                }
                None => {
                    self.membership.iter_mut().for_each(|it| it.check_acks(|kind| self.protocol.holdings(kind)));
                    return Poll::Pending;
                }
            }
        }
    }

    fn next_flush(&self) -> Option<Instant> {
        match (self.identity.class, self.identity.variant) {
            (ClientClass::GrpcJs, Variant::Plain) => self.protocol.pace_weights(self.flush_at?, RECONNECT_PAUSE),
            _ => self.flush_at.into_iter().chain(self.awaited.values().copied().max()).min(),
        }
    }

    fn request(&mut self, message: &V::Message) -> Result<(), End> {
        let counters = &self.shared.counters;
        count(&counters.requests);
        let type_url = V::type_url(message);
        let kind = match self.only {
            Some(only) if type_url.is_empty() => Some(only),
            only => Kind::of_type_url(type_url).filter(|kind| only.is_none_or(|only| only == *kind)),
        };
        let Some(kind) = kind else {
            // The protocol leaves unanswered what is not served.
            count(&counters.unknown_types);
            return Ok(());
        };
        if let (Kind::Lds, Some(joined)) = (kind, &mut self.membership) {
            joined.holds(V::held(message));
        }
        let now = Instant::now();
        let (meaning, changes) = self
            .protocol
            .request(V::read(message, kind), now)
            .map_err(|error| End::Status(counters.refuse(Status::resource_exhausted(error.to_string()))))?;
        match meaning {
            Meaning::Subscription => {}
            Meaning::Ack => count(&counters.acks),
            Meaning::Stale => count(&counters.stale_requests),
            Meaning::Nack => count(&counters.nacks),
        }
        if kind == Kind::Eds
            && matches!(meaning, Meaning::Ack | Meaning::Nack)
            && let Some(origin) = self.unacked.take()
            && meaning == Meaning::Ack
        {
            self.shared.cache.timings().propagation.observe(now.duration_since(origin).as_secs_f64());
        }
        self.follow(kind, changes);
        self.charge.set(self.name_bytes).map_err(|status| End::Status(self.shared.counters.refuse(status)))?;
        if kind == Kind::Cds || (kind == Kind::Eds && meaning == Meaning::Subscription) {
            // An Envoy's EDS subscription shows which clusters it holds from an earlier stream. They remain wildcard
            // members until the first CDS response.
            self.follow_gateway();
        }
        self.note(kind, now);
        if self.protocol.is_dirty() {
            // Responses to a request are not delayed for batching.
            self.flush_at = Some(now);
            self.timer = None;
        }
        Ok(())
    }

    /// Whether the client is an Envoy with endpoints of a cluster that it did not get here. Envoy asks for those before routes.
    fn has_static_clusters(&self) -> bool {
        let is_served =
            |name: &str| clusters_of(name).into_iter().any(|it| self.watches.contains_key(&(Kind::Cds, it)));
        self.identity.class == ClientClass::Envoy
            && self.watches.keys().any(|(kind, name)| *kind == Kind::Eds && !is_served(name))
    }

    fn follow(&mut self, kind: Kind, changes: Changes) {
        for name in changes.removed {
            if let Some(((_, name), watched)) = self.watches.remove_entry(&(kind, name)) {
                self.name_bytes -= name_bytes(&name) + resource_bytes(watched.as_ref());
            }
        }
        let static_clusters = kind == Kind::Rds && !changes.added.is_empty() && self.has_static_clusters();
        let gateway = self.membership.as_deref().and_then(Joined::resources);
        for name in changes.added {
            self.inbox.forget(kind, &name);
            if let Entry::Vacant(new) = self.watches.entry((kind, name.clone())) {
                new.insert(None);
                self.name_bytes += name_bytes(&name);
            }
            if kind == Kind::Sds || (self.membership.is_some() && is_own(kind, &name)) {
                let lookup = self.membership.as_ref().map_or(Lookup::Absent(None), |joined| joined.lookup(kind, &name));
                self.protocol.update(kind, &name, lookup);
                continue;
            }
            let is_network = self.membership.as_deref().is_some_and(Joined::is_network);
            let client = &source_of(&self.identity.locality, is_network && is_cluster_local(&name));
            let wanted = Wanted { kind, name: &name, client, class: self.identity.class };
            let tls = gateway.as_ref().and_then(|gateway| Some(&gateway.cluster_tls.get(&name)?[..]));
            let dialer = Dialer {
                namespace: self.namespace.as_deref(),
                static_clusters,
                tls,
                variant: self.identity.variant,
                network_gateway: self.membership.as_ref().and_then(|joined| joined.platform),
            };
            let (lookup, watch) = self.shared.cache.watch_in(wanted, dialer, &self.watcher);
            self.protocol.update(kind, &name, lookup);
            if let Some(watch) = watch {
                let subscribed = (kind == Kind::Eds)
                    .then(|| self.shared.subscribers.add(self.client, &self.identity.node, name.clone()));
                if kind == Kind::Rds && self.membership.is_none() {
                    self.inbox.set_routing(Routing::Services);
                }
                let watched = Some((watch, subscribed));
                self.name_bytes += resource_bytes(watched.as_ref());
                self.name_bytes -= resource_bytes(self.watches.insert((kind, name), watched).flatten().as_ref());
            }
        }
    }

    /// Applies the gateway's current resources to the client's subscriptions.
    fn follow_gateway(&mut self) {
        let Some(resources) = self.membership.as_deref().map(Joined::resources) else { return };
        self.inbox.set_routing(Routing::Gateway(resources.clone()));
        let Some(resources) = resources else { return };
        for kind in Kind::ALL.into_iter().filter(|kind| kind.is_complete()) {
            let members = resources.members(kind);
            let changes = match kind {
                Kind::Cds => self.protocol.set_clusters(members),
                _ => self.protocol.set_members(kind, members),
            };
            if !changes.is_empty() {
                self.follow(kind, changes);
                self.note(kind, Instant::now());
            }
        }
        for kind in Kind::ALL {
            for name in self.protocol.names(kind).into_iter().filter(|name| is_own(kind, name)) {
                let lookup = self.membership.as_ref().map_or(Lookup::Unknown, |joined| joined.lookup(kind, &name));
                self.protocol.update(kind, &name, lookup);
            }
        }
    }

    /// Applies the pending changes from the inbox.
    fn hear(&mut self, cx: &mut Context<'_>) -> Result<(), End> {
        let Heard { news, origin, moved, gateway } = self.inbox.take(cx.waker());
        self.unsent = self.unsent.or(origin);
        if moved {
            let Shared { topology, cluster, settings, .. } = &*self.shared;
            let locality = self.node_locality.locality(&topology.borrow(), cluster, &settings.zones);
            if locality.as_ref() != Some(&self.identity.locality) {
                return Err(End::Status(Status::unavailable(
                    "a topology or Node update changed this client's locality; reconnect",
                )));
            }
        }
        if news.is_empty() && gateway.is_none() {
            return Ok(());
        }
        news.for_each(|(kind, name), lookup| self.protocol.update(kind, &name, lookup));
        if let (Some(resources), Some(joined)) = (gateway, &mut self.membership) {
            let is_watched = |name: &&Arc<str>| self.watches.contains_key(&(Kind::Cds, Arc::clone(name)));
            let changed =
                Vec::from_iter(resources.changed_tls(joined.resources().as_deref()).filter(is_watched).cloned());
            joined.take(resources);
            self.follow(Kind::Cds, Changes { added: changed.clone(), removed: changed });
            self.follow_gateway();
        }
        if !self.protocol.is_dirty() {
            self.forget_unsent();
            self.awaited = FlatMap::default();
        } else if self.flush_at.is_none() {
            let now = Instant::now();
            self.flush_at = Some(self.last_flush.map_or(now, |last| (last + BATCH).max(now)));
        }
        Ok(())
    }

    fn flush(&mut self) {
        self.flush_at = None;
        self.timer = None;
        let now = Instant::now();
        // A dirty kind may yield no response: the client reconnected with that content, or NACKed it before.
        let dirty = self.protocol.dirty();
        let routes_wait = self.await_endpoints(now);
        self.waiting = self.protocol.flush_with(routes_wait).into_iter();
        if self.waiting.len() > 0 {
            self.last_flush = Some(now);
        }
        if self.waiting.as_slice().iter().any(|response| response.kind == Kind::Eds) {
            let sent = self.unsent.take();
            self.unacked = self.unacked.or(sent);
        } else {
            self.forget_unsent();
        }
        let mut concerned = [false; Kind::ALL.len()];
        dirty
            .chain(self.waiting.as_slice().iter().map(|response| response.kind))
            .for_each(|kind| concerned[kind as usize] = true);
        for kind in Kind::ALL.into_iter().filter(|kind| concerned[*kind as usize]) {
            self.note(kind, now);
        }
    }

    /// Updates the static clusters that due routes wait for. Returns whether they still wait for any.
    fn await_endpoints(&mut self, now: Instant) -> bool {
        let before = std::mem::take(&mut self.awaited);
        if !self.protocol.dirty().any(|kind| kind == Kind::Rds) || !self.has_static_clusters() {
            return false;
        }
        let awaited = FlatMap::from_iter(self.protocol.empty_clusters_of_due_routes().map(|cluster| {
            let until = before.get(&cluster).copied().unwrap_or(now + ENDPOINTS_WAIT);
            (cluster, until)
        }));
        if awaited.values().any(|until| *until > now) {
            self.awaited = awaited;
        }
        !self.awaited.is_empty()
    }

    /// A change that needs no response is not timed, unless the response may be waiting for the client's last answer.
    fn forget_unsent(&mut self) {
        if self.unsent.is_some() && self.protocol.standing(Kind::Eds).answered {
            self.unsent = None;
        }
    }

    /// Records the status of `kind`'s subscription at `now`, and logs a new NACK.
    fn note(&mut self, kind: Kind, now: Instant) {
        let standing = self.protocol.standing(kind);
        if kind == Kind::Eds {
            let is_behind = matches!(standing.state(), SyncState::Stale | SyncState::Nacked);
            let mark = || self.shared.subscribers.mark_behind(self.client);
            self.behind = is_behind.then(|| self.behind.take().unwrap_or_else(mark));
        }
        if self.statuses.note(kind, standing, now) {
            self.registered.set_nacks(self.statuses.nacks());
            if let Some(reason) = self.statuses.nack_to_log(kind, now) {
                warn!(node = self.identity.node, %kind, %reason, "xDS client NACKed a response");
                self.shared.nacks.add(kind, &self.identity.node, reason);
            }
        }
    }
}
