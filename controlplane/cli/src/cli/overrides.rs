//! `portolan suspend` and `portolan resume`, and the output that they share with local drains.

use clap::Args;
use portolan_core::overrides::{LocalOverride, Mechanism};
use portolan_topology::duration::DurationText;
use portolan_topology::names::ServiceId;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::admin_client::{At, Parameters};
use super::format::{self, Format, Output};
use super::{Failure, output};

#[derive(Debug, Args)]
pub(super) struct Suspend {
    /// What to turn off
    #[arg(value_enum)]
    mechanism: Mechanism,
    /// Turn it off for this service only [default: all services]
    #[arg(long, value_name = "SERVICE.NAMESPACE")]
    service: Option<ServiceId>,
    /// How long it stays off, at most 168h [default: 1h]
    #[arg(long = "for", value_name = "DURATION")]
    duration: Option<DurationText>,
    /// Why it is turned off; shown by `status`
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    write: Write,
}

#[derive(Debug, Args)]
pub(super) struct Resume {
    /// What to turn back on
    #[arg(value_enum)]
    mechanism: Mechanism,
    /// End only the suspension for this service [default: all of the mechanism's suspensions]
    #[arg(long, value_name = "SERVICE.NAMESPACE")]
    service: Option<ServiceId>,
    #[command(flatten)]
    write: Write,
}

// The flags of a command that changes something. No doc comment: it would become the command's help.
#[derive(Debug, Args)]
pub(super) struct Write {
    /// Validate the change without writing it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) output: Output,
    #[command(flatten)]
    pub(super) at: At,
}

impl Write {
    pub(super) fn parameters(&self) -> Parameters {
        Parameters::default().flag("dryRun", self.dry_run)
    }

    /// Starts the override at `path`, below `/api/v1/overrides`.
    pub(super) fn begin(&self, path: &str, duration: Option<DurationText>, body: &Value) -> Result<(), Failure> {
        let parameters = self.parameters().with("duration", duration);
        self.print(&self.at.post(&format!("/api/v1/overrides/{path}"), parameters, body.to_string())?)
    }

    /// Ends the overrides at `path`, or only the one for exactly `services`.
    pub(super) fn end(&self, path: &str, services: &[ServiceId]) -> Result<(), Failure> {
        let services = Vec::from_iter(services.iter().map(ToString::to_string)).join(",");
        let parameters = self.parameters().with("services", Some(services).filter(|list| !list.is_empty()));
        self.print(&self.at.delete(&format!("/api/v1/overrides/{path}"), parameters)?)
    }

    fn print(&self, answer: &Value) -> Result<(), Failure> {
        match self.output.format {
            Format::Json => output::print(&format::json(answer)),
            Format::Yaml => output::print(&format::yaml(answer)?),
            Format::Table | Format::Wide => {
                let dry_run = if self.dry_run { " (dry run)" } else { "" };
                for listed in Vec::<LocalOverride>::deserialize(&answer["overrides"])? {
                    output::print(&match answer["change"].as_str().unwrap_or_default() {
                        "ended" => format!("ended{dry_run} in cluster {}: {}", listed.cluster, listed.spec),
                        change => format!("{change}{dry_run} in {listed}"),
                    });
                }
            }
        }
        for warning in answer["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            output::error(&format!("warning: {warning}"));
        }
        Ok(())
    }
}

impl Suspend {
    pub(super) fn run(self) -> Result<(), Failure> {
        let body = json!({"service": self.service, "reason": self.reason.unwrap_or_default()});
        self.write.begin(&format!("suspensions/{}", self.mechanism), self.duration, &body)
    }
}

impl Resume {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.write.end(&format!("suspensions/{}", self.mechanism), self.service.as_slice())
    }
}
