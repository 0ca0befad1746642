//! The server's end of one xDS stream, as a state machine: requests and changes go in, responses come out.
//!
//! It has no I/O and no clock. The caller supplies each subscribed resource's current state ([`Stream::update`]), and
//! takes responses ([`Stream::flush`]) when the client has room, so a slow client skips to the latest state.
//!
//! Both variants share the type ordering and ACK state ([`ack_state`], [`subscription`]) in this module. They interpret
//! requests and build responses in [`super::sotw`] and [`super::delta`].

pub(super) mod ack_state;
#[cfg(test)]
mod envoy_model_tests;
pub mod holding;
pub(super) mod nack;
pub(super) mod subscription;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holding::{Holding, SyncState};
use subscription::Subscription;
use tokio::time::Instant;

use crate::resources::name::clusters_of;
use crate::resources::{Encoded, Kind, Lookup, Version};

/// How many names one type of one stream may subscribe to.
pub const MAX_NAMES: usize = 10_000;
/// The longest resource name, in bytes. Every subscribed name is stored, even if no such resource exists.
const MAX_NAME_BYTES: usize = 1024;

/// The classification of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Meaning {
    /// A request without a nonce: a first request, or a subscription change.
    Subscription,
    /// The client accepted a response.
    Ack,
    /// The client rejected a response.
    Nack,
    /// The nonce is outdated or was never issued. Such a request triggers a response only if it adds names: requests
    /// arrive in order, so even one with an outdated nonce has the latest subscription.
    Stale,
}

/// The changes that the caller must make to its watches after a request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Names to start watching. Each needs a [`Stream::update`].
    pub added: Vec<Arc<str>>,
    /// Names to stop watching.
    pub removed: Vec<Arc<str>>,
}

impl Changes {
    /// Whether there is nothing to do.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }
}

/// A request that ends the stream.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// More names than a stream may have.
    #[error("{names} {kind} resources in one subscription: at most {MAX_NAMES} are served; use several streams")]
    TooManyNames {
        /// The type.
        kind: Kind,
        /// How many were asked for.
        names: usize,
    },
    /// A name that no resource can have.
    #[error("a {kind} resource name of {bytes} bytes exceeds the limit of {MAX_NAME_BYTES}")]
    NameTooLong {
        /// The type.
        kind: Kind,
        /// Its length.
        bytes: usize,
    },
}

/// Refuses names that are too long to keep.
pub(super) fn check_lengths<'a>(kind: Kind, names: impl Iterator<Item = &'a String>) -> Result<(), RequestError> {
    let too_long = names.map(String::len).find(|bytes| *bytes > MAX_NAME_BYTES);
    too_long.map_or(Ok(()), |bytes| Err(RequestError::NameTooLong { kind, bytes }))
}

/// A response to send.
#[derive(Debug, Clone)]
pub struct Response {
    /// The type.
    pub kind: Kind,
    /// A hash of the whole subscription's content, whatever part of it the response carries.
    pub version: Version,
    /// The sequence number among this type's responses on the stream. The client sees it in [`Response::nonce`].
    pub number: u64,
    /// The resources.
    pub resources: Vec<Encoded>,
    /// The names of removed resources. Only delta responses have them.
    pub removed: Vec<Arc<str>>,
}

impl Response {
    /// The nonce. It includes the type, so that an ACK for one type never matches another type's response.
    #[must_use]
    pub fn nonce(&self) -> String {
        format!("{}-{}", self.kind, self.number)
    }
}

/// The number in a nonce of `kind`'s responses.
fn number_of(kind: Kind, nonce: &str) -> Option<u64> {
    nonce.strip_prefix(kind.acronym())?.strip_prefix('-')?.parse().ok()
}

/// The status of one type's subscription.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standing {
    /// The version sent last; `None`: nothing was sent.
    pub sent: Option<Version>,
    /// The version accepted last.
    pub accepted: Option<Version>,
    /// Whether the client answered everything that was sent.
    pub answered: bool,
    /// The message of the last NACK, while the NACKed content is still current.
    pub nack: Option<Arc<str>>,
}

impl Standing {
    /// The overall sync state.
    #[must_use]
    pub fn state(&self) -> SyncState {
        match (&self.nack, self.sent) {
            (Some(_), _) => SyncState::Nacked,
            (None, None) => SyncState::NotSent,
            // The versions may differ after a NACK whose content has since been replaced or unsubscribed.
            (None, sent) if self.answered || sent == self.accepted => SyncState::Synced,
            (None, Some(_)) => SyncState::Stale,
        }
    }
}

/// A protocol variant's handling of one type's requests and changes.
pub trait Variant: Default {
    /// A decoded request.
    type Request<'a>: Copy;

    /// The type that a request is about.
    fn kind(request: Self::Request<'_>) -> Kind;

    /// Processes a request received at `now`.
    fn request(&mut self, request: Self::Request<'_>, now: Instant) -> Result<(Meaning, Changes), RequestError>;

    /// Records `lookup` as the current state of `name`, in this variant's representation.
    fn update(&mut self, kind: Kind, name: &str, lookup: Lookup);

    /// Builds the response that is due, if any. With `keep_absent`, removals of resources that the client holds are
    /// deferred. The endpoint assignment names of changed clusters are added to `changed`.
    fn respond(&mut self, kind: Kind, keep_absent: bool, changed: &mut BTreeSet<Arc<str>>) -> Option<Response>;

    /// The subscription state.
    fn subscription(&self) -> &Subscription;

    /// The subscription state, mutably.
    fn subscription_mut(&mut self) -> &mut Subscription;
}

fn bit(kind: Kind) -> u8 {
    1 << kind as u8
}

/// The server's end of one stream.
#[derive(Debug, Default)]
pub struct Stream<V> {
    kinds: [V; Kind::ALL.len()],
    /// One bit per kind that may have a response due. This avoids reading the other kinds' state, which is rarely in
    /// the CPU cache when there are thousands of streams.
    dirty: u8,
}

impl<V: Variant> Stream<V> {
    /// Processes a request received at `now`.
    pub fn request(&mut self, request: V::Request<'_>, now: Instant) -> Result<(Meaning, Changes), RequestError> {
        let kind = V::kind(request);
        let first = !self.kinds[kind as usize].subscription().has_begun();
        let (meaning, changes) = self.kinds[kind as usize].request(request, now)?;
        if kind == Kind::Eds && first && !changes.added.is_empty() {
            // A reconnecting Envoy may be sent changed clusters before it reports which endpoints it holds.
            let changed = self.kinds[Kind::Cds as usize].subscription().acks.assignments_under_way();
            self.kinds[Kind::Eds as usize].subscription_mut().acks.send_again(changed);
        }
        self.look_at(kind);
        Ok((meaning, changes))
    }

    /// Sets the names that a wildcard of `kind` covers. A wildcard is not answered until they are set.
    pub fn set_members(&mut self, kind: Kind, members: BTreeSet<Arc<str>>) -> Changes {
        let changes = self.kinds[kind as usize].subscription_mut().set_members(members);
        self.look_at(kind);
        changes
    }

    /// Sets the clusters that a gateway's routes use, which its Envoy's CDS wildcard covers. Call it again after each
    /// EDS subscription and each CDS request.
    ///
    /// With state of the world, a reconnecting Envoy drops each cluster that the first response omits, although its old
    /// routes may still use it. An Envoy subscribes to the endpoints of its services' clusters, so the first
    /// response waits for that request and includes those clusters. They are removed as usual, after the routes.
    pub fn set_clusters(&mut self, mut clusters: BTreeSet<Arc<str>>) -> Changes {
        if self.kinds[Kind::Cds as usize].subscription().may_lose_unnamed() {
            let endpoints = self.kinds[Kind::Eds as usize].subscription();
            if !endpoints.has_begun() {
                self.kinds[Kind::Cds as usize].subscription_mut().withhold_members();
                return Changes::default();
            }
            // An EDS name does not identify the cluster's protocol, which may have changed, so keep every variant.
            clusters.extend(endpoints.acks.named().flat_map(|assignment| clusters_of(assignment)));
        }
        self.set_members(Kind::Cds, clusters)
    }

    /// Ends the wait of [`Stream::set_clusters`] if no endpoints were requested: an Envoy without a service never asks.
    pub fn expect_no_endpoints(&mut self) {
        if !self.kinds[Kind::Eds as usize].subscription().has_begun() {
            self.kinds[Kind::Cds as usize].subscription_mut().forget_unnamed();
        }
    }

    /// Sets the current state of a subscribed resource. Other names are ignored.
    pub fn update(&mut self, kind: Kind, name: &str, lookup: Lookup) {
        self.kinds[kind as usize].update(kind, name, lookup);
        self.look_at(kind);
    }

    /// Whether [`Stream::flush`] may have something to send.
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        self.dirty != 0
    }

    /// The kinds of which [`Stream::flush`] may have something to send.
    pub fn dirty(&self) -> impl Iterator<Item = Kind> + use<V> {
        let dirty = self.dirty;
        Kind::ALL.into_iter().filter(move |kind| dirty & bit(*kind) != 0)
    }

    /// When to flush, instead of at `due`, if new weights alone must wait for `pause` after the client's last ACK of
    /// endpoints. `None` until that ACK arrives.
    pub(super) fn pace_weights(&self, due: Instant, pause: Duration) -> Option<Instant> {
        let acks = &self.kinds[Kind::Eds as usize].subscription().acks;
        if self.dirty != bit(Kind::Eds) || !acks.has_only_new_weights() {
            return Some(due);
        }
        (!acks.awaits_answer()).then(|| acks.accepted_at().map_or(due, |at| due.max(at + pause)))
    }

    /// The clusters that the client has without endpoints, and that due routes would begin to send calls to.
    pub(super) fn empty_clusters_of_due_routes(&self) -> impl Iterator<Item = String> {
        let [routes, endpoints] = [Kind::Rds, Kind::Eds].map(|kind| &self.kinds[kind as usize].subscription().acks);
        let added = routes.replacements().flat_map(|(held, due)| &due.routed_clusters() - &held.routed_clusters());
        added.filter(move |cluster| endpoints.lacks_endpoints(cluster))
    }

    /// Refreshes the dirty bit of `kind`. It must be called after every change to that kind's state.
    fn look_at(&mut self, kind: Kind) {
        if self.kinds[kind as usize].subscription().is_dirty() {
            self.dirty |= bit(kind);
        } else {
            self.dirty &= !bit(kind);
        }
    }

    fn respond(&mut self, kind: Kind, keep_absent: bool, changed: &mut BTreeSet<Arc<str>>) -> Option<Response> {
        if self.dirty & bit(kind) == 0 {
            return None;
        }
        let response = self.kinds[kind as usize].respond(kind, keep_absent, changed);
        self.look_at(kind);
        response
    }

    /// Takes all due responses, in the required order: CDS, EDS, SDS, LDS, RDS, and last the removal of clusters that
    /// no route uses. Listeners, routes and cluster removals wait while an Envoy is warming a cluster.
    pub fn flush(&mut self) -> Vec<Response> {
        self.flush_with(false)
    }

    /// Like [`Stream::flush`]. With `routes_wait`, it stops after SDS.
    pub(super) fn flush_with(&mut self, routes_wait: bool) -> Vec<Response> {
        let mut responses = Vec::new();
        let mut changed = BTreeSet::new();
        responses.extend(self.respond(Kind::Cds, true, &mut changed));
        if !changed.is_empty() {
            // An Envoy warms a changed cluster until its endpoints come again, even if they are the same.
            self.kinds[Kind::Eds as usize].subscription_mut().acks.send_again(changed);
            self.look_at(Kind::Eds);
        }
        for kind in [Kind::Eds, Kind::Sds] {
            responses.extend(self.respond(kind, false, &mut BTreeSet::new()));
        }
        let last = [Kind::Lds, Kind::Rds, Kind::Cds];
        if last.into_iter().any(|kind| self.dirty & bit(kind) != 0) && !routes_wait && !self.is_warming() {
            for kind in last {
                let keep_absent = kind == Kind::Cds && self.may_have_old_routes();
                responses.extend(self.respond(kind, keep_absent, &mut BTreeSet::new()));
            }
        }
        responses
    }

    /// Whether a wildcard CDS client still awaits its first response, or is warming a cluster. Envoy activates a
    /// cluster when the endpoints that it requests arrive, but applies a route at once, so calls would fail in between.
    /// Without endpoints, it ACKs the cluster after 15 s.
    fn is_warming(&self) -> bool {
        let clusters = self.kinds[Kind::Cds as usize].subscription();
        let endpoints = &self.kinds[Kind::Eds as usize].subscription().acks;
        // A client that subscribes to clusters by name learns them from its routes, so those must not wait.
        let is_warm = |cluster: &Encoded| endpoints.was_sent(cluster.assignment());
        clusters.is_wildcard() && (clusters.is_owed() || !clusters.acks.offered().all(is_warm))
    }

    /// Whether the client may still use old routes to removed clusters: it has not ACKed the new listeners and routes,
    /// some subscribed route is unknown, or it reconnected and has not requested routes yet. A reconnecting Envoy
    /// requests all types before it ACKs anything.
    fn may_have_old_routes(&self) -> bool {
        let clusters = self.kinds[Kind::Cds as usize].subscription();
        let routes = self.kinds[Kind::Rds as usize].subscription();
        let has_yet_to_ask = !routes.has_begun() && clusters.has_returned() && clusters.acks.awaits_answer();
        let has_not_taken = |kind| {
            let standing = self.standing(kind);
            !standing.answered || standing.nack.is_some()
        };
        // A client that subscribes to clusters by name unsubscribes from them itself.
        clusters.is_wildcard()
            && (has_yet_to_ask || routes.acks.awaits_news() || has_not_taken(Kind::Lds) || has_not_taken(Kind::Rds))
    }

    /// The subscribed names of `kind`, sorted.
    #[must_use]
    pub fn names(&self, kind: Kind) -> Vec<Arc<str>> {
        self.kinds[kind as usize].subscription().acks.names().cloned().collect()
    }

    /// The client's state for each resource of `kind`, sorted by name.
    #[must_use]
    pub fn holdings(&self, kind: Kind) -> Vec<Holding> {
        self.kinds[kind as usize].subscription().acks.holdings().collect()
    }

    /// The status of `kind`'s subscription.
    #[must_use]
    pub fn standing(&self, kind: Kind) -> Standing {
        self.kinds[kind as usize].subscription().acks.standing()
    }
}
