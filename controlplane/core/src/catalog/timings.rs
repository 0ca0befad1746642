//! The latency histograms of `/metrics`, and the start times of the changes that are on their way to clients.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use portolan_topology::names::ServiceId;
use prometheus_client::metrics::histogram::Histogram;
use tokio::time::Instant;

use crate::catalog::observer::{Observer, Replanned};

/// The upper bounds of the buckets, in seconds.
const BUCKETS: [f64; 14] = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 30.0];
/// The minimum time for which a change's start time is kept.
const KEEP: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Timings {
    /// Passes of the planner.
    pub planning: Histogram,
    /// From the arrival of an input at the catalog to a client's ACK of the endpoints that it changed.
    pub propagation: Histogram,
    /// Policy writes that Raft committed.
    pub commit: Histogram,
    origins: Mutex<Origins>,
}

/// When each service's latest change began. Two generations bound this without a sweep.
#[derive(Debug)]
struct Origins {
    current: HashMap<ServiceId, Instant>,
    previous: HashMap<ServiceId, Instant>,
    since: Instant,
}

impl Default for Timings {
    fn default() -> Self {
        let [planning, propagation, commit] = [BUCKETS; 3].map(Histogram::new);
        let origins = Origins { current: HashMap::new(), previous: HashMap::new(), since: Instant::now() };
        Self { planning, propagation, commit, origins: Mutex::new(origins) }
    }
}

impl Timings {
    /// When the input behind the latest change of `service` reached the catalog.
    pub fn origin(&self, service: &ServiceId) -> Option<Instant> {
        let origins = self.origins.lock();
        origins.current.get(service).or_else(|| origins.previous.get(service)).copied()
    }
}

impl Observer for Timings {
    fn replanned(&self, changes: &[Replanned]) {
        let (mut origins, now) = (self.origins.lock(), Instant::now());
        if now >= origins.since + KEEP {
            (origins.previous, origins.since) = (std::mem::take(&mut origins.current), now);
        }
        for change in changes.iter().filter(|change| change.before.is_some()) {
            origins.current.insert(change.key.service.clone(), now.checked_sub(change.waited).unwrap_or(now));
        }
    }

    fn planned(&self, took: Duration) {
        self.planning.observe(took.as_secs_f64());
    }
}
