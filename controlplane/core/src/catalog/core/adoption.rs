//! Continues plans from the ramp state of another replica, which has seen what this one missed while it was down. Pure.

use std::collections::HashMap;
use std::time::Duration;

use portolan_topology::plan::Paced;
use serde::{Deserialize, Serialize};

use super::keys::Key;
use super::{Core, Remembered};
use crate::catalog::backlog::Priority;
use crate::catalog::ramp::Ramp;

/// The most plans that are passed on. Each takes a few kilobytes.
const MAX_PLANS: usize = 5_000;

/// The ramp state of a replica's plans that change with time.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MovingPlans {
    /// By that replica's clock.
    now: Duration,
    plans: Vec<(Key, Ramp)>,
    /// Whether all other plans are at rest.
    is_complete: bool,
}

impl Core {
    pub(in crate::catalog) fn moving_plans(&self, now: Duration) -> MovingPlans {
        let mut moving = self.plans.moving().filter_map(|key| Some((key.clone(), self.plans.get(key)?.paced.clone())));
        let plans = moving.by_ref().take(MAX_PLANS).collect();
        MovingPlans { now, plans, is_complete: moving.next().is_none() }
    }

    pub(in crate::catalog) fn adopt(&mut self, theirs: MovingPlans, now: Duration) {
        let at_rest = self.plans.moving().filter(|_| theirs.is_complete).map(|key| (key.clone(), None));
        let mut states: HashMap<Key, Option<Paced>> = at_rest.collect();
        states.extend(theirs.plans.into_iter().map(|(key, it)| (key, Some(it.paced().converted(theirs.now, now)))));
        for (key, state) in states {
            if self.plans.get(&key).is_some_and(|planned| !planned.unanswered) {
                self.queue(&key.service, Priority::Bulk, now);
                self.adopted.insert(key, state);
            } else if let Some(paced) = state {
                self.remembered.insert(key, Remembered { paced: paced.into(), used: now });
            }
        }
    }
}
