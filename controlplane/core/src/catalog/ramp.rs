//! A plan's ramp state, stored without the localities that its answer has too. Pure.

use std::sync::Arc;

use portolan_topology::plan::{Paced, PlannedLocality};
use serde::{Deserialize, Serialize};

use super::model::ServedService;

/// A [`Paced`] in compact form. Clones share everything, so that saving all plans copies none.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "Paced", into = "Paced")]
pub(super) struct Ramp {
    own: Arc<Own>,
    served: Option<Arc<ServedService>>,
}

#[derive(Debug)]
struct Own {
    /// Without the plan's priorities.
    paced: Paced,
    entries: Box<[Entry]>,
}

/// One locality of the plan.
#[derive(Debug)]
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
        Self { own: Arc::new(Own { paced, entries }), served }
    }

    /// The localities of the plan, each with its priority.
    pub(super) fn localities(&self) -> impl Iterator<Item = (usize, &PlannedLocality)> {
        let mut listed = (0..).zip(localities(self.served.as_ref()));
        self.own.entries.iter().filter_map(move |entry| match entry {
            Entry::Served { priority, position } => {
                listed.find(|(at, _)| at == position).map(|(_, planned)| (*priority as usize, planned))
            }
            Entry::Own { priority, planned } => Some((*priority as usize, &**planned)),
        })
    }

    pub(super) fn paced(&self) -> Paced {
        let mut paced = self.own.paced.clone();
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
        self.own.paced == other.own.paced && self.localities().eq(other.localities())
    }
}
