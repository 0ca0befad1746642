//! `portolan drain` and `portolan undrain`: move traffic away from a region, cluster or zone, and back.

mod wait;

use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use portolan_core::catalog::what_if::model::Row;
use portolan_topology::duration::DurationText;
use portolan_topology::names::ServiceId;
use portolan_topology::policy::Scope;
use serde_json::{Map, Value, json};

use super::admin_client::{At, Parameters, request};
use super::overrides::Write;
use super::policy::written;
use super::what_if::render::names;
use super::{Failure, output, what_if};

/// How long a prediction may delay a drain.
const PREDICTION_LIMIT: Duration = Duration::from_secs(5);

/// Move traffic away from a region, cluster or zone
#[derive(Debug, Args)]
#[command(override_usage = "portolan drain [OPTIONS] --reason <TEXT> <SCOPE>
       portolan drain [OPTIONS] --local <SCOPE>")]
pub(super) struct Drain {
    /// The scope: region=NAME, cluster=NAME or zone=NAME
    #[arg(value_name = "SCOPE")]
    scope: Scope,
    /// Why it is drained; shown by `policy list -o wide`. Required unless the drain is local
    #[arg(long, value_name = "TEXT", required_unless_present = "local")]
    reason: Option<String>,
    /// Drain for this cluster's clients only. This needs no Raft quorum, expires, and is listed by `status`
    #[arg(long, conflicts_with_all = ["start_time", "end_time"])]
    local: bool,
    /// How long a local drain lasts, at most 168h [default: 1h]
    #[arg(long = "for", value_name = "DURATION", requires = "local", conflicts_with_all = ["start_time", "end_time"])]
    duration: Option<DurationText>,
    /// How long traffic takes to move away [default: 5m] [default with --local: 0s]
    #[arg(long, value_name = "DURATION")]
    over: Option<DurationText>,
    /// How long traffic takes to return after the drain ends [default: 10m]
    #[arg(long, value_name = "DURATION")]
    restore_over: Option<DurationText>,
    /// The percentage of its capacity to drain [default: 100]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    percent: Option<u32>,
    /// Drain only this service; repeatable
    #[arg(long = "service", value_name = "SERVICE.NAMESPACE")]
    services: Vec<ServiceId>,
    /// When the drain starts, such as 2026-12-01T02:00:00Z [default: now]
    #[arg(long, value_name = "TIME")]
    start_time: Option<Timestamp>,
    /// When the drain ends [default: at `undrain`]
    #[arg(long, value_name = "TIME")]
    end_time: Option<Timestamp>,
    /// Drain even if a service has no other ready endpoints
    #[arg(long)]
    force: bool,
    /// Wait until load reports show that the scope is drained
    #[arg(long, conflicts_with_all = ["local", "dry_run"])]
    wait: bool,
    /// Also stop waiting if only open calls remain, or some clients or clusters are not measured
    #[arg(long, requires = "wait")]
    accept_unknown: bool,
    /// How long to wait before failing. The drain stays in effect [default: 10m after the ramp ends]
    #[arg(long, value_name = "DURATION", requires = "wait")]
    timeout: Option<DurationText>,
    #[command(flatten)]
    write: Write,
}

/// End every drain of a region, cluster or zone
#[derive(Debug, Args)]
pub(super) struct Undrain {
    /// The scope: region=NAME, cluster=NAME or zone=NAME
    #[arg(value_name = "SCOPE")]
    scope: Scope,
    /// End this cluster's local drains of the scope instead
    #[arg(long)]
    local: bool,
    /// End only the local drain of exactly these services; repeatable
    #[arg(long = "service", value_name = "SERVICE.NAMESPACE", requires = "local")]
    services: Vec<ServiceId>,
    #[command(flatten)]
    write: Write,
}

impl Drain {
    pub(super) fn run(self) -> Result<(), Failure> {
        if self.local {
            return self.write.begin("drains", self.duration, &self.spec());
        }
        if let Some(warning) = immovable(&self.write.at, &self.scope, &self.services)? {
            output::error(&format!("warning: {warning}"));
        }
        let answer = self.write.at.post("/api/v1/drains", self.write.parameters(), self.spec().to_string())?;
        written(&answer, self.write.output.format)?;
        if self.wait {
            wait::until_drained(&self, &answer)?;
        }
        Ok(())
    }

    /// The Drain's `spec`, with only the fields that were given. The control plane applies the defaults.
    fn spec(&self) -> Value {
        let given: [(&str, Option<Value>); 9] = [
            ("scope", Some(json!(self.scope))),
            ("reason", self.reason.as_ref().map(|reason| json!(reason))),
            ("services", (!self.services.is_empty()).then(|| json!(self.services))),
            ("percent", self.percent.map(|percent| json!(percent))),
            ("over", self.over.map(|over| json!(over))),
            ("restoreOver", self.restore_over.map(|over| json!(over))),
            ("startTime", self.start_time.map(|time| json!(time))),
            ("endTime", self.end_time.map(|time| json!(time))),
            ("force", self.force.then_some(Value::Bool(true))),
        ];
        let given = given.into_iter().filter_map(|(field, value)| Some((field.to_owned(), value?)));
        Value::Object(given.collect::<Map<_, _>>())
    }
}

/// Names the services whose calls are predicted to stay in `scope`.
pub(super) fn immovable(at: &At, scope: &Scope, services: &[ServiceId]) -> anyhow::Result<Option<String>> {
    let stays =
        |rows: &[Row]| rows.iter().any(|row| scope.contains(&row.locality) && row.after.requests_per_second > 1e-3);
    // Errors are left to the write, which explains them.
    let predict = async |detail: bool| {
        let question = Parameters::default().with("drain", Some(scope)).with("services", what_if::list(services));
        let question = request(hyper::Method::GET, what_if::PATH, question.flag("detail", detail), Default::default());
        what_if::parse(&at.answered(question.ok()?).await.ok()?, at).ok()?.cases.pop()
    };
    let warning = async {
        predict(false).await.filter(|case| stays(&case.localities))?;
        let case = predict(true).await?;
        let staying = names(case.services.iter().filter(|it| stays(&it.localities)).map(|it| &it.service))?;
        Some(format!("calls to {staying} cannot leave {scope}; see `portolan what-if --drain {scope}`"))
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let warning = runtime.block_on(async { tokio::time::timeout(PREDICTION_LIMIT, warning).await });
    Ok(warning.unwrap_or_else(|_| Some("the prediction of calls that cannot move timed out".to_owned())))
}

impl Undrain {
    pub(super) fn run(self) -> Result<(), Failure> {
        if self.local {
            return self.write.end(&format!("drains/{}", self.scope), &self.services);
        }
        let path = format!("/api/v1/drains/{}", self.scope);
        let answer = self.write.at.delete(&path, self.write.parameters())?;
        written(&answer, self.write.output.format)
    }
}
