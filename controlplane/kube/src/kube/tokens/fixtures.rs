//! A scripted API server that issues and reviews tokens.

use std::sync::atomic::AtomicU16;
use std::sync::atomic::Ordering::Relaxed;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube::client::Body;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::*;

pub struct ApiServer {
    key: EcdsaKeyPair,
    /// The status of every response.
    pub status: AtomicU16,
    pub(super) valid: Mutex<Vec<String>>,
    pub(super) reviews: AtomicU16,
    /// The seconds that every response takes.
    pub(super) delay: AtomicU16,
}

impl ApiServer {
    pub fn new() -> Arc<Self> {
        let key = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).unwrap();
        let key = EcdsaKeyPair::from_pkcs8(&ES256, key.as_ref(), &SystemRandom::new()).unwrap();
        Arc::new(Self { key, status: 200.into(), valid: Mutex::default(), reviews: 0.into(), delay: 0.into() })
    }

    /// A token of `shop/cart` on the Node `worker`.
    pub fn issue(&self, audience: &str, lifetime: i64) -> String {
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

    pub fn client(self: &Arc<Self>) -> Client {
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
