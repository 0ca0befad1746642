//! Gives a locality a new name after each of its outages, for gRPC C-core. Pure.
//!
//! C-core keeps an unused locality's connections for 15 minutes, and reuses them if the name returns. After packet loss,
//! calls on them would wait for the kernel's next retransmission.

use portolan_core::catalog::model::Served;
use portolan_topology::flat_map::FlatMap;
use portolan_topology::names::Locality;
use portolan_topology::plan::Reason;

/// How often each locality has stopped being usable.
#[derive(Debug, Default, Clone)]
pub(super) struct Outages(FlatMap<Locality, u64>);

impl Outages {
    /// Adds the outages that began between two answers.
    pub(super) fn after(mut self, before: &Served, now: &Served) -> Self {
        if !usable(before).eq(usable(now)) {
            for lost in usable(before).filter(|locality| usable(now).all(|it| it != *locality)) {
                *self.0.get_or_insert_with(lost, u64::default) += 1;
            }
        }
        self
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The region to serve. Load reports are matched by cluster and zone alone.
    pub(super) fn region(&self, locality: &Locality) -> String {
        let region = &locality.region;
        self.0.get(locality).map_or_else(|| region.to_string(), |count| format!("{region}~{count}"))
    }
}

fn usable(served: &Served) -> impl Iterator<Item = &Locality> {
    let priorities = match served {
        Served::Present(service) => &service.plan.priorities[..],
        Served::NotYet | Served::Absent => &[],
    };
    let healthy = priorities.iter().flatten().filter(|it| !it.unhealthy);
    healthy.filter(|it| !matches!(it.because, Reason::NothingReady | Reason::ClusterFailed)).map(|it| &it.locality)
}
