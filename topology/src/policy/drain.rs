//! The validated `Drain`, which takes a region, cluster or zone out of service and later restores it.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{ActiveDrain, Scope};
use crate::names::ServiceId;

/// A Drain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Drain {
    /// Its name, unique in the federation.
    pub name: String,
    /// Its specification.
    pub spec: DrainSpec,
}

impl Drain {
    /// The drain's effect while it is active.
    #[must_use]
    pub fn active(&self) -> ActiveDrain {
        ActiveDrain {
            name: self.name.clone(),
            scope: self.spec.scope.clone(),
            percent: self.spec.percent,
            over: self.spec.over,
            restore_over: self.spec.restore_over,
        }
    }
}

/// The specification of a Drain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainSpec {
    /// What is drained.
    pub scope: Scope,
    /// The services to drain; `None` means all.
    pub services: Option<Vec<ServiceId>>,
    /// The percentage of the scope's capacity to remove, 1 to 100.
    pub percent: u32,
    /// How long traffic takes to ramp down.
    pub over: Duration,
    /// How long traffic takes to ramp back up.
    pub restore_over: Duration,
    /// When the drain starts; `None` means immediately.
    pub start_time: Option<Timestamp>,
    /// When the drain ends; `None` means when it is deleted.
    pub end_time: Option<Timestamp>,
    /// Whether to accept the drain even if it leaves a service without other endpoints.
    pub force: bool,
    /// An explanation for other operators.
    pub reason: String,
}

impl DrainSpec {
    /// Whether it is in force for `service` at `now`.
    #[must_use]
    pub fn is_active(&self, service: &ServiceId, now: Timestamp) -> bool {
        self.services.as_ref().is_none_or(|services| services.contains(service))
            && self.start_time.is_none_or(|start| start <= now)
            && self.end_time.is_none_or(|end| now < end)
    }
}
