//! HTTP handlers for policy objects and their history. docs/reference/admin-api.md lists the routes.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, FromRequestParts, Path, Query, State};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::routing::get;
use axum::{Json, Router};
use portolan_core::policy::{Refusal, WriteOptions, Writer, Written};
use portolan_federation::policy::model::{Change, PolicyChange};
use portolan_topology::document::MAX_BYTES;
use portolan_topology::policy::Owner;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Admin;
use super::access::TokenName;

/// User names are truncated to this many characters.
const LONGEST_USER: usize = 100;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ReadOptions {
    /// Reads through the leader, so that the result includes every acknowledged write.
    consistent: bool,
    kind: Option<String>,
    namespace: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct HistoryOptions {
    key: Option<String>,
}

pub(super) fn router(admin: Arc<Admin>) -> Router {
    // The same size limit as for policy files.
    let objects = get(list).post(apply).put(apply).layer(DefaultBodyLimit::max(MAX_BYTES));
    Router::new()
        .route("/api/v1/policies", objects)
        .route("/api/v1/policies/{*key}", get(one).delete(delete))
        .route("/api/v1/history", get(history))
        .with_state(admin)
}

async fn list(State(admin): State<Arc<Admin>>, Query(options): Query<ReadOptions>) -> Result<Json<Value>, Refusal> {
    let (revision, all) = admin.policy.read(options.consistent, |known| (known.set.revision, known.all())).await?;
    let wanted = |object: &Value| {
        let is = |field: &Value, wanted: &Option<String>| wanted.as_ref().is_none_or(|wanted| field == wanted.as_str());
        is(&object["kind"], &options.kind) && is(&object["metadata"]["namespace"], &options.namespace)
    };
    let items: Vec<Value> = all.into_iter().filter(wanted).collect();
    Ok(Json(json!({"revision": revision, "items": items})))
}

async fn one(
    State(admin): State<Arc<Admin>>,
    Path(key): Path<String>,
    Query(options): Query<ReadOptions>,
) -> Result<Json<Value>, Refusal> {
    let object = admin.policy.read(options.consistent, |known| known.one(&key)).await?;
    object.map(Json).ok_or_else(|| admin.policy.no_such(&key))
}

async fn apply(
    State(admin): State<Arc<Admin>>,
    Query(options): Query<WriteOptions>,
    Author(writer): Author,
    body: Bytes,
) -> Result<Json<Written>, Refusal> {
    admin.policy.apply(&body, &options, writer).await.map(Json)
}

async fn delete(
    State(admin): State<Arc<Admin>>,
    Path(key): Path<String>,
    Query(options): Query<WriteOptions>,
    Author(writer): Author,
) -> Result<Json<Written>, Refusal> {
    admin.policy.write(PolicyChange::Delete(vec![key]), &options, writer).await.map(Json)
}

async fn history(State(admin): State<Arc<Admin>>, Query(options): Query<HistoryOptions>) -> Json<Value> {
    let shown = |change: &Change| {
        let Change { revision, key, by, at, object, verified } = change;
        let object = object.as_ref().map(|object| object.to_json());
        let mut shown = json!({"revision": revision, "key": key, "by": by, "at": at, "object": object});
        if let Some(verified) = verified {
            shown["verified"] = json!(verified);
        }
        shown
    };
    let machine = admin.policy.raft().machine();
    let changes = machine.changes().filter(|change| options.key.as_ref().is_none_or(|key| change.key == *key));
    Json(json!({"changes": changes.map(shown).collect::<Vec<_>>()}))
}

/// Extracts the author of a write from a request.
pub(super) struct Author(pub(super) Writer);

impl<S: Sync> FromRequestParts<S> for Author {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let token = request.extensions.get().map(|TokenName(name)| name.clone());
        Ok(Self(Writer { owner: Owner::Admin, by: user(&request.headers), token }))
    }
}

/// The user name that the caller claims. It is not verified.
fn user(headers: &HeaderMap) -> String {
    let claimed = headers.get("x-portolan-user").and_then(|value| value.to_str().ok()).map(decoded).unwrap_or_default();
    // The name is printed in terminals, which interpret control characters.
    let name: String = claimed.trim().chars().filter(|letter| !letter.is_control()).take(LONGEST_USER).collect();
    if name.is_empty() { "unknown".to_owned() } else { name }
}

/// Decodes percent-encoded text. A `%` that starts no valid escape is kept.
fn decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let escape = part.split_at_checked(2);
        let escape = escape.and_then(|(digits, rest)| Some((u8::from_str_radix(digits, 16).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((b'%', part));
        bytes.push(byte);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_are_named_as_they_write_themselves() {
        for (sent, kept) in [
            ("ada", "ada"),
            ("J%C3%BCrgen%20M", "Jürgen M"),
            ("100%", "100%"),
            ("a%zz%41", "a%zzA"),
            ("a%0D%0A%1Bb", "ab"),
            ("%20", "unknown"),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("x-portolan-user", sent.parse().unwrap());
            assert_eq!(user(&headers), kept, "{sent}");
        }
    }
}
