//! How a pod answers calls. Pure.

use crate::history::{Limit, PodState};

/// The utilization at which a pod's queue is full.
const QUEUE_FULL: f64 = 0.9;

/// The mean outcome of calls.
#[derive(Debug, Clone, Copy, Default)]
pub struct Response {
    /// The fraction that succeeds.
    pub success: f64,
    /// In seconds.
    pub latency: f64,
    /// If it is reported.
    pub utilization: Option<f64>,
}

impl Response {
    /// That of a pod which takes `latency` while it is idle, and gets `load` calls a second.
    pub fn of(state: PodState, latency: f64, limit: Option<Limit>, load: f64) -> Self {
        let utilization = limit.map_or(0.0, |limit| load / f64::from(limit.per_second));
        let (success, latency) = match state {
            PodState::Failing => (0.0, latency),
            PodState::Flaky => (0.7, latency),
            PodState::Slow => (1.0, f64::max(20.0 * latency, 0.4)),
            _ => (1.0, latency),
        };
        Self {
            success: success / utilization.max(1.0),
            latency: latency / (1.0 - utilization.min(QUEUE_FULL)),
            utilization: limit.filter(|limit| limit.reported).map(|_| utilization.min(1.0)),
        }
    }

    /// What a caller sees who gives up after `deadline` seconds.
    pub fn within(self, deadline: f64) -> Self {
        if self.latency > deadline { Self { success: 0.0, latency: deadline, ..self } } else { self }
    }

    /// That of calls which are spread evenly over `all`.
    pub fn mean(all: &[Self]) -> Self {
        let mean = |of: fn(&Self) -> f64| all.iter().map(of).sum::<f64>() / all.len() as f64;
        let is_reported = all.iter().any(|it| it.utilization.is_some());
        let utilization = is_reported.then(|| mean(|it| it.utilization.unwrap_or_default()));
        Self { success: mean(|it| it.success), latency: mean(|it| it.latency), utilization }
    }
}
