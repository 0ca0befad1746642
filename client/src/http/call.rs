//! Runs one HTTP request: makes attempts until one gets a final response or no retry is allowed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response, request};
use tokio::time::{Instant, sleep, timeout};
use tower::{BoxError, Service, ServiceExt as _};
use tracing::Instrument as _;

use super::body::{CountedBody, Guard, RequestBody, SentBody};
use super::clients::Clients;
use super::error::{HttpError, is_disconnected, is_unconnected, is_unprocessed};
use super::{Core, Probe};
use crate::balancer::{Outcome, Pick, PickError, RequestInfo};
use crate::channel::RequestHints;
use crate::connection::Cause;
use crate::routing::{Cluster, Head, PATIENCE, Routed};
use crate::upstream::Upstream;
use crate::upstream::in_flight::InFlight;
use crate::upstream::retries::{Retries, Untouched};
use crate::xds::model::{HttpFailures, Retry};

struct Call<S, B> {
    core: Arc<Core>,
    clients: Clients<S>,
    routed: Routed<Probe>,
    head: request::Parts,
    body: RequestBody<B>,
    hints: RequestHints,
    begun: Instant,
    /// The timeout across all attempts, up to the end of the response.
    limit: Option<Duration>,
    /// The endpoints already tried.
    tried: Vec<SocketAddr>,
    retries: Retries,
}

/// An attempt that failed without a response.
struct Failed {
    error: HttpError,
    /// Set if no server processed the attempt, which makes it eligible for a transparent retry.
    untouched: Option<Untouched>,
    /// Whether the retry policy may retry the attempt.
    repeatable: bool,
}

impl From<HttpError> for Failed {
    /// Another attempt would fail as well.
    fn from(error: HttpError) -> Self {
        Self { error, untouched: None, repeatable: false }
    }
}

/// Routes and sends a request.
pub(super) async fn send<S, B, R>(
    core: Arc<Core>,
    clients: Clients<S>,
    request: Request<B>,
) -> Result<Response<CountedBody<R>>, HttpError>
where
    S: Service<Request<SentBody<B>>, Response = Response<R>> + Clone,
    S::Error: Into<BoxError>,
    R: http_body::Body,
{
    let begun = Instant::now();
    let (mut head, body) = request.into_parts();
    let hints: RequestHints = head.extensions.remove().unwrap_or_default();
    let Upstream { service, router, .. } = &core.upstream;
    let seen = Head { method: &head.method, uri: &head.uri, headers: &head.headers };
    let routed = router.routed(&seen, begun + core.timeout.unwrap_or(PATIENCE)).await;
    let routed = routed.map_err(|why| HttpError::nowhere(service, why))?;
    if retry(&routed).is_some() {
        routed.cluster.budget.earn(routed.cluster.retry_percent());
    }
    let limit = routed.timeout.or(core.timeout);
    let body = RequestBody::new(body);
    let (tried, retries) = Default::default();
    Call { core, clients, routed, head, body, hints, begun, limit, tried, retries }.answer().await
}

/// The route's HTTP retry policy.
fn retry(routed: &Routed<Probe>) -> Option<&Retry<HttpFailures>> {
    routed.forward()?.http_retry.as_ref()
}

impl<S, B, R> Call<S, B>
where
    S: Service<Request<SentBody<B>>, Response = Response<R>> + Clone,
    S::Error: Into<BoxError>,
    R: http_body::Body,
{
    async fn answer(mut self) -> Result<Response<CountedBody<R>>, HttpError> {
        let mut cause = Cause::First;
        loop {
            // This scope drops a discarded response before the backoff.
            let wait = {
                let answer = self.attempt(cause).await;
                let untouched = answer.as_ref().err().and_then(|failed| failed.untouched);
                if untouched.is_some_and(|why| self.retries.untouched(why)) && self.body.restart() {
                    cause = Cause::Untouched;
                    continue;
                }
                match self.wait_after(&answer) {
                    Some(wait) => wait,
                    None => {
                        self.body.commit();
                        return answer.map_err(|failed| failed.error);
                    }
                }
            };
            cause = Cause::Retry;
            sleep(wait).await;
        }
    }

    /// Returns the delay before a retry, or `None` if no retry is allowed.
    fn wait_after(&mut self, answer: &Result<Response<CountedBody<R>>, Failed>) -> Option<Duration> {
        let retry = retry(&self.routed)?;
        let asked = match answer {
            Ok(response) => retry.on.has_status(response.status().as_u16()),
            Err(failed) => failed.repeatable && retry.on.reset,
        };
        // Check replayability first, because an allowed retry is charged to the budget.
        if !asked || !self.body.is_replayable() {
            return None;
        }
        let wait = self.retries.wait(retry, &self.routed.cluster)?;
        let in_time = self.left().is_none_or(|left| wait < left);
        (in_time && self.body.restart()).then_some(wait)
    }

    /// The time left until the request times out.
    fn left(&self) -> Option<Duration> {
        self.limit.map(|limit| limit.saturating_sub(self.begun.elapsed()))
    }

    /// Picks an endpoint. Takes `&mut self` only because `&self` would require the inner client to be `Sync`.
    async fn pick(&mut self) -> Result<Pick<Probe>, HttpError> {
        let left = self.left();
        let (service, cluster) = (&self.core.upstream.service, &*self.routed.cluster);
        let RequestHints { hash, cost, prefix, .. } = &self.hints;
        let prefix = prefix.as_deref().unwrap_or_default();
        let info = RequestInfo { hash: hash.or(self.routed.hash), cost: *cost, prefix, avoid: &self.tried };
        let picking = pick(service, cluster, &info);
        match left {
            None => picking.await,
            Some(left) => match timeout(left, picking).await {
                Ok(picked) => picked,
                Err(_) => {
                    let source = cluster.balancer.problem().unwrap_or(PickError::NoAssignment);
                    Err(HttpError::NoEndpoint { service: Arc::clone(service), source })
                }
            },
        }
    }

    /// Sends the request to an endpoint through the inner client, and waits for the response headers.
    async fn attempt(&mut self, cause: Cause) -> Result<Response<CountedBody<R>>, Failed> {
        let pick = self.pick().await?;
        let (picked, reason) = self.core.upstream.begin(&pick, self.tried.len() as u32 + 1, cause);
        let address = picked.address;
        self.tried.push(address);
        let flight = InFlight::new(pick, picked.attempts);
        let service = &self.core.upstream.service;
        let mut request = Request::from_parts(self.head.clone(), self.body.lend());
        let client = self.clients.to(flight.endpoint(), service, &mut request).map_err(HttpError::from)?;
        let answer = client.oneshot(request).instrument(reason.span(service, &picked));

        let left = self.left();
        let one = retry(&self.routed).and_then(|retry| retry.per_try_timeout);
        let one = one.filter(|one| left.is_none_or(|left| *one < left));
        // The time left for the response to start, and the timeout that it derives from.
        let time = one.map(|one| (one, one)).or(left.zip(self.limit));
        let answer = match time {
            None => answer.await,
            Some((time, limit)) => match timeout(time, answer).await {
                Ok(answer) => answer,
                Err(_) => {
                    flight.endpoint().transport().look_again();
                    flight.finish(Outcome::Failure, false, None);
                    let error = HttpError::Timeout { address, limit };
                    return Err(Failed { error, untouched: None, repeatable: one.is_some() });
                }
            },
        };
        match answer {
            Ok(response) => {
                let (mut head, body) = response.into_parts();
                head.extensions.insert(picked);
                let guard = Guard::new(flight, head.status, self.left().zip(self.limit));
                Ok(Response::from_parts(head, CountedBody::new(body, guard)))
            }
            Err(source) => Err(self.failed(flight, source.into())),
        }
    }

    /// Records and classifies an error from the inner client.
    fn failed(&self, flight: InFlight<Probe>, source: BoxError) -> Failed {
        let endpoint = Arc::clone(flight.endpoint());
        if self.body.is_broken() {
            flight.forget();
        } else {
            flight.finish(Outcome::Failure, false, None);
            if is_disconnected(&source) {
                // The endpoint may be dead, so withdraw it until a probe succeeds.
                self.routed.cluster.balancer.withdraw(&endpoint, Instant::now(), |_| false);
            }
            endpoint.transport().look_again();
        }
        let address = endpoint.address();
        // A second connect failure at the same endpoint may be permanent, such as an untrusted certificate.
        let is_first_there = self.tried.iter().filter(|tried| **tried == address).count() == 1;
        let untouched = match is_first_there && is_unconnected(&source) {
            true => Some(Untouched::Unsent),
            false => is_unprocessed(&source).then_some(Untouched::Refused),
        };
        Failed { error: HttpError::Client { address, source }, untouched, repeatable: true }
    }
}

/// Picks an endpoint, waiting for one if the error is transient and the pending request limit allows it.
async fn pick(service: &Arc<str>, cluster: &Cluster<Probe>, info: &RequestInfo<'_>) -> Result<Pick<Probe>, HttpError> {
    let picked = match cluster.balancer.pick(info) {
        Err(why) if why.may_pass() => {
            let full = |limit| HttpError::Pending { service: Arc::clone(service), limit };
            let _waits = cluster.wait().map_err(full)?;
            cluster.balancer.ready(info).await
        }
        picked => picked,
    };
    picked.map_err(|source| HttpError::NoEndpoint { service: Arc::clone(service), source })
}
