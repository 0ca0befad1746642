//! The peer service: the accepting end of gossip streams, pings and tunnels.

use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{SILENCE, Shared, stream, tunnel};
use crate::net::Net;
use crate::proto;
use crate::tls::PeerIdentity;

/// Frames that may wait for a peer to read them.
const FRAMES: usize = 64;

/// Serves [`proto::peer_server::Peer`].
#[derive(Clone)]
pub(crate) struct PeerService {
    shared: Arc<Shared>,
    net: Arc<dyn Net>,
}

impl PeerService {
    pub(crate) fn new(shared: Arc<Shared>, net: Arc<dyn Net>) -> Self {
        Self { shared, net }
    }
}

/// The verified identity of a request's sender, which the listener attached.
pub(crate) fn identity<T>(request: &Request<T>) -> Result<Arc<PeerIdentity>, Status> {
    request.extensions().get().cloned().ok_or_else(|| Status::unauthenticated("no verified identity"))
}

#[tonic::async_trait]
impl proto::peer_server::Peer for PeerService {
    type GossipStream = Pin<Box<dyn futures::Stream<Item = Result<proto::GossipFrame, Status>> + Send + 'static>>;

    async fn gossip(
        &self,
        request: Request<Streaming<proto::GossipFrame>>,
    ) -> Result<Response<Self::GossipStream>, Status> {
        let peer = identity(&request)?;
        self.shared.stall().map_or(Ok(()), Err)?;
        let mut frames = request.into_inner();
        let (out, outgoing) = mpsc::channel(FRAMES);
        let shared = self.shared.clone();
        tokio::spawn(async move {
            let status = match tokio::time::timeout(SILENCE, frames.message()).await {
                Ok(Ok(Some(first))) => match shared.admit(&peer, first.sender.as_ref()) {
                    Ok(cluster) => {
                        let _ = out.try_send(Ok(shared.hello(&cluster)));
                        let send = |frame| stream::offer(&out, Ok(frame));
                        stream::run(&shared, None, &peer, &cluster, Some(first), frames, send).await
                    }
                    Err(status) => status,
                },
                Ok(Ok(None)) => return,
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("timed out waiting for the first gossip frame"),
            };
            tracing::debug!(peer = %peer.remote, cluster = ?peer.cluster, %status, "gossip stream ended");
            // The peer may already have disconnected.
            let _ = out.try_send(Err(status));
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing))))
    }

    type TunnelStream = tunnel::Frames;

    async fn tunnel(&self, request: Request<Streaming<proto::TunnelData>>) -> Result<Response<tunnel::Frames>, Status> {
        let peer = identity(&request)?;
        tunnel::accept(self.shared.clone(), self.net.clone(), peer, request).map(Response::new)
    }

    async fn ping(&self, request: Request<proto::PingRequest>) -> Result<Response<proto::PingResponse>, Status> {
        let peer = identity(&request)?;
        self.shared.admit(&peer, request.get_ref().sender.as_ref())?;
        let topology_hash = self.shared.topology.borrow().hash;
        Ok(Response::new(proto::PingResponse { sender: Some(self.shared.sender()), topology_hash }))
    }
}
