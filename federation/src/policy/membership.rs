//! Forms the Raft group, and maintains its membership on the leader: learners follow the topology, an interrupted voter
//! change is completed, and a leader that is no longer a voter steps down.
//!
//! The group is formed once, by the first voter by name, and only when every voter of its topology reports that it has
//! no group and runs the same topology. Voters change only through Raft, never because a file changed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use futures::future::join_all;
use openraft::error::{ClientWriteError, Fatal, InitializeError, RaftError};
use openraft::{ChangeMembers, Membership, RaftMetrics, ServerState};
use portolan_topology::names::ClusterName;
use portolan_topology::topology::{Cluster, Topology};
use rand::rngs::StdRng;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::caller::Introduction;
use super::group::Lineage;
use super::instance::Instance;
use super::types::Member;
use super::{recovery, rollback};

/// How often the founder polls the voters, and the leader checks for learners.
const EVERY: Duration = Duration::from_millis(500);

/// The timeout of one request.
pub(super) const LIMIT: Duration = Duration::from_secs(2);

/// How long a voter change may stay in joint consensus before it counts as interrupted.
const CHANGED_WITHIN: Duration = Duration::from_secs(2);

/// Why a step failed; the next tick retries.
#[derive(Debug, thiserror::Error)]
pub(super) enum MembershipError {
    /// The group cannot be formed.
    #[error("cannot form the Raft group: {0}")]
    Founding(#[from] RaftError<u64, InitializeError<u64, Member>>),
    /// A member cannot be added or removed.
    #[error("cannot change the Raft membership: {0}")]
    Change(#[from] RaftError<u64, ClientWriteError<u64, Member>>),
    /// openraft has stopped.
    #[error(transparent)]
    Stopped(#[from] Fatal<u64>),
    /// The group's id cannot be stored.
    #[error("cannot store the Raft group id: {0}")]
    Disk(#[from] io::Error),
}

/// The task that forms the group and maintains its membership.
pub(super) struct Reconciler<'a> {
    instance: &'a Instance,
    rng: StdRng,
    /// The voter that group formation waits for, and why, as last logged.
    awaited: Option<(ClusterName, &'static str)>,
    /// The clusters that were logged as belonging to another group.
    foreign: BTreeSet<ClusterName>,
    /// The error of the last step, which is logged only when it changes.
    failure: Option<String>,
}

/// Every other cluster, and what it reports about itself. `None`: it is unreachable.
pub(super) async fn introductions<'a>(
    instance: &Instance,
    topology: &'a Topology,
) -> Vec<(&'a Cluster, Option<Introduction>)> {
    let others = topology.clusters().filter(|cluster| cluster.name != instance.context.own);
    join_all(
        others
            .map(|cluster| async move { (cluster, instance.caller.introduction(cluster.name.as_str(), LIMIT).await) }),
    )
    .await
}

#[expect(clippy::result_large_err, reason = "it holds openraft's own error types")]
impl<'a> Reconciler<'a> {
    pub(super) fn new(instance: &'a Instance, rng: StdRng) -> Self {
        Self { instance, rng, awaited: None, foreign: BTreeSet::new(), failure: None }
    }

    /// Forms the group if this member is the founder, then maintains membership while it leads, until openraft stops.
    pub(super) async fn run(mut self) {
        let mut ticks = interval(EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let topology = self.instance.context.topology.borrow().clone();
            match self.step(&topology).await {
                Ok(()) => self.failure = None,
                // The Raft status reports the cause.
                Err(MembershipError::Stopped(_)) => return,
                Err(error) => {
                    if self.failure.replace(error.to_string()) != self.failure {
                        tracing::warn!(%error, "Raft membership update failed; retrying");
                    }
                }
            }
        }
    }

    async fn step(&mut self, topology: &Topology) -> Result<(), MembershipError> {
        if !self.instance.raft.is_initialized().await? {
            return self.found(topology).await;
        }
        let metrics = self.instance.raft.metrics().borrow().clone();
        if !leads(&metrics) {
            return Ok(());
        }
        if are_changing(&metrics) {
            return self.end_change().await;
        }
        let membership = metrics.membership_config.membership();
        if membership.learner_ids().any(|seat| seat == self.instance.seat) {
            // No longer a voter, but openraft would let it keep leading. The next leader adds it back as a learner.
            let own = BTreeSet::from([self.instance.seat]);
            self.instance.raft.change_membership(ChangeMembers::RemoveNodes(own), true).await?;
            return Ok(());
        }
        self.keep_learners(topology, membership).await
    }

    async fn found(&mut self, topology: &Topology) -> Result<(), MembershipError> {
        let voters = topology.voters();
        let joined = self.instance.caller.group.lineage();
        // A group that replaces another was started by the recovery; this member only waits for its snapshot.
        let is_recovered = joined.as_ref().is_some_and(|group| !group.replaces.is_empty());
        if is_recovered || voters.first().is_none_or(|first| first.name != self.instance.context.own) {
            return Ok(());
        }
        let mut members =
            BTreeMap::from([(self.instance.seat, Member { cluster: self.instance.context.own.to_string() })]);
        for voter in voters.iter().filter(|voter| voter.name != self.instance.context.own) {
            let why = match self.instance.caller.introduction(voter.name.as_str(), LIMIT).await {
                None => "it is unreachable",
                Some(found) if found.group.is_some() => "it already belongs to a Raft group",
                Some(found) if found.topology_hash != topology.hash => "it runs a different topology",
                Some(found) => {
                    members.insert(found.seat, Member { cluster: voter.name.to_string() });
                    continue;
                }
            };
            let awaited = Some((voter.name.clone(), why));
            if self.awaited != awaited {
                tracing::info!(voter = %voter.name, why, "waiting for a voter before forming the Raft group");
                self.awaited = awaited;
            }
            return Ok(());
        }
        // Store the id first, since the first election needs it. A crash between the two steps leaves an empty log,
        // from which the next start knows that the group is not formed yet.
        let group = joined.unwrap_or_else(|| Lineage::new(&mut self.rng, Vec::new()));
        self.instance.caller.group.join(group.clone()).await?;
        self.instance.raft.initialize(members).await?;
        tracing::info!(group = group.id, voters = voters.len(), "Raft group formed");
        Ok(())
    }

    /// Completes a voter change that is stuck in joint consensus, because its leader was lost between the two steps.
    async fn end_change(&self) -> Result<(), MembershipError> {
        let mut metrics = self.instance.raft.metrics();
        let ended = metrics.wait_for(|now| now.state != ServerState::Leader || !are_changing(now));
        if timeout(CHANGED_WITHIN, ended).await.is_err() {
            // Adding no voters moves from the joint configuration to the new voters alone.
            self.instance.raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), true).await?;
            tracing::info!("completed an interrupted change of the Raft voters");
        }
        Ok(())
    }

    /// Adds each cluster's current member as a learner if it is missing. After a disk replacement, the old member
    /// remains a voter beside the new learner until an operator changes the voters.
    async fn keep_learners(
        &mut self,
        topology: &Topology,
        membership: &Membership<u64, Member>,
    ) -> Result<(), MembershipError> {
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let learners = membership.nodes().filter(|(seat, _)| !voters.contains(*seat));
        // Learners to remove: their disk was replaced, or their cluster is not in the topology.
        let mut gone: BTreeMap<u64, &str> = learners.map(|(seat, member)| (*seat, member.cluster.as_str())).collect();
        for (Cluster { name: cluster, .. }, found) in introductions(self.instance, topology).await {
            let is_ours = |found: &Introduction| self.instance.caller.is_ours(found);
            if let Some(found) = &found {
                if rollback::stop_if_forked(self.instance, cluster, found).await {
                    return Err(Fatal::Stopped.into());
                }
                if !is_ours(found)
                    && !recovery::replace_if_awaited(self.instance, cluster.as_str(), found).await?
                    && self.foreign.insert(cluster.clone())
                {
                    tracing::warn!(%cluster, "the cluster belongs to another Raft group and gets no policy from this one");
                }
            }
            let Some(Introduction { seat, .. }) = found.filter(is_ours) else {
                // An unreachable cluster may return with the same member id.
                gone.retain(|_, of| *of != cluster.as_str());
                continue;
            };
            self.foreign.remove(cluster);
            gone.remove(&seat);
            if membership.get_node(&seat).is_none() {
                self.instance.raft.add_learner(seat, Member { cluster: cluster.to_string() }, false).await?;
                tracing::info!(%cluster, "added as a Raft learner");
            }
        }
        if !gone.is_empty() {
            let gone = gone.into_keys().collect();
            self.instance.raft.change_membership(ChangeMembers::RemoveNodes(gone), true).await?;
        }
        Ok(())
    }
}

/// Whether this member leads and can change membership. One that has left the group leads briefly, but cannot.
pub(super) fn leads(metrics: &RaftMetrics<u64, Member>) -> bool {
    metrics.state == ServerState::Leader && metrics.membership_config.membership().get_node(&metrics.id).is_some()
}

/// Whether the group is in joint consensus.
fn are_changing(metrics: &RaftMetrics<u64, Member>) -> bool {
    metrics.membership_config.membership().get_joint_config().len() > 1
}
