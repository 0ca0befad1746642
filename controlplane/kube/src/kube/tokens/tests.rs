//! The verifier against a scripted API server. The `kube` suite has the real one.

use std::sync::atomic::AtomicU16;
use std::sync::atomic::Ordering::Relaxed;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::future::join_all;
use kube::client::Body;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::*;

pub(crate) struct ApiServer {
    key: EcdsaKeyPair,
    /// The status of every response.
    pub(crate) status: AtomicU16,
    valid: Mutex<Vec<String>>,
    reviews: AtomicU16,
    /// The seconds that every response takes.
    delay: AtomicU16,
}

impl ApiServer {
    pub(crate) fn new() -> Arc<Self> {
        let key = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).unwrap();
        let key = EcdsaKeyPair::from_pkcs8(&ES256, key.as_ref(), &SystemRandom::new()).unwrap();
        Arc::new(Self { key, status: 200.into(), valid: Mutex::default(), reviews: 0.into(), delay: 0.into() })
    }

    /// A token of `shop/cart` on the Node `worker`.
    pub(crate) fn issue(&self, audience: &str, lifetime: i64) -> String {
        let claims = json!({
            "sub": "system:serviceaccount:shop:cart", "aud": [audience], "exp": Timestamp::now().as_second() + lifetime,
            "kubernetes.io": {"node": {"name": "worker"}},
        });
        let message = format!("e30.{}", URL_SAFE_NO_PAD.encode(claims.to_string()));
        let signature = self.key.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
        let token = format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature));
        self.valid.lock().extend((lifetime > 0).then(|| token.clone()));
        token
    }

    pub(crate) fn client(self: &Arc<Self>) -> Client {
        let server = self.clone();
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let server = server.clone();
            async move {
                if let seconds @ 1.. = server.delay.load(Relaxed) {
                    sleep(Duration::from_secs(seconds.into())).await;
                }
                let status = server.status.load(Relaxed);
                let request = serde_json::from_slice(&request.into_body().collect_bytes().await?).ok();
                let body =
                    if status == 200 { server.answer(request) } else { json!({"code": status, "message": "no"}) };
                let response = http::Response::builder().status(status).body(Body::from(body.to_string().into_bytes()));
                Ok::<_, kube::Error>(response.unwrap())
            }
        });
        Client::new(service, "portolan")
    }

    fn answer(&self, review: Option<Value>) -> Value {
        let Some(mut review) = review else {
            let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
            return json!({"keys": [{"alg": "ES256", "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y)}]});
        };
        self.reviews.fetch_add(1, Relaxed);
        review["status"] = if self.valid.lock().iter().any(|token| review["spec"]["token"] == **token) {
            let user = json!({"username": "system:serviceaccount:shop:cart"});
            json!({"authenticated": true, "audiences": review["spec"]["audiences"], "user": user})
        } else {
            json!({"error": "invalid bearer token"})
        };
        review
    }
}

async fn start() -> (Arc<ApiServer>, Arc<Verifier>) {
    let server = ApiServer::new();
    let verifier = Arc::new(Verifier::new(server.client(), "portolan".to_owned()));
    tokio::spawn(verifier.clone().maintain());
    sleep(Duration::from_secs(1)).await;
    (server, verifier)
}

async fn refusal(verifier: &Arc<Verifier>, token: &str) -> String {
    verifier.verify(token).await.unwrap_err().to_string()
}

#[tokio::test(start_paused = true)]
async fn a_token_is_reviewed_once_a_minute_and_each_refusal_names_its_cause() {
    let (server, verifier) = start().await;
    let token = server.issue("portolan", 3600);
    let account = verifier.verify(&token).await.unwrap();
    assert_eq!((&*account.namespace, &*account.name, account.node.as_deref()), ("shop", "cart", Some("worker")));
    assert_eq!(verifier.verify(&token).await, Ok(account));
    assert!(refusal(&verifier, "password").await.contains("not a JSON Web Token"));
    assert!(refusal(&verifier, &server.issue("vault", 3600)).await.contains("`audience: portolan`"));
    assert_eq!(server.reviews.load(Relaxed), 1);

    server.valid.lock().clear();
    sleep(FRESH).await;
    assert!(refusal(&verifier, &token).await.contains("refused: invalid bearer token"));
    server.status.store(403, Relaxed);
    assert!(refusal(&verifier, &server.issue("portolan", 600)).await.contains("create tokenreviews in RBAC"));
}

#[tokio::test(start_paused = true)]
async fn real_tokens_work_while_the_api_server_is_down_and_no_others() {
    let (server, verifier) = start().await;
    let revoked = server.issue("portolan", 3600);
    server.valid.lock().clear();
    verifier.verify(&revoked).await.unwrap_err();
    let verified = server.issue("portolan", 3601);
    verifier.verify(&verified).await.unwrap();

    server.status.store(503, Relaxed);
    sleep(10 * FRESH).await;
    verifier.verify(&verified).await.unwrap();
    verifier.verify(&server.issue("portolan", 3602)).await.expect("it is new, but its signature is valid");
    assert!(refusal(&verifier, &revoked).await.contains("invalid bearer token"));
    assert!(refusal(&verifier, &ApiServer::new().issue("portolan", 3600)).await.contains("API server is unreachable"));
    let expired = server.issue("portolan", -600);
    assert!(refusal(&verifier, &expired).await.contains("it expired at"));
    verifier.state.lock().contact = Some(Timestamp::now() - Duration::from_secs(900));
    verifier.verify(&expired).await.expect("it expired during the outage");
}

#[tokio::test(start_paused = true)]
async fn a_slow_api_server_delays_no_client_beyond_the_limit() {
    let (server, verifier) = start().await;
    let revoked = server.issue("portolan", 3000);
    server.valid.lock().clear();
    verifier.verify(&revoked).await.unwrap_err();
    sleep(FRESH).await;
    server.delay.store(1, Relaxed);
    let (forger, started) = (ApiServer::new(), Instant::now());
    let mut tokens: Vec<_> = (0..400).map(|n| server.issue("portolan", 3600 + n)).collect();
    tokens.extend((0..100).map(|n| forger.issue("portolan", 3600 + n)));
    tokens.extend([revoked, server.issue("portolan", -600)]);
    let calls = tokens.into_iter().map(|token| {
        let verifier = verifier.clone();
        tokio::spawn(async move { verifier.verify(&token).await })
    });
    let results: Vec<_> = join_all(calls).await.into_iter().map(Result::unwrap).collect();
    assert_eq!(started.elapsed(), PATIENCE);
    assert!(results[..400].iter().all(Result::is_ok) && results[400..].iter().all(Result::is_err));
    assert!(matches!(
        results[499..],
        [Err(TokenError::Unverifiable(_)), Err(TokenError::Invalid(_)), Err(TokenError::Invalid(_))]
    ));
    sleep(Duration::from_secs(2)).await;
    assert!(verifier.state.lock().pending.is_empty(), "abandoned reviews leave the queue");
}

#[tokio::test(start_paused = true)]
async fn concurrent_clients_share_one_review_even_if_the_first_leaves() {
    let (server, verifier) = start().await;
    server.delay.store(2, Relaxed);
    let token = server.issue("portolan", 3600);
    let first = timeout(Duration::from_secs(1), verifier.verify(&token));
    let (first, others) = tokio::join!(first, join_all((0..10).map(|_| verifier.verify(&token))));
    assert!(first.is_err() && others.iter().all(Result::is_ok));
    assert_eq!(server.reviews.load(Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_queue_of_forged_tokens_does_not_get_a_revoked_one_accepted() {
    let (server, verifier) = start().await;
    server.delay.store(2, Relaxed);
    let (revoked, forger) = (server.issue("portolan", 3600), ApiServer::new());
    server.valid.lock().clear();
    let forged: Vec<_> = (0..100).map(|n| forger.issue("portolan", 3600 + n)).collect();
    join_all(forged.iter().map(|token| verifier.verify(token))).await;
    assert!(refusal(&verifier, &revoked).await.contains("invalid bearer token"));
}

#[tokio::test(start_paused = true)]
async fn an_api_server_that_hangs_is_not_waited_for_again_at_once() {
    let (server, verifier) = start().await;
    server.delay.store(600, Relaxed);
    verifier.verify(&server.issue("portolan", 3600)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    let started = Instant::now();
    verifier.verify(&server.issue("portolan", 3601)).await.unwrap();
    assert_eq!(started.elapsed(), Duration::ZERO);
}
