//! Disaster recovery: one member starts a new group, from its own log or from a backup.
//!
//! The new group has a new id and lists the groups that it replaces in every frame. A member of a replaced group stops
//! on first contact, sets its policy aside, and joins as a new member. It serves its old policy until the new group's
//! snapshot arrives. The new group's log continues after the highest revision, so revisions stay log indexes.
//!
//! The group of an unreachable cluster is not known. So every other cluster has a placeholder in the membership until it has
//! joined, and whichever leader first reaches it adds its group to the replaced ones.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::{CommittedLeaderId, LogId, Membership, StoredMembership, Vote};
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::caller::Introduction;
use super::group::{Lineage, PLACEHOLDERS, new_member_id};
use super::instance::Instance;
use super::machine::Machine;
use super::membership::{LIMIT, introductions};
use super::message::{Reply, Request};
use super::seat::Seat;
use super::state::Applied;
use super::storage::{self, Storage, Write, put};
use super::types::Member;
use crate::fleet::POLICY_RESTORE;

/// How long a recovery tries to give the topology's voters their votes.
const VOTERS_WITHIN: Duration = Duration::from_secs(20);

/// What a recovery does, or would do.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Recovery {
    /// The cluster that starts the new group.
    pub cluster: String,
    /// Whether nothing was changed.
    pub dry_run: bool,
    /// The revision of the new group's policy.
    pub revision: u64,
    /// How many objects it has.
    pub objects: usize,
    /// How many changes its history has.
    pub changes: usize,
    /// The reachable clusters that join the new group at once.
    pub joining: BTreeSet<String>,
    /// The clusters that join it when they are reachable again.
    pub unreachable: BTreeSet<String>,
    /// The reachable clusters that stay in the old group until they are upgraded.
    pub outdated: BTreeSet<String>,
    /// The voters of the new group. Empty in a dry run.
    pub voters: BTreeSet<String>,
}

/// Why a recovery was not done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// There is nothing to recover from.
    #[error(
        "the Raft group has a quorum, so there is nothing to recover; to replace lost voters, run \
         `portolan policy voters --as-topology`"
    )]
    HasQuorum,
    /// This cluster is not a survivor.
    #[error(
        "this cluster has no policy data; run `portolan policy recover` against a cluster that kept its data \
         directory, or `portolan policy restore` with a backup"
    )]
    NoData,
    /// Another survivor has more.
    #[error("cluster {0} has a more recent Raft log; run `portolan policy recover` against that cluster")]
    Behind(String),
    /// A working group would be split.
    #[error("cluster {0} runs a version that cannot join a restored Raft group; upgrade it first")]
    Outdated(String),
    /// The disk or the connection to the Raft member's replica failed.
    #[error("{0}")]
    Failed(String),
}

impl From<io::Error> for RecoveryError {
    fn from(error: io::Error) -> Self {
        Self::Failed(format!("the policy store failed: {error}"))
    }
}

/// How a member leaves its group.
pub(super) enum Transition {
    /// It starts a new group, from a backup or else from its log.
    Found { backup: Option<Arc<Machine>>, replaces: Vec<String>, others: Vec<String> },
    /// It joins the group that replaced its own.
    Join(Lineage),
}

impl Seat {
    /// Replaces the group with a new one whose policy is `backup`, or else everything in this member's log.
    pub(super) async fn recover(&self, backup: Option<Arc<Machine>>, dry_run: bool) -> Result<Recovery, RecoveryError> {
        let instance = self.instance();
        let topology = instance.context.topology.borrow().clone();
        let (peers, has_quorum) = tokio::join!(introductions(&instance, &topology), self.read_index());
        let mut recovery = Recovery { cluster: instance.context.own.to_string(), dry_run, ..Recovery::default() };
        for (cluster, found) in &peers {
            let list = match found {
                None => &mut recovery.unreachable,
                Some(found) if found.group.is_some() && !found.features.contains(POLICY_RESTORE) => {
                    &mut recovery.outdated
                }
                Some(_) => &mut recovery.joining,
            };
            list.insert(cluster.name.to_string());
        }
        let peers: BTreeMap<&str, Introduction> =
            peers.into_iter().filter_map(|(cluster, found)| Some((cluster.name.as_str(), found?))).collect();
        // Two groups side by side, after two recoveries or the loss of all voters, are a reason to recover as well.
        let is_healthy = has_quorum.is_ok() && peers.values().all(|found| instance.caller.is_ours(found));
        let policy = match (&backup, recovery.outdated.first()) {
            (Some(_), Some(outdated)) if is_healthy => return Err(RecoveryError::Outdated(outdated.clone())),
            (Some(backup), _) => Arc::clone(backup),
            (None, _) if is_healthy => return Err(RecoveryError::HasQuorum),
            (None, _) => {
                check_survivor(&instance, &peers).await?;
                whole_log(&instance)?.machine
            }
        };
        (recovery.revision, recovery.objects) = (policy.policy().revision, policy.policy().objects.len());
        recovery.changes = policy.changes().count();
        if dry_run {
            return Ok(recovery);
        }

        let ours = instance.caller.group.lineage().map(|ours| [ours.replaces, vec![ours.id]].concat());
        let theirs = peers.values().filter_map(|found| found.group.clone());
        let replaces: BTreeSet<String> = ours.into_iter().flatten().chain(theirs).collect();
        let others =
            topology.clusters().map(|it| it.name.to_string()).filter(|name| *name != recovery.cluster).collect();
        self.transition(Transition::Found { backup, replaces: replaces.into_iter().collect(), others }).await?;
        let instance = self.instance();
        // Without the trigger, the election would wait for the first probes.
        let _ = instance.raft.trigger().elect().await;
        // This fences every reachable member of the old group before the recovery is reported as complete.
        introductions(&instance, &topology).await;
        let is_there = |name: &str| name == recovery.cluster || recovery.joining.contains(name);
        if topology.voters().iter().all(|voter| is_there(voter.name.as_str())) && !topology.voters().is_empty() {
            let promote = async {
                while self.change_voters(topology.hash).await.is_err() {
                    sleep(Duration::from_millis(250)).await;
                }
            };
            // On a timeout, `voters` shows the caller which clusters were promoted.
            let _ = timeout(VOTERS_WITHIN, promote).await;
        }
        let membership = instance.metrics().membership_config;
        let voters = membership.voter_ids().filter_map(|seat| membership.membership().get_node(&seat));
        recovery.voters = voters.map(|member| member.cluster.clone()).collect();
        Ok(recovery)
    }

    /// The policy that this member held when it last left a group.
    pub(super) fn replaced_policy(&self) -> io::Result<Option<Machine>> {
        Storage::new(Arc::clone(&self.instance().context.store)).get(storage::REPLACED_POLICY)
    }
}

/// The clusters that the group has not reached since its recovery.
pub(super) fn awaited(membership: &Membership<u64, Member>) -> impl Iterator<Item = &str> {
    membership.nodes().filter(|(id, _)| PLACEHOLDERS.contains(*id)).map(|(_, member)| member.cluster.as_str())
}

/// On the leader: replaces the group of `cluster` if it has not joined since a recovery. Returns whether that group is replaced.
pub(super) async fn replace_if_awaited(instance: &Instance, cluster: &str, found: &Introduction) -> io::Result<bool> {
    let (Some(mut ours), Some(theirs)) = (instance.caller.group.lineage(), &found.group) else { return Ok(false) };
    if ours.replaces.contains(theirs) {
        return Ok(true);
    }
    // Of two recoveries that missed each other, neither is known to be the later one.
    let is_mutual = found.report.as_ref().is_some_and(|it| it.awaited.contains(instance.context.own.as_str()));
    let is_awaited = awaited(instance.metrics().membership_config.membership()).any(|name| name == cluster);
    if is_mutual || !is_awaited || instance.caller.group.is_fenced() {
        return Ok(false);
    }
    tracing::info!(cluster, group = theirs, "replacing the Raft group of a cluster that the recovery did not reach");
    ours.replaces.push(theirs.clone());
    instance.caller.group.join(ours).await.map(|()| true)
}

/// Checks that this member has data, and that no reachable member of its group has more.
async fn check_survivor(instance: &Instance, peers: &BTreeMap<&str, Introduction>) -> Result<(), RecoveryError> {
    let ours = instance.log.state()?.last_log_id;
    if ours.is_none() && instance.applied.borrow().of_replaced_group.is_none() {
        return Err(RecoveryError::NoData);
    }
    let mut best = (ours, None);
    for (cluster, _) in peers.iter().filter(|(_, found)| found.features.contains(POLICY_RESTORE)) {
        if let Ok(Reply::LastLog(theirs)) = instance.caller.call(cluster, Request::LastLog, LIMIT).await
            && theirs > best.0
        {
            best = (theirs, Some((*cluster).to_owned()));
        }
    }
    best.1.map_or(Ok(()), |cluster| Err(RecoveryError::Behind(cluster)))
}

/// The state after every entry of the log. An entry that is not known here to be committed may have been acknowledged.
fn whole_log(instance: &Instance) -> io::Result<Applied> {
    let mut applied = Applied::clone(&instance.applied.borrow());
    for entry in instance.log.entries(applied.last.map_or(0, |last| last.index + 1)..)? {
        applied.apply(entry);
    }
    Ok(applied)
}

/// Rewrites the store of the stopped instance `old` in one atomic step.
pub(super) async fn carry_out(old: &Instance, transition: Transition, rng: &mut StdRng) -> io::Result<()> {
    let storage = Storage::new(Arc::clone(&old.context.store));
    let (held, seat) = (whole_log(old)?, new_member_id(rng));
    let mut writes = leave(&storage, &held.machine, seat)?;
    let (lineage, applied) = match transition {
        Transition::Found { backup, replaces, others } => {
            let machine = backup.unwrap_or(held.machine);
            let index = machine.policy().revision.max(held.last.map_or(0, |last| last.index)) + 1;
            let last = Some(LogId::new(CommittedLeaderId::new(1, seat), index));
            let members = PLACEHOLDERS.zip(others).chain([(seat, old.context.own.to_string())]);
            let members: BTreeMap<_, _> = members.map(|(id, cluster)| (id, Member { cluster })).collect();
            let membership = StoredMembership::new(last, Membership::new(vec![BTreeSet::from([seat])], members));
            writes.extend([put(storage::VOTE, &Vote::new(1, seat))?, put(storage::PURGED, &last)?]);
            (Lineage::new(rng, replaces), Applied { last, membership, machine, of_replaced_group: None })
        }
        Transition::Join(lineage) => {
            let machine = Arc::clone(&old.applied.borrow().machine);
            let of_replaced_group = held.of_replaced_group.or_else(|| old.caller.group.id());
            (lineage, Applied { machine, of_replaced_group, ..Applied::default() })
        }
    };
    writes.extend(lineage.writes()?);
    writes.push(applied.as_snapshot()?);
    storage.commit(writes).await?;
    tracing::warn!(
        group = lineage.id,
        replaces = ?lineage.replaces,
        "the Raft group was replaced by a recovery; `portolan policy backup --replaced` exports this cluster's previous policy"
    );
    Ok(())
}

/// Turns the store into that of a new member without a group.
pub(super) async fn start_over(storage: &Storage, held: &Machine, rng: &mut StdRng) -> io::Result<()> {
    storage.commit(leave(storage, held, new_member_id(rng))?).await
}

/// The writes that drop all Raft state, set the policy `held` aside, and make this the new member `seat`.
fn leave(storage: &Storage, held: &Machine, seat: u64) -> io::Result<Vec<Write>> {
    use storage::{
        COMMITTED, ENTRIES, ENTRIES_END, GROUP, MEMBER_ID, PURGED, REPLACED_POLICY, REPLACES, SNAPSHOT, VOTE,
    };
    let mut writes = storage.removals(ENTRIES, ENTRIES_END)?;
    writes.extend([VOTE, COMMITTED, PURGED, SNAPSHOT, GROUP, REPLACES].map(|key| (key.to_vec(), None)));
    writes.push(put(MEMBER_ID, &seat)?);
    if held.policy().revision > 0 {
        writes.push(put(REPLACED_POLICY, held)?);
    }
    Ok(writes)
}
