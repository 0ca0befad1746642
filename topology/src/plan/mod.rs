//! The traffic planner: computes each locality's share of a client's traffic, with a reason.
//!
//! A [`Solution`] computes the desired shares from the current state. [`pace_with`] limits how fast traffic shifts toward
//! them. [`target`] and [`pace`] do the same without [feedback](crate::feedback).

mod balance;
mod blend;
#[cfg(test)]
mod bugs;
mod capacity;
mod compose;
mod destinations;
mod drops;
mod flow;
mod history;
mod hold_down;
mod limits;
mod loads;
mod pace;
mod ramp;
mod readiness;
mod reroute;
mod solution;
mod source;
mod speed;
mod target;
#[cfg(test)]
mod tests;
mod tiers;

use std::fmt;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::names::{ClusterName, Locality, RegionName, ServiceId};

pub(crate) use balance::TOLERANCE;
#[cfg(test)]
use bugs::spoilt;
#[doc(hidden)]
pub use limits::limits_of;
pub use loads::{Constraint, Inflow, Load};
#[doc(hidden)]
pub use pace::Particulars;
pub use pace::{Paced, pace, pace_with};
#[doc(hidden)]
pub use solution::full_target;
pub use solution::{Solution, target};

/// Passes a stage's result through unchanged. In tests, a seeded bug may corrupt it here, to show that the property
/// tests catch the bug.
#[cfg(not(test))]
fn spoilt<T>(result: T) -> T {
    result
}

/// Where one kind of client's traffic for one service goes: priorities, contiguous from 0, nearest first.
///
/// A locality appears at most once. Priority 0 holds every locality with a share. Lower priorities hold the rest in
/// tier order, each weighted as if all higher priorities had failed. The last holds the unusable localities, marked
/// unhealthy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The service.
    pub service: ServiceId,
    /// Where the client is.
    pub client: Locality,
    /// The priorities, none of them empty. There are none if the service has no known endpoints.
    pub priorities: Vec<Vec<PlannedLocality>>,
    /// The clusters that were left out, and why.
    pub omitted: Vec<Omitted>,
}

/// One locality of a plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlannedLocality {
    /// The locality.
    pub locality: Locality,
    /// How the client reaches it.
    pub route: Route,
    /// Its weight within its priority. A priority's sum stays below 2³².
    pub weight: NonZeroU32,
    /// Its fraction (0 to 1) of the client's traffic while nothing fails; 0 outside priority 0. See also [`Plan::dropped`].
    pub share: f64,
    /// Its tier relative to the client.
    pub tier: Tier,
    /// Endpoints that take traffic.
    pub ready: u32,
    /// Endpoints listed.
    pub total: u32,
    /// What it can carry.
    pub carries: Carries,
    /// Why it has this share.
    pub because: Reason,
    /// Whether its endpoints are served as unhealthy, so that clients use them as a last resort or not at all.
    pub unhealthy: bool,
}

/// How a client reaches a locality.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Route {
    /// By its pods' addresses.
    Direct,
    /// Through its cluster's gateways, because it is on another network.
    Gateway,
}

/// The tiers, nearest first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Tier {
    /// The client's zone in its own cluster.
    Zone,
    /// The client's zone in other clusters.
    ZoneElsewhere,
    /// The rest of the client's region.
    Region,
    /// A region that the policy or the topology names as a failover target.
    Failover {
        /// This region's weight as a percentage of all the targets' weights, rounded.
        percent: u32,
    },
    /// Everything else, by distance.
    Distant,
    /// A cluster with a weight in the policy's `clusterWeights`, which replace the other tiers.
    Weighted {
        /// This cluster's weight as a percentage of all the clusters' weights, rounded.
        percent: u32,
    },
}

/// What a locality can carry of the client's traffic.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Carries {
    /// Requests per second, where capacity is known.
    RequestsPerSecond(f64),
    /// The fraction (0 to 1) of its normal load, if demand or capacity is unknown.
    FractionOfLoad(f64),
}

/// Why a locality has the share it has. `explain` prints it, so each reads as a clause.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "reason")]
pub enum Reason {
    /// It is nearest, and all load fits.
    Nearest,
    /// It is full, or the client's path to it is degraded.
    Full {
        /// Demand in requests per second, if known.
        demand: Option<f64>,
        /// The utilisation above which it spills, in percent; `None` where only endpoint counts are known.
        target_utilization_percent: Option<u32>,
    },
    /// Takes what nearer tiers cannot.
    TakesExcess,
    /// A nearer tier has spare capacity.
    NearerHasRoom {
        /// `zone`, `region` or `failover`.
        tier: String,
    },
    /// Its weight in the policy or topology gives it this share.
    ByWeight,
    /// No tier has room, so load spreads by ready capacity.
    Overload,
    /// It has no ready endpoints, or the client cannot reach it.
    NothingReady,
    /// Drained by policy.
    Drained {
        /// The Drain's name.
        drain: String,
    },
    /// Drained, but the service has no other usable locality.
    DrainedButLast {
        /// The Drain's name.
        drain: String,
    },
    /// Its cluster has failed.
    ClusterFailed,
    /// Its cluster is stale, so its share may not grow.
    ClusterStale,
    /// Its share is ramping to a new value.
    Ramping {
        /// The share it had when the ramp began.
        from: f64,
        /// The target share.
        to: f64,
    },
    /// Its share may not grow until the hold-down ends.
    HeldDown,
}

/// A cluster that a client's plan leaves out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Omitted {
    /// The cluster.
    pub cluster: ClusterName,
    /// Why it is left out.
    pub because: OmittedBecause,
}

/// Why a cluster is left out of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OmittedBecause {
    /// It is on another network and has no usable gateway.
    NoRoute,
    /// The policy's `allowedRegions` leave its region out.
    RegionNotAllowed {
        /// The region.
        region: RegionName,
    },
    /// The policy's `clusterWeights` omit it or give it a weight of 0.
    NotWeighted,
}

impl fmt::Display for OmittedBecause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoRoute => f.write_str("no route: it is on another network and has no usable gateway"),
            Self::RegionNotAllowed { region } => write!(f, "region {region} is not in the policy's allowedRegions"),
            Self::NotWeighted => f.write_str("no weight in the policy's clusterWeights"),
        }
    }
}
