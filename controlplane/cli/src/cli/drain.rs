//! `portolan drain` and `portolan undrain`: move traffic away from a region, cluster or zone, and back.

use clap::Args;
use jiff::Timestamp;
use portolan_topology::duration::DurationText;
use portolan_topology::names::ServiceId;
use portolan_topology::policy::Scope;
use serde_json::{Map, Value, json};

use super::Failure;
use super::overrides::Write;
use super::policy::written;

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
        let answer = self.write.at.post("/api/v1/drains", self.write.parameters(), self.spec().to_string())?;
        written(&answer, self.write.output.format)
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
