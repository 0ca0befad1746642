//! Tracks a request in flight, and reports its latency and outcome to the balancer and the load counters.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::balancer::{Endpoint, Outcome, Pick};
use crate::load::OpenRequest;
use crate::orca::OrcaReport;

/// Counts a request as in flight until finished or dropped. Dropping it is a cancellation, not a failure.
#[derive(Debug)]
pub(crate) struct InFlight<T> {
    pick: Pick<T>,
    reported: OpenRequest,
    unanswered: Unanswered<T>,
    answer: Answer,
    /// Whether response headers arrived and show no error.
    good: bool,
}

/// The progress of the response. Times are measured from the start of the request.
#[derive(Debug, Clone, Copy)]
enum Answer {
    Awaited,
    /// The headers arrived at this time, and the reader has not yet had to wait for the body.
    Head(Duration),
    /// The headers arrived at this time, and the reader is waiting for the first body byte. A streaming server sends
    /// headers before it has any data.
    Quiet(Duration),
    Begun,
}

/// A request without a response. If it is cancelled, its elapsed time is a lower bound on the endpoint's latency.
/// Otherwise a hung endpoint would still appear fast to callers that cancel early.
#[derive(Debug)]
struct Unanswered<T> {
    begun: Instant,
    /// `None` once a response has arrived.
    endpoint: Option<Arc<Endpoint<T>>>,
}

impl<T> Drop for Unanswered<T> {
    fn drop(&mut self) {
        if let Some(endpoint) = &self.endpoint {
            endpoint.unanswered(self.begun.elapsed());
        }
    }
}

impl<T> InFlight<T> {
    /// Starts tracking an attempt. `attempt` is its number within the call, from 1.
    pub(crate) fn new(pick: Pick<T>, attempt: u32) -> Self {
        let pick = pick.hold();
        let reported = OpenRequest::start(pick.endpoint().place().load.clone(), attempt);
        let unanswered = Unanswered { begun: Instant::now(), endpoint: Some(Arc::clone(pick.endpoint())) };
        Self { pick, reported, unanswered, answer: Answer::Awaited, good: false }
    }

    /// The picked endpoint.
    pub(crate) fn endpoint(&self) -> &Arc<Endpoint<T>> {
        self.pick.endpoint()
    }

    /// Records the arrival of the response headers. `good` means that they show no error.
    pub(crate) fn head(&mut self, good: bool) {
        if good {
            self.pick.opened();
        }
        self.good = good;
        self.unanswered.endpoint = None;
        self.answer = Answer::Head(self.unanswered.begun.elapsed());
    }

    /// Records that the reader has to wait for the body.
    pub(crate) fn waits(&mut self) {
        if let Answer::Head(after) = self.answer {
            self.answer = Answer::Quiet(after);
        }
    }

    /// Records that body data was read.
    pub(crate) fn read(&mut self) {
        let after = match self.answer {
            // The data was ready on the first poll, so it arrived at about the same time as the headers.
            Answer::Head(after) => after,
            Answer::Quiet(_) => self.unanswered.begun.elapsed(),
            Answer::Awaited | Answer::Begun => return,
        };
        // Headers alone do not count, because some servers send them before starting any work.
        if self.good {
            self.pick.accepted();
        }
        self.pick.answered(after);
        self.answer = Answer::Begun;
    }

    /// Finishes the request with the server's ORCA report, if any. `success` is the result for load reports.
    pub(crate) fn finish(mut self, outcome: Outcome, success: bool, report: Option<&OrcaReport>) {
        match self.answer {
            Answer::Head(after) => self.pick.answered(after),
            // Headers followed by silence count as a response only if the request succeeded.
            Answer::Quiet(after) if outcome == Outcome::Success => self.pick.answered(after),
            Answer::Quiet(_) | Answer::Awaited | Answer::Begun => {}
        }
        self.unanswered.endpoint = None;
        self.reported.finish(success, report);
        self.pick.finish(outcome, Some(self.unanswered.begun.elapsed()), report);
    }

    /// Ends a request that failed through the caller's own error, without recording a latency for the endpoint.
    pub(crate) fn forget(mut self) {
        self.unanswered.endpoint = None;
    }
}
