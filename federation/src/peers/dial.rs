//! One connection to each other cluster of the topology, dialled again with backoff and jitter for as long as it is there.
//!
//! The publisher uses them for gossip. A Raft member that is not the publisher needs them only for Raft. Other replicas
//! need only the voters, and only while Raft does not reach them.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use portolan_topology::names::ClusterName;
use portolan_topology::topology::ControlPlane;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustls::ClientConfig;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::transport::{Channel, Endpoint, Uri};

use super::budget::GOSSIP_FRAME;
use super::links::Claim;
use super::{HEARTBEAT, SILENCE, Shared, stream};
use crate::identity::SpiffeId;
use crate::net::Net;
use crate::proto;
use crate::proto::peer_client::PeerClient;
use crate::tls::{self, Credentials, PeerIdentity};

const BACKOFF_BASE: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// A stream that lasted this long resets the backoff.
const GOOD: Duration = Duration::from_secs(5);
const FRAMES: usize = 64;

/// What connections are for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Gossip,
    Raft,
}

/// What this replica needs a connection to the control plane `at` for, if it needs one.
fn purpose(shared: &Shared, at: &ControlPlane, cut_off: bool) -> Option<Purpose> {
    if shared.replicas.publishing() {
        Some(Purpose::Gossip)
    } else {
        (shared.replicas.is_raft_member() || (cut_off && at.voter)).then_some(Purpose::Raft)
    }
}

/// Dials every other cluster of the topology, and follows changes of the topology and of this replica's role.
pub(crate) async fn keep_dialled(
    shared: Arc<Shared>,
    net: Arc<dyn Net>,
    credentials: Arc<Credentials>,
    mut cut_off: watch::Receiver<bool>,
    mut rng: StdRng,
) {
    let mut topology = shared.topology.clone();
    let mut own_status = shared.replicas.status();
    let mut dialling: BTreeMap<ClusterName, (Target, AbortOnDropHandle<()>)> = BTreeMap::new();
    loop {
        own_status.borrow_and_update();
        let is_cut_off = *cut_off.borrow_and_update();
        let target = |at: &ControlPlane| Some((at.clone(), purpose(&shared, at, is_cut_off)?));
        let wanted: BTreeMap<_, _> = topology
            .borrow_and_update()
            .clusters()
            .filter(|cluster| cluster.name != shared.cluster)
            .filter_map(|cluster| Some((cluster.name.clone(), target(&cluster.control_plane)?)))
            .collect();
        dialling.retain(|cluster, (target, _)| wanted.get(cluster) == Some(target));
        for (cluster, target) in wanted {
            dialling.entry(cluster).or_insert_with_key(|cluster| {
                let (at, purpose) = &target;
                let peer = Dial {
                    shared: shared.clone(),
                    net: net.clone(),
                    credentials: credentials.clone(),
                    cluster: cluster.clone(),
                    address: address(at),
                    purpose: *purpose,
                    claim: shared.links.claim(cluster),
                };
                let rng = StdRng::seed_from_u64(rng.random());
                (target, shared.supervisor.spawn(format!("connection to cluster {cluster}"), peer.reconnect(rng)))
            });
        }
        tokio::select! {
            Ok(()) = topology.changed() => {}
            Ok(()) = own_status.changed() => {}
            Ok(()) = cut_off.changed() => {}
            // None will change any more; the connections stay.
            else => std::future::pending().await,
        }
    }
}

/// The address and purpose of a connection.
type Target = (ControlPlane, Purpose);

pub(super) fn address(at: &ControlPlane) -> String {
    if at.host.contains(':') { format!("[{}]:{}", at.host, at.port) } else { format!("{}:{}", at.host, at.port) }
}

struct Dial {
    shared: Arc<Shared>,
    net: Arc<dyn Net>,
    credentials: Arc<Credentials>,
    cluster: ClusterName,
    address: String,
    purpose: Purpose,
    claim: Claim,
}

impl Dial {
    async fn reconnect(self, mut rng: StdRng) {
        let mut backoff = BACKOFF_BASE;
        let mut last_error = String::new();
        let arrival = self.shared.links.arrival(&self.cluster);
        loop {
            let begun = Instant::now();
            let why = self.once().await;
            self.shared.links.missed(&self.claim, &self.address, why.message());
            // Logged only on change, because a cluster may be unreachable for hours.
            let why = format!("{}: {}", why.code(), why.message());
            if why != last_error {
                tracing::warn!(cluster = %self.cluster, address = %self.address, why, "peer is unreachable; retrying");
                last_error = why;
            }
            backoff = if begun.elapsed() >= GOOD { BACKOFF_BASE } else { (backoff * 2).min(BACKOFF_MAX) };
            // Jitter, so that clusters that lost the same peer do not reconnect together.
            let wait = backoff.mul_f64(rng.random_range(0.5..=1.0));
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                // The peer has connected to this replica, so it is up.
                () = arrival.notified() => backoff = BACKOFF_BASE,
            }
        }
    }

    /// One connection, from the dial to its end.
    async fn once(&self) -> Status {
        let channel = match self.connect().await {
            Ok(channel) => channel,
            Err(error) => return Status::unavailable(error_chain(&error)),
        };
        let _up = Up::new(self, channel.clone());
        match self.purpose {
            Purpose::Gossip => self.gossip(channel).await,
            Purpose::Raft => ping(&self.shared, channel, || self.shared.links.reached(&self.claim)).await,
        }
    }

    async fn gossip(&self, channel: Channel) -> Status {
        if let Some(stall) = self.shared.stall() {
            return stall;
        }
        let (out, outgoing) = mpsc::channel(FRAMES);
        let _ = out.try_send(self.shared.hello(&self.cluster));
        let mut client = PeerClient::new(channel).max_decoding_message_size(GOSSIP_FRAME);
        let call = client.gossip(ReceiverStream::new(outgoing));
        match tokio::time::timeout(tls::HANDSHAKE_TIMEOUT, call).await {
            Ok(Ok(response)) => {
                let peer = PeerIdentity {
                    remote: SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0),
                    spiffe: None,
                    // The TLS handshake accepted only this cluster.
                    cluster: Some(self.cluster.clone()),
                };
                tracing::info!(cluster = %self.cluster, address = %self.address, "peer connected");
                let send = |frame| stream::offer(&out, frame);
                stream::run(&self.shared, Some(&self.claim), &peer, &self.cluster, None, response.into_inner(), send)
                    .await
            }
            Ok(Err(status)) => status,
            Err(_) => Status::deadline_exceeded("the gossip call timed out"),
        }
    }

    async fn connect(&self) -> Result<Channel, DialError> {
        let (endpoint, config) = endpoint(&self.credentials, &self.cluster)?;
        let (net, address) = (self.net.clone(), self.address.clone());
        let connector = tower::service_fn(move |_: Uri| {
            let (net, config, address) = (net.clone(), config.clone(), address.clone());
            async move { Ok::<_, io::Error>(TokioIo::new(tls::dial(&*net, config, &address).await?)) }
        });
        Ok(endpoint.connect_with_connector(connector).await?)
    }
}

/// The endpoint of `cluster`, and a TLS configuration that accepts only that cluster.
pub(super) fn endpoint(
    credentials: &Credentials,
    cluster: &ClusterName,
) -> Result<(Endpoint, Arc<ClientConfig>), DialError> {
    let config = credentials.client(SpiffeId::of_cluster(credentials.id().trust_domain(), cluster)?)?;
    // The URI is used only for headers; the connector has the address.
    Ok((Endpoint::from_shared(format!("http://{cluster}"))?, config))
}

/// Pings the other end until it fails to answer, and calls `answered` each time that it does.
pub(super) async fn ping(shared: &Shared, channel: Channel, mut answered: impl FnMut()) -> Status {
    let mut client = PeerClient::new(channel);
    loop {
        match tokio::time::timeout(SILENCE, client.ping(proto::PingRequest { sender: Some(shared.sender()) })).await {
            Ok(Ok(_)) => answered(),
            Ok(Err(status)) => return status,
            Err(_) => return Status::deadline_exceeded(format!("no response to a ping within {SILENCE:?}")),
        }
        tokio::time::sleep(HEARTBEAT).await;
    }
}

impl Drop for Dial {
    fn drop(&mut self) {
        self.shared.links.reached(&self.claim);
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error(transparent)]
    Identity(#[from] crate::identity::IdentityError),
    #[error(transparent)]
    Credentials(#[from] tls::CredentialsError),
    #[error("cannot connect")]
    Transport(#[from] tonic::transport::Error),
}

pub(crate) fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

/// Keeps a channel in the registry for as long as its gossip stream lives.
struct Up<'a> {
    dial: &'a Dial,
}

impl<'a> Up<'a> {
    fn new(dial: &'a Dial, channel: Channel) -> Self {
        dial.shared.links.set_channel(&dial.claim, Some(channel));
        Self { dial }
    }
}

impl Drop for Up<'_> {
    fn drop(&mut self) {
        self.dial.shared.links.set_channel(&self.dial.claim, None);
    }
}
