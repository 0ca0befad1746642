//! One attempt: sends the request to its endpoint and waits for the response headers.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request, Response, StatusCode};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use super::upload::Upload;
use super::{Failure, Picked, error, status};
use crate::balancer::{Outcome, Pick};
use crate::connection::{Owed, Slot};
use crate::orca::OrcaReport;
use crate::routing::Cluster;
use crate::upstream::in_flight::InFlight;
use crate::upstream::reason::Reason;
use crate::upstream::retries::{Untouched, is_unprocessed};

/// One attempt at its endpoint: counts as in flight until it is finished or dropped.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) request: InFlight<Slot>,
    /// Dropping this stops the background upload of the request body.
    _upload: Option<oneshot::Sender<()>>,
    owed: Option<Owed>,
    pub(super) picked: Picked,
    pub(super) reason: Reason,
}

impl Attempt {
    pub(super) fn new(pick: Pick<Slot>, picked: Picked, reason: Reason) -> Self {
        Self { request: InFlight::new(pick, picked.attempts), _upload: None, owed: None, picked, reason }
    }

    /// Finishes the attempt with this status. `trailers` may carry an ORCA load report.
    pub(super) fn finish(self, code: Code, trailers: &HeaderMap) {
        let report = OrcaReport::of(trailers);
        let outcome = if error::is_the_endpoints_fault(code) { Outcome::Failure } else { Outcome::Success };
        self.request.finish(outcome, code == Code::Ok, report.as_ref());
    }

    pub(super) fn out_of_time(&self) -> Status {
        let what = format!("{}: deadline exceeded waiting for a response", self.picked.address);
        error::status(Code::DeadlineExceeded, Failure::Deadline, Some(self.picked.clone()), what)
    }

    /// The status for a deadline that expired because the caller read the response too slowly.
    pub(super) fn read_too_late(&self) -> Status {
        let what = format!("{}: deadline exceeded before the caller read the response", self.picked.address);
        error::status(Code::DeadlineExceeded, Failure::Deadline, Some(self.picked.clone()), what)
    }

    fn failed(self, status: Status, untouched: Option<Untouched>, repeatable: bool) -> Failed {
        self.finish(status.code(), &HeaderMap::new());
        Failed { status, untouched, repeatable, too_slow: false }
    }

    /// Fails the attempt because the per-try timeout expired while waiting for `awaited`.
    fn too_slow(self, awaited: &str, terms: Terms<'_>) -> Failed {
        let (address, limit) = (self.picked.address, terms.limit.unwrap_or_default());
        let what = format!("{address}: no {awaited} within the per-try timeout of {limit:?}");
        let status = error::status(Code::DeadlineExceeded, Failure::Deadline, Some(self.picked.clone()), what);
        Failed { too_slow: true, ..self.failed(status, None, true) }
    }

    /// Fails the attempt without penalizing the endpoint. A retry would fail the same way.
    fn given_up(self, status: Status) -> Failed {
        self.request.forget();
        Failed { status, untouched: None, repeatable: false, too_slow: false }
    }
}

/// An attempt that has received response headers and may still be sending its request.
pub(super) struct Answered {
    response: Response<RecvStream>,
    attempt: Attempt,
    /// The stream for the rest of the request body.
    stream: SendStream<Bytes>,
}

impl Answered {
    /// Returns the response, and sends the rest of the request in the background for as long as the attempt lasts.
    pub(super) fn sending(self, rest: Option<Upload>) -> (Response<RecvStream>, Attempt) {
        let Self { response, attempt, stream } = self;
        let upload = rest.map(|rest| rest.finish(stream));
        (response, Attempt { _upload: upload, ..attempt })
    }
}

/// An attempt that failed without a response.
pub(super) struct Failed {
    pub(super) status: Status,
    /// Set if no server processed the attempt, which makes it eligible for a transparent retry.
    pub(super) untouched: Option<Untouched>,
    /// Whether the retry policy may retry the attempt.
    pub(super) repeatable: bool,
    /// Whether the per-try timeout expired. Such an attempt is retryable regardless of its status code.
    pub(super) too_slow: bool,
}

/// The parameters shared by all attempts of a call.
#[derive(Clone, Copy)]
pub(super) struct Terms<'a> {
    pub(super) service: &'a str,
    pub(super) cluster: &'a Cluster<Slot>,
    /// The call's deadline. The caller of `exchange` owns its timer.
    pub(super) deadline: Option<Instant>,
    /// The per-try timeout.
    pub(super) limit: Option<Duration>,
}

impl Terms<'_> {
    fn is_late(&self) -> bool {
        self.deadline.is_some_and(|at| Instant::now() >= at)
    }

    /// Stops picks of a disconnected endpoint immediately, since its reconnect task may not have run yet.
    fn withdraw(&self, attempt: &Attempt) {
        self.cluster.balancer.withdraw(attempt.request.endpoint(), Instant::now(), Slot::is_connected);
    }
}

/// Sends the request and waits for the response headers.
pub(super) async fn exchange(
    mut attempt: Attempt,
    request: Request<()>,
    upload: &mut Upload,
    terms: Terms<'_>,
) -> Result<Answered, Failed> {
    let until = terms.limit.and_then(|limit| Instant::now().checked_add(limit));
    let claimed = {
        let mut claim = pin!(attempt.request.endpoint().transport().claim());
        let mut pending = None;
        // The call's timeout polls this once more on expiry, so the failure is recorded in the endpoint's health.
        let claimed = poll_fn(|cx| match claim.as_mut().poll(cx) {
            Poll::Ready(claimed) => Poll::Ready(Ok(Some(claimed))),
            Poll::Pending if terms.is_late() => Poll::Ready(Ok(None)),
            Poll::Pending => match pending.get_or_insert_with(|| terms.cluster.wait()) {
                Ok(_) => Poll::Pending,
                Err(limit) => Poll::Ready(Err(*limit)),
            },
        });
        before(until, claimed).await
    };
    let claimed = match claimed {
        Some(Ok(claimed)) => claimed,
        Some(Err(limit)) => return Err(attempt.given_up(error::too_many_wait(terms.service, limit))),
        None => return Err(attempt.too_slow("free HTTP/2 stream", terms)),
    };
    let (connection, owed) = match claimed {
        Some(Some(claimed)) => claimed,
        Some(None) => {
            let what = format!("{}: connection closed before the request was sent", attempt.picked.address);
            let status = error::status(Code::Unavailable, Failure::Broken, Some(attempt.picked.clone()), what);
            terms.withdraw(&attempt);
            return Err(attempt.failed(status, Some(Untouched::Unsent), true));
        }
        None => {
            let status = error::no_answer(terms.service, &attempt.picked);
            return Err(attempt.failed(status, None, false));
        }
    };
    let (mut response, mut stream) = match connection.open(request).await {
        Ok(opened) => opened,
        Err(error) => {
            let status = error::broken(&error, &attempt.picked);
            attempt.request.endpoint().transport().forget(&connection);
            terms.withdraw(&attempt);
            return Err(attempt.failed(status, Some(Untouched::Unsent), true));
        }
    };
    // An old handle would keep a connection from closing when it is replaced.
    drop(connection);
    let owed = attempt.owed.insert(owed);
    let answer = poll_fn(|cx| {
        if let Poll::Ready(Err(status)) = upload.poll(cx, &mut stream) {
            return Poll::Ready(Err(status));
        }
        match Pin::new(&mut response).poll(cx) {
            Poll::Ready(answer) => Poll::Ready(Ok(Some(answer))),
            Poll::Pending if terms.is_late() => Poll::Ready(Ok(None)),
            Poll::Pending => Poll::Pending,
        }
    });
    let Some(answer) = before(until, answer).await else { return Err(attempt.too_slow("response", terms)) };
    match answer {
        Ok(None) => {
            let status = error::no_answer(terms.service, &attempt.picked);
            Err(attempt.failed(status, None, false))
        }
        Ok(Some(Ok(mut response))) => {
            status::translate(&mut response);
            status::drop_bad_details(response.headers_mut());
            attempt.request.head(begins_successfully(&response));
            Ok(Answered { response, attempt, stream })
        }
        Ok(Some(Err(error))) => {
            // After an error that h2 itself raised, the connection may still flush its write buffer.
            let untouched = match !error.is_library() && owed.is_unsent(stream.stream_id()) {
                true => Some(Untouched::Unsent),
                false => is_unprocessed(&error).then_some(Untouched::Refused),
            };
            let status = error::broken(&error, &attempt.picked);
            Err(attempt.failed(status, untouched, true))
        }
        // The caller's request body failed.
        Err(status) => Err(attempt.given_up(status)),
    }
}

/// Awaits `future`, or returns `None` if `until` passes first.
async fn before<T>(until: Option<Instant>, future: impl Future<Output = T>) -> Option<T> {
    match until {
        None => Some(future.await),
        Some(until) => timeout_at(until, future).await.ok(),
    }
}

/// Whether the response headers show no error: HTTP 200 and no `grpc-status`, which marks a trailers-only response.
fn begins_successfully(response: &Response<RecvStream>) -> bool {
    response.status() == StatusCode::OK && !response.headers().contains_key("grpc-status")
}

/// The status of a response that has no body or only a proxy's error page; `None` if a gRPC body follows.
pub(super) fn trailers_only(response: &Response<RecvStream>) -> Option<Code> {
    let is_all = response.body().is_end_stream() || response.status() != StatusCode::OK;
    is_all.then(|| status::code(response.headers()).unwrap_or(Code::Unknown))
}
