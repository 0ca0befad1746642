//! One gossip stream, the same at both ends: hello, heartbeats, messages, and a timeout when the peer is silent.

use std::sync::Arc;

use portolan_topology::names::ClusterName;
use tokio::sync::mpsc;
use tokio::time::{Instant, interval, timeout_at};
use tonic::{Status, Streaming};

use super::links::{Claim, End};
use super::{HEARTBEAT, PeerEvent, SILENCE, Shared, compression};
use crate::clock::Weight;
use crate::proto::GossipFrame;
use crate::proto::gossip_frame::Frame;
use crate::tls::PeerIdentity;

/// Runs a stream with `peer` until it ends, and returns the reason. `first` is a frame that was already read. `send`
/// queues a frame without blocking and returns whether the stream is open. `dialled` is `None` on the accepting end.
pub(super) async fn run(
    shared: &Arc<Shared>,
    dialled: Option<&Claim>,
    peer: &PeerIdentity,
    cluster: &ClusterName,
    first: Option<GossipFrame>,
    mut frames: Streaming<GossipFrame>,
    send: impl Fn(GossipFrame) -> bool,
) -> Status {
    let mut link = shared.links.add(cluster, if dialled.is_some() { End::Dialled } else { End::Accepted });
    let mut heartbeat = interval(HEARTBEAT);
    // Missed heartbeats are not made up for, because only the latest matters.
    heartbeat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut deadline = Instant::now() + SILENCE;
    let gone = || Status::unavailable("the stream is closed");
    let mut compresses = false;
    if let Some(frame) = first
        && let Err(status) = receive(shared, peer, frame, &mut compresses).await
    {
        return status;
    }
    loop {
        let frame = tokio::select! {
            frame = timeout_at(deadline, frames.message()) => match frame {
                Ok(Ok(Some(frame))) => {
                    deadline = Instant::now() + SILENCE;
                    if let Err(status) = receive(shared, peer, frame, &mut compresses).await {
                        return status;
                    }
                    // Only a frame proves reachability: a peer that rejects us accepts the call first.
                    if let Some(claim) = dialled {
                        shared.links.reached(claim);
                    }
                    continue;
                }
                Ok(Ok(None)) => return gone(),
                Ok(Err(status)) => return status,
                Err(_) => return Status::deadline_exceeded(format!("no heartbeat received for {SILENCE:?}")),
            },
            _ = heartbeat.tick() => match shared.stall() {
                Some(stall) => return stall,
                None => shared.heartbeat(cluster),
            },
            () = shared.stop.cancelled() => return Status::unavailable("shutting down"),
            () = shared.replicas.stepped_down() => return Status::unavailable("this replica is no longer the publisher"),
            Some(message) = link.messages.recv() => {
                shared.frame(if compresses { compression::frame(message) } else { Frame::Gossip(message) })
            }
        };
        // Frames are dropped if the peer does not read. Its silence, not a full queue, ends the stream.
        if !send(frame) {
            return gone();
        }
    }
}

async fn receive(
    shared: &Shared,
    peer: &PeerIdentity,
    frame: GossipFrame,
    compresses: &mut bool,
) -> Result<(), Status> {
    let cluster = shared.admit(peer, frame.sender.as_ref())?;
    let event = match frame.frame {
        Some(Frame::Hello(hello)) => {
            *compresses = hello.decompresses;
            PeerEvent::Hello { cluster, hello }
        }
        Some(Frame::CompressedGossip(compressed)) => {
            let message = compression::decompress(&compressed);
            let message = message.ok_or_else(|| Status::invalid_argument("a gossip message cannot be decompressed"))?;
            let _ = shared.gossip.try_send((cluster.clone(), message));
            PeerEvent::Heard { cluster, remembered: None }
        }
        Some(Frame::Gossip(message)) => {
            let _ = shared.gossip.try_send((cluster.clone(), message));
            PeerEvent::Heard { cluster, remembered: None }
        }
        Some(Frame::Heartbeat(heartbeat)) => {
            if let Some(clock) = heartbeat.clock {
                shared.clock.hear(format!("cluster {cluster}"), Weight::Vote, clock);
            }
            PeerEvent::Heard { cluster, remembered: heartbeat.remembered }
        }
        // An unknown kind of frame from a newer peer also counts as a heartbeat.
        None => PeerEvent::Heard { cluster, remembered: None },
    };
    shared.events.send(event).await.map_err(|_| Status::unavailable("shutting down"))
}

/// Puts `frame` into a stream's queue if it has room; `false` if the stream is closed.
pub(super) fn offer<T>(out: &mpsc::Sender<T>, frame: T) -> bool {
    !matches!(out.try_send(frame), Err(mpsc::error::TrySendError::Closed(_)))
}
