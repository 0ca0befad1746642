//! Scenario files: the faults to inject into a federation, and the expectations to check.
//!
//! A file is validated against the topology that it runs on, and every error is reported with its position. This module
//! does no I/O. `docs/reference/scenario.md` lists the fields.

pub mod builtin;
mod check;
mod claim;
mod document;
mod expectations;
mod experiment;
mod fault;
mod job;
mod model;
mod needs;
mod policies;
mod roles;
mod route;

#[cfg(test)]
mod tests;

use portolan_topology::diagnostic::{Diagnostics, Source, Span};
use portolan_topology::document::{self as documents, Fields};
use portolan_topology::topology::{FullTopology, Topology};

pub(crate) use claim::Claim;
pub(crate) use document::{Networks, Part};
pub use experiment::Experiment;
pub(crate) use experiment::{Change, Check, ClientGroup, Demand, Event, Goal, ServiceSpec, Success, localities};
pub(crate) use fault::{Effect, Fault, Impairment};
pub(crate) use job::Job;
pub use model::{Action, Between, Clients, Expectation, Scenario, Service, Step, Target, Wanted};
pub(crate) use route::Route;

use crate::clients::Kind;

/// The supported `apiVersion` of scenario files.
pub const API_VERSION: &str = "portolan.dev/v1alpha1";

/// The `kind` of scenario files.
const KIND: &str = "Scenario";

/// The minimum number of calls that an expectation must cover.
pub const FEWEST_CALLS: usize = 1_000;

/// The minimum number of calls that an expectation about shares must cover.
pub const FEWEST_CALLS_BEHIND_A_SHARE: usize = 5_000;

/// The minimum number of calls behind shares that must be within `tolerance_points`. Chance falls with its square root.
pub(crate) fn fewest_calls_within(tolerance_points: f64) -> usize {
    let calls = FEWEST_CALLS_BEHIND_A_SHARE as f64 * (3.0 / tolerance_points).powi(2);
    (calls as usize).clamp(FEWEST_CALLS, FEWEST_CALLS_BEHIND_A_SHARE)
}

/// The topology file that a scenario names, as written there.
pub fn topology_path(file: &str, text: &str) -> Result<Option<String>, Diagnostics> {
    let document = documents::parse_one(file, text)?;
    if let Some(other) = document.text_at(&["kind"]).filter(|kind| kind.value != KIND) {
        let mut report = document.report();
        report.error(other.span, format!("the file's kind is {}", other.value)).expected(format!("a {KIND}"));
        report.finish()?;
    }
    Ok(document.text_at(&["spec", "topology"]).map(|path| path.value.to_owned()))
}

/// Reads and checks a scenario for `topology`. It refuses a file that only an [`Experiment`] can express.
pub fn parse(file: &str, text: &str, topology: &Topology) -> Result<Scenario, Diagnostics> {
    Experiment::parse(file, text, topology)?.into_scenario().ok_or_else(|| {
        let message = "the scenario uses fields that a `Scenario` cannot hold; read it with `Experiment::parse`";
        Source::new(file, text).refuse(Span::default(), message)
    })
}

impl Experiment {
    /// Reads and checks any scenario file for `topology`.
    pub fn parse(file: &str, text: &str, topology: &Topology) -> Result<Self, Diagnostics> {
        Self::parse_for(file, text, topology, &[])
    }

    /// Like [`Self::parse`], but a non-empty `kinds` overrides the client kinds in the file.
    pub(crate) fn parse_for(file: &str, text: &str, topology: &Topology, kinds: &[Kind]) -> Result<Self, Diagnostics> {
        Self::read(file, text, topology, kinds, None)
    }

    /// Like [`Self::parse_for`], on another topology than the file's own. Rates are raised as far as the expectations need.
    pub(crate) fn fitted(file: &str, text: &str, topology: &FullTopology, kinds: &[Kind]) -> Result<Self, Diagnostics> {
        Self::read(file, text, topology, kinds, Some(&topology.boundaries))
    }

    fn read(
        file: &str,
        text: &str,
        topology: &Topology,
        kinds: &[Kind],
        fit: Option<&needs::Boundaries>,
    ) -> Result<Self, Diagnostics> {
        let document = documents::parse_one(file, text)?;
        let mut report = document.report();
        let scenario = document
            .read_into::<document::File>(Fields::Known, &mut report)
            .and_then(|file| check::check(&document, file, topology, kinds, fit, &mut report));
        report.finish()?;
        let unreadable = || Source::new(file, text).refuse(document.span(), "the scenario cannot be parsed");
        scenario.ok_or_else(unreadable)
    }
}
