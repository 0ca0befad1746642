//! openraft's network.
//!
//! openraft gives an append one heartbeat of time, and sends a follower no heartbeats while an append or a snapshot is in
//! flight. Neither suits a slow link. So an append continues in a task of its own, which openraft's retries wait for,
//! and that task sends the heartbeats.

use std::convert::Infallible;
use std::time::Duration;

use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest,
    VoteResponse,
};
use openraft::{LogId, Vote};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::caller::{CallError, Caller};
use super::message::{Reply, Request};
use super::rollback::without_leadership;
use super::types::{Member, PolicyRaft};

type RpcError<E> = RPCError<u64, Member, E>;
type Appended = Result<AppendEntriesResponse<u64>, RpcError<RaftError<u64>>>;

/// Creates a [`Connection`] for each member.
pub(super) struct Network(pub(super) Caller);

impl RaftNetworkFactory<PolicyRaft> for Network {
    type Network = Connection;

    async fn new_client(&mut self, seat: u64, member: &Member) -> Connection {
        let target = Target { caller: self.0.clone(), seat, cluster: member.cluster.clone() };
        Connection { target, matched: None, in_flight: None }
    }
}

/// The connection to one member. A leader uses it for one term.
pub(super) struct Connection {
    target: Target,
    /// The last entry that the member has confirmed.
    matched: Option<LogId<u64>>,
    in_flight: Option<InFlight>,
}

/// An append of the entries after `previous` up to `last`.
struct InFlight {
    previous: Option<LogId<u64>>,
    last: LogId<u64>,
    task: AbortOnDropHandle<Appended>,
}

#[derive(Clone)]
struct Target {
    caller: Caller,
    seat: u64,
    cluster: String,
}

#[expect(clippy::result_large_err, reason = "openraft's own error types")]
impl Target {
    async fn call<E: std::error::Error>(&self, request: Request, limit: Duration) -> Result<Reply, RpcError<E>> {
        self.caller.call(&self.cluster, request, limit).await.map_err(|error| Unreachable::new(&error).into())
    }

    async fn append(&self, request: AppendEntriesRequest<PolicyRaft>, limit: Duration) -> Appended {
        let own = request.vote.leader_id.voted_for();
        match self.call(Request::Append { seat: self.seat, request }, limit).await? {
            Reply::Append(Ok(AppendEntriesResponse::HigherVote(vote))) => {
                Ok(AppendEntriesResponse::HigherVote(without_leadership(vote, own)))
            }
            Reply::Append(result) => result.map_err(|error| self.remote(error)),
            other => Err(self.unexpected(&other)),
        }
    }

    /// Sends heartbeats, the first after `delay`, until `transfer` ends, so that the member starts no election.
    async fn with_heartbeats<T>(&self, vote: Vote<u64>, mut delay: Duration, transfer: impl Future<Output = T>) -> T {
        let timing = self.caller.timing;
        let heartbeats = async {
            loop {
                sleep(std::mem::replace(&mut delay, timing.heartbeat)).await;
                let empty = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
                // The transfer's own reply reports a higher term or a lost connection.
                let _ = self.append(empty, timing.election_min).await;
            }
        };
        tokio::select! {
            biased;
            never = heartbeats => { let never: Infallible = never; match never {} }
            result = transfer => result,
        }
    }

    fn unexpected<E: std::error::Error>(&self, reply: &Reply) -> RpcError<E> {
        Unreachable::new(&CallError::Refused { cluster: self.cluster.clone(), why: reply.unexpected() }).into()
    }

    fn remote<E: std::error::Error>(&self, error: E) -> RpcError<E> {
        RemoteError::new_with_node(self.seat, Member { cluster: self.cluster.clone() }, error).into()
    }
}

impl RaftNetwork<PolicyRaft> for Connection {
    async fn append_entries(&mut self, request: AppendEntriesRequest<PolicyRaft>, option: RPCOption) -> Appended {
        let (vote, previous, leader_commit) = (request.vote, request.prev_log_id, request.leader_commit);
        let Some(last) = request.entries.last().map(|entry| entry.log_id) else {
            return self.target.append(request, option.hard_ttl()).await;
        };
        // Entries are sent only where they are known to fit. Otherwise a long transfer could end in a conflict, and a
        // retry could pick up that reply when it is no longer true.
        if previous > self.matched {
            let probe = AppendEntriesRequest { vote, prev_log_id: previous, entries: Vec::new(), leader_commit };
            match self.target.append(probe, option.hard_ttl()).await? {
                AppendEntriesResponse::Success => self.matched = previous,
                other => return Ok(other),
            }
        }
        self.in_flight.take_if(|append| append.previous != previous || append.last > last);
        let append = self.in_flight.get_or_insert_with(|| {
            let target = self.target.clone();
            let task = tokio::spawn(async move {
                let timing = target.caller.timing;
                target.with_heartbeats(vote, timing.heartbeat, target.append(request, timing.stall())).await
            });
            InFlight { previous, last, task: AbortOnDropHandle::new(task) }
        });
        let (reply, sent) = ((&mut append.task).await, append.last);
        self.in_flight = None;
        match reply.map_err(|error| RpcError::Unreachable(Unreachable::new(&error)))?? {
            AppendEntriesResponse::Success => {
                self.matched = Some(sent);
                Ok(AppendEntriesResponse::PartialSuccess(Some(sent)))
            }
            other => {
                // The member's log may have been rolled back.
                self.matched = None;
                Ok(other)
            }
        }
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<PolicyRaft>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, RpcError<RaftError<u64, InstallSnapshotError>>> {
        let (target, vote) = (&self.target, request.vote);
        let chunk = target.call(Request::Snapshot { seat: target.seat, request }, option.hard_ttl());
        match target.with_heartbeats(vote, Duration::ZERO, chunk).await? {
            Reply::Snapshot(Ok(reply)) => {
                Ok(InstallSnapshotResponse { vote: without_leadership(reply.vote, vote.leader_id.voted_for()) })
            }
            Reply::Snapshot(Err(error)) => Err(target.remote(error)),
            other => Err(target.unexpected(&other)),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, RpcError<RaftError<u64>>> {
        let own = request.vote.leader_id.voted_for();
        match self.target.call(Request::Vote { seat: self.target.seat, request }, option.hard_ttl()).await? {
            Reply::Vote(Ok(reply)) if reply.vote_granted => Ok(reply),
            Reply::Vote(Ok(reply)) => Ok(VoteResponse { vote: without_leadership(reply.vote, own), ..reply }),
            Reply::Vote(Err(error)) => Err(self.target.remote(error)),
            other => Err(self.target.unexpected(&other)),
        }
    }
}
