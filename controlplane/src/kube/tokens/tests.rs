//! The verifier against a scripted API server. The `kube` suite has the real one.

use std::sync::atomic::AtomicU16;
use std::sync::atomic::Ordering::Relaxed;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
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
}

impl ApiServer {
    pub(crate) fn new() -> Arc<Self> {
        let key = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).unwrap();
        let key = EcdsaKeyPair::from_pkcs8(&ES256, key.as_ref(), &SystemRandom::new()).unwrap();
        Arc::new(Self { key, status: 200.into(), valid: Mutex::default(), reviews: 0.into() })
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

async fn refusal(verifier: &Verifier, token: &str) -> String {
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
