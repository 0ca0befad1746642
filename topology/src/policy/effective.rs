//! The result of merging all policy objects for one service at one moment. It is an input to the planner.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Capacity, Connection, LocalityPolicy, OutlierDetection, Retry, Scope, Strategy, Warmup};

/// The policy in force for one service.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EffectivePolicy {
    /// Where traffic goes.
    pub locality: LocalityPolicy,
    /// The capacity of one ready endpoint of weight 1, if configured.
    pub capacity: Option<Capacity>,
    /// The total time that a request may take; `None` means no limit.
    pub timeout: Option<Duration>,
    /// The retry policy; `None` means no retries.
    pub retry: Option<Retry>,
    /// The connect timeout and concurrency limits.
    pub connection: Connection,
    /// The load balancing strategy.
    pub strategy: Strategy,
    /// The lower-case name of the request header that supplies the hash key; `None` if calls have no key.
    pub hash_header: Option<String>,
    /// How many endpoints a client compares under [`Strategy::LeastRequest`], 2 to 10; `None` means 2.
    pub choice_count: Option<u32>,
    /// The name under which applications register the [`Strategy::Custom`] implementation.
    pub custom_name: Option<String>,
    /// Slow start for new endpoints; `None` leaves it to each client's own behavior.
    pub warmup: Option<Warmup>,
    /// When clients eject an endpoint; `None` means each client's default. [`Self::apply_modes`] changes it.
    pub outlier_detection: Option<OutlierDetection>,
    /// The drains in force, by name.
    pub drains: Vec<ActiveDrain>,
}

/// A drain in force.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ActiveDrain {
    /// The Drain's name.
    pub name: String,
    /// What is drained.
    pub scope: Scope,
    /// The percentage of the scope's capacity to remove, 1 to 100.
    pub percent: u32,
    /// How long traffic takes to ramp down.
    pub over: Duration,
    /// How long traffic takes to ramp back up.
    pub restore_over: Duration,
}
