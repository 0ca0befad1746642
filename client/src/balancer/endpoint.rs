//! The balancer's per-endpoint state, and an endpoint's locality and priority in the current assignment.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use arc_swap::ArcSwap;

use super::Outcome;
use super::cell::Allocation;
use super::health::{Interval, Vitals};
use super::latency::{Latency, Peers};
use super::stripe::OpenRequests;
use crate::load::LocalityLoad;
use crate::orca::OrcaReport;
use crate::xds::model::LocalityName;

/// The ORCA metric in which a server reports its warm-up progress, from 0 to 1.
const WARMTH: &str = "warmth";

/// An endpoint. `T` is the transport's per-endpoint state, such as its connections.
// The field order puts everything that a pick reads, up to `open_requests`, on one cache line. That line is never
// written: the reference counts of the endpoint's `Arc` are on another.
#[derive(Debug)]
#[repr(C, align(64))]
pub struct Endpoint<T> {
    pub(super) allocation: Allocation,
    address: SocketAddr,
    pub(super) open_requests: Arc<OpenRequests>,
    pub(super) place: ArcSwap<Place>,
    succeeded: AtomicU64,
    failed: AtomicU64,
    pub(super) vitals: Vitals,
    latency: Latency,
    transport: T,
}

/// An endpoint's locality and priority in the current assignment.
#[derive(Debug, Clone)]
pub struct Place {
    /// The endpoint's locality.
    pub locality: LocalityName,
    /// The locality's priority; 0 is the highest.
    pub priority: u32,
    /// The counters for load reports, if load reporting is enabled.
    pub load: Option<Arc<LocalityLoad>>,
}

impl<T> Endpoint<T> {
    pub(super) fn new(
        address: SocketAddr,
        place: Arc<Place>,
        (allocation, open_requests): (Allocation, Arc<OpenRequests>),
        transport: T,
    ) -> Self {
        let place = ArcSwap::new(place);
        let (succeeded, failed, vitals, latency) = Default::default();
        Self { address, allocation, open_requests, place, succeeded, failed, vitals, latency, transport }
    }

    /// Returns the endpoint's address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the current locality and priority. A new assignment can change them.
    pub fn place(&self) -> Arc<Place> {
        self.place.load_full()
    }

    /// Returns the transport's state for this endpoint.
    pub fn transport(&self) -> &T {
        &self.transport
    }

    /// Returns the number of requests that this balancer has in flight to the endpoint.
    pub fn in_flight(&self) -> u32 {
        self.allocation.cell().in_flight() + self.open_requests.pending_of(self.allocation.number())
    }

    /// Returns the endpoint's recent latency relative to its fastest peers, as measured by this balancer. At least 1.
    pub fn slowness(&self) -> f32 {
        self.allocation.cell().slowness()
    }

    /// Returns the numbers of successful and failed requests. Only requests with a reported outcome count.
    pub fn outcomes(&self) -> (u64, u64) {
        (self.succeeded.load(Relaxed), self.failed.load(Relaxed))
    }

    /// Records a finished request. `latency` is the time to the first response byte, if there was one.
    pub(super) fn count(&self, outcome: Outcome, latency: Option<Duration>, report: Option<&OrcaReport>) {
        let in_run = self.allocation.cell().failures() > 2;
        match outcome {
            Outcome::Success => {
                self.succeeded.fetch_add(1, Relaxed);
                self.vitals.success(latency);
                if let Some(latency) = latency.filter(|_| in_run) {
                    self.latency.recovered(latency);
                }
                self.allocation.cell().recovered();
                if let Some(latency) = latency {
                    self.change_latency(|it| it.answered(latency));
                }
            }
            Outcome::Failure => {
                self.failed.fetch_add(1, Relaxed);
                self.vitals.failure();
                self.allocation.cell().failed();
                self.change_latency(|it| it.failed(latency, in_run));
            }
            Outcome::Cancelled => {}
        }
        let warmth = report.and_then(|report| report.named_metrics.get(WARMTH)).copied();
        // A success without the metric clears it. A failure does not, because it may not have come from the server.
        if warmth.is_some() || outcome == Outcome::Success {
            self.vitals.report_warmth(warmth);
        }
    }

    /// Records a request that was cancelled without a response. `after` is only used as a lower bound on latency.
    pub(crate) fn unanswered(&self, after: Duration) {
        self.change_latency(|it| it.at_least(after));
    }

    /// Returns the recent mean latency in seconds. `seen` is the mean of the last second's samples.
    pub(super) fn latency(&self, seen: Option<f32>) -> Option<f32> {
        self.latency.fresh(seen)
    }

    /// Ends a one-second interval, whose request outcomes are in `interval`.
    pub(super) fn settle(&self, interval: &Interval, peers: &Peers) {
        if interval.succeeded + interval.failed == 0 {
            self.allocation.cell().rested();
        }
        self.change_latency(|it| it.settle(interval.latency, peers));
    }

    /// Resets the endpoint's failure and latency statistics.
    pub(super) fn forget(&self, typical: Option<f32>) {
        self.allocation.cell().recovered();
        self.vitals.forget();
        self.change_latency(|it| it.forget(typical));
    }

    /// Updates the latency estimate and publishes the resulting slowness to the cell, where picks read it.
    fn change_latency(&self, change: impl FnOnce(&Latency)) {
        change(&self.latency);
        self.allocation.cell().slow(self.latency.slowness());
    }
}

/// An endpoint's connectivity state, as reported by its transport.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Status {
    /// No connection has been attempted.
    #[default]
    Idle,
    /// The first connection is being opened, or the last one just closed and is being replaced.
    Connecting,
    /// The endpoint can take requests.
    Ready,
    /// The last connection attempt failed or the peer stopped responding, with the reason. The state lasts until an
    /// attempt succeeds.
    Down(Arc<str>),
}

#[cfg(test)]
mod tests {
    use std::mem::offset_of;

    use super::*;

    #[test]
    fn what_every_pick_reads_is_one_cache_line() {
        assert!(offset_of!(Endpoint<()>, place) <= align_of::<Endpoint<()>>());
    }
}
