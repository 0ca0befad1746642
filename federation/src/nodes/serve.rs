//! The server side: the streams that other replicas follow, and the policy writes that they forward to the Raft member.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use portolan_topology::names::NodeName;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::frames::Needs;
use super::{OUTBOX, ReplicaEvent};
use crate::peers::{HEARTBEAT, SILENCE, Shared, identity};
use crate::policy::{Feed, Policy};
use crate::proto::follow_response::Frame;
use crate::tls::{PeerIdentity, Refusal};
use crate::{exchange, fleet, proto};

/// Frames that may wait for the connection.
const FRAMES: usize = 16;

/// When a request last arrived from each replica that follows this one.
#[derive(Clone, Default)]
pub(crate) struct Inbound(Arc<Mutex<BTreeMap<NodeName, Instant>>>);

impl Inbound {
    fn record(&self, node: &NodeName) {
        let mut heard = self.0.lock();
        heard.retain(|_, at| at.elapsed() < SILENCE);
        heard.insert(node.clone(), Instant::now());
    }

    pub(crate) fn hears(&self, node: &NodeName) -> bool {
        self.0.lock().get(node).is_some_and(|at| at.elapsed() < SILENCE)
    }
}

/// Serves [`proto::node_server::Node`].
pub(crate) struct NodeService {
    shared: Arc<Shared>,
    policy: Policy,
    events: mpsc::Sender<ReplicaEvent>,
    inbound: Inbound,
    streams: AtomicU64,
}

impl NodeService {
    pub(crate) fn new(
        shared: Arc<Shared>,
        policy: Policy,
        events: mpsc::Sender<ReplicaEvent>,
        inbound: Inbound,
    ) -> Self {
        Self { shared, policy, events, inbound, streams: AtomicU64::new(0) }
    }
}

/// Authenticates another replica of this cluster. It need not be in the local replica list yet, because a scale-up
/// starts the new replicas before it restarts the old ones.
fn admit(shared: &Shared, peer: &PeerIdentity, sender: Option<&proto::Sender>) -> Result<NodeName, Status> {
    let refuse = |refusal, why: String| {
        shared.refusals.refuse(peer.remote.ip(), refusal, &why);
        Err(Status::permission_denied(why))
    };
    if peer.cluster.as_ref() != Some(&shared.cluster) {
        let who = peer.cluster.as_ref().map_or("an unidentified client", |cluster| cluster.as_str());
        return refuse(
            Refusal::Impersonation,
            format!("{who} claimed to be a replica of cluster `{}`", shared.cluster),
        );
    }
    let node = sender.map_or("", |sender| sender.node.as_str());
    match NodeName::new(node) {
        Ok(node) if node != shared.node => Ok(node),
        _ => refuse(Refusal::Identity, format!("`{node}` is not another replica of cluster `{}`", shared.cluster)),
    }
}

#[tonic::async_trait]
impl proto::node_server::Node for NodeService {
    type FollowStream = Pin<Box<dyn futures::Stream<Item = Result<proto::FollowResponse, Status>> + Send + 'static>>;

    async fn follow(
        &self,
        request: Request<Streaming<proto::FollowRequest>>,
    ) -> Result<Response<Self::FollowStream>, Status> {
        let peer = identity(&request)?;
        let mut requests = request.into_inner();
        let (out, outgoing) = mpsc::channel(FRAMES);
        let (shared, id) = (self.shared.clone(), self.streams.fetch_add(1, Ordering::Relaxed));
        let feed = match &self.policy {
            Policy::Seat(seat) => Some(seat.feed()),
            Policy::Copy(_) => None,
        };
        let (events, inbound) = (self.events.clone(), self.inbound.clone());
        tokio::spawn(async move {
            let status = match tokio::time::timeout(SILENCE, requests.message()).await {
                Ok(Ok(Some(first))) => match admit(&shared, &peer, first.sender.as_ref()) {
                    Ok(node) => {
                        shared.replicas.came(id, &node, &first.address);
                        let stream = Stream {
                            shared: &shared,
                            events: &events,
                            inbound,
                            node: node.clone(),
                            id,
                            out: &out,
                            feed,
                        };
                        let status = stream.run(first, requests).await;
                        shared.replicas.left(id);
                        // Fails only at shutdown, when the coordinator is gone.
                        let _ = events.send(ReplicaEvent::Left { node, id }).await;
                        status
                    }
                    Err(status) => status,
                },
                Ok(Ok(None)) => return,
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("timed out waiting for the first message"),
            };
            tracing::debug!(peer = %peer.remote, %status, "a replica's stream ended");
            // The replica may already have disconnected.
            let _ = out.try_send(Err(status));
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing))))
    }

    async fn policy(&self, request: Request<proto::PolicyCall>) -> Result<Response<proto::PolicyAnswer>, Status> {
        let peer = identity(&request)?;
        if peer.cluster.as_ref() != Some(&self.shared.cluster) {
            return Err(Status::permission_denied("only replicas of this cluster may call this method"));
        }
        let Policy::Seat(seat) = &self.policy else {
            return Err(Status::failed_precondition("this replica is not the cluster's Raft member"));
        };
        let answer = seat.answer_node(&request.get_ref().body).await;
        let body = answer.map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(proto::PolicyAnswer { body: body.into() }))
    }
}

/// The stream to one follower.
struct Stream<'a> {
    shared: &'a Shared,
    events: &'a mpsc::Sender<ReplicaEvent>,
    inbound: Inbound,
    node: NodeName,
    id: u64,
    out: &'a mpsc::Sender<Result<proto::FollowResponse, Status>>,
    feed: Option<Feed>,
}

impl Stream<'_> {
    async fn run(mut self, first: proto::FollowRequest, mut requests: Streaming<proto::FollowRequest>) -> Status {
        let (outbox, mut batches) = mpsc::channel(OUTBOX);
        let follows = ReplicaEvent::Follows { node: self.node.clone(), id: self.id, outbox };
        if self.events.send(follows).await.is_err() {
            return Status::unavailable("shutting down");
        }
        let build = first.needs.as_ref().and_then(|needs| needs.build.as_ref());
        let supported = build.is_some_and(|build| build.features.iter().any(|feature| feature == fleet::EXCHANGE));
        let mut exchange = supported.then(|| self.shared.replicas.exchange.feed(&self.node));
        if let Err(status) = self.take(first).await {
            return status;
        }
        let mut heartbeat = interval(HEARTBEAT);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut own_status = self.shared.replicas.status();
        // A follower ignores what arrives before this, and the first tick can be later than the first batch.
        own_status.mark_changed();
        let mut deadline = Instant::now() + SILENCE;
        loop {
            let frames = tokio::select! {
                // The publisher's identity must be sent before its updates.
                biased;
                () = self.shared.stop.cancelled() => return Status::unavailable("shutting down"),
                Ok(()) = own_status.changed() => vec![Frame::Standing(*own_status.borrow_and_update())],
                _ = heartbeat.tick() => vec![Frame::Standing(*own_status.borrow_and_update())],
                request = timeout_at(deadline, requests.message()) => match request {
                    Ok(Ok(Some(request))) => {
                        deadline = Instant::now() + SILENCE;
                        if let Err(status) = self.take(request).await {
                            return status;
                        }
                        continue;
                    }
                    Ok(Ok(None)) => return Status::unavailable("the stream is closed"),
                    Ok(Err(status)) => return status,
                    Err(_) => return Status::deadline_exceeded(format!("no heartbeat received for {SILENCE:?}")),
                },
                update = policy_update(&mut self.feed) => match update {
                    Ok(update) => vec![Frame::Policy(update.into())],
                    Err(error) => return Status::unavailable(error.to_string()),
                },
                batch = batches.recv() => match batch {
                    Some(batch) => batch,
                    None => return Status::resource_exhausted("the follower fell too far behind; reconnect"),
                },
                frame = exchanged(&mut exchange) => match frame {
                    // Messages are lossy, and must not queue up ahead of heartbeats.
                    Frame::Message(_) if self.out.capacity() < FRAMES / 2 => continue,
                    frame => vec![frame],
                },
            };
            for frame in frames {
                let clock = matches!(frame, Frame::Standing(_)).then(|| self.shared.clock.to_proto());
                let response = proto::FollowResponse { sender: Some(self.shared.sender()), frame: Some(frame), clock };
                if self.out.send(Ok(response)).await.is_err() {
                    return Status::unavailable("the stream is closed");
                }
            }
        }
    }

    async fn take(&self, request: proto::FollowRequest) -> Result<(), Status> {
        self.inbound.record(&self.node);
        let proto::FollowRequest { sender: _, newest, needs, address: _ } = request;
        let newest = newest.map(|newest| ReplicaEvent::Status { newest });
        let needs = needs.map(|needs| ReplicaEvent::Needs {
            node: self.node.clone(),
            id: self.id,
            needs: Needs::of_proto(needs),
        });
        for event in newest.into_iter().chain(needs) {
            self.events.send(event).await.map_err(|_| Status::unavailable("shutting down"))?;
        }
        Ok(())
    }
}

async fn exchanged(feed: &mut Option<exchange::Feed>) -> Frame {
    match feed {
        Some(feed) => feed.next().await,
        None => std::future::pending().await,
    }
}

async fn policy_update(feed: &mut Option<Feed>) -> std::io::Result<Vec<u8>> {
    match feed {
        Some(feed) => feed.next().await,
        None => std::future::pending().await,
    }
}
