//! The guard that tracks one in-flight request.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::Guard;

use super::cell::Cell;
use super::chosen::AnyState;
use super::snapshot::{Drawn, Snapshot};
use super::stripe::OpenRequests;
use super::{Cost, End, Endpoint, Outcome, RequestInfo};
use crate::orca::OrcaReport;

/// A request assigned to an endpoint. It counts as in flight until this guard is dropped.
///
/// Call [`Pick::finish`] to report the outcome. Dropping the guard counts as a cancellation and does not affect the
/// endpoint's health. Call [`Pick::hold`] if the guard outlives the next pick.
#[derive(Debug)]
#[must_use = "the request counts as in flight while the pick lives"]
pub struct Pick<T> {
    from: From<T>,
    drawn: Drawn,
    stripe: usize,
    /// The time from the start of the request to the first response byte.
    first: Option<Duration>,
    /// The strategy state to notify of the request's progress, if any.
    tracked: Option<Tracked>,
}

#[derive(Debug)]
enum From<T> {
    /// The endpoint is looked up in the snapshot, which avoids touching a shared reference count.
    Snapshot(Guard<Arc<Snapshot<T>>>),
    Held(Arc<Endpoint<T>>),
}

#[derive(Debug)]
struct Tracked {
    strategy_state: Arc<dyn AnyState>,
    cost: Cost,
    answered: bool,
}

impl<T> Pick<T> {
    /// The request must already be counted in `OpenRequests`.
    #[inline(always)]
    pub(super) fn new(
        snapshot: Guard<Arc<Snapshot<T>>>,
        drawn: Drawn,
        stripe: usize,
        request: &RequestInfo<'_>,
    ) -> Self {
        let tracked = snapshot.strategy_state(drawn).map(|strategy_state| {
            strategy_state.started(request);
            Tracked { strategy_state: Arc::clone(strategy_state), cost: request.cost, answered: false }
        });
        Self { from: From::Snapshot(snapshot), drawn, stripe, first: None, tracked }
    }

    /// Returns the chosen endpoint.
    #[inline]
    pub fn endpoint(&self) -> &Arc<Endpoint<T>> {
        match &self.from {
            From::Snapshot(snapshot) => snapshot.endpoint(self.drawn),
            From::Held(endpoint) => endpoint,
        }
    }

    /// Returns the priority that the endpoint was chosen from.
    pub fn priority(&self) -> u32 {
        self.drawn.priority
    }

    /// Returns the endpoint that lost the comparison, if there was one. Returns `None` after [`Pick::hold`].
    pub fn preferred_to(&self) -> Option<&Arc<Endpoint<T>>> {
        match &self.from {
            From::Snapshot(snapshot) => snapshot.passed_over(self.drawn),
            From::Held(_) => None,
        }
    }

    /// Prepares the pick for a long-lived request. Other threads count it immediately instead of after this thread's
    /// next pick, and it keeps only its endpoint in memory instead of the whole snapshot.
    pub fn hold(mut self) -> Self {
        if let From::Snapshot(snapshot) = &self.from {
            let endpoint = Arc::clone(snapshot.endpoint(self.drawn));
            if endpoint.open_requests.take_pending(self.stripe, self.drawn.cell) {
                endpoint.allocation.cell().add(1);
            }
            self.from = From::Held(endpoint);
        }
        self
    }

    /// Reports successful response headers. Because the body may take long to start, a new endpoint can now receive a
    /// few probe requests alongside this one.
    pub fn opened(&self) {
        self.endpoint().vitals.opened();
    }

    /// Reports that a successful response body has started. A new endpoint then counts as serving, however long the
    /// rest of the response takes.
    pub fn accepted(&self) {
        self.endpoint().vitals.accepted();
    }

    /// Reports the time from the start of the request to the first byte of the response.
    pub fn answered(&mut self, after: Duration) {
        self.first.get_or_insert(after);
        if let Some(tracked) = self.tracked.as_mut().filter(|tracked| !tracked.answered) {
            tracked.answered = true;
            tracked.strategy_state.answered(after, tracked.cost);
        }
    }

    /// Reports the request's outcome, with its latency and the server's ORCA load report if available.
    pub fn finish(mut self, outcome: Outcome, latency: Option<Duration>, report: Option<&OrcaReport>) {
        // A stream's duration depends on how much it sends, so the time to first byte measures the endpoint's speed.
        self.endpoint().count(outcome, self.first.or(latency), report);
        self.notify_strategy(outcome, latency, report);
    }

    fn notify_strategy(&mut self, outcome: Outcome, latency: Option<Duration>, report: Option<&OrcaReport>) {
        if let Some(Tracked { strategy_state, cost, answered }) = self.tracked.take() {
            strategy_state.ended(&End { outcome, latency, report, cost, answered });
        }
    }

    #[inline]
    fn open_requests(&self) -> &OpenRequests {
        match &self.from {
            From::Snapshot(snapshot) => &snapshot.open_requests,
            From::Held(endpoint) => &endpoint.open_requests,
        }
    }

    fn cell(&self) -> &Cell {
        match &self.from {
            From::Snapshot(snapshot) => snapshot.cell(self.drawn),
            From::Held(endpoint) => endpoint.allocation.cell(),
        }
    }
}

impl<T> Drop for Pick<T> {
    #[inline]
    fn drop(&mut self) {
        if self.tracked.is_some() {
            self.notify_strategy(Outcome::Cancelled, None, None);
        }
        if self.open_requests().leave(self.stripe, self.drawn.cell) {
            self.cell().add(-1);
        }
    }
}
