//! The Drains that move traffic now, including deleted ones whose scope is still being restored.

use std::collections::BTreeMap;

use jiff::Timestamp;
use portolan_federation::policy::Machine;
use portolan_federation::policy::model::Change;
use portolan_topology::names::ServiceId;
use portolan_topology::policy::model::PolicyObject;
use portolan_topology::policy::{Drain, DrainSpec, Scope};
use serde::{Deserialize, Serialize};

use super::arrivals::WriteTimes;
use super::progress::{Phase, drains_since, way};
use crate::policy::PolicyService;

/// A Drain that is in effect, or whose scope is being restored.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CurrentDrain {
    /// The name of the object, which may have been deleted.
    pub name: String,
    /// What it drains.
    pub scope: Scope,
    /// The services that it is limited to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<ServiceId>,
    /// `Ramping`, `Complete` or `Restoring`.
    pub phase: String,
    /// How much of the scope's capacity is drained now.
    pub percent: u32,
    /// Why it was written.
    pub reason: String,
}

impl PolicyService {
    /// By name.
    pub fn current_drains(&self) -> Vec<CurrentDrain> {
        let now = self.now();
        let times = self.drain_arrivals.borrow().by_clock(now);
        current(&self.raft().machine(), &times, now)
    }
}

fn current(machine: &Machine, times: &WriteTimes, now: Timestamp) -> Vec<CurrentDrain> {
    const PREFIX: &str = "Drain/";
    let mut histories: BTreeMap<&str, Vec<Change>> = BTreeMap::new();
    for change in machine.changes().filter(|change| change.key.starts_with(PREFIX)) {
        histories.entry(&change.key).or_default().push(times.correct_change(change));
    }
    let objects = machine.policy().objects.range(PREFIX.to_owned()..).take_while(|(key, _)| key.starts_with(PREFIX));
    let stored = objects.filter_map(|(key, stored)| {
        let PolicyObject::Drain(drain) = &stored.object else { return None };
        let history = histories.get(key.as_str()).map_or(&[][..], Vec::as_slice);
        show(drain, &drain.spec, drains_since(drain, times.correct((stored.revision, stored.at)), history), now)
    });
    let deleted = histories.values().filter_map(|history| {
        let [.., last, Change { object: None, at: deleted, .. }] = &history[..] else { return None };
        let Some(PolicyObject::Drain(drain)) = &last.object else { return None };
        let end_time = drain.spec.end_time.into_iter().chain([*deleted, now]).min();
        let since = drains_since(drain, (last.revision, last.at), history);
        show(drain, &DrainSpec { end_time, ..drain.spec.clone() }, since, now)
    });
    let mut all = Vec::from_iter(stored.chain(deleted));
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}

fn show(drain: &Drain, spec: &DrainSpec, since: Timestamp, now: Timestamp) -> Option<CurrentDrain> {
    let (phase, taken) = way(spec, since, now);
    (!matches!(phase, Phase::Pending | Phase::Ended)).then(|| CurrentDrain {
        name: drain.name.clone(),
        scope: spec.scope.clone(),
        services: spec.services.clone().unwrap_or_default(),
        phase: format!("{phase:?}"),
        percent: (f64::from(spec.percent) * taken).round() as u32,
        reason: spec.reason.clone(),
    })
}
