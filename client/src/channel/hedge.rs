//! Opt-in hedging: a second attempt runs in parallel with a slow first one, and the first good response wins.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::RecvStream;
use http::{Request, Response};
use tokio::time::sleep;
use tracing::Instrument as _;

use super::call::Call;
use super::error;
use super::exchange::{Attempt, Failed, Terms, exchange, trailers_only};
use super::upload::Upload;
use crate::connection::Cause;
use crate::routing::Passed;

/// The hedging policy: whether and when a call gets a second, parallel attempt at another endpoint.
///
/// Both attempts may execute, so hedge only idempotent calls. Hedged attempts draw on the cluster's retry budget. The
/// first successful response wins. The other attempt is cancelled and counts as neither success nor failure. A call is
/// not hedged if its request exceeds 64 KiB or is incomplete when the call starts, as in client streaming.
///
/// ```
/// # use std::time::Duration;
/// # use portolan_client::channel::{Hedge, RequestHints};
/// let mut request = tonic::Request::new(());
/// let hedge = Some(Hedge::After(Duration::from_millis(50))); // for example, the p95 latency
/// request.extensions_mut().insert(RequestHints { hedge, ..RequestHints::default() });
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Hedge {
    /// Do not hedge.
    #[default]
    Never,
    /// Start a second attempt if the first has no response after this delay, or fails earlier because of its endpoint.
    After(Duration),
}

impl Call {
    /// Waits for response headers from this attempt or, if hedging applies, from a parallel one.
    pub(super) async fn answer(&mut self, attempt: Attempt) -> Done {
        match self.hedge {
            Hedge::After(delay) if !self.hedged => match self.upload.as_mut().and_then(Upload::whole) {
                Some(body) => self.hedged(attempt, delay, body).await,
                None => self.attempt(attempt).await,
            },
            _ => self.attempt(attempt).await,
        }
    }

    async fn hedged(&mut self, first: Attempt, delay: Duration, body: Vec<Bytes>) -> Done {
        let (core, cluster) = (Arc::clone(&self.core), Arc::clone(&self.routed.cluster));
        let (service, cluster) = (&*core.upstream.service, &*cluster);
        let terms = Terms { service, cluster, deadline: self.deadline, limit: self.limit() };
        let span = self.span(&first);
        let mut first = pin!(alone(first, self.request(), body.clone(), terms).instrument(span));
        let failed = tokio::select! {
            biased;
            // An attempt that no server processed gets a transparent retry instead of a hedge.
            done = &mut first => match done {
                Err(failed) if failed.untouched.is_some_and(|why| self.retries.is_free(why)) => return Err(failed),
                done if !is_the_endpoints_fault(&done) => return done,
                failed => Some(failed),
            },
            () = sleep(delay) => None,
        };
        let Some((second, _paid)) = self.second() else {
            return match failed {
                Some(failed) => failed,
                None => first.await,
            };
        };
        let span = self.span(&second);
        let mut second = pin!(alone(second, self.request(), body, terms).instrument(span));
        if let Some(failed) = failed {
            useful(failed);
            return second.await;
        }
        tokio::select! {
            biased;
            done = &mut first => match useful(done) {
                Some(done) => done,
                None => second.await,
            },
            done = &mut second => match useful(done) {
                Some(done) => done,
                None => first.await,
            },
        }
    }

    /// Starts an attempt at an untried endpoint, if one is picked and the cluster's retry limit and budget allow it.
    fn second(&mut self) -> Option<(Attempt, Passed)> {
        let cluster = Arc::clone(&self.routed.cluster);
        let pick = cluster.balancer.pick(&self.info()).ok()?;
        if self.tried.contains(&pick.endpoint().address()) {
            return None;
        }
        let paid = cluster.retry()?;
        if !cluster.budget.spend() {
            return None;
        }
        self.hedged = true;
        Some((self.begin(pick, Cause::Hedge), paid))
    }
}

/// Runs an attempt with its own copy of the request body.
async fn alone(attempt: Attempt, request: Request<()>, body: Vec<Bytes>, terms: Terms<'_>) -> Done {
    let mut upload = Upload::of(body);
    let answered = exchange(attempt, request, &mut upload, terms).await?;
    Ok(answered.sending(Some(upload).filter(|upload| !upload.is_done())))
}

type Done = Result<(Response<RecvStream>, Attempt), Failed>;

/// Whether another endpoint might succeed. A failure that is not repeatable is attributed to the caller.
fn is_the_endpoints_fault(done: &Done) -> bool {
    match done {
        Ok((response, _)) => trailers_only(response).is_some_and(error::is_the_endpoints_fault),
        Err(failed) => failed.repeatable,
    }
}

/// Returns an attempt's result, unless it is an endpoint failure, which is recorded and discarded.
fn useful(done: Done) -> Option<Done> {
    if !is_the_endpoints_fault(&done) {
        return Some(done);
    }
    if let Ok((response, attempt)) = done
        && let Some(code) = trailers_only(&response)
    {
        attempt.finish(code, response.headers());
    }
    None
}
