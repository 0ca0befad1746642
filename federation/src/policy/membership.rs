//! How the group is born, and how the leader keeps its members in order: the learners are those of the topology, a
//! change of the voters that was broken off is ended, and a leader that has lost its vote steps down.
//!
//! The group is made once: only the first voter by name makes it, and only when every voter of its topology answers
//! that it belongs to none and runs the same topology. Voters change only through Raft, never because a file changed.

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

/// How often the founder asks, and the leader looks for learners.
const EVERY: Duration = Duration::from_millis(500);

/// The limit of one question.
pub(super) const LIMIT: Duration = Duration::from_secs(2);

/// How long a change of the voters may be half done before it counts as broken off.
const CHANGED_WITHIN: Duration = Duration::from_secs(2);

/// Why a step was not taken; the next tick tries again.
#[derive(Debug, thiserror::Error)]
pub(super) enum MembershipError {
    /// The group cannot be made.
    #[error("cannot form the Raft group: {0}")]
    Founding(#[from] RaftError<u64, InitializeError<u64, Member>>),
    /// A seat cannot be given or taken.
    #[error("cannot change the Raft membership: {0}")]
    Change(#[from] RaftError<u64, ClientWriteError<u64, Member>>),
    /// openraft has stopped.
    #[error(transparent)]
    Stopped(#[from] Fatal<u64>),
    /// The group's id cannot be kept.
    #[error("cannot store the Raft group id: {0}")]
    Disk(#[from] io::Error),
}

/// The task that does all this.
pub(super) struct Keeper<'a> {
    instance: &'a Instance,
    rng: StdRng,
    /// The voter that the founding waits for, and why, as last logged.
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

impl<'a> Keeper<'a> {
    pub(super) fn new(instance: &'a Instance, rng: StdRng) -> Self {
        Self { instance, rng, awaited: None, foreign: BTreeSet::new(), failure: None }
    }

    /// Founds the group if that is our part, then keeps its members in order while we lead, as long as openraft runs.
    pub(super) async fn run(mut self) {
        let mut ticks = interval(EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let topology = self.instance.context.topology.borrow().clone();
            match self.step(&topology).await {
                Ok(()) => self.failure = None,
                // The standing says why.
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
            // We have lost our vote. openraft lets a member lead on without one; the next leader lets us follow again.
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
        // The id comes first, since the founding election needs it; a crash between the two leaves an empty log, which
        // is how the next start knows that the founding is not done.
        let group = joined.unwrap_or_else(|| Lineage::new(&mut self.rng, Vec::new()));
        self.instance.caller.group.join(group.clone()).await?;
        self.instance.raft.initialize(members).await?;
        tracing::info!(group = group.id, voters = voters.len(), "Raft group formed");
        Ok(())
    }

    /// Ends a change of the voters where it was to lead, if nobody does: its leader was lost between the two steps.
    async fn end_change(&self) -> Result<(), MembershipError> {
        let mut metrics = self.instance.raft.metrics();
        let ended = metrics.wait_for(|now| now.state != ServerState::Leader || !are_changing(now));
        if timeout(CHANGED_WITHIN, ended).await.is_err() {
            // Nobody is added to the new voters, which is what makes them the only ones.
            self.instance.raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), true).await?;
            tracing::info!("completed an interrupted change of the Raft voters");
        }
        Ok(())
    }

    /// Lets every cluster follow with the seat that it has now. One whose disk was replaced follows beside its old
    /// seat, whose vote stays until somebody changes the voters.
    async fn keep_learners(
        &mut self,
        topology: &Topology,
        membership: &Membership<u64, Member>,
    ) -> Result<(), MembershipError> {
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let learners = membership.nodes().filter(|(seat, _)| !voters.contains(*seat));
        // Those that nobody holds any more: their disk was replaced, or the topology does not name their cluster.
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
                // Who is silent may come back with the seat that it has.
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

/// Whether the node leads and can change the members. One that has left the group leads on for a moment, and cannot.
pub(super) fn leads(metrics: &RaftMetrics<u64, Member>) -> bool {
    metrics.state == ServerState::Leader && metrics.membership_config.membership().get_node(&metrics.id).is_some()
}

/// Whether the voters are on their way from one set to another.
fn are_changing(metrics: &RaftMetrics<u64, Member>) -> bool {
    metrics.membership_config.membership().get_joint_config().len() > 1
}
