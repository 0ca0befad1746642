//! `/api/v1/events`: the history of traffic shifts and their causes.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query as Parameters, State};
use axum::routing::get;
use axum::{Json, Router};
use portolan_core::policy::Refusal;
use portolan_federation::clock;
use portolan_topology::duration::DurationText;
use portolan_topology::names::ServiceId;
use serde::Deserialize;
use tokio::time::{Instant, timeout_at};

use super::Admin;
use crate::events::Filter;
use crate::events::model::Events;

const DEFAULT_LIMIT: usize = 1_000;
/// The longest long poll. It is below the timeouts of the CLI and of common proxies.
const MAX_WAIT: Duration = Duration::from_secs(25);

pub(super) fn router(admin: Arc<Admin>) -> Router {
    Router::new().route("/api/v1/events", get(events)).with_state(admin)
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Selection {
    service: Option<String>,
    since: Option<String>,
    after: Option<u64>,
    limit: Option<usize>,
    wait: Option<String>,
}

fn duration(name: &str, text: Option<&str>) -> Result<Option<Duration>, Refusal> {
    let parsed = text.map(|text| text.parse::<DurationText>().map(|parsed| parsed.0));
    parsed.transpose().map_err(|error| Refusal::invalid(format!("`{name}`: {error}")))
}

async fn events(
    State(admin): State<Arc<Admin>>,
    Parameters(Selection { service, since, after, limit, wait }): Parameters<Selection>,
) -> Result<Json<Events>, Refusal> {
    let deadline = Instant::now() + duration("wait", wait.as_deref())?.unwrap_or_default().min(MAX_WAIT);
    let mut filter = Filter {
        // A `--follow` request skips the name check, which would fail after a restart until the services are known.
        service: service.map(|name| resolve(&admin, &name, after.is_none())).transpose()?,
        since: duration("since", since.as_deref())?.and_then(|since| clock::now().checked_sub(since).ok()),
        after: after.unwrap_or(0),
    };
    let mut history = admin.events.clone();
    loop {
        let (cursor, (events, truncated)) = {
            let history = history.borrow_and_update();
            (history.cursor().max(filter.after), history.query(&filter, limit.unwrap_or(DEFAULT_LIMIT)))
        };
        if !events.is_empty() || !matches!(timeout_at(deadline, history.changed()).await, Ok(Ok(()))) {
            let (cluster, node) = (admin.cluster.clone(), admin.node.clone());
            return Ok(Json(Events { cluster, node, cursor, truncated, events }));
        }
        filter.after = cursor;
    }
}

/// Resolves `name` to a service. With `check`, the service must exist or appear in the history.
fn resolve(admin: &Admin, name: &str, check: bool) -> Result<ServiceId, Refusal> {
    let query = admin.own_query(name)?;
    if check && admin.catalog.endpoints(&query).is_none() && !admin.events.borrow().mentions(&query.service) {
        return Err(admin.unknown_service(name, &query));
    }
    Ok(query.service)
}
