//! Handles the requests of other members, and those of this one while it is the leader.

use std::time::Duration;

use openraft::error::RaftError;
use openraft::raft::AppendEntriesResponse;
use portolan_topology::names::ClusterName;
use portolan_topology::policy::model::PolicyObject;
use tokio::time::{Instant, timeout};

use super::elections;
use super::instance::Instance;
use super::message::{Frame, Proposal, Refusal, Reply, Request};
use super::record::{self, RecordError};
use super::rollback;
use super::transfer::{Reassembly, Received};
use super::types::Outcome;
use super::voters;
use crate::fleet::POLICY_CHUNKED_APPEND;

/// How long a leader with a quorum waits for a commit. The largest write needs it at 0.5 Mbit/s.
pub(super) const COMMIT_LIMIT: Duration = Duration::from_secs(60);

/// Handles one encoded frame of the cluster `from`.
pub(super) async fn answer(
    instance: &Instance,
    parts: &Reassembly,
    from: &ClusterName,
    body: &[u8],
) -> Result<Vec<u8>, RecordError> {
    let (frame, attachment) = record::decode_with::<Frame<Request>>(body)?;
    let reply = match frame.message {
        Request::Part(part) => match parts.add(from, part, &attachment) {
            Received::Whole(body) => {
                let (frame, attachment) = record::decode_with(&body)?;
                reply(instance, from, frame, attachment).await
            }
            Received::UpTo(offset) => {
                *instance.heard.lock() = Some(Instant::now());
                Reply::Received(offset)
            }
            Received::TooLarge => failed(format!("a message of {} bytes is too large", part.length)),
        },
        _ => reply(instance, from, frame, attachment).await,
    };
    record::encode(&Frame::new(instance.caller.group.lineage(), reply))
}

fn failed(why: impl ToString) -> Reply {
    Reply::Refused(Refusal::Failed(why.to_string()))
}

async fn reply(instance: &Instance, from: &ClusterName, mut frame: Frame<Request>, attachment: Vec<u8>) -> Reply {
    if let Err(refusal) = admit(instance, from, &frame).await {
        tracing::debug!(%from, %refusal, "Raft request rejected");
        return Reply::Refused(refusal);
    }
    if let Some(data) = frame.message.attachment().filter(|data| data.is_empty()) {
        *data = attachment;
    }
    let is_heartbeat = matches!(&frame.message, Request::Append { request, .. } if request.entries.is_empty());
    let reply = handle(instance, from, frame.message).await;
    // A deposed leader may still send, and is told of a higher vote.
    let is_from_leader = matches!(&reply, Reply::Append(Ok(it)) if !matches!(it, AppendEntriesResponse::HigherVote(_)))
        || matches!(reply, Reply::Snapshot(Ok(_)));
    // A leader without a quorum sends heartbeats to a new member, but cannot admit it.
    if is_from_leader && (!is_heartbeat || instance.applied.borrow().has_member(instance.seat)) {
        *instance.heard.lock() = Some(Instant::now());
    }
    match reply {
        // Version 0.1.0 has no such reply. Without one it reports an unknown outcome when its own time is up.
        Reply::Unknown(_) if !frame.features.contains(POLICY_CHUNKED_APPEND) => std::future::pending().await,
        reply => reply,
    }
}

/// Handles a request of the cluster `from` that is known to be for this member.
pub(super) async fn handle(instance: &Instance, from: &ClusterName, request: Request) -> Reply {
    let raft = &instance.raft;
    let topology = instance.context.topology.borrow().clone();
    // The leader advances rollouts even if it is no writer.
    let is_own_step =
        *from == instance.context.own && matches!(&request, Request::Write(it) if !it.command.rollouts.is_empty());
    match request {
        Request::Introduce => match instance.metrics().running_state {
            Ok(()) => {
                let report = Some(elections::report(instance));
                Reply::Seat { seat: instance.seat, topology_hash: topology.hash, report }
            }
            // A member that cannot vote must not count as reachable.
            Err(error) => failed(error),
        },
        Request::Append { request, .. } => Reply::Append(raft.append_entries(request).await),
        Request::Vote { request, .. } => Reply::Vote(raft.vote(request).await),
        Request::Snapshot { request, .. } => Reply::Snapshot(raft.install_snapshot(request).await),
        Request::Write(_) | Request::Voters { .. } if !is_own_step && !instance.caller.rights.may_write(from) => {
            failed(format!(
                "cluster {from} may not write policy: the leader's topology does not mark it `writer: true`"
            ))
        }
        Request::Write(mut proposal) => {
            proposal.command.verified.get_or_insert_default().cluster = from.to_string();
            write(instance, proposal).await
        }
        Request::Voters { topology_hash } => {
            let changed = voters::change(raft, &instance.caller, &instance.context.own, &topology, topology_hash).await;
            changed.map_or_else(Reply::Refused, Reply::Voters)
        }
        Request::ReadIndex => match raft.get_read_log_id().await {
            Ok((read, applied)) => Reply::ReadIndex(read.or(applied).map_or(0, |id| id.index)),
            Err(RaftError::APIError(_)) => Reply::Refused(Refusal::NotLeader),
            Err(RaftError::Fatal(error)) => failed(error),
        },
        Request::LastLog => instance.log.state().map_or_else(failed, |state| Reply::LastLog(state.last_log_id)),
        Request::Part(_) => failed("a part cannot contain another part"),
    }
}

/// Appends a command and waits for its commit. Once it is appended, a later leader may commit it whatever happens here.
async fn write(instance: &Instance, proposal: Proposal) -> Reply {
    let mut quorum = instance.quorum.subscribe();
    if !instance.metrics().state.is_leader() || quorum.borrow().in_minority {
        return Reply::Refused(Refusal::NotLeader);
    }
    tokio::select! {
        biased;
        written = timeout(COMMIT_LIMIT, append(instance, proposal)) => {
            written.unwrap_or_else(|_| Reply::Unknown(format!("no commit within {COMMIT_LIMIT:?}")))
        }
        _ = quorum.wait_for(|quorum| quorum.in_minority) => Reply::Unknown("it lost its quorum before the commit".to_owned()),
    }
}

/// The precondition is checked here and not in the state machine, where members that do not know it would disagree.
async fn append(instance: &Instance, Proposal { command, drains_as_of, as_of }: Proposal) -> Reply {
    let (_shared, _exclusive);
    match as_of.or(drains_as_of) {
        None => _shared = instance.writing.read().await,
        Some(revision) => {
            _exclusive = instance.writing.write().await;
            if let Some(rejection) = check_unchanged(instance, revision, as_of.is_none()).await {
                return rejection;
            }
        }
    }
    match instance.raft.client_write(command).await {
        Ok(written) => Reply::Written { index: written.log_id.index, outcome: written.data },
        Err(RaftError::APIError(_)) => Reply::Unknown("it lost its leadership before the commit".to_owned()),
        Err(RaftError::Fatal(error)) => Reply::Unknown(error.to_string()),
    }
}

/// Waits until the whole log is applied, and rejects a write if anything, or with `only_drains` some Drain, is newer than `revision`.
async fn check_unchanged(instance: &Instance, revision: u64, only_drains: bool) -> Option<Reply> {
    // A write whose caller gave up, or that an earlier leader appended, holds no lock.
    // The first call returns once Raft has stored every write that it was given before.
    let (Ok(()), Ok(log)) = (instance.raft.with_raft_state(|_| ()).await, instance.log.state()) else {
        return Some(Reply::Refused(Refusal::NotLeader));
    };
    let end = log.last_log_id;
    let mut metrics = instance.raft.metrics();
    let applied = metrics.wait_for(|now| now.last_applied >= end || !now.state.is_leader()).await;
    if !applied.is_ok_and(|now| now.state.is_leader()) {
        return Some(Reply::Refused(Refusal::NotLeader));
    }
    let applied = instance.applied.borrow().clone();
    let set = applied.machine.policy();
    let (key, found) = if only_drains {
        let mut drains = set.objects.iter().filter(|(_, it)| matches!(it.object, PolicyObject::Drain(_)));
        drains.find(|(_, it)| it.revision > revision).map(|(key, it)| (key.clone(), it.revision))?
    } else {
        (set.revision > revision).then(|| (String::new(), set.revision))?
    };
    let outcome = Outcome::Conflict { key, found };
    Some(Reply::Written { index: applied.last.map_or(0, |last| last.index), outcome })
}

/// Checks that a request is for this member and group, and that the sender does not use another cluster's member id.
async fn admit(instance: &Instance, from: &ClusterName, frame: &Frame<Request>) -> Result<(), Refusal> {
    let group = &instance.caller.group;
    let may_lead = instance.caller.rights.may_lead(from);
    if may_lead {
        group.observe(frame.lineage());
    }
    let member_ids = match &frame.message {
        Request::Append { seat, request } => Some((*seat, request.vote.leader_id.voted_for())),
        Request::Vote { seat, request } => Some((*seat, request.vote.leader_id.voted_for())),
        Request::Snapshot { seat, request } => Some((*seat, request.vote.leader_id.voted_for())),
        Request::Introduce => return Ok(()),
        Request::Write(_) | Request::Voters { .. } | Request::ReadIndex | Request::LastLog | Request::Part(_) => None,
    };
    if group.is_fenced() {
        return Err(Refusal::Failed("its Raft group was replaced by a recovery".to_owned()));
    }
    if let Some((to, speaker)) = member_ids {
        if to != instance.seat {
            return Err(Refusal::AnotherSeat { seat: instance.seat });
        }
        let membership = instance.raft.metrics().borrow().membership_config.clone();
        let owner = speaker.and_then(|speaker| Some((speaker, membership.membership().get_node(&speaker)?)));
        if let Some((seat, member)) = owner
            && member.cluster != from.as_str()
        {
            return Err(Refusal::NotYourSeat { seat, owner: member.cluster.clone() });
        }
        // A voter that the topology no longer marks keeps its vote until the voters are changed.
        let is_voter = membership.voter_ids().any(|voter| Some(voter) == speaker);
        if !is_voter && !may_lead && !instance.caller.rights.may_write(from) {
            return Err(Refusal::Failed(format!("cluster {from} is neither a voter nor a writer, so it cannot lead")));
        }
    }
    match (group.id(), frame.lineage()) {
        (Some(ours), Some(theirs)) if ours == theirs.id => rollback::admit(instance, from, &frame.message).await,
        // A new member learns its group from Raft's first request.
        (None, Some(theirs)) if member_ids.is_some() => {
            group.join(theirs).await.map_err(|error| Refusal::Failed(format!("it cannot store the group id: {error}")))
        }
        (ours, _) => Err(Refusal::AnotherGroup { theirs: ours.unwrap_or_else(|| "none".to_owned()) }),
    }
}
