//! HTTP handlers for local overrides. docs/reference/admin-api.md lists the routes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use clap::ValueEnum as _;
use portolan_core::overrides::{
    DEFAULT_DURATION, Effect, LocalOverride, MAX_ACTIVE, MAX_DURATION, MAX_REASON, Mechanism, Outcome, Override,
};
use portolan_core::policy::Refusal;
use portolan_federation::exchange::MAX_RECORD;
use portolan_topology::duration::DurationText;
use portolan_topology::names::ServiceId;
use portolan_topology::policy::Scope;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Admin;
use super::policy::Author;

pub(super) fn router(admin: Arc<Admin>) -> Router {
    Router::new()
        .route("/api/v1/overrides", get(list))
        .route("/api/v1/overrides/drains", post(drain))
        .route("/api/v1/overrides/drains/{scope}", delete(undrain))
        .route("/api/v1/overrides/suspensions/{mechanism}", post(suspend).delete(resume))
        .with_state(admin)
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct BeginOptions {
    dry_run: bool,
    duration: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct EndOptions {
    dry_run: bool,
    /// Selects the override for exactly these services, separated by commas.
    services: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Suspension {
    service: Option<ServiceId>,
    reason: String,
}

/// What a request changed, or would change.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Changed {
    dry_run: bool,
    change: &'static str,
    overrides: Vec<LocalOverride>,
    warnings: Vec<String>,
}

async fn list(State(admin): State<Arc<Admin>>) -> Json<Value> {
    Json(json!({"overrides": admin.overrides.list()}))
}

async fn drain(
    State(admin): State<Arc<Admin>>,
    Query(options): Query<BeginOptions>,
    Author(writer): Author,
    body: Bytes,
) -> Result<Json<Changed>, Refusal> {
    let active = admin.overrides.active().borrow().clone();
    let (spec, warnings) = admin.policy.local_drain(&body, writer.by, &active)?;
    admin.begin_override(spec, &options, warnings).await
}

async fn undrain(
    State(admin): State<Arc<Admin>>,
    Path(scope): Path<String>,
    Query(options): Query<EndOptions>,
) -> Result<Json<Changed>, Refusal> {
    let scope: Scope = scope.parse().map_err(Refusal::invalid)?;
    admin.end_overrides(&format!("local drain of {scope}"), |spec| spec.is_drain_of(&scope), &options).await
}

async fn suspend(
    State(admin): State<Arc<Admin>>,
    Path(mechanism): Path<String>,
    Query(options): Query<BeginOptions>,
    Author(writer): Author,
    body: Bytes,
) -> Result<Json<Changed>, Refusal> {
    let mechanism = parse_mechanism(&mechanism)?;
    let request = if body.is_empty() { Ok(Suspension::default()) } else { serde_json::from_slice(&body) };
    let Suspension { service, reason } =
        request.map_err(|error| Refusal::invalid(format!("the body is not a suspension in JSON: {error}")))?;
    admin.policy.require_services(service.as_slice())?;
    let spec = Override::suspension(mechanism, service, &reason, writer.by);
    admin.begin_override(spec, &options, Vec::new()).await
}

async fn resume(
    State(admin): State<Arc<Admin>>,
    Path(mechanism): Path<String>,
    Query(options): Query<EndOptions>,
) -> Result<Json<Changed>, Refusal> {
    let mechanism = parse_mechanism(&mechanism)?;
    let matches = |spec: &Override| spec.effect == Effect::Suspension { mechanism };
    admin.end_overrides(&format!("suspension of {mechanism}"), matches, &options).await
}

impl Admin {
    /// The overrides in effect in this cluster.
    pub(super) fn own_overrides(&self) -> Vec<LocalOverride> {
        self.overrides.list().into_iter().filter(|listed| listed.cluster == self.cluster).collect()
    }

    async fn begin_override(
        &self,
        spec: Override,
        options: &BeginOptions,
        mut warnings: Vec<String>,
    ) -> Result<Json<Changed>, Refusal> {
        let duration = parse_duration(options.duration.as_deref())?;
        if spec.reason.chars().count() > MAX_REASON {
            return Err(Refusal::invalid(format!("the reason is longer than {MAX_REASON} characters")));
        }
        // Leave room for the remaining duration, which the gossiped record also carries.
        if serde_json::to_vec(&spec).map_err(Refusal::invalid)?.len() > MAX_RECORD - 100 {
            return Err(Refusal::invalid(
                "the override names too many services: split it, or apply it to all services",
            ));
        }
        let own = self.own_overrides();
        let replaces = own.iter().any(|old| old.spec.name == spec.name);
        if !replaces && own.len() >= MAX_ACTIVE {
            let error = format!("cluster {} has {MAX_ACTIVE} local overrides already; end one first", self.cluster);
            return Err(Refusal::conflict("TooManyOverrides", error));
        }
        if matches!(spec.effect, Effect::Drain { over, .. } if over.0 > duration) {
            warnings
                .push("the drain expires before all traffic has moved; shorten --over or lengthen --for".to_owned());
        }
        if !options.dry_run {
            warnings.extend(self.warnings(self.overrides.begin(spec.clone(), duration).await));
        }
        let listed = LocalOverride::new(self.cluster.clone(), spec, duration.as_secs());
        let change = if replaces { "replaced" } else { "created" };
        Ok(Json(Changed { dry_run: options.dry_run, change, overrides: vec![listed], warnings }))
    }

    /// Ends the overrides that `matches` and `options` select. `what` names them in an error.
    async fn end_overrides(
        &self,
        what: &str,
        matches: impl Fn(&Override) -> bool,
        options: &EndOptions,
    ) -> Result<Json<Changed>, Refusal> {
        let parse = |list: &str| list.split(',').map(str::parse).collect::<Result<BTreeSet<ServiceId>, _>>();
        let services = options.services.as_deref().map(parse).transpose().map_err(Refusal::invalid)?;
        let selected =
            |spec: &Override| matches(spec) && services.as_ref().is_none_or(|wanted| wanted.iter().eq(&spec.services));
        let (mut ended, others): (Vec<_>, Vec<_>) = self.own_overrides().into_iter().partition(|it| selected(&it.spec));
        if ended.is_empty() {
            let of = options.services.as_ref().map_or(String::new(), |services| format!(" for exactly {services}"));
            let others = Vec::from_iter(others.iter().map(|other| other.spec.to_string())).join(", ");
            let there =
                if others.is_empty() { "it has no overrides".to_owned() } else { format!("in effect: {others}") };
            return Err(Refusal::not_found(format!("cluster {} has no {what}{of}; {there}", self.cluster)));
        }
        let warnings = if options.dry_run { Vec::new() } else { self.warnings(self.overrides.end(selected).await) };
        ended.iter_mut().for_each(|ended| ended.expires_in_seconds = 0);
        Ok(Json(Changed { dry_run: options.dry_run, change: "ended", overrides: ended, warnings }))
    }

    fn warnings(&self, Outcome { unconfirmed, unsaved }: Outcome) -> Vec<String> {
        let unconfirmed = unconfirmed.into_iter().map(|replica| {
            format!(
                "replica {replica} has not confirmed the change; it applies it once it is reachable, unless it runs 0.1.0"
            )
        });
        let unsaved = unsaved.map(|error| {
            format!(
                "the change is in effect, but not on the disk of replica {}, so a restart may lose it: {error}",
                self.node
            )
        });
        unconfirmed.chain(unsaved).collect()
    }
}

fn parse_mechanism(text: &str) -> Result<Mechanism, Refusal> {
    Mechanism::from_str(text, false)
        .map_err(|_| Refusal::invalid(format!("unknown mechanism {text:?}; expected path-health or capacity-estimate")))
}

fn parse_duration(text: Option<&str>) -> Result<Duration, Refusal> {
    let Some(text) = text else { return Ok(DEFAULT_DURATION) };
    let DurationText(duration) = text.parse().map_err(|error| Refusal::invalid(format!("`duration`: {error}")))?;
    if !(Duration::from_secs(1)..=MAX_DURATION).contains(&duration) {
        let longest = DurationText(MAX_DURATION);
        return Err(Refusal::invalid(format!("a local override lasts from 1s to {longest}, not {text}")));
    }
    Ok(duration)
}
