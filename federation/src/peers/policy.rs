//! Policy messages over peer connections: the gRPC service, and the client that the Raft member uses.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use portolan_topology::names::ClusterName;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::Shared;
use super::server::identity;
use crate::policy::{self, Courier, Policy, Rights, Source};
use crate::proto;
use crate::proto::policy_group_client::PolicyGroupClient;
use crate::remote_state::Remote;

/// The largest answer to a fetch. It equals the largest backup that can be restored.
const ALL_POLICY: usize = 64 << 20;

/// Serves [`proto::policy_group_server::PolicyGroup`].
pub(crate) struct PolicyService {
    policy: Policy,
}

impl PolicyService {
    pub(crate) fn new(policy: Policy) -> Self {
        Self { policy }
    }
}

#[tonic::async_trait]
impl proto::policy_group_server::PolicyGroup for PolicyService {
    async fn call(&self, request: Request<proto::PolicyCall>) -> Result<Response<proto::PolicyAnswer>, Status> {
        let peer = identity(&request)?;
        let from = peer
            .cluster
            .as_ref()
            .ok_or_else(|| Status::permission_denied("the certificate does not identify a cluster"))?;
        let Policy::Seat(seat) = &self.policy else {
            return Err(Status::failed_precondition("this replica is not the cluster's Raft member"));
        };
        let answer = seat.answer(from, &request.get_ref().body).await;
        let body = answer.map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(proto::PolicyAnswer { body: body.into() }))
    }

    async fn fetch(&self, request: Request<proto::PolicyCall>) -> Result<Response<proto::PolicyAnswer>, Status> {
        let answer = self.policy.answer_fetch(&request.get_ref().body).await;
        let body = answer.map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(proto::PolicyAnswer { body: body.into() }))
    }
}

impl Shared {
    /// Whom a replica with the revision `own` asks for policy: its siblings, and some of the connected clusters.
    pub(crate) fn policy_sources(&self, rights: &Rights, remote: &Remote, own: u64) -> Vec<Channel> {
        let channels = self.links.channels().borrow().clone();
        let revisions = remote.clusters.iter().filter_map(|(name, cluster)| Some((name, cluster.policy?.revision)));
        let asked = policy::clusters_to_ask(&rights.topology(), channels.keys(), &revisions.collect(), own);
        let clusters = asked.into_iter().map(|cluster| channels[cluster].channel.clone());
        clusters.chain(self.replicas.known().iter().filter_map(|(node, _)| self.replicas.channel(node))).collect()
    }
}

impl Source for Channel {
    async fn fetch(&self, body: Vec<u8>, limit: Duration) -> io::Result<Vec<u8>> {
        let mut client = PolicyGroupClient::new(self.clone()).max_decoding_message_size(ALL_POLICY);
        let answer = tokio::time::timeout(limit, client.fetch(proto::PolicyCall { body: body.into() })).await?;
        Ok(answer.map_err(io::Error::other)?.into_inner().body.to_vec())
    }
}

/// Calls a cluster over its connected channel, if there is one.
pub(crate) struct PeerCourier {
    shared: Arc<Shared>,
}

impl PeerCourier {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }
}

#[async_trait]
impl Courier for PeerCourier {
    async fn call(&self, cluster: &ClusterName, body: Vec<u8>, limit: Duration) -> io::Result<Vec<u8>> {
        let channel = self.shared.links.channels().borrow().get(cluster).cloned();
        let channel = channel.map(|dialled| dialled.channel).ok_or(io::ErrorKind::NotConnected)?;
        let mut client = PolicyGroupClient::new(channel);
        match tokio::time::timeout(limit, client.call(proto::PolicyCall { body: body.into() })).await {
            Ok(Ok(answer)) => Ok(answer.into_inner().body.to_vec()),
            Ok(Err(status)) if status.code() == Code::Unimplemented => Err(io::Error::new(
                io::ErrorKind::NotConnected,
                format!("cluster {cluster} does not serve the Raft API"),
            )),
            // It was refused before it reached the Raft member.
            Ok(Err(status))
                if matches!(
                    status.code(),
                    Code::FailedPrecondition | Code::PermissionDenied | Code::ResourceExhausted
                ) =>
            {
                Err(io::Error::new(io::ErrorKind::NotConnected, status.message().to_owned()))
            }
            Ok(Err(status)) => Err(io::Error::other(status.message().to_owned())),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response within {limit:?}"))),
        }
    }
}
