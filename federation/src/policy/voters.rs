//! Who votes on policy, and how that is changed: by the leader, when somebody asks, through Raft's joint consensus.
//! Neither a file that changed nor a disk that was replaced asks for it.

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

/// How long new voters may take to have the leader's log; with the questions, less than a write waits for its leader.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(4);

/// How long the leader waits before it tries again, while a learner's seat is given or taken.
const RETRY: Duration = Duration::from_millis(100);

/// A voter of the group, as a node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Voter {
    /// The cluster that was given the vote.
    pub cluster: String,
    /// Whether it answers.
    pub answers: Answers,
}

/// Whether a voter answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Answers {
    /// It did within the last election timeout.
    Yes,
    /// It did not.
    No,
    /// Its cluster has another seat now: the disk that the vote belongs to is gone.
    WithAnotherSeat,
}

/// What a change of the voters came to. Nothing in it: they were so already.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VotersChanged {
    /// Clusters whose seat votes now and did not before.
    pub added: BTreeSet<String>,
    /// Clusters that had a seat which votes no more. One that is among both votes with a new seat.
    pub removed: BTreeSet<String>,
}

/// As the leader: lets exactly those clusters vote that `topology` marks, each with the seat that it has now.
/// `asked_by` is the hash of the topology that the asker runs.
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
    // Of two, the second is where a change that was broken off would lead.
    let configs = membership.get_joint_config();
    let voters: BTreeMap<String, u64> = configs.iter().flatten().map(|seat| (cluster_of(seat), *seat)).collect();

    let marked: BTreeSet<&str> = topology.voters().into_iter().map(|cluster| cluster.name.as_str()).collect();
    let others = marked.iter().copied().chain(voters.keys().map(String::as_str)).filter(|name| *name != own.as_str());
    let mut answers = introductions(caller, others.collect()).await;
    let ours =
        Introduction { seat: metrics.id, topology_hash: topology.hash, group: caller.group.id(), ..Default::default() };
    answers.insert(own.as_str(), ours);
    let mut seats: BTreeMap<u64, &str> = BTreeMap::new();
    for cluster in marked {
        let not_ready = |why: &str| Refusal::NotReady { cluster: cluster.to_owned(), why: why.to_owned() };
        let seat = match answers.get(cluster) {
            Some(found) if !caller.is_ours(found) => {
                return Err(not_ready("belongs to another Raft group"));
            }
            Some(found) => found.seat,
            // A voter that is away for a while keeps its seat.
            None => *voters.get(cluster).ok_or_else(|| not_ready("is unreachable"))?,
        };
        seats.insert(seat, cluster);
    }

    let before = configs.first().cloned().unwrap_or_default();
    let after: BTreeSet<u64> = seats.keys().copied().collect();
    if configs.len() == 1 && before == after {
        return Ok(VotersChanged::default());
    }
    // Without a majority of either, policy could not be written any more, nor this be taken back.
    let present: BTreeSet<u64> = answers.values().map(|found| found.seat).collect();
    for voters in configs.iter().chain([&after]) {
        let (answering, voters) = (voters.intersection(&present).count(), voters.len());
        if answering * 2 <= voters {
            return Err(Refusal::NoMajority { answering, voters });
        }
    }
    let new: BTreeMap<u64, &str> = seats.into_iter().filter(|(seat, _)| !before.contains(seat)).collect();
    caught_up(raft, &new, metrics.last_log_index).await?;

    let changed = VotersChanged {
        added: new.values().map(ToString::to_string).collect(),
        removed: before.difference(&after).map(cluster_of).collect(),
    };
    replace(raft.clone(), after).await?;
    tracing::info!(added = ?changed.added, removed = ?changed.removed, "Raft voters changed");
    Ok(changed)
}

/// What those of `clusters` say of themselves that answer.
async fn introductions<'a>(caller: &Caller, clusters: BTreeSet<&'a str>) -> BTreeMap<&'a str, Introduction> {
    let asked = clusters
        .into_iter()
        .map(|cluster| async move { caller.introduction(cluster, LIMIT).await.map(|found| (cluster, found)) });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Waits until the seats that are to vote have the log up to `newest`. The leader's keeper lets them follow.
async fn caught_up(raft: &Raft<PolicyRaft>, new: &BTreeMap<u64, &str>, newest: Option<u64>) -> Result<(), Refusal> {
    let has_it = |metrics: &RaftMetrics<u64, Member>, seat: &u64| {
        let replicated = metrics.replication.as_ref().and_then(|replication| replication.get(seat));
        replicated.is_some_and(|upto| upto.as_ref().map(|id| id.index) >= newest)
    };
    let mut metrics = raft.metrics();
    // Who leads no more finds out when it changes them.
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

/// Replaces the voters. It is a task of its own, so that who gives up waiting does not stop it between its two steps.
///
/// Those that vote no more follow on, and so learn of it: one that still took itself for a voter would stand for
/// election against the next leader. A leader among them steps down soon: its keeper sees to it.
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
