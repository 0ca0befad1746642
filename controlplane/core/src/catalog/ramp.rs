//! A plan's ramp state, stored without the localities that its answer has too. Pure.

use std::sync::Arc;

use portolan_topology::plan::{Paced, PlannedLocality};
use portolan_topology::pool::Pool;
use serde::{Deserialize, Serialize};

use super::model::ServedService;

/// A [`Paced`] in compact form. Clones share everything, so that saving all plans copies none.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "Paced", into = "Paced")]
pub(super) struct Ramp {
    /// Without the plan's priorities.
    paced: Arc<Paced>,
    entries: Arc<Entries>,
    served: Option<Arc<ServedService>>,
}

pub(super) type Entries = Box<[Entry]>;

/// One locality of the plan.
#[derive(Debug, PartialEq)]
pub(super) enum Entry {
    /// With its position in the served plan.
    Served {
        priority: u32,
        position: u32,
    },
    Own {
        priority: u32,
        planned: Box<PlannedLocality>,
    },
}

fn localities(served: Option<&Arc<ServedService>>) -> impl Iterator<Item = &PlannedLocality> {
    served.into_iter().flat_map(|served| &served.plan.priorities).flatten()
}

impl Ramp {
    /// `served` lists its localities in the same order as `paced`, and may omit or change some.
    pub(super) fn new(mut paced: Paced, served: Option<Arc<ServedService>>) -> Self {
        let mut listed = (0..).zip(localities(served.as_ref())).peekable();
        let priorities = (0..).zip(std::mem::take(&mut paced.plan.priorities));
        let all = priorities.flat_map(|(priority, all)| all.into_iter().map(move |planned| (priority, planned)));
        let entries = all.map(|(priority, planned)| match listed.next_if(|(_, it)| it.locality == planned.locality) {
            Some((position, same)) if *same == planned => Entry::Served { priority, position },
            _ => Entry::Own { priority, planned: Box::new(planned) },
        });
        let entries = entries.collect();
        drop(listed);
        Self { paced: Arc::new(paced), entries: Arc::new(entries), served }
    }

    pub(super) fn share(&mut self, hash: u64, pool: &mut Pool<Entries>) {
        pool.share(hash, &mut self.entries);
    }

    /// The localities of the plan, each with its priority.
    pub(super) fn localities(&self) -> impl Iterator<Item = (usize, &PlannedLocality)> {
        let mut listed = (0..).zip(localities(self.served.as_ref()));
        self.entries.iter().filter_map(move |entry| match entry {
            Entry::Served { priority, position } => {
                listed.find(|(at, _)| at == position).map(|(_, planned)| (*priority as usize, planned))
            }
            Entry::Own { priority, planned } => Some((*priority as usize, &**planned)),
        })
    }

    pub(super) fn paced(&self) -> Paced {
        let mut paced = Paced::clone(&self.paced);
        let priorities = &mut paced.plan.priorities;
        for (priority, planned) in self.localities() {
            priorities.resize_with(priority + 1, Vec::new);
            priorities[priority].push(planned.clone());
        }
        paced
    }
}

impl From<Paced> for Ramp {
    fn from(paced: Paced) -> Self {
        Self::new(paced, None)
    }
}

impl From<Ramp> for Paced {
    fn from(ramp: Ramp) -> Self {
        ramp.paced()
    }
}

impl PartialEq for Ramp {
    fn eq(&self, other: &Self) -> bool {
        self.paced == other.paced && self.localities().eq(other.localities())
    }
}

#[cfg(test)]
mod tests {
    use portolan_topology::plan::pace;
    use portolan_topology::view::ServiceView;

    use super::*;
    use crate::catalog::model::Served;
    use crate::fixtures::{place, served};

    #[test]
    fn a_plan_is_restored_whole_whatever_its_answer_omits_or_changes() {
        let Served::Present(mut service) = served(&["10.0.0.1:80"]).to_model() else { panic!("it has an endpoint") };
        let (localities, demand, liveness) = Default::default();
        let view = ServiceView { service: service.plan.service.clone(), localities, demand, liveness };
        let (mut paced, _) = pace(None, &service.plan, &view, &service.policy, Default::default());
        let [a, b, c, d] = ["a", "b", "c", "d"]
            .map(|zone| PlannedLocality { locality: place(zone), ..service.plan.priorities[0][0].clone() });
        paced.plan.priorities = vec![vec![a.clone(), b.clone()], vec![c], vec![d.clone()]];
        Arc::make_mut(&mut service).plan.priorities = vec![vec![PlannedLocality { share: 0.5, ..a }, b], vec![d]];

        let ramp = Ramp::new(paced.clone(), Some(service));
        assert_eq!(ramp.entries.iter().filter(|entry| matches!(entry, Entry::Served { .. })).count(), 2);
        assert_eq!(ramp.paced(), paced);
        assert_eq!(serde_json::to_string(&ramp).unwrap(), serde_json::to_string(&paced).unwrap());
    }
}
