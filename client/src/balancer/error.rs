//! Why no endpoint could be picked.

use std::sync::Arc;

use crate::xds::model::NoAnswer;

/// The reason that no endpoint could be picked. Callers see the message in the call's status.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PickError {
    /// No assignment has arrived yet. Waiting may help.
    #[error("no endpoints received from the control plane yet")]
    NoAssignment,
    /// No assignment has arrived because no control plane responds. Waiting may help.
    #[error(transparent)]
    NoAnswer(#[from] NoAnswer),
    /// The target cannot be resolved.
    #[error("{resource}: {reason}")]
    NotFound {
        /// The missing or invalid xDS resource.
        resource: Arc<str>,
        /// The cause.
        reason: Arc<str>,
    },
    /// Connections are still being opened. Waiting may help.
    #[error("cluster {cluster}: no endpoint is connected yet")]
    Connecting {
        /// The xDS cluster.
        cluster: Arc<str>,
    },
    /// The assignment has no healthy endpoint.
    #[error("cluster {cluster}: no healthy endpoint among {total}")]
    NoEndpoints {
        /// The xDS cluster.
        cluster: Arc<str>,
        /// The number of endpoints, healthy or not.
        total: usize,
    },
    /// All healthy endpoints are unreachable.
    #[error("cluster {cluster}: connections to all {healthy} backends failing; last error: {reason}")]
    Unreachable {
        /// The xDS cluster.
        cluster: Arc<str>,
        /// The number of healthy endpoints in the assignment.
        healthy: usize,
        /// The last connection error.
        reason: Arc<str>,
    },
    /// The limit on concurrent requests was reached.
    #[error("cluster {cluster}: max concurrent requests exceeded (limit {limit})")]
    Overloaded {
        /// The xDS cluster.
        cluster: Arc<str>,
        /// The cluster's `max_requests`.
        limit: u32,
    },
    /// The request was dropped to shed load, as configured by the control plane. Do not retry it.
    #[error("cluster {cluster}: EDS-configured drop: {category}")]
    Dropped {
        /// The xDS cluster.
        cluster: Arc<str>,
        /// The drop category from the control plane.
        category: Arc<str>,
    },
}

impl PickError {
    /// Returns whether waiting for a connection or an assignment may help.
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::NoAssignment | Self::NoAnswer(_) | Self::Connecting { .. })
    }
}
