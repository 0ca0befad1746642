//! The voters of the policy group. The leader changes them on explicit request, through Raft's joint consensus. Neither
//! a changed topology file nor a replaced disk triggers a change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use openraft::error::{ChangeMembershipError as Unchanged, ClientWriteError, RaftError};
use openraft::{ChangeMembers, Raft, RaftMetrics, ServerState};
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Topology;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::caller::{Caller, Introduction};
use super::membership::{LIMIT, leads};
use super::message::Refusal;
use super::types::{Member, PolicyRaft};

/// How long new voters may take to catch up. With the preceding requests, less than a write waits for its leader.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(4);

/// The leader's retry delay while a learner is being added or removed.
const RETRY: Duration = Duration::from_millis(100);

/// A voter of the group, as one member sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Voter {
    /// The voter's cluster.
    pub cluster: String,
    /// Whether it answers.
    pub answers: Answers,
}

/// Whether a voter answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Answers {
    /// It replied within the last election timeout.
    Yes,
    /// It did not reply within that time.
    No,
    /// Its cluster now has another member id: the voter's disk is gone.
    WithAnotherSeat,
}

/// The result of a voter change. Empty if the voters were already as requested.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VotersChanged {
    /// Clusters whose member became a voter.
    pub added: BTreeSet<String>,
    /// Clusters whose member is no longer a voter. A cluster in both sets votes with a new member id.
    pub removed: BTreeSet<String>,
}

/// On the leader: makes exactly the clusters that `topology` marks the voters, each with its current member id.
/// `asked_by` is the hash of the requester's topology.
pub(super) async fn change(
    raft: &Raft<PolicyRaft>,
    caller: &Caller,
    own: &ClusterName,
    topology: &Topology,
    asked_by: u64,
) -> Result<VotersChanged, Refusal> {
    let metrics = raft.metrics().borrow().clone();
    if !leads(&metrics) {
        return Err(Refusal::NotLeader);
    }
    if topology.hash != asked_by {
        return Err(Refusal::AnotherTopology);
    }
    let membership = metrics.membership_config.membership();
    let cluster_of = |seat: &u64| membership.get_node(seat).map(|member| member.cluster.clone()).unwrap_or_default();
    // In a joint configuration, the second set is the target of an interrupted change.
    let configs = membership.get_joint_config();
    let voters: BTreeMap<String, u64> = configs.iter().flatten().map(|seat| (cluster_of(seat), *seat)).collect();

    let marked: BTreeSet<&str> = topology.voters().into_iter().map(|cluster| cluster.name.as_str()).collect();
    let others = marked.iter().copied().chain(voters.keys().map(String::as_str)).filter(|name| *name != own.as_str());
    let mut answers = introductions(caller, others.collect()).await;
    let ours =
        Introduction { seat: metrics.id, topology_hash: topology.hash, group: caller.group.id(), ..Default::default() };
    answers.insert(own.as_str(), ours);
    let mut member_ids: BTreeMap<u64, &str> = BTreeMap::new();
    for cluster in marked {
        let not_ready = |why: &str| Refusal::NotReady { cluster: cluster.to_owned(), why: why.to_owned() };
        let seat = match answers.get(cluster) {
            Some(found) if !caller.is_ours(found) => {
                return Err(not_ready("belongs to another Raft group"));
            }
            Some(found) => found.seat,
            // A temporarily unreachable voter keeps its member id.
            None => *voters.get(cluster).ok_or_else(|| not_ready("is unreachable"))?,
        };
        member_ids.insert(seat, cluster);
    }

    let before = configs.first().cloned().unwrap_or_default();
    let after: BTreeSet<u64> = member_ids.keys().copied().collect();
    if configs.len() == 1 && before == after {
        return Ok(VotersChanged::default());
    }
    // Without a majority of each set, policy would become unwritable and the change could not be reverted.
    let present: BTreeSet<u64> = answers.values().map(|found| found.seat).collect();
    for voters in configs.iter().chain([&after]) {
        let (answering, voters) = (voters.intersection(&present).count(), voters.len());
        if answering * 2 <= voters {
            return Err(Refusal::NoMajority { answering, voters });
        }
    }
    let new: BTreeMap<u64, &str> = member_ids.into_iter().filter(|(seat, _)| !before.contains(seat)).collect();
    caught_up(raft, &new, metrics.last_log_index).await?;

    let changed = VotersChanged {
        added: new.values().map(ToString::to_string).collect(),
        removed: before.difference(&after).map(cluster_of).collect(),
    };
    replace(raft.clone(), after).await?;
    tracing::info!(added = ?changed.added, removed = ?changed.removed, "Raft voters changed");
    Ok(changed)
}

/// The introductions of those `clusters` that reply.
async fn introductions<'a>(caller: &Caller, clusters: BTreeSet<&'a str>) -> BTreeMap<&'a str, Introduction> {
    let asked = clusters
        .into_iter()
        .map(|cluster| async move { caller.introduction(cluster, LIMIT).await.map(|found| (cluster, found)) });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Waits until the new voters have the log up to `newest`. The leader's `Reconciler` adds them as learners.
async fn caught_up(raft: &Raft<PolicyRaft>, new: &BTreeMap<u64, &str>, newest: Option<u64>) -> Result<(), Refusal> {
    let has_it = |metrics: &RaftMetrics<u64, Member>, seat: &u64| {
        let replicated = metrics.replication.as_ref().and_then(|replication| replication.get(seat));
        replicated.is_some_and(|upto| upto.as_ref().map(|id| id.index) >= newest)
    };
    let mut metrics = raft.metrics();
    // If this member has lost leadership, the membership change that follows reports it.
    let ready = metrics.wait_for(|now| now.state != ServerState::Leader || new.keys().all(|seat| has_it(now, seat)));
    if timeout(CAUGHT_UP_WITHIN, ready).await.is_ok() {
        return Ok(());
    }
    let now = metrics.borrow();
    let late = new.iter().find(|(seat, _)| !has_it(&now, seat));
    late.map_or(Ok(()), |(_, cluster)| {
        let why = "has not caught up with the leader yet (try again soon)".to_owned();
        Err(Refusal::NotReady { cluster: (*cluster).to_owned(), why })
    })
}

/// Replaces the voters, in a separate task so that a cancelled caller cannot stop it between its two steps.
///
/// Removed voters remain learners, and so learn of the change. One that still considered itself a voter would campaign
/// against the next leader. If the leader is among them, its `Reconciler` soon makes it step down.
async fn replace(raft: Raft<PolicyRaft>, voters: BTreeSet<u64>) -> Result<(), Refusal> {
    let replacing = tokio::spawn(async move {
        loop {
            match raft.change_membership(ChangeMembers::ReplaceAllVoters(voters.clone()), true).await {
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(Unchanged::InProgress(_)))) => {
                    sleep(RETRY).await;
                }
                done => return done,
            }
        }
    });
    match replacing.await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => Err(Refusal::NotLeader),
        Ok(Err(error)) => Err(Refusal::Failed(error.to_string())),
        Err(error) => Err(Refusal::Failed(error.to_string())),
    }
}
