//! Moves each served plan toward its target, and keeps the ramp state of plans without subscribers. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use portolan_topology::changes::Selection;
use portolan_topology::plan::{Paced, Plan, pace_with};

use super::keys::{Key, PlanKey};
use super::{Core, reconcile};
use crate::catalog::endpoints::Endpoints;
use crate::catalog::inputs::Inputs;
use crate::catalog::model::ServedService;
use crate::catalog::planner::Prepared;
use crate::catalog::plans::{Exceptions, Planned};
use crate::catalog::ramp::Ramp;
use crate::catalog::resolve::{FIRST_ANSWER, SETTLE, all_reported};
use crate::catalog::served::NameScope;
use crate::catalog::standby_set::{self, StandbySet};

/// After this long without subscribers, a plan resumes as it does after a restart.
const UNWATCHED: Duration = Duration::from_secs(600);

/// A plan's saved ramp state, and when it last had a subscriber.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::catalog) struct Remembered {
    pub(in crate::catalog) paced: Ramp,
    pub(in crate::catalog) used: Duration,
}

impl Remembered {
    /// The ramp state to resume from when the plan gets a subscriber again.
    fn resumed(&self, now: Duration) -> Paced {
        let paced = self.paced.paced();
        if now.saturating_sub(self.used) < UNWATCHED { paced } else { paced.resumed(now) }
    }
}

impl Core {
    /// The ramp state of one plan, for resuming after a restart. A watched plan counts as used at `now`.
    pub(in crate::catalog) fn remembered(&self, key: &Key, now: Duration) -> Option<Remembered> {
        let watched = self.plans.get(key).map(|plan| Remembered { paced: plan.paced.clone(), used: now });
        watched.or_else(|| self.remembered.get(key).cloned())
    }

    /// The ramp state of every plan.
    pub(in crate::catalog) fn to_remember(&self, now: Duration) -> impl Iterator<Item = (Key, Remembered)> {
        let unwatched = self.remembered.keys().filter(|key| self.plans.get(key).is_none());
        let keys = self.plans.iter().map(|(key, _)| key).chain(unwatched);
        keys.filter_map(move |key| Some((key.clone(), self.remembered(key, now)?)))
    }

    /// Moves the plan of `key` toward `wanted`. `awaits_share`: a locality will get a share once its endpoints arrive.
    pub(super) fn pace(
        &self,
        key: &Key,
        wanted: &Plan,
        prepared: &Prepared,
        mut standby_set: StandbySet,
        awaits_share: bool,
        now: Duration,
    ) -> Planned<Paced> {
        let Prepared { assembled, policy, feedback, duplicates, changes_in, .. } = prepared;
        let target = reconcile::digest(wanted, &standby_set);
        // No client has seen a plan that was withheld, so nothing ramps from it.
        let before = self.plans.get(key).filter(|planned| !planned.unanswered);
        let previous = match (self.adopted.get(key), before) {
            (Some(Some(adopted)), _) => Some(adopted.clone()),
            (None, Some(planned)) => Some(planned.paced.paced()),
            _ => {
                let remembered = self.remembered.get(key);
                let replayed = self.planner.replay_drains(key, prepared, remembered.map(|it| it.used), now);
                replayed.or_else(|| remembered.map(|remembered| remembered.resumed(now)))
            }
        };
        let (paced, due_in) = pace_with(previous.as_ref(), wanted, &assembled.view, policy, feedback, now);
        let in_use = paced.plan.priorities.iter().flatten().filter(|entry| entry.share > 0.0);
        standby_set.extend(in_use.map(|entry| entry.locality.region.clone()));
        let waiting: BTreeSet<_> =
            assembled.waiting.iter().filter(|it| standby_set.contains(&it.region)).cloned().collect();
        // A plan that is still ramping may name localities that have no endpoints left.
        let listed = standby_set::trim(&paced.plan, |it| {
            standby_set.contains(&it.region) && assembled.endpoints.contains_key(it)
        });
        let served_before = before.map(|planned| planned.served.as_ref());
        let served = serve(self.inputs(), key, listed, paced.plan.dropped(), prepared, served_before);
        // The timeout starts when the first plan needs the lists. If each query restarted it, a client could be sent an
        // xDS cluster and then get no answer when it subscribes to that cluster.
        let since = self.plans.wanted_since(&key.service_port()).unwrap_or(now);
        let withheld_until = if served.endpoints.is_empty() && !waiting.is_empty() {
            Some(since + SETTLE)
        } else if before.is_some() {
            None
        } else {
            let stranded = prepared.terminating || !served.is_usable();
            if assembled.awaits_serving && !waiting.is_empty() && (stranded || awaits_share) {
                Some(since + FIRST_ANSWER)
            } else {
                let awaits_gossip = stranded && key.scope == NameScope::Federation && !all_reported(self.inputs());
                awaits_gossip.then(|| self.started + FIRST_ANSWER)
            }
        };
        let settles_in = withheld_until.map(|until| until.saturating_sub(now)).filter(|left| !left.is_zero());
        let wake = due_in.into_iter().chain(*changes_in).chain(settles_in).min().map(|due_in| now + due_in);
        let allowed =
            assembled.view.localities.keys().chain(&assembled.waiting).filter(|it| policy.allows(&key.client, it));
        let regions = allowed.map(|locality| &locality.region);
        let further_regions = regions.filter(|region| !standby_set.contains(region)).collect::<BTreeSet<_>>().len();
        let everywhere = self.inputs().topology.regions.iter().all(|region| standby_set.contains(&region.name));
        Planned {
            regions: if everywhere { Selection::all() } else { standby_set.into_iter().collect() },
            further_regions,
            target,
            paced,
            wake,
            served: Arc::new(served),
            exceptions: Exceptions {
                duplicates: duplicates.clone(),
                waiting,
                other_ports: assembled.other_ports.clone(),
            }
            .if_any(),
            unanswered: settles_in.is_some(),
        }
    }
}

/// Combines `plan` with its endpoints. An unchanged policy shares its allocation with `before`.
fn serve(
    inputs: &Inputs,
    key: &PlanKey,
    mut plan: Plan,
    dropped: f64,
    prepared: &Prepared,
    before: Option<&ServedService>,
) -> ServedService {
    let Prepared { assembled, policy, .. } = prepared;
    // The share of an omitted locality is redistributed to the others immediately.
    if let Some(first) = plan.priorities.first_mut() {
        let sum = first.iter().map(|planned| planned.share).sum::<f64>() / (1.0 - dropped);
        if sum > 0.0 && (sum - 1.0).abs() > 1e-9 {
            first.iter_mut().for_each(|planned| planned.share /= sum);
        }
    }
    let named = plan.priorities.iter().flatten().map(|planned| &planned.locality);
    let endpoints = named.filter_map(|locality| {
        let endpoints = assembled.endpoints.get(locality)?;
        Some((locality.clone(), Endpoints::of(endpoints, inputs, &locality.cluster, &key.service)))
    });
    let endpoints = Arc::new(endpoints.collect());
    let policy = match before {
        Some(before) if *before.policy == *policy => before.policy.clone(),
        _ => Arc::new(policy.clone()),
    };
    let (warming, limited) = (assembled.warming.clone(), prepared.limited(&key.client));
    ServedService { port: key.port, plan: plan.into(), dropped, endpoints, policy, warming, limited }
}
