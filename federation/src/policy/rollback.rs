//! Keeps a member whose volume was rolled back from forking policy.
//!
//! Such a volume is consistent in itself, so only other members can reveal the loss. Four rules apply:
//!
//! 1. A restarted voter asks the others for the ends of their logs before it takes part. It never resumes leadership.
//! 2. No member supports a leader or a candidate, itself included, that lacks an entry known to be committed.
//! 3. A member that lacks an entry which it wrote as the leader neither leads nor votes until it has caught up.
//! 4. No member accepts a log that contradicts what it has applied. The leader of that log stops.
//!
//! None of them delays an election that a correct member could win.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use openraft::raft::AppendEntriesRequest;
use openraft::{LeaderId, LogId, Vote};
use portolan_topology::names::ClusterName;
use tokio::time::{Instant, sleep};

use super::caller::Introduction;
use super::instance::Instance;
use super::message::{Refusal, Reply, Request};
use super::types::PolicyRaft;
use super::watermark::Watermark;
use crate::fleet::POLICY_RESTORE;

/// The pause before unreachable clusters are asked again.
const RETRY: Duration = Duration::from_millis(100);

/// What the other members have revealed since this one started.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Evidence {
    /// The check after a restart has not finished.
    pub(super) checking: bool,
    /// The highest entry that some member has applied.
    committed: Option<LogId<u64>>,
    /// An entry that this member wrote and no longer has, and a cluster that has it.
    lost: Option<(LogId<u64>, String)>,
    /// The last leader that this member has rejected under rule 4.
    rejected: Option<Rejected>,
    /// The cluster that revealed a loss while this member was the leader.
    stopped_by: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
struct Rejected {
    leader: LeaderId<u64>,
    cluster: String,
    /// What this member had applied then. The conflict is over once a later leader extends it.
    applied: LogId<u64>,
}

impl Evidence {
    pub(super) fn new(checking: bool) -> Self {
        Self { checking, ..Self::default() }
    }

    /// The cluster that has writes which this member has lost, unless it has since applied them.
    fn lost_to(&self, applied: Option<LogId<u64>>) -> Option<&String> {
        let lost = self.lost.as_ref().filter(|(entry, _)| applied < Some(*entry));
        self.stopped_by.as_ref().or(lost.map(|(_, cluster)| cluster))
    }

    fn rejected(&self, applied: Option<LogId<u64>>) -> Option<&Rejected> {
        self.rejected.as_ref().filter(|rejected| applied == Some(rejected.applied))
    }

    /// The leader whose log contradicts `applied`, this member's last applied entry.
    pub(super) fn rejected_leader(&self, applied: Option<LogId<u64>>) -> Option<LeaderId<u64>> {
        self.rejected(applied).map(|rejected| rejected.leader)
    }

    /// Whether Raft was stopped because this member led with a log that has lost writes.
    pub(super) fn has_stopped(&self) -> bool {
        self.stopped_by.is_some()
    }

    /// Describes a loss that is not repaired yet, with its fix.
    pub(super) fn describe(&self, applied: Option<LogId<u64>>) -> Option<String> {
        if let Some(cluster) = self.lost_to(applied) {
            return Some(format!(
                "this cluster has lost policy writes that cluster {cluster} still has; its volume was probably rolled \
                 back. It neither leads nor votes until it has caught up. If no other voter becomes the leader, run \
                 `portolan policy recover` against {cluster}"
            ));
        }
        self.rejected(applied).map(|Rejected { cluster, .. }| {
            format!(
                "cluster {cluster} led the Raft group after it had lost policy writes that this cluster has, so its log \
                 is rejected here. Run `portolan policy recover` against the cluster whose policy is right"
            )
        })
    }
}

/// Whether this member may become the leader, as far as its log is concerned.
pub(super) fn may_lead(instance: &Instance) -> bool {
    let (evidence, applied) = (instance.evidence.borrow().clone(), instance.last_applied());
    let in_log = || instance.log.state().is_ok_and(|state| evidence.committed <= state.last_log_id);
    evidence.lost_to(applied).is_none() && (evidence.committed <= applied || in_log())
}

/// Rule 1. It waits for the other `voters`, or for every cluster if there are none, but only for a limited time: policy
/// must stay writable while a minority is down.
pub(super) async fn check_after_restart(instance: &Instance, voters: &BTreeSet<String>, stored: &Watermark) {
    if !instance.evidence.borrow().checking {
        return;
    }
    let deadline = Instant::now() + instance.context.timing.stall();
    let topology = instance.context.topology.borrow().clone();
    let own = instance.context.own.as_str();
    let mut silent: Vec<&str> = topology.clusters().map(|it| it.name.as_str()).filter(|name| *name != own).collect();
    loop {
        let answered = join_all(silent.iter().map(|cluster| ask(instance, cluster, stored))).await;
        silent = silent.into_iter().zip(answered).filter(|(_, done)| done.is_none()).map(|(name, _)| name).collect();
        let is_awaited = |cluster: &&str| voters.len() == 1 || voters.contains(*cluster);
        if !silent.iter().any(is_awaited) || Instant::now() >= deadline {
            break;
        }
        sleep(RETRY).await;
    }
    instance.evidence.send_modify(|evidence| evidence.checking = false);
    if voters.len() == 1 && may_lead(instance) {
        // A failure means that Raft has stopped, which is reported elsewhere.
        let _ = instance.raft.trigger().elect().await;
    }
}

/// Takes note of the log of `cluster`. `None`: it did not answer.
async fn ask(instance: &Instance, cluster: &str, stored: &Watermark) -> Option<()> {
    let limit = instance.context.timing.heartbeat;
    let found = instance.caller.introduction(cluster, limit).await?;
    observe(instance, cluster, &found);
    if found.group == instance.caller.group.id() && found.features.contains(POLICY_RESTORE) {
        let Ok(Reply::LastLog(last)) = instance.caller.call(cluster, Request::LastLog, limit).await else {
            return None;
        };
        // An entry that was never committed may rightly have been removed, but only under a later leader.
        let lost = |entry: &LogId<u64>| stored.last < Some(*entry) && stored.vote <= Some(entry.leader_id);
        if let Some(entry) = last.filter(|entry| entry.leader_id.node_id == instance.seat && lost(entry)) {
            record_loss(instance, cluster, entry);
        }
    }
    Some(())
}

/// Takes note of what `cluster` has applied.
pub(super) fn observe(instance: &Instance, cluster: &str, found: &Introduction) {
    let applied = found.report.as_ref().and_then(|report| report.applied);
    let Some(applied) = applied.filter(|_| found.group == instance.caller.group.id()) else { return };
    instance.evidence.send_if_modified(|evidence| {
        evidence.committed = evidence.committed.max(Some(applied));
        false
    });
    if applied.leader_id.node_id == instance.seat
        && instance.last_applied() < Some(applied)
        && instance.log.state().is_ok_and(|state| state.last_log_id < Some(applied))
    {
        record_loss(instance, cluster, applied);
    }
}

fn record_loss(instance: &Instance, cluster: &str, entry: LogId<u64>) {
    instance.evidence.send_if_modified(|evidence| {
        let is_new = evidence.lost.as_ref().is_none_or(|(known, _)| *known < entry);
        if is_new {
            tracing::error!(cluster, index = entry.index, "another cluster has Raft entries that this one has lost");
            evidence.lost = Some((entry, cluster.to_owned()));
        }
        is_new
    });
}

/// On the leader: stops Raft if `cluster` shows that the log has lost committed entries. Returns whether it did.
pub(super) async fn stop_if_forked(instance: &Instance, cluster: &ClusterName, found: &Introduction) -> bool {
    // A cluster that may not write policy must not be able to freeze it either.
    if !instance.caller.rights.may_lead(cluster) {
        return false;
    }
    observe(instance, cluster.as_str(), found);
    let rejected = found.report.as_ref().and_then(|report| report.rejected_leader);
    let lacks_entries = instance.evidence.borrow().lost_to(instance.last_applied()).is_some();
    let metrics = instance.metrics();
    let forked = metrics.state.is_leader() && (lacks_entries || rejected == Some(metrics.vote.leader_id));
    if forked {
        instance.evidence.send_modify(|evidence| evidence.stopped_by = Some(cluster.to_string()));
        let _ = instance.raft.shutdown().await;
    }
    forked
}

/// Applies the rules to a request of the cluster `from`. Raft's own requests wait for the check after a restart.
pub(super) async fn admit(instance: &Instance, from: &ClusterName, request: &Request) -> Result<(), Refusal> {
    let vote = match request {
        Request::Append { request, .. } => request.vote,
        Request::Snapshot { request, .. } => request.vote,
        Request::Vote { request, .. } => request.vote,
        _ => return Ok(()),
    };
    // The instance holds the sender, so the channel stays open.
    let _ = instance.evidence.subscribe().wait_for(|evidence| !evidence.checking).await;
    let (evidence, applied) = (instance.evidence.borrow().clone(), instance.last_applied());
    let refuse = |why: &str| Err(Refusal::Failed(why.to_owned()));
    if let Request::Vote { request, .. } = request {
        if evidence.lost_to(applied).is_some() {
            return refuse("it has lost acknowledged state, and does not vote until it has caught up");
        }
        if request.last_log_id < evidence.committed {
            return refuse("the candidate lacks committed entries");
        }
        return Ok(());
    }
    // Raft itself answers a leader that it knows to be outdated.
    let is_outdated = || instance.log.vote().is_ok_and(|own| own.is_some_and(|own| vote.leader_id < own.leader_id));
    if evidence.committed.is_some_and(|committed| vote.leader_id < committed.leader_id) && !is_outdated() {
        return refuse("a later leader has committed entries");
    }
    if evidence.rejected_leader(applied) != Some(vote.leader_id) {
        let (Request::Append { request, .. }, Some(applied)) = (request, applied) else { return Ok(()) };
        if !contradicts(request, applied) || is_outdated() {
            return Ok(());
        }
        tracing::error!(leader = %from, "the Raft leader has lost committed entries; rejecting its log");
        let rejected = Rejected { leader: vote.leader_id, cluster: from.to_string(), applied };
        instance.evidence.send_modify(|evidence| evidence.rejected = Some(rejected));
    }
    refuse("the leader's log contradicts committed entries")
}

/// Whether the sender's log cannot contain `applied`. In one log, ids have the order of their indexes.
fn contradicts(request: &AppendEntriesRequest<PolicyRaft>, applied: LogId<u64>) -> bool {
    let mut ids = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
    ids.any(|id| id.cmp(&applied) != id.index.cmp(&applied.index))
}

/// `vote`, without the leadership that it may give to `member`. openraft makes a member the leader as soon as it reads or
/// is sent its own committed vote, whatever its log has lost since. It must win a new election instead.
pub(super) fn without_leadership(vote: Vote<u64>, member: Option<u64>) -> Vote<u64> {
    Vote { committed: vote.committed && vote.leader_id.voted_for() != member, ..vote }
}
