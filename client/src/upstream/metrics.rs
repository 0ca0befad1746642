//! Metrics of a channel or HTTP layer, for export by the application. Reading them adds no cost to calls.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::Instant;

use crate::balancer::{EndpointState, LocalityShare, Status};
use crate::connection::Tallied;
use crate::routing::Cluster;
use crate::xds::model::LocalityName;

/// A snapshot of the metrics of a channel or HTTP layer. Counters are monotonic and start when the channel is created
/// or the endpoint is added.
#[derive(Debug, Clone, PartialEq)]
pub struct Metrics {
    /// The service.
    pub service: Arc<str>,
    /// The service's clusters, sorted by name. Empty until the target is resolved.
    pub clusters: Vec<ClusterMetrics>,
}

/// The metrics of one cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterMetrics {
    /// The cluster's name.
    pub cluster: Arc<str>,
    /// The traffic share of each locality, with the reason.
    pub localities: Vec<LocalityShare>,
    /// The metrics of each endpoint.
    pub endpoints: Vec<EndpointMetrics>,
}

/// The metrics of one endpoint.
#[derive(Debug, Clone, PartialEq)]
pub struct EndpointMetrics {
    /// The endpoint's address.
    pub address: SocketAddr,
    /// The endpoint's locality.
    pub locality: LocalityName,
    /// The locality's priority; 0 is the highest.
    pub priority: u32,
    /// Whether the endpoint is connected and not ejected.
    pub ready: bool,
    /// Whether outlier detection has ejected the endpoint.
    pub ejected: bool,
    /// Connections that accept calls. Always 0 for the HTTP layer, whose inner client owns the connections.
    pub connections: usize,
    /// Attempts in flight.
    pub in_flight: u32,
    /// The moving average of the time to first byte over the last few seconds, or `None` without recent samples.
    pub latency: Option<Duration>,
    /// Recent latency relative to the endpoint's fastest peers. At least 1.
    pub slowness: f32,
    /// Attempts sent to the endpoint.
    pub picks: u64,
    /// Attempts that the endpoint handled, including those with a client error status.
    pub succeeded: u64,
    /// Attempts that failed because of the endpoint.
    pub failed: u64,
    /// Picks that were retries.
    pub retries: u64,
    /// Picks that were hedged attempts.
    pub hedges: u64,
}

impl ClusterMetrics {
    pub(crate) fn of<T: Tallied>(cluster: &Cluster<T>, now: Instant) -> Self {
        let localities = cluster.balancer.explain(now);
        let endpoints = cluster.balancer.endpoints().into_iter().map(EndpointMetrics::of).collect();
        Self { cluster: Arc::clone(&cluster.name), localities, endpoints }
    }
}

impl EndpointMetrics {
    fn of<T: Tallied>(state: EndpointState<T>) -> Self {
        let EndpointState { endpoint, status, ejected, latency } = state;
        let (place, transport) = (endpoint.place(), endpoint.transport());
        let tally = transport.tally();
        let (succeeded, failed) = endpoint.outcomes();
        Self {
            address: endpoint.address(),
            locality: place.locality.clone(),
            priority: place.priority,
            ready: status == Status::Ready && !ejected,
            ejected,
            connections: transport.connections(),
            in_flight: endpoint.in_flight(),
            latency,
            slowness: endpoint.slowness(),
            picks: tally.picks.load(Relaxed),
            succeeded,
            failed,
            retries: tally.retries.load(Relaxed),
            hedges: tally.hedges.load(Relaxed),
        }
    }
}
