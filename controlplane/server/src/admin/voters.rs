//! HTTP handlers for the Raft voters. Only `POST /api/v1/voters` changes them; a new topology or disk does not.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use portolan_core::policy::Refusal;
use portolan_core::policy::voters::{marked, trouble};
use portolan_federation::policy::{Standing, VotersChanged};
use portolan_topology::topology::Topology;

use super::Admin;
use super::model::Voters;
use super::policy::Author;

pub(super) fn router(admin: Arc<Admin>) -> Router {
    Router::new().route("/api/v1/voters", get(show).post(as_topology)).with_state(admin)
}

impl Admin {
    /// While the Raft member is unreachable, this replica knows nothing about the voters.
    pub(super) fn policy_trouble(&self, status: &Standing, topology: &Topology) -> Option<String> {
        let is_known = self.federation.nodes().iter().all(|node| node.reachable || !node.seat);
        trouble(status, &self.federation.policy().progress(), topology).filter(|_| is_known)
    }
}

async fn show(State(admin): State<Arc<Admin>>) -> Json<Voters> {
    let status = admin.policy.raft().standing().borrow().clone();
    let topology = admin.topology.borrow().clone();
    let trouble = admin.policy_trouble(&status, &topology);
    Json(Voters { voters: status.voters, marked: marked(&topology), trouble })
}

async fn as_topology(State(admin): State<Arc<Admin>>, Author(writer): Author) -> Result<Json<VotersChanged>, Refusal> {
    admin.policy.set_voters_from_topology(&writer).await.map(Json)
}
