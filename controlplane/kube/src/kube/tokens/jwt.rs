//! Reads a service-account token, and checks its signature against the cluster's public keys. Pure.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::Value;

/// What a token claims. None of it is verified.
#[derive(Debug)]
pub(super) struct Claims {
    pub(super) subject: String,
    pub(super) audiences: Vec<String>,
    pub(super) expires: Timestamp,
    pub(super) node: Option<String>,
}

impl Claims {
    /// `None`: it is not a JSON Web Token with a subject and an expiry time.
    pub(super) fn of(token: &str) -> Option<Self> {
        let [_, payload, _] = token.split('.').collect::<Vec<_>>()[..] else { return None };
        let claims: Value = serde_json::from_slice(&decode(payload)?).ok()?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let audiences = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
        Some(Self {
            subject: text(&claims["sub"])?,
            audiences: audiences.iter().filter_map(text).collect(),
            expires: Timestamp::from_second(claims["exp"].as_i64()?).ok()?,
            node: text(&claims["kubernetes.io"]["node"]["name"]),
        })
    }
}

/// A JSON Web Key Set (RFC 7517).
#[derive(Debug, Default, Deserialize)]
pub(super) struct Keys {
    keys: Vec<Key>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Key {
    alg: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

impl Keys {
    /// Whether one of the keys signed `token`. The key decides the algorithm; the token's header is not consulted.
    pub(super) fn signed(&self, token: &str) -> bool {
        let Some((message, signature)) = token.rsplit_once('.') else { return false };
        let Some(signature) = decode(signature) else { return false };
        self.keys.iter().any(|key| key.verify(message.as_bytes(), &signature).is_some())
    }
}

impl Key {
    fn verify(&self, message: &[u8], signature: &[u8]) -> Option<()> {
        let curve = match self.alg.as_str() {
            "RS256" => {
                let key = RsaPublicKeyComponents { n: decode(&self.n)?, e: decode(&self.e)? };
                return key.verify(&signature::RSA_PKCS1_2048_8192_SHA256, message, signature).ok();
            }
            "ES256" => &signature::ECDSA_P256_SHA256_FIXED,
            "ES384" => &signature::ECDSA_P384_SHA384_FIXED,
            _ => return None,
        };
        let uncompressed_point = [vec![4], decode(&self.x)?, decode(&self.y)?].concat();
        UnparsedPublicKey::new(curve, uncompressed_point).verify(message, signature).ok()
    }
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}
