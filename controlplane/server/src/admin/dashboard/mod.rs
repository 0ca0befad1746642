//! The read-only dashboard: its files, and the routes that summarize the federation for it.
//!
//! The files hold no data, so they need no token. Summaries whose cost grows with the federation are shared by all
//! viewers through a [`Cache`].

mod cache;
mod files;
mod incidents;
mod lists;
mod overview;
mod recorder;
mod traffic;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::routing::get;
use axum::{Json, Router};
use portolan_core::incidents::elsewhere;
use portolan_core::policy::Refusal;
use portolan_topology::plan::Plan;
use serde_json::{Value, json};

use self::cache::Cache;
use self::lists::{Row, Search};
pub(crate) use self::recorder::{Recorded, record};
use super::model::{Explained, Extended, PlanBasis};
use super::routes::{BackendShown, RuleShown};
use super::words::plan::{because, because_of_path, caveats, tier};
use super::words::status::incident;
use super::{Admin, api};

/// The minimum time for which a summary is cached. The page polls once a second.
const SUMMARY_AGE: Duration = Duration::from_millis(900);
/// The minimum time for which a list is cached.
const LIST_AGE: Duration = Duration::from_secs(3);
/// The most unhealthy paths on a service's page.
const MAX_PATHS: usize = 20;

struct Dashboard {
    admin: Arc<Admin>,
    overview: Cache<Value>,
    measured: Cache<Value>,
    planned: Cache<Value>,
    services: Cache<Vec<Row>>,
    clients: Cache<Vec<Row>>,
}

type Shared = State<Arc<Dashboard>>;
type Answer = Result<Json<Value>, Refusal>;

pub(super) fn router(admin: Arc<Admin>) -> Router {
    fn cache<T: Send + Sync + 'static>(admin: &Arc<Admin>, age: Duration, compute: fn(&Admin) -> T) -> Cache<T> {
        let admin = admin.clone();
        Cache::new(age, move || compute(&admin))
    }
    let dashboard = Dashboard {
        overview: cache(&admin, SUMMARY_AGE, overview::of),
        measured: cache(&admin, SUMMARY_AGE, traffic::of_federation),
        planned: cache(&admin, SUMMARY_AGE, traffic::planned),
        services: cache(&admin, LIST_AGE, |admin| {
            lists::services(&admin.services(), &admin.catalog.with_inputs(lists::failed_clusters))
        }),
        clients: cache(&admin, LIST_AGE, |admin| lists::clients(admin.clients())),
        admin,
    };
    Router::new()
        .route("/", get(files::index))
        .route("/assets/{name}", get(files::asset))
        .route("/api/v1/dashboard/overview", get(async |State(it): Shared| summary(&it.overview).await))
        .route("/api/v1/dashboard/measured", get(async |State(it): Shared| summary(&it.measured).await))
        .route("/api/v1/dashboard/planned", get(async |State(it): Shared| summary(&it.planned).await))
        .route("/api/v1/dashboard/services", get(async |State(it): Shared, search| page(&it.services, search).await))
        .route("/api/v1/dashboard/clients", get(async |State(it): Shared, search| page(&it.clients, search).await))
        .route("/api/v1/dashboard/explain/{service}", get(explain))
        .with_state(Arc::new(dashboard))
}

async fn summary(cache: &Cache<Value>) -> Answer {
    let (summary, age) = cache.get().await?;
    Ok(with_age(Value::clone(&summary), age))
}

async fn page(cache: &Cache<Vec<Row>>, Query(search): Query<Search>) -> Answer {
    let (rows, age) = cache.get().await?;
    Ok(with_age(lists::page(&rows, &search), age))
}

fn with_age(mut answer: Value, age: Duration) -> Json<Value> {
    answer["ageMs"] = json!(age.as_millis());
    Json(answer)
}

/// The plan or the routes, with the same wording as `portolan explain`, and the service's traffic.
async fn explain(State(dashboard): Shared, service: Path<String>, from: Query<api::Caller>) -> Answer {
    let admin = &dashboard.admin;
    let Json(Extended { base, extension }) = api::explain(State(admin.clone()), service, from).await?;
    let backend = |backend: &BackendShown| {
        json!({
            "share": backend.share,
            "service": backend.plan.as_ref().map(|plan| &plan.service),
            "about": backend.about(),
            "rows": backend.plan.as_ref().map(|plan| rows(plan, &PlanBasis::default())).unwrap_or_default(),
            "notes": backend.notes(),
        })
    };
    let rule =
        |it: &RuleShown| json!({"matches": it.matches, "backends": Vec::from_iter(it.backends.iter().map(backend))});
    let (loads, missing_replicas) = admin.questions.loads(&base.service).await;
    let own = admin.feedback.paths.borrow().clone();
    let own = own.iter().filter(|it| it.service == base.service).map(ToString::to_string);
    let others = admin.catalog.with_inputs(|inputs| elsewhere(admin.federation.exchange(), &inputs.remote)).into_iter();
    let others = others.filter(|it| it.service.as_ref().map_or(it.locality.is_some(), |it| *it == base.service));
    let troubles = Vec::from_iter(own.take(MAX_PATHS).chain(others.map(|it| incident(&it))));
    let is_routed = !extension.rules.is_empty();
    Ok(Json(json!({
        "port": base.port,
        "demand": extension.demand,
        "rows": rows(&base.plan, &extension),
        "rules": Vec::from_iter(extension.rules.iter().map(rule)),
        "flows": if is_routed { traffic::of_routes(admin, &base.service) } else { traffic::of_loads(&extension.loads) },
        "measured": traffic::measured(&loads)["flows"],
        "missingReplicas": missing_replicas,
        "troubles": troubles,
        "graphs": admin.recorded.graphs(&base.service),
        "notes": caveats(&Explained { routes: if is_routed { 0 } else { base.routes }, ..base.clone() }, &extension),
    })))
}

fn rows(plan: &Plan, basis: &PlanBasis) -> Vec<Value> {
    let rows = plan.by_tier().into_iter().map(|planned| {
        json!({
            "tier": tier(&planned.tier),
            "locality": planned.locality,
            "ready": planned.ready,
            "total": planned.total,
            "share": planned.share,
            "because": because_of_path(basis, &planned.locality, because(planned, plan)),
            "load": basis.loads.iter().find(|load| load.locality == planned.locality).map(|load| {
                json!({"rate": load.requests_per_second, "utilization": load.utilization, "capacitySource": load.capacity_source})
            }),
        })
    });
    rows.collect()
}
