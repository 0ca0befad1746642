//! Tracks a request in flight, and reports its latency and outcome to the balancer and the load counters.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::balancer::{Endpoint, Outcome, Pick};
use crate::load::OpenRequest;
use crate::orca::OrcaReport;

/// Counts as in flight until it is finished or dropped. Dropped, its caller gave up: that is no failure.
#[derive(Debug)]
pub(crate) struct InFlight<T> {
    pick: Pick<T>,
    reported: OpenRequest,
    unanswered: Unanswered<T>,
    answer: Answer,
    /// The answer's head has come, and is no error.
    good: bool,
}

/// How far the answer is. Times are from the request's beginning.
#[derive(Debug, Clone, Copy)]
enum Answer {
    Awaited,
    /// Its head came then; whoever reads on has not had to wait.
    Head(Duration),
    /// Its head came then, and the first byte behind it is waited for: a server that streams sends the head before it has
    /// anything to say.
    Quiet(Duration),
    Begun,
}

/// A request without an answer. Given up, it is a bound for its endpoint's latency: or one that hangs would look as good as
/// ever to callers who do not wait for it.
#[derive(Debug)]
struct Unanswered<T> {
    begun: Instant,
    /// Until there is an answer.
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
    /// It begins now. `attempt`: which of its call's it is, from 1.
    pub(crate) fn new(pick: Pick<T>, attempt: u32) -> Self {
        let pick = pick.hold();
        let reported = OpenRequest::start(pick.endpoint().place().load.clone(), attempt);
        let unanswered = Unanswered { begun: Instant::now(), endpoint: Some(Arc::clone(pick.endpoint())) };
        Self { pick, reported, unanswered, answer: Answer::Awaited, good: false }
    }

    /// Where it goes.
    pub(crate) fn endpoint(&self) -> &Arc<Endpoint<T>> {
        self.pick.endpoint()
    }

    /// The head of the answer has come. `good`: it is no error.
    pub(crate) fn head(&mut self, good: bool) {
        if good {
            self.pick.opened();
        }
        self.good = good;
        self.unanswered.endpoint = None;
        self.answer = Answer::Head(self.unanswered.begun.elapsed());
    }

    /// Whoever reads the answer has to wait.
    pub(crate) fn waits(&mut self) {
        if let Answer::Head(after) = self.answer {
            self.answer = Answer::Quiet(after);
        }
    }

    /// Bytes of the answer were read, behind its head.
    pub(crate) fn read(&mut self) {
        let after = match self.answer {
            // They were there before anybody looked: about as long as the head.
            Answer::Head(after) => after,
            Answer::Quiet(_) => self.unanswered.begun.elapsed(),
            Answer::Awaited | Answer::Begun => return,
        };
        // Not by its head: some servers send it at once, and then begin to work.
        if self.good {
            self.pick.accepted();
        }
        self.pick.answered(after);
        self.answer = Answer::Begun;
    }

    /// It has ended, with what the server said of its load. `success`: as load reports have it.
    pub(crate) fn finish(mut self, outcome: Outcome, success: bool, report: Option<&OrcaReport>) {
        match self.answer {
            Answer::Head(after) => self.pick.answered(after),
            // Who said nothing more until somebody gave up has not answered.
            Answer::Quiet(after) if outcome == Outcome::Success => self.pick.answered(after),
            Answer::Quiet(_) | Answer::Awaited | Answer::Begun => {}
        }
        self.unanswered.endpoint = None;
        self.reported.finish(success, report);
        self.pick.finish(outcome, Some(self.unanswered.begun.elapsed()), report);
    }

    /// Its caller broke it off by a mistake of its own, which tells nothing of the endpoint.
    pub(crate) fn forget(mut self) {
        self.unanswered.endpoint = None;
    }
}
