//! The planned load of each locality, for `explain` and `services`.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::destinations::fraction;
use super::solution::{Pressure, Solution};
use super::target::NO_SHARE;
use crate::feedback::CapacitySource;
use crate::names::Locality;

/// The load that all sources together are planned to put on one locality, once ramps have ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Load {
    /// Where the endpoints are.
    pub locality: Locality,
    /// The total from all sources whose demand is known.
    pub requests_per_second: f64,
    /// The same by source, sorted.
    pub sources: Vec<Inflow>,
    /// The requests per second that saturate its ready endpoints, if known. Drains do not reduce it.
    pub capacity: Option<f64>,
    /// Where that figure comes from.
    pub capacity_source: Option<CapacitySource>,
    /// The load divided by the capacity; 1 is saturation.
    pub utilization: Option<f64>,
    /// What keeps it from taking more, if anything does.
    pub constraint: Option<Constraint>,
}

/// One source's part of a [`Load`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Inflow {
    /// Where the clients are.
    pub source: Locality,
    /// What they are planned to send.
    pub requests_per_second: f64,
}

/// What keeps a locality from taking more load. If several apply, the first is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Constraint {
    /// It has no ready endpoints, or its cluster has failed.
    Unavailable,
    /// A drain applies to it.
    Drain,
    /// It is above the target utilization, and its sources have nowhere cooler to go.
    Overload,
    /// It has reached the target utilization.
    TargetUtilization,
    /// Some source's path to it is degraded or unreachable.
    PathLimit,
    /// It has no configured capacity, and too few of its endpoints are ready.
    Readiness,
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Unavailable => "no usable endpoints",
            Self::Drain => "drained",
            Self::Overload => "above the target utilization, with no spare capacity in reach",
            Self::TargetUtilization => "at the target utilization",
            Self::PathLimit => "a path to it is unhealthy",
            Self::Readiness => "too few endpoints are ready",
        })
    }
}

impl Solution<'_> {
    /// Each source, whether it calls the cluster-local name, a destination, and the requests per second between them.
    #[doc(hidden)]
    pub fn flows(&self) -> impl Iterator<Item = (&Locality, bool, &Locality, f64)> {
        let solved = self.solved();
        solved.sources.iter().zip(&solved.allocations).flat_map(move |(source, allocation)| {
            self.world.destinations.iter().zip(&allocation.shares).filter_map(move |(to, share)| {
                let demand = source.demand.filter(|demand| *demand > 0.0 && *share > NO_SHARE)?;
                Some((&source.locality, source.cluster_local, to.locality, demand * share))
            })
        })
    }

    /// The planned load of each locality that lists an endpoint, sorted by locality.
    #[must_use]
    pub fn loads(&self) -> Vec<Load> {
        let solved = self.solved();
        let loads = self.world.destinations.iter().enumerate().map(|(at, destination)| {
            let mut sources: BTreeMap<&Locality, f64> = BTreeMap::new();
            for (source, allocation) in solved.sources.iter().zip(&solved.allocations) {
                if let Some(demand) = source.demand.filter(|demand| *demand > 0.0 && allocation.shares[at] > NO_SHARE) {
                    *sources.entry(&source.locality).or_default() += demand * allocation.shares[at];
                }
            }
            let requests_per_second = sources.values().fold(0.0, |sum, rps| sum + rps);
            let inflow = |(source, rps): (&Locality, f64)| Inflow { source: source.clone(), requests_per_second: rps };
            let (capacity, capacity_source) = self.capacities.figures[at].unzip();
            let short =
                fraction(self.world.policy, f64::from(destination.ready), f64::from(destination.not_terminating)) < 1.0;
            let constraints = [
                (destination.weight == 0.0, Constraint::Unavailable),
                (destination.drain.is_some(), Constraint::Drain),
                (solved.pressure.get(at) == Some(&Pressure::Overload), Constraint::Overload),
                (solved.pressure.get(at) == Some(&Pressure::Full), Constraint::TargetUtilization),
                (solved.sources.iter().any(|source| source.limit(at).is_some()), Constraint::PathLimit),
                (short && !self.capacities.is_configured(at), Constraint::Readiness),
            ];
            Load {
                locality: destination.locality.clone(),
                requests_per_second,
                sources: sources.into_iter().map(inflow).collect(),
                capacity,
                capacity_source,
                utilization: capacity.map(|capacity| requests_per_second / capacity),
                constraint: constraints.into_iter().find(|(applies, _)| *applies).map(|(_, constraint)| constraint),
            }
        });
        loads.collect()
    }
}
