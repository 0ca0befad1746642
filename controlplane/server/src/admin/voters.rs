//! HTTP handlers for the Raft voters. Only `POST /api/v1/voters` changes them; a new topology or disk does not.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use portolan_core::policy::Refusal;
use portolan_core::policy::voters::{marked, trouble};
use portolan_federation::policy::VotersChanged;

use super::Admin;
use super::model::Voters;
use super::policy::Author;

pub(super) fn router(admin: Arc<Admin>) -> Router {
    Router::new().route("/api/v1/voters", get(show).post(as_topology)).with_state(admin)
}

async fn show(State(admin): State<Arc<Admin>>) -> Json<Voters> {
    let status = admin.policy.raft().standing().borrow().clone();
    let topology = admin.topology.borrow().clone();
    let trouble = trouble(&status, &admin.policy.raft().progress(), &topology);
    Json(Voters { voters: status.voters, marked: marked(&topology), trouble })
}

async fn as_topology(State(admin): State<Arc<Admin>>, Author(writer): Author) -> Result<Json<VotersChanged>, Refusal> {
    admin.policy.set_voters_from_topology(&writer).await.map(Json)
}
