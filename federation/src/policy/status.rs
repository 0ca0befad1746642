//! What a member publishes to the rest of the control plane: the applied policy, and the state of the group.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, LazyLock};

use openraft::ServerState;
use openraft::error::Fatal;
use parking_lot::Mutex;
use portolan_topology::policy::model::PolicySet;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::catch_up::{Fetched, Version};
use super::compat;
use super::elections::Reach;
use super::instance::Instance;
use super::machine::Machine;
use super::recovery::awaited;
use super::voters::Voter;
use crate::model::Role;

/// Shared, because readers take another allocation for a change.
static NO_POLICY: LazyLock<Arc<Machine>> = LazyLock::new(Arc::default);

/// A cluster's Raft status.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Standing {
    /// The id of the group whose policy this replica has. `None`: it has none yet.
    pub group: Option<String>,
    /// Leader, voter or learner. `None` while the group does not know this member.
    pub role: Option<Role>,
    /// The leader's cluster, if a leader is reachable and has a quorum.
    pub leader: Option<String>,
    /// The revision of the last applied change.
    pub revision: u64,
    /// How many voters there are, and how many are reachable.
    pub reach: Reach,
    /// The voters, sorted by cluster.
    #[serde(default)]
    pub voters: Vec<Voter>,
    /// The storage error that stopped this cluster's Raft member. It resumes by itself only after a lack of disk
    /// space or file descriptors.
    #[serde(default)]
    pub ended: Option<String>,
}

/// Whether the group can commit writes, and how far they have been replicated. It extends [`Standing`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Progress {
    /// No voter that this cluster reaches can reach a majority, so policy is read-only.
    pub no_quorum: bool,
    /// How many of the leader's log entries each cluster lacks. Clusters that lack none are left out.
    pub lag: BTreeMap<String, u64>,
    /// Set while this cluster or its leader lacks acknowledged writes, as after a volume was rolled back. It names the fix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_loss: Option<String>,
    /// The clusters that have not joined the group since a restore or recovery. Their revisions are another group's.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub awaited: BTreeSet<String>,
    /// Whether the policy came from another control plane, and is newer than that of this cluster's Raft member.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub fetched: bool,
    /// Whether this cluster has policy only from other control planes, because its member has not joined the group.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unjoined: bool,
    /// Whether no leader has sent the member anything for an election timeout.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) unheard: bool,
}

/// The applied policy, and the Raft group whose revisions it has.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct GroupPolicy {
    /// As [`Standing::group`].
    pub group: Option<String>,
    /// The objects and their history.
    pub machine: Arc<Machine>,
}

/// Everything that a member publishes, as of one moment.
#[derive(Debug, Clone, Default)]
pub(super) struct Published {
    pub(super) machine: Arc<Machine>,
    /// The index of the last applied log entry.
    pub(super) applied: Option<u64>,
    pub(super) standing: Standing,
    pub(super) progress: Progress,
    /// The groups that its group has replaced.
    pub(super) replaces: Vec<String>,
}

/// The channels that readers watch. They outlive an [`Instance`].
#[derive(Clone, Default)]
pub(super) struct Outputs {
    pub(super) published: watch::Sender<Published>,
    pub(super) policy: watch::Sender<Arc<PolicySet>>,
    pub(super) released: Arc<compat::Channels>,
    pub(super) standing: watch::Sender<Standing>,
    pub(super) group_policy: watch::Sender<GroupPolicy>,
    /// Whether Raft does not reach this replica.
    pub(super) cut_off: watch::Sender<bool>,
    /// The member's state, and the later policy that is published in place of its own. Changes hold the lock.
    own: Arc<Mutex<Published>>,
    pub(super) fetched: watch::Sender<Option<Fetched>>,
}

impl Outputs {
    /// The member's state, without any fetched policy.
    pub(super) fn own(&self) -> Published {
        self.own.lock().clone()
    }

    /// Publishes the member's `next` state.
    pub(super) fn publish(&self, next: Published) {
        let mut own = self.own.lock();
        // A member that starts anew has no policy for a while.
        if next.standing.group.is_none() && own.standing.group.is_some() {
            self.fetched.send_replace(Fetched::of(&self.published.borrow()));
        }
        *own = next;
        self.merge(&own);
    }

    /// Publishes `fetched` if it follows the published policy, and returns whether it does.
    pub(super) fn offer(&self, fetched: Fetched) -> bool {
        let own = self.own.lock();
        let is_newer = fetched.follows(&Version::of(&self.published.borrow()));
        if is_newer {
            self.fetched.send_replace(Some(fetched));
            self.merge(&own);
        }
        is_newer
    }

    fn merge(&self, own: &Published) {
        self.fetched.send_if_modified(|fetched| fetched.take_if(|it| !it.follows(&Version::of(own))).is_some());
        let mut next = own.clone();
        let fetched = self.fetched.borrow().clone();
        if let Some(Fetched { group, replaces, machine }) = fetched {
            next.progress.fetched = true;
            next.progress.unjoined |= next.standing.group.replace(group).is_none();
            (next.standing.revision, next.replaces, next.machine) = (machine.policy().revision, replaces, machine);
        }
        // Members before 0.1.3 report only whether they know a leader. On a slow link, a new member may hear one and never join.
        let cut_off = own.progress.unheard || (own.standing.leader.is_none() && next.standing.group.is_some());
        self.cut_off.send_if_modified(|before| std::mem::replace(before, cut_off) != cut_off);
        self.send(next);
    }

    /// Wakes only the readers of what has changed.
    fn send(&self, next: Published) {
        let last = self.published.borrow().clone();
        let same_policy = Arc::ptr_eq(&last.machine, &next.machine);
        if !same_policy && last.machine.policy() != next.machine.policy() {
            self.policy.send_replace(Arc::clone(next.machine.policy()));
            self.released.publish(next.machine.policy());
        }
        if !same_policy || last.standing.group != next.standing.group {
            let (group, machine) = (next.standing.group.clone(), Arc::clone(&next.machine));
            self.group_policy.send_replace(GroupPolicy { group, machine });
        }
        if last.standing != next.standing {
            self.standing.send_replace(next.standing.clone());
        }
        // This comes last: a write returns when it sees itself here, and its caller then reads the set.
        if !same_policy
            || (last.applied, &last.standing, &last.progress) != (next.applied, &next.standing, &next.progress)
        {
            self.published.send_replace(next);
        }
    }

    /// Publishes the state of `instance` until its Raft stops.
    ///
    /// # Panics
    /// If Raft has panicked, so that the supervisor ends the process.
    pub(super) async fn follow(&self, instance: &Instance) {
        let (mut metrics, mut applied) = (instance.raft.metrics(), instance.applied.clone());
        let (mut quorum, mut group) = (instance.quorum.subscribe(), instance.caller.group.watch());
        let mut evidence = instance.evidence.subscribe();
        loop {
            self.publish(Published::of(instance));
            tokio::select! {
                changed = metrics.changed() => if changed.is_err() { break },
                Ok(()) = applied.changed() => {}
                Ok(()) = quorum.changed() => {}
                Ok(()) = group.changed() => {}
                Ok(()) = evidence.changed() => {}
            }
        }
        let state = metrics.borrow().running_state.clone();
        match state {
            Err(Fatal::StorageError(error)) => self.end(&error),
            Err(Fatal::Stopped) if evidence.borrow().has_stopped() => {
                self.publish(Published::of(instance));
                self.end(&io::Error::other("it has lost policy writes"));
            }
            Err(Fatal::Stopped) => {}
            Ok(()) | Err(Fatal::Panicked) => panic!("the Raft core has panicked"),
        }
    }

    /// Publishes that the member has stopped. Its policy remains in effect.
    pub(super) fn end(&self, error: &dyn std::error::Error) {
        tracing::error!(%error, "the Raft member has stopped; policy is read-only here");
        let last = self.own();
        let Standing { group, revision, .. } = last.standing;
        let standing = Standing { group, revision, ended: Some(error.to_string()), ..Standing::default() };
        let progress = Progress { data_loss: last.progress.data_loss, unheard: true, ..Progress::default() };
        self.publish(Published { standing, progress, ..last });
    }
}

impl Published {
    pub(super) fn of(instance: &Instance) -> Self {
        let (metrics, quorum) = (instance.metrics(), instance.quorum.borrow().clone());
        let applied = instance.applied.borrow().clone();
        let membership = metrics.membership_config.membership();
        // openraft keeps naming a leader that has died or lost its quorum.
        let leader = metrics.current_leader.filter(|seat| !quorum.lost && !quorum.unable_to_lead.contains(seat));
        // Until then, a new member goes through earlier states of the policy, which may lack a restriction.
        let has_joined = applied.has_member(instance.seat);
        let role = match metrics.state {
            _ if !has_joined => None,
            ServerState::Leader if leader.is_some() => Some(Role::Leader),
            _ if membership.voter_ids().any(|seat| seat == metrics.id) => Some(Role::Voter),
            _ => membership.get_node(&metrics.id).map(|_| Role::Learner),
        };
        let lineage = instance.caller.group.lineage().filter(|_| has_joined);
        let (group, replaces) =
            lineage.map_or((applied.of_replaced_group.clone(), Vec::new()), |it| (Some(it.id), it.replaces));
        let machine = if group.is_some() { &applied.machine } else { &*NO_POLICY }.clone();
        let standing = Standing {
            group,
            role,
            leader: leader.and_then(|seat| membership.get_node(&seat)).map(|member| member.cluster.clone()),
            revision: machine.policy().revision,
            reach: Reach::of(&quorum.voters),
            voters: quorum.voters,
            ended: None,
        };
        let awaited = awaited(membership).map(str::to_owned).collect();
        let data_loss = instance.evidence.borrow().describe(applied.last);
        let unheard = role != Some(Role::Leader) && !instance.hears_a_leader();
        let progress =
            Progress { no_quorum: quorum.lost, lag: quorum.lag, data_loss, awaited, unheard, ..Progress::default() };
        Self {
            machine,
            applied: applied.last.filter(|_| has_joined).map(|last| last.index),
            standing,
            progress,
            replaces,
        }
    }
}
