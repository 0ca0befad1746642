//! The planner's input: the state of one service in all clusters. The catalog builds it from local discovery and
//! gossiped cluster state.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::names::{ClusterName, Locality, ServiceId};
use crate::service::EndpointCounts;

/// How much a remote cluster's state is trusted. A silent control plane is not a dead cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Liveness {
    /// Its heartbeat is advancing. The local cluster is always fresh.
    #[default]
    Fresh,
    /// No heartbeat for a few rounds. Its state is still used, and probing begins.
    Suspect,
    /// No heartbeat for `staleAfter`, but no evidence of failure. Its state is still used, but its share cannot grow.
    Stale,
    /// Its failure was observed directly. It gets no share.
    Failed,
    /// The local cluster is probably the one that is cut off. The remote state is still used, and does not expire.
    Isolated,
}

/// What is known of one service in one locality.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct LocalityFacts {
    /// Endpoints there, by health.
    pub endpoints: EndpointCounts,
    /// Requests per second that the ready endpoints can serve, if the discovery source sets it. The fallback is the
    /// policy's capacity per endpoint, multiplied by the ready weight.
    pub capacity: Option<f64>,
    /// The part of the ready endpoints' weight that is unavailable because they are warming up.
    pub cold_weight: f64,
    /// The time since the locality came back from a failure, while it is still ramping up.
    pub recovering: Option<Duration>,
}

impl LocalityFacts {
    /// Replaces the endpoint counts. If the ready weight falls, the capacity is scaled down in proportion.
    pub fn recount(&mut self, endpoints: EndpointCounts) {
        let (before, left) = (self.endpoints.ready_weight, endpoints.ready_weight);
        if left < before {
            self.capacity = self.capacity.map(|capacity| capacity * left as f64 / before as f64);
        }
        self.endpoints = endpoints;
    }
}

/// One service in all clusters.
#[derive(Debug, Clone, PartialEq)]
pub struct ServiceView {
    /// The service's ID.
    pub service: ServiceId,
    /// The state of each locality. A locality without a listed endpoint is left out.
    pub localities: BTreeMap<Locality, LocalityFacts>,
    /// First attempts per second by source locality. The demand of an absent source is unknown.
    pub demand: BTreeMap<Locality, f64>,
    /// The liveness of each cluster. An absent cluster is fresh.
    pub liveness: BTreeMap<ClusterName, Liveness>,
}

impl ServiceView {
    /// The state of `cluster`.
    #[must_use]
    pub fn liveness_of(&self, cluster: &ClusterName) -> Liveness {
        self.liveness.get(cluster).copied().unwrap_or_default()
    }
}
