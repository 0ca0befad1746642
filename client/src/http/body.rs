//! HTTP bodies: a replayable request body, and a response body whose end finishes the request.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use http_body::{Body, Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep};
use tower::BoxError;

use super::error::HttpError;
use super::probe::Probe;
use crate::balancer::Outcome;
use crate::orca::OrcaReport;
use crate::upstream::in_flight::InFlight;
use crate::upstream::replay::Replay;

/// A request body that is lent to the inner client for one attempt at a time.
#[derive(Debug)]
pub(super) struct RequestBody<B>(Arc<Mutex<Lent<B>>>);

#[derive(Debug)]
struct Lent<B> {
    /// `None` once a later attempt has taken the body.
    body: Option<Replay<B>>,
    /// Whether an attempt is partway through the body, which then cannot be taken for another.
    reading: bool,
}

impl<B> Lent<B> {
    fn new(body: Replay<B>) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self { body: Some(body), reading: false }))
    }
}

fn lock<B>(lent: &Mutex<Lent<B>>) -> MutexGuard<'_, Lent<B>> {
    lent.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<B> RequestBody<B> {
    pub(super) fn new(body: B) -> Self {
        Self(Lent::new(Replay::new(body)))
    }

    /// Returns the body for the next attempt to send.
    pub(super) fn lend(&self) -> SentBody<B> {
        SentBody { lent: Arc::clone(&self.0), ended: false }
    }

    /// Whether the body itself failed, which is not the endpoint's fault.
    pub(super) fn is_broken(&self) -> bool {
        lock(&self.0).body.as_ref().is_some_and(Replay::is_broken)
    }

    /// Whether another attempt can send the body: it was sent fully or not at all, and fits the replay buffer.
    pub(super) fn is_replayable(&self) -> bool {
        let lent = lock(&self.0);
        !lent.reading && lent.body.as_ref().is_some_and(Replay::is_replayable)
    }

    /// Stops buffering because no further attempt follows.
    pub(super) fn commit(&self) {
        if let Some(body) = &mut lock(&self.0).body {
            body.commit();
        }
    }

    /// Rewinds the body for another attempt. Returns false if it is not replayable.
    pub(super) fn restart(&mut self) -> bool {
        let body = {
            let mut lent = lock(&self.0);
            if lent.reading { None } else { lent.body.take_if(Replay::restart) }
        };
        let Some(body) = body else { return false };
        self.0 = Lent::new(body);
        true
    }
}

/// The request body that the inner client sends for one attempt.
#[derive(Debug)]
pub struct SentBody<B> {
    lent: Arc<Mutex<Lent<B>>>,
    ended: bool,
}

impl<B: Body + Unpin> Body for SentBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let Self { lent, ended } = &mut *self;
        let mut lent = lock(lent);
        let Lent { body: Some(body), reading } = &mut *lent else {
            // A later attempt took the body, so this attempt's result is no longer awaited.
            return Poll::Pending;
        };
        *reading = true;
        let frame = match ready!(body.poll_chunk(cx)) {
            Some(chunk) => Some(chunk.map(Frame::data)),
            None if *ended => None,
            None => {
                *ended = true;
                body.trailers().map(|trailers| Ok(Frame::trailers(trailers.clone())))
            }
        };
        *reading = !*ended && !body.is_end_stream();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        lock(&self.lent).body.as_ref().is_some_and(Replay::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        lock(&self.lent).body.as_ref().map_or_else(SizeHint::default, Replay::size_hint)
    }
}

/// Tracks a request whose response has started, and reports its outcome at the end.
#[derive(Debug)]
pub(super) struct Guard {
    request: InFlight<Probe>,
    /// The outcome if the body completes.
    outcome: Outcome,
    report: Option<OrcaReport>,
    /// Whether any of the body was read.
    begun: bool,
    /// The timer for the request's deadline, and the total timeout.
    limit: Option<(Pin<Box<Sleep>>, Duration)>,
}

impl Guard {
    /// Called when the response headers arrive. A 5xx status is an endpoint failure and a 4xx is not. `time` is the
    /// remaining time and the total timeout.
    pub(super) fn new(mut request: InFlight<Probe>, status: StatusCode, time: Option<(Duration, Duration)>) -> Self {
        let outcome = if status.is_server_error() { Outcome::Failure } else { Outcome::Success };
        request.head(outcome == Outcome::Success);
        let limit = time.map(|(left, limit)| (Box::pin(sleep(left)), limit));
        Self { request, outcome, report: None, begun: false, limit }
    }

    /// Records that a frame was read. Trailers may carry an ORCA load report.
    fn read(&mut self, trailers: Option<&HeaderMap>) {
        self.request.read();
        self.begun = true;
        if let Some(trailers) = trailers {
            self.report = OrcaReport::of(trailers);
        }
    }

    /// Returns the timeout if it has expired.
    fn passed(&self) -> Option<Duration> {
        let (end, limit) = self.limit.as_ref()?;
        (Instant::now() >= end.deadline()).then_some(*limit)
    }

    /// Polls for the timeout to expire.
    fn poll_passed(&mut self, cx: &mut Context<'_>) -> Poll<Duration> {
        let Some((end, limit)) = &mut self.limit else { return Poll::Pending };
        end.as_mut().poll(cx).map(|()| *limit)
    }

    fn finish(self, outcome: Outcome) {
        self.request.finish(outcome, outcome != Outcome::Failure, self.report.as_ref());
    }

    /// Finishes an abandoned response as cancelled, unless its status already made it a failure.
    fn give_up(self) {
        let outcome = if self.outcome == Outcome::Failure { Outcome::Failure } else { Outcome::Cancelled };
        self.finish(outcome);
    }

    /// Records a failure and triggers a probe, since the endpoint may be dead.
    fn fail(self) {
        self.request.endpoint().transport().look_again();
        self.finish(Outcome::Failure);
    }

    /// Handles a timeout while waiting for data. A stream may outlast its timeout, so this is not an endpoint failure
    /// once the body has started.
    fn out_of_time(self) {
        if self.begun { self.give_up() } else { self.fail() }
    }
}

/// A response body that counts the request as in flight until it ends. It fails with [`HttpError::Timeout`] if the
/// request's timeout expires first.
#[derive(Debug)]
pub struct CountedBody<R> {
    /// `None` after an error or timeout.
    body: Option<R>,
    address: SocketAddr,
    /// `None` once the request has finished.
    guard: Option<Guard>,
}

impl<R: Body> CountedBody<R> {
    pub(super) fn new(body: R, guard: Guard) -> Self {
        let is_empty = body.is_end_stream();
        let address = guard.request.endpoint().address();
        let mut counted = Self { body: Some(body), address, guard: Some(guard) };
        // Finish now, because the caller need not poll an empty body.
        if is_empty {
            counted.end();
        }
        counted
    }
}

impl<R> CountedBody<R> {
    fn end(&mut self) {
        if let Some(guard) = self.guard.take() {
            let outcome = guard.outcome;
            guard.finish(outcome);
        }
    }

    /// Drops the body. `finish` records the outcome.
    fn break_off(&mut self, finish: fn(Guard)) {
        self.body = None;
        if let Some(guard) = self.guard.take() {
            finish(guard);
        }
    }
}

impl<R> Drop for CountedBody<R> {
    fn drop(&mut self) {
        self.break_off(Guard::give_up);
    }
}

impl<R> Body for CountedBody<R>
where
    R: Body + Unpin,
    R::Error: Into<BoxError>,
{
    type Data = R::Data;
    type Error = HttpError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<R::Data>, HttpError>>> {
        let this = &mut *self;
        let address = this.address;
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        let Poll::Ready(frame) = Pin::new(body).poll_frame(cx) else {
            let Some(guard) = &mut this.guard else { return Poll::Pending };
            guard.request.waits();
            let limit = ready!(guard.poll_passed(cx));
            this.break_off(Guard::out_of_time);
            return Poll::Ready(Some(Err(HttpError::Timeout { address, limit })));
        };
        Poll::Ready(match frame {
            Some(Ok(frame)) => {
                let passed = this.guard.as_ref().and_then(Guard::passed);
                if let Some(limit) = passed.filter(|_| frame.is_data()) {
                    // A caller that reads too slowly is not the endpoint's fault.
                    this.break_off(Guard::give_up);
                    return Poll::Ready(Some(Err(HttpError::Timeout { address, limit })));
                }
                if let Some(guard) = &mut this.guard {
                    guard.read(frame.trailers_ref());
                }
                if this.body.as_ref().is_some_and(R::is_end_stream) {
                    this.end();
                }
                Some(Ok(frame))
            }
            Some(Err(source)) => {
                this.break_off(Guard::fail);
                Some(Err(HttpError::Client { address, source: source.into() }))
            }
            None => {
                this.end();
                None
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(R::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(SizeHint::default, R::size_hint)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::StreamExt as _;
    use futures::stream::{iter, pending};
    use http_body_util::{BodyExt as _, StreamBody};
    use tokio::time::advance;

    use super::*;
    use crate::balancer::{Balancer, LeastRequest, RequestInfo, Status};
    use crate::xds::model::Assignment;

    #[tokio::test(start_paused = true)]
    async fn a_new_endpoint_gets_its_share_beside_a_good_answer_a_few_beside_a_head_and_none_beside_an_error() {
        let [old, new] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        for (status, words, expected) in [(200, 1, 40..60), (404, 1, 40..60), (200, 0, 1..30), (503, 1, 0..1)] {
            let balancer: Balancer<Probe> = Balancer::new(LeastRequest, 1);
            for addresses in [vec![old], vec![old, new]] {
                let mut assignment = Assignment::of("c", addresses);
                assignment.warmup.window = Duration::ZERO;
                balancer.assign(Arc::new(assignment), Instant::now());
                for endpoint in balancer.wanted() {
                    balancer.report(&endpoint, Status::Ready, Instant::now());
                }
            }
            balancer.tick(Instant::now());
            let elsewhere = RequestInfo { avoid: &[old], ..RequestInfo::default() };
            let first = InFlight::new(balancer.pick(&elsewhere).unwrap(), 1);
            let guard = Guard::new(first, StatusCode::from_u16(status).unwrap(), None);
            let frames = (0..words).map(|_| Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"word"))));
            let mut answer = CountedBody::new(StreamBody::new(iter(frames).chain(pending())), guard);
            for _ in 0..words {
                assert_eq!(answer.frame().await.unwrap().unwrap().into_data().unwrap(), "word");
            }
            advance(Duration::from_secs(1)).await;
            balancer.tick(Instant::now());
            let held: Vec<_> = (0..100).map(|_| balancer.pick(&RequestInfo::default()).unwrap().hold()).collect();
            let beside = held.iter().filter(|pick| pick.endpoint().address() == new).count();
            assert!(expected.contains(&beside), "{status} and {words} words: {beside}");
        }
    }
}
