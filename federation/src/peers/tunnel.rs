//! Reaches a cluster through another one while the direct link is down, so that endpoint lists arrive wherever gossip does.
//!
//! The other cluster only forwards bytes. TLS is end to end, so it can neither read nor change the lists, and the far end sees
//! an ordinary connection and may run any release. A tunnel can itself carry tunnels, which gives paths of any length.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select_ok;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use hyper_util::rt::TokioIo;
use portolan_topology::names::ClusterName;
use portolan_topology::view::Liveness;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::io::{ReaderStream, StreamReader};
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::{Channel, Uri};
use tonic::{Request, Status, Streaming};

use super::dial::{address, endpoint, error_chain, ping};
use super::{SILENCE, Shared};
use crate::fleet;
use crate::net::{self, Net};
use crate::proto::TunnelData;
use crate::proto::peer_client::PeerClient;
use crate::remote_state::Remote;
use crate::tls::{self, Credentials, PeerIdentity};

/// The header that names the far end.
const TO: &str = "x-portolan-tunnel-to";
/// The most bytes in one message, and in the buffer of each direction.
const CHUNK: usize = 64 << 10;
/// How often the need for tunnels is checked.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The waits between two attempts.
const BACKOFF: std::ops::Range<Duration> = Duration::from_millis(250)..Duration::from_secs(2);

/// The response of a tunnel call.
pub(super) type Frames = BoxStream<'static, Result<TunnelData, Status>>;

/// Keeps a tunnel to each cluster that cannot be dialed but whose heartbeats arrive.
pub(crate) async fn keep_tunnels(
    shared: Arc<Shared>,
    credentials: Arc<Credentials>,
    remote: watch::Receiver<Arc<Remote>>,
) {
    let mut tunnels: BTreeMap<ClusterName, AbortOnDropHandle<()>> = BTreeMap::new();
    loop {
        sleep(CHECK_EVERY).await;
        let mut unreachable = shared.links.unreachable();
        let liveness = |cluster: &ClusterName| remote.borrow().clusters.get(cluster).map(|cluster| cluster.liveness);
        unreachable.retain(|cluster, _| match liveness(cluster).filter(|_| shared.replicas.publishing()) {
            Some(Liveness::Fresh) => true,
            Some(Liveness::Suspect) => tunnels.contains_key(cluster),
            _ => false,
        });
        tunnels.retain(|cluster, _| unreachable.contains_key(cluster));
        for (cluster, direct) in unreachable {
            tunnels.entry(cluster).or_insert_with_key(|cluster| {
                let reconnect = reconnect(shared.clone(), credentials.clone(), cluster.clone(), direct.address);
                shared.supervisor.spawn(format!("tunnel to cluster {cluster}"), reconnect)
            });
        }
    }
}

async fn reconnect(shared: Arc<Shared>, credentials: Arc<Credentials>, cluster: ClusterName, address: String) {
    let mut backoff = BACKOFF.start;
    loop {
        let why = match timeout(tls::HANDSHAKE_TIMEOUT, connect(&shared, &credentials, &cluster, &address)).await {
            Ok(Ok((via, channel))) => {
                let mut registered = None;
                let answered = || {
                    backoff = BACKOFF.start;
                    registered.get_or_insert_with(|| {
                        tracing::info!(%cluster, %via, "fetching endpoint lists through another cluster");
                        shared.links.add_tunnel(&cluster, via.clone(), channel.clone())
                    });
                };
                ping(&shared, channel.clone(), answered).await.to_string()
            }
            Ok(Err(error)) => error_chain(error.as_ref()),
            Err(_) => "timed out".to_owned(),
        };
        tracing::debug!(%cluster, why, "no tunnel");
        sleep(backoff).await;
        backoff = (2 * backoff).min(BACKOFF.end);
    }
}

/// Asks every connected cluster for a tunnel, and connects through the first that agrees.
async fn connect(
    shared: &Shared,
    credentials: &Credentials,
    cluster: &ClusterName,
    address: &str,
) -> anyhow::Result<(ClusterName, Channel)> {
    let (fleet, mut routes) = (shared.fleet.borrow().clone(), shared.links.routes());
    let candidates = fleet.clusters.keys().filter(|via| *via != cluster && fleet.supports(via, fleet::TUNNEL));
    let attempts: Vec<_> =
        candidates.filter_map(|via| Some(open(via, routes.get(via)?.channel, cluster).boxed())).collect();
    anyhow::ensure!(!attempts.is_empty(), "no connected cluster supports tunnels");
    let ((via, stream), _) = timeout(SILENCE, select_ok(attempts)).await??;
    let (endpoint, config) = endpoint(credentials, cluster)?;
    let mut stream = Some(tls::handshake(config, tls::server_name(address)?, stream).await?);
    let connector = tower::service_fn(move |_: Uri| {
        std::future::ready(stream.take().map(TokioIo::new).ok_or_else(|| io::Error::other("the tunnel is closed")))
    });
    Ok((via, endpoint.connect_with_connector(connector).await?))
}

async fn open(via: &ClusterName, channel: Channel, to: &ClusterName) -> anyhow::Result<(ClusterName, net::BoxStream)> {
    let (writer, frames) = outgoing();
    let mut request = Request::new(frames);
    request.metadata_mut().insert(TO, to.as_str().parse()?);
    let incoming = PeerClient::new(channel).tunnel(request).await?.into_inner();
    Ok((via.clone(), stream(incoming, writer)))
}

/// Agrees to a tunnel if this replica is connected to the far end. That is dialed only when data arrives, because the caller
/// asks several clusters and uses one.
pub(super) fn accept(
    shared: Arc<Shared>,
    net: Arc<dyn Net>,
    peer: Arc<PeerIdentity>,
    request: Request<Streaming<TunnelData>>,
) -> Result<Frames, Status> {
    let to: Option<ClusterName> = request.metadata().get(TO).and_then(|to| to.to_str().ok()?.parse().ok());
    let to = to.filter(|to| shared.links.channels().borrow().contains_key(to));
    let address = to.and_then(|to| Some(address(&shared.topology.borrow().cluster(&to)?.control_plane)));
    let address =
        address.ok_or_else(|| Status::unavailable("this cluster is not connected to the tunnel's far end"))?;
    let (mut incoming, (writer, frames)) = (request.into_inner(), outgoing());
    tokio::spawn(async move {
        let forward = async {
            let Some(first) = timeout(SILENCE, incoming.message()).await?? else { return Ok(()) };
            let mut far = timeout(SILENCE, net.dial(&address)).await??;
            far.write_all(&first.data).await?;
            // The call is over when either end closes.
            let ((mut from_near, mut to_near), (mut from_far, mut to_far)) =
                (tokio::io::split(stream(incoming, writer)), tokio::io::split(far));
            tokio::select! {
                copied = tokio::io::copy(&mut from_near, &mut to_far) => copied?,
                copied = tokio::io::copy(&mut from_far, &mut to_near) => copied?,
            };
            anyhow::Ok(())
        };
        tokio::select! {
            ended = forward => tracing::debug!(address, ?ended, "a tunnel ended"),
            _ = shared.removed(&peer) => {}
            () = shared.stop.cancelled() => {}
        }
    });
    Ok(frames.map(Ok).boxed())
}

/// A writer, and the messages that carry what is written to it.
fn outgoing() -> (DuplexStream, impl Stream<Item = TunnelData> + Send + 'static) {
    let (writer, reader) = tokio::io::duplex(CHUNK);
    let chunks = ReaderStream::with_capacity(reader, CHUNK);
    (writer, chunks.filter_map(|chunk| std::future::ready(chunk.ok().map(|data| TunnelData { data }))))
}

fn stream(incoming: Streaming<TunnelData>, writer: DuplexStream) -> net::BoxStream {
    let reader = StreamReader::new(incoming.map_ok(|message| message.data).map_err(io::Error::other));
    Box::new(tokio::io::join(reader, writer))
}
