//! The accepting end of a port: a stream of connections that have proved who they are, and begun to speak HTTP/2.
//!
//! Newcomers are looked at beside each other, so that a slow one holds up nobody. The server's keep-alive watches over
//! a connection only once its client has spoken; until then the limits are here.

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

/// After so long at most, a silent connection is asked by its server whether it lives. It is one whose client has begun
/// with HTTP/2: the port hands on no other.
pub const KEEPALIVE: Duration = Duration::from_secs(30);
/// And given so long for its answer.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// How many clients may be on their way in; more wait in the listen queue. Before it has shown a certificate, each can
/// make us keep 64 KiB of a handshake that it does not finish: 128 MiB in all, of the 512 MiB that the chart allows. A
/// limit for each address would hit honest clients behind a load balancer.
const CLIENTS: usize = 2048;
/// The same for control planes, which are few: 32 MiB.
const PEERS: usize = 512;
/// How long a newcomer may take to shake hands and to begin with HTTP/2. It is as long as gRPC's clients wait for a
/// connection, so that nobody is refused in a storm that keeps either side busy for seconds.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);
/// How long a client keeps its place while others wait for one. Thousands come at once when a control plane is back,
/// and none of them is refused as long as 410 a second get through.
pub(super) const STORM: Duration = Duration::from_secs(5);
/// The wait after a failed accept: out of file descriptors, it would fail again at once.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// Who is at the other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The address that it came from.
    pub remote: SocketAddr,
    /// The SPIFFE id of its verified certificate, if it presented one that has one.
    pub spiffe: Option<SpiffeId>,
    /// The cluster that this id names within our trust domain.
    pub cluster: Option<ClusterName>,
}

/// Who may come in.
#[derive(Debug, Clone)]
pub enum Rule {
    /// Control planes only: TLS, and a certificate for a cluster of the trust domain.
    Peers {
        /// Our side of the handshake.
        tls: Arc<ServerConfig>,
        /// The trust domain.
        trust_domain: Arc<str>,
    },
    /// Whomever the TLS configuration lets in.
    Clients {
        /// Our side of the handshake.
        tls: Arc<ServerConfig>,
        /// The trust domain in which ids name clusters.
        trust_domain: Arc<str>,
    },
    /// Plain text.
    Plain,
}

impl Rule {
    /// How many newcomers have room.
    fn room(&self) -> usize {
        match self {
            Self::Peers { .. } => PEERS,
            Self::Clients { .. } | Self::Plain => CLIENTS,
        }
    }

    /// How long a newcomer keeps its place while others wait for one; then the oldest gives way, or those that say
    /// nothing would close the port. Peers never come by thousands, and need not wait for strangers.
    fn grace(&self) -> Duration {
        match self {
            Self::Peers { .. } => Duration::ZERO,
            Self::Clients { .. } | Self::Plain => STORM,
        }
    }
}

/// A connection that was let in.
pub struct Accepted {
    /// What is left to read again of what was read to let it in.
    preface: &'static [u8],
    io: BoxStream,
    peer: Arc<PeerIdentity>,
    expires: Option<Timestamp>,
    _held: Option<Box<dyn Send>>,
}

impl Accepted {
    /// Who it is.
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
    /// Accepts from `listener` whomever `rule` lets in; the others go to `refusals`.
    #[must_use]
    pub fn new(listener: Box<dyn Listener>, rule: Rule, refusals: Arc<Refusals>) -> Self {
        let room = rule.room();
        Self::with_room(listener, rule, refusals, room)
    }

    /// The same, with room for this many newcomers.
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
    // Each permit has one newcomer give way, the oldest first. What nobody has taken is withdrawn once there is room.
    let crowded = Arc::new(Semaphore::new(0));
    let grace = rule.grace();
    let mut newcomers = JoinSet::new();
    loop {
        let mut accepting = listener.accept();
        let accepted = loop {
            tokio::select! {
                biased;
                // Who is through, or refused, takes no room and keeps no memory.
                Some(_) = newcomers.join_next() => {}
                accepted = &mut accepting => break accepted,
            }
        };
        let (stream, remote) = match accepted {
            Ok(connection) => connection,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                // Newcomers may hold the file descriptors that are missing. An eighth of them will do for now.
                let leaving = newcomers.len().div_ceil(8);
                crowded.add_permits(leaving);
                tokio::time::sleep(ACCEPT_RETRY).await;
                crowded.forget_permits(leaving);
                continue;
            }
        };
        if newcomers.len() >= room {
            crowded.add_permits(1);
            // Somebody is through, or has given way.
            newcomers.join_next().await;
            crowded.forget_permits(1);
        }
        let (rule, refusals, sender, crowded) = (rule.clone(), refusals.clone(), sender.clone(), crowded.clone());
        newcomers.spawn(async move {
            let late = |why: String| Err((Refusal::HandshakeTimeout, why));
            let admitted = tokio::select! {
                // Whoever has answered goes on, however late we come to read it.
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

/// Returns when a newcomer that has had its `grace` is to give way.
async fn give_way(crowded: &Semaphore, grace: Duration) {
    tokio::time::sleep(grace).await;
    // Nobody closes it.
    if let Ok(permit) = crowded.acquire().await {
        permit.forget();
    }
}

/// Lets a connection in once its client has proved who it is and begun with HTTP/2. `None`: it left before that, as
/// probes do.
async fn admit(stream: BoxStream, remote: SocketAddr, rule: &Rule) -> Result<Option<Accepted>, (Refusal, String)> {
    let Some(mut accepted) = identify(stream, remote, rule).await? else { return Ok(None) };
    let mut said = [0; PREFACE.len()];
    let mut read = 0;
    while read < PREFACE.len() {
        match accepted.io.read(&mut said[read..]).await {
            Ok(0) | Err(_) => return Ok(None),
            Ok(more) => read += more,
        }
        if said[..read] != PREFACE[..read] {
            return Err((Refusal::Malformed, "the client does not use HTTP/2".to_owned()));
        }
    }
    Ok(Some(accepted))
}

/// Shakes hands, where the port has TLS. `None`: the client closed the connection without an alert, as health checks do.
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
        // A client may have a certificate that names it in another way.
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
