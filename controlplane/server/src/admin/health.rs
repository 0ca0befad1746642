//! `/livez`, `/readyz` and `/metrics`.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;

use super::Admin;

pub(crate) fn health_router(admin: Arc<Admin>) -> Router {
    // Probes never wait for a turn, and scrapes wait only for each other.
    super::offload::routes(Router::new().route("/metrics", get(super::metrics::serve)))
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .with_state(admin)
}

async fn livez(State(admin): State<Arc<Admin>>) -> (StatusCode, String) {
    let stalled = admin.liveness.stalled().into_iter();
    verdict(stalled.map(|(stage, time)| format!("stalled: {stage} has made no progress for {} s\n", time.as_secs())))
}

async fn readyz(State(admin): State<Arc<Admin>>) -> (StatusCode, String) {
    verdict(admin.readiness.left().iter().map(|task| format!("not ready: {task}\n")))
}

fn verdict(problems: impl Iterator<Item = String>) -> (StatusCode, String) {
    let problems: String = problems.collect();
    if problems.is_empty() { (StatusCode::OK, "ok\n".to_owned()) } else { (StatusCode::SERVICE_UNAVAILABLE, problems) }
}
