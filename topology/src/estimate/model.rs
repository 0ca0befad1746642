//! What the estimator takes and gives.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::parameters::TOTAL_FAILURE;
use crate::names::Locality;
use crate::plan::Plan;

/// The kinds of client. Each counts errors in its own way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum ClientKind {
    /// A stock gRPC library, or a client that is not recognized.
    #[default]
    Grpc,
    /// Envoy.
    Envoy,
    /// Portolan's Rust client.
    Portolan,
}

/// One client's load report for one path.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Sample {
    /// Identifies the client's report stream within the cluster.
    pub caller: u64,
    /// Identifies the client's identity, which any number of streams may share.
    pub identity: u64,
    /// How far the report is believed.
    pub trust: Trust,
    /// The kind of client.
    pub kind: ClientKind,
    /// Whether the client keeps calling a bad endpoint, unless a policy sets outlier detection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub never_ejects: bool,
    /// Whether the client has not accepted its current plan, so that its calls need not follow the shares.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
    /// The time that the report covers.
    pub interval: Duration,
    /// Calls started.
    pub issued: u64,
    /// Calls that succeeded.
    pub succeeded: u64,
    /// Calls that failed.
    pub failed: u64,
    /// Calls in progress at the end of the interval.
    pub in_progress: u64,
    /// The mean utilization that servers reported with their responses (ORCA); 1 is saturation.
    pub utilization: Option<f64>,
}

/// How far a [`Sample`] is believed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Trust {
    /// It counts as reported, and bounds no other.
    #[default]
    Unchecked,
    /// It counts as reported, and bounds others.
    Trusted,
    /// It counts within the range that the other identities report, if there are several or a trusted one.
    Bounded,
}

/// A source locality with subscribed clients, as the estimator needs to know it.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Source<'a> {
    /// The plan that its clients are served now, limits included.
    pub plan: &'a Plan,
    /// Whether one of its clients has an open report stream and has never reported a call to this port. A client that
    /// starts during an outage hangs in this state.
    pub silent: bool,
    /// Whether some of its clients are served a plan that leaves out a destination of this one.
    pub mixed: bool,
}

impl<'a> Source<'a> {
    /// The clients that are served `plan`.
    #[must_use]
    pub fn new(plan: &'a Plan) -> Self {
        Self { plan, silent: false, mixed: false }
    }
}

/// A destination locality, as the estimator needs to know it.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Destination {
    /// A hash of each ready endpoint's address. A rollout shows as a change of most of them.
    pub endpoints: BTreeSet<u64>,
    /// The sum of the ready endpoints' weights. It is 0 for gateways, whose endpoints are not the service's.
    pub weight: f64,
    /// Requests per second that other clusters are planned to send there.
    pub remote_load: f64,
    /// Whether its capacity estimate was learned from an overload, by any cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_learned_capacity: bool,
    /// The newest probe of it.
    pub probe: Option<Probe>,
}

/// The destinations of a service port, named as in the sources' plans.
pub type Destinations = BTreeMap<Locality, Destination>;

/// The result of connecting to a few endpoints of a locality.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Probe {
    /// When it started.
    pub started: Duration,
    /// Whether any endpoint accepted the connection.
    pub answered: bool,
    /// Whether an earlier probe of this locality was answered. If not, a NetworkPolicy may block the control plane alone.
    pub answered_before: bool,
}

impl Probe {
    /// A probe that began at `started`.
    #[must_use]
    pub fn new(started: Duration, answered: bool, answered_before: bool) -> Self {
        Self { started, answered, answered_before }
    }
}

/// The result of one [step](super::Estimator::step).
#[derive(Debug, Clone, PartialEq, Default)]
#[non_exhaustive]
pub struct Outcome {
    /// Whether limits or estimates changed: the port must be planned again.
    pub changed: bool,
    /// The destinations to probe now, unless a probe of them is already running.
    pub probe: BTreeSet<Locality>,
    /// The paths whose state changed, or began or ceased to be enforced, for the log.
    pub transitions: Vec<PathStatus>,
}

/// The state of a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum PathState {
    /// There is no evidence against it.
    Healthy,
    /// It is worse than usual. It is being compared with other paths, unless the mode is `Observe`.
    Suspect,
    /// It is reachable, but clearly worse than another path from the same source.
    Degraded,
    /// Connections cannot be made, and calls fail or hang.
    Unreachable,
    /// It is getting its share back in steps.
    Recovering,
}

/// Why a path is not healthy.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "kind")]
#[non_exhaustive]
pub enum Evidence {
    /// More of its calls fail.
    Errors {
        /// The fraction of its calls that fail.
        ratio: f64,
        /// The same fraction on other paths or, while it is only suspect, on this path before.
        reference: f64,
    },
    /// Its calls take longer.
    Latency {
        /// The mean duration of its calls, in seconds.
        seconds: f64,
        /// The same on other paths or, while it is only suspect, on this path before.
        reference: f64,
    },
    /// Probes cannot connect, and no call succeeds.
    NoConnection,
}

impl Evidence {
    /// Whether nearly every call fails.
    pub(super) fn is_outage(self) -> bool {
        self.errors() >= TOTAL_FAILURE
    }

    /// The fraction of calls that it shows to fail.
    pub(super) fn errors(self) -> f64 {
        match self {
            Self::Errors { ratio, .. } => ratio,
            Self::Latency { .. } => 0.0,
            Self::NoConnection => 1.0,
        }
    }
}

/// One path, as `status`, `explain` and the log show it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PathStatus {
    /// Where the clients are.
    pub source: Locality,
    /// Where the endpoints are.
    pub destination: Locality,
    /// Its state.
    pub state: PathState,
    /// Why it is, or last was, not healthy.
    pub evidence: Evidence,
    /// For how long it has not been healthy, in milliseconds.
    pub for_ms: u64,
    /// Its share of the source's traffic before that, from 0 to 1.
    pub share_before: f64,
    /// Its share now.
    pub share: f64,
    /// Whether traffic is shifted on this evidence, or the state is only reported.
    pub enforced: bool,
    /// Whether the evidence is that of many services about the destination's zone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub zone_wide: bool,
    /// The fraction of the source's calls that its clients drop, if this is one of the overloaded paths that cannot take them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped: Option<f64>,
}
