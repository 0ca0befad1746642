//! The accepting end of a port: a stream of authenticated connections that have sent the HTTP/2 preface.
//!
//! Handshakes run concurrently, so a slow one delays no other. The server's keepalive covers a connection only after
//! its preface; until then this module enforces the limits.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use jiff::Timestamp;
use portolan_topology::names::ClusterName;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::server::Connected;

use super::material::expiry;
use super::{PREFACE, Refusal, Refusals};
use crate::identity::{IdentityError, SpiffeId};
use crate::net::{BoxStream, Listener};

/// The server's keepalive ping interval for an idle connection. The listener passes on only connections that have sent
/// the HTTP/2 preface.
pub const KEEPALIVE: Duration = Duration::from_secs(30);
/// How long the server waits for the reply to a keepalive ping.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The most pending client handshakes; more wait in the listen queue. Before it presents a certificate, each can hold
/// 64 KiB with an unfinished handshake: 128 MiB in all, of the 512 MiB that the chart allows. A per-address limit would
/// hit legitimate clients behind a load balancer.
const CLIENTS: usize = 2048;
/// The same for control planes, which are few: 32 MiB.
const PEERS: usize = 512;
/// The time limit for the TLS handshake and the HTTP/2 preface. It matches the connect timeout of gRPC clients, so that
/// none is refused in a reconnect storm that keeps either side busy for seconds.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);
/// How long a pending client keeps its slot while others wait for one. Thousands reconnect at once when a control plane
/// returns, and none is refused as long as 410 handshakes a second complete.
pub(super) const STORM: Duration = Duration::from_secs(5);
/// The wait after a failed accept: out of file descriptors, it would fail again at once.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// The identity of a connection's remote end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The address that it came from.
    pub remote: SocketAddr,
    /// The SPIFFE id of its verified certificate, if it presented one that has one.
    pub spiffe: Option<SpiffeId>,
    /// The cluster that this id names within our trust domain.
    pub cluster: Option<ClusterName>,
}

/// Which connections a port admits.
#[derive(Debug, Clone)]
pub enum Rule {
    /// Control planes only: TLS, and a certificate for a cluster of the trust domain.
    Peers {
        /// The server's TLS configuration.
        tls: Arc<ServerConfig>,
        /// The trust domain.
        trust_domain: Arc<str>,
    },
    /// Any client that the TLS configuration accepts.
    Clients {
        /// The server's TLS configuration.
        tls: Arc<ServerConfig>,
        /// The trust domain in which ids name clusters.
        trust_domain: Arc<str>,
    },
    /// Plain text.
    Plain,
}

impl Rule {
    /// The most pending handshakes.
    fn room(&self) -> usize {
        match self {
            Self::Peers { .. } => PEERS,
            Self::Clients { .. } | Self::Plain => CLIENTS,
        }
    }

    /// How long a pending connection keeps its slot while others wait. Then the oldest is evicted, or silent
    /// connections could block the port. Peers are few, so they need not wait behind unauthenticated connections.
    fn grace(&self) -> Duration {
        match self {
            Self::Peers { .. } => Duration::ZERO,
            Self::Clients { .. } | Self::Plain => STORM,
        }
    }
}

/// An admitted connection.
pub struct Accepted {
    /// The part of the preface, consumed during admission, that is still to be replayed to the reader.
    preface: &'static [u8],
    io: BoxStream,
    peer: Arc<PeerIdentity>,
    expires: Option<Timestamp>,
    _held: Option<Box<dyn Send>>,
}

impl Accepted {
    /// The identity of the remote end.
    #[must_use]
    pub fn peer(&self) -> &PeerIdentity {
        &self.peer
    }

    /// The earliest expiry in the client's certificate chain. `None`: it presented no certificate.
    #[must_use]
    pub fn expires(&self) -> Option<Timestamp> {
        self.expires
    }

    /// Keeps `value` until the connection closes.
    pub(crate) fn holding(self, value: impl Send + 'static) -> Self {
        Self { _held: Some(Box::new(value)), ..self }
    }
}

impl std::fmt::Debug for Accepted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Accepted").field("peer", &self.peer).finish_non_exhaustive()
    }
}

impl Connected for Accepted {
    type ConnectInfo = Arc<PeerIdentity>;

    fn connect_info(&self) -> Arc<PeerIdentity> {
        self.peer.clone()
    }
}

impl AsyncRead for Accepted {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if !self.preface.is_empty() {
            return Pin::new(&mut self.preface).poll_read(cx, buf);
        }
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// The connections of one port, for tonic's `serve_with_incoming`. Dropping it closes the port.
#[derive(Debug)]
pub struct Incoming {
    accepted: mpsc::Receiver<Accepted>,
    _accepting: AbortOnDropHandle<()>,
}

impl Incoming {
    /// Accepts the connections from `listener` that `rule` admits, and records the others in `refusals`.
    #[must_use]
    pub fn new(listener: Box<dyn Listener>, rule: Rule, refusals: Arc<Refusals>) -> Self {
        let room = rule.room();
        Self::with_room(listener, rule, refusals, room)
    }

    /// Like `new`, with at most `room` pending handshakes.
    pub(super) fn with_room(listener: Box<dyn Listener>, rule: Rule, refusals: Arc<Refusals>, room: usize) -> Self {
        let (sender, accepted) = mpsc::channel(64);
        let accepting = tokio::spawn(accept(listener, rule, refusals, sender, room));
        Self { accepted, _accepting: AbortOnDropHandle::new(accepting) }
    }

    /// The next connection.
    pub async fn next(&mut self) -> Option<Accepted> {
        self.accepted.recv().await
    }
}

impl futures::Stream for Incoming {
    type Item = io::Result<Accepted>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.accepted.poll_recv(cx).map(|accepted| accepted.map(Ok))
    }
}

async fn accept(
    mut listener: Box<dyn Listener>,
    rule: Rule,
    refusals: Arc<Refusals>,
    sender: mpsc::Sender<Accepted>,
    room: usize,
) {
    // Each permit evicts one pending connection, oldest first. Unused permits are withdrawn once a slot is free.
    let crowded = Arc::new(Semaphore::new(0));
    let grace = rule.grace();
    let mut newcomers = JoinSet::new();
    loop {
        let mut accepting = listener.accept();
        let accepted = loop {
            tokio::select! {
                biased;
                // Reap finished handshakes, so that they hold neither a slot nor memory.
                Some(_) = newcomers.join_next() => {}
                accepted = &mut accepting => break accepted,
            }
        };
        let (stream, remote) = match accepted {
            Ok(connection) => connection,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                // Pending connections may be using up the file descriptors, so evict up to an eighth of them.
                let leaving = newcomers.len().div_ceil(8);
                crowded.add_permits(leaving);
                tokio::time::sleep(ACCEPT_RETRY).await;
                crowded.forget_permits(leaving);
                continue;
            }
        };
        if newcomers.len() >= room {
            crowded.add_permits(1);
            // Wait until a handshake finishes or is evicted.
            newcomers.join_next().await;
            crowded.forget_permits(1);
        }
        let (rule, refusals, sender, crowded) = (rule.clone(), refusals.clone(), sender.clone(), crowded.clone());
        newcomers.spawn(async move {
            let late = |why: String| Err((Refusal::HandshakeTimeout, why));
            let admitted = tokio::select! {
                // A completed handshake wins over the timeouts, however late it is polled.
                biased;
                admitted = admit(stream, remote, &rule) => admitted,
                () = tokio::time::sleep(PATIENCE) => late(format!("no HTTP/2 preface within {PATIENCE:?}")),
                () = give_way(&crowded, grace) => late("no HTTP/2 preface yet, and too many are pending".to_owned()),
            };
            match admitted {
                // The receiver is gone only when the port is closed.
                Ok(Some(accepted)) => drop(sender.send(accepted).await),
                Ok(None) => {}
                Err((refusal, why)) => drop(refusals.refuse(remote.ip(), refusal, &why)),
            }
        });
    }
}

/// Returns when a pending connection is to be evicted, which is never before its `grace` has passed.
async fn give_way(crowded: &Semaphore, grace: Duration) {
    tokio::time::sleep(grace).await;
    // The semaphore is never closed.
    if let Ok(permit) = crowded.acquire().await {
        permit.forget();
    }
}

/// Admits a connection once its client has authenticated and sent the HTTP/2 preface. `None` if it closed before that,
/// as probes do.
async fn admit(stream: BoxStream, remote: SocketAddr, rule: &Rule) -> Result<Option<Accepted>, (Refusal, String)> {
    let Some(mut accepted) = identify(stream, remote, rule).await? else { return Ok(None) };
    let mut received = [0; PREFACE.len()];
    let mut read = 0;
    while read < PREFACE.len() {
        match accepted.io.read(&mut received[read..]).await {
            Ok(0) | Err(_) => return Ok(None),
            Ok(more) => read += more,
        }
        if received[..read] != PREFACE[..read] {
            return Err((Refusal::Malformed, "the client does not use HTTP/2".to_owned()));
        }
    }
    Ok(Some(accepted))
}

/// Runs the TLS handshake, if the port has TLS. `None`: the client closed without an alert, as health checks do.
async fn identify(stream: BoxStream, remote: SocketAddr, rule: &Rule) -> Result<Option<Accepted>, (Refusal, String)> {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    let accepted = |io: BoxStream, peer, expires| {
        Ok(Some(Accepted { preface: PREFACE, io, peer: Arc::new(peer), expires, _held: None }))
    };
    let (tls, trust_domain, peers_only) = match rule {
        Rule::Plain => return accepted(stream, PeerIdentity { remote, spiffe: None, cluster: None }, None),
        Rule::Peers { tls, trust_domain } => (tls, trust_domain, true),
        Rule::Clients { tls, trust_domain } => (tls, trust_domain, false),
    };
    let stream = match TlsAcceptor::from(tls.clone()).accept(stream).await {
        Ok(stream) => stream,
        Err(error) if matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe) => {
            return Ok(None);
        }
        Err(error) => return Err((Refusal::Handshake, format!("the TLS handshake failed: {error}"))),
    };
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let (certificate, expires) = (chain.first(), chain.iter().filter_map(expiry).min());
    let spiffe = match certificate.map(|certificate| SpiffeId::of_certificate(certificate)) {
        Some(Ok(id)) => Some(id),
        // An xDS client's certificate need not have a SPIFFE ID.
        Some(Err(_)) if !peers_only => None,
        Some(Err(error)) => return Err((Refusal::Identity, error.to_string())),
        None => None,
    };
    let cluster = spiffe.as_ref().and_then(|id| id.cluster(trust_domain));
    if peers_only && cluster.is_none() {
        let why = match spiffe {
            Some(found) => {
                IdentityError::NotACluster { found, trust_domain: trust_domain.as_ref().to_owned() }.to_string()
            }
            None => "no certificate".to_owned(),
        };
        return Err((Refusal::Identity, why));
    }
    accepted(Box::new(stream), PeerIdentity { remote, spiffe, cluster }, expires)
}
