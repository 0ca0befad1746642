//! `portolan what-if`: predicts the effect of a loss, a drain, a new policy or topology, or more demand.

pub(super) mod render;

use anyhow::{Context as _, anyhow};
use clap::{Args, ValueEnum};
use portolan_core::catalog::what_if::Scopes;
use portolan_core::catalog::what_if::model::{LostDemand, Outcome, Prediction, ServicePrediction};
use portolan_topology::document::decode;
use portolan_topology::names::ServiceId;
use serde::Deserialize as _;
use serde_json::{Map, Value, json};

use super::admin_client::{At, Parameters};
use super::format::{self, Format, Output};
use super::policy::read_input;
use super::{Failure, output};

pub(super) const PATH: &str = "/api/v1/what-if";

#[derive(Debug, Args)]
pub(super) struct WhatIf {
    /// Lose every endpoint in region=NAME, cluster=NAME or zone=NAME; repeatable. each-region, each-cluster and each-zone
    /// try one after another
    #[arg(long, value_name = "SCOPE")]
    lose: Vec<Scopes>,
    /// Drain a scope, written as for --lose; repeatable
    #[arg(long, value_name = "SCOPE")]
    drain: Vec<Scopes>,
    /// Apply the TrafficPolicies and Drains in this file; - is standard input
    #[arg(long, value_name = "FILE")]
    policy: Option<String>,
    /// Use this topology file; - is standard input
    #[arg(long, value_name = "FILE")]
    topology: Option<String>,
    /// Multiply all demand by a factor, such as 1.5x
    #[arg(long, value_name = "FACTOR", value_parser = factor)]
    demand: Option<f64>,
    /// What becomes of the calls of clients in a lost scope
    #[arg(long, value_name = "WHAT", value_enum, default_value_t, requires = "lose")]
    lost_demand: LostDemand,
    /// Evaluate only this service; repeatable. The output formats wide, json and yaml then show its traffic by source
    #[arg(long = "service", value_name = "SERVICE.NAMESPACE")]
    services: Vec<ServiceId>,
    /// Evaluate all calls as if they dialed this port [default: the ports that they dial]
    #[arg(long, value_name = "NUMBER")]
    port: Option<u16>,
    /// Exit with status 1 if any service meets this condition after the change; repeatable
    #[arg(long, value_name = "CONDITION", value_enum, value_delimiter = ',')]
    fail_on: Vec<Condition>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    at: At,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Condition {
    /// Some of its clients have no endpoints
    NoEndpoints,
    /// It has no endpoints, or a locality gets more calls than it can serve
    OverCapacity,
    /// Its outcome is anything but ok
    AboveTarget,
    /// It has demand, and its capacity is neither configured nor estimated
    UnknownCapacity,
    /// Its outcome is in doubt
    InDoubt,
}

impl Condition {
    fn is_met(self, service: &ServicePrediction) -> bool {
        match self {
            Self::NoEndpoints => service.after.outcome >= Outcome::NoEndpoints,
            Self::OverCapacity => service.after.outcome >= Outcome::OverCapacity,
            Self::AboveTarget => service.after.outcome >= Outcome::AboveTarget,
            Self::UnknownCapacity => service.after.demand > 0.0 && service.capacity_source.is_none(),
            Self::InDoubt => !service.doubts.is_empty(),
        }
    }
}

fn factor(text: &str) -> Result<f64, String> {
    let factor = text.strip_suffix('x').unwrap_or(text).parse::<f64>().ok();
    factor.filter(|it| it.is_finite() && *it > 0.0).ok_or_else(|| "expected a factor above 0, such as 1.5x".to_owned())
}

/// `items` separated by commas, if there are any.
pub(super) fn list(items: &[impl ToString]) -> Option<String> {
    (!items.is_empty()).then(|| Vec::from_iter(items.iter().map(ToString::to_string)).join(","))
}

pub(super) fn parse(answer: &Value, at: &At) -> anyhow::Result<Prediction> {
    Prediction::deserialize(answer).with_context(|| format!("{at}: this version of portolan cannot parse the response"))
}

impl WhatIf {
    pub(super) fn run(self) -> Result<(), Failure> {
        let parameters = Parameters::default()
            .with("lose", list(&self.lose))
            .with("drain", list(&self.drain))
            .with("demand", self.demand)
            .with("lostDemand", (self.lost_demand == LostDemand::Ends).then_some("ends"))
            .with("services", list(&self.services))
            .with("port", self.port)
            .flag("detail", !self.services.is_empty());
        let mut documents = Map::new();
        for (key, file) in [("policy", &self.policy), ("topology", &self.topology)] {
            if let Some((file, bytes)) = file.as_deref().map(read_input).transpose()? {
                documents.insert(key.to_owned(), json!({"file": file, "text": decode(file, &bytes)?}));
            }
        }
        let answer = self.at.post(PATH, parameters, Value::Object(documents).to_string())?;
        let prediction = parse(&answer, &self.at)?;
        output::print(&match self.output.format {
            Format::Json => format::json(&answer),
            Format::Yaml => format::yaml(&answer)?,
            Format::Table => render::prediction(&prediction, false),
            Format::Wide => render::prediction(&prediction, true),
        });
        let failures = prediction.cases.iter().filter_map(|case| {
            let failed = case.services.iter().filter(|service| self.fail_on.iter().any(|it| it.is_met(service)));
            Some(format!("\n  {}: {}", case.name, render::names(failed.map(|it| &it.service))?))
        });
        let failures: String = failures.collect();
        if failures.is_empty() { Ok(()) } else { Err(anyhow!("these services meet --fail-on:{failures}").into()) }
    }
}
