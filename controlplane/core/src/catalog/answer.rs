//! The catalog's answer to a query.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use portolan_topology::flat_map::FlatMap;
use portolan_topology::names::Locality;
use portolan_topology::policy::model::Effective;

use super::endpoints::Endpoints;
use super::served::{is_sharded, is_usable};
use super::shared_plan::SharedPlan;

/// The current answer to a query.
#[derive(Debug, Clone, PartialEq)]
pub enum Served {
    /// It is not yet known whether the service exists. The client keeps its current configuration.
    NotYet,
    /// Known not to exist.
    Absent,
    /// The service exists, with this plan and these endpoints.
    Present(Arc<ServedService>),
}

/// A service as served to the clients in one locality.
#[derive(Debug, Clone, PartialEq)]
pub struct ServedService {
    /// The port's number.
    pub port: u16,
    /// The plan that is served, with ramps applied.
    pub plan: SharedPlan,
    /// The fraction of calls that clients drop. It is not derived from the shares, which a user's catalog need not fill in.
    pub dropped: f64,
    /// The endpoints of each locality in the plan, sorted by address. An address appears in only one locality.
    pub endpoints: Arc<FlatMap<Locality, Endpoints>>,
    /// The policy in effect.
    pub policy: Arc<Effective>,
    /// The endpoints that are served but not yet warm.
    pub warming: BTreeMap<SocketAddr, Warming>,
    /// The destinations that path health limits. The plan does not show that for one which is also drained.
    pub limited: BTreeSet<Locality>,
}

/// How far an endpoint is in its warm-up.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Warming {
    /// The same for endpoints that became ready within one step of the ramp.
    pub cohort: u64,
    /// The fraction of its full share that it gets.
    pub fraction: f64,
}

impl ServedService {
    /// Uses the allocations of `other` for the endpoint lists that are equal.
    pub(super) fn share_with(&mut self, other: &Self) {
        if self.endpoints == other.endpoints {
            self.endpoints = other.endpoints.clone();
            return;
        }
        for (locality, endpoints) in Arc::make_mut(&mut self.endpoints).iter_mut() {
            if let Some(equal) = other.endpoints.get(locality).filter(|other| *other == endpoints) {
                *endpoints = equal.clone();
            }
        }
    }

    /// Whether it has an endpoint that may take traffic.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        is_usable(&self.plan, |locality| self.endpoints.get(locality).map(|it| &it[..]))
    }

    /// Whether any endpoint has a shard.
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        is_sharded(self.endpoints.values().map(|it| &it[..]))
    }
}
