//! A rollout as `status`, events and conditions describe it. Pure.

use jiff::Timestamp;
use portolan_federation::policy::model::{Rollout, State};
use portolan_topology::names::{ClusterName, RegionName};
use portolan_topology::topology::Topology;
use serde::{Deserialize, Serialize};

use crate::verdicts::Judged;

/// The progress of a staged edit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RolloutShown {
    /// The revision that started it.
    pub id: u64,
    /// The edited objects.
    pub keys: Vec<String>,
    /// The author.
    pub by: String,
    /// When it started.
    pub at: Timestamp,
    /// `Running`, `Completed`, `Reverted` for harm, `Undone` or `Replaced`.
    pub state: String,
    /// The last stage that has begun, from 1.
    pub stage: usize,
    /// The regions of each stage.
    pub stages: Vec<Vec<RegionName>>,
    /// The clusters that have yet to pass the stage.
    pub awaited: Vec<ClusterName>,
    /// All of that in a sentence, with the evidence for a revert.
    pub message: String,
}

impl RolloutShown {
    /// As a record of the history has it.
    #[doc(hidden)]
    #[must_use]
    pub fn recorded(rollout: &Rollout) -> Self {
        let Rollout { id, edits, by, at, stages, notes, .. } = rollout;
        let regions = Vec::from_iter(stages.get(rollout.stage).into_iter().flatten().map(RegionName::as_str));
        let place = format!("stage {} of {} ({})", rollout.stage + 1, stages.len(), regions.join(", "));
        let notes = String::from_iter(notes.iter().map(|note| format!("; {note}")));
        let (state, what) = match &rollout.state {
            State::Running => ("Running", format!("is in {place}{notes}")),
            State::Completed => ("Completed", format!("is complete{notes}")),
            State::Reverted { why, is_harm, .. } => {
                (if *is_harm { "Reverted" } else { "Undone" }, format!("was rolled back in {place}: {why}"))
            }
            State::Replaced => ("Replaced", format!("was ended in {place} by a newer write")),
            State::Cleared => ("Replaced", "stays rolled back, and is no longer reported".to_owned()),
        };
        let keys = Vec::from_iter(edits.iter().map(|edit| edit.key.clone()));
        let more = if keys.len() > 1 { format!(" and {} more", keys.len() - 1) } else { String::new() };
        let message = format!("rollout r{id} of {}{more} {what}", keys.first().map_or("", String::as_str));
        let (by, state, stages) = (by.clone(), state.to_owned(), stages.clone());
        Self { id: *id, keys, by, at: *at, state, stage: rollout.stage + 1, stages, awaited: Vec::new(), message }
    }

    /// As it is now. A veto counts before Raft has it.
    pub(super) fn current(rollout: &Rollout, judged: &Judged, topology: &Topology, has_leader: bool) -> Self {
        match (&rollout.state, &judged.veto) {
            (State::Running, Some(veto)) => {
                Self::recorded(&rollout.with(State::Reverted { why: veto.describe(), is_harm: true, at: rollout.at }))
            }
            (State::Running, None) => {
                let mut shown = Self::recorded(rollout);
                shown.awaited = judged.awaited(rollout, topology).into_iter().cloned().collect();
                if !has_leader {
                    shown.message += "; it needs a Raft leader to advance, and this replica knows of none";
                }
                shown
            }
            _ => Self::recorded(rollout),
        }
    }

    /// Whether it may still complete.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.state == "Running"
    }

    /// The message, with the clusters that the stage waits for.
    #[must_use]
    pub fn progress(&self) -> String {
        match Vec::from_iter(self.awaited.iter().map(ClusterName::as_str)).join(", ") {
            names if names.is_empty() => self.message.clone(),
            names => format!("{}; waiting for {names} to pass", self.message),
        }
    }
}
