//! `portolan drill`: a failover test on the live federation. This file has the preflight checks and the output.

mod monitor;
mod report;
mod session;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use clap::Args;
use portolan_core::catalog::what_if::model::{Case, Outcome};
use portolan_core::policy::drain::drill::Start;
use portolan_server::drill::model::Status;
use portolan_topology::diagnostic::nearest;
use portolan_topology::duration::DurationText;
use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::policy::Scope;

use super::admin_client::{At, Parameters};
use super::format::{self, Format, Output};
use super::recovery::confirm;
use super::what_if::render::{self, names};
use super::{Failure, output, what_if};

const PATH: &str = "/api/v1/drill";

#[derive(Debug, Args)]
pub(super) struct Drill {
    /// What to drain: region=NAME, cluster=NAME or zone=NAME
    #[arg(value_name = "SCOPE")]
    scope: Scope,
    /// Drain only this service; repeatable
    #[arg(long = "service", value_name = "SERVICE.NAMESPACE")]
    services: Vec<ServiceId>,
    /// How long to drain, from 30s to 24h. The steps take the first half
    #[arg(long = "for", value_name = "DURATION", default_value = "10m", value_parser = duration)]
    duration: DurationText,
    /// The number of equal steps to 100%
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=10))]
    steps: u32,
    /// Abort if a service's error ratio in some cluster rises by more than this many percentage points
    #[arg(long, value_name = "PERCENT", default_value = "1%", value_parser = percentage)]
    abort_if_errors: f64,
    /// How long traffic takes to return, also after an abort
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    restore_over: DurationText,
    /// How long the drain lasts if this command cannot renew it, from 5s to 10m
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    lease: DurationText,
    /// Run without the load reports of this cluster, such as one that is down or runs 0.1.0; repeatable
    #[arg(long = "ignore-cluster", value_name = "NAME")]
    ignored: Vec<ClusterName>,
    /// Start even if a service is predicted to be over capacity, or has no other endpoints. Overload still aborts
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// The directory for report.html and report.json
    #[arg(long, value_name = "DIR", default_value = "report/drill")]
    report: PathBuf,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    at: At,
}

/// Half of the shortest drill is enough for one window of load reports after the last step.
fn duration(text: &str) -> Result<DurationText, String> {
    let duration: DurationText = text.parse().map_err(|error| format!("{error}"))?;
    let allowed = Duration::from_secs(30)..=Duration::from_secs(24 * 3_600);
    allowed.contains(&duration.0).then_some(duration).ok_or_else(|| "expected 30s to 24h".to_owned())
}

/// Parses a percentage into a fraction. The `%` is required, because 0.01 would be ambiguous.
fn percentage(text: &str) -> Result<f64, String> {
    let percent = text.strip_suffix('%').and_then(|number| number.parse::<f64>().ok());
    let percent = percent.filter(|percent| (0.0..=100.0).contains(percent));
    percent.map(|percent| percent / 100.0).ok_or_else(|| "expected 0% to 100%, such as 0.5%".to_owned())
}

impl Drill {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (predicted, plan) = self.prepare()?;
        if self.yes {
            output::prompt(&plan)?;
        } else {
            confirm(&plan)?;
        }
        let version = self.at.get("/api/v1/status", Parameters::default())?["version"].take();
        let unwritable = || format!("cannot write the report to {}", self.report.display());
        std::fs::create_dir_all(&self.report).with_context(unwritable)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let run = runtime.block_on(session::run(&self, &predicted))?;

        let report = report::Report::new(&self, &predicted, &run, version.as_str().unwrap_or_default());
        let json = serde_json::to_value(&report)?;
        output::print(&match self.output.format {
            Format::Json => format::json(&json),
            Format::Yaml => format::yaml(&json)?,
            Format::Table | Format::Wide => report.text(),
        });
        crate::report::write(&self.report, &format::json(&json), &report.page(&run)).with_context(unwritable)?;
        let _ = output::prompt(&format!("report: {}\n", self.report.join("report.html").display()));
        report.failure().map_or(Ok(()), |failure| Err(anyhow!(failure).into()))
    }

    fn start(&self) -> Start {
        let Self { scope, services, restore_over, lease, force, .. } = self;
        let (scope, services) = (scope.clone(), services.clone());
        Start { scope, services, restore_over: *restore_over, lease: *lease, force: *force }
    }

    /// The parameters of a what-if query for the drilled services.
    fn question(&self) -> Parameters {
        Parameters::default().with("services", what_if::list(&self.services))
    }

    /// Runs the read-only preflight checks. Returns the prediction, and the text to confirm.
    fn prepare(&self) -> anyhow::Result<(Case, String)> {
        let answer = self.at.post(what_if::PATH, self.question().with("drain", Some(&self.scope)), "")?;
        let mut prediction = what_if::parse(&answer, &self.at)?;
        let shown = render::prediction(&prediction, false);
        let case = prediction.cases.pop().context("the prediction is empty")?;
        self.at.post(PATH, Parameters::default().flag("dryRun", true), serde_json::to_vec(&self.start())?)?;

        let status: Status = serde_json::from_value(self.at.get(PATH, Parameters::default())?)?;
        let clusters = || status.clusters.iter().map(|it| it.cluster.as_str());
        if let Some(unknown) = self.ignored.iter().find(|name| !clusters().any(|known| known == name.as_str())) {
            let meant = nearest(unknown.as_str(), clusters()).map(|meant| format!("; did you mean `{meant}`?"));
            anyhow::bail!("the topology has no cluster `{unknown}`{}", meant.unwrap_or_default());
        }
        let harmed = case.services.iter().filter(|service| service.after.outcome >= Outcome::OverCapacity);
        let harmed = harmed.filter(|service| service.before.outcome < service.after.outcome && !self.force);
        if let Some(services) = names(harmed.map(|service| &service.service)) {
            let _ = output::prompt(&shown);
            anyhow::bail!("the drill would overload {services}; add pods, or use --force. Nothing was changed");
        }
        let Self { scope, duration, steps, abort_if_errors, lease, .. } = self;
        let services = names(&self.services).unwrap_or_else(|| "all services".to_owned());
        let staying = super::drain::immovable(&self.at, scope, &self.services)?;
        let staying = staying.map(|warning| format!("Warning: {warning}.\n")).unwrap_or_default();
        let plan = format!(
            "{shown}\n{staying}This drains {scope} for {duration} ({services}; steps: {steps}), for the clients of every cluster.\n\
             It aborts on {} more errors, on overload, on missing load reports and on Ctrl-C.\n\
             If this command is killed, the drain ends within {lease}.\n",
            monitor::percent(*abort_if_errors),
        );
        Ok((case, plan))
    }
}
