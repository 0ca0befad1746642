//! Human-readable diagnostics: where requests currently go, and why.

use std::sync::Arc;
use std::time::Duration;

use crate::xds::model::LocalityName;

use super::ramp::Presence;
use super::{Endpoint, Status};

/// The state of one endpoint.
#[derive(Debug)]
pub struct EndpointState<T> {
    /// The endpoint, which provides its address and counters.
    pub endpoint: Arc<Endpoint<T>>,
    /// The last status that the transport reported.
    pub status: Status,
    /// Whether outlier detection has ejected the endpoint.
    pub ejected: bool,
    /// The moving average of latency over the last few seconds, or `None` without recent samples.
    pub latency: Option<Duration>,
}

/// The traffic share of one locality.
#[derive(Debug, Clone, PartialEq)]
pub struct LocalityShare {
    /// The locality.
    pub locality: LocalityName,
    /// The locality's priority; 0 is the highest.
    pub priority: u32,
    /// The fraction of all requests, from 0 to 1.
    pub share: f64,
    /// The number of endpoints that can take requests now.
    pub usable: usize,
    /// The number of endpoints that the control plane reports as healthy.
    pub healthy: usize,
    /// A human-readable reason for the share.
    pub because: &'static str,
}

/// Returns the reason for a locality's share. `highest`: no higher priority gets traffic; `fraction`: ramp progress.
pub(super) fn because(usable: bool, share: f64, highest: bool, (presence, fraction): (Presence, f64)) -> &'static str {
    match presence {
        _ if !usable => "no usable endpoints",
        Presence::Returning { .. } if fraction == 0.0 && share == 0.0 => "recovered; in failback hold-down",
        Presence::Returning { .. } if fraction < 1.0 => "recovered; ramping up",
        _ if share == 0.0 => "a higher priority takes all traffic",
        _ if highest => "weighted share of the highest available priority",
        _ => "weighted share of the spillover from higher priorities",
    }
}
