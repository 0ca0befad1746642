//! The HTTP handler for what-if queries. docs/reference/admin-api.md lists the routes.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use portolan_core::catalog::what_if::model::LostDemand;
use portolan_core::catalog::what_if::{Context, Error, Question};
use portolan_core::incidents;
use portolan_core::policy::Refusal;
use portolan_core::policy::refusal::Class;
use portolan_federation::fleet::INCIDENTS;
use portolan_federation::simulation::spawn_blocking;
use portolan_topology::document::MAX_BYTES;
use portolan_topology::topology::FullTopology;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::Admin;

/// The largest allowed demand multiplier.
const MAX_DEMAND: f64 = 1000.0;

pub(super) fn router(admin: Arc<Admin>) -> Router {
    let handler = get(what_if).post(what_if).layer(DefaultBodyLimit::max(2 * MAX_BYTES));
    // Run one query at a time, so that what-if never takes more than one core from xDS.
    Router::new().route("/api/v1/what-if", handler).with_state((admin, Arc::new(Semaphore::new(1))))
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Options {
    lose: String,
    drain: String,
    demand: Option<f64>,
    lost_demand: LostDemand,
    services: String,
    port: Option<u16>,
    detail: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Documents {
    policy: Option<Document>,
    topology: Option<Document>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    file: String,
    text: String,
}

async fn what_if(
    State((admin, turn)): State<(Arc<Admin>, Arc<Semaphore>)>,
    Query(options): Query<Options>,
    body: Bytes,
) -> Result<impl IntoResponse, Refusal> {
    let failed = |error: &dyn Display| Refusal::new(Class::Unavailable, "PredictionFailed", error);
    let permit = turn.acquire_owned().await.map_err(|error| failed(&error))?;
    let cancel = CancellationToken::new();
    // The handler is dropped when its client disconnects.
    let _guard = cancel.clone().drop_guard();
    let answer = spawn_blocking(move || {
        let _permit = permit;
        admin.predict(&options, &body, &cancel)
    });
    Ok(([(CONTENT_TYPE, "application/json")], answer.await.map_err(|error| failed(&error))??))
}

impl Admin {
    /// The prediction as JSON.
    fn predict(&self, options: &Options, body: &[u8], cancel: &CancellationToken) -> Result<Vec<u8>, Refusal> {
        if let Some(factor) = options.demand.filter(|factor| !(*factor > 0.0 && *factor <= MAX_DEMAND)) {
            let error = format!("the demand factor must be above 0 and at most {MAX_DEMAND}, not {factor}");
            return Err(Refusal::invalid(error));
        }
        let mut question = Question {
            lose: list(&options.lose)?,
            drain: list(&options.drain)?,
            demand: options.demand,
            lost_demand: options.lost_demand,
            services: list(&options.services)?,
            port: options.port,
            detail: options.detail,
            ..Question::default()
        };
        self.policy.require_services(&question.services)?;
        let documents = if body.is_empty() { Ok(Documents::default()) } else { serde_json::from_slice(body) };
        let documents = documents.map_err(|error| Refusal::invalid(format!("the body is invalid: {error}")))?;
        if let Some(Document { file, text }) = &documents.topology {
            question.topology = Some(Arc::new(FullTopology::parse(file, text)?.0));
        }
        let mut notes = Vec::new();
        if let Some(Document { file, text }) = &documents.policy {
            let topology =
                question.topology.as_ref().map_or_else(|| self.topology.borrow().clone(), |it| it.base.clone());
            let policy;
            (policy, notes) = self.policy.preview(file, text, &topology)?;
            question.policy = Some(Arc::new(policy));
        }
        // The releases that gossip no incidents report no names either.
        let not_upgraded = self.federation.fleet().borrow().lacking(INCIDENTS);
        let reconnecting = self.catalog.with_inputs(|inputs| self.reconnection.clusters(&self.cluster, &inputs.remote));
        let context =
            Context { incidents: self.all_incidents(), not_upgraded, reconnecting, ..self.policy.what_if_context() };
        let mut prediction = self.catalog.what_if(&question, &context, || cancel.is_cancelled()).map_err(refusal)?;
        let doubts = self.catalog.with_inputs(|inputs| incidents::doubts(self.federation.exchange(), &inputs.remote));
        prediction.assumptions.extend(notes.into_iter().chain(doubts.map(|(_, doubt)| format!("Cluster {doubt}."))));
        serde_json::to_vec(&prediction).map_err(Refusal::invalid)
    }
}

/// Parses a comma-separated list.
fn list<T: FromStr<Err: Display>>(text: &str) -> Result<Vec<T>, Refusal> {
    text.split_terminator(',').map(|item| item.parse().map_err(Refusal::invalid)).collect()
}

fn refusal(error: Error) -> Refusal {
    match error {
        Error::NotFound(_) => Refusal::not_found(error),
        Error::Invalid(_) | Error::Cancelled => Refusal::invalid(error),
    }
}
