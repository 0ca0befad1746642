//! Calls to the Raft members of other clusters.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use portolan_topology::names::ClusterName;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::group::Group;
use super::message::{Frame, Reply, Report, Request};
use super::record::{self, RecordError};
use super::rights::Rights;
use super::timing::Timing;
use super::transfer::{FIRST_PART, Part, next_size};
use crate::fleet::POLICY_CHUNKED_APPEND;

/// The bandwidth, in bytes per second, that is assumed for a peer that cannot receive a message in parts.
pub(super) const SLOWEST_LINK: f64 = 64.0 * 1024.0;

/// Carries a message to another cluster's control plane, and its reply back.
#[async_trait]
pub trait Courier: Send + Sync + 'static {
    /// Calls `cluster`. Fails if there is no reply within `limit`.
    async fn call(&self, cluster: &ClusterName, body: Vec<u8>, limit: Duration) -> io::Result<Vec<u8>>;
}

/// Why a call has no reply.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The name is invalid.
    #[error("`{0}` is not a valid cluster name")]
    NotACluster(String),
    /// The cluster is unreachable.
    #[error("{cluster} is unreachable: {source}")]
    Unreachable {
        /// The cluster.
        cluster: String,
        /// The connection's error.
        source: io::Error,
    },
    /// The reply cannot be decoded.
    #[error("{cluster} sent an invalid reply: {source}")]
    Garbled {
        /// The cluster.
        cluster: String,
        /// What is wrong with it.
        source: RecordError,
    },
    /// The cluster rejected the request, or could not complete it.
    #[error("{cluster} replied: {why}")]
    Refused {
        /// The cluster.
        cluster: String,
        /// Its reason.
        why: String,
    },
}

impl CallError {
    /// Whether the message certainly was not delivered, so that it can be sent again.
    pub(super) fn was_not_sent(&self) -> bool {
        matches!(self, Self::Unreachable { source, .. } if was_not_sent(source))
    }

    fn not_sent(cluster: &str, why: impl ToString) -> Self {
        let source = io::Error::new(io::ErrorKind::NotConnected, why.to_string());
        Self::Unreachable { cluster: cluster.to_owned(), source }
    }
}

/// Whether a call that failed with `error` certainly was not delivered.
pub(super) fn was_not_sent(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable, NotConnected};
    matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable | NotConnected)
}

/// What another member reports about itself.
#[derive(Default)]
pub(super) struct Introduction {
    /// Its member id.
    pub(super) seat: u64,
    /// The content hash of its topology.
    pub(super) topology_hash: u64,
    /// Its group, if it has one yet.
    pub(super) group: Option<String>,
    pub(super) features: BTreeSet<String>,
    /// `None` from version 0.1.0.
    pub(super) report: Option<Report>,
}

/// Calls other clusters on behalf of our group.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) courier: Arc<dyn Courier>,
    pub(super) group: Group,
    pub(super) rights: Rights,
    pub(super) timing: Timing,
}

impl Caller {
    /// Sends a request and waits `limit` for the reply. The time that a large request takes to transfer is extra.
    pub(super) async fn call(&self, cluster: &str, mut request: Request, limit: Duration) -> Result<Reply, CallError> {
        let mut attachment = request.attachment().map(std::mem::take).unwrap_or_default();
        let mut body = self.encode(cluster, &request, &attachment)?;
        if attachment.is_empty() && body.len() <= FIRST_PART {
            return Ok(self.exchange(cluster, body, limit).await?.message);
        }
        let asked = Instant::now();
        let peer = self.introduction(cluster, self.timing.stall()).await;
        let peer = peer.ok_or_else(|| CallError::not_sent(cluster, "no reply"))?;
        if peer.features.contains(POLICY_CHUNKED_APPEND) {
            return self.send_in_parts(cluster, &body, asked.elapsed(), limit).await;
        }
        if let Some(inline) = request.attachment() {
            std::mem::swap(inline, &mut attachment);
            body = self.encode(cluster, &request, &[])?;
        }
        let transfer = Duration::from_secs_f64(body.len() as f64 / SLOWEST_LINK);
        Ok(self.exchange(cluster, body, limit + transfer).await?.message)
    }

    async fn send_in_parts(
        &self,
        cluster: &str,
        body: &[u8],
        round_trip: Duration,
        limit: Duration,
    ) -> Result<Reply, CallError> {
        let (mut part, mut size) = (Part { message: xxh3_64(body), length: body.len(), offset: 0 }, FIRST_PART);
        loop {
            let end = body.len().min(part.offset + size);
            let frame = self.encode(cluster, &Request::Part(part), &body[part.offset..end])?;
            let sent = Instant::now();
            // The peer executes the request when it has the last part.
            let reply = if end == body.len() {
                self.exchange(cluster, frame, limit + self.timing.stall()).await?
            } else {
                let reply = self.exchange(cluster, frame, self.timing.stall()).await;
                reply.map_err(|error| CallError::not_sent(cluster, error))?
            };
            match reply.message {
                Reply::Received(offset) if offset < body.len() => part.offset = offset,
                reply => return Ok(reply),
            }
            size = next_size(size, sent.elapsed(), round_trip, self.timing.heartbeat);
        }
    }

    fn encode(&self, cluster: &str, request: &Request, attachment: &[u8]) -> Result<Vec<u8>, CallError> {
        record::encode_with(&Frame::new(self.group.lineage(), request), attachment)
            .map_err(|source| CallError::Garbled { cluster: cluster.to_owned(), source })
    }

    async fn exchange(&self, cluster: &str, body: Vec<u8>, limit: Duration) -> Result<Frame<Reply>, CallError> {
        let name = ClusterName::new(cluster).map_err(|_| CallError::NotACluster(cluster.to_owned()))?;
        let unreachable = |source| CallError::Unreachable { cluster: cluster.to_owned(), source };
        let answer = self.courier.call(&name, body, limit).await.map_err(unreachable)?;
        let frame: Frame<Reply> =
            record::decode(&answer).map_err(|source| CallError::Garbled { cluster: cluster.to_owned(), source })?;
        if self.rights.may_lead(&name) {
            self.group.observe(frame.lineage());
        }
        Ok(frame)
    }

    /// Asks `cluster` for its member. `None`: it is unreachable or cannot take part.
    pub(super) async fn introduction(&self, cluster: &str, limit: Duration) -> Option<Introduction> {
        let body = self.encode(cluster, &Request::Introduce, &[]).ok()?;
        let Frame { group, features, message, .. } = self.exchange(cluster, body, limit).await.ok()?;
        let Reply::Seat { seat, topology_hash, report } = message else { return None };
        Some(Introduction { seat, topology_hash, group, features, report })
    }

    /// Whether a member is in our group, or in none yet and can join it.
    pub(super) fn is_ours(&self, found: &Introduction) -> bool {
        found.group.is_none() || found.group == self.group.id()
    }
}
