//! What one other cluster may use of this replica, over all of its connections. Replicas of this cluster are not limited.

use std::collections::BTreeMap;
use std::future::ready;
use std::net::IpAddr;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use parking_lot::Mutex;
use portolan_topology::names::ClusterName;
use tonic::Status;
use tonic::body::Body;

use super::Shared;
use crate::tls::{PeerIdentity, Refusals};

/// The largest gossip frame. chitchat's messages have at most 64 KB.
pub(crate) const GOSSIP_FRAME: usize = 256 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Budget {
    /// A cluster needs two. After a network fault, its dead ones count until the keepalive closes them.
    Connections,
    /// Unary calls and streams.
    Calls,
    /// The largest message of each open call, and subscriptions to endpoint lists.
    Bytes,
}

impl Budget {
    pub(crate) fn limit(self) -> usize {
        match self {
            Self::Connections => 128,
            Self::Calls => 256,
            Self::Bytes => 64 << 20,
        }
    }

    fn describe(self) -> String {
        match self {
            Self::Connections => format!("{} connections", self.limit()),
            Self::Calls => format!("{} open calls", self.limit()),
            Self::Bytes => format!("{} MiB of requests and subscriptions", self.limit() >> 20),
        }
    }
}

/// What each cluster uses now.
pub(crate) type Usage = Arc<Mutex<BTreeMap<(ClusterName, Budget), usize>>>;

/// A part of a cluster's budget, until it is dropped.
pub(crate) struct Charge {
    usage: Usage,
    refusals: Arc<Refusals>,
    remote: IpAddr,
    /// `None`: not limited.
    account: Option<(ClusterName, Budget)>,
    amount: usize,
}

impl Charge {
    /// Changes the amount, unless that exceeds the budget.
    pub(crate) fn set(&mut self, amount: usize) -> Result<(), Status> {
        let Some(account @ (cluster, budget)) = &self.account else { return Ok(()) };
        let mut usage = self.usage.lock();
        let total = (usage.get(account).copied().unwrap_or(0) - self.amount).saturating_add(amount);
        if total > budget.limit() {
            let why = format!("cluster `{cluster}` exceeds the peer budget of {}", budget.describe());
            self.refusals.over_budget(self.remote, &why);
            return Err(Status::resource_exhausted(why));
        }
        match total {
            0 => usage.remove(account),
            _ => usage.insert(account.clone(), total),
        };
        self.amount = amount;
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        // A decrease is never refused.
        let _ = self.set(0);
    }
}

impl Shared {
    pub(crate) fn charge(&self, peer: &PeerIdentity, budget: Budget, amount: usize) -> Result<Charge, Status> {
        let account = peer.cluster.clone().filter(|cluster| *cluster != self.cluster).map(|cluster| (cluster, budget));
        let (usage, refusals) = (self.usage.clone(), self.refusals.clone());
        let mut charge = Charge { usage, refusals, remote: peer.remote.ip(), account, amount: 0 };
        charge.set(amount).map(|()| charge)
    }
}

/// The charges of one call. They last until its request and its response are dropped.
#[derive(Clone)]
pub(crate) struct Call(Arc<Mutex<Meter>>);

struct Meter {
    _call: Charge,
    bytes: Charge,
    /// The part of a gRPC message's 5-byte prefix that has arrived.
    prefix: Vec<u8>,
    /// The bytes of the current message that have not arrived.
    remaining: usize,
}

impl Meter {
    /// Charges for each message as soon as its length is known.
    fn read(&mut self, mut data: &[u8]) -> Result<(), Status> {
        loop {
            let skipped = self.remaining.min(data.len());
            self.remaining -= skipped;
            let Some((byte, rest)) = data[skipped..].split_first() else { return Ok(()) };
            data = rest;
            self.prefix.push(*byte);
            if let [_compressed, a, b, c, d] = self.prefix[..] {
                self.prefix.clear();
                self.remaining = u32::from_be_bytes([a, b, c, d]) as usize;
                // The decoder keeps its buffer.
                if self.remaining > self.bytes.amount {
                    self.bytes.set(self.remaining)?;
                }
            }
        }
    }
}

impl Call {
    pub(crate) fn open(shared: &Shared, peer: &PeerIdentity) -> Result<Self, Status> {
        let (_call, bytes) = (shared.charge(peer, Budget::Calls, 1)?, shared.charge(peer, Budget::Bytes, 0)?);
        Ok(Self(Arc::new(Mutex::new(Meter { _call, bytes, prefix: Vec::new(), remaining: 0 }))))
    }

    /// A request body that fails at the first message that exceeds the budget.
    pub(crate) fn request(&self, body: Body) -> Body {
        let meter = self.0.clone();
        // A caller may end its request with an empty frame. A stream cannot mark its last frame, so a relay would send it
        // as an ordinary one, and h2 closes a connection after 100 of those.
        let frames = BodyStream::new(body).try_filter(|frame| ready(frame.data_ref().is_none_or(|it| !it.is_empty())));
        Body::new(StreamBody::new(frames.map(move |frame| {
            let frame = frame?;
            frame.data_ref().map_or(Ok(()), |data| meter.lock().read(data))?;
            Ok::<_, Status>(frame)
        })))
    }

    /// A response body that keeps the charges.
    pub(crate) fn response(self, body: Body) -> Body {
        Body::new(body.map_frame(move |frame| {
            let _charged = &self;
            frame
        }))
    }
}
