//! Drains addressed by scope. `POST /api/v1/drains?dryRun=` takes a Drain's `spec` and derives the name from its scope
//! and services. `DELETE /api/v1/drains/SCOPE?dryRun=` ends every Drain of that scope, whatever its name.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::routing::{delete, post};
use axum::{Json, Router};
use portolan_core::policy::{Refusal, WriteOptions, Written};
use serde_json::{Value, json};

use super::Admin;
use super::policy::Author;

pub(super) fn router(admin: Arc<Admin>) -> Router {
    Router::new().route("/api/v1/drains", post(begin)).route("/api/v1/drains/{scope}", delete(end)).with_state(admin)
}

async fn begin(
    State(admin): State<Arc<Admin>>,
    Query(options): Query<WriteOptions>,
    Author(writer): Author,
    body: Bytes,
) -> Result<Json<Written>, Refusal> {
    admin.policy.drain(&body, &options, writer).await.map(Json)
}

async fn end(
    State(admin): State<Arc<Admin>>,
    Path(scope): Path<String>,
    Query(options): Query<WriteOptions>,
    Author(writer): Author,
) -> Result<Json<Value>, Refusal> {
    let ended = admin.policy.undrain(&scope, &options, writer).await;
    // Ending a Drain does not end a local drain of the same scope, so warn if there is one.
    let drains = |scope| admin.own_overrides().iter().any(|local| local.spec.is_drain_of(&scope));
    let note = scope.parse().is_ok_and(drains).then(|| {
        format!(
            "cluster {} has a local drain of {scope}; end it with `portolan undrain {scope} --local`",
            admin.cluster
        )
    });
    match (ended, note) {
        (Ok(written), note) => {
            let mut answer = json!(written);
            answer["warnings"].as_array_mut().into_iter().zip(note).for_each(|(all, note)| all.push(note.into()));
            Ok(Json(answer))
        }
        (Err(refusal), Some(note)) => Err(refusal.followed_by(&note)),
        (Err(refusal), None) => Err(refusal),
    }
}
