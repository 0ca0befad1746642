//! Verifies service-account tokens with TokenReviews.
//!
//! While the API server is unreachable or too slow, earlier verdicts remain in effect, and other tokens are checked against
//! the cluster's signing keys. The kubelet cannot renew a token during an outage, so expiry is judged by the time of the last
//! contact.

#[allow(clippy::unwrap_used, reason = "test fixtures, where a panic fails the test")]
pub mod fixtures;
mod jwt;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec};
use kube::api::PostParams;
use kube::{Api, Client};
use parking_lot::Mutex;
use portolan_core::tasks;
use portolan_core::tokens::{ServiceAccount, TokenError, VerifyToken};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use self::jwt::{Claims, Keys};
use super::api::Causes;

/// How long a verdict is reused, and how often the signing keys are read.
const FRESH: Duration = Duration::from_secs(60);
/// How long a client waits for a review, including its time in the queue. Also the timeout of a request to the API
/// server, and how long reviews are suspended after a failure.
const PATIENCE: Duration = Duration::from_secs(3);
/// The limit on concurrent reviews. Tokens with a known signature have a separate pool, so that forged tokens cannot
/// delay real ones.
const REVIEWS: usize = 16;
const MAX_VERDICTS: usize = 50_000;

/// The result of a review. The outer error is an outage.
type Review = Result<Result<(), TokenError>, String>;

pub struct Verifier {
    client: Client,
    audience: String,
    /// For tokens without and with a known signature.
    reviews: [Semaphore; 2],
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    keys: Arc<Keys>,
    /// When the API server last answered.
    contact: Option<Timestamp>,
    /// The time and cause of the last failure to reach the API server.
    failure: Option<(Instant, String)>,
    verdicts: HashMap<String, (Instant, Result<(), TokenError>)>,
    /// The reviews that are queued or running, by token.
    pending: HashMap<String, watch::Sender<Option<Review>>>,
}

#[async_trait]
impl VerifyToken for Verifier {
    async fn owner(self: Arc<Self>, token: &str) -> Result<ServiceAccount, TokenError> {
        self.verify(token).await
    }
}

impl Verifier {
    /// Verifies tokens for `audience`, with a task that keeps the signing keys current.
    pub fn start(client: Client, audience: &str) -> Arc<Self> {
        let verifier = Arc::new(Self::new(client, audience.to_owned()));
        tasks::spawn("token signing keys", verifier.clone().maintain()).detach();
        verifier
    }

    fn new(client: Client, audience: String) -> Self {
        Self { client, audience, reviews: [(); 2].map(|()| Semaphore::new(REVIEWS)), state: Mutex::default() }
    }

    /// Keeps the signing keys current, and forgets old verdicts while the API server answers. Never returns.
    async fn maintain(self: Arc<Self>) {
        let mut warned = false;
        loop {
            let request = http::Request::get("/openid/v1/jwks").body(Vec::new()).expect("the path is valid");
            let answer = self.ask(self.client.request::<Keys>(request)).await;
            let pause = if answer.is_ok() { FRESH } else { PATIENCE };
            if let Ok(keys) = answer {
                let mut state = self.state.lock();
                state.verdicts.retain(|_, (at, _)| at.elapsed() < 2 * FRESH);
                match keys {
                    Ok(keys) => state.keys = Arc::new(keys),
                    Err(error) if !std::mem::replace(&mut warned, true) => tracing::warn!(
                        error,
                        "cannot read the token signing keys, so new clients will be refused while the API server is \
                         down: allow get on /openid/v1/jwks in RBAC"
                    ),
                    Err(_) => {}
                }
            }
            sleep(pause).await;
        }
    }

    async fn verify(self: &Arc<Self>, token: &str) -> Result<ServiceAccount, TokenError> {
        let invalid = TokenError::Invalid;
        let claims = Claims::of(token);
        let claims =
            claims.ok_or_else(|| invalid("it is not a JSON Web Token that expires; use a projected token".into()))?;
        if !claims.audiences.contains(&self.audience) {
            return Err(invalid(format!("it is for another audience; request it with `audience: {}`", self.audience)));
        }
        let owner = claims.subject.strip_prefix("system:serviceaccount:").and_then(|name| name.split_once(':'));
        let (namespace, name) = owner.ok_or_else(|| invalid("its subject is not a service account".into()))?;
        self.verdict(token, &claims).await?;
        Ok(ServiceAccount {
            namespace: namespace.into(),
            name: name.into(),
            node: claims.node,
            expires: claims.expires,
        })
    }

    async fn verdict(self: &Arc<Self>, token: &str, claims: &Claims) -> Result<(), TokenError> {
        let (earlier, keys) = {
            let state = self.state.lock();
            (state.verdicts.get(token).cloned(), state.keys.clone())
        };
        if let Some((at, verdict)) = &earlier
            && at.elapsed() < FRESH
            && claims.expires > Timestamp::now()
        {
            return verdict.clone();
        }
        let signed = keys.signed(token);
        let mut pending = self.join_review(token, &claims.subject, signed);
        // A timeout here affects only this client. Otherwise a queue of forged tokens could stop the reviews of real ones.
        let review =
            timeout(PATIENCE, pending.wait_for(Option::is_some)).await.ok().and_then(|done| done.ok()?.clone());
        match review.unwrap_or_else(|| Err(format!("no token review within {} s", PATIENCE.as_secs()))) {
            Ok(verdict) => verdict,
            Err(cause) => match earlier {
                _ if self.state.lock().contact.is_some_and(|contact| claims.expires <= contact) => {
                    Err(TokenError::Invalid(format!("it expired at {}", claims.expires)))
                }
                Some((_, verdict)) => verdict,
                None if signed => Ok(()),
                None => Err(TokenError::Unverifiable(format!("the API server is unreachable or slow: {cause}"))),
            },
        }
    }

    /// Subscribes to the pending review of `token`, and starts one if there is none.
    fn join_review(self: &Arc<Self>, token: &str, subject: &str, signed: bool) -> watch::Receiver<Option<Review>> {
        let mut state = self.state.lock();
        if let Some(pending) = state.pending.get(token) {
            return pending.subscribe();
        }
        let (result, receiver) = watch::channel(None);
        state.pending.insert(token.to_owned(), result.clone());
        tokio::spawn(self.clone().run_review(token.to_owned(), subject.to_owned(), signed, result));
        receiver
    }

    /// A review leaves the queue when no client waits for it. Once sent, it finishes, so that its verdict is kept.
    async fn run_review(
        self: Arc<Self>,
        token: String,
        subject: String,
        signed: bool,
        result: watch::Sender<Option<Review>>,
    ) {
        let _turn = loop {
            tokio::select! {
                biased;
                () = result.closed() => {
                    // Clients subscribe under this lock.
                    let mut state = self.state.lock();
                    if result.is_closed() {
                        state.pending.remove(&token);
                        return;
                    }
                }
                turn = self.reviews[usize::from(signed)].acquire() => break turn,
            }
        };
        let outage = self.state.lock().failure.clone().filter(|(at, _)| at.elapsed() < PATIENCE);
        let review = match outage {
            Some((_, cause)) => Err(cause),
            None => self.review(&token, &subject).await,
        };
        let mut state = self.state.lock();
        state.pending.remove(&token);
        if let Ok(verdict) = &review {
            let genuine = verdict.is_ok() || (signed && matches!(verdict, Err(TokenError::Invalid(_))));
            if genuine && (state.verdicts.contains_key(&token) || state.verdicts.len() < MAX_VERDICTS) {
                state.verdicts.insert(token, (Instant::now(), verdict.clone()));
            }
        }
        result.send_replace(Some(review));
    }

    async fn review(&self, token: &str, subject: &str) -> Review {
        let spec = TokenReviewSpec { token: token.to_owned().into(), audiences: Some(vec![self.audience.clone()]) };
        let (api, review) = (Api::all(self.client.clone()), TokenReview { spec, ..TokenReview::default() });
        let status = match self.ask(api.create(&PostParams::default(), &review)).await? {
            Ok(review) => review.status.unwrap_or_default(),
            Err(error) => {
                let why = format!("allow the control plane to create tokenreviews in RBAC ({error})");
                return Ok(Err(TokenError::Unverifiable(why)));
            }
        };
        let confirmed = status.authenticated == Some(true)
            && status.audiences.is_some_and(|audiences| audiences.contains(&self.audience))
            && status.user.and_then(|user| user.username).as_deref() == Some(subject);
        let why = || status.error.unwrap_or_else(|| "the API server does not accept it".to_owned());
        Ok(confirmed.then_some(()).ok_or_else(|| TokenError::Invalid(why())))
    }

    /// Makes a request. The outer error is an outage, and the inner one a refusal of the request itself.
    async fn ask<T>(&self, request: impl Future<Output = kube::Result<T>>) -> Result<Result<T, String>, String> {
        let answer = match timeout(PATIENCE, request).await {
            Ok(Ok(answer)) => Ok(Ok(answer)),
            Ok(Err(error)) => match &error {
                kube::Error::Api(status) if matches!(status.code, 400 | 403 | 404) => {
                    Ok(Err(Causes(&error).to_string()))
                }
                _ => Err(Causes(&error).to_string()),
            },
            Err(_) => Err(format!("no response within {} s", PATIENCE.as_secs())),
        };
        let mut state = self.state.lock();
        match &answer {
            Ok(_) => (state.contact, state.failure) = (Some(Timestamp::now()), None),
            Err(cause) => state.failure = Some((Instant::now(), cause.clone())),
        }
        answer
    }
}
