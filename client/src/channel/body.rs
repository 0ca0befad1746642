//! The response body. The request counts as in flight until the body ends, which determines the outcome.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::RecvStream;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::{Code, Status};

use super::exchange::Attempt;
use super::{error, status};
use crate::balancer::Outcome;
use crate::orca::OrcaReport;

/// A response body. The default value is an empty body, which tonic's generated clients require when used with an
/// interceptor.
#[derive(Debug, Default)]
pub struct ResponseBody {
    /// `None` once the body has ended.
    open: Option<Open>,
}

/// A response in progress. Dropping it cancels the call.
#[derive(Debug)]
struct Open {
    stream: RecvStream,
    attempt: Attempt,
    deadline: Option<Pin<Box<Sleep>>>,
    /// Whether any data was read.
    begun: bool,
    data_is_over: bool,
}

impl ResponseBody {
    /// `attempt` is `None` if the attempt has already finished. The body is then empty.
    pub(super) fn new(stream: RecvStream, attempt: Option<Attempt>, deadline: Option<Instant>) -> Self {
        let deadline = deadline.map(|at| Box::pin(sleep_until(at)));
        Self { open: attempt.map(|attempt| Open { stream, attempt, deadline, begun: false, data_is_over: false }) }
    }

    fn finish(&mut self, code: Code, trailers: &HeaderMap) {
        if let Some(open) = self.open.take() {
            open.finish(code, trailers);
        }
    }

    fn fail(&mut self, failed: impl FnOnce(&Attempt) -> Status) -> Option<Result<Frame<Bytes>, Status>> {
        let status = failed(&self.open.as_ref()?.attempt);
        self.finish(status.code(), &HeaderMap::new());
        Some(Err(status))
    }
}

impl Open {
    fn is_late(&self) -> bool {
        self.deadline.as_ref().is_some_and(|deadline| Instant::now() >= deadline.deadline())
    }

    /// Finishes the attempt with this status.
    fn finish(self, code: Code, trailers: &HeaderMap) {
        // A stream may outlast its deadline. After data was read, expiry on either side is not an endpoint failure.
        if self.begun && code == Code::DeadlineExceeded && self.is_late() {
            self.attempt.request.finish(Outcome::Cancelled, false, OrcaReport::of(trailers).as_ref());
        } else {
            self.attempt.finish(code, trailers);
        }
    }

    fn poll_stream(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        if !self.data_is_over {
            if let Some(data) = ready!(self.stream.poll_data(cx)) {
                return Poll::Ready(Some(data.and_then(|data| {
                    // The caller now owns the data, so release its flow-control capacity.
                    self.stream.flow_control().release_capacity(data.len())?;
                    Ok(Frame::data(data))
                })));
            }
            self.data_is_over = true;
        }
        let trailers = ready!(self.stream.poll_trailers(cx))?;
        Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))))
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let Some(open) = &mut this.open else { return Poll::Ready(None) };
        let Poll::Ready(frame) = open.poll_stream(cx) else {
            open.attempt.request.waits();
            if let Some(deadline) = &mut open.deadline {
                ready!(deadline.as_mut().poll(cx));
                return Poll::Ready(this.fail(Attempt::out_of_time));
            }
            return Poll::Pending;
        };
        Poll::Ready(match frame {
            // A caller that reads too slowly is not the endpoint's fault, so the attempt counts as cancelled.
            Some(Ok(frame)) if frame.is_data() && open.is_late() => {
                this.open.take().map(|open| Err(open.attempt.read_too_late()))
            }
            Some(Ok(mut frame)) => {
                match frame.trailers_mut() {
                    Some(trailers) => {
                        status::drop_bad_details(trailers);
                        this.finish(status::code(trailers).unwrap_or(Code::Unknown), trailers);
                    }
                    None => {
                        open.begun = true;
                        open.attempt.request.read();
                    }
                }
                Some(Ok(frame))
            }
            Some(Err(error)) => this.fail(|attempt| error::broken(&error, &attempt.picked)),
            None => {
                this.finish(Code::Unknown, &HeaderMap::new());
                None
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        self.open.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;
    use std::time::Duration;

    use http::{Request, Response};
    use http_body_util::BodyExt as _;
    use tokio::time::sleep;

    use super::*;
    use crate::balancer::{self, Balancer, Endpoint, LeastRequest, RequestInfo};
    use crate::channel::{LastPick, Picked};
    use crate::connection::{Cause, Slot};
    use crate::upstream::reason::Reason;
    use crate::xds::model::Assignment;

    /// Returns the response of a server that sends `words` data frames at once and then stalls.
    async fn answer(words: usize) -> RecvStream {
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            let mut connection = h2::server::handshake(theirs).await.unwrap();
            let (_request, mut respond) = connection.accept().await.unwrap().unwrap();
            let mut answer = respond.send_response(Response::new(()), false).unwrap();
            for _ in 0..words {
                answer.send_data(Bytes::from_static(b"word"), false).unwrap();
            }
            // No other request arrives, but `accept` drives the connection and so sends the response.
            drop(connection.accept().await);
        });
        let (requests, connection) = h2::client::handshake(ours).await.unwrap();
        tokio::spawn(connection);
        let request = Request::get("http://checkout.shop/words").body(()).unwrap();
        let (response, _) = requests.ready().await.unwrap().send_request(request, true).unwrap();
        response.await.unwrap().into_body()
    }

    /// Returns such a response as a body with the timeout `allowed`, and the endpoint that it is attributed to.
    async fn body_of(words: usize, allowed: Duration) -> (ResponseBody, Arc<Endpoint<Slot>>) {
        let balancer: Balancer<Slot> = Balancer::new(LeastRequest, 1);
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        balancer.assign(Arc::new(Assignment::of("words", [address])), Instant::now());
        let endpoint = balancer.wanted().remove(0);
        balancer.report(&endpoint, balancer::Status::Ready, Instant::now());
        let pick = balancer.pick(&RequestInfo::default()).unwrap();
        let picked = Picked { address, locality: Default::default(), priority: 0, attempts: 1 };
        let reason = Reason::new(Cause::First, &LastPick::new(&pick, picked.clone()));
        let mut attempt = Attempt::new(pick, picked, reason);
        let stream = answer(words).await;
        attempt.request.head(true);
        (ResponseBody::new(stream, Some(attempt), Some(Instant::now() + allowed)), endpoint)
    }

    #[tokio::test(start_paused = true)]
    async fn who_reads_more_slowly_than_the_server_speaks_runs_out_of_time_too_and_no_endpoint_is_to_blame() {
        let allowed = Duration::from_secs(1);
        let (mut body, endpoint) = body_of(3, allowed).await;
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "word");
        // The paused clock advances only when all tasks are idle, so the other frames arrive first.
        sleep(allowed).await;
        assert_eq!(body.frame().await.unwrap().unwrap_err().code(), Code::DeadlineExceeded);
        assert!(body.frame().await.is_none());
        assert_eq!((endpoint.in_flight(), endpoint.outcomes()), (0, (0, 0)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_deadline_is_the_failure_of_an_endpoint_that_sent_nothing_and_not_of_one_that_had_more_to_send() {
        for (words, failures) in [(0, 1), (1, 0)] {
            let (mut body, endpoint) = body_of(words, Duration::from_secs(1)).await;
            for _ in 0..words {
                assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "word");
            }
            assert_eq!(body.frame().await.unwrap().unwrap_err().code(), Code::DeadlineExceeded);
            assert_eq!((endpoint.in_flight(), endpoint.outcomes()), (0, (0, failures)), "after {words} words");
        }
    }

    #[tokio::test]
    async fn the_default_body_is_at_its_end() {
        let mut body = ResponseBody::default();
        assert!(body.is_end_stream());
        assert!(body.frame().await.is_none());
    }
}
