//! Relays calls from other clusters to the responsible replica: gossip and endpoint lists to the publisher, Raft to the
//! Raft member. One address can thus serve all replicas of a cluster. Bytes pass through unparsed in both directions.
//!
//! Every call is first authorized against the topology and charged to the budget of the cluster that it comes from.
//!
//! A call is relayed at most once: a replica rejects a relayed call that is not for it, and the caller retries.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use portolan_topology::names::ClusterName;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderName, HeaderValue, Request, Response};
use tonic::transport::Channel;
use tower::{Layer, Service, ServiceExt};

use crate::peers::Shared;
use crate::peers::budget::Call;
use crate::tls::{PeerIdentity, Refusal};

/// Names the cluster that a relayed call comes from. Trusted only from replicas of this cluster.
const RELAYED_FOR: HeaderName = HeaderName::from_static("x-portolan-relayed-for");

/// The replica that handles a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Owner {
    Publisher,
    RaftMember,
    /// Any replica.
    Anybody,
}

/// The replica that handles calls of this method.
fn owner(path: &str) -> Owner {
    match path {
        "/portolan.peer.v1.Peer/Gossip" | "/portolan.peer.v1.Peer/Tunnel" => Owner::Publisher,
        "/portolan.peer.v1.PolicyGroup/Call" => Owner::RaftMember,
        path if path.starts_with("/envoy.service.discovery.v3.AggregatedDiscoveryService/") => Owner::Publisher,
        _ => Owner::Anybody,
    }
}

/// How a call is routed.
#[derive(Debug, PartialEq, Eq)]
enum Way {
    Here,
    Relayed,
    Refused,
}

/// `ours`: this replica handles the call; `known`: the replica that does is reachable; `relayed`: already relayed.
fn way(ours: bool, known: bool, relayed: bool) -> Way {
    match (ours, known, relayed) {
        (true, ..) => Way::Here,
        (false, true, false) => Way::Relayed,
        (false, false, _) | (false, true, true) => Way::Refused,
    }
}

/// Puts the relay in front of the peer port's services.
#[derive(Clone)]
pub(crate) struct RelayLayer {
    shared: Arc<Shared>,
}

impl RelayLayer {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }
}

impl<S> Layer<S> for RelayLayer {
    type Service = Relay<S>;

    fn layer(&self, inner: S) -> Relay<S> {
        Relay { inner, shared: self.shared.clone() }
    }
}

/// Wraps the peer port's services, and relays calls to other replicas.
#[derive(Clone)]
pub(crate) struct Relay<S> {
    inner: S,
    shared: Arc<Shared>,
}

impl<S> Service<Request<Body>> for Relay<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        // Use the service that was polled ready, and leave the clone in its place.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let shared = self.shared.clone();
        Box::pin(async move {
            let answer = async {
                let relayed = shared.unwrap_relayed(&mut request)?;
                let call = shared.open_call(&request)?;
                let mut request = request.map(|body| call.request(body));
                let response = match shared.route(&mut request, relayed)? {
                    Some(channel) => relay(channel, request).await?,
                    None => inner.call(request).await.unwrap_or_else(|never| match never {}),
                };
                Ok(response.map(|body| call.response(body)))
            };
            Ok(answer.await.unwrap_or_else(Status::into_http))
        })
    }
}

impl Shared {
    fn open_call(&self, request: &Request<Body>) -> Result<Call, Status> {
        let peer: Option<&Arc<PeerIdentity>> = request.extensions().get();
        let peer = peer.ok_or_else(|| Status::unauthenticated("no verified identity"))?;
        self.authorize(peer)?;
        Call::open(self, peer)
    }

    /// The channel to relay a call to, or `None` to handle it here.
    fn route(&self, request: &mut Request<Body>, relayed: bool) -> Result<Option<Channel>, Status> {
        let owner = owner(request.uri().path());
        let ours = match owner {
            Owner::Publisher => self.replicas.publishing(),
            Owner::RaftMember => self.replicas.is_raft_member(),
            Owner::Anybody => true,
        };
        let there = match owner {
            _ if ours => None,
            Owner::Publisher => self.replicas.publisher().map(|(_, channel)| channel),
            Owner::RaftMember => self.replicas.channel(self.replicas.raft_member()),
            Owner::Anybody => None,
        };
        match way(ours, there.is_some(), relayed) {
            Way::Here => Ok(None),
            Way::Relayed => {
                self.wrap_relayed(request)?;
                Ok(there)
            }
            Way::Refused if owner == Owner::RaftMember => Err(Status::failed_precondition(format!(
                "the Raft member of cluster `{}` is replica {}, which is unreachable from replica {}",
                self.cluster,
                self.replicas.raft_member(),
                self.node
            ))),
            Way::Refused => Err(Status::unavailable(format!(
                "replica {} of cluster `{}` is not the publisher and cannot reach one",
                self.node, self.cluster
            ))),
        }
    }

    /// Whether another replica of this cluster relayed the call. If so, the call is attributed to its origin cluster.
    fn unwrap_relayed(&self, request: &mut Request<Body>) -> Result<bool, Status> {
        let Some(origin) = request.headers_mut().remove(RELAYED_FOR) else { return Ok(false) };
        let peer: Option<Arc<PeerIdentity>> = request.extensions().get().cloned();
        let peer = peer.ok_or_else(|| Status::unauthenticated("no verified identity"))?;
        if peer.cluster.as_ref() != Some(&self.cluster) {
            let who = peer.cluster.as_ref().map_or("an unidentified client", |cluster| cluster.as_str());
            let why = format!("`{who}` relayed a call; only replicas of cluster `{}` may do that", self.cluster);
            self.refusals.refuse(peer.remote.ip(), Refusal::Impersonation, &why);
            return Err(Status::permission_denied(why));
        }
        let cluster = origin.to_str().ok().and_then(|name| ClusterName::new(name).ok());
        let cluster =
            cluster.ok_or_else(|| Status::invalid_argument("the relayed call has no valid origin cluster"))?;
        let origin = PeerIdentity { remote: peer.remote, spiffe: None, cluster: Some(cluster) };
        request.extensions_mut().insert(Arc::new(origin));
        Ok(true)
    }

    fn wrap_relayed(&self, request: &mut Request<Body>) -> Result<(), Status> {
        let peer: Option<&Arc<PeerIdentity>> = request.extensions().get();
        let origin = peer.and_then(|peer| peer.cluster.clone());
        let origin = origin.ok_or_else(|| Status::unauthenticated("no verified identity"))?;
        let origin = HeaderValue::from_str(origin.as_str()).map_err(|error| Status::internal(error.to_string()))?;
        request.headers_mut().insert(RELAYED_FOR, origin);
        Ok(())
    }
}

async fn relay(channel: Channel, request: Request<Body>) -> Result<Response<Body>, Status> {
    let (parts, body) = request.into_parts();
    // A new request, because this connection's extensions must not carry over to the next one.
    let mut onwards = Request::new(body);
    *onwards.method_mut() = parts.method;
    *onwards.uri_mut() = parts.uri;
    *onwards.headers_mut() = parts.headers;
    let failed = |error: tonic::transport::Error| {
        Status::unavailable(format!("cannot relay the call to the responsible replica: {error}"))
    };
    let mut channel = channel;
    channel.ready().await.map_err(failed)?.call(onwards).await.map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_routed_to_their_owner() {
        for (path, whose) in [
            ("/portolan.peer.v1.Peer/Gossip", Owner::Publisher),
            ("/portolan.peer.v1.Peer/Ping", Owner::Anybody),
            ("/portolan.peer.v1.PolicyGroup/Call", Owner::RaftMember),
            ("/portolan.peer.v1.Node/Follow", Owner::Anybody),
            ("/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources", Owner::Publisher),
        ] {
            assert_eq!(owner(path), whose, "{path}");
        }
    }

    #[test]
    fn a_call_is_relayed_once() {
        for known in [false, true] {
            assert_eq!(way(true, known, false), Way::Here);
            assert_eq!(way(true, known, true), Way::Here);
            assert_eq!(way(false, known, true), Way::Refused);
        }
        assert_eq!((way(false, true, false), way(false, false, false)), (Way::Relayed, Way::Refused));
    }
}
