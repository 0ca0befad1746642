//! The follower side: one stream to each other replica of this cluster, redialed until shutdown.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use portolan_topology::names::NodeName;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Status, Streaming};

use super::{MESSAGE, NeedsSlot, ReplicaEvent, frames};
use crate::clock::Weight;
use crate::net::Net;
use crate::peers::{DialError, HEARTBEAT, SILENCE, Shared, error_chain};
use crate::policy;
use crate::proto;
use crate::proto::follow_response::Frame;
use crate::proto::node_client::NodeClient;
use crate::replicas::Up;
use crate::supervisor::joined;
use crate::tls::{self, Credentials};

const BACKOFF_BASE: Duration = Duration::from_millis(100);
/// Replicas are few and close, so one that returns should be found quickly.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// A stream that lasted this long resets the backoff.
const GOOD: Duration = Duration::from_secs(5);
const REQUESTS: usize = 16;

/// Follows every other replica of this cluster, and an unlisted one while it follows this one. `copy` receives the Raft
/// member's updates; it is `None` on the Raft member itself.
pub(crate) async fn keep_following(
    shared: Arc<Shared>,
    net: Arc<dyn Net>,
    credentials: Arc<Credentials>,
    needs: NeedsSlot,
    events: mpsc::Sender<ReplicaEvent>,
    copy: Option<policy::Copy>,
    mut rng: StdRng,
) {
    let mut newcomers = shared.replicas.newcomers();
    let (mut following, mut followed) = (JoinSet::new(), BTreeSet::from([shared.node.clone()]));
    loop {
        newcomers.mark_unchanged();
        for (node, address) in shared.replicas.known() {
            if !followed.insert(node.clone()) {
                continue;
            }
            let follow = Follow {
                shared: shared.clone(),
                net: net.clone(),
                credentials: credentials.clone(),
                needs: needs.clone(),
                events: events.clone(),
                copy: copy.clone().filter(|_| node == *shared.replicas.raft_member()),
                node,
                address,
            };
            following.spawn(follow.reconnect(StdRng::seed_from_u64(rng.random())));
        }
        tokio::select! {
            Ok(()) = newcomers.changed() => {}
            // If it has come back meanwhile, it is followed again.
            Some(ended) = following.join_next() => if let Some(node) = joined(ended) {
                followed.remove(&node);
            },
        }
    }
}

/// Both directions of a stream.
type Stream = (Streaming<proto::FollowResponse>, mpsc::Sender<proto::FollowRequest>);

/// The stream to one replica.
struct Follow {
    shared: Arc<Shared>,
    net: Arc<dyn Net>,
    credentials: Arc<Credentials>,
    node: NodeName,
    address: String,
    needs: NeedsSlot,
    events: mpsc::Sender<ReplicaEvent>,
    copy: Option<policy::Copy>,
}

impl Follow {
    /// Reconnects until the replica is no longer known, then returns its name.
    async fn reconnect(mut self, mut rng: StdRng) -> NodeName {
        let (mut backoff, mut last_error) = (BACKOFF_BASE, String::new());
        loop {
            let begun = Instant::now();
            let why = self.once().await;
            self.shared.replicas.set_up(&self.node, None);
            if let Some(copy) = &self.copy {
                copy.away();
            }
            // Logged only on change, because a replica may be unreachable for hours.
            let why = format!("{}: {}", why.code(), why.message());
            if why != last_error {
                tracing::warn!(node = %self.node, address = self.address, why, "replica is unreachable; retrying");
                last_error = why;
            }
            backoff = if begun.elapsed() >= GOOD { BACKOFF_BASE } else { (backoff * 2).min(BACKOFF_MAX) };
            tokio::time::sleep(backoff.mul_f64(rng.random_range(0.5..=1.0))).await;
            // An unlisted replica may have changed its address meanwhile.
            let known = self.shared.replicas.known().into_iter().find(|(node, _)| *node == self.node);
            let Some((_, address)) = known else { return self.node };
            self.address = address;
        }
    }

    /// One connection, from the dial to its end.
    async fn once(&mut self) -> Status {
        let channel = match self.connect().await {
            Ok(channel) => channel,
            Err(error) => return Status::unavailable(error_chain(&error)),
        };
        let mut before = None;
        loop {
            let mut resync = self.shared.replicas.resync.subscribe();
            let (requests, outgoing) = mpsc::channel(REQUESTS);
            let needs = self.needs.borrow_and_update().to_proto();
            let _ = requests.try_send(self.request(Some(needs)));
            let mut client = NodeClient::new(channel.clone()).max_decoding_message_size(MESSAGE);
            let call = client.follow(ReceiverStream::new(outgoing));
            let mut stream = match tokio::time::timeout(tls::HANDSHAKE_TIMEOUT, call).await {
                Ok(Ok(response)) => (response.into_inner(), requests),
                Ok(Err(status)) => return status,
                Err(_) => return Status::deadline_exceeded("the follow call timed out"),
            };
            tokio::select! {
                status = self.read(&channel, &mut stream, before) => return status,
                Ok(()) = resync.changed() => before = Some(stream),
            }
        }
    }

    /// Reads one stream until it ends. `before` is the stream that it replaces.
    async fn read(&mut self, channel: &Channel, (frames, requests): &mut Stream, mut before: Option<Stream>) -> Status {
        let mut heartbeat = interval(HEARTBEAT);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut own_status = self.shared.replicas.status();
        let mut deadline = Instant::now() + SILENCE;
        loop {
            let request = tokio::select! {
                frame = timeout_at(deadline, frames.message()) => match frame {
                    Ok(Ok(Some(frame))) => {
                        deadline = Instant::now() + SILENCE;
                        // Close the old stream only now that the other end has the new one, so that it keeps our needs.
                        drop(before.take());
                        if let Err(status) = self.take(channel, frame).await {
                            return status;
                        }
                        continue;
                    }
                    Ok(Ok(None)) => return Status::unavailable("the stream is closed"),
                    Ok(Err(status)) => return status,
                    Err(_) => return Status::deadline_exceeded(format!("no heartbeat received for {SILENCE:?}")),
                },
                _ = heartbeat.tick() => self.request(None),
                Ok(()) = own_status.changed() => self.request(None),
                Ok(()) = self.needs.changed() => {
                    let needs = self.needs.borrow_and_update().to_proto();
                    self.request(Some(needs))
                }
            };
            let needs = request.needs.is_some();
            // A heartbeat may be dropped when the queue is full, as it is late anyway. Needs must not be lost.
            match requests.try_send(request) {
                Err(mpsc::error::TrySendError::Full(_)) if needs => {
                    return Status::resource_exhausted("the replica is not reading its stream");
                }
                Err(mpsc::error::TrySendError::Closed(_)) => return Status::unavailable("the stream is closed"),
                _ => {}
            }
        }
    }

    /// What the replica's clock counts for.
    fn weight(&self, is_publishing: bool) -> Weight {
        if is_publishing && !self.shared.replicas.publishing() {
            Weight::Publisher
        } else if self.shared.topology.borrow().clusters().nth(1).is_none() {
            Weight::Vote
        } else {
            Weight::Witness
        }
    }

    async fn take(&self, channel: &Channel, response: proto::FollowResponse) -> Result<(), Status> {
        let sender = response.sender.unwrap_or_default();
        if sender.node != self.node.as_str() {
            let why = format!("{} is replica `{}`, not `{}`; check --nodes", self.address, sender.node, self.node);
            return Err(Status::permission_denied(why));
        }
        let event = match response.frame {
            Some(Frame::Standing(status)) => {
                let newest = status.newest.unwrap_or_default();
                if let Some(clock) = response.clock {
                    self.shared.clock.hear(format!("replica {}", self.node), self.weight(status.publishing), clock);
                }
                self.shared.replicas.set_up(&self.node, Some(Up { channel: channel.clone(), status }));
                ReplicaEvent::Status { newest }
            }
            Some(Frame::Policy(policy)) => {
                if let Some(Err(error)) = self.copy.as_ref().map(|copy| copy.take(&policy)) {
                    tracing::warn!(node = %self.node, %error, "ignoring an unreadable policy update");
                }
                return Ok(());
            }
            Some(Frame::Shared(update)) => {
                self.shared.replicas.merge_shared(&self.node, update);
                return Ok(());
            }
            Some(Frame::Message(message)) => {
                self.shared.replicas.exchange.deliver(&self.node, &message.topic, message.payload);
                return Ok(());
            }
            Some(frame) => match frames::decode(frame) {
                Ok(Some(update)) => ReplicaEvent::Update { node: self.node.clone(), update },
                Ok(None) => return Ok(()),
                Err(error) => {
                    tracing::warn!(node = %self.node, %error, "ignoring an unreadable update from the publisher");
                    return Ok(());
                }
            },
            // A kind of frame from a newer version.
            None => return Ok(()),
        };
        self.events.send(event).await.map_err(|_| Status::unavailable("shutting down"))
    }

    fn request(&self, needs: Option<proto::Needs>) -> proto::FollowRequest {
        let newest = self.shared.replicas.status().borrow().newest;
        let address = self.shared.replicas.address().to_owned();
        proto::FollowRequest { sender: Some(self.shared.sender()), newest, needs, address }
    }

    async fn connect(&self) -> Result<Channel, DialError> {
        let config = self.credentials.client(super::own_id(&self.shared, self.credentials.id().trust_domain())?)?;
        // The URI is used only for headers; the connector has the address.
        let endpoint = Endpoint::from_shared(format!("http://{}", self.node))?;
        let (net, address) = (self.net.clone(), self.address.clone());
        let connector = tower::service_fn(move |_: Uri| {
            let (net, config, address) = (net.clone(), config.clone(), address.clone());
            async move { Ok::<_, io::Error>(TokioIo::new(tls::dial(&*net, config, &address).await?)) }
        });
        Ok(endpoint.connect_with_connector(connector).await?)
    }
}

/// Calls the replica that is the Raft member, over the follow stream's connection.
pub(crate) struct RaftMemberCourier {
    shared: Arc<Shared>,
}

impl RaftMemberCourier {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }
}

/// Longer than the Raft member takes to find a leader, replicate the largest write over a slow link and apply it.
const ANSWER: Duration = Duration::from_secs(180);

#[async_trait::async_trait]
impl policy::ToSeat for RaftMemberCourier {
    async fn call(&self, body: Vec<u8>) -> io::Result<Vec<u8>> {
        let replicas = &self.shared.replicas;
        let unreachable = || io::Error::new(io::ErrorKind::NotConnected, "not connected to that replica");
        let channel = replicas.channel(replicas.raft_member()).ok_or_else(unreachable)?;
        let mut client = NodeClient::new(channel).max_decoding_message_size(MESSAGE);
        let call = client.policy(proto::PolicyCall { body: body.into() });
        match tokio::time::timeout(ANSWER, call).await {
            Ok(Ok(answer)) => Ok(answer.into_inner().body.to_vec()),
            Ok(Err(status)) => Err(io::Error::other(status.message().to_owned())),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response within {ANSWER:?}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use async_trait::async_trait;
    use portolan_topology::names::ClusterName;
    use tokio::sync::watch;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::certs;
    use crate::fixtures::{now, topology};
    use crate::net::{BoxStream, Listener};
    use crate::peers::Links;
    use crate::replicas::Replicas;
    use crate::supervisor::Supervisor;
    use crate::tls::Refusals;

    /// A network that refuses every connection, and reports the dialed addresses.
    struct Unreachable(mpsc::UnboundedSender<String>);

    #[async_trait]
    impl Net for Unreachable {
        async fn dial(&self, address: &str) -> io::Result<BoxStream> {
            self.0.send(address.to_owned()).unwrap();
            Err(io::ErrorKind::ConnectionRefused.into())
        }

        async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
            Err(io::ErrorKind::Unsupported.into())
        }

        async fn resolve(&self, _: &str) -> io::Result<Vec<SocketAddr>> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_newcomer_that_moves_is_dialled_where_it_is_now() {
        let (cluster, topology) = (ClusterName::new("a").unwrap(), topology(&["a"]));
        let folder = tempfile::tempdir().unwrap();
        certs::dev(folder.path(), &topology, &[], now()).unwrap();
        let credentials = Credentials::from_files(&certs::files_of(folder.path(), &cluster)).unwrap();
        let [own, newcomer] = ["n-0", "n-1"].map(|name| NodeName::new(name).unwrap());
        let shared = Arc::new(Shared {
            addressing: crate::addressing::unknown(),
            cluster,
            node: own.clone(),
            replicas: Replicas::new(own, Vec::new()).unwrap(),
            topology: watch::channel(Arc::new(topology)).1,
            links: Links::default(),
            events: mpsc::channel(1).0,
            gossip: mpsc::channel(1).0,
            refusals: Arc::new(Refusals::new("peer")),
            usage: Arc::default(),
            clock: Default::default(),
            remembered: Box::new(|_| None),
            stop: CancellationToken::new(),
            fleet: watch::Sender::default(),
            supervisor: Supervisor::default(),
            progress: Default::default(),
        });
        let (net, mut dialled) = mpsc::unbounded_channel();
        let (net, needs) = (Arc::new(Unreachable(net)), watch::channel(Arc::default()).1);
        shared.replicas.came(1, &newcomer, "old:1");
        let rng = StdRng::seed_from_u64(1);
        tokio::spawn(keep_following(shared.clone(), net, Arc::new(credentials), needs, mpsc::channel(1).0, None, rng));
        assert_eq!(dialled.recv().await.as_deref(), Some("old:1"));
        // Its next stream arrives before the end of the first one is noticed.
        shared.replicas.came(2, &newcomer, "new:1");
        assert_eq!(dialled.recv().await.as_deref(), Some("new:1"));
    }
}
