//! Runs one call: makes attempts until one gets a final response or no retry is allowed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use h2::RecvStream;
use http::header::{HeaderName, HeaderValue, TE, USER_AGENT};
use http::{HeaderMap, Request, Response, Uri, request};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status, body::Body};
use tracing::Instrument as _;

use super::exchange::{Attempt, Failed, Terms, exchange, trailers_only};
use super::upload::Upload;
use super::{CallObserver, Core, Hedge, Picked, RequestHints, ResponseBody, deadline, error};
use crate::balancer::{Pick, RequestInfo};
use crate::connection::{Cause, Slot};
use crate::routing::{Head, PATIENCE, Routed, RoutingError};
use crate::upstream::Upstream;
use crate::upstream::retries::Retries;
use crate::xds::model::Retry;

const PREVIOUS_ATTEMPTS: HeaderName = HeaderName::from_static("grpc-previous-rpc-attempts");
const PUSHBACK: HeaderName = HeaderName::from_static("grpc-retry-pushback-ms");
const AGENT: HeaderValue = HeaderValue::from_static(concat!("portolan-rust/", env!("CARGO_PKG_VERSION")));

pub(super) struct Call {
    pub(super) core: Arc<Core>,
    pub(super) routed: Routed<Slot>,
    head: request::Parts,
    pub(super) upload: Option<Upload>,
    pub(super) deadline: Option<Instant>,
    observer: Option<CallObserver>,
    hints: RequestHints,
    pub(super) hedge: Hedge,
    /// Whether the hedged attempt was already started.
    pub(super) hedged: bool,
    /// Endpoints that failed already.
    pub(super) tried: Vec<SocketAddr>,
    pub(super) attempts: u32,
    picked: Option<Picked>,
    pub(super) retries: Retries,
}

pub(super) async fn run(core: Arc<Core>, request: Request<Body>) -> Result<Response<ResponseBody>, Status> {
    let begun = Instant::now();
    let (mut head, body) = request.into_parts();
    let callers = deadline::callers(&head.headers);
    let routed = route(&core, &head, begun, callers.or(core.timeout)).await?;
    let allowed = deadline::shorter(callers, routed.timeout).or(core.timeout);
    let deadline = allowed.map(|allowed| begun + allowed);
    prepare(&mut head, &core)?;
    let observer = head.extensions.remove();
    let hints: RequestHints = head.extensions.remove().unwrap_or_default();
    let hedge = hints.hedge.unwrap_or(core.hedge);
    if hedge != Hedge::Never || retry(&core, &routed).is_some() {
        routed.cluster.budget.earn(routed.cluster.retry_percent());
    }
    let upload = Some(Upload::new(body));
    let mut call = Call {
        core,
        routed,
        head,
        upload,
        deadline,
        observer,
        hints,
        hedge,
        hedged: false,
        tried: Vec::new(),
        attempts: 0,
        picked: None,
        retries: Retries::default(),
    };
    match deadline {
        None => call.attempts().await,
        Some(at) => match timeout_at(at, call.attempts()).await {
            Ok(done) => done,
            Err(_) => Err(call.out_of_time()),
        },
    }
}

/// Routes the call. Waits for the target to resolve until the call's deadline, or for `PATIENCE` if it has none.
async fn route(
    core: &Core,
    head: &request::Parts,
    begun: Instant,
    allowed: Option<Duration>,
) -> Result<Routed<Slot>, Status> {
    let Upstream { service, router, .. } = &core.upstream;
    let seen = Head { method: &head.method, uri: &head.uri, headers: &head.headers };
    router.routed(&seen, begun + allowed.unwrap_or(PATIENCE)).await.map_err(|why| match why {
        RoutingError::Pick(why) if why.may_pass() && allowed.is_some() => error::too_late(service, Some(&why)),
        why => error::no_way(service, &why),
    })
}

/// HTTP/1 connection headers that HTTP/2 forbids. A caller that forwards requests may include them.
const OF_A_CONNECTION: [&str; 5] = ["connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"];

/// Prepares a request for sending: sets an absolute URI and the user agent, and removes headers that HTTP/2 forbids.
fn prepare(head: &mut request::Parts, core: &Core) -> Result<(), Status> {
    let mut uri = std::mem::take(&mut head.uri).into_parts();
    uri.scheme = Some(core.scheme.clone());
    uri.authority.get_or_insert_with(|| core.authority.clone());
    head.uri = Uri::from_parts(uri).map_err(|error| Status::internal(format!("invalid request URI: {error}")))?;
    head.version = http::Version::HTTP_2;
    head.headers.entry(USER_AGENT).or_insert(AGENT);
    for name in OF_A_CONNECTION {
        head.headers.remove(name);
    }
    head.headers.insert(TE, HeaderValue::from_static("trailers"));
    Ok(())
}

/// The route's retry policy, or else the channel's.
fn retry<'a>(core: &'a Core, routed: &'a Routed<Slot>) -> Option<&'a Retry> {
    routed.forward().and_then(|forward| forward.retry.as_ref()).or(core.retry.as_ref())
}

impl Call {
    async fn attempts(&mut self) -> Result<Response<ResponseBody>, Status> {
        let mut cause = Cause::First;
        loop {
            let attempt = self.pick(cause).await?;
            cause = Cause::Retry;
            let failed = match self.answer(attempt).await {
                Ok((response, attempt)) => {
                    let code = trailers_only(&response);
                    // Check replayability first, because an allowed retry is charged to the budget.
                    let wait = code.filter(|_| self.restart());
                    let wait = wait.and_then(|code| self.may_retry(code, response.headers()));
                    let Some(wait) = wait else {
                        return Ok(self.respond(response, attempt, code));
                    };
                    attempt.finish(code.unwrap_or(Code::Unknown), response.headers());
                    drop(response);
                    sleep(wait).await;
                    continue;
                }
                Err(failed) => failed,
            };
            if failed.untouched.is_some_and(|why| self.retries.untouched(why)) && self.restart() {
                cause = Cause::Untouched;
                continue;
            }
            if !failed.repeatable || !self.restart() {
                return Err(failed.status);
            }
            let wait = match failed.too_slow {
                true => self.wait(),
                false => self.may_retry(failed.status.code(), &HeaderMap::new()),
            };
            match wait {
                Some(wait) => sleep(wait).await,
                None => return Err(failed.status),
            }
        }
    }

    /// The request attributes that the strategy receives.
    pub(super) fn info(&self) -> RequestInfo<'_> {
        let RequestHints { hash, cost, prefix, .. } = &self.hints;
        let prefix = prefix.as_deref().unwrap_or_default();
        RequestInfo { hash: hash.or(self.routed.hash), cost: *cost, prefix, avoid: &self.tried }
    }

    async fn pick(&mut self, cause: Cause) -> Result<Attempt, Status> {
        let request = self.info();
        let (service, cluster) = (&self.core.upstream.service, &*self.routed.cluster);
        let picked = match cluster.balancer.pick(&request) {
            Err(why) if why.may_pass() => {
                let _waits = cluster.wait().map_err(|limit| error::too_many_wait(service, limit))?;
                cluster.balancer.ready(&request).await
            }
            picked => picked,
        };
        let pick = picked.map_err(|why| error::no_endpoint(service, &why))?;
        Ok(self.begin(pick, cause))
    }

    /// Starts an attempt at the picked endpoint.
    pub(super) fn begin(&mut self, pick: Pick<Slot>, cause: Cause) -> Attempt {
        self.attempts += 1;
        let (picked, reason) = self.core.upstream.begin(&pick, self.attempts, cause);
        if let Some(observer) = &self.observer {
            observer.notify(&picked);
        }
        self.tried.push(picked.address);
        self.picked = Some(picked.clone());
        Attempt::new(pick, picked, reason)
    }

    /// Runs the attempt until the response headers arrive.
    pub(super) async fn attempt(&mut self, attempt: Attempt) -> Result<(Response<RecvStream>, Attempt), Failed> {
        let span = self.span(&attempt);
        let (request, limit) = (self.request(), self.limit());
        let Some(upload) = &mut self.upload else {
            let status = Status::internal("the request body was already consumed");
            return Err(Failed { status, untouched: None, repeatable: false, too_slow: false });
        };
        let cluster = &*self.routed.cluster;
        let terms = Terms { service: &self.core.upstream.service, cluster, deadline: self.deadline, limit };
        let answered = exchange(attempt, request, upload, terms).instrument(span).await?;
        Ok(answered.sending(self.upload.take_if(|upload| !upload.is_done())))
    }

    /// The attempt's tracing span.
    pub(super) fn span(&self, attempt: &Attempt) -> tracing::Span {
        attempt.reason.span(&self.core.upstream.service, &attempt.picked)
    }

    /// The per-try timeout.
    pub(super) fn limit(&self) -> Option<Duration> {
        self.retry().and_then(|retry| retry.per_try_timeout)
    }

    pub(super) fn request(&self) -> Request<()> {
        let mut request = Request::new(());
        *request.method_mut() = self.head.method.clone();
        *request.uri_mut() = self.head.uri.clone();
        *request.version_mut() = self.head.version;
        *request.headers_mut() = self.head.headers.clone();
        if let Some(deadline) = self.deadline {
            let left = deadline.saturating_duration_since(Instant::now());
            request.headers_mut().insert(deadline::GRPC_TIMEOUT, deadline::format(left));
        }
        if self.attempts > 1 {
            request.headers_mut().insert(PREVIOUS_ATTEMPTS, HeaderValue::from(self.attempts - 1));
        }
        request
    }

    /// The retry policy in effect.
    fn retry(&self) -> Option<&Retry> {
        retry(&self.core, &self.routed)
    }

    fn restart(&mut self) -> bool {
        self.upload.as_mut().is_some_and(Upload::restart)
    }

    /// Returns the delay before a retry, or `None` if no retry is allowed.
    fn may_retry(&mut self, code: Code, headers: &HeaderMap) -> Option<Duration> {
        let retry = self.retry()?;
        if !retry.on.contains(&(code as i32)) || code == Code::Ok {
            return None;
        }
        let pushback = match headers.get(&PUSHBACK) {
            // A negative or malformed pushback means "do not retry".
            Some(pushback) => Some(Duration::from_millis(pushback.to_str().ok()?.parse().ok()?)),
            None => None,
        };
        let wait = self.wait()?;
        Some(pushback.unwrap_or(wait))
    }

    /// Returns the backoff for a retry without server pushback, or `None` if retries are exhausted.
    fn wait(&mut self) -> Option<Duration> {
        self.retries.wait(retry(&self.core, &self.routed)?, &self.routed.cluster)
    }

    fn respond(&self, response: Response<RecvStream>, attempt: Attempt, code: Option<Code>) -> Response<ResponseBody> {
        let (mut head, stream) = response.into_parts();
        head.extensions.insert(attempt.picked.clone());
        let attempt = match code {
            Some(code) => {
                attempt.finish(code, &head.headers);
                None
            }
            None => Some(attempt),
        };
        Response::from_parts(head, ResponseBody::new(stream, attempt, self.deadline))
    }

    fn out_of_time(&self) -> Status {
        let service = &self.core.upstream.service;
        match &self.picked {
            Some(picked) => error::no_answer(service, picked),
            None => error::too_late(service, self.routed.cluster.balancer.problem().as_ref()),
        }
    }
}
