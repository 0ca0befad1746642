//! The client state machine for state-of-the-world ADS: subscriptions, ACKs, NACKs and target resolution.
//!
//! It does no I/O and has no clock. Each resource is requested from the servers of its authority, and each server list
//! has a [`Session`]. The driver reports streams, responses and timeouts to the sessions and calls
//! [`SotwClient::settle`]. It then sends each [`Session::next_request`] and publishes [`SotwClient::take_changes`].
//! [`Session::unanswered`] lists the resources that need a timer.
//!
//! A valid resource remains in effect until a valid update replaces it or the server that sent it deletes it. A stream
//! failure changes nothing. Requests are sent in the order LDS, RDS, CDS, EDS.

use std::collections::{BTreeMap, BTreeSet};

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::discovery::v3::{DiscoveryRequest, DiscoveryResponse};
use envoy_types::pb::envoy::service::status::v3::ClientStatusResponse;
use envoy_types::pb::google::protobuf::Any;
use envoy_types::pb::google::rpc::Status;

use super::model::Resolution;
use super::resolve::{Found, Inputs, Resolver};
use super::resources::cluster::Discovery;
use super::resources::listener::Routes;
use super::resources::{self, Decoded, Kind};
use super::status::{self, ResourceStatus};
use super::target::{Target, authority_of};

/// The gRPC status code of a NACK.
pub const INVALID_ARGUMENT: i32 = 3;

/// A server's index in its server list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerIndex(pub usize);

/// Resolves targets from the resources of all sessions.
#[derive(Debug)]
pub struct SotwClient {
    targets: BTreeMap<Target, TargetState>,
    changed: BTreeSet<Target>,
    /// The index of the session that requests each authority's resources.
    authorities: BTreeMap<String, usize>,
    /// The first session handles names without an authority.
    sessions: Vec<Session>,
}

/// The ADS state for one server list, which has at most one stream at a time.
#[derive(Debug)]
pub struct Session {
    node: Node,
    types: [TypeState; 4],
    stream: Option<StreamState>,
    last_server: Option<ServerIndex>,
}

#[derive(Debug)]
struct StreamState {
    server: ServerIndex,
    keeps_deleted: bool,
    node_sent: bool,
}

#[derive(Debug)]
struct TargetState {
    resolution: Resolution,
    /// The inputs of `resolution`, kept to avoid rebuilding it when they are unchanged.
    inputs: Option<Inputs>,
}

#[derive(Debug, Default)]
struct TypeState {
    /// The last version that was accepted, from this server.
    version: String,
    /// The last nonce on this stream.
    nonce: String,
    /// The names last requested on this stream; `None` before the first request.
    asked: Option<BTreeSet<String>>,
    /// The pending ACK or NACK for the last response.
    owed: Option<Result<(), String>>,
    entries: BTreeMap<String, Entry>,
}

/// A subscribed resource.
#[derive(Debug, Default)]
struct Entry {
    good: Option<Good>,
    /// Why there is no valid resource; `None` while it is awaited.
    missing: Option<Missing>,
    /// The last NACKed version and its error, unless a valid version followed.
    nacked: Option<(String, String)>,
    /// Whether a full-state response on this stream omitted the resource, though the same server had sent it before.
    left_out: bool,
}

#[derive(Debug)]
struct Good {
    raw: Any,
    version: String,
    content: Decoded,
    server: ServerIndex,
    /// Whether the resource arrived on the current stream.
    on_stream: bool,
}

#[derive(Debug)]
enum Missing {
    Absent,
    /// The resource timed out while none of its servers was reachable.
    OutOfReach,
    Rejected(String),
}

/// The result of processing a response, for logging.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The response matches no request and changed nothing.
    Ignored,
    /// The response was ACKed.
    Accepted(Kind),
    /// The response was NACKed. Its valid resources were still applied.
    Rejected(Kind, String),
}

impl SotwClient {
    /// Creates a client without targets. `node` is sent in the first request of each stream. `authorities` maps each
    /// authority to a session index; session 0 handles names without an authority.
    #[must_use]
    pub fn new(node: &Node, authorities: BTreeMap<String, usize>) -> Self {
        let last = authorities.values().copied().max().unwrap_or(0);
        let session = |_| Session { node: node.clone(), types: Default::default(), stream: None, last_server: None };
        let (targets, changed) = (BTreeMap::new(), BTreeSet::new());
        Self { targets, changed, authorities, sessions: (0..=last).map(session).collect() }
    }

    /// Returns the session of each server list. Call [`SotwClient::settle`] after updating any of them.
    pub fn sessions(&mut self) -> &mut [Session] {
        &mut self.sessions
    }

    /// Returns the index of the session that requests a resource, or `None` if its authority is unknown.
    #[must_use]
    pub fn session_of(&self, name: &str) -> Option<usize> {
        authority_of(name).map_or(Some(0), |authority| self.authorities.get(authority).copied())
    }

    /// Subscribes to a target.
    pub fn watch(&mut self, target: Target) {
        let fresh = || TargetState { resolution: Resolution::Pending, inputs: None };
        self.targets.entry(target).or_insert_with(fresh);
        self.settle();
    }

    /// Unsubscribes from a target.
    pub fn unwatch(&mut self, target: &Target) {
        self.targets.remove(target);
        self.changed.remove(target);
        self.settle();
    }

    /// Returns a target's current resolution.
    #[must_use]
    pub fn resolution(&self, target: &Target) -> Option<&Resolution> {
        self.targets.get(target).map(|state| &state.resolution)
    }

    /// Returns the accepted, requested and NACKed resources in CSDS format.
    #[must_use]
    pub fn status(&self) -> ClientStatusResponse {
        let statuses = Kind::ALL.into_iter().flat_map(|kind| {
            self.entries(kind).map(move |(name, entry)| ResourceStatus {
                kind,
                name,
                good: entry.good.as_ref().map(|good| (&good.raw, good.version.as_str())),
                absent: matches!(entry.missing, Some(Missing::Absent)),
                nacked: entry.nacked.as_ref().map(|(version, why)| (version.as_str(), why.as_str())),
            })
        });
        status::response(&self.sessions[0].node, statuses)
    }

    /// Returns the targets whose resolution changed since the last call, with the new resolution.
    pub fn take_changes(&mut self) -> Vec<(Target, Resolution)> {
        let changed = std::mem::take(&mut self.changed);
        let now = changed.into_iter().filter_map(|target| {
            let resolution = self.targets.get(&target)?.resolution.clone();
            Some((target, resolution))
        });
        now.collect()
    }
}

impl Session {
    /// Returns whether the session has any subscription.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.types.iter().any(|state| !state.entries.is_empty())
    }

    /// Records that a stream to `server` opened. With `keeps_deleted`, resources that the server omits are kept
    /// (`ignore_resource_deletion`).
    pub fn connected(&mut self, server: ServerIndex, keeps_deleted: bool) {
        self.disconnected();
        let same = self.last_server == Some(server);
        for state in &mut self.types {
            if !same {
                state.version.clear(); // Versions are one server's own.
            }
            for good in state.entries.values_mut().filter_map(|entry| entry.good.as_mut()) {
                good.on_stream = false;
            }
        }
        self.last_server = Some(server);
        self.stream = Some(StreamState { server, keeps_deleted, node_sent: false });
    }

    /// Records that the stream closed. Cached resources are kept.
    pub fn disconnected(&mut self) {
        self.stream = None;
        for state in &mut self.types {
            state.nonce.clear();
            state.asked = None;
            state.owed = None;
            for entry in state.entries.values_mut() {
                entry.left_out = false;
            }
        }
    }

    /// Returns the next request to send, if any.
    pub fn next_request(&mut self) -> Option<DiscoveryRequest> {
        let stream = self.stream.as_mut()?;
        for kind in Kind::ALL {
            let state = &mut self.types[kind as usize];
            let same = match &state.asked {
                Some(asked) => asked.iter().eq(state.entries.keys()),
                None => state.entries.is_empty(),
            };
            if same && state.owed.is_none() {
                continue;
            }
            let error = state.owed.take().and_then(Result::err);
            let names: BTreeSet<String> = state.entries.keys().cloned().collect();
            // On a new stream, a version claims that all named resources are cached, so send it only if they are.
            let holds_all = state.entries.values().all(|entry| entry.good.is_some());
            let version_info = if state.asked.is_some() || holds_all { state.version.clone() } else { String::new() };
            let request = DiscoveryRequest {
                version_info,
                node: (!std::mem::replace(&mut stream.node_sent, true)).then(|| self.node.clone()),
                resource_names: names.iter().cloned().collect(),
                type_url: kind.type_url().to_owned(),
                response_nonce: state.nonce.clone(),
                error_detail: error.map(|message| Status { code: INVALID_ARGUMENT, message, details: Vec::new() }),
                ..DiscoveryRequest::default()
            };
            state.asked = Some(names);
            return Some(request);
        }
        None
    }

    /// Returns a request for probing another server on a separate stream, while the current stream stays open.
    #[must_use]
    pub fn probe(&self) -> DiscoveryRequest {
        // A request without names would be a wildcard.
        let wanted = Kind::ALL.into_iter().find(|kind| !self.types[*kind as usize].entries.is_empty());
        let kind = wanted.unwrap_or(Kind::Listener);
        DiscoveryRequest {
            node: Some(self.node.clone()),
            resource_names: self.types[kind as usize].entries.keys().cloned().collect(),
            type_url: kind.type_url().to_owned(),
            ..DiscoveryRequest::default()
        }
    }

    /// Processes a response.
    pub fn received(&mut self, response: DiscoveryResponse) -> Outcome {
        let (Some(kind), Some(stream)) = (Kind::of(&response.type_url), &self.stream) else { return Outcome::Ignored };
        let state = &mut self.types[kind as usize];
        if state.asked.is_none() {
            return Outcome::Ignored;
        }
        let (given, errors) = state.take(kind, response.resources, &response.version_info, stream.server);
        if kind.is_complete_in_sotw()
            && !stream.keeps_deleted
            && let Some(given) = given
        {
            state.leave_out(&given, stream.server);
        }
        state.nonce = response.nonce;
        if errors.is_empty() {
            state.version = response.version_info;
            state.owed = Some(Ok(()));
            Outcome::Accepted(kind)
        } else {
            let message = format!("xDS response validation errors: [{}]", errors.join("; "));
            state.owed = Some(Err(message.clone()));
            Outcome::Rejected(kind, message)
        }
    }

    /// Returns the resources requested on this stream that have neither arrived nor been deleted. gRPC waits 15 s for
    /// each.
    pub fn unanswered(&self) -> impl Iterator<Item = (Kind, &str)> {
        Kind::ALL.into_iter().flat_map(|kind| {
            let state = &self.types[kind as usize];
            let asked = state.asked.iter().flatten().filter(|name| {
                let entry = state.entries.get(*name);
                entry.is_some_and(|entry| entry.left_out || (entry.good.is_none() && entry.missing.is_none()))
            });
            asked.map(move |name| (kind, name.as_str()))
        })
    }

    /// Returns the clusters and endpoints that cannot be requested because there is no stream. A service that has other
    /// clusters need not wait for them.
    pub fn unreached(&self) -> impl Iterator<Item = (Kind, &str)> {
        let kinds = [Kind::Cluster, Kind::ClusterLoadAssignment].into_iter().filter(|_| self.stream.is_none());
        kinds.flat_map(|kind| {
            let entries = self.types[kind as usize].entries.iter();
            let awaited = entries.filter(|(_, entry)| entry.good.is_none() && entry.missing.is_none());
            awaited.map(move |(name, _)| (kind, name.as_str()))
        })
    }

    /// Marks a resource from [`Session::unanswered`] or [`Session::unreached`] as nonexistent after its timeout.
    pub fn timed_out(&mut self, kind: Kind, name: &str) {
        let missing = if self.stream.is_some() { Missing::Absent } else { Missing::OutOfReach };
        let Some(entry) = self.types[kind as usize].entries.get_mut(name) else { return };
        if entry.left_out || entry.good.is_none() {
            *entry = Entry { missing: Some(missing), ..Entry::default() };
        }
    }
}

impl SotwClient {
    /// Updates subscriptions and resolutions to match the cached resources.
    pub fn settle(&mut self) {
        // Repeat, because a completed resolution releases the resources that the previous one used.
        loop {
            self.subscribe_all();
            if !self.resolve() {
                return;
            }
        }
    }

    /// Updates subscriptions from the Listeners downward, because each resource type references the next.
    fn subscribe_all(&mut self) {
        self.subscribe(Kind::Listener, self.targets.keys().map(|target| target.listener().to_owned()).collect());

        let listeners = self.entries(Kind::Listener);
        let named = listeners.filter_map(|(_, entry)| match entry.good.as_ref().map(|good| &good.content) {
            Some(Decoded::Listener(listener)) => match &listener.routes {
                Routes::Named(name) => Some(name.clone()),
                Routes::Inline(_) => None,
            },
            _ => None,
        });
        let routes = named.collect();
        self.subscribe(Kind::RouteConfiguration, routes);

        let mut clusters = BTreeSet::new();
        for (target, state) in &self.targets {
            let resolver = Resolver::new(self);
            clusters.extend(resolver.clusters(target));
            // Keep the current clusters, which continue to serve until the next resolution is complete.
            if let Resolution::Routing(routing) = &state.resolution
                && resolver.is_incomplete(target)
            {
                clusters.extend(routing.clusters.keys().map(|name| name.to_string()));
                let leaves = routing.assignments().flat_map(|assignment| &assignment.leaves);
                clusters.extend(leaves.map(|leaf| leaf.cluster.to_string()));
            }
        }
        self.subscribe(Kind::Cluster, clusters);

        let services = self.entries(Kind::Cluster).filter_map(|(name, entry)| {
            let Decoded::Cluster(cluster) = &entry.good.as_ref()?.content else { return None };
            match &cluster.discovery {
                Discovery::Eds(service) if service.is_empty() => Some(name.clone()),
                Discovery::Eds(service) => Some(service.clone()),
                Discovery::Aggregate(_) => None,
            }
        });
        let services = services.collect();
        self.subscribe(Kind::ClusterLoadAssignment, services);
    }

    fn subscribe(&mut self, kind: Kind, wanted: BTreeSet<String>) {
        for session in &mut self.sessions {
            session.types[kind as usize].entries.retain(|name, _| wanted.contains(name));
        }
        for name in wanted {
            if let Some(session) = self.session_of(&name) {
                self.sessions[session].types[kind as usize].entries.entry(name).or_default();
            }
        }
    }

    fn entries(&self, kind: Kind) -> impl Iterator<Item = (&String, &Entry)> {
        self.sessions.iter().flat_map(move |session| &session.types[kind as usize].entries)
    }

    /// Re-resolves the targets whose inputs changed, and returns whether any did. Incomplete targets are unchanged.
    fn resolve(&mut self) -> bool {
        let resolver = Resolver::new(self);
        let anew = |(target, state): (&Target, &TargetState)| {
            let (inputs, resolution) = resolver.resolve(target, (state.inputs.as_ref(), &state.resolution))?;
            let same = inputs.is_none() && state.inputs.is_none() && resolution == state.resolution;
            (!same).then(|| (target.clone(), inputs, resolution))
        };
        let results: Vec<_> = self.targets.iter().filter_map(anew).collect();
        let any = !results.is_empty();
        for (target, inputs, resolution) in results {
            let Some(state) = self.targets.get_mut(&target) else { continue };
            state.inputs = inputs;
            if state.resolution != resolution {
                state.resolution = resolution;
                self.changed.insert(target);
            }
        }
        any
    }

    /// Whether the session for this resource currently has no stream.
    pub(super) fn is_out_of_reach(&self, name: &str) -> bool {
        self.session_of(name).is_some_and(|session| self.sessions[session].stream.is_none())
    }

    /// Returns a resource's cache status for the resolver.
    pub(super) fn find(&self, kind: Kind, name: &str) -> Found<'_> {
        let Some(session) = self.session_of(name) else {
            return Found::Missing("its authority is not defined in the bootstrap".into());
        };
        match self.sessions[session].types[kind as usize].entries.get(name) {
            Some(Entry { good: Some(good), .. }) => Found::Good(&good.content),
            Some(Entry { missing: Some(Missing::Absent), .. }) => {
                Found::Missing("not found on the control plane".into())
            }
            Some(Entry { missing: Some(Missing::OutOfReach), .. }) => {
                Found::Missing("its control planes are unreachable".into())
            }
            Some(Entry { missing: Some(Missing::Rejected(error)), .. }) => {
                Found::Missing(format!("invalid resource: {error}"))
            }
            Some(_) | None => Found::Awaited,
        }
    }
}

impl TypeState {
    /// Applies a response's resources, and returns their names and the errors. The names are `None` if any could not be
    /// read, because omissions then cannot be determined.
    fn take(
        &mut self,
        kind: Kind,
        resources: Vec<Any>,
        version: &str,
        server: ServerIndex,
    ) -> (Option<BTreeSet<String>>, Vec<String>) {
        let (mut given, mut all_named) = (BTreeSet::new(), true);
        let mut errors = Vec::new();
        for (i, any) in resources.into_iter().enumerate() {
            let decoded = resources::unwrap(any).and_then(|any| Ok((resources::decode(kind, &any)?, any)));
            let ((name, content), raw) = match decoded {
                Ok(it) => it,
                Err(invalid) => {
                    errors.push(format!("resource index {i}: {invalid}"));
                    all_named = false;
                    continue;
                }
            };
            if !given.insert(name.clone()) {
                errors.push(format!("resource index {i}: duplicate resource name `{name}`"));
                continue;
            }
            let Some(entry) = self.entries.get_mut(&name) else { continue };
            entry.left_out = false;
            match content {
                Ok(content) => entry.replace(raw, content, version, server),
                Err(invalid) => {
                    let error = format!("errors validating {kind} resource: [{invalid}]");
                    entry.nacked = Some((version.to_owned(), error.clone()));
                    errors.push(format!("resource index {i}: {name}: {error}"));
                    if entry.good.is_none() {
                        entry.missing = Some(Missing::Rejected(invalid.to_string()));
                    }
                }
            }
        }
        (all_named.then_some(given), errors)
    }

    /// Handles resources that a full-state response omits. One received on this stream is deleted. One from an earlier
    /// stream to this server is left to the driver's timeout, since a restarted server may not have loaded it yet. One
    /// from another server is kept.
    fn leave_out(&mut self, given: &BTreeSet<String>, server: ServerIndex) {
        for (_, entry) in self.entries.iter_mut().filter(|(name, _)| !given.contains(*name)) {
            match &entry.good {
                Some(good) if good.on_stream => *entry = Entry { missing: Some(Missing::Absent), ..Entry::default() },
                Some(good) => entry.left_out = good.server == server,
                None => {}
            }
        }
    }
}

impl Entry {
    fn replace(&mut self, raw: Any, content: Decoded, version: &str, server: ServerIndex) {
        (self.missing, self.nacked) = (None, None);
        let version = version.to_owned();
        match &mut self.good {
            // An unchanged resource keeps its `Arc`s, so that nothing is re-resolved.
            Some(good) if good.raw == raw => (good.version, good.server, good.on_stream) = (version, server, true),
            good => *good = Some(Good { raw, version, content, server, on_stream: true }),
        }
    }
}

#[cfg(test)]
mod history;
#[cfg(test)]
mod tests;
