//! Staged rollouts of policy: what each region is served, and the steps that the Raft leader writes.
//!
//! The judge that finds harm is in the server crate, with the load reports.

#[cfg(test)]
pub(super) mod fixtures;
mod shown;
pub(super) mod split;
mod steps;
pub(super) mod write;

use std::sync::Arc;

use portolan_federation::policy::model::{Command, PolicyChange, Rollout, State};
use portolan_federation::policy::{Machine, Outcome};
use portolan_topology::names::RegionName;
use portolan_topology::policy::model::{PolicyObject, PolicySet, StoredPolicy};
use serde_json::{Value, json};

pub use self::shown::RolloutShown;
use super::edits::change_of;
use super::{PolicyService, Refusal, Writer, Written};
use crate::verdicts::{Judged, Verdicts};

/// The rollouts whose candidates are served in `region`.
pub fn served<'a>(machine: &'a Machine, region: &RegionName, verdicts: &Verdicts) -> Vec<&'a Arc<Rollout>> {
    let is_served = |it: &&Arc<Rollout>| {
        it.state == State::Running
            && it.has_reached(region)
            && it.is_current(machine.policy())
            && verdicts.get(&it.tag()).is_none_or(|judged| judged.veto.is_none())
    };
    machine.rollouts().iter().filter(is_served).collect()
}

/// The stable policy with the candidates of `rollouts`.
#[must_use]
pub fn with_candidates(stable: &Arc<PolicySet>, rollouts: &[&Arc<Rollout>]) -> Arc<PolicySet> {
    let mut set = stable.clone();
    for rollout in rollouts {
        let PolicySet { objects, stable: replaced, .. } = Arc::make_mut(&mut set);
        for edit in rollout.edits.iter() {
            replaced.insert(edit.key.clone(), stable.objects.get(&edit.key).cloned());
            // A new object will be the newest.
            let created = objects.remove(&edit.key).map_or(u64::MAX, |stored| stored.created);
            let Rollout { id: revision, owner, by, at, .. } = Rollout::clone(rollout);
            let stored = edit.object.clone().map(|object| StoredPolicy { object, owner, created, revision, by, at });
            objects.extend(stored.map(|stored| (edit.key.clone(), Arc::new(stored))));
        }
    }
    set
}

impl PolicyService {
    /// The rollouts that are running or reverted, oldest first.
    pub fn rollouts(&self) -> Vec<(Arc<Rollout>, RolloutShown)> {
        let (verdicts, topology) = (self.verdicts.borrow().clone(), self.topology.borrow().clone());
        let has_leader = self.raft().standing().borrow().leader.is_some();
        let shown = |it: &Rollout| {
            RolloutShown::current(it, verdicts.get(&it.tag()).unwrap_or(&Judged::default()), &topology, has_leader)
        };
        self.raft().machine().rollouts().iter().map(|it| (it.clone(), shown(it))).collect()
    }

    /// The candidates that this cluster is served in place of the stable versions. A deleted object is null.
    pub fn candidates(&self) -> Vec<Value> {
        let region = self.topology.borrow().cluster(&self.cluster).map(|it| it.region.clone());
        let (machine, verdicts) = (self.raft().machine(), self.verdicts.borrow().clone());
        let rollouts = region.map(|region| served(&machine, &region, &verdicts)).unwrap_or_default();
        let edits = rollouts.iter().flat_map(|rollout| rollout.edits.iter().map(|edit| (rollout.id, edit)));
        edits.map(|(id, it)| json!({"rollout": id, "key": it.key, "object": it.object.as_ref().map(PolicyObject::to_json)})).collect()
    }

    /// The rollout that began at the revision `id`, while the history has it.
    pub fn rollout(&self, id: u64) -> Result<RolloutShown, Refusal> {
        let current = self.rollouts().into_iter().find(|(it, _)| it.id == id).map(|(_, shown)| shown);
        let past = || {
            let machine = self.raft().machine();
            let mut steps = machine.changes().rev().filter_map(|change| change.rollout.as_ref());
            let last = steps.find(|it| it.id == id && it.state != State::Cleared)?;
            // A restore ends a rollout without a step.
            let state = if last.state == State::Running { State::Replaced } else { last.state.clone() };
            Some(RolloutShown::recorded(&last.with(state)))
        };
        current.or_else(past).ok_or_else(|| Refusal::not_found(format!("this replica knows no rollout r{id}")))
    }

    /// Writes one step that is due, and returns whether there was one. Only the Raft leader calls this.
    pub async fn advance_rollouts(&self) -> Result<bool, Refusal> {
        let (machine, verdicts, topology) =
            (self.raft().machine(), self.verdicts.borrow().clone(), self.topology.borrow().clone());
        let next = |it: &Arc<Rollout>| {
            verdicts.get(&it.tag()).unwrap_or(&Judged::default()).next(it, machine.policy(), &topology, self.now())
        };
        let Some(step) = machine.rollouts().iter().find_map(next) else { return Ok(false) };
        let by = if step.state == State::Completed { step.by.clone() } else { "portolan".to_owned() };
        let outcome = self.raft().submit_as_of(self.step(step, by), machine.policy().revision).await?;
        Ok(matches!(outcome, Outcome::Applied { .. }))
    }

    /// Reverts a running rollout, whoever owns it: that changes no object.
    pub(super) async fn undo_rollout(
        &self,
        rollout: &Rollout,
        as_of: u64,
        dry_run: bool,
        writer: &Writer,
    ) -> Result<Option<Written>, Refusal> {
        let state = State::Reverted { why: format!("{} undid it", writer.by), is_harm: false, at: self.now() };
        let mut command = self.step(rollout.with(state), writer.by.clone());
        command.verified.get_or_insert_default().token.clone_from(&writer.token);
        let outcome = if dry_run {
            Outcome::Applied { revision: as_of }
        } else {
            self.raft().submit_as_of(command, as_of).await?
        };
        match outcome {
            Outcome::Applied { revision } => Ok(Some(Written::rolled_back(rollout, revision, dry_run))),
            Outcome::Conflict { .. } => Ok(None),
            _ => Err(Refusal::conflict("UnsupportedField", "the Raft leader runs a release without rollouts")),
        }
    }

    fn step(&self, step: Rollout, by: String) -> Command {
        Command {
            change: if step.state == State::Completed {
                change_of(&step.edits)
            } else {
                PolicyChange::Apply(Vec::new())
            },
            expected_revision: None,
            owner: step.owner.clone(),
            take_over: step.take_over,
            by,
            at: self.now(),
            verified: None,
            rollouts: vec![step],
            undoes: None,
        }
    }
}
