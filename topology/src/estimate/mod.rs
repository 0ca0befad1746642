//! The estimator: turns load reports and probes into path health and capacity estimates for one service port.

mod model;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use model::{
    ClientKind, Destination, Destinations, Evidence, Outcome, PathState, PathStatus, Probe, Sample, Source,
};

use crate::feedback::{Estimate, Limit, Modes};
use crate::names::Locality;
use crate::policy::EffectivePolicy;
use crate::topology::Topology;

/// How often [`Estimator::step`] should be called.
pub const STEP: Duration = Duration::from_millis(250);

/// The surroundings of one service port at one moment.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Context<'a> {
    /// The topology in effect.
    pub topology: &'a Topology,
    /// The port's policy.
    pub policy: &'a EffectivePolicy,
    /// What is enforced.
    pub modes: Modes,
    /// The source localities with subscribed clients, each once.
    pub sources: &'a [Source<'a>],
    /// The localities in their plans.
    pub destinations: &'a Destinations,
}

impl<'a> Context<'a> {
    /// A context in which everything is enforced.
    #[must_use]
    pub fn new(
        topology: &'a Topology,
        policy: &'a EffectivePolicy,
        sources: &'a [Source<'a>],
        destinations: &'a Destinations,
    ) -> Self {
        Self { topology, policy, modes: Modes::default(), sources, destinations }
    }
}

/// Path health and capacity estimates of one service port, for the clients of one cluster. Its serialized form holds what
/// must survive a restart.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Estimator {}

impl Estimator {
    /// Adds a load report. It takes effect at the next step.
    pub fn record(&mut self, _source: &Locality, _destination: &Locality, _sample: Sample) {}

    /// Evaluates the reports and probes so far.
    pub fn step(&mut self, _context: &Context<'_>, _now: Duration) -> Outcome {
        Outcome::default()
    }

    /// The limits to enforce, by source and destination.
    #[must_use]
    pub fn limits(&self) -> BTreeMap<Locality, BTreeMap<Locality, Limit>> {
        BTreeMap::new()
    }

    /// The capacity estimates. The caller passes them to the planner only if they are enforced.
    #[must_use]
    pub fn estimates(&self) -> BTreeMap<Locality, Estimate> {
        BTreeMap::new()
    }

    /// The paths that are not healthy.
    #[must_use]
    pub fn paths(&self, _now: Duration) -> Vec<PathStatus> {
        Vec::new()
    }

    /// The state that was read from disk or from another replica, on this process's clock.
    #[must_use]
    pub fn resumed(self, _now: Duration) -> Self {
        self
    }
}
