//! A plan's ramp state, stored without the localities that its answer has too. Pure.

use std::hash::BuildHasher as _;
use std::sync::Arc;

use portolan_topology::plan::{Paced, Particulars, PlannedLocality};
use portolan_topology::pool::Pool;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3DefaultBuilder;

use super::model::ServedService;
use super::shared_plan::ANY;

/// A [`Paced`] in compact form. Clones share everything, so that saving all plans copies none.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "Paced", into = "Paced")]
pub(super) struct Ramp {
    /// Without the plan's priorities and `particulars`. The rest is the same for most plans of one client locality.
    paced: Arc<Paced>,
    particulars: Particulars,
    entries: Arc<Entries>,
    served: Option<Arc<ServedService>>,
}

type Entries = Box<[Entry]>;

/// The parts that equal ramp states share.
#[derive(Default)]
pub(super) struct Ramps {
    paced: Pool<Paced>,
    entries: Pool<Entries>,
}

/// One locality of the plan.
#[derive(Debug, PartialEq)]
enum Entry {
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
        let particulars = paced.replace_particulars(Particulars::new(ANY.clone()));
        Self { paced: Arc::new(paced), particulars, entries: Arc::new(entries), served }
    }

    /// `target` is a hash of the plan that it moves toward.
    pub(super) fn share(&mut self, target: u64, shared: &mut Ramps) {
        shared.paced.share(Xxh3DefaultBuilder.hash_one(&self.paced.plan.client), &mut self.paced);
        shared.entries.share(target, &mut self.entries);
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
        paced.replace_particulars(self.particulars.clone());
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
        (&self.paced, &self.particulars) == (&other.paced, &other.particulars)
            && self.localities().eq(other.localities())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use portolan_topology::plan::{Plan, pace};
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

    #[test]
    fn plans_of_different_services_and_times_share_their_state() {
        let Served::Present(service) = served(&["10.0.0.1:80"]).to_model() else { panic!("it has an endpoint") };
        let mut shared = Ramps::default();
        let [first, second] = [("a.shop", 1), ("b.shop", 2)].map(|(name, seconds)| {
            let (localities, demand, liveness) = Default::default();
            let view = ServiceView { service: name.parse().unwrap(), localities, demand, liveness };
            let plan = Plan { service: view.service.clone(), priorities: Vec::new(), ..service.plan.to_plan() };
            let (paced, _) = pace(None, &plan, &view, &service.policy, Duration::from_secs(seconds));
            let mut ramp = Ramp::new(paced.clone(), None);
            ramp.share(0, &mut shared);
            assert_eq!(ramp.paced(), paced);
            ramp
        });
        assert!(Arc::ptr_eq(&first.paced, &second.paced) && first != second);
    }
}
