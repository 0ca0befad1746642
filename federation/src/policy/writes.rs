//! Requests that go through the leader: writes, consistent reads and changes of the voters.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::access::{Reason, WriteError};
use super::caller::CallError;
use super::elections::Reach;
use super::membership::LIMIT;
use super::message::{Proposal, Refusal, Reply, Request};
use super::seat::Seat;
use super::server::{self, COMMIT_LIMIT};
use super::status::Published;
use super::types::Outcome;
use super::voters::VotersChanged;

/// How long a request waits for an election, and a read for this member to catch up.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long a committed write may take to reach this member.
const APPLY_LIMIT: Duration = Duration::from_secs(45);
/// The pause before the leader is asked again.
const RETRY: Duration = Duration::from_millis(250);

impl Seat {
    /// Writes through the leader, and returns once this member has applied the write. A write that changes nothing is
    /// not appended to the log.
    pub(super) async fn propose(&self, proposal: Proposal) -> Result<Outcome, WriteError> {
        // The leader confirms its quorum first. Without one, the write is certain not to be applied later.
        let index = self.read_index().await?;
        let command = &proposal.command;
        let without_change = || self.outputs.published.borrow().machine.precheck(command);
        if without_change().is_some()
            && self.wait_applied(index, PATIENCE).await.is_ok()
            && let Some(outcome) = without_change()
        {
            return Ok(outcome);
        }
        let written = |reply: &Reply| match reply {
            Reply::Written { index, outcome } => Some((*index, outcome.clone())),
            _ => None,
        };
        let (index, outcome) = self.through_leader(Request::Write(proposal), written).await?;
        self.wait_applied(index, APPLY_LIMIT).await?;
        Ok(outcome)
    }

    /// Changes the voters through the leader. This member may learn of the change later.
    pub async fn change_voters(&self, topology_hash: u64) -> Result<VotersChanged, WriteError> {
        let changed = |reply: &Reply| match reply {
            Reply::Voters(changed) => Some(changed.clone()),
            _ => None,
        };
        self.through_leader(Request::Voters { topology_hash }, changed).await
    }

    /// Returns once this member has applied every write that was acknowledged before the call.
    pub async fn read_barrier(&self) -> Result<(), WriteError> {
        self.wait_applied(self.read_index().await?, PATIENCE).await
    }

    pub(super) async fn read_index(&self) -> Result<u64, WriteError> {
        let confirmed = |reply: &Reply| match reply {
            Reply::ReadIndex(index) => Some(*index),
            _ => None,
        };
        self.through_leader(Request::ReadIndex, confirmed).await
    }

    async fn wait_applied(&self, index: u64, limit: Duration) -> Result<(), WriteError> {
        let mut published = self.outputs.published.subscribe();
        let ends = |now: &Published| now.applied >= Some(index) || now.standing.ended.is_some();
        let _ = timeout(limit, published.wait_for(ends)).await;
        let applied = published.borrow().applied;
        if applied >= Some(index) { Ok(()) } else { Err(WriteError::NotAppliedHere { index }) }
    }

    /// Sends a request to the leader, waiting for an election if there is a quorum. `expected` unwraps the reply.
    async fn through_leader<T>(&self, request: Request, expected: fn(&Reply) -> Option<T>) -> Result<T, WriteError> {
        let until = Instant::now() + PATIENCE;
        let mut published = self.outputs.published.subscribe();
        loop {
            let Published { standing, progress, .. } = published.borrow_and_update().clone();
            let has_failed = progress.no_quorum || Instant::now() >= until;
            if let Some(loss) = progress.data_loss.filter(|_| has_failed || standing.ended.is_some()) {
                return Err(WriteError::AtSeat {
                    reason: Reason::ReadOnly,
                    said: format!("policy is read-only: {loss}"),
                });
            }
            if let Some(why) = standing.ended {
                return Err(WriteError::Ended { why });
            }
            if has_failed {
                let Reach { voters, answering } = standing.reach;
                return Err(WriteError::ReadOnly { answering, voters });
            }
            if let Some(leader) = standing.leader {
                match self.ask(&leader, request.clone()).await {
                    Ok(Reply::Refused(Refusal::NotLeader)) => {}
                    Ok(Reply::Unknown(why)) => {
                        let source = CallError::Refused { cluster: leader.clone(), why };
                        return Err(WriteError::Unknown { leader, source });
                    }
                    Ok(reply) => {
                        return expected(&reply).ok_or_else(|| WriteError::Failed { leader, why: reply.unexpected() });
                    }
                    Err(error) if error.was_not_sent() || matches!(request, Request::ReadIndex) => {}
                    Err(source) => return Err(WriteError::Unknown { leader, source }),
                }
            }
            let _ = timeout(RETRY, published.changed()).await;
        }
    }

    /// Sends one request, and waits for the reply as long as `leader` leads.
    async fn ask(&self, leader: &str, request: Request) -> Result<Reply, CallError> {
        let instance = self.instance();
        let timing = instance.context.timing;
        let limit =
            if matches!(request, Request::ReadIndex) { LIMIT.max(timing.election_min) } else { COMMIT_LIMIT + LIMIT };
        let unreachable = |why: &str| {
            let source = io::Error::new(io::ErrorKind::TimedOut, why);
            CallError::Unreachable { cluster: leader.to_owned(), source }
        };
        let call = async {
            if leader == instance.context.own.as_str() {
                timeout(limit, server::handle(&instance, &instance.context.own, request))
                    .await
                    .map_err(|_| unreachable("no reply in time"))
            } else {
                instance.caller.call(leader, request, limit).await
            }
        };
        let deposed = async {
            let _ = self.standing().wait_for(|now| now.leader.as_deref() != Some(leader)).await;
            // Its reply may be on its way.
            sleep(2 * timing.heartbeat).await;
        };
        tokio::select! {
            biased;
            reply = call => reply,
            () = deposed => Err(unreachable("it stopped being the leader before it replied")),
        }
    }
}
