//! Drains by what they are for: `POST /api/v1/drains?dryRun=` with a Drain's `spec`, whose name is made from its scope
//! and services; `DELETE /api/v1/drains/SCOPE?dryRun=` ends every Drain of that scope, whatever its name.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::routing::{delete, post};
use axum::{Json, Router};

use super::Admin;
use crate::policy::{Refusal, WriteOptions, Writer, Written};

pub(super) fn router(admin: Arc<Admin>) -> Router {
    Router::new().route("/api/v1/drains", post(begin)).route("/api/v1/drains/{scope}", delete(end)).with_state(admin)
}

async fn begin(
    State(admin): State<Arc<Admin>>,
    Query(options): Query<WriteOptions>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<Written>, Refusal> {
    admin.policy.drain(&body, &options, Writer::of(&headers)).await.map(Json)
}

async fn end(
    State(admin): State<Arc<Admin>>,
    Path(scope): Path<String>,
    Query(options): Query<WriteOptions>,
    headers: HeaderMap,
) -> Result<Json<Written>, Refusal> {
    admin.policy.undrain(&scope, &options, Writer::of(&headers)).await.map(Json)
}
